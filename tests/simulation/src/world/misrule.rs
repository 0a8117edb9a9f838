//! Breaks rules of links on purpose, by changing what arrives at an owner of slots.

use std::sync::Arc;

use clock::{Now, Origin};
use node_store::{Claim, FeedItem, Intake, Matrix, Seen, State, Store};

use crate::Broken;

/// One of this many records is lost, in worlds with that broken rule.
const LOST: u64 = 10;

/// If a rule is broken, treats an item wrongly instead of applying it. Returns whether it did.
pub(super) fn distort(broken: Option<Broken>, taken: u64, store: &Store, item: &FeedItem<'_>, now: Now) -> bool {
    if broken.is_none() {
        return false;
    }
    let (slot, record) = match item {
        FeedItem::Record { slot, record } => (slot, record),
        FeedItem::Piece { .. } => return broken == Some(Broken::LosesRecords) && taken.is_multiple_of(LOST),
        FeedItem::Flush { .. } => return broken == Some(Broken::FlushStaysHome),
        FeedItem::Part { .. } => return broken == Some(Broken::LosesExpiries),
        FeedItem::Watermark { .. } if broken == Some(Broken::WatermarkOfAll) => {
            return Intake::default().take(store, item, &Seen::new(), now).is_ok();
        }
        _ => return false,
    };
    let State::Value { bytes, expiry } = record.state else {
        return broken == Some(Broken::LosesRecords) && taken.is_multiple_of(LOST);
    };
    let at = store.address_in(*slot, record.key);
    let mut stripe = store.lock(store.stripe_of(*slot));
    match broken {
        Some(Broken::LosesRecords) => taken.is_multiple_of(LOST),
        Some(Broken::ArrivalDecides) => stripe.write(at, record.key, bytes, expiry, now.wall).is_ok(),
        Some(Broken::TornValues) if bytes.len() > 1 => {
            stripe.write(at, record.key, &bytes[..bytes.len() - 1], expiry, now.wall).is_ok()
        }
        _ => false,
    }
}

/// If this rule is broken, leaves out the slots for which another origin of the region has spoken before.
pub(super) fn distort_claim(broken: Option<Broken>, matrix: &Matrix, origin: Origin, claim: &mut Claim) {
    if broken == Some(Broken::OwnersNeverEnd) {
        let mut slots = (*claim.slots).clone();
        let others = matrix.speakers(origin.region()).filter(|(other, _)| *other != origin);
        others.for_each(|(_, spoken_for)| slots.subtract(spoken_for));
        claim.slots = Arc::new(slots);
    }
}
