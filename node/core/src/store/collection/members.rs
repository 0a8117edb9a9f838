//! Changes the members of a collection.
//!
//! A small collection is one leaf, which is stored in the entry of its key. When it outgrows that, it becomes a tree,
//! and a sorted set gets a second tree with its ranks. That tree is derived, and never sent.

use std::mem;

use clock::{Stamp, Time};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    leaf::{self, Leaf, Member},
    order::{Order, Shape, Spot, number_of},
    tally::Tally,
    tree::{Body, Node, Summary},
    view::{Pair, View},
};
use crate::limits::{PACKED_BYTES_MAX, PACKED_MEMBERS_MAX};

/// The members of a collection, with the removed ones that are not forgotten yet.
#[derive(Debug)]
pub(in crate::store) struct Members {
    pub(super) shape: Shape,
    root: Node,
    large: Option<Large>,
    /// How many items the log of the stripe has. Changed leaves note it.
    pub(in crate::store) touched: u64,
    /// Trees that were replaced.
    pub(in crate::store) garbage: Garbage,
}

/// What only a large collection has.
#[derive(Debug)]
struct Large {
    /// The live members of a sorted set, in the order of their values.
    ranked: Node,
    digest: u64,
    /// No member is earlier.
    oldest: Time,
}

/// Nodes that wait to be freed, so that dropping a large collection takes no time at once.
#[derive(Debug, Default)]
pub(in crate::store) struct Garbage(Vec<Node>);

impl Garbage {
    #[inline]
    pub(in crate::store) fn take_over(&mut self, other: &mut Self) {
        if !other.0.is_empty() {
            self.0.append(&mut other.0);
        }
    }

    /// Frees some nodes. Returns whether there are more.
    #[inline]
    pub(in crate::store) fn free(&mut self, nodes_max: usize) -> bool {
        for _ in 0..nodes_max {
            let Some(node) = self.0.pop() else { return false };
            node.free(&mut self.0);
        }
        !self.0.is_empty()
    }
}

/// Returns what a live member adds to the digest of its collection.
pub(super) fn digest_of((name, value): Pair<'_>) -> u64 {
    xxh3_64_with_seed(value, xxh3_64(name))
}

impl Members {
    pub(super) fn new(shape: Shape) -> Self {
        Self { shape, root: Node::default(), large: None, touched: 0, garbage: Garbage::default() }
    }

    /// Removes all members without a trace, and takes another shape.
    pub(in crate::store) fn reset(&mut self, shape: Shape) {
        self.shape = shape;
        match (self.large.take(), &mut self.root.body) {
            (None, Body::Leaf(bytes)) => bytes.clear(),
            (large, _) => {
                self.garbage.0.extend(large.map(|large| large.ranked).into_iter().chain([mem::take(&mut self.root)]))
            }
        }
        self.root.summary = Summary::default();
    }

    /// Takes the members of a leaf that was [packed](Self::packed).
    pub(super) fn unpack(&mut self, shape: Shape, [live, all]: [u8; 2], leaf: Leaf<'_>) {
        self.reset(shape);
        if let Body::Leaf(bytes) = &mut self.root.body {
            bytes.extend_from_slice(leaf.0);
        }
        (self.root.summary.live, self.root.summary.all) = (live.into(), all.into());
    }

    /// Returns the number of live members, that of all, and their leaf, unless the collection is large.
    pub(super) fn packed(&self) -> Option<([u8; 2], Leaf<'_>)> {
        let (None, Body::Leaf(bytes)) = (&self.large, &self.root.body) else { return None };
        Some(([self.root.summary.live as u8, self.root.summary.all as u8], Leaf(bytes)))
    }

