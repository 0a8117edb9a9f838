//! Lists: each element is a member whose name is its position.
//!
//! ```text
//! pushed on the right = 0x80, time and origin of the stamp (10 bytes), index among the pushes with this stamp
//! pushed on the left  = the same, with all bits inverted
//! inserted            = the shortest bytes between its neighbours, then time and origin of the stamp
//! ```
//!
//! So the pushes of several regions merge in the order of their stamps, no name is used twice, and a pop removes only
//! the element that it saw.

use clock::Stamp;
use smallvec::SmallVec;

use crate::store::{Edit, Pair, View, number_of};

/// The name of an element.
pub type Position = SmallVec<[u8; 24]>;

const RIGHT: u8 = 0x80;
/// Where the index of a push begins.
const INDEX_AT: usize = 1 + Stamp::SIZE;
/// The first byte of an index of five bytes. Lower ones take one byte.
const LONG_INDEX: u8 = 0xf0;

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The head, with the index 0.
    Left,
    /// The tail.
    Right,
}

impl End {
    /// Returns the element at this end.
    pub fn of<'a>(self, list: &View<'a>) -> Option<Pair<'a>> {
        list.at(if self == Self::Left { 0 } else { list.len().checked_sub(1)? })
    }

    /// Turns a position at this end into one at the right end, and back.
    fn turn(self, position: &mut [u8]) {
        if self == Self::Left {
            position.iter_mut().for_each(|byte| *byte = !*byte);
        }
    }
}

/// Adds elements at an end, one after the other.
pub fn push<'e>(list: &mut Edit<'_>, end: End, elements: impl IntoIterator<Item = &'e [u8]>) {
    let (stamp, mut edge) = (list.stamp(), Position::from_slice(end.of(&list.view()).map_or(&[], |(name, _)| name)));
    end.turn(&mut edge);
    let (mut time, mut index) = (stamp.time.ntp64(), 0);
    let first = pushed(time, stamp, 0);
    if edge.get(..INDEX_AT) == first.get(..INDEX_AT) {
        // The same script or transaction has pushed before.
        index = match edge[INDEX_AT..] {
            [short, ..] if short < LONG_INDEX => u32::from(short) + 1,
            [_, a, b, c, d, ..] => u32::from_be_bytes([a, b, c, d]).saturating_add(1),
            _ => 0,
        };
    }
    if edge >= pushed(time, stamp, index) {
        // The list was renamed or restamped, and has positions from a clock that was ahead.
        time = number_of(&edge[1..]).saturating_add(1);
    }
    for (element, index) in elements.into_iter().zip(index..) {
        let mut position = pushed(time, stamp, index);
        end.turn(&mut position);
        list.put(&position, element);
    }
}

fn pushed(time: u64, stamp: Stamp, index: u32) -> Position {
    let mut position = Position::from_slice(&[RIGHT]);
    position.extend_from_slice(&time.to_be_bytes());
    position.extend_from_slice(&stamp.origin.bits().to_be_bytes());
    match u8::try_from(index).ok().filter(|short| *short < LONG_INDEX) {
        Some(short) => position.push(short),
        None => position.extend([LONG_INDEX].into_iter().chain(index.to_be_bytes())),
    }
    position
}

/// Removes the element at an end, after showing it to `take`.
pub fn pop<T>(list: &mut Edit<'_>, end: End, take: impl FnOnce(&[u8]) -> T) -> Option<T> {
    let (position, taken) = end.of(&list.view()).map(|(name, element)| (Position::from_slice(name), take(element)))?;
    list.remove(&position);
    Some(taken)
}

/// Adds an element, so that it has this index.
pub fn insert(list: &mut Edit<'_>, index: usize, element: &[u8]) {
    let view = list.view();
    match (index.checked_sub(1).and_then(|before| view.at(before)), view.at(index)) {
        (None, _) => push(list, End::Left, [element]),
        (_, None) => push(list, End::Right, [element]),
        (Some((before, _)), Some((after, _))) => {
            let mut position = between(before, after);
            position.extend_from_slice(&list.stamp().to_bytes());
            list.put(&position, element);
        }
    }
}

/// Returns bytes that lie between two positions, whatever follows them.
fn between(before: &[u8], mut after: &[u8]) -> Position {
    let mut position = Position::new();
    loop {
        let low = before.get(position.len()).copied().unwrap_or(0);
        let high = after.get(position.len()).map_or(0x100, |byte| u16::from(*byte));
        if high > u16::from(low) + 1 {
            position.push(u16::from(low).midpoint(high) as u8);
            return position;
        }
        position.push(low);
        if high > low.into() {
            after = &[];
        }
    }
}
