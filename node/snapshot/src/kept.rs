//! Kept snapshots: final ones that could not catch up, because no other region was there.
//!
//! Such a snapshot must not be served, since other regions may have deleted its keys. It must not be given up either:
//! it may have the only record of writes and deletes, and a region that starts later would serve what those have ended.
//! So the node starts empty, and keeps the file. Until the file is merged:
//!
//! 1. Streams to and from other regions connect, but carry nothing. No region can catch up with the empty store. Two
//!    regions that both keep a file still greet each other.
//! 2. When a region has greeted, clients wait and replicas are not fed. The file is [merged](crate::Loader::merging)
//!    like the records that a replica returns. What clients have written or deleted meanwhile has later stamps, and
//!    wins.
//! 3. The streams begin. Clients are served when the store has caught up, or the link has failed again: it then lags
//!    like any store in a cut. Only then is the file removed, so a process that ends earlier loses nothing.
//!
//! A snapshot that is not final is never kept. The store would count its own later deletes as seen.

use clock::{Incarnation, Now, Time};
use node_store::Store;

/// What a node does about the snapshots that it keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptStep {
    /// Nothing yet.
    Wait,
    /// It merges them.
    Merge,
    /// It sets them aside: another primary has linked the shard without them.
    GiveUp,
}

impl KeptStep {
    /// Decides for a node with this store. It `has_contact` if another region has greeted it, and `is_loaded` while the
    /// store has another snapshot that is not served yet.
    pub fn of(store: &Store, has_contact: bool, is_loaded: bool, now: Now) -> Self {
        let own = store.origin();
        if own.incarnation() != Incarnation::UNBORN {
            return if has_contact || !store.settings().has_peers() { Self::Merge } else { Self::Wait };
        }
        let seen = store.seen_minima(now);
        let is_linked = seen.iter().any(|(origin, time)| origin.region() != own.region() && time < Time::MAX);
        if is_linked && !is_loaded { Self::GiveUp } else { Self::Wait }
    }
}
