//! A sketch: a set of hashes, each with a time, that can shrink by becoming less exact.
//!
//! A sketch errs in one direction only. It may find a hash that was never added, or return too late a time. It never
//! misses a hash, and never returns too early a time.
//!
//! An *item* is the high 40 bits of a hash, and then 24 bits of its time: 1/256 s, modulo about 18 hours. That stands for
//! the latest such time up to [`Sketch::latest`]. The items are sorted, and stored as differences. To shrink, they lose
//! their low bits. So first the times become coarse, and then more hashes match by chance.

use clock::Time;
use integer_encoding::VarInt;

/// The bits of an item before it has lost any, those of its time, and how many it loses in a step.
const BITS: u8 = 64;
const TIME_BITS: u8 = 24;
const STEP: u8 = 4;
/// The low bits of a time that an item never has.
const TICK_BITS: u8 = 24;
/// A hash of this many bits rarely matches by chance.
const SAFE_BITS: u8 = 32;
/// A page with more bytes is split. Each search reads one page.
const PAGE_BYTES: usize = 512;
/// The bytes by which a page grows.
const GROWTH: usize = 16;

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sketch {
    scale: Scale,
    pages: Vec<Page>,
    bytes: usize,
}

/// What the items of a sketch mean.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Scale {
    lost_bits: u8,
    latest: Time,
}

/// Some neighbouring items. No two have the same hash.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Page {
    first: u64,
    differences: Vec<u8>,
}

impl Sketch {
    /// The bits that a sketch without times has lost.
    pub(super) const UNTIMED: u8 = TIME_BITS;
    /// The lowest bit of a hash that an item has.
    pub(super) const LAST_HASH_BIT: u64 = 1 << TIME_BITS;

    /// Returns an empty sketch that keeps no times.
    pub(super) fn untimed() -> Self {
        Self { scale: Scale { lost_bits: Self::UNTIMED, latest: Time::ZERO }, ..Self::default() }
    }

    /// Reads what [`write`](Self::write) has written; `None` if it is malformed.
    pub(super) fn read(lost_bits: u8, latest: Time, mut bytes: &[u8]) -> Option<Self> {
        let (most, mut item, mut is_valid) = (u64::MAX.unbounded_shr(lost_bits.into()), 0_u64, lost_bits <= BITS);
        let items = std::iter::from_fn(|| {
            bytes.first()?;
            let next = take_number(&mut bytes).and_then(|difference| item.checked_add(difference));
            is_valid &= next.is_some_and(|next| next <= most);
            item = next.filter(|_| is_valid)?;
            Some(item)
        });
        let sketch = Self::of_items(Scale { lost_bits, latest }, items);
        is_valid.then_some(sketch)
    }

