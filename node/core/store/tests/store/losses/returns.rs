//! A region is removed and added again. What it wrote meanwhile arrives, and what the others ended stays ended.

use clock::Incarnation;
use node_protocol::slot::Slot;
use node_store::{EvictionPolicy, FeedItem, Store, Vocabulary};

use super::{
    Link, evict, forget_early, members, node, replica_among, replica_of, run, send_all, settle, settle_and_ask, tend,
};
use crate::support::{at_ms, origin, parcel::Parcel, region};

/// Returns three regions that all have what these commands have written.
fn regions(lines: &[&str]) -> [Store; 3] {
    let regions = [1, 2, 3].map(|id| node(id, 3, 100));
    lines.iter().for_each(|line| _ = run(&regions[0], line, 1));
    settle(&regions.each_ref(), 2);
    regions
}

fn remove([us, eu, _]: &[Store; 3]) {
    for store in [us, eu] {
        store.update_matrix(|matrix| matrix.set_member(region(3), false));
    }
}

/// Lets the others forget their deletes, and adds the third region again.
fn welcome([us, eu, asia]: &[Store; 3]) {
    settle(&[us, eu], 50);
    assert_eq!([us, eu].map(|store| store.census().tombstones), [0, 0]);
    asia.begin_incarnation(origin(3, 1), at_ms(60).wall, at_ms(60).wall);
    for store in [us, eu] {
        store.update_matrix(|matrix| {
            matrix.set_member(region(3), true);
            matrix.retire(region(3), Incarnation::FIRST);
        });
    }
}

/// Adds the third region again, and lets all settle. It first hears of the others, or they of it.
fn add_again(regions @ [_, eu, asia]: &[Store; 3], hears_first: bool) -> u64 {
    welcome(regions);
    let (from, to) = if hears_first { (eu, asia) } else { (asia, eu) };
    Link::new(from, to, 70).flow(70);
    settle_and_ask(&regions.each_ref(), 80)
}

fn everywhere(regions: &[Store; 3], line: &str, ms: u64) -> Vec<String> {
    let [us, eu, asia] = regions.each_ref().map(|store| run(store, line, ms));
    assert!(us == eu && eu == asia, "{line}: {us:?} {eu:?} {asia:?}");
    us
}

#[test]
fn value_written_meanwhile_arrives_and_a_deleted_one_stays_deleted() {
    for hears_first in [false, true] {
        let regions @ [us, _, asia] = &regions(&["SET {t}old 1"]);
        remove(regions);
        run(asia, "SET {t}new 2", 10);
        run(us, "DEL {t}old", 20);
        let ms = add_again(regions, hears_first);
        assert_eq!([["2"].as_slice(), &[]], ["GET {t}new", "GET {t}old"].map(|line| everywhere(regions, line, ms)));
    }
}

#[test]
fn jobs_pushed_meanwhile_arrive_whether_the_others_have_emptied_the_queue_or_not() {
    for (hears_first, pops, left) in
        [false, true].into_iter().flat_map(|first| [(first, 1, &["b", "c"][..]), (first, 2, &["c"])])
    {
        let regions @ [us, _, asia] = &regions(&["RPUSH {t}q a b"]);
        remove(regions);
        run(asia, "RPUSH {t}q c", 10);
        run(us, &format!("LPOP {{t}}q {pops}"), 20);
        let ms = add_again(regions, hears_first);
        assert_eq!(everywhere(regions, "LRANGE {t}q 0 -1", ms), left);
    }
}

#[test]
fn increments_made_meanwhile_count_after_a_delete_of_the_older_ones() {
    for hears_first in [false, true] {
        let regions @ [us, _, asia] = &regions(&["INCRBY {t}n 100"]);
        remove(regions);
        run(us, "DEL {t}n", 10);
        run(asia, "INCRBY {t}n 7", 20);
        run(us, "DEL {t}other", 30);
        let ms = add_again(regions, hears_first);
        assert_eq!(everywhere(regions, "GET {t}n", ms), ["7"]);
    }
}

