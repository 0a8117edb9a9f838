//! Keys with a home behave as on one server, whichever region and port a client uses.

mod failures;
mod libraries;

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Lab, Region, of_one_node, operate_regions, until, with_lab};
use serde_json::json;

use crate::wire::Wire;

const RULES: [&str; 4] =
    ["--prefix=h:,home=a", "--prefix=of-b:,home=b", "--prefix=exact:,home=a,reads=home", "--prefix=,database=3,home=a"];

const PROXIES: &str = "--node-set=cluster.proxy=127.0.0.1:0";

/// Requests, each with the start of its reply. `@` stands for a hash tag of the client.
const DIALOGUE: &[(&str, &str)] = &[
    ("SET h:@lock 1 NX PX 60000", "+OK"),
    ("SET h:@lock 2 NX", "$-1"),
    ("GET h:@lock", "$1 1"),
    ("INCR exact:@id", ":1"),
    ("GET exact:@id", "$1 1"),
    ("EVAL return~redis.call('INCRBY',KEYS[1],ARGV[1]) 1 h:@n 5", ":5"),
    ("SCRIPT LOAD return~redis.call('INCR',KEYS[1])", "$40 da8455f0535fd532821b3713a4eccd80fc4b8457"),
    ("EVALSHA da8455f0535fd532821b3713a4eccd80fc4b8457 1 h:@n", ":6"),
    ("FCALL count 1 h:@n", ":7"),
    ("EVAL return~redis.call('INCR','of-b:@n') 1 h:@n", "-CROSSHOME Script attempted"),
    ("MSET h:@x 1 of-b:@x 1", "-CROSSHOME"),
    ("MSET h:@x 1 plain:@x 1", "-CROSSHOME"),
    ("MGET h:@x of-b:@x plain:@x h:@n", "*4 $-1 $-1 $-1 $1 7"),
    ("MOVE of-b:@x 3", "-CROSSHOME"),
    ("CACHE GET h:@x", "-ERR keys with a home take no fills"),
    ("WATCH h:@n", "+OK"),
    ("MULTI", "+OK"),
    ("INCR h:@n", "+QUEUED"),
    ("RPUSH h:@list x y", "+QUEUED"),
    ("EXEC", "*2 :8 :2"),
    ("WATCH h:@n", "+OK"),
    ("INCR h:@n", ":9"),
    ("MULTI", "+OK"),
    ("INCR h:@n", "+QUEUED"),
    ("EXEC", "*-1"),
    ("MULTI", "+OK"),
    ("INCR h:@n", "+QUEUED"),
    ("INCR of-b:@n", "+QUEUED"),
    ("EXEC", "-EXECABORT Transaction discarded because of: CROSSHOME"),
    ("GET h:@n", "$1 9"),
    ("WATCH h:@absent", "+OK"),
    ("SET h:@absent 1", "+OK"),
    ("DEL h:@absent", ":1"),
    ("MULTI", "+OK"),
    ("SET h:@absent 2", "+QUEUED"),
    ("EXEC", "*-1"),
    ("WATCH h:@absent", "+OK"),
    ("DEL h:@absent", ":0"),
    ("MULTI", "+OK"),
    ("SET h:@absent 2", "+QUEUED"),
    ("WATCH h:@absent", "-ERR WATCH inside MULTI"),
    ("EXEC", "*1 +OK"),
    ("MULTI", "+OK"),
    ("INCR h:@n", "+QUEUED"),
    ("NOPE", "-ERR unknown command"),
    ("EXEC", "-EXECABORT"),
    ("EVAL redis.call('INCR',KEYS[1])~return~redis.error_reply('TRYAGAIN~x') 1 h:@once", "-"),
    ("EVAL redis.call('INCR',KEYS[1])~error({err='ASKHOME~x'}) 1 h:@once", "-"),
    ("GET h:@once", "$1 2"),
    ("BLPOP h:@list 0", "*2 $"),
    ("BLPOP h:@empty 0.05", "*-1"),
    ("LPOP h:@n", "-WRONGTYPE"),
    ("SELECT 3", "+OK"),
    ("WATCH @jobs", "+OK"),
    ("MULTI", "+OK"),
    ("LPUSH @jobs first second", "+QUEUED"),
    ("SELECT 0", "+QUEUED"),
    ("INCR h:@n", "+QUEUED"),
    ("EXEC", "*3 :2 +OK :10"),
    ("GET h:@n", "$2 10"),
    ("SELECT 3", "+OK"),
    ("EVAL return~redis.call('RPOP','@jobs') 1 @any", "$5 first"),
    ("LRANGE @jobs 0 -1", "*1 $6 second"),
    ("SELECT 0", "+OK"),
    ("AUTH app secret", "+OK"),
    ("SET exact:@x 1", "-NOPERM"),
    ("EVAL return~redis.call('INCR',KEYS[1]) 1 h:@n", ":11"),
    ("EVAL return~redis.call('INCR','exact:@id') 1 h:@n", "-ERR ACL failure in script"),
    ("HELLO 3", "%"),
    ("ZINCRBY h:@scores 1.5 x", ",1.5"),
];

