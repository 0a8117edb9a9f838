//! What a feed has not sent yet: how much it is, and whether there is news to wake up for.

use super::{Feed, Scope, lane::Lane};
use crate::{atomics::Relaxed, memory::LogPosition, node::Store, stripe_set::StripeSet};

impl Feed {
    /// Returns the stripes that have no record to send. It locks none.
    pub(super) fn quiet_stripes(&self, store: &Store) -> StripeSet {
        let lanes = self.lanes.iter().zip(&store.appended).enumerate();
        let quiet = lanes.filter(|(_, (lane, appended))| {
            let has_read_all = lane.position.distance(LogPosition::default()) >= appended.load(Relaxed);
            has_read_all && lane.only_tails() && lane.asked.is_empty()
        });
        quiet.map(|(index, _)| index).collect()
    }

    /// Returns whether no stripe has a record to send.
    pub fn is_quiet(&self, store: &Store) -> bool {
        self.quiet_stripes(store).len() == self.lanes.len()
    }

    /// Returns how many slots still wait for a scan.
    pub fn slots_waiting(&self) -> usize {
        self.lanes.iter().map(|lane| lane.waiting.len() + usize::from(lane.scan.is_some())).sum()
    }

    /// Returns how many scans of a slot were completed.
    pub const fn slots_scanned(&self) -> u64 {
        self.slots_scanned
    }

    /// Returns an upper bound of the records that are left to send: those in the log, and in slots that wait for a
    /// scan.
    pub fn records_to_go(&self, store: &Store) -> u64 {
        let entries = |(index, lane): (usize, &Lane)| {
            let stripe = store.lock(index);
            lane.unscanned().map(|slot| stripe.table(slot).len() as u64).sum::<u64>()
        };
        let scanning = self.lanes.iter().enumerate().filter(|(_, lane)| lane.unscanned().next().is_some());
        scanning.map(entries).chain(self.unread(store, self.carries_only_own(store))).sum()
    }

    /// Returns how many items of the log were not read yet.
    pub fn backlog(&self, store: &Store) -> u64 {
        let unread = |(index, lane): (usize, &Lane)| store.lock(index).log.end().distance(lane.position);
        self.lanes.iter().enumerate().map(unread).sum()
    }

    /// Returns the number of unread items in each lane, up to the last one of this region if `is_own`.
    fn unread(&self, store: &Store, is_own: bool) -> impl Iterator<Item = u64> {
        self.lanes.iter().enumerate().map(move |(index, lane)| {
            let stripe = store.lock(index);
            if is_own { stripe.own_end } else { stripe.log.end() }.distance(lane.position)
        })
    }

    /// Returns whether only the writes of this region are news. Late records of origins that have ended are rare, and
    /// go with the next heartbeat.
    fn carries_only_own(&self, store: &Store) -> bool {
        self.scope == Scope::Region(store.origin().region()) && self.relay.carried() == 0
    }

    /// Requests a [wake-up](Store::on_append) by the next news. Returns whether there is some already.
    pub fn listen(&mut self, store: &Store) -> bool {
        self.request_news(store, self.carries_only_own(store))
    }

    /// As [`listen`](Self::listen), but every item of the log is news, even one that the consumer does not need.
    pub fn listen_to_all(&mut self, store: &Store) -> bool {
        self.request_news(store, false)
    }

    fn request_news(&mut self, store: &Store, is_own: bool) -> bool {
        let request = Some((is_own, if is_own { &store.settings.own_news } else { &store.settings.news }.ask()));
        if self.quiet == request {
            return self.slots_waiting() > 0;
        }
        let has_news = self.has_unread(store, is_own);
        self.quiet = request.filter(|_| !has_news);
        has_news
    }

    /// Returns how many items of the log were read, including those that were dropped before this reader could read
    /// them.
    pub fn position(&self) -> u64 {
        self.lanes.iter().map(|lane| lane.position.distance(LogPosition::default())).sum()
    }

    /// Returns whether there is anything to send except a heartbeat.
    pub fn has_news(&self, store: &Store) -> bool {
        self.has_unread(store, self.carries_only_own(store))
    }

    fn has_unread(&self, store: &Store, is_own: bool) -> bool {
        self.slots_waiting() > 0 || self.unread(store, is_own).any(|items| items > 0)
    }
}
