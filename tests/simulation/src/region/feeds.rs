//! The connections around [`node_cluster::feeds`], which may break at any time.
//!
//! A connection delivers its messages in order, or ends. A source without a reply for [`SILENCE`] dials again.

use std::{sync::Arc, time::Duration};

use clock::{Origin, Time};
use node_cluster::{
    Assignment, Epoch, NodeId, Purpose, Settled, ShardIncarnation, Start,
    feeds::{Change, Inflow, Need, Outflow, Target},
};
use node_protocol::slot::{SlotRange, SlotSet};
use node_store::{Changes, Feed, FeedItem, Intake, Seen, SeenTable};
use rand::RngExt;

use super::{
    Process, Region, What,
    mirrors::Served,
    raft::ProcessId,
    sections::{Section, Sections},
};
use crate::{Broken, parcel::Parcel};

/// How long a connection may be without a reply before it counts as lost.
const SILENCE: Duration = Duration::from_millis(400);
/// The pause between two polls of a feed, at most, in a world that is not slow.
const PUMP_EVERY_MS: u64 = 30;
/// The pause between two searches for records of ended origins.
const ORPHANS_EVERY: Duration = Duration::from_secs(1);
/// One of this many batches lets a mirror compare itself with its original.
const COMPARED_EVERY: u64 = 4;
/// The size of a small batch in bytes, approximately.
const BATCH_BYTES: usize = 400;

/// The end of a connection that sends data.
pub(crate) struct Source {
    outflow: Outflow,
    connection: u64,
    feed: Option<Feed>,
    heard: Duration,
    /// When the feed last looked for records of ended origins.
    orphans: Duration,
}

/// The end of a connection that receives data.
pub(crate) struct Sink {
    from: ProcessId,
    inflow: Inflow,
}

/// A frame on a connection.
pub(crate) enum Frame {
    /// To the sink: the source, and its purpose.
    Opening { from: ProcessId, origin: Origin, epoch: Epoch, purpose: Purpose },
    /// To the source: what the sink needs, and the origin under which the sink writes.
    Want { whole: bool, seen: SeenTable, consumer: Origin },
    /// To the source: the sink does not expect this feed.
    Refused,
    /// To the sink: a batch of records, and perhaps what a mirror has to serve after it.
    Batch { sections: Vec<Section>, parcels: Vec<Parcel>, saw: Seen, settled: Option<Settled>, served: Option<Served> },
    /// To the source: the sink has applied a batch.
    Applied(Option<Settled>),
}

/// Borrows only the parts of a process that its feeds change.
macro_rules! host {
    ($process:ident) => {
        (&mut $process.progress, $process.sequencer.transfers_mut())
    };
}

impl Region {
    /// Gives a process its new assignment.
    pub(crate) fn assign(&mut self, index: usize, next: Assignment) {
        let change = self.processes[index].assignment.change_to(&next);
        if change == Change::Incarnation {
            self.begin_incarnation(index, &next);
        }
        if change != Change::Nothing && !self.processes[index].progress.is_catching_up() {
            self.feed(index, next.targets());
        }
        self.processes[index].assignment = next;
    }

    fn begin_incarnation(&mut self, index: usize, next: &Assignment) {
        let process = &mut self.processes[index];
        process.sources.clear();
        process.sinks.clear();
        process.followers.clear();
        process.movers.clear();
        process.progress.idle();
        process.speaks = None;
        self.has_changed = true;
        match next {
            Assignment::Idle => {}
            Assignment::Primary { incarnation, start, .. } => {
                let (has_all, start) = (*start == Start::Now, start.at(process.clock.at(self.now).wall));
                if !has_all {
                    self.note_heir(index);
                }
                self.lead(index, *incarnation, start);
            }
            Assignment::Replica { incarnation, .. } => {
                self.make.pressure.filter(|_| !self.has_room).inspect(|it| it.limit(&process.store, false));
                incarnation.follow(&process.store, host!(process));
                note!(self, "{index} follows {}", incarnation.origin);
            }
        }
    }

    /// Makes a process the primary of an incarnation.
    pub(super) fn lead(&mut self, index: usize, incarnation: ShardIncarnation, start: Time) {
        let process = &mut self.processes[index];
        incarnation.lead(&process.store, start, host!(process));
        if self.broken == Some(Broken::PrimaryAwaitsCopy) {
            process.progress.record_returned(&SlotSet::all());
        }
        process.speaks = Some(incarnation);
        self.make.pressure.filter(|_| !self.has_room).inspect(|it| it.limit(&process.store, true));
        note!(self, "{index} is a primary as {}, above {start:?}", incarnation.origin);
    }

