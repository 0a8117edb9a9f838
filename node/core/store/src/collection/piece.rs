//! Pieces: what a feed sends of a collection. Each is a state, with the head and some members.
//!
//! ```text
//! piece  = shape, extent, head, leaf
//! extent = 0 for changes | 4 for changes of a collection that the sender lacks a part of
//!        | 1 if a whole copy is due and the sender has none
//!        | 2 and two places, or 3 and one: all members from the first place to the second, or to the end;
//!          then the time up to which the sender has seen all regions, and those regions
//!        | 5 and two places, or 6 and one: as 1, for a replica, with all that the sender holds in that range
//! ```
//! The extent is 16 more if the sender has forgotten nothing of the key early. Nodes before 0.4.0 may add 8.

use std::{borrow::Cow, fmt, sync::LazyLock};

use clock::{Stamp, Time};

use super::{
    Stored,
    coding::{Reader, put_number},
    ending::expiry_in,
    head::{Head, just_under, read_place, write_place},
    leaf::{self, Leaf, Member, Unpacking},
    merge::Facts,
    order::{Place, Shape},
    tally::Tally,
};
use crate::{
    limits::{CREATION_REMOVALS_MAX, PIECE_BYTES, PIECE_MEMBERS},
    progress::Seen,
    records::{Change, Expiry, Part, Record, State},
};

/// A piece of the collection of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Piece<'a> {
    /// The key.
    pub key: &'a [u8],
    /// No stamp in the piece is greater.
    pub stamp: Stamp,
    /// The content, as it is sent.
    pub bytes: &'a [u8],
}

/// The content of a [`Piece`].
#[derive(Debug)]
pub(crate) struct Content<'a> {
    pub(crate) shape: Shape,
    pub(super) extent: Extent,
    /// See [`Cut::ends_only_seen`].
    pub(crate) ends_only_seen: bool,
    /// The time up to which the sender of a whole copy has seen all regions; zero in other pieces.
    pub(crate) arrived: Time,
    /// The regions that this is about, with one bit for each id.
    pub(crate) regions: u64,
    pub(crate) head: Head,
    pub(super) leaf: Leaf<'a>,
}

/// The members from one place to another, or to the end.
pub(super) type Range<'p> = (&'p Place, Option<&'p Place>);

/// Which members a piece has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    /// Some that have changed.
    Changes,
    /// The same, but the sender may lack their removal, whatever it has seen.
    Partial,
    /// The same, although the receiver may hold members whose removal the sender has forgotten. For a replica, the
    /// piece has all members that the primary holds in the `range`.
    Unsure { range: Option<(Place, Option<Place>)> },
    /// All from one place to another, or to the end.
    Whole { from: Place, to: Option<Place> },
}

impl<'a> Piece<'a> {
    /// Returns whether the bytes are well-formed.
    pub fn is_valid(&self) -> bool {
        let mut content = Content::EMPTY;
        self.read(&mut content).is_some() && content.leaf.is_valid(content.shape, self.stamp)
    }

    /// Returns whether the sender has no whole copy, although one is due.
    pub(crate) fn is_unsure(&self) -> bool {
        self.content().is_some_and(|content| content.is_unsure())
    }

