//! Fills, reach, compression and tracked keys, in timed worlds of three regions.

mod cache;
mod compression;
mod reach;
mod rules;
mod staleness;
mod stampede;
mod tracking;
