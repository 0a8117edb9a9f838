//! What a client does for each feature of the mix.
//!
//! **A new feature adds itself here:** a weight in [`Mix`](super::Mix), a variant of [`Feature`], and a method that
//! sends its commands. It then runs in every simulated world and in every scenario, under all their faults.

use std::time::Duration;

use node_protocol::{resp::Value, slot::Slot};
use rand::{RngExt, seq::IndexedRandom};

use super::{
    client::{Client, outcome, owned},
    door::{Door, Reply, Request, Route},
};
use crate::{
    history::{Action, Flush, Found, Key, Kind, Outcome, ValueId, View},
    key::{Prefix, SET},
    limits,
};

/// One step of a client. [`Mix`](super::Mix) says what each is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feature {
    Set,
    Setex,
    Get,
    Del,
    Own,
    Incr,
    Expire,
    Follow,
    Bystander,
    Transfer,
    Transaction,
    Fill,
    Reach,
    Members,
    Flushdb,
    Flushall,
    Streams,
    Fields,
    Patterns,
    Exchange,
}

/// How many bystanders each client writes before its first step.
const BYSTANDERS_AT_FIRST: usize = 8;
/// Moves money between an account that the call declares and one that it does not.
const TRANSFER: &str = "return {redis.call('DECRBY', KEYS[1], ARGV[2]), redis.call('INCRBY', ARGV[1], ARGV[2])}";

impl<D: Door> Client<D> {
    pub(super) async fn use_feature(&mut self, feature: Feature) {
        match feature {
            Feature::Set => self.on_shared(self.load.keys, |client| Action::Set(client.value(), None)).await,
            Feature::Setex => {
                self.on_shared(self.load.mortal(), |client| Action::Set(client.value(), Some(client.load.ttl))).await;
            }
            Feature::Get => self.on_shared(self.load.keys, |_| Action::Get).await,
            Feature::Del => self.on_shared(self.load.mortal(), |_| Action::Delete).await,
            Feature::Own => self.on_own().await,
            Feature::Incr => self.on_counter().await,
            Feature::Expire => self.on_fading().await,
            Feature::Follow => {
                let (key, value) = (self.shared(self.load.keys), self.value());
                self.follow(key, value, self.load.patience).await;
            }
            Feature::Bystander => self.on_bystander().await,
            Feature::Transfer => self.on_accounts().await,
            Feature::Transaction => self.on_pieces().await,
            Feature::Fill => self.on_row(&[Prefix::Plain]).await,
            Feature::Reach => {
                let all = [Prefix::Invalidations, Prefix::Deletes, Prefix::Nothing, Prefix::Listed, Prefix::Shipped];
                self.on_row(&all).await;
            }
            Feature::Members => self.on_members().await,
            Feature::Flushdb => self.flush(Some(self.load.flushed)).await,
            Feature::Flushall => self.flush(None).await,
            Feature::Streams => self.on_stream().await,
            Feature::Fields => self.on_fields().await,
            Feature::Patterns => self.on_pattern().await,
            Feature::Exchange => {
                let is_read = self.random.random_ratio(1, 3);
                self.use_accounts(self.load.accounts(None), is_read).await;
            }
        }
    }

    /// Returns one of the first `count` shared keys.
    fn shared(&mut self, count: u32) -> Key {
        if self.random.random_range(0..100) < self.load.hot {
            return Key::new(Kind::Shared, 0);
        }
        let number = self.random.random_range(0..count);
        let database = self.random.random_ratio(1, 5).into();
        Key { database, is_typed: self.is_typed(), ..Key::new(Kind::Shared, number) }
    }

    /// Decides whether a key is typed. A load without such keys draws no number for that.
    fn is_typed(&mut self) -> bool {
        self.load.typed > 0 && self.random.random_range(0..100) < self.load.typed
    }

    async fn on_shared(&mut self, count: u32, action: impl FnOnce(&mut Self) -> Action) {
        let (key, action) = (self.shared(count), action(self));
        self.act(key, action).await;
    }

    async fn on_own(&mut self) {
        let key = Key { is_typed: self.is_typed(), ..self.key(Kind::Own(self.seat.region)) };
        let action = match self.random.random_range(0..10) {
            0..4 => Action::Set(self.value(), None),
            4 => Action::Delete,
            _ => Action::Get,
        };
        self.act(key, action).await;
    }

