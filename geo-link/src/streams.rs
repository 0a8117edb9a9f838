//! The ends of all streams at one node, for the code that manages the node's connections.
//!
//! A link between clusters consists of many streams: each primary has one to every other region, and receives its part
//! of the incoming ones. Gateways are in between, so this module does not dial, listen or check certificates: the
//! caller passes in a stream together with the verified name of the region at its other end.

use std::{fmt, sync::Arc};

use clock::OsClock;
use node_protocol::slot::SlotSet;
use node_store::Store;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use crate::{
    Host, audit, incoming,
    line::Duplex,
    options::{LinkOptions, Peer},
    outgoing::{self, Connect},
    region::Region,
    turned_away::RejectedConnections,
};

/// The ends of all streams at one node; see the module documentation.
pub struct Streams {
    pub(crate) region: Arc<Region>,
    turned_away: RejectedConnections,
}

impl Streams {
    /// Creates the ends at `store`, in the region called `region`, with these peers.
    ///
    /// Install the metrics recorder first; otherwise nothing is measured.
    pub fn new(
        region: &str,
        peers: &[Peer],
        links: LinkOptions,
        store: Arc<Store>,
        clock: Arc<OsClock>,
        host: impl Host,
    ) -> Self {
        let region = Arc::new(Region::new(region, peers, links, store, clock, Box::new(host)));
        region.end_incarnation();
        Self { region, turned_away: RejectedConnections::default() }
    }

    /// Starts an incarnation of the store as a primary, in which other regions report their state again. Call this
    /// while no stream is open.
    pub fn begin_incarnation(&self) {
        self.region.begin_incarnation();
    }

    /// Ends the store's incarnation as a primary. Call this after all streams have ended.
    pub fn end_incarnation(&self) {
        self.region.end_incarnation();
    }

    /// Returns the state of the links of this node's slots, and of the peers.
    pub fn region(&self) -> &Region {
        &self.region
    }

    /// Sends the store's writes to each other region, during its current incarnation, until `ending`. `way` creates the
    /// connector for a region.
    pub async fn send<C>(&self, way: impl Fn(&Peer) -> C, ending: &CancellationToken)
    where
        C: Connect + Send + Sync + 'static,
    {
        let sending = outgoing::run_all(&self.region, way, ending);
        tokio::join!(sending, audit::run(&self.region, ending));
    }

    /// Applies the records of a peer's stream for `slots`, as far as this node owns them, until the stream ends or
    /// `ending` is cancelled. `from` is the region at the other end, `through` the address of the gateway in between.
    pub async fn receive<S>(&self, from: &str, slots: SlotSet, stream: S, through: &str, ending: &CancellationToken)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let names = vec![from.to_owned()];
        incoming::serve(&self.region, names, Some(slots), stream, through, ending, &self.turned_away).await;
    }

    /// Hands a [line](crate::line) that a gateway has brought from the region `from` to the host.
    pub fn receive_line(&self, from: String, stream: Box<dyn Duplex>) {
        self.region.host.on_line(from, stream);
    }
}

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streams").field("region", &self.region).finish_non_exhaustive()
    }
}
