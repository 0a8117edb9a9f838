//! The giving side of slot moves: how slots leave this node while clients write to them. `take` is the other side.
//!
//! The map says which slots move to which shard. Replication feeds them to the target, the primary of that shard, for
//! as long as that takes. This node waits until the target has caught up, and then keeps the slot transfer as short as
//! possible:
//! 1. *Rehearsal*: does the target receive within a few milliseconds what was written just now? If not, no client has
//!    to wait to find that out. This node also asks the target whether it is ready: a target whose replicas are away
//!    takes no slots.
//! 2. The map marks the slots as *prepared*, and the target learns that. This takes disk syncs, but no client waits for
//!    them.
//! 3. Requests for the slots are held, and this node waits for those that are running. From then on nothing writes to
//!    the slots.
//! 4. The target acknowledges the last writes. That takes one round trip.
//! 5. This node gives the slots away with one message. When the target has answered, clients are redirected to the
//!    target, which serves the slots. The map follows, and this node drops its data of the slots.
//!
//! # Which node owns the slots
//! This node, until the fifth step, whatever fails. [`Transfers`](crate::Transfers) handles failures in that
//! step.
//!
//! # How long writes wait
//! Writes wait for at most the hold budget until the message is sent. If the target does not have everything by then,
//! requests continue here, and this node tries again after a pause, up to [`MOVE_TRIES`] times. After that it withdraws
//! the preparation, so that an operator can stop the move, tells the failure, and starts again. The limit holds only as
//! far as the threads of both nodes get to run: a node cannot release a hold while the machine runs something else.
//!
//! If both nodes are so busy that the target never catches up within the limit, slots would not move, although this is
//! where moving them helps most. So the budget doubles each time all tries have failed, up to [`HOLD_BUDGET_MAX`], and
//! the node tells operators. The next slots start with the short budget.

use std::time::Duration;

use node_protocol::slot::Slot;

use super::{
    Declined, Effect, Hold, News, NodeState, Outcome, Sequencer, Work, WorkId,
    limits::{CHANGE_MAX, GIVE_MAX, GIVE_PAUSE, HOLD_BUDGET_MAX, MOVE_PAUSE, MOVE_REST, MOVE_TRIES, MOVE_TRIES_AGAIN},
};
use crate::{
    assignment::{MovingSlots, leaving},
    command::MapCommand,
    control::{Request, Response},
    id::{Epoch, NodeId},
    transfers::{OfferReply, SlotOverride},
};

/// The slots that leave this node.
#[derive(Debug)]
pub(super) struct Giving {
    /// How long slots may be held at present.
    budget: Duration,
    /// When the next attempt may begin.
    again: Duration,
    current: Option<Move>,
}

/// An attempt to hand over the slots that move to one target.
#[derive(Debug)]
struct Move {
    target: NodeId,
    moving: MovingSlots,
    /// One of the slots.
    first: Slot,
    /// The epoch at which the map prepared the slots, as this attempt knows it.
    prepared: Option<Epoch>,
    began: Duration,
    /// How many holds or rehearsals may still fail, and the pause after the next one.
    tries: (usize, Duration),
    /// The hold on the slots, and when it began.
    hold: Option<(Hold, Duration)>,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    /// The target receives everything as of a moment.
    Rehearse { of: Duration, until: Duration },
    /// A pause, because the target did not catch up.
    Rest { until: Duration },
    /// The target says when it knows the map and is ready.
    Ask(WorkId),
    /// The map prepares the slots.
    Prepare(WorkId),
    /// This node learns the new map.
    Agree { until: Duration },
    /// Requests that began before the hold end.
    Quiet(WorkId),
    /// The target receives the last writes as of a moment.
    CatchUp { of: Duration },
    /// The target answers the offer.
    Offer(WorkId),
    /// A pause, because the answer decided nothing.
    OfferAgain { at: Duration },
    /// The attempt has failed. The map undoes the preparation.
    Void { declined: Declined, until: Duration },
}

