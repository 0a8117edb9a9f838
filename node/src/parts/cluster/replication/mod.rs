//! Replication inside a region: the connections and tasks around [`node_cluster::feeds`].
//!
//! A connection has the same two ends that links between regions use ([`geo_link_core::stream`]). A primary also has
//! streams to and from other regions (`streams`).
//!
//! # A separate thread
//! A replica that loads all of its data keeps a core busy for seconds. Raft's heartbeats and the lease cannot wait for
//! that, so replication runs on its own thread. With a backlog, the store's crew does most of the work.
//!
//! A thread waits while the crew works for it. So a node with a crew feeds its replicas from a second thread, and the
//! crew has work from one thread while the other prepares more.

mod drops;
mod followers;
mod progress;
mod sink;
mod source;
mod streams;

use std::{
    fmt,
    ops::{Deref, DerefMut},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::{
        JoinHandle, {self},
    },
};

use bus::{Arrival, Bus, BusStream};
use clock::{Now, OsClock, Time};
use config::NodeConfig;
use node_cluster::{
    Assignment, Held, InboundStream, NodeId, Opening, Outdated, Purpose, Refilling, Saved, Sequencer, Transfers, Warm,
    feeds::{Change, FeedHost, Inflow, Target},
};
use node_store::{Ahead, Store};
use tokio::{
    runtime::{self, Builder},
    sync::{Notify, mpsc, watch},
    task::{Id, JoinSet},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::streams::{RegionRoute, catch_up_traffic, traffic};
pub use self::{drops::Drops, followers::Followers, progress::Progress, streams::Links};
use crate::{
    limits::{CATCH_UP_CHECK_INTERVAL, FEEDS_WAITING},
    parts::{mark::Mark, snapshots::NOT_CAUGHT_UP},
};

/// The state that all connections share.
pub struct Shared {
    pub(crate) me: NodeId,
    pub(crate) store: Arc<Store>,
    pub(crate) clock: Arc<OsClock>,
    pub(crate) mark: Arc<Mark>,
    pub(crate) bus: Bus,
    /// What the replicas have acknowledged.
    pub followers: Followers,
    /// What the targets of slot moves have acknowledged.
    pub movers: Followers,
    /// How far this node is in carrying out its assignment.
    pub progress: Progress,
    /// The slots that are dropped while feeds run.
    pub drops: Drops,
    /// Knows the slots that this node has given away or taken.
    sequencer: Arc<Mutex<Sequencer>>,
    /// Notified when the log has new records.
    news: Arc<Notify>,
    /// Notified when a replica that could not be fed before may be fed.
    returned: Notify,
    /// The streams to and from other regions, if there are other regions.
    links: Option<Links>,
    intervals: source::Intervals,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("me", &self.me).finish_non_exhaustive()
    }
}

impl Shared {
    fn now(&self) -> Now {
        self.clock.now()
    }

    /// Returns whether the store has keys of a kept snapshot that no other node may serve yet.
    fn is_merging(&self) -> bool {
        self.links.as_ref().is_some_and(|links| links.merge.held().is_some())
    }

    /// Returns where the acknowledgements of a target are recorded.
    fn followers_with(&self, target: &Target) -> Option<&Followers> {
        target.among(&self.followers, &self.movers)
    }

    /// Locks the slots that this node has given away or taken.
    pub(crate) fn transfers(&self) -> LockedTransfers<'_> {
        LockedTransfers(self.sequencer.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns how many replicas have everything up to a time. Returns 0 while this node serves slots that the map does
    /// not assign to it yet: if it failed, those slots would go back to their former owner, without the latest writes.
    pub(crate) fn replicated(&self, until: Time) -> usize {
        if self.transfers().is_unconfirmed() { 0 } else { self.followers.lock().count(until) }
    }

    /// Returns how much data this node has in memory, and in a snapshot. The leader uses this to choose a new primary.
    pub fn held(&self) -> (Option<Held>, Option<Saved>) {
        let progress = self.progress.lock();
        (progress.held(), progress.saved())
    }

    /// Tells a node without an assignment that it has this snapshot.
    pub fn expect_snapshot(&self, warm: Warm) {
        *self.progress.lock() = node_cluster::Progress::with_snapshot(warm);
        self.transfers().0.expect_snapshot();
    }
}

impl FeedHost for &Shared {
    fn progress(&mut self) -> impl DerefMut<Target = node_cluster::Progress> {
        self.progress.lock()
    }

    fn transfers(&mut self) -> impl DerefMut<Target = Transfers> {
        Shared::transfers(self)
    }
}

/// The slots that a node has given away or taken, while no other thread changes them.
pub(crate) struct LockedTransfers<'a>(MutexGuard<'a, Sequencer>);

impl Deref for LockedTransfers<'_> {
    type Target = Transfers;

    fn deref(&self) -> &Transfers {
        self.0.transfers()
    }
}

impl DerefMut for LockedTransfers<'_> {
    fn deref_mut(&mut self) -> &mut Transfers {
        self.0.transfers_mut()
    }
}

