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
//!
//! A batch may have [sections](Section) before its body. They stay packed until they are applied.

use std::{collections::VecDeque, mem};

use bytes::Bytes;
use clock::{Origin, Time};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    limits::{
        BUFFER_BYTES_KEPT, DICTIONARY_SINCE, LARGE_ITEM_BYTES, LZ4_RATIO_MAX, ORIGINS_MAX, PROTOCOL_VERSION,
        PROTOCOL_VERSION_MIN, SECTIONS_SINCE,
    },
    stream::{
        BodyError, BodyWriter, FrameKind, Items, Layout, Malformed, TimeRange, Vouched,
        codec::{Dictionary, FRAGMENTED, STORED},
        frame::{put_frame, put_payload, read_payload},
        row::{Row, SeenRow, read_origin},
        section::{Section, SectionWire},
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
    /// When the watermarks of relayed origins have left those origins.
    pub dates: Vec<(Origin, Vouched)>,
}

/// The wire format of the envelope and the body. Positional: new fields are added at the end, with a default.
#[derive(Serialize, Deserialize)]
struct Wire<'a> {
    version: u16,
    origin: u16,
    epoch: u64,
    sequence: u64,
    round: u32,
    count: u32,
    first: u64,
    last: u64,
    codec: u8,
    raw_bytes: u32,
    hash: u64,
    sent: u64,
    seen: Row,
    #[serde(borrow, with = "serde_bytes")]
    body: &'a [u8],
    #[serde(borrow, default, with = "serde_bytes", skip_serializing_if = "Option::is_none")]
    fragment: Option<&'a [u8]>,
    #[serde(borrow, default, skip_serializing_if = "Option::is_none")]
    sections: Option<Vec<SectionWire<'a>>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    dates: Vec<(u16, u64, u64)>,
}

fn read_date((origin, until, sent): (u16, u64, u64)) -> Result<(Origin, Vouched), Malformed> {
    Ok((read_origin(origin)?, Vouched { until: Time::from_ntp64(until), sent: Time::from_ntp64(sent) }))
}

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

impl Packed {
    /// Adds the items of sections that the frame has.
    fn with(mut self, sections: &[Section]) -> Self {
        for Summary { count, raw_bytes, .. } in sections.iter().map(Section::summary) {
            (self.count, self.raw_bytes) = (self.count + count, self.raw_bytes + raw_bytes);
        }
        self
    }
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
        self.pack_with(envelope, body, Extras::default(), out)
    }

    /// As [`pack`](Self::pack), with a fragment or with sections.
    pub(crate) fn pack_with(
        &mut self,
        envelope: &Envelope,
        body: &mut BodyWriter,
        extras: Extras<'_>,
        out: &mut Vec<u8>,
    ) -> Packed {
        let summary = Summary::finish(body, &mut self.raw);
        self.follow(envelope);
        let coded = if self.is_plain {
            (STORED, &self.raw[..])
        } else {
            self.dictionary.compress(&self.raw, &mut self.compressed)
        };
        let packed = summary.put(envelope, coded, extras, out);
        give_back(&mut self.raw);
        give_back(&mut self.compressed);
        packed
    }

    /// Appends the frame that ends a long body.
    pub(super) fn pack_long(
        &mut self,
        envelope: &Envelope,
        LongBody { body, sent }: &LongBody,
        out: &mut Vec<u8>,
    ) -> Packed {
        self.follow(envelope);
        body.summary.put(envelope, (body.codec | FRAGMENTED, &body.bytes[*sent..]), Extras::default(), out)
    }

    fn follow(&mut self, envelope: &Envelope) {
        if envelope.sequence == 1 || envelope.version < DICTIONARY_SINCE {
            self.dictionary.clear();
        }
    }
}

/// What the envelope says of a body.
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) count: usize,
    pub(super) range: TimeRange,
    pub(super) raw_bytes: usize,
    pub(super) hash: u64,
}

impl Summary {
    /// Moves the contents of `body` to `raw`, and describes them.
    fn finish(body: &mut BodyWriter, raw: &mut Vec<u8>) -> Self {
        let (count, range) = (body.count(), body.range());
        body.finish(raw);
        Self { count, range, raw_bytes: raw.len(), hash: xxh3_64(raw) }
    }

    /// Reads the fields of the wire format.
    pub(super) const fn of_wire(count: u32, [first, last]: [u64; 2], raw_bytes: u32, hash: u64) -> Self {
        let range = TimeRange { first: Time::from_ntp64(first), last: Time::from_ntp64(last) };
        Self { count: count as usize, range, raw_bytes: raw_bytes as usize, hash }
    }

    /// Checks that a restored body is the one described, and finds its columns.
    pub(super) fn check(self, raw: &[u8]) -> Result<Layout, Malformed> {
        if xxh3_64(raw) != self.hash {
            return Err(Malformed::Checksum);
        }
        let layout = Layout::of(raw, self.count)?;
        if layout.range() == self.range { Ok(layout) } else { Err(BodyError::Range.into()) }
    }

    fn put(self, envelope: &Envelope, (codec, body): (u8, &[u8]), extras: Extras<'_>, out: &mut Vec<u8>) -> Packed {
        let (Self { count, range, raw_bytes, hash }, Extras { fragment, sections }) = (self, extras);
        let has_sections = !sections.is_empty() || !envelope.dates.is_empty();
        let wire = Wire {
            version: envelope.version,
            origin: envelope.origin.bits(),
            epoch: envelope.epoch,
            sequence: envelope.sequence,
            round: envelope.round,
            count: count as u32,
            first: range.first.ntp64(),
            last: range.last.ntp64(),
            codec,
            raw_bytes: raw_bytes as u32,
            hash,
            sent: envelope.sent.ntp64(),
            seen: envelope.seen.as_ref().map_or_else(Row::default, SeenRow::to_wire),
            body,
            fragment: (!fragment.is_empty() || has_sections).then_some(fragment),
            sections: has_sections.then(|| sections.iter().map(Section::to_wire).collect()),
            dates: envelope.dates.iter().map(|(of, it)| (of.bits(), it.until.ntp64(), it.sent.ntp64())).collect(),
        };
        let start = out.len();
        out.reserve(wire.sections.iter().flatten().map(SectionWire::bytes).sum());
        put_frame(out, FrameKind::Batch, |out| put_payload(out, &wire));
        Packed { count, raw_bytes, wire_bytes: out.len() - start }.with(sections)
    }
}

