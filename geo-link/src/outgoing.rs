//! The sending end of a stream: dials a peer and sends it the store's writes, during one incarnation of the store.
//!
//! Each peer has its own task and its own feed, so a slow or unreachable peer does not affect the others; its feed is
//! just not polled. This module reports to the operator what happens on the stream.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use clock::{Now, Origin};
use geo_link_core::{
    limits::LARGE_ITEM_BYTES,
    link::{Checksums, Departures, fill, handle_sender_event},
    stream::{Packed, Phase, Refusal, Sender, SenderEvent, SenderOptions, Source, StreamEnd, Want},
};
use node_store::Feed;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::watch,
    task::{JoinError, JoinSet},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::Span;

use crate::{
    ends::{self, Dialler, Disconnect},
    limits::{CONNECT_MAX, PUBLISH_INTERVAL},
    options::Peer,
    peers::{Entry, end_with},
    region::{PeerState, Region},
    status::OutState,
};

/// Connects to a peer.
pub trait Connect {
    /// The connection to the peer.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;
    /// Why the peer cannot be reached.
    type Error: std::fmt::Display + Send;

    /// Connects to the peer. The future may be dropped at any await.
    fn connect(&self) -> impl Future<Output = Result<Self::Stream, Self::Error>> + Send;
}

/// Maintains a stream to each peer until `shutdown`, while peers are added and removed. `way` creates the connector for
/// a peer.
pub(crate) async fn run_all<C: Connect + Send + Sync + 'static>(
    region: &Arc<Region>,
    way: impl Fn(&Peer) -> C,
    shutdown: &CancellationToken,
) {
    let mut streams = JoinSet::new();
    let mut begun: Arc<[Arc<PeerState>]> = Arc::default();
    loop {
        // Created before the peers are read, so that no change is missed.
        let changed = region.peers.changed();
        let peers = region.peers.all();
        let is_new = |peer: &&Arc<PeerState>| !begun.iter().any(|known| Arc::ptr_eq(known, peer));
        let is_wanted = |peer: &&Arc<PeerState>| peer.peer.orders.paused.is_none();
        for peer in peers.iter().filter(is_new).filter(is_wanted) {
            let (region, peer, connector) = (region.clone(), peer.clone(), way(&peer.peer));
            let ending = shutdown.child_token();
            streams.spawn(async move {
                tokio::select! {
                    () = run(&region, &peer, &connector, &ending) => {}
                    never = end_with(peer.gone(), &ending) => match never {},
                }
            });
        }
        begun = peers;
        tokio::select! {
            () = shutdown.cancelled() => break,
            () = changed => {}
        }
        // Collects the tasks of removed peers.
        while let Some(ended) = streams.try_join_next() {
            note_end(ended);
        }
    }
    while let Some(ended) = streams.join_next().await {
        note_end(ended);
    }
}

fn note_end(ended: Result<(), JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "the task of a stream panicked");
    }
}

/// Maintains the stream to `peer` until `shutdown`.
async fn run(region: &Region, peer: &PeerState, connector: &(impl Connect + Sync), shutdown: &CancellationToken) {
    let (audits, span) = (region.audits.subscribe(), peer.span_to(&region.name));
    let mut link = Link { region, peer, connector, was_up: false, is_repeated: false, published: None, audits, span };
    ends::send(&mut link, Sender::new(sender_options(region)), region.local(), shutdown).await;
}

fn sender_options(region: &Region) -> SenderOptions {
    let (origin, birth) = region.origin();
    let options = &region.options;
    SenderOptions {
        heartbeat: options.heartbeat,
        idle_heartbeat: options.idle_heartbeat,
        window_bytes: options.window_bytes,
        batch_bytes: options.batch_bytes,
        batch_delay: options.batch_delay,
        reconnect_min: options.reconnect_min,
        reconnect_max: options.reconnect_max,
        timeout: options.timeout,
        frame_bytes_max: options.frame_bytes_max,
        large_item_bytes: Some(LARGE_ITEM_BYTES),
        // Greater than the epochs of earlier processes that sent the writes of this incarnation.
        epoch: region.now().wall.unix_ms(),
        ..SenderOptions::new(&region.name, origin, birth)
    }
}

