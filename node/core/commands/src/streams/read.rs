//! XREAD and XREADGROUP. See [`blocking`](crate::blocking) for how they wait.

use std::{collections::BTreeSet, time::Duration};

use node_protocol::{
    number,
    resp::{Args, ArgsBuf, Protocol, Repeats, Reply},
};
use node_store::{
    Edit, Shape,
    keyspace::Keyspace,
    types::stream::{Group, Id, Pending, Stream},
};
use smallvec::SmallVec;

use super::{
    LONG_NAMES, NEW_CONSUMER, change, counts::Counts, look_at_entries, no_key_or_group, now_ms, parse_id, pending_max,
    write_all, write_entry,
};
use crate::{
    Call, CommandError, Done, integer,
    limits::REPEATED_DELIVERIES_MAX,
    members::{is, name_of},
};

/// A request of either command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading<'a> {
    args: Args<'a>,
    /// The index of the first key. As many ids as keys follow them.
    keys_at: usize,
    /// The most entries of each stream.
    count: usize,
    /// How long the client waits, and the index of that argument.
    pub(crate) block: Option<(Duration, usize)>,
    /// The group and the consumer.
    pub(crate) reader: Option<(Group<'a>, &'a [u8])>,
    needs_acknowledgement: bool,
}

/// Where the reading of a stream begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    After(Id),
    /// `$`: after all entries so far.
    End,
    /// `+`: at the last entry.
    Last,
    /// `>`: at what the group has not got.
    Due,
}

/// `XREAD [COUNT count] [BLOCK milliseconds] STREAMS key [key …] id [id …]`
pub(crate) fn xread(call: &mut Call<'_, '_, '_>) -> Done {
    read(call, Reading::parse(call.args, false)?)
}

/// `XREADGROUP GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key …] id [id …]`
pub(crate) fn xreadgroup(call: &mut Call<'_, '_, '_>) -> Done {
    read(call, Reading::parse(call.args, true)?)
}

fn read(call: &mut Call<'_, '_, '_>, reading: Reading<'_>) -> Done {
    let (keys, now_ms) = (reading.keys(), now_ms(call));
    if reading.reader.is_some_and(|(group, consumer)| keys.len() > pending_max(group.0.len() + consumer.len())) {
        return Err(LONG_NAMES);
    }
    call.keyspace.hold(keys.iter());
    for (key, id) in keys.iter().zip(reading.ids().iter()) {
        let lacked = call.keyspace.with(key, |mut key| {
            let stream = key.peek_collection(Shape::Stream);
            stream.map(|stream| reading.reader.map(|(group, _)| group).filter(|group| !group.exists(Stream(stream))))
        })?;
        if let Some(group) = lacked {
            no_key_or_group(call.reply, key, group, " in XREADGROUP with GROUP option");
            return Ok(());
        }
        reading.start(id)?;
    }
    let (open, mut served) = (call.reply.begin_array(), 0);
    let (args, mut repeats) = (call.args, Repeats::of(call.reply));
    for (at, id) in (reading.keys_at..).zip(reading.ids().iter()) {
        if call.reply.is_too_large() {
            break;
        }
        let (start, before) = (reading.start(id)?, call.reply.buffered());
        if call.reply.protocol() == Protocol::Resp2 {
            call.reply.array(2);
        }
        call.reply.bulk(name_of(&call.args[at]));
        let mut is_served = false;
        match reading.reader {
            Some(reader) => {
                change(call, at, |edit, reply, events| {
                    let has_got = match start {
                        Start::After(id) => {
                            is_served = true;
                            reading.deliver_again(edit, reader, id, now_ms, reply);
                            false
                        }
                        _ => reading.deliver(edit, reader, now_ms, reply),
                    };
                    is_served |= has_got;
                    let is_active = has_got && reading.needs_acknowledgement;
                    events.extend(reader.0.note_consumer(edit, reader.1, now_ms, is_active).then_some(NEW_CONSUMER));
                    Ok(())
                })?;
                if !matches!(start, Start::After(_)) {
                    call.keyspace.with(&call.args[at], |mut key| key.note_entries_read());
                }
            }
            None => look_at_entries(call, at, |stream, reply| {
                is_served = match start {
                    Start::After(id) => write_all(reply, stream.after(id).take(reading.count), write_entry) > 0,
                    Start::Last => write_all(reply, stream.last().into_iter(), write_entry) > 0,
                    Start::End | Start::Due => false,
                };
                if let Start::After(id) = start { id.next() } else { None }
            })?,
        }
        if is_served {
            served += 1
        } else {
            call.reply.truncate(before)
        }
        repeats.note(call.reply, args.get(at));
    }
    if served == 0 {
        call.reply.null_array()
    } else {
        call.reply.end_pairs(open, served)
    }
    Ok(())
}

