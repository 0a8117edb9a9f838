//! Regions are added and removed while the others run.
//!
//! In some worlds the operator adds the last region only after the others have started, or removes it, either for good
//! or until it returns. A removed region is not told. It continues to serve its clients, and its links are refused.
//! Writes that it had not sent before count as lost until the region is linked again.

use std::time::Duration;

use clock::{Incarnation, RegionId};
use geo_link_core::stream::Refusal;
use node_cluster::Peer;
use rand::RngExt;

use super::{EndId, Event, NAMES, World, faults::Fault};
use crate::region::PossibleLoss;

/// The pause between two looks of the operator.
const LOOK: Duration = Duration::from_millis(80);
/// The pause before each step of the plan.
const PAUSE_MS: std::ops::Range<u64> = 200..1_200;

/// What the operator does with the last region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// It stays.
    Stays,
    /// The other regions do not know it at first.
    Joins,
    /// It is removed.
    Leaves,
    /// It is removed, and is added again.
    Returns,
    /// It is cut off for good, and is not removed.
    Dies,
}

impl Plan {
    /// Returns the plan for a random number.
    pub(super) const fn of(number: u32) -> Self {
        match number {
            0 | 1 => Self::Joins,
            2 => Self::Leaves,
            3 | 4 => Self::Returns,
            _ => Self::Stays,
        }
    }

    /// Returns this plan if a region joins or returns in it, or else such a plan for a seed.
    pub(super) const fn with_newcomer(self, seed: u64) -> Self {
        match self {
            Self::Joins | Self::Returns => self,
            _ if seed % 19 < 6 => Self::Joins,
            _ => Self::Returns,
        }
    }

    /// Returns the steps in order: whether the region is a member after each.
    const fn steps(self) -> &'static [bool] {
        match self {
            Self::Stays => &[],
            Self::Joins => &[true],
            Self::Leaves | Self::Dies => &[false],
            Self::Returns => &[false, true],
        }
    }
}

impl World {
    /// Schedules the first step.
    pub(super) fn begin_plan(&mut self) {
        let restarts = self.plan_warm_restarts();
        if !self.plan.steps().is_empty() {
            let pause = restarts + Duration::from_millis(self.random.random_range(PAUSE_MS));
            self.after(pause, Event::Membership(0));
        }
    }

    /// Continues with a step, until all other regions have applied it.
    pub(super) fn look_at_plan(&mut self, step: usize) {
        let Some(is_member) = self.plan.steps().get(step).copied() else { return };
        let (place, now) = (self.regions.len() - 1, self.now);
        let subject = self.regions[place].make.id;
        if !is_member && !self.regions[place].is_removed {
            self.remove_by_declaration(place);
        }
        if self.plan == Plan::Dies {
            self.strike(Fault::Isolated(place));
            self.steps_done = 1;
            return;
        }
        let mut is_done = true;
        for other in 0..place {
            if self.regions[other].knows(subject) != is_member {
                is_done = false;
                if self.random.random_ratio(1, 2) {
                    self.regions[other].now = now;
                    self.regions[other].set_member(subject, is_member);
                }
            }
        }
        if !is_done {
            return self.after(LOOK, Event::Membership(step));
        }
        self.note(|| format!("all others know whether {} is a member: {is_member}", NAMES[place]));
        self.steps_done = step + 1;
        let next = now + self.options.leisurely(super::LOOK);
        self.joined = (self.plan == Plan::Joins).then_some(next);
        self.absence.iter_mut().for_each(|absence| absence.end = next);
        let pause = if self.are_faults_suspended { 1..2 } else { PAUSE_MS };
        let pause = self.random.random_range(pause);
        self.after(Duration::from_millis(pause), Event::Membership(step + 1));
    }

    /// Returns whether some region has forgotten stamps without waiting for the last one, after it had records of it.
    pub(super) const fn has_outsider(&self) -> bool {
        matches!(self.plan, Plan::Leaves | Plan::Returns)
    }

    /// Returns whether all steps are done.
    pub(super) const fn is_plan_done(&self) -> bool {
        self.steps_done == self.plan.steps().len()
    }

    /// Removes a region. Writes that the other regions do not have count as lost, unless the region brings them when it
    /// returns. If it does not return, a write that only one of the others has can also be lost with a primary, because
    /// the region does not send it again.
    fn remove_by_declaration(&mut self, place: usize) {
        let may_lose_more = self.options.is_stormy && matches!(self.plan, Plan::Leaves | Plan::Dies);
        // A full region passes over additions, and still takes later changes.
        let may_lose_more = may_lose_more || self.regions.iter().any(|region| region.fills());
        let from = if may_lose_more { Duration::ZERO } else { self.oldest_lacking(place).unwrap_or(self.now) };
        self.faults += 1;
        self.note(|| format!("{} is removed, and its writes since {from:?} may be lost", NAMES[place]));
        self.regions[place].is_removed = true;
        self.absence = (self.plan == Plan::Returns).then_some(from..self.now);
        self.last_writes = (self.plan == Plan::Dies).then(|| self.oldest_lacking(place).unwrap_or(self.now)..self.now);
        self.removal = (self.plan == Plan::Returns).then_some(self.regions[place].injuries.len());
        self.regions[place].injuries.push(PossibleLoss { from, until: None, whole: false });
    }

