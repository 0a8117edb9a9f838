//! The sending end of a feed inside a region. `inflow` is the other end.

use clock::{Now, Origin};
use node_protocol::slot::SlotSet;
use node_store::{Feed, FeedItem, Polled, Scope, Seen, SeenTable, Store};

use super::{Drops, FeedHost, Target};
use crate::{Epoch, Purpose, Settled};

/// The sending end. It outlives its connections.
#[derive(Debug)]
pub struct Outflow {
    /// The node that is fed.
    pub target: Target,
    /// The slots in which records were returned.
    returned: SlotSet,
    /// How many drops had begun when the connection did.
    drops: Option<u64>,
}

impl Outflow {
    /// Creates an end without a connection.
    pub const fn new(target: Target) -> Self {
        Self { target, returned: SlotSet::new(), drops: None }
    }

    /// Begins a connection, and returns the epoch for its greeting. Returns `None` during a drop: the other end must
    /// not learn of those slots.
    pub fn connect(&mut self, drops: Drops) -> Option<Epoch> {
        self.drops = Some(drops.begun);
        drops.carried()
    }

    /// Returns whether the connection has to end because this node has dropped slots.
    pub fn is_ended_by(&self, drops: Drops) -> bool {
        self.target.purpose == Purpose::Follow && self.drops.is_some_and(|before| before != drops.begun)
    }

    /// Creates the feed to `consumer`, which has `seen` this much. `is_clone` says that it never had a full copy.
    ///
    /// Every feed includes records of ended origins that have arrived here. Those are the records that a replica
    /// returns. It cannot return fills, since its primary may have had a delete of their keys meanwhile.
    pub fn begin_feed(&mut self, store: &Store, consumer: Origin, is_clone: bool, mut seen: SeenTable) -> Feed {
        match &self.target.purpose {
            Purpose::Move(moving) => Feed::of_slots(store, moving.slots.clone()),
            Purpose::Follow if is_clone => Feed::clone_rest(store, Scope::Everything, consumer, seen),
            Purpose::Follow => Feed::resume(store, Scope::Everything, consumer, seen),
            Purpose::Return => {
                store.distrust_base(&mut seen);
                self.returned.add(&store.drop_unseen_fills(&seen));
                Feed::resume(store, Scope::Region(store.origin().region()), consumer, seen)
            }
        }
    }

    /// Returns what batches report: the frontier, which a replica takes from its primary.
    pub fn report(store: &Store) -> Seen {
        [(store.origin(), store.settings().frontier())].into_iter().collect()
    }

    /// Fills a batch of about `room` bytes. If that drains the feed, also returns what the other end has once it has
    /// acknowledged the batch.
    pub fn fill(
        &mut self,
        feed: &mut Feed,
        store: &Store,
        now: Now,
        room: usize,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> (Polled, Option<Settled>) {
        let (own, returns, mut watermark) = (store.origin(), self.target.purpose == Purpose::Return, None);
        let polled = feed.poll(store, now, room, |item| {
            match item {
                FeedItem::Watermark { origin, time } if *origin == own => watermark = Some(*time),
                FeedItem::Record { slot, .. } | FeedItem::Part { slot, .. } | FeedItem::Piece { slot, .. }
                    if returns =>
                {
                    _ = self.returned.insert(*slot)
                }
                _ => {}
            }
            emit(item)
        });
        if returns && polled == Polled::Drained {
            store.resend_if_promoted(&self.returned, now.wall);
        }
        let settled = |until| Settled { until, offset: feed.position(), as_of: now.monotonic };
        (polled, watermark.filter(|_| polled == Polled::Drained).map(settled))
    }

    /// Ends a feed whose returned records are acknowledged, so that this replica may be fed. Returns the number of
    /// their slots.
    pub fn finish_return(self, mut host: impl FeedHost) -> usize {
        host.progress().record_returned(&self.returned);
        self.returned.len()
    }
}
