//! The matrix: which origins speak for the slots of each region, and what they have reported to have seen.
//!
//! The frontier follows from it, and so do the rounds after which incarnations are forgotten.
//!
//! # Speakers
//! An origin *speaks* for a slot while it may still issue stamps there. In a region of one node, the newest incarnation
//! of the region speaks for all slots. In a cluster, each primary speaks for the slots that it owns. It says so in a
//! [`Claim`], with the epoch of the map that assigns them; of two claims to a slot, the younger holds. An origin that
//! speaks for no slot is silent. An origin has *ended* in a slot when another one has followed it there, or when its
//! region was removed. About a region that has not been heard nothing is known, so none of its origins has ended.
//!
//! An origin has a *birth*: a time below all its stamps. Up to its birth it is trivially seen everywhere, so a restart
//! of a region under a new incarnation does not pull the frontier, or any `seen`, back to zero.

mod frontier;
mod rounds;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use clock::{Incarnation, Origin, RegionId, Stamp, Time};
use node_protocol::slot::{SLOTS, Slot, SlotSet};

use self::rounds::Round;
use super::{incarnations::Forgetting, relayed::Relayed, seen::Seen};
use crate::records::{bit, regions_in};

/// The slots that an origin claims to speak for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The epoch of the region's map at the time of the claim; zero in a region without a map.
    pub epoch: u64,
    /// The slots.
    pub slots: Arc<SlotSet>,
}

impl Claim {
    /// Returns the claim of the only node of a region.
    pub fn all() -> Self {
        Self { epoch: 0, slots: Arc::new(SlotSet::all()) }
    }
}

/// The known progress of every region; one matrix per node.
#[derive(Clone, Debug)]
pub struct Matrix {
    own: RegionId,
    regions: BTreeMap<RegionId, BTreeMap<Origin, Speaker>>,
    /// All known origins and their births.
    births: BTreeMap<Origin, Time>,
    /// The known origins that have reported while they were silent, and their own watermarks in those reports.
    idle: BTreeMap<Origin, Time>,
    /// For each region that was ever removed, its last incarnation at that time. No incarnation up to that one speaks
    /// again.
    retired: BTreeMap<RegionId, Incarnation>,
    relayed: Relayed,
    /// The number of changes of the speakers and their slots so far.
    changes: u64,
    forgetting: Forgetting,
    /// The round after which incarnations that are over may be forgotten; see [`incarnations`](super::incarnations).
    round: Option<Round>,
    /// If set, the base must go back to this time at most: unlisted origins may have records above it that are missing
    /// here.
    doubt: Option<Time>,
}

/// An origin that speaks.
#[derive(Clone, Debug)]
struct Speaker {
    /// A time below all stamps of the origin.
    birth: Time,
    claim: Claim,
    /// Whether the origin has made a claim in this node's present incarnation. A replica hears none.
    is_current: bool,
    /// Its latest watermark that has not come through a third region. It had no other slots until then.
    direct: Time,
    /// Its first such watermark since it last got slots. The greatest time stands for none.
    grown: Time,
    /// The part of the claim that no younger claim covers; never empty.
    slots: Arc<SlotSet>,
    /// The latest report of what it has seen: the least over its slots.
    seen: Seen,
    /// Its replicas may lack what it has seen after this time.
    replicated: Time,
}

impl Speaker {
    fn new(birth: Time, claim: Claim) -> Self {
        let (slots, seen, grown) = (claim.slots.clone(), Seen::new(), Time::MAX);
        Self { birth, slots, claim, is_current: true, direct: Time::ZERO, grown, seen, replicated: Time::MAX }
    }
}

impl Matrix {
    /// Creates the matrix for the existing regions: this one, whose current origin was born at `birth`, and its peers.
    pub fn new(own: Origin, birth: Time, peers: impl IntoIterator<Item = RegionId>) -> Self {
        let regions = peers.into_iter().map(|peer| (peer, BTreeMap::new())).collect();
        let (births, retired) = (BTreeMap::new(), BTreeMap::new());
        let mut matrix = Self {
            own: own.region(),
            regions,
            births,
            idle: BTreeMap::new(),
            retired,
            relayed: Relayed::default(),
            changes: 0,
            forgetting: Forgetting::DEFAULT,
            round: None,
            doubt: None,
        };
        matrix.follow(own, birth);
        matrix
    }

