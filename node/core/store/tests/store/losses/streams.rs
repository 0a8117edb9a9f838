//! A consumer group gets every entry once, also if the entry returns after a restart or a failover.

use clock::Time;
use node_store::{
    Store, StoreOptions,
    limits::{KEPT_CHANGE_BYTES_MAX, LAG_STEPS_MAX},
};

use super::{Link, evict, node, run, send_all, settle};
use crate::support::{at_ms, nodes::replica_among, options, origin, region};

/// Returns the jobs that a consumer gets.
fn take(store: &Store, ms: u64) -> Vec<String> {
    let lines = run(store, "XREADGROUP GROUP all ann STREAMS jobs >", ms);
    lines.windows(2).filter(|pair| pair[0] == "job").map(|pair| pair[1].clone()).collect()
}

fn add(store: &Store, job: &str, ms: u64) {
    run(store, &format!("XADD jobs * job {job}"), ms);
}

/// Returns the empty node of region 2 after a restart.
fn restarted(ms: u64) -> Store {
    let start: Time = at_ms(ms).wall;
    Store::new(&StoreOptions { origin: origin(2, 1), start, peers: vec![region(1)], ..options(2, 1_000) })
}

#[test]
fn group_that_is_created_again_before_the_refill_continues_where_it_was() {
    for start in ["0", "$"] {
        let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
        run(&eu, "XGROUP CREATE jobs all $ MKSTREAM", 1);
        add(&eu, "done", 2);
        assert_eq!(take(&eu, 3), ["done"]);
        add(&eu, "waiting", 4);
        settle(&[&us, &eu], 5);

        let eu = restarted(60_000);
        assert_eq!(run(&eu, &format!("XGROUP CREATE jobs all {start} MKSTREAM"), 60_001), ["+OK"]);
        add(&eu, "new", 60_002);
        assert_eq!(take(&eu, 60_003), ["new"]);
        settle(&[&us, &eu], 70_000);
        assert_eq!(take(&us, 70_002), ["waiting"], "from {start}");
        assert_eq!(take(&eu, 70_002), ["waiting"], "from {start}");
        assert!(take(&eu, 70_003).is_empty());
    }
}

#[test]
fn entry_of_a_former_primary_is_delivered_long_after_later_ones() {
    let (us, former) = (node(1, 2, 1_000), node(2, 2, 1_000));
    run(&former, "XGROUP CREATE jobs all $ MKSTREAM", 1);
    add(&former, "first", 2);
    settle(&[&us, &former], 3);
    add(&former, "returned", 5);
    // The entry is on its way while the others go on.
    let mut late = Link::new(&former, &us, 6);

    let eu = restarted(1_000);
    settle(&[&us, &eu], 1_001);
    add(&eu, "later", 2_000);
    (0..2).for_each(|_| Link::new(&eu, &us, 600_000).flow(600_000));
    assert_eq!(take(&us, 600_002), ["first", "later"]);
    while !late.step(at_ms(600_003), usize::MAX, || {}) {}
    assert_eq!(take(&us, 600_004), ["returned"]);
}

#[test]
fn read_without_a_result_does_not_undo_a_delete_in_another_region() {
    let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
    run(&eu, "XGROUP CREATE jobs all $ MKSTREAM", 1);
    assert!(take(&eu, 2).is_empty());
    settle(&[&us, &eu], 3);
    run(&us, "DEL jobs", 100);
    assert!(take(&eu, 150).is_empty());
    settle(&[&us, &eu], 200);
    assert_eq!([&us, &eu].map(|store| run(store, "EXISTS jobs", 300)), [[":0"], [":0"]]);
}

