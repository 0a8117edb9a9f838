//! Helpers for handwritten histories. Times are in milliseconds, values have numbers, and all operations use one shared
//! key unless the test sets another.

use std::{ops::Range, time::Duration};

use node_store::types::stream::Id;

use super::Finding;
use crate::{
    fields::{self, Field},
    history::{
        Action, ClientId, Flush, Found, History, Key, Kind, Last, Operation, Outcome, RegionIndex, ValueId, View,
    },
    key::{Fate, Pattern, Prefix},
    load::Node,
    members::{Members, Type},
    messages::{Sent, Subscription},
    order::Order,
    streams::{Step, What},
};

pub(crate) const HERE: RegionIndex = RegionIndex(0);
pub(crate) const THERE: RegionIndex = RegionIndex(1);
pub(crate) const KEY: Key = Key::new(Kind::Shared, 0);
pub(crate) const OWN: Key = Key::new(Kind::Own(HERE), 0);
pub(crate) const COUNTER: Key = Key::new(Kind::Counter, 0);
const FIELDS: Key = Key::new(Kind::Fields, 0);
const STREAM: Key = Key::new(Kind::Stream, 0);
pub(crate) const MEMBERS: Key = Key::new(Kind::Members(Fate::Changes), 0);

/// Builds a history.
#[derive(Debug)]
pub(crate) struct HistoryBuilder {
    pub(crate) history: History,
    pub(crate) key: Key,
}

impl Default for HistoryBuilder {
    fn default() -> Self {
        let history = History {
            regions: vec!["here".to_owned(), "there".to_owned()],
            judged: vec![HERE, THERE],
            max_drift: Duration::from_millis(500),
            ..History::default()
        };
        Self { history, key: KEY }
    }
}

pub(crate) fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(crate) fn value(number: u32) -> ValueId {
    ValueId { client: ClientId(1), number }
}

impl HistoryBuilder {
    pub(crate) fn note(&mut self, region: RegionIndex, times: Range<u64>, action: Action, outcome: Outcome) {
        let (called, returned) = (ms(times.start), ms(times.end));
        let operation = Operation { client: ClientId(1), region, key: self.key, called, returned, action, outcome };
        self.history.operations.push(operation);
    }

    pub(crate) fn id(&mut self, region: RegionIndex, times: Range<u64>, id: i64) {
        self.note(region, times, Action::Increment, Outcome::Number(id));
        self.history.ids.extend(self.history.operations.pop());
    }

    pub(crate) fn set(&mut self, region: RegionIndex, times: Range<u64>, number: u32) {
        self.note(region, times, Action::Set(value(number), None), Outcome::Done);
    }

    pub(crate) fn set_for(&mut self, region: RegionIndex, times: Range<u64>, number: u32, ttl: u64) {
        self.note(region, times, Action::Set(value(number), Some(ms(ttl))), Outcome::Done);
    }

    pub(crate) fn lost_set(&mut self, region: RegionIndex, times: Range<u64>, number: u32) {
        self.note(region, times, Action::Set(value(number), None), Outcome::Unknown("gone".to_owned()));
    }

    pub(crate) fn refused_set(&mut self, region: RegionIndex, times: Range<u64>, number: u32) {
        self.note(region, times, Action::Set(value(number), None), Outcome::Refused("no".to_owned()));
    }

    pub(crate) fn delete(&mut self, region: RegionIndex, times: Range<u64>) {
        self.note(region, times, Action::Delete, Outcome::Was(true));
    }

    pub(crate) fn read(&mut self, region: RegionIndex, times: Range<u64>, number: Option<u32>) {
        let found = number.map(|number| Found::Value(value(number)));
        self.note(region, times, Action::Get, Outcome::Found(found));
    }

    /// Increments a counter in both regions at once, and records its final value here.
    pub(crate) fn counts_twice(&mut self, sum: i64) {
        self.counts_twice_at(COUNTER, sum);
    }

    /// The same for the key of a pattern.
    pub(crate) fn counts_twice_as(&mut self, pattern: Pattern, sum: i64) {
        self.counts_twice_at(Key::new(Kind::Pattern(pattern), 0), sum);
    }

