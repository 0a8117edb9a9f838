//! Refill: how a region that starts empty gets its data from the other regions.
//!
//! A region keeps its data in memory only, so it is empty after each start. If it asked every peer for everything, each
//! record would cross the ocean once per peer. Instead, *one* peer sends a clone while the others wait. After the
//! clone, `seen` contains everything that the cloned peer had seen, and the other peers send only what is missing.
//!
//! # Choosing the peer to clone
//! Complete peers are preferred to peers that are still being refilled or have evicted, and among those the nearest. A
//! greeting takes several round trips, so the first peer to greet is usually the nearest, and it is chosen without
//! waiting for others. If several are connected already, the shortest measured round trip decides.
//!
//! At a cold start no peer is complete, and all regions would wait for one another. So if there is no complete peer
//! once all peers have greeted, or after some patience, an incomplete one is chosen. That does no harm: the region then
//! has what that peer had *seen*, and the other peers send the rest.
//!
//! If the link of the clone fails, another peer is chosen, and nothing is lost: slots that were finished are in `seen`,
//! and the next peer sends only the rest. The same happens if the link is held because its region's clock is ahead,
//! since its records might not be applied for an hour. A held peer is cloned only if there is no other.
//!
//! A clone may lack values that only some regions may have. The other peers then [owe](super::owed) them.
//!
//! # Completeness
//! A region is *complete* when the clone is finished and every connected link has delivered a watermark since. It then
//! has all data that existed anywhere when it started, except data of regions that cannot be reached or are held. It
//! stays complete. A region serves clients from the start; while it is incomplete, some reads miss. Its status shows
//! this. A peer's primary that has just been replaced may deliver the watermark. The writes of its successor then follow
//! like any later ones.
//!
//! A promoted replica clones no region, so a single link vouches for nothing. It also waits for the streams that have
//! not connected yet, for some patience after the first greeting.
//!
//! # Clusters
//! Each primary refills its own slots. A link from a cluster consists of several streams, one from each primary, and
//! each of them sends a part of the clone. The clone is finished when the streams that have delivered a watermark cover
//! all wanted slots. If slots move within the cloned region in the meantime, their new owner sends them. If slots have
//! had no owner there for a while, such as after the loss of a shard, another region is cloned if it has all slots.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use clock::{Incarnation, Now, Origin, RegionId, Time};
use node_protocol::slot::SlotSet;
use node_store::Store;

use super::{LinkId, owed::Owed, precedence::Precedence};
use crate::stream::Want;

/// How a region refills.
#[derive(Clone, Copy, Debug)]
pub struct RefillOptions {
    /// How long to wait for a complete peer, or for all peers, after the first greeting.
    pub patience: Duration,
}

impl Default for RefillOptions {
    fn default() -> Self {
        Self { patience: Duration::from_secs(2) }
    }
}

/// What is wanted of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wish {
    /// Everything, except what an interrupted clone has brought already.
    Clone,
    /// Everything that was not seen, and all of the slots that are [owed](Store::owed).
    Again,
    /// Everything that was not seen yet.
    Resume,
    /// Nothing yet.
    Later,
}

impl Wish {
    /// Returns the message for the sender: this wish, with what the store has seen so far.
    pub(crate) fn want(self, store: &Store, now: Now) -> Want {
        match self {
            Self::Clone => Want::Clone(store.seen_table_of_others(now)),
            Self::Again => {
                let mut seen = store.seen_table_of_others(now);
                store.owed().iter().for_each(|slot| seen.clear(slot));
                Want::Clone(seen)
            }
            Self::Resume => Want::Resume(store.seen_table(now)),
            Self::Later => Want::Later,
        }
    }
}

/// The refill of one store.
#[derive(Clone, Debug)]
pub(crate) struct Refill {
    stage: Stage,
    /// Streams that are connected.
    streams: BTreeMap<Origin, LinkStream>,
    /// The number of other regions.
    peers: usize,
    /// The measured round trips to the other regions.
    distances: BTreeMap<RegionId, Duration>,
    options: RefillOptions,
    /// When the first peer greeted, in monotonic time.
    first_greeting: Option<Duration>,
    /// When a region was last chosen, in monotonic time.
    chosen: Duration,
    owed: Owed,
    precedence: Precedence,
    /// Whether streams that are not connected keep the store from being complete.
    awaits_all: bool,
    /// Whether some region has sent all that it had of the wanted slots.
    has_source: bool,
    /// Whether all streams have to wait, because the store is about to get data from elsewhere.
    pub(crate) is_withheld: bool,
    is_complete: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// No region is chosen, or the chosen one has disconnected.
    Empty,
    /// This region is being cloned.
    Cloning(RegionId),
    /// The clone is finished.
    Through,
}

