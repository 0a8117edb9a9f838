//! How a sequencer carries out a map, one at a time; see the module documentation of `sequencer` for the order.

use std::sync::Arc;

use node_protocol::slot::SlotSet;

use super::{Effect, News, NodeState, Sequencer, Work, WorkId};
use crate::{
    assignment::{Assignment, foreign},
    map::ClusterMap,
};

/// The map that was carried out last, or is being carried out.
#[derive(Debug, Default)]
pub(super) struct CarryOut {
    map: Arc<ClusterMap>,
    current: Option<Current>,
    /// Whether a snapshot waits to be loaded.
    pub(super) has_snapshot: bool,
}

/// A map that is being carried out.
#[derive(Debug)]
struct Current {
    former: Arc<ClusterMap>,
    next: Assignment,
    step: Step,
}

#[derive(Debug)]
enum Step {
    /// This node has given up its lease, and waits until nothing writes.
    End(WorkId),
    /// The clock moves past the stamps of these slots, which return.
    Return(WorkId, SlotSet),
    /// The slots of other shards are dropped.
    Drop(WorkId),
    /// The snapshot is loaded.
    Load(WorkId),
}

impl CarryOut {
    pub(super) fn awaits(&self, work: WorkId) -> bool {
        let step = self.current.as_ref().map(|current| &current.step);
        matches!(step, Some(Step::End(id) | Step::Return(id, _) | Step::Drop(id) | Step::Load(id)) if *id == work)
    }

    /// Returns the last map that was carried out to its end.
    pub(super) fn carried(&self) -> &ClusterMap {
        self.current.as_ref().map_or(&self.map, |current| &current.former)
    }
}

impl Sequencer {
    /// Begins to carry out the map by which clients are routed, once the former one is carried out.
    pub(super) fn begin_carrying_out(&mut self, node: NodeState<'_>) {
        if self.carry_out.current.is_some() || self.carry_out.map.epoch() >= self.map.epoch() {
            return;
        }
        let former = std::mem::replace(&mut self.carry_out.map, self.map.clone());
        // An older map may not say what has happened while the node was down.
        let waits = self.carry_out.has_snapshot && self.map.node(self.me).is_none_or(|node| node.run != self.run);
        let next =
            if waits { Assignment::Idle } else { Assignment::of(&self.map, self.me, self.run, self.options.max_drift) };
        let step = if node.serving.is_some() && node.serving != next.incarnation() {
            self.tenure.give_up(node.now);
            Step::End(self.begin(Work::Quiet))
        } else {
            self.return_slots(&former)
        };
        self.carry_out.current = Some(Current { former, next, step });
    }

    /// Takes the next step, after the present one is done.
    pub(super) fn carry_on(&mut self, node: NodeState<'_>) {
        let Some(Current { former, next, step }) = self.carry_out.current.take() else { return };
        let step = match step {
            Step::End(_) => {
                self.tenure.end();
                self.return_slots(&former)
            }
            Step::Return(_, returning) => {
                self.transfers.returned(&returning);
                self.is_rerouted = true;
                self.tell(News::Returned(returning.len()));
                self.drop_slots(&former)
            }
            Step::Drop(_) if self.carry_out.has_snapshot && next != Assignment::Idle => {
                self.carry_out.has_snapshot = false;
                Step::Load(self.begin(Work::Load(self.carry_out.map.clone())))
            }
            Step::Drop(_) | Step::Load(_) => {
                self.effects.push_back(Effect::Assign(Box::new(next)));
                self.effects.push_back(Effect::Report);
                return self.begin_carrying_out(node);
            }
        };
        self.carry_out.current = Some(Current { former, next, step });
    }

    /// Prepares to serve slots again that were given away but not taken, or whose owner was in doubt: the clock first
    /// moves past everything that another node may have stamped.
    fn return_slots(&mut self, former: &ClusterMap) -> Step {
        let returning = self.transfers.returning().clone();
        if returning.is_empty() {
            self.drop_slots(former)
        } else {
            Step::Return(self.begin(Work::PassStamps), returning)
        }
    }

    fn drop_slots(&mut self, former: &ClusterMap) -> Step {
        let map = self.carry_out.map.clone();
        let step = Step::Drop(self.begin(Work::Drop(foreign(former, &map, self.me), map.epoch())));
        self.own();
        step
    }
}
