//! The wire format of `seen`: rows and tables of times.
//!
//! A *row* is one [`Seen`]: pairs of origin and time. A *table* is a [`SeenTable`] of all 16,384 slots: per origin,
//! runs of neighbouring slots that have seen equally much. A region that was connected a moment ago has one run per
//! origin, about 30 bytes. A region whose scan was interrupted has many, since finished and unfinished slots alternate.
//! Only the first case is frequent enough for size to matter.
//!
//! # The base
//! Origins that are not listed count as seen up to a common time, the base. It is sent as an additional pair with the
//! origin number zero, which no origin has. It is omitted if it is zero, and in version 3 of the protocol. Peers of
//! that version treat such origins as unseen, which costs a scan but is safe.
//!
//! # The slots of a row
//! The row of a primary is about the slots that it owns. When slots move, a row can arrive before the claim that names
//! them, so since version 5 a row carries a checksum of its slots, as a pair with the origin number one. See
//! [`SeenRow`]. Since version 6, a pair with the origin number two says how far the primary's replicas have come.
//!
//! Rows and tables are validated when they are read: an invalid origin, a run that extends past the last slot, or too
//! many origins make a message malformed. A missing run reads as "seen up to zero", which costs a scan but is safe.

use clock::{Origin, Time};
use node_protocol::slot::{SlotRange, SlotSet};
use node_store::{Seen, SeenTable};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{limits::ORIGINS_MAX, stream::Malformed};

/// Represents all origins that are not listed.
pub(crate) const BASE: u16 = 0;

/// Marks the pair that holds the checksum of a row's slots. No origin has this number.
const ABOUT: u16 = 1;

/// Marks the pair that holds [`SeenRow::replicated`]. No origin has this number.
const REPLICATED: u16 = 2;

/// The most origins that are accepted in a row or table: all that can exist. A peer of an earlier version never forgets
/// one.
pub(crate) const ORIGINS_READ_MAX: usize = 63 * 1024;

/// Returns whether a peer that speaks this version of the protocol supports the base.
pub(crate) const fn reads_base(version: u16) -> bool {
    version >= 4
}

/// Returns the base as it is sent; `None` if it is zero.
pub(crate) fn sent_base(base: Time) -> Option<u64> {
    (base > Time::ZERO).then_some(base.ntp64())
}

/// What a sender has seen in all its slots, and which slots these are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenRow {
    /// For each origin, the least time over the slots.
    pub seen: Seen,
    /// The sender's replicas may lack what it has seen after this time.
    pub replicated: Time,
    /// The checksum of the slots; `None` if they are all slots, or if the sender's version does not tell.
    about: Option<u32>,
}

impl SeenRow {
    /// Creates the row of a node that owns `slots` (`None` means all).
    pub fn new(seen: Seen, slots: Option<&SlotSet>) -> Self {
        Self { seen, replicated: Time::MAX, about: slots.filter(|slots| **slots != SlotSet::all()).map(checksum) }
    }

    /// Returns whether the row may be taken for a statement about these slots.
    pub fn is_about(&self, slots: &SlotSet) -> bool {
        self.about.is_none_or(|about| about == checksum(slots))
    }

    /// Leaves out what a peer of this version cannot read.
    pub(crate) fn for_version(self, version: u16) -> Self {
        let seen = if reads_base(version) { self.seen } else { self.seen.without_base() };
        let replicated = if version >= 6 { self.replicated } else { Time::MAX };
        Self { seen, replicated, about: self.about.filter(|_| version >= 5) }
    }

    pub(crate) fn to_wire(&self) -> Row {
        let mut row = Row::of(&self.seen);
        row.0.extend((self.replicated < Time::MAX).then_some((REPLICATED, self.replicated.ntp64())));
        row.0.extend(self.about.map(|about| (ABOUT, about.into())));
        row
    }

