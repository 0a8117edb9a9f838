//! Digests: how two regions find out whether they hold the same data, without sending it.
//!
//! The digest of a set of records is the wrapping 128-bit sum of the hash of each record, and their number. A sum does
//! not depend on an order, which is necessary because the tables of two nodes have different orders: their hash
//! functions have different seeds. Sums can also be added. So a slot can be summed in several steps, a range that two
//! nodes share is the sum of both, and nothing has to be kept up to date while clients write. Two sets that differ have
//! the same digest with a probability of 1 in 2^128, unless an attacker chooses values for that purpose; such an
//! attacker could write to the store anyway.
//!
//! # What counts
//! A digest covers what a reader could see at a given instant: values that have not expired by then, each with its key,
//! stamp, expiry and bytes. Tombstones, markers and floors are internal to a region, and differ between regions that
//! agree. The instant is an argument, the same for all regions. Each node expires values by its own clock and sweeps
//! them at any time, so the caller names an instant somewhat *ahead* of all clocks. Values that expire before it are
//! left out everywhere, swept or not, and so are such fields of a hash.
//!
//! Stamps can be left out, too. Regions that agree may have different stamps for a collection: one of them may have
//! forgotten its latest write, a removal, early.
//!
//! Fills are left out, and so are the keys whose values do not reach all regions.
//!
//! # Sections
//! The sum is divided into [`Sections`]: runs of slots, aligned at multiples of their length, or, if a single slot is
//! large, the buckets of that slot, by a hash of the key that is the same everywhere. Each section has its digest. A
//! comparison begins with long runs and continues where they differ.
//!
//! # Under writes
//! A stripe is locked for [`SCAN_ENTRIES_PER_HOLD`] entries at a time. A write between two holds may be counted or not,
//! or twice if the table changes its layout. So a digest that was disturbed by writes differs from an undisturbed one,
//! and the caller has to ask again. Writes never hide a difference: if a slot is not written to, each of its records is
//! counted exactly once.

use clock::{Stamp, Time};
use node_protocol::slot::{Slot, SlotRange};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::{
    limits::{DIGEST_ENTRIES_PER_CALL, SCAN_ENTRIES_PER_HOLD},
    node::Store,
    records::{Expiry, Record, State},
    stripe::{ScanPosition, Stripe},
};

/// The digest of a set of records. The default is that of the empty set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    sum: u128,
    count: u32,
}

impl Digest {
    /// The size on the wire, in bytes.
    pub const SIZE: usize = 20;

    /// Returns the number of records in the set.
    pub const fn count(self) -> u32 {
        self.count
    }

    /// Adds the records of another, disjoint set.
    pub const fn add(&mut self, other: Self) {
        self.sum = self.sum.wrapping_add(other.sum);
        self.count = self.count.wrapping_add(other.count);
    }

    /// Returns the digest of what a reader sees of a record at `at_ms`, in milliseconds since 1970.
    pub fn of(record: &Record<'_>, at_ms: u64) -> Self {
        let State::Value { bytes, expiry } = record.state else { return Self::default() };
        if expiry.is_some_and(|expiry| expiry.has_passed(at_ms)) {
            return Self::default();
        }
        let mut facts = [0; 50];
        facts[..16].copy_from_slice(&xxh3_128(record.key).to_le_bytes());
        facts[16..32].copy_from_slice(&xxh3_128(bytes).to_le_bytes());
        facts[32..42].copy_from_slice(&record.stamp.to_bytes());
        // A client cannot set an expiry of the greatest number.
        facts[42..].copy_from_slice(&expiry.map_or(u64::MAX, Expiry::unix_ms).to_le_bytes());
        Self { sum: xxh3_128(&facts), count: 1 }
    }

    /// Returns the bytes that [`from_bytes`](Self::from_bytes) reads, little-endian.
    pub fn to_bytes(self) -> [u8; Self::SIZE] {
        let mut bytes = [0; Self::SIZE];
        bytes[..16].copy_from_slice(&self.sum.to_le_bytes());
        bytes[16..].copy_from_slice(&self.count.to_le_bytes());
        bytes
    }

