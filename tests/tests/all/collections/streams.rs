//! Streams: clients that wait for entries, and groups across regions, cuts and failovers.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use meridian_tests::{
    LoneNode, Node, Region, fail_over, info, of_one_node, operate, replica_of, until, verify, with_lab,
};
use redis::{Connection, cmd};

use super::blocking::until_blocked;
use crate::wire::Wire;

/// What XREADGROUP replies: streams with their entries.
type Streams = Option<Vec<(String, Vec<(String, Vec<String>)>)>>;

#[test]
fn entry_goes_to_every_reader_and_to_the_first_consumer_of_each_group() -> Result<()> {
    let node = LoneNode::with_workers(2, &[], "")?;
    let (mut observer, address) = (node.connect()?, format!("127.0.0.1:{}", node.port));
    let mut writer = Wire::connect(&address)?;
    for request in ["XADD s 1 old 1", "XGROUP CREATE s one $", "XGROUP CREATE s two $"] {
        writer.ask(request)?;
    }
    let requests = [
        "XREADGROUP GROUP one ann BLOCK 0 STREAMS s >",
        "XREAD BLOCK 0 STREAMS other s 0 $",
        "XREADGROUP GROUP two bob BLOCK 0 STREAMS s >",
        "XREAD BLOCK 0 STREAMS s 1",
        "XREADGROUP GROUP one eve BLOCK 0 STREAMS s >",
    ];
    let mut waiters = Vec::new();
    for (request, count) in requests.into_iter().zip(1..) {
        let mut waiter = Wire::connect(&address)?;
        waiter.send(&[request])?;
        until("the clients wait", || Ok((info(&mut observer, "blocked_clients")? == f64::from(count)).then_some(())))?;
        waiters.push(waiter);
    }
    writer.ask("XADD s 2 new 2")?;
    for waiter in &mut waiters[..4] {
        let reply = waiter.receive()?.1;
        ensure!(reply == "*1 *2 $1 s *1 *2 $3 2-0 *2 $3 new $1 2", "{reply}");
    }
    ensure!(writer.ask("XGROUP DESTROY s one")? == ":1" && waiters[4].receive()?.1.starts_with("-NOGROUP "));
    for (request, reply) in [
        ("XREAD BLOCK 10 STREAMS s $", "*-1"),
        ("XREADGROUP GROUP two eve BLOCK 0 STREAMS s 0", "*1 *2 $1 s *0"),
        ("EVAL return~redis.call('XREAD','BLOCK',0,'STREAMS','s','$') 0", "$-1"),
        ("EVAL return~redis.pcall('XGROUP','CREATE','s','two',0).err:sub(1,9) 0", "$9 BUSYGROUP"),
        ("MULTI", "+OK"),
        ("XREADGROUP GROUP two eve BLOCK 0 STREAMS s >", "+QUEUED"),
        ("EXEC", "*1 *-1"),
    ] {
        let got = writer.ask(request)?;
        ensure!(got == reply, "{request} gets {got}");
    }
    Ok(())
}

#[test]
fn streams_and_hashes_have_the_events_of_redis() -> Result<()> {
    let node = LoneNode::start(&[], "")?;
    node.connect()?;
    let [writer, listener] = [(); 2].map(|()| Wire::connect(&format!("127.0.0.1:{}", node.port)));
    let (mut writer, mut listener) = (writer?, listener?);
    writer.ask("CONFIG SET notify-keyspace-events Kth")?;
    listener.ask("PSUBSCRIBE *")?;
    for (request, events) in [
        ("XADD s 1 a 1", "xadd"),
        ("XADD s MAXLEN 1 2 a 1", "xadd xtrim"),
        ("XTRIM s MAXLEN 1", ""),
        ("XGROUP CREATE s g 0", "xgroup-create"),
        ("XGROUP CREATE s g 0", ""),
        ("XREADGROUP GROUP g ann STREAMS s >", "xgroup-createconsumer"),
        ("XCLAIM s g bob 0 2", "xgroup-createconsumer"),
        ("XACK s g 2", ""),
        ("XGROUP DELCONSUMER s g ann", "xgroup-delconsumer"),
        ("XGROUP SETID s g 0", "xgroup-setid"),
        ("XGROUP DESTROY s g", "xgroup-destroy"),
        ("XDEL s 2", "xdel"),
        ("XSETID s 9", "xsetid"),
        ("HSET h a x", "hset"),
        ("HSET h a y", "hset"),
        ("HSETNX h a z", ""),
        ("HINCRBY h a 1", ""),
        ("HINCRBY h b 1", "hincrby"),
        ("HINCRBYFLOAT h b 1", "hincrbyfloat"),
    ] {
        writer.ask(request)?;
        for event in events.split_whitespace() {
            let message = listener.receive()?.1;
            ensure!(message.ends_with(&format!(" {event}")), "{request} causes {message}");
        }
    }
    Ok(())
}

