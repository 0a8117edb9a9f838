//! Placement: which shard should own which slots, and how to get there from the present layout.
//!
//! # The problem
//! Shards have weights. Each should hold its share of the 16,384 slots, so precisely that no primary has over 2 % more.
//! When a shard joins or leaves, hardly more than its share should move. And there should be few runs of consecutive
//! slots with the same owner: the answer to `CLUSTER SLOTS`, which every client reads when it connects and at each
//! redirection, has one row for each run.
//!
//! # The chosen approach
//! This is consistent hashing with virtual nodes and bounded loads, in the form that Redis prescribes: the hash is the
//! CRC16 of the key, *the ring is the slots themselves*, and the virtual nodes of a shard are its runs of consecutive
//! slots. The difference from the textbook is the position of a virtual node on the ring: it is not determined by a
//! hash but chosen to meet the bound.
//! 1. Each shard gets a *quota*: its share, rounded down or up (`quotas`). Shards that already hold more than the
//!    rounded-down share are rounded up first, so rounding never moves a slot that can stay.
//! 2. Only the slots that a shard holds beyond its quota move, and all slots of a shard that leaves. No scheme that
//!    ends with these quotas moves fewer.
//! 3. Slots move in pieces that leave as few runs as possible (`Layout::next_piece`): preferably next to a run of the
//!    receiving shard, whole runs before parts, and parts from an end.
//!
//! When a cluster is founded, no slot has an owner, and the same rules give each shard one run, in the order of their
//! numbers. `redis-cli --cluster create` does the same, and operators expect it.
//!
//! # Rejected alternatives
//! *Hashed virtual nodes.* With `v` of them, the load of a shard deviates from its share by about one part in √v. To
//! stay within 2 %, each shard needs some 2,500: more than there are slots.
//!
//! *Runs of 64 slots hashed onto a ring*, corrected at the end, give some 170 rows for 3 shards and over 250 for 100.
//! Their only advantage is that the layout follows from the set of shards alone. But the region already has one source
//! of truth for its layout, the map, so no node needs to compute it from nothing.
//!
//! Rows in `CLUSTER SLOTS` (a test prints them), for shards of equal weight:
//!
//! | shards | founded | half of them, then the rest at once | grown one by one | founded, then 100 leaves and joins |
//! |---|---|---|---|---|
//! | 3 | 3 | 3 | 3 | 4 |
//! | 10 | 10 | 10 | 30 | 49 |
//! | 100 | 100 | 100 | 3,052 | 799 |
//!
//! The third figure in the last row is the price of moving as few slots as possible: every shard gives slots to each
//! one that joins, and only the slots of two neighbours form one run. To grow to a hundred shards, add many at a time.
//!
//! # Guarantees
//! - No shard is given more than [`share_max`]: its share plus 2 %, or its share rounded up if that is more. (Small
//!   shares may exceed 2 %: three shards of equal weight cannot all have 5,461⅓ of the 16,384 slots, and a share of
//!   half a slot cannot be held to 2 %.)
//! - Nothing moves while each shard is within 2 % of its share, rounded outwards. Moving slots then would cost
//!   transfers and gain nothing.
//! - When a shard joins or leaves, at most its share plus 2 % of the slots moves. If the layout was exact, no more than
//!   its share moves. If the layout was only within the bounds, at most half of the 2 % is added, since each excess in
//!   one shard is a deficit in another.
//!
//! Not considered: the load of individual slots (all count alike), and merging runs that earlier
//! changes have scattered, since that would move slots only to save rows.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, btree_map},
};

use node_protocol::slot::{SLOTS, Slot, SlotSet};

use super::id::ShardId;
use crate::limits::PLACEMENT_EXCESS_PERCENT;

/// A shard that should hold slots, with its weight relative to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// The shard; listed only once.
    pub shard: ShardId,
    /// The weight, in percent of a shard of ordinary size. Zero empties the shard.
    pub weight: u16,
}

/// The wanted owner of each slot, together with the present one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    current: Vec<Option<ShardId>>,
    wanted: Vec<Option<ShardId>>,
}

/// Slots that should move from one owner to one target: what a single `Move` command of the map can begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The slots.
    pub slots: SlotSet,
    /// The present owner.
    pub from: ShardId,
    /// The wanted owner.
    pub to: ShardId,
}

/// Chooses the owner of each slot. `current` returns the present owner, or the target if the slot is already moving.
///
/// A shard that owns slots but has no share is emptied, so a shard leaves by being left out of `shares`. If no shard
/// has a share, everything stays as it is.
pub fn place(shares: &[Share], current: impl Fn(Slot) -> Option<ShardId>) -> Placement {
    let current: Vec<_> = Slot::all().map(current).collect();
    let shares: BTreeMap<ShardId, u16> = shares.iter().map(|share| (share.shard, share.weight)).collect();
    let held = count(&current);
    if is_settled(&shares, &current, &held) {
        return Placement { wanted: current.clone(), current };
    }
    let mut layout = Layout::new(current.clone(), &held, &quotas(&shares, &held));
    while let Some(piece) = layout.next_piece() {
        layout.give(&piece);
    }
    Placement { current, wanted: layout.owners }
}

