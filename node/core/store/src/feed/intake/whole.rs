//! Tells a stripe that all keys of a [whole](crate::stripe::Whole) slot have been named, and what the floor of its
//! source stands for.

use clock::{Now, Stamp};
use node_protocol::slot::Slot;

use super::Intake;
use crate::{
    feed::older::guesses,
    node::Store,
    progress::{Seen, Told},
    stripe::{Stripe, Whole, WholeEnd},
};

impl Intake {
    /// Drops what the source has forgotten, while parts of large collections are still to come. The end of the scan
    /// does so again, with the exact floor.
    #[cold]
    pub(super) fn drop_forgotten(&self, store: &Store, stripe: &mut Stripe, slot: Slot, now: Now) {
        let Some(whole @ Whole { forgotten: Some(forgotten), .. }) = self.whole.get(&slot) else { return };
        let floor = forgotten.latest.iter().map(|(origin, time)| Stamp { time, origin }).max().unwrap_or(Stamp::ZERO);
        let told = self.scanning.get(&slot).and_then(Option::as_ref);
        self.end_whole(store, stripe, (slot, whole), (floor, None), told, now);
    }

    /// Drops what the source has forgotten under its `floor`. Only the end of the scan says what it has `seen`.
    pub(super) fn end_whole(
        &self,
        store: &Store,
        stripe: &mut Stripe,
        (slot, whole): (Slot, &Whole),
        (floor, seen): (Stamp, Option<&Seen>),
        told: Option<&Told>,
        now: Now,
    ) {
        let (nothing, is_preliminary) = (Seen::new(), seen.is_none());
        let seen = seen.unwrap_or(&nothing);
        let mut forgotten = whole.forgotten.clone().unwrap_or_else(|| guesses::forgotten(floor, seen));
        if self.prefixes_differ(store) {
            // Finality: a source with other rules for prefixes may have withheld any key. So its floor also counts for
            // keys with a limited reach.
            (forgotten.withheld, forgotten.withheld_early) = (floor.time, floor.time);
        }
        let end = WholeEnd {
            source: self.source,
            floor,
            forgotten: &forgotten,
            is_exact: whole.forgotten.is_some(),
            had: &told.map_or_else(|| guesses::had(&forgotten), |told| told.known.clone()),
            seen,
            told,
            is_preliminary,
            now: now.wall,
        };
        stripe.finish_whole(slot, whole, end, &store.matrix());
    }
}
