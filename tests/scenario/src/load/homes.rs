//! Ids from counters with a home, which the clients of all regions take, and whose home they keep moving.

use node_protocol::resp::Value;
use rand::RngExt;

use super::{
    client::Client,
    door::{Door, Route},
    roles::SLOWER,
};
use crate::{
    history::{Action, Key, Kind, Operation, Outcome},
    key::Prefix,
};

/// How many counters there are.
const COUNTERS: u32 = 3;
/// One of this many steps moves the home.
const MOVES: u32 = 40;

impl<D: Door> Client<D> {
    /// Takes ids, at any port of its region.
    pub(super) async fn take_ids(&mut self) {
        while self.rest(self.load.interval() * SLOWER).await {
            let counter = Key::new(Kind::Counter, self.random.random_range(0..COUNTERS) % self.load.keys);
            let key = Key { database: Key::DATABASES - 1, prefix: Prefix::Homed, ..counter };
            let Self { seat, random, .. } = self;
            let (client, region) = (seat.id, seat.region);
            let to = (region, if random.random_ratio(1, 3) { Route::Proxy } else { Route::Primary });
            if random.random_ratio(1, MOVES) {
                let name = self.door.history().borrow().name(region).to_owned();
                _ = self.send(to, key, &["REGION", "HOME", Prefix::Homed.text(), &name]).await;
                continue;
            }
            let (name, called) = (self.name(key), self.door.now());
            if let Ok(Value::Integer(id)) = self.send(to, key, &["INCR", &name]).await.map(|reply| reply.value) {
                let (returned, action, outcome) = (self.door.now(), Action::Increment, Outcome::Number(id));
                let taken = Operation { client, region, key, called, returned, action, outcome };
                self.door.history().borrow_mut().ids.push(taken);
            }
        }
    }
}
