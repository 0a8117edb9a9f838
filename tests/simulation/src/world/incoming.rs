//! The end of a branch of a stream, at a slot owner: what geo-link's `incoming` does around a [`ReceivingEnd`] and an
//! [`Incoming`].

use std::time::Duration;

use clock::{Now, RegionId};
use geo_link_core::{
    limits::FRAME_BYTES_MAX,
    link::{BranchId, Displaced, Incoming, LinkId},
    stream::{
        Applied, BodyError, Hello, Inbox, Malformed, Next, Receiver, ReceiverEvent, ReceiverOptions, ReceivingEnd,
        Refusal, Section, Sink, StreamEnd,
    },
};
use node_cluster::Run;
use node_store::{Changes, FeedItem};

use super::{
    EndId, Event, LOCAL, NAMES, TIMEOUT, World,
    alarm::Alarm,
    inbound::Inbound,
    misrule::{distort, distort_claim},
    replays::Heard,
};
use crate::{
    Broken,
    region::{DRIFT_MAX, Process},
};

/// One of this many changes is applied twice.
const REPLAYED: u64 = 16;
/// How soon a gateway tries again to connect to a process that hangs.
const AGAIN: Duration = Duration::from_millis(20);

/// The receiving end of a branch of a stream.
pub(super) struct IncomingEnd {
    pub(super) region: usize,
    pub(super) index: usize,
    run: Run,
    pub(super) split: EndId,
    branch: BranchId,
    pub(super) end: ReceivingEnd,
    inbox: Inbox,
    receiving: Receiving,
    /// Whether the connection is dead: nothing passes any more, and neither end is told.
    is_dead: bool,
    alarm: Alarm,
}

/// What a slot owner applies of a stream.
struct Receiving {
    stream: Incoming,
    /// The index of the sending region.
    from: usize,
    /// How many items were applied.
    taken: u64,
    broken: Option<Broken>,
    /// The items since the last welcome, which may be replayed.
    heard: Option<Heard>,
}

impl World {
    /// Handles a connection from a gateway to a node.
    pub(super) fn accept(&mut self, end: EndId, split: EndId, branch: BranchId, region: usize, index: usize) {
        let Some(it) = self.splits.get(&split) else { return };
        let Some(slots) = it.split.branch(branch).map(|branch| (*branch.owner().slots).clone()) else { return };
        let Some(sender) = it.split.id().map(LinkId::region) else { return };
        let process = &self.regions[region].processes[index];
        let is_cut = self.regions[region].cut_off.is_some_and(|(node, _)| node == index);
        if is_cut {
            return self.after(TIMEOUT, Event::BranchLost { end, split, branch });
        }
        if process.is_up && process.is_stopped {
            return self.after(AGAIN, Event::Connect { end, split, branch, region, index });
        }
        let Some(incarnation) = process.speaks.filter(|_| process.is_up && self.inbound[region][index].is_some())
        else {
            return self.after(LOCAL, Event::BranchLost { end, split, branch });
        };
        let now = process.clock.at(self.now);
        let options = ReceiverOptions {
            max_drift: DRIFT_MAX,
            timeout: TIMEOUT,
            answer_delay: geo_link_core::limits::ANSWER_DELAY,
            idle_answer_delay: geo_link_core::limits::IDLE_ANSWER_DELAY,
            ..ReceiverOptions::new(incarnation.origin, incarnation.birth)
        };
        let incoming = IncomingEnd {
            region,
            index,
            run: process.node.run,
            split,
            branch,
            end: ReceivingEnd::new(Receiver::new(options, now)),
            inbox: Inbox::new(FRAME_BYTES_MAX),
            receiving: Receiving {
                stream: Incoming::new(Some(slots)),
                from: usize::from(sender.number()) - 1,
                taken: 0,
                broken: self.options.broken,
                heard: None,
            },
            is_dead: false,
            alarm: Alarm::default(),
        };
        self.incoming.insert(end, Box::new(incoming));
        self.after(LOCAL, Event::Connected { end, split, branch });
        self.rest_incoming(end);
    }

    pub(super) fn bytes_to_owner(&mut self, id: EndId, bytes: &[u8]) {
        let Some(end) = self.incoming.get_mut(&id) else { return };
        end.is_dead |= self.regions[end.region].cut_off.is_some_and(|(node, _)| node == end.index);
        if end.is_dead {
            return;
        }
        end.inbox.buffer().extend_from_slice(bytes);
        let process = &self.regions[end.region].processes[end.index];
        if end.end.receiver.wants_frames() && !process.is_stopped {
            end.end.receiver.handle_bytes(process.clock.at(self.now));
        }
        self.drive_incoming(id);
    }

