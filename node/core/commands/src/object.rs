//! Information about a value other than its content: OBJECT and MEMORY USAGE.
//!
//! ```text
//! OBJECT ENCODING key                 as Redis would store it: `int`, `embstr` or `raw`
//! OBJECT FREQ key                     how often it was used, on Redis's logarithmic scale of 255
//! OBJECT IDLETIME key                 seconds since it was last used
//! OBJECT REFCOUNT key                 1
//! MEMORY USAGE key [SAMPLES n]        bytes that the entry costs
//! ```
//!
//! All of them reply null for an absent key, and none counts as a use. Values have only one encoding here; ENCODING
//! replies what tools expect, according to the value alone. Redis also considers the history of a value (the result of
//! APPEND stays `raw`). It also shares small integers, whose REFCOUNT is then 2147483647; here nothing is shared.
//!
//! The eviction policy determines whether FREQ or IDLETIME is known, since an entry has room for only one of them.

use node_protocol::number;
use node_store::{
    Access, Shape, Usage,
    keyspace::{Key, Value},
};

use super::{Call, CommandError, Done, integer};

/// The greatest length in bytes at which Redis stores a string in one block with its header.
const EMBEDDED_BYTES_MAX: usize = 44;

/// `OBJECT ENCODING key`
///
/// # Errors
/// None.
pub fn encoding(call: &mut Call<'_, '_, '_>) -> Done {
    let encoding = call.keyspace.with(&call.args[2], |mut key| encoding_of(&mut key));
    call.reply.bulk_or_null(encoding.map(str::as_bytes));
    Ok(())
}

/// `OBJECT FREQ key`
///
/// # Errors
/// If the policy is not an LFU policy and the key exists.
pub fn freq(call: &mut Call<'_, '_, '_>) -> Done {
    let known = call.keyspace.store().settings().policy().is_lfu();
    reply_access(call, |access| known.then_some(access.frequency.into()).ok_or(CommandError::Other(NO_FREQUENCY)))
}

/// `OBJECT IDLETIME key`
///
/// # Errors
/// If the policy is an LFU policy and the key exists.
pub fn idletime(call: &mut Call<'_, '_, '_>) -> Done {
    let usage = call.keyspace.store().settings().usage();
    reply_access(call, |access| match usage {
        Usage::Time => Ok(i64::try_from(access.idle_seconds).unwrap_or(i64::MAX)),
        Usage::Frequency => Err(CommandError::Other(NO_IDLE_TIME)),
        Usage::Queues => Err(CommandError::Other("The policy allkeys-s3fifo is selected, idle time not tracked.")),
    })
}

/// `OBJECT REFCOUNT key`
///
/// # Errors
/// None.
pub fn refcount(call: &mut Call<'_, '_, '_>) -> Done {
    let count = call.keyspace.with(&call.args[2], |mut key| key.probe().map(|_| 1));
    reply_integer_or_null(call, count)
}

/// `MEMORY USAGE key [SAMPLES n]`
///
/// # Errors
/// [`CommandError::Syntax`], [`CommandError::NotAnInteger`]. The number of samples is checked but not used.
pub fn memory_usage(call: &mut Call<'_, '_, '_>) -> Done {
    let mut options = call.args.from(3).iter();
    while let Some(option) = options.next() {
        let samples = options.next().filter(|_| option.eq_ignore_ascii_case(b"samples")).ok_or(CommandError::Syntax)?;
        if integer(samples)? < 0 {
            return Err(CommandError::Syntax);
        }
    }
    let bytes = call.keyspace.with(&call.args[2], |mut key| key.memory_bytes());
    reply_integer_or_null(call, bytes.map(|bytes| bytes as i64))
}

fn reply_access(call: &mut Call<'_, '_, '_>, measure: impl Fn(Access) -> Result<i64, CommandError>) -> Done {
    let access = call.keyspace.with(&call.args[2], |mut key| key.access());
    let number = access.map(measure).transpose()?;
    reply_integer_or_null(call, number)
}

fn reply_integer_or_null(call: &mut Call<'_, '_, '_>, number: Option<i64>) -> Done {
    match number {
        Some(number) => call.reply.integer(number),
        None => call.reply.null(),
    }
    Ok(())
}

