//! State that all streams of one store share during one incarnation of the store: which streams are connected, which
//! peer refills the store, which regions are heard, how far their clocks are ahead, and what the store has seen.
//!
//! The end of each stream reports its events here and asks what to do. Effects on other streams are returned directly
//! if they concern one specific stream ([`Displaced`]), and as an event if they may concern all ([`LinksEvent`]). The
//! shell delivers them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use clock::{Estimate, Now, Origin, RegionId, Time};
use node_protocol::slot::SlotSet;
use node_store::{Claim, Seen, Store};

use crate::{
    limits::YIELD_FROM_LAG,
    link::{
        LinkId, RefillOptions, Wish,
        admission::Admission,
        lag::{Dates, certainly_ahead, lag},
        refill::Refill,
        relay::LastHeard,
        replicated::Replicated,
    },
    stream::{Hello, Refusal, SeenRow, Vouched},
};

/// Events that the shell delivers to the other streams or to the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinksEvent {
    /// What is wanted of a waiting stream may have changed.
    WishesChanged,
    /// The store has everything that the other regions had when its incarnation began.
    Complete,
}

/// A stream that was admitted.
#[derive(Debug)]
pub struct Welcomed<E> {
    /// Identifies the stream.
    pub id: LinkId,
    /// What is wanted of it.
    pub wish: Wish,
    /// The streams that it replaces; the shell ends them.
    pub displaced: Vec<Displaced<E>>,
}

/// A stream that was replaced by another one, or whose origin's incarnation is over.
#[derive(Debug)]
pub struct Displaced<E> {
    /// Identifies the stream.
    pub id: LinkId,
    /// The value that the shell passed to [`Links::admit`] for it.
    pub end: E,
    /// The refusal to send to its sender.
    pub why: Refusal,
}

/// The shared state; see the module documentation. `E` is whatever the shell needs to end an incoming stream.
#[derive(Debug)]
pub struct Links<E> {
    admission: Admission,
    refill: Refill,
    /// The incoming streams, by the origin of their records.
    streams: BTreeMap<Origin, (LinkId, E)>,
    peers: BTreeMap<RegionId, Peer>,
    dates: Dates,
    /// Whether [`LinksEvent::Complete`] was returned, or the store was complete from the start.
    told_complete: bool,
    wishes_changed: bool,
    /// What was seen in all slots, and until when that is used, in monotonic time.
    row: Option<(Duration, Option<Arc<SlotSet>>, SeenRow)>,
    replicated: Replicated,
    heartbeat: Duration,
}

/// What is known of another region.
#[derive(Clone, Copy, Debug)]
struct Peer {
    hearing: LastHeard,
    /// How far its clock is certainly ahead of the local one.
    ahead: Duration,
}

impl<E> Links<E> {
    /// Creates the state for a store that has just begun an incarnation, with these other regions. The store determines
    /// what has to be refilled.
    pub fn new(
        store: &Store,
        peers: impl IntoIterator<Item = RegionId>,
        refill: RefillOptions,
        heartbeat: Duration,
        now: Now,
    ) -> Self {
        let peers: BTreeMap<_, _> = peers.into_iter().map(|region| (region, Peer::new(now))).collect();
        let refill = Refill::of_store(store, now, peers.len(), refill);
        Self {
            admission: Admission::new(),
            told_complete: refill.is_complete(),
            refill,
            streams: BTreeMap::new(),
            peers,
            dates: Dates::default(),
            wishes_changed: false,
            row: None,
            replicated: Replicated::default(),
            heartbeat,
        }
    }

    /// Sets the other regions.
    pub fn set_peers(&mut self, peers: impl IntoIterator<Item = RegionId>, now: Now) {
        let known = std::mem::take(&mut self.peers);
        let peer = |region| (region, known.get(&region).copied().unwrap_or_else(|| Peer::new(now)));
        self.peers = peers.into_iter().map(peer).collect();
        self.refill.set_peers(self.peers.len());
        self.wishes_changed = true;
    }

