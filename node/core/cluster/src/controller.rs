//! The controller: the Raft leader's decisions and promises.
//!
//! Every node reports to the leader several times within the length of a lease: its identity, the data it holds, and
//! the nodes it suspects. The controller turns reports into map commands, one at a time, and into answers, some of
//! which grant leases. It has no authority of its own: a command counts only when Raft has applied it, and an answer
//! may be sent only after the leader has made sure that it still leads.
//!
//! # When a node is promoted
//! A primary is replaced if a majority has found that it failed, if it has started again and so lost its memory, or if
//! it has resigned. Then:
//! 1. The primary gets no more leases. The controller waits until its last lease has expired, including any that a
//!    former leader may have granted. (If the node has started again, its earlier run has ended together with its
//!    lease: a state directory has only one process at a time. A primary that resigned has given up its lease.)
//! 2. Every node of the shard that has not failed reports *after that*. Whatever the primary acknowledged under `WAIT`
//!    had reached a replica by then, so the reports include it.
//! 3. The node that has most of the primary's records is promoted. (That can be a primary that is back: it may have
//!    followed its predecessor before it knew of its role.) If no node has any, the controller waits for the failed
//!    nodes, since their data may come back, but not longer than [`ControllerOptions::patience`]. Then the primary
//!    continues empty if it is back; otherwise a replica does.
//!
//! A primary that is back with the [snapshot](super::Warm) of its clean stop has all records, and is promoted at once.
//! Only if it would have to catch up with other regions does a replica with a copy of its incarnation come first. Any
//! other snapshot only comes before an empty node, and only if its operator accepts a loss.
//!
//! # What "after" means
//! A report may be delayed for long, so its arrival says nothing about when it was made. So each answer has a
//! [`Moment`], and each report has the latest moment that the node has received: the report was made after that. A
//! resignation counts only if it was made in this leader's term. Otherwise a delayed resignation could take effect
//! although the node had taken it back and had then been granted a lease by a former leader.
//!
//! # When a node has failed
//! A node has failed when a majority of the shards suspects it. A shard speaks through its primary, or through any of
//! its replicas if the primary is the suspect or is silent. (If only primaries counted, they could never agree in a
//! region of two, nor after half of them are lost.)
//!
//! # Duties of the shell
//! - It appends a command to the log only in the [`term`](Controller::term) in which the controller returned it.
//! - It calls [`handle_outcome`](Controller::handle_outcome) only for commands whose fate is known. A command that
//!   might still be applied stays pending until the term ends, and its shard gets no lease until then.
//! - It asks for an answer only after this node has made sure that it was still the leader when the report arrived, and
//!   after the controller has received every change of the map that was committed by then. It notes the term before
//!   that: in a later term, the controller does not know of a promotion that is still being applied until a
//!   confirmation in that term has waited for it.
//!
//! # Methods
//! Events: `handle_*`. Results: [`answer`](Controller::answer) and [`poll_command`](Controller::poll_command). All
//! times are the leader's monotonic time.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use clock::{Incarnation, Time};
use serde::{Deserialize, Serialize};

use super::{
    command::{Founder, MapCommand},
    id::{Epoch, NodeId, Run, ShardId, Term},
    lease::Lease,
    map::{ClusterMap, Health, Node, Role, Shard},
    warm::Saved,
};

/// The time limits of a controller.
#[derive(Clone, Copy, Debug)]
pub struct ControllerOptions {
    /// The length of a lease.
    pub lease: Duration,
    /// How long a report counts.
    pub fresh: Duration,
    /// How long a shard without any data left waits for its failed nodes before it continues empty.
    pub patience: Duration,
}

/// What a node reports about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The node's identity and addresses.
    pub node: Founder,
    /// Counts the reports of a run. A report that arrives after a later one is ignored.
    pub number: u64,
    /// The epoch of the node's map.
    pub epoch: Epoch,
    /// The latest moment of a leader that the node has received: the report was made after it.
    pub after: Option<Moment>,
    /// The data that the node holds of its shard. A replica reports it once it has everything that its primary had when
    /// it connected, a primary always.
    pub held: Option<Held>,
    /// The nodes that it suspects.
    pub suspects: Vec<(NodeId, Run)>,
    /// The successor, if the node is a primary that resigns. The node has given up its lease, and the successor's run
    /// has all its data.
    pub resigns_to: Option<(NodeId, Run)>,
    /// The snapshot that the node has found, until it holds data. Versions up to 0.2.0 do not send this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved: Option<Saved>,
}

/// A moment in a leader's term. Only that leader knows its time; for other nodes it is a token, and a greater one is
/// later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Moment {
    term: Term,
    /// In the leader's monotonic time.
    at: Duration,
}

