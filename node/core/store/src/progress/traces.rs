//! Traces: what is left of the keys and members that a slot has forgotten early.
//!
//! A trace is a hash of the name. A name without a trace was certainly not forgotten, so only those with one are in
//! [doubt](super::doubt). The hashes are sorted, and stored as differences. When they outgrow their share of the budget
//! they lose their low bits. That makes them smaller, and lets more names match by chance.
//!
//! ```text
//! traces = lost bits, untraced and unlisted stamps (10 bytes each), early time, lost time, latest time, writers,
//!          if bit 0 of the writers is set: the writers of members,
//!          if the lost bits are 128 more: the latest time and the writers of the confirmed traces,
//!          number of known regions, and for each twice its id (plus 1 if it is absent) and its time,
//!          number of forgotten writes beyond `seen`, and their stamps,
//!          length of the list for absent regions, its start and its hashes, the hashes of the traces
//! hashes = for each its difference from the previous one
//! ```
//! All numbers are varints. A trace has the high 48 bits of an xxh3 hash. The hash of a key is the seed for the names of
//! its members. Either is the seed for the regions that made its forgotten writes. So nothing is in doubt at a node
//! that has seen those regions: a region that has only evicted a value causes no doubt where the value was written.
//!
//! A collection that was only changed leaves its traces under another hash of the key, and those of its [`Form`]. They
//! do not put a collection of that form in doubt.
//!
//! While one region is away, the others forget everything early. A write that those others have *confirmed* leaves a
//! trace of its own kind. It counts only at a node that is behind the latest confirmed trace. So a region that misses a
//! few recent deletes keeps all the keys that the sender had evicted before.

use clock::{RegionId, Stamp, Time};
use integer_encoding::VarInt;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{floor::Untraced, known::Known};
use crate::records::regions_in;

/// The bits of a hash before it has lost any, and how many it loses at a time.
const BITS: u8 = 48;
const STEP: u8 = 4;
/// All slots lose this many bits before any loses more.
const SPARE_BITS: u8 = 16;
/// A page with more bytes is split. Each search reads one page.
const PAGE_BYTES: usize = 512;
/// The bytes by which a page grows.
const GROWTH: usize = 16;

/// In a set of writers, the bit for any trace but that of one region's write to a key. No region has this id.
const UNKNOWN: u64 = 1;
/// The bit that is added to the lost bits if there are confirmed traces, and to the id of their writer in the hash.
const CONFIRMED: u8 = 128;
/// The number of shapes in which a collection can count as only changed. They have the lowest numbers.
const SHAPES: u8 = 5;
/// A lifetime counts while it matches by chance less than once in two to the power of this. Otherwise a shorter expiry
/// could be missed.
const LIFETIME_CHANCE_BITS: u8 = 16;

/// What a collection must share with one that was only changed, so that it keeps its other members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Form {
    /// The number of its shape.
    pub(crate) shape: u8,
    /// The seconds from the latest change of its expiry until that expiry. A lost change with the same lifetime has
    /// only extended the key.
    pub(crate) lifetime: Option<u64>,
}

/// The hash of a key or a member, and of its writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Trace {
    hash: u64,
    /// The bit of the writer.
    writer: u64,
    kind: Kind,
}

/// The kinds of traces. Each has its own set of writers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Key,
    ConfirmedKey,
    Member,
}

impl Trace {
    /// Returns the trace of a write to a key by an unknown region.
    pub(crate) fn of_key(key: &[u8]) -> Self {
        Self { hash: xxh3_64(key), writer: UNKNOWN, kind: Kind::Key }
    }

    /// Returns the trace of some bytes that belong to this one.
    pub(crate) fn with(self, bytes: &[u8]) -> Self {
        Self { hash: xxh3_64_with_seed(bytes, self.hash), ..self }
    }

    /// Returns the traces of the writes to a member of this key by some regions, given as one bit for each id.
    pub(crate) fn of_member(self, name: &[u8], writers: u64) -> impl Iterator<Item = Self> {
        let member = self.with(name);
        regions_in(writers).map(move |region| Self { kind: Kind::Member, ..member.by(region, false) })
    }

    /// Returns what takes the place of this key in the traces of a collection that was only changed.
    pub(crate) fn changed(self) -> Self {
        Self { hash: xxh3_64_with_seed(&[0], !self.hash), ..self }
    }

