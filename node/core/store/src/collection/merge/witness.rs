//! The questions that a merge asks of the node: what it has seen of the slot, and what the source has.

use clock::{RegionId, Stamp, Time};

use crate::{collection::head::Head, records::Sabotage};

/// What the receiver and the source of a piece have seen of its slot.
pub(crate) trait Witness {
    /// Returns whether this rule is broken on purpose.
    fn breaks(&self, rule: Sabotage) -> bool;
    /// Returns whether the receiver copies the source, and so holds what the source holds.
    fn is_copy(&self) -> bool;
    /// Returns whether the frontier shows that the source has seen a stamp. A copy has the frontier of its original, which
    /// may have forgotten the stamp.
    fn is_settled(&self, stamp: Stamp) -> bool;
    /// Returns whether this write, or what has replaced it, has arrived at the receiver.
    fn has_seen(&self, stamp: Stamp) -> bool;
    /// Returns whether a watermark of the stamp's own origin has covered it. Unlike [`has_seen`](Self::has_seen), this
    /// ignores the base, which also covers regions that are unknown here.
    fn has_origin_watermark(&self, stamp: Stamp) -> bool;
    /// Returns the receiver's region if the source is its only peer. What the source has lost is then lost for good.
    fn own_region_if_only_peer(&self) -> Option<RegionId>;
    /// Returns the time after which a third region may still bring what is missing; the greatest if none is waited for.
    fn awaited_after(&self) -> Time;
    /// Returns whether a watermark of the stamp's region has covered it, from any origin of that region.
    fn has_region_watermark(&self, stamp: Stamp) -> bool;
    /// Returns whether all that other regions have written up to a time has arrived at the receiver.
    fn has_all_until(&self, time: Time) -> bool;
    /// As [`has_seen`](Self::has_seen), for the source.
    fn source_has_seen(&self, stamp: Stamp) -> bool;
    /// Returns whether the source has seen all that has arrived at the receiver, after a time and up to a stamp.
    fn source_is_as_current(&self, after: Time, until: Stamp) -> bool;
    /// Returns whether the source has seen some region further than the receiver, up to a time.
    fn is_behind(&self, until: Time) -> bool;
    /// Returns whether the source may have forgotten something up to a stamp that has ended a write of the receiver, and
    /// has not arrived there.
    fn doubts(&self, gone: Stamp) -> bool;
    /// Returns the floor of the slot if all writes of a piece have arrived before, and else zero. A key that a newcomer
    /// has created does not have that floor itself.
    fn floor_if_repeated(&self, sent: &Head) -> Stamp;
    /// Returns what becomes of a write to a member that is news, but lies under the key's floor. Only a source that has
    /// all of the collection `can_vouch` for it. If the news is the extension of a field, its `value` is older.
    fn judge_old(&self, name: &[u8], value: Stamp, news: Stamp, floor: Stamp, can_vouch: bool) -> Verdict;
    /// Returns up to which time an origin's writes, up to its `latest`, are in doubt if the source has this floor and
    /// cannot send a whole copy.
    fn doubted_until(&self, latest: Stamp, gone: Stamp) -> Time;
    /// Returns what becomes of a write to a member that is missing at the source, and lies under the floor there.
    fn judge_unsent(&self, name: &[u8], stamp: Stamp, gone: Stamp) -> Verdict;
    /// Returns whether a write that is `held` and one that is `sent` were made without knowing of each other.
    fn are_concurrent(&self, held: Stamp, sent: Stamp) -> bool;
}

/// What becomes of a write that may be older than a forgotten removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is not older.
    Accepted,
    /// It is lost, as one of the last writes of a failed primary.
    Lost,
    /// A removal of this very member was forgotten, and may be the later change. The member is removed.
    Removed,
    /// That is unknown, so the collection is incomplete.
    Unknown,
}
