//! The receiving half of a gateway that is a separate process: splits incoming streams by slot owner.
//!
//! A stream comes from one primary of another region, with records of all slots that it owns there. In this region
//! those slots have other owners. So an admitted stream has one *branch* to each primary of this region: a separate
//! stream on which the gateway speaks in the name of the remote primary, and which ends in the owner's store like any
//! other stream.
//!
//! [`Split`](geo_link_core::link::Split) makes all decisions; its module documentation lists the guarantees. This
//! module manages the connections and decides which senders are admitted.
//!
//! The sender may speak only for the region in its certificate. The owners check its statements about origins, since
//! they hold this region's knowledge.

mod stream;

use std::{
    collections::BTreeMap,
    fmt, io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use clock::{Now, Origin, OsClock, RegionId};
pub use geo_link_core::link::{Owner, Owners};
use geo_link_core::{link::LinkId, stream::Applied};
use serde::Serialize;
use tokio::{
    io::{AsyncRead, AsyncWrite, copy, split},
    net::TcpStream,
    sync::watch,
};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::{
    accept::{self, Service},
    line::Duplex,
    metrics::BytesMetrics,
    options::{LinkOptions, Peer},
    peers::{Entry, Peers},
    region::entropy,
    tls::Credentials,
    turned_away::RejectedConnections,
};

/// Connects a gateway to the primaries of its region.
pub trait Nodes: Send + Sync + 'static {
    /// A connection to a primary.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;
    /// Why a connection cannot be made.
    type Error: fmt::Display + Send;

    /// Returns the owners of all slots, with each change.
    fn owners(&self) -> watch::Receiver<Arc<Owners>>;

    /// Connects to an owner, for its part of a stream that comes from the region `from`.
    fn connect(&self, owner: Owner, from: String) -> impl Future<Output = Result<Self::Stream, Self::Error>> + Send;

    /// Connects to an owner, for a [line](crate::line) that comes from the region `from`.
    fn connect_line(&self, to: Owner, from: String) -> impl Future<Output = Result<Self::Stream, Self::Error>> + Send;
}

/// The state that all incoming streams of a gateway share.
pub struct Splitter<N> {
    pub(crate) region: String,
    pub(crate) id: RegionId,
    pub(crate) peers: Peers<Source>,
    pub(crate) links: LinkOptions,
    pub(crate) clock: Arc<OsClock>,
    pub(crate) nodes: Arc<N>,
    streams: Mutex<BTreeMap<Origin, Arrived>>,
}

/// A region from which streams come.
pub(crate) struct Source {
    peer: Peer,
    metrics: BytesMetrics,
    gone: CancellationToken,
}

/// An admitted stream.
struct Arrived {
    id: LinkId,
    /// Cancelled when another stream replaces this one, or its region is removed.
    replaced: CancellationToken,
    status: SplitStatus,
}

/// The status of an incoming stream at a gateway: a part of `/status`, ready for JSON.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct SplitStatus {
    /// The region that it comes from.
    pub from: String,
    /// The origin of its records.
    pub origin: String,
    /// Owners that currently receive their part.
    pub branches: usize,
    /// All owners.
    pub owners: usize,
    /// How often the sender was told what is wanted.
    pub rounds: u32,
    /// Whether an owner holds batches because the sender's clock is ahead.
    pub held: bool,
}

impl<N: Nodes> Splitter<N> {
    /// Creates a splitter for the region with this name and id, which has these peers.
    pub fn new(region: &str, id: RegionId, peers: &[Peer], links: LinkOptions, clock: Arc<OsClock>, nodes: N) -> Self {
        let peers = Peers::new(peers, |peer| Source::new(peer, region));
        let (region, nodes) = (region.to_owned(), Arc::new(nodes));
        Self { region, id, peers, links, clock, nodes, streams: Mutex::default() }
    }

    /// Accepts streams of other regions on `listener` until `ending`.
    pub async fn run(
        self: Arc<Self>,
        credentials: Arc<Credentials>,
        listener: tokio::net::TcpListener,
        ending: CancellationToken,
    ) {
        accept::run(self, credentials, listener, ending).await;
    }

