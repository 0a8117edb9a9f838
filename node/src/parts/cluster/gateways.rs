//! The gateways that this node knows, and connections through them: the I/O around [`node_cluster::gateways`].
//!
//! A gateway attaches with a call on the control channel, and receives the map if its own is older. A stream to another
//! region begins with [`Gateways::connect_through`]. It tries the gateways, best first, until one has connected to that
//! region, and remembers each gateway that failed. The result is a connection to a gateway of the other region. Between
//! the gateways it uses TLS, and between this node and its gateway it is protected like the rest of the bus.
//!
//! The owner of such a stream also waits for [`Gateways::until_displaced`]. A gateway that is frozen or cut off closes
//! no connection, so only its silence shows the failure, within [`GATEWAY_SILENCE_MAX`].
//!
//! [`GATEWAY_SILENCE_MAX`]: node_cluster::limits::GATEWAY_SILENCE_MAX

use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bus::{Bus, BusStream, DialError};
use clock::{OsClock, RegionId};
use geo_link::{
    alarm::Alarm,
    limits::TUNNEL_REPLY_TIMEOUT,
    tunnel::{
        TunnelRefusal,
        greeting::{
            Wanted, {self},
        },
    },
};
use node_cluster::{
    ClusterMap, NodeId,
    control::{Attach, GatewayState, Response},
    gateways::{Attachment, Gateways as Known, Suitability},
};
use serde::Serialize;
use tokio::time::{sleep, timeout};

use crate::limits::GATEWAY_RECHECK;

/// See the head of this file.
pub struct Gateways {
    node: NodeId,
    bus: Bus,
    clock: Arc<OsClock>,
    known: Mutex<Known>,
}

/// A connection to another region.
pub struct Through {
    /// The gateway that carries the stream.
    pub gateway: Attachment,
    /// The stream; a gateway of the other region is at its end.
    pub stream: BusStream,
}

/// Why there is no connection to another region.
#[derive(Debug, thiserror::Error)]
pub enum NoRoute {
    /// No gateway of this region leads there.
    #[error("no gateway of this region leads there")]
    NoGateway,
    /// All gateways that lead there were tried. This is the failure of the last one.
    #[error("gateway {gateway}: {reason}")]
    Failed {
        /// The name of the gateway.
        gateway: String,
        /// The reason of the failure.
        reason: Obstacle,
    },
}

/// Why a gateway could not make a connection.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    /// The gateway cannot be reached.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The connection to the gateway was lost.
    #[error("the connection to it was lost: {0}")]
    LostGateway(#[from] io::Error),
    /// The gateway did not answer in time.
    #[error("it did not answer in time")]
    Timeout,
    /// The gateway has gone silent, or has left.
    #[error("it is gone")]
    Gone,
    /// The gateway refused the connection.
    #[error(transparent)]
    Refused(#[from] TunnelRefusal),
}

impl Obstacle {
    /// Returns whether the gateway itself works, and only the way from there to the region does not.
    const fn is_beyond(&self) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.is_about_the_way())
    }
}

/// The status of a gateway, as this node sees it.
#[derive(Clone, Debug, Serialize)]
pub struct GatewayStatus {
    name: String,
    addr: String,
    /// The numbers of the regions that the gateway leads to.
    peers: Vec<u8>,
    /// Whether this node avoids the gateway because it recently failed to connect.
    aside: bool,
}

impl Gateways {
    /// Creates the table of gateways, without any gateway yet.
    pub fn new(node: NodeId, region: RegionId, bus: Bus, clock: Arc<OsClock>) -> Self {
        Self { node, bus, clock, known: Mutex::new(Known::new(node, region)) }
    }

    /// Registers a gateway, and answers with the map if the gateway's map is of another epoch.
    pub fn attach(&self, Attach { gateway, epoch }: Attach, map: &ClusterMap) -> Response {
        let (name, leaves) = (gateway.name.clone(), gateway.leaves);
        match self.known().handle_attach(self.now(), gateway) {
            Ok(is_news) => {
                match (is_news, leaves) {
                    (true, false) => tracing::info!(gateway = name, "a gateway is attached"),
                    (true, true) => tracing::info!(gateway = name, "a gateway has left"),
                    (false, _) => {}
                }
                let differs = map.is_founded() && map.epoch() != epoch;
                Response::Attached(differs.then(|| Box::new(map.clone())))
            }
            Err(refused) => {
                tracing::debug!(gateway = name, %refused, "a gateway is refused");
                Response::Failed(refused.to_string())
            }
        }
    }

