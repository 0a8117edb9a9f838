//! Accepts links from other regions, and identifies the regions by their certificates.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::JoinSet,
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::sync::CancellationToken;

use crate::{
    incoming,
    limits::{DIAL_MAX, INCOMING_MAX},
    line,
    region::Region,
    tls::{self, Credentials},
    turned_away::RejectedConnections,
};

/// Serves accepted connections.
pub(crate) trait Service: Send + Sync + 'static {
    /// Returns whether a region with this name may connect.
    fn knows(&self, region: &str) -> bool;

    /// Returns how long a handshake may take.
    fn timeout(&self) -> Duration;

    /// Serves a connection until it ends; `names` are the regions in its certificate.
    fn serve(
        &self,
        names: Vec<String>,
        stream: TlsStream<TcpStream>,
        addr: SocketAddr,
        ending: &CancellationToken,
        turned_away: &RejectedConnections,
    ) -> impl Future<Output = ()> + Send;

    /// Brings a [line](crate::line) of the region `from` to a node.
    fn serve_line(&self, from: String, stream: TlsStream<TcpStream>) -> impl Future<Output = ()> + Send;
}

impl Service for Region {
    fn knows(&self, region: &str) -> bool {
        self.peers.find(|peer| peer.name == region).is_some()
    }

    fn timeout(&self) -> Duration {
        self.options.timeout
    }

    async fn serve(
        &self,
        names: Vec<String>,
        stream: TlsStream<TcpStream>,
        addr: SocketAddr,
        ending: &CancellationToken,
        turned_away: &RejectedConnections,
    ) {
        incoming::serve(self, names, None, stream, &addr.to_string(), ending, turned_away).await;
    }

    async fn serve_line(&self, from: String, stream: TlsStream<TcpStream>) {
        self.host.on_line(from, Box::new(stream));
    }
}

/// Why a connection was rejected.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("no handshake in time")]
    Timeout,
    #[error("the peer's certificate names no region that is configured here; it names {0:?}")]
    Stranger(Vec<String>),
    #[error(transparent)]
    Broken(#[from] tls::Broken),
}

impl From<io::Error> for Refused {
    fn from(error: io::Error) -> Self {
        Self::Broken(error.into())
    }
}

/// Accepts links until `shutdown`, and then waits until the accepted links have ended.
pub(crate) async fn run(
    door: Arc<impl Service>,
    credentials: Arc<Credentials>,
    listener: TcpListener,
    shutdown: CancellationToken,
) {
    let permits = Arc::new(Semaphore::new(INCOMING_MAX));
    let turned_away = Arc::new(RejectedConnections::default());
    let mut tasks = JoinSet::new();
    loop {
        let (stream, addr) = tokio::select! {
            () = shutdown.cancelled() => break,
            Some(_) = tasks.join_next() => continue,
            accepted = accept(&listener, &permits) => accepted,
        };
        let (door, credentials) = (door.clone(), credentials.clone());
        let (shutdown, turned_away) = (shutdown.clone(), turned_away.clone());
        tasks.spawn(async move {
            let (stream, _permit) = stream;
            serve(&*door, &credentials, stream, addr, &shutdown, &turned_away).await;
        });
    }
    while tasks.join_next().await.is_some() {}
}

type Permitted = (TcpStream, tokio::sync::OwnedSemaphorePermit);

/// Returns the next connection, once there is room for it.
async fn accept(listener: &TcpListener, permits: &Arc<Semaphore>) -> (Permitted, SocketAddr) {
    loop {
        let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        match listener.accept().await {
            Ok((stream, addr)) => return ((stream, permit), addr),
            Err(error) => {
                // No file descriptors are left, or the client disconnected before it was accepted.
                tracing::warn!(%error, "cannot accept a link");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Serves one connection until it ends.
async fn serve(
    door: &impl Service,
    credentials: &Credentials,
    stream: TcpStream,
    addr: SocketAddr,
    shutdown: &CancellationToken,
    turned_away: &RejectedConnections,
) {
    let greeted = tokio::select! {
        () = shutdown.cancelled() => return,
        greeted = timeout(DIAL_MAX, handshake(door, credentials, stream)) => {
            greeted.unwrap_or(Err(Refused::Timeout))
        }
    };
    match greeted {
        Ok((mut stream, names)) => {
            let opened = shutdown.run_until_cancelled(timeout(door.timeout(), line::is_opened(&mut stream))).await;
            match (opened, names.iter().find(|name| door.knows(name))) {
                (Some(Ok(true)), Some(from)) => {
                    shutdown.run_until_cancelled(door.serve_line(from.clone(), stream)).await;
                }
                (Some(Ok(_)), _) => door.serve(names, stream, addr, shutdown, turned_away).await,
                (Some(Err(_)), _) => turned_away.note("malformed", &addr.to_string(), &"no greeting in time"),
                (None, _) => {}
            }
        }
        Err(why) => turned_away.note("tls", &addr.to_string(), &why),
    }
}

/// Performs the TLS handshake. Returns the regions in the peer's certificate.
async fn handshake(
    door: &impl Service,
    credentials: &Credentials,
    stream: TcpStream,
) -> Result<(TlsStream<TcpStream>, Vec<String>), Refused> {
    stream.set_nodelay(true)?;
    // Writes to an unreachable peer must fail eventually, even while its batches are held and nothing is read.
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(door.timeout() * 2))?;
    let stream = TlsAcceptor::from(credentials.server()).accept(stream).await?;
    let names = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(tls::regions_of).unwrap_or_default();
    if names.iter().any(|name| door.knows(name)) { Ok((stream, names)) } else { Err(Refused::Stranger(names)) }
}

/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