    async fn on_counter(&mut self) {
        let key = Key { is_typed: self.is_typed(), ..self.key(Kind::Counter) };
        let action = if self.random.random_ratio(1, 3) { Action::Get } else { Action::Increment };
        self.act(key, action).await;
    }

    async fn on_fading(&mut self) {
        let key = self.key(Kind::Expiring);
        let action = match self.random.random_range(0..3) {
            0 => Action::Set(self.value(), None),
            1 => Action::Expire(self.load.ttl),
            _ => Action::Get,
        };
        self.act(key, action).await;
    }

    /// Writes the first bystanders, without a pause, so that they are there before the first fault.
    pub(super) async fn place_bystanders(&mut self) {
        for _ in 0..BYSTANDERS_AT_FIRST {
            self.place_bystander().await;
        }
    }

    /// Writes another bystander, or reads one of any client.
    async fn on_bystander(&mut self) {
        let known = self.door.history().borrow().bystanders.choose(&mut self.random).copied();
        match known.filter(|_| self.random.random_ratio(2, 3)) {
            Some(key) => _ = self.act(key, Action::Get).await,
            None => self.place_bystander().await,
        }
    }

    async fn place_bystander(&mut self) {
        let ruled = [Prefix::Invalidations, Prefix::Deletes, Prefix::Nothing, Prefix::Listed, Prefix::Filled];
        let has_prefix = self.load.mix.reach > 0 && self.random.random_ratio(1, 2);
        let prefix = ruled.choose(&mut self.random).copied().filter(|_| has_prefix).unwrap_or(Prefix::Plain);
        let Some(key @ Key { kind: Kind::Bystander(value), .. }) = self.new_bystander(prefix) else { return };
        if prefix == Prefix::Filled {
            self.fill(key, value, false).await;
        } else {
            self.act(key, Action::Set(value, None)).await;
        }
    }

    /// Returns a new bystander in a slot whose other keys are deleted, unless the client has written its share.
    pub(super) fn new_bystander(&mut self, prefix: Prefix) -> Option<Key> {
        if self.bystanders == limits::BYSTANDERS_MAX {
            return None;
        }
        self.bystanders += 1;
        let number = self.random.random_range(0..self.load.mortal().min(limits::BYSTANDER_SLOTS_MAX));
        let database = self.random.random_range(0..=Key::DATABASES) % Key::DATABASES;
        let mut key = Key { database, prefix, ..Key::new(Kind::Bystander(self.value()), number) };
        key.is_typed = !key.is_filled() && self.is_typed();
        self.door.history().borrow_mut().bystanders.push(key);
        Some(key)
    }

    /// Moves money between two accounts of this region, or reads all accounts of any region.
    async fn on_accounts(&mut self) {
        let is_read = self.random.random_ratio(1, 3);
        let home = self.elsewhere().filter(|_| is_read && self.random.random_ratio(2, 3)).unwrap_or(self.seat.region);
        self.use_accounts(self.load.accounts(Some(home)), is_read).await;
    }

    /// Reads a set of accounts, or moves money between two of them.
    async fn use_accounts(&mut self, first: Key, is_read: bool) {
        if is_read {
            return self.view(first).await;
        }
        let (keys, amount) = (self.two_of(first), self.random.random_range(1..1_000).to_string());
        let [from, to] = keys.map(|key| self.name(key));
        let commands = if D::HAS_SERVERS && self.random.random_ratio(1, 2) {
            vec![owned(&["EVAL", TRANSFER, "1", &from, &to, &amount])]
        } else {
            vec![owned(&["DECRBY", &from, &amount]), owned(&["INCRBY", &to, &amount])]
        };
        self.change(keys.map(|key| (key, Action::Transfer)), commands).await;
    }

    /// Writes two pieces at once, or reads all of them.
    async fn on_pieces(&mut self) {
        let first = self.load.pieces()[self.random.random_range(0..2)];
        if self.random.random_ratio(1, 3) {
            return self.view(first).await;
        }
        let writes = self.two_of(first).map(|key| (key, self.value()));
        let commands =
            writes.iter().map(|(key, value)| owned(&["SET", &self.name(*key), &self.text(*value)])).collect();
        self.change(writes.map(|(key, value)| (key, Action::Set(value, None))), commands).await;
    }

    fn two_of(&mut self, key: Key) -> [Key; 2] {
        let one = self.random.random_range(0..SET);
        let other = (one + self.random.random_range(1..SET)) % SET;
        let set = key.set();
        [one, other].map(|index| set[usize::from(index)])
    }

