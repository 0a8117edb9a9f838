//! Sorted sets. This file has the commands on single members; the others work on [ranges](range), on the [ends](pop),
//! or on [several keys](combine).

pub(super) mod combine;
pub(super) mod pop;
pub(super) mod range;

use node_protocol::resp::{Args, Reply};
use node_store::{Class, Edit, Shape::SortedSet, View, number_of, types::score::Score};

use super::{
    Call, CommandError, Done, double,
    members::{self, is, read},
};

/// The options of ZADD.
#[derive(Clone, Copy, Default)]
struct Options {
    only_new: bool,
    only_old: bool,
    only_greater: bool,
    only_less: bool,
    counts_changes: bool,
    increments: bool,
}

impl Options {
    /// Parses the options at the start of `args`. Also returns the scores and members that follow them.
    fn parse(mut args: Args<'_>) -> Result<(Self, Args<'_>), CommandError> {
        let mut options = Self::default();
        while let Some(word) = args.get(0).filter(|word| word.first().is_some_and(u8::is_ascii_alphabetic)) {
            *match &*word.to_ascii_lowercase() {
                b"nx" => &mut options.only_new,
                b"xx" => &mut options.only_old,
                b"gt" => &mut options.only_greater,
                b"lt" => &mut options.only_less,
                b"ch" => &mut options.counts_changes,
                b"incr" => &mut options.increments,
                _ => break,
            } = true;
            args = args.from(1);
        }
        let exclusive = [options.only_new, options.only_greater, options.only_less];
        Err(CommandError::Other(match options {
            _ if args.is_empty() || !args.len().is_multiple_of(2) => return Err(CommandError::Syntax),
            Self { only_new: true, only_old: true, .. } => "XX and NX options at the same time are not compatible",
            _ if exclusive.into_iter().filter(|is_set| *is_set).count() > 1 => {
                "GT, LT, and/or NX options at the same time are not compatible"
            }
            Self { increments: true, .. } if args.len() > 2 => "INCR option supports a single increment-element pair",
            _ => return Ok((options, args)),
        }))
    }

    /// Returns the score that a member with the score `held` gets; `None` if it stays as it is.
    fn decide(self, held: Option<f64>, given: f64) -> Result<Option<f64>, CommandError> {
        let Some(held) = held else { return Ok((!self.only_old).then_some(given)) };
        let score = if self.increments { held + given } else { given };
        if score.is_nan() && !self.only_new {
            return Err(CommandError::Other("resulting score is not a number (NaN)"));
        }
        Ok((!(self.only_new || self.only_greater && score <= held || self.only_less && score >= held)).then_some(score))
    }
}

/// Digits that are too many for a double are refused, and not taken for infinity.
fn parse_score(text: &[u8]) -> Option<f64> {
    double(text).filter(|score| score.is_finite() || !text.iter().any(u8::is_ascii_digit))
}

/// `ZADD key [NX|XX] [GT|LT] [CH] [INCR] score member [score member …]`
pub(super) fn zadd(call: &mut Call<'_, '_, '_>) -> Done {
    let (options, pairs) = Options::parse(call.args.from(2))?;
    add(call, options, pairs)
}

/// `ZINCRBY key increment member`
pub(super) fn zincrby(call: &mut Call<'_, '_, '_>) -> Done {
    add(call, Options { increments: true, ..Options::default() }, call.args.from(2))
}

fn add(call: &mut Call<'_, '_, '_>, options: Options, pairs: Args<'_>) -> Done {
    let scores = pairs.iter().step_by(2).map(parse_score).collect::<Option<smallvec::SmallVec<f64, 4>>>();
    let (scores, mut counted, mut last) = (scores.ok_or(CommandError::NotAFloat)?, 0, None);
    let add_all = |set: &mut Edit<'_>| {
        let mut has_changed = false;
        for (given, name) in scores.into_iter().zip(pairs.from(1).iter().step_by(2)) {
            let held = set.view().value(name).map(Score::read);
            last = options.decide(held, given)?;
            let Some(score) = last else { continue };
            if options.increments {
                last = Some(Score::read(&set.add(name, Score::new(given).bytes(), Score::new(score).bytes())));
            } else if held == Some(score) {
                set.confirm(name, Score::new(score).bytes());
            } else {
                set.put(name, Score::new(score).bytes());
            }
            has_changed |= held != Some(score);
            counted += usize::from(held.is_none() || options.counts_changes && held != Some(score));
        }
        Ok::<_, CommandError>(has_changed)
    };
    call.keyspace.with(&call.args[1], |mut key| {
        if key.edit_collection(SortedSet, add_all)?? {
            key.notify(Class::SortedSet, if options.increments { "zincr" } else { "zadd" });
        }
        Ok::<_, CommandError>(())
    })?;
    if options.increments {
        write_score(call.reply, last)
    } else {
        call.reply.count(counted)
    }
    Ok(())
}

