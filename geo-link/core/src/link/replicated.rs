//! How much of what a primary reports would outlast a failover.
//!
//! A write stays: a primary reports a delete that its replica lacks, another region forgets the delete, and the replica
//! is promoted. It cannot tell that delete from the other region's evictions, so it would drop all those keys. Therefore
//! a report also says how far the replicas have come, and no region forgets anything beyond that.

use std::{collections::VecDeque, time::Duration};

use clock::{Origin, Time};
use node_store::Seen;

use crate::limits::UNREPLICATED_ROWS_MAX;

/// The recent rows of a primary.
#[derive(Debug, Default)]
pub(super) struct Replicated {
    /// The latest row of which the replicas have everything.
    copied: Seen,
    /// The later ones, each with its moment in monotonic time.
    pending: VecDeque<(Duration, Seen)>,
}

impl Replicated {
    /// Notes the `row` of the moment `now`. The replicas have all that the primary had `as_of` an earlier one.
    ///
    /// Returns the time up to which they have as much as the row says of the `live` origins; the greatest if they have
    /// all of it.
    pub(super) fn note(
        &mut self,
        (now, row): (Duration, &Seen),
        as_of: Duration,
        live: impl Iterator<Item = Origin>,
    ) -> Time {
        self.pending.truncate(UNREPLICATED_ROWS_MAX - 1);
        self.pending.push_back((now, row.clone()));
        while let Some((_, row)) = self.pending.pop_front_if(|(moment, _)| *moment < as_of) {
            self.copied = row;
        }
        // A row has the greatest time for an origin that has none of its slots.
        let lacked = live.filter(|origin| self.copied.at(*origin) < row.at(*origin) && row.at(*origin) < Time::MAX);
        lacked.map(|origin| self.copied.at(origin)).min().unwrap_or(Time::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{Incarnation, Origin, RegionId, Time};

    use super::Replicated;
    use crate::limits::UNREPLICATED_ROWS_MAX;

    /// Notes a row with a time for each of two regions. All times are in milliseconds.
    fn note(rows: &mut Replicated, now: u64, times: [u64; 2], as_of: u64) -> Time {
        let origins = [1, 2].map(|id| Origin::new(RegionId::new(id).unwrap(), Incarnation::FIRST));
        let row = origins.into_iter().zip(times.map(Time::from_unix_ms)).collect();
        rows.note((Duration::from_millis(now), &row), Duration::from_millis(as_of), origins.into_iter())
    }

    #[test]
    fn report_holds_only_as_far_as_the_replicas_have_each_origin() {
        let rows = &mut Replicated::default();
        assert_eq!(note(rows, 100, [100, 30], 90), Time::ZERO);
        assert_eq!(note(rows, 150, [150, 80], 140), Time::from_unix_ms(30));
        assert_eq!(note(rows, 200, [200, 130], 140), Time::from_unix_ms(30));
        assert_eq!(note(rows, 250, [250, 180], 240), Time::from_unix_ms(130));
        assert_eq!(note(rows, 300, [300, 230], u64::MAX), Time::MAX);
    }

    #[test]
    fn silent_region_is_no_lack_of_the_replicas() {
        let rows = &mut Replicated::default();
        note(rows, 100, [100, 30], 90);
        assert_eq!(note(rows, 150, [150, 30], 140), Time::from_unix_ms(100));
    }

    #[test]
    fn slow_replica_moves_the_time_on_with_a_bounded_number_of_rows() {
        let rows = &mut Replicated::default();
        (1_000..5_000).for_each(|ms| _ = note(rows, ms, [ms; 2], ms - 1_000));
        assert!(rows.pending.len() <= UNREPLICATED_ROWS_MAX);
        assert!((2_900..4_000).contains(&note(rows, 5_000, [5_000; 2], 4_000).unix_ms()));
    }
}
