//! Streams: the commands that begin with X, and what they have in common.
//!
//! [`types::stream`](node_store::types::stream) says how a stream is stored, and how the writes of regions merge.

pub(super) mod claim;
mod counts;
pub(super) mod entries;
pub(super) mod groups;
pub(super) mod info;
pub(super) mod pending;
pub(super) mod read;
#[cfg(test)]
mod tests;

use crate::limits::{PENDING_NAME_BYTES, PENDING_NAMES_BYTES_MAX};
use std::ops::RangeInclusive;

use node_protocol::resp::{Args, Reply};
use node_store::{
    Class, Edit, Shape,
    limits::STREAM_BLOCK_BYTES,
    types::stream::{Entry, Group, Id, Stream},
};
use smallvec::SmallVec;

use super::{Call, CommandError, Done, members::name_of};

/// The event of any command that creates a consumer.
const NEW_CONSUMER: &str = "xgroup-createconsumer";
const INVALID_ID: CommandError = CommandError::Other("Invalid stream ID specified as stream command argument");

/// Replies from the stream of the key at this index.
fn look(call: &mut Call<'_, '_, '_>, at: usize, answer: impl FnOnce(Stream<'_>, &mut Reply<'_>) -> Done) -> Done {
    let reply = &mut *call.reply;
    call.keyspace.with(&call.args[at], |mut key| answer(Stream(key.read_collection(Shape::Stream)?), reply))
}

/// As [`look`], for a reply with entries. `answer` returns the least id that it has asked for, unless it has stopped
/// before that. A later trim relies only on a read that has left out no earlier entry.
fn look_at_entries(
    call: &mut Call<'_, '_, '_>,
    at: usize,
    answer: impl FnOnce(Stream<'_>, &mut Reply<'_>) -> Option<Id>,
) -> Done {
    let reply = &mut *call.reply;
    call.keyspace.with(&call.args[at], |mut key| {
        let stream = Stream(key.read_collection(Shape::Stream)?);
        let least = answer(stream, reply);
        if least.is_some_and(|least| stream.after(Id::MIN).next().is_none_or(|first| least <= first.id)) {
            key.note_entries_read();
        }
        Ok(())
    })
}

/// The events of a change.
type Events = SmallVec<&'static str, 2>;

/// Changes the stream of the key at this index, and reports the events that `act` adds.
fn change<T>(
    call: &mut Call<'_, '_, '_>,
    at: usize,
    act: impl FnOnce(&mut Edit<'_>, &mut Reply<'_>, &mut Events) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    let (reply, mut events) = (&mut *call.reply, Events::new());
    call.keyspace.with(&call.args[at], |mut key| {
        let result = key.edit_collection(Shape::Stream, |edit| act(edit, reply, &mut events))?;
        events.iter().for_each(|event| key.notify(Class::Stream, event));
        result
    })
}

/// The error for a command that exceeds [`pending_max`].
pub(crate) const LONG_NAMES: CommandError =
    CommandError::Other("the names of the group and the consumer are too long for so many pending entries at once");

/// Returns how many pending entries one command may write, given the length of the names that each stores.
fn pending_max(name_bytes: usize) -> usize {
    PENDING_NAMES_BYTES_MAX.checked_div(name_bytes.saturating_sub(PENDING_NAME_BYTES)).unwrap_or(usize::MAX).max(1)
}

fn now_ms(call: &Call<'_, '_, '_>) -> u64 {
    call.keyspace.now().wall.unix_ms()
}

/// Returns the most entries in a block, at least one. No entry is smaller than a byte.
fn block_entries(call: &Call<'_, '_, '_>) -> usize {
    match call.keyspace.store().settings().stream_block_entries() {
        0 => STREAM_BLOCK_BYTES,
        entries => entries.min(STREAM_BLOCK_BYTES),
    }
}

fn parse_id(text: &[u8]) -> Result<Id, CommandError> {
    Id::parse(text, 0).ok_or(INVALID_ID)
}

fn parse_ids(args: Args<'_>) -> Result<Vec<Id>, CommandError> {
    args.iter().map(parse_id).collect()
}

/// Parses an id that may be `-` or `+`, and may lack its `sequence`.
fn parse_bound(text: &[u8], sequence: u64) -> Result<Id, CommandError> {
    match text {
        b"-" => Ok(Id::MIN),
        b"+" => Ok(Id::MAX),
        _ => Id::parse(text, sequence).ok_or(INVALID_ID),
    }
}

/// Parses the start of a range. A bracket before it excludes it.
fn parse_start(text: &[u8]) -> Result<Id, CommandError> {
    let Some(excluded) = text.strip_prefix(b"(") else { return parse_bound(text, 0) };
    parse_id(excluded)?.next().ok_or(CommandError::Other("invalid start ID for the interval"))
}

fn parse_range(start: &[u8], end: &[u8]) -> Result<RangeInclusive<Id>, CommandError> {
    let start = parse_start(start)?;
    let Some(excluded) = end.strip_prefix(b"(") else { return Ok(start..=parse_bound(end, u64::MAX)?) };
    let end = Id::parse(excluded, u64::MAX).ok_or(INVALID_ID)?.previous();
    Ok(start..=end.ok_or(CommandError::Other("invalid end ID for the interval"))?)
}

/// Returns the error for options that a subcommand does not have.
fn unknown_options(args: Args<'_>) -> CommandError {
    let (command, word) = (String::from_utf8_lossy(&args[0]).to_uppercase(), String::from_utf8_lossy(&args[1]));
    CommandError::Composed(format!("unknown subcommand or wrong number of arguments for '{word}'. Try {command} HELP."))
}

/// Replies that a key or its group does not exist. The names are repeated byte for byte.
fn no_key_or_group(reply: &mut Reply<'_>, key: &[u8], group: Group<'_>, rest: &str) {
    let (start, middle) = (&b"NOGROUP No such key '"[..], b"' or consumer group '");
    reply.error_bytes(&[start, name_of(key), middle, group.0, b"'", rest.as_bytes()].concat());
}

/// Replies that a stream does not have a group.
fn no_group(reply: &mut Reply<'_>, key: &[u8], group: Group<'_>) {
    let (start, middle) = (&b"NOGROUP No such consumer group '"[..], b"' for key name '");
    reply.error_bytes(&[start, group.0, middle, name_of(key), b"'"].concat());
}

/// Writes an array with one reply for each item. Returns their number.
fn write_all<T>(
    reply: &mut Reply<'_>,
    items: impl Iterator<Item = T>,
    mut write: impl FnMut(&mut Reply<'_>, T),
) -> usize {
    let open = reply.begin_array();
    let count = items.map_while(|item| (!reply.is_too_large()).then(|| write(reply, item))).count();
    reply.end_array(open, count);
    count
}

fn write_entry(reply: &mut Reply<'_>, entry: Entry<'_>) {
    reply.array(2);
    entry.id.write(reply);
    reply.array(entry.word_count());
    entry.words().for_each(|word| reply.bulk(word));
}

fn write_number(reply: &mut Reply<'_>, number: u64) {
    reply.integer(number.try_into().unwrap_or(i64::MAX));
}
