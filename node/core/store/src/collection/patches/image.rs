//! The image of a patched string: the bytes that readers get. It is derived from the members, and never sent.
//!
//! Most patches are applied to it one by one. It is built anew if the base changes, if a patch is removed, or if one
//! arrives out of turn among patches of several kinds.
//!
//! The patches of a HyperLogLog have no order. Each is a name without a value: a register (2 bytes) and what it is raised
//! to. So an addition that outlasts a delete counts, even if it has raised nothing before.

use clock::{Stamp, Time};
use node_protocol::limits::VALUE_BYTES_MAX;

use super::{
    Patch,
    bytes::{APPEND, Change, NARROW, NARROW_BITS_MAX, Target, Turn, extend_to, name_from},
};
use crate::{
    collection::{leaf::Member, order::Shape, view::View},
    types::hyperloglog::{self, Sketch},
};

/// The patch that makes a HyperLogLog dense, and the one that only creates it.
const DENSE: &[u8] = &[1];
const CREATED: &[u8] = &[0];

/// See the module documentation.
#[derive(Debug)]
pub(crate) struct Image {
    bytes: Vec<u8>,
    /// Where the base and the appends end.
    cursor: usize,
    /// The turn of the latest patch.
    latest: Turn,
    /// Whether all patches are narrow, and whether all are appends that follow each other without a gap.
    is_narrow: bool,
    is_appended: bool,
    /// The names of the members that were set since.
    changed: Vec<Box<[u8]>>,
}

impl Image {
    /// Returns the image of all members.
    pub(in crate::collection) fn of(view: View<'_>) -> Self {
        Self::until(view, Stamp::last_at(Time::MAX))
    }

    /// Returns the image of the base and the patches up to a stamp.
    pub(super) fn until(view: View<'_>, stamp: Stamp) -> Self {
        let empty = if view.shape() == Shape::Sketch { Sketch::EMPTY.bytes() } else { &[] };
        let (bytes, mut patches) = (view.value(b"").unwrap_or(empty).to_vec(), Vec::new());
        let (cursor, latest) = (bytes.len(), (Stamp::ZERO, 0));
        let mut image = Self { bytes, cursor, latest, is_narrow: true, is_appended: true, changed: Vec::new() };
        view.lend_all(|members| patches.extend(members.filter(|it| it.stamp <= stamp && it.value.is_some())));
        image.apply(view, patches);
        image
    }

    pub(in crate::collection) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns whether the latest patch has this stamp. Those of a HyperLogLog have no order, so any stamp will do.
    pub(super) fn ends_with(&self, stamp: Stamp, shape: Shape) -> bool {
        shape == Shape::Sketch || self.latest.0 == stamp
    }

    /// Returns its memory, in bytes.
    pub(in crate::collection) const fn size(&self) -> usize {
        self.bytes.capacity() + size_of::<Self>()
    }

    /// Notes that a member has changed. Returns whether the image can follow.
    pub(in crate::collection) fn note(&mut self, name: &[u8], was_live: bool, is_live: bool) -> bool {
        self.changed.extend(is_live.then(|| name.into()));
        !name.is_empty() && (!was_live || is_live && name[0] != APPEND)
    }

    /// Applies the members that were [noted](Self::note). Returns whether it could.
    pub(in crate::collection) fn update(&mut self, view: View<'_>) -> bool {
        let changed = std::mem::take(&mut self.changed);
        changed.is_empty() || self.apply(view, changed.iter().filter_map(|name| view.member(name)).collect())
    }

    /// Returns the names and the values of the members that stand for a client's patch with this stamp.
    pub(super) fn members_of(&self, patch: &Patch<'_>, stamp: Stamp) -> Vec<(Vec<u8>, Vec<u8>)> {
        let (target, bytes) = match patch {
            Patch::Bits(bits, bytes) => (Target::Bits(bits.clone()), bytes),
            Patch::Append(bytes) => {
                (Target::End(if self.bytes.len() > self.cursor { self.bytes.len() } else { 0 }), bytes)
            }
            Patch::Registers(registers, is_dense) => {
                let names = registers.iter().map(|&(index, value)| vec![(index >> 8) as u8, index as u8, value]);
                let mark = if *is_dense { Some(DENSE) } else { registers.is_empty().then_some(CREATED) };
                return names.chain(mark.map(<[u8]>::to_vec)).map(|name| (name, Vec::new())).collect();
            }
        };
        let index = if self.latest.0 == stamp { self.latest.1.saturating_add(1) } else { 0 };
        vec![Change { turn: (stamp, index), target, bytes }.member(self.bytes.len())]
    }

