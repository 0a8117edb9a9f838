//! The receiver: the end of a link in the region that applies its records. The counterpart of `sender`.
//!
//! A [`Receiver`] exists for as long as one incoming connection. It has the same four kinds of methods as the sender.
//! After calling any other method, poll in this order until each returns nothing: [`poll_event`](Receiver::poll_event),
//! [`poll_batch`](Receiver::poll_batch), [`poll_transmit`](Receiver::poll_transmit); then sleep until
//! [`poll_timeout`](Receiver::poll_timeout). Pass in frames only while [`wants_frames`](Receiver::wants_frames) returns
//! true. Unread frames stay in the socket and eventually keep items in the sender's feed, where they can be conflated.
//!
//! # Holding batches
//! A batch with a stamp further ahead of the local clock than `max_drift` is neither applied nor dropped. If it were
//! applied, every later local write to its keys would lose against it until the local clock has caught up; if it were
//! dropped, it would be missing for ever. So the batch waits, and everything behind it waits, while answers continue to
//! say that the receiver is alive and holds. When the clocks agree, the batch is applied as usual. If a clock stays
//! ahead, each batch waits for a moment, one after the other; that is reported as one hold, which is over when nothing
//! has had to wait for [`HOLD_QUIET`]. Watermarks can be held as well, so a clock that is ahead is noticed before its
//! region's first write overrides another region's.
//!
//! # Answers
//! A batch is acknowledged after all of it was applied; `seen` has moved before the answer is sent. One answer covers
//! all batches since the last one. Without batches, and during a long one, an answer is sent each [`KEEPALIVE`].
//!
//! # Messages
//! A parcel is handed out when the batches before it are applied. Batches of an earlier welcome may have been ignored,
//! so it also waits for the first watermark of the current round: the new feed has sent those writes by then.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use clock::{Now, Origin, RegionId, Time, too_far_ahead};
use node_store::{FeedItem, Fill, Seen};

use crate::{
    limits::{
        DATABASES_SINCE, FRAME_BYTES_MAX, GREETING_TIMEOUT, HOLD_NOTICE, HOLD_QUIET, HOLD_RECHECK, IDLE_AFTER,
        IDLE_UNANSWERED_BYTES_MAX, KEEPALIVE, LACK_FRAME_BYTES_MAX, MESSAGES_SINCE, UNANSWERED_BYTES_MAX,
    },
    stream::{
        Ack, Audit, Backlog, Batch, Echo, FrameKind, Hello, Interest, Lack, Malformed, Parcel, Refusal, StreamEnd,
        Unpacker, Want, Welcome,
        ages::Ages,
        put_bye,
        row::{SeenRow, reads_base},
        silence::Silence,
    },
};

/// How a link receives.
#[derive(Clone, Debug)]
pub struct ReceiverOptions {
    /// The origin of this region's writes.
    pub origin: Origin,
    /// All stamps of that origin are later than this time.
    pub birth: Time,
    /// How far a stamp may lie ahead of the clock.
    pub max_drift: Duration,
    /// How long the sender may be silent before the connection is closed.
    pub timeout: Duration,
    /// The longest frame that is accepted, in bytes.
    pub frame_bytes_max: usize,
    /// Which statements the sender may make.
    pub authority: Authority,
    /// The least time between two answers, unless the sender may be waiting for one.
    pub answer_delay: Duration,
    /// The same after only watermarks have arrived for some seconds. It has no effect unless it is longer.
    pub idle_answer_delay: Duration,
}

/// Which statements a sender may make, in addition to the records that it sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authority {
    /// For another region: how far its own origin is seen, and those that it relays.
    Own,
    /// For another region behind this region's gateway. The gateway checks what it relays, and passes it to all owners.
    Checked,
    /// For a node of the same region, which is fully trusted: everything that it has seen, of any origin.
    Everything,
}

impl ReceiverOptions {
    /// Returns the defaults for a region whose current incarnation is `origin`, born at `birth`.
    pub const fn new(origin: Origin, birth: Time) -> Self {
        Self {
            origin,
            birth,
            max_drift: clock::limits::MAX_DRIFT_DEFAULT,
            timeout: Duration::from_secs(5),
            frame_bytes_max: FRAME_BYTES_MAX,
            authority: Authority::Own,
            answer_delay: Duration::ZERO,
            idle_answer_delay: Duration::ZERO,
        }
    }
}

