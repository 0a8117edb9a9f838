//! The receiving end of a stream: applies its records to the store. The counterpart of `outgoing`.
//!
//! Each connection has its own task. Invalid data ends only the connection that sent it, a silent peer delays no other,
//! and large batches are applied in steps, between which other connections get a turn. [`Incoming`] decides what a
//! stream may change; this module admits peers, and reports to the operator.

use std::{future::pending, sync::Arc, time::Duration};

use clock::{Now, Time};
use geo_link_core::{
    limits::{ANSWER_DELAY, IDLE_ANSWER_DELAY},
    link::{CloneProgress, Incoming, LinkId, Wish},
    stream::{
        Applied, BodyError, Hello, Interest, Malformed, Receiver, ReceiverEvent, ReceiverOptions, Refusal, Section,
        Sink, StreamEnd,
    },
};
use node_protocol::slot::SlotSet;
use node_store::{Changes, Crew, FeedItem};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::watch,
};
use tokio_util::sync::CancellationToken;

use crate::{
    ends::{self, Disconnect, Listener},
    options::Peer,
    region::{Ending, PeerState, Region},
    status::InState,
    turned_away::RejectedConnections,
};

/// Serves one connection until it ends. `names` are the regions in the peer's certificate. The connection is for
/// `slots`; `None` means all.
pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    region: &Region,
    names: Vec<String>,
    slots: Option<SlotSet>,
    stream: S,
    addr: &str,
    shutdown: &CancellationToken,
    turned_away: &RejectedConnections,
) {
    let (origin, birth) = region.origin();
    let options = ReceiverOptions {
        max_drift: region.options.max_drift,
        timeout: region.options.timeout,
        frame_bytes_max: region.options.frame_bytes_max,
        answer_delay: ANSWER_DELAY,
        idle_answer_delay: IDLE_ANSWER_DELAY,
        ..ReceiverOptions::new(origin, birth)
    };
    let mut link = Link {
        region,
        names,
        addr,
        turned_away,
        is_split: slots.is_some(),
        stream: Incoming::new(slots),
        admitted: None,
        shown: None,
        interest: region.interest.subscribe(),
    };
    let receiver = Receiver::new(options, region.now());
    ends::receive(&mut link, receiver, stream, region.local(), shutdown).await;
}

/// One connection from a peer.
struct Link<'a> {
    region: &'a Region,
    /// The regions in the peer's certificate.
    names: Vec<String>,
    addr: &'a str,
    turned_away: &'a RejectedConnections,
    /// Whether the stream comes from a gateway of this region, which has split that of the peer.
    is_split: bool,
    stream: Incoming,
    /// The sender, once it was admitted.
    admitted: Option<Accepted>,
    shown: Option<(InState, Option<CloneProgress>, bool)>,
    interest: watch::Receiver<Arc<Interest>>,
}

struct Accepted {
    peer: Arc<PeerState>,
    id: LinkId,
    /// Ends the stream when a newer connection replaces it or its region is removed.
    ending: Ending,
    span: tracing::Span,
}

impl Listener for Link<'_> {
    async fn woken(&mut self) -> Result<(), StreamEnd> {
        let Some(Accepted { peer, ending, .. }) = &self.admitted else { return pending().await };
        let wishes = self.region.wishes.notified();
        tokio::select! {
            biased;
            () = ending.ended() => Err(StreamEnd::Closed(ending.why(&peer.peer))),
            () = wishes, if self.stream.waits() => Ok(()),
            Ok(()) = self.interest.changed() => Ok(()),
        }
    }

    fn clear(&mut self, receiver: &mut Receiver) {
        self.deliver(receiver, self.region.now());
        receiver.drop_parcels();
        self.deliver(receiver, self.region.now());
    }

    fn lost(&mut self, lost: &Disconnect) {
        // The connection may end in the middle of a batch.
        self.count_records();
        let Self { addr, turned_away, .. } = *self;
        let Some(Accepted { peer, id, span, .. }) = self.admitted.take() else {
            return turned_away.note(lost.reason(), addr, lost);
        };
        if matches!(lost, Disconnect::End(StreamEnd::Malformed(_))) {
            turned_away.count("malformed");
        }
        span.in_scope(|| {
            if lost.is_in_order() || matches!(lost, Disconnect::End(StreamEnd::Bye)) {
                tracing::info!(reason = %lost, %addr, "link is closed");
            } else {
                tracing::warn!(error = %lost, %addr, "link is down");
            }
        });
        self.region.links(|links| links.lost(id));
        // A gateway says goodbye however it has lost the peer, also in a cut.
        let is_passed_on = self.is_split && matches!(lost, Disconnect::End(StreamEnd::Bye));
        let why = if is_passed_on {
            "the gateway has ended the stream; its log says why".to_owned()
        } else {
            lost.to_string()
        };
        peer.ended(id, why);
    }
}

