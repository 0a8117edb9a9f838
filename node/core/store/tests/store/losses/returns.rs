//! A region is removed and added again. What it wrote meanwhile arrives, and what the others ended stays ended.

use clock::Incarnation;
use node_store::{EvictionPolicy, Store};

use super::{Link, evict, members, node, run, settle, settle_and_ask};
use crate::support::{at_ms, origin, region};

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

/// Lets the others forget their deletes, and adds the third region again. It first hears of the others, or they of it.
fn add_again(regions @ [us, eu, asia]: &[Store; 3], hears_first: bool) -> u64 {
    settle(&[us, eu], 50);
    assert_eq!([us, eu].map(|store| store.census().tombstones), [0, 0]);
    asia.begin_incarnation(origin(3, 1), at_ms(60).wall, at_ms(60).wall);
    for store in [us, eu] {
        store.update_matrix(|matrix| {
            matrix.set_member(region(3), true);
            matrix.retire(region(3), Incarnation::FIRST);
        });
    }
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
