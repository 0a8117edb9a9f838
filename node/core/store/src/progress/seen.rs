//! `seen`: what has arrived, per slot and per origin.
//!
//! `seen(slot, origin) = t` says: every record of that slot that `origin` stamped at or before `t` has arrived here, or
//! a record that replaced it. It is the cursor of replication, and it is stored with the data that it describes: a
//! connection that carries records may end at any moment, and the next one reads here where to continue.
//!
//! # The base
//! Each restart creates a new origin, so a list of all origins would grow without bound. Below the list there is a
//! *base*: every record that *any* origin stamped at or before the base has arrived, or a record that replaced it. An
//! unlisted origin is seen up to the base, and a listed one at least that far. When the base rises above the entry of
//! an origin, that origin can leave the list. [`incarnations`](super::incarnations) decides when the base may rise. It
//! starts at zero.
//!
//! [`Seen`] is one such vector. [`SeenTable`] holds the vectors of a stripe's slots, with a [column](super::column) of
//! times for each origin. A heartbeat that advances one origin in every slot costs time in proportion to the number of
//! runs of slots that have seen equally much.

use clock::{Origin, RegionId, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};

use super::column::Column;

/// A vector of "seen up to" times: the base, and one time per listed origin, sorted by origin.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Seen {
    base: Time,
    listed: Vec<(Origin, Time)>,
}

impl Clone for Seen {
    fn clone(&self) -> Self {
        Self { base: self.base, listed: self.listed.clone() }
    }

    /// Keeps the allocation, unlike the derived form. A feed does this for each stripe in each batch.
    fn clone_from(&mut self, source: &Self) {
        self.base = source.base;
        self.listed.clone_from(&source.listed);
    }
}

impl Seen {
    /// Creates a vector in which nothing is seen.
    pub const fn new() -> Self {
        Self { base: Time::ZERO, listed: Vec::new() }
    }

    /// Returns how far `origin` is seen.
    pub fn at(&self, origin: Origin) -> Time {
        self.listed(origin).map_or(self.base, |time| time.max(self.base))
    }

    /// Returns the entry of `origin` in the list, if there is one.
    pub fn listed(&self, origin: Origin) -> Option<Time> {
        self.position(origin).ok().map(|index| self.listed[index].1)
    }

    /// Returns how far every origin is seen.
    pub const fn base(&self) -> Time {
        self.base
    }

    /// Raises the base to `time`; it never goes back.
    pub fn raise_base(&mut self, time: Time) {
        self.base = self.base.max(time);
    }

    /// Raises the entry of `origin` to `time`; it never goes back.
    pub fn advance(&mut self, origin: Origin, time: Time) {
        match self.position(origin) {
            Ok(index) => self.listed[index].1 = self.listed[index].1.max(time),
            Err(index) => self.listed.insert(index, (origin, time)),
        }
    }

    /// As [`advance`](Self::advance), without a search if `origin` is the last one, as on a lone node.
    #[inline(always)]
    pub(crate) fn advance_last(&mut self, origin: Origin, time: Time) {
        match self.listed.last_mut() {
            Some((last, seen)) if *last == origin => *seen = time.max(*seen),
            _ => self.advance(origin, time),
        }
    }

    /// Adds everything that `other` has seen.
    pub fn join(&mut self, other: &Self) {
        self.raise_base(other.base);
        let mut place = 0;
        for (origin, time) in other.iter() {
            place += self.listed[place..].iter().take_while(|(known, _)| *known < origin).count();
            match self.listed.get_mut(place).filter(|(known, _)| *known == origin) {
                Some((_, seen)) => *seen = (*seen).max(time),
                None => self.listed.insert(place, (origin, time)),
            }
        }
    }

    /// Keeps, for each origin, only what both have seen.
    pub fn meet(&mut self, other: &Self) {
        if self.base > Time::ZERO {
            // Origins that only `other` lists are seen here up to the base.
            other.iter().for_each(|(origin, _)| self.advance(origin, Time::ZERO));
        }
        let base = self.base.min(other.base);
        for (origin, time) in &mut self.listed {
            *time = (*time).max(self.base).min(other.at(*origin));
        }
        self.base = base;
        self.listed.retain(|(_, time)| *time > base);
    }