    /// Sets the regions from which streams are accepted. Streams of other regions end.
    pub fn set_peers(&self, peers: &[Peer]) {
        self.peers.set(peers, |peer| Source::new(peer, &self.region));
    }

    /// Returns the status of all incoming streams.
    pub fn status(&self) -> Vec<SplitStatus> {
        self.lock().values().map(|entry| entry.status.clone()).collect()
    }

    pub(crate) fn now(&self) -> Now {
        self.clock.now()
    }

    /// Counts a forwarded batch from this region.
    fn count(&self, from: &str, batch: &Applied) {
        if let Some(source) = self.peers.find(|peer| peer.name == from) {
            source.metrics.count(batch.raw_bytes, batch.wire_bytes);
        }
    }

    /// Admits a stream, which replaces the previous one of the same origin. Returns `None` if that one is newer.
    fn admit(&self, source: &Source, id: LinkId, status: SplitStatus) -> Option<CancellationToken> {
        let mut streams = self.lock();
        if streams.get(&id.origin).is_some_and(|current| current.id.epoch >= id.epoch) {
            return None;
        }
        let replaced = source.gone.child_token();
        let former = streams.insert(id.origin, Arrived { id, replaced: replaced.clone(), status });
        former.into_iter().for_each(|former| former.replaced.cancel());
        Some(replaced)
    }

    fn update(&self, id: LinkId, change: impl FnOnce(&mut SplitStatus)) {
        if let Some(entry) = self.lock().get_mut(&id.origin).filter(|entry| entry.id == id) {
            change(&mut entry.status);
        }
    }

    fn ended(&self, id: LinkId) {
        let mut streams = self.lock();
        if streams.get(&id.origin).is_some_and(|entry| entry.id == id) {
            streams.remove(&id.origin);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Origin, Arrived>> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Source {
    fn new(peer: &Peer, to: &str) -> Self {
        let metrics = BytesMetrics::new(&peer.name, to);
        Self { peer: peer.clone(), metrics, gone: CancellationToken::new() }
    }
}

impl Entry for Source {
    fn peer(&self) -> &Peer {
        &self.peer
    }

    fn gone(&self) -> &CancellationToken {
        &self.gone
    }
}

impl<N: Nodes> Service for Splitter<N> {
    fn knows(&self, region: &str) -> bool {
        self.peers.find(|peer| peer.name == region).is_some()
    }

    fn timeout(&self) -> Duration {
        self.links.timeout
    }

    async fn serve(
        &self,
        names: Vec<String>,
        stream: TlsStream<TcpStream>,
        addr: SocketAddr,
        ending: &CancellationToken,
        turned_away: &RejectedConnections,
    ) {
        stream::serve(self, names, stream, addr, ending, turned_away).await;
    }

    async fn serve_line(&self, from: String, mut stream: TlsStream<TcpStream>) {
        let Some(source) = self.peers.find(|peer| peer.name == from) else { return };
        // Any primary will do, since it forwards to the others.
        let mut owners: Vec<Owner> = self.nodes.owners().borrow().iter().cloned().collect();
        let first = entropy().checked_rem(owners.len() as u64).unwrap_or_default();
        owners.rotate_left(first as usize);
        for owner in owners {
            let Ok(mut node) = self.nodes.connect_line(owner, from.clone()).await else { continue };
            let carried = source.gone.run_until_cancelled(copy_until_either_ends(&mut stream, &mut node)).await;
            return tracing::debug!(from, ?carried, "a line has ended");
        }
    }
}

/// Forwards bytes in both directions. The node notices silence, and then ends its side.
async fn copy_until_either_ends(one: &mut impl Duplex, other: &mut impl Duplex) -> io::Result<u64> {
    let ((mut from_one, mut to_one), (mut from_other, mut to_other)) = (split(one), split(other));
    tokio::select! {
        copied = copy(&mut from_one, &mut to_other) => copied,
        copied = copy(&mut from_other, &mut to_one) => copied,
    }
}

impl<N> fmt::Debug for Splitter<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Splitter").field("region", &self.region).finish_non_exhaustive()
    }
}
