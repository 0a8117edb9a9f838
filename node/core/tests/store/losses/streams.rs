//! A consumer group gets every entry once, also if the entry returns after a restart or a failover.

use clock::Time;
use node_core::store::{Store, StoreOptions};

use super::{Link, node, run, settle};
use crate::support::{at_ms, options, origin, region};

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
