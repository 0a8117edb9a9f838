//! Finds what differs between regions that should hold the same, key by key, and whether it is still on its way. Pure.
//!
//! For each key, the greatest version among all regions is the *newest*. Versions are ordered as in `merge`, so the
//! newest is what all regions would hold if nothing stood in the way. A region that does not hold it differs, unless
//! readers find there what they should: the same value and expiry, or no value. These are the cases, with the words
//! that a person reads:
//!
//! | word | the region | can it be repaired |
//! |---|---|---|
//! | older | holds an earlier version, which the newest has replaced | yes |
//! | missing | has nothing newer than a deleted or dropped version, or nothing at all | yes |
//! | missing | dropped this very version: evicted it, or its clock let it expire | yes, if there is room |
//! | missing | has no trace of the key, and its floor is at or above the version | if it was surely not deleted |
//! | conflict | holds a version concurrent with the newest: neither had seen the other | yes, the newest wins |
//! | conflict | holds other content under the same stamp | no |
//!
//! # A repair respects the floor
//! A region may lack a key whose newest version is at or below the region's floor. Then the key may have been deleted
//! there, and the delete forgotten; or evicted, and the marker forgotten. That region cannot tell which. But one that
//! still holds the value can: if it has seen everything up to that floor, a delete would have ended its value, too.
//!
//! A repair runs when something has gone wrong, so it asks for more than `seen`. The holder must know of a stamp in the
//! slot that is as late as that floor: otherwise the other region has forgotten something that never arrived. And the
//! holder must have issued the value's stamp itself, unless the value is the last thing that was forgotten: before
//! 0.3.0, a copy could miss the expiry that ended its original. In all other cases the difference is reported and left
//! alone. An operator who knows better writes or deletes the key again.
//!
//! # Writes that are on their way
//! A difference may be due only to the delay between regions, and `seen` tells. If a slot has seen an origin up to the
//! stamp of a record, and holds neither that record nor one that replaced it, the record will not arrive any more. So
//! [`Pending`] remembers which version of each key a region has to reach, and reads the rows again. It lets a key go
//! once the region has reached that version, even if a newer one is on its way by then: a key that is written all the
//! time agrees as of the first look. If a region has seen past the version and still lacks it, the difference is
//! *settled*.
//!
//! In a conflict of the second kind both stamps are the same, so nothing will ever decide it. No two writes share a
//! stamp, so something has gone wrong that this module does not know of, and a person should look.

use std::{cmp::Reverse, collections::BTreeMap};

use clock::Stamp;
use node_protocol::slot::Slot;
use node_store::{Seen, Version};

use crate::region::replies::{Row, SlotRows};

/// How a region differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum What {
    /// The region holds an earlier version.
    Older,
    /// The newest version has never arrived.
    Missing,
    /// The region has dropped the newest version.
    Dropped,
    /// The region has no trace of the key, and its floor is at or above the version, which was surely not deleted.
    Lost,
    /// The same, but the key may have been deleted.
    Forgotten,
    /// The region holds a version that was written concurrently with the newest.
    Conflict,
    /// The region holds other content under the same stamp.
    Torn,
}

impl What {
    /// Returns the word for the difference.
    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Older => "older",
            Self::Missing | Self::Dropped | Self::Lost | Self::Forgotten => "missing",
            Self::Conflict | Self::Torn => "conflict",
        }
    }

    /// Returns the note that explains the word.
    pub(super) const fn note(self) -> &'static str {
        match self {
            Self::Older => "",
            Self::Missing => "never arrived",
            Self::Dropped => "evicted or ended there",
            Self::Lost => "forgotten there, not deleted",
            Self::Forgotten => "forgotten there, perhaps deleted",
            Self::Conflict => "neither had seen the other",
            Self::Torn => "one stamp, two contents",
        }
    }

    /// Returns whether merging the newest version would repair the difference.
    pub(super) const fn is_mendable(self) -> bool {
        !matches!(self, Self::Forgotten | Self::Torn)
    }
}

/// A key in which a region differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) slot: Slot,
    pub(super) key: Vec<u8>,
    /// The region, by its index.
    pub(super) region: usize,
    pub(super) what: What,
    /// The version in that region, if there is one.
    pub(super) held: Option<Version>,
    /// The newest version in any region.
    pub(super) newest: Version,
    /// The region that holds the newest version, by its index.
    pub(super) newest_at: usize,
    /// What that region has seen of the slot.
    pub(super) seen: Seen,
    /// Whether the newest version may still arrive by itself.
    pub(super) on_its_way: bool,
}

