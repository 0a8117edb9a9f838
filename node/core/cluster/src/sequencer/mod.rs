//! The sequencer: how one node follows the cluster map, step by step.
//!
//! The map says which node has which role. This state machine decides in which order a node takes up a role and gives
//! it up, so that two nodes never have the same one; how a primary hands over to its replica; and how slots change
//! hands. It does nothing itself: the shell tells it what happens (`handle_*`), carries out its [`Effect`]s, and
//! publishes [`routing`](Sequencer::routing) and [`lease_until`](Sequencer::lease_until) to the threads that serve
//! clients. The simulation drives it in the same way.
//!
//! # Following the map
//! Each new map is carried out in this order (`carry_out`):
//! 1. The routing changes: from here on clients are redirected to the right nodes. This does not wait for the work that
//!    an earlier map has left, since clients may be waiting.
//! 2. If this node is no longer a primary, it gives up its lease and waits for every client request that began before
//!    that. From then on it takes no writes.
//! 3. Slots that belong to other shards are dropped. A node with a [snapshot](super::Warm) stays idle until the map knows
//!    its run, and then loads the snapshot.
//! 4. Replication gets the new assignment, and the store changes its incarnation.
//! 5. A lease counts once the store stamps under the incarnation that the lease is for.
//!
//! # The other parts
//! `hand_over` replaces this primary by a replica without loss, `give` moves slots to another shard, `take` receives
//! them, and `holds` has the slots whose requests wait.
//!
//! # Duties of the shell
//! - It calls one method at a time. After each call it carries out all effects in order; those that concern the store
//!   at once, before it publishes routing and lease, and before it begins any work.
//! - It calls [`handle_change`](Sequencer::handle_change) at the time of [`poll_timeout`](Sequencer::poll_timeout), and
//!   when followers have acknowledged something while [`awaits_followers`](Sequencer::awaits_followers).
//! - All times are the node's monotonic time.

mod carry_out;
mod effects;
mod give;
mod hand_over;
mod holds;
pub mod limits;
mod take;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use clock::{Incarnation, Time};
use node_protocol::slot::SlotSet;

use self::{carry_out::CarryOut, give::Giving, hand_over::HandOver, holds::Holds, take::Taking};
pub use self::{
    effects::{Declined, Effect, News, Outcome, RequestId, Work, WorkId},
    holds::Hold,
};
use super::{
    Followers, Held, Holding, Place, Progress, ReportReply, Saved, Unused,
    command::Founder,
    controller::Report,
    id::{NodeId, Run},
    map::ClusterMap,
    routing::Routing,
    tenure::Tenure,
    transfers::Transfers,
};

/// The parameters of a sequencer.
#[derive(Clone, Copy, Debug)]
pub struct SequencerOptions {
    /// The length of a lease.
    pub lease: Duration,
    /// How far the clocks of the region may differ.
    pub max_drift: Duration,
    /// How long a move may hold its slots at first.
    pub hold_budget: Duration,
}

/// The state of the rest of the node at the moment of a call.
#[derive(Clone, Copy, Debug)]
pub struct NodeState<'a> {
    /// The monotonic time.
    pub now: Duration,
    /// The incarnation under which the store can stamp writes.
    pub serving: Option<Incarnation>,
    /// The replicas of this primary.
    pub replicas: &'a Followers,
    /// The primaries that slots move to.
    pub movers: &'a Followers,
    /// See [`Table::is_filling`](crate::homes::Table::is_filling).
    pub is_filling: bool,
}

/// See the module documentation.
#[derive(Debug)]
pub struct Sequencer {
    me: NodeId,
    run: Run,
    options: SequencerOptions,
    /// The map by which clients are routed.
    map: Arc<ClusterMap>,
    routing: Arc<Routing>,
    /// Whether `routing` is older than what it is made of.
    is_rerouted: bool,
    /// What the last [`Effect::Leave`] has said.
    is_leaving: bool,
    /// Whether another primary may have taken slots that the map still assigns to this shard.
    has_slots_in_doubt: bool,
    /// What the last [`Effect::Promise`] has said.
    promised: Option<Duration>,
    holds: Holds,
    transfers: Transfers,
    tenure: Tenure,
    /// Held until this new primary has its first lease.
    first_lease: Option<Hold>,
    /// Held until the map says that this successor is the primary, but not longer than until this time.
    succession: Option<(Hold, Duration)>,
    carry_out: CarryOut,
    hand_over: Option<HandOver>,
    giving: Giving,
    taking: Taking,
    effects: VecDeque<Effect>,
    works: u64,
    reports: u64,
    /// Whether one part has changed something that another may wait for.
    has_changed: bool,
}

