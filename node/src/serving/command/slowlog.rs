//! SLOWLOG: the commands that took long. [`crate::parts::slowlog`] documents what is recorded and how it is shortened.

use super::{Context, Done, Failure, words::entries_wanted};

/// How many entries SLOWLOG GET returns by default, as in Redis.
const ENTRIES: usize = 10;

/// `SLOWLOG GET [count]`
pub(super) fn get(call: Context<'_, '_, '_>) -> Done {
    if call.args.len() > 3 {
        return Err(Failure::too_many_arguments(call.args));
    }
    let count = entries_wanted(call.args.get(2), ENTRIES)?;
    let entries = call.server().slowlog.latest(count);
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
