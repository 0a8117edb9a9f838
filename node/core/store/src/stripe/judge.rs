//! Decides which entries of a [whole slot](super::whole) are in [doubt](crate::progress::doubt), and up to which time.

use std::collections::BTreeSet;

use clock::{RegionId, Stamp, Time};
use node_protocol::slot::Slot;

use super::{
    Stripe,
    whole::{Kept, WholeEnd},
};
use crate::{
    knowledge::Source,
    memory::Entry,
    progress::{Forgotten, Known, Matrix, Seen, Told, Trace, Traces, Write, all_of},
    records::{Kind, Reach, Sabotage, bit, regions_in, regions_of},
};

/// The times up to which entries are in doubt; zero where none is.
#[derive(Clone, Copy)]
pub(super) struct Doubts {
    /// Records of keys with values that reach all regions.
    pub(super) records: Time,
    /// Fills and collections of those keys. Not even an older source has been sent all of them.
    pub(super) fills: Time,
    /// Records and fills of keys with values that reach some regions, or none.
    withheld: Time,
}

/// What the source has forgotten, compared with what this node has seen.
pub(super) struct Judge<'a> {
    /// For the entries that this region has stamped, except shared strings, and for tombstones and markers.
    own: Doubts,
    pub(super) others: Doubts,
    /// The traces of the source, and `[own, others]` for the keys without a trace: first for the keys that may be on
    /// the source's list for absent regions, then for the rest.
    untraced: Option<(&'a Told, [[Doubts; 2]; 2])>,
    /// The regions of which the source has forgotten writes that have not come here, with one bit for each id:
    /// any writes, and those up to its latest confirmed trace.
    pub(super) unseen: [u64; 2],
    /// The same by its traces, which also name the regions that it declines to relay.
    pub(super) behind: [u64; 2],
    /// What the source has forgotten, and what this node has seen of that.
    forgotten: &'a Forgotten,
    pub(super) has: Seen,
    /// The unsent collections that the source has only [changed](super::changed). Only an earlier delete puts
    /// their keys in doubt.
    pub(super) changed: BTreeSet<Box<[u8]>>,
    /// What the source had of each region. A later write is in doubt only because of what was forgotten early.
    known: &'a Known,
    /// Whether keys that never leave their region can be in doubt.
    has_local: bool,
    /// The source may only have evicted values up to this time, so another region may still have them.
    pub(super) lost: Time,
}