impl Sink for Link<'_> {
    fn handle_event(&mut self, event: ReceiverEvent, receiver: &mut Receiver, now: Now) {
        let region = self.region;
        region.links(|links| self.stream.handle_event(&event, receiver, &region.store, links, now));
        let _span = self.admitted.as_ref().map(|link| link.span.clone().entered());
        match event {
            ReceiverEvent::Greeted(hello) => self.admit(&hello, receiver, now),
            ReceiverEvent::Audited(audit) => {
                if let Some((id, version)) = self.stream.id().zip(receiver.version()) {
                    region.audited(id.region(), &audit, version, now);
                }
            }
            ReceiverEvent::Held(ahead) => {
                tracing::warn!(?ahead, "holding a batch: the peer's clock is ahead, or the local clock is behind");
            }
            ReceiverEvent::Resumed => tracing::info!("applying the held batch: the clocks agree"),
            ReceiverEvent::Refused(Refusal::Superseded(by)) => region.superseded(by),
            _ => {}
        }
    }

    fn may_apply(&mut self, until: Time) -> bool {
        self.region.host.covers(until) && !self.region.store.settings().is_leaving()
    }

    fn apply<'i>(
        &mut self,
        items: impl Iterator<Item = Result<FeedItem<'i>, BodyError>>,
        receiver: &mut Receiver,
        now: Now,
    ) -> Result<(), StreamEnd> {
        let store = &self.region.store;
        if self.stream.owned_slots_changed(store) {
            return Err(StreamEnd::Moved);
        }
        let Some(id) = self.stream.id() else { return Ok(()) };
        let matrix = store.matrix();
        let mut changes = Changes::default();
        for item in items {
            let item = self.stream.vet(receiver, store, &matrix, item.map_err(Malformed::from)?)?;
            changes.add(store, item, |change| self.take(receiver, id, change, now))?;
        }
        changes.end(store, |change| self.take(receiver, id, change, now))
    }

    fn threads(&self) -> usize {
        self.region.store.crew().map_or(1, Crew::threads)
    }

    fn apply_sections(&mut self, sections: &[Section], receiver: &mut Receiver, now: Now) -> Result<(), StreamEnd> {
        if self.stream.owned_slots_changed(&self.region.store) {
            return Err(StreamEnd::Moved);
        }
        self.stream.take_sections(receiver, &self.region.store, sections, now)
    }

    fn applied(&mut self, applied: Applied) {
        let region = self.region;
        region.links(|links| self.stream.applied(&applied, &region.store, links));
        self.count_records();
        let Some(Accepted { peer, .. }) = &self.admitted else { return };
        peer.metrics.r#in.bytes.count(applied.raw_bytes, applied.wire_bytes);
        if let Some(delay) = applied.delay {
            peer.metrics.r#in.delay.record(delay.as_secs_f64());
            peer.update_in(|status| status.delay_seconds = Some(delay.as_secs_f64()));
        }
    }

    fn answer(&mut self, receiver: &mut Receiver, now: Now) -> Result<(), StreamEnd> {
        let (region, store) = (self.region, &self.region.store);
        if self.stream.owned_slots_changed(store) {
            return Err(StreamEnd::Moved);
        }
        let wish = region.links(|links| {
            let wish = self.stream.poll_wish(receiver, store, links, now);
            self.stream.tell_row(receiver, store, links, now);
            wish
        });
        if let Some((wish, link)) = wish.zip(self.admitted.as_ref()) {
            link.span.in_scope(|| tracing::info!(?wish, "requesting missing records"));
        }
        receiver.set_interest(self.interest.borrow_and_update().clone());
        self.deliver(receiver, now);
        self.show(receiver);
        Ok(())
    }

    fn poll_timeout(&mut self) -> Option<Duration> {
        if self.stream.waits() { self.region.links(|links| self.stream.poll_timeout(links)) } else { None }
    }
}