    /// Reads the result of [`to_bytes`](Self::to_bytes).
    pub fn from_bytes(bytes: &[u8; Self::SIZE]) -> Self {
        let [sum @ .., a, b, c, d] = *bytes;
        Self { sum: u128::from_le_bytes(sum), count: u32::from_le_bytes([a, b, c, d]) }
    }
}

/// Returns the bucket of a key among `buckets`; the same in every region.
pub fn bucket_of(key: &[u8], buckets: u16) -> u16 {
    (xxh3_64(key) % u64::from(buckets.max(1))) as u16
}

/// Returns the hash that represents the bytes of a value in a list of rows.
pub fn content_of(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}

/// The division of a sum into sections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sections {
    /// Runs of this many slots, each of which begins at a multiple of that number.
    Slots(u16),
    /// This many buckets, over all slots of the range together.
    Buckets(u16),
}

impl Sections {
    /// Returns the section that `key` in `slot` belongs to, among the sections of `slots`.
    fn of(self, slots: &SlotRange, slot: Slot, key: &[u8]) -> usize {
        match self {
            Self::Slots(span) => {
                let run = |slot: Slot| usize::from(slot.number() / span.max(1));
                run(slot) - run(slots.first)
            }
            Self::Buckets(buckets) => usize::from(bucket_of(key, buckets)),
        }
    }

    /// Returns the number of sections of `slots`.
    pub fn count(self, slots: &SlotRange) -> usize {
        match self {
            Self::Slots(_) => self.of(slots, slots.last, &[]) + 1,
            Self::Buckets(buckets) => usize::from(buckets.max(1)),
        }
    }
}

/// A sum over slots, computed in steps.
#[derive(Clone, Debug)]
pub struct Digests {
    /// The slots.
    pub slots: SlotRange,
    /// The division into sections.
    pub sections: Sections,
    /// The instant for which the values are summed.
    pub at: Time,
    /// Whether their stamps count.
    pub has_stamps: bool,
}

/// The result of one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Portion {
    /// The number of the first section.
    pub first: usize,
    /// The digests of that section and the following ones, as far as this step has visited them.
    pub digests: Vec<Digest>,
    /// Where the next step begins; `None` after the last.
    pub next: Option<(Slot, ScanPosition)>,
}

impl Digests {
    /// Continues the sum at `from`, with at most [`DIGEST_ENTRIES_PER_CALL`] entries.
    pub fn step(&self, store: &Store, from: (Slot, ScanPosition)) -> Portion {
        let first = match self.sections {
            Sections::Slots(_) => self.sections.of(&self.slots, from.0, &[]),
            Sections::Buckets(_) => 0,
        };
        let mut portion = Portion { first, digests: Vec::new(), next: Some(from) };
        let mut left = DIGEST_ENTRIES_PER_CALL;
        while let Some((slot, position)) = portion.next
            && left > 0
        {
            let granted = left.min(SCAN_ENTRIES_PER_HOLD);
            let mut hold = granted;
            let stripe = store.lock(store.stripe_of(slot));
            portion.next = self.walk_stripe(&stripe, (slot, position), &mut hold, &mut portion);
            left -= granted - hold;
        }
        if matches!(self.sections, Sections::Buckets(_)) || portion.next.is_none() {
            portion.digests.resize(self.sections.count(&self.slots) - first, Digest::default());
        }
        portion
    }