    /// Returns whether the piece has reached the size at which a sender begins another.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes.len() >= PIECE_BYTES || self.content().is_some_and(|it| it.leaf.packed().count() >= PIECE_MEMBERS)
    }

    /// Returns the stamp up to which the piece ends a collection of this shape with later writes.
    pub(crate) fn end_of(&self, shape: Shape) -> Stamp {
        self.content().map_or(Stamp::ZERO, |sent| if sent.shape == shape { sent.head.cleared } else { sent.head.top })
    }

    /// Returns whether the piece belongs to a whole copy that has more pieces.
    #[inline]
    pub(crate) fn is_continued(&self) -> bool {
        self.bytes.get(1).is_some_and(|extent| extent & !(UNUSED | ENDS_ONLY_SEEN) == 2)
    }

    pub(crate) fn content(&self) -> Option<Content<'a>> {
        let mut content = Content::EMPTY;
        self.read(&mut content).map(|_| content)
    }

    /// Fills an empty content, which is too large to be moved. Returns the bytes that precede the head.
    pub(crate) fn read(&self, content: &mut Content<'a>) -> Option<&'a [u8]> {
        let bytes = &mut Reader(self.bytes);
        let shape = Shape::from_number(bytes.byte()?)?;
        let number = bytes.byte()?;
        content.extent = match number & !(UNUSED | ENDS_ONLY_SEEN) {
            0 => Extent::Changes,
            1 => Extent::Unsure { range: None },
            5 => Extent::Unsure { range: Some((read_place(bytes)?, Some(read_place(bytes)?))) },
            6 => Extent::Unsure { range: Some((read_place(bytes)?, None)) },
            4 => Extent::Partial,
            2 => Extent::Whole { from: read_place(bytes)?, to: Some(read_place(bytes)?) },
            3 => Extent::Whole { from: read_place(bytes)?, to: None },
            _ => return None,
        };
        if content.is_whole() {
            (content.arrived, content.regions) = (Time::from_ntp64(bytes.number()?), bytes.number()?);
        }
        let before_head = self.bytes.get(..self.bytes.len() - bytes.0.len())?;
        content.head.read_sent(bytes, self.stamp)?;
        (content.shape, content.ends_only_seen, content.leaf) = (shape, number & ENDS_ONLY_SEEN != 0, Leaf(bytes.0));
        (shape.is_patched() || content.head.base == Stamp::ZERO).then_some(before_head)
    }
}

impl fmt::Debug for Piece<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Piece({} {:?}", self.key.escape_ascii(), self.stamp)?;
        if let Some(Content { shape, extent, head, leaf, .. }) = self.content() {
            let stamps: Vec<_> =
                leaf.members().take(8).map(|it| (it.name.to_vec(), it.value.is_some(), it.stamp)).collect();
            write!(formatter, " {shape:?} {extent:?} {head:?} {} members {stamps:?}", leaf.members().count())?;
        }
        formatter.write_str(")")
    }
}

impl<'a> Content<'a> {
    /// The place into which a piece is [read](Piece::read).
    pub(crate) const EMPTY: Self = Self::of_counter(Head::EMPTY, Leaf(&[]));

    /// Returns the change that a string makes to a counter.
    pub(crate) fn of_string(string: &Record<'_>, leaf: &'a mut Vec<u8>) -> Self {
        let State::Value { bytes, expiry } = string.state else { unreachable!("only a value is a string") };
        leaf::append(leaf, &Member::plain(b"", Some(bytes), string.stamp));
        Self::of_counter(Head::of_string(string.stamp, expiry), Leaf(leaf))
    }

    /// Returns the change that a part of a string makes to a collection of this shape.
    pub(crate) fn of_part(&Part { life, stamp, change: Change::Expiry(expiry), .. }: &Part<'_>, shape: Shape) -> Self {
        let mut head = Head { top: life, expiry_stamp: life, extended: stamp, expiry, ..Head::EMPTY };
        head.note(stamp);
        Self { shape, ..Self::of_counter(head, Leaf::default()) }
    }

    /// Returns the whole copy of a collection that has no member, and has forgotten all up to `gone`.
    pub(crate) fn of_ended(shape: Shape, top: Stamp, gone: Stamp) -> Self {
        let (extent, head) = (Extent::Whole { from: Place::default(), to: None }, Head { top, gone, ..Head::EMPTY });
        Self { shape, extent, ends_only_seen: true, ..Self::of_counter(head, Leaf::default()) }
    }

    /// As [`of_ended`](Self::of_ended), for a source that has only removed the members of which it has a trace. It is
    /// no whole copy: the source may have dropped other members, or hide them.
    pub(crate) fn of_changed(shape: Shape, top: Stamp, gone: Stamp) -> Self {
        Self { extent: Extent::Unsure { range: None }, ends_only_seen: false, ..Self::of_ended(shape, top, gone) }
    }

    /// Returns whether a node has sent this whole copy. One [of an ended collection](Self::of_ended) is made up here.
    pub(super) const fn has_source(&self) -> bool {
        self.regions != 0
    }