impl Judge<'_> {
    /// Returns the time up to which a key is in doubt because of its trace; zero if it is not.
    fn traced_until(&self, key: &[u8]) -> Time {
        let until = if self.changed.contains(key) { Traces::end_until } else { Traces::key_until };
        let until = self.untraced.and_then(|(told, _)| until(&told.traces, Trace::of_key(key), self.unseen));
        until.map_or(Time::ZERO, |until| self.forgotten.doubt_until(until, &self.has))
    }

    /// As [`traced_until`](Self::traced_until), for what this node holds of the key.
    fn entry_until(&self, entry: Entry<'_>) -> Time {
        let told = self.untraced.filter(|_| !(entry.is_collection() || entry.is_fill()));
        let Some((told, _)) = told else { return self.traced_until(entry.key()) };
        // A forgotten expiry with its own kind of trace belongs to a string that has left none.
        let since = if entry.stamp() <= told.untraced.stamp { entry.newest().time } else { Time::MAX };
        let until = told.traces.string_until(entry.key(), self.unseen, entry.stamp(), since);
        until.map_or(Time::ZERO, |until| self.forgotten.doubt_until(until, &self.has))
    }

    /// Returns the time up to which the trace of any write that may be missing here ends the fill of a key.
    ///
    /// Finality: the source deletes a key, a write of a declined region replaces the delete, and the source forgets that
    /// write. The delete counts as seen from now on, so the trace has to end the fill.
    pub(super) fn fill_until(&self, key: &[u8]) -> Time {
        self.untraced.and_then(|(told, _)| told.traces.key_until(Trace::of_key(key), self.behind)).unwrap_or_default()
    }

    /// Returns whether a value with this stamp was replaced in a region that the source declines to relay.
    ///
    /// Finality: as for [a fill](Self::fill_until).
    pub(super) fn is_replaced(&self, key: &[u8], stamp: Stamp) -> bool {
        let Some((told, _)) = self.untraced else { return false };
        regions_in(self.behind[0] & !self.unseen[0]).any(|region| {
            let until = |write| told.traces.exactly_until(Trace::of_key(key), [bit(region); 2], write);
            // A write stays: the source may have evicted this very string.
            let set = until(Write::Set).filter(|_| region != stamp.origin.region());
            set.max(until(Write::Delete))
                .is_some_and(|until| stamp.time <= until && self.has.at(all_of(region)) < until)
        })
    }

    /// Returns what counts for a key apart from its trace, if the source has sent traces.
    fn apart_from_trace(&self, key: &[u8]) -> Option<(&Told, [Doubts; 2])> {
        let (told, doubts) = self.untraced?;
        Some((told, doubts[usize::from(told.untraced_of(key).stamp != told.untraced.stamp)]))
    }

    /// Returns the time up to which the source may have dropped writes to a key. Its slot has `lost` some up to a time.
    pub(super) fn lost_of(&self, key: &[u8], lost: Time) -> Time {
        let Some((told, [_, others])) = self.apart_from_trace(key) else { return lost };
        let of_change = told.traces.loss_until(Trace::of_key(key)).filter(|_| self.changed.contains(key));
        let traced = self.traced_until(key).max(of_change.unwrap_or_default());
        told.untraced_of(key).lost.min(others.fills).max(traced).min(lost)
    }

    /// Returns whether the source has forgotten a key only after all regions had seen it. This node was absent then, or
    /// has lost data. Its doubt is its own: a trace would cost the other regions a key that the source has only evicted.
    pub(super) fn is_settled(&self, key: &[u8]) -> bool {
        self.untraced.is_some_and(|(told, _)| told.untraced.early == Time::ZERO) && self.traced_until(key) == Time::ZERO
    }

    /// Returns the time up to which the source may have ended the writes of a region to a key.
    pub(super) fn limit(&self, key: &[u8], region: RegionId) -> Time {
        if self.traced_until(key) > Time::ZERO { Time::MAX } else { self.limit_without_trace(region) }
    }

    fn limit_without_trace(&self, region: RegionId) -> Time {
        self.known.of(region).max(self.untraced.map_or(Time::ZERO, |(told, _)| told.untraced.early))
    }
}

