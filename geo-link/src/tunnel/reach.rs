//! The route to a peer: any of its gateways, tried in turn from a random one. This distributes streams among the
//! gateways, and unavailable gateways do not prevent a connection to the others.

use std::{
    future::pending,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use metrics::{Counter, counter};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

use super::{TunnelPeerStatus, TunnelRefusal, carry::Carried};
use crate::{
    dial::{DialError, dial},
    limits::{TUNNEL_REACH_MAX, TUNNEL_REASON_CHARS_MAX},
    names,
    options::Peer,
    peers::Entry,
    tls::Credentials,
};

/// The route to a peer; see the module documentation.
#[derive(Debug)]
pub(super) struct PeerRoute {
    pub(super) peer: Peer,
    pub(super) metrics: RouteMetrics,
    open: AtomicUsize,
    failures: AtomicU64,
    last_error: Mutex<Option<String>>,
    gone: CancellationToken,
}

/// The metrics of the route to a peer. Using a handle takes a few nanoseconds, looking up a name about a hundred.
pub(super) struct RouteMetrics {
    pub(super) out_bytes: Counter,
    pub(super) in_bytes: Counter,
    dial_failures: Counter,
}

impl Entry for PeerRoute {
    fn peer(&self) -> &Peer {
        &self.peer
    }

    fn gone(&self) -> &CancellationToken {
        &self.gone
    }
}

impl PeerRoute {
    pub(super) fn new(peer: &Peer) -> Self {
        Self {
            peer: peer.clone(),
            metrics: RouteMetrics::new(&peer.name),
            open: AtomicUsize::new(0),
            failures: AtomicU64::new(0),
            last_error: Mutex::default(),
            gone: CancellationToken::new(),
        }
    }

    /// Connects to any of the peer's gateways, within [`TUNNEL_REACH_MAX`]. Returns the connection and its address.
    ///
    /// # Errors
    /// [`TunnelRefusal::Unreachable`], with the last error.
    pub(super) async fn reach(
        &self,
        credentials: &Credentials,
    ) -> Result<(TlsStream<TcpStream>, String), TunnelRefusal> {
        let mut last = None;
        let attempts = dial(&self.peer, credentials, |address, error| {
            self.failed(
                last.insert(format!("{address}: {error}").chars().take(TUNNEL_REASON_CHARS_MAX).collect::<String>()),
            );
        });
        let reached = timeout(TUNNEL_REACH_MAX, attempts).await.unwrap_or(Err(DialError::Timeout));
        reached.map_err(|error| TunnelRefusal::Unreachable(last.unwrap_or_else(|| error.to_string())))
    }

    /// Clears the last error once the peer has sent data on a stream; never returns. An established connection is not
    /// enough: with TLS 1.3 it exists before the peer has checked this end's certificate.
    pub(super) async fn clear_error_when_heard(&self, carried: &Carried) -> ! {
        carried.heard().await;
        *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = None;
        pending().await
    }

    /// Notes that an address could not be reached. Warns once per outage; further failures are logged at DEBUG.
    pub(super) fn failed(&self, error: &str) {
        self.failures.fetch_add(1, Relaxed);
        self.metrics.dial_failures.increment(1);
        let former = self.last_error.lock().unwrap_or_else(PoisonError::into_inner).replace(error.to_owned());
        if former.is_none() {
            tracing::warn!(to = self.peer.name, error, "cannot reach a gateway of another region");
        } else {
            tracing::debug!(to = self.peer.name, error, "still cannot reach a gateway of another region");
        }
    }

    pub(super) fn opened(&self) {
        self.open.fetch_add(1, Relaxed);
    }

    pub(super) fn closed(&self) {
        self.open.fetch_sub(1, Relaxed);
    }

    pub(super) fn status(&self) -> TunnelPeerStatus {
        TunnelPeerStatus {
            region: self.peer.name.clone(),
            id: self.peer.id.number(),
            addrs: self.peer.addrs.clone(),
            streams: self.open.load(Relaxed),
            dial_failures: self.failures.load(Relaxed),
            last_error: self.last_error.lock().unwrap_or_else(PoisonError::into_inner).clone(),
        }
    }
}

impl RouteMetrics {
    pub(super) fn new(to: &str) -> Self {
        let bytes = |direction: &'static str| {
            let labels = [("to", to.to_owned()), ("direction", direction.to_owned())];
            counter!(names::TUNNEL_BYTES_TOTAL, &labels)
        };
        Self {
            out_bytes: bytes("out"),
            in_bytes: bytes("in"),
            dial_failures: counter!(names::TUNNEL_DIAL_FAILURES_TOTAL, "to" => to.to_owned()),
        }
    }
}

impl std::fmt::Debug for RouteMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RouteMetrics").finish_non_exhaustive()
    }
}
