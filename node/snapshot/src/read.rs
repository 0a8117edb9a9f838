//! Reads a snapshot, and checks every length before it is used. `write` is the counterpart.

use std::io::{self, Read};

use clock::Now;
use geo_link_core::{
    limits::FRAME_BYTES_MAX,
    stream::{Malformed, Unpacker},
};
use node_protocol::slot::SlotSet;
use node_store::{Changes, FeedItem, HeapFull, Intake, Seen, Store};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Header,
    block::{Chain, END, HEAD_BYTES, HEADER, MAGIC, PARTS, VERSION, slots_of},
};

/// The longest header. It has a few numbers, and room for the fields of later versions.
const HEADER_BYTES_MAX: usize = 1 << 20;

/// The longest batch, before and after compression: the largest key and value, and the run that they end.
const BATCH_BYTES_MAX: usize = FRAME_BYTES_MAX + (32 << 20);

/// Why a file cannot be loaded. A store that has a part of it must be discarded. Places are in bytes from the start.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file does not begin as a snapshot does.
    #[error("it is not a snapshot of Meridian")]
    NotASnapshot,
    /// A later version has written it.
    #[error("it has version {0}, and this build reads the versions up to {VERSION}")]
    Version(u16),
    /// The file is shorter than its blocks.
    #[error("it is cut short in the block at byte {0}")]
    CutShort(u64),
    /// Bytes have changed.
    #[error("the block at byte {0} has a wrong checksum")]
    Checksum(u64),
    /// A block is intact, but does not belong there or is too large.
    #[error("the block at byte {0} is invalid")]
    Invalid(u64),
    /// A block is intact, but is no valid batch.
    #[error("the block at byte {0} is invalid: {1}")]
    Batch(u64, Malformed),
    /// The store cannot address more entries.
    #[error("its keys do not fit into the memory")]
    HeapFull,
    /// The input has failed.
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
}

/// The blocks of a file, in their order.
#[derive(Debug)]
pub struct Reader<R> {
    input: R,
    chain: Chain,
    /// The size of the file, and how much of it was read.
    size: u64,
    place: u64,
}

/// A block whose payload is not checked yet.
#[derive(Debug)]
pub struct Block {
    kind: u8,
    place: u64,
    checksum: u64,
    payload: Vec<u8>,
}

/// Applies the blocks of one part.
#[derive(Debug)]
pub struct Loader {
    unpacker: Unpacker,
    intake: Intake,
    takes_fills: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the header of a file of `size` bytes.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn open(input: R, size: u64) -> Result<(Self, Header), ReadError> {
        let mut reader = Self { input, chain: Chain::default(), size, place: 0 };
        if size < MAGIC.len() as u64 || reader.take(0)? != *MAGIC {
            return Err(ReadError::NotASnapshot);
        }
        let version = u16::from_le_bytes(reader.take(0)?);
        if !(1..=VERSION).contains(&version) {
            return Err(ReadError::Version(version));
        }
        let block = reader.take_block(HEADER_BYTES_MAX)?;
        let header = Header::decode(block.checked()?).filter(|_| block.kind == HEADER);
        Ok((reader, header.ok_or(ReadError::Invalid(block.place))?))
    }

    /// Returns the next block; `None` at the end of a complete file.
    ///
    /// # Errors
    /// [`ReadError`]; no more was allocated than the file has.
    pub fn next_block(&mut self) -> Result<Option<Block>, ReadError> {
        let block = self.take_block(BATCH_BYTES_MAX)?;
        match block.kind {
            END if block.checked()?.is_empty() && self.place == self.size => Ok(None),
            part if usize::from(part) < PARTS => Ok(Some(block)),
            _ => Err(ReadError::Invalid(block.place)),
        }
    }

