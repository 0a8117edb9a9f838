//! The leader's loop: takes in reports, and sends answers and commands. Every node runs it, but it has work to do only
//! on the leader.
//!
//! Answers go out in rounds. A round takes all reports that have arrived, confirms once that this node still leads, and
//! answers them all. So a region of a hundred nodes costs one round trip to a majority every [`ROUND_INTERVAL`], not
//! one for each report. There is no round without a report. Once all nodes have reported, the round begins at once and
//! needs no wake-up of its own.

use std::{sync::Arc, time::Duration};

use bus::ticks::{next_tick, ticks};
use meridian_node::parts::cluster::gateways::Gateways;
use meridian_node::server::Server;
use node_cluster::{Controller, MapCommand, NodeId, Report, ReportReply, Run, Term};
use raft::{ControlPlane, Proposed};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::limits::{ROUND_INTERVAL, SETTLE_INTERVAL};

/// A report, and the channel for its answer.
pub(crate) struct Reported {
    pub(crate) report: Report,
    pub(crate) answer: oneshot::Sender<ReportReply>,
}

/// See the head of this file.
pub(crate) struct ControlLoop {
    pub(crate) controller: Controller,
    pub(crate) plane: Arc<ControlPlane>,
    pub(crate) server: Arc<Server>,
    pub(crate) reports: mpsc::Receiver<Reported>,
    pub(crate) gateways: Arc<Gateways>,
}

/// A node that waits for an answer to its report.
type Waiting = (Term, NodeId, Run, oneshot::Sender<ReportReply>);

impl ControlLoop {
    /// Makes the leader's decisions while this node leads, until `shutdown`.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        let mut waiting: Vec<Waiting> = Vec::new();
        let (mut proposals, mut settling) = (JoinSet::new(), JoinSet::new());
        let (mut maps, mut leadership) = (self.plane.map(), self.plane.leadership());
        let mut settlements = ticks(SETTLE_INTERVAL);
        let mut round = Instant::now();
        loop {
            let leads = self.controller.term().is_some();
            tokio::select! {
                () = shutdown.cancelled() => return,
                Some(reported) = self.reports.recv() => {
                    if waiting.is_empty() {
                        round = next_tick(ROUND_INTERVAL);
                    }
                    if self.take(reported, &mut waiting) {
                        self.propose(&mut proposals);
                    }
                    if !self.controller.is_round_full(waiting.len()) {
                        continue;
                    }
                    self.round(&mut waiting).await;
                }
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let now = leadership.borrow_and_update().clone();
                    self.lead(now.is_mine.then_some(Term(now.term)));
                    waiting.retain(|_| now.is_mine);
                }
                changed = maps.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.controller.handle_map(&maps.borrow_and_update());
                }
                Some(Ok((term, outcome))) = proposals.join_next() => self.proposed(term, outcome),
                Some(_) = settling.join_next() => {}
                _ = settlements.tick(), if leads => self.settle(&mut settling),
                () = sleep_until(round), if !waiting.is_empty() => self.round(&mut waiting).await,
            }
            self.propose(&mut proposals);
        }
    }

    fn now(&self) -> Duration {
        self.server.clock.now().monotonic
    }

    fn lead(&mut self, term: Option<Term>) {
        match term {
            Some(term) => tracing::info!(term = term.0, "this node leads the region's control plane"),
            None => tracing::debug!("this node does not lead"),
        }
        self.server.cluster.set_voters(Default::default());
        self.controller.handle_leadership(self.now(), term);
        self.controller.handle_map(&self.plane.map().borrow());
    }

    /// Passes a report to the controller. Returns whether a command may be due before the next round.
    fn take(&mut self, Reported { report, answer }: Reported, waiting: &mut Vec<Waiting>) -> bool {
        let (node, run) = (report.node.id, report.node.run);
        // After a node has moved, the leader may be the only other node that knows its new address.
        self.plane.hear_of(node, report.node.addresses.bus());
        waiting.extend(self.controller.term().map(|term| (term, node, run, answer)));
        self.controller.handle_report(self.now(), report)
    }

    /// Answers all waiting reports, if this node still leads. Otherwise the nodes report again, perhaps to another
    /// leader.
    async fn round(&mut self, waiting: &mut Vec<Waiting>) {
        if self.plane.confirm_leadership().await.is_ok() {
            self.controller.handle_map(&self.plane.map().borrow());
            let now = self.now();
            for (term, node, run, answer) in waiting.drain(..) {
                if let Some(standing) = self.controller.answer(now, term, node, run) {
                    // A node that has stopped waiting reports again.
                    let _ = answer.send(standing);
                }
            }
        }
        waiting.clear();
    }

    /// Brings the members of the Raft group closer to the map, one step at a time.
    fn settle(&self, settling: &mut JoinSet<bool>) {
        if settling.is_empty() {
            let (plane, offers, zones) = (self.plane.clone(), self.gateways.voters(), self.server.zones());
            self.server.cluster.set_voters(plane.members().1);
            settling.spawn(async move {
                let outcome = plane.settle(&offers, zones).await;
                outcome.inspect_err(|error| tracing::debug!(%error, "cannot change the Raft group yet")).is_ok()
            });
        }
    }

    fn propose(&mut self, proposals: &mut JoinSet<(Term, Proposed)>) {
        let Some(term) = self.controller.term() else { return };
        let now = self.server.clock.now();
        if let Some(command) = self.controller.poll_command(now.monotonic, now.wall) {
            tell(&command);
            let plane = self.plane.clone();
            proposals.spawn(async move { (term, plane.propose_in(term, command).await) });
        }
    }

    fn proposed(&mut self, term: Term, outcome: Proposed) {
        match outcome {
            Proposed::Applied(event) => {
                tracing::info!(event = crate::logging::words::event(&event), "the cluster map has changed")
            }
            Proposed::Refused(refused) => tracing::info!(%refused, "a change to the cluster map was refused"),
            Proposed::Never => {}
            // The command may still be applied, so it stays pending until the term is over.
            Proposed::Unknown => return tracing::warn!("the outcome of a change to the map is unknown"),
        }
        self.controller.handle_outcome(term, &self.plane.map().borrow());
    }
}

fn tell(command: &MapCommand) {
    match command {
        MapCommand::Failed { node, .. } => tracing::warn!(%node, "a majority suspects this node: it has failed"),
        MapCommand::Promote { shard, node, former, .. } => {
            tracing::warn!(%shard, %node, former = %former.0, "promoting a replica to replace its primary");
        }
        MapCommand::Started { node } => tracing::info!(node = %node.id, "a node has started"),
        MapCommand::Recovered { node, .. } => tracing::info!(%node, "a failed node has returned"),
        _ => {}
    }
}
