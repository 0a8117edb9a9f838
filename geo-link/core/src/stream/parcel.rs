//! Parcels: the frames that carry published messages.
//!
//! ```text
//! message = sharded: u8 | length of the channel: u32 big-endian | channel | length of the payload: u32 | payload
//! ```

use crate::stream::{FrameKind, Malformed, frame::put_frame};

/// A message that a client has published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    /// Whether its channel is a sharded one. Those have names of their own.
    pub is_sharded: bool,
    /// The name of its channel.
    pub channel: &'a [u8],
    /// What was published.
    pub payload: &'a [u8],
}

/// Messages in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parcel {
    bytes: Vec<u8>,
    count: usize,
}

impl Parcel {
    /// Creates a parcel with one message, whose channel and payload are each shorter than 4 GiB.
    pub fn of(Message { is_sharded, channel, payload }: Message<'_>) -> Self {
        let length = |part: &[u8]| (part.len() as u32).to_be_bytes();
        Self {
            bytes: [&[is_sharded.into()][..], &length(channel), channel, &length(payload), payload].concat(),
            count: 1,
        }
    }

    /// Adds the messages of another parcel.
    pub fn append(&mut self, other: &Self) {
        self.bytes.extend_from_slice(&other.bytes);
        self.count += other.count;
    }

    /// Returns the number of messages.
    pub const fn count(&self) -> usize {
        self.count
    }

    /// Returns the size of the payload, in bytes.
    pub const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the messages.
    pub fn messages(&self) -> impl Iterator<Item = Message<'_>> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || take_message(&mut rest))
    }

    /// Appends the frame.
    pub fn put(&self, out: &mut Vec<u8>) {
        put_frame(out, FrameKind::Parcel, |out| out.extend_from_slice(&self.bytes));
    }

    /// Reads the payload.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let (mut rest, mut count) = (payload, 0);
        while !rest.is_empty() {
            take_message(&mut rest).ok_or_else(|| Malformed::Payload("parcel", "invalid message".to_owned()))?;
            count += 1;
        }
        Ok(Self { bytes: payload.to_vec(), count })
    }
}

fn take_message<'a>(rest: &mut &'a [u8]) -> Option<Message<'a>> {
    let is_sharded = *rest.split_off_first().filter(|flag| **flag <= 1)? == 1;
    let mut take_part = || {
        let (length, after) = rest.split_first_chunk()?;
        *rest = after;
        rest.split_off(..u32::from_be_bytes(*length) as usize)
    };
    Some(Message { is_sharded, channel: take_part()?, payload: take_part()? })
}