    /// Feeds exactly these targets.
    pub(super) fn feed(&mut self, index: usize, targets: Vec<Target>) {
        let Process { sources, followers, movers, .. } = &mut self.processes[index];
        for Source { outflow: Outflow { target, .. }, .. } in
            sources.extract_if(.., |source| !targets.contains(&source.outflow.target))
        {
            target.among(&mut *followers, &mut *movers).into_iter().for_each(|known| known.remove(target.node));
        }
        for target in targets {
            let Process { sources, followers, movers, .. } = &mut self.processes[index];
            if sources.iter().any(|source| source.outflow.target == target) {
                continue;
            }
            target.among(followers, movers).into_iter().for_each(|known| known.expect(target.node, target.since()));
            self.connections += 1;
            let (connection, now) = (self.connections, self.now);
            sources.push(Source { outflow: Outflow::new(target), connection, feed: None, heard: now, orphans: now });
            self.soon(index, 3, What::Dial(connection));
        }
    }

    /// Breaks the connection that feeds slots to a target. The source dials again at once.
    pub(crate) fn break_feed(&mut self, index: usize, to: NodeId) {
        let is_it = |target: &Target| target.node == to && matches!(target.purpose, Purpose::Move(_));
        if let Some(source) = self.processes[index].sources.iter_mut().find(|source| is_it(&source.outflow.target)) {
            source.heard = self.now.saturating_sub(SILENCE * 2);
            self.lost.insert(source.connection);
        }
    }

    /// Sends a frame from a source to its target, if there is one, and plans the next poll.
    fn send_and_pump(&mut self, index: usize, target: NodeId, connection: u64, frame: Option<Frame>) {
        if let Some(frame) = frame {
            // If another process has taken the place of the one that replied, it does not know this connection.
            let [from, to] = [index, self.index_of(target)].map(|index| (index, self.processes[index].node.run));
            self.transmit(from, to, connection, frame);
        }
        self.soon(index, if self.make.pace > 1 { PUMP_EVERY_MS * 3 } else { PUMP_EVERY_MS }, What::Pump(connection));
    }

    /// Opens a connection for a source.
    pub(crate) fn dial(&mut self, index: usize, connection: u64) {
        let process = &mut self.processes[index];
        let Some(source) = process.sources.iter_mut().find(|source| source.connection == connection) else { return };
        let epoch = source.outflow.connect(process.drops).expect("a drop takes no time here");
        let Target { node, purpose, .. } = source.outflow.target.clone();
        let opening =
            Frame::Opening { from: (index, process.node.run), origin: process.store.origin(), epoch, purpose };
        self.send_and_pump(index, node, connection, Some(opening));
    }

    /// Sends what the feed has to send, or dials again if the connection has ended.
    pub(crate) fn pump(&mut self, index: usize, connection: u64) {
        self.connections += 1;
        let room = if self.random.random_ratio(1, 3) { self.random.random_range(1..BATCH_BYTES) } else { usize::MAX };
        let Process { sources, followers, movers, store, clock, drops, offered, sequencer, .. } =
            &mut self.processes[index];
        let Some(source) = sources.iter_mut().find(|source| source.connection == connection) else { return };
        let target = &source.outflow.target;
        if self.now > source.heard + SILENCE || source.outflow.is_ended_by(*drops) {
            (source.connection, source.feed, source.heard) = (self.connections, None, self.now);
            target.among(followers, movers).into_iter().for_each(|known| known.lost(target.node, target.since()));
            return self.soon(index, 60, What::Dial(self.connections));
        }
        // With this broken rule a second copy of offered slots stays incomplete until they are offered again.
        let is_offered = offered.is_some_and(|offered| sequencer.transfers().has_given(offered));
        let stalls =
            self.broken == Some(Broken::TakesParts) && is_offered && matches!(target.purpose, Purpose::Move(_));
        let compared = self.connections.is_multiple_of(COMPARED_EVERY).then(|| target.purpose.clone());
        let (target, mut parcels) = (target.node, Vec::new());
        let mut frame = source.feed.as_mut().filter(|_| !stalls).map(|feed| {
            if self.now >= source.orphans + ORPHANS_EVERY {
                source.orphans = self.now;
                feed.queue_orphans(store);
            }
            let emit = |item: &FeedItem<'_>| parcels.push_mut(Parcel::of(item)).bytes();
            let is_between = self.make.is_busy && self.random.random_ratio(1, 2);
            let writer = (self.make.has_sections && self.random.random_ratio(1, 2)).then(Arc::<Sections>::default);
            feed.set_sections(writer.clone().map(|writer| writer as _));
            let (_, settled) = source.outflow.fill(feed, store, clock.at(self.now), room, is_between, emit);
            let sections = writer.map_or_else(Vec::new, |writer| writer.take());
            Frame::Batch { sections, parcels, saw: source.outflow.report(store), settled, served: None }
        });
        if let Some(purpose) = compared
            && let Some(Frame::Batch { settled: Some(_), served, .. }) = &mut frame
        {
            *served = Served::by(&self.processes[index], &purpose, self.now);
        }
        self.send_and_pump(index, target, connection, frame);
    }

