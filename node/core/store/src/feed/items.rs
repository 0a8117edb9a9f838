//! The items that a consumer gets for an entry.
//!
//! Every record, part and fill that leaves a node passes through here, in scans and tails, for clones and relays. So
//! this is the one place where a sender applies the [`Reach`] of a key.

use std::time::Duration;

use clock::{Stamp, Time};
use node_protocol::slot::Slot;

use super::{FeedItem, Scope, Vocabulary, context::Context, pieces::Standing};
use crate::{
    collection::Wanted,
    memory::Entry,
    progress::Seen,
    records::{Address, Kind, Reach, Record, State},
    stripe::{LATE_EXTENSION_MAX, News, Stripe},
};

impl Context<'_> {
    /// Emits what is `news` of a record. A consumer that does not support parts gets the whole life as of the latest
    /// change instead.
    pub(super) fn emit_record(
        &self,
        stripe: &Stripe,
        slot: Slot,
        entry: Entry<'_>,
        news: News,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        if entry.is_collection() {
            return self.emit_collection(stripe, slot, entry, (Wanted::Whole, Standing::Unknown), emit);
        }
        let has_life = news.life && !entry.is_partial();
        if let Some(region) = self.other_region()
            && let rule = stripe.prefixes.rule(entry.key())
            && !rule.shares_values_with(region)
        {
            let state = if entry.kind() == Kind::Tombstone { State::Tombstone } else { State::Evicted };
            let record = Record { key: entry.key(), stamp: entry.stamp(), state };
            let is_sent = has_life && rule.reach != Reach::Nothing;
            let mut bytes = if is_sent { emit(&FeedItem::Record { slot, record }) } else { 0 };
            if let Some(part) = entry.part().filter(|_| news.part && rule.shares_parts()) {
                bytes += emit(&FeedItem::Part { slot, part });
            }
            return bytes;
        }
        let buffer = &mut Vec::new();
        if !self.takes_parts() {
            let is_sent = (news.life || news.part) && !entry.is_partial();
            return if is_sent {
                emit(&FeedItem::Record { slot, record: entry.plain(buffer).as_of_newest() })
            } else {
                0
            };
        }
        let mut bytes = 0;
        if has_life {
            bytes += emit(&FeedItem::Record { slot, record: entry.plain(buffer).record() });
        }
        if news.part
            && let Some(part) = entry.part()
        {
            bytes += emit(&FeedItem::Part { slot, part });
        }
        bytes
    }

    /// Emits what a scan sends of an entry.
    pub(super) fn emit_scanned(
        &self,
        stripe: &Stripe,
        slot: Slot,
        entry: Entry<'_>,
        (whole, since, low): (bool, &Seen, Time),
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        let is_wanted = |stamp| stripe.is_wanted(stamp, whole, since);
        let mut emit_record = |entry: Entry<'_>| {
            if let Some(stored) = stripe.stored(entry) {
                let wanted =
                    stripe.wanted_of(stored, whole, since, low).filter(|_| !self.is_idle(stripe, slot, entry, since));
                let is_news = |stamp: Stamp| stamp.time > since.at(stamp.origin);
                let wanted = wanted.map(|it| if self.may_have_expired(stored, is_news) { Wanted::Whole } else { it });
                let wanted = wanted.map(|wanted| (wanted, self.standing(stripe, slot, entry, since)));
                return wanted.map_or(0, |wanted| self.emit_collection(stripe, slot, entry, wanted, emit));
            }
            let part = entry.end().is_some_and(|end| is_wanted(end.stamp));
            let life = is_wanted(entry.stamp()) && !self.is_idle(stripe, slot, entry, since);
            let bytes = self.emit_record(stripe, slot, entry, News { life, part }, emit);
            // It is unknown how long a replica that needs a scan was away.
            let seen = if self.scope == Scope::Everything { Time::ZERO } else { since.at(entry.newest().origin) };
            bytes + if part && !life { self.emit_if_expired(stripe, slot, entry, seen, emit) } else { 0 }
        };
        if !entry.is_fill() {
            return emit_record(entry);
        }
        if !is_wanted(entry.stamp()) || !self.takes_fill(stripe, entry) {
            return 0;
        }
        // The record goes first, since its arrival drops the fill.
        let record = stripe.find(stripe.address(slot, entry.key()), entry.key());
        let bytes = record.map_or(0, |record| emit_record(Entry::at(&stripe.heap, record)));
        bytes + emit(&FeedItem::Fill { slot, fill: entry.plain(&mut Vec::new()).fill() })
    }

    /// Returns whether a value may not reach the consumer, and has no older value to end there: the consumer has seen
    /// it, or has started empty since every region has.
    fn is_idle(&self, stripe: &Stripe, slot: Slot, entry: Entry<'_>, since: &Seen) -> bool {
        let Stamp { time, origin } = entry.stamp();
        let is_withheld = |region| !stripe.prefixes.rule(entry.key()).shares_values_with(region);
        entry.kind() == Kind::Value
            && self.other_region().is_some_and(is_withheld)
            && stripe.knowledge.is_behind_frontier(slot, time)
            && (time <= since.at(origin) || since.at(origin) <= self.matrix.birth(origin))
    }

    /// Emits the value of a part that was just sent, if it has probably expired at the consumer, who has `seen` the
    /// origin of the part up to this time. That saves the consumer from asking for it.
    pub(super) fn emit_if_expired(
        &self,
        stripe: &Stripe,
        slot: Slot,
        entry: Entry<'_>,
        seen: Time,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        let (now, changed) = (self.now.wall, entry.newest().time);
        let Some(overdue) = now.since(seen).checked_sub(LATE_EXTENSION_MAX) else { return 0 };
        // A sliding expiry was as far ahead when the consumer last heard of it. A replica cannot ask.
        let ttl =
            entry.expiry().map(|expiry| Duration::from_millis(expiry.unix_ms().saturating_sub(changed.unix_ms())));
        let may_have_expired = self.scope == Scope::Everything || ttl.is_none_or(|ttl| ttl <= 2 * overdue);
        let can_ask = self.scope != Scope::Everything;
        let is_of_use = self.vocabulary >= Vocabulary::Collections
            && entry.is_readable(now.unix_ms())
            && !(can_ask && seen == Time::ZERO);
        if !(may_have_expired && is_of_use) {
            return 0;
        }
        self.emit_seen(stripe, slot, emit) + self.emit_record(stripe, slot, entry, News::ALL, emit)
    }

    /// Emits what this node has seen of a slot, so that the consumer can accept the next records under its floor.
    pub(super) fn emit_seen(
        &self,
        stripe: &Stripe,
        slot: Slot,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        // A mirror takes the records in any case.
        let is_mirror = self.scope == Scope::Everything && self.other_region().is_none();
        if is_mirror {
            return 0;
        }
        emit(&FeedItem::SlotSeen { slot, seen: stripe.knowledge.seen_in_full(slot, self.matrix) })
    }

    /// Returns whether the fill that an item of the log names was dropped before it was sent, and the consumer may hold
    /// the one before it.
    pub(super) fn has_lost_fill(&self, stripe: &Stripe, at: Address, stamp: Stamp) -> bool {
        self.copies_fills()
            && stamp.time <= stripe.table(at.slot).differs_until
            && stripe.fills.tokens.announced(at, stamp, self.now.wall).is_none()
            && !stripe.entries_at(at).any(|entry| entry.is_fill() && entry.stamp() == stamp)
    }

    /// Emits the fill or the bid that an item of the log names.
    pub(super) fn emit_filled(
        &self,
        stripe: &Stripe,
        at: Address,
        stamp: Stamp,
        emit: &mut impl FnMut(&FeedItem<'_>) -> usize,
    ) -> usize {
        let slot = at.slot;
        if let Some(key) = stripe.fills.tokens.announced(at, stamp, self.now.wall) {
            return if self.ships(stripe, key, stamp) { emit(&FeedItem::Bid { slot, key, stamp }) } else { 0 };
        }
        let fills = stripe.entries_at(at).filter(|entry| entry.is_fill() && entry.stamp() == stamp);
        let taken = fills.filter(|entry| self.takes_fill(stripe, *entry));
        taken.map(|entry| emit(&FeedItem::Fill { slot, fill: entry.plain(&mut Vec::new()).fill() })).sum()
    }

    fn takes_fill(&self, stripe: &Stripe, entry: Entry<'_>) -> bool {
        self.copies_fills() || entry.terms().is_some() && self.ships(stripe, entry.key(), entry.stamp())
    }

    /// Returns whether the consumer is another region that gets this fill or bid. Neither is ever relayed.
    fn ships(&self, stripe: &Stripe, key: &[u8], stamp: Stamp) -> bool {
        let is_shared = |region| stripe.prefixes.rule(key).shares_fills_with(region);
        self.takes_parts() && stamp.origin.region() == self.own && self.other_region().is_some_and(is_shared)
    }
}
