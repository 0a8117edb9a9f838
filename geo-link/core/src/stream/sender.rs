//! The sender: the end of a link in the region whose writes the link carries.
//!
//! A [`Sender`] exists for as long as its link is configured, across all connections. It has no socket, feed or clock;
//! the shell owns those and asks the sender what to do. There are four kinds of methods:
//!
//! - getters;
//! - `handle_*` methods report external events: connected, connection lost, frame received, news in the log, time
//!   passed;
//! - commands carry out decisions of the shell: refuse the peer, push an item, note that the feed was polled;
//! - `poll_*` methods return what to do next. After calling any other method, poll in this order until each returns
//!   nothing: [`poll_event`](Sender::poll_event), [`poll_items`](Sender::poll_items),
//!   [`poll_transmit`](Sender::poll_transmit); then sleep until [`poll_timeout`](Sender::poll_timeout).
//!
//! Intervals use monotonic time; times that the peer reads are wall time. Neither ever goes back.
//!
//! # Phases of a connection
//! ```text
//! Down --dial--> Dialling --connected--> Greeting --welcome: later--> Waiting --welcome--> Streaming
//!  ^                |                        |                           |                     |
//!  +--- back off ---+------------------------+---------------------------+---------------------+
//! ```
//!
//! # Further welcomes
//! A feed contains what its consumer had not seen when the consumer said what it wants. The consumer says so again when
//! that has changed: because slots have moved in its region, or because the sender asked after it came to own more
//! slots ([`ask`](Sender::ask)). The shell then creates a new feed. Each batch names the welcome that it answers, so
//! the consumer can ignore batches of the old feed that are still in flight.
//!
//! # Protocol version
//! A sender greets in the latest version that it speaks. A receiver of an older release refuses that version and names
//! its own; the sender then immediately greets again in the receiver's version. The next connection starts with the
//! latest version again, since the peer may have been upgraded in the meantime.
//!
//! # Backpressure
//! The feed is not polled while `window_bytes` are unacknowledged, or after more was sent than a
//! [limit](Sender::set_rate) allows. Nothing else is needed: the log refers to records and does not contain them, so a
//! key that is overwritten in the meantime is sent once. Only what waits behind a
//! [large value](super::overtaking) is queued here.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use clock::{Estimate, Exchange, Now, Origin, RegionId, Skew, Time};
use node_store::{Claim, Feed, FeedItem, Polled, Seen, Store, Vocabulary};

use crate::{
    limits::{
        APPLIED_BYTES_PER_SECOND_MIN, BATCH_STRETCH_MAX, BATCHES_IN_FLIGHT_MAX, DATABASES_SINCE, DATES_SINCE,
        FRAGMENTS_SINCE, FRAME_BYTES_MAX, FRAME_OVERHEAD_MAX, GREETING_TIMEOUT, KEEPALIVE, MESSAGES_SINCE, ORIGINS_MAX,
        ORPHANS_INTERVAL, PARTS_SINCE, SECTIONS_SINCE, TRACES_SINCE, WAITING_SHARE,
    },
    stream::{
        Ack, Audit, BodyWriter, Echo, Envelope, Extras, FrameKind, Hello, Interest, Lack, Malformed, Packed, Packer,
        Parcel, Refusal, Section, SenderOptions, StreamEnd, TimeRange, Vouched, Want, Welcome,
        allowance::Flight,
        filling::{Filled, Filling},
        frame::put_ask,
        overtaking::{Body, Overtaking},
        pace::Pace,
        put_bye,
        row::{SeenRow, reads_base},
        schedule::Schedule,
        silence::Silence,
        surge::Surge,
    },
};

/// The phase of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// There is no connection; the next attempt follows after a pause.
    Down,
    /// The shell is connecting.
    Dialling,
    /// Connected; the peer has not answered the greeting yet.
    Greeting,
    /// The peer wants nothing yet, or this end [withholds](Sender::set_withheld) it.
    Waiting,
    /// Items are sent.
    Streaming,
}

/// What the shell has to know or do.
#[derive(Clone, Debug)]
pub enum SenderEvent {
    /// The peer has identified itself. The shell registers it, or answers with [`Sender::refuse`].
    Greeted {
        /// The origin of the peer's writes.
        origin: Origin,
        /// All stamps of that origin are later than this time.
        birth: Time,
    },
    /// What the peer wants. The shell creates a feed for that, and drops the previous one.
    Wanted(Want),
    /// What the peer's region has seen in all its slots.
    Reported {
        /// The peer's origin.
        origin: Origin,
        /// For each origin, the least time over the peer's slots.
        seen: Seen,
    },
    /// The peer has started (`true`) or stopped (`false`) holding batches of this sender, whose clock is ahead of the
    /// peer's.
    Held(bool),
    /// The peer asks for the values of these keys. The shell passes them to the feed.
    Lacks(Lack),
    /// The peer refuses the link. If another origin has superseded this one, the process must continue in a later
    /// incarnation.
    Refused(Refusal),
    /// The connection is unusable. The shell closes it and calls [`Sender::handle_lost`].
    Ended(StreamEnd),
}

