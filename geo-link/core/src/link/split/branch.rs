//! A branch: the part of a stream that one owner receives, on a connection to it.
//!
//! While the branch has no connection, or the owner has not said what it wants, its items are dropped. After that,
//! nothing may be forwarded to the owner until the sender begins a round that takes the owner's wish into account.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use clock::{Now, Origin, RegionId};
use node_store::{Claim, FeedItem, Polled, SeenTable};

use super::Owner;
use crate::{
    limits::{ARRIVING_INTERVAL, WATERMARKS_INTERVAL},
    stream::{
        Applied, Audit, FrameKind, Hello, Interest, Lack, Malformed, Parcel, Phase, Refusal, Section, SeenRow, Sender,
        SenderEvent, SenderOptions, StreamEnd, Want,
    },
};

/// Identifies a branch among all that a stream ever had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BranchId(pub(super) u64);

/// A branch to one owner; see the module documentation.
#[derive(Debug)]
pub struct Branch {
    id: BranchId,
    owner: Owner,
    sender: Sender,
    is_connected: bool,
    /// What the owner wants, if it has said so since the last round started. A round makes it outdated.
    want: Option<Want>,
    /// The sender's current round covers what the owner wants, so items are forwarded.
    is_in: bool,
    /// The owner has wanted the writes of all its slots for this round. Otherwise it acknowledges some that it ignores.
    wants_all: bool,
    /// Items were pushed that are not sealed yet.
    has_items: bool,
    /// One of those is not a watermark.
    is_urgent: bool,
    /// When watermarks alone are next worth a batch, in monotonic time.
    watermarks_at: Duration,
    /// When the first bytes have come from the stream's sender since the last batch to the owner.
    arriving_since: Option<Duration>,
    /// The batches of the stream of which this owner received a part: the number of the batch, and that of the part.
    parts: VecDeque<(u64, u64)>,
    /// The last batch of the stream whose part the owner was asked to acknowledge at once.
    hurried: u64,
    /// The messages that the owner has last wanted.
    pub(super) interest: Interest,
}

