//! How many failures a region survives. It needs a majority of its voters, and a node of every shard that has slots.

use std::collections::{BTreeMap, BTreeSet};

use node_cluster::{
    ClusterMap, Health, NodeId, ShardId, ZoneRisk, Zones,
    control::{GroupStatus, Introduction},
    limits::VOTERS_MAX,
    zone_risks,
};
use serde_json::{Value, json};

use super::table;
use crate::terminal::{Line, Style};

/// Describes which failures a cluster will survive whose shards have these numbers of nodes.
pub(super) fn outlook(shards: &[usize]) -> Line {
    let (nodes, replicas) = (shards.iter().sum::<usize>(), shards.iter().min().map_or(0, |size| size - 1));
    let (style, text) = match (nodes, replicas) {
        (0 | 1, _) => (Style::Warn, "It stops when its only node fails.".to_owned()),
        (_, 0) => {
            let text =
                "It survives no failure: a primary without a replica takes its slots down with it. See --replicas.";
            (Style::Warn, text.to_owned())
        }
        (2, _) => {
            let text = "It survives the failure of either node while a gateway runs and votes with them (`meridian \
                        gateway`). Without a gateway one node decides alone, and the cluster stops if that node fails.";
            (Style::Warn, text.to_owned())
        }
        _ => {
            let spare = table::count(spare(nodes.min(VOTERS_MAX)).min(replicas), "node", "nodes at once");
            (Style::Dim, format!("It survives the failure of {spare}."))
        }
    };
    Line::default().with(style, text)
}

/// The answer of each node; `None` if it does not answer.
pub(super) type Answers = BTreeMap<NodeId, Option<Introduction>>;

/// Returns whether a node is up according to the map, and answers.
pub(super) fn works(map: &ClusterMap, answers: &Answers, id: NodeId) -> bool {
    map.node(id).is_some_and(|node| node.health == Health::Up) && answers.get(&id).is_some_and(Option::is_some)
}

/// Returns the shards that have slots, each with the number of its nodes that work.
pub(super) fn working(map: &ClusterMap, answers: &Answers) -> BTreeMap<ShardId, usize> {
    let nodes = |shard| map.nodes().filter(|(id, node)| node.shard == shard && works(map, answers, *id)).count();
    map.owners().filter_map(|(_, owner)| owner).map(|shard| (shard, nodes(shard))).collect()
}

/// Returns the zones that nodes have named. What a node says about itself counts most.
pub(super) fn zones_of<'a>(answers: impl IntoIterator<Item = &'a Introduction> + Clone) -> Zones {
    let own = answers.clone().into_iter().filter_map(|answer| answer.zones.get_key_value(&answer.node.id));
    let all = answers.into_iter().flat_map(|answer| &answer.zones).chain(own);
    all.map(|(id, zone)| (*id, zone.clone())).collect()
}

/// Returns what the failure of one zone would cost.
pub(super) fn risks(map: &ClusterMap, answers: &Answers) -> Vec<ZoneRisk> {
    let voters = Survival::of(map, answers).map(|it| it.nodes.into_keys().chain(it.gateways).collect());
    zone_risks(map, &voters.unwrap_or_default(), &zones_of(answers.values().flatten()))
}

/// Warns if a `new` node would be in the same zone as all that it joins.
pub(super) fn crowding(others: impl Iterator<Item = NodeId>, new: NodeId, zones: &Zones) -> Option<Line> {
    let theirs: BTreeSet<_> = others.map(|id| zones.get(&id)).collect();
    let zone = zones.get(&new).filter(|zone| theirs == BTreeSet::from([Some(*zone)]))?;
    let text = format!("All copies of the shard would be in zone {zone}. Choose a node of another zone.");
    Some(Line::default().with(Style::Warn, text))
}

/// The voters of a cluster, and which of them answer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Survival {
    /// The nodes that vote, and whether each of them answers.
    nodes: BTreeMap<NodeId, bool>,
    /// The gateways that vote.
    gateways: BTreeSet<NodeId>,
    /// How many nodes may fail in the shard that has the fewest.
    replicas: usize,
    pub(super) is_led: bool,
    is_changing: bool,
}

impl Survival {
    /// Derives it from the answers of the nodes in a map. Returns `None` if no answer names the voters.
    pub(super) fn of(map: &ClusterMap, answers: &Answers) -> Option<Self> {
        let groups = answers.values().flatten().filter_map(|answer| answer.group.as_ref());
        let is_led = groups.clone().any(|group| group.is_led);
        let GroupStatus { voters, is_changing, .. } = groups.max_by_key(|group| (group.is_led, group.last_entry))?;
        let (nodes, gateways): (BTreeSet<_>, _) = voters.iter().copied().partition(|id| map.node(*id).is_some());
        let replicas = working(map, answers).into_values().min().unwrap_or(0).saturating_sub(1);
        let answers = |id| answers.get(&id).is_some_and(Option::is_some);
        Some(Self {
            nodes: nodes.into_iter().map(|id| (id, answers(id))).collect(),
            gateways,
            replicas,
            is_led,
            is_changing: *is_changing,
        })
    }

