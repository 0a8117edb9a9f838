//! The facts of a merge: what the receiver and the source of a piece have seen and forgotten in its slot.
//!
//! They include no entry. So a merge depends on three things only: the collection, the piece, and this value.

mod receiver;
mod source;
mod verdicts;

use clock::{RegionId, Stamp, Time};
use node_protocol::slot::Slot;

pub(crate) use self::verdicts::Verdict;
use crate::{
    collection::piece::Content,
    knowledge::{Knowledge, Sender},
    records::{Sabotage, bit},
};

/// See the module documentation.
pub(crate) struct Facts<'a> {
    pub(crate) slot: Slot,
    pub(crate) key: &'a [u8],
    /// What the receiver knows.
    pub(crate) here: &'a Knowledge,
    /// What the source has said about the slot, and in the piece.
    pub(crate) sender: Sender<'a>,
    pub(crate) content: &'a Content<'a>,
    /// The floors of the slot and of the key at the receiver.
    pub(crate) floor: Stamp,
    pub(crate) gone: Stamp,
    /// The [lifetime](crate::progress::Form::lifetime) of the key at the receiver, before the merge.
    pub(crate) lifetime: Option<u64>,
    /// Whether the receiver holds nothing of the key.
    pub(crate) is_absent: bool,
    /// Whether it may have got the key from a third region.
    pub(crate) has_foreign: bool,
    /// Whether it has asked for the key, and every region has had its time to answer.
    pub(crate) is_overdue: bool,
    /// The receiver's wall clock.
    pub(crate) now: Time,
}

impl Facts<'_> {
    /// Returns whether this rule is broken on purpose.
    pub(crate) fn breaks(&self, rule: Sabotage) -> bool {
        self.here.settings.is_sabotaged(rule)
    }

    /// Returns the receiver's region if the source is its only peer. What the source has lost is then lost for good.
    pub(crate) fn own_region_if_only_peer(&self) -> Option<RegionId> {
        let is_only_peer = self.sender.region.is_some_and(|region| self.here.settings.peers() == bit(region));
        is_only_peer.then(|| self.here.origin().region())
    }
}
