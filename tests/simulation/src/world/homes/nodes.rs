//! What each process knows about the home, and how that moves.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use clock::Time;
use node_cluster::{
    MapCommand, Run, ShardId,
    homes::{Charter, Facts, Home, HomeChange, HomeRule, Keys, Standing, Table, Title, Titles},
};
use node_protocol::slot::SlotSet;
use node_store::Token;
use rand::RngExt;

use super::{Homes, Place, World};
use crate::{Broken, names, world::NAMES};

/// After how long a move asks for the last writes again.
const ARRIVAL_MAX: Duration = Duration::from_secs(2);

/// One run of a process.
pub(super) struct Node {
    run: Run,
    facts: Facts,
    table: Table,
    /// In the monotonic time of the process.
    started: Duration,
}

/// The end of a move.
pub(super) struct Arrival {
    title: Title,
    began: Duration,
    /// The tokens of the former home's shards, and when the last one was known.
    tokens: BTreeMap<ShardId, String>,
    released: Option<Time>,
    /// The primaries that have the last writes: in which slots, and since when.
    reached: BTreeMap<usize, (Run, SlotSet, Duration)>,
    /// The slots in which their replicas have them, too.
    kept: SlotSet,
}

impl Node {
    fn new(world: &World, place: Place) -> Self {
        let (process, others) = (world.process(place), (0..world.regions.len()).filter(|other| *other != place.0));
        let keys = Keys { database: None, starts_with: "homed:".to_owned() };
        let rules = vec![HomeRule { keys, home: Some(NAMES[0].to_owned()), reads_at_home: false }];
        let (now, own) = (process.clock.at(world.now), Arc::new(Charter { rules, titles: Titles::default() }));
        let peers = others.map(|other| (NAMES[other].to_owned(), None)).collect();
        let facts = Facts { region: NAMES[place.0].to_owned(), own, peers, started: now.wall, is_filled: false };
        Self { run: process.node.run, table: facts.table(), facts, started: now.monotonic }
    }

    pub(super) fn home(&self) -> &Home {
        &self.table.all()[0]
    }
}

impl Homes {
    /// Gives each process the titles of its map and what it hears, and finds out whether it is filled.
    pub(super) fn follow_facts(&mut self, world: &mut World) {
        let sizes = || world.regions.iter().map(|region| region.processes.len()).enumerate();
        for place in sizes().flat_map(|(region, size)| (0..size).map(move |index| (region, index))) {
            let process = world.process(place);
            if self.nodes.get(&place).is_none_or(|node| node.run != process.node.run) {
                self.nodes.insert(place, Node::new(world, place));
            }
            let region = self.random.random_range(0..world.regions.len());
            let other = (region, self.random.random_range(0..world.regions[region].processes.len()));
            let is_heard =
                world.is_running(other) && world.has_line(region, place.0) && world.process(other).map.is_founded();
            let told = self.nodes.get(&other).filter(|it| is_heard && it.run == world.process(other).node.run);
            let (told, is_filled) = (told.map(|other| other.facts.own.clone()), self.is_filled(world, place));
            let Some(Node { facts, table, .. }) = self.nodes.get_mut(&place).filter(|_| world.is_running(place)) else {
                continue;
            };
            let mut has_changed = std::mem::replace(&mut facts.is_filled, is_filled) != is_filled;
            if facts.own.titles != *process.map.titles() {
                Arc::make_mut(&mut facts.own).titles.clone_from(process.map.titles());
                has_changed = true;
            }
            if let Some(heard) = facts.peers.get_mut(NAMES[region]).filter(|heard| told.is_some() && **heard != told) {
                (*heard, has_changed) = (told, true);
            }
            if has_changed {
                *table = facts.table();
            }
        }
        for (&(region, index), node) in &self.nodes {
            world.regions[region].processes[index].is_filling = node.table.is_filling;
        }
    }

    fn is_filled(&self, world: &World, place: Place) -> bool {
        let (node, process, region) = (&self.nodes[&place], world.process(place), &world.regions[place.0]);
        if node.facts.is_filled || world.options.broken == Some(Broken::HomeServesEmpty) {
            return true;
        }
        let is_filled_at = |slot| {
            let owner = region.owner_index(slot).map(|index| (place.0, index));
            let is_current = |owner: &Place| world.process(*owner).speaks.is_some() && world.is_running(*owner);
            let node = owner.filter(is_current).and_then(|owner| Some((self.nodes.get(&owner)?, world.process(owner))));
            node.is_some_and(|(node, owner)| node.run == owner.node.run && node.facts.is_filled)
        };
        let Some((shard, _)) = process.map.shard_of(process.node.id) else { return false };
        let first = process.map.slots(shard).iter().next();
        let Some(inbound) = world.inbound[place.0][place.1].as_ref().filter(|_| first.is_some()) else {
            return (process.progress.holding().is_some() || process.speaks.is_some())
                && is_filled_at(first.unwrap_or(names::slot(0)));
        };
        let now = process.clock.at(world.now);
        node.facts.unheard().next().is_none()
            && inbound.peers.len() + 1 == world.regions.len()
            && inbound.links.has_heard_all(&process.store, now.monotonic.saturating_sub(node.started), now)
    }

