//! A tally: the increments of a member, kept so that those of all regions add up.
//!
//! The value of such a member is its *base*, the latest plain write or removal, plus all *cells* that began after it.
//! A cell is what one primary has added within a span of time. The cells of a primary are its
//! [share](super::share). Only that primary changes them, so the later state of a share replaces the earlier one.
//!
//! A reset that lands inside a cell takes the whole cell, with the increments that came after the reset. Those were
//! made before the reset had arrived. To keep them few, recent cells are short. A primary unites its cells once every
//! region has seen them, and else those that are closest together for their age.
//!
//! The tally of a field also has its [expiry](super::ending).
//!
//! ```text
//! tally = ending if there is one, base, shares
//! base  = 0 for none | 1 and a stamp for a removal | 2, a stamp and a value | 3 and a stamp for the member's value
//!       | 4 and a stamp for a bound | 5 and a stamp for a value that was dropped
//! ```

mod short;

use std::iter;

use clock::{Origin, Stamp, Time};
use node_protocol::number::parse_i64;

use super::{
    cells::Cell,
    coding::{Reader, put_counted, put_stamp},
    ending::{self, Ending},
    head::just_under,
    leaf::Member,
    order::Shape,
    share::Share,
};
use crate::{
    limits::{LAPSED_VALUE_BYTES_MAX, SHARES_MAX, SHARES_PER_REGION},
    records::Expiry,
    types::sum::{self, Amount, Total},
};

/// Most tallies have no more shares, and take no more bytes.
const USUAL_SHARES: usize = 4;
const USUAL_BYTES: usize = 256;

/// See the module documentation. A member without increments is a tally without shares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally<'a> {
    base: Option<Base<'a>>,
    /// In the order of their first stamps, so that floats round alike everywhere.
    shares: Vec<Share<'a>>,
    ending: Option<Ending>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Base<'a> {
    stamp: Stamp,
    /// `None` for a removal.
    value: Option<&'a [u8]>,
    /// Whether it only stands in for a write. A removal is then a *bound*: the end of an expired life, with a stamp that
    /// belongs to no write. A value was dropped when its field lapsed, and is empty.
    is_stand_in: bool,
}

impl<'a> Base<'a> {
    const fn new(stamp: Stamp, value: Option<&'a [u8]>) -> Self {
        Self { stamp, value, is_stand_in: false }
    }

    const fn is_bound(&self) -> bool {
        self.is_stand_in && self.value.is_none()
    }

    /// Reads the base of a member with this value and this stamp, if it has one. Returns `None` if it is malformed.
    #[inline(always)]
    fn read(bytes: &mut Reader<'a>, value: Option<&'a [u8]>, member: Stamp) -> Option<Option<Self>> {
        let form @ 1.. = bytes.byte().filter(|form| *form <= 5)? else { return Some(None) };
        let stamp = bytes.stamp(member)?;
        let value = match form {
            2 => Some(bytes.counted()?),
            3 => value,
            _ => (form == 5).then_some(&[][..]),
        };
        Some(Some(Self { stamp, value, is_stand_in: form >= 4 }))
    }

    /// Appends the base of a member with this value and this stamp.
    #[inline(always)]
    fn write(base: Option<Self>, out: &mut Vec<u8>, value: Option<&[u8]>, member: Stamp) {
        let Some(base) = base else { return out.push(0) };
        let own_value = base.value.filter(|own| !base.is_stand_in && Some(*own) != value);
        out.push(match base.value {
            _ if base.is_stand_in => 4 + u8::from(base.value.is_some()),
            Some(_) => 3 - u8::from(own_value.is_some()),
            None => 1,
        });
        put_stamp(out, base.stamp, member);
        own_value.into_iter().for_each(|value| put_counted(out, value));
    }
}

/// The bytes of a member that a tally has become.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Written {
    value: Option<Amount>,
    stamp: Stamp,
    tally: Vec<u8>,
}

impl Written {
    pub(super) fn member<'m>(&'m self, name: &'m [u8]) -> Member<'m> {
        Member { name: name.into(), value: self.value.as_deref(), stamp: self.stamp, tally: &self.tally }
    }
}

impl<'a> Tally<'a> {
    /// Returns the tally of a valid member.
    pub(super) fn of(member: Option<Member<'a>>) -> Self {
        let Some((mut tally, shares)) = member.map(Self::split) else { return Self::default() };
        for share in shares {
            if tally.shares.is_empty() {
                tally.shares = Vec::with_capacity(USUAL_SHARES);
            }
            tally.shares.push(share);
        }
        tally
    }

