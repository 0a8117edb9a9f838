//! What clients saw of hashes whose fields expire. All regions set, extend and remove the same few fields.
//!
//! These steps are kept apart from the operations on other keys, since only [one oracle](crate::oracles::fields) judges
//! them.

use std::{fmt, time::Duration};

use node_protocol::resp::Value;
use serde::Serialize;

use crate::{
    history::{ClientId, Found, Key, RegionIndex, ValueId},
    load::Failure,
    streams::elements,
};

/// The fields that all writers compete for.
pub const CONTESTED: [&str; 4] = ["a", "b", "c", "d"];
/// A time to live that outlasts every run.
pub const LONG: Duration = Duration::from_secs(7 * 24 * 3_600);

/// A request about such a hash that was not refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The client.
    pub client: ClientId,
    /// The region that the client asked.
    pub region: RegionIndex,
    /// The hash.
    pub key: Key,
    /// When the client sent the request.
    pub called: Duration,
    /// When it received the reply, or gave up.
    pub returned: Duration,
    /// Whether the reply came.
    pub is_done: bool,
    /// What it did.
    pub what: What,
}

/// The request of a step, and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// `HSETEX` of a field, perhaps with a time to live.
    Set(&'static str, ValueId, Option<Duration>),
    /// `HGETEX` of a field, the value that it has found unless the reply is missing, and the new time to live.
    Expire(&'static str, Option<ValueId>, Option<Duration>),
    /// `HDEL` of a field, or else `DEL`.
    Remove(Option<&'static str>),
    /// `HGETALL`.
    Read(Vec<Field>),
    /// A write to other fields.
    Other,
}

/// A field that a reader has found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Field {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: Found,
    /// When it expires, in milliseconds since 1970; negative if it does not, or if the reader has not asked.
    pub expires_ms: i64,
}

impl Field {
    /// Creates a field from its bytes.
    pub fn new(name: &[u8], value: &[u8], expires_ms: i64) -> Self {
        let [name, value] = [name, value].map(String::from_utf8_lossy);
        Self { name: name.into_owned(), value: Found::parse(&value), expires_ms }
    }
}

/// Parses the reply to `HGETALL`.
pub fn parse(reply: &Value) -> Vec<Field> {
    let field = |pair: &[Value]| match pair {
        [Value::Bulk(name), Value::Bulk(value)] => Field::new(name, value, -1),
        _ => Field::new(b"", b"", -1),
    };
    elements(reply).chunks(2).map(field).collect()
}

/// Returns what a hash with these fields counts as.
pub fn found(mut fields: Vec<Field>) -> Option<Found> {
    fields.sort_unstable();
    (!fields.is_empty()).then_some(Found::Fields(fields))
}

/// Reads the hash with this name, and the expiries of its fields. `ask` runs one command.
///
/// # Errors
/// The failure of a command.
pub async fn read(
    name: &str,
    mut ask: impl AsyncFnMut(&[&str]) -> Result<Value, Failure>,
) -> Result<Option<Found>, Failure> {
    let mut fields = parse(&ask(&["HGETALL", name]).await?);
    if !fields.is_empty() {
        let count = fields.len().to_string();
        let names = fields.iter().map(|field| field.name.as_str());
        let expiries =
            ask(&["HPEXPIRETIME", name, "FIELDS", &count].into_iter().chain(names).collect::<Vec<_>>()).await?;
        for (field, expiry) in fields.iter_mut().zip(elements(&expiries)) {
            field.expires_ms = if let Value::Integer(ms) = expiry { *ms } else { i64::MIN };
        }
    }
    Ok(found(fields))
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)?;
        if self.expires_ms < 0 { Ok(()) } else { write!(f, " until {}", self.expires_ms) }
    }
}
