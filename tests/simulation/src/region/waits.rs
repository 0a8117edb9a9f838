//! `REGION TOKEN`, `REGION AWAIT` and `REGION WAIT`: asks the store what the server's `waiting` asks it.

use std::time::Duration;

use clock::{Now, Origin, Time};
use node_core::{
    command_table::CommandId,
    resp::{Args, Value},
    store::Token,
};

use super::{Process, clients::Outcome};
use crate::Broken;

/// What a wait notes when it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Waiting {
    origin: Origin,
    until: Time,
    /// In local time.
    deadline: Duration,
}

impl Process {
    /// Executes one of these commands, or continues to. Returns `None` for all others.
    pub(super) fn wait_for_regions(
        &self,
        (id, args): (CommandId, Args<'_>),
        waiting: Option<Waiting>,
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
            let token = Token::new(store.origin(), store.last_stamp());
            return Some(Outcome::Replied(Value::Bulk(token.to_string().into_bytes()), None));
        }
        let waiting = waiting.unwrap_or_else(|| {
            let deadline = now.monotonic + Duration::from_millis(parse(&args[3]));
            Waiting { origin: store.origin(), until: store.last_stamp(), deadline }
        });
        let (reached, wanted) = if id == CommandId::RegionAwait {
            let is_reached = self.broken == Some(Broken::AwaitsNothing)
                || parse::<Token>(&args[2]).is_reached(store.origin(), &store.seen_minima(now));
            (usize::from(is_reached), 1)
        } else {
            let past = store.matrix().regions_past(waiting.origin, waiting.until, store.owned().as_deref());
            let wanted = parse(&args[2]);
            (if self.broken == Some(Broken::WaitsForNoRegion) { wanted } else { past }, wanted)
        };
        let is_over = reached >= wanted || now.monotonic >= waiting.deadline || store.origin() != waiting.origin;
        Some(if is_over { Outcome::Replied(Value::Integer(reached as i64), None) } else { Outcome::NotYet(waiting) })
    }
}

fn parse<T: std::str::FromStr>(word: &[u8]) -> T {
    str::from_utf8(word).ok().and_then(|text| text.parse().ok()).expect("the load sends valid arguments")
}
