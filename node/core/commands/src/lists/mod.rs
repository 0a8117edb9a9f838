//! Lists. [`ends`] has the commands that push and pop, and this file those that find elements by index or by value.

pub(super) mod ends;

use node_store::{Class, Edit, Pair, Shape::List, View, types::list};

use super::{
    Call, CommandError, Done, integer,
    members::{self, at_least, change, change_counting, is, ranks, read},
};

/// `LLEN key`
pub(super) fn llen(call: &mut Call<'_, '_, '_>) -> Done {
    members::length(call, List)
}

/// `LRANGE key start stop`
pub(super) fn lrange(call: &mut Call<'_, '_, '_>) -> Done {
    let (start, stop) = (integer(&call.args[2])?, integer(&call.args[3])?);
    read(call, List, |list, reply| {
        let ranks = ranks(start, stop, list.len());
        reply.array(ranks.len());
        list.ascending(ranks.start).take(ranks.len()).for_each(|(_, element)| reply.bulk(element));
    })
}

/// `LINDEX key index`
pub(super) fn lindex(call: &mut Call<'_, '_, '_>) -> Done {
    let (index, mut done) = (integer(&call.args[2]), Ok(()));
    read(call, List, |list, reply| match index {
        Err(error) if !list.is_empty() => done = Err(error),
        index => {
            reply.bulk_or_null(index.ok().and_then(|index| list.at(rank(&list, index)?)).map(|(_, element)| element))
        }
    })?;
    done
}

/// Returns the rank of an index. A negative one counts from the end.
fn rank(list: &View<'_>, index: i64) -> Option<usize> {
    usize::try_from(if index < 0 { index + list.len() as i64 } else { index }).ok()
}

/// `LSET key index element`
pub(super) fn lset(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    let set = |list: &mut Edit<'_>| {
        if list.view().is_empty() {
            return Err(CommandError::NoSuchKey);
        }
        let position = rank(&list.view(), integer(&args[2])?).and_then(|rank| list::position(&list.view(), rank));
        list.put(&position.ok_or(CommandError::Other("index out of range"))?, &args[3]);
        Ok(())
    };
    call.keyspace
        .with(&args[1], |mut key| key.edit_collection(List, set)?.map(|()| key.notify(Class::List, "lset")))?;
    call.reply.ok();
    Ok(())
}

/// `LINSERT key BEFORE|AFTER pivot element`
pub(super) fn linsert(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    let offset = ["before", "after"].iter().position(|word| is(&args[2], word)).ok_or(CommandError::Syntax)?;
    let mut is_empty = false;
    let length = change(call, List, "linsert", |list, _| {
        let Some(pivot) = list.view().iter().position(|(_, element)| *element == args[3]) else {
            is_empty = list.view().is_empty();
            return 0;
        };
        list::insert(list, pivot + offset, &args[4]);
        list.view().len()
    })?;
    call.reply.integer(if length == 0 && !is_empty { -1 } else { length as i64 });
    Ok(())
}

/// `LREM key count element`
pub(super) fn lrem(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, count) = (call.args, integer(&call.args[2])?);
    let most = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
    change_counting(call, List, "lrem", |list| {
        let view = list.view();
        let found = from_end(&view, count < 0).enumerate().filter(|(_, (_, element))| **element == args[3]).take(most);
        let indexes = found.map(|(step, _)| if count < 0 { view.len() - 1 - step } else { step });
        let positions: Vec<_> = indexes.filter_map(|index| list::position(&view, index)).collect();
        positions.iter().filter(|position| list.remove(position)).count()
    })
}

/// Returns all elements, from the left or from the right.
fn from_end<'a>(list: &View<'a>, is_right: bool) -> impl Iterator<Item = Pair<'a>> + use<'a> {
    let split = if is_right { list.len() } else { 0 };
    list.descending(split).chain(list.ascending(split))
}

