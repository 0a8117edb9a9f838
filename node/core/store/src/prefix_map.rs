//! Finds the longest of several prefixes that a key begins with.
//!
//! Every write asks, and most keys have none of the prefixes. So a table of first bytes answers before any search.

/// Values by prefix.
#[derive(Clone, Debug)]
pub struct PrefixMap<T> {
    /// Ordered by prefix.
    entries: Vec<(Box<[u8]>, T)>,
    /// For each byte, whether a key that begins with it can have one of the prefixes.
    first_bytes: [bool; 256],
}

impl<T> PrefixMap<T> {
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
        self.entries.is_empty()
    }

    /// Returns the prefixes and their values, ordered by prefix.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &T)> {
        self.entries.iter().map(|(prefix, value)| (&**prefix, value))
    }
}

impl<T> Default for PrefixMap<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), first_bytes: [false; 256] }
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

    use super::PrefixMap;

    proptest! {
        #[test]
        fn finds_the_longest_prefix(prefixes in vec(vec(0..3_u8, 0..4), 0..12), key in vec(0..3_u8, 0..6)) {
            let map: PrefixMap<usize> = prefixes.iter().map(|prefix| (prefix, prefix.len())).collect();
            let longest = prefixes.iter().filter(|prefix| key.starts_with(prefix)).map(Vec::len).max();
            prop_assert_eq!(map.longest(&key).copied(), longest);
        }
    }
}
