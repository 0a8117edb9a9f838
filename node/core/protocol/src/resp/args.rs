//! The arguments of one request.
//!
//! [`Args`] is a view: spans into bytes owned by another object, usually the read buffer of a connection. It is two
//! slices wide and `Copy`, and every command gets it as its only input. [`ArgsBuf`] owns the same data in two
//! allocations, however many arguments there are. Inline commands are unescaped into one, and a transaction stores its
//! queued commands in one.
//!
//! A span has 8 bytes (two `u32`) instead of the 16 of a `Range<usize>`, since a request may have a million arguments.
//! That is why [`Limits`](super::Limits) bounds a request in `u32`.

use std::{fmt, ops::Index};

/// The position of an argument, relative to the bytes of its [`Args`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Span {
    pub(super) start: u32,
    pub(super) len: u32,
}

/// Up to 16 bytes, prepared for [`Args::begins_with`]. The default matches no argument.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    /// The length less 16, which wraps.
    offset: usize,
    /// The bytes, at the end of two words, each with the bits that they cover.
    words: [(u64, u64); 2],
}

impl Start {
    const BYTES: usize = 16;

    /// Prepares `text`. If it is too long, the result matches no argument.
    pub fn new(text: &[u8]) -> Self {
        let Some(unused) = Self::BYTES.checked_sub(text.len()) else { return Self::default() };
        let (mut words, mut masks) = ([[0; _]; 2], [[0; _]; 2]);
        words.as_flattened_mut()[unused..].copy_from_slice(text);
        masks.as_flattened_mut()[unused..].fill(u8::MAX);
        let words = [0, 1].map(|at| (u64::from_le_bytes(words[at]), u64::from_le_bytes(masks[at])));
        Self { offset: unused.wrapping_neg(), words }
    }
}

impl Default for Start {
    fn default() -> Self {
        Self { offset: 0, words: [(u64::MAX, 0); 2] }
    }
}

/// A borrowed view of the arguments of one request, the command's name first.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    bytes: &'a [u8],
    spans: &'a [Span],
}

impl<'a> Args<'a> {
    /// Creates a view. Every span must lie within `bytes`; the parser and [`ArgsBuf`] ensure that.
    pub(super) fn new(bytes: &'a [u8], spans: &'a [Span]) -> Self {
        Self { bytes, spans }
    }

    /// Returns the number of arguments, including the command's name.
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Returns whether there are no arguments at all, not even a name.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns the length of the bytes in which the arguments lie. No argument is longer, so one check shows that all are
    /// short.
    #[inline]
    pub fn extent(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the argument at `index`, if there is one.
    #[inline]
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        self.spans.get(index).map(|&span| self.slice(span))
    }

    /// Returns `true` if the argument at `index` has at least `len_min` bytes and begins with `start`, which must not be
    /// longer than that. It compares the 16 bytes that end with the start, so it returns `false` where there are fewer.
    /// In RESP, at least 16 bytes precede each argument of a command.
    #[inline(always)]
    pub fn begins_with(&self, index: usize, len_min: u32, start: &Start) -> bool {
        let Some(span) = self.spans.get(index).filter(|span| span.len >= len_min) else { return false };
        let Some(rest) = self.bytes.get(start.offset.wrapping_add(span.start as usize)..) else { return false };
        let ([first, second, ..], _) = rest.as_chunks() else { return false };
        let fits = |bytes: &[u8; 8], (word, mask): (u64, u64)| u64::from_le_bytes(*bytes) & mask == word;
        fits(second, start.words[1]) && fits(first, start.words[0])
    }

    /// Returns the arguments in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a> {
        let view = *self;
        view.spans.iter().map(move |&span| view.slice(span))
    }

    /// Returns the arguments from `index` on; none if there are fewer.
    #[must_use]
    pub fn from(&self, index: usize) -> Self {
        Self { bytes: self.bytes, spans: self.spans.get(index..).unwrap_or_default() }
    }

    /// Returns the arguments before `index`; all if there are fewer.
    #[must_use]
    pub fn until(&self, index: usize) -> Self {
        Self { bytes: self.bytes, spans: &self.spans[..index.min(self.spans.len())] }
    }

    #[inline]
    fn slice(&self, span: Span) -> &'a [u8] {
        &self.bytes[span.start as usize..][..span.len as usize]
    }
}

/// Returns the argument at an index that the command's arity guarantees.
///
/// # Panics
/// If there are fewer arguments.
impl Index<usize> for Args<'_> {
    type Output = [u8];

    #[inline]
    fn index(&self, index: usize) -> &[u8] {
        self.slice(self.spans[index])
    }
}

impl fmt::Debug for Args<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|argument| argument.escape_ascii().to_string())).finish()
    }
}

/// Arguments that own their bytes.
#[derive(Clone, Default)]
pub struct ArgsBuf {
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

impl ArgsBuf {
    /// Creates an empty list.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends one argument.
    ///
    /// # Panics
    /// If the arguments together would reach 4 GiB; requests are limited to far less.
    pub fn push(&mut self, argument: &[u8]) {
        self.bytes.extend_from_slice(argument);
        self.close_argument(argument.len());
    }

    /// Appends one argument that consists of several parts.
    pub fn push_parts(&mut self, parts: &[&[u8]]) {
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
        self.close_argument(parts.iter().map(|part| part.len()).sum());
    }

    /// Returns the view that commands take.
    pub fn as_args(&self) -> Args<'_> {
        Args::new(&self.bytes, &self.spans)
    }

    /// Returns the bytes that the arguments use, for limits on their memory.
    pub fn size(&self) -> usize {
        self.bytes.len() + self.spans.len() * size_of::<Span>()
    }

    /// Returns the allocated bytes, used or not.
    pub fn memory(&self) -> usize {
        self.bytes.capacity() + self.spans.capacity() * size_of::<Span>()
    }

    /// Removes all arguments and keeps the allocated memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.spans.clear();
    }

    /// Appends a byte to an argument that [`close_argument`](Self::close_argument) will end.
    pub(super) fn push_byte(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    /// Turns the last `len` bytes into an argument.
    pub(super) fn close_argument(&mut self, len: usize) {
        let end = u32::try_from(self.bytes.len()).expect("requests are limited to less than 4 GiB");
        let len = len as u32;
        self.spans.push(Span { start: end - len, len });
    }
}

impl From<Args<'_>> for ArgsBuf {
    fn from(args: Args<'_>) -> Self {
        args.iter().collect()
    }
}

impl<A: AsRef<[u8]>> FromIterator<A> for ArgsBuf {
    fn from_iter<I: IntoIterator<Item = A>>(arguments: I) -> Self {
        let mut args = Self::new();
        for argument in arguments {
            args.push(argument.as_ref());
        }
        args
    }
}

impl fmt::Debug for ArgsBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_args().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::ArgsBuf;

    #[test]
    fn arguments_are_found_by_index_and_in_order() {
        let owned: ArgsBuf = ["SET", "", "value"].into_iter().collect();
        let args = owned.as_args();
        assert_eq!((args.len(), &args[0], &args[1], args.get(2)), (3, &b"SET"[..], &b""[..], Some(&b"value"[..])));
        assert_eq!(args.get(3), None);
        assert_eq!(args.iter().collect::<Vec<_>>(), [&b"SET"[..], b"", b"value"]);
        assert_eq!(args.from(2).iter().collect::<Vec<_>>(), [b"value"]);
        assert!(args.from(4).is_empty());
        assert_eq!(format!("{:?}", ArgsBuf::from(args)), r#"["SET", "", "value"]"#);
    }
}
