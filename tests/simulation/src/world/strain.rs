//! Links under strain, in worlds that ask for it.
//!
//! The shared load is too light to make a stream busy, so further clients write in bursts. They use databases of their
//! own and leave no history: only the invariants judge their writes. Senders ask for further welcomes at random, and
//! slow their heartbeats down when they are idle. With three regions, one link stays cut after all other faults have
//! ended, until the third region has relayed everything.

use std::time::Duration;

use geo_link_core::limits::DEAF_AFTER;
use rand::RngExt;
use scenario::{
    history::{Key, Kind, RegionIndex},
    load::{Door, Request, Route},
};

use super::{EndId, Event, World, faults::Fault};
use crate::{names::SLOTS, region::Region};

/// The heartbeat interval of idle streams.
pub(super) const IDLE_HEARTBEAT: Duration = Duration::from_millis(500);
/// The pause until some sender asks for a further welcome.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// The databases of bursts. Each of their lasting keys has [`WRITERS`] clients.
const DATABASES: std::ops::Range<u8> = Key::DATABASES..16;
const WRITERS: u32 = 2;
/// The length of a burst, and the time from its start to the next one.
const BURST: Duration = Duration::from_millis(60);
const BURST_EVERY: Duration = Duration::from_millis(500);

impl World {
    /// Starts the further welcomes, and in every second world the bursts.
    pub(super) fn begin_strain(&mut self) {
        if !self.options.is_strained {
            return;
        }
        self.after(ASK_EVERY, Event::Ask);
        let numbers = (self.journal.load.mortal()..SLOTS).filter(|_| self.options.seed % 2 == 1);
        let keys = numbers
            .flat_map(|number| DATABASES.map(move |database| Key { database, ..Key::new(Kind::Shared, number) }));
        for key in keys.collect::<Vec<_>>() {
            (0..WRITERS)
                .for_each(|_| self.start_worker(write_in_bursts(self.door(), key, self.now + self.options.time)));
        }
    }

    pub(super) fn ask_for_welcome(&mut self) {
        self.after(ASK_EVERY, Event::Ask);
        let nth = self.random.random_range(0..self.outgoing.len().max(1));
        let chosen = self.outgoing.keys().nth(nth).copied().filter(|_| !self.are_faults_suspended);
        chosen.into_iter().for_each(|id| self.ask(id));
    }

    /// Gives all streams new feeds, so that none is idle for a while.
    pub(super) fn end_idleness(&mut self) {
        let ends: Vec<EndId> = self.outgoing.keys().copied().filter(|_| self.options.is_strained).collect();
        ends.into_iter().for_each(|id| self.ask(id));
    }

    fn ask(&mut self, id: EndId) {
        self.outgoing.entry(id).and_modify(|end| end.stream.sender.ask());
        self.wake_outgoing_at(id, self.now);
    }

    /// Cuts the link from the first region to the third, and ends the load. Requires that all regions get all writes
    /// and become complete nevertheless.
    pub(super) fn outlast_cut(&mut self) -> Result<(), String> {
        if !self.has_relay() {
            return Ok(());
        }
        self.cut_link = Some((0, 2));
        let ends = self.outgoing.iter().filter(|(_, end)| (end.region, end.to) == (0, 2));
        ends.map(|(id, _)| *id).collect::<Vec<_>>().into_iter().for_each(|id| self.lose_outgoing(id));
        self.pass(Duration::from_millis(300))?;
        self.end_load();
        self.wait_for("relay", |world| {
            let is_complete = world.inbound.iter().flatten().flatten().all(|inbound| inbound.links.is_complete());
            if !(is_complete && world.have_workers_ended() && world.regions.iter().all(Region::is_well)) {
                return Err(format!("not all regions are ready and complete: {}", world.describe_links()));
            }
            world.check_greatest()?;
            // A relay does not vouch for what it has evicted. The later cut at rest checks its lag.
            if world.regions[1].evicts() { Ok(()) } else { world.check_low_lag(2) }
        })?;
        self.cut_link = None;
        Ok(())
    }

    /// Cuts the first region off from the third in a world at rest. Requires the lag of two hops.
    pub(super) fn check_relayed_lag(&mut self) -> Result<(), String> {
        if !self.has_relay() {
            return Ok(());
        }
        self.strike(Fault::Cut(0, 2));
        self.end_idleness();
        self.pass(DEAF_AFTER)?;
        self.wait_for("relay", |world| world.check_low_lag(2))
    }

    const fn has_relay(&self) -> bool {
        self.options.is_strained && self.regions.len() > 2
    }
}

/// Writes a key in the first region, without a pause during each burst.
async fn write_in_bursts(mut door: impl Door, key: Key, until: Duration) {
    let name = key.name(&door.tag(key.number));
    while !door.is_over() && door.now() < until {
        let phase = Duration::from_nanos((door.now().as_nanos() % BURST_EVERY.as_nanos()) as u64);
        if phase < BURST {
            let commands = vec![vec!["SET".to_owned(), name.clone(), door.now().as_micros().to_string()]];
            let _ = door.send(Request { region: RegionIndex(0), route: Route::Primary, key, commands }).await;
        } else {
            door.pause(BURST_EVERY - phase).await;
        }
    }
}
