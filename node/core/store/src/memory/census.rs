//! The census: how much data a stripe and each of its slots hold, updated as entries come and go, and event counters.

use node_protocol::database::Database;

/// The number of events in one stripe since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct Counters {
    /// Reads that found a value.
    pub hits: u64,
    /// Reads that did not find a value.
    pub misses: u64,
    /// Local writes, including deletes.
    pub writes: u64,
    /// Values that a delete, a flush or an invalidation ended, from any region.
    pub deleted: u64,
    /// Values that expired.
    pub expired: u64,
    /// Values dropped for memory.
    pub evicted: u64,
    /// Stamps forgotten before the frontier had passed them.
    pub forgotten_early: u64,
    /// Values that were news here and were refused at a floor.
    pub refused_news: u64,
    /// Values and fills that were dropped because another node may have forgotten their delete.
    pub dropped_in_doubt: u64,
    /// Records that were concurrent with the record held of their key.
    pub conflicts: u64,

    /// Fill tokens that were handed out.
    pub fill_tokens: u64,
    /// Fills of clients that were kept.
    pub fills: u64,
    /// Fills of clients that were not kept.
    pub fills_refused: u64,
    /// Fields of hashes that expired.
    pub expired_fields: u64,
}

impl Counters {
    /// Adds the counters of another stripe.
    pub fn add(&mut self, other: &Self) {
        self.hits += other.hits;
        self.misses += other.misses;
        self.deleted += other.deleted;
        self.expired += other.expired;
        self.evicted += other.evicted;
        self.forgotten_early += other.forgotten_early;
        self.refused_news += other.refused_news;
        self.dropped_in_doubt += other.dropped_in_doubt;
        self.conflicts += other.conflicts;
        self.writes += other.writes;
        self.fill_tokens += other.fill_tokens;
        self.fills += other.fills;
        self.fills_refused += other.fills_refused;
        self.expired_fields += other.expired_fields;
    }

    /// Returns the events since `base`; zero if `base` is later.
    #[must_use]
    pub const fn since(&self, base: &Self) -> Self {
        Self {
            hits: self.hits.saturating_sub(base.hits),
            misses: self.misses.saturating_sub(base.misses),
            deleted: self.deleted.saturating_sub(base.deleted),
            expired: self.expired.saturating_sub(base.expired),
            expired_fields: self.expired_fields.saturating_sub(base.expired_fields),
            evicted: self.evicted.saturating_sub(base.evicted),
            forgotten_early: self.forgotten_early.saturating_sub(base.forgotten_early),
            refused_news: self.refused_news.saturating_sub(base.refused_news),
            dropped_in_doubt: self.dropped_in_doubt.saturating_sub(base.dropped_in_doubt),
            conflicts: self.conflicts.saturating_sub(base.conflicts),
            writes: self.writes.saturating_sub(base.writes),
            fill_tokens: self.fill_tokens.saturating_sub(base.fill_tokens),
            fills: self.fills.saturating_sub(base.fills),
            fills_refused: self.fills_refused.saturating_sub(base.fills_refused),
        }
    }
}

/// The amount of data in a stripe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// Values, including expired ones that were not swept yet.
    pub values: usize,
    /// Values with an expiry.
    pub volatile: usize,
    /// Values that are fills.
    pub fills: usize,
    /// Tombstones and markers.
    pub tombstones: usize,
    /// Values by length: at index `n` those of less than 2^n bytes that no lower index has.
    pub sizes: [usize; 32],
    /// The part of the values that is in each database after the first.
    others: [Share; Database::COUNT - 1],
}

/// The values of one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// Values, including expired ones that were not swept yet.
    pub values: usize,
    /// Values with an expiry.
    pub volatile: usize,
}

impl Census {
    /// Returns how many of the values are in this database.
    pub fn of(&self, database: Database) -> Share {
        if let Some(other) = database.number().checked_sub(1) {
            return self.others[other];
        }
        let sum = |of: fn(&Share) -> usize| self.others.iter().map(of).sum::<usize>();
        Share { values: self.values - sum(|share| share.values), volatile: self.volatile - sum(|share| share.volatile) }
    }

    /// Returns the census without some values of each database.
    pub(crate) fn without(mut self, ended: &[Share; Database::COUNT]) -> Self {
        for (number, ended) in ended.iter().enumerate() {
            self.values -= ended.values;
            self.volatile -= ended.volatile;
            if let Some(share) = number.checked_sub(1).map(|other| &mut self.others[other]) {
                share.values -= ended.values;
                share.volatile -= ended.volatile;
            }
        }
        self
    }

    /// Notes that the length of a value has changed.
    pub(crate) fn resize(&mut self, before: usize, after: usize) {
        *self.of_size(before) -= 1;
        *self.of_size(after) += 1;
    }

    pub(crate) fn of_size(&mut self, length: usize) -> &mut usize {
        &mut self.sizes[(usize::BITS - length.leading_zeros()).min(31) as usize]
    }

    /// Changes the share of the database that a stored key is in, if it is not the first.
    #[inline]
    pub(crate) fn share(&mut self, key: &[u8], change: impl FnOnce(&mut Share, Database)) {
        if let (database, _) = Database::split(key)
            && !database.is_first()
        {
            change(&mut self.others[database.number() - 1], database);
        }
    }

    /// Adds the census of another stripe.
    pub fn add(&mut self, other: &Self) {
        self.values += other.values;
        self.volatile += other.volatile;
        self.sizes.iter_mut().zip(other.sizes).for_each(|(values, more)| *values += more);
        self.fills += other.fills;
        self.tombstones += other.tombstones;
        for (share, other) in self.others.iter_mut().zip(&other.others) {
            share.values += other.values;
            share.volatile += other.volatile;
        }
    }
}
