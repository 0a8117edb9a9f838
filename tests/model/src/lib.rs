//! An exhaustive model of replication: merge, `seen`, frontier, floor, feed, and the ways in which a region starts and
//! ends.
//!
//! Random tests find frequent problems. They rarely find a problem that requires, for example, that a delete is
//! discarded between the two halves of a scan for a region that has just returned under a new name. Here a checker
//! ([stateright]) explores *every* order of a few such steps. In each reachable state of the model, called a world, it
//! checks the guarantees of the design ([`properties`]), and it reports the shortest path to a violation. To keep this
//! finite, the model is small: one slot, two keys, three regions, and for each configuration ([`configurations`]) a
//! limit on each event.
//!
//! # What the model contains
//! - *Merge*: the greater stamp wins. At equal stamps a value beats a marker. For an absent key the floor decides
//!   ([`region`]).
//! - *Stamps* above the region's clock, the key's stamp and the floor, with clocks that agree or drift arbitrarily.
//! - *Discarding* of tombstones and markers, at the frontier or before it. The floor rises in both cases. Eviction
//!   leaves a marker.
//! - *The feed* (`feed.rs`), at any moment and between any two regions. A tail delivers the records of the source's own
//!   origin, or the records that replaced them, and then a watermark. A scan delivers everything that the consumer has
//!   not seen, whatever its origin, or the whole slot if the consumer is under the floor. So the runs include a ring
//!   that overtakes its consumer, a cut of any length, and a path around a cut.
//! - *The frontier* (`frontier.rs`), from the rows that feeds deliver.
//! - *Incarnations*: a region that loses all data, a lagging replica that takes over, a region that joins empty and
//!   copies the data by a scan, and a region that is removed. Each new incarnation has a new origin. Regions that miss
//!   records of ended origins still get them.
//! - *Delays*: a record ahead of its watermark, a record that arrives any time after it was sent, and a scan in two
//!   halves with any events between them.
//!
//! # What the model leaves out, and why that is sound
//! - *Messages in flight.* A delivery is a pull: it takes the data that the source has at that moment. With a slow
//!   message the source may have moved on in the meantime. Late records cover this for records, and scans in two halves
//!   cover it for `seen`. A batch of several records is the same as one after the other, and a source that has not
//!   moved on is the same as a later pull.
//! - *A cursor in the log.* The consumer's `seen` replaces it. A cursor ahead of `seen` means that records arrived
//!   ahead of their watermark, which is a separate step. A cursor behind `seen` only sends stale records.
//! - *The ring.* A scan may happen although no record was lost, which allows more than the product does. At rest, only
//!   scans that the product starts by itself count: those for ended origins, and those for a region that has seen
//!   nothing or that misses discarded records.
//! - *Ties.* No two stamps have the same time. A region never issues a time twice, so a tie only occurs between
//!   regions, and their ids decide it. The model has both orders. `seen` and the frontier only compare times, and
//!   include every stamp of their time.
//! - *Values.* A stamp identifies the written value. Two records with the same stamp differ only in whether they are
//!   markers.
//! - *Several primaries, moving slots, flushes, expiry, relayed tails.* `tests/simulation` covers the first two. A
//!   flush is a floor that rises with nothing under it, and an expiry is an eviction. Relayed tails are replaced by
//!   scans.
//! - *How regions learn of a new incarnation.* All regions know at once that an origin has ended. The frontier is an
//!   exception: a row belongs to the former incarnation until the new one has reported.
//!
//! # How the number of worlds is limited
//! Times are ranks, data that nothing depends on is dropped, and the names of regions and keys do not matter
//! (`canonical.rs`).

mod canonical;
pub mod configurations;
mod feed;
mod frontier;
pub mod properties;
pub mod region;
pub mod rules;
mod telling;
pub mod world;

use stateright::{Checker, CheckerBuilder, HasDiscoveries, Model, Property};

use crate::{
    configurations::{Clocks, Configuration, Frontier},
    region::{Kind, REGIONS, Time},
    rules::{Broken, Rules},
    world::{Action, World, places},
};

/// One configuration under one set of rules, as input for the checker.
#[derive(Clone, Copy, Debug)]
pub struct Checked {
    /// The configuration to explore.
    pub configuration: Configuration,
    /// The rules.
    pub rules: Rules,
}

impl Model for Checked {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(&self.configuration)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        self.local_actions(world, actions);
        self.deliveries(world, actions);
        self.incarnations(world, actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        Some(self.step(world, action)?.least(&self.configuration))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all()
    }
}

/// The result of exploring all worlds of a configuration.
#[derive(Debug)]
pub struct Explored {
    /// The number of reachable worlds.
    pub worlds: usize,
    /// The number of steps between them.
    pub steps: usize,
    /// The greatest distance of a world from the first one, in steps.
    pub depth: usize,
    /// Whether some world came to rest after all allowed writes.
    pub came_to_rest: bool,
    /// A path to a violation of each property that does not hold.
    pub failures: Vec<Trace>,
}

/// A path to a world in which a property does not hold.
#[derive(Debug)]
pub struct Trace {
    /// The violated property.
    pub property: &'static str,
    /// The steps, each with the resulting world.
    pub steps: Vec<(Action, World)>,
    frontier: Frontier,
}

impl Checked {
    /// Returns one configuration under the designed rules.
    pub const fn as_designed(configuration: Configuration) -> Self {
        Self { configuration, rules: Rules::DESIGN }
    }

