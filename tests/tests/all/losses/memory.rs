//! A node that runs out of memory destroys nothing: neither what its policy protects, nor what other regions hold.

use std::time::Instant;

use anyhow::{Result, ensure};
use meridian_tests::{
    Frozen, Lab, Node, fail_over, note, of_one_node, operate_regions, replica_of, until, until_feeds, with_lab,
};
use node_cluster::limits::AWAITED_REPLICA_LAG_MAX;
use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;
use redis::{ErrorKind, pipe};
use serde_json::json;

const LIMIT: &str = "--node-set=memory.maxmemory=16MiB";
const TWO_REGIONS: [&str; 2] = ["--regions=large,small", "--wan=none"];

fn job(number: usize) -> String {
    format!("{number:0>1000}")
}

/// Pushes jobs until the node refuses one, and returns their number.
fn fill_queue(node: &Node) -> Result<usize> {
    let (mut connection, mut pushed) = (node.connect()?, 0);
    loop {
        let jobs: Vec<_> = (pushed..pushed + 20).map(job).collect();
        match redis::cmd("RPUSH").arg("queue").arg(jobs).query(&mut connection) {
            Ok(length) => pushed = length,
            Err(error) if error.kind() == ErrorKind::Extension && error.code() == Some("OOM") => return Ok(pushed),
            Err(error) => return Err(error.into()),
        }
        ensure!(pushed < 100_000, "{} has no limit", node.name);
    }
}