#[test]
fn region_without_the_stream_removes_and_acknowledges_its_entries() {
    let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
    for line in ["XADD jobs 1 job deleted", "XADD jobs 2 job done", "XGROUP CREATE jobs all 0"] {
        run(&us, line, 1);
    }
    assert_eq!(take(&us, 2), ["deleted", "done"]);
    for line in ["XDEL jobs 1", "XACK jobs all 1 2", "XDEL jobs no-id", "XACK jobs all no-id", "EXISTS jobs"] {
        assert_eq!(run(&eu, line, 3), [":0"], "{line}");
    }
    settle(&[&us, &eu], 4);
    for store in [&us, &eu] {
        assert_eq!(run(store, "XRANGE jobs - +", 6), ["2-0", "job", "done"]);
        assert_eq!(run(store, "XPENDING jobs all", 6), [":0"]);
        assert!(run(store, "XPENDING jobs all - + 9 ann", 6).is_empty());
    }
}

#[test]
fn consumer_that_is_removed_while_another_region_gives_it_entries_stays_until_they_are_done() {
    // A stream has an index once it is large.
    for count in [2, 400] {
        let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
        (1..=count + 1).for_each(|id| _ = run(&us, &format!("XADD jobs {id} job 1"), 1));
        for group in ["all", "other"] {
            run(&us, &format!("XGROUP CREATE jobs {group} 0"), 1);
            run(&us, &format!("XREADGROUP GROUP {group} bob COUNT 1 STREAMS jobs >"), 1);
        }
        run(&us, "XREADGROUP GROUP other eve STREAMS jobs >", 1);
        run(&us, "XGROUP CREATECONSUMER jobs all ann", 1);
        settle(&[&us, &eu], 2);
        assert_eq!(take(&us, 10).len(), count);
        assert_eq!(run(&eu, "XGROUP DELCONSUMER jobs all ann", 20), [":0"]);
        settle(&[&us, &eu], 30);
        for store in [&us, &eu] {
            let ask = |line| run(store, line, 50).join(" ");
            let consumers =
                format!("name ann pending :{count} idle :40 inactive :40 name bob pending :1 idle :49 inactive :49");
            assert_eq!(ask("XINFO CONSUMERS jobs all"), consumers);
            assert_eq!(ask("XPENDING jobs all"), format!(":{0} 1-0 {0}-0 ann {count} bob 1", count + 1));
            assert!(ask("XINFO GROUPS jobs").starts_with("name all consumers :2 "));
            assert_eq!(ask("XGROUP CREATECONSUMER jobs all ann"), ":0");
        }
        run(&eu, "XAUTOCLAIM jobs all bob 0 0 COUNT 999", 60);
        assert!(run(&eu, "XINFO GROUPS jobs", 61).join(" ").starts_with("name all consumers :1 "));
    }
}

#[test]
fn lag_counts_late_entries_within_the_limit_of_its_walk_and_beyond_it() {
    let many = 2 * LAG_STEPS_MAX as u64;
    // The start `$` of a stream with entries leaves the count of read entries unknown.
    for (late, start) in [(2, "0"), (2, "$"), (many, "0")] {
        let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
        add(&us, "first", 1);
        run(&us, &format!("XGROUP CREATE jobs all {start}"), 1);
        settle(&[&us, &eu], 2);
        (0..late).for_each(|number| add(&eu, "late", 10 + number * many / late));
        (0..=many).for_each(|number| add(&us, "early", 10 + number));
        take(&us, 5_000);
        add(&us, "ahead", 5_001);
        settle(&[&us, &eu], 5_002);
        let lag = |ms| run(&us, "XINFO GROUPS jobs", ms).pop().unwrap();
        assert_eq!(lag(5_004), format!(":{}", late + 1), "from {start}");
        run(&us, "XREADGROUP GROUP all ann COUNT 1 STREAMS jobs >", 5_005);
        assert_eq!(lag(5_006), format!(":{late}"), "from {start}");
        assert_eq!((take(&us, 5_007).len() as u64, &*lag(5_008)), (late, ":0"));
    }
}

