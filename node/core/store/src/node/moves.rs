//! What this node remembers of the slots that it has given away or taken, as far as [waits](crate::Wait) and
//! [tokens](crate::Token) need it.
//!
//! Watermarks and reports are about the slots that a node has at that moment. So they say nothing about a write whose
//! slot has left, and an earlier one says nothing about a slot that has come since.

use std::{
    collections::BTreeMap,
    sync::{MutexGuard, PoisonError},
};

use clock::{RegionId, Time};
use node_protocol::slot::SlotSet;

use super::{Store, wait::Reached};
use crate::limits::LENT_SLOTS_AWAITED_MAX;

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Moves {
    /// All slots that this node has given away. Some may have come back.
    pub(super) given: SlotSet,
    /// How often it has given slots away.
    pub(super) gives: u64,
    /// The latest stamp that any of these slots had when it left.
    pub(super) given_newest: Time,
    /// When the last of them left, by the clock of the stamps.
    pub(super) given_at: Time,
    /// The regions that are known to have the given slots as they left.
    pub(super) given_reached: Option<Reached>,
    /// The slots that were given away last and are not dropped yet, and the last frontier that held for them.
    pub(super) lent: (SlotSet, Time),
    /// Watermarks from this time on were made after this node last took slots; zero if it never did.
    pub(super) taken_at: Time,
    /// The slots that the feed to each other region is about, and the time from which all its watermarks are.
    pub(super) fed: BTreeMap<RegionId, (SlotSet, Time)>,
}

impl Store {
    /// Returns how often this node has given slots away.
    pub fn gives(&self) -> u64 {
        self.moves().gives
    }

    /// Returns a frontier that also holds for the slots that have just moved here.
    pub fn frontier_of_owned(&self) -> Time {
        (0..self.stripes()).map(|index| self.lock(index).knowledge.frontier_of_owned()).min().unwrap_or_default()
    }

    /// Returns a frontier that also holds for the slots that this node has offered to another one, and may get back.
    ///
    /// A write stays: the target of a move fails before it answers. The replicas of this node still own the slots. With
    /// the frontier of the other slots they would forget markers, and after a promotion end those values elsewhere.
    pub fn frontier_of_replicas(&self) -> Time {
        self.frontier_of_lent().into_iter().fold(self.settings.frontier(), Time::min)
    }

    /// Returns the last frontier of such slots, if there are any.
    fn frontier_of_lent(&self) -> Option<Time> {
        let ((slots, frontier), given_at) = {
            let moves = self.moves();
            (Some(&moves.lent).filter(|(slots, _)| !slots.is_empty())?.clone(), moves.given_at)
        };
        let is_uncovered = |index| !self.lock(index).knowledge.covered_slots().has_all(&slots);
        let is_awaited = self.settings.frontier() < given_at.after(LENT_SLOTS_AWAITED_MAX);
        (is_awaited && (0..self.stripes()).any(is_uncovered)).then_some(frontier)
    }

    /// Notes the frontier of the node that is giving these slots to this one.
    pub fn note_giver_frontier(&self, slots: &SlotSet, frontier: Time) {
        slots.iter().for_each(|slot| self.lock(self.stripe_of(slot)).knowledge.note_giver_frontier(slot, frontier));
    }

    /// Locks the moves. Lock no stripe meanwhile.
    pub(super) fn moves(&self) -> MutexGuard<'_, Moves> {
        self.moves.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the slots that this node owns.
    pub(crate) fn owned_or_all(&self) -> SlotSet {
        self.owned().map_or_else(SlotSet::all, |owned| (*owned).clone())
    }

    /// Returns the time up to which a watermark has to reach to cover everything that was written to the owned slots,
    /// here or at their former owners.
    pub(super) fn written_until(&self) -> Time {
        let stamped = self.last_stamp();
        stamped.max(self.moves().taken_at)
    }

    /// Notes that all slots except `kept` are about to leave.
    pub(super) fn note_giving(&self, kept: &SlotSet) {
        let Some(owned) = self.owned().filter(|owned| !kept.has_all(owned)) else { return };
        let mut leaving = (*owned).clone();
        leaving.subtract(kept);
        let newest = leaving.iter().map(|slot| {
            let stripe = self.lock(self.stripe_of(slot));
            stripe.table(slot).newest.max(stripe.floor(slot).time)
        });
        let (newest, promised) = (newest.max().unwrap_or_default(), self.promised());
        let lent = self.frontier_of_lent();
        let mut moves = self.moves();
        if lent.is_none() {
            moves.lent = (SlotSet::new(), self.settings.frontier());
        }
        moves.lent.0.add(&leaving);
        moves.given.add(&leaving);
        moves.gives += 1;
        moves.given_newest = moves.given_newest.max(newest);
        (moves.given_at, moves.given_reached) = (promised, None);
        moves.fed.values_mut().for_each(|(slots, _)| slots.subtract(&leaving));
    }

    /// Notes that slots have come.
    pub(super) fn note_taken(&self) {
        let fence = self.fence();
        self.moves().taken_at = fence;
    }

    /// Notes that a feed to another region begins, which is about these slots.
    pub(crate) fn note_fed(&self, region: RegionId, slots: &SlotSet) {
        let is_known = self.moves().fed.get(&region).is_some_and(|(fed, _)| fed.has_all(slots));
        if !is_known {
            let since = if self.moves().taken_at == Time::ZERO { Time::ZERO } else { self.fence() };
            self.moves().fed.insert(region, (slots.clone(), since));
        }
    }

    /// Returns a time that is above all earlier watermarks, and that all later ones reach.
    fn fence(&self) -> Time {
        let fence = self.promised().next();
        self.stamp_above(fence);
        fence
    }

    /// Returns the latest time that any stripe has stamped, or promised to exceed.
    fn promised(&self) -> Time {
        (0..self.stripes()).map(|index| self.lock(index).watermark(Time::ZERO)).max().unwrap_or_default()
    }
}
