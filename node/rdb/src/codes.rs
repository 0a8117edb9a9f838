//! The numbers of the format: versions, types of values, and the codes of other items.

use crc::{CRC_64_REDIS, Crc, Table};

use crate::{Error, Result};

pub(crate) static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The server for which something is written.
///
/// Later servers load it too, with one exception. Redis 8.8 and Valkey 9.1 pack a string of exactly 16,378, 2,097,146 or
/// 268,435,450 bytes in a stream differently than earlier versions, and neither side reads the form of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Redis 7.0. Hash fields lose their expiry.
    Redis70,
    /// Redis 7.4. Valkey refuses it.
    Redis74,
    /// Redis 8.8. Valkey refuses it.
    Redis88,
    /// Valkey 9.0. Redis refuses it.
    Valkey90,
    /// Valkey 9.1. Redis refuses it.
    Valkey9,
}

impl Dialect {
    pub(crate) const fn is_valkey(self) -> bool {
        matches!(self, Self::Valkey90 | Self::Valkey9)
    }

    pub(crate) const fn version(self) -> u16 {
        match self {
            Self::Redis70 => 10,
            Self::Redis74 => 12,
            Self::Redis88 => 14,
            Self::Valkey90 | Self::Valkey9 => 80,
        }
    }
}

/// Since version 11, Redis and Valkey give some numbers different meanings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Redis,
    Valkey,
}

impl Family {
    pub(crate) const fn of(version: u16) -> Result<Self> {
        match version {
            // Earlier files have no checksum.
            5..=15 => Ok(Self::Redis),
            80 => Ok(Self::Valkey),
            _ => Err(Error::Version(version)),
        }
    }
}

pub(crate) const STRING: u8 = 0;
pub(crate) const LIST: u8 = 1;
pub(crate) const SET: u8 = 2;
pub(crate) const SORTED_SET_TEXT: u8 = 3;
pub(crate) const HASH: u8 = 4;
pub(crate) const SORTED_SET: u8 = 5;
pub(crate) const MODULE: u8 = 7;
pub(crate) const LIST_ZIPLIST: u8 = 10;
pub(crate) const SET_INTSET: u8 = 11;
pub(crate) const SORTED_SET_ZIPLIST: u8 = 12;
pub(crate) const HASH_ZIPLIST: u8 = 13;
pub(crate) const LIST_ZIPLISTS: u8 = 14;
pub(crate) const STREAM_1: u8 = 15;
pub(crate) const HASH_LISTPACK: u8 = 16;
pub(crate) const SORTED_SET_LISTPACK: u8 = 17;
pub(crate) const LIST_LISTPACKS: u8 = 18;
/// Adds the counts of entries that were added and read.
pub(crate) const STREAM_2: u8 = 19;
pub(crate) const SET_LISTPACK: u8 = 20;
/// Adds when each consumer was active.
pub(crate) const STREAM_3: u8 = 21;
/// Only in Valkey. In Redis, only release candidates have written this number.
pub(crate) const VALKEY_HASH_EXPIRING: u8 = 22;
pub(crate) const HASH_EXPIRING: u8 = 24;
pub(crate) const HASH_EXPIRING_LISTPACK: u8 = 25;
/// Adds idempotent producers.
pub(crate) const STREAM_4: u8 = 26;
/// Adds pending entries without a consumer.
pub(crate) const STREAM_5: u8 = 27;
pub(crate) const ARRAY: u8 = 28;
pub(crate) const KEYDB_CRON: u8 = 64;

/// In Redis, what modules have attached to the next key. In Valkey, a slot import.
pub(crate) const KEY_METADATA: u8 = 243;
pub(crate) const SLOT_SIZES: u8 = 244;
pub(crate) const LIBRARY: u8 = 245;
pub(crate) const MODULE_DATA: u8 = 247;
pub(crate) const IDLE: u8 = 248;
pub(crate) const FREQUENCY: u8 = 249;
pub(crate) const PROPERTY: u8 = 250;
pub(crate) const DATABASE_SIZES: u8 = 251;
pub(crate) const EXPIRY_MS: u8 = 252;
pub(crate) const EXPIRY_SECONDS: u8 = 253;
pub(crate) const DATABASE: u8 = 254;
pub(crate) const END: u8 = 255;