/// What follows for an attempt.
enum Next {
    Wait,
    Go(Stage),
    /// The target did not catch up within the budget.
    Late,
    /// The attempt has failed, and the preparation has to be undone.
    Failed(Declined),
    Ended(Result<(), Declined>),
}

impl Giving {
    pub(super) const fn new(budget: Duration) -> Self {
        Self { budget, again: Duration::ZERO, current: None }
    }

    pub(super) fn awaits(&self, work: WorkId) -> bool {
        let stage = self.current.as_ref().map(|current| &current.stage);
        let awaits = |id: &WorkId| *id == work;
        matches!(
            stage,
            Some(Stage::Ask(id) | Stage::Prepare(id) | Stage::Quiet(id) | Stage::Offer(id)) if awaits(id)
        )
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        let Some(current) = &self.current else {
            return (!self.again.is_zero()).then_some(self.again);
        };
        let held = current.hold.as_ref().map(|(_, began)| *began + self.budget);
        match current.stage {
            Stage::Rehearse { until, .. }
            | Stage::Rest { until }
            | Stage::Agree { until }
            | Stage::OfferAgain { at: until }
            | Stage::Void { until, .. } => Some(until),
            Stage::Quiet(_) | Stage::CatchUp { .. } => held,
            Stage::Ask(_) | Stage::Prepare(_) | Stage::Offer(_) => None,
        }
    }
}

impl Sequencer {
    /// Continues to hand over slots as far as possible.
    pub(super) fn advance_giving(&mut self, node: NodeState<'_>) {
        if self.giving.current.is_none() {
            self.begin_move(node);
        }
        while let Some(mut current) = self.giving.current.take() {
            let next = self.look_at(node, &mut current);
            if matches!(next, Next::Wait) {
                return self.giving.current = Some(current);
            }
            self.proceed(node.now, current, next);
        }
    }

    /// Handles the outcome of the work of the present stage.
    pub(super) fn giving_worked(&mut self, node: NodeState<'_>, outcome: Outcome) {
        if let Some(mut current) = self.giving.current.take() {
            let next = self.after_work(node.now, &mut current, outcome);
            self.proceed(node.now, current, next);
        }
    }

    /// Begins to hand over slots whose target has everything that existed when it connected.
    fn begin_move(&mut self, node: NodeState<'_>) {
        if node.now < self.giving.again {
            return;
        }
        self.giving.again = Duration::ZERO;
        let ready = self.ready_to_move(node);
        let Some((target, moving, first)) = ready else { return self.giving.budget = self.options.hold_budget };
        let prepared = self.prepared(first);
        let stage = match prepared {
            // An earlier attempt got no answer.
            Some(at) if self.transfers.has_given(at) => Stage::OfferAgain { at: node.now },
            Some(at) => self.ask_target(target, at),
            None => self.rehearse(node.now),
        };
        let (began, tries) = (node.now, self.tries());
        self.giving.current = Some(Move { target, moving, first, prepared, began, tries, hold: None, stage });
    }

    /// Returns how many holds or rehearsals may fail with the present budget, and the pause after the first one.
    fn tries(&self) -> (usize, Duration) {
        let is_first = self.giving.budget <= self.options.hold_budget;
        (if is_first { MOVE_TRIES } else { MOVE_TRIES_AGAIN }, MOVE_REST.0)
    }

    fn ready_to_move(&self, node: NodeState<'_>) -> Option<(NodeId, MovingSlots, Slot)> {
        if self.map.moves().len() == 0 {
            return None;
        }
        let (id, shard) = self.map.shard_of(self.me)?;
        if shard.primary != self.me || node.serving != Some(shard.incarnation) {
            return None;
        }
        let ready = |(target, moving): (NodeId, MovingSlots)| {
            let first = moving.slots.iter().next()?;
            // Slots that have been given away still count as moving until the map says that they have moved.
            let is_here = self.transfers.keeping(first) != SlotOverride::Gone;
            (is_here && node.movers.is_online(target, moving.since)).then_some((target, moving, first))
        };
        leaving(&self.map, id).into_iter().find_map(ready)
    }

