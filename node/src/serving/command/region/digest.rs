//! REGION DIGEST: compares the contents of slots between regions with a few bytes.
//!
//! ```text
//! REGION DIGEST first-slot last-slot at-ms cursor [SPAN slots | BUCKETS buckets]
//!   -> [next cursor, index of the first section, digests]
//! ```
//! [`node_store::Digests`] defines digests, sections, and which records count. With SPAN, a section is a range of
//! that many slots, which begins at a multiple of that number; the default is 1, and section 0 contains `first-slot`.
//! With BUCKETS, a section is one of that many buckets over all requested slots. Each digest takes 20 bytes: the sum,
//! 16 bytes, and the number of records, 4 bytes, both little-endian. The digests follow each other without a separator.
//!
//! A call reads a bounded number of entries, so that it does not delay other clients for long. As with SCAN, the reply
//! has a cursor for the next call, which is 0 at the end. The node keeps no state between calls. An incomplete section
//! continues in the next reply, and the caller adds the two digests.

use clock::Time;
use node_commands::scan::ScanCursor;
use node_protocol::{
    number,
    resp::Args,
    slot::{SLOTS, SlotRange},
};
use node_store::{Digest, Digests, Sections, limits::DIGEST_BUCKETS_MAX};

use super::{
    super::{
        Context, Done, Failure,
        words::{
            slot, {self},
        },
    },
    refuse_others,
};

/// `REGION DIGEST`. See the module documentation.
pub(in crate::serving::command) fn digest(call: Context<'_, '_, '_>) -> Done {
    let args = call.args;
    let slots = SlotRange { first: slot(&args[2])?, last: slot(&args[3])? };
    if slots.first > slots.last {
        return Err(Failure::text("ERR the first slot is after the last"));
    }
    let at_ms = number::parse_i64(&args[4]).and_then(|ms| u64::try_from(ms).ok()).ok_or(Failure::NOT_AN_INTEGER)?;
    let cursor = ScanCursor::parse(&args[5])?.and_then(|cursor| cursor.within(&slots));
    let digests = Digests { sections: sections(args.from(6))?, at: Time::from_unix_ms(at_ms), slots, has_stamps: true };
    refuse_others(&call, &digests.slots)?;
    let cursor = cursor.ok_or(Failure::text("ERR the cursor is after the last slot"))?;
    let portion = digests.step(call.keyspace.store(), (cursor.slot(), cursor.position()));
    let next = portion.next.map_or(0, |(slot, position)| ScanCursor::new(slot, position).to_number());
    call.reply.array(3);
    call.reply.bulk_integer(next.cast_signed());
    call.reply.count(portion.first);
    call.reply.bulk(&portion.digests.into_iter().flat_map(Digest::to_bytes).collect::<Vec<_>>());
    Ok(())
}

fn sections(args: Args<'_>) -> Result<Sections, Failure> {
    let (Some(word), Some(number), 2) = (args.get(0), args.get(1), args.len()) else {
        return if args.is_empty() { Ok(Sections::Slots(1)) } else { Err(Failure::SYNTAX) };
    };
    let number = number::parse_i64(number).ok_or(Failure::NOT_AN_INTEGER)?;
    let up_to = |most: u16| u16::try_from(number).ok().filter(|number| (1..=most).contains(number));
    let out_of_range = Failure::text("ERR value is out of range");
    match word {
        word if words::is(word, "span") => up_to(SLOTS).map(Sections::Slots).ok_or(out_of_range),
        word if words::is(word, "buckets") => up_to(DIGEST_BUCKETS_MAX).map(Sections::Buckets).ok_or(out_of_range),
        _ => Err(Failure::SYNTAX),
    }
}
