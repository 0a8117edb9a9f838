//! Finds the row of a command by the name that the client sent, in a few nanoseconds.
//!
//! A name is read as two words of eight bytes, its first and its last (they overlap if it is shorter than sixteen
//! bytes), with the bit set that distinguishes lower from upper case. Two names of up to sixteen letters with the same
//! words and the same length are the same name, ignoring case. So hashing takes one multiplication and comparing takes
//! three comparisons, without a loop over bytes. Only the few [other names](is_odd) are compared byte by byte as well.
//!
//! The index is built at compile time. It grows with the table and most of its places are free, so nearly every name is
//! found at its first place. It contains only containers and plain commands; the few subcommands of a container are
//! searched linearly.

use super::{Command, TABLE};

/// The number of places in the index; a power of two.
const PLACES: usize = (2 * TABLE.len()).next_power_of_two();
/// An odd constant without structure (2^64 divided by the golden ratio).
const MIX: u64 = 0x9e37_79b9_7f4a_7c15;
/// In each byte, the bit that distinguishes lower from upper case.
const CASE_BITS: u64 = 0x2020_2020_2020_2020;
/// The longest name for which two words of eight bytes contain every byte.
const NAME_BYTES_MAX: usize = 16;
/// Marks a place without a command.
const FREE: u16 = u16::MAX;

/// For each place, the row of a command, or [`FREE`].
static INDEX: [u16; PLACES] = index();
/// The name of each row. Those of subcommands are never used.
static NAMES: [Name; TABLE.len()] = names();

const _: () = assert!(TABLE.len() < FREE as usize, "a place must be able to name every row");

/// A name without regard to case.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Name {
    head: u64,
    tail: u64,
    len: usize,
}

impl Name {
    #[inline]
    const fn new(name: &[u8]) -> Self {
        let (head, tail) = ends(name);
        Self { head: head | CASE_BITS, tail: tail | CASE_BITS, len: name.len() }
    }

    /// Returns the place at which the search for the name begins.
    #[inline]
    const fn place(self) -> usize {
        let mixed = (self.head ^ self.tail.rotate_left(44) ^ self.len as u64).wrapping_mul(MIX);
        (mixed >> (u64::BITS - PLACES.ilog2())) as usize
    }
}

/// Finds a command, but no subcommand, by its name; upper and lower case are equivalent.
#[inline(always)]
pub fn find(text: &[u8]) -> Option<&'static Command> {
    let name = Name::new(text);
    let mut place = name.place();
    loop {
        let row = INDEX[place];
        if row == FREE {
            return None;
        }
        if NAMES[usize::from(row)] == name {
            let found = &TABLE[usize::from(row)];
            return (!found.has_odd_name || found.name.as_bytes().eq_ignore_ascii_case(text)).then_some(found);
        }
        place = (place + 1) % PLACES;
    }
}

/// Returns the first and the last bytes of a name: all of them, up to [`NAME_BYTES_MAX`].
#[inline]
const fn ends(name: &[u8]) -> (u64, u64) {
    if let (Some(head), Some(tail)) = (name.first_chunk(), name.last_chunk()) {
        return (u64::from_le_bytes(*head), u64::from_le_bytes(*tail));
    }
    if let (Some(head), Some(tail)) = (name.first_chunk(), name.last_chunk()) {
        return (u32::from_le_bytes(*head) as u64, u32::from_le_bytes(*tail) as u64);
    }
    match name {
        [] => (0, 0),
        [first, ..] => (*first as u64, (name[name.len() / 2] as u64) << 8 | name[name.len() - 1] as u64),
    }
}

const fn names() -> [Name; TABLE.len()] {
    let mut names = [Name::new(b""); TABLE.len()];
    let mut row = 0;
    while row < TABLE.len() {
        names[row] = Name::new(TABLE[row].name.as_bytes());
        row += 1;
    }
    names
}

const fn index() -> [u16; PLACES] {
    let mut index = [FREE; PLACES];
    let mut row = 0;
    while row < TABLE.len() {
        let name = TABLE[row].name.as_bytes();
        let mut place = Name::new(name).place();
        while index[place] != FREE {
            place = (place + 1) % PLACES;
        }
        index[place] = row as u16;
        row += 1 + TABLE[row].subcommand_count as usize;
    }
    index
}

/// Returns whether other bytes may pass for a name: it is long, or has characters that are not letters.
pub(super) const fn is_odd(name: &str) -> bool {
    let mut rest = name.as_bytes();
    while let [b'a'..=b'z', after @ ..] = rest {
        rest = after;
    }
    !rest.is_empty() || name.len() > NAME_BYTES_MAX
}