impl<'a> Reading<'a> {
    pub(crate) fn parse(args: Args<'a>, is_of_group: bool) -> Result<Self, CommandError> {
        let mut reading =
            Self { args, keys_at: 0, count: usize::MAX, block: None, reader: None, needs_acknowledgement: true };
        let only_in_group = |option: &str| {
            let text = format!("The {option} option is only supported by XREADGROUP. You called XREAD instead.");
            CommandError::Composed(text)
        };
        let mut at = 1;
        while reading.keys_at == 0 {
            match (args.get(at).ok_or(CommandError::Syntax)?, args.get(at + 1), args.get(at + 2)) {
                (word, Some(ms), _) if is(word, "block") => reading.block = Some((parse_timeout(ms)?, at + 1)),
                (word, Some(count), _) if is(word, "count") => {
                    reading.count = usize::try_from(integer(count)?).ok().filter(|it| *it > 0).unwrap_or(usize::MAX);
                }
                (word, Some(_), _) if is(word, "streams") => reading.keys_at = at + 1,
                (word, Some(group), Some(consumer)) if is(word, "group") => {
                    reading.reader =
                        Some(is_of_group.then_some((Group(group), consumer)).ok_or_else(|| only_in_group("GROUP"))?);
                    at += 1;
                }
                (word, ..) if is(word, "noack") && is_of_group => (reading.needs_acknowledgement, at) = (false, at - 1),
                (word, ..) if is(word, "noack") => return Err(only_in_group("NOACK")),
                _ => return Err(CommandError::Syntax),
            }
            at += 2;
        }
        if !(args.len() - reading.keys_at).is_multiple_of(2) {
            let (command, sign) = if is_of_group { ("xreadgroup", '>') } else { ("xread", '$') };
            return Err(CommandError::Composed(format!(
                "Unbalanced '{command}' list of streams: for each stream key an ID or '{sign}' must be specified."
            )));
        }
        if is_of_group && reading.reader.is_none() {
            return Err(CommandError::Other("Missing GROUP option for XREADGROUP"));
        }
        if let Some((group, consumer)) = reading.reader.filter(|_| reading.needs_acknowledgement) {
            let streams = reading.keys().len();
            reading.count = reading.count.min((pending_max(group.0.len() + consumer.len()) / streams).max(1));
        }
        let keys = reading.keys();
        if is_of_group && keys.len() > 1 && keys.iter().collect::<BTreeSet<_>>().len() < keys.len() {
            reading.count = reading.count.min((REPEATED_DELIVERIES_MAX / keys.len()).max(1));
        }
        Ok(reading)
    }

