//! No key is lost without a reason, and no answer is wrong: ordinary operations, each with the faults that it meets.

mod changes;
mod copies;
mod expiries;
mod far_links;
mod flushes;
mod leases;
mod long_scripts;
mod memory;
mod old_disks;
mod proxy;
mod reach;
mod readiness;
mod replacements;
mod tracking;
mod waits;
