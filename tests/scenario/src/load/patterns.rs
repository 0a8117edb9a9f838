//! What a client does with bitmaps, logs, HyperLogLogs, buffers and rate limiters. Each counts its increments.

use node_protocol::resp::Value;
use node_store::types::hyperloglog::register_of;
use rand::RngExt;

use super::{
    client::{Client, outcome, owned},
    door::{Door, Request},
};
use crate::{
    history::{Action, Found, Key, Kind, Outcome},
    key::Pattern,
    limits,
    members::LAST,
};

/// The time to live of a window, in milliseconds. It lasts beyond the end of any run.
const WINDOW_MS: &str = "86400000";
/// The registers of a HyperLogLog.
const REGISTERS: u32 = 1 << 14;

impl<D: Door> Client<D> {
    /// Does one step with one of two keys of a pattern. Only the second one is ever deleted, or holds a hash.
    pub(super) async fn on_pattern(&mut self) {
        let mark = u32::from(self.seat.id.0) * limits::PATTERN_STEPS_MAX + self.pattern_steps;
        if self.pattern_steps == limits::PATTERN_STEPS_MAX || mark >= REGISTERS {
            return;
        }
        self.pattern_steps += 1;
        let pattern = Pattern::ALL[self.random.random_range(0..Pattern::ALL.len())];
        let number = self.random.random_range(0..self.load.keys.min(2));
        let is_typed = pattern == Pattern::Buffer && number == 1;
        let key = Key { database: Key::DATABASES - 1, is_typed, ..Key::new(Kind::Pattern(pattern), number) };
        let name = &self.name(key);
        let (action, commands) = match (pattern, self.random.random_range(0..12)) {
            (_, 0) => return drop(self.act(key, Action::Get).await),
            (Pattern::Buffer, 1..6) if self.seat.region.0 == 0 && is_typed => {
                (Action::Drain, vec![owned(&["HGET", name, LAST]), owned(&["DEL", name])])
            }
            (Pattern::Buffer, 1..6) if self.seat.region.0 == 0 => (Action::Drain, vec![owned(&["GETDEL", name])]),
            (Pattern::Buffer, _) if is_typed => (Action::Increment, vec![owned(&["HINCRBY", name, LAST, "1"])]),
            (Pattern::Buffer, _) => (Action::Increment, vec![owned(&["INCR", name])]),
            (_, 1) if number == 1 => return drop(self.act(key, Action::Delete).await),
            (Pattern::Bits, _) => (Action::Increment, vec![owned(&["SETBIT", name, &(8 * mark + 7).to_string(), "1"])]),
            (Pattern::Log, _) => (Action::Increment, vec![owned(&["APPEND", name, "\x01"])]),
            (Pattern::Visitors, _) => (Action::Increment, vec![owned(&["PFADD", name, &element_of(mark)])]),
            (Pattern::Window, _) => {
                (Action::Increment, vec![owned(&["INCR", name]), owned(&["PEXPIRE", name, WINDOW_MS, "NX"])])
            }
        };
        let ((region, route), called) = (self.home(), self.door.now());
        let outcome = match self.door.send(Request { region, route, key, commands }).await {
            Ok(reply) if action == Action::Drain => Outcome::Number(drained(&reply.value)),
            Ok(_) => Outcome::Done,
            failed => outcome(action, failed),
        };
        self.note(region, key, called, action, outcome);
    }
}

/// Returns an element that raises the register with this index.
fn element_of(register: u32) -> String {
    let raises = |number: &u32| u32::from(register_of(itoa::Buffer::new().format(*number).as_bytes()).0) == register;
    (0..u32::MAX).find(raises).expect("each register has some elements").to_string()
}

fn drained(reply: &Value) -> i64 {
    match (reply, Found::of(reply)) {
        (Value::Array(replies), _) => replies.first().map_or(0, drained),
        (_, Some(Found::Number(number))) => number,
        _ => 0,
    }
}