    /// Checks the checksums of all remaining blocks, and that the file is complete.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn verify(mut self) -> Result<(), ReadError> {
        while let Some(block) = self.next_block()? {
            block.checked()?;
        }
        Ok(())
    }

    /// Loads all parts on this thread, into an empty store.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn load(self, header: &Header, store: &Store, now: Now) -> Result<(), ReadError> {
        header.prepare(store);
        self.apply(Loader::all(), store, now).inspect(|()| header.finish(store, now.wall))
    }

    /// Applies all parts on this thread, with these loaders.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn apply(mut self, mut loaders: Vec<Loader>, store: &Store, now: Now) -> Result<(), ReadError> {
        while let Some(block) = self.next_block()? {
            loaders[block.part()].apply(&block, store, now)?;
        }
        Ok(())
    }

    fn take_block(&mut self, bytes_max: usize) -> Result<Block, ReadError> {
        let place = self.place;
        let bytes = self.take::<HEAD_BYTES>(place)?;
        let head = self.chain.take(&bytes).ok_or(ReadError::Checksum(place))?;
        self.advance(head.length.into(), place)?;
        if head.length as usize > bytes_max {
            return Err(ReadError::Invalid(place));
        }
        let mut payload = Vec::with_capacity(head.length as usize);
        if (&mut self.input).take(head.length.into()).read_to_end(&mut payload)? < head.length as usize {
            return Err(ReadError::CutShort(place));
        }
        Ok(Block { kind: head.kind, place, checksum: head.checksum, payload })
    }

    fn take<const N: usize>(&mut self, block: u64) -> Result<[u8; N], ReadError> {
        self.advance(N as u64, block)?;
        let mut bytes = [0; N];
        self.input.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    const fn advance(&mut self, bytes: u64, block: u64) -> Result<(), ReadError> {
        self.place += bytes;
        if self.place <= self.size { Ok(()) } else { Err(ReadError::CutShort(block)) }
    }
}

impl Block {
    /// Returns the number of the block's part, which is less than [`PARTS`].
    pub fn part(&self) -> usize {
        self.kind.into()
    }

    /// Returns the payload, if its checksum is right.
    ///
    /// # Errors
    /// [`ReadError::Checksum`].
    pub fn checked(&self) -> Result<&[u8], ReadError> {
        if xxh3_64(&self.payload) == self.checksum { Ok(&self.payload) } else { Err(ReadError::Checksum(self.place)) }
    }
}

impl Loader {
    /// Returns a loader for each part, in the order of their numbers.
    pub fn all() -> Vec<Self> {
        let intake = |part| Intake::of_slots([slots_of(part)].into_iter().collect());
        (0..PARTS).map(|part| Self { unpacker: Unpacker::new(), intake: intake(part), takes_fills: true }).collect()
    }

    /// As [`all`](Self::all), to merge a kept snapshot into the store of a primary, in the slots that it owns. Fills
    /// are left out: their keys may have been deleted here meanwhile.
    pub fn merging(store: &Store) -> Vec<Self> {
        let owned = store.owned().map_or_else(SlotSet::all, |owned| SlotSet::clone(&owned));
        let intake = |part| Intake::of_kept(owned.ranges_in(&slots_of(part)).collect());
        (0..PARTS).map(|part| Self { unpacker: Unpacker::new(), intake: intake(part), takes_fills: false }).collect()
    }

    /// Applies the next block of its part. The store evicts if it runs out of memory.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn apply(&mut self, block: &Block, store: &Store, now: Now) -> Result<(), ReadError> {
        let malformed = |error| ReadError::Batch(block.place, error);
        let batch = self.unpacker.unpack(block.checked()?, BATCH_BYTES_MAX).map_err(malformed)?;
        if !batch.sections.is_empty() {
            return Err(malformed(Malformed::Payload("batch", "a file has no sections".to_owned())));
        }
        let (mut changes, seen) = (Changes::default(), Seen::new());
        let mut take = |change: &[FeedItem<'_>]| {
            self.intake.take_change(store, change, &seen, now).map_err(|HeapFull| ReadError::HeapFull)
        };
        for item in batch.items() {
            let item = item.map_err(|error| malformed(error.into()))?;
            if self.takes_fills || !matches!(item, FeedItem::Fill { .. } | FeedItem::Bid { .. }) {
                changes.add(store, item, &mut take)?;
            }
        }
        changes.end(store, take)?;
        drop(changes);
        self.intake.end_batch(store, now).map_err(|HeapFull| ReadError::HeapFull)?;
        self.unpacker.recycle(batch);
        Ok(())
    }
}
