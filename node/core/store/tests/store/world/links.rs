//! Links between regions: connecting, cutting, polling, and resuming from a third region.

use std::sync::LazyLock;

use clock::{Now, Stamp};
use node_protocol::slot::Slot;
use node_store::{Feed, FeedItem, Intake, Polled, Scope, Seen, Store};
use rand::RngExt;

use super::{KEYS, Link, Sent, WINDOW, World, introduce, timed};
use crate::support::{parcel::Parcel, region};

impl World {
    pub(super) fn toggle_link(&mut self) {
        let pairs = self.pairs();
        let pair = pairs[self.random.random_range(0..pairs.len())];
        let up = !self.links[&pair].up;
        self.links.insert(pair, Link::new(up));
        self.note(format!("{pair:?} is {}", if up { "restored" } else { "cut" }));
    }

    /// Connects a link that is up. Both ends learn of each other, and the sender continues from the receiver's
    /// position.
    pub(super) fn connect(&mut self, from: u8, to: u8) {
        let (source, sink) = (&self.regions[&from], &self.regions[&to]);
        introduce(source, sink);
        let seen = sink.store.seen_table(self.now(to));
        let mut feed = Feed::resume(&source.store, Scope::Region(region(from)), sink.store.origin(), seen);
        let mut link = Link::new(true);
        if self.rule.is_some() {
            let deaf = self.peers_of(to).filter(|peer| !self.links[&(*peer, to)].up);
            feed.relay(&source.store, &deaf.map(region).collect());
            link.intake = Intake::of_region(Some(timed::slots()));
        }
        self.links.insert((from, to), Link { feed: Some(feed), ..link });
        self.note(format!("{from} connects to {to}"));
    }

    /// Moves the next items from a feed into the queue. Returns whether the feed is drained.
    pub(super) fn poll(&mut self, from: u8, to: u8, bytes_max: usize) -> bool {
        if !self.links[&(from, to)].up {
            return false;
        }
        if self.links[&(from, to)].feed.is_none() {
            self.connect(from, to);
        }
        let is_timed = self.rule.is_some();
        let (now, orphans) = (self.now(from), is_timed || self.random.random_ratio(1, 6));
        let link = self.links.get_mut(&(from, to)).expect("links are never removed");
        if !is_timed && link.queue.len() > WINDOW {
            return false;
        }
        let store = &self.regions[&from].store;
        let feed = link.feed.as_mut().expect("the link was just connected");
        if self.collections.is_some() {
            feed.send_again(link.asker.poll(&self.regions[&to].store, region(from), |_| true, self.wall));
        }
        if orphans {
            feed.queue_orphans(store);
        }
        if is_timed || self.lives.is_some() {
            let arrives = self.wall.unix_ms() + if is_timed { timed::DELAY_MS } else { 0 };
            link.queue.push_back(Sent::Header(arrives, store.seen_minima(now)));
        }
        let mut send = |item: &FeedItem<'_>| {
            let parcel = Parcel::of(item);
            let bytes = parcel.bytes();
            link.sent.extend((is_timed && item.stamp().is_some()).then(|| parcel.clone()));
            link.queue.push_back(Sent::Item(parcel));
            bytes
        };
        let mut polled = feed.poll(store, now, bytes_max, &mut send);
        while is_timed && polled == Polled::More {
            polled = feed.poll(store, now, bytes_max, &mut send);
        }
        link.queue.push_back(Sent::Report(store.origin(), store.seen_minima(now)));
        polled == Polled::Drained
    }

    /// Delivers up to `count` parcels of a link to its receiver. Where expiries change, it completes the last run, as
    /// a real receiver does: a record shows its new expiry, and the part with that stamp follows later in the run.
    pub(super) fn deliver(&mut self, from: u8, to: u8, count: usize) {
        let now = self.now(to);
        let mut heard = Vec::new();
        let link = self.links.get_mut(&(from, to)).expect("links are never removed");
        let store = &self.regions[&to].store;
        let is_due = |sent: &mut Sent| match sent {
            Sent::Header(arrives, _) => *arrives <= self.wall.unix_ms(),
            Sent::Item(parcel) => !parcel.is_too_far_ahead(now),
            Sent::Report(..) => true,
        };
        let mut run = None;
        for taken in 0_usize.. {
            let slot = if let Some(Sent::Item(parcel)) = link.queue.front() { parcel.item().slot() } else { None };
            let continues_run = std::mem::replace(&mut run, slot) == slot && slot.is_some() && self.lives.is_some();
            if taken >= count && !continues_run {
                break;
            }
            match link.queue.pop_front_if(is_due) {
                Some(Sent::Header(_, seen)) => link.seen = seen,
                Some(Sent::Item(parcel)) => {
                    take(store, &mut link.intake, &parcel, &link.seen, now, &mut heard);
                    if parcel.item().slot().is_none_or(is_used) {
                        self.trace.push(format!("{from} -> {to} {:?}", parcel.item()));
                    }
                }
                Some(Sent::Report(origin, seen)) => store.update_matrix(|matrix| matrix.report(origin, &seen)),
                None => break,
            }
        }
        heard.into_iter().for_each(|(key, stamp)| self.knows(to, key, stamp));
    }

    /// Feeds region `id` once from another region, with all records that it is missing, whatever their origin.
    pub(super) fn resume_from_third(&mut self, id: u8) {
        let source = self.pick_other(id);
        introduce(&self.regions[&source], &self.regions[&id]);
        let seen = self.regions[&id].store.seen_table(self.now(id));
        let from = &self.regions[&source].store;
        let mut feed = Feed::resume(from, Scope::Everything, self.regions[&id].store.origin(), seen);
        feed.queue_orphans(from);
        let heard = drain(
            &mut feed,
            from,
            self.now(source),
            &self.regions[&id].store,
            &mut Intake::of_region(None),
            self.now(id),
            usize::MAX,
        );
        self.note(format!("{id} resumes from {source}"));
        heard.into_iter().for_each(|(key, stamp)| self.knows(id, key, stamp));
    }
}