    /// Lets the operator order a move now and then, and each region take the next step of one.
    pub(super) fn move_home(&mut self, world: &mut World) {
        for (region, name) in NAMES.iter().enumerate().take(world.regions.len()) {
            let Some(place) = world.regions[region].owner_index(names::slot(0)).map(|index| (region, index)) else {
                continue;
            };
            let (node, to) = (&self.nodes[&place], self.random.random_range(0..world.regions.len()));
            let is_ordered = self.random.random_ratio(1, 20) && to != region && !world.are_faults_suspended;
            let change = match node.home().standing {
                _ if !world.is_running(place) || self.random.random_ratio(2, 3) => None,
                _ if node.table.news().is_some() => node.table.news(),
                Standing::Here if is_ordered && world.has_line(region, to) => {
                    Some(node.facts.leave(node.home(), NAMES[to], world.process(place).clock.at(world.now).wall))
                }
                Standing::Arriving if is_ordered && node.home().may_return_to(NAMES[to]) => {
                    Some(node.facts.leave(node.home(), NAMES[to], world.process(place).clock.at(world.now).wall))
                }
                Standing::Arriving => self.arrive(world, place),
                _ => None,
            };
            if let Some(change) = change {
                world.note(|| format!("{name}: {change:?}"));
                world.regions[region].now = world.now;
                world.regions[region].append(None, MapCommand::SetHomes(change));
            }
        }
    }

    /// Takes a step towards the end of a move. Returns the change that ends it.
    fn arrive(&mut self, world: &World, place: Place) -> Option<HomeChange> {
        let Home { keys, title, .. } = self.nodes[&place].home();
        let (title, index_of) = (title.as_ref()?, |name: &str| NAMES.iter().position(|other| *other == name));
        let from = index_of(title.from.as_ref()?)?;
        let former =
            self.arrivals.remove(&place.0).filter(|it| it.title == *title && world.now < it.began + ARRIVAL_MAX);
        let arrival = self.arrivals.entry(place.0).or_insert(former.unwrap_or_else(|| Arrival {
            title: title.clone(),
            began: world.now,
            tokens: BTreeMap::new(),
            released: None,
            reached: BTreeMap::new(),
            kept: SlotSet::new(),
        }));
        let confirms = |at: Place| {
            let (Node { table, facts, .. }, process) = (&self.nodes[&at], world.process(at));
            let (now, lag) = (process.clock.at(world.now).wall, |name: &str| Some(world.lag(at, index_of(name)?)));
            let is_primary = world.is_running(at) && process.speaks.is_some();
            is_primary && table.confirm_move((keys, title.term), facts.is_filled, now, lag).is_ok()
        };
        let primaries = |region: usize| {
            let of = &world.regions[region];
            of.shards().map(move |(id, shard)| (id, (region, of.index_of(shard.primary))))
        };
        for (shard, at) in primaries(from).filter(|(_, at)| confirms(*at) && world.has_line(place.0, from)) {
            let process = world.process(at);
            let now = process.clock.at(world.now);
            if process.has_lease(now.monotonic) {
                arrival.tokens.entry(shard).or_insert_with(|| process.store.token_after(now.wall).to_string());
            }
        }
        primaries(from).all(|(shard, _)| arrival.tokens.contains_key(&shard)).then_some(())?;
        let released = *arrival.released.get_or_insert(world.process(place).clock.at(world.now).wall);
        let token: Token = arrival.tokens.values().cloned().collect::<Vec<_>>().join(",").parse().ok()?;
        for (_, at) in primaries(place.0).filter(|(_, at)| confirms(*at)) {
            let (process, now) = (world.process(at), world.process(at).clock.at(world.now));
            if token.is_reached(&process.store) || world.options.broken == Some(Broken::HomeBeginsEarly) {
                let slots = process.store.claim().slots.as_ref().clone();
                let (run, slots, since) =
                    arrival.reached.entry(at.1).or_insert((process.node.run, slots, now.monotonic));
                if *run == process.node.run && world.may_acknowledge(at, *since) {
                    arrival.kept.add(slots);
                }
            }
        }
        let is_over = (0..names::SLOTS).all(|number| arrival.kept.contains(names::slot(number)));
        is_over.then(|| HomeChange::Adopt(vec![(keys.clone(), title.settled(released))].into()))
    }

    /// Returns the regions in which a node would carry out a write.
    fn serving(&self, world: &World) -> BTreeSet<usize> {
        let serves = |(place, node): &(&Place, &Node)| {
            let process = world.process(**place);
            let may_write = |number| process.would_write(names::slot(number), process.clock.at(world.now).monotonic);
            node.home().standing == Standing::Here && world.is_running(**place) && (0..names::SLOTS).any(may_write)
        };
        self.nodes.iter().filter(serves).map(|(place, _)| place.0).collect()
    }

    pub(super) fn check_one_home(&self, world: &World) -> Result<(), String> {
        let serving = self.serving(world);
        if serving.len() > 1 { Err(format!("the regions {serving:?} are homes at once")) } else { Ok(()) }
    }

    /// Checks that all nodes know the same home, which serves.
    pub(super) fn check_settled(&self) -> Result<(), String> {
        let homes: Vec<_> = self.nodes.values().map(|node| (&node.home().region, &node.home().standing)).collect();
        let is_settled = homes.iter().all(|it| it.0 == homes[0].0 && matches!(it.1, Standing::Here | Standing::Away));
        if is_settled { Ok(()) } else { Err(format!("the nodes have {homes:?}")) }
    }
}
