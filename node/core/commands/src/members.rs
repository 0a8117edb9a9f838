//! What the commands of hashes, sets, sorted sets and lists have in common.

use std::{collections::BTreeSet, ops::Range};

use node_protocol::{
    database::Database,
    glob,
    glob::Case,
    number,
    resp::{Args, Protocol, Repeats, Reply},
};
use node_store::{Edit, Pair, Shape, View, types::score::Score};

use super::{Call, CommandError, Done, integer};
use crate::limits::RANDOM_MEMBERS_MAX;

/// Replies from the collection of the first key.
#[inline]
pub(super) fn read(call: &mut Call<'_, '_, '_>, shape: Shape, answer: impl FnOnce(View<'_>, &mut Reply<'_>)) -> Done {
    let reply = &mut *call.reply;
    Ok(call.keyspace.with(&call.args[1], |mut key| key.read_collection(shape).map(|view| answer(view, reply)))?)
}

/// Changes the collection of the first key. `change` returns how many members it has concerned. Unless that is zero,
/// the event is reported, and `del` if no member is left.
#[inline]
pub(super) fn change(
    call: &mut Call<'_, '_, '_>,
    shape: Shape,
    event: &'static str,
    change: impl FnOnce(&mut Edit<'_>, &mut Reply<'_>) -> usize,
) -> Result<usize, CommandError> {
    let reply = &mut *call.reply;
    Ok(call.keyspace.with(&call.args[1], |mut key| key.change_collection(shape, event, |edit| change(edit, reply)))?)
}

/// As [`change`], and replies with that number.
#[inline]
pub(super) fn change_counting(
    call: &mut Call<'_, '_, '_>,
    shape: Shape,
    event: &'static str,
    count: impl FnOnce(&mut Edit<'_>) -> usize,
) -> Done {
    change(call, shape, event, |edit, _| count(edit)).map(|count| call.reply.count(count))
}

/// Replies with the number of members: HLEN, SCARD, ZCARD, LLEN.
pub(super) fn length(call: &mut Call<'_, '_, '_>, shape: Shape) -> Done {
    read(call, shape, |view, reply| reply.count(view.len()))
}

/// Removes the members that follow the key, and replies how many were there: HDEL, SREM, ZREM.
pub(super) fn remove(call: &mut Call<'_, '_, '_>, shape: Shape) -> Done {
    let names = call.args.from(2);
    let event = match shape {
        Shape::Set => "srem",
        Shape::SortedSet => "zrem",
        _ => "hdel",
    };
    change_counting(call, shape, event, |edit| names.iter().filter(|name| edit.remove(name)).count())
}

/// Removes the members of these ranks. Returns their number.
pub(super) fn remove_ranks(edit: &mut Edit<'_>, ranks: Range<usize>) -> usize {
    edit.remove_ranks([ranks, 0..0])
}

/// Returns the ranks from `start` to `stop` among `length` members. Negative numbers count from the end.
pub(super) fn ranks(start: i64, stop: i64, length: usize) -> Range<usize> {
    let length = length as i64;
    let from_start = |index: i64| if index < 0 { index.saturating_add(length) } else { index };
    let (start, end) = (from_start(start).clamp(0, length), from_start(stop).saturating_add(1).clamp(0, length));
    start as usize..end.max(start) as usize
}

/// Parses a count that must not be negative.
pub(super) fn count(text: &[u8]) -> Result<usize, CommandError> {
    at_least(0, text, "value is out of range, must be positive")
}

/// Parses a number from `least` on, or fails with this text.
pub(super) fn at_least(least: usize, text: &[u8], error: &'static str) -> Result<usize, CommandError> {
    let number = number::parse_i64(text).and_then(|number| usize::try_from(number).ok());
    number.filter(|number| *number >= least).ok_or(CommandError::Other(error))
}

/// Returns whether an argument is this word, in any case.
#[inline(always)]
pub(super) fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

/// Returns the name of a stored key.
pub(super) fn name_of(key: &[u8]) -> &[u8] {
    Database::split(key).1
}

/// The arguments of LMPOP and ZMPOP: `numkeys key [key …] end [COUNT count]`.
pub(super) struct MultiPop<'a> {
    pub(super) keys: Args<'a>,
    pub(super) end: &'a [u8],
    pub(super) count: usize,
}

