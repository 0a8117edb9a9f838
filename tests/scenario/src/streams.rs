//! What clients saw of streams. All regions add to each, trim it, and consume it in one group.
//!
//! Each entry has one field, whose value names its writer. These steps are kept apart from the operations on other
//! keys, since only [one oracle](crate::oracles::streams) judges them.

use std::time::Duration;

use node_protocol::resp::Value;
use node_store::types::stream::Id;

use crate::history::{Found, Key, RegionIndex, ValueId};

/// The most entries that a consumer takes at once.
pub const TAKEN_MAX: usize = 4;

/// A request about a stream that was not refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The region that the client asked.
    pub region: RegionIndex,
    /// The stream.
    pub key: Key,
    /// When the client sent the request.
    pub called: Duration,
    /// When it received the reply, or gave up.
    pub returned: Duration,
    /// What it did.
    pub what: What,
}

/// The request of a step, and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// `XADD`, and the id if the reply came.
    Add(ValueId, Option<Id>),
    /// `XTRIM` of the entries before this id.
    Trim(Id),
    /// `XREADGROUP`, and `XRANGE` in the same transaction.
    Take {
        /// What the consumer got.
        taken: Vec<Entry>,
        /// What the stream had.
        shown: Vec<Entry>,
    },
    /// The same without a reply.
    MayTake,
}

/// An entry: its id, and its value if a client can have written that.
pub type Entry = (Id, Option<ValueId>);

/// Parses a list of entries. Anything else has none.
pub fn entries(reply: &Value) -> Vec<Entry> {
    let entry = |entry: &Value| {
        let [id, fields] = elements(entry) else { return None };
        let value = elements(fields).last().and_then(Found::of);
        Some((id_in(id)?, if let Some(Found::Value(value)) = value { Some(value) } else { None }))
    };
    elements(reply).iter().map(|it| entry(it).unwrap_or((Id::MIN, None))).collect()
}

/// Returns what a stream with these entries counts as.
pub fn found(values: impl Iterator<Item = Option<ValueId>>) -> Found {
    values.collect::<Option<_>>().map_or_else(|| Found::Unexpected("an entry of no client".to_owned()), Found::Entries)
}

/// Parses a reply that is an id.
pub fn id_in(reply: &Value) -> Option<Id> {
    if let Value::Bulk(text) = reply { Id::parse(text, 0) } else { None }
}

/// Returns the elements of a reply that is an array.
pub fn elements(reply: &Value) -> &[Value] {
    if let Value::Array(elements) = reply { elements } else { &[] }
}
