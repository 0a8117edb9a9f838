//! Which code an interpreter has compiled, and where it is in the table that keeps it.

use std::{collections::HashMap, hash::Hash};

use foldhash::fast::RandomState;

use crate::limits::{COMPILED_BYTES_MAX, COMPILED_MAX};

/// What was compiled, by its id, with a value for each.
pub(crate) struct Compiled<K, V> {
    entries: HashMap<K, V, RandomState>,
    /// The number of insertions since the table was empty.
    count: usize,
    /// The length of their texts.
    bytes: usize,
}

impl<K: Hash + Eq, V: Copy> Compiled<K, V> {
    pub(crate) fn new() -> Self {
        Self { entries: HashMap::default(), count: 0, bytes: 0 }
    }

    #[inline]
    pub(crate) fn get(&self, id: &K) -> Option<V> {
        self.entries.get(id).copied()
    }

    /// Returns whether everything has to be dropped before more is compiled.
    pub(crate) fn is_full(&self) -> bool {
        self.count >= COMPILED_MAX || self.bytes >= COMPILED_BYTES_MAX
    }

    /// Returns the position in the table for the code that is inserted next.
    pub(crate) fn next_position(&self) -> i32 {
        self.count as i32 + 1
    }

    pub(crate) fn insert(&mut self, id: K, bytes: usize, value: V) {
        (self.count, self.bytes) = (self.count + 1, self.bytes + bytes);
        self.entries.insert(id, value);
    }

    /// Removes the entries whose ids meet a condition, and returns their values.
    pub(crate) fn extract(&mut self, condition: impl Fn(&K) -> bool) -> Vec<V> {
        self.entries.extract_if(|id, _| condition(id)).map(|(_, value)| value).collect()
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        (self.count, self.bytes) = (0, 0);
    }
}
