//! A value of any type, whatever its encoding was.

use std::borrow::Cow;

use crate::stream::Stream;

/// Bytes that are borrowed from the input where it has them as they are.
pub type Bytes<'a> = Cow<'a, [u8]>;

/// The value of a key. Readers do not look for members that occur twice.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    /// A string, which may be a bitmap or a HyperLogLog.
    String(Bytes<'a>),
    /// The elements of a list, from left to right.
    List(Vec<Bytes<'a>>),
    /// The members of a set.
    Set(Vec<Bytes<'a>>),
    /// The members of a sorted set, with their scores. No score is NaN.
    SortedSet(Vec<(Bytes<'a>, f64)>),
    /// The fields of a hash.
    Hash(Vec<Field<'a>>),
    /// A stream.
    Stream(Box<Stream<'a>>),
    /// The name of a type whose content is not read: that of a module, or `array`.
    Foreign(String),
}

/// A field of a hash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Field<'a> {
    /// Its name.
    pub name: Bytes<'a>,
    /// Its value.
    pub value: Bytes<'a>,
    /// When it expires, in milliseconds since the Unix epoch.
    pub expiry_ms: Option<u64>,
}

impl Value<'_> {
    /// Returns whether this is a collection without members, which no key can hold. A stream may have no entries.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::List(members) | Self::Set(members) => members.is_empty(),
            Self::SortedSet(members) => members.is_empty(),
            Self::Hash(fields) => fields.is_empty(),
            Self::String(_) | Self::Stream(_) | Self::Foreign(_) => false,
        }
    }

    /// Returns whether this is a hash with a field that expires.
    pub fn has_expiring_fields(&self) -> bool {
        matches!(self, Self::Hash(fields) if fields.iter().any(|field| field.expiry_ms.is_some()))
    }

    /// Sorts the members whose order has no meaning, so that equal values compare as equal.
    pub fn sort(&mut self) {
        match self {
            Self::Set(members) => members.sort_unstable(),
            Self::SortedSet(members) => members.sort_unstable_by(|one, other| one.0.cmp(&other.0)),
            Self::Hash(fields) => fields.sort_unstable(),
            Self::Stream(stream) => {
                stream.groups.sort_unstable_by(|one, other| one.name.cmp(&other.name));
                for group in &mut stream.groups {
                    group.consumers.sort_unstable_by(|one, other| one.name.cmp(&other.name));
                }
            }
            Self::String(_) | Self::List(_) | Self::Foreign(_) => {}
        }
    }
}
