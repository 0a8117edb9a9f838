//! Moves keys of all types from Redis or Valkey to a node and back under load, and times snapshots beside them.
//!
//! ```text
//! cargo bench -p meridian-tests --bench migration [-- [KEYS] [PART…]]
//! ```
//! The parts are `moves` and `snapshots`. `VALKEY_SERVER=PATH[:PATH…]` replaces redis-server.
//!
//! The first server gets all writes to the end, and is the oracle: its digest and its expiries have to be those of the
//! server that the keys return to.

use std::{
    env, fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{ChildProcess, meridian, terminate, until};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use redis::{Connection, Pipeline};
use sim_wan::free_address;
use tempfile::TempDir;

const KEYS: u64 = 5_000_000;
const WRITES_PER_SECOND: u32 = 10_000;
const WRITES_PER_PIPELINE: u32 = 20;
/// The types repeat after this many keys. Most keys are strings.
const TYPES: u64 = 20;
const EXPIRY_MS: u64 = 4_000_000_000_000;
const FILLED_AT_ONCE: usize = 2_000;

fn main() -> Result<()> {
    let keys = env::args().find_map(|argument| argument.parse().ok()).unwrap_or(KEYS);
    let parts = ["moves", "snapshots"].map(|part| env::args().any(|argument| argument == part));
    let [moves, snapshots] = if parts.contains(&true) { parts } else { [true; _] };
    for peer in env::split_paths(&env::var_os("VALKEY_SERVER").unwrap_or_else(|| "redis-server".into())) {
        println!("{}, {keys} keys", peer.display());
        let mut source = Server::peer(&peer)?;
        fill(&source, keys)?;
        if snapshots {
            compare_snapshots(&mut source, keys)?;
        }
        if moves {
            move_in_and_back(&source, keys)?;
        }
    }
    Ok(())
}

fn compare_snapshots(peer: &mut Server, keys: u64) -> Result<()> {
    let mut node = Server::node()?;
    fill(&node, keys)?;
    for (name, server) in [("peer", peer), ("node", &mut node)] {
        let calm = get_p99(server, keys, || {
            thread::sleep(Duration::from_secs(2));
            Ok(())
        })?;
        let saving = get_p99(server, keys, || {
            let mut client = server.connect()?;
            run(&mut client, "BGSAVE")?;
            wait_for(&mut client, "persistence", "rdb_bgsave_in_progress:0")
        })?;
        let start = server.restart()?;
        ensure!(size(&mut server.connect()?)? == keys, "the {name} has lost keys");
        println!("  {name}: starts in {start:.2?}; p99 of GET {calm:.0?}, and {saving:.0?} during a snapshot");
    }
    Ok(())
}

/// Returns the 99th percentile of GETs that are due every 500 us during some work, counted from when each was due.
fn get_p99(server: &Server, keys: u64, work: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let (mut client, mut random, mut times) = (server.connect()?, Pcg64Mcg::seed_from_u64(1), Vec::new());
    let get = |due: Instant| {
        redis::cmd("GET").arg(key(random.random_range(0..keys / TYPES) * TYPES + 10)).exec(&mut client)?;
        times.push(due.elapsed());
        Ok(())
    };
    paced_during(Duration::from_micros(500), get, work)?;
    times.sort_unstable();
    Ok(times[times.len() * 99 / 100])
}

fn move_in_and_back(source: &Server, keys: u64) -> Result<()> {
    let (replica, began) = (Server::peer(&source.program)?, Instant::now());
    let (mut client, mut random) = (replica.connect()?, Pcg64Mcg::seed_from_u64(2));
    write_during(&[source], keys, &mut random, || {
        run(&mut client, &format!("REPLICAOF 127.0.0.1 {}", source.port))?;
        wait_for(&mut client, "replication", "master_link_status:up")
    })?;
    println!("  its own replica has a copy after {:.1?}", began.elapsed());
    drop(replica);

    let (node, target) = (Server::node()?, Server::peer(&source.program)?);
    run(&mut node.connect()?, "CONFIG SET notify-keyspace-events EA")?;
    let address = format!("127.0.0.1:{}", node.port);
    transfer(&["import", &source.url(), "--to", &address], &node, &[source], keys, &mut random)?;
    transfer(&["export", &target.url(), "--from", &address], &target, &[&node, source], keys, &mut random)?;
    ensure!(digest(source, keys)? == digest(&target, keys)?, "the keys have not come back as they were");
    println!("  all keys, values and expiries are equal");
    Ok(())
}

/// Runs an import or an export while the `written` servers get writes, and switches when it is ready.
fn transfer(arguments: &[&str], target: &Server, written: &[&Server], keys: u64, random: &mut Pcg64Mcg) -> Result<()> {
    let (log, began) = (tempfile::NamedTempFile::new()?, Instant::now());
    let mut process =
        ChildProcess::start(Command::new(meridian()?).args(arguments).stdout(Stdio::piped()), log.path())?;
    let mut lines = BufReader::new(process.child().stdout.take().context("there is a pipe")?).lines();
    let mut times = [Duration::ZERO; 2];
    write_during(written, keys, random, || {
        let mut client = target.connect()?;
        while size(&mut client)? < keys && process.child().try_wait()?.is_none() {
            thread::sleep(Duration::from_millis(20));
        }
        times[0] = began.elapsed();
        let is_ready = lines.any(|line| line.is_ok_and(|line| line.starts_with("ready to switch")));
        ensure!(is_ready, "{}", fs::read_to_string(log.path())?);
        times[1] = began.elapsed();
        Ok(())
    })?;
    let stopped = Instant::now();
    terminate(process.pid())?;
    ensure!(process.until_ended()?.success(), "{:?}", lines.collect::<Vec<_>>());
    let (name, [copied, ready], pause) = (arguments[0], times, stopped.elapsed());
    println!("  {name}: a copy after {copied:.1?}, compared after {ready:.1?}, {pause:.0?} without writes");
    Ok(())
}

/// Sends the same random writes to some servers during some work. They keep the number of keys.
fn write_during(
    servers: &[&Server],
    keys: u64,
    random: &mut Pcg64Mcg,
    work: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let mut clients = servers.iter().map(|server| server.connect()).collect::<Result<Vec<_>>>()?;
    let write = |_| {
        let mut pipeline = redis::pipe();
        (0..WRITES_PER_PIPELINE).for_each(|_| change(&mut pipeline, random.random_range(0..keys), random.random()));
        clients.iter_mut().try_for_each(|client| Ok(pipeline.exec(client)?))
    };
    paced_during(Duration::from_secs(WRITES_PER_PIPELINE.into()) / WRITES_PER_SECOND, write, work)
}

/// Calls `step` at intervals on another thread during some work, with the time at which the call is due.
fn paced_during(
    interval: Duration,
    mut step: impl FnMut(Instant) -> Result<()> + Send,
    work: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let steps = scope.spawn(|| {
            let mut due = Instant::now();
            while !is_over.load(Relaxed) {
                due += interval;
                thread::sleep(due.saturating_duration_since(Instant::now()));
                step(due)?;
            }
            Ok(())
        });
        let outcome = work();
        is_over.store(true, Relaxed);
        outcome.and(steps.join().expect("a step does not panic"))
    })
}

