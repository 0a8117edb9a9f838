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
//! Forgetting at the frontier causes no doubt, since every region has seen what is forgotten. So in a healthy
//! deployment neither a floor nor a whole slot costs a key.

use clock::{Incarnation, Stamp, Time};

use super::{Matrix, Seen, Stripe};
use crate::slot::Slot;

/// Upper bounds of what a node has forgotten in a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// For each origin, a time at or after its latest forgotten record.
    pub latest: Seen,
    /// The latest forgotten record of a key whose values do not reach all regions.
    pub withheld: Time,
}

impl Forgotten {
    /// Returns the time up to which values are in doubt at a node that has `seen` this; zero if none is.
    pub(super) fn doubt(&self, seen: &Seen) -> Time {
        self.doubt_under(Time::MAX, seen)
    }

    /// As [`doubt`](Self::doubt), for keys whose values do not reach all regions.
    pub(super) fn doubt_of_withheld(&self, seen: &Seen) -> Time {
        self.doubt_under(self.withheld, seen)
    }

    fn doubt_under(&self, limit: Time, seen: &Seen) -> Time {
        let unseen = self.latest.iter().filter(|(origin, time)| limit.min(*time) > seen.at(*origin));
        unseen.map(|(_, time)| limit.min(time)).max().unwrap_or(Time::ZERO)
    }
}

impl Stripe {
    /// Returns upper bounds of what a slot has forgotten.
    pub(super) fn forgotten(&self, slot: Slot) -> Forgotten {
        let (table, own) = (self.table(slot), self.hlc.origin());
        let mut heard = self.heard.of(slot);
        if own.incarnation() != Incarnation::UNBORN {
            heard.advance(own, self.hlc.issued());
        }
        let latest = heard.with(|_, time| Some(time.min(table.floor.time)).filter(|time| *time > Time::ZERO));
        Forgotten { latest, withheld: table.withheld_floor }
    }

    /// Returns all that a slot is known to have seen: `seen`, and what goes without saying.
    pub(super) fn seen_in_full(&self, slot: Slot, matrix: &Matrix) -> Seen {
        let (mut seen, own) = (matrix.with_births(&self.seen.of(slot)), self.hlc.origin());
        // This covers the last records of lives that were cut short, for which no watermark ever comes.
        seen.raise_base(self.settings.exchanged().min(self.arrived(slot)));
        if own.incarnation() != Incarnation::UNBORN {
            seen.advance(own, self.hlc.last());
        }
        seen
    }

    /// Notes that a slot has forgotten a record of a key whose values do not reach all regions.
    pub(super) fn raise_withheld_floor(&mut self, slot: Slot, time: Time) {
        let table = self.table_mut(slot);
        table.withheld_floor = table.withheld_floor.max(time);
    }

    /// Notes that a slot lacks what another node has forgotten, as if it had been forgotten here.
    pub(super) fn inherit(&mut self, slot: Slot, forgotten: &Forgotten) {
        for (origin, time) in forgotten.latest.iter() {
            let origin = if origin.incarnation() == Incarnation::UNBORN { self.rest() } else { origin };
            self.note_heard(slot, Stamp { time, origin });
        }
        self.raise_withheld_floor(slot, forgotten.withheld);
    }

    /// Notes that a slot has had a record with this stamp.
    pub(super) fn note_heard(&mut self, slot: Slot, stamp: Stamp) {
        let is_own = stamp.origin == self.hlc.origin() && stamp.origin != self.rest();
        if !is_own && stamp.time > Time::ZERO {
            self.heard.advance_slot(slot, stamp.origin, stamp.time);
        }
    }
}
