//! The guarantees of the design. Each property must hold in every reachable world.

use stateright::Property;

use crate::{
    Checked,
    region::{KEYS, Kind, Time},
    rules::Rules,
    world::{World, places},
};

/// This property shows that the others do not hold merely because nothing happens.
pub const CAME_TO_REST: &str = "all allowed writes happen, and the regions come to rest";

/// All properties.
pub fn all() -> Vec<Property<Checked>> {
    vec![
        Property::always("a key never goes back", |_, world: &World| never_goes_back(world)),
        Property::always("no record at or under the floor is accepted", |_, world: &World| floor_holds(world)),
        Property::always("eviction is local", |_, world: &World| evicting_is_local(world)),
        Property::always("seen covers only records that have arrived", |_, world: &World| seen_is_true(world)),
        Property::always("no region is behind the frontier", |_, world: &World| frontier_is_true(world)),
        Property::always("at rest, regions agree on the values that they hold", |checked, world: &World| {
            regions_agree(world, checked.rules)
        }),
        Property::always("at rest, regions are identical if nothing was dropped early", |checked, world: &World| {
            regions_are_identical(world, checked.rules)
        }),
        Property::sometimes(CAME_TO_REST, |checked, world: &World| world.is_at_rest(checked.rules) && world.is_spent()),
    ]
}

/// A region never returns a value that is older than a version of the key that it had before.
fn never_goes_back(world: &World) -> bool {
    places(world).all(|(region, key)| {
        let held = &world.regions[region].held[key];
        held.entry.is_none_or(|entry| entry.time >= held.known)
    })
}

fn floor_holds(world: &World) -> bool {
    world.regions.iter().all(|region| !region.witness.let_in_under_floor)
}

fn evicting_is_local(world: &World) -> bool {
    world.regions.iter().all(|region| !region.witness.evicted_by_another)
}

/// For every record of an origin up to `seen`, the region has the record or its replacement, or the record is at or
/// under the floor.
fn seen_is_true(world: &World) -> bool {
    let issued = world.issued.iter().filter(|issued| issued.time > Time::ZERO);
    issued.into_iter().all(|issued| {
        world.members().all(|region| {
            let region = &world.regions[region];
            let is_claimed = issued.time <= region.seen[usize::from(issued.origin)];
            !is_claimed || region.held[usize::from(issued.key)].known >= issued.time || region.floor >= issued.time
        })
    })
}

/// Checks the regions that never lost data and whose current incarnation the keeper of the frontier knows. All of them
/// have seen every active origin up to the frontier.
fn frontier_is_true(world: &World) -> bool {
    world.members().all(|keeper| {
        let knows = |other: usize| other == keeper || usize::from(world.regions[keeper].rows[other].of) == other;
        let frontier = world.regions[keeper].frontier;
        let known = || world.members().filter(|other| knows(*other));
        known().filter(|other| !world.regions[*other].began_with_less).all(|region| {
            let mut speaking = known();
            speaking.all(|origin| world.regions[region].seen[origin] >= frontier)
        })
    })
}

/// At rest, each value is the newest version of its key that any region has known.
fn regions_agree(world: &World, rules: Rules) -> bool {
    !world.is_at_rest(rules)
        || (0..KEYS).all(|key| {
            let newest = world.members().map(|region| world.regions[region].held[key].known).max();
            values(world, key).all(|value| value.is_none_or(|time| Some(time) == newest))
        })
}

fn regions_are_identical(world: &World, rules: Rules) -> bool {
    !world.is_complete
        || !world.is_at_rest(rules)
        || (0..KEYS).all(|key| {
            let mut values = values(world, key);
            let first = values.next();
            values.all(|value| Some(value) == first)
        })
}

/// Returns the stamps of the values that the regions hold for a key.
fn values(world: &World, key: usize) -> impl Iterator<Item = Option<Time>> {
    world.members().map(move |region| {
        let value = world.regions[region].held[key].entry.filter(|entry| entry.kind == Kind::Value);
        value.map(|value| value.time)
    })
}

impl World {
    /// Returns whether everything has been delivered: all regions have seen all origins up to the latest time, no
    /// delivery is in progress, and no region owes a scan.
    pub fn is_at_rest(&self, rules: Rules) -> bool {
        if self.late.is_some() || self.walk.is_some() {
            return false;
        }
        let top = self.top();
        let has_seen = |region: usize, origin: usize| self.regions[region].seen[origin] == top;
        let is_up_to_date = |region: usize| self.members().all(|origin| has_seen(region, origin));
        self.members().all(is_up_to_date) && self.links().all(|(from, to)| !self.must_start_scan(from, to, rules))
    }

    /// Returns whether all allowed stamps were issued.
    fn is_spent(&self) -> bool {
        self.left.writes == 0 && self.left.deletes == 0
    }
}
