//! Groups nodes into shards: the layout of a new cluster.
//!
//! # Algorithm
//! Nodes are listed host by host, the host with the most nodes first, and dealt out to the shards in turn. Two nodes of
//! one host end up in the same shard only if that host has more nodes than there are shards, where no layout could
//! avoid it. Then each shard takes its primary from the host with the fewest primaries so far. Nodes of one host keep
//! the order in which they were named: on a single machine, the first ones become the primaries.
//!
//! If that leaves more nodes of one zone together than necessary, the hosts are listed zone by zone instead. Primaries
//! are spread over zones before they are spread over hosts.

use std::cmp::Reverse;

use node_cluster::{
    FoundShard, Founder, Id, ShardId, Zones,
    limits::WEIGHT_MAX,
    placement::{Share, place},
};

/// The weight of an ordinary shard, in percent.
pub(crate) const ORDINARY: u16 = 100;

/// Why nodes and weights make no layout.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LayoutError {
    /// The number of nodes is not a multiple of the shard size.
    #[error(
        "{nodes} nodes cannot be divided into shards of {size} (a primary and {}); name {}",
        replicas(.size - 1),
        nearest(*.nodes, *.size)
    )]
    Uneven {
        /// The number of nodes.
        nodes: usize,
        /// The number of nodes in a shard.
        size: usize,
    },
    /// Some shard would have no node.
    #[error("{nodes} nodes cannot make {shards} shards")]
    Shards {
        /// The number of nodes.
        nodes: usize,
        /// The number of shards.
        shards: usize,
    },
    /// The number of weights differs from the number of shards.
    #[error("{weights} weights are given for {shards} shards; give one for each, or none")]
    Weights {
        /// The number of weights.
        weights: usize,
        /// The number of shards.
        shards: usize,
    },
    /// A weight is out of range.
    #[error("a weight must be 1 to {WEIGHT_MAX} percent of an ordinary shard's")]
    Weight,
}

fn replicas(count: usize) -> String {
    if count == 1 { "1 replica".to_owned() } else { format!("{count} replicas") }
}

/// Returns the numbers of nodes nearest to `nodes` that make whole shards.
fn nearest(nodes: usize, size: usize) -> String {
    let fewer = nodes / size * size;
    let more = fewer.saturating_add(size);
    if fewer == 0 { more.to_string() } else { format!("{fewer} or {more}") }
}

/// Returns how many shards `nodes` nodes make if each primary has `replicas` replicas.
///
/// # Errors
/// [`LayoutError::Uneven`]
pub(crate) fn count(nodes: usize, replicas: usize) -> Result<usize, LayoutError> {
    let size = replicas.saturating_add(1);
    if nodes == 0 || !nodes.is_multiple_of(size) { Err(LayoutError::Uneven { nodes, size }) } else { Ok(nodes / size) }
}

/// Groups these nodes into `count` shards, whose sizes differ by one at most, and assigns the slots.
///
/// # Errors
/// [`LayoutError`]
pub(crate) fn shards(
    nodes: Vec<Founder>,
    zones: &Zones,
    count: usize,
    weights: &[u16],
    mut label: impl FnMut() -> Id,
) -> Result<Vec<FoundShard>, LayoutError> {
    if !(1..=nodes.len()).contains(&count) {
        return Err(LayoutError::Shards { nodes: nodes.len(), shards: count });
    }
    if !weights.is_empty() && weights.len() != count {
        return Err(LayoutError::Weights { weights: weights.len(), shards: count });
    }
    if weights.iter().any(|weight| !(1..=WEIGHT_MAX).contains(weight)) {
        return Err(LayoutError::Weight);
    }
    let weight = |index: usize| weights.get(index).copied().unwrap_or(ORDINARY);
    let share = |index| Share { shard: ShardId(index as u16), weight: weight(index) };
    let placement = place(&(0..count).map(share).collect::<Vec<_>>(), |_| None);
    let layouts = [&Zones::new(), zones].map(|zones| distribute(nodes.clone(), zones, count));
    let together = |nodes: &[Founder]| nodes.iter().map(|node| in_zone_of(node, nodes, zones)).sum::<usize>();
    let best = layouts.into_iter().min_by_key(|shards| shards.iter().map(|nodes| together(nodes)).sum::<usize>());
    let groups = with_primaries(best.unwrap_or_default(), zones);
    let shards = groups.into_iter().enumerate().map(|(index, nodes)| FoundShard {
        label: label(),
        nodes,
        slots: placement.slots(ShardId(index as u16)),
        weight: weight(index),
    });
    Ok(shards.collect())
}