    /// Handles a frame from a connection.
    pub(crate) fn receive(&mut self, index: usize, connection: u64, frame: Frame) {
        let pid = (index, self.processes[index].node.run);
        match frame {
            Frame::Opening { from, origin, epoch, purpose } => {
                let inflow = Inflow::accept(&self.processes[index].assignment, self.processes[from.0].node.id, purpose);
                let greeted = inflow.and_then(|mut inflow| inflow.handle_greeting(origin, epoch).then_some(inflow));
                let Some(inflow) = greeted else { return self.transmit(pid, from, connection, Frame::Refused) };
                self.processes[index].sinks.insert(connection, Sink { from, inflow });
                self.tend_sink(pid, connection);
            }
            Frame::Want { whole, seen, consumer } => self.start_feed(index, connection, whole, seen, consumer),
            Frame::Refused => {
                // Dials again after a pause, as after silence.
                let process = &mut self.processes[index];
                if let Some(source) = process.sources.iter_mut().find(|source| source.connection == connection) {
                    source.heard = self.now.saturating_sub(SILENCE);
                }
            }
            Frame::Batch { sections, parcels, saw, settled, served } => {
                self.apply(pid, connection, (&sections, &parcels), &saw, settled);
                let process = &self.processes[index];
                if let Some(served) = served.filter(|_| process.sinks.contains_key(&connection)) {
                    self.difference = self.difference.take().or(served.compare(process, self.evicts(), self.now).err());
                }
            }
            Frame::Applied(settled) => self.applied(index, connection, settled),
        }
    }

    /// Tells the feeds of a process that it has carried out a map, and dropped these slots.
    pub(crate) fn note_carried(&mut self, index: usize, dropped: &SlotSet) {
        if self.broken == Some(Broken::FeedsDroppedSlots) {
            return;
        }
        let Process { drops, carried, .. } = &mut self.processes[index];
        if !dropped.is_empty() {
            drops.begin();
            drops.end();
        }
        drops.note_carried(carried.epoch());
        self.tend_sinks(index);
    }

    fn tend_sinks(&mut self, index: usize) {
        let process = &self.processes[index];
        let (pid, connections) = ((index, process.node.run), process.sinks.keys().copied().collect::<Vec<_>>());
        connections.into_iter().for_each(|connection| self.tend_sink(pid, connection));
    }

    /// Ends a connection, or tells its source what the sink needs, if either is due.
    fn tend_sink(&mut self, pid: ProcessId, connection: u64) {
        let process = &mut self.processes[pid.0];
        let Some(Sink { from, inflow }) = process.sinks.get_mut(&connection) else { return };
        if inflow.is_ended_by(process.drops) {
            return self.refuse(pid, connection);
        }
        let (store, now) = (&process.store, process.clock.at(self.now));
        let (whole, seen) = match (inflow.poll_need(store, process.drops, now, host!(process)), &inflow.purpose) {
            (None, _) => return,
            (Some(Need::Clone(seen)), _) => (true, seen),
            (Some(Need::Resume(seen)), _) => (false, seen),
            (Some(Need::Nothing), Purpose::Move(moving)) if self.broken == Some(Broken::FeedsWhatItTook) => {
                store.clear_slots(&moving.slots);
                (true, SeenTable::new(SlotRange::ALL))
            }
            (Some(Need::Nothing), _) => return self.refuse(pid, connection),
        };
        if self.broken == Some(Broken::TakesParts) && matches!(inflow.purpose, Purpose::Move(_)) {
            inflow.handle_watermark(store, host!(process));
        }
        let (from, consumer) = (*from, store.origin());
        self.transmit(pid, from, connection, Frame::Want { whole, seen, consumer });
    }

