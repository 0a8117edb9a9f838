//! The way of a published message beyond its node.
//!
//! ```text
//! client -> node -+-> bus -> every other node
//!                 +-> its carrier, a primary -> stream -> a primary of another region -> bus -> every node there
//! ```
//!
//! Each step sends a message at most once and keeps the order, so the messages of one node keep theirs. Only regions
//! with a subscriber get them: see [`interests`](crate::server::interests).

use std::cell::LazyCell;

use clock::Now;
use geo_link_core::{link::Behind, stream::Message as Abroad};

use crate::{
    parts::channels::{Audience, Message},
    server::Server,
};

impl Server {
    /// Publishes a message of a client. Returns how many subscriptions of this node it has matched. Locks no stripe.
    pub(crate) fn publish(&self, message: Message<'_>, behind: Behind, now: Now) -> usize {
        let carrier = self.cluster.carrier();
        if carrier.is_none() {
            self.send_abroad(message, behind, now);
        }
        let frame = LazyCell::new(|| message.frame());
        self.cluster.broadcast(|node, _| {
            Some(if Some(node) == carrier { message.frame_for_carrier(behind) } else { frame.clone() })
        });
        self.channels.deliver(message, now.monotonic)
    }

    /// Takes a message that another node has sent. One that cannot be read is ignored.
    pub fn receive_message(&self, frame: &[u8]) {
        let Some((message, carried)) = Message::from_frame(frame) else { return };
        let now = self.clock.now();
        if message.audience == Audience::Monitors {
            return self.monitors.deliver(message.payload, |is_proxied| is_proxied, now.monotonic);
        }
        if let Some(behind) = carried {
            self.send_abroad(message, behind, now);
        }
        self.channels.deliver(message, now.monotonic);
    }

    /// Delivers a message of another region to all nodes.
    pub(crate) fn receive_from_abroad(&self, Abroad { is_sharded, channel, payload }: Abroad<'_>) {
        let message =
            Message { audience: if is_sharded { Audience::Sharded } else { Audience::All }, channel, payload };
        let frame = LazyCell::new(|| message.frame());
        self.cluster.broadcast(|_, _| Some(frame.clone()));
        self.channels.deliver(message, self.clock.now().monotonic);
    }

    fn send_abroad(&self, Message { audience, channel, payload }: Message<'_>, behind: Behind, now: Now) {
        let message = Abroad { is_sharded: audience == Audience::Sharded, channel, payload };
        let is_fence_due = self.links.with(|region| {
            let needs_fence = behind == Behind::Region && self.cluster.map().owners().nth(1).is_some();
            region.publish(message, if needs_fence { behind } else { Behind::Shard }, now)
        });
        if is_fence_due == Some(true) {
            self.channels.fence_due.notify_one();
        }
    }
}
