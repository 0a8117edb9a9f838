//! The slow log, for the SLOWLOG command: commands that took long, with shortened arguments.
//!
//! Writes are rare by definition, so one lock serves all workers. The operator sets the number of entries
//! (`slowlog-max-len`); the limits of an entry are constants. A new entry replaces the oldest one.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use clock::Now;
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::Args,
};

use crate::{
    limits::{SLOWLOG_ARGUMENT_BYTES, SLOWLOG_ARGUMENTS},
    parts::clients::Client,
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

    /// Adds a command that took long, and keeps at most `max` entries.
    pub(crate) fn note(
        &self,
        client: &Client,
        (command, args): (&Command, Args<'_>),
        took: Duration,
        now: Now,
        max: usize,
    ) {
        let (address, name) = (client.address.to_string(), client.labels().name);
        let (unix_seconds, arguments) = (now.unix_ms() / 1_000, shorten(command, args));
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let id = entries.next_id;
        entries.next_id += 1;
        entries.newest_first.push_front(Entry { id, unix_seconds, took, arguments, address, name });
        entries.newest_first.truncate(max);
    }
}

/// Returns the arguments to keep: without secrets, and limited in length and number.
fn shorten(command: &Command, args: Args<'_>) -> Vec<Vec<u8>> {
    let has_rules = matches!(command.id, CommandId::AclSetuser | CommandId::AclDryrun);
    // Also those of Redis that are refused here, such as `masterauth` and `tls-key-file-pass`.
    let names_secret = |word: &[u8]| {
        let end = &word[word.len().saturating_sub(4)..];
        end.eq_ignore_ascii_case(b"pass") || end.eq_ignore_ascii_case(b"auth")
    };
    if command.is(Flags::NO_AUTH) || has_rules || command.id == CommandId::ConfigSet && args.iter().any(names_secret) {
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
