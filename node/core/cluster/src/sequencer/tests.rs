//! The order of steps, seen from one node. The simulation of whole regions has the rest.

use std::{sync::Arc, time::Duration};

use clock::{Incarnation, RegionId, Time};
use node_protocol::slot::{Slot, SlotSet};

use super::{
    Declined, Effect, NodeState, Outcome, RequestId, Sequencer, SequencerOptions, Work, WorkId,
    limits::{FOLLOWER_MAX, HAND_OVER_MAX, HOLD_BUDGET, QUIET_MAX, SUCCESSION_MAX},
};
use crate::{
    Access, Addresses, Assignment, ClusterMap, Epoch, Followers, FoundShard, Founder, Id, MapCommand, NodeId,
    ReportReply, Route, Run, Settled, ShardId, control::Request, controller::Moment,
};

const RUN: Run = Run(1);
const REQUEST: RequestId = RequestId(1);
const WRITE: Access =
    Access { writes: true, readonly_session: false, asking: false, over_tls: false, leased: true, waited: false };

/// A node, and the effects of its sequencer that were not looked at yet.
struct Node {
    sequencer: Sequencer,
    now: Duration,
    serving: Option<Incarnation>,
    replicas: Followers,
}

fn id(number: u8) -> NodeId {
    NodeId(Id::from_bytes([number; Id::BYTES]))
}

/// Returns a map with one shard: node 0 is its primary, node 1 its replica.
fn map() -> ClusterMap {
    let addresses = Addresses { host: "node".into(), port: 1, tls_port: 0, bus_port: 2 };
    let nodes = [0, 1].map(|number| Founder { id: id(number), run: RUN, addresses: addresses.clone() }).into();
    let shards = vec![FoundShard { label: Id::from_bytes([9; Id::BYTES]), nodes, slots: SlotSet::all(), weight: 100 }];
    let mut map = ClusterMap::new();
    map.apply(&MapCommand::Found { region: RegionId::MIN, shards, at: Time::ZERO }).expect("the founding is valid");
    map
}

/// Returns the map after the replica has replaced the primary.
fn promoted() -> ClusterMap {
    let (mut map, former) = (map(), (id(0), RUN));
    let promote =
        MapCommand::Promote { shard: ShardId(0), node: id(1), run: RUN, former, has_all: true, at: Time::ZERO };
    map.apply(&promote).expect("the promotion is valid");
    map
}

fn incarnation(map: &ClusterMap) -> Option<Incarnation> {
    map.shard(ShardId(0)).map(|shard| shard.incarnation)
}

impl Node {
    /// Returns a primary that serves under the first map, with a connected replica.
    fn primary() -> Self {
        let (lease, max_drift) = (Duration::from_secs(1), Duration::from_millis(500));
        let sequencer = Sequencer::new(id(0), RUN, SequencerOptions { lease, max_drift, hold_budget: HOLD_BUDGET });
        let now = Duration::from_secs(100);
        let mut node = Self { sequencer, now, serving: incarnation(&map()), replicas: Followers::default() };
        node.replicas.expect(id(1), Epoch::default());
        node.acknowledge();
        node.call(|sequencer, node| sequencer.handle_map(node, Arc::new(map())));
        node.finish();
        node
    }

