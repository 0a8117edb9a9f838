//! A slot that arrives whole: what the receiver drops because the source did not send it.
//!
//! A source that has forgotten a delete cannot send it. It sends all its keys and its floor instead, and the receiver
//! drops the older values that are missing among them.
//!
//! A [mirror](super::mirror) drops all of those. Any other receiver has values of
//! its own that the source has evicted, or was never allowed to have. So it drops only what is in
//! [doubt](crate::progress::doubt), and nothing at all if it has seen everything that the source has forgotten. What the
//! source has forgotten early concerns only the keys of which it has sent traces. The rest concerns only the writes that
//! it has [had](crate::progress::Known).
//!
//! Keys whose values do not reach all regions are in doubt only if the source has forgotten such a key. Keys that never
//! leave their region are not. If the source may only have evicted a value in doubt, or may never have got it, the
//! receiver asks the other regions for it.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use clock::{Origin, Stamp, Time};
use node_protocol::slot::Slot;

use super::{Stripe, judge::Judge};
use crate::{
    knowledge::Source,
    memory::{Entry, Handle},
    progress::{Forgotten, Known, Matrix, Seen, Told, all_of},
    records::{Address, Kind, Part, Sabotage, regions_of},
};

/// The keys that a source has sent.
pub(crate) type Kept = HashSet<Box<[u8]>>;

/// What has arrived of a slot that is sent whole.
#[derive(Debug, Default)]
pub(crate) struct Whole {
    pub(crate) kept: Kept,
    /// The collections among those of which the source has only a part, and has not said up to when it has lost writes.
    pub(crate) partial: Kept,
    /// The fills that the source has sent. It holds them in spite of all that it has forgotten.
    pub(crate) fills: HashMap<Box<[u8]>, Stamp>,
    /// `None` if the source is too old to say.
    pub(crate) forgotten: Option<Forgotten>,
    /// Whether additions have found no room. The slot will then come again.
    pub(crate) is_incomplete: bool,
}

/// The end of a slot that was sent whole.
#[derive(Clone, Copy)]
pub(crate) struct WholeEnd<'a> {
    pub(crate) source: Source,
    pub(crate) floor: Stamp,
    /// What that floor stands for.
    pub(crate) forgotten: &'a Forgotten,
    /// Whether the source has said so. Otherwise every record under its floor is in doubt.
    pub(crate) is_exact: bool,
    /// What the source has had of each region.
    pub(crate) had: &'a Known,
    /// What the source has seen of the slot.
    pub(crate) seen: &'a Seen,
    /// The names that it has forgotten early, if it has said so.
    pub(crate) told: Option<&'a Told>,
    /// Whether parts of large collections are still to come, and then the end again.
    pub(crate) is_preliminary: bool,
    pub(crate) now: Time,
}

impl Stripe {
    /// Drops what the source of a whole slot has forgotten, as far as this node may lack it.
    pub(crate) fn finish_whole(&mut self, slot: Slot, whole: &Whole, end: WholeEnd<'_>, matrix: &Matrix) {
        if end.source == Source::Original {
            return self.mirror_whole(slot, whole, end);
        }
        let (WholeEnd { source, floor, forgotten, .. }, judge) = (end, self.judge(slot, &whole.kept, end, matrix));
        let (doubts, own) = (judge.others, self.origin().region());
        let is_empty = judge.has.iter().all(|(origin, time)| origin.region() == own || time == Time::ZERO);
        let mut has_changed = self.drop_unsent(slot, &whole.kept, &judge, end);
        has_changed |= judge.behind[0] & !judge.unseen[0] != 0 && self.drop_declined(slot, &whole.kept, &judge);
        has_changed |= self.doubt_collections(slot, whole, &judge, end, forgotten.lost.min(doubts.fills));
        if let Some(told) = end.told.filter(|_| !end.is_preliminary) {
            judge.changed.iter().for_each(|key| self.end_traced_members(slot, key, told, end));
        }
        if doubts.fills > Time::ZERO || judge.behind != [0; 2] {
            // A slot that has started empty got its fills after all that was forgotten behind the frontier, whatever
            // the clocks say. Finality: a delete that was forgotten early may have followed a fill.
            let is_before_fills = |key: &[u8]| is_empty && (end.told.is_none() || judge.is_settled(key));
            let skew = |key: &[u8]| if is_before_fills(key) { Duration::ZERO } else { matrix.forgetting().after };
            has_changed |= self.drop_doubtful_fills(slot, whole, &judge, skew);
        }
        // Finality: this region deletes a key, all regions forget that, and this region starts again empty. Unless it
        // takes over the floor with its refill, it accepts the old value from a region that returns later.
        let is_refilled = is_empty && source == Source::Region && forgotten.latest.at(all_of(own)) > Time::ZERO;
        // A write stays: under the floor, what has found no room would pass for removed. So the floor waits, unless it
        // is early: then a third region may still send what was deleted.
        let may_wait = whole.is_incomplete && forgotten.regions != u64::MAX;
        if (doubts.records > Time::ZERO || is_refilled) && !may_wait {
            let before = self.knowledge.forgotten(slot);
            self.knowledge.inherit(slot, forgotten, floor.time);
            // Finality: a region that gets the source's records through this node has missed the same deletes.
            has_changed |= self.knowledge.forgotten(slot) != before;
            match end.told {
                Some(told) => has_changed |= self.knowledge.inherit_traces(slot, told, judge.unseen[0]),
                None => self.knowledge.inherit_untraced(slot, forgotten, floor),
            }
            has_changed |= self.inherit_floor(slot, floor);
        }
        if has_changed {
            // Agreement: mirrors, and the regions that this node relays to, have to drop the same records.
            self.log_reset(slot);
        }
    }

