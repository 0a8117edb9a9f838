//! Cuts, restarts, wrong clocks, forced moves and regions that disagree.

use std::{fs, process::Command, thread, time::Duration};

use anyhow::{Result, ensure};
use meridian_tests::{
    Lab, Region, Release, meanwhile, of_one_node, operate, operate_regions, until, until_feeds, with_lab,
    with_released_lab,
};

use super::{PROXIES, RULES, move_home, set_delay, with_lone_nodes};
use crate::wire::Wire;

/// Returns the reply to a request on a new connection.
fn ask(region: &Region, line: &str) -> Result<String> {
    Wire::connect(&region.addr)?.ask(line)
}

fn until_reply(region: &Region, line: &str, start: &str) -> Result<()> {
    until(&format!("{line} in {} returns {start}", region.name), || {
        let reply = ask(region, line)?;
        ensure!(reply.starts_with(start), "{reply}");
        Ok(Some(()))
    })
}

/// Changes the file of a lone node, and makes it read that.
fn reload(lab: &Lab, region: &Region, change: impl FnOnce(String) -> String) -> Result<()> {
    let file = lab.dir.path().join(format!("{}.toml", region.name));
    fs::write(&file, change(fs::read_to_string(&file)?))?;
    ensure!(Command::new("kill").args(["-HUP", &region.pid.to_string()]).status()?.success());
    Ok(())
}

#[test]
fn cut_makes_one_write_uncertain_refuses_the_next_and_spares_other_keys() {
    with_lone_nodes(5, &[], |lab| {
        let (a, c) = (lab.region("a"), lab.region("c"));
        ensure!([ask(c, "INCR h:n")?, ask(c, "INCR h:still")?] == [":1", ":1"]);
        lab.until_caught_up()?;
        lab.wan.change("a", "c", &serde_json::json!({ "state": "blackhole" }))?;
        ensure!(ask(c, "INCR h:n")?.starts_with("-UNCERTAIN"));
        ensure!(ask(c, "INCR h:n")?.starts_with("-NOHOME there is no way to a"));
        ensure!(ask(c, "GET exact:n")?.starts_with("-NOHOME"));
        // The uncertain write may arrive through b at any moment, so this reads another key.
        ensure!([ask(c, "GET h:still")?, ask(c, "INCR plain")?, ask(c, "INCR of-b:n")?] == ["$1 1", ":1", ":1"]);
        ensure!(c.metric("meridian_home_rules{state=\"unreachable\"}")? == 3.0);
        lab.wan.heal()?;
        until_reply(c, "SET h:healed 1", "+OK")?;
        ensure!(ask(a, "INCR h:n")? == ":3", "the uncertain write was lost or repeated");
        Ok(())
    });
}

#[test]
fn only_the_clock_of_the_home_ends_a_lock() {
    with_lone_nodes(5, &["--clock-offset=b=+400ms"], |lab| {
        let [a, b, c] = &lab.regions[..] else { panic!("three regions") };
        let keys = ["h:string", "h:hash", "h:counter", "h:list"];
        let mut wire = Wire::connect(&a.addr)?;
        for line in ["SET h:string 1", "HSET h:hash holder 1", "INCR h:counter", "RPUSH h:list 1"] {
            wire.ask(line)?;
        }
        keys.iter().try_for_each(|key| a.run::<()>(&["PEXPIRE", key, "3000"]))?;
        until("the expiries have arrived", || Ok((b.run::<i64>(&["PTTL", "h:list"])? > 0).then_some(())))?;
        lab.wan.partition(&["b"])?;
        keys.iter().try_for_each(|key| c.run::<()>(&["PEXPIRE", key, "600000"]))?;
        b.until_result(&[&["EXISTS"], &keys[..]].concat(), &0)?;
        let expired = || meridian_tests::info(&mut b.connect()?, "expired_keys");
        until("b has removed them", || Ok((expired()? >= keys.len() as f64).then_some(())))?;
        lab.wan.heal()?;
        lab.until_caught_up()?;
        until_reply(b, "SET h:string 2 NX", "$-1")?;
        lab.regions.iter().try_for_each(|region| region.until_result(&[&["EXISTS"], &keys[..]].concat(), &4))
    });
}

