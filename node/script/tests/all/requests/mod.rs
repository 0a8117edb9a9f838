//! The requests that show what scripts can do, for all tests that compare a server with Redis.
//!
//! * `list.txt` has a request on a line, as one types it to the server. Below it are Redis 7.0.15's reply in RESP2,
//!   after `2`, and the one in RESP3, after `3`, if that is another one. Special bytes are escaped as in Rust. Order
//!   matters, since some requests use what others have left.
//! * [`random`] makes requests from a seed.
//! * [`redis`] starts the server that knows the right replies.

pub(crate) mod random;
pub(crate) mod redis;

use node_protocol::resp::{ArgsBuf, Limits, Parsed, Parser, Protocol};

/// The list itself.
pub(crate) const LIST: &str = include_str!("list.txt");

/// A request and what Redis replies.
pub(crate) struct Case {
    /// The line as it is in the file.
    pub(crate) line: String,
    /// Its words.
    pub(crate) request: ArgsBuf,
    /// The reply, escaped, in RESP2 and in RESP3.
    pub(crate) replies: [String; 2],
}

impl Case {
    /// Returns the reply in a protocol, escaped.
    pub(crate) fn reply(&self, protocol: Protocol) -> &str {
        &self.replies[usize::from(protocol.version()) - 2]
    }
}

/// Reads the list.
///
/// # Panics
/// If a line is neither a request nor a reply.
pub(crate) fn read() -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    for line in LIST.lines().filter(|line| is_case(line)) {
        let last = cases.last_mut();
        match (line.split_at_checked(2), last) {
            (Some(("2 ", reply)), Some(case)) => case.replies = [reply, reply].map(str::to_owned),
            (Some(("3 ", reply)), Some(case)) => case.replies[1] = reply.to_owned(),
            _ => cases.push(Case { line: line.to_owned(), request: words(line), replies: Default::default() }),
        }
    }
    cases
}

/// Returns whether a line of the list is neither a comment nor empty.
pub(crate) fn is_case(line: &str) -> bool {
    !line.is_empty() && !line.starts_with('#')
}

/// Splits a line as a server does.
pub(crate) fn words(line: &str) -> ArgsBuf {
    match Parser::new().parse(format!("{line}\n").as_bytes(), &Limits::DEFAULT) {
        Ok(Parsed::Request { args, .. }) => args.into(),
        other => panic!("not a request: {line}: {other:?}"),
    }
}
