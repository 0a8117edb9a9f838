//! The ends of lists: pushes, pops, and moves from one list to another. See [`blocking`](crate::blocking) for
//! the commands that wait.

use node_protocol::{
    command_table::CommandId,
    resp::{Args, Reply},
};
use node_store::{
    Class, Edit, Name,
    Shape::List,
    types::{list, list::End},
};

use crate::{
    Call, CommandError, Done,
    blocking::Awaited,
    members,
    members::{MultiPop, change, change_counting, first_with_members, is, name_of},
};

/// `LPUSH key element [element …]`
pub(crate) fn lpush(call: &mut Call<'_, '_, '_>) -> Done {
    push(call, End::Left, true)
}

/// `RPUSH key element [element …]`
pub(crate) fn rpush(call: &mut Call<'_, '_, '_>) -> Done {
    push(call, End::Right, true)
}

/// `LPUSHX key element [element …]`
pub(crate) fn lpushx(call: &mut Call<'_, '_, '_>) -> Done {
    push(call, End::Left, false)
}

/// `RPUSHX key element [element …]`
pub(crate) fn rpushx(call: &mut Call<'_, '_, '_>) -> Done {
    push(call, End::Right, false)
}

fn push(call: &mut Call<'_, '_, '_>, end: End, may_create: bool) -> Done {
    let elements = call.args.from(2);
    change_counting(call, List, push_event(end), |list| {
        if may_create || !list.view().is_empty() {
            list::push(list, end, elements.iter());
        }
        list.view().len()
    })
}

/// `LPOP key [count]`
pub(crate) fn lpop(call: &mut Call<'_, '_, '_>) -> Done {
    pop(call, End::Left, "lpop")
}

/// `RPOP key [count]`
pub(crate) fn rpop(call: &mut Call<'_, '_, '_>) -> Done {
    pop(call, End::Right, "rpop")
}

fn pop(call: &mut Call<'_, '_, '_>, end: End, command: &'static str) -> Done {
    if call.args.len() > 3 {
        return Err(CommandError::WrongArity(command));
    }
    let count = call.args.get(2).map(members::count).transpose()?;
    let take = |list: &mut Edit<'_>, reply: &mut Reply<'_>| match (count, list.view().is_empty()) {
        (None, true) => (reply.null(), 0).1,
        (Some(_), true) => (reply.null_array(), 0).1,
        (_, false) => take(list, end, count, reply),
    };
    change(call, List, pop_event(end), take).map(drop)
}

const fn push_event(end: End) -> &'static str {
    if matches!(end, End::Left) { "lpush" } else { "rpush" }
}

const fn pop_event(end: End) -> &'static str {
    if matches!(end, End::Left) { "lpop" } else { "rpop" }
}

/// Pops one element, or with a count an array of them. Returns their number.
#[inline]
fn take(list: &mut Edit<'_>, end: End, count: Option<usize>, reply: &mut Reply<'_>) -> usize {
    let taken = count.map(|count| count.min(list.view().len())).inspect(|taken| reply.array(*taken)).unwrap_or(1);
    (0..taken).for_each(|_| _ = list::pop(list, end, |element| reply.bulk(element)));
    taken
}

/// `BLPOP key [key …] timeout`
pub(crate) fn blpop(call: &mut Call<'_, '_, '_>) -> Done {
    pop_first(call, Awaited::parse(CommandId::Blpop, call.args)?.keys, End::Left, None)
}

/// `BRPOP key [key …] timeout`
pub(crate) fn brpop(call: &mut Call<'_, '_, '_>) -> Done {
    pop_first(call, Awaited::parse(CommandId::Brpop, call.args)?.keys, End::Right, None)
}

/// `LMPOP numkeys key [key …] LEFT|RIGHT [COUNT count]`
pub(crate) fn lmpop(call: &mut Call<'_, '_, '_>) -> Done {
    multi_pop(call, call.args.from(1))
}

/// `BLMPOP timeout numkeys key [key …] LEFT|RIGHT [COUNT count]`
pub(crate) fn blmpop(call: &mut Call<'_, '_, '_>) -> Done {
    Awaited::parse(CommandId::Blmpop, call.args)?;
    multi_pop(call, call.args.from(2))
}

fn multi_pop(call: &mut Call<'_, '_, '_>, args: Args<'_>) -> Done {
    let MultiPop { keys, end, count } = MultiPop::parse(args, ["left", "right"])?;
    pop_first(call, keys, parse_end(end)?, Some(count))
}

/// Pops from the first list that has elements, and replies with its name and what was taken.
fn pop_first(call: &mut Call<'_, '_, '_>, keys: Args<'_>, end: End, count: Option<usize>) -> Done {
    let Some(first) = first_with_members(call, keys, List)? else {
        call.reply.null_array();
        return Ok(());
    };
    let take = |list: &mut Edit<'_>| {
        call.reply.array(2);
        call.reply.bulk(name_of(first));
        take(list, end, count, call.reply)
    };
    call.keyspace.with(first, |mut key| key.change_collection(List, pop_event(end), take))?;
    Ok(())
}

/// `LMOVE source destination LEFT|RIGHT LEFT|RIGHT`
pub(crate) fn lmove(call: &mut Call<'_, '_, '_>) -> Done {
    move_one(call, parse_end(&call.args[3])?, parse_end(&call.args[4])?)
}

/// `BLMOVE source destination LEFT|RIGHT LEFT|RIGHT timeout`
pub(crate) fn blmove(call: &mut Call<'_, '_, '_>) -> Done {
    let (from, to) = (parse_end(&call.args[3])?, parse_end(&call.args[4])?);
    Awaited::parse(CommandId::Blmove, call.args)?;
    move_one(call, from, to)
}

/// `RPOPLPUSH source destination`
pub(crate) fn rpoplpush(call: &mut Call<'_, '_, '_>) -> Done {
    move_one(call, End::Right, End::Left)
}

/// `BRPOPLPUSH source destination timeout`
pub(crate) fn brpoplpush(call: &mut Call<'_, '_, '_>) -> Done {
    Awaited::parse(CommandId::Brpoplpush, call.args)?;
    rpoplpush(call)
}

fn move_one(call: &mut Call<'_, '_, '_>, from: End, to: End) -> Done {
    let (args, keyspace) = (call.args, &mut *call.keyspace);
    keyspace.hold(args.from(1).until(2).iter());
    let copy = |(name, element): (Name<'_>, &[u8])| (name.to_vec(), element.to_vec());
    let taken = keyspace.with(&args[1], |mut key| key.peek_collection(List).map(|list| from.of(&list).map(copy)))?;
    if let Some((position, element)) = &taken {
        // The push comes first: it may fail, and a list that is rotated must keep its expiry.
        keyspace.with(&args[2], |mut key| {
            key.edit_collection(List, |list| list::push(list, to, [&element[..]]))
                .map(|()| key.notify(Class::List, push_event(to)))
        })?;
        keyspace.with(&args[1], |mut key| {
            key.change_collection(List, pop_event(from), |list| list.remove(position).into())
        })?;
    }
    call.reply.bulk_or_null(taken.as_ref().map(|(_, element)| &element[..]));
    Ok(())
}

fn parse_end(word: &[u8]) -> Result<End, CommandError> {
    let ends = [("left", End::Left), ("right", End::Right)];
    ends.into_iter().find_map(|(name, end)| is(word, name).then_some(end)).ok_or(CommandError::Syntax)
}