/// Deals nodes out to `count` shards, with as few nodes of one zone or host in the same shard as possible.
fn distribute(nodes: Vec<Founder>, zones: &Zones, count: usize) -> Vec<Vec<Founder>> {
    let mut hosts: Vec<(String, Vec<Founder>)> = Vec::new();
    for node in nodes {
        let host = &node.addresses.host;
        match hosts.iter_mut().find(|(name, _)| name == host) {
            Some((_, nodes)) => nodes.push(node),
            None => hosts.push((host.clone(), vec![node])),
        }
    }
    hosts.sort_by_key(|(_, nodes)| Reverse(nodes.len()));
    let mut nodes: Vec<_> = hosts.into_iter().flat_map(|(_, nodes)| nodes).collect();
    nodes.sort_by_key(|node| zones.get(&node.id));
    let mut shards = vec![Vec::new(); count];
    for (index, node) in nodes.into_iter().enumerate() {
        shards[index % count].push(node);
    }
    shards
}

/// Puts a primary first in each shard: a node of the zone, and then of the host, with the fewest primaries so far.
fn with_primaries(mut shards: Vec<Vec<Founder>>, zones: &Zones) -> Vec<Vec<Founder>> {
    let mut primaries: Vec<Founder> = Vec::new();
    for nodes in &mut shards {
        let at_host = |node: &Founder| primaries.iter().filter(|it| it.addresses.host == node.addresses.host).count();
        let crowd = |node: &Founder| (in_zone_of(node, &primaries, zones), at_host(node));
        let chosen = (0..nodes.len()).min_by_key(|index| crowd(&nodes[*index])).unwrap_or(0);
        nodes[..=chosen].rotate_right(1);
        primaries.push(nodes[0].clone());
    }
    shards
}