    /// Returns the listed origins and how far each is seen, sorted by origin.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (Origin, Time)> {
        self.listed.iter().copied()
    }

    /// Returns a vector with the same base, and with the times that `change` returns for the list. An origin for which
    /// it returns `None` is not listed.
    #[must_use]
    pub fn with(&self, change: impl Fn(Origin, Time) -> Option<Time>) -> Self {
        let listed = self.iter().filter_map(|(origin, time)| Some((origin, change(origin, time)?))).collect();
        Self { base: self.base, listed }
    }

    /// Returns the list alone, for a reader that does not support a base.
    #[must_use]
    pub fn without_base(self) -> Self {
        Self { base: Time::ZERO, ..self }
    }

    /// Returns whether nothing was seen of any origin.
    pub fn is_empty(&self) -> bool {
        self.base == Time::ZERO && self.iter().all(|(_, time)| time == Time::ZERO)
    }

    fn position(&self, origin: Origin) -> Result<usize, usize> {
        self.listed.binary_search_by_key(&origin, |(origin, _)| *origin)
    }
}

impl FromIterator<(Origin, Time)> for Seen {
    fn from_iter<I: IntoIterator<Item = (Origin, Time)>>(pairs: I) -> Self {
        let pairs = pairs.into_iter();
        let (least, most) = pairs.size_hint();
        let mut seen = Self { base: Time::ZERO, listed: Vec::with_capacity(most.unwrap_or(least)) };
        for (origin, time) in pairs {
            // The pairs usually arrive in order.
            match seen.listed.last() {
                Some((last, _)) if *last >= origin => seen.advance(origin, time),
                _ => seen.listed.push((origin, time)),
            }
        }
        seen
    }
}

/// The `seen` vectors of neighbouring slots.
#[derive(Clone, Debug)]
pub struct SeenTable {
    slots: SlotRange,
    /// How far every origin is seen.
    base: Column,
    /// Sorted by origin. No column is below the base in any slot.
    origins: Vec<(Origin, Column)>,
    /// The number of changes so far.
    version: u64,
}

impl SeenTable {
    /// Creates a table in which nothing is seen in any of `slots`.
    pub fn new(slots: SlotRange) -> Self {
        Self { base: Column::new(slots.count()), slots, origins: Vec::new(), version: 0 }
    }

    /// Returns how far `origin` is seen in `slot`.
    pub fn at(&self, slot: Slot, origin: Origin) -> Time {
        self.said(origin).at(self.index(slot))
    }

    /// Returns how far `origin` is seen, as runs of neighbouring slots that have seen equally much, starting at the
    /// first slot.
    pub fn runs(&self, origin: Origin) -> impl Iterator<Item = (u16, Time)> {
        lengths(self.said(origin).runs(0, self.slots.count()))
    }

    /// Returns how far every origin is seen, in the form of [`runs`](Self::runs).
    pub fn base_runs(&self) -> impl Iterator<Item = (u16, Time)> {
        lengths(self.base.runs(0, self.slots.count()))
    }

    /// Returns how far all these regions, given as one bit for each id, are seen in a slot. Of each region the latest
    /// origin counts: it sends the records of its predecessors before its own watermark.
    pub(crate) fn least_of_regions(&self, slot: Slot, regions: u64) -> Time {
        if regions == 0 {
            return Time::MAX;
        }
        let (index, mut unseen, mut least) = (self.index(slot), regions, Time::MAX);
        for origins in self.origins.chunk_by(|(one, _), (other, _)| one.region() == other.region()) {
            let region = 1 << origins[0].0.region().number();
            if regions & region != 0 {
                unseen &= !region;
                least = least.min(origins.iter().map(|(_, times)| times.at(index)).max().unwrap_or_default());
            }
        }
        if unseen == 0 { least } else { self.base.at(index) }
    }

    /// Returns the vector of one slot.
    pub fn of(&self, slot: Slot) -> Seen {
        let index = self.index(slot);
        let listed = self.origins.iter().map(|(origin, times)| (*origin, times.at(index))).collect();
        Seen { base: self.base.at(index), listed }
    }