    /// Sets whether streams are told to wait, because the store has yet to merge a snapshot.
    pub const fn set_withheld(&mut self, is_withheld: bool) {
        self.wishes_changed |= self.refill.is_withheld != is_withheld;
        self.refill.is_withheld = is_withheld;
    }

    /// Returns whether a stream of another region is connected.
    pub fn has_contact(&self) -> bool {
        !self.streams.is_empty()
    }

    /// Returns whether the store has everything that the other regions had when its incarnation began. Without peers
    /// that is the case at once.
    pub const fn is_complete(&self) -> bool {
        self.refill.is_complete()
    }

    /// Returns whether the store is complete, and some region has sent it everything. It then lacks no more than the
    /// clone of that region would.
    pub const fn has_caught_up(&self) -> bool {
        self.refill.has_caught_up()
    }

    /// Returns whether the store has what each other region has had since this process started, `uptime` ago.
    ///
    /// A write stays: a home restarts, and one region has its last writes. A third one relays that region's watermark,
    /// which was sent without those writes. So the lag does not suffice, and each region has to be heard itself.
    pub fn has_heard_all(&self, store: &Store, uptime: Duration, now: Now) -> bool {
        let (owned, seen) = (store.owned(), store.seen_minima(now));
        let is_current = |peer: &RegionId| {
            self.refill.has_heard(*peer, owned.as_deref()) && self.lag(store, &seen, *peer, now) < uptime
        };
        self.is_complete() && self.peers.keys().all(is_current)
    }

    /// Returns whether a region that has all data is sending a clone. That cannot be so in all regions at once.
    pub fn is_being_refilled(&self) -> bool {
        self.refill.clones_complete()
    }

    /// Returns whether a greeting recommends this node for a clone. The clone of a node that has evicted, or is owed
    /// values, would have gaps.
    pub fn has_everything(&self, store: &Store) -> bool {
        self.is_complete() && store.counters().evicted == 0 && store.owed_and_owned().is_empty()
    }

    /// Makes the store complete if it owns no slot any more. Call it at intervals.
    pub fn follow_owned(&mut self, store: &Store) {
        if !self.is_complete() && store.owned().is_some_and(|owned| owned.is_empty()) {
            self.refill.end();
        }
    }

    /// Returns whether this stream sends a clone.
    pub fn is_cloning(&self, id: LinkId) -> bool {
        self.refill.cloning() == Some(id.region())
    }

    /// Returns the next event.
    pub fn poll_event(&mut self) -> Option<LinksEvent> {
        if std::mem::take(&mut self.wishes_changed) {
            return Some(LinksEvent::WishesChanged);
        }
        let has_completed = self.is_complete() && !self.told_complete;
        self.told_complete |= has_completed;
        has_completed.then_some(LinksEvent::Complete)
    }

