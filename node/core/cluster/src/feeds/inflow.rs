//! The receiving end of a feed inside a region. `outflow` is the other end.

use clock::{Now, Origin, Time};
use node_protocol::slot::SlotRange;
use node_store::{Intake, Seen, SeenTable, Store};

use super::{Drops, FeedHost};
use crate::{Assignment, Epoch, NodeId, Purpose, ShardIncarnation};

/// The receiving end. It exists for as long as its connection.
#[derive(Debug)]
pub struct Inflow {
    /// Why this node is fed.
    pub purpose: Purpose,
    /// Applies the items.
    pub intake: Intake,
    from: NodeId,
    /// The incarnation of the primary, if this node is a replica.
    incarnation: Option<ShardIncarnation>,
    /// The epoch of the sender's map, from its greeting until it is told what is needed.
    waiting: Option<Epoch>,
    /// The number of the feed from a primary or from the giver of slots, once it has begun.
    feed: Option<u64>,
    /// How many drops had begun when this node told another one of its shard what it needs.
    drops: Option<u64>,
    /// The frontier that the giver of slots has last reported.
    frontier: Time,
}

/// What a node needs of a feed.
#[derive(Debug)]
pub enum Need {
    /// Everything that it has not seen: it never had a full copy.
    Clone(SeenTable),
    /// What has happened since.
    Resume(SeenTable),
    /// Nothing, since it has taken these slots already. The connection ends.
    Nothing,
}

/// A full copy that a replica did not have before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullCopy {
    /// Of an ordinary incarnation.
    Plain,
    /// Of an incarnation that began by restamping. This many records from the future were dropped.
    Restamped(usize),
}

impl Inflow {
    /// Accepts a connection, if a node with this assignment expects it.
    pub fn accept(assignment: &Assignment, from: NodeId, purpose: Purpose) -> Option<Self> {
        let incarnation =
            if let Assignment::Replica { incarnation, .. } = assignment { Some(*incarnation) } else { None };
        let intake = assignment.expects(from, &purpose).then(|| purpose.intake(assignment))?;
        Some(Self { purpose, intake, from, incarnation, waiting: None, feed: None, drops: None, frontier: Time::ZERO })
    }

    /// Handles the greeting of a sender that has carried out the map of `epoch`. Returns whether it is accepted. If
    /// not, one of the two nodes does not know the latest map yet.
    pub fn handle_greeting(&mut self, sender: Origin, epoch: Epoch) -> bool {
        self.waiting = self.incarnation.is_none_or(|incarnation| incarnation.origin == sender).then_some(epoch);
        self.waiting.is_some()
    }

    /// Returns whether a waiting sender can be told what is needed. A replica first returns its records, and carries
    /// out the map of its primary.
    pub fn is_due(&self, drops: Drops, host: &mut impl FeedHost) -> bool {
        let is_level = drops.carried() >= self.waiting && !self.is_ended_by(drops);
        self.waiting.is_some()
            && match self.purpose {
                Purpose::Follow => is_level && host.progress().may_be_fed(),
                Purpose::Return => drops.carried().is_some(),
                Purpose::Move(_) => true,
            }
    }

    /// Returns what to tell the sender, once that is due.
    pub fn poll_need(&mut self, store: &Store, drops: Drops, now: Now, mut host: impl FeedHost) -> Option<Need> {
        if !self.is_due(drops, &mut host) {
            return None;
        }
        self.waiting = None;
        if let Purpose::Move(moving) = &self.purpose {
            self.feed = host.transfers().begin_feed(self.from, moving.since, &moving.slots);
            if self.feed.is_none() {
                return Some(Need::Nothing);
            }
            // Removes what an earlier attempt, or an earlier stay of the slots, has left.
            store.clear_slots(&moving.slots);
            return Some(Need::Clone(SeenTable::new(SlotRange::ALL)));
        }
        self.drops = Some(drops.begun);
        self.feed = (self.purpose == Purpose::Follow).then(|| host.progress().begin_feed());
        let progress = host.progress().clone();
        if let Some(incarnation) = self.incarnation.filter(|_| progress.is_outdated()) {
            store.follow_restamped(incarnation.restamping());
            self.intake = Intake::of_restamped(incarnation.restamping());
        }
        let mut seen =
            if self.purpose == Purpose::Return { store.seen_table_at_home(now) } else { store.seen_table(now) };
        progress.unsure().iter().for_each(|slot| seen.clear(slot));
        if self.incarnation.is_some_and(|followed| progress.holding() != Some(followed.origin.incarnation())) {
            // A replica cannot ask for the values that it lacks, and a new primary may have them.
            (0..store.stripes()).for_each(|index| store.lock(index).lacking_slots().for_each(|slot| seen.clear(slot)));
        }
        Some(if progress.holding().is_none() { Need::Clone(seen) } else { Need::Resume(seen) })
    }

    /// Returns whether the connection has to end because this node has dropped slots.
    pub fn is_ended_by(&self, drops: Drops) -> bool {
        let is_late = self.purpose == Purpose::Follow && self.waiting.is_some_and(|epoch| drops.is_ahead_of(epoch));
        is_late || self.drops.is_some_and(|before| before != drops.begun)
    }

    /// Returns whether a later feed has begun. Late items of this one would undo those of the later one, or mark
    /// records as seen that it has cleared.
    pub fn is_replaced(&self, mut host: impl FeedHost) -> bool {
        self.feed.is_some_and(|feed| match &self.purpose {
            Purpose::Move(moving) => !host.transfers().brings(self.from, moving.since, feed),
            Purpose::Follow | Purpose::Return => !host.progress().is_fed_by(feed),
        })
    }

    /// Handles the [report](super::Outflow::report) in a batch.
    pub fn handle_report(&mut self, store: &Store, report: &Seen) {
        let frontier = report.iter().map(|(_, time)| time).max().unwrap_or_default();
        match (&self.purpose, self.incarnation) {
            (_, Some(incarnation)) => {
                let others = report.iter().map(|(of, _)| of.region()).filter(|of| *of != incarnation.origin.region());
                store.settings().set_newcomers_of_primary(others.fold(0, |all, of| all | 1 << of.number()));
                store.settings().set_frontier(report.at(incarnation.origin));
                store.settings().set_confirmed(report.listed(store.origin()).unwrap_or_default());
            }
            (Purpose::Move(moving), _) if frontier > self.frontier => {
                self.frontier = frontier;
                store.note_giver_frontier(&moving.slots, frontier);
            }
            _ => {}
        }
    }

    /// Handles a batch with a watermark: everything has arrived that existed when the feed began.
    pub fn handle_watermark(&mut self, store: &Store, mut host: impl FeedHost) -> Option<FullCopy> {
        if let (Purpose::Move(moving), Some(feed)) = (&self.purpose, self.feed) {
            host.transfers().finish_feed(self.from, moving.since, feed);
        }
        let incarnation = self.incarnation?.origin.incarnation();
        let dropped = self.intake.drop_replaced(store).unwrap_or_default();
        let mut progress = host.progress();
        let copy = if progress.is_outdated() { FullCopy::Restamped(dropped) } else { FullCopy::Plain };
        let is_new = progress.holding() != Some(incarnation);
        progress.record_full_copy(incarnation);
        is_new.then_some(copy)
    }
}
