//! The end of a stream at the store that applies its records: everything around the [`Receiver`] except the connection.
//!
//! The shell passes on the receiver's events and the items of batches. This module applies them to the store and to the
//! state that all streams share ([`Links`]).
//!
//! # Slots
//! In a cluster a stream covers the slots that this node owned when it welcomed the sender, limited to those that the
//! splitting gateway sends here. Statements about a slot are valid only if its records arrived here as well. So when
//! slots have moved ([`owned_slots_changed`](Incoming::owned_slots_changed)), nothing more is applied; the stream ends,
//! and a new one begins. The gateway may not know of the move yet, so the welcome leaves out the slots that it sends
//! here in vain.
//!
//! # A full store
//! A store that may evict nothing [passes over additions](Intake::is_behind). Once it has room, and the sender has sent
//! everything else, it welcomes the sender again.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use clock::Now;
use node_protocol::slot::SlotSet;
use node_store::{Asker, Claim, FeedItem, HeapFull, Intake, Matrix, OutcomeCounts, Store};
use serde::Serialize;

use crate::{
    limits::ADDITIONS_RETRY,
    link::{LinkId, Links, Wish, check_own, entitlement::of_known_regions},
    stream::{Applied, Lack, Malformed, Receiver, ReceiverEvent, Section, StreamEnd},
};

/// The receiving end of a stream; see the module documentation.
#[derive(Debug, Default)]
pub struct Incoming {
    /// The slots that the gateway sends here; `None` means all.
    slots: Option<SlotSet>,
    /// The slots that this node owned when it welcomed the sender; `None` means all.
    owned: Option<Arc<SlotSet>>,
    intake: Intake,
    /// Asks for lacking values, once the sender has sent everything else since the last welcome.
    asker: Option<Asker>,
    has_caught_up: bool,
    /// When the sender was last welcomed, in monotonic time.
    welcomed: Duration,
    /// Whether additions were passed over before that, and have not all arrived since.
    was_behind: bool,
    /// The outcomes that [`take_tally`](Self::take_tally) has returned since the last welcome.
    counted: OutcomeCounts,
    /// The admitted stream.
    admitted: Option<Accepted>,
    /// When a row was last sent, in monotonic time.
    rowed: Option<Duration>,
    scanned: CloneProgress,
}

#[derive(Debug)]
struct Accepted {
    id: LinkId,
    wish: Wish,
    /// The slots for which the sender speaks.
    slots: Arc<SlotSet>,
}

/// The progress of a clone, or of any other transfer of missing slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct CloneProgress {
    /// Finished slots.
    pub slots: usize,
    /// All slots to transfer.
    pub of: usize,
}

impl Incoming {
    /// Creates the end of a new connection for these slots; `None` means all.
    pub fn new(slots: Option<SlotSet>) -> Self {
        Self { slots, ..Self::default() }
    }

    /// Returns the id of the stream, once it was admitted.
    pub fn id(&self) -> Option<LinkId> {
        self.admitted.as_ref().map(|admitted| admitted.id)
    }

    /// Returns what is wanted of the sender, once it was admitted.
    pub fn wish(&self) -> Option<Wish> {
        self.admitted.as_ref().map(|admitted| admitted.wish)
    }

    /// Returns whether the sender was told to wait.
    pub fn waits(&self) -> bool {
        self.wish() == Some(Wish::Later)
    }

    /// Returns whether the sender has other rules about what leaves a region than this node.
    pub fn prefixes_differ(&self, store: &Store) -> bool {
        self.intake.prefixes_differ(store)
    }

    /// Returns whether additions of the sender wait because the store is full.
    pub fn is_full(&self) -> bool {
        self.was_behind || self.intake.is_behind()
    }

    /// Returns the progress since the last welcome.
    pub const fn scanned(&self) -> CloneProgress {
        self.scanned
    }

