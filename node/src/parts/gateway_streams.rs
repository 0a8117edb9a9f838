//! The threads of a gateway process that all records pass through. The rest of the process is in `meridian-daemon`.

use std::{fmt, net, sync::Arc, thread};

use anyhow::Context as _;
use bus::{Arrival, Bus, BusStream, DialError};
use geo_link::{Nodes, Owner, Owners, Splitter, tls::Credentials, tunnel::Tunnels};
use node_cluster::{InboundStream, Opening};
use tokio::{
    runtime::Builder,
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

/// The half of a gateway that receives links from other regions.
pub struct Receiving {
    /// Passes each primary its part.
    pub splitter: Arc<Splitter<Reach>>,
    /// The certificates of links.
    pub credentials: Arc<Credentials>,
    /// Where other regions connect.
    pub listener: net::TcpListener,
}

/// Runs both halves of the gateway on this many `threads` until `stopping` is cancelled: it forwards the streams of
/// nodes and receives those of other regions. The returned channel reports the end of the threads.
///
/// # Errors
/// If a thread cannot start.
pub fn start(
    threads: usize,
    tunnels: Arc<Tunnels>,
    arrivals: mpsc::Receiver<Arrival>,
    receiving: Option<Receiving>,
    stopping: CancellationToken,
) -> anyhow::Result<oneshot::Receiver<()>> {
    let (ended, has_ended) = oneshot::channel();
    let mut builder = if threads == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    let runtime = builder.worker_threads(threads).thread_name("streams").enable_all().build();
    let runtime = runtime.context("cannot start a runtime")?;
    let body = move || {
        runtime.block_on(async {
            tokio::join!(serve_tunnels(tunnels, arrivals, stopping.clone()), receive_all(receiving, stopping));
        });
        // A name look-up may hang for too long.
        runtime.shutdown_timeout(geo_link::limits::FAREWELL);
        // The receiver may be gone.
        let _ = ended.send(());
    };
    thread::Builder::new().name("streams".to_owned()).spawn(body).context("cannot start a thread")?;
    Ok(has_ended)
}

async fn receive_all(receiving: Option<Receiving>, stopping: CancellationToken) {
    let Some(Receiving { splitter, credentials, listener }) = receiving else { return };
    match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => splitter.run(credentials, listener, stopping).await,
        Err(error) => {
            tracing::error!(%error, "cannot receive links");
            stopping.cancel();
        }
    }
}

async fn serve_tunnels(tunnels: Arc<Tunnels>, mut arrivals: mpsc::Receiver<Arrival>, stopping: CancellationToken) {
    // Bounded by the tunnels, which refuse excess streams at once.
    let mut streams = JoinSet::new();
    loop {
        tokio::select! {
            () = stopping.cancelled() => break,
            arrival = arrivals.recv() => {
                let Some(Arrival { first, stream, .. }) = arrival.map(Arrival::moved_here) else { break };
                let (tunnels, until) = (tunnels.clone(), stopping.clone());
                streams.spawn(async move { tunnels.serve(&first, stream, &until).await });
            }
            Some(ended) = streams.join_next() => tell(ended),
        }
    }
    while let Some(ended) = streams.join_next().await {
        tell(ended);
    }
}

fn tell(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        tracing::error!(%error, "a stream panicked");
    }
}

/// Connects to the primaries of the region, over the bus.
pub struct Reach {
    name: String,
    bus: Bus,
    owners: watch::Receiver<Arc<Owners>>,
}

impl Reach {
    /// Creates the connection for the gateway of this name.
    pub fn new(name: &str, bus: Bus, owners: watch::Receiver<Arc<Owners>>) -> Self {
        Self { name: name.to_owned(), bus, owners }
    }
}

impl Nodes for Reach {
    type Stream = BusStream;
    type Error = DialError;

    fn owners(&self) -> watch::Receiver<Arc<Owners>> {
        self.owners.clone()
    }

    async fn connect(&self, owner: Owner, from: String) -> Result<BusStream, DialError> {
        let inbound = InboundStream { gateway: self.name.clone(), region: from, slots: (*owner.slots).clone() };
        let first = rmp_serde::to_vec_named(&Opening::Stream(inbound)).unwrap_or_default();
        self.bus.peer(owner.address).connect(&first).await
    }

    async fn connect_line(&self, to: Owner, from: String) -> Result<BusStream, DialError> {
        let first = rmp_serde::to_vec_named(&Opening::Line { region: from }).unwrap_or_default();
        self.bus.peer(to.address).connect(&first).await
    }
}

impl fmt::Debug for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reach").field("name", &self.name).finish_non_exhaustive()
    }
}
