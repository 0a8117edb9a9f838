//! A piece that has arrived, with all that its merge needs.

use clock::{Stamp, Time};

use super::Stripe;
use crate::{
    collection::{Content, Facts, Head},
    knowledge::Sender,
    records::{Address, bit},
};

/// A piece that has arrived.
pub(super) struct Arrival<'a> {
    pub(super) at: Address,
    pub(super) key: &'a [u8],
    pub(super) content: &'a Content<'a>,
    pub(super) sender: Sender<'a>,
    pub(super) now: Time,
}

impl<'a> Arrival<'a> {
    /// Returns the facts for its merge into a collection with the head `held`. The key may have been absent.
    #[inline]
    pub(super) fn facts(&self, stripe: &'a Stripe, held: &Head, is_absent: bool) -> Facts<'a> {
        let &Self { at: Address { slot, .. }, key, content, sender, now } = self;
        let has_third = stripe.settings.peers() & !sender.region.map_or(0, bit) != 0;
        Facts {
            slot,
            key,
            here: &stripe.knowledge,
            sender,
            content,
            floor: stripe.floor(slot),
            gone: held.gone,
            lifetime: sender.told.and_then(|_| held.form(content.shape).lifetime),
            is_absent,
            has_foreign: has_third && held.latest.iter().any(|it| it.origin.region() != stripe.origin().region()),
            is_overdue: stripe.lacks.is_overdue(slot, key, now),
            now,
        }
    }

    /// Returns the stamp of the latest write or delete that the piece names.
    pub(super) fn written(&self) -> Stamp {
        self.content.head.top.max(self.content.head.cleared)
    }
}