    /// Returns all live gateways, for the status.
    pub fn status(&self) -> Vec<GatewayStatus> {
        let known = self.known();
        let live = known.live(self.now());
        live.map(|(gateway, aside)| GatewayStatus {
            name: gateway.name.clone(),
            addr: gateway.address.clone(),
            peers: gateway.peers.iter().map(|region| region.number()).collect(),
            aside,
        })
        .collect()
    }

    /// Returns all live gateways, and the missing ones, for operators.
    pub fn states(&self) -> Vec<GatewayState> {
        let (now, mut known) = (self.now(), self.known());
        let live = known.live(now).map(|(gateway, _)| GatewayState {
            name: gateway.name.clone(),
            address: gateway.address.clone(),
            lost_seconds: None,
        });
        let mut states: Vec<_> = live.collect();
        states.extend(known.lost(now).iter().map(|(name, lost)| GatewayState {
            name: name.clone(),
            address: lost.address.clone(),
            lost_seconds: Some(now.saturating_sub(lost.heard).as_secs()),
        }));
        states
    }

    /// Returns the number of gateways that vanished without notice and have not returned.
    pub(crate) fn lost(&self) -> usize {
        self.known().lost(self.now()).len()
    }

    /// Returns the gateways that offer to vote in the region's Raft group, with their addresses.
    pub fn voters(&self) -> BTreeMap<NodeId, String> {
        self.known().voters(self.now())
    }

    fn now(&self) -> Duration {
        self.clock.now().monotonic
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Gateways {
    /// Returns the gateway that a stream to this region should use at present, if one leads there.
    pub fn choose(&self, region: RegionId) -> Option<Attachment> {
        self.known().ranked(self.now(), region).first().map(|gateway| (*gateway).clone())
    }

    /// Returns whether a stream to this region should keep using this gateway.
    pub fn suitability(&self, region: RegionId, gateway: &Attachment) -> Suitability {
        self.known().suitability(self.now(), region, gateway)
    }

    /// Waits until a stream to this region should no longer use this gateway. After [`Suitability::Gone`] the stream
    /// has to be closed; after [`Suitability::Outranked`] it may end in good order, at a suitable time.
    pub async fn until_displaced(&self, region: RegionId, gateway: &Attachment) -> Suitability {
        let mut alarm = Alarm::default();
        loop {
            let now = self.clock.now();
            match self.suitability(region, gateway) {
                // Together with the heartbeats of the streams.
                Suitability::Right => alarm.until(now.next_tick(GATEWAY_RECHECK), self.now()).await,
                displaced => return displaced,
            }
        }
    }

    /// Connects to a region through the best gateway that leads there at present.
    ///
    /// Tries each gateway once. The caller pauses before it calls again.
    ///
    /// # Errors
    /// [`NoRoute`]
    pub async fn connect_through(&self, region: RegionId) -> Result<Through, NoRoute> {
        let ranked: Vec<_> = self.known().ranked(self.now(), region).into_iter().cloned().collect();
        let mut last = NoRoute::NoGateway;
        for gateway in ranked {
            match self.connect_by(&gateway, region).await {
                Ok(stream) => return Ok(Through { gateway, stream }),
                Err(reason) => {
                    tracing::debug!(gateway = gateway.name, %region, %reason, "cannot connect through a gateway");
                    self.known().handle_failed_connection(self.now(), &gateway, reason.is_beyond().then_some(region));
                    last = NoRoute::Failed { gateway: gateway.name, reason };
                }
            }
        }
        Err(last)
    }

    /// Connects through this gateway, unless the gateway goes away in the meantime.
    async fn connect_by(&self, gateway: &Attachment, region: RegionId) -> Result<BusStream, Obstacle> {
        let connect = async {
            let wanted = Wanted { to: region, from: self.node.to_string() };
            let mut stream = self.bus.peer(gateway.address.as_str()).connect(&wanted.to_frame()).await?;
            timeout(TUNNEL_REPLY_TIMEOUT, greeting::hear(&mut stream)).await.map_err(|_| Obstacle::Timeout)???;
            Ok(stream)
        };
        tokio::select! {
            connected = connect => connected,
            () = self.until_gone(region, gateway) => Err(Obstacle::Gone),
        }
    }

    async fn until_gone(&self, region: RegionId, gateway: &Attachment) {
        while self.suitability(region, gateway) != Suitability::Gone {
            sleep(GATEWAY_RECHECK).await;
        }
    }
}

impl fmt::Debug for Gateways {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateways").field("known", &self.known).finish_non_exhaustive()
    }
}
