//! The head of a collection: all that is known of it beside its members.

use std::time::Duration;

use clock::{Origin, Stamp, Time};
use smallvec::SmallVec;

use super::{
    coding::{Reader, put_number, put_stamp},
    order::{Place, Shape},
};
use crate::{
    limits::{COLLECTION_ORIGINS_MAX, CREATION_SPAN},
    progress::Form,
    records::Expiry,
};

/// See the [module above](super) for the rules. A stamp that is zero stands for none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// The latest write. It decides the shape.
    pub(crate) top: Stamp,
    /// Everything up to here has ended.
    pub(crate) cleared: Stamp,
    /// The key's own floor: a member that was removed up to here may be forgotten.
    pub(crate) gone: Stamp,
    /// The latest creation that has arrived.
    pub(crate) born: Stamp,
    /// The latest creation that any change has named.
    pub(crate) named: Stamp,
    /// The latest change of the expiry.
    pub(crate) expiry_stamp: Stamp,
    /// In a counter, the latest [part](crate::Part) of the string whose stamp the expiry has. It ends with that
    /// string, so it cannot be the stamp of the expiry.
    pub(crate) extended: Stamp,
    /// A node that has not seen this stamp gets a whole copy: it may hold members that have ended here.
    pub(crate) resent: Stamp,
    /// The stamp of the base of a [patched](super::patches) string. It stands for all earlier writes.
    pub(crate) base: Stamp,
    /// The expiry that was given last, unless that has ended. Then it is the one that is `kept`.
    pub(crate) expiry: Option<Expiry>,
    /// The latest write that saw an expiry, and that expiry. What outlasts a delete keeps it.
    pub(crate) kept: Option<(Stamp, Expiry)>,
    /// Whether a write has last cleared the key because it had expired, or was dropped and could not be fetched.
    pub(crate) is_anew: bool,
    /// The latest write of each origin.
    pub(crate) latest: Stamps,
    /// For each origin, the latest write that was dropped here, or has never come.
    pub(crate) lacks: Stamps,
    /// Writes of any origin up to this time may have been dropped here.
    pub(crate) lost: Time,
    /// Readers are served without what is missing up to this time: see [`remainder`](super::remainder).
    pub(crate) dropped: Time,
    /// Up to where a copy has arrived that will end the lack. This field and the next ones are never sent.
    pub(crate) copied: Option<Place>,
    /// The number of changes that have left the greatest stamp as it was.
    pub(crate) late: u16,
    /// Whether the key is queued for forgetting its removed members.
    pub(crate) is_queued: bool,
}

/// The greatest stamp of each of some origins.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamps(pub(crate) SmallVec<Stamp, 2>);

/// The derived form takes several times as long.
impl Clone for Stamps {
    #[inline]
    fn clone(&self) -> Self {
        self.only(|_| true)
    }
}

impl Stamps {
    /// Returns the stamps that meet a condition.
    #[inline(always)]
    pub(super) fn only(&self, condition: impl Fn(Stamp) -> bool) -> Self {
        let mut kept = Self::default();
        self.iter().filter(|stamp| condition(*stamp)).for_each(|stamp| kept.0.push(stamp));
        kept
    }

    #[inline(always)]
    fn write(&self, out: &mut Vec<u8>, greatest: Stamp) {
        put_number(out, self.0.len() as u64);
        self.iter().for_each(|stamp| put_stamp(out, stamp, greatest));
    }

    #[inline(always)]
    fn read(&mut self, bytes: &mut Reader<'_>, greatest: Stamp) -> Option<()> {
        for _ in 0..bytes.length().filter(|length| *length <= COLLECTION_ORIGINS_MAX)? {
            self.0.push(bytes.stamp(greatest)?);
        }
        Some(())
    }

    /// Adds a stamp. Returns whether it is the greatest of its origin, and was not there.
    #[inline]
    pub(crate) fn note(&mut self, stamp: Stamp) -> bool {
        match self.0.iter_mut().find(|known| known.origin == stamp.origin) {
            Some(known) if *known >= stamp => return false,
            Some(known) => *known = stamp,
            None => self.0.push(stamp),
        }
        true
    }

