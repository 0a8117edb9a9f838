//! Bitmaps, HyperLogLogs and strings that change in parts end as on one server, and become plain strings again.

use node_store::{FeedItem, Sabotage, Store, Vocabulary};
use rand::{RngExt, seq::IndexedRandom};
use rand_pcg::Pcg64Mcg;

use super::{
    agreed,
    regions::{Nodes, Regions},
    regions_with,
};
use crate::support::{
    at_ms,
    nodes::{Link, evict, links, node, read, run, settle, settle_and_ask, settle_first, tend, transact},
    seeds::{sample, variable},
};

#[test]
fn visitors_of_two_regions_count_as_on_one_server() {
    let (regions, alone) = (regions_with(&[]), node(1, 1, 100));
    for number in 0..970 {
        let line = format!("PFADD visitors {number}");
        assert_eq!([&regions[number % 2], &alone].map(|store| run(store, &line, 10 + number as u64).len()), [1, 1]);
    }
    assert_eq!(agreed(&regions, "PFCOUNT visitors", 1_000), run(&alone, "PFCOUNT visitors", 1_000)[0]);
    assert_eq!(read(&regions[1], b"visitors", 1_010), read(&alone, b"visitors", 1_010));
}

#[test]
fn delete_ends_what_is_older_and_the_expiry_stays() {
    for (old, new, count, left) in [
        ("PFADD k a b c", "PFADD k a", "PFCOUNT k", ":1"),
        ("SETRANGE k 0 \x7f\x7f", "SETBIT k 1 1", "BITCOUNT k", ":1"),
        ("SETRANGE k 0 \x7f\x7f", "BITFIELD k SET u4 4 15", "BITCOUNT k", ":4"),
        ("SET k old", "APPEND k new", "GET k", "new"),
        ("SET k old", "SETRANGE k 1 N", "GET k", "\0N"),
    ] {
        for (other, line, reply) in
            [("DEL k", count, left), ("PEXPIREAT k 1900000000000", "PEXPIRETIME k", ":1900000000000")]
        {
            let regions = regions_with(&[old]);
            run(&regions[0], other, 10);
            run(&regions[1], new, 20);
            assert_eq!(agreed(&regions, line, 30), reply, "{new} after {other}");
        }
    }
}

#[test]
fn older_region_gets_a_string_again_that_an_earlier_patch_has_changed() {
    let [us, eu, older] = &[1, 2, 3].map(|id| node(id, 3, 1_000));
    run(us, "SET k a", 1);
    settle(&[us, eu, older], 2);
    // Neither has a link yet that tells it of the older region.
    run(eu, "APPEND k e", 10);
    run(us, "APPEND k u", 20);
    let mut to_older = Link::new(us, older, 21);
    to_older.feed.set_vocabulary(Vocabulary::Collections);
    to_older.flow(21);
    assert_eq!(run(older, "GET k", 22), ["au"]);
    Link::new(eu, us, 30).flow(30);
    to_older.flow(31);
    Link::new(us, eu, 32).flow(32);
    assert_eq!([us, eu, older].map(|store| run(store, "GET k", 33)), [["aeu"]; 3]);
}

#[test]
fn counter_takes_patches_and_a_patched_number_takes_increments() {
    for (before, first, second, left) in [
        ("APPEND k 1", "INCR k", "INCR k", "3"),
        ("APPEND k 77", "DEL k", "INCR k", "1"),
        ("INCRBY k 77", "DEL k", "APPEND k b", "b"),
        ("INCRBY k 77", "SET k new", "APPEND k b", "newb"),
        ("INCR k", "APPEND k a", "APPEND k b", "1ab"),
        ("INCR k", "SETBIT k 5 1", "SETBIT k 6 1", "7"),
    ] {
        // One region may have folded before the other.
        for folding in [0..0, 0..1, 1..2, 0..2] {
            let regions @ [us, eu] = &regions_with(&[before]);
            let mut links = links(&[us, eu], 3);
            for ms in (1..6).map(|second| 1_000 * second) {
                (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(ms)));
                regions[folding.clone()].iter().for_each(|store| tend(store, ms));
            }
            run(us, first, 6_000);
            run(eu, second, 6_010);
            assert_eq!(agreed(regions, "GET k", 6_020), left, "{before}, {first} and {second}; {folding:?}");
        }
    }
}

#[test]
fn appends_of_two_regions_line_up() {
    let regions = regions_with(&["SET log -"]);
    (0..6).for_each(|turn| _ = run(&regions[turn % 2], &format!("APPEND log {turn}"), 10 + turn as u64));
    assert_eq!(agreed(&regions, "GET log", 30), "-012345");
}