    fn refuse(&mut self, pid: ProcessId, connection: u64) {
        if let Some(sink) = self.processes[pid.0].sinks.remove(&connection) {
            self.transmit(pid, sink.from, connection, Frame::Refused);
        }
    }

    fn start_feed(&mut self, index: usize, connection: u64, whole: bool, mut seen: SeenTable, consumer: Origin) {
        let process = &mut self.processes[index];
        self.load.count_unused_as_seen(&mut seen, &process.store);
        let Some(source) = process.sources.iter_mut().find(|source| source.connection == connection) else { return };
        source.heard = self.now;
        let target = &source.outflow.target;
        if let Some(known) = target.among(&mut process.followers, &mut process.movers) {
            known.connected(target.node, target.since(), process.clock.at(self.now).monotonic);
        }
        source.feed = Some(source.outflow.begin_feed(&process.store, consumer, (whole, seen), host!(process)));
    }

    fn apply(
        &mut self,
        pid: ProcessId,
        connection: u64,
        (sections, parcels): (&[Section], &[Parcel]),
        saw: &Seen,
        settled: Option<Settled>,
    ) {
        let process = &mut self.processes[pid.0];
        let now = process.clock.at(self.now);
        let Some(Sink { from, mut inflow }) = process.sinks.remove(&connection) else { return };
        if inflow.is_replaced(host!(process)) {
            return self.transmit(pid, from, connection, Frame::Refused);
        }
        inflow.handle_report(&process.store, saw);
        let loses = match inflow.purpose {
            Purpose::Follow => self.broken == Some(Broken::ReplicaLosesRecords),
            Purpose::Move(_) => self.broken == Some(Broken::MoveLosesRecords),
            _ => false,
        };
        let mut take_all = |intake: &mut Intake, parcels: &[Parcel]| {
            let mut changes = Changes::default();
            let mut take = |change: &[FeedItem<'_>]| {
                intake.take_change(&process.store, change, saw, now).map(|()| process.view_after(change, now))
            };
            for parcel in parcels {
                if !(loses && matches!(parcel.item(), FeedItem::Record { .. }) && self.random.random_ratio(1, 10)) {
                    changes.add(&process.store, parcel.item(), &mut take).expect("the heap has room");
                }
            }
            changes.end(&process.store, take).expect("the heap has room");
        };
        if inflow.intake.is_divisible() {
            let parts: Vec<_> = sections.iter().map(|(slots, _)| inflow.intake.split_off(slots)).collect();
            for (mut part, (_, parcels)) in parts.into_iter().zip(sections) {
                take_all(&mut part, parcels);
                inflow.intake.join(part);
            }
        } else {
            sections.iter().for_each(|(_, parcels)| take_all(&mut inflow.intake, parcels));
        }
        take_all(&mut inflow.intake, parcels);
        inflow.intake.end_batch(&process.store, now).expect("the heap has room");
        if parcels.iter().any(|parcel| matches!(parcel.item(), FeedItem::Watermark { .. })) {
            inflow.handle_watermark(&process.store, host!(process));
        }
        process.sinks.insert(connection, Sink { from, inflow });
        self.transmit(pid, from, connection, Frame::Applied(settled));
    }

    fn applied(&mut self, index: usize, connection: u64, settled: Option<Settled>) {
        let process = &mut self.processes[index];
        let is_open = |source: &Source| source.connection == connection && !source.outflow.is_ended_by(process.drops);
        let Some(place) = process.sources.iter().position(is_open) else { return };
        process.sources[place].heard = self.now;
        let (target, Some(settled)) = (&process.sources[place].outflow.target, settled) else { return };
        if let Some(known) = target.among(&mut process.followers, &mut process.movers) {
            known.acknowledged(target.node, target.since(), settled, process.clock.at(self.now).monotonic);
            self.look_at_followers(index);
        } else {
            process.sources.swap_remove(place).outflow.finish_return(host!(process));
            self.tend_sinks(index);
        }
    }
}
