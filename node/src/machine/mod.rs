//! What the process knows of its machine, and asks of it.

pub(crate) mod allocator;
pub mod container;
pub(crate) mod crowding;
pub mod process;
pub mod rests;
pub mod unix_socket;
