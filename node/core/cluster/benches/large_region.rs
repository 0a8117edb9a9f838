//! Measures how the map, gossip and the leader's work grow with a region, up to the greatest that is allowed.
//!
//! Each node has its real gossip, and reports to a real controller, in virtual time. A packet takes a millisecond. Raft
//! is left out: a command is applied at once. After a quiet second a primary stops without closing its connections.

#![allow(clippy::disallowed_methods, reason = "it measures time")]

use std::{
    collections::BTreeMap,
    mem::take,
    time::{Duration, Instant},
};

use clock::{Incarnation, RegionId, Time};
use node_cluster::{
    Addresses, ClusterMap, Controller, ControllerOptions, FoundShard, Founder, Held, Id, MapCommand, NodeId, Report,
    Role, Run, Term,
    gossip::{Gossip, GossipOptions, Transmit},
    limits::NODES_MAX,
};
use node_protocol::slot::Slot;

const SECOND: Duration = Duration::from_secs(1);
const TERM: Term = Term(1);
/// How often a node reports and the leader has a round, in milliseconds.
const REPORT_MS: u64 = 100;
const ROUND_MS: u64 = 20;

fn main() {
    println!("nodes  map kB  founding  all met  packets/node/s  gossip/node/s  leader/s  failover");
    for size in [10, 100, NODES_MAX] {
        let mut region = Region::found(size);
        let (founding, map_kb) = (region.costs.gossip / size as u32, region.map_bytes() as f64 / 1e3);
        // Nodes knock at each other until all have met. Then a node sends ten probes and answers per second.
        let (met, Costs { packets, gossip, leader }) = (0..120)
            .map(|seconds| (seconds, region.run_second()))
            .find(|(_, costs)| costs.packets < 12 * size)
            .expect("the region becomes quiet");
        let (packets, gossip, failover) = (packets / size, gossip / size as u32, region.fail_over());
        println!(
            "{size:>5}{map_kb:>8.1}{founding:>10.1?}{met:>8}s{packets:>16}{gossip:>15.1?}{leader:>10.1?}\
             {failover:>10.2?}"
        );
    }
}

struct Region {
    ms: u64,
    map: ClusterMap,
    controller: Controller,
    nodes: BTreeMap<NodeId, (Gossip, Report)>,
    wire: Vec<Transmit>,
    costs: Costs,
}

#[derive(Default)]
struct Costs {
    packets: usize,
    gossip: Duration,
    leader: Duration,
}

impl Region {
    /// Founds shards of two nodes.
    fn found(size: usize) -> Self {
        let founders: Vec<_> = (0..size).map(founder).collect();
        let shard = |(index, nodes): (usize, &[Founder])| {
            let [first, end] = [index, index + 1].map(|shard| shard * Slot::all().count() / (size / 2));
            let slots = Slot::all().take(end).skip(first).collect();
            FoundShard { label: nodes[0].id.0, nodes: nodes.to_vec(), slots, weight: 100 }
        };
        let (map, shards) = (ClusterMap::new(), founders.chunks(2).enumerate().map(shard).collect());
        let process = |(node, seed): (Founder, u64)| {
            let gossip = Gossip::new(node.id, node.run, GossipOptions::default(), seed);
            let (epoch, held) = (map.epoch(), Some(Held { incarnation: Incarnation::FIRST, until: Time::ZERO }));
            (
                node.id,
                (
                    gossip,
                    Report {
                        node,
                        number: 0,
                        epoch,
                        after: None,
                        held,
                        suspects: vec![],
                        resigns_to: None,
                        saved: None,
                    },
                ),
            )
        };
        let nodes = founders.into_iter().zip(0..).map(process).collect();
        let mut controller = Controller::new(ControllerOptions { lease: SECOND, fresh: SECOND, patience: SECOND });
        controller.handle_leadership(Duration::ZERO, Some(TERM));
        let mut region = Self { ms: 0, map, controller, nodes, wire: Vec::new(), costs: Costs::default() };
        region.apply(&MapCommand::Found { region: RegionId::MIN, shards, at: Time::ZERO });
        region
    }

    fn map_bytes(&self) -> usize {
        rmp_serde::to_vec(&self.map).expect("a map can be encoded").len()
    }

    fn run_second(&mut self) -> Costs {
        self.costs = Costs::default();
        (0..1_000).for_each(|_| self.step());
        take(&mut self.costs)
    }

    /// Stops a primary, and returns the virtual time until its replica is promoted.
    fn fail_over(&mut self) -> Duration {
        let began = self.now();
        self.nodes.remove(&founder(0).id);
        while self.map.role(founder(1).id) != Some(Role::Primary) {
            assert!(self.now() < began + 60 * SECOND, "the replica is not promoted");
            self.step();
        }
        self.now().saturating_sub(began)
    }

    const fn now(&self) -> Duration {
        Duration::from_millis(self.ms)
    }

    fn step(&mut self) {
        self.ms += 1;
        self.gossip();
        if let Some(command) = self.lead() {
            self.apply(&command);
        }
    }

    fn gossip(&mut self) {
        let now = self.now();
        for Transmit { to, packet, .. } in take(&mut self.wire) {
            let Some((gossip, _)) = self.nodes.get_mut(&to) else { continue };
            timed(&mut self.costs.gossip, || gossip.handle_message(now, &packet)).expect("the packet is valid");
        }
        for (gossip, _) in self.nodes.values_mut() {
            if gossip.poll_timeout().is_some_and(|at| at <= now) {
                timed(&mut self.costs.gossip, || gossip.handle_timeout(now));
            }
            self.wire.extend(std::iter::from_fn(|| gossip.poll_transmit()));
        }
        self.costs.packets += self.wire.len();
    }

    /// Answers the reports that are due, and returns the leader's next command.
    fn lead(&mut self) -> Option<MapCommand> {
        let (now, mut is_due) = (self.now(), self.ms.is_multiple_of(ROUND_MS));
        for (gossip, report) in self.nodes.values_mut().skip((self.ms % REPORT_MS) as usize).step_by(REPORT_MS as usize)
        {
            (report.number, report.suspects) = (self.ms, gossip.suspects());
            let reply = timed(&mut self.costs.leader, || {
                is_due |= self.controller.handle_report(now, report.clone());
                self.controller.answer(now, TERM, report.node.id, report.node.run)
            });
            report.after = reply.map(|reply| reply.moment);
        }
        is_due.then(|| timed(&mut self.costs.leader, || self.controller.poll_command(now, Time::ZERO))).flatten()
    }

    fn apply(&mut self, command: &MapCommand) {
        self.map.apply(command).expect("the command fits the map");
        self.controller.handle_outcome(TERM, &self.map);
        let now = self.now();
        for (gossip, _) in self.nodes.values_mut() {
            timed(&mut self.costs.gossip, || gossip.set_members(now, &self.map));
        }
    }
}

fn founder(number: usize) -> Founder {
    let mut id = [0; 20];
    id[..16].copy_from_slice(&xxhash_rust::xxh3::xxh3_128(&number.to_le_bytes()).to_le_bytes());
    let host = format!("10.0.{}.{}", number / 256, number % 256);
    let addresses = Addresses { host, port: 6379, tls_port: 0, bus_port: 16379 };
    Founder { id: NodeId(Id::from_bytes(id)), run: Run(1), addresses }
}

fn timed<T>(total: &mut Duration, work: impl FnOnce() -> T) -> T {
    let (began, done) = (Instant::now(), work());
    *total += began.elapsed();
    done
}
