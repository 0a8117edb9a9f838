//! Tests of the decision, on a map to which each step is applied at once.

use std::collections::BTreeSet;

use clock::Time;
use node_cluster::{
    ClusterMap, Founder, Id, Joins, MapCommand, NodeId, Role, ShardId,
    control::{GroupStatus, Introduction},
};
use proptest::prelude::{ProptestConfig, prop_assert, prop_assert_eq, proptest};

use super::decision::{LEAVING, Mode, Obstacle, Seen, Step, Wanted, decide};
use crate::cluster::testing::{founded, founder, introduction};

#[test]
fn neighbours_form_the_shards_of_a_new_cluster() {
    let mut world = World::new(6);
    assert_eq!(world.converge(&wanted(3, 2)).len(), 1);
    assert_eq!(world.shards(), [[0, 1], [2, 3], [4, 5]]);
}

#[test]
fn new_shard_takes_its_replica_from_another_zone() {
    let mut world = World::founded(2, 2);
    world.add(4, Joins::New { label: Id::from_bytes([9; 20]), weight: 100 });
    let mut seen = world.seen();
    for (index, zone) in [(4, "a"), (5, "a"), (6, "b"), (7, "b")] {
        seen.change(index, |answer| _ = answer.zones.insert(answer.node.id, zone.to_owned()));
    }
    assert_eq!(decide(&wanted(4, 2), &seen), Ok(Some(Step::Add { node: address(6), shard: Some(ShardId(2)) })));
}

#[test]
fn no_cluster_is_founded_while_any_node_may_know_of_one() {
    let mut seen = World::new(4).seen();
    assert!(matches!(decide(&wanted(2, 2), &seen), Ok(Some(Step::Found(_)))));
    // The node has restarted, and has no map until it has a leader.
    seen.change(3, |answer| answer.group = Some(group(Vec::new(), false)));
    assert_eq!(decide(&wanted(2, 2), &seen), Err(Obstacle::Leaderless));
    // Its map could not be read.
    seen.change(3, |answer| (answer.is_founded, answer.group) = (true, Some(group(Vec::new(), true))));
    assert_eq!(decide(&wanted(2, 2), &seen), Err(Obstacle::Leaderless));
    seen.silence(3);
    assert!(matches!(decide(&wanted(2, 2), &seen), Err(Obstacle::Silent(_))));
}

#[test]
fn a_founding_that_failed_half_way_continues() {
    let mut seen = World::new(4).seen();
    seen.change(2, |answer| answer.group = Some(group(Vec::new(), true)));
    assert!(matches!(decide(&wanted(2, 2), &seen), Ok(Some(Step::Found(_)))));
}

#[test]
fn a_node_that_has_lost_its_state_is_replaced_and_a_silent_one_is_not() {
    let mut world = World::founded(2, 2);
    let mut seen = world.seen();
    seen.silence(0);
    assert!(matches!(decide(&wanted(2, 2), &seen), Err(Obstacle::Silent(_))));
    let [primary, replica] = [0, 1].map(|index| world.lose(index));
    let replace = |old, index| Step::Replace { old, new: address(index) };
    assert_eq!(world.converge(&wanted(2, 2)), [replace(replica, 1), replace(primary, 0)]);
    assert_eq!(world.shards(), [[0, 1], [2, 3]]);
}

#[test]
fn an_interrupted_replacement_continues() {
    let mut world = World::founded(2, 2);
    let old = world.lose(1);
    world.add(1, Joins::Shard(ShardId(0)));
    assert_eq!(world.converge(&wanted(2, 2)), [Step::Replace { old, new: address(1) }]);
}

