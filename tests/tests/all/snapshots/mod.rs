//! A lone node starts from its snapshot, and no deleted key returns unless its operator accepts that.

mod cluster;
mod file;
mod order;
mod removed;

use std::{fs, os::unix::fs::symlink};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Lab, Node, info, of_one_node, operate_regions, until, with_lab};
use redis::Value;

const OUTDATED: &str = "meridian_snapshot_outdated";
const AT_STOP: &str = "--node-set=snapshot.at_stop=true";
const ACCEPT_LOSS: &str = "--node-set=snapshot.accept_loss=true";

const WRITES: &str = "SET flushed 1; FLUSHALL; SET string value; SET ends value PXAT 4000000000000; INCRBY counter 5; \
    SET deleted 1; DEL deleted; HSET hash a 1 b 2 c 3; HDEL hash c; HPEXPIREAT hash 4000000000000 FIELDS 1 a; \
    SADD set a; ZADD sorted 1.5 a 2 b; RPUSH list a b c; LPOP list; PEXPIREAT list 4000000000001; PFADD log a b; \
    XADD stream 1-1 a b; XADD stream 2-1 c d; XGROUP CREATE stream group 0; \
    XREADGROUP GROUP group reader COUNT 1 STREAMS stream >; \
    SELECT 1; SET flushed 1; FLUSHDB; SET later 1; SELECT 2; SET string other";
const READS: &str = "DBSIZE; MGET flushed string ends counter deleted; PEXPIRETIME ends; HMGET hash a b c; \
    HPEXPIRETIME hash FIELDS 2 a b; SMEMBERS set; ZRANGE sorted 0 -1 WITHSCORES; LRANGE list 0 -1; PEXPIRETIME list; \
    PFCOUNT log; XRANGE stream - +; XPENDING stream group; SELECT 1; KEYS *; SELECT 2; GET string";

#[test]
fn clean_stop_keeps_all_types_databases_expiries_and_flushes() {
    with_node(&[AT_STOP], |node| {
        run(node, WRITES)?;
        for _ in 0..2 {
            let before = run(node, READS)?;
            stop_and_start(node)?;
            let after = run(node, READS)?;
            ensure!(after == before, "{before:?} has become {after:?}");
            run(node, "INCR counter; RPUSH list d; HDEL hash b; DEL string; SELECT 1; FLUSHDB")?;
        }
        ensure!(node.run::<u64>(&["GET", "counter"])? == 7 && !has(node, "string")?, "a loaded key cannot be changed");
        ensure!(node.metric("meridian_snapshot_loaded_keys")? > 0.0, "no loaded keys are reported");
        Ok(())
    });
}

#[test]
fn snapshot_that_may_hold_a_deleted_key_is_not_loaded() {
    with_node(&[], |node| {
        run(node, "SET deleted 1; SAVE; DEL deleted")?;
        crash_and_start(node)?;
        ensure!(!has(node, "deleted")? && has_logged(node, "snapshot.accept_loss is not set")?, "SAVE was trusted");
        ensure!(node.metric(OUTDATED)? == 1.0, "the keys are gone without a reason");

        run(node, "SET deleted 1")?;
        run(node, "SHUTDOWN SAVE").expect_err("the node closes the connection");
        node.until_ended()?;
        node.restart()?;
        ensure!(node.run::<u8>(&["DEL", "deleted"])? == 1, "SHUTDOWN SAVE has lost a key");
        ensure!(node.metric(OUTDATED)? == 0.0, "a loaded snapshot counts as outdated");
        crash_and_start(node)?;
        ensure!(!has(node, "deleted")?, "the snapshot of a clean stop was trusted twice");
        Ok(())
    });
}

#[test]
fn schedule_and_accepted_loss_keep_keys_through_a_crash() {
    with_node(&[ACCEPT_LOSS, "--node-set=snapshot.interval=1s"], |node| {
        run(node, "SET first 1; SAVE; SET second 1")?;
        let mut client = node.connect()?;
        until("all is saved", || Ok((info(&mut client, "rdb_changes_since_last_save")? == 0.0).then_some(())))?;
        crash_and_start(node)?;
        ensure!(has(node, "first")? && has(node, "second")?, "a saved key is gone");
        Ok(())
    });
}