    /// Records that `origin`, born at `birth`, speaks for the slots that it claims. The previous speakers have ended
    /// there, and those that speak for no slot any more are silent. What a new speaker has seen is unknown until it
    /// reports; the same holds for a speaker that claims more than before.
    ///
    /// Returns whether the origin speaks for any slot. It does not if younger claims cover all that it claims, if its
    /// region is not a member or was removed in that incarnation or a later one, or if another incarnation with the
    /// same number is not forgotten yet.
    pub fn announce(&mut self, origin: Origin, birth: Time, claim: &Claim) -> bool {
        if self.is_retired(origin) || self.is_taken(origin, birth) {
            return false;
        }
        let Some(region) = self.regions.get_mut(&origin.region()) else { return false };
        match region.get_mut(&origin) {
            Some(speaker) if claim.epoch < speaker.claim.epoch => {
                self.changes += u64::from(!std::mem::replace(&mut speaker.is_current, true));
                return true;
            }
            Some(speaker) => {
                if !speaker.claim.slots.has_all(&claim.slots) {
                    // The latest report did not cover the additional slots.
                    (speaker.seen, speaker.grown) = (Seen::new(), Time::MAX);
                }
                (speaker.claim, speaker.is_current) = (claim.clone(), true);
            }
            None => _ = region.insert(origin, Speaker::new(birth, claim.clone())),
        }
        settle(region);
        self.changes += 1;
        let speaks = region.contains_key(&origin);
        self.relayed.note(origin, &claim.slots, true);
        if speaks && self.birth(origin) != birth {
            self.births.insert(origin, birth);
            self.doubt_above(birth);
        }
        speaks
    }

    /// Records that `origin`, born at `birth`, stamps the writes of this region from this call on: either the new
    /// incarnation of this store, or the primary that it follows.
    pub fn follow(&mut self, origin: Origin, birth: Time) {
        self.births.insert(origin, birth);
        if !self.is_live(origin) {
            self.regions.values_mut().flat_map(BTreeMap::values_mut).for_each(|speaker| speaker.is_current = false);
        }
        self.regions.insert(self.own, BTreeMap::from([(origin, Speaker::new(birth, Claim::all()))]));
        self.changes += 1;
    }

    /// Returns whether it is news that a third region reports `origin` in these slots.
    pub(crate) fn is_newly_relayed(&self, origin: Origin, slots: &SlotSet) -> bool {
        let is_unheard = !self.births.contains_key(&origin) || self.speakers(origin.region()).next().is_none();
        is_unheard && self.relayed.slots(origin).is_none_or(|known| !known.has_all(slots))
    }

    /// Records that a third region reports `origin` in these slots.
    pub(crate) fn note_relayed(&mut self, origin: Origin, slots: &SlotSet) {
        self.relayed.note(origin, slots, false);
        self.changes += 1;
    }

    /// Returns the time after which a speaker of another region may have got slots without this node's knowledge.
    pub(crate) fn claimed_until(&self, origin: Origin) -> Time {
        let speaker = self.regions.get(&origin.region()).and_then(|region| region.get(&origin));
        let may_grow = |it: &&Speaker| origin.region() != self.own && it.claim.slots.len() < usize::from(SLOTS);
        speaker.filter(may_grow).map_or(Time::MAX, |speaker| speaker.direct)
    }

    /// Returns whether a watermark from a speaker itself says anything new about its slots.
    pub(crate) fn needs_direct(&self, origin: Origin) -> bool {
        let speaker = self.regions.get(&origin.region()).and_then(|region| region.get(&origin));
        speaker.is_some_and(|speaker| speaker.grown == Time::MAX) || self.claimed_until(origin) < Time::MAX
    }

    /// Records a watermark that has come from its own speaker.
    pub(crate) fn note_direct(&mut self, Stamp { time, origin }: Stamp) {
        let speaker = self.regions.get_mut(&origin.region()).and_then(|region| region.get_mut(&origin));
        speaker.into_iter().for_each(|speaker| (speaker.direct, speaker.grown) = (time, speaker.grown.min(time)));
    }

    /// Returns whether a speaker had all of its slots when it issued a watermark.
    pub(crate) fn had_its_slots(&self, Stamp { time, origin }: Stamp) -> bool {
        let speaker = self.regions.get(&origin.region()).and_then(|region| region.get(&origin));
        speaker.is_some_and(|speaker| speaker.grown <= time)
    }

