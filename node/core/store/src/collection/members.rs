//! Changes the members of a collection.
//!
//! A small collection is one leaf, which is stored in the entry of its key. When it outgrows that, it becomes a tree,
//! and a sorted set gets a second tree with its ranks. In a hash, that tree has the fields that expire, and in a stream
//! the pending entries by their consumers. It is derived, and never sent.

use std::{cell::RefCell, mem, ops::Range, time::Duration};

use clock::{Stamp, Time};
use smallvec::SmallVec;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    ending::{self, Expiries},
    leaf::{Leaf, Member, Unpacking},
    order::{Order, Place, Shape, Spot, number_of},
    page::{Marked, PAGE_MEMBERS_MAX, Page},
    patches::Image,
    sealed::Sealed,
    tally::Tally,
    tree::{Node, Summary, purge_page},
    trim::{TRIM, TRIMMABLE},
    view::{Pair, View},
};
use crate::{
    limits::{PACKED_BYTES_MAX, PACKED_MEMBERS_MAX},
    records::Expiry,
    types::stream::{Stream, owner_of},
};

/// The members of a collection, with the removed ones that are not forgotten yet.
#[derive(Debug)]
pub(crate) struct Members {
    pub(super) shape: Shape,
    /// Whether a member may have an expiry, or have lapsed.
    pub(super) has_endings: bool,
    /// The members of a small collection. Only the counts of their summary are true.
    packed: (Page, Summary),
    large: Option<Box<Large>>,
    /// How many items the log of the stripe has. Changed leaves note it.
    pub(crate) touched: u64,
    /// Trees that were replaced.
    pub(crate) garbage: Garbage,
}

/// The members of a large collection.
#[derive(Debug)]
pub(super) struct Large {
    /// All members, by their names.
    pub(super) named: Node,
    /// The live members of a sorted set, in the order of their values. The fields of a hash that expire, with their
    /// expiries as values. The pending entries of a stream, with the numbers of their consumers as values.
    pub(super) ranked: Node,
    pub(super) digest: u64,
    /// No member is earlier.
    oldest: Time,
    /// No member with a tally is earlier.
    oldest_counted: Time,
    /// What the removed members count for, in bytes.
    removed_bytes: usize,
    /// The stamp of the write that has moved the members here from another key. None of them counts as earlier.
    pub(super) lifted: Option<Stamp>,
    sifted: Option<Sifted>,
    /// What readers get of a patched string, unless it has to be built anew.
    pub(super) image: Option<Box<Image>>,
    /// The first members of the sealed pages that have a copy.
    copied: RefCell<Vec<Place>>,
}

/// Sealing stays this far behind an addition, in entries, but at most a 64th of the stream. Feeds and the late entries
/// of other regions then mostly find open pages.
const UNSEALED_MAX: usize = 2_048;
const UNSEALED_SHARE: usize = 64;
/// It looks at this many entries, so it also finds pages that late entries have unsealed.
const SEALING_SPAN: usize = 1_024;
/// A stream that loses its entries sooner is not sealed. That would cost more time than it saves memory.
const SEALED_LIFE_MIN: Duration = Duration::from_secs(1);