impl Sequencer {
    /// Returns the sequencer of a process that has just started, and is in no cluster yet.
    pub fn new(me: NodeId, run: Run, options: SequencerOptions) -> Self {
        let map = Arc::new(ClusterMap::new());
        Self {
            me,
            run,
            options,
            routing: Arc::new(Routing::new(&map, me)),
            is_rerouted: false,
            is_leaving: false,
            has_slots_in_doubt: false,
            promised: None,
            map,
            holds: Holds::default(),
            transfers: Transfers::new(me, run),
            tenure: Tenure::new(me, run, options.lease),
            first_lease: None,
            succession: None,
            carry_out: CarryOut::default(),
            hand_over: None,
            giving: Giving::new(options.hold_budget),
            taking: Taking::default(),
            effects: VecDeque::new(),
            works: 0,
            reports: 0,
            has_changed: false,
        }
    }

    /// Makes a process that has just started [load](Work::Load) its snapshot before it takes up a role.
    pub const fn expect_snapshot(&mut self) {
        self.carry_out.has_snapshot = true;
    }

    /// Returns the place of a snapshot that begins `now`, if the node can write one.
    pub fn place(&self, progress: &Progress, now: Time) -> Option<Place> {
        Place::of(self.carry_out.carried(), (self.me, self.run), progress, now)
    }

    /// Returns the note that a node leaves at its stop instead of a snapshot, if any.
    pub fn unused(&self, progress: &Progress) -> Option<Unused> {
        progress.unused(self.run)
    }

    /// Returns the map by which clients are routed.
    pub const fn map(&self) -> &Arc<ClusterMap> {
        &self.map
    }

    /// Returns the routing of clients.
    pub const fn routing(&self) -> &Arc<Routing> {
        &self.routing
    }

    /// Returns when the lease for writes ends; zero if there is none.
    pub const fn lease_until(&self) -> Duration {
        self.tenure.lease_until()
    }

    /// Returns the slots that this node has given and taken.
    pub const fn transfers(&self) -> &Transfers {
        &self.transfers
    }

    /// Returns the slots that this node has given and taken, for the feeds that bring slots.
    pub const fn transfers_mut(&mut self) -> &mut Transfers {
        &mut self.transfers
    }

    /// Returns the next effect, in the order in which they have to be carried out.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Returns when [`handle_change`](Self::handle_change) has to be called, even if nothing changes until then.
    pub fn poll_timeout(&self) -> Option<Duration> {
        let succession = self.succession.as_ref().map(|(_, until)| *until);
        let hand_over = self.hand_over.as_ref().and_then(HandOver::deadline);
        [succession, hand_over, self.giving.deadline(), self.taking.deadline()].into_iter().flatten().min()
    }

    /// Returns whether a step waits for what followers acknowledge: replicas, and the targets of slot moves.
    pub fn awaits_followers(&self) -> (bool, bool) {
        (self.hand_over.is_some() || self.taking.awaits_replicas(), self.map.moves().len() > 0)
    }

    /// Returns whether this primary is handing over to a replica.
    pub const fn hands_over(&self) -> bool {
        self.hand_over.is_some()
    }

    /// Handles a new map, unless clients are already routed by this or a later one.
    pub fn handle_map(&mut self, node: NodeState<'_>, map: Arc<ClusterMap>) {
        if map.epoch() <= self.map.epoch() {
            return;
        }
        // A new primary holds requests for its slots: no client may find it as the primary while it has no lease and
        // does not let the client wait for one.
        let holding = self.tenure.handle_map(&map, node.serving);
        self.hold_for_lease(holding);
        let ended = self.map.moves().map(|(slot, _)| slot).filter(|slot| map.target(*slot).is_none());
        self.holds.forget(&ended.collect());
        self.transfers.follow(&self.map, &map);
        let shard = map.shard_of(self.me).map(|(id, _)| id);
        self.has_slots_in_doubt = map.moving_slots().any(|(slot, it)| it.is_in_doubt() && map.owner(slot) == shard);
        self.map = map;
        self.effects.push_back(Effect::OwnAtMost(self.transfers.own(&self.map)));
        self.is_rerouted = true;
        self.taking.look_again();
        self.handle_change(node);
    }

    /// Handles the leader's answer to the report that was sent at `asked`.
    pub fn handle_answer(&mut self, node: NodeState<'_>, asked: Duration, answer: &ReportReply) {
        let holding = self.tenure.handle_standing(asked, answer, node.serving);
        self.hold_for_lease(holding);
        self.handle_change(node);
    }

