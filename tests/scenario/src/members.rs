//! Values as the members of collections: the commands that write and read them, and what a reader makes of them.
//!
//! A value stands for a *batch* of members, which one command adds and one removes. The value's name says how many they
//! are, so a reader can tell whether it has got them all. Hashes and sorted sets also have the member `last`, which
//! every addition sets to its value and every removal removes.
//!
//! A [typed](Key::is_typed) key holds one value at a time, as a string or as a batch. A reader that gets exactly this
//! batch has found the value, so the oracles for strings judge collections as well. A key of the kind
//! [`Members`](Kind::Members) holds many batches, which all regions add and remove. A typed counter is
//! the member `last` of a hash or a sorted set.

use std::fmt;

use node_protocol::resp::Value;
use serde::Serialize;

use crate::{
    fields,
    history::{ClientId, Found, Key, Kind, ValueId},
    load::Failure,
    streams,
};

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Type {
    /// Each member is a field.
    Hash,
    /// Each member is an element.
    Set,
    /// Each member is an element, with its index in the batch as the score.
    SortedSet,
    /// A batch is its value, pushed several times.
    List,
}

/// What a reader has found in a collection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Members {
    /// The type.
    pub of: Type,
    /// How many members of each batch are there: for a list in its order, else sorted.
    pub batches: Vec<(ValueId, usize)>,
    /// The value of the member [`LAST`].
    pub last: Option<ValueId>,
}

/// The member that all writers of a hash or a sorted set compete for.
pub const LAST: &str = "last";

/// The sizes of the few large batches: more than an entry holds, and more than a piece.
const LARGE: [usize; 2] = [140, node_store::limits::PIECE_MEMBERS + 20];
/// How often a reader tries again if the type of a key changes under it.
const READS_MAX: usize = 4;

impl ValueId {
    /// Returns the number of members in the batch of this value.
    pub const fn members(self) -> usize {
        match self.scrambled() / 5 % 32 {
            0 => LARGE[1],
            1..3 => LARGE[0],
            other => 1 + other % 3,
        }
    }

    /// Returns the type that this value has at a key; `None` for a string.
    pub fn type_at(self, key: Key) -> Option<Type> {
        Type::ALL.get(self.scrambled() % 5).copied().filter(|_| key.is_typed)
    }

    const fn scrambled(self) -> usize {
        ((self.number + 7_919 * self.client.0 as u32).wrapping_mul(0x9e37_79b9) >> 16) as usize
    }

    fn names(self) -> impl Iterator<Item = String> {
        (0..self.members()).map(move |index| format!("{self}.{index}"))
    }
}

impl Type {
    /// All types.
    pub const ALL: [Self; 4] = [Self::Hash, Self::Set, Self::SortedSet, Self::List];

    /// Returns whether collections of this type have the member [`LAST`].
    pub const fn has_last(self) -> bool {
        matches!(self, Self::Hash | Self::SortedSet)
    }

    /// Returns the command that adds a batch.
    pub(crate) fn add(self, key: &str, value: ValueId) -> Vec<String> {
        let last = (LAST.to_owned(), u64::from(value.client.0) << 32 | u64::from(value.number));
        let pairs = value.names().zip(0..).chain([last]).map(|(name, number)| (name, number.to_string()));
        match self {
            Self::Hash => command("HSET", key, pairs.flat_map(|(name, number)| [name, number])),
            Self::Set => command("SADD", key, value.names()),
            Self::SortedSet => command("ZADD", key, pairs.flat_map(|(name, number)| [number, name])),
            Self::List => command("RPUSH", key, vec![value.text(0); value.members()]),
        }
    }

    /// Returns the command that removes a batch. That of a list removes only what its region has.
    pub(crate) fn remove(self, key: &str, value: ValueId) -> Vec<String> {
        let names = value.names().chain(self.has_last().then(|| LAST.to_owned()));
        match self {
            Self::Hash => command("HDEL", key, names),
            Self::Set => command("SREM", key, names),
            Self::SortedSet => command("ZREM", key, names),
            Self::List => command("LREM", key, ["0".to_owned(), value.text(0)]),
        }
    }

    fn parse(self, key: Key, reply: &[Value]) -> Option<Found> {
        let texts: Vec<_> =
            reply.iter().map(|value| if let Value::Bulk(text) = value { &text[..] } else { b"" }).collect();
        let members = || texts.chunks(1 + usize::from(self.has_last()));
        let last = members().find(|member| member[0] == LAST.as_bytes());
        let last = last.and_then(|member| str::from_utf8(member.get(1)?).ok()?.parse().ok());
        self.found(key, members().map(|member| member[0]), last)
    }