#[test]
fn home_that_restarts_empty_answers_when_it_has_what_every_region_has() {
    with_lone_nodes(5, &[], |lab| {
        lab.wan.partition(&["b"])?;
        ensure!(ask(lab.region("c"), "SET h:lock 1 NX")? == "+OK");
        until("c has the lock", || lab.region("c").run::<Option<String>>(&["REGION", "VERSION", "h:lock"]))?;
        lab.regions[0].nodes[0].kill()?;
        lab.wan.heal()?;
        lab.wan.partition(&["c"])?;
        lab.regions[0].nodes[0].restart()?;
        for region in &lab.regions[..2] {
            until_reply(
                region,
                "SET h:lock 2 NX",
                "-NOHOME a, the home of prefix \"h:\", has started and waits for the data of c",
            )?;
        }
        ensure!(ask(lab.region("a"), "GET h:lock")?.starts_with("-NOHOME"));
        lab.wan.heal()?;
        until_reply(lab.region("b"), "SET h:other 1", "+OK")?;
        ensure!(ask(lab.region("b"), "SET h:lock 2 NX")? == "$-1");
        Ok(())
    });
}

#[test]
fn slots_of_a_shard_that_has_restarted_empty_move_only_after_its_refill() {
    with_lab(&["--regions=a,b", "--wan=none", "--primaries=2", "--replicas=0", RULES[0]], |lab| {
        let next_ids = |region: &Region| -> Result<Vec<i64>> {
            let mut client = region.client();
            let keys = (0..20).map(|number| format!("h:{number}"));
            keys.map(|key| Ok(client.run(&key, redis::cmd("INCR").arg(&key))?)).collect()
        };
        ensure!(next_ids(lab.region("b"))? == [1; 20]);
        lab.until_caught_up()?;
        lab.wan.partition(&["b"])?;
        lab.regions[0].nodes[1].kill()?;
        lab.regions[0].nodes[1].restart()?;
        let (lab, [kept, restarted]) = (&*lab, &lab.regions[0].nodes[..]) else { panic!("two nodes") };
        let log = lab.dir.path().join(format!("{}.restarted.log", restarted.name));
        let rebalance = || operate(lab, &kept.name, &["rebalance", "--weight", "1=1", "--yes"]).map(Some);
        thread::scope(|scope| {
            let moving = scope.spawn(|| until("the slots have moved", rebalance));
            until("the move waits", || Ok(fs::read_to_string(&log)?.contains("has started in a home").then_some(())))?;
            lab.wan.heal()?;
            moving.join().expect("the command does not panic")
        })?;
        ensure!(next_ids(lab.region("a"))? == [2; 20]);
        Ok(())
    });
}

#[test]
fn move_outlasts_restarts_and_waits_for_the_writes_of_earlier_homes() {
    with_lone_nodes(5, &[], |lab| {
        ensure!(ask(lab.region("c"), "INCR h:n")? == ":1");
        move_home(lab, "h:", "b")?;
        for index in [0, 1] {
            lab.regions[index].nodes[0].kill()?;
            lab.regions[index].nodes[0].restart()?;
            until_reply(&lab.regions[index], "SET h:up 1", "+OK")?;
        }
        let status = operate_regions(&lab.regions, &["status"])?;
        ensure!(status.matches("the home of prefix \"h:\" is b").count() == 3, "{status}");
        lab.wan.change("b", "c", &serde_json::json!({ "delay_ms": 700 }))?;
        ensure!(ask(lab.region("a"), "INCR h:n")? == ":2");
        for to in ["a", "c"] {
            operate_regions(&lab.regions[..1], &["home", "h:", "--to", to, "--yes"])?;
        }
        ensure!(ask(lab.region("a"), "INCR h:n")? == ":3");
        Ok(())
    });
}