    #[inline]
    pub(in crate::store) fn view(&self) -> View<'_> {
        let ranked = self.large.as_ref().filter(|_| self.shape == Shape::SortedSet).map(|large| &large.ranked);
        View {
            shape: self.shape,
            live: self.root.summary.live as usize,
            named: self.root.read(),
            ranked: ranked.unwrap_or(&self.root).read(),
            digest: self.large.as_ref().map(|large| large.digest),
        }
    }

    /// Returns the number of removed members.
    pub(in crate::store) const fn removed(&self) -> usize {
        (self.root.summary.all - self.root.summary.live) as usize
    }

    /// Returns the memory of the trees, in bytes.
    pub(in crate::store) fn bytes(&self) -> usize {
        self.large.as_ref().map_or(0, |large| self.root.summary.bytes + large.ranked.summary.bytes)
    }

    /// Returns whether there may be a member that was changed up to a time.
    pub(in crate::store) fn has_any_until(&self, time: Time) -> bool {
        match &self.large {
            Some(large) => large.oldest <= time,
            None => self.packed().is_some_and(|(_, leaf)| leaf.members().any(|member| member.oldest().time <= time)),
        }
    }

    /// Replaces what is known of a member. Returns whether it was live.
    #[inline]
    pub(super) fn set(&mut self, member: Member<'_>) -> bool {
        self.replace(member.name, Some(member))
    }

    /// Replaces what is known of a member by a tally.
    pub(super) fn set_tally(&mut self, name: &[u8], tally: &Tally<'_>) {
        let written = tally.write(self.shape);
        self.replace(name, written.as_ref().map(|written| written.member(name)));
    }

    /// Removes a member without a trace. Returns whether it was live.
    pub(super) fn forget(&mut self, name: &[u8]) -> bool {
        self.replace(name, None)
    }

    fn replace(&mut self, name: &[u8], member: Option<Member<'_>>) -> bool {
        let (order, touched) = (self.shape.order(), self.touched);
        let Some(large) = &mut self.large else { return self.replace_packed(name, member) };
        let before = self.root.change(order, order.spot(name, &[]), |leaf, summary| {
            summary.touched = touched;
            replace_in(leaf, summary, order, (name, &[]), member, |value| (number_of(value), digest_of((name, value))))
        });
        let value = member.and_then(|member| member.value);
        let added = value.map_or(0, |value| digest_of((name, value)));
        large.digest = large.digest.wrapping_add(added).wrapping_sub(before.map_or(0, |(_, digest)| digest));
        large.oldest = member.map_or(large.oldest, |member| large.oldest.min(member.oldest().time));
        let former = before.map(|(number, _)| number);
        if self.shape == Shape::SortedSet && former != value.map(number_of) {
            let mut rank = |number: u64, member| {
                large.ranked.change(Order::ByValue, Spot { number, name }, |leaf, summary| {
                    replace_in(leaf, summary, Order::ByValue, (name, &number.to_be_bytes()), member, |_| ())
                });
            };
            former.into_iter().for_each(|number| rank(number, None));
            value.into_iter().for_each(|new| rank(number_of(new), Some(Member::plain(name, value, Stamp::ZERO))));
        }
        before.is_some()
    }

    fn replace_packed(&mut self, name: &[u8], member: Option<Member<'_>>) -> bool {
        let (Node { summary, body: Body::Leaf(leaf), .. }, order) = (&mut self.root, self.shape.order()) else {
            unreachable!("a small collection is one leaf")
        };
        let is_ranked = self.shape == Shape::SortedSet;
        let before = replace_in(leaf, summary, order, (name, &[]), member.filter(|_| !is_ranked), |_| ());
        if let Some(member) = member.filter(|_| is_ranked) {
            replace_in(leaf, summary, Order::ByValue, (name, member.value.unwrap_or_default()), Some(member), |_| ());
        }
        if summary.all as usize > PACKED_MEMBERS_MAX || leaf.len() > PACKED_BYTES_MAX {
            let packed = mem::take(leaf);
            self.root = Node::default();
            self.large = Some(Large { ranked: Node::default(), digest: 0, oldest: Time::MAX });
            Leaf(&packed).members().for_each(|member| _ = self.set(member));
        }
        before.is_some()
    }

    /// Keeps only the members that were changed after a stamp. It takes time for those, and not for the others.
    pub(super) fn keep_after(&mut self, stamp: Stamp) {
        let keep = |kept: &mut Self, member: Member<'_>| {
            if member.oldest() > stamp {
                kept.set(member);
            } else if member.stamp > stamp {
                let mut tally = Tally::of(Some(member));
                tally.clear(stamp);
                kept.set_tally(member.name, &tally);
            }
        };
        if self.has_any_until(stamp.time) {
            self.rebuild(stamp.time, keep);
        }
    }

    /// Replaces all members by what `keep` makes of those from a time on.
    pub(super) fn rebuild(&mut self, from: Time, keep: impl Fn(&mut Self, Member<'_>)) {
        let mut kept = Self { touched: self.touched, ..Self::new(self.shape) };
        let keep = |leaf: Leaf<'_>| {
            leaf.members().for_each(|member| keep(&mut kept, member));
            true
        };
        self.root.read().walk(Spot::default(), |summary| summary.newest >= from, keep);
        self.reset(self.shape);
        (self.root, self.large) = (kept.root, kept.large);
    }

    /// Forgets members that were removed up to a time, in some leaves. Returns their greatest stamp, and whether more
    /// are due.
    pub(super) fn purge(&mut self, until: Time, leaves_max: usize) -> (Stamp, bool) {
        let (order, mut greatest) = (self.shape.order(), Stamp::ZERO);
        if self.large.is_none() {
            return (self.root.purge_below(order, until), false);
        }
        let is_due = |root: &Node| root.summary.oldest_removed <= until && root.summary.all > root.summary.live;
        for _ in 0..leaves_max {
            if is_due(&self.root) {
                greatest = greatest.max(self.root.purge(order, until));
            }
        }
        (greatest, is_due(&self.root))
    }
}

/// Puts a member, or nothing, in the place of the one that is `sought`. Returns what `look` makes of its value.
#[inline]
fn replace_in<T>(
    leaf: &mut Vec<u8>,
    summary: &mut Summary,
    order: Order,
    sought: Pair<'_>,
    member: Option<Member<'_>>,
    look: impl FnOnce(&[u8]) -> T,
) -> Option<T> {
    let (span, before) = match Leaf(leaf).seek(order, sought.0, sought.1) {
        Ok(found) => {
            (summary.all, summary.live) = (summary.all - 1, summary.live - u32::from(found.value.is_some()));
            (found.span, found.value.map(look))
        }
        Err(_) if member.is_none() => return None,
        Err(offset) => (offset..offset, None),
    };
    leaf::splice(leaf, span, member);
    member.iter().for_each(|member| summary.add(member));
    before
}
