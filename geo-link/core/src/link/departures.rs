//! The published messages on their way from a node into its stream to one region.
//!
//! A message must not overtake the writes that the node has made before it. So the shell asks how many messages are
//! [waiting](Departures::waiting), polls the feed, and only then lets that many [go](Departures::send). They go if the
//! poll has drained the feed, and follow its last batch. The receiver keeps that order.
//!
//! A message of a proxy port must also follow the writes that the proxy has passed to other shards. Those take other
//! streams, so the message waits for a *fence*: the shell asks the other primaries to confirm that the region has all
//! their writes so far. One fence runs at a time, and serves all messages that came before it began.
//!
//! A message that the region does not want is [held](super::unwanted) for a moment. Nothing else is kept for a region
//! that is not connected, and nothing is sent twice.

use clock::{Now, Offset, Time};

use super::unwanted::Unwanted;
use crate::{
    limits::{MESSAGE_BYTES_MAX, PARCEL_BYTES},
    stream::{Backlog, Interest, Message, Parcel, Sender},
};

/// The messages for one region. It outlives streams and their connections.
#[derive(Debug, Default)]
pub struct Departures {
    /// Each with the number of the fence that it waits for; zero for none.
    backlog: Backlog<u64>,
    fences: Fences,
    /// What the region wanted when it was last connected.
    interest: Option<Interest>,
    unwanted: Unwanted,
    /// The last batch that it has acknowledged.
    acknowledged: u64,
    is_connected: bool,
    /// The number of messages that were sent and are not confirmed.
    unconfirmed: usize,
}

/// The writes that a message must not overtake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behind {
    /// Those of this node.
    Shard,
    /// Those of all primaries of its region.
    Region,
}

/// The numbers of the latest fences, from 1 on.
#[derive(Debug, Default)]
struct Fences {
    wanted: u64,
    begun: u64,
    ended: u64,
    confirmed: u64,
}

impl Departures {
    /// Takes a message, if the region may have a subscriber for it. Returns whether the stream has to be woken.
    pub fn push(&mut self, message: Message<'_>, behind: Behind, now: Now) -> bool {
        if self.interest.as_ref().is_some_and(|interest| !interest.wants(message)) {
            self.unwanted.push(message, behind, now);
            return false;
        }
        if !self.is_connected || message.channel.len() + message.payload.len() > MESSAGE_BYTES_MAX {
            self.backlog.dropped += 1;
            return false;
        }
        self.enqueue(Parcel::of(message), behind, now);
        self.backlog.len() == 1
    }

    fn enqueue(&mut self, parcel: Parcel, behind: Behind, now: Now) {
        let fence = if behind == Behind::Region { self.fences.begun + 1 } else { 0 };
        self.fences.wanted = self.fences.wanted.max(fence);
        self.backlog.push(parcel, fence, now.monotonic);
    }

    /// Returns whether a message waits for a fence, and none is running.
    pub const fn is_fence_due(&self) -> bool {
        self.fences.wanted > self.fences.begun && self.fences.ended == self.fences.begun
    }

    /// Begins a fence if one is due, and returns whether it has.
    pub fn begin_fence(&mut self) -> bool {
        let is_due = self.is_fence_due();
        self.fences.begun += u64::from(is_due);
        is_due
    }

    /// Ends the running fence. Unless it `is_confirmed`, its messages wait for a later one, or until they are dropped.
    pub const fn end_fence(&mut self, is_confirmed: bool) {
        self.fences.ended = self.fences.begun;
        if is_confirmed {
            self.fences.confirmed = self.fences.begun;
        }
    }

    /// Follows the state of the sender, and makes a poll of its feed due if messages wait. Call it in each turn.
    pub fn follow(&mut self, sender: &mut Sender, now: Now) {
        if let Some(interest) = sender.take_interest() {
            let former = self.interest.take().unwrap_or_default();
            for (parcel, behind) in self.unwanted.take(&interest, &former, |time| earliest_local(time, sender)) {
                self.enqueue(parcel, behind, now);
            }
            self.interest = Some(interest);
        }
        if std::mem::replace(&mut self.acknowledged, sender.acknowledged()) != self.acknowledged {
            self.unwanted.hear(now);
        }
        self.unwanted.expire(now);
        (self.is_connected, self.unconfirmed) = (sender.is_up(), sender.unconfirmed_messages());
        self.backlog.expire(now.monotonic);
        if self.waiting() > 0 && is_level(sender) {
            sender.handle_news(now);
        }
    }

    /// Returns the number of messages that wait; zero while the first of them waits for a fence.
    pub fn waiting(&self) -> usize {
        if self.backlog.oldest().is_some_and(|fence| *fence > self.fences.confirmed) { 0 } else { self.backlog.len() }
    }

    /// Passes the sender a parcel of the messages that were `waiting` before its feed was polled, if the poll has
    /// drained the feed. Returns their number and their bytes.
    pub fn send(&mut self, waiting: usize, sender: &mut Sender, now: Now) -> (usize, usize) {
        let mut parcel = Parcel::default();
        if is_level(sender) && sender.takes_parcel() {
            while parcel.count() < waiting
                && parcel.bytes() < PARCEL_BYTES
                && self.waiting() > 0
                && let Some(next) = self.backlog.pop()
            {
                parcel.append(&next);
            }
        }
        let sent = (parcel.count(), parcel.bytes());
        if parcel.count() > 0 {
            sender.post(parcel);
        }
        self.follow(sender, now);
        sent
    }

    /// Handles the end of the connection. Messages in flight count as dropped, although some may have arrived.
    pub fn handle_lost(&mut self) {
        self.backlog.clear();
        self.backlog.dropped += std::mem::take(&mut self.unconfirmed);
        self.is_connected = false;
    }

    /// Returns the number of messages that were dropped since the last call.
    pub fn take_dropped(&mut self) -> usize {
        std::mem::take(&mut self.backlog.dropped) + std::mem::take(&mut self.unwanted.dropped)
    }
}

/// Returns the earliest local time that a time of the peer may stand for.
fn earliest_local(time: Time, sender: &Sender) -> Time {
    let Some(estimate) = sender.estimate().filter(|_| time > Time::ZERO) else { return Time::ZERO };
    time.shifted(Offset::from_nanos(estimate.offset.nanos().saturating_neg())).before(estimate.error)
}

/// Returns whether the last poll has found no more, in a feed that covers all slots of the node.
fn is_level(sender: &Sender) -> bool {
    sender.wants_news() && !sender.is_asking()
}

#[cfg(test)]
#[path = "departures_tests.rs"]
mod tests;