#[cfg(test)]
impl Moment {
    /// Returns a made-up moment.
    pub(super) const fn for_tests(term: u64, at: Duration) -> Self {
        Self { term: Term(term), at }
    }
}

/// How far a replica has followed its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The incarnation whose writes it holds.
    pub incarnation: Incarnation,
    /// The replica has all writes up to this time.
    pub until: Time,
}

/// The leader's answer to a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportReply {
    /// The epoch of the leader's map.
    pub epoch: Epoch,
    /// The incarnation under which the node may write, if it may. The lease counts from when the node sent the report.
    pub lease: Option<Incarnation>,
    /// When the leader answered. The node includes this in its next report.
    pub moment: Moment,
    /// Replicas that have not received all data of their primary yet, so clients should not read from them. Version
    /// 0.1.0 does not send this.
    #[serde(default)]
    pub loading: Vec<NodeId>,
}

/// The state of a controller; see the module documentation.
#[derive(Debug)]
pub struct Controller {
    options: ControllerOptions,
    map: ClusterMap,
    leads: Option<Leads>,
    reports: BTreeMap<NodeId, Received>,
    /// The nodes that hold no data according to their last report.
    empty: BTreeSet<NodeId>,
    /// When the primary of each shard was last granted a lease.
    granted: BTreeMap<ShardId, Grant>,
    /// A command that was returned to the shell and whose outcome is not known yet.
    pending: Option<MapCommand>,
}

#[derive(Clone, Copy, Debug)]
struct Leads {
    term: Term,
    /// When this node learned that it leads.
    since: Duration,
}

#[derive(Debug)]
struct Received {
    at: Duration,
    /// When the first report of the run arrived.
    run_since: Duration,
    report: Report,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    at: Duration,
    to: Run,
}

impl Controller {
    /// Returns a controller of a node that does not lead.
    pub fn new(options: ControllerOptions) -> Self {
        let (reports, granted) = (BTreeMap::new(), BTreeMap::new());
        Self { options, map: ClusterMap::new(), leads: None, reports, empty: BTreeSet::new(), granted, pending: None }
    }

    /// Records that this node has begun to lead in this term, or does not lead any more. Leases that a former leader
    /// may have granted count as granted now.
    pub fn handle_leadership(&mut self, now: Duration, term: Option<Term>) {
        if term != self.term() {
            self.leads = term.map(|term| Leads { term, since: now });
            self.reports.clear();
            self.empty.clear();
            self.granted.clear();
            self.pending = None;
        }
    }

    /// Records a change of the map.
    pub fn handle_map(&mut self, map: &ClusterMap) {
        if map.epoch() > self.map.epoch() {
            self.map.clone_from(map);
            self.reports.retain(|node, _| map.node(*node).is_some());
            self.empty.retain(|node| map.node(*node).is_some());
        }
    }

    /// Records that the command of this term was applied or refused, or certainly never will be applied. `map` is the
    /// map after it.
    pub fn handle_outcome(&mut self, term: Term, map: &ClusterMap) {
        self.handle_map(map);
        if self.term() == Some(term) {
            self.pending = None;
        }
    }

    /// Records the report of a node. Returns whether to [poll](Self::poll_command) at once.
    ///
    /// A poll looks at every node. Most reports repeat the last one, and for those a regular poll is enough.
    pub fn handle_report(&mut self, now: Duration, report: Report) -> bool {
        let (id, run) = (report.node.id, report.node.run);
        let last = self.reports.get(&id);
        let is_overtaken = last.is_some_and(|last| (last.report.node.run, last.report.number) >= (run, report.number));
        let is_known = self.map.node(id).is_some_and(|node| node.run <= run);
        if self.leads.is_none() || !is_known || is_overtaken {
            return false;
        }
        let run_since = last.filter(|last| last.report.node.run == run).map_or(now, |last| last.run_since);
        let is_news =
            last.is_none_or(|last| last.report.node != report.node || last.report.suspects != report.suspects);
        if report.held.is_none() {
            self.empty.insert(id);
        } else {
            self.empty.remove(&id);
        }
        self.reports.insert(id, Received { at: now, run_since, report });
        is_news || self.map.shard_of(id).is_some_and(|(_, shard)| self.must_be_replaced(shard))
    }

    /// Answers the report of a node in this run, if this node still leads in the term in which the report arrived. The
    /// module documentation says when to call this.
    pub fn answer(&mut self, now: Duration, term: Term, node: NodeId, run: Run) -> Option<ReportReply> {
        self.leads.filter(|leads| leads.term == term)?;
        let moment = Moment { term, at: now };
        let lease = self.grant(now, node, run);
        Some(ReportReply { epoch: self.map.epoch(), lease, moment, loading: self.loading() })
    }

