//! The state that the ends of all streams at one primary share, around the same [`Links`] as in geo-link's `region`.

use std::{collections::BTreeMap, time::Duration};

use clock::{Now, Offset, RegionId};
use geo_link_core::link::{Links, LinksEvent, RefillOptions};
use node_cluster::{Peer, Refilling, Run, ShardIncarnation};
use node_store::Store;

use super::EndId;

/// The shared state of one primary.
pub(super) struct Inbound {
    /// The run and the incarnation of the primary. This state ends with them.
    pub(super) run: Run,
    pub(super) incarnation: ShardIncarnation,
    pub(super) links: Links<EndId>,
    /// The other regions.
    pub(super) peers: Vec<Peer>,
    /// The wait of a primary that has loaded a snapshot.
    pub(super) catch_up: Refilling,
    /// The offset that was last measured of each region's clock.
    pub(super) offsets: BTreeMap<RegionId, Offset>,
}

impl Inbound {
    /// Creates the state when the store has begun an incarnation.
    pub(super) fn new(
        run: Run,
        incarnation: ShardIncarnation,
        store: &Store,
        peers: Vec<Peer>,
        (heartbeat, now): (Duration, Now),
    ) -> Self {
        let ids = peers.iter().map(|peer| peer.id);
        let links = Links::new(store, ids, RefillOptions::default(), heartbeat, now);
        Self { run, incarnation, links, peers, catch_up: Refilling::default(), offsets: BTreeMap::new() }
    }

    /// Replaces the other regions. Returns the former ones.
    pub(super) fn set_peers(&mut self, peers: Vec<Peer>, now: Now) -> Vec<Peer> {
        self.links.set_peers(peers.iter().map(|peer| peer.id), now);
        std::mem::replace(&mut self.peers, peers)
    }

    /// Returns whether the requests to waiting streams may have changed.
    pub(super) fn have_wishes_changed(&mut self) -> bool {
        let mut events = std::iter::from_fn(|| self.links.poll_event());
        // No part of the simulation waits for the event that a store is complete.
        events.any(|event| event == LinksEvent::WishesChanged)
    }
}
