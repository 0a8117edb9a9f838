//! A client's write to a collection. All its changes have one stamp.

use std::ops::Range;

use clock::{Stamp, Time};
use node_protocol::slot::Slot;
use smallvec::SmallVec;

use super::{
    Collection, Unsent,
    drain::{self, Reading},
    ending::Ending,
    head::{Head, just_under},
    leaf::Member,
    members::Members,
    name::Name,
    order::Shape,
    patches::Patch,
    tally::Tally,
    trim::TRIMMABLE,
    view::View,
};
use crate::{
    knowledge::Knowledge,
    limits::{CREATION_REMOVALS_MAX, RETURNS_AWAITED},
    records::Expiry,
    types::sum::Amount,
};

/// So many entries of a stream are removed in the time that it takes to copy one.
const TRIMMED_PER_COPY: usize = 16;

/// Who else gets the changes of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub(crate) enum Sharing {
    /// No other node. A removed member is forgotten at once.
    Alone,
    /// The nodes that copy this one.
    Copies,
    /// Those, and other regions that only hear of the changes, or that may have members which this one must not.
    Notices,
    /// Other regions, which may have members that this one lacks.
    Regions,
}

/// Changes a collection. If there is none, it looks empty, and the first member creates it.
#[derive(Debug)]
pub struct Edit<'e> {
    collection: &'e mut Collection,
    shape: Shape,
    stamp: Stamp,
    now: Time,
    /// See [`settled`](Self::settled).
    settled: Time,
    /// See [`born_at`](Self::born_at).
    birth: Time,
    /// See [`follows_predecessor`](Self::follows_predecessor).
    follows: bool,
    sharing: Sharing,
    /// See [`fetching`](Self::fetching).
    fetches: bool,
    /// See [`unlinked`](Self::unlinked).
    is_unlinked: bool,
    /// See [`sparing`](Self::sparing).
    unsent: Option<Unsent>,
    /// See [`note_read`](Self::note_read).
    has_read: bool,
    /// See [`after`](Self::after).
    reading: Option<&'e Reading>,
    /// See [`in_slot`](Self::in_slot).
    known: Option<(&'e Knowledge, Slot, &'e [u8])>,
    /// Whether readers see the members. If not, they are incomplete, or have expired.
    is_served: bool,
    has_written: bool,
}

impl<'e> Edit<'e> {
    /// Begins a write. `stamp` is above all of the collection, unless the same change has written to the key before.
    pub(crate) fn new(
        collection: &'e mut Collection,
        shape: Shape,
        (stamp, now, settled): (Stamp, Time, Time),
        sharing: Sharing,
        is_served: bool,
    ) -> Self {
        let (birth, fetches, has_read, reading, has_written) = (Time::ZERO, false, false, None, false);
        Self {
            collection,
            shape,
            stamp,
            now,
            settled,
            birth,
            follows: false,
            is_unlinked: false,
            unsent: None,
            known: None,
            sharing,
            fetches,
            has_read,
            reading,
            is_served,
            has_written,
        }
    }

    /// Sets whether other regions bring back what was dropped here. If not, a write ends it.
    pub(crate) const fn fetching(self, fetches: bool) -> Self {
        Self { fetches, ..self }
    }

    /// Sets whether a region may still join that has its own members, so that a write must not end what was dropped.
    pub(crate) const fn unlinked(self, is_unlinked: bool) -> Self {
        Self { is_unlinked, ..self }
    }

    /// Sets the writes that must not be dropped. If a remainder would leave one out, this write is hidden with them.
    pub(crate) const fn sparing(self, unsent: Option<Unsent>) -> Self {
        Self { unsent, ..self }
    }

    /// Sets what the stream had when a client last read it.
    pub(crate) const fn after(self, reading: Option<&'e Reading>) -> Self {
        Self { reading, ..self }
    }

    /// Sets what the node has seen and forgotten in the slot of the key.
    pub(crate) const fn in_slot(self, knowledge: &'e Knowledge, slot: Slot, key: &'e [u8]) -> Self {
        Self { known: Some((knowledge, slot, key)), ..self }
    }

