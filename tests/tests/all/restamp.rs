//! A region whose clock was an hour ahead returns to the present. Its writes still win, its deletes stay deleted, no
//! value in it goes back, and the other regions accept everything without waiting for an hour.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    Client, Lab, delete, fail_over, members, of_one_node, operate_regions, set, until, until_follows,
    until_same_entries, verify, with_lab,
};

/// The keys of a test. Some are overwritten and some are deleted while the clock is ahead.
const KEYS: usize = 300;
const OVERWRITTEN: Range<usize> = 0..100;
const DELETED: Range<usize> = 100..200;

/// The values that are written with the right clock and with the clock that is ahead.
const BEFORE: &str = "before";
const AHEAD: &str = "ahead";

/// The region with the right clock, and the region with the wrong one.
const US: usize = 0;
const EU: usize = 1;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn restamped_cluster_keeps_everything_that_it_wrote_with_a_clock_ahead() {
    with_lab(&["--regions=us-east,eu-west", "--primaries=2", "--replicas=1", "--clock-offset=eu-west=1h"], |lab| {
        let keys: Vec<_> = (0..KEYS).map(|index| format!("key:{index}")).collect();
        let mut us = lab.regions[US].client();
        let mut eu = lab.regions[EU].client();
        keys.iter().try_for_each(|key| run(&mut us, key, &["SET", key, BEFORE]))?;
        for key in &keys {
            until(&format!("{key} has arrived"), || {
                Ok((shown(&mut eu, key)?.as_deref() == Some(BEFORE)).then_some(()))
            })?;
        }
        keys[OVERWRITTEN].iter().try_for_each(|key| run(&mut eu, key, &["SET", key, AHEAD]))?;
        keys[DELETED].iter().try_for_each(|key| run(&mut eu, key, &["DEL", key]))?;
        until_held(lab)?;
        set_clocks_right(lab)?;
        // The stamps of the records are still in the future, so the other region holds the links.
        let mut eu = lab.regions[EU].client();
        check_shown(&mut eu, &keys)?;
        until_held(lab)?;
        restamp(lab)?;
        check_shown(&mut eu, &keys)?;
        until_agreed(lab)?;
        check_shown(&mut us, &keys)?;
        check_shown(&mut eu, &keys)?;
        // Both regions keep writing, and each receives the writes of the other.
        for (from, to) in [(US, EU), (EU, US)] {
            let key = format!("after:{from}");
            run(&mut lab.regions[from].client(), &key, &["SET", &key, "present"])?;
            let mut to = lab.regions[to].client();
            until(&format!("{key} has arrived"), || Ok(shown(&mut to, &key)?.map(drop)))?;
        }
        // The replicas hold the same data as their primaries.
        let replicas: Vec<_> = members(&lab.regions[EU])?.into_iter().filter(|member| !member.is_primary).collect();
        for replica in replicas {
            let region = &lab.regions[EU];
            let node = &region.nodes[region.place(&replica.addr)];
            until_follows(node)?;
            fail_over(lab, region, node)?;
        }
        check_shown(&mut lab.regions[EU].client(), &keys)?;
        until_agreed(lab)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn restamped_node_with_a_clock_mark_in_the_future_does_not_wait_for_it() {
    with_lab(&of_one_node(&["--regions=us-east,eu-west", "--clock-offset=eu-west=1h"]), |lab| {
        let keys: Vec<_> = (0..KEYS).map(|index| format!("key:{index}")).collect();
        set(&lab.regions[US], keys.iter().map(|key| (key, BEFORE)))?;
        lab.regions[EU].until_result(&["GET", &keys[KEYS - 1]], &Some(BEFORE.to_owned()))?;
        set(&lab.regions[EU], [("lost", AHEAD)])?;
        until_held(lab)?;
        let eu = &mut lab.regions[EU];
        eu.set_clock_offset("0s")?;
        eu.terminate()?;
        eu.restart()?;
        until("eu-west is complete", || Ok(eu.status()?.complete.then_some(())))?;
        // The clock mark is still in the future, so new stamps are too.
        set(eu, keys[OVERWRITTEN].iter().map(|key| (key, AHEAD)))?;
        delete(eu, &keys[DELETED])?;
        let origin = eu.status()?.region.origin;
        until_held(lab)?;
        ensure!(ahead_ms(&lab.regions[EU].addr)? > 3_000_000, "no stamp is in the future");
        restamp(lab)?;
        check_shown(&mut lab.regions[EU].client(), &keys)?;
        ensure!(lab.regions[EU].status()?.region.origin != origin, "the restamped node continues the same incarnation");
        until_agreed(lab)?;
        check_shown(&mut lab.regions[US].client(), &keys)?;
        // The clock mark is back in the present too, so the next start is in the present.
        let eu = &mut lab.regions[EU];
        eu.terminate()?;
        eu.restart()?;
        until("eu-west is complete", || Ok(eu.status()?.complete.then_some(())))?;
        ensure!(ahead_ms(&eu.addr)? == 0, "stamps are in the future again");
        until_same_entries(&lab.regions, &keys)?;
        check_shown(&mut lab.regions[EU].client(), &keys)
    });
}

#[test]
fn node_with_a_wrong_clock_refuses_to_be_restamped() {
    with_lab(&of_one_node(&["--regions=us-east,eu-west", "--clock-offset=eu-west=1h"]), |lab| {
        let eu = &lab.regions[EU];
        let is_told = |text: &str| text.contains("the clock of this node") && text.contains("us-east");
        until("the node reports that its clock is wrong", || {
            let refused = eu.run::<()>(&["REGION", "RESTAMP"]).err().map(|error| format!("{error:#}"));
            Ok(refused.filter(|text| is_told(text)).map(drop))
        })
    });
}

/// Corrects the clocks of the second region by restarts that lose nothing: first the replica of each shard restarts and
/// takes over, then the former primary restarts.
fn set_clocks_right(lab: &mut Lab) -> Result<()> {
    let members = members(&lab.regions[EU])?;
    let pairs = members.iter().filter_map(|replica| Some((replica, replica.follows.clone()?)));
    for (replica, primary) in pairs.collect::<Vec<_>>() {
        let primary = members.iter().find(|member| member.id == primary).context("the replica follows no member")?;
        let [replica, primary] = [replica, primary].map(|member| lab.regions[EU].place(&member.addr));
        set_clock_right(lab, replica)?;
        fail_over(lab, &lab.regions[EU], &lab.regions[EU].nodes[replica])?;
        until_follows(&lab.regions[EU].nodes[primary])?;
        set_clock_right(lab, primary)?;
    }
    Ok(())
}

fn set_clock_right(lab: &mut Lab, place: usize) -> Result<()> {
    let node = &mut lab.regions[EU].nodes[place];
    node.set_clock_offset("0s")?;
    node.terminate()?;
    node.restart()?;
    until_follows(node)
}

/// Restamps the second region, as soon as its clock agrees with the others and its replicas follow.
fn restamp(lab: &Lab) -> Result<()> {
    until("eu-west is restamped", || operate_regions(&lab.regions[EU..], &["restamp", "--yes"]).map(Some))?;
    let again = operate_regions(&lab.regions[EU..], &["restamp", "--yes"])?;
    ensure!(again.contains("Nothing lies in the future"), "the command says {again}");
    Ok(())
}

/// Returns how far the latest stamp of a node is in the future, in milliseconds.
fn ahead_ms(addr: &str) -> Result<i64> {
    let mut connection = redis::Client::open(format!("redis://{addr}/"))?.get_connection()?;
    let reply: Vec<(String, i64)> = redis::cmd("REGION").arg("RESTAMP").arg("DRYRUN").query(&mut connection)?;
    let ahead = reply.into_iter().find(|(name, _)| name == "ahead-ms");
    Ok(ahead.context("the reply has no ahead-ms")?.1)
}

fn run(client: &mut Client, key: &str, words: &[&str]) -> Result<()> {
    // A write without an answer is repeated; repeating it changes nothing.
    until(&format!("{words:?} is done"), || {
        Ok(client.run::<redis::Value>(key, redis::Cmd::new().arg(words)).ok().map(drop))
    })
}

fn shown(client: &mut Client, key: &str) -> Result<Option<String>> {
    until(&format!("{key} is read"), || Ok(client.run::<Option<String>>(key, redis::cmd("GET").arg(key)).ok()))
}

/// Checks that every key has the last write of the region whose clock was ahead.
fn check_shown(client: &mut Client, keys: &[String]) -> Result<()> {
    for (index, key) in keys.iter().enumerate() {
        let expected = match index {
            _ if OVERWRITTEN.contains(&index) => Some(AHEAD),
            _ if DELETED.contains(&index) => None,
            _ => Some(BEFORE),
        };
        let shown = shown(client, key)?;
        ensure!(shown.as_deref() == expected, "{key} is {shown:?}, not {expected:?}");
    }
    Ok(())
}

/// Waits until the region with the right clock holds a link of the other region.
fn until_held(lab: &Lab) -> Result<()> {
    until("the link is held", || {
        let links: Result<Vec<_>> =
            lab.regions[US].nodes.iter().map(|node| Ok(node.status()?.links.incoming)).collect();
        Ok(links?.iter().flatten().any(|link| link.state == "held").then_some(()))
    })
}

/// Waits until the regions hold the same data.
fn until_agreed(lab: &Lab) -> Result<()> {
    until("the regions agree", || {
        let found = verify(&lab.regions, &[])?.verified()?;
        ensure!(found.agree, "{:?}", found.found());
        Ok(Some(()))
    })
}
