//! Checks that no peer sends stamps in this node's own name that the node never issued.
//!
//! A link may carry records of any origin, including this region's: writes of a former incarnation of this node or of
//! another primary come back that way, and so do records that this node has forgotten. So the origin alone does not
//! show whether a record is legitimate. But a node knows everything about its own current origin: each of its stamps
//! was issued here, by the clock of the stripe that holds the slot, and that clock never goes back. A record of that
//! origin above that clock is forged, or was stamped by another process that uses the same origin. If it were applied,
//! it would override all writes by other regions until that time.
//!
//! # Precision
//! No legitimate record is refused. A stamp is issued under the stripe's lock before its record can be sent, and a
//! flush, which is stamped for all stripes at once, advances the clocks of all. A forged stamp *below* the clock is
//! accepted: the clock also advances with watermarks, and there is no list of the stamps in between.
//!
//! # What is not checked
//! Other origins of this region are not checked: a former incarnation may have continued to stamp for a while alongside
//! its successor, and the other primaries stamp with their own clocks. Their writes have to come back. For them, as for
//! all other regions, the hold of the [receiver](crate::stream::Receiver) is the only bound: no stamp may lie further
//! ahead than `max_drift`, whichever region issued or relayed it.
//!
//! # Statements about `seen`
//! Records that count as seen are never sent again. So a peer that overstates `seen` at the end of a slot can withhold
//! records permanently. The following rules apply:
//!
//! - For this node's current origin, no peer can have seen more than was issued.
//! - No peer can have seen anything beyond `max_drift`: such a time makes its batch wait, as a stamp does.
//! - Statements about a region that is not known here are ignored, even if they are true, since a peer may learn of a
//!   new region earlier. When this node learns of that region, it requests all of its records.
//! - One exception: if a slot is sent whole, statements up to its floor are accepted for unknown regions as well.
//!   Records below the floor are gone, possibly because that region flushed them, and replicas can detect that they
//!   lack this only by what this node has seen.
//! - Everything else is believed, including the base. When a region is added, the claims for origins that are not
//!   listed are reset to zero.
//!
//! A peer with valid certificates can withhold records that it should relay; nothing can force it to send them.

use clock::{Origin, RegionId, Stamp, Time};
use node_protocol::slot::Slot;
use node_store::FeedItem;

use crate::stream::Malformed;

/// Checks an item from another region for stamps of `own`, the current origin of this node, before the item is applied.
/// `issued` returns the latest time that was stamped here in a slot; it is called rarely, so it may lock.
///
/// # Errors
/// [`Malformed::NeverIssued`] or [`Malformed::NeverReached`]; the caller must close the connection.
pub fn check_own(own: Origin, item: &FeedItem<'_>, issued: impl FnOnce(Slot) -> Time) -> Result<(), Malformed> {
    let (slot, stamp, seen) = match item {
        FeedItem::Record { slot, record } => (*slot, Some(record.stamp), Time::ZERO),
        FeedItem::Part { slot, part } => {
            let stamp = if part.stamp.origin == own { part.stamp } else { part.life };
            (*slot, Some(stamp), Time::ZERO)
        }
        FeedItem::Piece { slot, piece } => (*slot, Some(piece.stamp), Time::ZERO),
        // A floor is the stamp of a record that was forgotten.
        FeedItem::SlotEnd { slot, floor, seen } => (*slot, *floor, seen.listed(own).unwrap_or_default()),
        FeedItem::Flush { slots, flush } => (slots.first, Some(flush.stamp), Time::ZERO),
        // `Receiver::check` rejects watermarks and claims in this node's name.
        _ => return Ok(()),
    };
    let stamp = stamp.filter(|stamp| stamp.origin == own);
    if stamp.is_none() && seen == Time::ZERO {
        return Ok(());
    }
    let issued = issued(slot);
    match stamp {
        Some(stamp) if stamp.time > issued => Err(Malformed::NeverIssued(stamp)),
        _ if seen > issued => Err(Malformed::NeverReached(Stamp { time: seen, origin: own })),
        _ => Ok(()),
    }
}

