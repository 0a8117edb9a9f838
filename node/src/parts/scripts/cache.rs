//! The scripts that a node knows by their digest, within a bound for those of SCRIPT LOAD and one for those of EVAL.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use super::Known;
use crate::limits::{LOADED_SCRIPT_BYTES_MAX, PASSING_SCRIPT_BYTES_MAX, SCRIPT_OVERHEAD_BYTES};

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Cache {
    by_digest: HashMap<Box<str>, Arc<Known>>,
    passing: Queue,
    loaded: Queue,
}

/// Scripts, oldest first.
#[derive(Debug, Default)]
struct Queue {
    scripts: VecDeque<Arc<Known>>,
    bytes: usize,
}

impl Cache {
    pub(super) fn get(&self, digest: &str) -> Option<&Arc<Known>> {
        self.by_digest.get(digest)
    }

    /// Returns the number of scripts, and their bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.by_digest.len(), self.passing.bytes + self.loaded.bytes)
    }

    /// Adds a script of EVAL. Returns whether others were dropped.
    pub(super) fn add(&mut self, known: &Arc<Known>) -> bool {
        if self.by_digest.contains_key(known.script.digest()) {
            return false;
        }
        let dropped = self.passing.make_room(PASSING_SCRIPT_BYTES_MAX);
        self.passing.push(known.clone());
        self.replace(&dropped, known)
    }

    /// Counts a script among those of SCRIPT LOAD. Returns whether others were dropped.
    pub(super) fn load(&mut self, known: &Arc<Known>) -> bool {
        let known = &self.get(known.script.digest()).unwrap_or(known).clone();
        if self.by_digest.contains_key(known.script.digest()) && known.is_loaded.load(Relaxed) {
            return false;
        }
        known.is_loaded.store(true, Relaxed);
        let place = self.passing.scripts.iter().rposition(|other| Arc::ptr_eq(other, known));
        place.into_iter().for_each(|place| drop(self.passing.remove(place)));
        let dropped = self.loaded.make_room(LOADED_SCRIPT_BYTES_MAX);
        self.loaded.push(known.clone());
        self.replace(&dropped, known)
    }

    fn replace(&mut self, dropped: &[Arc<Known>], new: &Arc<Known>) -> bool {
        dropped.iter().for_each(|known| drop(self.by_digest.remove(known.script.digest())));
        self.by_digest.insert(new.script.digest().into(), new.clone());
        !dropped.is_empty()
    }
}

impl Queue {
    fn push(&mut self, known: Arc<Known>) {
        self.bytes += bytes_of(&known);
        self.scripts.push_back(known);
    }

    fn remove(&mut self, place: usize) -> Option<Arc<Known>> {
        self.scripts.remove(place).inspect(|known| self.bytes -= bytes_of(known))
    }

    /// Takes out half of a full queue, so that workers seldom have to compile again. A script that was called gets a
    /// second chance.
    fn make_room(&mut self, bytes_max: usize) -> Vec<Arc<Known>> {
        let (kept, mut dropped) = (if self.bytes < bytes_max { bytes_max } else { bytes_max / 2 }, Vec::new());
        while self.bytes > kept
            && let Some(oldest) = self.remove(0)
        {
            if oldest.is_called.swap(false, Relaxed) { self.push(oldest) } else { dropped.push(oldest) }
        }
        dropped
    }
}

fn bytes_of(known: &Known) -> usize {
    known.script.body().len() + SCRIPT_OVERHEAD_BYTES
}
