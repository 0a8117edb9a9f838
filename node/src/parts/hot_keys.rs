//! Hot keys: the keys with the most requests to this node, whether it owns them or its proxy forwards them.
//!
//! Each worker counts a random sample of its requests in a HeavyKeeper sketch of fixed size. Once a second,
//! housekeeping adds the sketches up and begins new ones.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use arc_swap::ArcSwap;
use heavykeeper::TopK;
use node_protocol::slot::Slot;

use crate::limits::{HOT_KEY_BYTES_MAX, HOT_KEYS};

/// One in this many requests is counted. A key with 5,000 requests per second is then measured within 11 %.
pub(crate) const SAMPLE: u32 = 64;

/// The size of a sketch, 32 KiB, and the base of the odds with which a key displaces another.
const WIDTH: usize = 1_024;
const DEPTH: usize = 2;
const DECAY: f64 = 0.9;

type Sketch = Option<TopK<Vec<u8>>>;

/// The hot keys of a node. See the module documentation.
pub struct HotKeys {
    /// By worker. An idle worker has none.
    sketches: Box<[Mutex<Sketch>]>,
    top: ArcSwap<Vec<HotKey>>,
}

/// One of the keys with the most requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HotKey {
    /// As it is stored.
    pub(crate) key: Vec<u8>,
    pub per_second: u32,
    /// Whether it has reached the threshold, and has not fallen below half of it since.
    pub is_hot: bool,
}

impl fmt::Debug for HotKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HotKeys").finish_non_exhaustive()
    }
}

impl HotKeys {
    pub(crate) fn new(workers: usize) -> Self {
        Self { sketches: (0..workers).map(|_| Mutex::default()).collect(), top: ArcSwap::default() }
    }

    /// Counts the keys of a sampled request. Returns how many requests to skip: a random number, so that no pattern of
    /// requests hides a key.
    #[cold]
    pub(crate) fn count<'k>(&self, worker: usize, keys: impl Iterator<Item = &'k [u8]>) -> u32 {
        let mut sketch = lock(&self.sketches[worker]);
        for key in keys.filter(|key| key.len() <= HOT_KEY_BYTES_MAX) {
            sketch.get_or_insert_with(|| TopK::with_seed(HOT_KEYS, WIDTH, DEPTH, DECAY, rand::random())).add(key, 1);
        }
        rand::random_range(0..2 * SAMPLE - 1)
    }

    /// Publishes what was counted in the time that has `elapsed` since the last call.
    pub fn publish(&self, elapsed: Duration, threshold: u32) {
        let (mut counts, before) = (BTreeMap::<Vec<u8>, u64>::new(), self.top());
        for counted in self.sketches.iter().filter_map(|sketch| lock(sketch).take()).flat_map(|sketch| sketch.list()) {
            *counts.entry(counted.item).or_default() += counted.count;
        }
        let mut counts: Vec<_> = counts.into_iter().collect();
        counts.sort_by_key(|(_, count)| Reverse(*count));
        let top = counts.into_iter().take(HOT_KEYS).map(|(key, count)| {
            let per_second = (count as f64 * f64::from(SAMPLE) / elapsed.as_secs_f64()) as u32;
            let was_hot = before.iter().any(|former| former.is_hot && former.key == key);
            let is_hot = per_second >= if was_hot { threshold / 2 } else { threshold };
            if is_hot && !was_hot {
                tracing::warn!(slot = Slot::of(&key).number(), per_second, "a key is hot; HOTKEYS GET names it");
            }
            HotKey { key, per_second, is_hot }
        });
        self.top.store(Arc::new(top.collect()));
    }

    /// Returns the keys of the last second, the hottest first.
    pub fn top(&self) -> Arc<Vec<HotKey>> {
        self.top.load_full()
    }

    /// Forgets all counts.
    pub(crate) fn reset(&self) {
        self.sketches.iter().for_each(|sketch| *lock(sketch) = None);
        self.top.store(Arc::default());
    }
}

fn lock(sketch: &Mutex<Sketch>) -> MutexGuard<'_, Sketch> {
    sketch.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::HotKeys;

    #[test]
    fn key_is_hot_from_the_threshold_over_all_workers_until_half_of_it() {
        let hot = HotKeys::new(2);
        for (samples, per_second, is_hot) in
            [(100, 3_200, false), (200, 6_400, true), (100, 3_200, true), (50, 1_600, false)]
        {
            (0..samples).for_each(|number| _ = hot.count(number % 2, [&b"hot"[..]].into_iter()));
            (0..500_u32).for_each(|number| _ = hot.count(0, [&number.to_le_bytes()[..]].into_iter()));
            hot.publish(Duration::from_secs(2), 5_000);
            assert_eq!(hot.top()[0], super::HotKey { key: b"hot".to_vec(), per_second, is_hot });
        }
    }
}
