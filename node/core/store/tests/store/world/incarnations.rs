//! Regions that lose their data, clone another region, fail over, or are restamped.

use clock::{Incarnation, Origin, Stamp, Time};
use node_protocol::slot::Slot;
use node_store::{Feed, Forgetting, Intake, Matrix, Polled, Restamping, Scope, Seen, Store};
use rand::RngExt;

use super::{
    Broken, Config, Copy, FORGETTING, HORIZON, KEYS, Link, MAX_DRIFT, Value, World, dropped, each_stripe, introduce,
    links::{drain, take},
    lives::held_life,
};
use crate::support::{held, origin, parcel::Parcel, region};

/// The number of different incarnation numbers in a world that reuses them, and the distance between two of them. That
/// is small enough to decide which of two incarnations is younger.
const NUMBERS: u16 = 11;
const NUMBERS_APART: u16 = 93;
/// The total number of incarnation numbers.
const INCARNATIONS: u16 = Incarnation::COUNT - 1;
const _: () = assert!(NUMBERS * NUMBERS_APART == INCARNATIONS);

impl World {
    /// Returns the next incarnation of a region, and the time at which its clock starts.
    pub(super) fn next_incarnation(&mut self, id: u8) -> (Origin, Time) {
        let region = self.region_mut(id);
        region.incarnations += 1;
        let incarnations = region.incarnations;
        let next = if self.forgets_incarnations {
            self.free_number(id).expect("a number is free")
        } else {
            origin(id, incarnations)
        };
        self.incarnations += 1;
        let region = &self.regions[&id];
        let origin = if self.broken == Some(Broken::SameOrigin) { region.store.origin() } else { next };
        (origin, self.incarnation_begins_above(id))
    }

    /// Returns a time above all stamps of a region.
    fn incarnation_begins_above(&self, id: u8) -> Time {
        let (now, store) = (self.now(id), &self.regions[&id].store);
        let mark = (0..store.stripes()).map(|index| store.lock(index).watermark(now.wall)).max();
        mark.unwrap_or(now.wall).next()
    }

    /// Lets this store forget ended incarnations as early as the rule allows.
    pub(super) fn forget_early_incarnations(&self, store: &Store) {
        let waits_for_round = self.broken != Some(Broken::NoRound);
        store.update_matrix(|matrix| matrix.set_forgetting(Forgetting { waits_for_round, ..FORGETTING }));
    }

    /// Returns the next incarnation of a region. There are few numbers, so each is reused often. A number is free only
    /// if no store lists it.
    fn free_number(&self, id: u8) -> Option<Origin> {
        let region = &self.regions[&id];
        let current = region.store.origin().incarnation().number();
        let numbers = (1..NUMBERS).map(|next| origin(id, (current + next * NUMBERS_APART) % INCARNATIONS));
        let is_listed = |store: &Store, number: Origin| {
            (0..store.stripes()).any(|index| store.lock(index).seen().origins().any(|origin| origin == number))
                || store.origin() == number
                || store.matrix().is_taken(number, Time::MAX)
        };
        let stores = self
            .regions
            .values()
            .flat_map(|region| std::iter::once(&region.store).chain(region.copy.as_ref().map(|copy| &copy.store)));
        let stores: Vec<&Store> = stores.collect();
        numbers.into_iter().find(|number| !stores.iter().any(|store| is_listed(store, *number)))
    }

    /// Executes the steps that are more frequent in a world in which regions often start new incarnations.
    pub(super) fn step_of_incarnations(&mut self) {
        let id = self.pick();
        match self.random.random_range(0..24) {
            0 if self.free_number(id).is_some() => self.lose_everything(id),
            1..12 => self.collect(id),
            _ => {}
        }
    }

    /// Returns whether a region may start another incarnation.
    pub(super) fn may_restart(&self, id: u8) -> bool {
        !self.forgets_incarnations || self.free_number(id).is_some()
    }

