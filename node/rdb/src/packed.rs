//! The three encodings that pack many elements into one string: listpacks, their predecessors the ziplists, and intsets.
//!
//! ```text
//! listpack   bytes (4)  count (2)             { encoding  content  size of both, backwards }  255
//! ziplist    bytes (4)  tail (4)  count (2)   { size of the previous  encoding  content }     255
//! intset     width (4)  count (4)             { integer }
//! ```
//!
//! Integers are returned as their digits.

use crate::{Bytes, Dialect, Error, Result, input::Input};

const END: u8 = 255;
/// The count in the header of a listpack or ziplist with too many elements for it.
const UNCOUNTED: u16 = u16::MAX;

enum Element<'b> {
    Integer(i64),
    String(&'b [u8]),
}

/// What differs between listpacks and ziplists.
#[derive(Clone, Copy)]
struct Format {
    name: &'static str,
    header_bytes: usize,
    element: for<'b> fn(&mut &'b [u8]) -> Option<Element<'b>>,
}

pub(crate) fn listpack<'a>(input: &mut Input<'a>) -> Result<Vec<Bytes<'a>>> {
    unpack(input, Format { name: "listpack", header_bytes: 6, element: listpack_element })
}

pub(crate) fn ziplist<'a>(input: &mut Input<'a>) -> Result<Vec<Bytes<'a>>> {
    unpack(input, Format { name: "ziplist", header_bytes: 10, element: ziplist_element })
}

pub(crate) fn intset<'a>(input: &mut Input<'a>) -> Result<Vec<Bytes<'a>>> {
    let packed = input.string()?;
    let rest = &mut &*packed;
    match (unsigned(rest, 4), unsigned(rest, 4)) {
        (Some(width @ (2 | 4 | 8)), Some(count)) if count.checked_mul(width) == Some(rest.len()) => {
            std::iter::from_fn(|| signed(rest, width)).map(|number| input.digits(number)).collect()
        }
        _ => Err(Error::Invalid("intset")),
    }
}

fn unpack<'a>(input: &mut Input<'a>, format: Format) -> Result<Vec<Bytes<'a>>> {
    match input.string()? {
        Bytes::Borrowed(packed) => elements(input, packed, Bytes::Borrowed, format),
        Bytes::Owned(packed) => elements(input, &packed, |bytes| bytes.to_vec().into(), format),
    }
}

fn elements<'a, 'p>(
    input: &mut Input<'a>,
    packed: &'p [u8],
    keep: impl Fn(&'p [u8]) -> Bytes<'a>,
    Format { name, header_bytes, element }: Format,
) -> Result<Vec<Bytes<'a>>> {
    let invalid = Error::Invalid(name);
    let (header, mut rest) = packed.split_at_checked(header_bytes).ok_or(invalid)?;
    let count = unsigned(&mut &header[header_bytes - 2..], 2);
    // No element has less than two bytes.
    let mut elements = Vec::with_capacity(count.unwrap_or(0).min(rest.len() / 2));
    while rest != [END] {
        elements.push(match element(&mut rest).ok_or(invalid)? {
            Element::Integer(number) => input.digits(number)?,
            Element::String(bytes) => input.spend(bytes.len() as u64).map(|()| keep(bytes))?,
        });
    }
    let is_counted = count == Some(elements.len()) || count == Some(UNCOUNTED.into());
    if is_counted && unsigned(&mut &*header, 4) == Some(packed.len()) { Ok(elements) } else { Err(invalid) }
}

fn listpack_element<'b>(rest: &mut &'b [u8]) -> Option<Element<'b>> {
    let before = rest.len();
    let first = *rest.split_off_first()?;
    let element = match first {
        ..0x80 => Element::Integer(first.into()),
        0x80..0xc0 => string(Some(usize::from(first & 0x3f)), rest)?,
        0xc0..0xe0 => Element::Integer((i16::from_be_bytes([first, *rest.split_off_first()?]) << 3 >> 3).into()),
        0xe0..0xf0 => string(Some(usize::from(first & 0x0f) << 8 | unsigned(rest, 1)?), rest)?,
        0xf0 => string(unsigned(rest, 4), rest)?,
        0xf1..=0xf3 => Element::Integer(signed(rest, usize::from(first - 0xf1) + 2)?),
        0xf4 => Element::Integer(signed(rest, 8)?),
        _ => return None,
    };
    // The size has seven bits in each byte. Where all of them are set, older servers put a zero in front.
    let size_bytes = (before - rest.len()).ilog2() as usize / 7 + 1 + usize::from(rest.first() == Some(&0));
    rest.split_off(..size_bytes).map(|_| element)
}

