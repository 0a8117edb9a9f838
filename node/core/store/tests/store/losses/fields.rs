//! The expiry of a field belongs to its value, in all regions and on replicas.

use node_store::{Digest, Store};
use proptest::{
    collection::vec,
    prelude::{prop_assert_eq, proptest},
    sample::select,
};

use super::{Link, digest, forget_early, node, replica_of, run, send_all, settle, settle_and_ask, settle_first, tend};
use crate::support::{at_ms, nodes::transact, sampled};

/// Too long for a lapsed field to keep.
const LONG: &str = "a-value-of-more-than-twenty-four-bytes";

/// Returns two regions that both have the result of these commands.
fn regions_with(commands: &[&str]) -> [Store; 2] {
    let regions = [node(1, 2, 10_000), node(2, 2, 10_000)];
    commands.iter().for_each(|command| drop(run(&regions[0], command, 1)));
    settle(&[&regions[0], &regions[1]], 2);
    regions
}

/// Returns the value of a field of `h`, and its time to live.
fn field(store: &Store, name: &str, ms: u64) -> String {
    [run(store, &format!("HGET h {name}"), ms), run(store, &format!("HPTTL h FIELDS 1 {name}"), ms)].concat().join(" ")
}

#[track_caller]
fn agree_on(regions: &[Store; 2], ms: u64, expected: &str) {
    settle(&[&regions[0], &regions[1]], ms);
    assert_eq!(regions.each_ref().map(|store| field(store, "f", ms + 2)), [expected; 2]);
    assert!(regions.iter().all(|store| store.counters().refused_news == 0));
}

#[test]
fn lapsed_field_ends_an_older_value_although_a_third_region_has_forgotten_it() {
    let regions @ [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 10_000));
    run(us, "HSET h other v", 1);
    settle(&regions.each_ref(), 2);
    run(us, "HSET h a old", 10);
    run(eu, "HSETEX h PX 10 FIELDS 1 a new", 20);
    settle(&[eu, asia], 21);
    [eu, asia].iter().for_each(|store| tend(store, 10_000));
    forget_early(asia, 10_001);
    send_all(asia, eu, 10_002);
    Link::new(eu, us, 10_003).flow(10_003);
    assert_eq!(run(us, "HGET h a", 10_003), [""; 0]);
    let ms = settle_and_ask(&regions.each_ref(), 10_004);
    regions.iter().for_each(|store| assert_eq!(run(store, "HGETALL h", ms), ["other", "v"]));
}

#[test]
fn expiry_undoes_no_write_of_another_region() {
    for (write, expected) in [("HDEL h f", ":-2"), ("DEL h", ":-2"), ("HSET h f new", "new :-1")] {
        for expiry in ["HPEXPIRE h 50 FIELDS 1 f", "HPEXPIRE h 5000 FIELDS 1 f", "HPERSIST h FIELDS 1 f"] {
            for (write_ms, expiry_ms) in [(10, 20), (20, 10)] {
                let regions = regions_with(&["HSETEX h PX 1000 FIELDS 1 f old"]);
                run(&regions[0], write, write_ms);
                run(&regions[1], expiry, expiry_ms);
                tend(&regions[1], 90);
                agree_on(&regions, 100, expected);
            }
        }
    }
}

#[test]
fn removal_that_was_forgotten_early_lets_an_expiry_end_only_the_increments_of_its_own_field() {
    for (removed, expected) in [("g", "111 :8990"), ("f", "100 :8990")] {
        let regions = regions_with(&["HSET h g 1 other 1"]);
        run(&regions[1], "HINCRBY h f 1", 10);
        run(&regions[0], "HINCRBY h f 10", 11);
        run(&regions[0], &format!("HDEL h {removed}"), 12);
        forget_early(&regions[0], 13);
        run(&regions[0], "HINCRBY h f 100", 14);
        run(&regions[0], "HPEXPIRE h 9000 FIELDS 1 f", 14);
        settle(&[&regions[0], &regions[1]], 20);
        assert_eq!(regions.each_ref().map(|store| field(store, "f", 24)), [expected; 2]);
    }
}

#[test]
fn expired_field_hides_an_older_value_that_arrives_later() {
    let regions = regions_with(&["HSET h other 1"]);
    run(&regions[1], "HSET h f old", 10);
    run(&regions[0], "HSETEX h PX 5 FIELDS 1 f new", 20);
    tend(&regions[0], 60_000);
    agree_on(&regions, 60_001, ":-2");
}

