//! Writes a snapshot, in steps that each hold a stripe as briefly as the feed to a replica does. `read` is the
//! counterpart.

use clock::{Now, Origin};
use geo_link_core::stream::{BodyWriter, Envelope, Packer, TimeRange};
use node_protocol::slot::SlotSet;
use node_store::{Feed, FeedItem, Polled, Store};

use crate::{
    Header,
    block::{Chain, END, HEADER, PARTS, part_of},
};

/// The version of the link protocol whose batches a file has. Another one needs another version of the file.
const BATCH_VERSION: u16 = 6;

/// The size of a frame's length and kind, which a block does not need.
const FRAME_HEAD_BYTES: usize = 5;

/// How many bytes of items one step takes from the feed, and from how many a part has a batch. LZ4 looks back 64 KiB.
const STEP_BYTES: usize = 64 << 10;

/// The changes during a snapshot may take this many times the size of the data, and [`SPARE_BYTES`] more. Policy: the
/// snapshot fails, since it would fill the disk.
const GROWTH_MAX: u64 = 2;
const SPARE_BYTES: u64 = 1 << 30;

/// Why a snapshot cannot be completed. What was written of it is of no use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The node has got its first other region, or another incarnation, since the beginning.
    #[error("this node has got another region or incarnation meanwhile")]
    Changed,
    /// The feed does not come to an end.
    #[error("keys change faster than the disk takes them")]
    Outrun,
}

/// A snapshot that is being written.
#[derive(Debug)]
pub struct Writer {
    feed: Feed,
    parts: Vec<Part>,
    chain: Chain,
    frame: Vec<u8>,
    /// The origin of the store at the beginning.
    origin: Origin,
    /// See [`Header::source`].
    source: Origin,
    /// See [`Header::is_linked`].
    is_linked: bool,
    /// The slots that were not scanned to their end yet.
    unscanned: SlotSet,
    /// The bytes of items up to the end of the first scan of their slot, and those of later ones.
    bytes: [u64; 2],
}

#[derive(Debug, Default)]
struct Part {
    body: BodyWriter,
    packer: Packer,
    batches: u64,
}

impl Writer {
    /// Returns the whole snapshot of a store that does not change meanwhile.
    ///
    /// # Errors
    /// [`WriteError`].
    pub fn write_all(store: &Store, header: &Header, now: Now) -> Result<Vec<u8>, WriteError> {
        let mut out = Vec::new();
        let mut writer = Self::begin(store, header, &mut out);
        while !writer.poll(store, now, &mut out)? {}
        writer.finish(now, &mut out);
        Ok(out)
    }

    /// Begins a snapshot with this header, and appends its first bytes to `out`.
    pub fn begin(store: &Store, header: &Header, out: &mut Vec<u8>) -> Self {
        let mut chain = Chain::begin(out);
        chain.put(HEADER, &header.encode(), out);
        let owned = || store.owned().map_or_else(SlotSet::all, |owned| SlotSet::clone(&owned));
        let unscanned = header.place.as_ref().map_or_else(owned, |place| place.slots.clone());
        let feed = Feed::of_snapshot(store, unscanned.clone());
        let parts = (0..PARTS).map(|_| Part::default()).collect();
        let (origin, source, is_linked) = (store.origin(), header.source, header.is_linked);
        Self { feed, parts, chain, frame: Vec::new(), origin, source, is_linked, unscanned, bytes: [0; 2] }
    }

    /// Appends the next bytes to `out`, if there are any yet. Returns whether the snapshot has the present state of the
    /// store, so that it can be [finished](Self::finish).
    ///
    /// # Errors
    /// [`WriteError`].
    pub fn poll(&mut self, store: &Store, now: Now, out: &mut Vec<u8>) -> Result<bool, WriteError> {
        let Self { feed, parts, unscanned, bytes, .. } = self;
        let polled = feed.poll(store, now, STEP_BYTES, |item| {
            let taken = match item.slot() {
                Some(slot) => parts[part_of(slot)].body.push(item),
                None => parts.iter_mut().map(|part| part.body.push(item)).sum(),
            };
            let is_first = item.slot().is_some_and(|slot| unscanned.contains(slot));
            bytes[usize::from(!is_first)] += taken as u64;
            if let FeedItem::SlotEnd { slot, .. } = item {
                unscanned.remove(*slot);
            }
            taken
        });
        self.check(store)?;
        self.put_batches(STEP_BYTES, now, out);
        Ok(polled != Polled::More)
    }

    /// Appends the last bytes to `out`.
    pub fn finish(mut self, now: Now, out: &mut Vec<u8>) {
        self.put_batches(1, now, out);
        self.chain.put(END, &[], out);
    }

    fn check(&self, store: &Store) -> Result<(), WriteError> {
        let [first, again] = self.bytes;
        let size = first.max(store.settings().used_bytes() as u64);
        if store.origin() != self.origin || store.settings().has_known_peers() && !self.is_linked {
            Err(WriteError::Changed)
        } else if again > size.saturating_mul(GROWTH_MAX) + SPARE_BYTES {
            Err(WriteError::Outrun)
        } else {
            Ok(())
        }
    }

    /// Appends a batch for each part that has at least this many bytes.
    fn put_batches(&mut self, least: usize, now: Now, out: &mut Vec<u8>) {
        for (number, part) in (0..).zip(&mut self.parts).filter(|(_, part)| part.body.bytes() >= least) {
            part.batches += 1;
            let envelope = Envelope {
                version: BATCH_VERSION,
                origin: self.source,
                epoch: 0,
                sequence: part.batches,
                round: 0,
                sent: now.wall,
                range: TimeRange::EMPTY,
                seen: None,
                dates: Vec::new(),
            };
            self.frame.clear();
            part.packer.pack(&envelope, &mut part.body, &mut self.frame);
            self.chain.put(number, &self.frame[FRAME_HEAD_BYTES..], out);
        }
    }
}
