//! A client of the load: its pace, and the steps from which features are built. Each step records what it saw.

use std::time::Duration;

use node_protocol::resp::Value;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::{
    Load,
    door::{Door, Failure, Node, Reply, Request, Route},
};
use crate::{
    history::{Action, ClientId, Found, Key, Kind, Operation, Outcome, RegionIndex, ValueId},
    members::{self, LAST, is_wrong_type},
};

/// One of this many clients uses the proxy port.
const PROXIED: u16 = 4;

/// What a client does. A feature that waits for long, or must not be kept waiting, has clients of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It chooses each step from the mix.
    Mixed,
    /// It keeps sessions alive.
    Sessions,
    /// It writes, and waits until other regions have the write.
    Waits,
    /// It tracks keys that others change.
    Tracking,
    /// It writes keys, and announces them in messages.
    Publisher,
    /// It listens to the messages of all regions, and reads what they announce.
    Subscriber,
    /// It takes ids from counters with a home.
    Ids,
}

/// A client's place in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seat {
    /// Its number.
    pub id: ClientId,
    /// Its region.
    pub region: RegionIndex,
    /// What it does.
    pub role: Role,
}

/// A client. Its choices depend only on the seed and on the replies that it gets.
#[derive(Debug)]
pub struct Client<D> {
    pub(super) door: D,
    pub(super) load: Load,
    pub(super) seat: Seat,
    /// How many regions there are.
    pub(super) regions: u8,
    pub(super) random: Pcg64Mcg,
    /// How many values, bystanders, flushes, changes of members and steps with streams, fields and patterns it has
    /// sent.
    values: u32,
    pub(super) bystanders: u32,
    pub(super) flushes: u32,
    pub(super) changes: u32,
    pub(super) stream_steps: u32,
    pub(super) field_steps: u32,
    pub(super) pattern_steps: u32,
}

impl<D: Door> Client<D> {
    /// Creates a client of one of this many regions.
    pub fn new(door: D, load: &Load, seed: u64, seat: Seat, regions: u8) -> Self {
        let random = Pcg64Mcg::seed_from_u64(seed.wrapping_mul(1 << 16).wrapping_add(seat.id.0.into()));
        Self {
            door,
            load: load.clone(),
            seat,
            regions,
            random,
            values: 0,
            bystanders: 0,
            flushes: 0,
            changes: 0,
            stream_steps: 0,
            field_steps: 0,
            pattern_steps: 0,
        }
    }

    /// Runs until the load is over.
    pub async fn run(mut self) {
        match self.seat.role {
            Role::Mixed => self.mix().await,
            Role::Sessions => self.keep_sessions().await,
            Role::Waits => self.wait_for_regions().await,
            Role::Tracking => self.track().await,
            Role::Publisher => self.publish().await,
            Role::Subscriber => self.subscribe().await,
            Role::Ids => self.take_ids().await,
        }
    }

    async fn mix(&mut self) {
        self.place_bystanders().await;
        let mut took = Duration::ZERO;
        while self.rest(self.load.interval().saturating_sub(took)).await {
            let (began, feature) = (self.door.now(), self.load.mix.choose(&mut self.random));
            self.use_feature(feature).await;
            took = self.door.now().saturating_sub(began);
        }
    }

    /// Pauses for this long on average. Returns whether the load goes on.
    pub(super) async fn rest(&mut self, mean: Duration) -> bool {
        if !self.door.is_over() {
            let time = self.random.random_range(Duration::ZERO..=mean * 2);
            self.door.pause(time).await;
        }
        !self.door.is_over()
    }

    /// Returns a value that was never written before.
    pub(super) fn value(&mut self) -> ValueId {
        self.values += 1;
        ValueId { client: self.seat.id, number: self.values }
    }

    pub(super) fn text(&self, value: ValueId) -> String {
        value.text(self.load.value_size.as_usize())
    }

    pub(super) fn name(&self, key: Key) -> String {
        key.name(&self.door.tag(key.number))
    }

    /// Returns one of the few keys of a kind.
    pub(super) fn key(&mut self, kind: Kind) -> Key {
        Key::new(kind, self.random.random_range(0..self.load.fewer()))
    }

    /// Returns another region, if there is one.
    pub(super) fn elsewhere(&mut self) -> Option<RegionIndex> {
        let step = (self.regions > 1).then(|| self.random.random_range(1..self.regions))?;
        Some(RegionIndex((self.seat.region.0 + step) % self.regions))
    }

    /// Returns the usual way of this client to the primaries of its region.
    pub(super) fn home(&self) -> (RegionIndex, Route) {
        let is_proxied = self.seat.role == Role::Mixed && self.seat.id.0 % PROXIED == PROXIED - 1;
        (self.seat.region, if is_proxied { Route::Proxy } else { Route::Primary })
    }

    /// Sends one command, and records nothing.
    pub(super) async fn send(&mut self, to: (RegionIndex, Route), key: Key, words: &[&str]) -> Result<Reply, Failure> {
        self.door.send(Request { region: to.0, route: to.1, key, commands: vec![owned(words)] }).await
    }

