//! An incoming stream and its branches; see [`split`](super).

use std::{sync::Arc, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Time};
use node_protocol::slot::{SlotRange, SlotSet};
use node_store::{Claim, FeedItem, SeenTable};

use super::{
    Owner, Owners,
    branch::{Branch, BranchEnd, BranchId},
};
use crate::{
    limits::{FRAME_BYTES_MAX, OWNERS_PATIENCE, ROUND_INTERVAL, SECTION_OWNERS_MAX},
    link::LinkId,
    stream::{
        Applied, Batch, FrameKind, Hello, Interest, Malformed, Receiver, ReceiverEvent, ReceiverOptions, Refusal,
        SenderOptions, StreamEnd, Want,
    },
};

/// How a stream is split.
#[derive(Clone, Copy, Debug)]
pub struct SplitOptions {
    /// The region of the owners.
    pub region: RegionId,
    /// How often a branch sends a heartbeat.
    pub heartbeat: Duration,
    /// How many bytes may be in flight to one owner until it has applied them.
    pub window_bytes: usize,
    /// The approximate size of a batch in bytes, before compression.
    pub batch_bytes: usize,
    /// The first pause before connecting to an owner again.
    pub reconnect_min: Duration,
    /// How long the sender or an owner may be silent before its connection is closed.
    pub timeout: Duration,
    /// The longest frame that is accepted, in bytes.
    pub frame_bytes_max: usize,
}

impl SplitOptions {
    /// Returns the defaults for this region.
    pub const fn new(region: RegionId) -> Self {
        Self {
            region,
            heartbeat: Duration::from_millis(50),
            window_bytes: 32 * 1024 * 1024,
            batch_bytes: 64 * 1024,
            reconnect_min: Duration::from_millis(50),
            timeout: Duration::from_secs(5),
            frame_bytes_max: FRAME_BYTES_MAX,
        }
    }
}

/// What the shell has to know or do.
#[derive(Clone, Debug)]
pub enum SplitEvent {
    /// The sender has identified itself. The shell answers with [`Split::admit`] or [`Split::refuse`].
    Greeted(Hello),
    /// The connection is unusable.
    Ended(StreamEnd),
}

/// An incoming stream at a gateway.
#[derive(Debug)]
pub struct Split {
    options: SplitOptions,
    receiver: Receiver,
    admitted: Option<Accepted>,
    /// The owners when the branches were last arranged, and the branch to each.
    arranged: Arc<Owners>,
    branches: Vec<Branch>,
    branches_made: u64,
    /// The number of the last batch that was split.
    split: u64,
    /// When the sender was last told what is wanted.
    welcomed: Option<Duration>,
    /// When all owners were asked what they want, because one of them said so again.
    asked: Option<Duration>,
    /// The number of messages that branches have lost, and that are not reported yet.
    dropped_messages: usize,
}

#[derive(Debug)]
struct Accepted {
    hello: Hello,
    /// When the stream was admitted.
    at: Duration,
    /// Counts how often the branches were arranged.
    arrangements: u64,
}

impl Split {
    /// Creates the stream of a new connection.
    pub fn new(options: SplitOptions, now: Now) -> Self {
        let speaker = Origin::new(options.region, Incarnation::UNBORN);
        let receiver = ReceiverOptions {
            timeout: options.timeout,
            frame_bytes_max: options.frame_bytes_max,
            // The owners hold batches that are too far ahead of their clocks.
            max_drift: Duration::from_secs(u64::from(u32::MAX)),
            ..ReceiverOptions::new(speaker, Time::ZERO)
        };
        Self {
            options,
            receiver: Receiver::new(receiver, now),
            admitted: None,
            arranged: Arc::default(),
            branches: Vec::new(),
            branches_made: 0,
            split: 0,
            welcomed: None,
            asked: None,
            dropped_messages: 0,
        }
    }

    /// Returns the id of the stream, once it was admitted.
    pub fn id(&self) -> Option<LinkId> {
        self.hello().map(|hello| LinkId { origin: hello.origin, epoch: hello.epoch })
    }

    /// Returns the sender's greeting, once it was admitted.
    pub fn hello(&self) -> Option<&Hello> {
        self.admitted.as_ref().map(|stream| &stream.hello)
    }

    /// Returns the owners when the branches were last arranged.
    pub const fn arranged(&self) -> &Arc<Owners> {
        &self.arranged
    }

