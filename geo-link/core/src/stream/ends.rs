//! The order of steps at the two ends of a stream.
//!
//! [`SendingEnd`] drives a [`Sender`] and its feed, [`ReceivingEnd`] a [`Receiver`]. Both work in turns: take in what
//! has arrived, handle the passing of time and the events, do what is due, and write what is ready. What differs
//! between streams to replicas, to targets of slot moves and to other regions is in a [`Source`] and a [`Sink`].
//!
//! The shell owns the connection and the clock. After each turn it waits for bytes, for news in the log, or until
//! `poll_timeout`. Turns are bounded, so that a stream with much to do delays no other.

use std::time::Duration;

use clock::{Now, Origin, Stamp, Time};
use node_protocol::slot::Slot;
use node_store::{Feed, FeedItem, HeapFull, Store};

use crate::{
    limits::{FRAMES_PER_TURN, GREETING_BYTES_MAX, ITEMS_PER_TURN, MARK_RECHECK, SECTION_ITEMS_PER_TURN},
    stream::{
        Applied, Batch, BodyError, Inbox, Items, Malformed, Packed, Receiver, ReceiverEvent, Refusal, Section, Sender,
        SenderEvent, Want,
    },
};

/// Why a connection ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StreamEnd {
    /// The peer did not greet in time.
    #[error("no greeting in time")]
    NoGreeting,
    /// The peer sent nothing for too long.
    #[error("the peer is silent")]
    Silent,
    /// The peer has closed the connection cleanly.
    #[error("the peer has shut down")]
    Bye,
    /// The peer refused the stream, or was refused.
    #[error("{0}")]
    Refused(#[from] Refusal),
    /// The peer speaks an older version of the protocol; the next greeting uses that version.
    #[error("the peer speaks version {0} of the protocol, which the next greeting uses")]
    OlderVersion(u16),
    /// The peer sent an invalid frame.
    #[error("{0}")]
    Malformed(#[from] Malformed),
    /// A record is larger than the peer accepts. It stays here until the peer's limit is raised.
    #[error("a batch of {0} bytes is larger than the peer accepts")]
    TooLarge(usize),
    /// The store has no memory left.
    #[error("{0}")]
    Full(#[from] HeapFull),
    /// This end shuts down, or its role has ended.
    #[error("shutting down")]
    Shutdown,
    /// This end closes the connection of an admitted peer, and tells it the reason.
    #[error("{0}")]
    Closed(Refusal),
    /// Slots have moved to or from this node.
    #[error("slots have moved")]
    Moved,
    /// This node drops slots.
    #[error("slots are being dropped on this node")]
    Dropped,
    /// This node merges a snapshot.
    #[error("this node merges a snapshot")]
    Merging,
    /// Everything was sent that the stream was for.
    #[error("everything was sent")]
    Done,
}

impl StreamEnd {
    /// Returns whether this end closes the connection in order. It then gives the peer time to read the last message.
    pub const fn is_in_order(&self) -> bool {
        matches!(self, Self::Shutdown | Self::Closed(_) | Self::Moved | Self::Dropped | Self::Merging | Self::Done)
    }
}

/// What a [`SendingEnd`] sends, and what it does with the answers.
pub trait Source {
    /// Creates the feed that sends `consumer` what it wants.
    fn begin_feed(&mut self, want: Want, consumer: Origin) -> Option<Feed>;

    /// Handles an event, except [`SenderEvent::Wanted`], [`SenderEvent::Lacks`] and [`SenderEvent::Ended`].
    fn handle_event(&mut self, event: SenderEvent, sender: &mut Sender);

    /// Handles what was acknowledged, before the next batch is filled.
    ///
    /// # Errors
    /// If the stream has to end.
    fn prepare(&mut self, sender: &mut Sender, now: Now) -> Result<(), StreamEnd> {
        let _ = (sender, now);
        Ok(())
    }

    /// Sets what the next batch reports about this node. Returns the pause until the next report.
    fn report(&mut self, sender: &mut Sender, now: Now) -> Duration;

    /// Fills a batch.
    fn fill(&mut self, feed: &mut Feed, sender: &mut Sender, now: Now);

    /// Notes the end of a turn, in which the batch `sent` was written.
    fn finish(&mut self, sender: &Sender, feed: Option<&Feed>, sent: Option<Packed>, now: Now) {
        let _ = (sender, feed, sent, now);
    }

    /// Returns the longest frame that the consumer may send after it has said what it wants, in bytes.
    fn frame_bytes_max(&self) -> usize {
        GREETING_BYTES_MAX
    }
}

/// The sending end of a stream. It outlives its connections.
#[derive(Debug)]
pub struct SendingEnd {
    /// The sender.
    pub sender: Sender,
    /// The source of the items to send, once it is known what is wanted.
    feed: Option<Feed>,
    /// When to report next, in monotonic time.
    report_at: Duration,
}

impl SendingEnd {
    /// Creates an end without a connection.
    pub const fn new(sender: Sender) -> Self {
        Self { sender, feed: None, report_at: Duration::ZERO }
    }

    /// Handles an established connection: greets the peer.
    pub fn handle_connected(&mut self, now: Now) {
        self.report_at = Duration::ZERO;
        self.sender.handle_connected(now);
    }

    /// Handles a connection that failed or could not be made: see [`Sender::handle_lost`].
    pub fn handle_lost(&mut self, now: Now, entropy: u64) {
        self.feed = None;
        self.sender.handle_lost(now, entropy);
    }

    /// Does what can be done without waiting. `out` is absent while the connection accepts no more data. Returns the
    /// size of the batch that was written, if there was one.
    ///
    /// There is at most one batch per turn, so that a peer that catches up delays no other.
    ///
    /// # Errors
    /// [`StreamEnd`]; the caller calls [`close`](Self::close) and then [`handle_lost`](Self::handle_lost).
    pub fn turn(
        &mut self,
        source: &mut impl Source,
        inbox: &mut Inbox,
        out: Option<&mut Vec<u8>>,
        now: Now,
    ) -> Result<Option<Packed>, StreamEnd> {
        let sender = &mut self.sender;
        for _ in 0..FRAMES_PER_TURN {
            let Some((kind, payload)) = inbox.next_frame()? else { break };
            sender.handle_frame(now, kind, payload)?;
        }
        sender.handle_timeout(now);
        while let Some(event) = sender.poll_event() {
            match event {
                SenderEvent::Wanted(want) => {
                    self.feed = sender.peer().and_then(|consumer| source.begin_feed(want, consumer));
                    inbox.allow(source.frame_bytes_max());
                }
                SenderEvent::Lacks(lack) => {
                    if let Some(feed) = &mut self.feed {
                        feed.send_again(lack.0);
                        sender.handle_news(now);
                    }
                }
                SenderEvent::Ended(end) => return Err(end),
                event => source.handle_event(event, sender),
            }
        }
        source.prepare(sender, now)?;
        if now.monotonic >= self.report_at {
            self.report_at = now.next_tick(source.report(sender, now));
        }
        let sent = out.and_then(|out| {
            if let Some(feed) = self.feed.as_mut().filter(|_| sender.poll_items(now)) {
                source.fill(feed, sender, now);
            }
            sender.poll_transmit(now, out)
        });
        source.finish(sender, self.feed.as_ref(), sent, now);
        Ok(sent)
    }

    /// Looks for news in the log, or else requests a wake-up by it. Returns whether the stream waits for that wake-up;
    /// the shell then calls this again.
    pub fn listen(&mut self, store: &Store, now: Now) -> bool {
        let Some(feed) = self.feed.as_mut().filter(|_| self.sender.wants_news()) else { return false };
        let listen = if self.sender.is_idle() { Feed::listen_to_all } else { Feed::listen };
        if self.sender.is_busy() || listen(feed, store) {
            self.sender.handle_news(now);
        }
        self.sender.wants_news()
    }

    /// Appends the last messages of a connection to `out`.
    pub fn close(&mut self, end: Option<&StreamEnd>, now: Now, out: &mut Vec<u8>) {
        if end.is_some_and(StreamEnd::is_in_order) {
            self.sender.say_bye();
        }
        self.sender.poll_transmit(now, out);
    }
}

/// What a [`ReceivingEnd`] does with what arrives.
pub trait Sink {
    /// Handles an event, except [`ReceiverEvent::Ended`]. Admits or refuses a sender that has greeted.
    fn handle_event(&mut self, event: ReceiverEvent, receiver: &mut Receiver, now: Now);

    /// Returns whether a batch with stamps up to `until` may be applied already.
    fn may_apply(&mut self, until: Time) -> bool {
        let _ = until;
        true
    }

    /// Applies items of a batch.
    ///
    /// # Errors
    /// [`StreamEnd::Malformed`] if an item is invalid, or another reason why the stream has to end.
    fn apply<'i>(
        &mut self,
        items: impl Iterator<Item = Result<FeedItem<'i>, BodyError>>,
        receiver: &mut Receiver,
        now: Now,
    ) -> Result<(), StreamEnd>;

    /// Returns how many threads apply sections.
    fn threads(&self) -> usize {
        1
    }

    /// Applies sections of a batch, in any order.
    ///
    /// # Errors
    /// As for [`apply`](Self::apply).
    fn apply_sections(&mut self, sections: &[Section], receiver: &mut Receiver, now: Now) -> Result<(), StreamEnd> {
        sections.iter().try_for_each(|section| self.apply(section.open()?.items(), receiver, now))
    }

    /// Notes that all items of a batch were applied.
    fn applied(&mut self, applied: Applied);

    /// Sets what the next answer reports about this node, and tells a waiting sender what is wanted of it.
    ///
    /// # Errors
    /// If the stream has to end.
    fn answer(&mut self, receiver: &mut Receiver, now: Now) -> Result<(), StreamEnd>;

    /// Returns when the sink has something to do if nothing happens before, in monotonic time.
    fn poll_timeout(&mut self) -> Option<Duration> {
        None
    }
}

/// What to do after a step of a [`ReceivingEnd`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The next step.
    Step,
    /// The next step, after what is ready was written and other streams had a turn.
    Yield,
    /// Wait: the turn is over.
    Rest,
}