impl Large {
    /// Returns all members of a sealed page. See [`Members::drop_copies`].
    #[cold]
    pub(super) fn copy_of<'a>(&self, sealed: &'a Sealed) -> Marked<'a> {
        sealed.copy(|| self.copied.borrow_mut().push(Order::ByName.spot(sealed.first_name(), &[]).into()))
    }

    #[cold]
    fn drop_copies(&mut self) {
        self.copied.take().iter().for_each(|first| self.named.drop_copy(first.spot()));
    }

    /// Seals pages before an entry that was just added to a stream, and whose stamp has this time.
    #[cold]
    fn seal_before(&mut self, spot: Spot<'_>, added: Time) {
        let view = View::of_large(Shape::Stream, self);
        let first = view.rank_of(&[TRIMMABLE]);
        let oldest = view.at(first).and_then(|(name, _)| view.member(name));
        if oldest.is_some_and(|it| added < it.stamp.time.after(SEALED_LIFE_MIN)) && Stream(view).removed() > 0 {
            return;
        }
        let own = self.named.read().ranked_page_of(spot).1;
        let end = own.saturating_sub(((view.len() - first) / UNSEALED_SHARE).min(UNSEALED_MAX));
        // Trims keep changing the first page of entries. It gets only one turn.
        let start = end.saturating_sub(SEALING_SPAN).max(first + PAGE_MEMBERS_MAX).min(end.saturating_sub(1));
        self.named.seal(start..end);
    }

    /// As [`Node::add_run`], for pending entries of a stream.
    fn add_pending(&mut self, names: &[&[u8]], first: Member<'_>, touched: u64) -> usize {
        let value = first.value.unwrap_or_default();
        let Some(owner) = owner_of((&first.name, value)).map(u64::to_be_bytes) else { return 0 };
        let added = &names[..self.named.add_run(Order::ByName, names, first, touched)];
        self.digest = added.iter().fold(self.digest, |sum, name| sum.wrapping_add(digest_of((name, value), None)));
        self.oldest = self.oldest.min(first.stamp.time);
        let (ranked, mut rest) = (Member::plain(first.name, Some(&owner), Stamp::ZERO), added);
        while !rest.is_empty() {
            rest = &rest[self.ranked.add_run(Order::ByValue, rest, ranked, 0).max(1)..];
        }
        added.len()
    }

    /// Removes pending entries from the second tree. Their names ascend.
    fn forget_pending(&mut self, mut pending: Vec<(u64, PendingName)>) {
        pending.sort_by_key(|(owner, _)| *owner);
        let mut rest = &pending[..];
        while let [(number, name), ..] = rest {
            let (spot, mut names) = (Spot { number: *number, name }, rest.iter().map(|(_, name)| &name[..]));
            let count = self.ranked.change(Order::ByValue, spot, |page, summary, _| {
                cut_run((page, summary), Order::ByValue, spot, |(name, _), _| names.next() == Some(name))
            });
            rest = &rest[count.max(1)..];
        }
    }
}

/// A copy of the name of a pending entry.
type PendingName = SmallVec<u8, 48>;

/// The members that will outlast a delete. They are collected in steps while the collection is served as before, and
/// follow its changes.
#[derive(Debug)]
struct Sifted {
    after: Stamp,
    /// Where the next step begins.
    next: Option<Place>,
    kept: Members,
}

impl Sifted {
    fn forget(&mut self, name: &[u8], touched: u64) {
        self.kept.touched = touched;
        self.kept.forget(name);
    }
}

/// Nodes that wait to be freed, so that dropping a large collection takes no time at once.
#[derive(Debug, Default)]
pub(crate) struct Garbage(Vec<Node>);

impl Garbage {
    #[inline]
    pub(crate) fn take_over(&mut self, other: &mut Self) {
        if !other.0.is_empty() {
            self.0.append(&mut other.0);
        }
    }

    fn add(&mut self, large: Large) {
        self.0.extend([large.named, large.ranked]);
        self.add_sifted(large.sifted);
    }

    fn add_sifted(&mut self, sifted: Option<Sifted>) {
        sifted.and_then(|sifted| sifted.kept.large).into_iter().for_each(|large| self.add(*large));
    }

    /// Frees some nodes. Returns whether there are more.
    #[inline]
    pub(crate) fn free(&mut self, nodes_max: usize) -> bool {
        for _ in 0..nodes_max {
            let Some(node) = self.0.pop() else { return false };
            node.free(&mut self.0);
        }
        !self.0.is_empty()
    }
}

/// Returns what a live member adds to the digest of its collection.
pub(super) fn digest_of((name, value): Pair<'_>, expiry: Option<Expiry>) -> u64 {
    seeded_digest(xxh3_64(name), value, expiry)
}

#[inline]
fn seeded_digest(name: u64, value: &[u8], expiry: Option<Expiry>) -> u64 {
    xxh3_64_with_seed(value, name ^ expiry.map_or(0, Expiry::unix_ms))
}

impl Members {
    pub(crate) fn new(shape: Shape) -> Self {
        Self {
            shape,
            has_endings: false,
            packed: Default::default(),
            large: None,
            touched: 0,
            garbage: Garbage::default(),
        }
    }

