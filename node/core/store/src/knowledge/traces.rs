//! The [traces](crate::progress::Traces) of a stripe, and the floor that they leave for each key.

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed, time::Duration};

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::Knowledge;
use crate::{
    progress::{Forgotten, Form, Told, Trace, Traces, Untraced},
    records::{Sabotage, bit},
};

/// How often a stripe checks whether its slots still [trace their deletes](Knowledge::traces_deletes).
const TRACED_DELETES_RECHECK: Duration = Duration::from_secs(1);

/// The traces of the slots that have any.
#[derive(Debug, Default)]
pub(super) struct SlotTraces {
    slots: BTreeMap<Slot, Traces>,
    /// Their memory, in bytes.
    pub(super) bytes: usize,
    /// No slot can give up its traces before the frontier has reached this time.
    due: Time,
    /// How often they have changed.
    changes: u64,
}

impl Knowledge {
    /// Returns the traces of a slot, if it has any.
    #[inline]
    pub(crate) fn traces(&self, slot: Slot) -> Option<&Traces> {
        self.traces.slots.get(&slot)
    }

    /// Returns the part of a `floor` of a slot, or of one of its collections, that counts for a write to a key which the
    /// slot `has_had` or not.
    #[inline]
    pub(crate) fn floor_of(&self, slot: Slot, key: &[u8], has_had: bool, floor: Stamp) -> Stamp {
        self.untraced_for(slot, key, u64::MAX).part_of(floor, has_had)
    }

    /// As [`floor_of`](Self::floor_of), for a member without a trace, in a collection of this form.
    pub(crate) fn floor_of_member(&self, slot: Slot, (key, form): (&[u8], Form), has_had: bool, floor: Stamp) -> Stamp {
        let (trace, all) = (Trace::of_key(key), [u64::MAX; 2]);
        let Some(traces) = self.traces(slot).filter(|traces| traces.is_only_changed(trace, form)) else {
            return self.floor_of(slot, key, has_had, floor);
        };
        let ended = traces.end_until(trace, all).map_or(Stamp::ZERO, |until| floor.min(Stamp::last_at(until)));
        self.floor_parts(slot).untraced().of_key(self.list(slot), key).part_of(floor, has_had).max(ended)
    }

    /// Returns the part of a collection's `floor` up to which a removal of this member may be forgotten here.
    pub(crate) fn floor_of_name(&self, slot: Slot, (key, form): (&[u8], Form), name: &[u8], floor: Stamp) -> Stamp {
        let traced = self.traces(slot).and_then(|traces| traces.member_until(key, name, u64::MAX, 0));
        let until = self.settings.frontier().max(traced.unwrap_or_default());
        self.floor_of_member(slot, (key, form), true, floor).max(Stamp::last_at(until).min(floor))
    }

    /// Returns the part of a slot's `floor` that counts for a record with the stamp `write`.
    ///
    /// A write stays: a relay sends the traces of a region for which it does not vouch. They stand for nothing that is
    /// forgotten here, and must not refuse the records that the region itself then sends.
    pub(crate) fn floor_over(&self, slot: Slot, key: &[u8], write: Stamp, floor: Stamp) -> Stamp {
        let later = self.forgotten.origins().filter(|of| self.forgotten_of(slot, *of) >= write.time);
        let writers = later.fold(!self.settings.peers(), |writers, of| writers | bit(of.region()));
        // The string of a forgotten expiry lies under the part that has no traces.
        let until = |traces: &Traces| traces.string_until(key, [writers; 2], write, Time::MAX);
        self.untraced_with(slot, key, writers, until).part_of(floor, self.has_had(slot, write))
    }

    /// Returns the part of a slot's floor that counts for a key. If it has a trace of these `writers`, that is all up
    /// to the time of the trace.
    #[inline]
    pub(crate) fn untraced_for(&self, slot: Slot, key: &[u8], writers: u64) -> Untraced {
        self.untraced_with(slot, key, writers, |traces| traces.key_until(Trace::of_key(key), [writers; 2]))
    }

