//! Keys with a home, beside the shared load: a lock and counters of ids, whose home an operator keeps moving.
//!
//! Titles travel in the maps, writes on the links. Tables, commands, tokens and the wait for a replica are the real code.
//! A line is a delay, and works while a stream in its direction does.
//!
//! ```text
//! nodes    what each process knows, and the steps of a move (the server's `homes/keeper`)
//! clients  errands (`homes/forward` and `homes/visit`), and the judgement of their replies
//! ```

mod clients;
mod nodes;

use std::{collections::BTreeMap, time::Duration};

use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;

use self::{
    clients::Errand,
    nodes::{Arrival, Node},
};
use super::{Event, World};
use crate::region::Process;

/// The pause between two steps, in a world that is not slow.
const STEP: Duration = Duration::from_millis(10);

/// A region, and the index of a process there.
type Place = (usize, usize);

/// See the module documentation.
pub(super) struct Homes {
    /// Its own, so that the rest of a world is the same as without homes, as far as possible.
    random: Pcg64Mcg,
    nodes: BTreeMap<Place, Node>,
    /// The move that each region is ending.
    arrivals: BTreeMap<usize, Arrival>,
    errands: Vec<Errand>,
    /// How many possible losses of each region are accounted for.
    injuries: BTreeMap<usize, usize>,
}

impl Homes {
    pub(super) fn new(seed: u64) -> Self {
        let random = Pcg64Mcg::seed_from_u64(!seed);
        Self {
            random,
            nodes: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            errands: Vec::new(),
            injuries: BTreeMap::new(),
        }
    }
}

impl World {
    /// Lets each node and each client take a step.
    pub(super) fn tend_homes(&mut self) {
        let Some(mut homes) = self.homes.take() else { return };
        homes.follow_facts(self);
        homes.move_home(self);
        let served = homes.serve(self);
        let checked = self.asks("homes", || served.and(homes.check_one_home(self)));
        self.wrong = self.wrong.take().or(checked.err());
        self.homes = Some(homes);
        self.after(self.options.leisurely(STEP), Event::Homes);
    }

    /// Judges the keys with a home, once faults are over. Returns how many replies that concerns.
    pub(super) fn judge_homes(&mut self) -> Result<Option<usize>, String> {
        if self.homes.is_some() {
            self.wait_for("homes", |world| world.homes.iter().try_for_each(|homes| homes.check_at_rest(world)))?;
        }
        Ok(self.homes.as_ref().map(Homes::judged))
    }

    fn process(&self, (region, index): Place) -> &Process {
        &self.regions[region].processes[index]
    }

    fn is_running(&self, place: Place) -> bool {
        self.process(place).is_up && !self.process(place).is_stopped
    }

    fn has_line(&self, from: usize, to: usize) -> bool {
        from == to || self.outgoing.values().any(|end| (end.region, end.to) == (from, to) && end.is_up())
    }

    /// Returns whether a primary may tell a client what it has held since a moment of its time.
    fn may_acknowledge(&self, place: Place, moment: Duration) -> bool {
        let (process, region) = (self.process(place), &self.regions[place.0]);
        let is_loading = |node| region.processes[region.index_of(node)].progress.holding().is_none();
        let is_copied = self.options.broken == Some(crate::Broken::HomeWaitsForNobody)
            || process.followers.keep(moment, &process.map, region.lease, is_loading)
                && !process.sequencer.transfers().is_unconfirmed();
        self.is_running(place) && is_copied && process.has_lease(process.clock.at(self.now).monotonic)
    }
}