    /// Returns the trace which says that this key was changed in a shape with this number.
    pub(crate) fn of_shape(self, shape: u8) -> Self {
        self.changed().with(&[shape])
    }

    /// Returns the trace which says that more than removals was forgotten with this key: live members, or an expiry.
    pub(crate) fn of_loss(self) -> Self {
        self.changed().with(&[])
    }

    /// Returns the trace which says that a change of this key's expiry was forgotten.
    pub(crate) fn of_expiry(self) -> Self {
        self.changed().with(&[u8::MAX])
    }

    /// Returns the trace of the [lifetime](Form::lifetime) that this change has given.
    pub(crate) fn of_lifetime(self, seconds: u64) -> Self {
        self.changed().with(&seconds.to_be_bytes())
    }

    /// Returns the trace of a region's write to this key. It `is_confirmed` if only regions that are away may lack it.
    pub(crate) fn by(self, region: RegionId, is_confirmed: bool) -> Self {
        let id = region.number() | (CONFIRMED * u8::from(is_confirmed));
        let kind = if is_confirmed { Kind::ConfirmedKey } else { Kind::Key };
        Self { hash: xxh3_64_with_seed(&[id], !self.hash), writer: 1 << region.number(), kind }
    }
}

/// The traces of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traces {
    lost_bits: u8,
    pages: Vec<Page>,
    bytes: usize,
    /// For each [`Kind`], the regions that occur in its traces, with one bit for each id.
    writers: [u64; 3],
    /// No record with a trace is later.
    pub(crate) latest: Time,
    /// No record with a confirmed trace is later.
    pub(crate) confirmed: Time,
    /// Their holder gives them a new one with each change.
    pub(crate) version: u64,
}

/// Some neighbouring hashes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Page {
    first: u64,
    differences: Vec<u8>,
}

/// What another node has said about the names that it has forgotten in a slot.
#[derive(Debug)]
pub(crate) struct Told {
    pub(crate) traces: Traces,
    pub(crate) untraced: Untraced,
    /// What it had of each region when its scan began.
    pub(crate) known: Known,
    /// The latest write of each third origin that it has forgotten without a watermark.
    pub(crate) ahead: Vec<Stamp>,
    /// The keys that it has forgotten while a region was absent, if it has sent them.
    pub(crate) list: Option<Traces>,
    /// The time after which it lists such keys; zero if it has not said so. A returning region is always told.
    pub(crate) listed_since: Time,
}

impl Traces {
    pub(crate) fn has(&self, trace: Trace) -> bool {
        let hash = self.shorten(trace);
        let page = self.pages[..self.pages.partition_point(|page| page.first <= hash)].last();
        page.is_some_and(|page| page.hashes().find(|held| *held >= hash) == Some(hash))
    }

    /// Returns whether a write to a member of a key by one of these regions has a trace.
    pub(crate) fn has_member(&self, key: &[u8], name: &[u8], regions: u64) -> bool {
        Trace::of_key(key).of_member(name, self.writers[Kind::Member as usize] & regions).any(|trace| self.has(trace))
    }

    /// Returns whether a write to a key by one of these regions, or by an unknown one, has a trace.
    pub(crate) fn has_key(&self, key: Trace, regions: u64) -> bool {
        self.has_key_by(key, [regions; 2])
    }

    /// As [`has_key`](Self::has_key), with the regions that count for unconfirmed traces, and for confirmed ones.
    pub(crate) fn has_key_by(&self, key: Trace, regions: [u64; 2]) -> bool {
        self.has_end_by(key, regions) || self.has_change_by(key, regions)
    }

    /// As [`has_key_by`](Self::has_key_by), only for the traces of changed collections.
    pub(crate) fn has_change_by(&self, key: Trace, regions: [u64; 2]) -> bool {
        self.may_have_members() && self.has_write_by(key.changed(), regions)
    }

    /// As [`has_key_by`](Self::has_key_by), without the traces of changed collections.
    pub(crate) fn has_end_by(&self, key: Trace, regions: [u64; 2]) -> bool {
        self.may_have_members() && self.has(key) || self.has_write_by(key, regions)
    }

    /// Returns whether the traces that these regions have left of a key only say that it was changed in this form.
    pub(crate) fn is_only_changed(&self, key: Trace, regions: [u64; 2], Form { shape, lifetime }: Form) -> bool {
        let is_only_shape = || (0..SHAPES).all(|other| self.has(key.of_shape(other)) == (other == shape));
        self.may_have_members()
            && shape < SHAPES
            && is_only_shape()
            && self.allows_lifetime(key, lifetime)
            && !self.has_end_by(key, regions)
    }

