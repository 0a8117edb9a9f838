//! The tools of the cross-region test suite: real regions with real network cuts between them.
//!
//! The tests next to this crate run whole regions as ordinary processes, connected through a simulated WAN. The
//! processes do not know that they are tested. The tests see them only from outside: as clients, through the Redis
//! protocol; as operators, through the admin port and Prometheus; as a cable cut, through the control of the WAN; and
//! as a power cut, through SIGKILL. So the results hold for the program that is shipped.
//!
//! # How to write a test
//! [`with_lab`] starts a lab (`meridian lab --json`) on its own ports and passes it to the test. If the test fails, its
//! message includes the last log lines of every process. Tests wait for conditions, with a generous deadline that says
//! nothing about speed ([`until`]). A test with random choices prints its seed and how to replay it ([`Seed`]).
//!
//! # What is left out on purpose
//! Speed, which benches measure, and faults that only thousands of schedules reveal. The simulated suite runs those
//! schedules in virtual time; the few runs here show that the real processes work together.

mod binary;
mod client;
mod clients;
pub mod decoders;
mod deployment;
mod entries;
mod http;
mod keys;
mod lab;
mod load;
mod lone;
mod machines;
mod members;
mod newcomer;
mod node;
mod operator;
mod process;
mod prometheus;
mod region;
mod released;
mod releases;
mod rolling;
mod scenarios;
mod seed;
mod share;
mod verified;
mod wait;
mod wan;

pub use binary::meridian;
pub use client::{Client, Failure, check_redirections_alone};
pub use clients::{Driven, clients, is_missing, node_js, program, python};
pub use deployment::{Deployment, with_deployment};
pub use entries::{Entry, delete, entries, set, until_same_entries};
pub use http::{read_json, read_text};
pub use keys::{KEY, Keys};
pub use lab::{Lab, of_one_node, with_lab};
pub use load::{Load, Promise, Written};
pub use lone::{LoneNode, info};
pub use machines::{Machines, Network, OneWayCut, has_namespaces, with_machines};
pub use members::{ListedNode, key_of, members, replica_of, until_feeds, until_follows, until_members};
pub use node::{LinkIn, LinkOut, Links, Node, Status};
pub use operator::{fail_over, operate, operate_regions, until_status};
pub use process::{
    ChildProcess, CpuTime, Frozen, is_running, kill, pin, pin_threads, terminate, thread_times, unpin, until_gone,
};
pub use prometheus::{Alert, Prometheus};
pub use region::{Gateway, Region};
pub use released::{Build, Builds, with_released_lab};
pub use releases::Release;
pub use scenarios::{ScenarioRun, run_scenario};
pub use seed::{Seed, sample};
pub use verified::{Differing, Said, Verified, verify};
pub use wait::{DEADLINE, meanwhile, until};
pub use wan::Wan;

/// Returns whether a program is on the search path. If not, prints that what needs it is skipped.
pub fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_found = std::env::split_paths(&path).any(|folder| folder.join(program).exists());
    if !is_found {
        note(&format!("SKIPPED: {program} is not installed"));
    }
    is_found
}

/// Prints a message that is worth reading even when the test passes.
pub fn note(text: &str) {
    use std::io::Write;
    // Directly to stderr: the test harness hides what a passing test prints. A closed stderr is not an error.
    let _ = writeln!(std::io::stderr(), "{text}");
}
