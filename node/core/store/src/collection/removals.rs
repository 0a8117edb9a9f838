//! What a node without room takes of a piece: all that needs no more memory.

use clock::Stamp;

use super::{
    Stored,
    head::Head,
    leaf::{self, Leaf, Member},
    order::Shape,
    piece::{Content, Extent},
    trim::TRIM,
};

impl Content<'_> {
    /// Returns the piece without the members that would add to the collection that is `held`; `None` if there are none.
    pub(crate) fn without_additions<'l>(&self, held: Option<Stored<'_>>, leaf: &'l mut Vec<u8>) -> Option<Content<'l>> {
        let head = held.map(|held| held.head());
        let cleared = head.as_ref().map_or(Stamp::ZERO, |head| head.cleared);
        let view = held.filter(|held| held.shape() == self.shape).map(|held| held.view());
        let adds = |sent: &Member<'_>| {
            let Some(value) = sent.value.filter(|_| sent.stamp > cleared) else { return false };
            // A member that the piece ends is created anew, and must not be served without the others.
            let held = view.and_then(|view| view.member(&sent.name)).filter(|held| held.stamp > self.head.cleared);
            let fits =
                |held: Member<'_>| held.stamp >= sent.stamp || held.value.is_some_and(|it| it.len() >= value.len());
            !(held.is_some_and(fits) || self.shape == Shape::Stream && sent.name.first() == Some(&TRIM))
        };
        self.leaf.members().find(adds)?;
        self.leaf.members().filter(|member| !adds(member)).for_each(|member| leaf::append(leaf, &member));
        // A copy also shows which removals its source has forgotten. It cannot complete what lacks a part here.
        let is_complete = head.is_some_and(|head| !head.is_partial());
        let extent = if is_complete && self.is_whole() { self.extent.clone() } else { Extent::Partial };
        let head = Head { born: Stamp::ZERO, named: Stamp::ZERO, ..self.head.clone() };
        Some(Content { extent, head, leaf: Leaf(leaf), ..*self })
    }
}