    /// Appends the items.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        self.items(self.scale).fold(0, |previous, item| (put_number(out, item - previous), item).1);
    }

    /// Returns a time that is no earlier than any with which this hash was added; `None` if it never was.
    pub(super) fn time_of(&self, hash: u64) -> Option<Time> {
        let scale = self.scale;
        let hash = scale.hash(scale.item(hash, Time::ZERO));
        let item = self.pages[..self.pages_until(hash)].last()?.items().find(|item| scale.hash(*item) >= hash)?;
        (scale.hash(item) == hash).then(|| scale.time(item))
    }

    /// Returns the latest time that was added or reached.
    pub(super) const fn latest(&self) -> Time {
        self.scale.latest
    }

    pub(super) const fn lost_bits(&self) -> u8 {
        self.scale.lost_bits
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    /// Returns the memory of the items, in bytes.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether another hash matches by chance less than once in two to the power of `bits`.
    pub(super) fn is_exact_to(&self, bits: u8) -> bool {
        // Each item takes at least a byte.
        (self.bytes as u64) << bits <= 1 << (BITS - self.scale.lost_bits.max(TIME_BITS))
    }

    /// Returns whether the items can lose more bits without matching by chance in practice.
    pub(super) const fn has_spare_bits(&self) -> bool {
        self.scale.lost_bits < BITS - SAFE_BITS
    }

    /// Raises the latest time.
    pub(super) fn reach(&mut self, time: Time) {
        self.scale.latest = self.scale.latest.max(time);
    }

    pub(super) fn add(&mut self, hash: u64, time: Time) {
        self.reach(time);
        let (scale, item) = (self.scale, self.scale.item(hash, time));
        let index = self.pages_until(scale.hash(item)).saturating_sub(1);
        let Some(page) = self.pages.get_mut(index) else { return *self = Self::of_items(scale, [item].into_iter()) };
        self.bytes -= page.bytes();
        page.add(item, scale);
        let later = (page.differences.len() > PAGE_BYTES).then(|| page.split());
        self.bytes += page.bytes() + later.as_ref().map_or(0, Page::bytes);
        if let Some(later) = later {
            self.pages.insert(index + 1, later);
        }
    }

    /// Adds all of another sketch. Returns whether any item has changed.
    pub(super) fn join(&mut self, other: &Self) -> bool {
        let lost_bits = self.lost_bits().max(other.lost_bits());
        let scale = Scale { lost_bits, latest: self.latest().max(other.latest()) };
        let mut items: Vec<_> = self.items(scale).chain(other.items(scale)).collect();
        items.sort();
        let before = std::mem::replace(self, Self::of_items(scale, items.into_iter()));
        lost_bits != before.lost_bits() || self.items(scale).ne(before.items(scale))
    }

    /// Drops some bits of all items. Returns whether they had any left.
    pub(super) fn coarsen(&mut self) -> bool {
        let before = self.scale;
        self.rescale(Scale { lost_bits: BITS.min(before.lost_bits + STEP), ..before });
        before.lost_bits < BITS
    }

    /// Lowers all times to `limit` at most. A later one would look like a time of the period before, so all are lost.
    pub(super) fn lower_to(&mut self, limit: Time) {
        if self.latest() > limit {
            self.rescale(Scale { lost_bits: self.lost_bits().max(TIME_BITS), latest: limit });
        }
    }

    fn rescale(&mut self, scale: Scale) {
        *self = Self::of_items(scale, self.items(scale));
    }

    /// Returns the number of pages that begin at or before a hash.
    fn pages_until(&self, hash: u64) -> usize {
        self.pages.partition_point(|page| self.scale.hash(page.first) <= hash)
    }

    /// Returns all items in their order, on a scale that is no finer.
    fn items(&self, scale: Scale) -> impl Iterator<Item = u64> {
        let shift = u32::from(scale.lost_bits - self.lost_bits());
        self.pages.iter().flat_map(Page::items).map(move |item| item.unbounded_shr(shift))
    }

    /// Returns the sketch of sorted items.
    fn of_items(scale: Scale, items: impl Iterator<Item = u64>) -> Self {
        let (mut items, mut pages, mut previous) = (items.peekable(), Vec::<Page>::new(), 0);
        while let Some(mut item) = items.next() {
            while let Some(same) = items.next_if(|next| scale.hash(*next) == scale.hash(item)) {
                item = scale.later(item, same);
            }
            match pages.last_mut().filter(|page| page.differences.len() < PAGE_BYTES * 3 / 4) {
                Some(page) => put_number(&mut page.differences, item - previous),
                None => pages.push(Page { first: item, differences: Vec::new() }),
            }
            previous = item;
        }
        pages.iter_mut().for_each(|page| page.differences.shrink_to_fit());
        Self { scale, bytes: pages.iter().map(Page::bytes).sum(), pages }
    }
}

impl Scale {
    fn item(self, hash: u64, time: Time) -> u64 {
        let ticks = (time.ntp64() >> TICK_BITS) % (1 << TIME_BITS);
        (hash >> TIME_BITS << TIME_BITS | ticks).unbounded_shr(self.lost_bits.into())
    }

    /// Returns what an item has left of its hash.
    const fn hash(self, item: u64) -> u64 {
        item >> self.time_bits()
    }

    /// Returns the latest time that an item can stand for.
    fn time(self, item: u64) -> Time {
        let (latest, unit_bits) = (self.latest.ntp64(), TICK_BITS + TIME_BITS - self.time_bits());
        let age = (latest >> unit_bits).wrapping_sub(item) % (1 << self.time_bits());
        let unit = (latest >> unit_bits).saturating_sub(age);
        Time::from_ntp64(latest.min(unit << unit_bits | ((1 << unit_bits) - 1)))
    }

    /// Returns the item with the later time.
    fn later(self, one: u64, other: u64) -> u64 {
        if self.time(other) > self.time(one) { other } else { one }
    }

    const fn time_bits(self) -> u8 {
        TIME_BITS.saturating_sub(self.lost_bits)
    }
}

impl Page {
    fn items(&self) -> impl Iterator<Item = u64> {
        let mut rest = &self.differences[..];
        std::iter::successors(Some(self.first), move |previous| Some(previous + take_number(&mut rest)?))
    }

    fn add(&mut self, mut item: u64, scale: Scale) {
        let (hash, length) = (scale.hash(item), self.differences.len());
        let (mut previous, mut next, mut rest, mut start) = (None, Some(self.first), &self.differences[..], 0);
        while let Some(held) = next.filter(|held| scale.hash(*held) <= hash) {
            if scale.hash(held) == hash {
                item = scale.later(held, item);
            } else {
                (previous, start) = (next, length - rest.len());
            }
            next = take_number(&mut rest).map(|difference| held + difference);
        }
        let (replaced, mut new) = (start..length - rest.len(), Vec::new());
        match previous {
            Some(previous) => put_number(&mut new, item - previous),
            None => self.first = item,
        }
        next.into_iter().for_each(|next| put_number(&mut new, next - item));
        if length + new.len() - replaced.len() > self.differences.capacity() {
            self.differences.reserve_exact(GROWTH);
        }
        self.differences.splice(replaced, new);
    }