#[test]
fn former_home_overwrites_nothing_after_a_forced_move() {
    const BEFORE: [&str; 6] =
        ["SET h:lock old", "INCR h:id", "RPUSH h:list old", "HSET h:hash old 1", "SET h:kept old", "SADD h:set old"];
    const LATER: [&str; 7] = [
        "SET h:lock cut",
        "INCRBY h:id 100",
        "RPUSH h:list cut",
        "DEL h:hash",
        "PEXPIRE h:kept 600000",
        "SREM h:set old",
        "SET h:created cut",
    ];
    const RESULTS: [(&str, &str); 8] = [
        ("GET h:lock", "$3 new"),
        ("GET h:id", "$1 2"),
        ("LRANGE h:list 0 -1", "*2 $3 old $3 new"),
        ("HGETALL h:hash", "*2 $3 old $1 1"),
        ("PTTL h:kept", ":-1"),
        ("SMEMBERS h:set", "*1 $3 old"),
        ("EXISTS h:created", ":0"),
        ("GET exact:other", "$3 cut"),
    ];
    with_lone_nodes(5, &[], |lab| {
        let [a, b, c] = &lab.regions[..] else { panic!("three regions") };
        BEFORE.iter().try_for_each(|line| ask(a, line).map(drop))?;
        lab.until_caught_up()?;
        lab.wan.partition(&["a"])?;
        let said = operate_regions(&lab.regions[1..], &["home", "h:", "--to=b", "--force", "--yes"])?;
        ensure!(said.contains("b may lack what a has written in the last"), "{said}");
        ["SET h:lock new", "INCR h:id", "RPUSH h:list new"].iter().try_for_each(|line| ask(c, line).map(drop))?;
        LATER.iter().chain(&["SET exact:other cut"]).try_for_each(|line| ask(a, line).map(drop))?;
        lab.wan.heal()?;
        until("all regions have the writes of the new home", || {
            for (region, (line, expected)) in [b, a, c].into_iter().flat_map(|region| RESULTS.map(|it| (region, it))) {
                let reply = ask(region, line)?;
                ensure!(reply == expected, "{line} in {} returns {reply}", region.name);
            }
            lab.until_caught_up().map(Some)
        })?;
        ensure!(ask(a, "INCR h:id")? == ":3");
        move_home(lab, "h:", "a")?;
        ensure!(ask(c, "INCR h:id")? == ":4");
        operate_regions(&lab.regions, &["verify"]).map(drop)
    });
}

#[test]
fn move_to_a_region_without_room_can_be_called_off() {
    with_lone_nodes(5, &["--prefix=kept:,home=a,no_evict=true", "--node-set=b:memory.maxmemory=5mb"], |lab| {
        let (a, value) = (lab.region("a"), "v".repeat(20_000));
        (0..400).try_for_each(|number| a.run::<()>(&["SET", &format!("kept:{number}"), &value]))?;
        ensure!(ask(a, "INCR kept:id")? == ":1" && ask(a, "REGION HOME kept: b")? == "+OK");
        until_reply(a, "SET kept:other 1", "-NOHOME the home of prefix \"kept:\" is moving to b")?;
        move_home(lab, "kept:", "a")?;
        ensure!(ask(lab.region("c"), "INCR kept:id")? == ":2" && ask(a, "STRLEN kept:399")? == ":20000");
        Ok(())
    });
}

