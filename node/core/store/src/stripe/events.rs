//! The [events](crate::events) of a stripe.
//!
//! A command names its own event. The others follow from what a key shows before and after a change: that it is new,
//! that it had expired, and all that another region has done. Only the primary that owns a slot reports expiries and
//! evictions, so a region reports each of them once.

use clock::{Incarnation, Stamp, Time};
use node_protocol::slot::Slot;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Stripe, collections::shape_of};
use crate::{
    collection::{Shape, View},
    events::{Class, name_of_arrival},
    memory::{Entry, Handle},
    records::{Address, Expiry, Kind},
    types::stream::Stream,
};

/// A key before or after a change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Glance {
    shown: Option<Shown>,
    /// The stamp of a value that has expired, and is not reported yet.
    overdue: Option<Stamp>,
    /// The counters of the stripe.
    expired: u64,
    evicted: u64,
}

/// What readers see of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shown {
    shape: Option<Shape>,
    stamp: Stamp,
    /// For a collection, a number that changes with its members; for a stream only with its entries.
    digest: Option<u64>,
    members: usize,
    expiry: Option<Expiry>,
}

impl Shown {
    /// Returns whether this is another value than a former one of its shape. A string counts as new whenever it is set.
    fn differs_from(&self, former: &Self) -> bool {
        if self.shape.is_some() {
            (self.digest, self.members) != (former.digest, former.members)
        } else {
            self.stamp != former.stamp
        }
    }
}

impl Stripe {
    /// Returns whether any events are wanted.
    #[inline(always)]
    pub(crate) fn is_observed(&self) -> bool {
        self.events.are_wanted()
    }

    /// Reports an event, if its class is wanted.
    #[inline(always)]
    pub(crate) fn notify(&self, class: Class, name: &'static str, key: &[u8]) {
        if self.is_observed() {
            self.events.tell(class, name, key);
        }
    }

    /// Sets whether keys that get a value are not reported as new.
    pub(crate) const fn hide_new_keys(&mut self, hides: bool) {
        self.hides_new_keys = hides;
    }

    /// Reports a reader that has found no value.
    #[inline(always)]
    pub(super) fn note_miss(&mut self, key: &[u8]) {
        self.counters.misses += 1;
        self.notify(Class::Miss, "keymiss", key);
    }

    /// Returns the key of a value that is about to expire or to be evicted, if that has to be reported.
    pub(super) fn key_to_report(&self, slot: Slot, handle: Handle) -> Option<Vec<u8>> {
        let held = || Entry::at(&self.heap, handle);
        let is_due =
            self.is_observed() && self.reports(slot) && !held().is_negative() && !self.is_flushed(slot, held());
        is_due.then(|| held().key().to_vec())
    }

    /// Looks at a key that is about to change. Returns nothing unless events are wanted.
    #[inline(always)]
    pub(crate) fn before_change(&self, at: Address, key: &[u8], now: Time) -> Option<Glance> {
        self.is_observed().then(|| self.look(at, key, now))
    }

    /// Reports that a change has replaced an expired value, and that it has created the key.
    #[cold]
    pub(crate) fn report_change(&self, at: Address, key: &[u8], before: &Glance, now: Time) {
        self.report_lives(key, before, &self.look(at, key, now));
    }

    /// Reports all that a change of another region has done to a key.
    #[cold]
    pub(crate) fn report_arrival(&self, at: Address, key: &[u8], before: &Glance, now: Time) {
        if !self.reports(at.slot) {
            return;
        }
        let (after, tell) = (self.look(at, key, now), |class, name| self.events.tell(class, name, key));
        self.report_lives(key, before, &after);
        let Some(shown) = after.shown else {
            return match before.shown {
                // The sweep reports a value that has arrived after its expiry.
                Some(_) if after.overdue.is_some() => {}
                Some(_) if after.evicted != before.evicted => tell(Class::Evicted, "evicted"),
                Some(_) => tell(Class::Generic, "del"),
                None => {}
            };
        };
        let former = before.shown.filter(|former| former.shape == shown.shape);
        let is_extended = before.overdue == Some(shown.stamp);
        let is_written = !is_extended && former.is_none_or(|former| shown.differs_from(&former));
        match shown.shape {
            _ if !is_written => {}
            None => tell(Class::String, "set"),
            Some(shape) => {
                let has_shrunk = former.is_some_and(|former| former.members > shown.members);
                tell(Class::of(shape), name_of_arrival(shape, has_shrunk));
            }
        }
        // A string that is set has no earlier expiry.
        let kept = former.filter(|_| !is_written || shown.shape.is_some());
        // The first increment or patch turns a string into a collection.
        let kept = if shown.shape.is_some_and(Shape::is_string) { before.shown } else { kept };
        if shown.expiry != kept.and_then(|former| former.expiry) {
            tell(Class::Generic, if shown.expiry.is_some() { "expire" } else { "persist" });
        }
    }

    fn report_lives(&self, key: &[u8], before: &Glance, after: &Glance) {
        if after.shown.is_some_and(|shown| Some(shown.stamp) == before.overdue) {
            // Another region had extended the value in time.
            return;
        }
        if before.overdue.is_some() && after.overdue != before.overdue && after.expired == before.expired {
            self.events.tell(Class::Expired, "expired", key);
        }
        if before.shown.is_none() && after.shown.is_some() && !self.hides_new_keys {
            self.events.tell(Class::New, "new", key);
        }
    }

    fn reports(&self, slot: Slot) -> bool {
        self.origin().incarnation() != Incarnation::UNBORN && self.events.owns(slot)
    }

    /// Unlike a read, this drops nothing.
    #[cold]
    fn look(&self, at: Address, key: &[u8], now: Time) -> Glance {
        let fill = self.fills.are_used().then(|| self.held_fill(at, key)).flatten();
        let entries = self.find(at, key).into_iter().chain(fill).map(|handle| Entry::at(&self.heap, handle));
        let mut values =
            entries.filter(|it| it.kind() == Kind::Value && !it.is_negative() && !self.is_flushed(at.slot, *it));
        let shown = values.clone().find(|held| held.is_readable(now.unix_ms())).map(|held| {
            let contents = self.stored(held).map(|stored| contents_of(stored.view_at(now)));
            let (digest, members) = (contents.map(|(digest, _)| digest), contents.map_or(0, |(_, count)| count));
            Shown { shape: shape_of(held), stamp: held.stamp(), digest, members, expiry: held.expiry() }
        });
        let has_expired = |held: &Entry<'_>| held.expiry().is_some_and(|expiry| expiry.has_passed(now.unix_ms()));
        let overdue = values.next().filter(|held| shown.is_none() && has_expired(held)).map(Entry::stamp);
        Glance { shown, overdue, expired: self.counters.expired, evicted: self.counters.evicted }
    }
}

/// Returns the digest and the number of the members of a collection, or of the entries of a stream.
fn contents_of(view: View<'_>) -> (u64, usize) {
    if view.shape() != Shape::Stream {
        return (view.digest(), view.len());
    }
    let stream = Stream(view);
    let ends = [stream.nth(0), stream.last()].into_iter().flatten();
    (ends.fold(0, |digest, end| xxh3_64_with_seed(&end.id.ms.to_le_bytes(), digest ^ end.id.sequence)), stream.length())
}
