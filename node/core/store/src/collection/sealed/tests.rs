//! Tests streams with sealed pages against a map of their members.

use std::collections::BTreeMap;

use clock::{Incarnation, Origin, RegionId, Stamp, Time};
use proptest::{
    collection::vec,
    prelude::{ProptestConfig, Strategy, any, prop_assert, prop_assert_eq, prop_oneof, proptest},
    sample::select,
};

use super::Sealed;
use crate::{
    collection::{
        Members, Place, Shape, TRIMMABLE,
        leaf::{self, Leaf, Member},
        members::digest_of,
    },
    types::stream::{Entry, Id, Stream},
};

type Model = BTreeMap<Id, (Vec<u8>, Stamp)>;

proptest! {
    /// Other nodes may send any bytes.
    #[test]
    fn page_is_refused_or_comes_back_as_it_was(
        entries in proptest::collection::btree_map((numbers(), numbers()), (values(), numbers(), 1..4_u8), 2..30),
    ) {
        let mut bytes = Vec::new();
        let model: Model = entries
            .into_iter()
            .map(|((ms, sequence), (value, time, region))| (Id { ms, sequence }, (value, stamp(time, region))))
            .collect();
        for (id, (value, stamp)) in &model {
            leaf::append(&mut bytes, &Member::plain(&name_of(*id), Some(value), *stamp));
        }
        let Some((sealed, newest)) = Sealed::of(Leaf(&bytes)) else {
            prop_assert!(model.values().any(|(value, _)| value.first() != Some(&0)));
            return Ok(());
        };
        prop_assert_eq!(sealed.page().bytes, bytes);
        prop_assert_eq!(Some(newest), model.values().map(|(_, stamp)| stamp.time).max());
        for (index, (id, (value, _))) in model.iter().enumerate() {
            prop_assert_eq!(sealed.table().entry(index).parts(), Entry::of((&name_of(*id), value)).unwrap().parts());
            prop_assert_eq!(sealed.table().count_before(&name_of(*id)), Some(index));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Runs of additions by three writers overlap, and others remove what they have added.
    #[test]
    fn stream_with_sealed_pages_is_a_map_and_counts_its_memory(
        runs in vec((0..8_u8, 0..1_500_u64, 1..400_u64, 1..4_u8, 1..9_usize), 0..12),
    ) {
        let (mut members, mut model, mut time) = (Members::new(Shape::Stream), Model::new(), 0);
        for (turn, (what, from, count, region, step)) in [(0, 0, 1_000, 1, 1)].into_iter().chain(runs).enumerate() {
            let ids = (from..from + count).step_by(step).map(|ms| Id { ms, sequence: region.into() });
            for id in ids {
                time += 1_000;
                let (name, stamp) = (name_of(id), stamp(time, region));
                let held = members.view().member(&name).and_then(|held| Some((held.value?.to_vec(), held.stamp)));
                prop_assert_eq!(held, model.remove(&id));
                match what {
                    ..4 => {
                        let value = value_of(id, (what > 0).then_some(step as u64), turn);
                        members.set(Member::plain(&name, Some(&value), stamp));
                        model.insert(id, (value, stamp));
                    }
                    4 | 5 => _ = members.set(Member::plain(&name, None, stamp)),
                    _ => _ = members.forget(&name),
                }
            }
            if what == 5 {
                while members.purge(Time::MAX, 3, &mut |_| {}).1 {}
            } else if what == 7 {
                let last = Id { ms: from / 4, sequence: 9 };
                members.forget_through(TRIMMABLE, &name_of(last)[1..], |_| true);
                model.retain(|id, _| *id > last);
            }
            members.drop_copies();
            let mut all = Vec::new();
            members.view().visit_live(|name, value| all.push((name.to_vec(), value.to_vec())));
            prop_assert!(all.into_iter().eq(model.iter().map(|(id, (value, _))| (name_of(*id).to_vec(), value.clone()))));
            check(&members, &model);
            prop_assert!(turn > 0 || members.view().sealed_pages() >= 14);
        }
    }
}

#[test]
fn interleaved_entries_of_two_writers_are_sealed_although_one_is_late() {
    let (mut members, mut model, mut plain) = (Members::new(Shape::Stream), Model::new(), 0);
    for (ms, region) in (0..5_000).flat_map(|ms| [(ms + 500, 1), (ms, 2)]) {
        let (id, stamp) = (Id { ms: 1 << 40 | ms, sequence: region.into() }, stamp(ms << 22, region));
        let value = value_of(id, Some(1), 0);
        members.set(Member::plain(&name_of(id), Some(&value), stamp));
        plain += name_of(id).len() + value.len();
        model.insert(id, (value, stamp));
    }
    check(&members, &model);
    assert!(members.bytes() < plain * 2 / 3, "{} of {plain} bytes", members.bytes());
}

/// Reads in all ways of commands and feeds. None may leave a copy.
fn check(members: &Members, model: &Model) {
    let (view, stream) = (members.view(), Stream(members.view()));
    let all: Vec<_> = model.iter().map(|(id, (value, _))| Entry::of((&name_of(*id), value)).unwrap().parts()).collect();
    assert!(stream.range(Id::MIN..=Id::MAX).map(|it| it.parts()).eq(all.iter().cloned()));
    assert!(stream.reversed(Id::MIN..=Id::MAX).map(|it| it.parts()).eq(all.iter().rev().cloned()));
    assert_eq!((stream.last().map(|it| it.parts()).as_ref(), stream.length()), (all.last(), all.len()));
    assert_eq!(stream.past().last, all.last().map_or(Id::MIN, |last| last.0));
    assert_eq!(stream.first_and_length().0.map(|it| it.parts()).as_ref(), all.first());
    for (index, parts @ (id, ..)) in all.iter().enumerate() {
        assert_eq!(
            [stream.entry(*id), stream.nth(index)].map(|it| it.unwrap().parts()),
            [(); 2].map(|()| parts.clone())
        );
        let absent = Id { sequence: 7, ..*id };
        assert_eq!((stream.count_before(*id), stream.entry(absent).is_none()), (index, true));
        assert_eq!(stream.after(*id).next().map(|it| it.id), all.get(index + 1).map(|next| next.0));
        assert_eq!(stream.reversed(Id::MIN..=*id).next().map(|it| it.id), Some(*id));
    }
    for since in [Time::ZERO, model.values().nth(model.len() / 2).map_or(Time::ZERO, |(_, stamp)| stamp.time)] {
        let mut sent = Vec::new();
        view.changes(&Place::default(), (since, 0), |members| {
            let live = members.filter_map(|it| Some((it.name.to_vec(), it.value?.to_vec(), it.stamp)));
            sent.extend(live.filter(|(.., stamp)| stamp.time >= since));
            true
        });
        let changed = model.iter().filter(|(_, (_, stamp))| stamp.time >= since);
        assert!(sent.into_iter().eq(changed.map(|(id, (value, stamp))| (name_of(*id), value.clone(), *stamp))));
    }
    let digests = model.iter().map(|(id, (value, _))| digest_of((&name_of(*id), value), None));
    assert_eq!(view.digest(), digests.fold(0, u64::wrapping_add));
    assert_eq!(members.measured_bytes(), members.member_bytes());
}

impl Sealed {
    /// Returns the memory with the copy, in bytes.
    pub(in crate::collection) fn measured_bytes(&self) -> usize {
        self.size() + self.copy.get().map_or(0, |copy| copy.size())
    }
}

impl super::View<'_> {
    fn sealed_pages(&self) -> usize {
        let mut count = 0;
        self.named().walk(Default::default(), |_| true, |page| (count += usize::from(page.sealed.is_some()), true).1);
        count
    }
}

fn stamp(time: u64, region: u8) -> Stamp {
    Stamp { time: Time::from_ntp64(time), origin: Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST) }
}

