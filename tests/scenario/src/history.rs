//! What the clients of a run saw: each operation with its client, its region, the times of call and return, and the
//! result.
//!
//! # Unknown is not absent
//! A command whose reply was lost may have been executed at any time after the call, or never. So it has an outcome of
//! its own ([`Outcome::Unknown`]). A command that was answered with an error was not executed ([`Outcome::Refused`]),
//! and its value must never be read.
//!
//! # Which losses faults excuse
//! A primary that dies may lose the writes that it acknowledged last. [`Loss`] says where and when this is possible.
//! The code that injects the fault records it, so an oracle never has to guess what happened.
//!
//! All times are distances from the start of the run, on one clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Range,
    time::Duration,
};

use clock::Stamp;
use node_protocol::resp::Value;
use node_store::types::hyperloglog::{Sketch, Union};
use serde::{Serialize, Serializer};

pub use crate::key::{Key, Kind};
use crate::{
    fields::{self, Field},
    members::{Members, Type},
    messages::Messages,
    misses::Victims,
    streams::Step,
};

/// A region, by its index in the scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct RegionIndex(pub u8);

/// A client, by its number in the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct ClientId(pub u16);

/// A value, identified by its writer and a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ValueId {
    /// The writer.
    pub client: ClientId,
    /// The number of the value among those of its writer, starting at 1.
    pub number: u32,
}

/// An operation of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Operation {
    /// The client.
    pub client: ClientId,
    /// The region that the client asked.
    pub region: RegionIndex,
    /// The key.
    pub key: Key,
    /// When the client sent the command.
    #[serde(serialize_with = "seconds")]
    pub called: Duration,
    /// When the client received the reply, or gave up.
    #[serde(serialize_with = "seconds")]
    pub returned: Duration,
    /// The command.
    pub action: Action,
    /// The result.
    pub outcome: Outcome,
}

/// The command of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Action {
    /// `SET`, perhaps with an expiry. At a typed key, a delete and the batch of the value, in one transaction.
    Set(ValueId, Option<Duration>),
    /// `GET`, or the commands that read a collection.
    Get,
    /// `GET` of a value that the same client wrote in another region, after `REGION AWAIT` with its token.
    Follow(ValueId),
    /// `GET` of a value that the same client wrote in another region, after `REGION WAIT` there had counted this one.
    Confirm(ValueId),
    /// `CACHE SET`, with the token of a miss that was answered at this time.
    Fill(ValueId, Duration),
    /// A transfer from or to this account.
    Transfer,
    /// A read with tracking, a change by another connection, and the wait for its invalidation.
    Track,
    /// `DEL`.
    Delete,
    /// A [`Flush`], recorded for this key.
    Flush,
    /// `PEXPIRE`.
    Expire(Duration),
    /// `INCR`, or what the [pattern](crate::key::Pattern) of the key has in its place.
    Increment,
    /// `GETDEL`, or a read and a delete in one transaction.
    Drain,
    /// An addition of the batch of a value to a collection.
    Add(ValueId, Type),
    /// Its removal.
    Remove(ValueId, Type),
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Outcome {
    /// The command was executed.
    Done,
    /// The value that was read; `None` if the key was absent.
    Found(Option<Found>),
    /// The number after an increment, or of the members that were removed.
    Number(i64),
    /// Whether the key existed, for a delete, an addition or a change of its expiry; whether a fill was kept; whether
    /// an invalidation came.
    Was(bool),
    /// The command was not executed, because the key has another type.
    WrongType,
    /// The command was not executed.
    Refused(String),
    /// The command may or may not have been executed.
    Unknown(String),
}

/// The contents of a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Found {
    /// A value that a client wrote.
    Value(ValueId),
    /// A number.
    Number(i64),
    /// A collection that is not one whole value of a typed key.
    Members(Members),
    /// A stream with these entries.
    Entries(Vec<ValueId>),
    /// A hash whose fields expire.
    Fields(Vec<Field>),
    /// A value that no client writes.
    Unexpected(String),
}

