//! Patched strings: bitmaps, HyperLogLogs and strings that grow, whose changes travel without the whole value.
//!
//! Such a string is a collection. The member without a name is its *base*: the last value that was set. Every other
//! member is a *patch*. Readers get the [`Image`]: the base with all patches, in the order of their stamps. So deletes,
//! expiries and evictions work as for any collection.
//!
//! A patch costs more memory than the bits that it sets. Once every region has all patches up to some write, and all
//! that was concurrent with them, each node *folds* them: it makes their image the base, with the stamp of that write.
//! A fold is a `SET` that is not sent, since every node can compute it. A node that hears of a fold before its own turn
//! computes it then; if it cannot, it lacks the base and asks for it. Without later patches, the key is a plain string
//! again.
//!
//! ```text
//! bytes   the patches of SETBIT, BITFIELD, SETRANGE and APPEND
//! image   what readers get
//! ```

mod bytes;
mod image;

use std::ops::Range;

use clock::{Stamp, Time};

pub(super) use self::image::Image;
use super::{
    Collection,
    head::{Head, just_under},
    leaf::Member,
    merge::{Facts, Merged},
    order::{Place, Shape},
    piece::Content,
};
use crate::{limits::FOLDED_SHARE, types::hyperloglog::Register};

/// A change of a part of a string.
#[derive(Clone, Debug)]
pub enum Patch<'a> {
    /// Sets these bits, and extends the string with zeros if it ends before them. The bytes are those in which the bits
    /// lie.
    Bits(Range<usize>, &'a [u8]),
    /// Adds bytes at the end.
    Append(&'a [u8]),
    /// Raises registers of a HyperLogLog, and makes it dense if the flag is set.
    Registers(&'a [Register], bool),
}

impl Patch<'_> {
    /// Returns the shape of the strings with such patches.
    pub(crate) const fn shape(&self) -> Shape {
        if matches!(self, Self::Registers(..)) { Shape::Sketch } else { Shape::Bytes }
    }
}

impl Collection {
    /// Adds a client's patch with this stamp.
    pub(super) fn patch(&mut self, patch: &Patch<'_>, stamp: Stamp) {
        let members = &mut self.members;
        let image = members.take_image();
        let written = image.members_of(patch, stamp);
        members.put_image(image);
        written.iter().for_each(|(name, value)| _ = members.set(Member::plain(name, Some(value), stamp)));
    }

    /// Brings the image up to date, if this is a patched string that readers may get.
    #[inline]
    pub(crate) fn render(&mut self) {
        if self.members.shape.is_patched() && !self.members.view().is_empty() && !self.head.is_lacking() {
            let image = self.members.take_image();
            self.members.put_image(image);
        }
    }

    /// Folds the patches up to a write, if they take enough memory to be worth a copy of the string.
    pub(crate) fn fold_if_due(&mut self, write: Stamp) {
        let length = self.members.view().image().len();
        let base = self.members.view().value(b"").map_or(0, <[u8]>::len);
        if self.members.member_bytes().saturating_sub(base) > length / FOLDED_SHARE
            && write > self.head.base.max(self.head.cleared).max(self.head.gone)
        {
            let image = Image::until(self.members.view(), write);
            if image.admits_later(self.members.view(), write) {
                self.rebase(write, image.bytes());
            }
        }
    }

    /// Makes a value the base, in the place of all writes up to a stamp. The expiry stays.
    pub(super) fn rebase(&mut self, stamp: Stamp, value: &[u8]) {
        if just_under(stamp) > self.head.cleared {
            self.members.keep_after(just_under(stamp));
        }
        self.head.fold(stamp);
        self.members.set(Member::plain(b"", Some(value), stamp));
        self.take_base();
    }

    /// Gives a string with this value another shape, before a client's write with this stamp. That is a fold which
    /// other nodes cannot compute, so they get a whole copy.
    pub(crate) fn convert(&mut self, shape: Shape, value: &[u8], stamp: Stamp) {
        self.members.reset(shape);
        self.rebase(self.head.top.max(self.head.extended), value);
        if !shape.is_patched() {
            self.head.base = Stamp::ZERO;
        }
        self.resend(stamp);
    }

    /// Prepares a string for a piece of a patched one: takes its shape, and makes the fold that it names.
    pub(super) fn meet_patches(&mut self, piece: &Content<'_>, facts: &Facts<'_>) {
        self.take_shape(piece.shape);
        self.unfold(piece, facts);
        let (head, base) = (&self.head, piece.head.base);
        // Had the write been a `SET`, it would be the base here.
        let has_arrived = || facts.is_settled(base) || facts.has_all_until(base.time);
        let is_here = || head.latest.covers(base) && has_arrived();
        let is_fold = self.members.shape == piece.shape && base > head.base.max(head.cleared) && is_here();
        let is_served = || !head.is_lacking() && head.has_begun(|named| facts.has_seen(named));
        if is_fold && is_served() && !self.members.view().is_empty() {
            self.follow_fold(piece, facts);
        }
    }

    /// As [`meet_patches`](Self::meet_patches), for a mirror. It has every patch that its original has folded.
    pub(super) fn fold_as_sent(&mut self, piece: &Content<'_>) {
        self.take_shape(piece.shape);
        let (head, base, view) = (&self.head, piece.head.base, self.members.view());
        let is_fold = view.shape() == piece.shape && base > head.base.max(head.cleared) && head.latest.covers(base);
        let is_unsent = || piece.live_range().is_none() && piece.base() != Some(base);
        let is_served = || !(head.is_lacking() || head.awaits_creation() || view.is_empty());
        if is_fold && is_unsent() && is_served() && piece.can_vouch() && piece.head.dropped < base.time {
            self.rebase(base, Image::until(view, base).bytes());
        }
    }

    /// Notes what a new base has ended at a mirror, or else that it is missing.
    pub(super) fn settle_base(&mut self, before: &Head, sent: &Head) {
        let base = self.head.base;
        if base > before.base && self.has_base() {
            self.take_base();
            // An eviction hides even a string that keeps its base.
            self.head.lost = self.head.lost.max(sent.lost);
        } else if base.time > self.head.dropped && !self.has_base() {
            self.head.lack(base);
        }
    }

    /// Makes a plain string that is held as a counter the base of patches of this shape.
    fn take_shape(&mut self, shape: Shape) {
        if self.members.shape == Shape::Counter && self.head.is_unchanged() && !self.members.view().has_increments() {
            self.members.reshape(shape);
            self.head.base = self.members.view().member(b"").map_or(Stamp::ZERO, |base| base.stamp);
        }
    }

    /// Makes the base that a piece names, from the patches here or else from the piece.
    fn follow_fold(&mut self, piece: &Content<'_>, facts: &Facts<'_>) {
        let (head, base) = (&self.head, piece.head.base);
        let sent = piece.leaf.members().next().filter(|_| piece.base() == Some(base)).and_then(|sent| sent.value);
        // A region with an older part answers the creation before any region folds it.
        let is_everywhere = head.named <= base || head.named.time <= facts.here.settings.frontier();
        let is_unanswered = head.resent < head.named && is_everywhere;
        // A write stays: the fold of a remainder may lack the older part, and would replace the real base everywhere.
        let is_level = head.dropped == Time::ZERO || sent.is_none() && head.dropped < base.time && is_unanswered;
        let has_arrived = sent.is_some() || facts.has_all_until(base.time);
        let image = (is_level && has_arrived).then(|| Image::until(self.members.view(), base));
        // Agreement: the base may also be a converted counter, whose increments have ended here.
        let own = image.as_ref().filter(|image| sent.is_none() || image.ends_with(base, piece.shape));
        // Finality: a delete is forgotten, a client writes the key again, and an old copy is repeated.
        let is_current = || piece.can_vouch() && facts.source_is_as_current(Time::ZERO, head.gone);
        let sent = sent.filter(|_| base > head.gone || is_current());
        if let Some(value) = own.map(Image::bytes).or(sent).filter(|_| head.dropped <= base.time) {
            self.rebase(base, value);
        }
    }

    /// Takes back a fold if a whole copy still has its patches, and the result is missing here.
    fn unfold(&mut self, piece: &Content<'_>, facts: &Facts<'_>) {
        let base = self.head.base;
        if base > Stamp::ZERO
            && self.head.is_partial()
            && !self.has_base()
            && self.members.shape == piece.shape
            && piece.begins_copy()
            && piece.has_unfolded(base)
            && facts.is_settled(base)
        {
            self.members.forget(b"");
            self.head.lack(base);
            (self.head.base, self.head.cleared) = (Stamp::ZERO, piece.head.cleared);
        }
    }

    /// Returns whether the base is here.
    pub(super) fn has_base(&self) -> bool {
        self.head.base > Stamp::ZERO && self.members.view().member(b"").is_some()
    }

    /// Notes what has become of the base in a merge. It stands for all earlier writes, or is missing, or has ended with
    /// a delete that one end has forgotten. The head was that of `before`, and the collection `had_base` or not.
    pub(super) fn check_base(&mut self, piece: &Content<'_>, before: &Head, had_base: bool, merged: &mut Merged) {
        let (base, sent) = (self.head.base, &piece.head);
        if base == Stamp::ZERO {
            return;
        }
        self.clear(just_under(base));
        let is_refused = piece.base() == Some(base) && !self.head.is_partial();
        let is_ended_there = merged.has_adopted && sent.base == Stamp::ZERO && sent.cleared >= self.head.cleared;
        if self.has_base() {
            if base > before.base || !had_base {
                self.head.born = self.head.born.max(base);
                // The copies of this node would take it for a fold.
                merged.is_regained |= before.latest.covers(base);
                self.take_base();
            }
        } else if is_refused || is_ended_there || had_base && before.base == base && !self.head.is_partial() {
            self.head.base = Stamp::ZERO;
        } else if base.time > self.head.dropped {
            let known = self.head.lacks.clone();
            self.head.lack(base);
            merged.has_new_lack |= self.head.lacks != known;
            merged.shows_use = true;
        } else {
            merged.wants_copy |= base > before.base;
        }
    }

    /// Ends what the base stands for: the patches with its own stamp, and the lack of earlier writes.
    fn take_base(&mut self) {
        let (Self { head, members }, mut folded) = (self, Vec::new());
        members.view().changes(&Place::default(), (head.base.time, 0), |all| {
            folded.extend(all.filter(|it| it.stamp == head.base && !it.name.is_empty()).map(|it| it.name.to_vec()));
            true
        });
        folded.iter().for_each(|name| _ = members.forget(name));
        head.lacks.0.retain(|lacked| *lacked > head.base);
        for time in [&mut head.lost, &mut head.dropped].into_iter().filter(|time| **time <= head.base.time) {
            *time = Time::ZERO;
        }
    }
}
