//! The parcels that wait at one end of a stream for the writes before them. Their size and their time are bounded.

use std::{collections::VecDeque, time::Duration};

use crate::{
    limits::{MESSAGE_WAIT_MAX, PARCEL_OVERHEAD_BYTES, WAITING_MESSAGE_BYTES_MAX},
    stream::Parcel,
};

/// Parcels in their order, each with a note of its owner.
#[derive(Debug, Default)]
pub(crate) struct Backlog<T> {
    /// With the monotonic time of their arrival.
    parcels: VecDeque<(Parcel, T, Duration)>,
    bytes: usize,
    /// The number of messages that were dropped and are not reported yet.
    pub(crate) dropped: usize,
}

impl<T> Backlog<T> {
    pub(crate) fn len(&self) -> usize {
        self.parcels.len()
    }

    /// Returns the note of the oldest parcel.
    pub(crate) fn oldest(&self) -> Option<&T> {
        self.parcels.front().map(|(_, note, _)| note)
    }

    /// Adds a parcel, or drops it if there is no room.
    pub(crate) fn push(&mut self, parcel: Parcel, note: T, now: Duration) {
        if self.bytes + weight(&parcel) > WAITING_MESSAGE_BYTES_MAX {
            self.dropped += parcel.count();
        } else {
            self.bytes += weight(&parcel);
            self.parcels.push_back((parcel, note, now));
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Parcel> {
        self.parcels.pop_front().map(|(parcel, ..)| parcel).inspect(|parcel| self.bytes -= weight(parcel))
    }

    /// Drops the parcels that have waited for too long at `now`.
    pub(crate) fn expire(&mut self, now: Duration) {
        while self.parcels.front().is_some_and(|(.., since)| now.saturating_sub(*since) > MESSAGE_WAIT_MAX) {
            self.dropped += self.pop().map_or(0, |parcel| parcel.count());
        }
    }

    /// Drops all parcels.
    pub(crate) fn clear(&mut self) {
        self.expire(Duration::MAX);
    }
}

const fn weight(parcel: &Parcel) -> usize {
    parcel.bytes() + PARCEL_OVERHEAD_BYTES
}
