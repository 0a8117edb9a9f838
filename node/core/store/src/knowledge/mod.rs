//! What the slots of a stripe have seen and forgotten. Nothing here holds or reads an entry.
//!
//! ```text
//! seen      which writes have arrived
//! base      one time for all incarnations that are over
//! regions   members, newcomers and removed regions
//! frontier  which writes all regions have
//! doubt     what was forgotten, and which node may lack that
//! traces    the names that were forgotten early
//! absence   the keys that were forgotten while a region was removed
//! source    the node at the other end of a feed
//! ```
//!
//! # Has a write arrived?
//! The answers differ only around a failover or a change of the regions.
//!
//! | question | evidence | use |
//! |---|---|---|
//! | [`has_origin_watermark`](Knowledge::has_origin_watermark) | a watermark of its primary | proof that it was applied here |
//! | [`has_seen`](Knowledge::has_seen) | also the base, which passes lost writes too | no feed owes it any more |
//! | [`has_had`](Knowledge::has_had) | any watermark of its region | the slot's floor counts for it |
//! | [`is_behind_frontier`](Knowledge::is_behind_frontier) | the reports of all regions | it may be forgotten |

mod absence;
mod base;
mod doubt;
mod frontier;
mod regions;
mod seen;
mod source;
mod traces;

use std::sync::Arc;

use clock::{Hlc, Incarnation, Origin, Stamp, Time};
use node_protocol::slot::{SLOTS, Slot, SlotRange, SlotSet};

pub(crate) use self::source::{Sender, Source};
use self::{absence::Lists, frontier::Coverage, traces::SlotTraces};
use crate::{
    progress::{FloorParts, SeenTable},
    records::Sabotage,
    settings::Settings,
};

/// See the module documentation. Every write changes the first field.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Knowledge {
    /// The clock of the stripe. All that it has stamped counts as seen.
    pub(crate) hlc: Hlc,
    pub(crate) settings: Arc<Settings>,
    slots: SlotRange,
    /// A time under all stamps of the current origin.
    birth: Time,
    seen: SeenTable,
    /// Records beyond `seen` have come ahead of their watermark, which never comes if their origin has failed.
    heard: SeenTable,
    /// Up to this time, slots may account for writes that are not in `heard`.
    unheard: Time,
    scans_arrived: u64,
    /// The highest base before one was lowered. Replicas may still count records up to it as seen.
    former_base: Time,
    /// The slots that were dropped since the current origin began to stamp here.
    dropped: SlotSet,
    /// The frontier up to which the region that was added last counts as new.
    welcomes_until: Option<Time>,
    /// The regions that count as new until then, with one bit for each id.
    welcomed: u64,
    /// How far each slot has had the regions that were no members: see [`Known`](crate::progress::Known).
    absent: SeenTable,
    /// The removed regions whose further writes do not count there, with one bit for each id.
    closed: u64,
    coverage: Coverage,
    floors: Box<[FloorParts]>,
    /// Whether any of them ever had an early part. Each piece that is sent asks for that, and they are seldom cached.
    was_early: bool,
    /// The latest forgotten stamps of each slot: see [`doubt`](crate::progress::doubt).
    forgotten: SeenTable,
    traces: SlotTraces,
    lists: Lists,
}

impl Knowledge {
    pub(crate) fn new(slots: SlotRange, hlc: Hlc, settings: Arc<Settings>) -> Self {
        Self {
            birth: hlc.last(),
            hlc,
            settings,
            seen: SeenTable::new(slots.clone()),
            heard: SeenTable::new(slots.clone()),
            unheard: Time::ZERO,
            scans_arrived: 0,
            former_base: Time::ZERO,
            dropped: SlotSet::new(),
            welcomes_until: None,
            welcomed: 0,
            absent: SeenTable::new(slots.clone()),
            closed: 0,
            coverage: Coverage::new(&slots),
            floors: vec![FloorParts::NONE; slots.count()].into(),
            was_early: false,
            forgotten: SeenTable::new(slots.clone()),
            traces: SlotTraces::default(),
            lists: Lists::default(),
            slots,
        }
    }

    /// Returns the origin of new stamps.
    #[inline(always)]
    pub(crate) const fn origin(&self) -> Origin {
        self.hlc.origin()
    }

    /// Returns a time under all stamps of that origin.
    pub(crate) const fn birth(&self) -> Time {
        self.birth
    }

    /// Returns the memory of traces and lists, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.traces.bytes + self.lists.bytes
    }

    /// Returns the part of that memory which counts against the budget for tombstones.
    pub(crate) const fn trace_bytes(&self) -> usize {
        self.traces.bytes
    }

    /// Returns this stripe's share of a limit for the whole node.
    pub(crate) fn share_of(&self, limit: usize) -> usize {
        limit / (usize::from(SLOTS) / self.slots.count())
    }

    /// Stamps as `origin` from this call on, above `start`. Everything that the former origin stamped was stamped here,
    /// so it counts as seen. The exception are slots that were dropped in the meantime: their records have to arrive
    /// again if the slot comes back.
    pub(crate) fn begin_incarnation(&mut self, origin: Origin, start: Time) {
        let former = self.origin();
        let reached = self.hlc.last();
        self.hlc.set_origin(origin);
        self.hlc.observe(start);
        self.birth = self.hlc.last();
        if former != origin && former.incarnation() != Incarnation::UNBORN {
            let mut kept: SlotSet = [self.slots.clone()].into_iter().collect();
            kept.subtract(&self.dropped);
            self.seen.advance_all(kept.ranges(), former, reached);
            self.note_unheard(reached);
        }
        self.dropped = SlotSet::new();
    }

    /// Issues only stamps above a watermark from this call on, if it is one of this region: see
    /// [`Succession`](crate::Succession).
    #[inline]
    pub(crate) fn succeed(&mut self, Stamp { time, origin }: Stamp, now: Time) {
        let is_of_region = origin.region() == self.origin().region() && time > self.hlc.last();
        if is_of_region
            && self.settings.succession.is_plausible(time, now)
            && !self.settings.is_sabotaged(Sabotage::IgnoresPromises)
        {
            self.hlc.observe(time);
        }
    }

    /// Drops all that is known about a slot.
    pub(crate) fn clear(&mut self, slot: Slot) {
        self.drop_traces(slot);
        self.drop_list(slot);
        *self.floor_mut(slot) = FloorParts::NONE;
        self.tables_mut().into_iter().for_each(|table| table.clear(slot));
        self.dropped.insert(slot);
    }

    /// Lowers all times to `limit` at most, after a clock has been ahead. New stamps have `origin` from here on.
    pub(crate) fn lower(&mut self, origin: Origin, limit: Time) {
        self.hlc = Hlc::new(origin, self.hlc.last().min(limit));
        self.tables_mut().into_iter().for_each(|table| table.lower(limit));
        self.coverage.lower(limit);
        self.lower_traces(limit);
        (self.former_base, self.unheard) = (self.former_base.min(limit), self.unheard.min(limit));
        self.welcomes_until = self.welcomes_until.map(|until| until.min(limit));
    }

    const fn tables_mut(&mut self) -> [&mut SeenTable; 4] {
        [&mut self.seen, &mut self.heard, &mut self.absent, &mut self.forgotten]
    }
}
