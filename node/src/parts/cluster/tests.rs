//! Tests that map, routing and holds stay consistent, whatever changes.

use std::{pin::pin, sync::Arc};

use node_cluster::{Access, Epoch, Route};
use node_protocol::slot::Slot;
use tokio::runtime::Builder;

use super::{
    FailoverKind, FailoverRefused,
    testing::{cluster, moved, moving, node, range, two_shards},
};

const WRITE: Access =
    Access { writes: true, readonly_session: false, asking: false, over_tls: false, leased: true, waited: false };

fn slot(number: u16) -> Slot {
    Slot::new(number).unwrap()
}

#[test]
fn a_new_map_changes_the_routing() {
    let cluster = cluster(two_shards(), node(0, 0));
    assert_eq!(cluster.routing().epoch(), Epoch(1));
    assert_eq!(cluster.routing().route(slot(100), WRITE), Route::Here);
    let slots = range(100, 200);
    cluster.set_map(Arc::new(moved(&moving(&two_shards(), slots.clone()), slots)));
    assert_eq!(cluster.routing().epoch(), cluster.map().epoch());
    assert_eq!(cluster.routing().route(slot(100), WRITE), Route::Moved("10.0.1.0:6379"));
}

#[test]
fn slots_are_held_until_released_or_their_move_ends() {
    let map = moving(&two_shards(), range(100, 200));
    let cluster = cluster(map.clone(), node(0, 0));
    let is_held = |number| cluster.routing().route(slot(number), WRITE) == Route::Hold;
    let (first, rest) = (cluster.hold(range(100, 101)), cluster.hold(range(101, 300)));
    cluster.release(first);
    assert!(!is_held(100) && is_held(101) && is_held(299));
    // A new map without changes to these slots does not change the holds.
    cluster.set_map(Arc::new(map.clone()));
    assert!(is_held(101) && is_held(299));
    cluster.set_map(Arc::new(moved(&map, range(100, 200))));
    assert!(!is_held(101) && is_held(299));
    cluster.release(rest);
    assert!(!cluster.routing().holds());
}

#[test]
fn waiting_requests_are_woken_when_slots_are_released() {
    let cluster = cluster(two_shards(), node(0, 0));
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        cluster.until_rerouted().await;
        let hold = cluster.hold(range(0, 10));
        let mut waiting = pin!(cluster.until_rerouted());
        let mut is_over = async || tokio::select! { biased; () = &mut waiting => true, () = async {} => false };
        assert!(!is_over().await);
        cluster.release(hold);
        assert!(is_over().await);
        // Without a release the wait ends as well.
        let _hold = cluster.hold(range(0, 10));
        cluster.until_rerouted().await;
    });
}

#[test]
fn manual_failover_is_refused_while_the_node_starts() {
    let cluster = cluster(two_shards(), node(0, 1));
    assert_eq!(cluster.request_failover(FailoverKind::HandOver), Err(FailoverRefused::Starting));
}

#[test]
fn observations_of_a_node_are_kept_while_it_is_in_the_map() {
    let cluster = cluster(two_shards(), node(0, 0));
    let before = cluster.observed(node(1, 0));
    assert!(before.connected && !before.suspected);
    cluster.observe(node(1, 0), |observed| observed.suspected = true);
    cluster.observe(node(5, 0), |observed| observed.suspected = true);
    cluster.set_map(Arc::new(moving(&cluster.map(), range(0, 1))));
    assert!(cluster.observed(node(1, 0)).suspected);
    assert!(!cluster.observed(node(5, 0)).suspected);
}

#[test]
fn node_that_a_peer_refuses_is_not_ready_until_its_next_incarnation() {
    let worker = crate::serving::testing::lone_worker();
    let (server, now) = (&worker.server, worker.server.clock.now());
    server.ready.store(true, std::sync::atomic::Ordering::Relaxed);
    let other = node_cluster::Peer::new("eu-west", clock::RegionId::new(2).unwrap(), Vec::new());
    server.regions.configure(vec![other]);
    assert!(server.readiness(now).unwrap_err().contains("waits for the data of the other regions"));
    server.links.follow_refill(server, now);
    assert_eq!(server.readiness(now), Ok(()));
    let own = server.store.origin();
    server.links.rejoin().handle_refusal(now.monotonic, own.incarnation(), own.incarnation());
    assert!(server.readiness(now).unwrap_err().starts_with("writes do not leave this region"));
    server.store.outlive(clock::Origin::new(own.region(), own.incarnation().next()));
    assert_eq!(server.readiness(now), Ok(()));
}
