//! Reads the members of a collection, by name and by rank.

use std::iter;

use clock::Time;
use smallvec::SmallVec;

use super::{
    ending::{self, Expiries},
    leaf::{Leaf, Member, Packed, Packing, Unpacking},
    members::{Large, digest_of},
    name::Name,
    order::{HASH_STEP, Order, Place, Shape, Spot, number_of},
    page::Marked,
    patches::Image,
    sealed::Sealed,
    tally::Tally,
    tree::{Branching, Summary},
};
use crate::{limits::PREFETCH_FROM_MEMBERS, records::Expiry};

/// The name and the value of a member. In a list, the name is left out where possible: see [`View::element_at`].
pub type Pair<'a> = (&'a [u8], &'a [u8]);

/// The members of a collection. Removed ones do not count, and neither do fields that have expired.
///
/// Ranks begin at zero. In a hash or a set they follow no promised order, and last only until the next change. An
/// expired field keeps its rank until it is removed.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    shape: Shape,
    live: usize,
    /// The members of a small collection.
    leaf: Leaf<'a>,
    large: Option<&'a Large>,
    /// Fields that have expired by then are hidden. Zero if there are none.
    now_ms: u64,
}

impl<'a> View<'a> {
    /// Returns a view without members.
    pub fn empty(shape: Shape) -> Self {
        Self::of_leaf(shape, 0, Leaf::default())
    }

    pub(super) const fn of_leaf(shape: Shape, live: usize, leaf: Leaf<'a>) -> Self {
        Self { shape, live, leaf, large: None, now_ms: 0 }
    }

    pub(super) const fn of_large(shape: Shape, large: &'a Large) -> Self {
        Self { shape, live: large.named.summary.live as usize, leaf: Leaf(&[]), large: Some(large), now_ms: 0 }
    }

    /// Hides the fields that have expired at a time.
    #[inline(always)]
    pub(super) const fn at_time(self, now: Time) -> Self {
        Self { now_ms: now.unix_ms(), ..self }
    }

    /// Returns the shape.
    pub const fn shape(&self) -> Shape {
        self.shape
    }

    /// Returns the number of members.
    #[inline]
    pub fn len(&self) -> usize {
        if self.now_ms == 0 { self.live } else { self.live - self.count_expired() }
    }

    /// Returns the number of ranks. It is greater than the [length](Self::len) while fields have expired.
    pub const fn ranks(&self) -> usize {
        self.live
    }

    /// Returns whether there are no members.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the members lie in the entry of their key. Those of a hash or a set are then ranked by their
    /// arrival.
    pub const fn is_packed(&self) -> bool {
        self.large.is_none()
    }

