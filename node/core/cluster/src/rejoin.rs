//! Rejoining: what a primary does when another region refuses it as superseded.
//!
//! A region that starts from old or empty disks has forgotten some of its incarnations. It uses their numbers again,
//! and its map has an earlier epoch than the claims that its peers remember. So they refuse its streams. The region
//! then continues in a younger incarnation and keeps its data: what clients wrote in the meantime is sent like the
//! writes of any former incarnation. The same happens to a region that was removed and returns.
//!
//! # When a refusal counts
//! In a cluster a refusal may also mean that this node's map is a moment behind: the node was replaced, or its last
//! slots have moved. So a primary acts at once only if the peer names an incarnation that the map cannot explain.
//! Otherwise it acts when the refusals have continued for [`PATIENCE`]. The map refuses the command of a primary that
//! was replaced.
//!
//! # Pauses
//! Two deployments that run as the same region supersede each other without end. The pause between two new incarnations
//! doubles, so that they do not use up the numbers quickly.

use std::time::Duration;

use clock::{Incarnation, Now};

use super::{ClusterMap, MapCommand, NodeId};

/// The state of one node; see the module documentation. All times are monotonic.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rejoin {
    refusals: Option<Refusals>,
    /// When the next new incarnation may begin, and the pause that ends then.
    paused: Option<(Duration, Duration)>,
}

/// Refusals of one incarnation, in close succession.
#[derive(Clone, Copy, Debug)]
struct Refusals {
    own: Incarnation,
    by: Incarnation,
    first: Duration,
    last: Duration,
}

impl Rejoin {
    /// Handles a peer's refusal of the incarnation `own`, because it knows the incarnation `by`.
    pub fn handle_refusal(&mut self, now: Duration, own: Incarnation, by: Incarnation) {
        let known = self.refusals_of(now, own);
        let first = known.map_or(now, |known| known.first);
        let by = known.map(|known| known.by).filter(|known| known.is_after(by)).unwrap_or(by);
        self.refusals = Some(Refusals { own, by, first, last: now });
    }

    /// Returns the incarnation that a peer knows, while it refuses the incarnation `own`.
    pub fn refused_by(&self, now: Duration, own: Incarnation) -> Option<Incarnation> {
        self.refusals_of(now, own).map(|refusals| refusals.by)
    }

    /// Returns the incarnation in which a lone node continues instead of `own`, if that is due.
    pub fn poll_incarnation(&mut self, now: Duration, own: Incarnation) -> Option<Incarnation> {
        let by = self.refused_by(now, own)?;
        self.take_turn(now).then(|| if own.is_after(by) { own.next() } else { by.next() })
    }

    /// Returns the command that gives the shard of `me` a younger incarnation, if that is due.
    pub fn poll_command(&mut self, now: Now, map: &ClusterMap, me: NodeId) -> Option<MapCommand> {
        let (shard, known) = map.shard_of(me).filter(|(_, shard)| shard.primary == me)?;
        let Refusals { own, by, first, last } = self.refusals_of(now.monotonic, known.incarnation)?;
        let is_explained = own.is_after(by) || map.shards().any(|(id, other)| id != shard && other.incarnation == by);
        if is_explained && last < first + PATIENCE {
            return None;
        }
        let last = if is_explained { own } else { by };
        self.take_turn(now.monotonic).then_some(MapCommand::Outlive { shard, incarnation: own, last, at: now.wall })
    }

    fn refusals_of(&self, now: Duration, own: Incarnation) -> Option<Refusals> {
        self.refusals.filter(|refusals| refusals.own == own && now < refusals.last + REFUSAL_FRESH)
    }

    /// Returns whether the pause after the last new incarnation is over. If so, begins the next one.
    fn take_turn(&mut self, now: Duration) -> bool {
        let pause = match self.paused {
            Some((until, _)) if now < until => return false,
            Some((until, pause)) if now < until + PAUSE.1 => (2 * pause).min(PAUSE.1),
            _ => PAUSE.0,
        };
        self.paused = Some((now + pause, pause));
        true
    }
}

/// How long refusals have to continue if a late map could explain them. Nodes learn of a map much sooner.
const PATIENCE: Duration = Duration::from_secs(1);

/// How long a refusal counts: three times the default of the longest pause between two attempts to connect.
const REFUSAL_FRESH: Duration = Duration::from_secs(15);

/// The pause after a new incarnation. It doubles from the first value up to the second.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(60));

#[cfg(test)]
#[path = "rejoin_tests.rs"]
mod tests;
