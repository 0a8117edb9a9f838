//! Decides for all stripes when to forget [incarnations that are over](crate::progress::incarnations).

use std::collections::{BTreeMap, BTreeSet};

use clock::{Incarnation, Origin, RegionId, Time};

use super::Store;
use crate::{
    progress::{Forgetting, Matrix, Seen},
    records::regions_in,
};

impl Store {
    /// Raises the base of `seen` if too many ended incarnations are listed. `seen` is what this node has seen in all
    /// slots, and `frontier` the current frontier.
    pub(super) fn forget_incarnations(&self, seen: &Seen, frontier: Time) {
        let own = self.origin();
        if own.incarnation() == Incarnation::UNBORN {
            // The primary decides for its replicas.
            return;
        }
        let until = self.update_matrix(|matrix| matrix.poll_round(own, seen, frontier));
        until.into_iter().for_each(|until| self.settings.raise_exchanged(until));
        let matrix = self.matrix();
        let Forgetting { incarnations_max, incarnations_kept, incarnations_bound, .. } = matrix.forgetting();
        let mut ended = self.ended_incarnations(&matrix);
        let last = (ended.len() > incarnations_max).then(|| ended.len() - incarnations_kept.min(incarnations_max) - 1);
        let base = last.zip(until).map(|(last, until)| until.min(ended[last].0));
        if let Some(base) = base.filter(|base| *base >= ended[0].0) {
            (0..self.stripes()).for_each(|index| self.lock(index).raise_base(base));
            ended = self.ended_incarnations(&matrix);
        }
        for (_, origin) in &ended[..ended.len().saturating_sub(incarnations_bound)] {
            (0..self.stripes()).for_each(|index| self.lock(index).knowledge.unlist(*origin));
        }
        if matrix.has_births_to_forget() {
            let listed: BTreeSet<Origin> =
                ended.iter().rev().take(incarnations_bound).map(|(_, origin)| *origin).collect();
            self.update_matrix(|matrix| matrix.forget_births(&listed));
        }
    }

    /// Returns the ended incarnations that are listed here, in the order of the latest time known of each.
    fn ended_incarnations(&self, matrix: &Matrix) -> Vec<(Time, Origin)> {
        let mut ends: BTreeMap<Origin, Time> = BTreeMap::new();
        let live: Vec<_> = matrix.live_origins().collect();
        for index in 0..self.stripes() {
            let stripe = self.lock(index);
            for table in [stripe.seen(), stripe.knowledge.heard()] {
                for origin in table
                    .origins()
                    .filter(|origin| *origin != stripe.knowledge.rest() && live.binary_search(origin).is_err())
                {
                    let end = ends.entry(origin).or_default();
                    *end = table.maximum(origin).max(*end);
                }
            }
        }
        let mut ended: Vec<_> = ends.into_iter().map(|(origin, end)| (end, origin)).collect();
        ended.sort_unstable();
        ended
    }

    /// Returns the origin that stands for all unlisted origins. No record uses it.
    pub(crate) fn rest(&self) -> Origin {
        Origin::new(self.origin().region(), Incarnation::UNBORN)
    }

    /// Withdraws what the base has claimed, since regions were `added`, and takes no base from other nodes until the
    /// frontier has passed `until`. Forgetting waits for the new regions, too: the frontier so far says nothing
    /// about them.
    pub(super) fn welcome(&self, added: u64, until: Time) {
        (0..self.stripes()).for_each(|index| self.lock(index).welcome(added, until));
    }

    /// Sets the other regions, each with the last incarnation in which it was removed.
    ///
    /// A write stays: a region is removed and added again, and a replica gets both changes in one map. Meanwhile its
    /// primary has sent a base that covers the region's writes. So a new removal alone makes a region a newcomer. The
    /// welcome lasts by the clock, since such a replica has an old frontier.
    pub fn set_peers(&self, peers: &[(RegionId, Option<Incarnation>)], now: Time) {
        let new = self.update_matrix(|matrix| matrix.set_peers(peers));
        if new != 0 && (0..self.stripes()).any(|index| self.lock(index).seen().origins().next().is_some()) {
            self.welcome(new, now.max(self.settings.frontier()).after(self.matrix().forgetting().after));
            self.lower_base(Time::ZERO);
        }
    }

    /// Returns the newcomers among some `added` regions. The peers with which a node starts are none.
    pub(super) fn newcomers_among(&self, added: u64) -> u64 {
        let has_heard_any = || self.matrix().live_origins().any(|origin| origin.region() != self.origin().region());
        let has_started = self.settings.frontier() > Time::ZERO || has_heard_any();
        if has_started { added } else { added & self.settings.former_peers() }
    }

    /// Returns the peers that are no newcomers, with one bit for each id.
    pub fn settled_peers(&self) -> u64 {
        self.settings.peers() & !self.lock(0).knowledge.newcomers()
    }

    /// Returns the peers that were just added.
    pub fn newcomers(&self) -> impl Iterator<Item = RegionId> + use<> {
        let peers = self.settings.peers();
        regions_in(if peers == 0 { 0 } else { peers & !self.settled_peers() })
    }

    /// Treats all peers as just added, except those that a snapshot names as [`settled`](Self::settled_peers).
    pub fn welcome_all_but(&self, settled: u64, now: Time) {
        let added = self.settings.peers() & !settled;
        if added != 0 {
            self.welcome(added, now.after(self.matrix().forgetting().after));
        }
    }

    /// Lowers the base to `limit` at most: another region may have more records of unlisted origins than was known.
    pub(super) fn lower_base(&self, limit: Time) {
        self.settings.lower_exchanged(limit);
        (0..self.stripes()).for_each(|index| self.lock(index).knowledge.lower_base(limit));
    }
}
