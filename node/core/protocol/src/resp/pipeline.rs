//! The fast path for requests: reads the next few at once, if they are short and complete multibulks.
//!
//! Their keys can then be prefetched together, and none is parsed twice. Everything else, including every error, is
//! left to the [`Parser`](super::Parser).

use super::{
    Args, Limits,
    args::Span,
    request::{LINE_END, UNAUTHENTICATED_ARGUMENTS_MAX, UNAUTHENTICATED_BULK_BYTES_MAX},
};
use crate::limits::PREFETCHED_KEYS;

/// The limits of a short request. They are also allowed before authentication, so no request changes what the later
/// ones may be.
const ARGUMENTS_MAX: u32 = 8;
const BULK_BYTES_MAX: u32 = 9_999;
const REQUEST_BYTES_MAX: u32 = (ARGUMENTS_MAX + 1) * BULK_BYTES_MAX;
const _: () =
    assert!(ARGUMENTS_MAX <= UNAUTHENTICATED_ARGUMENTS_MAX && BULK_BYTES_MAX <= UNAUTHENTICATED_BULK_BYTES_MAX);

/// Room for the positions of some requests. It keeps nothing between calls, so connections can share it.
#[derive(Debug, Default)]
pub struct Pipeline([Request; PREFETCHED_KEYS]);

#[derive(Debug, Default)]
struct Request {
    spans: [Span; ARGUMENTS_MAX as usize],
    count: usize,
    end: usize,
}

impl Pipeline {
    /// Reads the short requests at the start of `buffer`. Returns each with the position of its end.
    #[inline]
    pub fn read<'a>(
        &'a mut self,
        buffer: &'a [u8],
        limits: &Limits,
    ) -> impl ExactSizeIterator<Item = (Args<'a>, usize)> + Clone + use<'a> {
        let is_allowed = limits.arguments_max >= ARGUMENTS_MAX
            && limits.bulk_bytes_max >= BULK_BYTES_MAX
            && limits.request_bytes_max >= REQUEST_BYTES_MAX;
        let count = if is_allowed { self.fill(buffer) } else { 0 };
        self.0[..count].iter().map(move |request| (Args::new(buffer, &request.spans[..request.count]), request.end))
    }

    fn fill(&mut self, buffer: &[u8]) -> usize {
        let mut rest = buffer;
        self.0.iter_mut().position(|request| request.read(&mut rest, buffer.len()).is_none()).unwrap_or(PREFETCHED_KEYS)
    }
}

impl Request {
    /// Takes a request from `rest`, which is the end of a buffer of `total` bytes.
    #[inline(always)]
    fn read(&mut self, rest: &mut &[u8], total: usize) -> Option<()> {
        let &[b'*', count @ b'1'..=b'9', b'\r', _, ..] = *rest else { return None };
        (self.count, *rest) = (usize::from(count - b'0'), &rest[4..]);
        for span in self.spans.get_mut(..self.count)? {
            let (len, payload) = header(rest)?;
            *span = Span { start: (total - payload.len()) as u32, len };
            *rest = payload.get(len as usize + LINE_END..)?;
        }
        self.end = total - rest.len();
        Some(())
    }
}

/// Reads the header of an argument, of up to four digits. Returns the length and the bytes after the line.
///
/// No request ends less than six bytes after the start of a header. The code is unrolled by hand, since a loop costs
/// three times as much.
#[inline(always)]
fn header(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let [b'$', line @ ..] = bytes.first_chunk::<6>()? else { return None };
    let append = |number: u32, at: usize| line[at].is_ascii_digit().then(|| 10 * number + u32::from(line[at] - b'0'));
    let number = append(0, 0)?;
    if line[1] == b'\r' {
        return Some((number, &bytes[4..]));
    }
    // Redis does not accept a leading zero.
    let number = append(number, 1).filter(|_| number > 0)?;
    if line[2] == b'\r' {
        return Some((number, &bytes[5..]));
    }
    let number = append(number, 2)?;
    if line[3] == b'\r' {
        return Some((number, &bytes[6..]));
    }
    append(number, 3).filter(|_| line[4] == b'\r').zip(bytes.get(7..))
}