    /// Returns whether this stamp or a later one of its origin is there.
    pub(crate) fn covers(&self, stamp: Stamp) -> bool {
        self.iter().any(|known| known.origin == stamp.origin && known >= stamp)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Stamp> {
        self.0.iter().copied()
    }

    pub(crate) fn greatest(&self) -> Stamp {
        self.iter().max().unwrap_or(Stamp::ZERO)
    }
}

/// The bits of the fields that are written. The first eight are those of the single stamps.
const RESENT: u64 = 1 << 7;
const EXPIRY: u64 = 1 << 8;
const ANEW: u64 = 1 << 9;
const LACKS: u64 = 1 << 10;
const LOST: u64 = 1 << 11;
const COPIED: u64 = 1 << 12;
pub(super) const LATE: u64 = 1 << 13;
const QUEUED: u64 = 1 << 14;
const DROPPED: u64 = 1 << 15;
const KEPT: u64 = 1 << 16;
const BASE: u64 = 1 << 17;
/// The fields that are never sent.
const LOCAL: u64 = COPIED | LATE | QUEUED;

/// Repeats a statement for the single stamps of a head, in the order of their bits. Each is written relative to the one
/// before, since many are equal.
macro_rules! each_stamp {
    ($head:expr, |$field:pat_param, $stamp:ident| $body:expr) => {
        let Head { top, expiry_stamp, born, named, cleared, gone, extended, resent, .. } = $head;
        each_stamp!(@ $field, $stamp, $body; 0 top 1 expiry_stamp 2 born 3 named 4 cleared 5 gone 6 extended 7 resent);
    };
    (@ $field:pat_param, $stamp:ident, $body:expr; $($bit:literal $name:ident)*) => {
        $({
            let ($field, $stamp) = (1_u64 << $bit, $name);
            $body;
        })*
    };
}

impl Head {
    /// The head of a key of which nothing is known.
    pub(crate) const EMPTY: Self = Self {
        top: Stamp::ZERO,
        cleared: Stamp::ZERO,
        gone: Stamp::ZERO,
        born: Stamp::ZERO,
        named: Stamp::ZERO,
        expiry_stamp: Stamp::ZERO,
        extended: Stamp::ZERO,
        resent: Stamp::ZERO,
        base: Stamp::ZERO,
        expiry: None,
        kept: None,
        is_anew: false,
        latest: Stamps(SmallVec::new()),
        lacks: Stamps(SmallVec::new()),
        lost: Time::ZERO,
        dropped: Time::ZERO,
        copied: None,
        late: 0,
        is_queued: false,
    };

    /// Returns the head of the counter that stands for a string.
    pub(super) fn of_string(stamp: Stamp, expiry: Option<Expiry>) -> Self {
        let (cleared, latest) = (just_under(stamp), Stamps([stamp].into_iter().collect()));
        Self { top: stamp, cleared, born: stamp, named: stamp, expiry_stamp: stamp, expiry, latest, ..Self::EMPTY }
    }

    /// Returns a stamp that no other one of the collection exceeds. It is the stamp of its entry.
    #[inline]
    pub(crate) fn greatest(&self) -> Stamp {
        // `top` is nearly always the greatest, and then the times alone decide.
        let later = |one: Stamp, other: Stamp| if other.time < one.time || other == one { one } else { one.max(other) };
        let single = [self.cleared, self.gone, self.resent].into_iter().fold(self.top, later);
        self.lacks.iter().fold(self.latest.iter().fold(single, later), later)
    }

    /// Returns the stamp of the latest write or delete.
    pub(crate) fn written(&self) -> Stamp {
        self.top.max(self.latest.greatest())
    }

    /// Returns whether nothing was written after the latest delete or replacement.
    pub(super) fn is_unchanged(&self) -> bool {
        self.top <= self.cleared || just_under(self.top) == self.cleared
    }

    /// Returns whether a string with this stamp leaves nothing of the collection.
    pub(crate) fn is_ended_by(&self, string: Stamp) -> bool {
        // The drain of a string is among the `latest` writes, and ends only what is `cleared`.
        let written = self.top.max(self.cleared).max(self.expiry_stamp).max(self.extended);
        string > written && string >= self.lacks.greatest()
    }

    /// Returns whether something is missing here that has not ended, and without which readers are not served.
    #[inline]
    pub(crate) fn is_lacking(&self) -> bool {
        // A write that replaces its key has the same time as what it clears.
        self.lacks.iter().any(|lacked| lacked.time > self.dropped)
            || self.lost > self.dropped && Stamp::last_at(self.lost) > self.cleared
    }

    /// Returns the time before which a node cannot do with changes alone; zero if there is none.
    pub(crate) fn whole_under(&self) -> Time {
        self.resent.time.max(if self.cleared < self.gone { self.gone.time } else { Time::ZERO })
    }

