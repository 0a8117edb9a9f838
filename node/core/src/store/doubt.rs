//! Doubt: what one node has forgotten that another may not have seen.
//!
//! A floor says that something was forgotten, but not whether that matters. It matters only between two nodes of which
//! one has forgotten a record that the other has not seen. Then the other may hold an older value of that key, and it
//! is unknown which key that is. Values up to the time of such a record are *in doubt*; later ones are not.
//!
//! Both ends of a feed ask this question:
//! - A slot arrives whole. The receiver drops the values in doubt that the source did not send (`whole`).
//! - A value arrives that lies under the floor. The receiver accepts it if it is not in doubt (`intake`).
//!
//! # Early, and behind the frontier
//! A record that is forgotten early is noted under its origin, and causes doubt at each node that has not seen that
//! origin so far. A record behind the frontier had reached every region. It is noted under its region, and causes doubt
//! only at a node that has fallen behind that region as a whole: one that was promoted with less data, or was removed
//! for a while. So in a healthy deployment neither a floor nor a whole slot costs a key.
//!
//! # Strangers
//! Two regions may have data before they are linked for the first time. What one has forgotten until then says nothing
//! about the writes of the other, which it could not have had. So a slot notes the regions that it knew of when it
//! forgot something, and its floor counts only for their records. Once lives were forgotten, a slot no longer knows
//! which regions it has met, and its floor counts for all.

use clock::{Incarnation, Origin, RegionId, Stamp, Time};

use super::{Matrix, Seen, Stripe};
use crate::slot::Slot;

/// What a node has forgotten in a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// The time of the latest forgotten record of each origin, or of each region: an origin without a life stands for
    /// its region.
    pub latest: Seen,
    /// The latest forgotten record of a key whose values do not reach all regions.
    pub withheld: Time,
    /// The latest of those that was forgotten early.
    pub withheld_early: Time,
    /// The regions whose records may have been replaced by forgotten ones, with one bit for each id.
    pub regions: u64,
}

/// Returns the origin that stands for all origins of a region.
const fn all_of(region: RegionId) -> Origin {
    Origin::new(region, Incarnation::UNBORN)
}

/// Returns the bit of a region in a set of regions.
pub(super) const fn bit(region: RegionId) -> u64 {
    1 << region.number()
}

impl Forgotten {
    /// Returns what a node that does not say so may have forgotten: all that it has `seen`, up to its floor.
    pub(super) fn guess(floor: Stamp, seen: &Seen) -> Self {
        let times = seen.iter().chain([(floor.origin, floor.time)]).filter(|(_, time)| *time > Time::ZERO);
        let latest = times.map(|(origin, time)| (all_of(origin.region()), time.min(floor.time))).collect();
        Self { latest, withheld: floor.time, withheld_early: floor.time, regions: u64::MAX }
    }

    /// Raises entries of regions above what a node that was removed has `seen` of them, where it may lack their record
    /// nevertheless: the first stamps of an origin may lie under the last watermark of its predecessor. `here` is what
    /// this node has seen of the slot.
    pub(super) fn widen_for(&mut self, seen: &Seen, here: &Seen, matrix: &Matrix) {
        self.latest = self.latest.with(|of, time| {
            let is_of = |(origin, _): &(Origin, Time)| all_of(origin.region()) == of;
            let reached = seen.iter().filter(is_of).map(|(_, time)| time).max().unwrap_or_default();
            let is_missed = |(origin, until)| matrix.birth(origin).max(seen.at(origin)) < time && time <= until;
            let is_close = (time..time.after(matrix.forgetting().after)).contains(&reached);
            let may_lack = is_close && here.iter().filter(is_of).any(is_missed);
            Some(if may_lack { Time::from_ntp64(reached.ntp64() + 1) } else { time })
        });
    }

    /// Returns the time up to which values are in doubt at a node that has `seen` this; zero if none is.
    pub(super) fn doubt(&self, seen: &Seen) -> Time {
        self.doubt_under(|_| Time::MAX, seen)
    }

    /// As [`doubt`](Self::doubt), for keys whose values do not reach all regions.
    pub(super) fn doubt_of_withheld(&self, seen: &Seen) -> Time {
        self.doubt_under(|of| if of == all_of(of.region()) { self.withheld } else { self.withheld_early }, seen)
    }

    fn doubt_under(&self, limit: impl Fn(Origin) -> Time, seen: &Seen) -> Time {
        let latest = self.latest.iter().map(|(origin, time)| (origin, time.min(limit(origin))));
        latest.filter(|(origin, time)| *time > seen.at(*origin)).map(|(_, time)| time).max().unwrap_or(Time::ZERO)
    }
}

impl Stripe {
    /// Returns what a slot has forgotten.
    pub(super) fn forgotten(&self, slot: Slot) -> Forgotten {
        let table = self.table(slot);
        let latest = self.graveyard.forgotten.of(slot).with(|_, time| Some(time).filter(|time| *time > Time::ZERO));
        let [withheld, withheld_early] = table.withheld_floors;
        Forgotten { latest, withheld, withheld_early, regions: table.floor_regions }
    }

    /// Returns whether the floor of a slot counts even for the records of strangers.
    pub fn floor_counts_for_all(&self, slot: Slot) -> bool {
        self.table(slot).floor_regions == u64::MAX
    }

