//! Tests of single rules of the controller, each in the smallest case that shows it. The crate `simulation` tests all
//! rules together, in regions with random faults.

use std::time::Duration;

use clock::{Incarnation, RegionId, Time};
use node_protocol::slot::Slot;

use super::{Controller, ControllerOptions, Held, Moment, Report};
use crate::{Addresses, ClusterMap, FoundShard, Founder, Id, Lease, MapCommand, NodeId, Run, ShardId, Term};

const OPTIONS: ControllerOptions = ControllerOptions {
    lease: Duration::from_secs(1),
    fresh: Duration::from_millis(600),
    patience: Duration::from_secs(5),
};
const TERM: Term = Term(7);

/// A leader and the reports that it receives. All nodes are in run 1 at first; the nodes of a shard have consecutive
/// numbers.
struct Region {
    controller: Controller,
    map: ClusterMap,
    now: Duration,
    reports: u64,
}

impl Region {
    fn new(shards: u16, replicas: u16) -> Self {
        let nodes: Vec<_> = (0..shards * (replicas + 1)).map(|index| founder(index, Run(1))).collect();
        let map = founded(&nodes, shards, replicas);
        let mut region = Self { controller: Controller::new(OPTIONS), map, now: Duration::from_secs(100), reports: 0 };
        region.controller.handle_map(&region.map);
        region.controller.handle_leadership(region.now, Some(TERM));
        region
    }

    fn wait(&mut self, ms: u64) {
        self.now += Duration::from_millis(ms);
    }

    /// Returns a report that a node makes now.
    fn report(&mut self, index: u16, run: u64) -> Report {
        self.reports += 1;
        Report {
            node: founder(index, Run(run)),
            number: self.reports,
            epoch: self.map.epoch(),
            after: Some(Moment { term: TERM, at: self.now }),
            held: None,
            suspects: Vec::new(),
            resigns_to: None,
            saved: None,
        }
    }

    fn says(&mut self, report: Report) {
        self.controller.handle_report(self.now, report);
    }

    /// Reports a node that holds the writes of this incarnation up to this time.
    fn holds(&mut self, index: u16, incarnation: u16, until: u64) {
        let held = Held { incarnation: Incarnation::new(incarnation), until: Time::from_ntp64(until) };
        let report = Report { held: Some(held), ..self.report(index, 1) };
        self.says(report);
    }

    fn poll(&mut self) -> Option<MapCommand> {
        self.controller.poll_command(self.now, Time::ZERO)
    }

    /// Checks that the controller returns this command, and applies it.
    #[track_caller]
    fn applies(&mut self, wanted: &MapCommand) {
        assert_eq!(self.poll().as_ref(), Some(wanted));
        self.apply(wanted);
        self.controller.handle_outcome(TERM, &self.map);
    }

    fn apply(&mut self, command: &MapCommand) {
        self.map.apply(command).expect("the command is valid");
        self.controller.handle_map(&self.map);
    }

    fn grants(&mut self, index: u16, run: u64) -> bool {
        self.controller.answer(self.now, TERM, node(index), Run(run)).is_some_and(|standing| standing.lease.is_some())
    }
}

fn founder(index: u16, run: Run) -> Founder {
    let mut bytes = [0; Id::BYTES];
    bytes[..2].copy_from_slice(&index.to_be_bytes());
    let addresses = Addresses { host: "node".into(), port: index, tls_port: 0, bus_port: 0 };
    Founder { id: NodeId(Id::from_bytes(bytes)), run, addresses }
}

/// Returns a founded map with the nodes in the order of their shards, primaries first.
fn founded(nodes: &[Founder], shards: u16, replicas: u16) -> ClusterMap {
    let shards = nodes.chunks(usize::from(replicas) + 1).zip(0..).map(|(nodes, number): (_, u16)| FoundShard {
        label: nodes[0].id.0,
        nodes: nodes.to_vec(),
        slots: Slot::all().skip(usize::from(number)).step_by(usize::from(shards)).collect(),
        weight: 100,
    });
    let mut map = ClusterMap::new();
    let found = MapCommand::Found { region: RegionId::MIN, shards: shards.collect(), at: Time::ZERO };
    map.apply(&found).expect("the founding is valid");
    map
}

fn node(index: u16) -> NodeId {
    founder(index, Run(1)).id
}

fn failed(index: u16) -> MapCommand {
    MapCommand::Failed { node: node(index), run: Run(1) }
}

fn promote(to: (u16, u64), former: (u16, u64)) -> MapCommand {
    let former = (node(former.0), Run(former.1));
    let (node, run) = (node(to.0), Run(to.1));
    MapCommand::Promote { shard: ShardId(0), node, run, former, has_all: false, at: Time::ZERO }
}

/// The same as [`promote`], but after a resignation.
fn succeed(to: (u16, u64), former: (u16, u64)) -> MapCommand {
    let MapCommand::Promote { shard, node, run, former, at, .. } = promote(to, former) else { unreachable!() };
    MapCommand::Promote { shard, node, run, former, has_all: true, at }
}

