//! Traces: what is left of the keys and members that a slot has forgotten early.
//!
//! A trace is a hash of the name, and the time of the forgotten write. Nothing else was forgotten, so only a name with a
//! trace is in [doubt](super::doubt), and only up to that time. The traces are kept in a [`Sketch`], which becomes less
//! exact when they outgrow their share of the budget.
//!
//! ```text
//! traces = lost bits, untraced and unlisted stamps (10 bytes each), early time, lost time, latest time, writers,
//!          if bit 0 of the writers is set: the writers of members,
//!          if the lost bits are 128 more: the latest time and the writers of the confirmed traces,
//!          number of known regions, and for each twice its id (plus 1 if it is absent) and its time,
//!          number of forgotten writes beyond `seen`, and their stamps,
//!          length of the list for absent regions, its start and its sketch, the sketch of the traces
//! ```
//! All numbers are varints. The xxh3 hash of a key is the seed for the names of its members. Either is the seed for the
//! regions that made its forgotten writes. So nothing is in doubt at a node that has seen those regions: a region that
//! has only evicted a value causes no doubt where the value was written.
//!
//! The last bits of a hash say what sort of [`Write`] it was, [which share](Trace::of_share) a drain has ended, or that
//! a member was [overwritten](Trace::of_overwrite). They are the first to be lost, and add no matches by chance after
//! that. The trace then counts as one of any write.
//!
//! A collection that was only changed leaves its traces under another hash of the key, and those of its [`Form`]. They
//! do not put a collection of that form in doubt.
//!
//! While one region is away, the others forget everything early. A write that those others have *confirmed* leaves a
//! trace of its own kind. It counts only at a node that is behind the latest confirmed trace. So a region that misses a
//! few recent deletes keeps all the keys that the sender had evicted before.

use clock::{RegionId, Stamp, Time};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    floor::Untraced,
    known::Known,
    sketch::{Sketch, put_number, take_number},
};
use crate::records::{bit, regions_in};

/// In a set of writers, the bit for any trace but that of one region's write to a key. No region has this id.
const UNKNOWN: u64 = 1;
/// The bit that is added to the lost bits if there are confirmed traces, and to the id of their writer in the hash.
const CONFIRMED: u8 = 128;
/// The number of shapes in which a collection can count as only changed. They have the lowest numbers.
const SHAPES: u8 = 5;
/// The number that stands for no shape.
const NO_SHAPE: u8 = u8::MAX - 1;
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

impl Form {
    /// A string is the base of a counter, which has the last of the [`SHAPES`].
    const OF_STRING: Self = Self { shape: SHAPES - 1, lifetime: None };
}

/// The hash of a key or a member, and of its writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Trace {
    hash: u64,
    /// The bit of the writer.
    writer: u64,
    kind: Kind,
    /// The write is no later, even if it is forgotten together with later ones.
    until: Time,
}

/// The kinds of traces. Each has its own set of writers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Key,
    ConfirmedKey,
    Member,
}

/// What a forgotten write to a key has ended, up to the time of its trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Write {
    /// It may have ended anything, or nothing.
    Any,
    /// It has ended everything.
    Delete,
    /// A string has ended everything else. Other regions may still have it.
    Set,
    /// A drain has ended all members. The time is that of the writes which it has read, and not its own.
    Drain,
    /// A new expiry may have ended a string that all regions had, unless a later expiry has replaced it.
    Expiry,
}

impl Trace {
    /// Returns the trace of a write to a key by an unknown region.
    pub(crate) fn of_key(key: &[u8]) -> Self {
        Self { hash: xxh3_64(key), writer: UNKNOWN, kind: Kind::Key, until: Time::MAX }
    }

    /// Returns the trace of some bytes that belong to this one.
    pub(crate) fn with(self, bytes: &[u8]) -> Self {
        Self { hash: xxh3_64_with_seed(bytes, self.hash), ..self }
    }

    /// Returns the traces of the writes to a member of this key by some regions, given as one bit for each id.
    pub(crate) fn of_member(self, name: &[u8], writers: u64) -> impl Iterator<Item = Self> + use<> {
        let member = self.with(name);
        regions_in(writers).map(move |region| Self { kind: Kind::Member, ..member.by(region, false) })
    }

