//! Passes over all keys of a server or a cluster. A key that exists all the time is listed at least once.
//!
//! A cursor of SCAN belongs to one process, and misses keys that move to a node which it has passed. So a cluster is
//! listed slot by slot. Before and after each slot the node is asked for a key of it, and redirects unless it has the
//! whole slot. Where a cluster refuses that, the pass uses SCAN, and fails if a slot has moved.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::LazyLock,
};

use anyhow::{Context as _, Result, bail, ensure};
use node_protocol::{
    resp::Value,
    slot::{SLOTS, Slot},
};

use super::{
    backlog::Key,
    limits::{BATCH_KEYS, BATCH_SLOTS_MAX, COUNTS_MAX},
    servers::{Request, Servers, accepted, bulk},
};

/// How far a pass has come.
pub(crate) struct Listing {
    /// A database, and what is left of it. The last one is next.
    parts: Vec<(u64, Part)>,
    /// What lists a slot.
    command: Lister,
    /// Keys that are listed, and not returned yet.
    found: Vec<Key>,
    /// The owners of the slots, if they must not change.
    owners: Option<Vec<(u16, String)>>,
    /// The number of keys when the pass began.
    pub(crate) total: u64,
}

type Lister = [&'static [u8]; 2];

const KEYS: Lister = [b"CLUSTER", b"GETKEYSINSLOT"];

enum Part {
    /// A slot of a primary, and the cursor there.
    Cursor(u16, Vec<u8>),
    /// Slots, and how many of them are listed at once.
    Slots(Range<u16>, usize),
}

/// For each database: the number of its keys, and of those without an expiry.
#[derive(Default)]
pub(crate) struct Counts(BTreeMap<u64, (u64, u64)>);

impl Listing {
    /// Begins a pass.
    pub(crate) async fn begin(servers: &mut Servers) -> Result<Self> {
        let counts = count(servers).await?;
        let is_allowed = |replies: Vec<Vec<Value>>| !replies.iter().flatten().any(|it| matches!(it, Value::Error(_)));
        let by_slot = servers.is_cluster && is_allowed(servers.ask(&[slot_request(KEYS, 0, 0, b"0")]).await?);
        let mut parts = Vec::new();
        for (database, (keys, _)) in &counts.0 {
            if by_slot {
                parts.push((*database, Part::all_slots(*keys)));
            } else {
                parts.extend(servers.shards().into_iter().map(|slot| (*database, Part::Cursor(slot, b"0".into()))));
            }
        }
        let owners = (servers.is_cluster && !by_slot).then(|| servers.owners());
        Ok(Self { parts, command: KEYS, found: Vec::new(), owners, total: counts.total() })
    }

    /// Begins a pass over some databases of a region that also has the fills which only CACHE GET sees.
    pub(crate) async fn with_fills(servers: &mut Servers, databases: BTreeSet<u64>) -> Result<Self> {
        let counts = count(servers).await?;
        let part = |database| (database, Part::all_slots(counts.0.get(&database).map_or(0, |(keys, _)| *keys)));
        let parts = databases.into_iter().map(part).collect();
        Ok(Self { parts, command: [b"CACHE", b"KEYS"], found: Vec::new(), owners: None, total: counts.total() })
    }

    /// Returns the next keys, which may be none; `None` at the end.
    pub(crate) async fn next(&mut self, servers: &mut Servers) -> Result<Option<Vec<Key>>> {
        if self.found.is_empty() {
            let Some((database, part)) = self.parts.pop() else { return self.end(servers).await.map(|()| None) };
            let (names, rest) = match part {
                Part::Cursor(slot, cursor) => scan(servers, slot, database, &cursor).await?,
                Part::Slots(slots, width) => list(servers, self.command, slots, width, database).await?,
            };
            self.parts.extend(rest.map(|rest| (database, rest)));
            self.found.extend(names.into_iter().filter_map(bulk).map(|name| Key { database, name }));
        }
        Ok(Some(self.found.split_off(self.found.len().saturating_sub(BATCH_KEYS))))
    }

    async fn end(&self, servers: &mut Servers) -> Result<()> {
        let Some(owners) = &self.owners else { return Ok(()) };
        servers.refresh().await;
        ensure!(
            *owners == servers.owners(),
            "slots of {} have moved while its keys were listed; allow CLUSTER GETKEYSINSLOT and EXISTS, or try again",
            servers.seed
        );
        Ok(())
    }
}

impl Part {
    fn all_slots(keys: u64) -> Self {
        Self::Slots(0..SLOTS, (BATCH_KEYS as u64 * u64::from(SLOTS) / keys.max(1)).clamp(1, BATCH_SLOTS_MAX) as usize)
    }
}

impl Counts {
    pub(crate) fn total(&self) -> u64 {
        self.0.values().map(|(keys, _)| keys).sum()
    }

    /// Returns the number of keys without an expiry.
    pub(crate) fn lasting(&self) -> u64 {
        self.0.values().map(|(_, lasting)| lasting).sum()
    }
}

/// Counts the keys of each database.
pub(crate) async fn count(servers: &mut Servers) -> Result<Counts> {
    let mut greatest = Counts::default();
    for _ in 0..COUNTS_MAX {
        let (owners, mut counts) = (servers.owners(), Counts::default());
        for slot in servers.shards() {
            for (database, keys, expiring) in servers.info(slot, &["keyspace"]).await?.lines().filter_map(keyspace) {
                let count = counts.0.entry(database).or_default();
                *count = (count.0 + keys, count.1 + keys.saturating_sub(expiring));
            }
        }
        if servers.is_cluster {
            servers.refresh().await;
        }
        if owners == servers.owners() {
            return Ok(counts);
        }
        for (database, count) in counts.0 {
            greatest.0.entry(database).and_modify(|known| *known = count.max(*known)).or_insert(count);
        }
    }
    Ok(greatest)
}

/// Reads the numbers in `db0:keys=7,expires=1`.
fn keyspace(line: &str) -> Option<(u64, u64, u64)> {
    let (database, fields) = line.strip_prefix("db")?.split_once(':')?;
    let number = |name| fields.split(',').find_map(|field| field.strip_prefix(name)?.parse().ok());
    Some((database.parse().ok()?, number("keys=")?, number("expires=").unwrap_or(0)))
}

async fn scan(servers: &mut Servers, slot: u16, database: u64, cursor: &[u8]) -> Result<(Vec<Value>, Option<Part>)> {
    let (count, breaks) = (BATCH_KEYS.to_string(), servers.breaks);
    let reply =
        servers.ask_one(Request::at(slot, database).and(&[b"SCAN", cursor, b"COUNT", count.as_bytes()])).await?;
    if servers.breaks != breaks && cursor != b"0" {
        return Ok((Vec::new(), Some(Part::Cursor(slot, b"0".into()))));
    }
    let Value::Array(parts) = accepted(reply).with_context(|| format!("{} refuses SCAN", servers.seed))? else {
        bail!("cannot read the reply to SCAN");
    };
    let Ok([Value::Bulk(cursor), Value::Array(names)]) = <[_; 2]>::try_from(parts) else {
        bail!("cannot read the reply to SCAN");
    };
    Ok((names, (cursor != b"0").then_some(Part::Cursor(slot, cursor))))
}

async fn list(
    servers: &mut Servers,
    command: Lister,
    mut slots: Range<u16>,
    width: usize,
    database: u64,
) -> Result<(Vec<Value>, Option<Part>)> {
    let requests: Vec<_> =
        slots.by_ref().take(width).map(|slot| slot_request(command, slot, database, b"2147483647")).collect();
    let mut names = Vec::new();
    for reply in servers.ask(&requests).await?.into_iter().flatten() {
        if let Value::Array(listed) = accepted(reply).with_context(|| format!("{} lists no keys", servers.seed))? {
            names.extend(listed);
        }
    }
    Ok((names, (!slots.is_empty()).then_some(Part::Slots(slots, width))))
}

fn slot_request([family, name]: Lister, slot: u16, database: u64, count: &[u8]) -> Request {
    let key = format!("{{{}}}:meridian-listing", TAGS[usize::from(slot)]);
    let (probe, number) = ([&b"EXISTS"[..], key.as_bytes()], slot.to_string());
    Request::at(slot, database).and(&probe).and(&[family, name, number.as_bytes(), count]).and(&probe)
}

/// For each slot, a number whose digits are a key of it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let (mut tags, mut missing) = (vec![0; usize::from(SLOTS)], SLOTS);
    let mut numbers = 1_u32..;
    while let Some(number) = numbers.next().filter(|_| missing > 0) {
        let tag = &mut tags[usize::from(Slot::of(number.to_string().as_bytes()).number())];
        missing -= u16::from(std::mem::replace(tag, number) == 0);
    }
    tags
});
