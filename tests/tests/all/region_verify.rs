//! `meridian region verify` and the background comparison detect whether regions hold the same data. If they do,
//! digests show it; if not, the differing keys are listed and can be repaired.
//!
//! Links leave no differences, so the tests have to create them. They insert a record that the link will not send: its
//! origin is another running region, and its stamp is one that all other regions have already passed for that origin.
//! This is the state after a record was lost on its way without being noticed: no link sends it again.

use anyhow::{Context, Result, bail, ensure};
use meridian_tests::{
    KEY, Keys, Lab, Load, Promise, Region, delete, of_one_node, operate, set, until, until_same_entries, verify,
    with_lab,
};

const KEYS: usize = 3_000;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn regions_of_different_shapes_with_the_same_data_agree() {
    with_lab(&["--regions=us-east,eu-west", "--wan=none", "--replicas=0"], |lab| {
        let lab: &Lab = lab;
        operate(lab, &lab.regions[0].nodes[0].name, &["rebalance", "--weight", "0=30", "--yes"])?;
        let keys: Vec<_> = (0..300).map(|index| format!("key:{index}")).collect();
        for (region, keys) in lab.regions.iter().zip(keys.chunks(150)) {
            let mut client = region.client();
            for key in keys {
                client.run::<()>(key, redis::cmd("SET").arg(key).arg("value").arg("EX").arg(3_600))?;
                client.run::<()>(key, redis::cmd("DEL").arg(format!("{{{key}}}")))?;
            }
        }
        until_same_entries(&lab.regions, &keys)?;
        let said = verify(&lab.regions, &[])?;
        let found = said.verified()?;
        ensure!(found.agree && said.code == Some(0), "{found:?}");
        ensure!(found.keys.values().all(|keys| *keys == 300) && found.keys.len() == 2, "{found:?}");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn lost_records_are_listed_by_key_and_repaired() {
    with_lab(&of_one_node(&["--regions=a,b,c", "--wan=none"]), |lab| {
        let [a, b, c] = &lab.regions[..] else { panic!("three regions") };
        set(c, (0..KEYS).map(|index| (format!("key:{index}"), "value")))?;
        set(c, [("stale", "before")])?;
        let passed = passed(lab, c)?;
        merge(a, "lost", &passed, &["VALUE", "found again"])?;
        merge(a, "stale", &passed, &["VALUE", "after"])?;
        let said = verify(&lab.regions, &[])?;
        let found = said.verified()?;
        let expected =
            [("lost", "missing", "b"), ("lost", "missing", "c"), ("stale", "older", "b"), ("stale", "older", "c")];
        ensure!(found.found() == expected && said.code == Some(1), "{said:?}");
        ensure!(found.slots_differing == 2 && found.keys_differing == 4, "{found:?}");
        let asked = verify(&lab.regions, &["--repair"])?;
        ensure!(asked.code == Some(2), "the repair ran without a confirmation: {asked:?}");
        let planned = verify(&lab.regions, &["--repair", "--dry-run"])?;
        ensure!(planned.code == Some(1) && planned.lines.iter().any(|line| line.get("plan").is_some()), "{planned:?}");
        b.until_result(&["EXISTS", "lost"], &0)?;
        let mended = verify(&lab.regions, &["--repair", "--yes"])?;
        ensure!(mended.code == Some(0) && mended.verified()?.agree, "{mended:?}");
        for region in [a, b, c] {
            region.until_result(&["GET", "lost"], &Some("found again".to_owned()))?;
            region.until_result(&["GET", "stale"], &Some("after".to_owned()))?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn background_comparison_reports_differences_until_they_are_repaired() {
    with_lab(&of_one_node(&["--regions=a,b,c", "--wan=none", "--node-set=gateway.audit_interval=1s"]), |lab| {
        let [a, b, c] = &lab.regions[..] else { panic!("three regions") };
        set(c, (0..KEYS).map(|index| (format!("key:{index}"), "value")))?;
        let passed = passed(lab, c)?;
        until("regions are compared, and agree", || {
            let compared = b.nodes[0].metric("meridian_slots_compared_total")?;
            ensure!(b.nodes[0].metric("meridian_slots_differing")? == 0.0, "slots differ");
            Ok((compared > 100_000.0).then_some(()))
        })?;
        merge(a, "lost", &passed, &["VALUE", "found again"])?;
        // Each other region differs only from a, but a differs from both.
        for (region, slots) in [(a, 2.0), (b, 1.0), (c, 1.0)] {
            until(&format!("{} reports the difference", region.name), || {
                let differing = region.nodes[0].metric("meridian_slots_differing")?;
                ensure!(differing == slots, "{differing} slots differ");
                Ok(Some(()))
            })?;
        }
        let mended = verify(&lab.regions, &["--repair", "--yes"])?;
        ensure!(mended.code == Some(0) && mended.verified()?.agree, "{mended:?}");
        until("no slot differs", || {
            let differing = lab.regions.iter().map(|region| region.nodes[0].metric("meridian_slots_differing"));
            ensure!(differing.sum::<Result<f64>>()? == 0.0, "some slots still differ");
            Ok(Some(()))
        })
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn clusters_with_different_slot_owners_are_compared() {
    let shapes = ["--regions=us-east,eu-west", "--wan=none", "--replicas=0", "--node-set=gateway.audit_interval=1s"];
    with_lab(&shapes, |lab| {
        let lab: &Lab = lab;
        operate(lab, &lab.regions[0].nodes[0].name, &["rebalance", "--weight", "0=30", "--yes"])?;
        let mut client = lab.regions[0].client();
        for key in (0..100).map(|index| format!("key:{index}")) {
            client.run::<()>(&key, redis::cmd("SET").arg(&key).arg("value"))?;
        }
        for node in lab.regions.iter().flat_map(|region| &region.nodes) {
            until(&format!("{} is compared and agrees", node.name), || {
                let compared = node.metric("meridian_slots_compared_total")?;
                ensure!(node.metric("meridian_slots_differing")? == 0.0, "slots differ");
                Ok((compared > 30_000.0).then_some(()))
            })?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn a_difference_in_a_large_slot_is_found_without_listing_the_slot() {
    with_lab(&of_one_node(&["--regions=a,b,c", "--wan=none"]), |lab| {
        let [a, b, c] = &lab.regions[..] else { panic!("three regions") };
        let keys: Vec<_> = (0..40_000).map(|index| format!("{{tag}}{index}")).collect();
        set(c, keys.iter().map(|key| (key, "a value of some length, such as people have")))?;
        let passed = passed(lab, c)?;
        merge(b, "{tag}lost", &passed, &["VALUE", "v"])?;
        let found = verify([a, b], &[])?.verified()?;
        ensure!(found.found() == [("{tag}lost", "missing", "a")], "{found:?}");
        let bytes = found.bytes_sent + found.bytes_received;
        ensure!(bytes < 500_000, "{bytes} bytes for one key of 40,000");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn repair_does_not_restore_a_key_whose_delete_was_forgotten() {
    with_lab(&of_one_node(&["--regions=a,b,c", "--wan=none"]), |lab| {
        let [a, b, c] = &lab.regions[..] else { panic!("three regions") };
        let first = passed(lab, c)?;
        merge(a, "key", &first, &["VALUE", "deleted"])?;
        let second = passed(lab, c)?;
        merge(b, "key", &second, &["TOMBSTONE"])?;
        until("b has forgotten the delete", || Ok((b.status()?.tombstones == 0).then_some(())))?;
        let said = verify([a, b], &["--repair", "--yes"])?;
        let found = said.verified()?;
        ensure!(said.code == Some(1) && found.found() == [("key", "missing", "b")], "{said:?}");
        ensure!(found.differences[0].note.contains("perhaps deleted"), "{found:?}");
        // A manual merge of the record is refused too.
        let answer: String = b.run(&["REGION", "MERGE", "key", &first, "VALUE", "deleted"])?;
        ensure!(answer == "REFUSED", "{answer}");
        b.until_result(&["EXISTS", "key"], &0)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn repair_restores_values_that_a_region_has_lost_under_its_floor_to_its_replica_too() {
    let small = ["--node-set=b:memory.maxmemory=4mb", "--node-set=b:memory.maxmemory_policy=allkeys-lru"];
    with_lab(&[&["--regions=a,b", "--primaries=1", "--wan=none"], &small[..]].concat(), |lab| {
        let [a, b] = &lab.regions[..] else { panic!("two regions") };
        let all = [0, 1].map(|database| Keys::new("key", 500).in_database(database));
        for keys in &all {
            keys.write(a)?;
            keys.run::<()>(a, &["SETRANGE", KEY, "8000", "the end"])?;
        }
        all[1].run::<()>(a, &["EXPIRE", KEY, "3600"])?;
        Keys::new("deleted", 500).delete(a)?;
        lab.until_caught_up()?;
        for node in &b.nodes {
            node.run::<()>(&["CONFIG", "SET", "maxmemory", "0"])?;
        }
        for node in a.nodes.iter().chain(&b.nodes) {
            until("all markers are forgotten", || Ok((node.status()?.tombstones == 0).then_some(())))?;
        }
        let found = verify(&lab.regions, &["--limit=1000"])?.verified()?;
        let is_lost = |db| found.differences.iter().any(|found| found.db == db && found.note.contains("not deleted"));
        ensure!(is_lost(0) && found.differences.iter().all(|found| found.key.starts_with("key:")), "{found:?}");
        let lacking = |node| all.iter().map(|keys| Ok(500 - keys.held_by(node)?)).sum::<Result<usize>>();
        // The replica evicts by itself, and may lack other keys.
        let of_replica = lacking(&b.nodes[1])?;

        let said = verify(&lab.regions, &["--repair", "--yes"])?;
        ensure!(said.code == Some(0) && said.mended().is_some_and(|(keys, left)| keys > 0 && left == 0), "{said:?}");
        all.iter().try_for_each(|keys| keys.check_held(b))?;
        until("the replica has regained values", || Ok((lacking(&b.nodes[1])? < of_replica).then_some(())))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn repair_mends_expiries_of_a_value_under_two_stamps_and_never_undoes_a_later_write() {
    with_lab(&of_one_node(&["--regions=a,b,c", "--wan=none"]), |lab| {
        let [a, b, c] = &lab.regions[..] else { panic!("three regions") };
        let (first, second, third) = (passed(lab, c)?, passed(lab, c)?, passed(lab, c)?);
        let (sooner, later) = ("4102444800000", "4102444900000");
        for key in ["expiry", "renamed", "replaced"] {
            merge(a, key, &third, &["VALUE", "value", "PXAT", later, "LIFE", &first])?;
        }
        merge(b, "expiry", &first, &["VALUE", "value", "PXAT", sooner])?;
        // So a region of 0.1.0 holds a value after a change of its expiry.
        merge(b, "renamed", &second, &["VALUE", "value", "PXAT", sooner])?;
        merge(b, "replaced", &second, &["VALUE", "another"])?;
        let said = verify([a, b], &["--repair", "--yes"])?;
        ensure!(said.code == Some(0) && said.mended() == Some((3, 0)), "{said:?}");
        for region in [a, b] {
            for (key, value, expiry) in
                [("expiry", "value", later), ("renamed", "value", later), ("replaced", "another", "-1")]
            {
                let held: (String, String) = (region.run(&["GET", key])?, region.run(&["PEXPIRETIME", key])?);
                ensure!(held == (value.to_owned(), expiry.to_owned()), "{key} is {held:?} in {}", region.name);
            }
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn repair_says_what_it_has_left_and_why() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none"]), |lab| {
        let [a, b] = &lab.regions[..] else { panic!("two regions") };
        lab.wan.partition(&["b"])?;
        let [mended, flushed] = [2, 1].map(|database| Keys::new("key", 1).in_database(database));
        [&mended, &flushed].iter().try_for_each(|keys| keys.write(a))?;
        b.flush(1)?;
        let said = verify(&lab.regions, &["--repair", "--yes", "--patience=100ms"])?;
        let [left] = &said.verified()?.differences[..] else { bail!("{said:?}") };
        ensure!(said.code == Some(1) && said.mended() == Some((1, 1)), "{said:?}");
        ensure!((left.db, left.key.as_str()) == (1, "key:{0}") && left.note.contains("flushed"), "{left:?}");
        mended.check_held(b)?;
        flushed.check_gone(b)
    });
}

#[test]
fn writes_on_both_sides_of_a_cut_conflict_until_it_heals() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none"]), |lab| {
        let lab: &Lab = lab;
        let [a, b] = &lab.regions[..] else { panic!("two regions") };
        lab.until_settled("before")?;
        lab.wan.partition(&["a"])?;
        set(a, [("both", "by a"), ("one", "by a")])?;
        set(b, [("both", "by b")])?;
        let said = verify(&lab.regions, &["--patience=100ms"])?;
        let found = said.verified()?;
        ensure!(found.found() == [("both", "conflict", "a"), ("one", "missing", "b")], "{said:?}");
        ensure!(found.differences.iter().all(|found| found.note == "perhaps on its way"), "{found:?}");
        lab.wan.heal()?;
        until("the regions agree again", || Ok(verify(&lab.regions, &[])?.verified()?.agree.then_some(())))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn keys_that_a_small_region_has_evicted_are_reported_as_missing_there() {
    let small = ["--node-set=b:memory.maxmemory=2mb", "--node-set=b:memory.maxmemory_policy=allkeys-lru"];
    with_lab(&of_one_node(&[&["--regions=a,b", "--wan=none"], &small[..]].concat()), |lab| {
        let lab: &Lab = lab;
        let [a, b] = &lab.regions[..] else { panic!("two regions") };
        let value = "v".repeat(1_000);
        set(a, (0..KEYS).map(|index| (format!("key:{index}"), &value)))?;
        until("all records have arrived, and some keys were evicted", || {
            let links = b.status()?.links.incoming;
            Ok((links.iter().map(|link| link.applied).sum::<u64>() >= KEYS as u64).then_some(()))
        })?;
        // Until the region is within its limit, it evicts while it is compared.
        until("every key that was evicted is missing, and no other", || {
            let said = verify(&lab.regions, &["--limit=5"])?;
            let found = said.verified()?;
            ensure!(said.code == Some(1) && found.differences.len() == 5, "{said:?}");
            ensure!(found.differences.iter().all(|found| found.is == "missing" && found.region == "b"), "{found:?}");
            Ok((found.keys["a"] - found.keys["b"] == found.keys_differing).then_some(()))
        })
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn regions_agree_while_both_are_written_to() {
    with_lab(&["--regions=us-east,eu-west", "--replicas=0"], |lab| {
        let lab: &Lab = lab;
        let loads: Vec<_> = lab
            .regions
            .iter()
            .map(|region| Load::start(&region.addresses(), &region.name, 2, 50, Promise::Acknowledged))
            .collect();
        for _ in 0..3 {
            loads.iter().try_for_each(|load| load.until_promised(200))?;
            let said = verify(&lab.regions, &["--patience=60s"])?;
            ensure!(said.verified()?.agree, "{said:?}");
        }
        loads.into_iter().try_for_each(|load| load.finish()?.check())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn nodes_that_do_not_answer_are_named() {
    with_lab(&["--regions=us-east,eu-west", "--wan=none", "--replicas=0"], |lab| {
        let [us, eu] = &mut lab.regions[..] else { panic!("two regions") };
        eu.nodes[1].kill()?;
        let address = eu.nodes[1].addr.clone();
        let said = verify([&*us, &*eu], &[])?;
        ensure!(said.code == Some(1) && said.complaints.contains(&address), "{said:?}");
        let alone = verify([&*us], &[])?;
        ensure!(alone.code == Some(2) && alone.complaints.contains("us-east"), "{alone:?}");
        eu.nodes[0].kill()?;
        let said = verify([&*us, &*eu], &[])?;
        ensure!(said.complaints.contains(&format!("{} does not answer", eu.addr)), "{said:?}");
        Ok(())
    });
}

/// Returns a stamp that no record has: its origin is this region, and all other regions have already passed it.
fn passed(lab: &Lab, region: &Region) -> Result<String> {
    region.run::<()>(&["SET", "passed", "now"])?;
    let fetched: Vec<String> = region.run(&["REGION", "FETCH", "passed"])?;
    let (time, origin) = fetched[0].split_once('@').context("a stamp has an origin")?;
    let time = u64::from_str_radix(time, 16)?;
    // Once a later write has arrived elsewhere too, the frontier is beyond the first. Where nothing is written, the
    // next heartbeat advances it.
    lab.until_settled(&fetched[0])?;
    until("all regions have passed the stamp", || {
        for other in lab.regions.iter().filter(|other| other.id != region.id) {
            let token = format!("{origin}@{:x}", time + 1);
            let reached: i64 = other.run(&["REGION", "AWAIT", &token, "1000"])?;
            ensure!(reached == 1, "{} has not passed it", other.name);
        }
        Ok(Some(()))
    })?;
    delete(region, &["passed".to_owned()])?;
    until("no region has the key", || {
        let held = lab.regions.iter().map(|region| region.run::<i64>(&["EXISTS", "passed"])).sum::<Result<i64>>()?;
        Ok((held == 0).then_some(()))
    })?;
    Ok(format!("{:016x}@{origin}", time + 1))
}

/// Merges a record into a region of one node, where the record must win.
fn merge(region: &Region, key: &str, stamp: &str, state: &[&str]) -> Result<()> {
    let answer: String = region.run(&[&["REGION", "MERGE", key, stamp], state].concat())?;
    ensure!(answer == "APPLIED", "{key} at {}: {answer}", region.name);
    Ok(())
}
