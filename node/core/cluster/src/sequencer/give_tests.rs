//! Slots that move to a target which answers late, seen from their owner, in virtual time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use clock::{Incarnation, RegionId, Time};
use node_protocol::slot::{Slot, SlotSet};

use super::{
    Effect, News, NodeState, Outcome, Sequencer, SequencerOptions, Work, WorkId,
    limits::{HOLD_BUDGET, HOLD_BUDGET_MAX},
};
use crate::{
    Addresses, ClusterMap, Epoch, Followers, FoundShard, Founder, Id, MapCommand, NodeId, Run, Settled, ShardId,
    control::{Request, Response},
    transfers::OfferReply,
};

const RUN: Run = Run(1);

/// The virtual time after which a move counts as stuck.
const PATIENCE: Duration = Duration::from_secs(60);

fn id(number: u8) -> NodeId {
    NodeId(Id::from_bytes([number; Id::BYTES]))
}

/// Returns a map with two primaries, and one slot that moves from the first to the second.
fn map() -> ClusterMap {
    let addresses = Addresses { host: "node".into(), port: 1, tls_port: 0, bus_port: 2 };
    let shard = |number: u8, slots: SlotSet| FoundShard {
        label: Id::from_bytes([10 + number; Id::BYTES]),
        nodes: vec![Founder { id: id(number), run: RUN, addresses: addresses.clone() }],
        slots,
        weight: 100,
    };
    let shards = vec![shard(0, SlotSet::all()), shard(1, SlotSet::new())];
    let mut map = ClusterMap::new();
    map.apply(&MapCommand::Found { region: RegionId::MIN, shards, at: Time::ZERO }).expect("the founding is valid");
    let slots = [Slot::of(b"key")].into_iter().collect();
    map.apply(&MapCommand::Move { slots, to: ShardId(1) }).expect("the move is valid");
    map
}

/// The owner of a slot that moves, and a target that acknowledges everything `late`.
struct Owner {
    sequencer: Sequencer,
    map: ClusterMap,
    late: Duration,
    now: Duration,
    serving: Option<Incarnation>,
    movers: Followers,
    /// The moments that the target will acknowledge, by the time at which it does.
    coming: BTreeMap<Duration, Duration>,
    held: Vec<Duration>,
    /// When it has the data of its homes.
    filled: Duration,
}

impl Owner {
    fn new(late: Duration) -> Self {
        let (lease, max_drift) = (Duration::from_secs(1), Duration::from_millis(500));
        let sequencer = Sequencer::new(id(0), RUN, SequencerOptions { lease, max_drift, hold_budget: HOLD_BUDGET });
        let (map, now, mut movers) = (map(), Duration::from_secs(100), Followers::default());
        let since = map.moving(Slot::of(b"key")).expect("the slot moves").since;
        movers.expect(id(1), since);
        let serving = map.shard(ShardId(0)).map(|shard| shard.incarnation);
        let (coming, held, filled) = Default::default();
        let mut owner = Self { sequencer, map, late, now, serving, movers, coming, held, filled };
        owner.acknowledge(Duration::ZERO);
        owner.learn_map();
        owner
    }

    fn call(&mut self, call: impl FnOnce(&mut Sequencer, NodeState<'_>)) {
        let (now, serving, replicas) = (self.now, self.serving, Followers::default());
        let (movers, is_filling) = (&self.movers, now < self.filled);
        call(&mut self.sequencer, NodeState { now, serving, replicas: &replicas, movers, is_filling });
    }

    fn learn_map(&mut self) {
        let map = Arc::new(self.map.clone());
        self.call(|sequencer, node| sequencer.handle_map(node, map));
    }

    fn acknowledge(&mut self, as_of: Duration) {
        let since = self.map.moving(Slot::of(b"key")).map_or(Epoch::default(), |moving| moving.since);
        self.movers.acknowledged(id(1), since, Settled { until: Time::ZERO, offset: 0, as_of }, self.now);
    }

    /// Carries out all effects, and returns whether the slot has moved.
    fn carry_out(&mut self) -> bool {
        let mut has_moved = false;
        while let Some(effect) = self.sequencer.poll_effect() {
            match effect {
                Effect::Hurry(moment) => _ = self.coming.insert(self.now + self.late, moment),
                Effect::Begin(id, work) => self.work(id, work),
                Effect::Tell(News::Held(held)) => self.held.push(held),
                Effect::Tell(News::Moved { .. }) => has_moved = true,
                _ => {}
            }
        }
        has_moved
    }

    fn work(&mut self, id: WorkId, work: Work) {
        let outcome = match work {
            Work::Propose(command) => {
                self.map.apply(&command).expect("the sequencer proposes valid changes");
                self.learn_map();
                Outcome::Done
            }
            Work::Call(_, request, _) if matches!(*request, Request::Give(_)) => {
                Outcome::Response(Response::Given(OfferReply::Taken))
            }
            _ => Outcome::Done,
        };
        self.call(|sequencer, node| sequencer.handle_outcome(node, id, outcome));
    }

    /// Lets time pass until the slot has moved, and returns how long that took.
    fn until_moved(&mut self) -> Duration {
        let began = self.now;
        while !self.carry_out() {
            let next = self.coming.keys().next().copied();
            let next =
                next.into_iter().chain(self.sequencer.poll_timeout()).min().expect("the sequencer waits for something");
            self.now = next.max(self.now);
            assert!(self.now < began + PATIENCE, "the slot never moves; it was held for {:?}", self.held);
            while let Some(entry) = self.coming.first_entry().filter(|entry| *entry.key() <= self.now) {
                let moment = entry.remove();
                self.acknowledge(moment);
            }
            self.call(Sequencer::handle_change);
            assert!(self.sequencer.poll_timeout().is_none_or(|due| due > self.now), "a deadline has had no effect");
        }
        self.now - began
    }
}

#[test]
fn slots_move_to_a_target_that_takes_hundreds_of_milliseconds_to_answer() {
    for late in [1, 30, 120, 400].map(Duration::from_millis) {
        let mut owner = Owner::new(late);
        owner.until_moved();
        let longest = owner.held.iter().max().copied().expect("the slot was held");
        assert!(longest >= late && longest <= 2 * late.max(HOLD_BUDGET), "{late:?}: held for {longest:?}");
        assert!(longest <= HOLD_BUDGET_MAX);
    }
}

#[test]
fn slots_stay_and_are_not_held_until_their_owner_is_filled() {
    let mut owner = Owner::new(Duration::from_millis(1));
    owner.filled = owner.now + Duration::from_secs(20);
    owner.until_moved();
    assert!(owner.now >= owner.filled);
    assert_eq!(owner.held.len(), 1);
}
