//! The store from outside: its laws, and seeded worlds of several stores.

mod conflicts;
mod eviction;
mod feeds;
mod fills;
mod forgetting;
mod laws;
mod layers;
mod losses;
mod news;
mod parts;
mod spans;
mod support;
mod waits;
mod world;
