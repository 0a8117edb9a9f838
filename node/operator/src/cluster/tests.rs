//! Tests of the subcommands against [simulated nodes](super::testing).

use std::{
    io::{self, Write},
    sync::{Arc, Mutex},
    time::Duration,
};

use clap::Parser;
use node_client::credentials;
use node_cluster::{ClusterMap, MapCommand, Refused, Role, ShardId, control::Introduction};
use serde_json::Value;

use super::{
    ClusterCommand, add_node,
    connection::{Caller, OperateError},
    create, failover,
    founding::FoundingError,
    moves::{MoveError, Pace},
    operator::Operator,
    output::{Consent, Output},
    rebalance, remove_node, status,
    testing::{Region, founded, founder},
};
use crate::{UsageError, authority::Authority};

#[tokio::test]
async fn empty_nodes_become_a_cluster_that_all_of_them_know() {
    let region = Region::start(6).await;
    let sink = region.create(&["--replicas", "2", "--weights", "100,300"], Consent::Given).await.unwrap();
    let map = region.map();
    assert_eq!(map.shards().map(|(id, _)| map.replicas(id).count()).collect::<Vec<_>>(), [2, 2]);
    assert_eq!(map.slots(ShardId(1)).len(), 12_288);
    let lines = sink.lines();
    assert_eq!(lines[0]["plan"]["shards"][1]["weight"], 300);
    assert_eq!(lines.last().unwrap()["result"]["nodes"], 6);
    region.stop().await;
}

#[tokio::test]
async fn a_refused_founding_changes_nothing() {
    let region = Region::start(3).await;
    let error = region.create(&["--replicas", "1"], Consent::Given).await.unwrap_err();
    assert!(error.is::<UsageError>(), "{error}");
    let error = region.create(&[], Consent::NoTerminal).await.unwrap_err();
    assert!(error.is::<UsageError>(), "{error}");
    let original = region.world().introductions[2].clone();
    region.world().introductions[2].keys = 5;
    let error = region.create(&[], Consent::Given).await.unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(FoundingError::NotEmpty { keys: 5, .. })), "{error}");
    let same = region.world().introductions[1].clone();
    region.world().introductions[2] = Introduction { region_id: 2, ..same };
    let error = region.create(&[], Consent::Given).await.unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(FoundingError::Twice(..))), "{error}");
    region.world().introductions[2] = Introduction { region_id: 2, ..original };
    let error = region.create(&[], Consent::Given).await.unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(FoundingError::Regions { .. })), "{error}");
    assert!(!region.map().is_founded());
    region.stop().await;
}

#[tokio::test]
async fn a_founded_cluster_is_not_founded_again() {
    let region = Region::founded(3, 0).await;
    let error = region.create(&[], Consent::Given).await.unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(FoundingError::Founded(_))), "{error}");
    region.stop().await;
}

#[tokio::test]
async fn a_node_that_joins_gets_its_share_and_gives_it_back_when_it_leaves() {
    let region = Region::founded(3, 0).await;
    let mut operator = region.operator().await;
    // There is no leader at first.
    region.world().leaderless = 3;
    let at = region.add_listener().await;
    let args = subcommand!(AddNode, &["add-node", &at, "--weight", "200"]);
    let sink = Sink::default();
    add_node::add(&args, &mut operator, &mut sink.output(), Consent::Given).await.unwrap();
    assert_eq!((region.map().shards().len(), region.map().slots(ShardId(3)).len()), (4, 0));

    let args = subcommand!(Rebalance, &["rebalance", "--weight", "0=50"]);
    let sink = Sink::default();
    rebalance::rebalance(&args, &mut operator, &mut sink.output(), Consent::Given, QUICK).await.unwrap();
    let map = region.map();
    let held: Vec<_> = map.shards().map(|(id, _)| map.slots(id).len()).collect();
    assert_eq!(
        (held.iter().sum::<usize>(), held[3].abs_diff(7_281) <= 1, held[0].abs_diff(1_820) <= 1),
        (16_384, true, true)
    );
    assert!(sink.lines().iter().filter(|line| line["progress"]["done"].is_u64()).count() > 10);

    let args = subcommand!(RemoveNode, &["remove-node", &at]);
    let sink = Sink::default();
    remove_node::remove(&args, &mut operator, &mut sink.output(), Consent::Given, QUICK).await.unwrap();
    let map = region.map();
    assert_eq!((map.shards().len(), map.nodes().len(), map.moves().len()), (3, 3, 0));
    assert_eq!(sink.lines().last().unwrap()["result"]["moved"], held[3]);
    operator.hang_up().await;
    region.stop().await;
}