#[test]
fn full_disk_and_half_written_file_leave_the_previous_snapshot() {
    with_node(&[ACCEPT_LOSS], |node| {
        run(node, "SET first 1; BGSAVE; SAVE; SET second 1")?;
        let saved = fs::read(node.state_dir().join("snapshot"))?;
        let new = node.state_dir().join("snapshot.new");
        symlink("/dev/full", &new)?;
        let error = format!("{:#}", run(node, "SAVE").expect_err("the disk is full"));
        ensure!(error.contains("cannot save a snapshot"), "{error}");
        ensure!(!new.exists(), "the failed snapshot takes space");
        node.kill()?;
        fs::write(&new, &saved[..saved.len() / 2])?;
        node.restart()?;
        ensure!(has(node, "first")? && !has(node, "second")? && !new.exists(), "the previous snapshot is not used");
        Ok(())
    });
}

#[test]
fn damaged_file_is_refused_with_its_reason_and_never_overwritten() {
    with_node(&[AT_STOP], |node| {
        let (path, mut damaged) = (node.state_dir().join("snapshot"), Vec::new());
        for reason in ["wrong checksum", "cut short"] {
            run(node, WRITES)?;
            node.terminate()?;
            let mut bytes = fs::read(&path)?;
            let late = bytes.len() - 30;
            if damaged.is_empty() {
                bytes[late] ^= 1
            } else {
                bytes.truncate(late)
            }
            fs::write(&path, &bytes)?;
            damaged.push(bytes);
            node.restart()?;
            ensure!(node.run::<u64>(&["DBSIZE"])? == 0 && has_logged(node, reason)?, "it is not refused: {reason}");
        }
        run(node, "SAVE")?;
        for (number, bytes) in (1..).zip(damaged) {
            ensure!(fs::read(path.with_extension(format!("refused.{number}")))? == bytes, "file {number} has changed");
        }
        Ok(())
    });
}

#[test]
fn keys_of_a_warm_start_reach_a_new_region() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none", AT_STOP]), |lab| {
        operate_regions(&lab.regions[..1], &["remove", "b", "--yes"])?;
        stop_and_start(first(lab))?;
        run(first(lab), WRITES)?;
        let written = run(first(lab), READS)?;
        stop_and_start(first(lab))?;
        operate_regions(&lab.regions[..1], &["add", "b", "--id", &lab.regions[1].id.to_string(), "--yes"])?;
        until("b has all keys", || Ok((run(second(lab), READS)? == written).then_some(())))
    });
}

#[test]
fn linked_node_gets_only_what_its_snapshot_lacks_before_it_serves() {
    const KEYS: usize = 2_000;
    with_lab(&of_one_node(&["--regions=a,b", AT_STOP]), |lab| {
        run(second(lab), WRITES)?;
        run(second(lab), &(0..KEYS).map(|key| format!("SET key{key} 1")).collect::<Vec<_>>().join(";"))?;
        lab.until_caught_up()?;
        lab.wan.partition(&["a"])?;
        run(first(lab), "SET unsent 1")?;
        first(lab).terminate()?;
        run(second(lab), "DEL string; HDEL hash b; INCR counter; SET missed 1; SELECT 1; FLUSHDB")?;
        lab.wan.heal()?;
        first(lab).restart()?;
        ensure!(!has(first(lab), "string")?, "a key that was deleted meanwhile is served");
        ensure!(has(first(lab), "missed")? && has(first(lab), "unsent")?, "a key is missing");
        let received = first(lab).metric("meridian_link_records_total")?;
        ensure!((4.0..50.0).contains(&received), "{received} records have arrived for five changes");
        second(lab).until_result(&["GET", "unsent"], &Some(1))?;
        ensure!(run(first(lab), READS)? == run(second(lab), READS)?, "the regions differ");
        lab.check_no_counted_loss()
    });
}

