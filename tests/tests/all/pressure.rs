//! Overload: more data than a region has memory for, or more writes than a link has bandwidth for.

use std::fs;

use anyhow::{Context, Result, ensure};
use meridian_tests::{Lab, Region, entries, note, of_one_node, set, until, with_lab};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use redis::Commands;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn eviction_in_one_region_removes_nothing_from_the_others() {
    const KEYS: usize = 4_000;
    const VALUE: usize = 1_000;
    let small = ["--node-set=b:memory.maxmemory=2mb", "--node-set=b:memory.maxmemory_policy=allkeys-lru"];
    with_lab(&of_one_node(&[&["--regions=a,b", "--wan=none"], &small[..]].concat()), |lab| {
        let lab: &Lab = lab;
        let [a, b] = ["a", "b"].map(|name| lab.region(name));
        let keys: Vec<_> = (0..KEYS).map(|index| format!("key:{index}")).collect();
        let values: Vec<_> = (0..KEYS).map(|index| format!("{index:0>VALUE$}")).collect();
        set(a, keys.iter().zip(&values))?;
        // The test cannot wait for a key, because any of them may be evicted at once.
        until("all records have arrived", || Ok((applied(b)? >= KEYS as u64).then_some(())))?;
        let (held_by_a, held_by_b) = (entries(a, &keys)?, entries(b, &keys)?);
        let lost = held_by_a.iter().zip(&values).filter(|(entry, value)| entry.value.as_ref() != Some(value)).count();
        ensure!(lost == 0, "{lost} keys are lost in the region that has room for all");
        let present: Vec<_> = held_by_b.iter().zip(&values).filter(|(entry, _)| entry.value.is_some()).collect();
        ensure!(present.len() < KEYS, "nothing was evicted, although not everything fits");
        ensure!(!present.is_empty(), "everything was evicted");
        let wrong = present.iter().filter(|(entry, value)| entry.value.as_ref() != Some(value)).count();
        ensure!(wrong == 0, "{wrong} keys have a value that was not written there");
        // An evicted key can be written again, and this write is replicated like any other.
        let evicted = held_by_b.iter().position(|entry| entry.value.is_none()).expect("not all are present");
        b.run::<()>(&["SET", &keys[evicted], "again"])?;
        a.until_result(&["GET", &keys[evicted]], &Some("again".to_owned()))
    });
}

#[test]
fn burst_of_writes_to_one_key_crosses_a_slow_link_as_few_records() {
    const WRITES: usize = 2_000;
    const VALUE: usize = 10_000;
    // The whole burst would keep the link busy for 40 seconds. The amount in flight is limited, and newer writes
    // replace those that wait.
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none", "--node-set=gateway.window=128KiB"]), |lab| {
        let lab: &Lab = lab;
        let [a, b] = ["a", "b"].map(|name| lab.region(name));
        lab.wan.change("a", "b", &serde_json::json!({ "rate_mbit": 4 }))?;
        let before = applied(b)?;
        let mut random = Pcg64Mcg::seed_from_u64(7);
        let mut value = || (0..VALUE).map(|_| char::from(random.random_range(b' '..b'~'))).collect::<String>();
        let values: Vec<_> = (0..WRITES).map(|_| value()).collect();
        set(a, values.iter().map(|value| ("key", value)))?;
        b.until_result(&["GET", "key"], values.last().expect("there are values"))?;
        let records = applied(b)? - before;
        note(&format!("{WRITES} writes to one key crossed the link as {records} records"));
        ensure!(records < WRITES as u64 / 2, "{records} records of {WRITES} writes: nothing was conflated");
        Ok(())
    });
}