#[test]
fn extension_behind_a_cut_brings_a_field_back() {
    for other in ["HSET h other 1", "HLEN h"] {
        let regions = regions_with(&[&format!("HSETEX h PX 100 FIELDS 1 f {LONG}"), other]);
        let replica = replica_of(&regions[0]);
        let mut to_replica = Link::new(&regions[0], &replica, 3);
        to_replica.flow(4);
        run(&regions[1], "HPEXPIRE h 90000 FIELDS 1 f", 50);
        to_replica.flow(60_000);
        for store in [&regions[0], &replica] {
            tend(store, 60_000);
            assert_eq!((store.counters().expired_fields, &*field(store, "f", 60_000)), (1, ":-2"));
        }
        agree_on(&regions, 60_048, &format!("{LONG} :30000"));
        to_replica.flow(60_050);
        assert_eq!(field(&replica, "f", 60_050), format!("{LONG} :30000"));
    }
}

/// Returns two regions. In the first a field has lapsed, and all have seen that. The second has removed its expiry before
/// it heard of it, and has not sent that yet.
fn regions_with_a_late_change() -> [Store; 2] {
    let regions = regions_with(&["HSET h f v other 1", "HEXPIRE h 900 FIELDS 1 f"]);
    let [us, eu] = &regions;
    run(us, "HPEXPIRE h 1 FIELDS 1 f", 10);
    Link::new(eu, us, 20).flow(20);
    run(eu, "HPERSIST h FIELDS 1 f", 30);
    Link::new(us, eu, 40).flow(40);
    us.update_matrix(|matrix| matrix.report(eu.origin(), &eu.seen_minima(at_ms(41))));
    regions
}

#[test]
fn lapsed_field_waits_for_a_change_that_a_report_has_overtaken() {
    let regions = regions_with_a_late_change();
    [50, 51, 5_000, 5_001].into_iter().for_each(|ms| tend(&regions[0], ms));
    assert!(regions[0].settings().frontier() > at_ms(12).wall && regions[0].settings().tombstone_bytes() > 0);
    agree_on(&regions, 6_000, "v :-1");
}

#[test]
fn lapsed_field_waits_for_a_region_whose_stamps_are_ahead_of_its_clock() {
    let regions = regions_with(&["HSET h f 1 other 1", "HPEXPIRE h 99 FIELDS 1 f"]);
    let mut links = [0, 1].map(|from| Link::new(&regions[from], &regions[1 - from], 150));
    for ms in 150..160 {
        links.iter_mut().for_each(|link| link.flow(ms));
        tend(&regions[0], ms);
    }
    assert_eq!(run(&regions[1], "HINCRBY h f 1", 90), [":2"]);
    links[1].flow(160);
    agree_on(&regions, 200, ":-2");
}

#[test]
fn hash_whose_only_field_has_lapsed_waits_for_each_late_increment() {
    let regions = regions_with(&["HSET h f 1", "HPEXPIRE h 99 FIELDS 1 f"]);
    let mut links = [0, 1].map(|from| Link::new(&regions[from], &regions[1 - from], 150));
    for ms in 150..170 {
        links.iter_mut().for_each(|link| link.flow(ms));
        tend(&regions[0], ms);
        if ms == 155 {
            assert_eq!(run(&regions[1], "HINCRBY h f 1", 90), [":2"]);
        }
    }
    assert_eq!(regions[0].census().tombstones, 1);
    assert_eq!(run(&regions[1], "HINCRBY h f 1", 91), [":3"]);
    agree_on(&regions, 200, ":-2");
    [2_000, 4_000, 6_000].into_iter().for_each(|ms| settle(&[&regions[0], &regions[1]], ms));
    assert_eq!((regions[0].census().tombstones, regions[0].counters().refused_news), (0, 0));
}

#[test]
fn increment_by_a_slow_clock_lapses_in_a_region_that_has_forgotten_the_field() {
    for is_early in [false, true] {
        let regions @ [us, eu] = &regions_with(&["HSET h other v", "HINCRBY h f 1", "HPEXPIRE h 100 FIELDS 1 f"]);
        if is_early {
            run(us, "HINCRBY h f 0", 10);
            Link::new(us, eu, 11).flow(11);
            run(eu, "SET {h}clock ahead", 200);
            tend(us, 3_000);
            forget_early(us, 3_000);
        } else {
            run(us, "HSET h other w", 2_000);
            [2_000, 3_000].into_iter().for_each(|ms| settle_first(us, eu, ms));
        }
        assert_eq!(run(eu, "HINCRBY h f 10", 50), [":11"]);
        tend(eu, 3_010);
        Link::new(eu, us, 3_020).flow(3_020);
        assert_eq!(field(us, "f", 3_020), ":-2", "early: {is_early}");
        let ms = settle_and_ask(&[us, eu], 3_030);
        assert_eq!(regions.each_ref().map(|store| field(store, "f", ms)), [":-2"; 2], "early: {is_early}");
    }
}

