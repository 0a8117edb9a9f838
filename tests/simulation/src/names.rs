//! Where the keys of a world are stored.
//!
//! The number of a key stands for a hash tag. The slots of all tags are neighbours, in two blocks that lie in different
//! stripes of a node. So a shard owns a few runs of slots, as in a real cluster.

use std::sync::LazyLock;

use node_protocol::{database::Database, slot::Slot};
use scenario::history::Key;

/// How many slots have keys.
pub(crate) const SLOTS: u32 = 12;
/// How many regions a world has at most.
pub(crate) const REGIONS_MAX: u8 = 5;

/// The first slot of each block.
const BLOCKS: [u16; 2] = [4_096, 12_288];

/// The hash tag of each number.
static TAGS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let tag = |number| (0_u32..).map(|tag| tag.to_string()).find(|tag| Slot::of(tag.as_bytes()) == slot(number));
    (0..SLOTS).filter_map(tag).collect()
});

/// Returns the slot of a number. Consecutive numbers are as far apart as possible: in different blocks, and then in
/// different halves of a block, which may belong to different shards.
pub(crate) fn slot(number: u32) -> Slot {
    let (block, place) = (BLOCKS[number as usize % BLOCKS.len()], number / BLOCKS.len() as u32);
    let half = SLOTS.div_ceil(2 * BLOCKS.len() as u32);
    Slot::new(block + (place % 2 * half + place / 2) as u16).expect("the blocks end far below the last slot")
}

/// Returns the hash tag of a number.
pub(crate) fn tag(number: u32) -> &'static str {
    &TAGS[number as usize]
}

/// Returns the database of a key.
pub(crate) fn database(key: Key) -> Database {
    Database::new(key.database.into()).expect("the load uses few databases")
}

/// Returns the name of a key in a store.
pub(crate) fn stored(key: Key) -> Vec<u8> {
    database(key).stored(key.name(tag(key.number)).as_bytes())
}
