//! Lag: an upper bound of the age of the oldest write that is missing here.
//!
//! `lag(from) = now - least seen over all slots of the origins that speak for "from", each in its own slots`. Where an
//! origin has reported nothing yet, or no origin speaks, the previous speakers count
//! ([`Store::seen_of`](node_store::Store::seen_of)). Watermarks advance `seen` even without writes, so the lag of
//! an idle link is one heartbeat plus its latency. The lag of a link that is down or held grows by one second per
//! second. A relay does not tell which origins speak for a region, so while one is not heard, the latest origin of each
//! slot counts.
//!
//! # Clocks
//! The age of a stamp depends on its region's clock. If that clock is ahead of the local one, writes look younger than
//! they are, and a link that holds them would appear to have no lag. So the time by which a peer's clock is *certainly*
//! ahead (the measured offset minus its error) is added. A clock that is behind only makes writes look older, and
//! nothing is subtracted. The reported lag can therefore be too high by the difference between the clocks, but it is
//! never too low by more than the measurement error. While the link to the peer is down, its last measurement counts.
//!
//! Stamps themselves may lie ahead of their clock by up to `max_drift`, as after a restart or a promotion. A watermark
//! from the future says nothing about the writes that are made after it was sent, so it counts as of that moment
//! ([`Dates`]). A relay passes the moment on. Where it is unknown, as for what a former primary has received, the
//! watermark counts as `max_drift` older.
//!
//! # Slots that were never seen
//! While some slot has seen nothing of a region, a write of any age may be missing. `seen` is zero then, and the lag is
//! the time since 1970.

use std::{collections::BTreeMap, time::Duration};

use clock::{Estimate, Offset, Origin, Time};

use crate::{limits::ORIGINS_MAX, stream::Vouched};

/// The latest watermark of each origin that has come with the time at which it was sent.
#[derive(Debug, Default)]
pub(crate) struct Dates(BTreeMap<Origin, Vouched>);

impl Dates {
    /// Notes a watermark of an origin. Beyond [`ORIGINS_MAX`], the oldest is forgotten.
    pub(crate) fn note(&mut self, origin: Origin, vouched: Vouched) {
        if self.0.get(&origin).is_none_or(|known| known.until <= vouched.until) {
            self.0.insert(origin, vouched);
        }
        if self.0.len() > ORIGINS_MAX {
            let oldest = self.0.iter().min_by_key(|(_, vouched)| vouched.until).map(|(origin, _)| *origin);
            self.0.retain(|origin, _| Some(*origin) != oldest);
        }
    }

    /// Returns the time on an origin's clock up to which its writes have arrived, if its stamps are `seen` that far.
    pub(crate) fn on_clock(&self, origin: Origin, seen: Time, max_drift: Duration) -> Time {
        let earliest = seen.before(max_drift);
        match self.0.get(&origin) {
            Some(&Vouched { until, sent }) if seen <= until => seen.min(sent),
            Some(&Vouched { until, sent }) => earliest.max(until.min(sent)),
            None => earliest,
        }
    }
}

/// Returns how far a peer's clock is certainly ahead of the local one.
pub(crate) fn certainly_ahead(estimate: Estimate) -> Duration {
    if estimate.offset > Offset::ZERO {
        estimate.offset.magnitude().saturating_sub(estimate.error)
    } else {
        Duration::ZERO
    }
}

