//! What a region has to forget early costs no other key, and no other member.

use node_store::{EvictionPolicy, FeedItem, Sabotage, Store};

use super::{Link, evict, forget_early, links, members, node, run, settle, settle_and_ask, tend};
use crate::support::{
    at_ms,
    nodes::{fill, read},
    region,
    seeds::variable,
};

/// The default budget has 6.7 bytes for each of 10 million keys, which are 610 in each slot.
const KEYS_PER_SLOT: usize = 610;
const BUDGET_PER_SLOT: usize = 4_096;

/// Runs a cut in which each side ends this many keys in each slot. Returns how many sessions from the cut are missing
/// afterwards, and how many there were. Asserts that no older key is, and that no deleted one is back.
fn long_cut(ended: usize, end: impl Fn(&Store, &str, u64), broken: Option<Sabotage>) -> (usize, usize) {
    // All slots make it the full size. With fewer, the least room for traces would exceed the budget.
    let slots: usize = variable("MERIDIAN_TEST_SLOTS").unwrap_or(352);
    let tags = (0..).map(|number| format!("{{{number}}}"));
    let mut taken = node_protocol::slot::SlotSet::new();
    let tags: Vec<_> =
        tags.filter(|tag| taken.insert(node_protocol::slot::Slot::of(tag.as_bytes()))).take(slots).collect();
    let regions @ [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    let keys = |name: &str, count| {
        let name = name.to_owned();
        tags.iter().flat_map(move |tag| (0..count).map(|number| format!("{tag}{name}:{number}")).collect::<Vec<_>>())
    };
    for key in keys("shared", 20).chain(keys("logout0", 5)).chain(keys("logout1", 5)) {
        run(us, &format!("SET {key} v"), 1);
    }
    settle(&[us, eu], 2);
    for (side, store) in regions.iter().enumerate() {
        broken.inspect(|rule| store.settings().sabotage(*rule));
        store.settings().set_tombstone_budget(slots * BUDGET_PER_SLOT);
        keys(&format!("session{side}"), 30).for_each(|key| _ = run(store, &format!("SET {key} v"), 5));
        keys(&format!("hash{side}"), 10).for_each(|key| _ = run(store, &format!("HSET {key} f v"), 5));
        keys(&format!("logout{side}"), 5).for_each(|key| _ = run(store, &format!("DEL {key}"), 6));
        for round in 0..10 {
            keys(&format!("ended{side}:{round}"), ended / 10).for_each(|key| end(store, &key, 20_000 * round + 10));
            [19_000, 19_100].into_iter().for_each(|ms| tend(store, 20_000 * round + ms));
            assert!(store.settings().tombstone_bytes() <= slots * BUDGET_PER_SLOT);
        }
    }
    let ms = settle_and_ask(&[us, eu], 200_000);
    let missing = |name: &str, count| {
        keys(name, count).filter(|key| regions.iter().any(|it| run(it, &format!("EXISTS {key}"), ms) == [":0"])).count()
    };
    assert_eq!(missing("shared", 20), 0);
    for key in keys("logout0", 5).chain(keys("logout1", 5)) {
        assert_eq!(regions.each_ref().map(|store| run(store, &format!("EXISTS {key}"), ms)), [[":0"]; 2]);
    }
    tend(us, ms);
    assert!(us.settings().tombstone_bytes() == 0, "traces are given up once all regions have passed them");
    (missing("session0", 30) + missing("session1", 30) + missing("hash0", 10) + missing("hash1", 10), 80 * slots)
}

fn delete(store: &Store, key: &str, ms: u64) {
    run(store, &format!("DEL {key}"), ms);
}

#[test]
fn keys_of_a_long_cut_stay_although_both_sides_have_deleted_many_others() {
    assert_eq!(long_cut(KEYS_PER_SLOT, delete, None).0, 0);
}

#[test]
fn keys_of_a_long_cut_stay_although_many_others_have_expired() {
    assert_eq!(long_cut(KEYS_PER_SLOT, |store, key, ms| _ = run(store, &format!("SET {key} v PX 100"), ms), None).0, 0);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn few_keys_are_lost_in_a_cut_that_is_three_times_as_long() {
    let (missing, all) = long_cut(3 * KEYS_PER_SLOT, delete, None);
    println!("{missing} of {all} keys are missing");
    assert!(missing * 100 <= all, "{missing} of {all}");
}

#[test]
fn most_keys_of_a_long_cut_are_lost_without_traces() {
    let (missing, all) = long_cut(KEYS_PER_SLOT, delete, Some(Sabotage::DoubtsSlot));
    assert!(missing > all / 2, "{missing} of {all}");
}

/// Lets a region work on a queue, a capped list, a sliding window and a leaderboard.
fn work(store: &Store, side: usize, step: u64, ms: u64) {
    let lines = [
        format!("RPUSH queue {side}:{step} {side}:{step}:2"),
        "LPOP queue".to_owned(),
        format!("LPUSH capped {side}:{step}"),
        "LTRIM capped 0 49".to_owned(),
        format!("ZADD window {step} {side}:{step}"),
        format!("ZREMRANGEBYSCORE window -inf ({}", step.saturating_sub(49)),
        format!("ZINCRBY board 1 player{}", step % 400),
        format!("ZADD board 0 guest{side}:{step}"),
        format!("ZREM board guest{side}:{step}"),
    ];
    lines.iter().for_each(|line| _ = run(store, line, ms));
}

fn sizes(store: &Store, ms: u64) -> [String; 4] {
    ["LLEN queue", "LLEN capped", "ZCARD window", "ZCOUNT board 4 4"].map(|line| run(store, line, ms).concat())
}

#[test]
fn collections_merge_after_both_sides_of_a_cut_have_forgotten_their_removals() {
    let regions @ [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    settle(&[us, eu], 0);
    for (side, store) in regions.iter().enumerate() {
        store.settings().set_tombstone_budget(2_000);
        for step in 0..800 {
            work(store, side, step, 10 + 20 * step);
            if step % 50 == 0 {
                tend(store, 10 + 20 * step);
            }
        }
        assert!(store.counters().forgotten_early > 0);
    }
    let ms = settle_and_ask(&[us, eu], 20_000);
    assert_eq!([us, eu].map(|store| sizes(store, ms)), [[":1600", ":100", ":100", ":400"]; 2]);
}

#[test]
fn regions_that_hear_each_other_lose_nothing_while_a_third_one_is_down() {
    let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 1_000));
    settle(&[us, eu, asia], 0);
    let mut links = links(&[us, eu], 5);
    [us, eu].iter().for_each(|store| store.settings().set_tombstone_budget(2_000));
    for step in 0..400 {
        let ms = 10 + 50 * step;
        for (side, store) in [us, eu].into_iter().enumerate() {
            for line in [
                format!("DEL cache:{side}:{step}"),
                format!("HSET hash {side}:{step} v"),
                format!("HDEL hash {side}:{}", step / 2),
            ] {
                run(store, &line, ms);
            }
            if step % 10 == 0 {
                tend(store, ms);
            }
        }
        if step % 3 == 0 {
            links.iter_mut().for_each(|link| link.flow(ms));
        }
    }
    assert!(us.counters().forgotten_early > 0);
    assert_eq!([us, eu].map(|store| run(store, "HLEN hash", 20_000)), [[":400"]; 2]);
    let ms = settle_and_ask(&[us, eu, asia], 20_000);
    assert_eq!([us, eu, asia].map(|store| run(store, "HLEN hash", ms)), [[":400"]; 3]);
}

#[test]
fn removed_members_count_with_their_size() {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    settle(&[&us, &eu], 0);
    us.settings().set_tombstone_budget(200_000);
    for number in 0..2_000 {
        run(&us, &format!("ZADD z 1 {number:0>1000}"), 5 + number);
        run(&us, &format!("ZREM z {number:0>1000}"), 5 + number);
        if number % 100 == 0 {
            let (used, counted) = (us.settings().used_bytes(), us.settings().tombstone_bytes());
            assert!(used < 400_000 && used < 2 * counted + 10_000, "{used} bytes count as {counted}");
            tend(&us, 5 + number);
        }
    }
}

#[test]
fn burst_of_removals_during_a_cut_evicts_no_value_even_if_entries_get_half_of_the_limit() {
    let us = &node(1, 2, 100);
    us.settings().set_policy(EvictionPolicy::AllKeysLru);
    us.settings().set_limits(8 << 20, 4 << 20);
    run(us, "SET other v", 1);
    for number in 0..10_000 {
        assert_eq!(us.make_room(at_ms(5).wall), Ok(()));
        run(us, &format!("ZADD z 1 {number:0>1000}"), 5);
        run(us, &format!("ZREM z {number:0>1000}"), 5);
    }
    assert_eq!(run(us, "GET other", 5), ["v"]);
}

#[test]
fn eviction_that_is_forgotten_early_puts_nothing_in_doubt_where_the_key_was_written() {
    let regions @ [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    settle(&[us, eu], 0);
    ["SET {t}session v", "SADD {t}k a"].iter().for_each(|line| _ = run(us, line, 5));
    Link::new(us, eu, 6).flow(6);
    ["{t}session", "{t}k"].iter().for_each(|key| evict(eu, key, 7));
    run(eu, "DEL {t}other", 8);
    forget_early(eu, 9);
    let ms = settle_and_ask(&regions.each_ref(), 10);
    assert_eq!((run(us, "GET {t}session", ms), members(us, ms)), (vec!["v".to_owned()], vec!["a".to_owned()]));
}

#[test]
fn first_copy_ends_the_fill_of_a_deleted_key_although_the_reader_has_a_faster_clock() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    ["{t}deleted", "{t}other"].iter().for_each(|key| fill(eu, key.as_bytes(), 1_100));
    run(us, "DEL {t}deleted", 1_000);
    forget_early(us, 1_001);
    Link::new(us, eu, 1_200).flow(1_200);
    assert_eq!(["{t}deleted", "{t}other"].map(|key| read(eu, key.as_bytes(), 1_200).is_some()), [false, true]);
}

#[test]
fn confirmed_keys_outlast_their_eviction_and_a_missed_delete_while_a_third_region_is_down() {
    let [us, eu, asia] = &[1, 2, 3].map(|id| node(id, 3, 1_000));
    run(eu, "MSET {t}early v {t}late v", 1);
    settle(&[us, eu, asia], 2);
    for line in ["SET {t}string v", "SADD {t}k a", "DEL {t}early"] {
        run(eu, line, 5);
    }
    settle(&[us, eu], 5_000);
    ["{t}string", "{t}k"].iter().for_each(|key| evict(eu, key, 5_010));
    run(eu, "DEL {t}late", 5_020);
    forget_early(eu, 5_021);
    run(eu, "SADD {t}k b", 5_022);
    let ms = settle_and_ask(&[us, eu], 5_030);
    assert_eq!(run(us, "GET {t}string", ms), ["v"]);
    assert_eq!(members(us, ms), ["a", "b"]);
    let ms = settle_and_ask(&[us, eu, asia], ms);
    assert_eq!([us, eu, asia].map(|store| run(store, "EXISTS {t}early {t}late", ms)), [[":0"]; 3]);
    assert_eq!(run(us, "GET {t}string", ms), ["v"]);
}

#[test]
fn region_that_has_forgotten_early_takes_the_old_keys_of_one_that_joins() {
    let (us, eu, asia) = (node(1, 2, 100), node(2, 2, 100), node(3, 3, 100));
    ["SET {t}kept v", "SET {t}deleted v"].iter().for_each(|line| _ = run(&asia, line, 1));
    settle(&[&us, &eu], 0);
    run(&us, "DEL {t}settled", 2);
    settle(&[&us, &eu], 3);
    run(&us, "DEL {t}deleted", 10);
    forget_early(&us, 11);
    us.update_matrix(|matrix| matrix.set_member(region(3), true));
    Link::new(&us, &asia, 12).flow(12);
    Link::new(&asia, &us, 12).flow(12);
    for store in [&us, &asia] {
        assert_eq!(["kept", "deleted"].map(|key| run(store, &format!("EXISTS {{t}}{key}"), 13)), [[":1"], [":0"]]);
    }
}

#[test]
fn region_that_is_away_makes_no_slot_of_the_others_whole() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 1_000));
    settle(&[&us, &eu, &asia], 0);
    ["SET {t}old v", "DEL {t}other"].iter().for_each(|line| _ = run(&us, line, 10));
    settle(&[&us, &eu], 11);
    forget_early(&us, 20);
    run(&us, "SET {t}new v", 21);
    run(&us, "DEL {t}new", 22);
    (0..2_000).for_each(|_| _ = run(&us, "SET {t}hot v", 23));
    let mut has_sent_old = false;
    let mut feed = Link::new(&us, &eu, 24).feed;
    feed.poll(&us, at_ms(24), usize::MAX, |item| {
        has_sent_old |= matches!(item, FeedItem::Record { record, .. } if record.key == b"{t}old");
        1
    });
    assert!(!has_sent_old);
}

