//! One region, as a client that compares regions sees it: its map, and requests to the primary of a slot.
//!
//! Any node leads to its region. The region is then asked as a client of Redis Cluster would: CLUSTER SLOTS first, then
//! each primary about its slots. Meanwhile slots may move and primaries may fail over. Then an answer is a redirection,
//! or there is none, and the whole request starts again with a new map, a bounded number of times ([`ATTEMPTS_MAX`]).
//! This holds for requests of several steps too: a sum that combined the answers of two maps would count moved slots
//! twice.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use clock::Stamp;
use config::PeerAddress;
use futures_util::future::join_all;
use node_protocol::{
    resp::Value,
    slot::{Slot, SlotRange},
};
use node_store::{Digest, Sections, Seen};
use tokio::time::sleep;

use super::{
    connection::{AskError, Connection, Dialler},
    limits::{ATTEMPT_PAUSE, ATTEMPTS_MAX},
    replies::{self, Fetched, SlotRows, list, text},
};
use crate::{UsageError, ports};

/// The region that a node says it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) name: String,
    pub(super) id: u8,
}

/// A region: see the module documentation.
pub(super) struct Region {
    pub(super) identity: Identity,
    dialler: Dialler,
    /// The nodes that can be asked for the map.
    known: Vec<String>,
    /// The owner of each run of slots, in the order of slots.
    owners: Vec<(SlotRange, String)>,
    connections: BTreeMap<String, Connection>,
    /// How far its clock is ahead of this machine's.
    ahead: Duration,
}

impl Region {
    /// Asks a node for its region and its time.
    ///
    /// # Errors
    /// [`AskError`]
    pub(super) async fn meet(dialler: &Dialler, address: &str) -> Result<Self, AskError> {
        let mut connection = dialler.dial(address).await?;
        let misfit = || AskError::UnexpectedAnswer(address.to_owned());
        let status = replies::status(&connection.ask(&[b"REGION", b"STATUS"]).await?).ok_or_else(misfit)?;
        let (name, id) = (status["region"]["name"].as_str(), status["region"]["id"].as_u64());
        let id = id.and_then(|id| u8::try_from(id).ok()).ok_or_else(misfit)?;
        let identity = Identity { name: name.ok_or_else(misfit)?.to_owned(), id };
        let time = connection.ask(&[b"TIME"]).await?;
        let theirs = replies::time(&time).ok_or_else(misfit)?;
        Ok(Self {
            identity,
            dialler: dialler.clone(),
            known: vec![address.to_owned()],
            owners: Vec::new(),
            connections: BTreeMap::from([(address.to_owned(), connection)]),
            ahead: theirs.saturating_sub(now()),
        })
    }

    /// Adds another node of the same region.
    pub(super) fn join(&mut self, other: Self) {
        self.known.extend(other.known);
        self.connections.extend(other.connections);
        self.ahead = self.ahead.max(other.ahead);
    }

    /// Returns a node that has answered.
    pub(super) fn any_node(&self) -> String {
        self.known[0].clone()
    }

    /// Returns its primaries: the nodes that own slots.
    pub(super) fn primaries(&self) -> Vec<String> {
        let mut primaries: Vec<_> = self.owners.iter().map(|(_, address)| address.clone()).collect();
        primaries.sort_unstable();
        primaries.dedup();
        primaries
    }

    /// Returns a node's answer to REGION STATUS.
    ///
    /// # Errors
    /// [`AskError`]
    pub(super) async fn status(&mut self, address: &str) -> Result<serde_json::Value, AskError> {
        let reply = self.ask(address, &[b"REGION", b"STATUS"]).await?;
        replies::status(&reply).ok_or_else(|| AskError::UnexpectedAnswer(address.to_owned()))
    }

    /// Returns how far its clock is ahead of this machine's.
    pub(super) const fn ahead(&self) -> Duration {
        self.ahead
    }

    /// Returns digests of what the region holds in these slots as of `at_ms`, in milliseconds since 1970: one for each
    /// section.
    ///
    /// # Errors
    /// [`AskError`]
    pub(super) async fn digests(
        &mut self,
        slots: &SlotRange,
        sections: Sections,
        at_ms: u64,
    ) -> Result<Vec<Digest>, AskError> {
        self.with_retries(async |region: &mut Self| region.digests_once(slots, sections, at_ms).await).await
    }