#[derive(Clone, Debug)]
struct LinkStream {
    id: LinkId,
    /// The slots for which its origin speaks.
    slots: Arc<SlotSet>,
    is_complete: bool,
    wish: Wish,
    /// The owed slots of which its wish brings everything.
    brings: SlotSet,
    /// A watermark has arrived on it.
    is_settled: bool,
    /// It was told to send, and no watermark has arrived since.
    is_catching_up: bool,
    /// Its records lie too far ahead of the local clock to be applied.
    is_held: bool,
}

impl LinkStream {
    /// Returns whether the stream has sent all that can be applied.
    const fn is_heard(&self) -> bool {
        self.is_settled || self.is_held
    }
}

/// The properties by which a region is chosen for cloning.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    region: RegionId,
    /// It has everything that the other regions had when it started.
    is_complete: bool,
    /// Some of its records lie too far ahead of the local clock to be applied.
    is_held: bool,
    /// The number of wanted slots for which no stream of the region speaks.
    missing: usize,
    distance: Duration,
}

impl Candidate {
    /// Returns the sort key; the region with the lowest is preferred.
    const fn rank(&self) -> (bool, usize, Duration) {
        (self.is_held, self.missing, self.distance)
    }
}

impl Refill {
    /// Starts the refill of a store that has just begun an incarnation. The initial stage depends on the slots that the
    /// store owns and on whether it has data of other regions.
    pub(crate) fn of_store(store: &Store, now: Now, peers: usize, options: RefillOptions) -> Self {
        let (seen, own) = (store.seen_table(now), store.origin().region());
        let has_something = seen.base_runs().any(|(_, time)| time > Time::ZERO)
            || seen.origins().any(|origin| origin.region() != own && seen.maximum(origin) > Time::ZERO);
        match store.owned() {
            Some(owned) if owned.is_empty() => Self::of_nothing(peers, options),
            _ if has_something => Self::go_on(peers, options),
            owned => {
                let (mut refill, unlisted) = (Self::new(peers, options), store.unlisted_regions());
                if unlisted != 0 && peers > 0 {
                    let slots = owned.as_deref().cloned().unwrap_or_else(SlotSet::all);
                    store.set_owed(&slots, &slots);
                    refill.owed = Owed::of_empty(slots, unlisted);
                }
                refill
            }
        }
    }

    /// Starts with an empty store and this many peers. Without peers the store is complete at once.
    fn new(peers: usize, options: RefillOptions) -> Self {
        let stage = if peers == 0 { Stage::Through } else { Stage::Empty };
        Self {
            stage,
            streams: BTreeMap::new(),
            peers,
            distances: BTreeMap::new(),
            options,
            first_greeting: None,
            chosen: Duration::ZERO,
            owed: Owed::default(),
            precedence: Precedence::default(),
            awaits_all: false,
            has_source: false,
            is_withheld: false,
            is_complete: peers == 0,
        }
    }

    /// Starts with a store that has data of other regions already, so that no clone is needed.
    fn go_on(peers: usize, options: RefillOptions) -> Self {
        Self { stage: Stage::Through, awaits_all: true, ..Self::new(peers, options) }
    }

    /// Starts with a store that owns no slot and therefore lacks nothing: slot moves bring all data of their slots.
    fn of_nothing(peers: usize, options: RefillOptions) -> Self {
        Self { is_complete: true, ..Self::go_on(peers, options) }
    }

    /// Sets the number of other regions. A complete store stays complete.
    pub(crate) fn set_peers(&mut self, peers: usize) {
        self.peers = peers;
        self.check_complete();
    }

    /// Ends the refill of a store that has given all its slots away. No stream comes to it any more.
    pub(crate) const fn end(&mut self) {
        (self.stage, self.is_complete) = (Stage::Through, true);
    }

    /// Sets the owned slots that are owed. Call it before a wish is made, and before a watermark is handled.
    pub(crate) fn set_owed(&mut self, owed: SlotSet) {
        self.streams.values_mut().for_each(|stream| stream.brings = stream.brings.intersection(&owed));
        self.owed.set_slots(owed);
    }

    /// Returns the owed slots in which nothing is missing any more, given these other regions.
    pub(crate) fn paid(&self, peers: impl Iterator<Item = RegionId>) -> SlotSet {
        self.owed.paid(peers, self.stage == Stage::Through)
    }

