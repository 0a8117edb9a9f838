//! Trims: members of a stream that stand for the removal of many others, which then need no tombstones.
//!
//! The trim `TRIM, x` ends each member `TRIMMABLE, y` with `y <= x` and an earlier stamp, whether that has arrived or
//! not. It also replaces the trims that end no more than it does, so a stream seldom has more than one. Trims come first
//! in the order of names. Whatever clears a trim also clears all that it has ended.

use clock::Stamp;
use smallvec::SmallVec;

use super::{leaf::Member, members::Members, order::Shape, view::View};

/// The first byte of the name of a trim.
pub const TRIM: u8 = 0;
/// The first byte of the names that a trim can end.
pub const TRIMMABLE: u8 = u8::MAX;

impl Members {
    /// Removes what a member of a stream ends. Returns `false` if a trim has ended the member itself.
    pub(super) fn make_way(&mut self, member: &Member<'_>) -> bool {
        let (Some((&space @ (TRIM | TRIMMABLE), own)), Some(_)) = (member.name.split_first(), member.value) else {
            return true;
        };
        let view = self.view();
        let ends_it = |(trim, _): (&[u8], _)| {
            trim[1..] >= *own && view.member(trim).is_some_and(|trim| ends(trim.stamp, space, member.stamp))
        };
        if trims(view).any(ends_it) {
            return false;
        }
        if space == TRIM {
            for space in [TRIM, TRIMMABLE] {
                self.forget_through(space, own, |stamp| ends(member.stamp, space, stamp));
            }
        }
        true
    }

    /// Forgets all trims. They mean nothing under another key.
    pub(super) fn forget_trims(&mut self) {
        let names: Vec<_> = trims(self.view()).map(|(name, _)| name.to_vec()).collect();
        names.iter().for_each(|name| _ = self.forget(name));
    }

    /// Forgets the live members of a name space up to a rest of the name, if their stamps say that they have `ended`.
    pub(super) fn forget_through(&mut self, space: u8, last: &[u8], ended: impl Fn(Stamp) -> bool) {
        let is_within = |name: &[u8]| name.split_first().is_some_and(|(first, rest)| *first == space && rest <= last);
        let mut rank = self.view().rank_of(&[space]);
        while let Some((name, _)) = self.view().at(rank).filter(|(name, _)| is_within(name)) {
            let name = SmallVec::<u8, 32>::from(name);
            rank += usize::from(self.forget_run(&name, |name, stamp| is_within(name) && ended(stamp)) == 0);
        }
    }
}

/// Returns the stamp of the latest trim; zero if there is none.
pub(super) fn latest_trim(view: View<'_>) -> Stamp {
    let trims = (view.shape() == Shape::Stream).then(|| trims(view)).into_iter().flatten();
    trims.filter_map(|(name, _)| Some(view.member(name)?.stamp)).max().unwrap_or(Stamp::ZERO)
}

fn trims(view: View<'_>) -> impl Iterator<Item = (&[u8], &[u8])> {
    view.iter().skip_while(|(name, _)| name.is_empty()).take_while(|(name, _)| name.first() == Some(&TRIM))
}

/// Returns whether a trim ends a member in its range. A script has one stamp, and may add a member after its trim.
fn ends(trim: Stamp, space: u8, member: Stamp) -> bool {
    member < trim || space == TRIM && member == trim
}
