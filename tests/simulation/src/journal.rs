//! What the clients and the observers of a world share: the time, and the history.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use clock::Origin;
use scenario::{
    History,
    history::{Key, RegionIndex},
    load::Load,
};

use crate::{names::stored, watch::Watch};

/// The shared state of a world's load.
#[derive(Debug)]
pub(crate) struct Journal {
    pub(crate) load: Load,
    pub(crate) now: Cell<Duration>,
    pub(crate) is_over: Cell<bool>,
    pub(crate) history: RefCell<History>,
    /// The first key of each set of accounts or pieces, and the stored names of the whole set.
    pub(crate) sets: Vec<(Key, Vec<Vec<u8>>)>,
    /// The keys that may hold collections, by their stored names.
    pub(crate) collections: RefCell<BTreeMap<Vec<u8>, Key>>,
    pub(crate) watch: Option<Watch>,
    /// The incarnations that ended with writes that a successor did not have.
    pub(crate) cut_short: RefCell<BTreeSet<Origin>>,
    /// Whether no region waits for the replicas of another. Few worlds are long enough to end that wait by themselves.
    pub(crate) skips_replicas: bool,
    /// Whether clients also use keys with a home.
    pub(crate) has_homes: bool,
}

impl Journal {
    /// Creates the journal of a load in this many regions.
    pub(crate) fn new(load: Load, regions: u8, watch: Option<Watch>) -> Self {
        let homes = (0..regions).map(|home| Some(RegionIndex(home))).chain((load.mix.exchange > 0).then_some(None));
        let firsts = homes.map(|home| load.accounts(home)).chain(load.pieces());
        let sets = firsts.map(|first| (first, first.set().into_iter().map(stored).collect())).collect();
        Self {
            load,
            now: Cell::default(),
            is_over: Cell::new(false),
            history: RefCell::default(),
            sets,
            collections: RefCell::default(),
            watch,
            cut_short: RefCell::default(),
            skips_replicas: false,
            has_homes: false,
        }
    }
}
