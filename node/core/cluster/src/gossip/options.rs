//! The timing of gossip, and the configuration of foca.

use std::{
    num::{NonZeroU8, NonZeroUsize},
    time::Duration,
};

use foca::PeriodicParams;

use crate::limits::{GOSSIP_PACKET_BYTES_MAX, GOSSIP_REPEATS};

/// The timing of gossip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipOptions {
    /// How often this node probes another node. A probe without an answer within this time leads to a suspicion.
    pub probe_period: Duration,
    /// How long an answer may take before other nodes are asked to probe as well. Less than half of `probe_period`.
    pub probe_rtt: Duration,
    /// How many other nodes are asked to probe a node that does not answer.
    pub indirect_probes: NonZeroUsize,
    /// How often news is passed on, if there is any.
    pub spread_period: Duration,
    /// How long a node is suspected before it counts as down.
    pub down_after: Duration,
    /// How often this node knocks at nodes that are down.
    pub knock_period: Duration,
}

impl Default for GossipOptions {
    fn default() -> Self {
        Self {
            probe_period: Duration::from_millis(200),
            probe_rtt: Duration::from_millis(60),
            indirect_probes: NonZeroUsize::MIN.saturating_add(1),
            spread_period: Duration::from_millis(50),
            down_after: Duration::from_secs(3),
            knock_period: Duration::from_millis(500),
        }
    }
}

impl GossipOptions {
    /// Returns the configuration of foca.
    pub(super) const fn protocol(&self) -> foca::Config {
        foca::Config {
            probe_period: self.probe_period,
            probe_rtt: self.probe_rtt,
            num_indirect_probes: self.indirect_probes,
            max_transmissions: const { NonZeroU8::new(GOSSIP_REPEATS).unwrap() },
            suspect_to_down_after: self.down_after,
            // The map decides when a node is forgotten.
            remove_down_after: None,
            max_packet_size: const { NonZeroUsize::new(GOSSIP_PACKET_BYTES_MAX).unwrap() },
            notify_down_members: true,
            // Knocks replace both, and continue when no member is left.
            periodic_announce: None,
            periodic_announce_to_down_members: None,
            periodic_gossip: Some(PeriodicParams { frequency: self.spread_period, num_members: self.indirect_probes }),
        }
    }
}
