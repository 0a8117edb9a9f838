//! Gives the buffer of a large SET to the store, so that its value is not copied.
//!
//! The arguments of a request borrow its buffer. So the command runs with a short stand-in for the value, and with all
//! its checks and options. If it has stored the stand-in, the buffer takes its place before the stripe is released.
//! Nothing but the slow log sees the stand-in: a request that may be queued, forwarded or monitored keeps its value.

use std::ops::Range;

use clock::Time;
use node_protocol::{
    command_table,
    command_table::CommandId,
    resp::{Args, ArgsBuf},
};
use node_store::{BufferedValue, keyspace::Keyspace};

use super::{execute::Turn, session::Session};
use crate::{limits::READ_BYTES, serving::transaction};

/// The arguments of a SET with all options. A request with more is not parsed a second time.
pub(super) const ARGUMENTS_MAX: u32 = 8;

/// How much of the value its stand-in shows, in bytes. The slow log does not shorten the result again.
const SHOWN_BYTES: usize = 100;

/// Returns a request with the stand-in, and the place of its value in `buffer`, if it may run in that form.
pub(super) fn prepare(
    args: Args<'_>,
    buffer: &[u8],
    session: &Session,
    turn: &Turn<'_>,
) -> Option<(ArgsBuf, Range<usize>)> {
    let index = match command_table::resolve(args).ok()?.id {
        CommandId::Set => 2,
        CommandId::Setex | CommandId::Psetex => 3,
        _ => return None,
    };
    let value = &args[index];
    if value.len() < READ_BYTES || transaction::is_open(session) || session.proxied.is_some() || turn.is_monitored {
        return None;
    }
    if turn.homes.table.as_ref().is_some_and(|table| table.of_key(&session.database.stored(&args[1])).is_some()) {
        return None;
    }
    // The arguments of an inline command lie elsewhere.
    let start = buffer.element_offset(&value[0])?;
    let stand_in =
        [&value[..SHOWN_BYTES], format!("... ({} more bytes)", value.len() - SHOWN_BYTES).as_bytes()].concat();
    let words = args.iter().enumerate().map(|(place, word)| if place == index { &stand_in[..] } else { word });
    Some((words.collect(), start..start + value.len()))
}

/// Holds the stripe of the key. Returns the latest time that was stamped there before the command.
#[cold]
pub(super) fn begin(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Time {
    keyspace.hold([key].into_iter());
    keyspace.on(key, |stripe, _| stripe.issued())
}

/// Replaces the stand-in, if the command has stored it.
#[cold]
pub(super) fn end(keyspace: &mut Keyspace<'_>, key: &[u8], issued: Time, value: &mut Option<BufferedValue>) {
    keyspace.on(key, |stripe, at| stripe.adopt_value(at, key, issued, value));
}