    /// Returns the next change of the map, if one is due, with `wall` as its time. The next one comes only after
    /// [`handle_outcome`](Self::handle_outcome).
    pub fn poll_command(&mut self, now: Duration, wall: Time) -> Option<MapCommand> {
        let leads = self.leads.filter(|_| self.pending.is_none())?;
        self.pending =
            self.started().or_else(|| self.health(now, leads)).or_else(|| self.replacement_command(now, leads, wall));
        self.pending.clone()
    }

    /// Returns whether so many reports wait for their answers that no other node is left to wait for.
    pub fn is_round_full(&self, waiting: usize) -> bool {
        waiting >= self.map.nodes().len().max(1)
    }

    /// Returns the term in which this node leads, if it does.
    pub fn term(&self) -> Option<Term> {
        self.leads.map(|leads| leads.term)
    }

    fn grant(&mut self, now: Duration, node: NodeId, run: Run) -> Option<Incarnation> {
        let (id, shard) = self.map.shard_of(node)?;
        if (shard.primary, shard.run) != (node, run) || self.must_be_replaced(shard) || self.is_pending(id) {
            return None;
        }
        self.granted.insert(id, Grant { at: now, to: run });
        Some(shard.incarnation)
    }

    /// Returns the replicas that hold no data according to their last report.
    fn loading(&self) -> Vec<NodeId> {
        self.empty.iter().copied().filter(|id| self.map.role(*id) == Some(Role::Replica)).collect()
    }

    /// Returns whether the primary of a shard must be replaced.
    fn must_be_replaced(&self, shard: &Shard) -> bool {
        let primary = self.map.node(shard.primary);
        primary.is_none_or(|primary| primary.run != shard.run || primary.health == Health::Failed)
            || self.successor(shard).is_some()
    }

    /// Returns the node to which the primary of a shard has resigned.
    fn successor(&self, shard: &Shard) -> Option<(NodeId, Run)> {
        let received = self.reports.get(&shard.primary).filter(|received| received.report.node.run == shard.run)?;
        self.made_after(received).and(received.report.resigns_to)
    }

    fn is_pending(&self, id: ShardId) -> bool {
        matches!(&self.pending, Some(MapCommand::Promote { shard, .. }) if *shard == id)
    }

    /// Returns the command for a node that has started again or has new addresses.
    fn started(&self) -> Option<MapCommand> {
        let news = |(id, received): (&NodeId, &Received)| {
            let (known, says) = (self.map.node(*id)?, &received.report.node);
            let is_news = (known.run, &known.addresses) != (says.run, &says.addresses);
            is_news.then(|| MapCommand::Started { node: says.clone() })
        };
        self.reports.iter().find_map(news)
    }

    /// Returns the command for a node that has failed or answers again.
    fn health(&self, now: Duration, leads: Leads) -> Option<MapCommand> {
        let suspected: BTreeSet<_> = self.reports.values().flat_map(|received| &received.report.suspects).collect();
        let is_in_doubt =
            |(id, node): &(NodeId, &Node)| node.health == Health::Failed || suspected.contains(&(*id, node.run));
        self.map.nodes().filter(is_in_doubt).find_map(|(id, node)| {
            let says = |shard: &(ShardId, &Shard)| self.suspects(now, leads, *shard, (id, node.run));
            let votes = self.map.shards().filter(says).count();
            let answers = || self.fresh(now, id).is_some_and(|report| report.node.run == node.run);
            match node.health {
                Health::Up if votes > self.map.shards().len() / 2 => {
                    Some(MapCommand::Failed { node: id, run: node.run })
                }
                Health::Failed if votes == 0 && answers() => Some(MapCommand::Recovered { node: id, run: node.run }),
                _ => None,
            }
        })
    }

    /// Returns whether a shard suspects a run of a node.
    fn suspects(&self, now: Duration, leads: Leads, (id, shard): (ShardId, &Shard), suspect: (NodeId, Run)) -> bool {
        let says = |id| self.fresh(now, id).is_some_and(|report| report.suspects.contains(&suspect));
        let is_silent = || now >= leads.since + self.options.fresh && self.fresh(now, shard.primary).is_none();
        if shard.primary == suspect.0 || is_silent() {
            self.map.replicas(id).any(|(id, _)| says(id))
        } else {
            says(shard.primary)
        }
    }

