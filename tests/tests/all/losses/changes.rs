//! What a transaction or a script changes in a slot is seen whole: in other regions, on replicas, after a cut and after
//! a promotion, while the receiver follows and while it catches up.

use std::time::Duration;

use anyhow::{Result, ensure};
use meridian_tests::{Frozen, Lab, Node, meanwhile, of_one_node, until, until_members, with_lab};
use redis::{Connection, Pipeline, cmd};

const ACCOUNTS: usize = 10;
const BALANCE: i64 = 1_000;
/// How many transfers are sent at once, half of them by a script.
const TRANSFERS: usize = 1_000;
/// How many different states of the accounts a reader has to see.
const STATES: usize = 300;
const TRANSFER: &str = "redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])";
/// How many pairs of keys one change each writes.
const PAIRS: usize = 50;
const REGIONS: [&str; 2] = ["--regions=a,b", "--wan=none"];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn transfers_keep_their_sum_in_another_region() {
    with_lab(&of_one_node(&REGIONS), |lab| keep_their_sum(&lab.regions[0], &lab.regions[1]));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn transfers_keep_their_sum_on_a_replica() {
    with_lab(&["--regions=a", "--primaries=1"], |lab| keep_their_sum(&lab.regions[0], &lab.regions[0].nodes[1]));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn transfers_keep_their_sum_on_a_replica_in_another_region() {
    with_lab(&[&REGIONS[..], &["--primaries=1"]].concat(), |lab| {
        keep_their_sum(&lab.regions[0], &lab.regions[1].nodes[1])
    });
}

#[test]
fn cut_leaves_no_half_of_a_change_that_was_partly_overwritten() {
    with_lab(&of_one_node(&REGIONS), |lab| catches_up_until_a_cut(lab));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn cut_leaves_no_half_of_a_change_in_a_slot_that_is_scanned() {
    // The log is too short for the writes that the link misses.
    with_lab(&of_one_node(&[&REGIONS[..], &["--node-set=memory.log_records=1024"]].concat()), |lab| {
        catches_up_until_a_cut(lab)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn promoted_replica_has_no_half_of_a_change_that_was_partly_overwritten() {
    // With one stripe, the feed sends the writes of all slots in their order. Slow gossip overlooks a short stop.
    // The lease outlasts that stop, even if the replica leads the region.
    let settings =
        ["--node-set=memory.stripes=1", "--node-set=cluster.gossip_every=500ms", "--node-set=cluster.lease=8s"];
    with_lab(&[&["--regions=a", "--primaries=1"], &settings[..]].concat(), |lab| {
        let [primary, replica] = &mut lab.regions[0].nodes[..] else { panic!("two nodes") };
        let (mut writer, mut reader) = (primary.connect()?, reader_at(replica)?);
        write_pairs(&mut redis::pipe(), "old").exec(&mut writer)?;
        until("the replica has the old values", || Ok((count(&mut reader, "old")? == PAIRS).then_some(())))?;
        // The feed waits for the replica within the first large values, and finds the change when it is overwritten.
        let large = |pipeline: &mut Pipeline, name: &str, count: usize| {
            (0..count).for_each(|number| _ = pipeline.setrange(format!("{name}:{number}"), 1 << 20, "large"));
        };
        let mut pipeline = redis::pipe();
        large(&mut pipeline, "before", 48);
        write_pairs(&mut pipeline, "new");
        large(&mut pipeline, "between", 32);
        let frozen = Frozen::freeze(replica.pid)?;
        overwrite_halves(&mut pipeline).exec(&mut writer)?;
        drop(frozen);
        let first = until_any_is_new(&mut reader)?;
        primary.kill()?;
        until_members(replica, "the replica has taken over", |members| {
            members.iter().any(|member| member.is_primary && member.addr == replica.addr)
        })?;
        check_whole(&until("the new primary serves", || pairs(&mut reader).map(Some))?)?;
        check_whole(&first)
    });
}

/// Moves amounts between the accounts of one slot, and adds them up at another node.
fn keep_their_sum(origin: &Node, copy: &Node) -> Result<()> {
    let accounts: Vec<_> = (0..ACCOUNTS).map(|number| format!("{{bank}}{number}")).collect();
    let (mut writer, mut reader) = (origin.connect()?, reader_at(copy)?);
    cmd("MSET").arg(accounts.iter().map(|account| (account, BALANCE)).collect::<Vec<_>>()).exec(&mut writer)?;
    let mut read = || anyhow::Ok(cmd("MGET").arg(&accounts).query::<Vec<i64>>(&mut reader)?);
    let mut last = until("the accounts are there", || read().map(Some))?;
    let mut amount = 0;
    let transfer = || {
        let mut pipeline = redis::pipe();
        for number in 0..TRANSFERS {
            amount += 1;
            let (from, to) = (&accounts[number % ACCOUNTS], &accounts[(number * 3 + number / 7 + 1) % ACCOUNTS]);
            if number % 2 == 0 {
                pipeline.cmd("MULTI").decr(from, amount).incr(to, amount).cmd("EXEC");
            } else {
                pipeline.cmd("EVAL").arg((TRANSFER, 2, from, to, amount));
            }
        }
        Ok(pipeline.exec(&mut writer)?)
    };
    let (mut states, mut wrong) = (0, Vec::new());
    meanwhile(Duration::from_millis(1), transfer, || {
        until("the reader has seen enough states", || {
            for _ in 0..100 {
                let balances = read()?;
                states += usize::from(balances != last);
                if balances.iter().sum::<i64>() != BALANCE * ACCOUNTS as i64 {
                    wrong.push(balances.clone());
                }
                last = balances;
            }
            Ok((states >= STATES).then_some(()))
        })
    })?;
    ensure!(wrong.is_empty(), "{} reads had a wrong sum, such as {:?}", wrong.len(), wrong[0]);
    Ok(())
}

/// Lets a slow link catch up on changes that were partly overwritten, and cuts it when the first one shows.
fn catches_up_until_a_cut(lab: &Lab) -> Result<()> {
    let [a, b] = &lab.regions[..] else { panic!("two regions") };
    let (mut writer, mut reader) = (a.connect()?, b.connect()?);
    write_pairs(&mut redis::pipe(), "old").exec(&mut writer)?;
    lab.until_caught_up()?;
    a.run::<()>(&["REGION", "PAUSE", "b"])?;
    until("the link is down", || Ok((!a.status()?.links.out[0].up).then_some(())))?;
    let mut pipeline = redis::pipe();
    write_pairs(&mut pipeline, "new");
    for number in 0..64 {
        let incompressible: Vec<u8> = (0..4_096).map(|_| rand::random()).collect();
        pipeline.set(format!("{{t}}other:{number}"), incompressible);
    }
    (0..2_000).for_each(|_| _ = pipeline.incr("{t}counter", 1));
    overwrite_halves(&mut pipeline).exec(&mut writer)?;
    lab.wan.change("a", "b", &serde_json::json!({ "rate_mbit": 2 }))?;
    a.run::<()>(&["REGION", "RESUME", "b"])?;
    let first = until_any_is_new(&mut reader)?;
    lab.wan.partition(&["b"])?;
    check_whole(&pairs(&mut reader)?)?;
    check_whole(&first)?;
    lab.wan.heal()?;
    until("all changes have arrived", || Ok((count(&mut reader, "new")? == PAIRS).then_some(())))
}

/// Sets both keys of each pair to this value, with one transaction for each pair.
fn write_pairs<'p>(pipeline: &'p mut Pipeline, value: &str) -> &'p mut Pipeline {
    (0..PAIRS)
        .map(pair)
        .fold(pipeline, |pipeline, [a, b]| pipeline.cmd("MULTI").set(a, value).set(b, value).cmd("EXEC"))
}

fn overwrite_halves(pipeline: &mut Pipeline) -> &mut Pipeline {
    (0..PAIRS).map(pair).fold(pipeline, |pipeline, [_, b]| pipeline.set(b, "newer"))
}

fn pair(number: usize) -> [String; 2] {
    ["a", "b"].map(|half| format!("{{t}}{half}:{number}"))
}

/// Reads all pairs in one command.
fn pairs(reader: &mut Connection) -> Result<Vec<(String, String)>> {
    Ok(cmd("MGET").arg((0..PAIRS).flat_map(pair).collect::<Vec<_>>()).query(reader)?)
}

/// Returns how many pairs have this value in their first key.
fn count(reader: &mut Connection, value: &str) -> Result<usize> {
    Ok(pairs(reader)?.iter().filter(|(a, _)| a == value).count())
}

fn until_any_is_new(reader: &mut Connection) -> Result<Vec<(String, String)>> {
    until("a change shows", || {
        let pairs = pairs(reader)?;
        Ok(pairs.iter().any(|(a, b)| a != "old" || b != "old").then_some(pairs))
    })
}

fn check_whole(pairs: &[(String, String)]) -> Result<()> {
    let halves: Vec<_> = pairs.iter().filter(|(a, b)| (a == "old") != (b == "old")).collect();
    ensure!(halves.is_empty(), "{} changes show in part, such as {:?}", halves.len(), halves[0]);
    Ok(())
}

fn reader_at(node: &Node) -> Result<Connection> {
    let mut connection = node.connect()?;
    if node.role == "replica" {
        cmd("READONLY").exec(&mut connection)?;
    }
    Ok(connection)
}
