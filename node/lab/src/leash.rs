//! Ends a child process when its parent ends, however the parent ends.
//!
//! The lab must leave nothing behind, even when it is killed and cannot clean up. So the standard input of each child
//! is a pipe, whose other end the lab holds and never writes to. When the lab ends, for whatever reason, the system
//! closes that end, and the child reads the end of its input. The child then sends itself SIGTERM, so that there is
//! only one way to stop.
//!
//! The alternatives are worse. `PR_SET_PDEATHSIG` exists only on Linux, counts threads as parents, and needs unsafe
//! code. A process that watches the others can be killed like any other.

use std::{io, process, thread};

use rustix::process::{Signal, getpid, kill_process};

use super::limits;

/// Starts to watch standard input, and sends this process SIGTERM when the input ends.
///
/// If the process has not stopped a few seconds later, it exits with code 1, since no parent is left that could kill
/// it. The thread cannot be joined, because nothing interrupts its read. It ends with the process, and holds nothing.
///
/// # Errors
/// If the system cannot start a thread.
pub fn until_stdin_closes() -> io::Result<()> {
    let watch = || {
        // An input that cannot be read counts as ended.
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        // A process may always signal itself. If that still fails, the exit below follows.
        let _ = kill_process(getpid(), Signal::TERM);
        thread::sleep(limits::ORPHAN_GRACE);
        process::exit(1);
    };
    thread::Builder::new().name("leash".to_owned()).spawn(watch).map(drop)
}