#[test]
fn increments_made_meanwhile_count_if_the_older_ones_may_only_be_evicted() {
    for hears_first in [false, true] {
        let regions @ [us, eu, asia] = &regions(&["INCRBY {t}n 100", "SADD {t}other a"]);
        [us, eu].into_iter().for_each(|store| evict(store, "{t}other", 5));
        remove(regions);
        run(us, "DEL {t}n", 10);
        run(asia, "INCRBY {t}n 7", 20);
        let ms = add_again(regions, hears_first);
        assert_eq!(everywhere(regions, "GET {t}n", ms), ["7"]);
    }
}

#[test]
fn last_writes_that_reached_one_region_without_a_watermark_do_not_come_back() {
    for hears_first in [false, true] {
        let regions @ [us, _, asia] = &regions(&["SADD {t}k a"]);
        run(asia, "SET {t}job 1", 5);
        run(asia, "SADD {t}k b", 6);
        let mut link = Link::new(asia, us, 7);
        while members(us, 7).len() < 2 {
            assert!(!link.step(at_ms(7), 1, || {}), "the watermark comes after the records");
        }
        remove(regions);
        run(asia, "SADD {t}k c", 10);
        assert_eq!([run(us, "DEL {t}job", 20), run(us, "SREM {t}k b", 21)], [[":1"], [":1"]]);
        let ms = add_again(regions, hears_first);
        assert!(everywhere(regions, "GET {t}job", ms).is_empty());
        assert_eq!(regions.each_ref().map(|store| members(store, ms)), [["a", "c"]; 3]);
    }
}

#[test]
fn doubt_of_the_returning_region_costs_the_others_nothing() {
    let regions @ [us, eu, asia] = &regions(&["SADD {t}k a", "SET {t}string 1"]);
    remove(regions);
    run(asia, "SADD {t}k b", 10);
    eu.settings().set_policy(EvictionPolicy::AllKeysRandom);
    ["{t}k", "{t}string"].into_iter().for_each(|key| evict(eu, key, 20));
    run(us, "DEL {t}other", 30);
    let ms = add_again(regions, true);
    assert_eq!([us, asia].map(|store| members(store, ms)), [["a", "b"]; 2]);
    assert_eq!([us, asia].map(|store| run(store, "GET {t}string", ms)), [["1"]; 2]);
}

#[test]
fn doubt_without_a_list_costs_a_third_region_nothing() {
    let regions @ [us, eu, asia] = &regions(&[]);
    run(asia, "SET {t}k v", 3);
    settle(&regions.each_ref(), 4);
    remove(regions);
    eu.settings().set_policy(EvictionPolicy::AllKeysRandom);
    evict(eu, "{t}k", 8);
    // These deletes do not fit into the list.
    eu.settings().set_tombstone_budget(8_000);
    for key in 0..500 {
        run(eu, &format!("DEL {{t}}{key}"), 10 + key / 20);
        if key % 20 == 19 {
            settle(&[us, eu], 10 + key / 20);
        }
    }
    run(asia, "DEL {t}other", 40);
    forget_early(asia, 41);
    welcome(regions);
    Link::new(eu, asia, 70).flow(70);
    assert_eq!(run(asia, "EXISTS {t}k", 70), [":0"]);
    Link::new(asia, us, 71).flow(71);
    assert_eq!(run(us, "GET {t}k", 72), ["v"]);
}

/// Runs `meanwhile` while one of two regions is removed. Then returns what a command gets in both.
fn absence_of_only_peer(before: &[&str], meanwhile: impl Fn(&Store, &Store), line: &str) -> Vec<String> {
    let replies = [false, true].map(|hears_first| {
        let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
        before.iter().for_each(|line| _ = run(us, line, 1));
        settle(&[us, eu], 2);
        us.update_matrix(|matrix| matrix.set_member(region(2), false));
        meanwhile(us, eu);
        eu.begin_incarnation(origin(2, 1), at_ms(60).wall, at_ms(60).wall);
        us.update_matrix(|matrix| {
            matrix.set_member(region(2), true);
            matrix.retire(region(2), Incarnation::FIRST);
        });
        let (from, to) = if hears_first { (us, eu) } else { (eu, us) };
        Link::new(from, to, 70).flow(70);
        let ms = settle_and_ask(&[us, eu], 80);
        [us, eu].map(|store| run(store, line, ms))
    });
    assert!(replies.as_flattened().iter().all(|reply| *reply == replies[0][0]), "{replies:?}");
    replies[0][0].clone()
}

