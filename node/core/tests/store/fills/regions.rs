//! Three regions of one slot, each a primary with a replica, and the feeds between them.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use clock::{Now, RegionId, Stamp, Time};
use node_core::{
    slot::{Slot, SlotSet},
    store::{
        Address, Asking, Computed, Feed, Freshness, Intake, Polled, Prefixes, Rule, Sabotage, Scope, Seen, Store,
        StoreOptions, Stripe,
    },
};

use crate::support::{at_ms, options, origin, parcel::Parcel, region};

/// The regions.
pub(crate) const ALL: [usize; 3] = [0, 1, 2];
pub(crate) const TICK_MS: u64 = 10;
/// The delay of a link.
pub(crate) const DELAY_MS: u64 = 80;
/// The greatest difference of two clocks.
pub(crate) const SKEW_MS: u64 = 20;

pub(crate) struct Regions {
    pub(crate) ms: u64,
    pub(crate) regions: Vec<Region>,
    /// By sender and receiver. The wire from a region to itself feeds its replica.
    pub(crate) wires: [[Wire; 3]; 3],
    rule: Rule,
    sabotage: Option<Sabotage>,
}

pub(crate) struct Region {
    pub(crate) primary: Store,
    pub(crate) replica: Store,
    /// Whether the replica has had a full copy.
    pub(crate) is_copied: bool,
}

#[derive(Default)]
pub(crate) struct Wire {
    pub(crate) is_cut: bool,
    ends: Option<(Feed, Intake)>,
    /// Batches with their time of arrival, and what their sender had seen.
    queue: VecDeque<(u64, Vec<Parcel>, Seen)>,
    /// Everything about single keys that was sent on this connection.
    pub(crate) sent: Vec<Parcel>,
}

impl Regions {
    /// Starts regions in which all keys have this rule.
    pub(crate) fn new(rule: Rule) -> Self {
        Self::sabotaged(rule, None)
    }

    pub(crate) fn sabotaged(rule: Rule, sabotage: Option<Sabotage>) -> Self {
        let mut all = Self { ms: 0, regions: Vec::new(), wires: Default::default(), rule, sabotage };
        for index in ALL {
            let primary = all.store(index);
            all.regions.push(Region { replica: all.replica(index, &primary), primary, is_copied: false });
        }
        all.pass(2 * DELAY_MS);
        all
    }

    fn store(&self, index: usize) -> Store {
        let peers = ALL.into_iter().filter(|other| *other != index).map(id).collect();
        let store = Store::new(&StoreOptions { origin: origin(id(index).number(), 0), peers, ..options(1, 64) });
        store.set_owned(slots(), 0);
        set_rule(&store, self.rule.clone());
        self.sabotage.into_iter().for_each(|rule| store.settings().sabotage(rule));
        store
    }

    fn replica(&self, index: usize, primary: &Store) -> Store {
        let replica = self.store(index);
        replica.follow(primary.origin(), primary.matrix().birth(primary.origin()));
        replica
    }

    pub(crate) fn now(&self, index: usize) -> Now {
        at_ms(self.ms + index as u64 * SKEW_MS / 2)
    }

    pub(crate) fn primary(&self, index: usize) -> &Store {
        &self.regions[index].primary
    }

    /// Cuts or heals a wire. Either ends its connection.
    pub(crate) fn cut(&mut self, from: usize, to: usize, is_cut: bool) {
        self.wires[from][to] = Wire { is_cut, ..Wire::default() };
        // The third region relays while a link is cut.
        ALL.into_iter().filter(|third| from != to && *third != to).for_each(|third| self.reconnect(third, to));
    }

    fn reconnect(&mut self, from: usize, to: usize) {
        self.wires[from][to] = Wire { is_cut: self.wires[from][to].is_cut, ..Wire::default() };
    }

    /// Promotes the replica of a region, which gets an empty one.
    pub(crate) fn fail_over(&mut self, index: usize) {
        let Region { primary: failed, replica: primary, .. } = self.regions.remove(index);
        let next = origin(id(index).number(), failed.origin().incarnation().next().number());
        let birth = at_ms(self.ms + SKEW_MS + 1).wall;
        primary.begin_incarnation(next, birth, birth);
        self.regions.insert(index, Region { replica: self.replica(index, &primary), primary, is_copied: false });
        for other in ALL {
            self.reconnect(index, other);
            self.reconnect(other, index);
        }
    }

    /// Returns the lag that a region shows, in milliseconds.
    pub(crate) fn lag_ms(&self, index: usize) -> u64 {
        let (store, now) = (self.primary(index), self.now(index));
        let (minima, others) = (store.seen_minima(now), ALL.into_iter().filter(|other| *other != index));
        let seen = others.map(|other| store.seen_of(id(other), &minima, at_ms(0).wall)).min();
        now.wall.since(seen.expect("there are other regions")).as_millis() as u64
    }

    pub(crate) fn pass(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(TICK_MS) {
            self.ms += TICK_MS;
            for from in ALL {
                ALL.into_iter().for_each(|to| self.carry(from, to));
                let (Region { primary, replica, .. }, now) = (&self.regions[from], self.now(from));
                let frontier = primary.advance_frontier(now);
                replica.settings().set_frontier(frontier.min(replica.lock(0).seen().at(slot(), primary.origin())));
                for mut stripe in [primary.lock(0), replica.lock(0)] {
                    stripe.tend_fills(now.wall);
                    stripe.collect(usize::MAX);
                }
            }
        }
    }

