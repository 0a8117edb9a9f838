//! Changes that span several slots: a poll emits each of them whole, or not at all.
//!
//! A replica applies a batch to its end, even if the sender has died meanwhile. So if no poll ends within such a
//! change, a promoted replica has all of it or nothing: an element that LMOVE has moved is in exactly one of the two
//! lists.
//!
//! The logs do not say which items of different stripes belong together, and they name only present states. So the
//! only place where a poll can end for certain is the present. The store [counts](Store::spans) the spanning changes,
//! and a poll is whole in each of these cases:
//! - There was none since the last whole poll. This is the only case for clients of a cluster.
//! - A walk has drained the feed, and there was none during that walk.
//! - A walk has drained the feed while it held all stripes. It only has to send what the walk before it has missed.
//!
//! A feed that is too far behind gives up, and sends batches of the usual size until it has caught up. To remain whole
//! its consumer would have to keep all that it lacks aside.
//!
//! Links do the same within a smaller limit, since another region returns what a failed primary had sent only there. A
//! region of one node has no failover, and saves the effort. Readers at a consumer see one slot after the other.

use clock::Now;

use super::{
    Feed, FeedItem,
    walk::{Locking, Walk, Walked},
};
use crate::{
    limits::{SPAN_BYTES_MAX, SPAN_WALKS_MAX},
    node::Store,
};

/// How far a feed has sent the spanning changes.
#[derive(Debug, Default)]
pub(super) struct Spans {
    /// How many the last whole poll has covered at least.
    sent: u64,
    /// Whether the feed has given up since.
    is_behind: bool,
}

impl Spans {
    /// Returns whether the last whole poll has covered all of them. Otherwise one may still be writing to a stripe whose
    /// log looks unchanged.
    pub(super) fn are_sent(&self, store: &Store) -> bool {
        self.sent == store.spans()
    }
}

impl Feed {
    /// As [`walk`](Self::walk), but goes on until no spanning change is emitted in part.
    pub(super) fn walk_whole(
        &mut self,
        store: &Store,
        now: Now,
        bytes_max: usize,
        walk: Walk,
        mut emit: impl FnMut(&FeedItem<'_>) -> usize,
    ) -> Walked {
        let is_link = self.consumer.region() != store.origin().region();
        let most = bytes_max.saturating_add(if is_link { bytes_max } else { SPAN_BYTES_MAX });
        let (mut room, mut bytes, mut unfinished, mut locking) = (bytes_max, 0, 0, Locking::OneByOne);
        let mut has_emitted = false;
        loop {
            let before = store.spans();
            let mut walked = self.walk(store, now, room, walk, locking, &mut |item| {
                let taken = emit(item);
                (bytes, has_emitted) = (bytes + taken, true);
                taken
            });
            has_emitted |= walked.has_emitted;
            walked.has_emitted = has_emitted;
            let (after, is_drained) = (store.spans(), walked.is_drained);
            if is_drained && (after == before || locking == Locking::All) {
                (self.spans.sent, self.spans.is_behind) = (before, false);
                return walked;
            }
            if after == self.spans.sent || !self.is_snapshot && store.owned().is_none() {
                return walked;
            }
            unfinished += usize::from(!is_drained);
            if !is_drained && (self.spans.is_behind || bytes >= most || unfinished == SPAN_WALKS_MAX) {
                self.spans.is_behind = true;
                return walked;
            }
            (room, locking) = (most.saturating_sub(bytes), if is_drained { Locking::All } else { Locking::OneByOne });
        }
    }
}