    /// Returns the value of a member.
    #[inline]
    pub fn value(&self, name: &[u8]) -> Option<&'a [u8]> {
        self.seek(name)?.1.shown(self.now_ms).map(|(_, value)| value)
    }

    /// Returns the string that clients see in a counter or in a patched string.
    pub(crate) fn string(&self) -> &'a [u8] {
        if self.shape.is_patched() { self.image() } else { self.value(b"").unwrap_or_default() }
    }

    pub(super) fn image(&self) -> &'a [u8] {
        self.large.and_then(|large| large.image.as_deref()).map_or(&[], Image::bytes)
    }

    /// Returns whether a counter has more than a string.
    pub(super) fn has_increments(&self) -> bool {
        Tally::of(self.member(b"")).has_increments()
    }

    /// Returns the value of a field, and when it expires.
    pub fn field(&self, name: &[u8]) -> Option<(&'a [u8], Option<Expiry>)> {
        let (_, packed) = self.seek(name)?;
        packed.shown(self.now_ms).map(|(_, value)| (value, ending::expiry_in(packed.tally)))
    }

    /// Returns all fields, and when they expire.
    pub fn fields(&self) -> impl Iterator<Item = (Pair<'a>, Option<Expiry>)> + use<'a> {
        let (now_ms, mut members) = (self.now_ms, self.walk_from(0));
        let live = iter::from_fn(move || members.next_live());
        live.filter_map(move |packed| Some((packed.shown(now_ms)?, ending::expiry_in(packed.tally))))
    }

    /// Returns the member of a rank.
    pub fn at(&self, rank: usize) -> Option<Pair<'a>> {
        let (page, before) = self.page_at(rank);
        page.packed_from(before).next()?.shown(self.now_ms)
    }

    /// Returns the member of the last rank.
    #[inline]
    pub fn last(&self) -> Option<Pair<'a>> {
        self.whole(self.ranked().last_page(), |_| true).last_live()?.shown(self.now_ms)
    }

    /// As [`at`](Self::at), with the name even if it is a position in a list.
    pub fn element_at(&self, rank: usize) -> Option<(Name<'a>, &'a [u8])> {
        let (page, before) = self.page_at(rank);
        let member = page.leaf.unpack(&page.packed_from(before).next()?);
        Some((member.name, member.value?))
    }

    /// Returns all members, in the order of their ranks.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = Pair<'a>> + use<'a> {
        self.walk_from(0)
    }

    /// Returns the members from a rank on.
    #[inline]
    pub fn ascending(&self, rank: usize) -> impl Iterator<Item = Pair<'a>> + use<'a> {
        self.walk_from(rank)
    }

    /// Returns the members of a stream from a name on.
    #[inline]
    pub fn ascending_from(&self, name: &[u8]) -> impl Iterator<Item = Pair<'a>> + use<'a> {
        self.ranked_from(name).1
    }

    /// Returns the [rank](Self::rank_of) of a name in a stream, and the members from there on.
    #[inline]
    pub fn ranked_from(&self, name: &[u8]) -> (usize, impl Iterator<Item = Pair<'a>> + use<'a>) {
        let (rank, members) = self.locate(name);
        (rank, Ascending { members, ..self.walk_from(rank) })
    }

    #[inline(always)]
    fn walk_from(&self, rank: usize) -> Ascending<'a> {
        Ascending { members: Leaf::default().packed(), view: *self, rank }
    }

    /// Returns the members below a rank, the last one first.
    pub fn descending(&self, end: usize) -> impl Iterator<Item = Pair<'a>> + use<'a> {
        const STEP: usize = 32;
        let (view, mut members) = (*self, SmallVec::<Pair<'a>, STEP>::new());
        let mut end = end.min(self.live);
        iter::from_fn(move || {
            end = end.checked_sub(1)?;
            if members.is_empty() {
                let (page, before) = view.page_at(end);
                let count = STEP.min(before + 1);
                members.extend(page.packed_from(before + 1 - count).live().take(count));
            }
            members.pop()
        })
    }

    /// Returns the number of members of a sorted set for which `is_before` holds, given their value as a
    /// [number](super::number_of) and their name. It has to hold up to some place in their order, and not after that.
    pub fn count_before(&self, is_before: impl Fn(u64, &[u8]) -> bool) -> usize {
        let is_before = |spot: Spot<'_>| is_before(spot.number, spot.name);
        let (Marked { leaf, .. }, rank) = self.ranked().page_after(is_before);
        rank + leaf.packed().live().take_while(|(name, value)| is_before(Order::ByValue.spot(name, value))).count()
    }

    /// Returns the number of members of a stream whose names come before this one.
    pub fn rank_of(&self, name: &[u8]) -> usize {
        self.locate(name).0
    }

    /// Returns the [rank](Self::rank_of) of a name, and the rest of its leaf.
    fn locate(&self, name: &[u8]) -> (usize, Packing<'a>) {
        let spot = Order::ByName.spot(name, &[]);
        let (page, rank) = self.named().ranked_page_of(spot);
        let (index, members) = self.locate_in(page, spot);
        (rank + index, members)
    }

    /// Returns the number of live members before a spot in its page, and some of the members from there on.
    #[inline]
    pub(super) fn locate_in(&self, page: Marked<'a>, spot: Spot<'_>) -> (usize, Packing<'a>) {
        let later = page.sealed.filter(|sealed| spot.name > sealed.first_name());
        if let Some(index) = later.and_then(|sealed| sealed.table().count_before(spot.name)) {
            return (index, Leaf::default().packed());
        }
        let page = self.whole(page, |_| later.is_some());
        let (index, found) = page.seek(Order::ByName, spot.name, spot.number);
        let offset = found.map_or_else(|offset| offset, |packed| packed.span.start);
        (page.live_before(index), page.leaf.packed_from(offset))
    }

    /// Returns the page with the member of a rank, and how many live members come before it there.
    #[inline(always)]
    fn page_at(&self, rank: usize) -> (Marked<'a>, usize) {
        let (page, before) = self.ranked().page_at(rank, self.live);
        (self.whole(page, |_| before > 0), before)
    }

    /// Returns the copy of a sealed page if more than its first member `is_needed`, and otherwise the page.
    #[inline(always)]
    fn whole(&self, page: Marked<'a>, is_needed: impl FnOnce(&Sealed) -> bool) -> Marked<'a> {
        match (page.sealed, self.large) {
            (Some(sealed), Some(large)) if is_needed(sealed) => large.copy_of(sealed),
            _ => page,
        }
    }

    /// Visits about `count` members of a hash, a set or a sorted set. Returns the cursor of the next call. Zero begins
    /// and ends a scan, which visits every member that is there throughout at least once. A cursor has 53 bits, and
    /// means the same on all nodes.
    pub fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(Pair<'a>)) -> u64 {
        let (from, mut left) = (Spot { number: cursor.saturating_mul(HASH_STEP), name: &[] }, count);
        let visit = |Marked { leaf, .. }: Marked<'a>| {
            let live = leaf.packed().filter(|packed| packed.value.is_some());
            left = left.saturating_sub(live.map(|packed| packed.shown(self.now_ms).map(&mut visit)).count());
            left > 0
        };
        self.named().walk(from, |summary| summary.live > 0, visit).map_or(0, |next| next.number / HASH_STEP)
    }

    /// Returns the latest change of a member, even if it has removed it.
    pub(crate) fn member(&self, name: &[u8]) -> Option<Member<'a>> {
        let member = self.seek(name).map(|(leaf, packed)| leaf.unpack(&packed))?;
        Some(self.large.and_then(|large| large.lifted).map_or(member, |stamp| member.lifted(stamp)))
    }

    /// Returns whether a member meets a condition. Those that were last changed before a time may be passed over.
    pub(super) fn has_change(&self, since: Time, condition: impl Fn(Member<'_>) -> bool) -> bool {
        let mut is_found = false;
        self.changes(&Place::default(), (since, 0), |mut members| {
            is_found |= members.any(&condition);
            !is_found
        });
        is_found
    }

    /// Visits the names and values of a stream. Unlike [`iter`](Self::iter), it leaves no copies of sealed pages.
    pub(crate) fn visit_live(&self, mut visit: impl FnMut(&[u8], &[u8])) {
        self.visit_range(&Place::default(), None, |it| it.value.into_iter().for_each(|value| visit(&it.name, value)));
    }

    /// Visits the members from one place to another, or to the end, with the removed ones.
    pub(super) fn visit_range(&self, from: &Place, to: Option<&Place>, mut visit: impl FnMut(Member<'_>)) {
        self.changes(from, (Time::ZERO, 0), |members| {
            let mut is_in_range = true;
            for member in members {
                let spot = self.shape.order().spot(&member.name, &[]);
                let is_before_end = to.is_none_or(|to| spot < to.spot());
                is_in_range &= is_before_end;
                if is_before_end && spot >= from.spot() {
                    visit(member);
                }
            }
            is_in_range
        });
    }

    /// Visits the members of the leaves from that of a place on, with the removed ones. It may pass over those that
    /// were changed before a time, or before the log had so many items. After each leaf, `visit` returns whether it
    /// wants another. Returns where the next one begins, or `None` at the end.
    pub(super) fn changes(
        &self,
        from: &Place,
        (time, touched): (Time, u64),
        mut visit: impl FnMut(Unpacking<'_>) -> bool,
    ) -> Option<Place> {
        let lifted = self.large.and_then(|large| large.lifted);
        let are_all_new = lifted.is_some_and(|stamp| stamp.time >= time);
        let enters = |summary: &Summary| are_all_new || summary.newest >= time && summary.touched >= touched;
        self.named().walk(from.spot(), enters, |page| {
            let unsealed = page.sealed.map(Sealed::page);
            visit(unsealed.as_ref().map_or(page.leaf, |page| Leaf(&page.bytes)).lifted_members(lifted))
        })
    }

    /// As [`changes`](Self::changes) for all members, which `visit` may keep.
    pub(super) fn lend_all(&self, mut visit: impl FnMut(Unpacking<'a>)) {
        let lifted = self.large.and_then(|large| large.lifted);
        let visit = |page| (visit(self.whole(page, |_| true).leaf.lifted_members(lifted)), true).1;
        self.named().walk(Spot::default(), |_| true, visit);
    }

    /// Returns a number that is the same wherever the members have the same names, values and expiries.
    pub(crate) fn digest(&self) -> u64 {
        let digest = |member: Member<'_>| Some(digest_of((&member.name, member.value?), member.expiry()));
        let all = self.leaf.members().filter_map(digest).fold(self.large.map_or(0, |it| it.digest), u64::wrapping_add);
        self.expired().filter_map(|name| digest(self.member(name)?)).fold(all, u64::wrapping_sub)
    }

    /// Returns the names of the fields that have expired.
    pub(super) fn expired(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let now_ms = self.now_ms;
        let packed = self.leaf.packed().filter(move |it| it.value.is_some() && it.shown(now_ms).is_none());
        let indexed = self.expiring().iter().take_while(move |(_, expiry)| number_of(expiry) < now_ms);
        packed.map(|packed| packed.name).chain(indexed.map(|(name, _)| name))
    }

    /// Returns when the fields of a hash expire, if any does.
    pub(super) fn expiries(&self) -> Option<Expiries> {
        let (expiring, mut count) = (self.expiring(), 0);
        let ends = [0, expiring.live.saturating_sub(1)].into_iter().filter_map(|rank| expiring.at(rank));
        let packed = self.leaf.packed().filter_map(|it| it.value.and(ending::expiry_in(it.tally)));
        let all = packed.inspect(|_| count += 1).chain(ends.map(|(_, expiry)| Expiry::at_unix_ms(number_of(expiry))));
        let (first, last) = all.map(|it| (it, it)).reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)))?;
        Some(Expiries { first, last: if count + expiring.live == self.live { last } else { Expiries::NONE.last } })
    }

    #[cold]
    fn count_expired(&self) -> usize {
        if self.is_packed() { self.expired().count() } else { self.expiring().count_before(|at, _| at < self.now_ms) }
    }

    /// Returns the fields of a large hash that expire, as a sorted set of their expiries.
    fn expiring(&self) -> Self {
        self.second_tree(Shape::Hash)
    }

    /// Returns the pending entries of a large stream, as a sorted set that is only read by rank. Its values stand for
    /// their consumers.
    pub fn by_owner(&self) -> Option<Self> {
        self.large.map(|_| self.second_tree(Shape::Stream))
    }

    fn second_tree(&self, of: Shape) -> Self {
        let large = self.large.filter(|_| self.shape == of);
        Self { live: large.map_or(0, |it| it.ranked.summary.live as usize), large, ..Self::empty(Shape::SortedSet) }
    }

    #[inline]
    fn seek(&self, name: &[u8]) -> Option<(Leaf<'a>, Packed<'a>)> {
        let order = self.shape.order();
        let (leaf, (_, found)) = match self.large {
            None => (self.leaf, self.leaf.seek(order, name, order.number_in_leaf(name))),
            Some(large) => {
                let spot = order.spot(name, &[]);
                let page = self.whole(large.named.read().page_of(spot), |sealed| name > sealed.first_name());
                (page.leaf, page.seek(order, name, spot.number))
            }
        };
        Some((leaf, found.ok()?))
    }

    /// Begins to load the members with the names of those in a piece. Each would wait for memory twice.
    #[inline]
    pub(super) fn prefetch(&self, sent: Leaf<'_>) {
        let is_worth = |_: &_| self.shape.order() == Order::Hashed && self.live >= PREFETCH_FROM_MEMBERS;
        let Some(large) = self.large.filter(is_worth) else { return };
        let spots = sent.packed().map(|packed| Order::Hashed.spot(packed.name, &[]));
        let pages = spots.map(|spot| (large.named.read().page_of(spot), spot.number));
        let pages: Vec<_> = pages.inspect(|(page, _)| page.prefetch_marks()).collect();
        pages.into_iter().for_each(|(page, hash)| page.prefetch_member(hash));
    }

    /// Returns the tree that finds names.
    #[inline]
    pub(super) fn named(&self) -> Branching<'a> {
        self.large.map_or(Branching::Leaf(Marked::unmarked(self.leaf)), |large| large.named.read())
    }

    /// Returns the tree that has the ranks. It is the same, except in a large sorted set.
    #[inline]
    fn ranked(&self) -> Branching<'a> {
        self.large.filter(|_| self.shape == Shape::SortedSet).map_or_else(|| self.named(), |large| large.ranked.read())
    }
}

/// The members from a rank on.
struct Ascending<'a> {
    /// The rest of the present leaf.
    members: Packing<'a>,
    view: View<'a>,
    rank: usize,
}

impl<'a> Ascending<'a> {
    /// Returns the next member, even if it is a field that has expired.
    #[inline(always)]
    fn next_live(&mut self) -> Option<Packed<'a>> {
        while self.rank < self.view.live {
            match self.members.next() {
                Some(member) if member.value.is_some() => {
                    self.rank += 1;
                    return Some(member);
                }
                Some(_) => {}
                None => self.members = leaf_from(self.view, self.rank),
            }
        }
        None
    }
}

impl<'a> Iterator for Ascending<'a> {
    type Item = Pair<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Pair<'a>> {
        loop {
            if let Some(pair) = self.next_live()?.shown(self.view.now_ms) {
                return Some(pair);
            }
        }
    }
}

/// Returns the members of a leaf, from the one of this rank on.
#[inline(never)]
fn leaf_from(view: View<'_>, rank: usize) -> Packing<'_> {
    let (page, before) = view.page_at(rank);
    page.packed_from(before)
}