/// The receiving end of a stream. It exists for as long as its connection.
#[derive(Debug)]
pub struct ReceivingEnd {
    /// The receiver.
    pub receiver: Receiver,
    /// The batch that is being applied.
    batch: Option<Batch>,
    /// Frames that were handled in this turn.
    frames: usize,
    /// Items that were applied since other streams had a turn.
    items: usize,
    /// A batch waits until [`Sink::may_apply`] returns true.
    awaits_sink: bool,
}

impl ReceivingEnd {
    /// Creates the end of a new connection.
    pub const fn new(receiver: Receiver) -> Self {
        Self { receiver, batch: None, frames: 0, items: 0, awaits_sink: false }
    }

    /// Does the next step of a turn: handles a frame, applies items, or ends the turn. `out` is absent while the
    /// connection accepts no more data.
    ///
    /// # Errors
    /// [`StreamEnd`]; the caller calls [`close`](Self::close).
    pub fn step(
        &mut self,
        sink: &mut impl Sink,
        inbox: &mut Inbox,
        out: Option<&mut Vec<u8>>,
        now: Now,
    ) -> Result<Next, StreamEnd> {
        if self.batch.is_none() {
            self.handle_events(sink, inbox, now)?;
            self.awaits_sink = self.receiver.ready_until(now).is_some_and(|until| !sink.may_apply(until));
            if !self.awaits_sink {
                self.batch = self.receiver.poll_batch(now);
            }
        }
        if self.batch.is_some() {
            out.into_iter().for_each(|out| self.receiver.keep_alive(now, out));
            return self.apply(sink, now);
        }
        let buffer = inbox.shared();
        if self.frames < FRAMES_PER_TURN
            && self.receiver.wants_frames()
            && let Some((kind, payload)) = inbox.next_frame()?
        {
            self.frames += 1;
            self.receiver.handle_frame_in(&buffer, now, kind, payload)?;
            return Ok(Next::Step);
        }
        self.frames = 0;
        self.receiver.handle_timeout(now);
        self.handle_events(sink, inbox, now)?;
        sink.answer(&mut self.receiver, now)?;
        if let Some(out) = out {
            self.receiver.poll_transmit(now, out);
        }
        Ok(Next::Rest)
    }

