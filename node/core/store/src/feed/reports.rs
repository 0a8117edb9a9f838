//! What the consumer of a link gets from third regions. The feed carries none of it, and learns of it from reports.
//!
//! A scan sends the records of all origins, and so does the feed when an origin ends. Without the reports, both would
//! send everything that a third region has written since the link came up.

use clock::{Origin, Time};

use super::Feed;
use crate::progress::Matrix;

impl Feed {
    /// Raises what the consumer has seen of the speakers of third regions to what it has reported.
    ///
    /// A write stays: the consumer's primary reports a write and fails, its successor lacks the write, and the writer
    /// fails too. So a report counts only if it has a watermark that was issued after this feed began.
    pub(super) fn follow_reports(&mut self, own: Origin, matrix: &Matrix) {
        let (ends, began) = ([own.region(), self.consumer.region()], self.began);
        let is_recent = |time: Time| began < time && time < Time::MAX;
        for (speaker, slots) in matrix.speakers(self.consumer.region()).filter(|_| ends[0] != ends[1]) {
            let Some(report) = matrix.reported(speaker).filter(|it| it.listed(own).is_some_and(is_recent)) else {
                continue;
            };
            for (origin, time) in report.iter().filter(|(of, time)| !ends.contains(&of.region()) && *time < Time::MAX) {
                // A report says nothing about the slots that an origin has given away.
                if let Some(spoken_for) = matrix.spoken_for(origin).filter(|it| it.meets(slots)) {
                    self.seen.advance_all(spoken_for.intersection(slots).ranges(), origin, time);
                }
            }
        }
    }
}
