//! Reads the members of a collection, by name and by rank.

use std::iter;

use smallvec::SmallVec;

use super::{
    leaf::{Leaf, Member},
    order::{HASH_STEP, Shape, Spot},
    tree::Branching,
};

/// The name and the value of a member.
pub type Pair<'a> = (&'a [u8], &'a [u8]);

/// The members of a collection. Removed ones do not count.
///
/// Ranks begin at zero. In a hash or a set they follow no promised order, and last only until the next change.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    pub(super) shape: Shape,
    pub(super) live: usize,
    /// The tree that finds names.
    pub(super) named: Branching<'a>,
    /// The tree that has the ranks. It is the same, except in a large sorted set.
    pub(super) ranked: Branching<'a>,
    /// The [digest](super::members::digest_of) of a large collection.
    pub(super) digest: Option<u64>,
}

impl<'a> View<'a> {
    /// Returns a view without members.
    pub fn empty(shape: Shape) -> Self {
        Self::of_leaf(shape, 0, Leaf::default())
    }

    pub(super) const fn of_leaf(shape: Shape, live: usize, leaf: Leaf<'a>) -> Self {
        Self { shape, live, named: Branching::Leaf(leaf), ranked: Branching::Leaf(leaf), digest: None }
    }

    /// Returns the shape.
    pub const fn shape(&self) -> Shape {
        self.shape
    }

    /// Returns the number of members.
    pub const fn len(&self) -> usize {
        self.live
    }

    /// Returns whether there are no members.
    pub const fn is_empty(&self) -> bool {
        self.live == 0
    }

    /// Returns whether the members lie in the entry of their key. Those of a hash or a set are then ranked by their
    /// arrival.
    pub const fn is_packed(&self) -> bool {
        self.digest.is_none()
    }

    /// Returns the value of a member.
    #[inline]
    pub fn value(&self, name: &[u8]) -> Option<&'a [u8]> {
        self.leaf_of(name).seek(self.shape.order(), name, &[]).ok()?.value
    }

    /// Returns the member of a rank.
    pub fn at(&self, rank: usize) -> Option<Pair<'a>> {
        let (leaf, before) = self.ranked.leaf_at(rank);
        leaf.live().nth(before)
    }

    /// Returns all members, in the order of their ranks.
    pub fn iter(&self) -> impl Iterator<Item = Pair<'a>> + use<'a> {
        self.ascending(0)
    }

    /// Returns the members from a rank on.
    pub fn ascending(&self, mut rank: usize) -> impl Iterator<Item = Pair<'a>> + use<'a> {
        let (ranked, end, mut members) = (self.ranked, self.live, Leaf::default().live());
        iter::from_fn(move || {
            if rank >= end {
                return None;
            }
            rank += 1;
            members.next().or_else(|| {
                let (leaf, before) = ranked.leaf_at(rank - 1);
                members = leaf.live();
                members.nth(before)
            })
        })
    }

    /// Returns the members below a rank, the last one first.
    pub fn descending(&self, end: usize) -> impl Iterator<Item = Pair<'a>> + use<'a> {
        let (ranked, mut end, mut members) = (self.ranked, end.min(self.live), SmallVec::<[Pair<'a>; 16]>::new());
        iter::from_fn(move || {
            end = end.checked_sub(1)?;
            if members.is_empty() {
                let (leaf, before) = ranked.leaf_at(end);
                members.extend(leaf.live().take(before + 1));
            }
            members.pop()
        })
    }

    /// Returns the number of members of a sorted set for which `is_before` holds, given their value as a
    /// [number](super::number_of) and their name. It has to hold up to some place in their order, and not after that.
    pub fn count_before(&self, is_before: impl Fn(u64, &[u8]) -> bool) -> usize {
        let is_before = |spot: Spot<'_>| is_before(spot.number, spot.name);
        let (leaf, rank) = self.ranked.leaf_after(is_before);
        rank + leaf.live().take_while(|(name, value)| is_before(self.shape.ranking().spot(name, value))).count()
    }

    /// Visits about `count` members of a hash, a set or a sorted set. Returns the cursor of the next call. Zero begins
    /// and ends a scan, which visits every member that is there throughout at least once. A cursor has 53 bits, and
    /// means the same on all nodes.
    pub fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(Pair<'a>)) -> u64 {
        let (from, mut left) = (Spot { number: cursor.saturating_mul(HASH_STEP), name: &[] }, count);
        let visit = |leaf: Leaf<'a>| {
            left = left.saturating_sub(leaf.live().map(&mut visit).count());
            left > 0
        };
        self.named.walk(from, |summary| summary.live > 0, visit).map_or(0, |next| next.number / HASH_STEP)
    }

    /// Returns the latest change of a member, even if it has removed it.
    pub(in crate::store) fn member(&self, name: &[u8]) -> Option<Member<'a>> {
        let leaf = self.leaf_of(name);
        leaf.seek(self.shape.order(), name, &[]).ok().map(|packed| leaf.unpack(&packed))
    }

    /// Returns a number that is the same wherever the members have the same names and values.
    pub(in crate::store) fn digest(&self) -> u64 {
        let sum = || self.iter().fold(0, |sum: u64, pair| sum.wrapping_add(super::members::digest_of(pair)));
        self.digest.unwrap_or_else(sum)
    }

    #[inline]
    fn leaf_of(&self, name: &[u8]) -> Leaf<'a> {
        if let Branching::Leaf(leaf) = self.named {
            return leaf;
        }
        let spot = self.shape.order().spot(name, &[]);
        self.named.leaf_after(|first| first <= spot).0
    }
}