/// The stream to a peer.
struct Link<'a, C> {
    region: &'a Region,
    peer: &'a PeerState,
    connector: &'a C,
    /// Whether the peer has answered on the current or last connection.
    was_up: bool,
    /// A connection was lost or refused before.
    is_repeated: bool,
    /// When the status was last updated, in monotonic time.
    published: Option<Duration>,
    audits: watch::Receiver<Option<Arc<Checksums>>>,
    /// The parent of log messages. Entering it for each turn would be slow.
    span: Span,
}

impl<C: Connect + Sync> Dialler for Link<'_, C> {
    type Stream = C::Stream;

    async fn connect(&mut self, sender: &mut Sender) -> Result<C::Stream, Disconnect> {
        self.was_up = false;
        let stream = match timeout(CONNECT_MAX, self.connector.connect()).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return Err(Disconnect::Dial(error.to_string())),
            Err(_) => return Err(Disconnect::Dial("cannot connect in time".to_owned())),
        };
        sender.set_complete(self.region.has_everything());
        sender.set_traces(self.region.store.may_trace_evictions());
        sender.set_claim(self.region.store.claim());
        sender.set_withheld(self.region.host.withholds(), self.region.now());
        Ok(stream)
    }

    async fn woken(&mut self) {
        self.peer.published.notified().await;
    }

    fn lost(&mut self, lost: &Disconnect) {
        self.peer.departures(Departures::handle_lost);
        if matches!(lost, Disconnect::End(StreamEnd::Shutdown)) {
            return;
        }
        self.peer.update_out(|status| {
            (status.up, status.state) = (false, OutState::Connecting);
            status.last_error = Some(lost.to_string());
        });
        let addr = self.peer.peer.addrs.join(", ");
        // Warns once per outage. A peer that stays unreachable is no news, and a clean shutdown is not an error.
        match lost {
            Disconnect::End(StreamEnd::Bye) => {
                tracing::info!(parent: &self.span, reason = %lost, addr, "link is closed")
            }
            Disconnect::End(StreamEnd::OlderVersion(_)) => {
                tracing::info!(parent: &self.span, reason = %lost, addr, "greeting again")
            }
            _ if self.was_up || !self.is_repeated => {
                tracing::warn!(parent: &self.span, error = %lost, addr, "link is down")
            }
            _ => tracing::debug!(parent: &self.span, error = %lost, addr, "link is still down"),
        }
        self.is_repeated = true;
    }
}

