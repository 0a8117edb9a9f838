//! The feed: the only way in which data moves between nodes.
//!
//! A feed starts from what its consumer has `seen`. First it scans the entries and sends everything newer, whichever
//! origin stamped it; then it follows the log. Replica sync, slot moves, links after a cut of any length, region join
//! and backup are all feeds. Scans and the tail overlap and interleave, because records are states: there is no fork,
//! no snapshot barrier and no moment at which writers wait. A record that is sent twice is stale the second time.
//!
//! # The tail
//! Each stripe's log is read in its own order. When all logs are read to their ends and no slot waits for a scan, the
//! least of the stripes' watermarks holds for all slots ([`FeedItem::Watermark`]). This heartbeat defines lag even when
//! there are no writes. A reader that the ring has overtaken goes back to scanning the slots that have changed.
//!
//! A tail carries the records in its scope, and two more kinds: records of origins that have ended, since perhaps no
//! other node has them, and records of regions that the consumer cannot hear itself ([`Feed::relay`]), which is how a
//! feed goes around a cut. If this node received a slot whole, and dropped records for that reason, it has no record of
//! them to send. So it sends that slot whole to every consumer that is told what was seen of others. The only memory
//! that a consumer costs, however slow it is, is this cursor.
//!
//! Before a watermark is emitted, everything is sent that this node has of origins that have ended, so the receiver may
//! forget them ([`incarnations`](crate::progress::incarnations)). A consumer that receives the watermarks of all
//! origins also receives the base, the time up to which all unlisted origins are seen. It is sent as the watermark of
//! an origin that no record uses.
//!
//! ```text
//! vocabulary lists the items
//! older      translates them for nodes of older versions
//! start      finds out what a new consumer lacks
//! poll       sends the next items, and then a watermark
//! walk       visits the stripes
//! sections   does so on several threads
//! lane       keeps the place in one stripe, and the slots that wait for a scan
//! tail       sends what the log names, in runs that end in a state that the slot had
//! scan       sends what the consumer lacks of one slot
//! answers    sends values that the consumer has asked for
//! context    decides what the consumer is sent
//! items      turns entries into items, as far as their reach allows
//! pieces     does so for collections, in several steps if they are large
//! spans      keeps a change of several slots in one poll
//! watermarks says how far everything was sent, and for which slots
//! rounds     makes watermarks for a link that never sends everything
//! relay      carries the writes of regions that the consumer does not hear
//! reports    notes what the consumer has got in other ways
//! backlog    says what is left to send
//! prefetch   loads the entries that are sent next
//! ```

mod answers;
pub(super) mod asker;
mod backlog;
pub(super) mod changes;
mod context;
pub(super) mod intake;
mod items;
mod lane;
mod older;
mod owned;
mod pieces;
mod poll;
mod prefetch;
mod relay;
mod reports;
mod rounds;
mod scan;
mod sections;
mod spans;
mod stage;
mod start;
mod tail;
mod vocabulary;
mod walk;
mod watermarks;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use clock::{Incarnation, Origin, RegionId, Time};
use node_protocol::slot::SlotSet;

use self::{lane::Lane, relay::Relay, spans::Spans, watermarks::Cover};
pub use self::{
    older::Vocabulary,
    owned::OwnedItem,
    poll::Polled,
    sections::{Emit, SectionWriter},
    vocabulary::FeedItem,
};
use super::{
    node::Store,
    progress::{Seen, SeenTable},
};

/// The records that a tail carries, in addition to those that no other feed would bring. A scan always carries the
/// records of all origins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Records of one region, in any of its incarnations: for a link.
    Region(RegionId),
    /// All records: for a replica.
    Everything,
}

impl Scope {
    fn contains(self, origin: Origin) -> bool {
        match self {
            Self::Region(region) => origin.region() == region,
            Self::Everything => true,
        }
    }

    /// Returns whether a feed says that its consumer has all writes of the sender's `own` origin up to now. The snapshot
    /// of a replica does not: that origin stands for all unlisted ones.
    fn claims(self, own: Origin) -> bool {
        self != Self::Everything || own.incarnation() != Incarnation::UNBORN
    }
}

