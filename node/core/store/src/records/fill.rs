//! A fill as feeds carry it, and its terms as entries and batches store them.

use clock::{Stamp, Time};

use super::record::Expiry;

/// A value that a reader has stored after a miss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fill<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its place in the feeds of its origin. It never competes with the stamp of a record.
    pub stamp: Stamp,
    /// The value.
    pub value: &'a [u8],
    /// When it is not served any more, not even as stale.
    pub expiry: Option<Expiry>,
    /// `None` for a plain SET.
    pub terms: Option<Terms>,
}

/// What is known of a fill that was made with a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// When its reader got the token.
    pub missed: Time,
    /// When it becomes stale: its soft expiry. The greatest time means never.
    pub fresh_until: Expiry,
    /// How long its reader took, in microseconds.
    pub cost_us: u32,
    /// Whether it says that the row does not exist.
    pub is_negative: bool,
}

impl Terms {
    /// The size in an entry and on the wire, in bytes.
    pub const SIZE: usize = 21;

    /// Returns the fields in their order, little-endian.
    pub fn to_bytes(self) -> [u8; Self::SIZE] {
        let mut bytes = [0; Self::SIZE];
        bytes[..8].copy_from_slice(&self.missed.ntp64().to_le_bytes());
        bytes[8..16].copy_from_slice(&self.fresh_until.unix_ms().to_le_bytes());
        bytes[16..20].copy_from_slice(&self.cost_us.to_le_bytes());
        bytes[20] = self.is_negative.into();
        bytes
    }

    /// Reads the result of [`to_bytes`](Self::to_bytes). Any bytes are valid.
    pub fn from_bytes(bytes: [u8; Self::SIZE]) -> Self {
        let [times @ .., a, b, c, d, is_negative] = bytes;
        let times = u128::from_le_bytes(times);
        Self {
            missed: Time::from_ntp64(times as u64),
            fresh_until: Expiry::at_unix_ms((times >> 64) as u64),
            cost_us: u32::from_le_bytes([a, b, c, d]),
            is_negative: is_negative != 0,
        }
    }
}