#[test]
fn voters_are_given_up_only_if_most_are_lost_and_all_other_nodes_answer() {
    let mut world = World::founded(2, 2);
    let voters: Vec<_> = world.nodes[..3].iter().map(|node| node.id).collect();
    let leaderless = |world: &World| {
        let mut seen = world.seen();
        let members = seen.answers.values_mut().flatten().filter(|answer| answer.is_founded);
        members.for_each(|answer| answer.group = Some(group(voters.clone(), false)));
        seen
    };
    let first = world.lose(0);
    assert_eq!(decide(&wanted(2, 2), &leaderless(&world)), Err(Obstacle::Leaderless));
    let second = world.lose(2);
    let mut seen = leaderless(&world);
    assert_eq!(decide(&wanted(2, 2), &seen), Ok(Some(Step::Recover(vec![first, second]))));
    seen.silence(3);
    assert!(matches!(decide(&wanted(2, 2), &seen), Err(Obstacle::Silent(_))));
}

#[test]
fn nodes_join_in_their_order() {
    let mut seen = World::founded(2, 2).seen();
    seen.silence(4);
    assert!(matches!(decide(&wanted(4, 2), &seen), Err(Obstacle::Silent(_))));
}

#[test]
fn a_primary_that_leaves_hands_over_first() {
    let mut world = World::founded(1, 3);
    world.promote(world.nodes[2].id);
    let mut seen = world.seen();
    seen.silence(1);
    assert!(matches!(decide(&wanted(1, 2), &seen), Err(Obstacle::Silent(_))));
    let steps = [Step::Promote(world.nodes[0].id), Step::Remove(vec![world.nodes[2].id])];
    assert_eq!(world.converge(&wanted(1, 2)), steps);
}

#[test]
fn a_layout_that_needs_nodes_in_other_shards_is_refused_before_any_step() {
    let seen = World::founded(3, 2).seen();
    for (shards, size) in [(2, 3), (6, 1), (1, 3)] {
        let wanted = Wanted { mode: Mode::Shrink, ..wanted(shards, size) };
        assert!(matches!(decide(&wanted, &seen), Err(Obstacle::Layout { .. })), "{shards} of {size}");
    }
}

#[test]
fn a_node_is_named_as_it_announces_itself() {
    let mut seen = World::new(2).seen();
    seen.change(1, |answer| answer.node.addresses.host = "10.0.0.7".to_owned());
    assert!(matches!(decide(&wanted(1, 2), &seen), Err(Obstacle::Misnamed { .. })));
}

#[test]
fn shrinking_needs_neither_new_nodes_nor_a_leader_but_waits_for_the_voters() {
    let (world, shrink) = (World::founded(2, 2), Wanted { mode: Mode::Shrink, ..wanted(3, 2) });
    let mut seen = world.seen();
    (1..6).for_each(|index| seen.silence(index));
    seen.change(0, |answer| answer.group = Some(group(Vec::new(), false)));
    assert_eq!(decide(&shrink, &seen), Ok(None));
    seen.change(0, |answer| answer.group = Some(group(vec![world.nodes[7].id], true)));
    assert_eq!(decide(&shrink, &seen), Err(Obstacle::Voters));
    // An empty node proves nothing while others may have a map.
    seen.change(0, |answer| (answer.is_founded, answer.group) = (false, None));
    assert!(matches!(decide(&shrink, &Seen { map: ClusterMap::new(), ..seen }), Err(Obstacle::Silent(_))));
}

#[test]
fn a_watcher_with_the_former_list_undoes_no_step_of_shrinking() {
    let mut world = World::founded(3, 2);
    let (watch, shrink) = (Wanted { mode: Mode::Watch, ..wanted(3, 2) }, Wanted { mode: Mode::Shrink, ..wanted(2, 2) });
    for _ in 0..3 {
        world.take(&decide(&shrink, &world.seen()).unwrap().unwrap(), &shrink);
        let decided = decide(&watch, &world.seen());
        assert!(matches!(decided, Err(Obstacle::Leaving(_) | Obstacle::Stranger(_))), "{decided:?}");
    }
    assert_eq!((world.converge(&shrink), world.shards()), (vec![], vec![vec![0, 1], vec![2, 3]]));
}