/// The state of a key on one node at the end, after writes have stopped and links are up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Last {
    /// The region.
    pub region: RegionIndex,
    /// The name of the node, if it is a replica.
    pub replica: Option<String>,
    /// The key.
    pub key: Key,
    /// The value; `None` if the key is absent.
    pub found: Option<Found>,
    /// When the key expires, in milliseconds since 1970; negative if it does not expire or is absent.
    pub expires_ms: i64,
}

/// What one node showed of a [set](Key::set) of accounts or pieces, or of a collection, at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct View {
    /// The region.
    pub region: RegionIndex,
    /// The first key of the set.
    pub key: Key,
    /// When the reply arrived.
    #[serde(serialize_with = "seconds")]
    pub at: Duration,
    /// The value of each key.
    pub found: Vec<Option<Found>>,
}

/// `FLUSHDB` or `FLUSHALL`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Flush {
    /// The client.
    pub client: ClientId,
    /// The region that the client asked.
    pub region: RegionIndex,
    /// The database; `None` for all.
    pub database: Option<u8>,
    /// The numbers of the keys in the slots that were flushed; `None` for all.
    pub numbers: Option<BTreeSet<u32>>,
    /// When the client sent the command.
    #[serde(serialize_with = "seconds")]
    pub called: Duration,
    /// When the client received the reply, or gave up.
    #[serde(serialize_with = "seconds")]
    pub returned: Duration,
    /// The result.
    pub outcome: Outcome,
}

/// A period in which a region may have lost acknowledged writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// The region.
    pub region: RegionIndex,
    /// The start: writes and reads from this time on may be lost.
    #[serde(serialize_with = "seconds")]
    pub from: Duration,
    /// The end: the failed process had been replaced.
    #[serde(serialize_with = "seconds")]
    pub until: Duration,
    /// Whether no surviving node had what the failed ones had seen.
    pub whole: bool,
}

/// How far the clocks of a region were ahead during a run, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Skew {
    /// The least offset.
    pub least_ms: i64,
    /// The greatest offset.
    pub most_ms: i64,
    /// By how much the clocks may have been set back.
    pub back_ms: u64,
}

/// A whole run, as its clients saw it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct History {
    /// The names of the regions.
    pub regions: Vec<String>,
    /// All operations.
    pub operations: Vec<Operation>,
    /// All flushes. [`close`](Self::close) adds them to the operations.
    pub flushes: Vec<Flush>,
    /// All reads of several keys at once.
    pub views: Vec<View>,
    /// All keys that are written once.
    pub bystanders: Vec<Key>,
    /// The batches that were added to collections, and that no client has chosen to remove yet.
    #[serde(skip)]
    pub batches: Vec<(Key, ValueId, Type)>,
    /// All steps with streams.
    #[serde(skip)]
    pub streams: Vec<Step>,
    /// All steps with hashes whose fields expire.
    #[serde(skip)]
    pub fields: Vec<fields::Step>,
    /// The ids that counters with a home have given, in the order of their replies.
    #[serde(skip)]
    pub ids: Vec<Operation>,
    /// All published messages.
    #[serde(skip)]
    pub messages: Messages,
    /// The stamps of writes, by their client and the time of their call. Only a simulation knows them.
    #[serde(skip)]
    pub stamps: BTreeMap<(ClientId, Duration), Stamp>,
    /// The state of all keys at the end, on their primaries.
    pub last: Vec<Last>,
    /// The same on replicas.
    pub on_replicas: Vec<Last>,
    /// The regions that are compared at the end.
    pub judged: Vec<RegionIndex>,
    /// Regions that evict.
    pub evicted: Vec<RegionIndex>,
    /// What they may evict.
    #[serde(skip)]
    pub victims: Victims,
    /// Whether a region becomes full, and then lets the additions of others wait.
    #[serde(skip)]
    pub has_full_region: bool,
    /// Whether a region speaks the previous protocol.
    #[serde(skip)]
    pub has_older_peer: bool,
    /// Whether the budget for tombstones of some region is too small.
    pub forgets_early: bool,
    /// Whether a node has counted a doubt after a primary had failed. That excuses further counts, and no missing key.
    pub has_failover_doubts: bool,
    /// Whether no region has waited for the replicas of another, so that a successor may lack forgotten deletes.
    pub skips_replicas: bool,
    /// When all faults and shortages were over and all regions had caught up, if that is known.
    pub recovered: Option<Duration>,
    /// Regions that were removed for a while. The others forgot stamps without waiting for them.
    pub outsiders: Vec<RegionIndex>,
    /// A region that the others did not know at first, and when they all did. No delete has to cross before that.
    #[serde(skip)]
    pub joined: Option<(RegionIndex, Duration)>,
    /// A region that was removed and added again, from its first write that had not arrived until all knew it again.
    #[serde(skip)]
    pub absence: Option<(RegionIndex, Range<Duration>)>,
    /// A region that was cut off for good, from its first write that had not reached all others until the cut.
    #[serde(skip)]
    pub last_writes: Option<(RegionIndex, Range<Duration>)>,
    /// How many new values the nodes of each region have refused, and how many they have dropped in doubt.
    pub refused_news: BTreeMap<RegionIndex, u64>,
    /// Losses that faults may have caused.
    pub losses: Vec<Loss>,
    /// The clock offsets, in the order of the regions; regions without an entry have right clocks.
    pub skews: Vec<Skew>,
    /// For how long a fill is kept only briefly after a write of its key.
    #[serde(skip)]
    pub hold: Duration,
    /// How far a region follows clocks that are ahead of its own.
    pub max_drift: Duration,
}

