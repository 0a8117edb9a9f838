//! Collections: keys whose value consists of members, each with a stamp of its own.
//!
//! **Regions end where one server would have ended, had it received all writes in the order of their stamps.** For
//! each member the later change wins, and a removal is a change like any other. The [`Head`] has the rest:
//!
//! - **Clearing.** A delete, a flush, an expiry and a write of another type end everything up to a stamp, whether it
//!   has arrived or not. What is newer stays. Two creations at once unite, and removing the last member clears nothing.
//! - **Forgetting.** A removed member is forgotten when every region has seen the removal. That raises `gone`, the
//!   key's own floor. A node that is behind it gets a whole copy, and drops the older members that are missing there.
//! - **Lacking.** A node that has dropped any of a collection has a miss until a whole copy arrives from a source that
//!   has seen all that was dropped. A write to such a key ends nothing. Readers see its `remainder` until then.
//! - **Beginning.** Each change names the latest creation that its writer knew. Changes that arrive before it are kept,
//!   but not served.
//!
//! So no reader gets a part of a collection. This module knows neither stripes nor the commands of Redis.
//!
//! ```text
//! coding    numbers and stamps as bytes
//! order     shapes, and where a member belongs
//! name      names, and the positions of pushes
//! leaf      members, packed into bytes
//! ending    the expiry of a field
//! cells     increments, by spans of time
//! share     the increments of a primary
//! tally     the increments of a member
//! page      a leaf with marks for searches
//! sealed    a page of a stream that no longer changes
//! tree      pages of a large collection
//! view      reading members
//! members   changing them
//! trim      one member that removes many
//! head      all that is known beside them
//! drain     removals of what a client has read
//! patches   strings that change in parts
//! edit      a client's write
//! counter   a short way for increments
//! piece     what a feed sends
//! merge     what another region makes of it
//! mirror    what a replica makes of it
//! remainder writes to a collection that was dropped here
//! unsent    changes that no other region may have
//! leaving   the traces of a collection that is forgotten early
//! staged    a copy that readers get at once
//! removals  what a full node takes of a piece
//! older     the form that nodes before 0.4.0 know
//! ```

mod adopt;
mod cells;
mod coding;
mod counter;
mod drain;
mod edit;
mod ending;
mod head;
mod leaf;
mod leaving;
mod members;
mod merge;
pub(crate) mod mirror;
mod name;
mod older;
mod order;
mod page;
mod patches;
mod piece;
mod remainder;
mod removals;
mod sealed;
mod share;
mod staged;
mod tally;
#[cfg(test)]
mod tests;
mod tree;
mod trim;
mod unsent;
mod view;

use std::{borrow::Cow, time::Duration};

use clock::{Origin, Stamp, Time};

use self::{
    coding::Reader,
    leaf::{Leaf, Member},
    tally::Tally,
};
pub(crate) use self::{
    counter::Counter,
    drain::Reading,
    edit::Sharing,
    ending::Expiries,
    head::Head,
    leaving::Leaving,
    members::{Garbage, Members},
    merge::{Facts, Merged, Unsettled},
    order::Place,
    piece::{Content, Cut, Wanted},
    staged::{Fit, Staged},
    unsent::{Room, Unsent},
};
pub use self::{
    edit::Edit,
    name::{Name, Push},
    order::{Shape, hash_of, number_of},
    patches::Patch,
    piece::Piece,
    trim::{TRIM, TRIMMABLE},
    view::{Pair, View},
};
use super::{
    limits::CREATION_SPAN,
    progress::Trace,
    records::{Expiry, Record, State},
};

/// A collection that is being changed, or a large one.
#[derive(Debug)]
pub(crate) struct Collection {
    pub(crate) head: Head,
    pub(crate) members: Members,
}

/// A collection, as the value of its entry has it.
///
/// ```text
/// small = shape, live members, all members, length of the head (2 bytes), head, leaf
/// large = shape with the high bit set, number of the collection in its stripe (4 bytes)
/// ```
///
/// If fields expire, the next bit of the shape is set, and their [`Expiries`] follow.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored<'a> {
    value: &'a [u8],
    /// The stamp of the entry.
    greatest: Stamp,
    large: Option<&'a Collection>,
}

