//! Drives the sequencer of each process, as the agent of a real node does: tells it what happens, and carries out its
//! effects, with the time that things take.
//!
//! Operators, the network and, in stormy weather, faults strike more often than by chance at the moment at which slots
//! are given.

use std::{sync::Arc, time::Duration};

use node_cluster::{
    ClusterMap, Epoch, Followers, NodeId, NodeState, Offer, OfferReply, Sequencer, Settled, Transfers,
    control::{Request, Response},
    sequencer::{Declined, Effect, Outcome, RequestId, Work, WorkId},
};
use node_protocol::slot::SlotSet;
use rand::RngExt;

use super::{
    Event, Region, What,
    process::{DRIFT_MAX, Process},
    raft::{ProcessId, Proposer},
};
use crate::Broken;

/// How long a move may hold its slots at first. Messages take longer here than between real nodes.
pub(crate) const HOLD_BUDGET: Duration = Duration::from_millis(120);
/// How long a node waits for the answer of another at most.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long a proposal may take in the worst case.
const SLOW_MS: u64 = 400;

impl Process {
    /// Returns the followers as the sequencer sees them. Some broken rules report more than there is.
    fn reported(&self, now: Duration) -> (Followers, Followers) {
        let (mut replicas, mut movers) = (self.followers.clone(), self.movers.clone());
        let complete = |followers: &mut Followers, is_any: bool| {
            for (node, follower) in followers.clone().iter().filter(|(_, follower)| is_any || follower.is_online) {
                let settled = Settled { until: follower.until, offset: follower.offset, as_of: now };
                followers.acknowledged(node, follower.since, settled, now);
            }
        };
        match self.broken {
            Some(Broken::SucceedsTooSoon) if self.sequencer.hands_over() => complete(&mut replicas, false),
            Some(Broken::GivesTooSoon) => complete(&mut movers, false),
            Some(Broken::MovesWithoutReplicas) if !self.sequencer.hands_over() => complete(&mut replicas, true),
            _ => {}
        }
        (replicas, movers)
    }

    /// If this rule is broken, a primary that hands over does not know that it has taken slots.
    fn hide_transfers(&mut self) -> Option<Transfers> {
        let hides = self.broken == Some(Broken::ResignsThoughItTook) && self.sequencer.hands_over();
        let none = Transfers::new(self.node.id, self.node.run);
        hides.then(|| std::mem::replace(self.sequencer.transfers_mut(), none))
    }

    /// Replaces the slots that the process has given and taken, and the routing.
    pub(super) fn set_transfers(&mut self, transfers: Transfers) {
        *self.sequencer.transfers_mut() = transfers;
        let hold = self.sequencer.hold(SlotSet::new());
        self.sequencer.release(hold);
    }

    /// Carries out an effect that concerns the store, and returns any other.
    fn carry_out_at_once(&self, effect: Effect) -> Option<Effect> {
        match effect {
            Effect::OwnAtMost(slots) => self.store.narrow_owned(&slots),
            Effect::Own(slots, epoch) => self.store.set_owned(slots, epoch.0),
            Effect::StampAbove(slots) => self.store.stamp_above_slots(&slots),
            Effect::Leave(is_leaving) => self.store.settings().set_leaving(is_leaving),
            Effect::Promise(_) if self.broken == Some(Broken::PromisesWithoutLease) => {}
            Effect::Promise(until) => self.store.settings().succession.promise_until(until),
            other => return Some(other),
        }
        None
    }
}

