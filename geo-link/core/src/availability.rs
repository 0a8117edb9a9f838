//! Whether a region lags so far that its clients should use another one.
//!
//! A client that hears "unavailable" from every region refuses all commands. So lag alone must not decide: in a cut,
//! every region lags. Nor may silence decide: a region that hears nobody cannot tell whether the others run.
//!
//! A region is *behind* only on evidence. A majority of all regions must have reported that they lag behind one another
//! by no more than the tolerance. This region must have lagged behind each of them by more than that, without a break,
//! since before those reports.
//!
//! # A majority is never behind
//! Of all regions that are behind, take the one whose oldest report is the latest. Suppose that a member B of its
//! majority is behind as well. Two majorities share a region C. B has reported that it is current with C, and has
//! lagged behind C since before that report. That is impossible. The argument needs neither fresh reports nor equal
//! clocks. It needs the same list of regions everywhere, and the same tolerance.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use clock::{RegionId, Time};
use serde::{Deserialize, Serialize};

/// What one primary knows of every other region, for its own slots.
pub type Progress = BTreeMap<RegionId, PeerProgress>;

/// What a primary knows of one other region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerProgress {
    /// How far the primary had seen that region, lately and now.
    pub history: History,
    /// The latest report of that region; `None` if no link with it is up.
    pub report: Option<Report>,
}

/// What a region has said of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// When it said so, on its own clock.
    pub at: Time,
    /// How far it had seen the other regions.
    pub seen: BTreeMap<RegionId, Time>,
}

/// How far a region was seen at some moments: pairs of the moment and `seen`, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History(VecDeque<(Time, Time)>);

impl History {
    /// Returns whether it is time for the next sample.
    pub fn is_due(&self, now: Time) -> bool {
        self.0.back().is_none_or(|(at, _)| now < *at || now.since(*at) >= SAMPLE_INTERVAL)
    }

    /// Notes that nothing later than `seen` had arrived `at` this moment.
    pub fn note(&mut self, at: Time, seen: Time) {
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((at, seen));
    }

    /// Returns the time after which the lag has always exceeded the tolerance; `None` if it does not at the last
    /// sample.
    fn lagging_since(&self, tolerance: Duration) -> Option<Time> {
        let mut since = None;
        for (at, seen) in self.0.iter().rev() {
            let begin = seen.after(tolerance);
            if begin >= *at || since.is_some_and(|since| since > *at) {
                break;
            }
            since = Some(begin);
        }
        since
    }
}

impl Report {
    /// Joins what all primaries of a region have heard from `peer`. Returns `None` if one has heard nothing.
    pub fn of(peer: RegionId, primaries: &[&Progress]) -> Option<Self> {
        let mut reports = primaries.iter().map(|progress| progress.get(&peer)?.report.as_ref());
        let mut joined = reports.next()??.clone();
        for report in reports {
            let report = report?;
            joined.at = joined.at.max(report.at);
            joined.seen.retain(|region, seen| report.seen.get(region).map(|other| *seen = *other.min(seen)).is_some());
        }
        Some(joined)
    }

    /// Returns how far the region lagged behind another one when it reported.
    pub fn lag(&self, from: RegionId) -> Option<Duration> {
        self.seen.get(&from).map(|seen| self.at.since(*seen))
    }
}

/// Returns the majority that a region is behind, if there is one. `primaries` must cover all slots of the region.
///
/// With more than five regions it may overlook a majority. It never invents one.
pub fn majority_ahead(primaries: &[&Progress], tolerance: Duration) -> Option<Vec<RegionId>> {
    let peers = primaries.first()?;
    let candidate = |peer: &RegionId| {
        let lagging = primaries.iter().filter_map(|progress| progress.get(peer)?.history.lagging_since(tolerance));
        let (since, report) = (lagging.min()?, Report::of(*peer, primaries)?);
        (report.at > since).then_some((*peer, since, report))
    };
    let mut ahead: Vec<_> = peers.keys().filter_map(candidate).collect();
    let hears = |(own, _, report): &(RegionId, Time, Report), (other, since, _): &(RegionId, Time, Report)| {
        own == other || report.at > *since && report.lag(*other).is_some_and(|lag| lag <= tolerance)
    };
    while 2 * ahead.len() > peers.len() + 1 {
        let misfits = |one| ahead.iter().filter(|other| !hears(one, other) || !hears(other, one)).count();
        let (index, most) = ahead.iter().map(misfits).enumerate().max_by_key(|(_, misfits)| *misfits)?;
        if most == 0 {
            return Some(ahead.into_iter().map(|(region, ..)| region).collect());
        }
        ahead.remove(index);
    }
    None
}