    /// Returns whether a creation has arrived, or none is to come.
    #[inline]
    pub(crate) fn has_begun(&self, has_seen: impl FnOnce(Stamp) -> bool) -> bool {
        let may_have_come = || !self.is_hollow() || self.named <= self.gone;
        !self.awaits_creation() || may_have_come() && has_seen(self.named)
    }

    /// Returns whether a change has named a creation, and none has arrived.
    #[inline]
    pub(crate) fn awaits_creation(&self) -> bool {
        self.born <= self.cleared && self.cleared < self.named
    }

    /// Returns whether `latest` does not name a write, and has had room for it.
    pub(super) fn leaves_out(&self, write: Stamp) -> bool {
        !self.latest.covers(write) && self.latest.0.len() < COLLECTION_ORIGINS_MAX
    }

    /// Returns whether no write has arrived, although pieces may have named some.
    pub(super) fn is_hollow(&self) -> bool {
        self.latest.0.is_empty()
    }

    /// Returns the stamp up to which the expiry ends everything.
    pub(crate) fn end(&self) -> Option<Stamp> {
        let time = Time::from_unix_ms(self.expiry?.unix_ms().saturating_add(1));
        let since = self.expiry_since();
        Some(since.max(Stamp { time, origin: since.origin }))
    }

    /// Returns the stamp of the write that the expiry comes from.
    pub(crate) fn expiry_since(&self) -> Stamp {
        self.kept.filter(|_| self.expiry_stamp == Stamp::ZERO).map_or(self.expiry_stamp, |(stamp, _)| stamp)
    }

    /// Returns the stamp of the latest write that has [kept](Self::kept) an expiry; zero if there is none.
    #[inline]
    pub(super) fn kept_stamp(&self) -> Stamp {
        self.kept.map_or(Stamp::ZERO, |(stamp, _)| stamp)
    }

    /// As [`expiry_since`](Self::expiry_since), or the stamp of a later extension of a counter's string.
    pub(crate) fn expiry_given(&self) -> Stamp {
        self.expiry_since().max(self.extended)
    }

    /// Returns what traces are asked about a collection with this head and shape.
    pub(crate) fn form(&self, shape: Shape) -> Form {
        // A stamp is up to half a second ahead of the clock by which the expiry was set.
        let seconds =
            |end: Expiry| end.unix_ms().saturating_add(900).saturating_sub(self.expiry_given().time.unix_ms()) / 1_000;
        Form { shape: shape as u8, lifetime: self.expiry.map(seconds) }
    }

    /// Ends all of the head up to a stamp. Returns whether that is more than had ended before.
    #[inline]
    pub(super) fn clear(&mut self, stamp: Stamp) -> bool {
        if stamp <= self.cleared {
            return false;
        }
        (self.cleared, self.is_anew) = (stamp, false);
        self.lacks.0.retain(|lacked| *lacked > stamp);
        if self.base <= stamp {
            self.base = Stamp::ZERO;
        }
        if self.dropped > Time::ZERO && Stamp::last_at(self.dropped) <= stamp {
            self.dropped = Time::ZERO;
        }
        if self.expiry_stamp <= stamp {
            self.end_expiry();
        }
        self.settle_expiry();
        true
    }

    /// Makes a base stand for all writes up to its stamp. The expiry stays.
    pub(super) fn fold(&mut self, base: Stamp) {
        let (is_folded, extended, expiry) = (self.expiry_since() <= base, self.extended, self.expiry);
        self.clear(just_under(base));
        if is_folded {
            self.extended = if extended > base { extended } else { Stamp::ZERO };
            self.give_expiry(base, expiry);
        }
        (self.base, self.born, self.named) = (base, self.born.max(base), self.named.max(base));
        // A node that has not seen all of those writes cannot do with later patches.
        self.resent = self.resent.max(base);
    }

    /// Takes a change of the expiry.
    pub(super) fn give_expiry(&mut self, stamp: Stamp, expiry: Option<Expiry>) {
        (self.expiry_stamp, self.expiry) = (stamp, expiry);
        self.settle_expiry();
    }

    /// Ends the expiry that was given last.
    pub(super) fn end_expiry(&mut self) {
        self.extended = Stamp::ZERO;
        self.give_expiry(Stamp::ZERO, None);
    }

    /// Drops a kept expiry that has ended or was replaced. Otherwise it counts if no expiry is given.
    pub(super) fn settle_expiry(&mut self) {
        self.kept = self.kept.filter(|(stamp, _)| *stamp > self.cleared.max(self.expiry_stamp));
        if self.expiry_stamp == Stamp::ZERO {
            self.expiry = self.kept.map(|(_, expiry)| expiry);
        }
    }

