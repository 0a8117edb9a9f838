//! Ranges of sorted sets, by rank, by score or by name: ZRANGE and its older forms, ZCOUNT, and ZREMRANGEBY….
//!
//! Each kind of range is turned into ranks first.

use std::ops::Range;

use node_protocol::resp::{Args, ArgsBuf};
use node_store::{Pair, Shape::SortedSet, View, number_of, types::score::Score};

use crate::{
    Call, CommandError, Done, double, integer,
    members::{begin_members, change_counting, is, ranks, read, remove_ranks, write_member},
};

/// What the bounds of a range are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Name,
}

/// One end of a range by score or by name: a place between members.
#[derive(Clone, Copy)]
enum Bound<'a> {
    /// Before the members with this score, or after them.
    Score(u64, Side),
    Name(&'a [u8], Side),
    /// Before or after all members.
    Outside(Side),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Before,
    After,
}

#[derive(Clone, Copy)]
enum Bounds<'a> {
    Ranks(i64, i64),
    Between(Bound<'a>, Bound<'a>),
}

impl<'a> Bound<'a> {
    /// Parses the lower or the upper end. It lies on the `outer` side of its members, unless it excludes them.
    fn parse(by: By, text: &'a [u8], outer: Side) -> Result<Self, CommandError> {
        let inner = if outer == Side::Before { Side::After } else { Side::Before };
        let score = |text, side| double(text).map(|score| Self::Score(Score::number(score), side));
        match (by, text) {
            (By::Name, b"-") => Ok(Self::Outside(Side::Before)),
            (By::Name, b"+") => Ok(Self::Outside(Side::After)),
            (By::Name, [b'[', name @ ..]) => Ok(Self::Name(name, outer)),
            (By::Name, [b'(', name @ ..]) => Ok(Self::Name(name, inner)),
            (By::Name, _) => Err(CommandError::Other("min or max not valid string range item")),
            _ => text
                .strip_prefix(b"(")
                .map_or_else(|| score(text, outer), |text| score(text, inner))
                .ok_or(CommandError::Other("min or max is not a float")),
        }
    }

    /// Returns the number of members before this place.
    fn rank(self, set: &View<'_>) -> usize {
        match self {
            Self::Outside(side) => usize::from(side == Side::After) * set.len(),
            Self::Score(own, side) => {
                set.count_before(|number, _| number < own || number == own && side == Side::After)
            }
            Self::Name(own, side) => {
                // All members should have one score. The tree may still have boundaries with others.
                let [least, greatest] =
                    [0, set.len().saturating_sub(1)].map(|rank| set.at(rank).map_or(0, |(_, value)| number_of(value)));
                let is_before = |name: &[u8]| name < own || name == own && side == Side::After;
                set.count_before(|number, name| number < least || number <= greatest && is_before(name))
            }
        }
    }
}

impl<'a> Bounds<'a> {
    fn parse(by: By, min: &'a [u8], max: &'a [u8]) -> Result<Self, CommandError> {
        Ok(match by {
            By::Rank => Self::Ranks(integer(min)?, integer(max)?),
            _ => Self::Between(Bound::parse(by, min, Side::Before)?, Bound::parse(by, max, Side::After)?),
        })
    }

    /// Parses the two arguments after the key.
    fn of(by: By, args: Args<'a>) -> Result<Self, CommandError> {
        Self::parse(by, args.get(2).unwrap_or_default(), args.get(3).unwrap_or_default())
    }

    fn ranks(self, set: &View<'_>) -> Range<usize> {
        match self {
            Self::Ranks(start, stop) => ranks(start, stop, set.len()),
            Self::Between(min, max) => {
                let start = min.rank(set);
                start..max.rank(set).max(start)
            }
        }
    }
}

/// A request for a range.
struct Query<'a> {
    bounds: Bounds<'a>,
    is_reversed: bool,
    /// How many members are skipped, and how many are taken at most.
    limit: (usize, usize),
    with_scores: bool,
}

/// What a command says by its name.
#[derive(Clone, Copy)]
enum Form {
    /// Nothing: options say it.
    Open,
    /// The same, but scores cannot be asked for.
    Stored,
    Forward(By),
    Reversed(By),
}

