//! The body of a batch: feed items, stored in columns.
//!
//! Records that are sent together resemble one another: they have the same origin, their stamps lie close together,
//! their keys share prefixes, and their values share fields. Stored row by row, these similarities are 100 bytes apart,
//! with unrelated numbers in between. Stored in columns, LZ4 finds them, and numbers become small differences.
//!
//! ```text
//! body    = column length * 9 (varint), then the columns in this order
//! kinds   = per item, one byte: its kind (low seven bits), and whether its origin is new (high bit)
//! origins = per new origin, two bytes, little-endian
//! times   = per stamp, the difference from the previous stamp (zigzag varint, modulo 2^64)
//! slots   = per slot number, two bytes, little-endian: one number for an item about a slot, two for a flush
//! seens   = per end of a slot, and what a sender has seen or forgotten there: count,
//!           then each origin and its time (zigzag difference from the previous time);
//!           per claim: origin, epoch, count (varints), then the first and last slot of each run;
//!           per set of owed slots: count and runs as for a claim;
//!           per part: the origin of its life, and how far the life's time lies below the part's (varint);
//!           per fill: which optional fields it has (one byte), then its terms; per checksum of prefixes: a varint;
//!           per flush of one database: its number (varint); after what was forgotten: two times of withheld keys,
//!           the regions, and the time of lost collections (varints)
//! expiries= per value or part that expires, the difference from the previous expiry in ms (zigzag varint)
//! lengths = per record or part, the length of the key; per value, also that of the value (varint)
//! keys, values = the bytes
//! ```
//!
//! A fill and a piece of a collection use the columns of a value, a bid those of a tombstone. Parts, fills, bids and
//! checksums of prefixes are items of version 4 of the protocol; pieces, flushes of one database, and what a sender has
//! seen or forgotten, are items of version 5. Version 6 adds the traces of a slot, in the place of a value, and
//! evictions, in that of a tombstone. A feed creates no item that its peer does not know.
//!
//! A record's slot is not sent: it is computed from the key, so no sender can put a key into the wrong slot.
//!
//! # Reading
//! [`Layout::of`] finds the columns, reads all stamps and determines their range, without reading keys and values. So a
//! receiver can check whether a batch is too far ahead of its clock before it applies anything. [`Layout::items`] then
//! returns items that borrow from the body. Every length is checked; an error ends the iteration. Items that were
//! applied before the error do no harm: records are states, and nothing was marked as seen.

mod read;
mod write;

use clock::Time;

pub use self::{
    read::{Items, Layout},
    write::BodyWriter,
};

/// Why a body's columns are invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The columns are longer or shorter than the body, or than the kinds require.
    #[error("column of {0} has the wrong length")]
    Length(&'static str),
    /// A number is not a varint, or is out of range.
    #[error("number out of range in the column of {0}")]
    Number(&'static str),
    /// An item of an unknown kind.
    #[error("unknown kind of item {0}")]
    Kind(u8),
    /// Two bytes that are not an origin, or a first item without an origin.
    #[error("no origin")]
    Origin,
    /// A slot past the last one, or an empty run of slots.
    #[error("no such slot")]
    Slot,
    /// An item of a section that is not about its slots alone.
    #[error("item outside the slots of its section")]
    Section,
    /// A part that is not later than its life.
    #[error("part is not later than its life")]
    Life,
    /// A piece of a collection that is malformed.
    #[error("malformed piece of a collection")]
    Piece,
    /// The traces of a slot are malformed.
    #[error("malformed traces")]
    Traces,
    /// The stamps do not match the range in the envelope.
    #[error("stamps outside the range of the envelope")]
    Range,
}

/// The least and the greatest time among a batch's stamps and its `seen` times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeRange {
    /// The least time.
    pub first: Time,
    /// The greatest time.
    pub last: Time,
}

impl TimeRange {
    /// The range of a batch without stamps.
    pub const EMPTY: Self = Self { first: Time::MAX, last: Time::ZERO };

    /// Returns the range that covers both.
    pub(super) fn with(self, other: Self) -> Self {
        Self { first: self.first.min(other.first), last: self.last.max(other.last) }
    }

    fn add(&mut self, time: Time) {
        self.first = self.first.min(time);
        self.last = self.last.max(time);
    }
}

/// The kinds of items; the low seven bits of an item's byte.
mod kind {
    pub(super) const VALUE: u8 = 0;
    pub(super) const EXPIRING: u8 = 1;
    pub(super) const TOMBSTONE: u8 = 2;
    pub(super) const EVICTED: u8 = 3;
    pub(super) const FLUSH: u8 = 4;
    pub(super) const BEGIN: u8 = 5;
    pub(super) const BEGIN_WHOLE: u8 = 6;
    pub(super) const END: u8 = 7;
    pub(super) const END_WHOLE: u8 = 8;
    pub(super) const WATERMARK: u8 = 9;
    pub(super) const SPEAKS: u8 = 10;
    /// A part that sets the expiry of its life (`ENDS`) or removes it (`LASTS`).
    pub(super) const ENDS: u8 = 11;
    pub(super) const LASTS: u8 = 12;
    pub(super) const FILL: u8 = 13;
    pub(super) const BID: u8 = 14;
    pub(super) const PREFIXES: u8 = 15;
    pub(super) const FLUSH_DATABASE: u8 = 16;
    pub(super) const SEEN: u8 = 17;
    pub(super) const FORGOTTEN: u8 = 18;
    pub(super) const OWED: u8 = 19;
    pub(super) const PIECE: u8 = 20;
    pub(super) const LACK: u8 = 21;
    pub(super) const TRACES: u8 = 22;
    pub(super) const EVICTION: u8 = 23;
    pub(super) const LAST: u8 = EVICTION;
    /// Set if the item's origin differs from that of the stamp before.
    pub(super) const NEW_ORIGIN: u8 = 0x80;

    pub(super) const fn has_stamp(kind: u8) -> bool {
        !matches!(kind, BEGIN | BEGIN_WHOLE | END | SPEAKS | PREFIXES | SEEN | FORGOTTEN | OWED | TRACES)
    }
}

/// The previous numbers, from which the next ones are encoded as differences.
#[derive(Clone, Copy, Debug, Default)]
struct Last {
    origin: u16,
    time: u64,
    seen: u64,
    expiry: u64,
}

const COLUMNS: usize = 9;

/// The optional fields of a fill.
const FILL_EXPIRES: u8 = 1;
const FILL_HAS_TERMS: u8 = 2;
