//! The slow log, for the SLOWLOG command: commands that took long, with shortened arguments.
//!
//! Writes are rare by definition, so one lock serves all workers. The operator sets the number of entries
//! (`slowlog-max-len`); the limits of an entry are constants. A new entry replaces the oldest one.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError, atomic::Ordering::Relaxed},
    time::Duration,
};

use clock::Now;
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::Args,
};

use crate::{
    clients::Client,
    limits::{SLOWLOG_ARGUMENT_BYTES, SLOWLOG_ARGUMENTS},
    server::Server,
};

/// A command that took long.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) id: u64,
    /// When the command began, in seconds since the Unix epoch.
    pub(crate) unix_seconds: u64,
    pub(crate) took: Duration,
    pub(crate) arguments: Vec<Vec<u8>>,
    pub(crate) address: String,
    pub(crate) name: String,
}

/// The slow log. See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Slowlog(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    next_id: u64,
    newest_first: VecDeque<Entry>,
}

impl Slowlog {
    /// Returns the latest entries, newest first.
    pub(crate) fn latest(&self, count: usize) -> Vec<Entry> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).newest_first.iter().take(count).cloned().collect()
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).newest_first.len()
    }

    /// Removes all entries. Their ids are not used again.
    pub(crate) fn reset(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).newest_first.clear();
    }

    fn push(&self, entry: Entry, max: usize) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let id = entries.next_id;
        entries.next_id += 1;
        entries.newest_first.push_front(Entry { id, ..entry });
        entries.newest_first.truncate(max);
    }
}

/// Records a command that took long, in the slow log and the latency monitor, each with its own threshold.
#[cold]
pub(crate) fn note(server: &Server, client: &Client, command: &'static Command, args: Args<'_>, nanos: u64, now: Now) {
    let took = Duration::from_nanos(nanos);
    if server.parameters.latency_from().is_some_and(|least| took >= least) {
        let event = if command.is(Flags::FAST) { "fast-command" } else { "command" };
        server.latency.note(event, now, took);
    }
    let slow = server.parameters.slowlog_from().is_some_and(|least| took >= least);
    if slow && !command.is(Flags::SKIP_SLOWLOG) {
        let entry = Entry {
            id: 0,
            unix_seconds: now.unix_ms() / 1_000,
            took,
            arguments: shorten(command, args),
            address: client.address.to_string(),
            name: client.labels().name,
        };
        server.slowlog.push(entry, server.parameters.slowlog_max.load(Relaxed) as usize);
    }
}

/// Returns the arguments to keep: without secrets, and limited in length and number.
fn shorten(command: &Command, args: Args<'_>) -> Vec<Vec<u8>> {
    let has_rules = matches!(command.id, CommandId::AclSetuser | CommandId::AclDryrun);
    let secret =
        command.is(Flags::NO_AUTH) || has_rules || args.iter().any(|word| word.eq_ignore_ascii_case(b"requirepass"));
    if secret {
        return vec![command.name.as_bytes().to_vec(), b"(redacted)".to_vec()];
    }
    let kept = if args.len() > SLOWLOG_ARGUMENTS { SLOWLOG_ARGUMENTS - 1 } else { args.len() };
    let mut arguments: Vec<_> = args.iter().take(kept).map(|argument| cut(Database::split(argument).1)).collect();
    if kept < args.len() {
        arguments.push(format!("... ({} more arguments)", args.len() - kept).into_bytes());
    }
    arguments
}

fn cut(argument: &[u8]) -> Vec<u8> {
    match argument.len().checked_sub(SLOWLOG_ARGUMENT_BYTES) {
        None | Some(0) => argument.to_vec(),
        Some(more) => {
            let note = format!("... ({more} more bytes)");
            [&argument[..SLOWLOG_ARGUMENT_BYTES], note.as_bytes()].concat()
        }
    }
}

#[cfg(test)]
mod tests {
    use node_protocol::{
        command_table::{Command, CommandId},
        resp::ArgsBuf,
    };

    use super::shorten;

    #[test]
    fn long_arguments_and_long_lists_are_cut() {
        let args: ArgsBuf = std::iter::repeat_n(vec![b'x'; 200], 40).collect();
        let kept = shorten(Command::of(CommandId::Mset), args.as_args());
        assert_eq!(kept.len(), 32);
        assert!(kept[0].ends_with(b"... (72 more bytes)"));
        assert_eq!(kept[31], b"... (9 more arguments)");
    }

    #[test]
    fn secrets_are_not_kept() {
        for (id, words) in [
            (CommandId::Auth, &["AUTH", "hunter2"][..]),
            (CommandId::AclSetuser, &["ACL", "SETUSER", "app", ">hunter2"]),
            (CommandId::ConfigSet, &["CONFIG", "SET", "requirepass", "hunter2"]),
        ] {
            let args: ArgsBuf = words.iter().collect();
            let kept = shorten(Command::of(id), args.as_args()).concat();
            assert!(!kept.windows(7).any(|part| part == b"hunter2"));
        }
    }
}