    /// Returns whether a slot has seen anything of a region.
    pub(super) fn has_seen_region(&self, slot: Slot, region: RegionId) -> bool {
        let mut of_region = self.seen.origins().filter(|origin| origin.region() == region);
        of_region.any(|origin| self.seen.at(slot, origin) > self.seen.at(slot, self.rest()))
    }

    /// Returns the floor that counts for a record with this stamp.
    #[inline]
    pub(super) fn floor_for(&self, slot: Slot, stamp: Stamp) -> Stamp {
        let table = self.table(slot);
        if table.floor_regions & bit(stamp.origin.region()) == 0 { Stamp::ZERO } else { table.floor }
    }

    /// Returns all that a slot is known to have seen, of each origin and of each region.
    pub(super) fn seen_in_full(&self, slot: Slot, matrix: &Matrix) -> Seen {
        let (listed, own) = (self.seen.of(slot), self.hlc.origin());
        let mut seen = listed.clone();
        // This covers the last records of lives that were cut short, for which no watermark ever comes.
        seen.raise_base(self.settings.exchanged().min(self.arrived(slot)));
        // An origin sends the records of its predecessors before its own watermark.
        listed.iter().for_each(|(origin, time)| seen.advance(all_of(origin.region()), time));
        if own.incarnation() != Incarnation::UNBORN {
            seen.advance(own, self.hlc.last());
            // Another region has sent what it has of this region's earlier lives.
            if listed.iter().any(|(origin, time)| origin.region() != own.region() && time > matrix.birth(own)) {
                seen.advance(all_of(own.region()), self.hlc.last());
            }
        }
        seen
    }

    /// Returns what a slot has seen of what another node has `forgotten`: as far as the entries of other regions are
    /// concerned, and as far as those of this region are.
    pub(super) fn seen_against(&self, slot: Slot, forgotten: &Forgotten, matrix: &Matrix) -> [Seen; 2] {
        let (mut seen, own) = (self.seen_in_full(slot, matrix), self.hlc.origin());
        let own_region = all_of(own.region());
        if own != own_region && forgotten.latest.at(own_region) > matrix.birth(own) {
            // That node has records of this life, so it has sent what it had of earlier ones.
            seen.advance(own_region, Time::MAX);
        }
        let is_other_region = |origin: Origin| origin == all_of(origin.region()) && origin != own_region;
        let mut for_own = seen.clone();
        for (origin, _) in forgotten.latest.iter() {
            // A region of which nothing was ever seen has forgotten without waiting for this one: it is a stranger.
            if is_other_region(origin) && seen.at(origin) == Time::ZERO {
                for_own.advance(origin, Time::MAX);
            }
        }
        [seen, for_own]
    }

    /// Notes that a slot keeps nothing of a record, whose stamp lies at or under its floor.
    pub(super) fn note_forgotten(&mut self, slot: Slot, stamp: Stamp, is_withheld: bool, is_early: bool) {
        let (own, region) = (self.hlc.origin().region(), stamp.origin.region());
        let members = self.settings.peers() | bit(own);
        let (origin, regions) = if is_early {
            (stamp.origin, u64::MAX)
        } else {
            // This node has passed on the records of a region that is no member.
            (all_of(if members & bit(region) == 0 { own } else { region }), members | self.acquaintances(slot, members))
        };
        self.graveyard.forgotten.advance_slot(slot, origin, stamp.time);
        let table = self.table_mut(slot);
        table.floor_regions |= regions;
        if is_withheld {
            table.raise_withheld_floors([stamp.time, if is_early { stamp.time } else { Time::ZERO }]);
        }
    }

    /// Returns the regions other than `members` of which a slot has had anything.
    fn acquaintances(&self, slot: Slot, members: u64) -> u64 {
        let mut regions = 0;
        for table in [&self.seen, &self.heard] {
            let others = table.origins().filter(|origin| members & bit(origin.region()) == 0);
            others
                .filter(|origin| table.at(slot, *origin) > Time::ZERO)
                .for_each(|origin| regions |= bit(origin.region()));
        }
        // It is unknown to which regions the lives belonged that are no longer listed.
        if self.heard.at(slot, self.rest()).max(self.seen.at(slot, self.rest())) > Time::ZERO {
            u64::MAX
        } else {
            regions
        }
    }

    /// Notes that a slot lacks what another node has forgotten, as if it had been forgotten here.
    pub(super) fn inherit(&mut self, slot: Slot, forgotten: &Forgotten, floor: Time) {
        forgotten.latest.iter().for_each(|(origin, time)| self.graveyard.forgotten.advance_slot(slot, origin, time));
        let table = self.table_mut(slot);
        table.raise_withheld_floors([forgotten.withheld, forgotten.withheld_early].map(|time| time.min(floor)));
        table.floor_regions |= forgotten.regions;
    }

    /// Notes what was forgotten early under its region instead of its origin, once all regions have seen it: up
    /// to `exchanged`. So the list of origins stays short.
    pub(super) fn fold_forgotten(&mut self, exchanged: Time) {
        let forgotten = &mut self.graveyard.forgotten;
        let is_over = |origin: &Origin| *origin != all_of(origin.region()) && forgotten.maximum(*origin) <= exchanged;
        for origin in forgotten.origins().filter(is_over).collect::<Vec<_>>() {
            if let Some(times) = forgotten.unlist(origin) {
                forgotten.join_column(all_of(origin.region()), &times);
            }
        }
    }
}
