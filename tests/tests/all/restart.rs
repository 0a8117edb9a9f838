//! A region that loses all its data is refilled, and deletes stay final even if their tombstones were forgotten early.

use anyhow::ensure;
use meridian_tests::{Lab, delete, of_one_node, set, until, until_same_entries, with_lab};

const KEYS: usize = 500;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_that_restarts_empty_serves_immediately_and_is_refilled() {
    with_lab(&of_one_node(&[]), |lab| {
        let keys: Vec<_> = (0..KEYS).map(|index| format!("key:{index}")).collect();
        // Each region writes a third of the keys, so the lost region must also get back its own writes.
        for (region, keys) in lab.regions.iter().zip(keys.chunks(KEYS.div_ceil(3))) {
            set(region, keys.iter().map(|key| (key, "before")))?;
        }
        lab.until_settled("before")?;
        lab.regions[2].kill()?;
        // While the region is down, it misses deletes and writes.
        let us = lab.region("us-east");
        delete(us, &keys[..50])?;
        set(us, keys[50..100].iter().map(|key| (key, "meanwhile")))?;
        // The region restarts behind a cut, so that it is not refilled before the test has looked at it.
        lab.wan.partition(&["ap-south"])?;
        lab.regions[2].restart()?;
        let ap = lab.region("ap-south");
        ensure!(!ap.status()?.complete, "an empty region without links reports that it is complete");
        ensure!(ap.run::<i64>(&["EXISTS", &keys[200]])? == 0, "an empty region has a key");
        ap.run::<()>(&["SET", "new", "life"])?;
        ensure!(ap.run::<String>(&["GET", "new"])? == "life", "an empty region does not serve");

        lab.wan.heal()?;
        until("ap-south is complete", || Ok(ap.status()?.complete.then_some(())))?;
        lab.until_settled("after")?;
        let entries = until_same_entries(&lab.regions, &keys)?;
        for (index, (key, entry)) in keys.iter().zip(&entries).enumerate() {
            let expected = match index {
                0..50 => None,
                50..100 => Some("meanwhile"),
                _ => Some("before"),
            };
            ensure!(entry.value.as_deref() == expected, "{key} is {:?}, not {expected:?}", entry.value);
            ensure!(entry.expires_ms < 0, "{key} expires, but no client set an expiry");
        }
        for region in &lab.regions {
            region.until_result(&["GET", "new"], &Some("life".to_owned()))?;
        }
        Ok(())
    });
}

#[test]
fn deleted_key_stays_deleted_if_its_tombstone_was_forgotten_early() {
    with_lab(&of_one_node(&["--wan=none", "--node-set=memory.tombstone_budget=4KiB"]), |lab| {
        let lab: &Lab = lab;
        let [us, ap] = ["us-east", "ap-south"].map(|name| lab.region(name));
        let keys: Vec<_> = (0..4 * KEYS).map(|index| format!("key:{index}")).collect();
        set(us, keys.iter().map(|key| (key, "to be deleted")))?;
        lab.until_settled("before")?;
        lab.wan.partition(&["ap-south"])?;
        delete(us, &keys)?;
        until("stamps are forgotten early", || Ok((us.metric("meridian_forgotten_early_total")? > 0.0).then_some(())))?;
        ensure!(ap.run::<i64>(&["EXISTS", &keys[0]])? == 1, "a delete has reached the isolated region");

        lab.wan.heal()?;
        lab.until_settled("after")?;
        let entries = until_same_entries(&lab.regions, &keys)?;
        let back = entries.iter().filter(|entry| entry.value.is_some()).count();
        ensure!(back == 0, "{back} deleted keys came back");
        // Such a key can be written again.
        ap.run::<()>(&["SET", &keys[0], "again"])?;
        us.until_result(&["GET", &keys[0]], &Some("again".to_owned()))
    });
}
