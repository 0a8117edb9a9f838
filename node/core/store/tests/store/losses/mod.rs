//! No key is lost without a reason, and no receiver shows a state that its sender never had.

mod absences;
mod changes;
mod collections;
mod copies;
mod emptied;
mod evictions;
mod expiries;
mod fields;
mod flushes;
mod full;
mod incarnations;
mod lifetimes;
mod long_cuts;
mod mirrors;
mod outages;
mod owners;
mod recreations;
mod refills;
mod relays;
mod remainders;
mod removals;
mod repetitions;
mod replacements;
mod restamps;
mod returns;
mod strangers;
mod streams;
mod succession;
mod trace_times;
mod traces;
mod unsent;

use crate::support::nodes::{
    Link, ask, digest, evict, fill, forget_early, links, members, node, read, replica_among, replica_of, run, send_all,
    settle, settle_and_ask, settle_first, tend, the_slot,
};