impl Region {
    /// Calls the sequencer of a process, and carries out its effects.
    pub(crate) fn sequencer<T>(&mut self, index: usize, call: impl FnOnce(&mut Sequencer, NodeState<'_>) -> T) -> T {
        let process = &mut self.processes[index];
        let (now, serving) = (process.clock.at(self.now).monotonic, process.progress.serving());
        let (replicas, movers) = process.reported(now);
        let hidden = process.hide_transfers();
        let node = NodeState { now, serving, replicas: &replicas, movers: &movers, is_filling: process.is_filling };
        let result = call(&mut process.sequencer, node);
        hidden.into_iter().for_each(|hidden| process.set_transfers(hidden));
        let mut later = Vec::new();
        while let Some(effect) = process.sequencer.poll_effect() {
            later.extend(process.carry_out_at_once(effect));
        }
        process.publish();
        later.into_iter().for_each(|effect| self.carry_out(index, effect));
        self.look_later(index);
        result
    }

    /// Lets the sequencer of a process look at what has changed.
    pub(crate) fn look(&mut self, index: usize) {
        self.processes[index].looks_at = None;
        self.sequencer(index, Sequencer::handle_change);
    }

    /// Lets the sequencer look if it waits for what followers acknowledge.
    pub(crate) fn look_at_followers(&mut self, index: usize) {
        if self.processes[index].sequencer.awaits_followers() != (false, false) {
            self.sequencer(index, Sequencer::handle_change);
        }
    }

    fn look_later(&mut self, index: usize) {
        let process = &mut self.processes[index];
        let Some(due) = process.sequencer.poll_timeout() else { return };
        let at = process.clock.true_time(due).max(self.now);
        if process.looks_at.is_none_or(|known| at < known) {
            process.looks_at = Some(at);
            let run = process.node.run;
            self.after(at - self.now, Event::For(index, run, What::Look));
        }
    }

    fn carry_out(&mut self, index: usize, effect: Effect) {
        match effect {
            Effect::Assign(next) => {
                self.processes[index].next = Some(*next);
                let late = if self.random.random_ratio(1, 5) { 80 } else { 4 };
                self.soon(index, late, What::Assign);
            }
            Effect::Report => self.soon(index, 1, What::Report),
            Effect::Begin(id, work) => self.work(index, id, work),
            Effect::Answer(request, outcome) if self.leaving_request == Some((index, request)) => {
                self.leaving_request = None;
                self.soon(index, 1, What::Leave(outcome.is_ok()));
            }
            Effect::Answer(request, outcome) => {
                if let Some((by, work)) = self.processes[index].asked.remove(&request) {
                    let response =
                        outcome.map_or_else(|declined| Response::Failed(declined.to_string()), |()| Response::Done);
                    self.send(index, by, What::Worked(work, Outcome::Response(response)));
                }
            }
            Effect::Tell(news) => note!(self, "{index}: {news:?}"),
            // Feeds are polled often enough here.
            Effect::Hurry(_)
            | Effect::OwnAtMost(_)
            | Effect::Own(..)
            | Effect::StampAbove(_)
            | Effect::Leave(_)
            | Effect::Promise(_) => {}
        }
    }

    fn work(&mut self, index: usize, id: WorkId, work: Work) {
        let process = &self.processes[index];
        let (quiet, run) = (process.turns_until.saturating_sub(self.now), process.node.run);
        match work {
            Work::Quiet => self.after(quiet, Event::For(index, run, What::Worked(id, Outcome::Done))),
            Work::PassStamps => {
                process.store.stamp_above(process.clock.at(self.now).wall.after(DRIFT_MAX));
                self.soon(index, 5, What::Worked(id, Outcome::Done));
            }
            Work::Drop(slots, _) => {
                let map = process.map.clone();
                self.after(quiet, Event::For(index, run, What::Drop(id, slots, map)));
            }
            Work::Load(map) => self.soon(index, 30, What::Load(id, map)),
            Work::Call(to, request, patience) => self.call(index, id, to, *request, patience),
            Work::Propose(command) => {
                let late = if self.random.random_ratio(1, 3) { SLOW_MS } else { 10 };
                self.after_ms(late, Event::Append(Some(Proposer::Sequencer((index, run), id)), *command));
            }
        }
    }

    /// Drops the slots of other shards, and records that a map was carried out.
    pub(crate) fn drop_slots(&mut self, index: usize, id: WorkId, slots: &SlotSet, map: Arc<ClusterMap>) {
        self.count_reasons(index);
        let process = &mut self.processes[index];
        process.store.clear_slots(slots);
        process.carried = map;
        self.note_carried(index, slots);
        self.sequencer(index, |sequencer, node| sequencer.handle_outcome(node, id, Outcome::Done));
    }

    /// Sends a request to another node. Without an answer it fails after a while.
    fn call(&mut self, index: usize, id: WorkId, to: NodeId, request: Request, patience: Duration) {
        let by = (index, self.processes[index].node.run);
        let place = self.index_of(to);
        let is_lost = match &request {
            Request::Prepared { at } => {
                self.disturb_move(index, place, *at);
                false
            }
            Request::Give(offer) => self.disturb_offer(index, place, offer),
            _ => false,
        };
        let process = &self.processes[index];
        if process.is_up && !process.is_stopped && !is_lost {
            self.send(index, (place, self.processes[place].node.run), What::Asked(by, id, Box::new(request)));
        }
        let most = patience.min(ANSWER_MAX);
        let silence = self.random.random_range(most / 4..most);
        let failed = Outcome::Failed(Declined::NotTold("no answer".to_owned()));
        self.after(silence, Event::For(index, by.1, What::Worked(id, failed)));
    }

    /// Handles the request of another node's sequencer.
    pub(crate) fn asked(&mut self, index: usize, by: ProcessId, work: WorkId, request: Request) {
        match request {
            Request::Succeed => {
                self.sequencer(index, Sequencer::handle_succession);
                self.send(index, by, What::Worked(work, Outcome::Response(Response::Done)));
            }
            Request::Prepared { at } => {
                let id = self.new_request(index);
                self.processes[index].asked.insert(id, (by, work));
                self.sequencer(index, |sequencer, node| sequencer.handle_prepared(node, id, at));
            }
            Request::Give(offer) => {
                let answer = self.take_slots(index, by, &offer);
                self.send(index, by, What::Worked(work, Outcome::Response(Response::Given(answer))));
            }
            other => unreachable!("a sequencer does not send {other:?}"),
        }
    }

    pub(super) fn new_request(&mut self, index: usize) -> RequestId {
        self.processes[index].requests += 1;
        RequestId(self.processes[index].requests)
    }

    /// Asks a primary to hand over to a replica, as an operator would.
    pub(crate) fn hand_over(&mut self, index: usize, to: NodeId) {
        let id = self.new_request(index);
        self.sequencer(index, |sequencer, node| sequencer.handle_hand_over(node, id, to));
    }

    fn take_slots(&mut self, index: usize, by: ProcessId, offer: &Offer) -> OfferReply {
        let was_unconfirmed = self.processes[index].sequencer.transfers().is_unconfirmed();
        let answer = self.sequencer(index, |sequencer, node| sequencer.handle_offer(node, offer));
        if answer == OfferReply::Taken {
            let process = &mut self.processes[index];
            process.taken_at = process.taken_at.filter(|_| was_unconfirmed).or(Some(self.now));
            self.lose_replica_soon(index, 10);
            self.fail_party_soon(index, by.0);
            if !self.loses_replicas && self.random.random_ratio(1, 3) {
                self.after_ms(SLOW_MS, Event::FailNow(index));
            }
        }
        note!(self, "{index} is offered the slots that were prepared at {}: {answer:?}", offer.prepared);
        answer
    }

    /// Disturbs a move whose target is asked whether it is ready: its replica may go away, and sometimes one end of the
    /// move hands over to its replica at this moment, as an operator could.
    fn disturb_move(&mut self, index: usize, target: usize, at: Epoch) {
        let map = self.processes[index].map.clone();
        let Some((slot, moving)) = map.moves_prepared(at).next() else { return };
        self.lose_replica_soon(target, 100);
        let shard = if self.random.random_ratio(2, 3) { map.owner(slot) } else { Some(moving.to) };
        let Some((shard, primary)) = shard.and_then(|id| Some((id, map.shard(id)?.primary))) else { return };
        let heir = map.replicas(shard).next().map(|(node, _)| node);
        if let Some(heir) = heir.filter(|_| self.random.random_ratio(1, 4)) {
            let primary = self.index_of(primary);
            self.soon(primary, HOLD_BUDGET.as_millis() as u64, What::HandOver(heir));
        }
    }

    /// Disturbs the first offer of slots: a node may fail, or the offer gets lost. Returns whether it does.
    fn disturb_offer(&mut self, index: usize, target: usize, offer: &Offer) -> bool {
        if self.processes[index].offered.replace(offer.prepared) == Some(offer.prepared) {
            return false;
        }
        let victim = [index, target, target, self.raft.leader.0][self.random.random_range(0..4)];
        if self.random.random_ratio(1, 4) {
            if self.random.random_ratio(1, 2) {
                self.fail_now(victim);
            } else {
                self.after(Duration::ZERO, Event::FailNow(victim));
            }
        }
        let is_lost = self.random.random_ratio(1, 3);
        if is_lost {
            self.break_feed(index, offer.to);
        }
        is_lost
    }
}
