//! The form of collections before 0.4.0, without remainders, kept expiries or drains. Only `feed::older` uses it.

use clock::{Stamp, Time};

use super::{Collection, Content, Piece, leaf, tally::Tally};

impl Piece<'_> {
    /// Returns the bytes of this piece for such a node.
    pub(crate) fn for_older(&self) -> Option<Vec<u8>> {
        let (mut out, mut content) = (Vec::with_capacity(self.bytes.len()), Content::EMPTY);
        out.extend_from_slice(self.read(&mut content)?);
        let Content { shape, mut head, leaf, .. } = content;
        (head.expiry_stamp, head.kept) = (head.expiry_since(), None);
        if head.dropped > Time::ZERO {
            // What a remainder leaves out ends there.
            (head.cleared, head.is_anew) = (head.cleared.max(Stamp::last_at(head.dropped)), true);
            head.serve_after(Time::ZERO);
        }
        head.write(&mut out, self.stamp);
        let mut members = Vec::with_capacity(leaf.0.len());
        for member in leaf.members() {
            match (!member.tally.is_empty()).then(|| Tally::of(Some(member)).without_taken(shape)).flatten() {
                Some(written) => leaf::append(&mut members, &written.member(&member.name)),
                None => leaf::append(&mut members, &member),
            }
        }
        out.append(&mut members);
        Some(out)
    }
}

impl Content<'_> {
    /// Returns whether the piece removes a member with this stamp.
    pub(crate) fn has_removal_at(&self, stamp: Stamp) -> bool {
        self.leaf.members().any(|member| member.value.is_none() && member.stamp == stamp)
    }

    /// Returns whether the piece has a member that may be drained.
    pub(crate) fn has_tallies(&self) -> bool {
        self.leaf.members().any(|member| !member.tally.is_empty())
    }
}

impl Collection {
    /// Makes the members of a piece what an older region gets of them.
    ///
    /// Agreement: a new primary drains a sum before a link has told it of that region.
    pub(crate) fn end_taken(&mut self, piece: &Content<'_>) {
        for sent in piece.leaf.members().filter(|sent| !sent.tally.is_empty()) {
            let written = Tally::of(self.members.view().member(&sent.name)).without_taken(self.members.shape);
            written.iter().for_each(|written| _ = self.members.set(written.member(&sent.name)));
        }
    }
}