/// Removes statements about unknown regions from the end of a slot, except up to its floor.
pub(crate) fn of_known_regions<'a>(item: FeedItem<'a>, knows: impl Fn(RegionId) -> bool) -> FeedItem<'a> {
    match item {
        FeedItem::SlotEnd { slot, floor, seen } => {
            let known = |origin: Origin, time: Time| {
                if knows(origin.region()) { Some(time) } else { Some(time.min(floor?.time)) }
            };
            FeedItem::SlotEnd { slot, floor, seen: seen.with(known) }
        }
        item => item,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{Incarnation, Origin, RegionId, Stamp, Time};
    use node_protocol::slot::{Slot, SlotRange};
    use node_store::{FeedItem, Flush, Record, Seen, State};

    use super::{check_own, of_known_regions};
    use crate::stream::Malformed;

    const ISSUED: Time = Time::from_unix_ms(1_800_000_000_000);
    const SECOND: Duration = Duration::from_secs(1);

    fn origin(region: u8, incarnation: u16) -> Origin {
        Origin::new(RegionId::new(region).unwrap(), Incarnation::new(incarnation))
    }

    fn check(item: &FeedItem<'_>) -> Result<(), Malformed> {
        check_own(origin(1, 4), item, |_| ISSUED)
    }

    fn record(stamp: Stamp) -> FeedItem<'static> {
        FeedItem::Record { slot: Slot::of(b"key"), record: Record { key: b"key", stamp, state: State::Tombstone } }
    }

    fn flush(stamp: Stamp) -> FeedItem<'static> {
        FeedItem::Flush { slots: SlotRange::ALL, flush: Flush { database: None, stamp } }
    }

    fn end(floor: Option<Stamp>) -> FeedItem<'static> {
        FeedItem::SlotEnd { slot: Slot::of(b"key"), floor, seen: Seen::new() }
    }

    #[test]
    fn issued_stamps_are_accepted_and_forged_ones_refused() {
        let own = |time| Stamp { time, origin: origin(1, 4) };
        for good in [record(own(ISSUED)), flush(own(ISSUED)), end(Some(own(ISSUED))), end(None)] {
            assert_eq!(check(&good), Ok(()));
        }
        let forged = own(ISSUED.next());
        for bad in [record(forged), flush(forged), end(Some(forged))] {
            assert_eq!(check(&bad), Err(Malformed::NeverIssued(forged)));
        }
    }

    #[test]
    fn seen_beyond_the_issued_stamps_is_refused() {
        let end = |floor, time| {
            let seen = [(origin(1, 4), time), (origin(2, 0), ISSUED.next())].into_iter().collect();
            FeedItem::SlotEnd { slot: Slot::of(b"key"), floor, seen }
        };
        let stranger = Stamp { time: ISSUED.next(), origin: origin(2, 0) };
        for floor in [None, Some(stranger)] {
            assert_eq!(check(&end(floor, ISSUED)), Ok(()));
            let reached = Stamp { time: ISSUED.next(), origin: origin(1, 4) };
            assert_eq!(check(&end(floor, ISSUED.next())), Err(Malformed::NeverReached(reached)));
        }
    }

    #[test]
    fn seen_of_unknown_regions_is_limited_to_the_floor() {
        let (one, other) = (origin(1, 4), origin(2, 0));
        let seen: Seen = [(one, ISSUED), (other, ISSUED)].into_iter().collect();
        for (under, expected) in [
            (None, None),
            (Some(ISSUED.before(SECOND)), Some(ISSUED.before(SECOND))),
            (Some(ISSUED.after(SECOND)), Some(ISSUED)),
        ] {
            let floor = under.map(|time| Stamp { time, origin: other });
            let item = FeedItem::SlotEnd { slot: Slot::of(b"key"), floor, seen: seen.clone() };
            let kept = of_known_regions(item, |region| region == other.region());
            let expected = expected.map(|time| (one, time)).into_iter().chain([(other, ISSUED)]).collect();
            assert_eq!(kept, FeedItem::SlotEnd { slot: Slot::of(b"key"), floor, seen: expected });
        }
    }

    #[test]
    fn stamps_of_other_origins_are_not_checked() {
        for other in [origin(1, 3), origin(1, 5), origin(2, 4)] {
            let stamp = Stamp { time: ISSUED.next(), origin: other };
            let asked = |_| -> Time { panic!("no lookup is expected for {other}") };
            assert_eq!(check_own(origin(1, 4), &record(stamp), asked), Ok(()));
            assert_eq!(check(&end(Some(stamp))), Ok(()));
        }
    }
}