    /// Adds what was seen in one slot.
    pub fn join(&mut self, slot: Slot, seen: &Seen) {
        let index = self.index(slot);
        self.raise_base(index, index + 1, seen.base);
        seen.iter().for_each(|(origin, time)| self.raise(origin, index, index + 1, time));
    }

    /// Returns the number of changes so far. While it stays the same, so do the minima.
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Forgets what was seen in one slot.
    pub fn clear(&mut self, slot: Slot) {
        let index = self.index(slot);
        self.version += 1;
        self.base.clear(index);
        self.origins.iter_mut().for_each(|(_, times)| times.clear(index));
    }

    /// Returns the latest time up to `horizon` in the table, of any origin in any slot.
    pub(crate) fn latest_under(&self, horizon: Time) -> Time {
        let columns = self.origins.iter().map(|(_, times)| times).chain([&self.base]);
        columns.map(|times| times.greatest_under(horizon)).max().unwrap_or(Time::ZERO)
    }

    /// Lowers all times to `limit` at most.
    pub(crate) fn lower(&mut self, limit: Time) {
        self.version += 1;
        self.base.lower(limit);
        self.origins.iter_mut().for_each(|(_, times)| times.lower(limit));
    }

    /// Returns the list alone, for a reader that does not support a base.
    #[must_use]
    pub fn without_base(mut self) -> Self {
        self.lower_base(Time::ZERO);
        self
    }

    /// Lowers the base to `limit` at most.
    pub(crate) fn lower_base(&mut self, limit: Time) {
        if self.base.greatest() > limit {
            self.version += 1;
            self.base.lower(limit);
        }
    }

    /// Raises the base to `time` in all of `slots` that are in this table.
    pub fn advance_base(&mut self, slots: &SlotRange, time: Time) {
        let Some(slots) = self.slots.intersection(slots) else { return };
        self.raise_base(self.index(slots.first), self.index(slots.last) + 1, time);
    }

    /// Returns the greatest base of any slot.
    pub(crate) fn base_maximum(&self) -> Time {
        self.base.greatest()
    }

    /// Removes and returns the listed origins that are not seen beyond the base. A slot without a base counts only
    /// if `has_data` accepts its index: the others belong to other shards.
    pub(crate) fn drop_covered(&mut self, has_data: impl Fn(usize) -> bool) -> Vec<(Origin, Column)> {
        if self.base.greatest() == Time::ZERO {
            return Vec::new();
        }
        let base = &self.base;
        let dropped: Vec<_> = self.origins.extract_if(.., |(_, times)| times.is_within(base, &has_data)).collect();
        self.version += u64::from(!dropped.is_empty());
        dropped
    }

    /// Removes an origin from the list, so that it counts as seen up to the base.
    pub(crate) fn unlist(&mut self, origin: Origin) -> Option<Column> {
        let place = self.place(origin).ok()?;
        self.version += 1;
        Some(self.origins.remove(place).1)
    }

    /// Lowers the base to `limit`, and the entries that it may have raised.
    pub(crate) fn lower_base_and_raised(&mut self, limit: Time) {
        let base = self.base.greatest();
        for (_, times) in &mut self.origins {
            times.change_all(|time| if time > base { time } else { time.min(limit) });
        }
        self.lower_base(limit);
    }

    /// Withdraws the base, and the entries that it may have raised.
    pub(crate) fn withdraw_base(&mut self) {
        self.lower_base_and_raised(Time::ZERO);
        self.origins.retain(|(_, times)| times.greatest() > Time::ZERO);
        self.version += 1;
    }

