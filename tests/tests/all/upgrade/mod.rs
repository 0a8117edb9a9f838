//! The released version and the new version work together, and the new version continues with the state of the released
//! one.
//!
//! An upgrade replaces one process after another. Until it is finished, one region has nodes of two versions, and
//! regions of different versions are linked. Each test starts a lab of the released version, and replaces processes
//! with those of the new version. If no program of the released version is available, the tests are skipped with a
//! message (`tests/src/releases.rs`).

mod features;
mod flushes;

use std::{collections::BTreeSet, fs, thread};

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    Builds, Lab, ListedNode, Load, Node, Promise, Region, Release, entries, fail_over, members, note, of_one_node,
    read_json, until, until_follows, until_gone, until_same_entries, verify, with_released_lab,
};
use node_protocol::slot::{SLOTS, Slot};
use serde_json::Value;

const WRITERS: usize = 2;
const KEYS_EACH: usize = 50;
/// How many writes are promised before and after each step.
const PROMISED: u64 = 300;
/// Errors after which a cluster client retries or asks another node: redirections, a node that restarts, and a lease
/// that has expired while the region elects a new leader.
const PASSING: [&str; 5] = ["MOVED", "ASK", "TRYAGAIN", "CONNECT", "CLUSTERDOWN"];
/// How many keys of each kind the regions exchange.
const EXCHANGED: usize = 100;
/// How many changes of the cluster map certainly replace the Raft log by a snapshot, which happens after 500.
const CHANGES: usize = 520;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_is_upgraded_one_process_at_a_time_while_linked_to_a_released_one() {
    with_released_lab(Release::Previous, &["--regions=us-east,eu-west"], |lab, builds| {
        let load = start_load(&lab.regions[0]);
        // Replicas first, so that each primary hands over to a node that is already upgraded.
        for place in [2, 3, 0, 1] {
            load.until_promised(PROMISED)?;
            builds.new.roll(lab, 0, place)?;
        }
        load.until_promised(PROMISED)?;
        let _gateway = builds.new.replace_gateway(lab.dir.path(), &mut lab.regions[0].gateways[0])?;
        ends_well(load, lab, builds)?;
        exchange(lab, builds)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn upgraded_nodes_can_be_downgraded_while_others_still_run_the_released_version() {
    with_released_lab(Release::Previous, &["--regions=us-east"], |lab, builds| {
        let load = start_load(&lab.regions[0]);
        // Replaces both nodes of a shard, so that a node of the new version is its primary for a while.
        for (place, build) in [(2, builds.new), (0, builds.new), (0, builds.released), (2, builds.released)] {
            load.until_promised(PROMISED)?;
            build.roll(lab, 0, place)?;
        }
        ends_well(load, lab, builds)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_of_one_node_is_upgraded_and_refilled_by_a_released_one() {
    is_upgraded_and_refilled(Release::Previous);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_of_one_node_is_upgraded_and_refilled_by_one_of_the_first_release() {
    is_upgraded_and_refilled(Release::First);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn upgraded_cluster_is_linked_to_one_of_the_first_release() {
    with_released_lab(Release::First, &["--regions=us-east,eu-west", "--primaries=1"], |lab, builds| {
        let _gateways = builds.new.roll_region(lab, 0)?;
        exchange(lab, builds)
    });
}

fn is_upgraded_and_refilled(release: Release) {
    with_released_lab(release, &of_one_node(&["--regions=us-east,eu-west"]), |lab, builds| {
        let keys = names("before");
        write(&lab.regions[1], &keys)?;
        until_same_entries(&lab.regions, &keys)?;
        builds.new.replace(&mut lab.regions[1].nodes[0])?;
        lab.regions.iter().try_for_each(|region| region.until_linked())?;
        let held = until_same_entries(&lab.regions, &keys).context("the upgraded region must be refilled")?;
        ensure!(held.iter().all(|entry| entry.value.is_some()), "keys were lost in both regions: {held:?}");
        exchange(lab, builds)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn new_version_opens_the_state_directories_of_a_released_cluster() {
    with_released_lab(Release::Previous, &["--regions=us-east"], |lab, builds| {
        let config = lab.dir.path().join("us-east-1.toml");
        let config = config.to_string_lossy();
        builds.released.run(&["cluster", "rebalance", "--weight", "0=50", "--yes", "--config", &config])?;
        fail_over(lab, &lab.regions[0], &lab.regions[0].nodes[2])?;
        until_follows(&lab.regions[0].nodes[0])?;
        change_often(&Vec::from_iter(&lab.regions[0].nodes), 1)?;
        change_region(&lab.regions[0], &["ADD", "sa-east", "9", "127.0.0.1:1"])?;
        let region = &lab.regions[0];
        let before = until("all nodes know the map that has sa-east", || {
            let maps = region.nodes.iter().map(map_of).collect::<Result<Vec<_>>>()?;
            let knows =
                |map: &Map| map.regions.as_ref().is_none_or(|regions| regions.iter().any(|name| name == "sa-east"));
            ensure!(maps.iter().all(|map| map.epoch == maps[0].epoch && knows(map)), "the nodes know {maps:?}");
            Ok(Some(maps))
        })?;
        let layout = layout(&members(region)?);
        ensure!(before[0].epoch > CHANGES as u64, "the map has changed too few times: {before:?}");
        let kept = reopen(&mut lab.regions[0], builds)?;
        for ((node, kept), before) in lab.regions[0].nodes.iter().zip(&kept).zip(&before) {
            let what = format!("{} of {} opens the state of {}", node.name, builds.new, builds.released);
            until(&what, || {
                let now = members(node)?;
                ensure!(self::layout(&now) == layout, "the node knows {now:?} instead of {layout:?}");
                ensure!(!now.iter().any(|member| member.has_failed), "a member has failed: {now:?}");
                let map = map_of(node)?;
                ensure!(map.epoch >= before.epoch && map.regions == before.regions, "{before:?} has become {map:?}");
                Ok(Some(()))
            })?;
            Kept::of(node)?.check_after(kept).context(what)?;
        }
        writes_in_all_slots(&lab.regions[0])
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn node_installs_the_raft_snapshot_of_a_leader_of_the_other_version() {
    with_released_lab(Release::Previous, &["--regions=us-east"], |lab, builds| {
        builds.new.install_at(&lab.regions[0].nodes[3])?;
        returns_behind_the_log(&mut lab.regions[0], 3, 1).context("the leader is of the released version")?;
        [2, 0].into_iter().try_for_each(|place| builds.new.roll(lab, 0, place))?;
        fail_over(lab, &lab.regions[0], &lab.regions[0].nodes[3])?;
        until_follows(&lab.regions[0].nodes[1])?;
        returns_behind_the_log(&mut lab.regions[0], 1, 200).context("the leader is of the new version")?;
        writes_in_all_slots(&lab.regions[0])
    });
}

/// Stops a replica until the other nodes have truncated the entries that it needs. It then has to get their map.
fn returns_behind_the_log(region: &mut Region, place: usize, first_port: usize) -> Result<()> {
    let before = map_of(&region.nodes[place])?.epoch;
    region.nodes[place].terminate()?;
    let others = region.nodes.iter().enumerate().filter(|(other, _)| *other != place).map(|(_, node)| node);
    change_often(&Vec::from_iter(others), first_port)?;
    region.nodes[place].restart()?;
    until("all nodes have the newest map", || {
        let epochs = region.nodes.iter().map(|node| Ok(map_of(node)?.epoch)).collect::<Result<BTreeSet<_>>>()?;
        ensure!(epochs.len() == 1 && epochs.first() > Some(&(before + CHANGES as u64)), "{before}, then {epochs:?}");
        Ok(Some(()))
    })?;
    until_follows(&region.nodes[place])
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn new_version_opens_the_state_directories_of_released_single_nodes() {
    with_released_lab(Release::Previous, &of_one_node(&["--regions=us-east,eu-west,ap-south"]), |lab, builds| {
        let (left, remaining) = (&lab.regions[0], ["eu-west".to_owned(), "sa-east".to_owned()]);
        change_region(left, &["ADD", "sa-east", "9", "127.0.0.1:1"])?;
        change_region(left, &["REMOVE", "ap-south"])?;
        let regions_are = |node: &Node, expected: &[String]| {
            until(&format!("{} knows the regions {expected:?}", node.name), || {
                let regions = linked(node)?;
                ensure!(regions == expected, "the node knows {regions:?}");
                Ok(Some(()))
            })
        };
        regions_are(left, &remaining)?;
        for region in &mut lab.regions {
            let expected = linked(region)?;
            let kept = reopen(region, builds)?;
            let what = format!("{} of {} opens the state of {}", region.name, builds.new, builds.released);
            regions_are(region, &expected).context(what.clone())?;
            Kept::of(region)?.check_after(&kept[0]).context(what)?;
            writes_in_all_slots(region)?;
        }
        Ok(())
    });
}

fn start_load(region: &Region) -> Load {
    // Every primary hands over before it ends, so every acknowledged write is promised.
    Load::start(&region.addresses(), "load", WRITERS, KEYS_EACH, Promise::Acknowledged)
}

/// Checks that the load was served throughout and no acknowledged write is missing, and that programs of both versions
/// can operate the region.
fn ends_well(load: Load, lab: &Lab, builds: Builds) -> Result<()> {
    load.until_promised(PROMISED)?;
    let written = load.finish()?;
    written.check().context("after the last step")?;
    note(&format!("{} promised, {} without an answer, {:?}", written.promised(), written.lost, written.errors));
    ensure!(written.refused == 0, "{} reads and writes were refused until the client gave up", written.refused);
    let others: Vec<_> = written.errors.keys().filter(|code| !PASSING.contains(&code.as_str())).collect();
    ensure!(others.is_empty(), "clients were answered with {others:?}, which are not temporary errors");
    for node in &lab.regions[0].nodes {
        let config = lab.dir.path().join(format!("{}.toml", node.name));
        for build in [builds.released, builds.new] {
            let said = build.run(&["cluster", "status", "--json", "--config", &config.to_string_lossy()])?;
            let status: Value = serde_json::from_str(&said)?;
            ensure!(status["is_covered"] == true, "{build} says {said}");
        }
    }
    Ok(())
}

/// Makes each region write, delete, expire and flush keys, including keys that the other has written, and checks after
/// each step that both regions hold the same data.
fn exchange(lab: &Lab, builds: Builds) -> Result<()> {
    let [a, b] = &lab.regions[..] else { panic!("two regions") };
    for (here, there) in [(a, b), (b, a)] {
        let [kept, deleted, expired] =
            ["kept", "deleted", "expired"].map(|kind| names(&format!("{kind}:{}", here.name)));
        let all = [&kept[..], &deleted[..], &expired[..]].concat();
        write(here, &all)?;
        until_values(lab, &all, true).with_context(|| format!("{} has written", here.name))?;
        let mut client = there.client();
        for (deleted, expired) in deleted.iter().zip(&expired) {
            client.run::<()>(deleted, redis::cmd("DEL").arg(deleted))?;
            client.run::<()>(expired, redis::cmd("PEXPIRE").arg(expired).arg(500))?;
        }
        for key in &kept {
            client.run::<()>(key, redis::cmd("APPEND").arg(key).arg("and more"))?;
            client.run::<()>(key, redis::cmd("EXPIRE").arg(key).arg(3_600))?;
        }
        until_values(lab, &[&deleted[..], &expired[..]].concat(), false)
            .with_context(|| format!("{} has deleted and expired what {} wrote", there.name, here.name))?;
        until_values(lab, &kept, true)
            .with_context(|| format!("{} has changed what {} wrote", there.name, here.name))?;
    }
    agree(lab, builds)?;
    for (here, there) in [(a, b), (b, a)] {
        let before = names(&format!("before the flush:{}", there.name));
        write(there, &before)?;
        until_values(lab, &before, true).with_context(|| format!("{} has written before the flush", there.name))?;
        for node in &here.nodes {
            if node.run::<String>(&["INFO", "replication"])?.contains("role:master") {
                node.run::<()>(&["FLUSHALL"])?;
            }
        }
        until_values(lab, &before, false).with_context(|| format!("{} was flushed", here.name))?;
        let after = names(&format!("after the flush:{}", there.name));
        write(there, &after)?;
        until_values(lab, &after, true).with_context(|| format!("{} has written after the flush", there.name))?;
    }
    agree(lab, builds)
}

/// Checks that `meridian region verify` finds no difference, with the program of either version.
fn agree(lab: &Lab, builds: Builds) -> Result<()> {
    let said = verify(&lab.regions, &[])?;
    ensure!(said.verified()?.agree, "{} finds {said:?}", builds.new);
    let nodes: Vec<_> = lab.regions.iter().map(|region| region.addr.as_str()).collect();
    builds.released.run(&["region", "verify", "--nodes", &nodes.join(",")]).map(drop)
}

/// Waits until both regions have the same entries for these keys, with a value at each key or at none.
fn until_values(lab: &Lab, keys: &[String], are_there: bool) -> Result<()> {
    let what = if are_there { "all have values" } else { "none has a value" };
    until(&format!("{what} in both regions, from {} on", keys[0]), || {
        for region in &lab.regions {
            let held = entries(region, keys)?;
            let wrong = keys.iter().zip(&held).find(|(_, entry)| entry.value.is_some() != are_there);
            ensure!(wrong.is_none(), "{} has {wrong:?}", region.name);
        }
        Ok(Some(()))
    })?;
    until_same_entries(&lab.regions, keys).map(drop)
}

fn names(kind: &str) -> Vec<String> {
    (0..EXCHANGED).map(|number| format!("{kind}:{number}")).collect()
}

fn write(region: &Region, keys: &[String]) -> Result<()> {
    let mut client = region.client();
    keys.iter().try_for_each(|key| Ok(client.run(key, redis::cmd("SET").arg(key).arg(&region.name))?))
}

/// Changes the map so many times that each node writes a snapshot of it and truncates its log. The changes name
/// ports from `first` on.
fn change_often(nodes: &[&Node], first: usize) -> Result<()> {
    let change = |(index, node): (usize, &Node)| -> Result<()> {
        let (name, id) = (format!("region-{index}"), (20 + index).to_string());
        let mut ports = (first..).take(CHANGES.div_ceil(nodes.len()));
        ports.try_for_each(|port| change_region(node, &["ADD", &name, &id, &format!("127.0.0.1:{port}")]))
    };
    thread::scope(|scope| {
        let changing: Vec<_> =
            nodes.iter().copied().enumerate().map(|node| scope.spawn(move || change(node))).collect();
        changing.into_iter().try_for_each(|thread| thread.join().expect("a change does not panic"))
    })
}

/// Adds or removes a region. The node refuses this while an earlier change is in progress, so it is repeated.
fn change_region(node: &Node, words: &[&str]) -> Result<()> {
    let words = [&["REGION"], words].concat();
    until(&format!("{} accepts {words:?}", node.name), || node.run::<()>(&words).map(Some))
}

/// Ends all nodes of a region and starts them as the new version. Returns what the released version left in each state
/// directory.
fn reopen(region: &mut Region, builds: Builds) -> Result<Vec<Kept>> {
    let pids: Vec<_> = region.nodes.iter().map(|node| node.pid).collect();
    pids.iter().try_for_each(|&pid| meridian_tests::terminate(pid))?;
    pids.into_iter().try_for_each(until_gone)?;
    let kept = region.nodes.iter().map(Kept::of).collect::<Result<Vec<_>>>()?;
    for node in &mut region.nodes {
        builds.new.install_at(node)?;
        node.launch()?;
    }
    for node in &region.nodes {
        until(&format!("{} serves as {}", node.name, builds.new), || node.run::<()>(&["PING"]).map(Some))?;
    }
    Ok(kept)
}

/// The contents of a state directory.
#[derive(Debug)]
struct Kept {
    /// `None` in a region of one node.
    node_id: Option<String>,
    run: Option<u64>,
    /// The clock mark, which no stamp has passed.
    mark: u64,
    incarnation: u64,
}

impl Kept {
    fn of(node: &Node) -> Result<Self> {
        let folder = node.state_dir();
        let read = |name: &str| fs::read_to_string(folder.join(name)).map(|text| text.trim().to_owned());
        let state = read("state").with_context(|| format!("{} has no state", node.name))?;
        let words: Vec<_> = state.split(' ').collect();
        let ["meridian-clock", _, mark, incarnation, ..] = words[..] else {
            anyhow::bail!("{state:?} is not a valid state")
        };
        let run = read("run").ok().map(|run| run.parse()).transpose()?;
        Ok(Self {
            node_id: read("node-id").ok(),
            run,
            mark: u64::from_str_radix(mark, 16)?,
            incarnation: incarnation.parse()?,
        })
    }

    /// Checks that this is the state after exactly one more start.
    fn check_after(&self, before: &Self) -> Result<()> {
        let is_next = self.node_id == before.node_id
            && self.run == before.run.map(|run| run + 1)
            && self.mark >= before.mark
            && self.incarnation == before.incarnation + 1;
        ensure!(
            is_next,
            "expected the same id, the next run, a mark no lower and the next incarnation: {before:?}, then {self:?}"
        );
        Ok(())
    }
}

/// What a node knows of the cluster map, apart from the nodes.
#[derive(Debug)]
struct Map {
    epoch: u64,
    /// The names of the other regions; `None` at a replica, which does not report them.
    regions: Option<Vec<String>>,
}

fn map_of(node: &Node) -> Result<Map> {
    let status: Value = read_json(&format!("http://{}/status", node.admin))?;
    let epoch = status["cluster"]["epoch"].as_u64().with_context(|| format!("no epoch in {status}"))?;
    let regions = (status["cluster"]["role"] == "primary").then(|| linked(node)).transpose()?;
    Ok(Map { epoch, regions })
}

/// Returns the regions that have a link to this node, sorted.
fn linked(node: &Node) -> Result<Vec<String>> {
    let mut regions: Vec<_> = node.status()?.links.incoming.into_iter().map(|link| link.from).collect();
    regions.sort_unstable();
    Ok(regions)
}

/// Returns the members without their health.
fn layout(members: &[ListedNode]) -> Vec<ListedNode> {
    members.iter().map(|member| ListedNode { has_failed: false, ..member.clone() }).collect()
}

/// Writes one key in every slot, at the node that owns it.
fn writes_in_all_slots(region: &Region) -> Result<()> {
    let mut missing: BTreeSet<_> = Slot::all().collect();
    let keys = (0_u32..).map(|number| number.to_string()).filter(|key| missing.remove(&Slot::of(key.as_bytes())));
    let keys: Vec<_> = keys.take(usize::from(SLOTS)).collect();
    until(&format!("{} accepts writes in all slots", region.name), || {
        let mut client = region.client();
        keys.iter().try_for_each(|key| client.run::<()>(key, redis::cmd("SET").arg(key).arg("again")))?;
        Ok(Some(()))
    })
}