    /// Checks that no region lists more ended incarnations than allowed.
    pub(super) fn check_incarnations(&self) -> Result<(), String> {
        for (id, region) in self.regions.iter().filter(|_| self.forgets_incarnations) {
            let matrix = region.store.matrix();
            let mut listed = std::collections::BTreeSet::new();
            each_stripe(&region.store, |stripe| listed.extend(stripe.seen().origins()));
            listed.retain(|origin| !matrix.is_live(*origin));
            if listed.len() > FORGETTING.incarnations_max {
                return Err(format!("region {id} lists {listed:?}, which have ended"));
            }
        }
        Ok(())
    }

    pub(super) fn peers_of(&self, id: u8) -> impl Iterator<Item = u8> + use<> {
        let count = self.regions.len() as u8;
        (1..=count).filter(move |peer| *peer != id)
    }

    pub(super) fn lose_everything(&mut self, id: u8) {
        let source = self.pick_other(id);
        let (origin, start) = self.next_incarnation(id);
        let store = self.store(origin, start, &self.regions[&id].config, self.peers_of(id));
        self.restart(id, store, start);
        self.note(format!("{id} lost everything, is {origin} and clones {source}"));
        if self.random.random_ratio(1, 2) {
            self.clone_from(id, source, true);
            let source = self.pick_other(id);
            self.note(format!("the clone was interrupted; {id} clones the rest from {source}"));
            self.clone_from(id, source, false);
        } else {
            self.clone_from(id, source, false);
        }
    }

    /// Sends region `id` all data of `source` that it is missing, or only a part if the transfer is `cut`.
    pub(super) fn clone_from(&mut self, id: u8, source: u8, cut: bool) {
        introduce(&self.regions[&source], &self.regions[&id]);
        let parcels_max = if cut { self.random.random_range(1..35_000) } else { usize::MAX };
        let (from, to) = (&self.regions[&source].store, &self.regions[&id].store);
        let (scope, seen) = (Scope::Region(region(source)), to.seen_table(self.now(id)));
        let mut feed = Feed::clone_rest(from, scope, to.origin(), seen);
        let heard =
            drain(&mut feed, from, self.now(source), to, &mut Intake::of_region(None), self.now(id), parcels_max);
        heard.into_iter().for_each(|(key, stamp)| self.knows(id, key, stamp));
    }

    pub(super) fn make_copy(&mut self, id: u8) {
        let (origin, start) = self.next_incarnation(id);
        let config = Config { max_memory: 0, ..self.regions[&id].config.clone() };
        let store = self.store(origin, start, &config, self.peers_of(id));
        let from = &self.regions[&id].store;
        let mut copy =
            Copy { feed: Feed::clone_all(from, Scope::Everything, origin), store, intake: Intake::default() };
        drain(&mut copy.feed, from, self.now(id), &copy.store, &mut copy.intake, self.now(id), usize::MAX);
        self.region_mut(id).copy = Some(copy);
        self.note(format!("{id} is copied"));
    }

    /// Returns the region whose clock is wrong, or else a region that still has records from the future. A new primary
    /// can have those if it had not followed its restamped predecessor to the end.
    pub(super) fn region_with_future_stamps(&self) -> Option<u8> {
        let present = self.wall.after(2 * MAX_DRIFT);
        let holds_some = |id: &u8| !self.regions[id].store.ahead(present).is_none();
        self.ahead.or_else(|| self.regions.keys().copied().find(holds_some))
    }