/// The channels through which the rest of the node controls replication.
#[derive(Clone)]
pub struct Handle {
    /// The current assignment of this node.
    pub assignments: watch::Sender<Assignment>,
    /// Accepted connections. If the channel is full, further connections are closed.
    pub arrivals: mpsc::Sender<Arrival>,
}

/// See the head of this file.
pub struct Replication {
    shared: Arc<Shared>,
    assignments: watch::Receiver<Assignment>,
    arrivals: mpsc::Receiver<Arrival>,
    current: Assignment,
    connections: JoinSet<()>,
    /// Ends all connections of the current assignment.
    ending: CancellationToken,
    /// The connections to replicas and to targets of moves, which may come and go within one assignment.
    sources: Vec<(Target, CancellationToken)>,
    /// The thread that feeds the replicas, if that is another one.
    feeder: Option<runtime::Handle>,
    /// The wait of a primary whose snapshot catches up with other regions.
    catching_up: Option<Refilling>,
}

impl Replication {
    /// Creates the replication of a node without an assignment.
    pub fn new(
        me: NodeId,
        config: &NodeConfig,
        (store, clock, mark): (Arc<Store>, Arc<OsClock>, Arc<Mark>),
        bus: Bus,
        sequencer: Arc<Mutex<Sequencer>>,
        links: Option<Links>,
    ) -> (Self, Handle) {
        let news = Arc::new(Notify::new());
        let wake = news.clone();
        store.on_append(move || wake.notify_waiters());
        let shared = Arc::new(Shared {
            me,
            store,
            clock,
            mark,
            bus,
            followers: Followers::default(),
            movers: Followers::default(),
            progress: Progress::default(),
            drops: Drops::default(),
            sequencer,
            news,
            returned: Notify::new(),
            links,
            intervals: source::Intervals::of(config),
        });
        let (assigned, assignments) = watch::channel(Assignment::Idle);
        let (arrived, arrivals) = mpsc::channel(FEEDS_WAITING);
        let replication = Self {
            shared,
            assignments,
            arrivals,
            current: Assignment::Idle,
            connections: JoinSet::new(),
            ending: CancellationToken::new(),
            sources: Vec::new(),
            feeder: None,
            catching_up: None,
        };
        (replication, Handle { assignments: assigned, arrivals: arrived })
    }

    /// Returns the state that the connections share.
    pub fn shared(&self) -> Arc<Shared> {
        self.shared.clone()
    }