    /// Returns the command that replaces a primary.
    fn replacement_command(&self, now: Duration, leads: Leads, wall: Time) -> Option<MapCommand> {
        self.map.shards().filter(|(_, shard)| self.must_be_replaced(shard)).find_map(|(id, shard)| {
            let ((node, run), has_all) = match self.successor(shard) {
                Some(successor) => (self.eligible(id, successor)?, true),
                None => self.heir(now, self.lease_is_over_at(leads, id, shard), id, shard)?,
            };
            let former = (shard.primary, shard.run);
            Some(MapCommand::Promote { shard: id, node, run, former, has_all, at: wall })
        })
    }

    /// Returns the named successor, if that run can take over.
    fn eligible(&self, id: ShardId, (node, run): (NodeId, Run)) -> Option<(NodeId, Run)> {
        let is_eligible = |known: &&Node| known.shard == id && known.run == run && known.health == Health::Up;
        self.map.node(node).filter(is_eligible).map(|_| (node, run))
    }

    /// Returns the time from which the lease of the shard's primary, in the run that was promoted, has certainly
    /// expired.
    fn lease_is_over_at(&self, leads: Leads, id: ShardId, shard: &Shard) -> Duration {
        let has_started_again = self.map.node(shard.primary).is_none_or(|node| node.run != shard.run);
        if has_started_again {
            // Either the new run has reported to this leader, or a former leader knew of it.
            return self.reports.get(&shard.primary).map_or(leads.since, |received| received.run_since);
        }
        let granted = self.granted.get(&id).filter(|grant| grant.to == shard.run).map_or(leads.since, |grant| grant.at);
        granted + Lease::waits(self.options.lease)
    }

    /// Returns the next primary, once every node that could become it has reported since `over`, and whether it has
    /// all records.
    fn heir(&self, now: Duration, over: Duration, id: ShardId, shard: &Shard) -> Option<((NodeId, Run), bool)> {
        let (mut full, mut last, mut saved, mut empty) = (None, None, None, None);
        for (member, node) in self.map.nodes().filter(|(_, node)| node.shard == id && node.health == Health::Up) {
            let received = self.reports.get(&member).filter(|received| received.report.node.run == node.run)?;
            self.made_after(received).filter(|made| *made >= over)?;
            let (report, heir) = (self.fresh(now, member)?, (member, node.run));
            match (report.held, report.saved) {
                (Some(held), _) => full = full.max(Some((rank(shard, held), heir))),
                (None, Some(file)) if member == shard.primary && is_final(shard, file) => last = Some((file, heir)),
                (None, Some(file)) if file.accepts_loss => saved = saved.max(Some((rank(shard, file.held), heir))),
                (None, _) if member == shard.primary => empty = Some(heir),
                (None, _) => empty = empty.or(Some(heir)),
            }
        }
        let has_current_copy = full.is_some_and(|((Reverse(age), _), _)| age == 0);
        if let Some((_, heir)) = last.filter(|(file, _)| !(file.is_linked && has_current_copy)) {
            return Some((heir, true));
        }
        // The data of a failed node may still come back.
        let is_waited_for = |(_, node): (NodeId, &Node)| node.shard == id && node.health == Health::Failed;
        let is_patient = now < over + self.options.patience && self.map.nodes().any(is_waited_for);
        let lesser = saved.map(|(_, heir)| heir).or(empty).filter(|_| now >= over && !is_patient);
        Some((full.map(|(_, heir)| heir).or(lesser)?, false))
    }

    /// Returns the earliest time at which the report was made, if it was made in this term.
    fn made_after(&self, received: &Received) -> Option<Duration> {
        received.report.after.filter(|moment| Some(moment.term) == self.term()).map(|moment| moment.at)
    }

    /// Returns the last report of a node, if it still counts.
    fn fresh(&self, now: Duration, node: NodeId) -> Option<&Report> {
        let received = self.reports.get(&node)?;
        (now < received.at + self.options.fresh).then_some(&received.report)
    }
}

/// Returns whether a snapshot has the last state of the run in which the shard's primary was promoted. That run may have
/// ended before it learned of a hand-over, but not of a failover: its clock would have had to jump.
fn is_final(shard: &Shard, file: Saved) -> bool {
    let is_last = file.last_of == Some(shard.run) || file.unused.runs.contains(&Some(shard.run));
    is_last && (file.held.incarnation == shard.incarnation || shard.has_all)
}

/// Ranks nodes by the data they hold: first by how recent the primary is that they followed, then by how far they
/// followed it.
fn rank(shard: &Shard, held: Held) -> (Reverse<u16>, Time) {
    let age = shard.incarnation.number().wrapping_sub(held.incarnation.number()) % Incarnation::COUNT;
    (Reverse(age), held.until)
}

#[cfg(test)]
#[path = "controller_tests.rs"]
mod tests;