    /// Returns whether the tally of a member from another node is well-formed.
    pub(super) fn is_valid(member: Member<'a>) -> bool {
        let Some((front, mut shares)) = Self::read_front(member) else { return false };
        let (mut latest, mut before) = (front.latest(), None);
        while !shares.0.is_empty() {
            match Share::read(&mut shares, member.stamp) {
                Some(share) if before < Some(share.first) => {
                    (latest, before) = (latest.max(Some(share.last)), Some(share.first))
                }
                _ => return false,
            }
        }
        latest == Some(member.stamp) && front.reset() <= latest
    }

    /// Returns the tally of a valid member without its shares, and those. Most questions need no list of them.
    #[inline(always)]
    fn split(member: Member<'a>) -> (Self, impl Iterator<Item = Share<'a>>) {
        let (front, mut shares) = Self::read_front(member).expect("only valid tallies are kept");
        (
            front,
            iter::from_fn(
                #[inline(always)]
                move || Share::read(&mut shares, member.stamp),
            ),
        )
    }

    /// Reads all but the shares, and returns their bytes.
    #[inline(always)]
    fn read_front(Member { value, stamp, tally, .. }: Member<'a>) -> Option<(Self, Reader<'a>)> {
        let bytes = &mut Reader(tally);
        let ending = Ending::read(bytes, stamp)?;
        if bytes.0.is_empty() {
            let is_valid = ending.is_none() || value.is_some() && ending::only_expiry(tally) == tally;
            return is_valid.then_some((Self { base: Some(Base::new(stamp, value)), shares: vec![], ending }, *bytes));
        }
        Some((Self { base: Base::read(bytes, value, stamp)?, shares: vec![], ending }, *bytes))
    }

    /// Returns the member with this tally; `None` if nothing is left of it.
    pub(super) fn write(&self, shape: Shape) -> Option<Written> {
        let (stamp, value, mut tally) = (self.latest()?, self.sum(shape), Vec::with_capacity(USUAL_BYTES));
        let ending = self.ending.map(|ending| Ending { has_lapsed: self.lapse().is_some(), ..ending });
        let is_one_write = |it: &Ending| self.reset() == Some(stamp) && self.shares.is_empty() && !it.has_lapsed;
        if let Some(ending) = ending.filter(is_one_write).filter(|_| value.is_some()) {
            tally.extend(Ending::of_write(ending.expiry));
        } else if !self.shares.is_empty() || ending.is_some() {
            ending.iter().for_each(|ending| ending.write(&mut tally, stamp));
            Base::write(self.base, &mut tally, value.as_deref(), stamp);
        }
        self.shares.iter().for_each(|share| share.write(&mut tally, stamp));
        Some(Written { value, stamp, tally })
    }

    /// Adds up the base and the cells. One server would have refused an amount that cannot be added.
    fn sum(&self, shape: Shape) -> Option<Amount> {
        let (lapse, mut total) = (self.lapse(), Total::Nothing);
        if let Some(value) = self.base.filter(|_| lapse.is_none()).and_then(|base| base.value) {
            total.add(shape, value);
        }
        for share in &self.shares {
            let mut terms = share.terms(shape);
            lapse.into_iter().for_each(|lapse| terms.to_mut().clear(lapse));
            terms.add_to(shape, &mut total);
        }
        total.amount()
    }

    /// Returns the sum of what began after a time.
    #[cold]
    pub(super) fn sum_after(mut self, shape: Shape, time: Time) -> Option<Amount> {
        self.clear(Stamp::last_at(time));
        self.sum(shape)
    }

    pub(super) fn has_increments(&self) -> bool {
        self.shares.iter().any(|share| share.cells.len() > 0)
    }

    /// Returns whether all that has happened after a time are increments.
    pub(super) fn has_only_grown(&self, since: Time) -> bool {
        let is_drained = self.base.is_some_and(|base| base.is_bound()) || self.shares.iter().any(Share::is_touched);
        !is_drained && self.reset().max(self.expiry_stamp()).is_none_or(|stamp| stamp.time <= since)
    }

    /// Returns whether merging has brought more shares together than a tally may have.
    pub(super) const fn is_overfull(&self) -> bool {
        self.shares.len() > SHARES_MAX
    }

