//! The node at the other end of a feed.

use clock::RegionId;

use crate::progress::{Seen, Told};

/// What the source of a feed is to this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Source {
    /// What this node mirrors: its primary, the giver of slots, or a snapshot. Its items are never merged.
    #[default]
    Original,
    /// A replica that returns records. It stamps nothing, so its watermarks are ignored.
    Replica,
    /// Another region.
    Region,
}

/// Where a piece comes from.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) source: Source,
    /// Its region, if that is another one.
    pub(crate) region: Option<RegionId>,
    /// What it has seen of the slot, if it has said so.
    pub(crate) seen: Option<&'a Seen>,
    /// What it has reported to have seen of all slots. That may be later than the piece, so it vouches for nothing.
    pub(crate) row: &'a Seen,
    /// Whether the piece belongs to a scan of its slot.
    pub(crate) is_scanning: bool,
    /// The names that it has forgotten early in the slot, if it has said so.
    pub(crate) told: Option<&'a Told>,
}

impl<'a> Sender<'a> {
    /// Returns the sender of a string that is merged into a counter.
    pub(crate) const fn of_string(row: &'a Seen) -> Self {
        let source = Source::Region;
        Self { source, region: None, seen: None, row, is_scanning: false, told: None }
    }
}
