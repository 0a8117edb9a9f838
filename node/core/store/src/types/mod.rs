//! How the types of Redis are written as the names and values of [members](crate::Shape).
//!
//! | type | name | value |
//! |---|---|---|
//! | hash | the field | its value |
//! | set | the element | empty |
//! | sorted set | the element | its [score](score::Score) |
//! | list | its [position](list) | the element |
//! | stream | [several kinds](stream) | |
//! | counter | empty | the string |
//!
//! [Places](geo) are scores, and a [HyperLogLog](hyperloglog) is a string.

pub mod geo;
pub mod hyperloglog;
pub mod list;
pub mod score;
pub mod stream;
pub mod sum;
