//! The entries of a stream: XADD, XTRIM, XDEL, XSETID, XLEN, XRANGE and XREVRANGE.

use node_protocol::{limits::VALUE_BYTES_MAX, resp::Args};
use node_store::{
    Edit,
    limits::STREAM_BLOCK_BYTES,
    types::{
        stream,
        stream::{Id, NewId, Past, Stream},
    },
};

use super::{
    Events, INVALID_ID, block_entries, change, look, look_at_entries, parse_id, parse_ids, parse_range, write_all,
    write_entry,
};
use crate::{Call, CommandError, Done, integer, limits::STREAM_TRIM_BLOCKS_MAX, members::is};

/// The options of XADD and XTRIM.
#[derive(Default)]
struct Options {
    keeps: Option<Keeps>,
    is_approximate: bool,
    /// The most entries that an approximate trim removes; zero for any number.
    limit: Option<usize>,
    needs_stream: bool,
}

/// Which entries a trim keeps.
#[derive(Clone, Copy)]
enum Keeps {
    Last(usize),
    From(Id),
}

/// `XADD key [NOMKSTREAM] [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value …]`
pub(crate) fn xadd(call: &mut Call<'_, '_, '_>) -> Done {
    let (options, rest) = Options::parse(call.args.from(2), true)?;
    let wanted = rest.get(0).map(parse_new_id).transpose()?;
    options.check()?;
    let words = rest.from(1);
    let is_paired = !words.is_empty() && words.len().is_multiple_of(2);
    let wanted = wanted.filter(|_| is_paired).ok_or(CommandError::WrongArity("xadd"))?;
    if wanted == NewId::Given(Id::MIN) {
        return Err(CommandError::Other("The ID specified in XADD must be greater than 0-0"));
    }
    if words.extent() > VALUE_BYTES_MAX && words.iter().map(<[u8]>::len).sum::<usize>() > VALUE_BYTES_MAX {
        return Err(CommandError::Other("Elements are too large to be stored"));
    }
    let block = block_entries(call);
    let added = change(call, 1, |edit, _, events| {
        if options.needs_stream && !Stream(edit.view()).exists() {
            return Ok(None);
        }
        let Some(id) = stream::add(edit, wanted, words.iter()) else {
            let is_exhausted = wanted == NewId::Generated || Stream(edit.view()).past().last == Id::MAX;
            return Err(CommandError::Other(if is_exhausted { EXHAUSTED } else { NOT_GREATER }));
        };
        events.push("xadd");
        options.trim(edit, block, events);
        Ok(Some(id))
    })?;
    match added {
        Some(id) => id.write(call.reply),
        None => call.reply.null(),
    }
    Ok(())
}

fn parse_new_id(text: &[u8]) -> Result<NewId, CommandError> {
    match text {
        b"*" => Ok(NewId::Generated),
        [ms @ .., b'-', b'*'] if ms.contains(&b'-') => Err(INVALID_ID),
        [ms @ .., b'-', b'*'] => Ok(NewId::Within(parse_id(ms)?.ms)),
        _ => parse_id(text).map(NewId::Given),
    }
}

/// `XTRIM key MAXLEN|MINID [=|~] threshold [LIMIT count]`
pub(crate) fn xtrim(call: &mut Call<'_, '_, '_>) -> Done {
    let (options, rest) = Options::parse(call.args.from(2), false)?;
    if !rest.is_empty() {
        return Err(CommandError::Syntax);
    }
    if options.keeps.is_none() && options.limit == Some(0) {
        return Err(CommandError::Other("syntax error, XTRIM must be called with a trimming strategy"));
    }
    options.check()?;
    let block = block_entries(call);
    let count = change(call, 1, |edit, _, events| Ok(options.trim(edit, block, events)))?;
    call.reply.count(count);
    Ok(())
}

impl Options {
    /// Parses options as far as there are any, and returns the other arguments.
    fn parse(mut args: Args<'_>, is_addition: bool) -> Result<(Self, Args<'_>), CommandError> {
        let mut options = Self::default();
        let count = |text, error| usize::try_from(integer(text)?).map_err(|_| CommandError::Other(error));
        loop {
            let used = match (args.get(0), args.get(1)) {
                (Some(word), Some(next)) if is(word, "maxlen") || is(word, "minid") => {
                    if options.keeps.is_some() {
                        return Err(CommandError::Other(TWO_TRIMS));
                    }
                    let signed = args.get(2).filter(|_| matches!(next, b"~" | b"="));
                    let threshold = signed.unwrap_or(next);
                    options.is_approximate = signed.is_some() && next == b"~";
                    options.keeps = Some(if is(word, "minid") {
                        Keeps::From(parse_id(threshold)?)
                    } else {
                        Keeps::Last(count(threshold, "The MAXLEN argument must be >= 0.")?)
                    });
                    2 + usize::from(signed.is_some())
                }
                (Some(word), Some(limit)) if is(word, "limit") => {
                    options.limit = Some(count(limit, "The LIMIT argument must be >= 0.")?);
                    2
                }
                (Some(word), _) if is_addition && is(word, "nomkstream") => {
                    options.needs_stream = true;
                    1
                }
                _ => return Ok((options, args)),
            };
            args = args.from(used);
        }
    }

    const fn check(&self) -> Done {
        match (self.limit, self.keeps) {
            (Some(1..), None) => Err(CommandError::Other(LIMIT_WITHOUT_TRIM)),
            (Some(_), _) if !self.is_approximate => Err(CommandError::Other(LIMIT_WITHOUT_TILDE)),
            _ => Ok(()),
        }
    }