    /// Stores a measurement of a peer's clock and of the round trip to it.
    pub fn measured(&mut self, peer: RegionId, estimate: Estimate) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.ahead = certainly_ahead(estimate);
        }
        self.refill.set_distance(peer, estimate.rtt);
    }

    /// Decides whether to admit a sender that greets; `peer` is its name and id by its certificate. An admitted stream
    /// replaces the previous one of its origin.
    ///
    /// # Errors
    /// The [`Refusal`] to send. The state is unchanged.
    pub fn admit(
        &mut self,
        store: &Store,
        peer: (&str, RegionId),
        hello: &Hello,
        end: E,
        now: Now,
    ) -> Result<Welcomed<E>, Refusal> {
        let id = store.update_matrix(|matrix| self.admission.admit(matrix, peer, hello))?;
        let matrix = store.matrix();
        let former = self.streams.insert(id.origin, (id, end));
        let former = former.map(|(id, end)| Displaced { id, end, why: Refusal::Replaced });
        let is_over = |origin: &Origin, _: &mut (LinkId, E)| {
            *origin != id.origin && origin.region() == id.region() && self.admission.is_over(&matrix, *origin)
        };
        let over = self.streams.extract_if(.., is_over);
        let over = over.map(|(_, (former, end))| Displaced { id: former, end, why: Refusal::Superseded(id.origin) });
        let displaced = former.into_iter().chain(over).collect();
        let (slots, owned) = (&hello.claim.slots, store.owned());
        self.refill.set_owed(store.owed_and_owned());
        self.give_precedence(store, hello, now);
        let wish = self.refill.greeted(id, hello.complete, slots, owned.as_deref(), now.monotonic);
        self.wishes_changed = true;
        Ok(Welcomed { id, wish, displaced })
    }

    /// Lets a sender yield after a long cut, if either end has evicted and forgotten early.
    fn give_precedence(&mut self, store: &Store, hello: &Hello, now: Now) {
        let lags = |region| now.wall.since(store.seen_of_unheard(region, Time::ZERO)) > YIELD_FROM_LAG;
        let would_relay_doubt = store.may_trace_evictions() && self.peers.keys().any(|other| !lags(*other));
        if (hello.has_traces || would_relay_doubt) && lags(hello.region()) {
            self.refill.put_last(hello.region(), would_relay_doubt, now.monotonic);
        }
    }

    /// Sets the slots for which the sender of a stream speaks.
    pub fn claimed(&mut self, store: &Store, id: LinkId, claim: &Claim) {
        store.update_matrix(|matrix| self.admission.claimed(matrix, id.origin, claim));
        self.refill.claimed(id, &claim.slots);
    }

    /// Handles a watermark on a stream: the sender has sent everything that was wanted of it.
    pub fn watermark(&mut self, store: &Store, id: LinkId) {
        let was_through = self.refill.is_through();
        self.refill.set_owed(store.owed_and_owned());
        self.refill.watermark(id, store.owned().as_deref());
        self.wishes_changed |= was_through != self.refill.is_through() || self.refill.has_yielding();
        let paid = self.refill.paid(self.peers.keys().copied());
        if !paid.is_empty() {
            store.set_owed(&paid, &SlotSet::new());
        }
    }

    /// Notes when an origin has sent a watermark.
    pub fn vouched(&mut self, origin: Origin, vouched: Vouched) {
        self.dates.note(origin, vouched);
    }

    /// Returns the time on an origin's clock up to which its writes have arrived, if its stamps are `seen` that far.
    pub fn on_clock(&self, store: &Store, origin: Origin, seen: Time) -> Time {
        self.dates.on_clock(origin, seen, store.settings().succession.max_drift())
    }

    /// Sets whether the records of a stream lie too far ahead of the local clock to be applied.
    pub fn held(&mut self, id: LinkId, is_held: bool) {
        self.refill.held(id, is_held);
        self.wishes_changed = true;
    }

    /// Removes a stream that has ended.
    pub fn lost(&mut self, id: LinkId) {
        self.refill.lost(id);
        self.wishes_changed = true;
        if self.streams.get(&id.origin).is_some_and(|(current, _)| *current == id) {
            self.streams.remove(&id.origin);
        }
    }

    /// Returns what is wanted of a stream whose sender asks. A finished clone is not requested again.
    pub fn wish(&mut self, store: &Store, id: LinkId) -> Wish {
        self.refill.set_owed(store.owed_and_owned());
        self.refill.wish(id)
    }

    /// Returns what is wanted of a waiting stream, if that has changed.
    pub fn poll_wish(&mut self, store: &Store, id: LinkId, now: Now) -> Option<Wish> {
        self.refill.set_owed(store.owed_and_owned());
        self.refill.poll_wish(id, store.owned().as_deref(), now.monotonic)
    }

    /// Returns when to call [`poll_wish`](Self::poll_wish) again for waiting streams, in monotonic time.
    pub fn wish_timeout(&self) -> Option<Duration> {
        self.refill.poll_timeout()
    }

    /// Notes that a stream of a region last received data at `at`, in monotonic time.
    pub fn hear(&mut self, region: RegionId, at: Duration) {
        if let Some(peer) = self.peers.get_mut(&region) {
            peer.hearing.hear(at);
        }
        self.refill.heard(at);
    }

    /// Returns the regions from which no writes arrive.
    pub fn deaf(&self, now: Now) -> BTreeSet<RegionId> {
        self.peers
            .iter()
            .filter(|(region, peer)| peer.hearing.is_deaf(now, self.heartbeat) || self.refill.yields(**region))
            .map(|(region, _)| *region)
            .collect()
    }

    /// Returns what the store has seen in all its slots, computed once between two heartbeats.
    pub fn row(&mut self, store: &Store, now: Now) -> SeenRow {
        // A row from before a slot came would be taken for a statement about that slot.
        let owned = store.owned();
        if let Some((until, about, row)) = &self.row
            && now.monotonic < *until
            && *about == owned
        {
            return row.clone();
        }
        let (mut row, as_of) =
            (SeenRow::new(store.seen_minima(now), owned.as_deref()), store.settings().copied_as_of());
        row.replicated = self.replicated.note((now.monotonic, &row.seen), as_of, store.matrix().live_origins());
        // The frontier of this node waits for its replicas too. After a failover, its floors would cause doubt there.
        store.update_matrix(|matrix| matrix.report_replicated(store.origin(), row.replicated));
        self.row = Some((now.next_tick(self.heartbeat), owned, row.clone()));
        row
    }

    /// Returns how often a row is sent on each stream.
    pub const fn heartbeat(&self) -> Duration {
        self.heartbeat
    }

    /// Returns the upper bound of the age of a region's writes that are missing here, given what was `seen` in all
    /// slots.
    pub fn lag(&self, store: &Store, seen: &Seen, from: RegionId, now: Now) -> Duration {
        let peer = self.peers.get(&from);
        let seen = if peer.is_some_and(|peer| peer.hearing.is_deaf(now, self.heartbeat)) {
            store.seen_of_unheard(from, Time::ZERO)
        } else {
            store.seen_of(from, seen, Time::ZERO)
        };
        let on_clock = store.origins_seen_to(from, seen).into_iter().map(|origin| self.on_clock(store, origin, seen));
        lag(on_clock.fold(seen, Time::min), peer.map_or(Duration::ZERO, |peer| peer.ahead), now.wall)
    }
}