    /// Returns whether each forgotten change of a key's expiry has given it this lifetime.
    pub(crate) fn allows_lifetime(&self, key: Trace, lifetime: Option<u64>) -> bool {
        // Each hash takes at least a byte.
        let is_fine = (self.bytes as u64) << LIFETIME_CHANCE_BITS <= 1 << (BITS - self.lost_bits);
        let is_same = |seconds| is_fine && self.has(key.of_lifetime(seconds));
        !self.has(key.of_expiry()) || lifetime.is_some_and(is_same)
    }

    /// Returns whether a key has the trace [of a loss](Trace::of_loss).
    pub(crate) fn has_loss(&self, key: Trace) -> bool {
        self.may_have_members() && self.has(key.of_loss())
    }

    fn has_write_by(&self, key: Trace, regions: [u64; 2]) -> bool {
        let has = |is_confirmed| {
            let writers = self.writers[usize::from(is_confirmed)] & regions[usize::from(is_confirmed)];
            regions_in(writers).any(|region| self.has(key.by(region, is_confirmed)))
        };
        has(false) || has(true)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    /// Returns whether a member of any key may have a trace.
    pub(crate) const fn may_have_members(&self) -> bool {
        self.writers[0] & UNKNOWN != 0
    }

    /// Adds the trace of a record that was written at this time.
    pub(crate) fn add(&mut self, trace: Trace, time: Time) {
        self.latest = self.latest.max(time);
        self.writers[trace.kind as usize] |= trace.writer;
        match trace.kind {
            Kind::Key => {}
            Kind::ConfirmedKey => self.confirmed = self.confirmed.max(time),
            Kind::Member => self.writers[0] |= UNKNOWN,
        }
        let hash = self.shorten(trace);
        let index = self.pages.partition_point(|page| page.first <= hash).saturating_sub(1);
        let Some(page) = self.pages.get_mut(index) else { return self.fill([hash].into_iter()) };
        self.bytes -= page.bytes();
        page.add(hash);
        let later = (page.differences.len() > PAGE_BYTES).then(|| page.split());
        self.bytes += page.bytes() + later.as_ref().map_or(0, Page::bytes);
        if let Some(later) = later {
            self.pages.insert(index + 1, later);
        }
    }

    /// Adds the traces of another node. Those of keys count only for these `writers`. Returns whether any was new.
    pub(crate) fn join(&mut self, other: &Self, writers: u64) -> bool {
        let (before, lost_bits) = (self.clone(), self.lost_bits.max(other.lost_bits));
        let mut hashes: Vec<_> = [&before, other].into_iter().flat_map(|it| it.hashes_with(lost_bits)).collect();
        hashes.sort();
        (self.lost_bits, self.latest) = (lost_bits, self.latest.max(other.latest));
        let taken = [writers | UNKNOWN, writers, u64::MAX];
        self.writers = [0, 1, 2].map(|kind| self.writers[kind] | other.writers[kind] & taken[kind]);
        self.confirmed = self.confirmed.max(other.confirmed);
        self.fill(hashes.into_iter());
        (lost_bits, self.writers) != (before.lost_bits, before.writers)
            || self.hashes_with(lost_bits).ne(before.hashes_with(lost_bits))
    }

    /// Returns whether the hashes can lose more bits without matching by chance in practice.
    pub(crate) const fn has_spare_bits(&self) -> bool {
        self.lost_bits < SPARE_BITS
    }

    /// Drops some bits of all hashes. Returns whether they had any left.
    pub(crate) fn coarsen(&mut self) -> bool {
        let before = std::mem::take(self);
        (self.lost_bits, self.latest) = (BITS.min(before.lost_bits + STEP), before.latest);
        (self.writers, self.confirmed) = (before.writers, before.confirmed);
        self.fill(before.hashes_with(self.lost_bits));
        before.lost_bits < BITS
    }

    /// Returns the memory of the traces, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the bytes that tell another node of these traces, and of what has left none: see [`Told`].
    pub(crate) fn write(
        &self,
        untraced: Untraced,
        (known, ahead): (&Known, &[Stamp]),
        (since, list): (Time, Option<&Self>),
    ) -> Vec<u8> {
        let Untraced { stamp, early, lost, unlisted } = untraced;
        let mut out = Vec::with_capacity(self.bytes);
        let confirmed = (self.writers[1] != 0).then_some([self.confirmed.ntp64(), self.writers[1]]);
        out.push(self.lost_bits | (CONFIRMED * u8::from(confirmed.is_some())));
        out.extend([stamp, unlisted].into_iter().flat_map(Stamp::to_bytes));
        let regions = known.iter().flat_map(|(region, time, is_absent)| {
            [u64::from(region.number()) << 1 | u64::from(is_absent), time.ntp64()]
        });
        [early.ntp64(), lost.ntp64(), self.latest.ntp64(), self.writers[0]]
            .into_iter()
            .chain(self.may_have_members().then_some(self.writers[2]))
            .chain(confirmed.into_iter().flatten())
            .chain([known.iter().len() as u64])
            .chain(regions)
            .chain([ahead.len() as u64])
            .for_each(|number| put_number(&mut out, number));
        out.extend(ahead.iter().flat_map(|write| write.to_bytes()));
        let mut listed = Vec::new();
        if since > Time::ZERO || list.is_some() {
            put_number(&mut listed, since.ntp64());
            list.inspect(|list| list.write_hashes(&mut listed));
        }
        put_number(&mut out, listed.len() as u64);
        out.extend(listed);
        self.write_hashes(&mut out);
        out
    }

    fn write_hashes(&self, out: &mut Vec<u8>) {
        self.hashes_with(self.lost_bits).fold(0, |previous, hash| (put_number(out, hash - previous), hash).1);
    }

    /// Replaces all hashes by those that were written. Returns `None` if they are malformed.
    fn read_hashes(mut self, mut bytes: &[u8]) -> Option<Self> {
        let (mut hash, mut is_valid, bits) = (0_u64, true, BITS - self.lost_bits);
        self.fill(std::iter::from_fn(|| {
            bytes.first()?;
            let next = take_number(&mut bytes).and_then(|difference| hash.checked_add(difference));
            is_valid = next.is_some_and(|next| next >> bits == 0);
            hash = next.filter(|_| is_valid)?;
            Some(hash)
        }));
        is_valid.then_some(self)
    }

    fn shorten(&self, Trace { hash, .. }: Trace) -> u64 {
        hash >> (u64::BITS - u32::from(BITS)) >> self.lost_bits
    }

    /// Returns all hashes in their order, as they are once they have lost this many bits.
    fn hashes_with(&self, lost_bits: u8) -> impl Iterator<Item = u64> {
        let shift = lost_bits - self.lost_bits;
        self.pages.iter().flat_map(Page::hashes).map(move |hash| hash >> shift)
    }

    /// Replaces all hashes by these sorted ones.
    fn fill(&mut self, hashes: impl Iterator<Item = u64>) {
        let (mut pages, mut previous) = (Vec::<Page>::new(), None);
        for hash in hashes {
            match (previous.replace(hash), pages.last_mut()) {
                (Some(previous), _) if previous == hash => {}
                (Some(previous), Some(page)) if page.differences.len() < PAGE_BYTES * 3 / 4 => {
                    put_number(&mut page.differences, hash - previous);
                }
                _ => pages.push(Page { first: hash, differences: Vec::new() }),
            }
        }
        pages.iter_mut().for_each(|page| page.differences.shrink_to_fit());
        (self.bytes, self.pages) = (pages.iter().map(Page::bytes).sum(), pages);
    }
}

impl Told {
    /// Returns the time up to which the other node may have forgotten a region's writes early.
    pub(crate) fn early_until(&self, region: RegionId) -> Time {
        let has_traces = self.traces.writers.iter().any(|writers| writers & (UNKNOWN | 1 << region.number()) != 0);
        self.untraced.early.max(if has_traces { self.traces.latest } else { Time::ZERO })
    }