/// What the shell has to know or do.
#[derive(Clone, Debug)]
pub enum ReceiverEvent {
    /// The sender has identified itself. The shell answers with [`Receiver::welcome`] or [`Receiver::refuse`].
    Greeted(Hello),
    /// The sender asks what is wanted of it. The shell answers with [`Receiver::welcome`].
    Asked,
    /// What the sender has seen in all its slots.
    Reported {
        /// The sender's origin.
        origin: Origin,
        /// For each origin, the least time over the sender's slots.
        row: SeenRow,
    },
    /// Checksums of the data that the sender holds.
    Audited(Audit),
    /// Batches have had to wait for [`HOLD_NOTICE`]. The one that waits lies this far ahead of the local clock.
    Held(Duration),
    /// The reported hold is over: nothing has had to wait for [`HOLD_QUIET`].
    Resumed,
    /// The sender refuses the link.
    Refused(Refusal),
    /// The connection is unusable. The shell sends the remaining data and closes it.
    Ended(StreamEnd),
}

/// Facts about a batch that was applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// Bytes before compression.
    pub raw_bytes: usize,
    /// The size of the frame in bytes.
    pub wire_bytes: usize,
    /// The age, by the local clock, of the oldest record that came from the sender's tail. Records of a scan do not
    /// count: their age says nothing about the link.
    pub delay: Option<Duration>,
    /// The batch contained a watermark: the sender has sent everything that it had.
    pub has_watermark: bool,
    /// The last watermark of the sender's own origin, if there was one.
    pub vouched: Option<Vouched>,
    /// The watermarks of relayed origins.
    pub relayed: Vec<(Origin, Vouched)>,
}

/// A watermark, and when its origin has sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vouched {
    /// Everything that the origin has stamped up to this time was sent.
    pub until: Time,
    /// When it was sent, on the origin's clock. That is earlier if the stamps are ahead of the clock.
    pub sent: Time,
}

/// The receiving end of a stream; see the module documentation.
#[derive(Debug)]
pub struct Receiver {
    options: ReceiverOptions,
    phase: Phase,
    /// When the connection was made.
    since: Duration,
    silence: Silence,
    hello: Option<Hello>,
    unpacker: Unpacker,
    /// A received batch that was not handed out yet.
    pending: Option<Batch>,
    hold: Option<Hold>,
    /// The numbers of the last batch received and the last batch applied.
    sequence: u64,
    applied: u64,
    pub(super) ages: Ages,
    /// The last watermark of the sender's own origin in the batch that is being applied.
    vouched: Option<Time>,
    /// The number of watermarks in that batch.
    watermarks: usize,
    /// The batch before it had one.
    had_watermark: bool,
    /// When a batch with other items was last applied.
    changed: Duration,
    /// What the sender has seen, as last reported.
    sender_seen: Seen,
    /// The number of the last welcome that was sent; batches that answer an earlier one are ignored.
    round: u32,
    /// A node to which batches were forwarded holds one.
    is_held_behind: bool,
    /// Regions that the sender has to relay, and all that it ever had to relay on this connection.
    deaf: BTreeSet<RegionId>,
    was_deaf: BTreeSet<RegionId>,
    echo: Option<(Time, Time)>,
    row: Option<Seen>,
    answered: Duration,
    owes_answer: bool,
    /// The bytes of the batches that were applied since the last answer.
    unanswered_bytes: usize,
    events: VecDeque<ReceiverEvent>,
    greetings: Vec<u8>,
    /// Each with the number of the batch before it.
    parcels: Backlog<u64>,
    /// The first batch of this round that had a watermark.
    caught_up: Option<u64>,
    /// The messages that are wanted here, and what the sender was told of that.
    interest: Arc<Interest>,
    told_interest: Arc<Interest>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The sender has not greeted yet.
    Greeting,
    /// The sender has greeted; the shell has not answered yet.
    Deciding,
    /// The sender was told to wait.
    Waiting,
    /// Items arrive.
    Streaming,
    /// The connection has to be closed.
    Ended,
}

