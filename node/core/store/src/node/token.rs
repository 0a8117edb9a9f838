//! Tokens: how far a node has written, for a client that moves to another region and wants to read its own writes
//! there.
//!
//! # When a token is reached
//! A token names an origin, a time, and the slots that the origin owned. It is reached when each of these slots has
//! seen the origin up to that time. That holds wherever the slot has moved, since `seen` moves with it.
//!
//! A slot that has left an origin sees no more of it, though. So it also counts once it is *overtaken*: it has seen any
//! origin of that region [`OVERTAKE_MARGIN`] beyond the time. That origin owned the slot later, and sends what it has
//! taken over before its watermark. This is used in two cases:
//!
//! - For slots that had left before the token was made. The token has the time of their last write.
//! - For slots of the token, if the origin is known to have outlived the token and gave them away. If it has failed,
//!   its last writes may be lost, and a later watermark proves nothing.
//!
//! A token without slots stands for all slots. Those are the tokens of single nodes, of earlier versions, and of
//! primaries with more than [`TOKEN_RANGES_MAX`] runs of slots.
//!
//! # Text
//! A token is a list of pairs of an origin and a hexadecimal number, joined by commas. A client that has written to
//! several primaries joins the tokens that they returned.
//!
//! ```text
//! 3.7@6b49d20012345678    the time
//! 3.7@0000001fff          after two zeros: the first and the last slot of a run, or nothing for no slots
//! 3.7@06b49d10000000000   after one zero: the last write to slots that had left
//! ```
//!
//! Earlier versions read each number as a time. None is later than the first, so they accept the token and wait for as
//! long as they did before.

use std::{fmt, str::FromStr, time::Duration};

use clock::{Origin, Time};
use node_protocol::slot::{SlotRange, SlotSet};

use super::Store;
use crate::{
    limits::{TOKEN_PAIRS_MAX, TOKEN_RANGES_MAX},
    progress::{Forgetting, Matrix},
};

/// Longer than the clocks of two primaries may differ.
pub(super) const OVERTAKE_MARGIN: Duration = Forgetting::DEFAULT.after;

/// How far one or more nodes have written. See the module documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token(Vec<Writes>);

/// The writes of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Writes {
    origin: Origin,
    until: Time,
    /// The slots that the node owned; `None` if they may be any.
    slots: Option<SlotSet>,
    /// The last write to a slot that the node had given away; zero if there was none.
    given_until: Time,
}

/// The reason why a text is not a valid token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseTokenError {
    /// More tokens are joined than a region has primaries.
    #[error("too many tokens")]
    TooMany,
    /// The text is not a list of pairs of an origin and a time.
    #[error("invalid token")]
    Invalid,
}

impl Store {
    /// Returns a token for everything that this node has written, and for what it has taken over from others.
    pub fn token(&self) -> Token {
        self.token_until(self.written_until())
    }

    /// Returns a token that need only cover these slots. It locks only their stripes.
    pub fn token_of(&self, slots: &SlotSet) -> Token {
        let issued = self.stripes_with(slots).iter().map(|index| self.lock(index).issued()).max();
        let taken_at = self.moves().taken_at;
        self.token_until(issued.unwrap_or(Time::ZERO).max(taken_at))
    }

    /// Returns a token that only a watermark from after this call reaches. So it also covers what this node has got of
    /// origins that have ended.
    pub fn token_after(&self, now: Time) -> Token {
        let promised = (0..self.stripes()).map(|index| self.lock(index).watermark(Time::ZERO));
        self.token_until(promised.fold(now.max(self.written_until()), Time::max).next())
    }

    fn token_until(&self, until: Time) -> Token {
        let owned = self.owned();
        let slots = owned.filter(|owned| owned.ranges().len() <= TOKEN_RANGES_MAX).map(|owned| (*owned).clone());
        let given_until = if slots.is_some() { self.moves().given_newest.min(until) } else { Time::ZERO };
        Token(vec![Writes { origin: self.origin(), until, slots, given_until }])
    }

    /// Returns those of `slots` that have seen `origin` less far than `time`.
    fn unseen(&self, slots: &SlotSet, origin: Origin, time: Time) -> SlotSet {
        let mut unseen = SlotSet::new();
        for index in self.stripes_with(slots).iter() {
            let stripe = self.lock(index);
            let runs = slots.ranges_in(stripe.slots()).flat_map(|slots| stripe.seen().runs_in(&slots, origin));
            runs.filter(|(_, seen)| *seen < time).for_each(|(slots, _)| unseen.insert_range(&slots));
        }
        unseen
    }

    /// Returns whether each of `slots` has seen some origin of the region of `origin` well beyond `time`.
    fn are_overtaken(&self, slots: &SlotSet, origin: Origin, time: Time) -> bool {
        let mut left = slots.clone();
        for index in 0..self.stripes() {
            let stripe = self.lock(index);
            for other in stripe.seen().origins().filter(|other| other.region() == origin.region()) {
                let runs = slots.ranges_in(stripe.slots()).flat_map(|slots| stripe.seen().runs_in(&slots, other));
                let past = runs.filter(|(_, seen)| *seen >= time.after(OVERTAKE_MARGIN));
                left.subtract(&past.map(|(slots, _)| slots).collect());
            }
            if left.ranges_in(stripe.slots()).next().is_some() {
                return false;
            }
        }
        true
    }
}

impl Token {
    /// Returns whether the slots that a node owns have everything that the token covers. Writes of its own region
    /// always count as present.
    pub fn is_reached(&self, store: &Store) -> bool {
        self.is_reached_in(store, &store.owned_or_all())
    }

