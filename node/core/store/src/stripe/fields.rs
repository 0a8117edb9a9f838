//! Removes the fields of hashes that have expired.
//!
//! Readers pass over such fields, so the removal can take its time. The entry of a hash says when its first and its last
//! field expire. The [sweep](super::expire) queues the hashes that are due, and these take turns for a step each. A
//! command that uses such a hash does a step as well.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};

use clock::Time;

use super::Stripe;
use crate::{
    collection::Sharing,
    events::Class,
    limits::EXPIRED_FIELDS_PER_HOLD,
    memory::{Entry, Handle},
    records::{Address, Kind},
};

/// How far stamps may be ahead of their node's clock after a restart or a failover: twice the default `max_drift`.
///
/// Policy: a change that is further ahead may find its field forgotten. The hash is then a miss until it is copied.
pub(super) const STAMP_LEAD_MAX: Duration = Duration::from_secs(1);

/// The hashes of a stripe that have expired fields.
#[derive(Debug, Default)]
pub(super) struct DueHashes {
    /// Whether any field of the stripe may have an expiry.
    pub(super) are_expected: bool,
    /// The time of the latest sweep.
    pub(super) now: Time,
    pub(super) queued: BTreeSet<Address>,
    /// The one that had the last turn.
    last: Option<Address>,
    /// Those that [wait](Stripe::await_late_expiries), and up to when their removed fields are forgotten after that.
    pub(super) passed: BTreeMap<Address, Time>,
}

impl Stripe {
    /// Returns the entry of a value, unless it is a hash whose fields have all expired. Removes some expired fields.
    #[inline]
    pub(super) fn drop_expired_fields(&mut self, at: Address, key: &[u8], handle: Handle, now: Time) -> Option<Handle> {
        if !has_expired_fields(Entry::at(&self.heap, handle), now) {
            return Some(handle);
        }
        self.as_no_client(|stripe| _ = stripe.expire_fields(at, key, now));
        self.find(at, key).filter(|handle| Entry::at(&self.heap, *handle).is_readable(now.unix_ms()))
    }

    /// Removes some expired fields of the queued hashes. Returns whether there may be more.
    pub(super) fn continue_expiring_fields(&mut self) -> bool {
        let mut done = 0;
        while done < EXPIRED_FIELDS_PER_HOLD {
            let DueHashes { now, ref queued, last, .. } = self.collections.due;
            let later = queued.range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
            let Some(&at) = later.chain(queued).next() else { return false };
            let keys = self.collections_at(at, |entry| has_expired_fields(entry, now));
            let count: usize = keys.iter().map(|key| self.expire_fields(at, key, now)).sum();
            if count < EXPIRED_FIELDS_PER_HOLD {
                self.collections.due.queued.remove(&at);
            }
            (self.collections.due.last, done) = (Some(at), done + count.max(1));
        }
        true
    }

    /// Delays forgetting the fields that have lapsed up to a time which the frontier has passed. Returns whether the key
    /// has to wait.
    ///
    /// A region may have changed the expiry after that time, before it heard of the earlier one. It has heard of it by
    /// now, so such a change has arrived once the frontier has passed the present. A region whose stamps are ahead of
    /// its clock may even use the field after its watermarks have passed the expiry.
    pub(super) fn await_late_expiries(&mut self, at: Address, key: &[u8], until: Time) -> bool {
        let may_expire = |handle| Entry::at(&self.heap, handle).field_expiries().is_some();
        let waits = self.find(at, key).is_some_and(may_expire) && self.sharing(key) == Sharing::Regions;
        if waits {
            self.collections.due.passed.insert(at, until);
            self.collections.untidy.push_back((at, self.knowledge.hlc.last().max(until.after(STAMP_LEAD_MAX))));
        }
        waits
    }

    /// Removes some expired fields of a hash. Returns their number.
    #[cold]
    fn expire_fields(&mut self, at: Address, key: &[u8], now: Time) -> usize {
        let now = now.min(self.knowledge.copied_until(at.slot));
        let is_due =
            |held: &Handle| !self.settings.keeps_expired() && has_expired_fields(Entry::at(&self.heap, *held), now);
        let Some(handle) = self.find(at, key).filter(is_due) else { return 0 };
        let (is_reported, is_alone) =
            (self.key_to_report(at.slot, handle).is_some(), self.sharing(key) == Sharing::Alone);
        let (mut count, mut is_empty) = (0, false);
        self.change_collection(at, key, |hash| {
            count = hash.expire_fields(now, EXPIRED_FIELDS_PER_HOLD, is_alone);
            is_empty = hash.members.view().is_empty();
        });
        self.counters.expired_fields += count as u64;
        self.counters.expired += u64::from(is_empty);
        if is_reported {
            self.notify(Class::Hash, "hexpired", key);
            if is_empty {
                self.notify(Class::Generic, "del", key);
            }
        }
        count
    }
}

/// Returns whether an entry is a hash with expired fields, and has not expired itself.
#[inline]
pub(super) fn has_expired_fields(entry: Entry<'_>, now: Time) -> bool {
    entry.field_expiries().is_some_and(|fields| fields.first.has_passed(now.unix_ms()))
        && entry.kind() == Kind::Value
        && !entry.expiry().is_some_and(|expiry| expiry.has_passed(now.unix_ms()))
}