    /// Returns no members, in a stripe whose log has so many items.
    pub(super) fn touched_at(shape: Shape, touched: u64) -> Self {
        Self { touched, ..Self::new(shape) }
    }

    /// Removes all members without a trace, and takes another shape.
    #[inline]
    pub(crate) fn reset(&mut self, shape: Shape) {
        (self.shape, self.has_endings, self.packed.1) = (shape, false, Summary::default());
        self.packed.0.bytes.clear();
        if let Some(large) = self.large.take() {
            self.garbage.add(*large);
        }
    }

    /// Takes the members of a leaf that was [packed](Self::packed).
    #[inline]
    pub(super) fn unpack(&mut self, shape: Shape, [live, all]: [u8; 2], leaf: Leaf<'_>) {
        self.reset(shape);
        let (page, summary) = &mut self.packed;
        page.bytes.extend_from_slice(leaf.0);
        (summary.live, summary.all) = (live.into(), all.into());
    }

    /// Returns the number of live members, that of all, and their leaf, unless the collection is large.
    #[inline]
    pub(super) fn packed(&self) -> Option<([u8; 2], Leaf<'_>)> {
        let (page, summary) = &self.packed;
        self.large.is_none().then_some(([summary.live as u8, summary.all as u8], Leaf(&page.bytes)))
    }

