//! What a node does only for nodes of older versions. Feeds and intakes call it before and after their usual steps, so
//! the merge needs no rule for a version.
//!
//! ```text
//! sending      the items that an older consumer gets
//! lives        values that a peer of protocol 3 knows under another stamp
//! corrections  merges that an older region would end otherwise
//! guesses      what an older source does not say about a whole slot
//! ```
//!
//! While such a node is linked, the [settings](crate::settings) also hold back the features that it lacks.

mod corrections;
pub(super) mod guesses;
pub(super) mod lives;
mod sending;

pub(super) use self::corrections::Correction;
pub use self::sending::Vocabulary;
