//! The end of a world: waits until it has settled, reads the final state, and judges everything.

use std::{collections::BTreeMap, time::Duration};

use clock::{Stamp, Time};
use scenario::{
    History,
    history::{Action, Found, Key, Last, Loss, Operation, RegionIndex, Skew},
    key::{Kind, LISTED, Prefix},
    misses::Victims,
    oracles::{ALL, bystanders},
    order::Order,
};

use super::{NAMES, Pressure, World, faults::AHEAD_MAX};
use crate::{
    names::{slot, stored},
    region::{DRIFT_MAX, Process, Region},
};

/// How long regions may take until they hold the same data, once they are ready.
const SETTLE: Duration = Duration::from_secs(8);
/// How many violations are reported.
const TOLD: usize = 3;

/// The statistics of a world without violations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// How many operations clients made.
    pub operations: usize,
    /// How many faults happened, in regions and between them.
    pub faults: u64,
    /// In how many turns a stream was busy.
    pub busy_turns: u64,
    /// How many keys were evicted.
    pub evicted: u64,
    /// How much each oracle has judged whose feature the world has.
    pub judged: BTreeMap<&'static str, usize>,
    /// How many bystanders were judged, and how many were written.
    pub bystanders: (usize, usize),
}

/// The state of a key: its stamp unless it has members or increments, its value, and when it expires.
type KeyState = Option<(Option<Stamp>, Found, i64)>;

/// All keys that clients have used, with their stored names.
pub(super) type Keys = [(Key, Vec<u8>)];

impl World {
    /// Returns whether all streams are up and every primary is complete, as far as the primaries know.
    pub(super) fn is_linked(&self) -> bool {
        let places = 0..self.regions.len();
        let pairs = places.clone().flat_map(|one| (0..self.regions.len()).map(move |other| (one, other)));
        let pairs: Vec<_> = pairs.filter(|(one, other)| self.are_peers(*one, *other)).collect();
        let primaries = |place: usize| self.inbound[place].iter().flatten();
        let expected: usize = pairs.iter().map(|(from, _)| primaries(*from).count()).sum();
        let is_complete = self.members().flat_map(primaries).all(|inbound| inbound.links.is_complete());
        let shards = |place: usize| self.regions[place].shards().count();
        // Nothing is sent to a primary without slots.
        let owners =
            |place: usize| self.regions[place].shards().filter(|(id, _)| self.regions[place].has_slots(*id)).count();
        let ends: usize = pairs.iter().map(|(from, to)| shards(*from) * owners(*to)).sum();
        let streams = self.incoming.values().filter(|end| end.is_streaming()).count();
        let outgoing = || self.outgoing.values().filter(|end| self.are_peers(end.region, end.to));
        outgoing().filter(|end| end.is_up()).count() == expected
            && expected == outgoing().count()
            && is_complete
            && streams >= ends
    }

    pub(super) fn describe_links(&self) -> String {
        let out = self.outgoing.values().map(|end| {
            format!(
                "\n{}{} -> {}: {:?} {:?}",
                NAMES[end.region],
                end.index,
                NAMES[end.to],
                end.stream.sender.phase(),
                end.connection()
            )
        });
        let incoming = self.incoming.values().map(|end| {
            let held = end.end.receiver.is_held();
            format!(
                "\n{}{} <- {}: streams {}, held {held}",
                NAMES[end.region],
                end.index,
                NAMES[end.from()],
                end.is_streaming()
            )
        });
        let of_region = |region: &Vec<Option<super::Inbound>>| {
            let complete = region.iter().map(|inbound| inbound.as_ref().map(|inbound| inbound.links.is_complete()));
            format!("\ncomplete: {:?}", complete.collect::<Vec<_>>())
        };
        out.chain(incoming).chain(self.inbound.iter().map(of_region)).collect()
    }

