//! Tests members against a map, and the forms in which they are stored and sent.

use std::collections::{BTreeMap, VecDeque};

use clock::{Incarnation, Origin, RegionId, Stamp, Time};
use proptest::{
    collection::{btree_map, vec},
    prelude::{Just, ProptestConfig, Strategy, any, prop_assert, prop_assert_eq, proptest},
    sample::select,
};

use super::{
    Collection, Cut, Head, Name, Piece, Place, Push, Shape, Stored, TRIM, TRIMMABLE, Wanted,
    coding::Reader,
    ending::Ending,
    leaf::{self, Leaf, Member},
    members::{Members, digest_of},
    number_of,
    tally::Tally,
};
use crate::Expiry;

fn stamp(time: u64, region: u8) -> Stamp {
    Stamp { time: Time::from_ntp64(time), origin: Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST) }
}

fn stamps() -> impl Strategy<Value = Stamp> {
    (any::<u64>(), 0..64_u32, 1..3_u8).prop_map(|(time, shift, region)| stamp(time >> shift, region))
}

/// Returns the pieces of a whole copy of a set with this many members.
fn pieces(members: u64) -> Vec<(Stamp, Vec<u8>)> {
    let (mut collection, mut value, top) = (Collection::new(), Vec::new(), stamp(members, 1));
    for number in 1..=members {
        collection.members.set(Member::plain(&number.to_be_bytes(), Some(b""), stamp(number, 1)));
    }
    collection.head.top = top;
    collection.store(&mut value, top, Some(0));
    let (mut from, mut pieces) = (Some(Place::default()), Vec::new());
    while let Some(place) = &from {
        let cut = Cut {
            wanted: &Wanted::Whole,
            from: place,
            is_whole: true,
            speaks_for: &|_| true,
            is_concerned: true,
            ends_only_seen: false,
            regions: u64::MAX,
            is_on_its_way: &|_| false,
            is_lost: &|_| true,
            knows_forgotten: false,
            is_local: false,
            is_mirrored: false,
            settled: Time::MAX,
            arrived: &|| Time::ZERO,
        };
        let mut bytes = Vec::new();
        let stored = Stored::new(&value, top, |_| &collection);
        from = cut.write(stored, &stored.head(), &mut bytes).map(|(next, _)| next);
        pieces.push((top, bytes));
    }
    pieces
}