    async fn digests_once(
        &mut self,
        slots: &SlotRange,
        sections: Sections,
        at_ms: u64,
    ) -> Result<Vec<Digest>, AskError> {
        let mut sums = vec![Digest::default(); sections.count(slots)];
        let mut rest = Some(slots.clone());
        while let Some(left) = rest {
            let (mine, address) = self.owner(left.first)?;
            let last = mine.last.min(left.last);
            // The position of the node's first section among all requested sections.
            let offset = match sections {
                Sections::Slots(_) => sections.count(&SlotRange { first: slots.first, last: left.first }) - 1,
                Sections::Buckets(_) => 0,
            };
            let (word, number) = match sections {
                Sections::Slots(span) => ("SPAN", span),
                Sections::Buckets(buckets) => ("BUCKETS", buckets),
            };
            let ends = [left.first, last].map(|slot| slot.to_string());
            let (at, number, mut cursor) = (at_ms.to_string(), number.to_string(), "0".to_owned());
            loop {
                let words = ["REGION", "DIGEST", &ends[0], &ends[1], &at, &cursor, word, &number];
                let reply = self.ask(&address, &words.map(str::as_bytes)).await?;
                let misfit = || AskError::UnexpectedAnswer(address.clone());
                let portion = replies::portion(&reply).ok_or_else(misfit)?;
                let sums = sums.get_mut(offset + portion.first..).ok_or_else(misfit)?;
                sums.iter_mut().zip(portion.digests).for_each(|(sum, digest)| sum.add(digest));
                cursor = portion.cursor;
                if cursor == "0" {
                    break;
                }
            }
            let next = last.number() + 1;
            rest = SlotRange::new(next..slots.last.number() + 1);
        }
        Ok(sums)
    }

    /// Returns what the region knows about the keys in some buckets of a slot.
    ///
    /// # Errors
    /// [`AskError`]
    pub(super) async fn rows(&mut self, slot: Slot, buckets: u16, wanted: &[u16]) -> Result<SlotRows, AskError> {
        self.with_retries(async |region: &mut Self| region.rows_once(slot, buckets, wanted).await).await
    }

    async fn rows_once(&mut self, slot: Slot, buckets: u16, wanted: &[u16]) -> Result<SlotRows, AskError> {
        let (_, address) = self.owner(slot)?;
        let mut all: Option<SlotRows> = None;
        let mut cursor = "0".to_owned();
        loop {
            let mut words = vec!["REGION".to_owned(), "ROWS".to_owned(), slot.to_string(), cursor, buckets.to_string()];
            words.extend(wanted.iter().map(u16::to_string));
            let words: Vec<_> = words.iter().map(String::as_bytes).collect();
            let reply = self.ask(&address, &words).await?;
            let (next, page) =
                replies::page(&reply, self.identity.id).ok_or_else(|| AskError::UnexpectedAnswer(address.clone()))?;
            let rows = match all.take() {
                None => page,
                // `seen` of the first page holds for all pages, and the floor of the last page is the highest.
                Some(rows) => {
                    SlotRows { rows: rows.rows.into_iter().chain(page.rows).collect(), floor: page.floor, ..rows }
                }
            };
            if next == "0" {
                return Ok(rows);
            }
            (cursor, all) = (next, Some(rows));
        }
    }

    /// Returns the record of a key; `None` if there is none.
    ///
    /// # Errors
    /// [`AskError`]
    pub(super) async fn fetch(&mut self, key: &[u8]) -> Result<Option<Fetched>, AskError> {
        let words: [&[u8]; 3] = [b"REGION", b"FETCH", key];
        let reply = self.ask_owner(Slot::of(key), &words).await?;
        let misfit = || AskError::UnexpectedAnswer(self.known[0].clone());
        list(&reply).map(|words| replies::fetched(words).ok_or_else(misfit)).transpose()
    }

    /// Merges a record, perhaps with what a region that holds it has `seen`. Returns the outcome, in the node's word.
    ///
    /// # Errors
    /// [`AskError`]
    pub(super) async fn merge(
        &mut self,
        key: &[u8],
        record: &Fetched,
        seen: Option<&Seen>,
    ) -> Result<String, AskError> {
        let mut words: Vec<&[u8]> = vec![b"REGION", b"MERGE", key];
        words.extend(record.words.iter().map(Vec::as_slice));
        let stamps = seen.into_iter().flat_map(Seen::iter).map(|(origin, time)| Stamp { time, origin }.to_string());
        let stamps = stamps.collect::<Vec<_>>().join(",");
        if !stamps.is_empty() {
            words.extend([&b"SEEN"[..], stamps.as_bytes()]);
        }
        let reply = self.ask_owner(Slot::of(key), &words).await?;
        text(&reply).ok_or_else(|| AskError::UnexpectedAnswer(self.known[0].clone()))
    }

