//! The gateway: one thread that runs all links of a region.
//!
//! Links have a thread of their own, so that compression and TLS do not delay clients; they share little with the
//! workers except the locks of the stripes. The thread runs these tasks: one that accepts connections, one per incoming
//! connection, one per outgoing link, and one that compares the data of regions. All tasks are owned by [`serve`] and
//! end before it returns.
//!
//! On shutdown, the gateway stops accepting and dialling, each link announces its end and has a second to deliver that,
//! and the thread ends. Receivers ask for unacknowledged records again.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
};

use clock::{Origin, OsClock, Time};
use geo_link_core::stream::Message;
use node_store::Store;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{
    accept,
    dial::Dial,
    limits::FAREWELL,
    line::Duplex,
    options::{GatewayOptions, Peer, TlsMaterial},
    outgoing::Connect,
    region::Region,
    streams::Streams,
    tls::{self, Credentials, TlsError},
};

/// Events on which the process must act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GatewayEvent {
    /// A peer knows a younger incarnation of this region, or another process in the same incarnation: the region's
    /// memory of its incarnations was lost. The process continues in a later incarnation than `by`.
    Superseded {
        /// The origin that the peer knows.
        by: Origin,
    },
    /// This region has everything that the other regions had when it started.
    Complete,
}

/// The process that runs a gateway. Methods are called on the gateway's thread, so they must not block.
///
/// Any closure that handles events implements this trait, for processes that persist no mark.
pub trait Host: Send + Sync + 'static {
    /// Handles an event on which the process must act.
    fn on_event(&self, event: GatewayEvent);

    /// Returns whether stamps of other regions up to `time` may be applied. The next local write may be stamped
    /// directly above them, and no stamp may be issued above the persisted mark. If the result is false, the process
    /// raises the mark soon; the link asks again every [`MARK_RECHECK`](geo_link_core::limits::MARK_RECHECK).
    fn covers(&self, time: Time) -> bool {
        let _ = time;
        true
    }

    /// Returns whether the store has yet to merge a snapshot. Streams connect meanwhile, but carry no data.
    fn withholds(&self) -> bool {
        false
    }

    /// Handles messages that have begun to wait for a [fence](crate::Region::begin_fences) some time after they were
    /// published.
    fn on_fence_due(&self) {}

    /// Delivers a message of another region to the subscribers of this one.
    fn deliver(&self, message: Message<'_>) {
        let _ = message;
    }

    /// Takes over a [line](crate::line) of the region `from`.
    fn on_line(&self, from: String, stream: Box<dyn Duplex>) {
        let _ = (from, stream);
    }
}

impl<F: Fn(GatewayEvent) + Send + Sync + 'static> Host for F {
    fn on_event(&self, event: GatewayEvent) {
        self(event);
    }
}

/// Why a gateway cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The gateway cannot listen on the address.
    #[error("cannot listen on {addr}: {error}")]
    Listen {
        /// The address.
        addr: SocketAddr,
        /// The error of the operating system.
        error: io::Error,
    },
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The thread or its runtime cannot be created.
    #[error("cannot start the gateway's thread: {0}")]
    Thread(io::Error),
}

/// A running gateway. Dropping it shuts it down.
#[derive(Debug)]
pub struct Gateway {
    streams: Arc<Streams>,
    credentials: Arc<Credentials>,
    local_addr: SocketAddr,
    shutdown: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Gateway {
    /// Starts a gateway on its own thread, in the process `host`.
    ///
    /// Install the metrics recorder first; otherwise nothing is measured. The gateway uses the store's
    /// [`on_append`](Store::on_append) callback.
    ///
    /// # Errors
    /// [`StartError`]; nothing was started.
    pub fn start(
        options: &GatewayOptions,
        store: Arc<Store>,
        clock: Arc<OsClock>,
        host: impl Host,
    ) -> Result<Self, StartError> {
        let listen = |error| StartError::Listen { addr: options.listen, error };
        let listener = TcpListener::bind(options.listen).map_err(listen)?;
        listener.set_nonblocking(true).map_err(listen)?;
        let local_addr = listener.local_addr().map_err(listen)?;
        let credentials = Arc::new(Credentials::new(&options.name, tls::LINK, &options.tls)?);
        let streams = Arc::new(Streams::new(&options.name, &options.peers, options.links, store, clock, host));
        streams.begin_incarnation();
        let shutdown = CancellationToken::new();
        let (started, has_started) = mpsc::sync_channel(1);
        let body = {
            let (streams, credentials, shutdown) = (streams.clone(), credentials.clone(), shutdown.clone());
            move || run(streams, credentials, listener, shutdown, &started)
        };
        let thread = thread::Builder::new().name("gateway".into()).spawn(body).map_err(StartError::Thread)?;
        let gateway = Self { streams, credentials, local_addr, shutdown, thread: Some(thread) };
        match has_started.recv() {
            Ok(Ok(())) => Ok(gateway),
            Ok(Err(error)) => Err(StartError::Thread(error)),
            Err(_) => Err(StartError::Thread(io::Error::other("the gateway's thread ended immediately"))),
        }
    }

    /// Returns the address on which links of other regions arrive.
    pub const fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns the state of the region's links and peers.
    pub fn region(&self) -> &Region {
        self.streams.region()
    }

    /// Returns the ends of the streams that this gateway connects.
    pub const fn streams(&self) -> &Arc<Streams> {
        &self.streams
    }

    /// Returns the way to a peer.
    pub fn way_to(&self, peer: &Peer) -> impl Connect<Stream: Duplex + 'static> + use<> {
        Dial { peer: peer.clone(), credentials: self.credentials.clone() }
    }

    /// Replaces the certificates for new connections. Existing links stay up.
    ///
    /// # Errors
    /// [`TlsError`]; the previous certificates remain in use.
    pub fn reload_tls(&self, material: &TlsMaterial) -> Result<(), TlsError> {
        self.credentials.reload(material)
    }

    /// Shuts down the gateway: links announce their end, and the thread ends.
    pub fn shutdown(mut self) {
        self.stop();
    }

    fn stop(&mut self) {
        self.shutdown.cancel();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the gateway's thread panicked");
        }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Runs the gateway's thread.
fn run(
    streams: Arc<Streams>,
    credentials: Arc<Credentials>,
    listener: TcpListener,
    shutdown: CancellationToken,
    started: &mpsc::SyncSender<io::Result<()>>,
) {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return drop(started.send(Err(error))),
    };
    runtime.block_on(async {
        let listener = match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => listener,
            Err(error) => return drop(started.send(Err(error))),
        };
        // The receiver waits for this message, so sending cannot fail.
        let _ = started.send(Ok(()));
        serve(streams, credentials, listener, shutdown).await;
    });
    // A DNS lookup may hang for a long time.
    runtime.shutdown_timeout(FAREWELL);
}

/// Runs all links until `shutdown`.
async fn serve(
    streams: Arc<Streams>,
    credentials: Arc<Credentials>,
    listener: tokio::net::TcpListener,
    shutdown: CancellationToken,
) {
    let mut tasks = JoinSet::new();
    tasks.spawn(accept::run(streams.region.clone(), credentials.clone(), listener, shutdown.clone()));
    tasks.spawn(async move {
        let way = |peer: &Peer| Dial { peer: peer.clone(), credentials: credentials.clone() };
        streams.send(way, &shutdown).await;
    });
    while let Some(ended) = tasks.join_next().await {
        if let Err(error) = ended {
            tracing::error!(%error, "a task of the gateway panicked");
        }
    }
}