#[test]
fn start_that_serves_no_client_leaves_the_snapshot_usable() {
    with_lab(&of_one_node(&["--regions=a,b", AT_STOP]), |lab| {
        lab.wan.partition(&["a"])?;
        run(first(lab), "SET unsent 1")?;
        first(lab).terminate()?;
        for end in [Node::terminate, Node::kill] {
            first(lab).launch()?;
            let node = first(lab);
            until("the node waits", || Ok(has_logged(node, "clients wait until")?.then_some(())))?;
            end(node)?;
        }
        lab.wan.heal()?;
        first(lab).restart()?;
        second(lab).until_result(&["GET", "unsent"], &Some(1))
    });
}

#[test]
fn schedule_does_not_replace_a_snapshot_that_has_not_caught_up() {
    with_lab(&of_one_node(&["--regions=a,b", "--node-set=snapshot.interval=1s"]), |lab| {
        lab.wan.partition(&["a"])?;
        run(first(lab), "SET unsent 1")?;
        first(lab).terminate()?;
        let dir = first(lab).state_dir();
        let written = fs::read(dir.join("snapshot"))?;
        // The node waits for longer than the interval.
        first(lab).restart()?;
        ensure!(fs::read(dir.join("snapshot.kept.1"))? == written, "the snapshot of the stop is lost");
        Ok(())
    });
}

#[test]
fn node_that_is_cut_off_serves_its_snapshot_only_if_that_is_accepted() {
    for flags in [&[AT_STOP][..], &[AT_STOP, ACCEPT_LOSS]] {
        with_lab(&of_one_node(&[&["--regions=a,b"], flags].concat()), |lab| {
            run(second(lab), "MSET {1}deleted 1 {1}kept 1")?;
            lab.until_caught_up()?;
            lab.wan.partition(&["a"])?;
            run(second(lab), "DEL {1}deleted")?;
            stop_and_start(first(lab))?;
            let is_accepted = flags.contains(&ACCEPT_LOSS);
            ensure!(has(first(lab), "{1}deleted")? == is_accepted, "the snapshot is used wrongly with {flags:?}");
            ensure!(first(lab).state_dir().join("snapshot.kept.1").exists() != is_accepted, "the file is lost");
            run(first(lab), "SET {1}new 1")?;
            lab.wan.heal()?;
            let all = ["MGET", "{1}deleted", "{1}kept", "{1}new"];
            lab.regions.iter().try_for_each(|region| region.nodes[0].until_result(&all, &[None, Some(1), Some(1)]))
        });
    }
}

/// Runs a test with a node that has no other region. A lab has at least two, so one is removed first.
fn with_node(flags: &[&'static str], test: impl FnOnce(&mut Node) -> Result<()>) {
    with_lab(&of_one_node(&[&["--regions=a,b", "--wan=none"], flags].concat()), |lab| {
        operate_regions(&lab.regions[..1], &["remove", "b", "--yes"])?;
        stop_and_start(first(lab))?;
        test(first(lab))
    });
}

fn first(lab: &mut Lab) -> &mut Node {
    &mut lab.regions[0].nodes[0]
}

fn second(lab: &Lab) -> &Node {
    &lab.regions[1].nodes[0]
}

/// Runs commands, separated by semicolons, on one connection.
fn run(node: &Node, commands: &str) -> Result<Vec<Value>> {
    let mut client = node.connect()?;
    let run = |command: &str| {
        let words: Vec<_> = command.split_whitespace().collect();
        redis::Cmd::new().arg(words).query(&mut client).with_context(|| command.to_owned())
    };
    commands.split(';').map(run).collect()
}

fn has(node: &Node, key: &str) -> Result<bool> {
    node.run(&["EXISTS", key])
}

/// Returns whether the log since the last restart has this text.
fn has_logged(node: &Node, text: &str) -> Result<bool> {
    Ok(fs::read_to_string(node.state_dir().with_extension("restarted.log"))?.contains(text))
}

fn stop_and_start(node: &mut Node) -> Result<()> {
    node.terminate()?;
    node.restart()
}

fn crash_and_start(node: &mut Node) -> Result<()> {
    node.kill()?;
    node.restart()
}
