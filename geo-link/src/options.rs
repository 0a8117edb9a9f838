//! The options of a gateway. The code that reads the configuration creates them.

use std::{net::SocketAddr, time::Duration};

use geo_link_core::{limits::FRAME_BYTES_MAX, link::RefillOptions};
pub use node_cluster::Peer;

/// The options of a gateway.
#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// The name of this region. Its certificate must contain `NAME.region.meridian`.
    pub name: String,
    /// The address for links of other regions. With port 0 the system chooses one; see
    /// [`Gateway::local_addr`](crate::Gateway::local_addr).
    pub listen: SocketAddr,
    /// The other regions.
    pub peers: Vec<Peer>,
    /// The certificates.
    pub tls: TlsMaterial,
    /// The options of all links.
    pub links: LinkOptions,
}

/// The options of links. The defaults are those of the configuration.
#[derive(Clone, Copy, Debug)]
pub struct LinkOptions {
    /// How often a link sends a heartbeat, which is also the resolution of lag.
    pub heartbeat: Duration,
    /// The same after the store has not changed for some seconds. It has no effect unless it is longer.
    pub idle_heartbeat: Duration,
    /// How many bytes may be in flight on one link until they are applied.
    pub window_bytes: usize,
    /// The approximate size of a batch in bytes, before compression.
    pub batch_bytes: usize,
    /// How long a record may wait for its batch to fill.
    pub batch_delay: Duration,
    /// The first pause before a lost link is dialled again.
    pub reconnect_min: Duration,
    /// The longest pause before a lost link is dialled again.
    pub reconnect_max: Duration,
    /// How far ahead of the clock a stamp may lie before the link holds its batch.
    pub max_drift: Duration,
    /// How long a peer may be silent before its connection is closed.
    pub timeout: Duration,
    /// The longest frame that is accepted, in bytes.
    pub frame_bytes_max: usize,
    /// How often the data is compared with that of other regions; zero means never. Must be the same in all regions.
    pub audit_interval: Duration,
    /// How an empty region gets its data.
    pub refill: RefillOptions,
}

impl Default for LinkOptions {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            idle_heartbeat: Duration::ZERO,
            window_bytes: 32 * 1024 * 1024,
            batch_bytes: 64 * 1024,
            batch_delay: Duration::from_millis(1),
            reconnect_min: Duration::from_millis(50),
            reconnect_max: Duration::from_secs(5),
            max_drift: clock::limits::MAX_DRIFT_DEFAULT,
            timeout: Duration::from_secs(5),
            frame_bytes_max: FRAME_BYTES_MAX,
            audit_interval: Duration::from_secs(300),
            refill: RefillOptions::default(),
        }
    }
}

/// A region's certificate, its key, and the trusted authorities, as the contents of PEM files.
#[derive(Clone, PartialEq, Eq)]
pub struct TlsMaterial {
    /// The certificate chain, starting with the region's certificate.
    pub cert_pem: Vec<u8>,
    /// The private key of the certificate.
    pub key_pem: Vec<u8>,
    /// The authorities of all regions' certificates.
    pub ca_pem: Vec<u8>,
}

impl std::fmt::Debug for TlsMaterial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsMaterial").finish_non_exhaustive()
    }
}
