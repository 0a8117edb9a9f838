//! The record: the unit of replication, and the rule that decides between two of them.
//!
//! A record is a *state*, never an operation: it says what a key is as of a stamp. INCR becomes the new value, DEL a
//! tombstone. So a record may be applied twice, late or in any order, and the result is the same: [`merge`] keeps the
//! greater record, and the greatest of a set does not depend on the order of comparison. Local writes, other regions,
//! returned records and repair all use this one function, and the stamp alone decides. A replica installs the result.
//!
//! There are three states. A *value* is what a client sees. A *tombstone* is a delete: it must outlive the older values
//! that are still in transit. An *evicted* marker stands where this region dropped a value for local reasons (memory,
//! expiry). It has the value's own stamp and loses to that value, so an eviction here deletes nothing elsewhere, but it
//! still beats everything older.
//!
//! # Lives and parts
//! Each record begins a *life* of its key, and its stamp names that life. A change within a life is a *part*: a record
//! with its own stamp that names the life it belongs to. The latest part wins within its life, and it ends with that
//! life. The first kind of part is the expiry ([`Change::Expiry`]). So an EXPIRE sends some 30 bytes to the other
//! regions, however large the value is. An EXPIRE from a region that has not seen a DELETE does not undo it: the part
//! belongs to a life that is over.
//!
//! Parts may arrive before their life, or after that life was forgotten here. Then a marker keeps them
//! ([`merge_part`]): the life counts as absent, is not served, and receives its parts when it arrives. The life before
//! it ends at once, since it is known to be over. A marker of an evicted value keeps the parts as well, so that the
//! value has its latest expiry if it comes back.
//!
//! # The floor
//! Where a key is absent there is no stamp to compare with. In other systems this is how deleted values come back. Here
//! the slot's *floor*, the greatest stamp that was ever forgotten in the slot, takes the place of the missing stamp: a
//! record at or under the floor might be the one that was deleted and forgotten, so it is refused. In doubt the result
//! is a cache miss.

use clock::Stamp;

/// When a value expires, in milliseconds since the Unix epoch.
///
/// This is an absolute wall time and part of the record: each region expires the value by its own clock, without
/// further messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Expiry(u64);

impl Expiry {
    /// Creates the expiry at `ms` milliseconds since the Unix epoch.
    pub const fn at_unix_ms(ms: u64) -> Self {
        Self(ms)
    }

    /// Returns the milliseconds since the Unix epoch.
    pub const fn unix_ms(self) -> u64 {
        self.0
    }

    /// Returns whether the value has expired at `now_ms`. In the millisecond of its expiry the value is still present,
    /// as in Redis.
    pub const fn has_passed(self, now_ms: u64) -> bool {
        self.0 < now_ms
    }

    /// Returns whether a client that sets this expiry at `now_ms` deletes the value. In the millisecond of the expiry
    /// it does, as in Redis.
    pub const fn is_in_the_past(self, now_ms: u64) -> bool {
        self.0 <= now_ms
    }
}

/// The state of a key according to a record, without the bytes.
///
/// The order is that of merge at equal stamps: a value beats an evicted marker. A tombstone and a value never share a
/// stamp, since each stamp belongs to one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Dropped by this region for memory or because it expired.
    Evicted,
    /// Deleted by a client.
    Tombstone,
    /// Present.
    Value,
}

/// The state of a key according to a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State<'a> {
    /// The key holds these bytes until the expiry.
    Value {
        /// The value.
        bytes: &'a [u8],
        /// When the value expires, if it does.
        expiry: Option<Expiry>,
    },
    /// The key was deleted.
    Tombstone,
    /// The value was dropped by the node that the record comes from.
    Evicted,
}

impl State<'_> {
    /// Returns the kind of this state.
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Value { .. } => Kind::Value,
            Self::Tombstone => Kind::Tombstone,
            Self::Evicted => Kind::Evicted,
        }
    }
}

/// The state of a key as of a stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Record<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The version.
    pub stamp: Stamp,
    /// The state.
    pub state: State<'a>,
}

/// A change within a life after that life began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Part<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The stamp of the life that the part belongs to.
    pub life: Stamp,
    /// The version; greater than the stamp of the life.
    pub stamp: Stamp,
    /// The change.
    pub change: Change,
}

/// The kinds of parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// When the life ends; `None` if it does not expire.
    Expiry(Option<Expiry>),
}

/// The fields of a record that merge compares.
///
/// The derived order is the whole of conflict resolution: the greater stamp wins; at equal stamps a value beats an
/// evicted marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// The time and origin of the write.
    pub stamp: Stamp,
    /// The kind of state.
    pub kind: Kind,
}

impl Record<'_> {
    /// Returns the fields that merge compares.
    pub const fn version(&self) -> Version {
        Version { stamp: self.stamp, kind: self.state.kind() }
    }
}

/// The result of merging a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The record won and is now what the slot holds.
    Applied,
    /// The slot holds a record that is at least as new.
    Stale,
    /// The key is absent and the record lies at or under the floor: it may be one that was forgotten.
    Refused,
}

/// Decides whether `incoming` replaces what a slot holds of its key.
///
/// Commutative, associative and idempotent over any set of records while the floor stays the same, since the result is
/// always the greatest version above the floor.
pub fn merge(held: Option<Version>, floor: Stamp, incoming: Version) -> Outcome {
    match held {
        Some(held) if incoming > held => Outcome::Applied,
        Some(_) => Outcome::Stale,
        None if incoming.stamp > floor => Outcome::Applied,
        None => Outcome::Refused,
    }
}

