//! Which keys a shortage of memory may take from which region. That follows from the shortage, and from what clients
//! have done to each key.
//!
//! - A region that evicts may lack what its policy lets it evict.
//! - Another region lacks such a key only if the first may have evicted a write before it was sent, or if the other has
//!   had to copy the first.
//! - Forgetting early concerns only keys that have ended at some time.
//! - What is written after the last fault and shortage is missing nowhere.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use crate::{
    fields,
    history::{Action, History, Key, Kind, Operation, RegionIndex},
    key::Pattern,
    streams,
};

/// What the regions that evict may choose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Victims {
    /// Any key.
    #[default]
    Any,
    /// Keys with an expiry.
    Expiring,
    /// Keys of which every region has all writes.
    Settled,
}

/// See the module documentation.
#[derive(Debug)]
pub struct Misses<'a> {
    history: &'a History,
    keys: BTreeMap<Key, Use>,
}

/// What clients may have done to a key.
#[derive(Clone, Copy, Debug, Default)]
struct Use {
    expires: bool,
    is_deleted: bool,
    /// The regions that have written it, with one bit for each index.
    writers: u64,
}

impl<'a> Misses<'a> {
    /// Reads the writes of a history.
    pub fn new(history: &'a History) -> Self {
        let mut keys = BTreeMap::<Key, Use>::new();
        let mut note = |key, region: RegionIndex, expires, is_deleted| {
            let known = keys.entry(key).or_default();
            (known.expires, known.is_deleted) = (known.expires || expires, known.is_deleted || is_deleted);
            known.writers |= 1 << region.0;
        };
        for write in history.operations.iter().filter(|it| it.may_have_written() && it.action != Action::Flush) {
            let expires = matches!(write.action, Action::Set(_, Some(_)) | Action::Expire(_) | Action::Fill(..));
            // A collection ends with its last member.
            let empties = matches!(write.action, Action::Remove(..)) || write.key.is_typed;
            let expires = expires || write.key.kind == Kind::Pattern(Pattern::Window);
            note(write.key, write.region, expires, empties || matches!(write.action, Action::Delete | Action::Drain));
        }
        for step in &history.streams {
            // Consumers and trims remove members.
            note(step.key, step.region, false, !matches!(step.what, streams::What::Add(..)));
        }
        for step in history.fields.iter().filter(|step| !matches!(step.what, fields::What::Read(_))) {
            note(step.key, step.region, false, true);
        }
        Self { history, keys }
    }

    /// Returns whether a region may lack a key, or a part of it.
    pub fn may_lack(&self, region: RegionIndex, key: Key) -> bool {
        self.may_evict(region, key)
            || self.may_pass_for_deleted(region, key)
            || self.may_arrive_evicted(region, key)
            || self.may_be_in_doubt(key)
    }

    /// As [`may_lack`](Self::may_lack), for what was written at this time.
    pub fn may_lack_write(&self, region: RegionIndex, key: Key, at: Duration) -> bool {
        self.is_at_risk(at) && self.may_lack(region, key)
    }

    /// Returns whether a write of this time may meet an eviction or doubt.
    pub fn is_at_risk(&self, at: Duration) -> bool {
        self.history.recovered.is_none_or(|recovered| at <= recovered)
    }

    /// Returns whether a region may have evicted a key.
    pub fn may_evict(&self, region: RegionIndex, key: Key) -> bool {
        self.history.evicted.contains(&region) && (self.history.victims != Victims::Expiring || self.of(key).expires)
    }

    /// Returns whether its own region may have evicted a write before it was sent.
    pub fn may_be_unsent(&self, write: &Operation) -> bool {
        // A write settles without a removed region, so all that have it may evict it.
        let is_only_copy = |(absent, time): &(RegionIndex, Range<Duration>)| {
            let mut others = self.history.judged.iter().filter(|region| *region != absent);
            write.region != *absent
                && write.called < time.end
                && others.all(|region| self.may_evict(*region, write.key))
        };
        (self.history.victims != Victims::Settled || self.history.absence.as_ref().is_some_and(is_only_copy))
            && self.may_evict(write.region, write.key)
            && self.is_at_risk(write.called)
    }

    /// Returns whether any region may have evicted a key.
    pub fn may_be_evicted(&self, key: Key) -> bool {
        self.history.evicted.iter().any(|region| self.may_evict(*region, key))
    }

    /// Returns whether a region may drop a key at its return, because another one has evicted it in its absence.
    pub fn may_pass_for_deleted(&self, region: RegionIndex, key: Key) -> bool {
        self.history.outsiders.contains(&region) && self.may_be_evicted(key)
    }

    /// Returns whether a region may have got a key only from one that had evicted it.
    pub fn may_arrive_evicted(&self, region: RegionIndex, key: Key) -> bool {
        let history = self.history;
        let is_unsent =
            |small: RegionIndex| history.victims != Victims::Settled && self.of(key).writers >> small.0 & 1 == 1;
        let has_copied = |large: RegionIndex| history.losses.iter().any(|loss| loss.region == large);
        // A write of a third region may have reached only the small one before its primary failed.
        let writers = (0..history.regions.len() as u8).filter(|index| self.of(key).writers >> index & 1 == 1);
        let is_copied = writers.map(RegionIndex).chain([region]).any(has_copied) || history.joined.is_some();
        history.evicted.iter().any(|small| self.may_evict(*small, key) && (is_unsent(*small) || is_copied))
    }

    /// Returns whether all regions may have dropped a key because one has forgotten what has become of it.
    pub fn may_be_in_doubt(&self, key: Key) -> bool {
        let Use { expires, is_deleted, .. } = self.of(key);
        self.history.doubts_whole_slots()
            || self.history.forgets_early && (expires || is_deleted || self.may_be_evicted(key) || !key.is_everywhere())
    }

    fn of(&self, key: Key) -> Use {
        self.keys.get(&key).copied().unwrap_or_default()
    }
}