    /// Returns how many records were applied, stale and refused since the last call.
    pub fn take_tally(&mut self) -> OutcomeCounts {
        let (now, before) = (self.intake.tally(), std::mem::replace(&mut self.counted, self.intake.tally()));
        OutcomeCounts {
            applied: now.applied - before.applied,
            stale: now.stale - before.stale,
            refused: now.refused - before.refused,
        }
    }

    /// Notes that the stream was admitted with this id and wish; its sender speaks for `slots`.
    pub fn admitted(
        &mut self,
        receiver: &mut Receiver,
        store: &Store,
        (id, wish): (LinkId, Wish),
        slots: &Arc<SlotSet>,
        now: Now,
    ) {
        self.admitted = Some(Accepted { id, wish, slots: slots.clone() });
        self.welcome(receiver, store, now);
    }

    /// Applies the effects of a receiver event on the store and on `links`. The shell decides which senders to admit
    /// and what to report to the operator.
    pub fn handle_event<E>(
        &mut self,
        event: &ReceiverEvent,
        receiver: &mut Receiver,
        store: &Store,
        links: &mut Links<E>,
        now: Now,
    ) {
        match event {
            ReceiverEvent::Asked => {
                if let Some(admitted) = &mut self.admitted {
                    admitted.wish = links.wish(store, admitted.id);
                    self.welcome(receiver, store, now);
                }
            }
            ReceiverEvent::Reported { origin, row } => store.update_matrix(|matrix| {
                // A row that has overtaken its claim says nothing about the slots that the sender has given away.
                if matrix.claimed(*origin).is_none_or(|slots| row.is_about(slots)) {
                    matrix.report(*origin, &row.seen);
                    matrix.report_replicated(*origin, row.replicated);
                }
            }),
            ReceiverEvent::Held(_) => self.note_held(links, true),
            ReceiverEvent::Resumed => self.note_held(links, false),
            ReceiverEvent::Greeted(_)
            | ReceiverEvent::Audited(_)
            | ReceiverEvent::Refused(_)
            | ReceiverEvent::Ended(_) => {}
        }
    }

    fn note_held<E>(&self, links: &mut Links<E>, is_held: bool) {
        if let Some(id) = self.id() {
            links.held(id, is_held);
        }
    }

    /// Tells a waiting sender what is wanted of it, if that has changed. Returns the new wish.
    pub fn poll_wish<E>(
        &mut self,
        receiver: &mut Receiver,
        store: &Store,
        links: &mut Links<E>,
        now: Now,
    ) -> Option<Wish> {
        let admitted = self.admitted.as_mut().filter(|admitted| admitted.wish == Wish::Later)?;
        let wish = links.poll_wish(store, admitted.id, now)?;
        admitted.wish = wish;
        self.welcome(receiver, store, now);
        Some(wish)
    }

    /// Welcomes the sender, for the slots that this node owns at this moment.
    fn welcome(&mut self, receiver: &mut Receiver, store: &Store, now: Now) {
        if self.slots.is_some() {
            receiver.note_gateway();
        }
        let Some(admitted) = &self.admitted else { return };
        (self.owned, self.asker, self.has_caught_up) = (store.owned(), None, false);
        (self.welcomed, self.was_behind) = (now.monotonic, self.is_full());
        let about = self.about();
        let speaks = &admitted.slots;
        let of = about.as_ref().map_or(speaks.len(), |about| about.intersection(speaks).len());
        self.scanned = CloneProgress { slots: 0, of };
        let mut foreign = self.slots.clone().unwrap_or_default();
        foreign.subtract(about.as_ref().unwrap_or(&SlotSet::new()));
        (self.intake, self.counted) =
            (Intake::of_region(about).sent_by(admitted.id.region()), OutcomeCounts::default());
        receiver.welcome(now, admitted.wish.want(store, now).without(&foreign, admitted.id.origin));
    }

