//! Clients that wait for members.

use std::time::Duration;

use anyhow::{Result, ensure};
use meridian_tests::{LoneNode, Node, fail_over, info, meanwhile, of_one_node, until, until_feeds, with_lab};

use crate::wire::Wire;

#[test]
fn waiting_clients_are_served_in_the_order_of_their_arrival() -> Result<()> {
    let node = LoneNode::with_workers(2, &[], "")?;
    let (mut observer, address) = (node.connect()?, format!("127.0.0.1:{}", node.port));
    let mut until_blocked = |count: u8| {
        until("the clients wait", || Ok((info(&mut observer, "blocked_clients")? == f64::from(count)).then_some(())))
    };
    let mut waiters = Vec::new();
    for (request, count) in ["BLPOP other jobs 0", "BLPOP jobs 0", "BLMOVE jobs taken LEFT LEFT 0"].into_iter().zip(1..)
    {
        let mut waiter = Wire::connect(&address)?;
        waiter.send(&[request])?;
        until_blocked(count)?;
        waiters.push(waiter);
    }
    // One that has left takes nothing.
    drop(waiters.remove(1));
    until_blocked(2)?;
    let mut writer = Wire::connect(&address)?;
    ensure!(writer.ask("RPUSH jobs a b c")? == ":3");
    ensure!(waiters[0].receive()?.1 == "*2 $4 jobs $1 a" && waiters[1].receive()?.1 == "$1 b");
    ensure!(writer.ask("LRANGE jobs 0 -1")? == "*1 $1 c" && writer.ask("LRANGE taken 0 -1")? == "*1 $1 b");
    Ok(())
}

