//! A region of whole nodes in the process of a test, over real sockets.

use std::{
    net::SocketAddr,
    path::Path,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use bus::Bus;
use clock::{RegionId, Time};
use config::{Listen, NodeConfig};
use node_cluster::{
    ClusterMap, FoundShard, Id, MapCommand, NodeId,
    control::{Introduction, Request, Response},
};
use node_protocol::slot::{Slot, SlotRange};
use redis::Connection;
use sim_wan::free_address;

use crate::node::Node;

const PATIENCE: Duration = Duration::from_secs(30);

pub(super) struct TestNode {
    node: Option<Node>,
    _dir: tempfile::TempDir,
    redis: SocketAddr,
    bus: SocketAddr,
    pub(super) id: NodeId,
}

pub(super) struct Region {
    pub(super) members: Vec<TestNode>,
}

fn start(dir: &Path, redis: SocketAddr, bus: SocketAddr) -> (Node, SocketAddr) {
    let mut config = NodeConfig::default();
    config.node.listen = Listen::At(redis);
    config.node.admin = Listen::Off;
    config.node.dir = Some(dir.to_owned());
    config.node.workers = Some(1);
    config.cluster.listen = Listen::At(bus);
    config.cluster.proxy = Listen::At(([127, 0, 0, 1], 0).into());
    config.memory.stripes = Some(8);
    let node = Node::start(config, None).expect("a node starts on free ports");
    let redis = node.addresses().redis.expect("the node listens for clients");
    (node, redis)
}

/// Sends a request to a node on its bus.
fn ask(bus: SocketAddr, request: Request) -> Result<Response, String> {
    let (answer, answered) = mpsc::channel();
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let response = runtime.block_on(async {
            let bus_end = Bus::new(None);
            let response = bus_end.peer(bus.to_string()).ask(&request, Duration::from_secs(5)).await;
            bus_end.shutdown().await;
            response
        });
        answer.send(response.map_err(|error| error.to_string())).unwrap();
    });
    answered.recv().unwrap()
}

fn introduce(bus: SocketAddr) -> Introduction {
    until("the node introduces itself", || match ask(bus, Request::Introduce) {
        Ok(Response::Introduction(introduction)) => Ok(introduction),
        other => Err(format!("{other:?}")),
    })
}

pub(super) fn until<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(found) => return found,
            Err(why) if began.elapsed() > PATIENCE => panic!("timed out waiting for this: {what}; {why}"),
            Err(_) => thread::sleep(Duration::from_millis(10)),
        }
    }
}

impl Region {
    /// Starts a region with this number of shards, and this number of replicas for each.
    pub(super) fn found(shards: u16, replicas: u16) -> Self {
        let members = (0..shards * (1 + replicas)).map(|_| {
            let dir = tempfile::tempdir().unwrap();
            let bus = free_address().unwrap();
            let (node, redis) = start(dir.path(), free_address().unwrap(), bus);
            let id = introduce(bus).node.id;
            TestNode { node: Some(node), _dir: dir, redis, bus, id }
        });
        let region = Self { members: members.collect() };
        let width = 16_384 / shards;
        let of_shard = |shard: u16| {
            let first = usize::from(shard * (1 + replicas));
            let nodes = &region.members[first..first + usize::from(1 + replicas)];
            let end = if shard + 1 == shards { 16_384 } else { (shard + 1) * width };
            FoundShard {
                label: Id::from_bytes([shard as u8; 20]),
                nodes: nodes.iter().map(|member| introduce(member.bus).node).collect(),
                slots: SlotRange::new(shard * width..end).unwrap().iter().collect(),
                weight: 100,
            }
        };
        let found = MapCommand::Found {
            region: RegionId::MIN,
            shards: (0..shards).map(of_shard).collect(),
            at: Time::from_unix_ms(1_700_000_000_000),
        };
        region.change(&found);
        region
    }

    pub(super) fn change(&self, command: &MapCommand) {
        until("the map changes", || match ask(self.members[0].bus, Request::Change(command.clone())) {
            Ok(Response::Done) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }

    pub(super) fn map(&self) -> ClusterMap {
        until("a node knows the map", || {
            let member = self.members.iter().find(|member| member.node.is_some()).unwrap();
            match ask(member.bus, Request::Map) {
                Ok(Response::Map(map)) => Ok(*map),
                other => Err(format!("{other:?}")),
            }
        })
    }

    fn member(&self, id: NodeId) -> &TestNode {
        self.members.iter().find(|member| member.id == id).unwrap()
    }

    /// Returns the primary of the shard that owns a key, according to the map.
    pub(super) fn primary_of(&self, key: &str) -> &TestNode {
        let map = self.map();
        let shard = map.owner(Slot::of(key.as_bytes())).unwrap();
        self.member(map.shard(shard).unwrap().primary)
    }

    pub(super) fn replicas_of(&self, key: &str) -> Vec<&TestNode> {
        let map = self.map();
        let shard = map.owner(Slot::of(key.as_bytes())).unwrap();
        map.replicas(shard).map(|(id, _)| self.member(id)).collect()
    }

    pub(super) fn stop(&mut self, id: NodeId) {
        let member = self.members.iter_mut().find(|member| member.id == id).unwrap();
        member.node.take().unwrap().stop();
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        let nodes: Vec<_> = self.members.iter_mut().filter_map(|member| member.node.take()).collect();
        thread::scope(|scope| {
            nodes.into_iter().for_each(|node| _ = scope.spawn(move || node.stop()));
        });
    }
}

impl TestNode {
    /// Returns a client of this node's proxy.
    pub(super) fn proxy(&self) -> Connection {
        let address = self.node.as_ref().unwrap().addresses().proxy.unwrap();
        let client = redis::Client::open(format!("redis://{address}/")).unwrap();
        client.get_connection_with_timeout(Duration::from_secs(5)).unwrap()
    }

    pub(super) fn connect(&self) -> Result<Connection, String> {
        let client = redis::Client::open(format!("redis://{}/", self.redis)).map_err(|error| error.to_string())?;
        client.get_connection_with_timeout(Duration::from_secs(5)).map_err(|error| error.to_string())
    }
}