#[test]
fn bit_travels_without_its_bitmap_and_leaves_a_plain_string() {
    let [us, eu] = &regions_with(&["SETBIT k 8000000 1"]);
    (1..5).for_each(|second| settle(&[us, eu], 1_000 * second));
    assert!([us, eu].into_iter().all(|store| is_plain(store, "k")));
    let (mut link, mut bytes) = (Link::new(us, eu, 5_000), 0);
    link.flow(5_000);
    run(us, "SETBIT k 77 1", 5_001);
    link.feed.poll(us, at_ms(5_002), usize::MAX, |item| {
        bytes += match item {
            FeedItem::Piece { piece, .. } => piece.bytes.len(),
            other => 1_000_000 * usize::from(other.key().is_some()),
        };
        0
    });
    assert!((1..80).contains(&bytes), "{bytes}");
}

#[test]
fn region_that_has_evicted_a_bitmap_gets_it_back_with_its_next_bit() {
    for writer in 0..2 {
        let regions = regions_with(&["SETBIT k 1 1", "SETBIT k 900 1"]);
        (1..5).for_each(|second| settle(&regions.each_ref(), 1_000 * second));
        evict(&regions[1], "k", 5_000);
        run(&regions[writer], "SETBIT k 5 1", 5_001);
        let ms = settle_and_ask(&regions.each_ref(), 5_010);
        assert_eq!(agreed(&regions, "BITCOUNT k", ms), ":3");
    }
}

#[test]
fn patches_that_keep_coming_are_folded() {
    let nodes = Nodes::new();
    let mut regions = Regions::new(&nodes, 1);
    for second in 0..40 {
        for bit in 1_000 * second..1_000 * (second + 1) {
            run(&nodes.primaries[bit % 3], &format!("SETBIT k {bit} 1"), regions.ms);
        }
        regions.rest(1);
    }
    for store in &nodes.primaries {
        let at = store.address(b"k");
        let bytes = store.lock(store.stripe_of(at.slot)).entry_bytes(at, b"k", at_ms(regions.ms).wall);
        assert!(bytes < Some(200_000) && run(store, "BITCOUNT k", regions.ms) == [":40000"], "{bytes:?}");
    }
}

#[test]
fn random_changes_end_as_on_one_server() {
    let first = variable("MERIDIAN_TEST_SEED").unwrap_or(0);
    for seed in first..first + variable("MERIDIAN_TEST_SEEDS").unwrap_or(120 / u64::from(sample())) {
        assert_eq!(difference(seed), None, "MERIDIAN_TEST_SEED={seed}");
    }
}

#[test]
fn regions_agree_on_any_mixture_of_increments_patches_and_expiries() {
    const LINES: [&str; 11] = [
        "INCR k",
        "INCR k",
        "APPEND k 1",
        "APPEND k 0",
        "SETBIT k 6 1",
        "SETRANGE k 0 4",
        "SET k 7",
        "DEL k",
        "GETDEL k",
        "PEXPIRE k 900",
        "PEXPIRE k 90000",
    ];
    // A replica kept a counter that its primary had dropped at its expiry, and then got a head without the expiry.
    // 37: a region took a converted counter for a fold.
    const ONCE_FAILED: [u64; 3] = [37, 384, 1_015];
    let first = variable("MERIDIAN_TEST_SEED").unwrap_or(0);
    let count = variable("MERIDIAN_TEST_SEEDS").unwrap_or(120 / u64::from(sample()));
    for seed in (first..first + count).chain(ONCE_FAILED) {
        let nodes = Nodes::new();
        let mut regions = Regions::new(&nodes, seed);
        for turn in 0..400 {
            // Each key gets a few writes, so that a later one does not hide a difference.
            let (store, key) = (regions.step(), format!(" {{k}}{}", turn / 5));
            run(store, &LINES.choose(&mut regions.random).unwrap().replacen(" k", &key, 1), regions.ms);
        }
        regions.rest(12);
        for key in (0..80).map(|number| format!("{{k}}{number}")) {
            let state = |store| ["GET", "PEXPIRETIME"].map(|look| run(store, &format!("{look} {key}"), regions.ms));
            let states: Vec<_> = nodes.all().map(state).collect();
            assert!(states.iter().all(|it| *it == states[0]), "MERIDIAN_TEST_SEED={seed}: {key} is {states:?}");
        }
    }
}

