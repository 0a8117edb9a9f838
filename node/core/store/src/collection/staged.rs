//! A whole copy that is collected beside its key, so that readers see all of it at once.

use clock::{Stamp, Time};

use super::{
    Collection,
    leaf::{self, Leaf, Member, Unpacking},
    members::Members,
    merge::{Facts, Merged},
    order::Place,
    piece::{Content, Extent, Piece},
};

/// The members of the first pieces of a copy. They count as members of the first piece, and the last piece follows as
/// usual.
#[derive(Debug)]
pub(crate) struct Staged {
    key: Box<[u8]>,
    /// The first piece.
    first: Box<[u8]>,
    /// The creation that it names.
    named: Stamp,
    /// The time up to which it leaves out members.
    dropped: Time,
    /// Where the next piece begins.
    next: Place,
    members: Members,
    /// The stamps of the members.
    stamps: Merged,
    /// No member keeps a lesser stamp.
    oldest: Stamp,
    /// Whether the source has given up this copy. Its last piece will not follow.
    pub(crate) is_given_up: bool,
}

/// What a further piece of the key is to a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    /// It was taken in.
    Taken,
    /// It has to be merged after the copy.
    Later,
    /// It has to be merged after the copy, which gets no more pieces.
    Last,
}

impl Staged {
    /// Begins with a piece, if that is the first of several of a copy.
    pub(crate) fn begin(piece: &Piece<'_>, content: &Content<'_>) -> Option<Self> {
        let Extent::Whole { to: Some(next), .. } = &content.extent else { return None };
        let mut staged = Self {
            key: piece.key.into(),
            first: piece.bytes.into(),
            named: content.head.named,
            dropped: content.head.dropped,
            next: next.clone(),
            members: Members::new(content.shape),
            stamps: Merged::default(),
            oldest: Stamp { time: Time::MAX, ..piece.stamp },
            is_given_up: false,
        };
        // It is unknown how long the log will be, so a feed has to look at all leaves.
        staged.members.touched = u64::MAX;
        staged.add(content.leaf);
        Some(staged)
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }

    /// Returns the memory of the members, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.members.bytes()
    }

    /// Returns whether this is the first piece.
    pub(crate) fn begins_with(&self, piece: &Piece<'_>) -> bool {
        *self.key == *piece.key && *self.first == *piece.bytes
    }

    /// Takes in a piece of the key, if it continues the copy.
    pub(crate) fn take(&mut self, content: &Content<'_>) -> Fit {
        let is_other = content.shape != self.members.shape
            || content.head.dropped != self.dropped
            || content.begins_copy() && content.head.named != self.named;
        match &content.extent {
            Extent::Changes | Extent::Partial => Fit::Later,
            Extent::Whole { from, to: Some(to) } if !is_other => {
                let fit = if *from == self.next { Fit::Taken } else { Fit::Later };
                // A copy that has begun again may have other bounds.
                if (from..to).contains(&&self.next) {
                    self.add(content.leaf);
                    self.next = to.clone();
                }
                fit
            }
            Extent::Whole { from, to: None } if !is_other && *from <= self.next => Fit::Last,
            Extent::Whole { .. } | Extent::Unsure { .. } => {
                self.is_given_up = true;
                Fit::Last
            }
        }
    }

    fn add(&mut self, leaf: Leaf<'_>) {
        for member in leaf.members() {
            self.members.set(member);
            member.has_write(|write| (self.stamps.note(write), false).1);
            self.oldest = self.oldest.min(member.oldest());
        }
    }

    /// Returns where the next piece begins.
    pub(super) const fn end(&self) -> &Place {
        &self.next
    }

    /// Returns the members, for a stripe whose log has so many items, and the bounds of their stamps.
    pub(super) fn finish(mut self, touched: u64) -> (Members, impl Iterator<Item = Stamp>) {
        self.members.touched = touched;
        (self.members, self.stamps.stamps.into_iter().flatten())
    }

    /// Returns whether a member may have a write up to a stamp.
    pub(super) fn has_any_until(&self, stamp: Stamp) -> bool {
        self.oldest <= stamp
    }

    pub(super) fn visit(&self, mut visit: impl FnMut(Member<'_>)) {
        let each = |members: Unpacking<'_>| (members.for_each(&mut visit), true).1;
        self.members.view().changes(&Place::default(), (Time::ZERO, 0), each);
    }
}

impl Collection {
    /// As [`merge`](Self::merge), for the `first` piece of a staged copy. It takes time for the members that outlast the
    /// copy here, and none for the others.
    pub(crate) fn merge_staged(&mut self, first: &Content<'_>, staged: Staged, facts: &Facts<'_>) -> Merged {
        let (cleared, mut shared) = (first.head.cleared, Vec::new());
        let find_shared = |members: Unpacking<'_>| {
            let sent = members.filter_map(|held| staged.members.view().member(&held.name));
            sent.for_each(|member| leaf::append(&mut shared, &member));
            true
        };
        if first.shape == self.members.shape {
            self.members.view().changes(&Place::default(), (cleared.time, 0), find_shared);
        }
        let extent = Extent::Whole { from: Place::default(), to: Some(staged.next.clone()) };
        let piece = Content { extent, head: first.head.clone(), leaf: Leaf(&shared), ..*first };
        self.merge_with(&piece, Some(staged), facts)
    }

    /// Adds the staged members, except the `shared` ones. Those were merged one by one.
    pub(super) fn graft(&mut self, staged: Staged, shared: Leaf<'_>, merged: &mut Merged) {
        let (mut members, stamps) = staged.finish(self.members.touched);
        shared.members().for_each(|member| _ = members.forget(&member.name));
        let keep = |held: Unpacking<'_>| (held.for_each(|member| _ = members.set(member)), true).1;
        self.members.view().changes(&Place::default(), (Time::ZERO, 0), keep);
        self.members.become_these(members);
        for stamp in stamps {
            self.head.note(stamp);
            merged.note(stamp);
        }
        merged.shows_use = true;
    }
}