#[test]
fn whole_copy_has_each_member_once_in_pieces_of_bounded_size() {
    let counts: Vec<_> = pieces(3_000)
        .iter()
        .map(|(stamp, bytes)| Piece { key: b"", stamp: *stamp, bytes }.content().unwrap().leaf.members().count())
        .collect();
    assert!(counts.iter().sum::<usize>() == 3_000 && counts.iter().all(|count| *count < 320), "{counts:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn members_are_those_of_a_map(
        shape in select(&Shape::ALL[..]),
        steps in vec((0..2_000_u16, 1..400_u16, 0..6_u8, any::<u8>(), 0..3_000_usize), 1..20),
    ) {
        let (mut members, mut map, mut time) = (Members::new(shape), BTreeMap::new(), 0);
        for (first, count, what, byte, size) in steps {
            for name in (first..first + count).map(|number| number.to_string().into_bytes()) {
                time += 1;
                let is_long = shape != Shape::SortedSet && time % 97 == 0;
                let value = (what < 3).then(|| vec![byte ^ name[0]; if is_long { size } else { 2 }]);
                let was_live = match what {
                    3 => members.forget(&name),
                    _ => members.set(Member::plain(&name, value.as_deref(), stamp(time, 1 + byte % 2))),
                };
                let before = map.remove(&name);
                prop_assert_eq!(was_live, before.is_some());
                map.extend(value.map(|value| (name, value)));
            }
            if what == 5 {
                while members.purge(Time::MAX, 3, &mut |_| {}).1 {}
                prop_assert_eq!((members.removed(), members.removed_bytes()), (0, 0));
            }
        }
        let view = members.view();
        let mut expected: Vec<_> = map.iter().map(|(name, value)| (&name[..], &value[..])).collect();
        let (mut ranked, mut scanned, mut cursor) = (view.iter().collect::<Vec<_>>(), Vec::new(), 0);
        prop_assert!(expected.iter().all(|(name, value)| view.value(name) == Some(value)));
        prop_assert!(view.descending(view.len()).eq(ranked.iter().rev().copied()));
        prop_assert!(ranked.iter().enumerate().step_by(7).all(|(rank, pair)| view.at(rank) == Some(*pair)));
        if !matches!(shape, Shape::List | Shape::Stream) {
            while { cursor = view.scan(cursor, 50, |pair| scanned.push(pair)); cursor != 0 } {}
            scanned.sort_unstable();
            prop_assert_eq!(&scanned, &expected);
        }
        match shape {
            Shape::SortedSet => expected.sort_by_key(|(_, value)| number_of(value)),
            Shape::Hash | Shape::Set => ranked.sort_unstable(),
            Shape::List | Shape::Counter | Shape::Bytes | Shape::Sketch => {}
            Shape::Stream => {
                prop_assert!(expected.iter().enumerate().all(|(rank, (name, _))| view.rank_of(name) == rank));
            }
        }
        let digests = expected.iter().map(|pair| super::members::digest_of(*pair, None));
        prop_assert_eq!(view.digest(), digests.fold(0, u64::wrapping_add));
        prop_assert_eq!((view.len(), ranked), (expected.len(), expected));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn pushes_are_those_of_a_queue(steps in vec((0..4_u8, 1..300_usize, stamps(), any::<bool>()), 1..12)) {
        let (mut members, mut queue, mut next) = (Members::new(Shape::List), VecDeque::new(), 0_u32);
        for (what, count, stamp, leaves_trace) in steps {
            let is_left = what % 2 == 0;
            let edge = |members: &Members| {
                let view = members.view();
                view.element_at(if is_left { 0 } else { view.len().saturating_sub(1) }).map(|(name, _)| name.to_vec())
            };
            let mut push = Push::beyond(edge(&members).as_ref().map(Name::from), stamp, is_left);
            for _ in 0..count {
                if what < 2 {
                    let value = next.to_be_bytes();
                    prop_assert!(!members.set(Member::plain(push.name(), Some(&value), stamp)));
                    if is_left { queue.push_front(value) } else { queue.push_back(value) }
                    (push, next) = (push.next(), next + 1);
                } else if let Some(name) = edge(&members) {
                    let removal = Member::plain(&name, None, stamp);
                    let was_live = if leaves_trace { members.set(removal) } else { members.forget(&name) };
                    let popped = if is_left { queue.pop_front() } else { queue.pop_back() };
                    prop_assert!(was_live && popped.is_some());
                }
            }
            prop_assert!(members.view().iter().map(|(_, value)| value).eq(queue.iter().map(|value| &value[..])));
        }
    }

    #[test]
    fn adopted_leaf_equals_its_members_one_by_one(
        shape in select(&Shape::ALL),
        sent in vec((vec(0..3_u8, 0..3), 0..3_u8, 1..9_u64), 1..5),
        floor in 0..3_u64,
    ) {
        let (mut bytes, mut single) = (Vec::new(), Members::new(shape));
        for (name, value, time) in &sent {
            let value = [*value];
            let member = Member::plain(&name[..], Some(&value), stamp(*time, 1));
            leaf::append(&mut bytes, &member);
            single.set(member);
        }
        let times = || sent.iter().map(|(.., time)| stamp(*time, 1));
        let (least, greatest) = (times().min().unwrap(), times().max().unwrap());
        let (mut adopted, (counts, expected)) = (Members::new(shape), single.packed().unwrap());
        if let Some(stamps) = adopted.adopt(Leaf(&bytes), stamp(floor, 1)) {
            prop_assert!(stamps == [least, greatest] && least > stamp(floor, 1));
            prop_assert_eq!(adopted.packed().map(|(counts, leaf)| (counts, leaf.0)), Some((counts, expected.0)));
            prop_assert_eq!(adopted.adopt(Leaf(&bytes), Stamp::ZERO), None);
        } else {
            prop_assert!(expected.0 != bytes || least <= stamp(floor, 1) || shape == Shape::Stream);
            prop_assert!(adopted.view().is_empty());
        }
    }

    #[test]
    fn trims_leave_the_same_members_in_any_order(
        writes in btree_map((any::<bool>(), any::<u8>()), 0..20_u64, 1..400)
            .prop_flat_map(|writes| Just(Vec::from_iter(writes)).prop_shuffle()),
    ) {
        let is_trim = |(may_trim, name): (bool, u8)| may_trim && name % 32 == 0;
        let name_of = |write: (bool, u8)| [if is_trim(write) { TRIM } else { TRIMMABLE }, write.1];
        let writes: Vec<_> = writes.into_iter().filter(|(write, _)| is_trim(*write) || !write.0).collect();
        let mut members = Members::new(Shape::Stream);
        for (write, time) in &writes {
            members.set(Member::plain(&name_of(*write), Some(&[7; 30]), stamp(*time, 1)));
            members.sift(stamp(0, 1), 5);
        }
        let stays = |(write, time): &&((bool, u8), u64)| {
            let is_later = |trim: u64| trim > *time || trim == *time && write.0;
            !writes.iter().any(|(trim, at)| is_trim(*trim) && trim != write && trim.1 >= write.1 && is_later(*at))
        };
        let mut expected: Vec<_> = writes.iter().filter(stays).map(|(write, _)| name_of(*write)).collect();
        expected.sort_unstable();
        let digest = expected.iter().map(|name| digest_of((name, &[7; 30]), None)).fold(0, u64::wrapping_add);
        prop_assert_eq!(members.view().digest(), digest);
        prop_assert_eq!(members.view().iter().map(|(name, _)| name).collect::<Vec<_>>(), expected.clone());
        // The trims have also reached what was sifted.
        members.keep_after(stamp(0, 1));
        expected.retain(|name| writes.iter().any(|(write, time)| name_of(*write) == *name && *time > 0));
        prop_assert_eq!(members.view().iter().map(|(name, _)| name).collect::<Vec<_>>(), expected);
    }

    /// Some of the entries are pending already, or were. A long name of a consumer makes leaves overflow at once.
    #[test]
    fn run_of_pending_entries_equals_single_writes(
        runs in vec((0..3_000_u16, 1..200_u16, 1..4_usize, select(&[1, 2, 9_000][..]), 0..4_u8), 1..20),
    ) {
        const PENDING: u8 = 5;
        let [mut single, mut joined] = [(); 2].map(|()| Members::new(Shape::Stream));
        for (time, (first, count, step, consumer, what)) in (1..).zip(runs) {
            let names: Vec<_> = (first..first + count).step_by(step).map(u16::to_be_bytes).collect();
            let names: Vec<_> = names.into_iter().map(|[high, low]| [PENDING, high, low]).collect();
            let (value, stamp) = (vec![7; 2 + consumer], stamp(time, 1));
            let members = names.iter().map(|name| Member::plain(name, (what > 0).then_some(&value), stamp));
            members.clone().for_each(|member| _ = single.set(member));
            match what {
                0 => members.for_each(|member| _ = joined.set(member)),
                _ => joined.set_pending(&names.iter().map(|name| &name[..]).collect::<Vec<_>>(), &value, stamp),
            }
            prop_assert!(names.iter().all(|name| joined.view().member(name).is_some_and(|it| it.stamp == stamp)));
        }
        let [single, joined] = [&single, &joined].map(|members| {
            let (view, mut latest) = (members.view(), Vec::new());
            view.changes(&Place::default(), (stamp(9, 1).time, 0), |members| {
                latest.extend(members.filter(|it| it.stamp >= stamp(9, 1)).map(|it| it.name.to_vec()));
                true
            });
            let (all, index) = (Vec::from_iter(view.iter()), view.by_owner().map(|it| Vec::from_iter(it.iter())));
            (view.digest(), members.removed(), view.last(), all, index, latest)
        });
        prop_assert!(single == joined && joined.2 == joined.3.last().copied());
    }

    /// Changes arrive between the steps.
    #[test]
    fn sifting_keeps_the_later_members(
        shape in select(&Shape::ALL[..]),
        end in 0..1_200_u64,
        changes in vec((0..1_000_u16, 0..1_200_u64, any::<bool>()), 0..60),
    ) {
        let (mut members, mut map) = (Members::new(shape), BTreeMap::new());
        let all = (0..1_000).map(|name| (name, u64::from(name) * 7 % 1_000, true));
        for (step, (name, time, is_live)) in all.chain(changes).enumerate() {
            // In a stream, a name that begins with zero is a trim.
            let name = (name + 256).to_be_bytes();
            members.set(Member::plain(&name, is_live.then_some(b"v"), stamp(time, 1)));
            map.insert(name, (time, is_live));
            if step >= 1_000 {
                members.sift(stamp(end, 1), 20);
                prop_assert_eq!(members.view().len(), map.values().filter(|(_, is_live)| *is_live).count());
            }
        }
        members.keep_after(stamp(end, 1));
        for (name, (time, is_live)) in map {
            let found = members.view().member(&name).map(|member| (member.stamp, member.value.is_some()));
            prop_assert_eq!(found, (time > end).then_some((stamp(time, 1), is_live)));
        }
    }
}

/// A member as it is stored: its value, its stamp and its tally.
type Bytes = (Option<Vec<u8>>, Stamp, Vec<u8>);

fn member_of((value, stamp, tally): &Bytes) -> Member<'_> {
    Member { tally, ..Member::plain(b"", value.as_deref(), *stamp) }
}