#[test]
fn counter_of_both_sides_adds_up_although_another_key_of_its_slot_has_expired_or_was_evicted() {
    for is_evicted in [false, true] {
        let meanwhile = |us: &Store, eu: &Store| {
            run(eu, "INCRBY {t}n 7", 10);
            run(us, "SADD {t}other a", 20);
            if is_evicted {
                us.settings().set_policy(EvictionPolicy::AllKeysRandom);
                evict(us, "{t}other", 21);
            } else {
                run(us, "PEXPIRE {t}other 5", 21);
            }
            [30, 31, 32].into_iter().for_each(|ms| tend(us, ms));
            run(us, "INCRBY {t}n 100", 40);
        };
        assert_eq!(absence_of_only_peer(&[], meanwhile, "GET {t}n"), ["107"]);
    }
}

#[test]
fn session_that_only_the_absent_region_has_kept_alive_stays_unless_it_was_deleted() {
    for (create, read, alive) in
        [("SET {t}s v", "GET {t}s", &["v"][..]), ("RPUSH {t}s v", "LRANGE {t}s 0 -1", &["v", "w"])]
    {
        for (deleted, is_alive) in [("{t}other", true), ("{t}s", false)] {
            let meanwhile = |us: &Store, eu: &Store| {
                run(eu, "PEXPIRE {t}s 900000", 10);
                run(eu, if is_alive && alive.len() == 2 { "RPUSH {t}s w" } else { "TYPE {t}s" }, 11);
                run(us, &format!("DEL {deleted}"), 12);
                [30, 31, 32].into_iter().for_each(|ms| tend(us, ms));
                assert_eq!((us.census().values, us.census().tombstones), (0, 0));
            };
            let found = absence_of_only_peer(&[create, "PEXPIRE {t}s 20"], meanwhile, read);
            assert_eq!(found, if is_alive { alive } else { &[] }, "{create}, DEL {deleted}");
        }
    }
}

#[test]
fn list_of_deleted_keys_follows_its_slot_to_a_node_that_starts_during_the_absence() {
    let [former, eu] = &[1, 2].map(|id| node(id, 2, 100));
    for line in ["SET {t}alive v PX 20", "MSET {t}before v {t}after v"] {
        run(former, line, 1);
    }
    settle(&[former, eu], 2);
    former.update_matrix(|matrix| matrix.set_member(region(2), false));
    run(eu, "PERSIST {t}alive", 10);
    run(former, "DEL {t}before", 12);
    [30, 31, 32].into_iter().for_each(|ms| tend(former, ms));

    let us = &replica_of(former);
    us.note_removed([region(2)]);
    Link::new(former, us, 35).flow(35);
    us.begin_incarnation(origin(1, 1), at_ms(40).wall, at_ms(40).wall);
    run(us, "DEL {t}after", 41);
    [50, 51, 52].into_iter().for_each(|ms| tend(us, ms));
    assert_eq!((us.census().values, us.census().tombstones), (0, 0));

    eu.begin_incarnation(origin(2, 1), at_ms(60).wall, at_ms(60).wall);
    us.update_matrix(|matrix| {
        matrix.set_member(region(2), true);
        matrix.retire(region(2), Incarnation::FIRST);
    });
    let ms = settle_and_ask(&[us, eu], 80);
    for store in [us, eu] {
        assert_eq!([run(store, "GET {t}alive", ms), run(store, "EXISTS {t}before {t}after", ms)], [["v"], [":0"]]);
    }
}

#[test]
fn member_added_after_an_unknown_expiry_stays_beside_a_later_delete() {
    let meanwhile = |us: &Store, eu: &Store| {
        run(us, "PEXPIRE {t}k 5", 10);
        run(eu, "SADD {t}k new", 20);
        run(eu, "PEXPIRE {t}k 900000", 21);
        run(us, "DEL {t}other", 25);
        [30, 31, 32].into_iter().for_each(|ms| tend(us, ms));
    };
    assert_eq!(absence_of_only_peer(&["SADD {t}k old"], meanwhile, "SMEMBERS {t}k"), ["new"]);
}