    /// Returns when to begin the next turn if nothing happens before, in monotonic time.
    pub fn poll_timeout(&self, sink: &mut impl Sink, now: Now) -> Option<Duration> {
        if self.awaits_sink {
            return Some(now.monotonic + MARK_RECHECK);
        }
        self.receiver.poll_timeout(now).into_iter().chain(sink.poll_timeout()).min()
    }

    /// Appends the last messages of the connection to `out`.
    pub fn close(&mut self, end: Option<&StreamEnd>, now: Now, out: &mut Vec<u8>) {
        match end {
            Some(StreamEnd::Closed(refusal)) => self.receiver.refuse(refusal.clone()),
            Some(end) if end.is_in_order() => self.receiver.say_bye(),
            _ => {}
        }
        self.receiver.poll_transmit(now, out);
    }

    fn handle_events(&mut self, sink: &mut impl Sink, inbox: &mut Inbox, now: Now) -> Result<(), StreamEnd> {
        while let Some(event) = self.receiver.poll_event() {
            match event {
                ReceiverEvent::Ended(end) => return Err(end),
                ReceiverEvent::Greeted(_) => {
                    sink.handle_event(event, &mut self.receiver, now);
                    if self.receiver.is_admitted() {
                        inbox.allow(self.receiver.frame_bytes_max());
                    }
                }
                event => sink.handle_event(event, &mut self.receiver, now),
            }
        }
        Ok(())
    }

