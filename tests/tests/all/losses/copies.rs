//! Copying a slot never loses a key: not in a move, a replica's sync, a clone or a refill.
//!
//! The keys that are checked are written once. Meanwhile other keys of their slots are deleted, so the receiver of a
//! copy gets new tombstones before old values. Where readers fill keys, tombstones stay for a hold, and the copy has
//! many more of them.

use std::time::Duration;

use anyhow::{Result, ensure};
use meridian_tests::{
    KEY, Keys, Lab, Node, Region, fail_over, meanwhile, of_one_node, operate, operate_regions, until, until_feeds,
    until_follows, with_lab,
};
use redis::Connection;

const SLOTS: usize = 1_000;
/// How many untouched keys each of these slots has.
const KEYS_EACH: usize = 10;
/// The pause after one delete in each slot.
const PAUSE: Duration = Duration::from_millis(30);

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn slots_move_with_all_their_keys_while_others_are_deleted() {
    with_lab(&["--regions=a", "--primaries=2", "--replicas=0"], |lab| moves(lab, Readers::Plain));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn slots_move_with_all_their_keys_while_deletes_are_held_for_fills() {
    with_lab(&["--regions=a", "--primaries=2", "--replicas=1"], |lab| moves(lab, Readers::Filling));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn slots_that_move_in_one_region_keep_their_keys_in_all() {
    with_lab(&["--regions=a,b", "--primaries=2", "--replicas=0", "--wan=none"], |lab| moves(lab, Readers::Filling));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn restarted_replica_has_all_keys_when_it_takes_over() {
    with_lab(&["--regions=a", "--primaries=1", "--replicas=1"], |lab| {
        let kept = write(lab, Readers::Filling)?;
        let [primary, replica] = &mut lab.regions[0].nodes[..] else { panic!("two nodes") };
        while_deleting(connect([&*primary])?, || {
            replica.terminate()?;
            replica.restart()?;
            until_follows(replica)?;
            until_feeds(primary, replica)
        })?;
        let mut write_and_wait = redis::pipe();
        write_and_wait.set("last", "write").ignore().cmd("WAIT").arg(1).arg(20_000);
        ensure!(write_and_wait.query::<(u8,)>(&mut primary.connect()?)? == (1,), "the replica does not follow");
        fail_over(lab, &lab.regions[0], &lab.regions[0].nodes[1])?;
        check(lab, &kept)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn restarted_region_is_refilled_with_all_keys() {
    with_lab(&of_one_node(&["--regions=a,b,c", "--wan=none"]), |lab| {
        let kept = write(lab, Readers::Filling)?;
        while_deleting(connect([&lab.regions[0].nodes[0], &lab.regions[2].nodes[0]])?, || {
            lab.regions[1].kill()?;
            lab.regions[1].restart()?;
            lab.until_caught_up()
        })?;
        check(lab, &kept)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn restarted_shard_is_refilled_with_all_keys_and_so_is_its_replica() {
    with_lab(&["--regions=a,b", "--primaries=1", "--replicas=1", "--wan=none"], |lab| {
        let kept = write(lab, Readers::Filling)?;
        while_deleting(connect(lab.regions[0].primaries()?)?, || {
            lab.regions[1].nodes.iter_mut().try_for_each(Node::kill)?;
            lab.regions[1].nodes.iter_mut().try_for_each(Node::launch)?;
            until("the shard is back", || lab.until_caught_up().map(Some))
        })?;
        check(lab, &kept)?;
        for node in &lab.regions[1].nodes {
            until(&format!("{} has all keys", node.name), || {
                let held = kept.iter().map(|keys| keys.held_by(node)).sum::<Result<usize>>()?;
                ensure!(held == SLOTS * KEYS_EACH, "it has {held}");
                Ok(Some(()))
            })?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn added_region_is_cloned_with_all_keys() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none"]), |lab| {
        let id = lab.regions[1].id.to_string();
        operate_regions(&lab.regions[..1], &["remove", "b", "--yes"])?;
        until("a is alone", || Ok(lab.regions[0].status()?.links.incoming.is_empty().then_some(())))?;
        let kept = write_in(&lab.regions[0], Readers::Filling)?;
        while_deleting(connect(&lab.regions[0].nodes)?, || {
            operate_regions(&lab.regions[..1], &["add", "b", "--id", &id, "--yes"])?;
            // The restart makes the copy a whole one.
            lab.regions[1].terminate()?;
            lab.regions[1].restart()?;
            lab.until_caught_up()
        })?;
        check(lab, &kept)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn change_of_owner_makes_no_region_send_its_keys_again() {
    with_lab(&["--regions=a,b,c", "--primaries=2", "--replicas=1", "--wan=none"], |lab| {
        let mut kept = Vec::new();
        for region in &lab.regions {
            kept.push_mut(Keys::new(&format!("kept-{}", region.name), SLOTS)).write(region)?;
        }
        Keys::new("deleted", SLOTS).run::<()>(&lab.regions[0], &["DEL", KEY])?;
        lab.until_caught_up()?;
        let (region, others) = (&lab.regions[0], || lab.regions[1..].iter().flat_map(|region| &region.nodes));
        let received = || others().map(|node| node.metric("meridian_link_records_total")).sum::<Result<f64>>();
        let before = received()?;
        fail_over(lab, region, &region.nodes[2])?;
        operate(lab, &region.nodes[0].name, &["rebalance", "--weight", "0=50", "--yes"])?;
        lab.until_caught_up()?;
        check(lab, &kept)?;
        let resent = received()? - before;
        ensure!(resent < (SLOTS / 10) as f64, "{resent} records were sent again");
        Ok(())
    });
}

/// Whether readers have asked for tokens to fill keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Readers {
    Plain,
    Filling,
}

/// Moves nearly all slots of the first region to one shard, and half of them back.
fn moves(lab: &Lab, readers: Readers) -> Result<()> {
    let (kept, region) = (write(lab, readers)?, &lab.regions[0]);
    for weight in ["0=1", "0=100"] {
        let rebalance = || operate(lab, &region.nodes[0].name, &["rebalance", "--weight", weight, "--yes"]);
        while_deleting(connect(region.primaries()?)?, rebalance)?;
        check(lab, &kept)?;
    }
    region.nodes_of_role("replica").try_for_each(|heir| fail_over(lab, region, heir))?;
    check(lab, &kept)
}

/// Writes the keys that have to stay, and waits until all regions have them.
fn write(lab: &Lab, readers: Readers) -> Result<Vec<Keys>> {
    let kept = write_in(&lab.regions[0], readers)?;
    lab.until_caught_up()?;
    Ok(kept)
}

fn write_in(region: &Region, readers: Readers) -> Result<Vec<Keys>> {
    let kept: Vec<_> = (0..KEYS_EACH).map(|set| Keys::new(&format!("kept-{set}"), SLOTS)).collect();
    kept.iter().try_for_each(|keys| keys.write(region))?;
    if readers == Readers::Filling {
        Keys::new("asked", SLOTS).run::<()>(region, &["CACHE", "GET", KEY])?;
    }
    Ok(kept)
}

fn connect<'n>(nodes: impl IntoIterator<Item = &'n Node>) -> Result<Vec<Connection>> {
    nodes.into_iter().map(Node::connect).collect()
}

/// Makes a copy while a key in each slot is written and deleted again and again, at these nodes.
fn while_deleting<T>(mut connections: Vec<Connection>, copy: impl FnOnce() -> Result<T>) -> Result<T> {
    let mut round = 0;
    let delete = move || {
        round += 1;
        let keys = Keys::new(&format!("deleted-{}", round % KEYS_EACH), SLOTS);
        for connection in &mut connections {
            let mut pipeline = redis::pipe();
            keys.names().iter().for_each(|key| _ = pipeline.set(key, "soon gone").del(key));
            // A node answers with a redirection for the slots of the other.
            pipeline.ignore_errors().exec(connection)?;
        }
        Ok(())
    };
    meanwhile(PAUSE, delete, copy)
}

fn check(lab: &Lab, kept: &[Keys]) -> Result<()> {
    lab.until_caught_up()?;
    for region in &lab.regions {
        kept.iter().try_for_each(|keys| keys.check_held(region))?;
    }
    lab.check_no_counted_loss()
}