    /// Waits until all regions and replicas hold the same data and the frontiers are recent, at most for [`SETTLE`].
    /// Returns all keys.
    pub(super) fn settle(&mut self) -> Result<Box<Keys>, String> {
        // In a slow world, fields go on expiring for longer, each at another moment on each node.
        let until = self.now + self.options.leisurely(SETTLE) + self.copy_time();
        while self.now < until && !self.have_workers_ended() {
            self.pass(Duration::from_millis(50))?;
        }
        if !self.have_workers_ended() {
            let open: String = self.regions.iter().map(Region::describe_requests).collect();
            return Err(format!("clients: some have no answer after {SETTLE:?}{open}"));
        }
        let keys: Box<Keys> = self.journal.history.borrow().keys().into_iter().map(|key| (key, stored(key))).collect();
        // Equal regions may still lack a delete of a key that only has fills.
        let is_delete = |operation: &&Operation| operation.action == Action::Delete && operation.is_done();
        let deleted = self.journal.history.borrow().operations.iter().filter(is_delete).map(|it| it.returned).max();
        let is_settled = |world: &Self| {
            world.check_frontier().is_ok()
                && deleted.is_none_or(|deleted| world.has_arrived(deleted))
                && world.are_equal(&keys)
                && !keys.iter().any(|(key, name)| world.is_awaited_by_all(*key, name))
                && world.check_greatest().is_ok()
                && world.check_replicas(&keys).is_ok()
        };
        let wait = |world: &mut Self| {
            while world.now < until && !is_settled(world) {
                world.pass(Duration::from_millis(50))?;
            }
            Ok::<_, String>(())
        };
        wait(self)?;
        if self.regions.iter().any(Region::evicts) {
            // Their replicas need not ever be equal, so nothing has waited for them.
            self.pass(Duration::from_millis(500))?;
            wait(self)?;
        }
        Ok(keys)
    }

    /// Returns whether each owner of slots has what all other regions had written by a time.
    pub(super) fn has_arrived(&self, written: Duration) -> bool {
        self.members().all(|to| {
            let owners = (0..self.regions[to].processes.len()).filter(|index| {
                let owned = self.regions[to].processes[*index].store.owned();
                self.inbound[to][*index].is_some() && owned.is_none_or(|owned| !owned.is_empty())
            });
            let mut pairs = owners.flat_map(|index| self.members().map(move |from| (index, from)));
            pairs.all(|(index, from)| from == to || self.lag((to, index), from) <= self.now - written)
        })
    }

    /// Returns how far a process is behind a region.
    pub(super) fn lag(&self, (region, index): (usize, usize), from: usize) -> Duration {
        let process = &self.regions[region].processes[index];
        let (store, now) = (&process.store, process.clock.at(self.now));
        let inbound = self.inbound[region][index].as_ref();
        inbound
            .map_or(Duration::MAX, |it| it.links.lag(store, &store.seen_minima(now), self.regions[from].make.id, now))
    }

    fn are_equal(&self, keys: &Keys) -> bool {
        let is_held = |place: usize, key, name| self.key_state(&self.regions[place], key, name).is_some();
        // The listed region may have got only a marker, and is still asking for the value.
        let mut listed =
            keys.iter().filter(|(key, _)| key.prefix == Prefix::Listed && matches!(key.kind, Kind::Bystander(_)));
        listed.all(|(key, name)| {
            is_held(LISTED.0.into(), *key, name) || !self.members().any(|at| is_held(at, *key, name))
        }) && keys.iter().filter(|(key, _)| key.is_everywhere()).all(|(key, name)| {
            let standing: Vec<_> =
                self.members().map(|at| (&self.regions[at], self.key_state(&self.regions[at], *key, name))).collect();
            let Some(some @ (.., expires)) = standing.iter().find_map(|(_, state)| state.as_ref()) else {
                return true;
            };
            let may_evict =
                |region: &Region| region.evicts() && !is_fetching(region, name) && (!region.fills() || *expires >= 0);
            standing.iter().all(|(region, state)| state.as_ref().map_or_else(|| may_evict(region), |it| it == some))
        })
    }

    /// Returns whether all regions hide a key, and still ask each other for a missing part.
    fn is_awaited_by_all(&self, key: Key, name: &[u8]) -> bool {
        let mut regions = self.members().map(|at| &self.regions[at]);
        regions.all(|region| is_fetching(region, name) && self.key_state(region, key, name).is_none())
    }