    pub(super) fn wake_incoming_at(&mut self, id: EndId, at: Duration) {
        let at = at.max(self.now);
        if self.incoming.get_mut(&id).is_some_and(|end| end.alarm.set(at)) {
            self.at(at, Event::WakeIncoming(id));
        }
    }

    pub(super) fn wake_incoming(&mut self, id: EndId) {
        if self.incoming.get_mut(&id).is_some_and(|end| end.alarm.rings(self.now)) {
            self.drive_incoming(id);
        }
    }

    fn rest_incoming(&mut self, id: EndId) {
        let Some(end) = self.incoming.get_mut(&id) else { return };
        let process = &self.regions[end.region].processes[end.index];
        let now = process.clock.at(self.now);
        let Some(inbound) = &mut self.inbound[end.region][end.index] else { return };
        let mut owner = Owner {
            id,
            at: (end.region, end.index),
            process,
            inbound,
            receiving: &mut end.receiving,
            displaced: Vec::new(),
        };
        // An end without a timeout has finished.
        let Some(at) = end.end.poll_timeout(&mut owner, now) else { return };
        let at = process.clock.true_time(at);
        self.wake_incoming_at(id, at);
    }

    /// Runs the loop of this end once.
    fn drive_incoming(&mut self, id: EndId) {
        let Some(mut end) = self.incoming.remove(&id) else { return };
        let process = &self.regions[end.region].processes[end.index];
        if process.is_stopped {
            self.incoming.insert(id, end);
            return;
        }
        let Some(inbound) = self.inbound[end.region][end.index].as_mut() else { return };
        let (mut out, now) = (std::mem::take(&mut self.out), process.clock.at(self.now));
        let (worked, displaced) = end.work(id, process, inbound, now, &mut out);
        let have_wishes_changed = inbound.have_wishes_changed();
        let (region, index) = (end.region, end.index);
        if let Some(out) = self.take_written(out).filter(|_| !end.is_dead) {
            self.after(LOCAL, Event::ToGateway(id, out));
        }
        self.incoming.insert(id, end);
        if let Err(end @ (StreamEnd::Malformed(_) | StreamEnd::Full(_))) = &worked {
            let wrong = self.asks("frames", || Err(format!("{}{index} ends a stream: {end}", NAMES[region])));
            self.wrong = self.wrong.take().or(wrong.err());
        }
        if worked.is_err() {
            self.end_incoming(id);
        } else {
            self.rest_incoming(id);
        }
        for Displaced { end, why, .. } in displaced {
            self.refuse_incoming(end, why);
        }
        if have_wishes_changed {
            self.wishes_changed(region, index);
        }
    }

    /// Wakes the ends that wait for a welcome, because what they should ask for may have changed.
    pub(super) fn wishes_changed(&mut self, region: usize, index: usize) {
        let waits = |end: &IncomingEnd| (end.region, end.index) == (region, index) && end.receiving.stream.waits();
        let ends: Vec<EndId> = self.incoming.iter().filter(|(_, end)| waits(end)).map(|(id, _)| *id).collect();
        ends.into_iter().for_each(|id| self.wake_incoming_at(id, self.now));
    }

    pub(super) fn refuse_incoming(&mut self, id: EndId, refusal: Refusal) {
        let Some(end) = self.incoming.get_mut(&id) else { return };
        let now = self.regions[end.region].processes[end.index].clock.at(self.now);
        let mut out = Vec::new();
        end.end.receiver.refuse(refusal);
        end.end.receiver.poll_transmit(now, &mut out);
        if !end.is_dead {
            self.after(LOCAL, Event::ToGateway(id, out));
        }
        self.end_incoming(id);
    }

    /// Closes a connection at the slot owner, and tells the gateway. The end remains until then, so that its last
    /// frames are delivered.
    fn end_incoming(&mut self, id: EndId) {
        let Some(end) = self.incoming.get_mut(&id) else { return };
        let (split, branch, region, index) = (end.split, end.branch, end.region, end.index);
        let (link, heard) = (std::mem::take(&mut end.receiving.stream).id(), end.receiving.heard.take());
        let was_dead = std::mem::replace(&mut end.is_dead, true);
        self.keep_heard(heard);
        if let (Some(link), Some(inbound)) = (link, self.inbound[region][index].as_mut()) {
            inbound.links.lost(link);
            self.wishes_changed(region, index);
        }
        if was_dead {
            self.incoming.remove(&id);
        } else {
            self.after(LOCAL, Event::BranchLost { end: id, split, branch });
            self.after(LOCAL, Event::GatewayLeft(id));
        }
    }