    /// Returns the branches, in the order of their owners.
    pub fn branches(&self) -> impl ExactSizeIterator<Item = &Branch> {
        self.branches.iter()
    }

    /// Returns the branch with this id, if it still exists.
    pub fn branch(&self, id: BranchId) -> Option<&Branch> {
        self.branches.iter().find(|branch| branch.id() == id)
    }

    /// Returns how often the sender was told what is wanted.
    pub const fn rounds(&self) -> u32 {
        self.receiver.round()
    }

    /// Returns whether an owner holds batches because the sender's clock is ahead.
    pub fn is_held(&self) -> bool {
        self.branches.iter().any(Branch::is_held)
    }

    /// Returns whether a frame of the sender may be passed in, which requires that its items could be forwarded.
    pub fn wants_frames(&self) -> bool {
        self.receiver.wants_frames() && self.takes_items()
    }

    /// Notes that bytes have arrived from the sender, even if they are not a whole frame yet.
    pub fn handle_bytes(&mut self, now: Now) {
        self.receiver.handle_bytes(now);
        self.branches.iter_mut().for_each(|branch| branch.note_arriving(now));
    }

    /// Handles a frame of the sender. Call this only while [`wants_frames`](Self::wants_frames) returns true.
    ///
    /// # Errors
    /// [`Malformed`]; the caller must close the connection.
    pub fn handle_frame(&mut self, now: Now, kind: FrameKind, payload: &[u8]) -> Result<(), Malformed> {
        self.receiver.handle_frame(now, kind, payload)
    }

    /// Handles the passing of time.
    pub fn handle_timeout(&mut self, now: Now) {
        if !self.takes_items() {
            // Nothing is read while an owner has no room, so that is no silence of the sender.
            self.receiver.handle_bytes(now);
        }
        self.receiver.handle_timeout(now);
    }

    /// Notes that an owner is connected. Returns whether the connection is still wanted.
    pub fn handle_connected(&mut self, now: Now, id: BranchId) -> bool {
        self.find(id).is_some_and(|branch| branch.connected(now))
    }

    /// Notes that the connection to an owner has failed or ended. The next attempt follows after a pause, with jitter
    /// taken from `entropy`.
    pub fn handle_branch_lost(&mut self, now: Now, id: BranchId, entropy: u64) {
        if let Some(branch) = self.find(id) {
            let unconfirmed = branch.sender().unconfirmed_messages();
            branch.lost(now, entropy);
            self.dropped_messages += unconfirmed;
        }
    }

    /// Handles a frame of an owner.
    ///
    /// # Errors
    /// [`BranchEnd`]; the shell closes that connection and calls [`handle_branch_lost`](Self::handle_branch_lost).
    pub fn handle_branch_frame(
        &mut self,
        now: Now,
        id: BranchId,
        kind: FrameKind,
        payload: &[u8],
    ) -> Result<(), BranchEnd> {
        self.find(id).map_or(Ok(()), |branch| Ok(branch.handle_frame(now, kind, payload)?))
    }

    /// Does the work of a branch that is due after frames have arrived or time has passed.
    ///
    /// # Errors
    /// [`BranchEnd`]; the shell closes that connection and calls [`handle_branch_lost`](Self::handle_branch_lost). If
    /// the error contains a refusal [for the sender](BranchEnd::for_sender), the stream ends with that refusal.
    pub fn work_branch(&mut self, now: Now, id: BranchId) -> Result<(), BranchEnd> {
        let Some(branch) = self.branches.iter_mut().find(|branch| branch.id() == id) else { return Ok(()) };
        branch.work(now, |lack| self.receiver.ask_for(lack))?;
        if branch.follow_interest() {
            self.join_interests();
        }
        Ok(())
    }

    /// Forwards the oldest parcel to the first owner, once the others have applied what came before it. Returns whether
    /// a branch has something to send; then call this again afterwards.
    pub fn forward_parcel(&mut self, now: Now) -> bool {
        let awaited = self.receiver.awaited_by_parcel(now).filter(|_| self.branches.iter().all(Branch::applies_all));
        let (Some(awaited), [first, others @ ..]) = (awaited, &mut self.branches[..]) else { return false };
        let (mut is_ready, mut has_hurried) = (first.sender().takes_parcel(), false);
        for branch in others {
            if branch.first_open().is_some_and(|open| open <= awaited) {
                (is_ready, has_hurried) = (false, branch.hurry(now, awaited) | has_hurried);
            }
        }
        if is_ready && let Some(parcel) = self.receiver.take_parcel() {
            first.post(parcel);
        }
        is_ready || has_hurried
    }