    /// Returns whether the source, which is in another region, had removed this one.
    pub(crate) fn was_absent(&self) -> bool {
        self.list.is_some() || self.listed_since > Time::ZERO
    }

    /// Returns whether the source has forgotten nothing of a key before all regions had seen it.
    pub(crate) fn is_settled(&self, key: &[u8]) -> bool {
        self.untraced.early == Time::ZERO && !self.traces.has_key(Trace::of_key(key), u64::MAX)
    }

    /// Reads what [`Traces::write`] has returned; `None` if it is malformed.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let (&first, mut bytes) = bytes.split_first().filter(|(first, _)| **first & !CONFIRMED <= BITS)?;
        let (stamp, unlisted) = (take_stamp(&mut bytes)?, take_stamp(&mut bytes)?);
        let mut time = || take_number(&mut bytes).map(Time::from_ntp64);
        let untraced = Untraced { stamp, early: time()?, lost: time()?, unlisted };
        let mut traces = Traces { lost_bits: first & !CONFIRMED, latest: time()?, ..Traces::default() };
        traces.writers[0] = take_number(&mut bytes)?;
        if traces.may_have_members() {
            traces.writers[2] = take_number(&mut bytes)?;
        }
        if first & CONFIRMED != 0 {
            traces.confirmed = Time::from_ntp64(take_number(&mut bytes)?);
            traces.writers[1] = take_number(&mut bytes)?;
        }
        let mut known = Known::default();
        for _ in 0..take_number(&mut bytes)? {
            let number = u8::try_from(take_number(&mut bytes)?).ok()?;
            known.note(RegionId::new(number >> 1).ok()?, Time::from_ntp64(take_number(&mut bytes)?), number & 1 == 1);
        }
        let ahead = (0..take_number(&mut bytes)?).map(|_| take_stamp(&mut bytes)).collect::<Option<_>>()?;
        let length = usize::try_from(take_number(&mut bytes)?).ok()?;
        let (mut listed, hashes) = bytes.split_at_checked(length)?;
        let listed_since = if listed.is_empty() { Time::ZERO } else { Time::from_ntp64(take_number(&mut listed)?) };
        let list = Some(Traces::default().read_hashes(listed)?).filter(|list| !list.is_empty());
        Some(Self { traces: traces.read_hashes(hashes)?, untraced, known, ahead, list, listed_since })
    }

