//! The positions of the keys in a request, in the terms of Redis's key specifications.
//!
//! A specification says where the search for a run of keys [begins](Begin), and how the keys are [found](Find) from
//! there. A request that does not fit a specification has none of its keys; the command refuses it later.

use std::ops::Range;

use crate::{number, resp::Args};

/// A run of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpec {
    pub(super) begin: Begin,
    pub(super) find: Find,
    /// The distance from one key to the next.
    pub(super) step: u8,
    /// What the command does with the keys, in Redis's terms: `RO`, `RW`, `OW` or `RM`, then `access`, `update`,
    /// `insert`, `delete`.
    pub flags: &'static [&'static str],
    /// The permission that follows from the flags.
    pub access: Access,
}

/// What a user must be allowed to do with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access(u8);

impl Access {
    /// To learn its content.
    pub const READ: Self = Self(1);
    /// To change it.
    pub const WRITE: Self = Self(2);

    /// Returns what the flags of a specification need. For the type or the length of a key, either is enough.
    const fn of(flags: &[&str]) -> Self {
        let [flag, rest @ ..] = flags else { return Self(0) };
        Self::of(rest).with(match flag.as_bytes() {
            b"access" => Self::READ,
            b"insert" | b"update" | b"delete" => Self::WRITE,
            _ => Self(0),
        })
    }

    /// Returns both together.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether this includes `other`.
    #[inline]
    pub const fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

/// Where the search for keys begins. The command's name has the index 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Begin {
    /// At this index.
    Index(u8),
    /// After the option `word`, in any case. Clients search it from the index `from` on.
    Keyword { word: &'static str, from: u8 },
    /// After the last option from the index `from` on that names a destination, if that is `word`. Clients are shown a
    /// keyword.
    Destination { word: &'static str, from: u8 },
}

/// Which arguments are keys, from the beginning of the search on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Find {
    /// Those up to `last`: 0 is the beginning, -1 the last argument, -2 the one before. With a `limit` of 2 or more, a
    /// negative `last` counts from the end of the first of that many equal parts.
    Range { last: i8, limit: u8 },
    /// The first argument states how many keys follow it.
    Counted,
}

impl KeySpec {
    /// Specifies one key.
    pub const fn one(index: u8, flags: &'static [&'static str]) -> Self {
        Self::range(index, 0, flags)
    }

    /// Specifies every `step`th argument, beginning with the first after the name.
    pub const fn every(step: u8, flags: &'static [&'static str]) -> Self {
        Self { step, ..Self::range(1, -1, flags) }
    }

    /// Specifies the arguments from the index `first` to `last`: 0 is the first of them, -1 the last argument, -2 the
    /// one before.
    pub const fn range(first: u8, last: i8, flags: &'static [&'static str]) -> Self {
        Self {
            begin: Begin::Index(first),
            find: Find::Range { last, limit: 0 },
            step: 1,
            flags,
            access: Access::of(flags),
        }
    }

    /// Specifies as many keys from `first` on as the argument before them states.
    pub const fn counted(first: u8, flags: &'static [&'static str]) -> Self {
        Self { begin: Begin::Index(first - 1), find: Find::Counted, ..Self::one(0, flags) }
    }

    /// As [`counted`](Self::counted), for keys with a value after each.
    pub const fn counted_pairs(first: u8, flags: &'static [&'static str]) -> Self {
        Self { step: 2, ..Self::counted(first, flags) }
    }

    /// Specifies the key that SORT or GEORADIUS replaces, if the option `word` names it.
    pub const fn destination(word: &'static str, from: u8) -> Self {
        Self { begin: Begin::Destination { word, from }, ..Self::one(0, &["OW", "update"]) }
    }

    /// Specifies the first half of the arguments after `word`, which is searched from the index `from` on.
    pub const fn half_after(word: &'static str, from: u8, flags: &'static [&'static str]) -> Self {
        Self { begin: Begin::Keyword { word, from }, find: Find::Range { last: -1, limit: 2 }, ..Self::one(0, flags) }
    }

    /// Returns the indexes from the first key to the last.
    fn span(&self, args: Args<'_>) -> Option<Range<usize>> {
        let begin = match self.begin {
            Begin::Index(index) => usize::from(index),
            Begin::Keyword { word, .. } => keyword(args, word)? + 1,
            Begin::Destination { word, from } => {
                last_destination(args, from.into()).filter(|at| args[*at].eq_ignore_ascii_case(word.as_bytes()))? + 1
            }
        };
        let rest = args.from(begin);
        match self.find {
            Find::Range { last, limit } => {
                let length = match usize::try_from(last) {
                    Ok(last) => rest.len().min(last + 1),
                    Err(_) if limit > 1 => (rest.len() / usize::from(limit) + 1).checked_add_signed(last.into())?,
                    Err(_) => (rest.len() + 1).checked_add_signed(last.into())?,
                };
                Some(begin..begin + length)
            }
            Find::Counted => {
                let count = usize::try_from(number::parse_i64(rest.get(0)?)?).ok()?;
                let length = count.checked_mul(self.step.into()).filter(|length| *length < rest.len())?;
                Some(begin + 1..begin + 1 + length)
            }
        }
    }
}

