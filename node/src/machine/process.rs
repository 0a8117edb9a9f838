//! What the kernel reports about this process: memory and processor time, from /proc, and how many files it may open.
//!
//! The values are read on demand. Where /proc is missing, they are zero.
//!
//! # Files
//! Each client needs a file, and the node needs some itself: for its state, its admin server and its connections to
//! other nodes. Three measures keep clients from using them all up: [`clients_within`] lowers `maxclients`,
//! `is_reserved` rejects clients when few files are left, and [`SpareFiles`] keeps two for the state directory,
//! without which there are no writes.

use std::{
    fs::{
        File, {self},
    },
    io,
    os::unix::fs::FileExt,
    sync::LazyLock,
    time::Duration,
};

use rustix::{
    io::Errno,
    process::{Resource, Rlimit, getrlimit, setrlimit},
};

use crate::limits::{FILES_FOR_NODE, FILES_RESERVED};

/// Clock ticks per second of the times in /proc: the same on every Linux (`USER_HZ`).
const TICKS_PER_SECOND: u64 = 100;

/// Raises the limit on open files as far as possible without privileges. The usual soft limit of 1,024 exists for
/// programs that use `select`; a tenth of the clients that Redis allows would reach it. Returns the limit in force;
/// `None` if there is none.
pub fn raise_file_limit() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(error) => {
            tracing::warn!(%error, "cannot raise the limit on open files");
            limit.current
        }
    }
}

/// Returns how many files the process may open; `None` if there is no limit.
pub(crate) fn file_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Returns how many of `clients` clients fit into a process that may open `files` files. The process keeps
/// [`FILES_FOR_NODE`] for itself, or half of all files if there are few.
pub fn clients_within(files: Option<u64>, clients: u32) -> u32 {
    let Some(files) = files else { return clients };
    let most = files - FILES_FOR_NODE.min(files / 2);
    clients.min(most.try_into().unwrap_or(u32::MAX)).max(1)
}

/// Returns whether a socket with this number is one of the last [`FILES_RESERVED`], or of the last quarter, of `files`.
/// The kernel assigns the smallest free number, so the number tells how many files are open.
pub(crate) fn is_reserved(number: i32, files: Option<u64>) -> bool {
    files.is_some_and(|files| u64::try_from(number).unwrap_or_default() >= files - FILES_RESERVED.min(files / 4))
}

/// Files that are only held open to be closed when the process needs to open a file and has reached its limit.
#[derive(Debug, Default)]
pub struct SpareFiles(Vec<File>);

impl SpareFiles {
    /// As many files as a write to the state directory opens at a time.
    const COUNT: usize = 2;

    /// Opens the spare files, as far as the limit allows.
    pub fn new() -> Self {
        Self((0..Self::COUNT).map_while(|_| File::open("/dev/null").ok()).collect())
    }

    /// Calls `act`, which opens files. If the process has too many open files, closes the spare ones and calls `act`
    /// again.
    pub fn lend<T, E>(
        &mut self,
        mut act: impl FnMut() -> Result<T, E>,
        io_error: impl Fn(&E) -> Option<&io::Error>,
    ) -> Result<T, E> {
        let outcome = act();
        let errno = outcome.as_ref().err().and_then(io_error).and_then(Errno::from_io_error);
        if !matches!(errno, Some(Errno::MFILE | Errno::NFILE)) {
            return outcome;
        }
        self.0.clear();
        let outcome = act();
        *self = Self::new();
        outcome
    }
}

/// Returns how many bytes of memory the process holds: its resident set.
pub fn resident_bytes() -> u64 {
    // Housekeeping asks in every round, also when no file can be opened.
    static STATM: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/statm").ok());
    let mut line = [0; 64];
    let length = STATM.as_ref().and_then(|file| file.read_at(&mut line, 0).ok()).unwrap_or_default();
    let pages = str::from_utf8(&line[..length]).ok().and_then(|line| line.split(' ').nth(1)?.parse::<u64>().ok());
    pages.unwrap_or_default() * rustix::param::page_size() as u64
}

/// Returns how many bytes of memory the machine had at the first call.
pub(crate) fn machine_bytes() -> u64 {
    static KIB: LazyLock<u64> = LazyLock::new(|| field_kib("/proc/meminfo", "MemTotal:"));
    *KIB * 1_024
}

/// Returns the processor time so far, in user mode and in the kernel.
pub(crate) fn cpu_times() -> (Duration, Duration) {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The second field, in parentheses, may contain blanks. utime and stime are fields 14 and 15.
    let mut fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11);
    let mut time = || {
        let ticks: u64 = fields.next().and_then(|ticks| ticks.parse().ok()).unwrap_or_default();
        Duration::from_millis(ticks * 1_000 / TICKS_PER_SECOND)
    };
    (time(), time())
}

fn field_kib(file: &str, name: &str) -> u64 {
    let content = fs::read_to_string(file).unwrap_or_default();
    let line = content.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::{SpareFiles, clients_within, is_reserved};

    #[test]
    fn clients_leave_files_for_the_node() {
        let lowered = |files| clients_within(Some(files), 10_000);
        assert_eq!([100_000, 10_128, 10_127, 200, 100, 1].map(lowered), [10_000, 10_000, 9_999, 100, 50, 1]);
        assert_eq!(clients_within(None, 10_000), 10_000);
        assert!(!is_reserved(135, Some(200)) && !is_reserved(149, Some(200)) && is_reserved(150, Some(200)));
        assert!(!is_reserved(959, Some(1_024)) && is_reserved(960, Some(1_024)) && !is_reserved(i32::MAX, None));
    }

    #[test]
    fn write_without_a_free_file_is_retried_with_a_spare_one() {
        let mut spares = SpareFiles::new();
        assert_eq!(spares.0.len(), SpareFiles::COUNT);
        let mut errors = vec![libc_error(24)];
        let mut act = || errors.pop().map_or(Ok(()), Err);
        assert!(spares.lend(&mut act, |error| Some(error)).is_ok());
        assert_eq!(spares.0.len(), SpareFiles::COUNT, "the next write has spare files too");
        let mut errors = vec![libc_error(28)];
        assert!(spares.lend(|| errors.pop().map_or(Ok(()), Err), |error| Some(error)).is_err(), "a full disk");
    }

    fn libc_error(number: i32) -> io::Error {
        io::Error::from_raw_os_error(number)
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn memory_of_this_process_is_reported() {
        assert!(super::resident_bytes() > 0);
        assert!(super::machine_bytes() > super::resident_bytes());
    }
}
