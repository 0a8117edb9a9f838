//! The seed of a test's random choices, so that a failure can be repeated.

use std::{
    env, fmt,
    hash::{BuildHasher, RandomState},
    num::NonZeroUsize,
};

use anyhow::{Context, Result};

/// The environment variable that chooses the seed: a number, or `new` for a random one.
const SEED: &str = "MERIDIAN_TEST_SEED";
/// The seed that is used if the environment does not choose one, so that runs make the same choices everywhere.
const FIXED: u64 = 1;

/// The seed of all random choices of a test. It does not determine how processes interleave: the same seed gives the
/// same commands, but not the same race.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seed(pub u64);

impl Seed {
    /// Returns the seed from the environment, or the fixed one.
    ///
    /// # Errors
    /// If the environment variable is not a number.
    pub fn choose() -> Result<Self> {
        match env::var(SEED).as_deref() {
            // The standard library has no other source of randomness. The seed is kept short, so that it is easy to
            // type.
            Ok("new") => Ok(Self(RandomState::new().hash_one(0) % 1_000_000)),
            Ok(text) => Ok(Self(text.parse().with_context(|| format!("{SEED} is not a number"))?)),
            Err(_) => Ok(Self(FIXED)),
        }
    }

    /// Prints the seed, with the command that replays the run.
    pub fn announce(self, test: &str) {
        let command = format!("cargo test -p meridian-tests --test all {test} -- --include-ignored");
        crate::note(&format!("seed {self}; replay with {SEED}={self} {command}"));
    }
}

/// Returns by how much the longest tests are to be shortened: `MERIDIAN_TEST_SAMPLE`, or 1.
pub fn sample() -> usize {
    env::var("MERIDIAN_TEST_SAMPLE").ok().and_then(|text| text.parse().ok()).map_or(1, NonZeroUsize::get)
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