#[test]
fn delete_stays_final_if_its_key_does_not_fit_into_the_list() {
    let meanwhile = |us: &Store, _: &Store| {
        us.settings().set_tombstone_budget(8_000);
        tend(us, 9);
        for key in 0..500 {
            run(us, &format!("DEL {{t}}{key}"), 10 + key / 20);
            tend(us, 11 + key / 20);
        }
        assert_eq!(us.counters().forgotten_early, 0);
    };
    assert_eq!(absence_of_only_peer(&["MSET {t}0 v {t}499 v"], meanwhile, "EXISTS {t}0 {t}499"), [":0"]);
}

#[test]
fn field_stays_removed_although_the_absent_region_has_extended_it() {
    let meanwhile = |us: &Store, eu: &Store| {
        run(us, "HDEL {t}h removed", 10);
        run(eu, "HPEXPIRE {t}h 900000 FIELDS 1 removed", 20);
        [30, 31, 32].into_iter().for_each(|ms| tend(us, ms));
    };
    let before = ["HSET {t}h removed 1 kept 2", "HPEXPIRE {t}h 500000 FIELDS 1 removed"];
    assert_eq!(absence_of_only_peer(&before, meanwhile, "HGETALL {t}h"), ["kept", "2"]);
}

#[test]
fn region_that_has_started_empty_gets_its_former_keys_from_the_returning_one() {
    for hears_first in [false, true] {
        let [former, eu] = &[1, 2].map(|id| node(id, 2, 100));
        for line in ["SET {t}string v", "SADD {t}k a", "SADD {t}untouched a", "INCRBY {t}n 100"] {
            run(former, line, 1);
        }
        settle(&[former, eu], 2);
        let us = &node(1, 2, 100);
        us.begin_incarnation(origin(1, 1), at_ms(5).wall, at_ms(5).wall);
        us.update_matrix(|matrix| matrix.set_member(region(2), false));
        for line in ["SADD {t}k b c", "SREM {t}k c", "INCRBY {t}n 7", "DEL {t}other"] {
            run(us, line, 10);
        }
        [30, 31, 32].into_iter().for_each(|ms| tend(us, ms));
        assert_eq!(us.census().tombstones, 0);
        eu.begin_incarnation(origin(2, 1), at_ms(60).wall, at_ms(60).wall);
        us.update_matrix(|matrix| matrix.set_member(region(2), true));
        let (from, to) = if hears_first { (us, eu) } else { (eu, us) };
        Link::new(from, to, 70).flow(70);
        let ms = settle_and_ask(&[us, eu], 80);
        for store in [us, eu] {
            let found =
                ["GET {t}string", "SCARD {t}k", "SCARD {t}untouched", "GET {t}n"].map(|line| run(store, line, ms));
            assert_eq!(found, [["v"], [":2"], [":1"], ["107"]], "{hears_first}");
        }
    }
}

#[test]
fn jobs_that_a_full_region_has_passed_over_arrive_after_the_return() {
    let meanwhile = |us: &Store, eu: &Store| {
        us.settings().set_limits(1 << 30, 1);
        run(eu, "RPUSH {t}q b", 5);
        run(eu, "LPOP {t}q", 6);
        Link::new(eu, us, 7).flow(7);
        us.settings().set_max_memory(0);
        run(us, "DEL {t}other", 8);
        [30, 31, 32].into_iter().for_each(|ms| tend(us, ms));
    };
    assert_eq!(absence_of_only_peer(&["RPUSH {t}q a"], meanwhile, "LRANGE {t}q 0 -1"), ["b"]);
}

#[test]
fn regions_agree_on_a_set_whose_delete_only_one_of_them_still_holds() {
    let regions @ [us, eu, asia] = &regions(&["SADD {t}k old"]);
    remove(regions);
    run(asia, "SADD {t}k new", 10);
    run(eu, "DEL {t}k", 20);
    run(eu, "DEL {t}other", 30);
    us.settings().set_frontier_limit(at_ms(2).wall);
    settle(&[us, eu], 50);
    asia.begin_incarnation(origin(3, 1), at_ms(60).wall, at_ms(60).wall);
    [us, eu].iter().for_each(|store| store.update_matrix(|matrix| matrix.set_member(region(3), true)));
    // The first region has sent its tombstones when the set arrives.
    let mut links = [(eu, asia), (us, eu), (asia, eu), (asia, us)].map(|(from, to)| Link::new(from, to, 70));
    links.iter_mut().for_each(|link| link.flow(70));
    us.settings().set_frontier_limit(clock::Time::MAX);
    let ms = settle_and_ask(&regions.each_ref(), 80);
    assert!(!everywhere(regions, "SMEMBERS {t}k", ms).contains(&"old".to_owned()));
}