    /// As [`untraced_for`](Self::untraced_for), where the caller says `until` when the traces count.
    #[inline]
    fn untraced_with(&self, slot: Slot, key: &[u8], writers: u64, until: impl Fn(&Traces) -> Option<Time>) -> Untraced {
        let floor = self.floor_parts(slot);
        let all = Untraced { stamp: Stamp::last_at(Time::MAX), lost: floor.lost(), ..floor.untraced() };
        let Some(traces) = self.traces(slot) else { return all.of_key(self.list(slot), key) };
        let (untraced, key) = (floor.untraced().of_key(self.list(slot), key), Trace::of_key(key));
        let Some(until) = until(traces) else { return untraced };
        // A write stays: a collection that was deleted or has run empty has lost no write. If it counted as lost, the
        // members that arrive later would be hidden, and its next creation would be a remainder.
        let traced = traces.drop_until(key, [writers; 2]).max(traces.loss_until(key)).unwrap_or_default();
        let lost = untraced.lost.max(traced.min(floor.lost()));
        let Untraced { stamp, early, .. } = floor.untraced();
        Untraced { stamp: stamp.max(Stamp::last_at(until)), early: early.max(until), lost, ..all }
    }

    /// Notes that a slot has forgotten these keys or members, which were written up to a stamp.
    pub(crate) fn add_traces(&mut self, slot: Slot, traces: &[Trace], stamp: Stamp) {
        if self.settings.is_sabotaged(Sabotage::DoubtsSlot) {
            self.note_lost(slot, self.floor_parts(slot).lost(), false);
            self.floor_mut(slot).note_untraced(stamp);
            return self.note_untraced_early(slot, stamp.time);
        }
        let are_wrong = self.settings.is_sabotaged(Sabotage::WrongTraces);
        let traces = traces.iter().map(|trace| if are_wrong { trace.with(b"other") } else { *trace });
        self.change_traces(slot, |held| traces.for_each(|trace| held.add(trace, stamp.time)));
        self.shrink_traces();
    }

    /// Takes over all that the original of a mirror has `forgotten` under its `floor`.
    pub(crate) fn copy_forgotten(&mut self, slot: Slot, forgotten: &Forgotten, told: Option<&Told>, floor: Stamp) {
        self.inherit(slot, forgotten, floor.time);
        match told {
            Some(told) => self.copy_traces(slot, told),
            None => self.inherit_untraced(slot, forgotten, floor),
        }
    }

    /// Takes over the traces and the list of the original of a mirror.
    pub(crate) fn copy_traces(&mut self, slot: Slot, told: &Told) {
        self.inherit_list(slot, told);
        if !told.traces.is_empty() {
            self.settings.note_copied_traces();
        }
        self.join_traces(slot, told, u64::MAX);
    }

    /// Takes over another node's traces of the regions of which writes are `missed` here, with one bit for each id.
    /// Returns whether any trace was new.
    ///
    /// A write stays: a relay evicts the changes of two regions, and forgets that. If both took over its traces, each
    /// would take the key for deleted by the other.
    pub(crate) fn inherit_traces(&mut self, slot: Slot, told: &Told, missed: u64) -> bool {
        self.floor_mut(slot).note_untraced(told.untraced.stamp);
        self.join_traces(slot, told, missed)
    }

    fn join_traces(&mut self, slot: Slot, told: &Told, regions: u64) -> bool {
        self.note_untraced_early(slot, told.untraced.early);
        if told.traces.is_empty() {
            return false;
        }
        let is_new = self.change_traces(slot, |held| held.join(&told.traces, regions));
        self.shrink_traces();
        is_new
    }

    /// Gives up or shrinks traces as time passes, and as other stripes add theirs. They stay while fills of their time
    /// are held. Returns whether there were any.
    pub(crate) fn tend_traces(&mut self, is_hold_over: impl Fn(Time) -> bool) -> bool {
        let has_any = !self.traces.slots.is_empty();
        if has_any {
            self.release_traces(is_hold_over);
            self.shrink_traces();
        }
        has_any
    }