    /// Handles the end of a connection that the gateway has closed or whose gateway has ended.
    pub(super) fn lose_incoming(&mut self, id: EndId) {
        let Some(mut end) = self.incoming.remove(&id) else { return };
        self.keep_heard(end.receiving.heard.take());
        if let (Some(link), Some(inbound)) = (end.receiving.stream.id(), self.inbound[end.region][end.index].as_mut()) {
            inbound.links.lost(link);
            self.wishes_changed(end.region, end.index);
        }
    }

    /// Removes all ends at a node that has ended or is no longer a primary.
    pub(super) fn lose_all_incoming_at(&mut self, region: usize, index: usize) {
        let is_here = |end: &IncomingEnd| (end.region, end.index) == (region, index);
        let ends: Vec<_> = self.incoming.iter().filter(|(_, end)| is_here(end)).map(|(id, _)| *id).collect();
        for id in ends {
            if let Some(end) = self.incoming.remove(&id).filter(|end| !end.is_dead) {
                self.after(LOCAL, Event::BranchLost { end: id, split: end.split, branch: end.branch });
            }
        }
    }
}

impl IncomingEnd {
    /// Returns whether records arrive, with no refill in progress.
    pub(super) fn is_streaming(&self) -> bool {
        self.receiving.stream.id().is_some() && self.end.receiver.is_streaming()
    }

    /// Returns the items since the last welcome.
    pub(super) const fn heard(&self) -> Option<&Heard> {
        self.receiving.heard.as_ref()
    }

    /// Returns the index of the sending region.
    pub(super) const fn from(&self) -> usize {
        self.receiving.from
    }

    /// Does everything that can be done now. Returns the streams that this one has replaced, too.
    fn work(
        &mut self,
        id: EndId,
        process: &Process,
        inbound: &mut Inbound,
        now: Now,
        out: &mut Vec<u8>,
    ) -> (Result<(), StreamEnd>, Vec<Displaced<EndId>>) {
        if process.node.run != self.run {
            return (Err(StreamEnd::Shutdown), Vec::new());
        }
        let (at, receiving) = ((self.region, self.index), &mut self.receiving);
        let mut owner = Owner { id, at, process, inbound, receiving, displaced: Vec::new() };
        let worked = loop {
            match self.end.step(&mut owner, &mut self.inbox, Some(&mut *out), now) {
                Ok(Next::Rest) if !(self.end.receiver.wants_frames() && self.inbox.has_frame()) => break Ok(()),
                Ok(_) => {}
                Err(end) => {
                    self.end.close(Some(&end), now, out);
                    break Err(end);
                }
            }
        };
        (worked, owner.displaced)
    }
}

/// A slot owner, for the time of a turn.
struct Owner<'a> {
    id: EndId,
    /// The indexes of the region and of the process.
    at: (usize, usize),
    process: &'a Process,
    inbound: &'a mut Inbound,
    receiving: &'a mut Receiving,
    displaced: Vec<Displaced<EndId>>,
}