    /// Returns the epoch at which the map prepared the move of a slot.
    fn prepared(&self, slot: Slot) -> Option<Epoch> {
        self.map.moving(slot).and_then(|moving| moving.prepared)
    }

    /// Finds out whether the target receives within the budget what was written just now.
    fn rehearse(&mut self, now: Duration) -> Stage {
        self.effects.push_back(Effect::Hurry(now));
        Stage::Rehearse { of: now, until: now + self.giving.budget }
    }

    fn ask_target(&mut self, target: NodeId, at: Epoch) -> Stage {
        Stage::Ask(self.begin(Work::Call(target, Box::new(Request::Prepared { at }), CHANGE_MAX)))
    }

    /// Returns what follows from the time, the map and what the target has acknowledged.
    fn look_at(&mut self, node: NodeState<'_>, current: &mut Move) -> Next {
        let now = node.now;
        let has_all = |of| node.movers.has_all_as_of(current.target, current.moving.since, of);
        let still_moves = self.map.moving(current.first).is_some_and(|moving| moving.since == current.moving.since);
        let is_held_too_long = || {
            let held = current.hold.as_ref().map(|(_, began)| now.saturating_sub(*began));
            held.is_some_and(|held| held >= self.giving.budget)
        };
        match &current.stage {
            Stage::Void { declined, until } if now >= *until || self.prepared(current.first) != current.prepared => {
                Next::Ended(Err(declined.clone()))
            }
            Stage::Void { .. } => Next::Wait,
            Stage::Offer(_) | Stage::OfferAgain { .. }
                if current.prepared.is_none_or(|at| !self.transfers.has_given(at)) =>
            {
                // The map shows the outcome.
                Next::Ended(Ok(()))
            }
            Stage::OfferAgain { at } if now >= *at => self.offer(current),
            Stage::Offer(_) | Stage::OfferAgain { .. } => Next::Wait,
            _ if !still_moves => Next::Failed(Declined::NotPrimary),
            Stage::Rehearse { .. } if node.is_filling => Next::Failed(Declined::Filling),
            Stage::Rehearse { of, .. } if has_all(*of) => match current.prepared {
                None => Next::Go(self.ask_target(current.target, self.map.epoch())),
                Some(_) => {
                    current.hold = Some((self.holds.begin_leaving(current.moving.slots.clone()), now));
                    self.is_rerouted = true;
                    Next::Go(Stage::Quiet(self.begin(Work::Quiet)))
                }
            },
            Stage::Rehearse { until, .. } if now >= *until => Next::Late,
            Stage::Rest { until } if now >= *until => Next::Go(self.rehearse(now)),
            Stage::Agree { until } => match self.prepared(current.first) {
                Some(at) => {
                    (current.prepared, current.tries) = (Some(at), self.tries());
                    Next::Go(self.ask_target(current.target, at))
                }
                None if now >= *until => Next::Failed(Declined::NotAgreed),
                None => Next::Wait,
            },
            Stage::Quiet(_) | Stage::CatchUp { .. } if is_held_too_long() => Next::Late,
            Stage::CatchUp { of } if has_all(*of) => self.offer(current),
            _ => Next::Wait,
        }
    }

    /// Returns what follows when the work of a stage has ended.
    fn after_work(&mut self, now: Duration, current: &mut Move, outcome: Outcome) -> Next {
        if let Stage::Offer(_) = current.stage {
            return self.after_offer(now, current, outcome);
        }
        match (&current.stage, outcome.into()) {
            (_, Err(declined)) => Next::Failed(declined),
            (Stage::Ask(_), Ok(())) if current.prepared.is_some() => Next::Go(self.rehearse(now)),
            (Stage::Ask(_), Ok(())) => match self.prepare(current) {
                Some(command) => Next::Go(Stage::Prepare(self.begin(Work::Propose(Box::new(command))))),
                None => Next::Failed(Declined::NotPrimary),
            },
            (Stage::Prepare(_), Ok(())) => Next::Go(Stage::Agree { until: now + CHANGE_MAX }),
            (_, Ok(())) => {
                self.effects.push_back(Effect::Hurry(now));
                Next::Go(Stage::CatchUp { of: now })
            }
        }
    }

