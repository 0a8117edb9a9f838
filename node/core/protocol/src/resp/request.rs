//! The request parser: reads multibulk and inline commands from a growing buffer.
//!
//! The shell reads bytes into a buffer and calls [`Parser::parse`] until it gets [`Parsed::Incomplete`]. A request is
//! returned as [`Args`]: spans into that same buffer. Nothing is copied, except for an inline command, whose quotes
//! must be removed. Once the span table has grown to the size that the connection needs, nothing is allocated.
//!
//! The design protects against hostile and slow clients:
//!
//! * **A value that arrives in many reads.** The parser remembers which bytes it has parsed, and how far it has
//!   searched for a line end. Each byte is examined once, and the bytes of a payload not at all: 512 MiB that arrive in
//!   reads of 16 KiB cost 32,768 comparisons.
//! * **A header with a false length.** `*1048576` and `$536870912` allocate nothing. The span table grows with the
//!   arguments that have arrived, 8 bytes for at least 6 on the wire. The shell reserves buffer space for the
//!   [missing](Parsed::Incomplete) bytes within its own limits.
//! * **An endless stream without requests.** Empty lines and empty multibulks are not requests. They are reported as
//!   bytes to discard, so they do not accumulate.
//!
//! The errors have the exact texts of Redis, since clients and their tests know them. The parser is as lenient as
//! Redis: the two bytes that end a payload or a header are skipped and not compared with CR LF. In Redis the result may
//! depend on how the bytes were split into reads (a line longer than 64 KiB is accepted if it arrives at once). This
//! parser always refuses such a line: any split of the input gives the same requests.
//!
//! Not included are the size of the buffer, timeouts and the reaction to an error (Redis replies and closes the
//! connection). These belong to the connection.

use super::{
    args::{Args, ArgsBuf, Span},
    inline::{self, UnbalancedQuotes},
    reply::Reply,
};
use crate::number;

/// The longest search for the end of a header line, and the longest inline command from a client that has not
/// authenticated yet, in bytes. Policy: protocol error.
pub const LINE_BYTES_MAX: usize = 64 * 1024;
/// The greatest number of arguments from a client that has not authenticated yet. Policy: protocol error.
pub const UNAUTHENTICATED_ARGUMENTS_MAX: u32 = 10;
/// The longest argument from a client that has not authenticated yet, in bytes. Policy: protocol error.
pub const UNAUTHENTICATED_BULK_BYTES_MAX: u32 = 16 * 1024;
/// The number of spans that a parser keeps allocated between requests (8 KiB). Policy: additional memory is released.
const SPANS_KEPT: usize = 1024;
/// The greatest number of digits in a header that the fast path reads. Longer numbers take the slow path, which refuses
/// them.
const FAST_DIGITS_MAX: usize = 9;
/// The two bytes after a header line and after a payload.
pub(super) const LINE_END: usize = 2;

/// The limits of a request. A request that exceeds one is a [`ProtocolError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The greatest number of arguments, including the command's name.
    pub arguments_max: u32,
    /// The longest argument, in bytes (Redis: `proto-max-bulk-len`).
    pub bulk_bytes_max: u32,
    /// The longest inline command, in bytes (a constant in Redis).
    pub inline_bytes_max: u32,
    /// The longest request on the wire, in bytes (Redis: `client-query-buffer-limit`).
    pub request_bytes_max: u32,
    /// Whether the client has authenticated and may use these limits in full. Before that,
    /// [`UNAUTHENTICATED_ARGUMENTS_MAX`], [`UNAUTHENTICATED_BULK_BYTES_MAX`] and [`LINE_BYTES_MAX`] apply as well.
    pub authenticated: bool,
}

