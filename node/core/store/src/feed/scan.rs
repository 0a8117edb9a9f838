//! The scan of a slot: sends everything that the consumer lacks there.
//!
//! A slot needs a scan in any of these cases:
//! - The log has dropped items that the consumer lacks.
//! - A record was forgotten before it was sent.
//! - The consumer lacks records of an origin that is silent.
//! - This node refused a record, and the consumer may hold something older of its key.
//! - The consumer is a mirror, and the log has dropped the key of an eviction.
//! - The consumer asked for a clone.
//!
//! When the scan of a slot begins, the feed notes what this node has `seen` there. When the scan is complete, the
//! consumer has seen that too, and is told so ([`FeedItem::SlotEnd`]). If the consumer's least `seen` lies under the
//! slot's floor, a record that it may still hold was forgotten here. Then it gets the slot *whole*, with the floor, and
//! drops what is in doubt and was not sent (`whole`). If the floor rises past the consumer during a scan that is not
//! whole, the scan begins again as a whole one.
//!
//! If this node received a slot whole itself, and dropped something of it, it also sends the slot whole, whatever its
//! consumer has seen. Only the source knows why that was necessary; the reason may concern regions that this node has
//! not heard of.
//!
//! A scan also sends the slot's traces: before the records, and again if they have changed meanwhile.
//!
//! # One run
//! A scan is sent during one hold of the stripe's lock, and the consumer applies it at once. So the consumer goes from
//! one state of the slot to another. A slot that is too large to walk in one hold is first *surveyed*, in several
//! holds: the scan notes which keys it has to send, and then sends these and the ones that have changed meanwhile. If
//! that is more than [`RUN_KEYS_MAX`] keys or [`RUN_BYTES_MAX`], the slot is sent in pieces, with the tail in between.

use std::{cell::LazyCell, collections::BTreeSet};

use clock::{Origin, Stamp, Time};
use node_protocol::slot::Slot;

use super::{
    FeedItem, Scope, Vocabulary,
    context::Context,
    lane::{Claims, Lane},
};
use crate::{
    limits::{FEED_BYTES_PER_HOLD, RETOLD_TRACE_BYTES_MAX, RUN_BYTES_MAX, RUN_KEYS_MAX, SCAN_ENTRIES_PER_HOLD},
    memory::{Entry, LogPosition},
    progress::{Forgotten, Known, Seen, SeenTable, Traces, Untraced, is_real},
    records::{Address, Kind, Sabotage, bit},
    stripe::{ScanPosition, Stretch, Stripe},
};

/// What one hold sends of a slot that fits into a run, and of one that does not. One more entry finds the end.
const RUN: Stretch = Stretch { entries: RUN_KEYS_MAX + 1, bytes: RUN_BYTES_MAX };
const PIECE: Stretch = Stretch { entries: SCAN_ENTRIES_PER_HOLD, bytes: FEED_BYTES_PER_HOLD };

/// A scan of one slot in progress.
#[derive(Debug)]
pub(super) struct Scan {
    pub(super) slot: Slot,
    stage: Stage,
    position: ScanPosition,
    pub(super) whole: bool,
    /// What the consumer had seen of the slot before.
    since: Seen,
    /// For each relevant origin, a time below all its writes that the consumer lacks; and the least of these.
    lows: Vec<(Origin, Time)>,
    low: Time,
    /// What this node had seen when the scan began.
    seen: Seen,
    /// The regions of which it claims less than that, as bits.
    held_back: u64,
    telling: Telling,
}

/// What a scan tells the consumer about the names that its slot has forgotten.
#[derive(Debug)]
struct Telling {
    /// What the slot had of each region when the scan began.
    known: Known,
    /// Whether the consumer needs that even if there are no traces.
    is_due: bool,
    /// The versions of the traces and the list that the consumer was told, and what has left none.
    told: Option<([u64; 2], Untraced)>,
}

