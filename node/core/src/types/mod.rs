//! How the types of Redis are written as the names and values of [members](crate::store::Shape).
//!
//! | type | name | value |
//! |---|---|---|
//! | hash | the field | its value |
//! | set | the element | empty |
//! | sorted set | the element | its [score](score::Score) |
//! | list | its [position](list) | the element |
//! | counter | empty | the string |

pub mod list;
pub mod score;
pub mod sum;