/// What a batch carries beside its body.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extras<'a> {
    /// The next bytes of a [`LongBody`].
    pub(crate) fragment: &'a [u8],
    pub(crate) sections: &'a [Section],
}

/// A body that is packed by itself, without the dictionary of a connection.
#[derive(Clone, Debug)]
pub(super) struct Standalone {
    pub(super) summary: Summary,
    pub(super) codec: u8,
    pub(super) bytes: Bytes,
}

impl Standalone {
    /// Takes the contents of `body`.
    pub(super) fn of(body: &mut BodyWriter) -> Self {
        let (mut raw, mut compressed) = (Vec::with_capacity(body.bytes() + LENGTHS_BYTES_MAX), Vec::new());
        let summary = Summary::finish(body, &mut raw);
        let (codec, bytes) = Dictionary::default().compress(&raw, &mut compressed);
        let length = bytes.len();
        let mut bytes = if codec == STORED { raw } else { compressed };
        bytes.truncate(length);
        Self { summary, codec, bytes: bytes.into() }
    }
}

/// A compressed body whose first bytes travel with earlier batches, as fragments.
#[derive(Debug)]
pub(super) struct LongBody {
    body: Standalone,
    sent: usize,
}

impl LongBody {
    /// Takes the contents of `body`.
    pub(super) fn of(body: &mut BodyWriter) -> Self {
        Self { body: Standalone::of(body), sent: 0 }
    }

    pub(super) const fn raw_bytes(&self) -> usize {
        self.body.summary.raw_bytes
    }

    /// Returns how many bytes are in no fragment yet.
    pub(super) const fn unsent(&self) -> usize {
        self.body.bytes.len() - self.sent
    }

    /// Returns the next bytes, `most` at most.
    pub(super) fn take_fragment(&mut self, most: usize) -> &[u8] {
        let start = self.sent;
        self.sent += most.min(self.unsent());
        &self.body.bytes[start..self.sent]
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
    /// The sections that were not taken yet. They come before the items.
    pub sections: VecDeque<Section>,
    layout: Layout,
    raw: Vec<u8>,
}

impl Batch {
    /// Returns the items that were not [read](Self::read) yet, in order. An error ends the iteration.
    pub fn items(&self) -> Items<'_> {
        self.layout.items(&self.raw)
    }

    /// Removes sections until they have `items` items, or none is left.
    pub(super) fn take_sections(&mut self, mut items: usize) -> Vec<Section> {
        let next = || {
            let section = self.sections.pop_front_if(|_| items > 0)?;
            items = items.saturating_sub(section.summary().count);
            Some(section)
        };
        std::iter::from_fn(next).collect()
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
        self.unpack_in(&Bytes::new(), payload, raw_bytes_max)
    }

    /// As [`unpack`](Self::unpack). Unless `buffer` is empty, it has the payload, and sections share it.
    pub(super) fn unpack_in(
        &mut self,
        buffer: &Bytes,
        payload: &[u8],
        raw_bytes_max: usize,
    ) -> Result<Batch, Malformed> {
        let wire: Wire<'_> = read_payload("batch", payload)?;
        let Wire { version, epoch, sequence, round, .. } = wire;
        let summary = Summary::of_wire(wire.count, [wire.first, wire.last], wire.raw_bytes, wire.hash);
        let (Summary { count, raw_bytes, .. }, fragment) = (summary, wire.fragment.unwrap_or_default());
        let least = if wire.sections.is_none() { PROTOCOL_VERSION_MIN } else { SECTIONS_SINCE };
        if !(least..=PROTOCOL_VERSION).contains(&version) {
            return Err(Malformed::Payload("batch", format!("version {version}")));
        }
        if mem::replace(&mut self.round, round) != round {
            self.fragments = Vec::new();
        }
        let raw = self.expand(wire.codec, wire.body, raw_bytes, raw_bytes_max)?;
        if self.fragments.len() + fragment.len() > raw_bytes_max {
            return Err(Malformed::RawLength(self.fragments.len() + fragment.len()));
        }
        self.fragments.extend_from_slice(fragment);
        let layout = summary.check(&raw)?;
        let sections = Section::all_of_wire(&wire.sections.unwrap_or_default(), buffer, raw_bytes_max - raw_bytes)?;
        let envelope = Envelope {
            version,
            origin: read_origin(wire.origin)?,
            epoch,
            sequence,
            round,
            sent: Time::from_ntp64(wire.sent),
            range: sections.iter().fold(summary.range, |range, section| range.with(section.summary().range)),
            seen: SeenRow::from_wire(wire.seen)?,
            dates: wire.dates.into_iter().take(ORIGINS_MAX).map(read_date).collect::<Result<_, _>>()?,
        };
        let packed = Packed { count, raw_bytes, wire_bytes: payload.len() + FRAME_HEAD_BYTES }.with(&sections);
        let is_timed = !fragment.is_empty() || raw_bytes >= LARGE_ITEM_BYTES;
        Ok(Batch { envelope, packed, is_timed, sections: sections.into(), layout, raw })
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
