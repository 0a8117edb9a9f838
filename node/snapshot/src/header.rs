//! The header: what a snapshot is a copy of, and whether a node that starts may load it.
//!
//! A snapshot is *final* if it was written at a clean stop, and no process has served clients since. It then
//! has the last state that every key had in this region. Any other snapshot may hold keys that were deleted later. So
//! may a final one if other regions have run meanwhile, until the node has caught up with them.
//!
//! In a cluster the map decides instead of the state directory: see [`Warm`].

use clock::{Incarnation, Origin, RegionId, State, Time};
use node_cluster::{NodeId, Place, Unused, Warm};
use node_store::Store;
use serde::{Deserialize, Serialize};

/// What a snapshot says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The origin of the node that has written it, or of its primary.
    pub source: Origin,
    /// The birth of that origin.
    pub birth: Time,
    /// When it was begun.
    pub began: Time,
    /// The clock's mark in the state directory, if it was written at a clean stop. Every process moves the mark when it
    /// starts, also those of versions without snapshots.
    pub stop: Option<Time>,
    /// Whether other regions may have had its keys.
    pub is_linked: bool,
    /// The regions that its progress covers, with one bit for each id. Versions before 0.4.0 do not say.
    pub peers: Option<u64>,
    /// Its place in the history of a shard, if a node of a cluster has written it.
    pub place: Option<Place>,
}

/// A node that starts.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// Its region.
    pub region: RegionId,
    /// The state that it has found in its directory, in the next incarnation.
    pub state: State,
    /// The note that its directory has, if any.
    pub unserved: Option<Unserved>,
    /// Its id, if it belongs to a cluster.
    pub node: Option<NodeId>,
    /// Whether it has other regions.
    pub has_peers: bool,
    /// Whether its operator accepts a snapshot that is not final.
    pub accepts_loss: bool,
}

/// The note of a process that has loaded a final snapshot, and has served no client yet. The snapshot stays final if that
/// process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unserved {
    /// The [stop](Header::stop) of the snapshot.
    pub stop: Time,
    /// The incarnation of the process. Every later process takes the next one.
    pub incarnation: Incarnation,
}

/// Why a node does not load a snapshot that is intact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// Stamps and progress only have a meaning in their own region.
    #[error("it is of the region with the id {0}")]
    OtherRegion(RegionId),
    /// The cluster map decides which node has the keys of a slot.
    #[error("a snapshot only fits the node that has written it, if either belongs to a cluster")]
    OtherNode,
    /// It is not final.
    #[error("keys may have changed after it was written, and snapshot.accept_loss is not set")]
    NotFinal,
}

/// The header in a file. New fields need a default.
#[derive(Serialize, Deserialize)]
struct Stored {
    source: u16,
    birth: Time,
    began: Time,
    stop: Option<Time>,
    #[serde(default)]
    is_linked: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    peers: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    place: Option<Place>,
}

impl Header {
    /// Returns the header for a snapshot of `store`. `stop` is the state that a node leaves at a clean stop.
    pub fn of(store: &Store, began: Time, stop: Option<State>, place: Option<Place>) -> Self {
        let (own, matrix, is_linked) = (store.origin(), store.matrix(), store.settings().has_known_peers());
        let source = matrix.speakers(own.region()).next().map_or(own, |(origin, _)| origin);
        let source = if own.incarnation() == Incarnation::UNBORN { source } else { own };
        let (stop, peers) = (stop.map(|state| state.mark), Some(store.settled_peers()));
        Self { source, birth: matrix.birth(source), began, stop, is_linked, peers, place }
    }

    /// Returns what the cluster has to know, if this is the snapshot of one of its nodes.
    pub fn warm(&self, accepts_loss: bool) -> Option<Warm> {
        let place = self.place.clone()?;
        let (last_of, unused) = (self.stop.map(|_| place.run), Unused::default());
        Some(Warm { last_of, unused, place, is_linked: self.is_linked, accepts_loss })
    }

    /// Checks whether a node may load this snapshot.
    ///
    /// # Errors
    /// [`Unfit`].
    pub fn check(&self, start: &Start) -> Result<(), Unfit> {
        if self.source.region() != start.region {
            Err(Unfit::OtherRegion(self.source.region()))
        } else if start.node != self.place.as_ref().map(|place| place.node) {
            Err(Unfit::OtherNode)
        } else if start.node.is_none() && !start.accepts_loss && !self.is_final(start) {
            Err(Unfit::NotFinal)
        } else {
            Ok(())
        }
    }

    /// Returns whether a node has to catch up with other regions before it serves this snapshot.
    pub fn needs_catch_up(&self, start: &Start) -> bool {
        start.has_peers && (self.is_linked || !self.is_final(start))
    }

    /// Returns whether a node serves this snapshot if it cannot catch up. It never does one that is not final: after its
    /// next restart, it would count its own later deletes as seen, and other regions would not send them back.
    pub fn is_served_alone(&self, start: &Start) -> bool {
        start.accepts_loss && self.is_final(start)
    }

    /// Returns whether no process has served clients since this snapshot was written.
    pub fn is_final(&self, start: &Start) -> bool {
        let unserved = start.unserved.filter(|note| note.incarnation.next() == start.state.incarnation);
        self.stop == Some(start.state.mark) || unserved.is_some_and(|note| self.stop == Some(note.stop))
    }

    /// Returns the note for a node that loads this snapshot, if that is final.
    pub fn unserved(&self, start: &Start) -> Option<Unserved> {
        self.stop.filter(|_| self.is_final(start)).map(|stop| Unserved { stop, incarnation: start.state.incarnation })
    }

    /// Returns the state in which a node continues with this snapshot, if that is not the one that it has `found`. A
    /// backup from another directory may be of a later incarnation, and none may be used twice.
    pub fn state_after(&self, found: State) -> Option<State> {
        let source = self.source.incarnation();
        let mark = found.mark.max(self.birth).max(self.stop.unwrap_or(self.began));
        (!found.incarnation.is_after(source)).then(|| State { incarnation: source.next(), mark })
    }

    /// Makes an empty store ready for the [loaders](crate::Loader). Afterwards it has to lead or follow an incarnation.
    pub fn prepare(&self, store: &Store) {
        store.follow(self.source, self.birth);
    }

    /// Ends a load or a merge. The snapshot must count nothing as seen of a region that was added since.
    pub fn finish(&self, store: &Store, now: Time) {
        store.welcome_all_but(self.peers.unwrap_or(if self.is_linked { u64::MAX } else { 0 }), now);
    }

    /// Returns the payload of the first block.
    pub fn encode(&self) -> Vec<u8> {
        let Self { source, birth, began, stop, is_linked, peers, place } = self.clone();
        let stored = Stored { source: source.bits(), birth, began, stop, is_linked, peers, place };
        rmp_serde::to_vec_named(&stored).expect("numbers can be written to memory")
    }

    pub(crate) fn decode(payload: &[u8]) -> Option<Self> {
        let Stored { source, birth, began, stop, is_linked, peers, place } = rmp_serde::from_slice(payload).ok()?;
        let source = Origin::from_bits(source).ok().filter(|source| source.incarnation() != Incarnation::UNBORN)?;
        Some(Self { source, birth, began, stop, is_linked, peers, place })
    }
}
