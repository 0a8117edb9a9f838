//! Unsent changes: the writes to a collection that no other region may have.
//!
//! An eviction keeps them as far as there is room. Otherwise they are lost, and so are the values that they have ended.

use clock::{RegionId, Stamp, Time};

use super::{
    Collection, Stored,
    head::Head,
    leaf::Member,
    name::Push,
    order::{Place, Shape},
    tally::Tally,
};

/// The writes that no other region may have: those of this region after a time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unsent {
    pub(crate) region: RegionId,
    pub(crate) after: Time,
}

impl Unsent {
    pub(crate) fn has(self, write: Stamp) -> bool {
        write.origin.region() == self.region && write.time > self.after
    }
}

/// How many bytes the unsent changes of an evicted collection may take beside its entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// For one that [has an older part](Head::has_older_part) in other regions.
    pub(crate) of_older: usize,
    /// The same, if only other regions have changed it. This node may have to relay their changes.
    pub(crate) of_relayed: usize,
    /// For a new or replaced one; `None` if not even its entry keeps any. Another region has rarely more of it.
    pub(crate) of_new: Option<usize>,
}

impl Collection {
    /// Drops the members of a shared collection for a reason of this node alone. All regions have seen the changes up
    /// to `settled`, which is zero until a node that has started hears from all of them.
    ///
    /// The later changes stay if there is room. A region that misses one of them could not serve its own copy any more.
    ///
    /// Returns the stamp up to which this forgets removals, if it does.
    pub(crate) fn evict(&mut self, unsent @ Unsent { after: settled, .. }: Unsent, room: Room) -> Option<Stamp> {
        let room = match (self.head.has_older_part(settled), self.head.has_unsent(unsent)) {
            (true, true) => Some(room.of_older),
            (true, false) => Some(room.of_relayed),
            (false, true) => room.of_new,
            (false, false) => room.of_new.map(|_| 0),
        };
        let (head, settled) = (&mut self.head, settled.max(Time::ZERO.next()));
        // A write stays: `lost` ends at the last dropped write, not at the frontier. A node that is behind `lost` hides
        // its collection, and a new primary may be behind the frontier although it has all members.
        let missing = [head.gone.time, head.dropped, head.missing()];
        let lost = missing.into_iter().fold(self.members.latest_until(settled), Time::max).min(settled);
        let removed = self.members.removed();
        if !room.is_some_and(|bytes| self.members.keep_changes(settled, bytes)) {
            self.drop_members();
            return None;
        }
        head.lacks.0.retain(|lacked| lacked.time > settled);
        (head.lost, head.dropped, head.copied) = (head.lost.max(lost).max(head.cleared.time.next()), Time::ZERO, None);
        // Finality: a region that returns, or starts from a snapshot, may still hold the removed members.
        let gone = (self.members.removed() < removed).then(|| Stamp::last_at(lost))?;
        head.gone = head.gone.max(gone);
        Some(gone)
    }
}

impl Stored<'_> {
    /// Returns whether other regions hold an older part, and the changes after `settled` need more than so many bytes
    /// beside the entry. Those of a small collection need none.
    pub(crate) fn has_many_changes(&self, settled: impl FnOnce() -> Time, bytes_max: usize) -> bool {
        self.large.is_some_and(|Collection { head, members }| {
            let settled = settled();
            head.has_older_part(settled) && members.changed_after(settled, bytes_max).is_none()
        })
    }

    /// Visits the members that were removed after the settled time, or that an unsent write may have overwritten. Stops
    /// when a visit returns false.
    pub(super) fn visit_ended(&self, unsent: Unsent, mut visit: impl FnMut(Member<'_>) -> bool) {
        let is_ended = |member: &Member<'_>| match member.value {
            None => member.stamp.time > unsent.after,
            Some(_) => self.overwrites(unsent, *member),
        };
        self.view().changes(&Place::default(), (unsent.after, 0), |members| members.filter(is_ended).all(&mut visit));
    }

    /// Returns whether one of these writes may have overwritten a member.
    pub(super) fn is_overwritten_by(&self, writes: Unsent) -> bool {
        self.view().has_change(writes.after, |member| member.value.is_some() && self.overwrites(writes, member))
    }

    fn overwrites(&self, writes: Unsent, member: Member<'_>) -> bool {
        member.has_write(|it| writes.has(it)) && !only_adds(self.shape(), member, writes.after)
    }
}

/// Returns whether the changes of a live member after a time have left every older value as it was.
fn only_adds(shape: Shape, member: Member<'_>, since: Time) -> bool {
    match shape {
        Shape::Set => true,
        Shape::List => Push::code_of(member.name, member.stamp).is_some(),
        _ => Tally::of(Some(member)).has_only_grown(since),
    }
}

impl Head {
    /// Returns whether other regions are likely to hold a part. They have seen the changes up to `settled`.
    pub(crate) fn has_older_part(&self, settled: Time) -> bool {
        let was_remainder = self.is_lacking() && self.lost > self.cleared.time.next();
        let is_shared =
            self.born.time <= settled || self.dropped > Time::ZERO || was_remainder || self.latest.0.len() > 1;
        let is_foreign = |write: Stamp| write > self.cleared && write.origin.region() != self.top.origin.region();
        self.cleared.time <= settled && (is_shared || settled == Time::ZERO) || self.latest.iter().any(is_foreign)
    }

    /// Returns whether one of the writes may be unsent.
    pub(crate) fn has_unsent(&self, unsent: Unsent) -> bool {
        self.latest.iter().any(|write| unsent.has(write))
    }
}
