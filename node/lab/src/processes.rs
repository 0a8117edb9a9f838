//! Starts, watches and ends the child processes of a lab.
//!
//! One task holds each child, and waits until the child ends or the lab stops. To stop a child, the task closes its
//! leash (see [`leash`](super::leash)), which has the effect of SIGTERM. If the child has not ended after
//! [`limits::GRACE`], it is killed. A task ends only after it has waited for its child, so no zombie remains.
//!
//! Each child has its own process group. Otherwise Ctrl-C at a terminal would reach the child at the same time as the
//! lab, and the lab could not tell a stopped child from one that died.

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    fs::{
        File, {self},
    },
    io::{Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    sync::{Arc, Mutex, PoisonError},
};

use anyhow::Context;
use tokio::{
    process::{Child, ChildStdin, Command},
    task::JoinSet,
    time::{
        Instant, {self},
    },
};
use tokio_util::sync::CancellationToken;

use super::{limits, machines::Machines};

/// The flag that puts a child on its leash.
pub(super) const LEASH_FLAG: &str = "--until-stdin-closes";

/// The prefix of the environment variables of `meridian node`.
const ENV_PREFIX: &str = "MERIDIAN_";

/// All child processes.
#[derive(Debug)]
pub(super) struct Processes {
    binary: PathBuf,
    watchers: JoinSet<Ended>,
    stop: CancellationToken,
    switches: Switches,
    /// Whether a write beyond the file size limit returns an error to the children, instead of ending them.
    survive_full_disks: bool,
    /// The networks of the children, if each has its own.
    machines: Option<Machines>,
}

/// Kills children by name. The token of a child is cancelled to kill it, and when it has ended.
#[derive(Clone, Debug, Default)]
pub(super) struct Switches(Arc<Mutex<BTreeMap<String, CancellationToken>>>);

/// A child that has ended.
#[derive(Debug)]
pub(super) struct Ended {
    /// Its name.
    pub(super) name: String,
    /// Its process id.
    pub(super) pid: u32,
    /// When it ended.
    pub(super) at: Instant,
    /// How it ended; `None` if the system does not say.
    pub(super) status: Option<ExitStatus>,
    /// The file with its log.
    pub(super) log: PathBuf,
}

/// The paths of a child's files.
#[derive(Debug)]
pub(super) struct Files {
    /// Its configuration.
    pub(super) config: PathBuf,
    /// Its log.
    pub(super) log: PathBuf,
    /// The command that starts it again.
    pub(super) command: PathBuf,
}

impl Processes {
    /// Creates an empty set. The children will run this same program.
    ///
    /// # Errors
    /// If the system does not say which program this is.
    pub(super) fn new() -> anyhow::Result<Self> {
        let binary = env::current_exe().context("cannot find this program's own file")?;
        Ok(Self {
            binary,
            watchers: JoinSet::new(),
            stop: CancellationToken::new(),
            switches: Switches::default(),
            survive_full_disks: false,
            machines: None,
        })
    }

    /// Starts `meridian SUBCOMMAND --config FILE`, and returns its process id.
    ///
    /// # Errors
    /// If the child cannot be started, or its files cannot be written.
    pub(super) fn start(&mut self, name: &str, subcommand: &str, files: &Files) -> anyhow::Result<u32> {
        let log = File::create(&files.log).with_context(|| format!("cannot write {}", files.log.display()))?;
        self.spawn(name, subcommand, files, log)
    }

    /// Starts a child again after it has ended, and appends to its log.
    ///
    /// # Errors
    /// Those of [`start`](Self::start).
    pub(super) fn start_again(&mut self, name: &str, subcommand: &str, files: &Files) -> anyhow::Result<u32> {
        let log = File::options().create(true).append(true).open(&files.log);
        let log = log.with_context(|| format!("cannot write {}", files.log.display()))?;
        self.spawn(name, subcommand, files, log)
    }

    /// Sets whether a write beyond the file size limit fails as on a full disk. By default it ends the process
    /// (SIGXFSZ). An ignored signal stays ignored across exec, so a shell ignores it for all children that start after
    /// this call.
    pub(super) fn survive_full_disks(&mut self, survive: bool) {
        self.survive_full_disks = survive;
    }

    /// Sets the machines on which children run that start after this call.
    pub(super) fn start_on(&mut self, machines: Machines) {
        self.machines = Some(machines);
    }

    /// Returns the machines of the children, if each has its own.
    pub(super) fn machines(&mut self) -> Option<&mut Machines> {
        self.machines.as_mut()
    }

