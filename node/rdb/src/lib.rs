//! The formats in which Redis and Valkey serialize data: RDB files, and the payloads of DUMP and FUNCTION DUMP.
//!
//! - [`Reader`] reads a file item by item, from bytes as they arrive. It knows the versions up to 14 (Redis 8.8), and
//!   Valkey's version 80. It reads version 15 as 14: a new encoding gets a new type, and that is an error.
//! - [`Writer`] writes a file, in the plainest encodings.
//! - [`payload`] reads and writes single values, and libraries of functions.
//!
//! No input is trusted. Every reader has a budget of memory for one value, and checks each claimed size against it
//! before it allocates. A value that only a module or a later Redis understands is returned as [`Value::Foreign`], with
//! the name of its type.
//!
//! The formats have no specification. `rdb.c`, `listpack.c` and `t_stream.c` of Redis define them, and the tests compare
//! this package with real servers.

mod codes;
mod decode;
mod encode;
mod file;
mod input;
mod lzf;
mod packed;
pub mod payload;
pub mod stream;
mod value;

pub use codes::Dialect;
pub use file::{Entry, Item, Reader, Writer};
pub use value::{Bytes, Field, Value};

/// Why bytes cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes do not begin as an RDB file does.
    #[error("not an RDB file")]
    NotRdb,
    /// The format has a version that is not known.
    #[error("RDB version {0} is not supported")]
    Version(u16),
    /// The checksum does not match the content.
    #[error("the checksum is wrong")]
    Checksum,
    /// The bytes end within an item.
    #[error("the data ends too early")]
    Truncated,
    /// An item needs more memory than the budget allows, or claims to.
    #[error("a value is larger than the limit")]
    TooLarge,
    /// An item has an unknown type, so its end cannot be found.
    #[error("RDB type {0} is not supported")]
    UnknownType(u8),
    /// Valkey wrote the file while it held only a part of some slots.
    #[error("the server was importing slots; try again after the migration")]
    SlotImport,
    /// The named part breaks the rules of its encoding.
    #[error("invalid {0}")]
    Invalid(&'static str),
}

type Result<T> = std::result::Result<T, Error>;
