//! Finds the longest of several prefixes that a key begins with.
//!
//! Every write asks, and most keys have none of the prefixes. So a table of first bytes answers before any search.

use std::collections::BTreeMap;

use node_protocol::database::Database;

/// Values by prefix.
#[derive(Clone, Debug)]
pub struct PrefixMap<T> {
    /// Ordered by prefix.
    entries: Vec<(Box<[u8]>, T)>,
    /// For each byte, whether a key that begins with it can have one of the prefixes.
    first_bytes: [bool; 256],
    /// The prefixes that concern one database, as keys are stored there.
    databases: Vec<(Database, Self)>,
}

impl<T> PrefixMap<T> {
    /// Creates a map of prefixes of which each concerns one database, or all.
    pub fn with_databases<'p>(entries: impl IntoIterator<Item = (Option<Database>, &'p [u8], T)>) -> Self {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (database, prefix, value) in entries {
            groups.entry(database).or_default().push((database.unwrap_or_default().stored(prefix), value));
        }
        let mut map: Self = groups.remove(&None).into_iter().flatten().collect();
        let of_database = |(database, entries): (Option<_>, Vec<_>)| Some((database?, entries.into_iter().collect()));
        map.databases = groups.into_iter().filter_map(of_database).collect();
        map
    }

    /// Returns the value for a key as it is stored: that of its longest prefix for its database, or else for all.
    #[inline]
    pub fn of_key(&self, key: &[u8]) -> Option<&T> {
        let (database, name) = Database::split(key);
        let own = self.databases.iter().find(|(of, _)| *of == database);
        own.and_then(|(_, own)| own.longest(key)).or_else(|| self.longest(name))
    }

    /// Returns the value of the longest prefix of `key`.
    #[inline]
    pub fn longest(&self, key: &[u8]) -> Option<&T> {
        if key.first().is_some_and(|first| !self.first_bytes[usize::from(*first)]) {
            return None;
        }
        self.search(key)
    }

    fn search(&self, mut key: &[u8]) -> Option<&T> {
        loop {
            let after = self.entries.partition_point(|(prefix, _)| **prefix <= *key);
            let (prefix, value) = &self.entries[after.checked_sub(1)?];
            let common = prefix.iter().zip(key).take_while(|(one, other)| one == other).count();
            if common == prefix.len() {
                return Some(value);
            }
            // A longer prefix of the key would lie between this entry and the key.
            key = &key[..common];
        }
    }

    /// Returns whether there is no prefix.
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.databases.is_empty()
    }

    /// Returns the prefixes, as keys are stored, and their values.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &T)> {
        let all = self.entries.iter().chain(self.databases.iter().flat_map(|(_, own)| &own.entries));
        all.map(|(prefix, value)| (&**prefix, value))
    }
}

impl<T> Default for PrefixMap<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), first_bytes: [false; 256], databases: Vec::new() }
    }
}

impl<P: AsRef<[u8]>, T> FromIterator<(P, T)> for PrefixMap<T> {
    fn from_iter<I: IntoIterator<Item = (P, T)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (prefix, value) in entries {
            match prefix.as_ref().first() {
                Some(first) => map.first_bytes[usize::from(*first)] = true,
                None => map.first_bytes.fill(true),
            }
            map.entries.push((prefix.as_ref().into(), value));
        }
        map.entries.sort_by(|(one, _), (other, _)| one.cmp(other));
        map
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prop_assert_eq, proptest};

    use super::{Database, PrefixMap};

    #[test]
    fn prefix_for_the_database_of_a_key_comes_first() {
        let [first, third] = [0, 3].map(|number| Database::new(number).unwrap());
        let entries = [(None, "lock:", 1), (Some(third), "", 2), (Some(first), "job", 3)];
        let map = PrefixMap::with_databases(entries.map(|(of, prefix, value)| (of, prefix.as_bytes(), value)));
        let found = |database, key: &str| map.of_key(&Database::new(database).unwrap().stored(key.as_bytes())).copied();
        assert_eq!([0, 1, 3].map(|database| found(database, "lock:a")), [Some(1), Some(1), Some(2)]);
        assert_eq!([0, 1, 3].map(|database| found(database, "jobs")), [Some(3), None, Some(2)]);
    }

    proptest! {
        #[test]
        fn finds_the_longest_prefix(prefixes in vec(vec(0..3_u8, 0..4), 0..12), key in vec(0..3_u8, 0..6)) {
            let map: PrefixMap<usize> = prefixes.iter().map(|prefix| (prefix, prefix.len())).collect();
            let longest = prefixes.iter().filter(|prefix| key.starts_with(prefix)).map(Vec::len).max();
            prop_assert_eq!(map.longest(&key).copied(), longest);
        }
    }
}
