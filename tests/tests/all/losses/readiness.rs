//! A node is ready only with its data, and a primary does not end before a replica has it.

use std::{fs, os::unix::net::UnixDatagram, path::Path};

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    DEADLINE, Frozen, Node, Region, fail_over, members, of_one_node, set, until, until_gone, with_lab,
};

const CLUSTER: &[&str] = &["--regions=us-east", "--primaries=1", "--replicas=2"];
const KEYS: u64 = 50_000;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn restarted_replica_is_ready_only_with_its_data() {
    with_lab(CLUSTER, |lab| {
        let region = &mut lab.regions[0];
        fill(region)?;
        region.nodes[2].kill()?;
        let frozen = [Frozen::freeze(region.nodes[0].pid)?, Frozen::freeze(region.nodes[1].pid)?];
        let manager = Manager::start(lab.dir.path(), &mut region.nodes[2])?;
        let said = manager.next()?;
        ensure!(!said.contains("READY=1"), "a replica that cannot reach its primary says {said:?}");
        drop(frozen);
        manager.until_ready(&region.nodes[2], KEYS)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn replica_without_a_copy_from_its_new_primary_says_so_and_refuses_reads() {
    // With this lease the new primary is not replaced while it hangs.
    with_lab(&[CLUSTER, &["--node-set=cluster.lease=30s"]].concat(), |lab| {
        let region = &lab.regions[0];
        let [former, heir, replica] = &region.nodes[..] else { unreachable!("the lab has three nodes") };
        let read = || -> Result<(String,)> {
            Ok(redis::pipe().cmd("READONLY").ignore().get("key").query(&mut replica.connect()?)?)
        };
        let role = || replica.run::<(String, String, u16, String, u64)>(&["ROLE"]);
        former.run::<()>(&["SET", "key", "old"])?;
        until("the replica has the key", || read().map(Some))?;
        let away = Frozen::freeze(replica.pid)?;
        fail_over(lab, region, heir)?;
        until("the heir takes a write", || heir.run::<()>(&["SET", "key", "new"]).map(Some))?;
        let hung = Frozen::freeze(heir.pid)?;
        drop(away);
        until("the replica says that it has no copy", || {
            let (_, _, port, state, _) = role()?;
            ensure!(heir.addr.ends_with(&format!(":{port}")) && state == "sync", "ROLE has {port} and {state}");
            Ok(Some(()))
        })?;
        let refusal = read().err().context("the old value is served")?;
        ensure!(refusal.to_string().to_uppercase().contains("LOADING"), "{refusal}");
        let info: String = replica.run(&["INFO", "replication"])?;
        ensure!(info.contains("master_link_status:down") && info.contains("master_sync_in_progress:1"), "{info}");
        // Clients still find the other nodes.
        ensure!(members(replica)?.len() == region.nodes.len());
        drop(hung);
        let (value,) = until("the replica serves", || read().map(Some))?;
        ensure!(value == "new" && role()?.3 == "connected", "it serves {value} as {:?}", role()?);
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn replica_without_its_data_refuses_reads_instead_of_finding_nothing() {
    // With this lease the primary is not replaced while it hangs.
    with_lab(&[CLUSTER, &["--node-set=cluster.lease=10s"]].concat(), |lab| {
        let region = &mut lab.regions[0];
        fill(region)?;
        region.nodes[2].kill()?;
        // Nothing is copied until the first refusal was seen.
        let mut frozen = Some(Frozen::freeze(region.nodes[0].pid)?);
        region.nodes[2].launch()?;
        let mut read = redis::pipe();
        read.cmd("READONLY").ignore();
        (0..KEYS).step_by(1_000).for_each(|key| _ = read.get(key));
        let values: Vec<Option<String>> = until("the replica answers reads", || {
            let values = read.query(&mut region.nodes[2].connect()?);
            if values.as_ref().is_err_and(|error| error.to_string().to_uppercase().contains("LOADING")) {
                frozen = None;
            }
            Ok(Some(values?))
        })?;
        ensure!(values.iter().all(Option::is_some), "keys that exist were not found: {values:?}");
        ensure!(frozen.is_none(), "no read was refused with LOADING");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn rolling_restart_keeps_all_keys() {
    with_lab(CLUSTER, |lab| {
        fill(&lab.regions[0])?;
        for place in [1, 2, 0] {
            let node = &mut lab.regions[0].nodes[place];
            node.terminate()?;
            Manager::start(lab.dir.path(), node)?.until_ready(node, KEYS)?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn rolling_restart_of_single_nodes_keeps_all_keys() {
    with_lab(&of_one_node(&["--regions=us-east,eu-west"]), |lab| {
        set(&lab.regions[0], (0..KEYS).map(|key| (key.to_string(), "value")))?;
        for region in lab.regions.iter_mut().rev() {
            region.terminate()?;
            Manager::start(lab.dir.path(), region)?.until_ready(region, KEYS)?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn primary_that_is_told_to_end_waits_for_a_replica_that_is_copying() {
    with_lab(CLUSTER, |lab| {
        let region = &mut lab.regions[0];
        fill(region)?;
        region.nodes[1..].iter_mut().try_for_each(Node::kill)?;
        region.nodes[1].launch()?;
        until("the replica runs", || Ok(std::net::TcpStream::connect(&region.nodes[1].addr).ok()))?;
        meridian_tests::terminate(region.pid)?;
        until_gone(region.pid)?;
        let keys = region.nodes[1].status()?.keys;
        ensure!(keys == KEYS, "the primary has ended when its replica had {keys} keys");
        Ok(())
    });
}

#[test]
fn new_node_counts_as_started_while_it_waits_to_be_added() {
    with_lab(&["--regions=us-east", "--primaries=1", "--replicas=1"], |lab| {
        let (mut node, _) = lab.start_new_node(0, "new")?;
        node.terminate()?;
        node.forget_state()?;
        Manager::start(lab.dir.path(), &mut node)?.until_ready(&node, 0)?;
        // Also if it is restarted before that.
        node.terminate()?;
        Manager::start(lab.dir.path(), &mut node)?.until_ready(&node, 0)
    });
}

/// Writes all keys, and waits until the replicas have them.
fn fill(region: &Region) -> Result<()> {
    set(region, (0..KEYS).map(|key| (key.to_string(), "value")))?;
    region.run(&["WAIT", &(region.nodes.len() - 1).to_string(), "0"])
}

/// The socket of a service manager.
struct Manager(UnixDatagram);

impl Manager {
    /// Starts a node as systemd does.
    fn start(dir: &Path, node: &mut Node) -> Result<Self> {
        let (path, file) = (dir.join("notify"), dir.join(format!("{}.cmd", node.name)));
        if path.exists() {
            fs::remove_file(&path)?;
        }
        let socket = UnixDatagram::bind(&path)?;
        socket.set_read_timeout(Some(DEADLINE))?;
        let command = fs::read_to_string(&file)?;
        fs::write(&file, format!("env NOTIFY_SOCKET={} {command}", path.display()))?;
        node.launch()?;
        fs::write(&file, command)?;
        Ok(Self(socket))
    }

    fn next(&self) -> Result<String> {
        let mut said = [0; 1_024];
        let length = self.0.recv(&mut said).context("the node sends no notification")?;
        Ok(String::from_utf8_lossy(&said[..length]).into_owned())
    }

    /// Waits until the node says that it is ready, and checks that it has this many keys then.
    fn until_ready(&self, node: &Node, keys: u64) -> Result<()> {
        while !self.next()?.contains("READY=1") {}
        let held = node.status()?.keys;
        ensure!(held == keys, "{} is ready with {held} of {keys} keys", node.name);
        Ok(())
    }
}
