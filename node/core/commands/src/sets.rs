//! Sets: SADD, SMEMBERS and the other commands on sets.
//!
//! A small set of integers is listed in their order, as in Redis.

use std::collections::BTreeSet;

use node_protocol::{
    number,
    resp::{Args, ArgsBuf, Reply},
};
use node_store::{
    Class, Edit, Shape,
    Shape::Set,
    View, hash_of,
    keyspace::{Keyspace, WrongType},
};
use smallvec::SmallVec;

use super::{
    Call, CommandError, Done,
    members::{self, Random, at_least, change, change_counting, is, read},
};

/// The most integers that Redis keeps in order.
const ORDERED_INTEGERS_MAX: usize = 512;

/// How many names are looked up in other collections at once.
const COMMON_STEP_MAX: usize = 1_024;

/// `SADD key member [member …]`
pub(super) fn sadd(call: &mut Call<'_, '_, '_>) -> Done {
    let names = call.args.from(2);
    change_counting(call, Set, "sadd", |set| names.iter().filter(|name| set.ensure(name, &[])).count())
}

/// `SREM key member [member …]`
pub(super) fn srem(call: &mut Call<'_, '_, '_>) -> Done {
    members::remove(call, Set)
}

/// `SMOVE source destination member`
pub(super) fn smove(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, keyspace) = (call.args, &mut *call.keyspace);
    keyspace.hold(args.from(1).until(2).iter());
    let look = |set: View<'_>| (set.is_empty(), set.value(&args[3]).is_some());
    let (is_empty, is_member) = keyspace.with(&args[1], |mut key| key.peek_collection(Set).map(look))?;
    if !is_empty {
        keyspace.with(&args[2], |mut key| key.peek_collection(Set).map(drop))?;
    }
    if is_member && args[1] != args[2] {
        // The addition comes first, since it may fail. Its events come last, as in Redis.
        let add = |set: &mut Edit<'_>| (set.view().is_empty(), set.ensure(&args[3], &[]));
        let (is_new, is_added) =
            keyspace.with(&args[2], |mut key| key.unannounced(|key| key.edit_collection(Set, add)))?;
        keyspace.note_read(&args[1]);
        keyspace.with(&args[1], |mut key| key.change_collection(Set, "srem", |set| set.remove(&args[3]).into()))?;
        let events = [is_new.then_some((Class::New, "new")), is_added.then_some((Class::Set, "sadd"))];
        keyspace.with(&args[2], |key| events.into_iter().flatten().for_each(|(class, name)| key.notify(class, name)));
    }
    call.reply.integer(is_member.into());
    Ok(())
}

/// `SPOP key [count]`
pub(super) fn spop(call: &mut Call<'_, '_, '_>) -> Done {
    if call.args.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let (count, mut random) = (call.args.get(2).map(members::count).transpose()?, Random(call.random));
    let popped = change(call, Set, "spop", |set, reply| {
        let taken = count.unwrap_or(1).min(set.view().len());
        match count {
            Some(_) => reply.set(taken),
            None if taken == 0 => reply.null(),
            None => {}
        }
        set.note_read();
        for _ in 0..taken {
            set.pop(random.below(set.view().len()), |name, _| reply.bulk(name));
        }
        taken
    });
    popped.map(drop)
}

/// `SCARD key`
pub(super) fn scard(call: &mut Call<'_, '_, '_>) -> Done {
    members::length(call, Set)
}

/// `SISMEMBER key member`
pub(super) fn sismember(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    read(call, Set, |set, reply| reply.integer(set.value(&args[2]).is_some().into()))
}

/// `SMISMEMBER key member [member …]`
pub(super) fn smismember(call: &mut Call<'_, '_, '_>) -> Done {
    let names = call.args.from(2);
    read(call, Set, |set, reply| {
        reply.array(names.len());
        names.iter().for_each(|name| reply.integer(set.value(name).is_some().into()));
    })
}

/// `SMEMBERS key`
pub(super) fn smembers(call: &mut Call<'_, '_, '_>) -> Done {
    read(call, Set, |set, reply| write_set(reply, set.len(), || set.iter().map(|(name, _)| name)))
}