    /// Stores the measured round trip to a region.
    pub(crate) fn set_distance(&mut self, region: RegionId, rtt: Duration) {
        self.distances.insert(region, rtt);
    }

    /// Returns whether the store has everything that the other regions had.
    pub(crate) const fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns whether the store is complete, and not only because its other regions could not be reached.
    pub(crate) const fn has_caught_up(&self) -> bool {
        self.is_complete && (self.has_source || self.peers == 0)
    }

    /// Returns whether the streams of a region itself have sent a watermark for all `wanted` slots.
    pub(crate) fn has_heard(&self, region: RegionId, wanted: Option<&SlotSet>) -> bool {
        self.missing(region, wanted, |stream| stream.is_settled) == 0
    }

    /// Returns whether the clone is finished.
    pub(crate) fn is_through(&self) -> bool {
        self.stage == Stage::Through
    }

    /// Returns whether a complete region is being cloned.
    pub(crate) fn clones_complete(&self) -> bool {
        matches!(self.stage, Stage::Cloning(region) if self.streams_of(region).any(|stream| stream.is_complete))
    }

    /// Returns the region that is being cloned.
    pub(crate) const fn cloning(&self) -> Option<RegionId> {
        if let Stage::Cloning(region) = self.stage { Some(region) } else { None }
    }

    /// Registers a stream whose sender has greeted and speaks for `slots`; it replaces any earlier stream of the same
    /// origin. Returns what is wanted of it; after [`Wish::Later`], call [`poll_wish`](Self::poll_wish) for more.
    /// `wanted` are the slots to refill.
    pub(crate) fn greeted(
        &mut self,
        id: LinkId,
        is_complete: bool,
        slots: &Arc<SlotSet>,
        wanted: Option<&SlotSet>,
        now: Duration,
    ) -> Wish {
        if let Some(old) = self.streams.get(&id.origin).map(|stream| stream.id) {
            self.lost(old);
        }
        self.first_greeting.get_or_insert(now);
        let (slots, brings) = (slots.clone(), SlotSet::new());
        let stream = LinkStream {
            id,
            slots,
            is_complete,
            wish: Wish::Later,
            brings,
            is_settled: false,
            is_catching_up: false,
            is_held: false,
        };
        self.streams.insert(id.origin, stream);
        if self.has_yielding() {
            self.precedence.greeted(self.candidates(wanted).len() >= self.peers, now);
        }
        self.choose(wanted, now);
        self.wish(id)
    }

    /// Lets a region that is about to be [greeted](Self::greeted) yield to the others, if there are any.
    pub(crate) fn put_last(&mut self, region: RegionId, has_to_dial: bool, now: Duration) {
        if self.is_through() && self.peers > 1 {
            self.poll_precedence(now);
            self.precedence.add(region, has_to_dial, now);
        }
    }

    /// Returns whether a stream of a region waits for other regions to relay its writes.
    pub(crate) fn yields(&self, region: RegionId) -> bool {
        self.precedence.yields(region) && self.streams_of(region).any(|stream| stream.wish == Wish::Later)
    }

    /// Returns whether any region yields.
    pub(crate) fn has_yielding(&self) -> bool {
        self.precedence.timeout().is_some()
    }

    fn poll_precedence(&mut self, now: Duration) {
        self.precedence.poll(self.streams.values().any(|stream| stream.is_catching_up && !stream.is_held), now);
    }

    /// Sets the slots for which a stream speaks. The stream has sent the data of new slots only with its next
    /// watermark.
    pub(crate) fn claimed(&mut self, id: LinkId, slots: &Arc<SlotSet>) {
        let Some(stream) = self.streams.get_mut(&id.origin).filter(|stream| stream.id == id) else { return };
        stream.is_settled &= stream.slots.has_all(slots);
        stream.slots.clone_from(slots);
    }

    /// Removes a stream that has ended. Ignores streams that were replaced before.
    pub(crate) fn lost(&mut self, id: LinkId) {
        if self.streams.get(&id.origin).is_none_or(|stream| stream.id != id) {
            return;
        }
        if self.stage == Stage::Cloning(id.region()) {
            self.stage = Stage::Empty;
        }
        self.streams.remove(&id.origin);
        self.check_complete();
    }