/// Returns the lag behind a region that is [seen up to `seen`](node_store::Store::seen_of), and whose clock is
/// certainly `ahead` of the local one.
pub(crate) fn lag(seen: Time, ahead: Duration, now: Time) -> Duration {
    now.since(seen.before(ahead))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{Estimate, Incarnation, Now, Offset, Origin, RegionId, Time};
    use node_store::{Claim, FeedItem, Intake, Seen, Store, StoreOptions};

    use super::{Dates, certainly_ahead};
    use crate::stream::Vouched;

    const SECOND: Duration = Duration::from_secs(1);
    const START: Time = Time::from_unix_ms(1_800_000_000_000);

    fn region(id: u8) -> RegionId {
        RegionId::new(id).unwrap()
    }

    fn origin(id: u8, incarnation: u16) -> Origin {
        Origin::new(region(id), Incarnation::new(incarnation))
    }

    /// Creates a store of region 1, with region 2 as its peer.
    fn store() -> Store {
        let (origin, peers) = (origin(1, 0), vec![region(2)]);
        Store::new(&StoreOptions { origin, start: START, peers, stripes: 2, log_records: 16, hash_seed: 1 })
    }

    /// Announces an origin of region 2 that was born at `birth`.
    fn announce(store: &Store, incarnation: u16, birth: Time) {
        store.update_matrix(|matrix| matrix.announce(origin(2, incarnation), birth, &Claim::all()));
    }

    fn watermark(store: &Store, incarnation: u16, time: Time) {
        let now = Now { wall: time, monotonic: SECOND };
        let item = FeedItem::Watermark { origin: origin(2, incarnation), time };
        Intake::default().take(store, &item, &Seen::new(), now).expect("a watermark takes no memory");
    }

    /// Returns the lag that is reported if the peer's clock is `ahead`.
    fn lag_told(store: &Store, ahead: Duration, now: Time) -> Duration {
        let minima = store.seen_minima(Now { wall: now, monotonic: SECOND });
        super::lag(store.seen_of(region(2), &minima, Time::ZERO), ahead, now)
    }

    fn lag(store: &Store, seconds: u32) -> Duration {
        lag_told(store, Duration::ZERO, after(seconds))
    }

    fn after(seconds: u32) -> Time {
        START.after(seconds * SECOND)
    }

    #[test]
    fn lag_grows_while_nothing_is_seen() {
        let store = store();
        announce(&store, 0, START);
        watermark(&store, 0, after(1));
        assert_eq!((lag(&store, 2), lag(&store, 60)), (SECOND, 59 * SECOND));
    }

    #[test]
    fn lag_has_no_bound_until_a_region_has_sent_a_watermark() {
        let store = store();
        announce(&store, 1, after(5));
        assert_eq!(lag(&store, 8), after(8).since(Time::ZERO));
        watermark(&store, 1, after(6));
        assert_eq!(lag(&store, 8), 2 * SECOND);
    }

    #[test]
    fn new_incarnation_keeps_the_lag_of_the_previous_one_until_its_first_watermark() {
        let store = store();
        announce(&store, 0, START);
        watermark(&store, 0, after(1));
        announce(&store, 1, after(20));
        assert_eq!(lag(&store, 21), 20 * SECOND);
        watermark(&store, 1, after(22));
        assert_eq!(lag(&store, 23), SECOND);
    }

    #[test]
    fn seen_counts_even_if_no_origin_has_greeted() {
        let store = store();
        watermark(&store, 0, after(1));
        // This is the case in a replica that becomes the primary during a network partition.
        assert_eq!(lag_told(&store, Duration::ZERO, after(31)), 30 * SECOND);
    }

    #[test]
    fn watermark_without_a_date_counts_as_max_drift_older() {
        let (mut dates, speaker) = (Dates::default(), origin(2, 0));
        assert_eq!(dates.on_clock(speaker, after(10), 3 * SECOND), after(7));
        dates.note(speaker, Vouched { until: after(10), sent: after(9) });
        // A slower relay brings an earlier watermark.
        dates.note(speaker, Vouched { until: after(5), sent: after(5) });
        let on_clock = [8, 10, 11, 20].map(|seen| dates.on_clock(speaker, after(seen), 3 * SECOND));
        assert_eq!(on_clock, [8, 9, 9, 17].map(after));
    }

    #[test]
    fn clock_that_is_ahead_does_not_hide_lag() {
        let store = store();
        announce(&store, 0, START);
        watermark(&store, 0, after(10));
        let estimate = |offset| Estimate { offset, error: SECOND, rtt: 2 * SECOND };
        let lag_if = |offset| lag_told(&store, certainly_ahead(estimate(offset)), after(11));
        assert_eq!(lag_if(Offset::ZERO), SECOND);
        assert_eq!(lag_if(Offset::ahead(SECOND)), SECOND);
        assert_eq!(lag_if(Offset::ahead(4 * SECOND)), 4 * SECOND);
        assert_eq!(lag_if(Offset::behind(4 * SECOND)), SECOND);
    }
}
