//! Kept snapshots: final ones that could not catch up, because no other region was there.
//!
//! Such a snapshot must not be served, since other regions may have deleted its keys. It must not be given up either:
//! it may have the only record of writes and deletes, and a region that starts later would serve what those have ended.
//! So the node starts empty, and keeps the file. Until the file is merged:
//!
//! 1. Streams to and from other regions connect, but carry nothing. No region can catch up with the empty store. Two
//!    regions that both keep a file still greet each other.
//! 2. When a region has greeted, clients wait and replicas are not fed. The file is [merged](crate::Loader::merging)
//!    like the records that a replica returns. What clients have written or deleted meanwhile has later stamps, and
//!    wins.
//! 3. The streams begin. Clients are served when the store has caught up, or the link has failed again: it then lags
//!    like any store in a cut. Only then is the file removed, so a process that ends earlier loses nothing.
//!
//! A snapshot that is not final is never kept. The store would count its own later deletes as seen.

use std::time::Duration;

use clock::{Incarnation, Now, Time};
use node_cluster::{Refilling, RefillingOptions, Traffic};
use node_store::Store;

/// The merge of the snapshots that one process keeps.
///
/// After each [poll](Self::poll) the shell first obeys [`withholds`](Self::withholds) and [`holds`](Self::holds), and
/// then takes the step.
#[derive(Clone, Copy, Debug)]
pub struct KeptMerge {
    phase: Phase,
    catch_up: RefillingOptions,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    /// No region has appeared, or this node is a replica.
    Waiting,
    /// Commands that have begun before the hold have to end.
    Holding,
    Merging,
    CatchingUp(Refilling),
    /// The snapshot of the last stop may be in the store too. If that is given up, so is the store.
    Merged {
        has_caught_up: bool,
    },
    /// The files are being removed or set aside.
    Ending {
        holds: bool,
    },
    Over,
}

/// What a node is to its shard, as far as its kept snapshots are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptRole {
    /// A primary in a region without peers.
    Alone,
    /// Any other primary.
    Primary,
    /// A replica that has nothing of other regions.
    Replica,
    /// A replica in a shard that has linked with other regions.
    LinkedReplica,
}

/// The present state of a node.
#[derive(Clone, Copy, Debug)]
pub struct KeptFacts {
    /// Its role.
    pub role: KeptRole,
    /// Whether another region has greeted it.
    pub has_contact: bool,
    /// Whether its store has another snapshot that is not served yet.
    pub is_loaded: bool,
    /// Whether all commands have ended that had begun before the store was [held](KeptMerge::holds).
    pub is_quiet: bool,
    /// What its links do. They are complete when the store has caught up.
    pub traffic: Traffic,
}

/// What a node does next about the snapshots that it keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptStep {
    /// Nothing yet.
    Wait,
    /// It merges the files, for as long as it is a primary.
    Merge,
    /// It removes them, since the store will be served.
    Remove {
        /// Whether other regions have sent all that the files lacked.
        has_caught_up: bool,
    },
    /// It sets them aside: another primary has linked the shard without them.
    GiveUp,
    /// Nothing any more.
    End,
}

impl KeptRole {
    /// Returns the role of the node with this store.
    pub fn of(store: &Store, now: Now) -> Self {
        let own = store.origin();
        if own.incarnation() != Incarnation::UNBORN {
            return if store.settings().has_peers() { Self::Primary } else { Self::Alone };
        }
        let seen = store.seen_minima(now);
        let is_linked = seen.iter().any(|(origin, time)| origin.region() != own.region() && time < Time::MAX);
        if is_linked { Self::LinkedReplica } else { Self::Replica }
    }
}

impl KeptMerge {
    /// Begins to wait for another region. The merged store may take this long to `catch_up`.
    pub const fn new(catch_up: RefillingOptions) -> Self {
        Self { phase: Phase::Waiting, catch_up }
    }

    /// Returns whether links have to carry nothing.
    pub const fn withholds(&self) -> bool {
        matches!(self.phase, Phase::Waiting | Phase::Holding | Phase::Merging | Phase::Ending { holds: false })
    }

    /// Returns whether clients and replicas have to wait.
    pub const fn holds(&self) -> bool {
        !matches!(self.phase, Phase::Waiting | Phase::Ending { holds: false } | Phase::Over)
    }

    /// Returns the next step, after the previous one is done. `now` is monotonic.
    pub fn poll(&mut self, facts: KeptFacts, now: Duration) -> KeptStep {
        let KeptFacts { role, has_contact, is_loaded, is_quiet, traffic } = facts;
        let (phase, step) = match (self.phase, role) {
            (Phase::Ending { .. } | Phase::Over, _) => (Phase::Over, KeptStep::End),
            (Phase::Waiting, KeptRole::LinkedReplica) if !is_loaded => {
                (Phase::Ending { holds: false }, KeptStep::GiveUp)
            }
            (_, KeptRole::Replica | KeptRole::LinkedReplica) => (Phase::Waiting, KeptStep::Wait),
            (Phase::Waiting, _) if has_contact || role == KeptRole::Alone => (Phase::Holding, KeptStep::Wait),
            (Phase::Holding, _) if is_quiet => (Phase::Merging, KeptStep::Merge),
            (Phase::Merging, KeptRole::Alone) => (Phase::Merged { has_caught_up: true }, KeptStep::Wait),
            (Phase::Merging, _) => (Phase::CatchingUp(Refilling::default()), KeptStep::Wait),
            (Phase::CatchingUp(mut wait), _) => match wait.poll(now, traffic, self.catch_up) {
                Some(has_caught_up) => (Phase::Merged { has_caught_up }, KeptStep::Wait),
                None => (Phase::CatchingUp(wait), KeptStep::Wait),
            },
            (Phase::Merged { has_caught_up }, _) if !is_loaded => {
                (Phase::Ending { holds: true }, KeptStep::Remove { has_caught_up })
            }
            (phase @ (Phase::Waiting | Phase::Holding | Phase::Merged { .. }), _) => (phase, KeptStep::Wait),
        };
        self.phase = phase;
        step
    }
}
