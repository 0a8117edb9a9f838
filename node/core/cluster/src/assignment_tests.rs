//! Tests of the assignments that follow from different maps.

use std::{ops::Range, time::Duration};

use clock::{RegionId, Time};
use node_protocol::slot::{SLOTS, SlotRange, SlotSet};

use super::{Assignment, Start, foreign};
use crate::{Addresses, ClusterMap, FoundShard, Founder, Id, Joins, MapCommand, NodeId, Run, ShardId};

const DRIFT: Duration = Duration::from_millis(500);

fn node(number: u8) -> NodeId {
    NodeId(Id::from_bytes([number; Id::BYTES]))
}

fn founder(number: u8, run: u64) -> Founder {
    let addresses = Addresses { host: "node".into(), port: 1, tls_port: 0, bus_port: u16::from(number) };
    Founder { id: node(number), run: Run(run), addresses }
}

fn slots(range: Range<u16>) -> SlotSet {
    SlotRange::new(range).expect("a range of slots").iter().collect()
}

/// Shard 0 has nodes 0 and 1 and the lower half of the slots; shard 1 has nodes 2 and 3 and the upper half. All nodes
/// are in their first run.
fn two_shards() -> ClusterMap {
    let shard = |first: u8, slots| FoundShard {
        label: Id::from_bytes([first + 100; Id::BYTES]),
        nodes: vec![founder(first, 1), founder(first + 1, 1)],
        slots,
        weight: 100,
    };
    let shards = vec![shard(0, slots(0..SLOTS / 2)), shard(2, slots(SLOTS / 2..SLOTS))];
    after(ClusterMap::new(), MapCommand::Found { region: RegionId::MIN, shards, at: Time::ZERO })
}

fn after(mut map: ClusterMap, command: MapCommand) -> ClusterMap {
    map.apply(&command).expect("the command is valid");
    map
}

/// Node 1 replaces node 0 as primary.
fn promoted(map: ClusterMap, has_all: bool) -> ClusterMap {
    let former = (node(0), Run(1));
    let (shard, at) = (ShardId(0), Time::from_unix_ms(7));
    after(map, MapCommand::Promote { shard, node: node(1), run: Run(1), former, has_all, at })
}

/// The first hundred slots begin to move to shard 1.
fn moving(map: ClusterMap) -> ClusterMap {
    after(map, MapCommand::Move { slots: slots(0..100), to: ShardId(1) })
}

/// The first hundred slots have moved.
fn moved(map: ClusterMap) -> ClusterMap {
    let since = map.epoch();
    let map = after(map, MapCommand::Prepare { slots: slots(0..100), from: ShardId(0), to: ShardId(1), since });
    let prepared = map.epoch();
    after(map, MapCommand::Moved { prepared })
}

fn of(map: &ClusterMap, number: u8, run: u64) -> Assignment {
    Assignment::of(map, node(number), Run(run), DRIFT)
}

#[test]
fn primary_feeds_its_replicas_and_a_replica_follows_it() {
    let map = two_shards();
    let Assignment::Primary { incarnation, start, replicas, members, leaving, arriving } = of(&map, 0, 1) else {
        panic!("node 0 is the primary")
    };
    assert_eq!(Some(incarnation.origin), map.origin(ShardId(0)));
    assert_eq!(start, Start::Past(DRIFT));
    assert_eq!(replicas.keys().collect::<Vec<_>>(), [&node(1)]);
    assert_eq!(members, [node(0), node(1)]);
    assert!(leaving.is_empty() && arriving.is_empty());
    let Assignment::Replica { incarnation: followed, primary, address } = of(&map, 1, 1) else {
        panic!("not a replica")
    };
    assert_eq!((followed, primary, &*address), (incarnation, node(0), "node:0"));
}

#[test]
fn restarted_primary_is_idle_and_restarted_replica_is_not() {
    let map = two_shards();
    assert_eq!((of(&map, 0, 2), of(&map, 9, 1)), (Assignment::Idle, Assignment::Idle));
    assert!(matches!(of(&map, 1, 2), Assignment::Replica { .. }));
    assert_eq!(Assignment::of(&ClusterMap::new(), node(0), Run(1), DRIFT), Assignment::Idle);
}