/// Why a branch ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BranchEnd {
    /// The link to the owner has ended.
    #[error("{0}")]
    End(#[from] StreamEnd),
    /// The owner sent an invalid message.
    #[error("{0}")]
    Malformed(#[from] Malformed),
}

impl BranchEnd {
    /// Returns the owner's refusal if the sender must receive it: the owner knows a younger incarnation of the sender's
    /// region, or speaks an older version of the protocol than the sender.
    pub fn for_sender(&self) -> Option<Refusal> {
        match self {
            Self::End(StreamEnd::Refused(refusal @ (Refusal::Superseded(_) | Refusal::Version(_)))) => {
                Some(refusal.clone())
            }
            _ => None,
        }
    }
}

impl Branch {
    /// Creates a branch to this owner, not connected yet, of the stream that began with `hello`.
    pub(super) fn new(id: BranchId, owner: Owner, options: SenderOptions, hello: &Hello) -> Self {
        let (mut sender, parts) = (Sender::new(options), VecDeque::new());
        sender.set_complete(hello.complete);
        sender.set_traces(hello.has_traces);
        sender.set_patience(hello.patience);
        Self {
            id,
            owner,
            sender,
            is_connected: false,
            want: None,
            is_in: false,
            wants_all: false,
            has_items: false,
            is_urgent: false,
            watermarks_at: Duration::ZERO,
            arriving_since: None,
            parts,
            hurried: 0,
            interest: Interest::default(),
        }
    }

    /// Returns the id of the branch.
    pub const fn id(&self) -> BranchId {
        self.id
    }

    /// Returns the owner.
    pub const fn owner(&self) -> &Owner {
        &self.owner
    }

    /// Returns whether items are forwarded.
    pub const fn is_in(&self) -> bool {
        self.is_in
    }

    /// Returns whether the owner has applied every write that it acknowledges.
    pub(super) fn applies_all(&self) -> bool {
        self.is_in && self.wants_all && self.sender.phase() == Phase::Streaming
    }

    /// Returns whether the owner has said what it wants and the sender has not been told.
    pub const fn is_waiting(&self) -> bool {
        self.want.is_some()
    }

    /// Returns whether the owner was asked what it wants and has not answered.
    pub const fn is_asked(&self) -> bool {
        self.sender.is_asking()
    }

    /// Returns whether the owner holds batches because the sender's clock is ahead.
    pub const fn is_held(&self) -> bool {
        self.sender.is_held()
    }

    /// Returns the sender to the owner.
    pub const fn sender(&self) -> &Sender {
        &self.sender
    }

    /// Returns the regions that the owner does not hear.
    pub(super) const fn deaf(&self) -> &BTreeSet<RegionId> {
        self.sender.deaf()
    }

    /// Returns when to connect, in monotonic time.
    pub(super) fn dial_at(&self) -> Option<Duration> {
        (self.sender.phase() == Phase::Down).then(|| self.sender.poll_timeout(true)).flatten()
    }

    pub(super) const fn dial(&mut self, now: Now) {
        self.sender.dial(now);
    }

    /// Notes that the connection was established. Returns whether the branch was waiting for it.
    pub(super) fn connected(&mut self, now: Now) -> bool {
        let was_dialling = self.sender.phase() == Phase::Dialling;
        if was_dialling {
            self.is_connected = true;
            self.sender.handle_connected(now);
        }
        was_dialling
    }

    /// Notes that the connection has ended or could not be made.
    pub(super) fn lost(&mut self, now: Now, entropy: u64) {
        self.is_connected = false;
        self.want = None;
        (self.is_in, self.has_items) = (false, false);
        self.parts.clear();
        self.sender.handle_lost(now, entropy);
    }

    /// Asks the owner what it wants, unless it has said so since the last round.
    pub(super) fn ask(&mut self) {
        if self.want.is_none() {
            self.sender.ask();
        }
    }

    /// Forwards the part of an audit that concerns this owner's slots.
    pub(super) fn tell(&mut self, audit: &Audit) {
        self.sender.tell(&audit.of(&self.owner.slots));
    }

    /// Joins a new round of `sender`. Returns whether the owner wants a clone, and what it has seen.
    pub(super) fn join_round(&mut self, sender: Origin) -> Option<(bool, SeenTable)> {
        (self.is_in, self.arriving_since) = (self.want.is_some(), None);
        self.wants_all = self.want.as_ref().is_some_and(|want| want.covers(&self.owner.slots, sender));
        self.parts.clear();
        match self.want.take()? {
            Want::Clone(seen) => Some((true, seen)),
            Want::Resume(seen) => Some((false, seen)),
            Want::Later => None,
        }
    }

    /// Returns whether an item could be pushed. A branch that receives no items never blocks.
    pub(super) fn takes_items(&self) -> bool {
        !self.is_in || self.sender.takes_items()
    }

    /// Forwards an item.
    pub(super) fn push(&mut self, item: &FeedItem<'_>) {
        if self.is_in {
            self.sender.push(item);
            self.has_items = true;
            self.is_urgent |= !matches!(item, FeedItem::Watermark { .. });
        }
    }

    /// Forwards a section. The owner passes over the items of other slots.
    pub(super) fn push_section(&mut self, section: &Section) {
        if self.is_in {
            self.sender.push_section(section.clone());
            (self.has_items, self.is_urgent) = (true, true);
        }
    }

    /// Sets the slots that the next greeting claims for the stream's sender.
    pub(super) fn set_claim(&mut self, claim: Claim) {
        self.sender.set_claim(claim);
    }

    /// Tells the owner when the pushed watermarks have left their origins.
    pub(super) fn note_dates(&mut self, applied: &Applied) {
        if self.is_in {
            applied.vouched.into_iter().for_each(|vouched| self.sender.set_vouched_at(vouched.sent));
            applied.relayed.iter().for_each(|&(origin, vouched)| self.sender.add_date(origin, vouched));
        }
    }

    /// Marks the pushed items as this owner's part of the stream's batch `batch`. If that `is_timed`, the owner is asked
    /// to acknowledge all its parts at once.
    pub(super) fn seal(&mut self, now: Now, batch: u64, row: Option<&SeenRow>, is_timed: bool) {
        if let Some(row) = row {
            self.sender.set_row(row.clone());
        }
        if self.has_items {
            self.parts.push_back((batch, self.sender.completing()));
        }
        if is_timed && self.is_in && self.first_open().is_some() {
            self.sender.hurry(now);
            (self.has_items, self.is_urgent) = (true, true);
        }
        self.send_due(now);
    }

    /// Makes a batch of the pushed items, unless they are only watermarks and follow another batch closely.
    fn send_due(&mut self, now: Now) {
        if self.has_items && (self.is_urgent || now.monotonic >= self.watermarks_at) {
            self.sender.fed(now, Polled::Drained);
            (self.has_items, self.is_urgent, self.watermarks_at) = (false, false, now.monotonic + WATERMARKS_INTERVAL);
            self.arriving_since = None;
        }
    }

    /// Notes that bytes have come from the stream's sender. Tells the owner if that has gone on without a batch for it.
    pub(super) fn note_arriving(&mut self, now: Now) {
        let since = *self.arriving_since.get_or_insert(now.monotonic);
        if now.monotonic >= since + ARRIVING_INTERVAL && self.is_in && self.sender.takes_items() {
            (self.has_items, self.is_urgent) = (true, true);
            self.send_due(now);
        }
    }

    /// Returns the first batch of the stream of which this owner has not applied its part.
    pub(super) fn first_open(&mut self) -> Option<u64> {
        let acknowledged = self.sender.acknowledged();
        while self.parts.pop_front_if(|(_, part)| *part <= acknowledged).is_some() {}
        self.parts.front().map(|(batch, _)| *batch)
    }

    /// Asks the owner to acknowledge its parts up to the stream's batch `batch` at once, unless that was asked before.
    /// Returns whether there is something to send.
    pub(super) fn hurry(&mut self, now: Now, batch: u64) -> bool {
        let is_due = self.hurried < batch && self.sender.takes_items();
        if is_due {
            self.sender.hurry(now);
            self.sender.fed(now, Polled::Drained);
            (self.has_items, self.is_urgent) = (false, false);
            self.hurried = self.parts.back().map_or(batch, |(last, _)| batch.max(*last));
        }
        is_due
    }

    /// Forwards messages, after all parts so far.
    pub(super) fn post(&mut self, parcel: Parcel) {
        self.sender.post(parcel);
    }

    /// Notes which messages the owner wants. Returns whether it has said so since the last call.
    pub(super) fn follow_interest(&mut self) -> bool {
        self.sender.take_interest().map(|interest| self.interest = interest).is_some()
    }

    pub(super) fn handle_frame(&mut self, now: Now, kind: FrameKind, payload: &[u8]) -> Result<(), Malformed> {
        self.sender.handle_frame(now, kind, payload)
    }

    /// Does the work that is due after frames have arrived or time has passed. `ask_for` passes the owner's requests
    /// for values on to the sender.
    pub(super) fn work(&mut self, now: Now, mut ask_for: impl FnMut(&Lack)) -> Result<(), BranchEnd> {
        if !self.is_connected {
            return Ok(());
        }
        self.sender.handle_timeout(now);
        while let Some(event) = self.sender.poll_event() {
            match event {
                SenderEvent::Wanted(want) => {
                    // Items that are still in flight answer the earlier wish; the owner ignores them.
                    self.want = Some(want);
                    (self.is_in, self.has_items) = (false, false);
                    self.parts.clear();
                }
                SenderEvent::Lacks(lack) => ask_for(&lack),
                SenderEvent::Ended(end) => return Err(end.into()),
                // The owners receive rows on their own streams and check there which origin speaks for which slots.
                SenderEvent::Greeted { .. }
                | SenderEvent::Reported { .. }
                | SenderEvent::Held(_)
                | SenderEvent::Refused(_) => {}
            }
        }
        self.send_due(now);
        Ok(())
    }

    pub(super) fn poll_transmit(&mut self, now: Now, out: &mut Vec<u8>) {
        if self.is_connected {
            self.sender.poll_transmit(now, out);
        }
    }

    /// Ends the branch cleanly. Returns its id and the remaining bytes to send.
    pub(super) fn end(mut self, now: Now) -> (BranchId, Vec<u8>) {
        let mut out = Vec::new();
        self.sender.say_bye();
        self.sender.poll_transmit(now, &mut out);
        (self.id, out)
    }

    /// Returns when to call [`work`](Self::work) again if nothing happens before, in monotonic time; `has_room` says
    /// whether the connection can accept data.
    pub(super) fn poll_timeout(&self, has_room: bool) -> Option<Duration> {
        if !self.is_connected {
            return None;
        }
        // Items come from the stream's sender, so there is no feed to poll here.
        let of_sender = self.sender.poll_timeout(has_room && self.sender.phase() == Phase::Waiting);
        of_sender.into_iter().chain(self.has_items.then_some(self.watermarks_at)).min()
    }
}