/// Returns the greatest number of slots that a shard with this weight is given, where `total` is the sum of all
/// weights: its share plus 2 %, or its share rounded up if that is more.
pub fn share_max(weight: u16, total: u64) -> usize {
    let (ceiling, within) = (exact(weight, 100, total), exact(weight, 100 + PLACEMENT_EXCESS_PERCENT, total));
    ceiling.rounded_up().max(within.floor)
}

impl Placement {
    /// Returns the wanted owner of a slot; `None` if no shard has a share.
    pub fn owner(&self, slot: Slot) -> Option<ShardId> {
        self.wanted[usize::from(slot.number())]
    }

    /// Returns the slots that a shard should own.
    pub fn slots(&self, shard: ShardId) -> SlotSet {
        Slot::all().filter(|slot| self.owner(*slot) == Some(shard)).collect()
    }

    /// Returns the necessary moves, by owner and then by target. Slots without an owner are not included: they are
    /// assigned when the cluster is founded.
    pub fn steps(&self) -> Vec<Step> {
        let mut moves: BTreeMap<(ShardId, ShardId), SlotSet> = BTreeMap::new();
        for (slot, (from, to)) in Slot::all().zip(self.current.iter().zip(&self.wanted)) {
            if let (Some(from), Some(to)) = (*from, *to)
                && from != to
            {
                moves.entry((from, to)).or_default().insert(slot);
            }
        }
        moves.into_iter().map(|((from, to), slots)| Step { slots, from, to }).collect()
    }
}

/// A number of slots that need not be whole.
#[derive(Clone, Copy)]
struct Exact {
    floor: usize,
    /// The remainder, in units that are the same for all shards.
    rest: u64,
}

impl Exact {
    fn rounded_up(self) -> usize {
        self.floor + usize::from(self.rest > 0)
    }
}

/// Returns this percentage of the share of a shard with this weight.
fn exact(weight: u16, percent: u64, total: u64) -> Exact {
    let (parts, whole) = (u64::from(SLOTS) * u64::from(weight) * percent, (total * 100).max(1));
    Exact { floor: (parts / whole) as usize, rest: parts % whole }
}

fn total(shares: &BTreeMap<ShardId, u16>) -> u64 {
    shares.values().map(|weight| u64::from(*weight)).sum()
}

fn count(owners: &[Option<ShardId>]) -> BTreeMap<ShardId, usize> {
    let mut held = BTreeMap::new();
    owners.iter().flatten().for_each(|shard| *held.entry(*shard).or_default() += 1);
    held
}

/// Returns whether everything may stay as it is.
fn is_settled(shares: &BTreeMap<ShardId, u16>, owners: &[Option<ShardId>], held: &BTreeMap<ShardId, usize>) -> bool {
    let total = total(shares);
    let is_within = |(shard, weight): (&ShardId, &u16)| {
        let holds = held.get(shard).copied().unwrap_or(0);
        let least = exact(*weight, 100 - PLACEMENT_EXCESS_PERCENT, total).rounded_up();
        (least.min(exact(*weight, 100, total).floor)..=share_max(*weight, total)).contains(&holds)
    };
    let nobody_else = owners.iter().all(|owner| owner.is_some_and(|shard| shares.contains_key(&shard)));
    total == 0 || (nobody_else && shares.iter().all(is_within))
}

/// Returns how many slots each shard should hold: its share, rounded down or up, so that the sum is the number of all
/// slots.
///
/// Shares are rounded up first for shards that already hold so many slots, then for those with the greatest remainder.
fn quotas(shares: &BTreeMap<ShardId, u16>, held: &BTreeMap<ShardId, usize>) -> BTreeMap<ShardId, usize> {
    let total = total(shares);
    let exact = |weight: &u16| exact(*weight, 100, total);
    let mut quotas: BTreeMap<_, _> = shares.iter().map(|(shard, weight)| (*shard, exact(weight).floor)).collect();
    let mut candidates: Vec<_> = shares.iter().filter(|(_, weight)| exact(weight).rest > 0).collect();
    candidates.sort_by_key(|(shard, weight)| {
        let holds = held.get(shard).copied().unwrap_or(0);
        (Reverse(holds > exact(weight).floor), Reverse(exact(weight).rest), **shard)
    });
    let left = usize::from(SLOTS) - quotas.values().sum::<usize>();
    for (shard, _) in candidates.into_iter().take(left) {
        quotas.entry(*shard).and_modify(|quota| *quota += 1);
    }
    quotas
}

