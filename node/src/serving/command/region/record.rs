//! REGION FETCH and REGION MERGE: read a record, and write it as if another region had sent it. REGION VERSION and
//! REGION WATCH: a WATCH in two steps, with which the proxy of another node watches keys.
//!
//! ```text
//! REGION VERSION key          -> stamp, or null
//! REGION WATCH key version    -> OK
//! REGION FETCH key
//!   -> [stamp, VALUE value [PXAT ms] [LIFE stamp | COUNTER] | TOMBSTONE | EVICTED]
//! REGION MERGE key stamp VALUE value [PXAT ms] [LIFE stamp] [SEEN stamp,...] | TOMBSTONE | EVICTED
//!   -> APPLIED | STALE | REFUSED
//! REGION MERGE key stamp COLLECTION region-id | VALUE value [PXAT ms] COUNTER
//!   -> ASKED | STALE
//! ```
//! The stamp is that of the latest change. If the expiry was changed after the value was written, LIFE is the stamp of
//! the value.
//!
//! MERGE accepts the reply of FETCH, so a record can be copied from a region that has it to one that lacks it. MERGE
//! uses the same intake and the same merge rules as a record from a link, so it is equally safe. It does not override a
//! newer record, does not advance `seen`, and never restores a record at or below the floor of a slot. So deleted keys
//! stay deleted, whatever is sent.
//!
//! The exception is a value with SEEN: what a node that holds it had seen of the slot, as REGION ROWS lists it. If that
//! covers all that was forgotten here, none of it can have ended the value, and the floor lets it pass.
//!
//! Only a link can copy a collection or a counter. If one is missing, MERGE makes the node ask the other regions for
//! it, first the one with this id. It says ASKED until the copy has arrived.
//!
//! As with a link, some stamps are errors: a stamp further ahead of this node's clock than `max_drift`, and a stamp
//! with the origin of this node that it never issued. If a merged record is new here and concurrent with a record of
//! another region, this counts as a conflict, as if the record had come over its link.

use clock::{Incarnation, Origin, RegionId, Stamp, too_far_ahead};
use geo_link_core::link::check_own;
use node_commands::CommandError;
use node_protocol::{number, resp::Args, slot::Slot};
use node_store::{Change, Expiry, FeedItem, Intake, Part, Record, Seen, State};

use super::super::{Context, Done, Failure, words};
use crate::serving::transaction;

/// `REGION FETCH key`
pub(in crate::serving::command) fn fetch(call: Context<'_, '_, '_>) -> Done {
    let (key, reply) = (&call.args[2], call.reply);
    let is_collection = call.keyspace.on(key, |stripe, at| stripe.holds_collection(at, key)) == Some(true);
    if is_collection && call.keyspace.on(key, |stripe, at| stripe.record(at, key).is_none()) {
        return Err(Failure::text("WRONGTYPE the key holds a collection, which only a link can copy"));
    }
    call.keyspace.on(key, |stripe, at| match (stripe.changed_life(at, key), stripe.record(at, key)) {
        (_, None) => reply.null_array(),
        (life, Some(record)) => {
            let (value, expiry) = match record.state {
                State::Value { bytes, expiry } => (Some(bytes), expiry),
                State::Tombstone | State::Evicted => (None, None),
            };
            let life = life.filter(|_| value.is_some());
            let options = usize::from(expiry.is_some()) + usize::from(life.is_some());
            reply.array(2 + usize::from(value.is_some()) + 2 * options + usize::from(is_collection));
            reply.text(&record.stamp.to_string());
            reply.text(word_of(&record.state));
            value.into_iter().for_each(|bytes| reply.bulk(bytes));
            if let Some(expiry) = expiry {
                reply.text("PXAT");
                reply.bulk_integer(expiry.unix_ms().cast_signed());
            }
            if let Some(life) = life {
                reply.text("LIFE");
                reply.text(&life.to_string());
            }
            if is_collection {
                reply.text("COUNTER");
            }
        }
    });
    Ok(())
}

/// `REGION VERSION key`
pub(in crate::serving::command) fn version(call: Context<'_, '_, '_>) -> Done {
    let (key, now) = (&call.args[2], call.keyspace.now().wall);
    let version = call.keyspace.on(key, |stripe, at| stripe.version(at, key, now));
    call.reply.bulk_or_null(version.map(|version| version.to_string()).as_deref().map(str::as_bytes));
    Ok(())
}

/// `REGION WATCH key version`
pub(in crate::serving::command) fn watch(call: Context<'_, '_, '_>) -> Done {
    let version = &call.args[3];
    let version = if version.is_empty() { None } else { Some(stamp(version)?) };
    transaction::watch_as_of(call.session, &call.args[2], version);
    call.reply.ok();
    Ok(())
}

