//! How many failures a region survives: the number of voters that may fail before it accepts no writes.

use std::collections::{BTreeMap, BTreeSet};

use node_core::{
    cluster::{
        ClusterMap, NodeId,
        control::{GroupStatus, Introduction},
    },
    limits::VOTERS_MAX,
};
use serde_json::{Value, json};

use super::table;
use crate::terminal::{Line, Style};

/// Describes which failures a cluster of `nodes` nodes will survive.
pub(super) fn outlook(nodes: usize) -> String {
    match nodes {
        0 | 1 => "It stops when its only node fails.".to_owned(),
        2 => "It survives the failure of either node while a gateway runs and votes with them (`meridian \
              gateway`). Without a gateway one node decides alone, and the cluster stops if that node fails."
            .to_owned(),
        _ => format!(
            "It survives the failure of {}.",
            table::count(spare(nodes.min(VOTERS_MAX)), "node", "nodes at once")
        ),
    }
}

/// The voters of a cluster, and which of them answer.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Survival {
    /// The nodes that vote, and whether each of them answers.
    nodes: BTreeMap<NodeId, bool>,
    /// The gateways that vote.
    gateways: BTreeSet<NodeId>,
    is_led: bool,
    is_changing: bool,
}

impl Survival {
    /// Derives it from the answers of the nodes in a map. Returns `None` if no answer names the voters.
    pub(super) fn of(map: &ClusterMap, answers: &BTreeMap<NodeId, Option<Introduction>>) -> Option<Self> {
        let groups = answers.values().flatten().filter_map(|answer| answer.group.as_ref());
        let is_led = groups.clone().any(|group| group.is_led);
        let GroupStatus { voters, is_changing, .. } = groups.max_by_key(|group| (group.is_led, group.last_entry))?;
        let (nodes, gateways): (BTreeSet<_>, _) = voters.iter().copied().partition(|id| map.node(*id).is_some());
        let answers = |id| answers.get(&id).is_some_and(Option::is_some);
        Some(Self {
            nodes: nodes.into_iter().map(|id| (id, answers(id))).collect(),
            gateways,
            is_led,
            is_changing: *is_changing,
        })
    }

    /// Returns how many more voters may fail.
    fn spare(&self) -> usize {
        if self.is_changing {
            return 0;
        }
        let silent = self.nodes.values().filter(|answers| !**answers).count();
        spare(self.nodes.len() + self.gateways.len()).saturating_sub(silent)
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
    use node_core::cluster::control::GroupStatus;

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
                let answer =
                    node_core::cluster::control::Introduction { group: group.clone(), ..introduction(*index, 0) };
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
    fn the_outlook_depends_on_the_number_of_future_voters() {
        for (nodes, text) in [(1, "its only node"), (2, "either node"), (3, "1 node."), (6, "2 nodes at once.")] {
            assert!(outlook(nodes).contains(text), "{nodes}: {}", outlook(nodes));
        }
    }
}