    /// Ends the losses of a removal, once the region is linked again.
    pub(super) fn look_at_removed(&mut self) {
        let place = self.regions.len() - 1;
        if let Some(loss) = self.removal.filter(|_| self.is_shut_out(place) || self.is_plan_done()) {
            self.regions[place].injuries[loss].until.get_or_insert(self.now);
            self.removal = None;
        }
        let id = self.regions[place].make.id;
        let mut others = self.regions[..place].iter().flat_map(|region| &region.processes);
        if others.any(|it| {
            it.is_up
                && it.store.origin().incarnation() != Incarnation::UNBORN
                && it.peers.iter().all(|peer| peer.id != id)
        }) {
            // A primary may carry out the map long after it was decided.
            let next = self.now + self.options.leisurely(super::LOOK);
            self.joined = self.joined.map(|_| next);
            self.absence.iter_mut().for_each(|absence| absence.end = next);
        }
        if self.regions[place].is_removed && self.is_plan_done() && self.is_member(place) && self.is_linked() {
            self.regions[place].is_removed = false;
        }
    }

    /// Returns whether no running node of another region has a region as its peer.
    fn is_shut_out(&self, place: usize) -> bool {
        let mut others = self.regions[..place].iter().flat_map(|region| &region.processes).filter(|it| it.is_up);
        others.all(|process| process.peers.iter().all(|peer| place_of(peer.id) != place))
    }

    /// Returns whether the last region is cut off for good by now.
    pub(super) fn has_dead_region(&self) -> bool {
        self.plan == Plan::Dies && self.is_plan_done()
    }

    /// Returns whether one of two regions is dead.
    pub(super) fn are_apart(&self, one: usize, other: usize) -> bool {
        self.has_dead_region() && one.max(other) == self.regions.len() - 1
    }

    /// Returns whether two regions know each other, and are alive.
    pub(super) fn are_peers(&self, one: usize, other: usize) -> bool {
        one != other
            && !self.are_apart(one, other)
            && self.regions[one].knows(self.regions[other].make.id)
            && self.regions[other].knows(self.regions[one].make.id)
    }

    /// Returns whether a region and all others know each other.
    pub(super) fn is_member(&self, place: usize) -> bool {
        (0..self.regions.len()).all(|other| other == place || self.are_peers(place, other))
    }

    /// Returns the regions that are judged: all except a removed one.
    pub(super) fn members(&self) -> impl Iterator<Item = usize> {
        let last = self.regions.len() - 1;
        (0..=last).filter(move |place| *place != last || self.is_member(last))
    }

    /// Starts and ends links according to the regions that the nodes know.
    pub(super) fn follow_members(&mut self, region: usize) {
        self.turn_away(region);
        for index in 0..self.regions[region].processes.len() {
            let process = &self.regions[region].processes[index];
            let now = process.clock.at(self.now);
            let Some(inbound) = self.inbound[region][index].as_mut().filter(|it| it.peers != process.peers) else {
                continue;
            };
            let former = inbound.set_peers(process.peers.clone(), now);
            let stays = |peer: &Peer, among: &[Peer]| among.iter().any(|other| other == peer);
            let gone: Vec<RegionId> =
                former.iter().filter(|peer| !stays(peer, &process.peers)).map(|peer| peer.id).collect();
            let new: Vec<RegionId> =
                process.peers.iter().filter(|peer| !stays(peer, &former)).map(|peer| peer.id).collect();
            let incarnation = inbound.incarnation;
            for id in gone {
                self.end_links_at(region, index, place_of(id));
            }
            for id in new {
                self.begin_stream_at(region, index, incarnation, place_of(id));
            }
            self.wishes_changed(region, index);
        }
    }

    fn end_links_at(&mut self, region: usize, index: usize, other: usize) {
        let ends: Vec<EndId> = self
            .outgoing
            .iter()
            .filter(|(_, end)| (end.region, end.index, end.to) == (region, index, other))
            .map(|(id, _)| *id)
            .collect();
        ends.into_iter().for_each(|id| self.end_outgoing(id));
        let ends: Vec<EndId> = self
            .incoming
            .iter()
            .filter(|(_, end)| (end.region, end.index, end.from()) == (region, index, other))
            .map(|(id, _)| *id)
            .collect();
        ends.into_iter().for_each(|id| self.refuse_incoming(id, no_peer()));
    }

    /// Ends the streams of removed regions at the gateways.
    fn turn_away(&mut self, region: usize) {
        let is_unknown = |split: &super::gateways::Splitting| {
            let sender = split.split.id().map(|id| id.region());
            self.gateways[split.gateway].region == region
                && sender.is_some_and(|sender| !self.regions[region].knows(sender))
        };
        let ends: Vec<EndId> = self.splits.iter().filter(|(_, split)| is_unknown(split)).map(|(id, _)| *id).collect();
        ends.into_iter().for_each(|id| self.refuse_split(id, no_peer()));
    }
}

/// Returns the refusal for a removed region.
pub(super) fn no_peer() -> Refusal {
    Refusal::Region("a current peer".to_owned())
}

/// Returns the index of a region.
fn place_of(id: RegionId) -> usize {
    usize::from(id.number()) - 1
}