#[test]
fn delete_of_a_region_that_has_started_empty_ends_the_value_of_its_only_peer() {
    for hears_first in [false, true] {
        let [former, eu] = [1, 2].map(|id| node(id, 2, 100));
        run(&former, "MSET {t}ours 1 {t}kept 2", 1);
        run(&eu, "HSET {t}theirs user ada", 1);
        run(&eu, "RPUSH {t}jobs old", 1);
        settle(&[&former, &eu], 2);
        let us = node(1, 2, 100);
        us.begin_incarnation(origin(1, 1), at_ms(10).wall, at_ms(10).wall);
        us.update_matrix(|matrix| matrix.set_member(region(2), false));
        ["DEL {t}ours {t}theirs", "RPUSH {t}jobs new", "LPOP {t}jobs"].iter().for_each(|line| _ = run(&us, line, 20));
        [30, 2_000, 4_000].into_iter().for_each(|ms| tend(&us, ms));
        assert_eq!((us.census().tombstones, us.counters().forgotten_early), (0, 0));
        us.update_matrix(|matrix| matrix.set_member(region(2), true));
        let (from, to) = if hears_first { (&us, &eu) } else { (&eu, &us) };
        Link::new(from, to, 5_000).flow(5_000);
        let ms = settle_and_ask(&[&us, &eu], 5_010);
        for store in [&us, &eu] {
            let reads = ["EXISTS {t}ours {t}theirs", "GET {t}kept", "LRANGE {t}jobs 0 -1"];
            assert_eq!(reads.map(|line| run(store, line, ms).concat()), [":0", "2", "old"], "{hears_first}");
        }
    }
}

#[test]
fn member_stays_removed_if_its_set_is_evicted_together_with_the_removal() {
    // The eviction can keep only the smaller change.
    for bytes in [1, 900_000] {
        let meanwhile = |us: &Store, _: &Store| {
            us.settings().set_policy(EvictionPolicy::AllKeysRandom);
            run(us, "SREM {t}k a", 10);
            [20, 21, 22].into_iter().for_each(|ms| _ = us.advance_frontier(at_ms(ms)));
            run(us, &format!("SADD {{t}}k {} {}", "c".repeat(bytes), "d".repeat(bytes)), 30);
            evict(us, "{t}k", 31);
            run(us, "SADD {t}k e", 32);
        };
        assert_eq!(absence_of_only_peer(&["SADD {t}k a b"], meanwhile, "SISMEMBER {t}k a"), [":0"]);
    }
}

#[test]
fn member_stays_removed_if_the_returning_region_has_created_its_set_as_well() {
    let regions @ [us, _, asia] = &regions(&[]);
    run(us, "SADD {t}k a", 10);
    run(asia, "SADD {t}k b", 11);
    Link::new(us, asia, 12).flow(12);
    remove(regions);
    run(us, "SREM {t}k a", 20);
    let ms = add_again(regions, false);
    assert_eq!(everywhere(regions, "SMEMBERS {t}k", ms), ["b"]);
}

#[test]
fn increments_made_meanwhile_count_after_a_drain_however_many_cells_they_fill() {
    for hears_first in [false, true] {
        let regions @ [us, eu, asia] = &regions(&[]);
        run(asia, "INCRBY {t}n 100", 4);
        settle(&regions.each_ref(), 5);
        remove(regions);
        assert_eq!(run(us, "GETDEL {t}n", 10), ["100"]);
        settle(&[us, eu], 11);
        // With room, the drain would wait for the return.
        [us, eu].iter().for_each(|store| forget_early(store, 13));
        (0..10).for_each(|nth| _ = run(asia, "INCR {t}n", 20 + 100 * nth));
        let ms = add_again(regions, hears_first);
        assert_eq!(everywhere(regions, "GET {t}n", ms), ["10"]);
    }
}