    /// Continues the sum during one hold of a stripe's lock.
    fn walk_stripe(
        &self,
        stripe: &Stripe,
        mut from: (Slot, ScanPosition),
        hold: &mut usize,
        portion: &mut Portion,
    ) -> Option<(Slot, ScanPosition)> {
        let at_ms = self.at.unix_ms();
        loop {
            let stopped = stripe.walk_records(from.0, from.1, self.at, hold, |record| {
                let section = self.sections.of(&self.slots, from.0, record.key) - portion.first;
                if portion.digests.len() <= section {
                    portion.digests.resize(section + 1, Digest::default());
                }
                let stamp = if self.has_stamps { record.stamp } else { Stamp::ZERO };
                portion.digests[section].add(Digest::of(&Record { stamp, ..*record }, at_ms));
                true
            });
            if let Some(position) = stopped {
                return Some((from.0, position));
            }
            let next = Slot::new(from.0.number() + 1).filter(|next| self.slots.contains(*next))?;
            from = (next, ScanPosition::default());
            if *hold == 0 || !stripe.slots().contains(next) {
                return Some(from);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, Origin, RegionId, Stamp, Time};
    use node_protocol::slot::{Slot, SlotRange};
    use proptest::prelude::{Just, Strategy, any, prop_assert_eq, prop_assert_ne, proptest};

    use super::{Digest, Digests, Sections};
    use crate::{Expiry, Record, ScanPosition, Seen, State, Store, StoreOptions, limits::DIGEST_ENTRIES_PER_CALL};

    const AT: Time = Time::from_unix_ms(1_700_000_000_000);
    const AT_MS: u64 = 1_700_000_000_000;

    fn stamp(time: u64) -> Stamp {
        let origin = Origin::new(RegionId::new(2).unwrap(), Incarnation::FIRST);
        Stamp { time: Time::from_ntp64(time), origin }
    }

    fn store(hash_seed: u64) -> Store {
        let origin = Origin::new(RegionId::MIN, Incarnation::FIRST);
        let options =
            StoreOptions { origin, start: Time::ZERO, peers: Vec::new(), stripes: 4, log_records: 64, hash_seed };
        Store::new(&options)
    }

    fn apply(store: &Store, key: &[u8], stamp: Stamp, state: State<'_>) {
        let at = store.address(key);
        let record = Record { key, stamp, state };
        store.lock(store.stripe_of(at.slot)).apply(at, &record, &Seen::new(), Time::ZERO).unwrap();
    }

    fn value(bytes: &[u8]) -> State<'_> {
        State::Value { bytes, expiry: None }
    }

    /// Returns all digests, and how many steps they took.
    fn digests(store: &Store, slots: SlotRange, sections: Sections) -> (Vec<Digest>, usize) {
        let mut all = vec![Digest::default(); sections.count(&slots)];
        let (mut next, mut steps) = (Some((slots.first, ScanPosition::default())), 0);
        let walk = Digests { slots, sections, at: AT, has_stamps: true };
        while let Some(from) = next {
            let portion = walk.step(store, from);
            for (digest, more) in all[portion.first..].iter_mut().zip(portion.digests) {
                digest.add(more);
            }
            next = portion.next;
            steps += 1;
        }
        (all, steps)
    }

    fn of_everything(store: &Store) -> Digest {
        digests(store, SlotRange::ALL, Sections::Slots(node_protocol::slot::SLOTS)).0[0]
    }

    /// Generates keys, each with a value and the time of its stamp.
    fn entries() -> impl Strategy<Value = Vec<(u16, Vec<u8>, u64)>> {
        let entry = (any::<Vec<u8>>(), 1..1_000_u64);
        let entries = proptest::collection::btree_map(any::<u16>(), entry, 1..60);
        entries.prop_map(|entries| entries.into_iter().map(|(key, (value, time))| (key, value, time)).collect())
    }

    proptest! {
        #[test]
        fn digest_does_not_depend_on_order_or_hash_seed(
            (entries, shuffled) in
                entries().prop_flat_map(|entries| (Just(entries.clone()), Just(entries).prop_shuffle())),
            span in 1..5_000_u16,
        ) {
            let (one, other) = (store(1), store(2));
            entries.iter().for_each(|(key, bytes, time)| apply(&one, &key.to_le_bytes(), stamp(*time), value(bytes)));
            for (key, bytes, time) in &shuffled {
                apply(&other, &key.to_le_bytes(), stamp(*time), value(bytes));
            }
            let of = |store| digests(store, SlotRange::ALL, Sections::Slots(span)).0;
            prop_assert_eq!(of(&one), of(&other));
            prop_assert_eq!(of_everything(&one).count() as usize, entries.len());
        }

        #[test]
        fn any_difference_changes_the_digest(entries in entries(), which: usize, what in 0..4_u8) {
            let (one, other) = (store(1), store(1));
            for (index, (key, bytes, time)) in entries.iter().enumerate() {
                let key = key.to_le_bytes();
                apply(&one, &key, stamp(*time), value(bytes));
                let is_it = index == which % entries.len();
                let (time, longer) = (time + u64::from(is_it && what == 0), [&bytes[..], b"x"].concat());
                let expiry = (is_it && what == 1).then(|| Expiry::at_unix_ms(AT_MS + 1));
                let bytes = if is_it && what == 2 { &longer } else { bytes };
                if !is_it || what < 3 {
                    apply(&other, &key, stamp(time), State::Value { bytes, expiry });
                }
            }
            prop_assert_ne!(of_everything(&one), of_everything(&other));
        }

        #[test]
        fn unreadable_records_do_not_count(entries in entries()) {
            let (one, other) = (store(1), store(2));
            for (key, bytes, time) in &entries {
                apply(&one, &key.to_le_bytes(), stamp(*time), value(bytes));
                apply(&other, &key.to_le_bytes(), stamp(*time), value(bytes));
                let gone = |what: &str| [what.as_bytes(), &key.to_le_bytes()].concat();
                let ended = State::Value { bytes, expiry: Some(Expiry::at_unix_ms(AT_MS - 1)) };
                apply(&one, &gone("deleted"), stamp(*time), State::Tombstone);
                apply(&other, &gone("evicted"), stamp(*time), State::Evicted);
                apply(&one, &gone("ended"), stamp(*time), ended);
            }
            prop_assert_eq!(of_everything(&one), of_everything(&other));
            // Forgetting tombstones, which raises floors, changes nothing either.
            other.settings().set_tombstone_budget(0);
            (0..other.stripes()).for_each(|index| _ = other.lock(index).collect(usize::MAX));
            prop_assert_eq!(other.census().tombstones, 0);
            prop_assert_eq!(of_everything(&one), of_everything(&other));
        }

        #[test]
        fn sections_add_up_to_the_whole_digest(entries in entries(), span in 1..20_000_u16, buckets in 0..50_u16) {
            let store = store(1);
            entries.iter().for_each(|(key, bytes, time)| apply(&store, &key.to_le_bytes(), stamp(*time), value(bytes)));
            for sections in [Sections::Slots(span), Sections::Buckets(buckets)] {
                let mut whole = Digest::default();
                digests(&store, SlotRange::ALL, sections).0.into_iter().for_each(|digest| whole.add(digest));
                prop_assert_eq!(whole, of_everything(&store));
            }
            prop_assert_eq!(Digest::from_bytes(&of_everything(&store).to_bytes()), of_everything(&store));
        }

        #[test]
        fn runs_of_slots_do_not_depend_on_the_start(entries in entries(), cut in 1..16_384_u16, span in 1..900_u16) {
            let store = store(1);
            entries.iter().for_each(|(key, bytes, time)| apply(&store, &key.to_le_bytes(), stamp(*time), value(bytes)));
            let (whole, _) = digests(&store, SlotRange::ALL, Sections::Slots(span));
            let mut sums = vec![Digest::default(); whole.len()];
            for range in [0..cut, cut..16_384] {
                let begins = usize::from(range.start / span);
                let (some, _) = digests(&store, SlotRange::new(range).unwrap(), Sections::Slots(span));
                sums[begins..].iter_mut().zip(some).for_each(|(sum, digest)| sum.add(digest));
            }
            prop_assert_eq!(sums, whole);
        }
    }

    #[test]
    fn large_slot_takes_several_steps_and_counts_each_record_once() {
        let store = store(1);
        let count = 2 * DIGEST_ENTRIES_PER_CALL + 7;
        (0..count).for_each(|key| apply(&store, format!("{{x}}{key}").as_bytes(), stamp(key as u64 + 1), value(b"v")));
        let slot = Slot::of(b"x");
        for sections in [Sections::Slots(1), Sections::Buckets(16)] {
            let (sections, steps) = digests(&store, SlotRange { first: slot, last: slot }, sections);
            assert_eq!(sections.iter().map(|digest| digest.count() as usize).sum::<usize>(), count);
            assert!(steps >= 3, "{steps} steps");
            assert!(sections.iter().all(|digest| digest.count() > 0));
        }
    }

    #[test]
    fn values_expired_at_the_given_instant_do_not_count() {
        let expiry = Some(Expiry::at_unix_ms(AT_MS));
        let record = Record { key: b"k", stamp: stamp(1), state: State::Value { bytes: b"v", expiry } };
        assert_eq!(Digest::of(&record, AT_MS).count(), 1);
        assert_eq!(Digest::of(&record, AT_MS + 1), Digest::default());
    }
}
