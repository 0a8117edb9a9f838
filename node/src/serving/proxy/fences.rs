//! Keeps the messages of proxy ports behind the writes of other shards, on their way to other regions.
//!
//! The primary that carries the messages asks the other primaries, once for each region. So a region that is cut off
//! delays only its own messages. [`Departures`](geo_link_core::link::Departures) decides when to ask, and what may leave.

use std::rc::Rc;

use futures_util::{StreamExt, stream::FuturesUnordered};
use geo_link::{Fence, Region};
use geo_link_core::limits::MESSAGE_WAIT_MAX;

use super::waits::served;
use crate::serving::{command::Question, worker::Worker};

impl Worker {
    /// Runs the fences of this node as they become due.
    pub(in crate::serving) async fn run_fences(self: Rc<Self>) -> ! {
        let mut running = FuturesUnordered::new();
        loop {
            let begun = self.server.links.with(Region::begin_fences).unwrap_or_default();
            running.extend(begun.into_iter().map(|fence| self.run_fence(fence)));
            tokio::select! {
                () = self.server.channels.fence_due.notified() => {}
                Some(()) = running.next() => {}
            }
        }
    }

    async fn run_fence(&self, fence: Fence) {
        let (map, deadline) = (self.server.cluster.map(), self.server.clock.now().monotonic + MESSAGE_WAIT_MAX);
        let mut slots = served(&map);
        // The messages follow the writes of this node in its stream.
        self.server.cluster.shard().into_iter().for_each(|own| slots.subtract(&map.slots(own)));
        let reached = self.confirm(&Question::Region(fence.region()), &slots, Some(deadline)).await;
        fence.end(reached.count() > 0);
    }
}