/// The state that a slot holds of a key, as far as merging a part needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Life {
    /// The version of the life.
    pub version: Version,
    /// The latest stamp of the life and its parts.
    pub newest: Stamp,
    /// Whether only parts of the life are here.
    pub is_partial: bool,
}

/// The result of merging a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartOutcome {
    /// The part is the latest of the life that the slot holds.
    Joins,
    /// The part's life is newer than the one held and has not arrived: a marker keeps the part.
    Waits,
    /// The part's life is over or has a later change.
    Stale,
    /// The key is absent and the part lies at or under the floor.
    Refused,
}

/// Decides the outcome of a part with the stamp `stamp` in the life `life`.
///
/// If the life has not arrived, it need not lie above the floor: a marker admits only lives above the floor in any
/// case. The part itself has to lie above the floor, even if a marker already keeps a part of an earlier life. So the
/// order in which parts arrive does not matter.
pub fn merge_part(held: Option<Life>, floor: Stamp, life: Stamp, stamp: Stamp) -> PartOutcome {
    match held {
        Some(held) if held.is_partial && life > held.version.stamp && stamp <= floor => PartOutcome::Refused,
        Some(held) if life > held.version.stamp => PartOutcome::Waits,
        Some(held) if life < held.version.stamp || held.version.kind == Kind::Tombstone => PartOutcome::Stale,
        Some(held) if stamp > held.newest => PartOutcome::Joins,
        Some(_) => PartOutcome::Stale,
        None if stamp > floor => PartOutcome::Waits,
        None => PartOutcome::Refused,
    }
}

/// Decides as [`merge`] does if only parts of the life `held` are here: that life counts as absent, and all earlier
/// lives are over.
pub fn merge_where_partial(held: Stamp, floor: Stamp, incoming: Version) -> Outcome {
    if incoming.stamp < held { Outcome::Stale } else { merge(None, floor, incoming) }
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, Origin, RegionId, Stamp, Time};
    use proptest::prelude::{Strategy, any, prop_assert_eq, prop_oneof, proptest};

    use super::{Kind, Outcome, Version, merge};

    fn stamps() -> impl Strategy<Value = Stamp> {
        (0..4_u64, 1..4_u8).prop_map(|(time, region)| Stamp {
            time: Time::from_ntp64(time),
            origin: Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST),
        })
    }

    /// Generates realistic versions: a given stamp always made either a value or a tombstone.
    fn versions() -> impl Strategy<Value = Version> {
        (stamps(), any::<bool>()).prop_map(|(stamp, evicted)| {
            let written = if stamp.time.ntp64() % 2 == 0 { Kind::Value } else { Kind::Tombstone };
            Version { stamp, kind: if evicted { Kind::Evicted } else { written } }
        })
    }

    fn apply(held: Option<Version>, floor: Stamp, incoming: Version) -> Option<Version> {
        if merge(held, floor, incoming) == Outcome::Applied { Some(incoming) } else { held }
    }

    fn apply_all<'a>(floor: Stamp, versions: impl IntoIterator<Item = &'a Version>) -> Option<Version> {
        versions.into_iter().fold(None, |held, version| apply(held, floor, *version))
    }

    proptest! {
        #[test]
        fn order_of_arrival_does_not_matter(
            floor in stamps(),
            versions in proptest::collection::vec(versions(), 0..8),
            keys in proptest::collection::vec(any::<u32>(), 8),
        ) {
            let mut shuffled: Vec<_> = versions.iter().zip(keys).collect();
            shuffled.sort_by_key(|(_, key)| *key);
            let shuffled = shuffled.into_iter().map(|(version, _)| version);
            prop_assert_eq!(apply_all(floor, &versions), apply_all(floor, shuffled));
        }

        #[test]
        fn applying_twice_changes_nothing(floor in stamps(), first in versions(), second in versions()) {
            let once = apply_all(floor, [&first, &second]);
            prop_assert_eq!(once, apply_all(floor, [&first, &second, &first, &second]));
        }

        #[test]
        fn order_of_merges_does_not_matter(floor in stamps(), a in versions(), b in versions(), c in versions()) {
            let left = apply_all(floor, [&a, &b]);
            let right = apply_all(floor, [&b, &c]);
            let left_then_c = apply(left, floor, c);
            let a_then_right = match right {
                Some(right) => apply(apply(None, floor, a), floor, right),
                None => apply(None, floor, a),
            };
            prop_assert_eq!(left_then_c, a_then_right);
        }

        #[test]
        fn nothing_under_the_floor_is_applied_to_an_absent_key(
            floor in stamps(), version in prop_oneof![versions()],
        ) {
            let outcome = merge(None, floor, version);
            prop_assert_eq!(outcome == Outcome::Refused, version.stamp <= floor);
        }
    }

    #[test]
    fn value_beats_only_an_evicted_marker_at_equal_stamps() {
        let stamp = Stamp { time: Time::from_ntp64(2), ..Stamp::ZERO };
        let value = Version { stamp, kind: Kind::Value };
        let marker = Version { stamp, kind: Kind::Evicted };
        assert_eq!(merge(Some(marker), Stamp::ZERO, value), Outcome::Applied);
        assert_eq!(merge(Some(value), Stamp::ZERO, marker), Outcome::Stale);
        assert_eq!(merge(Some(value), Stamp::ZERO, value), Outcome::Stale);
    }
}
