//! Who uses what: keys, memory, hits, link bytes and conflicts by prefix. All figures are estimates from samples.
//!
//! The prefix of a key ends with its first colon. Only the largest prefixes are named, and only if many keys share
//! them. So the metrics are bounded, and show nothing of a single key. All other keys count for `other`.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use node_protocol::database::Database;
use serde::Serialize;

use crate::limits::{PREFIX_BYTES_MAX, PREFIX_KEYS_MIN, PREFIXES_MAX};

/// The name for the keys without a named prefix. No prefix looks like it.
const OTHER: &str = "other";

/// The figures of one prefix. The first two are present amounts, and the others sums since it was named.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[expect(missing_docs, reason = "the metrics of the same names document them")]
pub struct Figures {
    pub keys: f64,
    pub memory_bytes: f64,
    pub hits: f64,
    pub misses: f64,
    pub link_bytes: f64,
    pub conflicts: f64,
}

/// The figures of the named prefixes.
#[derive(Debug, Default)]
pub struct Usage(Mutex<BTreeMap<String, Figures>>);

/// A count of keys and memory that is under way.
#[derive(Debug, Default)]
pub(crate) struct Tally(BTreeMap<String, Figures>);

impl Usage {
    /// Returns the figures by the name of their prefix.
    pub fn all(&self) -> BTreeMap<String, Figures> {
        self.lock().clone()
    }

    /// Adds to the sums of a key's prefix.
    pub(crate) fn note(&self, key: &[u8], add: impl FnOnce(&mut Figures)) {
        let mut all = self.lock();
        match all.get_mut(prefix_of(key)) {
            Some(figures) => add(figures),
            None => add(all.entry(OTHER.to_owned()).or_default()),
        }
    }

    /// Takes over a complete count, which decides what is named.
    pub(crate) fn publish(&self, Tally(counted): Tally) {
        let sum = |amount: fn(&Figures) -> f64| counted.values().map(amount).sum::<f64>().max(1.0);
        let (keys, bytes) = (sum(|it| it.keys), sum(|it| it.memory_bytes));
        let share = |it: &Figures| f64::max(it.keys / keys, it.memory_bytes / bytes);
        let mut counted: Vec<_> = counted.into_iter().collect();
        counted.sort_by(|one, other| share(&other.1).total_cmp(&share(&one.1)));
        let mut all = self.lock();
        let mut next = BTreeMap::from([(OTHER.to_owned(), all.remove(OTHER).unwrap_or_default())]);
        next.values_mut().for_each(|other| (other.keys, other.memory_bytes) = (0.0, 0.0));
        for (name, found) in counted {
            let is_named = found.keys >= PREFIX_KEYS_MIN && next.len() <= PREFIXES_MAX;
            let sums = Figures { keys: 0.0, memory_bytes: 0.0, ..all.remove(&name).unwrap_or_default() };
            let figures = next.entry(if is_named { name } else { OTHER.to_owned() }).or_insert(sums);
            figures.keys += found.keys;
            figures.memory_bytes += found.memory_bytes;
        }
        *all = next;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Figures>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tally {
    /// Adds keys and bytes to the prefix of a key.
    pub(crate) fn add(&mut self, key: &[u8], keys: f64, bytes: f64) {
        let name = prefix_of(key);
        if !self.0.contains_key(name) {
            if self.0.len() >= 64 * PREFIXES_MAX {
                self.fold_smaller_half();
            }
            self.0.insert(name.to_owned(), Figures::default());
        }
        if let Some(figures) = self.0.get_mut(name) {
            (figures.keys, figures.memory_bytes) = (figures.keys + keys, figures.memory_bytes + bytes);
        }
    }

    /// Makes room, where nearly every key has a prefix of its own.
    fn fold_smaller_half(&mut self) {
        let mut all = Vec::from_iter(std::mem::take(&mut self.0));
        all.sort_by(|one, other| other.1.keys.total_cmp(&one.1.keys));
        let smaller = all.split_off(all.len() / 2);
        self.0.extend(all);
        smaller.iter().for_each(|(_, figures)| self.add(b"", figures.keys, figures.memory_bytes));
    }
}

/// Returns the prefix of a stored key, if it is short and needs no escapes. Django's keys begin with a colon.
fn prefix_of(key: &[u8]) -> &str {
    let name = Database::split(key).1;
    let end = name.iter().take(PREFIX_BYTES_MAX).skip(1).position(|byte| *byte == b':');
    let is_plain = |prefix: &&[u8]| prefix.iter().all(|byte| byte.is_ascii_graphic() && !b"\"\\".contains(byte));
    end.map(|end| &name[..end + 2]).filter(is_plain).and_then(|prefix| str::from_utf8(prefix).ok()).unwrap_or(OTHER)
}

#[cfg(test)]
mod tests {
    use super::{PREFIXES_MAX, Tally, Usage};

    #[test]
    fn only_the_largest_shared_prefixes_are_named_and_nothing_is_left_out() {
        let (usage, mut tally) = (Usage::default(), Tally::default());
        for number in 0..20_000 {
            tally.add(format!("{number}@example.com:cart").as_bytes(), 1.0, 10.0);
            tally.add(format!("tenant{}:{number}", number % 100).as_bytes(), 1.0, 10.0);
            tally.add(b":1:django", 1.0, 10.0);
            tally.add(b"a\"b:quoted", 1.0, 10.0);
        }
        usage.publish(tally);
        let all = usage.all();
        assert_eq!((all.len(), all[":1:"].keys), (PREFIXES_MAX + 1, 20_000.0));
        assert!(all.keys().all(|name| name.starts_with("tenant") || ["other", ":1:"].contains(&name.as_str())));
        assert_eq!(all.values().map(|figures| figures.memory_bytes).sum::<f64>(), 800_000.0);
    }
}
