//! Between two versions, the flush of a database may end less than that database, but never more.
//!
//! One flush of 0.2.0 is left out. If only the flushed database has keys at its node, it sends the same record as for
//! FLUSHALL, so no receiver can tell them apart.

use meridian_tests::{Keys, Release, fail_over, of_one_node, until, until_feeds, with_released_lab};

const KEYS: usize = 200;
const REGIONS: [&str; 2] = ["--regions=us-east,eu-west", "--wan=none"];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn flush_of_the_new_version_ends_no_other_database_in_the_previous_release() {
    with_older_region(Release::Second);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn flush_of_the_new_version_ends_no_other_database_in_the_first_release() {
    with_older_region(Release::First);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn flush_of_the_previous_release_ends_no_other_database_in_the_new_version() {
    with_released_lab(Release::Second, &of_one_node(&REGIONS), |lab, builds| {
        builds.new.replace(&mut lab.regions[1])?;
        let [old, new] = &lab.regions[..] else { panic!("two regions") };
        let [kept, flushed, late] = [0, 1, 2].map(|database| Keys::new("key", KEYS).in_database(database));
        [&kept, &flushed].iter().try_for_each(|keys| keys.write(new))?;
        lab.until_caught_up()?;
        lab.wan.partition(&["us-east"])?;
        late.write(new)?;
        old.flush(1)?;
        lab.wan.heal()?;
        lab.until_caught_up()?;
        for region in [old, new] {
            flushed.check_gone(region)?;
            [&kept, &late].iter().try_for_each(|keys| keys.check_held(region))?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn flush_of_a_new_primary_ends_no_more_at_its_older_replica_and_is_complete_after_the_upgrade() {
    with_released_lab(Release::Second, &["--regions=us-east", "--primaries=1"], |lab, builds| {
        builds.new.roll(lab, 0, 1)?;
        let region = &lab.regions[0];
        let [old, new] = &region.nodes[..] else { panic!("two nodes") };
        fail_over(lab, region, new)?;
        until_feeds(new, old)?;
        let [kept, flushed] = [0, 1].map(|database| Keys::new("key", KEYS).in_database(database));
        let after = Keys::new("after", KEYS).in_database(1);
        [&kept, &flushed].iter().try_for_each(|keys| keys.write(region))?;
        until("the replica has the keys", || Ok((flushed.held_by(old)? == KEYS).then_some(())))?;
        region.flush(1)?;
        after.write(region)?;
        fail_over(lab, region, old)?;
        [&kept, &after].iter().try_for_each(|keys| keys.until_held(region))?;
        builds.new.roll(lab, 0, 0)?;
        fail_over(lab, &lab.regions[0], &lab.regions[0].nodes[0])?;
        [&kept, &after].iter().try_for_each(|keys| keys.check_held(&lab.regions[0]))?;
        flushed.check_gone(&lab.regions[0])
    });
}

/// Flushes in a new region that lacks the keys of database 0, which an older one has written during a cut.
fn with_older_region(release: Release) {
    with_released_lab(release, &of_one_node(&REGIONS), |lab, builds| {
        builds.new.replace(&mut lab.regions[1])?;
        let [old, new] = &lab.regions[..] else { panic!("two regions") };
        let [kept, flushed] = [0, 1].map(|database| Keys::new("key", KEYS).in_database(database));
        flushed.write(new)?;
        lab.until_caught_up()?;
        lab.wan.partition(&["us-east"])?;
        kept.write(old)?;
        new.flush(1)?;
        lab.wan.heal()?;
        lab.until_caught_up()?;
        [old, new].iter().try_for_each(|region| kept.check_held(region))?;
        flushed.check_gone(new)
    });
}
