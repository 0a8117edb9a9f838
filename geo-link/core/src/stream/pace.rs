//! A limit for the bytes that a link sends per second.
//!
//! After each batch, the feed is not polled until enough time has passed for the bytes that were sent. Keys that are
//! overwritten in the meantime are sent once, as on any slow link. During long pauses an empty batch is sent at
//! intervals, so that the peer does not take the silence for a lost connection.

use std::time::Duration;

use crate::limits::{PACED_BATCH_BYTES_MIN, PACED_BATCHES_PER_SECOND, PACED_SILENCE_MAX};

/// The rate limit of a link; see the module documentation. All times are monotonic.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pace {
    bytes_per_second: Option<u64>,
    /// When enough time has passed for the bytes that were sent.
    paid: Duration,
    /// When the last batch was sent.
    sent: Duration,
}

impl Pace {
    /// Sets the limit; `None` removes it.
    pub(crate) fn set(&mut self, bytes_per_second: Option<u64>) {
        if self.bytes_per_second != bytes_per_second {
            (self.bytes_per_second, self.paid) = (bytes_per_second, Duration::ZERO);
        }
    }

    pub(crate) const fn is_limited(&self) -> bool {
        self.bytes_per_second.is_some()
    }

    /// Returns the size of a batch; `whole` is the size without a limit.
    pub(crate) fn batch_bytes(&self, whole: usize) -> usize {
        let Some(rate) = self.bytes_per_second else { return whole };
        usize::try_from(rate / PACED_BATCHES_PER_SECOND).unwrap_or(whole).max(PACED_BATCH_BYTES_MIN).min(whole)
    }

    /// Returns when the last batch was sent.
    pub(crate) const fn sent(&self) -> Duration {
        self.sent
    }

    /// Notes that a batch was sent.
    pub(crate) fn note_sent(&mut self, now: Duration, bytes: usize) {
        self.sent = now;
        if let Some(rate) = self.bytes_per_second {
            self.paid = self.paid.max(now) + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        }
    }

    /// Returns whether enough time has passed for the bytes that were sent.
    pub(crate) fn is_paid(&self, now: Duration) -> bool {
        now >= self.paid
    }

    /// Returns whether an empty batch is due to show that the link is alive.
    pub(crate) fn is_silent(&self, now: Duration) -> bool {
        !self.is_paid(now) && now >= self.sent + PACED_SILENCE_MAX
    }

    /// Returns when the link has something to do, if that would be `due` without a limit.
    pub(crate) fn next(&self, due: Duration) -> Duration {
        if self.paid <= due { due } else { self.paid.min(self.sent + PACED_SILENCE_MAX) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Pace;
    use crate::limits::{PACED_BATCH_BYTES_MIN, PACED_SILENCE_MAX};

    #[test]
    fn link_respects_its_rate_limit_and_stays_alive() {
        let (mut pace, second) = (Pace::default(), Duration::from_secs(1));
        pace.note_sent(second, 1 << 30);
        assert!(pace.is_paid(second) && pace.batch_bytes(64_000) == 64_000, "there is no limit");
        pace.set(Some(100_000));
        assert_eq!(pace.batch_bytes(64_000), 12_500);
        // Sends a batch whenever one is allowed, for ten seconds.
        let (mut now, mut sent) = (second, 0);
        while now < 11 * second {
            if pace.is_paid(now) {
                pace.note_sent(now, 12_500);
                sent += 12_500;
            }
            now = pace.next(now).max(now + Duration::from_millis(1));
        }
        assert!((950_000..=1_012_500).contains(&sent), "{sent}");
        // A large record causes a long pause, in which heartbeats continue.
        let now = 20 * second;
        pace.note_sent(now, 1_000_000);
        assert_eq!(pace.next(now), now + PACED_SILENCE_MAX);
        assert!(!pace.is_silent(now) && pace.is_silent(now + PACED_SILENCE_MAX) && !pace.is_paid(now + 9 * second));
        assert!(pace.is_paid(now + 10 * second));
        pace.set(Some(10));
        assert_eq!(pace.batch_bytes(64_000), PACED_BATCH_BYTES_MIN);
    }
}
