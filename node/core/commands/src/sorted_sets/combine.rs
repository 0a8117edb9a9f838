//! Unions, intersections and differences of sorted sets. A plain set counts as one whose scores are all 1.

use std::collections::BTreeMap;

use node_protocol::resp::Args;
use node_store::{
    Shape::{self, Set, SortedSet},
    View,
    keyspace::{Key, Keyspace, Type, WrongType},
    types::score::Score,
};

use super::parse_score;
use crate::{
    Call, CommandError, Done, integer,
    members::{begin_members, is, write_member},
    sets::{Operation, count_common, parse_limit},
};

/// The sources of a command, and how they are combined.
struct Combination<'a> {
    operation: Operation,
    sources: Vec<Source<'a>>,
    /// Makes one score of two.
    aggregate: fn(f64, f64) -> f64,
    with_scores: bool,
}

struct Source<'a> {
    key: &'a [u8],
    length: usize,
    shape: Shape,
    weight: f64,
}

impl<'a> Combination<'a> {
    /// Parses `numkeys key [key …]`, holds the keys and checks their types. Also returns the options that follow.
    fn begin(
        keyspace: &mut Keyspace<'_>,
        args: Args<'a>,
        operation: Operation,
        command: &'static str,
    ) -> Result<(Self, Args<'a>), CommandError> {
        let count = usize::try_from(integer(&args[0])?).ok().filter(|count| *count > 0);
        let count = count.ok_or(CommandError::NoInputKey(command))?;
        if count >= args.len() {
            return Err(CommandError::Syntax);
        }
        let keys = args.from(1).until(count);
        keyspace.hold(keys.iter());
        let source = |key| {
            let (length, shape) =
                keyspace.with(key, |mut key| view_of(&mut key, true).map(|set| (set.len(), set.shape())))?;
            Ok(Source { key, length, shape, weight: 1.0 })
        };
        let sources = keys.iter().map(source).collect::<Result<_, WrongType>>()?;
        let sum = |one: f64, other: f64| or_zero(one + other);
        Ok((Self { operation, sources, aggregate: sum, with_scores: false }, args.from(1 + count)))
    }

