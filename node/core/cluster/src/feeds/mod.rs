//! Feeds inside a region: which ones a node has, and what their two ends decide. Nodes and the simulation drive this.
//!
//! The node that has data dials the node that lacks it, for one of three purposes:
//!
//! - [`Purpose::Follow`]: a primary feeds everything to a replica, for as long as both keep their roles. The feed
//!   starts again whenever either node [drops](Drops) slots. A replica installs items whatever their stamps are,
//!   so each feed ends the one before it.
//! - [`Purpose::Return`]: a node that starts to follow a new primary first sends it the records that it lacks, of
//!   all regions. This recovers writes that the former primary had acknowledged and its successor had not
//!   received. For each slot in which it returned something, the replica then reports that it has seen nothing: the
//!   primary may have refused a record below its floor, and then the replica has to remove that record as well.
//! - [`Purpose::Move`]: a primary feeds slots to the primary of the shard that they move to, until the map says that
//!   they have moved. A feed that starts again clears what had arrived before, so no feed starts for slots that the
//!   target has taken ([`Transfers`]).
//!
//! # Incarnations
//! Assignments never overlap: the connections of the previous one end, the store begins its new incarnation, and then
//! the new connections start ([`Change`]). [`Progress`] says when that is done; until then a lease has no effect.
//!
//! An incarnation may begin by restamping, which gives new stamps to records whose stamps lie in the future. A replica
//! of such a primary returns nothing. What the primary feeds it replaces its own records from the future, and it drops
//! the rest of them once it has a full copy.

mod drops;
mod inflow;
mod outflow;

use std::{ops::DerefMut, sync::Arc};

use clock::{Incarnation, Origin, RegionId, State, Time};
use node_protocol::slot::SlotSet;
use node_store::{Ahead, Restamping, Store};

pub use self::{
    drops::Drops,
    inflow::{FullCopy, Inflow, Need},
    outflow::Outflow,
};
use super::{Assignment, Epoch, NodeId, Progress, Purpose, ShardIncarnation, Transfers};

/// The state of a node that its feeds change. Each part may have a lock: they are borrowed one at a time, and never
/// during work on the store.
pub trait FeedHost {
    /// Returns how far the node has carried out its assignment.
    fn progress(&mut self) -> impl DerefMut<Target = Progress>;
    /// Returns the slots that the node has given and taken.
    fn transfers(&mut self) -> impl DerefMut<Target = Transfers>;
}

impl FeedHost for (&mut Progress, &mut Transfers) {
    fn progress(&mut self) -> impl DerefMut<Target = Progress> {
        &mut *self.0
    }

    fn transfers(&mut self) -> impl DerefMut<Target = Transfers> {
        &mut *self.1
    }
}

/// What a new assignment changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// All feeds continue.
    Nothing,
    /// The node feeds other [targets](Assignment::targets).
    Targets,
    /// All feeds end. The store then [leads](ShardIncarnation::lead) or [follows](ShardIncarnation::follow) an
    /// incarnation, and feeds the new targets.
    Incarnation,
}

/// A node that this one feeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Why it is fed.
    pub purpose: Purpose,
    /// The node.
    pub node: NodeId,
    /// Its address on the bus.
    pub address: Arc<str>,
}

impl Assignment {
    /// Returns what has to change for the `next` assignment.
    pub fn change_to(&self, next: &Self) -> Change {
        match (self, next) {
            _ if self == next => Change::Nothing,
            (Self::Primary { incarnation: before, .. }, Self::Primary { incarnation, .. }) if before == incarnation => {
                Change::Targets
            }
            (
                Self::Replica { incarnation: before, primary: former, .. },
                Self::Replica { incarnation, primary, .. },
            ) if (before, former) == (incarnation, primary) => Change::Nothing,
            _ => Change::Incarnation,
        }
    }

