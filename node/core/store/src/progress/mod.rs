//! How far each node has seen the others, and what may therefore be forgotten.

mod column;
pub(super) mod doubt;
mod floor;
pub(super) mod incarnations;
mod known;
mod matrix;
mod relayed;
mod seen;
mod sketch;
mod succession;
mod traces;

pub use self::{
    doubt::Forgotten,
    incarnations::Forgetting,
    matrix::{Claim, Matrix},
    seen::{Seen, SeenTable},
    succession::Succession,
    traces::are_traces,
};
pub(super) use self::{
    doubt::{all_of, is_real},
    floor::{FloorParts, Untraced},
    known::Known,
    traces::{Form, Told, Trace, Traces, Write},
};