#[test]
fn shrinking_can_be_taken_back_until_nodes_leave() {
    let mut world = World::founded(3, 2);
    for _ in 0..2 {
        world.take(&decide(&wanted(2, 2), &world.seen()).unwrap().unwrap(), &wanted(2, 2));
    }
    assert_eq!((world.map.shard(ShardId(2)).unwrap().weight, world.map.slots(ShardId(2)).len()), (LEAVING, 0));
    world.converge(&Wanted { mode: Mode::Shrink, ..wanted(3, 2) });
    world.converge(&Wanted { mode: Mode::Watch, ..wanted(3, 2) });
    assert!(world.map.slots(ShardId(2)).len() > 5_000);
}

proptest! {
    // Each case looks at all slots many times.
    #![proptest_config(ProptestConfig::with_cases(16))]
    #[test]
    fn any_history_ends_with_the_wanted_nodes_and_equal_shares(
        size in 1..4_usize,
        history in proptest::collection::vec((1..5_usize, 0..12_usize), 1..5),
    ) {
        let mut world = World::new(12);
        for (shards, lost) in history {
            world.converge(&wanted(shards, size));
            // The volumes of nodes that have left are deleted. One more node is lost, unless it has the only map.
            for index in (shards * size..12).chain((shards * size > 1).then_some(lost)) {
                world.lose(index);
            }
            world.converge(&wanted(shards, size));
            let all: Vec<_> = (0..shards * size).collect();
            prop_assert_eq!(world.shards(), all.chunks(size).collect::<Vec<_>>());
            let share = 16_384 / shards;
            prop_assert!(world.map.shards().all(|(id, _)| world.map.slots(id).len().abs_diff(share) <= share / 40));
        }
    }
}

#[test]
fn replicas_come_and_go_without_moving_slots() {
    let mut world = World::founded(2, 2);
    let mut steps = world.converge(&wanted(2, 3));
    assert_eq!(world.shards(), [[0, 1, 4], [2, 3, 5]]);
    steps.extend(world.converge(&wanted(2, 2)));
    assert_eq!(world.shards(), [[0, 1], [2, 3]]);
    assert!(!steps.iter().any(|step| matches!(step, Step::Rebalance(_))), "{steps:?}");
}

fn address(index: usize) -> String {
    founder(index as u8, &format!("pod-{index}")).addresses.bus()
}

fn wanted(shards: usize, size: usize) -> Wanted {
    Wanted { nodes: (0..shards * size).map(address).collect(), shards, mode: Mode::Once }
}

fn group(voters: Vec<NodeId>, is_led: bool) -> GroupStatus {
    GroupStatus { voters, last_entry: (1, 1), is_led, is_changing: false }
}

impl Seen {
    fn change(&mut self, index: usize, change: impl FnOnce(&mut Introduction)) {
        change(self.answers.get_mut(&address(index)).unwrap().as_mut().unwrap());
    }

    fn silence(&mut self, index: usize) {
        self.answers.insert(address(index), Err("no answer".to_owned()));
    }
}

/// Nodes that all answer, and their map.
struct World {
    map: ClusterMap,
    nodes: Vec<Founder>,
    /// The nodes that have ever been in the map.
    joined: BTreeSet<NodeId>,
    ids: u8,
}

impl World {
    fn new(nodes: u8) -> Self {
        let founders = (0..nodes).map(|index| founder(index, &format!("pod-{index}"))).collect();
        Self { map: ClusterMap::new(), nodes: founders, joined: BTreeSet::new(), ids: nodes }
    }

    fn founded(shards: usize, size: usize) -> Self {
        let mut world = Self::new(8);
        world.converge(&wanted(shards, size));
        world
    }

    /// Empties the state directory of a node, and returns its former id.
    fn lose(&mut self, index: usize) -> NodeId {
        self.ids += 1;
        std::mem::replace(&mut self.nodes[index].id, founder(self.ids, "").id)
    }

