//! Hand-overs: how a replica replaces a running primary without loss.
//!
//! A primary that is asked to hand over holds the requests of its slots, waits until nothing writes, lets its replica
//! catch up, asks the replica to make its clients wait as well, gives up the lease, and resigns in its next report. The
//! next map redirects clients, and says that the successor has everything that was written. If that map does not come
//! in time, the primary withdraws its resignation and continues under a new lease.
//!
//! A primary that has taken slots which the map does not assign to it yet does not hand over, and takes no slots during
//! a hand-over. Otherwise those slots would go back to their former owner, without the latest writes.

use std::time::Duration;

use node_protocol::slot::SlotSet;

use super::{
    Declined, Effect, Hold, NodeState, Outcome, RequestId, Sequencer, Work, WorkId,
    limits::{FOLLOWER_MAX, HAND_OVER_MAX, QUIET_MAX, SUCCESSION_MAX},
};
use crate::{
    control::Request,
    id::{Epoch, NodeId, Run},
};

/// A hand-over to a replica.
#[derive(Debug)]
pub(super) struct HandOver {
    request: RequestId,
    to: NodeId,
    stage: Stage,
    /// Holds all slots, since others may arrive in the meantime.
    hold: Option<Hold>,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// A node that has just become a replica, or has lost its connection, may be connected in a moment.
    Connect { until: Duration },
    /// Slots in transfer are settled within a moment, unless a replica is away.
    Settle { until: Duration },
    /// Requests that began before the hold end, unless one of them is a long script.
    Quiet { work: WorkId, until: Duration },
    /// The replica receives everything as of a moment.
    CatchUp { of: Duration, until: Duration },
    /// The replica, in this run, makes its clients wait.
    Tell(WorkId, Run),
    /// The next map has another primary than this one.
    Agree { former: (NodeId, Run), until: Duration },
}

impl HandOver {
    pub(super) fn awaits(&self, work: WorkId) -> bool {
        matches!(self.stage, Stage::Quiet { work: id, .. } | Stage::Tell(id, _) if id == work)
    }

    pub(super) const fn deadline(&self) -> Option<Duration> {
        match self.stage {
            Stage::Connect { until }
            | Stage::Settle { until }
            | Stage::Quiet { until, .. }
            | Stage::CatchUp { until, .. }
            | Stage::Agree { until, .. } => Some(until),
            Stage::Tell(..) => None,
        }
    }
}

impl Sequencer {
    /// Handles the request to hand this primary's role to a replica. The answer follows.
    pub fn handle_hand_over(&mut self, node: NodeState<'_>, request: RequestId, to: NodeId) {
        if self.tenure.successor(&self.map, to, node.serving).is_none() {
            return self.answer(request, Err(Declined::NotPrimary));
        }
        if self.hand_over.is_some() {
            return self.answer(request, Err(Declined::Busy));
        }
        let stage = Stage::Connect { until: node.now + FOLLOWER_MAX };
        self.hand_over = Some(HandOver { request, to, stage, hold: None });
        self.handle_change(node);
    }

    /// Handles a primary's resignation in favour of this node. Lets clients wait here until the map says that this node
    /// is the primary: the former primary may learn that first, and this node would send clients back there.
    pub fn handle_succession(&mut self, node: NodeState<'_>) {
        let slots = self.map.shard_of(self.me).map(|(id, _)| self.map.slots(id));
        let hold = slots.map(|slots| (self.holds.begin(slots), node.now + SUCCESSION_MAX));
        let former = std::mem::replace(&mut self.succession, hold);
        self.end_hold(former.map(|(hold, _)| hold));
        self.handle_change(node);
    }

    pub(super) fn end_succession(&mut self, now: Duration) {
        let is_primary = || self.map.shard_of(self.me).is_some_and(|(_, shard)| shard.primary == self.me);
        if self.succession.as_ref().is_some_and(|(_, until)| now >= *until || is_primary()) {
            let ended = self.succession.take();
            self.end_hold(ended.map(|(hold, _)| hold));
        }
    }

    /// Continues a hand-over as far as possible.
    pub(super) fn advance_hand_over(&mut self, node: NodeState<'_>) {
        let now = node.now;
        while let Some(&HandOver { to, stage, .. }) = self.hand_over.as_ref() {
            let next = match stage {
                Stage::Connect { .. } if node.replicas.is_online(to, Epoch::default()) => {
                    Ok(Stage::Settle { until: now + FOLLOWER_MAX })
                }
                Stage::Connect { until } if now >= until => Err(Declined::NotConnected),
                Stage::Settle { .. } if self.transfers.resigns() => {
                    let hold = self.holds.begin_leaving(SlotSet::all());
                    self.is_rerouted = true;
                    if let Some(hand_over) = &mut self.hand_over {
                        hand_over.hold = Some(hold);
                    }
                    Ok(Stage::Quiet { work: self.begin(Work::Quiet), until: now + QUIET_MAX })
                }
                Stage::Settle { until } | Stage::Quiet { until, .. } if now >= until => Err(Declined::Busy),
                Stage::CatchUp { of, .. } if node.replicas.has_all_as_of(to, Epoch::default(), of) => {
                    match self.tenure.successor(&self.map, to, node.serving).map(|heir| heir.run) {
                        Some(run) => {
                            let request = Box::new(Request::Succeed);
                            Ok(Stage::Tell(self.begin(Work::Call(to, request, HAND_OVER_MAX)), run))
                        }
                        None => Err(Declined::NotPrimary),
                    }
                }
                Stage::CatchUp { until, .. } if now >= until => Err(Declined::NotCaughtUp),
                Stage::Agree { former, .. } if self.own_primary() != Some(former) => {
                    return self.end_hand_over(now, Ok(()));
                }
                Stage::Agree { until, .. } if now >= until => Err(Declined::NotAgreed),
                _ => return,
            };
            match next {
                Ok(next) => self.set_hand_over(next),
                Err(declined) => return self.end_hand_over(now, Err(declined)),
            }
        }
    }

    pub(super) fn hand_over_worked(&mut self, node: NodeState<'_>, outcome: Outcome) {
        let Some(&HandOver { to, stage, .. }) = self.hand_over.as_ref() else { return };
        match (stage, outcome.into()) {
            (_, Err(declined)) => self.end_hand_over(node.now, Err(declined)),
            (Stage::Tell(_, run), Ok(())) => {
                let former = (self.me, self.run);
                self.tenure.resign(node.now, (to, run));
                self.effects.push_back(Effect::Report);
                self.set_hand_over(Stage::Agree { former, until: node.now + SUCCESSION_MAX });
            }
            (_, Ok(())) => {
                self.effects.push_back(Effect::Hurry(node.now));
                self.set_hand_over(Stage::CatchUp { of: node.now, until: node.now + HAND_OVER_MAX });
            }
        }
    }

    fn set_hand_over(&mut self, stage: Stage) {
        if let Some(hand_over) = &mut self.hand_over {
            hand_over.stage = stage;
        }
    }

    pub(super) fn own_primary(&self) -> Option<(NodeId, Run)> {
        self.map.shard_of(self.me).map(|(_, shard)| (shard.primary, shard.run))
    }

    /// Ends a hand-over, whatever its outcome: a resignation that the leader did not act on is withdrawn.
    fn end_hand_over(&mut self, now: Duration, outcome: Result<(), Declined>) {
        let Some(HandOver { request, hold, .. }) = self.hand_over.take() else { return };
        self.tenure.take_back(now);
        self.transfers.stays();
        self.end_hold(hold);
        self.effects.push_back(Effect::Report);
        self.answer(request, outcome);
        self.has_changed = true;
    }
}
