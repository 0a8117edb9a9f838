//! The reply writer: appends replies to the output buffer of a connection, in RESP2 or RESP3.
//!
//! A command writes a type (a map, a double, a null), and the writer encodes it for the connection's protocol. RESP2
//! has no types for maps, sets, doubles and nulls, so these become flat arrays, bulk strings and `$-1`, exactly as in
//! Redis. So no command depends on the version of the protocol.
//!
//! Doubles are written with the fewest digits that read back as the same double, as Redis does since 7.2 (7.0 writes 17
//! digits, some of which are noise).
//!
//! Every simple string and every error stays on one line: a CR or LF in it becomes a blank. It could only come from a
//! client's input, and would allow an attacker to insert a second reply.

use std::{fmt, io::Write as _};

use bytes::Bytes;

use crate::number;

/// The version of the protocol that a connection has agreed on with HELLO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The initial protocol of every connection.
    #[default]
    Resp2,
    /// After `HELLO 3`.
    Resp3,
}

impl Protocol {
    /// Returns the number of the version: 2 or 3.
    pub const fn version(self) -> u8 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }

    /// Returns the protocol with this version, if there is one.
    pub const fn from_version(version: i64) -> Option<Self> {
        match version {
            2 => Some(Self::Resp2),
            3 => Some(Self::Resp3),
            _ => None,
        }
    }
}

/// Writes replies to the end of a buffer.
///
/// An aggregate is written as a header with the number of elements, followed by the elements. After a header the caller
/// has to write that many replies.
#[derive(Debug)]
pub struct Reply<'a> {
    out: &'a mut Vec<u8>,
    protocol: Protocol,
    bytes_max: usize,
    /// What that becomes if the reply [repeats](super::Repeats) much data.
    repeating_bytes_max: usize,
    /// The place for a value that follows the buffer, if the caller can send one.
    loan: Option<&'a mut Option<Bytes>>,
}

/// The start of an array whose length is not known yet. It has to be passed to [`Reply::end_array`].
#[must_use]
#[derive(Debug)]
pub struct OpenArray {
    start: usize,
}

impl<'a> Reply<'a> {
    /// Creates a writer that appends to `out`.
    pub fn new(out: &'a mut Vec<u8>, protocol: Protocol) -> Self {
        Self { out, protocol, bytes_max: usize::MAX, repeating_bytes_max: usize::MAX, loan: None }
    }

    /// Sets how much the buffer may hold. A command whose reply can be far larger than the data stops beyond that, so
    /// the caller has to check [`is_too_large`](Self::is_too_large), and must not send such a reply.
    #[must_use]
    #[inline]
    pub const fn up_to(self, bytes_max: usize) -> Self {
        Self { bytes_max, ..self }
    }

    /// Sets a lower limit for a reply that [repeats](super::Repeats) much data.
    #[must_use]
    #[inline]
    pub const fn repeating_up_to(self, repeating_bytes_max: usize) -> Self {
        Self { repeating_bytes_max, ..self }
    }

    /// Returns how much the buffer may hold by now.
    #[inline]
    pub const fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns how many repeated bytes there may be, and from which size of the buffer on they are counted.
    #[inline]
    pub(super) const fn repeats_max(&self) -> usize {
        // Early enough that the buffer does not double beyond the lower limit.
        self.repeating_bytes_max / 4
    }

    /// Applies the lower limit.
    pub(super) fn limit_as_repeating(&mut self) {
        self.bytes_max = self.bytes_max.min(self.repeating_bytes_max);
    }

    /// Lets the reply end with a [lent](Self::lent_bulk) value. The caller sends the buffer, the value and CR LF.
    #[must_use]
    #[inline]
    pub const fn lending_to(self, loan: Option<&'a mut Option<Bytes>>) -> Self {
        Self { loan, ..self }
    }

    /// Returns whether the reply may end with a lent value of this length.
    pub const fn takes_loan(&self, length: usize) -> bool {
        self.loan.is_some() && self.out.len() + HEADER_BYTES_MAX + length + 2 <= self.bytes_max
    }

    /// Returns whether the buffer holds more than it may.
    #[inline]
    pub const fn is_too_large(&self) -> bool {
        self.out.len() > self.bytes_max
    }

    /// Drops what is beyond the limit, except for one byte that shows it.
    pub fn drop_excess(&mut self) {
        self.out.truncate(self.bytes_max.saturating_add(1));
    }