    /// Keeps only these origins in the list, so that all others count as seen up to the base.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(Origin) -> bool) {
        let listed = self.origins.len();
        self.origins.retain(|(origin, _)| is_kept(*origin));
        self.version += u64::from(self.origins.len() < listed);
    }

    /// Merges a column that covers the slots of this table into that of `origin`.
    pub(crate) fn join_column(&mut self, origin: Origin, times: &Column) {
        let slots = self.slots.count();
        let is_news = self.column(origin).join(0, slots, times, 0);
        self.version += u64::from(is_news);
    }

    /// Raises the time of `origin` to `time` in one slot.
    pub(crate) fn advance_slot(&mut self, slot: Slot, origin: Origin, time: Time) {
        let index = self.index(slot);
        self.raise(origin, index, index + 1, time);
    }

    /// Adds what was seen in the slots that both tables have.
    pub fn join_table(&mut self, other: &Self) {
        self.join_range(&other.slots, other);
    }

    /// Adds what was seen in the part of `slots` that both tables have.
    pub fn join_range(&mut self, slots: &SlotRange, other: &Self) {
        let slots = other.slots.intersection(slots).and_then(|slots| self.slots.intersection(&slots));
        let Some(slots) = slots else { return };
        let theirs = other.index(slots.first);
        let (first, end) = (self.index(slots.first), self.index(slots.last) + 1);
        if self.base.join(first, end, &other.base, theirs) {
            self.version += 1;
            self.origins.iter_mut().for_each(|(_, times)| _ = times.join(first, end, &other.base, theirs));
        }
        for (origin, times) in &other.origins {
            let is_news = self.column(*origin).join(first, end, times, theirs);
            self.version += u64::from(is_news);
        }
    }

    /// Raises the time of `origin` to `time` in all of `slots` that are in this table.
    pub fn advance(&mut self, slots: &SlotRange, origin: Origin, time: Time) {
        let Some(slots) = self.slots.intersection(slots) else { return };
        let (first, end) = (self.index(slots.first), self.index(slots.last) + 1);
        self.raise(origin, first, end, time);
    }

    /// As [`advance`](Self::advance), for several runs of slots.
    pub fn advance_all(&mut self, slots: &[SlotRange], origin: Origin, time: Time) {
        slots.iter().for_each(|slots| self.advance(slots, origin, time));
    }

    /// Returns what is seen in every slot: the least time of each origin.
    pub fn minima(&self) -> Seen {
        self.minima_in(&self.slots)
    }

    /// Returns what is seen in every one of `slots` that are in this table.
    pub fn minima_in(&self, slots: &SlotRange) -> Seen {
        let Some(slots) = self.slots.intersection(slots) else { return Seen::new() };
        let (first, end) = (self.index(slots.first), self.index(slots.last) + 1);
        let least = |times: &Column| times.least(first, end).unwrap_or(Time::ZERO);
        let listed = self.origins.iter().map(|(origin, times)| (*origin, least(times))).collect();
        Seen { base: least(&self.base), listed }
    }

    /// Returns how far `origin` is seen in all of `slots` that are in this table; `None` if there are none.
    pub fn least(&self, origin: Origin, slots: &[SlotRange]) -> Option<Time> {
        let column = self.said(origin);
        let mine = slots.iter().filter_map(|slots| self.slots.intersection(slots));
        let least = |slots: SlotRange| {
            let (first, end) = (self.index(slots.first), self.index(slots.last) + 1);
            column.least(first, end).unwrap_or(Time::ZERO)
        };
        mine.map(least).min()
    }

    /// As [`least`](Self::least), for those of the `slots` in which `origin` was heard, and no later one of its region.
    pub(crate) fn least_as_last(&self, origin: Origin, slots: &SlotSet) -> Option<Time> {
        let is_last = |(slots, time): &(SlotRange, Time)| {
            *time > self.base.at(self.index(slots.first))
                && self.least_of(origin.region(), None, slots, Time::ZERO).is_some_and(|latest| latest <= *time)
        };
        let runs = slots.ranges_in(&self.slots).flat_map(|slots| self.runs_in(&slots, origin));
        runs.filter(is_last).map(|(_, time)| time).min()
    }

    /// Returns how far a region is seen in all of `slots` that are in this table; `None` if there are none. `speaker`
    /// is the origin that speaks for them, with its birth. In a slot where the speaker is seen beyond its birth, its
    /// time counts. Elsewhere the latest time of its predecessors counts, or `unseen` if none of them was seen, but not
    /// more than the birth. Without a speaker, all origins of the region count as predecessors.
    pub(crate) fn least_of(
        &self,
        region: RegionId,
        speaker: Option<(Origin, Time)>,
        slots: &SlotRange,
        unseen: Time,
    ) -> Option<Time> {
        let slots = self.slots.intersection(slots)?;
        let (mut start, end) = (self.index(slots.first), self.index(slots.last) + 1);
        let mut before = self.base.clone();
        for (origin, times) in self.origins.iter().filter(|(origin, _)| origin.region() == region) {
            if speaker.is_none_or(|(speaker, _)| *origin != speaker) {
                before.join(start, end, times, start);
            }
        }
        let said = |first, end, before: Time| {
            let Some((speaker, birth)) = speaker else { return Some(before) };
            let Some((_, times)) = self.origins.iter().find(|(known, _)| *known == speaker) else {
                return Some(before.min(birth));
            };
            times.runs(first, end).map(|(_, said)| if said > birth { said } else { before.min(birth) }).min()
        };
        let runs = before.runs(start, end).filter_map(|(end, time)| {
            let before = if time == Time::ZERO { unseen } else { time };
            said(std::mem::replace(&mut start, end), end, before)
        });
        runs.min()
    }

    /// Returns how far `origin` is seen in the slot that has seen most of it.
    pub fn maximum(&self, origin: Origin) -> Time {
        self.said(origin).greatest()
    }

    /// Returns the slots of a range in which more of `origin` is seen here than in `there`.
    pub(crate) fn beyond(&self, there: &Self, origin: Origin, slots: &SlotRange) -> Vec<Slot> {
        let Some(slots) = self.slots.intersection(slots) else { return Vec::new() };
        let Some(here) = self.times(origin) else { return Vec::new() };
        let mut beyond = Vec::new();
        let mut start = self.index(slots.first);
        for (end, time) in here.runs(start, self.index(slots.last) + 1) {
            let run = SlotRange {
                first: self.slots.at(start).unwrap_or(slots.first),
                last: self.slots.at(end - 1).unwrap_or(slots.last),
            };
            there.less(&run, origin, time, &mut beyond);
            start = end;
        }
        beyond
    }

    /// Returns how far `origin` is seen in the part of `slots` that is in this table, as runs of slots that have seen
    /// equally much.
    pub(crate) fn runs_in(
        &self,
        slots: &SlotRange,
        origin: Origin,
    ) -> impl Iterator<Item = (SlotRange, Time)> + use<'_> {
        let slots = self.slots.intersection(slots);
        let mut start = slots.as_ref().map_or(0, |slots| self.index(slots.first));
        let end = slots.map_or(0, |slots| self.index(slots.last) + 1);
        self.said(origin).runs(start, end).filter_map(move |(end, time)| {
            let first = self.slots.at(std::mem::replace(&mut start, end))?;
            Some((SlotRange { first, last: self.slots.at(end - 1)? }, time))
        })
    }

    /// Appends the slots of a range in which `origin` is seen less far than `time`.
    fn less(&self, slots: &SlotRange, origin: Origin, time: Time, out: &mut Vec<Slot>) {
        if self.slots.intersection(slots).as_ref() != Some(slots) {
            return out.extend(slots.iter().filter(|_| time > Time::ZERO));
        }
        let column = self.said(origin);
        let mut start = self.index(slots.first);
        for (end, seen) in column.runs(start, self.index(slots.last) + 1) {
            if seen < time {
                out.extend((start..end).filter_map(|index| self.slots.at(index)));
            }
            start = end;
        }
    }

    /// Returns the listed origins.
    pub fn origins(&self) -> impl Iterator<Item = Origin> {
        self.origins.iter().map(|(origin, _)| *origin)
    }

    /// Returns the slots that the table covers.
    pub const fn slots(&self) -> &SlotRange {
        &self.slots
    }

    fn raise_base(&mut self, first: usize, end: usize, time: Time) {
        if self.base.raise(first, end, time) {
            self.version += 1;
            self.origins.iter_mut().for_each(|(_, times)| _ = times.raise(first, end, time));
        }
    }

    fn raise(&mut self, origin: Origin, first: usize, end: usize, time: Time) {
        let is_news = self.column(origin).raise(first, end, time);
        self.version += u64::from(is_news);
    }

    fn times(&self, origin: Origin) -> Option<&Column> {
        self.place(origin).ok().map(|place| &self.origins[place].1)
    }

    /// Returns the times of an origin: its own column if it is listed, else the base.
    fn said(&self, origin: Origin) -> &Column {
        self.times(origin).unwrap_or(&self.base)
    }

    fn column(&mut self, origin: Origin) -> &mut Column {
        let place = self.place(origin).unwrap_or_else(|place| {
            // A new entry counts as a change even if its times do not: the origin was not listed before.
            self.version += 1;
            self.origins.insert(place, (origin, self.base.clone()));
            place
        });
        &mut self.origins[place].1
    }

    fn place(&self, origin: Origin) -> Result<usize, usize> {
        self.origins.binary_search_by_key(&origin, |(known, _)| *known)
    }

    fn index(&self, slot: Slot) -> usize {
        self.slots.index(slot)
    }
}