/// The sending end of a link; see the module documentation.
#[derive(Debug)]
pub struct Sender {
    options: SenderOptions,
    phase: Phase,
    /// When the phase began; in `Down`, when it ends.
    at: Duration,
    /// Attempts since the last connection on which a batch was acknowledged.
    attempts: u32,
    /// The protocol version of the current or next greeting.
    version: u16,
    /// The peer has asked for `version`, so the next greeting follows at once.
    has_fallen_back: bool,
    epoch: u64,
    is_complete: bool,
    has_traces: bool,
    peer: Option<Origin>,
    /// The number of the welcome that is being answered.
    round: u32,
    /// Another welcome was requested.
    has_asked: bool,
    is_withheld: bool,
    /// What the peer wants, while that is withheld.
    withheld: Option<Want>,
    deaf: BTreeSet<RegionId>,
    peer_frame_bytes_max: usize,
    body: BodyWriter,
    /// The sections that come before it, in the order of their slots.
    sections: Vec<Section>,
    /// Takes the sections of the poll that is under way, if it may have any.
    filling: Option<Arc<Filling>>,
    surge: Surge,
    packer: Packer,
    /// The pushed items form a complete batch.
    is_sealed: bool,
    /// One of them is large.
    is_long: bool,
    overtaking: Overtaking,
    sequence: u64,
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    /// The row of `seen` for the next batch.
    row: Option<SeenRow>,
    /// When the watermark in the next batch left its origin, if it is forwarded.
    vouched_at: Option<Time>,
    /// The same for the relayed watermarks.
    dates: BTreeMap<Origin, Vouched>,
    schedule: Schedule,
    /// How many own records were pushed since the feed was last polled.
    records: usize,
    /// A client waits for the answer to the next batch that drains the feed.
    is_hurried: bool,
    silence: Silence,
    /// The batch with the first watermark of this connection; `u64::MAX` until that has left.
    first_watermark: Option<u64>,
    /// When the feed last looked for orphans, in monotonic time.
    orphans_queued: Duration,
    pace: Pace,
    is_held: bool,
    skew: Skew,
    events: VecDeque<SenderEvent>,
    /// Frames other than batches.
    greetings: Vec<u8>,
    /// Messages that follow the pushed items.
    parcel: Option<Parcel>,
    /// How many bodies have to have left `overtaking` before them, once that is known.
    parcel_behind: Option<u64>,
    /// The numbers of messages that were sent after each batch. The acknowledgement of a later one confirms them.
    unconfirmed: VecDeque<(u64, usize)>,
    /// The messages that the peer wants, if that has changed.
    interest: Option<Interest>,
}

/// A batch that was sent and is not acknowledged yet.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    sequence: u64,
    bytes: usize,
    /// The part of that which belongs to a long body.
    long: Option<Flight>,
}

impl Sender {
    /// Creates a link that has not been dialled; it may be dialled at once.
    pub fn new(options: SenderOptions) -> Self {
        Self {
            epoch: options.epoch,
            version: *options.versions.end(),
            has_fallen_back: false,
            packer: if options.compresses { Packer::new() } else { Packer::plain() },
            schedule: Schedule::new(&options, Duration::ZERO),
            overtaking: Overtaking::new(options.large_item_bytes.unwrap_or(0), options.window_bytes / WAITING_SHARE),
            silence: Silence::new(options.timeout, Duration::ZERO),
            options,
            phase: Phase::Down,
            at: Duration::ZERO,
            attempts: 0,
            is_complete: false,
            has_traces: false,
            peer: None,
            round: 0,
            has_asked: false,
            is_withheld: false,
            withheld: None,
            deaf: BTreeSet::new(),
            peer_frame_bytes_max: FRAME_BYTES_MAX,
            body: BodyWriter::new(),
            sections: Vec::new(),
            filling: None,
            surge: Surge::default(),
            is_sealed: false,
            is_long: false,
            sequence: 0,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            row: None,
            vouched_at: None,
            dates: BTreeMap::new(),
            records: 0,
            is_hurried: false,
            first_watermark: None,
            orphans_queued: Duration::ZERO,
            pace: Pace::default(),
            is_held: false,
            skew: Skew::new(),
            events: VecDeque::new(),
            greetings: Vec::new(),
            parcel: None,
            parcel_behind: None,
            unconfirmed: VecDeque::new(),
            interest: None,
        }
    }

    /// Returns the phase of the connection.
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the version of the protocol that is used with the peer.
    pub const fn version(&self) -> u16 {
        self.version
    }

    /// Returns whether the greetings have been exchanged.
    pub const fn is_up(&self) -> bool {
        matches!(self.phase, Phase::Waiting | Phase::Streaming)
    }