    /// Reads the row of a batch. Returns `None` if the batch contains no row.
    pub(crate) fn from_wire(mut row: Row) -> Result<Option<Self>, Malformed> {
        let about = row.0.pop_if(|(origin, _)| *origin == ABOUT).map(|(_, about)| about as u32);
        let replicated = row.0.pop_if(|(origin, _)| *origin == REPLICATED);
        let replicated = replicated.map_or(Time::MAX, |(_, time)| Time::from_ntp64(time));
        Ok(row.read()?.map(|seen| Self { seen, replicated, about }))
    }
}

impl From<Seen> for SeenRow {
    fn from(seen: Seen) -> Self {
        Self::new(seen, None)
    }
}

fn checksum(slots: &SlotSet) -> u32 {
    let ends = slots.ranges().iter().flat_map(|run| [run.first, run.last]);
    xxh3_64(&ends.flat_map(|slot| slot.number().to_le_bytes()).collect::<Vec<_>>()) as u32
}

/// A [`Seen`]: pairs of origin bits and NTP64 time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row(Vec<(u16, u64)>);

impl Row {
    pub(crate) fn of(seen: &Seen) -> Self {
        let base = sent_base(seen.base()).map(|base| (BASE, base));
        let listed = seen.iter().map(|(origin, time)| (origin.bits(), time.ntp64()));
        Self(base.into_iter().chain(listed).take(ORIGINS_MAX).collect())
    }

    /// Reads the row. Returns `None` if it is empty, which means that the message contains no row.
    pub(crate) fn read(&self) -> Result<Option<Seen>, Malformed> {
        if self.0.is_empty() {
            return Ok(None);
        }
        if self.0.len() > ORIGINS_READ_MAX {
            return Err(Malformed::TooManyOrigins);
        }
        let (base, listed): (Vec<_>, Vec<_>) = self.0.iter().partition(|(origin, _)| *origin == BASE);
        let listed = listed.into_iter().map(|(origin, time)| Ok((read_origin(origin)?, Time::from_ntp64(time))));
        let mut seen: Seen = listed.collect::<Result<_, Malformed>>()?;
        base.into_iter().for_each(|(_, time)| seen.raise_base(Time::from_ntp64(time)));
        Ok(Some(seen))
    }
}

/// The runs of one origin: its bits, then the length in slots and the NTP64 time of each run, from slot zero.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Column(u16, Vec<(u16, u64)>);

/// A [`SeenTable`] of all slots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Table(Vec<Column>);

impl Table {
    pub(crate) fn of(table: &SeenTable) -> Self {
        let base: Vec<_> = table.base_runs().map(|(length, time)| (length, time.ntp64())).collect();
        let has_base = base.iter().any(|(_, time)| sent_base(Time::from_ntp64(*time)).is_some());
        let base = has_base.then_some(Column(BASE, base));
        let listed = table.origins().map(|origin| Column(origin.bits(), runs(table, origin)));
        Self(base.into_iter().chain(listed).take(ORIGINS_MAX).collect())
    }

    pub(crate) fn read(&self) -> Result<SeenTable, Malformed> {
        if self.0.len() > ORIGINS_READ_MAX {
            return Err(Malformed::TooManyOrigins);
        }
        let mut table = SeenTable::new(SlotRange::ALL);
        for Column(origin, runs) in &self.0 {
            let origin = if *origin == BASE { None } else { Some(read_origin(*origin)?) };
            let mut start = 0_u16;
            for (length, time) in runs {
                let end = start.checked_add(*length).ok_or(Malformed::Slots)?;
                let slots = SlotRange::new(start..end).ok_or(Malformed::Slots)?;
                match origin {
                    Some(origin) => table.advance(&slots, origin, Time::from_ntp64(*time)),
                    None => table.advance_base(&slots, Time::from_ntp64(*time)),
                }
                start = end;
            }
        }
        Ok(table)
    }
}

fn runs(table: &SeenTable, origin: Origin) -> Vec<(u16, u64)> {
    table.runs(origin).map(|(length, time)| (length, time.ntp64())).collect()
}