    #[inline]
    pub(crate) fn view(&self) -> View<'_> {
        match &self.large {
            Some(large) => View::of_large(self.shape, large),
            None => View::of_leaf(self.shape, self.packed.1.live as usize, Leaf(&self.packed.0.bytes)),
        }
    }

    /// Returns the members that readers see at a time.
    #[inline]
    pub(super) fn view_at(&self, now: Time) -> View<'_> {
        if self.has_endings { self.view().at_time(now) } else { self.view() }
    }

    /// Returns when the fields of a hash expire; `None` if none has an expiry, or has lapsed.
    #[inline]
    pub(crate) fn expiries(&self) -> Option<Expiries> {
        self.has_endings.then(|| self.view().expiries().or_else(|| self.lapsed().map(|_| Expiries::NONE)))?
    }

    /// Returns a time after which no removed member has lapsed; `None` if none has.
    #[inline]
    pub(crate) fn lapsed(&self) -> Option<Time> {
        (self.has_endings && self.removed() > 0).then(|| match &self.large {
            Some(large) => Some(large.named.summary.newest),
            None => {
                let removed = Leaf(&self.packed.0.bytes).packed().filter(|packed| packed.value.is_none());
                removed.filter_map(|packed| ending::lapse_in(packed.tally)).max()
            }
        })?
    }

    /// Returns the number of removed members.
    #[inline]
    pub(crate) fn removed(&self) -> usize {
        self.large.as_ref().map_or(&self.packed.1, |large| &large.named.summary).removed()
    }

    /// Returns what the removed members count for in the budget of tombstones, in bytes.
    #[inline]
    pub(crate) fn removed_bytes(&self) -> usize {
        let (page, summary) = &self.packed;
        let in_leaf = || removed_bytes_in(Leaf(&page.bytes), self.removed(), summary.all as usize);
        self.large.as_ref().map_or_else(in_leaf, |large| large.removed_bytes)
    }

    /// Returns the memory of the trees, in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        let of = |large: &Large| large.named.summary.bytes + large.ranked.summary.bytes + size_of::<Large>();
        let sifted = |large: &Large| large.sifted.as_ref().and_then(|it| it.kept.large.as_deref()).map_or(0, of);
        let image = |large: &Large| large.image.as_deref().map_or(0, Image::size);
        self.large.as_deref().map_or(0, |large| of(large) + sifted(large) + image(large))
    }

    /// Frees the copies of sealed pages. They are not counted, so none may outlast the change that has needed it.
    #[inline]
    pub(crate) fn drop_copies(&mut self) {
        let Some(large) = self.large.as_deref_mut().filter(|_| self.shape == Shape::Stream) else { return };
        if !large.copied.get_mut().is_empty() {
            large.drop_copies();
        }
        if let Some(kept) = large.sifted.as_mut().and_then(|sifted| sifted.kept.large.as_mut()) {
            kept.drop_copies();
        }
    }

    /// Returns the memory of the members of a large collection, in bytes.
    pub(super) fn member_bytes(&self) -> usize {
        self.large.as_ref().map_or(0, |large| large.named.summary.bytes)
    }

    /// As [`member_bytes`](Self::member_bytes), by a look at each page.
    #[cfg(test)]
    pub(super) fn measured_bytes(&self) -> usize {
        self.large.as_ref().map_or(0, |large| large.named.measured_bytes())
    }

    /// Takes the present image of a patched string. The collection is large afterwards, since only that has room for one.
    pub(super) fn take_image(&mut self) -> Box<Image> {
        self.enlarge();
        let held = self.large.as_mut().and_then(|large| large.image.take());
        let updated = held.and_then(|mut image| image.update(self.view()).then_some(image));
        updated.unwrap_or_else(|| Box::new(Image::of(self.view())))
    }

    /// Puts back what [`take_image`](Self::take_image) has returned.
    pub(super) fn put_image(&mut self, image: Box<Image>) {
        self.large.as_mut().expect("taking the image has made the collection large").image = Some(image);
    }

    /// Keeps the members in another shape.
    pub(super) fn reshape(&mut self, shape: Shape) {
        let mut kept = Self::touched_at(shape, self.touched);
        self.view().changes(&Place::default(), (Time::ZERO, 0), |members| {
            members.filter(|member| member.value.is_some()).for_each(|member| _ = kept.set(member.without_tally()));
            true
        });
        self.shape = shape;
        self.become_these(kept);
    }

    /// Returns whether there may be a member that was changed up to a time.
    pub(crate) fn has_any_until(&self, time: Time) -> bool {
        match &self.large {
            Some(large) => large.oldest <= time,
            None => Leaf(&self.packed.0.bytes).members().any(|member| member.oldest().time <= time),
        }
    }

    /// Returns a time before which no member with a tally began.
    pub(super) fn oldest_counted(&self) -> Time {
        let counted = Leaf(&self.packed.0.bytes).members().filter(|member| !member.tally.is_empty());
        let of_large = self.large.as_ref().map_or(Time::MAX, |large| large.oldest_counted);
        counted.map(|member| member.oldest().time).fold(of_large, Time::min)
    }

    /// Returns whether there may be a member whose latest change is no later than a time.
    pub(super) fn has_unchanged_since(&self, time: Time) -> bool {
        self.large.is_some() || Leaf(&self.packed.0.bytes).members().any(|member| member.stamp.time <= time)
    }

    /// Returns the latest change that cannot be [parted](Tally::last_across) from a write up to a time.
    pub(super) fn last_across(&self, time: Time) -> Option<Time> {
        let mut last = None;
        self.view().changes(&Place::default(), (time, 0), |members| {
            let across = members.filter(|member| member.oldest().time <= time && time < member.stamp.time);
            last = last.max(across.filter_map(|member| Tally::of(Some(member)).last_across(time)).max());
            true
        });
        last
    }

    /// Returns a bound for the changes of members up to a time.
    pub(super) fn latest_until(&self, time: Time) -> Time {
        let changes = Leaf(&self.packed.0.bytes).members().map(|member| member.stamp.time);
        if self.large.is_some() { time } else { changes.filter(|change| *change <= time).max().unwrap_or_default() }
    }

    /// Keeps only the members that were [changed after](Self::changed_after) a time, if they fit. Returns whether they do.
    pub(super) fn keep_changes(&mut self, time: Time, bytes_max: usize) -> bool {
        if self.shape.is_patched() || self.has_any_until(time) {
            return self.changed_after(time, bytes_max).map(|kept| self.become_these(kept)).is_some();
        }
        // A remainder is evicted again and again, so it is copied only into an entry.
        self.changed_after(time, 0).into_iter().for_each(|kept| self.become_these(kept));
        self.bytes() <= bytes_max
    }

    /// Returns the members that were changed after a time, if they take at most so many bytes beside an entry.
    pub(super) fn changed_after(&self, time: Time, bytes_max: usize) -> Option<Self> {
        let mut kept = Self::touched_at(self.shape, self.touched);
        self.view().changes(&Place::default(), (time, 0), |members| {
            members.filter(|member| member.stamp.time > time).for_each(|member| _ = kept.set(member));
            kept.bytes() <= bytes_max
        });
        (kept.bytes() <= bytes_max).then_some(kept)
    }

    /// Replaces what is known of a member. Returns whether it was live.
    #[inline]
    pub(super) fn set(&mut self, member: Member<'_>) -> bool {
        self.has_endings |= ending::is_in(member.tally);
        (self.shape != Shape::Stream || self.make_way(&member)) && self.replace(&member.name, Some(&member))
    }

    /// Returns a member. Also returns where it lies, if it is a live one of a small hash or set.
    #[inline]
    pub(super) fn find(&self, name: &[u8]) -> (Option<Member<'_>>, Option<Range<usize>>) {
        if self.large.is_some() || !matches!(self.shape, Shape::Hash | Shape::Set) {
            return (self.view().member(name), None);
        }
        let leaf = Leaf(&self.packed.0.bytes);
        let Ok(packed) = leaf.seek(Order::Hashed, name, 0).1 else { return (None, None) };
        (Some(leaf.unpack(&packed)), packed.value.map(|_| packed.span))
    }

    /// As [`set`](Self::set), for a member that was just [found](Self::find). It may need no second search.
    #[inline]
    pub(super) fn set_over(&mut self, member: Member<'_>, found: Option<Range<usize>>) {
        let Some(span) = found else {
            self.set(member);
            return;
        };
        self.has_endings |= ending::is_in(member.tally);
        let (page, summary) = &mut self.packed;
        (summary.all, summary.live) = (summary.all - 1, summary.live - 1);
        page.splice((0, span), 0, Some(&member));
        summary.add(&member);
        if page.bytes.len() > PACKED_BYTES_MAX {
            self.enlarge();
        }
    }

    /// As [`set`](Self::set), for a plain write with the greatest stamp. No trim ends that.
    #[inline]
    pub(super) fn set_latest(&mut self, member: Member<'_>) -> bool {
        let is_trim = self.shape == Shape::Stream && member.name.first() == Some(&TRIM);
        if is_trim { self.set(member) } else { self.replace(&member.name, Some(&member)) }
    }

    /// As [`set_latest`](Self::set_latest), for pending entries of a stream with one value. Their names ascend.
    pub(super) fn set_pending(&mut self, mut names: &[&[u8]], value: &[u8], stamp: Stamp) {
        while let [first, ..] = *names {
            let member = Member::plain(first, Some(value), stamp);
            let large = self.large.as_mut().filter(|large| large.sifted.is_none());
            let added = large.map_or(0, |large| large.add_pending(names, member, self.touched));
            if added == 0 {
                self.set_latest(member);
            }
            names = &names[added.max(1)..];
        }
    }

    /// Forgets the member of a stream with this name, and the live ones after it in its leaf, for as long as `goes`
    /// holds for their names and stamps. Returns how many were forgotten.
    pub(super) fn forget_run(&mut self, first: &[u8], goes: impl Fn(&[u8], Stamp) -> bool) -> usize {
        let (spot, touched) = (Order::ByName.spot(first, &[]), self.touched);
        let lifted = self.large.as_ref().and_then(|large| large.lifted).unwrap_or(Stamp::ZERO);
        let mut sifted = self.large.as_mut().and_then(|large| large.sifted.take());
        let (mut digest, mut pending) = (0_u64, Vec::new());
        let mut cut = |page: &mut Page, summary: &mut Summary| {
            summary.touched = touched;
            cut_run((page, summary), Order::ByName, spot, |(name, value), stamp| {
                let is_cut = goes(name, stamp.max(lifted));
                if is_cut {
                    digest = digest.wrapping_add(digest_of((name, value), None));
                    pending.extend(owner_of((name, value)).map(|owner| (owner, PendingName::from(name))));
                    sifted.iter_mut().for_each(|sifted| sifted.forget(name, touched));
                }
                is_cut
            })
        };
        let Some(large) = &mut self.large else { return cut(&mut self.packed.0, &mut self.packed.1) };
        let count = large.named.change(Order::ByName, spot, |page, summary, _| cut(page, summary));
        (large.digest, large.sifted) = (large.digest.wrapping_sub(digest), sifted);
        large.forget_pending(pending);
        count
    }

    /// Removes a member without a trace. Returns whether it was live.
    #[inline]
    pub(super) fn forget(&mut self, name: &[u8]) -> bool {
        self.replace(name, None)
    }

    /// Returns whether the member was live.
    fn replace(&mut self, name: &[u8], member: Option<&Member<'_>>) -> bool {
        let (order, touched, shape) = (self.shape.order(), self.touched, self.shape);
        let Some(large) = &mut self.large else { return self.replace_packed(name, member) };
        let (spot, seed) = (order.spot(name, &[]), xxh3_64(name));
        // The number of a live member in the second tree, and its digest.
        let look = |value: &[u8], tally: &[u8]| {
            let expiry = ending::expiry_in(tally);
            let number = match shape {
                Shape::SortedSet => Some(number_of(value)),
                Shape::Stream => owner_of((name, value)),
                _ => expiry.map(Expiry::unix_ms),
            };
            (number, seeded_digest(seed, value, expiry))
        };
        let removed = large.named.summary.removed();
        let (before, is_rebuilt) = large.named.change_noting(order, spot, |page, summary, _| {
            summary.touched = touched;
            replace_in((page, summary), order, (name, spot.number), member, look)
        });
        let more_removed = large.named.summary.removed().wrapping_sub(removed);
        large.removed_bytes = large.removed_bytes.wrapping_add(more_removed.wrapping_mul(Member::removed_bytes(name)));
        let value = member.and_then(|member| member.value);
        if is_rebuilt
            && shape == Shape::Stream
            && let Some(added) = member.filter(|_| value.is_some() && name.first() == Some(&TRIMMABLE))
        {
            large.seal_before(spot, added.stamp.time);
        }
        let after = member.zip(value).map(|(member, value)| look(value, member.tally));
        let digest = |it: Option<(_, u64)>| it.map_or(0, |(_, digest)| digest);
        large.digest = large.digest.wrapping_add(digest(after)).wrapping_sub(digest(before));
        if let Some((member, oldest)) = member.map(|member| (member, member.oldest().time)) {
            large.oldest = large.oldest.min(oldest);
            if !member.tally.is_empty() {
                large.oldest_counted = large.oldest_counted.min(oldest);
            }
        }
        let [former, new] = [before, after].map(|it| it.and_then(|(number, _)| number));
        if former != new {
            let mut rank = |number: u64, member| {
                large.ranked.change(Order::ByValue, Spot { number, name }, |page, summary, _| {
                    replace_in((page, summary), Order::ByValue, (name, number), member, |_, _| ())
                });
            };
            let bytes = new.unwrap_or_default().to_be_bytes();
            let ranked = Member::plain(name, if shape == Shape::SortedSet { value } else { Some(&bytes) }, Stamp::ZERO);
            former.into_iter().for_each(|number| rank(number, None));
            new.into_iter().for_each(|number| rank(number, Some(&ranked)));
        }
        large.image.take_if(|image| !image.note(name, before.is_some(), value.is_some()));
        if let Some(sifted) = &mut large.sifted {
            sifted.forget(name, touched);
            member.into_iter().for_each(|member| sifted.kept.set_after(*member, sifted.after));
        }
        before.is_some()
    }

    fn replace_packed(&mut self, name: &[u8], member: Option<&Member<'_>>) -> bool {
        let ((page, summary), order, is_ranked) =
            (&mut self.packed, self.shape.order(), self.shape == Shape::SortedSet);
        let named = (name, order.number_in_leaf(name));
        let before = replace_in((page, summary), order, named, member.filter(|_| !is_ranked), |_, _| ());
        if let Some(member) = member.filter(|_| is_ranked) {
            let ranked = (name, number_of(member.value.unwrap_or_default()));
            replace_in((page, summary), Order::ByValue, ranked, Some(member), |_, _| ());
        }
        if summary.all as usize > PACKED_MEMBERS_MAX || page.bytes.len() > PACKED_BYTES_MAX {
            self.enlarge();
        }
        before.is_some()
    }

    /// Moves the members of a small collection into trees.
    #[cold]
    pub(super) fn enlarge(&mut self) {
        if self.large.is_some() {
            return;
        }
        let ((page, _), [named, ranked]) = (mem::take(&mut self.packed), Default::default());
        self.large = Some(Box::new(Large {
            named,
            ranked,
            digest: 0,
            oldest: Time::MAX,
            oldest_counted: Time::MAX,
            removed_bytes: 0,
            lifted: None,
            sifted: None,
            image: None,
            copied: RefCell::default(),
        }));
        Leaf(&page.bytes).members().for_each(|member| _ = self.set(member));
    }

    /// Makes the members of a large collection count as written with a stamp that none of them exceeds.
    pub(crate) fn lift(&mut self, stamp: Stamp) {
        let large = self.large.as_mut().expect("only large collections are lifted");
        (large.lifted, large.oldest, large.oldest_counted) = (Some(stamp), stamp.time, Time::MAX);
        self.garbage.add_sifted(large.sifted.take());
        if self.shape == Shape::Stream {
            self.forget_trims();
        }
    }

    /// Sets what a member has after a stamp, if anything.
    fn set_after(&mut self, member: Member<'_>, stamp: Stamp) {
        if member.oldest() > stamp {
            self.set(member);
        } else if member.stamp > stamp {
            let mut tally = Tally::of(Some(member));
            tally.clear(stamp);
            tally.write(self.shape).iter().for_each(|written| _ = self.set(written.member(&member.name)));
        }
    }

    /// Keeps only the members that were changed after a stamp. It takes time for those that are not
    /// [sifted](Self::sift) yet, and none for the others.
    pub(super) fn keep_after(&mut self, stamp: Stamp) {
        let sifted = self.large.as_mut().and_then(|large| large.sifted.take_if(|sifted| sifted.after != stamp));
        self.garbage.add_sifted(sifted);
        if self.large.is_none() && self.has_any_until(stamp.time) {
            self.rebuild(|kept, member| kept.set_after(member, stamp));
        }
        self.sift(stamp, usize::MAX);
        if let Some(Sifted { kept, .. }) = self.large.as_mut().and_then(|large| large.sifted.take()) {
            self.become_these(kept);
        }
    }

    /// As [`keep_after`](Self::keep_after), for writes that have not ended and [may come back](Tally::drop_until).
    /// A later member keeps all that began after the `missing` writes, which cannot have ended that.
    pub(super) fn drop_until(&mut self, missing: Stamp, stamp: Stamp) {
        let mut parted = Vec::new();
        self.view().changes(&Place::default(), (stamp.time, 0), |members| {
            for member in members.filter(|member| member.oldest() <= stamp && stamp < member.stamp) {
                let mut tally = Tally::of(Some(member));
                tally.drop_until(missing);
                parted.extend(tally.write(self.shape).map(|written| (member.name.to_vec(), written)));
            }
            true
        });
        self.keep_after(stamp);
        parted.iter().for_each(|(name, written)| _ = self.set(written.member(name)));
    }

    /// Prepares [`keep_after`](Self::keep_after) in a large collection, for about this many members. It changes nothing
    /// that a reader sees. Returns whether there are more.
    pub(crate) fn sift(&mut self, after: Stamp, mut members_max: usize) -> bool {
        let Some(large) = self.large.as_mut().filter(|large| large.oldest <= after.time) else { return false };
        // Of two deletes that take turns, the later one gets the steps of both.
        self.garbage.add_sifted(large.sifted.take_if(|sifted| sifted.after < after));
        let begin = || Sifted { after, next: Some(Place::default()), kept: Self::new(self.shape) };
        let Sifted { after, next, mut kept } = large.sifted.take().unwrap_or_else(begin);
        kept.touched = self.touched;
        let keep = |members: Unpacking<'_>| {
            members_max = members_max.saturating_sub(members.map(|member| kept.set_after(member, after)).count());
            members_max > 0
        };
        let next = next.and_then(|next| View::of_large(self.shape, large).changes(&next, (after.time, 0), keep));
        large.sifted.insert(Sifted { after, next, kept }).next.is_some()
    }

    /// Replaces all members by what `keep` makes of them.
    pub(super) fn rebuild(&mut self, keep: impl Fn(&mut Self, Member<'_>)) {
        let mut kept = Self::touched_at(self.shape, self.touched);
        self.view().changes(&Place::default(), (Time::ZERO, 0), |members| {
            members.for_each(|member| keep(&mut kept, member));
            true
        });
        self.become_these(kept);
    }

    pub(super) fn become_these(&mut self, other: Self) {
        self.reset(self.shape);
        (self.has_endings, self.packed, self.large) = (other.has_endings, other.packed, other.large);
    }

    /// Forgets members that were removed up to a time, in some leaves, after showing them to `look`. Returns
    /// their greatest stamp, and whether more are due.
    pub(super) fn purge(&mut self, until: Time, leaves_max: usize, look: &mut dyn FnMut(Member<'_>)) -> (Stamp, bool) {
        let (order, mut greatest) = (self.shape.order(), Stamp::ZERO);
        let mut note = |member: Member<'_>| {
            greatest = greatest.max(member.stamp);
            look(member);
        };
        let Some(Large { named, removed_bytes, .. }) = self.large.as_deref_mut() else {
            purge_page(&mut self.packed.0, &mut self.packed.1, until, &mut note);
            return (greatest, false);
        };
        let is_due = |root: &Node| root.summary.oldest_removed <= until && root.summary.removed() > 0;
        for _ in 0..leaves_max {
            if is_due(named) {
                named.purge(order, until, &mut |member| {
                    *removed_bytes -= Member::removed_bytes(&member.name);
                    note(member);
                });
            }
        }
        (greatest, is_due(named))
    }
}

