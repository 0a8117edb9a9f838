//! What a client does with the streams of all regions: it adds, trims, consumes and acknowledges.

use std::time::Duration;

use node_protocol::resp::Value;
use rand::RngExt;

use super::{
    client::{Client, owned},
    door::{Door, Failure, Request},
};
use crate::{
    history::{Key, Kind},
    limits,
    streams::{Step, TAKEN_MAX, What, elements, entries, id_in},
};

const GROUP: &str = "workers";
/// How many streams there are.
const STREAMS: u32 = 2;
/// How many of the latest entries a trim leaves.
const KEPT: usize = 60;

impl<D: Door> Client<D> {
    /// Does one step with one of the streams.
    pub(super) async fn on_stream(&mut self) {
        if self.stream_steps == limits::CHANGES_MAX {
            return;
        }
        self.stream_steps += 1;
        let number = self.random.random_range(0..self.load.keys.min(STREAMS));
        let key = Key { database: Key::DATABASES - 1, ..Key::new(Kind::Stream, number) };
        match self.random.random_range(0..20) {
            0 => self.trim(key).await,
            1..12 => self.add_entry(key).await,
            _ => self.consume(key).await,
        }
    }

    async fn add_entry(&mut self, key: Key) {
        let (value, called) = (self.value(), self.door.now());
        match self.send(self.home(), key, &["XADD", &self.name(key), "*", "value", &self.text(value)]).await {
            Err(Failure::Refused(_)) => {}
            reply => self.note_step(key, called, What::Add(value, reply.ok().and_then(|reply| id_in(&reply.value)))),
        }
    }

    async fn trim(&mut self, key: Key) {
        let id_of = |step: &Step| if let What::Add(_, id) = step.what { id.filter(|_| step.key == key) } else { None };
        let Some(id) = self.door.history().borrow().streams.iter().rev().filter_map(id_of).nth(KEPT) else { return };
        self.note_step(key, self.door.now(), What::Trim(id));
        _ = self.send(self.home(), key, &["XTRIM", &self.name(key), "MINID", &id.to_string()]).await;
    }

    async fn consume(&mut self, key: Key) {
        let (name, (region, route), called) = (self.name(key), self.home(), self.door.now());
        let (consumer, count) = (self.seat.id.0.to_string(), TAKEN_MAX.to_string());
        let commands = vec![
            owned(&["XREADGROUP", "GROUP", GROUP, &consumer, "COUNT", &count, "STREAMS", &name, ">"]),
            owned(&["XRANGE", &name, "-", "+"]),
        ];
        let reply = match self.door.send(Request { region, route, key, commands }).await {
            Ok(reply) => reply.value,
            Err(Failure::Refused(_)) => return,
            Err(Failure::Unknown(_)) => return self.note_step(key, called, What::MayTake),
        };
        let [streams, shown] = elements(&reply) else { return };
        if let Value::Error(_) = streams {
            _ = self.send((region, route), key, &["XGROUP", "CREATE", &name, GROUP, "0", "MKSTREAM"]).await;
            return;
        }
        let taken = elements(streams).first().and_then(|stream| elements(stream).last()).map_or(vec![], entries);
        let ids: Vec<_> = taken.iter().map(|(id, _)| id.to_string()).collect();
        self.note_step(key, called, What::Take { taken, shown: entries(shown) });
        if !ids.is_empty() {
            let words: Vec<_> = ["XACK", &name, GROUP].into_iter().chain(ids.iter().map(String::as_str)).collect();
            _ = self.send((region, route), key, &words).await;
        }
    }

    fn note_step(&self, key: Key, called: Duration, what: What) {
        let step = Step { region: self.seat.region, key, called, returned: self.door.now(), what };
        self.door.history().borrow_mut().streams.push(step);
    }
}
