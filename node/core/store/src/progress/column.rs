//! How far one origin is seen in neighbouring slots, with one time for each slot.
//!
//! Most of the time all slots agree, or long runs of them do, since a watermark advances an origin in all slots that it
//! speaks for. So a column is a list of runs, and the cost of an operation on all slots is proportional to the number
//! of runs. A scan advances slot by slot, and then each slot may have its own time. With more than [`RUNS_MAX`] runs a
//! column stores one time per slot instead: the lookup of a slot is immediate, and a pass over all slots takes some
//! microseconds. It returns to runs when a watermark has made most neighbours agree.

use clock::Time;
use smallvec::SmallVec;

/// The number of runs above which a column stores one time per slot. At about this number, finding a run costs as much
/// as everything that follows.
const RUNS_MAX: usize = 128;

/// Most columns have one run. Stored inline, it saves each watermark a cache miss in each stripe.
type RunList = SmallVec<(usize, Time), 1>;

/// How far one origin is seen in each slot. See the module documentation.
#[derive(Clone, Debug)]
pub(crate) enum Column {
    /// The end of each run and its time. Neighbouring runs have different times, and the last run ends with the slots.
    Runs(RunList),
    /// One time per slot.
    Slots(Box<[Time]>),
}

impl Column {
    /// Creates a column in which nothing is seen.
    pub(crate) fn new(slots: usize) -> Self {
        Self::Runs(SmallVec::from([(slots, Time::ZERO)]))
    }

    /// Returns the time of one slot.
    pub(crate) fn at(&self, index: usize) -> Time {
        match self {
            Self::Runs(runs) => runs[runs.partition_point(|(end, _)| *end <= index)].1,
            Self::Slots(times) => times[index],
        }
    }

