//! REGION ROWS: lists some of the keys of a slot on this node, with their states.
//!
//! ```text
//! REGION ROWS slot cursor buckets bucket [bucket ...]
//!   -> [next cursor, floor of the slot, seen, rows]
//!   row = [key, stamp, VALUE | TOMBSTONE | EVICTED, expiry in milliseconds since 1970, a hash of the value's bytes]
//! ```
//! The expiry is null for a value that does not expire. For a tombstone or an evicted key, expiry and hash are null.
//! `seen` is a list of stamps: for each origin, the time up to which it was seen. Calls are bounded and continue with a
//! cursor, like those of [REGION DIGEST](super::digest). [`node_store::Rows`] explains why rows, floor and `seen`
//! are consistent with each other.

use clock::Stamp;
use node_commands::scan::ScanCursor;
use node_protocol::{number, resp::Reply, slot::SlotRange};
use node_store::{Record, Rows, State, content_of, limits::DIGEST_BUCKETS_MAX};

use super::{
    super::{Context, Done, Failure, words::slot},
    record::word_of,
    refuse_others,
};

/// `REGION ROWS`. See the module documentation.
pub(in crate::serving::command) fn rows(call: Context<'_, '_, '_>) -> Done {
    let args = call.args;
    let slot = slot(&args[2])?;
    let slots = SlotRange { first: slot, last: slot };
    let cursor = ScanCursor::parse(&args[3])?.and_then(|cursor| cursor.within(&slots));
    let number = |text: &[u8]| number::parse_i64(text).and_then(|number| u16::try_from(number).ok());
    let buckets = number(&args[4]).filter(|buckets| (1..=DIGEST_BUCKETS_MAX).contains(buckets));
    let buckets = buckets.ok_or(Failure::text("ERR value is out of range"))?;
    let wanted = args.from(5).iter().map(|text| number(text).filter(|bucket| *bucket < buckets));
    let wanted: Option<Vec<u16>> = wanted.collect();
    let rows = Rows { slot, buckets, wanted: wanted.ok_or(Failure::text("ERR there is no such bucket"))? };
    refuse_others(&call, &slots)?;
    let cursor = cursor.ok_or(Failure::text("ERR the cursor belongs to another slot"))?;
    // The first elements of the reply are known last, so the rows are written to a separate buffer.
    let (mut listed, mut count) = (Vec::new(), 0);
    let mut list = Reply::new(&mut listed, call.reply.protocol());
    let read = rows.step(call.keyspace.store(), cursor.position(), call.keyspace.now(), |record| {
        write_row(&mut list, record);
        count += 1;
    });
    let next = read.next.map_or(0, |position| ScanCursor::new(slot, position).to_number());
    call.reply.array(4);
    call.reply.bulk_integer(next.cast_signed());
    call.reply.text(&read.floor.to_string());
    call.reply.array(read.seen.iter().len());
    read.seen.iter().for_each(|(origin, time)| call.reply.text(&Stamp { time, origin }.to_string()));
    call.reply.array(count);
    call.reply.raw(&listed);
    Ok(())
}

fn write_row(reply: &mut Reply<'_>, record: &Record<'_>) {
    reply.array(5);
    reply.bulk(record.key);
    reply.text(&record.stamp.to_string());
    reply.text(word_of(&record.state));
    match record.state {
        State::Value { bytes, expiry } => {
            match expiry {
                Some(expiry) => reply.integer(expiry.unix_ms().cast_signed()),
                None => reply.null(),
            }
            reply.text(&format!("{:016x}", content_of(bytes)));
        }
        State::Tombstone | State::Evicted => {
            reply.null();
            reply.null();
        }
    }
}
