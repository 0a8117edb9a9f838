//! The tail: sends the records that the log names.
//!
//! A consumer must only show states that a slot had here. It applies consecutive items of one slot at once, so the tail
//! sends a slot's items in *runs*, each of which ends in such a state:
//! - If the records of a change are still as it left them, the run is that change.
//! - If one was overwritten since, its state is gone. The run then takes all items of the slot up to the end of the
//!   log, and ends in the present state.
//! - If one was forgotten, or the end of the log is too far, the slot is scanned instead. The same holds for a record
//!   of an origin that has ended: it may have arrived in one run with records that the tail does not carry.
//! - A collection that is created, or sent whole again, may hold a recent write of a third region. A scan brings the
//!   rest of that change. It also brings the traces that belong to a remainder.
//! - Another region accepts a record under its floor only from a scan, which says what this node has seen. The last
//!   records of an ended origin may lie there, and the first ones of a successor whose clock is wrong.
//!
//! A run that exceeds [`RUN_BYTES_MAX`] is sent in pieces. An eviction belongs to no run, and only mirrors get it.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use clock::{Stamp, Time};
use node_protocol::{limits::PREFETCHED_KEYS, slot::Slot};

use super::{
    FeedItem, Scope,
    context::{Context, is_stamped_by},
    lane::Lane,
};
use crate::{
    collection::{Head, Stored},
    limits::{
        FEED_BYTES_PER_HOLD, FEED_ITEMS_PER_HOLD, LOOK_AHEAD_MAX, PIECE_MEMBERS, RUN_BYTES_MAX, RUN_KEYS_MAX,
        SCAN_ENTRIES_PER_HOLD,
    },
    memory::{Entry, Item, LogPosition, Subject},
    progress::{SeenTable, Trace, Traces},
    records::{Address, Sabotage, bit},
    stripe::{News, Stripe},
};

/// One hold of a stripe's lock by a tail.
struct Hold<'a, E> {
    stripe: &'a Stripe,
    context: &'a Context<'a>,
    seen: &'a SeenTable,
    /// See [`Lane::overlap`].
    overlap: Option<Time>,
    /// Whether the consumer is another region, and there are more.
    has_third: bool,
    emit: E,
    /// The items that were examined.
    looks: usize,
    /// The bytes that were emitted.
    bytes: usize,
}

/// The slot has to be scanned.
struct NeedsScan;

impl Lane {
    /// Sends from the log. Returns the number of items examined.
    pub(super) fn tail(
        &mut self,
        stripe: &Stripe,
        context: &Context<'_>,
        seen: &SeenTable,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        if self.position < stripe.log.start() {
            self.skip_lost(stripe, context, seen);
        }
        let has_third = context.other_region().is_some() && stripe.settings.peers().count_ones() > 1;
        let mut hold = Hold { stripe, context, seen, overlap: self.overlap, has_third, emit, looks: 0, bytes: 0 };
        let (start, has_backlog, mut change_end) = (self.position, self.has_backlog(stripe), self.position);
        while let Some(item) = stripe.log.item(self.position).filter(|_| hold.has_room(self.position < change_end)) {
            let position = self.position;
            // The items of a hot key are mostly sent ahead.
            if has_backlog
                && position.distance(start).is_multiple_of(PREFETCHED_KEYS as u64)
                && !item.slot().is_some_and(|slot| self.is_covered(slot, position))
            {
                self.prefetch(stripe, context.scope);
            }
            (self.position, hold.looks) = (position.next(), hold.looks + 1);
            let Some(slot) = item.slot().filter(|slot| context.wants(*slot)) else { continue };
            if let Subject::Reset(_) = item.subject() {
                // Other regions learn of the reset from its source, if they can.
                if context.reports_others() {
                    self.reset.insert(slot);
                    self.queue_again(slot);
                }
            } else if let Subject::Eviction(_) = item.subject() {
                let is_due = context.tells_evictions && hold.is_news(slot, item) && !self.queued.contains(slot);
                if is_due && hold.send_eviction(slot, item.stamp(), position).is_err() {
                    self.queue_again(slot);
                }
            } else if hold.is_news(slot, item) && !self.is_covered(slot, position) {
                if position >= change_end {
                    change_end = stripe.change_end(position, item);
                }
                match hold.send_run(slot, item, position..change_end) {
                    Ok(end) if end > self.position => _ = self.ahead.insert(slot, end),
                    Ok(_) => {}
                    Err(NeedsScan) => self.queue_again(slot),
                }
            }
        }
        if !self.ahead.is_empty() {
            self.ahead.retain(|_, end| *end > self.position);
        }
        hold.looks
    }

