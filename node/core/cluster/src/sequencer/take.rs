//! The receiving side of slot moves: how this node takes slots, and how the map learns of it. `give` is the other side.
//!
//! A slot is taken at the moment of the offer: this node serves clients before its answer leaves. After that its
//! replicas receive the slot, and then the map is told; no client waits for either. Other news about prepared moves
//! reaches the map in the same way, repeated until the map shows it ([`Transfers::settle`]). A node whose replicas are
//! away is not ready to take slots ([`Transfers::may_take`]).
//!
//! [`Transfers::settle`]: crate::Transfers::settle
//! [`Transfers::may_take`]: crate::Transfers::may_take

use std::{collections::VecDeque, time::Duration};

use super::{
    Declined, Effect, News, NodeState, Outcome, RequestId, Sequencer, Work, WorkId,
    limits::{CHANGE_MAX, CONFIRMED_MAX, FOLLOWER_MAX},
};
use crate::{
    command::{MapCommand, Refused},
    id::Epoch,
    transfers::{Offer, OfferReply},
};

/// What this node takes, and what it has to tell the map.
#[derive(Debug, Default)]
pub(super) struct Taking {
    owners: Vec<Owner>,
    commands: VecDeque<MapCommand>,
    /// The command that is being proposed.
    proposing: Option<WorkId>,
    /// When the map has to be told again what it does not show yet; none if there is nothing to tell.
    again: Option<Duration>,
    /// Whether slots that were taken wait for replicas.
    awaits_replicas: bool,
}

/// The owner of prepared slots, which waits until this node is ready to take them.
#[derive(Clone, Copy, Debug)]
struct Owner {
    request: RequestId,
    at: Epoch,
    /// Whether this node knows the map of that epoch.
    is_known: bool,
    until: Duration,
}

impl Taking {
    pub(super) fn awaits(&self, work: WorkId) -> bool {
        self.proposing == Some(work)
    }

    pub(super) fn awaits_replicas(&self) -> bool {
        self.awaits_replicas || !self.owners.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        let again = self.again.filter(|_| self.proposing.is_none());
        self.owners.iter().map(|owner| owner.until).chain(again).min()
    }

    /// Looks at the next opportunity for news that the map does not show.
    pub(super) const fn look_again(&mut self) {
        self.again = Some(Duration::ZERO);
    }
}

impl Sequencer {
    /// Handles the question of an owner whether this node knows the map of an epoch and is ready to take slots. The
    /// answer follows.
    pub fn handle_prepared(&mut self, node: NodeState<'_>, request: RequestId, at: Epoch) {
        self.taking.owners.push(Owner { request, at, is_known: false, until: node.now + CHANGE_MAX });
        self.handle_change(node);
    }

    /// Answers the owners for which this node is ready, and those that have waited for too long.
    pub(super) fn answer_owners(&mut self, node: NodeState<'_>) {
        if self.taking.owners.is_empty() {
            return;
        }
        let may_take = self.transfers.may_take(&self.map, node.now, &node.replicas.following());
        for mut owner in std::mem::take(&mut self.taking.owners) {
            if !owner.is_known && self.map.epoch() >= owner.at {
                (owner.is_known, owner.until) = (true, node.now + FOLLOWER_MAX);
            }
            match owner.is_known {
                true if may_take => self.answer(owner.request, Ok(())),
                true if node.now >= owner.until => self.answer(owner.request, Err(Declined::NotConnected)),
                false if node.now >= owner.until => self.answer(owner.request, Err(Declined::NotAgreed)),
                _ => self.taking.owners.push(owner),
            }
        }
    }

    /// Takes the offered slots, if that is allowed, and serves them from then on.
    pub fn handle_offer(&mut self, node: NodeState<'_>, offer: &Offer) -> OfferReply {
        let slots = self.map.prepared(offer.prepared);
        let answer = self.transfers.take(&self.map, offer);
        if answer == OfferReply::Taken {
            // New stamps must be above everything that the former owner ever had in these slots, because its feed
            // continues until the map says that the slots have moved.
            self.effects.push_back(Effect::StampAbove(slots));
        }
        self.own();
        self.is_rerouted = true;
        self.taking.look_again();
        self.handle_change(node);
        answer
    }

    /// Tells the map what this node knows about prepared moves, one change at a time.
    pub(super) fn settle(&mut self, node: NodeState<'_>) {
        if self.taking.proposing.is_some() {
            return;
        }
        if self.taking.commands.is_empty() {
            let is_due = self.taking.again.is_some_and(|again| node.now >= again);
            if !is_due && !self.taking.awaits_replicas {
                return;
            }
            let commands = self.transfers.settle(&self.map, node.now, &node.replicas.following());
            let awaited = self.transfers.replicas_needed_as_of();
            if let Some(moment) = awaited.filter(|_| is_due) {
                self.effects.push_back(Effect::Hurry(moment));
            }
            self.taking.awaits_replicas = awaited.is_some();
            if is_due {
                self.taking.again = awaited.map(|_| node.now + CONFIRMED_MAX);
            }
            self.taking.commands = commands.into();
        }
        if let Some(command) = self.taking.commands.pop_front() {
            self.taking.proposing = Some(self.begin(Work::Propose(Box::new(command))));
        }
    }

    /// Handles the outcome of a proposal. The command is repeated until the map shows the change, so it may be sent
    /// once more than needed.
    pub(super) fn taking_worked(&mut self, now: Duration, outcome: Outcome) {
        self.taking.proposing = None;
        self.taking.again.get_or_insert(now + CONFIRMED_MAX);
        if let Outcome::Failed(declined) = outcome
            && declined != Declined::Refused(Refused::Outdated)
        {
            self.tell(News::NotSettled(declined));
        }
    }
}
