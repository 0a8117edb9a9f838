//! Zones: which nodes may fail together, and what a region would lose with one of them.
//!
//! Zones are not part of the map, so nodes of all versions apply the same commands. Each node announces its own with
//! the region's settings.

use std::collections::{BTreeMap, BTreeSet};

use super::{ClusterMap, Health, NodeId, ShardId};

/// The zones of the nodes that have one.
pub type Zones = BTreeMap<NodeId, String>;

/// Something that the failure of one zone would cost, or may.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ZoneRisk {
    /// All nodes of a shard that are up lie in this zone.
    #[error("All working copies of shard {0} are in zone {1}.")]
    Shard(ShardId, String),
    /// The voters outside this zone are no majority.
    #[error("The cluster stops if zone {0} fails: the other voters are no majority.")]
    Voters(String),
    /// So many nodes name no zone, although others do.
    #[error("{0} of the nodes name no zone.")]
    Unknown(usize),
}

/// Returns the risks of a region; none if no node has a zone.
pub fn zone_risks(map: &ClusterMap, voters: &BTreeSet<NodeId>, zones: &Zones) -> Vec<ZoneRisk> {
    let unknown = map.nodes().filter(|(id, _)| !zones.contains_key(id)).count();
    if unknown == map.nodes().len() {
        return Vec::new();
    }
    let shard_risk = |shard: ShardId| {
        let up = map.nodes().filter(|(_, node)| node.shard == shard && node.health == Health::Up);
        let mut places = up.map(|(id, _)| zones.get(&id)).collect::<BTreeSet<_>>().into_iter();
        places.next().flatten().filter(|_| places.len() == 0).map(|zone| ZoneRisk::Shard(shard, zone.clone()))
    };
    let shards: BTreeSet<_> = map.owners().filter_map(|(_, owner)| owner).collect();
    let mut risks: Vec<_> = shards.into_iter().filter_map(shard_risk).collect();
    risks.extend(decisive_zone(voters, zones).map(|zone| ZoneRisk::Voters(zone.to_owned())));
    risks.extend((unknown > 0).then_some(ZoneRisk::Unknown(unknown)));
    risks
}

/// Returns a zone without which the voters have no majority.
pub(crate) fn decisive_zone<'z>(voters: &BTreeSet<NodeId>, zones: &'z Zones) -> Option<&'z str> {
    let named = || voters.iter().filter_map(|id| zones.get(id));
    named().find(|zone| 2 * named().filter(|other| other == zone).count() >= voters.len()).map(String::as_str)
}
