//! The start of a stream, at the primary whose writes it carries: what geo-link does around a [`SendingEnd`].

use std::{collections::BTreeMap, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId};
use geo_link_core::{
    limits::FRAME_BYTES_MAX,
    link::{Links, fill, handle_sender_event},
    stream::{Inbox, Phase, Refusal, Sender, SenderEvent, SenderOptions, SendingEnd, Source, StreamEnd, Want},
};
use node_cluster::{Run, ShardIncarnation};
use node_store::{Feed, Store};
use rand::{Rng, RngExt};
use sim_wan::model::{ConnectionId, Direction, Frame};

use super::{
    BATCH_BYTES, EndId, Event, NAMES, TIMEOUT, World, alarm::Alarm, inbound::Inbound, strain::IDLE_HEARTBEAT,
    wires::Wire,
};
use crate::{Broken, region::Process};

/// The sending end of a stream.
pub(super) struct Outgoing {
    pub(super) region: usize,
    pub(super) index: usize,
    pub(super) to: usize,
    pub(super) stream: SendingEnd,
    connection: Option<ConnectionId>,
    inbox: Inbox,
    /// The timer of this end.
    alarm: Alarm,
}

impl World {
    /// Starts and ends streams with the incarnations of primaries, and wakes all ends of a region.
    pub(super) fn follow_incarnations(&mut self, region: usize) {
        self.follow_map(region);
        self.follow_node(region);
        for index in 0..self.regions[region].processes.len() {
            let process = &self.regions[region].processes[index];
            let incarnation =
                process.speaks.filter(|_| process.is_up).map(|incarnation| (process.node.run, incarnation));
            let known = self.inbound[region][index].as_ref().map(|inbound| (inbound.run, inbound.incarnation));
            if incarnation != known {
                self.end_streams_at(region, index);
                if let Some((run, incarnation)) = incarnation {
                    self.begin_streams_at(region, index, run, incarnation);
                }
            }
        }
        self.follow_members(region);
        self.wake_all_of(region);
    }

    fn begin_streams_at(&mut self, region: usize, index: usize, run: Run, incarnation: ShardIncarnation) {
        let process = &self.regions[region].processes[index];
        let now = process.clock.at(self.now);
        let (peers, ids) = (process.peers.clone(), process.peers.iter().map(|peer| peer.id));
        let places: Vec<usize> = ids.map(|id| usize::from(id.number()) - 1).collect();
        self.inbound[region][index] =
            Some(Inbound::new(run, incarnation, &process.store, peers, (self.options.heartbeat(), now)));
        self.note_start(region, index);
        places.into_iter().for_each(|to| self.begin_stream_at(region, index, incarnation, to));
    }

    /// Starts a stream to another region.
    pub(super) fn begin_stream_at(&mut self, region: usize, index: usize, incarnation: ShardIncarnation, to: usize) {
        let now = self.regions[region].processes[index].clock.at(self.now);
        let id = self.next_end();
        let sender = Sender::new(SenderOptions {
            heartbeat: self.options.heartbeat(),
            idle_heartbeat: if self.options.is_strained { IDLE_HEARTBEAT } else { Duration::ZERO },
            timeout: TIMEOUT,
            window_bytes: self.window_bytes(),
            batch_bytes: BATCH_BYTES,
            large_item_bytes: self.options.large_item_bytes(),
            // Only stores with a crew use sections. In half of their worlds they always do.
            sections_from: self.options.seed / 13 % 2,
            versions: self.versions(region, to),
            // Greater than the epoch of any earlier sender of this incarnation.
            epoch: now.wall.unix_ms(),
            ..SenderOptions::new(NAMES[region], incarnation.origin, incarnation.birth)
        });
        let outgoing = Outgoing {
            region,
            index,
            to,
            stream: SendingEnd::new(sender),
            connection: None,
            inbox: Inbox::new(FRAME_BYTES_MAX),
            alarm: Alarm::default(),
        };
        self.outgoing.insert(id, Box::new(outgoing));
        self.wake_outgoing_at(id, self.now);
    }

    fn end_streams_at(&mut self, region: usize, index: usize) {
        self.inbound[region][index] = None;
        let of_node = |end: &Outgoing| (end.region, end.index) == (region, index);
        let ends: Vec<EndId> = self.outgoing.iter().filter(|(_, end)| of_node(end)).map(|(id, _)| *id).collect();
        ends.into_iter().for_each(|id| self.end_outgoing(id));
        self.lose_all_incoming_at(region, index);
    }

    /// Ends a stream for good.
    pub(super) fn end_outgoing(&mut self, id: EndId) {
        if let Some(connection) = self.outgoing.remove(&id).and_then(|end| end.connection) {
            self.close_outgoing_end(connection);
        }
    }