fn number(number: u64) -> Vec<u8> {
    let zeros = number.leading_zeros() as usize / 8;
    if number < 0xf8 { vec![number as u8] } else { [&[0xff - zeros as u8], &number.to_be_bytes()[zeros..]].concat() }
}

fn name_of(id: Id) -> Vec<u8> {
    [vec![TRIMMABLE], number(id.ms), number(id.sequence)].concat()
}

/// Returns the value of an entry whose writer may have added the previous one so long before.
fn value_of(id: Id, age: Option<u64>, kind: usize) -> Vec<u8> {
    let link = age.map_or(vec![0], |age| [age + 1, id.sequence, 70_000 + id.sequence].map(number).concat());
    let (user, long) = ((id.ms * 7_919 % 1_000).to_string(), "x".repeat(id.ms as usize % 300));
    let words = ["user", &user, "action", ["login", "view"][id.ms as usize % 2], "country", "de", "note", &long];
    let words = words[..[6, 2, 8][kind % 3]].iter().map(|word| [&number(word.len() as u64), word.as_bytes()].concat());
    [link, words.flatten().collect()].concat()
}

fn numbers() -> impl Strategy<Value = u64> {
    (any::<u64>(), 0..64_u32).prop_map(|(bits, shift)| bits >> shift)
}

/// Generates values that have few different words, of which some are malformed.
fn values() -> impl Strategy<Value = Vec<u8>> {
    let words = || vec(select(vec![&b"\0"[..], b"\x01a", b"\x01b", b"\x02a", b"\xf8\x01a", b"\xfa"]), 0..80);
    let link = prop_oneof![
        50 => numbers().prop_map(|_| vec![0]),
        50 => [numbers(), numbers(), numbers()].prop_map(|[age, rest @ ..]| {
            [age.max(1), rest[0], rest[1] % 3].map(number).concat()
        }),
        1 => vec(any::<u8>(), 0..4),
        1 => select(vec![vec![0xf8, 0], vec![1, 0xf9, 0, 0xff, 1]]),
    ];
    (link, words()).prop_map(|(link, words)| [link, words.concat()].concat())
}