/// Has the dialogue with a node, request by request or as one pipeline.
fn converse(region: &Region, address: &str, tag: &str, is_pipeline: bool) -> Result<()> {
    let library =
        "#!lua name=counters\nredis.register_function('count', function(k) return redis.call('INCR', k[1]) end)";
    for node in &region.nodes {
        node.run::<()>(&["ACL", "SETUSER", "app", "on", ">secret", "~h:*", "+@all"])?;
    }
    region.primaries()?.iter().try_for_each(|node| node.run::<()>(&["FUNCTION", "LOAD", "REPLACE", library]))?;
    let lines: Vec<_> = DIALOGUE.iter().map(|(line, _)| line.replace('@', &format!("{{{tag}}}"))).collect();
    let (lines, mut wire): (Vec<_>, _) = (lines.iter().map(String::as_str).collect(), Wire::connect(address)?);
    wire.send(if is_pipeline { &lines } else { &[] })?;
    for (line, (_, expected)) in lines.iter().zip(DIALOGUE) {
        let reply = if is_pipeline { wire.receive()?.1 } else { wire.ask(line)? };
        ensure!(reply.starts_with(expected), "{line} at {address} of {} returns {reply}", region.name);
    }
    Ok(())
}

/// Runs a test with the regions `a`, `b` and `c` of one node each, which are `delay_ms` apart.
fn with_lone_nodes(delay_ms: u32, arguments: &[&str], test: impl FnOnce(&mut Lab) -> Result<()>) {
    with_lab(&of_one_node(&[&["--regions=a,b,c", "--wan=none"], &RULES[..], arguments].concat()), |lab| {
        set_delay(lab, delay_ms)?;
        test(lab)
    });
}

fn set_delay(lab: &Lab, delay_ms: u32) -> Result<()> {
    lab.pairs().try_for_each(|(from, to)| lab.wan.change(&from.name, &to.name, &json!({ "delay_ms": delay_ms })))
}

/// Moves a home with the operator's command, and waits until all regions follow.
fn move_home(lab: &Lab, rule: &str, to: &str) -> Result<()> {
    operate_regions(&lab.regions, &["home", rule, "--to", to, "--yes"]).map(drop)
}

#[test]
fn commands_work_at_lone_nodes() {
    with_lone_nodes(10, &[], |lab| {
        for (region, is_pipeline) in lab.regions.iter().rev().flat_map(|region| [(region, false), (region, true)]) {
            converse(region, &region.addr, &format!("{}{is_pipeline}", region.name), is_pipeline)?;
        }
        Ok(())
    });
}

