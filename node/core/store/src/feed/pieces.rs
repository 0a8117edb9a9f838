//! Sends collections, in [pieces](crate::collection::Piece).
//!
//! What a consumer needs of a collection usually fits into one piece, which is sent in the place of a record. The rest
//! of a larger one is a [`Job`] of its lane: one piece for each hold of the lock, with the tail in between. The end of
//! a scan and the next watermark wait for all jobs.

use std::{collections::BTreeMap, mem};

use clock::{Stamp, Time};
use node_protocol::slot::{Slot, SlotSet};

use super::{FeedItem, Vocabulary, context::Context, lane::Lane};
use crate::{
    collection::{Cut, Head, Piece, Place, Stored, Wanted},
    limits::{CREATION_REMOVALS_MAX, PIECE_MEMBERS, RETOLD_TRACE_BYTES_MAX, STALLED_AFTER},
    memory::Entry,
    progress::{Seen, all_of},
    records::{Kind, Reach, Record, Sabotage, State, bit},
    stripe::{LATE_EXTENSION_MAX, Stripe},
};

/// The collections of a lane whose pieces are not all sent.
#[derive(Debug, Default)]
pub(super) struct Jobs(BTreeMap<(Slot, Box<[u8]>), Job>);

#[derive(Debug)]
struct Job {
    wanted: Wanted,
    next: Place,
    /// The state of the collection in which the job has begun.
    began: Epoch,
    /// The floor of the collection in the latest piece.
    gone: Stamp,
    /// What is wanted after that.
    again: Option<Wanted>,
    standing: Standing,
}

/// How much the consumer has seen of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// [Nothing](Context::is_blank) of other regions.
    Blank,
    /// All that was forgotten here.
    Abreast,
    /// Neither is known.
    Unknown,
}

/// The pieces of one job only fit together as long as this stays the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Epoch {
    born: Stamp,
    gone: Stamp,
    dropped: Time,
    is_whole: bool,
}

/// The collection of an entry, with its head decoded.
#[derive(Clone, Copy)]
struct Held<'a> {
    entry: Entry<'a>,
    stored: Stored<'a>,
    head: &'a Head,
}

impl Jobs {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.0.keys().map(|(slot, _)| *slot)
    }

    pub(super) fn keep_only(&mut self, slots: &SlotSet) {
        self.0.retain(|(slot, _), _| slots.contains(*slot));
    }

    /// Takes over the jobs that were begun during a hold.
    #[inline]
    pub(super) fn take_over(&mut self, context: &Context<'_>) {
        while let Some((key, job)) = context.begun.borrow_mut().0.pop_first() {
            self.add(key, job);
        }
    }

    fn add(&mut self, key: (Slot, Box<[u8]>), job: Job) {
        let Some(former) = self.0.get_mut(&key) else { return drop(self.0.insert(key, job)) };
        for wanted in job.again.into_iter().chain([job.wanted]) {
            former.again = Some(former.again.as_ref().map_or_else(|| wanted.clone(), |again| again.join(&wanted)));
        }
    }
}

impl Epoch {
    fn of(stripe: &Stripe, slot: Slot, head: &Head) -> Self {
        Self { born: head.born, gone: head.gone, dropped: head.dropped, is_whole: stripe.is_complete(slot, head) }
    }
}