/// A period in which batches have had to wait.
#[derive(Clone, Copy, Debug)]
struct Hold {
    since: Duration,
    /// When a batch last had to wait.
    last: Duration,
    is_reported: bool,
}

impl Receiver {
    /// Creates the receiver of a new connection.
    pub fn new(options: ReceiverOptions, now: Now) -> Self {
        Self {
            silence: Silence::new(options.timeout, now.monotonic),
            options,
            phase: Phase::Greeting,
            since: now.monotonic,
            hello: None,
            unpacker: Unpacker::new(),
            pending: None,
            hold: None,
            sequence: 0,
            applied: 0,
            ages: Ages::default(),
            vouched: None,
            watermarks: 0,
            had_watermark: false,
            changed: now.monotonic,
            sender_seen: Seen::new(),
            round: 0,
            is_held_behind: false,
            deaf: BTreeSet::new(),
            was_deaf: BTreeSet::new(),
            echo: None,
            row: None,
            answered: now.monotonic,
            owes_answer: false,
            unanswered_bytes: 0,
            events: VecDeque::new(),
            greetings: Vec::new(),
            parcels: Backlog::default(),
            caught_up: None,
            interest: Arc::default(),
            told_interest: Arc::default(),
        }
    }

    /// Returns whether a frame may be passed in.
    pub const fn wants_frames(&self) -> bool {
        self.pending.is_none() && !matches!(self.phase, Phase::Deciding | Phase::Ended)
    }

    /// Returns whether batches have had to wait for [`HOLD_NOTICE`] because they lie too far ahead of the local clock.
    pub fn is_held(&self) -> bool {
        self.hold.is_some_and(|hold| hold.is_reported)
    }

    /// Returns when data last arrived from the peer, in monotonic time. While a batch is pending, nothing is read; that
    /// does not count as silence.
    pub const fn heard(&self, now: Now) -> Duration {
        if self.pending.is_some() { now.monotonic } else { self.silence.heard() }
    }

    /// Returns the version of the protocol that the sender speaks, once it has greeted.
    pub fn version(&self) -> Option<u16> {
        self.hello.as_ref().map(|hello| hello.version)
    }

    /// Returns how many welcomes were sent.
    pub const fn round(&self) -> u32 {
        self.round
    }

    /// Returns whether the sender was admitted, and the connection has not ended.
    pub const fn is_admitted(&self) -> bool {
        matches!(self.phase, Phase::Waiting | Phase::Streaming)
    }

    /// Returns the longest frame that is accepted of an admitted sender, in bytes.
    pub const fn frame_bytes_max(&self) -> usize {
        self.options.frame_bytes_max
    }

    /// Returns whether items are wanted and arrive.
    pub fn is_streaming(&self) -> bool {
        self.phase == Phase::Streaming
    }

    /// Returns what the sender's region has seen, as last reported, for
    /// [`Intake::take`](node_store::Intake::take). The report is slightly old, so that a few more records than
    /// necessary count as concurrent.
    pub const fn sender_seen(&self) -> &Seen {
        &self.sender_seen
    }

    /// Sets whether a node to which batches were forwarded holds one.
    pub const fn set_held_downstream(&mut self, is_held: bool) {
        self.owes_answer |= is_held != self.is_held_behind;
        self.is_held_behind = is_held;
    }

    /// Notes that the items come through the gateway of this region.
    pub const fn note_gateway(&mut self) {
        self.options.authority = Authority::Checked;
    }

    /// Sets which regions the sender has to relay, since their writes do not arrive here directly.
    pub fn set_deaf(&mut self, deaf: BTreeSet<RegionId>) {
        if deaf != self.deaf {
            self.was_deaf.extend(&deaf);
            self.deaf = deaf;
            self.owes_answer = true;
        }
    }