#[test]
fn repeated_report_needs_a_poll_only_while_its_shard_waits_for_a_primary() {
    let mut region = Region::new(2, 1);
    let is_news = |region: &mut Region, index, run, suspects: &[(NodeId, Run)]| {
        let report = Report { suspects: suspects.to_vec(), ..region.report(index, run) };
        region.controller.handle_report(region.now, report)
    };
    for (run, suspects) in [(1, &[][..]), (1, &[(node(0), Run(1))]), (1, &[]), (2, &[])] {
        assert_eq!([(); 2].map(|()| is_news(&mut region, 3, run, suspects)), [true, false]);
    }
    region.apply(&failed(0));
    assert_eq!([(); 2].map(|()| is_news(&mut region, 1, 1, &[])), [true, true]);
    assert!(!is_news(&mut region, 3, 2, &[]));
}

#[test]
fn only_present_primary_gets_a_lease_and_only_from_a_leader() {
    let mut region = Region::new(1, 1);
    assert!(region.grants(0, 1) && !region.grants(0, 2) && !region.grants(1, 1));
    region.controller.handle_leadership(region.now, None);
    assert_eq!(region.controller.answer(region.now, TERM, node(0), Run(1)), None);
}

#[test]
fn failed_primary_is_replaced_after_its_lease_and_a_new_report_of_its_replica() {
    let mut region = Region::new(1, 1);
    region.wait(300);
    assert!(region.grants(0, 1));
    region.apply(&failed(0));
    assert!(!region.grants(0, 1));
    region.wait(Lease::waits(OPTIONS.lease).as_millis() as u64 - 1);
    region.holds(1, 0, 9);
    region.wait(1);
    assert_eq!(region.poll(), None);
    region.holds(1, 0, 9);
    region.applies(&promote((1, 1), (0, 1)));
}

#[test]
fn delayed_report_does_not_count_as_new() {
    let mut region = Region::new(1, 1);
    region.apply(&failed(0));
    let early = region.report(1, 1);
    region.wait(1_100);
    region.says(Report { held: Some(Held { incarnation: Incarnation::FIRST, until: Time::ZERO }), ..early });
    assert_eq!(region.poll(), None);
}

#[test]
fn restarted_primary_is_replaced_according_to_new_reports() {
    let mut region = Region::new(1, 2);
    region.holds(1, 0, 5);
    region.wait(100);
    let report = region.report(0, 2);
    region.says(report);
    region.applies(&MapCommand::Started { node: founder(0, Run(2)) });
    region.holds(2, 0, 4);
    assert_eq!(region.poll(), None);
    region.wait(100);
    region.holds(1, 0, 6);
    let report = region.report(0, 2);
    region.says(report);
    region.applies(&promote((1, 1), (0, 1)));
}

#[test]
fn late_report_of_former_run_is_ignored() {
    let mut region = Region::new(1, 1);
    let (late, current) = (region.report(0, 1), region.report(0, 2));
    region.says(current);
    region.says(late.clone());
    region.applies(&MapCommand::Started { node: founder(0, Run(2)) });
    region.controller.handle_leadership(region.now, Some(Term(8)));
    region.says(late);
    assert_eq!(region.poll(), None);
}

#[test]
fn report_that_arrives_after_a_later_one_is_ignored() {
    let mut region = Region::new(1, 1);
    let resigns = Report { resigns_to: Some((node(1), Run(1))), ..region.report(0, 1) };
    let stays = region.report(0, 1);
    region.says(stays);
    region.says(resigns);
    assert!(region.grants(0, 1));
    assert_eq!(region.poll(), None);
}

#[test]
fn replica_of_later_primary_ranks_above_one_with_later_time() {
    let mut region = Region::new(1, 3);
    region.apply(&promote((1, 1), (0, 1)));
    region.apply(&failed(1));
    region.apply(&failed(0));
    region.wait(1_100);
    region.holds(2, 0, 1_000);
    // The incarnation of the node that was promoted in between.
    let incarnation = region.map.shards().next().map(|(_, shard)| shard.incarnation.number()).expect("a shard");
    region.holds(3, incarnation, 10);
    region.applies(&promote((3, 1), (1, 1)));
}

#[test]
fn returned_primary_continues_if_it_has_most_of_its_predecessors_data() {
    let mut region = Region::new(1, 2);
    let report = region.report(1, 2);
    region.says(report);
    region.apply(&promote((1, 1), (0, 1)));
    region.applies(&MapCommand::Started { node: founder(1, Run(2)) });
    region.apply(&failed(0));
    region.holds(2, 0, 5);
    let held = Some(Held { incarnation: Incarnation::FIRST, until: Time::from_ntp64(6) });
    let report = Report { held, ..region.report(1, 2) };
    region.says(report);
    region.applies(&promote((1, 2), (1, 1)));
}

