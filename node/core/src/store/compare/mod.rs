//! Comparing the data of two regions.

pub(super) mod digest;
pub(super) mod rows;