#[test]
fn group_gets_the_entries_from_behind_a_cut_and_continues_in_the_other_region() {
    /// Many pieces, so that new entries overtake them when the cut ends.
    const BACKLOG: usize = 10_000;
    with_lab(&of_one_node(&["--regions=us-east,eu-west"]), |lab| {
        let [east, west] = &lab.regions[..] else { panic!("two regions") };
        let (mut consumer, mut producer) = (east.connect()?, west.connect()?);
        lab.until_caught_up()?;
        east.run::<()>(&["XGROUP", "CREATE", "jobs", "all", "$", "MKSTREAM"])?;
        west.until_result(&["EXISTS", "jobs"], &true)?;
        lab.wan.partition(&["us-east"])?;
        let mut added = [add(&mut producer, BACKLOG)?, add(&mut consumer, BACKLOG)?].concat();
        let mut taken = take(&mut consumer, usize::MAX >> 1)?;
        ensure!(taken == added[BACKLOG..]);
        lab.wan.heal()?;
        until("the backlog is consumed", || {
            added.extend(add(&mut producer, 1)?);
            taken.extend(take(&mut consumer, 3_000)?);
            Ok((taken.len() > 2 * BACKLOG).then_some(()))
        })?;
        east.until_result(&["XLEN", "jobs"], &added.len())?;
        taken.extend(take(&mut consumer, 3_000)?);
        ensure!(taken.len() == added.len() && BTreeSet::from_iter(&taken) == BTreeSet::from_iter(&added));
        ensure!(BTreeSet::from_iter(&added).len() == added.len(), "ids have collided");

        cmd("XACK").arg("jobs").arg("all").arg(&taken[1..]).exec(&mut consumer)?;
        let last = add(&mut consumer, 1)?;
        west.until_result(&["XLEN", "jobs"], &(added.len() + 1))?;
        lab.until_settled("acknowledged")?;
        let (_, claimed, _): (String, Vec<String>, Vec<String>) =
            west.run(&["XAUTOCLAIM", "jobs", "all", "heir", "0", "0", "JUSTID"])?;
        ensure!(claimed == taken[..1] && take(&mut producer, 10)? == last);

        // Each trim is one member. The one that removes more counts, although it is the earlier one.
        lab.wan.partition(&["us-east"])?;
        east.run::<()>(&["XTRIM", "jobs", "MAXLEN", "10"])?;
        west.run::<()>(&["XTRIM", "jobs", "MAXLEN", "1000"])?;
        lab.wan.heal()?;
        lab.regions.iter().try_for_each(|region| region.until_result(&["XLEN", "jobs"], &10))?;
        let said = verify(&lab.regions, &[])?;
        ensure!(said.verified()?.agree, "{said:?}");
        lab.check_no_counted_loss()
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn consumer_at_the_proxy_gets_each_entry_once_through_a_failover_a_slot_move_and_a_kill() {
    let arguments = ["--regions=us-east", "--primaries=2", "--replicas=1", "--node-set=cluster.proxy=127.0.0.1:0"];
    with_lab(&arguments, |lab| {
        let entry = lab.proxy_of(replica_of(&lab.regions[0], owner(&lab.regions[0])?)?)?;
        let (mut producer, mut consumer, mut ids) = (Wire::connect(&entry)?, Wire::connect(&entry)?, Vec::new());
        ensure!(producer.ask("XGROUP CREATE jobs all $ MKSTREAM")? == "+OK");
        for fault in ["failover", "move", "kill"] {
            let region = &lab.regions[0];
            let before = owner(region)?;
            let (place, heir) = (region.place(&before.addr), replica_of(region, before)?);
            consumer.send(&["XREADGROUP GROUP all ann BLOCK 0 STREAMS jobs >"])?;
            until_blocked(before, 1)?;
            ensure!(before.run::<u8>(&["WAIT", "1", "25000"])? == 1);
            match fault {
                "failover" => fail_over(lab, region, heir)?,
                "move" => _ = operate(lab, &region.nodes[0].name, &["rebalance", "--weight", "1=1", "--yes"])?,
                _ => lab.regions[0].nodes[place].kill()?,
            }
            // A proxy that has become the owner may count the consumer twice: it forwards the request to itself.
            let after = owner(&lab.regions[0])?;
            let has_blocked = |info: String| (!info.contains("blocked_clients:0\r")).then_some(());
            until("the consumer waits at the new owner", || Ok(has_blocked(after.run(&["INFO", "clients"])?)))?;
            ensure!(lab.regions[0].place(&owner(&lab.regions[0])?.addr) != place, "the {fault} has changed nothing");
            let id = producer.ask("XADD jobs * job 1")?;
            let reply = consumer.receive()?.1;
            ensure!(reply == format!("*1 *2 $4 jobs *1 *2 {id} *2 $3 job $1 1"), "{reply}");
            ids.push(id.split([' ', '-']).skip(1).map(str::parse).collect::<Result<Vec<u64>, _>>()?);
        }
        ensure!(ids.is_sorted_by(|one, next| one < next), "{ids:?}");
        ensure!(producer.ask("XPENDING jobs all")?.starts_with("*4 :3 "));
        Ok(())
    });
}

/// Returns the primary of the stream.
fn owner(region: &Region) -> Result<&Node> {
    let serves = |node: &&Node| node.run::<usize>(&["XLEN", "jobs"]).is_ok();
    until("a node serves the stream", || Ok(region.nodes.iter().find(serves)))
}

/// Adds entries, and returns their ids.
fn add(connection: &mut Connection, count: usize) -> Result<Vec<String>> {
    let mut all = redis::pipe();
    (0..count).for_each(|job| _ = all.cmd("XADD").arg(&["jobs", "*", "job"]).arg(job));
    Ok(all.query(connection)?)
}

/// Consumes entries, and returns their ids.
fn take(connection: &mut Connection, count: usize) -> Result<Vec<String>> {
    let mut read = cmd("XREADGROUP");
    let streams: Streams =
        read.arg(&["GROUP", "all", "ann", "COUNT"]).arg(count).arg(&["STREAMS", "jobs", ">"]).query(connection)?;
    Ok(streams.into_iter().flatten().flat_map(|(_, entries)| entries).map(|(id, _)| id).collect())
}
