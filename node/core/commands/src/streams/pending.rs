//! Entries that were delivered and not acknowledged: XACK and XPENDING.

use std::ops::RangeInclusive;

use node_protocol::resp::{Args, Reply};
use node_store::types::stream::{Group, Id, Stream};

use super::{
    LONG_NAMES, change, look, no_key_or_group, now_ms, parse_ids, parse_range, pending_max, write_all, write_number,
};
use crate::{Call, CommandError, Done, integer, members::is};

/// `XACK key group id [id …]`
pub(crate) fn xack(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    if args.len() - 3 > pending_max(args[2].len()) {
        return Err(LONG_NAMES);
    }
    let count = change(call, 1, |edit, _, _| {
        let (group, ids) = (Group(&args[2]), parse_ids(args.from(3)));
        // Another region may have the group. Redis checks the ids only if it exists.
        let ids = if group.exists(Stream(edit.view())) { ids? } else { ids.unwrap_or_default() };
        Ok(ids.into_iter().filter(|id| group.acknowledge(edit, *id)).count())
    })?;
    call.reply.count(count);
    Ok(())
}

/// The pending entries that a client asks for.
struct Wanted<'a> {
    idle_ms_min: u64,
    ids: RangeInclusive<Id>,
    count: usize,
    consumer: Option<&'a [u8]>,
}

/// `XPENDING key group [[IDLE milliseconds] start end count [consumer]]`
pub(crate) fn xpending(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, now_ms) = (call.args, now_ms(call));
    let (group, wanted) = (Group(&args[2]), (args.len() > 3).then(|| Wanted::parse(args.from(3))).transpose()?);
    look(call, 1, |stream, reply| {
        match wanted {
            _ if !group.exists(stream) => no_key_or_group(reply, &args[1], group, ""),
            None => write_summary(reply, stream, group),
            Some(Wanted { idle_ms_min, ids, count, consumer }) => {
                let own = consumer.map(|name| group.pending_of(stream, name, ids.clone()));
                let all = consumer.is_none().then(|| group.pending_in(stream, ids));
                let found = own.into_iter().flatten().chain(all.into_iter().flatten());
                let found = found.filter(|pending| pending.idle_ms(now_ms) >= idle_ms_min);
                write_all(reply, found.take(count), |reply, pending| {
                    reply.array(4);
                    pending.id.write(reply);
                    reply.bulk(pending.consumer);
                    write_number(reply, pending.idle_ms(now_ms));
                    write_number(reply, pending.deliveries);
                });
            }
        }
        Ok(())
    })
}

impl<'a> Wanted<'a> {
    fn parse(mut args: Args<'a>) -> Result<Self, CommandError> {
        let mut idle_ms_min = 0;
        if !(3..=6).contains(&args.len()) {
            return Err(CommandError::Syntax);
        }
        if is(&args[0], "idle") {
            (idle_ms_min, args) = (integer(&args[1])?.try_into().unwrap_or(0), args.from(2));
        }
        let count = integer(args.get(2).ok_or(CommandError::Syntax)?)?.try_into().unwrap_or(0);
        Ok(Self { idle_ms_min, ids: parse_range(&args[0], &args[1])?, count, consumer: args.get(3) })
    }
}

fn write_summary(reply: &mut Reply<'_>, stream: Stream<'_>, group: Group<'_>) {
    let first = group.pending_in(stream, Id::MIN..=Id::MAX).next();
    reply.array(4);
    reply.count(group.pending_count(stream));
    let Some((first, last)) = first.zip(group.last_pending(stream)) else {
        reply.null();
        reply.null();
        return reply.null_array();
    };
    first.id.write(reply);
    last.write(reply);
    write_all(reply, group.pending_counts(stream).into_iter(), |reply, (consumer, count)| {
        reply.array(2);
        reply.bulk(consumer);
        reply.bulk_integer(count as i64);
    });
}
