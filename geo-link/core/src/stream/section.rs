//! A section: the items of a batch that concern one run of slots, packed by themselves.
//!
//! The sections of a batch have no slot in common. So several threads can fill, compress, open and apply them at once,
//! and a gateway can pass one on without opening it.

use bytes::Bytes;
use node_protocol::slot::SlotRange;
use node_store::FeedItem;
use serde::{Deserialize, Serialize};

use crate::{
    limits::LZ4_RATIO_MAX,
    stream::{
        BodyError, BodyWriter, Layout, Malformed,
        batch::{Standalone, Summary},
        codec::Dictionary,
    },
};

/// See the module documentation.
#[derive(Clone, Debug)]
pub struct Section {
    slots: SlotRange,
    body: Standalone,
}

/// The wire format, read by position.
#[derive(Serialize, Deserialize)]
pub(super) struct SectionWire<'a> {
    first_slot: u16,
    last_slot: u16,
    count: u32,
    first: u64,
    last: u64,
    codec: u8,
    raw_bytes: u32,
    hash: u64,
    #[serde(borrow, with = "serde_bytes")]
    body: &'a [u8],
}

impl SectionWire<'_> {
    /// Returns the most that it takes in a frame, in bytes.
    pub(super) const fn bytes(&self) -> usize {
        size_of::<Self>() + self.body.len()
    }
}

/// A section whose items can be read.
#[derive(Debug)]
pub struct OpenSection {
    slots: SlotRange,
    layout: Layout,
    raw: Vec<u8>,
}

impl Section {
    /// Takes the contents of `body`, whose items concern these slots; `None` if it has none.
    pub(crate) fn of(slots: SlotRange, body: &mut BodyWriter) -> Option<Self> {
        // It is compressed inside a region too, so that the one thread that encrypts has less to do.
        (!body.is_empty()).then(|| Self { slots, body: Standalone::of(body) })
    }

    /// Returns the slots that it may have items of.
    pub const fn slots(&self) -> &SlotRange {
        &self.slots
    }

    pub(super) const fn summary(&self) -> Summary {
        self.body.summary
    }

    /// Decompresses and checks it.
    ///
    /// # Errors
    /// [`Malformed`]; the caller must close the connection.
    pub fn open(&self) -> Result<OpenSection, Malformed> {
        let (Standalone { summary, codec, bytes }, mut raw) = (&self.body, Vec::new());
        Dictionary::default().expand(*codec, bytes, summary.raw_bytes, &mut raw)?;
        Ok(OpenSection { slots: self.slots.clone(), layout: summary.check(&raw)?, raw })
    }

    pub(super) fn to_wire(&self) -> SectionWire<'_> {
        let Summary { count, range, raw_bytes, hash } = self.summary();
        SectionWire {
            first_slot: self.slots.first.number(),
            last_slot: self.slots.last.number(),
            count: count as u32,
            first: range.first.ntp64(),
            last: range.last.ntp64(),
            codec: self.body.codec,
            raw_bytes: raw_bytes as u32,
            hash,
            body: &self.body.bytes,
        }
    }

    /// Reads the sections of a batch. Their slots ascend, and together they may have `raw_bytes_max`. They are
    /// copied unless they lie in a `buffer`.
    pub(super) fn all_of_wire(
        all: &[SectionWire<'_>],
        buffer: &Bytes,
        mut raw_bytes_max: usize,
    ) -> Result<Vec<Self>, Malformed> {
        let mut next = 0;
        let read = |wire: &SectionWire<'_>| {
            let numbers = wire.first_slot..wire.last_slot.saturating_add(1);
            let slots = SlotRange::new(numbers.clone()).filter(|_| numbers.start >= next).ok_or(Malformed::Slots)?;
            let summary = Summary::of_wire(wire.count, [wire.first, wire.last], wire.raw_bytes, wire.hash);
            if summary.raw_bytes > raw_bytes_max.min(wire.body.len().saturating_mul(LZ4_RATIO_MAX)) {
                return Err(Malformed::RawLength(summary.raw_bytes));
            }
            (next, raw_bytes_max) = (numbers.end, raw_bytes_max - summary.raw_bytes);
            let bytes = if buffer.is_empty() { Bytes::copy_from_slice(wire.body) } else { buffer.slice_ref(wire.body) };
            Ok(Self { slots, body: Standalone { summary, codec: wire.codec, bytes } })
        };
        all.iter().map(read).collect()
    }
}

impl OpenSection {
    /// Returns the items in order. The caller stops at the first error.
    pub fn items(&self) -> impl Iterator<Item = Result<FeedItem<'_>, BodyError>> {
        let is_inside = |item: &FeedItem<'_>| match item {
            FeedItem::Flush { slots, .. } => self.slots.contains(slots.first) && self.slots.contains(slots.last),
            _ => item.slot().is_some_and(|slot| self.slots.contains(slot)),
        };
        self.layout.items(&self.raw).map(move |item| match item {
            Ok(item) if !is_inside(&item) => Err(BodyError::Section),
            item => item,
        })
    }
}