impl Sink for Owner<'_> {
    fn may_apply(&mut self, _: clock::Time) -> bool {
        !self.process.store.settings().is_leaving()
    }

    fn handle_event(&mut self, event: ReceiverEvent, receiver: &mut Receiver, now: Now) {
        let (round, store, links) = (receiver.round(), &self.process.store, &mut self.inbound.links);
        self.receiving.stream.handle_event(&event, receiver, store, links, now);
        // The simulation does not use audits, because it compares all data after every step.
        if let ReceiverEvent::Greeted(mut hello) = event {
            distort_claim(self.receiving.broken, &self.process.store.matrix(), hello.origin, &mut hello.claim);
            self.admit(&hello, receiver, now);
        }
        if receiver.round() != round {
            self.listen();
        }
    }

    fn apply<'i>(
        &mut self,
        items: impl Iterator<Item = Result<FeedItem<'i>, BodyError>>,
        receiver: &mut Receiver,
        now: Now,
    ) -> Result<(), StreamEnd> {
        let store = &self.process.store;
        if self.receiving.stream.owned_slots_changed(store) {
            return Err(StreamEnd::Moved);
        }
        let Some(id) = self.receiving.stream.id() else { return Ok(()) };
        let (matrix, mut changes) = (store.matrix(), Changes::default());
        for item in items {
            let receiving = &mut *self.receiving;
            let item = receiving.stream.vet(receiver, store, &matrix, item.map_err(Malformed::from)?)?;
            receiving.taken += 1;
            if let Some(heard) = &mut receiving.heard {
                heard.note(&item, receiver.sender_seen());
            }
            if !distort(receiving.broken, receiving.taken, store, &item, now) {
                changes.add(store, item, |change| self.take(receiver, id, change, now))?;
            }
        }
        changes.end(store, |change| self.take(receiver, id, change, now))
    }

    fn apply_sections(&mut self, sections: &[Section], receiver: &mut Receiver, now: Now) -> Result<(), StreamEnd> {
        let (store, receiving) = (&self.process.store, &mut *self.receiving);
        if receiving.stream.owned_slots_changed(store) {
            return Err(StreamEnd::Moved);
        }
        receiving.stream.take_sections(receiver, store, sections, now)?;
        let Some(about) = receiving.stream.about() else { return Ok(()) };
        for section in sections {
            let section = section.open()?;
            let is_taken = |item: &FeedItem<'_>| item.slot().is_none_or(|slot| about.contains(slot));
            let items: Vec<_> = section.items().flatten().filter(is_taken).collect();
            if let Some(heard) = &mut receiving.heard {
                items.iter().for_each(|item| heard.note(item, receiver.sender_seen()));
            }
            self.process.view_after(&items, now);
        }
        Ok(())
    }

    fn applied(&mut self, applied: Applied) {
        self.receiving.stream.applied(&applied, &self.process.store, &mut self.inbound.links);
    }

    fn answer(&mut self, receiver: &mut Receiver, now: Now) -> Result<(), StreamEnd> {
        let (store, links, stream) = (&self.process.store, &mut self.inbound.links, &mut self.receiving.stream);
        if stream.owned_slots_changed(store) {
            return Err(StreamEnd::Moved);
        }
        let is_welcomed = stream.poll_wish(receiver, store, links, now).is_some();
        stream.tell_row(receiver, store, links, now);
        if is_welcomed {
            self.listen();
        }
        Ok(())
    }

    fn poll_timeout(&mut self) -> Option<Duration> {
        self.receiving.stream.poll_timeout(&self.inbound.links)
    }
}

impl Owner<'_> {
    /// Applies one change, sometimes twice.
    fn take(&mut self, receiver: &Receiver, id: LinkId, change: &[FeedItem<'_>], now: Now) -> Result<(), StreamEnd> {
        if self.receiving.broken == Some(Broken::SplitsTransactions) && change.len() > 1 {
            return change.chunks(1).try_for_each(|item| self.take(receiver, id, item, now));
        }
        let (store, receiving) = (&self.process.store, &mut *self.receiving);
        let is_repeated = matches!(change, [FeedItem::Record { .. }, ..]) && receiving.taken.is_multiple_of(REPLAYED);
        // The end of a scan never comes again without its beginning.
        let first_mark =
            change.iter().find(|item| matches!(item, FeedItem::SlotBegin { .. } | FeedItem::SlotEnd { .. }));
        let is_repeated = is_repeated && !matches!(first_mark, Some(FeedItem::SlotEnd { .. }));
        for _ in 0..=usize::from(is_repeated) {
            if let Some(mut claim) = receiving.stream.take_change(receiver, store, change, now)? {
                distort_claim(receiving.broken, &store.matrix(), id.origin, &mut claim);
                self.inbound.links.claimed(store, id, &claim);
            }
        }
        self.process.view_after(change, now);
        Ok(())
    }

    /// Admits or refuses a sender after its greeting.
    fn admit(&mut self, hello: &Hello, receiver: &mut Receiver, now: Now) {
        let (store, receiving) = (&self.process.store, &mut *self.receiving);
        let peer = (NAMES[receiving.from], region_id(receiving.from));
        match self.inbound.links.admit(store, peer, hello, self.id, now) {
            Ok(welcomed) => {
                self.displaced.extend(welcomed.displaced);
                let link = (welcomed.id, welcomed.wish);
                receiving.stream.admitted(receiver, store, link, &hello.claim.slots, now);
            }
            Err(refusal) => receiver.refuse(refusal),
        }
    }

    /// Starts to record the items for replays, after a welcome.
    fn listen(&mut self) {
        let about = self.receiving.stream.about().expect("a branch of a stream has slots");
        self.receiving.heard =
            self.receiving.stream.id().map(|link| Heard::new(link.region(), self.at, self.process, about));
    }
}

/// Returns the id of the region with this index.
pub(super) fn region_id(place: usize) -> RegionId {
    u8::try_from(place + 1).ok().and_then(|id| RegionId::new(id).ok()).expect("a world has few regions")
}