    /// Returns whether the peer holds batches because this region's clock is ahead of its own.
    pub const fn is_held(&self) -> bool {
        self.is_held
    }

    /// Returns the peer's origin, once the peer has greeted.
    pub const fn peer(&self) -> Option<Origin> {
        self.peer
    }

    /// Returns the regions that the peer does not hear itself and wants relayed.
    pub const fn deaf(&self) -> &BTreeSet<RegionId> {
        &self.deaf
    }

    /// Returns the number of the last batch that was sent on this connection; zero before the first.
    pub const fn sent(&self) -> u64 {
        self.sequence
    }

    /// Returns the number of the last batch that the peer has applied; zero before the first.
    pub fn acknowledged(&self) -> u64 {
        self.in_flight.front().map_or(self.sequence, |oldest| oldest.sequence - 1)
    }

    /// Returns the number of the last batch that was sent or is ready to be sent.
    pub const fn latest(&self) -> u64 {
        self.sequence + self.is_sealed as u64
    }

    /// Returns the number of the batch that will complete what has been pushed.
    pub(crate) fn completing(&self) -> u64 {
        self.latest() + 1 + if self.exceeds_frame() { self.sections.len() as u64 } else { 0 }
    }

    /// Returns how many bytes are in flight.
    pub const fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes
    }

    /// Returns how many of those bytes are of the last two batches. So many may be sent at once.
    pub fn newest_bytes(&self) -> usize {
        self.in_flight.iter().rev().take(2).map(|batch| batch.bytes).sum()
    }

    /// Returns the estimated clock offset and round trip of the peer, if known.
    pub const fn estimate(&self) -> Option<Estimate> {
        self.skew.estimate()
    }

    /// Returns whether the sender waits for the next item, so that [`handle_news`](Self::handle_news) has an effect.
    pub fn wants_news(&self) -> bool {
        self.phase == Phase::Streaming && !self.schedule.has_news()
    }

    /// Returns whether more records are so likely before the next batch that waiting for them costs a needless wake-up.
    pub const fn is_busy(&self) -> bool {
        self.schedule.is_busy()
    }

    /// Returns whether heartbeats are slowed down, so that every change of the store is news.
    pub fn is_idle(&self) -> bool {
        self.schedule.is_idle()
    }

    /// Returns whether a batch is due even if it contains nothing new.
    pub fn is_heartbeat_due(&self, now: Now) -> bool {
        self.schedule.is_heartbeat_due(now)
    }

    /// Returns whether the next batch may repeat the last watermark.
    pub fn is_between_watermarks(&self, now: Now) -> bool {
        self.schedule.is_between_watermarks(now)
    }

    /// Returns how many bytes may still be pushed into the batch.
    pub fn room(&self) -> usize {
        self.pace.batch_bytes(self.options.batch_bytes).saturating_sub(self.body.bytes()).max(1)
    }

    /// Notes that the shell begins to connect.
    pub const fn dial(&mut self, now: Now) {
        self.phase = Phase::Dialling;
        self.at = now.monotonic;
    }

    /// Limits how many bytes per second the link sends; `None` removes the limit.
    pub fn set_rate(&mut self, bytes_per_second: Option<u64>) {
        self.pace.set(bytes_per_second);
    }

    /// Sets whether the next greeting declares this region complete.
    pub const fn set_complete(&mut self, is_complete: bool) {
        self.is_complete = is_complete;
    }

    /// Sets whether the next greeting says that this node has traces that may stand for evicted values.
    pub const fn set_traces(&mut self, has_traces: bool) {
        self.has_traces = has_traces;
    }

    /// Sets how long both ends may be silent until the first watermark, for a sender that forwards another stream.
    pub(crate) fn set_patience(&mut self, patience: Duration) {
        self.silence.set_patience(patience);
    }

    /// Sets whether further welcomes are answered as if the peer wanted nothing yet. The connection stays up, but the
    /// peer gets no watermark, and so cannot take the store for complete. Afterwards the last welcome is answered.
    pub fn set_withheld(&mut self, is_withheld: bool, now: Now) {
        self.is_withheld = is_withheld;
        if !is_withheld && let Some(want) = self.withheld.take() {
            self.answer(now, want);
        }
    }

    /// Sets the slots that the next greeting claims.
    pub fn set_claim(&mut self, claim: Claim) {
        self.options.claim = claim;
    }

    /// Asks the peer for another welcome, unless that was asked already. Used when the data held here has changed, and
    /// with it what the peer wants.
    pub fn ask(&mut self) {
        if self.phase == Phase::Streaming && !mem::replace(&mut self.has_asked, true) {
            put_ask(&mut self.greetings);
        }
    }

    /// Returns whether [`ask`](Self::ask) was called and the peer has not answered yet.
    pub const fn is_asking(&self) -> bool {
        self.has_asked
    }

    /// Sends an audit of the data held here, if the peer has said what it lacks.
    pub fn tell(&mut self, audit: &Audit) {
        if self.phase == Phase::Streaming {
            audit.put(&mut self.greetings);
        }
    }

    /// Returns which messages the peer wants, if that has changed since the last call.
    pub const fn take_interest(&mut self) -> Option<Interest> {
        self.interest.take()
    }

    /// Returns whether a parcel may be [posted](Self::post).
    pub fn takes_parcel(&self) -> bool {
        self.phase == Phase::Streaming && self.version >= MESSAGES_SINCE && self.parcel.is_none() && self.has_window()
    }

    /// Sends messages after the batch that is ready, if there is one.
    pub fn post(&mut self, parcel: Parcel) {
        self.parcel = Some(parcel);
    }

    /// Returns how many messages were posted on this connection that the peer may not have.
    pub fn unconfirmed_messages(&self) -> usize {
        self.unconfirmed.iter().map(|(_, count)| count).sum::<usize>() + self.parcel.as_ref().map_or(0, Parcel::count)
    }

    /// Sets the row that the next batch carries: what this region has seen in all its slots.
    pub fn set_row(&mut self, row: impl Into<SeenRow>) {
        self.row = Some(row.into());
    }

    /// Makes the next batch say that it was `sent` then, because it forwards a watermark of that time.
    pub(crate) const fn set_vouched_at(&mut self, sent: Time) {
        self.vouched_at = Some(sent);
    }

    /// Makes the next batch say when a watermark of a relayed origin has left that origin.
    pub(crate) fn add_date(&mut self, origin: Origin, vouched: Vouched) {
        if self.version >= DATES_SINCE && self.dates.len() < ORIGINS_MAX {
            self.dates.insert(origin, vouched);
        }
    }

    /// Refuses a peer that may not speak for its region. The last frame gives the reason.
    pub fn refuse(&mut self, refusal: Refusal) {
        refusal.put(&mut self.greetings);
        self.end(StreamEnd::Refused(refusal));
    }

    /// Announces a clean shutdown in the last frame.
    pub fn say_bye(&mut self) {
        put_bye(&mut self.greetings);
    }

    /// Adds an item to the batch. Returns how many bytes it takes.
    pub fn push(&mut self, item: &FeedItem<'_>) -> usize {
        // Records of other origins arrive in batches, on this thread. Waiting for them costs no wake-up.
        self.records += usize::from(self.options.is_own(item));
        self.is_long |= self.options.is_large(item);
        if matches!(item, FeedItem::Watermark { .. }) {
            self.first_watermark.get_or_insert(u64::MAX);
        }
        if let FeedItem::SlotEnd { slot, floor, seen } = item
            && !reads_base(self.version)
        {
            let seen = seen.clone().without_base();
            return self.body.push(&FeedItem::SlotEnd { slot: *slot, floor: *floor, seen });
        }
        self.body.push(item)
    }

    /// Adds a section of another stream to the batch. It has later slots than the sections before it.
    pub(crate) fn push_section(&mut self, section: Section) {
        self.sections.push(section);
    }

    /// Prepares the feed for a turn: sets which items the peer understands, and whether several threads fill the batch.
    /// At intervals it lets the feed search for records of origins that no longer speak.
    pub fn prepare(&mut self, feed: &mut Feed, store: &Store, now: Now) {
        feed.set_vocabulary(match self.version {
            ..PARTS_SINCE => Vocabulary::Records,
            PARTS_SINCE..DATABASES_SINCE => Vocabulary::Parts,
            DATABASES_SINCE..TRACES_SINCE => Vocabulary::Collections,
            TRACES_SINCE.. => Vocabulary::All,
        });
        let has_crew = store.crew().is_some() && self.version >= SECTIONS_SINCE && !self.pace.is_limited();
        let is_surging = has_crew && self.surge.is_on(now.monotonic);
        self.schedule.stretch(if is_surging { BATCH_STRETCH_MAX } else { store.settings().batch_stretch() });
        let is_due = has_crew && self.is_behind(feed, store, now) && self.body.is_empty() && self.overtaking.is_empty();
        self.filling = is_due.then(|| Arc::new(Filling::new(self.options.clone())));
        feed.set_sections(self.filling.clone().map(|filling| filling as _));
        if now.monotonic >= self.orphans_queued + ORPHANS_INTERVAL {
            self.orphans_queued = now.monotonic;
            feed.queue_orphans(store);
        }
    }

    /// Returns whether a quick stream has enough to send for sections.
    fn is_behind(&mut self, feed: &Feed, store: &Store, now: Now) -> bool {
        let (position, least) = (feed.position(), self.options.sections_from);
        let is_quick = self.surge.is_quick(position, now.monotonic);
        least == 0 || is_quick && (store.appended().saturating_sub(position) >= least || feed.slots_waiting() > 0)
    }

    /// Notes that the feed has found the store changed, even if the change is nothing for the peer.
    pub fn note_change(&mut self, now: Now) {
        self.schedule.note_change(now);
    }

    /// Notes the result of polling the feed. The pushed items, if any, become a batch.
    pub fn fed(&mut self, now: Now, polled: Polled) {
        self.take_sections();
        let count = self.body.count() + self.sections.iter().map(|section| section.summary().count).sum::<usize>();
        self.surge.note_polled(now.monotonic, count, [self.pushed_bytes(), self.options.batch_bytes]);
        self.is_sealed = match polled {
            Polled::Drained => true,
            // The feed may have searched through much data without finding an item yet. The peer has to hear of that.
            Polled::More => self.has_items() || now.monotonic >= self.pace.sent().max(self.at) + KEEPALIVE,
            Polled::Idle => false,
        };
        self.schedule.note_polled(now, polled, mem::take(&mut self.records));
    }

    /// Adds the sections that the last poll has filled to the batch, except for what has to wait with a large item.
    fn take_sections(&mut self) {
        for (filled, records) in self.filling.take().iter().flat_map(|filling| filling.take()) {
            self.records += records;
            match filled {
                Filled::Short(section) => self.sections.push(section),
                Filled::Long(slots, mut body) => {
                    self.overtaking.divide(&mut body, &mut None);
                    self.sections.extend(Section::of(slots, &mut body));
                }
            }
        }
    }

    fn has_items(&self) -> bool {
        !self.body.is_empty() || !self.sections.is_empty()
    }

    /// Returns the size of the body and the sections, before compression.
    fn pushed_bytes(&self) -> usize {
        self.body.bytes() + self.sections.iter().map(|section| section.summary().raw_bytes).sum::<usize>()
    }

    /// Returns whether the peer would not accept those in one frame.
    fn exceeds_frame(&self) -> bool {
        self.pushed_bytes() + FRAME_OVERHEAD_MAX / 2 > self.peer_frame_bytes_max
    }

    /// Limits the protocol version for the next connection alone, because the peer is known to read no later one.
    pub fn limit_version(&mut self, version: u16) {
        self.version = self.version.min(version);
    }

    /// Handles an established connection: greets the peer.
    pub fn handle_connected(&mut self, now: Now) {
        self.forget_connection();
        self.enter(Phase::Greeting, now.monotonic);
        self.silence.handle_connected(now.monotonic);
        self.epoch += 1;
        let hello = Hello {
            version: self.version,
            name: self.options.name.clone(),
            origin: self.options.origin,
            birth: self.options.birth,
            epoch: self.epoch,
            claim: self.options.claim.clone(),
            complete: self.is_complete,
            frame_bytes_max: self.options.frame_bytes_max,
            patience: self.silence.patience(),
            has_traces: self.has_traces,
        };
        hello.put(&mut self.greetings);
    }

    /// Handles a connection that failed or could not be made. The next attempt follows after a pause, with jitter taken
    /// from `entropy`.
    pub fn handle_lost(&mut self, now: Now, entropy: u64) {
        if self.is_up() {
            self.silence.handle_lost(now.monotonic);
        }
        self.forget_connection();
        self.events.clear();
        if mem::take(&mut self.has_fallen_back) {
            return self.enter(Phase::Down, now.monotonic);
        }
        self.version = *self.options.versions.end();
        let pause = self.pause(entropy);
        self.attempts = self.attempts.saturating_add(1);
        self.enter(Phase::Down, now.monotonic + pause);
    }

    /// Handles news in the log.
    pub fn handle_news(&mut self, now: Now) {
        self.schedule.handle_news(now);
    }

    /// Handles a client that waits until the peer has the writes so far. Unlike [`hurry`](Self::hurry), it adds no
    /// batches under load.
    pub fn handle_awaited(&mut self, now: Now) {
        if self.phase == Phase::Streaming {
            self.schedule.handle_awaited(now);
        }
    }

    /// Makes the next batch due at once, even if it contains nothing new, and asks for its answer. For a client that
    /// waits for the writes made so far.
    pub fn hurry(&mut self, now: Now) {
        if self.phase == Phase::Streaming {
            self.schedule.hurry(now);
            self.is_hurried = true;
        }
    }

    /// Handles a frame from the peer.
    ///
    /// # Errors
    /// [`Malformed`]; the caller must close the connection.
    pub fn handle_frame(&mut self, now: Now, kind: FrameKind, payload: &[u8]) -> Result<(), Malformed> {
        self.silence.hear(now.monotonic);
        match kind {
            FrameKind::Welcome if self.phase == Phase::Greeting || self.is_up() => {
                self.handle_welcome(now, Welcome::read(payload)?);
            }
            FrameKind::Ack if self.is_up() => self.handle_ack(now, Ack::read(payload)?)?,
            FrameKind::Lack if self.is_up() => self.events.push_back(SenderEvent::Lacks(Lack::read(payload)?)),
            FrameKind::Interest if self.is_up() && self.version >= MESSAGES_SINCE => {
                self.interest = Some(Interest::read(payload)?);
            }
            FrameKind::Refuse => {
                let refusal = Refusal::read(payload)?;
                match refusal {
                    Refusal::Version(theirs) if self.falls_back_to(theirs) => self.end(StreamEnd::OlderVersion(theirs)),
                    _ => {
                        self.events.push_back(SenderEvent::Refused(refusal.clone()));
                        self.end(StreamEnd::Refused(refusal));
                    }
                }
            }
            FrameKind::Bye => self.end(StreamEnd::Bye),
            other => return Err(Malformed::Kind(other as u8)),
        }
        Ok(())
    }

    /// Handles the passing of time.
    pub fn handle_timeout(&mut self, now: Now) {
        let is_silent = self.is_up() && self.silence.is_over(now.monotonic, self.work_in_flight());
        match self.phase {
            Phase::Greeting if now.monotonic >= self.at + GREETING_TIMEOUT => self.end(StreamEnd::NoGreeting),
            _ if is_silent => self.end(StreamEnd::Silent),
            // The peer has batches to answer, so it does not take the silence for a fault.
            _ if !self.has_window() => {}
            Phase::Waiting if self.is_heartbeat_due(now) => self.fed(now, Polled::Drained),
            Phase::Streaming if self.body.is_empty() && self.pace.is_silent(now.monotonic) => self.is_sealed = true,
            _ => {}
        }
    }

    /// Returns whether it is time to dial.
    pub fn poll_dial(&self, now: Now) -> bool {
        self.phase == Phase::Down && now.monotonic >= self.at
    }

    /// Returns the next event.
    pub fn poll_event(&mut self) -> Option<SenderEvent> {
        self.events.pop_front()
    }

    /// Returns whether to poll the feed, for [`room`](Self::room) bytes.
    pub fn poll_items(&self, now: Now) -> bool {
        self.takes_items() && now.monotonic >= self.schedule.due() && self.pace.is_paid(now.monotonic)
    }

    /// Returns whether items may be pushed, due or not. For callers that forward items as they arrive.
    pub fn takes_items(&self) -> bool {
        self.phase == Phase::Streaming && !self.is_sealed && self.has_window() && !self.is_body_due()
    }

    /// Returns whether a body that has waited, or a fragment of it, can be sent now.
    pub fn has_more(&self, now: Now) -> bool {
        self.has_waited() && self.pace.is_paid(now.monotonic)
    }

    /// The same, apart from the rate limit.
    fn has_waited(&self) -> bool {
        !self.overtaking.is_empty() && self.has_window() && (self.is_body_due() || self.overtaking.has_fragment())
    }

    fn is_body_due(&self) -> bool {
        self.overtaking.is_due(self.pace.batch_bytes(usize::MAX))
    }

    /// Appends the data to send to `out`. Returns the size of the batch, if there was one.
    ///
    /// Call this again only when most of the earlier data has been sent: items that are still in the feed can be
    /// conflated, items that were taken out cannot.
    pub fn poll_transmit(&mut self, now: Now, out: &mut Vec<u8>) -> Option<Packed> {
        out.append(&mut self.greetings);
        let is_sealed = mem::take(&mut self.is_sealed) && self.is_up();
        let sections = self.sections.iter().map(|section| section.summary().raw_bytes);
        let size = sections.fold(self.body.bytes(), usize::max) + FRAME_OVERHEAD_MAX / 2;
        if is_sealed && size > self.peer_frame_bytes_max {
            // Its messages would arrive without the writes before them.
            self.unconfirmed.extend(self.parcel.take().map(|parcel| (u64::MAX, parcel.count())));
            self.end(StreamEnd::TooLarge(size));
            return None;
        }
        if is_sealed && self.exceeds_frame() {
            self.pack_sections_apart(now, out);
        }
        let packed = if is_sealed && self.divide() {
            Some(self.pack(now, out))
        } else if !self.has_more(now) {
            None
        } else if self.is_body_due() {
            self.pack_waiting(now, out)
        } else {
            Some(self.pack(now, out))
        };
        self.put_parcel(now, out);
        if packed.is_some() && self.is_hurried && !self.schedule.has_news() && self.overtaking.is_empty() {
            self.is_hurried = false;
            // A batch without a watermark is answered at once.
            self.pack(now, out);
        }
        packed
    }

    /// Takes the items that have to wait out of the batch. Returns whether the rest is still a reason to send it.
    fn divide(&mut self) -> bool {
        let fits = || self.overtaking.admits(self.body.bytes(), self.pace.batch_bytes(usize::MAX));
        let passes = self.overtaking.is_empty() && (!self.is_long || self.version < FRAGMENTS_SINCE || fits());
        if passes || self.body.is_empty() {
            return true;
        }
        self.overtaking.divide(&mut self.body, &mut self.row);
        self.is_long = false;
        self.has_items()
    }

    fn put_parcel(&mut self, now: Now, out: &mut Vec<u8>) {
        if self.parcel.is_none() || *self.parcel_behind.get_or_insert(self.overtaking.taken()) > self.overtaking.gone()
        {
            return;
        }
        let (Some(parcel), _) = (self.parcel.take(), self.parcel_behind.take()) else { return };
        parcel.put(out);
        self.pace.note_sent(now.monotonic, parcel.bytes());
        match self.unconfirmed.back_mut() {
            Some((after, count)) if *after == self.sequence => *count += parcel.count(),
            _ => self.unconfirmed.push_back((self.sequence, parcel.count())),
        }
    }

    /// Appends the pushed items to `out` as the next batch, with a fragment if one may leave.
    fn pack(&mut self, now: Now, out: &mut Vec<u8>) -> Packed {
        let row = self.row.take_if(|_| self.overtaking.is_empty());
        let (envelope, most) = (self.next_envelope(now, row), self.pace.batch_bytes(self.options.batch_bytes));
        let (fragment, sections) = (self.overtaking.take_fragment(most), &mem::take(&mut self.sections));
        let packed = self.packer.pack_with(&envelope, &mut self.body, Extras { fragment, sections }, out);
        let long_bytes = if mem::take(&mut self.is_long) { packed.wire_bytes } else { fragment.len() };
        self.note_sent(now, packed, long_bytes)
    }

    /// Appends each section to `out` as a batch of its own. Several threads may each have taken a very large value.
    #[cold]
    fn pack_sections_apart(&mut self, now: Now, out: &mut Vec<u8>) {
        // These belong to the batch with the watermark.
        let kept = (self.vouched_at.take(), self.first_watermark.take());
        for sections in mem::take(&mut self.sections).chunks(1) {
            let (envelope, extras) = (self.next_envelope(now, None), Extras { fragment: &[], sections });
            let packed = self.packer.pack_with(&envelope, &mut BodyWriter::new(), extras, out);
            self.note_sent(now, packed, 0);
        }
        (self.vouched_at, self.first_watermark) = kept;
    }

    /// Appends the body that has waited longest to `out`, as the next batch.
    fn pack_waiting(&mut self, now: Now, out: &mut Vec<u8>) -> Option<Packed> {
        let waiting = self.overtaking.pop()?;
        let envelope = self.next_envelope(now, waiting.row);
        let (packed, long_bytes) = match waiting.body {
            Body::Short(mut body) => (self.packer.pack(&envelope, &mut body, out), 0),
            Body::Long(body) => (self.packer.pack_long(&envelope, &body, out), body.unsent()),
        };
        Some(self.note_sent(now, packed, long_bytes))
    }

    fn next_envelope(&mut self, now: Now, row: Option<SeenRow>) -> Envelope {
        self.sequence += 1;
        Envelope {
            version: self.version,
            origin: self.options.origin,
            epoch: self.epoch,
            sequence: self.sequence,
            round: self.round,
            sent: self.vouched_at.take().unwrap_or(now.wall),
            range: TimeRange::EMPTY,
            seen: row.map(|row| row.for_version(self.version)),
            dates: mem::take(&mut self.dates).into_iter().collect(),
        }
    }

    fn note_sent(&mut self, now: Now, packed: Packed, long_bytes: usize) -> Packed {
        let long = (long_bytes > 0).then(|| self.overtaking.allowance.note_sent(now.monotonic, long_bytes));
        self.in_flight.push_back(InFlight { sequence: self.sequence, bytes: packed.wire_bytes, long });
        self.in_flight_bytes += packed.wire_bytes;
        if self.first_watermark == Some(u64::MAX) && self.overtaking.is_empty() {
            self.first_watermark = Some(self.sequence);
        }
        self.pace.note_sent(now.monotonic, packed.wire_bytes);
        packed
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) and poll if nothing happens before, in monotonic
    /// time. `has_room` says whether the shell could send data right away.
    pub fn poll_timeout(&self, has_room: bool) -> Option<Duration> {
        let silent = self.silence.poll_timeout(self.work_in_flight());
        match self.phase {
            Phase::Down => Some(self.at),
            Phase::Dialling => None,
            Phase::Greeting => Some(self.at + GREETING_TIMEOUT),
            Phase::Waiting if has_room && self.has_window() => Some(silent.min(self.schedule.due())),
            Phase::Streaming if has_room && self.has_waited() => Some(silent.min(self.pace.next(Duration::ZERO))),
            Phase::Streaming if has_room && self.has_window() => Some(silent.min(self.pace.next(self.schedule.due()))),
            Phase::Waiting | Phase::Streaming => Some(silent),
        }
    }

    fn handle_welcome(&mut self, now: Now, welcome: Welcome) {
        let Welcome { origin, birth, frame_bytes_max, round, want } = welcome;
        // Items from a feed for an earlier welcome do not answer this one.
        self.drop_items();
        (self.round, self.has_asked) = (round, false);
        if self.phase == Phase::Greeting {
            self.peer = Some(origin);
            self.interest = Some(Interest::default());
            self.peer_frame_bytes_max = frame_bytes_max;
            self.events.push_back(SenderEvent::Greeted { origin, birth });
        }
        self.answer(now, want);
    }

    fn answer(&mut self, now: Now, want: Want) {
        let (want, withheld) = if self.is_withheld { (Want::Later, Some(want)) } else { (want, None) };
        self.withheld = withheld;
        let phase = if matches!(want, Want::Later) { Phase::Waiting } else { Phase::Streaming };
        self.enter(phase, now.monotonic);
        self.schedule = Schedule::new(&self.options, now.monotonic);
        if phase == Phase::Streaming {
            self.events.push_back(SenderEvent::Wanted(want));
        }
    }

    fn handle_ack(&mut self, now: Now, ack: Ack) -> Result<(), Malformed> {
        if ack.sequence > self.sequence {
            return Err(Malformed::Acknowledgement(ack.sequence));
        }
        let allowance = &mut self.overtaking.allowance;
        if let Some(Echo { asked, received, answered }) = ack.echo {
            allowance.handle_round_trip(now.monotonic, now.wall.since(asked).saturating_sub(answered.since(received)));
        }
        while let Some(batch) = self.in_flight.pop_front_if(|batch| batch.sequence <= ack.sequence) {
            batch.long.into_iter().for_each(|flight| allowance.handle_arrival(now.monotonic, flight));
            self.in_flight_bytes -= batch.bytes;
            self.attempts = 0;
        }
        if self.first_watermark.is_some_and(|batch| batch <= ack.sequence) {
            self.silence.set_patience(Duration::ZERO);
        }
        while self.unconfirmed.pop_front_if(|(after, _)| *after < ack.sequence).is_some() {}
        if ack.held != self.is_held {
            self.is_held = ack.held;
            self.events.push_back(SenderEvent::Held(ack.held));
        }
        if let Some(echo) = ack.echo {
            let (asked, received, answered) = (echo.asked, echo.received, echo.answered);
            // An implausible exchange leaves the estimate unchanged.
            let _ = self.skew.record(Exchange { asked, received, answered, returned: now.wall }, now.monotonic);
        }
        self.deaf = ack.deaf;
        if let (Some(seen), Some(origin)) = (ack.seen, self.peer) {
            self.events.push_back(SenderEvent::Reported { origin, seen });
        }
        Ok(())
    }

    /// Returns whether to greet the peer again in the older version that it speaks.
    fn falls_back_to(&mut self, theirs: u16) -> bool {
        self.has_fallen_back = theirs < self.version && self.options.versions.contains(&theirs);
        if self.has_fallen_back {
            self.version = theirs;
        }
        self.has_fallen_back
    }

    /// Returns how long the peer may need for a value that exceeds the window, in whole seconds.
    fn work_in_flight(&self) -> Duration {
        let beyond = self.in_flight_bytes.saturating_sub(self.options.window_bytes);
        Duration::from_secs(beyond as u64 / APPLIED_BYTES_PER_SECOND_MIN)
    }

    fn has_window(&self) -> bool {
        self.in_flight_bytes < self.options.window_bytes && self.in_flight.len() < BATCHES_IN_FLIGHT_MAX
    }

    fn end(&mut self, end: StreamEnd) {
        self.events.push_back(SenderEvent::Ended(end));
    }

    const fn enter(&mut self, phase: Phase, at: Duration) {
        self.phase = phase;
        self.at = at;
    }

    fn drop_items(&mut self) {
        (self.body, self.sections, self.vouched_at) = (BodyWriter::new(), Vec::new(), None);
        self.dates.clear();
        self.surge = Surge::default();
        (self.is_sealed, self.is_long, self.first_watermark) = (false, false, None);
        self.overtaking.clear();
    }

    fn forget_connection(&mut self) {
        self.drop_items();
        self.overtaking.forget_connection();
        self.sequence = 0;
        self.in_flight.clear();
        self.in_flight_bytes = 0;
        self.row = None;
        self.is_held = false;
        (self.has_asked, self.withheld) = (false, None);
        self.deaf.clear();
        self.greetings.clear();
        (self.parcel, self.parcel_behind) = (None, None);
        self.unconfirmed.clear();
    }

    /// Returns the pause before the next attempt. It doubles with each failed attempt; the result lies between half of
    /// it and all of it, so that the links of a region that lost its network do not reconnect in step.
    fn pause(&self, entropy: u64) -> Duration {
        let whole = self.options.reconnect_min.saturating_mul(1 << self.attempts.min(DOUBLINGS_MAX));
        let whole = whole.min(self.options.reconnect_max);
        let half = whole / 2;
        let nanos = u64::try_from(half.as_nanos()).unwrap_or(u64::MAX);
        half + Duration::from_nanos(entropy % nanos.max(1))
    }
}

/// The most times that a pause is doubled; by then it is above any configured maximum.
const DOUBLINGS_MAX: u32 = 20;

#[cfg(test)]
#[path = "sender_tests.rs"]
mod tests;