/// Converts runs from ends to lengths.
fn lengths(runs: impl Iterator<Item = (usize, Time)>) -> impl Iterator<Item = (u16, Time)> {
    let mut start = 0;
    runs.map(move |(end, time)| {
        // No column is longer than the number of slots.
        let length = (end - std::mem::replace(&mut start, end)) as u16;
        (length, time)
    })
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, Origin, RegionId, Time};
    use node_protocol::slot::{Slot, SlotRange};
    use proptest::prelude::{Strategy, prop_assert_eq, proptest};

    use super::{Seen, SeenTable};

    fn origin(region: u8) -> Origin {
        Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST)
    }

    fn seens() -> impl Strategy<Value = Seen> {
        proptest::collection::vec((1..5_u8, 0..9_u64), 0..6)
            .prop_map(|pairs| pairs.into_iter().map(|(r, t)| (origin(r), Time::from_ntp64(t))).collect())
    }

    proptest! {
        #[test]
        fn join_takes_the_greater_and_meet_the_lesser_time_of_each_origin(a in seens(), b in seens()) {
            let (mut joined, mut met) = (a.clone(), a.clone());
            joined.join(&b);
            met.meet(&b);
            for region in 1..6 {
                let (left, right) = (a.at(origin(region)), b.at(origin(region)));
                prop_assert_eq!(joined.at(origin(region)), left.max(right));
                prop_assert_eq!(met.at(origin(region)), left.min(right));
            }
        }
    }

    proptest! {
        #[test]
        fn joining_a_table_equals_joining_each_of_its_slots(a in seens(), b in seens(), first in 0..9_u16) {
            let theirs = SlotRange::new(first..first + 5).unwrap();
            let mut other = SeenTable::new(theirs.clone());
            other.join(theirs.first, &a);
            other.join(theirs.last, &b);
            let mut whole = SeenTable::new(SlotRange::new(3..10).unwrap());
            whole.advance(&SlotRange::ALL, origin(1), Time::from_ntp64(4));
            let mut one_by_one = whole.clone();
            whole.join_table(&other);
            for slot in theirs.iter().filter(|slot| whole.slots().contains(*slot)) {
                one_by_one.join(slot, &other.of(slot));
            }
            for slot in whole.slots().iter() {
                prop_assert_eq!(whole.of(slot), one_by_one.of(slot));
            }
        }
    }

    #[test]
    fn table_keeps_slots_separate() {
        let slots = SlotRange::new(256..512).unwrap();
        let mut table = SeenTable::new(slots.clone());
        let (first, last) = (slots.first, slots.last);
        table.advance(&SlotRange::ALL, origin(1), Time::from_ntp64(5));
        table.join(first, &[(origin(2), Time::from_ntp64(9)), (origin(1), Time::from_ntp64(3))].into_iter().collect());
        assert_eq!(table.at(first, origin(1)), Time::from_ntp64(5));
        assert_eq!(table.at(first, origin(2)), Time::from_ntp64(9));
        assert_eq!(table.at(last, origin(2)), Time::ZERO);
        assert_eq!(table.minima().at(origin(1)), Time::from_ntp64(5));
        assert_eq!(table.minima().at(origin(2)), Time::ZERO);
        table.advance(&SlotRange { first: Slot::new(0).unwrap(), last: first }, origin(1), Time::from_ntp64(7));
        assert_eq!(table.of(first).at(origin(1)), Time::from_ntp64(7));
        assert_eq!(table.of(last).at(origin(1)), Time::from_ntp64(5));
    }
}
