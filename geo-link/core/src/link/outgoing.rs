//! The end of a stream at the store whose writes it carries to another region: what links add to a
//! [`Source`](crate::stream::Source). The counterpart of `incoming`.

use clock::{Now, Origin, RegionId, Time};
use node_store::{Feed, FeedItem, Polled, Scope, Store};

use crate::{
    link::admission::answered,
    stream::{Sender, SenderEvent, Vouched, Want},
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
///
/// `on_clock` is [`Links::on_clock`](super::Links::on_clock). It dates the watermarks of relayed regions.
pub fn fill(feed: &mut Feed, sender: &mut Sender, store: &Store, now: Now, on_clock: impl Fn(Origin, Time) -> Time) {
    if feed.lacks_slots(store) || !feed.relay(store, sender.deaf()) {
        sender.ask();
    }
    sender.prepare(feed, store, now);
    let (room, position) = (sender.room(), feed.position());
    let (is_heartbeat_due, is_busy, mut relayed) = (sender.is_heartbeat_due(now), sender.is_busy(), Vec::new());
    let push = |item: &FeedItem<'_>| {
        if let FeedItem::Watermark { origin, time } = *item
            && origin.region() != store.origin().region()
        {
            relayed.push((origin, time));
        }
        sender.push(item)
    };
    let polled = if is_heartbeat_due {
        feed.poll(store, now, room, push)
    } else if is_busy {
        feed.poll_records(store, now, room, push)
    } else {
        feed.poll_news(store, now, room, push)
    };
    for (origin, until) in relayed {
        sender.add_date(origin, Vouched { until, sent: on_clock(origin, until) });
    }
    // A relayed watermark waits for two heartbeats, so these stay short.
    if feed.position() != position || polled == Polled::More || !feed.relayed().is_empty() {
        sender.note_change(now);
    }
    sender.fed(now, polled);
}
