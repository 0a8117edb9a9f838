//! Repairs differences: copies the newest version of a key to the regions that lack it.
//!
//! The record is read again from the region that had it, so its present state is copied. The other region takes it as
//! from a link, together with what the holder has seen, and may still find it stale or refuse it. So a repair can do no
//! harm that the links could not do. It makes no new stamps, and can be interrupted and started again at any time,
//! while clients write.
//!
//! The greatest stamp may be that of an expiry for a value that another region has replaced or deleted. Then the copy
//! goes the other way.
//!
//! A region that lacks a collection or a counter is told to ask for it, and gets it over a link.
//!
//! A key counts as mended only if a second comparison finds no difference in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use node_store::{Kind, Seen};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{compare::Difference, look::Findings};
use crate::{
    cluster::output::{Output, Plan},
    region::{
        connection::AskError,
        contact::Region,
        limits::{ATTEMPT_PAUSE, COPY_WAIT_MAX},
        replies::Fetched,
    },
    terminal::{Line, Style, grouped},
};

/// Returns the plan of a repair.
pub(super) fn plan(findings: &Findings, regions: &[Region]) -> Plan {
    let mut counts: BTreeMap<(usize, &str), u64> = BTreeMap::new();
    for found in mendable(findings) {
        *counts.entry((found.region, found.what.word())).or_default() += 1;
    }
    let name = |region: usize| regions[region].identity.name.as_str();
    let mut lines: Vec<Line> = counts
        .iter()
        .map(|((region, word), count)| {
            let text = format!("Merge {} into {}: {word} there.", keys(*count), name(*region));
            Line::default().with(Style::Plain, text)
        })
        .collect();
    let left = findings.differences.len() as u64 - counts.values().sum::<u64>();
    if left > 0 {
        let text = format!("Leave {} that no merge can repair: the notes above say why.", keys(left));
        lines.push(Line::default().with(Style::Warn, text));
    }
    let merges =
        counts.iter().map(|((region, word), count)| json!({ "into": name(*region), "what": word, "keys": count }));
    Plan { lines, json: json!({ "merges": merges.collect::<Vec<_>>(), "left": left }) }
}

/// Returns whether any difference can be repaired.
pub(super) fn is_due(findings: &Findings) -> bool {
    mendable(findings).next().is_some()
}

fn mendable(findings: &Findings) -> impl Iterator<Item = &Difference> {
    findings.differences.iter().filter(|found| found.what.is_mendable())
}

fn keys(count: u64) -> String {
    if count == 1 { "1 key".to_owned() } else { format!("{} keys", grouped(count)) }
}

/// What became of a record that was sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Merged {
    Applied,
    /// The region has asked for a collection, and is waiting for it.
    Asked,
    /// It was not needed, or no longer exists.
    Stale,
    /// With the reason.
    Refused(String),
}

impl Merged {
    /// Says why a difference is left in spite of this.
    fn why_left(&self) -> String {
        match self {
            Self::Applied => "merged, but differs again: evicted?".to_owned(),
            Self::Asked => "asked for, but has not arrived yet".to_owned(),
            Self::Stale => "not merged: it holds what may be a later write".to_owned(),
            Self::Refused(reason) => format!("refused: {reason}"),
        }
    }
}

/// The outcome of a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Mended {
    /// How many records were applied, were stale, and were refused.
    applied: u64,
    stale: u64,
    refused: u64,
    /// The reason for the last refusal.
    reason: Option<String>,
    /// How many differences were merged, and are gone.
    keys: u64,
    /// How many differences the second comparison has found.
    left: u64,
}

impl Mended {
    /// Judges a repair by the comparison `after` it, and notes there why each difference is left.
    pub(super) fn judge(attempts: &[(&Difference, Merged)], after: &mut Findings) -> Self {
        let mut mended = Self { left: after.differences.len() as u64, ..Self::default() };
        let left: BTreeSet<_> = after.differences.iter().map(|found| (found.region, &found.key)).collect();
        // A comparison that was cut short has not looked at the later slots.
        let last = after.differences.last().map(|found| found.slot);
        let mut reasons = BTreeMap::new();
        for (found, merged) in attempts {
            match merged {
                Merged::Applied | Merged::Asked => mended.applied += 1,
                Merged::Stale => mended.stale += 1,
                Merged::Refused(reason) => (mended.refused, mended.reason) = (mended.refused + 1, Some(reason.clone())),
            }
            if left.contains(&(found.region, &found.key)) {
                reasons.insert((found.region, found.key.clone()), merged.why_left());
            } else if matches!(merged, Merged::Applied | Merged::Asked) && (!after.is_cut || Some(found.slot) <= last) {
                mended.keys += 1;
            }
        }
        after.reasons = reasons;
        mended
    }

    /// Describes the outcome for a person.
    pub(super) fn line(&self) -> Line {
        let (style, left) = match self.left {
            0 => (Style::Good, String::new()),
            left => (Style::Warn, format!(", {} left: the notes below say why", grouped(left))),
        };
        Line::default().with(style, format!("{} mended{left}.", keys(self.keys)))
    }

    /// Describes the outcome for a program.
    pub(super) fn json(&self) -> Value {
        let Self { applied, stale, refused, reason, keys, left } = self;
        json!({ "keys": keys, "left": left, "applied": applied, "stale": stale, "refused": refused, "reason": reason })
    }
}

