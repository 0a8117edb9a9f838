//! The sending end of a feed inside a region. `inflow` is the other end.
//!
//! A feed that starts again continues from what the other end has seen. A primary that gets records back says too
//! little [on purpose](Store::seen_table_at_home), so this end remembers which of those slots are done.

use std::collections::VecDeque;

use clock::{Incarnation, Now, Origin, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};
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
    /// What the scans of a return have told the primary, as far as it has acknowledged them.
    acknowledged: SeenTable,
    /// The same for the other scans of this connection, each with its batch once that was sent.
    scans: VecDeque<(Option<u64>, Slot, Seen)>,
    /// How many drops had begun when the connection did.
    drops: Option<u64>,
    /// The other regions at the last [look](Self::poll_news), with one bit for each id.
    peers: u64,
}

impl Outflow {
    /// Creates an end without a connection.
    pub fn new(target: Target) -> Self {
        let acknowledged = SeenTable::new(SlotRange::ALL);
        Self { target, returned: SlotSet::new(), acknowledged, scans: VecDeque::new(), drops: None, peers: 0 }
    }

    /// Begins a connection, and returns the epoch for its greeting. Returns `None` during a drop: the other end must
    /// not learn of those slots.
    pub fn connect(&mut self, drops: Drops) -> Option<Epoch> {
        self.drops = Some(drops.begun);
        self.scans.clear();
        drops.carried()
    }

    /// Returns whether the connection has to end because this node has dropped slots.
    pub fn is_ended_by(&self, drops: Drops) -> bool {
        self.target.purpose == Purpose::Follow && self.drops.is_some_and(|before| before != drops.begun)
    }

    /// Creates the feed to `consumer`, which has `seen` this much. `is_clone` says that it never had a full copy.
    ///
    /// A replica cannot return fills, since its primary may have had a delete of their keys meanwhile.
    pub fn begin_feed(
        &mut self,
        store: &Store,
        consumer: Origin,
        (is_clone, mut seen): (bool, SeenTable),
        mut host: impl FeedHost,
    ) -> Feed {
        match &self.target.purpose {
            Purpose::Move(moving) => Feed::of_slots(store, moving.slots.clone()),
            Purpose::Follow if is_clone => Feed::clone_rest(store, Scope::Everything, consumer, seen),
            Purpose::Follow => Feed::resume(store, Scope::Everything, consumer, seen),
            Purpose::Return => {
                store.distrust_base(&mut seen);
                // The next primary may have them, and this feed may never finish.
                let mut unsure = store.drop_unseen_fills(consumer, &seen);
                unsure.add(&store.slots_with_unseen_regains(consumer, &seen));
                host.progress().record_unsure(&unsure);
                store.distrust_other_regions(consumer, &mut seen);
                seen.join_table(&self.acknowledged);
                Feed::of_returned(store, consumer, seen)
            }
        }
    }

    /// Returns what batches report: the frontier, in the name of this node's origin. For a new owner it also holds for
    /// the slots that have just moved here, and for a replica for those that are about to leave. A replica also gets the
    /// time of the [confirmed](node_store::Settings::confirmed) writes, in the name of its own, and the names of the
    /// [newcomers](Store::newcomers).
    pub fn report(&self, store: &Store) -> Seen {
        let (own, settings) = (store.origin(), store.settings());
        let confirmed = (Origin::new(own.region(), Incarnation::UNBORN), settings.confirmed());
        let newcomers =
            || store.newcomers().map(|region| (Origin::new(region, Incarnation::UNBORN), Time::ZERO.next()));
        let of_replica = (self.target.purpose == Purpose::Follow).then(|| newcomers().chain([confirmed]));
        let is_move = matches!(self.target.purpose, Purpose::Move(_));
        [(own, if is_move { store.frontier_of_owned() } else { store.frontier_of_replicas() })]
            .into_iter()
            .chain(of_replica.into_iter().flatten().filter(|(_, time)| *time > Time::ZERO))
            .collect()
    }