/// Returns what the `removed` members among `all` of a leaf count for, in bytes. Short ones count as average ones.
#[inline]
pub(super) fn removed_bytes_in(leaf: Leaf<'_>, removed: usize, all: usize) -> usize {
    match removed {
        0 => 0,
        _ if leaf.0.len() <= all * SHORT_MEMBER_BYTES => leaf.0.len() * removed / all,
        _ => leaf.packed().filter(|packed| packed.value.is_none()).map(|packed| packed.span.len()).sum(),
    }
}

/// It would take longer to measure members of this size than to change one.
const SHORT_MEMBER_BYTES: usize = 64;

/// Puts a member, or nothing, in the place of the one with this name and this number of its spot. Returns what `look`
/// makes of its value and its tally.
#[inline]
fn replace_in<T>(
    (page, summary): (&mut Page, &mut Summary),
    order: Order,
    (name, number): (&[u8], u64),
    member: Option<&Member<'_>>,
    look: impl FnOnce(&[u8], &[u8]) -> T,
) -> Option<T> {
    let (index, found) = page.read().seek(order, name, number);
    let (span, before) = match found {
        Ok(found) => {
            (summary.all, summary.live) = (summary.all - 1, summary.live - u32::from(found.value.is_some()));
            (found.span, found.value.map(|value| look(value, found.tally)))
        }
        Err(_) if member.is_none() => return None,
        Err(offset) => (offset..offset, None),
    };
    page.splice((index, span), number, member);
    member.into_iter().for_each(|member| summary.add(member));
    before
}

/// Removes the member at a spot and those after it, for as long as they are live and `goes` holds. Returns their number.
fn cut_run(
    (page, summary): (&mut Page, &mut Summary),
    order: Order,
    spot: Spot<'_>,
    mut goes: impl FnMut(Pair<'_>, Stamp) -> bool,
) -> usize {
    let (index, Ok(found)) = page.read().seek(order, spot.name, spot.number) else { return 0 };
    let (leaf, mut span, mut count) = (Leaf(&page.bytes), found.span, 0);
    for packed in leaf.packed_from(span.start) {
        if !packed.value.is_some_and(|value| goes((packed.name, value), leaf.unpack(&packed).stamp)) {
            break;
        }
        (span.end, count) = (packed.span.end, count + 1);
    }
    if count > 0 {
        page.cut(index..index + count, span);
        (summary.all, summary.live) = (summary.all - count as u32, summary.live - count as u32);
    }
    count
}