#[test]
fn set_is_not_hidden_for_a_removed_member_that_only_the_watermark_of_a_later_primary_has_passed() {
    let regions @ [us, _, asia] = &regions(&["SADD {t}k a"]);
    run(asia, "SADD {t}k b", 5);
    let mut link = Link::new(asia, us, 6);
    let (mut batch, _) = link.send(at_ms(6), usize::MAX);
    batch.retain(|parcel| parcel.item().key().is_some());
    batch.push(Parcel::of(&FeedItem::Watermark { origin: origin(3, 1), time: at_ms(7).wall }));
    link.deliver(&batch, at_ms(7), || {});
    remove(regions);
    run(asia, "SADD {t}k c", 10);
    assert_eq!(run(us, "SREM {t}k b", 20), [":1"]);
    welcome(regions);
    Link::new(asia, us, 70).flow(70);
    assert_eq!(members(us, 70), ["a", "c"]);
}

#[test]
fn members_stay_although_one_region_adds_their_writer_again_before_the_other() {
    let regions @ [us, eu, asia] = &regions(&["SADD {t}k a removed"]);
    remove(regions);
    run(asia, "SADD {t}k job", 10);
    run(asia, "INCR {t}n", 12);
    run(us, "SREM {t}k removed", 20);
    settle(&[us, eu], 50);
    let mut passing_on = Link::new(eu, us, 55);
    passing_on.flow(55);
    eu.update_matrix(|matrix| matrix.set_member(region(3), true));
    Link::new(asia, eu, 60).flow(60);
    run(eu, "INCR {t}n", 70);
    passing_on.flow(71);
    send_all(us, eu, 80);
    us.update_matrix(|matrix| matrix.set_member(region(3), true));
    let ms = settle_and_ask(&regions.each_ref(), 90);
    assert_eq!(regions.each_ref().map(|store| members(store, ms)), [["a", "job"]; 3]);
    assert_eq!(everywhere(regions, "GET {t}n", ms), ["2"]);
}

#[test]
fn member_of_the_absence_stays_although_it_arrives_before_a_remainder_of_its_deleted_key() {
    let regions @ [us, eu, asia] = &regions(&["SADD {t}k deleted"]);
    remove(regions);
    run(asia, "SADD {t}k away", 10);
    run(us, "DEL {t}k", 20);
    run(us, "SET {t}other 1", 21);
    settle(&[us, eu], 22);
    evict(us, "{t}other", 30);
    run(us, "SADD {t}k later", 31);
    welcome(regions);
    Link::new(asia, us, 70).flow(70);
    Link::new(us, asia, 71).flow(71);
    let ms = settle_and_ask(&regions.each_ref(), 80);
    assert_eq!(regions.each_ref().map(|store| members(store, ms)), [["away", "later"]; 3]);
}

#[test]
fn increments_of_the_absence_stay_although_they_arrive_before_the_floor_of_a_remainder() {
    let regions @ [us, eu, asia] = &regions(&[]);
    remove(regions);
    [5, 15].into_iter().for_each(|ms| _ = run(asia, "INCR {t}k", ms));
    run(us, "SET {t}evicted 1", 10);
    run(us, "DEL {t}deleted", 20);
    settle(&[us, eu], 21);
    // The list for absent regions is given up.
    us.settings().set_tombstone_budget(0);
    evict(us, "{t}evicted", 25);
    us.settings().set_tombstone_budget(usize::MAX);
    run(us, "INCR {t}k", 30);
    welcome(regions);
    Link::new(asia, us, 70).flow(70);
    Link::new(us, asia, 71).flow(71);
    let ms = settle_and_ask(&regions.each_ref(), 80);
    assert_eq!(everywhere(regions, "GET {t}k", ms), ["3"]);
}

#[test]
fn all_members_of_a_write_arrive_although_the_watermark_of_a_later_primary_has_passed_it() {
    let regions @ [us, _, asia] = &regions(&["SADD {t}k a removed"]);
    remove(regions);
    us.update_matrix(|matrix| matrix.set_member(region(3), true));
    run(asia, "SADD {t}k b c", 10);
    run(us, "SREM {t}k removed", 20);
    forget_early(us, 21);
    let mut link = Link::new(asia, us, 30);
    link.deliver(&[Parcel::of(&FeedItem::Watermark { origin: origin(3, 1), time: at_ms(30).wall })], at_ms(30), || {});
    link.flow(31);
    assert_eq!(members(us, 31), ["a", "b", "c"]);
}