    /// Corrects the clock of a region, and restamps its records.
    pub(super) fn restamp(&mut self, id: u8) {
        self.ahead = None;
        let (limit, before) = (self.now(id).wall.after(2 * MAX_DRIFT), self.shown(id));
        let incarnation = self.younger(id);
        let restamping = Restamping { origin: incarnation, birth: limit };
        let ahead = self.regions[&id].store.restamp(restamping, limit);
        self.note(format!("{id} is restamped as {incarnation}, born at {limit:?}: {ahead:?}"));
        self.restamped += ahead.records;
        if self.shown(id) != before {
            self.wrong = Some(format!("region {id} shows {:?} after {before:?}", self.shown(id)));
        }
        self.break_links(id);
        self.region_mut(id).birth = limit;
        self.copy_follows_restamped(id, restamping);
        // Records of other regions are within the allowed drift, unless they came from this clock.
        let is_changed = |stamp: &Stamp| stamp.time > limit.after(HORIZON) && stamp.origin.region() == region(id);
        self.writes.retain(|(_, stamp)| !is_changed(stamp));
        for (key, name) in KEYS.iter().enumerate() {
            // A write with a future stamp now has a new stamp. If it was discarded, the floor of its slot replaces it.
            let store = &self.regions[&id].store;
            let floor = || store.lock(store.stripe_of(Slot::of(name))).floor(Slot::of(name));
            let stamp = stamp_of(store, name).unwrap_or_else(floor);
            // Except if the write was lost earlier with the region's memory.
            let is_lost = self.lossy && stamp.origin != incarnation;
            let known = &mut self.region_mut(id).known;
            known
                .entry(key)
                .and_modify(|known| *known = if known.time > limit.after(HORIZON) { stamp } else { *known });
            let winner = self.winners.get(&key).filter(|(winner, _)| is_changed(winner) && !is_lost);
            if let Some((_, value)) = winner {
                self.writes.push((key, stamp));
                self.written.insert((key, stamp), value.clone());
            }
        }
        // A region that did not know these future writes may have written above their new stamps.
        self.written.retain(|(_, stamp), _| !is_changed(stamp));
        self.winners = self.written.iter().map(|((key, stamp), value)| (*key, (*stamp, value.clone()))).collect();
    }

    /// Replaces records from the future on a copy by the restamped records of its region. Sometimes this is
    /// interrupted, and continues with the copy's current data.
    fn copy_follows_restamped(&mut self, id: u8, restamping: Restamping) {
        let Some(Copy { store, .. }) = self.regions.get_mut(&id).and_then(|region| region.copy.take()) else { return };
        let (incarnation, now, is_cut) = (self.younger(id), self.now(id), self.random.random_ratio(1, 3));
        let source = &self.regions[&id].store;
        store.follow(restamping.origin, restamping.birth);
        let horizon = restamping.birth.after(HORIZON);
        let is_others = |stamp: Stamp| stamp.time > horizon && stamp.origin.region() != region(id);
        // A slot with future records of another region is dropped completely.
        let is_dropped = |name: &[u8]| {
            let mut others = KEYS.iter().filter(|other| Slot::of(other) == Slot::of(name));
            others.any(|other| stamp_of(&store, other).is_some_and(is_others))
        };
        let shown = KEYS.iter().zip(shown_by(&store)).map(|(name, shown)| shown.filter(|_| !is_dropped(name)));
        let mut shown: Vec<_> = shown.collect();
        store.follow_restamped(restamping);
        let seen = store.seen_table(now);
        let mut feed = Feed::resume(source, Scope::Everything, incarnation, seen);
        let (mut intake, mut left) = (Intake::of_restamped(restamping), self.random.random_range(0..30));
        loop {
            let (mut parcels, mut heard) = (Vec::new(), Vec::new());
            let polled = feed.poll(source, now, 1, |item| {
                parcels.push(Parcel::of(item));
                1
            });
            for parcel in &parcels {
                // The copy lags. If its source lost a key by a flush, the copy loses it when the flush arrives, even if
                // there was a later write.
                let flushed = KEYS.iter().zip(&mut shown).filter(|(key, _)| is_flushed_by(parcel, &store, key));
                flushed.for_each(|(_, shown)| *shown = None);
                take(&store, &mut intake, parcel, &Seen::new(), now, &mut heard);
            }
            let here = shown.iter().zip(shown_by(source)).map(|(before, source)| before.is_some() && source.is_some());
            if here.zip(shown_by(&store)).any(|(was_here, after)| was_here && after.is_none()) {
                self.wrong = Some(format!("a copy of region {id} shows {:?} after {shown:?}", shown_by(&store)));
            }
            if polled == Polled::Drained || is_cut && left == 0 {
                break;
            }
            left -= usize::from(left > 0);
        }
        if !is_cut {
            intake.drop_replaced(&store);
        }
        store.begin_incarnation(incarnation, restamping.birth, restamping.birth);
        self.region_mut(id).copy = Some(Copy { feed, store, intake });
    }