#[test]
fn commands_work_at_cluster_ports_and_proxy_ports() {
    with_lab(
        &[&["--regions=a,b", "--wan=none", "--primaries=2", "--replicas=1", PROXIES], &RULES[..]].concat(),
        |lab| {
            for region in lab.regions.iter().rev() {
                for (index, node) in region.nodes.iter().enumerate() {
                    for tag in ["x", "y"] {
                        converse(region, &lab.proxy_of(node)?, &format!("{}{tag}", node.name), index % 2 == 0)?;
                    }
                }
                let mut client = region.client();
                client.number(&region.name)?;
                converse(region, &client.last_node(), &region.name, false)?;
            }
            Ok(())
        },
    );
}

#[test]
fn pipeline_takes_one_errand() {
    with_lone_nodes(10, &[], |lab| {
        let (b, lines) = (lab.region("b"), ["INCR h:n", "GET h:n"].repeat(50));
        let mut wire = Wire::connect(&b.addr)?;
        wire.send(&lines)?;
        let replies = lines.iter().map(|_| Ok(wire.receive()?.1)).collect::<Result<Vec<_>>>()?;
        ensure!(replies[98..] == [":50", "$2 50"], "{replies:?}");
        ensure!(b.metric("meridian_home_errand_seconds_count{home=\"a\"}")? == 1.0);
        ensure!(wire.ask("GET h:n")? == "$2 50");
        ensure!(b.metric("meridian_home_requests_total{home=\"a\",outcome=\"done\"}")? <= 101.0);
        Ok(())
    });
}

#[test]
fn large_value_goes_home_whole() {
    with_lone_nodes(3, &[], |lab| {
        let value = "x".repeat(3 << 20);
        lab.region("b").run::<()>(&["SET", "h:large", &value])?;
        ensure!(lab.region("a").run::<String>(&["GET", "h:large"])? == value);
        Ok(())
    });
}

#[test]
fn moves_keep_the_order_of_a_pipeline() {
    with_lab(
        &[&["--regions=a,b", "--wan=none", "--primaries=2", "--replicas=0", PROXIES], &RULES[..]].concat(),
        |lab| {
            let is_over = AtomicBool::new(false);
            let count = |proxy: String, key: usize| {
                let (mut wire, mut next) = (Wire::connect(&proxy)?, 1..);
                while !is_over.load(Relaxed) {
                    wire.send(&[format!("INCR h:{key}").as_str(); 5])?;
                    for expected in next.by_ref().take(5) {
                        let reply = wire.receive()?.1;
                        ensure!(reply == format!(":{expected}"), "{reply} in place of {expected}");
                    }
                }
                Ok(())
            };
            let nodes = lab.regions.iter().flat_map(|region| &region.nodes).cycle().take(8);
            let proxies = nodes.map(|node| lab.proxy_of(node)).collect::<Result<Vec<_>>>()?;
            thread::scope(|scope| {
                let clients: Vec<_> =
                    proxies.into_iter().zip(0..).map(|(proxy, key)| scope.spawn(move || count(proxy, key))).collect();
                let moved = ["b", "a"].repeat(8).into_iter().try_for_each(|to| move_home(lab, "h:", to));
                is_over.store(true, Relaxed);
                clients.into_iter().try_for_each(|client| client.join().ok().context("it panics")?).and(moved)
            })
        },
    );
}

#[test]
fn token_bucket_admits_exactly_its_limit() {
    const TAKE: &str = "local left = tonumber(redis.call('HGET', KEYS[1], 'left') or ARGV[1]) \
                        if left == 0 then return 0 end redis.call('HSET', KEYS[1], 'left', left - 1) return 1";
    with_lone_nodes(3, &[], |lab| {
        let take = |region: &Region, key| {
            let mut client = region.connect()?;
            (0..40)
                .map(|_| Ok(redis::cmd("EVAL").arg(&[TAKE, "1", key, "200"]).query::<u64>(&mut client)?))
                .sum::<Result<u64>>()
        };
        let admitted = |key| {
            thread::scope(|scope| {
                let regions = lab.regions[1..].iter().cycle().take(8);
                let clients: Vec<_> = regions.map(|region| scope.spawn(move || take(region, key))).collect();
                clients.into_iter().map(|client| client.join().ok().context("it panics")?).sum::<Result<u64>>()
            })
        };
        ensure!(admitted("h:bucket")? == 200);
        lab.wan.partition(&["c"])?;
        ensure!(admitted("without-a-home")? > 200);
        Ok(())
    });
}

