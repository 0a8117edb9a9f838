//! The choice of the nodes that vote in the region's Raft group. All others are learners.
//!
//! There are up to five voters, so that the group survives the loss of two and no decision waits for more disks than
//! necessary. Their number is odd, since an additional voter that makes it even tolerates no further loss. They are
//! spread over the zones, and then over the shards, since operators tend to place the nodes of one shard close
//! together. A node that answers replaces a voter that has failed. If there is no such node, the failed voter stays:
//! with fewer voters, the next loss would do more harm.
//!
//! A voter keeps its vote unless there is a reason against it. So choosing again from the result gives the same result,
//! and a node that returns changes nothing.
//!
//! # Regions of two nodes
//! With two voters, neither can decide without the other, and a single voter is a single point of failure. So when
//! exactly two nodes answer, a gateway votes with them: the *witness*. It holds no data, and its Raft state does not
//! outlive its process. If one of the two nodes fails, the other becomes the only voter, so that the region does not
//! depend on the gateway.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    id::NodeId,
    map::{ClusterMap, Health, Node},
    zones::{Zones, decisive_zone},
};
use crate::limits::VOTERS_MAX;

/// The Raft group as its leader sees it.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// The leader. It stays a voter if possible, since otherwise another leader would have to be elected.
    pub leader: Option<NodeId>,
    /// The members that vote at present.
    pub voters: BTreeSet<NodeId>,
    /// The members that have the log, or nearly all of it. If a member without the log became a voter and then failed
    /// to catch up, the group would stop whenever it needed that vote.
    pub ready: BTreeSet<NodeId>,
    /// The choice of [`choose_witness`].
    pub witness: Option<NodeId>,
    /// The zones of the nodes.
    pub zones: Zones,
}

/// Chooses the gateway that should join the group, from those that offer to vote. `members` are the group's present
/// members.
pub fn choose_witness(
    map: &ClusterMap,
    members: &BTreeSet<NodeId>,
    offers: impl Iterator<Item = NodeId>,
) -> Option<NodeId> {
    let up = map.nodes().filter(|(_, node)| node.health == Health::Up).count();
    offers.min_by_key(|id| (!members.contains(id), *id)).filter(|_| up == 2)
}

/// Chooses the voters of a region.
pub fn choose_voters(map: &ClusterMap, group: &Group) -> BTreeSet<NodeId> {
    let rank = |id, node: &Node| match node.health {
        Health::Up if group.leader == Some(id) => Some(Rank::Leads),
        Health::Up if group.voters.contains(&id) => Some(Rank::Votes),
        Health::Up if group.ready.contains(&id) => Some(Rank::Answers),
        Health::Failed if group.voters.contains(&id) => Some(Rank::VotesButFailed),
        Health::Up | Health::Failed => None,
    };
    let candidates: BTreeMap<NodeId, (Rank, &Node)> =
        map.nodes().filter_map(|(id, node)| Some((id, (rank(id, node)?, node)))).collect();
    let answering = candidates.iter().filter(|(_, (rank, _))| *rank < Rank::VotesButFailed).map(|(id, _)| *id);
    let answering: BTreeSet<NodeId> = answering.collect();
    let witness = group.witness.filter(|id| group.voters.contains(id) || group.ready.contains(id));
    match (answering.len(), witness) {
        (2, Some(witness)) => return answering.into_iter().chain([witness]).collect(),
        // The remaining node of a group of two nodes and a witness.
        (1, _) if group.voters.iter().any(|id| map.node(*id).is_none()) => return answering,
        _ => {}
    }
    let most = odd_up_to(candidates.len().min(VOTERS_MAX));
    let [many, few] = [most, most.min(3)].map(|wanted| spread(candidates.clone(), wanted, &group.zones));
    // Three voters in three zones outlast a zone, and five may not.
    let outlasts_zone = |voters| decisive_zone(voters, &group.zones).is_none();
    if !outlasts_zone(&many) && outlasts_zone(&few) { few } else { many }
}

/// Chooses so many of the candidates.
fn spread(mut candidates: BTreeMap<NodeId, (Rank, &Node)>, wanted: usize, zones: &Zones) -> BTreeSet<NodeId> {
    let mut voters = BTreeMap::new();
    while voters.len() < wanted {
        let best = candidates.iter().min_by_key(|(id, (rank, node))| {
            let in_zone = voters.keys().filter(|voter| zones.contains_key(id) && zones.get(voter) == zones.get(id));
            let in_shard = voters.values().filter(|shard| **shard == node.shard);
            (*rank == Rank::VotesButFailed, in_zone.count(), *rank, in_shard.count(), **id)
        });
        let Some((id, shard)) = best.map(|(id, (_, node))| (*id, node.shard)) else { break };
        candidates.remove(&id);
        voters.insert(id, shard);
    }
    voters.into_keys().collect()
}