/// `REGION MERGE key stamp state`
pub(in crate::serving::command) fn merge(call: Context<'_, '_, '_>) -> Done {
    let (args, now, store) = (call.args, call.keyspace.now(), call.keyspace.store());
    let (rest, seen) = last_option(args.from(4), "seen");
    if let Some(holder) = holder_of(rest, stamp(&args[3])?)? {
        let (key, newest) = (&args[2], stamp(&args[3])?);
        let is_asked = call.keyspace.on(key, |stripe, at| stripe.ask_for_collection(at, key, newest, holder, now.wall));
        call.reply.simple(if is_asked { "ASKED" } else { "STALE" });
        return Ok(());
    }
    let (rest, life) = last_option(rest, "life");
    let (key, newest, state) = (&args[2], stamp(&args[3])?, state(rest)?);
    let (life, seen) = (life.map(stamp).transpose()?, seen.map(seen_of).transpose()?);
    let max_drift = call.server().config.clock.max_drift;
    if too_far_ahead(newest.time, now.wall, max_drift) {
        return Err(Failure::text("ERR the stamp is further ahead of this node's clock than max_drift"));
    }
    let slot = Slot::of(key);
    let part = match (life, state) {
        (None, _) => None,
        (Some(life), State::Value { expiry, .. }) if life < newest => {
            Some(Part { key, life, stamp: newest, change: Change::Expiry(expiry) })
        }
        _ => return Err(Failure::SYNTAX),
    };
    let record = FeedItem::Record { slot, record: Record { key, stamp: life.unwrap_or(newest), state } };
    let part = part.map(|part| FeedItem::Part { slot, part });
    let seen = seen.map(|seen| FeedItem::SlotSeen { slot, seen });
    let mut intake = Intake::of_repair();
    for item in [seen, Some(record), part].into_iter().flatten() {
        check_own(store.origin(), &item, |slot| store.promised_in(slot))
            .map_err(|error| Failure::from(format!("ERR {error}")))?;
        intake.take(store, &item, &Seen::new(), now).map_err(CommandError::from)?;
    }
    let tally = intake.tally();
    let outcomes = [(tally.applied, "APPLIED"), (tally.stale, "STALE"), (tally.refused, "REFUSED")];
    let outcome = outcomes.into_iter().find(|(count, _)| *count > 0);
    call.reply.simple(outcome.expect("each record has one outcome").1);
    Ok(())
}

/// Returns the region to ask first, if a state is that of a collection or a counter.
fn holder_of(state: Args<'_>, newest: Stamp) -> Result<Option<RegionId>, Failure> {
    if state.len() == 2 && words::is(&state[0], "collection") {
        let id = number::parse_i64(&state[1]).and_then(|id| RegionId::new(id.try_into().ok()?).ok());
        return id.map(Some).ok_or(Failure::text("ERR invalid region id"));
    }
    let is_counter = matches!(state.len(), 3 | 5) && words::is(&state[state.len() - 1], "counter");
    Ok(is_counter.then(|| newest.origin.region()))
}

/// Returns the word for a state.
pub(super) const fn word_of(state: &State<'_>) -> &'static str {
    match state {
        State::Value { .. } => "VALUE",
        State::Tombstone => "TOMBSTONE",
        State::Evicted => "EVICTED",
    }
}

pub(crate) fn stamp(text: &[u8]) -> Result<Stamp, Failure> {
    let stamp = str::from_utf8(text).ok().and_then(|text| text.parse::<Stamp>().ok());
    // A replica issues no stamps, so no stamp has its origin.
    stamp.filter(|stamp| stamp.origin.incarnation() != Incarnation::UNBORN).ok_or(Failure::text("ERR invalid stamp"))
}

/// Parses stamps with commas between them.
fn seen_of(text: &[u8]) -> Result<Seen, Failure> {
    let mut seen = Seen::new();
    for text in text.split(|byte| *byte == b',') {
        let parsed = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
        let Stamp { time, origin } = parsed.ok_or(Failure::text("ERR invalid stamp"))?;
        seen.advance(origin, time);
        // As on a link: an origin without an incarnation stands for its whole region.
        seen.advance(Origin::new(origin.region(), Incarnation::UNBORN), time);
    }
    Ok(seen)
}

/// Splits an option with this name off the end of a value. Returns the rest, and the argument of the option.
fn last_option<'a>(args: Args<'a>, name: &str) -> (Args<'a>, Option<&'a [u8]>) {
    match args.len().checked_sub(2) {
        Some(end) if end >= 2 && args.get(end).is_some_and(|word| words::is(word, name)) => {
            (args.until(end), args.get(end + 1))
        }
        _ => (args, None),
    }
}

fn state(args: Args<'_>) -> Result<State<'_>, Failure> {
    let is = |index: usize, word: &str| args.get(index).is_some_and(|text| words::is(text, word));
    match args.len() {
        1 if is(0, "tombstone") => Ok(State::Tombstone),
        1 if is(0, "evicted") => Ok(State::Evicted),
        2 if is(0, "value") => Ok(State::Value { bytes: args.get(1).unwrap_or_default(), expiry: None }),
        4 if is(0, "value") && is(2, "pxat") => {
            let ms = args.get(3).and_then(number::parse_i64).and_then(|ms| u64::try_from(ms).ok());
            let expiry = Expiry::at_unix_ms(ms.ok_or(Failure::NOT_AN_INTEGER)?);
            Ok(State::Value { bytes: args.get(1).unwrap_or_default(), expiry: Some(expiry) })
        }
        _ => Err(Failure::SYNTAX),
    }
}