fn until_queue(node: &Node, first: usize, end: usize) -> Result<()> {
    node.until_result(&["LLEN", "queue"], &(end - first))?;
    let ends: [String; 2] = [node.run(&["LINDEX", "queue", "0"])?, node.run(&["LINDEX", "queue", "-1"])?];
    ensure!(ends == [job(first), job(end - 1)], "{} has other jobs", node.name);
    Ok(())
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn full_queue_stays_at_replicas_and_in_another_region() {
    with_lab(&["--regions=a,b", "--primaries=1", "--replicas=1", "--wan=none", LIMIT], |lab| {
        let [primary, replica] = &lab.regions[0].nodes[..] else { panic!("two nodes") };
        until_feeds(primary, replica)?;
        let pushed = fill_queue(primary)?;
        primary.run::<()>(&["LPOP", "queue"])?;
        until_queue(&lab.regions[1], 1, pushed)?;
        fail_over(lab, &lab.regions[0], replica)?;
        until_queue(replica, 1, pushed)?;
        lab.regions[1].run::<()>(&["LPOP", "queue"])?;
        until_queue(replica, 2, pushed)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn full_queue_stays_through_a_restart() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none", LIMIT, "--node-set=snapshot.at_stop=true"]), |lab| {
        operate_regions(&lab.regions[..1], &["remove", "b", "--yes"])?;
        let node = &mut lab.regions[0];
        let pushed = fill_queue(node)?;
        node.terminate()?;
        node.restart()?;
        until_queue(node, 0, pushed)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn full_region_lets_additions_wait_and_catches_up_when_consumers_have_made_room() {
    with_lab(&of_one_node(&TWO_REGIONS), |lab| {
        let [large, small] = &lab.regions[..] else { panic!("two regions") };
        lab.until_settled("linked")?;
        large.run::<()>(&["CONFIG", "SET", "maxmemory", "32mb"])?;
        small.run::<()>(&["CONFIG", "SET", "maxmemory", "16mb"])?;
        let pushed = fill_queue(large)?;
        let is_full = |wanted| move || Ok((small.metric("meridian_link_full")? == wanted).then_some(()));
        until("the small region says that it is full", is_full(1.0))?;
        let held: usize = small.run(&["LLEN", "queue"])?;
        ensure!((pushed / 8..pushed).contains(&held), "the small region has {held} of {pushed} jobs");
        let taken = pushed * 7 / 8;
        (0..taken / 100).try_for_each(|_| large.run::<()>(&["LPOP", "queue", "100"]))?;
        until("the small region has caught up", is_full(0.0))?;
        [large, small].into_iter().try_for_each(|region| until_queue(region, taken / 100 * 100, pushed))
    });
}

#[test]
fn evicted_key_does_not_come_back_after_a_failover() {
    with_lab(&["--regions=small", "--primaries=1", "--replicas=1", "--wan=none"], |lab| {
        let [primary, replica] = &lab.regions[0].nodes[..] else { panic!("two nodes") };
        until_feeds(primary, replica)?;
        primary.run::<()>(&["SET", "{t}string", "old"])?;
        primary.run::<()>(&["RPUSH", "{t}list", "old"])?;
        // Only the primary gets a limit.
        crowd_out(lab, &["{t}string", "{t}list"].map(str::to_owned), "{t}")?;
        ensure!(primary.run::<Option<String>>(&["SET", "{t}string", "new", "XX"])?.is_none());
        ensure!(primary.run::<Option<String>>(&["LPOP", "{t}list"])?.is_none());
        let kept: usize = primary.run(&["DBSIZE"])?;
        fail_over(lab, &lab.regions[0], replica)?;
        replica.until_result(&["EXISTS", "{t}string", "{t}list", "{t}last"], &1)?;
        replica.until_result(&["DBSIZE"], &kept)
    });
}

/// Lets the small region evict the keys. The names of the fillers begin with `tag`.
fn crowd_out(lab: &Lab, keys: &[String], tag: &str) -> Result<()> {
    let small = lab.region("small");
    small.run::<()>(&["CONFIG", "SET", "maxmemory", "16mb", "maxmemory-policy", "allkeys-lru"])?;
    let (mut connection, mut numbers) = (small.connect()?, 0..);
    until("the small region has evicted the keys", || {
        let mut fillers = pipe();
        numbers.by_ref().take(2_000).for_each(|number| _ = fillers.set(format!("{tag}filler:{number}"), job(0)));
        fillers.exec(&mut connection)?;
        Ok((redis::cmd("EXISTS").arg(keys).query::<usize>(&mut connection)? == 0).then_some(()))
    })?;
    // LRU counts whole seconds. Within the same one, it may evict a key that has just come back instead of a filler.
    let last = format!("{tag}last");
    small.run::<()>(&["SET", &last, "filler"])?;
    until("the fillers are older than what comes next", || {
        Ok((small.run::<u64>(&["OBJECT", "IDLETIME", &last])? > 0).then_some(()))
    })
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn writes_to_evicted_keys_merge_with_what_the_large_region_holds() {
    with_lab(&of_one_node(&TWO_REGIONS), |lab| {
        let [large, small] = &lab.regions[..] else { panic!("two regions") };
        let names = |kind| (0..100).map(|number| format!("{kind}:{number}")).collect::<Vec<_>>();
        let [extended, written, counted] = ["extended", "written", "counted"].map(names);
        lab.until_settled("linked")?;
        for key in extended.iter().chain(&written) {
            large.run::<()>(&["HSET", key, "name", "Ada", "city", "Rome"])?;
            large.run::<()>(&["EXPIRE", key, "1000"])?;
        }
        counted.iter().try_for_each(|key| large.run::<()>(&["INCRBY", key, "10"]))?;
        lab.until_caught_up()?;
        crowd_out(lab, &[&extended[..], &written, &counted].concat(), "")?;
        extended.iter().try_for_each(|key| large.run::<()>(&["EXPIRE", key, "2000"]))?;
        written.iter().try_for_each(|key| small.run::<()>(&["HSET", key, "seen", "now"]))?;
        counted.iter().try_for_each(|key| small.run::<()>(&["INCR", key]))?;
        for region in [large, small] {
            extended.iter().try_for_each(|key| region.until_result(&["HLEN", key], &2))?;
            counted.iter().try_for_each(|key| region.until_result(&["GET", key], &Some(11)))?;
            for key in &written {
                region.until_result(&["HLEN", key], &3)?;
                ensure!(region.run::<i64>(&["TTL", key])? > 0, "{key} has lost its expiry in {}", region.name);
            }
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn replica_that_is_promoted_without_a_delete_keeps_what_the_small_region_has_evicted() {
    // The second shard keeps a majority of the voters.
    with_lab(&["--regions=large,small", "--primaries=2", "--replicas=1", "--wan=none"], |lab| {
        let keys: Vec<_> = (0..100).map(|number| format!("{{b}}{number}")).collect();
        let [large, small] = &lab.regions[..] else { panic!("two regions") };
        let heir = large.place(&replica_of(large, large)?.addr);
        keys.iter().try_for_each(|key| large.run::<()>(&["SET", key, "v"]))?;
        lab.until_caught_up()?;
        crowd_out(lab, &keys, "{b}")?;
        lab.until_caught_up()?;
        large.until_result(&["WAIT", "1", "100"], &1)?;

        let (frozen_at, frozen) = (Instant::now(), Frozen::freeze(large.nodes[heir].pid)?);
        // More than the sockets hold, so that the replica gets nothing of what follows.
        let (mut connection, mut noise) = (large.connect()?, vec![0_u8; 1 << 20]);
        for number in 0..16 {
            Pcg64Mcg::seed_from_u64(number).fill_bytes(&mut noise);
            redis::cmd("SET").arg(format!("{{b}}noise{number}")).arg(&noise).exec(&mut connection)?;
        }
        large.run::<()>(&["DEL", &keys[0]])?;
        large.until_result(&["REGION", "WAIT", "1", "1000"], &1)?;
        let deleted = Instant::now();
        until("the small region has forgotten the delete, or waits for the replica", || {
            let (since, age) = (deleted.elapsed().as_secs_f64(), small.metric("meridian_frontier_age_seconds")?);
            Ok((age + 0.5 < since || age > 2.0).then_some(()))
        })?;
        lab.regions[0].nodes[0].kill()?;
        if frozen_at.elapsed() > AWAITED_REPLICA_LAG_MAX * 9 / 10 {
            note("SKIPPED: this machine is too slow to fail over while the other region waits for the replica");
            return Ok(());
        }
        drop(frozen);

        let heir = &lab.regions[0].nodes[heir];
        until("the replica is promoted", || Ok(heir.run::<()>(&["SET", "{b}promoted", "yes"]).ok()))?;
        heir.until_result(&["EXISTS", &keys[0]], &0)?;
        let kept: usize = redis::cmd("EXISTS").arg(&keys).query(&mut heir.connect()?)?;
        ensure!(kept == 99, "the large region has {kept} of 99 keys");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_that_evicts_beyond_its_budget_during_a_cut_costs_the_large_ones_nothing() {
    let arguments = [
        "--regions=large,small,far",
        "--wan=none",
        "--node-set=memory.tombstone_budget=256KiB",
        "--node-set=gateway.reconnect_max=200ms",
    ];
    with_lab(&of_one_node(&arguments), |lab| {
        let [large, small, far] = &lab.regions[..] else { panic!("three regions") };
        let set_state = |region: &str, state: &str| {
            let mut links = [[region, "far"], ["far", region]].into_iter();
            links.try_for_each(|[from, to]| lab.wan.change(from, to, &json!({ "state": state })))
        };
        let set_all = |region: &Node, prefix: &str, count: usize, value: &str| {
            let mut sets = pipe();
            (0..count).for_each(|number| _ = sets.set(format!("{prefix}:{number}"), value).ignore());
            anyhow::Ok(sets.exec(&mut region.connect()?)?)
        };
        lab.until_settled("linked")?;
        small.run::<()>(&["CONFIG", "SET", "maxmemory", "8mb", "maxmemory-policy", "allkeys-lru"])?;
        ["large", "small"].into_iter().try_for_each(|region| set_state(region, "reset"))?;
        set_all(large, "shared", 500, "earlier")?;
        small.until_result(&["EXISTS", "shared:499"], &1)?;
        set_all(far, "shared", 500, "later")?;
        set_all(large, "filler", 30_000, &job(0))?;
        // So the large region has traces too, but only of deletes.
        let gone: Vec<_> = (0..10_000).map(|number| format!("{{gone}}:{number}")).collect();
        gone.chunks(100).try_for_each(|keys| anyhow::Ok(redis::cmd("DEL").arg(keys).exec(&mut large.connect()?)?))?;
        until("the cut is long, and both regions have forgotten early", || {
            let is_long = far.status()?.links.incoming.iter().all(|link| link.lag_seconds.is_some_and(|lag| lag > 6.0));
            let infos = small.run::<String>(&["INFO"])? + &large.run::<String>(&["INFO"])?;
            Ok((is_long && !infos.contains("meridian_forgotten_early:0")).then_some(()))
        })?;
        set_state("small", "up")?;
        until("the small region is the first to connect", || {
            let is_heard = small.status()?.links.incoming.iter().all(|link| link.up);
            Ok((is_heard && far.status()?.links.incoming.iter().any(|link| link.up)).then_some(()))
        })?;
        set_state("large", "up")?;
        lab.until_caught_up()?;
        far.until_result(&["DBSIZE"], &large.run::<usize>(&["DBSIZE"])?)?;
        (0..500).try_for_each(|key| large.until_result(&["GET", &format!("shared:{key}")], &Some("later".to_owned())))
    });
}
