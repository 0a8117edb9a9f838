//! Processes by their ids, and processes that end with the test.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use rustix::{
    process::{Pid, Signal, kill_process, test_kill_process},
    thread::{CpuSet, sched_setaffinity},
};

use crate::until;

/// Ends a process at once, as a power cut would, and waits until it is gone.
///
/// # Errors
/// If there is no such process, or it does not end.
pub fn kill(pid: u32) -> Result<()> {
    kill_process(id(pid)?, Signal::KILL).with_context(|| format!("cannot kill {pid}"))?;
    until_gone(pid)
}

/// Asks a process to end.
///
/// # Errors
/// If there is no such process.
pub fn terminate(pid: u32) -> Result<()> {
    kill_process(id(pid)?, Signal::TERM).with_context(|| format!("cannot terminate {pid}"))
}

/// A stopped process (SIGSTOP). It continues (SIGCONT) when this is dropped, so that it can be ended even if the test
/// fails. To other processes it looks like a machine that hangs: its connections stay open, but it does not answer.
#[derive(Debug)]
pub struct Frozen(Pid);

impl Frozen {
    /// Stops a process.
    ///
    /// # Errors
    /// If there is no such process.
    pub fn freeze(pid: u32) -> Result<Self> {
        let pid_to_stop = id(pid)?;
        kill_process(pid_to_stop, Signal::STOP).with_context(|| format!("cannot stop {pid}"))?;
        Ok(Self(pid_to_stop))
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // The process may have been killed in the meantime.
        let _ = kill_process(self.0, Signal::CONT);
    }
}

/// Waits until a process is gone.
///
/// # Errors
/// If it is still there at the deadline.
pub fn until_gone(pid: u32) -> Result<()> {
    until(&format!("process {pid} is gone"), || Ok((!is_running(pid)).then_some(())))
}

/// Returns whether a process is running. A process that has ended but has not been waited for is not running.
///
/// The first thread of a process may end before the others. The process then still holds its files, locks and sockets,
/// and counts as running.
pub fn is_running(pid: u32) -> bool {
    let exists = id(pid).is_ok_and(|pid| test_kill_process(pid).is_ok());
    // Process 1 has to wait for orphans, and in a container it often does not, so they stay as zombies. In the file the
    // state follows the name, which is in parentheses and can contain any character. Without /proc every existing
    // process counts as running.
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat.rsplit_once(')').map_or("", |(_, rest)| rest.trim_start());
    let threads = fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    exists && !(state.starts_with(['Z', 'X']) && threads <= 1)
}

/// Pins all current threads of a process to one core. Threads that they start later inherit this.
///
/// # Errors
/// If there is no such process, or no such core.
pub fn pin(pid: u32, core: usize) -> Result<()> {
    pin_threads(pid, "", core)
}

/// Pins the threads of a process whose names start with `name`.
///
/// # Errors
/// If there is no such process, or no such core.
pub fn pin_threads(pid: u32, name: &str, core: usize) -> Result<()> {
    let mut cores = CpuSet::new();
    cores.set(core);
    let path = format!("/proc/{pid}/task");
    for thread in fs::read_dir(&path).with_context(|| format!("cannot read {path}"))? {
        let thread = thread?;
        if !fs::read_to_string(thread.path().join("comm"))?.starts_with(name) {
            continue;
        }
        let thread = thread.file_name().to_string_lossy().parse()?;
        sched_setaffinity(Some(id(thread)?), &cores).with_context(|| format!("cannot pin {pid} to core {core}"))?;
    }
    Ok(())
}

/// Lets the calling thread, and the processes that it starts, run on all cores again.
///
/// # Errors
/// If the system refuses.
pub fn unpin() -> Result<()> {
    let mut cores = CpuSet::new();
    (0..CpuSet::MAX_CPU).for_each(|core| cores.set(core));
    Ok(sched_setaffinity(None, &cores)?)
}