    /// Runs replication on its own thread, until `shutdown`.
    pub fn start(mut self, shutdown: CancellationToken) -> Option<JoinHandle<()>> {
        let body = move || {
            let second = || Builder::new_multi_thread().worker_threads(1).thread_name("feeder").enable_all().build();
            let feeder = self.shared.store.crew().and_then(|_| second().ok());
            self.feeder = feeder.as_ref().map(|feeder| feeder.handle().clone());
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(self.run(shutdown)),
                Err(error) => tracing::error!(%error, "cannot replicate"),
            }
        };
        let thread = thread::Builder::new().name("replication".to_owned()).spawn(body);
        thread.inspect_err(|error| tracing::error!(%error, "cannot start the replication thread")).ok()
    }

    /// Carries out assignments until `shutdown`, then ends all connections.
    async fn run(mut self, shutdown: CancellationToken) {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => break,
                changed = self.assignments.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let next = self.assignments.borrow_and_update().clone();
                    // An incarnation may have to wait for the mark, which does not move after the node has begun to
                    // stop.
                    if shutdown.run_until_cancelled(self.assign(next)).await.is_none() {
                        break;
                    }
                }
                Some(arrival) = self.arrivals.recv() => self.accept(arrival.moved_here()),
                Some(ended) = self.connections.join_next_with_id() => note_end(ended),
                () = sleep(CATCH_UP_CHECK_INTERVAL), if self.catching_up.is_some() => self.follow_catch_up(),
            }
        }
        self.end_all().await;
    }

    async fn assign(&mut self, next: Assignment) {
        match self.current.change_to(&next) {
            Change::Nothing => return,
            Change::Targets => {}
            Change::Incarnation => {
                self.end_all().await;
                self.begin(&next).await;
            }
        }
        self.current = next;
        if !self.shared.progress.lock().is_catching_up() {
            self.feed(self.current.targets());
        }
    }

    /// Begins to serve once other regions have sent what a snapshot lacks, or refuses the snapshot.
    fn follow_catch_up(&mut self) {
        let (Some(wait), Some(links)) = (&mut self.catching_up, &self.shared.links) else { return };
        let Some(has_caught_up) = links.poll_catch_up(wait, self.shared.now()) else { return };
        self.catching_up = None;
        if !self.shared.progress.lock().end_catch_up(has_caught_up) {
            return links.refuse_snapshot(self.shared.progress.lock().catches_up_from_final());
        }
        if has_caught_up {
            tracing::info!("the snapshot has caught up");
        } else {
            tracing::warn!(reason = NOT_CAUGHT_UP, "the snapshot is served, although it may be outdated");
        }
        self.feed(self.current.targets());
    }

    /// Begins the incarnation of an assignment in the store.
    async fn begin(&mut self, next: &Assignment) {
        let shared = &*self.shared;
        match next {
            Assignment::Idle => {}
            Assignment::Primary { incarnation, start, .. } => {
                let now = shared.now().wall;
                let start = start.at(now);
                // No stamp may be above the persisted mark. Ask for the new mark here, because it would not move this
                // far soon.
                shared.mark.covers_or_moves(start);
                shared.mark.until_covers(start).await;
                if let Some(Ahead { records, slots, .. }) = incarnation.lead(&shared.store, start, shared) {
                    shared.mark.allow_going_back();
                    let origin = incarnation.origin;
                    tracing::warn!(records, slots, %origin, "records from the future were restamped");
                }
                if let Some(links) = &shared.links {
                    links.begin_incarnation(&self.ending, &mut self.connections);
                }
                tracing::info!(origin = %incarnation.origin, "this node is the primary of its shard");
                if shared.progress.lock().is_catching_up() {
                    tracing::info!("clients wait until the snapshot has caught up with another region");
                    self.catching_up = Some(Refilling::default());
                }
            }
            Assignment::Replica { incarnation, primary, .. } => {
                let was_loaded = shared.progress.is_loaded();
                incarnation.follow(&shared.store, shared);
                if was_loaded && !shared.progress.is_loaded() {
                    tracing::warn!(reason = %Outdated::FailedOver, "the keys of the snapshot are dropped");
                }
                tracing::info!(%primary, origin = %incarnation.origin, "this node follows a primary");
            }
        }
    }

    /// Feeds exactly these targets: stops other feeds and starts missing ones.
    fn feed(&mut self, targets: Vec<Target>) {
        let shared = &self.shared;
        self.sources.retain(|(target, ending)| {
            let stays = targets.contains(target);
            if !stays {
                ending.cancel();
                shared.followers_with(target).into_iter().for_each(|known| known.lock().remove(target.node));
            }
            stays
        });
        for target in targets {
            if self.sources.iter().any(|(fed, _)| *fed == target) {
                continue;
            }
            shared
                .followers_with(&target)
                .into_iter()
                .for_each(|known| known.lock().expect(target.node, target.since()));
            let ending = self.ending.child_token();
            self.sources.push((target.clone(), ending.clone()));
            let feeder = self.feeder.clone().filter(|_| target.purpose == Purpose::Follow);
            let (shared, thread) = (self.shared.clone(), feeder.unwrap_or_else(runtime::Handle::current));
            self.connections.spawn_on(async move { source::serve(&shared, target, &ending).await }, &thread);
        }
    }

    fn accept(&mut self, Arrival { from, stream, first }: Arrival) {
        let (dialled_by, purpose) = match rmp_serde::from_slice(&first) {
            Ok(Opening::Feed { from, purpose }) => (from, purpose),
            Ok(Opening::Stream(inbound)) => return self.let_in(inbound, stream),
            Ok(Opening::Line { region }) => {
                return self.shared.links.iter().next().map_or((), |links| links.pass_line(region, stream));
            }
            Err(error) => {
                tracing::warn!(%from, %error, "cannot read the purpose of a feed connection");
                return;
            }
        };
        let Some(expected) = Inflow::accept(&self.current, dialled_by, purpose.clone()) else {
            let purpose = purpose_name(&purpose);
            tracing::debug!(from = %dialled_by, purpose, "this node does not expect this feed now");
            return;
        };
        let (shared, ending) = (self.shared.clone(), self.ending.clone());
        self.connections.spawn(async move { sink::run(&shared, stream, expected, &ending).await });
    }

    /// Accepts a stream that a gateway brings from another region, if this node is a primary.
    fn let_in(&mut self, inbound: InboundStream, stream: BusStream) {
        let is_primary = matches!(self.current, Assignment::Primary { .. });
        match &self.shared.links {
            Some(links) if is_primary => links.let_in(inbound, stream, &self.ending, &mut self.connections),
            _ => tracing::debug!(from = inbound.region, "cannot accept a stream from another region"),
        }
    }

    async fn end_all(&mut self) {
        self.ending.cancel();
        while let Some(ended) = self.connections.join_next_with_id().await {
            note_end(ended);
        }
        self.ending = CancellationToken::new();
        self.sources.clear();
        self.catching_up = None;
        self.shared.followers.clear();
        self.shared.movers.clear();
        self.shared.links.iter().for_each(Links::end_incarnation);
        self.shared.progress.idle(self.shared.now().monotonic);
    }
}

fn note_end(ended: Result<(Id, ()), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "a connection between nodes panicked");
    }
}

/// Returns the purpose of a feed, for the log.
const fn purpose_name(purpose: &Purpose) -> &'static str {
    match purpose {
        Purpose::Follow => "follow",
        Purpose::Return => "return",
        Purpose::Move(_) => "move",
    }
}