#[test]
fn client_reads_its_writes_while_replication_is_far_behind() {
    with_lone_nodes(5, &[], |lab| {
        let (a, b) = (lab.region("a"), lab.region("b"));
        a.run::<()>(&["REGION", "LIMIT", "b", "64kb"])?;
        let is_limited = || Ok(a.run::<String>(&["REGION", "STATUS"])?.contains("65536").then_some(()));
        until("the limit holds", is_limited)?;
        for number in 0..4_000_u64 {
            let noise = (1..30).map(|factor| {
                format!("{:x}", (number + 1).pow(3).wrapping_mul(0x9e37_79b9_7f4a_7c15_u64.wrapping_pow(factor)))
            });
            a.run::<()>(&["SET", &format!("backlog:{number}"), &noise.collect::<String>()])?;
        }
        for number in 1..=3 {
            ensure!(b.run::<u64>(&["INCR", "h:n"])? == number && b.run::<u64>(&["GET", "h:n"])? == number);
        }
        ensure!(b.run::<u64>(&["DBSIZE"])? < 4_000, "the replies have waited for the backlog");
        a.run::<()>(&["REGION", "LIMIT", "b", "0"])?;
        lab.until_caught_up()?;
        lab.wan.partition(&["a"])?;
        b.until_result(&["GET", "h:n"], &3)
    });
}

#[test]
fn waiting_client_is_served_unblocked_or_forgotten_and_follows_a_move() {
    with_lone_nodes(5, &[], |lab| {
        let [a, b, c] = &lab.regions[..] else { panic!("three regions") };
        let blocked = |region: &Region, key: &str| {
            let mut wire = Wire::connect(&region.addr)?;
            let id = wire.ask("CLIENT ID")?[1..].to_owned();
            wire.send(&[&format!("BLPOP {key} 0")])?;
            until("it waits", || {
                Ok(region.run::<String>(&["CLIENT", "LIST", "ID", &id])?.contains("flags=b").then_some(()))
            })?;
            anyhow::Ok((wire, id))
        };
        let (mut unblocked, id) = blocked(b, "h:none")?;
        ensure!(b.run::<u64>(&["CLIENT", "UNBLOCK", &id])? == 1 && unblocked.receive()?.1 == "*-1");
        let (gone, id) = blocked(b, "h:kept")?;
        drop(gone);
        b.until_result(&["CLIENT", "LIST", "ID", &id], &String::new())?;
        b.run::<()>(&["SET", "h:later", "1"])?;
        c.run::<()>(&["RPUSH", "h:kept", "x"])?;
        let mut waiting = [blocked(a, "h:jobs")?.0, blocked(b, "h:jobs")?.0, blocked(c, "h:jobs")?.0];
        move_home(lab, "h:", "c")?;
        ensure!(b.run::<u64>(&["RPUSH", "h:jobs", "1", "2", "3"])? == 3);
        let mut jobs = waiting.iter_mut().map(|wire| Ok(wire.receive()?.1)).collect::<Result<Vec<_>>>()?;
        jobs.sort();
        ensure!(jobs == [1, 2, 3].map(|job| format!("*2 $6 h:jobs $1 {job}")), "{jobs:?}");
        ensure!(b.run::<u64>(&["RPUSH", "h:kept", "y"])? == 2, "a client that had gone has taken an element");
        Ok(())
    });
}
