//! Simulates whole regions in one thread and in virtual time, from one seed.

mod agenda;
mod broken;
mod journal;
mod names;
#[path = "../../../node/core/store/tests/store/support/parcel.rs"]
mod parcel;
mod region;
mod watch;
mod world;

pub use broken::Broken;
pub use region::{Region, voters};
pub use world::{Verdict, World, WorldOptions};