/// A layout that is being changed to meet the quotas.
struct Layout {
    owners: Vec<Option<ShardId>>,
    /// How many slots each owner has yet to give. Slots without an owner are all given away.
    surplus: BTreeMap<Option<ShardId>, usize>,
    /// How many slots each shard has yet to receive.
    wants: BTreeMap<ShardId, usize>,
}

/// A run of consecutive slots with the same owner, by index.
#[derive(Clone, Copy)]
struct Run {
    start: usize,
    end: usize,
    owner: Option<ShardId>,
}

/// Consecutive slots that go to another shard.
struct Piece {
    start: usize,
    end: usize,
    from: Option<ShardId>,
    to: ShardId,
    /// How many runs the layout gains by the move.
    gain: i8,
}

impl Layout {
    fn new(owners: Vec<Option<ShardId>>, held: &BTreeMap<ShardId, usize>, quotas: &BTreeMap<ShardId, usize>) -> Self {
        let missing = |more: usize, less: usize| Some(more.saturating_sub(less)).filter(|count| *count > 0);
        let holds = |shard: &ShardId| held.get(shard).copied().unwrap_or(0);
        let quota = |shard: &ShardId| quotas.get(shard).copied().unwrap_or(0);
        let nobodys = owners.iter().filter(|owner| owner.is_none()).count();
        let gives = held.iter().filter_map(|(shard, holds)| Some((Some(*shard), missing(*holds, quota(shard))?)));
        let surplus = gives.chain(missing(nobodys, 0).map(|count| (None, count))).collect();
        let wants = quotas.iter().filter_map(|(shard, quota)| Some((*shard, missing(*quota, holds(shard))?))).collect();
        Self { owners, surplus, wants }
    }

    /// Returns the next piece to move: among all possible ones, the one that adds the fewest runs, then the first in
    /// order. Returns `None` when every quota is met. Each piece uses up a run, a surplus or a want, so there are few.
    fn next_piece(&self) -> Option<Piece> {
        let runs = self.runs();
        let first_taker = *self.wants.first_key_value()?.0;
        let pieces = runs.iter().enumerate().flat_map(|(index, run)| {
            let before = index.checked_sub(1).and_then(|index| runs[index].owner);
            let after = runs.get(index + 1).and_then(|run| run.owner);
            self.pieces(*run, before, after, first_taker)
        });
        pieces.min_by_key(|piece| piece.gain)
    }

    /// Returns the pieces of a run that could go to the neighbouring shards, or to the first shard that wants slots.
    fn pieces(
        &self,
        run: Run,
        before: Option<ShardId>,
        after: Option<ShardId>,
        first_taker: ShardId,
    ) -> impl Iterator<Item = Piece> {
        let surplus = self.surplus.get(&run.owner).copied().unwrap_or(0).min(run.end - run.start);
        // Slots without an owner are taken from the start, so that shards get them in order. Slots of an owner are
        // taken from the end: the owner of the next run may well have to give slots too, and both pieces then form one
        // run.
        let anywhere = (first_taker, run.owner.is_none());
        let takers = [before.map(|shard| (shard, true)), after.map(|shard| (shard, false)), Some(anywhere)];
        takers.into_iter().flatten().filter_map(move |(to, at_start)| {
            let count = surplus.min(self.wants.get(&to).copied().unwrap_or(0));
            let (start, end) = if at_start { (run.start, run.start + count) } else { (run.end - count, run.end) };
            let joins = |is_end: bool, neighbour: Option<ShardId>| i8::from(is_end && neighbour == Some(to));
            let gain = i8::from(count < run.end - run.start)
                - joins(start == run.start, before)
                - joins(end == run.end, after);
            (count > 0).then_some(Piece { start, end, from: run.owner, to, gain })
        })
    }

    fn give(&mut self, piece: &Piece) {
        self.owners[piece.start..piece.end].fill(Some(piece.to));
        let count = piece.end - piece.start;
        reduce(&mut self.surplus, piece.from, count);
        reduce(&mut self.wants, piece.to, count);
    }

    fn runs(&self) -> Vec<Run> {
        let mut start = 0;
        let runs = self.owners.chunk_by(|a, b| a == b).map(|run| {
            let end = start + run.len();
            Run { start: std::mem::replace(&mut start, end), end, owner: run[0] }
        });
        runs.collect()
    }
}

/// Subtracts `count` from the entry of `key`, and removes the entry when it reaches zero.
fn reduce<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K, count: usize) {
    if let btree_map::Entry::Occupied(mut left) = counts.entry(key) {
        *left.get_mut() -= count;
        if *left.get() == 0 {
            left.remove();
        }
    }
}

#[cfg(test)]
#[path = "placement_tests.rs"]
mod tests;
