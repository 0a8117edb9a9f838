//! Raft's persistent state as it is in memory, and the changes that are not on the disk yet.
//!
//! Raft uses the journal and never waits for the disk. The disk receives the changes in their order, several in one
//! transaction. So after a crash the disk holds a complete earlier state of the journal. Each change knows its
//! transaction: a promise that depends on the change is given once that transaction is on the disk
//! ([`Promises`](super::Promises)).
//!
//! This file has only plain data: no disk, no clock, no threads.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeBounds,
    sync::Arc,
};

use super::super::types::{LogId, Number, SnapshotMeta, Vote};

/// The number of a transaction. Zero stands for the content of the disk at the start.
pub(super) type Write = u64;

/// See the head of this file.
#[derive(Debug, Default)]
pub(super) struct Journal {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    snapshot: Option<Arc<Kept>>,
    /// The members that an operator has given up for lost.
    lost: BTreeSet<Number>,
    log: BTreeMap<u64, Line>,
    /// The latest vote that was passed to the disk. It may be ahead of `vote`: see [`promise`](Self::promise).
    promised: Option<Vote>,
    /// The write that contains the latest vote of this node.
    voted_in: Write,
    /// The write after which the disk has, or has had, all purged entries.
    purged_in: Write,
    /// The write that will contain the changes made at present.
    next: Write,
    waiting: Vec<Change>,
    is_urgent: bool,
}

/// An entry of the log.
#[derive(Clone, Debug)]
struct Line {
    id: LogId,
    bytes: Arc<[u8]>,
    write: Write,
}

/// A snapshot as it is stored.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct Kept {
    pub(super) meta: SnapshotMeta,
    #[serde(with = "serde_bytes")]
    pub(super) map: Vec<u8>,
}

/// A change that the disk does not have yet.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Vote(Vote),
    Committed(Option<LogId>),
    Append(u64, Arc<[u8]>),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes the entries up to and including this one.
    Purge(LogId),
    Snapshot(Arc<Kept>),
    Lost(BTreeSet<Number>),
}

impl Journal {
    /// Creates the journal from the content of the disk.
    pub(super) fn read(
        vote: Option<Vote>,
        committed: Option<LogId>,
        purged: Option<LogId>,
        snapshot: Option<Kept>,
        log: impl IntoIterator<Item = (LogId, Vec<u8>)>,
    ) -> Self {
        let line = |(id, bytes): (LogId, Vec<u8>)| (id.index, Line { id, bytes: bytes.into(), write: 0 });
        let (log, snapshot) = (log.into_iter().map(line).collect(), snapshot.map(Arc::new));
        Self { vote, committed, purged, snapshot, log, promised: vote, next: 1, ..Self::default() }
    }

    /// Adds the members that were given up for lost.
    pub(super) fn without(self, lost: BTreeSet<Number>) -> Self {
        Self { lost, ..self }
    }

    /// Gives members up for lost.
    pub(super) fn give_up(&mut self, lost: impl IntoIterator<Item = Number>) {
        self.lost.extend(lost);
        self.waiting.push(Change::Lost(self.lost.clone()));
    }

    pub(super) const fn lost(&self) -> &BTreeSet<Number> {
        &self.lost
    }

    pub(super) const fn vote(&self) -> Option<Vote> {
        self.vote
    }

    pub(super) const fn committed(&self) -> Option<LogId> {
        self.committed
    }

    pub(super) const fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub(super) fn snapshot(&self) -> Option<Arc<Kept>> {
        self.snapshot.clone()
    }

    /// Returns the id of the last entry, even if it is purged.
    pub(super) fn last(&self) -> Option<LogId> {
        self.log.values().next_back().map(|line| line.id).max(self.purged)
    }

