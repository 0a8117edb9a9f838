//! Consumer groups: their positions, their consumers and their pending entries.
//!
//! Each consumer and each pending entry is one member, so the later delivery, claim or acknowledgement wins. A large
//! stream also has them in the order of their [consumers](owner_of). Each node derives that index for itself.
//!
//! One region may remove a consumer while another gives it an entry. The pending entry then outlives the member of its
//! consumer. The entry must stay, so that it can be claimed. So a consumer also exists while it has a pending entry.

use std::{
    collections::BTreeMap,
    iter,
    ops::{Range, RangeInclusive},
};

use xxhash_rust::xxh3::xxh3_64;

use super::{
    CONSUMER, GROUP, Id, PENDING, Position, Stream,
    coding::{Bytes, Reader},
    region_in, region_of, write_past,
};
use crate::{Edit, Pair, View, limits::IDLE_CONSUMER_NOTED_EVERY};

/// The name of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group<'n>(pub &'n [u8]);

/// The times of a consumer, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    /// When it last asked for entries.
    pub seen_ms: u64,
    /// When it last got one.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered, and not acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct Pending<'a> {
    /// The id of the entry.
    pub id: Id,
    /// Who has got it last.
    pub consumer: &'a [u8],
    /// When that was, in milliseconds since the Unix epoch.
    pub delivered_ms: u64,
    /// How often it was delivered.
    pub deliveries: u64,
}

