//! The published messages on their way from a node into its stream to one region.
//!
//! A message must not overtake the writes that the node has made before it. So the shell asks how many messages are
//! [waiting](Departures::waiting), polls the feed, and only then lets that many [go](Departures::send). They go if the
//! poll has drained the feed, and follow its last batch. The receiver keeps that order.
//!
//! Nothing is kept for a region that is not connected, and nothing is sent twice.

use clock::Now;

use crate::{
    limits::{MESSAGE_BYTES_MAX, PARCEL_BYTES},
    stream::{Backlog, Interest, Message, Parcel, Sender},
};

/// The messages for one region. It outlives streams and their connections.
#[derive(Debug, Default)]
pub struct Departures {
    backlog: Backlog<()>,
    /// What the region wanted when it was last connected.
    interest: Option<Interest>,
    is_connected: bool,
    /// The number of messages that were sent and are not confirmed.
    unconfirmed: usize,
}

impl Departures {
    /// Takes a message, if the region may have a subscriber for it. Returns whether the stream has to be woken.
    pub fn push(&mut self, message: Message<'_>, now: Now) -> bool {
        if self.interest.as_ref().is_some_and(|interest| !interest.wants(message)) {
            return false;
        }
        if !self.is_connected || message.channel.len() + message.payload.len() > MESSAGE_BYTES_MAX {
            self.backlog.dropped += 1;
            return false;
        }
        self.backlog.push(Parcel::of(message), (), now.monotonic);
        self.backlog.len() == 1
    }

    /// Follows the state of the sender, and makes a poll of its feed due if messages wait. Call it in each turn.
    pub fn follow(&mut self, sender: &mut Sender, now: Now) {
        if let Some(interest) = sender.take_interest() {
            self.interest = Some(interest);
        }
        (self.is_connected, self.unconfirmed) = (sender.is_up(), sender.unconfirmed_messages());
        self.backlog.expire(now.monotonic);
        if self.waiting() > 0 && is_level(sender) {
            sender.handle_news(now);
        }
    }

    /// Returns the number of messages that wait.
    pub fn waiting(&self) -> usize {
        self.backlog.len()
    }

    /// Passes the sender a parcel of the messages that were `waiting` before its feed was polled, if the poll has
    /// drained the feed. Returns their number and their bytes.
    pub fn send(&mut self, waiting: usize, sender: &mut Sender, now: Now) -> (usize, usize) {
        let mut parcel = Parcel::default();
        if is_level(sender) && sender.takes_parcel() {
            while parcel.count() < waiting
                && parcel.bytes() < PARCEL_BYTES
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
        std::mem::take(&mut self.backlog.dropped)
    }
}

/// Returns whether the last poll has found no more, in a feed that covers all slots of the node.
fn is_level(sender: &Sender) -> bool {
    sender.wants_news() && !sender.is_asking()
}

#[cfg(test)]
#[path = "departures_tests.rs"]
mod tests;
