//! Snapshots: a feed of a node's slots, written to a file.
//!
//! A [`Writer`] polls a feed like that of a slot move: it scans each slot, and follows the log meanwhile. So there is
//! no fork, and no client waits. The snapshot ends when the feed is drained, and has the state of that moment. A
//! [`Reader`] checks the file, and each [`Loader`] applies a part of it as a replica would.
//!
//! A snapshot is an old copy, and any of its keys may have been deleted since. The [`Header`] decides whether a node
//! may load it. A snapshot also says what its node had seen, so its primary or other regions send only the rest. If no
//! other region is there, the node [keeps](KeptMerge) it for later.
//!
//! # The file
//! ```text
//! file  = "MERIDIAN-SNAPSHOT" | version: u16 | header block | batch block* | end block
//! block = kind: u8 | length: u32 | xxh3 of the payload: u64 | seal: u64 | payload
//! ```
//! Numbers are little-endian. The seal is the xxh3 of the 13 bytes before it, seeded with the previous seal. So a
//! length is checked before it is used, and no block can be left out, repeated or moved.
//!
//! The payload of the first block is the [`Header`], as MessagePack with named fields. The last block is empty. Each of
//! the others is a batch as on a link, compressed with LZ4. Its kind is the number of its *part*: one of [`PARTS`]
//! equal ranges of slots. Parts do not depend on one another, so they can be loaded at the same time.
//!
//! Left out on purpose: how recently each key was used, and tokens of fills.

mod block;
mod header;
mod kept;
mod read;
mod schedule;
mod write;

pub use self::{
    block::{PARTS, seal},
    header::{Header, Start, Unfit, Unserved},
    kept::{KeptFacts, KeptMerge, KeptRole, KeptStep},
    read::{Block, Loader, ReadError, Reader},
    schedule::Schedule,
    write::{WriteError, Writer},
};