    fn call(&mut self, call: impl FnOnce(&mut Sequencer, NodeState<'_>)) {
        let (now, serving, movers) = (self.now, self.serving, Followers::default());
        call(
            &mut self.sequencer,
            NodeState { now, serving, replicas: &self.replicas, movers: &movers, is_filling: false },
        );
    }

    fn effects(&mut self) -> Vec<Effect> {
        std::iter::from_fn(|| self.sequencer.poll_effect()).collect()
    }

    /// Returns the work that has begun, if there is exactly one piece.
    fn work(&mut self) -> (WorkId, Work) {
        let begun = |effect| if let Effect::Begin(id, work) = effect { Some((id, work)) } else { None };
        let mut begun: Vec<_> = self.effects().into_iter().filter_map(begun).collect();
        assert_eq!(begun.len(), 1, "{begun:?}");
        begun.remove(0)
    }

    /// Finishes all work, and returns the assignment that follows.
    fn finish(&mut self) -> Option<Assignment> {
        let mut next = None;
        loop {
            let effects = self.effects();
            if effects.is_empty() {
                return next;
            }
            for effect in effects {
                match effect {
                    Effect::Begin(id, _) => {
                        self.call(|sequencer, node| sequencer.handle_outcome(node, id, Outcome::Done))
                    }
                    Effect::Assign(assignment) => next = Some(*assignment),
                    _ => {}
                }
            }
        }
    }

    /// The replica acknowledges everything up to now.
    fn acknowledge(&mut self) {
        let settled = Settled { until: Time::ZERO, offset: 0, as_of: self.now };
        self.replicas.acknowledged(id(1), Epoch::default(), settled, self.now);
    }

    /// Lets time pass, and returns the answer to the request, if there is one.
    fn after(&mut self, time: Duration) -> Option<Result<(), Declined>> {
        self.now += time;
        self.call(Sequencer::handle_change);
        self.effects().into_iter().find_map(|effect| match effect {
            Effect::Answer(REQUEST, outcome) => Some(outcome),
            _ => None,
        })
    }

    /// Returns whether batches of other regions have to wait, if that has changed.
    fn holds_batches(&mut self) -> Option<bool> {
        self.effects().into_iter().rev().find_map(|effect| match effect {
            Effect::Leave(is_leaving) => Some(is_leaving),
            _ => None,
        })
    }

    /// Gets a lease, and returns the new end of promises, if that has changed.
    fn get_lease(&mut self) -> Option<Duration> {
        let (asked, lease) = (self.now, self.serving);
        let answer =
            ReportReply { epoch: map().epoch(), lease, moment: Moment::for_tests(1, asked), loading: Vec::new() };
        self.call(|sequencer, node| sequencer.handle_answer(node, asked, &answer));
        self.promises_until()
    }

    fn promises_until(&mut self) -> Option<Duration> {
        self.effects().into_iter().rev().find_map(|effect| match effect {
            Effect::Promise(until) => Some(until),
            _ => None,
        })
    }

    fn routes(&self) -> Route<'_> {
        self.sequencer.routing().route(Slot::of(b"key"), WRITE)
    }

    /// Asks the primary to hand over, up to the point at which its replica is asked to succeed.
    fn resign(&mut self) -> WorkId {
        self.call(|sequencer, node| sequencer.handle_hand_over(node, REQUEST, id(1)));
        let (quiet, work) = self.work();
        assert!(matches!(work, Work::Quiet) && self.routes() == Route::Hold, "writes are held before they end");
        self.now += Duration::from_millis(1);
        self.call(|sequencer, node| sequencer.handle_outcome(node, quiet, Outcome::Done));
        assert!(self.effects().iter().all(|effect| !matches!(effect, Effect::Begin(..))), "the replica lacks writes");
        self.acknowledge();
        self.call(Sequencer::handle_change);
        let (told, work) = self.work();
        assert!(matches!(work, Work::Call(to, request, _) if to == id(1) && matches!(*request, Request::Succeed)));
        told
    }
}

#[test]
fn replaced_primary_stops_writes_before_it_follows() {
    let mut node = Node::primary();
    node.call(|sequencer, node| sequencer.handle_map(node, Arc::new(promoted())));
    assert!(matches!(node.routes(), Route::Moved(_)), "clients are redirected at once");
    let (quiet, work) = node.work();
    assert!(matches!(work, Work::Quiet));
    node.call(|sequencer, node| sequencer.handle_outcome(node, quiet, Outcome::Done));
    assert!(matches!(node.finish(), Some(Assignment::Replica { primary, .. }) if primary == id(1)));
}

#[test]
fn maps_are_carried_out_one_after_the_other() {
    let mut node = Node::primary();
    node.call(|sequencer, node| sequencer.handle_map(node, Arc::new(promoted())));
    let mut next = promoted();
    let former = (id(1), RUN);
    let back = MapCommand::Promote { shard: ShardId(0), node: id(0), run: RUN, former, has_all: true, at: Time::ZERO };
    next.apply(&back).expect("the promotion is valid");
    node.call(|sequencer, node| sequencer.handle_map(node, Arc::new(next.clone())));
    // The former map is still being carried out, but clients already wait for this node.
    assert_eq!(node.routes(), Route::Hold);
    let Some(Assignment::Primary { incarnation: begun, .. }) = node.finish() else {
        panic!("the node is not the primary")
    };
    assert_eq!(Some(begun.origin.incarnation()), incarnation(&next));
}

#[test]
fn primary_hands_over_when_its_replica_has_everything() {
    let mut node = Node::primary();
    let told = node.resign();
    node.call(|sequencer, node| sequencer.handle_outcome(node, told, Outcome::Done));
    assert_eq!(node.sequencer.report(founder(), (None, None), Vec::new()).resigns_to, Some((id(1), RUN)));
    assert_eq!(node.after(Duration::ZERO), None, "the map has not changed yet");
    node.call(|sequencer, node| sequencer.handle_map(node, Arc::new(promoted())));
    assert_eq!(node.after(Duration::ZERO), Some(Ok(())));
    assert!(matches!(node.routes(), Route::Moved(_)));
}

