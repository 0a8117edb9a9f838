//! Requests to the nodes of a region, as an operator sends them.
//!
//! A connection is opened when it is needed, and shows a certificate of the region if the region uses any.

use std::{io, net::TcpListener, sync::Arc, time::Duration};

use geo_link::tls::Credentials;
use node_cluster::control::{Request, Response};
use tokio_util::{bytes::Bytes, sync::CancellationToken};

use crate::{Arrival, Bus, CallError, Channel, Handlers, Malformed, Version};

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
        let peer = self.0.peer(address);
        let answer = match request {
            Request::Outlive(loss) => {
                let loss = loss.clone();
                let request = |version| (version >= Version::OUTLIVE).then_some(Request::Outlive(loss));
                peer.call_by_version(Channel::Control, request, patience).await
            }
            request => peer.call(Channel::Control, request, patience).await,
        };
        answer.map_err(Unanswered)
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
