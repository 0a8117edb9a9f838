//! How many bytes of long bodies may be in flight, so that the link is busy and its queues stay short.
//!
//! Bytes that a socket has taken cannot be overtaken. The rate of a link is unknown, but its queues show in the round
//! trip. So each answer scales the bytes that were in flight to a round trip that is only a little longer than the
//! *base*, which is measured while next to nothing is in flight.

use std::time::Duration;

use crate::limits::QUEUE_DELAY_MIN;

/// Until it meets a queue, the allowance grows by this factor in each round trip. A round trip that is this many times too long
/// ends all that was known.
const LEAP: u32 = 4;

/// See the module documentation. All times are monotonic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    bytes: usize,
    /// So few bytes make no queue worth noting.
    bytes_min: usize,
    in_flight: usize,
    /// When the last bytes in flight were confirmed.
    drained: Duration,
    base: Duration,
    /// Whether the allowance has been too large for this route. From then on it grows gently.
    has_overshot: bool,
}

/// Bytes of long bodies that have left with one batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flight {
    bytes: usize,
    /// The same with all that were in flight before them.
    total: usize,
    sent: Duration,
}

impl Allowance {
    /// Creates the allowance of a new connection, on which an item of `large_bytes` counts as large.
    pub(super) const fn new(large_bytes: usize) -> Self {
        let (bytes, bytes_min) = (large_bytes * LEAP as usize, large_bytes.div_ceil(16));
        Self { bytes, bytes_min, in_flight: 0, drained: Duration::ZERO, base: Duration::ZERO, has_overshot: false }
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns how many bytes may be sent now.
    pub(super) const fn left(&self) -> usize {
        self.bytes.saturating_sub(self.in_flight)
    }

    /// Notes that so many bytes were sent. Pass the result to [`handle_arrival`](Self::handle_arrival) later.
    pub(super) const fn note_sent(&mut self, now: Duration, bytes: usize) -> Flight {
        self.in_flight += bytes;
        Flight { bytes, total: self.in_flight, sent: now }
    }

    /// Handles the round trip of any batch, before the arrivals of the same answer.
    pub(super) fn handle_round_trip(&mut self, now: Duration, round_trip: Duration) {
        let was_idle = self.in_flight == 0 && now.saturating_sub(round_trip) >= self.drained;
        if was_idle || round_trip < self.base {
            self.base = round_trip;
        }
    }

    /// Handles the confirmation of bytes.
    pub(super) fn handle_arrival(&mut self, now: Duration, Flight { bytes, total, sent }: Flight) {
        (self.in_flight, self.drained) = (self.in_flight - bytes, now);
        let round_trip = now.saturating_sub(sent);
        if total <= self.bytes_min {
            // The route has become longer, or other traffic has a queue.
            (self.base, self.has_overshot) = (round_trip, false);
        }
        let allowed = QUEUE_DELAY_MIN.max(self.base / 2);
        let target = self.base + allowed;
        self.has_overshot |= round_trip > target;
        let scaled = || (total as f64 * target.div_duration_f64(round_trip)) as usize;
        let wanted = match round_trip {
            _ if round_trip <= self.base + allowed / LEAP && !self.has_overshot => {
                self.bytes.max(total * LEAP as usize)
            }
            _ if round_trip <= target => self.bytes.max(scaled()),
            // A few bytes that were late say little about many.
            _ if round_trip <= target * LEAP => self.bytes.saturating_sub(total).max(scaled()).min(self.bytes),
            _ => self.bytes.min(scaled()),
        };
        self.bytes = wanted.max(self.bytes_min);
    }
}
