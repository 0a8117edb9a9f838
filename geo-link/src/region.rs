//! The links of a region: state that the ends of all streams at one store share.
//!
//! The shared protocol state is in the core ([`Links`]). This module locks it, briefly and never across an await, and
//! delivers the effects of a change to the other streams. It also holds the status of each peer. If two locks are
//! needed, the lock of the links is taken first.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{BuildHasher, Hasher, RandomState},
    iter,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use clock::{Incarnation, Now, Origin, OsClock, RegionId, Time};
use geo_link_core::{
    availability::{History, PeerProgress, Progress, Report},
    link::{Behind, CloneProgress, Departures, LinkId, Links, LinksEvent, Welcomed, Wish},
    stream::{Hello, Interest, Message, Refusal},
};
use node_cluster::Paused;
use node_protocol::slot::{SLOTS, SlotSet};
use node_store::{Seen, Store};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::{
    GatewayEvent, Host,
    audit::Audits,
    ends::Local,
    limits::FAREWELL,
    metrics::{self, PeerMetrics},
    options::{LinkOptions, Peer},
    peers::{Entry, Peers},
    status::{InState, InStatus, LinksStatus, OutState, OutStatus, PausedStatus},
};

/// The state of all links at one store; see the module documentation.
pub struct Region {
    pub(crate) name: String,
    pub(crate) store: Arc<Store>,
    pub(crate) clock: Arc<OsClock>,
    pub(crate) options: LinkOptions,
    /// Whether streams end at this store. They do not at a replica, whose status lists no links.
    is_end: AtomicBool,
    pub(crate) peers: Peers<PeerState>,
    /// Notified when the log has news.
    pub(crate) news: Arc<Notify>,
    /// Notified when more of another region's writes are known to be here.
    pub arrivals: Arc<Notify>,
    /// Notified when what is wanted of a stream may have changed.
    pub(crate) wishes: Notify,
    started: Now,
    links: Mutex<Links<Ending>>,
    pub(crate) host: Box<dyn Host>,
    pub(crate) audits: Audits,
    /// The messages that the subscribers of this region want.
    pub(crate) interest: watch::Sender<Arc<Interest>>,
}

/// Ends an incoming stream.
#[derive(Clone, Debug)]
pub(crate) struct Ending {
    token: CancellationToken,
    why: Arc<OnceLock<Refusal>>,
}

/// A peer, with the status and metrics of both links to it.
pub(crate) struct PeerState {
    pub(crate) peer: Peer,
    pub(crate) metrics: PeerMetrics,
    departures: Mutex<Departures>,
    /// Notified when messages or a client begin to wait for the peer.
    pub(crate) published: Notify,
    /// Whether a client has begun to wait for the writes so far.
    pub(crate) is_awaited: AtomicBool,
    out: Mutex<OutStatus>,
    r#in: Mutex<InStatus>,
    /// How far the peer was seen lately.
    history: Mutex<History>,
    /// The incoming streams, by the origin of their records.
    streams: Mutex<BTreeMap<Origin, Shown>>,
    gone: CancellationToken,
}

/// Messages wait until a region has the writes that the other primaries have made so far; see [`Departures`].
pub struct Fence(Arc<PeerState>);

impl Fence {
    /// Returns the region that has to have the writes.
    pub fn region(&self) -> RegionId {
        self.0.peer.id
    }

    /// Ends the fence. The messages leave if the primaries have confirmed their writes.
    pub fn end(self, is_confirmed: bool) {
        self.0.departures(|departures| departures.end_fence(is_confirmed));
        self.0.published.notify_one();
    }
}

impl fmt::Debug for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Fence").field(&self.region()).finish()
    }
}

/// The state of an incoming stream, for the status.
#[derive(Clone, Copy, Debug)]
struct Shown {
    id: LinkId,
    state: InState,
    clone: Option<CloneProgress>,
    prefixes_differ: bool,
}

