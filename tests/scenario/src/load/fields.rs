//! What a client does with the hashes whose fields expire.

use std::time::Duration;

use rand::RngExt;

use super::{
    client::{Client, owned},
    door::{Door, Failure, Request},
};
use crate::{
    fields::{self, CONTESTED, LONG, Step, What},
    history::{Found, Key, Kind},
    limits,
    streams::elements,
};

/// How many such hashes there are. Only the first gets large.
const HASHES: u32 = 3;
/// The fields of one write that makes a hash large.
const BULK: usize = 140;

impl<D: Door> Client<D> {
    /// Does one step with one of the hashes.
    pub(super) async fn on_fields(&mut self) {
        if self.field_steps == limits::CHANGES_MAX {
            return;
        }
        self.field_steps += 1;
        let number = self.random.random_range(0..self.load.keys.min(HASHES));
        let key = Key { database: Key::DATABASES - 1, ..Key::new(Kind::Fields, number) };
        let (name, field) = (self.name(key), CONTESTED[self.random.random_range(0..CONTESTED.len())]);
        let short = Duration::from_millis(self.random.random_range(1..=self.load.ttl.as_millis().max(1) as u64));
        let ttl = [None, Some(LONG), Some(short), Some(short)][self.random.random_range(0..4)];
        let ms = ttl.unwrap_or(short).as_millis().to_string();
        let with = |command: &str, otherwise: &[&str], words: &[&str]| {
            let option: &[&str] = if ttl.is_some() { &["PX", &ms] } else { otherwise };
            vec![owned(&[&[command, &name], option, &["FIELDS"], words].concat())]
        };
        let (what, commands) = match self.random.random_range(0..40) {
            0 if number > 0 => (What::Remove(None), vec![owned(&["DEL", &name])]),
            0 => {
                let mut set = owned(&["HSETEX", &name, "PX", &short.as_millis().to_string(), "FIELDS"]);
                set.push(BULK.to_string());
                set.extend((0..BULK).flat_map(|index| [format!("bulk{index}"), index.to_string()]));
                (What::Other, vec![set])
            }
            1..4 => (What::Remove(Some(field)), vec![owned(&["HDEL", &name, field])]),
            4..12 => {
                let value = self.value();
                (What::Set(field, value, ttl), with("HSETEX", &[], &["1", field, &self.text(value)]))
            }
            12..24 => (What::Expire(field, None, ttl), with("HGETEX", &["PERSIST"], &["1", field])),
            // As a rate limiter does.
            24..30 => {
                let window = owned(&["HPEXPIRE", &name, &short.as_millis().to_string(), "NX", "FIELDS", "1", "count"]);
                (What::Other, vec![owned(&["HINCRBY", &name, "count", "1"]), window])
            }
            _ => (What::Read(Vec::new()), vec![owned(&["HGETALL", &name])]),
        };
        self.step_with_fields(key, what, commands).await;
    }

    async fn step_with_fields(&mut self, key: Key, what: What, commands: Vec<Vec<String>>) {
        let ((region, route), called) = (self.home(), self.door.now());
        let reply = self.door.send(Request { region, route, key, commands }).await;
        let what = match (what, &reply) {
            (_, Err(Failure::Refused(_))) | (What::Read(_), Err(_)) => return,
            (What::Read(_), Ok(reply)) => What::Read(fields::parse(&reply.value)),
            (What::Expire(field, _, ttl), Ok(reply)) => {
                let found = elements(&reply.value).first().and_then(Found::of);
                let Some(Found::Value(value)) = found else { return };
                What::Expire(field, Some(value), ttl)
            }
            (what, _) => what,
        };
        let (client, returned, is_done) = (self.seat.id, self.door.now(), reply.is_ok());
        self.door.history().borrow_mut().fields.push(Step { client, region, key, called, returned, is_done, what });
    }
}