    fn carry(&mut self, from: usize, to: usize) {
        if self.wires[from][to].is_cut {
            return;
        }
        let (there, here) = (self.now(from), self.now(to));
        let (mut feed, mut intake) = self.wires[from][to].ends.take().unwrap_or_else(|| self.connect(from, to));
        let (source, wire) = (&self.regions[from].primary, &mut self.wires[from][to]);
        let (sink, delay) =
            if from == to { (&self.regions[to].replica, 0) } else { (&self.regions[to].primary, DELAY_MS) };
        let mut batch = Vec::new();
        feed.queue_orphans(source);
        while feed.poll(source, there, usize::MAX, |item| batch.push_mut(Parcel::of(item)).bytes()) == Polled::More {}
        let is_of_key = |parcel: &&Parcel| parcel.item().stamp().is_some();
        wire.sent.extend(batch.iter().filter(is_of_key).cloned());
        wire.queue.push_back((self.ms + delay, batch, source.seen_minima(there)));
        while let Some((_, batch, seen)) = wire.queue.pop_front_if(|(arrives, ..)| *arrives <= self.ms) {
            batch.iter().for_each(|parcel| intake.take(sink, &parcel.item(), &seen, here).expect("the heap has room"));
            sink.update_matrix(|matrix| matrix.report(source.origin(), &seen));
        }
        wire.ends = Some((feed, intake));
        self.regions[to].is_copied |= from == to;
    }

    fn connect(&self, from: usize, to: usize) -> (Feed, Intake) {
        let (source, Region { primary, replica, is_copied }) = (self.primary(from), &self.regions[to]);
        let resume = |scope, sink: &Store| Feed::resume(source, scope, sink.origin(), sink.seen_table(self.now(to)));
        if from == to {
            // The first copy is made as for a slot that moves.
            let feed = if *is_copied { resume(Scope::Everything, replica) } else { Feed::of_slots(source, slots()) };
            return (feed, Intake::of_slots(slots()));
        }
        for (one, other) in [(source, primary), (primary, source)] {
            let birth = other.matrix().birth(other.origin());
            one.update_matrix(|matrix| matrix.announce(other.origin(), birth, &other.claim()));
        }
        let mut feed = resume(Scope::Region(id(from)), primary);
        let deaf = ALL.into_iter().filter(|third| *third != to && self.wires[*third][to].is_cut);
        feed.relay(source, &deaf.map(id).collect::<BTreeSet<_>>());
        (feed, Intake::of_region(Some(slots())))
    }

    /// Returns whether a region shows that another one has other rules.
    pub(crate) fn prefixes_differ(&self, from: usize, to: usize) -> bool {
        self.wires[from][to].ends.as_ref().is_some_and(|(_, intake)| intake.prefixes_differ(self.primary(to)))
    }

    /// Acts on a key as a command does.
    pub(crate) fn on<T>(&self, index: usize, key: &str, act: impl FnOnce(&mut Stripe, Address, &[u8], Time) -> T) -> T {
        let (store, key) = (self.primary(index), [key.as_bytes(), TAG].concat());
        act(&mut store.lock(0), store.address(&key), &key, self.now(index).wall)
    }

    pub(crate) fn get(&self, index: usize, key: &str) -> Option<u64> {
        self.on(index, key, |stripe, at, key, now| stripe.read(at, key, now).map(|found| row(found.value)))
    }

    pub(crate) fn get_all(&self, key: &str) -> [Option<u64>; 3] {
        ALL.map(|index| self.get(index, key))
    }

    pub(crate) fn set(&self, index: usize, key: &str, row: u64) {
        self.on(index, key, |stripe, at, key, now| stripe.write(at, key, &row.to_le_bytes(), None, now)).unwrap();
    }

    pub(crate) fn delete(&self, index: usize, key: &str) {
        self.on(index, key, |stripe, at, key, now| stripe.delete(at, key, now)).unwrap();
    }

    pub(crate) fn look_up(&self, index: usize, key: &str, lead: f64) -> (Freshness, Option<u64>, Option<Stamp>) {
        self.on(index, key, |stripe, at, key, now| {
            let found = stripe.look_up(at, key, Asking { timeout: None, lead }, now);
            (found.freshness, found.value.map(row), found.token)
        })
    }

    #[track_caller]
    pub(crate) fn token(&self, index: usize, key: &str) -> Stamp {
        self.look_up(index, key, 0.0).2.expect("the reader is the filler")
    }

    pub(crate) fn fill(&self, index: usize, key: &str, token: Stamp, row: u64, terms: Computed<'_>) -> bool {
        let computed = Computed { value: Some(&row.to_le_bytes()), ..terms };
        self.on(index, key, |stripe, at, key, now| stripe.fill(at, key, token, computed, now)).unwrap()
    }

    /// Misses and fills a key without an expiry.
    #[track_caller]
    pub(crate) fn read_through(&self, index: usize, key: &str, row: u64) {
        assert!(self.fill(index, key, self.token(index, key), row, Computed::default()));
    }
}

pub(crate) fn set_rule(store: &Store, rule: Rule) {
    store.set_prefixes(Prefixes { checksum: rule.reach as u64, rules: [("", rule)].into_iter().collect() });
}

pub(crate) fn id(index: usize) -> RegionId {
    region(index as u8 + 1)
}

pub(crate) const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(crate) fn slot() -> Slot {
    Slot::of(TAG)
}

pub(crate) fn slots() -> SlotSet {
    [slot()].into_iter().collect()
}

fn row(value: &[u8]) -> u64 {
    u64::from_le_bytes(value.try_into().expect("a row is a number"))
}

const TAG: &[u8] = b"{a}";
