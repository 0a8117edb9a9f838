//! Batches: a body in its envelope, with packing and unpacking.
//!
//! The envelope comes before the body and contains everything that is needed to reject or hold a batch: its connection,
//! its number, the range of its stamps, and its uncompressed size. So a receiver allocates nothing before checking it
//! (a compressed body of seven bytes can claim two gigabytes), and it can hold a batch from a clock ahead of its own
//! without applying it.
//!
//! Packing writes the columns, computes xxh3 of the uncompressed body, and compresses it with LZ4 if that makes it
//! smaller. Since the hash covers the uncompressed body, it also detects errors of the compressor; TLS protects the
//! transfer. Unpacking reverses these steps and returns a [`Batch`], whose items borrow from the unpacked bytes.
//! Buffers are reused. An [`Unpacker`] has to get all batches of its connection, in order.

use clock::{Origin, Time};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    limits::{BUFFER_BYTES_KEPT, DICTIONARY_SINCE, LZ4_RATIO_MAX, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN},
    stream::{
        BodyError, BodyWriter, FrameKind, Items, Layout, Malformed, TimeRange,
        codec::{Dictionary, STORED},
        frame::{put_frame, put_payload, read_payload},
        row::{Row, SeenRow, read_origin},
    },
};

/// The metadata of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The version of the protocol that the connection uses.
    pub version: u16,
    /// The origin of the sender.
    pub origin: Origin,
    /// The number of the sender's connection.
    pub epoch: u64,
    /// The number of the batch on this connection, from 1.
    pub sequence: u64,
    /// The number of the welcome that the batch answers.
    pub round: u32,
    /// When it was sent, on the sender's clock.
    pub sent: Time,
    /// The range of all stamps in it.
    pub range: TimeRange,
    /// What the sender's region has seen in all its slots; sent at intervals.
    pub seen: Option<SeenRow>,
}

/// The wire format of the envelope and the body. Positional: new fields are added at the end, with a default.
#[derive(Serialize, Deserialize)]
struct Wire<'a>(
    u16,                                             // version
    u16,                                             // origin
    u64,                                             // epoch
    u64,                                             // sequence
    u32,                                             // round
    u32,                                             // count
    u64,                                             // first
    u64,                                             // last
    u8,                                              // codec
    u32,                                             // raw length
    u64,                                             // xxh3 of the raw body
    u64,                                             // sent
    Row,                                             // seen
    #[serde(borrow, with = "serde_bytes")] &'a [u8], // body
);

/// The size of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Packed {
    /// The number of items.
    pub count: usize,
    /// The size of the body before compression, in bytes.
    pub raw_bytes: usize,
    /// The size of the frame, in bytes.
    pub wire_bytes: usize,
}

/// Packs batches.
#[derive(Debug, Default)]
pub struct Packer {
    is_plain: bool,
    dictionary: Dictionary,
    raw: Vec<u8>,
    compressed: Vec<u8>,
}

impl Packer {
    /// Creates a packer with empty buffers.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a packer that does not compress.
    pub fn plain() -> Self {
        Self { is_plain: true, ..Self::default() }
    }

    /// Appends the contents of `body` to `out` as a frame, and empties `body`. The range in `envelope` is ignored; the
    /// frame contains the body's.
    pub fn pack(&mut self, envelope: &Envelope, body: &mut BodyWriter, out: &mut Vec<u8>) -> Packed {
        let (count, range, start) = (body.count(), body.range(), out.len());
        body.finish(&mut self.raw);
        if envelope.sequence == 1 || envelope.version < DICTIONARY_SINCE {
            self.dictionary.clear();
        }
        let (codec, bytes) = if self.is_plain {
            (STORED, &self.raw[..])
        } else {
            self.dictionary.compress(&self.raw, &mut self.compressed)
        };
        let wire = Wire(
            envelope.version,
            envelope.origin.bits(),
            envelope.epoch,
            envelope.sequence,
            envelope.round,
            count as u32,
            range.first.ntp64(),
            range.last.ntp64(),
            codec,
            self.raw.len() as u32,
            xxh3_64(&self.raw),
            envelope.sent.ntp64(),
            envelope.seen.as_ref().map_or_else(Row::default, SeenRow::to_wire),
            bytes,
        );
        put_frame(out, FrameKind::Batch, |out| put_payload(out, &wire));
        let packed = Packed { count, raw_bytes: self.raw.len(), wire_bytes: out.len() - start };
        give_back(&mut self.raw);
        give_back(&mut self.compressed);
        packed
    }
}

