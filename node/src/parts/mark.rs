//! The persisted mark, as workers see it: no stamp above it may leave the node.
//!
//! Housekeeping moves the mark ahead of the clock early enough ([`clock::HighWater`]), so a worker's check is one load
//! per turn. A turn only has to wait if the clock has jumped ahead; it then wakes housekeeping to keep the wait short.
//!
//! # Why no stamp can pass the mark
//! A stamp is above three times: the worker's clock, the stamps that this node has issued before, and the stamps of the
//! key and its slot, which may come from a region whose clock runs ahead. Each is kept below the mark by
//! [`MARK_MARGIN`]:
//! - The clock is checked before a turn writes.
//! - Stamps from elsewhere are checked before a link accepts them ([`covers_or_moves`](Mark::covers_or_moves)).
//! - For the node's own stamps, housekeeping moves the mark in each round in which it is less than 25 ms above them.
//!
//! From there a stamp only counts up, by at most 4 ns per write. To use up the margin, 2.5 million writes would have to
//! be stamped one above the other between two rounds, which are 100 ms apart.
//!
//! When a region is restamped, its stamps start again at an earlier time, in a new incarnation. The mark then goes back
//! as well; otherwise the next start would begin in the future again.
//!
//! So the check always comes before the write, and no reply or record has to be held back afterwards.
//!
//! # When the disk fails
//! The mark is up to 400 ms ahead of the clock, so writes continue for that long after the disk has failed. Then they
//! are refused with an error that names the cause ([`Failure`]), until a mark is on disk again. In a cluster they wait
//! instead while a replica may still take over (`step_aside` in `meridian-daemon`). A disk that is only full counts
//! as failed some seconds later, when the state file is next replaced.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{
            AtomicBool, AtomicU64,
            Ordering::{AcqRel, Acquire, Relaxed, Release},
        },
    },
    thread::Thread,
};

use arc_swap::ArcSwapOption;
use clock::Time;
use tokio::sync::Notify;

use crate::limits::MARK_MARGIN;

/// The persisted mark. See the module documentation.
#[derive(Debug)]
pub struct Mark {
    /// The persisted mark, minus the margin.
    limit: AtomicU64,
    /// The time up to which links need the mark.
    wanted: AtomicU64,
    /// Whether the mark may go back, because no earlier stamp lies in the future any longer.
    goes_back: AtomicBool,
    moved: Notify,
    /// Why the mark cannot be persisted, if that fails.
    failure: ArcSwapOption<Failure>,
    /// The thread that moves the mark.
    keeper: OnceLock<Thread>,
}

/// Why the mark cannot be persisted, and what happens to writes that it does not cover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The error of the disk.
    pub reason: String,
    /// Whether uncovered writes are refused. Otherwise they wait.
    pub refuses: bool,
}

impl Mark {
    /// Creates the mark with the value of the state file; [`Time::MAX`] without a state directory.
    pub fn new(persisted: Time) -> Self {
        Self {
            limit: AtomicU64::new(below(persisted)),
            wanted: AtomicU64::new(0),
            goes_back: AtomicBool::new(false),
            moved: Notify::new(),
            failure: ArcSwapOption::empty(),
            keeper: OnceLock::new(),
        }
    }

    /// Sets the thread that moves the mark.
    pub fn kept_by(&self, keeper: Thread) {
        let _ = self.keeper.set(keeper);
    }

    /// Returns whether writes with this time are allowed.
    #[inline]
    pub fn covers(&self, time: Time) -> bool {
        time.ntp64() <= self.limit.load(Acquire)
    }

    /// Returns whether records stamped elsewhere up to this time can be accepted. If not, requests a move of the mark.
    /// Does not wait.
    pub fn covers_or_moves(&self, time: Time) -> bool {
        let covers = self.covers(time);
        if !covers {
            self.wanted.fetch_max(time.ntp64(), Relaxed);
            self.wake_keeper();
        }
        covers
    }

    /// Lets the mark go back, because new stamps start again at an earlier time. Until it has moved, it covers more
    /// than necessary.
    pub fn allow_going_back(&self) {
        self.wanted.store(0, Relaxed);
        self.goes_back.store(true, Release);
        self.wake_keeper();
    }

    /// Returns whether the mark may go back, and resets that flag.
    pub fn goes_back(&self) -> bool {
        self.goes_back.swap(false, AcqRel)
    }

    /// Returns the latest time that [`covers_or_moves`](Self::covers_or_moves) has requested.
    pub fn wanted(&self) -> Time {
        Time::from_ntp64(self.wanted.load(Relaxed))
    }