    const fn of_counter(head: Head, leaf: Leaf<'a>) -> Self {
        Self {
            shape: Shape::Counter,
            extent: Extent::Changes,
            ends_only_seen: false,
            arrived: Time::ZERO,
            regions: 0,
            head,
            leaf,
        }
    }

    /// Returns the stamp of the base, if the piece has that of a string.
    pub(super) fn base(&self) -> Option<Stamp> {
        let first = self.leaf.members().next().filter(|first| first.name.is_empty() && first.value.is_some());
        first.map(|first| first.without_tally().stamp)
    }

    /// Returns whether the piece has a member that is not removed.
    pub(crate) fn has_live_member(&self) -> bool {
        self.leaf.members().any(|member| member.value.is_some())
    }

    /// Returns whether the source still has the patches that a base with this stamp stands for.
    pub(super) fn has_unfolded(&self, base: Stamp) -> bool {
        let has_older = || self.leaf.members().any(|member| member.value.is_some() && member.stamp <= base);
        self.shape.is_patched() && self.head.latest.covers(base) && self.head.cleared < just_under(base) && has_older()
    }

    /// Returns whether the piece only has a plain string, or the drain of one. That fits any shape of string.
    pub(crate) fn is_plain(&self) -> bool {
        self.shape == Shape::Counter
            && self.head.is_unchanged()
            && !Tally::of(self.leaf.members().next()).has_increments()
    }

    /// Returns the piece for a patched string of this shape, if it [is plain](Self::is_plain).
    pub(super) fn as_base<'l>(&self, shape: Shape, leaf: &'l mut Vec<u8>) -> Option<Content<'l>> {
        let first = self.leaf.members().next();
        if !self.is_plain() {
            return None;
        }
        first.filter(|it| it.value.is_some()).into_iter().for_each(|it| leaf::append(leaf, &it.without_tally()));
        let head = Head { base: self.base().unwrap_or(Stamp::ZERO), ..self.head.clone() };
        Some(Content { shape, extent: self.extent.clone(), head, leaf: Leaf(leaf), ..*self })
    }

    /// Returns whether the sender has all of the collection, so that it has applied every removal that it has seen.
    pub(crate) const fn can_vouch(&self) -> bool {
        !matches!(self.extent, Extent::Partial | Extent::Unsure { .. })
    }

    /// See [`Piece::is_unsure`].
    pub(crate) const fn is_unsure(&self) -> bool {
        matches!(self.extent, Extent::Unsure { .. })
    }

    /// Returns whether the piece is a creation that leaves out the members that were removed before it. Its floor is
    /// one that the sender has seen.
    pub(crate) fn is_small_creation(&self) -> bool {
        self.extent == Extent::Changes && self.head.born > Stamp::ZERO
    }

    /// Returns whether a live member of this piece, or of a later one of its copy, may stem from one of these writes.
    pub(crate) fn may_have_live(&self, counts: impl Fn(Stamp) -> bool) -> bool {
        let has_more = matches!(self.extent, Extent::Whole { to: Some(_), .. });
        self.leaf.members().any(|member| member.value.is_some() && counts(member.oldest()))
            || has_more && self.head.latest.iter().any(|write| write > self.head.cleared && counts(write))
    }

    /// Returns the range in which the piece has every live member of its sender.
    pub(super) fn live_range(&self) -> Option<Range<'_>> {
        static START: LazyLock<Place> = LazyLock::new(Place::default);
        match &self.extent {
            Extent::Whole { from, to } | Extent::Unsure { range: Some((from, to)) } => Some((from, to.as_ref())),
            _ => self.is_small_creation().then(|| (&*START, None)),
        }
    }

    /// Returns whether the piece has every live member of its sender.
    pub(crate) fn is_all(&self) -> bool {
        self.live_range().is_some_and(|(from, to)| *from == Place::default() && to.is_none())
    }

    /// Returns a search for the members, as far as the piece has this shape.
    pub(super) fn by_name(&self, shape: Shape) -> impl Fn(&[u8]) -> Option<Member<'a>> + use<'a> {
        let mut sent: Vec<_> = self.leaf.members().filter(|_| self.shape == shape).collect();
        sent.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        move |name| sent.binary_search_by(|it| (*it.name).cmp(name)).ok().map(|index| sent[index])
    }

    /// Returns whether the piece is the first of a whole copy.
    pub(crate) fn begins_copy(&self) -> bool {
        matches!(&self.extent, Extent::Whole { from, .. } if *from == Place::default())
    }

    /// Returns whether the piece belongs to a copy that its source [sends](super::Collection::resend) to all nodes.
    pub(super) fn is_resent(&self, facts: &Facts<'_>) -> bool {
        self.head.resent > Stamp::ZERO && !facts.has_seen(self.head.resent)
    }

    /// Returns whether the piece belongs to the copy that a large [drain](super::drain) sends.
    pub(crate) fn is_drained(&self) -> bool {
        self.leaf.members().any(|member| member.stamp == self.head.resent)
    }

    /// Returns the replacement of the key that the piece names, if it only has later changes.
    pub(crate) fn replacement(&self) -> Option<Stamp> {
        let Head { named, cleared, born, .. } = self.head;
        let is_later = self.extent == Extent::Changes && born == Stamp::ZERO && named > Stamp::ZERO;
        (is_later && cleared == just_under(named)).then_some(named)
    }

    /// Returns the changes without the [replacement](Self::replacement) that they follow.
    pub(crate) fn before_replacement(&self) -> Self {
        let mut head = Head { cleared: Stamp::ZERO, named: Stamp::ZERO, base: Stamp::ZERO, ..self.head.clone() };
        if head.expiry_stamp.max(head.extended) <= self.head.named {
            // The replacement must not count as arrived for the sake of its expiry.
            head.end_expiry();
        }
        Self { extent: Extent::Changes, head, ..*self }
    }

    /// Returns whether the piece belongs to a whole copy.
    pub(crate) const fn is_whole(&self) -> bool {
        matches!(self.extent, Extent::Whole { .. })
    }
}

