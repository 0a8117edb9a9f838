//! Tests of control planes in one process, over real buses on loopback and with real files.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bus::{Arrival, Bus, Handlers, Malformed, listen};
use clock::{RegionId, Time};
use node_cluster::{
    Addresses, ClusterMap, Epoch, FoundShard, Founder, Group, Id, MapCommand, MapEvent, NodeId, Refused, Run, ShardId,
    choose_voters, control::Loss,
};
use node_protocol::slot::{Slot, SlotSet};
use openraft::{async_runtime::WatchReceiver, raft::VoteRequest};
use tempfile::TempDir;
use tokio::{task::JoinHandle, time::timeout};
use tokio_util::{bytes::Bytes, sync::CancellationToken};

use super::{ControlPlane, Ended, ProposeError, recovery::OutliveError, types::Vote};

#[tokio::test]
async fn a_region_agrees_and_survives_its_leader() {
    let mut nodes = Node::start_all(3).await;
    found(&nodes).await;
    let leader = leader_of(&nodes[0]).await;
    let follower = nodes.iter().find(|node| node.id != leader).unwrap();
    assert_eq!(weigh(follower, 50).await, Ok(MapEvent::Weighed(ShardId(0))));
    for node in &nodes {
        assert_eq!(node.map_at(2).await.shard(ShardId(0)).unwrap().weight, 50);
    }

    let gone = nodes.remove(nodes.iter().position(|node| node.id == leader).unwrap());
    let (folder, id) = gone.stop().await;
    assert_eq!(weigh(&nodes[0], 60).await, Ok(MapEvent::Weighed(ShardId(0))));
    assert_ne!(leader_of(&nodes[1]).await, leader);

    // The leader returns at another address, and the other nodes are told.
    let back = Node::start(folder, id, local()).await;
    for node in &nodes {
        node.plane.hear_of(id, back.address.to_string());
    }
    assert_eq!(back.map_at(3).await.shard(ShardId(0)).unwrap().weight, 60);
    assert_eq!(weigh(&back, 70).await, Ok(MapEvent::Weighed(ShardId(0))));
    nodes.push(back);
    stop_all(nodes).await;
}

#[tokio::test]
async fn a_region_that_was_stopped_restarts_with_its_map() {
    let nodes = Node::start_all(3).await;
    found(&nodes).await;
    weigh(&nodes[1], 50).await.unwrap();
    nodes[2].map_at(2).await;
    let mut stopped = Vec::new();
    for node in nodes {
        let address = node.address;
        let (folder, id) = node.stop().await;
        stopped.push((folder, id, address));
    }
    let mut nodes = Vec::new();
    for (folder, id, address) in stopped.into_iter().rev() {
        nodes.push(Node::start(folder, id, address).await);
    }
    for node in &nodes {
        assert_eq!(node.map_at(2).await.shard(ShardId(0)).unwrap().weight, 50);
        assert!(node.plane.raft.is_initialized().await.unwrap());
    }
    assert_eq!(weigh(&nodes[0], 60).await, Ok(MapEvent::Weighed(ShardId(0))));
    stop_all(nodes).await;
}

#[tokio::test]
#[ignore = "slow; runs with --include-ignored"]
async fn region_on_slow_disks_agrees_and_survives_its_leader() {
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(Node::on_slow_disk(number, Duration::from_millis(400)).await);
    }
    found(&nodes).await;
    assert_eq!(weigh(&nodes[0], 50).await, Ok(MapEvent::Weighed(ShardId(0))));
    let leader = leader_of(&nodes[0]).await;
    let gone = nodes.remove(nodes.iter().position(|node| node.id == leader).unwrap());
    gone.stop().await;
    assert_eq!(weigh(&nodes[0], 60).await, Ok(MapEvent::Weighed(ShardId(0))));
    stop_all(nodes).await;
}

#[tokio::test]
async fn leader_is_elected_again_if_a_member_has_voted_for_it_in_a_later_term() {
    let nodes = Node::start_all(2).await;
    found(&nodes[..1]).await;
    let term = nodes[0].plane.leadership().borrow().term + 1;
    nodes[1].vote_for(&nodes[0], term).await;
    // The leader may lose its term before it can answer.
    _ = nodes[0].plane.add_learner(nodes[1].id, nodes[1].address.to_string()).await;
    nodes[1].map_at(1).await;
    assert_eq!(weigh(&nodes[1], 50).await, Ok(MapEvent::Weighed(ShardId(0))));
    assert!(nodes[1].plane.leadership().borrow().term > term);
    stop_all(nodes).await;
}