#[test]
fn wait_ends_by_its_timeout_or_an_order_and_never_begins_in_a_transaction_or_script() -> Result<()> {
    let node = LoneNode::start(&[], "")?;
    node.connect()?;
    let [waiter, other] = [(); 2].map(|()| Wire::connect(&format!("127.0.0.1:{}", node.port)));
    let (mut waiter, mut other) = (waiter?, other?);
    for (request, reply) in [
        ("BZPOPMIN none 0.01", "*-1"),
        ("BLPOP none -1", "-ERR timeout is negative"),
        ("SET text 1", "+OK"),
        ("BRPOP none text 0", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
        ("EVAL return~redis.call('BLPOP','none',0) 0", "$-1"),
        ("MULTI", "+OK"),
        ("BLPOP none 0", "+QUEUED"),
        ("EXEC", "*1 *-1"),
    ] {
        let got = waiter.ask(request)?;
        ensure!(got == reply, "{request} gets {got}");
    }
    let order = format!("CLIENT UNBLOCK {} ERROR", &waiter.ask("CLIENT ID")?[1..]);
    waiter.send(&["BLPOP none 0"])?;
    until("the wait is ended", || Ok((other.ask(&order)? == ":1").then_some(())))?;
    ensure!(waiter.receive()?.1.starts_with("-UNBLOCKED "));
    Ok(())
}

#[test]
fn push_in_another_region_ends_a_wait() {
    with_lab(&of_one_node(&["--regions=us-east,eu-west"]), |lab| {
        let mut waiter = Wire::connect(&lab.regions[0].addr)?;
        waiter.send(&["BZPOPMAX scores 0"])?;
        until_blocked(&lab.regions[0], 1)?;
        lab.regions[1].run::<()>(&["ZADD", "scores", "1", "low", "2", "high"])?;
        ensure!(waiter.receive()?.1 == "*3 $6 scores $4 high $1 2");
        lab.regions[1].until_result(&["ZRANGE", "scores", "0", "-1"], &vec!["low".to_owned()])
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn waits_at_the_proxy_hold_up_nobody_and_survive_failovers_as_moved_elements_do() {
    /// More than the proxy's connections to one node.
    const WAITERS: usize = 150;
    let arguments = ["--regions=us-east", "--primaries=1", "--replicas=2", "--node-set=cluster.proxy=127.0.0.1:0"];
    with_lab(&arguments, |lab| {
        let region = &lab.regions[0];
        let [first, second, third] = &region.nodes[..] else { panic!("three nodes") };
        [second, third].into_iter().try_for_each(|replica| until_feeds(first, replica))?;
        // The waits at the first node begin there, and have to be forwarded later.
        let entries = [lab.proxy_of(first)?, lab.proxy_of(third)?];
        let mut waiters = Vec::new();
        for entry in entries.iter().cycle().take(WAITERS) {
            waiters.push(Wire::connect(entry)?);
            waiters.last_mut().map_or(Ok(()), |waiter| waiter.send(&["BLPOP other jobs 0"]))?;
        }
        until_blocked(first, WAITERS)?;
        let mut writer = Wire::connect(&entries[1])?;
        ensure!(writer.ask("SET key 1")? == "+OK" && writer.ask("BLPOP none 0.2")? == "*-1");
        let (id, mut other) = (writer.ask("CLIENT ID")?, Wire::connect(&entries[1])?);
        for (how, reply) in [("TIMEOUT", "*-1"), ("ERROR", "-UNBLOCKED client unblocked via CLIENT UNBLOCK")] {
            writer.send(&["BLPOP none other 0"])?;
            until_blocked(first, WAITERS + 1)?;
            ensure!(other.ask(&format!("CLIENT UNBLOCK {} {how}", &id[1..]))? == ":1" && writer.receive()?.1 == reply);
            until_blocked(first, WAITERS)?;
        }
        fail_over(lab, region, second)?;
        until_blocked(second, WAITERS)?;
        while_elements_move(&entries[1], || {
            lab.regions[0].nodes[1].kill()?;
            until("another node has taken over", || Ok((writer.ask("GET key")? == "$1 1").then_some(())))
        })?;
        let jobs: Vec<_> = (100..100 + WAITERS).map(|job| job.to_string()).collect();
        ensure!(writer.ask(&format!("RPUSH jobs {}", jobs.join(" ")))? == format!(":{WAITERS}"));
        let mut taken = waiters.iter_mut().map(|waiter| Ok(waiter.receive()?.1)).collect::<Result<Vec<_>>>()?;
        taken.sort();
        ensure!(taken.iter().cloned().eq(jobs.iter().map(|job| format!("*2 $4 jobs $3 {job}"))), "{taken:?}");
        Ok(())
    });
}

/// Moves elements between keys of different slots during a fault, and checks that each is in exactly one place.
fn while_elements_move(proxy: &str, fault: impl FnOnce() -> Result<()>) -> Result<()> {
    const MOVES: [&str; 8] = [
        "LMOVE list:a list:b LEFT RIGHT",
        "SMOVE set:a set:b x",
        "RENAME text:a text:b",
        "EVAL local~it=redis.call('LPOP',KEYS[1])~return~it~and~redis.call('RPUSH',ARGV[1],it) 1 list:b list:c",
        "RPOPLPUSH list:c list:a",
        "SMOVE set:b set:a x",
        "RENAME text:b text:a",
        "LMOVE list:b list:a LEFT RIGHT",
    ];
    const ELEMENTS: &str = "EVAL local~all={}~for~_,key~in~ipairs(KEYS)~do~for~_,it~in~ipairs(redis.call('LRANGE',\
                            key,0,-1))~do~table.insert(all,it)~end~end~table.sort(all)~return~table.concat(all) \
                            3 list:a list:b list:c";
    let (mut mover, mut reader) = (Wire::connect(proxy)?, Wire::connect(proxy)?);
    for request in ["RPUSH list:a 1 2 3 4 5", "SADD set:a x", "SET text:a x"] {
        reader.ask(request)?;
    }
    ensure!(reader.ask("WAIT 1 25000")? != ":0");
    // Some moves find nothing after a failover, and some are uncertain.
    let step = || {
        mover.send(&MOVES.repeat(10))?;
        (0..10 * MOVES.len()).try_for_each(|_| mover.receive().map(drop))
    };
    meanwhile(Duration::ZERO, step, fault)?;
    for (request, expected) in [(ELEMENTS, "$5 12345"), ("EXISTS set:a set:b", ":1"), ("EXISTS text:a text:b", ":1")] {
        let reply = reader.ask(request)?;
        ensure!(reply == expected, "{request} gives {reply}");
    }
    Ok(())
}

pub(super) fn until_blocked(node: &Node, count: usize) -> Result<()> {
    let has = |info: String| info.contains(&format!("blocked_clients:{count}\r")).then_some(());
    until(&format!("{count} clients wait at {}", node.name), || Ok(has(node.run(&["INFO", "clients"])?)))
}