fn ziplist_element<'b>(rest: &mut &'b [u8]) -> Option<Element<'b>> {
    if *rest.split_off_first()? == 254 {
        rest.split_off(..4)?;
    }
    let first = *rest.split_off_first()?;
    let width = match first {
        ..0x40 => return string(Some(first.into()), rest),
        0x40..0x80 => return string(Some(usize::from(first & 0x3f) << 8 | unsigned(rest, 1)?), rest),
        0x80 => return string(Some((unsigned(rest, 4)? as u32).swap_bytes() as usize), rest),
        0xf1..=0xfd => return Some(Element::Integer(i64::from(first - 0xf1))),
        0xfe => 1,
        0xc0 => 2,
        0xf0 => 3,
        0xd0 => 4,
        0xe0 => 8,
        _ => return None,
    };
    signed(rest, width).map(Element::Integer)
}

fn string<'b>(length: Option<usize>, rest: &mut &'b [u8]) -> Option<Element<'b>> {
    rest.split_off(..length?).map(Element::String)
}

/// Reads a little-endian number of at most four bytes.
fn unsigned(rest: &mut &[u8], width: usize) -> Option<usize> {
    Some(rest.split_off(..width)?.iter().rfold(0, |number, byte| number << 8 | usize::from(*byte)))
}

/// Reads a little-endian number in two's complement.
fn signed(rest: &mut &[u8], width: usize) -> Option<i64> {
    let mut bytes = [0; 8];
    bytes[8 - width..].copy_from_slice(rest.split_off(..width)?);
    Some(i64::from_le_bytes(bytes) >> (64 - 8 * width))
}

/// A listpack that is being written.
pub(crate) struct Listpack {
    elements: Vec<u8>,
    count: usize,
    /// Whether a size whose bits are all set gets a zero in front.
    pads_sizes: bool,
}

impl Listpack {
    pub(crate) const fn new(dialect: Dialect) -> Self {
        Self { elements: Vec::new(), count: 0, pads_sizes: !matches!(dialect, Dialect::Redis88 | Dialect::Valkey9) }
    }

    pub(crate) fn integer(&mut self, number: i64) {
        match number {
            0..128 => self.push(&[number as u8], &[]),
            -4096..4096 => self.push(&(number as u16 & 0x1fff | 0xc000).to_be_bytes(), &[]),
            _ => self.push(&[0xf4], &number.to_le_bytes()),
        }
    }

    pub(crate) fn string(&mut self, bytes: &[u8]) {
        let [a, b, c, d] = (bytes.len() as u32).to_le_bytes();
        match bytes.len() {
            ..64 => self.push(&[0x80 | a], bytes),
            64..4096 => self.push(&[0xe0 | b, a], bytes),
            _ => self.push(&[0xf0, a, b, c, d], bytes),
        }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        let (bytes, count) = (self.elements.len() as u32 + 7, u16::try_from(self.count).unwrap_or(UNCOUNTED));
        [&bytes.to_le_bytes()[..], &count.to_le_bytes(), &self.elements, &[END]].concat()
    }

    fn push(&mut self, encoding: &[u8], content: &[u8]) {
        let size = encoding.len() + content.len();
        let last = if size < 128 { 0 } else { (size + usize::from(self.pads_sizes)).ilog2() / 7 };
        self.elements.extend_from_slice(encoding);
        self.elements.extend_from_slice(content);
        self.elements.extend((0..=last).rev().map(|at| (size >> (7 * at)) as u8 & 0x7f | u8::from(at < last) << 7));
        self.count += 1;
    }
}