#[test]
fn members_added_after_a_delete_stay_although_the_delete_was_forgotten_early() {
    for is_created_again in [false, true] {
        let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
        run(us, "SADD {t}k old", 1);
        settle(&[us, eu], 2);
        run(us, "DEL {t}k", 10);
        forget_early(us, 11);
        run(eu, "SADD {t}k later", 20);
        if is_created_again {
            run(us, "SADD {t}k new", 30);
        }
        Link::new(us, eu, 40).flow(40);
        let ms = settle_and_ask(&[us, eu], 50);
        let expected = if is_created_again { &["later", "new"][..] } else { &["later"] };
        assert_eq!([us, eu].map(|store| members(store, ms)), [expected; 2]);
    }
}

#[test]
fn queue_that_has_run_empty_during_a_cut_costs_the_other_side_no_job() {
    const BUDGET: usize = 256 * 1024;
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    run(us, "RPUSH queue done", 1);
    settle(&[us, eu], 2);
    run(eu, "RPUSH queue waiting", 5);
    run(us, "LPOP queue", 6);
    us.settings().set_tombstone_budget(BUDGET);
    (0..20_000).for_each(|key| delete(us, &format!("other:{key}"), 10));
    tend(us, 10_000);
    assert!(us.counters().forgotten_early > 10_000);
    run(us, "RPUSH queue later", 10_001);
    let ms = settle_and_ask(&[us, eu], 20_000);
    assert_eq!([us, eu].map(|store| run(store, "LRANGE queue 0 -1", ms)), [["waiting", "later"]; 2]);
}

