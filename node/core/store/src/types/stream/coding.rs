//! The bytes of the names and values of a stream's members.
//!
//! ```text
//! number  = one byte under 0xf8, or 0xf7 plus the count of the big-endian bytes that follow; ordered as the numbers
//! id      = two numbers
//! counted = a number, and that many bytes
//! ```
//!
//! Members come from other nodes, too. So reading never fails: what is missing counts as zero or empty.

use std::ops::Deref;

use super::Id;
use crate::number_of;

const SHORT_MAX: u8 = 0xf7;
/// Most names and values have fewer bytes.
const INLINE_BYTES: usize = 96;
const _: () = assert!(INLINE_BYTES <= SHORT_MAX as usize);

/// A name or a value that is being written. It is built in place, since each move would copy all of it.
#[derive(Clone, Debug)]
pub(super) struct Bytes {
    length: usize,
    inline: [u8; INLINE_BYTES],
    /// All bytes, if they do not fit inline.
    spilled: Vec<u8>,
}

impl Bytes {
    /// Begins a name in a name space.
    #[inline(always)]
    pub(super) fn within(space: u8) -> Self {
        let mut name = Self { length: 1, ..Self::default() };
        name.inline[0] = space;
        name
    }

    #[inline(always)]
    pub(super) fn number(&mut self, number: u64) -> &mut Self {
        if number <= SHORT_MAX.into() { self.raw(&[number as u8]) } else { self.long(number) }
    }

    /// Writes a number that may be absent.
    #[inline(always)]
    pub(super) fn optional(&mut self, number: Option<u64>) -> &mut Self {
        self.number(number.map_or(0, |number| number.saturating_add(1)))
    }

    #[inline(always)]
    pub(super) fn id(&mut self, id: Id) -> &mut Self {
        self.number(id.ms).number(id.sequence)
    }

    #[inline(always)]
    pub(super) fn counted(&mut self, bytes: &[u8]) -> &mut Self {
        let end = self.length + 1 + bytes.len();
        // Whatever fits inline has a length of one byte.
        let Some([length, room @ ..]) = self.inline.get_mut(self.length..end) else {
            return self.number(bytes.len() as u64).raw(bytes);
        };
        room.copy_from_slice(bytes);
        (*length, self.length) = (bytes.len() as u8, end);
        self
    }

    #[inline(always)]
    pub(super) fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        match self.inline.get_mut(self.length..self.length + bytes.len()) {
            Some(room) => room.copy_from_slice(bytes),
            None => self.spill(bytes),
        }
        self.length += bytes.len();
        self
    }

    #[inline(always)]
    fn long(&mut self, number: u64) -> &mut Self {
        let (zeros, mut bytes) = (number.leading_zeros() as usize / 8, [0; 9]);
        bytes[0] = u8::MAX - zeros as u8;
        bytes[1..].copy_from_slice(&(number << (8 * zeros)).to_be_bytes());
        // A fixed length needs no call. The bytes beyond the number are overwritten or never read.
        let Some(room) = self.inline.get_mut(self.length..).and_then(<[u8]>::first_chunk_mut) else {
            return self.raw(&bytes[..9 - zeros]);
        };
        (*room, self.length) = (bytes, self.length + 9 - zeros);
        self
    }

    #[inline(never)]
    fn spill(&mut self, bytes: &[u8]) {
        if let Some(inline) = self.inline.get(..self.length) {
            self.spilled.reserve(bytes.len() + 2 * INLINE_BYTES);
            self.spilled.extend_from_slice(inline);
        }
        self.spilled.extend_from_slice(bytes);
    }
}

impl Default for Bytes {
    #[inline(always)]
    fn default() -> Self {
        Self { length: 0, inline: [0; _], spilled: Vec::new() }
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        self.inline.get(..self.length).unwrap_or(&self.spilled)
    }
}

/// The rest of a name or a value that is being read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    #[inline]
    pub(super) fn number(&mut self) -> u64 {
        match self.0.split_off_first().copied().unwrap_or(0) {
            short @ ..=SHORT_MAX => short.into(),
            long => {
                let (rest, bytes) = (self.0, self.take((long - SHORT_MAX).into()));
                // More bytes are quicker to read.
                number_of(rest).unbounded_shr(u64::BITS - 8 * bytes.len() as u32)
            }
        }
    }

    /// Reads a number that has the form in which it would be written.
    #[inline(always)]
    pub(super) fn shortest(&mut self) -> Option<u64> {
        match *self.0.split_off_first()? {
            short @ ..=SHORT_MAX => Some(short.into()),
            long => {
                let (rest, bytes) = (self.0, self.0.split_off(..usize::from(long - SHORT_MAX))?);
                let number = number_of(rest) >> (u64::BITS - 8 * bytes.len() as u32);
                (number > SHORT_MAX.into() && bytes[0] != 0).then_some(number)
            }
        }
    }

    pub(super) fn optional(&mut self) -> Option<u64> {
        self.number().checked_sub(1)
    }

    #[inline]
    pub(super) fn id(&mut self) -> Id {
        Id { ms: self.number(), sequence: self.number() }
    }

    #[inline(always)]
    pub(super) fn counted(&mut self) -> &'a [u8] {
        if let Some((&length @ ..=SHORT_MAX, rest)) = self.0.split_first()
            && let Some((bytes, rest)) = rest.split_at_checked(length.into())
        {
            self.0 = rest;
            return bytes;
        }
        let bytes;
        (bytes, *self) = self.long_counted();
        bytes
    }

    #[inline(never)]
    fn long_counted(mut self) -> (&'a [u8], Self) {
        let length = self.number();
        (self.take(length), self)
    }

    /// As [`counted`](Self::counted), with the bytes of the length.
    #[inline(always)]
    pub(super) fn word(&mut self) -> &'a [u8] {
        let all = self.0;
        self.counted();
        &all[..all.len() - self.0.len()]
    }

    #[inline]
    fn take(&mut self, length: u64) -> &'a [u8] {
        let taken;
        (taken, self.0) = self.0.split_at(length.min(self.0.len() as u64) as usize);
        taken
    }
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::vec,
        prelude::{Strategy, any, proptest},
    };

    use super::{Bytes, Id, Reader};

    fn id() -> impl Strategy<Value = Id> {
        let number = || (any::<u64>(), 0..64_u32).prop_map(|(bits, shift)| bits >> shift);
        (number(), number()).prop_map(|(ms, sequence)| Id { ms, sequence })
    }

    proptest! {
        #[test]
        fn ids_come_back_and_their_bytes_keep_their_order(one in id(), other in id()) {
            let [first, second] = [one, other].map(|id| Bytes::default().id(id).to_vec());
            assert_eq!((Reader(&first).id(), first.cmp(&second)), (one, one.cmp(&other)));
        }

        #[test]
        fn parts_come_back_whatever_their_total_length(parts in vec((id(), vec(any::<u8>(), 0..40)), 0..8)) {
            let mut bytes = Bytes::default();
            parts.iter().for_each(|(id, word)| _ = bytes.id(*id).counted(word));
            let mut rest = Reader(&bytes);
            assert!(parts.iter().all(|(id, word)| rest.id() == *id && rest.counted() == word) && rest.0.is_empty());
        }
    }
}
