//! Seeded simulations: of one region, and of worlds of linked regions.

mod kept;
mod region;
#[path = "../../../../node/core/store/tests/store/support/seeds.rs"]
mod seeds;
mod voters;
mod worlds;

/// Worlds spend a tenth of their time in the allocator of the system.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
