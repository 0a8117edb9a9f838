//! Chooses the seeds of a simulation test: those that once failed, followed by as many others as the test asks for.
//!
//! The failed seeds are in a file of `tests/seeds`. A run with `--include-ignored` has all seeds, and any other run a
//! sample. With `MERIDIAN_TEST_SAMPLE=10`, as in CI, it has all failed seeds and a tenth of the others.
//!
//! The other seeds are fixed too, so a test gives the same result on every machine. Two environment variables change
//! that. `MERIDIAN_TEST_SEED` is the first seed of a run, or `new` for seeds that no run has tried yet.
//! `MERIDIAN_TEST_SEEDS` is their number. The test prints the first seed, and each failure with the command that
//! replays it.

#![allow(clippy::disallowed_types, reason = "a run chooses its seeds; what follows from them takes them as arguments")]

use std::{
    env,
    fmt::Debug,
    hash::{BuildHasher, RandomState},
    io::{self, Write},
    num::NonZeroU32,
    ops::Range,
    str::FromStr,
    thread,
};

/// The default for the first seed.
const FIRST: u64 = 1;
/// The value of `MERIDIAN_TEST_SEED` that asks for new seeds.
const ASKS_FOR_NEW: &str = "new";
/// The range of new seeds: above the fixed ones, and short enough to type.
const NEW: Range<u64> = 1_000_000..1_000_000_000;

/// A quick run takes one of this many seeds.
const QUICK: u32 = 10;

/// The seeds of one run.
#[derive(Debug)]
pub(crate) struct Seeds {
    kept: Vec<u64>,
    /// The first of the other seeds.
    pub(crate) first: u64,
    /// The number of other seeds.
    pub(crate) count: u64,
}

impl Seeds {
    /// Returns the seeds of a file, and `count` others unless the environment changes that. If the environment names a
    /// seed, those of the file are left out.
    ///
    /// # Panics
    /// If a line of the file, or the seed in the environment, is not a number.
    pub(crate) fn choose(file: &str, count: u64) -> Self {
        let named = env::var("MERIDIAN_TEST_SEED").ok();
        let number = |text: &str| text.parse().unwrap_or_else(|_| panic!("{text} is not a seed"));
        let first = match named.as_deref() {
            None => FIRST,
            // This is the only source of randomness in the standard library.
            Some(ASKS_FOR_NEW) => NEW.start + RandomState::new().hash_one(0) % (NEW.end - NEW.start),
            Some(named) => number(named),
        };
        let lines = file.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
        let replays = |line: &&str| !line.is_empty() && named.as_deref().is_none_or(|named| named == ASKS_FOR_NEW);
        let given = variable("MERIDIAN_TEST_SEEDS");
        let all = Self { kept: lines.filter(replays).map(number).collect(), first, count: given.unwrap_or(count) };
        if given.is_some() || sample() == 1 { all } else { all.sample() }
    }

    /// Returns a sample of the seeds, and says how many it leaves out.
    fn sample(&self) -> Self {
        let kept = self.kept.iter().copied().step_by(if is_full_run() { 1 } else { QUICK as usize }).collect();
        let sample = Self { kept, first: self.first, count: self.count.div_ceil(sample().into()) };
        let (some, all) = (sample.all().count(), self.all().count());
        // Directly to stderr: the test harness hides what a passing test prints.
        let _ = writeln!(io::stderr(), "a sample of {some} of {all} seeds");
        sample
    }

    /// Returns whether the run has too few of `all` seeds to say what the worlds exercise. The quarter of CI is enough.
    pub(crate) const fn are_few(&self, all: u64) -> bool {
        self.count < all.div_ceil(4)
    }

    /// Returns all seeds of the run.
    pub(crate) fn all(&self) -> impl Iterator<Item = u64> {
        self.kept.iter().copied().chain(self.first..self.first + self.count)
    }
}

/// Returns the first world that detects a broken rule, and what it found. It tries `likely`, the seed that the test
/// names, and then `others`. That search is slow, so it asks for the test to be updated.
pub(crate) fn detect(
    rule: impl Debug,
    likely: u64,
    others: Range<u64>,
    detects: impl Fn(u64) -> Option<String>,
) -> (u64, String) {
    let count = others.end - others.start;
    let found = [likely].into_iter().chain(others).find_map(|seed| Some((seed, detects(seed)?)));
    let (seed, wrong) = found.unwrap_or_else(|| panic!("{rule:?} is not detected in {count} worlds"));
    if seed != likely {
        let test = thread::current().name().unwrap_or_default().to_owned();
        let _ = writeln!(io::stderr(), "{test} had to search: replace its seed {likely} with {seed}");
    }
    (seed, wrong)
}

/// Returns a number from the environment.
pub(crate) fn variable<T: FromStr>(name: &str) -> Option<T> {
    env::var(name).ok()?.parse().ok()
}

/// Returns of how many random cases this run takes one.
pub(crate) fn sample() -> u32 {
    if is_full_run() { variable("MERIDIAN_TEST_SAMPLE").map_or(1, NonZeroU32::get) } else { QUICK }
}

/// Returns whether all tests run, not only the quick ones.
fn is_full_run() -> bool {
    env::args().any(|argument| argument == "--include-ignored")
}