fn is_used(slot: Slot) -> bool {
    static USED: LazyLock<[Slot; 5]> = LazyLock::new(|| KEYS.map(Slot::of));
    USED.contains(&slot)
}

/// Runs a feed into another store until it is drained, or until `parcels_max` parcels were applied.
pub(super) fn drain(
    feed: &mut Feed,
    from: &Store,
    from_now: Now,
    to: &Store,
    intake: &mut Intake,
    to_now: Now,
    mut parcels_max: usize,
) -> Vec<(usize, Stamp)> {
    let mut heard = Vec::new();
    loop {
        let mut parcels = Vec::new();
        let polled = feed.poll(from, from_now, 10_000, |item| {
            parcels.push(Parcel::of(item));
            parcels[parcels.len() - 1].bytes()
        });
        // A record and its part are applied at once.
        let parts =
            parcels.iter().skip(parcels_max).take_while(|parcel| matches!(parcel.item(), FeedItem::Part { .. }));
        parcels.truncate(parcels_max.saturating_add(parts.count()));
        parcels_max = parcels_max.saturating_sub(parcels.len());
        if let Some(held) = parcels.iter().position(|parcel| parcel.is_too_far_ahead(to_now)) {
            // The transfer ends before a parcel that is too far ahead.
            parcels.truncate(held);
            parcels_max = 0;
        }
        parcels.iter().for_each(|parcel| take(to, intake, parcel, &Seen::new(), to_now, &mut heard));
        if parcels_max == 0 {
            return heard;
        }
        if polled == Polled::Drained {
            to.update_matrix(|matrix| matrix.report(from.origin(), &from.seen_minima(from_now)));
            return heard;
        }
    }
}

/// Applies one parcel of a sender that had `seen` this, and adds the keys with newer data to `heard`.
pub(super) fn take(
    store: &Store,
    intake: &mut Intake,
    parcel: &Parcel,
    seen: &Seen,
    now: Now,
    heard: &mut Vec<(usize, Stamp)>,
) {
    let before = intake.tally().applied;
    if parcel.item().slot().is_some_and(is_used) {
        // Shown if the test fails.
        println!("{} takes {:?}", store.origin(), parcel.item());
    }
    intake.take(store, &parcel.item(), seen, now).expect("the heap has room");
    match parcel.item() {
        FeedItem::Record { record, .. } if intake.tally().applied > before => {
            heard.extend(KEYS.iter().position(|name| *name == record.key).map(|key| (key, record.stamp)));
        }
        FeedItem::Flush { slots, flush } => {
            let flushed = (0..KEYS.len()).filter(|key| slots.contains(Slot::of(KEYS[*key])));
            heard.extend(flushed.map(|key| (key, flush.stamp)));
        }
        _ => {}
    }
}
