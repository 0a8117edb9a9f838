//! What an intake takes of another region while the store is full, and may evict nothing.
//!
//! Nothing is dropped. Beyond a margin, a new value of a key or a member is passed over, and its slot is *behind* from
//! then on: it counts nothing more as seen, and takes no further addition. So the sender keeps all that is missing here,
//! and the lag says so. Removals are applied as ever, and make room. The owner of the intake then starts the feed again.

use super::Intake;
use crate::{
    collection::Content,
    knowledge::Source,
    limits::SHRINKING_BYTES_MIN,
    memory::Entry,
    node::Store,
    records::{Address, Record, Sabotage, State},
    stripe::Stripe,
};

impl Intake {
    /// Returns whether additions were passed over for lack of room. Only a new feed brings them.
    pub fn is_behind(&self) -> bool {
        !self.behind.is_empty()
    }

    /// Returns whether a store that cannot make room takes no additions of this source. Copies take everything.
    pub(super) fn lets_additions_wait(&self, store: &Store) -> bool {
        self.source == Source::Region && store.is_over_margin()
    }

    /// Notes that an addition to a key was passed over.
    pub(super) fn pass_over(&mut self, stripe: &mut Stripe, at: Address, key: &[u8]) {
        self.note_kept(at.slot, key);
        self.whole.entry(at.slot).and_modify(|whole| whole.is_incomplete = true);
        self.region.into_iter().for_each(|region| stripe.lacks.ask_again(at.slot, key, region));
        if !stripe.settings.is_sabotaged(Sabotage::SkipsAdditions) {
            self.behind.insert(at.slot);
        }
    }
}

/// Returns whether a piece that replaces the value of its key has to wait as a whole; `None` if it replaces none. It is
/// taken only if it has all members, and makes room.
///
/// Readers get the former value until the replacement is complete, here and in the regions that this one relays to.
#[cold]
pub(super) fn replacement_waits(stripe: &Stripe, at: Address, key: &[u8], content: &Content<'_>) -> Option<bool> {
    let held = stripe.find(at, key).map(|handle| Entry::at(&stripe.heap, handle))?;
    let cleared = stripe.stored(held).map_or(held.stamp(), |stored| stored.head().cleared);
    let makes_room = |bytes| !content.has_live_member() || bytes_of(stripe, held) >= bytes + SHRINKING_BYTES_MIN;
    content.replaces(cleared).then(|| !content.bytes_of_all().is_some_and(makes_room))
}

fn bytes_of(stripe: &Stripe, held: Entry<'_>) -> usize {
    held.length() + stripe.stored(held).map_or(0, |stored| stored.bytes())
}

/// Returns whether a record has a new value that makes no room.
#[cold]
pub(super) fn adds(stripe: &Stripe, at: Address, record: &Record<'_>) -> bool {
    let State::Value { bytes, .. } = record.state else { return false };
    let is_taken = |held: Entry<'_>| {
        !held.is_collection() && held.version() >= record.version()
            || bytes_of(stripe, held) >= bytes.len() + SHRINKING_BYTES_MIN
    };
    stripe.prefixes.rule(record.key).shares_values_with(stripe.origin().region())
        && !stripe.find(at, record.key).is_some_and(|held| is_taken(Entry::at(&stripe.heap, held)))
}