    /// Returns what takes the place of this key in the traces of a collection that was only changed.
    pub(crate) fn changed(self) -> Self {
        Self { hash: xxh3_64_with_seed(&[0], !self.hash), ..self }
    }

    /// Returns the trace which says that this key was changed in a shape with this number. A drain of a string or of an
    /// absent key has none, since it replaces no other type.
    pub(crate) fn of_shape(self, shape: Option<u8>) -> Self {
        self.changed().with(&[shape.unwrap_or(NO_SHAPE)])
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
        Self { hash: xxh3_64_with_seed(&[id], !self.hash), writer: 1 << region.number(), kind, ..self }
    }

    /// Returns this trace of a region's write to a key, for a write of some sort.
    pub(crate) const fn of(self, write: Write) -> Self {
        Self { hash: self.hash ^ (Sketch::LAST_HASH_BIT * write as u64), ..self }
    }

    /// Returns this trace of a member for a drain that has ended only the increments of one region.
    pub(crate) fn of_share(self, region: RegionId) -> Self {
        Self { hash: self.hash ^ (Sketch::LAST_HASH_BIT * u64::from(region.number())), ..self }
    }

    /// Returns this trace of a member for a write that has given it a new value. Its time is that of the write.
    pub(crate) const fn of_overwrite(self) -> Self {
        // A share has the id of its region, which is lower.
        Self { hash: self.hash ^ (Sketch::LAST_HASH_BIT * 64), ..self }
    }

    /// Returns this trace for a write that has ended nothing after a time.
    pub(crate) const fn until(self, until: Time) -> Self {
        Self { until, ..self }
    }
}