impl Operation {
    /// Returns whether the operation was certainly executed.
    pub fn is_done(&self) -> bool {
        self.may_be_done() && !matches!(self.outcome, Outcome::Unknown(_))
    }

    /// Returns whether the operation may have been executed.
    pub fn may_be_done(&self) -> bool {
        !matches!(self.outcome, Outcome::Refused(_) | Outcome::WrongType)
    }

    /// Returns whether the operation may have changed its key, here or in another region.
    pub fn may_have_written(&self) -> bool {
        match (self.action, &self.outcome) {
            (Action::Get | Action::Follow(_) | Action::Confirm(_) | Action::Track, _)
            | (Action::Remove(_, Type::List), Outcome::Number(0))
            | (Action::Expire(_) | Action::Fill(..), Outcome::Was(false)) => false,
            _ => self.may_be_done(),
        }
    }

    /// Returns the value that the operation wrote, if any.
    pub fn value(&self) -> Option<ValueId> {
        match self.action {
            Action::Set(value, _) | Action::Fill(value, _) | Action::Add(value, _) => Some(value),
            _ => None,
        }
    }

    /// Returns the result of a read that was answered.
    pub fn read(&self) -> Option<Option<&Found>> {
        match (&self.action, &self.outcome) {
            (Action::Get | Action::Follow(_) | Action::Confirm(_), Outcome::Found(found)) => Some(found.as_ref()),
            _ => None,
        }
    }

    /// Returns the client's value that the operation read, if any.
    pub fn read_value(&self) -> Option<ValueId> {
        match self.read()?? {
            Found::Value(value) => Some(*value),
            _ => None,
        }
    }
}

impl Flush {
    /// Returns whether the flush is for the database and the slot of a key.
    pub fn covers(&self, key: Key) -> bool {
        self.database.is_none_or(|database| database == key.database) && self.covers_slot(key)
    }

    /// Returns whether the flush is for the slot of a key.
    pub fn covers_slot(&self, key: Key) -> bool {
        self.numbers.as_ref().is_none_or(|numbers| numbers.contains(&key.number))
    }
}

impl Loss {
    /// Returns whether an operation between these times may have been lost.
    pub fn covers(&self, region: RegionIndex, from: Duration, to: Duration) -> bool {
        self.region == region && from <= self.until && to >= self.from
    }
}

impl History {
    /// Returns the keys that clients have used.
    pub fn keys(&self) -> BTreeSet<Key> {
        let stepped = self.streams.iter().map(|step| step.key).chain(self.fields.iter().map(|step| step.key));
        let used: BTreeSet<Key> = self.operations.iter().map(|operation| operation.key).chain(stepped).collect();
        used.iter().flat_map(|key| key.set()).chain(used.iter().copied()).collect()
    }

