//! Lists: each element is a member whose name is its position.
//!
//! The position of a [`Push`] follows from its stamp. That of an inserted element is the shortest bytes between its
//! neighbours, then the time and origin of its stamp. So the pushes of several regions merge in the order of their
//! stamps, no name is used twice, and a pop removes only the element that it saw.

use smallvec::SmallVec;

use crate::store::{Edit, Name, Push, View};

/// The name of an element.
pub type Position = SmallVec<[u8; 24]>;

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
    list.element_at(index).map(|(name, _)| Position::from_slice(&name))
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
            let mut position = between(&before, &after);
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