/// The traces of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traces {
    sketch: Sketch,
    /// For each [`Kind`], the regions that occur in its traces, with one bit for each id.
    writers: [u64; 3],
    /// No record with a confirmed trace is later.
    pub(crate) confirmed: Time,
    /// Their holder gives them a new one with each change.
    pub(crate) version: u64,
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
    /// Returns empty traces that keep no times, as a list of keys needs them.
    pub(crate) fn untimed() -> Self {
        Self { sketch: Sketch::untimed(), ..Self::default() }
    }

    pub(crate) fn has(&self, trace: Trace) -> bool {
        self.sketch.time_of(trace.hash).is_some()
    }

    /// Returns the time up to which the `writers` may have ended what the `authors` have written to a member of a key.
    pub(crate) fn member_until(&self, key: &[u8], name: &[u8], writers: u64, authors: u64) -> Option<Time> {
        let key = Trace::of_key(key);
        self.removed_until(key, name, writers, authors).max(self.overwritten_until(key, name, writers))
    }

    /// Returns whether one of the `writers` may have ended a member's `term`. An overwrite counts only if its region is
    /// among those that the holder of the term is `behind` at that time.
    ///
    /// A write stays: a region overwrites a member, sends that, and evicts it. The trace is of this very write.
    pub(crate) fn has_ended(
        &self,
        (key, name): (&[u8], &[u8]),
        term: Stamp,
        writers: u64,
        behind: impl Fn(Time) -> u64,
    ) -> bool {
        let key = Trace::of_key(key);
        let has_overwritten = |writer: u64| {
            let until = self.overwritten_until(key, name, writer);
            until.is_some_and(|until| term.time <= until && behind(until) & writer != 0)
        };
        self.removed_until(key, name, writers, bit(term.origin.region())) >= Some(term.time)
            || regions_in(self.writers[Kind::Member as usize] & writers).map(bit).any(has_overwritten)
    }

    fn overwritten_until(&self, key: Trace, name: &[u8], writers: u64) -> Option<Time> {
        let traces = key.of_member(name, self.writers[Kind::Member as usize] & writers);
        traces.filter_map(|trace| self.sketch.time_of(trace.of_overwrite().hash)).max()
    }

    fn removed_until(&self, key: Trace, name: &[u8], writers: u64, authors: u64) -> Option<Time> {
        let with_shares = |trace: Trace| regions_in(authors).map(move |author| trace.of_share(author)).chain([trace]);
        let traces = key.of_member(name, self.writers[Kind::Member as usize] & writers).flat_map(with_shares);
        let drained = self.exactly_until(key, [writers; 2], Write::Drain);
        traces.filter_map(|trace| self.sketch.time_of(trace.hash)).max().max(drained)
    }

    /// Returns whether a drain may have taken the share with this term from a member of a key.
    pub(crate) fn has_drained(&self, key: &[u8], name: &[u8], term: Stamp) -> bool {
        let until = |authors| self.member_until(key, name, u64::MAX, authors);
        until(0) < Some(term.time) && until(bit(term.origin.region())) >= Some(term.time)
    }

    /// Returns whether a write to a key by one of these regions, or by an unknown one, has a trace.
    pub(crate) fn has_key(&self, key: Trace, regions: u64) -> bool {
        self.key_until(key, [regions; 2]).is_some()
    }

    /// Returns the time of the latest such trace. The first regions count for unconfirmed traces, and the second for
    /// confirmed ones.
    pub(crate) fn key_until(&self, key: Trace, regions: [u64; 2]) -> Option<Time> {
        self.end_until(key, regions).max(self.change_until(key, regions))
    }

    /// As [`key_until`](Self::key_until), only for the traces of changed collections.
    pub(crate) fn change_until(&self, key: Trace, regions: [u64; 2]) -> Option<Time> {
        self.may_have_members().then(|| self.write_until(key.changed(), regions, Write::Any))?
    }

    /// As [`key_until`](Self::key_until), without the traces of changed collections.
    pub(crate) fn end_until(&self, key: Trace, regions: [u64; 2]) -> Option<Time> {
        self.until_any(key, regions, &[Write::Any, Write::Delete, Write::Set, Write::Expiry])
    }

    /// As [`end_until`](Self::end_until), without the deletes that [have a time](Self::deleted_until). Other regions may
    /// hold what this node has had of the key.
    pub(crate) fn drop_until(&self, key: Trace, regions: [u64; 2]) -> Option<Time> {
        let is_timed = self.sketch.lost_bits() < Sketch::UNTIMED;
        if is_timed {
            self.until_any(key, regions, &[Write::Any, Write::Set, Write::Expiry])
        } else {
            self.end_until(key, regions)
        }
    }

    /// As [`key_until`](Self::key_until), for a string with this stamp. Forgotten expiries count only if they may be
    /// later than its own one, which it has had `since` a time.
    pub(crate) fn string_until(&self, key: &[u8], regions: [u64; 2], stamp: Stamp, since: Time) -> Option<Time> {
        let trace = Trace::of_key(key);
        // A write stays: the source has only drained a string or a counter, and had not read this string.
        let is_unread = || {
            self.is_only_changed(trace, Form::OF_STRING)
                && !(self.has(trace.of_shape(Some(Form::OF_STRING.shape))) && self.loss_until(trace).is_some())
                && self.member_until(key, b"", u64::MAX, 0) < Some(stamp.time)
        };
        let of_change = self.change_until(trace, regions).filter(|_| !is_unread());
        let of_part = self.write_until(trace, regions, Write::Expiry).filter(|until| since <= *until);
        self.until_any(trace, regions, &[Write::Any, Write::Delete, Write::Set]).max(of_change).max(of_part)
    }

    /// Returns the time of the latest trace of such writes to a key, or of one by an unknown region.
    fn until_any(&self, key: Trace, regions: [u64; 2], writes: &[Write]) -> Option<Time> {
        let of_unknown = self.may_have_members().then(|| self.sketch.time_of(key.hash)).flatten();
        writes.iter().map(|write| self.write_until(key, regions, *write)).fold(of_unknown, Option::max)
    }

    /// Returns the time of the latest trace of a key's delete by one of these regions; zero if there is none, or the
    /// traces have no times.
    pub(crate) fn deleted_until(&self, key: &[u8], regions: u64) -> Time {
        let until = self.write_until(Trace::of_key(key), [regions; 2], Write::Delete);
        until.filter(|_| self.sketch.lost_bits() < Sketch::UNTIMED).unwrap_or_default()
    }

    /// Returns whether the traces of members describe all that these regions have done to a key of this form, after its
    /// [end](Self::end_until) if it has one.
    pub(crate) fn is_only_changed(&self, key: Trace, Form { shape, lifetime }: Form) -> bool {
        let has = |shape| self.has(key.of_shape(shape));
        let is_only_shape =
            || (has(Some(shape)) || has(None)) && (0..SHAPES).all(|other| other == shape || !has(Some(other)));
        self.may_have_members() && shape < SHAPES && is_only_shape() && self.allows_lifetime(key, lifetime)
    }

    /// Returns whether each forgotten change of a key's expiry has given it this lifetime.
    pub(crate) fn allows_lifetime(&self, key: Trace, lifetime: Option<u64>) -> bool {
        let is_same = |seconds| self.sketch.is_exact_to(LIFETIME_CHANCE_BITS) && self.has(key.of_lifetime(seconds));
        !self.has(key.of_expiry()) || lifetime.is_some_and(is_same)
    }

    /// Returns the time of a key's trace [of a loss](Trace::of_loss).
    pub(crate) fn loss_until(&self, key: Trace) -> Option<Time> {
        self.may_have_members().then(|| self.sketch.time_of(key.of_loss().hash))?
    }

    /// Returns whether a write to a key may be part of such a loss, and nothing `untraced` can have ended it.
    pub(crate) fn has_lost(&self, key: &[u8], write: Stamp, untraced: Untraced) -> bool {
        write > untraced.stamp && self.loss_until(Trace::of_key(key)) >= Some(write.time)
    }

    /// Returns the time of the latest trace of such a write by one of these regions, if the traces still tell writes
    /// apart.
    pub(crate) fn exactly_until(&self, key: Trace, regions: [u64; 2], write: Write) -> Option<Time> {
        (self.sketch.lost_bits() <= Sketch::UNTIMED).then(|| self.write_until(key, regions, write))?
    }

    fn write_until(&self, key: Trace, regions: [u64; 2], write: Write) -> Option<Time> {
        let until = |is_confirmed| {
            let writers = self.writers[usize::from(is_confirmed)] & regions[usize::from(is_confirmed)];
            let traces = regions_in(writers).map(|region| key.by(region, is_confirmed).of(write));
            traces.filter_map(|trace| self.sketch.time_of(trace.hash)).max()
        };
        until(false).max(until(true).map(|time| time.min(self.confirmed)))
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.sketch.is_empty()
    }

    /// Returns a time that no record with a trace is later than.
    pub(crate) const fn latest(&self) -> Time {
        self.sketch.latest()
    }

    /// Returns the same for the writes of a region; zero if none has a trace.
    pub(crate) fn latest_of(&self, region: RegionId) -> Time {
        if self.writers.iter().any(|writers| writers & bit(region) != 0) { self.latest() } else { Time::ZERO }
    }

    /// Returns whether a member of any key may have a trace.
    pub(crate) const fn may_have_members(&self) -> bool {
        self.writers[0] & UNKNOWN != 0
    }

    /// Adds a trace. It is one of some records that were written up to a time, and are forgotten together.
    pub(crate) fn add(&mut self, trace: Trace, time: Time) {
        self.writers[trace.kind as usize] |= trace.writer;
        match trace.kind {
            Kind::Key => {}
            Kind::ConfirmedKey => self.confirmed = self.confirmed.max(time),
            Kind::Member => self.writers[0] |= UNKNOWN,
        }
        self.sketch.reach(time);
        self.sketch.add(trace.hash, time.min(trace.until));
    }

    /// Adds the traces of another node. Those of keys count only for these `writers`. Returns whether any was new.
    pub(crate) fn join(&mut self, other: &Self, writers: u64) -> bool {
        let (before, taken) = (self.writers, [writers | UNKNOWN, writers, u64::MAX]);
        self.writers = [0, 1, 2].map(|kind| self.writers[kind] | other.writers[kind] & taken[kind]);
        self.confirmed = self.confirmed.max(other.confirmed);
        self.sketch.join(&other.sketch) || self.writers != before
    }

    /// Returns whether the traces can shrink without matching by chance in practice.
    pub(crate) const fn has_spare_bits(&self) -> bool {
        self.sketch.has_spare_bits()
    }

    /// Makes the traces smaller and less exact. Returns whether that was possible.
    pub(crate) fn coarsen(&mut self) -> bool {
        self.sketch.coarsen()
    }

    /// Lowers all times to `limit` at most.
    pub(crate) fn lower_to(&mut self, limit: Time) {
        self.confirmed = self.confirmed.min(limit);
        self.sketch.lower_to(limit);
    }

    /// Returns the memory of the traces, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.sketch.bytes()
    }

    /// Returns the bytes that tell another node of these traces, and of what has left none: see [`Told`].
    pub(crate) fn write(
        &self,
        untraced: Untraced,
        (known, ahead): (&Known, &[Stamp]),
        (since, list): (Time, Option<&Self>),
    ) -> Vec<u8> {
        let Untraced { stamp, early, lost, unlisted } = untraced;
        let mut out = Vec::with_capacity(self.bytes());
        let confirmed = (self.writers[1] != 0).then_some([self.confirmed.ntp64(), self.writers[1]]);
        out.push(self.sketch.lost_bits() | (CONFIRMED * u8::from(confirmed.is_some())));
        out.extend([stamp, unlisted].into_iter().flat_map(Stamp::to_bytes));
        let regions = known.iter().flat_map(|(region, time, is_absent)| {
            [u64::from(region.number()) << 1 | u64::from(is_absent), time.ntp64()]
        });
        [early.ntp64(), lost.ntp64(), self.latest().ntp64(), self.writers[0]]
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
            list.inspect(|list| list.sketch.write(&mut listed));
        }
        put_number(&mut out, listed.len() as u64);
        out.extend(listed);
        self.sketch.write(&mut out);
        out
    }
}