#[test]
fn increment_that_arrives_after_its_field_has_lapsed_and_was_forgotten_stays_away() {
    let regions @ [us, eu] = &regions_with(&["HSET h other v", "HINCRBY h f 1", "HPEXPIRE h 100 FIELDS 1 f"]);
    assert_eq!(run(eu, "HINCRBY h f 10", 50), [":11"]);
    let mut link = Link::new(eu, us, 51);
    let (batch, _) = link.send(at_ms(51), usize::MAX);
    tend(us, 3_000);
    forget_early(us, 3_000);
    link.deliver(&batch, at_ms(3_010), || {});
    assert_eq!(field(us, "f", 3_010), ":-2");
    let ms = settle_and_ask(&[us, eu], 3_020);
    assert_eq!(regions.each_ref().map(|store| field(store, "f", ms)), [":-2"; 2]);
}

#[test]
fn replica_follows_its_primary_when_a_forgotten_removal_ends_the_expiry_of_a_sum() {
    let regions @ [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 10_000));
    run(us, "HSET h other v", 1);
    settle(&regions.each_ref(), 2);
    // This link does not know that the first share has arrived, so its piece leaves that share out.
    let mut link = Link::new(eu, us, 5);
    link.flow(5);
    transact(asia, &["HINCRBY h f 1", "HPEXPIRE h 9000 FIELDS 1 f", "SET {h}log 1"], 10);
    [us, eu].into_iter().for_each(|to| Link::new(asia, to, 11).flow(11));
    run(us, "HDEL h f", 20);
    forget_early(us, 21);
    run(eu, "HINCRBY h f 10", 30);
    link.flow(31);
    let replica = replica_of(us);
    let mut to_replica = Link::new(us, &replica, 32);
    to_replica.flow(32);
    assert_eq!(field(&replica, "f", 32), "10 :8978");
    send_all(eu, us, 40);
    to_replica.flow(41);
    assert_eq!(field(&replica, "f", 41), field(us, "f", 41));
}

#[test]
fn change_of_a_field_that_was_forgotten_early_costs_no_other_field() {
    let [us, eu] = regions_with_a_late_change();
    us.settings().set_tombstone_budget(0);
    tend(&us, 50);
    assert_eq!((us.counters().expired_fields, us.counters().forgotten_early), (1, 1));
    settle(&[&us, &eu], 60);
    assert_eq!([&us, &eu].map(|store| run(store, "HGETALL h", 70)), [["other", "1"]; 2]);
}

#[test]
fn increments_add_up_within_each_window() {
    let regions = regions_with(&["HINCRBY h f 100", "HPEXPIRE h 99 FIELDS 1 f"]);
    let count = |ms| {
        for (store, amount) in regions.iter().zip([1, 2]) {
            run(store, &format!("HINCRBY h f {amount}"), ms);
            run(store, "HPEXPIRE h 100 NX FIELDS 1 f", ms);
        }
    };
    count(10);
    agree_on(&regions, 18, "103 :80");
    count(200);
    agree_on(&regions, 208, "3 :90");
    // Only one region has forgotten that window when the next begins.
    let mut links = [0, 1].map(|from| Link::new(&regions[from], &regions[1 - from], 400));
    for ms in (400..4_000).step_by(400) {
        links.iter_mut().for_each(|link| link.flow(ms));
        tend(&regions[0], ms);
    }
    assert_eq!(regions.each_ref().map(|store| store.census().values + store.census().tombstones > 0), [false, true]);
    run(&regions[0], "HINCRBY h f 7", 4_010);
    run(&regions[0], "HPEXPIRE h 100 FIELDS 1 f", 4_010);
    agree_on(&regions, 4_018, "7 :90");
}

#[test]
fn increment_after_an_unknown_expiry_begins_the_field_anew() {
    let regions = regions_with(&["HSET h f 100"]);
    run(&regions[0], "HPEXPIRE h 10 FIELDS 1 f", 10);
    run(&regions[1], "HINCRBY h f 5", 15);
    run(&regions[1], "HINCRBY h f 1", 5_000);
    agree_on(&regions, 6_000, "1 :-1");
    run(&regions[0], "HPEXPIRE h 1002 FIELDS 1 f", 7_000);
    agree_on(&regions, 7_000, "1 :1000");
}