    /// Returns the encoded entries of a range, up to `bytes_max` in total, but at least one.
    pub(super) fn entries(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> Vec<Arc<[u8]>> {
        let mut bytes = 0;
        let fits = |line: &&Line| {
            let is_first = bytes == 0;
            bytes += line.bytes.len();
            is_first || bytes <= bytes_max
        };
        self.log.range(range).map(|(_, line)| line).take_while(fits).map(|line| line.bytes.clone()).collect()
    }

    pub(super) fn save_vote(&mut self, vote: Vote) {
        self.vote = Some(vote);
        self.promise(vote);
    }

    /// Passes a vote to the disk that Raft may be about to cast. If Raft does not cast it, the disk holds a vote that
    /// no node has seen. That is safe: after a restart this node grants no lower vote. A greater vote that Raft has cast
    /// meanwhile stays on the disk.
    pub(super) fn promise(&mut self, vote: Vote) {
        if self.promised == Some(vote) || self.vote > Some(vote) {
            return;
        }
        let is_news = self.promised.is_none_or(|promised| promised.leader_id() != vote.leader_id());
        self.promised = Some(vote);
        self.waiting.push(Change::Vote(vote));
        // A vote that a majority has granted promises nothing more than the vote itself. It is written with the next
        // write.
        if is_news {
            self.voted_in = self.next;
            self.is_urgent = true;
        }
    }

    pub(super) fn save_committed(&mut self, committed: Option<LogId>) {
        self.committed = committed;
        self.waiting.push(Change::Committed(committed));
    }

    pub(super) fn append(&mut self, entries: impl IntoIterator<Item = (LogId, Vec<u8>)>) {
        for (id, bytes) in entries {
            let bytes: Arc<[u8]> = bytes.into();
            self.waiting.push(Change::Append(id.index, bytes.clone()));
            self.log.insert(id.index, Line { id, bytes, write: self.next });
            self.is_urgent = true;
        }
    }

    /// Removes the entries from this index on.
    pub(super) fn truncate(&mut self, since: u64) {
        self.log.split_off(&since);
        self.waiting.push(Change::Truncate(since));
    }

    /// Removes the entries up to and including this one, which a snapshot contains.
    pub(super) fn purge(&mut self, upto: LogId) {
        let kept = self.log.split_off(&(upto.index + 1));
        let purged = std::mem::replace(&mut self.log, kept);
        let write = match purged.last_key_value() {
            Some((index, line)) if *index == upto.index => line.write,
            // This node never had them: the leader's snapshot contains them.
            _ => self.next,
        };
        self.purged_in = self.purged_in.max(write);
        self.purged = Some(upto);
        self.waiting.push(Change::Purge(upto));
    }

    /// Stores a snapshot, unless a later one is stored already: the leader's snapshot may overtake one that is built
    /// here.
    pub(super) fn keep(&mut self, snapshot: Kept) {
        if self.snapshot.as_ref().is_none_or(|former| former.meta.last_log_id <= snapshot.meta.last_log_id) {
            let snapshot = Arc::new(snapshot);
            self.snapshot = Some(snapshot.clone());
            self.waiting.push(Change::Snapshot(snapshot));
        }
    }

    /// Returns the write that contains the latest vote of this node.
    pub(super) const fn voted_in(&self) -> Write {
        self.voted_in
    }

    /// Returns the write that contains this entry; `None` if the entry is not in the log, or was replaced.
    pub(super) fn written_in(&self, entry: &LogId) -> Option<Write> {
        match self.log.get(&entry.index) {
            Some(line) => (line.id == *entry).then_some(line.write),
            None => self.purged.filter(|purged| entry.index <= purged.index).map(|_| self.purged_in),
        }
    }

    /// Returns the write that contains everything that has changed until now.
    pub(super) fn all_written_in(&self) -> Write {
        if self.waiting.is_empty() { self.next - 1 } else { self.next }
    }

    /// Returns how many changes wait for the disk.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Makes a write urgent, because a promise waits for it.
    pub(super) fn hurry(&mut self, write: Write) {
        self.is_urgent |= write >= self.next && !self.waiting.is_empty();
    }

    /// Returns whether a promise waits for the next write.
    pub(super) const fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// Takes the changes of the next write, if there are any. Later changes go into the write after it.
    pub(super) fn take(&mut self) -> Option<(Write, Vec<Change>)> {
        self.is_urgent = false;
        if self.waiting.is_empty() {
            return None;
        }
        let write = self.next;
        self.next += 1;
        Some((write, std::mem::take(&mut self.waiting)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, Journal, LogId, Vote};
    use crate::types::LeaderId;

    #[test]
    fn vote_is_urgent_but_its_grant_is_not() {
        let mut journal = Journal::read(None, None, None, None, []);
        journal.save_vote(Vote::new(1, 7));
        assert!(journal.is_urgent());
        assert_eq!((journal.voted_in(), journal.take().unwrap().0), (1, 1));
        journal.save_vote(Vote::new_committed(1, 7));
        assert!(!journal.is_urgent());
        assert_eq!(journal.voted_in(), 1);
        assert!(matches!(journal.take(), Some((2, changes)) if matches!(changes[..], [Change::Vote(_)])));
    }

    #[test]
    fn promised_vote_is_not_written_twice() {
        let mut journal = Journal::read(None, None, None, None, []);
        journal.promise(Vote::new(1, 7));
        assert_eq!(journal.vote(), None);
        journal.take().unwrap();
        journal.save_vote(Vote::new(1, 7));
        assert_eq!((journal.vote(), journal.voted_in()), (Some(Vote::new(1, 7)), 1));
        assert!(journal.take().is_none());
    }

    #[test]
    fn promise_does_not_replace_a_greater_vote_that_was_cast() {
        let mut journal = Journal::read(None, None, None, None, []);
        journal.save_vote(Vote::new(1, 9));
        journal.take().unwrap();
        journal.promise(Vote::new(1, 7));
        assert!(journal.take().is_none());
    }

    #[test]
    fn entry_belongs_to_the_write_of_its_last_append() {
        let mut journal = Journal::read(None, None, None, None, [(id(1, 1), vec![1])]);
        journal.append([(id(1, 2), vec![1]), (id(1, 3), vec![1])]);
        journal.take().unwrap();
        journal.truncate(3);
        journal.append([(id(2, 3), vec![1])]);
        let written = [id(1, 1), id(1, 2), id(1, 3), id(2, 3)].map(|entry| journal.written_in(&entry));
        assert_eq!(written, [Some(0), Some(1), None, Some(2)]);
        journal.purge(id(1, 2));
        assert_eq!(journal.written_in(&id(1, 1)), Some(1));
        // The leader's snapshot reaches beyond the log.
        journal.purge(id(2, 9));
        assert_eq!((journal.written_in(&id(2, 5)), journal.last()), (Some(2), Some(id(2, 9))));
    }

    #[test]
    fn range_of_entries_is_limited_in_bytes_but_has_at_least_one() {
        let entries = (1..=4).map(|index| (id(1, index), vec![0; 10]));
        let journal = Journal::read(None, None, None, None, entries);
        for (bytes_max, expected) in [(0, 1), (10, 1), (25, 2), (usize::MAX, 3)] {
            assert_eq!(journal.entries(2.., bytes_max).len(), expected, "{bytes_max}");
        }
    }

    fn id(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId { term, node_id: 1 }, index)
    }
}