#[tokio::test]
async fn the_node_that_is_asked_can_be_removed() {
    let region = Region::founded(2, 1).await;
    let mut operator = region.operator().await;
    let (asked, sink) = (operator.node().to_owned(), Sink::default());
    let args = subcommand!(RemoveNode, &["remove-node", &asked]);
    remove_node::remove(&args, &mut operator, &mut sink.output(), Consent::Given, QUICK).await.unwrap();
    assert_eq!((region.map().nodes().len(), operator.map().nodes().len()), (3, 3));
    operator.hang_up().await;
    region.stop().await;
}

#[tokio::test]
async fn a_stalled_move_is_stopped_and_reported() {
    let region = Region::founded(2, 0).await;
    region.world().arriving = 0;
    let mut operator = region.operator().await;
    let args = subcommand!(Rebalance, &["rebalance", "--weight", "0=300"]);
    let pace = Pace { stalled: Duration::from_millis(50), ..QUICK };
    let sink = Sink::default();
    let moved = rebalance::rebalance(&args, &mut operator, &mut sink.output(), Consent::Given, pace).await;
    let error = moved.unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(MoveError::Stalled { .. })), "{error}");
    let map = region.map();
    assert_eq!((map.moves().len(), map.slots(ShardId(0)).len()), (0, 8_192));
    operator.hang_up().await;
    region.stop().await;
}

#[tokio::test]
async fn a_replica_takes_over_and_another_joins_behind_it() {
    let region = Region::founded(2, 1).await;
    let mut operator = region.operator().await;
    let replica = founder(3, "127.0.0.1").id;
    let args = subcommand!(Failover, &["failover", &replica.to_string()[..8]]);
    failover::fail_over(&args, &mut operator, &mut Sink::default().output(), Consent::Given).await.unwrap();
    assert_eq!(region.map().role(replica), Some(Role::Primary));

    let at = region.add_listener().await;
    let args = subcommand!(AddNode, &["add-node", &at, "--replica-of", &replica.to_string()]);
    add_node::add(&args, &mut operator, &mut Sink::default().output(), Consent::Given).await.unwrap();
    assert_eq!(region.map().replicas(ShardId(1)).count(), 2);
    // The node has joined, and cannot join twice.
    let error = add_node::add(&args, &mut operator, &mut Sink::default().output(), Consent::Given).await.unwrap_err();
    assert!(matches!(error.downcast_ref(), Some(FoundingError::Founded(_))), "{error}");
    operator.hang_up().await;
    region.stop().await;
}

#[tokio::test]
async fn the_status_covers_all_nodes() {
    let region = Region::founded(2, 1).await;
    region.world().introductions[3].keys = 17;
    let (operator, sink) = (region.operator().await, Sink::default());
    assert_eq!(status::status(&operator, &mut sink.output()).await.unwrap(), std::process::ExitCode::SUCCESS);
    let status = &sink.lines()[0];
    assert_eq!((&status["epoch"], &status["is_covered"]), (&1.into(), &true.into()));
    let shard = &status["shards"][1];
    assert_eq!((&shard["slot_count"], &shard["slots"]), (&8_192.into(), &"8192-16383".into()));
    assert_eq!((&shard["nodes"][1]["role"], &shard["nodes"][1]["keys"]), (&"replica".into(), &17.into()));
    operator.hang_up().await;
    region.stop().await;
}

#[tokio::test]
async fn an_operator_shows_a_certificate_of_the_region() {
    let folder = tempfile::tempdir().unwrap();
    let [ca, cert, key, file] =
        ["ca.pem", "us-east.pem", "us-east.key", "node.toml"].map(|name| folder.path().join(name));
    Authority::create("test", &ca).unwrap().certify("us-east", &cert, &key).unwrap();
    let files = config::TlsFiles { cert: &cert, key: &key, ca: Some(&ca) };
    let region = Region::start_with(1, Some(credentials::from_files("us-east", files).unwrap())).await;
    let address = &region.addresses()[0];
    let cluster = format!("listen = \"{address}\"\ncert = \"us-east.pem\"\nkey = \"us-east.key\"\nca = \"ca.pem\"");
    let config = format!("region = {{ name = \"us-east\", id = 1 }}\nnode.dir = \"state\"\n[cluster]\n{cluster}");
    std::fs::write(&file, config).unwrap();
    let [ca, cert, key, file] = [&ca, &cert, &key, &file].map(|path| path.to_str().unwrap());

    let by_file = ["status", "--config", file];
    let by_flags = ["status", "--node", address, "--cert", cert, "--key", key, "--ca", ca, "--region", "us-east"];
    for words in [&by_file[..], &by_flags[..]] {
        let (caller, node) = subcommand!(Status, words).node.reach().await.unwrap();
        assert_eq!((&node, caller.introduction(&node).await.unwrap().region), (address, "us-east".to_owned()));
        caller.hang_up().await;
    }
    let refused = Caller::new(None).introduction(address).await.unwrap_err();
    assert!(matches!(refused, OperateError::Unreachable { .. }), "{refused}");
    region.stop().await;
}

