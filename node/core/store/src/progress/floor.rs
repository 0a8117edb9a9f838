//! The floor of a slot: all that is left of its forgotten entries, beside their [traces](super::traces).
//!
//! Invariant: whatever a slot has forgotten lies at or under its floor. It also lies at or under the untraced part of
//! that floor, or else has a trace.

use clock::{Stamp, Time};

use super::{
    doubt::Forgotten,
    seen::Seen,
    traces::{Trace, Traces},
};

/// What the floor of a slot stands for. The floor itself is in the slot's table, since every write reads it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FloorParts {
    /// The part that is due to keys whose values do not reach all regions, and what of that was early.
    withheld: [Time; 2],
    /// The part that is due to values which other nodes may still have. An absent key may lack what was written up to
    /// this time.
    lost: Time,
    untraced: Untraced,
}

/// The part of a floor that counts for keys without a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Untraced {
    /// Any key or member may have been forgotten up to this stamp.
    pub(crate) stamp: Stamp,
    /// Up to this time, that may have ended writes which the slot has not [had](super::known).
    pub(crate) early: Time,
    /// Any key that was written up to this time may have been dropped.
    pub(crate) lost: Time,
    /// Above this stamp, only keys on the list for absent regions were forgotten.
    pub(crate) unlisted: Stamp,
}

impl Untraced {
    /// Returns what counts for a key, given the `list` of the keys that were forgotten while a region was absent.
    #[inline]
    pub(crate) fn of_key(self, list: Option<&Traces>, key: &[u8]) -> Self {
        let Some((list, key)) = list.map(|list| (list, Trace::of_key(key))) else { return self };
        match self.of_unlisted() {
            _ if list.has(key.of_loss()) => self,
            unlisted if list.has(key) => Self { lost: unlisted.lost, ..self },
            unlisted => unlisted,
        }
    }

    /// Returns what counts for a key that is not on that list.
    pub(crate) fn of_unlisted(self) -> Self {
        Self { stamp: self.stamp.min(self.unlisted), lost: self.lost.min(self.unlisted.time), ..self }
    }

    /// Returns the part of a `floor` that counts for a key without a trace, and a write that the slot `has_had` or not.
    #[inline]
    pub(crate) fn part_of(&self, floor: Stamp, has_had: bool) -> Stamp {
        let part = self.stamp.min(floor);
        match self.early {
            _ if has_had => part,
            Time::ZERO => Stamp::ZERO,
            early => Stamp { time: part.time.min(early), ..part },
        }
    }
}

impl FloorParts {
    /// The floor of a slot that has forgotten nothing.
    pub(crate) const NONE: Self = Self {
        withheld: [Time::ZERO; 2],
        lost: Time::ZERO,
        untraced: Untraced { stamp: Stamp::ZERO, early: Time::ZERO, lost: Time::ZERO, unlisted: Stamp::ZERO },
    };

    pub(crate) const fn withheld(&self) -> Time {
        self.withheld[0]
    }

    pub(crate) const fn lost(&self) -> Time {
        self.lost
    }

    pub(crate) const fn untraced(&self) -> Untraced {
        self.untraced
    }

    /// Returns what other nodes are told, with the `latest` forgotten record of each origin.
    pub(crate) fn forgotten(&self, latest: Seen, regions: u64) -> Forgotten {
        let [withheld, withheld_early] = self.withheld;
        Forgotten { latest, withheld, withheld_early, regions, lost: self.lost }
    }

    /// Notes that something was forgotten up to a stamp, and has left no trace.
    pub(crate) fn note_untraced(&mut self, stamp: Stamp) {
        self.note_listed(stamp);
        self.untraced.unlisted = self.untraced.unlisted.max(stamp);
    }

    /// As [`note_untraced`](Self::note_untraced), for a key that is on the list for absent regions.
    pub(crate) fn note_listed(&mut self, stamp: Stamp) {
        self.untraced.stamp = self.untraced.stamp.max(stamp);
    }

    /// Notes that something was forgotten early up to a time, and has left no trace.
    pub(crate) fn note_untraced_early(&mut self, time: Time) {
        self.untraced.early = self.untraced.early.max(time);
    }

    /// Notes that other nodes may have values, written up to this time, of which nothing is left here.
    pub(crate) fn note_lost(&mut self, time: Time, is_traced: bool) {
        self.lost = self.lost.max(time);
        if !is_traced {
            self.untraced.lost = self.untraced.lost.max(time);
        }
    }

    /// Notes forgotten keys whose values do not reach all regions: up to the first time, and early up to the second.
    pub(crate) fn note_withheld(&mut self, times: [Time; 2]) {
        self.withheld.iter_mut().zip(times).for_each(|(held, time)| *held = time.max(*held));
    }

    /// Takes all that was forgotten for such keys, since the rules for prefixes have changed.
    pub(crate) const fn withhold_all(&mut self, floor: Time) {
        self.withheld = [floor; 2];
    }

    /// Follows a floor that was lowered to this stamp.
    pub(crate) fn lower_to(&mut self, stamp: Stamp) {
        (self.withheld, self.lost) = (self.withheld.map(|time| time.min(stamp.time)), self.lost.min(stamp.time));
    }

    /// Lowers the untraced part to `limit` at most.
    pub(crate) fn lower_untraced(&mut self, limit: Stamp) {
        self.untraced.stamp = self.untraced.stamp.min(limit);
        self.untraced.early = self.untraced.early.min(limit.time);
        self.untraced.unlisted = self.untraced.unlisted.min(limit);
    }
}
