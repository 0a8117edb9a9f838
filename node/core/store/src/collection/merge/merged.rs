//! The result of a merge: what the node has to log, send again, ask for and count.

use clock::{Stamp, Time};
use smallvec::SmallVec;

use super::Facts;
use crate::{
    collection::{ending, leaf::Member, tally::Tally},
    records::Clash,
};

/// What a merge has changed.
#[derive(Debug, Default)]
pub(crate) struct Merged {
    /// For each origin, the least and the greatest stamp that was new here.
    pub(crate) stamps: SmallVec<[Stamp; 2], 2>,
    /// Whether anything has changed.
    pub(crate) has_changed: bool,
    /// Whether something has changed that no stamp stands for.
    pub(crate) is_regained: bool,
    /// The same, if the end of a copy that is under way would not show it.
    pub(crate) is_regained_at_once: bool,
    /// Whether the piece has a live member or an expiry, or takes the expiry away.
    pub(crate) shows_use: bool,
    /// Whether a copy has begun, and not ended.
    pub(crate) is_copying: bool,
    /// Whether news was refused.
    pub(crate) has_refused: bool,
    /// The time up to which members were dropped in doubt.
    pub(crate) doubted: Time,
    /// Whether another region has lost writes that will count as seen here.
    pub(crate) has_lost: bool,
    /// The stamps of a removal or a delete that was held, and of a new member that it has ended on arrival.
    pub(crate) ended: Option<(Stamp, Stamp)>,
    /// Whether a removal or a delete that had arrived before has ended a member. That was a newcomer's.
    pub(crate) has_ended_again: bool,
    /// Whether the source has missed a write or an expiry, and would not get it in any other way.
    pub(crate) is_missed: bool,
    /// Whether the source has dropped writes that are missing here, and were not known to be.
    pub(crate) has_new_lack: bool,
    /// Whether a whole copy has brought back what was dropped here.
    pub(crate) has_adopted: bool,
    /// Whether another region may have more of a [remainder](crate::collection::remainder), or of a creation.
    pub(crate) wants_copy: bool,
    /// The members that have to be written again, since other regions may have merged them otherwise.
    pub(crate) unsettled: Vec<Unsettled>,
    /// The first conflict, with the stamp that was held and the one that was sent.
    pub(crate) conflict: Option<(Clash, Stamp, Stamp)>,
}

/// A member that has to be written again.
#[derive(Debug)]
pub(crate) struct Unsettled {
    pub(crate) name: Box<[u8]>,
    /// Its latest write that was taken as removed; `None` if it stays.
    pub(crate) doubted: Option<Stamp>,
}

impl Merged {
    pub(in crate::collection) fn note_if_concurrent(
        &mut self,
        clash: Clash,
        held: Stamp,
        sent: Stamp,
        facts: &Facts<'_>,
    ) {
        if self.conflict.is_none() && facts.are_concurrent(held, sent) {
            self.conflict = Some((clash, held, sent));
        }
    }

    pub(super) fn note_if_ended(&mut self, removal: Stamp, sent: Member<'_>, facts: &Facts<'_>) {
        if sent.value.is_some() && sent.stamp <= removal && !facts.has_seen(sent.stamp) {
            self.ended = Some(self.ended.map_or((removal, sent.stamp), |first| first.min((removal, sent.stamp))));
        }
    }

    /// Notes what a field that is `sent` meets, if either side has an expiry.
    pub(super) fn note_field(&mut self, held: Member<'_>, sent: Member<'_>, facts: &Facts<'_>) {
        // Agreement: the held field may have lapsed in other regions, which would then take the older write. So it
        // counts as a removal.
        if held.value.is_none() || ending::is_in(held.tally) && Tally::of(Some(held)).reset() >= Some(sent.stamp) {
            self.note_if_ended(held.stamp, Member { stamp: sent.oldest(), ..sent }, facts);
        }
        if [held, sent].into_iter().all(|member| !Tally::of(Some(member)).has_increments()) {
            self.note_if_concurrent(Clash::Member, held.stamp, sent.stamp, facts);
        }
    }

    /// Notes what a member that is `sent` meets, if either side has increments or was removed by its reader.
    pub(super) fn note_taken(&mut self, held: Member<'_>, sent: Member<'_>, facts: &Facts<'_>) {
        if held.value.is_none() && sent.value.is_none() {
            self.note_if_concurrent(Clash::Removal, held.stamp, sent.stamp, facts);
        } else if held.value.is_none() && Tally::of(Some(held)).reset() >= Some(sent.stamp) {
            self.note_if_ended(held.stamp, sent, facts);
        }
    }

    /// Notes a member of which a write was taken as [removed](super::Verdict::Removed).
    pub(super) fn note_removed(&mut self, name: &[u8], write: Stamp, is_left: bool) {
        self.has_refused = true;
        if is_left {
            // The tally records the removal, so sending the collection again is enough.
            self.is_missed = true;
        } else {
            self.unsettled.push(Unsettled { name: name.into(), doubted: Some(write) });
        }
    }

    pub(in crate::collection) fn note(&mut self, stamp: Stamp) {
        match self.stamps.iter_mut().find(|[least, _]| least.origin == stamp.origin) {
            Some([least, greatest]) => (*least, *greatest) = (stamp.min(*least), stamp.max(*greatest)),
            None => self.stamps.push([stamp; 2]),
        }
    }
}
