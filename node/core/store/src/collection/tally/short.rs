//! The commonest steps of a tally, on its bytes. They add no rule: each gives what a [`Tally`] would, or declines.

use clock::{Stamp, Time};
use node_protocol::number::parse_i64;
use smallvec::SmallVec;

use super::{Base, Tally, USUAL_BYTES, Written};
use crate::{
    collection::{coding::Reader, leaf::Member, share::Outline},
    limits::SHARES_MAX,
    types::sum::text_of,
};

impl Tally<'_> {
    /// Returns a member after an [increment](Self::add), if all its terms are whole numbers, it has no expiry, nothing
    /// of it is taken, and the origin of the stamp has a cell in it.
    pub(super) fn add_whole(
        member: &Member<'_>,
        amount: i64,
        stamp: Stamp,
        [settled, dropped]: [Time; 2],
    ) -> Option<Written> {
        let bytes = &mut Reader(member.tally);
        let base = Base::read(bytes, member.value, member.stamp)?;
        if stamp < member.stamp || base.is_some_and(|base| base.stamp == stamp) {
            return None;
        }
        let first = base.and_then(|base| base.value).map_or(Some(None), |value| parse_i64(value).map(Some))?;
        let (mut tally, mut sum, mut is_counted) = (Vec::with_capacity(USUAL_BYTES), first.unwrap_or(0), false);
        Base::write(base, &mut tally, None, stamp);
        while !bytes.0.is_empty() {
            let share = Outline::read(bytes, member.stamp).filter(|share| !share.is_touched())?;
            let is_own = !is_counted && share.last.origin == stamp.origin && share.first.time > dropped;
            let part = if is_own {
                share.write_with(&mut tally, amount, stamp, settled)
            } else {
                share.write(&mut tally, stamp)
            };
            (sum, is_counted) = (sum.checked_add(part?)?, is_counted || is_own);
        }
        // A base that equals the sum has another form.
        (is_counted && first != Some(sum)).then(|| Written { value: Some(text_of(sum)), stamp, tally })
    }

    /// Returns the latest increments of a member since an earlier state, if nothing else has happened to it and all of
    /// it is later than `floor`. Joining the two states then gives the later one.
    pub(in crate::collection) fn growth(
        earlier: &Member<'_>,
        member: &Member<'_>,
        floor: Stamp,
    ) -> Option<SmallVec<Stamp, 2>> {
        let (formers, shares) = (&mut Reader(earlier.tally), &mut Reader(member.tally));
        let base = Base::read(shares, member.value, member.stamp)?;
        let is_same = base == Base::read(formers, earlier.value, earlier.stamp)?;
        (is_same && base.is_none_or(|base| base.is_bound() || base.stamp > floor)).then_some(())?;
        let mut writes = SmallVec::new();
        for _ in 0..SHARES_MAX {
            let share = Outline::read(shares, member.stamp).filter(|share| share.oldest() > floor)?;
            let former = Outline::read(formers, earlier.stamp)?;
            if share.first == former.first && share.last > former.last && !share.is_touched() && !former.is_touched() {
                writes.push(share.last);
            } else if share != former {
                return None;
            }
            if shares.0.is_empty() {
                return (!writes.is_empty() && formers.0.is_empty()).then_some(writes);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, Origin, RegionId, Stamp, Time};
    use proptest::{
        collection::vec,
        prelude::{prop_assert, prop_assert_eq, proptest},
    };

    use super::{Member, Tally, Written};
    use crate::Shape;

    proptest! {
        #[test]
        fn short_increment_equals_the_general_one(
            base in -3..3_i64,
            steps in vec((1..4_u8, -2..3_i64, 1..25_u64, 0..300_u64, 0..30_u8), 30..60),
        ) {
            let stamp = |ms, region| {
                let origin = Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST);
                Stamp { time: Time::from_unix_ms(ms), origin }
            };
            let (mut ms, mut shorts) = (1_000, 0);
            let mut held = Written { value: Some(base.to_string().as_bytes().into()), stamp: stamp(ms, 1), tally: vec![] };
            for (index, (region, amount, pause, lag, rare)) in steps.into_iter().enumerate() {
                ms += pause;
                let (stamp, times) = (stamp(ms, region), [Time::from_unix_ms(ms + 5 - lag), Time::ZERO]);
                let (member, is_late): (Member<'_>, _) = (held.member(b""), index >= 25);
                let (mut tally, amount) = (Tally::of(Some(member)), if is_late && rare == 0 { i64::MAX } else { amount });
                if is_late && rare == 1 {
                    tally = tally.take(stamp, Time::ZERO).unwrap();
                } else {
                    tally.add(Shape::Hash, amount.to_string().as_bytes(), stamp, times, |_| true).unwrap();
                    if let Some(short) = Tally::add_whole(&member, amount, stamp, times) {
                        prop_assert_eq!(Some(short), tally.write(Shape::Hash));
                        shorts += 1;
                    }
                }
                held = tally.write(Shape::Hash).unwrap();
            }
            prop_assert!(shorts > 0);
        }
    }
}