/// What a consumer needs of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// What was changed from this time on, since the log of the stripe had this many items.
    Recent { from: Time, touched: u64 },
    /// What lies beyond these times.
    News(Seen),
    /// Everything.
    Whole,
}

impl Wanted {
    /// Returns what covers both.
    pub(crate) fn join(&self, other: &Self) -> Self {
        match (self, other) {
            (&Self::Recent { from, touched }, &Self::Recent { from: other, touched: since }) => {
                Self::Recent { from: from.min(other), touched: touched.min(since) }
            }
            (Self::News(seen), Self::News(other)) => {
                let mut least = seen.clone();
                least.meet(other);
                Self::News(least)
            }
            _ => Self::Whole,
        }
    }

    pub(crate) fn has(&self, stamp: Stamp) -> bool {
        match self {
            Self::Recent { from, .. } => stamp.time >= *from,
            Self::News(seen) => stamp.time > seen.at(stamp.origin),
            Self::Whole => true,
        }
    }

    /// Returns whether any write to a member is wanted.
    #[inline]
    fn has_any(&self, member: Member<'_>) -> bool {
        if matches!(self, Self::News(_)) { member.has_write(|write| self.has(write)) } else { self.has(member.stamp) }
    }

    /// Returns the time and the length of the log before which no wanted member of this collection was changed.
    fn start(&self, head: &Head) -> (Time, u64) {
        match self {
            Self::Recent { from, touched } => (*from, *touched),
            Self::News(seen) => {
                let news = head.latest.iter().filter(|stamp| self.has(*stamp));
                (news.map(|stamp| seen.at(stamp.origin).next()).min().unwrap_or(Time::MAX), 0)
            }
            Self::Whole => (Time::ZERO, 0),
        }
    }
}

