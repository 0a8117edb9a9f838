//! Snapshots in a cluster: nodes save at any time and at clean stops, and every start finds the last file.
//!
//! The clean stop of a replica, or of all nodes at once, excuses no loss.

use std::{ops::Range, time::Duration};

use node_cluster::{
    ClusterMap, Progress, Role, Warm,
    sequencer::{Outcome, WorkId},
};
use rand::RngExt;
use snapshot::{Header, Reader, Writer};

use super::{Event, PossibleLoss, Region, What, weather::ProcessFault};
use crate::Broken;

/// The pause between two snapshots or stops, at most.
pub(super) const SAVE_MS: u64 = 500;
/// How long a node is down after a clean stop.
const DOWN_MS: Range<u64> = 1..400;
/// One of this many processes is stopped while it loads its snapshot.
const STOPPED_LOADING: u32 = 8;

impl Region {
    /// Lets a node save a snapshot, or stops one or all nodes with one.
    pub(super) fn save_or_stop(&mut self) {
        self.after_ms(SAVE_MS * self.make.pace, Event::Save);
        let index = self.random.random_range(0..self.processes.len());
        let is_replica = self.raft.map().role(self.processes[index].node.id) == Some(Role::Replica);
        match self.random.random_range(0..4) {
            _ if self.are_faults_suspended => {}
            0 if self.is_well() => self.stop_all(),
            1 if self.is_well() && (is_replica || self.is_stormy) => self.stop_cleanly(index),
            _ if self.processes[index].is_up && !self.processes[index].is_stopped => self.save(index, false),
            _ => {}
        }
    }

    fn stop_all(&mut self) {
        // Writes to slots that the map has not confirmed are lost with their primary, as after a failover.
        if self.processes.iter().all(|process| !process.sequencer.transfers().is_unconfirmed()) {
            let injuries = self.injuries.len();
            (0..self.processes.len()).for_each(|index| self.stop_cleanly(index));
            self.injuries.truncate(injuries);
        }
    }

    fn stop_cleanly(&mut self, index: usize) {
        let process = &self.processes[index];
        match process.sequencer.unused(&process.progress) {
            Some(note) => _ = self.unused.insert(index, note),
            None => self.save(index, true),
        }
        let time = Duration::from_millis(self.random.random_range(DOWN_MS));
        self.fail_with(index, ProcessFault::Ends, time);
    }

    fn save(&mut self, index: usize, is_of_stop: bool) {
        let process = &self.processes[index];
        let now = process.clock.at(self.now);
        let Some(place) = process.sequencer.place(&process.progress, now.wall) else { return };
        let header = Header::of(&process.store, now.wall, is_of_stop.then_some(clock::State::FIRST), Some(place));
        let file = Writer::write_all(&process.store, &header, now).expect("nothing changes meanwhile");
        note!(self, "{index} saves a snapshot of {} bytes", file.len());
        self.snapshots.insert(index, file);
    }

    /// Tells a process that has just started of the snapshot on its disk.
    pub(super) fn find_snapshot(&mut self, index: usize) {
        let Some(file) = self.snapshots.get(&index) else { return };
        let warm = open(file).1.warm(self.make.accepts_loss).expect("the node belongs to a cluster");
        let mut warm = warm.with_note(self.unused.get(&index).copied());
        if self.broken == Some(Broken::TrustsOldSnapshots) {
            let shard = self.raft.map().shard_of(warm.place.node).map(|(_, shard)| shard);
            shard.inspect(|shard| (warm.place.run, warm.place.held.incarnation) = (shard.run, shard.incarnation));
            warm.last_of = Some(warm.place.run);
        }
        self.processes[index].progress = Progress::with_snapshot(warm);
        self.processes[index].sequencer.expect_snapshot();
    }

    /// Loads the snapshot of a process, if it fits the map.
    pub(super) fn load_in_cluster(&mut self, index: usize, id: WorkId, map: &ClusterMap) {
        let (process, (reader, header)) = (&mut self.processes[index], open(&self.snapshots[&index]));
        let (store, now) = (&process.store, process.clock.at(self.now));
        let read = || {
            reader.load(&header, store, now).expect("the disk damages nothing");
            Ok::<_, !>(())
        };
        let Ok(outcome) = Warm::load(store, map, (&mut process.progress, process.sequencer.transfers_mut()), read);
        self.warm_starts += u64::from(outcome.is_ok());
        note!(self, "{index} loads its snapshot: {outcome:?}");
        if outcome.is_ok() && !self.are_faults_suspended && self.random.random_ratio(1, STOPPED_LOADING) {
            let injuries = self.injuries.len();
            self.stop_cleanly(index);
            return self.injuries.truncate(injuries);
        }
        self.soon(index, 30, What::Worked(id, Outcome::Done));
    }

    /// Ends the wait of a primary for other regions. If it must not serve, it starts again without its snapshot.
    pub(crate) fn end_catch_up(&mut self, index: usize, has_caught_up: bool) {
        note!(self, "{index} has caught up: {has_caught_up}");
        self.has_changed = true;
        if self.processes[index].progress.end_catch_up(has_caught_up) {
            self.feed(index, self.processes[index].assignment.targets());
            return self.look(index);
        }
        self.snapshots.remove(&index);
        self.injuries.push(PossibleLoss { from: Duration::ZERO, until: None, whole: true });
        self.fail_with(index, ProcessFault::Ends, Duration::from_millis(DOWN_MS.start));
    }
}

fn open(file: &[u8]) -> (Reader<&[u8]>, Header) {
    Reader::open(file, file.len() as u64).expect("the disk damages nothing")
}
