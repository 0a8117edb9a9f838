//! What a primary does after a merge into a collection, while a node before 0.4.0 is linked.
//!
//! - That node gets a patched string as a plain value, with the stamp of the last patch. If an earlier write then
//!   changes the result here, only a new write can tell it.
//! - It gets a drain as a removal of all older increments, so they have to end here too.
//! - It removes the expiry of a key with the last member. If members outlast that, it counts as a conflict.

use clock::{Stamp, Time};

use crate::{
    collection::Content,
    feed::FeedItem,
    knowledge::Source,
    memory::{Entry, HeapFull},
    progress::Seen,
    records::{Address, Clash, Expiry, Record, State},
    stripe::Stripe,
};

/// A collection before an item is merged into it.
pub(crate) struct Correction<'i> {
    at: Address,
    key: &'i [u8],
    /// The content of the item, if that is a piece.
    piece: Option<Content<'i>>,
    /// The patched string, unless the item has a later write.
    patched: Option<Patched>,
    /// The latest write, if the collection has an expiry.
    expiring: Option<Stamp>,
    /// The number of conflicts of the stripe. An item counts as one at most.
    conflicts: u64,
}

/// The stamp under which an older node gets a patched string, and what readers get of it.
type Patched = (Stamp, Vec<u8>, Option<Expiry>);

impl<'i> Correction<'i> {
    /// Looks at the key that an item is about to change. Returns `None` if no correction can follow.
    #[inline(always)]
    pub(crate) fn before(stripe: &Stripe, item: &FeedItem<'i>, now: Time) -> Option<Box<Self>> {
        if stripe.settings.takes_remainders(now) { None } else { Self::look(stripe, item) }
    }

    #[cold]
    fn look(stripe: &Stripe, item: &FeedItem<'i>) -> Option<Box<Self>> {
        let (slot, key, piece, top) = match *item {
            FeedItem::Record { slot, record } => (slot, record.key, None, record.stamp),
            FeedItem::Piece { slot, piece } => {
                let content = piece.content()?;
                let top = content.head.top;
                (slot, piece.key, Some(content), top)
            }
            _ => return None,
        };
        let at = stripe.address(slot, key);
        let patched = patched(stripe, at, key).filter(|(stamp, ..)| top <= *stamp);
        if !stripe.knowledge.may_stamp(slot) || piece.is_none() && patched.is_none() {
            return None;
        }
        let head = held(stripe, at, key).and_then(|held| stripe.stored(held)).map(|stored| stored.head());
        let expiring = head.filter(|head| head.expiry.is_some()).map(|head| head.top);
        Some(Box::new(Self { at, key, piece, patched, expiring, conflicts: stripe.counters().conflicts }))
    }

    /// Corrects the key after the item was applied. `row` is what its sender had seen.
    #[cold]
    pub(crate) fn apply(&self, stripe: &mut Stripe, source: Source, row: &Seen, now: Time) -> Result<(), HeapFull> {
        let &Self { at, key, .. } = self;
        if let Some(piece) = &self.piece {
            self.count_lost_expiry(stripe, piece, row, now);
            if source == Source::Region && piece.has_tallies() {
                stripe.change_collection(at, key, |collection| collection.end_taken(piece));
            }
        }
        let is_changed = |after: &Patched| self.patched.as_ref().is_some_and(|it| it.0 == after.0 && it != after);
        if let Some((_, value, expiry)) = patched(stripe, at, key).filter(is_changed) {
            stripe.write(at, key, &value, expiry, now)?;
        }
        Ok(())
    }

    fn count_lost_expiry(&self, stripe: &mut Stripe, piece: &Content<'_>, row: &Seen, now: Time) {
        let (&Self { at, key, .. }, sent) = (self, piece.head.expiry_stamp);
        let stored = held(stripe, at, key).and_then(|held| stripe.stored(held));
        let is_lost = stored.is_some_and(|it| it.head().expiry.is_none() && !it.view().is_empty())
            && piece.has_removal_at(sent)
            && stripe.counters().conflicts == self.conflicts;
        if let Some(top) =
            self.expiring.filter(|top| is_lost && stripe.knowledge.are_concurrent(at.slot, *top, sent, row))
        {
            stripe.note_conflict(key, (Clash::Expiry, top, sent), now);
        }
    }
}

fn held<'s>(stripe: &'s Stripe, at: Address, key: &[u8]) -> Option<Entry<'s>> {
    stripe.find(at, key).map(|handle| Entry::at(&stripe.heap, handle))
}

fn patched(stripe: &Stripe, at: Address, key: &[u8]) -> Option<Patched> {
    let held = held(stripe, at, key).filter(|held| stripe.stored(*held).is_some_and(|it| it.shape().is_patched()))?;
    match stripe.as_string(held)? {
        Record { stamp, state: State::Value { bytes, expiry }, .. } => Some((stamp, bytes.to_vec(), expiry)),
        _ => None,
    }
}