/// The order for the next piece of a collection.
pub(crate) struct Cut<'a> {
    pub(crate) wanted: &'a Wanted,
    pub(crate) from: &'a Place,
    /// Whether the collection is whole here.
    pub(crate) is_whole: bool,
    /// Whether anything that was forgotten in the slot may have ended a write of the consumer's region.
    pub(crate) is_concerned: bool,
    /// Whether the slot has forgotten nothing early, so that its floors end only writes that it has seen.
    pub(crate) ends_only_seen: bool,
    /// Returns whether the feed answers for the origin of a stamp.
    pub(crate) speaks_for: &'a dyn Fn(Stamp) -> bool,
    /// Returns whether a write may belong to a third region's transaction that the consumer has not got.
    pub(crate) is_on_its_way: &'a dyn Fn(Stamp) -> bool,
    /// Returns whether the consumer is told of another write that is missing here, by its time alone.
    pub(crate) is_lost: &'a dyn Fn(Stamp) -> bool,
    /// Whether the collection has lost nothing but what its slot has forgotten, and the consumer has seen all of that.
    pub(crate) knows_forgotten: bool,
    /// Whether the consumer belongs to this region, and so may have to send what this node owes to the others.
    pub(crate) is_local: bool,
    /// Whether it holds what this node holds, even of a hidden collection.
    pub(crate) is_mirrored: bool,
    /// The latest time that the consumer is told of in this way. Every region has seen all up to it.
    pub(crate) settled: Time,
    /// Returns the time up to which this node has seen all regions.
    pub(crate) arrived: &'a dyn Fn() -> Time,
    /// The regions that this node knows, with one bit for each id.
    pub(crate) regions: u64,
}

/// The members that a cut has taken.
#[derive(Default)]
struct Taken<'a> {
    leaf: Cow<'a, [u8]>,
    live: usize,
    all: usize,
    /// Whether a sum is sent without some of its shares.
    is_partial: bool,
    /// Where the next piece begins.
    next: Option<Place>,
}

