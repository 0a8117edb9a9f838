//! A real PostgreSQL, and `meridian invalidate` behind it.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    os::unix::{fs::chown, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{ChildStdout, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{ChildProcess, Lab, is_missing, meridian, read_text, until};
use sim_wan::free_address;
use tempfile::TempDir;

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

pub(super) struct Database {
    server: Option<ChildProcess>,
    pub(super) dir: TempDir,
    pub(super) port: u16,
}

/// A psql.
pub(super) struct Sql {
    process: ChildProcess,
    replies: BufReader<ChildStdout>,
}

/// A copy of the command.
pub(super) struct Follower {
    pub(super) process: ChildProcess,
    admin: String,
    log: PathBuf,
}

impl Database {
    pub(super) fn is_missing() -> bool {
        let mut probe = tool("postgres");
        probe.arg("--version");
        is_missing(probe, "PostgreSQL")
    }

    /// Starts a server that trusts all clients, and runs some statements.
    pub(super) fn start(schema: &str) -> Result<Self> {
        let mut this = Self { server: None, dir: tempfile::tempdir()?, port: free_address()?.port() };
        own(this.dir.path())?;
        let made = tool("initdb")
            .args(["--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8"])
            .arg(this.data())
            .output()?;
        ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let settings =
            format!("port = {}\nunix_socket_directories = ''\nwal_level = logical\nfsync = off\n", this.port);
        fs::write(this.data().join("postgresql.conf"), settings)?;
        this.restart()?;
        this.sql()?.run(schema)?;
        Ok(this)
    }

    /// Ends the server as a crash would, if it runs, and starts it.
    pub(super) fn restart(&mut self) -> Result<()> {
        if let Some(mut server) = self.server.take() {
            drop(server.child().stdin.take());
            server.until_ended()?;
        }
        // The server does not end when its standard input closes, so the shell does that for it.
        let mut shell = unprivileged(Command::new("sh"));
        shell.args(["-c", "\"$0\" -D \"$1\" & read -r _; kill -QUIT $!; wait"]).arg(tool("postgres").get_program());
        self.server = Some(ChildProcess::start(shell.arg(self.data()), &self.dir.path().join("log"))?);
        until("the database answers", || self.sql()?.run("SELECT 1").map(Some)).map(drop)
    }

    pub(super) fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub(super) fn url(&self) -> String {
        format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)
    }

    pub(super) fn sql(&self) -> Result<Sql> {
        Sql::connect(&self.url(), self.dir.path())
    }

    /// Starts a copy that sends its deletes to the first region, and sweeps all.
    pub(super) fn follow(&self, lab: &Lab, arguments: &[&str]) -> Result<Follower> {
        let nodes = lab.regions.iter().filter_map(|region| region.nodes.last());
        let targets: Vec<_> = nodes.map(|node| format!("--to={}", node.addr)).collect();
        Follower::start(
            lab,
            &[&[&*self.url()], arguments, &Vec::from_iter(targets.iter().map(String::as_str))].concat(),
        )
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if let Some(server) = &mut self.server {
            drop(server.child().stdin.take());
            _ = server.until_ended();
        }
    }
}

impl Sql {
    pub(super) fn connect(url: &str, dir: &Path) -> Result<Self> {
        let mut command = tool("psql");
        command.args(["--no-psqlrc", "--quiet", "--tuples-only", "--no-align", url]).stdout(Stdio::piped());
        let mut process = ChildProcess::start(&mut command, &dir.join("psql.log"))?;
        Ok(Self { replies: BufReader::new(process.child().stdout.take().context("no output")?), process })
    }

    /// Runs statements, and returns their rows.
    pub(super) fn run(&mut self, sql: &str) -> Result<String> {
        let input = self.process.child().stdin.as_mut().context("no input")?;
        input.write_all(format!("\\set LAST_ERROR_MESSAGE ''\n{sql};\n\\echo END :LAST_ERROR_MESSAGE\n").as_bytes())?;
        let mut rows = Vec::new();
        for line in (&mut self.replies).lines() {
            let line = line?;
            match line.strip_prefix("END").map(str::trim) {
                Some("") => return Ok(rows.join("\n")),
                Some(error) => anyhow::bail!("{sql}: {error}"),
                None => rows.push(line),
            }
        }
        anyhow::bail!("psql has ended")
    }
}

impl Follower {
    pub(super) fn start(lab: &Lab, arguments: &[&str]) -> Result<Self> {
        let admin = free_address()?;
        let (mut command, log) =
            (Command::new(meridian()?), lab.dir.path().join(format!("invalidate-{}.log", admin.port())));
        command.args(["invalidate", "--until-stdin-closes", &format!("--admin={admin}")]).args(arguments);
        Ok(Self { process: ChildProcess::start(&mut command, &log)?, admin: admin.to_string(), log })
    }

    /// Returns the sum of the samples of a metric, which is named without its common prefix.
    pub(super) fn metric(&self, name: &str) -> Result<f64> {
        let (text, start) =
            (read_text(&format!("http://{}/metrics", self.admin))?, format!("meridian_invalidate_{name}{{"));
        ensure!(text.contains(&start), "there is no {start}");
        let samples = text.lines().filter(|line| line.starts_with(&start)).filter_map(|line| line.rsplit(' ').next());
        Ok(samples.map(str::parse::<f64>).sum::<Result<_, _>>()?)
    }

    pub(super) fn says(&self, health: &str) -> bool {
        read_text(&format!("http://{}/health/ready", self.admin)).is_ok_and(|said| said.trim() == health)
    }

    pub(super) fn until_says(&self, health: &str) -> Result<()> {
        until(&format!("the follower is {health}"), || Ok(self.says(health).then_some(())))
    }

    pub(super) fn until_logs(&self, words: &str, times: usize) -> Result<()> {
        until(&format!("the log has {words}"), || {
            Ok((fs::read_to_string(&self.log)?.matches(words).count() >= times).then_some(()))
        })
    }
}

/// Gives a file to the user of the server.
pub(super) fn own(path: &Path) -> Result<()> {
    Ok(if rustix::process::geteuid().is_root() { chown(path, Some(NOBODY), Some(NOBODY)) } else { Ok(()) }?)
}

/// Returns a command for a program of the newest PostgreSQL, where Debian has it.
fn tool(name: &str) -> Command {
    let newest = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|entry| entry.path()).max();
    unprivileged(Command::new(newest.map_or(name.into(), |folder| folder.join("bin").join(name))))
}

fn unprivileged(mut command: Command) -> Command {
    if rustix::process::geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY).env("HOME", "/nonexistent");
    }
    command.current_dir("/");
    command
}