fn tally_of(bytes: &Bytes) -> Tally<'_> {
    Tally::of(Some(member_of(bytes)))
}

fn bytes_of(tally: &Tally<'_>) -> Bytes {
    let written = tally.write(Shape::Hash).unwrap();
    let member = written.member(b"");
    assert!(Tally::is_valid(member), "{tally:?}");
    (member.value.map(<[u8]>::to_vec), member.stamp, member.tally.to_vec())
}

fn join(one: &Bytes, other: &Bytes) -> Bytes {
    let mut tally = tally_of(one);
    tally.join(tally_of(other));
    bytes_of(&tally)
}

/// Generates the states that a field takes in three regions, which write to it and now and then hear of each other.
fn states_of_a_field() -> impl Strategy<Value = Vec<Bytes>> {
    vec((0..3_usize, 0..9_u8, 0..3_usize, 1..12_u64), 3..25).prop_map(|steps| {
        let first = (None, stamp(1, 1), Vec::new());
        let (mut regions, mut states) = ([first.clone(), first.clone(), first], Vec::new());
        for (second, (region, what, other, ttl)) in (1_u64..).zip(steps) {
            let (now, text) = (Time::from_unix_ms(second * 1_000), second.to_string().into_bytes());
            let (stamp, held) = (stamp(now.ntp64(), region as u8 + 1), &regions[region]);
            let (expiry, mut tally) = (Some(Expiry::at_unix_ms((second + ttl) * 1_000)), tally_of(held));
            tally.end_expired(now, stamp);
            regions[region] = match what {
                0 => (None, stamp, Vec::new()),
                1 => (Some(text), stamp, Ending::of_write(expiry.filter(|_| other > 0)).to_vec()),
                2 | 3 => {
                    tally.add(Shape::Hash, &text, stamp, [Time::ZERO, Time::ZERO], |_| true).unwrap();
                    bytes_of(&tally)
                }
                4..7 if tally.terms().next().is_some() => {
                    tally.set_expiry(expiry.filter(|_| other > 0), stamp, Stamp::ZERO);
                    bytes_of(&tally)
                }
                _ => join(held, &regions[other]),
            };
            states.push(regions[region].clone());
        }
        states
    })
}