    /// Runs an action on a key in the client's own region.
    pub(super) async fn act(&mut self, key: Key, action: Action) -> Outcome {
        self.act_at(self.home(), key, action).await.0
    }

    /// Runs an action on a key, and records it. Also returns the node that answered.
    pub(super) async fn act_at(
        &mut self,
        to: (RegionIndex, Route),
        key: Key,
        action: Action,
    ) -> (Outcome, Option<Node>) {
        let called = self.door.now();
        let (outcome, node) = self.perform(to, key, action).await;
        self.note(to.0, key, called, action, outcome.clone());
        (outcome, node)
    }

    /// As [`act_at`](Self::act_at), but records nothing.
    pub(super) async fn perform(
        &mut self,
        to: (RegionIndex, Route),
        key: Key,
        action: Action,
    ) -> (Outcome, Option<Node>) {
        let name = self.name(key);
        let expire = |ttl: Duration| owned(&["PEXPIRE", &name, &ttl.as_millis().to_string()]);
        let commands = match action {
            Action::Get | Action::Follow(_) | Action::Confirm(_) => return self.read(to, key).await,
            Action::Set(value, ttl) => match (value.type_at(key), ttl) {
                (Some(of), _) => {
                    let delete = (!matches!(key.kind, Kind::Bystander(_))).then(|| owned(&["DEL", &name]));
                    delete.into_iter().chain([of.add(&name, value)]).chain(ttl.map(expire)).collect()
                }
                (None, None) => vec![owned(&["SET", &name, &self.text(value)])],
                (None, Some(ttl)) => {
                    vec![owned(&["SET", &name, &self.text(value), "PX", &ttl.as_millis().to_string()])]
                }
            },
            Action::Delete => vec![owned(&["DEL", &name])],
            Action::Expire(ttl) => vec![expire(ttl)],
            Action::Increment if key.is_typed && key.number.is_multiple_of(2) => {
                vec![owned(&["HINCRBY", &name, LAST, "1"])]
            }
            Action::Increment if key.is_typed => vec![owned(&["ZINCRBY", &name, "1", LAST])],
            Action::Increment => vec![owned(&["INCR", &name])],
            Action::Add(value, of) => vec![owned(&["EXISTS", &name]), of.add(&name, value)],
            Action::Remove(value, of) => vec![of.remove(&name, value)],
            Action::Flush | Action::Fill(..) | Action::Transfer | Action::Track | Action::Drain => {
                unreachable!("{action:?} is not one request for one key")
            }
        };
        let reply = self.door.send(Request { region: to.0, route: to.1, key, commands }).await;
        let node = reply.as_ref().ok().map(|reply| reply.node);
        (outcome(action, reply), node)
    }

    async fn read(&mut self, to: (RegionIndex, Route), key: Key) -> (Outcome, Option<Node>) {
        let (name, mut node) = (self.name(key), None);
        let ask = async |words: &[&str]| {
            let reply = self.send(to, key, words).await?;
            node = Some(reply.node);
            Ok(reply.value)
        };
        match members::read(key, &name, ask).await {
            Ok(found) => (Outcome::Found(found), node),
            Err(failure) => (outcome(Action::Get, Err(failure)), None),
        }
    }

    /// Records an operation that has just returned.
    pub(super) fn note(&self, region: RegionIndex, key: Key, called: Duration, action: Action, outcome: Outcome) {
        let (client, returned) = (self.seat.id, self.door.now());
        let operation = Operation { client, region, key, called, returned, action, outcome };
        self.door.history().borrow_mut().operations.push(operation);
    }
}

/// Returns the outcome of a reply.
pub(super) fn outcome(action: Action, reply: Result<Reply, Failure>) -> Outcome {
    let value = match reply {
        Ok(reply) => reply.value,
        Err(Failure::Refused(error)) => return Outcome::Refused(error),
        Err(Failure::Unknown(error)) => return Outcome::Unknown(error),
    };
    match (action, value) {
        (Action::Set(..) | Action::Flush, Value::Simple(_)) => Outcome::Done,
        (Action::Set(..) | Action::Transfer, Value::Array(_)) => Outcome::Done,
        (Action::Set(..), Value::Integer(_)) => Outcome::Done,
        (Action::Add(..), Value::Array(replies)) if replies.iter().any(is_wrong_type) => Outcome::WrongType,
        (Action::Add(..), Value::Array(replies)) if matches!(replies[..], [Value::Integer(_), Value::Integer(_)]) => {
            Outcome::Was(replies[0] != Value::Integer(0))
        }
        (Action::Increment, score) if let Some(Found::Number(number)) = Found::of(&score) => Outcome::Number(number),
        (Action::Remove(..), reply) if is_wrong_type(&reply) => Outcome::WrongType,
        (Action::Delete | Action::Expire(_) | Action::Fill(..), Value::Integer(count)) => Outcome::Was(count > 0),
        (Action::Increment | Action::Remove(..), Value::Integer(number)) => Outcome::Number(number),
        (_, other) => Outcome::Unknown(format!("an answer of another kind: {other:?}")),
    }
}

pub(super) fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}