    /// Admits the sender, or tells an admitted one again what is wanted. Batches that answer an earlier welcome are not
    /// handed out any more.
    pub fn welcome(&mut self, now: Now, want: Want) {
        self.round += 1;
        self.ages.forget_scans();
        self.caught_up = None;
        if let Some(batch) = self.pending.take() {
            self.acknowledge(batch.envelope.sequence);
            self.unpacker.recycle(batch);
        }
        self.phase = if matches!(want, Want::Later) { Phase::Waiting } else { Phase::Streaming };
        let Self { options: ReceiverOptions { origin, birth, frame_bytes_max, .. }, .. } = *self;
        let round = self.round;
        let want = if self.reads_base() { want } else { want.without_base() };
        Welcome { origin, birth, frame_bytes_max, round, want }.put(&mut self.greetings);
        self.answered = now.monotonic;
    }

    /// Refuses the sender, or ends its connection if it was admitted. The last frame gives the reason.
    pub fn refuse(&mut self, refusal: Refusal) {
        refusal.put(&mut self.greetings);
        self.end(StreamEnd::Refused(refusal));
    }

    /// Announces a clean shutdown in the last frame.
    pub fn say_bye(&mut self) {
        put_bye(&mut self.greetings);
    }

    /// Sets the row that the next answer carries: what this region has seen in all its slots.
    pub fn set_row(&mut self, row: Seen) {
        self.row = Some(row);
    }

    /// Returns whether the sender can be asked for values at this moment.
    pub fn takes_lacks(&self) -> bool {
        self.is_streaming() && self.version() >= Some(DATABASES_SINCE) && self.greetings.len() < LACK_FRAME_BYTES_MAX
    }

    /// Asks the sender for values, if it [can be asked](Self::takes_lacks).
    pub fn ask_for(&mut self, lack: &Lack) {
        if self.takes_lacks() {
            lack.put(&mut self.greetings);
        }
    }

    /// Returns which messages are wanted.
    pub fn interest(&self) -> &Interest {
        &self.interest
    }

    /// Sets which messages are wanted. At first there are none.
    pub fn set_interest(&mut self, interest: Arc<Interest>) {
        self.interest = interest;
    }

    /// Returns the next parcel whose messages may be delivered.
    pub fn poll_parcel(&mut self, now: Now) -> Option<Parcel> {
        self.awaited_by_parcel(now).filter(|batch| *batch <= self.applied).and_then(|_| self.take_parcel())
    }

    /// Returns the batch up to which all have to be applied before the oldest parcel, if that is known. Drops the
    /// parcels that have waited for too long.
    pub(crate) fn awaited_by_parcel(&mut self, now: Now) -> Option<u64> {
        self.parcels.expire(now.monotonic);
        Some(self.caught_up?.max(*self.parcels.oldest()?))
    }

    pub(crate) fn take_parcel(&mut self) -> Option<Parcel> {
        self.parcels.pop()
    }

    /// Drops all parcels, because the connection has ended.
    pub fn drop_parcels(&mut self) {
        self.parcels.clear();
    }

    /// Returns the number of messages that were dropped since the last call.
    pub fn take_dropped_messages(&mut self) -> usize {
        std::mem::take(&mut self.parcels.dropped)
    }

    /// Checks an item before it is applied.
    ///
    /// # Errors
    /// [`Malformed::Authority`] if the item makes a statement about another region's writes that only that region can
    /// make. The caller must close the connection.
    pub fn check(&mut self, item: &FeedItem<'_>) -> Result<(), Malformed> {
        let Some(speaker) = self.speaker() else { return Ok(()) };
        self.check_authority(item, speaker)?;
        self.ages.note(item, speaker);
        if let FeedItem::Watermark { origin, time } = item {
            self.watermarks += 1;
            self.vouched = (*origin == speaker).then_some(*time).or(self.vouched);
        }
        Ok(())
    }

    /// Returns the origin of the sender, once it has greeted.
    pub(super) fn speaker(&self) -> Option<Origin> {
        self.hello.as_ref().map(|hello| hello.origin)
    }