/// `LTRIM key start stop`
pub(super) fn ltrim(call: &mut Call<'_, '_, '_>) -> Done {
    let (start, stop) = (integer(&call.args[2])?, integer(&call.args[3])?);
    let trimmed = change(call, List, "ltrim", |list, _| {
        let length = list.view().len();
        let kept = ranks(start, stop, length);
        list.remove_ranks([kept.end..length, 0..kept.start]);
        // As in Redis, there is an event even if all elements stay.
        length
    });
    trimmed.map(|_| call.reply.ok())
}

/// `LPOS key element [RANK rank] [COUNT count] [MAXLEN length]`
pub(super) fn lpos(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, mut rank, mut count, mut looks) = (call.args, 1, None, 0);
    let mut options = args.from(3).iter();
    while let Some(option) = options.next() {
        let text = options.next().ok_or(CommandError::Syntax)?;
        match &*option.to_ascii_lowercase() {
            b"rank" => rank = parse_rank(text)?,
            b"count" => count = Some(at_least(0, text, "COUNT can't be negative")?),
            b"maxlen" => looks = at_least(0, text, "MAXLEN can't be negative")?,
            _ => return Err(CommandError::Syntax),
        }
    }
    let limit = |number: usize| if number == 0 { usize::MAX } else { number };
    read(call, List, |list, reply| {
        let examined = from_end(&list, rank < 0).take(limit(looks)).enumerate();
        let found = examined.filter(|(_, (_, element))| **element == args[2]).skip(rank.unsigned_abs() as usize - 1);
        let mut indexes = found.map(|(step, _)| if rank < 0 { list.len() - 1 - step } else { step });
        let Some(count) = count else {
            return match indexes.next() {
                Some(index) => reply.count(index),
                None => reply.null(),
            };
        };
        let indexes: Vec<_> = indexes.take(limit(count)).collect();
        reply.array(indexes.len());
        indexes.into_iter().for_each(|index| reply.count(index));
    })
}

fn parse_rank(text: &[u8]) -> Result<i64, CommandError> {
    match integer(text)? {
        0 => Err(CommandError::Other(
            "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start \
             from the end of the list",
        )),
        i64::MIN => Err(CommandError::Other(
            "value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        )),
        rank => Ok(rank),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use crate::testing::Server;

    #[test]
    fn elements_are_found_by_index_and_by_value() {
        Server::new().gives(&[
            ("RPUSH l a b a c", "4"),
            ("LPUSH l y x", "6"),
            ("LPOS l a RANK -1", "4"),
            ("LREM l -1 a", "1"),
            ("LSET l -1 z", "OK"),
            ("LTRIM l 1 -1", "OK"),
            ("LRANGE l 0 -1", "['y', 'a', 'b', 'z']"),
            ("LMOVE l l LEFT RIGHT", "'y'"),
            ("BRPOP none l 0", "['l', 'y']"),
            ("LMPOP 2 none l LEFT COUNT 9", "['l', ['a', 'b', 'z']]"),
            ("BLPOP l 0.1", "nil"),
        ]);
    }

    proptest! {
        #[test]
        fn inserted_elements_keep_their_places(steps in proptest::collection::vec((0..5_u8, any::<usize>()), 1..200)) {
            let (mut server, mut expected) = (Server::new(), Vec::new());
            for (new, (what, place)) in steps.into_iter().enumerate() {
                match (what, place.checked_rem(expected.len())) {
                    (0, _) => (server.send(&format!("LPUSH l {new}")), expected.insert(0, new)),
                    (1, _) | (_, None) => (server.send(&format!("RPUSH l {new}")), expected.push(new)),
                    (2, _) => (server.send("LPOP l"), drop(expected.drain(..1))),
                    (_, Some(at)) => {
                        (server.send(&format!("LINSERT l BEFORE {} {new}", expected[at])), expected.insert(at, new))
                    }
                };
            }
            prop_assert_eq!(server.send("LRANGE l 0 -1").replace('\'', ""), format!("{expected:?}"));
        }
    }
}