    /// Returns the nodes to feed.
    pub fn targets(&self) -> Vec<Target> {
        let target =
            |purpose, node: &NodeId, address: &Arc<str>| Target { purpose, node: *node, address: address.clone() };
        match self {
            Self::Primary { replicas, leaving, .. } => {
                let movers = leaving.iter().map(|(node, (at, slots))| target(Purpose::Move(slots.clone()), node, at));
                replicas.iter().map(|(node, at)| target(Purpose::Follow, node, at)).chain(movers).collect()
            }
            Self::Replica { incarnation, primary, address } if !incarnation.is_restamped => {
                vec![target(Purpose::Return, primary, address)]
            }
            Self::Replica { .. } | Self::Idle => Vec::new(),
        }
    }
}

impl Target {
    /// Returns the epoch at which the slots of this feed began to move; the default for other feeds.
    pub fn since(&self) -> Epoch {
        if let Purpose::Move(moving) = &self.purpose { moving.since } else { Epoch::default() }
    }

    /// Selects the followers among which this target counts. A primary that gets records back is no follower.
    pub fn among<T>(&self, replicas: T, movers: T) -> Option<T> {
        match self.purpose {
            Purpose::Follow => Some(replicas),
            Purpose::Move(_) => Some(movers),
            Purpose::Return => None,
        }
    }
}

impl ShardIncarnation {
    /// Returns the incarnation of a lone node that starts with this state. It is born now, or at the mark of the
    /// previous incarnation if that is in the future: with a wrong birth time, two incarnations of a region could pass
    /// for one.
    pub fn of_lone_node(region: RegionId, state: State, now: Time) -> Self {
        let origin = Origin::new(region, state.incarnation);
        let never = Epoch::default();
        Self { origin, birth: state.mark.max(now), is_restamped: false, outlived: never, failed_over: never }
    }

    /// Makes the store stamp in this incarnation, above `start`. Returns what was restamped, if the incarnation begins
    /// that way. With a snapshot the node may have to [catch up](Progress::is_catching_up) before it serves.
    pub fn lead(self, store: &Store, start: Time, mut host: impl FeedHost) -> Option<Ahead> {
        self.drop_outdated_snapshot(store, true, &mut host);
        let restamped = if self.is_restamped && store.origin() != self.origin {
            Some(store.restamp(self.restamping(), start.max(self.birth)))
        } else {
            store.begin_incarnation(self.origin, self.birth, start);
            None
        };
        self.disown(store, &mut host);
        let warm = host.progress().warm().cloned();
        match warm.filter(|warm| warm.needs_catch_up(store, self.failed_over)) {
            Some(_) => host.progress().catches_up(self.origin.incarnation()),
            None => host.progress().serves(self.origin.incarnation()),
        }
        restamped
    }

    /// Makes the store that of a replica of this incarnation.
    pub fn follow(self, store: &Store, mut host: impl FeedHost) {
        // A primary that had not caught up holds nothing.
        let former = if host.progress().is_loaded() { Incarnation::UNBORN } else { store.origin().incarnation() };
        self.drop_outdated_snapshot(store, false, &mut host);
        store.follow(self.origin, self.birth);
        store.settings().set_frontier_limit(Time::MAX);
        self.disown(store, &mut host);
        let mut progress = host.progress();
        progress.follows(former, self.origin.incarnation());
        if self.is_restamped {
            progress.follows_restamped(self.origin.incarnation());
        }
    }

    /// Empties a store that has loaded a snapshot, if the history of the shard has broken since.
    fn drop_outdated_snapshot(self, store: &Store, is_primary: bool, host: &mut impl FeedHost) {
        let is_outdated = host.progress().record_history(self.failed_over, is_primary);
        if is_outdated {
            store.clear_slots(&SlotSet::all());
        }
    }

    /// Makes the store doubt its former incarnations, if other regions have refused one of them since the last call.
    fn disown(self, store: &Store, host: &mut impl FeedHost) {
        let is_news = host.progress().record_outlived(self.outlived);
        if is_news {
            store.disown();
        }
    }

    const fn restamping(self) -> Restamping {
        Restamping { origin: self.origin, birth: self.birth }
    }
}
