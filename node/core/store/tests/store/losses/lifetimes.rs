//! The expiry of a collection ends the members that it was meant for, and no others.

use node_store::Store;

use super::{Link, evict, links, members, node, run, send_all, settle, settle_first, tend};
use crate::support::{at_ms, region};

/// Returns two regions after the first has emptied a set while the second gave it an expiry. The first has forgotten
/// that, and has created the set again.
fn regions_after_a_new_creation() -> [Store; 2] {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    run(&us, "SADD {t}k old", 1);
    settle(&[&us, &eu], 2);
    run(&us, "SREM {t}k old", 5);
    run(&eu, "PEXPIRE {t}k 5000", 6);
    settle_first(&us, &eu, 10);
    run(&us, "SADD {t}k new", 20);
    [us, eu]
}

#[test]
fn set_that_is_created_again_does_not_take_the_expiry_that_another_region_still_holds() {
    let [us, eu] = regions_after_a_new_creation();
    send_all(&eu, &us, 21);
    assert_eq!(run(&us, "PTTL {t}k", 21), [":-1"]);
}

#[test]
fn region_drops_the_expiry_of_an_empty_set_when_another_one_creates_it_again() {
    let [us, eu] = regions_after_a_new_creation();
    Link::new(&us, &eu, 21).flow(21);
    assert_eq!(run(&eu, "PTTL {t}k", 21), [":-1"]);
}

#[test]
fn member_after_an_expiry_that_arrives_late_stays_while_a_third_region_is_cut_off() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    run(&us, "SADD {t}k old", 1);
    settle(&[&us, &eu, &asia], 2);
    run(&eu, "PEXPIRE {t}k 10", 5);
    run(&us, "SADD {t}k new", 50);
    settle(&[&us, &eu], 60_000);
    settle(&[&us, &eu, &asia], 70_000);
    assert_eq!([&us, &eu, &asia].map(|store| members(store, 80_000)), [["new"]; 3]);
}

#[test]
fn member_after_an_expiry_stays_although_the_other_side_of_a_cut_has_dropped_its_own_write() {
    let [us, eu] = [1, 2].map(|id| node(id, 2, 100));
    run(&us, "SADD {t}k old", 1);
    settle(&[&us, &eu], 2);
    run(&eu, "SADD {t}k brief", 4);
    run(&eu, "PEXPIRE {t}k 10", 5);
    tend(&eu, 60_000);
    run(&us, "SADD {t}k new", 60_001);
    settle(&[&us, &eu], 70_000);
    assert_eq!([&us, &eu].map(|store| members(store, 80_000)), [["new"]; 2]);
}

#[test]
fn members_after_a_late_expiry_are_served_while_a_replica_is_down() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    run(us, "SADD {t}k old", 1);
    settle(&[us, eu], 2);
    us.settings().set_frontier_limit(at_ms(2).wall);
    run(eu, "PEXPIRE {t}k 5", 10);
    run(us, "SADD {t}k new", 30);
    settle(&[us, eu], 40);
    assert_eq!([us, eu].map(|store| run(store, "SMEMBERS {t}k", 50)), [["new"]; 2]);
}

#[test]
fn expired_list_stays_over_although_an_evicting_region_begins_it_again_while_a_third_joins() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 100));
    ["RPUSH {t}k old", "PEXPIRE {t}k 1000", "SET {t}other v"].into_iter().for_each(|line| _ = run(eu, line, 1));
    settle(&[us, eu], 2);
    evict(us, "{t}other", 10);
    for ms in (3_000..30_000).step_by(3_000) {
        links(&[us, eu], ms).iter_mut().for_each(|link| link.flow(ms));
        tend(us, ms);
    }
    eu.update_matrix(|matrix| matrix.set_member(region(3), true));
    ["RPUSH {t}k new", "PEXPIRE {t}k 1000"].into_iter().for_each(|line| _ = run(us, line, 30_000));
    Link::new(us, eu, 30_001).flow(30_001);
    assert_eq!(run(eu, "LRANGE {t}k 0 -1", 30_001), ["new"]);
}