    fn prepare(&self, current: &Move) -> Option<MapCommand> {
        let shard_of = |node| self.map.shard_of(node).filter(|(_, shard)| shard.primary == node).map(|(id, _)| id);
        let MovingSlots { slots, since } = current.moving.clone();
        Some(MapCommand::Prepare { slots, from: shard_of(self.me)?, to: shard_of(current.target)?, since })
    }

    /// Gives prepared slots away. The offer is repeated until the target has answered or the map shows the outcome.
    /// Requests for the slots wait until then.
    fn offer(&mut self, current: &Move) -> Next {
        match current.prepared.map(|at| self.transfers.give(&self.map, at)) {
            Some(Ok(offer)) => {
                let call = Work::Call(current.target, Box::new(Request::Give(offer)), GIVE_MAX);
                Next::Go(Stage::Offer(self.begin(call)))
            }
            _ => Next::Failed(Declined::NotPrimary),
        }
    }

    fn after_offer(&mut self, now: Duration, current: &mut Move, outcome: Outcome) -> Next {
        // If the answer got lost, the map decides.
        let answer = match outcome {
            Outcome::Response(Response::Given(answer)) => Some(answer),
            _ => None,
        };
        if let (Some(at), Some(answer)) = (current.prepared, answer) {
            self.transfers.answered(at, answer);
        }
        self.end_move_hold(now, current);
        self.own();
        match answer {
            Some(OfferReply::Taken) => Next::Ended(Ok(())),
            Some(OfferReply::Refused) => Next::Failed(Declined::NotTaken),
            Some(OfferReply::AskTheMap) | None => Next::Go(Stage::OfferAgain { at: now + GIVE_PAUSE }),
        }
    }

    /// Puts an attempt into its next stage, or ends it.
    fn proceed(&mut self, now: Duration, mut current: Move, next: Next) {
        let failure = match next {
            Next::Wait => None,
            Next::Go(stage) => {
                current.stage = stage;
                None
            }
            Next::Late => {
                self.end_move_hold(now, &mut current);
                let (tries, rest) = current.tries;
                current.stage = Stage::Rest { until: now + rest };
                current.tries = (tries.saturating_sub(1), (rest * 2).min(MOVE_REST.1));
                (tries <= 1).then_some(Declined::NotCaughtUp)
            }
            Next::Failed(declined) => Some(declined),
            Next::Ended(outcome) => return self.end_move(now, current, outcome),
        };
        if let Some(declined) = failure {
            if !current.prepared.is_some_and(|at| self.transfers.withdraw(at)) {
                return self.end_move(now, current, Err(declined));
            }
            self.end_move_hold(now, &mut current);
            self.taking.look_again();
            current.stage = Stage::Void { declined, until: now + CHANGE_MAX };
        }
        self.giving.current = Some(current);
    }

    fn end_move_hold(&mut self, now: Duration, current: &mut Move) {
        if let Some((hold, began)) = current.hold.take() {
            self.end_hold(Some(hold));
            self.tell(News::Held(now.saturating_sub(began)));
        }
    }

    fn end_move(&mut self, now: Duration, mut current: Move, outcome: Result<(), Declined>) {
        self.end_move_hold(now, &mut current);
        let Move { target, moving, began, .. } = current;
        let (slots, took, most) = (moving.slots.len(), now.saturating_sub(began), self.options.hold_budget);
        self.has_changed = true;
        match outcome {
            Ok(()) => {
                self.giving.budget = most;
                self.tell(News::Moved { target, slots, took });
            }
            Err(error) => {
                if error == Declined::NotCaughtUp {
                    self.giving.budget = (self.giving.budget * 2).min(most.max(HOLD_BUDGET_MAX));
                }
                self.giving.again = now + MOVE_PAUSE;
                self.tell(News::NotMoved { target, slots, error, hold_at_most: self.giving.budget });
            }
        }
    }
}