    fn wake_all_of(&mut self, region: usize) {
        let ends: Vec<EndId> =
            self.outgoing.iter().filter(|(_, end)| end.region == region).map(|(id, _)| *id).collect();
        ends.into_iter().for_each(|id| self.wake_outgoing_at(id, self.now));
        let ends: Vec<EndId> =
            self.incoming.iter().filter(|(_, end)| end.region == region).map(|(id, _)| *id).collect();
        ends.into_iter().for_each(|id| self.wake_incoming_at(id, self.now));
    }

    /// Tells the streams of a node that its log has new records.
    pub(super) fn tell_news(&mut self, region: usize, index: usize) {
        let process = &self.regions[region].processes[index];
        let now = process.clock.at(self.now);
        let mut due = Vec::new();
        for (id, end) in &mut self.outgoing {
            if (end.region, end.index) == (region, index) && end.stream.sender.wants_news() {
                end.stream.sender.handle_news(now);
                due.push(*id);
            }
        }
        due.into_iter().for_each(|id| self.rest_outgoing(id));
    }

    pub(super) fn wake_outgoing_at(&mut self, id: EndId, at: Duration) {
        let at = at.max(self.now);
        if self.outgoing.get_mut(&id).is_some_and(|end| end.alarm.set(at)) {
            self.at(at, Event::WakeOutgoing(id));
        }
    }

    pub(super) fn wake_outgoing(&mut self, id: EndId) {
        if self.outgoing.get_mut(&id).is_some_and(|end| end.alarm.rings(self.now)) {
            self.drive_outgoing(id);
        }
    }

    pub(super) fn outgoing_connected(&mut self, id: EndId) {
        let Some(end) = self.outgoing.get_mut(&id) else { return };
        let process = &self.regions[end.region].processes[end.index];
        let inbound = self.inbound[end.region][end.index].as_ref();
        end.inbox = Inbox::new(FRAME_BYTES_MAX);
        end.stream.sender.set_complete(inbound.is_some_and(|inbound| inbound.links.has_everything(&process.store)));
        end.stream.sender.set_traces(process.store.may_trace_evictions());
        end.stream.sender.set_claim(process.store.claim());
        end.stream.handle_connected(process.clock.at(self.now));
        self.drive_outgoing(id);
    }

    pub(super) fn bytes_to_outgoing(&mut self, id: EndId, bytes: &[u8]) {
        let Some(end) = self.outgoing.get_mut(&id) else { return };
        end.inbox.buffer().extend_from_slice(bytes);
        self.drive_outgoing(id);
    }

    /// Handles the end of a connection, or a connection that could not be made.
    pub(super) fn break_outgoing(&mut self, id: EndId, connection: ConnectionId) {
        let Some(end) = self.outgoing.get(&id) else { return };
        if end.connection == Some(connection) {
            self.lose_outgoing(id);
        }
    }

    pub(super) fn give_up_dialling(&mut self, id: EndId, connection: ConnectionId) {
        if self.outgoing.get(&id).is_some_and(|end| end.stream.sender.phase() == Phase::Dialling) {
            self.break_outgoing(id, connection);
        }
    }

    pub(super) fn lose_outgoing(&mut self, id: EndId) {
        let entropy = self.random.next_u64();
        let Some(end) = self.outgoing.get_mut(&id) else { return };
        let now = self.regions[end.region].processes[end.index].clock.at(self.now);
        let connection = end.connection.take();
        end.stream.handle_lost(now, entropy);
        if let Some(connection) = connection {
            self.close_outgoing_end(connection);
        }
        self.rest_outgoing(id);
    }

    /// Runs the loop of this end once.
    fn drive_outgoing(&mut self, id: EndId) {
        let Some(mut end) = self.outgoing.remove(&id) else { return };
        let process = &self.regions[end.region].processes[end.index];
        if process.is_stopped {
            // What has arrived waits in the socket.
            self.outgoing.insert(id, end);
            return;
        }
        let now = process.clock.at(self.now);
        let has_ended = if end.connection.is_some() {
            let inbound = self.inbound[end.region][end.index].as_mut();
            let (mut out, mut superseded) = (std::mem::take(&mut self.out), None);
            let peer = self.regions[end.to].make.id;
            let has_room = end.connection.is_none_or(|connection| has_room(&self.wires, connection));
            let worked = inbound.map_or(Ok(()), |inbound| {
                end.work(process, inbound, (peer, has_room), now, (&mut out, &mut superseded))
            });
            let (region, index) = (end.region, end.index);
            self.busy_turns += u64::from(end.stream.sender.is_busy());
            if let Some(by) = superseded {
                self.regions[region].now = self.now;
                self.regions[region].superseded(index, by);
            }
            if let (Some(out), Some(connection)) = (self.take_written(out), end.connection) {
                self.send(connection, Direction::There, Frame::Data(out));
            }
            worked.is_err()
        } else {
            let dials = end.stream.sender.poll_dial(now);
            if dials {
                end.stream.sender.dial(now);
                end.connection = self.dial(id, end.region, end.index, end.to);
            }
            dials && end.connection.is_none()
        };
        self.outgoing.insert(id, end);
        if has_ended {
            self.lose_outgoing(id);
        } else {
            self.rest_outgoing(id);
        }
    }