    /// Returns the state of a key at the primary of its slot.
    pub(super) fn key_state(&self, region: &Region, key: Key, name: &[u8]) -> KeyState {
        self.key_state_at(region.owner(name)?, key, name)
    }

    /// Returns the state of a key at a node.
    pub(super) fn key_state_at(&self, process: &Process, key: Key, name: &[u8]) -> KeyState {
        let (store, now) = (&process.store, process.clock.at(self.now));
        let at = store.address(name);
        let stripe = || store.lock(store.stripe_of(at.slot));
        let held = stripe().probe(at, name, now.wall)?;
        // Each node folds patches in its own time.
        let is_patched = matches!(key.kind, Kind::Pattern(_));
        let stamp = (!is_patched && stripe().holds_collection(at, name) == Some(false)).then_some(held.stamp);
        let expires = held.expiry.map_or(-1, |expiry| i64::try_from(expiry.unix_ms()).unwrap_or(i64::MAX));
        Some((stamp, process.found(name, now)?, expires))
    }

    /// Judges everything that clients saw.
    pub(super) fn judge(&self, keys: &Keys) -> Result<Verdict, String> {
        let history = self.history(keys);
        let order = Order::new(&history);
        let faults = self.faults + self.regions.iter().map(|region| region.faults).sum::<u64>();
        let (operations, bystanders) = (history.requests().count(), bystanders::coverage(&history, &order));
        let evicted = self.regions.iter().map(|region| region.reasons.evicted).sum();
        let mut verdict =
            Verdict { operations, faults, evicted, busy_turns: self.busy_turns, judged: BTreeMap::new(), bystanders };
        for oracle in ALL.iter().filter(|oracle| self.options.only.is_none_or(|only| only == oracle.name)) {
            let finding = oracle.judge(&history, &order);
            if self.has_feature_of(oracle.name, &history, &order) {
                verdict.judged.insert(oracle.name, finding.judged);
            }
            if finding.violations.is_empty() {
                continue;
            }
            let told = finding.violations.iter().take(TOLD).map(|violation| {
                let operations = violation.operations.iter().map(|one| format!("\n    {}", history.show(one)));
                format!("\n  {}: {}{}", violation.about, violation.what, operations.collect::<String>())
            });
            return Err(format!("{}: {}", oracle.name, told.collect::<String>()));
        }
        Ok(verdict)
    }

    /// Returns whether the load has what an oracle judges.
    fn has_feature_of(&self, oracle: &str, history: &History, order: &Order<'_>) -> bool {
        let has =
            |is_one: &dyn Fn(&Operation) -> bool| history.operations.iter().any(|one| one.is_done() && is_one(one));
        let mix = &self.journal.load.mix;
        match oracle {
            "members" => mix.members > 0,
            "streams" => mix.streams > 0,
            "fields" => mix.fields > 0,
            "patterns" => mix.patterns > 0,
            "fills" => mix.fill > 0,
            "reach" => mix.reach > 0,
            "own-writes" => has(&|one| matches!(one.action, Action::Follow(_)) && one.key.is_register()),
            "waits" => {
                has(&|one| matches!(one.action, Action::Follow(_) | Action::Confirm(_)) && !one.key.is_register())
            }
            "sums" => has(&|one| one.action == Action::Increment && order.first_flush(one.key) == Duration::MAX),
            "refusals" => !history.forgets_early && history.outsiders.is_empty(),
            "flushes" => !history.flushes.is_empty(),
            // Only real servers have these.
            "announced" | "drops" | "ids" | "messages" | "tracking" => false,
            _ => true,
        }
    }