    fn spawn(&mut self, name: &str, subcommand: &str, files: &Files, log: File) -> anyhow::Result<u32> {
        self.write_command(subcommand, files)?;
        let mut command = self.program(name);
        command.arg(subcommand).arg("--config").arg(&files.config).arg(LEASH_FLAG);
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        command.process_group(0);
        // Environment variables that configure nodes would override the files of all of them.
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with(ENV_PREFIX)) {
            command.env_remove(name);
        }
        let mut child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        let leash = child.stdin.take().context("a child has no standard input")?;
        let pid = child.id().context("a child ended before it began")?;
        let (name, log, stop) = (name.to_owned(), files.log.clone(), self.stop.clone());
        let kill = CancellationToken::new();
        self.switches.0.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone(), kill.clone());
        self.watchers.spawn(async move {
            let status = watch(child, leash, stop, &kill).await;
            kill.cancel();
            Ended { name, pid, at: Instant::now(), status, log }
        });
        Ok(pid)
    }

    /// Returns the command for this program, with the programs that have to wrap it.
    fn program(&self, name: &str) -> Command {
        let mut words = Vec::<OsString>::new();
        if self.machines.is_some() {
            words.extend(Machines::at(name).map(OsString::from));
        }
        if self.survive_full_disks {
            words.extend(["sh", "-c", r#"trap "" XFSZ; exec "$0" "$@""#].map(OsString::from));
        }
        words.push(self.binary.clone().into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command
    }

    /// Writes the command that starts the child by hand. It has no leash, so that it runs in any terminal.
    fn write_command(&self, subcommand: &str, files: &Files) -> anyhow::Result<()> {
        let [binary, config] = [&self.binary, &files.config].map(|path| shell_quoted(path));
        fs::write(&files.command, format!("{binary} {subcommand} --config {config}\n"))
            .with_context(|| format!("cannot write {}", files.command.display()))
    }

    /// Returns the next child that ends. Waits forever if none is left.
    pub(super) async fn next_ended(&mut self) -> Ended {
        loop {
            match self.watchers.join_next().await {
                Some(Ok(ended)) => return ended,
                Some(Err(error)) => tracing::error!(%error, "the task of a child failed"),
                None => std::future::pending().await,
            }
        }
    }

    /// Returns the switches of all children, including later ones.
    pub(super) fn switches(&self) -> Switches {
        self.switches.clone()
    }

    /// Returns how many children are running.
    pub(super) fn running(&self) -> usize {
        self.watchers.len()
    }

    /// Ends all running children, and kills those that do not end in time.
    pub(super) async fn stop(mut self) {
        self.stop.cancel();
        while self.watchers.join_next().await.is_some() {}
    }
}

impl Switches {
    /// Returns whether a child runs.
    pub(super) fn is_on(&self, name: &str) -> bool {
        self.of(name).is_some()
    }

    /// Kills a child.
    ///
    /// # Errors
    /// If no such child runs.
    pub(super) fn kill(&self, name: &str) -> anyhow::Result<()> {
        self.of(name).map(|kill| kill.cancel()).with_context(|| format!("the lab has not started this run of {name}"))
    }

    fn of(&self, name: &str) -> Option<CancellationToken> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(name).filter(|kill| !kill.is_cancelled()).cloned()
    }
}

async fn watch(
    mut child: Child,
    leash: ChildStdin,
    stop: CancellationToken,
    kill: &CancellationToken,
) -> Option<ExitStatus> {
    tokio::select! {
        status = child.wait() => return status.ok(),
        () = kill.cancelled() => {}
        () = stop.cancelled() => {
            drop(leash);
            if let Ok(status) = time::timeout(limits::GRACE, child.wait()).await {
                return status.ok();
            }
        }
    }
    // If the child has ended by itself meanwhile, this fails, which does no harm.
    let _ = child.kill().await;
    child.wait().await.ok()
}

/// Quotes a path so that a shell reads it as one word.
fn shell_quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let follows_map = |c: char| c.is_ascii_alphanumeric() || "/._-+:@".contains(c);
    if text.chars().all(follows_map) { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Returns the last lines of a log, each indented; empty if there is no log.
pub(super) fn tail(log: &Path) -> String {
    let read = || -> std::io::Result<Vec<u8>> {
        let mut file = File::open(log)?;
        let start = file.metadata()?.len().saturating_sub(limits::TAIL_LEN);
        file.seek(SeekFrom::Start(start))?;
        let mut end = Vec::new();
        file.take(limits::TAIL_LEN).read_to_end(&mut end)?;
        Ok(end)
    };
    // If the log cannot be read, there is nothing to show; the caller already reports a failure.
    let text = String::from_utf8_lossy(&read().unwrap_or_default()).into_owned();
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(limits::TAIL_LINES)..].iter().map(|line| format!("    {line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::{limits, shell_quoted, tail};

    #[test]
    fn paths_stay_one_word() {
        assert_eq!(shell_quoted(Path::new("/tmp/lab-1/us-east.toml")), "/tmp/lab-1/us-east.toml");
        assert_eq!(shell_quoted(Path::new("/my lab/it's")), r"'/my lab/it'\''s'");
    }

    #[test]
    fn tail_shows_the_last_lines_of_a_log_of_any_length() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(tail(file.path()), "");
        fs::write(file.path(), "one\ntwo\n").unwrap();
        assert_eq!(tail(file.path()), "    one\n    two\n");
        fs::write(file.path(), "a line\n".repeat(100_000) + "the last").unwrap();
        let end = tail(file.path());
        assert!(end.ends_with("    the last\n"));
        assert_eq!(end.lines().count(), limits::TAIL_LINES);
        assert_eq!(tail(Path::new("/there/is/no/such/log")), "");
    }
}