impl Limits {
    /// The limits of Redis, for a client that has authenticated or does not need to.
    pub const DEFAULT: Self = Self {
        arguments_max: 1024 * 1024,
        bulk_bytes_max: 512 * 1024 * 1024,
        inline_bytes_max: LINE_BYTES_MAX as u32,
        request_bytes_max: 1024 * 1024 * 1024,
        authenticated: true,
    };
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// The result of [`Parser::parse`] for the start of the buffer.
#[derive(Debug)]
pub enum Parsed<'a> {
    /// A complete request with at least one argument.
    Request {
        /// The arguments, the command's name first.
        args: Args<'a>,
        /// The bytes of the buffer that the request took. The caller must remove them before the next call.
        consumed: usize,
    },
    /// The request is not complete yet.
    Incomplete {
        /// The bytes at the start of the buffer that contain no request. The caller must remove them before the next
        /// call.
        consumed: usize,
        /// At least this many more bytes are needed. The number comes from the client: reserve memory within limits.
        missing: usize,
    },
}

/// An error that ends the connection. The text is that of Redis. The rest of the buffer cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The text after `*` is not a number, or the number is too great.
    #[error("Protocol error: invalid multibulk length")]
    InvalidMultibulkLength,
    /// More arguments than a client may send before it has authenticated.
    #[error("Protocol error: unauthenticated multibulk length")]
    UnauthenticatedMultibulkLength,
    /// The text after `$` is not a number, or the number is negative or too great.
    #[error("Protocol error: invalid bulk length")]
    InvalidBulkLength,
    /// An argument longer than a client may send before it has authenticated.
    #[error("Protocol error: unauthenticated bulk length")]
    UnauthenticatedBulkLength,
    /// An argument of a multibulk does not begin with `$`.
    #[error("Protocol error: expected '$', got '{}'", .0.escape_ascii())]
    ExpectedDollar(u8),
    /// The line after a `*` is too long.
    #[error("Protocol error: too big mbulk count string")]
    TooBigMultibulkCount,
    /// The line after a `$` is too long.
    #[error("Protocol error: too big bulk count string")]
    TooBigBulkCount,
    /// An inline command is too long.
    #[error("Protocol error: too big inline request")]
    TooBigInline,
    /// The quotes of an inline command do not match.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The whole request is longer than [`Limits::request_bytes_max`].
    #[error("Protocol error: too big request")]
    TooBigRequest,
}

impl ProtocolError {
    /// Writes the error reply that precedes the close of the connection.
    pub fn write(self, reply: &mut Reply<'_>) {
        reply.error(format_args!("ERR {self}"));
    }
}

