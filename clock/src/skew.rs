//! Estimates the offset of a peer's clock, from four timestamps and a filter.
//!
//! A link regularly asks its peer for the time. It notes when it asked (`t0`, local clock), when the peer got the
//! question (`t1`, peer's clock), when the peer answered (`t2`, peer's clock) and when the answer came (`t3`, local
//! clock). As in NTP (RFC 5905, section 8), the offset is `((t1 - t0) + (t2 - t3)) / 2` and the round trip `(t3 - t0) -
//! (t2 - t1)`.
//!
//! # Accuracy
//! The formula assumes that both directions take equally long. That is the limit of the method: no measurement between
//! two parties can distinguish a slow outward path from a clock that is ahead. The true offset is only certain to lie
//! within half the round trip of the estimate, and that is the error bound given here.
//!
//! Queues only ever add delay, so the exchange with the shortest round trip is the most exact. The filter keeps the
//! last few exchanges and uses that one (RFC 5905, section 10). Its error bound grows with the possible drift of the
//! clocks since then.
//!
//! # When a clock is set
//! A filter that only kept its best exchange would go on reporting an outdated offset. But while both clocks are
//! steady, the error intervals of all exchanges contain the true offset. If the newest interval does not overlap the
//! best one, one of the clocks was set, and all older exchanges are discarded. So a link notices within one exchange
//! that the clocks agree again.

use std::{collections::VecDeque, time::Duration};

use crate::{
    Offset, Time,
    limits::{DRIFT_PPM, EXCHANGES_KEPT, ROUND_TRIP_MAX},
};

/// Returns whether a stamp lies too far ahead of the clock, so that its link has to hold.
///
/// Links check this once per batch, for the greatest stamp, before they apply any record of the batch.
pub const fn too_far_ahead(stamp: Time, now: Time, max_drift: Duration) -> bool {
    stamp.ntp64() > now.after(max_drift).ntp64()
}

/// One question and its answer, as four readings of two wall clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exchange {
    /// When the question was sent, on the local clock.
    pub asked: Time,
    /// When the peer received the question, on its clock.
    pub received: Time,
    /// When the peer sent its answer, on its clock.
    pub answered: Time,
    /// When the answer arrived, on the local clock.
    pub returned: Time,
}

/// The reason why an exchange is refused. The estimate stays unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExchangeError {
    /// A clock went back between its two readings, or the peer's part took longer than the whole exchange.
    #[error("the four times of the exchange contradict one another")]
    Contradiction,
    /// The round trip took longer than [`ROUND_TRIP_MAX`].
    #[error("a round trip of {0:?} says nothing about the clock")]
    TooSlow(Duration),
}

/// The estimated offset of a peer's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Estimate {
    /// The peer's clock minus the local one.
    pub offset: Offset,
    /// The true offset lies within this distance of [`offset`](Self::offset), as long as neither clock is set: half the
    /// round trip, plus the possible drift since then.
    pub error: Duration,
    /// The round trip of the exchange that the estimate is based on, without the time that the peer took to answer.
    pub rtt: Duration,
}

/// The minimum-delay filter over the exchanges with one peer.
#[derive(Clone, Debug, Default)]
pub struct Skew {
    /// Oldest first, at most [`EXCHANGES_KEPT`].
    samples: VecDeque<Sample>,
    estimate: Option<Estimate>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    offset: Offset,
    rtt: Duration,
    at: Duration,
    /// Sorts exchanges by their [`error`](Self::error), which grows equally fast for all of them. This is the error at
    /// time zero, in millionths of a nanosecond.
    rank: i128,
}

impl Sample {
    fn new(exchange: Exchange, at: Duration) -> Result<Self, ExchangeError> {
        let Exchange { asked, received, answered, returned } = exchange;
        if returned < asked || answered < received {
            return Err(ExchangeError::Contradiction);
        }
        let rtt = returned.since(asked).checked_sub(answered.since(received)).ok_or(ExchangeError::Contradiction)?;
        if rtt > ROUND_TRIP_MAX {
            return Err(ExchangeError::TooSlow(rtt));
        }
        let out = received.offset_from(asked).nanos();
        let back = answered.offset_from(returned).nanos();
        let rank = rtt.as_nanos() as i128 * 500_000 - at.as_nanos() as i128 * i128::from(DRIFT_PPM);
        Ok(Self { offset: Offset::from_nanos(out.saturating_add(back) / 2), rtt, at, rank })
    }