    /// Returns the runs of the slots from `first` to `end` (exclusive), each as its end and its time. Neighbouring runs
    /// may have equal times.
    pub(super) fn runs(&self, first: usize, end: usize) -> Runs<'_> {
        Runs { column: self, next: first, end, place: self.place(first) }
    }

    /// Raises all lower times from `first` to `end` (exclusive) to `time`. Returns whether any was lower.
    pub(super) fn raise(&mut self, first: usize, end: usize, time: Time) -> bool {
        if first >= end {
            return false;
        }
        match self {
            Self::Slots(times) => {
                let is_news = times[first..end].iter().any(|entry| *entry < time);
                times[first..end].iter_mut().for_each(|entry| *entry = (*entry).max(time));
                if end - first > RUNS_MAX {
                    self.return_to_runs();
                }
                is_news
            }
            Self::Runs(runs) => {
                let place = runs.partition_point(|(run_end, _)| *run_end <= first);
                if raise_whole(runs, place, first, end, time) {
                    return true;
                }
                let is_news = runs[place..].iter().scan(first, |start, (run_end, old)| {
                    let begins = std::mem::replace(start, *run_end);
                    (begins < end).then_some(*old < time)
                });
                let is_news = is_news.into_iter().any(|is_less| is_less);
                if is_news {
                    self.change(first, end, |old| old.max(time));
                }
                is_news
            }
        }
    }

    /// Raises each time from `first` to `end` (exclusive) to that of the other column, whose range begins at `theirs`.
    /// Returns whether any was raised.
    pub(crate) fn join(&mut self, first: usize, end: usize, other: &Self, theirs: usize) -> bool {
        let (mut start, mut is_news) = (first, false);
        for (run_end, time) in other.runs(theirs, theirs + (end - first)) {
            let run_end = run_end - theirs + first;
            is_news |= self.raise(start, run_end, time);
            start = run_end;
        }
        is_news
    }

    /// Returns whether no time exceeds that of `other`. Where `other` is zero, a slot counts only if
    /// `counts` accepts its index. Both columns have the same number of slots.
    pub(super) fn is_within(&self, other: &Self, counts: impl Fn(usize) -> bool) -> bool {
        let slots = match self {
            Self::Runs(runs) => runs.last().map_or(0, |(end, _)| *end),
            Self::Slots(times) => times.len(),
        };
        let mut start = 0;
        self.runs(0, slots).all(|(end, time)| {
            other.runs(start, end).all(|(end, said)| {
                let mut slots = std::mem::replace(&mut start, end)..end;
                time <= said || said == Time::ZERO && !slots.any(&counts)
            })
        })
    }

    /// Resets the time of one slot.
    pub(crate) fn clear(&mut self, index: usize) {
        if self.at(index) == Time::ZERO {
            return;
        }
        match self {
            Self::Slots(times) => times[index] = Time::ZERO,
            Self::Runs(_) => self.change(index, index + 1, |_| Time::ZERO),
        }
    }

    /// Returns the least time from `first` to `end` (exclusive).
    pub(crate) fn least(&self, first: usize, end: usize) -> Option<Time> {
        match self {
            Self::Slots(times) => times[first..end].iter().copied().min(),
            Self::Runs(runs) if runs.len() == 1 && first < end => Some(runs[0].1),
            Self::Runs(_) => self.runs(first, end).map(|(_, time)| time).min(),
        }
    }

    /// Returns the greatest time of all slots.
    pub(super) fn greatest(&self) -> Time {
        match self {
            Self::Slots(times) => times.iter().copied().max(),
            Self::Runs(runs) => runs.iter().map(|(_, time)| *time).max(),
        }
        .unwrap_or(Time::ZERO)
    }

    /// Returns the greatest time up to `horizon`; zero if there is none.
    pub(super) fn greatest_under(&self, horizon: Time) -> Time {
        let under = |time: &Time| *time <= horizon;
        match self {
            Self::Slots(times) => times.iter().copied().filter(under).max(),
            Self::Runs(runs) => runs.iter().map(|(_, time)| *time).filter(under).max(),
        }
        .unwrap_or(Time::ZERO)
    }

    /// Lowers all greater times to `limit`.
    pub(crate) fn lower(&mut self, limit: Time) {
        self.change_all(|time| time.min(limit));
    }

    /// Changes the times of all slots.
    pub(super) fn change_all(&mut self, change: impl Fn(Time) -> Time) {
        match self {
            Self::Slots(times) => times.iter_mut().for_each(|time| *time = change(*time)),
            Self::Runs(runs) => {
                let end = runs.last().map_or(0, |(end, _)| *end);
                self.change(0, end, change);
            }
        }
    }

    /// Changes the times of the runs from `first` to `end` (exclusive).
    fn change(&mut self, first: usize, end: usize, change: impl Fn(Time) -> Time) {
        let Self::Runs(runs) = self else { return };
        let from = split_at(runs, first);
        let to = split_at(runs, end);
        runs[from..to].iter_mut().for_each(|(_, time)| *time = change(*time));
        runs.dedup_by(|next, kept| {
            let agrees = next.1 == kept.1;
            if agrees {
                kept.0 = next.0;
            }
            agrees
        });
        self.settle();
    }

    fn place(&self, index: usize) -> usize {
        match self {
            Self::Runs(runs) => runs.partition_point(|(end, _)| *end <= index),
            Self::Slots(_) => index,
        }
    }

    /// Switches to runs if there are so few that it does not have to switch back soon.
    fn return_to_runs(&mut self) {
        let Self::Slots(times) = self else { return };
        let slots = times.len();
        let runs: RunList = self.runs(0, slots).take(RUNS_MAX / 2).collect();
        if runs.last().is_some_and(|(end, _)| *end == slots) {
            *self = Self::Runs(runs);
        }
    }

    /// Switches to one time per slot if there are too many runs.
    fn settle(&mut self) {
        let Self::Runs(runs) = self else { return };
        if runs.len() > RUNS_MAX {
            let mut times = Vec::with_capacity(runs.last().map_or(0, |(end, _)| *end));
            runs.iter().for_each(|(end, time)| times.resize(*end, *time));
            *self = Self::Slots(times.into_boxed_slice());
        }
    }
}

/// Raises a run that has exactly these bounds and stays distinct from its neighbours, which is the usual case for a
/// watermark. Returns whether it did.
fn raise_whole(runs: &mut [(usize, Time)], place: usize, first: usize, end: usize, time: Time) -> bool {
    let before = place.checked_sub(1).map(|before| runs[before]);
    let is_apart =
        before.is_none_or(|(_, other)| other != time) && runs.get(place + 1).is_none_or(|(_, other)| *other != time);
    let begins = before.map_or(0, |(end, _)| end);
    let (run_end, old) = runs[place];
    let is_whole = begins == first && run_end == end && old < time && is_apart;
    if is_whole {
        runs[place].1 = time;
    }
    is_whole
}

/// Splits a run so that one begins at `index`, unless that is the end. Returns the place of the run that begins there.
fn split_at(runs: &mut RunList, index: usize) -> usize {
    let place = runs.partition_point(|(end, _)| *end <= index);
    let begins = place.checked_sub(1).map_or(0, |former| runs[former].0);
    if begins == index || place == runs.len() {
        return place;
    }
    runs.insert(place, (index, runs[place].1));
    place + 1
}

