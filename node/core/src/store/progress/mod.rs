//! How far each node has seen the others, and what may therefore be forgotten.

mod column;
pub(super) mod doubt;
pub(super) mod frontier;
pub(super) mod lives;
mod relayed;
pub(super) mod seen;
