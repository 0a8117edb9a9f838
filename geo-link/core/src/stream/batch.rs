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

use std::mem;

use clock::{Origin, Time};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    limits::{
        BUFFER_BYTES_KEPT, DICTIONARY_SINCE, LARGE_ITEM_BYTES, LZ4_RATIO_MAX, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN,
    },
    stream::{
        BodyError, BodyWriter, FrameKind, Items, Layout, Malformed, TimeRange,
        codec::{Dictionary, FRAGMENTED, STORED},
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
    u16,                                                                                                // version
    u16,                                                                                                // origin
    u64,                                                                                                // epoch
    u64,                                                                                                // sequence
    u32,                                                                                                // round
    u32,                                                                                                // count
    u64,                                                                                                // first
    u64,                                                                                                // last
    u8,                                                                                                 // codec
    u32,                                                                                                // raw length
    u64,                                             // xxh3 of the raw body
    u64,                                             // sent
    Row,                                             // seen
    #[serde(borrow, with = "serde_bytes")] &'a [u8], // body
    #[serde(borrow, default, with = "serde_bytes", skip_serializing_if = "<[u8]>::is_empty")] &'a [u8], // fragment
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
        self.pack_with(envelope, body, &[], out)
    }

    /// As [`pack`](Self::pack), and adds a fragment of a [`LongBody`].
    pub(super) fn pack_with(
        &mut self,
        envelope: &Envelope,
        body: &mut BodyWriter,
        fragment: &[u8],
        out: &mut Vec<u8>,
    ) -> Packed {
        let summary = Summary::finish(body, &mut self.raw);
        self.follow(envelope);
        let (codec, bytes) = if self.is_plain {
            (STORED, &self.raw[..])
        } else {
            self.dictionary.compress(&self.raw, &mut self.compressed)
        };
        let packed = summary.put(envelope, codec, [bytes, fragment], out);
        give_back(&mut self.raw);
        give_back(&mut self.compressed);
        packed
    }

    /// Appends the frame that ends a long body.
    pub(super) fn pack_long(&mut self, envelope: &Envelope, body: &LongBody, out: &mut Vec<u8>) -> Packed {
        self.follow(envelope);
        body.summary.put(envelope, body.codec | FRAGMENTED, [&body.bytes[body.sent..], &[]], out)
    }

    fn follow(&mut self, envelope: &Envelope) {
        if envelope.sequence == 1 || envelope.version < DICTIONARY_SINCE {
            self.dictionary.clear();
        }
    }
}

/// What the envelope says of a body.
#[derive(Clone, Copy, Debug)]
struct Summary {
    count: usize,
    range: TimeRange,
    raw_bytes: usize,
    hash: u64,
}

impl Summary {
    /// Moves the contents of `body` to `raw`, and describes them.
    fn finish(body: &mut BodyWriter, raw: &mut Vec<u8>) -> Self {
        let (count, range) = (body.count(), body.range());
        body.finish(raw);
        Self { count, range, raw_bytes: raw.len(), hash: xxh3_64(raw) }
    }

    fn put(self, envelope: &Envelope, codec: u8, [body, fragment]: [&[u8]; 2], out: &mut Vec<u8>) -> Packed {
        let (Self { count, range, raw_bytes, hash }, start) = (self, out.len());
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
            raw_bytes as u32,
            hash,
            envelope.sent.ntp64(),
            envelope.seen.as_ref().map_or_else(Row::default, SeenRow::to_wire),
            body,
            fragment,
        );
        put_frame(out, FrameKind::Batch, |out| put_payload(out, &wire));
        Packed { count, raw_bytes, wire_bytes: out.len() - start }
    }
}

/// A compressed body whose first bytes travel with earlier batches, as fragments.
#[derive(Debug)]
pub(super) struct LongBody {
    summary: Summary,
    codec: u8,
    bytes: Vec<u8>,
    sent: usize,
}

impl LongBody {
    /// Takes the contents of `body`.
    pub(super) fn of(body: &mut BodyWriter) -> Self {
        let (mut raw, mut compressed) = (Vec::with_capacity(body.bytes() + LENGTHS_BYTES_MAX), Vec::new());
        let summary = Summary::finish(body, &mut raw);
        let (codec, bytes) = Dictionary::default().compress(&raw, &mut compressed);
        let length = bytes.len();
        let mut bytes = if codec == STORED { raw } else { compressed };
        bytes.truncate(length);
        Self { summary, codec, bytes, sent: 0 }
    }

