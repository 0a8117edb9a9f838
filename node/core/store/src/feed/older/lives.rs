//! Lives under two names.
//!
//! A peer of protocol 3 gets a new expiry as a whole value with the stamp of that expiry, and takes that stamp for the
//! life. After an upgrade, later expiries name an earlier life than the one it holds. It looks the same if the key was
//! set anew at the same time. The two cases differ in what the sender had seen: a node that knows the later stamp and
//! still holds the earlier life shows that the stamp began none.

use clock::Time;

use crate::{
    memory::{End, Entry, HeapFull},
    progress::Seen,
    records::{Address, Change, Kind, Part, Record, State},
    stripe::Stripe,
};

/// Gives a value the name that a part has for its life, if that is the stamp of its expiry. Call it before the part is
/// applied.
pub(crate) fn adopt_name(stripe: &mut Stripe, at: Address, part: &Part<'_>, now: Time) -> Result<(), HeapFull> {
    stripe.drop_flushed(at);
    let Some(handle) = stripe.find(at, part.key) else { return Ok(()) };
    let held = Entry::at(&stripe.heap, handle);
    if held.kind() != Kind::Value || held.is_collection() || held.end().is_none_or(|end| end.stamp != part.life) {
        return Ok(());
    }
    let (bytes, expiry) = (&held.plain(&mut stripe.unpacked).value().to_vec(), held.expiry());
    let record = Record { key: part.key, stamp: part.life, state: State::Value { bytes, expiry } };
    stripe.install_anew(at, Some(handle), &record, now)?;
    stripe.compress_written(at, part.key, bytes);
    Ok(())
}

/// Applies a stale part to a life that is held under a later name, if it is certain that it is the same life. `holder`
/// is what a node that holds the part's life has seen. Returns whether the part was applied.
pub(crate) fn join_renamed(
    stripe: &mut Stripe,
    at: Address,
    part: &Part<'_>,
    holder: Option<&Seen>,
) -> Result<bool, HeapFull> {
    let Some(handle) = stripe.find(at, part.key) else { return Ok(false) };
    let held = Entry::at(&stripe.heap, handle);
    let name = held.stamp();
    let was_seen = name.origin == part.stamp.origin || holder.is_some_and(|seen| name.time <= seen.at(name.origin));
    if !(was_seen && held.may_be_renamed(part.life, part.stamp)) {
        return Ok(false);
    }
    let Change::Expiry(expiry) = part.change;
    stripe.replace_fill(at, part.key);
    stripe.set_end(at, handle, End { expiry, stamp: part.stamp }).map(|()| true)
}