    /// Handles the end of a piece of work.
    pub fn handle_outcome(&mut self, node: NodeState<'_>, work: WorkId, outcome: Outcome) {
        if self.carry_out.awaits(work) {
            self.carry_on(node);
        } else if self.hand_over.as_ref().is_some_and(|hand_over| hand_over.awaits(work)) {
            self.hand_over_worked(node, outcome);
        } else if self.giving.awaits(work) {
            self.giving_worked(node, outcome);
        } else if self.taking.awaits(work) {
            self.taking_worked(node.now, outcome);
        }
        self.handle_change(node);
    }

    /// Handles a change of time, of followers, or of the incarnation that the store serves.
    pub fn handle_change(&mut self, node: NodeState<'_>) {
        loop {
            self.has_changed = false;
            self.end_succession(node.now);
            self.begin_carrying_out(node);
            self.advance_hand_over(node);
            self.answer_owners(node);
            self.advance_giving(node);
            self.settle(node);
            if !self.has_changed {
                break;
            }
        }
        self.reroute();
        self.promise(node.now);
    }

    /// Returns the next report to the leader. The node has `held` of its shard in memory, and `saved` in a snapshot.
    pub fn report(
        &mut self,
        node: Founder,
        (held, saved): (Option<Held>, Option<Saved>),
        suspects: Vec<(NodeId, Run)>,
    ) -> Report {
        self.reports += 1;
        Report {
            node,
            number: self.reports,
            epoch: self.map.epoch(),
            after: self.tenure.moment(),
            held,
            suspects,
            resigns_to: self.tenure.resigns_to(),
            saved,
        }
    }

    /// Holds requests for these slots, until the caller releases the hold. Requests wait for a limited time; then
    /// clients are told that the slot is in transit.
    pub fn hold(&mut self, slots: SlotSet) -> Hold {
        let hold = self.holds.begin(slots);
        self.is_rerouted = true;
        self.reroute();
        hold
    }

    /// Releases a hold. Slots that another hold covers stay held.
    pub fn release(&mut self, hold: Hold) {
        self.holds.end(hold);
        self.is_rerouted = true;
        self.reroute();
    }

    /// Gives up the lease, and asks for a new one: time may have passed that this node did not notice.
    pub fn renew_lease(&mut self, now: Duration) {
        self.tenure.give_up(now);
        self.effects.push_back(Effect::Report);
    }

    fn hold_for_lease(&mut self, Holding { hold, release }: Holding) {
        if hold.is_empty() && release.is_empty() {
            return;
        }
        let hold = (!hold.is_empty()).then(|| self.holds.begin(hold));
        let former = std::mem::replace(&mut self.first_lease, hold);
        self.end_hold(former);
    }

    fn end_hold(&mut self, hold: Option<Hold>) {
        hold.into_iter().for_each(|hold| self.holds.end(hold));
        self.is_rerouted = true;
    }

    fn reroute(&mut self) {
        if std::mem::take(&mut self.is_rerouted) {
            let routing = Routing::holding(&self.map, self.me, &self.holds.all(), Some(&self.transfers));
            self.routing = Arc::new(routing);
            // A former primary has its links until it follows its successor.
            let has_left = self.own_primary().is_some_and(|(primary, _)| primary != self.me);
            let is_leaving = has_left || self.holds.is_leaving();
            if std::mem::replace(&mut self.is_leaving, is_leaving) != is_leaving {
                self.effects.push_back(Effect::Leave(is_leaving));
            }
        }
    }

    /// Tells the store how long no other node can stamp in its slots.
    fn promise(&mut self, now: Duration) {
        let is_alone = self.lease_until() > now && !self.is_leaving && !self.has_slots_in_doubt;
        let until = if is_alone { self.lease_until() } else { self.promised.unwrap_or_default().min(now) };
        if self.promised.replace(until) != Some(until) {
            self.effects.push_back(Effect::Promise(until));
        }
    }

    /// Tells the store which slots this node owns.
    fn own(&mut self) {
        self.effects.push_back(Effect::Own(self.transfers.own(&self.map), self.map.claim_epoch()));
    }

    fn begin(&mut self, work: Work) -> WorkId {
        self.works += 1;
        let id = WorkId(self.works);
        self.effects.push_back(Effect::Begin(id, work));
        id
    }

    fn tell(&mut self, news: News) {
        self.effects.push_back(Effect::Tell(news));
    }

    fn answer(&mut self, request: RequestId, outcome: Result<(), Declined>) {
        self.effects.push_back(Effect::Answer(request, outcome));
    }
}

#[cfg(test)]
mod give_tests;
#[cfg(test)]
mod tests;