    /// As [`is_reached`](Self::is_reached), for some of the slots that the node owns.
    pub fn is_reached_in(&self, store: &Store, slots: &SlotSet) -> bool {
        let matrix = store.matrix();
        // The base says nothing about a region that is not linked.
        let base = || (0..store.stripes()).map(|index| store.lock(index).seen().base_maximum()).max();
        let is_unknown = |writes: &Writes| matrix.has_left(writes.origin.region()) && Some(writes.until) <= base();
        self.foreign(store.origin()).all(|writes| !is_unknown(writes) && writes.have_arrived(store, &matrix, slots))
    }

    /// Returns a time before the token was made, unless all its writes are of the region of `own`.
    pub(super) fn earliest(&self, own: Origin) -> Option<Time> {
        // The token is made when its last part is.
        self.foreign(own).map(|writes| writes.until).max()
    }

    fn foreign(&self, own: Origin) -> impl Iterator<Item = &Writes> {
        self.0.iter().filter(move |writes| writes.origin.region() != own.region())
    }
}

impl Writes {
    fn have_arrived(&self, store: &Store, matrix: &Matrix, owned: &SlotSet) -> bool {
        let theirs = self.slots.as_ref().map_or_else(|| owned.clone(), |slots| slots.intersection(owned));
        let unseen = store.unseen(&theirs, self.origin, self.until);
        let were_given = || {
            let gave = match matrix.spoken_for(self.origin) {
                Some(slots) => !slots.meets(&unseen),
                None => matrix.idle_until(self.origin) >= self.until || self.may_be_others(store, matrix, &unseen),
            };
            gave && store.are_overtaken(&unseen, self.origin, self.until)
        };
        if !unseen.is_empty() && !were_given() {
            return false;
        }
        let mut others = owned.clone();
        others.subtract(&theirs);
        self.given_until == Time::ZERO
            || store.are_overtaken(&store.unseen(&others, self.origin, self.given_until), self.origin, self.given_until)
    }

    /// Returns whether the slots that have not seen a silent origin look like those of other shards, if the token does
    /// not tell: the origin was seen far enough in the remaining slots, or never in these.
    fn may_be_others(&self, store: &Store, matrix: &Matrix, unseen: &SlotSet) -> bool {
        let was_never_here = || store.unseen(unseen, self.origin, Time::ZERO.next()) == *unseen;
        self.slots.is_none()
            && matrix.speakers(self.origin.region()).count() > 1
            && (*unseen != store.owned_or_all() || was_never_here())
    }

    /// Adds what a further pair says, whose first zero is gone.
    fn add(&mut self, digits: &str) -> Option<()> {
        let Some(run) = digits.strip_prefix('0') else {
            self.given_until = time(digits)?;
            return Some(());
        };
        let slots = self.slots.get_or_insert_default();
        if !run.is_empty() {
            let run = u32::from_str_radix(run, 16).ok()?;
            slots.insert_range(&SlotRange::new((run >> 16) as u16..(run as u16).checked_add(1)?)?);
        }
        (slots.ranges().len() <= TOKEN_RANGES_MAX).then_some(())
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Writes { origin, until, slots, given_until }) in self.0.iter().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            write!(f, "{comma}{origin}@{:x}", until.ntp64())?;
            if slots.as_ref().is_some_and(SlotSet::is_empty) {
                write!(f, ",{origin}@00")?;
            }
            for run in slots.iter().flat_map(SlotSet::ranges) {
                write!(f, ",{origin}@00{:04x}{:04x}", run.first.number(), run.last.number())?;
            }
            if *given_until > Time::ZERO {
                write!(f, ",{origin}@0{:x}", given_until.ntp64())?;
            }
        }
        Ok(())
    }
}

impl FromStr for Token {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, ParseTokenError> {
        let mut all = Vec::<Writes>::new();
        for pair in text.split(',') {
            let (origin, digits) = pair.split_once('@').ok_or(ParseTokenError::Invalid)?;
            let origin: Origin = origin.parse().map_err(|_| ParseTokenError::Invalid)?;
            let more = digits.strip_prefix('0').filter(|more| !more.is_empty());
            if let Some((writes, more)) = all.last_mut().filter(|writes| writes.origin == origin).zip(more) {
                writes.add(more).ok_or(ParseTokenError::Invalid)?;
            } else if all.len() < TOKEN_PAIRS_MAX {
                let until = time(digits).ok_or(ParseTokenError::Invalid)?;
                all.push(Writes { origin, until, slots: None, given_until: Time::ZERO });
            } else {
                return Err(ParseTokenError::TooMany);
            }
        }
        Ok(Self(all))
    }
}

fn time(digits: &str) -> Option<Time> {
    u64::from_str_radix(digits, 16).ok().map(Time::from_ntp64)
}

#[cfg(test)]
mod tests {
    use super::Token;

    #[test]
    fn tokens_survive_a_round_trip_as_text_and_can_be_joined() {
        let tokens = ["3.7@123456789abc", "1.0@0", "1.1@5,1.1@00", "2.4@99,2.4@0000000007,2.4@0000103fff,2.4@042"];
        for text in tokens.into_iter().chain([&*tokens.join(",")]) {
            assert_eq!(text.parse::<Token>().unwrap().to_string(), text);
        }
        let invalid = ["", "3@5", "3.7", "0.1@5", "64.1@5", "1.1024@5", "1.1@x", "1.1@5,", "1.1@11112222333344445"];
        for text in invalid.into_iter().chain(["1.1@5,1.1@0000004000", "1.1@5,1.1@0000070003", "1.1@5,1.1@0x"]) {
            assert!(text.parse::<Token>().is_err(), "{text}");
        }
    }
}
