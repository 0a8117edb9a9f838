//! Compares all keys of a source and a target by value and expiry while the source is written to, and repairs the target.
//!
//! A key may differ only because a change is on its way. So it is looked at again between two moments at which the target
//! has caught up, and counts only if it did not change between them.

use std::{collections::HashSet, time::Duration};

use anyhow::{Result, bail};
use node_protocol::resp::Value as Reply;
use operator::terminal::grouped;
use rdb::{Dialect, Value, payload};

use super::{
    backlog::{Key, State},
    follow::Follower,
    keys::{fetch, now_ms},
    limits::{BATCH_KEYS, COMPARISONS_MAX, EXPIRY_TOLERANCE_MS, SUSPECTS_MAX, VALUE_BYTES_MAX},
    listing::Listing,
    report::say,
    servers::Request,
};

/// Compares until nothing differs. Only that shows that no key was evicted, and no event lost, behind a proxy port.
pub(crate) async fn until_equal(follower: &mut Follower) -> Result<()> {
    for _ in 0..COMPARISONS_MAX {
        if compare(follower).await? == 0 {
            return Ok(());
        }
    }
    bail!("keys still differ after {COMPARISONS_MAX} comparisons; if the target evicts, raise its maxmemory")
}

/// Compares, repairs, and returns how many keys have differed. One that still differs is reported as not copied.
pub(crate) async fn compare(follower: &mut Follower) -> Result<u64> {
    let (mut suspects, mut compared, mut repaired) = (Vec::new(), 0, 0);
    let mut listing = Listing::begin(&mut follower.source).await?;
    while let Some(keys) = listing.next(&mut follower.source).await? {
        compared += keys.len() as u64;
        suspects.extend(differing(follower, keys).await?);
        repaired += repair(follower, &mut suspects, SUSPECTS_MAX).await?;
        follower.show_progress(&format!("compared {} of about {} keys", grouped(compared), grouped(listing.total)));
    }
    let mut listing = Listing::begin(&mut follower.target.servers).await?;
    while let Some(keys) = listing.next(&mut follower.target.servers).await? {
        let requests: Vec<_> = keys.iter().map(|key| Request::on(key).and(&[b"EXISTS", &key.name])).collect();
        let replies = follower.source.ask(&requests).await?;
        suspects.extend(keys.into_iter().zip(replies).filter(|(_, it)| *it != [Reply::Integer(1)]).map(|(key, _)| key));
        repaired += repair(follower, &mut suspects, SUSPECTS_MAX).await?;
        follower.show_progress("looking for keys that only the target has");
    }
    repaired += repair(follower, &mut suspects, 1).await?;
    say(&format!("compared {} keys: {} differed and were repaired", grouped(compared), grouped(repaired)));
    Ok(repaired)
}

/// Applies the waiting changes. If there are at least `least` suspects, copies those that really differ, and returns how
/// many they are. Streams with groups do not count, since they change without events.
async fn repair(follower: &mut Follower, suspects: &mut Vec<Key>, least: usize) -> Result<u64> {
    if suspects.len() < least {
        return follower.step(Duration::ZERO).await.map(|()| 0);
    }
    let wrong = confirm(follower, std::mem::take(suspects)).await?;
    let count = wrong.iter().filter(|key| !follower.streams.contains(key)).count() as u64;
    if !wrong.is_empty() {
        wrong.iter().for_each(|key| follower.backlog.note_change(key.clone()));
        for key in confirm(follower, wrong).await? {
            if !follower.streams.contains(&key) {
                follower.target.report.note_missed(&key, "the value still differs after a second copy");
            }
        }
    }
    Ok(count)
}

/// Returns the keys that differ although no change of them is on its way.
async fn confirm(follower: &mut Follower, suspects: Vec<Key>) -> Result<Vec<Key>> {
    follower.backlog.changed = Some(HashSet::new());
    follower.catch_up().await?;
    let mut wrong = Vec::new();
    for keys in suspects.chunks(BATCH_KEYS) {
        wrong.extend(differing(follower, keys.to_vec()).await?);
    }
    follower.catch_up().await?;
    let changed = follower.backlog.changed.take().unwrap_or_default();
    // After a gap, any key may have changed. Another comparison follows then.
    wrong.retain(|key| !changed.contains(key) && !follower.backlog.has_gap);
    Ok(wrong)
}

async fn differing(follower: &mut Follower, mut keys: Vec<Key>) -> Result<Vec<Key>> {
    let Follower { source, target, .. } = follower;
    keys.retain(|key| !target.report.is_missed(key));
    let tolerance_ms = if source.has_exact_expiries { 0 } else { EXPIRY_TOLERANCE_MS };
    let (ours, theirs) = tokio::try_join!(fetch(source, keys.clone(), false), fetch(&mut target.servers, keys, false))?;
    let (dialect, now_ms) = (target.dialect, now_ms());
    let is_equal = |one: &State, other: &State| {
        let has_same_expiry = match (one.expiry_ms, other.expiry_ms) {
            (Some(one), Some(other)) => one.abs_diff(other) <= tolerance_ms,
            (one, other) => one == other,
        };
        let essence = |state: &State| essence(&state.payload, dialect, now_ms);
        has_same_expiry && (one.payload == other.payload || essence(one).is_some_and(|it| Some(it) == essence(other)))
    };
    // Each side removes an expired key at a moment of its own.
    let is_gone = |state: &Option<State>| state.as_ref().is_none_or(|it| it.expiry_ms.is_some_and(|ms| ms <= now_ms));
    let differs = |one: &Option<State>, other: &Option<State>| match (one, other) {
        _ if is_gone(one) && is_gone(other) => false,
        (Some(one), Some(other)) => !is_equal(one, other),
        _ => true,
    };
    Ok(ours.into_iter().zip(theirs).filter(|((_, one), (_, other))| differs(one, other)).map(|(it, _)| it.0).collect())
}

/// Returns bytes that are the same for equal values, whichever server has written them.
fn essence(dumped: &[u8], dialect: Dialect, now_ms: u64) -> Option<Vec<u8>> {
    let mut value = payload::restore(dumped, VALUE_BYTES_MAX).ok()?;
    value.sort();
    match &mut value {
        Value::Hash(fields) => fields.retain(|field| field.expiry_ms.is_none_or(|ms| ms > now_ms)),
        Value::SortedSet(members) => members.iter_mut().for_each(|(_, score)| *score += 0.0),
        // A server does not tell its replicas when a consumer was seen, and estimates what a group has read.
        Value::Stream(stream) => stream.groups.iter_mut().for_each(|group| {
            group.read = None;
            group.consumers.iter_mut().for_each(|consumer| consumer.seen_ms = 0);
        }),
        _ => {}
    }
    payload::dump(&value, dialect)
}
