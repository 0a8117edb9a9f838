//! Requests to the nodes of a region, from other nodes and from operators.
//!
//! A connection is opened when it is needed, and shows a certificate of the region if the region uses any.

use std::{io, net::TcpListener, sync::Arc, time::Duration};

use geo_link::tls::Credentials;
use node_cluster::control::{Request, Response};
use tokio_util::{bytes::Bytes, sync::CancellationToken};

use crate::{Arrival, Bus, CallError, Channel, Handlers, Malformed, Peer, Version, calls};

impl Peer {
    /// Sends a request on [`Channel::Control`], unless the peer's version lacks it. Waits as [`Peer::call`] does.
    ///
    /// # Errors
    /// As [`Peer::call`]; [`CallError::Unsupported`] if nothing was sent because of the version.
    pub async fn ask(&self, request: &Request, patience: Duration) -> Result<Response, CallError> {
        let (since, frame) = (since(request), encode(request)?);
        let frame = move |version| if version >= since { Ok(frame) } else { Err(CallError::Unsupported(version)) };
        decode(&self.exchange(Channel::Control, frame, patience).await?)
    }
}

/// Returns the first version that knows a request.
const fn since(request: &Request) -> Version {
    match request {
        Request::Outlive(_) => Version::OUTLIVE,
        Request::Admit => Version::ADMIT,
        Request::Libraries { .. } => Version::LIBRARIES,
        Request::Users { .. } => Version::USERS,
        Request::Inspect(_) => Version::INSPECT,
        Request::Settings { .. } => Version::SETTINGS,
        _ => Version::FIRST,
    }
}

/// The messages contain the whole map. Their codecs are plain functions, so that they are compiled only here.
#[inline(never)]
fn encode(request: &Request) -> Result<Vec<u8>, CallError> {
    calls::frame(request, Channel::Control)
}

#[inline(never)]
fn decode(answer: &[u8]) -> Result<Response, CallError> {
    rmp_serde::from_slice(answer).map_err(CallError::Answer)
}

/// Sends requests to nodes.
#[derive(Debug)]
pub struct Control(Bus);

/// Why a request has no answer.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct Unanswered(CallError);

impl Unanswered {
    /// Returns whether the node may have carried out the request.
    #[must_use]
    pub const fn was_sent(&self) -> bool {
        self.0.was_sent()
    }
}

impl Control {
    /// Begins without connections. With credentials they use TLS. Requires a runtime.
    #[must_use]
    pub fn new(credentials: Option<Arc<Credentials>>) -> Self {
        Self(Bus::new(credentials))
    }

    /// Sends a request to the node with this bus address, and waits for the answer for at most `patience`.
    ///
    /// # Errors
    /// [`Unanswered`], also if the node is of a version that does not have the request.
    pub async fn ask(&self, address: &str, request: &Request, patience: Duration) -> Result<Response, Unanswered> {
        self.0.peer(address).ask(request, patience).await.map_err(Unanswered)
    }

    /// Closes all connections.
    pub async fn close(&self) {
        self.0.shutdown().await;
    }
}

/// Answers requests in place of a node, until `stopping` is cancelled: for tests of what sends them.
///
/// # Errors
/// If the socket cannot be used.
pub async fn answer(
    socket: TcpListener,
    credentials: Option<Arc<Credentials>>,
    answer: impl Fn(Request) -> Response + Send + Sync + 'static,
    stopping: CancellationToken,
) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    crate::listen(socket, credentials, Arc::new(Answers(answer)), stopping).await
}

/// Answers requests, and refuses what only nodes send.
struct Answers<F>(F);

impl<F: Fn(Request) -> Response + Send + Sync + 'static> Handlers for Answers<F> {
    async fn raft(&self, _: Bytes) -> Result<Vec<u8>, Malformed> {
        Err(Malformed)
    }

    async fn control(&self, request: Bytes) -> Result<Vec<u8>, Malformed> {
        rmp_serde::to_vec_named(&(self.0)(rmp_serde::from_slice(&request)?)).map_err(|_| Malformed)
    }

    fn gossip(&self, _: std::net::SocketAddr, _: Bytes) {}

    fn feed(&self, _: Arrival) {}
}
