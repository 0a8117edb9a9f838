//! The other regions, as operators set them and nodes learn of them.
//!
//! This works as in real nodes. The cluster map holds the changes of operators, which override the configuration, and
//! each node applies them when it learns of the map. A primary that is told that its incarnation has ended asks the map
//! for a new one.

use std::time::Duration;

use clock::{Incarnation, RegionId};
use node_cluster::{MapCommand, Peer, RegionChange, Regions};

use super::{Event, Process, Region, raft::Proposer};
use crate::Broken;

/// Returns a region as configuration files name it.
fn peer(id: RegionId) -> Peer {
    Peer::new(&id.to_string(), id, Vec::new())
}

/// Returns the other regions: the configured ones, with the changes of operators applied.
pub(crate) fn peers(configured: &[RegionId], said: &Regions) -> Vec<Peer> {
    said.over(&configured.iter().copied().map(peer).collect::<Vec<_>>())
}

impl Process {
    /// Applies the regions of the map. Returns whether they have changed.
    pub(super) fn follow_regions(&mut self, configured: &[RegionId], now: Duration) -> bool {
        let peers = peers(configured, self.map.regions());
        if peers == self.peers {
            return false;
        }
        let is_gone = |former: &&Peer| peers.iter().all(|peer| peer.id != former.id);
        let kept = self.peers.iter().filter(is_gone).filter(|_| self.broken == Some(Broken::WaitsForTheRemoved));
        let members: Vec<_> = peers.iter().chain(kept).map(|peer| (peer.id, peer.retired)).collect();
        self.store.set_peers(&members, self.clock.at(now).wall);
        self.peers = peers;
        true
    }
}

impl Region {
    /// Returns whether another region exists, according to the newest map.
    pub(crate) fn knows(&self, other: RegionId) -> bool {
        let newest = Some(self.raft.newest());
        if self.known.get().0 != newest {
            let peers = peers(&self.make.peers, self.raft.map().regions());
            self.known.set((newest, peers.iter().fold(0, |known, peer| known | 1 << peer.id.number())));
        }
        self.known.get().1 & 1 << other.number() != 0
    }

    /// Adds or removes another region, as an operator would. The caller has to check whether the change was applied.
    pub(crate) fn set_member(&mut self, other: RegionId, is_member: bool) {
        let mut primaries = self.processes.iter().filter(|process| process.is_up && process.speaks.is_some());
        let Some(asked) = primaries.next() else { return };
        let change = if is_member {
            RegionChange::Add(peer(other))
        } else {
            RegionChange::Remove { region: other, last: asked.store.matrix().youngest(other) }
        };
        self.append(None, MapCommand::SetRegion(change));
    }

    /// Handles the message that another region knows this one in a younger incarnation, or knows that its incarnation
    /// has ended.
    pub(crate) fn superseded(&mut self, index: usize, last: Incarnation) {
        if self.make.is_single {
            return self.outlive_alone(last);
        }
        let process = &self.processes[index];
        let Some((shard, known)) = process.map.shard_of(process.node.id) else { return };
        if known.primary != process.node.id || known.incarnation.is_after(last) {
            return;
        }
        note!(self, "{index} learns that its incarnation has ended: {last:?}");
        let command =
            MapCommand::Outlive { shard, incarnation: known.incarnation, last, at: process.clock.at(self.now).wall };
        self.after_ms(10, Event::Append(Some(Proposer::Node((index, process.node.run))), command));
    }
}