    /// Applies as many items of the batch as fit into a turn.
    fn apply(&mut self, sink: &mut impl Sink, now: Now) -> Result<Next, StreamEnd> {
        let Some(mut batch) = self.batch.take() else { return Ok(Next::Step) };
        if !batch.sections.is_empty() {
            sink.apply_sections(
                &batch.take_sections(sink.threads() * SECTION_ITEMS_PER_TURN),
                &mut self.receiver,
                now,
            )?;
            self.batch = Some(batch);
            return Ok(Next::Yield);
        }
        let room = ITEMS_PER_TURN - self.items;
        let taken = batch.read(|items| {
            let before = items.left();
            sink.apply(Turn { items: &mut *items, room, last: None }, &mut self.receiver, now)?;
            Ok::<_, StreamEnd>(before - items.left())
        })?;
        if taken >= room {
            self.items = 0;
            self.batch = Some(batch);
            return Ok(Next::Yield);
        }
        self.items += taken;
        sink.applied(self.receiver.applied(now, batch));
        Ok(Next::Step)
    }
}

/// The items for one turn. A change that has begun is completed, so that readers see it as a whole.
struct Turn<'t, 'a> {
    items: &'t mut Items<'a>,
    room: usize,
    /// The slot and the stamp of the last item, if it was about a slot.
    last: Option<(Slot, Option<Stamp>)>,
}

impl<'a> Iterator for Turn<'_, 'a> {
    type Item = Result<FeedItem<'a>, BodyError>;

    fn next(&mut self) -> Option<Self::Item> {
        let place = |item: &FeedItem<'_>| Some((item.slot()?, item.stamp()));
        if self.room > 0 {
            self.room -= 1;
        } else {
            let ((slot, stamp), last) = (place(&self.items.clone().next()?.ok()?)?, self.last?);
            (slot == last.0 || stamp.is_some() && stamp == last.1).then_some(())?;
        }
        let item = self.items.next()?;
        self.last = if self.room == 0 { item.as_ref().ok().and_then(place) } else { None };
        Some(item)
    }
}
