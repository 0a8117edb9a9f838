//! Drains: what has read a key removes only what it has read.
//!
//! A blind delete ends all older writes, also those that are still on their way. A drain leaves these. It clears the key
//! up to the time until which all writes have arrived, and removes the later members one by one. Each such removal
//! names the write that it has read, and [takes](super::share) the increments. So no new rule is needed to merge it.

use std::mem;

use clock::{Stamp, Time};

use super::{
    Collection, Stored,
    head::{Stamps, just_before, just_under},
    leaf::{self, Leaf, Member},
    members::Members,
    order::{Place, Shape},
    tally::{Tally, Written},
    trim::latest_trim,
};
use crate::limits::PIECE_MEMBERS;

/// What a node had of a stream when a client last read its entries.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(super) latest: Stamps,
    /// The name of the last entry.
    pub(super) last: Box<[u8]>,
    /// The writes of all regions up to this time had arrived.
    pub(super) arrived: Time,
}

impl Reading {
    pub(crate) fn of(stream: Stored<'_>, arrived: Time) -> Self {
        let last = stream.view().with_last_name(|name| name.into()).unwrap_or_default();
        Self { latest: stream.head().latest.clone(), last, arrived }
    }

    pub(crate) const fn arrived(&self) -> Time {
        self.arrived
    }
}

impl Collection {
    /// Removes all members in a write with this stamp. All writes up to `arrived` are here.
    pub(super) fn drain(&mut self, stamp: Stamp, arrived: Time) {
        let cleared = self.cleared_by_drain(stamp, arrived);
        let (removals, count) = self.removals(stamp, cleared, false, usize::MAX);
        self.end_drain(stamp, cleared, Leaf(&removals), count);
    }

    /// As [`drain`](Self::drain), and returns the members. Does nothing if more than `members_max` are later.
    pub(super) fn drain_whole(&mut self, stamp: Stamp, arrived: Time, members_max: usize) -> Option<Members> {
        let cleared = self.cleared_by_drain(stamp, arrived);
        let (removals, count) =
            Some(self.removals(stamp, cleared, true, members_max)).filter(|it| it.1 <= members_max)?;
        let empty = Members::touched_at(self.members.shape, self.members.touched);
        let former = mem::replace(&mut self.members, empty);
        self.end_drain(stamp, cleared, Leaf(&removals), count);
        Some(former)
    }

    /// Returns the stamp up to which a drain ends nothing that is not here.
    fn cleared_by_drain(&self, stamp: Stamp, arrived: Time) -> Stamp {
        // A write stays: `cleared` must end nothing that the client has not read. A share may have grown at its primary
        // since its last stamp here, and the readers of a remainder have not got its older part.
        let settled = arrived.min(just_before(self.members.oldest_counted().min(stamp.time)));
        let cleared =
            if settled == Time::ZERO || self.head.is_partial() { Stamp::ZERO } else { Stamp::last_at(settled) };
        // Finality: a trim has ended older entries, and a base has replaced older writes. If the drain only removed the
        // trim or the base, those could arrive again.
        cleared.max(latest_trim(self.members.view())).max(self.head.base).min(just_under(stamp))
    }

    /// Returns a leaf that removes the live members after `cleared`, and their number. It stops soon after
    /// `members_max`. If it `has_removed`, it also has the members that are removed already.
    fn removals(&self, stamp: Stamp, cleared: Stamp, has_removed: bool, members_max: usize) -> (Vec<u8>, usize) {
        let (mut leaf, mut count) = (Vec::new(), 0);
        self.members.view().changes(&Place::default(), (cleared.time, 0), |members| {
            for member in members.filter(|member| member.stamp > cleared && (has_removed || member.value.is_some())) {
                count += usize::from(member.value.is_some());
                match member.value.map(|_| removal(self.members.shape, member, stamp, self.head.dropped)) {
                    None => leaf::append(&mut leaf, &member),
                    Some(None) => leaf::append(&mut leaf, &Member::plain(member.name, None, stamp)),
                    Some(Some(written)) => leaf::append(&mut leaf, &written.member(&member.name)),
                }
            }
            count <= members_max
        });
        (leaf, count)
    }

    fn end_drain(&mut self, stamp: Stamp, cleared: Stamp, removals: Leaf<'_>, count: usize) {
        self.clear(cleared);
        removals.members().for_each(|member| _ = self.members.set(member));
        if count > PIECE_MEMBERS {
            // Readers elsewhere get a whole copy at once.
            self.resend(stamp);
        }
    }

    /// Ends a string that a client has read, in a write with this stamp. That of an absent one is zero. The write
    /// leaves `top` alone, so it takes nothing from a write of any type that has not arrived.
    pub(super) fn drain_string(&mut self, string: Stamp, stamp: Stamp) {
        self.clear(string);
        self.head.top = self.head.top.max(self.head.cleared);
        self.head.note(stamp);
    }
}

/// Returns what becomes of a live member that its reader removes with this stamp; `None` for a plain removal.
pub(super) fn removal(shape: Shape, member: Member<'_>, stamp: Stamp, dropped: Time) -> Option<Written> {
    reuses_names(shape).then(|| Tally::of(Some(member)).take(stamp, dropped)?.write(shape))?
}

/// As [`removal`], for the writes up to `until` of a member that is not live here.
pub(super) fn removal_until(
    shape: Shape,
    held: Option<Member<'_>>,
    [until, stamp]: [Stamp; 2],
    dropped: Time,
) -> Option<Written> {
    let mut tally = Tally::of(held);
    tally.bound(until);
    (reuses_names(shape) && tally.terms().next().is_none()).then(|| tally.take(stamp, dropped)?.write(shape))?
}

/// Returns whether a member of this shape may be added again.
const fn reuses_names(shape: Shape) -> bool {
    matches!(shape, Shape::Hash | Shape::Set | Shape::SortedSet | Shape::Counter)
}