#[test]
fn regions_that_disagree_refuse() {
    with_lone_nodes(5, &[], |lab| {
        let c = lab.region("c");
        reload(lab, c, |file| file.replace(r#"home = "b""#, r#"home = "c""#))?;
        let log = || fs::read_to_string(lab.dir.path().join("c.log"));
        until("c keeps the home", || Ok(log()?.contains("the rules for prefixes stay as they are").then_some(())))?;
        ensure!(ask(c, "SET of-b:lock 1")? == "+OK");
        lab.regions[2].nodes[0].kill()?;
        lab.regions[2].nodes[0].restart()?;
        let c = lab.region("c");
        for region in &lab.regions {
            until_reply(region, "SET of-b:lock 1", "-NOHOME")?;
            until("it shows", || Ok((region.metric("meridian_home_rules{state=\"disputed\"}")? == 1.0).then_some(())))?;
            ensure!(ask(region, "SET h:lock 1")? == "+OK");
        }
        reload(lab, c, |file| file.replace(r#"home = "c""#, r#"home = "b""#))?;
        lab.regions.iter().try_for_each(|region| until_reply(region, "SET of-b:lock 1", "+OK"))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_linked_with_a_version_without_homes_refuses() {
    with_released_lab(Release::Previous, &of_one_node(&["--regions=a,b", "--wan=none"]), |lab, builds| {
        let rule = |file: String| format!("{file}\n[[prefix]]\nstarts_with = 'h:'\nhome = 'a'\n");
        builds.new.replace(&mut lab.regions[0].nodes[0])?;
        reload(lab, &lab.regions[0], rule)?;
        until_reply(&lab.regions[0], "SET h:lock 1", "-NOHOME b does not agree with a")?;
        ensure!(ask(&lab.regions[0], "SET plain 1")? == "+OK");
        lab.regions[1].until_result(&["GET", "plain"], &1)?;
        builds.new.replace(&mut lab.regions[1].nodes[0])?;
        reload(lab, &lab.regions[1], rule)?;
        until_reply(&lab.regions[1], "SET h:lock 1", "+OK")
    });
}

#[test]
fn node_that_stops_in_order_fails_no_request_and_ends_no_wait() {
    with_lab(&[&["--regions=a,b", "--wan=none", "--primaries=1", "--replicas=2"], &RULES[..]].concat(), |lab| {
        set_delay(lab, 20)?;
        let [mut counting, mut waiting] = [(); 2].map(|()| Wire::connect(&lab.regions[1].addr).expect("it is up"));
        waiting.send(&["BLPOP h:jobs 0"])?;
        let mut ids = 1..;
        let count = || {
            let (reply, id) = (counting.ask("INCR h:id")?, ids.next().unwrap_or_default());
            ensure!(reply == format!(":{id}"), "{reply} instead of {id}");
            Ok(())
        };
        let [primary, replica, _] = &mut lab.regions[0].nodes[..] else { panic!("three nodes") };
        until_feeds(primary, replica)?;
        meanwhile(Duration::ZERO, count, || primary.terminate())?;
        ensure!(counting.ask("RPUSH h:jobs last")? == ":1" && waiting.receive()?.1.ends_with("last"));
        Ok(())
    });
}

#[test]
fn region_that_has_never_heard_a_third_one_still_follows_moves() {
    with_lone_nodes(5, &[], |lab| {
        lab.wan.partition(&["c"])?;
        lab.regions[1].nodes[0].kill()?;
        lab.regions[1].nodes[0].restart()?;
        until_reply(&lab.regions[1], "SET h:up 1", "+OK")?;
        lab.regions[0].run::<()>(&["REGION", "HOME", "h:", "b"])?;
        until_reply(&lab.regions[0], "SET h:up 1", "-NOHOME b, the home of")?;
        lab.wan.heal()?;
        until_reply(&lab.regions[2], "INCR h:up", ":2")
    });
}

#[test]
fn reply_waits_for_a_replica_and_a_failover_during_a_cut_keeps_the_lock() {
    with_lab(
        &[&["--regions=a,b", "--wan=none", "--primaries=1", "--replicas=2", PROXIES], &RULES[..]].concat(),
        |lab| {
            let [primary, replicas @ ..] = &lab.regions[0].nodes[..] else { panic!("three nodes") };
            replicas.iter().try_for_each(|replica| until_feeds(primary, replica))?;
            let mut remote = Wire::connect(&lab.regions[1].addr)?;
            for number in 1..=100 {
                ensure!(remote.ask("INCR h:id")? == format!(":{number}"));
            }
            lab.wan.partition(&["b"])?;
            let mut local = Wire::connect(&primary.addr)?;
            ensure!(local.ask("SET h:lock 1 NX")? == "+OK");
            meridian_tests::kill(primary.pid)?;
            let proxy = lab.proxy_of(&replicas[0])?;
            until("a replica is the home", || Ok((Wire::connect(&proxy)?.ask("SET h:up 1")? == "+OK").then_some(())))?;
            let mut local = Wire::connect(&proxy)?;
            ensure!([local.ask("SET h:lock 2 NX")?, local.ask("INCR h:id")?] == ["$-1", ":101"]);
            Ok(())
        },
    );
}
