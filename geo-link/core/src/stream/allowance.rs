//! How many bytes of long bodies may be in flight, so that the link is busy and its queues stay short.
//!
//! Bytes that a socket has taken cannot be overtaken. The rate of a link is unknown, but its queues show in the round
//! trip. So the allowance grows while the round trip is near its least value, and shrinks when it is longer, as in
//! LEDBAT (RFC 6817).

use std::time::Duration;

use crate::limits::{LEAST_TRIP_PERIOD, QUEUE_DELAY_MIN};

/// See the module documentation. All times are monotonic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    bytes: usize,
    bytes_min: usize,
    in_flight: usize,
    /// The least round trip in the current period, and in the one before it.
    least: [Duration; 2],
    period_end: Duration,
}

impl Allowance {
    /// Creates the allowance of a new connection, which never falls below half of `bytes`.
    pub(super) const fn new(bytes: usize) -> Self {
        Self { bytes, bytes_min: bytes / 2, in_flight: 0, least: [Duration::MAX; 2], period_end: Duration::ZERO }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how many bytes may be sent now.
    pub(super) const fn left(&self) -> usize {
        self.bytes.saturating_sub(self.in_flight)
    }

    pub(super) const fn note_sent(&mut self, bytes: usize) {
        self.in_flight += bytes;
    }

    /// Handles an answer that confirms so many bytes, with its round trip if that is known.
    pub(super) fn handle_answer(&mut self, now: Duration, bytes: usize, round_trip: Option<Duration>) {
        let is_used = self.in_flight > self.bytes / 2;
        self.in_flight -= bytes;
        let Some(round_trip) = round_trip else { return };
        if now >= self.period_end {
            // A longer route, or the queue of other traffic, must not count as this link's queue for good.
            (self.least, self.period_end) = ([Duration::MAX, self.least[0]], now + LEAST_TRIP_PERIOD);
        }
        self.least[0] = self.least[0].min(round_trip);
        let least = self.least[0].min(self.least[1]);
        let (queued, allowed) = (round_trip - least, QUEUE_DELAY_MIN.max(least / 2));
        let share = |part: Duration, whole: Duration| (bytes as f64 * part.div_duration_f64(whole)) as usize;
        if queued > allowed {
            self.bytes = self.bytes.saturating_sub(share(queued - allowed, round_trip)).max(self.bytes_min);
        } else if is_used {
            self.bytes += share(allowed - queued, allowed);
        }
    }
}