impl<'a> MultiPop<'a> {
    /// Parses the arguments from `numkeys` on. The end has to be one of `ends`.
    pub(super) fn parse(args: Args<'a>, ends: [&str; 2]) -> Result<Self, CommandError> {
        let keys = at_least(1, &args[0], "numkeys should be greater than 0")?;
        let end = args.get(keys.saturating_add(1)).filter(|end| ends.iter().any(|word| is(end, word)));
        let end = end.ok_or(CommandError::Syntax)?;
        let options = args.from(keys + 2);
        let count = match (options.get(0), options.get(1)) {
            (None, _) => 1,
            (Some(word), Some(count)) if is(word, "count") => at_least(1, count, "count should be greater than 0")?,
            _ => return Err(CommandError::Syntax),
        };
        if options.len() > 2 {
            Err(CommandError::Syntax)
        } else {
            Ok(Self { keys: args.from(1).until(keys), end, count })
        }
    }
}

/// Holds these keys, and returns the first that has members.
pub(super) fn first_with_members<'k>(
    call: &mut Call<'_, '_, '_>,
    keys: Args<'k>,
    shape: Shape,
) -> Result<Option<&'k [u8]>, CommandError> {
    call.keyspace.hold(keys.iter());
    for key in keys.iter() {
        if call.keyspace.with(key, |mut key| key.peek_collection(shape).map(|view| !view.is_empty()))? {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

/// Writes the header of `count` members, with or without their values. RESP3 has an array for each pair.
pub(super) fn begin_members(reply: &mut Reply<'_>, count: usize, with_values: bool) {
    reply.array(if with_values && reply.protocol() == Protocol::Resp2 { 2 * count } else { count });
}

/// Writes a member of a hash, a set or a sorted set after such a header.
#[inline]
pub(super) fn write_member(reply: &mut Reply<'_>, shape: Shape, (name, value): Pair<'_>, with_value: bool) {
    if with_value && reply.protocol() == Protocol::Resp3 {
        reply.array(2);
    }
    reply.bulk(name);
    match shape {
        _ if !with_value => {}
        Shape::SortedSet => reply.double(Score::read(value)),
        _ => reply.bulk(value),
    }
}

/// Random numbers from the bits of a call: Steele and Vigna's splitmix64.
pub(super) struct Random(pub(super) u64);

impl Random {
    /// Returns a number under `bound`, or zero.
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((u128::from(mixed ^ mixed >> 31) * bound as u128) >> u64::BITS) as usize
    }

    /// Returns `count` different numbers under `bound`, by Floyd's method.
    fn sample(&mut self, count: usize, bound: usize) -> BTreeSet<usize> {
        let mut chosen = BTreeSet::new();
        for last in bound - count..bound {
            if !chosen.insert(self.below(last + 1)) {
                chosen.insert(last);
            }
        }
        chosen
    }
}

/// The members of a collection, for random picks.
struct Urn<'a> {
    view: View<'a>,
    /// All of them, if too many picks would hit a field that has expired, or one that was picked before.
    listed: Option<Vec<Pair<'a>>>,
}

impl<'a> Urn<'a> {
    /// Prepares for picking this many different members.
    fn new(view: View<'a>, different: usize) -> Self {
        let (length, ranks) = (view.len(), view.ranks());
        Self { view, listed: (length < ranks && 2 * (length - different) < ranks).then(|| view.iter().collect()) }
    }

    fn size(&self) -> usize {
        self.listed.as_ref().map_or(self.view.ranks(), Vec::len)
    }

    fn at(&self, index: usize) -> Option<(usize, Pair<'a>)> {
        Some((index, self.listed.as_ref().map_or_else(|| self.view.at(index), |listed| listed.get(index).copied())?))
    }

    /// Picks members without end, unless there are none.
    fn picks(&self, random: &mut Random) -> impl Iterator<Item = (usize, Pair<'a>)> {
        std::iter::from_fn(|| (self.size() > 0).then(|| self.at(random.below(self.size())))).flatten()
    }

    /// Picks different members.
    fn sample(&self, count: usize, random: &mut Random) -> impl Iterator<Item = Pair<'a>> {
        let mut chosen = random.sample(count, self.size());
        let first: Vec<_> = chosen.iter().filter_map(|index| self.at(*index)).collect();
        let further = self.picks(random).filter(move |(index, _)| chosen.insert(*index));
        first.into_iter().chain(further).take(count).map(|(_, pair)| pair)
    }
}