    /// Returns the number of messages that were dropped, or may have been, since the last call.
    pub fn take_dropped_messages(&mut self) -> usize {
        std::mem::take(&mut self.dropped_messages) + self.receiver.take_dropped_messages()
    }

    /// Admits the sender with this greeting, and creates the branches to `owners`.
    pub fn admit(&mut self, hello: Hello, now: Now, owners: Arc<Owners>) {
        self.admitted = Some(Accepted { hello, at: now.monotonic, arrangements: 0 });
        let none_yet = self.arrange(now, owners);
        debug_assert!(none_yet.is_empty(), "a stream has no branches before it is admitted");
    }

    /// Refuses the sender, or ends its connection if it was admitted. The last frame gives the reason.
    pub fn refuse(&mut self, refusal: Refusal) {
        self.receiver.refuse(refusal);
    }

    /// Announces a clean shutdown in the last frame.
    pub fn say_bye(&mut self) {
        self.receiver.say_bye();
    }

    /// Ends all branches. Returns them with the remaining bytes to send.
    pub fn end_branches(&mut self, now: Now) -> Vec<(BranchId, Vec<u8>)> {
        self.receiver.drop_parcels();
        let all = std::mem::take(&mut self.branches);
        self.end(all, now)
    }

    /// Arranges one branch per owner. Branches whose owners are unchanged stay. Returns the others, with the remaining
    /// bytes to send.
    pub fn arrange(&mut self, now: Now, owners: Arc<Owners>) -> Vec<(BranchId, Vec<u8>)> {
        let Some(stream) = &mut self.admitted else { return Vec::new() };
        stream.arrangements += 1;
        let mut former = std::mem::take(&mut self.branches);
        for owner in owners.iter() {
            let stays = former.iter().position(|branch| branch.owner() == owner);
            let branch = match stays {
                Some(place) => former.swap_remove(place),
                None => {
                    self.branches_made += 1;
                    let options = branch_options(&self.options, stream);
                    let mut new = Branch::new(BranchId(self.branches_made), owner.clone(), options, &stream.hello);
                    // Until the owner speaks, so that messages wait during a failover.
                    new.interest.clone_from(self.receiver.interest());
                    new
                }
            };
            self.branches.push(branch);
        }
        self.arranged = owners;
        self.join_interests();
        self.end(former, now)
    }

    /// Returns the next event.
    pub fn poll_event(&mut self) -> Option<SplitEvent> {
        while let Some(event) = self.receiver.poll_event() {
            match event {
                ReceiverEvent::Greeted(hello) => return Some(SplitEvent::Greeted(hello)),
                ReceiverEvent::Asked => self.branches.iter_mut().for_each(Branch::ask),
                ReceiverEvent::Audited(audit) => self.branches.iter_mut().for_each(|branch| branch.tell(&audit)),
                ReceiverEvent::Ended(end) => return Some(SplitEvent::Ended(end)),
                // The owners receive the rows, interpret them, and hold batches if necessary.
                ReceiverEvent::Reported { .. }
                | ReceiverEvent::Held(_)
                | ReceiverEvent::Resumed
                | ReceiverEvent::Refused(_) => {}
            }
        }
        None
    }

    /// Returns the next owner to connect to.
    pub fn poll_dial(&mut self, now: Now) -> Option<(BranchId, Owner)> {
        let is_due = |branch: &&mut Branch| branch.dial_at().is_some_and(|at| at <= now.monotonic);
        let branch = self.branches.iter_mut().find(is_due)?;
        branch.dial(now);
        Some((branch.id(), branch.owner().clone()))
    }