    /// Parses `[WEIGHTS weight …] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]`, as far as the command has them.
    fn parse_options(&mut self, options: Args<'_>, is_stored: bool) -> Done {
        let (mut options, has_weights) = (options.iter(), self.operation != Operation::Difference);
        while let Some(option) = options.next() {
            if has_weights && is(option, "weights") && options.len() >= self.sources.len() {
                for (source, text) in self.sources.iter_mut().zip(&mut options) {
                    source.weight = parse_score(text).ok_or(CommandError::Other("weight value is not a float"))?;
                }
            } else if has_weights && is(option, "aggregate") {
                self.aggregate = match &*options.next().unwrap_or_default().to_ascii_lowercase() {
                    b"sum" => |one, other| or_zero(one + other),
                    b"min" => f64::min,
                    b"max" => f64::max,
                    _ => return Err(CommandError::Syntax),
                };
            } else if !is_stored && is(option, "withscores") {
                self.with_scores = true;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(())
    }

    /// Returns the members of the result with their scores.
    fn compute(&mut self, keyspace: &mut Keyspace<'_>) -> Result<BTreeMap<Vec<u8>, f64>, WrongType> {
        if self.operation != Operation::Difference {
            self.sources.sort_by_key(|source| source.length);
        }
        let mut scores = BTreeMap::<Vec<u8>, f64>::new();
        for (index, source) in self.sources.iter().enumerate() {
            let add = |set: View<'_>| {
                let weighted = |value| source.weight * if set.shape() == Set { 1.0 } else { Score::read(value) };
                let score = |value| or_zero(weighted(value));
                let join = |held: &mut f64, score| *held = (self.aggregate)(*held, score);
                match self.operation {
                    Operation::Difference if index > 0 => scores.retain(|name, _| set.value(name).is_none()),
                    Operation::Intersection if index > 0 => {
                        // As in Redis, a product that is not a number is only replaced after the aggregation.
                        scores.retain(|name, held| set.value(name).map(|value| join(held, weighted(value))).is_some());
                    }
                    _ => set.iter().for_each(|(name, value)| {
                        scores.entry(name.to_vec()).and_modify(|held| join(held, score(value))).or_insert(score(value));
                    }),
                }
            };
            keyspace.with(source.key, |mut key| view_of(&mut key, false).map(add))?;
        }
        Ok(scores)
    }
}

/// Returns a number, or zero for the sum of opposite infinities and for their product with zero.
fn or_zero(number: f64) -> f64 {
    if number.is_nan() { 0.0 } else { number }
}

fn view_of<'k>(key: &'k mut Key<'_>, is_read: bool) -> Result<View<'k>, WrongType> {
    let shape = if key.value_type() == Some(Type::Collection(Set)) { Set } else { SortedSet };
    if is_read { key.read_collection(shape) } else { key.peek_collection(shape) }
}

/// `ZUNION numkeys key [key …] [WEIGHTS weight …] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]`
pub(crate) fn zunion(call: &mut Call<'_, '_, '_>) -> Done {
    reply_combined(call, Operation::Union, "zunion")
}

/// `ZINTER numkeys key [key …] [WEIGHTS weight …] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]`
pub(crate) fn zinter(call: &mut Call<'_, '_, '_>) -> Done {
    reply_combined(call, Operation::Intersection, "zinter")
}

/// `ZDIFF numkeys key [key …] [WITHSCORES]`
pub(crate) fn zdiff(call: &mut Call<'_, '_, '_>) -> Done {
    reply_combined(call, Operation::Difference, "zdiff")
}

fn reply_combined(call: &mut Call<'_, '_, '_>, operation: Operation, command: &'static str) -> Done {
    let (mut combination, options) = Combination::begin(call.keyspace, call.args.from(1), operation, command)?;
    combination.parse_options(options, false)?;
    let mut members: Vec<_> = combination.compute(call.keyspace)?.into_iter().collect();
    members.sort_by_key(|(_, score)| Score::number(*score));
    begin_members(call.reply, members.len(), combination.with_scores);
    for (name, score) in members {
        write_member(call.reply, SortedSet, (&name, Score::new(score).bytes()), combination.with_scores);
    }
    Ok(())
}

/// `ZUNIONSTORE destination numkeys key [key …] [WEIGHTS weight …] [AGGREGATE SUM|MIN|MAX]`
pub(crate) fn zunionstore(call: &mut Call<'_, '_, '_>) -> Done {
    store_combined(call, Operation::Union, "zunionstore")
}

/// `ZINTERSTORE destination numkeys key [key …] [WEIGHTS weight …] [AGGREGATE SUM|MIN|MAX]`
pub(crate) fn zinterstore(call: &mut Call<'_, '_, '_>) -> Done {
    store_combined(call, Operation::Intersection, "zinterstore")
}

/// `ZDIFFSTORE destination numkeys key [key …]`
pub(crate) fn zdiffstore(call: &mut Call<'_, '_, '_>) -> Done {
    store_combined(call, Operation::Difference, "zdiffstore")
}

fn store_combined(call: &mut Call<'_, '_, '_>, operation: Operation, command: &'static str) -> Done {
    let args = call.args;
    let count = usize::try_from(integer(&args[2])?).ok().filter(|count| *count <= args.len() - 3).unwrap_or(0);
    call.keyspace.hold(args.from(1).until(1).iter().chain(args.from(3).until(count).iter()));
    let (mut combination, options) = Combination::begin(call.keyspace, args.from(2), operation, command)?;
    combination.parse_options(options, true)?;
    let scores = combination.compute(call.keyspace)?;
    call.keyspace.with(&args[1], |mut key| {
        key.store_collection(SortedSet, command, |set| {
            scores.iter().for_each(|(name, score)| _ = set.put(name, Score::new(*score).bytes()));
        })
    })?;
    call.reply.count(scores.len());
    Ok(())
}

/// `ZINTERCARD numkeys key [key …] [LIMIT limit]`
pub(crate) fn zintercard(call: &mut Call<'_, '_, '_>) -> Done {
    let (combination, options) =
        Combination::begin(call.keyspace, call.args.from(1), Operation::Intersection, "zintercard")?;
    let sources = combination.sources.iter().map(|source| (source.length, source.shape, source.key)).collect();
    count_common(call, sources, parse_limit(options)?)
}
