//! The errors of commands, with the texts of Redis, since clients match on them.

use node_store::{EditError, HeapFull, OutOfMemory, keyspace::WrongType, types::hyperloglog::BadSketch};

/// The reason why a command was not executed. It displays as Redis's reply, beginning with the error code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The arguments do not follow the syntax.
    #[error("ERR syntax error")]
    Syntax,
    /// The command table allows this number of arguments, but the command's syntax does not.
    #[error("ERR wrong number of arguments for '{0}' command")]
    WrongArity(&'static str),
    /// An argument or a value is not a 64-bit integer.
    #[error("ERR value is not an integer or out of range")]
    NotAnInteger,
    /// An argument or a value is not a number.
    #[error("ERR value is not a valid float")]
    NotAFloat,
    /// The result of an addition does not fit into 64 bits.
    #[error("ERR increment or decrement would overflow")]
    Overflow,
    /// The result of an addition is not a finite number.
    #[error("ERR increment would produce NaN or Infinity")]
    NotFinite,
    /// An expiry is not positive or too far away.
    #[error("ERR invalid expire time in '{0}' command")]
    InvalidExpiry(&'static str),
    /// A value would be longer than allowed.
    #[error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")]
    TooLong,
    /// An offset is negative.
    #[error("ERR offset is out of range")]
    OffsetOutOfRange,
    /// A required key does not exist.
    #[error("ERR no such key")]
    NoSuchKey,
    /// RESTORE may not replace the value of its key.
    #[error("BUSYKEY Target key name already exists.")]
    BusyKey,
    /// A cursor of SCAN is not a number, or is one that SCAN never returns.
    #[error("ERR invalid cursor")]
    InvalidCursor,
    /// An unknown option of EXPIRE, as spelled by the client. Bytes that are not UTF-8 are replaced.
    #[error("ERR Unsupported option {0}")]
    UnsupportedOption(String),
    /// A command that combines sorted sets got none.
    #[error("ERR at least 1 input key is needed for '{0}' command")]
    NoInputKey(&'static str),
    /// A key holds another type.
    #[error(transparent)]
    WrongType(#[from] WrongType),
    /// A string is no HyperLogLog.
    #[error(transparent)]
    BadSketch(#[from] BadSketch),
    /// Memory is full and the eviction policy allows nothing to be dropped.
    #[error("OOM {0}.")]
    OutOfMemory(#[from] OutOfMemory),
    /// The store cannot take another entry.
    #[error("OOM {0}.")]
    HeapFull(#[from] HeapFull),
    /// An older node could not hold a collection.
    #[error(
        "ERR hashes, sets, sorted sets, lists and streams need version 0.3.0 or later on all nodes, gateways and regions"
    )]
    NoCollections,
    /// Anything else, with Redis's text.
    #[error("ERR {0}")]
    Other(&'static str),
    /// The same, with parts of the request in the text.
    #[error("ERR {0}")]
    Composed(String),
}

impl From<EditError> for CommandError {
    fn from(error: EditError) -> Self {
        match error {
            EditError::WrongShape => WrongType.into(),
            EditError::Refused => Self::NoCollections,
            EditError::HeapFull => HeapFull.into(),
        }
    }
}