#[test]
fn increments_of_the_absence_outlast_a_drain_of_the_earlier_ones() {
    for (hears_first, add, drain, read) in [false, true].into_iter().flat_map(|first| {
        [
            (first, "INCR {t}k", "GETDEL {t}k", "GET {t}k"),
            (first, "HINCRBY {t}k n 1", "HGETDEL {t}k FIELDS 1 n", "HGET {t}k n"),
        ]
    }) {
        let regions @ [us, eu, asia] = &regions(&[]);
        run(asia, add, 10);
        [us, eu].iter().for_each(|to| Link::new(asia, to, 11).flow(11));
        remove(regions);
        // The cell that has arrived takes in later ones.
        (12..212).for_each(|ms| _ = run(asia, add, ms));
        assert_eq!(run(us, drain, 220), ["1"]);
        settle(&[us, eu], 230);
        assert!(run(eu, drain, 240).is_empty());
        settle(&[us, eu], 250);
        asia.begin_incarnation(origin(3, 1), at_ms(260).wall, at_ms(260).wall);
        for store in [us, eu] {
            store.update_matrix(|matrix| matrix.set_member(region(3), true));
        }
        let (from, to) = if hears_first { (eu, asia) } else { (asia, eu) };
        Link::new(from, to, 270).flow(270);
        let ms = settle_and_ask(&regions.each_ref(), 280);
        assert_eq!(everywhere(regions, read, ms), ["200"]);
    }
}

#[test]
fn drain_waits_for_an_absent_region_at_a_successor_too() {
    for is_copied_late in [false, true] {
        let [us, eu] = [1, 2].map(|id| node(id, 2, 100));
        let successor = replica_among(&us, 2);
        run(&eu, "INCR {t}k", 10);
        settle(&[&us, &eu], 11);
        [&us, &successor].iter().for_each(|store| store.update_matrix(|matrix| matrix.set_member(region(2), false)));
        (12..212).for_each(|ms| _ = run(&eu, "INCR {t}k", ms));
        assert_eq!(run(&us, "GETDEL {t}k", 220), ["1"]);
        if is_copied_late {
            tend(&us, 230);
        }
        Link::new(&us, &successor, 231).flow(231);
        successor.begin_incarnation(origin(1, 1), at_ms(240).wall, at_ms(240).wall);
        [250, 251].into_iter().for_each(|ms| tend(&successor, ms));
        assert!(successor.settings().frontier() > at_ms(240).wall);
        eu.begin_incarnation(origin(2, 1), at_ms(260).wall, at_ms(260).wall);
        successor.update_matrix(|matrix| matrix.set_member(region(2), true));
        let ms = settle_and_ask(&[&successor, &eu], 280);
        assert_eq!([&successor, &eu].map(|store| run(store, "GET {t}k", ms)), [["200"], ["200"]]);
    }
}

#[test]
fn drain_waits_for_an_absent_region_only_for_a_day_and_while_there_is_room() {
    for (budget, ms) in [(usize::MAX, 25 * 3_600_000), (1, 100)] {
        let regions @ [us, eu, asia] = &regions(&[]);
        run(asia, "INCR {t}k", 10);
        settle(&regions.each_ref(), 11);
        remove(regions);
        run(us, "GETDEL {t}k", 20);
        settle(&[us, eu], 50);
        assert_eq!(us.census().tombstones, 1);
        us.settings().set_tombstone_budget(budget);
        settle(&[us, eu], ms);
        assert_eq!((us.census().tombstones, us.lock(us.stripe_of(Slot::of(b"t"))).counters().forgotten_early), (0, 0));
    }
}

#[test]
fn copy_from_a_region_that_has_not_added_the_returning_one_does_not_undo_its_forgotten_removal() {
    let regions @ [us, eu, asia] = &regions(&["SADD {t}k a b"]);
    remove(regions);
    run(asia, "SREM {t}k a", 10);
    forget_early(asia, 11);
    settle(&[us, eu], 50);
    us.update_matrix(|matrix| matrix.set_member(region(3), true));
    let mut link = Link::new(asia, us, 60);
    link.feed.set_vocabulary(Vocabulary::Collections);
    link.flow(60);
    assert_eq!(members(us, 60), ["b"]);
    evict(us, "{t}k", 61);
    run(eu, "SADD {t}k c", 62);
    let mut link = Link::new(eu, us, 63);
    link.flow(63);
    link.ask(63);
    assert_eq!(members(us, 63), ["b", "c"]);
}