pub(crate) fn read_origin(bits: u16) -> Result<Origin, Malformed> {
    Origin::from_bits(bits).map_err(|_| Malformed::Origin(bits))
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, Origin, RegionId, Time};
    use node_protocol::slot::{Slot, SlotRange, SlotSet};
    use node_store::{Seen, SeenTable};
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::{Column, Row, SeenRow, Table};
    use crate::stream::Malformed;

    fn origin(region: u8) -> Origin {
        Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST)
    }

    #[test]
    fn a_table_that_agrees_is_one_run_per_origin() {
        let mut table = SeenTable::new(SlotRange::ALL);
        table.advance(&SlotRange::ALL, origin(1), Time::from_ntp64(7));
        assert_eq!(Table::of(&table), Table(vec![Column(origin(1).bits(), vec![(16_384, 7)])]));
    }

    #[test]
    fn runs_past_the_last_slot_and_origins_of_no_region_are_malformed() {
        let runs = |runs| Table(vec![Column(origin(1).bits(), runs)]).read().map(drop);
        assert_eq!(runs(vec![(16_384, 1), (1, 1)]), Err(Malformed::Slots));
        assert_eq!(runs(vec![(u16::MAX, 1)]), Err(Malformed::Slots));
        assert_eq!(runs(vec![(0, 1)]), Err(Malformed::Slots));
        assert_eq!(Table(vec![Column(3, vec![])]).read().map(drop), Err(Malformed::Origin(3)));
        assert_eq!(Row(vec![(3, 1)]).read(), Err(Malformed::Origin(3)));
    }

    #[test]
    fn a_row_says_how_far_replicas_have_come_since_version_6() {
        let seen: Seen = [(origin(1), Time::from_ntp64(9))].into_iter().collect();
        let plain = SeenRow::new(seen, Some(&SlotSet::new()));
        let row = SeenRow { replicated: Time::from_ntp64(7), ..plain.clone() };
        let read = |version| SeenRow::from_wire(row.clone().for_version(version).to_wire()).unwrap().unwrap();
        assert_eq!([5, 6].map(read), [plain, row.clone()]);
    }

    #[test]
    fn an_empty_row_says_nothing() {
        assert_eq!(Row::default().read(), Ok(None));
        assert_eq!(Row::of(&Seen::new()).read(), Ok(None));
    }

    #[test]
    fn a_row_carries_the_base_as_the_pair_of_no_origin() {
        let mut seen: Seen = [(origin(1), Time::from_ntp64(9))].into_iter().collect();
        seen.raise_base(Time::from_ntp64(5));
        let row = Row::of(&seen);
        assert_eq!(row, Row(vec![(0, 5), (origin(1).bits(), 9)]));
        assert_eq!(row.read(), Ok(Some(seen)));
    }

    #[test]
    fn a_row_is_only_about_its_slots_unless_the_peer_is_too_old_to_be_told() {
        let slots = |numbers| {
            let mut slots = SlotSet::new();
            slots.insert_range(&SlotRange::new(numbers).unwrap());
            slots
        };
        let seen: Seen = [(origin(1), Time::from_ntp64(9))].into_iter().collect();
        let row = SeenRow::new(seen.clone(), Some(&slots(0..100)));
        let read = SeenRow::from_wire(row.clone().for_version(5).to_wire()).unwrap().unwrap();
        assert_eq!(read.seen, seen);
        assert_eq!([0..100, 0..101, 1..101].map(|numbers| read.is_about(&slots(numbers))), [true, false, false]);
        assert_eq!(row.for_version(4).to_wire(), Row::of(&seen));
    }

    proptest! {
        #[test]
        fn tables_survive_the_round_trip(
            ends in proptest::collection::vec((0..16_384_u16, 1..4_u8, any::<u64>()), 0..20),
            base in (0..16_384_u16, any::<u64>()),
        ) {
            let mut table = SeenTable::new(SlotRange::ALL);
            table.advance_base(&SlotRange::new(0..base.0 + 1).unwrap(), Time::from_ntp64(base.1));
            for (end, region, time) in ends {
                let slots = SlotRange::new(0..end + 1).unwrap();
                table.advance(&slots, origin(region), Time::from_ntp64(time));
            }
            let back = Table::of(&table).read().unwrap();
            for slot in Slot::all() {
                prop_assert_eq!(back.of(slot), table.of(slot));
            }
        }
    }
}
