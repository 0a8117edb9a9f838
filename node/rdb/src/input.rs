//! The primitives of the format, read from a slice under a budget of memory.
//!
//! The two highest bits of a length say whether it has 6 bits, 14 bits, or follows in 4 or 8 bytes, big-endian. In front
//! of a string they may also announce an integer or a compressed string.

use std::str::FromStr;

use crate::{Bytes, Error, Result, lzf};

/// What each string costs of the budget beyond its bytes: about its place in a list.
const STRING_COST: u64 = size_of::<Bytes<'_>>() as u64 + 8;

/// For how many things of a list there is room before the first is read.
const RESERVED_MAX: u64 = 128;

/// Bytes that are not read yet, and how much memory may still be spent on them.
pub(crate) struct Input<'a> {
    pub(crate) rest: &'a [u8],
    budget: u64,
}

impl<'a> Input<'a> {
    pub(crate) const fn new(rest: &'a [u8], bytes_max: usize) -> Self {
        Self { rest, budget: bytes_max as u64 }
    }

    /// Charges a string of this length to the budget.
    pub(crate) fn spend(&mut self, length: u64) -> Result<()> {
        self.budget = self.budget.checked_sub(length.saturating_add(STRING_COST)).ok_or(Error::TooLarge)?;
        Ok(())
    }

    /// Returns a copy that is charged to the budget.
    pub(crate) fn copy(&mut self, bytes: &Bytes<'a>) -> Result<Bytes<'a>> {
        self.spend(bytes.len() as u64).map(|()| bytes.clone())
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(Error::Truncated)?;
        self.rest = rest;
        Ok(*taken)
    }

    pub(crate) fn byte(&mut self) -> Result<u8> {
        self.array().map(u8::from_le_bytes)
    }

    /// Reads milliseconds since the Unix epoch. A negative number stands for no time.
    pub(crate) fn time(&mut self) -> Result<Option<u64>> {
        Ok(i64::from_le_bytes(self.array()?).try_into().ok())
    }

    pub(crate) fn length(&mut self) -> Result<u64> {
        Ok(match self.byte()? {
            first @ ..0x40 => first.into(),
            first @ 0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return Err(Error::Invalid("length")),
        })
    }

    pub(crate) fn skip_lengths(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    /// Reads a count, and that many things.
    pub(crate) fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let count = self.length()?;
        self.budget =
            self.budget.checked_sub(count.saturating_mul(size_of::<T>().max(1) as u64)).ok_or(Error::TooLarge)?;
        let mut list = Vec::with_capacity(count.min(RESERVED_MAX) as usize);
        for _ in 0..count {
            list.push(read(self)?);
        }
        Ok(list)
    }

    pub(crate) fn string(&mut self) -> Result<Bytes<'a>> {
        if self.rest.first().is_none_or(|first| *first < 0xc0) {
            let length = self.length()?;
            return self.take(length).map(Bytes::Borrowed);
        }
        let number = match self.byte()? {
            0xc0 => i8::from_le_bytes(self.array()?).into(),
            0xc1 => i16::from_le_bytes(self.array()?).into(),
            0xc2 => i32::from_le_bytes(self.array()?).into(),
            0xc3 => {
                let (compressed, length) = (self.length()?, self.length()?);
                self.spend(length)?;
                let bytes = lzf::decompress(self.take(compressed)?, length as usize);
                return bytes.map(Bytes::Owned).ok_or(Error::Invalid("compressed string"));
            }
            _ => return Err(Error::Invalid("string")),
        };
        self.digits(number)
    }

    /// Returns a number as the string that it stands for.
    pub(crate) fn digits(&mut self, number: i64) -> Result<Bytes<'a>> {
        let digits = itoa::Buffer::new().format(number).as_bytes().to_vec();
        self.spend(digits.len() as u64).map(|()| digits.into())
    }

    pub(crate) fn take(&mut self, length: u64) -> Result<&'a [u8]> {
        self.spend(length)?;
        self.rest.split_off(..length as usize).ok_or(Error::Truncated)
    }
}

/// Parses a number. `what` names it in the error.
pub(crate) fn parse<T: FromStr>(text: &[u8], what: &'static str) -> Result<T> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or(Error::Invalid(what))
}