    /// Sends one change, and records it for each of its keys, with the same client and time of the call.
    async fn change(&mut self, actions: [(Key, Action); 2], commands: Vec<Vec<String>>) {
        let ((region, route), called, (key, action)) = (self.home(), self.door.now(), actions[0]);
        let outcome = outcome(action, self.door.send(Request { region, route, key, commands }).await);
        actions.into_iter().for_each(|(key, action)| self.note(region, key, called, action, outcome.clone()));
    }

    /// Reads a set of accounts or pieces with one `MGET`, perhaps at a replica.
    async fn view(&mut self, key: Key) {
        let names: Vec<_> = key.set().into_iter().map(|key| self.name(key)).collect();
        let words: Vec<_> = ["MGET"].into_iter().chain(names.iter().map(String::as_str)).collect();
        let (region, route) = self.home();
        let route = if route == Route::Proxy { route } else { Route::AnyCopy };
        if let Ok(Reply { value: Value::Array(values), .. }) = self.send((region, route), key, &words).await {
            let view = View { region, key, at: self.door.now(), found: values.iter().map(Found::of).collect() };
            self.door.history().borrow_mut().views.push(view);
        }
    }

    /// Reads, fills, writes or deletes a row with one of these prefixes.
    async fn on_row(&mut self, prefixes: &[Prefix]) {
        let prefix = prefixes[self.random.random_range(0..prefixes.len())];
        let key = Key { prefix, database: self.random.random_ratio(1, 4).into(), ..self.key(Kind::Row) };
        let value = self.value();
        match self.random.random_range(0..8) {
            0..2 => _ = self.act(key, Action::Get).await,
            2 => _ = self.act(key, Action::Delete).await,
            3 => _ = self.act(key, Action::Set(value, None)).await,
            choice => self.fill(key, value, choice == 4).await,
        }
    }

    /// Reads a key, and fills it if a token comes with the reply. The row may change while the reader loads it.
    async fn fill(&mut self, key: Key, value: ValueId, changes: bool) {
        let (home, name, called) = (self.home(), self.name(key), self.door.now());
        let reply = self.send(home, key, &["CACHE", "GET", &name, "TIMEOUT", "300"]).await;
        let Ok(Reply { value: Value::Array(reply), .. }) = reply else { return };
        let [_, found, token] = &reply[..] else { return };
        if key.kind == Kind::Row {
            self.note(home.0, key, called, Action::Get, Outcome::Found(Found::of(found)));
        }
        let Value::Bulk(token) = token else { return };
        let (action, token): (_, &str) = (Action::Fill(value, self.door.now()), &String::from_utf8_lossy(token));
        if changes {
            self.door.pause(Duration::from_millis(1)).await;
            self.act(key, Action::Delete).await;
        }
        let (text, called) = (self.text(value), self.door.now());
        let outcome = match outcome(action, self.send(home, key, &["CACHE", "SET", &name, token, &text]).await) {
            Outcome::Was(true) => Outcome::Done,
            other => other,
        };
        self.note(home.0, key, called, action, outcome);
        if changes {
            self.act(key, Action::Get).await;
        }
    }

    /// Flushes one database, or all, at one primary.
    async fn flush(&mut self, database: Option<u8>) {
        if self.flushes == limits::FLUSHES_MAX {
            return;
        }
        self.flushes += 1;
        let (region, key) = (self.seat.region, Key { database: database.unwrap_or(0), ..self.shared(self.load.keys) });
        let (_, Some(node)) = self.act_at((region, Route::Primary), key, Action::Get).await else { return };
        let (called, word) = (self.door.now(), if database.is_some() { "FLUSHDB" } else { "FLUSHALL" });
        let reply = self.send((region, Route::Node(node)), key, &[word]).await;
        let slots = reply.as_ref().ok().and_then(|reply| reply.flushed.as_ref());
        let numbers = slots.map(|slots| {
            (0..self.load.keys).filter(|number| slots.contains(Slot::of(self.door.tag(*number).as_bytes()))).collect()
        });
        let outcome = match outcome(Action::Flush, reply) {
            Outcome::Done if numbers.is_none() => Outcome::Unknown("slots were moving".to_owned()),
            outcome => outcome,
        };
        let (client, returned) = (self.seat.id, self.door.now());
        let flush = Flush { client, region, database, numbers, called, returned, outcome };
        self.door.history().borrow_mut().flushes.push(flush);
    }
}