const LARGE: u8 = 0x80;
const EXPIRING: u8 = 0x40;
const HEAD_AT: usize = 5;

impl Collection {
    pub(crate) fn new() -> Self {
        Self { head: Head::EMPTY, members: Members::new(Shape::Hash) }
    }

    /// Becomes a copy of a small collection.
    pub(crate) fn load(&mut self, stored: Stored<'_>) {
        self.head = Head::EMPTY;
        stored.read_head(&mut self.head);
        self.members.unpack(stored.shape(), [stored.value[1], stored.value[2]], stored.leaf());
        self.members.has_endings = stored.has_endings();
    }

    /// Returns whether the members do not fit into an entry.
    pub(crate) fn is_large(&self) -> bool {
        self.members.packed().is_none()
    }

    /// Appends the value of an entry that has the `greatest` stamp of the head. A large collection needs its `number`.
    #[inline]
    pub(crate) fn store(&self, out: &mut Vec<u8>, greatest: Stamp, number: Option<u32>) {
        if let Some(([live, all], leaf)) = self.members.packed() {
            put_small(out, [self.members.shape as u8, live, all], &self.head, greatest);
            out.extend_from_slice(leaf.0);
        } else {
            let [a, b, c, d] = number.unwrap_or_default().to_le_bytes();
            out.extend_from_slice(&[self.members.shape as u8 | LARGE, a, b, c, d]);
        }
        if let Some(expiries) = self.members.expiries() {
            out[0] |= EXPIRING;
            out.extend(expiries.to_bytes());
        }
    }

    /// Ends everything up to a stamp.
    pub(crate) fn clear(&mut self, stamp: Stamp) {
        if self.head.clear(stamp) {
            self.members.keep_after(stamp);
        }
    }

    /// Carries out the expiry, which ends everything up to a stamp. Returns the time to live that later members need.
    ///
    /// A cut may fall between a creation and its expiry. Clients on the other side then found the key, so none of them
    /// has given it an expiry.
    pub(crate) fn expire(&mut self, end: Stamp) -> Option<Duration> {
        let lifetime = self.head.first_lifetime();
        self.clear(end);
        lifetime.filter(|_| self.head.expiry.is_none() && !self.members.view().is_empty())
    }

    /// Lets the collection expire after a `lifetime`, in a write with this stamp.
    pub(crate) fn renew(&mut self, lifetime: Duration, stamp: Stamp) {
        self.head.give_expiry(stamp, Some(Expiry::at_unix_ms(stamp.time.after(lifetime).unix_ms())));
        self.head.note(stamp);
    }

    /// Makes a new collection of this shape stand for a string or its marker. The `extended` expiry is zero if the string
    /// has no part.
    pub(crate) fn begin_with(
        &mut self,
        shape: Shape,
        string: &Record<'_>,
        (extended, expiry): (Stamp, Option<Expiry>),
    ) {
        let (head, stamp) = (&mut self.head, string.stamp);
        self.members.reset(shape);
        if let State::Value { bytes, .. } = string.state {
            *head =
                Head { base: if shape.is_patched() { stamp } else { Stamp::ZERO }, ..Head::of_string(stamp, expiry) };
            self.members.set(Member::plain(b"", Some(bytes), stamp));
        }
        if extended > Stamp::ZERO {
            (head.expiry_stamp, head.extended, head.expiry) = (stamp, extended, expiry);
            head.note(extended);
        }
    }

    /// Drops all members, and notes that they are missing.
    pub(crate) fn drop_members(&mut self) {
        self.head.latest.clone().iter().for_each(|stamp| self.head.lack(stamp));
        (self.head.dropped, self.head.copied) = (Time::ZERO, None);
        self.members.reset(self.members.shape);
    }

