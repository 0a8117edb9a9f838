//! A flush belongs to a database. It ends that database in every region and nothing else, whatever the region that
//! flushes holds.

use std::time::Duration;

use anyhow::{Result, ensure};
use meridian_tests::{
    KEY, Keys, Lab, Region, fail_over, members, of_one_node, operate, until, until_feeds, until_follows, with_lab,
};

const KEYS: usize = 1_000;
const REGIONS: [&str; 2] = ["--regions=us-east,eu-west", "--wan=none"];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn flush_in_a_region_that_has_just_restarted_ends_only_its_database() {
    with_lab(&of_one_node(&REGIONS), |lab| {
        let (kept, flushed) = kept_and_flushed();
        [&kept, &flushed].iter().try_for_each(|keys| keys.write(&lab.regions[1]))?;
        lab.until_caught_up()?;
        lab.wan.partition(&["us-east"])?;
        lab.regions[0].kill()?;
        lab.regions[0].restart()?;
        lab.regions[0].flush(1)?;
        lab.wan.heal()?;
        check_everywhere(lab, &kept, &flushed)
    });
}

#[test]
fn flush_during_a_cut_ends_only_its_database() {
    with_lab(&of_one_node(&REGIONS), |lab| {
        let (kept, flushed) = kept_and_flushed();
        lab.wan.partition(&["us-east"])?;
        [&kept, &flushed].iter().try_for_each(|keys| keys.write(&lab.regions[1]))?;
        lab.regions[0].flush(1)?;
        lab.wan.heal()?;
        check_everywhere(lab, &kept, &flushed)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn flush_of_the_first_database_spares_others_that_only_another_region_holds() {
    with_lab(&of_one_node(&REGIONS), |lab| {
        let (flushed, kept) = kept_and_flushed();
        flushed.write(&lab.regions[0])?;
        lab.until_caught_up()?;
        lab.wan.partition(&["us-east"])?;
        kept.write(&lab.regions[1])?;
        lab.regions[0].flush(0)?;
        lab.wan.heal()?;
        check_everywhere(lab, &kept, &flushed)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn flush_ends_only_its_database_among_keys_that_never_left_their_region() {
    let rules = [
        "--prefix=listed,regions=eu-west",
        "--prefix=large,reach=invalidations",
        "--prefix=row,reach=deletes",
        "--prefix=local,reach=nothing",
    ];
    with_lab(&of_one_node(&[&REGIONS[..], &rules].concat()), |lab| {
        let [us, eu] = &lab.regions[..] else { panic!("two regions") };
        let kept = ["listed", "large", "row", "local"].map(|prefix| Keys::new(prefix, KEYS));
        let flushed = kept.each_ref().map(|keys| keys.in_database(1));
        lab.until_caught_up()?;
        kept.iter().chain(&flushed).try_for_each(|keys| keys.write(eu))?;
        lab.until_caught_up()?;
        us.flush(1)?;
        lab.until_caught_up()?;
        kept.iter().try_for_each(|keys| keys.check_held(eu))?;
        flushed.iter().try_for_each(|keys| keys.check_gone(eu))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn deletes_and_flushes_are_counted_in_every_region() {
    with_lab(&of_one_node(&REGIONS), |lab| {
        let (us, (deleted, flushed)) = (&lab.regions[0], kept_and_flushed());
        [&deleted, &flushed, &flushed.in_database(2)].iter().try_for_each(|keys| keys.write(us))?;
        lab.until_caught_up()?;
        let until_counted = |sets: usize| {
            lab.regions.iter().try_for_each(|region| {
                until(&format!("{} has counted {sets} sets of keys", region.name), || {
                    let counted = region.metric("meridian_deleted_total")?;
                    ensure!(counted == (sets * KEYS) as f64, "it has counted {counted} keys");
                    Ok(Some(()))
                })
            })
        };
        deleted.delete(us)?;
        until_counted(1)?;
        us.flush(1)?;
        until_counted(2)?;
        us.run::<()>(&["FLUSHALL"])?;
        until_counted(3)
    });
}

#[test]
fn flush_ends_the_fills_of_its_database_in_other_regions() {
    with_lab(&of_one_node(&REGIONS), |lab| {
        let [us, eu] = &lab.regions[..] else { panic!("two regions") };
        let (kept, flushed) = kept_and_flushed();
        lab.until_caught_up()?;
        [&kept, &flushed].iter().try_for_each(|keys| keys.fill(eu))?;
        us.run::<()>(&["SET", "one key", "in database 0"])?;
        us.flush(1)?;
        lab.until_caught_up()?;
        flushed.check_gone(eu)?;
        kept.check_held(eu)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn flush_ends_the_values_that_its_region_has_evicted() {
    let small = ["--node-set=us-east:memory.maxmemory=2mb", "--node-set=us-east:memory.maxmemory_policy=allkeys-lru"];
    with_lab(&of_one_node(&[&REGIONS[..], &small].concat()), |lab| {
        let [us, eu] = &lab.regions[..] else { panic!("two regions") };
        let flushed = Keys::new("key", KEYS).in_database(1);
        flushed.write(eu)?;
        flushed.run::<()>(eu, &["SETRANGE", KEY, "4000", "the end"])?;
        lab.until_caught_up()?;
        until("us-east has evicted values", || Ok((flushed.held_by(us)? < KEYS).then_some(())))?;
        let kept = Keys::new("kept", 10);
        kept.write(us)?;
        us.flush(1)?;
        lab.until_caught_up()?;
        flushed.check_gone(eu)?;
        kept.check_held(eu)
    });
}

/// No time is checked. Instead: the flush leaves no tombstones, and the link carries no record for each key.
#[test]
#[ignore = "slow; runs with --include-ignored"]
fn large_flush_needs_no_tombstones_and_travels_as_one_record() {
    const MANY: usize = 100_000;
    let shape = ["--primaries=1", "--replicas=1", "--node-set=memory.tombstone_budget=256KiB"];
    with_lab(&[&REGIONS[..], &shape].concat(), |lab| {
        let [us, eu] = &lab.regions[..] else { panic!("two regions") };
        let (kept, late, flushed) =
            (Keys::new("kept", KEYS), Keys::new("late", KEYS), Keys::new("key", MANY).in_database(1));
        [&kept, &flushed].iter().try_for_each(|keys| keys.write(us))?;
        lab.until_caught_up()?;
        let applied = || anyhow::Ok(eu.primaries()?[0].status()?.links.incoming[0].applied);
        let (before, roles) = (applied()?, members(us)?);
        // The cut keeps tombstones from being forgotten, and lets writes arrive that are older than the flush.
        lab.wan.partition(&["us-east"])?;
        late.write(eu)?;
        us.flush(1)?;
        let primary = us.primaries()?[0];
        let (size,): (usize,) =
            redis::pipe().cmd("SELECT").arg(1).ignore().cmd("DBSIZE").query(&mut primary.connect()?)?;
        let status = primary.status()?;
        ensure!(size == 0 && status.tombstones == 0 && status.forgotten_early == 0, "DBSIZE is {size}: {status:?}");
        lab.wan.heal()?;
        check_everywhere(lab, &kept, &flushed)?;
        let records = applied()?.saturating_sub(before);
        ensure!(records < MANY as u64 / 10, "the flush took {records} records");
        ensure!(members(us)? == roles, "the flush has caused a failover");
        for node in lab.regions.iter().flat_map(|region| &region.nodes) {
            until(&format!("{} holds database 0 alone", node.name), || {
                let held = (kept.held_by(node)?, late.held_by(node)?, node.status()?.keys);
                ensure!(held == (KEYS, KEYS, 2 * KEYS as u64), "it holds {held:?}");
                Ok(Some(()))
            })?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn flush_follows_its_slots_to_other_shards_and_replicas() {
    with_lab(&[&REGIONS[..], &["--primaries=2", "--replicas=1"]].concat(), |lab| {
        let (kept, flushed) = kept_and_flushed();
        let after = Keys::new("after", KEYS).in_database(1);
        lab.wan.partition(&["us-east"])?;
        [&kept, &flushed].iter().try_for_each(|keys| keys.write(&lab.regions[1]))?;
        // A new primary stamps up to `clock.max_drift` ahead, and the flush has to be later than these writes.
        std::thread::sleep(Duration::from_millis(500));
        lab.regions[0].flush(1)?;
        after.write(&lab.regions[0])?;
        // No node that has taken the flush is left to tell eu-west.
        let us = &mut lab.regions[0];
        us.nodes[2].terminate()?;
        us.nodes[2].restart()?;
        until_follows(&us.nodes[2])?;
        until_feeds(&us.nodes[0], &us.nodes[2])?;
        let us: &Region = &lab.regions[0];
        operate(lab, &us.nodes[0].name, &["rebalance", "--weight=1=1", "--yes"])?;
        us.nodes_of_role("replica").try_for_each(|heir| fail_over(lab, us, heir))?;
        lab.wan.heal()?;
        check_everywhere(lab, &kept, &flushed)?;
        lab.regions.iter().try_for_each(|region| after.check_held(region))
    });
}

/// Returns keys of database 0, and those with the same names in database 1.
fn kept_and_flushed() -> (Keys, Keys) {
    let keys = Keys::new("key", KEYS);
    (keys.clone(), keys.in_database(1))
}

fn check_everywhere(lab: &Lab, kept: &Keys, flushed: &Keys) -> Result<()> {
    lab.until_caught_up()?;
    for region in &lab.regions {
        kept.check_held(region)?;
        flushed.until_gone(region)?;
    }
    lab.check_no_counted_loss()
}