    async fn ask_owner(&mut self, slot: Slot, words: &[&[u8]]) -> Result<Value, AskError> {
        let ask = async |region: &mut Self| {
            let (_, address) = region.owner(slot)?;
            region.ask(&address, words).await
        };
        self.with_retries(ask).await
    }

    /// Repeats a request with a new map, as long as that may help.
    async fn with_retries<T>(&mut self, ask: impl AsyncFn(&mut Self) -> Result<T, AskError>) -> Result<T, AskError> {
        for _ in 1..ATTEMPTS_MAX {
            match ask(self).await {
                Err(error) if error.may_pass() => {}
                done => return done,
            }
            sleep(ATTEMPT_PAUSE).await;
            // If no node returns a map, the next attempt uses the old one, and its error names the node that it cannot
            // reach.
            let _ = self.read_map().await;
        }
        ask(self).await
    }

    /// Sends one request to one of its nodes, once.
    ///
    /// # Errors
    /// [`AskError`]
    pub(super) async fn ask(&mut self, address: &str, words: &[&[u8]]) -> Result<Value, AskError> {
        if !self.connections.contains_key(address) {
            self.connections.insert(address.to_owned(), self.dialler.dial(address).await?);
        }
        let connection = self.connections.get_mut(address).expect("it was just connected to");
        let answer = connection.ask(words).await;
        if matches!(answer, Err(AskError::Unreachable { .. })) {
            self.connections.remove(address);
        }
        answer
    }

    fn owner(&self, slot: Slot) -> Result<(SlotRange, String), AskError> {
        let owner = self.owners.iter().find(|(slots, _)| slots.contains(slot)).cloned();
        owner.ok_or_else(|| AskError::Unserved { region: self.identity.name.clone(), slot: slot.number() })
    }

    /// Reads the map from the first node that answers.
    ///
    /// # Errors
    /// The error of the first node that was asked, if none answers.
    pub(super) async fn read_map(&mut self) -> Result<(), AskError> {
        let mut failed = None;
        for address in self.known.clone() {
            match self.ask(&address, &[b"CLUSTER", b"SLOTS"]).await {
                Ok(reply) => {
                    self.owners = replies::owners(&reply).ok_or(AskError::UnexpectedAnswer(address))?;
                    let owners = self.owners.iter().map(|(_, address)| address.clone());
                    let new: Vec<_> = owners.filter(|address| !self.known.contains(address)).collect();
                    self.known.extend(new);
                    self.known.sort_unstable();
                    self.known.dedup();
                    return Ok(());
                }
                // A node in no cluster holds all slots.
                Err(AskError::Refused { reason, .. }) if reason.contains("cluster support disabled") => {
                    self.owners = vec![(SlotRange::ALL, address)];
                    return Ok(());
                }
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        Err(failed.expect("a region has at least one known node"))
    }
}

/// Finds the regions of these nodes, and the owners of their slots.
///
/// # Errors
/// [`AskError`]
pub(super) async fn meet(dialler: &Dialler, nodes: &[PeerAddress]) -> anyhow::Result<Vec<Region>> {
    let (regions, failures) = meet_some(dialler, nodes).await;
    failures.into_iter().next().map_or(Ok(regions), Err)
}

/// Like [`meet`], but goes on without the nodes that cannot be asked. Also returns what went wrong with each of those.
pub(super) async fn meet_some(dialler: &Dialler, nodes: &[PeerAddress]) -> (Vec<Region>, Vec<anyhow::Error>) {
    let (mut regions, mut failures) = (Vec::<Region>::new(), Vec::new());
    for met in join_all(nodes.iter().map(|address| meet_one(dialler, address))).await {
        match met {
            Ok(met) => match regions.iter_mut().find(|region| region.identity == met.identity) {
                Some(region) => region.join(met),
                None => regions.push(met),
            },
            Err(error) => failures.push(error),
        }
    }
    for region in &mut regions {
        failures.extend(region.read_map().await.err().map(anyhow::Error::from));
    }
    (regions, failures)
}

/// Finds the region of a node, given any port of the node.
async fn meet_one(dialler: &Dialler, address: &PeerAddress) -> anyhow::Result<Region> {
    let error = match Region::meet(dialler, &address.to_string()).await {
        Err(error @ AskError::Unreachable { .. }) => error,
        met => return Ok(met?),
    };
    match ports::clients_of(address).await {
        Some(Ok(clients)) if clients != *address => Ok(Region::meet(dialler, &clients.to_string()).await?),
        Some(Err(other)) => Err(UsageError::new(other).into()),
        _ => Err(error.into()),
    }
}

/// Returns this machine's time since 1970.
pub(super) fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
