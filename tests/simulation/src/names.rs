//! The names of keys and values in stores.
//!
//! Each key has a tag that puts it into a slot of its own. The slots of all keys are neighbours, in two blocks that lie
//! in different stripes of a node. So a shard owns a few runs of slots, as in a real cluster.
//!
//! Values are numbers. Numbers below [`VALUES`] are counters; a greater number is a value that a client wrote, and
//! encodes the client and the number of the value.

use std::{collections::BTreeMap, sync::LazyLock};

use node_core::slot::Slot;
use scenario::history::{ClientId, Found, Key, Kind, RegionIndex, ValueId};

/// How many keys there are of each kind, and of [`Kind::Own`] in each region.
pub(crate) const SHARED: u32 = 12;
/// How many shared keys are never deleted and never expire, so that it is known what they must hold.
pub(crate) const LASTING: u32 = 4;
pub(crate) const OWN: u32 = 3;
pub(crate) const COUNTERS: u32 = 2;
pub(crate) const FADING: u32 = 2;
/// How many regions a world has at most.
pub(crate) const REGIONS_MAX: u8 = 5;
/// How many values one client can write.
const VALUES: u64 = 1_000_000;

/// The first slot of each block.
const BLOCKS: [u16; 2] = [4_096, 12_288];

/// All keys with their names.
static KEYS: LazyLock<BTreeMap<Key, &'static [u8]>> = LazyLock::new(|| {
    let kind = |kind, count| (0..count).map(move |number| Key { kind, number });
    let own = (0..REGIONS_MAX).flat_map(|place| kind(Kind::Own(RegionIndex(place)), OWN));
    let keys =
        kind(Kind::Shared, SHARED).chain(own).chain(kind(Kind::Counter, COUNTERS)).chain(kind(Kind::Expiring, FADING));
    let keys: Vec<Key> = keys.collect();
    let mut wanted: BTreeMap<Slot, Key> =
        keys.iter().enumerate().filter_map(|(index, key)| Some((slot(index, keys.len())?, *key))).collect();
    let mut named = BTreeMap::new();
    let letters = || b'a'..=b'z';
    let tags = letters().flat_map(|a| letters().flat_map(move |b| letters().map(move |c| [a, b, c])));
    for tag in tags.flat_map(|[a, b, c]| letters().map(move |d| [a, b, c, d])) {
        if let Some(key) = wanted.remove(&Slot::of(&tag)) {
            // The names are leaked once, for all worlds of the process.
            named.insert(key, &*format!("{key}{{{}}}", tag.escape_ascii()).into_bytes().leak());
        }
        if wanted.is_empty() {
            break;
        }
    }
    named
});

/// Returns the slot of a key by its index. Consecutive keys are as far apart as possible: in different blocks, and then
/// in different halves of a block, which may belong to different shards.
fn slot(index: usize, count: usize) -> Option<Slot> {
    let (block, place) = (BLOCKS[index % BLOCKS.len()], index / BLOCKS.len());
    let half = count.div_ceil(2 * BLOCKS.len());
    Slot::new(block + (place % 2 * half + place / 2) as u16)
}

/// Returns all keys with their names.
pub(crate) fn keys() -> impl Iterator<Item = (Key, &'static [u8])> {
    KEYS.iter().map(|(key, name)| (*key, *name))
}

/// Returns the name of a key.
pub(crate) fn name_of(key: Key) -> &'static [u8] {
    KEYS.get(&key).copied().expect("clients use only keys of the table")
}

/// Returns the key with this name.
pub(crate) fn key_of(name: &[u8]) -> Key {
    let found = KEYS.iter().find(|(_, other)| **other == name);
    found.map(|(key, _)| *key).expect("clients write only keys of the table")
}

/// Returns the number that stands for a value.
pub(crate) fn number_of(value: ValueId) -> u64 {
    (u64::from(value.client.0) + 1) * VALUES + u64::from(value.number)
}

/// Returns the value that a number stands for, if any.
pub(crate) fn value_of(number: u64) -> Option<ValueId> {
    let client = (number / VALUES).checked_sub(1)?;
    Some(ValueId { client: ClientId(u16::try_from(client).ok()?), number: (number % VALUES) as u32 })
}

/// Returns what a client reads from a number.
pub(crate) fn found(number: u64) -> Found {
    value_of(number).map_or(Found::Number(number), Found::Value)
}
