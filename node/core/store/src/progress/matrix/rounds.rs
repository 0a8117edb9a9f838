//! Rounds of reports, after which [incarnations](crate::progress::incarnations) that are over may be forgotten.

use std::collections::BTreeMap;

use clock::{Origin, Time};

use super::{Matrix, Speaker};
use crate::progress::Seen;

/// A round that has begun.
#[derive(Clone, Debug)]
pub(super) struct Round {
    /// The frontier at the beginning, less the distance that the base keeps from it.
    until: Time,
    /// The watermarks of all origins that spoke at the beginning, as they had reported them.
    marks: BTreeMap<Origin, Time>,
}

impl Matrix {
    /// Continues the round after which incarnations that are over may be forgotten. `seen` is what the node that stamps
    /// as `own` has seen in all slots. When a round is complete, returns the time up to which everything has arrived
    /// there.
    pub(crate) fn poll_round(&mut self, own: Origin, seen: &Seen, frontier: Time) -> Option<Time> {
        let others = self.regions.iter().filter(|(region, _)| **region != self.own);
        let others: Vec<(Origin, &Speaker)> =
            others.flat_map(|(_, speakers)| speakers).map(|(origin, speaker)| (*origin, speaker)).collect();
        let until = frontier.before(self.forgetting.after);
        if !self.forgetting.waits_for_round {
            return Some(until);
        }
        let round =
            self.round.as_ref().filter(|round| others.iter().all(|(origin, _)| round.marks.contains_key(origin)));
        let is_past =
            |round: &&Round, of: Origin, seen: &Seen| round.marks.get(&of).is_some_and(|mark| seen.at(of) > *mark);
        let through = round.filter(|round| {
            others.iter().all(|(origin, speaker)| is_past(round, *origin, seen) && is_past(round, own, &speaker.seen))
        });
        let through = through.map(|round| round.until);
        if through.is_some() || round.is_none() {
            let knows = |(origin, speaker): &(Origin, &Speaker)| {
                let mut foreign = self.live_origins().filter(|other| other.region() != origin.region());
                foreign.all(|other| speaker.seen.listed(other).is_some_and(|time| time > Time::ZERO))
            };
            let marks = others.iter().map(|(origin, speaker)| (*origin, speaker.seen.at(*origin)));
            let marks = marks.chain([(own, seen.at(own))]).collect();
            self.round = others.iter().all(knows).then_some(Round { until, marks });
        }
        through
    }
}