    /// Records each flush as an operation on every key that it covers. Call it once, when the load is over.
    pub fn close(&mut self) {
        let keys = self.keys();
        for flush in self.flushes.iter().filter(|flush| !matches!(flush.outcome, Outcome::Refused(_))) {
            let Flush { client, region, called, returned, .. } = *flush;
            self.operations.extend(keys.iter().filter(|key| flush.covers(**key)).map(|key| {
                let (action, outcome) = (Action::Flush, flush.outcome.clone());
                Operation { client, region, key: *key, called, returned, action, outcome }
            }));
        }
    }

    /// Returns the operations that a region had to serve: all but those that stand for a flush, or had the wrong type.
    pub fn requests(&self) -> impl Iterator<Item = &Operation> {
        self.operations
            .iter()
            .filter(|operation| operation.action != Action::Flush && operation.outcome != Outcome::WrongType)
    }

    /// Describes the node of a final state.
    pub fn place(&self, last: &Last) -> String {
        let region = self.name(last.region);
        last.replica.as_ref().map_or_else(|| region.to_owned(), |node| format!("the replica {node} of {region}"))
    }

    /// Describes a view in words.
    pub fn show_view(&self, view: &View) -> String {
        let found =
            view.found.iter().map(|found| found.as_ref().map_or_else(|| "nothing".to_owned(), Found::to_string));
        let when =
            if view.at == Duration::MAX { "the end".to_owned() } else { format!("{:.3} s", view.at.as_secs_f64()) };
        format!("in {} at {when}: {}", self.name(view.region), found.collect::<Vec<_>>().join(", "))
    }

    /// Returns the name of a region.
    pub fn name(&self, region: RegionIndex) -> &str {
        self.regions.get(usize::from(region.0)).map_or("?", String::as_str)
    }

    /// Returns whether two regions were strangers at this time: they had never been linked, or one has started empty
    /// while the other was removed.
    pub fn are_strangers(&self, regions: [RegionIndex; 2], at: Duration) -> bool {
        let is_new = self.joined.is_some_and(|(late, joined)| regions.contains(&late) && at < joined);
        let is_forgotten = self.absence.as_ref().is_some_and(|(absent, time)| {
            let is_emptied = |loss: &&Loss| loss.whole && loss.region != *absent && regions.contains(&loss.region);
            let mut losses = self.losses.iter().filter(is_emptied);
            regions.contains(absent) && at < time.end && losses.any(|it| it.from <= at && time.start <= it.until)
        });
        regions[0] != regions[1] && (is_new || is_forgotten)
    }

    /// Returns whether the region of a `later` operation may have forgotten it before a `write` could arrive.
    pub fn may_be_unknown(&self, write: &Operation, later: &Operation) -> bool {
        self.may_not_know((write.region, write.returned), (later.region, later.called))
    }

    /// As [`may_be_unknown`](Self::may_be_unknown), for the regions and times of two steps.
    pub fn may_not_know(
        &self,
        (writer, written): (RegionIndex, Duration),
        (region, at): (RegionIndex, Duration),
    ) -> bool {
        let is_absent = |(absent, time): &(RegionIndex, Range<Duration>)| {
            writer == *absent && region != *absent && time.start <= written && at < time.end
        };
        self.absence.as_ref().is_some_and(is_absent) || self.are_strangers([writer, region], at)
    }

    /// Returns whether a region that has started empty may not know the absent one, which may hold what it ends now.
    pub fn is_stranger_to_absent(&self, region: RegionIndex, at: Duration) -> bool {
        self.absence.as_ref().is_some_and(|(absent, _)| self.are_strangers([region, *absent], at))
    }

    /// Returns whether a write may have been on its way when its region was removed. If a later write of its slot has
    /// overtaken it, it counts as deleted at the return.
    pub fn was_in_flight_at_removal(&self, write: &Operation) -> bool {
        self.outsiders.contains(&write.region) && self.may_be_lost(write.region, write.called, write.returned)
    }

    /// Returns whether a read may have found the last write of a failed primary that only a removed region has got.
    ///
    /// The others forget removals without waiting for that region. At its return, none can tell whether one of those
    /// has ended the write.
    pub fn may_be_only_at_absent(&self, write: &Operation, read: &Operation) -> bool {
        let is_absent =
            |(absent, time): &(RegionIndex, Range<Duration>)| read.region == *absent && read.called < time.end;
        self.absence.as_ref().is_some_and(is_absent) && self.may_be_lost(write.region, write.called, write.returned)
    }