    /// Returns the history of all clients, with the final state of all keys.
    fn history(&self, keys: &Keys) -> History {
        let mut history = self.journal.history.take();
        history.close();
        history.operations.sort_by_key(|operation| (operation.called, operation.client, operation.returned));
        let regions = || (0..).map(RegionIndex).zip(&self.regions);
        for ((key, name), (place, region)) in keys.iter().flat_map(|key| regions().map(move |region| (key, region))) {
            for (nth, index) in region.holders(slot(key.number)).into_iter().enumerate() {
                let state = self.key_state_at(&region.processes[index], *key, name);
                let (found, expires_ms) = state.map_or((None, -1), |(_, found, expires)| (Some(found), expires));
                let last =
                    Last { region: place, replica: (nth > 0).then(|| index.to_string()), key: *key, found, expires_ms };
                (if nth == 0 { &mut history.last } else { &mut history.on_replicas }).push(last);
            }
        }
        let evicted: Vec<_> = regions().filter(|(_, region)| region.evicts()).map(|(place, _)| place).collect();
        let has = |pressure| self.regions.iter().any(|region| region.make.pressure == Some(pressure));
        let forgets_early = has(Pressure::ForgetsEarly);
        let victims = [(Pressure::EvictsSettled, Victims::Settled), (Pressure::EvictsExpiring, Victims::Expiring)];
        let victims = victims.into_iter().find(|(pressure, _)| has(*pressure)).map(|(_, victims)| victims);
        let has_outsider = self.has_outsider();
        History {
            regions: NAMES[..self.regions.len()].iter().map(|name| (*name).to_owned()).collect(),
            judged: self.members().map(|place| RegionIndex(place as u8)).collect(),
            evicted,
            victims: victims.unwrap_or_default(),
            has_full_region: self.regions.iter().any(Region::fills),
            has_older_peer: self.options.has_older_peer,
            forgets_early,
            has_failover_doubts: self.regions.iter().any(|region| region.reasons.has_failover_doubts),
            skips_replicas: self.journal.skips_replicas,
            outsiders: regions().last().map(|(place, _)| place).filter(|_| has_outsider).into_iter().collect(),
            absence: regions().last().zip(self.absence.clone()).map(|((place, _), time)| (place, time)),
            last_writes: regions().last().zip(self.last_writes.clone()).map(|((place, _), time)| (place, time)),
            joined: regions().last().zip(self.joined).map(|((place, _), at)| (place, at)),
            refused_news: regions().map(|(place, region)| (place, region.reasons.refused_news)).collect(),
            losses: regions().flat_map(|(place, region)| losses(place, region)).collect(),
            skews: self.regions.iter().map(|region| self.skew(region)).collect(),
            hold: self.journal.load.hold,
            max_drift: DRIFT_MAX,
            ..history
        }
    }

    /// Returns how far the clocks of a region were off since the start.
    fn skew(&self, region: &Region) -> Skew {
        let off = |process: &Process, now| {
            let right = Time::from_unix_ms(crate::region::START_MS).after(now);
            process.clock.at(now).wall.offset_from(right).nanos() / 1_000_000
        };
        if self.options.is_stormy {
            // The clocks may have been set in the meantime, and have drifted by up to half a percent.
            let most = region.make.offset_max / 1_000_000 + self.now.as_millis() as i64 / 200 + 1;
            let ahead = if self.has_jumps { AHEAD_MAX.as_millis() as i64 } else { 0 };
            let back_ms = (2 * region.make.offset_max / 1_000_000 + ahead).unsigned_abs();
            return Skew { least_ms: -most, most_ms: most + ahead, back_ms };
        }
        let all = region.processes.iter().flat_map(|process| [Duration::ZERO, self.now].map(|now| off(process, now)));
        Skew { least_ms: all.clone().min().unwrap_or(0) - 1, most_ms: all.max().unwrap_or(0) + 1, back_ms: 0 }
    }
}

/// Returns whether a region is asking the others for a key.
fn is_fetching(region: &Region, name: &[u8]) -> bool {
    region.owner(name).is_some_and(|Process { store, .. }| {
        let slot = store.address(name).slot;
        store.lock(store.stripe_of(slot)).is_asking(slot, name)
    })
}

fn losses(place: RegionIndex, region: &Region) -> impl Iterator<Item = Loss> {
    region.injuries.iter().map(move |injury| Loss {
        region: place,
        from: injury.from,
        until: injury.until.unwrap_or(Duration::MAX),
        whole: injury.whole,
    })
}