impl Context<'_> {
    /// Emits what is wanted of the collection of an entry, or a marker if the consumer cannot have it.
    pub(super) fn emit_collection(
        &self,
        stripe: &Stripe,
        slot: Slot,
        entry: Entry<'_>,
        wanted: (Wanted, Standing),
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        let Some(stored) = stripe.stored(entry) else { return 0 };
        self.emit_held(stripe, slot, Held { entry, stored, head: &stored.head() }, wanted, emit)
    }

    fn emit_held(
        &self,
        stripe: &Stripe,
        slot: Slot,
        held @ Held { entry, stored, head }: Held<'_>,
        (wanted, standing): (Wanted, Standing),
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        let key = entry.key();
        let rule = self.other_region().map(|region| (stripe.prefixes.rule(key), region));
        if rule.is_some_and(|(rule, _)| rule.reach == Reach::Nothing) {
            return 0;
        }
        let is_withheld = rule.is_some_and(|(rule, region)| !rule.shares_values_with(region));
        let needed = if stored.shape().is_patched() { Vocabulary::All } else { Vocabulary::Collections };
        if is_withheld || self.vocabulary < needed {
            let marker = || Record { key, stamp: head.written(), state: State::Evicted };
            let record = stripe.as_string(entry).filter(|_| !is_withheld).unwrap_or_else(marker);
            return emit(&FeedItem::Record { slot, record });
        }
        let began = Epoch::of(stripe, slot, head);
        let mut job = Job { wanted, next: Place::default(), began, gone: head.gone, again: None, standing };
        if !job.began.is_whole && stripe.settings.is_sabotaged(Sabotage::SilentDrop) {
            return 0;
        }
        let (bytes, has_more) = self.emit_piece(stripe, slot, held, &mut job, emit);
        if has_more {
            self.begun.borrow_mut().add((slot, key.into()), job);
        }
        bytes
    }

    /// Emits the changes of a collection that the log names from a position on. The earliest of them has this time.
    pub(super) fn emit_recent(
        &self,
        stripe: &Stripe,
        slot: Slot,
        entry: Entry<'_>,
        (from, touched): (Time, u64),
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        let Some(stored) = stripe.stored(entry) else { return 0 };
        let mut head = Head::EMPTY;
        let held = Held { entry, stored, head: stored.head_in(&mut head) };
        let under = held.head.whole_under();
        let is_forgotten = from <= under && under > Time::ZERO && !stripe.settings.is_sabotaged(Sabotage::NoWhole);
        let is_late = self.now.wall.since(from) > LATE_EXTENSION_MAX;
        // Beside a dead region, the consumer may have forgotten the key early. Only a copy can show that nothing is missing.
        let is_stalled =
            || self.other_region().is_some() && self.now.wall.since(stripe.knowledge.arrived(slot)) > STALLED_AFTER;
        let is_doubted = held.head.born.time >= from && stored.removed() <= CREATION_REMOVALS_MAX && is_stalled();
        let is_whole =
            is_forgotten || is_doubted || is_late && self.may_have_expired(stored, |stamp| stamp.time >= from);
        // A region has joined, so the time up to which all are seen does not vouch for a creation.
        let is_unvouched = || {
            (stripe.floor(slot) > Stamp::ZERO || held.head.born.time >= from)
                && stripe.knowledge.arrived(slot) == Time::ZERO
        };
        // Agreement: a region returns, and the log names changes that were evicted behind the frontier. Without this
        // node's `seen`, the consumer could not tell that it is behind `lost` and lacks those changes.
        let is_lost = from <= held.head.lost && held.head.is_partial();
        let bytes = if is_whole || is_lost || is_unvouched() { self.emit_seen(stripe, slot, emit) } else { 0 };
        let wanted = if is_whole { Wanted::Whole } else { Wanted::Recent { from, touched } };
        bytes + self.emit_held(stripe, slot, held, (wanted, Standing::Unknown), emit)
    }

    /// Returns whether the consumer is a replica that gets a new expiry. If that comes late, the replica has dropped
    /// the collection, and cannot ask for it.
    pub(super) fn may_have_expired(&self, stored: Stored<'_>, is_news: impl Fn(Stamp) -> bool) -> bool {
        self.feeds_mirror() && is_news(stored.head().expiry_since())
    }

    /// Returns whether a consumer that has seen `since` has nothing of other regions. It takes over what was seen here,
    /// and with that what was lost.
    pub(super) fn is_blank(&self, since: &Seen) -> bool {
        since.iter().all(|(of, time)| of.region() == self.consumer.region() || time <= self.matrix.birth(of))
    }

    /// Returns the standing of a consumer that has seen `since`, as far as it matters for an entry.
    pub(super) fn standing(&self, stripe: &Stripe, slot: Slot, entry: Entry<'_>, since: &Seen) -> Standing {
        let is_abreast = || {
            // An origin sends the records of its predecessors before its own watermark.
            let mut seen = since.with(|of, time| Some(if time > self.matrix.birth(of) { time } else { Time::ZERO }));
            seen.clone().iter().for_each(|(of, time)| seen.advance(all_of(of.region()), time));
            stripe.knowledge.forgotten(slot).doubt(&seen) == Time::ZERO
        };
        if self.is_blank(since) {
            Standing::Blank
        } else if entry.kind() == Kind::Evicted && self.other_region().is_some() && is_abreast() {
            Standing::Abreast
        } else {
            Standing::Unknown
        }
    }

    /// Returns the time up to which the consumer may be told that writes of unnamed origins are lost.
    pub(super) fn settled(&self, stripe: &Stripe) -> Time {
        if self.other_region().is_some() { stripe.settings.frontier() } else { Time::MAX }
    }

    /// Emits the next piece of a job. Returns its size, and whether the job has more.
    fn emit_piece(
        &self,
        stripe: &Stripe,
        slot: Slot,
        Held { entry, stored, head }: Held<'_>,
        job: &mut Job,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> (usize, bool) {
        let has_forgotten_early = stripe.knowledge.has_forgotten_early_of(slot, entry.key(), head.gone);
        let knows_consumer = || stripe.knowledge.known_of(slot, self.consumer.region()) > Time::ZERO;
        // A home moves, and a client gets an id from the new one. Without the share of the former home, the client's
        // region would have the write and serve a lower id.
        let may_leave_out = || self.vocabulary == Vocabulary::All && !stripe.prefixes.rule(entry.key()).has_home;
        let cut = Cut {
            wanted: &job.wanted,
            from: &job.next,
            is_whole: job.began.is_whole,
            is_concerned: job.began.gone > Stamp::ZERO && (has_forgotten_early || knows_consumer()),
            regions: stripe.settings.peers() | bit(self.own),
            // To an older node the same bit says that the floors end none of its region's writes.
            ends_only_seen: !has_forgotten_early && (self.vocabulary == Vocabulary::All || !knows_consumer()),
            speaks_for: &|stamp| self.answers_for(stamp.origin, slot),
            is_on_its_way: &|stamp| self.is_on_its_way(stripe, slot, stamp) && may_leave_out(),
            is_lost: &|stamp| job.standing == Standing::Blank && stamp.origin.region() != self.consumer.region(),
            knows_forgotten: job.standing == Standing::Abreast
                && head.lost <= stripe.knowledge.floor_parts(slot).lost(),
            is_local: self.other_region().is_none(),
            is_mirrored: self.copies_fills() && self.other_region().is_none() && self.vocabulary == Vocabulary::All,
            settled: self.settled(stripe).min(entry.stamp().time),
            arrived: &|| stripe.knowledge.arrived(slot).min(self.now.wall.max(entry.stamp().time)),
        };
        let mut bytes = self.piece.borrow_mut();
        let rest = cut.write(stored, head, &mut bytes);
        let piece = Piece { key: entry.key(), stamp: entry.stamp(), bytes: &bytes };
        let size = emit(&FeedItem::Piece { slot, piece });
        match rest {
            Some((next, true)) => (job.wanted, job.next) = (Wanted::Whole, next),
            Some((next, false)) => job.next = next,
            None => {
                let Some(wanted) = job.again.take() else { return (size, false) };
                (job.wanted, job.next, job.began) = (wanted, Place::default(), Epoch::of(stripe, slot, head));
            }
        }
        (size, true)
    }
}

