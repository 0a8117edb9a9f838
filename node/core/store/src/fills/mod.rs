//! Fills: values that readers store after a miss.
//!
//! Last-writer-wins cannot keep a cache of a database fresh. A reader misses and reads a row; the row changes and the
//! key is deleted everywhere; then the reader stores the old row, with the newest stamp. So a fill is not a record. It
//! is a second entry beside the record of its key, takes no part in [`merge`](crate::merge), and is served only
//! while that record has no value. Whatever arrives for the key drops the fill and voids its [tokens], even a record
//! that loses the merge.
//!
//! # The hold
//! A reader that misses just after the delete may still read the old row from a replica of the database. So a fill
//! whose miss lies within the *hold* after the key's latest stamp expires when that hold ends. If the record was
//! forgotten, the floor stands in for its stamp. Hence holds need no table, and are the same after a failover, a moved
//! slot or a flush. To keep the floor from holding unrelated keys, tombstones stay until their hold is over.
//!
//! # Within the region
//! A fill has a stamp only so that feeds can tell whether a replica has it. The stamp never raises a floor, and a
//! dropped fill leaves no marker, so fills cost other regions nothing, however long a cut lasts.
//!
//! A replica drops its fills itself, as records arrive. It may miss a fill that was evicted or has expired before it
//! was sent, and keep the one before. So a slot remembers the latest fill that it dropped, a replica behind that time
//! gets the slot whole, and a slot that arrives whole loses the fills that it had.

pub(super) mod tokens;

use std::time::Duration;

use clock::Time;

use self::tokens::Tokens;

/// What a stripe keeps for fills, except their entries.
#[derive(Debug, Default)]
pub(super) struct Fills {
    /// Stamps up to this time begin no hold any more. `None` until the stripe has anything to do with fills; till then
    /// they cost a write one comparison.
    holds_over: Option<Time>,
    pub(super) tokens: Tokens,
}

impl Fills {
    #[inline]
    pub(super) const fn are_used(&self) -> bool {
        self.holds_over.is_some()
    }

    /// Returns whether a stamp of this time begins no hold any more.
    #[inline]
    pub(super) fn is_hold_over(&self, time: Time) -> bool {
        self.holds_over.is_none_or(|over| time <= over)
    }

    /// Lets the holds and the tokens end that are over. `memory` is how long a stamp can matter to a fill.
    pub(super) fn tend(&mut self, now: Time, memory: Duration) {
        self.holds_over = Some(now.before(memory));
        self.tokens.sweep(now);
    }

    pub(super) fn begin_use(&mut self) {
        self.holds_over.get_or_insert(Time::ZERO);
    }
}