/// Returns how many of the `others` are in the zone of a node.
fn in_zone_of(node: &Founder, others: &[Founder], zones: &Zones) -> usize {
    zones.get(&node.id).map_or(0, |zone| others.iter().filter(|other| zones.get(&other.id) == Some(zone)).count())
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use clock::{RegionId, Time};
    use node_cluster::{ClusterMap, FoundShard, Founder, Id, MapCommand};
    use proptest::prelude::{Just, Strategy, prop_assert, prop_assert_eq, proptest};

    use super::{LayoutError, count, shards};
    use crate::cluster::testing::founder;

    /// Generates nodes on several hosts, and the number of replicas of each primary.
    fn cases() -> impl Strategy<Value = (Vec<Founder>, usize)> {
        (1..6_usize, 0..4_usize).prop_flat_map(|(shards, replicas)| {
            let hosts = proptest::collection::vec(0..5_u8, shards * (replicas + 1));
            let nodes = hosts.prop_map(|hosts| {
                hosts.iter().zip(0..).map(|(host, index)| founder(index, &format!("host-{host}"))).collect()
            });
            (nodes, Just(replicas))
        })
    }

    fn laid_out(nodes: &[Founder], replicas: usize) -> Vec<FoundShard> {
        shards(nodes.to_vec(), &Default::default(), count(nodes.len(), replicas).unwrap(), &[], || {
            Id::from_bytes([7; 20])
        })
        .unwrap()
    }

    proptest! {
        #[test]
        fn the_map_accepts_every_layout((nodes, replicas) in cases()) {
            let shards = laid_out(&nodes, replicas);
            let named: BTreeSet<_> = shards.iter().flat_map(|shard| shard.nodes.iter().map(|node| node.id)).collect();
            prop_assert_eq!(named, nodes.iter().map(|node| node.id).collect());
            prop_assert!(shards.iter().all(|shard| shard.nodes.len() == replicas + 1));
            let region = RegionId::new(1).unwrap();
            let found = MapCommand::Found { region, shards, at: Time::from_unix_ms(1) };
            prop_assert!(ClusterMap::new().apply(&found).is_ok());
        }

        #[test]
        fn nodes_of_one_host_share_a_shard_only_if_unavoidable((nodes, replicas) in cases()) {
            let shards = laid_out(&nodes, replicas);
            let mut at_host = BTreeMap::new();
            nodes.iter().for_each(|node| *at_host.entry(&node.addresses.host).or_insert(0_usize) += 1);
            for shard in &shards {
                for (host, count) in &at_host {
                    let together = shard.nodes.iter().filter(|node| node.addresses.host == **host).count();
                    prop_assert!(together <= count.div_ceil(shards.len()), "{} of {} at {}", together, count, host);
                }
            }
        }

        #[test]
        fn on_one_host_the_first_nodes_become_primaries(count in 1..6_usize, replicas in 0..4_usize) {
            let nodes: Vec<_> = (0..count * (replicas + 1)).map(|index| founder(index as u8, "here")).collect();
            let primaries: Vec<_> = laid_out(&nodes, replicas).iter().map(|shard| shard.nodes[0].id).collect();
            let first: Vec<_> = nodes[..count].iter().map(|node| node.id).collect();
            prop_assert_eq!(primaries, first);
        }
    }

    #[test]
    fn primaries_are_spread_over_hosts() {
        let nodes: Vec<_> =
            [0, 0, 1, 1, 2, 2].iter().zip(0..).map(|(host, i)| founder(i, &format!("h{host}"))).collect();
        let hosts: BTreeSet<_> =
            laid_out(&nodes, 1).iter().map(|shard| shard.nodes[0].addresses.host.clone()).collect();
        assert_eq!(hosts.len(), 3);
    }

    #[test]
    fn slots_are_divided_by_weight() {
        let nodes = vec![founder(0, "a"), founder(1, "b")];
        let shards = shards(nodes, &Default::default(), 2, &[100, 300], || Id::from_bytes([7; 20])).unwrap();
        assert_eq!(shards.iter().map(|shard| shard.slots.len()).collect::<Vec<_>>(), [4_096, 12_288]);
    }

    #[test]
    fn impossible_layouts_are_refused_with_a_suggestion() {
        let nodes: Vec<_> = (0..5).map(|index| founder(index, "here")).collect();
        let of = |count, weights: &[u16]| {
            shards(nodes.clone(), &Default::default(), count, weights, || Id::from_bytes([7; 20]))
        };
        let error = count(5, 1).unwrap_err();
        let words = "5 nodes cannot be divided into shards of 2 (a primary and 1 replica); name 4 or 6";
        assert_eq!(error.to_string(), words);
        assert_eq!(of(5, &[1, 2]).unwrap_err(), LayoutError::Weights { weights: 2, shards: 5 });
        assert_eq!(of(1, &[0]).unwrap_err(), LayoutError::Weight);
        assert!(count(5, usize::MAX).is_err() && count(0, 0).is_err());
        assert!(of(0, &[]).is_err() && of(6, &[]).is_err());
    }

    #[test]
    fn nodes_that_are_left_over_become_further_replicas() {
        let nodes = (0..7).map(|index| founder(index, &format!("h{index}"))).collect();
        let shards = shards(nodes, &Default::default(), 3, &[], || Id::from_bytes([7; 20])).unwrap();
        assert_eq!(shards.iter().map(|shard| shard.nodes.len()).collect::<Vec<_>>(), [3, 2, 2]);
    }
}
