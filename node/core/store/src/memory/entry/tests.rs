//! Entries read back as they were written.

use clock::{Incarnation, Origin, RegionId, Stamp, Time};
use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

use super::{End, Entry, replace, replace_in_place, restamp_in_place, set_end, set_stamp, store, touch, value_mut};
use crate::{
    memory::heap::Heap,
    records::{Expiry, Record, State},
};

fn stamp(time: u64) -> Stamp {
    Stamp { time: Time::from_ntp64(time), origin: Origin::new(RegionId::MAX, Incarnation::new(77)) }
}

/// Milliseconds whose differences lie around the limits of a narrow expiry.
const TIMES: [u64; 6] = [0, 1_000, 2_000, (1 << 32) + 999, (1 << 32) + 1_000, 1 << 40];

proptest! {
    #[test]
    fn near_and_far_expiries_survive_every_change(steps in proptest::collection::vec([0..6_usize, 0..6, 0..6], 1..30)) {
        let of = |stamp, expiry| Record { key: b"k", stamp, state: State::Value { bytes: b"value", expiry } };
        let (mut heap, mut life, mut expiry) = (Heap::new(), stamp(0), None);
        let mut handle = store(&mut heap, &of(life, expiry), 0).unwrap();
        for [step, time, end] in steps {
            let (next, end) = (stamp(Time::from_unix_ms(TIMES[time]).ntp64()), Some(Expiry::at_unix_ms(TIMES[end])));
            match step {
                0 if replace_in_place(&mut heap, handle, next, b"value", end) => (life, expiry) = (next, end),
                1 if restamp_in_place(&mut heap, handle, next, 5) => life = next,
                2 => (handle, life) = (set_stamp(&mut heap, handle, next), next),
                3 => (handle, expiry) = (set_end(&mut heap, handle, End { expiry: end, stamp: next }).unwrap(), end),
                4 => (handle, life, expiry) = (store(&mut heap, &of(next, end), 0).unwrap(), next, end),
                _ => {}
            }
            let entry = Entry::at(&heap, handle);
            prop_assert_eq!(entry.record(), of(life, expiry));
            let (compressed, mut buffer) = (entry.compressed(), Vec::new());
            let plain = Entry(&compressed).plain(&mut buffer);
            prop_assert_eq!((plain.record(), plain.end()), (entry.record(), entry.end()));
        }
    }

    #[test]
    fn stored_record_is_read_back_unchanged(
        key in proptest::collection::vec(any::<u8>(), 0..400),
        lengths in proptest::collection::vec(0..70_000_usize, 1..5),
        expiry in any::<Option<u64>>(),
        time in any::<u64>(),
        access in 0..1_u32 << 24,
    ) {
        let mut heap = Heap::new();
        let tombstone = Record { key: &key, stamp: stamp(time), state: State::Tombstone };
        let mut handle = store(&mut heap, &tombstone, 0).unwrap();
        prop_assert_eq!(Entry::at(&heap, handle).record(), tombstone);
        for length in lengths {
            let value: Vec<u8> = (0..length).map(|i| i as u8).collect();
            let state = State::Value { bytes: &value, expiry: expiry.map(Expiry::at_unix_ms) };
            let record = Record { key: &key, stamp: stamp(time), state };
            handle = replace(&mut heap, handle, &record, 0).unwrap();
            touch(&mut heap, handle, |_| access);
            let entry = Entry::at(&heap, handle);
            prop_assert_eq!(entry.record(), record);
            prop_assert_eq!(entry.access(), access);
        }
    }

    #[test]
    fn value_is_replaced_in_place_only_by_one_of_equal_length(
        lengths in [0..70_000_usize, 0..70_000_usize],
        same in any::<bool>(),
        ends in any::<[Option<u64>; 2]>(),
    ) {
        let mut heap = Heap::new();
        let lengths = if same { [lengths[0]; 2] } else { lengths };
        let (old, new) = (vec![7; lengths[0]], vec![9; lengths[1]]);
        let [before, after] = ends.map(|end| end.map(Expiry::at_unix_ms));
        let record = Record { key: b"k", stamp: stamp(1), state: State::Value { bytes: &old, expiry: before } };
        let next = Record { key: b"k", stamp: stamp(2), state: State::Value { bytes: &new, expiry: after } };
        let handle = store(&mut heap, &record, 5).unwrap();
        let replaced = replace_in_place(&mut heap, handle, stamp(2), &new, after);
        prop_assert_eq!(replaced, lengths[0] == lengths[1] && before.is_some() == after.is_some());
        prop_assert_eq!(Entry::at(&heap, handle).record(), if replaced { next } else { record });
        prop_assert_eq!(Entry::at(&heap, handle).access(), 5);
    }

    #[test]
    fn changed_expiry_is_a_part_and_changes_nothing_else(
        length in 0..70_000_usize, ends in any::<[Option<u64>; 3]>(), access in 0..1_u32 << 24,
    ) {
        let mut heap = Heap::new();
        let value = vec![7; length];
        let ends = ends.map(|end| end.map(Expiry::at_unix_ms));
        let of = |expiry| Record { key: b"k", stamp: stamp(1), state: State::Value { bytes: &value, expiry } };
        let mut handle = store(&mut heap, &of(ends[0]), access).unwrap();
        prop_assert_eq!(Entry::at(&heap, handle).part(), None);
        for (time, expiry) in [(2, ends[1]), (3, ends[2])] {
            handle = set_end(&mut heap, handle, End { expiry, stamp: stamp(time) }).unwrap();
            let entry = Entry::at(&heap, handle);
            prop_assert_eq!((entry.record(), entry.access()), (of(expiry), access));
            prop_assert_eq!((entry.newest(), entry.end()), (stamp(time), Some(End { expiry, stamp: stamp(time) })));
        }
        // A marker of the same life keeps the expiry; another life does not.
        let marker = Record { state: State::Evicted, ..of(None) };
        handle = replace(&mut heap, handle, &marker, 0).unwrap();
        prop_assert_eq!(Entry::at(&heap, handle).end(), Some(End { expiry: ends[2], stamp: stamp(3) }));
        handle = replace(&mut heap, handle, &of(ends[0]), 0).unwrap();
        prop_assert_eq!(Entry::at(&heap, handle).record(), of(ends[2]));
        let next = Record { stamp: stamp(4), ..of(ends[0]) };
        handle = replace(&mut heap, handle, &next, 0).unwrap();
        prop_assert_eq!((Entry::at(&heap, handle).record(), Entry::at(&heap, handle).end()), (next, None));
    }

    #[test]
    fn growing_in_place_keeps_the_old_bytes(start in 1..80_000_usize, more in 0..5_000_usize) {
        let mut heap = Heap::new();
        let value = vec![7; start];
        let record = Record { key: b"k", stamp: stamp(1), state: State::Value { bytes: &value, expiry: None } };
        let handle = store(&mut heap, &record, 0).unwrap();
        if restamp_in_place(&mut heap, handle, stamp(2), start + more) {
            value_mut(&mut heap, handle)[start..].fill(9);
            let entry = Entry::at(&heap, handle);
            prop_assert_eq!(entry.stamp(), stamp(2));
            prop_assert!(entry.value()[..start].iter().all(|byte| *byte == 7));
            prop_assert!(entry.value()[start..].iter().all(|byte| *byte == 9));
            prop_assert_eq!(entry.value().len(), start + more);
        } else {
            prop_assert_eq!(Entry::at(&heap, handle).record(), record);
        }
    }
}

#[test]
fn expiry_within_49_days_takes_four_bytes() {
    let mut heap = Heap::new();
    for (ms, header) in [(0, 20), ((1 << 32) - 1, 20), (1 << 32, 30)] {
        let state = State::Value { bytes: b"", expiry: Some(Expiry::at_unix_ms(ms)) };
        let handle = store(&mut heap, &Record { key: b"", stamp: stamp(1), state }, 0).unwrap();
        assert_eq!(Entry::at(&heap, handle).size(), header);
    }
}

#[test]
fn lengths_around_the_narrow_form_are_read_back() {
    let (mut heap, bytes) = (Heap::new(), [7; 512]);
    for (key, value, header) in [(0, 0, 16), (127, 511, 16), (128, 511, 22), (127, 512, 22)] {
        let record = Record {
            key: &bytes[..key],
            stamp: stamp(1),
            state: State::Value { bytes: &bytes[..value], expiry: None },
        };
        let handle = store(&mut heap, &record, 0).unwrap();
        let entry = Entry::at(&heap, handle);
        assert_eq!((entry.record(), entry.size()), (record, header + key + value));
    }
}
