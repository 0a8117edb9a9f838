//! The messages that a region does not want, as far as is known.
//!
//! A client subscribes to a channel, and then sends a request. The answer may be published here before the subscription
//! is known: the two take different connections, and interests are passed on in batches. So unwanted messages are held
//! for [`MESSAGE_HOLD`]. When an interest names their channel, those that are later than the subscription are sent.
//!
//! If a message has to go while the region is silent, or for lack of room, its channel is remembered. It counts as
//! dropped if an interest shows that it had a subscriber.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    time::Duration,
};

use clock::{Now, Time};

use super::Behind;
use crate::{
    limits::{HELD_MESSAGE_BYTES_MAX, MESSAGE_HOLD, MISSED_CHANNEL_BYTES_MAX, PARCEL_OVERHEAD_BYTES},
    stream::{Interest, Message, Parcel},
};

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Unwanted {
    /// The oldest first.
    held: VecDeque<Held>,
    bytes: usize,
    /// By whether the channel is sharded, and its name.
    missed: BTreeMap<(bool, Box<[u8]>), Missed>,
    missed_bytes: usize,
    /// When the region last answered, in monotonic time.
    heard: Duration,
    /// It has answered without a pause since then.
    steady_from: Duration,
    /// The number of messages that were dropped and are not reported yet.
    pub(super) dropped: usize,
}

#[derive(Debug)]
struct Held {
    parcel: Parcel,
    behind: Behind,
    published: Now,
}

/// The messages of a channel that went too early.
#[derive(Debug)]
struct Missed {
    count: usize,
    last: Now,
}

/// An interest that a region had at some time has been sent with the answers that it gives this much later.
const INTEREST_DELAY: Duration = Duration::from_secs(1);

impl Unwanted {
    /// Holds a message.
    pub(super) fn push(&mut self, message: Message<'_>, behind: Behind, now: Now) {
        if message.channel.len() + message.payload.len() > HELD_MESSAGE_BYTES_MAX {
            return self.note_missed(message, now);
        }
        let parcel = Parcel::of(message);
        self.bytes += weight(&parcel);
        self.held.push_back(Held { parcel, behind, published: now });
        self.expire(now);
    }

    /// Notes that the region has answered. Once it has done so for a while, it has named all channels that it wants.
    pub(super) fn hear(&mut self, now: Now) {
        if self.heard + INTEREST_DELAY < now.monotonic {
            self.steady_from = now.monotonic;
        }
        self.heard = now.monotonic;
        if self.steady_from + MESSAGE_HOLD < now.monotonic {
            self.steady_from = now.monotonic;
            let is_old = |_: &_, missed: &mut Missed| missed.last.monotonic + INTEREST_DELAY < now.monotonic;
            for ((_, channel), _) in self.missed.extract_if(.., is_old) {
                self.missed_bytes -= channel.len() + PARCEL_OVERHEAD_BYTES;
            }
        }
    }

    /// Lets the oldest messages go, for their age or for room.
    pub(super) fn expire(&mut self, now: Now) {
        let is_old = |held: &mut Held| held.published.monotonic + MESSAGE_HOLD < now.monotonic;
        while let Some(held) = self.held.pop_front_if(|held| self.bytes > HELD_MESSAGE_BYTES_MAX || is_old(held)) {
            self.bytes -= weight(&held.parcel);
            if self.heard < held.published.monotonic + INTEREST_DELAY {
                held.parcel.messages().for_each(|message| self.note_missed(message, held.published));
            }
        }
    }

    /// Returns the messages that an interest wants, and its `former` one did not. `local` converts a time of the region
    /// into the earliest one that it may be here.
    pub(super) fn take(
        &mut self,
        interest: &Interest,
        former: &Interest,
        local: impl Fn(Time) -> Time,
    ) -> Vec<(Parcel, Behind)> {
        let Some(earliest) = interest.widened_since(former).map(&local) else { return Vec::new() };
        let is_wanted = |message: Message<'_>, published: Now| {
            interest.wanted_since(message).is_some_and(|since| local(since) <= published.wall)
        };
        let is_missed = |(is_sharded, channel): &(bool, Box<[u8]>), missed: &mut Missed| {
            is_wanted(Message { is_sharded: *is_sharded, channel, payload: &[] }, missed.last)
        };
        for ((_, channel), missed) in self.missed.extract_if(.., is_missed) {
            self.missed_bytes -= channel.len() + PARCEL_OVERHEAD_BYTES;
            self.dropped += missed.count;
        }
        let recent = self.held.split_off(self.held.partition_point(|held| held.published.wall < earliest));
        let (wanted, others): (Vec<_>, _) =
            recent.into_iter().partition(|held| held.parcel.messages().all(|it| is_wanted(it, held.published)));
        self.held.extend(others);
        self.bytes -= wanted.iter().map(|held| weight(&held.parcel)).sum::<usize>();
        wanted.into_iter().map(|held| (held.parcel, held.behind)).collect()
    }

    fn note_missed(&mut self, Message { is_sharded, channel, .. }: Message<'_>, last: Now) {
        let bytes = self.missed_bytes + channel.len() + PARCEL_OVERHEAD_BYTES;
        match self.missed.entry((is_sharded, channel.into())) {
            Entry::Occupied(known) => {
                let known = known.into_mut();
                *known = Missed { count: known.count + 1, last };
            }
            Entry::Vacant(place) if bytes <= MISSED_CHANNEL_BYTES_MAX => {
                place.insert(Missed { count: 1, last });
                self.missed_bytes = bytes;
            }
            Entry::Vacant(_) => self.dropped += usize::from(self.heard + MESSAGE_HOLD < last.monotonic),
        }
    }
}

const fn weight(parcel: &Parcel) -> usize {
    parcel.bytes() + PARCEL_OVERHEAD_BYTES
}