    /// Trims the stream, and returns the number of removed entries.
    fn trim(&self, edit: &mut Edit<'_>, block_entries: usize, events: &mut Events) -> usize {
        let Some(keeps) = self.keeps else { return 0 };
        let stream = Stream(edit.view());
        let (first, length) = stream.first_and_length();
        let mut count = match keeps {
            Keeps::Last(kept) => length.saturating_sub(kept),
            Keeps::From(id) => stream.count_before(id),
        };
        if self.is_approximate && count > 0 {
            let limit = self.limit.unwrap_or(STREAM_TRIM_BLOCKS_MAX * block_entries);
            count = if limit == 0 { count } else { count.min(limit) };
            let bytes = first.map_or(1, |first| first.bytes().max(1));
            let block = (STREAM_BLOCK_BYTES / bytes).clamp(1, block_entries);
            let in_last_block = (stream.removed() as usize % block + count) % block;
            count = if count == length { count } else { count.saturating_sub(in_last_block) };
        }
        if matches!(keeps, Keeps::From(_)) {
            edit.note_read();
        }
        if edit.has_read() {
            count = stream::trim_read(edit, count);
        } else {
            stream::trim(edit, count);
        }
        events.extend((count > 0).then_some("xtrim"));
        count
    }
}

/// `XDEL key id [id …]`
pub(crate) fn xdel(call: &mut Call<'_, '_, '_>) -> Done {
    let ids = parse_ids(call.args.from(2));
    let count = change(call, 1, |edit, _, events| {
        // Another region may have the stream. Redis checks the ids only if it exists.
        let ids = if Stream(edit.view()).exists() { ids? } else { ids.unwrap_or_default() };
        let count = stream::delete(edit, &ids);
        events.extend((count > 0).then_some("xdel"));
        Ok(count)
    })?;
    call.reply.count(count);
    Ok(())
}

/// `XSETID key last-id [ENTRIESADDED count] [MAXDELETEDID id]`
pub(crate) fn xsetid(call: &mut Call<'_, '_, '_>) -> Done {
    let (last, mut added, mut deleted_max) = (parse_id(&call.args[2])?, None, Id::MIN);
    let smaller =
        |than: &str| Err(CommandError::Composed(format!("The ID specified in XSETID is smaller than {than}")));
    let mut options = call.args.from(3).iter();
    while let Some(option) = options.next() {
        let value = options.next().ok_or(CommandError::Syntax)?;
        if is(option, "entriesadded") {
            let count = u64::try_from(integer(value)?);
            added = Some(count.map_err(|_| CommandError::Other("entries_added must be positive"))?);
        } else if is(option, "maxdeletedid") {
            deleted_max = parse_id(value)?;
            if last < deleted_max {
                return smaller("the provided max_deleted_entry_id");
            }
        } else {
            return Err(CommandError::Syntax);
        }
    }
    change(call, 1, |edit, _, events| {
        let stream = Some(Stream(edit.view())).filter(|stream| stream.exists()).ok_or(CommandError::NoSuchKey)?;
        let past = stream.past();
        if last < past.deleted_max {
            return smaller("current max_deleted_entry_id");
        }
        if stream.last().is_some_and(|entry| last < entry.id) {
            return smaller("the target stream top item");
        }
        let removed = added.map_or(Some(past.removed), |added| added.checked_sub(stream.length() as u64));
        let removed = removed.ok_or(CommandError::Other(FEWER_ADDED))?;
        let deleted_max = if deleted_max == Id::MIN { past.deleted_max } else { deleted_max };
        stream::set_past(edit, Past { last, deleted_max, removed });
        events.push("xsetid");
        Ok(())
    })?;
    call.reply.ok();
    Ok(())
}

/// `XLEN key`
pub(crate) fn xlen(call: &mut Call<'_, '_, '_>) -> Done {
    look(call, 1, |stream, reply| {
        reply.count(stream.length());
        Ok(())
    })
}

/// `XRANGE key start end [COUNT count]`
pub(crate) fn xrange(call: &mut Call<'_, '_, '_>) -> Done {
    range(call, false)
}

/// `XREVRANGE key end start [COUNT count]`
pub(crate) fn xrevrange(call: &mut Call<'_, '_, '_>) -> Done {
    range(call, true)
}

fn range(call: &mut Call<'_, '_, '_>, is_reversed: bool) -> Done {
    let (args, mut count) = (call.args, usize::MAX);
    let ids = if is_reversed { parse_range(&args[3], &args[2]) } else { parse_range(&args[2], &args[3]) }?;
    let mut options = args.from(4).iter();
    while let Some(option) = options.next() {
        let value = options.next().filter(|_| is(option, "count")).ok_or(CommandError::Syntax)?;
        count = integer(value)?.try_into().unwrap_or(0);
    }
    look_at_entries(call, 1, |stream, reply| {
        let least = Some(*ids.start());
        match count {
            0 if stream.exists() => {
                reply.null_array();
                None
            }
            _ if is_reversed => {
                least.filter(|_| write_all(reply, stream.reversed(ids).take(count), write_entry) < count)
            }
            _ => {
                write_all(reply, stream.range(ids).take(count), write_entry);
                least
            }
        }
    })
}

const EXHAUSTED: &str = "The stream has exhausted the last possible ID, unable to add more items";
const NOT_GREATER: &str = "The ID specified in XADD is equal or smaller than the target stream top item";
const TWO_TRIMS: &str = "syntax error, MAXLEN and MINID options at the same time are not compatible";
const LIMIT_WITHOUT_TRIM: &str = "syntax error, LIMIT cannot be used without specifying a trimming strategy";
const LIMIT_WITHOUT_TILDE: &str = "syntax error, LIMIT cannot be used without the special ~ option";
const FEWER_ADDED: &str = "The entries_added specified in XSETID is smaller than the target stream length";