/// The order in which candidates are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Leads,
    Votes,
    Answers,
    VotesButFailed,
}

/// Returns the greatest odd number that is at most `count`; zero for zero.
const fn odd_up_to(count: usize) -> usize {
    if count.is_multiple_of(2) { count.saturating_sub(1) } else { count }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clock::{RegionId, Time};
    use node_protocol::slot::{Slot, SlotSet};
    use proptest::prelude::*;

    use super::{Group, choose_voters, choose_witness};
    use crate::{Addresses, ClusterMap, FoundShard, Founder, Id, MapCommand, NodeId, Run, ZoneRisk, Zones, zone_risks};

    #[test]
    fn number_of_voters_is_odd_and_at_most_five() {
        for (shards, nodes, voters) in [(1, 1, 1), (1, 2, 1), (1, 3, 3), (2, 2, 3), (5, 1, 5), (3, 2, 5), (4, 3, 5)] {
            let chosen = choose(&map(shards, nodes), &BTreeSet::new());
            assert_eq!(chosen.len(), voters, "{shards} shards of {nodes}");
        }
        assert!(choose(&ClusterMap::new(), &BTreeSet::new()).is_empty());
    }

    #[test]
    fn voters_are_spread_over_shards() {
        let map = map(3, 3);
        let mut per_shard = [0; 3];
        for voter in choose(&map, &BTreeSet::new()) {
            per_shard[usize::from(map.shard_of(voter).unwrap().0.0)] += 1;
        }
        assert_eq!(per_shard, [2, 2, 1]);
    }

    proptest! {
        #[test]
        fn voters_outlast_any_of_three_zones_and_then_stay(mut places in proptest::collection::vec(0..3_u8, 5)) {
            places.extend(0..3);
            let map = map(4, 2);
            let zones: Zones = map.nodes().zip(places).map(|((id, _), zone)| (id, zone.to_string())).collect();
            let group = |voters| Group { voters, ready: zones.keys().copied().collect(), zones: zones.clone(), ..Group::default() };
            let chosen = choose_voters(&map, &group(choose(&map, &BTreeSet::new())));
            prop_assert!(!zone_risks(&map, &chosen, &zones).iter().any(|risk| matches!(risk, ZoneRisk::Voters(_))));
            prop_assert_eq!(choose_voters(&map, &group(chosen.clone())), chosen);
        }
    }

    #[test]
    fn failed_voter_is_replaced_and_does_not_return() {
        let mut map = map(1, 4);
        let before = choose(&map, &BTreeSet::new());
        let gone = *before.first().unwrap();
        map.apply(&MapCommand::Failed { node: gone, run: Run(1) }).unwrap();
        let after = choose(&map, &before);
        assert_eq!(after.len(), 3);
        assert!(!after.contains(&gone));
        assert_eq!(before.intersection(&after).count(), 2);
        map.apply(&MapCommand::Recovered { node: gone, run: Run(1) }).unwrap();
        assert_eq!(choose(&map, &after), after);
    }

    #[test]
    fn failed_voter_stays_without_replacement() {
        let mut map = map(1, 3);
        let before = choose(&map, &BTreeSet::new());
        map.apply(&MapCommand::Failed { node: *before.first().unwrap(), run: Run(1) }).unwrap();
        assert_eq!(choose(&map, &before), before);
    }

    #[test]
    fn node_does_not_vote_before_it_is_ready() {
        let map = map(1, 5);
        let ids: Vec<NodeId> = map.nodes().map(|(id, _)| id).collect();
        let first = BTreeSet::from([ids[0]]);
        let group = |ready| Group { voters: first.clone(), ready, ..Group::default() };
        assert_eq!(choose_voters(&map, &group(BTreeSet::new())), first);
        assert_eq!(
            choose_voters(&map, &group(BTreeSet::from([ids[1], ids[2]]))),
            BTreeSet::from([ids[0], ids[1], ids[2]])
        );
    }

    #[test]
    fn gateway_votes_with_two_nodes_but_not_with_one() {
        let witness = NodeId(Id::from_bytes([99; Id::BYTES]));
        let offers = || std::iter::once(witness);
        let mut map = map(1, 2);
        let nodes: Vec<NodeId> = map.nodes().map(|(id, _)| id).collect();
        assert_eq!(choose_witness(&map, &BTreeSet::new(), offers()), Some(witness));
        let group = |voters: &[NodeId], witness| Group {
            zones: Zones::new(),
            leader: Some(nodes[1]),
            voters: voters.iter().copied().collect(),
            ready: nodes.iter().copied().chain(witness).collect(),
            witness,
        };
        let all = BTreeSet::from([nodes[0], nodes[1], witness]);
        assert_eq!(choose_voters(&map, &group(&nodes[1..], Some(witness))), all);
        // The gateway ends, and the leader keeps its vote.
        assert_eq!(choose_voters(&map, &group(&[nodes[0], nodes[1], witness], None)), BTreeSet::from([nodes[1]]));
        map.apply(&MapCommand::Failed { node: nodes[0], run: Run(1) }).unwrap();
        assert_eq!(choose_witness(&map, &all, offers()), None);
        assert_eq!(choose_voters(&map, &group(&[nodes[0], nodes[1], witness], None)), BTreeSet::from([nodes[1]]));
    }

    #[test]
    fn gateway_replaces_failed_third_node() {
        let mut map = map(1, 3);
        let nodes: BTreeSet<NodeId> = map.nodes().map(|(id, _)| id).collect();
        let gone = *nodes.first().unwrap();
        let witness = NodeId(Id::from_bytes([99; Id::BYTES]));
        assert_eq!(choose_witness(&map, &nodes, std::iter::once(witness)), None);
        map.apply(&MapCommand::Failed { node: gone, run: Run(1) }).unwrap();
        assert_eq!(choose_witness(&map, &nodes, std::iter::once(witness)), Some(witness));
        let ready = nodes.iter().copied().chain([witness]).collect();
        let group = Group { voters: nodes.clone(), ready, witness: Some(witness), ..Group::default() };
        let chosen = choose_voters(&map, &group);
        assert!(chosen.len() == 3 && chosen.contains(&witness) && !chosen.contains(&gone));
    }

    proptest! {
        #[test]
        fn choosing_again_changes_nothing(
            shards in 1..5_u8, nodes in 1..4_u8, failed: u16, current: u16, ready: u16, has_witness: bool,
        ) {
            let mut map = map(shards, nodes);
            let ids: Vec<NodeId> = map.nodes().map(|(id, _)| id).collect();
            let those =
                |bits: u16| ids.iter().enumerate().filter(move |(index, _)| bits >> index & 1 == 1).map(|(_, id)| *id);
            for node in those(failed).collect::<Vec<_>>() {
                map.apply(&MapCommand::Failed { node, run: Run(1) }).unwrap();
            }
            let offer = has_witness.then_some(NodeId(Id::from_bytes([99; Id::BYTES])));
            let witness = choose_witness(&map, &BTreeSet::new(), offer.into_iter());
            let ready = those(ready).chain(witness).collect();
            let group = Group { voters: those(current).collect(), ready, witness, ..Group::default() };
            let chosen = choose_voters(&map, &group);
            prop_assert!(chosen.len() <= 5 && (chosen.is_empty() || chosen.len() % 2 == 1));
            prop_assert!(chosen.iter().all(|id| ids.contains(id) || Some(*id) == witness));
            prop_assert_eq!(choose_voters(&map, &Group { voters: chosen.clone(), ..group }), chosen);
        }
    }

    /// Returns the voters if all nodes are ready.
    fn choose(map: &ClusterMap, current: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let ready = map.nodes().map(|(id, _)| id).collect();
        choose_voters(map, &Group { voters: current.clone(), ready, ..Group::default() })
    }

    /// Returns a map with `shards` shards of `nodes` nodes each.
    fn map(shards: u8, nodes: u8) -> ClusterMap {
        let founder = |number| Founder {
            id: NodeId(Id::from_bytes([number; Id::BYTES])),
            run: Run(1),
            addresses: Addresses { host: "a".to_owned(), port: 1, tls_port: 0, bus_port: 2 },
        };
        let shards = (0..shards).map(|shard| FoundShard {
            label: Id::from_bytes([shard; Id::BYTES]),
            nodes: (0..nodes).map(|node| founder(shard * nodes + node + 1)).collect(),
            slots: if shard == 0 { Slot::all().collect() } else { SlotSet::new() },
            weight: 100,
        });
        let mut map = ClusterMap::new();
        let found = MapCommand::Found { region: RegionId::MIN, shards: shards.collect(), at: Time::from_unix_ms(1) };
        map.apply(&found).unwrap();
        map
    }
}