    /// Returns how far the true offset can be from this one at time `now`.
    fn error(&self, now: Duration) -> Duration {
        self.rtt / 2 + now.saturating_sub(self.at).saturating_mul(DRIFT_PPM) / 1_000_000
    }

    /// Returns whether one offset can explain both samples.
    fn agrees_with(&self, newer: &Self) -> bool {
        let apart = self.offset.nanos().abs_diff(newer.offset.nanos());
        Duration::from_nanos(apart) <= self.error(newer.at) + newer.error(newer.at)
    }
}

impl Skew {
    /// Creates a filter without exchanges.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an exchange that ended at `at`, in monotonic time, and returns the new estimate.
    ///
    /// # Errors
    /// [`ExchangeError`] if the exchange is unusable. The estimate then stays unchanged.
    pub fn record(&mut self, exchange: Exchange, at: Duration) -> Result<Estimate, ExchangeError> {
        let newest = Sample::new(exchange, at)?;
        if self.best().is_some_and(|best| !best.agrees_with(&newest)) {
            self.samples.clear();
        }
        if self.samples.len() == EXCHANGES_KEPT {
            self.samples.pop_front();
        }
        self.samples.push_back(newest);
        let best = self.best().unwrap_or(newest);
        let estimate = Estimate { offset: best.offset, error: best.error(at), rtt: best.rtt };
        self.estimate = Some(estimate);
        Ok(estimate)
    }

    /// Returns the estimate after the last good exchange, or `None` before the first.
    pub const fn estimate(&self) -> Option<Estimate> {
        self.estimate
    }

    /// Returns the most exact exchange, the newest if several are equal.
    fn best(&self) -> Option<Sample> {
        self.samples.iter().rev().min_by_key(|sample| sample.rank).copied()
    }
}