impl Told {
    /// Returns the time up to which the other node may have forgotten a region's writes early.
    pub(crate) fn early_until(&self, region: RegionId) -> Time {
        let of_unknown = if self.traces.may_have_members() { self.traces.latest() } else { Time::ZERO };
        self.untraced.early.max(of_unknown).max(self.traces.latest_of(region))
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
        let (&first, mut bytes) = bytes.split_first()?;
        let (stamp, unlisted) = (take_stamp(&mut bytes)?, take_stamp(&mut bytes)?);
        let mut time = || take_number(&mut bytes).map(Time::from_ntp64);
        let untraced = Untraced { stamp, early: time()?, lost: time()?, unlisted };
        let (latest, mut traces) = (time()?, Traces::default());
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
        let list = Traces { sketch: Sketch::read(Sketch::UNTIMED, Time::ZERO, listed)?, ..Traces::default() };
        let list = Some(list).filter(|list| !list.is_empty());
        traces.sketch = Sketch::read(first & !CONFIRMED, latest, hashes)?;
        Some(Self { traces, untraced, known, ahead, list, listed_since })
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

fn take_stamp(bytes: &mut &[u8]) -> Option<Stamp> {
    let (stamp, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Stamp::from_bytes(*stamp).ok()
}

#[cfg(test)]
mod tests {
    use clock::{RegionId, Stamp, Time};
    use proptest::{
        collection::vec,
        prelude::{ProptestConfig, any, proptest},
    };

    use super::{Known, Told, Trace, Traces, Write, are_traces};
    use crate::progress::FloorParts;

    /// Returns what another node reads of some traces, and of a list.
    fn told(traces: &Traces, list: Option<&Traces>) -> Told {
        Told::read(&traces.write(FloorParts::NONE.untraced(), (&Known::default(), &[]), (Time::ZERO, list))).unwrap()
    }

    fn at(seconds: u64) -> Time {
        Time::from_ntp64((seconds << 32) - 1)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn any_bytes_are_read_without_a_panic(head in 0..70_u8, has_confirmed in any::<bool>(), rest in vec(any::<u8>(), 0..40)) {
            are_traces(&[&[head + 128 * u8::from(has_confirmed)][..], &Stamp::ZERO.to_bytes().repeat(2), &rest].concat());
        }
    }

    #[test]
    fn key_has_a_trace_only_for_the_regions_that_have_written_it() {
        let (key, other, mut traces) = (Trace::of_key(b"key"), Trace::of_key(b"other"), Traces::default());
        traces.add(key.by(RegionId::new(63).unwrap(), false), at(5));
        traces.add(other, at(9));
        traces.coarsen();
        let told = told(&traces, None).traces;
        assert_eq!([1 << 63, !(1 << 63)].map(|regions| told.key_until(key, [regions; 2])), [Some(at(5)), None]);
        assert_eq!(told.key_until(other, [0; 2]), Some(at(9)));
    }

    #[test]
    fn delete_differs_from_an_eviction_while_traces_have_times() {
        let (mut traces, by) = (Traces::default(), |key| Trace::of_key(key).by(RegionId::new(2).unwrap(), false));
        traces.add(by(b"deleted").of(Write::Delete), at(5));
        traces.add(by(b"evicted"), at(9));
        assert_eq!([b"deleted", b"evicted"].map(|key| traces.deleted_until(key, u64::MAX)), [at(5), Time::ZERO]);
        (0..7).for_each(|_| _ = traces.coarsen());
        assert_eq!([b"deleted", b"evicted"].map(|key| traces.deleted_until(key, u64::MAX)), [Time::ZERO; 2]);
        assert!(traces.has_key(Trace::of_key(b"deleted"), u64::MAX));
    }

    #[test]
    fn trace_of_a_drain_ends_more_when_it_has_lost_its_last_bits() {
        let (mut traces, key, [us, eu]) =
            (Traces::default(), Trace::of_key(b"key"), [1, 2].map(|id| RegionId::new(id).unwrap()));
        traces.add(key.by(us, false).of(Write::Drain).until(at(3)), at(9));
        key.until(at(5)).of_member(b"sum", 1 << 1).for_each(|trace| traces.add(trace.of_share(eu), at(9)));
        let until = |traces: &Traces| [1, 2].map(|author| traces.member_until(b"key", b"sum", u64::MAX, 1 << author));
        assert_eq!((until(&traces), traces.has_key(key, u64::MAX)), ([Some(at(3)), Some(at(5))], false));
        (0..7).for_each(|_| _ = traces.coarsen());
        assert_eq!((until(&traces), traces.has_key(key, u64::MAX)), ([Some(at(9)); 2], true));
    }

    #[test]
    fn member_has_a_trace_only_for_the_regions_that_have_written_it() {
        let [mut source, mut traces] = [(); 2].map(|()| Traces::default());
        let of_member = Trace::of_key(b"key").until(at(5)).of_member(b"name", 1 << 2 | 1 << 63);
        of_member.for_each(|trace| source.add(trace, at(9)));
        traces.join(&told(&source, None).traces, 0);
        let until = [2, 3, 63].map(|id| traces.member_until(b"key", b"name", 1 << id, 0));
        assert_eq!((until, traces.latest()), ([Some(at(5)), None, Some(at(5))], at(9)));
        assert_eq!(traces.member_until(b"key", b"other", u64::MAX, 0), None);
        assert!(!traces.has_key(Trace::of_key(b"key"), u64::MAX));
    }

    #[test]
    fn confirmed_trace_keeps_its_kind_and_a_bound_for_its_time() {
        let key = Trace::of_key(b"key");
        let [mut source, mut traces] = [(); 2].map(|()| Traces::default());
        source.add(key.by(RegionId::new(2).unwrap(), true), at(7));
        source.add(Trace::of_key(b"other"), Time::MAX);
        (0..8).for_each(|_| _ = source.coarsen());
        traces.join(&told(&source, None).traces, u64::MAX);
        assert_eq!([[u64::MAX, 0], [0, 1 << 2]].map(|regions| traces.key_until(key, regions)), [None, Some(at(7))]);
    }

    #[test]
    fn list_is_told_beside_the_traces() {
        let (key, other, mut list) = (Trace::of_key(b"key"), Trace::of_key(b"other"), Traces::untimed());
        list.add(key, Time::ZERO);
        let told = told(&Traces::default(), Some(&list));
        assert_eq!([key, other].map(|key| told.list.as_ref().unwrap().has(key)), [true, false]);
        assert!(told.traces.is_empty());
    }
}
