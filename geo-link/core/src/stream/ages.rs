//! How late the records of a batch arrive. Those of a scan do not count: their age says nothing about the link.

use std::collections::BTreeSet;

use clock::{Origin, Time};
use node_protocol::slot::{Slot, SlotRange};
use node_store::{FeedItem, Piece, Record};

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Ages {
    /// Slots that are being scanned.
    scanning: BTreeSet<Slot>,
    /// The time of the oldest record that counts.
    oldest: Option<Time>,
}

impl Ages {
    /// Notes an item of a sender that stamps as `speaker`.
    #[inline]
    pub(super) fn note(&mut self, item: &FeedItem<'_>, speaker: Origin) {
        match item {
            // Parts do not count: they are small, and the records that they belong to may be old.
            FeedItem::Record { slot, record: Record { stamp, .. } }
            | FeedItem::Piece { slot, piece: Piece { stamp, .. } }
                if stamp.origin == speaker && !self.scanning.contains(slot) =>
            {
                self.oldest = Some(self.oldest.map_or(stamp.time, |oldest| oldest.min(stamp.time)));
            }
            FeedItem::SlotBegin { slot, .. } => _ = self.scanning.insert(*slot),
            FeedItem::SlotEnd { slot, .. } => _ = self.scanning.remove(slot),
            _ => {}
        }
    }

    /// Returns the time of the oldest record since the last call.
    pub(super) const fn take_oldest(&mut self) -> Option<Time> {
        self.oldest.take()
    }

    /// Notes that the scans under way will not end.
    pub(super) fn forget_scans(&mut self) {
        self.scanning.clear();
    }

    /// Returns what another thread needs for the items of these slots.
    pub(super) fn split_off(&mut self, slots: &SlotRange) -> Self {
        Self { scanning: self.scanning.extract_if(slots.first..=slots.last, |_| true).collect(), oldest: None }
    }

    /// Takes back a part that was split off.
    pub(super) fn join(&mut self, part: Self) {
        self.scanning.extend(part.scanning);
        self.oldest = self.oldest.into_iter().chain(part.oldest).min();
    }
}
