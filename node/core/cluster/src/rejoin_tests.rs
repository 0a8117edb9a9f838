//! Clusters and lone nodes against the memory of a peer.

use std::{sync::Arc, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Time};
use node_protocol::slot::{Slot, SlotSet};
use node_store::{Claim, Matrix};

use super::{PATIENCE, PAUSE, REFUSAL_FRESH, Rejoin};
use crate::{Addresses, ClusterMap, FoundShard, Founder, Id, MapCommand, NodeId, Refused, Run, ShardId};

const REGION: RegionId = RegionId::MIN;
const STEP: Duration = Duration::from_millis(100);

#[test]
fn cluster_from_old_disks_is_admitted_again() {
    let (copy, mut peer) = (founded(1), peer());
    let mut map = copy.clone();
    for second in [10, 20] {
        restart(&mut map, second);
        assert_eq!(rejoin(&mut map, &mut peer, second), 0, "an ordinary restart needs no further incarnation");
    }
    // The second time the peer knows claims that were raised already.
    for second in [30, 60] {
        let mut map = copy.clone();
        restart(&mut map, second);
        assert!((2..=4).contains(&rejoin(&mut map, &mut peer, second)));
        restart(&mut map, second + 20);
        assert_eq!(rejoin(&mut map, &mut peer, second + 20), 0);
    }
}

#[test]
fn cluster_that_is_founded_anew_is_admitted_again() {
    for restarts in 0..3 {
        let (mut former, mut peer) = (founded(1), peer());
        for second in 0..=restarts {
            rejoin(&mut former, &mut peer, 2 + second);
            restart(&mut former, 2 + second);
        }
        assert!((2..=4).contains(&rejoin(&mut founded(30), &mut peer, 30)), "after {restarts} restarts");
    }
}

#[test]
fn single_refusal_that_a_late_map_explains_begins_no_incarnation() {
    let (map, mut rejoin) = (founded(1), Rejoin::default());
    rejoin.handle_refusal(Duration::ZERO, incarnation(0), incarnation(1));
    assert_eq!(rejoin.poll_command(at(2 * PATIENCE), &map, id(0)), None);
    assert_eq!(rejoin.refused_by(2 * PATIENCE, incarnation(0)), Some(incarnation(1)));
    assert_eq!(rejoin.refused_by(REFUSAL_FRESH, incarnation(0)), None);
    rejoin.handle_refusal(REFUSAL_FRESH, incarnation(0), incarnation(1));
    assert_eq!(rejoin.poll_command(at(REFUSAL_FRESH), &map, id(0)), None);
}

#[test]
fn replaced_primary_gets_no_incarnation() {
    let (stale, mut map, mut rejoin) = (founded(1), founded(1), Rejoin::default());
    restart(&mut map, 2);
    rejoin.handle_refusal(Duration::ZERO, incarnation(0), incarnation(2));
    assert_eq!(rejoin.poll_command(at(STEP), &map, id(0)), None);
    let command = rejoin.poll_command(at(STEP), &stale, id(0)).unwrap();
    assert_eq!(map.apply(&command), Err(Refused::Outdated));
}

#[test]
fn lone_node_continues_after_the_youngest_incarnation_that_any_peer_knows() {
    let mut rejoin = Rejoin::default();
    assert_eq!(rejoin.poll_incarnation(Duration::ZERO, incarnation(1)), None);
    [7, 3].into_iter().for_each(|by| rejoin.handle_refusal(Duration::ZERO, incarnation(1), incarnation(by)));
    assert_eq!(rejoin.poll_incarnation(Duration::ZERO, incarnation(1)), Some(incarnation(8)));
    assert_eq!(
        (rejoin.refused_by(STEP, incarnation(8)), rejoin.poll_incarnation(PATIENCE, incarnation(8))),
        (None, None)
    );
}

#[test]
fn node_that_is_superseded_all_the_time_begins_few_incarnations() {
    let (mut rejoin, mut own) = (Rejoin::default(), incarnation(0));
    for step in 0..(10 * PAUSE.1).as_millis() / STEP.as_millis() {
        let now = STEP * step as u32;
        rejoin.handle_refusal(now, own, own);
        own = rejoin.poll_incarnation(now, own).unwrap_or(own);
    }
    assert_eq!(own, incarnation(17));
}

/// Lets the primaries greet the peer until it admits all of them for all their slots. Returns how many incarnations
/// began.
fn rejoin(map: &mut ClusterMap, peer: &mut Matrix, second: u64) -> usize {
    let (mut nodes, mut incarnations) = ([Rejoin::default(); 2], 0);
    for step in 0..100 {
        let now = at(Duration::from_secs(second) + STEP * step);
        let mut admitted = 0;
        for (number, rejoin) in (0..).zip(&mut nodes) {
            let (shard, known) = map.shard_of(id(number)).unwrap();
            let (origin, slots) = (map.origin(shard).unwrap(), Arc::new(map.slots(shard)));
            let claim = Claim { epoch: map.claim_epoch().0, slots: slots.clone() };
            if peer.announce(origin, known.birth, &claim) {
                admitted += usize::from(peer.spoken_for(origin) == Some(&slots));
                continue;
            }
            let speaker = peer.speaker(REGION, slots.iter().next().unwrap()).map(Origin::incarnation);
            let by = if peer.is_taken(origin, known.birth) { peer.youngest(REGION) } else { speaker };
            rejoin.handle_refusal(now.monotonic, origin.incarnation(), by.unwrap());
            if let Some(command) = rejoin.poll_command(now, map, id(number)) {
                map.apply(&command).unwrap();
                incarnations += 1;
            }
        }
        if admitted == nodes.len() {
            return incarnations;
        }
    }
    panic!("the peer still refuses the cluster");
}

fn peer() -> Matrix {
    Matrix::new(Origin::new(RegionId::new(2).unwrap(), incarnation(0)), Time::ZERO, [REGION])
}

/// Returns the map of two shards of one node each.
fn founded(second: u64) -> ClusterMap {
    let shard = |number: u8| {
        let is_its = |slot: &Slot| slot.number() / 8_192 == u16::from(number);
        let slots: SlotSet = SlotSet::all().iter().filter(is_its).collect();
        let nodes = vec![Founder { id: id(number), run: Run(1), addresses: Addresses::default() }];
        FoundShard { label: id(number).0, nodes, slots, weight: 100 }
    };
    let (mut map, at) = (ClusterMap::new(), at(Duration::from_secs(second)).wall);
    map.apply(&MapCommand::Found { region: REGION, shards: vec![shard(0), shard(1)], at }).unwrap();
    map
}

fn restart(map: &mut ClusterMap, second: u64) {
    for number in 0..2 {
        let (node, shard) = (id(number), ShardId(number.into()));
        let former = map.node(node).unwrap().run;
        let (run, at) = (Run(former.0 + 1), at(Duration::from_secs(second)).wall);
        map.apply(&MapCommand::Started { node: Founder { id: node, run, addresses: Addresses::default() } }).unwrap();
        map.apply(&MapCommand::Promote { shard, node, run, former: (node, former), has_all: false, at }).unwrap();
    }
}

fn at(monotonic: Duration) -> Now {
    Now { wall: Time::ZERO.after(Duration::from_secs(1_800_000_000) + monotonic), monotonic }
}

fn id(number: u8) -> NodeId {
    NodeId(Id::from_bytes([number; Id::BYTES]))
}

fn incarnation(number: u16) -> Incarnation {
    Incarnation::new(number)
}
