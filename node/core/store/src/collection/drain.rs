//! Drains: what has read a key removes only what it has read.
//!
//! A blind delete ends all older writes, also those that are still on their way. A drain leaves these. It clears the key
//! up to the time until which all writes have arrived, and removes the later members one by one. Each such removal
//! names the write that it has read, and [takes](super::share) the increments. So no new rule is needed to merge it.

use std::mem;

use clock::{Stamp, Time};

use super::{
    Collection, Stored,
    head::{Stamps, just_before, just_under, last_at},
    leaf::{self, Leaf, Member},
    members::Members,
    order::{Place, Shape},
    tally::{Tally, Written},
    trim::latest_trim,
};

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
        let last = stream.view().last().map(|(name, _)| name.into()).unwrap_or_default();
        Self { latest: stream.head().latest.clone(), last, arrived }
    }

    pub(crate) const fn arrived(&self) -> Time {
        self.arrived
    }
}

impl Collection {
    /// Removes all members in a write with this stamp, and returns them. All writes up to `arrived` are here. Does
    /// nothing if more than `members_max` are later.
    pub(super) fn drain(&mut self, stamp: Stamp, arrived: Time, members_max: usize) -> Option<Members> {
        let (shape, view, dropped) = (self.members.shape, self.members.view(), self.head.dropped);
        // A cell may have grown at its primary, and a remainder has not shown its older part.
        let settled = arrived.min(just_before(self.members.oldest_counted().min(stamp.time)));
        let cleared = if settled == Time::ZERO || dropped > Time::ZERO { Stamp::ZERO } else { last_at(settled) };
        // Only the trim stands for the entries that it has ended.
        let cleared = cleared.max(latest_trim(view));
        let (mut left, mut count) = (Vec::new(), 0);
        view.changes(&Place::default(), (cleared.time, 0), |members| {
            for member in members.filter(|member| member.stamp > cleared) {
                count += 1;
                match member.value.map(|_| removal(shape, member, stamp, dropped)) {
                    None => leaf::append(&mut left, &member),
                    Some(None) => leaf::append(&mut left, &Member::plain(member.name, None, stamp)),
                    Some(Some(written)) => leaf::append(&mut left, &written.member(&member.name)),
                }
            }
            count <= members_max
        });
        if count > members_max {
            return None;
        }
        let empty = Members::touched_at(shape, self.members.touched);
        let former = mem::replace(&mut self.members, empty);
        self.clear(cleared.min(just_under(stamp)));
        Leaf(&left).members().for_each(|member| _ = self.members.set(member));
        Some(former)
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
    // Elsewhere no name is added twice.
    let is_reused = matches!(shape, Shape::Hash | Shape::Set | Shape::SortedSet | Shape::Counter);
    is_reused.then(|| Tally::of(Some(member)).take(stamp, dropped)?.write(shape))?
}
