//! Divides background work into short pieces, so that a worker on the same core does not wait for all of it.
//!
//! The thread sleeps between pieces. Yielding is not enough: Linux returns to a thread that has had less than its share
//! of the core, and so a background thread runs on for milliseconds beside a busy worker.

use std::{
    thread,
    time::{Duration, Instant},
};

/// The length of a piece of work, and of a rest.
const PIECE: Duration = Duration::from_micros(200);

/// The rests of one task.
#[derive(Debug)]
pub struct Rests {
    resumed: Instant,
    worked: Duration,
    /// How long the task may still rest. On a crowded core a rest takes far longer than was asked for.
    left: Duration,
}

impl Rests {
    /// Begins a task that may rest for so long in total. Policy: after that it goes on without rests.
    pub fn of(left: Duration) -> Self {
        Self { resumed: Instant::now(), worked: Duration::ZERO, left }
    }

    /// Returns how long the task has run, without its rests.
    pub fn worked(&self) -> Duration {
        self.worked + self.resumed.elapsed()
    }

    /// If a piece is over, calls `finish` and rests. The caller holds no stripe.
    pub fn take(&mut self, finish: impl FnOnce()) {
        if self.resumed.elapsed() < PIECE {
            return;
        }
        finish();
        let paused = Instant::now();
        self.worked += paused - self.resumed;
        if !self.left.is_zero() {
            thread::sleep(PIECE);
        }
        self.resumed = Instant::now();
        self.left = self.left.saturating_sub(self.resumed - paused);
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, PIECE, Rests, thread};

    #[test]
    fn rests_are_no_work_and_end_when_their_time_is_used_up() {
        let (began, mut rests, mut finished) = (Instant::now(), Rests::of(PIECE), 0);
        for _ in 0..3 {
            thread::sleep(PIECE);
            rests.take(|| finished += 1);
            assert_eq!(rests.left, Duration::ZERO);
        }
        assert_eq!(finished, 3);
        assert!((3 * PIECE..=began.elapsed() - PIECE).contains(&rests.worked));
    }
}