#[derive(Debug)]
enum Stage {
    /// The slot is large, and the scan finds out what it has to send.
    Surveying(Survey),
    /// Nothing was sent yet. The next hold sends as much as a run may have, or else a piece.
    Beginning { is_run: bool },
    /// A piece was sent.
    Sending,
    /// Only the rest of large collections is left to send.
    Ending(Floor),
}

/// What a slot had forgotten when its scan had sent all keys.
///
/// Finality: a key is sent, deleted and forgotten while the large collections follow. With the later floor, the consumer
/// would keep the key and count that delete as applied.
#[derive(Debug)]
struct Floor {
    stamp: Stamp,
    /// What it stands for, if the scan is whole and the floor is above zero.
    forgotten: Option<Forgotten>,
}

#[derive(Debug)]
struct Survey {
    /// The end of the log when the survey began.
    began: LogPosition,
    keys: BTreeSet<Address>,
    /// The size of their entries.
    bytes: usize,
}

impl Lane {
    /// Continues the current scan, or begins that of the next waiting slot. Returns the number of entries examined. A
    /// complete scan adds to the `claims`.
    pub(super) fn scan(
        &mut self,
        stripe: &mut Stripe,
        context: &Context<'_>,
        seen: &SeenTable,
        claims: &mut Claims,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        if !self.jobs.is_empty() {
            return 0;
        }
        let next = self.scan.take().or_else(|| {
            let slot = self.waiting.pop_front()?;
            // From here on the tail must send changes to entries that the scan has already passed.
            self.queued.remove(slot);
            Some(Scan::new(slot, self.reset.remove(&slot), stripe, context, seen))
        });
        let Some(mut scan) = next else { return 0 };
        if !scan.whole && scan.must_be_whole(stripe, context, false) {
            // The floor rose past the consumer during the scan.
            scan = Scan::new(scan.slot, true, stripe, context, seen);
        }
        if !context.is_blank(&scan.since) {
            context.relay.decline(context.forgotten_gaps(stripe, scan.slot, &scan.since));
        }
        let mut looks = 0;
        // A region that has joined since then has brought older removals, which may be forgotten by now.
        let has_all = stripe.knowledge.has_welcomed_before(self.caught_up);
        let is_sent = scan.step(stripe, context, if has_all { self.caught_up } else { Time::ZERO }, &mut looks, emit);
        self.jobs.take_over(context);
        let has_just_sent = is_sent && !scan.has_sent_keys();
        if has_just_sent {
            let stamp = stripe.floor(scan.slot);
            let forgotten = (scan.whole && stamp > Stamp::ZERO).then(|| stripe.knowledge.forgotten(scan.slot));
            scan.stage = Stage::Ending(Floor { stamp, forgotten });
        }
        if is_sent && (has_just_sent || self.jobs.is_empty()) {
            scan.tell_traces(stripe, context, usize::MAX, emit);
        }
        let floor = match scan.stage {
            Stage::Ending(floor) if self.jobs.is_empty() => floor,
            _ => {
                if has_just_sent && let Stage::Ending(Floor { forgotten: Some(forgotten), .. }) = &scan.stage {
                    // All keys were named, so the forgotten ones end in this run, and not after the large collections.
                    emit(&FeedItem::SlotForgotten { slot: scan.slot, forgotten: forgotten.clone() });
                }
                self.scan = Some(scan);
                return looks;
            }
        };
        let Scan { slot, whole, seen: mut claimed, mut held_back, .. } = scan;
        if let declined @ 1.. = context.relay.declined() {
            (claimed, held_back) = (context.relay.limit(&claimed, &seen.of(slot)), held_back | declined);
        }
        self.held_back.remove(&slot);
        self.held_back.extend((held_back != 0).then_some((slot, held_back)));
        let is_copied = context.vocabulary >= Vocabulary::Collections && context.scope == Scope::Everything;
        if is_copied {
            // A node that may take the slot over has to ask for the same keys. Those with a marker were sent already.
            for part in stripe.lacking_parts(slot) {
                // A marker would admit the value under the floor, even from a region that has missed its delete.
                let lack = FeedItem::Lack { slot, key: part.key, stamp: part.stamp };
                emit(&if part.life == part.stamp { lack } else { FeedItem::Part { slot, part } });
            }
        }
        if let Some(forgotten) = floor.forgotten {
            emit(&FeedItem::SlotForgotten { slot, forgotten });
        }
        claims.push((slot, claimed.clone()));
        emit(&FeedItem::SlotEnd { slot, floor: whole.then_some(floor.stamp), seen: claimed });
        looks
    }
}