#[test]
fn empty_shard_waits_for_failed_node_only_for_a_limited_time() {
    let mut region = Region::new(1, 1);
    region.apply(&failed(1));
    let report = region.report(0, 2);
    region.says(report);
    region.applies(&MapCommand::Started { node: founder(0, Run(2)) });
    for waited in [0, 4_999] {
        region.wait(waited);
        let report = region.report(0, 2);
        region.says(report);
        assert_eq!(region.poll(), None);
    }
    region.wait(1);
    region.applies(&promote((0, 2), (0, 1)));
}

#[test]
fn empty_shard_without_failed_nodes_continues_at_once() {
    let mut region = Region::new(1, 1);
    for index in [0, 1] {
        let report = region.report(index, 2);
        region.says(report);
        region.applies(&MapCommand::Started { node: founder(index, Run(2)) });
    }
    region.applies(&promote((0, 2), (0, 1)));
}

#[test]
fn resigned_primary_gets_no_lease_until_it_takes_that_back() {
    let mut region = Region::new(1, 1);
    let resigns = Report { resigns_to: Some((node(1), Run(2))), ..region.report(0, 1) };
    region.says(resigns);
    assert!(!region.grants(0, 1));
    // The named run is not the present one of the successor.
    assert_eq!(region.poll(), None);
    let stays = region.report(0, 1);
    region.says(stays);
    assert!(region.grants(0, 1));
    let resigns = Report { resigns_to: Some((node(1), Run(1))), ..region.report(0, 1) };
    region.says(resigns);
    region.applies(&succeed((1, 1), (0, 1)));
}

#[test]
fn resignation_in_former_term_is_ignored() {
    let mut region = Region::new(1, 1);
    let after = Some(Moment { term: Term(6), at: Duration::MAX });
    let resigns = Report { after, resigns_to: Some((node(1), Run(1))), ..region.report(0, 1) };
    region.says(resigns);
    assert_eq!(region.poll(), None);
    assert!(region.grants(0, 1));
}

#[test]
fn pending_promotion_blocks_the_lease_until_its_outcome_is_known() {
    let mut region = Region::new(1, 1);
    let resigns = Report { resigns_to: Some((node(1), Run(1))), ..region.report(0, 1) };
    region.says(resigns);
    assert_eq!(region.poll(), Some(succeed((1, 1), (0, 1))));
    let stays = region.report(0, 1);
    region.says(stays);
    region.apply(&failed(1));
    assert!(!region.grants(0, 1));
    region.controller.handle_outcome(TERM, &region.map);
    assert!(region.grants(0, 1));
}

#[test]
fn reelected_leader_does_not_answer_reports_of_its_former_term() {
    let mut region = Region::new(1, 1);
    let resigns = Report { resigns_to: Some((node(1), Run(1))), ..region.report(0, 1) };
    region.says(resigns);
    assert_eq!(region.poll(), Some(succeed((1, 1), (0, 1))));
    let stays = region.report(0, 1);
    region.says(stays);
    // The promotion is still in the log, and may be applied.
    region.controller.handle_leadership(region.now, Some(Term(8)));
    assert!(!region.grants(0, 1));
}

#[test]
fn reelected_leader_waits_like_a_new_one() {
    let mut region = Region::new(1, 1);
    region.apply(&failed(0));
    region.wait(1_000);
    region.controller.handle_leadership(region.now, Some(Term(8)));
    region.wait(500);
    let after = Some(Moment { term: Term(8), at: region.now });
    let report = Report { after, ..region.report(1, 1) };
    region.says(report);
    assert_eq!(region.poll(), None);
}

#[test]
fn failures_are_detected_after_loss_of_half_the_primaries() {
    let mut region = Region::new(2, 1);
    region.wait(600);
    for index in [1, 3] {
        let suspects = vec![(node(0), Run(1)), (node(2), Run(1))];
        let report = Report { suspects, ..region.report(index, 1) };
        region.says(report);
    }
    region.applies(&failed(0));
    region.applies(&failed(2));
}

#[test]
fn one_shard_of_two_is_not_a_majority() {
    let mut region = Region::new(2, 1);
    for index in 0..4 {
        let suspects = if index == 0 { vec![(node(2), Run(1))] } else { Vec::new() };
        let report = Report { suspects, ..region.report(index, 1) };
        region.says(report);
    }
    assert_eq!(region.poll(), None);
}

#[test]
fn failed_node_recovers_when_it_answers_and_is_not_suspected() {
    let mut region = Region::new(1, 1);
    region.apply(&failed(1));
    let suspects = Report { suspects: vec![(node(1), Run(1))], ..region.report(0, 1) };
    region.says(suspects);
    let report = region.report(1, 1);
    region.says(report);
    assert_eq!(region.poll(), None);
    let trusts = region.report(0, 1);
    region.says(trusts);
    region.applies(&MapCommand::Recovered { node: node(1), run: Run(1) });
}

#[test]
fn round_is_full_when_every_node_waits() {
    let region = Region::new(2, 1);
    assert!(!region.controller.is_round_full(3) && region.controller.is_round_full(4));
    assert!(!Controller::new(OPTIONS).is_round_full(0));
}