impl Link<'_> {
    /// Adds the records that have arrived since the last call to the metrics and the status.
    fn count_records(&mut self) {
        let Some(Accepted { peer, .. }) = &self.admitted else { return };
        let tally = self.stream.take_tally();
        peer.metrics.r#in.count(tally);
        peer.update_in(|status| {
            status.applied += tally.applied;
            status.stale += tally.stale;
            status.refused += tally.refused;
        });
    }

    /// Applies a change, or another item.
    fn take(&mut self, receiver: &Receiver, id: LinkId, change: &[FeedItem<'_>], now: Now) -> Result<(), StreamEnd> {
        if let Some(claim) = self.stream.take_change(receiver, &self.region.store, change, now)? {
            self.region.links(|links| links.claimed(&self.region.store, id, &claim));
            self.region.arrivals.notify_waiters();
        }
        Ok(())
    }

    /// Delivers the messages whose turn has come, and counts those that were dropped.
    fn deliver(&self, receiver: &mut Receiver, now: Now) {
        let Some(Accepted { peer, .. }) = &self.admitted else { return };
        let (Region { store, host, .. }, metrics) = (self.region, &peer.metrics.r#in);
        let mut dropped = 0;
        while let Some(parcel) = receiver.poll_parcel(now) {
            let shared =
                parcel.messages().filter(|message| store.shares_channel(message.channel, store.origin().region()));
            let delivered = shared.map(|message| host.deliver(message)).count();
            dropped += parcel.count() - delivered;
            metrics.delivered_messages.increment(delivered as u64);
            metrics.bytes.count(parcel.bytes(), parcel.bytes());
        }
        metrics.dropped_messages.increment((dropped + receiver.take_dropped_messages()) as u64);
    }

    /// Admits or refuses a sender that has identified itself.
    fn admit(&mut self, hello: &Hello, receiver: &mut Receiver, now: Now) {
        let region = self.region;
        let named = |peer: &Peer| peer.name == hello.name && self.names.contains(&hello.name);
        let Some(peer) = region.peers.find(named) else {
            let refusal = Refusal::Region(format!("{}, while its certificate names {:?}", hello.name, self.names));
            return receiver.refuse(refusal);
        };
        match region.admit(&peer, hello, now) {
            Ok((id, wish, ending)) => {
                let span = tracing::info_span!("link", from = hello.name, to = region.name);
                span.in_scope(|| tracing::info!(origin = %id.origin, ?wish, "link is up"));
                peer.update_in(|status| status.last_error = None);
                self.stream.admitted(receiver, &region.store, (id, wish), &hello.claim.slots, now);
                self.admitted = Some(Accepted { peer, id, ending, span });
            }
            Err(refusal) => receiver.refuse(refusal),
        }
    }

    /// Updates the status.
    fn show(&mut self, receiver: &Receiver) {
        let (Some(link), Some(wish)) = (&self.admitted, self.stream.wish()) else { return };
        let is_cloning = || self.region.links(|links| links.is_cloning(link.id));
        let state = match wish {
            _ if receiver.is_held() => InState::Held,
            _ if self.stream.is_full() => InState::Full,
            Wish::Later => InState::Waiting,
            Wish::Clone | Wish::Again if is_cloning() => InState::Cloning,
            Wish::Clone | Wish::Again | Wish::Resume => InState::Streaming,
        };
        let (clone, differ) = (
            (state == InState::Cloning).then_some(self.stream.scanned()),
            self.stream.prefixes_differ(&self.region.store),
        );
        let before = self.shown.replace((state, clone, differ));
        if before != self.shown {
            link.peer.show(link.id, state, clone, differ);
        }
        if (state == InState::Full) != before.is_some_and(|(was, ..)| was == InState::Full) {
            link.span.in_scope(|| match state {
                InState::Full => tracing::warn!("memory is full: the peer's additions wait until there is room"),
                _ => tracing::info!("the peer's additions arrive again"),
            });
        }
        if differ && before.is_none_or(|(.., differed)| !differed) {
            link.span.in_scope(|| tracing::warn!("the peer has other rules for key prefixes: the narrower ones apply"));
        }
    }
}