    /// Returns the least stamp that the tally of a member keeps, also in taken cells and in its expiry.
    pub(super) fn oldest(member: Member<'a>) -> Stamp {
        let (front, shares) = Self::split(member);
        let life = front.ending.map_or(member.stamp, |ending| ending.life);
        let oldest = front.base.filter(|base| !base.is_bound()).map_or(life, |base| life.min(base.stamp));
        shares.fold(oldest, |oldest, share| oldest.min(share.oldest()))
    }

    /// Returns the greatest of the [writes](Self::writes).
    #[inline]
    fn latest(&self) -> Option<Stamp> {
        let base = self.base.filter(|base| !base.is_bound()).map(|base| base.stamp);
        self.shares.iter().fold(base.max(self.expiry_stamp()), |latest, share| latest.max(Some(share.last)))
    }

    /// Returns the stamps of the base, of the latest increment of each share, and of the expiry.
    pub(super) fn writes(&self) -> impl Iterator<Item = Stamp> {
        let base = self.base.iter().filter(|base| !base.is_bound()).map(|base| base.stamp);
        base.chain(self.shares.iter().map(|share| share.last)).chain(self.expiry_stamp())
    }

    /// Returns the stamps at which the terms of the sum began.
    pub(super) fn terms(&self) -> impl Iterator<Item = Stamp> {
        let cells = self.shares.iter().flat_map(Share::starts);
        self.base.filter(|base| base.value.is_some()).map(|base| base.stamp).into_iter().chain(cells)
    }

    /// Returns the terms that the holder of another tally may have ended by a removal up to `gone`, and forgotten.
    ///
    /// Such a removal has also ended the older terms of the other tally, unless the term `is_drained`.
    pub(super) fn terms_in_doubt(&self, other: &Self, gone: Stamp, is_drained: impl Fn(Stamp) -> bool) -> Vec<Stamp> {
        let (reset, oldest) = (other.reset().unwrap_or(Stamp::ZERO), other.terms().min());
        let cells = self.shares.iter().flat_map(|share| {
            let known = other.find(share.first).map_or(Stamp::ZERO, |index| other.shares[index].last);
            share.starts().filter(move |first| *first > known)
        });
        let base = self.base.filter(|base| base.value.is_some()).map(|base| base.stamp);
        let missing = base.into_iter().chain(cells).filter(|term| reset < *term && *term <= gone);
        missing.filter(|term| oldest.is_none_or(|oldest| *term < oldest) || is_drained(*term)).collect()
    }

    /// Ends everything up to a stamp.
    pub(super) fn clear(&mut self, stamp: Stamp) {
        self.base = self.base.filter(|base| base.stamp > stamp);
        self.ending = self.ending.filter(|ending| ending.life > stamp);
        self.shares.retain(|share| share.last > stamp);
        self.shares.iter_mut().for_each(|share| share.clear(stamp));
    }

    /// Leaves out the base and the shares that began up to a stamp, which may come back. What limits them stays: the
    /// expiry, and a bound.
    pub(super) fn drop_until(&mut self, stamp: Stamp) {
        let (bound, ending) = (self.base.filter(Base::is_bound), self.ending);
        self.shares.retain(|share| share.oldest() > stamp);
        self.clear(stamp);
        (self.base, self.ending) = (self.base.or(bound), ending);
    }

    /// Takes a removal that is known to have ended a term with this stamp.
    ///
    /// Finality: a removal voids the expiry, so it also ends the later terms that have expired by `now`. They would come
    /// back.
    pub(super) fn remove_until(&mut self, stamp: Stamp, now: Time) {
        let lapse = self.expired_until(now).filter(|_| self.ending.is_some_and(|ending| ending.life <= stamp));
        let stamp = self.terms().filter(|term| Some(*term) <= lapse).fold(stamp, Stamp::max);
        self.join(Self { base: Some(Base::new(stamp, None)), ..Self::default() });
    }

    /// Takes the cells of one share up to this term, which a forgotten drain has read. Returns false if it is no cell.
    ///
    /// A write stays: the older terms of other regions may not have reached the drain.
    pub(super) fn take_until(&mut self, term: Stamp) -> bool {
        let share = self.shares.iter_mut().find(|share| share.starts().any(|first| first == term));
        share.map(|share| share.take_until(term)).is_some()
    }