impl Peer {
    const fn new(now: Now) -> Self {
        Self { hearing: LastHeard::new(now), ahead: Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, time::Duration};

    use clock::{Incarnation, Now, Origin, RegionId, Time};
    use node_protocol::slot::{SlotRange, SlotSet};
    use node_store::{Claim, Store, StoreOptions};

    use super::{Links, LinksEvent};
    use crate::{
        limits::{DEAF_AFTER, FRAME_BYTES_MAX, PROTOCOL_VERSION, YIELD_FOR_DIAL},
        link::{LinkId, RefillOptions, Wish},
        stream::{Hello, Refusal, Vouched},
    };

    const HEARTBEAT: Duration = Duration::from_millis(50);

    fn region(id: u8) -> RegionId {
        RegionId::new(id).unwrap()
    }

    fn now(since: Duration) -> Now {
        Now { wall: Time::from_unix_ms(1_800_000_000_000).after(since), monotonic: since }
    }

    fn store() -> Store {
        let (origin, peers) = (Origin::new(region(1), Incarnation::FIRST), vec![region(2), region(3)]);
        Store::new(&StoreOptions { origin, start: Time::ZERO, peers, stripes: 1, log_records: 16, hash_seed: 1 })
    }

    fn links(store: &Store) -> Links<&'static str> {
        Links::new(store, [2, 3].map(region), RefillOptions::default(), HEARTBEAT, now(Duration::ZERO))
    }

