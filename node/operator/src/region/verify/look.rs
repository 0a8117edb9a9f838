//! Finds what differs: from long runs of slots down to single keys, and then again until nothing is merely on its way.
//!
//! ```text
//! digests of runs of slots       all of them, once; most agree and need no further requests
//! digests of single slots        where a run differs; repeated a few times, so that writes on their way can arrive
//! digests of buckets             only for large slots
//! rows                           for what is left: which keys differ, and in what way (compare.rs)
//! rows again                     until each key has arrived, or will not arrive, or the waiting time ends
//! ```
//! All regions are asked the same at the same time, as of one instant that lies somewhat ahead of all their clocks
//! ([`AHEAD`]). They serve their clients meanwhile.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use node_protocol::slot::{SLOTS, Slot, SlotRange};
use node_store::{Digest, Sections, bucket_of, limits::DIGEST_BUCKETS_MAX};
use tokio::time::{Duration, Instant, sleep};

use super::compare::{Difference, Pending};
use crate::{
    cluster::output::Output,
    region::{
        connection::AskError,
        contact::{Region, now},
        limits::{AHEAD, BUCKET_KEYS, CHUNK_SLOTS, DIFFERENCES_MAX, LOOK_PAUSE, LOOKS, SPAN},
        replies::SlotRows,
    },
};

/// The result of a comparison.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    /// How many of the compared keys each region holds.
    pub(super) keys: Vec<u64>,
    pub(super) differences: Vec<Difference>,
    /// Whether there were more differences than are kept.
    pub(super) is_cut: bool,
    /// Why a repair has left differences, by region and key.
    pub(super) reasons: BTreeMap<(usize, Vec<u8>), String>,
}

impl Findings {
    /// Returns whether nothing differs.
    pub(super) fn agree(&self) -> bool {
        self.differences.is_empty()
    }

    /// Returns what explains a difference.
    pub(super) fn note(&self, found: &Difference) -> &str {
        match self.reasons.get(&(found.region, found.key.clone())) {
            Some(reason) => reason,
            None if found.on_its_way => "perhaps on its way",
            None => found.what.note(),
        }
    }

    /// Returns the number of slots in which something differs.
    pub(super) fn slots(&self) -> usize {
        let mut slots: Vec<_> = self.differences.iter().map(|found| found.slot).collect();
        slots.dedup();
        slots.len()
    }
}

/// Slots that differ, with the number of their keys in the region that holds most.
type Suspects = BTreeMap<Slot, u32>;

/// A slot whose keys are being judged.
struct Case {
    pending: Pending,
    buckets: u16,
}

/// Compares regions: see the module documentation.
pub(super) struct RegionComparison<'r> {
    pub(super) regions: &'r mut [Region],
    /// How long to wait for writes that are on their way.
    pub(super) patience: Duration,
}

