//! Homes: which one region carries out the writes of a key. `docs/homes.md` has the promises and why they hold.
//!
//! ```text
//! charter  the rules of a region, and whether two regions agree
//! titles   the moves of homes, as a region has agreed on them
//! table    what a node does with a key, given all that
//! errand   what regions send each other
//! ```
//!
//! Regions share no consensus. There is still one home at most, since a home only ever leaves by its own decision, and
//! a region only begins as a home once all others agree, or the former home has let go.

mod charter;
mod errand;
mod table;
#[cfg(test)]
mod tests;
mod titles;

pub use self::{
    charter::{Charter, HomeRule, Keys},
    errand::{Errand, ErrandFrame, Guest, Outcome},
    table::{Facts, Home, Standing, Table, Unconfirmed},
    titles::{HomeChange, HomeRefused, Title, Titles},
};