/// The pause between two samples of a history.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// The samples of a history: ten seconds, twice the timeout of a link. Policy: the oldest is dropped, and a report that
/// was under way for longer may not count.
const SAMPLES_MAX: usize = 40;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{RegionId, Time};
    use proptest::{collection::vec, option::weighted, prelude::*};

    use super::{Progress, Report, majority_ahead};

    const TOLERANCE: Duration = Duration::from_secs(3);

    /// How many seconds the writes and the reports of a region take to another; `None` if they do not arrive.
    type Delays = (Option<u64>, Option<u64>);

    const FAST: Delays = (Some(0), Some(0));
    const CUT: Delays = (None, None);

    proptest! {
        #[test]
        fn majority_is_available_in_any_history_of_cuts_and_delays(
            regions in 1..=7_usize,
            shards in 1..=2_usize,
            phases in vec((1..12_u64, vec(delays(), 7), vec(weighted(0.1, delays()), 2 * 7 * 7)), 1..6),
        ) {
            let mut world = World::new(regions, shards);
            for (seconds, inbound, exceptions) in phases {
                for _ in 0..seconds {
                    world.step(|from, to, shard| exceptions[(from * 7 + to) * 2 + shard].unwrap_or(inbound[to]));
                    prop_assert!(2 * world.behind().len() < regions, "{:?} are behind", world.behind());
                }
            }
        }
    }

    #[test]
    fn region_with_a_backlog_or_slow_inbound_links_is_behind_until_it_catches_up() {
        for slow in [(None, Some(0)), (Some(5), Some(5))] {
            let mut world = World::new(3, 1);
            assert_eq!(world.after(20, |_, to, _| if to == 1 { slow } else { FAST }), [1]);
            assert_eq!(world.after(1, |_, _, _| FAST), [0; 0]);
        }
    }

    #[test]
    fn one_slow_shard_puts_its_region_behind() {
        let delays = |_, to, shard| if (to, shard) == (2, 1) { (None, Some(0)) } else { FAST };
        assert_eq!(World::new(3, 2).after(20, delays), [2]);
    }

    #[test]
    fn dead_region_does_not_hide_a_majority() {
        let delays = |from, to, _| match (from, to) {
            (_, 0) => (None, Some(0)),
            (3, _) | (_, 3) => CUT,
            _ => FAST,
        };
        assert_eq!(World::new(5, 1).after(20, delays), [0]);
    }

    #[test]
    fn both_sides_of_a_cut_are_available() {
        assert_eq!(World::new(3, 1).after(20, |from, to, _| if from == 0 || to == 0 { CUT } else { FAST }), [0; 0]);
    }

    #[test]
    fn one_of_two_regions_is_no_majority() {
        assert_eq!(World::new(2, 1).after(20, |_, to, _| if to == 1 { (None, Some(0)) } else { FAST }), [0; 0]);
    }

    #[test]
    fn reports_from_before_all_links_became_slow_do_not_count() {
        let mut world = World::new(3, 1);
        world.after(10, |_, _, _| FAST);
        for _ in 0..20 {
            assert_eq!(world.after(1, |_, _, _| (Some(6), Some(6))), [0; 0]);
        }
    }

    fn delays() -> impl Strategy<Value = Delays> {
        let delay = || weighted(0.7, 0..9_u64);
        let equal = delay().prop_map(|both| (both, both));
        prop_oneof![3 => Just(FAST), 1 => Just(CUT), 1 => equal, 1 => (delay(), delay())]
    }

    /// Regions in steps of a second. They keep old reports for ever, which is the harder case.
    struct World {
        /// By second, region and shard: what it could report then.
        past: Vec<Vec<Vec<Report>>>,
        /// By region and shard.
        progress: Vec<Vec<Progress>>,
    }

    impl World {
        fn new(regions: usize, shards: usize) -> Self {
            let others = |own| (0..regions).filter(move |other| *other != own).map(id);
            let report = |own| Report { at: time(0), seen: others(own).map(|other| (other, time(0))).collect() };
            let progress = |own| others(own).map(|other| (other, Default::default())).collect();
            Self {
                past: vec![(0..regions).map(|own| vec![report(own); shards]).collect()],
                progress: (0..regions).map(|own| vec![progress(own); shards]).collect(),
            }
        }

        fn step(&mut self, delays: impl Fn(usize, usize, usize) -> Delays) {
            let (now, mut present) = (self.past.len() as u64, self.past.last().unwrap().clone());
            for (to, shards) in self.progress.iter_mut().enumerate() {
                for (shard, progress) in shards.iter_mut().enumerate() {
                    present[to][shard].at = time(now);
                    for (peer, known) in progress {
                        let from = usize::from(peer.number()) - 1;
                        let (writes, reports) = delays(from, to, shard);
                        let seen = present[to][shard].seen.get_mut(peer).unwrap();
                        *seen = writes.map_or(*seen, |delay| time(now.saturating_sub(delay)).max(*seen));
                        known.history.note(time(now), *seen);
                        if let Some(delay) = reports {
                            known.report =
                                Some(self.past[(now - 1).saturating_sub(delay) as usize][from][shard].clone());
                        }
                    }
                }
            }
            self.past.push(present);
        }

        fn after(&mut self, seconds: u64, delays: impl Fn(usize, usize, usize) -> Delays) -> Vec<usize> {
            (0..seconds).for_each(|_| self.step(&delays));
            self.behind()
        }

        fn behind(&self) -> Vec<usize> {
            let is_behind = |region: &usize| {
                majority_ahead(&self.progress[*region].iter().collect::<Vec<_>>(), TOLERANCE).is_some()
            };
            (0..self.progress.len()).filter(is_behind).collect()
        }
    }

    fn id(index: usize) -> RegionId {
        RegionId::new(index as u8 + 1).unwrap()
    }

    fn time(second: u64) -> Time {
        Time::from_unix_ms(1_800_000_000_000 + 1_000 * second)
    }
}