    fn counts_twice_at(&mut self, key: Key, sum: i64) {
        self.key = key;
        [HERE, THERE].into_iter().for_each(|region| self.note(region, 0..1, Action::Increment, Outcome::Number(1)));
        let found = Some(Found::Number(sum));
        self.history.last.push(Last { region: HERE, replica: None, key: self.key, found, expires_ms: -1 });
    }

    /// Adds a batch to a collection that exists.
    pub(crate) fn add(&mut self, region: RegionIndex, at: u64, number: u32, of: Type) {
        self.note(region, at..at + 1, Action::Add(value(number), of), Outcome::Was(true));
    }

    /// Records the final batches of the key here. The last one has the member `last`.
    pub(crate) fn ends_with_members(&mut self, of: Type, numbers: &[u32]) {
        let batches = numbers.iter().map(|number| (value(*number), value(*number).members())).collect();
        let found = numbers
            .last()
            .map(|last| Found::Members(Members { of, batches, last: of.has_last().then(|| value(*last)) }));
        self.history.last.push(Last { region: HERE, replica: None, key: self.key, found, expires_ms: -1 });
    }

    /// Writes a bystander here, and makes it the key of what follows.
    pub(crate) fn bystander(&mut self, prefix: Prefix, times: Range<u64>, number: u32) {
        self.key = Key { prefix, ..Key::new(Kind::Bystander(value(number)), 0) };
        self.history.bystanders.push(self.key);
        self.set(HERE, times, number);
    }

    /// Flushes a database, and closes the history.
    pub(crate) fn flush(&mut self, region: RegionIndex, times: Range<u64>, database: u8) {
        let (client, called, returned) = (ClientId(1), ms(times.start), ms(times.end));
        let (database, outcome) = (Some(database), Outcome::Done);
        self.history.flushes.push(Flush { client, region, database, numbers: None, called, returned, outcome });
        self.history.close();
    }

    /// Records what the other region showed of the key's set.
    pub(crate) fn view(&mut self, at: u64, found: [Option<Found>; 4]) {
        self.history.views.push(View { region: THERE, key: self.key.set()[0], at: ms(at), found: found.into() });
    }

    /// Records the final value of the key on a replica.
    pub(crate) fn ends_on_replica(&mut self, region: RegionIndex, number: Option<u32>) {
        let (replica, found) = (Some("2".to_owned()), number.map(|number| Found::Value(value(number))));
        self.history.on_replicas.push(Last { region, replica, key: self.key, found, expires_ms: -1 });
    }

    /// Records a step with the stream.
    pub(crate) fn step(&mut self, region: RegionIndex, at: u64, what: What) {
        self.history.streams.push(Step { region, key: STREAM, called: ms(at), returned: ms(at + 1), what });
    }

    /// Records an entry that is added and consumed here, and that both regions have at the end.
    pub(crate) fn adds_and_takes(&mut self, id: Id, number: u32) {
        let entries = vec![(id, Some(value(number)))];
        self.step(HERE, 0, What::Add(value(number), Some(id)));
        self.step(HERE, 2, What::Take { taken: entries.clone(), shown: entries });
        for region in [HERE, THERE] {
            let found = Some(Found::Entries(vec![value(number)]));
            self.history.last.push(Last { region, replica: None, key: STREAM, found, expires_ms: -1 });
        }
    }

    /// Publishes messages that announce the key. The other region hears some at one time, and no drop is counted.
    pub(crate) fn publishes(&mut self, numbers: Range<u32>, at: u64, heard: &[u32]) {
        let (messages, announces) = (&mut self.history.messages, Some(self.key));
        messages.sent.extend(numbers.map(|number| Sent { value: value(number), node: Some(Node(0)), announces }));
        let heard = heard.iter().map(|number| (Some(value(*number)), ms(at))).collect();
        messages.subscriptions.push(Subscription { region: THERE, heard });
        messages.dropped = Some(0);
    }