/// Returns the index of an option of XREAD or XREADGROUP. The names of a group and a consumer do not count.
fn keyword(args: Args<'_>, word: &str) -> Option<usize> {
    let mut index = 1;
    while !args.get(index)?.eq_ignore_ascii_case(word.as_bytes()) {
        index += if args[index].eq_ignore_ascii_case(b"group") { 3 } else { 1 };
    }
    Some(index)
}

/// Returns the index of the last STORE or STOREDIST among the options from an index on. Their operands do not count.
fn last_destination(args: Args<'_>, mut index: usize) -> Option<usize> {
    let mut last = None;
    while let Some(option) = args.get(index) {
        let is_any = |names: &[&str]| names.iter().any(|name| option.eq_ignore_ascii_case(name.as_bytes()));
        last = is_any(&["store", "storedist"]).then_some(index).or(last);
        index += 1 + usize::from(is_any(&["store", "storedist", "by", "get"]));
    }
    last
}

/// Indexes of keys among the arguments of a request, in the order of their specifications.
#[derive(Clone, Debug)]
pub struct KeyIndexes<'a> {
    args: Args<'a>,
    /// The specifications after the current one.
    specs: &'a [KeySpec],
    /// What is left of the current one.
    left: Range<usize>,
    step: u8,
}

impl<'a> KeyIndexes<'a> {
    #[inline]
    pub(super) fn new(specs: &'a [KeySpec], args: Args<'a>) -> Self {
        Self { args, specs, left: 0..0, step: 1 }
    }
}

impl Iterator for KeyIndexes<'_> {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        while self.left.is_empty() {
            let spec = self.specs.split_off_first()?;
            (self.left, self.step) = (spec.span(self.args).unwrap_or_default(), spec.step);
        }
        let index = self.left.start;
        self.left.start += usize::from(self.step);
        Some(index)
    }
}

/// Returns whether the first argument after the name is the only key.
pub(super) const fn is_only_first(specs: &[KeySpec]) -> bool {
    matches!(specs, [KeySpec { begin: Begin::Index(1), find: Find::Range { last: 0, .. }, .. }])
}

/// Returns the three numbers that older clients, without support for key specifications, use to find keys: first, last,
/// step. They cover only keys at fixed positions.
pub(super) fn first_last_step(specs: &[KeySpec]) -> (i64, i64, i64) {
    let fixed = specs.iter().filter_map(|spec| {
        let (Begin::Index(first), Find::Range { last, .. }) = (spec.begin, spec.find) else { return None };
        let (first, last) = (i64::from(first), i64::from(last));
        Some((first, if last < 0 { last } else { first + last }, i64::from(spec.step)))
    });
    fixed.reduce(|(first, _, step), (_, last, _)| (first, last, step)).unwrap_or_default()
}