/// Returns how Redis would store the value of a key.
pub fn encoding_of(key: &mut Key<'_>) -> Option<&'static str> {
    let view = match key.peek()? {
        Value::String(found) if number::parse_i64(found.value).is_some() => return Some("int"),
        Value::String(found) => return Some(if found.value.len() <= EMBEDDED_BYTES_MAX { "embstr" } else { "raw" }),
        Value::Collection(shape) => key.peek_collection(shape).ok()?,
    };
    Some(match (view.shape(), view.is_packed()) {
        (Shape::Set, true) if view.iter().all(|(name, _)| number::parse_i64(name).is_some()) => "intset",
        (Shape::Stream, _) => "stream",
        (Shape::Counter | Shape::Bytes | Shape::Sketch, _) | (_, true) => "listpack",
        (Shape::Hash | Shape::Set, false) => "hashtable",
        (Shape::SortedSet, false) => "skiplist",
        (Shape::List, false) => "quicklist",
    })
}

const NO_FREQUENCY: &str = "An LFU maxmemory policy is not selected, access frequency not tracked. Please note that \
    when switching between policies at runtime LRU and LFU data will take some time to adjust.";
const NO_IDLE_TIME: &str = "An LFU maxmemory policy is selected, idle time not tracked. Please note that when \
    switching between policies at runtime LRU and LFU data will take some time to adjust.";

#[cfg(test)]
mod tests {
    use node_store::EvictionPolicy;

    use crate::testing::Server;

    #[test]
    fn encodings_follow_the_value() {
        let mut server = Server::new();
        for (value, encoding) in [
            ("123", "int"),
            ("-9223372036854775808", "int"),
            ("9223372036854775808", "embstr"),
            ("01", "embstr"),
            ("''", "embstr"),
            (&"x".repeat(44), "embstr"),
            (&"x".repeat(45), "raw"),
        ] {
            server.gives(&[(&format!("SET k {value}"), "OK"), ("OBJECT ENCODING k", &format!("'{encoding}'"))]);
        }
    }

    #[test]
    fn absent_keys_reply_null() {
        for question in ["OBJECT ENCODING", "OBJECT FREQ", "OBJECT IDLETIME", "OBJECT REFCOUNT", "MEMORY USAGE"] {
            let mut server = Server::new();
            server.gives(&[(&format!("{question} k"), "nil"), ("SET k v PX 1", "OK")]);
            server.wait_ms(2);
            server.gives(&[(&format!("{question} k"), "nil")]);
        }
    }

    #[test]
    fn known_access_data_depends_on_the_policy() {
        let mut server = Server::new();
        server.gives(&[("SET k v", "OK"), ("OBJECT REFCOUNT k", "1"), ("OBJECT IDLETIME k", "0")]);
        server.wait_ms(3_000);
        server.gives(&[("OBJECT IDLETIME k", "3"), ("OBJECT IDLETIME k", "3")]);
        assert!(server.send("OBJECT FREQ k").starts_with("-ERR An LFU maxmemory policy is not selected"));
        server.set_policy(EvictionPolicy::AllKeysLfu);
        server.gives(&[("SET l v", "OK"), ("OBJECT FREQ l", "5")]);
        assert!(server.send("OBJECT IDLETIME l").starts_with("-ERR An LFU maxmemory policy is selected"));
    }

    #[test]
    fn memory_usage_grows_with_the_value() {
        let mut server = Server::new();
        server.gives(&[("SET k v", "OK"), ("SETRANGE l 9999 x", "10000")]);
        let bytes = |reply: String| reply.parse::<usize>().unwrap();
        let (small, large) = (bytes(server.send("MEMORY USAGE k")), bytes(server.send("MEMORY USAGE l SAMPLES 0")));
        assert!(small < 100 && large >= 10_000, "{small}, {large}");
        for (options, error) in [
            ("SAMPLES", "-ERR syntax error"),
            ("SAMPLES -1", "-ERR syntax error"),
            ("SAMPLES x", "-ERR value is not an integer or out of range"),
            ("SAMPLES 1 x", "-ERR syntax error"),
            ("x 1", "-ERR syntax error"),
        ] {
            server.gives(&[(&format!("MEMORY USAGE k {options}"), error)]);
        }
    }
}