    /// Returns the slots that the last welcome covers; `None` means all.
    pub fn about(&self) -> Option<SlotSet> {
        match (&self.owned, &self.slots) {
            (Some(owned), Some(slots)) => Some(owned.intersection(slots)),
            (owned, slots) => owned.as_deref().or(slots.as_ref()).cloned(),
        }
    }

    /// Returns whether slots have moved to or from this node since the last welcome.
    pub fn owned_slots_changed(&self, store: &Store) -> bool {
        let owned = store.owned();
        self.admitted.is_some() && owned.as_ref().map(Arc::as_ptr) != self.owned.as_ref().map(Arc::as_ptr)
    }

    /// Checks an item of a batch. Returns it without statements about regions that `matrix` does not know.
    ///
    /// # Errors
    /// [`Malformed`] if the sender may not make that statement. The caller must close the connection.
    pub fn vet<'i>(
        &self,
        receiver: &mut Receiver,
        store: &Store,
        matrix: &Matrix,
        item: FeedItem<'i>,
    ) -> Result<FeedItem<'i>, Malformed> {
        receiver.check(&item)?;
        entitled(store, matrix, item)
    }

    /// Vets and applies sections.
    ///
    /// # Errors
    /// As for [`vet`](Self::vet) and [`take_change`](Self::take_change).
    pub fn take_sections(
        &mut self,
        receiver: &mut Receiver,
        store: &Store,
        sections: &[Section],
        now: Now,
    ) -> Result<(), StreamEnd> {
        if self.admitted.is_none() {
            return Ok(());
        }
        let (matrix, scanned) = (store.matrix(), AtomicUsize::new(self.scanned.slots));
        let taken = receiver.take_sections(sections, &mut self.intake, store, now, &|item| {
            if matches!(item, FeedItem::SlotEnd { .. }) {
                scanned.fetch_add(1, Relaxed);
            }
            entitled(store, &matrix, item)
        });
        self.scanned.slots = scanned.into_inner().min(self.scanned.of);
        taken
    }

    /// Applies a change whose items were [vetted](Self::vet). If it says for which slots the sender speaks, returns
    /// that claim; the shell passes it to [`Links::claimed`].
    ///
    /// # Errors
    /// [`HeapFull`] if the store has no memory left for it. The caller must close the connection.
    pub fn take_change(
        &mut self,
        receiver: &Receiver,
        store: &Store,
        items: &[FeedItem<'_>],
        now: Now,
    ) -> Result<Option<Claim>, HeapFull> {
        self.intake.take_change(store, items, receiver.sender_seen(), now)?;
        for item in items {
            match item {
                FeedItem::SlotEnd { .. } => self.scanned.slots = (self.scanned.slots + 1).min(self.scanned.of),
                FeedItem::Speaks { origin, epoch, slots } if self.id().is_some_and(|id| id.origin == *origin) => {
                    return Ok(Some(Claim { epoch: *epoch, slots: slots.clone() }));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    /// As [`take_change`](Self::take_change), for a single item.
    ///
    /// # Errors
    /// As for [`take_change`](Self::take_change).
    pub fn take(
        &mut self,
        receiver: &Receiver,
        store: &Store,
        item: &FeedItem<'_>,
        now: Now,
    ) -> Result<Option<Claim>, HeapFull> {
        self.take_change(receiver, store, std::slice::from_ref(item), now)
    }

    /// Notes that all items of a batch were applied.
    pub fn applied<E>(&mut self, applied: &Applied, store: &Store, links: &mut Links<E>) {
        applied.relayed.iter().for_each(|&(origin, vouched)| links.vouched(origin, vouched));
        if let Some(id) = self.id().filter(|_| applied.has_watermark) {
            (self.has_caught_up, self.was_behind) = (true, false);
            applied.vouched.into_iter().for_each(|vouched| links.vouched(id.origin, vouched));
            links.watermark(store, id);
        }
    }

    /// At each heartbeat, tells the sender what was seen here, which regions are not heard and which values are
    /// lacking, and records when the sender was last heard. Asks for the additions that wait, if there is room.
    pub fn tell_row<E>(&mut self, receiver: &mut Receiver, store: &Store, links: &mut Links<E>, now: Now) {
        let Some(id) = self.id().filter(|_| self.rowed.is_none_or(|at| now.monotonic >= at + links.heartbeat())) else {
            return;
        };
        self.rowed = Some(now.monotonic);
        receiver.set_row(links.row(store, now).seen);
        links.hear(id.region(), receiver.heard(now));
        receiver.set_deaf(links.deaf(now));
        let may_retry = self.has_caught_up && now.monotonic >= self.welcomed + ADDITIONS_RETRY;
        if self.intake.is_behind() && may_retry && store.has_room_for_additions() {
            self.welcome(receiver, store, now);
        }
        let takes_answers = self.has_caught_up && !self.intake.is_behind() && receiver.takes_lacks();
        if let Some(slots) = store.matrix().spoken_for(id.origin).filter(|_| takes_answers) {
            let is_about = |slot| slots.contains(slot) && self.owned.as_ref().is_none_or(|owned| owned.contains(slot));
            let asker = self.asker.get_or_insert(Asker::new(now.wall));
            receiver.ask_for(&Lack(asker.poll(store, id.region(), is_about, now.wall)));
        }
    }

    /// Returns when a waiting sender may be told what is wanted of it if nothing happens before, in monotonic time.
    pub fn poll_timeout<E>(&self, links: &Links<E>) -> Option<Duration> {
        links.wish_timeout().filter(|_| self.waits())
    }
}

/// Returns what counts of an item from another region.
#[inline]
fn entitled<'i>(store: &Store, matrix: &Matrix, item: FeedItem<'i>) -> Result<FeedItem<'i>, Malformed> {
    check_own(store.origin(), &item, |slot| store.promised_in(slot))?;
    Ok(of_known_regions(item, |region| matrix.knows(region)))
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
    use node_protocol::slot::{Slot, SlotRange, SlotSet};
    use node_store::{Claim, Feed, FeedItem, Flush, Intake, Scope, Seen, Store, StoreOptions};

    use super::{CloneProgress, Incoming};
    use crate::{
        link::{LinkId, Links, RefillOptions, Wish},
        stream::{Inbox, Malformed, Receiver, ReceiverEvent, ReceiverOptions, SeenRow, Welcome},
    };

    const NOW: Now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::from_secs(1) };

    fn origin(id: u8) -> Origin {
        Origin::new(RegionId::new(id).unwrap(), Incarnation::FIRST)
    }

    /// Creates a node of region 1, with region 2 as its peer, that owns the slots of two keys.
    fn store() -> Store {
        let (origin, peers) = (origin(1), vec![RegionId::new(2).unwrap()]);
        let options = StoreOptions { origin, start: Time::ZERO, peers, stripes: 1, log_records: 16, hash_seed: 1 };
        let store = Store::new(&options);
        store.set_owned(slots(&["a", "b"]), 1);
        store
    }

    fn slots(keys: &[&str]) -> SlotSet {
        keys.iter().map(|key| Slot::of(key.as_bytes())).collect()
    }

    /// Creates a stream for the slots of two keys, whose sender speaks for all slots.
    fn stream(store: &Store) -> (Incoming, Receiver) {
        let mut stream = Incoming::new(Some(slots(&["b", "c"])));
        let mut receiver = Receiver::new(ReceiverOptions::new(store.origin(), Time::ZERO), NOW);
        let id = LinkId { origin: origin(2), epoch: 1 };
        stream.admitted(&mut receiver, store, (id, Wish::Resume), &Arc::new(SlotSet::all()), NOW);
        (stream, receiver)
    }

    fn end_of(key: &str) -> FeedItem<'static> {
        FeedItem::SlotEnd { slot: Slot::of(key.as_bytes()), floor: None, seen: Seen::new() }
    }

    #[test]
    fn replicas_also_apply_flushes_of_a_region_that_is_not_known_yet() {
        for connects_anew in [false, true] {
            let (source, primary, replica) = (a_node(2, &[1, 3]), a_node(1, &[2]), a_node(1, &[2]));
            replica.follow(primary.origin(), Time::ZERO);
            let intake = || Intake::of_slots(slots(&["b"]));
            let mut there = feed(&source, &primary);
            let mut follow = (feed(&primary, &replica), intake());
            write(&source, 10);
            flow(&mut there, &source, &primary);
            take_all(&mut follow, &primary, &replica);
            assert!(holds(&primary) && holds(&replica));
            // For the flushing region, the replica has seen everything up to a later time than that of the flush.
            let (mut flushed, slot) = (intake(), Slot::of(b"b"));
            let items = [
                FeedItem::Flush {
                    slots: SlotRange::ALL,
                    flush: Flush { database: None, stamp: Stamp { time: at_ms(20), origin: origin(3) } },
                },
                FeedItem::Watermark { origin: origin(3), time: at_ms(30) },
            ];
            items.iter().for_each(|item| flushed.take(&source, item, &Seen::new(), NOW).unwrap());
            take_all(&mut follow, &primary, &replica);
            // The log of the source has lost what was written to the slot since.
            overrun(&source, b"{b}new");
            let seen = primary.seen_table(NOW);
            assert_eq!(seen.at(slot, origin(3)), Time::ZERO);
            there = Feed::resume(&source, Scope::Region(origin(2).region()), primary.origin(), seen);
            flow(&mut there, &source, &primary);
            assert!(!holds(&primary), "the source has flushed the key");
            if connects_anew {
                overrun(&primary, b"c");
                follow = (feed(&primary, &replica), intake());
            }
            take_all(&mut follow, &primary, &replica);
            assert!(!holds(&replica), "connects anew: {connects_anew}");
        }
    }

    fn at_ms(ms: u64) -> Time {
        NOW.wall.before(Duration::from_secs(1)).after(Duration::from_millis(ms))
    }

    /// Creates a node of region `id`, with these peers, that owns all slots.
    fn a_node(id: u8, peers: &[u8]) -> Store {
        let peers = peers.iter().map(|peer| RegionId::new(*peer).unwrap()).collect();
        Store::new(&StoreOptions {
            origin: origin(id),
            start: Time::ZERO,
            peers,
            stripes: 1,
            log_records: 16,
            hash_seed: 1,
        })
    }

    /// Creates a feed to another region or to a replica.
    fn feed(from: &Store, to: &Store) -> Feed {
        let is_own = from.origin().region() == to.origin().region();
        let scope = if is_own { Scope::Everything } else { Scope::Region(from.origin().region()) };
        Feed::resume(from, scope, to.origin(), to.seen_table(NOW))
    }

    fn write(store: &Store, ms: u64) {
        store.lock(0).write(store.address(b"b"), b"b", b"old", None, at_ms(ms)).unwrap();
    }

    /// Writes more records than the log holds.
    fn overrun(store: &Store, key: &[u8]) {
        (0..20).for_each(|_| _ = store.lock(0).write(store.address(key), key, b"new", None, NOW.wall).unwrap());
    }

    fn holds(store: &Store) -> bool {
        store.lock(0).peek(store.address(b"b"), b"b", NOW.wall).is_some()
    }

    /// Sends everything that is due over a link.
    fn flow(feed: &mut Feed, from: &Store, to: &Store) {
        let mut receiver = Receiver::new(ReceiverOptions::new(to.origin(), Time::ZERO), NOW);
        let mut stream = Incoming::new(None);
        feed.poll(from, NOW, usize::MAX, |item| {
            let item = stream.vet(&mut receiver, to, &to.matrix(), item.clone()).unwrap();
            stream.take(&receiver, to, &item, NOW).unwrap();
            1
        });
    }

    /// Sends everything that is due to a replica.
    fn take_all((feed, intake): &mut (Feed, Intake), from: &Store, to: &Store) {
        feed.poll(from, NOW, usize::MAX, |item| {
            intake.take(to, item, &Seen::new(), NOW).unwrap();
            1
        });
    }

    #[test]
    fn covers_the_owned_slots_among_those_that_are_sent_here() {
        let store = store();
        let (mut stream, receiver) = stream(&store);
        assert_eq!(stream.about(), Some(slots(&["b"])));
        assert_eq!(stream.scanned(), CloneProgress { slots: 0, of: 1 });
        stream.take(&receiver, &store, &end_of("b"), NOW).unwrap();
        assert_eq!(stream.scanned(), CloneProgress { slots: 1, of: 1 });
    }

    #[test]
    fn welcome_tells_the_gateway_which_of_its_slots_are_not_owned() {
        let (mut receiver, mut inbox) = (stream(&store()).1, Inbox::new(1 << 20));
        receiver.poll_transmit(NOW, inbox.buffer());
        let want = Welcome::read(inbox.next_frame().unwrap().unwrap().1).unwrap().want;
        assert_eq!(["b", "c"].map(|key| want.covers(&slots(&[key]), origin(2))), [true, false]);
    }

    #[test]
    fn has_moved_after_the_owned_slots_changed() {
        let store = store();
        let (stream, _) = stream(&store);
        assert!(!stream.owned_slots_changed(&store));
        store.set_owned(slots(&["a"]), 2);
        assert!(stream.owned_slots_changed(&store));
        assert!(!Incoming::new(None).owned_slots_changed(&store), "the sender was not welcomed");
    }

    #[test]
    fn sender_can_claim_slots_only_for_itself() {
        let store = store();
        let (mut stream, receiver) = stream(&store);
        let mut claim_of = |origin| {
            let speaks = FeedItem::Speaks { origin, epoch: 7, slots: Arc::new(slots(&["b"])) };
            stream.take(&receiver, &store, &speaks, NOW).unwrap().map(|claim| (claim.epoch, claim.slots.len()))
        };
        assert_eq!((claim_of(origin(2)), claim_of(origin(3))), (Some((7, 1)), None));
    }

    #[test]
    fn report_counts_only_if_it_is_about_the_slots_that_its_sender_claims() {
        let store = store();
        let (mut stream, mut receiver) = stream(&store);
        let mut links = Links::<()>::new(&store, [origin(2).region()], RefillOptions::default(), NOW.monotonic, NOW);
        let claim = Claim { epoch: 1, slots: Arc::new(slots(&["b", "c"])) };
        store.update_matrix(|matrix| matrix.announce(origin(2), Time::ZERO, &claim));
        let seen: Seen = [(origin(1), NOW.wall)].into_iter().collect();
        for (about, counts) in [(slots(&["c"]), false), (slots(&["b", "c"]), true)] {
            let event = ReceiverEvent::Reported { origin: origin(2), row: SeenRow::new(seen.clone(), Some(&about)) };
            stream.handle_event(&event, &mut receiver, &store, &mut links, NOW);
            assert_eq!(store.matrix().reported(origin(2)) == Some(&seen), counts);
        }
    }

    #[test]
    fn stamp_in_own_name_that_was_never_issued_is_rejected() {
        let store = store();
        let (stream, mut receiver) = stream(&store);
        let floor = Stamp { time: NOW.wall.after(Duration::from_secs(3_600)), origin: store.origin() };
        let item = FeedItem::SlotEnd { slot: Slot::of(b"b"), floor: Some(floor), seen: Seen::new() };
        let vetted = stream.vet(&mut receiver, &store, &store.matrix(), item);
        assert_eq!(vetted, Err(Malformed::NeverIssued(floor)));
    }
}
