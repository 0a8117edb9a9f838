//! Which tables of a stripe have expired values, and where the sweep for them continues.

use crate::memory::Bucket;

/// The time at which a table is due if nothing in it expires.
const NEVER: u64 = u64::MAX;

/// When the tables are due, and the position at which the sweep continues.
#[derive(Debug)]
pub(crate) struct Sweep {
    /// For each table: no entry expires before this, in milliseconds since the Unix epoch. In the tables themselves, each
    /// look would wait for memory, and a round of an idle node would take milliseconds.
    tables_due_ms: Box<[u64]>,
    table: usize,
    /// Where in that table, if the walk over it has begun.
    bucket: Option<Bucket>,
    /// The earliest expiry among the values that the walk has passed.
    due_ms: u64,
    /// When the previous round over all slots began, and when this one did, in milliseconds since the Unix epoch.
    rounds_ms: [u64; 2],
}

impl Sweep {
    pub(crate) fn new(tables: usize) -> Self {
        Self { tables_due_ms: vec![NEVER; tables].into(), table: 0, bucket: None, due_ms: NEVER, rounds_ms: [0; 2] }
    }

    /// Notes that something in a table expires at this time.
    #[inline]
    pub(crate) fn note_due(&mut self, table: usize, due_ms: u64) {
        self.tables_due_ms[table] = self.tables_due_ms[table].min(due_ms);
    }

    pub(crate) fn note_empty(&mut self, table: usize) {
        self.tables_due_ms[table] = NEVER;
    }

    /// Returns whether nothing expires in any table.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_paused() && self.tables_due_ms.iter().all(|due| *due == NEVER)
    }

    /// Returns whether the walk over a table has begun, and not ended.
    pub(crate) const fn is_paused(&self) -> bool {
        self.bucket.is_some()
    }

    /// Returns when the previous round began. It has met all that had expired by then.
    pub(crate) const fn previous_round_ms(&self) -> u64 {
        self.rounds_ms[0]
    }

    /// Returns the present table, and where its walk continues, if it is due.
    pub(crate) fn begin_walk(&mut self, now_ms: u64) -> Option<(usize, Option<Bucket>)> {
        let is_due = !self.is_paused() && self.tables_due_ms[self.table] < now_ms;
        if is_due {
            // A write during a pause of the walk lowers this time again.
            self.note_empty(self.table);
        }
        (is_due || self.is_paused()).then_some((self.table, self.bucket))
    }

    /// Notes that the walk has paused at a bucket, or else has ended. What it has left expires at `due_ms` or later.
    pub(crate) fn end_walk(&mut self, until: Option<Bucket>, due_ms: u64) {
        (self.bucket, self.due_ms) = (until, self.due_ms.min(due_ms));
        if until.is_none() {
            self.note_due(self.table, self.due_ms);
            self.due_ms = NEVER;
        }
    }

    /// Goes to the next table, unless a walk has paused.
    pub(crate) fn advance(&mut self, now_ms: u64) {
        self.table += usize::from(!self.is_paused());
        if self.table == self.tables_due_ms.len() {
            (self.table, self.rounds_ms) = (0, [self.rounds_ms[1], now_ms]);
        }
    }
}