/// `key [count [option]]`: HRANDFIELD, SRANDMEMBER, ZRANDMEMBER. A negative count allows repetitions.
pub(super) fn random(call: &mut Call<'_, '_, '_>, shape: Shape, option: Option<&str>) -> Done {
    let (args, mut random) = (call.args, Random(call.random));
    let Some(count) = args.get(2).map(integer).transpose()? else {
        return read(call, shape, |view, reply| {
            reply.bulk_or_null(Urn::new(view, 0).picks(&mut random).next().map(|(_, (name, _))| name));
        });
    };
    let with_values = args.len() > 3;
    if args.len() > 4 || with_values && !option.is_some_and(|option| is(&args[3], option)) {
        return Err(CommandError::Syntax);
    }
    if count < -RANDOM_MEMBERS_MAX || with_values && count > i64::MAX / 2 {
        return Err(CommandError::Other("value is out of range"));
    }
    read(call, shape, |view, reply| {
        let (length, wanted) = (view.len(), count.unsigned_abs() as usize);
        let given = if count < 0 && length > 0 { wanted } else { wanted.min(length) };
        begin_members(reply, given, with_values);
        let mut repeats = Repeats::of(reply);
        if count < 0 {
            Urn::new(view, 0).picks(&mut random).take(given).all(|(index, pair)| {
                write_member(reply, shape, pair, with_values);
                repeats.note(reply, index);
                !reply.is_too_large()
            });
            return;
        }
        let mut write = |pair| (write_member(reply, shape, pair, with_values), !reply.is_too_large()).1;
        if given == length {
            view.iter().all(&mut write);
        } else {
            Urn::new(view, given).sample(given, &mut random).all(write);
        }
    })
}

/// `key cursor [MATCH pattern] [COUNT count] [option]`: HSCAN, SSCAN, ZSCAN. The option leaves out the values.
pub(super) fn scan(call: &mut Call<'_, '_, '_>, shape: Shape) -> Done {
    let cursor = super::scan::parse_cursor(&call.args[2])?;
    let options = match scan_options(call.args.from(3), shape) {
        // As in Redis, the options only matter if there is a collection.
        Err(_)
            if call.keyspace.with(&call.args[1], |mut key| key.peek_collection(shape).map(|it| it.is_empty()))? =>
        {
            (&b""[..], 1, false)
        }
        options => options?,
    };
    let (pattern, count, with_values) = options;
    read(call, shape, |view, reply| {
        let mut found = Vec::new();
        let is_wanted = |name| glob::matches_all(pattern) || glob::matches(pattern, name, Case::Sensitive);
        let next = view.scan(cursor, count, |pair| found.extend(is_wanted(pair.0).then_some(pair)));
        reply.array(2);
        reply.text(itoa::Buffer::new().format(next));
        reply.array(found.len() * (1 + usize::from(with_values)));
        for (name, value) in found {
            reply.bulk(name);
            match shape {
                _ if !with_values => {}
                Shape::SortedSet => reply.text(number::format_double(Score::read(value), &mut zmij::Buffer::new())),
                _ => reply.bulk(value),
            }
        }
    })
}

/// Parses the options of a scan. Returns the pattern, the count, and whether values are wanted.
fn scan_options(args: Args<'_>, shape: Shape) -> Result<(&[u8], usize, bool), CommandError> {
    let (mut options, mut pattern, mut count) = (args.iter(), &b"*"[..], super::scan::COUNT_DEFAULT);
    let mut with_values = shape != Shape::Set;
    while let Some(option) = options.next() {
        match (&*option.to_ascii_lowercase(), shape) {
            (b"novalues", Shape::Hash) | (b"noscores", Shape::SortedSet) => with_values = false,
            (b"novalues", _) => return Err(CommandError::Other("NOVALUES option can only be used in HSCAN")),
            (b"noscores", _) => return Err(CommandError::Other("NOSCORES option can only be used in ZSCAN")),
            (b"match", _) => pattern = options.next().ok_or(CommandError::Syntax)?,
            (b"count", _) => {
                let number = integer(options.next().ok_or(CommandError::Syntax)?)?;
                count = usize::try_from(number).ok().filter(|count| *count > 0).ok_or(CommandError::Syntax)?;
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok((pattern, count, with_values))
}