    /// Records a step with the hash whose fields expire.
    pub(crate) fn field_step(&mut self, region: RegionIndex, at: u64, what: fields::What) {
        let (client, called, returned) = (ClientId(region.0.into()), ms(at), ms(at + 1));
        self.history.fields.push(fields::Step { client, region, key: FIELDS, called, returned, is_done: true, what });
    }

    /// Records the value that both regions have in the field `a` at the end.
    pub(crate) fn ends_with_field(&mut self, number: Option<u32>) {
        for region in [HERE, THERE] {
            let found = number.and_then(|it| fields::found(vec![Field::new(b"a", value(it).text(0).as_bytes(), -1)]));
            self.history.last.push(Last { region, replica: None, key: FIELDS, found, expires_ms: -1 });
        }
    }

    /// Returns how many violations an oracle finds in the history.
    pub(crate) fn complaints(&self, oracle: for<'a> fn(&'a History, &Order<'a>) -> Finding) -> usize {
        judge(oracle, &self.history).violations.len()
    }

    /// Records the final value of the key in both regions.
    pub(crate) fn ends(&mut self, numbers: [Option<u32>; 2]) {
        for (region, number) in [HERE, THERE].into_iter().zip(numbers) {
            let found = number.map(|number| Found::Value(value(number)));
            self.history.last.push(Last { region, replica: None, key: self.key, found, expires_ms: -1 });
        }
    }
}

pub(crate) fn judge(judge: for<'a> fn(&'a History, &Order<'a>) -> Finding, history: &History) -> Finding {
    judge(history, &Order::new(history))
}

/// Returns a correct history that has something to judge for every oracle.
pub(crate) fn well() -> HistoryBuilder {
    let mut scribe = HistoryBuilder::default();
    scribe.set(HERE, 0..1, 1);
    scribe.read(HERE, 2..3, Some(1));
    scribe.set(THERE, 2..4, 2);
    scribe.read(HERE, 60..61, Some(2));
    scribe.delete(HERE, 62..63);
    scribe.read(HERE, 64..65, None);
    scribe.read(THERE, 64..65, Some(2));
    scribe.set(HERE, 66..67, 3);
    scribe.note(THERE, 68..140, Action::Follow(value(3)), Outcome::Found(Some(Found::Value(value(3)))));
    scribe.ends([Some(3), Some(3)]);
    scribe.bystander(Prefix::Plain, 0..1, 21);
    scribe.note(THERE, 70..71, Action::Confirm(value(21)), Outcome::Found(Some(Found::Value(value(21)))));
    scribe.publishes(31..33, 60, &[31, 32]);
    scribe.ends([Some(21), Some(21)]);
    scribe.bystander(Prefix::Deletes, 0..1, 22);
    scribe.ends([Some(22), None]);
    scribe.key = Key::new(Kind::Session(HERE), 0);
    scribe.set_for(HERE, 0..1, 23, 1_000);
    scribe.ends([Some(23), Some(23)]);
    scribe.key = Key::new(Kind::Account(Some(HERE), 0), 0);
    scribe.view(5, [Some(Found::Number(-1)), Some(Found::Number(1)), None, None]);
    scribe.id(HERE, 0..1, 1);
    scribe.key = Key::new(Kind::Tracked(HERE), 0);
    scribe.note(HERE, 0..1, Action::Track, Outcome::Was(true));
    scribe.history.refused_news.insert(HERE, 0);
    scribe.flush(THERE, 80..81, 1);
    scribe.counts_twice(2);
    scribe.counts_twice_as(Pattern::Bits, 2);
    scribe.key = MEMBERS;
    scribe.add(HERE, 0, 24, Type::Hash);
    scribe.ends_with_members(Type::Hash, &[24]);
    scribe.adds_and_takes(Id { ms: 1, sequence: 1 }, 25);
    scribe.field_step(HERE, 0, fields::What::Set("a", value(26), None));
    scribe.ends_with_field(Some(26));
    scribe.key = OWN;
    scribe.set(HERE, 0..1, 11);
    scribe.read(HERE, 2..3, Some(11));
    scribe.ends([Some(11), Some(11)]);
    scribe
}