    fn seen(&self) -> Seen {
        let answer = |node: &Founder| {
            let is_founded = self.joined.contains(&node.id);
            let group = is_founded.then(|| group(Vec::new(), true));
            (node.addresses.bus(), Ok(Introduction { node: node.clone(), is_founded, group, ..introduction(0, 0) }))
        };
        Seen { map: self.map.clone(), answers: self.nodes.iter().map(answer).collect() }
    }

    /// Returns the nodes of each shard, by their indexes.
    fn shards(&self) -> Vec<Vec<usize>> {
        let of = |shard| {
            let nodes = self.map.nodes().filter(|(_, node)| node.shard == shard);
            let indexes = nodes.map(|(id, _)| self.nodes.iter().position(|node| node.id == id).unwrap());
            indexes.collect::<BTreeSet<_>>().into_iter().collect()
        };
        self.map.shards().map(|(shard, _)| of(shard)).collect()
    }

    /// Takes steps until none is left, and returns them.
    fn converge(&mut self, wanted: &Wanted) -> Vec<Step> {
        let mut steps = Vec::new();
        while let Some(step) = decide(wanted, &self.seen()).unwrap() {
            self.take(&step, wanted);
            steps.push(step);
            assert!(steps.len() < 30, "{steps:?}");
        }
        steps
    }

    fn take(&mut self, step: &Step, wanted: &Wanted) {
        let index = |node: &String| (0..).find(|index| address(*index) == *node).unwrap();
        match step {
            Step::Found(nodes) => {
                let founders = nodes.iter().map(|node| self.nodes[index(node)].clone()).collect();
                self.map = founded(1, founders, nodes.len() / wanted.shards - 1);
                self.joined.extend(self.map.nodes().map(|(id, _)| id));
            }
            Step::Recover(_) => panic!("these nodes always have a leader"),
            Step::Replace { old, new } => {
                let id = self.nodes[index(new)].id;
                if self.map.node(id).is_none() {
                    self.add(index(new), Joins::Shard(self.map.node(*old).unwrap().shard));
                }
                if self.map.role(*old) == Some(Role::Primary) {
                    self.promote(id);
                }
                self.apply(MapCommand::RemoveNode { node: *old });
            }
            Step::Add { node, shard } => {
                let new = Joins::New { label: Id::from_bytes([7; 20]), weight: 100 };
                self.add(index(node), shard.map_or(new, Joins::Shard));
            }
            Step::Rebalance(planned) => {
                for (shard, weight) in planned.weights.iter().copied() {
                    self.apply(MapCommand::SetWeight { shard, weight });
                }
                for step in &planned.steps {
                    self.apply(MapCommand::Move { slots: step.slots.clone(), to: step.to });
                    let since = self.map.epoch();
                    self.apply(MapCommand::Prepare { slots: step.slots.clone(), from: step.from, to: step.to, since });
                    self.apply(MapCommand::Moved { prepared: self.map.epoch() });
                }
            }
            Step::Promote(node) => self.promote(*node),
            Step::Remove(nodes) => nodes.iter().for_each(|node| self.apply(MapCommand::RemoveNode { node: *node })),
        }
    }

    fn add(&mut self, index: usize, joins: Joins) {
        self.joined.insert(self.nodes[index].id);
        self.apply(MapCommand::AddNode { node: self.nodes[index].clone(), joins, at: Time::from_unix_ms(2) });
    }

    fn promote(&mut self, node: NodeId) {
        let ((shard, known), run) = (self.map.shard_of(node).unwrap(), self.map.node(node).unwrap().run);
        let (former, at) = ((known.primary, known.run), Time::from_unix_ms(2));
        self.apply(MapCommand::Promote { shard, node, run, former, has_all: true, at });
    }

    fn apply(&mut self, command: MapCommand) {
        self.map.apply(&command).unwrap();
    }
}