    #[inline]
    pub(super) fn check_authority(&self, item: &FeedItem<'_>, speaker: Origin) -> Result<(), Malformed> {
        let authority = self.options.authority;
        match item {
            FeedItem::Fill { fill: Fill { stamp, .. }, .. } | FeedItem::Bid { stamp, .. }
                if authority != Authority::Everything && stamp.origin.region() != speaker.region() =>
            {
                Err(Malformed::Authority(stamp.origin))
            }
            FeedItem::Speaks { origin, .. } | FeedItem::Watermark { origin, .. }
                if authority == Authority::Own && *origin != speaker && !self.was_deaf.contains(&origin.region()) =>
            {
                Err(Malformed::Authority(*origin))
            }
            _ => Ok(()),
        }
    }

    /// Notes that all items of the batch were applied.
    pub fn applied(&mut self, now: Now, batch: Batch) -> Applied {
        self.applied = self.applied.max(batch.envelope.sequence);
        self.unanswered_bytes += batch.packed.wire_bytes;
        if batch.packed.count != self.watermarks {
            self.changed = now.monotonic;
        }
        // The sender may be waiting: to learn the round trip, to send more, or to know that it has caught up.
        let had_watermark = std::mem::replace(&mut self.had_watermark, self.watermarks > 0);
        self.owes_answer |= !(self.had_watermark && had_watermark)
            || batch.is_timed
            || self.unanswered_bytes >= UNANSWERED_BYTES_MAX
            || now.monotonic >= self.answered + self.answer_delay();
        self.note_forwarded(now, batch)
    }

    /// Notes that all items of the batch were forwarded to other nodes, which have not applied them yet.
    pub fn note_forwarded(&mut self, now: Now, mut batch: Batch) -> Applied {
        let has_watermark = std::mem::take(&mut self.watermarks) > 0;
        self.caught_up = self.caught_up.or(has_watermark.then_some(batch.envelope.sequence));
        if has_watermark {
            self.silence.set_patience(Duration::ZERO);
        }
        let applied = Applied {
            raw_bytes: batch.packed.raw_bytes,
            wire_bytes: batch.packed.wire_bytes,
            delay: self.ages.take_oldest().map(|oldest| now.wall.since(oldest)),
            has_watermark,
            vouched: self.vouched.take().map(|until| Vouched { until, sent: batch.envelope.sent }),
            relayed: std::mem::take(&mut batch.envelope.dates),
        };
        self.unpacker.recycle(batch);
        applied
    }

    /// Notes that all batches up to `sequence` were applied.
    pub fn acknowledge(&mut self, sequence: u64) {
        if sequence > self.applied {
            self.applied = sequence;
            self.owes_answer = true;
        }
    }

    /// Notes that bytes have arrived, even if they are not a whole frame yet.
    pub fn handle_bytes(&mut self, now: Now) {
        self.silence.hear(now.monotonic);
    }

    /// Handles a frame. Call this only while [`wants_frames`](Self::wants_frames) returns true.
    ///
    /// # Errors
    /// [`Malformed`]; the caller must close the connection.
    pub fn handle_frame(&mut self, now: Now, kind: FrameKind, payload: &[u8]) -> Result<(), Malformed> {
        self.handle_frame_in(&Bytes::new(), now, kind, payload)
    }

    /// As [`handle_frame`](Self::handle_frame). Unless `buffer` is empty, it has the payload, and sections share it.
    pub(super) fn handle_frame_in(
        &mut self,
        buffer: &Bytes,
        now: Now,
        kind: FrameKind,
        payload: &[u8],
    ) -> Result<(), Malformed> {
        self.silence.hear(now.monotonic);
        match kind {
            FrameKind::Hello if self.phase == Phase::Greeting => {
                let hello = Hello::read(payload)?;
                self.silence.set_patience(hello.patience);
                self.hello = Some(hello.clone());
                self.phase = Phase::Deciding;
                self.events.push_back(ReceiverEvent::Greeted(hello));
            }
            FrameKind::Batch if matches!(self.phase, Phase::Waiting | Phase::Streaming) => {
                self.handle_batch(buffer, now, payload)?;
            }
            FrameKind::Ask if matches!(self.phase, Phase::Waiting | Phase::Streaming) => {
                self.events.push_back(ReceiverEvent::Asked);
            }
            FrameKind::Audit if self.phase == Phase::Streaming => {
                self.events.push_back(ReceiverEvent::Audited(Audit::read(payload)?));
            }
            // The sender sent this before it learned that it has to wait.
            FrameKind::Audit if self.phase == Phase::Waiting => {}
            FrameKind::Parcel if self.is_admitted() && self.version() >= Some(MESSAGES_SINCE) => {
                self.parcels.push(Parcel::read(payload)?, self.sequence, now.monotonic);
            }
            FrameKind::Refuse => {
                let refusal = Refusal::read(payload)?;
                self.events.push_back(ReceiverEvent::Refused(refusal.clone()));
                self.end(StreamEnd::Refused(refusal));
            }
            FrameKind::Bye => self.end(StreamEnd::Bye),
            other => return Err(Malformed::Kind(other as u8)),
        }
        Ok(())
    }