impl Region {
    pub(crate) fn new(
        name: &str,
        peers: &[Peer],
        options: LinkOptions,
        store: Arc<Store>,
        clock: Arc<OsClock>,
        host: Box<dyn Host>,
    ) -> Self {
        let (started, news) = (clock.now(), Arc::new(Notify::new()));
        let wake = news.clone();
        store.on_append(move || wake.notify_waiters());
        store.update_matrix(|matrix| matrix.set_peers(&with_removals(peers)));
        let links = Links::new(&store, ids(peers), options.refill, options.heartbeat, started);
        Self {
            name: name.to_owned(),
            options,
            is_end: AtomicBool::new(true),
            arrivals: Arc::default(),
            peers: Peers::new(peers, |peer| PeerState::new(name, peer)),
            news,
            wishes: Notify::new(),
            started,
            links: Mutex::new(links),
            store,
            clock,
            host,
            audits: Audits::new(),
            interest: watch::Sender::default(),
        }
    }

    /// Notes that no streams end at this store. The status then lists no links, instead of reporting them as down.
    pub(crate) fn end_incarnation(&self) {
        self.is_end.store(false, Relaxed);
    }

    /// Starts a new incarnation of the store, in which other regions report their state again. A store that has data of
    /// other regions needs no clone.
    pub(crate) fn begin_incarnation(&self) {
        self.is_end.store(true, Relaxed);
        let peers = self.peers.all();
        let ids = peers.iter().map(|peer| peer.peer.id);
        *lock(&self.links) = Links::new(&self.store, ids, self.options.refill, self.options.heartbeat, self.now());
    }

    /// Sets the other regions. Links with removed regions end, and nothing waits for those regions. New regions, and
    /// regions with a new address, are dialled and admitted.
    pub fn set_peers(&self, peers: &[Peer]) {
        let gone = self.links(|links| {
            let gone = self.peers.set(peers, |peer| PeerState::new(&self.name, peer));
            let is_one = |region: RegionId| peers.iter().any(|peer| peer.id == region);
            let gone: Vec<_> = gone.into_iter().filter(|peer| !is_one(peer.peer.id)).collect();
            self.store.set_peers(&with_removals(peers), self.now().wall);
            links.set_peers(ids(peers), self.now());
            gone
        });
        gone.iter().for_each(|peer| self.audits.forget(peer.peer.id));
    }

    /// Reads or changes the state that all streams share, and delivers the resulting events to the other streams and to
    /// the host.
    pub(crate) fn links<T>(&self, act: impl FnOnce(&mut Links<Ending>) -> T) -> T {
        let mut links = lock(&self.links);
        links.set_withheld(self.host.withholds());
        let done = act(&mut links);
        let events: Vec<LinksEvent> = iter::from_fn(|| links.poll_event()).collect();
        drop(links);
        for event in events {
            match event {
                LinksEvent::WishesChanged => self.wishes.notify_waiters(),
                LinksEvent::Complete => {
                    tracing::debug!("complete: every link has sent the missing records");
                    self.host.on_event(GatewayEvent::Complete);
                }
            }
        }
        done
    }

    /// Sends a message to the regions that want it and that its reach includes. Never waits, and locks no stripe.
    /// Returns whether a [fence](Self::begin_fences) is due.
    pub fn publish(&self, message: Message<'_>, behind: Behind, now: Now) -> bool {
        let mut is_fence_due = false;
        for peer in self.peers.all().iter().filter(|peer| self.store.shares_channel(message.channel, peer.peer.id)) {
            let (is_first, is_due) = peer.departures(|it| (it.push(message, behind, now), it.is_fence_due()));
            if is_first {
                peer.published.notify_one();
            }
            is_fence_due |= is_due;
        }
        is_fence_due
    }

    /// Tells the streams that a client in another region waits for the writes so far.
    pub fn note_awaited(&self) {
        for peer in self.peers.all().iter().filter(|peer| !peer.is_awaited.swap(true, Relaxed)) {
            peer.published.notify_one();
        }
    }

    /// Begins the fences that are due. The caller has to end each, and then call this again.
    pub fn begin_fences(&self) -> Vec<Fence> {
        self.peers.all().iter().filter(|peer| peer.departures(Departures::begin_fence)).cloned().map(Fence).collect()
    }

    /// Sets the messages that this region wants of the others.
    pub fn set_interest(&self, interest: Interest) {
        if **self.interest.borrow() != interest {
            self.interest.send_replace(Arc::new(interest));
        }
    }

    pub(crate) fn now(&self) -> Now {
        self.clock.now()
    }