impl<'a> Query<'a> {
    /// Parses `start stop [options]`.
    fn parse(args: Args<'a>, form: Form) -> Result<Self, CommandError> {
        let (mut by, mut is_reversed) = match form {
            Form::Open | Form::Stored => (None, None),
            Form::Forward(by) => (Some(by), Some(false)),
            Form::Reversed(by) => (Some(by), Some(true)),
        };
        let (mut options, mut limit, mut with_scores) = (args.from(2).iter(), (0, -1), false);
        while let Some(option) = options.next() {
            match option {
                _ if is(option, "withscores") && !matches!(form, Form::Stored) => with_scores = true,
                _ if is(option, "limit") => {
                    let (offset, count) = options.next().zip(options.next()).ok_or(CommandError::Syntax)?;
                    limit = (integer(offset)?, integer(count)?);
                }
                _ if is(option, "rev") && is_reversed.is_none() => is_reversed = Some(true),
                _ if is(option, "bylex") && by.is_none() => by = Some(By::Name),
                _ if is(option, "byscore") && by.is_none() => by = Some(By::Score),
                _ => return Err(CommandError::Syntax),
            }
        }
        let (by, is_reversed) = (by.unwrap_or(By::Rank), is_reversed == Some(true));
        if by == By::Rank && limit.1 != -1 {
            let text = "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
            return Err(CommandError::Other(text));
        }
        if by == By::Name && with_scores {
            return Err(CommandError::Other("syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        let min = usize::from(is_reversed && by != By::Rank);
        let bounds = Bounds::parse(by, args.get(min).unwrap_or_default(), args.get(1 - min).unwrap_or_default())?;
        // A negative offset skips all, and a negative count takes all.
        let number = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
        let limit = (if by == By::Rank { 0 } else { number(limit.0) }, number(limit.1));
        Ok(Self { bounds, is_reversed, limit, with_scores })
    }

    /// Calls `begin` with the number of members in the range, and then `visit` with its result and each of them.
    fn visit<'v, T>(
        &self,
        set: &View<'v>,
        begin: impl FnOnce(usize) -> T,
        mut visit: impl FnMut(&mut T, Pair<'v>),
    ) -> T {
        let (ranks, (offset, most)) = (self.bounds.ranks(set), self.limit);
        let count = ranks.len().saturating_sub(offset).min(most);
        let mut state = begin(count);
        let visit = |pair| visit(&mut state, pair);
        if !self.is_reversed {
            set.ascending(ranks.start.saturating_add(offset)).take(count).for_each(visit);
        } else if let Bounds::Ranks(..) = self.bounds {
            set.descending(set.len() - ranks.start).take(count).for_each(visit);
        } else {
            set.descending(ranks.end.saturating_sub(offset)).take(count).for_each(visit);
        }
        state
    }
}

/// `ZRANGE key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`
pub(crate) fn zrange(call: &mut Call<'_, '_, '_>) -> Done {
    reply_range(call, Form::Open)
}

/// `ZREVRANGE key start stop [WITHSCORES]`
pub(crate) fn zrevrange(call: &mut Call<'_, '_, '_>) -> Done {
    reply_range(call, Form::Reversed(By::Rank))
}

/// `ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]`
pub(crate) fn zrangebyscore(call: &mut Call<'_, '_, '_>) -> Done {
    reply_range(call, Form::Forward(By::Score))
}

/// `ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]`
pub(crate) fn zrevrangebyscore(call: &mut Call<'_, '_, '_>) -> Done {
    reply_range(call, Form::Reversed(By::Score))
}

/// `ZRANGEBYLEX key min max [LIMIT offset count]`
pub(crate) fn zrangebylex(call: &mut Call<'_, '_, '_>) -> Done {
    reply_range(call, Form::Forward(By::Name))
}

/// `ZREVRANGEBYLEX key max min [LIMIT offset count]`
pub(crate) fn zrevrangebylex(call: &mut Call<'_, '_, '_>) -> Done {
    reply_range(call, Form::Reversed(By::Name))
}

fn reply_range(call: &mut Call<'_, '_, '_>, form: Form) -> Done {
    let query = Query::parse(call.args.from(2), form)?;
    read(call, SortedSet, |set, reply| {
        let begin = |count| (begin_members(reply, count, query.with_scores), reply).1;
        query.visit(&set, begin, |reply, pair| write_member(reply, SortedSet, pair, query.with_scores));
    })
}

/// `ZRANGESTORE destination source min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]`
pub(crate) fn zrangestore(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, query) = (call.args, Query::parse(call.args.from(3), Form::Stored)?);
    call.keyspace.hold(args.from(1).until(2).iter());
    let copy = |set: View<'_>| {
        query.visit(&set, |_| ArgsBuf::new(), |copied, pair| <[_; 2]>::from(pair).iter().for_each(|it| copied.push(it)))
    };
    let copied = call.keyspace.with(&args[2], |mut key| key.read_collection(SortedSet).map(copy))?;
    let pairs = copied.as_args();
    call.keyspace.with(&args[1], |mut key| {
        key.store_collection(SortedSet, "zrangestore", |set| _ = set.put_all(pairs.iter()))
    })?;
    call.reply.count(pairs.len() / 2);
    Ok(())
}

/// `ZCOUNT key min max`
pub(crate) fn zcount(call: &mut Call<'_, '_, '_>) -> Done {
    count(call, By::Score)
}

/// `ZLEXCOUNT key min max`
pub(crate) fn zlexcount(call: &mut Call<'_, '_, '_>) -> Done {
    count(call, By::Name)
}

fn count(call: &mut Call<'_, '_, '_>, by: By) -> Done {
    let bounds = Bounds::of(by, call.args)?;
    read(call, SortedSet, |set, reply| reply.count(bounds.ranks(&set).len()))
}

/// `ZREMRANGEBYRANK key start stop`
pub(crate) fn zremrangebyrank(call: &mut Call<'_, '_, '_>) -> Done {
    remove(call, By::Rank, "zremrangebyrank")
}

/// `ZREMRANGEBYSCORE key min max`
pub(crate) fn zremrangebyscore(call: &mut Call<'_, '_, '_>) -> Done {
    remove(call, By::Score, "zremrangebyscore")
}

/// `ZREMRANGEBYLEX key min max`
pub(crate) fn zremrangebylex(call: &mut Call<'_, '_, '_>) -> Done {
    remove(call, By::Name, "zremrangebylex")
}

fn remove(call: &mut Call<'_, '_, '_>, by: By, event: &'static str) -> Done {
    let bounds = Bounds::of(by, call.args)?;
    change_counting(call, SortedSet, event, |set| remove_ranks(set, bounds.ranks(&set.view())))
}