    /// Forgets members that were removed up to a time, in some leaves. They leave `traces` if there is one `of_key`.
    /// Returns their greatest stamp, and whether more are due.
    pub(crate) fn purge(
        &mut self,
        until: Time,
        leaves_max: usize,
        of_key: Option<Trace>,
        traces: &mut Vec<Trace>,
    ) -> (Stamp, bool) {
        let mut trace = |member: Member<'_>| of_key.into_iter().for_each(|key| member.trace(key, traces));
        let (greatest, is_more_due) = self.members.purge(until, leaves_max, &mut trace);
        self.head.gone = self.head.gone.max(greatest);
        (greatest, is_more_due)
    }

    /// Writes some members again with a new stamp, so that all regions take them as they are here.
    ///
    /// A write stays: another region adds a member again that is in doubt here. So the removal ends only the doubted
    /// write, as a [`drain`] ends only what it has read.
    pub(crate) fn rewrite(&mut self, members: &[Unsettled], stamp: Stamp) {
        for Unsettled { name, doubted } in members {
            let (mut leaf, shape, dropped) = (Vec::new(), self.members.shape, self.head.dropped);
            let held = self.members.view().member(name);
            match doubted.and_then(|doubted| drain::removal_until(shape, held, [doubted, stamp], dropped)) {
                Some(removal) => leaf::append(&mut leaf, &removal.member(name)),
                None => leaf::append(&mut leaf, &held.unwrap_or(Member::plain(&**name, None, stamp)).rewritten(stamp)),
            }
            Leaf(&leaf).members().for_each(|member| _ = self.members.set(member));
        }
        self.head.top = stamp;
        self.head.note(stamp);
    }

    /// Lets some of the fields lapse that have expired, and returns their number. A node that `is_alone` forgets them.
    pub(crate) fn expire_fields(&mut self, now: Time, fields_max: usize, is_alone: bool) -> usize {
        let Self { head, members } = self;
        let names: Vec<_> = members.view_at(now).expired().take(fields_max).map(<[u8]>::to_vec).collect();
        for name in &names {
            let mut tally = Tally::of(members.view().member(name));
            if is_alone {
                head.gone = tally.writes().fold(head.gone, Stamp::max);
                members.forget(name);
            } else {
                tally.expire();
                tally.write(Shape::Hash).iter().for_each(|written| _ = members.set(written.member(name)));
            }
        }
        head.late = head.late.wrapping_add(1);
        names.len()
    }

    /// Gives `stamp` to all that lies beyond `horizon`. If the collection `has_begun`, that counts as a creation, so
    /// feeds send it whole.
    pub(crate) fn restamp(&mut self, horizon: Time, stamp: Stamp, has_begun: bool) {
        // Patches would lose their order.
        let image =
            (self.members.shape.is_patched() && !self.members.view().is_empty()).then(|| self.members.take_image());
        if image.is_some() {
            self.members.reset(self.members.shape);
        }
        let lowered = |old: Stamp, to: Stamp| if old.time > horizon { to } else { old };
        self.members.rebuild(|kept, member @ Member { name, .. }| {
            if member.stamp.time <= horizon {
                kept.set(member);
                return;
            }
            let tally = Tally::of(Some(member)).restamp(kept.shape, horizon, stamp);
            let written = tally.and_then(|tally| tally.write(kept.shape));
            let plain = member.rewritten(stamp);
            kept.set(written.as_ref().map_or(plain, |written| Member { name, ..written.member(&[]) }));
        });
        let (head, under) = (&mut self.head, head::just_under(stamp));
        head.lost = if head.is_partial() { head.lost.min(stamp.time) } else { Time::ZERO };
        head.dropped = head.dropped.min(head::just_before(stamp.time));
        (head.cleared, head.gone) = (lowered(head.cleared, under), lowered(head.gone, under));
        head.resent = lowered(head.resent, stamp);
        if head.extended.time > horizon {
            (head.expiry_stamp, head.extended) = (stamp, Stamp::ZERO);
        }
        (head.expiry_stamp, head.top) = (lowered(head.expiry_stamp, stamp), lowered(head.top, stamp).max(stamp));
        head.kept = head.kept.map(|(kept, expiry)| (lowered(kept, stamp), expiry));
        head.settle_expiry();
        if has_begun || head.named.time > horizon {
            (head.born, head.named) = (stamp, stamp);
        }
        let lacks_any = head.lacks.iter().any(|lacked| lacked.time > horizon);
        head.latest.0.retain(|latest| latest.time <= horizon);
        head.lacks.0.retain(|lacked| lacked.time <= horizon);
        head.note(stamp);
        head.base = Stamp::ZERO;
        match image.filter(|_| !lacks_any && !head.is_lacking()) {
            Some(image) => self.rebase(stamp, image.bytes()),
            None if lacks_any || self.members.shape.is_patched() && head.is_lacking() => head.lack(stamp),
            None => {}
        }
    }
}

