//! What the consumer of a link writes itself, or gets from third regions. The feed learns of that from reports.
//!
//! A scan sends the records of all origins, and the end of an origin causes scans. Without the reports, these would send
//! everything that the other regions have written since the link came up.

use clock::{Origin, Stamp, Time};

use super::Feed;
use crate::progress::Matrix;

impl Feed {
    /// Raises what the consumer has seen of the speakers of other regions to what it has reported.
    ///
    /// A write stays: the consumer's primary reports a write and fails, its successor lacks the write, and the writer
    /// fails too. So a report counts only if it has a watermark that was issued after this feed began.
    pub(super) fn follow_reports(&mut self, own: Origin, matrix: &Matrix) {
        let (region, began) = (self.consumer.region(), self.began);
        let is_recent = |time: Time| began < time && time < Time::MAX;
        for (speaker, slots) in matrix.speakers(region).filter(|_| region != own.region()) {
            let Some(report) = matrix.reported(speaker).filter(|it| it.listed(own).is_some_and(is_recent)) else {
                continue;
            };
            for (origin, time) in report.iter().filter(|(of, time)| of.region() != own.region() && *time < Time::MAX) {
                // Agreement: a third region's primary gets a slot back, and the consumer has not heard of that yet.
                if origin.region() != region && !matrix.had_its_slots(Stamp { time, origin }) {
                    continue;
                }
                // A report says nothing about the slots that an origin has given away.
                // Agreement: the consumer may know of a slot move in a third region that this node has not heard of. The
                // new owner's time then counts for that slot.
                let owners = matrix.speakers(origin.region()).filter(|_| origin.region() != region);
                let time = owners.map(|(owner, _)| report.at(owner)).fold(time, Time::min);
                if let Some(spoken_for) = matrix.spoken_for(origin).filter(|it| it.meets(slots)) {
                    self.seen.advance_all(spoken_for.intersection(slots).ranges(), origin, time);
                }
            }
        }
    }
}
