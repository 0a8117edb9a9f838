//! How many entries a group has read, and how many are left for it, as far as Redis would know that.

use node_store::types::stream::{Id, Past, Position, Stream};

/// The figures of a stream from which those of its groups follow.
pub(super) struct Counts {
    pub(super) past: Past,
    pub(super) length: u64,
    /// The id of the first entry; the least id without one.
    pub(super) first: Id,
}

impl Counts {
    pub(super) fn of(stream: Stream<'_>) -> Self {
        let (first, length) = stream.first_and_length();
        Self { past: stream.past(), length: length as u64, first: first.map_or(Id::MIN, |entry| entry.id) }
    }

    /// Returns the number of entries in the whole life of the stream.
    pub(super) const fn added(&self) -> u64 {
        self.past.removed.saturating_add(self.length)
    }

    /// Returns how many entries a group has read when it has got the next one.
    pub(super) fn read_with(&self, position: &Position, next: Id) -> Option<u64> {
        if next <= position.last {
            return position.read.map(|read| read.saturating_add(1));
        }
        let read = self.trusted(position).filter(|_| position.last >= self.first);
        read.map(|read| read.saturating_add(1)).or_else(|| self.added_through(next))
    }

    /// Returns how many entries a group has not read.
    pub(super) fn lag(&self, position: &Position) -> Option<i64> {
        // As in Redis 8: entries that were trimmed before the group got them are not left for it.
        if self.length == 0 || position.last < self.first && !self.has_hole_from(Id::MIN) {
            return Some(self.length.cast_signed());
        }
        let read = self.trusted(position).filter(|_| self.added() > 0).or_else(|| self.added_through(position.last));
        read.map(|read| self.added().wrapping_sub(read).cast_signed())
    }

    /// Returns the count of a group, unless entries ahead of it were deleted.
    fn trusted(&self, position: &Position) -> Option<u64> {
        position.read.filter(|_| !self.has_hole_from(position.last))
    }

    fn has_hole_from(&self, id: Id) -> bool {
        self.length > 0 && self.past.deleted_max >= id.max(self.first)
    }

    /// Returns how many entries were added up to an id, if that follows from the ends of the stream.
    fn added_through(&self, id: Id) -> Option<u64> {
        if self.added() == 0 || id == self.past.last || self.length == 0 && id < self.past.last {
            return Some(self.added());
        }
        let is_at_start = id <= self.first && id < self.past.last && !self.has_hole_from(Id::MIN);
        is_at_start.then(|| self.past.removed.saturating_add((id == self.first).into()))
    }
}