#[tokio::test]
async fn a_node_in_no_cluster_cannot_be_operated() {
    let region = Region::start(1).await;
    let error = Operator::join(Caller::new(None), region.addresses()[0].clone()).await.unwrap_err();
    assert!(matches!(error, OperateError::NotFounded(_)), "{error}");
    region.stop().await;
}

#[tokio::test]
async fn requests_go_around_a_node_that_is_gone() {
    let mut region = Region::founded(3, 0).await;
    let mut operator = Operator::join(Caller::new(None), region.addresses()[2].clone()).await.unwrap();
    region.silence(2).await;
    operator.refresh().await.unwrap();
    operator.change(&MapCommand::SetWeight { shard: ShardId(1), weight: 50 }).await.unwrap();
    operator.refresh().await.unwrap();
    assert_eq!(operator.map().shard(ShardId(1)).unwrap().weight, 50);
    let refused = operator.change(&MapCommand::SetWeight { shard: ShardId(9), weight: 50 }).await.unwrap_err();
    assert!(matches!(refused, OperateError::Refused(Refused::UnknownShard(_))), "{refused}");
    operator.hang_up().await;
    region.stop().await;
}

#[tokio::test]
async fn a_change_does_not_wait_for_a_dead_node_that_the_map_shows_as_up() {
    let mut region = Region::founded(3, 0).await;
    let mut operator = region.operator().await;
    // Neither the leader, nor the node that the operator asks.
    region.silence(1).await;
    operator.change(&MapCommand::SetWeight { shard: ShardId(1), weight: 50 }).await.unwrap();
    let mut progress = (0, 0);
    let is_known = |map: &ClusterMap| map.shard(ShardId(1)).unwrap().weight == 50;
    operator.until_known(is_known, |known, of| progress = (known, of)).await.unwrap();
    assert_eq!(progress, (2, 2));
    operator.hang_up().await;
    region.stop().await;
}

const QUICK: Pace = Pace { poll: Duration::from_millis(1), stalled: Duration::from_secs(60) };

#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: ClusterCommand,
}

/// Parses the arguments of a subcommand, as the command line does.
macro_rules! subcommand {
    ($kind:ident, $words:expr) => {
        match Cli::parse_from([&["cluster"], $words as &[&str]].concat()).command {
            ClusterCommand::$kind(args) => args,
            other => panic!("{other:?}"),
        }
    };
}
use subcommand;

/// Returns a cluster of `shards` shards on one host: node i is the primary of shard i.
pub(super) fn cluster(shards: u8, replicas: u8) -> ClusterMap {
    let nodes = (0..shards * (replicas + 1)).map(|index| founder(index, "127.0.0.1")).collect();
    founded(1, nodes, replicas.into())
}

impl Region {
    /// Starts nodes that are a cluster of `shards` shards.
    async fn founded(shards: usize, replicas: usize) -> Self {
        let region = Self::start(shards * (replicas + 1)).await;
        let nodes = region.world().introductions.iter().map(|introduction| introduction.node.clone()).collect();
        region.world().map = founded(1, nodes, replicas);
        region
    }

    /// Returns an operator that asks the last node, which is not the leader.
    async fn operator(&self) -> Operator {
        Operator::join(Caller::new(None), self.addresses().pop().unwrap()).await.unwrap()
    }

    async fn create(&self, flags: &[&str], consent: Consent) -> anyhow::Result<Sink> {
        let addresses = self.addresses();
        let words = ["create"].into_iter().chain(addresses.iter().map(String::as_str)).chain(flags.iter().copied());
        let args = subcommand!(Create, &words.collect::<Vec<_>>());
        let (caller, sink) = (Caller::new(None), Sink::default());
        let created = create::create(&args, &caller, &mut sink.output(), consent).await;
        caller.hang_up().await;
        created.map(|()| sink)
    }
}

/// Collects the output of a command.
#[derive(Clone, Debug, Default)]
pub(super) struct Sink(Arc<Mutex<Vec<u8>>>);

impl Sink {
    pub(super) fn lines(&self) -> Vec<Value> {
        let bytes = self.0.lock().unwrap();
        bytes.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect()
    }

    fn output(&self) -> Output {
        Output::program(Box::new(self.clone()))
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
