//! The blocks of a file, and the parts that they belong to. The crate's documentation has the layout.

use node_protocol::slot::{SLOTS, Slot, SlotRange};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Into how many ranges the slots are divided. At most this many threads load a file.
pub const PARTS: usize = 8;

pub(crate) const MAGIC: &[u8; 17] = b"MERIDIAN-SNAPSHOT";
/// The version that is written. Version 1 is read, too: its batches only lack some kinds of items.
pub(crate) const VERSION: u16 = 2;

/// The kinds of blocks that belong to no part.
pub(crate) const HEADER: u8 = 0xfe;
pub(crate) const END: u8 = 0xff;

/// The size of all that precedes the payload of a block.
pub(crate) const HEAD_BYTES: usize = SEALED_BYTES + 8;
const SEALED_BYTES: usize = 13;

const PART_SLOTS: u16 = SLOTS / PARTS as u16;

/// What precedes the payload of a block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(crate) kind: u8,
    pub(crate) length: u32,
    pub(crate) checksum: u64,
}

/// The seal of the latest block.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Chain(u64);

impl Chain {
    /// Appends the start of a file.
    pub(crate) fn begin(out: &mut Vec<u8>) -> Self {
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        Self::default()
    }

    /// Appends a block, whose payload is shorter than 4 GiB.
    pub(crate) fn put(&mut self, kind: u8, payload: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        out.push(kind);
        out.extend_from_slice(&(payload.len() as u32).to_le_bytes());
        out.extend_from_slice(&xxh3_64(payload).to_le_bytes());
        self.0 = xxh3_64_with_seed(&out[start..], self.0);
        out.extend_from_slice(&self.0.to_le_bytes());
        out.extend_from_slice(payload);
    }

    /// Reads the head of the next block; `None` if its seal is wrong.
    pub(crate) fn take(&mut self, bytes: &[u8; HEAD_BYTES]) -> Option<Head> {
        let (sealed, seal) = bytes.split_last_chunk()?;
        self.0 = xxh3_64_with_seed(sealed, self.0);
        let ((kind, rest), checksum) = (sealed.split_first()?, sealed.last_chunk()?);
        let (length, checksum) = (u32::from_le_bytes(*rest.first_chunk()?), u64::from_le_bytes(*checksum));
        (self.0 == u64::from_le_bytes(*seal)).then_some(Head { kind: *kind, length, checksum })
    }
}

/// Returns a file with correct checksums around any payloads: a header, and batches with their parts. For tests of what
/// lies behind the checksums.
pub fn seal<'p>(header: &[u8], batches: impl IntoIterator<Item = (u8, &'p [u8])>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut chain = Chain::begin(&mut out);
    chain.put(HEADER, header, &mut out);
    batches.into_iter().for_each(|(part, batch)| chain.put(part, batch, &mut out));
    chain.put(END, &[], &mut out);
    out
}

pub(crate) fn part_of(slot: Slot) -> usize {
    usize::from(slot.number() / PART_SLOTS)
}

pub(crate) fn slots_of(part: usize) -> SlotRange {
    let first = part as u16 * PART_SLOTS;
    SlotRange::new(first..first + PART_SLOTS).expect("the parts divide the slots evenly")
}
