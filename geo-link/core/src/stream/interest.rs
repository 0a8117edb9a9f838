//! The interest of a region: the channels and patterns that have a subscriber there.
//!
//! It is always sent whole, so it is kept small. Channels are named by their hashes, and a region with too many
//! subscriptions wants everything. Either may cost a needless message, but never loses one.

use std::collections::BTreeSet;

use node_protocol::{glob, glob::Case};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    limits::{INTEREST_CHANNELS_MAX, INTEREST_FRAME_BYTES_MAX, INTEREST_PATTERNS_MAX, PATTERN_BYTES_MAX},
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
}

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
    pub fn wants(&self, Message { is_sharded, channel, .. }: Message<'_>) -> bool {
        self.is_all
            || !self.channels.is_empty() && self.channels.contains(&hash(channel, is_sharded))
            || !is_sharded && self.patterns.iter().any(|pattern| glob::matches(pattern, channel, Case::Sensitive))
    }

    /// Adds a channel.
    pub fn add_channel(&mut self, name: &[u8], is_sharded: bool) {
        self.channels.insert(hash(name, is_sharded));
        self.bound();
    }

    /// Adds a pattern.
    pub fn add_pattern(&mut self, pattern: &[u8]) {
        if pattern.len() > PATTERN_BYTES_MAX {
            self.is_all = true;
        } else {
            self.patterns.insert(ByteBuf::from(pattern));
        }
        self.bound();
    }

    /// Adds what another wants.
    pub fn join(&mut self, other: &Self) {
        self.is_all |= other.is_all;
        self.channels.extend(&other.channels);
        other.patterns.iter().for_each(|pattern| self.add_pattern(pattern));
        self.bound();
    }

    /// Appends the frame.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_frame(out, FrameKind::Interest, |out| put_payload(out, self));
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

    fn bound(&mut self) {
        if self.is_all || self.channels.len() > INTEREST_CHANNELS_MAX || self.patterns.len() > INTEREST_PATTERNS_MAX {
            *self = Self { is_all: true, ..Self::default() };
        }
    }
}

fn hash(channel: &[u8], is_sharded: bool) -> u32 {
    xxh3_64_with_seed(channel, is_sharded.into()) as u32
}