/// Copies the records, and returns what became of each.
///
/// # Errors
/// The error of a region that cannot be reached, or of standard output. What was merged until then stays.
pub(super) async fn mend<'f>(
    findings: &'f Findings,
    regions: &mut [Region],
    output: &mut Output,
) -> anyhow::Result<Vec<(&'f Difference, Merged)>> {
    let (mut attempts, of) = (Vec::new(), mendable(findings).count());
    for found in mendable(findings) {
        output.progress("keys tried", attempts.len(), of)?;
        let merged = match copy(found, regions).await {
            Err(AskError::Refused { reason, .. }) if reason.starts_with("WRONGTYPE ") => ask(found, regions).await?,
            merged => merged?,
        };
        attempts.push((found, merged));
    }
    let mut since = Instant::now();
    for (found, merged) in attempts.iter_mut().filter(|(_, merged)| *merged == Merged::Asked) {
        while *merged == Merged::Asked && since.elapsed() < COPY_WAIT_MAX {
            match ask(found, regions).await? {
                Merged::Asked => sleep(ATTEMPT_PAUSE).await,
                _ => (*merged, since) = (Merged::Applied, Instant::now()),
            }
        }
    }
    output.progress("keys tried", of, of)?;
    Ok(attempts)
}

/// Lets a region ask the holder of a collection for it.
async fn ask(found: &Difference, regions: &mut [Region]) -> Result<Merged, AskError> {
    let (stamp, holder) = (found.newest.stamp, regions[found.newest_at].identity.id);
    let words = [stamp.to_string(), "COLLECTION".to_owned(), holder.to_string()].map(String::into_bytes).into();
    merge(&mut regions[found.region], &found.key, &Fetched { words, stamp, life: stamp, kind: Kind::Value }, None).await
}

async fn copy(found: &Difference, regions: &mut [Region]) -> Result<Merged, AskError> {
    let Some(newest) = regions[found.newest_at].fetch(&found.key).await? else { return Ok(Merged::Stale) };
    if newest.is_counter() {
        return ask(found, regions).await;
    }
    if found.held.is_some_and(|held| held.stamp > newest.life)
        && let Some(held) = regions[found.region].fetch(&found.key).await?
        && has_ended(&held, &newest)
    {
        let mut best = Merged::Stale;
        for region in regions {
            best = match merge(region, &found.key, &held, None).await? {
                merged if best != Merged::Applied && merged != Merged::Stale => merged,
                _ => best,
            };
        }
        return Ok(best);
    }
    // After a failover the holder may have less than it had seen.
    let seen = (newest.kind == Kind::Value && newest.stamp >= found.newest.stamp).then_some(&found.seen);
    merge(&mut regions[found.region], &found.key, &newest, seen).await
}

/// Returns whether a record is a later write than a value. One with the same bytes may be that value itself: a region
/// of 0.1.0 gets it again with the stamp of each expiry.
fn has_ended(record: &Fetched, value: &Fetched) -> bool {
    record.life > value.life && record.kind != Kind::Evicted && record.value() != value.value()
}

async fn merge(region: &mut Region, key: &[u8], record: &Fetched, seen: Option<&Seen>) -> Result<Merged, AskError> {
    let is_too_old = |answer: &Result<_, _>| matches!(answer, Err(AskError::Refused { reason, .. }) if reason.contains("syntax error"));
    let mut answer = region.merge(key, record, seen).await;
    let is_older = is_too_old(&answer);
    if is_older && seen.is_some() {
        answer = region.merge(key, record, None).await;
    }
    match answer {
        Ok(outcome) if outcome == "APPLIED" => Ok(Merged::Applied),
        Ok(outcome) if outcome == "ASKED" => Ok(Merged::Asked),
        _ if is_older && (answer.is_ok() || is_too_old(&answer)) => {
            Ok(Merged::Refused("its version cannot mend this; upgrade it".to_owned()))
        }
        Ok(outcome) if outcome == "STALE" => Ok(Merged::Stale),
        Ok(_) => Ok(Merged::Refused("flushed there, or perhaps deleted".to_owned())),
        Err(AskError::Refused { reason, .. }) => Ok(Merged::Refused(reason)),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use clock::Stamp;
    use node_protocol::slot::Slot;
    use node_store::{Kind, Seen, Version};

    use super::{super::compare::What, Difference, Findings, Mended, Merged};

    #[test]
    fn only_keys_that_were_merged_and_compared_again_count_as_mended() {
        let [gone, again, stale, last, beyond] = [1, 2, 3, 4, 5].map(difference);
        let attempts = [(&gone, true), (&again, true), (&stale, false), (&beyond, true)];
        let attempts =
            attempts.map(|(found, is_applied)| (found, if is_applied { Merged::Applied } else { Merged::Stale }));
        for (is_cut, keys) in [(false, 2), (true, 1)] {
            let mut after = Findings { differences: vec![again.clone(), last.clone()], is_cut, ..Findings::default() };
            let mended = Mended::judge(&attempts, &mut after);
            assert_eq!((mended.keys, mended.left, mended.applied), (keys, 2, 3));
            assert!(after.note(&again).contains("differs again") && after.note(&last) == "never arrived");
        }
    }

    fn difference(slot: u8) -> Difference {
        Difference {
            slot: Slot::new(slot.into()).unwrap(),
            key: vec![slot],
            region: 1,
            what: What::Missing,
            held: None,
            newest: Version { stamp: Stamp::ZERO, kind: Kind::Value },
            newest_at: 0,
            seen: Seen::new(),
            on_its_way: false,
        }
    }
}
