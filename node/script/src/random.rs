//! `math.random`: the sequence of POSIX `lrand48`, as in Redis, on every platform.
//!
//! Each run starts at another place, which does not depend on what other scripts have drawn or seeded.

use std::{borrow::Cow, cell::Cell, hash::BuildHasher};

use foldhash::quality::FixedState;

use crate::{
    lua::{Raise, Stack},
    number::c_int,
};

/// The lowest 16 bits of each seeded state.
const SEED_LOW: u64 = 0x330E;
const MULTIPLIER: u64 = 0x5_DEEC_E66D;
const INCREMENT: u64 = 0xB;
const STATE_BITS: u32 = 48;
/// The greatest number of a sequence.
const MAX: u32 = i32::MAX as u32;

/// A linear congruential generator with 48 bits.
#[derive(Default)]
pub(crate) struct Random {
    state: Cell<u64>,
    /// Counts the runs, from a random number on.
    run: Cell<u64>,
}

impl Random {
    pub(crate) fn new(entropy: u64) -> Self {
        Self { state: Cell::new(0), run: Cell::new(entropy) }
    }

    /// Begins the sequence of the next run.
    pub(crate) fn reset(&self) {
        self.run.set(self.run.get().wrapping_add(1));
        self.state.set(FixedState::default().hash_one(self.run.get()));
    }

    fn seed(&self, seed: i32) {
        self.state.set(u64::from(seed as u32) << 16 | SEED_LOW);
    }

    /// Returns the next number, from 0 to [`MAX`].
    fn next(&self) -> u32 {
        let state = self.state.get().wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & ((1 << STATE_BITS) - 1);
        self.state.set(state);
        (state >> (STATE_BITS - 31)) as u32
    }
}

/// `math.random([from,] [to])`
pub(crate) fn random(stack: &mut Stack<'_>) -> Result<i32, Raise> {
    let fraction = f64::from(stack.context().session.random.next() % MAX) / f64::from(MAX);
    let number = match stack.top() {
        0 => fraction,
        1 => {
            let to = c_int(stack.number(1)?);
            if to < 1 {
                return Err(Raise::argument(1, "interval is empty"));
            }
            (fraction * f64::from(to)).floor() + 1.0
        }
        2 => {
            let (from, to) = (c_int(stack.number(1)?), c_int(stack.number(2)?));
            if from > to {
                return Err(Raise::argument(2, "interval is empty"));
            }
            // As in C, the width of the interval wraps.
            let width = to.wrapping_sub(from).wrapping_add(1);
            (fraction * f64::from(width)).floor() + f64::from(from)
        }
        _ => return Err(Raise::Text(Cow::Borrowed(b"wrong number of arguments"))),
    };
    stack.push_number(number);
    Ok(1)
}

/// `math.randomseed(seed)`
pub(crate) fn randomseed(stack: &mut Stack<'_>) -> Result<i32, Raise> {
    stack.context().session.random.seed(c_int(stack.number(1)?));
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::Random;

    /// The numbers are those of `lrand48` after `srand48(5)`.
    #[test]
    fn the_sequence_is_that_of_lrand48() {
        let random = Random::default();
        random.seed(5);
        assert_eq!(random.next(), 1_127_084_414);
    }
}
