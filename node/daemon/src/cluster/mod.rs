//! The tasks of a node in its region's cluster: the I/O around [`node_cluster`].
//!
//! ```text
//! start         starts and stops them
//! agent         drives the node's sequencer, which follows the cluster map, and reports to the leader
//! clocks        checks whether this node's clock disagrees with the rest of the region
//! control_loop  the leader's loop: takes in reports, sends answers and proposes commands
//! gossip        finds nodes that have failed
//! ```
//! They publish what commands need in a [`Cluster`](meridian_node::parts::cluster::Cluster). A lone node runs none of
//! them.

mod agent;
mod clocks;
mod control_loop;
mod finding;
mod gossip;
mod hand_over;
mod outside;
mod regions;
pub(crate) mod start;
mod step_aside;
mod texts;
mod work;

#[cfg(test)]
mod proxy_tests;
#[cfg(test)]
mod testing;