    /// Returns the origins that are only [relayed](super::relayed).
    pub(crate) fn relayed_origins(&self) -> impl Iterator<Item = Origin> {
        self.relayed.origins()
    }

    /// Replaces the report of what a speaker has seen in all its slots. The report of a silent origin only shows
    /// that it is alive.
    pub fn report(&mut self, origin: Origin, seen: &Seen) {
        let speaker = self.regions.get_mut(&origin.region()).and_then(|region| region.get_mut(&origin));
        if let Some(speaker) = speaker {
            speaker.seen.clone_from(seen);
        } else if self.births.contains_key(&origin) {
            self.idle.insert(origin, seen.at(origin));
        }
    }

    /// Records up to which time the replicas of a speaker have what it has reported.
    pub fn report_replicated(&mut self, origin: Origin, time: Time) {
        if let Some(speaker) = self.regions.get_mut(&origin.region()).and_then(|region| region.get_mut(&origin)) {
            speaker.replicated = time;
        }
    }

    /// Sets the other regions, each with the last incarnation in which it was removed. Returns those that were added,
    /// or were removed since the last call, with one bit for each id.
    pub fn set_peers(&mut self, peers: &[(RegionId, Option<Incarnation>)]) -> u64 {
        let gone = regions_in(self.peers()).filter(|region| peers.iter().all(|(id, _)| id != region));
        gone.for_each(|region| self.set_member(region, false));
        let mut new = 0;
        for &(region, last) in peers {
            if self.has_left(region) || last.is_some() && last != self.retired(region) {
                new |= bit(region);
            }
            self.set_member(region, true);
            last.into_iter().for_each(|last| self.retire(region, last));
        }
        new
    }

    /// Records that a region was added to the members, or removed from them.
    pub fn set_member(&mut self, region: RegionId, member: bool) {
        self.changes += 1;
        if member && !self.regions.contains_key(&region) {
            self.regions.insert(region, BTreeMap::new());
            // The region may have been a member before, and may have records of that time that no other region has.
            self.doubt_above(Time::ZERO);
        } else if !member && region != self.own {
            self.regions.remove(&region);
        }
    }

    /// Records that a region was removed in the incarnation `last`: no incarnation up to that one speaks again.
    pub fn retire(&mut self, region: RegionId, last: Incarnation) {
        self.changes += 1;
        self.retired.insert(region, last);
        if let Some(speakers) = self.regions.get_mut(&region) {
            speakers.retain(|origin, _| origin.incarnation().is_after(last));
        }
    }

    /// Returns the last incarnation of a region when it was removed, if it ever was.
    pub fn retired(&self, region: RegionId) -> Option<Incarnation> {
        self.retired.get(&region).copied()
    }

    /// Returns the youngest known incarnation of a region.
    pub fn youngest(&self, region: RegionId) -> Option<Incarnation> {
        let incarnations = self.births.iter().filter(|(origin, _)| origin.region() == region);
        let incarnations = incarnations.map(|(origin, birth)| (*origin, *birth));
        let youngest = incarnations.reduce(|one, other| if is_after(other, one) { other } else { one });
        let youngest = youngest.map(|(origin, _)| origin.incarnation());
        let retired = self.retired(region);
        youngest.into_iter().chain(retired).reduce(|one, other| if other.is_after(one) { other } else { one })
    }

    /// Returns the time up to which all origins are seen in a region, according to the reports of all its speakers.
    pub(crate) fn base_of(&self, region: RegionId) -> Option<Time> {
        self.regions.get(&region)?.values().map(|speaker| speaker.seen.base()).min()
    }

    /// Returns whether another incarnation, with a different birth, is known by this number. That incarnation may be
    /// over, but some region may lack records of it.
    pub fn is_taken(&self, origin: Origin, birth: Time) -> bool {
        self.births.get(&origin).is_some_and(|known| *known != birth && *known != Time::ZERO)
    }

    /// Returns the settings for forgetting incarnations that are over.
    pub const fn forgetting(&self) -> Forgetting {
        self.forgetting
    }

    /// Changes the settings for forgetting incarnations that are over.
    pub const fn set_forgetting(&mut self, forgetting: Forgetting) {
        self.forgetting = forgetting;
    }

    /// Returns the time that the base has to go back to, if that became necessary since the last call.
    pub(crate) const fn take_doubt(&mut self) -> Option<Time> {
        self.doubt.take()
    }