    /// Returns what a key holds that has members with these names, and this number in [`LAST`].
    pub fn found<'n>(self, key: Key, names: impl Iterator<Item = &'n [u8]>, last: Option<f64>) -> Option<Found> {
        if matches!(key.kind, Kind::Counter | Kind::Pattern(_)) {
            return last.map(|last| Found::Number(last as i64));
        }
        let mut counts: Vec<(&[u8], usize)> = Vec::new();
        for name in names.filter(|name| *name != LAST.as_bytes()) {
            let batch = &name[..name.iter().rposition(|byte| *byte == b'.').map_or(name.len(), |dot| dot + 1)];
            // A batch of a list has to lie in one place.
            let among = if self == Self::List { counts.len().saturating_sub(1) } else { 0 };
            match counts[among..].iter_mut().find(|(known, _)| *known == batch) {
                Some((_, count)) => *count += 1,
                None => counts.push((batch, 1)),
            }
        }
        let mut batches = Vec::new();
        for (batch, count) in counts {
            match Found::parse(&String::from_utf8_lossy(batch)) {
                Found::Value(value) => batches.push((value, count)),
                other => return Some(Found::Unexpected(other.to_string())),
            }
        }
        if self != Self::List {
            batches.sort_unstable();
        }
        let last =
            last.map(|last| ValueId { client: ClientId((last as u64 >> 32) as u16), number: last as u64 as u32 });
        match batches[..] {
            [] if last.is_none() => None,
            [(value, count)]
                if (value.type_at(key), count, last)
                    == (Some(self), value.members(), self.has_last().then_some(value)) =>
            {
                Some(Found::Value(value))
            }
            _ => Some(Found::Members(Members { of: self, batches, last })),
        }
    }
}

/// Reads a key with this name, whatever its type. `ask` runs one command.
///
/// # Errors
/// The failure of a command, or a reply of another kind.
pub async fn read(
    key: Key,
    name: &str,
    mut ask: impl AsyncFnMut(&[&str]) -> Result<Value, Failure>,
) -> Result<Option<Found>, Failure> {
    if key.kind == Kind::Fields {
        return fields::read(name, ask).await;
    }
    for _ in 0..READS_MAX {
        let named = if key.may_have_members() { ask(&["TYPE", name]).await? } else { Value::Null };
        let (of, words): (_, &[&str]) = match if let Value::Simple(text) = &named { &text[..] } else { b"string" } {
            b"none" => return Ok(None),
            b"hash" => (Some(Type::Hash), &["HGETALL", name]),
            b"set" => (Some(Type::Set), &["SMEMBERS", name]),
            b"zset" => (Some(Type::SortedSet), &["ZRANGE", name, "0", "-1", "WITHSCORES"]),
            b"list" => (Some(Type::List), &["LRANGE", name, "0", "-1"]),
            b"stream" => {
                let entries = streams::entries(&ask(&["XRANGE", name, "-", "+"]).await?);
                return Ok(Some(streams::found(entries.into_iter().map(|(_, value)| value))));
            }
            _ => (None, &["GET", name]),
        };
        match (of, ask(words).await?) {
            (Some(of), Value::Array(members)) => return Ok(of.parse(key, &members)),
            (None, value @ (Value::Null | Value::Bulk(_))) => return Ok(Found::of(&value)),
            (_, other) if is_wrong_type(&other) => {}
            (_, other) => return Err(Failure::Unknown(format!("an answer of another kind: {other:?}"))),
        }
    }
    Err(Failure::Refused("the type of the key keeps changing".to_owned()))
}

/// Returns whether an error only says what a key holds. That is an answer, and no [`Failure`].
pub fn is_answer(reply: &Value) -> bool {
    let is_about_group = |error: &[u8]| error.starts_with(b"NOGROUP") || error.starts_with(b"BUSYGROUP");
    is_wrong_type(reply) || matches!(reply, Value::Error(error) if is_about_group(error))
}

/// Returns whether a reply says that the key has another type.
pub fn is_wrong_type(reply: &Value) -> bool {
    matches!(reply, Value::Error(error) if error.starts_with(b"WRONGTYPE"))
}

impl Key {
    /// Returns whether the key may hold a collection.
    pub const fn may_have_members(self) -> bool {
        self.is_typed || matches!(self.kind, Kind::Members(_) | Kind::Stream | Kind::Fields)
    }
}

fn command(word: &str, key: &str, words: impl IntoIterator<Item = String>) -> Vec<String> {
    [word.to_owned(), key.to_owned()].into_iter().chain(words).collect()
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a {:?} of", self.of)?;
        for (value, count) in &self.batches {
            write!(f, " {value}")?;
            if *count != value.members() {
                write!(f, " ({count} of {})", value.members())?;
            }
        }
        self.last.map_or(Ok(()), |last| write!(f, " with {LAST} = {last}"))
    }
}

#[cfg(test)]
mod tests {
    use node_protocol::resp::Value;

    use super::Type;
    use crate::{
        history::{Found, Key},
        oracles::testing::{KEY, value},
    };

    #[test]
    fn a_batch_is_its_value_only_if_all_members_are_there() {
        let key = Key { is_typed: true, ..KEY };
        for (value, of) in (1..200).map(value).filter_map(|value| Some((value, value.type_at(key)?))) {
            let mut words = of.add("key", value).split_off(2);
            if of == Type::SortedSet {
                words.reverse();
            }
            let reply: Vec<_> = words.into_iter().map(|word| Value::Bulk(word.into())).collect();
            assert_eq!(of.parse(key, &reply), Some(Found::Value(value)));
            assert_ne!(of.parse(key, &reply[1 + usize::from(of.has_last())..]), Some(Found::Value(value)));
        }
    }
}