/// Returns whether this node's clock is the one that is wrong, not those of its peers. That is so if more than half of
/// all known nodes, this one included, are certainly further than `max_drift` from it. Such a node accepts no writes.
pub fn is_outvoted(peers: impl IntoIterator<Item = Estimate>, max_drift: Duration) -> bool {
    let (mut known, mut against) = (1_usize, 0_usize);
    for peer in peers {
        known += 1;
        against += usize::from(peer.offset.magnitude().saturating_sub(peer.error) > max_drift);
    }
    against > known / 2
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::{prop_assert, proptest};

    use super::{Estimate, Exchange, ExchangeError, Skew, is_outvoted, too_far_ahead};
    use crate::{Offset, Time, limits::MAX_DRIFT_DEFAULT};

    const NOON: Time = Time::from_unix_ms(1_800_000_000_000);
    const MS: i64 = 1_000_000;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Returns the four readings of an exchange that begins at `start`.
    fn exchange(start: Time, off: i64, there: Duration, work: Duration, back: Duration) -> Exchange {
        let peer = |time: Time| time.shifted(Offset::from_nanos(off));
        let received = start.after(there);
        let answered = received.after(work);
        Exchange { asked: start, received: peer(received), answered: peer(answered), returned: answered.after(back) }
    }

    fn even(off: i64, rtt: Duration) -> Exchange {
        exchange(NOON, off, rtt / 2, ms(1), rtt / 2)
    }

    fn assert_offset(estimate: Estimate, nanos: i64) {
        assert!(estimate.offset.nanos().abs_diff(nanos) < 5, "{} is not {nanos} ns", estimate.offset);
    }

    #[test]
    fn equal_delays_give_the_exact_offset() {
        let estimate = Skew::new().record(even(-123 * MS, ms(80)), Duration::ZERO).unwrap();
        assert_offset(estimate, -123 * MS);
        assert!(estimate.rtt.abs_diff(ms(80)) < Duration::from_nanos(5));
        assert_eq!(estimate.error, estimate.rtt / 2);
    }

    #[test]
    fn shortest_round_trip_is_trusted() {
        let mut skew = Skew::new();
        let queued = |back| exchange(NOON, 7 * MS, ms(40), ms(1), ms(back));
        skew.record(queued(90), ms(0)).unwrap();
        skew.record(queued(40), ms(1_000)).unwrap();
        let estimate = skew.record(queued(400), ms(2_000)).unwrap();
        assert_offset(estimate, 7 * MS);
        assert_eq!(skew.estimate(), Some(estimate));
    }

    #[test]
    fn clock_that_was_set_is_noticed_in_one_exchange() {
        let mut skew = Skew::new();
        skew.record(even(900 * MS, ms(20)), ms(0)).unwrap();
        let estimate = skew.record(even(0, ms(200)), ms(1_000)).unwrap();
        assert_offset(estimate, 0);
    }

    #[test]
    fn oldest_exchange_is_dropped_even_if_it_was_the_best() {
        let mut skew = Skew::new();
        skew.record(even(0, ms(1)), ms(0)).unwrap();
        for second in 1..=8 {
            skew.record(even(0, ms(30)), ms(second * 1_000)).unwrap();
        }
        assert!(skew.estimate().unwrap().rtt > ms(29));
    }

    #[test]
    fn impossible_exchange_changes_nothing() {
        let mut skew = Skew::new();
        let good = skew.record(even(5 * MS, ms(20)), ms(0)).unwrap();
        let back = Exchange { returned: NOON.before(ms(1)), ..even(0, ms(20)) };
        let long_work = Exchange { answered: NOON.after(ms(500)), ..even(0, ms(20)) };
        let slow = even(0, ms(11_000));
        assert_eq!(skew.record(back, ms(1)), Err(ExchangeError::Contradiction));
        assert_eq!(skew.record(long_work, ms(2)), Err(ExchangeError::Contradiction));
        assert!(matches!(skew.record(slow, ms(3)), Err(ExchangeError::TooSlow(_))));
        assert_eq!(skew.estimate(), Some(good));
    }

    #[test]
    fn stamp_is_too_far_ahead_only_beyond_the_limit() {
        let edge = NOON.after(MAX_DRIFT_DEFAULT);
        assert!(!too_far_ahead(edge, NOON, MAX_DRIFT_DEFAULT));
        assert!(too_far_ahead(edge.next(), NOON, MAX_DRIFT_DEFAULT));
        assert!(!too_far_ahead(Time::ZERO, NOON, Duration::ZERO));
    }

    #[test]
    fn only_a_majority_outvotes_a_node() {
        let peer = |off| Estimate { offset: Offset::from_nanos(off * MS), error: ms(5), rtt: ms(10) };
        assert!(!is_outvoted([], MAX_DRIFT_DEFAULT));
        assert!(!is_outvoted([peer(900)], MAX_DRIFT_DEFAULT));
        assert!(!is_outvoted([peer(900), peer(1)], MAX_DRIFT_DEFAULT));
        assert!(is_outvoted([peer(900), peer(-900)], MAX_DRIFT_DEFAULT));
        assert!(!is_outvoted([peer(504), peer(504)], MAX_DRIFT_DEFAULT));
    }

    proptest! {
        #[test]
        fn true_offset_of_steady_clocks_is_always_within_the_bound(
            off in -10_000 * MS..10_000 * MS,
            ways in proptest::collection::vec((0..500u64, 0..500u64, 0..50u64), 1..30),
        ) {
            let mut skew = Skew::new();
            for (second, (there, back, work)) in ways.into_iter().enumerate() {
                let at = Duration::from_secs(second as u64);
                let estimate = skew.record(exchange(NOON.after(at), off, ms(there), ms(work), ms(back)), at).unwrap();
                let apart = Duration::from_nanos(estimate.offset.nanos().abs_diff(off));
                prop_assert!(apart <= estimate.error + Duration::from_nanos(5));
            }
        }

        #[test]
        fn arbitrary_times_from_a_peer_never_panic(
            exchanges in proptest::collection::vec(proptest::array::uniform5(0u64..), 1..20)
        ) {
            let mut skew = Skew::new();
            for [asked, received, answered, returned, at] in exchanges {
                let [asked, received, answered, returned] = [asked, received, answered, returned].map(Time::from_ntp64);
                let _ = skew.record(Exchange { asked, received, answered, returned }, Duration::from_nanos(at));
            }
        }
    }
}