/// Reading.
impl<'n> Group<'n> {
    /// Returns the groups of a stream, in the order of their names.
    pub fn all(stream: Stream<'n>) -> Vec<Self> {
        let names = stream.within(Bytes::within(GROUP), &[]).map(|(name, _)| Self(Reader(name).counted()));
        let mut groups: Vec<_> = names.collect();
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// Returns the position of the group, if it exists.
    pub fn position(self, stream: Stream<'_>) -> Option<Position> {
        stream.within(self.prefix(GROUP), &[]).map(|(_, value)| Position::read(value)).reduce(Position::join)
    }

    /// Returns whether the group exists.
    pub fn exists(self, stream: Stream<'_>) -> bool {
        stream.within(self.prefix(GROUP), &[]).next().is_some()
    }

    /// Returns whether a consumer exists.
    pub fn has_consumer(self, stream: Stream<'_>, name: &[u8]) -> bool {
        self.noted(stream, name).is_some() || self.pending_of(stream, name, Id::MIN..=Id::MAX).next().is_some()
    }

    /// Returns the consumers by their names. One that only its pending entries name has the time of the last of them.
    pub fn consumers(self, stream: Stream<'_>) -> BTreeMap<&[u8], Consumer> {
        let noted = stream.within(self.prefix(CONSUMER), &[]).map(|(name, value)| (name, Consumer::read(value)));
        let mut consumers: BTreeMap<_, _> = noted.collect();
        for (name, (_, seen_ms)) in self.holders(stream) {
            consumers.entry(name).or_insert(Consumer { seen_ms, active_ms: Some(seen_ms) });
        }
        consumers
    }

    /// Returns the pending entry with this id.
    pub fn pending(self, stream: Stream<'_>, id: Id) -> Option<Pending<'_>> {
        stream.0.value(self.prefix(PENDING).id(id)).map(|value| Pending::read(id, value))
    }

    /// Returns the pending entries with these ids, in their order.
    pub fn pending_in<'a>(
        self,
        stream: Stream<'a>,
        ids: RangeInclusive<Id>,
    ) -> impl Iterator<Item = Pending<'a>> + use<'a> {
        let members = stream.within(self.prefix(PENDING), Bytes::default().id(*ids.start()));
        members.map(|(id, value)| Pending::read(Reader(id).id(), value)).take_while(move |it| it.id <= *ids.end())
    }

    /// Returns the pending entries of one consumer with these ids, in their order.
    pub fn pending_of<'a>(
        self,
        stream: Stream<'a>,
        consumer: &[u8],
        ids: RangeInclusive<Id>,
    ) -> impl Iterator<Item = Pending<'a>> {
        let indexed = stream.0.by_owner().map(|index| {
            let ranks = self.ranks_of(index, consumer, &ids);
            let names = index.ascending(ranks.start).take(ranks.len());
            let prefix = self.prefix(PENDING).len();
            names.filter_map(move |(name, _)| {
                Some(Pending::read(Reader(name.get(prefix..)?).id(), stream.0.value(name)?))
            })
        });
        let few = indexed.is_none().then(|| self.pending_in(stream, ids));
        indexed.into_iter().flatten().chain(few.into_iter().flatten()).filter(move |it| it.consumer == consumer)
    }

    /// Returns the greatest id of a pending entry.
    pub fn last_pending(self, stream: Stream<'_>) -> Option<Id> {
        let (name, _) = stream.0.at(stream.0.rank_of(&self.beyond(Id::MAX)).checked_sub(1)?)?;
        name.strip_prefix(&*self.prefix(PENDING)).map(|id| Reader(id).id())
    }

    /// Returns the number of pending entries.
    pub fn pending_count(self, stream: Stream<'_>) -> usize {
        stream.0.rank_of(&self.beyond(Id::MAX)) - stream.0.rank_of(&self.prefix(PENDING))
    }

    /// Returns the number of pending entries of each consumer that has any.
    pub fn pending_counts(self, stream: Stream<'_>) -> BTreeMap<&[u8], usize> {
        self.holders(stream).into_iter().map(|(name, (count, _))| (name, count)).collect()
    }

    /// Returns the consumers that have pending entries: how many, and when the last one was delivered.
    fn holders(self, stream: Stream<'_>) -> BTreeMap<&[u8], (usize, u64)> {
        let mut holders = BTreeMap::new();
        let Some(index) = stream.0.by_owner() else {
            for pending in self.pending_in(stream, Id::MIN..=Id::MAX) {
                let holder: &mut (usize, u64) = holders.entry(pending.consumer).or_default();
                *holder = (holder.0 + 1, pending.delivered_ms);
            }
            return holders;
        };
        let pending_at = |rank| Some(Pending::read(Id::MIN, stream.0.value(index.at(rank)?.0)?));
        let holder = |name| {
            let ranks = self.ranks_of(index, name, &(Id::MIN..=Id::MAX));
            Some((name, (ranks.len(), pending_at(ranks.clone().next_back()?)?.delivered_ms)))
        };
        holders.extend(stream.within(self.prefix(CONSUMER), &[]).filter_map(|(name, _)| holder(name)));
        if holders.values().map(|(count, _)| count).sum::<usize>() != self.pending_count(stream) {
            // The index has the consumers of all groups. Each takes one step, however many entries it has.
            let next = |it: &Pending<'_>| pending_at(index.count_before(|owner, _| owner <= xxh3_64(it.consumer)));
            let all = iter::successors(pending_at(0), next).take(index.len());
            holders.extend(all.filter_map(|pending| holder(pending.consumer)));
        }
        holders
    }

    /// Returns the times of a consumer that has a member.
    fn noted(self, stream: Stream<'_>, name: &[u8]) -> Option<Consumer> {
        stream.0.value(self.prefix(CONSUMER).raw(name)).map(Consumer::read)
    }

    /// Returns where the pending entries of a consumer with these ids are in the index.
    fn ranks_of(self, index: View<'_>, consumer: &[u8], ids: &RangeInclusive<Id>) -> Range<usize> {
        let owner = xxh3_64(consumer);
        let rank = |bound: &[u8]| index.count_before(|number, name| (number, name) < (owner, bound));
        rank(self.prefix(PENDING).id(*ids.start()))..rank(&self.beyond(*ids.end()))
    }

    /// Returns the first name after that of a pending entry.
    fn beyond(self, id: Id) -> Bytes {
        let mut name = self.prefix(PENDING);
        name.id(id).raw(&[0]);
        name
    }

    #[inline(always)]
    fn prefix(self, space: u8) -> Bytes {
        let mut name = Bytes::within(space);
        name.counted(self.0);
        name
    }
}