#[test]
fn clock_of_a_new_primary_begins_now_only_if_it_has_all() {
    for (has_all, expected) in [(true, Start::Now), (false, Start::Past(DRIFT))] {
        let map = promoted(two_shards(), has_all);
        let Assignment::Primary { start, incarnation, .. } = of(&map, 1, 1) else { panic!("node 1 is the primary") };
        assert_eq!((start, incarnation.birth), (expected, Time::from_unix_ms(7)));
        assert!(matches!(of(&map, 0, 1), Assignment::Replica { primary, .. } if primary == node(1)));
    }
    let noon = Time::from_unix_ms(1_800_000_000_000);
    assert_eq!((Start::Now.at(noon), Start::Past(DRIFT).at(noon)), (noon, noon.after(DRIFT)));
}

#[test]
fn both_ends_of_a_move_have_the_same_slots() {
    let map = moving(two_shards());
    let Assignment::Primary { leaving, .. } = of(&map, 0, 1) else { panic!("node 0 is the primary") };
    let Assignment::Primary { arriving, .. } = of(&map, 2, 1) else { panic!("node 2 is the primary") };
    assert_eq!(leaving[&node(2)].1, arriving[&node(0)]);
    assert_eq!(leaving[&node(2)].1.slots, slots(0..100));
}

#[test]
fn earlier_of_two_moves_between_same_shards_goes_first() {
    let map = after(moving(two_shards()), MapCommand::Move { slots: slots(200..300), to: ShardId(1) });
    let Assignment::Primary { leaving, .. } = of(&map, 0, 1) else { panic!("node 0 is the primary") };
    assert_eq!(leaving[&node(2)].1.slots, slots(0..100));
}

#[test]
fn slots_that_left_or_begin_to_arrive_are_foreign() {
    let (before, begun) = (two_shards(), moving(two_shards()));
    let ended = moved(begun.clone());
    for (number, when_it_begins, when_it_ends) in [(0, 0..0, 0..100), (1, 0..0, 0..100), (2, 0..100, 0..0)] {
        let expected = |range: Range<u16>| if range.is_empty() { SlotSet::new() } else { slots(range) };
        assert_eq!(foreign(&before, &begun, node(number)), expected(when_it_begins), "node {number} at the start");
        assert_eq!(foreign(&begun, &ended, node(number)), expected(when_it_ends), "node {number} at the end");
    }
    assert!(foreign(&ended, &ended, node(0)).is_empty());
}

#[test]
fn slots_are_foreign_again_when_their_move_begins_anew_unless_they_may_be_taken() {
    let begun = moving(two_shards());
    assert_eq!(foreign(&begun, &promoted(begun.clone(), false), node(3)), slots(0..100));
    let (from, to, since) = (ShardId(0), ShardId(1), begun.epoch());
    let prepared = after(begun, MapCommand::Prepare { slots: slots(0..100), from, to, since });
    let in_doubt = promoted(prepared.clone(), false);
    assert!(foreign(&prepared, &in_doubt, node(3)).is_empty());
    let not_taken = after(in_doubt.clone(), MapCommand::Unprepare { prepared: prepared.epoch() });
    assert_eq!(foreign(&in_doubt, &not_taken, node(3)), slots(0..100));
}

#[test]
fn skipped_map_leaves_no_foreign_slots_behind() {
    let (before, ended) = (two_shards(), moved(moving(two_shards())));
    assert_eq!(foreign(&before, &ended, node(0)), slots(0..100));
}

#[test]
fn new_node_has_no_foreign_slots() {
    let before = two_shards();
    let label = Id::from_bytes([77; Id::BYTES]);
    let joins = Joins::New { label, weight: 100 };
    let joined = after(before.clone(), MapCommand::AddNode { node: founder(4, 1), joins, at: Time::ZERO });
    assert!(foreign(&before, &joined, node(4)).is_empty());
    assert!(matches!(of(&joined, 4, 1), Assignment::Primary { .. }));
}