fn write_score(reply: &mut Reply<'_>, score: Option<f64>) {
    match score {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
}

/// `ZREM key member [member …]`
pub(super) fn zrem(call: &mut Call<'_, '_, '_>) -> Done {
    members::remove(call, SortedSet)
}

/// `ZCARD key`
pub(super) fn zcard(call: &mut Call<'_, '_, '_>) -> Done {
    members::length(call, SortedSet)
}

/// `ZSCORE key member`
pub(super) fn zscore(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    read(call, SortedSet, |set, reply| write_score(reply, set.value(&args[2]).map(Score::read)))
}

/// `ZMSCORE key member [member …]`
pub(super) fn zmscore(call: &mut Call<'_, '_, '_>) -> Done {
    let names = call.args.from(2);
    read(call, SortedSet, |set, reply| {
        reply.array(names.len());
        names.iter().for_each(|name| write_score(reply, set.value(name).map(Score::read)));
    })
}

/// `ZRANK key member [WITHSCORE]`
pub(super) fn zrank(call: &mut Call<'_, '_, '_>) -> Done {
    rank(call, "zrank", |_, rank| rank)
}

/// `ZREVRANK key member [WITHSCORE]`
pub(super) fn zrevrank(call: &mut Call<'_, '_, '_>) -> Done {
    rank(call, "zrevrank", |set, rank| set.len() - 1 - rank)
}

fn rank(call: &mut Call<'_, '_, '_>, command: &'static str, turn: fn(&View<'_>, usize) -> usize) -> Done {
    let (args, with_score) = (call.args, call.args.len() > 3);
    if args.len() > 4 {
        return Err(CommandError::WrongArity(command));
    }
    if with_score && !is(&args[3], "withscore") {
        return Err(CommandError::Syntax);
    }
    read(call, SortedSet, |set, reply| {
        let Some(value) = set.value(&args[2]) else {
            return if with_score { reply.null_array() } else { reply.null() };
        };
        let rank = turn(&set, set.count_before(|number, name| (number, name) < (number_of(value), &args[2])));
        if with_score {
            reply.array(2);
            reply.count(rank);
            reply.double(Score::read(value));
        } else {
            reply.count(rank);
        }
    })
}

/// `ZRANDMEMBER key [count [WITHSCORES]]`
pub(super) fn zrandmember(call: &mut Call<'_, '_, '_>) -> Done {
    members::random(call, SortedSet, Some("withscores"))
}

/// `ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]`
pub(super) fn zscan(call: &mut Call<'_, '_, '_>) -> Done {
    members::scan(call, SortedSet)
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    #[test]
    fn members_are_ranked_by_score_and_then_by_name() {
        Server::new().gives(&[
            ("ZADD z 2 b 2 a -inf low 1.5 x", "4"),
            ("ZADD z GT CH 1 b 3 x", "1"),
            ("ZRANGE z 0 -1 WITHSCORES", "['low', '-inf', 'a', '2', 'b', '2', 'x', '3']"),
            ("ZREVRANK z a WITHSCORE", "[2, '2']"),
            ("ZRANGE z 3 (-inf BYSCORE REV LIMIT 1 5", "['b', 'a']"),
            ("ZINCRBY z inf low", "-ERR resulting score is not a number (NaN)"),
            ("SADD s a y", "2"),
            ("ZUNIONSTORE u 2 z s WEIGHTS 0 10", "5"),
            ("ZPOPMAX u 2", "['y', '10', 'a', '10']"),
            ("ZREMRANGEBYLEX u (b +", "2"),
            ("BZPOPMIN none u 0", "['u', 'b', '0']"),
        ]);
    }

    #[test]
    fn large_set_has_the_same_ranks() {
        let mut server = Server::new();
        (0..2_000).for_each(|step| server.gives(&[(&format!("ZADD z {0} m{0}", step * 7 % 2_000), "1")]));
        server.gives(&[
            ("ZRANK z m1234", "1234"),
            ("ZCOUNT z (10 1500", "1490"),
            ("ZREMRANGEBYSCORE z 2 1997", "1996"),
            ("ZINCRBY z 5000 m0", "'5000'"),
            ("ZREVRANGE z 0 -1", "['m0', 'm1999', 'm1998', 'm1']"),
        ]);
    }
}