#[test]
fn successor_repeats_no_id_of_a_primary_whose_clock_was_ahead() {
    // The successor learns of the wrong time from an entry, or only from a watermark.
    for (added, fed) in [(5_000, 1_000), (500, 5_000)] {
        let (former, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
        let next = replica_among(&former, 2);
        add(&former, "first", added);
        Link::new(&former, &next, fed).flow(fed);
        add(&former, "unreplicated", 1_001);
        Link::new(&former, &eu, 1_002).flow(1_002);
        next.begin_incarnation(origin(1, 1), at_ms(2_000).wall, at_ms(2_500).wall);
        add(&next, "new", 2_001);
        settle(&[&next, &eu], 6_000);
        assert_eq!([&next, &eu].map(|store| run(store, "XLEN jobs", 6_002)), [[":3"], [":3"]], "added at {added}");
    }
}

#[test]
fn entries_of_one_millisecond_all_stay_although_their_stream_is_evicted_in_between() {
    for has_room in [true, false] {
        let (us, eu) = (node(1, 2, 1_000), node(2, 2, 1_000));
        run(&us, "XGROUP CREATE jobs all $ MKSTREAM", 1);
        settle(&[&us, &eu], 2);
        let jobs = ["a", "b", "c"].map(|job| job.repeat(if has_room { 1 } else { KEPT_CHANGE_BYTES_MAX }));
        for job in &jobs {
            add(&eu, job, 10);
            Link::new(&eu, &us, 10).flow(10);
            evict(&eu, "jobs", 10);
        }
        assert!(take(&us, 11) == jobs, "with room: {has_room}");
    }
}

#[test]
fn new_region_repeats_no_id_of_a_node_that_had_no_peer() {
    let (us, eu) = (node(1, 1, 1_000), node(2, 2, 1_000));
    ["a", "b", "c"].iter().for_each(|job| add(&us, job, 10));
    add(&eu, "d", 10);
    us.update_matrix(|matrix| matrix.set_member(region(2), true));
    settle(&[&us, &eu], 20);
    assert_eq!([&us, &eu].map(|store| run(store, "XLEN jobs", 22)), [[":4"], [":4"]]);
}

#[test]
fn long_stream_of_two_regions_is_the_same_everywhere_and_small() {
    const ROUNDS: u64 = 40;
    let (us, eu) = (node(1, 2, 10_000), node(2, 2, 10_000));
    let (copy, empty) = (replica_among(&us, 2), us.settings().used_bytes());
    run(&us, "XGROUP CREATE jobs all $ MKSTREAM", 1);
    settle(&[&us, &eu], 2);
    let mut links = [Link::new(&us, &eu, 4), Link::new(&eu, &us, 4), Link::new(&us, &copy, 4)];
    let (mut added, name) = (Vec::new(), "a-field-with-a-long-name".repeat(4));
    for round in 1..=ROUNDS {
        for ms in 100 * round..100 * round + 99 {
            for (store, job) in [(&us, format!("us{ms}")), (&eu, format!("eu{ms}"))] {
                added.push((run(store, &format!("XADD jobs * job {job} {name} 1"), ms).remove(0), job));
            }
        }
        let ms = 100 * round + 99;
        if round % 10 == 0 {
            // Each region removes an entry of the other, long after it has arrived.
            for (store, index) in [(&us, 301), (&eu, 300)] {
                assert_eq!(run(store, &format!("XDEL jobs {}", added.remove(index).0), ms), [":1"]);
            }
        }
        // Most entries arrive late.
        links.iter_mut().filter(|_| round % 4 == 0).for_each(|link| link.flow(ms));
    }
    let ms = 100 * (ROUNDS + 1);
    assert_eq!(run(&us, &format!("XTRIM jobs MAXLEN {}", added.len() - 150), ms), [":150"]);
    added.drain(..150);
    links.iter_mut().for_each(|link| link.flow(ms + 1));
    // A whole copy finds most members where they are.
    send_all(&us, &eu, ms + 2);
    let expected: Vec<_> = added.iter().flat_map(|(id, job)| [id, "job", job, &name, "1"]).collect();
    for store in [&us, &eu, &copy] {
        let used = store.settings().used_bytes();
        assert!(run(store, "XRANGE jobs - +", ms + 3) == expected);
        assert_eq!(store.settings().used_bytes(), used);
        assert!(used - empty < added.len() * name.len() / 2, "{} bytes", used - empty);
    }
    assert!(take(&eu, ms + 4).iter().eq(added.iter().map(|(_, job)| job)));
}