#[test]
fn fold_waits_for_an_append_that_was_made_without_knowing_its_patches() {
    for broken in [None, Some(Sabotage::FoldsAtOnce)] {
        let [us, eu] = &regions_with(&["SET k abc"]);
        broken.into_iter().for_each(|rule| us.settings().sabotage(rule));
        let (mut forth, mut back) = (Link::new(us, eu, 3), Link::new(eu, us, 3));
        for ms in [1_000, 2_000, 3_000, 4_000] {
            [&mut forth, &mut back].into_iter().for_each(|link| link.flow(ms));
            tend(us, ms);
        }
        run(us, "SETRANGE k 5 x", 5_010);
        back.flow(5_011);
        run(eu, "APPEND k !", 5_012);
        forth.flow(5_013);
        // These reports overtake the append.
        for ms in [15_000, 15_001] {
            back.report(ms);
            tend(us, ms);
        }
        assert_eq!(is_plain(us, "k"), broken.is_some());
        (16..22).for_each(|second| settle(&[us, eu], 1_000 * second));
        let [here, there] = [us, eu].map(|store| read(store, b"k", 22_000));
        assert_eq!(here.as_deref() == Some(b"abc!\0x") && here == there, broken.is_none(), "{here:?} {there:?}");
    }
}

#[test]
fn remainder_fetches_the_value_that_it_has_dropped_and_does_not_take_it_for_a_fold() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    settle(&[us, eu], 1);
    run(us, "SET k base", 5);
    Link::new(us, eu, 6).flow(6);
    evict(eu, "k", 7);
    run(eu, "APPEND k +eu", 8);
    run(us, "APPEND k +us", 9);
    Link::new(us, eu, 10).flow(10);
    let ms = settle_and_ask(&[us, eu], 11);
    assert_eq!([us, eu].map(|store| run(store, "GET k", ms)), [["base+eu+us"]; 2]);
}

#[test]
fn remainder_is_completed_by_a_region_that_has_folded_beyond_it() {
    let [us, eu] = &regions_with(&[]);
    run(us, "APPEND k a", 5);
    settle(&[us, eu], 6);
    run(us, "APPEND k b", 10);
    // The frontier of the second region stands still, as beside a replica that is down.
    (1..8).for_each(|second| settle_first(us, eu, 1_000 * second));
    assert!(is_plain(us, "k"));
    evict(eu, "k", 8_000);
    run(eu, "APPEND k c", 8_001);
    let ms = settle_and_ask(&[eu, us], 8_002);
    assert_eq!([us, eu].map(|store| run(store, "GET k", ms)), [["abc"]; 2]);
}

/// The keys, and whether one server gives the right result. It does not if appends meet other patches.
const KEYS: [(&str, bool); 4] = [("bits", true), ("sketch", true), ("log", true), ("mixed", false)];

/// Sends random commands to three regions and to one server. Returns the first key on which they differ in the end.
fn difference(seed: u64) -> Option<String> {
    let (nodes, alone) = (Nodes::new(), node(1, 1, 100));
    let mut regions = Regions::new(&nodes, seed);
    for _ in 0..250 {
        let (store, (key, _)) = (regions.step(), KEYS.choose(&mut regions.random)?);
        let lines: Vec<_> =
            (0..[1, 1, 1, 3][regions.random.random_range(0..4)]).map(|_| change(key, &mut regions.random)).collect();
        let lines: Vec<_> = lines.iter().map(String::as_str).collect();
        let (delete, deletes) = (format!("DEL {key}"), regions.random.random_ratio(1, 25));
        let lines = if deletes { vec![delete.as_str()] } else { lines };
        [store, &alone].into_iter().for_each(|store| _ = transact(store, &lines, regions.ms));
    }
    regions.rest(12);
    KEYS.into_iter().find_map(|(key, is_exact)| {
        let values: Vec<_> = nodes.all().map(|store| read(store, key.as_bytes(), regions.ms)).collect();
        let expected = if is_exact { &read(&alone, key.as_bytes(), regions.ms) } else { &values[0] };
        let is_right =
            values.iter().all(|value| value == expected) && nodes.primaries.iter().all(|it| is_plain(it, key));
        (!is_right).then(|| format!("{key}: {values:?} for {expected:?}"))
    })
}

/// Returns a write that does not depend on what its region holds.
fn change(key: &str, random: &mut Pcg64Mcg) -> String {
    let (number, bit) = (random.random_range(0..100), random.random_range(0..2));
    match (key, random.random_range(0..40)) {
        ("sketch", _) => format!("PFADD {key} {number}"),
        (_, 0) => format!("SET {key} <{number}>"),
        ("log", _) | ("mixed", 1..15) => format!("APPEND {key} {number},"),
        (_, ..20) => format!("SETRANGE {key} {} {}", number % 20, "abcdefghijkl".split_at(number % 11).1),
        (_, ..25) => format!("BITFIELD {key} SET u7 {number} {number}"),
        _ => format!("SETBIT {key} {number} {bit}"),
    }
}

fn is_plain(store: &Store, key: &str) -> bool {
    let at = store.address(key.as_bytes());
    store.lock(store.stripe_of(at.slot)).holds_collection(at, key.as_bytes()) != Some(true)
}