    /// Sets the timer of this end.
    fn rest_outgoing(&mut self, id: EndId) {
        let Some(end) = self.outgoing.get_mut(&id) else { return };
        let process = &self.regions[end.region].processes[end.index];
        let now = process.clock.at(self.now);
        end.stream.listen(&process.store, now);
        let has_room = end.connection.is_none_or(|connection| has_room(&self.wires, connection));
        if let Some(at) = end.stream.sender.poll_timeout(has_room) {
            let at = process.clock.true_time(at);
            self.wake_outgoing_at(id, at);
        }
    }

    /// Connects to a gateway of another region, through a gateway of the own region.
    fn dial(&mut self, id: EndId, region: usize, index: usize, to: usize) -> Option<ConnectionId> {
        let is_reached = self.regions[region].cut_off.is_none_or(|(node, _)| node != index);
        let is_up = |gateway: &usize| self.gateways[*gateway].is_up;
        let through: Vec<usize> = self.gateways_of(region).filter(|gateway| is_reached && is_up(gateway)).collect();
        let there: Vec<usize> = self.gateways_of(to).collect();
        if through.is_empty() || self.cut_link == Some((region, to)) {
            return None;
        }
        let through = through[self.random.random_range(0..through.len())];
        let there = there[self.random.random_range(0..there.len())];
        let connection = self.network.open(self.lines[&(region, to)], self.lines[&(to, region)]).ok()?;
        self.wires.insert(connection, Wire::new(id, through, there));
        self.send(connection, Direction::There, Frame::Open);
        self.after(TIMEOUT, Event::DialTimeout(id, connection));
        Some(connection)
    }
}

impl Outgoing {
    /// Returns whether the stream has a connection whose greeting was answered.
    pub(super) const fn is_up(&self) -> bool {
        self.stream.sender.is_up()
    }

    /// Returns the current connection, which may not be established yet.
    pub(super) const fn connection(&self) -> Option<ConnectionId> {
        self.connection
    }

    /// Does everything that can be done now.
    fn work(
        &mut self,
        process: &Process,
        inbound: &mut Inbound,
        (peer, has_room): (RegionId, bool),
        now: Now,
        (out, superseded): (&mut Vec<u8>, &mut Option<Incarnation>),
    ) -> Result<(), StreamEnd> {
        let (store, links) = (&process.store, &mut inbound.links);
        let mut writes = Writes { store, links, peer, superseded, now, broken: process.broken };
        loop {
            match self.stream.turn(&mut writes, &mut self.inbox, has_room.then_some(&mut *out), now) {
                Ok(None) if !self.inbox.has_frame() => break,
                Ok(_) => {}
                Err(end) => {
                    self.stream.close(Some(&end), now, out);
                    return Err(end);
                }
            }
        }
        if let Some(estimate) = self.stream.sender.estimate() {
            inbound.links.measured(peer, estimate);
            inbound.offsets.insert(peer, estimate.offset);
        }
        Ok(())
    }
}

/// The writes of a primary, for a peer.
struct Writes<'a> {
    store: &'a Store,
    links: &'a mut Links<EndId>,
    peer: RegionId,
    /// The incarnation that a peer knows instead of this one.
    superseded: &'a mut Option<Incarnation>,
    now: Now,
    broken: Option<Broken>,
}

impl Source for Writes<'_> {
    fn begin_feed(&mut self, want: Want, consumer: Origin) -> Option<Feed> {
        let assumes_seen = self.broken == Some(Broken::AssumesSeen);
        let want = if assumes_seen { Want::Resume(self.store.seen_table(self.now)) } else { want };
        want.feed(self.store, consumer)
    }

    fn handle_event(&mut self, event: SenderEvent, sender: &mut Sender) {
        handle_sender_event(&event, self.peer, sender, self.store);
        if let SenderEvent::Refused(Refusal::Superseded(by)) = event
            && by.region() == self.store.origin().region()
        {
            *self.superseded = Some(by.incarnation());
        }
    }

    fn report(&mut self, sender: &mut Sender, now: Now) -> Duration {
        sender.set_row(self.links.row(self.store, now));
        self.links.heartbeat()
    }

    fn fill(&mut self, feed: &mut Feed, sender: &mut Sender, now: Now) {
        if self.broken == Some(Broken::RelaysNothing) && !sender.deaf().is_empty() {
            let polled = feed.poll(self.store, now, sender.room(), |item| sender.push(item));
            return sender.fed(now, polled);
        }
        fill(feed, sender, self.store, now, |origin, seen| self.links.on_clock(self.store, origin, seen));
    }
}

/// Returns whether more bytes may be written to a connection.
fn has_room(wires: &BTreeMap<ConnectionId, Wire>, connection: ConnectionId) -> bool {
    wires.get(&connection).is_none_or(Wire::has_room)
}