    /// Returns what the ends of streams need of this node.
    pub(crate) fn local(&self) -> Local<'_> {
        Local { store: &self.store, clock: &self.clock, news: &self.news, farewell: FAREWELL }
    }

    /// Returns the origin of this region's writes, and the time that all its stamps are above.
    pub(crate) fn origin(&self) -> (Origin, Time) {
        let origin = self.store.origin();
        (origin, self.store.matrix().birth(origin))
    }

    /// See [`Links::has_heard_all`].
    pub fn has_heard_all(&self, uptime: Duration, now: Now) -> bool {
        self.links(|links| links.has_heard_all(&self.store, uptime, now))
    }

    /// Returns whether the store has everything that the other regions had when its incarnation began. Without peers
    /// that is the case at once.
    pub fn is_complete(&self) -> bool {
        self.links(|links| {
            links.follow_owned(&self.store);
            links.is_complete()
        })
    }

    /// Returns whether the store is complete, and some region has sent it everything.
    pub fn has_caught_up(&self) -> bool {
        self.links(|links| links.has_caught_up())
    }

    /// Returns whether a stream of another region arrives at this store.
    pub fn has_contact(&self) -> bool {
        self.links(|links| links.has_contact())
    }

    /// See [`Links::is_being_refilled`].
    pub fn is_being_refilled(&self) -> bool {
        self.links(|links| links.is_being_refilled())
    }

    /// Returns whether the store is complete and has evicted nothing.
    pub(crate) fn has_everything(&self) -> bool {
        self.is_complete() && self.links(|links| links.has_everything(&self.store))
    }

    /// Handles a peer's report of a younger incarnation of this region, or of another process in the same incarnation.
    pub(crate) fn superseded(&self, by: Origin) {
        if by.region() == self.store.origin().region() {
            tracing::warn!(%by, own = %self.store.origin(), "a peer knows another incarnation of this region");
            self.host.on_event(GatewayEvent::Superseded { by });
        }
    }

    /// Admits the sender of an incoming connection, and ends the streams that it replaces. Returns the id of the
    /// stream, what is wanted of it, and the handle that ends it.
    pub(crate) fn admit(&self, peer: &PeerState, hello: &Hello, now: Now) -> Result<(LinkId, Wish, Ending), Refusal> {
        if let Some(Paused { since, by }) = &peer.peer.orders.paused {
            let minutes = now.wall.since(*since).as_secs() / 60;
            return Err(Refusal::Other(format!(
                "{} has paused the links with it for {minutes} min, by: {by}",
                self.name
            )));
        }
        let known = (peer.peer.name.as_str(), peer.peer.id);
        let ending = Ending::new(peer.gone.child_token());
        let Welcomed { id, wish, displaced } = self.links(|links| {
            let welcomed = links.admit(&self.store, known, hello, ending.clone(), now)?;
            // The lock ensures that the newer of two streams with the same origin is shown.
            peer.show_new(welcomed.id, welcomed.displaced.iter().map(|former| former.id));
            Ok(welcomed)
        })?;
        displaced.into_iter().for_each(|former| former.end.end(former.why));
        Ok((id, wish, ending))
    }

    /// Returns the upper bound of the age of a region's writes that are missing here.
    pub fn lag(&self, from: RegionId, now: Now) -> Duration {
        self.lag_by(&self.store.seen_minima(now), from, now)
    }

    /// Returns the same, given what was `seen` in all slots.
    fn lag_by(&self, seen: &Seen, from: RegionId, now: Now) -> Duration {
        lock(&self.links).lag(&self.store, seen, from, now)
    }

    /// Publishes the gauges of all links; called for each scrape.
    pub fn refresh_metrics(&self, now: Now) {
        metrics::publish(&self.name, &self.status(now));
    }

    /// Returns how many bytes per second this node may send to a peer: a share of the region's limit, proportional to
    /// the node's slots.
    pub(crate) fn rate_to(&self, peer: &Peer) -> Option<u64> {
        let rate = peer.orders.bytes_per_second?;
        let slots = self.store.owned().map_or(usize::from(SLOTS), |owned| owned.len());
        Some((rate * slots as u64 / u64::from(SLOTS)).max(1))
    }

    /// Returns the state of all links.
    pub fn status(&self, now: Now) -> LinksStatus {
        if !self.is_end.load(Relaxed) {
            return LinksStatus::default();
        }
        let (peers, minima) = (self.peers.all(), self.store.seen_minima(now));
        let paused = |peer: &PeerState| peer.peer.orders.paused.as_ref().map(PausedStatus::of);
        let inbound = |peer: &Arc<PeerState>| {
            let (status, paused) = (lock(&peer.r#in).clone(), paused(peer));
            let state = if paused.is_some() { InState::Paused } else { status.state };
            let lag_seconds = self.lag_by(&minima, peer.peer.id, now).as_secs_f64();
            InStatus { lag_seconds, state, paused, ..status }
        };
        let outbound = |peer: &Arc<PeerState>| {
            let (status, paused) = (lock(&peer.out).clone(), paused(peer));
            let state = if paused.is_some() { OutState::Paused } else { status.state };
            OutStatus { state, paused, limit_bytes_per_second: peer.peer.orders.bytes_per_second, ..status }
        };
        LinksStatus { out: peers.iter().map(outbound).collect(), r#in: peers.iter().map(inbound).collect() }
    }

    /// Adds to the history of a peer, if that is due. `row` is at most a heartbeat old.
    pub(crate) fn sample(&self, peer: &PeerState, row: &Seen, now: Now) {
        let at = now.wall.before(self.options.heartbeat);
        if lock(&peer.history).is_due(at) {
            let seen = self.store.seen_of(peer.peer.id, row, self.started.wall);
            lock(&peer.history).note(at, seen);
        }
    }

    /// Returns how far this node has seen the other regions, and what they have reported. Empty at a replica.
    pub fn progress(&self, now: Now) -> Progress {
        if !self.is_end.load(Relaxed) {
            return Progress::new();
        }
        let (peers, minima) = (self.peers.all(), self.store.seen_minima(now));
        let mut reports = self.reports(peers.iter().map(|peer| peer.peer.id));
        let progress = |peer: &Arc<PeerState>| {
            let (id, mut history) = (peer.peer.id, lock(&peer.history).clone());
            history.note(now.wall, self.store.seen_of(id, &minima, self.started.wall));
            let is_heard = lock(&peer.r#in).up || lock(&peer.out).up;
            (id, PeerProgress { history, report: reports.remove(&id).filter(|_| is_heard) })
        };
        peers.iter().map(progress).collect()
    }

    /// Returns what the peers have reported about the slots of this node.
    fn reports(&self, peers: impl Iterator<Item = RegionId>) -> BTreeMap<RegionId, Report> {
        let (matrix, own) = (self.store.matrix(), self.store.origin().region());
        let owned = self.store.owned().map_or_else(SlotSet::all, |owned| (*owned).clone());
        let mut reports = BTreeMap::new();
        for from in peers.chain([own]).filter(|from| matrix.is_spoken_for(*from, Some(&owned))) {
            for (origin, slots) in matrix.speakers(from).filter(|(_, slots)| slots.meets(&owned)) {
                for (by, time) in matrix.seen_abroad(origin, &slots.intersection(&owned)) {
                    let report = reports.entry(by).or_insert_with(|| Report { at: Time::ZERO, seen: BTreeMap::new() });
                    if by == from {
                        // A region has seen its own writes up to the moment of its report.
                        report.at = report.at.max(time);
                    } else {
                        report.seen.entry(from).and_modify(|seen| *seen = time.min(*seen)).or_insert(time);
                    }
                }
            }
        }
        reports.retain(|_, report| report.at > Time::ZERO);
        reports.values_mut().for_each(|report| report.seen.retain(|_, seen| *seen > Time::ZERO));
        reports
    }
}

impl Ending {
    fn new(token: CancellationToken) -> Self {
        Self { token, why: Arc::default() }
    }

    /// Ends the stream; its sender receives the reason.
    fn end(&self, why: Refusal) {
        let _ = self.why.set(why);
        self.token.cancel();
    }

    /// Waits until the stream has to end.
    pub(crate) async fn ended(&self) {
        self.token.cancelled().await;
    }

    /// Returns the reason for the sender: it was replaced, or its region was changed or removed.
    pub(crate) fn why(&self, peer: &Peer) -> Refusal {
        let is_gone = || Refusal::Other(format!("the links with {} are being changed, or have ended", peer.name));
        self.why.get().cloned().unwrap_or_else(is_gone)
    }
}

impl Entry for PeerState {
    fn peer(&self) -> &Peer {
        &self.peer
    }

    fn gone(&self) -> &CancellationToken {
        &self.gone
    }
}

impl PeerState {
    /// Calls `act` with the messages for the peer, and counts those that are dropped.
    pub(crate) fn departures<T>(&self, act: impl FnOnce(&mut Departures) -> T) -> T {
        let mut departures = lock(&self.departures);
        let (done, dropped) = (act(&mut departures), departures.take_dropped());
        if dropped > 0 {
            self.metrics.out.dropped_messages.increment(dropped as u64);
        }
        done
    }

    fn new(own: &str, peer: &Peer) -> Self {
        Self {
            metrics: PeerMetrics::new(own, &peer.name),
            out: Mutex::new(OutStatus { to: peer.name.clone(), addr: peer.addrs.join(", "), ..OutStatus::default() }),
            r#in: Mutex::new(InStatus { from: peer.name.clone(), ..InStatus::default() }),
            history: Mutex::default(),
            streams: Mutex::default(),
            departures: Mutex::default(),
            published: Notify::new(),
            is_awaited: AtomicBool::new(false),
            gone: CancellationToken::new(),
            peer: peer.clone(),
        }
    }

    /// Returns the span for log messages about the link to this peer.
    pub(crate) fn span_to(&self, own: &str) -> tracing::Span {
        tracing::info_span!("link", from = own, to = self.peer.name)
    }

    /// Changes the status of the link to this peer.
    pub(crate) fn update_out(&self, change: impl FnOnce(&mut OutStatus)) {
        change(&mut lock(&self.out));
    }

    /// Shows a newly admitted stream and removes the streams that it replaces.
    fn show_new(&self, id: LinkId, former: impl Iterator<Item = LinkId>) {
        let mut streams = lock(&self.streams);
        former.for_each(|former| _ = streams.remove(&former.origin));
        streams.insert(id.origin, Shown { id, state: InState::Waiting, clone: None, prefixes_differ: false });
        self.show_all(&streams);
    }

    /// Changes the shown state of an incoming stream.
    pub(crate) fn show(&self, id: LinkId, state: InState, clone: Option<CloneProgress>, prefixes_differ: bool) {
        let mut streams = lock(&self.streams);
        if let Some(stream) = streams.get_mut(&id.origin).filter(|stream| stream.id == id) {
            *stream = Shown { id, state, clone, prefixes_differ };
        }
        self.show_all(&streams);
    }

    /// Removes an incoming stream that has ended, and shows the reason.
    pub(crate) fn ended(&self, id: LinkId, why: String) {
        let mut streams = lock(&self.streams);
        if streams.get(&id.origin).is_some_and(|stream| stream.id == id) {
            streams.remove(&id.origin);
            self.show_all(&streams);
            self.update_in(|status| status.last_error = Some(why));
        }
    }

    /// Updates the link's status from its streams: the link is up if any stream is up, and shows the state of the
    /// stream that has made the least progress.
    fn show_all(&self, streams: &BTreeMap<Origin, Shown>) {
        let states = || streams.values().map(|stream| stream.state);
        let clones = streams.values().filter_map(|stream| stream.clone);
        let clone = clones.reduce(|one, other| CloneProgress { slots: one.slots + other.slots, of: one.of + other.of });
        let rank = |state: &InState| match state {
            InState::Held => 0,
            InState::Full => 1,
            InState::Cloning => 2,
            InState::Waiting => 3,
            InState::Streaming => 4,
            InState::Down | InState::Paused => 5,
        };
        let state = states().min_by_key(rank).unwrap_or_default();
        self.update_in(|status| {
            (status.up, status.state, status.streams) = (state != InState::Down, state, streams.len());
            status.clone = clone;
            status.prefixes_differ = streams.values().any(|stream| stream.prefixes_differ);
        });
    }

    /// Changes the status of the link from this peer.
    pub(crate) fn update_in(&self, change: impl FnOnce(&mut InStatus)) {
        change(&mut lock(&self.r#in));
    }
}

impl fmt::Debug for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Region").field("name", &self.name).finish_non_exhaustive()
    }
}

fn ids(peers: &[Peer]) -> impl Iterator<Item = RegionId> {
    peers.iter().map(|peer| peer.id)
}

/// Returns these regions, each with the last incarnation in which it was removed.
fn with_removals(peers: &[Peer]) -> Vec<(RegionId, Option<Incarnation>)> {
    peers.iter().map(|peer| (peer.id, peer.retired)).collect()
}

/// Returns random bits from the only source in the standard library. Suitable for jitter, not for secrets.
pub(crate) fn entropy() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// Locks the mutex. A panic cannot leave invalid data behind, since every change is a single assignment.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