    /// Sets whether the records of a stream lie too far ahead of the local clock to be applied.
    pub(crate) fn held(&mut self, id: LinkId, is_held: bool) {
        let Some(stream) = self.streams.get_mut(&id.origin).filter(|stream| stream.id == id) else { return };
        stream.is_held = is_held;
        self.check_complete();
    }

    /// Handles a watermark: the stream has sent everything that was wanted of it.
    pub(crate) fn watermark(&mut self, id: LinkId, wanted: Option<&SlotSet>) {
        let Some(stream) = self.streams.get_mut(&id.origin).filter(|stream| stream.id == id) else { return };
        (stream.is_settled, stream.is_catching_up) = (true, false);
        self.owed.note_sent(id.region(), &stream.brings.intersection(&stream.slots));
        // The other streams of a cloned region go on when one is lost. Its successor may be among them already.
        let goes_on = self.stage == Stage::Empty && stream.wish != Wish::Later;
        let is_cloned = goes_on || self.stage == Stage::Cloning(id.region());
        if (is_cloned || !self.has_source) && self.has_heard(id.region(), wanted) {
            self.has_source = true;
            if is_cloned {
                self.stage = Stage::Through;
            }
        }
        if self.awaits_all {
            let has_sent = |it: &&Candidate| self.missing(it.region, wanted, LinkStream::is_heard) == 0;
            self.awaits_all = self.candidates(wanted).iter().filter(has_sent).count() < self.peers;
        }
        self.check_complete();
    }

    /// Notes that some stream has received data at this monotonic time.
    pub(crate) fn heard(&mut self, at: Duration) {
        if self.awaits_all && self.has_waited(at) {
            self.awaits_all = false;
            self.check_complete();
        }
    }

    fn has_waited(&self, now: Duration) -> bool {
        self.first_greeting.is_some_and(|first| now >= first + self.options.patience)
    }

    /// Returns what is wanted of a stream that was told [`Wish::Later`], if that has changed.
    pub(crate) fn poll_wish(&mut self, id: LinkId, wanted: Option<&SlotSet>, now: Duration) -> Option<Wish> {
        self.choose(wanted, now);
        self.streams.get(&id.origin).filter(|stream| stream.id == id && stream.wish == Wish::Later)?;
        Some(self.wish(id)).filter(|wish| *wish != Wish::Later)
    }

    /// Returns what is wanted of a stream that is about to be told.
    pub(crate) fn wish(&mut self, id: LinkId) -> Wish {
        let wish = self.wish_now(id);
        if let Some(stream) = self.streams.get_mut(&id.origin).filter(|stream| stream.id == id) {
            (stream.wish, stream.is_catching_up) = (wish, wish != Wish::Later);
            if self.stage == Stage::Cloning(id.region()) {
                self.owed.note_source(id.region(), stream.is_complete);
            }
            stream.brings = match wish {
                Wish::Again => self.owed.slots().clone(),
                Wish::Clone => self.owed.begun_empty().clone(),
                Wish::Resume | Wish::Later => SlotSet::new(),
            };
        }
        wish
    }

