//! `REGION TOKEN`, `REGION AWAIT` and `REGION WAIT`: asks the store what the server's `waiting` asks it.

use std::time::Duration;

use clock::Now;
use node_protocol::{
    command_table::CommandId,
    resp::{Args, Value},
};
use node_store::{Reached, Store, Token, Wait};

use super::{Process, Region, clients::Outcome};
use crate::Broken;

/// A wait that has begun.
#[derive(Clone, Debug)]
pub(crate) struct Waiting {
    /// The token of `REGION AWAIT`.
    token: Option<Token>,
    /// The reply that ends the wait.
    wanted: usize,
    wait: Wait,
    /// The waits of the primaries that are asked about slots that have moved, with their indexes.
    asked: Vec<(usize, Wait)>,
    /// In local time.
    deadline: Duration,
}

impl Process {
    /// Executes one of these commands, or continues to. Returns `None` for all others.
    pub(super) fn wait_for_regions(
        &self,
        (id, args): (CommandId, Args<'_>),
        waiting: Option<Box<Waiting>>,
        now: Now,
    ) -> Option<Outcome> {
        if !matches!(id, CommandId::RegionToken | CommandId::RegionAwait | CommandId::RegionWait) {
            return None;
        }
        let store = &self.store;
        if self.speaks.is_none() {
            return Some(Outcome::Refused);
        }
        if id == CommandId::RegionToken {
            return Some(Outcome::Replied(Value::Bulk(store.token().to_string().into_bytes()), None));
        }
        let is_await = id == CommandId::RegionAwait;
        let mut waiting = waiting.unwrap_or_else(|| {
            let (token, wanted) = if is_await { (Some(parse(&args[2])), 1) } else { (None, parse(&args[2])) };
            let deadline = now.monotonic + Duration::from_millis(parse(&args[3]));
            Box::new(Waiting { wait: begin(store, token.as_ref()), token, wanted, asked: Vec::new(), deadline })
        });
        let reached = if self.broken == Some(if is_await { Broken::AwaitsNothing } else { Broken::WaitsForNoRegion }) {
            waiting.wanted
        } else if is_await && !self.has_lease(now.monotonic) {
            0
        } else {
            waiting.wait.reached(store, |_| 0)
        };
        let is_over = reached >= waiting.wanted || now.monotonic >= waiting.deadline || waiting.wait.is_void(store);
        Some(if is_over { Outcome::Replied(Value::Integer(reached as i64), None) } else { Outcome::NotYet(waiting) })
    }
}

impl Region {
    /// Asks the other primaries about the slots that have left the node at `index`. Their answers take no time.
    pub(super) fn ask_owners(&self, index: usize, waiting: &mut Waiting) {
        let (mut open, mut unasked) = (waiting.wait.elsewhere().clone(), waiting.wait.elsewhere().clone());
        if open.is_empty() {
            return;
        }
        let serves =
            |process: &Process| process.speaks.is_some() && process.has_lease(process.clock.at(self.now).monotonic);
        waiting
            .asked
            .retain(|(other, wait)| serves(&self.processes[*other]) && !wait.is_void(&self.processes[*other].store));
        let mut reached = Reached::ALL;
        for (other, wait) in &mut waiting.asked {
            let answer = wait.here(&self.processes[*other].store, |_| 0);
            unasked.subtract(wait.slots());
            if answer.count() >= waiting.wanted && wait.slots().meets(&open) {
                reached = reached.meet(answer);
                open.subtract(wait.slots());
            }
        }
        if open.is_empty() {
            return waiting.wait.handle_answer(&self.processes[index].store, reached);
        }
        for (other, process) in self.processes.iter().enumerate() {
            if serves(process) && process.store.claim().slots.meets(&unasked) {
                waiting.asked.push((other, begin(&process.store, waiting.token.as_ref())));
            }
        }
    }
}

fn begin(store: &Store, token: Option<&Token>) -> Wait {
    token.map_or_else(|| Wait::for_regions(store), |token| Wait::for_token(store, token.clone()))
}

fn parse<T: std::str::FromStr>(word: &[u8]) -> T {
    str::from_utf8(word).ok().and_then(|text| text.parse().ok()).expect("the load sends valid arguments")
}