impl Scan {
    fn new(slot: Slot, is_reset: bool, stripe: &mut Stripe, context: &Context<'_>, consumer: &SeenTable) -> Self {
        let mut since = context.matrix.with_births(&consumer.of(slot));
        // Records of other origins in the consumer's region are sent unless the consumer has reported them as seen.
        // Those origins may have ended without this node having heard of it, and then no other node may send the
        // records that replaced theirs.
        let mut sent_since = since.clone();
        sent_since.advance(context.consumer, Time::MAX);
        let known = stripe.seen().origins().chain(stripe.knowledge.heard().origins()).chain([context.consumer]);
        for origin in known.filter(|origin| context.is_the_consumers(*origin, slot)) {
            since.advance(origin, Time::MAX);
        }
        // Nothing is claimed as seen of the consumer's own region. That region may have begun a new incarnation, and a
        // node that learns of it later must still find the records that it lacks.
        let is_claimed = |origin| origin == context.consumer || !context.is_the_consumers(origin, slot);
        // Succession: this node resigns, its predecessor returns a late watermark, and its successor has not got that.
        let (own, promised) = (stripe.origin(), context.promised_max(stripe));
        let passed_on = promised.max(stripe.knowledge.birth());
        let limited =
            |origin: Origin, time: Time| if origin.region() == own.region() { time.min(passed_on) } else { time };
        let mut seen = stripe.seen().of(slot).with(|origin, time| is_claimed(origin).then(|| limited(origin, time)));
        // For a silent origin, records heard ahead of its last watermark count as well: they may already be forgotten
        // here.
        let mut reached = stripe.knowledge.heard().of(slot);
        reached.join(&seen);
        if context.scope.claims(own) && context.covers.get(&own).is_none_or(|cover| cover.slots.contains(slot)) {
            // In a slot that this node does not own, a replica may still hold records from before this origin gave the
            // slot away.
            seen.advance(own, stripe.watermark(context.now.wall).min(promised));
            // A replica stamps nothing, so the primary that it returns records to is not behind it.
            if is_real(own) {
                reached.advance(own, seen.at(own));
            }
        }
        let floor = stripe.floor(slot).time;
        if floor > Time::ZERO && floor <= seen.base() {
            // The origin of what was forgotten may no longer be listed, and this node may never have heard its record.
            reached.advance(stripe.knowledge.rest(), floor);
        }
        let origins = since.iter().chain(reached.iter()).map(|(origin, _)| origin);
        let is_behind = |origin| reached.listed(origin).is_some_and(|reached| since.at(origin) < reached);
        // A third region that is away must not make every scan whole.
        let is_third = |origin: Origin| ![context.own, context.consumer.region()].contains(&origin.region());
        let is_level = |origin| is_third(origin) && reached.listed(origin).is_some_and(|time| time > Time::ZERO);
        let counts = |origin: &Origin| is_behind(*origin) || context.matrix.speaks(*origin, slot) && !is_level(*origin);
        let lacks_after = lacks_after(&since, &reached, context);
        let lows: Vec<_> = origins.filter(counts).map(|origin| (origin, lacks_after(origin))).collect();
        let low = lows.iter().map(|(_, time)| *time).min().unwrap_or(Time::ZERO);
        let stage = if stripe.table(slot).len() < SCAN_ENTRIES_PER_HOLD {
            Stage::Beginning { is_run: true }
        } else {
            Stage::Surveying(Survey { began: stripe.log.end(), keys: BTreeSet::new(), bytes: 0 })
        };
        let position = stripe.scan_start(slot);
        let known = stripe.knowledge.known(slot);
        let is_due = known.absent().next().is_some() || stripe.knowledge.has_forgotten_early(slot);
        let telling = Telling { known, is_due, told: None };
        let mut scan =
            Self { slot, stage, position, whole: false, since: sent_since, lows, low, seen, held_back: 0, telling };
        scan.whole = scan.must_be_whole(stripe, context, is_reset);
        scan.telling.is_due |= scan.whole && floor > Time::ZERO;
        scan
    }