    fn hello(id: u8, incarnation: u16, epoch: u64) -> Hello {
        Hello {
            version: PROTOCOL_VERSION,
            name: "peer".into(),
            origin: Origin::new(region(id), Incarnation::new(incarnation)),
            birth: Time::from_ntp64(u64::from(incarnation)),
            epoch,
            claim: Claim::all(),
            complete: true,
            frame_bytes_max: FRAME_BYTES_MAX,
            patience: Duration::ZERO,
            has_traces: false,
        }
    }

    /// Admits a stream at time zero. Returns its id, what is wanted of it, and which streams it replaces, with the
    /// reason.
    fn admit(
        links: &mut Links<&'static str>,
        store: &Store,
        hello: &Hello,
        end: &'static str,
    ) -> (LinkId, Wish, Vec<(&'static str, Refusal)>) {
        let peer = ("peer", hello.origin.region());
        let welcomed = links.admit(store, peer, hello, end, now(Duration::ZERO)).expect("the stream is admitted");
        let displaced = welcomed.displaced.into_iter().map(|former| (former.end, former.why)).collect();
        (welcomed.id, welcomed.wish, displaced)
    }

    fn events(links: &mut Links<&'static str>) -> Vec<LinksEvent> {
        std::iter::from_fn(|| links.poll_event()).collect()
    }

    #[test]
    fn newer_connection_or_incarnation_replaces_only_the_older_one_of_its_region() {
        let store = store();
        let mut links = links(&store);
        let (first, _, displaced) = admit(&mut links, &store, &hello(2, 1, 1), "first");
        assert_eq!(displaced, []);
        assert_eq!(admit(&mut links, &store, &hello(3, 1, 1), "other").2, []);
        let (second, _, displaced) = admit(&mut links, &store, &hello(2, 1, 2), "second");
        assert_eq!(displaced, [("first", Refusal::Replaced)]);
        // Cleaning up the first connection does not affect the second.
        links.lost(first);
        let (third, _, displaced) = admit(&mut links, &store, &hello(2, 2, 1), "third");
        assert_eq!(displaced, [("second", Refusal::Superseded(third.origin))]);
        links.lost(second);
        links.lost(third);
        assert_eq!(admit(&mut links, &store, &hello(2, 2, 2), "fourth").2, []);
    }

    #[test]
    fn waiting_streams_get_each_change_and_the_host_gets_completeness_once() {
        let store = store();
        let mut links = links(&store);
        let (one, wish, _) = admit(&mut links, &store, &hello(2, 1, 1), "one");
        let (other, later, _) = admit(&mut links, &store, &hello(3, 1, 1), "other");
        assert_eq!((wish, later, events(&mut links)), (Wish::Clone, Wish::Later, vec![LinksEvent::WishesChanged]));
        links.watermark(&store, one);
        assert_eq!(events(&mut links), [LinksEvent::WishesChanged]);
        assert_eq!(links.poll_wish(&store, other, now(Duration::ZERO)), Some(Wish::Resume));
        links.watermark(&store, other);
        assert_eq!((links.is_complete(), events(&mut links)), (true, vec![LinksEvent::Complete]));
        links.watermark(&store, one);
        assert_eq!(events(&mut links), []);
    }

    #[test]
    fn region_with_a_relayed_watermark_is_heard_only_after_its_own() {
        let (store, at) = (store(), now(HEARTBEAT));
        let mut links = links(&store);
        let (relay, ..) = admit(&mut links, &store, &hello(2, 1, 1), "relay");
        links.watermark(&store, relay);
        [2, 3].into_iter().for_each(|id| store.lock(0).advance_seen(&SlotRange::ALL, hello(id, 1, 1).origin, at.wall));
        let (late, ..) = admit(&mut links, &store, &hello(3, 1, 1), "late");
        assert!(links.is_complete() && !links.has_heard_all(&store, 2 * DEAF_AFTER, at));
        links.watermark(&store, late);
        assert!(links.has_heard_all(&store, 2 * DEAF_AFTER, at));
    }

    #[test]
    fn streams_wait_while_the_store_has_a_snapshot_to_merge() {
        let store = store();
        let mut links = links(&store);
        links.set_withheld(true);
        assert!(!links.has_contact());
        let (id, wish, _) = admit(&mut links, &store, &hello(2, 1, 1), "stream");
        assert_eq!((wish, links.has_contact()), (Wish::Later, true));
        assert_eq!((links.wish(&store, id), links.poll_wish(&store, id, now(DEAF_AFTER))), (Wish::Later, None));
        events(&mut links);
        links.set_withheld(false);
        assert_eq!(events(&mut links), [LinksEvent::WishesChanged]);
        assert_eq!(links.poll_wish(&store, id, now(DEAF_AFTER)), Some(Wish::Clone));
    }

    #[test]
    fn store_that_gives_its_slots_away_during_a_refill_is_complete() {
        let store = store();
        let mut links = links(&store);
        links.follow_owned(&store);
        assert_eq!(events(&mut links), []);
        store.set_owned(SlotSet::new(), 1);
        links.follow_owned(&store);
        assert_eq!(events(&mut links), [LinksEvent::Complete]);
    }

    #[test]
    fn silent_regions_count_as_unheard_and_new_ones_get_time_first() {
        let store = store();
        let mut links = links(&store);
        links.hear(region(2), DEAF_AFTER / 2);
        links.hear(region(9), DEAF_AFTER / 2);
        assert_eq!(links.deaf(now(DEAF_AFTER / 2)), BTreeSet::new());
        assert_eq!(links.deaf(now(DEAF_AFTER)), BTreeSet::from([region(3)]));
        links.set_peers([2, 4].map(region), now(DEAF_AFTER));
        assert_eq!(links.deaf(now(DEAF_AFTER)), BTreeSet::new());
        assert_eq!(links.deaf(now(2 * DEAF_AFTER)), BTreeSet::from([2, 4].map(region)));
    }

    #[test]
    fn idle_region_with_a_slow_heartbeat_is_not_relayed() {
        let heartbeat = 2 * DEAF_AFTER;
        let links = Links::<()>::new(&store(), [region(2)], RefillOptions::default(), heartbeat, now(Duration::ZERO));
        assert_eq!(links.deaf(now(3 * heartbeat)), BTreeSet::new());
        assert_eq!(links.deaf(now(4 * heartbeat)), BTreeSet::from([region(2)]));
    }

    #[test]
    fn lag_of_a_relayed_region_does_not_count_the_former_owner_of_its_slots() {
        let store = store();
        let mut links = links(&store);
        let (former, started, later) = (hello(2, 1, 1), now(Duration::ZERO), now(10 * DEAF_AFTER));
        admit(&mut links, &store, &former, "cut");
        store.lock(0).advance_seen(&SlotRange::ALL, former.origin, started.wall);
        // The new owner cannot greet. Its watermark comes through a third region.
        store.lock(0).advance_seen(&SlotRange::ALL, hello(2, 2, 1).origin, later.wall);
        assert_eq!(links.lag(&store, &store.seen_minima(later), region(2), later), Duration::ZERO);
    }

    #[test]
    fn lag_of_a_store_that_starts_empty_covers_writes_of_any_age() {
        let (store, at) = (store(), now(HEARTBEAT));
        let mut links = links(&store);
        let lag = |links: &Links<_>| links.lag(&store, &store.seen_minima(at), region(2), at);
        assert_eq!(lag(&links), at.wall.since(Time::ZERO));
        // The sender has just restarted as well, with the writes of its predecessor.
        let hello = Hello { birth: now(Duration::ZERO).wall, ..hello(2, 2, 1) };
        admit(&mut links, &store, &hello, "stream");
        store.lock(0).advance_seen(&SlotRange::new(0..100).unwrap(), hello.origin, at.wall);
        assert_eq!(lag(&links), at.wall.since(Time::ZERO));
        store.lock(0).advance_seen(&SlotRange::ALL, hello.origin, at.wall);
        assert_eq!(lag(&links), Duration::ZERO);
    }

    #[test]
    fn watermark_that_is_ahead_of_its_clock_counts_as_of_when_it_was_sent() {
        let (store, hello) = (store(), hello(2, 1, 1));
        let mut links = links(&store);
        admit(&mut links, &store, &hello, "stream");
        let mut lag_after = |until: u32, sent: u32, asked: u32| {
            let [until, sent, asked] = [until, sent, asked].map(|beats| now(beats * HEARTBEAT));
            store.lock(0).advance_seen(&SlotRange::ALL, hello.origin, until.wall);
            links.vouched(hello.origin, Vouched { until: until.wall, sent: sent.wall });
            (links.lag(&store, &store.seen_minima(asked), region(2), asked), asked.wall.since(sent.wall))
        };
        for (until, sent, asked) in [(10, 0, 4), (10, 5, 20), (21, 21, 22)] {
            let (lag, age_of_next_write) = lag_after(until, sent, asked);
            assert_eq!(lag, age_of_next_write);
        }
    }

    #[test]
    fn watermark_that_a_former_primary_has_received_counts_as_max_drift_older() {
        let (store, mut links) = after_a_cut();
        let (at, drift) = (now(Duration::ZERO), Duration::from_millis(500));
        store.settings().succession.set_max_drift(drift);
        let lag = |links: &Links<_>| links.lag(&store, &store.seen_minima(at), region(2), at);
        assert_eq!(lag(&links), Duration::from_secs(60) + drift);
        let cut = at.wall.before(Duration::from_secs(60));
        links.vouched(hello(2, 1, 1).origin, Vouched { until: cut, sent: cut });
        assert_eq!(lag(&links), Duration::from_secs(60));
    }

    /// Returns a store that has seen both peers until a minute ago.
    fn after_a_cut() -> (Store, Links<&'static str>) {
        let (store, cut) = (store(), now(Duration::ZERO).wall.before(Duration::from_secs(60)));
        [2, 3].into_iter().for_each(|id| store.lock(0).advance_seen(&SlotRange::ALL, hello(id, 1, 1).origin, cut));
        let links = links(&store);
        (store, links)
    }

    #[test]
    fn region_with_traces_is_relayed_until_the_other_one_has_caught_up() {
        let (store, mut links) = after_a_cut();
        let (small, wish, _) = admit(&mut links, &store, &Hello { has_traces: true, ..hello(2, 1, 1) }, "small");
        assert_eq!((wish, links.deaf(now(Duration::ZERO))), (Wish::Later, BTreeSet::from([region(2)])));
        let (large, wish, _) = admit(&mut links, &store, &hello(3, 1, 1), "large");
        assert_eq!((wish, links.poll_wish(&store, small, now(2 * YIELD_FOR_DIAL))), (Wish::Resume, None));
        links.watermark(&store, large);
        assert_eq!(links.poll_wish(&store, small, now(2 * YIELD_FOR_DIAL)), Some(Wish::Resume));
    }

    #[test]
    fn region_with_traces_waits_only_seconds_for_a_dead_one() {
        let (store, mut links) = after_a_cut();
        let (small, ..) = admit(&mut links, &store, &Hello { has_traces: true, ..hello(2, 1, 1) }, "small");
        assert_eq!(links.wish_timeout(), Some(YIELD_FOR_DIAL));
        let wishes = [YIELD_FOR_DIAL / 2, YIELD_FOR_DIAL].map(|at| links.poll_wish(&store, small, now(at)));
        assert_eq!(wishes, [None, Some(Wish::Resume)]);
    }

    #[test]
    fn row_is_computed_once_per_heartbeat() {
        let store = store();
        let mut links = links(&store);
        let own = |links: &mut Links<_>, since| links.row(&store, now(since)).seen.at(store.origin());
        let first = own(&mut links, HEARTBEAT);
        assert_eq!(own(&mut links, HEARTBEAT * 7 / 4), first);
        assert!(own(&mut links, HEARTBEAT * 2) > first);
    }
}