    /// Merges another state of the member.
    pub(super) fn join(&mut self, other: Self) {
        for share in other.shares {
            match self.find(share.first) {
                Ok(index) => self.shares[index].join(share),
                Err(index) => self.shares.insert(index, share),
            }
        }
        // Two regions may have made different patches the base with one stamp.
        let bases = self.base.into_iter().chain(other.base);
        let base = bases.max_by_key(|base| (base.stamp, base.value.is_none(), !base.is_stand_in, base.value));
        let lives_on = |it: &Ending| base.is_none_or(|base| (base.stamp, base.value.is_none()) < (it.life, true));
        let ending = self.ending.into_iter().chain(other.ending).reduce(Ending::join).filter(lives_on);
        base.iter().for_each(|base| self.clear(base.stamp));
        (self.base, self.ending) = (base, ending);
        if self.lapse().is_some() {
            self.expire();
        }
    }

    /// Returns the last stamp of a share in which a reset at this stamp may land inside a cell.
    pub(super) fn straddling(&self, reset: Stamp) -> Option<Stamp> {
        let straddles =
            |share: &&Share<'_>| reset < share.last && share.cells.starts().next().is_some_and(|it| it <= reset);
        self.shares.iter().find(straddles).map(|share| share.last)
    }

    /// Returns the time of the latest write that has to go if those up to a time are dropped, and may be fetched again.
    /// Shares come back whole, and each by itself. A drain goes with the shares that it has taken.
    pub(super) fn last_across(&self, time: Time) -> Option<Time> {
        let begun =
            self.shares.iter().filter(|share| share.cells.starts().next().is_some_and(|first| first.time <= time));
        let lasts = begun.flat_map(|share| [Some(share.last), share.taken_until().and_then(|it| self.drain_after(it))]);
        lasts.flatten().map(|last| last.time).filter(|last| *last > time).max()
    }

    /// Returns whether all that has begun up to a time are shares, and drains have taken all of those.
    pub(super) fn is_taken_until(&self, time: Time) -> bool {
        let is_taken = |share: &Share<'_>| share.is_touched() && share.starts().next().is_none();
        self.base.is_none_or(|base| base.stamp.time > time)
            && self.ending.is_none_or(|ending| ending.life.time > time)
            && self.shares.iter().all(|share| share.oldest().time > time || is_taken(share))
    }

    /// Returns a stamp that no drain exceeds which has taken a state with this stamp. A drain empties the share of its
    /// own primary, so the cells there are later.
    fn drain_after(&self, taken: Stamp) -> Option<Stamp> {
        let emptied = self.shares.iter().filter(|share| share.cells.starts().next() != Some(share.first));
        emptied.map(Share::oldest).filter(|bound| *bound > taken).max().or_else(|| self.latest())
    }

    /// Returns the last stamp of each share that has had increments, if nothing is left of the member.
    pub(super) fn drained_shares(&self) -> Option<impl Iterator<Item = Stamp>> {
        let shares = self.shares.iter().filter(|share| share.first < share.last || share.is_touched());
        (self.ending.is_none() && self.terms().next().is_none()).then(|| shares.map(|share| share.last))
    }

    /// Returns the stamp of the latest plain write or removal.
    pub(super) fn reset(&self) -> Option<Stamp> {
        self.base.map(|base| base.stamp)
    }

    /// Returns a member after a client's [increment](Self::add) at the time `now`.
    #[inline(always)]
    pub(super) fn count(
        member: Option<&Member<'a>>,
        shape: Shape,
        amount: &[u8],
        (stamp, now): (Stamp, Time),
        times: [Time; 2],
        awaits_only: impl Fn(Origin) -> bool,
    ) -> Option<Written> {
        let general = || {
            let mut tally = Self::of(member.copied());
            tally.end_expired(now, stamp);
            tally.add(shape, amount, stamp, times, &awaits_only)?;
            tally.write(shape)
        };
        let whole = member.filter(|_| shape != Shape::SortedSet).zip(parse_i64(amount));
        let short = whole.and_then(|(member, amount)| Self::add_whole(member, amount, stamp, times));
        debug_assert!(short.is_none() || short == general());
        short.or_else(general)
    }

    /// Counts a client's increment. Every region has seen all writes up to `settled`. This node may have dropped a
    /// later state of the shares that began up to `dropped`. Returns `None` if the tally cannot take the increment; the
    /// sum then has to be a plain write.
    pub(super) fn add(
        &mut self,
        shape: Shape,
        amount: &[u8],
        stamp: Stamp,
        [settled, dropped]: [Time; 2],
        awaits_only: impl Fn(Origin) -> bool,
    ) -> Option<()> {
        if self.reset() == Some(stamp) {
            return None;
        }
        if self.ending.is_some_and(|ending| ending.life.time > dropped) && self.terms().next().is_none() {
            // The expiry was left for increments that had not arrived when the field was removed. If the terms were
            // only dropped here, it still counts in other regions.
            self.ending = Some(Ending { life: stamp, stamp, expiry: None, has_lapsed: false });
        }
        self.share_of(stamp, dropped, awaits_only)?.add(shape, amount, stamp, settled)?;
        if let Some(ending) = self.ending.as_mut().filter(|ending| ending.end().is_some_and(|end| end < stamp)) {
            // Stamps are ahead of the clock. The expiry has to end this increment all the same.
            ending.stamp = stamp;
        }
        Some(())
    }