#[test]
fn large_hash_expires_in_steps_and_leaves_nothing() {
    const FIELDS: u64 = 5_000;
    for regions in [1, 2] {
        let (store, other) = (node(1, regions, 10), node(2, 2, 10));
        (0..FIELDS).for_each(|field| drop(run(&store, &format!("HSETEX h PX 10 FIELDS 1 {field} v"), 1)));
        let (index, mut steps) = (store.stripe_of(store.address(b"h").slot), 0);
        store.lock(index).sweep(at_ms(20).wall, usize::MAX);
        while store.counters().expired_fields < FIELDS && store.lock(index).collect(1) {
            steps += 1;
        }
        assert_eq!((store.counters().expired_fields, store.counters().expired), (FIELDS, 1));
        assert!(steps >= FIELDS / node_store::limits::EXPIRED_FIELDS_PER_HOLD as u64, "{steps}");
        if regions == 2 {
            [30, 2_000].into_iter().for_each(|ms| settle(&[&store, &other], ms));
        }
        tend(&store, 2_010);
        assert_eq!((store.census().values, store.census().tombstones, store.settings().tombstone_bytes()), (0, 0, 0));
    }
}

#[test]
fn digest_has_the_expiries_and_does_not_depend_on_the_sweep() {
    for fields in [3, 300] {
        let sets: Vec<_> = (0..fields).map(|field| format!("HSETEX h PX {} FIELDS 1 f{field} v", 99 + field)).collect();
        let [us, eu] = regions_with(&sets.iter().map(String::as_str).collect::<Vec<_>>());
        tend(&us, 102);
        assert_eq!((us.counters().expired_fields, digest(&us, true, 102)), (2, digest(&eu, true, 102)));
        assert_ne!(digest(&eu, true, 101), digest(&eu, true, 102));
        assert_eq!(digest(&eu, true, 999), Digest::default());
    }
    let [one, other] = [100, 101].map(|ms| regions_with(&[&format!("HSETEX h PX {ms} FIELDS 1 f v")]));
    assert_ne!(digest(&one[0], true, 5), digest(&other[0], true, 5));
}

const COMMANDS: [&str; 14] = [
    "HSET h @ #",
    "HSETEX h PX 25 FIELDS 1 @ #",
    "HSETEX h PX 25 FIELDS 1 @ #.000000000000000000000000000",
    "HSETEX h KEEPTTL FIELDS 1 @ #",
    "HPEXPIRE h 15 FIELDS 1 @",
    "HPEXPIRE h 40 FIELDS 1 @",
    "HPEXPIRE h 90000 FIELDS 1 @",
    "HPERSIST h FIELDS 1 @",
    "HDEL h @",
    "HINCRBY h n #",
    "HINCRBY h n #",
    "HPEXPIRE h 20 NX FIELDS 1 n",
    "HSETEX h PX 30 FIELDS 1 n #",
    "DEL h",
];

proptest! {
    #![proptest_config(sampled())]

    /// Each step is a command, the delivery of all that one link has, or periodic work.
    #[test]
    fn regions_and_a_replica_agree_whenever_changes_arrive(
        steps in vec((0..3_usize, 0..9_usize, select(&COMMANDS[..]), select(&["a", "b", "n"][..])), 1..250),
        padding in select(&[0, 1, 200][..]),
    ) {
        let regions = [1, 2, 3].map(|id| node(id, 3, 10_000));
        (0..padding).for_each(|field| drop(run(&regions[0], &format!("HSET h {field} v"), 1)));
        settle(&regions.each_ref(), 2);
        let replica = replica_of(&regions[0]);
        let mut to_replica = Link::new(&regions[0], &replica, 4);
        let mut links = [0, 1, 2].map(|from| [1, 2].map(|step| Link::new(&regions[from], &regions[(from + step) % 3], 4)));
        for (ms, (region, what, command, name)) in (10..).zip(steps) {
            let is_text = command.contains("#.");
            match what {
                0..4 => links[region][what % 2].flow(ms),
                4 => tend(&regions[region], ms),
                5 if region == 0 => to_replica.flow(ms),
                5 => tend(&replica, ms),
                _ if is_text && name == "n" => {}
                _ => drop(run(&regions[region], &command.replace('@', name).replace('#', &ms.to_string()), ms)),
            }
        }
        for ms in [1_000, 1_001, 1_002, 3_000, 3_001] {
            links.iter_mut().flatten().for_each(|link| link.flow(ms));
            regions.iter().for_each(|store| tend(store, ms));
            to_replica.flow(ms);
        }
        let state = |store| (["a", "b", "n"].map(|name| field(store, name, 4_000)), run(store, "HLEN h", 4_000));
        for store in [&regions[1], &regions[2], &replica] {
            prop_assert_eq!((state(store), store.counters().refused_news), (state(&regions[0]), 0));
        }
    }
}