/// Compares what regions know about the same keys of a slot, as of `at_ms`, in milliseconds since 1970.
pub(super) fn compare(slot: Slot, regions: &[SlotRows], at_ms: u64) -> Vec<Difference> {
    let mut keys: Vec<&Vec<u8>> = regions.iter().flat_map(|region| region.rows.keys()).collect();
    keys.sort_unstable();
    keys.dedup();
    let mut differences = Vec::new();
    for key in keys {
        let held = regions.iter().enumerate().filter_map(|(place, region)| Some((region.rows.get(key)?, place)));
        let newest = held.max_by_key(|(row, place)| (row.version, regions[*place].has_issued(row), Reverse(*place)));
        let Some((newest, newest_at)) = newest else { continue };
        for (region, known) in regions.iter().enumerate() {
            let row = known.rows.get(key);
            let Some(what) = what(row, known.floor, newest, &regions[newest_at], at_ms) else { continue };
            let on_its_way = known.seen.at(newest.version.stamp.origin) < newest.version.stamp.time;
            let held = row.map(|row| row.version);
            let (key, newest, seen) = (key.clone(), newest.version, regions[newest_at].seen.clone());
            differences.push(Difference { slot, key, region, what, held, newest, newest_at, seen, on_its_way });
        }
    }
    differences
}

/// Returns how a region with this row, or none, differs from the newest, which `holder` has; `None` if it does not.
fn what(row: Option<&Row>, floor: Stamp, newest: &Row, holder: &SlotRows, at_ms: u64) -> Option<What> {
    let is_shown = newest.is_readable(at_ms);
    let Some(row) = row else {
        return is_shown.then(|| absence(floor, newest, holder));
    };
    if row.version == newest.version {
        return (is_shown || row.is_readable(at_ms)).then_some(What::Torn).filter(|_| row != newest);
    }
    if row.is_readable(at_ms) {
        if is_shown && (row.content, row.expiry) == (newest.content, newest.expiry) {
            // Equal collections have different stamps if one region has forgotten the latest removal early.
            return None;
        }
        let stamp = row.version.stamp;
        let was_seen = holder.seen.at(stamp.origin) >= stamp.time;
        return Some(if was_seen { What::Older } else { What::Conflict });
    }
    let dropped = row.version.stamp == newest.version.stamp;
    is_shown.then_some(if dropped { What::Dropped } else { What::Missing })
}

/// Returns what it means that a region with this floor has no trace of a value.
fn absence(floor: Stamp, value: &Row, holder: &SlotRows) -> What {
    if value.version.stamp > floor {
        return What::Missing;
    }
    let has_seen = holder.seen.at(floor.origin) >= floor.time;
    let knows_as_late = holder.floor >= floor || holder.rows.values().any(|row| row.version.stamp >= floor);
    let is_current = holder.has_issued(value) || value.version.stamp == floor;
    if has_seen && knows_as_late && is_current { What::Lost } else { What::Forgotten }
}

/// Keys of a slot whose differences may be on their way.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    slot: Slot,
    /// The version that a region has to reach, by region and key.
    due: BTreeMap<(usize, Vec<u8>), Version>,
    /// The differences of the last look that are not settled.
    unsettled: Vec<Difference>,
}

impl Pending {
    /// Starts with the differences that a first look finds.
    pub(super) fn new(slot: Slot, regions: &[SlotRows], at_ms: u64) -> Self {
        let unsettled = compare(slot, regions, at_ms);
        let due = unsettled.iter().map(|found| ((found.region, found.key.clone()), found.newest)).collect();
        Self { slot, due, unsettled }
    }

    /// Returns the slot.
    pub(super) const fn slot(&self) -> Slot {
        self.slot
    }

    /// Returns whether all differences are resolved or settled.
    pub(super) fn is_done(&self) -> bool {
        self.due.is_empty()
    }

    /// Returns the keys that are left to judge.
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.due.keys().map(|(_, key)| key.as_slice())
    }

    /// Judges the differences by another look. Returns those that are settled.
    pub(super) fn judge(&mut self, regions: &[SlotRows], at_ms: u64) -> Vec<Difference> {
        let (mut settled, mut due) = (Vec::new(), BTreeMap::new());
        self.unsettled.clear();
        for found in compare(self.slot, regions, at_ms) {
            let of = (found.region, found.key.clone());
            let Some(first) = self.due.get(&of) else { continue };
            if found.what != What::Torn && found.held >= Some(*first) {
                continue;
            }
            if regions[found.region].seen.at(first.stamp.origin) >= first.stamp.time {
                settled.push(Difference { on_its_way: false, ..found });
            } else {
                due.insert(of, *first);
                self.unsettled.push(Difference { on_its_way: true, ..found });
            }
        }
        self.due = due;
        settled
    }

    /// Returns the differences that are left when the waiting time ends.
    pub(super) fn into_unsettled(self) -> Vec<Difference> {
        self.unsettled
    }
}

#[cfg(test)]
#[path = "compare_tests.rs"]
mod tests;
