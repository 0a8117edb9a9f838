//! What is stored and sent, and the rules that decide between two versions. Nothing here knows where it is kept.

pub(super) mod address;
pub(super) mod conflicts;
pub(super) mod fill;
pub(super) mod flush;
pub(super) mod prefixes;
pub(super) mod record;
pub(super) mod regions;