/// Unpacks batches, and reuses one buffer for them.
#[derive(Debug, Default)]
pub struct Unpacker {
    dictionary: Dictionary,
    raw: Vec<u8>,
}

/// An unpacked batch. Its items are decoded when they are applied.
#[derive(Debug)]
pub struct Batch {
    /// The metadata of the batch.
    pub envelope: Envelope,
    /// The size of the batch.
    pub packed: Packed,
    layout: Layout,
    raw: Vec<u8>,
}

impl Batch {
    /// Returns the items that were not [read](Self::read) yet, in order. An error ends the iteration.
    pub fn items(&self) -> Items<'_> {
        self.layout.items(&self.raw)
    }

    /// Passes the next items to `read`. Those that it leaves remain in the batch.
    pub fn read<T>(&mut self, read: impl FnOnce(&mut Items<'_>) -> T) -> T {
        let mut items = self.layout.items(&self.raw);
        let done = read(&mut items);
        self.layout.advance(&items);
        done
    }
}

impl Unpacker {
    /// Creates an unpacker with an empty buffer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Unpacks the payload of a batch frame, whose uncompressed body may have up to `raw_bytes_max` bytes.
    ///
    /// # Errors
    /// [`Malformed`]; no more than `raw_bytes_max` was allocated.
    pub fn unpack(&mut self, payload: &[u8], raw_bytes_max: usize) -> Result<Batch, Malformed> {
        let wire: Wire<'_> = read_payload("batch", payload)?;
        let Wire(version, origin, epoch, sequence, round, count, first, last, codec, raw_bytes, hash, sent, row, body) =
            wire;
        let raw_bytes = raw_bytes as usize;
        if !(PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION).contains(&version) {
            return Err(Malformed::Payload("batch", format!("version {version}")));
        }
        if raw_bytes > raw_bytes_max || raw_bytes > body.len().saturating_mul(LZ4_RATIO_MAX) {
            return Err(Malformed::RawLength(raw_bytes));
        }
        let mut raw = std::mem::take(&mut self.raw);
        self.dictionary.expand(codec, body, raw_bytes, &mut raw)?;
        if xxh3_64(&raw) != hash {
            return Err(Malformed::Checksum);
        }
        let range = TimeRange { first: Time::from_ntp64(first), last: Time::from_ntp64(last) };
        let layout = Layout::of(&raw, count as usize)?;
        if layout.range() != range {
            return Err(BodyError::Range.into());
        }
        let sent = Time::from_ntp64(sent);
        let envelope = Envelope {
            version,
            origin: read_origin(origin)?,
            epoch,
            sequence,
            round,
            sent,
            range,
            seen: SeenRow::from_wire(row)?,
        };
        let packed = Packed { count: count as usize, raw_bytes, wire_bytes: payload.len() + FRAME_HEAD_BYTES };
        Ok(Batch { envelope, packed, layout, raw })
    }

    /// Takes back a batch's buffer for the next batch.
    pub fn recycle(&mut self, batch: Batch) {
        self.raw = batch.raw;
        give_back(&mut self.raw);
    }
}

/// The size of a frame's length and kind.
const FRAME_HEAD_BYTES: usize = 5;

/// Frees a buffer that a very large batch has grown.
fn give_back(buffer: &mut Vec<u8>) {
    if buffer.capacity() > BUFFER_BYTES_KEPT {
        *buffer = Vec::new();
    }
}

#[cfg(test)]
#[path = "batch_tests.rs"]
mod tests;