/// The cursor of one consumer.
#[derive(Debug)]
pub struct Feed {
    scope: Scope,
    /// The slots that the feed is about; `None` means all.
    slots: Option<Arc<SlotSet>>,
    /// For a feed to another region: the slots that this node owned at the last check, if not all.
    owned: Option<Arc<SlotSet>>,
    /// The version of the speakers, and the slots that this node owned, when `covers` was made.
    followed: Option<(u64, Option<Arc<SlotSet>>)>,
    /// The origin under which the consumer writes. The consumer lacks none of its records.
    consumer: Origin,
    vocabulary: Vocabulary,
    is_snapshot: bool,
    /// The checksum of the rules for key prefixes that the consumer was told.
    prefixes: u64,
    /// The owed slots that the consumer was told.
    owed: Arc<SlotSet>,
    relay: Relay,
    /// What the consumer had seen at the start, what it was sent since, and what it has reported.
    seen: SeenTable,
    /// No watermark of an earlier feed is later.
    began: Time,
    /// For each origin, the slots in which it has ended and all its records here were queued.
    ended: BTreeMap<Origin, SlotSet>,
    /// The version of the speakers when `ended` was last updated.
    ended_as_of: Option<u64>,
    lanes: Vec<Lane>,
    spans: Spans,
    /// Takes the sections of the next poll, if that may have any.
    sections: Option<Arc<dyn SectionWriter>>,
    /// The watermarks that were emitted.
    told: Seen,
    /// The least of the lanes' minima, unless one of them has changed since.
    minima: Option<Seen>,
    /// The slots that the watermarks are about, where that is not all slots.
    covers: BTreeMap<Origin, Cover>,
    /// The [limit](crate::Succession) on promises when the current poll began.
    promise_limit: Time,
    /// The greatest watermark of any stripe so far.
    reached: Time,
    /// Whether something was emitted since the last watermark.
    is_watermark_due: bool,
    /// Whether the feed was polled.
    has_begun: bool,
    /// Whether it has had nothing left to send.
    has_drained: bool,
    /// Since when a link has had something left to send and no new watermark, in monotonic time.
    behind_since: Option<Duration>,
    /// The lane that is next.
    turn: usize,
    /// The request for a wake-up after which the logs last had no news, and whether it was for own writes only.
    quiet: Option<(bool, u64)>,
    slots_scanned: u64,
}

impl Feed {
    /// Sets which items the consumer understands. Until the first call it gets all.
    pub const fn set_vocabulary(&mut self, vocabulary: Vocabulary) {
        self.vocabulary = vocabulary;
    }

    /// Lets the next poll put items into [sections](SectionWriter), if the store has a [crew](Store::crew). Only for a
    /// consumer that understands all items.
    pub fn set_sections(&mut self, writer: Option<Arc<dyn SectionWriter>>) {
        self.sections = writer;
    }

    /// Returns whether this node has come to own slots that the feed is not about.
    pub fn lacks_slots(&self, store: &Store) -> bool {
        let (Some(slots), Some(owned)) = (&self.slots, store.owned()) else { return false };
        !slots.has_all(&owned)
    }

    fn new(scope: Scope, consumer: Origin, seen: SeenTable) -> Self {
        Self {
            scope,
            slots: None,
            owned: None,
            followed: None,
            consumer,
            vocabulary: Vocabulary::All,
            is_snapshot: false,
            prefixes: 0,
            owed: Arc::default(),
            relay: Relay::default(),
            seen,
            began: Time::ZERO,
            ended: BTreeMap::new(),
            ended_as_of: None,
            lanes: Vec::new(),
            spans: Spans::default(),
            sections: None,
            told: Seen::new(),
            minima: None,
            covers: BTreeMap::new(),
            promise_limit: Time::MAX,
            reached: Time::ZERO,
            is_watermark_due: false,
            has_begun: false,
            has_drained: false,
            behind_since: None,
            turn: 0,
            quiet: None,
            slots_scanned: 0,
        }
    }
}
