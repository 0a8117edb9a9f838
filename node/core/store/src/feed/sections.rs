//! Sections: a walk in which several threads send, each from another stripe.
//!
//! One thread sends about a million records a second, and many workers write more. Lanes share nothing that they
//! change, so the store's [`Crew`] can walk them at the same time. The items of each lane form a *section*. A consumer
//! may apply the sections of a poll in any order, or at once, and applies the other items of the poll after them.
//!
//! Only the record of what the consumer has seen is shared. A lane collects its additions, which are made when all
//! threads have ended. Until then the lane only goes on with its scans.

use std::{
    fmt, mem,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use clock::Time;
use node_protocol::slot::SlotRange;

use super::{
    Feed, FeedItem,
    lane::{Claims, Lane},
    walk::{Pass, Walk, Walked},
};
use crate::{
    crew::Crew,
    limits::{FEED_LOOKS_PER_POLL, SECTION_BATCHES_PER_THREAD},
};

/// Takes an item, and returns the bytes that it has taken.
pub type Emit<'a> = dyn FnMut(&FeedItem<'_>) -> usize + 'a;

/// Takes the sections of a poll. Several threads call it at once.
pub trait SectionWriter: fmt::Debug + Send + Sync {
    /// Calls `fill` once, with the place for the items of these slots. No stripe is locked before or after that call.
    fn write(&self, slots: &SlotRange, fill: &mut dyn FnMut(&mut Emit<'_>));
}

/// What the threads of such a walk share.
struct Spread<'a> {
    pass: &'a Pass<'a>,
    /// The feed, without its lanes.
    feed: &'a Feed,
    /// The least watermark, if the walk takes new ones.
    watermark: Option<Time>,
    /// The limits of each lane.
    bytes_max: usize,
    looks_max: usize,
}

/// What one lane has done.
#[derive(Default)]
struct Section {
    lane: usize,
    /// Whether the lane was visited. The others had taken all the room if it was not.
    has_begun: bool,
    is_drained: bool,
    has_items: bool,
    has_new_minima: bool,
    claims: Claims,
    /// The number of completed scans.
    scans: usize,
}

impl Feed {
    /// Lets the threads of a crew visit the stripes. `bytes_max` is what one thread would send.
    pub(super) fn walk_in_sections(
        &mut self,
        pass @ &Pass { store, .. }: &Pass<'_>,
        bytes_max: usize,
        crew: &dyn Crew,
        writer: &dyn SectionWriter,
    ) -> Walked {
        // No second round can level the watermarks, so each begins above every stamp that was issued so far.
        let level = |least, index| store.lock(index).watermark(least);
        let least = || (0..store.stripes()).fold(pass.now.wall.max(self.reached), level);
        let watermark = (pass.walk == Walk::Settling).then(least);
        let mut lanes = mem::take(&mut self.lanes);
        let mut jobs: Vec<_> = lanes.iter_mut().enumerate().collect();
        jobs.rotate_left(self.turn);
        jobs.retain(|(index, _)| pass.visited.contains(*index));
        let (room, taken) =
            (bytes_max.saturating_mul(SECTION_BATCHES_PER_THREAD * crew.threads()), AtomicUsize::new(0));
        let [bytes_max, looks_max] = [room, FEED_LOOKS_PER_POLL * crew.threads()].map(|all| all / jobs.len().max(1));
        let spread = Spread { pass, feed: self, watermark, bytes_max, looks_max };
        let sections = crew.map(jobs, |(index, lane)| {
            let mut section = Section { lane: index, ..Section::default() };
            // A single hold may take much more than the share of its lane.
            if taken.load(Relaxed) / 2 <= room {
                writer.write(&store.slots_of(index), &mut |emit| {
                    taken.fetch_add(spread.fill(lane, &mut section, emit), Relaxed);
                });
            }
            section
        });
        (self.lanes, self.reached) = (lanes, watermark.unwrap_or(self.reached));
        self.note_sections(sections)
    }

    fn note_sections(&mut self, sections: Vec<Section>) -> Walked {
        let mut walked = Walked { is_drained: true, has_emitted: false };
        self.turn = sections.iter().find(|section| !section.has_begun).map_or(self.turn, |section| section.lane);
        for section in sections {
            section.claims.iter().for_each(|(slot, seen)| self.seen.join(*slot, seen));
            self.slots_scanned += section.scans as u64;
            self.minima.take_if(|_| section.has_new_minima);
            walked.is_drained &= section.is_drained;
            walked.has_emitted |= section.has_items;
        }
        walked
    }
}

impl Spread<'_> {
    /// Visits a lane until it is drained or has reached a limit. Returns the bytes that were taken.
    fn fill(&self, lane: &mut Lane, section: &mut Section, emit: &mut Emit<'_>) -> usize {
        let Self { pass, feed: Feed { seen, told, relay, slots, covers, .. }, .. } = self;
        let (context, mut stripe) = (pass.context(relay, slots.as_deref(), covers), pass.store.lock(section.lane));
        let (mut bytes, mut looks) = (0, 0);
        section.has_begun = true;
        while !pass.has_moved() {
            looks += lane.visit(&mut stripe, &context, seen, &mut section.claims, &mut |item: &FeedItem<'_>| {
                let taken = emit(item);
                (bytes, section.has_items) = (bytes + taken, true);
                taken
            });
            section.scans = section.claims.len();
            let is_sent = section.claims.is_empty() && lane.is_drained(&stripe);
            if is_sent && context.feeds_mirror() {
                lane.queue_unreported(&stripe, told, seen, &mut section.claims);
            }
            if pass.needs_rounds {
                lane.continue_round(&mut stripe, seen, pass.now.wall);
            }
            section.is_drained = is_sent && section.claims.is_empty();
            if let Some(least) = self.watermark.filter(|_| section.is_drained) {
                section.has_new_minima = lane.update_minima(&stripe, &context);
                lane.settle(&mut stripe, least);
            }
            if is_sent || bytes >= self.bytes_max || looks >= self.looks_max || section.scans > 0 && lane.only_tails() {
                break;
            }
            stripe = pass.store.let_others_pass(section.lane, stripe);
        }
        bytes
    }
}