/// The processor time that all threads of a process have used so far, as the kernel counts it: in steps of 10 ms.
#[derive(Clone, Copy, Debug, Default)]
pub struct CpuTime {
    /// Time in the process's own code.
    pub user: Duration,
    /// Time in the kernel on behalf of the process.
    pub kernel: Duration,
}

impl CpuTime {
    /// Reads the processor time of a process.
    ///
    /// # Errors
    /// If there is no such process, or no /proc.
    pub fn of(pid: u32) -> Result<Self> {
        let path = format!("/proc/{pid}/stat");
        let stat = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        // The second field, in parentheses, may hold blanks; utime and stime are the 14th and 15th of all.
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2);
        let times: Vec<u64> = fields.map(str::parse).collect::<Result<_, _>>().with_context(|| path.clone())?;
        let [user, kernel] = times[..] else { bail!("{path} has no times") };
        let time = |ticks: u64| Duration::from_millis(ticks * MILLIS_PER_TICK);
        Ok(Self { user: time(user), kernel: time(kernel) })
    }

    /// Returns the processor time that was used since an earlier reading.
    #[must_use]
    pub fn since(self, before: Self) -> Self {
        Self { user: self.user - before.user, kernel: self.kernel - before.kernel }
    }

    /// Returns the sum of user and kernel time.
    pub fn sum(self) -> Duration {
        self.user + self.kernel
    }
}

/// Returns the name and the processor time of each thread of a process, by the id of the thread.
///
/// # Errors
/// If there is no such process, or no /proc.
pub fn thread_times(pid: u32) -> Result<BTreeMap<u32, (String, Duration)>> {
    let path = format!("/proc/{pid}/task");
    // A thread may end meanwhile.
    let read = |thread: fs::DirEntry| {
        let [name, times] = ["comm", "schedstat"].map(|file| fs::read_to_string(thread.path().join(file)).ok());
        let time = Duration::from_nanos(times?.split(' ').next()?.parse().ok()?);
        Some((thread.file_name().to_str()?.parse().ok()?, (name?.trim().to_owned(), time)))
    };
    Ok(fs::read_dir(&path).with_context(|| format!("cannot read {path}"))?.flatten().filter_map(read).collect())
}

/// The unit of the times in /proc, the same on every Linux.
const MILLIS_PER_TICK: u64 = 10;

fn id(pid: u32) -> Result<Pid> {
    i32::try_from(pid).ok().and_then(Pid::from_raw).with_context(|| format!("{pid} is not a process id"))
}

/// A child process that ends when this is dropped, and also when the test process is killed: its standard input is a
/// pipe that closes then, and the program ends when that happens.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    /// Whether the program ignores the end of its standard input, and has to be killed.
    pub(crate) is_foreign: bool,
}

impl ChildProcess {
    /// Starts a command and writes its standard error to a file.
    ///
    /// # Errors
    /// If the command cannot be started, or the file cannot be written.
    pub fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let log = File::create(log).with_context(|| format!("cannot write {}", log.display()))?;
        let child = command.stdin(Stdio::piped()).stderr(log).spawn();
        Ok(Self { child: child.with_context(|| format!("cannot start {command:?}"))?, is_foreign: false })
    }

    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the child process.
    pub fn child(&mut self) -> &mut Child {
        &mut self.child
    }

    /// Waits until the process ends by itself.
    ///
    /// # Errors
    /// If the process is still running at the deadline.
    pub fn until_ended(&mut self) -> Result<ExitStatus> {
        until("the process ends", || Ok(self.child.try_wait()?))
    }

    fn end(&mut self) -> io::Result<()> {
        drop(self.child.stdin.take());
        // This also waits for a process that was killed or has ended, so that it does not remain as a zombie.
        if self.is_foreign || until("the process ends", || Ok(self.child.try_wait()?)).is_err() {
            self.child.kill()?;
            self.child.wait()?;
        }
        Ok(())
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            crate::note(&format!("process {} cannot be ended: {error}", self.pid()));
        }
    }
}