    /// Handles the passing of time.
    pub fn handle_timeout(&mut self, now: Now) {
        if let Some(hold) = self.hold
            && self.pending.is_none()
            && now.monotonic >= hold.last + HOLD_QUIET
        {
            self.hold = None;
            if hold.is_reported {
                self.events.push_back(ReceiverEvent::Resumed);
                self.owes_answer = true;
            }
        }
        let listens = self.is_admitted() && self.pending.is_none();
        let is_silent = listens && self.silence.is_over(now.monotonic, Duration::ZERO);
        match self.phase {
            Phase::Greeting if now.monotonic >= self.since + GREETING_TIMEOUT => self.end(StreamEnd::NoGreeting),
            _ if is_silent => self.end(StreamEnd::Silent),
            _ => {}
        }
    }

    /// Returns the next event.
    pub fn poll_event(&mut self) -> Option<ReceiverEvent> {
        self.events.pop_front()
    }

    /// Returns the greatest time in the batch that [`poll_batch`](Self::poll_batch) would return; `None` if there is no
    /// batch or it is held.
    pub fn ready_until(&self, now: Now) -> Option<Time> {
        let last = self.pending.as_ref()?.envelope.range.last;
        (!too_far_ahead(last, now.wall, self.options.max_drift)).then_some(last)
    }

    /// Returns the batch to apply. The shell passes each item to [`check`](Self::check) and to the store, and then the
    /// batch to [`applied`](Self::applied).
    pub fn poll_batch(&mut self, now: Now) -> Option<Batch> {
        let last = self.pending.as_ref()?.envelope.range.last;
        if too_far_ahead(last, now.wall, self.options.max_drift) {
            self.hold(now, last);
            return None;
        }
        // Nothing was read while the batch waited, so the time of silence starts here.
        self.silence.hear(now.monotonic);
        self.pending.take()
    }

    /// Appends the data to send to `out`.
    pub fn poll_transmit(&mut self, now: Now, out: &mut Vec<u8>) {
        out.append(&mut self.greetings);
        if let Some(version) = self.version().filter(|version| self.is_admitted() && *version >= MESSAGES_SINCE) {
            // The comparison of the same allocation takes no time.
            if self.interest != self.told_interest {
                self.interest.put(out, version);
            }
            self.told_interest.clone_from(&self.interest);
        }
        let is_due = self.owes_answer || now.monotonic >= self.answer_at();
        if !is_due || !self.is_admitted() {
            return;
        }
        let echo = self.echo.take().map(|(asked, received)| Echo { asked, received, answered: now.wall });
        let deaf = self.deaf.clone();
        let seen = self.row.take().map(|row| if self.reads_base() { row } else { row.without_base() });
        Ack { sequence: self.applied, held: self.is_held() || self.is_held_behind, echo, seen, deaf }.put(out);
        (self.owes_answer, self.unanswered_bytes) = (false, 0);
        self.answered = now.monotonic;
    }

