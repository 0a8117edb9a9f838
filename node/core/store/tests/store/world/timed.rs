//! Worlds in which time passes in ticks, for promises about how long something takes.
//!
//! Such a world has three regions that own one slot, each with a replica. Links carry all that they have in every tick,
//! after a fixed delay, and the third region relays while one is cut. The link from a region to itself stands for the
//! feed of its replica. Clients are outside: see `fills`.

use std::time::Duration;

use clock::{Offset, Origin, Time};
use node_protocol::slot::{Slot, SlotSet};
use node_store::{EvictionPolicy, Feed, Intake, Prefixes, Rule, Scope, Store};
use rand::RngExt;

use super::{Broken, Config, Copy, Link, World, links::drain};
use crate::support::{START_MS, at_ms, origin, parcel::Parcel, region};

/// The hash tag of all keys.
pub(crate) const TAG: &[u8] = b"{a}";
pub(crate) const TICK_MS: u64 = 10;
/// The delay of a link.
pub(crate) const DELAY_MS: u64 = 80;
/// The greatest difference of two clocks.
pub(crate) const SKEW_MS: u64 = 20;

const IDS: [u8; 3] = [1, 2, 3];
const CONFIG: Config =
    Config { stripes: 1, log_records: 64, policy: EvictionPolicy::AllKeysRandom, max_memory: 0, budget: usize::MAX };

impl World {
    /// Returns linked regions in which all keys have this rule.
    pub(crate) fn timed(seed: u64, broken: Option<Broken>, rule: Rule) -> Self {
        let mut world = Self { rule: Some(rule), wall: at_ms(0).wall, ..Self::empty(seed, broken) };
        for id in IDS {
            let offset = Offset::from_nanos(i64::from(id - 1) * SKEW_MS as i64 / 2 * 1_000_000);
            world.add_region(id, IDS.len() as u8, CONFIG, offset);
            world.links.insert((id, id), Link::new(true));
        }
        IDS.into_iter().for_each(|id| world.add_replica(id));
        world.pass(2 * DELAY_MS);
        world
    }

    /// Returns the time since the start, in milliseconds.
    pub(crate) fn ms(&self) -> u64 {
        self.wall.unix_ms() - START_MS
    }

    pub(crate) fn primary(&self, id: u8) -> &Store {
        &self.regions[&id].store
    }

    pub(crate) fn replica(&self, id: u8) -> &Store {
        &self.regions[&id].copy.as_ref().expect("each region has a replica").store
    }

    /// Returns everything about single keys that was sent on the current connection of a link, and its receiving end.
    pub(crate) fn link(&self, from: u8, to: u8) -> (&[Parcel], &Intake) {
        let link = &self.links[&(from, to)];
        (&link.sent, &link.intake)
    }

    /// Returns the lag that a region shows.
    pub(crate) fn lag(&self, id: u8) -> Duration {
        let (store, now) = (self.primary(id), self.now(id));
        let minima = store.seen_minima(now);
        let seen = self.peers_of(id).map(|peer| store.seen_of(region(peer), &minima, at_ms(0).wall)).min();
        now.wall.since(seen.expect("there are other regions"))
    }

    pub(crate) fn pass(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(TICK_MS) {
            self.wall = at_ms(self.ms() + TICK_MS).wall;
            for from in IDS {
                for to in self.peers_of(from) {
                    self.poll(from, to, usize::MAX);
                    self.deliver(from, to, usize::MAX);
                }
                if self.links[&(from, from)].up {
                    self.feed_replica(from);
                }
                let (primary, replica, now) = (self.primary(from), self.replica(from), self.now(from));
                let frontier = primary.advance_frontier(now);
                replica.settings().set_frontier(frontier.min(replica.lock(0).seen().at(slot(), primary.origin())));
                for mut stripe in [primary.lock(0), replica.lock(0)] {
                    stripe.tend_fills(now.wall);
                    stripe.collect(usize::MAX);
                }
            }
        }
    }

    /// Sometimes causes a fault, or restores a link. Returns the origin of a primary that has failed.
    pub(crate) fn disturb(&mut self) -> Option<Origin> {
        let (id, other) = (self.pick(), self.pick());
        match self.random.random_range(0..1_000) {
            0..100 => self.evict(id, 0),
            100..120 => self.forget_early(id, usize::MAX),
            120..140 => self.cut(id, other, true),
            140..240 if !self.links[&(id, other)].up => self.cut(id, other, false),
            240..243 => return Some(self.promote(id)),
            _ => {}
        }
        None
    }

    /// Cuts or restores a link. Either ends all connections to its receiver, so that relays begin or end.
    pub(crate) fn cut(&mut self, from: u8, to: u8, is_cut: bool) {
        self.links.insert((from, to), Link::new(!is_cut));
        if from == to {
            let seen = self.replica(to).seen_table(self.now(to));
            let feed = Feed::resume(self.primary(to), Scope::Everything, self.replica(to).origin(), seen);
            let copy = self.region_mut(to).copy.as_mut().expect("each region has a replica");
            (copy.feed, copy.intake) = (feed, Intake::of_slots(slots()));
        } else {
            for peer in self.peers_of(to) {
                self.links.insert((peer, to), Link::new(self.links[&(peer, to)].up));
            }
        }
    }

    /// Promotes the replica of a region, which gets a new one. Returns the origin of the former primary.
    pub(crate) fn promote(&mut self, id: u8) -> Origin {
        let (failed, birth) = (self.primary(id).origin(), at_ms(self.ms() + SKEW_MS + 1).wall);
        let Copy { store, .. } = self.region_mut(id).copy.take().expect("each region has a replica");
        store.begin_incarnation(self.younger(id), birth, birth);
        self.restart(id, store, birth);
        self.add_replica(id);
        failed
    }

    /// Adds a replica. Its first copy is made as for a slot that moves.
    fn add_replica(&mut self, id: u8) {
        let store = self.store(origin(id, 0), Time::ZERO, &CONFIG, self.peers_of(id));
        let region = self.region_mut(id);
        store.follow(region.store.origin(), region.birth);
        let feed = Feed::of_slots(&region.store, slots());
        region.copy = Some(Copy { store, feed, intake: Intake::of_slots(slots()) });
        self.feed_replica(id);
    }

    fn feed_replica(&mut self, id: u8) {
        let (now, region) = (self.now(id), self.region_mut(id));
        let Copy { store, feed, intake } = region.copy.as_mut().expect("each region has a replica");
        feed.queue_orphans(&region.store);
        drain(feed, &region.store, now, store, intake, now, usize::MAX);
    }
}

/// Gives all keys of a store this rule.
pub(crate) fn set_rule(store: &Store, rule: Rule) {
    store.set_prefixes(Prefixes { checksum: rule.reach as u64, rules: [("", rule)].into_iter().collect() });
}

pub(crate) fn slot() -> Slot {
    Slot::of(TAG)
}

pub(crate) fn slots() -> SlotSet {
    [slot()].into_iter().collect()
}
