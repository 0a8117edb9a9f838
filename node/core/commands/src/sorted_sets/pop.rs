//! Takes the members with the lowest or highest scores. See [`blocking`](crate::blocking) for the commands
//! that wait.

use node_protocol::{
    command_table::CommandId,
    resp::{Args, Protocol, Reply},
};
use node_store::{Edit, Shape::SortedSet, types::score::Score};

use crate::{
    Call, CommandError, Done,
    blocking::Awaited,
    members,
    members::{MultiPop, begin_members, change, first_with_members, is, name_of},
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Min,
    Max,
}

impl End {
    const fn event(self) -> &'static str {
        if matches!(self, Self::Min) { "zpopmin" } else { "zpopmax" }
    }
}

/// `ZPOPMIN key [count]`
pub(crate) fn zpopmin(call: &mut Call<'_, '_, '_>) -> Done {
    pop(call, End::Min)
}

/// `ZPOPMAX key [count]`
pub(crate) fn zpopmax(call: &mut Call<'_, '_, '_>) -> Done {
    pop(call, End::Max)
}

fn pop(call: &mut Call<'_, '_, '_>, end: End) -> Done {
    if call.args.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let count = call.args.get(2).map(members::count).transpose()?;
    let popped = change(call, SortedSet, end.event(), |set, reply| {
        let taken = count.unwrap_or(1).min(set.view().len());
        if count.is_some() {
            begin_members(reply, taken, true)
        } else {
            reply.array(2 * taken)
        }
        let is_nested = count.is_some() && reply.protocol() == Protocol::Resp3;
        (0..taken).for_each(|_| take(set, end, is_nested, reply));
        taken
    });
    popped.map(drop)
}

/// Removes the member at an end, and writes it and its score, with or without an array around them.
fn take(set: &mut Edit<'_>, end: End, is_nested: bool, reply: &mut Reply<'_>) {
    set.note_read();
    set.pop(if end == End::Min { 0 } else { set.view().len() - 1 }, |name, value| {
        if is_nested {
            reply.array(2);
        }
        reply.bulk(name);
        reply.double(Score::read(value));
    });
}

/// `BZPOPMIN key [key …] timeout`
pub(crate) fn bzpopmin(call: &mut Call<'_, '_, '_>) -> Done {
    pop_first(call, Awaited::parse(CommandId::Bzpopmin, call.args)?.keys, End::Min, None)
}

/// `BZPOPMAX key [key …] timeout`
pub(crate) fn bzpopmax(call: &mut Call<'_, '_, '_>) -> Done {
    pop_first(call, Awaited::parse(CommandId::Bzpopmax, call.args)?.keys, End::Max, None)
}

/// `ZMPOP numkeys key [key …] MIN|MAX [COUNT count]`
pub(crate) fn zmpop(call: &mut Call<'_, '_, '_>) -> Done {
    multi_pop(call, call.args.from(1))
}

/// `BZMPOP timeout numkeys key [key …] MIN|MAX [COUNT count]`
pub(crate) fn bzmpop(call: &mut Call<'_, '_, '_>) -> Done {
    Awaited::parse(CommandId::Bzmpop, call.args)?;
    multi_pop(call, call.args.from(2))
}

fn multi_pop(call: &mut Call<'_, '_, '_>, args: Args<'_>) -> Done {
    let MultiPop { keys, end, count } = MultiPop::parse(args, ["min", "max"])?;
    pop_first(call, keys, if is(end, "min") { End::Min } else { End::Max }, Some(count))
}

/// Pops from the first sorted set that has members, and replies with its name and what was taken.
fn pop_first(call: &mut Call<'_, '_, '_>, keys: Args<'_>, end: End, count: Option<usize>) -> Done {
    let Some(first) = first_with_members(call, keys, SortedSet)? else {
        call.reply.null_array();
        return Ok(());
    };
    let take_all = |set: &mut Edit<'_>| {
        let taken = count.unwrap_or(1).min(set.view().len());
        call.reply.array(if count.is_some() { 2 } else { 3 });
        call.reply.bulk(name_of(first));
        if count.is_some() {
            call.reply.array(taken);
        }
        (0..taken).for_each(|_| take(set, end, count.is_some(), call.reply));
        taken
    };
    call.keyspace.with(first, |mut key| key.change_collection(SortedSet, end.event(), take_all))?;
    Ok(())
}