    /// As [`poll_transmit`](Self::poll_transmit), but only if the sender has had no answer for [`KEEPALIVE`]. For a
    /// caller that is busy with batches.
    pub(crate) fn keep_alive(&mut self, now: Now, out: &mut Vec<u8>) {
        if now.monotonic >= self.answered + KEEPALIVE {
            self.poll_transmit(now, out);
        }
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) and poll if nothing happens before, in monotonic
    /// time.
    pub fn poll_timeout(&self, now: Now) -> Option<Duration> {
        let answer = self.answer_at();
        match self.phase {
            Phase::Greeting => Some(self.since + GREETING_TIMEOUT),
            Phase::Deciding | Phase::Ended => None,
            Phase::Waiting | Phase::Streaming => match &self.pending {
                Some(batch) => Some(answer.min(now.monotonic + self.hold_left(now, batch.envelope.range.last))),
                None => {
                    let quiet = self.hold.map_or(answer, |hold| hold.last + HOLD_QUIET);
                    Some(answer.min(quiet).min(self.silence.poll_timeout(Duration::ZERO)))
                }
            },
        }
    }

    /// Returns when the next answer is due at the latest, in monotonic time.
    fn answer_at(&self) -> Duration {
        self.answered + if self.unanswered_bytes > 0 { 2 * self.answer_delay() } else { KEEPALIVE }
    }

    fn answer_delay(&self) -> Duration {
        let ReceiverOptions { answer_delay, idle_answer_delay, .. } = self.options;
        let is_idle = self.answered >= self.changed + IDLE_AFTER && self.unanswered_bytes < IDLE_UNANSWERED_BYTES_MAX;
        if is_idle { answer_delay.max(idle_answer_delay) } else { answer_delay }
    }

    fn reads_base(&self) -> bool {
        self.version().is_some_and(reads_base)
    }

    fn handle_batch(&mut self, buffer: &Bytes, now: Now, payload: &[u8]) -> Result<(), Malformed> {
        let batch = self.unpacker.unpack_in(buffer, payload, self.options.frame_bytes_max)?;
        let envelope = &batch.envelope;
        let expected = self.sequence + 1;
        let greeted = self.hello.as_ref().map(|hello| (hello.version, hello.origin, hello.epoch));
        if greeted != Some((envelope.version, envelope.origin, envelope.epoch)) {
            return Err(Malformed::Epoch);
        }
        if envelope.sequence != expected {
            return Err(Malformed::Sequence { expected, found: envelope.sequence });
        }
        let is_late = envelope.round != self.round;
        if is_late && envelope.round > self.round {
            return Err(Malformed::Round(envelope.round));
        }
        if self.phase == Phase::Waiting && batch.packed.count > 0 && !is_late {
            // The sender was told to wait, so items are out of place.
            return Err(Malformed::Kind(FrameKind::Batch as u8));
        }
        self.sequence = expected;
        self.echo = Some((envelope.sent, now.wall));
        if let Some(row) = &envelope.seen {
            self.sender_seen.join(&row.seen);
            self.events.push_back(ReceiverEvent::Reported { origin: envelope.origin, row: row.clone() });
        }
        if is_late && self.pending.is_none() {
            self.acknowledge(expected);
            self.unpacker.recycle(batch);
            return Ok(());
        }
        self.pending = Some(batch);
        Ok(())
    }

    /// Notes that the pending batch, whose greatest time is `time`, has to wait.
    fn hold(&mut self, now: Now, time: Time) {
        let (now_is, fresh) = (now.monotonic, Hold { since: now.monotonic, last: now.monotonic, is_reported: false });
        let hold = self.hold.get_or_insert(fresh);
        hold.last = now_is;
        if !hold.is_reported && now_is >= hold.since + HOLD_NOTICE {
            hold.is_reported = true;
            self.events.push_back(ReceiverEvent::Held(time.since(now.wall)));
            self.owes_answer = true;
        }
        // The batch's clock exchange is answered at once: a later answer would be less precise.
        self.owes_answer |= self.echo.is_some();
    }

    /// Returns how long to wait until the pending batch is checked again.
    fn hold_left(&self, now: Now, last: Time) -> Duration {
        let limit = now.wall.after(self.options.max_drift);
        // A time is finer than a duration, so the wait is rounded up.
        (last.since(limit) + Duration::from_nanos((last > limit).into())).min(HOLD_RECHECK)
    }

    fn end(&mut self, end: StreamEnd) {
        self.phase = Phase::Ended;
        self.events.push_back(ReceiverEvent::Ended(end));
    }
}

#[cfg(test)]
#[path = "receiver_tests.rs"]
mod tests;