    /// Returns whether the scan will send the slot's changes up to its end, so that the tail has to leave them out.
    pub(super) const fn is_surveying(&self) -> bool {
        matches!(self.stage, Stage::Surveying(_))
    }

    /// Returns whether only the rest of large collections is left to send.
    pub(super) const fn has_sent_keys(&self) -> bool {
        matches!(self.stage, Stage::Ending(_))
    }

    /// Returns whether something that the consumer may hold was forgotten here, or was dropped because the slot arrived
    /// here whole (`is_reset`).
    fn must_be_whole(&self, stripe: &Stripe, context: &Context<'_>, is_reset: bool) -> bool {
        let table = stripe.table(self.slot);
        // A snapshot is told of evictions only here, and its loader has to know that there were some.
        let is_unseen = |(of, time)| of == context.consumer || time <= context.matrix.birth(of);
        let is_first_copy = || context.feeds_mirror() && self.since.iter().all(is_unseen);
        let may_differ = context.copies_fills() && self.low < table.differs_until
            || (context.tells_evictions || is_first_copy()) && self.low < table.evicted.time;
        let is_resent = context.other_region().is_some() && self.low < stripe.resends.due(self.slot);
        // Watermarks also rise without writes: the last one of a former primary may arrive under much later floors.
        let has_written = |&&(origin, low): &&(Origin, Time)| {
            origin == stripe.origin() || !is_real(origin) || stripe.knowledge.latest_write(self.slot, origin) > low
        };
        let is_under_floor = |low: Time| low < table.floor.time;
        let lacks_forgotten = is_under_floor(self.low)
            && (self.lows.is_empty() || self.lows.iter().filter(has_written).any(|(_, low)| is_under_floor(*low)));
        (is_reset || lacks_forgotten || may_differ || is_resent) && !stripe.settings.is_sabotaged(Sabotage::NoReset)
    }

    /// Emits the traces of the slot if they are news, and take no more than `bytes_max`.
    pub(super) fn tell_traces(
        &mut self,
        stripe: &Stripe,
        context: &Context<'_>,
        bytes_max: usize,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) {
        tell_traces(&mut self.telling, (stripe, self.slot), context, bytes_max, emit);
    }

