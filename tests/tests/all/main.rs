//! The consistency suite: whole regions as real processes, one file for each topic.
//!
//! Most tests wait for processes that wait for one another. In one program they run side by side.

mod around_a_cut;
mod capacity;
mod certificates;
mod channels;
mod clock_drift;
mod collections;
mod container;
mod decoders;
mod deployment_guide;
mod disks;
mod expiry;
mod failover;
mod fault_combinations;
mod fills;
mod first_deployment;
mod gateway;
mod late_writes;
mod linearizable;
mod linked_clusters;
mod losses;
mod manual;
mod membership;
mod messages;
mod notifications;
mod package;
mod pressure;
mod processes;
mod prometheus;
mod read_your_writes;
mod readme;
mod rebalance;
mod region_restart;
mod region_verify;
mod regions_come_and_go;
mod replication;
mod restamp;
mod restart;
mod scenarios;
mod scripts;
mod snapshots;
mod told_to_end;
mod upgrade;
mod wire;