/// Begins the value of a small collection, up to its leaf.
#[inline(always)]
fn put_small(out: &mut Vec<u8>, [shape, live, all]: [u8; 3], head: &Head, greatest: Stamp) {
    out.extend_from_slice(&[shape, live, all, 0, 0]);
    head.write(out, greatest);
    let length = (out.len() - HEAD_AT) as u16;
    out[HEAD_AT - 2..HEAD_AT].copy_from_slice(&length.to_le_bytes());
}

impl<'a> Stored<'a> {
    /// Reads the value of an entry with this stamp. `large` returns a large collection by its number.
    #[inline(always)]
    pub(crate) fn new(value: &'a [u8], greatest: Stamp, large: impl FnOnce(u32) -> &'a Collection) -> Self {
        Self { value, greatest, large: Self::number_in(value).map(large) }
    }

    /// Returns the number of the large collection that the value of an entry names.
    #[inline]
    pub(crate) fn number_in(value: &[u8]) -> Option<u32> {
        value[1..].first_chunk().filter(|_| value[0] & LARGE != 0).map(|number| u32::from_le_bytes(*number))
    }

    /// Returns the shape that the value of an entry has.
    #[inline]
    pub(crate) fn shape_in(value: &[u8]) -> Shape {
        Shape::from_number(value[0] & !(LARGE | EXPIRING)).expect("only valid shapes are stored")
    }

    /// Returns when the fields in the value of an entry expire, if any may.
    #[inline(always)]
    pub(crate) fn expiries_in(value: &[u8]) -> Option<Expiries> {
        value.last_chunk().filter(|_| value[0] & EXPIRING != 0).map(|bytes| Expiries::from_bytes(*bytes))
    }

    /// Returns whether any field may have an expiry.
    #[inline]
    fn has_endings(&self) -> bool {
        self.value[0] & EXPIRING != 0
    }

    #[inline]
    pub(crate) fn shape(&self) -> Shape {
        Self::shape_in(self.value)
    }

