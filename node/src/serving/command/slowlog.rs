//! SLOWLOG: the commands that took long. [`crate::parts::slowlog`] documents what is recorded and how it is shortened.

use node_protocol::resp::Args;

use super::{Context, Done, Failure, words::entries_wanted};

/// How many entries SLOWLOG GET returns by default, as in Redis.
const ENTRIES: usize = 10;

/// `SLOWLOG GET [count]`
pub(super) fn get(call: Context<'_, '_, '_>) -> Done {
    let entries = call.server().slowlog.latest(slow_entries_wanted(call.args)?);
    let reply = call.reply;
    reply.array(entries.len());
    for entry in entries {
        reply.array(6);
        reply.integer(entry.id.cast_signed());
        reply.integer(entry.unix_seconds.cast_signed());
        reply.integer(entry.took.as_micros() as i64);
        reply.array(entry.arguments.len());
        entry.arguments.iter().for_each(|argument| reply.bulk(argument));
        reply.text(&entry.address);
        reply.text(&entry.name);
    }
    Ok(())
}

/// Returns how many entries SLOWLOG GET asks for.
pub(crate) fn slow_entries_wanted(args: Args<'_>) -> Result<usize, Failure> {
    if args.len() > 3 { Err(Failure::too_many_arguments(args)) } else { entries_wanted(args.get(2), ENTRIES) }
}

/// `SLOWLOG LEN`
pub(super) fn len(call: Context<'_, '_, '_>) -> Done {
    call.reply.count(call.worker.server.slowlog.len());
    Ok(())
}

/// `SLOWLOG RESET`
pub(super) fn reset(call: Context<'_, '_, '_>) -> Done {
    call.server().slowlog.reset();
    call.reply.ok();
    Ok(())
}
