//! The way of a published message beyond its node.
//!
//! ```text
//! client -> node -+-> bus -> every other node
//!                 +-> its carrier, a primary -> stream -> a primary of another region -> bus -> every node there
//! ```
//!
//! Each step sends a message at most once and keeps the order, so the messages of one node keep theirs. Only regions
//! with a subscriber get them: see [`interests`](crate::interests).

use std::cell::LazyCell;

use clock::Now;
use geo_link_core::stream::Message as Abroad;

use crate::{
    channels::{Audience, Message},
    server::Server,
};

impl Server {
    /// Publishes a message of a client. Returns how many subscriptions of this node it has matched. Locks no stripe.
    pub(crate) fn publish(&self, message: Message<'_>, now: Now) -> usize {
        let carrier = self.cluster.carrier();
        if carrier.is_none() {
            self.send_abroad(message, now);
        }
        let frames = [false, true].map(|carries| LazyCell::new(move || message.frame(carries)));
        self.cluster.broadcast(|node, _| Some(frames[usize::from(Some(node) == carrier)].clone()));
        self.channels.deliver(message, now.monotonic)
    }

    /// Takes a message that another node has sent. One that cannot be read is ignored.
    pub fn receive_message(&self, frame: &[u8]) {
        let Some((message, carries)) = Message::from_frame(frame) else { return };
        let now = self.clock.now();
        if message.audience == Audience::Monitors {
            return self.monitors.deliver(message.payload, |is_proxied| is_proxied, now.monotonic);
        }
        if carries {
            self.send_abroad(message, now);
        }
        self.channels.deliver(message, now.monotonic);
    }

    /// Delivers a message of another region to all nodes.
    pub(crate) fn receive_from_abroad(&self, Abroad { is_sharded, channel, payload }: Abroad<'_>) {
        let message =
            Message { audience: if is_sharded { Audience::Sharded } else { Audience::All }, channel, payload };
        let frame = LazyCell::new(|| message.frame(false));
        self.cluster.broadcast(|_, _| Some(frame.clone()));
        self.channels.deliver(message, self.clock.now().monotonic);
    }

    fn send_abroad(&self, Message { audience, channel, payload }: Message<'_>, now: Now) {
        self.links
            .with(|region| region.publish(Abroad { is_sharded: audience == Audience::Sharded, channel, payload }, now));
    }
}