    /// Starts a new round if owners have said again what they want: tells the sender what is wanted. Returns the number
    /// of slots and whether they are cloned, if a round has started.
    pub fn begin_round(&mut self, now: Now) -> Option<(usize, bool)> {
        let stream = self.admitted.as_ref()?;
        if self.welcomed.is_some() {
            if !self.branches.iter().any(Branch::is_waiting) {
                return None;
            }
            // What the other owners said for the last round has been sent to them since, and would be sent again.
            self.asked.get_or_insert(now.monotonic);
            self.branches.iter_mut().for_each(Branch::ask);
        }
        if now.monotonic < self.round_at(stream) {
            return None;
        }
        let (mut is_clone, mut seen, mut served) = (false, SeenTable::new(SlotRange::ALL), SlotSet::new());
        for branch in &mut self.branches {
            let slots = branch.owner().slots.clone();
            if let Some((clones, theirs)) = branch.join_round(stream.hello.origin) {
                is_clone |= clones;
                slots.ranges().iter().for_each(|slots| seen.join_range(slots, &theirs));
                served.add(&slots);
            }
        }
        let mut unserved = SlotSet::all();
        unserved.subtract(&served);
        let want = match (served.is_empty(), is_clone) {
            (true, _) => Want::Later,
            (false, true) => Want::Clone(seen),
            (false, false) => Want::Resume(seen),
        };
        self.receiver.welcome(now, want.without(&unserved, stream.hello.origin));
        (self.welcomed, self.asked) = (Some(now.monotonic), None);
        Some((served.len(), is_clone))
    }

    /// Forwards to each owner its part of the next batch, if every branch accepts items. Returns facts about the batch,
    /// if there was one.
    ///
    /// # Errors
    /// [`Malformed`]; the caller must close the connection.
    pub fn poll_batch(&mut self, now: Now) -> Result<Option<Applied>, Malformed> {
        if !self.takes_items() {
            return Ok(None);
        }
        self.receiver.poll_batch(now).map(|batch| self.split(now, batch)).transpose()
    }

    /// Appends the data for the sender to `out`: acknowledgements, and reports of the owners.
    pub fn poll_transmit(&mut self, now: Now, out: &mut Vec<u8>) {
        self.receiver.poll_transmit(now, out);
    }

    /// Collects from the branches what the owners have applied and reported.
    pub fn answer(&mut self) {
        let open = self.branches.iter_mut().filter_map(Branch::first_open).min();
        self.receiver.acknowledge(open.map_or(self.split, |open| open - 1));
        let is_held = self.is_held();
        self.receiver.set_held_downstream(is_held);
        let deaf = self.branches.iter().flat_map(Branch::deaf).copied().collect();
        self.receiver.set_deaf(deaf);
    }

    /// Appends the data for an owner to `out`.
    pub fn poll_branch_transmit(&mut self, now: Now, id: BranchId, out: &mut Vec<u8>) {
        if let Some(branch) = self.find(id) {
            branch.poll_transmit(now, out);
        }
    }

    /// Returns when to do further work if nothing happens before, in monotonic time. `has_room` returns for a branch
    /// whether its connection can accept data.
    pub fn poll_timeout(&self, now: Now, has_room: impl Fn(BranchId) -> bool) -> Duration {
        let Some(stream) = &self.admitted else {
            return self.receiver.poll_timeout(now).unwrap_or(now.monotonic);
        };
        let of_branch = |branch: &Branch| [branch.poll_timeout(has_room(branch.id())), branch.dial_at()];
        let branches = self.branches.iter().flat_map(of_branch).flatten();
        let is_waiting = self.branches.iter().any(Branch::is_waiting) || self.welcomed.is_none();
        let round = is_waiting.then(|| self.round_at(stream));
        let all = branches.chain(self.receiver.poll_timeout(now)).chain(round);
        all.min().unwrap_or(now.monotonic + OWNERS_PATIENCE)
    }

    /// Returns when the next round may begin.
    fn round_at(&self, stream: &Accepted) -> Duration {
        let all_are_known = self.branches.iter().all(|branch| branch.is_waiting() || branch.is_in());
        let answers = || match self.asked {
            Some(asked) if self.branches.iter().any(Branch::is_asked) => asked + OWNERS_PATIENCE,
            _ => Duration::ZERO,
        };
        match self.welcomed {
            None if all_are_known => stream.at,
            None => stream.at + OWNERS_PATIENCE,
            Some(at) => answers().max(at + ROUND_INTERVAL),
        }
    }

    /// Keeps the sender's latest claim for later greetings. An owner reports only about the claimed slots, and the
    /// sender takes that for all slots that it has now.
    fn note_claim(&mut self, origin: Origin, claim: Claim) {
        if let Some(stream) = self.admitted.as_mut().filter(|stream| stream.hello.origin == origin) {
            self.branches.iter_mut().for_each(|branch| branch.set_claim(claim.clone()));
            stream.hello.claim = claim;
        }
    }

