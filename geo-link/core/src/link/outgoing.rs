//! The end of a stream at the store whose writes it carries to another region: what links add to a
//! [`Source`](crate::stream::Source). The counterpart of `incoming`.

use clock::{Now, Origin, RegionId};
use node_store::{Feed, Polled, Scope, Store};

use crate::{
    link::admission::answered,
    stream::{Sender, SenderEvent, Want},
};

impl Want {
    /// Creates the feed that sends this to `consumer`, if anything is wanted. It contains the writes of the store's
    /// region, and records of other regions that have to be passed on.
    pub fn feed(self, store: &Store, consumer: Origin) -> Option<Feed> {
        let scope = Scope::Region(store.origin().region());
        match self {
            Self::Clone(seen) => Some(Feed::clone_rest(store, scope, consumer, seen)),
            Self::Resume(seen) => Some(Feed::resume(store, scope, consumer, seen)),
            Self::Later => None,
        }
    }
}

/// Applies the effects of an event of the stream to `peer` on the store. Refuses a peer that may not speak for its
/// region; returns whether an event has admitted the peer.
pub fn handle_sender_event(event: &SenderEvent, peer: RegionId, sender: &mut Sender, store: &Store) -> bool {
    match event {
        SenderEvent::Greeted { origin, birth } => {
            let answer = store.update_matrix(|matrix| answered(matrix, peer, *origin, *birth));
            let is_admitted = answer.is_ok();
            answer.unwrap_or_else(|refusal| sender.refuse(refusal));
            is_admitted
        }
        SenderEvent::Reported { origin, seen } => {
            store.update_matrix(|matrix| matrix.report(*origin, seen));
            false
        }
        _ => false,
    }
}

/// Fills a batch from the feed. Asks for another welcome if the feed does not cover everything that it should: slots
/// have moved to this node, or regions have to be relayed, and only the peer knows what it has seen of those.
pub fn fill(feed: &mut Feed, sender: &mut Sender, store: &Store, now: Now) {
    if feed.lacks_slots(store) || !feed.relay(store, sender.deaf()) {
        sender.ask();
    }
    sender.prepare(feed, store, now);
    let (room, position) = (sender.room(), feed.position());
    let polled = if sender.is_heartbeat_due(now) {
        feed.poll(store, now, room, |item| sender.push(item))
    } else if sender.is_busy() {
        feed.poll_records(store, now, room, |item| sender.push(item))
    } else {
        feed.poll_news(store, now, room, |item| sender.push(item))
    };
    // A relayed watermark waits for two heartbeats, so these stay short.
    if feed.position() != position || polled == Polled::More || !feed.relayed().is_empty() {
        sender.note_change(now);
    }
    sender.fed(now, polled);
}