    /// Returns the time to live, if the creator has given it in a second write, as with `INCR` and `EXPIRE`.
    pub(super) fn first_lifetime(&self) -> Option<Duration> {
        let (given, named) = (self.expiry_stamp.max(self.extended), self.named);
        let is_first = given.origin == named.origin && named < given && given.time < named.time.after(CREATION_SPAN);
        self.expiry.filter(|_| is_first).map(|expiry| Time::from_unix_ms(expiry.unix_ms()).since(given.time))
    }

    /// Notes a write. Returns whether it is the latest of its origin, and was not known.
    #[inline]
    pub(super) fn note(&mut self, stamp: Stamp) -> bool {
        let is_new = self.latest.note(stamp);
        if self.latest.0.len() > COLLECTION_ORIGINS_MAX {
            // A whole copy is only taken from a source that has seen everything up to `gone`.
            self.latest.0.sort_unstable();
            self.gone = self.gone.max(self.latest.0.remove(0));
        }
        is_new
    }

    /// Notes a client's write.
    #[inline]
    pub(super) fn note_write(&mut self, stamp: Stamp) {
        (self.top, self.late) = (stamp, 0);
        self.note(stamp);
    }

    /// Makes the expiry end a client's write that has seen it. If other regions `know_kept` expiries, that also holds
    /// after a concurrent delete.
    #[inline]
    pub(super) fn keep_expiry(&mut self, stamp: Stamp, know_kept: bool) {
        let Some(expiry) = self.expiry else { return };
        if self.end().is_some_and(|end| end < stamp) {
            // Stamps are ahead of the clock. The expiry has to end this write all the same.
            self.give_expiry(stamp, Some(expiry));
        } else if know_kept && self.expiry_stamp < stamp {
            self.kept = Some((stamp, expiry));
        }
    }

    /// Notes that a write is missing here.
    pub(crate) fn lack(&mut self, stamp: Stamp) {
        if stamp > self.cleared && self.lacks.note(stamp) {
            self.copied = None;
        }
        if self.lacks.0.len() > COLLECTION_ORIGINS_MAX {
            self.lacks.0.sort_unstable();
            self.lost = self.lost.max(self.lacks.0.remove(0).time.next());
        }
    }

    /// Returns the bits from [`RESENT`] on of the fields that have a value.
    #[inline(always)]
    fn rare_fields(&self) -> u64 {
        let bit = |field: u64, is_present: bool| if is_present { field } else { 0 };
        bit(RESENT, self.resent != Stamp::ZERO)
            | bit(EXPIRY, self.expiry.is_some())
            | bit(ANEW, self.is_anew)
            | bit(LACKS, !self.lacks.0.is_empty())
            | bit(LOST, self.lost > Time::ZERO)
            | bit(COPIED, self.copied.is_some())
            | bit(LATE, self.late > 0)
            | bit(QUEUED, self.is_queued)
            | bit(DROPPED, self.dropped > Time::ZERO)
            | bit(KEPT, self.kept.is_some())
            | bit(BASE, self.base != Stamp::ZERO)
    }

    /// Returns whether a whole copy has this very head.
    #[inline]
    pub(super) fn is_sent_as_stored(&self) -> bool {
        self.rare_fields() & (LOCAL | LACKS | LOST | DROPPED) == 0 && !self.awaits_creation()
    }

    /// Appends the head, relative to the stamp of its entry or its item.
    pub(super) fn write(&self, out: &mut Vec<u8>, greatest: Stamp) {
        let (fields, fields_at, mut base) = (self.rare_fields(), out.len(), greatest);
        put_number(out, fields);
        each_stamp!(self, |field, stamp| if *stamp != Stamp::ZERO {
            // The first byte of a number has its lowest seven bits, and says whether there are more.
            out[fields_at] |= field as u8;
            put_stamp(out, *stamp, std::mem::replace(&mut base, *stamp));
        });
        self.latest.write(out, greatest);
        if fields >= EXPIRY {
            self.write_others(out, fields, greatest);
        }
    }