impl Cut<'_> {
    /// Writes the next piece into `out`. If there is more, returns where it begins, and whether all of it is wanted
    /// from here on.
    pub(crate) fn write(&self, stored: Stored<'_>, head: &Head, out: &mut Vec<u8>) -> Option<(Place, bool)> {
        let (view, is_first) = (stored.view(), *self.from == Place::default());
        let is_creation = self.is_whole && is_first && head.born > head.cleared && self.wanted.has(head.born);
        // A whole counter is hardly larger than its change, and needs no question if the receiver has dropped it.
        let is_small = view.shape() == Shape::Counter && self.is_whole && !self.leaves_out_shares(head);
        let wanted = if is_small { &Wanted::Whole } else { self.wanted };
        let (mut taken, mut is_all) = (self.take(stored, head, wanted), *wanted == Wanted::Whole);
        if stored.large.is_some() && !self.is_local && is_first && taken.next.is_none() {
            taken = self.complete_foreign(stored, head, &taken).unwrap_or(taken);
        }
        // A creation needs all live members. Members that were removed before it may be many, and are left out.
        let is_remainder = self.is_whole && head.dropped > Time::ZERO;
        // A consumer that needs a scan may have forgotten the key early. Only a copy shows that nothing is missing.
        let is_doubted = || matches!(wanted, Wanted::News(_)) && stored.removed() <= CREATION_REMOVALS_MAX;
        let needs_copy =
            is_creation && (taken.live < view.len() || taken.next.is_some() || is_remainder || is_doubted());
        // Agreement: a collection runs empty, a mirror forgets it, and it gets members again without a creation. Mere
        // changes would not show the mirror that it has all of them. So the former creation is repeated.
        let may_refill = self.is_mirrored && self.is_whole && is_first && !is_all && !view.is_empty();
        let is_refilled = may_refill && taken.next.is_none() && taken.live == view.len();
        let may_need_more = may_refill && !is_refilled && (taken.next.is_some() || stored.has_endings());
        if !is_all && (needs_copy || may_need_more && may_have_run_empty(stored, head, wanted)) {
            (taken, is_all) = (self.take(stored, head, &Wanted::Whole), true);
        }
        is_all |= is_creation && taken.all == view.len() + stored.removed();
        let is_copy = is_all && self.is_whole;
        out.clear();
        out.reserve(taken.leaf.len() + USUAL_BYTES / 2);
        out.push(view.shape() as u8);
        let extent = match (is_all, self.is_whole && !taken.is_partial) {
            (false, true) => 0,
            (true, false) if self.is_mirrored => 5 + u8::from(taken.next.is_none()),
            (true, false) => 1,
            (true, true) => 2 + u8::from(taken.next.is_none()),
            (false, false) => 4,
        };
        out.push(extent | (ENDS_ONLY_SEEN * u8::from(self.ends_only_seen)));
        if is_copy || is_all && self.is_mirrored {
            write_place(out, self.from);
            taken.next.iter().for_each(|place| write_place(out, place));
        }
        if is_copy {
            put_number(out, (self.arrived)().ntp64());
            put_number(out, self.regions);
        }
        let has_creation = is_copy && taken.next.is_none() || (is_creation || is_refilled) && !is_all;
        if is_copy && stored.large.is_none() && head.is_sent_as_stored() {
            out.extend_from_slice(stored.head_bytes());
        } else {
            self.sent_head(head, is_all, has_creation).write(out, stored.greatest);
        }
        out.extend_from_slice(&taken.leaf);
        taken.next.map(|next| (next, is_all))
    }

    /// Returns the recent changes of all leaves, if they fit into a piece and a third region's are among those `taken`.
    /// A relayed write may be older than a change that arrived before it, and touch only some leaves of that change.
    fn complete_foreign<'s>(&self, stored: Stored<'s>, head: &Head, taken: &Taken<'_>) -> Option<Taken<'s>> {
        let &Wanted::Recent { from, .. } = self.wanted else { return None };
        let is_foreign = |write: Stamp| write.time >= from && !(self.speaks_for)(write);
        let has_foreign =
            head.latest.iter().any(is_foreign) && Leaf(&taken.leaf).members().any(|it| is_foreign(it.stamp));
        let all = has_foreign.then(|| self.take(stored, head, &Wanted::Recent { from, touched: 0 }));
        all.filter(|all| all.next.is_none())
    }

    /// Returns what the consumer is told of a head. The piece `is_all` if it is not limited to changes, and
    /// `has_creation` if it completes one.
    #[inline]
    fn sent_head(&self, head: &Head, is_all: bool, has_creation: bool) -> Head {
        let (is_copy, is_remainder) = (is_all && self.is_whole, self.is_whole && head.dropped > Time::ZERO);
        let is_recent = matches!(self.wanted, Wanted::Recent { .. });
        let untold = head.lacks.iter().filter(|it| !(self.speaks_for)(*it) && (self.is_lost)(*it)).map(|it| it.time);
        let gone = match is_all {
            true if self.is_whole || self.is_concerned => head.gone,
            // The consumer may still hold the expiry of a predecessor that was forgotten here.
            false if has_creation && self.is_concerned => head.gone.min(Stamp::last_at(self.settled)),
            _ => Stamp::ZERO,
        };
        // The writes that a remainder leaves out still have to reach the consumer.
        let is_passed_on = |it: Stamp| (is_copy || !is_recent && self.is_whole) && it.time > head.dropped;
        let lost = if self.knows_forgotten { Time::ZERO } else { head.lost };
        // A watermark may have passed a creation that never came, and this node serves the collection all the same. The
        // copy names that creation as arrived, or the consumer would hide it.
        let born =
            if head.awaits_creation() || self.is_mirrored && head.born == Stamp::ZERO { head.named } else { head.born };
        let mut sent = Head {
            top: head.top,
            cleared: head.cleared,
            gone,
            born: if has_creation { born } else { Stamp::ZERO },
            named: head.named,
            expiry_stamp: head.expiry_stamp,
            extended: head.extended,
            resent: if is_copy || self.is_local && !self.is_whole { head.resent } else { Stamp::ZERO },
            base: head.base,
            expiry: head.expiry,
            kept: head.kept,
            is_anew: head.is_anew,
            latest: head.latest.only(|it| (self.speaks_for)(it) || is_passed_on(it)),
            lacks: head.lacks.only(self.speaks_for),
            ..Head::EMPTY
        };
        if is_remainder || !self.is_whole {
            sent.lost = untold.fold(lost, Time::max).min(self.settled);
        }
        if is_remainder {
            sent.dropped = head.dropped;
        }
        sent
    }

    /// Returns whether a member belongs to a change that is partly missing here, and that another feed will bring. The
    /// consumer is not told of that lack, so its readers would get a part of the change.
    #[cold]
    fn is_fragment(&self, head: &Head, member: Member<'_>) -> bool {
        head.lacks.covers(member.stamp) && !member.has_write(self.speaks_for)
    }

    /// Returns whether sums are sent without the increments that are on their way from a third region.
    ///
    /// Region A moves an amount between two counters. Region B adds to the second one, and its link to C is faster. With
    /// the share of A, readers in C would get half of that transaction.
    #[inline]
    fn leaves_out_shares(&self, head: &Head) -> bool {
        matches!(self.wanted, Wanted::Recent { .. })
            && !self.wanted.has(head.born)
            && head.latest.0.len() > 1
            && head.latest.iter().any(self.is_on_its_way)
    }

    fn take<'s>(&self, stored: Stored<'s>, head: &Head, wanted: &Wanted) -> Taken<'s> {
        if matches!(wanted, Wanted::Whole) && self.is_whole && stored.large.is_none() {
            let (leaf, live) = (stored.leaf().0, stored.view().len());
            let all = live + stored.removed();
            return Taken { leaf: if all > 0 { leaf.into() } else { Cow::default() }, live, all, ..Taken::default() };
        }
        let (mut leaf, mut taken, mut looks) = (Vec::with_capacity(USUAL_BYTES), Taken::default(), 0);
        let since = self.leaves_out_shares(head).then(|| wanted.start(head).0);
        let take = |mut members: Unpacking<'_>| {
            loop {
                if let Wanted::Recent { from, .. } = wanted {
                    looks += members.skip_before(*from);
                }
                let Some(member) = members.next() else { break };
                looks += 1;
                if !wanted.has_any(member) || !self.is_whole && self.is_fragment(head, member) {
                    continue;
                }
                let rest = since.and_then(|since| Tally::without_shares(member, since, self.is_on_its_way));
                let written = rest.as_ref().and_then(|rest| rest.write(stored.shape()));
                let rest_of_member =
                    written.as_ref().map(|it| it.member(&member.name)).filter(|it| wanted.has(it.stamp));
                taken.is_partial |= rest.is_some();
                if let Some(member) = if rest.is_some() { rest_of_member } else { Some(member) } {
                    leaf::append(&mut leaf, &member);
                    (taken.all, taken.live) = (taken.all + 1, taken.live + usize::from(member.value.is_some()));
                }
            }
            taken.all < PIECE_MEMBERS && leaf.len() < PIECE_BYTES && looks < LOOKS_PER_MEMBER * PIECE_MEMBERS
        };
        let next = stored.view().changes(self.from, wanted.start(head), take);
        Taken { leaf: leaf.into(), next, ..taken }
    }
}

/// Returns whether a mirror may have held no live member before the `wanted` changes. A field that lapses before the
/// latest write does not count, although a wall clock that is behind still serves it.
fn may_have_run_empty(stored: Stored<'_>, head: &Head, wanted: &Wanted) -> bool {
    let has_lapsed = |expiry: Expiry| expiry.has_passed(head.top.time.unix_ms());
    let has_stayed = |member: Member<'_>| {
        member.value.is_some() && !wanted.has_any(member) && !expiry_in(member.tally).is_some_and(has_lapsed)
    };
    // The answer costs a whole copy, and a busy queue may have far more removed members than changes.
    let view = stored.view();
    stored.removed() <= view.len().max(CREATION_REMOVALS_MAX) && !view.has_change(Time::ZERO, has_stayed)
}

/// The bits that may be added to the extent: one that only nodes before 0.4.0 read, and [`Cut::ends_only_seen`].
const UNUSED: u8 = 8;
const ENDS_ONLY_SEEN: u8 = 16;
/// Most pieces have no more members than fit into this, and their heads take less than half of it.
const USUAL_BYTES: usize = 256;

/// Passing over this many members takes as long as sending one, and applying it.
const LOOKS_PER_MEMBER: usize = 32;