    /// Returns the current protocol.
    pub fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Changes the protocol for the following replies, as HELLO does.
    pub fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
    }

    /// Returns the number of bytes in the buffer, including those before this reply.
    pub fn buffered(&self) -> usize {
        self.out.len()
    }

    /// Returns whether an error begins at byte `start` of the buffer.
    #[inline]
    pub fn is_error_at(&self, start: usize) -> bool {
        self.out.get(start) == Some(&b'-')
    }

    /// Returns the buffer from byte `start` on.
    pub fn since(&self, start: usize) -> &[u8] {
        self.out.get(start..).unwrap_or_default()
    }

    /// Removes everything after the first `len` bytes of the buffer.
    pub fn truncate(&mut self, len: usize) {
        self.out.truncate(len);
    }

    /// Writes `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.out.extend_from_slice(b"+OK\r\n");
    }

    /// Writes `+PONG`.
    pub fn pong(&mut self) {
        self.out.extend_from_slice(b"+PONG\r\n");
    }

    /// Writes `+QUEUED`, the reply to a command in a transaction.
    pub fn queued(&mut self) {
        self.out.extend_from_slice(b"+QUEUED\r\n");
    }

    /// Writes a simple string: one line of text.
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text);
    }

    /// Writes an error: its code in capitals, a blank and the text, without the leading `-`. Takes a `&str` or
    /// `format_args!`.
    pub fn error(&mut self, error: impl fmt::Display) {
        self.line(b'-', error);
    }

    /// Writes an error that contains bytes from a client, which may not be UTF-8.
    pub fn error_bytes(&mut self, error: &[u8]) {
        self.out.push(b'-');
        let start = self.out.len();
        self.out.extend_from_slice(error);
        self.end_line(start);
    }

    /// Writes an integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        match usize::try_from(value) {
            Ok(value) => self.header(b':', value),
            Err(_) => self.long_header(b':', value),
        }
    }

    /// Writes an integer that counts or measures, at most `i64::MAX`.
    #[inline]
    pub fn count(&mut self, value: usize) {
        self.header(b':', value);
    }

    /// Writes a bulk string: any bytes.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.put_bulk(bytes);
    }

    /// As [`bulk`](Self::bulk), but always inlined: GET saves a call, and other commands stay small.
    #[inline(always)]
    fn put_bulk(&mut self, bytes: &[u8]) {
        // One reallocation instead of three: header, payload, end.
        let needed = HEADER_BYTES_MAX + bytes.len() + 2;
        if self.out.capacity() - self.out.len() < needed && !self.grow(needed) {
            return;
        }
        self.header(b'$', bytes.len());
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
    }

    /// Makes room for more bytes, unless the reply is too large already. So no command can build much beyond the limit.
    #[cold]
    fn grow(&mut self, needed: usize) -> bool {
        let Some(allowed) = self.bytes_max.checked_sub(self.out.len()) else { return false };
        self.out.reserve_exact(self.out.len().min(allowed).saturating_add(needed));
        true
    }

    /// Ends the reply with a bulk string, which is not copied if the reply [takes a loan](Self::takes_loan).
    pub fn lent_bulk(&mut self, bytes: Bytes) {
        let Some(loan) = self.loan.take() else { return self.bulk(&bytes) };
        self.header(b'$', bytes.len());
        *loan = Some(bytes);
    }

    /// Writes text as a bulk string.
    pub fn text(&mut self, text: &str) {
        self.bulk(text.as_bytes());
    }

    /// Writes an integer as a bulk string, as GET does for a stored integer.
    #[inline]
    pub fn bulk_integer(&mut self, value: i64) {
        self.bulk(itoa::Buffer::new().format(value).as_bytes());
    }

    /// Writes a null: `$-1` or `_`.
    #[inline]
    pub fn null(&mut self) {
        self.out.extend_from_slice(match self.protocol {
            Protocol::Resp2 => b"$-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// Writes a null array: `*-1` or `_`.
    pub fn null_array(&mut self) {
        self.out.extend_from_slice(match self.protocol {
            Protocol::Resp2 => b"*-1\r\n",
            Protocol::Resp3 => b"_\r\n",
        });
    }

    /// Writes a bulk string, or a null.
    #[inline(always)]
    pub fn bulk_or_null(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.put_bulk(bytes),
            None => self.null(),
        }
    }

    /// Writes the header of an array: `len` replies follow.
    #[inline]
    pub fn array(&mut self, len: usize) {
        self.header(b'*', len);
    }

    /// Writes the header of a map: `len` pairs of a key and a value follow. RESP2 gets a flat array.
    pub fn map(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', 2 * len),
            Protocol::Resp3 => self.header(b'%', len),
        }
    }

    /// Writes the header of a set: `len` replies follow. RESP2 gets an array.
    pub fn set(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', len),
            Protocol::Resp3 => self.header(b'~', len),
        }
    }

    /// Writes the header of an out-of-band message: `len` replies follow. RESP2 gets an array.
    pub fn push(&mut self, len: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', len),
            Protocol::Resp3 => self.header(b'>', len),
        }
    }

    /// Begins an array whose length is known only at its end.
    pub fn begin_array(&mut self) -> OpenArray {
        OpenArray { start: self.out.len() }
    }

    /// Ends an array of `len` replies. Moves them by the length of the header, so [`array`](Self::array) is faster.
    pub fn end_array(&mut self, open: OpenArray, len: usize) {
        self.insert_header(open, b"*", len);
    }

    /// As [`end_array`](Self::end_array), but RESP3 gets a map of `len` pairs. For RESP2, each has to be an array.
    pub fn end_pairs(&mut self, open: OpenArray, len: usize) {
        self.insert_header(open, if self.protocol == Protocol::Resp2 { b"*" } else { b"%" }, len);
    }

    fn insert_header(&mut self, open: OpenArray, kind: &[u8], len: usize) {
        let header = [kind, itoa::Buffer::new().format(len).as_bytes(), b"\r\n"].concat();
        self.out.splice(open.start..open.start, header);
    }

    /// Writes a boolean. RESP2 gets the integer 1 or 0.
    pub fn boolean(&mut self, value: bool) {
        self.out.extend_from_slice(match (self.protocol, value) {
            (Protocol::Resp2, false) => b":0\r\n",
            (Protocol::Resp2, true) => b":1\r\n",
            (Protocol::Resp3, false) => b"#f\r\n",
            (Protocol::Resp3, true) => b"#t\r\n",
        });
    }

    /// Writes a double. RESP2 gets a bulk string.
    pub fn double(&mut self, value: f64) {
        let mut buffer = zmij::Buffer::new();
        let text = number::format_double(value, &mut buffer);
        match self.protocol {
            Protocol::Resp2 => self.bulk(text.as_bytes()),
            Protocol::Resp3 => self.line(b',', text),
        }
    }

    /// Writes an integer of any size, given by its digits. RESP2 gets a bulk string.
    pub fn big_number(&mut self, digits: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(digits.as_bytes()),
            Protocol::Resp3 => self.line(b'(', digits),
        }
    }

    /// Writes text for people, as INFO does. RESP2 gets a bulk string.
    pub fn verbatim(&mut self, text: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text.as_bytes()),
            Protocol::Resp3 => {
                self.header(b'=', VERBATIM_TEXT.len() + text.len());
                self.out.extend_from_slice(VERBATIM_TEXT);
                self.out.extend_from_slice(text.as_bytes());
                self.out.extend_from_slice(b"\r\n");
            }
        }
    }

    /// Writes a reply that is already encoded in the right protocol.
    pub fn raw(&mut self, reply: &[u8]) {
        self.out.extend_from_slice(reply);
    }

    #[inline(always)]
    fn header(&mut self, kind: u8, number: usize) {
        let Some(line) = SHORT_HEADERS.get(number) else { return self.long_header(kind, number) };
        let end = self.out.len() + usize::from(line[7]);
        // The length is a constant, so that appending is a store and not a call.
        self.out.extend_from_slice(&(u64::from_le_bytes(*line) | u64::from(kind)).to_le_bytes());
        self.out.truncate(end);
    }

    #[inline(never)]
    fn long_header(&mut self, kind: u8, number: impl itoa::Integer) {
        let mut digits = itoa::Buffer::new();
        let digits = digits.format(number).as_bytes();
        // The line is built first: one capacity check instead of three.
        let mut line = [0; HEADER_BYTES_MAX];
        line[0] = kind;
        line[1..=digits.len()].copy_from_slice(digits);
        line[digits.len() + 1..digits.len() + 3].copy_from_slice(b"\r\n");
        self.out.extend_from_slice(&line[..digits.len() + 3]);
    }

    fn line(&mut self, kind: u8, text: impl fmt::Display) {
        self.out.push(kind);
        let start = self.out.len();
        write!(self.out, "{text}").expect("writing to a vector does not fail");
        self.end_line(start);
    }

    /// Ends the line whose text begins at `start`, and replaces line breaks in it by blanks.
    fn end_line(&mut self, start: usize) {
        for byte in &mut self.out[start..] {
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        self.out.extend_from_slice(b"\r\n");
    }
}