fn key(number: u64) -> String {
    format!("key:{number:012}")
}

/// Adds a write to a key. A string has 100 bytes that hardly compress, and a member has 10.
fn change(pipeline: &mut Pipeline, number: u64, noise: u64) {
    let (key, member) = (key(number), format!("{:010x}", noise >> 24));
    let text = || (1..=10).map(|part| format!("{:010x}", noise.wrapping_mul(part * 0x9e37_79b9) >> 24)).collect();
    match number % TYPES {
        0 => pipeline.hset(key, format!("field{}", noise % 16), member),
        1 => pipeline.sadd(key, member),
        2 => pipeline.zadd(key, member, noise % 1_000),
        3 => pipeline.rpush(key, member),
        4 => pipeline.xadd(key, "1-*", &[("field", member)]),
        5 => pipeline.incr(key, noise % 1_000),
        6..10 => pipeline.cmd("SET").arg(key).arg::<String>(text()).arg("PXAT").arg(EXPIRY_MS + noise % 1_000_000),
        _ => pipeline.set::<_, String>(key, text()),
    };
}

/// Writes each string once, and each collection ten times.
fn fill(server: &Server, keys: u64) -> Result<()> {
    let (mut client, mut random) = (server.connect()?, Pcg64Mcg::seed_from_u64(0));
    for first in (0..keys).step_by(FILLED_AT_ONCE) {
        let mut pipeline = redis::pipe();
        for number in (first..keys).take(FILLED_AT_ONCE) {
            (0..if number % TYPES < 5 { 10 } else { 1 }).for_each(|_| change(&mut pipeline, number, random.random()));
        }
        pipeline.exec(&mut client)?;
    }
    Ok(())
}

