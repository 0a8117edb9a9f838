//! The node agent: drives this node's [`Sequencer`], reports to the leader, and handles requests of other nodes and
//! operators.
//!
//! The sequencer decides how this node follows the cluster map, hands over and moves slots. The agent tells it what
//! happens, and carries out its effects: `work` has those that take time. Other files hold further parts of the agent:
//! `hand_over` has the requests that make a replica the primary, `step_aside` hands over without a
//! request, `outside` reports for a node that Raft has left, `finding` finds the other nodes after addresses have
//! changed, `clocks` compares clocks, and `regions` follows changes of other regions.
//!
//! Leases, gossip and Raft share the agent's thread, so it never locks a stripe there: such work runs [`aside`].

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bus::{Bus, ticks::ticks};
use clock::Incarnation;
use meridian_node::{
    parts::{
        cluster::{
            Cluster,
            gateways::Gateways,
            replication::{Followers, Handle, Shared},
        },
        names,
    },
    server::Server,
};
use metrics::{counter, histogram};
use node_cluster::{
    Assignment, Founder, MapCommand, NodeId, NodeState, Offer, OfferReply, Report, ReportReply, Sequencer, Start,
    Topic,
    control::{Introduction, Request, Response},
    sequencer::{Declined, Effect, News, RequestId, Work, WorkId, limits::CHANGE_MAX},
};
use raft::{ControlPlane, ProposeError};
use tokio::{
    sync::{Notify, futures::Notified, mpsc, oneshot, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{control_loop::Reported, gossip::Suspects};
use crate::{
    aside::aside,
    limits::{CENSUS_MAX, FIND_INTERVAL, REPORTS_WAITING},
    snapshots::Found,
};

/// The parts that a node agent uses.
pub(crate) struct AgentParts {
    pub(crate) server: Arc<Server>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) plane: Arc<ControlPlane>,
    pub(crate) bus: Bus,
    pub(crate) founder: Founder,
    pub(crate) suspects: Arc<Suspects>,
    pub(crate) replication: Handle,
    pub(crate) shared: Arc<Shared>,
    pub(crate) gateways: Arc<Gateways>,
    pub(crate) reports: mpsc::Sender<Reported>,
    /// The snapshot of the last run, until it is loaded.
    pub(crate) snapshot: Mutex<Option<Found>>,
}

/// See the head of this file.
pub(crate) struct NodeAgent {
    pub(super) parts: AgentParts,
    /// The work that the sequencer has begun, until the agent takes it up.
    begun: (mpsc::UnboundedSender<Begun>, Mutex<Option<mpsc::UnboundedReceiver<Begun>>>),
    requests: Mutex<Requests>,
    /// When this node sent the latest report that a leader has answered, if any.
    answered: Mutex<Option<Duration>>,
    /// The latest lease that this node, as the leader, has granted to each other node.
    pub(super) granted: watch::Sender<BTreeMap<NodeId, Incarnation>>,
    /// The number of keys when they were last counted.
    keys: Arc<AtomicU64>,
    /// Triggers a report at once.
    pub(super) hurry: Notify,
    /// Notified when the sequencer has changed, and may have something else to wait for.
    changed: Notify,
    /// Notified when clients are routed by a new map.
    followed: Notify,
    /// Notified when a client wants this replica to take over.
    pub(super) wish: Arc<Notify>,
}

type Begun = (WorkId, Work);

/// The requests that the sequencer has not answered yet.
#[derive(Debug, Default)]
struct Requests {
    count: u64,
    waiting: BTreeMap<RequestId, oneshot::Sender<Result<(), Declined>>>,
}

impl NodeAgent {
    pub(crate) fn new(parts: AgentParts) -> Self {
        let (begun, works) = mpsc::unbounded_channel();
        Self {
            parts,
            begun: (begun, Mutex::new(Some(works))),
            requests: Mutex::default(),
            answered: Mutex::new(None),
            granted: watch::Sender::default(),
            keys: Arc::default(),
            hurry: Notify::new(),
            changed: Notify::new(),
            followed: Notify::new(),
            wish: Arc::new(Notify::new()),
        }
    }

    /// Drives the sequencer until `shutdown`.
    pub(crate) async fn follow(self: Arc<Self>, shutdown: CancellationToken) {
        let begun = self.begun.1.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(mut begun) = begun else { return };
        let (mut maps, mut working) = (self.parts.plane.map(), JoinSet::new());
        maps.mark_changed();
        loop {
            // Subscribe first, then look.
            let (replicas, movers) = (self.followers().changed(), self.parts.shared.movers.changed());
            let ((of_replicas, of_movers), due) = self.call(|sequencer, node| {
                sequencer.handle_change(node);
                (sequencer.awaits_followers(), sequencer.poll_timeout())
            });
            let left = due.map(|due| due.saturating_sub(self.now()));
            tokio::select! {
                () = shutdown.cancelled() => break,
                changed = maps.changed() => match changed {
                    Ok(()) => {
                        let map = maps.borrow_and_update().clone();
                        // First, so that a new primary never serves by older titles than its map has.
                        self.parts.server.homes.follow(map.titles());
                        self.followers().lock().follow_map(&map);
                        self.call(|sequencer, node| sequencer.handle_map(node, map));
                        self.follow_regions().await;
                        self.followed.notify_waiters();
                        // Clients that wait for replicas may have waited for the map.
                        self.followers().look_again();
                    }
                    Err(_) => break,
                },
                Some((id, work)) = begun.recv() => {
                    let agent = self.clone();
                    working.spawn(async move { (id, agent.work(work).await) });
                }
                Some(Ok((id, outcome))) = working.join_next() => {
                    self.call(|sequencer, node| sequencer.handle_outcome(node, id, outcome));
                }
                () = self.changed.notified() => {}
                () = replicas, if of_replicas => {}
                () = movers, if of_movers => {}
                () = sleep(left.unwrap_or_default()), if left.is_some() => {}
            }
        }
        // The sequencer does not answer the remaining requests any more.
        self.requests().waiting.clear();
    }

    /// Calls the sequencer from another task than [`follow`](Self::follow), which then looks at what the sequencer
    /// waits for.
    pub(super) fn sequencer<T>(&self, call: impl FnOnce(&mut Sequencer, NodeState<'_>) -> T) -> T {
        let result = self.call(call);
        self.changed.notify_one();
        result
    }

    /// Asks the sequencer for something that it answers later.
    pub(super) async fn ask(&self, ask: impl FnOnce(&mut Sequencer, NodeState<'_>, RequestId)) -> Result<(), Declined> {
        let (answer, answered) = oneshot::channel();
        let id = {
            let mut requests = self.requests();
            requests.count += 1;
            let id = RequestId(requests.count);
            requests.waiting.insert(id, answer);
            id
        };
        self.sequencer(|sequencer, node| ask(sequencer, node, id));
        answered.await.unwrap_or(Err(Declined::Busy))
    }

    /// Calls the sequencer, and carries out its effects. Those that concern the store take effect before clients are
    /// routed in the new way.
    fn call<T>(&self, call: impl FnOnce(&mut Sequencer, NodeState<'_>) -> T) -> T {
        let AgentParts { cluster, shared, .. } = &self.parts;
        let mut later = Vec::new();
        let result = cluster.change(|sequencer| {
            let (replicas, movers) = (shared.followers.lock(), shared.movers.lock());
            let (now, serving, is_filling) = (self.now(), self.serving(), self.parts.server.homes.is_filling());
            let result = call(sequencer, NodeState { now, serving, replicas: &replicas, movers: &movers, is_filling });
            drop((replicas, movers));
            while let Some(effect) = sequencer.poll_effect() {
                later.extend(self.carry_out_at_once(effect));
            }
            result
        });
        later.into_iter().for_each(|effect| self.carry_out(effect));
        result
    }

    /// Carries out an effect that concerns the store, and returns any other.
    fn carry_out_at_once(&self, effect: Effect) -> Option<Effect> {
        let store = &self.parts.server.store;
        match effect {
            Effect::OwnAtMost(slots) => store.narrow_owned(&slots),
            Effect::Own(slots, epoch) => store.set_owned(slots, epoch.0),
            // Done by `take_slots`.
            Effect::StampAbove(_) => {}
            Effect::Leave(is_leaving) => store.settings().set_leaving(is_leaving),
            Effect::Promise(until) => store.settings().succession.promise_until(until),
            other => return Some(other),
        }
        None
    }

    fn carry_out(&self, effect: Effect) {
        match effect {
            Effect::OwnAtMost(_) | Effect::Own(..) | Effect::StampAbove(_) | Effect::Leave(_) | Effect::Promise(_) => {}
            Effect::Assign(next) => {
                _ = self.parts.replication.assignments.send_if_modified(|current| {
                    let is_news = *current != *next;
                    if let (Assignment::Replica { .. }, Assignment::Primary { start: Start::Past(_), .. }) =
                        (&*current, &*next)
                    {
                        counter!(names::CLUSTER_FAILOVERS_TOTAL).increment(1);
                    }
                    *current = *next;
                    is_news
                })
            }
            Effect::Hurry(moment) => {
                self.followers().want(moment);
                self.parts.shared.movers.want(moment);
            }
            Effect::Report => self.hurry.notify_one(),
            // The receiver exists until this agent has ended.
            Effect::Begin(id, work) => _ = self.begun.0.send((id, work)),
            Effect::Answer(id, outcome) => {
                // A task that has stopped waiting needs no answer.
                let answer = self.requests().waiting.remove(&id);
                answer.into_iter().for_each(|answer| _ = answer.send(outcome.clone()));
            }
            Effect::Tell(news) => tell(&news),
        }
    }

    /// Sends reports to the leader until `shutdown`.
    pub(crate) async fn report_on(&self, shutdown: &CancellationToken) {
        let mut due = ticks(self.parts.server.config.cluster.report_every);
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                _ = due.tick() => {}
                () = self.hurry.notified() => {}
            }
            self.update_replica_state();
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.report() => {}
            }
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.parts.server.clock.now().monotonic
    }

    pub(super) fn me(&self) -> NodeId {
        self.parts.founder.id
    }

    pub(super) fn map(&self) -> Arc<node_cluster::ClusterMap> {
        self.parts.cluster.map()
    }

    /// Returns the incarnation under which this node can stamp writes.
    pub(super) fn serving(&self) -> Option<Incarnation> {
        self.parts.shared.progress.serving()
    }

    pub(super) fn followers(&self) -> &Followers {
        &self.parts.shared.followers
    }

    /// Notices each map by which clients are routed from this call on.
    pub(super) fn map_followed(&self) -> Notified<'_> {
        self.followed.notified()
    }

    /// Waits until clients are routed by a map for which `is_true` returns true.
    pub(super) async fn until_map(&self, is_true: impl Fn() -> bool) {
        loop {
            let followed = self.map_followed();
            if is_true() {
                return;
            }
            followed.await;
        }
    }

    /// Proposes a change of the map.
    pub(super) async fn propose_change(&self, command: &MapCommand, patience: Duration) -> Result<(), Declined> {
        match self.parts.plane.propose(command, patience).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(refused)) => Err(Declined::Refused(refused)),
            Err(ProposeError::NoLeader) => Err(Declined::NoLeader),
            Err(error) => Err(Declined::Undecided(error.to_string())),
        }
    }

    /// Updates what has to stay current even if nothing happens.
    fn update_replica_state(&self) {
        let AgentParts { server, cluster, .. } = &self.parts;
        let (config, now) = (&server.config.cluster, self.now());
        let followers = self.followers().lock();
        let online = followers.online(now, config.min_replicas_max_lag);
        followers.hold_frontier(server.store.settings(), now);
        drop(followers);
        cluster.set_enough_replicas(online >= config.min_replicas_to_write as usize);
    }

    /// Sends one report, and applies the answer.
    async fn report(&self) {
        let asked = self.now();
        let report = self.make_report();
        let patience = self.parts.server.config.cluster.lease / 2;
        if let Ok(Some(reply)) = timeout(patience, self.ask_leader(report)).await {
            *self.answered.lock().unwrap_or_else(PoisonError::into_inner) = Some(asked);
            self.sequencer(|sequencer, node| sequencer.handle_answer(node, asked, &reply));
            self.parts.cluster.set_loading(&reply.loading);
        }
    }

    pub(super) fn make_report(&self) -> Report {
        let AgentParts { cluster, founder, suspects, shared, .. } = &self.parts;
        let held = shared.held();
        cluster.change(|sequencer| sequencer.report(founder.clone(), held, suspects.now()))
    }

    /// Sends a report to the leader. Returns none if there is no leader, or if it does not answer.
    async fn ask_leader(&self, report: Report) -> Option<ReportReply> {
        if self.parts.plane.leadership().borrow().is_mine {
            return self.send_to_control_loop(report).await;
        }
        let patience = self.parts.server.config.cluster.lease / 2;
        if self.parts.plane.has_ended() {
            return self.report_from_outside(report, patience).await;
        }
        let address = self.leader_address()?;
        let request = Request::Report(report);
        match self.parts.bus.peer(address).ask(&request, patience).await {
            Ok(Response::Standing(reply)) => Some(reply),
            Ok(_) => None,
            Err(error) => {
                tracing::debug!(%error, "the leader does not answer");
                None
            }
        }
    }

    /// Returns whether a leader has answered a report that was sent at most `within` ago.
    pub(super) fn is_led(&self, within: Duration) -> bool {
        let answered = *self.answered.lock().unwrap_or_else(PoisonError::into_inner);
        answered.is_some_and(|asked| self.now() <= asked + within)
    }

    /// Returns the bus address of the leader, as far as this node knows.
    pub(super) fn leader_address(&self) -> Option<String> {
        self.parts.plane.leadership().borrow().leader.as_ref().map(|leader| leader.bus.clone())
    }

    /// Hands a report to this node's own control loop.
    async fn send_to_control_loop(&self, report: Report) -> Option<ReportReply> {
        let (answer, answered) = oneshot::channel();
        // If the queue is full, the report gets no answer, and the sender repeats it.
        self.parts.reports.try_send(Reported { report, answer }).ok()?;
        answered.await.ok()
    }

    /// Answers a request of another node or an operator.
    pub(crate) async fn answer(&self, request: Request) -> Response {
        match request {
            Request::Report(report) => {
                self.hear_reporter(&report);
                let reporter = report.node.id;
                match self.send_to_control_loop(report).await {
                    Some(reply) => {
                        self.note_granted(reporter, reply.lease);
                        Response::Standing(reply)
                    }
                    None => Response::NotHere(self.leader_address()),
                }
            }
            Request::HandOver { to } => done(self.hand_over(to).await),
            Request::Succeed if self.parts.server.ending.is_cancelled() => {
                Response::Failed("this node is shutting down".to_owned())
            }
            Request::Succeed => {
                self.sequencer(Sequencer::handle_succession);
                Response::Done
            }
            Request::Attach(attach) => self.parts.gateways.attach(attach, &self.map()),
            Request::Prepared { at } => {
                done(self.ask(|sequencer, node, request| sequencer.handle_prepared(node, request, at)).await)
            }
            Request::Give(offer) => {
                let answer = self.take_slots(&offer).await;
                tracing::debug!(from = %offer.from, prepared = %offer.prepared, ?answer, "slots were offered");
                Response::Given(answer)
            }
            Request::Time => {
                let received = self.parts.server.clock.now().wall;
                Response::Time { received, answered: self.parts.server.clock.now().wall }
            }
            Request::Introduce => Response::Introduction(self.introduce().await),
            Request::Map => Response::Map(Box::new(node_cluster::ClusterMap::clone(&self.map()))),
            Request::Change(command) => self.change(command).await,
            Request::FailOver { node } => self.fail_over(node).await,
            Request::Admit => Response::Admission(self.parts.server.admission.expose().to_owned()),
            Request::Libraries { digest, texts } => {
                Response::Libraries(self.answer_texts(Topic::Libraries, digest, texts))
            }
            Request::Users { digest, texts } => Response::Users(self.answer_texts(Topic::Users, digest, texts)),
            Request::Settings { digest, texts } => {
                Response::Settings(self.answer_texts(Topic::Settings, digest, texts))
            }
            Request::Inspect(topic) => crate::admin::answer(&self.parts.server, &topic).await,
            Request::Outlive(loss) => match self.parts.plane.outlive(&loss).await {
                Ok(()) => Response::Done,
                Err(error) => Response::Failed(error.to_string()),
            },
        }
    }

    /// Answers an offer of slots, after the clocks of their stripes have passed all that they hold.
    async fn take_slots(&self, offer: &Offer) -> OfferReply {
        let (slots, store) = (self.map().prepared(offer.prepared), self.parts.server.store.clone());
        // Without a wait, no map can prepare slots before the sequencer answers.
        if !slots.is_empty() {
            aside(move || store.stamp_above_slots(&slots)).await;
        }
        self.sequencer(|sequencer, node| sequencer.handle_offer(node, offer))
    }

    async fn introduce(&self) -> Introduction {
        let AgentParts { server, founder, .. } = &self.parts;
        let (store, keys) = (server.store.clone(), self.keys.clone());
        _ = timeout(CENSUS_MAX, aside(move || keys.store(store.census().values as u64, Relaxed))).await;
        let region = &server.config.region;
        Introduction {
            node: founder.clone(),
            region: region.name.to_string(),
            region_id: region.id.number(),
            is_founded: self.map().is_founded(),
            keys: self.keys.load(Relaxed),
            group: self.parts.plane.group(self.is_led(FIND_INTERVAL)),
            gateways: self.parts.gateways.states(),
            zones: server.zones(),
            is_loading: server.cluster.lacks_data(),
        }
    }

    async fn change(&self, command: MapCommand) -> Response {
        match self.apply_change(&command).await {
            Ok(()) => Response::Done,
            Err(Declined::Refused(refused)) => Response::Refused(refused),
            Err(error) => Response::Failed(error.to_string()),
        }
    }

    async fn apply_change(&self, command: &MapCommand) -> Result<(), Declined> {
        let MapCommand::Found { .. } = command else { return self.propose_change(command, CHANGE_MAX).await };
        match self.parts.plane.found(command, CHANGE_MAX).await {
            Ok(outcome) => Ok(outcome.map(drop)?),
            Err(error) => Err(Declined::Undecided(error.to_string())),
        }
    }

    fn requests(&self) -> MutexGuard<'_, Requests> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) fn done(outcome: Result<(), Declined>) -> Response {
    match outcome {
        Ok(()) => Response::Done,
        Err(error) => Response::Failed(error.to_string()),
    }
}

fn tell(news: &News) {
    match news {
        News::Held(held) => histogram!(names::SLOTS_HELD_SECONDS).record(held.as_secs_f64()),
        News::Moved { target, slots, took } => tracing::info!(%target, slots, ?took, "slots have moved"),
        News::NotMoved { target, slots, error, hold_at_most } => {
            tracing::warn!(%error, %target, slots, ?hold_at_most, "cannot hand over slots yet");
        }
        News::NotSettled(error) => tracing::warn!(%error, "cannot record the outcome of a slot transfer in the map"),
        News::Returned(slots) => tracing::info!(slots, "these slots were not transferred: this node serves them again"),
    }
}

/// Creates the channel on which reports reach this node's own control loop.
pub(crate) fn reports() -> (mpsc::Sender<Reported>, mpsc::Receiver<Reported>) {
    mpsc::channel(REPORTS_WAITING)
}
