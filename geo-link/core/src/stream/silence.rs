//! When the silence of a peer ends a connection.
//!
//! An end only knows how long it has not *read* anything. It may have stalled itself: a value of half a gigabyte takes
//! seconds to copy, and a starved process gets no turn. So the verdict always follows a [last look](LAST_LOOK), in
//! which the shell reads what has arrived. An end that runs on time begins it before the limit, and notices a dead peer
//! no later for it.
//!
//! A peer that stalls cannot be told from a dead one, and the work that stalled it comes again on the next connection.
//! So after a connection has ended in a long pause, both ends of the next one wait for twice that pause. This
//! *patience* ends with the first watermark that arrives. The sender keeps it, and names it in its greeting.

use std::time::Duration;

use crate::limits::{LAST_LOOK, LAST_LOOKS_MAX, PATIENCE_MAX};

/// The silence on one connection; see the module documentation. All times are monotonic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Silence {
    timeout: Duration,
    /// Replaces the timeout if it is longer.
    patience: Duration,
    heard: Duration,
    /// When the last long pause ended, and its length.
    pause: (Duration, Duration),
    /// When the last look began, and how many were begun.
    look: Option<(Duration, u8)>,
}

impl Silence {
    pub(crate) const fn new(timeout: Duration, now: Duration) -> Self {
        Self { timeout, patience: Duration::ZERO, heard: now, pause: (Duration::ZERO, Duration::ZERO), look: None }
    }

    /// Returns when the peer was last heard.
    pub(crate) const fn heard(&self) -> Duration {
        self.heard
    }

    pub(crate) const fn patience(&self) -> Duration {
        self.patience
    }

    pub(crate) fn set_patience(&mut self, patience: Duration) {
        self.patience = patience.min(PATIENCE_MAX);
    }

    /// Begins the silence of a new connection. The patience stays.
    pub(crate) const fn handle_connected(&mut self, now: Duration) {
        *self = Self { patience: self.patience, ..Self::new(self.timeout, now) };
    }

    pub(crate) fn hear(&mut self, now: Duration) {
        let pause = now.saturating_sub(self.heard);
        if pause >= self.timeout / 2 {
            self.pause = (now, pause);
        }
        (self.heard, self.look) = (now, None);
    }

    /// Raises the patience if the connection has ended in a long pause, or just after one.
    pub(crate) fn handle_lost(&mut self, now: Duration) {
        self.hear(now);
        let (ended, pause) = self.pause;
        if now < ended + self.timeout {
            self.set_patience(self.patience.max(2 * pause));
        }
    }

    /// Returns whether the connection has to end. The peer has `work` that may keep it silent for that much longer.
    pub(crate) fn is_over(&mut self, now: Duration, work: Duration) -> bool {
        if now < self.poll_timeout(work) {
            return false;
        }
        let looks = match self.look {
            None => 0,
            // This end has stalled again.
            Some((_, looks)) if now > self.poll_timeout(work) + LAST_LOOK && looks < LAST_LOOKS_MAX => looks,
            Some(_) => return true,
        };
        self.look = Some((now, looks + 1));
        false
    }

    /// Returns when to call [`is_over`](Self::is_over).
    pub(crate) fn poll_timeout(&self, work: Duration) -> Duration {
        let limit = self.heard + self.timeout.max(self.patience) + work;
        self.look.map_or(limit.saturating_sub(LAST_LOOK), |(began, _)| limit.max(began + LAST_LOOK))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Silence;
    use crate::limits::{LAST_LOOKS_MAX, PATIENCE_MAX};

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns when an end that runs on time gives its peer up.
    fn end_of(silence: &mut Silence) -> Duration {
        loop {
            let now = silence.poll_timeout(Duration::ZERO);
            if silence.is_over(now, Duration::ZERO) {
                return now;
            }
        }
    }

    #[test]
    fn patience_doubles_from_the_timeout_up_to_its_limit() {
        let mut silence = Silence::new(5 * SECOND, Duration::ZERO);
        let waits = [(); 6].map(|()| {
            silence.handle_connected(Duration::ZERO);
            let end = end_of(&mut silence);
            silence.handle_lost(end);
            end
        });
        assert_eq!(waits, [5 * SECOND, 10 * SECOND, 20 * SECOND, 40 * SECOND, PATIENCE_MAX, PATIENCE_MAX]);
    }

    #[test]
    fn pause_counts_only_if_the_connection_ends_soon_after_it() {
        for (lost, patience) in [(9, 16 * SECOND), (14, Duration::ZERO)] {
            let mut silence = Silence::new(5 * SECOND, Duration::ZERO);
            (8..lost).for_each(|second| silence.hear(second * SECOND));
            silence.handle_lost(lost * SECOND);
            assert_eq!(silence.patience(), patience);
        }
    }

    #[test]
    fn end_that_is_always_late_still_notices_a_dead_peer() {
        let mut silence = Silence::new(5 * SECOND, Duration::ZERO);
        let turns = (1..100).position(|turn| silence.is_over(turn * 10 * SECOND, Duration::ZERO));
        assert_eq!(turns, Some(LAST_LOOKS_MAX.into()));
    }
}