/// Returns whether a request is one of the first lines of an HTTP request, which no Redis client sends.
///
/// A web page can make a browser post to any port, with Redis commands in the body. Redis closes such a connection
/// without a reply. Meridian has to do the same before the body is read.
pub fn is_http(args: Args<'_>) -> bool {
    args.get(0).is_some_and(|name| name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:"))
}

/// The state of one connection's input.
///
/// Between two calls the buffer may only grow at its end and lose the consumed bytes at its start.
#[derive(Debug, Default)]
pub struct Parser {
    /// The start of the next header or payload, relative to the start of the request.
    position: usize,
    /// The number of bytes from `position` on that are known to contain no line end.
    searched: usize,
    /// The number of arguments that have not arrived yet; 0 between requests.
    left: u32,
    /// The length of the argument at `position`, if its header was read.
    payload: Option<u32>,
    spans: Vec<Span>,
    words: ArgsBuf,
}

/// The reason why parsing stopped before the end of a request.
enum Stop {
    /// At least this many bytes are missing.
    Missing(usize),
    Error(ProtocolError),
}

impl From<ProtocolError> for Stop {
    fn from(error: ProtocolError) -> Self {
        Self::Error(error)
    }
}

impl Parser {
    /// Creates the state of a new connection.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns whether the parser holds nothing of a request, so that a [`Pipeline`](super::Pipeline) may read the
    /// next.
    #[inline]
    pub const fn is_idle(&self) -> bool {
        self.left == 0 && self.searched == 0 && self.spans.capacity() <= SPANS_KEPT
    }

    /// Reads the next request from the start of `buffer`.
    ///
    /// # Errors
    /// [`ProtocolError`] if the bytes are not a request or exceed a limit. The caller has to close the connection,
    /// since the start of the next request is unknown.
    #[inline]
    pub fn parse<'a>(&'a mut self, buffer: &'a [u8], limits: &Limits) -> Result<Parsed<'a>, ProtocolError> {
        let (skipped, found) = self.find_request(buffer, limits);
        match found {
            Ok(Found::Nothing { len }) => Ok(Parsed::Incomplete { consumed: skipped + len, missing: 1 }),
            Ok(Found::Multibulk { len }) => {
                Ok(Parsed::Request { args: Args::new(&buffer[skipped..], &self.spans), consumed: skipped + len })
            }
            Ok(Found::Inline { len }) => Ok(Parsed::Request { args: self.words.as_args(), consumed: skipped + len }),
            Err(Stop::Missing(missing)) => Ok(Parsed::Incomplete { consumed: skipped, missing }),
            Err(Stop::Error(error)) => Err(error),
        }
    }

    /// Skips bytes that contain no request, and returns their number and what follows them.
    fn find_request(&mut self, buffer: &[u8], limits: &Limits) -> (usize, Result<Found, Stop>) {
        let mut skipped = 0;
        loop {
            let bytes = &buffer[skipped..];
            let found = if self.left > 0 { self.arguments(bytes, limits) } else { self.begin(bytes, limits) };
            match found {
                Ok(Found::Nothing { len }) => skipped += len,
                found => return (skipped, found),
            }
        }
    }

    /// Returns the bytes that the parser has allocated: at most a small multiple of the bytes that have arrived.
    pub fn memory(&self) -> usize {
        self.spans.capacity() * size_of::<Span>() + self.words.memory()
    }

    /// Begins a request at the start of `bytes`.
    fn begin(&mut self, bytes: &[u8], limits: &Limits) -> Result<Found, Stop> {
        match bytes.first() {
            None => Err(Stop::Missing(1)),
            Some(b'*') => self.multibulk(bytes, limits),
            Some(_) => self.inline(bytes, limits),
        }
    }

    fn multibulk(&mut self, bytes: &[u8], limits: &Limits) -> Result<Found, Stop> {
        let (count, end) = match fast_header(bytes) {
            Some((count, end)) => (i64::from(count), end),
            None => {
                let line = self.header_line(bytes, ProtocolError::TooBigMultibulkCount)?;
                let count = number::parse_i64(line).ok_or(ProtocolError::InvalidMultibulkLength)?;
                (count, 1 + line.len() + LINE_END)
            }
        };
        self.searched = 0;
        if count > i64::from(limits.arguments_max) {
            return Err(ProtocolError::InvalidMultibulkLength.into());
        }
        if count > i64::from(UNAUTHENTICATED_ARGUMENTS_MAX) && !limits.authenticated {
            return Err(ProtocolError::UnauthenticatedMultibulkLength.into());
        }
        if count <= 0 {
            return Ok(Found::Nothing { len: end });
        }
        self.spans.clear();
        if self.spans.capacity() > SPANS_KEPT {
            self.spans.shrink_to(SPANS_KEPT);
        }
        self.position = end;
        self.left = count as u32;
        self.arguments(bytes, limits)
    }

    /// Reads arguments from `position` on until all were read.
    fn arguments(&mut self, bytes: &[u8], limits: &Limits) -> Result<Found, Stop> {
        while self.left > 0 {
            let len = match self.payload {
                Some(len) => len,
                None => self.bulk_header(bytes, limits)?,
            };
            let start = self.position;
            let end = start + len as usize + LINE_END;
            if end > bytes.len() {
                self.payload = Some(len);
                return Err(Stop::Missing(end - bytes.len()));
            }
            self.spans.push(Span { start: start as u32, len });
            self.payload = None;
            self.position = end;
            self.left -= 1;
        }
        let len = self.position;
        self.position = 0;
        Ok(Found::Multibulk { len })
    }

    /// Reads the header of the next argument and moves `position` to its payload.
    #[inline]
    fn bulk_header(&mut self, bytes: &[u8], limits: &Limits) -> Result<u32, Stop> {
        let rest = &bytes[self.position..];
        match rest.first() {
            None => return Err(Stop::Missing(1)),
            Some(b'$') => {}
            Some(&other) => return Err(ProtocolError::ExpectedDollar(other).into()),
        }
        let (len, header) = match fast_header(rest) {
            Some(found) => found,
            None => {
                let line = self.header_line(rest, ProtocolError::TooBigBulkCount)?;
                let len = number::parse_i64(line).and_then(|len| u32::try_from(len).ok());
                (len.ok_or(ProtocolError::InvalidBulkLength)?, 1 + line.len() + LINE_END)
            }
        };
        self.searched = 0;
        if len > limits.bulk_bytes_max {
            return Err(ProtocolError::InvalidBulkLength.into());
        }
        if len > UNAUTHENTICATED_BULK_BYTES_MAX && !limits.authenticated {
            return Err(ProtocolError::UnauthenticatedBulkLength.into());
        }
        self.position += header;
        // Checked here, so that every span fits into its two `u32`.
        if self.position as u64 + u64::from(len) > u64::from(limits.request_bytes_max) {
            return Err(ProtocolError::TooBigRequest.into());
        }
        Ok(len)
    }

    /// Returns the line after the type byte of `rest`, without its end; of any length and content.
    #[cold]
    fn header_line<'b>(&mut self, rest: &'b [u8], too_big: ProtocolError) -> Result<&'b [u8], Stop> {
        let at = self.search(rest, b'\r', LINE_BYTES_MAX, too_big)?;
        if at + LINE_END > rest.len() {
            return Err(Stop::Missing(1));
        }
        Ok(&rest[1..at])
    }

    /// Reads an inline command.
    #[cold]
    fn inline(&mut self, bytes: &[u8], limits: &Limits) -> Result<Found, Stop> {
        let most = limits.inline_bytes_max as usize;
        let most = if limits.authenticated { most } else { most.min(LINE_BYTES_MAX) };
        let at = self.search(bytes, b'\n', most, ProtocolError::TooBigInline)?;
        self.searched = 0;
        let line = bytes[..at].strip_suffix(b"\r").unwrap_or(&bytes[..at]);
        self.words.clear();
        inline::split(line, &mut self.words).map_err(|UnbalancedQuotes| ProtocolError::UnbalancedQuotes)?;
        let words = self.words.as_args();
        if words.len() > limits.arguments_max as usize {
            return Err(ProtocolError::InvalidMultibulkLength.into());
        }
        Ok(if words.is_empty() { Found::Nothing { len: at + 1 } } else { Found::Inline { len: at + 1 } })
    }

    /// Finds `end` within the first `most` bytes of `rest`. The first `searched` bytes are known not to contain it.
    fn search(&mut self, rest: &[u8], end: u8, most: usize, too_big: ProtocolError) -> Result<usize, Stop> {
        let found = memchr::memchr(end, &rest[self.searched..]).map(|at| self.searched + at);
        if found.unwrap_or(rest.len()) > most {
            return Err(too_big.into());
        }
        self.searched = found.unwrap_or(rest.len());
        found.ok_or(Stop::Missing(1))
    }
}

/// The result of parsing; the arguments are in the parser.
enum Found {
    /// Bytes without a request.
    Nothing { len: usize },
    /// A request whose spans point into the buffer.
    Multibulk { len: usize },
    /// A request whose words were unescaped.
    Inline { len: usize },
}

/// Reads a complete header in the form that all clients use. Returns the number and the length of the line with its
/// end. `None` means only that the slow path has to read the header.
#[inline]
fn fast_header(line: &[u8]) -> Option<(u32, usize)> {
    let digits = &line[1..];
    let first = digits.first()?.wrapping_sub(b'0');
    if first > 9 {
        return None;
    }
    let mut value = u32::from(first);
    let mut len = 1;
    loop {
        let byte = *digits.get(len)?;
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            let whole = byte == b'\r' && digits.len() > len + 1;
            return whole.then_some((value, 1 + len + LINE_END));
        }
        // Redis does not accept a leading zero.
        if len == FAST_DIGITS_MAX || value == 0 {
            return None;
        }
        value = value * 10 + u32::from(digit);
        len += 1;
    }
}