    /// Forwards to each owner its part of a batch.
    fn split(&mut self, now: Now, batch: Batch) -> Result<Applied, Malformed> {
        for section in &batch.sections {
            let owners = self.arranged.indexes_in(section.slots());
            if owners.len() <= SECTION_OWNERS_MAX {
                owners.into_iter().for_each(|place| self.branches[place].push_section(section));
            } else {
                section.open()?.items().try_for_each(|item| self.forward(&item?))?;
            }
        }
        batch.items().try_for_each(|item| self.forward(&item?))?;
        self.split = batch.envelope.sequence;
        let row = batch.envelope.seen.as_ref();
        self.branches.iter_mut().for_each(|branch| branch.seal(now, self.split, row, batch.is_timed));
        let applied = self.receiver.note_forwarded(now, batch);
        self.branches.iter_mut().for_each(|branch| branch.note_dates(&applied));
        Ok(applied)
    }

    /// Forwards an item to the owners that it concerns.
    fn forward(&mut self, item: &FeedItem<'_>) -> Result<(), Malformed> {
        self.receiver.check(item)?;
        match item {
            FeedItem::Record { slot, .. }
            | FeedItem::Part { slot, .. }
            | FeedItem::Piece { slot, .. }
            | FeedItem::Fill { slot, .. }
            | FeedItem::Bid { slot, .. }
            | FeedItem::SlotBegin { slot, .. }
            | FeedItem::SlotSeen { slot, .. }
            | FeedItem::SlotForgotten { slot, .. }
            | FeedItem::SlotTraces { slot, .. }
            | FeedItem::SlotEnd { slot, .. } => {
                if let Some(place) = self.arranged.index_of(*slot) {
                    self.branches[place].push(item);
                }
            }
            FeedItem::Flush { slots, flush } => {
                for branch in &mut self.branches {
                    let theirs = branch.owner().slots.clone();
                    for slots in theirs.ranges_in(slots) {
                        branch.push(&FeedItem::Flush { slots, flush: *flush });
                    }
                }
            }
            FeedItem::Owed { .. } | FeedItem::Lack { .. } | FeedItem::Eviction { .. } => {}
            FeedItem::Speaks { origin, epoch, slots } => {
                self.note_claim(*origin, Claim { epoch: *epoch, slots: slots.clone() });
                self.branches.iter_mut().for_each(|branch| branch.push(item));
            }
            FeedItem::Prefixes { .. } | FeedItem::Watermark { .. } => {
                self.branches.iter_mut().for_each(|branch| branch.push(item));
            }
        }
        Ok(())
    }

    fn end(&mut self, branches: Vec<Branch>, now: Now) -> Vec<(BranchId, Vec<u8>)> {
        self.dropped_messages += branches.iter().map(|branch| branch.sender().unconfirmed_messages()).sum::<usize>();
        branches.into_iter().map(|branch| branch.end(now)).collect()
    }

    fn join_interests(&mut self) {
        let mut all = Interest::default();
        self.branches.iter().for_each(|branch| all.join(&branch.interest));
        if !self.branches.is_empty() {
            self.receiver.set_interest(Arc::new(all));
        }
    }

    fn takes_items(&self) -> bool {
        self.branches.iter().all(Branch::takes_items)
    }

    fn find(&mut self, id: BranchId) -> Option<&mut Branch> {
        self.branches.iter_mut().find(|branch| branch.id() == id)
    }
}

/// Returns the options for the branches of this stream, which speak in the name of its sender.
fn branch_options(options: &SplitOptions, stream: &Accepted) -> SenderOptions {
    let hello = &stream.hello;
    SenderOptions {
        claim: hello.claim.clone(),
        // Greater than the epochs of earlier connections of this sender, through any gateway.
        epoch: hello.epoch.wrapping_shl(2 * CONNECTION_BITS) + (stream.arrangements << CONNECTION_BITS),
        heartbeat: options.heartbeat,
        window_bytes: options.window_bytes,
        batch_bytes: options.batch_bytes,
        reconnect_min: options.reconnect_min,
        reconnect_max: OWNERS_PATIENCE,
        timeout: options.timeout,
        frame_bytes_max: options.frame_bytes_max,
        // The owners are in the same region.
        compresses: false,
        // The sender's items are forwarded unchanged.
        versions: hello.version..=hello.version,
        ..SenderOptions::new(&hello.name, hello.origin, hello.birth)
    }
}

/// The low bits of a branch's epoch count its connections, the next bits the arrangements; the rest is the sender's
/// epoch.
const CONNECTION_BITS: u32 = 10;

#[cfg(test)]
#[path = "stream_tests.rs"]
mod tests;
