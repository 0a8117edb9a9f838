//! How numbers and stamps are written in collections. Reading checks every length, since peers send the same bytes.
//!
//! A stamp is written relative to another one. Its *class* says how: as nothing if they are equal, as the difference
//! of their times if they have one origin, and otherwise in full.

use clock::{Stamp, Time};

use super::order::number_of;

/// The bytes of a stamp of each class.
const STAMP_BYTES: [usize; 8] = [0, 3, 4, 5, 6, 7, 8, Stamp::SIZE];
const FULL: u8 = 7;

/// A stamp, written relative to another one.
pub(super) struct Coded {
    pub(super) class: u8,
    bytes: [u8; Stamp::SIZE],
}

impl Coded {
    #[inline]
    pub(super) fn new(stamp: Stamp, base: Stamp) -> Self {
        if stamp.origin != base.origin {
            return Self { class: FULL, bytes: stamp.to_bytes() };
        }
        let difference = stamp.time.ntp64().wrapping_sub(base.time.ntp64()).cast_signed();
        let zigzag = (difference << 1 ^ difference >> 63).cast_unsigned();
        let length = (u64::BITS - zigzag.leading_zeros()).div_ceil(8) as u8;
        let mut bytes = [0; Stamp::SIZE];
        bytes[..8].copy_from_slice(&zigzag.to_le_bytes());
        Self { class: if length == 0 { 0 } else { length.max(3) - 2 }, bytes }
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[..stamp_bytes(self.class)]
    }

    #[inline(always)]
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_first(out, &self.bytes, stamp_bytes(self.class));
    }
}

/// Returns the length of a stamp of this class.
#[inline(always)]
pub(super) const fn stamp_bytes(class: u8) -> usize {
    STAMP_BYTES[class as usize % STAMP_BYTES.len()]
}

/// Returns the stamp that these bytes stand for; `None` if it has no valid origin.
#[inline]
pub(super) fn decode_stamp(bytes: &[u8], base: Stamp) -> Option<Stamp> {
    if let Some(full) = bytes.first_chunk() {
        return Stamp::from_bytes(*full).ok();
    }
    Some(shifted(base, number_of(bytes).swap_bytes()))
}

#[inline(always)]
const fn shifted(base: Stamp, zigzag: u64) -> Stamp {
    let difference = (zigzag >> 1) ^ (zigzag & 1).wrapping_neg();
    Stamp { time: Time::from_ntp64(base.time.ntp64().wrapping_add(difference)), ..base }
}

/// Appends a stamp after its class.
#[inline(always)]
pub(super) fn put_stamp(out: &mut Vec<u8>, stamp: Stamp, base: Stamp) {
    if stamp == base { out.push(0) } else { put_other_stamp(out, stamp, base) }
}

fn put_other_stamp(out: &mut Vec<u8>, stamp: Stamp, base: Stamp) {
    let coded = Coded::new(stamp, base);
    out.push(coded.class);
    coded.put(out);
}

/// Appends a length, and as many bytes.
#[inline]
pub(super) fn put_counted(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends the first bytes of an array. Copying all of it is faster than copying a part.
#[inline(always)]
fn put_first<const N: usize>(out: &mut Vec<u8>, bytes: &[u8; N], length: usize) {
    let end = out.len() + length;
    out.extend_from_slice(bytes);
    out.truncate(end);
}

/// Appends a number, seven bits in each byte.
#[inline]
pub(super) fn put_number(out: &mut impl Extend<u8>, mut number: u64) {
    while number >= 0x80 {
        out.extend([number as u8 | 0x80]);
        number >>= 7;
    }
    out.extend([number as u8]);
}

/// A few bytes on the stack: enough for a tag and three numbers.
#[derive(Default)]
pub(super) struct Short {
    bytes: [u8; 32],
    length: usize,
}

impl Short {
    #[inline(always)]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    #[inline(always)]
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_first(out, &self.bytes, self.length);
    }
}

impl Extend<u8> for Short {
    #[inline(always)]
    fn extend<T: IntoIterator<Item = u8>>(&mut self, bytes: T) {
        for byte in bytes {
            self.bytes[self.length] = byte;
            self.length += 1;
        }
    }
}

/// Bytes that are not read yet. Each method returns `None` if they are malformed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline(always)]
    pub(super) fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    #[inline(always)]
    pub(super) fn bytes(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    #[inline(always)]
    pub(super) fn number(&mut self) -> Option<u64> {
        let first = self.byte()?;
        if first < 0x80 {
            return Some(first.into());
        }
        let (mut number, mut shift) = (u64::from(first & 0x7f), 7);
        loop {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f).checked_shl(shift)?;
            if byte < 0x80 {
                return Some(number);
            }
            shift += 7;
        }
    }

    #[inline(always)]
    pub(super) fn length(&mut self) -> Option<usize> {
        self.number()?.try_into().ok()
    }

    /// As [`length`](Self::length), for one that is so small that a sum of a few cannot overflow.
    #[inline(always)]
    pub(super) fn small_length(&mut self) -> Option<usize> {
        u32::try_from(self.number()?).ok().map(|length| length as usize)
    }

    /// Reads a length, and as many bytes.
    #[inline(always)]
    pub(super) fn counted(&mut self) -> Option<&'a [u8]> {
        let length = self.length()?;
        self.bytes(length)
    }

    #[inline(always)]
    pub(super) fn skip_stamp(&mut self) -> Option<()> {
        let class = self.byte()?;
        self.bytes(stamp_bytes(class)).map(drop)
    }

    #[inline(always)]
    pub(super) fn stamp(&mut self, base: Stamp) -> Option<Stamp> {
        let class = self.byte()?;
        self.stamp_of(class, base)
    }

    /// Reads a stamp whose class is known.
    #[inline(always)]
    pub(super) fn stamp_of(&mut self, class: u8, base: Stamp) -> Option<Stamp> {
        match (class, self.0.first_chunk()) {
            (0, _) => Some(base),
            (class @ ..FULL, Some(word)) => {
                let length = usize::from(class) + 2;
                self.0 = &self.0[length..];
                Some(shifted(base, u64::from_le_bytes(*word) & u64::MAX >> (64 - 8 * length)))
            }
            (class, _) => decode_stamp(self.bytes(stamp_bytes(class))?, base),
        }
    }
}