proptest! {
    #[test]
    fn join_of_fields_is_commutative_associative_and_idempotent(states in states_of_a_field(), picks: [usize; 3]) {
        let [a, b, c] = picks.map(|pick| &states[pick % states.len()]);
        prop_assert_eq!(&join(a, a), a);
        prop_assert_eq!(join(a, b), join(b, a));
        prop_assert_eq!(join(&join(a, b), c), join(a, &join(b, c)));
    }

    #[test]
    fn field_that_has_only_grown_is_the_join_with_its_earlier_state(states in states_of_a_field()) {
        for (held, sent) in states.iter().flat_map(|held| states.iter().map(move |sent| (held, sent))) {
            let Some(writes) = Tally::growth(&member_of(held), &member_of(sent), Stamp::ZERO) else { continue };
            let is_new = |write: &Stamp| tally_of(held).writes().all(|known| known != *write);
            prop_assert_eq!(writes.to_vec(), tally_of(sent).writes().filter(is_new).collect::<Vec<_>>());
            prop_assert_eq!(&join(held, sent), sent);
        }
    }

    #[test]
    fn expiry_of_a_field_changes_nothing_about_a_later_write(states in states_of_a_field(), is_removal: bool) {
        for state in &states {
            let Some(latest) = tally_of(state).terms().max() else { continue };
            let reset = ((!is_removal).then(|| b"new".to_vec()), stamp(latest.time.ntp64() + 1, 1), Vec::new());
            let (value, _, tally) = join(state, &reset);
            prop_assert_eq!((value, super::ending::is_in(&tally)), (reset.0, false));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn expired_fields_are_those_of_a_map(
        writes in vec((0..400_u16, proptest::option::weighted(0.9, 1..100_u64), 0..9_u8), 1..900),
        now_ms in 1..110_u64,
    ) {
        let (mut members, mut map) = (Members::new(Shape::Hash), BTreeMap::new());
        for (name, expiry, what) in writes {
            let (name, expiry) = (name.to_be_bytes(), expiry.map(Expiry::at_unix_ms));
            let tally = &Ending::of_write(expiry.filter(|_| what > 0));
            members.set(Member { tally, ..Member::plain(&name, (what > 0).then_some(b"v"), stamp(1, 1)) });
            _ = if what > 0 { map.insert(name, expiry) } else { map.remove(&name) };
        }
        let last = map.values().map(|expiry| expiry.map_or(u64::MAX, Expiry::unix_ms)).max();
        let ends = map.values().flatten().min().map(|first| first.unix_ms()).zip(last);
        prop_assert_eq!(members.expiries().map(|it| (it.first.unix_ms(), it.last.unix_ms())), ends);
        map.retain(|_, expiry| !expiry.is_some_and(|expiry| expiry.has_passed(now_ms)));
        let view = members.view_at(Time::from_unix_ms(now_ms));
        let shown: BTreeMap<_, _> = view.fields().map(|((name, _), expiry)| ([name[0], name[1]], expiry)).collect();
        let digests = map.iter().map(|(name, expiry)| super::members::digest_of((name, b"v"), *expiry));
        prop_assert_eq!((view.len(), view.digest()), (map.len(), digests.fold(0, u64::wrapping_add)));
        prop_assert_eq!(shown, map);
    }
}

#[test]
fn values_are_found_in_a_page_of_over_64_kib() {
    let (mut members, value) =
        (Members::new(Shape::List), |name: u8| vec![name; [70_000, 3, 3][usize::from(name % 3)]]);
    (0..90).for_each(|name| _ = members.set(Member::plain(&[name], Some(&value(name)), stamp(1, 1))));
    (0..90).step_by(6).for_each(|name| _ = members.set(Member::plain(&[name], None, stamp(2, 1))));
    for name in 0..90 {
        assert_eq!(members.view().value(&[name]), (name % 6 != 0).then(|| value(name)).as_deref());
    }
}

proptest! {
    #[test]
    fn head_is_read_as_it_was_written(stamps in vec(stamps(), 9), expiry: Option<u64>, lost: u64, late: u16) {
        let [top, cleared, gone, born, named, expiry_stamp] = *stamps.first_chunk().unwrap();
        let (expiry, lost) = (expiry.map(Expiry::at_unix_ms), Time::from_ntp64(lost));
        let mut head = Head { top, cleared, gone, born, named, expiry_stamp, expiry, lost, late, ..Head::EMPTY };
        stamps[6..].iter().for_each(|stamp| (head.note(*stamp), head.lack(*stamp)).1);
        let mut bytes = Vec::new();
        head.write(&mut bytes, head.greatest());
        let mut read = Head::EMPTY;
        prop_assert_eq!(read.read(&mut Reader(&bytes), head.greatest()), Some(()));
        prop_assert_eq!(read, head);
    }

    #[test]
    fn piece_that_is_cut_short_or_damaged_is_refused_or_readable(end: usize, at: usize, byte: u8) {
        let (stamp, mut bytes) = pieces(20).remove(0);
        let is_valid = |bytes: &[u8]| Piece { key: b"", stamp, bytes }.is_valid();
        prop_assert!(is_valid(&bytes) && !is_valid(&bytes[..bytes.len() - 1]));
        let (at, end) = (at % bytes.len(), end % bytes.len());
        bytes[at] = byte;
        for bytes in [&bytes[..], &bytes[..end]].into_iter().filter(|bytes| is_valid(bytes)) {
            let leaf = Piece { key: b"", stamp, bytes }.content().unwrap().leaf;
            prop_assert!(leaf.members().count() == leaf.packed().count() && leaf.members().all(|it| it.stamp <= stamp));
        }
    }
}
