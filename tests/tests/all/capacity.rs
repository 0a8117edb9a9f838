//! Hot keys, large keys and the planning of capacity, as `docs/capacity.md` describes them.

use std::{collections::HashMap, process::Command};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Lab, fail_over, key_of, members, meridian, of_one_node, until, with_lab};
use redis::{Commands, Connection, cmd};

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn proxy_answers_a_hot_key_from_a_copy_that_writes_and_failovers_end() {
    // With this maximum age, only an invalidation can end a copy in time.
    let settings = ["--node-set=hotkeys.threshold=50", "--node-set=hotkeys.proxy_max_age=1h"];
    let region = ["--regions=a", "--primaries=2", "--replicas=1", "--node-set=cluster.proxy=127.0.0.1:0"];
    with_lab(&[&region[..], &settings].concat(), |lab| {
        let lab: &Lab = lab;
        let (region, members) = (lab.region("a"), members(lab.region("a"))?);
        let owner =
            members.iter().find(|member| member.is_primary && member.addr != region.addr).context("no owner")?;
        let heir = members.iter().find(|member| member.follows.as_ref() == Some(&owner.id)).context("no replica")?;
        let (key, mut proxy) = (&key_of(owner, "hot")?, lab.connect_to_proxy(region)?);
        let [owner, heir] = [owner, heir].map(|member| &region.nodes[region.place(&member.addr)]);
        let until_copied = |proxy: &mut Connection, value: u32| {
            until("the proxy answers by itself", || {
                let hits = || anyhow::Ok(owner.metric("meridian_hits_total")? + heir.metric("meridian_hits_total")?);
                let (before, mut reads) = (hits()?, redis::pipe());
                (0..200).for_each(|_| _ = reads.get(key));
                Ok((reads.query::<Vec<u32>>(proxy)? == [value; 200] && hits()? == before).then_some(()))
            })
        };
        proxy.set::<_, _, ()>(key, 1)?;
        ensure!(cmd("WAIT").arg((1, 0)).query::<u32>(&mut proxy)? == 1);
        until_copied(&mut proxy, 1)?;
        ensure!(heir.metric("meridian_hits_total")? > 0.0, "the value did not come from the replica");
        until("the key is reported", || {
            until_copied(&mut proxy, 1)?;
            let top: Vec<HashMap<String, String>> = region.run(&["HOTKEYS", "GET"])?;
            let is_first = top.first().is_some_and(|first| first["key"] == *key);
            Ok((is_first && region.metric("meridian_hot_keys")? == 1.0).then_some(()))
        })?;
        owner.run::<()>(&["SET", key, "2"])?;
        for value in 2..20 {
            until_copied(&mut proxy, value)?;
            let read: [u32; 3] = redis::pipe().get(key).incr(key, 1).get(key).query(&mut proxy)?;
            ensure!(read == [value, value + 1, value + 1] && proxy.get::<_, u32>(key)? == value + 1, "{read:?}");
        }
        fail_over(lab, region, heir)?;
        heir.until_result(&["SET", key, "99"], &true)?;
        until_copied(&mut proxy, 99)
    });
}

#[test]
fn sizes_of_values_are_reported_with_and_without_compression() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none", "--node-set=memory.maxmemory=10%"]), |lab| {
        let node = lab.region("a");
        let limit = node.metric("meridian_memory_max_bytes")?;
        node.run::<()>(&["CONFIG", "SET", "maxmemory", "20%", "compress-from", "50kb"])?;
        ensure!((node.metric("meridian_memory_max_bytes")? / limit - 2.0).abs() < 0.001);
        for (key, length) in [("small", 5), ("large", 5_000), ("larger", 40_000), ("compressed", 60_000)] {
            node.run::<()>(&["SET", key, &"v".repeat(length)])?;
        }
        let largest: Vec<HashMap<String, String>> = node.run(&["CACHE", "LARGEST"])?;
        ensure!(largest.iter().map(|key| &key["key"]).eq(["larger", "large"]), "{largest:?}");
        let sizes: String = node.run(&["INFO", "keysizes"])?;
        ensure!(sizes.contains("distrib_strings_sizes:4=1,4096=1,32768=2\r\n"), "{sizes}");
        lab.region("b").until_result(&["GET", "compressed"], &"v".repeat(60_000))
    });
}

#[test]
fn plan_adds_shards_for_memory_or_cores_and_refuses_what_cannot_fit() -> Result<()> {
    let shards = |load: &str| {
        let output =
            Command::new(meridian()?).args(["plan", "--json", "--value-size=1kb"]).args(load.split(' ')).output()?;
        let estimate: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        anyhow::Ok(estimate["shards"].as_u64().ok_or(output.status.code()))
    };
    ensure!(shards("--keys=1000")? == Ok(1));
    // 112 GB of entries, of which a machine of 16 GiB holds 15.6.
    ensure!(shards("--keys=100000000")? == Ok(8));
    ensure!(shards("--keys=1000 --reads=2000000")?.ok() > shards("--keys=1000 --reads=2000000 --pipeline=16")?.ok());
    // A large sorted set keeps each name twice.
    let collections = |kind: &str| shards(&format!("--keys=100000 --members=1000 --type={kind}"));
    ensure!(collections("hash")? == Ok(7) && collections("zset")? == Ok(14));
    ensure!(shards("--keys=1000 --members=10")? == Err(Some(2)), "a string has no members");
    ensure!(shards("--keys=1000 --node-memory=1mb")? == Err(Some(2)));
    Ok(())
}