#[test]
fn collections_that_have_run_empty_stay_within_the_budget_and_are_forgotten_after_the_cut() {
    // Under a smaller budget, the least room for traces would exceed their share.
    const BUDGET: usize = 1_536 * 1024;
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    settle(&[us, eu], 2);
    us.settings().set_tombstone_budget(BUDGET);
    for key in 0..60_000 {
        ["SADD", "SREM"].into_iter().for_each(|command| _ = run(us, &format!("{command} {{{}}}{key} a", key % 64), 10));
    }
    tend(us, 10_000);
    assert!(us.settings().tombstone_bytes() <= BUDGET, "{}", us.settings().tombstone_bytes());
    tend(us, settle_and_ask(&[us, eu], 20_000));
    assert_eq!(us.settings().tombstone_bytes(), 0);
}

#[test]
fn changes_that_are_evicted_during_a_cut_take_the_room_that_traces_leave() {
    const BUDGET: usize = 512 * 1024;
    let [large, small] = &[1, 2].map(|id| node(id, 2, 1_000));
    let keys = || (0..1_000).map(|key| format!("{{{}}}{key}", key % 64));
    keys().for_each(|key| _ = run(large, &format!("HSET {key} name ada"), 1));
    settle(&[large, small], 2);
    small.settings().set_tombstone_budget(BUDGET);
    keys().step_by(2).for_each(|key| super::evict(small, &key, 5));
    for ms in [10, 20, 30, 40] {
        for key in keys() {
            run(small, &format!("HSET {key} seen {ms}"), ms);
            super::evict(small, &key, ms);
        }
        (0..12_000).for_each(|key| delete(small, &format!("{{{}}}other:{key}", key % 64), ms + 1));
    }
    assert!(small.counters().forgotten_early > 10_000 && small.settings().tombstone_bytes() <= BUDGET);
    let ms = settle_and_ask(&[large, small], 100);
    assert_eq!(keys().filter(|key| run(large, &format!("HMGET {key} name seen"), ms) != ["ada", "40"]).count(), 0);
}