#[test]
fn small_writes_overtake_a_large_value_on_a_thin_link() {
    with_lab(&["--regions=a,b", "--primaries=1", "--replicas=1", "--wan=none"], |lab| {
        let lab: &Lab = lab;
        let [a, b] = ["a", "b"].map(|name| lab.region(name));
        let (mut large, mut client) = (vec![0; 8_000_000], a.connect()?);
        Pcg64Mcg::seed_from_u64(7).fill(&mut large[..]);
        // At this rate the value needs two minutes.
        lab.wan.change("a", "b", &serde_json::json!({ "rate_mbit": 0.5 }))?;
        client.set::<_, _, ()>("{large}", &large)?;
        client.set::<_, _, ()>("{large}:next", "behind it")?;
        for number in 0..3 {
            client.set::<_, _, ()>("small", number)?;
            b.until_result(&["GET", "small"], &Some(number))?;
        }
        ensure!(b.run::<u8>(&["EXISTS", "{large}", "{large}:next"])? == 0, "nothing of its slot overtakes a value");
        lab.wan.change("a", "b", &serde_json::json!({ "rate_mbit": 1_000 }))?;
        b.until_result(&["GET", "{large}:next"], &Some("behind it".to_owned()))?;
        ensure!(b.run::<Vec<u8>>(&["GET", "{large}"])? == large);
        lab.check_no_counted_loss()
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn value_that_takes_longer_than_the_timeout_of_a_stream_reaches_a_cluster() {
    with_lab(&["--regions=a,b", "--primaries=1", "--replicas=1", "--wan=none"], |lab| {
        let mut large = vec![0; 1_000_000];
        Pcg64Mcg::seed_from_u64(7).fill(&mut large[..]);
        // For eight seconds, the gateway of `b` has nothing for its primary.
        lab.wan.change("a", "b", &serde_json::json!({ "rate_mbit": 1 }))?;
        lab.region("a").connect()?.set::<_, _, ()>("large", &large)?;
        lab.region("b").until_result(&["STRLEN", "large"], &large.len())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn link_that_is_reset_repeatedly_loses_nothing() {
    const KEYS: usize = 2_000;
    const RESETS: usize = 10;
    with_lab(&of_one_node(&["--regions=a,b"]), |lab| {
        let lab: &Lab = lab;
        let [a, b] = ["a", "b"].map(|name| lab.region(name));
        for round in 0..RESETS {
            let keys: Vec<_> = (0..KEYS / RESETS).map(|index| format!("{round}:{index}")).collect();
            set(a, keys.iter().map(|key| (key, "value")))?;
            lab.wan.change("a", "b", &serde_json::json!({ "state": "reset" }))?;
            until("the link is down", || Ok(b.status()?.links.incoming.iter().any(|link| !link.up).then_some(())))?;
            lab.wan.heal()?;
            // Some rounds reset the link while it is still connecting, others after it is up.
            if round % 2 == 0 {
                b.until_linked()?;
            }
        }
        let keys: Vec<_> =
            (0..RESETS).flat_map(|round| (0..KEYS / RESETS).map(move |index| format!("{round}:{index}"))).collect();
        until("all keys have arrived", || {
            let lost = entries(b, &keys)?.iter().filter(|entry| entry.value.as_deref() != Some("value")).count();
            ensure!(lost == 0, "{lost} of {KEYS} keys have not arrived");
            Ok(Some(()))
        })
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn primary_and_replica_stay_near_their_memory_limit_for_any_value_sizes() {
    const MIB: usize = 1024 * 1024;
    const LIMIT: usize = 64 * MIB;
    /// The limit plus a tenth, and the 64 MiB that the configuration reference grants a process in addition.
    const RESIDENT_MAX: usize = LIMIT + LIMIT / 10 + 64 * MIB;
    const KEYS: u32 = 200_000;
    let limits = ["--node-set=memory.maxmemory=64MiB", "--node-set=memory.maxmemory_policy=allkeys-lru"];
    let regions = ["--regions=a", "--primaries=1", "--replicas=1", "--wan=none"];
    with_lab(&[&regions[..], &limits[..]].concat(), |lab| {
        let lab: &Lab = lab;
        let region = lab.region("a");
        let (mut random, mut greatest) = (Pcg64Mcg::seed_from_u64(7), vec![0; region.nodes.len()]);
        let content = "x".repeat(20_000);
        for sizes in [100..10_000, 40..20_000, 40..400] {
            let mut written = 0;
            while written < 2 * LIMIT {
                let entries: Vec<_> = (0..500)
                    .map(|_| {
                        // Logarithmic: small key numbers are as frequent as large ones.
                        let key = f64::from(KEYS).powf(random.random::<f64>()) as u32;
                        (format!("key:{key}"), &content[..random.random_range(sizes.clone())])
                    })
                    .collect();
                written += entries.iter().map(|(_, value)| value.len()).sum::<usize>();
                set(region, entries)?;
                for (greatest, node) in greatest.iter_mut().zip(&region.nodes) {
                    *greatest = resident(node.pid)?.max(*greatest);
                }
            }
        }
        note(&format!(
            "the resident sets reached {:?} MiB",
            greatest.iter().map(|bytes| bytes / MIB).collect::<Vec<_>>()
        ));
        ensure!(
            greatest.iter().all(|bytes| *bytes <= RESIDENT_MAX),
            "more than {} MiB: {greatest:?}",
            RESIDENT_MAX / MIB
        );
        Ok(())
    });
}

/// Returns the resident set of a process, in bytes.
fn resident(pid: u32) -> Result<usize> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no resident set")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<usize>()? * 1024)
}

/// Returns how many records from links have won in a region.
fn applied(region: &Region) -> Result<u64> {
    Ok(region.status()?.links.incoming.iter().map(|link| link.applied).sum())
}
