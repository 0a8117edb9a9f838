//! A region that lacks a value gets it. A new expiry travels without its value, but the receiver may have dropped that
//! value, or may know it under another stamp.

use std::time::Duration;

use anyhow::{Result, ensure};
use meridian_tests::{
    KEY, Keys, Lab, Release, meanwhile, of_one_node, until, until_same_entries, verify, with_lab, with_released_lab,
};

const SESSIONS: usize = 100;
/// How long a session lives after it was extended, in seconds.
const LIFE: &str = "3";
const EXTENDED_EVERY: Duration = Duration::from_millis(200);

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn sessions_that_were_extended_during_a_long_cut_come_back() {
    with_lab(&of_one_node(&["--regions=us-east,eu-west,ap-south", "--wan=none"]), |lab| outlast_a_cut(lab));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn sessions_that_were_extended_during_a_long_cut_come_back_to_primaries_and_replicas() {
    with_lab(&["--regions=us-east,eu-west", "--primaries=1", "--wan=none"], |lab| outlast_a_cut(lab));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn expiries_reach_a_region_that_got_the_values_while_it_ran_the_first_release() {
    with_released_lab(Release::First, &["--regions=us-east,eu-west", "--primaries=1", "--wan=none"], |lab, builds| {
        let [ended, persisted, extended, changed_there] =
            ["ended", "persisted", "extended", "changed-there"].map(|prefix| Keys::new(prefix, SESSIONS));
        let _gateways = builds.new.roll_region(lab, 0)?;
        for keys in [&ended, &persisted, &extended, &changed_there] {
            keys.write(&lab.regions[0])?;
            keys.run::<()>(&lab.regions[0], &["EXPIRE", KEY, "1000"])?;
        }
        lab.until_caught_up()?;
        let _gateways = builds.new.roll_region(lab, 1)?;
        lab.until_caught_up()?;

        let [us, eu] = &lab.regions[..] else { panic!("two regions") };
        ended.run::<()>(us, &["EXPIRE", KEY, "1"])?;
        persisted.run::<()>(us, &["PERSIST", KEY])?;
        extended.run::<()>(us, &["GETEX", KEY, "EX", "2000"])?;
        changed_there.run::<()>(eu, &["EXPIRE", KEY, "3000"])?;
        for (keys, seconds) in [(&persisted, -1..=-1), (&extended, 1_001..=2_000), (&changed_there, 2_001..=3_000)] {
            until_same_entries(&lab.regions, keys.names())?;
            let left: Vec<i64> = keys.run(eu, &["TTL", KEY])?;
            ensure!(left.iter().all(|left| seconds.contains(left)), "{keys} have {left:?} seconds left");
        }
        lab.regions.iter().try_for_each(|region| ended.until_gone(region))?;
        let said = verify(&lab.regions, &[])?;
        ensure!(said.verified()?.agree, "{said:?}");
        Ok(())
    });
}

/// Extends sessions in us-east, and cuts eu-west off until it has dropped them.
fn outlast_a_cut(lab: &Lab) -> Result<()> {
    let (us, eu) = (&lab.regions[0], &lab.regions[1]);
    let [by_expire, by_getex, of_eu, persisted, signed_out] =
        ["by-expire", "by-getex", "of-eu", "persisted", "signed-out"].map(|prefix| Keys::new(prefix, SESSIONS));
    let by_getex = by_getex.in_database(1);
    let all = [&by_expire, &by_getex, &of_eu, &persisted, &signed_out];
    of_eu.write(eu)?;
    [&by_expire, &by_getex, &persisted, &signed_out].iter().try_for_each(|keys| keys.write(us))?;
    lab.until_caught_up()?;

    let mut connection = us.primaries()?[0].connect()?;
    let extend = || {
        by_getex.send::<()>(&mut connection, &["GETEX", KEY, "EX", LIFE])?;
        let others = [&by_expire, &of_eu, &signed_out];
        others.iter().try_for_each(|keys| keys.send::<()>(&mut connection, &["EXPIRE", KEY, LIFE]).map(drop))
    };
    meanwhile(EXTENDED_EVERY, extend, || {
        persisted.run::<()>(us, &["EXPIRE", KEY, LIFE])?;
        lab.until_caught_up()?;
        lab.wan.partition(&["eu-west"])?;
        persisted.run::<()>(us, &["PERSIST", KEY])?;
        signed_out.delete(eu)?;
        until("eu-west has dropped the sessions", || Ok((eu.primaries()?[0].status()?.keys == 0).then_some(())))?;
        all.iter().try_for_each(|keys| keys.check_held(us))?;

        lab.wan.heal()?;
        for node in lab.regions.iter().flat_map(|region| &region.nodes) {
            until(&format!("{} has all sessions that go on", node.name), || {
                let held = all.iter().map(|keys| keys.held_by(node)).collect::<Result<Vec<_>>>()?;
                ensure!(held == [SESSIONS, SESSIONS, SESSIONS, SESSIONS, 0], "it holds {held:?}");
                Ok(Some(()))
            })?;
        }
        Ok(())
    })?;
    let said = verify(&lab.regions, &[])?;
    ensure!(said.verified()?.agree, "{said:?}");
    lab.check_no_counted_loss()
}