    /// Does what fits into one hold of the lock. Returns whether all records are sent.
    fn step<E: FnMut(&FeedItem<'_>) -> usize>(
        &mut self,
        stripe: &Stripe,
        context: &Context<'_>,
        caught_up: Time,
        looks: &mut usize,
        emit: &mut E,
    ) -> bool {
        let (slot, whole, since, low) = (self.slot, self.whole, &self.since, self.low.max(caught_up));
        let is_wanted = |entry: Entry<'_>| match stripe.stored(entry) {
            Some(stored) => stripe.wanted_of(stored, whole, since, low).is_some(),
            None => stripe.is_wanted(entry.stamp(), whole, since) || stripe.is_wanted(entry.newest(), whole, since),
        };
        let (mut has_vouched, claimed, held_back) = (false, &mut self.seen, &mut self.held_back);
        let mut send = |entry: Entry<'_>, emit: &mut E| {
            let is_news = |write: Stamp| write.time > since.at(write.origin) && !context.is_blank(since);
            context.relay.decline(context.relay.gaps_in(stripe, slot, entry, is_news));
            let is_first = !has_vouched && is_wanted(entry);
            has_vouched |= is_first;
            let bytes = if is_first { context.emit_seen(stripe, slot, emit) } else { 0 };
            // The consumer has its own writes, and no other feed would bring them.
            let is_awaited = |origin| !context.answers_for(origin, slot) && !context.is_the_consumers(origin, slot);
            if let Some(head) = stripe.stored(entry).map(|stored| stored.head()) {
                let untold = head.lacks.iter().filter(|it| is_awaited(it.origin));
                untold.for_each(|lacked| *held_back |= hold_back(claimed, lacked, since, stripe, context));
            } else if entry.kind() == Kind::Evicted
                && is_awaited(entry.stamp().origin)
                && stripe.prefixes.rule(entry.key()).is_everywhere()
                && entry.stamp().time > stripe.settings.confirmed().min(context.matrix.birth(context.consumer))
            {
                *held_back |= hold_back(claimed, entry.stamp(), since, stripe, context);
            }
            bytes + context.emit_scanned(stripe, slot, entry, (whole, since, low), emit)
        };
        let limits = match &mut self.stage {
            Stage::Surveying(survey) => {
                let stopped = stripe.scan_slot(slot, self.position, PIECE, |entry| {
                    *looks += 1;
                    survey.note(stripe, slot, entry, is_wanted(entry));
                    0
                });
                self.position = stopped.unwrap_or_default();
                if stopped.is_none() {
                    survey.note_changed(stripe, slot);
                }
                let is_run = survey.keys.len() <= RUN_KEYS_MAX && survey.bytes <= RUN_BYTES_MAX;
                // Without the log it is unknown which keys have changed meanwhile.
                if !is_run || survey.began < stripe.log.start() {
                    (self.stage, self.position) = (Stage::Beginning { is_run }, stripe.scan_start(slot));
                    return false;
                }
                if stopped.is_none() {
                    emit(&FeedItem::SlotBegin { slot, whole });
                    tell_traces(&mut self.telling, (stripe, slot), context, usize::MAX, emit);
                    for entry in survey.keys.iter().flat_map(|at| stripe.entries_at(*at)) {
                        *looks += 1;
                        send(entry, emit);
                    }
                }
                return stopped.is_none();
            }
            Stage::Beginning { is_run } => {
                emit(&FeedItem::SlotBegin { slot, whole });
                tell_traces(&mut self.telling, (stripe, slot), context, usize::MAX, emit);
                if *is_run { RUN } else { PIECE }
            }
            Stage::Sending => {
                tell_traces(&mut self.telling, (stripe, slot), context, RETOLD_TRACE_BYTES_MAX, emit);
                PIECE
            }
            Stage::Ending(_) => return true,
        };
        let stopped = stripe.scan_slot(slot, self.position, limits, |entry| {
            *looks += 1;
            send(entry, emit)
        });
        (self.stage, self.position) = (Stage::Sending, stopped.unwrap_or_default());
        stopped.is_none()
    }
}

/// Returns a time below all writes of an origin that a consumer lacks. It has seen `since`, and this node has `reached`
/// more.
///
/// An origin may have just taken the slot over, or have begun and ended during a cut. By succession its stamps lie above
/// the watermarks of its predecessors, so that is no reason to send a slot whole.
fn lacks_after(since: &Seen, reached: &Seen, context: &Context<'_>) -> impl Fn(Origin) -> Time {
    // Sorted once: a region that restarts often has hundreds of origins.
    let watermarks = LazyCell::new(move || {
        let heard = since.iter().filter(|&(origin, time)| is_real(origin) && context.matrix.birth(origin) < time);
        heard.map(|(origin, time)| (origin.region(), time)).collect::<BTreeSet<_>>()
    });
    move |origin| {
        let (seen, region) = (since.at(origin), origin.region());
        let unheard = since.base().max(context.matrix.birth(origin));
        if seen > unheard || !is_real(origin) || region == context.own && context.other_region().is_none() {
            return seen;
        }
        let until = Some(reached.at(origin)).filter(|time| *time > seen).unwrap_or(Time::MAX);
        let latest = watermarks.range((region, Time::ZERO)..(region, until)).next_back();
        latest.map_or(seen, |(_, time)| seen.max(*time))
    }
}

