//! Checks whether the history of one key is linearizable.
//!
//! A history is linearizable if its operations can be ordered so that each takes place at one moment between its call
//! and its return, and each result is what a register would give. The search is that of Wing and Gong (Testing and
//! verifying concurrent objects, 1993): take any remaining operation that was called before the first return among the
//! remaining ones, and backtrack if none fits. As in Lowe's version, the search remembers which combinations of
//! executed operations and state have already failed.
//!
//! An operation whose reply was lost may have taken place at any time after its call, or never. So it has no return
//! time, and may be left out. Keys are independent: a history is linearizable if that of each key is.

use std::collections::HashSet;

/// A command, and its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// `SET`.
    Set(u64),
    /// `INCR`, and the new value; `None` if the reply was lost. An absent key counts as 0.
    Increment(Option<u64>),
    /// `DEL`, and whether the key existed; `None` if the reply was lost.
    Delete(Option<bool>),
    /// `GET`.
    Read(Option<u64>),
    /// `SET NX` of a holder, and whether it has got the lock; `None` if the reply was lost.
    Lock(u64, Option<bool>),
    /// The delete of a lock if this is its holder, and whether it was; `None` if the reply was lost.
    Unlock(u64, Option<bool>),
}

/// An operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// When it was called.
    pub called: u64,
    /// When it returned, on the same clock; `None` if the reply was lost.
    pub returned: Option<u64>,
    /// The command and its result.
    pub action: Action,
}

impl Action {
    /// Returns the state after the action; `None` if its result is impossible in this state.
    fn after(self, state: Option<u64>) -> Option<Option<u64>> {
        match self {
            Self::Set(value) => Some(Some(value)),
            Self::Increment(None) => Some(Some(state.unwrap_or(0) + 1)),
            Self::Increment(Some(value)) => (state.unwrap_or(0) + 1 == value).then_some(Some(value)),
            Self::Delete(None) => Some(None),
            Self::Delete(Some(was_there)) => (state.is_some() == was_there).then_some(None),
            Self::Read(value) => (state == value).then_some(state),
            Self::Lock(holder, got) => got.is_none_or(|got| got == state.is_none()).then_some(state.or(Some(holder))),
            Self::Unlock(holder, was) => {
                let holds = state == Some(holder);
                was.is_none_or(|was| was == holds).then_some(state.filter(|_| !holds))
            }
        }
    }
}

/// Returns whether a register that is initially empty can have given these results.
pub fn is_linearizable(history: &[Operation]) -> bool {
    let mut history = history.to_vec();
    history.sort_by_key(|operation| operation.called);
    let mut search = Search { taken: vec![0; history.len().div_ceil(64)], history, known: HashSet::new(), first: 0 };
    search.run()
}

struct Search {
    history: Vec<Operation>,
    /// One bit for each operation that is part of the current order.
    taken: Vec<u64>,
    /// Combinations that have already been tried.
    known: HashSet<(Vec<u64>, Option<u64>)>,
    /// All operations before this index have been taken.
    first: usize,
}

impl Search {
    /// Searches depth first, with an explicit stack, because a long history would overflow the stack of a thread.
    fn run(&mut self) -> bool {
        let mut state = None;
        // Each entry has the operation that was taken, and the state and `first` before it.
        let mut path: Vec<(usize, Option<u64>, usize)> = Vec::new();
        let mut from = 0;
        loop {
            if self.is_complete() {
                return true;
            }
            if let Some((index, after)) = self.next(from.max(self.first), state) {
                path.push((index, state, self.first));
                self.set(index, true);
                self.advance();
                state = after;
                from = 0;
                continue;
            }
            let Some((index, before, first)) = path.pop() else { return false };
            self.set(index, false);
            (state, self.first, from) = (before, first, index + 1);
        }
    }

    /// Returns the next operation that is possible in this state and has not been tried, with the state after it.
    fn next(&mut self, from: usize, state: Option<u64>) -> Option<(usize, Option<u64>)> {
        let left = (self.first..self.history.len()).filter(|index| !self.is_taken(*index));
        // An operation that was called after the first return cannot be next, and neither can any later one.
        let mut bound = u64::MAX;
        let mut candidates = Vec::new();
        for index in left {
            let Operation { called, returned, .. } = self.history[index];
            if called > bound {
                break;
            }
            bound = bound.min(returned.unwrap_or(u64::MAX));
            candidates.push(index);
        }
        for index in candidates.into_iter().filter(|index| *index >= from) {
            let Operation { called, action, .. } = self.history[index];
            let Some(after) = action.after(state).filter(|_| called <= bound) else { continue };
            self.set(index, true);
            let is_news = self.known.insert((self.taken.clone(), after));
            self.set(index, false);
            if is_news {
                return Some((index, after));
            }
        }
        None
    }

