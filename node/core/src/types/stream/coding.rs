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

use smallvec::SmallVec;

use super::Id;

const SHORT_MAX: u8 = 0xf7;

/// A name or a value that is being written.
#[derive(Clone, Debug, Default)]
pub(super) struct Bytes(SmallVec<[u8; 128]>);

impl Bytes {
    /// Begins a name in a name space.
    pub(super) fn within(space: u8) -> Self {
        Self::default().raw(&[space])
    }

    #[inline]
    pub(super) fn number(mut self, number: u64) -> Self {
        if number <= SHORT_MAX.into() {
            self.0.push(number as u8);
            return self;
        }
        let zeros = number.leading_zeros() as usize / 8;
        self.0.push(u8::MAX - zeros as u8);
        self.raw(&number.to_be_bytes()[zeros..])
    }

    /// Writes a number that may be absent.
    pub(super) fn optional(self, number: Option<u64>) -> Self {
        self.number(number.map_or(0, |number| number.saturating_add(1)))
    }

    #[inline]
    pub(super) fn id(self, id: Id) -> Self {
        self.number(id.ms).number(id.sequence)
    }

    #[inline]
    pub(super) fn counted(self, bytes: &[u8]) -> Self {
        self.number(bytes.len() as u64).raw(bytes)
    }

    #[inline]
    pub(super) fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
}

impl Deref for Bytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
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
            long => self.take((long - SHORT_MAX).into()).iter().fold(0, |number, byte| number << 8 | u64::from(*byte)),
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
    use proptest::prelude::{Strategy, any, proptest};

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
    }
}