/// The runs of a column; see [`Column::runs`].
#[derive(Clone, Debug)]
pub(super) struct Runs<'a> {
    column: &'a Column,
    next: usize,
    end: usize,
    place: usize,
}

impl Iterator for Runs<'_> {
    type Item = (usize, Time);

    fn next(&mut self) -> Option<(usize, Time)> {
        if self.next >= self.end {
            return None;
        }
        let (end, time) = match self.column {
            Column::Runs(runs) => runs[self.place],
            Column::Slots(times) => {
                let time = times[self.next];
                let more = times[self.next..self.end].iter().take_while(|other| **other == time).count();
                (self.next + more, time)
            }
        };
        self.place += 1;
        self.next = end.min(self.end);
        Some((self.next, time))
    }
}

#[cfg(test)]
mod tests {
    use clock::Time;
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{Column, RUNS_MAX};

    const SLOTS: usize = 400;

    fn time(number: u64) -> Time {
        Time::from_ntp64(number)
    }

    fn times(column: &Column) -> Vec<Time> {
        (0..SLOTS).map(|index| column.at(index)).collect()
    }

    proptest! {
        #[test]
        fn column_behaves_like_one_time_per_slot(
            steps in proptest::collection::vec((0..5_u8, 0..SLOTS, 0..SLOTS, 0..20_u64), 0..300),
        ) {
            let (mut column, mut plain) = (Column::new(SLOTS), vec![Time::ZERO; SLOTS]);
            for (what, one, other, number) in steps {
                let (first, end) = (one.min(other), one.max(other));
                match what {
                    0 => {
                        let is_news = plain[first..end].iter().any(|entry| *entry < time(number));
                        prop_assert_eq!(column.raise(first, end, time(number)), is_news);
                        plain[first..end].iter_mut().for_each(|entry| *entry = (*entry).max(time(number)));
                    }
                    1 => {
                        column.raise(first, first + 1, time(number));
                        plain[first] = plain[first].max(time(number));
                    }
                    2 => {
                        column.clear(first);
                        plain[first] = Time::ZERO;
                    }
                    3 => {
                        column.lower(time(number));
                        plain.iter_mut().for_each(|entry| *entry = (*entry).min(time(number)));
                    }
                    _ => {
                        let theirs = column.clone();
                        let length = SLOTS - end;
                        column.join(first.min(SLOTS - length), first.min(SLOTS - length) + length, &theirs, end);
                        let copy = plain.clone();
                        let into = first.min(SLOTS - length);
                        for index in 0..length {
                            plain[into + index] = plain[into + index].max(copy[end + index]);
                        }
                    }
                }
                prop_assert_eq!(column.least(first, end), plain[first..end].iter().copied().min());
                prop_assert_eq!(column.greatest(), plain.iter().copied().max().unwrap());
                let under = plain.iter().copied().filter(|entry| *entry <= time(number)).max();
                prop_assert_eq!(column.greatest_under(time(number)), under.unwrap_or(Time::ZERO));
                let mut start = first;
                for (run_end, time) in column.runs(first, end) {
                    prop_assert_eq!(&plain[start..run_end], &vec![time; run_end - start][..]);
                    start = run_end;
                }
                prop_assert_eq!(start, end);
            }
            prop_assert_eq!(times(&column), plain);
        }
    }

    #[test]
    fn many_runs_become_one_time_per_slot_until_all_slots_agree() {
        let mut column = Column::new(SLOTS);
        (0..SLOTS).step_by(2).for_each(|index| _ = column.raise(index, index + 1, time(index as u64 + 1)));
        assert!(SLOTS / 2 > RUNS_MAX && matches!(column, Column::Slots(_)));
        column.raise(0, SLOTS, time(1_000));
        assert!(matches!(&column, Column::Runs(runs) if runs[..] == [(SLOTS, time(1_000))]));
    }

    #[test]
    fn watermark_for_half_of_the_slots_returns_to_runs() {
        let mut column = Column::new(SLOTS);
        (0..SLOTS / 2).for_each(|index| _ = column.raise(index, index + 1, time(index as u64 + 1)));
        assert!(matches!(column, Column::Slots(_)));
        column.raise(0, SLOTS / 2, time(1_000));
        assert!(matches!(&column, Column::Runs(runs) if runs[..] == [(SLOTS / 2, time(1_000)), (SLOTS, Time::ZERO)]));
    }
}