    /// Notes that the writer has read the members that it removes. Their other writes then stay.
    pub const fn note_read(&mut self) {
        self.has_read = self.fetches;
    }

    /// Returns whether removals leave the writes that have not arrived.
    pub const fn has_read(&self) -> bool {
        self.has_read
    }

    /// Returns the time up to which a reader of the stream had all entries, if it may have got the one with this name.
    pub fn read_until(&self, name: &[u8]) -> Option<Time> {
        self.reading.filter(|reading| *name <= *reading.last).map(|reading| reading.arrived)
    }

    /// Returns whether a member of the stream has come from another node since a client last read it.
    pub fn is_unread(&self, name: &[u8]) -> bool {
        let foreign = self.view().member(name).map(|it| it.stamp).filter(|it| it.origin != self.stamp.origin);
        self.reading.zip(foreign).is_some_and(|(reading, stamp)| !reading.latest.covers(stamp))
    }

    /// Sets when the origin of the write has begun.
    pub(crate) const fn born_at(self, birth: Time) -> Self {
        Self { birth, ..self }
    }

    /// Sets whether the write [follows a predecessor](Self::follows_predecessor).
    pub(crate) const fn following(self, follows: bool) -> Self {
        Self { follows, ..self }
    }

    /// Returns whether the write is ahead of the clock, in the millisecond of a former owner's last watermark.
    pub const fn follows_predecessor(&self) -> bool {
        self.follows
    }

    /// Returns the number of this run of a primary, with its origin in the low 16 bits. The origin alone is not enough:
    /// a node that has lost its state directory uses an old one, until another region objects.
    pub const fn writer(&self) -> u64 {
        (self.birth.unix_ms() & 0xffff) << 16 | self.stamp.origin.bits() as u64
    }

    /// Returns whether no other node gets the key.
    pub fn is_alone(&self) -> bool {
        self.sharing == Sharing::Alone
    }