    /// Raises the floor of a slot to that of its source. Returns whether that is higher.
    pub(super) fn inherit_floor(&mut self, slot: Slot, floor: Stamp) -> bool {
        let table = self.table_mut(slot);
        let is_higher = floor > table.floor;
        if is_higher {
            table.raise_floor(floor);
            table.newest = table.newest.max(floor.time);
            // The source may have forgotten records before all regions had seen them.
            table.has_early_drops = true;
        }
        is_higher
    }

    /// Notes that the source of a whole slot may have dropped values up to a time, which have not come here.
    pub(super) fn note_lost_at_source(&mut self, slot: Slot, end: WholeEnd<'_>, lost: Time) {
        self.knowledge.note_lost(slot, lost, true);
        self.knowledge.note_lost(slot, end.told.map_or(lost, |told| told.untraced.lost.min(lost)), false);
    }

    /// Takes over the traces of members from a source whose scan of a slot goes on.
    ///
    /// Finality: a copy raises `gone`, and a third region sends a removed member before the scan ends. Only the traces
    /// show that the member was removed.
    pub(crate) fn take_member_traces(&mut self, slot: Slot, told: &Told) {
        if told.traces.may_have_members() && self.knowledge.inherit_traces(slot, told, 0) {
            self.log_reset(slot);
        }
    }

    /// Takes over the traces of a source that has sent a slot, unless all that they stand for has come here. Call it
    /// before the slot has `seen` what the source has.
    pub(crate) fn finish_traces(&mut self, slot: Slot, told: &Told, source: Source, seen: &Seen) {
        self.knowledge.inherit_absent(slot, &told.known, source == Source::Original);
        if source == Source::Original {
            return self.knowledge.copy_traces(slot, told);
        }
        let has_missed = |(origin, time): (Origin, Time)| {
            origin != self.origin() && self.seen().at(slot, origin) < time.min(told.early_until(origin.region()))
        };
        let missed = regions_of(seen.iter().filter(|it| has_missed(*it)).map(|(origin, _)| origin));
        if missed != 0 && self.knowledge.inherit_traces(slot, told, missed) {
            self.log_reset(slot);
        }
    }

