//! Operators' settings for the links with a region, which apply until they are changed.
//!
//! They are part of the region's entry ([`Peer`](super::Peer)), so they reach every process that handles those links in
//! the same way. A node of version 0.2.0 or older ignores them.

use clock::Time;
use serde::{Deserialize, Serialize};

/// The settings for the links with one region; see the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkOrders {
    /// Set while the links are paused: nothing is sent to the region or accepted from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Paused>,
    /// The greatest rate at which this region sends to the other, in bytes per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
}

/// When and by whom links were paused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paused {
    /// When they were paused.
    pub since: Time,
    /// The command that paused them, and who ran it.
    pub by: String,
}

impl LinkOrders {
    /// Returns whether there are no special settings.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}
