//! The interest of a region: the channels and patterns that have a subscriber there.
//!
//! It is always sent whole, so it is kept small. Channels are named by their hashes, and a region with too many
//! subscriptions wants everything. Either may cost a needless message, but never loses one.
//!
//! It also says when the young subscriptions were made. The sender [holds](crate::link::Departures) unwanted messages for
//! a while, and sends those that such a subscriber would have got.

use std::collections::{BTreeMap, BTreeSet};

use clock::Time;
use node_protocol::{glob, glob::Case};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    limits::{
        INTEREST_CHANNELS_MAX, INTEREST_FRAME_BYTES_MAX, INTEREST_PATTERNS_MAX, INTEREST_YOUNG_MAX, PATTERN_BYTES_MAX,
        YOUNG_INTERESTS_SINCE,
    },
    stream::{
        FrameKind, Malformed, Message,
        frame::{put_frame, put_payload, read_payload},
    },
};

/// The messages that subscribers want.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interest {
    is_all: bool,
    channels: BTreeSet<u32>,
    patterns: BTreeSet<ByteBuf>,
    /// When the young names got their first subscriber, by their hashes.
    #[serde(default)]
    young: BTreeMap<u32, u64>,
    /// The earliest such time of the names that did not fit; zero if all do.
    #[serde(default)]
    unlisted: u64,
}

/// The seeds of the hashes.
const CHANNEL: u64 = 0;
const SHARDED: u64 = 1;
const PATTERN: u64 = 2;

impl Interest {
    /// Returns whether all messages are wanted, so that adding more has no effect.
    pub const fn is_all(&self) -> bool {
        self.is_all
    }

    /// Returns the number of channels and patterns.
    pub fn names(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    /// Returns whether a message is wanted.
    pub fn wants(&self, message: Message<'_>) -> bool {
        self.is_all || self.matches(message).next().is_some()
    }

    /// Returns from when on a message is wanted, if it is. That is zero for an old subscription.
    pub(crate) fn wanted_since(&self, message: Message<'_>) -> Option<Time> {
        let of_all = self.is_all.then(|| self.young.get(&hash_of(message)).copied().unwrap_or(self.earliest()));
        of_all.map(Time::from_ntp64).or_else(|| self.matches(message).map(|name| self.since(name)).min())
    }

    /// Returns from when on messages are wanted that a `former` interest did not want, if any are.
    pub(crate) fn widened_since(&self, former: &Self) -> Option<Time> {
        let patterns = self.patterns.difference(&former.patterns).map(|pattern| hash(pattern, PATTERN));
        let added = self.channels.difference(&former.channels).copied().chain(patterns).map(|name| self.since(name));
        added.chain(self.is_all.then(|| Time::from_ntp64(self.earliest()))).min().filter(|_| !former.is_all)
    }

    /// Adds a channel. If it is young, it has had a subscriber `since` some time.
    pub fn add_channel(&mut self, name: &[u8], is_sharded: bool, since: Option<Time>) {
        let name = hash(name, if is_sharded { SHARDED } else { CHANNEL });
        self.channels.insert(name);
        since.into_iter().for_each(|since| self.note_young(name, since.ntp64()));
        self.bound();
    }

    /// The same for a pattern.
    pub fn add_pattern(&mut self, pattern: &[u8], since: Option<Time>) {
        if pattern.len() > PATTERN_BYTES_MAX {
            self.is_all = true;
        } else {
            self.patterns.insert(ByteBuf::from(pattern));
        }
        since.into_iter().for_each(|since| self.note_young(hash(pattern, PATTERN), since.ntp64()));
        self.bound();
    }

    /// Adds what another wants.
    pub fn join(&mut self, other: &Self) {
        self.is_all |= other.is_all;
        self.channels.extend(&other.channels);
        other.patterns.iter().for_each(|pattern| self.add_pattern(pattern, None));
        other.young.iter().for_each(|(name, since)| self.note_young(*name, *since));
        self.note_unlisted(other.unlisted);
        self.bound();
    }

    /// Appends the frame for a version of the protocol.
    pub fn put(&self, out: &mut Vec<u8>, version: u16) {
        put_frame(out, FrameKind::Interest, |out| match version {
            YOUNG_INTERESTS_SINCE.. => put_payload(out, self),
            _ => put_payload(out, &(self.is_all, &self.channels, &self.patterns)),
        });
    }

    /// Reads the payload.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        if payload.len() > INTEREST_FRAME_BYTES_MAX {
            return Err(Malformed::FrameTooLong(payload.len(), INTEREST_FRAME_BYTES_MAX));
        }
        let mut bounded = Self::default();
        bounded.join(&read_payload("interest", payload)?);
        Ok(bounded)
    }

    /// Returns the hashes of the names that match a message.
    fn matches(&self, message: Message<'_>) -> impl Iterator<Item = u32> {
        let channel = (!self.channels.is_empty()).then(|| hash_of(message)).filter(|name| self.channels.contains(name));
        let patterns = self
            .patterns
            .iter()
            .filter(move |pattern| !message.is_sharded && glob::matches(pattern, message.channel, Case::Sensitive));
        channel.into_iter().chain(patterns.map(|pattern| hash(pattern, PATTERN)))
    }

    fn since(&self, name: u32) -> Time {
        Time::from_ntp64(self.young.get(&name).copied().unwrap_or(self.unlisted))
    }

    /// Returns the earliest time of a young name; zero if there is none.
    fn earliest(&self) -> u64 {
        self.young.values().copied().chain((self.unlisted > 0).then_some(self.unlisted)).min().unwrap_or(0)
    }

    fn note_young(&mut self, name: u32, since: u64) {
        self.young.entry(name).and_modify(|known| *known = since.min(*known)).or_insert(since);
        if self.young.len() > INTEREST_YOUNG_MAX {
            // The older half goes. An earlier interest has probably named it.
            let mut names: Vec<_> = self.young.iter().map(|(name, since)| (*since, *name)).collect();
            for &(since, name) in &*names.select_nth_unstable(INTEREST_YOUNG_MAX / 2).0 {
                self.young.remove(&name);
                self.note_unlisted(since);
            }
        }
    }

    fn note_unlisted(&mut self, since: u64) {
        self.unlisted = [self.unlisted, since].into_iter().filter(|time| *time > 0).min().unwrap_or(0);
    }

    fn bound(&mut self) {
        if self.is_all || self.channels.len() > INTEREST_CHANNELS_MAX || self.patterns.len() > INTEREST_PATTERNS_MAX {
            (self.is_all, self.channels, self.patterns) = (true, BTreeSet::new(), BTreeSet::new());
        }
    }
}

fn hash_of(Message { is_sharded, channel, .. }: Message<'_>) -> u32 {
    hash(channel, if is_sharded { SHARDED } else { CHANNEL })
}

fn hash(name: &[u8], seed: u64) -> u32 {
    xxh3_64_with_seed(name, seed) as u32
}
