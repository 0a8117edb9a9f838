//! A region of one node, without a cluster map. It begins its incarnations by itself.
//!
//! This works as in a real node (`assembly.rs`, `housekeeping.rs`, `mark.rs`). Each start begins an incarnation that is
//! younger than the one in the state file, with stamps above the clock mark in that file. There is no leader, no lease
//! and no replica. A node that is told that its incarnation has ended writes the younger incarnation to the file,
//! exits, and is started again. A real node also keeps the other regions on its disk. Here a map holds them, which
//! otherwise only says where requests and streams go.

use std::{sync::Arc, time::Duration};

use clock::{HighWater, Incarnation, Now, State, Time};
use node_cluster::{ClusterMap, Routing, ShardIncarnation};
use rand::RngExt;
use snapshot::{Header, Reader, Start, Writer};

use super::{Process, Region, What, members::peers, weather::ProcessFault};
use crate::Broken;

/// How often the node updates its clock mark and forgets stamps.
const HOUSEKEEPING_MS: u64 = 100;
/// After how long a process that has exited is started again, in milliseconds.
const STARTED_AGAIN_MS: std::ops::Range<u64> = 20..200;

impl Region {
    /// Starts the process with the state on its disk.
    pub(super) fn begin_alone(&mut self) {
        let map = self.raft.map().clone();
        let (state, now) =
            (self.disk.map_or(State::FIRST, State::next_incarnation), self.processes[0].clock.at(self.now));
        let incarnation = ShardIncarnation::of_lone_node(self.make.id, state, now.wall);
        let is_final = self.load_snapshot(state, now);
        self.warm_starts += u64::from(is_final.is_some());
        if self.disk.is_some() && is_final != Some(true) {
            self.reasons.behind_since = Some(self.now);
        }
        self.lead(0, incarnation, incarnation.birth);
        let process = &mut self.processes[0];
        process.store.set_owned(self.load.slots().clone(), 1);

        process.marks = Some(HighWater::resume(state.mark));

        process.lease_until = Duration::MAX;
        process.serve(&map);
        process.follow_regions(&self.make.peers, self.now);
        self.disk = Some(state);
        self.has_changed = true;
        self.keep_mark(incarnation.birth);
        self.soon(0, HOUSEKEEPING_MS, What::Tick);
    }

    /// Stops the node in order with a snapshot, and starts it again after this time. That excuses no loss. Does nothing
    /// if the node has a fault.
    ///
    /// A real node lets its clients wait until it has caught up with other regions. Here they go on at once, which is
    /// harder.
    pub(crate) fn restart_warm(&mut self, time: Duration) {
        let process = &self.processes[0];
        if !self.is_well_alone() {
            return;
        }
        let now = process.clock.at(self.now);
        let header = Header::of(&process.store, now.wall, self.disk, None);
        let file = Writer::write_all(&process.store, &header, now).expect("nothing changes meanwhile");
        note!(self, "the node saves a snapshot of {} bytes", file.len());
        self.snapshots.insert(0, file);
        let injuries = self.injuries.len();
        self.fail_with(0, ProcessFault::Ends, time);
        self.injuries.truncate(injuries);
    }

    /// Loads the snapshot into the new process, if there is one that fits. Returns whether that is final.
    fn load_snapshot(&self, state: State, now: Now) -> Option<bool> {
        let (file, store) = (self.snapshots.get(&0)?, &self.processes[0].store);
        let (reader, header) = Reader::open(&file[..], file.len() as u64).expect("the disk damages nothing");
        let has_peers = !peers(&self.make.peers, self.raft.map().regions()).is_empty();
        let accepts_loss = self.make.accepts_loss;
        let start = Start { region: self.make.id, state, unserved: None, node: None, has_peers, accepts_loss };
        header.check(&start).ok()?;
        if self.make.broken != Some(Broken::LoadsNoSnapshot) {
            reader.load(&header, store, now).expect("the disk damages nothing");
        }
        Some(header.is_final(&start))
    }

    /// Does the periodic work of the node.
    pub(super) fn keep_house_alone(&mut self) {
        let process = &mut self.processes[0];
        process.keep_house(process.clock.at(self.now));
        let store = &process.store;
        let reached = (0..store.stripes()).map(|index| store.lock(index).issued()).max().unwrap_or(Time::ZERO);
        self.keep_mark(reached);
        self.soon(0, HOUSEKEEPING_MS, What::Tick);
    }

    /// Keeps the clock mark ahead of the clock and of the stamps that were `reached`. A real node does this before it
    /// assigns such a stamp.
    pub(crate) fn keep_mark(&mut self, reached: Time) {
        let process = &mut self.processes[0];
        let now = process.clock.at(self.now).wall;
        let (Some(marks), Some(disk)) = (&mut process.marks, &mut self.disk) else { return };
        if let Some(mark) = marks.poll(now, reached) {
            marks.persisted(mark);
            disk.mark = marks.mark();
        }
    }

    /// Handles the message that the node's incarnation has ended: the process restarts with the next one.
    pub(super) fn outlive_alone(&mut self, last: Incarnation) {
        let Some(disk) = self.disk.as_mut().filter(|disk| !disk.incarnation.is_after(last)) else { return };
        disk.incarnation = last;
        note!(self, "the node learns that its incarnation has ended: {last:?}");
        let pause = Duration::from_millis(self.random.random_range(STARTED_AGAIN_MS));
        self.fail_with(0, ProcessFault::Ends, pause);
    }

    pub(super) fn is_well_alone(&self) -> bool {
        self.processes.iter().all(|process| process.is_up && !process.is_stopped && process.speaks.is_some())
    }
}

impl Process {
    /// Routes clients by this map from now on, unless it is older than the current one.
    pub(super) fn serve(&mut self, map: &Arc<ClusterMap>) {
        if map.epoch() > self.map.epoch() {
            self.map = map.clone();
            self.routing = Arc::new(Routing::new(map, self.node.id));
        }
    }
}