    #[inline(always)]
    pub(crate) fn view(&self) -> View<'a> {
        match self.large {
            Some(large) => large.members.view(),
            None => View::of_leaf(self.shape(), self.value[1].into(), self.leaf()),
        }
    }

    /// See [`View::string`]. A counter needs no search.
    #[inline(always)]
    pub(crate) fn string(&self) -> &'a [u8] {
        let is_counter = self.value[0] == Shape::Counter as u8;
        match is_counter.then(|| self.leaf().packed().next()).flatten().filter(|first| first.name.is_empty()) {
            Some(member) => member.value.unwrap_or_default(),
            None => self.view().string(),
        }
    }

    /// Returns the members that readers see at a time.
    #[inline(always)]
    pub(crate) fn view_at(&self, now: Time) -> View<'a> {
        let has_expired = Self::expiries_in(self.value).is_some_and(|fields| fields.first.has_passed(now.unix_ms()));
        self.view().at_time(if has_expired { now } else { Time::ZERO })
    }

    #[inline]
    pub(crate) fn head(&self) -> Cow<'a, Head> {
        if let Some(large) = self.large {
            return Cow::Borrowed(&large.head);
        }
        let mut head = Head::EMPTY;
        self.read_head(&mut head);
        Cow::Owned(head)
    }

    /// As [`head`](Self::head), without moving it. That of a small collection is read into an `empty` one.
    #[inline(always)]
    pub(crate) fn head_in<'h>(&self, empty: &'h mut Head) -> &'h Head
    where
        'a: 'h,
    {
        let Some(large) = self.large else {
            self.read_head(empty);
            return empty;
        };
        &large.head
    }

    /// Reads the head of a small collection into an empty one.
    #[inline]
    fn read_head(&self, head: &mut Head) {
        head.read(&mut Reader(&self.value[HEAD_AT..]), self.greatest).expect("only valid heads are stored");
    }

    /// Returns the number of removed members.
    #[inline]
    pub(crate) fn removed(&self) -> usize {
        self.large.map_or_else(|| usize::from(self.value[2] - self.value[1]), |large| large.members.removed())
    }

    /// Returns what the removed members count for in the budget of tombstones, in bytes.
    #[inline]
    pub(crate) fn removed_bytes(&self) -> usize {
        let in_leaf = || members::removed_bytes_in(self.leaf(), self.removed(), self.value[2].into());
        self.large.map_or_else(in_leaf, |large| large.members.removed_bytes())
    }

    /// Returns whether there may be a member that was changed up to a time.
    pub(crate) fn has_any_until(&self, time: Time) -> bool {
        let in_leaf = || self.leaf().members().any(|member| member.oldest().time <= time);
        self.large.map_or_else(in_leaf, |large| large.members.has_any_until(time))
    }

    /// Returns whether a removed member may have a tally, as one that was drained has.
    pub(crate) fn may_have_drained(&self) -> bool {
        let in_leaf = || self.leaf().members().any(|member| member.value.is_none() && !member.tally.is_empty());
        self.removed() > 0 && self.large.map_or_else(in_leaf, |large| large.members.oldest_counted() < Time::MAX)
    }

    /// Returns whether a write that meets a condition counts toward the value of any member.
    pub(crate) fn has_term(&self, condition: impl Fn(Stamp) -> bool) -> bool {
        self.view().has_change(Time::ZERO, |member| Tally::of(Some(member)).terms().any(&condition))
    }

    /// Returns whether the origin `own` [has just written](Head::has_just_written) any member.
    pub(crate) fn has_just_written(&self, own: Origin, now: Time) -> bool {
        let (head, since) = (self.head(), now.before(CREATION_SPAN));
        head.is_lacking() && self.view().has_change(since, |member| head.has_just_written(member, own, now))
    }

    /// Returns the last stamp of increments of a counter that a reset may take although they came after it.
    pub(crate) fn straddling(&self, reset: Stamp) -> Option<Stamp> {
        Tally::of((self.shape() == Shape::Counter).then(|| self.view().member(b""))?).straddling(reset)
    }

    /// Returns the memory that the collection takes beside its entry, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.large.map_or(0, |large| large.members.bytes() + size_of::<Collection>())
    }

    /// Returns whether the collection has changed since the write with its greatest stamp, without reading all of its
    /// head.
    #[inline]
    pub(crate) fn has_late_change(&self) -> bool {
        let is_written = || Reader(self.head_bytes()).number().is_some_and(|fields| fields & head::LATE != 0);
        self.large.map_or_else(is_written, |large| large.head.late > 0)
    }

    /// Returns the head of a small collection, as it is written.
    fn head_bytes(&self) -> &'a [u8] {
        &self.value[HEAD_AT..][..self.head_length()]
    }

    #[inline(always)]
    fn head_length(&self) -> usize {
        u16::from_le_bytes([self.value[HEAD_AT - 2], self.value[HEAD_AT - 1]]).into()
    }

    /// Returns the leaf of a small collection.
    #[inline]
    fn leaf(&self) -> Leaf<'a> {
        let end = self.value.len() - if self.has_endings() { Expiries::SIZE } else { 0 };
        Leaf(&self.value[HEAD_AT + self.head_length()..end])
    }
}