    /// Removes what is here, and nothing else: a client's write. Returns `None` if that has to be a plain removal.
    pub(super) fn take(mut self, stamp: Stamp, dropped: Time) -> Option<Self> {
        match self.base {
            Some(base) if base.stamp == stamp => return None,
            Some(base) if base.value.is_some() => self.bound(base.stamp),
            _ => {}
        }
        self.shares.iter_mut().for_each(Share::take);
        self.share_of(stamp, dropped, |_| false)?.empty(stamp);
        Some(self)
    }

    /// Leaves out the shares that count for nothing, and that the holder of another tally `has_forgotten`.
    pub(super) fn drop_idle_shares(&mut self, other: &Self, has_forgotten: impl Fn(Stamp) -> bool) {
        let is_idle = |share: &Share<'_>| share.starts().next().is_none() && other.find(share.first).is_err();
        self.shares.retain(|share| !(is_idle(share) && has_forgotten(share.last)));
    }

    /// Returns the tally of a member without each share that has a latest write which `is_left_out`; `None` if all stay.
    /// All stay after a possible drain `since` a time: the later state of a share also says what the drain has ended.
    pub(super) fn without_shares(member: Member<'a>, since: Time, is_left_out: impl Fn(Stamp) -> bool) -> Option<Self> {
        let mut tally = Self::of(Some(member));
        let is_emptied = |share: &&Share<'_>| share.cells.starts().next() != Some(share.first);
        let bound = tally.base.filter(Base::is_bound).map(|base| base.stamp);
        let drained = tally.shares.iter().filter(is_emptied).map(Share::oldest).chain(bound).max();
        let left_out = tally.shares.extract_if(.., |share| !share.is_touched() && is_left_out(share.last)).count();
        (left_out > 0 && drained.is_none_or(|drained| drained.time < since)).then_some(tally)
    }

    /// Returns the same member for a node that does not know of taking; `None` if nothing is taken. A removal
    /// ends all up to the latest state that is taken.
    pub(super) fn without_taken(mut self, shape: Shape) -> Option<Written> {
        self.remove_until(self.shares.iter().filter_map(Share::taken_until).max()?, Time::ZERO);
        self.write(shape)
    }

    /// Gives `stamp` to the increments beyond `horizon`, so that those of other regions still add up. Returns `None` if
    /// the sum has to be a plain write: one lies beyond the horizon, or an increment of another region does.
    pub(super) fn restamp(mut self, shape: Shape, horizon: Time, stamp: Stamp) -> Option<Self> {
        let is_ahead = |old: Stamp| old.time > horizon;
        let is_foreign = |write: Stamp| is_ahead(write) && write.origin.region() != stamp.origin.region();
        let is_taken = |share: &Share<'_>| share.is_touched() && is_ahead(share.last);
        if self.reset().is_some_and(is_ahead) || self.writes().any(is_foreign) || self.shares.iter().any(is_taken) {
            return None;
        }
        // No other region knows a share that has begun beyond the horizon. These become one.
        let unknown: Vec<_> = self.shares.extract_if(.., |share| is_ahead(share.first)).collect();
        let mut amounts = unknown.iter().flat_map(|share| share.cells.iter()).map(|cell| cell.amount);
        if let Some(first) = amounts.next() {
            let amount = &amounts.try_fold(Amount::from(first), |sum, amount| sum::add(shape, &sum, amount))?;
            let share = self.shares.insert_mut(self.find(stamp).err()?, Share::new(stamp, stamp));
            share.cells.push(Cell { first: stamp, amount });
        }
        self.shares.iter_mut().filter(|share| is_ahead(share.last)).for_each(|share| share.lower(stamp));
        if let Some(ending) = self.ending.as_mut().filter(|ending| is_ahead(ending.stamp)) {
            (ending.life, ending.stamp) = (if is_ahead(ending.life) { stamp } else { ending.life }, stamp);
        }
        Some(self)
    }