impl Lane {
    /// Sends the next piece of a job. Returns the number of members that this counts for.
    pub(super) fn continue_job(
        &mut self,
        stripe: &Stripe,
        context: &Context<'_>,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        self.jobs.take_over(context);
        let Some(((slot, key), mut job)) = self.jobs.0.pop_first() else { return 0 };
        let entry = stripe.entries_at(stripe.address(slot, &key)).find(|entry| entry.is_record_of(&key));
        let held = entry.and_then(|entry| Some((entry, stripe.stored(entry)?)));
        let now = held.map(|(_, stored)| Epoch::of(stripe, slot, &stored.head()));
        let (Some((entry, stored)), Some(now)) = (held, now.filter(|now| now.is_whole || !job.began.is_whole)) else {
            // A scan finds out what has become of the key.
            self.begin_again(slot);
            return 1;
        };
        let has_forgotten = now.gone > job.began.gone && job.wanted != Wanted::Whole && job.wanted.has(now.gone);
        if (Epoch { gone: job.began.gone, ..now }) != job.began || has_forgotten {
            job = Job { wanted: Wanted::Whole, next: Place::default(), began: now, again: None, ..job };
        }
        if (self.scan.is_some() || !self.waiting.is_empty()) && job.again.take().is_some() {
            // Scans wait for all jobs, and a collection that changes all the time would always have one.
            self.queue(slot);
        }
        // Finality: members are removed and forgotten early between two pieces. Without their traces, the consumer would
        // take the new floor and keep them.
        let is_early = mem::replace(&mut job.gone, now.gone) < now.gone && now.gone.time > stripe.settings.frontier();
        if let Some(scan) = self.scan.as_mut().filter(|scan| scan.slot == slot) {
            scan.tell_traces(stripe, context, if is_early { usize::MAX } else { RETOLD_TRACE_BYTES_MAX }, emit);
        }
        context.emit_seen(stripe, slot, emit);
        let held = Held { entry, stored, head: &stored.head() };
        let (_, has_more) = context.emit_piece(stripe, slot, held, &mut job, emit);
        self.jobs.0.extend(has_more.then_some(((slot, key), job)));
        PIECE_MEMBERS
    }
}