#[tokio::test]
async fn region_is_founded_if_a_voter_has_voted_for_the_founder_in_a_later_term() {
    // The refusal of the first term arrives before the vote that would win that term.
    let nodes = vec![Node::new(1).await, Node::on_slow_disk(2, Duration::from_millis(30)).await, Node::new(3).await];
    nodes[2].vote_for(&nodes[0], 2).await;
    found(&nodes).await;
    assert_eq!(weigh(&nodes[2], 50).await, Ok(MapEvent::Weighed(ShardId(0))));
    stop_all(nodes).await;
}

#[tokio::test]
async fn unfinished_change_of_voters_is_completed() {
    let mut nodes = vec![Node::new(1).await];
    let newcomers = [Node::on_slow_disk(2, Duration::from_millis(300)).await, Node::new(3).await];
    found(&nodes).await;
    let plane = &nodes[0].plane;
    for node in &newcomers {
        plane.add_learner(node.id, node.address.to_string()).await.unwrap();
        node.map_at(1).await;
    }
    // The caller gives up while both sets of voters decide.
    let voters = newcomers.iter().map(|node| node.id).chain([nodes[0].id]).collect();
    let mut metrics = plane.raft.server_metrics();
    let is_joint = |metrics: &openraft::metrics::RaftServerMetrics<super::Types>| {
        metrics.membership_config.membership().get_joint_config().len() == 2
    };
    tokio::select! {
        biased;
        joint = metrics.wait_until(is_joint) => drop(joint.unwrap()),
        changed = plane.set_voters(&voters) => panic!("the change completed at once: {changed:?}"),
    }
    assert!(plane.is_changing());
    let settled = async {
        while is_joint(&metrics.borrow_watched()) {
            _ = plane.settle(&BTreeMap::new(), BTreeMap::new()).await;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(PATIENCE, settled).await.expect("the new voters decide alone");
    nodes.extend(newcomers);
    stop_all(nodes).await;
}

#[tokio::test]
async fn region_of_two_survives_either_node_if_a_gateway_votes() {
    for dies in [0, 1] {
        let (mut nodes, gateway) = (Node::start_all(2).await, Node::witness(3).await);
        found(&nodes).await;
        let offers = BTreeMap::from([(gateway.id, gateway.address.to_string())]);
        let votes = async {
            loop {
                let leader = leader(&nodes).await;
                if leader.plane.members().1.contains(&gateway.id) && !leader.plane.is_changing() {
                    break;
                }
                _ = leader.plane.settle(&offers, BTreeMap::new()).await;
                tokio::task::yield_now().await;
            }
        };
        timeout(PATIENCE, votes).await.expect("the gateway votes");
        assert_eq!(leader(&nodes).await.plane.members().1.len(), 3);
        nodes.remove(dies).stop().await;
        assert_eq!(weigh(&nodes[0], 60).await, Ok(MapEvent::Weighed(ShardId(0))));
        nodes.push(gateway);
        stop_all(nodes).await;
    }
}

#[tokio::test]
async fn node_decides_alone_after_the_majority_is_given_up() {
    let mut nodes = Node::start_all(3).await;
    found(&nodes).await;
    settle(&nodes).await;
    let left = nodes.remove(0);
    let lost: Vec<_> = nodes.iter().map(|node| node.id).collect();
    let one = Loss { lost: vec![lost[0]], decides: true };
    assert!(matches!(left.plane.outlive(&one).await, Err(OutliveError::Majority)));
    stop_all(nodes).await;
    left.plane.outlive(&Loss { lost, decides: true }).await.unwrap();
    assert_eq!(weigh(&left, 60).await, Ok(MapEvent::Weighed(ShardId(0))));
    assert_eq!(left.plane.members().1.into_iter().collect::<Vec<_>>(), [left.id]);
    left.stop().await;
}

#[tokio::test]
async fn the_group_follows_the_map() {
    let mut nodes = Node::start_all(4).await;
    found(&nodes).await;
    let leader = leader(&nodes).await;
    settle(&nodes).await;
    let (members, voters) = leader.plane.members();
    assert_eq!((members.len(), voters.len()), (4, 3));
    let learner = nodes.iter().find(|node| !voters.contains(&node.id)).unwrap();
    learner.map_at(1).await;
    assert_eq!(weigh(learner, 50).await, Ok(MapEvent::Weighed(ShardId(0))));

    // A voter fails, and the learner takes its place.
    let fails = *voters.iter().find(|voter| **voter != leader.id && **voter != nodes[0].id).unwrap();
    let failed = MapCommand::Failed { node: fails, run: Run(1) };
    leader.plane.propose(&failed, PATIENCE).await.unwrap().unwrap();
    settle(&nodes).await;
    let (members, voters) = leader.plane.members();
    assert!(members.contains(&fails) && !voters.contains(&fails) && voters.contains(&learner.id));

    // Nodes that leave the map leave the group as well; a voter first becomes a learner.
    for node in [fails, learner.id] {
        leader.plane.propose(&MapCommand::RemoveNode { node }, PATIENCE).await.unwrap().unwrap();
    }
    settle(&nodes).await;
    let (members, voters) = self::leader(&nodes).await.plane.members();
    assert_eq!((members.len(), voters.len()), (2, 1));
    let others = nodes.extract_if(.., |node| !members.contains(&node.id)).collect();
    stop_all(others).await;
    assert_eq!(weigh(&nodes[0], 60).await, Ok(MapEvent::Weighed(ShardId(0))));
    stop_all(nodes).await;
}

#[tokio::test]
async fn a_new_member_gets_a_snapshot_if_the_log_was_purged() {
    let mut nodes = Node::start_all(1).await;
    found(&nodes).await;
    weigh(&nodes[0], 50).await.unwrap();
    let plane = &nodes[0].plane;
    plane.raft.trigger().snapshot().await.unwrap();
    plane.raft.wait(Some(PATIENCE)).metrics(|metrics| metrics.snapshot.is_some(), "a snapshot").await.unwrap();
    let applied = plane.raft.metrics().borrow_watched().last_applied.unwrap().index;
    plane.raft.trigger().purge_log(applied).await.unwrap();
    plane.raft.wait(Some(PATIENCE)).metrics(|metrics| metrics.purged.is_some(), "a purge").await.unwrap();

    let newcomer = Node::new(7).await;
    plane.add_learner(newcomer.id, newcomer.address.to_string()).await.unwrap();
    assert_eq!(newcomer.map_at(2).await.shard(ShardId(0)).unwrap().weight, 50);
    nodes.push(newcomer);
    stop_all(nodes).await;
}

#[tokio::test]
async fn a_leader_without_a_majority_cannot_confirm_its_leadership() {
    let mut nodes = Node::start_all(3).await;
    assert!(matches!(nodes[0].plane.propose(&weight(50), Duration::from_millis(1)).await, Err(ProposeError::NoLeader)));
    found(&nodes).await;
    let id = leader(&nodes).await.id;
    let index = nodes.iter().position(|node| node.id == id).unwrap();
    let alone = nodes.swap_remove(index);
    // Try again: the connection may be new, and the answer to a heartbeat late.
    let confirmed = async { while alone.plane.confirm_leadership().await.is_err() {} };
    timeout(PATIENCE, confirmed).await.expect("leadership is confirmed");
    for node in nodes {
        assert!(node.plane.confirm_leadership().await.is_err());
        node.stop().await;
    }
    assert!(alone.plane.confirm_leadership().await.is_err());
    let patience = Duration::from_millis(100);
    let proposed = alone.plane.propose(&weight(50), patience).await;
    assert!(matches!(proposed, Err(ProposeError::Undecided | ProposeError::NoLeader)), "{proposed:?}");
    alone.stop().await;
}

#[tokio::test]
async fn every_proposer_learns_of_a_refusal() {
    let nodes = Node::start_all(3).await;
    found(&nodes).await;
    for node in &nodes {
        assert_eq!(weigh(node, 0).await, Err(Refused::Weight));
    }
    // Founding again changes nothing.
    let again = nodes[1].plane.found(&founding(&nodes), PATIENCE).await.unwrap();
    assert_eq!(again, Err(Refused::Exists(Epoch(1))));
    stop_all(nodes).await;
}

#[tokio::test]
async fn a_full_disk_stops_the_control_plane_without_a_panic() {
    let (is_full, closed) = (Arc::new(AtomicBool::new(false)), CancellationToken::new());
    let id = NodeId(Id::from_bytes([1; Id::BYTES]));
    let disk = super::store::tests::on_a_disk_that_fills(id, closed.clone(), is_full.clone());
    let plane = ControlPlane::start_on(disk, closed, id, Bus::new(None), false).await.unwrap();
    let node = |port| (id, SocketAddr::from(([127, 0, 0, 1], port)));
    assert_eq!(plane.found(&founding_of([node(1)]), PATIENCE).await.unwrap(), Ok(MapEvent::Founded));
    is_full.store(true, Relaxed);
    let proposed = plane.propose(&weight(50), PATIENCE).await;
    assert!(matches!(proposed, Err(ProposeError::Stopped)), "{proposed:?}");
    assert!(matches!(plane.failure().await, Ended::Store(_)));
    assert_eq!(plane.map().borrow().epoch(), Epoch(1));
    assert!(!plane.leadership().borrow().is_mine);
    plane.shutdown().await;
}

#[tokio::test]
async fn messages_for_another_node_are_refused() {
    let nodes = Node::start_all(2).await;
    // The first node takes its own address for that of the second.
    nodes[0].plane.hear_of(nodes[1].id, nodes[0].address.to_string());
    let other = super::types::RaftNode { id: nodes[1].id, bus: String::new() };
    let answer = nodes[0].plane.network.ask(&other, super::Request::Propose(weight(1)), PATIENCE).await;
    assert!(matches!(answer, Err(super::Failure::Misdirected)), "{answer:?}");
    assert!(nodes[0].plane.answer(Bytes::from_static(b"garbage")).await.is_err());
    stop_all(nodes).await;
}

/// Longer than any step of these tests takes.
const PATIENCE: Duration = Duration::from_secs(20);

struct Node {
    id: NodeId,
    folder: TempDir,
    address: SocketAddr,
    bus: Bus,
    plane: Arc<ControlPlane>,
    stopping: CancellationToken,
    listening: JoinHandle<std::io::Result<()>>,
}

struct RaftOnly(Arc<ControlPlane>);

impl Handlers for RaftOnly {
    async fn raft(&self, request: Bytes) -> Result<Vec<u8>, Malformed> {
        self.0.answer(request).await
    }

    async fn control(&self, _: Bytes) -> Result<Vec<u8>, Malformed> {
        Err(Malformed)
    }

    fn gossip(&self, _: SocketAddr, _: Bytes) {}

    fn feed(&self, _: Arrival) {}
}

impl Node {
    async fn start_all(count: u8) -> Vec<Self> {
        let mut nodes = Vec::new();
        for number in 1..=count {
            nodes.push(Self::new(number).await);
        }
        nodes
    }

    async fn new(number: u8) -> Self {
        Self::start(tempfile::tempdir().unwrap(), NodeId(Id::from_bytes([number; Id::BYTES])), local()).await
    }

    /// Starts a node whose durable writes each take `delay` longer.
    async fn on_slow_disk(number: u8, delay: Duration) -> Self {
        let id = NodeId(Id::from_bytes([number; Id::BYTES]));
        Self::start_on(tempfile::tempdir().unwrap(), id, local(), delay).await
    }

    async fn start(folder: TempDir, id: NodeId, address: SocketAddr) -> Self {
        Self::start_on(folder, id, address, Duration::ZERO).await
    }

    async fn start_on(folder: TempDir, id: NodeId, address: SocketAddr, delay: Duration) -> Self {
        let bus = Bus::new(None);
        let plane = ControlPlane::start(folder.path(), delay, id, bus.clone()).await.unwrap();
        Self::serve(folder, id, address, bus, plane)
    }

    /// Starts a gateway that votes.
    async fn witness(number: u8) -> Self {
        let (id, bus) = (NodeId(Id::from_bytes([number; Id::BYTES])), Bus::new(None));
        let plane = ControlPlane::start_witness(id, bus.clone()).await.unwrap();
        Self::serve(tempfile::tempdir().unwrap(), id, local(), bus, plane)
    }

    fn serve(folder: TempDir, id: NodeId, address: SocketAddr, bus: Bus, plane: ControlPlane) -> Self {
        let socket = std::net::TcpListener::bind(address).unwrap();
        socket.set_nonblocking(true).unwrap();
        let (address, plane, stopping) = (socket.local_addr().unwrap(), Arc::new(plane), CancellationToken::new());
        let handlers = Arc::new(RaftOnly(plane.clone()));
        let listening = tokio::spawn(listen(socket, None, handlers, stopping.clone()));
        Self { id, folder, address, bus, plane, stopping, listening }
    }

    /// Waits for the map of an epoch.
    async fn map_at(&self, epoch: u64) -> Arc<ClusterMap> {
        let mut map = self.plane.map();
        let reached = timeout(PATIENCE, map.wait_for(|map| map.epoch() >= Epoch(epoch))).await;
        reached.expect("the map changes").unwrap().clone()
    }

    /// Grants a vote that `candidate` has asked for, but that its openraft does not know.
    async fn vote_for(&self, candidate: &Self, term: u64) {
        let request = VoteRequest::new(Vote::new(term, candidate.id.raft_number()), None);
        assert!(self.plane.raft.vote(request).await.unwrap().vote_granted);
    }

    async fn stop(self) -> (TempDir, NodeId) {
        self.stopping.cancel();
        self.listening.await.unwrap().unwrap();
        self.plane.shutdown().await;
        self.bus.shutdown().await;
        assert!(matches!(self.plane.failure().await, Ended::Stopped));
        (self.folder, self.id)
    }
}

async fn stop_all(nodes: Vec<Node>) {
    for node in nodes {
        node.stop().await;
    }
}

async fn leader_of(node: &Node) -> NodeId {
    let mut leadership = node.plane.leadership();
    let known = timeout(PATIENCE, leadership.wait_for(|leadership| leadership.leader.is_some())).await;
    known.expect("the group has a leader").unwrap().leader.clone().unwrap().id
}

async fn leader(nodes: &[Node]) -> &Node {
    let id = leader_of(&nodes[0]).await;
    nodes.iter().find(|node| node.id == id).unwrap()
}

/// Lets the leader settle until there is nothing left to do. A new member is ready only after it has caught up, and a
/// leader that stops voting leaves the rest to its successor.
async fn settle(nodes: &[Node]) {
    let settled = async {
        loop {
            let plane = &leader(nodes).await.plane;
            let (ready, voters) = plane.members();
            let group = Group { voters: voters.clone(), ready, ..Group::default() };
            let is_settled = choose_voters(&plane.map().borrow(), &group) == voters;
            if plane.settle(&BTreeMap::new(), BTreeMap::new()).await.is_ok_and(|changed| !changed) && is_settled {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, settled).await.expect("the group settles");
}

async fn found(nodes: &[Node]) {
    let founded = nodes[0].plane.found(&founding(nodes), PATIENCE).await.unwrap();
    assert_eq!(founded, Ok(MapEvent::Founded));
}

fn founding(nodes: &[Node]) -> MapCommand {
    founding_of(nodes.iter().map(|node| (node.id, node.address)))
}

/// Returns the command that founds a region with one shard, which has all nodes and all slots.
fn founding_of(nodes: impl IntoIterator<Item = (NodeId, SocketAddr)>) -> MapCommand {
    let founders = nodes.into_iter().map(|(id, bus)| Founder {
        id,
        run: Run(1),
        addresses: Addresses { host: bus.ip().to_string(), port: 1, tls_port: 0, bus_port: bus.port() },
    });
    let slots: SlotSet = Slot::all().collect();
    let shard = FoundShard { label: Id::from_bytes([9; Id::BYTES]), nodes: founders.collect(), slots, weight: 100 };
    MapCommand::Found { region: RegionId::MIN, shards: vec![shard], at: Time::from_unix_ms(1) }
}

fn weight(weight: u16) -> MapCommand {
    MapCommand::SetWeight { shard: ShardId(0), weight }
}

async fn weigh(node: &Node, percent: u16) -> Result<MapEvent, Refused> {
    node.plane.propose(&weight(percent), PATIENCE).await.unwrap()
}

fn local() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}