fn write_set<'n, I: Iterator<Item = &'n [u8]>>(reply: &mut Reply<'_>, length: usize, names: impl Fn() -> I) {
    reply.set(length);
    let integers = || names().map(number::parse_i64).collect::<Option<BTreeSet<_>>>();
    match (length <= ORDERED_INTEGERS_MAX).then(integers).flatten() {
        Some(integers) => integers.into_iter().for_each(|integer| reply.bulk_integer(integer)),
        None => names().for_each(|name| reply.bulk(name)),
    }
}

/// `SRANDMEMBER key [count]`
pub(super) fn srandmember(call: &mut Call<'_, '_, '_>) -> Done {
    if call.args.len() > 3 {
        return Err(CommandError::Syntax);
    }
    members::random(call, Set, None)
}

/// `SSCAN key cursor [MATCH pattern] [COUNT count]`
pub(super) fn sscan(call: &mut Call<'_, '_, '_>) -> Done {
    members::scan(call, Set)
}

/// How the elements of several sets are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    /// Those of the first set that no other has.
    Difference,
}

/// `SUNION key [key …]`
pub(super) fn sunion(call: &mut Call<'_, '_, '_>) -> Done {
    reply_combined(call, Operation::Union)
}

/// `SINTER key [key …]`
pub(super) fn sinter(call: &mut Call<'_, '_, '_>) -> Done {
    reply_combined(call, Operation::Intersection)
}

/// `SDIFF key [key …]`
pub(super) fn sdiff(call: &mut Call<'_, '_, '_>) -> Done {
    reply_combined(call, Operation::Difference)
}

/// `SUNIONSTORE destination key [key …]`
pub(super) fn sunionstore(call: &mut Call<'_, '_, '_>) -> Done {
    store_combined(call, Operation::Union, "sunionstore")
}

/// `SINTERSTORE destination key [key …]`
pub(super) fn sinterstore(call: &mut Call<'_, '_, '_>) -> Done {
    store_combined(call, Operation::Intersection, "sinterstore")
}

/// `SDIFFSTORE destination key [key …]`
pub(super) fn sdiffstore(call: &mut Call<'_, '_, '_>) -> Done {
    store_combined(call, Operation::Difference, "sdiffstore")
}

/// `SINTERCARD numkeys key [key …] [LIMIT limit]`
pub(super) fn sintercard(call: &mut Call<'_, '_, '_>) -> Done {
    let count = at_least(1, &call.args[1], "numkeys should be greater than 0")?;
    if count > call.args.len() - 2 {
        return Err(CommandError::Other("Number of keys can't be greater than number of args"));
    }
    let limit = parse_limit(call.args.from(2 + count))?;
    let keys = call.args.from(2).until(count);
    call.keyspace.hold(keys.iter());
    let source =
        |key| Ok((call.keyspace.with(key, |mut key| key.read_collection(Set).map(|set| set.len()))?, Set, key));
    let sources = keys.iter().map(source).collect::<Result<_, WrongType>>()?;
    count_common(call, sources, limit)
}

/// Replies with the number of names that all these collections have, up to a limit. Each is held, and has this length.
pub(super) fn count_common(call: &mut Call<'_, '_, '_>, mut sources: Vec<(usize, Shape, &[u8])>, limit: usize) -> Done {
    sources.sort_unstable_by_key(|(length, _, key)| (*length, *key));
    sources.dedup();
    let (mut count, mut rank, mut names) = (0, 0, ArgsBuf::default());
    while count < limit && rank < sources[0].0 {
        // As many as it has looked at so far: so it looks at no more than twice as many as are needed.
        let (step, mut common) = ((limit - count).max(rank).min(COMMON_STEP_MAX), Vec::new());
        for (index, (_, shape, key)) in sources.iter().enumerate() {
            let look = |view: View<'_>| {
                if index == 0 {
                    names = view.ascending(rank).take(step).map(|(name, _)| name).collect();
                    common.extend(0..names.as_args().len());
                } else {
                    common.retain(|at| view.value(&names.as_args()[*at]).is_some());
                }
            };
            call.keyspace.with(key, |mut key| key.peek_collection(*shape).map(look))?;
        }
        (count, rank) = (count + common.len(), rank + step);
    }
    call.reply.count(count.min(limit));
    Ok(())
}