fn tell_traces(
    Telling { known, is_due, told }: &mut Telling,
    (stripe, slot): (&Stripe, Slot),
    context: &Context<'_>,
    bytes_max: usize,
    emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
) {
    // Traces that were given up are replaced by none.
    let none = Traces::default();
    let Some(traces) = stripe.knowledge.traces(slot).or_else(|| (*is_due || told.is_some()).then_some(&none)) else {
        return;
    };
    let mut untraced = stripe.knowledge.floor_parts(slot).untraced();
    if stripe.knowledge.traces(slot).is_none() {
        untraced.stamp = untraced.stamp.max(stripe.floor(slot));
    }
    let consumer = bit(context.consumer.region());
    let has_returned = stripe.settings.former_peers() & consumer != 0;
    let is_local = context.other_region().is_none();
    let list = stripe.knowledge.list(slot).filter(|_| has_returned || is_local);
    let since = match is_local {
        true => stripe.settings.absent_since(),
        false if has_returned && stripe.knowledge.newcomers() & consumer != 0 => stripe.knowledge.absence_start(),
        false => Time::ZERO,
    };
    let (state, bytes) = (([traces.version, list.map_or(0, |it| it.version)], untraced), list.map_or(0, Traces::bytes));
    // Traces can be large, so they are not even written for a consumer that knows none.
    if context.vocabulary == Vocabulary::All
        && traces.bytes() + bytes <= bytes_max
        && told.replace(state) != Some(state)
    {
        let ahead = context.forgotten_ahead(stripe, slot);
        emit(&FeedItem::SlotTraces { slot, bytes: &traces.write(untraced, (known, &ahead), (since, list)) });
    }
}

/// Lowers what a scan has `claimed`, so that a consumer that has seen `since` waits for the feed of a write that is
/// `lacked` here. That is not necessary as far as the piece says that writes are lost. Returns the bit of the write's
/// region if the claim was lowered, or else zero.
fn hold_back(claimed: &mut Seen, lacked: Stamp, since: &Seen, stripe: &Stripe, context: &Context<'_>) -> u64 {
    let region = lacked.origin.region();
    let settled = if context.is_blank(since) { context.settled(stripe) } else { Time::ZERO };
    // To claim a birth would make a region that has just joined look like one that the consumer has fallen behind.
    let reached = |origin| Some(since.at(origin)).filter(|time| *time > context.matrix.birth(origin));
    let known = |origin| reached(origin).unwrap_or_default().max(settled);
    if lacked.time <= known(lacked.origin) {
        return 0;
    }
    // What is seen of a successor includes the records of its predecessors.
    *claimed = claimed.with(|of, seen| Some(if of.region() == region { seen.min(known(of)) } else { seen }));
    bit(region)
}

impl Survey {
    fn note(&mut self, stripe: &Stripe, slot: Slot, entry: Entry<'_>, is_wanted: bool) {
        if is_wanted && self.keys.insert(stripe.address(slot, entry.key())) {
            self.bytes += entry.key().len() + entry.length() + stripe.stored(entry).map_or(0, |it| it.bytes());
        }
    }

    /// Adds the keys that have changed since the survey began.
    fn note_changed(&mut self, stripe: &Stripe, slot: Slot) {
        let changed = stripe.log.items_of(slot, self.began..stripe.log.end());
        let entries = changed.filter_map(|(_, item)| item.subject().address()).flat_map(|at| stripe.entries_at(at));
        entries.for_each(|entry| self.note(stripe, slot, entry, true));
    }
}