    /// Returns when to call [`poll_wish`](Self::poll_wish) again if nothing happens before, in monotonic time.
    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        if self.stage != Stage::Empty || self.streams.is_empty() {
            return self.precedence.timeout();
        }
        self.first_greeting.map(|first| first + self.options.patience)
    }

    fn choose(&mut self, wanted: Option<&SlotSet>, now: Duration) {
        if self.stage == Stage::Through {
            return self.poll_precedence(now);
        }
        let candidates = self.candidates(wanted);
        if let Stage::Cloning(region) = self.stage
            && !self.gives_way(region, &candidates, now)
        {
            return;
        }
        let chosen = self.best(&candidates, now);
        (self.stage, self.chosen) = (chosen.map_or(Stage::Empty, Stage::Cloning), now);
    }

    /// Returns the regions that have greeted.
    fn candidates(&self, wanted: Option<&SlotSet>) -> Vec<Candidate> {
        let regions: BTreeSet<RegionId> = self.streams.keys().map(|origin| origin.region()).collect();
        let candidate = |region| Candidate {
            region,
            is_complete: self.streams_of(region).any(|stream| stream.is_complete),
            is_held: self.streams_of(region).any(|stream| stream.is_held),
            missing: self.missing(region, wanted, |_| true),
            distance: self.distances.get(&region).copied().unwrap_or(Duration::MAX),
        };
        regions.into_iter().map(candidate).collect()
    }

    /// Returns whether another region should be cloned instead of the current one. That is the case if the current one
    /// is held, or if some of its slots have had no speaker for a while.
    fn gives_way(&self, region: RegionId, candidates: &[Candidate], now: Duration) -> bool {
        let Some(current) = candidates.iter().find(|candidate| candidate.region == region) else { return true };
        let lacks_speakers = current.missing > 0 && now >= self.chosen + self.options.patience;
        let is_better = |other: &Candidate| {
            !other.is_held && (current.is_held || lacks_speakers && other.is_complete && other.missing == 0)
        };
        candidates.iter().any(is_better)
    }

    /// Returns the region to clone; `None` if none is complete yet and it is worth waiting for one.
    fn best(&self, candidates: &[Candidate], now: Duration) -> Option<RegionId> {
        let takes_any = self.has_waited(now) || candidates.len() >= self.peers;
        let complete = candidates.iter().filter(|candidate| candidate.is_complete && !candidate.is_held);
        let any = || candidates.iter().filter(|_| takes_any).min_by_key(|candidate| candidate.rank());
        complete.min_by_key(|candidate| candidate.rank()).or_else(any).map(|candidate| candidate.region)
    }

    /// Returns the streams of a region.
    fn streams_of(&self, region: RegionId) -> impl Iterator<Item = &LinkStream> {
        let from_first = self.streams.range(Origin::new(region, Incarnation::new(0))..).map(|(_, stream)| stream);
        from_first.take_while(move |stream| stream.id.region() == region)
    }

    /// Returns for how many of the `wanted` slots no stream of the region speaks, among the streams for which `counts`
    /// is true.
    fn missing(&self, region: RegionId, wanted: Option<&SlotSet>, counts: impl Fn(&LinkStream) -> bool) -> usize {
        let mut missing = wanted.cloned().unwrap_or_else(SlotSet::all);
        self.streams_of(region).filter(|stream| counts(stream)).for_each(|stream| missing.subtract(&stream.slots));
        missing.len()
    }

    fn wish_now(&self, id: LinkId) -> Wish {
        match self.stage {
            _ if self.is_withheld || self.precedence.yields(id.region()) => Wish::Later,
            Stage::Empty => Wish::Later,
            Stage::Cloning(chosen) if chosen != id.region() => Wish::Later,
            // This holds for all streams of the region, since slots may move between their senders.
            _ if !self.owed.by(id.region(), self.stage != Stage::Through).is_empty() => Wish::Again,
            Stage::Cloning(_) => Wish::Clone,
            Stage::Through => Wish::Resume,
        }
    }

    fn check_complete(&mut self) {
        if self.peers == 0 && self.streams.is_empty() {
            // No peer is left that could send a clone.
            (self.stage, self.awaits_all) = (Stage::Through, false);
        }
        self.is_complete |=
            self.stage == Stage::Through && !self.awaits_all && self.streams.values().all(LinkStream::is_heard);
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use clock::{Incarnation, Origin, RegionId};
    use node_protocol::slot::{SlotRange, SlotSet};

    use super::{Owed, Refill, RefillOptions, Wish};
    use crate::link::LinkId;

    const NOW: Duration = Duration::from_secs(100);

    fn link(region: u8, epoch: u64) -> LinkId {
        LinkId { origin: Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST), epoch }
    }

    fn all() -> Arc<SlotSet> {
        Arc::new(SlotSet::all())
    }

    fn slots(numbers: std::ops::Range<u16>) -> Arc<SlotSet> {
        Arc::new(SlotRange::new(numbers).unwrap().iter().collect())
    }

    fn primary(incarnation: u16) -> LinkId {
        LinkId { origin: Origin::new(RegionId::new(2).unwrap(), Incarnation::new(incarnation)), epoch: 1 }
    }

    fn refill(peers: usize) -> Refill {
        Refill::new(peers, RefillOptions::default())
    }

    #[test]
    fn other_peers_send_everything_once_if_the_cloned_region_may_not_have_all_values() {
        for (unlisted, is_complete, expected) in
            [(1 << 2, true, Wish::Again), (1 << 3, true, Wish::Resume), (1 << 4, false, Wish::Again)]
        {
            let mut refill = Refill { owed: Owed::of_empty(SlotSet::all(), unlisted), ..refill(1) };
            refill.set_owed(SlotSet::all());
            assert_eq!(refill.greeted(link(2, 1), is_complete, &all(), None, NOW), Wish::Clone);
            assert_eq!(refill.greeted(link(3, 1), true, &all(), None, NOW), Wish::Later);
            refill.watermark(link(2, 1), None);
            assert_eq!(refill.poll_wish(link(3, 1), None, NOW), Some(expected));
            assert_eq!(refill.greeted(link(3, 2), true, &all(), None, NOW), expected, "it was interrupted");
            refill.watermark(link(3, 2), None);
            assert_eq!([link(2, 1), link(3, 2)].map(|id| refill.wish(id)), [Wish::Resume; 2]);
            assert_eq!(refill.paid([2, 3].map(|id| link(id, 1).region()).into_iter()), SlotSet::all());
        }
    }

    #[test]
    fn owed_slots_that_were_taken_over_are_asked_of_every_peer() {
        let mut refill = Refill::go_on(2, RefillOptions::default());
        let paid = |refill: &Refill| refill.paid([2, 3].map(|id| link(id, 1).region()).into_iter());
        refill.set_owed((*slots(0..10)).clone());
        assert_eq!(refill.greeted(link(2, 1), true, &all(), None, NOW), Wish::Again);
        refill.watermark(link(2, 1), None);
        assert_eq!((refill.wish(link(2, 1)), paid(&refill)), (Wish::Resume, SlotSet::new()));
        assert_eq!(refill.greeted(link(3, 1), true, &all(), None, NOW), Wish::Again);
        // More slots move here, which neither stream was about.
        refill.set_owed((*slots(0..20)).clone());
        refill.watermark(link(3, 1), None);
        assert_eq!(paid(&refill), *slots(0..10));
        assert_eq!([2, 3].map(|id| refill.wish(link(id, 1))), [Wish::Again; 2]);
    }

    #[test]
    fn owed_slot_that_moves_between_senders_is_sent_again_by_its_new_owner() {
        let mut refill = Refill::go_on(1, RefillOptions::default());
        refill.set_owed((*slots(0..10)).clone());
        assert_eq!(refill.greeted(primary(1), true, &slots(0..10), None, NOW), Wish::Again);
        assert_eq!(refill.greeted(primary(2), true, &slots(10..20), None, NOW), Wish::Again);
        refill.claimed(primary(2), &slots(5..20));
        refill.claimed(primary(1), &slots(0..5));
        [1, 2].into_iter().for_each(|number| refill.watermark(primary(number), None));
        assert_eq!(refill.paid([primary(1).region()].into_iter()), *slots(0..10));
    }

    #[test]
    fn region_without_peers_is_complete_at_once() {
        assert!(refill(0).is_complete());
        assert!(!refill(1).is_complete());
    }

    #[test]
    fn removing_the_last_peer_during_the_clone_completes_the_region_once_the_stream_ends() {
        let mut refill = refill(1);
        assert_eq!(refill.greeted(link(2, 1), true, &all(), None, NOW), Wish::Clone);
        refill.set_peers(0);
        assert!(!refill.is_complete());
        refill.lost(link(2, 1));
        assert!(refill.is_complete());
    }

    #[test]
    fn one_peer_sends_a_clone_and_the_others_the_missing_records() {
        let mut refill = refill(2);
        assert_eq!(refill.greeted(link(2, 1), true, &all(), None, NOW), Wish::Clone);
        assert_eq!(refill.greeted(link(3, 1), true, &all(), None, NOW), Wish::Later);
        assert_eq!(refill.poll_wish(link(3, 1), None, NOW), None);
        assert_eq!([2, 3].map(|region| refill.wish(link(region, 1))), [Wish::Clone, Wish::Later]);
        refill.watermark(link(2, 1), None);
        assert_eq!(refill.wish(link(2, 1)), Wish::Resume);
        assert!(!refill.is_complete());
        assert_eq!(refill.poll_wish(link(3, 1), None, NOW), Some(Wish::Resume));
        assert_eq!(refill.poll_wish(link(3, 1), None, NOW), None);
        refill.watermark(link(3, 1), None);
        assert!(refill.is_complete());
        assert_eq!(refill.greeted(link(3, 2), true, &all(), None, NOW), Wish::Resume);
        assert!(refill.is_complete());
    }

    #[test]
    fn waits_for_a_complete_peer_for_a_limited_time() {
        let mut refill = refill(2);
        assert_eq!(refill.greeted(link(2, 1), false, &all(), None, NOW), Wish::Later);
        assert_eq!(refill.poll_wish(link(2, 1), None, NOW), None);
        let patience = refill.poll_timeout().unwrap();
        assert_eq!(refill.poll_wish(link(2, 1), None, patience), Some(Wish::Clone));
        assert_eq!(refill.poll_timeout(), None);
    }

    #[test]
    fn prefers_a_complete_peer_that_connects_in_time() {
        let mut refill = refill(3);
        assert_eq!(refill.greeted(link(2, 1), false, &all(), None, NOW), Wish::Later);
        assert_eq!(refill.greeted(link(3, 1), true, &all(), None, NOW), Wish::Clone);
    }

    #[test]
    fn cold_start_stops_waiting_once_all_peers_have_greeted() {
        let mut refill = refill(2);
        assert_eq!(refill.greeted(link(3, 1), false, &all(), None, NOW), Wish::Later);
        assert_eq!(refill.greeted(link(2, 1), false, &all(), None, NOW), Wish::Clone);
        assert_eq!(refill.poll_wish(link(3, 1), None, NOW), None);
    }

    #[test]
    fn another_peer_is_cloned_when_the_link_of_the_clone_fails() {
        let mut refill = refill(2);
        refill.greeted(link(2, 1), true, &all(), None, NOW);
        refill.greeted(link(3, 1), true, &all(), None, NOW);
        refill.lost(link(2, 1));
        assert!(!refill.is_complete());
        assert_eq!(refill.poll_wish(link(3, 1), None, NOW), Some(Wish::Clone));
        assert_eq!(refill.greeted(link(2, 2), true, &all(), None, NOW), Wish::Later);
        refill.watermark(link(3, 1), None);
        assert_eq!(refill.poll_wish(link(2, 2), None, NOW), Some(Wish::Resume));
    }

    #[test]
    fn losing_a_replaced_connection_has_no_effect() {
        let mut refill = refill(1);
        assert_eq!(refill.greeted(link(2, 1), true, &all(), None, NOW), Wish::Clone);
        assert_eq!(refill.greeted(link(2, 2), true, &all(), None, NOW), Wish::Clone);
        refill.lost(link(2, 1));
        refill.watermark(link(2, 1), None);
        assert!(!refill.is_complete());
        refill.watermark(link(2, 2), None);
        assert!(refill.is_complete());
    }

    #[test]
    fn clone_ends_although_a_primary_is_lost_after_its_successor_has_greeted() {
        let mut refill = refill(1);
        assert_eq!(refill.greeted(primary(1), true, &all(), None, NOW), Wish::Clone);
        assert_eq!(refill.greeted(primary(2), true, &all(), None, NOW), Wish::Clone);
        refill.lost(primary(1));
        refill.watermark(primary(2), None);
        assert!(refill.has_caught_up());
    }

    #[test]
    fn link_that_fails_after_the_clone_does_not_delay_completeness() {
        let mut refill = refill(2);
        refill.greeted(link(2, 1), true, &all(), None, NOW);
        refill.greeted(link(3, 1), true, &all(), None, NOW);
        refill.watermark(link(2, 1), None);
        refill.lost(link(3, 1));
        assert!(refill.is_complete());
    }

    #[test]
    fn held_region_is_not_cloned_while_there_is_another() {
        let mut refill = refill(3);
        assert_eq!(refill.greeted(link(2, 1), true, &all(), None, NOW), Wish::Clone);
        refill.held(link(2, 1), true);
        assert_eq!(refill.cloning(), Some(RegionId::new(2).unwrap()), "there is no other");
        assert_eq!(refill.greeted(link(3, 1), false, &all(), None, NOW), Wish::Later);
        // The held region is complete, but it cannot be used; another is chosen as soon as all have greeted.
        assert_eq!(refill.poll_wish(link(3, 1), None, NOW), None);
        assert_eq!(refill.greeted(link(4, 1), false, &all(), None, NOW), Wish::Later);
        assert_eq!(refill.poll_wish(link(3, 1), None, NOW), Some(Wish::Clone));
        refill.watermark(link(3, 1), None);
        assert!(!refill.is_complete());
        refill.watermark(link(4, 1), None);
        assert!(refill.is_complete());
        refill.watermark(link(2, 1), None);
    }

    #[test]
    fn all_primaries_of_a_cluster_send_the_clone() {
        let mut refill = refill(2);
        let wanted = slots(0..200);
        assert_eq!(refill.greeted(primary(1), true, &slots(0..100), Some(&wanted), NOW), Wish::Clone);
        assert_eq!(refill.greeted(link(3, 1), true, &all(), Some(&wanted), NOW), Wish::Later);
        refill.watermark(primary(1), Some(&wanted));
        assert_eq!(refill.poll_wish(link(3, 1), Some(&wanted), NOW), None);
        assert_eq!(refill.greeted(primary(2), true, &slots(100..300), Some(&wanted), NOW), Wish::Clone);
        refill.watermark(primary(2), Some(&wanted));
        assert_eq!(refill.poll_wish(link(3, 1), Some(&wanted), NOW), Some(Wish::Resume));
    }

    #[test]
    fn slot_that_moves_during_the_clone_is_sent_by_its_new_owner() {
        let mut refill = refill(2);
        let wanted = slots(0..200);
        refill.greeted(primary(1), true, &slots(0..100), Some(&wanted), NOW);
        refill.greeted(primary(2), true, &slots(100..200), Some(&wanted), NOW);
        refill.greeted(link(3, 1), true, &all(), Some(&wanted), NOW);
        refill.watermark(primary(2), Some(&wanted));
        refill.claimed(primary(2), &slots(90..200));
        refill.claimed(primary(1), &slots(0..90));
        refill.watermark(primary(1), Some(&wanted));
        assert_eq!(refill.poll_wish(link(3, 1), Some(&wanted), NOW), None, "the moved slots were not sent yet");
        refill.watermark(primary(2), Some(&wanted));
        assert_eq!(refill.poll_wish(link(3, 1), Some(&wanted), NOW), Some(Wish::Resume));
        // Giving up slots causes no further wait.
        refill.claimed(primary(2), &slots(100..200));
        refill.watermark(link(3, 1), Some(&wanted));
        assert!(refill.is_complete());
    }

    #[test]
    fn cluster_without_a_shard_is_given_up_after_the_patience() {
        let mut refill = refill(2);
        let wanted = slots(0..200);
        assert_eq!(refill.greeted(primary(1), true, &slots(0..100), Some(&wanted), NOW), Wish::Clone);
        assert_eq!(refill.greeted(link(3, 1), true, &all(), Some(&wanted), NOW), Wish::Later);
        refill.watermark(primary(1), Some(&wanted));
        let patience = RefillOptions::default().patience;
        assert_eq!(refill.poll_wish(link(3, 1), Some(&wanted), NOW + patience / 2), None);
        assert_eq!(refill.poll_wish(link(3, 1), Some(&wanted), NOW + patience), Some(Wish::Clone));
    }

    #[test]
    fn region_that_disconnects_during_its_clone_is_given_up_at_once() {
        let mut refill = refill(2);
        let wanted = slots(0..200);
        refill.greeted(primary(1), true, &slots(0..100), Some(&wanted), NOW);
        refill.greeted(link(3, 1), true, &all(), Some(&wanted), NOW);
        refill.watermark(primary(1), Some(&wanted));
        refill.lost(primary(1));
        assert_eq!(refill.poll_wish(link(3, 1), Some(&wanted), NOW), Some(Wish::Clone));
    }

    #[test]
    fn region_that_covers_most_wanted_slots_is_cloned() {
        let mut refill = refill(2);
        refill.greeted(primary(1), false, &slots(0..100), None, NOW);
        assert_eq!(refill.greeted(link(3, 1), false, &all(), None, NOW), Wish::Clone);
    }

    #[test]
    fn store_without_slots_is_complete_and_stays_complete_when_it_gets_some() {
        let mut refill = Refill::of_nothing(1, RefillOptions::default());
        assert!(refill.is_complete());
        assert_eq!(refill.greeted(link(2, 1), true, &all(), Some(&slots(0..9)), NOW), Wish::Resume);
        assert!(refill.is_complete());
    }

    #[test]
    fn store_with_data_requests_no_clone() {
        let mut refill = Refill::go_on(1, RefillOptions::default());
        assert!(!refill.is_complete());
        assert_eq!(refill.greeted(link(2, 1), true, &all(), None, NOW), Wish::Resume);
        refill.watermark(link(2, 1), None);
        assert!(refill.is_complete());
    }

    #[test]
    fn store_with_data_waits_a_while_for_peers_that_have_not_greeted() {
        let options = RefillOptions::default();
        let mut refill = Refill::go_on(2, options);
        refill.greeted(link(2, 1), true, &all(), None, NOW);
        refill.watermark(link(2, 1), None);
        refill.heard(NOW + options.patience / 2);
        assert!(!refill.is_complete());
        let mut alone = refill.clone();
        alone.heard(NOW + options.patience);
        refill.greeted(link(3, 1), true, &all(), None, NOW);
        refill.watermark(link(3, 1), None);
        assert!(alone.is_complete() && refill.is_complete());
    }
}