/// Parses `[LIMIT limit]`, where zero means none.
pub(super) fn parse_limit(options: Args<'_>) -> Result<usize, CommandError> {
    let (mut options, mut limit) = (options.iter(), 0);
    while let Some(option) = options.next() {
        let text = options.next().filter(|_| is(option, "limit")).ok_or(CommandError::Syntax)?;
        limit = at_least(0, text, "LIMIT can't be negative")?;
    }
    Ok(if limit == 0 { usize::MAX } else { limit })
}

fn reply_combined(call: &mut Call<'_, '_, '_>, operation: Operation) -> Done {
    let names = combine(call.keyspace, call.args.from(1), operation)?;
    write_set(call.reply, names.len(), || names.iter().map(|(_, name)| &name[..]));
    Ok(())
}

fn store_combined(call: &mut Call<'_, '_, '_>, operation: Operation, event: &'static str) -> Done {
    call.keyspace.hold(call.args.from(1).iter());
    let names = combine(call.keyspace, call.args.from(2), operation)?;
    call.keyspace.with(&call.args[1], |mut key| {
        key.store_collection(Set, event, |set| names.iter().for_each(|(_, name)| _ = set.put(&name[..], &[])))
    })?;
    call.reply.count(names.len());
    Ok(())
}

/// A name. In a union it has its hash, which is quicker to compare.
type Hashed = (u64, SmallVec<u8, 16>);

/// Holds these keys, and returns the combination of their sets.
fn combine(keyspace: &mut Keyspace<'_>, keys: Args<'_>, operation: Operation) -> Result<Vec<Hashed>, CommandError> {
    keyspace.hold(keys.iter());
    let length = |key| Ok((keyspace.with(key, |mut key| key.read_collection(Set).map(|set| set.len()))?, key));
    let mut sets = keys.iter().map(length).collect::<Result<Vec<_>, CommandError>>()?;
    if operation != Operation::Difference {
        sets.sort_unstable();
        sets.dedup();
    }
    let last = sets.len() - 1;
    let mut names = Vec::new();
    for (index, (_, key)) in sets.into_iter().enumerate() {
        let add = |set: View<'_>| match operation {
            Operation::Intersection | Operation::Difference if index > 0 => {
                names.retain(|(_, name): &Hashed| set.value(name).is_some() == (operation == Operation::Intersection));
            }
            Operation::Union => names.extend(set.iter().map(|(name, _)| (hash_of(name), SmallVec::from(name)))),
            _ => names.extend(set.iter().map(|(name, _)| (0, SmallVec::from(name)))),
        };
        keyspace.with(key, |mut key| key.peek_collection(Set).map(add))?;
        if operation == Operation::Union && (index.is_power_of_two() || index == last) {
            names.sort_unstable();
            names.dedup();
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    #[test]
    fn sets_are_combined_and_a_result_replaces_any_key() {
        Server::new().gives(&[
            ("SADD a 10 2 x 2", "3"),
            ("SADD b 2 10 30", "3"),
            ("SMEMBERS b", "['2', '10', '30']"),
            ("SINTER a b", "['2', '10']"),
            ("SDIFF a b none", "['x']"),
            ("SET to text EX 100", "OK"),
            ("SUNIONSTORE to a b", "4"),
            ("TTL to", "-1"),
            ("SINTERSTORE to to none", "0"),
            ("EXISTS to", "0"),
            ("SMOVE a b x", "1"),
            ("SINTERCARD 2 a b LIMIT 1", "1"),
            ("SINTERCARD 3 a b a LIMIT 5", "2"),
            ("RENAME b c", "OK"),
            ("SCARD c", "4"),
        ]);
    }
}
