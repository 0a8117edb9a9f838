//! A replica holds what its primary holds, even if that is older than the replica's own entry. The same goes for the
//! target of a slot move and the loader of a snapshot.

use clock::{Stamp, Time};

use super::Intake;
use crate::{
    knowledge::Source,
    memory::{Entry, Handle},
    records::{Address, Kind},
    stripe::Stripe,
};

impl Intake {
    /// Drops an entry that would win against what the primary sends in a whole slot, if the primary may have forgotten
    /// the write that has ended the entry.
    ///
    /// Finality: a primary forgets a delete that its replica has missed, and then takes a newcomer's older value. At
    /// the replica, the deleted value would win by its stamp.
    #[cold]
    pub(super) fn drop_if_ahead(&self, stripe: &mut Stripe, at: Address, key: &[u8], sent: Stamp, kind: Kind) {
        let is_copied = self.source == Source::Original && !self.has_taken && self.whole.contains_key(&at.slot);
        let Some(told) = self.scanning.get(&at.slot).and_then(Option::as_ref).filter(|_| is_copied) else { return };
        let is_ahead = |handle: &Handle| {
            let held = Entry::at(&stripe.heap, *handle);
            let written = stripe.stored(held).map_or(held.stamp(), |stored| stored.head().written());
            (written > sent || written == sent && kind == Kind::Evicted && held.kind() == Kind::Value)
                && written.time <= told.untraced.stamp.time.max(told.traces.latest)
        };
        if let Some(handle) = stripe.find(at, key).filter(is_ahead) {
            stripe.remove(at.slot, at.hash, handle);
        }
    }
}

/// Prepares a replica for a record or a piece that lies behind the frontier.
///
/// Agreement: a primary forgets a tombstone or an expired value, and then accepts a newcomer's older value. A replica
/// that still holds the newer entry would refuse the value. So it forgets such an entry behind the frontier at once.
#[cold]
pub(super) fn make_way_for_old(stripe: &mut Stripe, at: Address, key: &[u8], stamp: Stamp) {
    let is_in_the_way = |handle: &Handle| {
        let held = Entry::at(&stripe.heap, *handle);
        let is_newer = stamp < held.stamp() && held.stamp().time <= stripe.settings.frontier();
        let [written, settled] = [held.newest().time, stripe.settings.frontier()].map(Time::unix_ms);
        let has_expired = held.expiry().is_some_and(|end| !end.has_passed(written) && end.has_passed(settled));
        is_newer && (has_expired || held.kind() == Kind::Tombstone && !held.is_collection())
    };
    if let Some(handle) = stripe.find(at, key).filter(is_in_the_way) {
        stripe.forget_as(at.slot, handle, false);
    }
}
