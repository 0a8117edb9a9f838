//! A Redis cluster of two shards with a replica each, and its faults.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{LoneNode, until};
use redis::{Connection, InfoDict, cmd};
use sim_wan::free_address;

/// Redis has given up a manual failover by then.
const FAILOVER_MAX: Duration = Duration::from_secs(6);
/// A replica of Redis holds one election in four times this, also on request. With the default of 15 s, that is as long
/// as a test waits.
const NODE_TIMEOUT_MS: &str = "4000";

pub(super) struct RedisCluster(Vec<LoneNode>);

impl RedisCluster {
    pub(super) fn start() -> Result<Self> {
        let start = |_| {
            let bus = free_address()?.port().to_string();
            let flags = ["--cluster-enabled", "yes", "--cluster-port", &bus, "--cluster-node-timeout", NODE_TIMEOUT_MS];
            let node = LoneNode::peer_with(&flags)?;
            node.connect().map(|_| (node, bus))
        };
        let (nodes, buses): (Vec<_>, Vec<_>) = (0..4).map(start).collect::<Result<_>>()?;
        let mut servers = nodes.iter().map(LoneNode::connect).collect::<Result<Vec<_>>>()?;
        for (shard, slots) in [[0, 8_191], [8_192, 16_383]].iter().enumerate() {
            cluster("ADDSLOTSRANGE").arg(slots).exec(&mut servers[shard])?;
        }
        for (epoch, server) in (1..).zip(&mut servers) {
            cluster("SET-CONFIG-EPOCH").arg(epoch).exec(server)?;
        }
        // No node meets itself: its own late greeting could make it a primary again after it has begun to follow.
        for (index, (node, bus)) in nodes.iter().zip(buses).enumerate() {
            let meet = |server: &mut Connection| cluster("MEET").arg("127.0.0.1").arg(node.port).arg(&bus).exec(server);
            servers[..index].iter_mut().try_for_each(meet)?;
        }
        for shard in 0..2 {
            let primary: String = cluster("MYID").query(&mut servers[shard])?;
            until("a replica follows", || Ok(Some(cluster("REPLICATE").arg(&primary).exec(&mut servers[shard + 2])?)))?;
        }
        let cluster = Self(nodes);
        cluster.until_settled()?;
        Ok(cluster)
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.0[0].port)
    }

    pub(super) fn primaries(&self) -> Result<Vec<Connection>> {
        self.with_role("master")
    }

    /// Moves slots, replaces a primary or ends all connections, depending on the round.
    pub(super) fn disturb(&self, round: usize) -> Result<()> {
        match round % 3 {
            0 => {
                let id = |mut primary| Ok(cluster("MYID").query::<String>(&mut primary)?);
                let mut ids = self.primaries()?.into_iter().map(id).collect::<Result<Vec<_>>>()?;
                ids.rotate_left(round % 2);
                let mut command = Command::new("redis-cli");
                command.args(["--cluster", "reshard", &self.address(), "--cluster-slots", "100", "--cluster-yes"]);
                let output = command.args(["--cluster-from", &ids[0], "--cluster-to", &ids[1]]).output()?;
                ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
            }
            1 => {
                let heir = &mut self.with_role("slave")?[round % 2];
                let mut asked: Option<Instant> = None;
                until("a replica takes over", || {
                    if role(heir)? == "master" {
                        return Ok(Some(()));
                    }
                    if asked.is_none_or(|asked| asked.elapsed() > FAILOVER_MAX) {
                        asked = Some(Instant::now());
                        cluster("FAILOVER").exec(heir)?;
                    }
                    Ok(None)
                })
                .with_context(|| self.views())?;
            }
            _ => {
                for (node, kind) in self.0.iter().flat_map(|node| [(node, "replica"), (node, "normal")]) {
                    cmd("CLIENT").arg(&["KILL", "TYPE", kind]).exec(&mut node.connect()?)?;
                }
            }
        }
        self.until_settled()
    }

    /// Waits until all nodes agree on the slots, and both replicas follow.
    fn until_settled(&self) -> Result<()> {
        until("the Redis cluster has settled", || {
            let mut views = Vec::new();
            for node in &self.0 {
                let server = &mut node.connect()?;
                ensure!(cluster("INFO").query::<String>(server)?.contains("cluster_state:ok"));
                ensure!(!cmd("INFO").arg("replication").query::<String>(server)?.contains("link_status:down"));
                views.push(cluster("SLOTS").query::<Vec<Vec<redis::Value>>>(server)?);
            }
            views.iter_mut().flatten().for_each(|range| range.truncate(3));
            Ok((views.iter().all(|view| *view == views[0]) && self.primaries()?.len() == 2).then_some(()))
        })
    }

    /// Returns what each node knows of the cluster.
    fn views(&self) -> String {
        let view = |node: &LoneNode| anyhow::Ok(cluster("NODES").query::<String>(&mut node.connect()?)?);
        self.0.iter().map(|node| view(node).unwrap_or_else(|error| error.to_string())).collect::<Vec<_>>().join("\n")
    }

    fn with_role(&self, wanted: &str) -> Result<Vec<Connection>> {
        let mut servers = self.0.iter().map(LoneNode::connect).collect::<Result<Vec<_>>>()?;
        servers.retain_mut(|server| role(server).is_ok_and(|role| role == wanted));
        Ok(servers)
    }
}

fn role(server: &mut Connection) -> Result<String> {
    Ok(cmd("INFO").arg("replication").query::<InfoDict>(server)?.get("role").unwrap_or_default())
}

fn cluster(subcommand: &str) -> redis::Cmd {
    cmd("CLUSTER").arg(subcommand).clone()
}
