//! Simulated nodes, for tests of what operates clusters. Each node listens on a real bus. All share one map in memory,
//! which only the first node may change. Moving slots arrive a few at a time, each time the map is read.

use std::{
    io,
    net::TcpListener,
    sync::{Arc, Mutex, MutexGuard},
};

use bus::control;
use clock::{RegionId, Time};
use geo_link::tls::Credentials;
use node_cluster::{
    Addresses, ClusterMap, Founder, Id, MapCommand, NodeId, Run,
    control::{Introduction, Request, Response},
};
use node_protocol::slot::SlotSet;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::layout;

/// Returns the node with this number. Its id begins with `aaaa`, followed by the number twice.
pub(super) fn founder(index: u8, host: &str) -> Founder {
    let mut id = [0xaa; Id::BYTES];
    id[2..].fill(index);
    let (port, bus_port) = (7_000 + u16::from(index), 17_000 + u16::from(index));
    let addresses = Addresses { host: host.to_owned(), port, tls_port: 0, bus_port };
    Founder { id: NodeId(Id::from_bytes(id)), run: Run(1), addresses }
}

/// Returns the introduction of such a node.
pub(super) fn introduction(index: u8, keys: u64) -> Introduction {
    let node = founder(index, "127.0.0.1");
    Introduction {
        node,
        region: "us-east".to_owned(),
        region_id: 1,
        is_founded: false,
        keys,
        group: None,
        gateways: Vec::new(),
        zones: Default::default(),
        is_loading: false,
    }
}

/// Returns the map of region `region` after these nodes have founded its cluster.
///
/// # Panics
/// If they cannot be divided into shards.
#[must_use]
pub fn founded(region: u8, nodes: Vec<Founder>, replicas: usize) -> ClusterMap {
    let count = layout::count(nodes.len(), replicas).unwrap();
    let shards = layout::shards(nodes, &Default::default(), count, &[], || Id::from_bytes([7; 20])).unwrap();
    let mut map = ClusterMap::new();
    let region = RegionId::new(region).unwrap();
    map.apply(&MapCommand::Found { region, shards, at: Time::from_unix_ms(1) }).unwrap();
    map
}

/// Lets up to `most` moving slots arrive.
pub(super) fn finish_moves(map: &mut ClusterMap, most: usize) {
    let slots: Vec<_> = map.moves().map(|(slot, _)| slot).take(most).collect();
    for slot in slots {
        let (from, moving) = (map.owner(slot).unwrap(), map.moving(slot).unwrap());
        let slots = SlotSet::from_iter([slot]);
        map.apply(&MapCommand::Prepare { slots, from, to: moving.to, since: moving.since }).unwrap();
        map.apply(&MapCommand::Moved { prepared: map.epoch() }).unwrap();
    }
}

/// The state that all nodes share.
pub(super) struct World {
    pub(super) map: ClusterMap,
    pub(super) introductions: Vec<Introduction>,
    /// How many slots arrive each time the map is read.
    pub(super) arriving: usize,
    /// How many more requests find no leader.
    pub(super) leaderless: usize,
}

/// The simulated nodes of a region.
pub struct Region {
    world: Arc<Mutex<World>>,
    listeners: Mutex<Vec<(CancellationToken, JoinHandle<io::Result<()>>)>>,
    credentials: Option<Arc<Credentials>>,
}

impl Region {
    /// Starts `nodes` empty nodes. The first is the leader.
    pub async fn start(nodes: usize) -> Self {
        Self::start_with(nodes, None).await
    }

    pub(super) async fn start_with(nodes: usize, credentials: Option<Arc<Credentials>>) -> Self {
        let world = World { map: ClusterMap::new(), introductions: Vec::new(), arriving: 200, leaderless: 0 };
        let region = Self { world: Arc::new(Mutex::new(world)), listeners: Mutex::default(), credentials };
        for _ in 0..nodes {
            region.add_listener().await;
        }
        region
    }

    /// Adds a node, and returns its address.
    pub(super) async fn add_listener(&self) -> String {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let index = self.world().introductions.len();
        let mut introduction = introduction(index as u8, 0);
        introduction.node.addresses.bus_port = socket.local_addr().unwrap().port();
        let address = introduction.node.addresses.bus();
        self.world().introductions.push(introduction);
        let node = Node { index, world: self.world.clone(), map: Mutex::default() };
        let (stopping, answer) = (CancellationToken::new(), move |request| node.answer(request));
        let listening = tokio::spawn(control::answer(socket, self.credentials.clone(), answer, stopping.clone()));
        self.listeners.lock().unwrap().push((stopping, listening));
        address
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    /// Returns the map that the nodes share.
    #[must_use]
    pub fn map(&self) -> ClusterMap {
        self.world().map.clone()
    }

    /// Returns the bus addresses of the nodes.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.world().introductions.iter().map(|introduction| introduction.node.addresses.bus()).collect()
    }

    /// Stops a node.
    pub(super) async fn silence(&mut self, index: usize) {
        let (stopping, listening) = self.listeners.get_mut().unwrap().remove(index);
        stopping.cancel();
        listening.await.unwrap().unwrap();
    }

    /// Stops all nodes.
    pub async fn stop(mut self) {
        while !self.listeners.get_mut().unwrap().is_empty() {
            self.silence(0).await;
        }
    }
}

struct Node {
    index: usize,
    world: Arc<Mutex<World>>,
    /// The map as it was when this node was last in it: a removed node does not learn of its removal.
    map: Mutex<ClusterMap>,
}

impl Node {
    fn answer(&self, request: Request) -> Response {
        let mut world = self.world.lock().unwrap();
        let me = world.introductions[self.index].clone();
        let is_founded = world.map.node(me.node.id).is_some();
        match request {
            Request::Introduce => Response::Introduction(Introduction { is_founded, ..me }),
            Request::Map if is_founded => {
                let arriving = world.arriving;
                finish_moves(&mut world.map, arriving);
                self.map.lock().unwrap().clone_from(&world.map);
                Response::Map(Box::new(world.map.clone()))
            }
            Request::Map => Response::Map(Box::new(self.map.lock().unwrap().clone())),
            Request::Change(_) | Request::FailOver { .. } if world.leaderless > 0 => {
                world.leaderless -= 1;
                Response::NotHere(None)
            }
            Request::Change(_) | Request::FailOver { .. } if is_founded && self.index > 0 => {
                Response::NotHere(Some(world.introductions[0].node.addresses.bus()))
            }
            Request::Change(command) => world.change(&command),
            Request::FailOver { node } => {
                let map = &world.map;
                let ((shard, known), run) = (map.shard_of(node).unwrap(), map.node(node).unwrap().run);
                let former = (known.primary, known.run);
                world.change(&MapCommand::Promote {
                    shard,
                    node,
                    run,
                    former,
                    has_all: false,
                    at: Time::from_unix_ms(2),
                })
            }
            other => Response::Failed(format!("no test asks for {other:?}")),
        }
    }
}

impl World {
    fn change(&mut self, command: &MapCommand) -> Response {
        self.map.apply(command).map_or_else(Response::Refused, |_| Response::Done)
    }
}
