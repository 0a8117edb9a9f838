//! Tests which values are removed, and that no others are: eviction by each policy, and the sweep for expired values.

use std::collections::BTreeSet;

use clock::Now;
use node_protocol::slot::SlotRange;
use node_store::{
    EvictionPolicy, Expiry, Feed, Intake, OutOfMemory, Polled, Prefixes, Rule, Scope, Seen, SeenTable, Store,
    StoreOptions,
    limits::{EVICTION_WAIT_MAX, STRIPES_MAX},
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use crate::support::{START_MS, at_ms, held, options, origin, parcel::Parcel, region, write};

const KEYS: usize = 4_000;

fn name(number: usize) -> Vec<u8> {
    format!("key:{number:06}").into_bytes()
}

fn read(store: &Store, number: usize, now: Now) {
    let key = name(number);
    let at = store.address(&key);
    assert!(store.lock(store.stripe_of(at.slot)).read(at, &key, now.wall).is_some());
}

/// Returns a store of a single region, which discards markers at once, with all keys written at noon.
fn filled(policy: EvictionPolicy, expiry: impl Fn(usize) -> Option<Expiry>) -> Store {
    let store = Store::new(&options(4, 64));
    store.settings().set_policy(policy);
    (0..KEYS).for_each(|number| _ = write(&store, &name(number), &[b'v'; 100], expiry(number), at_ms(0)));
    store
}

/// Reduces the memory limit by `percent` of the memory in use. Returns the evicted keys.
fn evicted(store: &Store, percent: usize, now: Now) -> BTreeSet<usize> {
    store.advance_frontier(now);
    let limit = store.settings().used_bytes() * (100 - percent) / 100;
    store.settings().set_max_memory(limit);
    store.make_room(now.wall).expect("there is enough to drop");
    assert!(store.settings().used_bytes() <= limit);
    let gone: BTreeSet<_> = (0..KEYS).filter(|number| held(store, &name(*number)).is_none()).collect();
    assert_eq!(store.counters().evicted, gone.len() as u64);
    gone
}

fn percent_of(part: usize, whole: usize) -> usize {
    part * 100 / whole
}

fn in_ms(ms: u64) -> Option<Expiry> {
    Some(Expiry::at_unix_ms(START_MS + ms))
}

/// Reads random keys among every third one for ten minutes.
fn use_every_third(store: &Store) -> Now {
    let mut random = Pcg64Mcg::seed_from_u64(11);
    for second in 1..=600 {
        for _ in 0..50 {
            read(store, random.random_range(0..KEYS / 3) * 3, at_ms(second * 1_000));
        }
    }
    at_ms(600_000)
}

#[test]
fn lru_evicts_keys_that_were_not_used_for_long() {
    for (policy, expiry) in [(EvictionPolicy::AllKeysLru, None), (EvictionPolicy::VolatileLru, in_ms(1 << 30))] {
        let store = filled(policy, |_| expiry);
        let now = use_every_third(&store);
        let gone = evicted(&store, 30, now);
        let used = gone.iter().filter(|number| *number % 3 == 0).count();
        // A third of the keys is in use. Less than one in a hundred of the evicted keys may be among them.
        assert!(percent_of(used, gone.len()) < 1, "{policy:?} dropped {used} of {} that were in use", gone.len());
    }
}

#[test]
fn lfu_evicts_rarely_used_keys_even_if_they_were_just_used() {
    for (policy, expiry) in [(EvictionPolicy::AllKeysLfu, None), (EvictionPolicy::VolatileLfu, in_ms(1 << 30))] {
        let store = filled(policy, |_| expiry);
        let mut random = Pcg64Mcg::seed_from_u64(12);
        for _ in 0..KEYS * 30 {
            read(&store, random.random_range(0..KEYS / 3) * 3, at_ms(1_000));
        }
        let now = at_ms(2_000);
        (0..KEYS).filter(|number| number % 3 != 0).for_each(|number| read(&store, number, now));
        let gone = evicted(&store, 30, now);
        let often = gone.iter().filter(|number| *number % 3 == 0).count();
        assert!(percent_of(often, gone.len()) < 2, "{policy:?} dropped {often} of {} used often", gone.len());
    }
}

#[test]
fn lfu_lets_new_keys_in_within_a_minute_whatever_their_size() {
    for bytes in [200, 10_000] {
        let (store, now, value) = (Store::new(&options(4, 64)), at_ms(0), vec![b'v'; bytes]);
        store.settings().set_policy(EvictionPolicy::AllKeysLfu);
        (0..400).for_each(|number| _ = write(&store, &name(number), &value, None, now));
        (0..400 * 20).for_each(|number| read(&store, number % 400, now));
        store.advance_frontier(now);
        store.settings().set_max_memory(store.settings().used_bytes());
        let (mut misses, mut random) = (0, Pcg64Mcg::seed_from_u64(14));
        for _ in 0..50 {
            misses = 0;
            for number in (0..200).map(|_| random.random_range(1_000..1_200)) {
                if held(&store, &name(number)).is_some() {
                    read(&store, number, now);
                    continue;
                }
                misses += 1;
                store.make_room(now.wall).expect("there is enough to drop");
                write(&store, &name(number), &value, None, now);
            }
        }
        assert!(misses < 10, "{misses} of 200 reads of {bytes} bytes still miss");
    }
}

#[test]
fn ttl_evicts_keys_that_expire_first() {
    let mut random = Pcg64Mcg::seed_from_u64(13);
    let ends: Vec<u64> = (0..KEYS).map(|_| random.random_range(1_000_000..2_000_000)).collect();
    let store = filled(EvictionPolicy::VolatileTtl, |number| in_ms(ends[number]));
    let gone = evicted(&store, 25, at_ms(0));
    let late = gone.iter().filter(|number| ends[**number] > 1_500_000).count();
    assert!(percent_of(late, gone.len()) < 1, "dropped {late} of {} that expire in the later half", gone.len());
}

#[test]
fn random_eviction_ignores_use() {
    for (policy, expiry) in [(EvictionPolicy::AllKeysRandom, None), (EvictionPolicy::VolatileRandom, in_ms(1 << 30))] {
        let store = filled(policy, |_| expiry);
        let now = use_every_third(&store);
        let gone = evicted(&store, 30, now);
        let used = gone.iter().filter(|number| *number % 3 == 0).count();
        assert!((28..39).contains(&percent_of(used, gone.len())), "{policy:?}: {used} of {}", gone.len());
    }
}

#[test]
fn volatile_policies_evict_only_keys_with_an_expiry() {
    for (policy, _) in EvictionPolicy::NAMES.into_iter().filter(|(policy, _)| policy.is_volatile()) {
        let store = filled(policy, |number| in_ms(1 << 30).filter(|_| number % 2 == 0));
        store.advance_frontier(at_ms(1));
        store.settings().set_max_memory(1);
        assert_eq!(store.make_room(at_ms(1).wall), Err(OutOfMemory));
        let kept: Vec<_> = (0..KEYS).filter(|number| held(&store, &name(*number)).is_some()).collect();
        assert_eq!(kept, (0..KEYS).filter(|number| number % 2 == 1).collect::<Vec<_>>(), "{policy:?}");
    }
}

#[test]
fn without_eviction_writes_are_refused_and_all_values_stay() {
    let store = filled(EvictionPolicy::NoEviction, |_| in_ms(1 << 30));
    store.settings().set_max_memory(1_000);
    assert_eq!(store.make_room(at_ms(1).wall), Err(OutOfMemory));
    assert_eq!(store.census().values, KEYS);
    assert_eq!(store.counters().evicted, 0);
}

/// This also holds while markers have to stay because a peer has never reported: they count towards the limit, and are
/// discarded when they exceed their budget.
#[test]
fn memory_stays_under_its_limit_while_writes_go_on() {
    for (policy, _) in EvictionPolicy::NAMES.into_iter().filter(|(policy, _)| *policy != EvictionPolicy::NoEviction) {
        let store = Store::new(&StoreOptions { peers: vec![region(2)], ..options(4, 64) });
        let limit = 400_000;
        store.settings().set_policy(policy);
        store.settings().set_max_memory(limit);
        store.settings().set_tombstone_budget(limit / 10);
        for number in 0..KEYS * 5 {
            let now = at_ms(number as u64);
            store.make_room(now.wall).expect("all values may go");
            assert!(store.settings().used_bytes() <= limit);
            write(&store, &name(number), &[b'v'; 100], in_ms(1 << 30), now);
        }
        // Key, value and 33 bytes of overhead. The rest of the memory is for markers, their traces and tables.
        let traces = store.settings().tombstone_bytes().saturating_sub(limit / 10);
        assert!(
            traces <= limit / 4 && store.census().values * 150 > (limit - traces) / 2,
            "{policy:?} keeps {} values",
            store.census().values
        );
    }
}

const LIMIT: usize = 32 << 20;

/// Returns a store with the most stripes, and that limit.
fn limited(policy: EvictionPolicy, has_slack: bool) -> Store {
    let store = Store::new(&options(STRIPES_MAX, 1_024));
    if has_slack {
        store.allow_slack();
    }
    store.settings().set_policy(policy);
    store.settings().set_max_memory(LIMIT);
    store
}

#[test]
fn slack_spares_most_writes_the_totals_and_keeps_memory_near_its_limit() {
    for policy in [EvictionPolicy::AllKeysLru, EvictionPolicy::AllKeysS3Fifo, EvictionPolicy::VolatileTtl] {
        let (store, writes, mut changes) = (limited(policy, true), 400_000, 0);
        let exact = || (0..STRIPES_MAX).map(|index| store.lock(index).used_bytes()).sum::<usize>();
        for number in 0..writes {
            let (now, before) = (at_ms(number as u64), store.settings().used_bytes());
            store.make_room(now.wall).expect("all values may go");
            write(&store, &name(number), &[b'v'; 100], in_ms(1 << 30), now);
            changes += usize::from(store.settings().used_bytes() != before);
            if number % 1_000 == 0 {
                assert!(exact() <= LIMIT + LIMIT / 100, "{policy:?}: {}", exact());
                store.advance_frontier(now);
                (0..STRIPES_MAX).for_each(|index| while store.lock(index).collect(100) {});
                assert_eq!(store.settings().used_bytes(), exact());
            }
        }
        assert!(changes < writes / 2 && exact() > LIMIT - LIMIT / 20, "{policy:?}: {changes} changes, {}", exact());
    }
}

#[test]
fn lru_keeps_the_keys_in_use_while_one_hash_tag_has_nearly_all() {
    for (has_slack, bytes) in [(false, 1_000), (true, 1_000), (true, 200)] {
        let store = limited(EvictionPolicy::AllKeysLru, has_slack);
        // Each key in use lies among a few that are not.
        (0..KEYS).for_each(|number| _ = write(&store, &name(number), b"v", None, at_ms(0)));
        for number in 0..(LIMIT + LIMIT / 4) / bytes {
            let now = at_ms(1_000 + number as u64 * 100);
            store.make_room(now.wall).expect("all values may go");
            write(&store, format!("{{tag}}{number}").as_bytes(), &vec![b'v'; bytes], None, now);
            if number % 500 == 0 {
                store.advance_frontier(now);
                (0..KEYS).step_by(2).for_each(|number| read(&store, number, now));
            }
        }
        assert!(store.counters().evicted > 5_000);
    }
}

/// Transfers everything that `feed` sends into `to`.
fn drain(mut feed: Feed, from: &Store, to: &Store, now: Now) {
    let mut intake = Intake::of_region(None);
    loop {
        let mut parcels = Vec::new();
        let polled = feed.poll(from, now, 100_000, |item| {
            parcels.push(Parcel::of(item));
            parcels[parcels.len() - 1].bytes()
        });
        for parcel in &parcels {
            intake.take(to, &parcel.item(), &Seen::new(), now).expect("the heap has room");
        }
        if polled == Polled::Drained {
            return;
        }
    }
}

#[test]
fn eviction_is_local_and_evicted_values_can_return() {
    let store = |id: u8| {
        let peers = vec![region(3 - id)];
        Store::new(&StoreOptions { origin: origin(id, 0), peers, ..options(2, 16) })
    };
    let (here, there) = (store(1), store(2));
    let keys: Vec<_> = (0..200).map(name).collect();
    keys.iter().for_each(|key| _ = write(&here, key, b"value", None, at_ms(0)));
    let resume = |seen| Feed::resume(&here, Scope::Everything, there.origin(), seen);
    drain(resume(SeenTable::new(SlotRange::ALL)), &here, &there, at_ms(1));
    here.settings().set_policy(EvictionPolicy::AllKeysRandom);
    here.settings().set_limits(1 << 40, 1);
    assert_eq!(here.make_room(at_ms(2).wall), Err(OutOfMemory), "markers stay");
    here.settings().set_max_memory(0);
    assert!(keys.iter().all(|key| held(&here, key).is_none()));
    // From the log, by a scan of missing records, and by a scan of everything.
    drain(resume(there.seen_table(at_ms(3))), &here, &there, at_ms(3));
    drain(resume(SeenTable::new(SlotRange::ALL)), &here, &there, at_ms(4));
    drain(Feed::clone_all(&here, Scope::Everything, there.origin()), &here, &there, at_ms(5));
    assert!(keys.iter().all(|key| held(&there, key).is_some()));
    // A feed skips records that its consumer stamped itself. For another consumer it sends these values, and they beat
    // the markers.
    drain(Feed::clone_all(&there, Scope::Everything, origin(9, 0)), &there, &here, at_ms(6));
    assert!(keys.iter().all(|key| held(&here, key) == held(&there, key)));
}

#[test]
fn sweep_finds_all_expired_values_within_its_budget() {
    let mut random = Pcg64Mcg::seed_from_u64(14);
    let ends: Vec<Option<u64>> =
        (0..KEYS).map(|_| random.random_ratio(2, 3).then(|| random.random_range(1..10_000))).collect();
    // Half of the keys share a slot, so that a sweep has to pause within it.
    let key =
        |number: usize| if number.is_multiple_of(2) { name(number) } else { format!("{{x}}{number}").into_bytes() };
    let store = Store::new(&options(2, 16));
    for (number, end) in ends.iter().enumerate() {
        write(&store, &key(number), b"v", end.and_then(in_ms), at_ms(0));
    }
    let (mut late, mut now_ms) = (Vec::new(), 0);
    while now_ms < 9_000 {
        now_ms += 1_000;
        for index in 0..store.stripes() {
            let mut calls = 0;
            loop {
                let swept = store.lock(index).sweep(at_ms(now_ms).wall, 100);
                assert!(swept.visited <= 100);
                calls += 1;
                // Written while the sweep pauses; expires in the next round.
                let extra = format!("{{x}}late:{now_ms}:{calls}").into_bytes();
                write(&store, &extra, b"v", in_ms(now_ms + 500), at_ms(now_ms));
                late.push((extra, now_ms + 500));
                if swept.complete {
                    break;
                }
                assert!(calls < 200, "the sweep does not end");
            }
        }
        let left = (0..KEYS).filter(|number| held(&store, &key(*number)).is_some());
        let expected = (0..KEYS).filter(|number| ends[*number].is_none_or(|end| end >= now_ms));
        assert_eq!(left.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        assert!(late.iter().all(|(key, end)| held(&store, key).is_some() == (*end >= now_ms)));
    }
}

#[test]
fn sweep_without_expired_values_visits_nothing() {
    let store = filled(EvictionPolicy::NoEviction, |_| in_ms(60_000));
    for index in 0..store.stripes() {
        let swept = store.lock(index).sweep(at_ms(59_999).wall, 1);
        assert_eq!((swept.visited, swept.complete), (0, true));
    }
}

#[test]
fn value_is_a_miss_after_the_millisecond_in_which_it_expires() {
    let store = filled(EvictionPolicy::NoEviction, |_| in_ms(60_000));
    let key = name(7);
    let at = store.address(&key);
    let mut stripe = store.lock(store.stripe_of(at.slot));
    assert!(stripe.peek(at, &key, at_ms(60_000).wall).is_some());
    assert!(stripe.peek(at, &key, at_ms(60_001).wall).is_none());
    assert_eq!(stripe.counters().expired, 1);
}

/// Returns a store that evicts by S3-FIFO, with room for about 1,000 values of [`read_through`].
fn queued(options: &StoreOptions) -> Store {
    let store = Store::new(options);
    store.settings().set_policy(EvictionPolicy::AllKeysS3Fifo);
    store.settings().set_max_memory(1_100_000);
    store.settings().set_tombstone_budget(0);
    store
}

/// Reads a key, and writes it after a miss. Returns whether it was a hit.
fn read_through(store: &Store, key: &[u8], now: Now) -> bool {
    let at = store.address(key);
    let is_hit = store.lock(store.stripe_of(at.slot)).read(at, key, now.wall).is_some();
    if !is_hit {
        store.make_room(now.wall).expect("values may go");
        write(store, key, &[b'v'; 1_000], None, now);
    }
    is_hit
}

#[test]
fn s3fifo_keeps_used_keys_through_a_scan_however_they_are_spread_over_stripes() {
    let store = queued(&options(64, 64));
    let used = || (0..500).filter(|number| read_through(&store, format!("{{a}}{number}").as_bytes(), at_ms(0))).count();
    assert_eq!([used(), used(), used()], [0, 500, 500]);
    (0..KEYS).for_each(|number| _ = read_through(&store, &name(number), at_ms(0)));
    assert_eq!(used(), 500);
}

#[test]
fn lru_keeps_recent_keys_within_one_second_however_they_are_spread_over_stripes() {
    let store = queued(&options(64, 64));
    store.settings().set_policy(EvictionPolicy::AllKeysLru);
    let used = || (0..500).filter(|number| read_through(&store, format!("{{a}}{number}").as_bytes(), at_ms(0))).count();
    let hits: Vec<_> = (0..40)
        .map(|round| {
            (0..100).for_each(|number| _ = read_through(&store, &name(100 * round + number), at_ms(0)));
            used()
        })
        .collect();
    assert_eq!(hits[20..], [500; 20]);
}

#[test]
fn s3fifo_lengthens_the_small_queue_for_keys_that_return_once() {
    let store = queued(&options(4, 64));
    let read = |number: usize| read_through(&store, format!("{{{}}}{number}", number % 8).as_bytes(), at_ms(0));
    (0..3_000).for_each(|number| _ = read(1_000_000 + number / 3));
    // Each key returns after 400 others: four times what the small queue holds at first.
    let hits = |numbers: std::ops::Range<usize>| numbers.filter(|number| read(number + 400) | read(*number)).count();
    assert!(hits(0..500) < 50);
    hits(500..3_000);
    assert!(hits(3_000..4_000) > 950);
}

#[test]
fn s3fifo_prefers_victims_that_all_regions_have() {
    let store = queued(&StoreOptions { peers: vec![region(2)], ..options(1, 64) });
    (0..500).for_each(|number| _ = read_through(&store, &name(number), at_ms(0)));
    store.settings().set_frontier(at_ms(10).wall);
    (1..500).step_by(2).for_each(|number| _ = write(&store, &name(number), &[b'w'; 1_000], None, at_ms(20)));
    store.settings().set_max_memory(store.settings().used_bytes() * 2 / 3);
    store.make_room(at_ms(20).wall).unwrap();
    assert!((1..500).step_by(2).all(|number| held(&store, &name(number)).is_some()));
}

/// Fills a linked store with values that are in use, and writes a burst of new ones that no region has confirmed.
/// Returns how many of those are evicted `ms` later, when the burst goes on.
fn lost_of_burst(policy: EvictionPolicy, ms: u64) -> usize {
    const BURST: usize = 400;
    let store = queued(&StoreOptions { peers: vec![region(2)], ..options(4, 64) });
    store.settings().set_policy(policy);
    let set = |number, expiry_ms, now: Now| {
        store.make_room(now.wall).expect("values may go");
        write(&store, &name(number), &[b'v'; 1_000], in_ms(expiry_ms), now);
    };
    for number in 0..2_000 {
        set(number, 1 << 30, at_ms(0));
        (0..3).for_each(|_| read(&store, number, at_ms(0)));
    }
    store.settings().set_frontier(at_ms(10).wall);
    (KEYS..KEYS + BURST / 2).for_each(|number| set(number, 1 << 20, at_ms(20)));
    (KEYS + BURST / 2..KEYS + BURST).for_each(|number| set(number, 1 << 20, at_ms(20 + ms)));
    (KEYS..KEYS + BURST).filter(|number| held(&store, &name(*number)).is_none()).count()
}

#[test]
fn burst_evicts_no_write_that_is_on_its_way_to_other_regions() {
    for (policy, _) in EvictionPolicy::NAMES.into_iter().filter(|(policy, _)| *policy != EvictionPolicy::NoEviction) {
        assert_eq!(lost_of_burst(policy, 100), 0, "{policy:?}");
    }
}

#[test]
fn s3fifo_keeps_the_values_in_use_through_a_scan_after_a_burst() {
    let store = queued(&StoreOptions { peers: vec![region(2)], ..options(4, 64) });
    let set = |number, ms| {
        store.make_room(at_ms(ms).wall).expect("values may go");
        write(&store, &name(number), &[b'v'; 1_000], None, at_ms(ms));
    };
    let set_in_use = |number, ms| (set(number, ms), (0..3).for_each(|_| read(&store, number, at_ms(ms))));
    (0..2_000).for_each(|number| _ = set_in_use(number, 0));
    store.settings().set_frontier(at_ms(10).wall);
    (2_000..3_000).for_each(|number| set(number, 20));
    // From here on, each write counts as confirmed.
    store.settings().set_frontier(at_ms(1_000).wall);
    (3_000..3_500).for_each(|number| _ = set_in_use(number, 30));
    (4_000..8_000).for_each(|number| set(number, 40));
    assert_eq!((3_000..3_500).filter(|number| held(&store, &name(*number)).is_none()).count(), 0);
}

#[test]
fn write_that_stays_unconfirmed_counts_like_any_other_value() {
    for policy in [EvictionPolicy::AllKeysS3Fifo, EvictionPolicy::AllKeysLfu, EvictionPolicy::VolatileTtl] {
        assert!(lost_of_burst(policy, EVICTION_WAIT_MAX.as_millis() as u64 + 10) > 50, "{policy:?}");
    }
}

#[test]
fn s3fifo_takes_over_the_values_of_another_policy_and_keeps_no_tickets_of_deleted_ones() {
    let store = filled(EvictionPolicy::AllKeysLfu, |_| None);
    store.settings().set_policy(EvictionPolicy::AllKeysS3Fifo);
    assert!(evicted(&store, 50, at_ms(1)).len() > KEYS / 2);

    let store = queued(&options(1, 64));
    for _ in 0..KEYS {
        read_through(&store, b"lock", at_ms(0));
        crate::support::delete(&store, b"lock", at_ms(0));
    }
    assert!(store.settings().used_bytes() < 200);
}

#[test]
fn s3fifo_evicts_no_new_value_while_it_takes_over_the_old_ones() {
    let store = Store::new(&options(64, 64));
    (0..1_000).for_each(|number| _ = read_through(&store, &name(number), at_ms(0)));
    store.settings().set_policy(EvictionPolicy::AllKeysS3Fifo);
    store.settings().set_max_memory(store.settings().used_bytes());
    let hits = || (1_000..1_050).filter(|number| read_through(&store, &name(*number), at_ms(0))).count();
    assert_eq!([hits(), hits()], [0, 50]);
    // A node without other nodes needs no markers.
    assert_eq!((store.counters().evicted >= 50, store.census().tombstones), (true, 0));
}

#[test]
fn spared_keys_stay_under_every_policy_until_their_rule_changes() {
    for (policy, _) in EvictionPolicy::NAMES.into_iter().skip(1) {
        let store = filled(policy, |_| in_ms(1 << 30));
        let rules = [("key:000", Rule { is_evictable: false, ..Rule::DEFAULT })].into_iter().collect();
        store.set_prefixes(Prefixes { rules, checksum: 0 });
        store.settings().set_max_memory(1);
        for _ in 0..2 {
            write(&store, b"other", b"v", in_ms(1 << 30), at_ms(1));
            assert_eq!(
                (store.make_room(at_ms(1).wall), store.census().values),
                (Err(OutOfMemory), 1_000),
                "{policy:?}"
            );
        }
        assert!((0..1_000).all(|number| held(&store, &name(number)).is_some()));
        store.set_prefixes(Prefixes::default());
        _ = store.make_room(at_ms(1).wall);
        assert_eq!(store.census().values, 0, "{policy:?}");
    }
}

#[test]
fn s3fifo_evicts_old_keys_of_other_stripes_while_the_due_one_is_locked() {
    let store = Store::new(&options(4, 64));
    store.settings().set_policy(EvictionPolicy::AllKeysS3Fifo);
    store.settings().set_max_memory(1 << 30);
    (0..KEYS).for_each(|number| _ = write(&store, &name(number), &[b'v'; 100], None, at_ms(0)));
    let stripe_of = |number: usize| store.stripe_of(store.address(&name(number)).slot);
    let oldest = evicted(&store, 1, at_ms(1)).len();
    store.settings().set_max_memory(store.settings().used_bytes() - 20 * 100);
    std::thread::scope(|scope| {
        let (_locked, (done, result)) = (store.lock(stripe_of(oldest)), std::sync::mpsc::channel());
        let store = &store;
        scope.spawn(move || done.send(store.make_room(at_ms(1).wall)));
        assert_eq!(result.recv_timeout(std::time::Duration::from_secs(60)), Ok(Ok(())));
    });
    let gone: Vec<_> = (oldest..KEYS).filter(|number| held(&store, &name(*number)).is_none()).collect();
    let next = (oldest..KEYS).filter(|number| stripe_of(*number) != stripe_of(oldest));
    assert!(!gone.is_empty());
    assert_eq!(gone, next.take(gone.len()).collect::<Vec<_>>());
}
