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
use crate::store::number_of;

const SHORT_MAX: u8 = 0xf7;
/// With this many, [`Bytes`] is still moved without a call.
const INLINE_BYTES: usize = 96;

/// A name or a value that is being written.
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
        Self::default().raw(&[space])
    }

    #[inline(always)]
    pub(super) fn number(mut self, number: u64) -> Self {
        self.push_number(number);
        self
    }

    /// Writes a number that may be absent.
    #[inline(always)]
    pub(super) fn optional(self, number: Option<u64>) -> Self {
        self.number(number.map_or(0, |number| number.saturating_add(1)))
    }

    #[inline(always)]
    pub(super) fn id(mut self, id: Id) -> Self {
        self.push_number(id.ms);
        self.push_number(id.sequence);
        self
    }

    #[inline(always)]
    pub(super) fn counted(mut self, bytes: &[u8]) -> Self {
        self.push_counted(bytes);
        self
    }

    #[inline(always)]
    pub(super) fn raw(mut self, bytes: &[u8]) -> Self {
        self.push(bytes);
        self
    }

    #[inline(always)]
    pub(super) fn push_counted(&mut self, bytes: &[u8]) {
        self.push_number(bytes.len() as u64);
        self.push(bytes);
    }

    #[inline(always)]
    fn push_number(&mut self, number: u64) {
        if number <= SHORT_MAX.into() { self.push(&[number as u8]) } else { self.push_long(number) }
    }

    fn push_long(&mut self, number: u64) {
        let zeros = number.leading_zeros() as usize / 8;
        self.push(&[u8::MAX - zeros as u8]);
        // Eight bytes are one store. Those beyond the number are overwritten or never read.
        match self.inline.get_mut(self.length..).and_then(<[u8]>::first_chunk_mut) {
            Some(room) => (*room, self.length) = ((number << (8 * zeros)).to_be_bytes(), self.length + 8 - zeros),
            None => self.push(&number.to_be_bytes()[zeros..]),
        }
    }

    #[inline(always)]
    fn push(&mut self, bytes: &[u8]) {
        match self.inline.get_mut(self.length..self.length + bytes.len()) {
            Some(room) => room.copy_from_slice(bytes),
            None => self.spill(bytes),
        }
        self.length += bytes.len();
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
                let bytes = self.take((long - SHORT_MAX).into());
                number_of(bytes).unbounded_shr(u64::BITS - 8 * bytes.len() as u32)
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

    #[inline]
    pub(super) fn counted(&mut self) -> &'a [u8] {
        let length = self.number();
        self.take(length)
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
            let [first, second] = [one, other].map(|id| Bytes::default().id(id));
            assert_eq!((Reader(&first).id(), first.cmp(&second)), (one, one.cmp(&other)));
        }

        #[test]
        fn parts_come_back_whatever_their_total_length(parts in vec((id(), vec(any::<u8>(), 0..40)), 0..8)) {
            let bytes = parts.iter().fold(Bytes::default(), |bytes, (id, word)| bytes.id(*id).counted(word));
            let mut rest = Reader(&bytes);
            assert!(parts.iter().all(|(id, word)| rest.id() == *id && rest.counted() == word) && rest.0.is_empty());
        }
    }
}
