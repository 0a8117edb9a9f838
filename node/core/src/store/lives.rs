//! Lives that are over, and when to forget them.
//!
//! Each restart and each failover begins a new life, with its own origin. The entry of an origin in `seen` is needed as
//! long as some region may lack a record of it. After that the entry only costs: memory, time in every scan for
//! orphans, and space in every message that carries `seen`. A region also has only 1,023 numbers for its lives, so
//! numbers have to become free again. This module decides when.
//!
//! # The rule
//! `seen` has a [base](super::seen): every record that *any* origin stamped at or before the base has arrived here, or
//! a record that replaced it. When the base passes the last stamp of a life that is over, that life leaves the list.
//! The base may rise to a time `t` when two conditions hold:
//!
//! 1. *No stamp at or under `t` will be issued again.* `t` is a frontier, less [`Forgetting::after`]. The frontier lies
//!    under the watermark of every speaker, and a life is born above the stamps of the one before. The primaries of one
//!    region do not compare their clocks, so the birth of a new shard may lie a little under the watermark of another
//!    one; `after` is longer than that difference.
//! 2. *Everything under `t` has arrived.* The frontier alone does not show that. A record of a life that was cut short
//!    may have arrived in one region ahead of a watermark that never came; that region sends the record to the others
//!    when it learns that the life is over. So there is a *round*. It begins when every speaker has reported that it
//!    has seen every other speaker, and therefore knows which lives are over. The round notes the watermark in each
//!    report. A feed emits a watermark only after it has sent all that its node has of lives that are over. So once a
//!    later watermark has arrived here from every speaker, everything has arrived that any of them had. Once every
//!    speaker reports a later watermark of this node, they all have everything that was here. Then the round is
//!    complete, and the base may rise to the frontier at which the round began.
//!
//! The same holds for records that arrive with a moving slot or a scan: both state only watermarks of the source that
//! were complete before they began.
//!
//! # How many lives stay listed
//! The base rises only when more than [`Forgetting::lives_max`] ended lives are listed, and only so far that
//! [`Forgetting::lives_kept`] of them remain. So a region that restarts now and then never has a base, and does not
//! mention one to peers that do not support it. And a node that was cut off from its own cluster has that long to
//! return and deliver the records that only it has.
//!
//! # What remains of a forgotten life
//! - Its records, with their stamps. A new life with the same number is born above the base, so no stamp is issued
//!   twice.
//! - One time per slot: the latest record of all forgotten lives. It is kept in `heard` under an origin that no record
//!   uses ([`Stripe::rest`]). A consumer whose base is below that time, such as a replica or a region that was away for
//!   long, may lack such a record. It gets a scan of the slot.
//!
//! # When the base goes back
//! It is always safe to claim less than has arrived; the cost is extra scans. Two events lower the base: a region is
//! added, since it may have records of an earlier membership that were never sent ([`Matrix::set_member`]); and a life
//! is born under the base, as after restamping. If a region is cut off for long while others restart, no round
//! completes. Then the oldest lives beyond [`Forgetting::lives_bound`] are removed from the list without a rise of the
//! base.
//!
//! Nodes learn of an added region one after the other. So for a while a node takes no base from others, and its feeds
//! ignore that of their consumers.
//!
//! # Rejected alternatives
//! - Treat an unlisted origin as seen up to zero: everything that it ever wrote would be sent again.
//! - Raise the base as soon as all reports of a life agree: equal reports say nothing about records that arrived ahead
//!   of them, and reports of several primaries are about different slots.
//! - Keep the base as late as possible: it would differ between regions at every moment, and every reconnect would look
//!   like missing records.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use clock::{Incarnation, Origin, Time};

use super::{Matrix, Seen, Store, Stripe};

/// How many ended lives stay listed, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forgetting {
    /// How far the base stays behind the frontier: longer than the clocks of one region may differ.
    pub after: Duration,
    /// The base rises when more ended lives than this are listed.
    pub lives_max: usize,
    /// The number of ended lives that stay listed after the base has risen.
    pub lives_kept: usize,
    /// If more ended lives than this are listed, the oldest are removed, whatever other regions have seen. Their
    /// records are then scanned for again.
    pub lives_bound: usize,
    /// Whether the base waits for a round. Tests switch this off to show why the round is necessary.
    pub waits_for_round: bool,
}

impl Forgetting {
    /// The values for production. The longest possible list fits into a message: see `ORIGINS_MAX` of the links.
    pub const DEFAULT: Self =
        Self { after: Duration::from_secs(2), lives_max: 32, lives_kept: 16, lives_bound: 128, waits_for_round: true };
}

impl Store {
    /// Raises the base of `seen` if too many ended lives are listed. `seen` is what this node has seen in all slots,
    /// and `frontier` the current frontier.
    pub(super) fn forget_lives(&self, seen: &Seen, frontier: Time) {
        let own = self.origin();
        if own.incarnation() == Incarnation::UNBORN {
            // The primary decides for its replicas.
            return;
        }
        let until = self.update_matrix(|matrix| matrix.poll_round(own, seen, frontier));
        until.into_iter().for_each(|until| self.settings.raise_exchanged(until));
        let matrix = self.matrix();
        let Forgetting { lives_max, lives_kept, lives_bound, .. } = matrix.forgetting();
        let mut ended = self.ended_lives(&matrix);
        let last = (ended.len() > lives_max).then(|| ended.len() - lives_kept.min(lives_max) - 1);
        let base = last.zip(until).map(|(last, until)| until.min(ended[last].0));
        if let Some(base) = base.filter(|base| *base >= ended[0].0) {
            (0..self.stripes()).for_each(|index| self.lock(index).raise_base(base));
            ended = self.ended_lives(&matrix);
        }
        for (_, origin) in &ended[..ended.len().saturating_sub(lives_bound)] {
            (0..self.stripes()).for_each(|index| self.lock(index).unlist(*origin));
        }
        if matrix.has_births_to_forget() {
            let listed: BTreeSet<Origin> = ended.iter().rev().take(lives_bound).map(|(_, origin)| *origin).collect();
            self.update_matrix(|matrix| matrix.forget_births(&listed));
        }
    }