    /// Gives up the traces that every region has passed. Only a node that has fallen behind could still use them.
    fn release_traces(&mut self, is_hold_over: impl Fn(Time) -> bool) {
        if self.settings.frontier() < self.traces.due {
            return;
        }
        let slots = self.traces.slots.iter().map(|(slot, traces)| (*slot, traces.latest()));
        let is_passed = |&(slot, time): &(Slot, Time)| {
            is_hold_over(time) && self.is_behind_frontier(slot, time) && !self.traces_deletes(slot)
        };
        let (passed, others): (Vec<_>, Vec<_>) = slots.partition(is_passed);
        for (slot, latest) in passed {
            self.drop_traces(slot);
            for (origin, time) in self.forgotten.of(slot).iter().filter(|(_, time)| *time > Time::ZERO) {
                self.note_passed(slot, Stamp { time: time.min(latest), origin });
            }
            self.note_absent(slot);
        }
        let later = self.settings.frontier().after(TRACED_DELETES_RECHECK);
        let due = |(slot, time)| if self.traces_deletes(slot) { later } else { time };
        self.traces.due = others.into_iter().map(due).min().unwrap_or(Time::MAX);
    }

    /// Gives up the traces of a slot, so that its floor counts for all keys. Returns the time of the latest.
    pub(super) fn drop_traces(&mut self, slot: Slot) -> Time {
        let Some(traces) = self.traces.slots.remove(&slot) else { return Time::ZERO };
        self.floor_mut(slot).note_untraced(Stamp::last_at(traces.latest()));
        self.note_lost(slot, self.floor_parts(slot).lost(), false);
        self.count_traces(traces.bytes(), 0);
        traces.latest()
    }

    /// Lowers the times of all that was forgotten to `limit` at most.
    pub(super) fn lower_traces(&mut self, limit: Time) {
        let later = self.traces.slots.iter().filter(|(_, traces)| traces.latest() > limit);
        for slot in later.map(|(slot, _)| *slot).collect::<Vec<_>>() {
            self.change_traces(slot, |traces| traces.lower_to(limit));
        }
        self.floors.iter_mut().for_each(|floor| floor.lower_untraced(Stamp::last_at(limit)));
        self.traces.due = Time::ZERO;
    }

    /// Makes the largest traces smaller, while all together take more than their share of the budget. Those with spare
    /// bits go first: a small slot saves little with each step, so the largest would soon have no bits left.
    fn shrink_traces(&mut self) {
        let most = self.settings.trace_bytes_max();
        let own_share = self.share_of(most);
        // A stripe with few traces would lose them all for the sake of the others.
        while self.settings.trace_bytes.load(Relaxed) > most && self.traces.bytes > own_share {
            let next = self.traces.slots.iter().max_by_key(|(_, traces)| (traces.has_spare_bits(), traces.bytes()));
            let Some((&slot, _)) = next else { return };
            if !self.change_traces(slot, Traces::coarsen) {
                let latest = self.drop_traces(slot);
                self.note_untraced_early(slot, latest);
            }
        }
    }

    fn change_traces<T>(&mut self, slot: Slot, change: impl FnOnce(&mut Traces) -> T) -> T {
        let first = if self.settings.is_sabotaged(Sabotage::UntimedTraces) { Traces::untimed } else { Traces::default };
        let traces = self.traces.slots.entry(slot).or_insert_with(first);
        let (before, result) = (traces.bytes(), change(traces));
        let after = traces.bytes();
        self.traces.changes += 1;
        traces.version = self.traces.changes;
        self.traces.due = self.traces.due.min(traces.latest());
        self.count_traces(before, after);
        result
    }

    fn count_traces(&mut self, before: usize, after: usize) {
        self.traces.bytes = self.traces.bytes + after - before;
        self.settings.trace_bytes.fetch_add(after.wrapping_sub(before), Relaxed);
    }
}