    /// Returns whether any key may be in doubt: memory is short or a region returns, and a region knows no traces.
    pub fn doubts_whole_slots(&self) -> bool {
        self.has_older_peer && (self.forgets_early || !self.evicted.is_empty() || !self.outsiders.is_empty())
    }

    /// Returns whether a write of a [pattern](crate::key::Pattern) merges with those of all other regions.
    pub fn merges_patterns(&self, write: &Operation) -> bool {
        !self.has_older_peer
            && self.judged.iter().all(|other| !self.are_strangers([write.region, *other], write.called))
    }

    /// Returns whether a region may have lost an operation that it executed between these times.
    pub fn may_be_lost(&self, region: RegionIndex, from: Duration, to: Duration) -> bool {
        self.losses.iter().any(|loss| loss.covers(region, from, to))
    }

    /// Returns whether a region may have lost something between the time it was known and a later time.
    pub fn may_be_forgotten(&self, region: RegionIndex, known: Duration, later: Duration) -> bool {
        let of_region = self.losses.iter().filter(|loss| loss.region == region);
        let mut within = of_region.filter(|loss| known <= loss.until && later >= loss.from);
        within.any(|loss| loss.whole || known >= loss.from)
    }

    /// Returns the greatest possible difference between the clocks of any two nodes.
    pub fn apart(&self) -> Duration {
        let most = self.skews.iter().map(|skew| skew.most_ms).max().unwrap_or_default().max(0);
        let least = self.skews.iter().map(|skew| skew.least_ms).min().unwrap_or_default().min(0);
        Duration::from_millis(most.abs_diff(least))
    }

    /// Returns the clock offsets of a region.
    pub fn skew(&self, region: RegionIndex) -> Skew {
        self.skews.get(usize::from(region.0)).copied().unwrap_or_default()
    }

    /// Returns the final states of a key in the judged regions.
    pub fn last_of(&self, key: Key) -> impl Iterator<Item = &Last> {
        self.last.iter().filter(move |last| last.key == key && self.judged.contains(&last.region))
    }

    /// Returns the longest period before `end` in which no client operation succeeded in a region.
    pub fn longest_pause(&self, region: RegionIndex, end: Duration) -> Duration {
        let done = self.requests().filter(|operation| operation.region == region && operation.is_done());
        let mut times: Vec<_> = done.map(|operation| operation.returned.min(end)).collect();
        times.extend([Duration::ZERO, end]);
        times.sort();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Describes an operation in words.
    pub fn show(&self, operation: &Operation) -> String {
        let Operation { client, region, key, called, returned, action, outcome } = operation;
        let [called, returned] = [called, returned].map(|time| time.as_secs_f64());
        let what = match action {
            Action::Set(value, None) => format!("SET {value}"),
            Action::Set(value, Some(ttl)) => format!("SET {value} PX {}", ttl.as_millis()),
            Action::Get => "GET".to_owned(),
            Action::Follow(value) => format!("GET, after the token of {value}"),
            Action::Delete => "DEL".to_owned(),
            Action::Confirm(value) => format!("GET, after REGION WAIT for {value}"),
            Action::Fill(value, missed) => format!("CACHE SET {value}, after a miss at {:.3} s", missed.as_secs_f64()),
            Action::Transfer => "a transfer".to_owned(),
            Action::Track => "GET with tracking, and a change".to_owned(),
            Action::Flush => "a flush".to_owned(),
            Action::Expire(ttl) => format!("PEXPIRE {}", ttl.as_millis()),
            Action::Increment => "INCR".to_owned(),
            Action::Drain => "GETDEL".to_owned(),
            Action::Add(value, of) => format!("add {value}, {} members of a {of:?}", value.members()),
            Action::Remove(value, of) => format!("remove {value} from a {of:?}"),
        };
        let answer = match outcome {
            Outcome::Done => "done".to_owned(),
            Outcome::Found(None) => "nothing".to_owned(),
            Outcome::Found(Some(found)) => found.to_string(),
            Outcome::Number(number) => number.to_string(),
            Outcome::Was(was) if matches!(action, Action::Fill(..) | Action::Track) => was.to_string(),
            Outcome::Was(was) => (if *was { "it existed" } else { "it did not exist" }).to_owned(),
            Outcome::WrongType => "WRONGTYPE".to_owned(),
            Outcome::Refused(error) => format!("refused: {error}"),
            Outcome::Unknown(error) => format!("no answer: {error}"),
        };
        format!("{called:.3} to {returned:.3} s, {}, client {}: {key} {what} -> {answer}", self.name(*region), client.0)
    }
}

impl ValueId {
    /// Returns the text of this value, padded to this length if it is shorter.
    pub fn text(self, len: usize) -> String {
        let name = self.to_string();
        let padding = ".".repeat(len.saturating_sub(name.len()).max(1));
        name + &padding
    }
}

impl fmt::Display for ValueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}.{}", self.client.0, self.number)
    }
}