    /// Returns the ended lives that are listed here, in the order of the latest time known of each.
    fn ended_lives(&self, matrix: &Matrix) -> Vec<(Time, Origin)> {
        let mut ends: BTreeMap<Origin, Time> = BTreeMap::new();
        let live: Vec<_> = matrix.live_origins().collect();
        for index in 0..self.stripes() {
            let stripe = self.lock(index);
            for table in [&stripe.seen, &stripe.heard] {
                for origin in
                    table.origins().filter(|origin| *origin != stripe.rest() && live.binary_search(origin).is_err())
                {
                    let end = ends.entry(origin).or_default();
                    *end = table.maximum(origin).max(*end);
                }
            }
        }
        let mut ended: Vec<_> = ends.into_iter().map(|(origin, end)| (end, origin)).collect();
        ended.sort_unstable();
        ended
    }

    /// Returns the origin that stands for all unlisted origins. No record uses it.
    pub(super) fn rest(&self) -> Origin {
        Origin::new(self.origin().region(), Incarnation::UNBORN)
    }

    /// Withdraws what the base has claimed, since regions were added, and takes no base from other nodes until the
    /// frontier has passed `until`. Floors count against those that are `returning`, even if this process never met
    /// them. Forgetting waits for the new regions, too: the frontier so far says nothing about them.
    pub(super) fn welcome(&self, returning: u64, until: Time) {
        for index in 0..self.stripes() {
            let stripe = &mut *self.lock(index);
            stripe.welcomes_until = Some(until);
            stripe.note_unsent(Time::ZERO);
            if stripe.seen.base_maximum() > Time::ZERO {
                stripe.resends.note_base(stripe.seen.base_maximum());
                stripe.seen.withdraw_base();
            }
            stripe.tables.iter_mut().for_each(|table| table.floor_regions |= returning);
        }
    }

    /// Lowers the base to `limit` at most: another region may have more records of unlisted origins than was known.
    pub(super) fn lower_base(&self, limit: Time) {
        self.settings.lower_exchanged(limit);
        for index in 0..self.stripes() {
            let stripe = &mut *self.lock(index);
            if stripe.seen.base_maximum() > limit {
                stripe.resends.note_base(stripe.seen.base_maximum());
                stripe.seen.lower_base(limit);
            }
        }
    }
}

impl Stripe {
    /// Returns the origin that stands for all unlisted origins. No record uses it.
    pub(super) const fn rest(&self) -> Origin {
        Origin::new(self.hlc.origin().region(), Incarnation::UNBORN)
    }

    /// Returns whether a region was added so recently that the base of another node may not cover its records.
    pub(super) fn is_welcoming(&self) -> bool {
        self.welcomes_until.is_some_and(|until| self.settings.frontier() <= until)
    }

    /// Returns what another node has seen, without what only its base claims while this one
    /// [welcomes](Self::is_welcoming) a region.
    pub(super) fn believe(&self, seen: Seen) -> Seen {
        if self.is_welcoming() {
            seen.with(|_, time| (time > seen.base()).then_some(time)).without_base()
        } else {
            seen
        }
    }

    /// Records that everything up to `base` has arrived from all origins, in the slots that the frontier is about.
    fn raise_base(&mut self, base: Time) {
        self.covered_slots().ranges().iter().for_each(|slots| self.seen.advance_base(slots, base));
        self.drop_covered();
    }

    /// Removes the origins from the lists that the base covers completely.
    pub(super) fn drop_covered(&mut self) {
        let (own, rest) = (self.hlc.origin(), self.rest());
        let covered = self.seen.drop_covered(|index| self.tables[index].latest() > Time::ZERO);
        for (_, times) in covered.into_iter().filter(|(origin, _)| origin.region() == own.region()) {
            // `heard` has no entry for stamps that were issued here.
            for slot in self.slots.clone().iter() {
                let latest = times.at(self.slots.index(slot)).min(self.table(slot).newest);
                if latest > Time::ZERO {
                    self.heard.advance_slot(slot, rest, latest);
                }
            }
        }
        let base = self.seen.base_maximum();
        let listed: BTreeSet<Origin> = self.seen.origins().chain([own, rest]).collect();
        let is_over = |origin: &Origin| !listed.contains(origin) && self.heard.maximum(*origin) <= base;
        let over: Vec<_> = self.heard.origins().filter(is_over).collect();
        over.into_iter().for_each(|origin| self.fold(origin));
        self.log.forget_lost(|origin, time| time > base || listed.contains(&origin));
    }

    /// Removes a life from the lists, although other regions may lack some of its records.
    fn unlist(&mut self, origin: Origin) {
        drop(self.seen.unlist(origin));
        self.fold(origin);
    }

    fn fold(&mut self, origin: Origin) {
        if let Some(times) = self.heard.unlist(origin) {
            self.heard.join_column(self.rest(), &times);
        }
    }
}