    /// Returns the members, with the changes so far.
    #[inline]
    pub fn view(&self) -> View<'_> {
        if self.is_served { self.collection.members.view_at(self.now) } else { View::empty(self.shape) }
    }

    /// As [`view`](Self::view), with the members that are hidden here. Other regions may serve them.
    #[inline]
    pub(crate) fn held(&self) -> View<'_> {
        let Collection { head, members } = &*self.collection;
        let is_hidden = || self.fetches && members.shape == self.shape && head.is_lacking();
        if !self.is_served && is_hidden() { members.view() } else { self.view() }
    }

    /// Returns whether writes from the millisecond of this one may be missing here.
    #[inline]
    pub(crate) fn lacks_this_millisecond(&self) -> bool {
        let head = &self.collection.head;
        self.fetches && head.is_partial() && head.missing().max(head.dropped).unix_ms() >= self.stamp.time.unix_ms()
    }

    /// Returns the stamp of the write. Earlier writes of the same script or transaction may have it, too.
    pub const fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// Returns whether the origin of this write has last changed a member.
    pub fn is_own(&self, name: &[u8]) -> bool {
        self.held().member(name).is_some_and(|member| member.stamp.origin == self.stamp.origin)
    }

    /// Returns whether other regions write to the key, too.
    pub fn is_shared(&self) -> bool {
        self.sharing >= Sharing::Notices
    }

    /// Returns the time of the write. Where another node may take over, it is that of the stamp, which never goes back.
    pub fn time(&self) -> Time {
        if self.sharing == Sharing::Alone { self.now } else { self.stamp.time }
    }

    /// Returns the time by this node's clock. That of the [write](Self::time) may be later.
    pub const fn clock(&self) -> Time {
        self.now
    }

    /// Returns a time up to which the writes of all regions have arrived. Except in a stream, they have everywhere.
    pub const fn settled(&self) -> Time {
        self.settled
    }

    /// Sets the value of a member. Returns whether the member is new.
    #[inline]
    pub fn put<'n>(&mut self, name: impl Into<Name<'n>>, value: &'n [u8]) -> bool {
        let was_served = self.begin_put();
        !(self.set(Member::plain(name, Some(value), self.stamp)) && was_served)
    }

    /// Sets the value of a field, and when it expires.
    pub fn put_field(&mut self, name: &[u8], value: &[u8], expiry: Option<Expiry>) {
        self.begin_put();
        let tally = &Ending::of_write(expiry);
        self.collection.members.set(Member { tally, ..Member::plain(name, Some(value), self.stamp) });
    }

    /// Returns the expiry that [`set_field_expiry`](Self::set_field_expiry) would replace, if it finds the field.
    pub fn expiry_to_change(&self, name: &[u8]) -> Option<Option<Expiry>> {
        self.field_to_change(name).map(|(_, expiry)| expiry)
    }

    /// Returns a field that readers see, or that this node [has just written](Head::has_just_written).
    fn field_to_change(&self, name: &[u8]) -> Option<(&[u8], Option<Expiry>)> {
        let Collection { head, members } = &*self.collection;
        let is_recent = |held: Member<'_>| head.has_just_written(held, self.stamp.origin, self.now);
        let is_hidden =
            || self.fetches && members.shape == self.shape && members.view().member(name).is_some_and(is_recent);
        (self.is_served || is_hidden()).then(|| members.view_at(self.now).field(name))?
    }

    /// Changes when a field expires, if it is there. That has no effect if another region has removed the field, or has
    /// set it anew.
    pub fn set_field_expiry(&mut self, name: &[u8], expiry: Option<Expiry>) {
        let Some((value, _)) = self.field_to_change(name) else { return };
        if !self.is_shared() {
            // A plain write takes less memory.
            return self.put_field(name, &Amount::from(value), expiry);
        }
        self.begin_write();
        let Collection { head, members } = self.collection;
        let mut tally = Tally::of(members.view().member(name));
        tally.end_expired(self.now, self.stamp);
        // What is missing in a young remainder has not ended, and may still come.
        let is_fetching = head.dropped > Time::ZERO && head.gone < head.born.max(head.resent) || head.is_lacking();
        let gone = if is_fetching { Stamp::ZERO } else { head.gone };
        // A write stays: the removal of another field is forgotten early, while an increment of this one is on its way.
        let of_field =
            |(here, slot, key): (&Knowledge, _, _)| here.floor_of_name(slot, (key, head.form(self.shape)), name, gone);
        tally.set_expiry(expiry, self.stamp, self.known.map_or(gone, of_field));
        tally.write(self.shape).iter().for_each(|written| _ = members.set(written.member(name)));
    }

    /// Replaces what is known of a member. Returns whether it was live, and had not expired.
    #[inline]
    fn set(&mut self, member: Member<'_>) -> bool {
        let members = &mut self.collection.members;
        let is_hidden = members.has_endings && members.view_at(self.now).value(&member.name).is_none();
        members.set_latest(member) && !is_hidden
    }

    /// Adds an amount to the number in a member, so that the increments of other regions count as well. `sum` is the
    /// result by the [view](Self::view). Returns the new value. It differs from `sum` if floats round
    /// differently, or if increments have arrived that readers did not see yet. A field keeps its expiry.
    pub fn add(&mut self, name: &[u8], amount: &[u8], sum: &[u8]) -> Amount {
        self.begin_put();
        let Collection { head, members } = self.collection;
        let (held, found) = if self.sharing == Sharing::Regions { members.find(name) } else { (None, None) };
        let counted = || {
            let times = [self.settled, if head.is_lacking() { head.missing() } else { head.dropped }];
            let awaits_only = |writer| self.known.is_none_or(|(here, slot, _)| here.awaits_only(slot, writer));
            Tally::count(held.as_ref(), self.shape, amount, (self.stamp, self.now), times, awaits_only)
        };
        let written = (self.sharing == Sharing::Regions).then(counted).flatten();
        let kept = Ending::of_write(members.has_endings.then(|| members.view_at(self.now).field(name)?.1).flatten());
        let plain = Member { tally: &kept, ..Member::plain(name, Some(sum), self.stamp) };
        let member = written.as_ref().map_or(plain, |it| it.member(name));
        members.set_over(member, found);
        if head.is_lacking() {
            // Finality: a missing write may have ended the older shares of a hidden sum.
            return Tally::of(Some(member)).sum_after(self.shape, head.missing()).unwrap_or_else(|| sum.into());
        }
        Amount::from(member.value.unwrap_or(sum))
    }

    /// Changes a part of a string.
    pub(crate) fn patch(&mut self, patch: &Patch<'_>) {
        self.begin_put();
        self.collection.patch(patch, self.stamp);
    }

    /// Puts members, given by their names and values in turn. Returns how many are new.
    pub fn put_all<'w>(&mut self, mut words: impl Iterator<Item = &'w [u8]>) -> usize {
        std::iter::from_fn(|| words.next().zip(words.next())).filter(|(name, value)| self.put(*name, value)).count()
    }

    /// Puts pending entries of a stream that have one value. Their names ascend. Most need no search of their own.
    pub fn put_pending(&mut self, names: &[&[u8]], value: &[u8]) {
        self.begin_put();
        self.collection.members.set_pending(names, value, self.stamp);
    }

    /// As [`put`](Self::put), but a member that has this value is only written if another region may have changed it.
    pub fn ensure(&mut self, name: &[u8], value: &[u8]) -> bool {
        (self.sharing == Sharing::Regions || self.view().value(name) != Some(value)) && self.put(name, value)
    }

    /// As [`ensure`](Self::ensure), for a member that is known to have this value.
    pub fn confirm(&mut self, name: &[u8], value: &[u8]) {
        if self.sharing == Sharing::Regions {
            self.put(name, value);
        }
    }

    /// Removes a member, even if only another region has it, or a former primary, unless the writer [has
    /// read](Self::note_read) that it is absent. Returns whether it was here.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let has_read_all = self.has_read && self.shape != Shape::Stream && !self.collection.head.is_partial();
        if has_read_all && self.view().value(name).is_none() {
            return false;
        }
        // Finality: a primary evicts a key, a client removes a member, and a replica that has kept it is promoted.
        let may_be_elsewhere = || match self.sharing {
            Sharing::Alone => false,
            Sharing::Copies => self.collection.head.is_partial() || self.stamp.time < self.birth.after(RETURNS_AWAITED),
            Sharing::Notices | Sharing::Regions => true,
        };
        (may_be_elsewhere() || self.view().value(name).is_some()) && self.take(name)
    }

    /// Removes the member of a rank, after showing its name and its value to `look`.
    #[inline]
    pub fn pop<T>(&mut self, rank: usize, look: impl FnOnce(&[u8], &[u8]) -> T) -> Option<T> {
        let (name, value) = self.view().element_at(rank)?;
        let (seen, name) = (look(&name, value), SmallVec::<u8, 32>::from(&name[..]));
        self.take(&name);
        Some(seen)
    }

    /// Removes the members of a list or a sorted set that have these ranks, of which the greater ones come first.
    /// Returns their number.
    pub fn remove_ranks(&mut self, [high, low]: [Range<usize>; 2]) -> usize {
        let (length, count) = (self.view().len(), high.len() + low.len());
        if self.sharing != Sharing::Alone || count <= 4 * (length - count) {
            let ranks = [high, low].into_iter().flat_map(|ranks| std::iter::repeat_n(ranks.start, ranks.len()));
            return ranks.filter_map(|rank| self.pop(rank, |_, _| ())).count();
        }
        // No removal has to be remembered, so only the few members that stay cost time.
        let staying = (0..low.start).chain(low.end..high.start).chain(high.end..length);
        let copy = |rank| self.view().element_at(rank).map(|(name, value)| (name.to_vec(), value.to_vec()));
        let kept: Vec<_> = staying.filter_map(copy).collect();
        self.begin_write();
        self.collection.head.gone = self.stamp;
        self.collection.members.reset(self.shape);
        kept.iter().for_each(|(name, value)| _ = self.set(Member::plain(&**name, Some(value), self.stamp)));
        count
    }

    /// Removes each member of a stream that has this prefix in its name.
    pub fn remove_within(&mut self, prefix: &[u8]) {
        let rank = self.view().rank_of(prefix);
        while let Some((name, _)) = self.view().at(rank).filter(|(name, _)| name.starts_with(prefix)) {
            let name = SmallVec::<u8, 48>::from(name);
            self.take(&name);
            if self.sharing == Sharing::Alone
                && let Some((next, _)) = self.view().at(rank)
            {
                let next = SmallVec::<u8, 48>::from(next);
                self.collection.members.forget_run(&next, |name, _| name.starts_with(prefix));
            }
        }
    }

    /// Removes the members of a stream that the trim with this name ends, even those that only another region has.
    /// `count` of them are here.
    pub fn trim(&mut self, trim: &[u8], count: usize) {
        if self.sharing == Sharing::Alone && count > TRIMMED_PER_COPY * (self.view().len() - count) {
            let first = self.view().rank_of(&[TRIMMABLE]);
            self.remove_ranks([first..first + count, 0..0]);
            return;
        }
        if self.sharing == Sharing::Alone {
            self.begin_write();
            self.collection.head.gone = self.stamp;
            return self.collection.members.forget_through(TRIMMABLE, &trim[1..], |_| true);
        }
        self.put(trim, b"");
        // A trim leaves the members with its own stamp.
        let rank = self.view().rank_of(&[TRIMMABLE]);
        while let Some((name, _)) = self.view().at(rank).filter(|(name, _)| name[1..] <= trim[1..]) {
            self.take(&SmallVec::<u8, 32>::from(name));
        }
    }

    #[inline]
    fn take(&mut self, name: &[u8]) -> bool {
        self.begin_write();
        let Collection { head, members } = self.collection;
        if self.sharing == Sharing::Alone {
            head.gone = self.stamp;
            return members.forget(name);
        }
        if self.has_read
            && self.is_served
            && let Some(held) = members.view_at(self.now).value(name).and(members.view().member(name))
            && let Some(written) = drain::removal(self.shape, held, self.stamp, head.dropped)
        {
            return members.set(written.member(name));
        }
        self.set(Member::plain(name, None, self.stamp)) && self.is_served
    }

    /// Ends all members and the expiry, also those that have not arrived yet, as a delete does.
    pub fn clear(&mut self) {
        self.begin_write();
        self.collection.members.reset(self.shape);
        self.collection.clear(just_under(self.stamp));
        self.collection.head.kept = None;
        self.collection.head.end_expiry();
        self.is_served = false;
    }

    /// Removes the members that are here: see [`Collection::drain`]. The next one creates the collection anew.
    pub(crate) fn drain(&mut self, arrived: Time) {
        self.drain_by(|collection, stamp| {
            collection.drain(stamp, arrived);
            Some(())
        });
    }

    /// The same for [`Collection::drain_whole`].
    pub(crate) fn drain_whole(&mut self, arrived: Time, members_max: usize) -> Option<Members> {
        self.drain_by(|collection, stamp| collection.drain_whole(stamp, arrived, members_max))
    }

    fn drain_by<T>(&mut self, drain: impl FnOnce(&mut Collection, Stamp) -> Option<T>) -> Option<T> {
        let kept = self.collection.head.expiry.map(|expiry| (self.stamp, expiry));
        self.begin_write();
        let drained = drain(self.collection, self.stamp)?;
        (self.collection.head.kept, self.is_served) = (kept, false);
        self.collection.head.settle_expiry();
        Some(drained)
    }

    /// See [`Collection::drain_string`].
    pub(crate) fn drain_string(&mut self, string: Stamp) {
        if self.collection.members.shape != self.shape {
            self.collection.members.reset(self.shape);
        }
        self.collection.drain_string(string, self.stamp);
        (self.has_written, self.is_served) = (true, false);
    }

    /// Changes when the collection expires. It has to have a member.
    pub fn set_expiry(&mut self, expiry: Option<Expiry>) {
        self.begin_write();
        self.collection.head.give_expiry(self.stamp, expiry);
    }

    /// Creates a large collection whose only member stands in for those that will come.
    pub(crate) fn hold_place(&mut self, expiry: Option<Expiry>) {
        self.put(b"", b"");
        self.collection.members.enlarge();
        if expiry.is_some() {
            self.set_expiry(expiry);
        }
    }

    /// Ends the write. Returns whether it has changed anything.
    pub(crate) fn finish(self) -> bool {
        if self.has_written && self.is_served {
            self.collection.head.keep_expiry(self.stamp, self.fetches);
        }
        self.has_written
    }

    /// Returns whether readers have seen the collection so far.
    #[inline]
    fn begin_put(&mut self) -> bool {
        let was_served = self.is_served;
        if was_served {
            self.begin_write();
        } else {
            self.create();
        }
        was_served
    }

    #[inline]
    fn begin_write(&mut self) {
        if std::mem::replace(&mut self.has_written, true) {
            return;
        }
        let (collection, under) = (&mut *self.collection, just_under(self.stamp));
        // The same change may have deleted the key.
        collection.head.cleared = collection.head.cleared.min(under);
        if collection.members.shape != self.shape {
            collection.members.reset(self.shape);
            collection.clear(collection.head.top.min(under));
        }
        collection.head.note_write(self.stamp);
    }

    /// Begins a collection that no reader has seen.
    #[cold]
    fn create(&mut self) {
        let begins_remainder = (self.fetches || self.is_unlinked) && self.collection.head.is_lacking();
        let would_drop = |unsent| self.collection.would_drop(unsent, self.collection.head.missing());
        let stays_hidden =
            begins_remainder && self.collection.members.shape == self.shape && self.unsent.is_some_and(would_drop);
        if begins_remainder && !stays_hidden {
            self.collection.begin_remainder(self.stamp);
        }
        self.begin_write();
        let (collection, under) = (&mut *self.collection, just_under(self.stamp));
        if collection.head.is_lacking() && !stays_hidden {
            // Later writes are here or on their way, and stay.
            let dropped = collection.head.lacks.greatest().max(Stamp::last_at(collection.head.lost));
            collection.clear(dropped.min(under));
            collection.head.serve_after(Time::ZERO);
            collection.head.is_anew = true;
        }
        let has_expired = |head: &Head| head.expiry.is_some_and(|expiry| expiry.has_passed(self.now.unix_ms()));
        // The kept expiry of later members may have passed as well.
        for _ in 0..2 {
            if let Some(end) = collection.head.end().filter(|_| has_expired(&collection.head)) {
                collection.expire(end.min(under)).into_iter().for_each(|it| collection.renew(it, self.stamp));
                collection.head.is_anew = true;
            }
        }
        if begins_remainder && self.is_unlinked {
            // No other region holds the collection that had this expiry.
            collection.head.kept = None;
            collection.head.end_expiry();
            // A write stays: a cluster without peers evicts a collection, and a later peer has its own members of the
            // key. The dropped writes count as forgotten. If they were missing, that peer would drop its older members.
            let head = &mut collection.head;
            (head.gone, head.lost) = (head.gone.max(head.lacks.greatest()), head.missing());
            head.lacks.0.clear();
        }
        let is_known = !begins_remainder && collection.head.expiry_since().time > collection.head.dropped;
        let is_empty = || is_known && collection.members.view_at(self.now).is_empty();
        if collection.head.expiry.is_some() && (has_expired(&collection.head) || is_empty()) {
            collection.head.give_expiry(self.stamp, None);
        }
        // The creation of a remainder is sent with all removals. A queue that runs empty would send them with each job.
        let Collection { head, members } = collection;
        let was_remainder = !begins_remainder && head.dropped > Time::ZERO && head.born > head.cleared;
        if !(head.is_lacking() || was_remainder && members.removed() > CREATION_REMOVALS_MAX) {
            (head.born, head.named) = (self.stamp, self.stamp);
        }
        self.is_served = true;
    }
}