/// The longest header: its type, 20 digits of a `u64` or a sign and 19 digits of an `i64`, CR LF.
const HEADER_BYTES_MAX: usize = 23;
/// The format of a verbatim string, part of its payload.
const VERBATIM_TEXT: &[u8] = b"txt:";

/// The header for each number below 1,000: a zero in place of the kind, the digits and the line end. The last byte is
/// the length of all that.
static SHORT_HEADERS: [[u8; 8]; 1_000] = {
    let (mut lines, mut number) = ([[0; 8]; 1_000], 0);
    while number < lines.len() {
        let [a, b, c] = [b'0' + (number / 100) as u8, b'0' + (number / 10 % 10) as u8, b'0' + (number % 10) as u8];
        lines[number] = match number {
            0..10 => [0, c, b'\r', b'\n', 0, 0, 0, 4],
            10..100 => [0, b, c, b'\r', b'\n', 0, 0, 5],
            _ => [0, a, b, c, b'\r', b'\n', 0, 6],
        };
        number += 1;
    }
    lines
};

#[cfg(test)]
mod tests {
    use super::{Protocol, Reply};

    fn written(protocol: Protocol, write: impl Fn(&mut Reply<'_>)) -> String {
        let mut out = Vec::new();
        write(&mut Reply::new(&mut out, protocol));
        String::from_utf8(out).unwrap()
    }

    #[track_caller]
    fn writes(resp2: &str, resp3: &str, write: impl Fn(&mut Reply<'_>)) {
        assert_eq!(written(Protocol::Resp2, &write), resp2);
        assert_eq!(written(Protocol::Resp3, &write), resp3);
    }

    #[test]
    fn lines_integers_bulks_and_arrays_are_the_same_in_both_protocols() {
        writes("+OK\r\n", "+OK\r\n", |reply| reply.ok());
        writes("+Background\r\n", "+Background\r\n", |reply| reply.simple("Background"));
        writes("-ERR no\r\n", "-ERR no\r\n", |reply| reply.error("ERR no"));
        writes(":-9223372036854775808\r\n", ":-9223372036854775808\r\n", |reply| reply.integer(i64::MIN));
        writes("$0\r\n\r\n", "$0\r\n\r\n", |reply| reply.bulk(b""));
        writes("$3\r\n-42\r\n", "$3\r\n-42\r\n", |reply| reply.bulk_integer(-42));
        writes("*12\r\n", "*12\r\n", |reply| reply.array(12));
    }

    #[test]
    fn resp2_replaces_newer_types_as_redis_does() {
        writes("$-1\r\n", "_\r\n", |reply| reply.null());
        writes("*-1\r\n", "_\r\n", |reply| reply.null_array());
        writes("*4\r\n", "%2\r\n", |reply| reply.map(2));
        writes("*2\r\n", "~2\r\n", |reply| reply.set(2));
        writes("*2\r\n", ">2\r\n", |reply| reply.push(2));
        writes(":1\r\n", "#t\r\n", |reply| reply.boolean(true));
        writes(":0\r\n", "#f\r\n", |reply| reply.boolean(false));
        writes("$4\r\n10.5\r\n", ",10.5\r\n", |reply| reply.double(10.5));
        writes("$1\r\n3\r\n", ",3\r\n", |reply| reply.double(3.0));
        writes("$4\r\n-inf\r\n", ",-inf\r\n", |reply| reply.double(f64::NEG_INFINITY));
        writes("$2\r\n99\r\n", "(99\r\n", |reply| reply.big_number("99"));
        writes("$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n", |reply| reply.verbatim("hi"));
    }

    #[test]
    fn line_breaks_in_a_line_become_blanks() {
        writes("-ERR a  b\r\n", "-ERR a  b\r\n", |reply| reply.error(format_args!("ERR a{}b", "\r\n")));
        writes("-ERR a b\r\n", "-ERR a b\r\n", |reply| reply.error_bytes(b"ERR a\nb"));
    }

    #[test]
    fn array_of_unknown_length_gets_its_header_at_the_end() {
        writes("+OK\r\n*2\r\n:1\r\n:2\r\n", "+OK\r\n*2\r\n:1\r\n:2\r\n", |reply| {
            reply.ok();
            let open = reply.begin_array();
            reply.integer(1);
            reply.integer(2);
            reply.end_array(open, 2);
        });
    }
}
