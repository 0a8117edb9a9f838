//! Lists: each element is a member whose name is its position.
//!
//! The position of a [`Push`] follows from its stamp. That of an inserted element is the shortest bytes between its
//! neighbours, and then a suffix with its stamp. So the pushes of several regions merge in the order of their
//! stamps, no name is used twice, and a pop removes only the element that it saw.

use clock::Stamp;
use smallvec::SmallVec;

use crate::{Edit, Name, Push, View, number_of};

/// The name of an element.
pub type Position = SmallVec<u8, 24>;

/// Insertions at one place make the shortest bytes longer and longer. Beyond this many, they count in a suffix.
const BETWEEN_BYTES_MAX: usize = 16;
const SUFFIX_BYTES: usize = 1 + Stamp::SIZE;
/// The first byte of a suffix that counts up, and of one that counts down.
const UP: u8 = 0xc0;
const DOWN: u8 = 0x40;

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
    #[inline]
    pub fn of<'a>(self, list: &View<'a>) -> Option<(Name<'a>, &'a [u8])> {
        list.element_at(self.index_in(list)?)
    }

    #[inline]
    fn index_in(self, list: &View<'_>) -> Option<usize> {
        list.len().checked_sub(1).map(|last| if self == Self::Left { 0 } else { last })
    }
}

/// Returns the position of the element with an index.
pub fn position(list: &View<'_>, index: usize) -> Option<Position> {
    list.element_at(index).map(|(name, _)| Position::from(&name[..]))
}

/// Adds elements at an end, one after the other.
pub fn push<'e>(list: &mut Edit<'_>, end: End, elements: impl IntoIterator<Item = &'e [u8]>) {
    let mut push = Push::beyond(end.of(&list.view()).map(|(name, _)| name), list.stamp(), end == End::Left);
    for element in elements {
        list.put(push.name(), element);
        push = push.next();
    }
}

/// Removes the element at an end, after showing it to `take`.
pub fn pop<T>(list: &mut Edit<'_>, end: End, take: impl FnOnce(&[u8]) -> T) -> Option<T> {
    list.pop(end.index_in(&list.view())?, |_, element| take(element))
}

/// Adds an element, so that it has this index.
pub fn insert(list: &mut Edit<'_>, index: usize, element: &[u8]) {
    let view = list.view();
    match (index.checked_sub(1).and_then(|before| view.element_at(before)), view.element_at(index)) {
        (None, _) => push(list, End::Left, [element]),
        (_, None) => push(list, End::Right, [element]),
        (Some((before, _)), Some((after, _))) => {
            let position = position_between(&before, &after, list.stamp());
            list.put(&position, element);
        }
    }
}

fn position_between(before: &[u8], after: &[u8], stamp: Stamp) -> Position {
    let mut shortest = between(before, after);
    let beside = |(neighbour, way): (&[u8], u8)| {
        let (start, former) = neighbour.split_last_chunk::<SUFFIX_BYTES>()?;
        let position: Position = start.iter().copied().chain(suffix(way, stamp, Some(former))).collect();
        (before < &position[..] && &position[..] < after).then_some(position)
    };
    let counted =
        (shortest.len() > BETWEEN_BYTES_MAX).then(|| [(before, UP), (after, DOWN)].into_iter().find_map(beside));
    counted.flatten().unwrap_or_else(|| {
        shortest.extend(suffix(UP, stamp, None));
        shortest
    })
}

/// Returns the way, the time and the origin. The time is inverted on the way down. It lies beyond that of a `former`
/// suffix with the same way, since a script has one stamp for all its insertions.
fn suffix(way: u8, stamp: Stamp, former: Option<&[u8; SUFFIX_BYTES]>) -> [u8; SUFFIX_BYTES] {
    let turned = |time: u64| if way == DOWN { !time } else { time };
    let least = former.filter(|former| former[0] == way).map_or(0, |it| turned(number_of(&it[1..])).saturating_add(1));
    let mut suffix = [way; SUFFIX_BYTES];
    suffix[1..].copy_from_slice(&stamp.to_bytes());
    suffix[1..9].copy_from_slice(&turned(stamp.time.ntp64().max(least)).to_be_bytes());
    suffix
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

#[cfg(test)]
mod tests {
    use clock::{Stamp, Time};
    use proptest::{collection::vec, prelude::proptest};

    use super::{Position, position_between};

    proptest! {
        /// Each run inserts before or after its latest element, with one stamp or with a new one each time.
        #[test]
        fn runs_of_insertions_keep_their_order_and_short_positions(
            runs in vec((0..1_000_usize, 0..2_usize, 0..2_u64), 1..4),
        ) {
            let mut positions = vec![Position::from(&[0x80, 1][..]), Position::from(&[0x80, 2][..])];
            let mut time = 1 << 62;
            for (gap, step, tick) in runs {
                let mut gap = gap % (positions.len() - 1);
                for _ in 0..600 {
                    time += tick;
                    let stamp = Stamp { time: Time::from_ntp64(time), ..Stamp::ZERO };
                    positions.insert(gap + 1, position_between(&positions[gap], &positions[gap + 1], stamp));
                    gap += step;
                }
            }
            assert!(positions.is_sorted_by(|one, next| one < next) && positions.iter().all(|it| it.len() < 64));
        }
    }
}