    /// Returns whether all operations that returned have been taken.
    fn is_complete(&self) -> bool {
        let mut left = (self.first..self.history.len()).filter(|index| !self.is_taken(*index));
        left.all(|index| self.history[index].returned.is_none())
    }

    fn advance(&mut self) {
        while self.first < self.history.len() && self.is_taken(self.first) {
            self.first += 1;
        }
    }

    fn is_taken(&self, index: usize) -> bool {
        self.taken[index / 64] & 1 << (index % 64) != 0
    }

    fn set(&mut self, index: usize, is_taken: bool) {
        let bit = 1 << (index % 64);
        if is_taken { self.taken[index / 64] |= bit } else { self.taken[index / 64] &= !bit }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Action::{Delete, Increment, Read, Set},
        Operation, is_linearizable,
    };

    fn operation(called: u64, returned: u64, action: super::Action) -> Operation {
        Operation { called, returned: Some(returned), action }
    }

    fn lost(called: u64, action: super::Action) -> Operation {
        Operation { called, returned: None, action }
    }

    #[test]
    fn sequential_operations_are_linearizable() {
        let history = [
            operation(0, 1, Read(None)),
            operation(2, 3, Set(1)),
            operation(4, 5, Read(Some(1))),
            operation(6, 7, Delete(Some(true))),
            operation(8, 9, Delete(Some(false))),
            operation(10, 11, Read(None)),
        ];
        assert!(is_linearizable(&history));
    }

    #[test]
    fn overlapping_operations_may_take_place_in_any_order() {
        let history = [
            operation(0, 10, Set(1)),
            operation(0, 10, Set(2)),
            operation(1, 3, Read(Some(2))),
            operation(4, 6, Read(Some(1))),
            operation(11, 12, Read(Some(1))),
        ];
        assert!(is_linearizable(&history));
    }

    #[test]
    fn a_stale_read_is_found() {
        let history = [operation(0, 1, Set(1)), operation(2, 3, Set(2)), operation(4, 5, Read(Some(1)))];
        assert!(!is_linearizable(&history));
    }

    #[test]
    fn a_lost_write_is_found() {
        assert!(!is_linearizable(&[operation(0, 1, Set(1)), operation(2, 3, Read(None))]));
        assert!(!is_linearizable(&[operation(0, 1, Set(1)), operation(2, 3, Delete(Some(false)))]));
    }

    #[test]
    fn a_value_that_goes_back_between_two_readers_is_found() {
        let history = [operation(0, 10, Set(1)), operation(1, 2, Read(Some(1))), operation(3, 4, Read(None))];
        assert!(!is_linearizable(&history));
    }

    #[test]
    fn a_delete_that_is_undone_is_found() {
        let history = [operation(0, 1, Set(1)), operation(2, 3, Delete(Some(true))), operation(4, 5, Read(Some(1)))];
        assert!(!is_linearizable(&history));
    }

    #[test]
    fn an_increment_that_is_lost_or_counted_twice_is_found() {
        let first = [operation(0, 1, Increment(Some(1))), lost(2, Increment(None))];
        for (value, is_possible) in [(2, true), (3, true), (1, false), (4, false)] {
            let history = [first[0], first[1], operation(3, 4, Increment(Some(value)))];
            assert_eq!(is_linearizable(&history), is_possible, "{value}");
        }
        let after_set = [operation(0, 1, Set(7)), operation(2, 5, Increment(Some(8))), operation(3, 4, Read(Some(8)))];
        assert!(is_linearizable(&after_set));
    }

    #[test]
    fn operation_with_a_lost_reply_takes_place_once_at_most() {
        let set = [lost(0, Set(1)), operation(1, 2, Read(None))];
        assert!(is_linearizable(&set));
        let late = [set[0], set[1], operation(3, 4, Read(Some(1)))];
        assert!(is_linearizable(&late));
        let twice = [late[0], late[1], late[2], operation(5, 6, Set(2)), operation(7, 8, Read(Some(1)))];
        assert!(!is_linearizable(&twice));
        let too_early = [operation(0, 1, Read(Some(1))), lost(2, Set(1))];
        assert!(!is_linearizable(&too_early));
    }

    #[test]
    fn a_long_history_with_many_overlaps_is_checked() {
        // Four clients in lockstep; the operations of each round overlap completely, and its read returns one of its
        // writes.
        let round = |round: u64| {
            let (called, returned) = (round * 10, round * 10 + 9);
            let writes = (0..3).map(move |client| operation(called, returned, Set(round * 3 + client)));
            writes.chain([operation(called + 1, returned, Read(Some(round * 3 + round % 3)))])
        };
        let mut history: Vec<_> = (0..500).flat_map(round).collect();
        assert!(is_linearizable(&history));
        history.push(operation(5_001, 5_002, Read(Some(7))));
        assert!(!is_linearizable(&history));
    }
}
