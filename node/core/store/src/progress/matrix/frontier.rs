//! The frontier: the time up to which every region is known to have seen every origin.
//!
//! The speaker for a slot of a region reports what it has `seen` there: the least over its slots. These rows form a
//! matrix. Its least entry is a time that every region has passed, for the writes of every origin. Up to that time
//! forgetting is free: no record that old is still in transit. The frontier only affects cost. If it were computed too
//! high, the floor would still keep every forgotten value from coming back.
//!
//! # What holds the frontier back
//! - A speaker that never reported, and a slot without a speaker: nothing is known there. A report counts for the
//!   speakers whose slots it covers.
//! - A speaker's replica that lacks what the speaker reports: it may be promoted.
//! - Records that a replica has just returned, until all regions have reported a later watermark.
//! - A silent origin, as long as regions disagree on it and their rows can be compared, which is the case between
//!   regions of one node. A row that does not list the origin agrees as far as its base goes. The rows of several
//!   primaries are about different slots and do not show in which of them the regions agree. There a silent origin does
//!   not hold the frontier back. Its successor does, until each row has seen it beyond its birth: a primary sends the
//!   records of its predecessors before its own watermark.

use std::collections::BTreeMap;

use clock::{Origin, RegionId, Time};
use node_protocol::slot::{SLOTS, SlotSet};

use super::{Matrix, Speaker, joined};
use crate::{limits::CONFIRMING_LAG_MAX, progress::Seen};

impl Matrix {
    /// Returns the frontier of the slots `owned` (`None` means all). `own_seen` is what this node has seen of them,
    /// including the watermark of its own origin.
    pub fn frontier(&self, own_seen: &Seen, owned: Option<&SlotSet>) -> Time {
        if !self.regions.keys().all(|region| self.is_spoken_for(*region, owned)) {
            return Time::ZERO;
        }
        let others = self.regions.iter().filter(|(region, _)| **region != self.own);
        let births = self.live_births();
        // Each row with the slots that it is about.
        let own_row = (joined(own_seen, &births), owned.cloned().unwrap_or_else(SlotSet::all));
        let reported = others.flat_map(|(_, speakers)| speakers.values());
        let reported = reported.map(|speaker| (joined(&speaker.seen, &births), speaker.slots.intersection(&own_row.1)));
        let reported: Vec<_> = reported.collect();
        let rows: Vec<_> = std::iter::once(own_row).chain(reported).collect();
        let is_comparable = self.is_of_single_nodes(owned);
        let mut all = Seen::new();
        rows.iter().for_each(|(seen, _)| all.join(seen));
        let mut frontier = None;
        for (origin, _) in all.iter() {
            // A row says nothing about an origin that speaks for none of its slots.
            let spoken_for = self.spoken_for(origin);
            let is_about = |slots: &SlotSet| spoken_for.is_none_or(|of| of.meets(slots));
            let about = rows.iter().filter(|(_, slots)| is_about(slots)).map(|(seen, _)| seen);
            // Rows that do not list a silent origin have seen everything of it that the other rows list.
            let listed =
                spoken_for.is_none().then(|| about.clone().filter_map(|seen| seen.listed(origin)).max()).flatten();
            let times = about.map(|seen| listed.map_or(seen.at(origin), |listed| seen.at(origin).min(listed)));
            // A row with the end of time is from a node that has not heard yet that the origin has taken one of its slots.
            let is_unaware = |time: &Time| *time == Time::MAX && spoken_for.is_some();
            let times: Vec<_> = times.map(|time| if is_unaware(&time) { Time::ZERO } else { time }).collect();
            let (Some(least), Some(most)) = (times.iter().min().copied(), times.iter().max().copied()) else {
                continue;
            };
            // A row that has not seen a speaker beyond its birth may lack records of the predecessor.
            if !is_comparable && spoken_for.is_some() && least <= self.birth(origin) {
                return Time::ZERO;
            }
            if self.is_live(origin) || is_comparable && least != most {
                frontier = Some(frontier.map_or(least, |frontier: Time| frontier.min(least)));
            }
        }
        // Without links, what this node has noted of its own replicas is out of date.
        let speakers = self.regions.values().flat_map(BTreeMap::values).filter(|_| self.has_peers());
        let sharing = speakers.filter(|speaker| owned.is_none_or(|owned| speaker.slots.meets(owned)));
        sharing.map(|speaker| speaker.replicated).fold(frontier.unwrap_or(Time::ZERO), Time::min)
    }

    /// Returns how far the other regions have seen `origin` in all of `slots`, without those that are far behind the
    /// first. Returns `None` unless such a region, or a replica, holds the `frontier` back.
    pub(crate) fn confirmed(&self, origin: Origin, slots: &SlotSet, frontier: Time) -> Option<Time> {
        let times = || self.seen_abroad(origin, slots).map(|(_, time)| time).filter(|time| *time < Time::MAX);
        let least = times().max()?.before(CONFIRMING_LAG_MAX);
        let near = || times().filter(|time| *time >= least);
        near().min().filter(|_| frontier < least || near().count() < self.peers().count_ones() as usize)
    }

    /// Returns the other regions, and how far each is known to have seen `origin` in all of `slots`.
    pub fn seen_abroad(&self, origin: Origin, slots: &SlotSet) -> impl Iterator<Item = (RegionId, Time)> {
        let others = self.regions.iter().filter(|(region, _)| **region != self.own);
        others.filter(move |(region, _)| self.is_spoken_for(**region, Some(slots))).map(move |(region, speakers)| {
            let reports = speakers.values().filter(|speaker| speaker.slots.meets(slots));
            // A speaker that reports the end of time does not know yet that it shares slots with the origin.
            let seen = reports.map(|speaker| Some(speaker.seen.at(origin)).filter(|time| *time < Time::MAX));
            (*region, seen.map(Option::unwrap_or_default).min().unwrap_or(Time::MAX))
        })
    }

    /// Returns whether the rows of all regions are about all slots, as far as is known.
    fn is_of_single_nodes(&self, owned: Option<&SlotSet>) -> bool {
        let is_all = |slots: &SlotSet| slots.len() == usize::from(SLOTS);
        let is_one = |speakers: &BTreeMap<_, Speaker>| {
            speakers.len() == 1 && speakers.values().all(|speaker| is_all(&speaker.slots))
        };
        owned.is_none_or(is_all) && self.regions.values().all(is_one)
    }
}