#[test]
fn primary_promises_nothing_beyond_its_lease_or_the_start_of_a_hand_over() {
    let mut node = Node::primary();
    assert_eq!(node.get_lease(), Some(node.now + Duration::from_secs(1)));
    node.now += Duration::from_millis(100);
    node.call(|sequencer, node| sequencer.handle_hand_over(node, REQUEST, id(1)));
    assert_eq!(node.promises_until(), Some(node.now));
    node.now += Duration::from_millis(100);
    assert_eq!(node.get_lease(), None, "the replica is about to take over");
    assert_eq!(node.after(Duration::from_secs(1)), Some(Err(Declined::Busy)));
    node.now += Duration::from_millis(1);
    assert_eq!(node.get_lease(), Some(node.now + Duration::from_secs(1)));
}

#[test]
fn primary_continues_if_the_map_does_not_change_in_time() {
    let mut node = Node::primary();
    let told = node.resign();
    node.call(|sequencer, node| sequencer.handle_outcome(node, told, Outcome::Done));
    assert_eq!(node.after(SUCCESSION_MAX), Some(Err(Declined::NotAgreed)));
    assert_eq!(
        (node.sequencer.report(founder(), (None, None), Vec::new()).resigns_to, node.routes()),
        (None, Route::Here)
    );
}

#[test]
fn hand_over_is_declined_quickly_if_it_cannot_succeed() {
    let mut node = Node::primary();
    node.call(|sequencer, node| sequencer.handle_hand_over(node, REQUEST, id(7)));
    assert_eq!(node.after(Duration::ZERO), Some(Err(Declined::NotPrimary)));
    node.replicas.lost(id(1), Epoch::default());
    node.call(|sequencer, node| sequencer.handle_hand_over(node, REQUEST, id(1)));
    assert_eq!((node.after(Duration::ZERO), node.routes()), (None, Route::Here));
    node.call(|sequencer, node| sequencer.handle_hand_over(node, RequestId(2), id(1)));
    assert!(matches!(node.effects()[..], [Effect::Answer(RequestId(2), Err(Declined::Busy))]));
    assert_eq!(node.after(FOLLOWER_MAX), Some(Err(Declined::NotConnected)));
}

#[test]
fn clients_are_not_held_for_a_replica_that_does_not_catch_up() {
    let mut node = Node::primary();
    node.call(|sequencer, node| sequencer.handle_hand_over(node, REQUEST, id(1)));
    let (quiet, _) = node.work();
    node.now += Duration::from_millis(1);
    node.call(|sequencer, node| sequencer.handle_outcome(node, quiet, Outcome::Done));
    assert_eq!(node.after(HAND_OVER_MAX), Some(Err(Declined::NotCaughtUp)));
    assert_eq!(node.routes(), Route::Here);
}

#[test]
fn clients_are_not_held_for_a_long_script() {
    let mut node = Node::primary();
    node.call(|sequencer, node| sequencer.handle_hand_over(node, REQUEST, id(1)));
    let (quiet, _) = node.work();
    assert_eq!((node.after(QUIET_MAX), node.routes()), (Some(Err(Declined::Busy)), Route::Here));
    node.call(|sequencer, node| sequencer.handle_outcome(node, quiet, Outcome::Done));
    assert!(!node.sequencer.hands_over() && node.effects().is_empty());
}

#[test]
fn batches_of_other_regions_wait_for_as_long_as_a_hand_over_lasts() {
    let mut node = Node::primary();
    node.call(|sequencer, node| sequencer.handle_hand_over(node, REQUEST, id(1)));
    assert_eq!(node.holds_batches(), Some(true), "the successor would lack what is reported as seen");
    node.now += QUIET_MAX;
    node.call(Sequencer::handle_change);
    assert_eq!((node.holds_batches(), node.routes()), (Some(false), Route::Here));
}

#[test]
fn replaced_primary_takes_no_batch_of_another_region() {
    let mut node = Node::primary();
    node.call(|sequencer, node| sequencer.handle_map(node, Arc::new(promoted())));
    assert_eq!(node.holds_batches(), Some(true));
}

fn founder() -> Founder {
    let addresses = Addresses { host: "node".into(), port: 1, tls_port: 0, bus_port: 2 };
    Founder { id: id(0), run: RUN, addresses }
}