impl RegionComparison<'_> {
    /// Compares all slots.
    ///
    /// # Errors
    /// The error of a region that cannot be reached, or of standard output.
    pub(super) async fn look(&mut self, output: &mut Output) -> anyhow::Result<Findings> {
        let mut findings = Findings { keys: vec![0; self.regions.len()], ..Findings::default() };
        let mut suspects = Suspects::new();
        for first in (0..SLOTS).step_by(usize::from(CHUNK_SLOTS)) {
            let end = (first + CHUNK_SLOTS).min(SLOTS);
            let chunk = SlotRange::new(first..end).expect("chunks lie within the slots");
            let digests = self.digests(&chunk, Sections::Slots(SPAN)).await?;
            for (keys, digests) in findings.keys.iter_mut().zip(&digests) {
                *keys += digests.iter().map(|digest| u64::from(digest.count())).sum::<u64>();
            }
            let runs = differing(&digests).map(|(run, _)| first + run as u16 * SPAN);
            if let Some(slots) = covering_range(runs.map(|run| (run, (run + SPAN).min(end)))) {
                suspects.extend(self.suspects(&slots).await?);
            }
            output.progress("slots compared", end.into(), SLOTS.into())?;
        }
        for _ in 1..LOOKS {
            if !suspects.is_empty() {
                sleep(LOOK_PAUSE).await;
                suspects = self.look_again(suspects).await?;
            }
        }
        self.judge(suspects, &mut findings).await?;
        findings
            .differences
            .sort_by(|one, other| (one.slot, &one.key, one.region).cmp(&(other.slot, &other.key, other.region)));
        Ok(findings)
    }

    /// Returns those of some slots that differ.
    async fn suspects(&mut self, slots: &SlotRange) -> Result<Suspects, AskError> {
        let digests = self.digests(slots, Sections::Slots(1)).await?;
        let at = |index: usize| slots.at(index).expect("there is a digest for each slot");
        Ok(differing(&digests).map(|(index, keys)| (at(index), keys)).collect())
    }

    /// Returns those of the slots that still differ.
    async fn look_again(&mut self, suspects: Suspects) -> Result<Suspects, AskError> {
        let mut left = Suspects::new();
        let numbers: Vec<u16> = suspects.keys().map(|slot| slot.number()).collect();
        for chunk in numbers.chunk_by(|one, other| one / CHUNK_SLOTS == other / CHUNK_SLOTS) {
            let Some(slots) = covering_range(chunk.iter().map(|slot| (*slot, slot + 1))) else { continue };
            left.extend(self.suspects(&slots).await?.into_iter().filter(|(slot, _)| suspects.contains_key(slot)));
        }
        Ok(left)
    }

    /// Finds the keys that differ in these slots, and waits for writes that are on their way.
    async fn judge(&mut self, suspects: Suspects, findings: &mut Findings) -> Result<(), AskError> {
        let (mut cases, mut keys) = (Vec::new(), 0);
        for (slot, count) in suspects {
            let case = self.open(slot, count).await?;
            keys += case.pending.keys().count();
            cases.push(case);
            if keys > DIFFERENCES_MAX {
                findings.is_cut = true;
                break;
            }
        }
        let deadline = Instant::now() + self.patience;
        loop {
            for case in &mut cases {
                let mut wanted: Vec<u16> = case.pending.keys().map(|key| bucket_of(key, case.buckets)).collect();
                wanted.sort_unstable();
                wanted.dedup();
                if !wanted.is_empty() {
                    let (rows, at_ms) = self.rows(case.pending.slot(), case.buckets, &wanted).await?;
                    findings.differences.extend(case.pending.judge(&rows, at_ms));
                }
            }
            cases.retain(|case| !case.pending.is_done());
            if cases.is_empty() || Instant::now() >= deadline {
                break;
            }
            sleep(LOOK_PAUSE).await;
        }
        findings.differences.extend(cases.into_iter().flat_map(|case| case.pending.into_unsettled()));
        Ok(())
    }

    /// Takes a first look at the keys of a slot.
    async fn open(&mut self, slot: Slot, keys: u32) -> Result<Case, AskError> {
        let buckets = (keys / BUCKET_KEYS).clamp(1, DIGEST_BUCKETS_MAX.into()) as u16;
        let wanted: Vec<u16> = if buckets == 1 {
            vec![0]
        } else {
            let digests = self.digests(&SlotRange { first: slot, last: slot }, Sections::Buckets(buckets)).await?;
            differing(&digests).map(|(bucket, _)| bucket as u16).collect()
        };
        let (rows, at_ms) = self.rows(slot, buckets, &wanted).await?;
        Ok(Case { pending: Pending::new(slot, &rows, at_ms), buckets })
    }

    async fn digests(&mut self, slots: &SlotRange, sections: Sections) -> Result<Vec<Vec<Digest>>, AskError> {
        let at_ms = self.at_ms();
        try_join_all(self.regions.iter_mut().map(|region| region.digests(slots, sections, at_ms))).await
    }

    /// Returns the rows of all regions, and the instant as of which to compare them.
    async fn rows(&mut self, slot: Slot, buckets: u16, wanted: &[u16]) -> Result<(Vec<SlotRows>, u64), AskError> {
        if wanted.is_empty() {
            // No bucket differs any more.
            return Ok((Vec::new(), 0));
        }
        let at_ms = self.at_ms();
        let rows = try_join_all(self.regions.iter_mut().map(|region| region.rows(slot, buckets, wanted))).await?;
        Ok((rows, at_ms))
    }

    fn at_ms(&self) -> u64 {
        let ahead = self.regions.iter().map(Region::ahead).max().unwrap_or_default();
        (now() + ahead + AHEAD).as_millis() as u64
    }
}

/// Returns the sections in which regions differ, with the number of keys in the region that holds most.
fn differing(digests: &[Vec<Digest>]) -> impl Iterator<Item = (usize, u32)> {
    let sections = digests.first().map_or(0, Vec::len);
    (0..sections).filter(|section| digests.iter().any(|region| region[*section] != digests[0][*section])).map(
        |section| {
            let keys = digests.iter().map(|region| region[section].count()).max();
            (section, keys.unwrap_or_default())
        },
    )
}

/// Returns the slots from the first to the last of several runs. A run is its first slot and the one after its last.
/// Returns `None` if there are no runs.
fn covering_range(runs: impl Iterator<Item = (u16, u16)>) -> Option<SlotRange> {
    let (first, end) = runs.reduce(|(first, _), (_, end)| (first, end))?;
    SlotRange::new(first..end)
}

#[cfg(test)]
mod tests {
    use node_store::{Digest, Record, State};

    use super::{covering_range, differing};

    #[test]
    fn sections_differ_if_regions_have_different_digests() {
        let record = |key| Record { key, stamp: clock::Stamp::ZERO, state: State::Value { bytes: b"v", expiry: None } };
        let [one, other] = [&b"1"[..], b"2"].map(|key| Digest::of(&record(key), 0));
        let none = Digest::default();
        let regions = [vec![none, one, one, none], vec![none, one, other, none], vec![none, one, one, one]];
        assert_eq!(differing(&regions).collect::<Vec<_>>(), [(2, 1), (3, 1)]);
        assert_eq!(differing(&[]).count(), 0);
    }

    #[test]
    fn a_hull_reaches_from_the_first_slot_to_the_last() {
        assert_eq!(covering_range([].into_iter()), None);
        let covering_range = covering_range([(16, 32), (64, 80)].into_iter()).unwrap();
        assert_eq!((covering_range.first.number(), covering_range.last.number()), (16, 79));
    }
}