/// Returns the digest of a Redis, which only says whether a key expires, and the expiries of the keys that do.
fn digest(server: &Server, keys: u64) -> Result<(String, Vec<u64>)> {
    let (mut client, mut expiries) = (server.connect()?, Vec::new());
    let expiring: Vec<_> = (0..keys).filter(|number| (6..10).contains(&(number % TYPES))).collect();
    for numbers in expiring.chunks(FILLED_AT_ONCE) {
        let mut pipeline = redis::pipe();
        numbers.iter().for_each(|number| _ = pipeline.cmd("PEXPIRETIME").arg(key(*number)));
        expiries.extend(pipeline.query::<Vec<u64>>(&mut client)?);
    }
    Ok((redis::cmd("DEBUG").arg("DIGEST").query(&mut client)?, expiries))
}

fn run(client: &mut Connection, command: &str) -> Result<()> {
    Ok(redis::Cmd::new().arg(command.split(' ').collect::<Vec<_>>()).exec(client)?)
}

fn size(client: &mut Connection) -> Result<u64> {
    Ok(redis::cmd("DBSIZE").query(client)?)
}

/// Waits until a section of INFO has a line.
fn wait_for(client: &mut Connection, section: &str, line: &str) -> Result<()> {
    until(line, || {
        thread::sleep(Duration::from_millis(20));
        Ok(redis::cmd("INFO").arg(section).query::<String>(client)?.contains(line).then_some(()))
    })
}

/// A Redis or a node, with a directory for its snapshot.
struct Server {
    program: PathBuf,
    arguments: Vec<String>,
    port: u16,
    process: ChildProcess,
    dir: TempDir,
}

impl Server {
    fn peer(program: &Path) -> Result<Self> {
        let arguments = "--port PORT --bind 127.0.0.1 --save 86400 1 --enable-debug-command local \
            --repl-diskless-sync-delay 0 --repl-backlog-size 256mb --client-output-buffer-limit replica 0 0 0";
        Self::start(program, arguments)
    }

    fn node() -> Result<Self> {
        Self::start(meridian()?, "node --admin=off --listen=127.0.0.1:PORT --config=node.toml")
    }

    /// Starts a server. `PORT` in an argument stands for a free port.
    fn start(program: &Path, arguments: &str) -> Result<Self> {
        let (port, dir) = (free_address()?.port(), tempfile::tempdir()?);
        fs::write(dir.path().join("node.toml"), "[node]\ndir = 'state'\n")?;
        let arguments: Vec<_> = arguments.split(' ').map(|word| word.replace("PORT", &port.to_string())).collect();
        let process = launch(program, &arguments, dir.path())?;
        Ok(Self { program: program.to_owned(), arguments, port, process, dir })
    }

    /// Stops with a snapshot and starts again. Returns how long the start has taken.
    fn restart(&mut self) -> Result<Duration> {
        _ = run(&mut self.connect()?, "SHUTDOWN SAVE");
        ensure!(self.process.until_ended()?.success(), "the stop has failed");
        let began = Instant::now();
        self.process = launch(&self.program, &self.arguments, self.dir.path())?;
        let mut client = self.connect()?;
        wait_for(&mut client, "persistence", "\nloading:0").map(|()| began.elapsed())
    }

    fn connect(&self) -> Result<Connection> {
        until("the server is up", || Ok(Some(redis::Client::open(self.url())?.get_connection()?)))
    }

    fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }
}

fn launch(program: &Path, arguments: &[String], dir: &Path) -> Result<ChildProcess> {
    let mut command = Command::new(program);
    ChildProcess::start(command.args(arguments).current_dir(dir).stdout(Stdio::null()), &dir.join("log"))
}

impl Drop for Server {
    fn drop(&mut self) {
        // Redis does not end when its standard input closes.
        _ = self.process.child().kill();
    }
}
