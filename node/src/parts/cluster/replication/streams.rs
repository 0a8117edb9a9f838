//! A primary's streams to and from other regions: the connections that [`geo_link::Streams`] uses.
//!
//! Each other region has one stream to it, through the gateway of this region that is best for it at present
//! ([`Gateways::connect_through`]). When another gateway becomes the best, or the current one goes silent, the stream
//! breaks and starts again. Gateways bring the streams that arrive, each for the slots that this node owns.

use std::{
    fmt, io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use bus::BusStream;
use clock::{Now, RegionId};
use geo_link::{Connect, InState, LinksStatus, Region, Streams};
use node_cluster::{InboundStream, Refilling, RefillingOptions, Traffic, gateways::Suitability};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use crate::{
    limits::{CATCH_UP_CONTACT_MAX, CATCH_UP_MAX, STREAMS_IN_MAX},
    parts::{
        cluster::gateways::{Gateways, NoRoute},
        snapshots::{GivenUp, Merge, Refusal, Snapshots},
    },
};

/// See the head of this file.
pub struct Links {
    streams: Arc<Streams>,
    gateways: Arc<Gateways>,
    /// The number of streams that arrive at present.
    arriving: Arc<AtomicUsize>,
    /// How long a snapshot may take to catch up.
    catch_up: RefillingOptions,
    refusal: Arc<Refusal>,
    pub(super) merge: Arc<Merge>,
}

impl Links {
    /// Creates the links from the ends of the streams and the gateways that lead to other regions. `redial` is the
    /// longest pause between two attempts to connect.
    pub fn new(snapshots: &Snapshots, streams: Arc<Streams>, gateways: Arc<Gateways>, redial: Duration) -> Self {
        let catch_up = RefillingOptions { contact: CATCH_UP_CONTACT_MAX, redial, most: CATCH_UP_MAX };
        let (refusal, merge) = (snapshots.refusal.clone(), snapshots.merge.clone());
        Self { streams, gateways, arriving: Arc::default(), catch_up, refusal, merge }
    }

    /// Returns whether a snapshot has caught up with other regions, once the `wait` for that is over.
    pub(super) fn poll_catch_up(&self, wait: &mut Refilling, now: Now) -> Option<bool> {
        wait.poll(now.monotonic, catch_up_traffic(self.streams.region(), now), self.catch_up)
    }

    /// Makes the node start again without the snapshot, which has not caught up.
    pub(super) fn refuse_snapshot(&self, is_final: bool) {
        self.refusal.refuse(GivenUp::not_caught_up(is_final));
    }

    /// Starts the streams to all other regions, after the store has begun its incarnation as a primary. They end with
    /// `ending`.
    pub(super) fn begin_incarnation(&self, ending: &CancellationToken, connections: &mut JoinSet<()>) {
        self.streams.begin_incarnation();
        let (streams, gateways, ending) = (self.streams.clone(), self.gateways.clone(), ending.clone());
        connections.spawn(async move {
            streams.send(|peer| RegionRoute { region: peer.id, gateways: gateways.clone() }, &ending).await;
        });
    }

    /// Ends the incarnation, and with it all streams.
    pub(super) fn end_incarnation(&self) {
        self.streams.end_incarnation();
    }

    /// Passes on a line that a gateway brings.
    pub(super) fn pass_line(&self, from: String, stream: BusStream) {
        self.streams.receive_line(from, Box::new(stream));
    }

    /// Receives a stream that a gateway brings, until it ends or `ending` is cancelled. Closes the stream if there are
    /// too many.
    pub(super) fn let_in(
        &self,
        inbound: InboundStream,
        stream: BusStream,
        ending: &CancellationToken,
        connections: &mut JoinSet<()>,
    ) {
        let arrived = Arrived::one_of(&self.arriving);
        if self.arriving.load(Relaxed) > STREAMS_IN_MAX {
            return tracing::warn!(gateway = inbound.gateway, "too many streams arrive from other regions");
        }
        let (streams, ending) = (self.streams.clone(), ending.clone());
        connections.spawn(async move {
            let InboundStream { gateway, region, slots } = inbound;
            streams.receive(&region, slots, stream, &gateway, &ending).await;
            drop(arrived);
        });
    }
}

/// Returns what the links of a region do for a snapshot that has to catch up.
pub(crate) fn catch_up_traffic(region: &Region, now: Now) -> Traffic {
    if region.has_caught_up() { Traffic::Complete } else { traffic(&region.status(now)) }
}

/// Returns what links in this state do.
pub(crate) fn traffic(status: &LinksStatus) -> Traffic {
    if status.r#in.iter().any(|link| link.up && link.state != InState::Held) {
        Traffic::Receiving
    } else if status.out.iter().any(|link| link.up) {
        Traffic::Sending
    } else {
        Traffic::Nothing
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links").field("streams", &self.streams).finish_non_exhaustive()
    }
}

/// Counts one arriving stream for as long as it exists.
struct Arrived(Arc<AtomicUsize>);

impl Arrived {
    fn one_of(all: &Arc<AtomicUsize>) -> Self {
        all.fetch_add(1, Relaxed);
        Self(all.clone())
    }
}

impl Drop for Arrived {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// The route to another region.
pub(crate) struct RegionRoute {
    pub(crate) region: RegionId,
    pub(crate) gateways: Arc<Gateways>,
}

impl Connect for RegionRoute {
    type Stream = Guarded;
    type Error = NoRoute;

    async fn connect(&self) -> Result<Guarded, NoRoute> {
        let through = self.gateways.connect_through(self.region).await?;
        let (gateways, region) = (self.gateways.clone(), self.region);
        let gateway = through.gateway;
        let displaced = Box::pin(async move { gateways.until_displaced(region, &gateway).await });
        Ok(Guarded { stream: through.stream, displaced })
    }
}

/// A stream that breaks when it should no longer use its gateway.
pub(crate) struct Guarded {
    stream: BusStream,
    displaced: Pin<Box<dyn Future<Output = Suitability> + Send>>,
}

impl AsyncRead for Guarded {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.displaced.as_mut().poll(cx) {
            Poll::Ready(Suitability::Outranked) => {
                Poll::Ready(Err(io::Error::other("another gateway is better at present")))
            }
            Poll::Ready(_) => Poll::Ready(Err(io::Error::other("the gateway is gone"))),
            Poll::Pending => Pin::new(&mut self.stream).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