    /// Returns how many more voters may fail while all slots stay in service.
    fn spare(&self) -> usize {
        if self.is_changing {
            return 0;
        }
        let silent = self.nodes.values().filter(|answers| !**answers).count();
        spare(self.nodes.len() + self.gateways.len()).saturating_sub(silent).min(self.replicas)
    }

    /// Describes it for a person.
    pub(super) fn line(&self, map: &ClusterMap) -> Line {
        let voters = self.nodes.len() + self.gateways.len();
        if !self.is_led {
            let text = "The cluster has no leader and takes no writes. If most of its voters are lost for good, see \
                        `meridian cluster recover`.";
            return Line::default().with(Style::Bad, text);
        }
        match (voters, self.nodes.first_key_value()) {
            (1, Some((only, _))) if map.nodes().len() == 1 => {
                Line::default().with(Style::Dim, format!("Node {} is the only one.", table::short(*only)))
            }
            (1, Some((only, _))) => {
                let text = format!(
                    "Node {} decides alone: if it fails, the cluster stops. A third node, or a gateway, changes that.",
                    table::short(*only)
                );
                Line::default().with(Style::Warn, text)
            }
            _ => {
                let witness = if self.gateways.is_empty() { "" } else { ", one of them a gateway" };
                let spare = self.spare();
                let text = format!(
                    "{voters} voters{witness}: the cluster survives the failure of {}.",
                    if spare == 0 { "none of them now".to_owned() } else { format!("any {spare} of them") }
                );
                Line::default().with(if spare == 0 { Style::Warn } else { Style::Dim }, text)
            }
        }
    }

    /// Describes it for a program.
    pub(super) fn json(&self) -> Value {
        let nodes = self.nodes.iter().map(|(id, answers)| json!({ "id": id.to_string(), "answers": answers }));
        json!({
            "nodes": nodes.collect::<Vec<_>>(),
            "gateways": self.gateways.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "has_leader": self.is_led,
            "may_fail": self.spare(),
        })
    }
}

/// Returns how many of `voters` may fail.
const fn spare(voters: usize) -> usize {
    voters.saturating_sub(1) / 2
}

#[cfg(test)]
mod tests {
    use node_cluster::control::GroupStatus;

    use super::{Survival, outlook};
    use crate::cluster::{
        testing::{founder, introduction},
        tests::cluster,
    };

    #[test]
    fn survival_depends_on_the_voters_and_their_answers() {
        let map = cluster(1, 1);
        let [one, two, gateway] = [0, 1, 9].map(|index| founder(index, "a").id);
        let say_while = |is_changing, voters: &[_], answering: &[u8], is_led| {
            let group = Some(GroupStatus { voters: voters.to_vec(), last_entry: (1, 2), is_led, is_changing });
            let answers = answering.iter().map(|index| {
                let answer = node_cluster::control::Introduction { group: group.clone(), ..introduction(*index, 0) };
                (answer.node.id, Some(answer))
            });
            Survival::of(&map, &answers.collect()).unwrap().line(&map).print(200, false)
        };
        let say = |voters: &[_], answering: &[u8], is_led| say_while(false, voters, answering, is_led);
        assert!(say_while(true, &[one, two, gateway], &[0, 1], true).contains("the failure of none of them now"));
        assert_eq!(
            say(&[one, two, gateway], &[0, 1], true),
            "3 voters, one of them a gateway: the cluster survives the failure of any 1 of them."
        );
        assert_eq!(
            say(&[one, two, gateway], &[0], true),
            "3 voters, one of them a gateway: the cluster survives the failure of none of them now."
        );
        assert!(say(&[one], &[0, 1], true).starts_with("Node aaaa0000 decides alone"));
        assert!(say(&[one], &[1], false).starts_with("The cluster has no leader"));
        assert_eq!(Survival::of(&map, &[(one, Some(introduction(0, 0)))].into()), None);
    }

    #[test]
    fn voters_of_shards_without_replicas_may_not_fail() {
        let map = cluster(3, 0);
        let voters = map.nodes().map(|(id, _)| id).collect();
        let group = Some(GroupStatus { voters, last_entry: (1, 2), is_led: true, is_changing: false });
        let answer = |index| node_cluster::control::Introduction { group: group.clone(), ..introduction(index, 0) };
        let answers = (0..3).map(answer).map(|answer| (answer.node.id, Some(answer))).collect();
        let survival = Survival::of(&map, &answers).unwrap();
        assert_eq!(survival.json()["may_fail"], 0);
        assert!(survival.line(&map).print(200, false).contains("none of them"));
    }

    #[test]
    fn the_outlook_counts_voters_and_the_smallest_shard() {
        for (shards, text) in [
            (&[1][..], "its only node"),
            (&[2], "either node"),
            (&[1, 1], "no failure"),
            (&[1, 1, 1], "no failure"),
            (&[2, 1], "no failure"),
            (&[3], "of 1 node."),
            (&[2, 2, 2], "of 1 node."),
            (&[3, 3], "of 2 nodes at once."),
        ] {
            let said = outlook(shards).print(usize::MAX, false);
            assert!(said.contains(text), "{shards:?}: {said}");
        }
    }
}