impl<C> Source for Link<'_, C> {
    fn begin_feed(&mut self, want: Want, consumer: Origin) -> Option<Feed> {
        self.published = None;
        let store = &self.region.store;
        let feed = want.feed(store, consumer)?;
        let (slots, records) = (feed.slots_waiting(), feed.backlog(store));
        tracing::info!(parent: &self.span, slots, records, "sending the records that the peer lacks");
        Some(feed)
    }

    fn handle_event(&mut self, event: SenderEvent, sender: &mut Sender) {
        // Shows events at once, except the regular reports.
        self.published = self.published.filter(|_| matches!(event, SenderEvent::Reported { .. }));
        let is_admitted = handle_sender_event(&event, self.peer.peer.id, sender, &self.region.store);
        match event {
            SenderEvent::Greeted { origin, .. } if is_admitted => self.greeted(origin),
            SenderEvent::Held(true) => {
                tracing::warn!(parent: &self.span, "the peer holds batches: the local clock is ahead of the peer's")
            }
            SenderEvent::Held(false) => tracing::info!(parent: &self.span, "the peer applies batches again"),
            SenderEvent::Refused(Refusal::Superseded(by)) => self.region.superseded(by),
            _ => {}
        }
    }

    fn prepare(&mut self, sender: &mut Sender, now: Now) -> Result<(), StreamEnd> {
        sender.set_withheld(self.region.host.withholds(), now);
        if self.peer.is_awaited.swap(false, Relaxed) {
            sender.handle_awaited(now);
        }
        if self.peer.departures(|departures| (departures.follow(sender, now), departures.is_fence_due()).1) {
            self.region.host.on_fence_due();
        }
        Ok(())
    }

    fn report(&mut self, sender: &mut Sender, now: Now) -> Duration {
        let region = self.region;
        sender.set_rate(region.rate_to(&self.peer.peer));
        let row = region.links(|links| links.row(&region.store, now));
        region.sample(self.peer, &row.seen, now);
        sender.set_row(row);
        if self.audits.has_changed().unwrap_or(false) {
            let is_current = region.is_current(self.peer.peer.id, now);
            let ours = self.audits.borrow_and_update();
            if let Some(mut audit) = ours.as_ref().and_then(|ours| ours.in_version(sender.version())).cloned() {
                audit.is_current = is_current;
                sender.tell(&audit);
            }
        }
        region.options.heartbeat
    }

    fn fill(&mut self, feed: &mut Feed, sender: &mut Sender, now: Now) {
        let relayed = feed.relayed();
        let waiting = self.peer.departures(|departures| departures.waiting());
        let (region, store) = (self.region, &self.region.store);
        fill(feed, sender, store, now, |origin, seen| region.links(|links| links.on_clock(store, origin, seen)));
        let (count, bytes) = self.peer.departures(|departures| departures.send(waiting, sender, now));
        if count > 0 {
            self.peer.metrics.out.sent_messages.increment(count as u64);
            self.peer.metrics.out.bytes.count(bytes, bytes);
        }
        if feed.relayed() != relayed {
            let regions: Vec<_> = feed.relayed().iter().map(|region| region.number()).collect();
            tracing::info!(parent: &self.span, ?regions, "relaying the writes of regions that do not reach the peer");
        }
    }

    fn finish(&mut self, sender: &Sender, feed: Option<&Feed>, sent: Option<Packed>, now: Now) {
        if let Some(packed) = sent {
            self.peer.metrics.out.bytes.count(packed.raw_bytes, packed.wire_bytes);
        }
        if self.published.is_none_or(|at| now.monotonic >= at + PUBLISH_INTERVAL) {
            self.published = Some(now.monotonic);
            self.publish(sender, feed);
        }
    }
}

impl<C> Link<'_, C> {
    fn greeted(&mut self, origin: Origin) {
        self.was_up = true;
        self.peer.metrics.out.connects.increment(1);
        self.peer.update_out(|status| {
            status.connects += 1;
            status.last_error = None;
        });
        tracing::info!(parent: &self.span, %origin, "link is up");
    }

    /// Updates the status.
    fn publish(&self, sender: &Sender, feed: Option<&Feed>) {
        let slots_waiting = feed.map_or(0, Feed::slots_waiting);
        let estimate = sender.estimate();
        if let Some(estimate) = estimate {
            self.region.links(|links| links.measured(self.peer.peer.id, estimate));
        }
        self.peer.update_out(|status| {
            status.up = sender.is_up();
            status.state = match sender.phase() {
                _ if sender.is_held() => OutState::Held,
                Phase::Down | Phase::Dialling | Phase::Greeting => OutState::Connecting,
                Phase::Waiting => OutState::Waiting,
                Phase::Streaming if slots_waiting > 0 => OutState::Scanning,
                Phase::Streaming => OutState::Tailing,
            };
            status.rtt_seconds = estimate.map(|estimate| estimate.rtt.as_secs_f64());
            status.clock_offset_seconds = estimate.map(|estimate| estimate.offset.seconds());
            status.slots_waiting = slots_waiting;
            status.backlog_records = feed.map_or(0, |feed| feed.backlog(&self.region.store));
            status.records_to_go = feed
                .filter(|_| status.backlog_records > 0 || slots_waiting > 0)
                .map_or(0, |feed| feed.records_to_go(&self.region.store));
            status.window_bytes = sender.in_flight_bytes();
        });
    }
}
