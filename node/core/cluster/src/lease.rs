//! A primary's lease: how long it may continue to take writes without hearing from the Raft leader.
//!
//! The primary asks; the leader makes sure that it still leads, and answers. The lease counts from when the primary
//! *asked*, on the primary's monotonic clock. The leader counts from when it *answered*, on its own clock, and waits
//! longer, by [`Lease::waits`]. No times are compared, so the two clocks only need to run at about the same rate. A
//! process that was paused finds its lease expired when it resumes, since monotonic time continued, even while the
//! machine slept.
//!
//! A host may pause a virtual machine so that none of its clocks advances. Afterwards the system's wall clock jumps
//! ahead, which may also have other causes. When in doubt, the primary [gives up](Lease::is_doubtful) the lease and
//! asks for the next one at once.
//!
//! When a primary gives up a lease, the answer to an earlier request may still be on its way. It must not restore the
//! lease, so only requests made after giving up count. A primary that takes back a resignation gives up the lease once
//! more: the leader may have acted on the resignation after granting an earlier request.

use std::time::Duration;

/// The primary's side of the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    length: Duration,
    /// In this node's monotonic time.
    until: Duration,
    /// When the lease was last given up. Requests made until then are not granted.
    given_up: Option<Duration>,
}

impl Lease {
    /// Returns a lease that has not been granted yet. Each grant is valid for `length`.
    pub const fn new(length: Duration) -> Self {
        Self { length, until: Duration::ZERO, given_up: None }
    }

    /// Records that the leader has granted the request made at `asked`.
    pub fn granted(&mut self, asked: Duration) {
        if self.given_up.is_none_or(|given_up| asked > given_up) {
            self.until = self.until.max(asked + self.length);
        }
    }

    /// Returns when the lease expires, in this node's monotonic time.
    pub const fn until(&self) -> Duration {
        self.until
    }

    /// Returns whether the lease is valid at `now`.
    pub fn holds(&self, now: Duration) -> bool {
        now < self.until
    }

    /// Gives up the lease at once: the role has changed, is about to change, or does not change after all.
    pub const fn give_up(&mut self, now: Duration) {
        (self.until, self.given_up) = (Duration::ZERO, Some(now));
    }

    /// Returns whether a lease of this length may have expired unnoticed: the wall clock has jumped ahead by `jump`,
    /// perhaps because time passed that monotonic time did not count. A jump smaller than the extra time that the
    /// leader [waits](Self::waits) is harmless.
    pub fn is_doubtful(length: Duration, jump: Duration) -> bool {
        jump >= Self::waits(length) - length
    }

    /// Returns how long after its last answer a leader waits until a lease of this length has certainly expired: a
    /// tenth longer, since clocks may run at different rates. Real clocks differ by less than a thousandth.
    pub fn waits(length: Duration) -> Duration {
        length + length / 10
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Lease;

    const LENGTH: Duration = Duration::from_secs(1);

    #[test]
    fn lease_counts_from_the_request_in_any_order_of_answers() {
        let mut lease = Lease::new(LENGTH);
        assert!(!lease.holds(Duration::ZERO));
        for asked in [3, 1, 2] {
            lease.granted(Duration::from_secs(asked));
        }
        assert_eq!(lease.until(), Duration::from_secs(4));
        assert!(lease.holds(Duration::from_millis(3_999)) && !lease.holds(Duration::from_secs(4)));
    }

    #[test]
    fn wall_clock_jump_beyond_the_extra_wait_makes_lease_doubtful() {
        let is_doubtful = |ms| Lease::is_doubtful(LENGTH, Duration::from_millis(ms));
        assert!(!is_doubtful(99) && is_doubtful(100) && is_doubtful(60_000));
    }

    #[test]
    fn answer_to_request_before_giving_up_does_not_restore_lease() {
        let mut lease = Lease::new(LENGTH);
        lease.granted(Duration::from_secs(5));
        lease.give_up(Duration::from_secs(5));
        lease.granted(Duration::from_secs(5));
        assert!(!lease.holds(Duration::from_secs(5)));
        lease.granted(Duration::from_millis(5_001));
        assert!(lease.holds(Duration::from_secs(6)));
    }
}