impl Found {
    /// Parses a reply; `None` if it is not a string.
    pub fn of(reply: &Value) -> Option<Self> {
        let Value::Bulk(bytes) = reply else { return None };
        Some(Self::of_bytes(bytes))
    }

    /// Parses a string. A bitmap or a HyperLogLog counts as the number of its bits or its registers that are not zero.
    pub fn of_bytes(bytes: &[u8]) -> Self {
        let registers = Sketch::new(bytes).ok().and_then(|sketch| {
            let mut union = Union::default();
            union.add(sketch).ok().map(|()| union.registers().len())
        });
        let bits = || bytes.iter().map(|byte| (*byte <= 1).then_some(usize::from(*byte))).sum();
        let count = registers.or_else(bits).filter(|_| !bytes.is_empty());
        count.map_or_else(|| Self::parse(&String::from_utf8_lossy(bytes)), |count| Self::Number(count as i64))
    }

    /// Parses the text of a value that a client has read.
    pub fn parse(text: &str) -> Self {
        if let Ok(number) = text.parse() {
            return Self::Number(number);
        }
        let value = || {
            let (client, rest) = text.strip_prefix('c')?.split_once('.')?;
            let (number, padding) = rest.split_once('.')?;
            let value = ValueId { client: ClientId(client.parse().ok()?), number: number.parse().ok()? };
            padding.bytes().all(|byte| byte == b'.').then_some(Self::Value(value))
        };
        value().unwrap_or_else(|| Self::Unexpected(text.chars().take(STRANGE_SHOWN).collect()))
    }
}

/// How many characters of an unexpected value are kept.
const STRANGE_SHOWN: usize = 40;

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(value) => value.fmt(f),
            Self::Number(number) => number.fmt(f),
            Self::Members(members) => members.fmt(f),
            Self::Entries(values) => values.iter().try_for_each(|value| write!(f, "[{value}]")),
            Self::Fields(fields) => fields.iter().try_for_each(|field| write!(f, "[{field}]")),
            Self::Unexpected(text) => write!(f, "{text:?}"),
        }
    }
}

/// Serializes a time in seconds.
fn seconds<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(time.as_secs_f64())
}

impl Serialize for ValueId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientId, Found, ValueId};
    use crate::oracles::testing::{HERE, HistoryBuilder, THERE, ms};

    #[test]
    fn a_pause_ends_with_the_next_success() {
        let mut scribe = HistoryBuilder::default();
        scribe.set(HERE, 0..10, 1);
        scribe.lost_set(HERE, 20..30, 2);
        scribe.set(HERE, 40..50, 3);
        assert_eq!(scribe.history.longest_pause(HERE, ms(60)), ms(40));
        assert_eq!(scribe.history.longest_pause(HERE, ms(100)), ms(50));
        assert_eq!(scribe.history.longest_pause(THERE, ms(60)), ms(60));
    }

    #[test]
    fn a_value_is_recognized_only_if_all_its_bytes_match() {
        let value = ValueId { client: ClientId(3), number: 17 };
        for len in [0, 6, 96, 1_000] {
            let text = value.text(len);
            assert_eq!(Found::parse(&text), Found::Value(value), "{text}");
        }
        assert_eq!(value.text(96).len(), 96);
        assert_eq!(Found::parse("42"), Found::Number(42));
        for strange in ["", "c3", "c3.17", "c3.17.x", "hello"] {
            assert_eq!(Found::parse(strange), Found::Unexpected(strange.to_owned()));
        }
    }
}
