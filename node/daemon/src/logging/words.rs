//! The words for values of the cluster in the log. Their debug forms show names of types, which tell operators nothing.

use node_cluster::{MapEvent, RegionChange, control::Response};

pub(crate) fn event(event: &MapEvent) -> String {
    match event {
        MapEvent::Founded => "the cluster was founded".to_owned(),
        MapEvent::Added(node) => format!("node {node} was added"),
        MapEvent::Removed(node) => format!("node {node} was removed"),
        MapEvent::Started(node, run) => format!("node {node} has started, in run {}", run.0),
        MapEvent::Failed(node) => format!("node {node} has failed"),
        MapEvent::Recovered(node) => format!("node {node} responds again"),
        MapEvent::Promoted(shard, node) => format!("node {node} is the primary of shard {shard}"),
        MapEvent::Moving(slots, shard) => format!("slots {slots} begin to move to shard {shard}"),
        MapEvent::Prepared(slots, shard) => format!("slots {slots} may be given to shard {shard}"),
        MapEvent::Unprepared(slots) => format!("slots {slots} may not be given yet"),
        MapEvent::Moved(slots, shard) => format!("slots {slots} belong to shard {shard}"),
        MapEvent::Stays(slots) => format!("slots {slots} stay with their shard"),
        MapEvent::Weighed(shard) => format!("shard {shard} has another weight"),
        MapEvent::Homes => "a home has moved".to_owned(),
        MapEvent::Regions => "the other regions have changed".to_owned(),
        MapEvent::Outlived(shard) => format!("shard {shard} continues in a new incarnation"),
        MapEvent::Restamped(shard) => format!("shard {shard} restamps its records"),
    }
}

pub(crate) fn change(change: &RegionChange) -> String {
    match change {
        RegionChange::Add(peer) => {
            format!("add or change region {} ({}) at [{}]", peer.name, peer.id, peer.addrs.join(", "))
        }
        RegionChange::Remove { region, .. } => format!("remove region {region}"),
    }
}

/// Returns why another node has not done what it was asked.
pub(crate) fn refusal(response: &Response) -> String {
    match response {
        Response::Refused(refused) => refused.to_string(),
        Response::Failed(reason) => reason.clone(),
        Response::NotHere(Some(address)) => format!("the node at {address} has to be asked"),
        Response::NotHere(None) => "it does not know which node has to be asked".to_owned(),
        _ => "its response does not fit the request".to_owned(),
    }
}