    /// Returns whether the appends after a stamp keep their places if this image, which ends there, becomes the base.
    pub(super) fn admits_later(&self, view: View<'_>, stamp: Stamp) -> bool {
        let is_later = |change: &Change<'_>| change.turn.0 > stamp;
        let next = (view.shape() == Shape::Bytes).then(|| changes_from(view, &[APPEND]).find(is_later)).flatten();
        next.is_none_or(
            |next| matches!(next.target, Target::End(offset) if offset.max(self.cursor) >= self.bytes.len()),
        )
    }

    /// Applies new patches. Returns whether it could.
    fn apply(&mut self, view: View<'_>, patches: Vec<Member<'_>>) -> bool {
        if view.shape() == Shape::Sketch {
            let register = |patch: &Member<'_>| {
                let &[high, low, value] = patch.name.as_array()?;
                Some((u16::from_be_bytes([high, low]), value))
            };
            let is_dense = patches.iter().any(|patch| *patch.name == *DENSE);
            hyperloglog::raise(&mut self.bytes, patches.iter().filter_map(register).collect(), is_dense);
            return true;
        }
        let mut changes: Vec<_> = patches.into_iter().filter_map(Change::of).collect();
        changes.sort_by_key(|change| change.turn);
        changes.dedup_by(|next, one| (next.turn, &next.target) == (one.turn, &one.target));
        self.is_narrow &= changes.iter().all(Change::is_narrow);
        self.is_appended &= changes.iter().all(|change| change.target == Target::End(0));
        match changes.first() {
            Some(first) if first.turn <= self.latest && self.is_appended => {
                let (name, _) = Change { bytes: &[], ..first.clone() }.member(0);
                let later: Vec<_> = changes_from(view, &name).collect();
                let [all, new] = [&later, &changes].map(|it| it.iter().map(|change| change.bytes.len()).sum::<usize>());
                let Some(start) = (self.cursor + new).checked_sub(all) else { return false };
                self.bytes.truncate(start);
                self.cursor = start;
                later.iter().for_each(|change| self.write(change));
            }
            Some(first) if first.turn <= self.latest && !self.is_narrow => return false,
            _ => {
                for change in &changes {
                    if change.turn <= self.latest { self.write_late(view, change) } else { self.write(change) }
                }
            }
        }
        true
    }

    /// Applies a patch that is later than all before it. One server would refuse an append beyond the greatest length.
    fn write(&mut self, change: &Change<'_>) {
        self.latest = self.latest.max(change.turn);
        match change.target {
            Target::Bits(_) => change.overwrite(&mut self.bytes, 0..usize::MAX),
            Target::End(offset) if offset.max(self.cursor).saturating_add(change.bytes.len()) > VALUE_BYTES_MAX => {
                self.is_appended = false;
            }
            Target::End(offset) => {
                let start = offset.max(self.cursor);
                self.cursor = start + change.bytes.len();
                extend_to(&mut self.bytes, self.cursor);
                self.bytes[start..self.cursor].copy_from_slice(change.bytes);
            }
        }
    }

    /// Applies a narrow patch, and then the later ones on its bits.
    fn write_late(&mut self, view: View<'_>, change: &Change<'_>) {
        let Target::Bits(bits) = &change.target else { return };
        let is_near = |other: &Change<'_>| matches!(&other.target, Target::Bits(other) if other.start < bits.end);
        let near =
            changes_from(view, &name_from(NARROW, bits.start.saturating_sub(NARROW_BITS_MAX))).take_while(is_near);
        let mut later: Vec<_> = near.filter(|other| other.turn >= change.turn).collect();
        later.sort_by_key(|other| other.turn);
        later.iter().for_each(|other| other.overwrite(&mut self.bytes, bits.clone()));
    }
}

/// Returns the patches from a name on.
fn changes_from<'a>(view: View<'a>, name: &[u8]) -> impl Iterator<Item = Change<'a>> + use<'a> {
    view.ascending_from(name).filter_map(move |(name, _)| Change::of(view.member(name)?))
}