    pub(super) fn younger(&mut self, id: u8) -> Origin {
        let region = self.region_mut(id);
        region.incarnations += 1;
        origin(id, region.incarnations)
    }

    /// Returns what the clients of a region read.
    fn shown(&self, id: u8) -> Vec<Option<Value>> {
        shown_by(&self.regions[&id].store)
    }

    pub(super) fn copy_follows(&mut self, id: u8) {
        let (now, bytes) = (self.now(id), self.random.random_range(1..200));
        let region = self.region_mut(id);
        let Some(copy) = &mut region.copy else { return };
        let mut parcels = Vec::new();
        copy.feed.poll(&region.store, now, bytes, |item| {
            parcels.push(Parcel::of(item));
            parcels[parcels.len() - 1].bytes()
        });
        parcels
            .iter()
            .for_each(|parcel| take(&copy.store, &mut copy.intake, parcel, &Seen::new(), now, &mut Vec::new()));
        self.note(format!("{id}'s copy follows"));
    }

    pub(super) fn fail_over(&mut self, id: u8) {
        let Some(copy) = self.regions.get_mut(&id).and_then(|region| region.copy.take()) else { return };
        let start = self.incarnation_begins_above(id);
        let (store, peers) = (copy.store, self.peers_of(id));
        store.update_matrix(|matrix| *matrix = Matrix::new(store.origin(), start, peers.map(region)));
        if self.forgets_incarnations {
            self.forget_early_incarnations(&store);
        }
        each_stripe(&store, |stripe| _ = stripe.watermark(start));
        let config = &self.regions[&id].config;
        config.limit(&store, config.max_memory);
        self.note(format!("{id} fails over to {}", store.origin()));
        self.restart(id, store, start);
    }

    /// Continues the region with `store`, and breaks its links.
    pub(super) fn restart(&mut self, id: u8, store: Store, birth: Time) {
        self.lossy = true;
        self.break_links(id);
        let known = KEYS
            .iter()
            .enumerate()
            .filter_map(|(key, name)| Some((key, held_life(self.lives.as_ref(), &store, name)?.0)))
            .collect();
        let region = self.region_mut(id);
        region.versions.clear();
        region.dropped_before += dropped(&region.store);
        (region.store, region.birth, region.known, region.copy) = (store, birth, known, None);
        if self.forgets_incarnations {
            // Data that only the former incarnation had is gone, so no region can be missing it.
            let regions = &self.regions;
            let is_known =
                |key: usize, stamp: Stamp| regions.values().any(|region| region.known.get(&key) >= Some(&stamp));
            self.writes.retain(|(key, stamp)| is_known(*key, *stamp));
        }
    }

    pub(super) fn break_links(&mut self, id: u8) {
        for (pair, link) in &mut self.links {
            if pair.0 == id || pair.1 == id {
                *link = Link::new(link.up);
            }
        }
    }
}

/// Returns whether the parcel is a flush that removes the key from this store.
fn is_flushed_by(parcel: &Parcel, store: &Store, key: &[u8]) -> bool {
    let node_store::FeedItem::Flush { slots, flush: node_store::Flush { stamp: flush, .. } } = &parcel.item() else {
        return false;
    };
    slots.contains(Slot::of(key)) && held(store, key).is_some_and(|(stamp, ..)| stamp <= *flush)
}

/// Returns the stamp of a key's record, which may be a value or not.
fn stamp_of(store: &Store, name: &[u8]) -> Option<Stamp> {
    let at = store.address(name);
    store.lock(store.stripe_of(at.slot)).record(at, name).map(|record| record.stamp)
}

/// Returns what the clients of this store read.
fn shown_by(store: &Store) -> Vec<Option<Value>> {
    KEYS.iter().map(|name| held(store, name).map(|(_, value, expiry)| (value, expiry))).collect()
}
