//! Takes the leaf of a piece as it is, instead of member by member. Most small collections of a snapshot or a full copy
//! arrive in this way.

use clock::Stamp;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    leaf::Leaf,
    members::Members,
    order::{Order, Shape, number_of},
    trim::TRIM,
};
use crate::limits::{PACKED_BYTES_MAX, PACKED_MEMBERS_MAX};

impl Members {
    /// Takes a leaf of plain writes of one origin above `floor`, if [setting](Self::set) them one by one would give the
    /// same leaf. Returns their least and their greatest stamp, or `None` if nothing was taken.
    pub(super) fn adopt(&mut self, leaf: Leaf<'_>, floor: Stamp) -> Option<[Stamp; 2]> {
        if !matches!(self.packed(), Some(([_, 0], _))) || leaf.0.len() > PACKED_BYTES_MAX || self.shape.is_patched() {
            return None;
        }
        let (shape, first) = (self.shape, leaf.members().next()?);
        let (mut count, mut previous, mut prints) = (0, first, [false; 256]);
        let [mut least, mut greatest] = [first.stamp; 2];
        for member in leaf.members() {
            let value =
                member.value.filter(|_| member.tally.is_empty() && member.stamp.origin == first.stamp.origin)?;
            let is_in_order = match shape {
                _ if count == 0 => true,
                Shape::List | Shape::Stream => *previous.name < *member.name,
                Shape::SortedSet => (number_of(previous.value?), &*previous.name) < (number_of(value), &*member.name),
                _ => true,
            };
            let is_repeated = shape.order() == Order::Hashed
                && std::mem::replace(&mut prints[usize::from(xxh3_64(&member.name) as u8)], true)
                && leaf.seek(Order::Hashed, &member.name, 0).0 < count;
            if !is_in_order || is_repeated || shape == Shape::Stream && member.name.first() == Some(&TRIM) {
                return None;
            }
            (count, previous, least, greatest) =
                (count + 1, member, least.min(member.stamp), greatest.max(member.stamp));
        }
        (least > floor && count <= PACKED_MEMBERS_MAX).then(|| {
            self.unpack(shape, [count as u8; 2], leaf);
            [least, greatest]
        })
    }
}