    fn doubt_above(&mut self, time: Time) {
        self.doubt = Some(self.doubt.map_or(time, |doubt| doubt.min(time)));
        self.round = None;
    }

    /// Returns whether more births are known than incarnations may stay listed.
    pub(crate) fn has_births_to_forget(&self) -> bool {
        self.births.len() > self.forgetting.incarnations_max + self.live_origins().count()
    }

    /// Forgets the births of incarnations that are over and not `listed`. The youngest incarnation of each region stays
    /// known.
    pub(crate) fn forget_births(&mut self, listed: &BTreeSet<Origin>) {
        let regions: BTreeSet<RegionId> = self.births.keys().map(|origin| origin.region()).collect();
        let youngest = |region| Some(Origin::new(region, self.youngest(region)?));
        let youngest: BTreeSet<Origin> = regions.into_iter().filter_map(youngest).collect();
        let live: BTreeSet<Origin> = self.live_origins().collect();
        self.births.retain(|origin, _| [listed, &youngest, &live].iter().any(|kept| kept.contains(origin)));
        self.idle.retain(|origin, _| self.births.contains_key(origin));
    }

    /// Returns the latest report of a speaker.
    pub fn reported(&self, origin: Origin) -> Option<&Seen> {
        self.regions.get(&origin.region())?.get(&origin).map(|speaker| &speaker.seen)
    }

    fn is_retired(&self, origin: Origin) -> bool {
        self.retired(origin.region()).is_some_and(|last| !origin.incarnation().is_after(last))
    }

    /// Returns the number of changes of the speakers and their slots so far. Reports do not change it.
    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns the speakers of a region and the slots of each.
    pub fn speakers(&self, region: RegionId) -> impl Iterator<Item = (Origin, &SlotSet)> {
        let speakers = self.regions.get(&region).into_iter().flatten();
        speakers.map(|(origin, speaker)| (*origin, &*speaker.slots))
    }

    /// Returns the greatest epoch with which a speaker of a region claims slots.
    pub fn latest_epoch(&self, region: RegionId) -> u64 {
        self.regions.get(&region).into_iter().flatten().map(|(_, speaker)| speaker.claim.epoch).max().unwrap_or(0)
    }

    /// Returns the speaker for a slot of a region, if it is known.
    pub fn speaker(&self, region: RegionId, slot: Slot) -> Option<Origin> {
        self.speakers(region).find(|(_, slots)| slots.contains(slot)).map(|(origin, _)| origin)
    }

    /// Returns the slots that `origin` speaks for; `None` if it is silent.
    pub fn spoken_for(&self, origin: Origin) -> Option<&Arc<SlotSet>> {
        self.regions.get(&origin.region())?.get(&origin).map(|speaker| &speaker.slots)
    }

    /// Returns the slots of the latest claim of `origin`, also those that younger claims cover. Returns `None` if it is
    /// silent, or may have got more slots while this node was a replica.
    pub fn claimed(&self, origin: Origin) -> Option<&SlotSet> {
        let speaker = self.regions.get(&origin.region())?.get(&origin)?;
        speaker.is_current.then_some(&*speaker.claim.slots)
    }

    /// Returns the slots among `owned` (`None` means all) in which a statement about `origin` is meaningful: those that
    /// it speaks for, or all if it is silent.
    pub fn cover(&self, origin: Origin, owned: Option<&SlotSet>) -> SlotSet {
        match (self.spoken_for(origin).map(|slots| &**slots).or(self.relayed.slots(origin)), owned) {
            (Some(spoken_for), Some(owned)) => spoken_for.intersection(owned),
            (Some(slots), None) => slots.clone(),
            (None, Some(owned)) => owned.clone(),
            (None, None) => SlotSet::all(),
        }
    }

    /// Returns the slots in which `origin` will never speak again, because another origin of its region does, or
    /// because its region was removed.
    pub fn ended(&self, origin: Origin) -> SlotSet {
        if self.has_left(origin.region()) {
            return SlotSet::all();
        }
        let mut ended = SlotSet::new();
        let others = self.speakers(origin.region()).filter(|(speaker, _)| *speaker != origin);
        others.for_each(|(_, slots)| ended.add(slots));
        ended
    }

    /// Returns whether `origin` may still issue stamps.
    pub fn is_live(&self, origin: Origin) -> bool {
        self.spoken_for(origin).is_some()
    }