    pub(super) const fn raw_bytes(&self) -> usize {
        self.summary.raw_bytes
    }

    /// Returns how many bytes are in no fragment yet.
    pub(super) const fn unsent(&self) -> usize {
        self.bytes.len() - self.sent
    }

    /// Returns the next bytes, `most` at most.
    pub(super) fn take_fragment(&mut self, most: usize) -> &[u8] {
        let start = self.sent;
        self.sent += most.min(self.unsent());
        &self.bytes[start..self.sent]
    }
}

/// Unpacks batches, and reuses one buffer for them.
#[derive(Debug, Default)]
pub struct Unpacker {
    dictionary: Dictionary,
    /// The start of a long body, and the round that it belongs to.
    fragments: Vec<u8>,
    round: u32,
    raw: Vec<u8>,
}

/// An unpacked batch. Its items are decoded when they are applied.
#[derive(Debug)]
pub struct Batch {
    /// The metadata of the batch.
    pub envelope: Envelope,
    /// The size of the batch.
    pub packed: Packed,
    /// Whether it has a fragment, or may have a large item. Its sender then measures the link by the answer.
    pub is_timed: bool,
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
        let Wire(version, origin, epoch, sequence, round, count, first, last, codec, raw_bytes, hash, sent, row, ..) =
            wire;
        let (raw_bytes, body, fragment) = (raw_bytes as usize, wire.13, wire.14);
        if !(PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION).contains(&version) {
            return Err(Malformed::Payload("batch", format!("version {version}")));
        }
        if mem::replace(&mut self.round, round) != round {
            self.fragments = Vec::new();
        }
        let raw = self.expand(codec, body, raw_bytes, raw_bytes_max)?;
        if self.fragments.len() + fragment.len() > raw_bytes_max {
            return Err(Malformed::RawLength(self.fragments.len() + fragment.len()));
        }
        self.fragments.extend_from_slice(fragment);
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
        let is_timed = !fragment.is_empty() || raw_bytes >= LARGE_ITEM_BYTES;
        Ok(Batch { envelope, packed, is_timed, layout, raw })
    }

    /// Restores a body that claims to have `raw_bytes`.
    fn expand(&mut self, codec: u8, body: &[u8], raw_bytes: usize, raw_bytes_max: usize) -> Result<Vec<u8>, Malformed> {
        let (mut whole, mut no_dictionary) = (Vec::new(), Dictionary::default());
        let dictionary = if codec & FRAGMENTED == 0 { &mut self.dictionary } else { &mut no_dictionary };
        if codec & FRAGMENTED != 0 && !self.fragments.is_empty() {
            whole = mem::take(&mut self.fragments);
            whole.extend_from_slice(body);
        }
        let body = if whole.is_empty() { body } else { &whole };
        if raw_bytes > raw_bytes_max || raw_bytes > body.len().saturating_mul(LZ4_RATIO_MAX) {
            return Err(Malformed::RawLength(raw_bytes));
        }
        if codec == STORED | FRAGMENTED && whole.len() == raw_bytes {
            return Ok(whole);
        }
        let mut raw = mem::take(&mut self.raw);
        dictionary.expand(codec & !FRAGMENTED, body, raw_bytes, &mut raw)?;
        Ok(raw)
    }

    /// Takes back a batch's buffer for the next batch.
    pub fn recycle(&mut self, batch: Batch) {
        self.raw = batch.raw;
        give_back(&mut self.raw);
    }
}

/// The size of a frame's length and kind.
const FRAME_HEAD_BYTES: usize = 5;

/// The most that the lengths of a body's columns take, in bytes.
const LENGTHS_BYTES_MAX: usize = 64;

/// Frees a buffer that a very large batch has grown.
fn give_back(buffer: &mut Vec<u8>) {
    if buffer.capacity() > BUFFER_BYTES_KEPT {
        *buffer = Vec::new();
    }
}

#[cfg(test)]
#[path = "batch_tests.rs"]
mod tests;
