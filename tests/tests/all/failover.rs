//! A primary that dies or hangs is replaced, and no promised write is lost.
//!
//! The tests lose a primary in three ways, under a continuous load. It is killed, and returns empty. It is stopped for
//! longer than its lease, and returns with all its data, still believing that it is the primary. Or its network is cut
//! in one direction, so that either it does not receive from the other nodes or they do not receive from it, while
//! clients can always reach it. In each case every write that `WAIT 1` acknowledged survives, no value goes back, and
//! the former primary becomes a replica. After a stop, the former primary also returns writes that the new primary had
//! never received.
//!
//! The tests print how long clients were without a primary, but do not assert it. `MERIDIAN_TEST_TRIES` sets how often
//! each case is tried.

use std::{
    env,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    Client, Frozen, Lab, ListedNode, Load, Node, Promise, Region, Written, key_of, members, note, operate, until,
    until_feeds, until_follows, until_members, with_lab, with_machines,
};

const CLUSTER: &[&str] = &["--regions=us-east", "--primaries=2", "--replicas=1"];
const WRITERS: usize = 2;
const KEYS_EACH: usize = 50;
/// How many writes are promised before and after each fault.
const PROMISED: u64 = 300;
/// How long a primary hangs in the longest case: longer than the timeouts of connections between nodes. No node
/// reports when it gives up a connection of the bus, so there is no condition to wait for.
const HUNG_MAX: Duration = Duration::from_secs(10);
/// How long a cut continues after the failover, for the same reason.
const CUT: Duration = Duration::from_secs(3);
/// How many keys the primary has that its replica does not have.
const UNSHIPPED: usize = 200;
const BY_THE_NEW_PRIMARY: &str = "by the heir";
/// How many requests wait in the socket of a primary that hangs.
const LATE: usize = 100;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn writes_acknowledged_by_wait_survive_a_killed_primary() {
    with_lab(CLUSTER, |lab| {
        let region = &mut lab.regions[0];
        for turn in 0..tries()? {
            let (victim, heir) = shard(region, turn % 2)?;
            let load =
                Load::start(&region.addresses(), &format!("kill{turn}"), WRITERS, KEYS_EACH, Promise::Replicated);
            load.until_promised(PROMISED)?;
            let probe = key_of(&victim.member, "probe")?;
            let killed = Instant::now();
            region.nodes[victim.place].kill()?;
            until_accepted(&region.nodes[heir.place], &probe)?;
            let accepted = killed.elapsed();
            until_written(region, &probe, &heir.member.addr)?;
            note(&format!("try {turn}: killed; writes were accepted again after {accepted:?}"));
            let failovers = region.nodes[heir.place].metric("meridian_cluster_failovers_total")?;
            ensure!(failovers >= 1.0, "the failover is not counted");
            // Only the other shard promises writes now: the new primary has no replica, so each WAIT there times out.
            load.until_promised(PROMISED / 10)?;
            region.nodes[victim.place].restart()?;
            let all: &Region = region;
            until_members(&all.nodes[heir.place], "the killed node is a replica", |members| {
                members.iter().any(|member| member.id == victim.member.id && !member.is_primary && !member.has_failed)
            })?;
            until_follows(&all.nodes[victim.place])?;
            let written = ends_well(load, all, (&victim, &heir), turn)?;
            ensure!(written.refused == 0, "{} commands were refused until the client gave up", written.refused);
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn primary_that_hung_for_longer_than_its_lease_refuses_writes() {
    with_lab(CLUSTER, |lab| {
        let region = &lab.regions[0];
        for turn in 0..tries()? {
            let mut lost = LostWrites::begin(region, turn, "hang")?;
            let stopped = Instant::now();
            let frozen = Frozen::freeze(region.nodes[lost.victim.place].pid)?;
            until_accepted(&region.nodes[lost.heir.place], &lost.probe)?;
            let accepted = stopped.elapsed();
            until_written(region, &lost.probe, &lost.heir.member.addr)?;
            note(&format!("try {turn}: stopped; writes were accepted again after {accepted:?}"));
            until_set(region, &lost.late, BY_THE_NEW_PRIMARY)?;
            lost.write_late()?;
            if turn == 0 {
                for node in region.nodes.iter().filter(|node| node.addr != lost.victim.member.addr) {
                    until_members(node, "the hanging primary has failed in the cluster map", |members| {
                        members.iter().any(|member| member.id == lost.victim.member.id && member.has_failed)
                    })?;
                }
                thread::sleep(HUNG_MAX.saturating_sub(stopped.elapsed()));
            }
            drop(frozen);
            let answers = lost.refused()?;
            note(&format!(
                "try {turn}: {} of {LATE} late writes were answered, with {:?}",
                answers.len(),
                answers.first()
            ));
            lost.comes_back(region, turn)?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn primary_that_is_cut_off_one_way_refuses_writes_after_its_lease_ends() {
    with_machines(2, |machines| {
        for turn in 0..tries()?.max(2) {
            let (is_mute, region) = (turn % 2 == 0, &machines.region);
            let what = if is_mute { "its packets are lost" } else { "packets to it are lost" };
            let mut lost = LostWrites::begin(region, turn, "cut")?;
            let victim = [lost.victim.place];
            let others: Vec<_> = (0..region.nodes.len()).filter(|place| !victim.contains(place)).collect();
            let (from, to) = if is_mute { (&victim[..], &others[..]) } else { (&others[..], &victim[..]) };
            let began = Instant::now();
            let cut = machines.cut(from, to)?;
            let heir = &region.nodes[lost.heir.place];
            until_accepted(heir, &lost.probe)?;
            note(&format!("try {turn}: {what}; writes were accepted again after {:?}", began.elapsed()));
            // The isolated node answers CLUSTERDOWN, and a client that knows no other primary would keep asking it. So
            // this goes directly to the new primary.
            heir.run::<()>(&["SET", &lost.late, BY_THE_NEW_PRIMARY])?;
            lost.write_late()?;
            let answered = lost.refused()?.len();
            ensure!(answered == LATE, "{answered} of {LATE} late writes were answered");
            thread::sleep(CUT);
            drop(cut);
            lost.comes_back(region, turn)?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn writes_that_only_the_former_primary_had_return_without_overwriting_newer_ones() {
    with_lab(CLUSTER, |lab| {
        let region = &lab.regions[0];
        let (victim, heir) = shard(region, 0)?;
        let tag = key_of(&victim.member, "tag")?;
        let keys: Vec<_> = (0..UNSHIPPED).map(|index| format!("{{{tag}}}:{index}")).collect();
        let primary = &region.nodes[victim.place];
        until_feeds(primary, &region.nodes[heir.place])?;
        // The replica is stopped first, until the primary has given it up. So the following writes are not in any
        // socket buffer.
        let replica_frozen = Frozen::freeze(region.nodes[heir.place].pid)?;
        until("the primary has no replica", || {
            let text: String = primary.run(&["INFO", "replication"])?;
            Ok((!text.contains("state=online")).then_some(()))
        })?;
        for key in &keys {
            primary.run::<()>(&["SET", key, "unshipped"])?;
        }
        let primary_frozen = Frozen::freeze(primary.pid)?;
        drop(replica_frozen);
        // The new primary does not know these keys, and half of them are written again.
        until_written(region, &tag, &heir.member.addr)?;
        let mut client = Client::new(region.addresses());
        let there = keys.iter().map(|key| client.run::<bool>(key, redis::cmd("EXISTS").arg(key)));
        let there = there.filter(|is_there| matches!(is_there, Ok(true))).count();
        note(&format!("{there} of {UNSHIPPED} keys had reached the new primary anyway"));
        ensure!(there < UNSHIPPED / 2, "the new primary already had most keys, so nothing is tested");
        let (newer, older) = keys.split_at(UNSHIPPED / 2);
        for key in newer {
            client.run::<()>(key, redis::cmd("SET").arg(key).arg("newer"))?;
        }
        drop(primary_frozen);
        until_follows(primary)?;
        for (keys, expected) in [(older, "unshipped"), (newer, "newer")] {
            for key in keys {
                until(&format!("{key} is {expected}"), || {
                    let value: Option<String> = client.run(key, redis::cmd("GET").arg(key))?;
                    ensure!(value.as_deref() == Some(expected), "its value is {value:?}");
                    Ok(Some(()))
                })?;
            }
        }
        until_same_keys(&region.nodes[heir.place], primary)
    });
}

#[test]
fn manual_failover_loses_no_write_and_refuses_no_command() {
    with_lab(CLUSTER, |lab| {
        let lab: &Lab = lab;
        let region = &lab.regions[0];
        // No node dies, so every acknowledged write is promised.
        let load = Load::start(&region.addresses(), "by hand", WRITERS, KEYS_EACH, Promise::Acknowledged);
        for turn in 0..2 * tries()? {
            load.until_promised(PROMISED)?;
            let (former, heir) = shard(region, turn % 2)?;
            operate(lab, &region.nodes[0].name, &["failover", &heir.member.id, "--yes"])?;
            until_follows(&region.nodes[former.place])?;
            until_feeds(&region.nodes[heir.place], &region.nodes[former.place])?;
        }
        load.until_promised(PROMISED)?;
        let written = load.finish()?;
        written.check()?;
        note(&format!("{} promised; {:?}", written.promised(), written.errors));
        ensure!(written.lost == 0, "{} commands had no answer", written.lost);
        meridian_tests::check_redirections_alone(&written.errors)
    });
}

/// A primary that is about to be lost without dying, with a load on the region and a client that stays connected to the
/// primary.
struct LostWrites {
    victim: Seat,
    heir: Seat,
    load: Load,
    /// A key in the slots of the lost primary, to find out which node accepts writes.
    probe: String,
    /// A key in the same slots, which only the new primary may write.
    late: String,
    client: TcpStream,
}

impl LostWrites {
    fn begin(region: &Region, turn: usize, name: &str) -> Result<Self> {
        let (victim, heir) = shard(region, turn % 2)?;
        let load = Load::start(&region.addresses(), &format!("{name}{turn}"), WRITERS, KEYS_EACH, Promise::Replicated);
        load.until_promised(PROMISED)?;
        let [probe, late] = ["probe", "late"].map(|name| key_of(&victim.member, name));
        let (probe, late) = (probe?, late?);
        let mut client = TcpStream::connect(&victim.member.addr)?;
        // The PING makes sure that the primary has accepted the connection.
        say(&mut client, &["PING"])?;
        ensure!(hear(&client, 1)? == ["+PONG"], "the primary does not answer");
        Ok(Self { victim, heir, load, probe, late, client })
    }

    /// Writes to the late key through the old connection, after the new primary has written it.
    fn write_late(&mut self) -> Result<()> {
        (0..LATE).try_for_each(|_| say(&mut self.client, &["SET", &self.late, "by the former primary"]))
    }

    /// Returns the answers to the late writes, and checks that none was accepted.
    fn refused(&self) -> Result<Vec<String>> {
        let answers = hear(&self.client, LATE)?;
        let accepted = answers.iter().filter(|answer| !answer.starts_with('-')).count();
        ensure!(accepted == 0, "{accepted} late writes were accepted: {:?}", answers.first());
        Ok(answers)
    }

    /// Waits until the former primary is a replica, and checks that the new primary's write is still there.
    fn comes_back(self, region: &Region, turn: usize) -> Result<()> {
        let Self { victim, heir, load, late, .. } = self;
        until_follows(&region.nodes[victim.place])?;
        ends_well(load, region, (&victim, &heir), turn)?;
        let value: String = region.client().run(&late, redis::cmd("GET").arg(&late))?;
        ensure!(value == BY_THE_NEW_PRIMARY, "{late} is {value}");
        until_feeds(&region.nodes[heir.place], &region.nodes[victim.place])
    }
}

/// Checks that the load continues, that no promised write is missing, and that both nodes have the same number of keys.
fn ends_well(load: Load, region: &Region, (victim, heir): (&Seat, &Seat), turn: usize) -> Result<Written> {
    load.until_promised(PROMISED)?;
    let written = load.finish()?;
    written.check()?;
    until_same_keys(&region.nodes[heir.place], &region.nodes[victim.place])?;
    let (promised, lost, errors) = (written.promised(), written.lost, &written.errors);
    note(&format!("try {turn}: {promised} promised, {lost} without an answer, {errors:?}"));
    Ok(written)
}

/// A node of a shard: its index in the region, and its entry in the cluster.
struct Seat {
    place: usize,
    member: ListedNode,
}

/// Returns the primary and the replica of a shard.
fn shard(region: &Region, index: usize) -> Result<(Seat, Seat)> {
    let members = members(region)?;
    let seat = |member: &ListedNode| Seat { place: region.place(&member.addr), member: member.clone() };
    let mut primaries: Vec<_> = members.iter().filter(|member| member.is_primary).collect();
    primaries.sort_by_key(|member| member.slots.first().map(|range| *range.start()));
    let primary = primaries[index];
    let replica = members.iter().find(|member| member.follows.as_ref() == Some(&primary.id));
    Ok((seat(primary), seat(replica.context("the shard has no replica")?)))
}

/// Waits until this node accepts a write. No other node is asked: a client that is redirected to a hanging node waits
/// for its own timeout, which would distort the measured time.
fn until_accepted(node: &Node, key: &str) -> Result<()> {
    let mut connection = node.connect()?;
    let mut set = redis::cmd("SET");
    set.arg(key).arg("probe");
    until(&format!("{} accepts a write", node.name), || Ok(Some(set.exec(&mut connection)?)))
}

/// Waits until the region accepts a write, and this node is the one that took it.
fn until_written(region: &Region, key: &str, addr: &str) -> Result<()> {
    let mut client = Client::new(region.addresses());
    until(&format!("{addr} accepts a write"), || {
        client.run::<()>(key, redis::cmd("SET").arg(key).arg("probe"))?;
        ensure!(client.last_node() == addr, "{} accepted it instead", client.last_node());
        Ok(Some(()))
    })
}

fn until_set(region: &Region, key: &str, value: &str) -> Result<()> {
    let mut client = Client::new(region.addresses());
    until(&format!("{key} is written"), || Ok(Some(client.run::<()>(key, redis::cmd("SET").arg(key).arg(value))?)))
}

/// Waits until a replica has as many keys as its primary.
fn until_same_keys(primary: &Node, replica: &Node) -> Result<()> {
    until(&format!("{} has as many keys as {}", replica.name, primary.name), || {
        let [held, wanted] = [replica, primary].map(|node| node.run::<u64>(&["DBSIZE"]));
        let (held, wanted) = (held?, wanted?);
        ensure!(held == wanted, "it has {held} of {wanted} keys");
        Ok(Some(()))
    })
}

/// Sends a command without waiting for the answer.
fn say(stream: &mut TcpStream, words: &[&str]) -> Result<()> {
    let mut text = format!("*{}\r\n", words.len());
    words.iter().for_each(|word| text.push_str(&format!("${}\r\n{word}\r\n", word.len())));
    Ok(stream.write_all(text.as_bytes())?)
}

/// Reads up to `count` one-line answers; fewer if the connection ends.
fn hear(stream: &TcpStream, count: usize) -> Result<Vec<String>> {
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut lines = BufReader::new(stream).lines();
    let answers = (0..count).map_while(|_| match lines.next() {
        Some(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionReset => None,
        other => other,
    });
    Ok(answers.collect::<Result<_, _>>()?)
}

fn tries() -> Result<usize> {
    let given = env::var("MERIDIAN_TEST_TRIES").ok();
    given.map_or(Ok(3), |given| given.parse().context("MERIDIAN_TEST_TRIES is not a number"))
}
