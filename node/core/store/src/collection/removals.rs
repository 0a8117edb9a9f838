//! What a node without room takes of a piece: its head and its removals.

use clock::Stamp;

use super::{
    Stored,
    head::{Head, just_under},
    leaf::{self, Leaf, Member},
    order::Shape,
    piece::{Content, Extent},
    trim::TRIM,
};
use crate::limits::SHRINKING_BYTES_MIN;

impl Content<'_> {
    /// Returns whether the piece belongs to a replacement of a key that has ended up to `cleared`.
    pub(crate) fn replaces(&self, cleared: Stamp) -> bool {
        let head = &self.head;
        cleared < head.cleared && head.cleared < head.named && head.cleared == just_under(head.named)
    }

    /// Returns the size of the members, if the piece has all of its collection.
    pub(crate) fn bytes_of_all(&self) -> Option<usize> {
        let is_all = self.head.born == self.head.named && (self.is_small_creation() || self.begins_copy());
        is_all.then_some(self.leaf.0.len())
    }

    /// Returns the piece without the members that would add to the collection that is `held`; `None` if there are none.
    pub(crate) fn without_additions<'l>(
        &self,
        held: Option<Stored<'_>>,
        may_floor_wait: bool,
        leaf: &'l mut Vec<u8>,
    ) -> Option<Content<'l>> {
        let head = held.map(|held| held.head());
        let cleared = head.as_ref().map_or(Stamp::ZERO, |head| head.cleared);
        let view = held.filter(|held| held.shape() == self.shape).map(|held| held.view());
        // A member that the piece ends is created anew, and must not be served without the others.
        let held = |sent: &Member<'_>| view?.member(&sent.name).filter(|held| held.stamp > self.head.cleared);
        // A write stays: a fold ends the patches that are here, and `seen` claims its base already.
        let is_fold = |sent: &Member<'_>| {
            let is_base = self.shape.is_string() && sent.name.is_empty() && self.head.cleared > cleared;
            is_base && head.as_ref().is_some_and(|head| !head.is_partial() && head.latest.covers(sent.oldest()))
        };
        let adds = |sent: &Member<'_>| {
            let length = sent.value.map_or(0, <[u8]>::len);
            let is_here = held(sent).is_some_and(|held| {
                // The same value may come with a new expiry.
                held.stamp >= sent.stamp && sent.tally.is_empty()
                    || held.value.is_some_and(|it| Some(it) == sent.value || it.len() >= length + SHRINKING_BYTES_MIN)
            });
            let is_trim = self.shape == Shape::Stream && sent.name.first() == Some(&TRIM);
            sent.value.is_some() && sent.stamp > cleared && !is_here && !is_trim && !is_fold(sent)
        };
        self.leaf.members().find(adds)?;
        // What is held stands in for its new value. Otherwise a whole copy would say that the member was removed.
        let kept = self.leaf.members().filter_map(|sent| if adds(&sent) { held(&sent) } else { Some(sent) });
        kept.for_each(|member| leaf::append(leaf, &member));
        // A copy also shows which removals its source has forgotten. It cannot complete what lacks a part here,
        // or will after this piece.
        let is_complete = head.as_ref().is_some_and(|head| !head.is_partial()) && !self.head.is_partial();
        // A write stays: a node that has started empty would pass for having removed what lies under the floor.
        let is_behind = || may_floor_wait && self.leaf.members().any(|it| it.oldest() <= self.head.gone && adds(&it));
        let extent = if is_complete && self.is_whole() && !is_behind() { self.extent.clone() } else { Extent::Partial };
        let head = Head { born: Stamp::ZERO, named: Stamp::ZERO, resent: Stamp::ZERO, ..self.head.clone() };
        Some(Content { extent, head, leaf: Leaf(leaf), ..*self })
    }
}
