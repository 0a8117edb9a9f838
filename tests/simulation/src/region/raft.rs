//! The Raft log as nodes see it: terms, entries that a new leader may lose, and the check whether a leader still leads.

use std::{collections::VecDeque, sync::Arc};

use node_cluster::{ClusterMap, MapCommand, Run, Term, sequencer::WorkId};

/// A process of a node: the index of the node, and its run.
pub(crate) type ProcessId = (usize, Run);

/// The log, and the current leader.
pub(crate) struct Raft {
    pub(crate) term: Term,
    pub(crate) leader: ProcessId,
    /// All versions of the map.
    pub(crate) maps: Vec<Arc<ClusterMap>>,
    /// The index of the map at which the term's first entry was committed; `None` until then.
    pub(crate) ready: Option<usize>,
    log: VecDeque<Entry>,
    appended: u64,
    committed: u64,
}

/// An entry that is not committed yet.
pub(crate) struct Entry {
    number: u64,
    term: Term,
    /// The proposer that waits for the outcome.
    pub(crate) proposer: Option<Proposer>,
    /// The command; `None` in the first entry of a term.
    pub(crate) command: Option<MapCommand>,
}

/// A proposer that waits for the outcome of a command.
#[derive(Clone, Copy)]
pub(crate) enum Proposer {
    /// The controller of the leader, in this term.
    Controller(ProcessId, Term),
    /// The sequencer of a node.
    Sequencer(ProcessId, WorkId),
    /// Another part of a node, which does not need the outcome.
    Node(ProcessId),
}

impl Raft {
    /// Creates the log of a new cluster.
    pub(crate) fn new(founded: ClusterMap, leader: ProcessId) -> Self {
        let maps = vec![Arc::new(founded)];
        Self { term: Term(1), leader, maps, ready: Some(0), log: VecDeque::new(), appended: 0, committed: 0 }
    }

    /// Returns the newest committed map.
    pub(crate) fn map(&self) -> &Arc<ClusterMap> {
        self.maps.last().expect("there is always a first map")
    }

    /// Returns the index of the newest map.
    pub(crate) fn newest(&self) -> usize {
        self.maps.len() - 1
    }

    /// Elects a new leader, which has the first `kept` of the uncommitted entries. Returns the number of its own first
    /// entry, and the proposers of the lost entries.
    pub(crate) fn elect(&mut self, leader: ProcessId, kept: usize) -> (u64, Vec<Proposer>) {
        let lost = self.log.drain(kept..).filter_map(|entry| entry.proposer).collect();
        (self.term, self.leader, self.ready) = (Term(self.term.0 + 1), leader, None);
        (self.append(None, None), lost)
    }

    /// Returns how many entries are not committed yet.
    pub(crate) fn uncommitted(&self) -> usize {
        self.log.len()
    }

    /// Returns how many uncommitted entries are in a log that ends with this number.
    pub(crate) fn uncommitted_up_to(&self, number: u64) -> usize {
        self.log.partition_point(|entry| entry.number <= number)
    }

    /// Returns the number of the last committed entry.
    pub(crate) const fn committed(&self) -> u64 {
        self.committed
    }

    /// Appends an entry in the current term. Returns its number.
    pub(crate) fn append(&mut self, proposer: Option<Proposer>, command: Option<MapCommand>) -> u64 {
        self.appended += 1;
        self.log.push_back(Entry { number: self.appended, term: self.term, proposer, command });
        self.appended
    }

    /// Returns whether this entry can be committed. A leader commits only entries of its own term directly.
    pub(crate) fn may_commit(&self, number: u64) -> bool {
        self.log.iter().any(|entry| entry.number == number && entry.term == self.term)
    }

    /// Returns the next entry that is committed together with this one.
    pub(crate) fn commit(&mut self, number: u64) -> Option<Entry> {
        self.log.front().filter(|entry| entry.number <= number)?;
        let entry = self.log.pop_front()?;
        self.committed = entry.number;
        if entry.command.is_none() && entry.term == self.term {
            self.ready = Some(self.newest());
        }
        Some(entry)
    }
}