    /// Returns what counts for a key without a trace.
    pub(crate) fn untraced_of(&self, key: &[u8]) -> Untraced {
        self.untraced.of_key(self.list.as_ref(), key)
    }
}

/// Returns whether bytes are the traces of a slot.
pub fn are_traces(bytes: &[u8]) -> bool {
    Told::read(bytes).is_some()
}

impl Page {
    fn hashes(&self) -> impl Iterator<Item = u64> {
        let mut rest = &self.differences[..];
        std::iter::successors(Some(self.first), move |previous| Some(previous + take_number(&mut rest)?))
    }

    fn add(&mut self, hash: u64) {
        let (mut previous, mut rest, mut new) = (self.first, &self.differences[..], Vec::new());
        let replaced = if hash < self.first {
            put_number(&mut new, std::mem::replace(&mut self.first, hash) - hash);
            0..0
        } else {
            loop {
                if previous == hash {
                    return;
                }
                let start = self.differences.len() - rest.len();
                match take_number(&mut rest).map(|difference| previous + difference) {
                    Some(next) if next <= hash => previous = next,
                    next => {
                        put_number(&mut new, hash - previous);
                        next.into_iter().for_each(|next| put_number(&mut new, next - hash));
                        break start..self.differences.len() - rest.len();
                    }
                }
            }
        };
        if self.differences.len() + new.len() - replaced.len() > self.differences.capacity() {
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

fn put_number(out: &mut Vec<u8>, number: u64) {
    let mut bytes = [0; 10];
    let length = number.encode_var(&mut bytes);
    out.extend_from_slice(&bytes[..length]);
}

fn take_stamp(bytes: &mut &[u8]) -> Option<Stamp> {
    let (stamp, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Stamp::from_bytes(*stamp).ok()
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, length) = u64::decode_var(bytes)?;
    *bytes = &bytes[length..];
    Some(number)
}

#[cfg(test)]
mod tests {
    use clock::{RegionId, Stamp, Time};
    use proptest::{
        collection::vec,
        prelude::{ProptestConfig, any, prop_assert, prop_assert_eq, proptest},
    };

    use super::{Kind, Known, Told, Trace, Traces, are_traces};
    use crate::progress::FloorParts;

    fn of(hashes: &[u64]) -> Traces {
        let mut traces = Traces::default();
        hashes.iter().for_each(|hash| traces.add(Trace { hash: *hash, writer: 0, kind: Kind::Key }, Time::ZERO));
        traces
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn no_step_loses_a_trace(own in vec(any::<u64>(), 0..600), more in vec(any::<u64>(), 0..600), steps in 0..14) {
            let (mut traces, mut other) = (of(&own), of(&more));
            (0..steps).for_each(|_| _ = other.coarsen());
            let told = Told::read(&other.write(FloorParts::NONE.untraced(), (&Known::default(), &[]), (Time::MAX, Some(&traces)))).unwrap();
            prop_assert!(told.list.clone().unwrap_or_default().hashes_with(0).eq(traces.hashes_with(0)));
            traces.join(&told.traces, u64::MAX);
            prop_assert!(!traces.join(&other, u64::MAX));
            let has = |&hash| traces.has(Trace { hash, writer: 0, kind: Kind::Key });
            prop_assert!(own.iter().chain(&more).all(has));
            prop_assert_eq!(traces.bytes(), traces.pages.iter().map(super::Page::bytes).sum::<usize>());
        }

        #[test]
        fn any_bytes_are_read_without_a_panic(head in 0..50_u8, has_confirmed in any::<bool>(), rest in vec(any::<u8>(), 0..40)) {
            are_traces(&[&[head + 128 * u8::from(has_confirmed)][..], &Stamp::ZERO.to_bytes().repeat(2), &rest].concat());
        }
    }

    #[test]
    fn key_has_a_trace_only_for_the_regions_that_have_written_it() {
        let (key, other, mut traces) = (Trace::of_key(b"key"), Trace::of_key(b"other"), Traces::default());
        traces.add(key.by(RegionId::new(63).unwrap(), false), Time::ZERO);
        traces.add(other, Time::ZERO);
        traces.coarsen();
        let told = Told::read(&traces.write(FloorParts::NONE.untraced(), (&Known::default(), &[]), (Time::ZERO, None)))
            .unwrap()
            .traces;
        assert_eq!([1 << 63, !(1 << 63)].map(|regions| told.has_key(key, regions)), [true, false]);
        assert!(told.has_key(other, 0));
    }

    #[test]
    fn member_has_a_trace_only_for_the_regions_that_have_written_it() {
        let [mut source, mut traces] = [(); 2].map(|()| Traces::default());
        Trace::of_key(b"key").of_member(b"name", 1 << 2 | 1 << 63).for_each(|trace| source.add(trace, Time::ZERO));
        let bytes = source.write(FloorParts::NONE.untraced(), (&Known::default(), &[]), (Time::ZERO, None));
        traces.join(&Told::read(&bytes).unwrap().traces, 0);
        assert_eq!([2, 3, 63].map(|id| traces.has_member(b"key", b"name", 1 << id)), [true, false, true]);
        assert!(!traces.has_member(b"key", b"other", u64::MAX) && !traces.has_key(Trace::of_key(b"key"), u64::MAX));
    }

    #[test]
    fn confirmed_trace_keeps_its_kind_and_its_time() {
        let (key, time) = (Trace::of_key(b"key"), Time::from_ntp64(7));
        let [mut source, mut traces] = [(); 2].map(|()| Traces::default());
        source.add(key.by(RegionId::new(2).unwrap(), true), time);
        source.add(Trace::of_key(b"other"), Time::MAX);
        source.coarsen();
        let bytes = source.write(FloorParts::NONE.untraced(), (&Known::default(), &[]), (Time::ZERO, None));
        traces.join(&Told::read(&bytes).unwrap().traces, u64::MAX);
        assert_eq!([[u64::MAX, 0], [0, 1 << 2]].map(|regions| traces.has_key_by(key, regions)), [false, true]);
        assert_eq!(traces.confirmed, time);
    }

    #[test]
    fn other_names_match_more_often_as_traces_shrink() {
        let name = |number: u32| Trace::of_key(&number.to_be_bytes());
        let mut traces = Traces::default();
        (0..610).for_each(|number| traces.add(name(number), Time::ZERO));
        let matches = |traces: &Traces| (1_000..21_000).filter(|number| traces.has(name(*number))).count();
        (0..3).for_each(|_| _ = traces.coarsen());
        assert!(matches(&traces) == 0 && traces.bytes() < 610 * 9 / 2, "{} bytes", traces.bytes());
        (0..5).for_each(|_| _ = traces.coarsen());
        assert!((100..300).contains(&matches(&traces)) && traces.bytes() < 610 * 3 / 2, "{} bytes", traces.bytes());
        while traces.coarsen() {}
        assert_eq!(matches(&traces), 20_000);
    }
}
