//! Requests whose keys span several slots.
//!
//! While one shard owns all of them, its primary gets the request as it is, and carries it out atomically like a lone
//! node. Otherwise the keys are *apart*: a command such as MGET is [split](Request::split) by slot, and any other is
//! refused.
//!
//! The request goes to the owner of its first key. The map may be out of date, so only the refusal of that node shows
//! for certain that the keys are apart: it serves the first key, and redirects another. A node of an earlier version
//! answers CROSSSLOT instead.
//!
//! A later request on one of the slots waits for the next run. So it cannot overtake the pieces of one that is split
//! after a refusal.

use node_cluster::ClusterMap;
use node_protocol::{
    command_table::Command,
    resp::{Args, ArgsBuf},
    slot::{Slot, SlotSet},
};

use super::plan::{Request, Subrequest, Target};

/// The error for keys that are apart. It begins with the words of Redis.
pub(super) const APART: &str = "CROSSSLOT Keys in request don't hash to the same slot, and belong to several shards. \
                                Give them the same {hash tag}, or run the region as one shard.";

/// Returns the slots of these keys, unless they are apart.
pub(super) fn together<'k>(keys: impl Iterator<Item = &'k [u8]>, map: &ClusterMap) -> Option<SlotSet> {
    let mut slots = keys.map(Slot::of).peekable();
    let owner = map.owner(*slots.peek()?);
    slots.map(|slot| (map.owner(slot) == owner).then_some(slot)).collect()
}

impl Request {
    /// Makes this the request for a command on keys of these `slots`, which one shard owns.
    pub(super) fn spanning(mut self, slots: SlotSet, command: &'static Command, args: Args<'_>) -> Self {
        self.subrequests[0].span = slots;
        Self { whole: Some(Box::new((command, ArgsBuf::from(args)))), ..self }
    }

    /// Splits a command whose keys have turned out to be apart, or else gives it up. Returns whether it is split.
    pub(super) fn split_if_apart(&mut self) -> bool {
        let Some(apart) = self.subrequests.iter_mut().find(|subrequest| subrequest.is_apart()) else { return false };
        let pieces = self.whole.take().and_then(|whole| Self::split(whole.0, whole.1.as_args()).ok()?);
        let Some(Self { subrequests, join, .. }) = pieces else {
            apart.give_up();
            return false;
        };
        (self.subrequests, self.join) = (subrequests, join);
        true
    }
}

impl Subrequest {
    /// Returns the slots of its keys, as far as they are known.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        let first = if let Target::Slot(slot) = self.target { Some(slot) } else { None };
        first.into_iter().chain(self.span.iter())
    }

    /// Returns whether it was refused because its keys are apart.
    pub(super) fn is_apart(&self) -> bool {
        self.answer.is_none() && self.refusal.starts_with("CROSSSLOT ")
    }

    /// Returns whether a refusal redirects another key than the first.
    pub(super) fn is_for_other_key(&self, refusal: &str) -> bool {
        let moved = refusal.strip_prefix("MOVED ").and_then(|rest| Slot::new(rest.split(' ').next()?.parse().ok()?));
        moved.is_some_and(|moved| matches!(self.target, Target::Slot(first) if first != moved))
    }
}
