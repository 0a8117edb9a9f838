//! Finds the longest of several prefixes that a key begins with.
//!
//! Every write asks, and most keys have none of the prefixes. So tables of the first byte, and of hashes of a few
//! more, answer before any search.

use std::collections::{BTreeMap, HashSet};

use foldhash::fast::FixedState;
use node_protocol::database::Database;

/// Values by prefix. A prefix concerns one database, or all.
#[derive(Clone, Debug)]
pub struct PrefixMap<T> {
    /// The prefixes for all databases, in order.
    common: Vec<Entry<T>>,
    /// Those for each database, as keys are stored there.
    own: BTreeMap<Database, Vec<Entry<T>>>,
    /// For each byte, whether a stored key that begins with it can have one of the prefixes.
    firsts: [bool; 256],
    /// For each hash of a key's head, whether the key can have one of the prefixes. The head is the last eight of as
    /// many bytes of the stored key as the shortest prefix has: those differ most, as in `tenant:17:lock:`.
    heads: Vec<bool>,
    head_start: u32,
    shortest: usize,
    /// Turns eight bytes into the hash of the head that they begin with. No two heads have the same.
    factor: u64,
    /// The full hashes. They rule out the few keys that share a place by chance.
    exact_heads: HashSet<u64, FixedState>,
}

type Entry<T> = (Box<[u8]>, T);

/// With this many places for each head, few other keys share one.
const PLACES_PER_HEAD: usize = 64;

/// An odd number that spreads the bits of a word.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

impl<T> PrefixMap<T> {
    /// Creates a map of prefixes, each with its database unless it concerns all.
    pub fn with_databases<P: AsRef<[u8]>>(entries: impl IntoIterator<Item = (Option<Database>, P, T)>) -> Self {
        let mut map = Self::default();
        for (database, prefix, value) in entries {
            let entries = database.map_or(&mut map.common, |database| map.own.entry(database).or_default());
            entries.push((database.unwrap_or_default().stored(prefix.as_ref()).into(), value));
        }
        map.own.values_mut().chain([&mut map.common]).for_each(|all| all.sort_by(|one, other| one.0.cmp(&other.0)));
        let common = map.common.iter().flat_map(|(prefix, _)| Database::all().map(|database| database.stored(prefix)));
        let stored: Vec<_> = common.chain(map.own.values().flatten().map(|(prefix, _)| prefix.to_vec())).collect();
        map.shortest = stored.iter().map(Vec::len).min().unwrap_or(0);
        map.head_start = map.shortest.saturating_sub(8).try_into().unwrap_or(u32::MAX);
        map.factor = GOLDEN_RATIO.unbounded_shl(8 * (8 - map.shortest.min(8) as u32));
        map.exact_heads = stored.iter().map(|prefix| map.hash_of(prefix)).collect();
        map.heads = vec![false; map.exact_heads.len() * PLACES_PER_HEAD];
        for prefix in &stored {
            let place = map.place_of(map.hash_of(prefix));
            map.heads[place] = true;
            let firsts = prefix.first().map_or(0..=u8::MAX, |byte| *byte..=*byte);
            firsts.for_each(|byte| map.firsts[usize::from(byte)] = true);
        }
        map
    }

    /// Returns `false` for nearly all stored keys without a value, at almost no cost.
    #[inline(always)]
    pub fn may_have(&self, key: &[u8]) -> bool {
        if matches!(key, [first, ..] if !self.firsts[usize::from(*first)]) {
            return false;
        }
        let start = self.head_start as usize;
        let Some(Ok(word)) = key.get(start..start + 8).map(<[u8; 8]>::try_from) else {
            return key.len() >= self.shortest;
        };
        self.heads.get(self.place_of(u64::from_le_bytes(word).wrapping_mul(self.factor))) == Some(&true)
    }

    #[inline(always)]
    fn place_of(&self, hash: u64) -> usize {
        ((u128::from(hash) * self.heads.len() as u128) >> 64) as usize
    }

    fn hash_of(&self, key: &[u8]) -> u64 {
        let head = key.iter().skip(self.head_start as usize).take(8);
        head.rev().fold(0_u64, |word, byte| word << 8 | u64::from(*byte)).wrapping_mul(self.factor)
    }

    /// Returns the value for a key as it is stored: that of its longest prefix for its database, or else for all.
    #[inline(always)]
    pub fn of_key(&self, key: &[u8]) -> Option<&T> {
        if self.is_empty() { None } else { self.search(key) }
    }

    #[inline(never)]
    fn search(&self, key: &[u8]) -> Option<&T> {
        (self.may_have(key) && self.exact_heads.contains(&self.hash_of(key))).then_some(())?;
        let (database, name) = Database::split(key);
        self.own.get(&database).and_then(|own| longest(own, key)).or_else(|| longest(&self.common, name))
    }

    /// Returns whether there is no prefix.
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// Returns the prefixes, as keys are stored, and their values.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &T)> {
        self.common.iter().chain(self.own.values().flatten()).map(|(prefix, value)| (&**prefix, value))
    }
}

fn longest<'e, T>(entries: &'e [Entry<T>], mut key: &[u8]) -> Option<&'e T> {
    loop {
        let after = entries.partition_point(|(prefix, _)| **prefix <= *key);
        let (prefix, value) = &entries[after.checked_sub(1)?];
        let common = prefix.iter().zip(key).take_while(|(one, other)| one == other).count();
        if common == prefix.len() {
            return Some(value);
        }
        // A longer prefix of the key would lie between this entry and the key.
        key = &key[..common];
    }
}

impl<T> Default for PrefixMap<T> {
    fn default() -> Self {
        Self {
            common: Vec::new(),
            own: BTreeMap::new(),
            firsts: [false; 256],
            heads: Vec::new(),
            head_start: 0,
            shortest: 0,
            factor: 0,
            exact_heads: HashSet::default(),
        }
    }
}

impl<P: AsRef<[u8]>, T> FromIterator<(P, T)> for PrefixMap<T> {
    fn from_iter<I: IntoIterator<Item = (P, T)>>(entries: I) -> Self {
        Self::with_databases(entries.into_iter().map(|(prefix, value)| (None, prefix, value)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prop_assert_eq, proptest};

    use super::{Database, PrefixMap};

    proptest! {
        #[test]
        fn finds_the_longest_prefix_for_the_database_or_else_for_all(
            start in vec(0..2_u8, 0..16),
            prefixes in vec((option::of(0..3_i64), vec(0..3_u8, 0..4)), 0..12),
            (number, key) in (0..3_i64, vec(0..3_u8, 0..6)),
        ) {
            let entry = |(of, prefix): &(Option<i64>, Vec<u8>)| {
                (of.and_then(Database::new), [&start[..], prefix].concat(), (of.is_some(), prefix.len()))
            };
            let map = PrefixMap::with_databases(prefixes.iter().map(entry));
            let fitting = prefixes.iter().filter(|(of, prefix)| of.is_none_or(|of| of == number) && key.starts_with(prefix));
            let stored = Database::new(number).unwrap().stored(&[&start[..], &key].concat());
            prop_assert_eq!(map.of_key(&stored).copied(), fitting.map(|it| entry(it).2).max());
        }
    }
}
