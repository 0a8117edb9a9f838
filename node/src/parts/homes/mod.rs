//! What the threads of a node share about [homes](node_cluster::homes): the table, and the lines to other regions.

mod behind;
pub(crate) mod line;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use arc_swap::{ArcSwapOption, Guard};
use clock::Time;
use geo_link::line::Duplex;
use node_cluster::homes::{Charter, Facts, Table, Titles};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::timeout,
};

use self::{behind::Behind, line::Line};
use crate::limits::{LINE_SILENCE_MAX, LINES_WAITING};

/// A line that another region has dialled, and the name of that region.
pub(crate) type Caller = (String, Box<dyn Duplex>);

/// See the module documentation.
pub struct Homes {
    facts: Mutex<Facts>,
    /// `None` if no rule names a home.
    table: ArcSwapOption<Table>,
    /// A table that all turns use, or a later one.
    pub(crate) in_force: ArcSwapOption<Table>,
    /// What this node tells other regions. Each line that it serves has a receiver.
    pub(crate) charter: watch::Sender<Arc<Charter>>,
    /// Notified after each change of the facts.
    pub(crate) changed: Notify,
    ways: Mutex<BTreeMap<String, Way>>,
    pub(crate) behind: Behind,
    callers: mpsc::Sender<Caller>,
    /// The receiving end of `callers`, until the thread that serves them takes it.
    waiting: Mutex<Option<mpsc::Receiver<Caller>>>,
}

/// The way to another region.
#[derive(Clone)]
pub(crate) enum Way {
    Open(Arc<Line>),
    /// Since a moment of monotonic time, for a reason.
    Closed(Duration, String),
}

impl Homes {
    /// Creates the homes of a process that has no rules yet.
    pub(crate) fn new(region: &str, started: Time) -> Self {
        let (callers, waiting) = mpsc::channel(LINES_WAITING);
        Self {
            facts: Mutex::new(Facts { region: region.to_owned(), started, ..Facts::default() }),
            table: ArcSwapOption::empty(),
            in_force: ArcSwapOption::empty(),
            charter: watch::Sender::default(),
            changed: Notify::new(),
            ways: Mutex::default(),
            behind: Behind::default(),
            callers,
            waiting: Mutex::new(Some(waiting)),
        }
    }

    /// Returns the table. A cheap read; do not keep the guard for longer than one turn.
    #[inline]
    pub(crate) fn table(&self) -> Guard<Option<Arc<Table>>> {
        self.table.load()
    }

    /// See [`Table::is_filling`].
    pub fn is_filling(&self) -> bool {
        self.table().as_ref().is_some_and(|table| table.is_filling)
    }

    /// Locks what the table follows from.
    pub(crate) fn facts(&self) -> MutexGuard<'_, Facts> {
        lock(&self.facts)
    }

    /// Changes the facts, and with them the table. Turns that are under way still use the previous one.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Facts)) {
        let mut facts = self.facts();
        change(&mut facts);
        let table = facts.table();
        self.table.store((!table.all().is_empty()).then(|| Arc::new(table)));
        if *self.charter.borrow() != facts.own {
            self.charter.send_replace(facts.own.clone());
        }
        self.changed.notify_one();
    }

    /// Returns the titles that the region has agreed on.
    pub fn titles(&self) -> Titles {
        self.facts().own.titles.clone()
    }

    /// Applies the titles that the region has agreed on.
    pub fn follow(&self, titles: &Titles) {
        if self.facts().own.titles != *titles {
            self.change(|facts| Arc::make_mut(&mut facts.own).titles.clone_from(titles));
        }
    }

    /// Waits a while until other regions have closed their lines to this node, as they do when it is about to stop.
    pub async fn until_left(&self) {
        _ = timeout(LINE_SILENCE_MAX, self.charter.closed()).await;
    }

    /// Returns the way to a region, if this node dials it.
    pub(crate) fn way_to(&self, region: &str) -> Option<Way> {
        lock(&self.ways).get(region).cloned()
    }

    /// Sets the way to a region.
    pub(crate) fn set_way(&self, region: &str, way: Option<Way>) {
        match way {
            Some(way) => lock(&self.ways).insert(region.to_owned(), way),
            None => lock(&self.ways).remove(region),
        };
    }

    /// Queues a line of another region. If too many wait, it is closed and dialled again.
    pub(crate) fn let_in(&self, caller: Caller) {
        _ = self.callers.try_send(caller);
    }

    /// Returns the lines of other regions. Only the first call returns them.
    pub(crate) fn take_callers(&self) -> Option<mpsc::Receiver<Caller>> {
        lock(&self.waiting).take()
    }
}

impl fmt::Debug for Homes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Homes").field("table", &self.table).finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