    /// Sets the mark after it was persisted. Returns the failure that this ends, if there was one.
    pub fn advance(&self, persisted: Time) -> Option<Arc<Failure>> {
        self.limit.store(below(persisted), Release);
        let ended = self.failure.swap(None);
        self.moved.notify_waiters();
        ended
    }

    /// Records why the mark cannot be persisted. Returns whether this is a new failure.
    ///
    /// If writes are already being refused, they stay refused until the mark [advances](Self::advance).
    pub fn fail(&self, failure: Failure) -> bool {
        let before = self.failure.load_full();
        let refuses = failure.refuses || before.as_ref().is_some_and(|before| before.refuses);
        let failure = Failure { refuses, ..failure };
        if before.as_deref() != Some(&failure) {
            self.failure.store(Some(Arc::new(failure)));
            self.moved.notify_waiters();
        }
        before.is_none()
    }

    /// Returns why the mark cannot be persisted, if that is the case.
    pub fn failure(&self) -> Option<Arc<Failure>> {
        self.failure.load_full()
    }

    /// Returns the error for a write that the mark does not cover; `None` if the write has to wait.
    #[cold]
    pub(crate) fn refusal(&self) -> Option<String> {
        let failure = self.failure().filter(|failure| failure.refuses)?;
        Some(format!("MISCONF The state directory cannot be written, so writes are refused: {}", failure.reason))
    }

    /// Waits until writes with this time are allowed or refused.
    pub async fn until_covers(&self, time: Time) {
        loop {
            let moved = self.moved.notified();
            if self.covers(time) || self.failure().is_some_and(|failure| failure.refuses) {
                return;
            }
            self.wake_keeper();
            moved.await;
        }
    }

    fn wake_keeper(&self) {
        if let Some(keeper) = self.keeper.get() {
            keeper.unpark();
        }
    }
}

/// Returns the latest time for stamps under a mark.
fn below(persisted: Time) -> u64 {
    persisted.before(MARK_MARGIN).ntp64()
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Waker},
        time::Duration,
    };

    use clock::{HighWater, Time};

    use super::{Failure, Mark};
    use crate::limits::MARK_MARGIN;

    const NOON: Time = Time::from_unix_ms(1_800_000_000_000);

    #[test]
    fn stamps_stay_a_margin_below_the_persisted_mark() {
        let mark = Mark::new(NOON);
        assert!(mark.covers(NOON.before(MARK_MARGIN)) && !mark.covers(NOON));
        mark.advance(NOON.after(MARK_MARGIN));
        assert!(mark.covers(NOON) && !mark.covers(NOON.next()));
    }

    #[test]
    fn writes_are_refused_only_beyond_the_mark_and_only_until_it_moves() {
        let mark = Mark::new(NOON);
        assert_eq!(mark.refusal(), None);
        let failure = |refuses| Failure { reason: "no space".to_owned(), refuses };
        assert!(mark.fail(failure(false)), "a new failure");
        assert!(mark.covers(NOON.before(MARK_MARGIN)), "the persisted mark stays valid");
        assert_eq!(mark.refusal(), None, "a replica may take over");
        assert!(!mark.fail(failure(true)));
        assert!(!mark.fail(failure(false)));
        assert!(mark.refusal().is_some_and(|error| error.starts_with("MISCONF ") && error.ends_with(": no space")));
        assert_eq!(mark.advance(NOON.after(MARK_MARGIN)).as_deref(), Some(&failure(true)));
        assert_eq!((mark.refusal(), mark.covers(NOON)), (None, true));
        assert_eq!(mark.advance(NOON.after(MARK_MARGIN)), None);
    }

    #[test]
    fn a_waiting_write_is_woken_when_it_is_refused() {
        let mark = Mark::new(NOON);
        let mut waits = pin!(mark.until_covers(NOON));
        let mut ends = || waits.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
        assert!(!ends());
        for refuses in [false, true] {
            mark.fail(Failure { reason: "read-only".to_owned(), refuses });
            assert_eq!(ends(), refuses);
        }
    }

    #[test]
    fn a_time_requested_by_a_link_is_covered_after_one_move() {
        let (mark, mut marks) = (Mark::new(NOON), HighWater::resume(NOON));
        for ahead in (0..2_000).map(Duration::from_millis) {
            let time = NOON.after(ahead);
            if !mark.covers_or_moves(time) {
                marks.persisted(marks.poll(NOON, mark.wanted()).expect("the mark is due to move"));
                mark.advance(marks.mark());
                assert!(mark.covers_or_moves(time), "{ahead:?}");
            }
        }
    }
}
