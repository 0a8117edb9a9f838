//! What the clients of the whole region listen to, so that other regions send only that.
//!
//! Each node announces the [`Interest`] of its own clients to all others: when it changes, and again at intervals, since
//! an announcement may be lost. It passes the union of all to its links. The interest of a node that has fallen silent
//! ends after [`INTEREST_MEMORY`].

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use clock::Now;
use geo_link_core::{limits::INTEREST_CHANNELS_MAX, stream::Interest};
use node_cluster::NodeId;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::{
    limits::{INTEREST_INTERVAL, INTEREST_MEMORY, INTEREST_PAUSE, INTEREST_PAUSE_PER_NAME},
    server::Server,
};

/// What the other nodes have announced, and when, in monotonic time.
#[derive(Debug, Default)]
pub(crate) struct Interests(Mutex<BTreeMap<NodeId, (Announcement, Duration)>>);

/// What the clients of one node listen to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Announcement {
    interest: Interest,
    /// Whether one of them is a monitor at the proxy port.
    has_monitor: bool,
}

impl Interests {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Announcement, Duration)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Server {
    /// Takes the announcement of another node. One that cannot be read, or is of no node of the map, is ignored.
    pub fn receive_announcement(&self, frame: &[u8]) {
        let read = rmp_serde::from_slice::<(NodeId, Announcement)>(frame).ok();
        let Some((node, heard)) = read.filter(|(node, _)| self.cluster.map().node(*node).is_some()) else { return };
        let mut all = self.interests.lock();
        if all.get(&node).is_none_or(|(before, _)| *before != heard) {
            self.channels.changed.notify_one();
        }
        all.insert(node, (heard, self.clock.now().monotonic));
    }

    /// Keeps other nodes and the links informed of what clients listen to. Never returns.
    pub async fn spread_interests(&self) {
        let (mut told, mut told_at) = (Announcement::default(), Duration::ZERO);
        loop {
            let Now { wall, monotonic: now } = self.clock.now();
            let interest =
                if self.regions.all().is_empty() { Interest::default() } else { self.channels.interest(wall) };
            let own = Announcement { interest, has_monitor: self.monitors.has_proxied() };
            if own != told || own != Announcement::default() && now >= told_at + INTEREST_INTERVAL {
                let frame = rmp_serde::to_vec_named(&(self.cluster.me, &own)).expect("writing to memory cannot fail");
                self.cluster.announce(&frame.into());
                (told, told_at) = (own, now);
            }
            let names = self.join_interests(&told, now);
            sleep(INTEREST_PAUSE + INTEREST_PAUSE_PER_NAME * names as u32).await;
            _ = timeout(INTEREST_INTERVAL, self.channels.changed.notified()).await;
        }
    }

    /// Passes the interest of the region to the links, and notes where monitors are. Returns the number of its names.
    fn join_interests(&self, own: &Announcement, now: Duration) -> usize {
        let (mut all, mut others) = (own.interest.clone(), self.interests.lock());
        others.retain(|_, (_, at)| now < *at + INTEREST_MEMORY);
        others.values().for_each(|(heard, _)| all.join(&heard.interest));
        self.monitors
            .set_nodes(others.iter().filter(|(_, (heard, _))| heard.has_monitor).map(|(node, _)| *node).collect());
        drop(others);
        // Finding out that there are too many takes as long as naming them.
        let names = if all.is_all() { INTEREST_CHANNELS_MAX } else { all.names() };
        self.links.with(|region| region.set_interest(all));
        names
    }
}