/// Writing.
impl Group<'_> {
    /// Creates the group. Drops what a former one has left, because another region used it while it was destroyed.
    pub fn create(self, edit: &mut Edit<'_>, position: &Position) {
        [CONSUMER, PENDING].into_iter().for_each(|space| self.remove_all(edit, space));
        self.advance(edit, position);
    }

    /// Removes the group with all that belongs to it. The stream stays.
    pub fn destroy(self, edit: &mut Edit<'_>) {
        let past = Stream(edit.view()).past();
        [GROUP, CONSUMER, PENDING].into_iter().for_each(|space| self.remove_all(edit, space));
        if edit.view().is_empty() {
            write_past(edit, past);
        }
    }

    /// Stores a position that covers the present one. It replaces those of this region's former writers that are here.
    pub fn advance(self, edit: &mut Edit<'_>, position: &Position) {
        let writers = Stream(edit.view()).within(self.prefix(GROUP), &[]).map(|(writer, _)| Reader(writer).number());
        let former: Vec<_> = writers.filter(|it| *it != edit.writer() && region_in(*it) == region_of(edit)).collect();
        edit.put(&**self.prefix(GROUP).number(edit.writer()), position.write(&mut Bytes::default()));
        former.into_iter().for_each(|writer| _ = edit.remove(self.prefix(GROUP).number(writer)));
    }

    /// Stores any position, in the place of those of all regions.
    pub fn reset(self, edit: &mut Edit<'_>, position: &Position) {
        self.remove_all(edit, GROUP);
        self.advance(edit, position);
    }

    /// Notes that a consumer has asked for entries, and whether it `has_got` any. Returns whether it is new.
    pub fn note_consumer(self, edit: &mut Edit<'_>, name: &[u8], now_ms: u64, has_got: bool) -> bool {
        let before = self.noted(Stream(edit.view()), name);
        let active_ms = if has_got { Some(now_ms) } else { before.and_then(|before| before.active_ms) };
        // Each write may undo a delete in another region, and costs a message on every link.
        let pause = if edit.is_shared() && !has_got { IDLE_CONSUMER_NOTED_EVERY.as_millis() as u64 } else { 1 };
        if before.is_none_or(|before| before.active_ms != active_ms || before.seen_ms.abs_diff(now_ms) >= pause) {
            edit.put(&**self.prefix(CONSUMER).raw(name), Bytes::default().number(now_ms).optional(active_ms));
        }
        before.is_none()
    }

    /// Removes a consumer and its pending entries. Returns their number, if it existed.
    pub fn remove_consumer(self, edit: &mut Edit<'_>, name: &[u8]) -> Option<usize> {
        let own = self.pending_of(Stream(edit.view()), name, Id::MIN..=Id::MAX);
        let ids: Vec<_> = own.map(|pending| pending.id).collect();
        let count = ids.into_iter().filter(|id| self.acknowledge(edit, *id)).count();
        (edit.remove(self.prefix(CONSUMER).raw(name)) || count > 0).then_some(count)
    }

    /// Makes an entry pending, or changes it.
    pub fn put_pending(self, edit: &mut Edit<'_>, pending: Pending<'_>) {
        edit.put(&**self.prefix(PENDING).id(pending.id), pending.write(&mut Bytes::default()));
    }

    /// Makes entries pending that are delivered for the first time. Their ids ascend.
    pub fn put_delivered(self, edit: &mut Edit<'_>, ids: &[Id], consumer: &[u8], delivered_ms: u64) {
        const RUN: usize = 16;
        let (prefix, value) = (self.prefix(PENDING), &mut Bytes::default());
        let value = Pending { id: Id::MIN, consumer, delivered_ms, deliveries: 1 }.write(value);
        for ids in ids.chunks(RUN) {
            let (mut bytes, mut bounds, mut names) = (Bytes::default(), [0; RUN + 1], [&[][..]; RUN]);
            bounds[1..].iter_mut().zip(ids).for_each(|(end, id)| *end = bytes.raw(&prefix).id(*id).len());
            (0..ids.len()).for_each(|at| names[at] = &bytes[bounds[at]..bounds[at + 1]]);
            edit.put_pending(&names[..ids.len()], value);
        }
    }

    /// Ends a pending entry, even if only another region knows it. Returns whether it was pending here.
    pub fn acknowledge(self, edit: &mut Edit<'_>, id: Id) -> bool {
        edit.remove(self.prefix(PENDING).id(id))
    }

    fn remove_all(self, edit: &mut Edit<'_>, space: u8) {
        edit.remove_within(&self.prefix(space));
    }
}

/// Returns the number that stands for the consumer of a member, if that is a pending entry.
#[inline]
pub(crate) fn owner_of((name, value): Pair<'_>) -> Option<u64> {
    (name.first() == Some(&PENDING)).then(|| xxh3_64(Pending::read(Id::MIN, value).consumer))
}

impl Consumer {
    fn read(value: &[u8]) -> Self {
        let value = &mut Reader(value);
        Self { seen_ms: value.number(), active_ms: value.optional() }
    }
}

impl<'a> Pending<'a> {
    /// Returns the milliseconds since the delivery. The clock of another region may be ahead.
    pub const fn idle_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.delivered_ms)
    }

    fn write<'b>(&self, value: &'b mut Bytes) -> &'b [u8] {
        value.number(self.delivered_ms).number(self.deliveries).raw(self.consumer)
    }

    fn read(id: Id, value: &'a [u8]) -> Self {
        let mut value = Reader(value);
        Self { id, delivered_ms: value.number(), deliveries: value.number(), consumer: value.0 }
    }
}
