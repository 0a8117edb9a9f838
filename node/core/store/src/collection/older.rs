//! Collections for nodes before 0.4.0, which know no remainders, kept expiries or drains.

use clock::{Stamp, Time};

use super::{Collection, Content, Facts, Head, Merged, Piece, leaf, tally::Tally};
use crate::records::Clash;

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

impl Collection {
    /// Notes the conflict if an older region has removed the expiry together with its last member.
    pub(super) fn note_lost_expiry(&self, piece: &Content<'_>, before: &Head, facts: &Facts<'_>, merged: &mut Merged) {
        let stamp = piece.head.expiry_stamp;
        let has_emptied = || piece.leaf.members().any(|it| it.value.is_none() && it.stamp == stamp);
        if before.expiry.is_some() && self.head.expiry.is_none() && !self.members.view().is_empty() && has_emptied() {
            merged.note_if_concurrent(Clash::Expiry, before.top, stamp, facts);
        }
    }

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
