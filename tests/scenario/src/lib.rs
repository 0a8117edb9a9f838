//! Scenarios as text files, and the oracles that judge their results.
//!
//! A scenario says which regions exist, how far apart they are, what load they have, which faults happen when, and what
//! must still hold. An operator writes it as a file, and `meridian lab --scenario FILE` runs it with real processes.
//! This crate is the part without side effects:
//!
//! - [`document`] reads the file into a [`Scenario`], with [`target`], [`timeline`] and [`expectation`] for its
//!   sentences and [`settings`] for the configuration files that it names;
//! - [`load`] is the workload of scenarios and simulated worlds, [`key`] names its keys, and [`members`]
//!   turns its values into collections;
//! - [`history`], [`streams`], [`fields`] and [`messages`] record what the clients saw, and [`order`] derives the
//!   order of writes; [`misses`] says which keys a shortage of memory may take;
//! - [`oracles`] judge a history, one promise each, and [`verdict`] puts the result into words;
//! - [`linearizable`] decides whether a key was linearizable; [`rules`] makes alert rules faster.
//!
//! # Invariants
//! The crate uses no clock, no socket, no randomness of its own, and no file except the scenario, which the crate
//! `config` reads. Times are passed in as distances from the start of the run, and randomness as a seed. So a recorded
//! history always gets the same judgement, and handwritten histories can test an oracle.
//!
//! # What is left out on purpose
//! The lab runs the scenarios, not this crate. And the oracles use only what clients can see, so each violation is
//! something that a user could have observed. The one exception: a simulation tells the stamps of writes to
//! collections.

pub mod document;
pub mod expectation;
pub mod fields;
pub mod history;
pub mod key;
pub mod limits;
pub mod linearizable;
pub mod load;
pub mod members;
pub mod messages;
pub mod misses;
pub mod oracles;
pub mod order;
pub mod rules;
pub mod settings;
pub mod streams;
pub mod target;
pub mod timeline;
pub mod verdict;

pub use document::Scenario;
pub use expectation::Expectation;
pub use history::History;
pub use target::{LinkPath, Selection, Target};
pub use timeline::{Deed, Event};
