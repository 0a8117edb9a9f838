//! Tests of a node, as a separate process, when its disk fills up, files run out, or signals arrive.

use std::{
    fs::{
        File, {self},
    },
    io::Write,
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{
    raw::Raw,
    server::admin_get,
    up::{
        PATIENCE, until, {self},
    },
};

/// A node as a separate process, which ends with the test.
struct Node {
    process: Child,
    redis: SocketAddr,
    admin: SocketAddr,
    dir: TempDir,
}

impl Node {
    /// Starts a node with a shell script, in which `$NODE` is the command and `$DIR` a folder for the node.
    fn start(script: &str, config: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("[node]\nlisten = \"127.0.0.1:0\"\nadmin = \"127.0.0.1:0\"\nworkers = 1\n{config}");
        fs::write(dir.path().join("node.toml"), text).unwrap();
        let command = format!(
            "{} node --until-stdin-closes --config {}",
            env!("CARGO_BIN_EXE_meridian"),
            dir.path().join("node.toml").display()
        );
        let mut process = Command::new("sh")
            .args(["-c", script])
            .env("NODE", command)
            .env("DIR", dir.path())
            .stdin(Stdio::piped())
            .stderr(File::create(dir.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        let [redis, admin] = ["redis", "admin"].map(|name| up::address(&mut process, &dir.path().join("log"), name));
        Self { process, redis, admin, dir }
    }

    fn connect(&self) -> Raw {
        Raw::connect(self.redis)
    }

    /// Returns the log so far.
    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    /// Returns how often the log contains this text.
    fn logged(&self, text: &str) -> usize {
        self.log().matches(text).count()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    fn until_ended(&mut self) -> ExitStatus {
        let mut status = None;
        until("the node has ended", || {
            status = self.process.try_wait().unwrap();
            status.is_some()
        });
        status.unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns whether a process may mount a file system in its own namespaces. Prints a notice if not.
fn may_mount() -> bool {
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--mount", "mount", "-t", "tmpfs", "tmpfs", "/mnt"]);
    let may = command.stderr(Stdio::null()).status().is_ok_and(|status| status.success());
    if !may {
        eprintln!("SKIPPED: no file system can be mounted in a namespace here");
    }
    may
}

/// Starts a node with its state directory on a small disk of its own. Returns the path of that disk for this test.
fn on_a_small_disk() -> (Node, PathBuf) {
    const SCRIPT: &str = "mkdir $DIR/disk && exec unshare --user --map-root-user --mount sh -c \
                          'mount -t tmpfs -o size=64k tmpfs $DIR/disk && exec $NODE'";
    let node = Node::start(SCRIPT, "dir = \"disk/state\"\n");
    let disk = node.dir.path().join("disk");
    let disk = disk.strip_prefix("/").unwrap();
    let disk = Path::new("/proc").join(node.process.id().to_string()).join("root").join(disk);
    (node, disk)
}

fn fill(file: &Path) {
    let mut file = File::create(file).unwrap();
    while file.write_all(&[0; 1_024]).is_ok() {}
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn a_full_disk_refuses_writes_with_the_reason_until_there_is_space() {
    if !may_mount() {
        return;
    }
    let (node, disk) = on_a_small_disk();
    let mut client = node.connect();
    client.ask("SET a 1", &[], b"+OK\r\n");
    for round in 1..=2 {
        fill(&disk.join("filler"));
        // Every write gets an answer: OK as long as stamps may be issued.
        let mut answer = String::new();
        until("a write is refused", || {
            client.request("SET a 1", &[]);
            answer = client.line();
            answer != "+OK"
        });
        assert!(answer.starts_with("-MISCONF ") && answer.contains("No space left on device"), "{answer}");
        client.ask("GET a", &[], b"$1\r\n1\r\n");
        let (code, body) = admin_get(node.admin, "/health/ready");
        assert!(code == 503 && body.contains("No space left on device"), "{code} {body}");
        assert_eq!(admin_get(node.admin, "/health/live").0, 200);
        assert_eq!(node.logged("state directory cannot be written"), round, "{}", node.log());

        fs::remove_file(disk.join("filler")).unwrap();
        until("the node is ready again", || admin_get(node.admin, "/health/ready").0 == 200);
        client.ask("SET a 1", &[], b"+OK\r\n");
        assert_eq!(node.logged("state directory can be written again"), round, "{}", node.log());
    }
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn a_node_with_a_full_disk_can_be_stopped() {
    if !may_mount() {
        return;
    }
    let (mut node, disk) = on_a_small_disk();
    fill(&disk.join("filler"));
    until("the node is not ready", || admin_get(node.admin, "/health/ready").0 == 503);
    node.signal(Signal::TERM);
    assert_eq!(node.until_ended().code(), Some(0), "{}", node.log());
}

#[test]
fn io_uring_can_be_switched_off() {
    let node = Node::start("exec $NODE", "io_uring = false\n");
    let mut client = node.connect();
    client.request("INFO server", &[]);
    let line = std::iter::repeat_with(|| client.line()).find(|line| line.starts_with("multiplexing_api"));
    assert_eq!(line.unwrap(), "multiplexing_api:epoll");
}

#[test]
fn clients_cannot_use_up_the_files_that_a_node_needs_itself() {
    let node = Node::start("ulimit -n 200 && exec $NODE", "dir = \"state\"\n");
    assert_eq!(node.logged("maxclients is lowered"), 1, "{}", node.log());
    let mut client = node.connect();
    client.ask("CONFIG GET maxclients", &[], b"*2\r\n$10\r\nmaxclients\r\n$3\r\n100\r\n");
    let idle: Vec<_> = (0..260).map(|_| node.connect()).collect();
    let watchers: Vec<_> = (0..60).map(|_| TcpStream::connect(node.admin).unwrap()).collect();
    let mut last = idle.last().unwrap().clone();
    last.expect(b"-ERR max number of clients reached\r\n");
    // During this time, the mark has to be written several times.
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(1) {
        client.ask("SET a 1", &[], b"+OK\r\n");
    }
    assert_eq!(admin_get(node.admin, "/health/ready").0, 200);
    assert!(admin_get(node.admin, "/metrics").1.contains("meridian_clients 100"));
    drop((idle, watchers));
    until("other clients can connect", || admin_get(node.admin, "/metrics").1.contains("meridian_clients 1\n"));
    node.connect().ask("PING", &[], b"+PONG\r\n");
}

#[test]
fn sighup_reloads_the_password_and_the_log_level_without_a_restart() {
    let config = "[auth]\nrequirepass_file = \"password\"\n";
    let mut node = Node::start("echo former > $DIR/password && exec $NODE", config);
    let mut client = node.connect();
    client.ask("AUTH former", &[], b"+OK\r\n");
    let file = node.dir.path().join("node.toml");
    let before = fs::read_to_string(&file).unwrap();
    fs::write(&file, before.replace("workers = 1", "workers = 2") + "[log]\nlevel = \"debug\"\n").unwrap();
    fs::write(node.dir.path().join("password"), "new\n").unwrap();
    node.signal(Signal::HUP);
    until("the configuration is reloaded", || node.logged("the configuration was reloaded") == 1);
    until("the other changes are named", || node.logged(r#"keys=["node.workers"]"#) == 1);
    let mut other = node.connect();
    other.request("AUTH former", &[]);
    assert!(other.line().starts_with("-WRONGPASS"));
    other.ask("AUTH new", &[], b"+OK\r\n");
    // A client that disconnects without reading its reply causes an error, which is logged at this level only.
    other.request("PING", &[]);
    assert!(!other.is_silent_for(PATIENCE));
    drop(other);
    until("debug messages are logged", || node.logged(" DEBUG ") > 0);

    fs::write(&file, "[node]\nwrong = 1\n").unwrap();
    node.signal(Signal::HUP);
    until("the errors are logged", || node.logged("the configuration has errors") == 1);
    client.ask("SET a 1", &[], b"+OK\r\n");
    assert!(node.process.try_wait().unwrap().is_none());
}

#[test]
fn a_node_without_a_cluster_is_not_ready_and_explains_what_to_do() {
    let mut node = Node::start("exec $NODE", "dir = \"state\"\n[cluster]\nlisten = \"127.0.0.1:0\"\n");
    let (code, body) = admin_get(node.admin, "/health/ready");
    assert!(code == 503 && body.contains("belongs to no cluster"), "{code} {body}");
    node.signal(Signal::TERM);
    assert_eq!(node.until_ended().code(), Some(0), "{}", node.log());
}