    /// Returns a report that cannot wait for its turn, since the regions have changed. Call it after each
    /// [fill](Self::fill): a replica has to learn of a newcomer with the first batch that has one of its records.
    pub fn poll_news(&mut self, store: &Store) -> Option<Seen> {
        let peers = store.settings().peers();
        (std::mem::replace(&mut self.peers, peers) != peers).then(|| self.report(store))
    }

    /// Fills a batch of about `room` bytes. If that drains the feed, also returns what the other end has once it has
    /// acknowledged the batch.
    ///
    /// A new watermark costs both ends a visit to every stripe. So if the caller `is_between_watermarks`, and will soon
    /// fill another batch, a replica gets the last one again after its records.
    pub fn fill(
        &mut self,
        feed: &mut Feed,
        store: &Store,
        now: Now,
        room: usize,
        is_between_watermarks: bool,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> (Polled, Option<Settled>) {
        if is_between_watermarks
            && self.target.purpose == Purpose::Follow
            && !feed.is_quiet(store)
            && let polled @ (Polled::More | Polled::Drained) = feed.poll_records(store, now, room, &mut emit)
        {
            return (polled, None);
        }
        let (own, returns, mut watermark) = (store.origin(), self.target.purpose == Purpose::Return, None);
        if returns {
            // Every item has to pass here.
            feed.set_sections(None);
        }
        let polled = feed.poll(store, now, room, |item| {
            match item {
                FeedItem::Watermark { origin, time } if *origin == own => watermark = Some(*time),
                FeedItem::Record { slot, .. } | FeedItem::Part { slot, .. } | FeedItem::Piece { slot, .. }
                    if returns =>
                {
                    _ = self.returned.insert(*slot)
                }
                FeedItem::SlotEnd { slot, seen, .. } if returns => self.scans.push_back((None, *slot, seen.clone())),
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

    /// Notes that all filled items have left, in batches up to this number.
    pub fn handle_sent(&mut self, batch: u64) {
        let unsent = self.scans.iter_mut().rev().take_while(|(sent, ..)| sent.is_none());
        unsent.for_each(|(sent, ..)| *sent = Some(batch));
    }

    /// Notes that the other end has applied all batches up to this number.
    pub fn handle_acknowledged(&mut self, batch: u64) {
        while let Some((_, slot, seen)) = self.scans.pop_front_if(|(sent, ..)| sent.is_some_and(|sent| sent <= batch)) {
            self.acknowledged.join(slot, &seen);
        }
    }

    /// Ends a feed whose returned records are acknowledged, so that this replica may be fed. Returns the number of
    /// their slots.
    pub fn finish_return(self, mut host: impl FeedHost) -> usize {
        host.progress().record_returned(&self.returned);
        self.returned.len()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{Incarnation, Now, Origin, RegionId, Time};
    use node_protocol::slot::{SLOTS, SlotRange, SlotSet};
    use node_store::{FeedItem, SeenTable, Store, StoreOptions};

    use super::{Drops, Outflow, Target};
    use crate::{Assignment, Epoch, Id, NodeId, Progress, Purpose, Run, ShardIncarnation, Transfers, feeds::Inflow};

    #[test]
    fn replica_is_told_of_confirmed_writes_and_of_newcomers() {
        let (node, start) = (NodeId(Id::from_bytes([1; Id::BYTES])), Time::from_unix_ms(1_800_000_000_000));
        let incarnation = ShardIncarnation::of_lone_node(RegionId::MIN, clock::State::FIRST, start);
        let options = StoreOptions {
            origin: incarnation.origin,
            start,
            peers: vec![],
            stripes: 1,
            log_records: 16,
            hash_seed: 1,
        };
        let (primary, replica) = (Store::new(&options), Store::new(&options));
        replica.follow(incarnation.origin, start);
        let mut outflow = Outflow::new(Target { purpose: Purpose::Follow, node, address: "replica".into() });
        let assignment = Assignment::Replica { incarnation, primary: node, address: "primary".into() };
        let mut inflow = Inflow::accept(&assignment, node, Purpose::Follow).unwrap();
        primary.settings().set_frontier(start);
        for confirmed in [start.after(Duration::from_secs(9)), Time::ZERO] {
            primary.settings().set_confirmed(confirmed);
            inflow.handle_report(&replica, &outflow.report(&primary));
            assert_eq!((replica.settings().frontier(), replica.settings().confirmed()), (start, confirmed));
        }
        let new = RegionId::new(2).unwrap();
        assert_eq!(outflow.poll_news(&primary), None);
        primary.set_peers(&[(new, None)], start);
        let news = outflow.poll_news(&primary).unwrap();
        assert!(news.listed(Origin::new(new, Incarnation::UNBORN)).is_some());
        assert_eq!(outflow.poll_news(&primary), None);
    }

    #[test]
    fn feed_of_a_primary_replaces_its_earlier_one() {
        let now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::ZERO };
        let (node, incarnation) = (
            NodeId(Id::from_bytes([1; Id::BYTES])),
            ShardIncarnation::of_lone_node(RegionId::MIN, clock::State::FIRST, now.wall),
        );
        let origin = incarnation.origin;
        let store = Store::new(&StoreOptions {
            origin,
            start: now.wall,
            peers: vec![],
            stripes: 1,
            log_records: 16,
            hash_seed: 1,
        });
        let assignment = Assignment::Replica { incarnation, primary: node, address: "primary".into() };
        let (mut progress, mut transfers) = (Progress::default(), Transfers::new(node, Run(1)));
        progress.record_returned(&SlotSet::new());
        let inflows = [(); 2].map(|()| {
            let mut inflow = Inflow::accept(&assignment, node, Purpose::Follow).unwrap();
            assert!(inflow.handle_greeting(origin, Epoch::default()));
            assert!(inflow.poll_need(&store, Drops::default(), now, (&mut progress, &mut transfers)).is_some());
            inflow
        });
        assert_eq!(inflows.map(|inflow| inflow.is_replaced((&mut progress, &mut transfers))), [true, false]);
    }

    #[test]
    fn return_that_starts_again_skips_the_acknowledged_slots() {
        let now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::ZERO };
        let [origin, heir] = [1, 2].map(|number| Origin::new(RegionId::MIN, Incarnation::new(number)));
        let options =
            StoreOptions { origin, start: now.wall, peers: Vec::new(), stripes: 1, log_records: 16, hash_seed: 1 };
        let store = Store::new(&options);
        store.follow(heir, now.wall);
        let node = NodeId(Id::from_bytes([1; Id::BYTES]));
        let mut outflow = Outflow::new(Target { purpose: Purpose::Return, node, address: "heir".into() });
        let begin = |outflow: &mut Outflow| {
            outflow.connect(Drops::default());
            let host = (&mut Progress::default(), &mut Transfers::new(node, Run(1)));
            outflow.begin_feed(&store, heir, (false, SeenTable::new(SlotRange::ALL)), host)
        };
        let mut feed = begin(&mut outflow);
        assert_eq!(feed.slots_waiting(), usize::from(SLOTS));
        let scanned = [1, 2].map(|batch| {
            let mut slots = 0;
            outflow.fill(&mut feed, &store, now, 100, false, |item| {
                slots += usize::from(matches!(item, FeedItem::SlotEnd { .. }));
                1
            });
            outflow.handle_sent(batch);
            slots
        });
        outflow.handle_acknowledged(1);
        assert!(scanned[0] > 0 && scanned[1] > 0, "{scanned:?}");
        assert_eq!(begin(&mut outflow).slots_waiting(), usize::from(SLOTS) - scanned[0]);
    }
}