impl Stripe {
    /// Returns the judge of a slot, of which the source has `kept` these keys.
    pub(super) fn judge<'a>(&self, slot: Slot, kept: &Kept, end: WholeEnd<'a>, matrix: &Matrix) -> Judge<'a> {
        let WholeEnd { source, floor, forgotten, is_exact, seen, .. } = end;
        let doubts_at = |forgotten: &Forgotten, has: &Seen| {
            if self.settings.is_sabotaged(Sabotage::DoubtsAll) {
                return Doubts { records: floor.time, fills: floor.time, withheld: floor.time };
            }
            let (doubt, withheld) = (forgotten.doubt(has), forgotten.doubt_of_withheld(has));
            Doubts { records: if is_exact { doubt } else { floor.time }, fills: doubt, withheld }
        };
        let [has, has_for_own] = self.knowledge.seen_against(slot, forgotten, (source, seen), matrix);
        // Finality: this region is removed before it has heard a new one, which then deletes its keys.
        let was_absent = source == Source::Region && end.told.is_some_and(Told::was_absent);
        let has_for_own = if was_absent { has.clone() } else { has_for_own };
        let untraced = |told: &Told| {
            let parts = [told.untraced, told.untraced.of_unlisted()].map(|part| forgotten.untraced(part));
            parts.map(|part| [&has_for_own, &has].map(|has| doubts_at(&part, has)))
        };
        let unseen = [Time::MAX, end.told.map_or(Time::ZERO, |told| told.traces.confirmed)]
            .map(|until| forgotten.unseen_regions(&has, until));
        let behind = |Told { traces, .. }: &Told| {
            [Time::MAX, traces.confirmed].map(|until| {
                let is_behind = |of: &RegionId| has.at(all_of(*of)) < traces.latest_of(*of).min(until);
                regions_of(regions_in(!bit(self.origin().region())).filter(is_behind).map(all_of))
            })
        };
        Judge {
            others: doubts_at(forgotten, &has),
            own: doubts_at(forgotten, &has_for_own),
            untraced: end.told.map(|told| (told, untraced(told))),
            unseen,
            behind: end.told.map_or([0; 2], behind),
            forgotten,
            changed: self.changed_at_source(slot, kept, end, unseen),
            known: end.had,
            has_local: source != Source::Region,
            lost: if is_exact && source == Source::Region { forgotten.lost } else { Time::ZERO },
            has,
        }
    }

    /// Returns the keys of the collections that the source has only changed and forgotten, by writes of the `unseen`
    /// regions.
    fn changed_at_source(&self, slot: Slot, kept: &Kept, end: WholeEnd<'_>, unseen: [u64; 2]) -> BTreeSet<Box<[u8]>> {
        let told = end.told.filter(|told| told.traces.may_have_members());
        let Some(Told { traces, .. }) = told else { return BTreeSet::new() };
        let is_changed = |entry: &Entry<'_>| {
            let key = Trace::of_key(entry.key());
            let stored = self.stored(*entry).filter(|_| traces.key_until(key, unseen).is_some());
            stored.is_some_and(|stored| traces.is_only_changed(key, stored.head().form(stored.shape())))
        };
        let entries = self.table(slot).handles().map(|handle| Entry::at(&self.heap, handle));
        entries.filter(|entry| !kept.contains(entry.key())).filter(is_changed).map(|entry| entry.key().into()).collect()
    }

    /// Returns the time up to which an entry is in doubt.
    pub(super) fn doubt_of(&self, entry: Entry<'_>, judge: &Judge<'_>) -> Time {
        let (key, all) = (entry.key(), [judge.own, judge.others]);
        let untraced = judge.apart_from_trace(key).map_or(all, |(_, doubts)| doubts);
        let limit = judge.limit_without_trace(entry.stamp().origin.region());
        let traced = self.doubt_among(entry, all, Time::MAX, judge).min(judge.entry_until(entry));
        self.doubt_among(entry, untraced, limit, judge).max(traced)
    }

    /// Returns which of these doubts counts for an entry. The source may have ended the writes of its region up to a
    /// `limit`.
    fn doubt_among(&self, entry: Entry<'_>, [own, others]: [Doubts; 2], limit: Time, judge: &Judge<'_>) -> Time {
        let region = entry.stamp().origin.region();
        // A tombstone or a marker cannot bring anything back, so the milder doubt for this region's own writes applies.
        let is_own = region == self.origin().region() || entry.kind() != Kind::Value && !entry.is_collection();
        let doubts = if is_own { own } else { others };
        match self.prefixes.rule(entry.key()) {
            rule if rule.reach == Reach::Nothing && !judge.has_local => Time::ZERO,
            // The source never gets withheld values or fills. Its deletes may have ended any of them, unless it has
            // never heard their region.
            rule if (rule.is_withheld() || entry.is_fill()) && limit == Time::ZERO => Time::ZERO,
            rule if rule.is_withheld() => doubts.withheld,
            _ if entry.is_fill() || entry.is_collection() => doubts.fills,
            // Finality: the source sends each value that it has had, or its marker, unless something has ended it. So
            // this region's own values get no milder doubt.
            _ if entry.kind() == Kind::Value => others.records.min(limit),
            _ => doubts.records.min(limit),
        }
    }

    /// Returns up to which time the source has had the collection of an entry, if it lacks some writes in doubt.
    pub(super) fn known_part(&self, entry: Entry<'_>, doubt: Time, judge: &Judge<'_>) -> Option<Time> {
        let limit = |write: &Stamp| judge.limit(entry.key(), write.origin.region());
        let writes = self.writes_of(entry);
        let is_partial = writes.iter().any(|write| limit(write) < write.time.min(doubt));
        let has_none = writes.iter().all(|write| limit(write) == Time::ZERO);
        let until = || writes.iter().map(|write| write.time.min(limit(write)).min(doubt)).max().unwrap_or_default();
        (is_partial && (has_none || !self.prefixes.rule(entry.key()).is_withheld())).then(until)
    }
}