    /// Goes on at the start of the ring, which has overtaken this reader, and queues the slots that it has missed.
    fn skip_lost(&mut self, stripe: &Stripe, context: &Context<'_>, seen: &SeenTable) {
        self.position = stripe.log.start();
        self.queue_lost(stripe, |origin| context.is_in_scope(origin), seen);
        if context.reports_others() {
            self.queue_under_floor(stripe, |origin| context.is_in_scope(origin), seen);
        }
        let minima = seen.minima_in(stripe.slots());
        for (origin, _) in stripe.log.lost().iter() {
            let is_orphan = |slot| context.is_orphan(origin, Some(slot));
            self.queue_newer(stripe.knowledge.heard(), seen, &minima, origin, is_orphan);
        }
    }

    /// Returns whether an item of a slot was sent in an earlier run, or will be sent by a scan.
    fn is_covered(&self, slot: Slot, position: LogPosition) -> bool {
        self.queued.contains(slot)
            || self.ahead.get(&slot).is_some_and(|end| position < *end)
            || self.scan.as_ref().is_some_and(|scan| scan.slot == slot && scan.is_surveying())
    }
}

impl<E: FnMut(&FeedItem<'_>) -> usize> Hold<'_, E> {
    /// Returns whether to read another item. A change over several slots gets more room than usual.
    const fn has_room(&self, is_within_change: bool) -> bool {
        if is_within_change {
            self.looks < RUN_KEYS_MAX && self.bytes < RUN_BYTES_MAX
        } else {
            self.looks < FEED_ITEMS_PER_HOLD && self.bytes < FEED_BYTES_PER_HOLD
        }
    }

    /// Returns whether the tail carries an item, and the consumer has not seen it.
    #[inline(always)]
    fn is_news(&self, slot: Slot, item: Item) -> bool {
        let Stamp { time, origin } = item.stamp();
        self.context.carries(origin, Some(slot)) && time > self.seen.at(slot, origin)
    }

    /// Returns whether a stamp is of a change that this tail does not carry, and that the consumer may lack. Besides
    /// those of third regions, these are the changes of a cluster itself: its primary may have failed with them.
    fn is_foreign(&self, slot: Slot, Stamp { origin, .. }: Stamp) -> bool {
        !self.context.carries(origin, Some(slot)) && !is_stamped_by(self.context.consumer, origin)
    }

    /// Sends the run that begins with `first`, the first item of a slot in a change. Returns where it ends.
    #[inline]
    fn send_run(&mut self, slot: Slot, first: Item, change: Range<LogPosition>) -> Result<LogPosition, NeedsScan> {
        if change.end == change.start.next()
            && !self.is_for_scans(slot, first.stamp())
            && self.send_if_current(first, change.start)
        {
            return Ok(change.end);
        }
        let end = self.run_end(slot, change.clone())?;
        Ok(self.send_items(slot, change.start..end))
    }

    /// Returns whether only a scan may send a record. That holds outside the scope, and where another region may have
    /// forgotten later stamps before it knew of the record.
    #[inline(always)]
    fn is_for_scans(&self, slot: Slot, Stamp { time, origin }: Stamp) -> bool {
        if !self.context.is_in_scope(origin) {
            return true;
        }
        let Some(overlap) = self.overlap else { return false };
        if origin == self.stripe.origin() {
            time <= overlap && time <= self.seen.least_of_regions(slot, bit(origin.region()))
        } else {
            self.context.matrix.has_ended(origin, slot)
        }
    }

    /// Sends the record that an item names, unless it has changed since. Most writes take this path.
    #[inline(always)]
    fn send_if_current(&mut self, item: Item, position: LogPosition) -> bool {
        let (Some(at), stamp, mut is_current) = (item.address(), item.stamp(), false) else { return false };
        self.stripe.visit_changed(at, stamp, |entry| {
            let life = entry.stamp() == stamp;
            if entry.is_collection() {
                // Finality: a delete is forgotten, and an older piece leaves a head with that floor as its stamp. The
                // head would pass for the delete, but ends no string.
                if self.stripe.is_forgotten(item)
                    || self.stripe.is_traced(item)
                    || self.needs_slot(at.slot, entry, stamp)
                {
                    return;
                }
                self.send_recent(at.slot, entry, self.earliest(at.slot, item, position), position);
            } else {
                self.send_entry(at.slot, entry, News { life, part: !life });
            }
            is_current = true;
        });
        is_current
    }

    /// Returns whether a stamp asks for a whole copy of a collection that is safe only with more of its slot, or the
    /// collection has a gap for which a scan will [decline](super::relay) a region.
    #[inline(always)]
    fn needs_slot(&self, slot: Slot, entry: Entry<'_>, stamp: Stamp) -> bool {
        let Some(stored) = self.has_third.then(|| self.stripe.stored(entry)).flatten() else { return false };
        self.stripe
            .knowledge
            .traces(slot)
            .is_some_and(|traces| self.needs_traces(traces, entry.key(), &stored.head(), stamp))
            || self.would_divide(slot, &stored, stamp)
            || self.context.relay.gaps_in(self.stripe, slot, entry, |it| it.time > self.seen.at(slot, it.origin)) != 0
    }

    /// Returns whether a stamp creates or resends a collection, and the consumer may not have seen all up to its floor.
    /// If the key has a trace, that holds for a remainder with any floor.
    ///
    /// A write stays: the traces say what was forgotten, and which region wrote it. Without them, a consumer that is
    /// behind any region would doubt its members.
    #[cold]
    fn needs_traces(&self, traces: &Traces, key: &[u8], head: &Head, stamp: Stamp) -> bool {
        let (settings, floor) = (&self.stripe.settings, head.gone.time);
        // What is confirmed may not have reached a region that is just back.
        let is_unseen = |write: Stamp| !self.context.has_reported(Stamp { time: write.time.min(floor), ..write });
        let is_behind =
            || floor > settings.frontier() && (floor > settings.confirmed() || head.latest.iter().any(is_unseen));
        stamp <= head.born.max(head.resent)
            && (is_behind() || head.is_partial() && traces.has_key(Trace::of_key(key), u64::MAX))
    }

    /// Returns whether the piece for a stamp would bring or hide a part of a third region's change. A piece of recent
    /// changes leaves out such increments. A copy and a creation cannot, and a piece waits for the creation that it names.
    fn would_divide(&self, slot: Slot, stored: &Stored<'_>, stamp: Stamp) -> bool {
        let (stripe, table) = (self.stripe, self.stripe.table(slot));
        // A large slot is too costly to scan for each write.
        if table.joint == Time::ZERO || table.len() >= SCAN_ENTRIES_PER_HOLD {
            return false;
        }
        let head = stored.head();
        let is_unseen =
            |it: Stamp| self.context.is_on_its_way(stripe, slot, it) && it.time > self.seen.at(slot, it.origin);
        if stamp <= head.resent {
            return head.latest.iter().any(is_unseen);
        }
        // After early forgetting the slot may be sent whole. A large collection would cross the ocean twice.
        let is_cheap = || !stripe.knowledge.has_forgotten_early(slot) && stored.view().len() <= PIECE_MEMBERS;
        stamp.origin == stripe.origin()
            && (is_unseen(head.named) || stamp <= head.born && head.latest.iter().any(is_unseen))
            && is_cheap()
    }

    /// Returns how far the run of a slot has to go so that it ends in a state that the slot had.
    fn run_end(&mut self, slot: Slot, change: Range<LogPosition>) -> Result<LogPosition, NeedsScan> {
        let (stripe, end) = (self.stripe, self.stripe.log.end());
        let news = |positions| {
            stripe.log.items_of(slot, positions).map(|(_, item)| item).filter(|item| self.is_news(slot, *item))
        };
        let is_current = news(change.clone()).all(|item| stripe.is_current(item));
        let ends_here = is_current || stripe.settings.is_sabotaged(Sabotage::SkipOverwritten);
        let end = if ends_here { change.end } else { end };
        let distance = end.distance(change.start);
        // Above the floor, a later write of a key has no more reason for a scan than an earlier one.
        let mut passed = None;
        let needs_scan = |(_, item): (LogPosition, Item)| {
            if passed.is_some_and(|passed| repeats(passed, item)) {
                return false;
            }
            passed = Some(item).filter(|item| item.stamp() > stripe.floor(slot) && self.is_news(slot, *item));
            self.needs_scan(slot, item, ends_here)
        };
        // This is decided before anything is sent: a part of a run is no state.
        if !ends_here && distance > LOOK_AHEAD_MAX || stripe.log.items_of(slot, change.start..end).any(needs_scan) {
            return Err(NeedsScan);
        }
        self.looks += distance as usize / SKIPS_PER_LOOK;
        Ok(end)
    }

    /// Returns whether an item of a run stands for something that only a scan can tell the consumer.
    fn needs_scan(&self, slot: Slot, item: Item, is_current: bool) -> bool {
        let (stripe, context, is_news) = (self.stripe, self.context, self.is_news(slot, item));
        match item.subject() {
            _ if is_news && self.is_for_scans(slot, item.stamp()) => true,
            Subject::Key(at) => {
                // A foreign change may have arrived in a scan, and then the log does not show all its keys.
                // A large slot is too costly to scan for each conflict.
                let is_overwritten = || {
                    let mut records = stripe.entries_at(at).filter(|entry| !entry.is_fill() && !entry.is_collection());
                    stripe.table(slot).len() < SCAN_ENTRIES_PER_HOLD
                        && records.any(|entry| self.is_foreign(slot, entry.newest()))
                };
                let is_forgotten = || stripe.is_forgotten(item) || is_news && stripe.is_traced(item);
                let needs_slot = || stripe.entries_at(at).any(|entry| self.needs_slot(slot, entry, item.stamp()));
                (!is_current || is_news) && is_forgotten()
                    || is_news && (!is_current && is_overwritten() || self.has_third && needs_slot())
            }
            Subject::Fill(at) => is_news && context.has_lost_fill(stripe, at, item.stamp()),
            Subject::Reset(_) => context.reports_others(),
            // A copy may still hold members of a collection that has ended here without a write.
            Subject::Regained(at) if context.copies_fills() && stripe.entries_at(at).next().is_none() => is_news,
            Subject::Regained(at) => {
                self.overlap.is_some() && item.stamp().time <= stripe.resends.due(slot) || self.relays_floor(at)
            }
            Subject::Flush | Subject::Eviction(_) => false,
        }
    }

    /// Returns whether a collection has a floor that the consumer has not seen of a relayed region.
    ///
    /// Agreement: a copy arrives in pieces, and this node relays the collection in between. A later piece drops members
    /// without any stamp. The consumer would keep them, and then get the watermark of their removal.
    fn relays_floor(&self, at: Address) -> bool {
        let carried @ 1.. = self.context.relay.carried() else { return false };
        let mut collections = self.stripe.entries_at(at).filter_map(|entry| self.stripe.stored(entry));
        collections.any(|stored| stored.head().gone.time > self.seen.least_of_regions(at.slot, carried))
    }

    /// Sends the present state of what the items of a slot name. Returns the position after the last one.
    fn send_items(&mut self, slot: Slot, positions: Range<LogPosition>) -> LogPosition {
        let (stripe, context, before) = (self.stripe, self.context, self.bytes);
        let (mut end, mut last) = (positions.start, None);
        // Foreign changes that have overwritten something. The consumer must not get them in part.
        let mut overwriting = BTreeSet::new();
        // For each collection, the least time and the first position of its items. It is sent once, at the end.
        let mut collections = BTreeMap::new();
        // The same for those that are sent whole. The consumer applies a large one in steps, which would divide the run.
        let mut regained = BTreeMap::new();
        // The last item that has named nothing but collections. Their pieces have the later writes as well.
        let mut noted = None;
        for (position, item) in stripe.log.items_of(slot, positions) {
            // A piece ends between two changes, unless a single change is too large.
            let most = if last.replace(item.stamp()) == last { 2 * RUN_BYTES_MAX } else { RUN_BYTES_MAX };
            if self.bytes - before >= most {
                break;
            }
            (end, self.looks) = (position.next(), self.looks + 1);
            if noted.is_some_and(|noted| repeats(noted, item))
                || !self.is_news(slot, item) && !overwriting.contains(&item.stamp())
            {
                continue;
            }
            match item.subject() {
                Subject::Key(at) => {
                    noted = Some(item).filter(|item| item.stamp().origin == stripe.origin());
                    for entry in stripe.entries_at(at) {
                        if !entry.is_collection() {
                            noted = None;
                            continue;
                        }
                        let time = self.earliest(slot, item, position);
                        let (_, from, _) = collections.entry(entry.key()).or_insert((entry, time, position));
                        *from = time.min(*from);
                    }
                    let carries = |stamp: Stamp| context.carries(stamp.origin, Some(slot));
                    for (entry, news) in stripe.resolve(item, carries) {
                        overwriting.extend(Some(entry.newest()).filter(|stamp| self.is_foreign(slot, *stamp)));
                        self.send_entry(slot, entry, news);
                    }
                }
                Subject::Fill(at) => self.bytes += context.emit_filled(stripe, at, item.stamp(), &mut self.emit),
                Subject::Regained(at) if context.scope == Scope::Everything => {
                    for entry in stripe.entries_at(at).filter(|entry| !entry.is_fill()) {
                        if entry.is_collection() {
                            regained.insert(entry.key(), entry);
                        } else {
                            self.send_entry(slot, entry, News::ALL);
                        }
                    }
                }
                Subject::Regained(_) | Subject::Flush | Subject::Reset(_) | Subject::Eviction(_) => {}
            }
        }
        regained.into_values().for_each(|entry| self.send_entry(slot, entry, News::ALL));
        collections.into_values().for_each(|(entry, from, position)| self.send_recent(slot, entry, from, position));
        end
    }

    /// Returns the time from which the consumer needs the changes that an item of a collection stands for.
    ///
    /// A merge logs only its least and its greatest stamp of an origin. The consumer may have seen the former, and lack
    /// some in between.
    fn earliest(&self, slot: Slot, item: Item, position: LogPosition) -> Time {
        let Stamp { time, origin } = item.stamp();
        if origin == self.stripe.origin() {
            return time;
        }
        let seen = self.seen.at(slot, origin);
        let is_seen_part = |before: Item| {
            before.address() == item.address() && before.stamp().origin == origin && before.stamp().time <= seen
        };
        if self.stripe.log.item(position.previous()).is_none_or(is_seen_part) { time.min(seen.next()) } else { time }
    }

    #[inline(never)]
    /// Sends the eviction at a position, unless its key has a value again. A later item sends that value.
    fn send_eviction(&mut self, slot: Slot, stamp: Stamp, position: LogPosition) -> Result<(), NeedsScan> {
        let key = self.stripe.log.evicted_key(position).ok_or(NeedsScan)?;
        if !self.stripe.holds_value(slot, key) {
            self.bytes += (self.emit)(&FeedItem::Eviction { slot, key, stamp });
        }
        Ok(())
    }

    fn send_recent(&mut self, slot: Slot, entry: Entry<'_>, from: Time, position: LogPosition) {
        let since = (from, self.stripe.log.length_at(position));
        self.bytes += self.context.emit_recent(self.stripe, slot, entry, since, &mut self.emit);
    }

    #[inline(always)]
    fn send_entry(&mut self, slot: Slot, entry: Entry<'_>, news: News) {
        self.bytes += self.context.emit_record(self.stripe, slot, entry, news, &mut self.emit);
        if !news.life {
            let seen = self.seen.at(slot, entry.newest().origin);
            self.bytes += self.context.emit_if_expired(self.stripe, slot, entry, seen, &mut self.emit);
        }
    }
}

/// Returns whether two items name writes of one origin to one address, in this order.
#[inline(always)]
fn repeats(first: Item, later: Item) -> bool {
    let is_later = first.stamp().origin == later.stamp().origin && first.stamp().time <= later.stamp().time;
    is_later && matches!((first.subject(), later.subject()), (Subject::Key(one), Subject::Key(other)) if one == other)
}

/// Passing over this many items of other slots takes as long as examining one.
const SKIPS_PER_LOOK: usize = 16;