    /// Moves the later half to a new page.
    fn split(&mut self) -> Self {
        let (mut first, mut rest, mut end) = (self.first, &self.differences[..], 0);
        while rest.len() > self.differences.len() / 2 {
            end = self.differences.len() - rest.len();
            first += take_number(&mut rest).expect("a page has whole numbers");
        }
        let later = Self { first, differences: rest.to_vec() };
        self.differences.truncate(end);
        self.differences.shrink_to_fit();
        later
    }

    const fn bytes(&self) -> usize {
        self.differences.capacity() + size_of::<Self>()
    }
}

pub(super) fn put_number(out: &mut Vec<u8>, number: u64) {
    let mut bytes = [0; 10];
    let length = number.encode_var(&mut bytes);
    out.extend_from_slice(&bytes[..length]);
}

pub(super) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, length) = u64::decode_var(bytes)?;
    *bytes = &bytes[length..];
    Some(number)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use clock::Time;
    use proptest::{
        collection::vec,
        prelude::{ProptestConfig, Strategy, prop_assert, prop_assert_eq, proptest},
    };
    use xxhash_rust::xxh3::xxh3_64;

    use super::{Page, Sketch};

    const START: Time = Time::from_unix_ms(1_800_000_000_000);
    const HOUR_MS: u64 = 3_600_000;

    fn hash(number: u32) -> u64 {
        xxh3_64(&number.to_be_bytes())
    }

    /// Returns hashes, some of them repeated, with times that lie within so many hours.
    fn added(hours: u64) -> impl Strategy<Value = Vec<(u64, Time)>> {
        let pair = (0..500_u32, 0..hours * HOUR_MS);
        vec(pair.prop_map(|(number, ms)| (hash(number), START.after(Duration::from_millis(ms)))), 0..600)
    }

    fn of(added: &[(u64, Time)]) -> Sketch {
        let mut sketch = Sketch::default();
        added.iter().for_each(|(hash, time)| sketch.add(*hash, *time));
        sketch
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn no_step_loses_a_hash_or_lowers_its_time(own in added(100), more in added(100), steps in 0..18) {
            let (mut sketch, mut other, mut bytes) = (of(&own), of(&more), Vec::new());
            (0..steps).for_each(|_| _ = other.coarsen());
            other.write(&mut bytes);
            sketch.join(&Sketch::read(other.lost_bits(), other.latest(), &bytes).unwrap());
            prop_assert!(!sketch.join(&other));
            prop_assert!(own.iter().chain(&more).all(|(hash, time)| sketch.time_of(*hash) >= Some(*time)));
            prop_assert_eq!(sketch.bytes(), sketch.pages.iter().map(Page::bytes).sum::<usize>());
        }

        #[test]
        fn time_is_exact_to_a_unit_for_18_hours(added in added(18), steps in 0..4_u32) {
            let (mut sketch, mut latest) = (of(&added), BTreeMap::new());
            (0..steps).for_each(|_| _ = sketch.coarsen());
            for (hash, time) in added {
                latest.entry(hash).and_modify(|held| *held = time.max(*held)).or_insert(time);
            }
            prop_assert_eq!(sketch.items(sketch.scale).count(), latest.len());
            let unit = Duration::from_secs(16_u64.pow(steps)) / 256;
            prop_assert!(latest.iter().all(|(hash, time)| sketch.time_of(*hash).unwrap().since(*time) <= unit));
        }

        #[test]
        fn lowered_time_is_no_earlier_than_the_limit(added in added(3), ms in 0..3 * HOUR_MS) {
            let (mut sketch, limit) = (of(&added), START.after(Duration::from_millis(ms)));
            sketch.lower_to(limit);
            let is_right = |hash, time: Time| sketch.time_of(hash).is_some_and(|it| (time.min(limit)..=limit).contains(&it));
            prop_assert!(added.iter().all(|(hash, time)| is_right(*hash, *time)));
        }
    }

    #[test]
    fn other_hashes_match_more_often_as_a_sketch_shrinks() {
        let mut sketch = of(&(0..610).map(|number| (hash(number), START)).collect::<Vec<_>>());
        let matches = |sketch: &Sketch| (1_000..21_000).filter_map(|number| sketch.time_of(hash(number))).count();
        (0..7).for_each(|_| _ = sketch.coarsen());
        assert!(matches(&sketch) == 0 && sketch.bytes() < 610 * 9 / 2, "{} bytes", sketch.bytes());
        (0..5).for_each(|_| _ = sketch.coarsen());
        assert!((100..300).contains(&matches(&sketch)) && sketch.bytes() < 610 * 3 / 2, "{} bytes", sketch.bytes());
        while sketch.coarsen() {}
        assert_eq!(matches(&sketch), 20_000);
    }
}