    pub(crate) fn keys(&self) -> Args<'a> {
        self.args.until(self.ids_at()).from(self.keys_at)
    }

    /// Returns whether the request can wait. One that asks for pending entries never does.
    pub(crate) fn may_wait(&self) -> bool {
        self.reader.is_none() || self.ids().iter().all(|id| id == b">")
    }

    /// Returns the first key that has something to reply. That is also so if a group has gone.
    pub(crate) fn first_ready(&self, keyspace: &mut Keyspace<'_>) -> Option<&'a [u8]> {
        let is_ready = |stream: Stream<'_>, id| match (self.reader, self.start(id)) {
            (Some((group, _)), _) => group.position(stream).is_none_or(|it| !it.due(stream, 1).is_empty()),
            (None, Ok(Start::After(id))) => stream.last().is_some_and(|last| last.id > id),
            (None, start) => start == Ok(Start::Last) && stream.last().is_some(),
        };
        let mut streams = self.keys().iter().zip(self.ids().iter());
        streams.find_map(|(name, id)| {
            let is_ready = keyspace.with(name, |mut key| {
                key.peek_collection(Shape::Stream).map_or(self.reader.is_some(), |view| is_ready(Stream(view), id))
            });
            is_ready.then_some(name)
        })
    }

    /// Returns the ids with each `$` replaced by what it means now, if there is one.
    pub(crate) fn fixed_ids(&self, keyspace: &mut Keyspace<'_>) -> Option<ArgsBuf> {
        let mut last =
            |key| keyspace.with(key, |mut key| key.peek_collection(Shape::Stream).map(|it| Stream(it).past()));
        let fix = |(key, id): (_, &[u8])| match id {
            b"$" => last(key).unwrap_or_default().last.to_string().into_bytes(),
            _ => id.to_vec(),
        };
        self.ids().iter().any(|id| id == b"$").then(|| self.keys().iter().zip(self.ids().iter()).map(fix).collect())
    }

    fn ids(&self) -> Args<'a> {
        self.args.from(self.ids_at())
    }

    fn ids_at(&self) -> usize {
        self.keys_at.midpoint(self.args.len())
    }

    fn start(&self, id: &[u8]) -> Result<Start, CommandError> {
        match (id, self.reader) {
            (b"$", None) => Ok(Start::End),
            (b"+", None) => Ok(Start::Last),
            (b">", Some(_)) => Ok(Start::Due),
            (b">", None) => Err(CommandError::Other(ONLY_IN_GROUP)),
            (&[sign @ (b'$' | b'+')], Some(_)) => {
                Err(CommandError::Composed(NOT_IN_GROUP.replace('#', &char::from(sign).to_string())))
            }
            _ => parse_id(id)
                .map(|id| if id == Id::MAX && self.reader.is_some() { Start::Due } else { Start::After(id) }),
        }
    }

    /// Gives a consumer entries that its group has not got. Returns whether there are any.
    fn deliver(&self, edit: &mut Edit<'_>, reader: (Group<'_>, &[u8]), now_ms: u64, reply: &mut Reply<'_>) -> bool {
        let (stream, (group, consumer)) = (Stream(edit.view()), reader);
        let Some(mut position) = group.position(stream) else { return false };
        let (passed, due) = (position.last, position.due(stream, self.count));
        let Some(last) = due.last().map(|entry| entry.id) else { return false };
        let counts = Counts::of(stream);
        reply.array(due.len());
        for entry in &due {
            position.read = counts.read_with(&position, entry.id);
            position.pass(entry, edit);
            write_entry(reply, *entry);
        }
        if last > passed || due.len() < self.count {
            position.raise_floor(edit);
        }
        let ids: SmallVec<Id, 16> = due.into_iter().filter(|_| self.needs_acknowledgement).map(|it| it.id).collect();
        group.put_delivered(edit, &ids, consumer, now_ms);
        group.advance(edit, &position);
        true
    }

    /// Gives a consumer its pending entries after an id.
    fn deliver_again(
        &self,
        edit: &mut Edit<'_>,
        (group, consumer): (Group<'_>, &[u8]),
        after: Id,
        now_ms: u64,
        reply: &mut Reply<'_>,
    ) {
        let own = group.pending_of(Stream(edit.view()), consumer, after..=Id::MAX);
        let own = own.filter(|pending| pending.id > after).take(self.count);
        let own: Vec<_> = own.map(|pending| (pending.id, pending.deliveries.saturating_add(1))).collect();
        reply.array(own.len());
        for (id, deliveries) in own {
            if let Some(entry) = Stream(edit.view()).entry(id) {
                write_entry(reply, entry);
                group.put_pending(edit, Pending { id, consumer, delivered_ms: now_ms, deliveries });
            } else {
                reply.array(2);
                id.write(reply);
                reply.null_array();
            }
        }
    }
}

/// Parses milliseconds. Zero means no limit.
fn parse_timeout(text: &[u8]) -> Result<Duration, CommandError> {
    let ms = number::parse_i64(text).ok_or(CommandError::Other("timeout is not an integer or out of range"))?;
    u64::try_from(ms).map(Duration::from_millis).map_err(|_| CommandError::Other("timeout is negative"))
}

const ONLY_IN_GROUP: &str =
    "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";
const NOT_IN_GROUP: &str = "The # ID is meaningless in the context of XREADGROUP: you want to read the history of this \
    consumer by specifying a proper ID, or use the > ID to get new messages. The # ID would just return an empty result \
    set.";