    #[inline(never)]
    fn write_others(&self, out: &mut Vec<u8>, fields: u64, greatest: Stamp) {
        if fields & LACKS != 0 {
            self.lacks.write(out, greatest);
        }
        let expiry = self.expiry.map_or(0, Expiry::unix_ms);
        let mut put = |field: u64, number: u64| {
            if fields & field != 0 {
                put_number(out, number);
            }
        };
        put(EXPIRY, expiry.wrapping_sub(self.expiry_stamp.time.unix_ms()));
        put(LOST, self.lost.ntp64());
        put(LATE, self.late.into());
        put(DROPPED, self.dropped.ntp64() ^ self.lost.ntp64());
        self.copied.iter().for_each(|place| write_place(out, place));
        if let Some((stamp, kept)) = self.kept {
            put_stamp(out, stamp, greatest);
            put_number(out, kept.unix_ms() ^ expiry);
        }
        if fields & BASE != 0 {
            put_stamp(out, self.base, self.named);
        }
    }

    /// Fills an empty head with what [`write`](Self::write) has appended. Returns `None` if that is malformed. A head is
    /// large, so it is read in its place.
    pub(super) fn read(&mut self, source: &mut Reader<'_>, greatest: Stamp) -> Option<()> {
        debug_assert_eq!(*self, Self::EMPTY);
        let (mut bytes, mut base) = (*source, greatest);
        let fields = bytes.number()?;
        each_stamp!(self, |field, stamp| if fields & field != 0 {
            base = bytes.stamp(base)?;
            *stamp = base;
        });
        self.latest.read(&mut bytes, greatest)?;
        *source = bytes;
        if fields >= EXPIRY { self.read_others(source, fields, greatest) } else { Some(()) }
    }

    #[inline(never)]
    fn read_others(&mut self, bytes: &mut Reader<'_>, fields: u64, greatest: Stamp) -> Option<()> {
        let has = |field: u64| fields & field != 0;
        (self.is_anew, self.is_queued) = (has(ANEW), has(QUEUED));
        if has(LACKS) {
            self.lacks.read(bytes, greatest)?;
        }
        if has(EXPIRY) {
            self.expiry = Some(Expiry::at_unix_ms(bytes.number()?.wrapping_add(self.expiry_stamp.time.unix_ms())));
        }
        if has(LOST) {
            self.lost = Time::from_ntp64(bytes.number()?);
        }
        if has(LATE) {
            self.late = bytes.number()? as u16;
        }
        if has(DROPPED) {
            self.dropped = Time::from_ntp64(bytes.number()? ^ self.lost.ntp64());
        }
        if has(COPIED) {
            self.copied = Some(read_place(bytes)?);
        }
        if has(KEPT) {
            let stamp = bytes.stamp(greatest)?;
            self.kept = Some((stamp, Expiry::at_unix_ms(bytes.number()? ^ self.expiry.map_or(0, Expiry::unix_ms))));
        }
        if has(BASE) {
            self.base = bytes.stamp(self.named)?;
        }
        Some(())
    }

    /// As [`read`](Self::read), for a head that a peer has sent.
    #[inline]
    pub(super) fn read_sent(&mut self, bytes: &mut Reader<'_>, greatest: Stamp) -> Option<()> {
        { *bytes }.number().filter(|fields| fields & LOCAL == 0 && *fields < 2 * BASE)?;
        self.read(bytes, greatest)?;
        let fits = |stamp: &Stamp| stamp.time < greatest.time || *stamp <= greatest;
        each_stamp!(&*self, |_, stamp| fits(stamp).then_some(())?);
        let is_valid = self.latest.0.iter().all(fits)
            && self.lacks.0.iter().all(fits)
            && self.kept.is_none_or(|(stamp, _)| fits(&stamp));
        (is_valid && fits(&self.base) && self.dropped <= greatest.time).then_some(())
    }
}

pub(super) fn write_place(out: &mut Vec<u8>, place: &Place) {
    put_number(out, place.number);
    put_number(out, place.name.len() as u64);
    out.extend_from_slice(&place.name);
}

#[inline(always)]
pub(super) fn read_place(bytes: &mut Reader<'_>) -> Option<Place> {
    Some(Place { number: bytes.number()?, name: bytes.counted()?.into() })
}

/// Returns the stamp that comes just before this one. It is a bound, and belongs to no write.
pub(super) fn just_under(stamp: Stamp) -> Stamp {
    match Origin::from_bits(stamp.origin.bits() - 1) {
        Ok(origin) => Stamp { origin, ..stamp },
        Err(_) => Stamp::last_at(just_before(stamp.time)),
    }
}

/// Returns the time that comes just before this one.
pub(super) const fn just_before(time: Time) -> Time {
    Time::from_ntp64(time.ntp64().saturating_sub(1))
}
