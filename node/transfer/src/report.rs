//! What a transfer has copied and what it has not, and how that is shown.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io::{self, Write as _},
    process::ExitCode,
    rc::Rc,
    time::Instant,
};

use operator::terminal::grouped;
use rdb::{Dialect, Value};

use super::{
    backlog::Key,
    limits::{MISSED_KEYS_MAX, PROGRESS_EVERY},
};

/// What no copy of a stream has.
pub(crate) const PRODUCERS: &str = "idempotent producers of a stream";

/// What KeyDB's EXPIREMEMBER sets. No payload has it.
pub(crate) const MEMBER_EXPIRIES: &str = "expiries of members, which KeyDB has set";

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// How often a key was written.
    pub(crate) copied: u64,
    /// How many keys the target already had, and has kept as they were.
    pub(crate) left: u64,
    /// How many keys the target has evicted.
    pub(crate) evicted: u64,
    /// Why libraries of functions may be missing.
    pub(crate) libraries: BTreeSet<String>,
    /// The keys that the target lacks, and why.
    missed: HashMap<Key, Rc<str>>,
    /// For each of those reasons: how many keys it has, and the first of them.
    reasons: BTreeMap<Rc<str>, (u64, Key)>,
    /// What was left out that is no key, and how often.
    dropped: BTreeMap<String, u64>,
    shown: Option<Instant>,
}

impl Report {
    /// Returns the report for a copy that repeats all of an earlier one.
    pub(crate) fn after(earlier: &Self) -> Self {
        Self { evicted: earlier.evicted, ..Self::default() }
    }

    /// Notes that the target lacks a key.
    pub(crate) fn note_missed(&mut self, key: &Key, reason: &str) {
        self.forget_missed(key);
        let entry = self.reasons.entry(reason.into());
        if self.missed.len() < MISSED_KEYS_MAX {
            self.missed.insert(key.clone(), entry.key().clone());
        }
        entry.or_insert_with(|| (0, key.clone())).0 += 1;
    }

    /// Notes that a key has changed, so that it may be copied after all.
    pub(crate) fn forget_missed(&mut self, key: &Key) {
        if !self.missed.is_empty()
            && let Some((count, _)) = self.missed.remove(key).and_then(|reason| self.reasons.get_mut(&reason))
        {
            *count -= 1;
        }
    }

    /// Returns how many keys the target is known to lack.
    pub(crate) fn missed(&self) -> u64 {
        self.reasons.values().map(|(count, _)| count).sum()
    }

    pub(crate) fn is_missed(&self, key: &Key) -> bool {
        self.missed.contains_key(key)
    }

    /// Notes that something other than a key was left out. `what` is a plural.
    pub(crate) fn note_dropped(&mut self, what: String) {
        *self.dropped.entry(what).or_default() += 1;
    }

    /// Notes what a value loses when it is written in a dialect.
    pub(crate) fn note_losses(&mut self, value: &Value<'_>, dialect: Dialect) {
        if dialect == Dialect::Redis70 && value.has_expiring_fields() {
            self.note_dropped("expiries of the fields of a hash, which Redis 7.0 does not have".to_owned());
        } else if matches!(value, Value::Stream(stream) if stream.producers > 0) {
            self.note_dropped(PRODUCERS.to_owned());
        }
    }

    /// Shows a line of progress, if it is time for one.
    pub(crate) fn progress(&mut self, line: impl FnOnce(&Self) -> String) {
        if self.shown.get_or_insert_with(Instant::now).elapsed() >= PROGRESS_EVERY {
            self.shown = Some(Instant::now());
            say(&line(self));
        }
    }

    /// Returns whether the target has all keys.
    pub(crate) fn is_whole(&self) -> bool {
        self.missed() == 0 && self.libraries.is_empty() && self.evicted == 0
    }

    /// Shows what was not copied.
    pub(crate) fn show_gaps(&self) {
        for (what, count) in &self.dropped {
            say(&format!("left out: {what}: {}", grouped(*count)));
        }
        for (reason, (count, key)) in self.reasons.iter().filter(|(_, (count, _))| *count > 0) {
            say(&format!("NOT COPIED: {reason}: {} keys, first {}", grouped(*count), named(key.database, &key.name)));
        }
        self.libraries.iter().for_each(|reason| say(&format!("NOT COPIED: libraries of functions: {reason}")));
        if self.evicted > 0 {
            say(&format!("NOT KEPT: the target has evicted {} keys; raise its maxmemory", grouped(self.evicted)));
        }
    }

    /// Shows what was not copied and a last line, and returns the exit code.
    pub(crate) fn finish(&self, last: &str) -> ExitCode {
        self.show_gaps();
        let is_whole = self.is_whole();
        say(&format!("{}: {last}", if is_whole { "done" } else { "incomplete" }));
        if is_whole { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

/// Returns the start of a key's name, and its database.
pub(crate) fn named(database: u64, key: &[u8]) -> String {
    format!("\"{}\" in database {database}", key[..key.len().min(100)].escape_ascii())
}

/// Prints a line. A transfer goes on if nobody reads it.
pub(crate) fn say(line: &str) {
    _ = writeln!(io::stdout(), "{line}");
}