    /// Returns the share that the origin of a stamp adds to.
    ///
    /// A new primary does not continue the share of its predecessor, since another region may have a later state of it.
    /// It begins a share, or takes over the one of its region that has rested longest.
    ///
    /// A write stays: a primary takes over a share, sends it to another region and fails. Its successor would take over
    /// the same share, and replace that state. So none is taken over unless this node `awaits_only` the latest writer.
    fn share_of(
        &mut self,
        stamp: Stamp,
        dropped: Time,
        awaits_only: impl Fn(Origin) -> bool,
    ) -> Option<&mut Share<'a>> {
        let is_known =
            |share: &&Share<'_>| share.last.origin.region() == stamp.origin.region() && share.first.time > dropped;
        let of_region = || self.shares.iter().filter(is_known);
        let own = of_region().find(|share| share.last.origin == stamp.origin);
        let resting = || {
            let latest = of_region().map(|share| share.last).max()?;
            let takes_over = of_region().count() >= SHARES_PER_REGION && awaits_only(latest.origin);
            of_region().min_by_key(|share| share.last).filter(|_| takes_over)
        };
        let first = own.or_else(resting).map_or(stamp, |share| share.first);
        match self.find(first) {
            Ok(index) => self.shares.get_mut(index),
            Err(_) if self.shares.len() >= SHARES_MAX => None,
            Err(index) => Some(self.shares.insert_mut(index, Share::new(first, stamp))),
        }
    }

    fn find(&self, first: Stamp) -> Result<usize, usize> {
        self.shares.binary_search_by_key(&first, |share| share.first)
    }
}

/// For the expiry of a field.
impl Tally<'_> {
    /// Returns the stamp of the latest change of the expiry.
    pub(super) fn expiry_stamp(&self) -> Option<Stamp> {
        self.ending.map(|ending| ending.stamp)
    }

    /// Returns the stamp of a value that was dropped, although the field has not lapsed.
    pub(super) fn missing(&self) -> Option<Stamp> {
        let is_missing = |base: &Base<'_>| base.is_stand_in && base.value.is_some() && self.lapse().is_none();
        self.base.filter(is_missing).map(|base| base.stamp)
    }

    /// Takes a client's change of the expiry. What lies under the field's floor `gone`, and is not here, has ended.
    pub(super) fn set_expiry(&mut self, expiry: Option<Expiry>, stamp: Stamp, gone: Stamp) {
        let oldest = self.terms().min().unwrap_or(stamp);
        if gone > Stamp::ZERO {
            // Another region may still have a lapsed life, and this expiry will replace the one that hides it.
            self.bound(gone.min(just_under(oldest)));
        }
        let life = self.ending.map_or(oldest, |ending| ending.life.max(oldest));
        self.ending = Some(Ending { life, stamp, expiry, has_lapsed: false });
    }

    /// Lets the field lapse.
    pub(super) fn expire(&mut self) {
        self.ending.iter_mut().for_each(|ending| ending.has_lapsed = true);
        if let Some(base) = self.base.as_mut().filter(|it| it.value.is_some_and(|it| it.len() > LAPSED_VALUE_BYTES_MAX))
        {
            (base.value, base.is_stand_in) = (Some(&[][..]), true);
        }
    }

    /// Ends an expired life for good, before a client's write with this stamp.
    pub(super) fn end_expired(&mut self, now: Time, stamp: Stamp) {
        if let Some(end) = self.expired_until(now) {
            self.bound(end.min(just_under(stamp)));
            self.ending = None;
        }
    }

    /// Ends the terms up to a stamp, which need not be that of a write.
    pub(super) fn bound(&mut self, stamp: Stamp) {
        self.join(Self { base: Some(Base { stamp, value: None, is_stand_in: true }), ..Self::default() });
    }

    /// As [`lapse`](Self::lapse), also for an expiry that has passed by `now` and that no node has carried out yet.
    fn expired_until(&self, now: Time) -> Option<Stamp> {
        let has_passed = |it: &Ending| it.expiry.is_some_and(|expiry| expiry.has_passed(now.unix_ms()));
        self.lapse().or_else(|| self.ending.filter(has_passed)?.end())
    }

    /// Returns the stamp up to which the field has lapsed, if it has. A later increment shows that, too.
    fn lapse(&self) -> Option<Stamp> {
        let ending = self.ending?;
        let mut cells = self.shares.iter().flat_map(|share| share.cells.starts());
        ending.end().filter(|end| ending.has_lapsed || cells.any(|first| first > *end))
    }
}