    /// Returns one configuration with one broken rule.
    pub const fn broken(configuration: Configuration, broken: Broken) -> Self {
        Self { configuration, rules: Rules::but(broken) }
    }

    /// Explores all worlds, or stops when a property fails.
    pub fn explore(self) -> Explored {
        self.run(self.checker().finish_when(HasDiscoveries::AnyFailures))
    }

    /// Searches for the shortest path to a world in which `property` fails, with at most `depth_max` steps.
    pub fn shortest_way_to_break(self, property: &'static str, depth_max: usize) -> Explored {
        // The checker stops some worlds after a failure and keeps the last path that it found. So this searches with
        // increasing depth.
        let to = |depth| {
            // The first world has depth one, and worlds at the maximum depth are not checked.
            let builder = self.checker().target_max_depth(depth + 2);
            let mut explored = self.run(builder.finish_when(HasDiscoveries::AnyOf([property].into())));
            explored.failures.retain(|trace| trace.property == property);
            explored
        };
        (1..depth_max).map(to).find(|explored| !explored.failures.is_empty()).unwrap_or_else(|| to(depth_max))
    }

    fn run(self, builder: CheckerBuilder<Self>) -> Explored {
        let checker = builder.threads(THREADS).spawn_bfs().join();
        let discoveries = checker.discoveries();
        let (mut failures, mut came_to_rest) = (Vec::new(), false);
        for (property, path) in discoveries {
            if property == properties::CAME_TO_REST {
                came_to_rest = true;
                continue;
            }
            let steps = self.with_lasting_names(&path.into_states());
            failures.push(Trace { property, steps, frontier: self.configuration.frontier });
        }
        let (worlds, steps) = (checker.unique_state_count(), checker.state_count());
        Explored { worlds, steps, depth: checker.max_depth() - 1, came_to_rest, failures }
    }

    /// Returns the same path with names that refer to the same region in all steps.
    fn with_lasting_names(self, worlds: &[World]) -> Vec<(Action, World)> {
        let mut world = World::new(&self.configuration);
        let mut steps = Vec::new();
        for least in &worlds[1..] {
            let mut actions = Vec::new();
            self.actions(&world, &mut actions);
            let step = actions.into_iter().filter_map(|action| Some((action, self.step(&world, action)?)));
            let step = step
                .into_iter()
                .find(|(_, next)| next.least(&self.configuration) == *least)
                .expect("renaming preserves every step");
            world = step.1;
            steps.push(step);
        }
        steps
    }

    fn step(&self, world: &World, action: Action) -> Option<World> {
        Some(world.after(action, &self.configuration, self.rules)?.reduced(&self.configuration))
    }

    fn local_actions(&self, world: &World, actions: &mut Vec<Action>) {
        let top = world.top();
        for (region, key) in places(world).filter(|(_, key)| *key < self.configuration.keys) {
            for (kind, left) in [(Kind::Value, world.left.writes), (Kind::Tombstone, world.left.deletes)] {
                if left == 0 {
                    continue;
                }
                let least = world.stamped_above(region, key, self.rules);
                let least = if self.configuration.clocks == Clocks::Drift { least } else { top };
                actions.extend((least.0..=top.0).map(|above| Action::Write { region, key, kind, above: Time(above) }));
            }
            match world.regions[region].held[key].entry {
                Some(entry) if entry.kind == Kind::Value && world.left.evictions > 0 => {
                    actions.push(Action::Evict(region, key));
                }
                Some(entry) if entry.kind != Kind::Value => actions.push(Action::Forget(region, key)),
                _ => {}
            }
        }
    }

    fn deliveries(&self, world: &World, actions: &mut Vec<Action>) {
        for (from, to) in world.links() {
            let is_ahead = world.regions[from].seen[from] == world.top();
            let drifts = self.configuration.clocks == Clocks::Drift && !is_ahead;
            for catches_up in [true, false].into_iter().take(1 + usize::from(drifts)) {
                actions.push(Action::Tail(from, to, catches_up));
                actions.push(Action::Scan(from, to, catches_up));
            }
            for key in 0..self.configuration.keys {
                if world.left.records > 0 {
                    actions.push(Action::Record(from, to, key));
                }
                if world.left.late > 0 && world.late.is_none() {
                    actions.push(Action::Send(from, to, key));
                }
                if world.left.walks > 0 && world.walk.is_none() {
                    actions.push(Action::BeginScan(from, to, key));
                }
            }
        }
        actions.extend(world.late.map(|_| Action::Arrive));
        actions.extend(world.walk.map(|_| Action::EndScan));
    }

    fn incarnations(&self, world: &World, actions: &mut Vec<Action>) {
        let has_peers = world.members().count() > 1;
        for region in world.members().filter(|_| has_peers) {
            if world.left.crashes > 0 {
                actions.push(Action::Crash(region));
            }
            if world.left.failovers > 0 && world.replica.is_none() {
                actions.push(Action::Follow(region));
            }
            if world.left.leaves > 0 {
                actions.push(Action::Leave(region));
            }
        }
        actions.extend(world.replica.map(|_| Action::Failover));
        if world.left.joins > 0 {
            let absent = (0..REGIONS).filter(|region| !world.regions[*region].is_member);
            actions.extend(absent.map(Action::Join));
        }
    }
}

/// The checker's threads.
const THREADS: usize = 2;