    /// Returns whether `origin` may still issue stamps in this slot.
    pub fn speaks(&self, origin: Origin, slot: Slot) -> bool {
        self.spoken_for(origin).is_some_and(|slots| slots.contains(slot))
    }

    /// Returns whether a region is not a member: it was removed. Its origins have ended, and each node that has records
    /// of them passes these on to the others.
    pub fn has_left(&self, region: RegionId) -> bool {
        !self.regions.contains_key(&region)
    }

    /// Returns whether `origin` will never speak for this slot again, because another origin of the same region does,
    /// or because the region was removed.
    pub fn has_ended(&self, origin: Origin, slot: Slot) -> bool {
        self.has_left(origin.region()) || self.speaker(origin.region(), slot).is_some_and(|speaker| speaker != origin)
    }

    /// Returns whether there are other regions.
    pub fn has_peers(&self) -> bool {
        self.regions.keys().any(|region| *region != self.own)
    }

    /// Returns the other regions, with one bit for each id.
    pub(crate) fn peers(&self) -> u64 {
        self.regions.keys().filter(|region| **region != self.own).fold(0, |bits, region| bits | bit(*region))
    }

    /// Returns the regions that were ever removed, with one bit for each id.
    pub(crate) fn former_peers(&self) -> u64 {
        self.retired.keys().fold(0, |bits, region| bits | bit(*region))
    }

    /// Returns whether a region is a member, or was one of which an incarnation is known.
    pub fn knows(&self, region: RegionId) -> bool {
        self.regions.contains_key(&region) || self.youngest(region).is_some()
    }

    /// Returns the birth of `origin`, which lies below all its stamps; zero if it was never announced.
    pub fn birth(&self, origin: Origin) -> Time {
        self.births.get(&origin).copied().unwrap_or(Time::ZERO)
    }

    /// Returns `seen`, raised to the births of the current speakers, since there are no stamps up to a birth.
    pub fn with_births(&self, seen: &Seen) -> Seen {
        joined(seen, &self.live_births())
    }

    fn live_births(&self) -> Seen {
        self.live_origins().map(|origin| (origin, self.birth(origin))).collect()
    }

    /// Returns the origins that speak, sorted by region.
    pub fn live_origins(&self) -> impl Iterator<Item = Origin> {
        self.regions.values().flat_map(|region| region.keys().copied())
    }

    /// Returns the latest time at which an origin has reported although it had no slots left; zero if it never has.
    pub fn idle_until(&self, origin: Origin) -> Time {
        self.idle.get(&origin).copied().unwrap_or_default()
    }

    /// Returns whether every one of these slots (`None` means all) has a speaker in a region.
    pub fn is_spoken_for(&self, region: RegionId, slots: Option<&SlotSet>) -> bool {
        let mut left = slots.cloned().unwrap_or_else(SlotSet::all);
        self.speakers(region).for_each(|(_, spoken_for)| left.subtract(spoken_for));
        left.is_empty()
    }
}

fn joined(one: &Seen, other: &Seen) -> Seen {
    let mut joined = one.clone();
    joined.join(other);
    joined
}

/// Returns whether one incarnation came after another one of its region; each is given with its birth. If so many
/// incarnations may lie between the two that their numbers do not tell, the births decide. Births alone are not enough:
/// a restamped region has a new incarnation that may be born before the previous one.
fn is_after((one, birth): (Origin, Time), (other, other_birth): (Origin, Time)) -> bool {
    match one.incarnation().is_surely_after(other.incarnation()) {
        Some(is_after) => is_after,
        None => birth > other_birth,
    }
}

/// Assigns each slot to its youngest claim, and removes speakers that are left without slots.
fn settle(region: &mut BTreeMap<Origin, Speaker>) {
    let claims = region.iter().map(|(origin, speaker)| (*origin, speaker.birth, speaker.claim.clone()));
    let claims: Vec<_> = claims.collect();
    region.retain(|origin, speaker| {
        let is_younger = |(other, birth, claim): &&(Origin, Time, Claim)| match claim.epoch.cmp(&speaker.claim.epoch) {
            std::cmp::Ordering::Equal => is_after((*other, *birth), (*origin, speaker.birth)),
            order => order.is_gt(),
        };
        let mut left = (*speaker.claim.slots).clone();
        claims.iter().filter(is_younger).for_each(|(_, _, claim)| left.subtract(&claim.slots));
        if *speaker.slots != left {
            speaker.slots = Arc::new(left);
        }
        !speaker.slots.is_empty()
    });
}