    /// Drops the records in doubt that the source did not send. Returns whether there were any.
    fn drop_unsent(&mut self, slot: Slot, kept: &Kept, judge: &Judge<'_>, end: WholeEnd<'_>) -> bool {
        // A write stays: a hidden collection without members under the floor holds nothing that may be deleted.
        // Dropping it would leave a trace, which puts the key in doubt in the regions that have all of it.
        let is_awaited = |entry: Entry<'_>| {
            entry.kind() == Kind::Evicted && self.stored(entry).is_some_and(|it| !it.has_any_until(end.floor.time))
        };
        let is_gone = |entry: Entry<'_>| {
            entry.stamp() <= end.floor
                && entry.stamp().time <= self.doubt_of(entry, judge)
                && !(entry.is_partial() || entry.is_fill() || kept.contains(entry.key()))
                && self.known_part(entry, Time::MAX, judge).is_none()
                && !is_awaited(entry)
        };
        let gone = self.handles_where(slot, is_gone);
        for handle in &gone {
            let entry = Entry::at(&self.heap, *handle);
            if !self.is_flushed(slot, entry) {
                self.counters.dropped_in_doubt += u64::from(entry.kind() == Kind::Value);
                let (stamp, is_withheld) = (entry.stamp(), self.prefixes.rule(entry.key()).is_withheld());
                let may_be_evicted = stamp.time <= judge.lost && !is_withheld;
                let may_live_on =
                    entry.kind() != Kind::Tombstone && (may_be_evicted || self.is_listed_for(entry.key(), end));
                let (writes, asked) = (self.writes_of(entry), may_live_on.then(|| entry.key().to_vec()));
                // Finality: this node drops the record, and a third region still holds an older value of the key. That
                // region may have seen all that the source has forgotten, so it needs a trace from here.
                if is_withheld || end.source != Source::Region || !judge.is_settled(entry.key()) {
                    // The trace is unconfirmed: other regions may still hold the record, whatever they have reported.
                    let traces = self.traces_of(entry, false);
                    self.knowledge.note_lost(slot, stamp.time, true);
                    self.knowledge.add_traces(slot, &traces, stamp);
                    writes
                        .into_iter()
                        .chain([stamp])
                        .for_each(|it| self.knowledge.note_forgotten(slot, it, is_withheld, true));
                }
                asked.into_iter().for_each(|key| self.ask_for(slot, &key, stamp, end.now));
            }
        }
        self.remove_lives(slot, &gone, end.floor);
        !gone.is_empty()
    }

    /// Drops the unsent values that a declined region [has replaced](Judge::is_replaced). Returns whether it drops any.
    fn drop_declined(&mut self, slot: Slot, kept: &Kept, judge: &Judge<'_>) -> bool {
        let is_value = |entry: Entry<'_>| entry.kind() == Kind::Value && !entry.is_fill();
        let gone = self.handles_where(slot, |entry| {
            is_value(entry) && !kept.contains(entry.key()) && judge.is_replaced(entry.key(), entry.stamp())
        });
        self.counters.dropped_in_doubt += gone.len() as u64;
        gone.iter().for_each(|handle| self.drop_value(Address { slot, hash: self.hash_of(*handle) }, *handle));
        !gone.is_empty()
    }

    /// Removes entries. A part above the source's `floor` stays: this node has seen it, and may have to pass it on.
    pub(super) fn remove_lives(&mut self, slot: Slot, handles: &[Handle], floor: Stamp) {
        let mut with_parts = Vec::new();
        for handle in handles {
            let (hash, entry) = (self.hash_of(*handle), Entry::at(&self.heap, *handle));
            match entry.part().filter(|part| part.stamp > floor) {
                Some(part) => with_parts.push((hash, part.key.to_vec(), Part { key: &[], ..part })),
                None => self.remove(slot, hash, *handle),
            }
        }
        // A new marker may push others out of the graveyard, so handles do not last.
        for (hash, key, part) in with_parts {
            let at = Address { slot, hash };
            if let Some(handle) = self.find(at, &key)
                && self.keep_part(at, Some(handle), &Part { key: &key, ..part }).is_err()
            {
                self.forget(slot, handle);
            }
        }
    }

    /// Returns whether a rule lists this region for a key, so that another listed one may have what the source lacks.
    ///
    /// A write stays: a listed region is sending a slot, and one that is not listed sends it whole meanwhile. The
    /// values of the first are in doubt, since its `seen` has not arrived yet.
    pub(super) fn is_listed_for(&self, key: &[u8], end: WholeEnd<'_>) -> bool {
        end.source == Source::Region && self.prefixes.rule(key).lists(self.origin().region())
    }

    /// Deals with the remaining collections that the source did not send. It has `lost` some up to this time, which
    /// have not come here. Returns whether any has changed.
    fn doubt_collections(
        &mut self,
        slot: Slot,
        whole: &Whole,
        judge: &Judge<'_>,
        end: WholeEnd<'_>,
        lost: Time,
    ) -> bool {
        self.note_lost_at_source(slot, end, lost);
        let is_unsent = |key: &[u8]| !whole.kept.contains(key) || whole.partial.contains(key);
        let unsent = self.handles_where(slot, |entry| entry.is_collection() && is_unsent(entry.key()));
        let doubtful = unsent.into_iter().map(|handle| Entry::at(&self.heap, handle)).filter_map(|entry| {
            // A write stays: a key that the source holds has brought its own floor. The slot's is about other keys.
            let floor = if whole.partial.contains(entry.key()) { Time::ZERO } else { end.floor.time };
            let doubt = self.doubt_of(entry, judge).min(floor);
            let is_shared = self.prefixes.rule(entry.key()).is_everywhere();
            let lost = judge.lost_of(entry.key(), lost);
            let part = self.known_part(entry, doubt, judge);
            let has_write_until = |until: Time| {
                let is_doubted = |term: Stamp| term.time <= judge.limit(entry.key(), term.origin.region()).min(until);
                self.stored(entry).is_some_and(|it| it.has_term(is_doubted))
            };
            let is_held = |until: &Time| *until > Time::ZERO && (lost == Time::ZERO || has_write_until(*until));
            let doubt = if part.is_some_and(|until| !is_held(&until)) { Time::ZERO } else { doubt };
            let part = part.filter(is_held);
            // A write stays: a string that the source has forgotten may be the base of this counter, and a third region
            // may still hold it.
            let lost = if self.string_in(entry).is_some() && part.is_none() { lost.max(doubt) } else { lost };
            let lost = if is_shared { lost } else { Time::ZERO };
            // Agreement: the source has evicted writes that will count as seen here. They may belong to this
            // collection, even if nothing of it is in doubt.
            let may_lack = lost > Time::ZERO && end.source == Source::Region;
            (doubt > Time::ZERO || may_lack).then(|| (entry.key().to_vec(), doubt, lost, part))
        });
        let doubtful: Vec<_> = doubtful.collect();
        let mut has_changed = false;
        for (key, doubt, lost, part) in doubtful {
            if let Some(until) = part {
                self.doubt_part(self.address(slot, &key), &key, end, (end.had, until), lost > Time::ZERO);
            }
            // A write stays: a region deletes a key, adds to it, and evicts it. Traces say what those writes ended.
            let until = if judge.changed.contains(&key[..]) { doubt } else { doubt.max(lost) };
            has_changed |= part.is_some() || self.doubt_collection(slot, &key, end, [doubt, until], lost);
        }
        has_changed
    }

    /// Voids the tokens of a slot, and drops the unsent fills that may stem from a miss before the hold of a forgotten
    /// delete was over, by clocks that differ by up to the `skew` for their key. Returns whether there were any.
    fn drop_doubtful_fills(
        &mut self,
        slot: Slot,
        whole: &Whole,
        judge: &Judge<'_>,
        skew: impl Fn(&[u8]) -> Duration,
    ) -> bool {
        if !self.fills.are_used() || self.settings.is_sabotaged(Sabotage::FillsSurviveResets) {
            return false;
        }
        self.fills.tokens.void_slot(slot);
        let is_doubted = |entry: Entry<'_>| {
            let doubt = self.doubt_of(entry, judge).max(judge.fill_until(entry.key()));
            let hold = self.prefixes.rule(entry.key()).hold;
            doubt > Time::ZERO && entry.missed() <= doubt.after(hold + skew(entry.key()))
        };
        let is_sent = |entry: Entry<'_>| whole.fills.get(entry.key()) == Some(&entry.stamp());
        let gone = self.handles_where(slot, |entry| entry.is_fill() && is_doubted(entry) && !is_sent(entry));
        self.counters.dropped_in_doubt += gone.len() as u64;
        gone.iter().for_each(|handle| self.drop_fill(Address { slot, hash: self.hash_of(*handle) }, *handle));
        !gone.is_empty()
    }

    /// Drops the fills that the former owner of a slot no longer has, and voids the tokens. Later fills stay.
    pub(crate) fn drop_unsent_fills(&mut self, slot: Slot, whole: &Whole) {
        self.fills.tokens.void_slot(slot);
        let gone = self.handles_where(slot, |entry| {
            let stamp = entry.stamp();
            entry.is_fill() && stamp.origin != self.origin() && whole.fills.get(entry.key()) != Some(&stamp)
        });
        gone.iter().for_each(|handle| self.drop_fill(Address { slot, hash: self.hash_of(*handle) }, *handle));
    }

    /// Returns the entries of a slot that meet a condition.
    pub(super) fn handles_where(&self, slot: Slot, condition: impl Fn(Entry<'_>) -> bool) -> Vec<Handle> {
        self.table(slot).handles().filter(|handle| condition(Entry::at(&self.heap, *handle))).collect()
    }
}
