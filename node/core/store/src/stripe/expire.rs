//! Expiry: expired values make room.
//!
//! A value is a miss for every reader once the millisecond of its expiry is over; a read drops it on the way. A sweep
//! finds the values that are not read. There is no second index of expiries, which costs Redis half as much again per
//! key: each slot only stores a time before which nothing in it expires, and the sweep visits the slots whose time has
//! come. The caller limits how many entries a sweep visits. Values that it does not reach remain misses and are dropped
//! in a later round.
//!
//! Expiry is local, and nothing is sent. Every node hides a value by its own clock. A mirror drops it only when the
//! watermarks of its original agree: its own clock may be wrong, and it could not get the value again.
//!
//! Another region may have extended a value just before its expiry, and that change may still be in transit. The change
//! contains the new expiry but not the value, so the value must still be here when the change arrives. An expired value
//! is a miss at once, but its memory is kept until the frontier has passed its expiry, or for [`LATE_EXTENSION_MAX`] if
//! that comes first. A collection with later members always waits until all earlier changes have arrived.

use std::time::Duration;

use clock::{Incarnation, Origin, Time};
use node_protocol::slot::Slot;

use super::{Stripe, fields::has_expired_fields};
use crate::{
    memory::{Bucket, Entry},
    records::{Address, Expiry, Kind},
};

/// The longest time for which an expired value is kept in case that another region has extended it: many times the
/// delay between two regions, and short compared with a cut.
///
/// Policy: after that the value is dropped. If an extension arrives later, the value is [sent again](super::lacks).
pub(crate) const LATE_EXTENSION_MAX: Duration = Duration::from_secs(10);

/// How long the event `expired` waits for the frontier once no extension can arrive any more. The frontier usually
/// follows within a few heartbeats.
const EVENT_DELAY_MAX: Duration = Duration::from_secs(1);

/// The result of a sweep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    /// The number of entries examined.
    pub visited: usize,
    /// The number of expired values that were dropped, and of hashes that were queued for their expired fields.
    pub expired: usize,
    /// Whether every slot whose time had come was swept.
    pub complete: bool,
}

impl Stripe {
    /// Returns whether an expired value cannot have been extended any more, or the time to wait for an extension is
    /// over.
    pub(super) fn is_expired_for_good(&self, slot: Slot, held: Entry<'_>, expiry: Expiry, now_ms: u64) -> bool {
        if self.settings.keeps_expired() {
            return false;
        }
        let now_ms = now_ms.min(self.knowledge.copied_until(slot).unix_ms());
        let after = Time::from_unix_ms(expiry.unix_ms() + 1);
        // The end of a collection may lie after its expiry. Its later members stay.
        let after = self.stored(held).and_then(|stored| stored.head().end()).map_or(after, |end| end.time);
        let settled = held.is_fill() || self.is_alone() || self.has_ended_at(slot, held, after);
        // A replica that is down holds the frontier back. An event does not have to wait for that.
        let is_awaited =
            || after.after(EVENT_DELAY_MAX) <= self.knowledge.arrived(slot).min(Time::from_unix_ms(now_ms));
        let is_overdue = now_ms > expiry.unix_ms().saturating_add(LATE_EXTENSION_MAX.as_millis() as u64);
        // A marker has no expiry, so it would count as a lost value when it is forgotten a moment later.
        let is_overdue = is_overdue && (held.is_collection() || self.settings.frontier() < after);
        let has_later_members = held.is_collection() && held.stamp().time >= after;
        settled || !has_later_members && (is_overdue || self.is_observed() && is_awaited())
    }

    /// Returns whether no extension can arrive any more for an entry that expires at this time.
    ///
    /// Readers wait for the later members of a collection. So it ends once all earlier changes have arrived here. The
    /// frontier would also wait for a replica that is down, and for every other region to hear the rest.
    pub(super) fn has_ended_at(&self, slot: Slot, held: Entry<'_>, end: Time) -> bool {
        self.knowledge.is_behind_frontier(slot, end)
            || held.is_collection() && end <= held.stamp().time && end <= self.knowledge.arrived(slot)
    }

    /// Returns whether no other node writes. A region that has just begun has seen nothing of the others yet, and a
    /// primary in a cluster may have been replaced without knowing it.
    pub(super) fn is_alone(&self) -> bool {
        let own = self.origin();
        // A snapshot brings the earlier incarnations of this node.
        let is_own = |origin: Origin| origin.region() == own.region() && own.incarnation() != Incarnation::UNBORN;
        let is_former = |origin| is_own(origin) && !self.settings.has_known_peers();
        !self.settings.has_peers() && self.knowledge.owns_all() && self.seen().origins().all(is_former)
    }

    /// Drops expired values, slot by slot, until `visits_max` entries were examined. The next call continues there,
    /// even in the middle of a slot.
    pub fn sweep(&mut self, now: Time, visits_max: usize) -> Swept {
        let mut swept = Swept::default();
        let (now_ms, due) = (now.unix_ms(), &mut self.collections.due);
        due.now = now;
        due.are_expected = due.are_expected && (self.census.volatile > 0 || !self.sweep.is_idle());
        if self.census.volatile == 0 && !due.are_expected {
            return Swept { complete: true, ..swept };
        }
        // One more than a full round, since the hand may start in the middle of a slot.
        for _ in 0..=self.tables.len() {
            if swept.visited >= visits_max {
                return swept;
            }
            if let Some(from) = self.sweep.begin_walk(now_ms) {
                self.sweep_slot(from, now, visits_max, &mut swept);
            }
            self.sweep.advance(now_ms);
        }
        swept.complete = !self.sweep.is_paused();
        swept
    }

    fn sweep_slot(&mut self, (index, from): (usize, Option<Bucket>), now: Time, visits_max: usize, swept: &mut Swept) {
        let Some(slot) = self.slots.at(index) else { return };
        let (from, now_ms) = (from.unwrap_or_else(|| self.tables[index].first_bucket()), now.unix_ms());
        let (heap, mut due_ms, mut ended) = (&self.heap, u64::MAX, Vec::new());
        // Values that stay, but that no reader gets any more.
        let (mut hidden, mut hashes) = (Vec::new(), Vec::new());
        let until = self.tables[index].walk(from, |handle| {
            swept.visited += 1;
            let held = Entry::at(heap, handle);
            if let Some(fields) = held.field_expiries().filter(|_| held.kind() == Kind::Value) {
                due_ms = due_ms.min(fields.first.unix_ms());
                hashes.extend(has_expired_fields(held, now).then(|| self.address(slot, held.key())));
            }
            match held.expiry().filter(|_| held.kind() == Kind::Value) {
                Some(expiry) if expiry.has_passed(now_ms) && self.is_expired_for_good(slot, held, expiry, now_ms) => {
                    ended.push(handle)
                }
                Some(expiry) => {
                    due_ms = due_ms.min(expiry.unix_ms());
                    if expiry.has_passed(now_ms) && !expiry.has_passed(self.sweep.previous_round_ms()) {
                        hidden.push(handle);
                    }
                }
                None => {}
            }
            swept.visited < visits_max
        });
        self.sweep.end_walk(until, due_ms);
        hidden.into_iter().for_each(|handle| self.note_change(slot, handle));
        swept.expired += ended.len() + hashes.len();
        self.collections.due.queued.extend(hashes);
        for handle in ended {
            let at = Address { slot, hash: self.hash_of(handle) };
            self.expire_value(at, handle);
        }
    }
}
