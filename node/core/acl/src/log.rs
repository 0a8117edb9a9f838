//! The latest denials and failed logins, for ACL LOG. Events that repeat share an entry.

use std::{collections::VecDeque, time::Duration};

use clock::Time;

use super::Denial;
use crate::limits::ACL_LOG_TEXT_BYTES;

/// How many of the latest entries an event is compared with, and how old they may be. Both are as in Redis.
const GROUP_ENTRIES: usize = 10;
const GROUP_TIME: Duration = Duration::from_secs(60);

/// The log of a node.
#[derive(Debug, Default)]
pub struct Log {
    /// The latest first.
    entries: VecDeque<Entry>,
    next_id: u64,
    /// The number of events by their reason.
    counts: [u64; 5],
}

/// What was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A login.
    Auth,
    /// A command.
    Command,
    /// A key.
    Key,
    /// A channel.
    Channel,
    /// A login by certificate.
    Certificate,
}

/// A denial or a failed login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// What was denied.
    pub reason: Reason,
    /// Where: `toplevel`, `multi` or `lua`.
    pub context: &'static str,
    /// The command, key or channel.
    pub object: Vec<u8>,
    /// The name of the user.
    pub user: Vec<u8>,
}

/// An event and its repetitions.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The event.
    pub event: Event,
    /// Counts the entries since the start of the node.
    pub id: u64,
    /// How often it has happened.
    pub count: u64,
    /// When it happened first.
    pub created: Time,
    /// When it happened last.
    pub updated: Time,
    /// The description of the last client.
    pub client: String,
}

impl Reason {
    /// Returns the name in ACL LOG.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Command => "command",
            Self::Key => "key",
            Self::Channel => "channel",
            Self::Certificate => "tls-cert",
        }
    }
}

impl From<Denial> for Reason {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Command => Self::Command,
            Denial::Key(_) | Denial::AllKeys | Denial::Pattern(_) => Self::Key,
            Denial::Channel(_) => Self::Channel,
        }
    }
}

impl Event {
    /// Creates an event, with the beginnings of the object and the name.
    pub fn new(reason: Reason, context: &'static str, object: &[u8], user: &[u8]) -> Self {
        let cut = |text: &[u8]| text[..text.len().min(ACL_LOG_TEXT_BYTES)].to_vec();
        Self { reason, context, object: cut(object), user: cut(user) }
    }
}

impl Log {
    /// Records an event, and keeps at most `entries_max` entries.
    pub fn note(&mut self, event: Event, client: String, now: Time, entries_max: usize) {
        self.counts[event.reason as usize] += 1;
        let is_same = |entry: &Entry| entry.event == event && now.since(entry.updated) <= GROUP_TIME;
        let earlier = self.entries.iter().take(GROUP_ENTRIES).position(is_same).and_then(|at| self.entries.remove(at));
        let (id, count, created) = earlier.map_or((self.next_id, 0, now), |it| (it.id, it.count, it.created));
        self.next_id = self.next_id.max(id + 1);
        self.entries.push_front(Entry { event, id, count: count + 1, created, updated: now, client });
        self.entries.truncate(entries_max);
    }

    /// Returns the entries, the latest first.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Deletes the entries.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// Returns how many events had this reason.
    pub const fn count(&self, reason: Reason) -> u64 {
        self.counts[reason as usize]
    }

    /// Sets the counts to zero.
    pub const fn reset_counts(&mut self) {
        self.counts = [0; _];
    }
}
