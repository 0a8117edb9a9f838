//! What is stored and sent, and the rules that decide between two versions. Nothing here knows where it is kept.

mod address;
mod conflicts;
mod fill;
mod flush;
mod prefixes;
mod record;
mod regions;
mod sabotage;

pub(super) use self::regions::{bit, regions_in, regions_of};
pub use self::{
    address::{Address, KeyHash},
    conflicts::{Clash, Conflict, Ledger},
    fill::{Fill, Terms},
    flush::Flush,
    prefixes::{Prefixes, Reach, Rule},
    record::{
        Change, Expiry, Kind, Life, Outcome, Part, PartOutcome, Record, State, Version, merge, merge_part,
        merge_where_partial,
    },
    sabotage::Sabotage,
};
