//! What would take long with a large collection, and must not hold its stripe: a move to another key, and a delete that
//! leaves many later members.

use std::mem;

use clock::{Stamp, Time};
use node_protocol::{
    database::Database,
    slot::{Slot, SlotRange},
};

use super::{
    EditError, Joint, Stripe,
    collections::{number_in, shape_of},
};
use crate::{
    collection::{Edit, Members, Shape},
    limits::{MOVED_REMOVALS_MAX, SIFTED_MEMBERS_PER_HOLD},
    memory::{Entry, Handle, HeapFull},
    records::{Address, Expiry, Flush},
};

/// The members of a large collection, on their way to another key.
#[derive(Debug)]
pub struct Taken(Members);

impl Stripe {
    /// Replaces the value of a key by a large collection that waits for [`put_members`](Self::put_members). Its stamp
    /// is at least `least`. The caller holds the stripe until then.
    ///
    /// # Errors
    /// [`EditError`]; nothing changed.
    pub fn make_way_for_members(
        &mut self,
        at: Address,
        key: &[u8],
        (shape, expiry): (Shape, Option<Expiry>),
        least: Stamp,
        now: Time,
    ) -> Result<(), EditError> {
        if !matches!(self.joint, Joint::At(stamp) if stamp >= least) {
            self.renew_joint();
            self.knowledge.hlc.issue(now, least.time);
        }
        self.edit(at, key, (shape, true), now, |edit: &mut Edit<'_>| edit.hold_place(expiry))
    }

    /// Deletes a key with a large collection, and returns the members.
    ///
    /// # Errors
    /// [`HeapFull`]; nothing changed.
    pub fn take_members(&mut self, at: Address, key: &[u8], now: Time) -> Result<Taken, HeapFull> {
        let held = self.find_value(at, key, now).map(|handle| Entry::at(&self.heap, handle));
        let (number, shape) = held.and_then(|held| number_in(held).zip(shape_of(held))).expect("it is large");
        if self.fetches(key, now) {
            let arrived = self.knowledge.drained_until(at.slot);
            let drained = self.edit(at, key, (shape, false), now, |edit| edit.drain_whole(arrived, MOVED_REMOVALS_MAX));
            if let Some(members) = drained.map_err(|_| HeapFull)? {
                return Ok(Taken(members));
            }
        }
        let mut members = Members::new(Shape::Hash);
        self.collections.change(number, |large| mem::swap(&mut large.members, &mut members));
        // The entry of the key only names the collection, so nothing reads the members until it is replaced.
        let deleted = self.delete(at, key, now);
        if deleted.is_err() {
            self.collections.change(number, |large| mem::swap(&mut large.members, &mut members));
        }
        deleted.map(|_| Taken(members))
    }

    /// Gives members to the collection that waits for them. They count as written with its stamp.
    pub fn put_members(&mut self, at: Address, key: &[u8], Taken(mut members): Taken) {
        self.change_collection(at, key, |collection| {
            members.touched = collection.members.touched;
            collection.members = members;
            collection.members.lift(collection.head.top);
        });
    }

    /// Does a step toward ending a key up to a stamp, so that the end itself is quick. Returns whether more are needed.
    #[inline]
    pub(crate) fn prepare_end(&mut self, slot: Slot, key: &[u8], end: impl FnOnce(Shape) -> Stamp) -> bool {
        let found = || self.find(self.address(slot, key), key).and_then(|handle| self.number_of(handle));
        (self.collections.bytes > 0).then(found).flatten().is_some_and(|number| self.sift(number, end))
    }

    /// As [`prepare_end`](Self::prepare_end), for a flush of these slots. It needs a step for each large collection, and
    /// `next` is the number of the one whose turn it is.
    pub(crate) fn prepare_flush(&mut self, slots: &[SlotRange], flush: Flush, next: &mut u32) -> bool {
        let is_flushed = |(slot, database): (Slot, Database)| {
            flush.database.is_none_or(|it| it == database) && slots.iter().any(|slots| slots.contains(slot))
        };
        let Some(number) = self.collections.next_large(*next, is_flushed) else { return false };
        *next = number + u32::from(!self.sift(number, |_| flush.stamp));
        true
    }

    /// Does a step toward the end of a collection at its expiry. Returns whether more are needed, which
    /// [`continue_expiring`](Self::continue_expiring) does.
    pub(super) fn prepare_expiry(&mut self, handle: Handle, end: Stamp) -> bool {
        let pending = self.number_of(handle).filter(|number| self.sift(*number, |_| end));
        self.collections.expiring.extend(pending.map(|number| (number, end)));
        pending.is_some()
    }

    /// Does a step for a collection that has expired. Returns whether there may be more.
    pub(super) fn continue_expiring(&mut self) -> bool {
        let Some((&number, &end)) = self.collections.expiring.first_key_value() else { return false };
        if !self.sift(number, |_| end) {
            self.collections.expiring.pop_first();
        }
        true
    }

    fn sift(&mut self, number: u32, end: impl FnOnce(Shape) -> Stamp) -> bool {
        let touched = self.log_end();
        let is_more = self.collections.change(number, |large| {
            let end = end(large.members.view().shape());
            large.members.touched = touched;
            // If nothing is later, the whole entry goes.
            (large.head.cleared < end && end < large.head.greatest())
                && large.members.sift(end, SIFTED_MEMBERS_PER_HOLD)
        });
        self.publish();
        is_more
    }

    /// Returns the number of an entry's collection, if that is large.
    fn number_of(&self, handle: Handle) -> Option<u32> {
        number_in(Entry::at(&self.heap, handle))
    }
}
