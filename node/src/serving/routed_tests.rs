//! Tests of the replies that clients of a single cluster node get.

use std::{
    future::poll_fn,
    net::Shutdown,
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::Poll,
    time::Duration,
};

use clock::{Incarnation, Origin, Time};
use node_cluster::OfferReply;
use node_protocol::slot::Slot;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    runtime::{Builder, LocalOptions},
    task::{spawn_local, yield_now},
    time::timeout,
};

use super::super::{
    connection::Connection,
    execute::Flow,
    socket::ClientSocket,
    testing::{Client, worker_of},
    worker::Worker,
};
use crate::{
    limits::RENEWAL_RECHECK,
    parts::cluster::{
        Cluster,
        testing::{cluster, moved, moving, newcomer, node, prepared, range, two_shards},
    },
};

/// How long a test waits for an answer before it fails.
const PATIENCE: Duration = Duration::from_secs(20);

// Slot 3300 belongs to the first shard, 15495 to the second.
const OURS: &str = "b";
const THEIRS: &str = "a";

const CROSS_SLOT: &str = "-CROSSSLOT Keys in request don't hash to the same slot";
const ABORTED: &str = "-EXECABORT Transaction discarded because of previous errors.";
const DOWN: &str = "-CLUSTERDOWN The cluster is down";
const TRY_AGAIN: &str = "-TRYAGAIN The slot is being handed over";
const MOVED_OURS: &str = "-MOVED 3300 10.0.0.0:6379";
const MOVED_THEIRS: &str = "-MOVED 15495 10.0.1.0:6379";
const READ_ONLY: &str = "-READONLY You can't write against a read only replica.";

fn primary() -> Arc<Cluster> {
    cluster(two_shards(), node(0, 0))
}

#[test]
fn a_primary_serves_its_slots_and_redirects_other_requests() {
    let worker = worker_of(primary());
    let mut client = Client::of(&worker);
    client.gives(&[
        ("SET b 1", "+OK"),
        ("GET b", "$1 1"),
        ("GET a", MOVED_THEIRS),
        ("SET a 1", MOVED_THEIRS),
        ("MGET {b}1 {b}2", "*2 $-1 $-1"),
        ("OBJECT ENCODING a", MOVED_THEIRS),
        ("PING", "+PONG"),
        ("DBSIZE", ":1"),
        ("FLUSHALL", "+OK"),
        ("CLUSTER KEYSLOT a", ":15495"),
    ]);
    client.session.over_tls = true;
    client.gives(&[("GET a", "-MOVED 15495 10.0.1.0:6390")]);
}

#[test]
fn node_without_a_cluster_serves_no_slot() {
    let worker = worker_of(Arc::new(newcomer(node(0, 0))));
    Client::of(&worker).gives(&[
        ("GET b", "-CLUSTERDOWN Hash slot not served"),
        ("SET b 1", "-CLUSTERDOWN Hash slot not served"),
        ("FLUSHALL", DOWN),
        ("DBSIZE", ":0"),
        ("PING", "+PONG"),
    ]);
}

#[test]
fn keys_of_one_command_or_transaction_lie_in_one_slot() {
    let worker = worker_of(primary());
    let mut client = Client::of(&worker);
    for request in ["MSET b 1 f 1", "RENAME b f", "COPY b f", "MGET b a", "WATCH b f", "DEL a b"] {
        client.gives(&[(request, CROSS_SLOT)]);
    }
    client.gives(&[
        ("MSET {b}1 1 {b}2 2", "+OK"),
        ("RENAME {b}1 {b}3", "+OK"),
        ("MULTI", "+OK"),
        ("SET b 1", "+QUEUED"),
        ("SET f 1", "+QUEUED"),
        ("EXEC", CROSS_SLOT),
        ("EXEC", "-ERR EXEC without MULTI"),
        ("MULTI", "+OK"),
        ("MSET b 1 f 1", CROSS_SLOT),
        ("EXEC", ABORTED),
        ("EXISTS b", ":0"),
    ]);
}

#[test]
fn keys_that_come_through_a_proxy_may_lie_in_any_slots_of_this_node() {
    let worker = worker_of(primary());
    let mut client = Client::of(&worker);
    let undeclared = |key| format!("EVAL return(redis.pcall('EXISTS',ARGV[1])) 1 b {key}");
    assert!(client.raw(&undeclared("f")).contains("do not hash to the same slot"));
    client.session.client.is_node.store(true, std::sync::atomic::Ordering::Relaxed);
    client.gives(&[("MSET b 1 f 2", "+OK"), ("RENAME b f", "+OK"), (&undeclared("f"), ":1")]);
    client.gives(&[("RENAME f a", MOVED_THEIRS), ("MGET b f", "*2 $-1 $1 1")]);
    assert!(client.raw(&undeclared("a")).contains("or run the region as one shard"));
    // The transaction must not run without its watch.
    client.gives(&[("REGION WATCH a ", "+OK"), ("MULTI", "+OK"), ("DEL b f", "+QUEUED"), ("EXEC", MOVED_THEIRS)]);
    worker.server.store.set_owned(range(0, 8_192), 1);
    client.gives(&[("MULTI", "+OK"), ("FLUSHALL", "+QUEUED")]);
    assert!(client.raw("EXEC").contains("several shards"));
    client.gives(&[("EXISTS f", ":1")]);
}

#[test]
fn replica_refuses_what_finds_its_own_keys_and_comes_through_a_proxy() {
    let worker = worker_of(cluster(two_shards(), node(0, 1)));
    let mut client = Client::of(&worker);
    client.session.client.is_node.store(true, std::sync::atomic::Ordering::Relaxed);
    client.gives(&[("EVAL_RO return(1) 0", READ_ONLY), ("MULTI", "+OK"), ("DBSIZE", "+QUEUED"), ("EXEC", READ_ONLY)]);
}

#[test]
fn watched_keys_may_lie_in_any_slot_of_this_node() {
    let cluster = cluster(moving(&two_shards(), range(3_300, 3_301)), node(0, 0));
    let worker = worker_of(cluster.clone());
    let mut client = Client::of(&worker);
    let watched = [("WATCH b", "+OK"), ("WATCH f", "+OK"), ("MULTI", "+OK"), ("GET f", "+QUEUED")];
    client.gives(&watched);
    client.gives(&[("EXEC", "*1 $-1")]);
    client.gives(&watched);
    cluster.set_map(Arc::new(moved(&cluster.map(), range(3_300, 3_301))));
    client.gives(&[("EXEC", "-MOVED 3300 10.0.1.0:6379"), ("EXEC", "-ERR EXEC without MULTI")]);
}

#[test]
fn a_transaction_is_routed_when_it_is_queued_and_again_when_it_is_executed() {
    let cluster = cluster(moving(&two_shards(), range(3_300, 3_301)), node(0, 0));
    let worker = worker_of(cluster.clone());
    let mut client = Client::of(&worker);
    client.gives(&[("MULTI", "+OK"), ("GET a", MOVED_THEIRS), ("GET b", "+QUEUED"), ("EXEC", ABORTED)]);
    client.gives(&[("MULTI", "+OK"), ("SET b 1", "+QUEUED"), ("PING", "+QUEUED")]);
    cluster.set_map(Arc::new(moved(&cluster.map(), range(3_300, 3_301))));
    client.gives(&[("EXEC", "-MOVED 3300 10.0.1.0:6379"), ("MULTI", "+OK"), ("EXEC", "*0")]);
}

#[test]
fn a_replica_serves_reads_after_readonly() {
    let worker = worker_of(cluster(two_shards(), node(0, 1)));
    worker.server.cluster.set_lease(Duration::ZERO);
    Client::of(&worker).gives(&[
        ("GET b", MOVED_OURS),
        ("READONLY", "+OK"),
        ("GET b", "$-1"),
        ("GET a", MOVED_THEIRS),
        ("SET b 1", MOVED_OURS),
        ("MULTI", "+OK"),
        ("GET b", "+QUEUED"),
        ("EXEC", "*1 $-1"),
        ("MULTI", "+OK"),
        ("SET b 1", MOVED_OURS),
        ("EXEC", ABORTED),
        ("READWRITE", "+OK"),
        ("GET b", MOVED_OURS),
        ("READONLY", "+OK"),
        ("RESET", "+RESET"),
        ("GET b", MOVED_OURS),
    ]);
}

#[test]
fn scripts_on_a_replica_only_read() {
    let worker = worker_of(cluster(two_shards(), node(0, 1)));
    worker.server.cluster.set_lease(Duration::ZERO);
    let mut client = Client::of(&worker);
    client.gives(&[("READONLY", "+OK"), ("EVAL return(redis.call('GET',KEYS[1])) 1 b", "$-1")]);
    client.gives(&[("MULTI", "+OK")]);
    for _ in 0..2 {
        client.gives(&[("EVAL return(redis.pcall('SET',KEYS[1],'1').err:sub(1,8)) 1 b", "+QUEUED")]);
    }
    client.gives(&[("EXEC", "*2 $8 READONLY $8 READONLY"), ("GET b", "$-1")]);
}

#[test]
fn a_replica_refuses_writes_without_keys_and_answers_reads_without_keys() {
    let worker = worker_of(cluster(two_shards(), node(0, 1)));
    let mut client = Client::of(&worker);
    client.gives(&[("FLUSHALL", READ_ONLY), ("FLUSHDB", READ_ONLY), ("DBSIZE", ":0"), ("RANDOMKEY", "$-1")]);
    client.gives(&[("SCAN 0", "*2 $1 0 *0"), ("KEYS *", "*0")]);
    client.gives(&[("MULTI", "+OK"), ("FLUSHALL", READ_ONLY), ("EXEC", ABORTED)]);
}

#[test]
fn asking_is_for_one_command_or_one_transaction() {
    // The slot moves to this node. Clients that did not send ASKING are redirected to its owner.
    let slots = range(3_300, 3_301);
    let cluster = cluster(moving(&two_shards(), slots.clone()), node(1, 0));
    let worker = worker_of(cluster.clone());
    let mut client = Client::of(&worker);
    client.gives(&[("GET b", MOVED_OURS), ("ASKING", "+OK"), ("GET b", TRY_AGAIN), ("GET b", MOVED_OURS)]);
    client.gives(&[("ASKING", "+OK"), ("MULTI", "+OK"), ("GET b", TRY_AGAIN), ("GET b", TRY_AGAIN)]);
    client.gives(&[("EXEC", ABORTED), ("GET b", MOVED_OURS), ("ASKING", "+OK"), ("RESET", "+RESET")]);
    client.gives(&[("GET b", MOVED_OURS), ("ASKING", "+OK"), ("PING", "+PONG"), ("GET b", MOVED_OURS)]);
    cluster.set_map(Arc::new(moved(&cluster.map(), slots)));
    client.gives(&[("ASKING", "+OK"), ("SET b 1", "+OK"), ("GET b", "$1 1")]);
}

#[test]
fn early_request_to_the_target_of_a_prepared_move_waits_but_a_flush_does_not() {
    let slots = range(3_300, 3_301);
    let cluster = cluster(prepared(&moving(&two_shards(), slots.clone()), slots.clone()), node(1, 0));
    let worker = worker_of(cluster.clone());
    let mut client = Client::of(&worker);
    assert_eq!(client.turn("GET b").1, Flow::Wait);
    assert_eq!(waited_for(&mut client, "GET b"), format!("{MOVED_OURS}\r\n"));
    client.gives(&[("FLUSHALL", "+OK"), ("GET a", "$-1")]);
    assert_eq!(client.turn("GET b").1, Flow::Wait);
    cluster.set_map(Arc::new(moved(&cluster.map(), slots)));
    client.gives(&[("GET b", "$-1")]);
}

#[test]
fn taken_slot_is_served_before_the_map_changes_and_the_source_redirects_to_it() {
    let slots = range(3_300, 3_301);
    let map = moving(&two_shards(), slots.clone());
    let (since, map) = (map.epoch(), prepared(&map, slots.clone()));
    let at = map.epoch();
    let [giver, taker] = [node(0, 0), node(1, 0)].map(|me| cluster(map.clone(), me));
    let [at_giver, at_taker] = [&giver, &taker].map(|cluster| worker_of(cluster.clone()));
    let (mut of_giver, mut of_taker) = (Client::of(&at_giver), Client::of(&at_taker));
    taker.transfer(|transfers, _| {
        let feed = transfers.begin_feed(node(0, 0), since, &slots).unwrap();
        transfers.finish_feed(node(0, 0), since, feed);
    });
    of_giver.gives(&[("SET b 1", "+OK")]);
    let hold = giver.hold(slots.clone());
    let offer = giver.transfer(|transfers, map| transfers.give(map, at)).unwrap();
    giver.release(hold);
    assert_eq!(of_giver.turn("SET b 2").1, Flow::Wait, "a slot that was given stays held without a hold");
    assert_eq!(taker.transfer(|transfers, map| transfers.take(map, &offer)), OfferReply::Taken);
    of_taker.gives(&[("SET b 3", "+OK"), ("GET b", "$1 3")]);
    giver.transfer(|transfers, _| transfers.answered(at, OfferReply::Taken));
    of_giver.gives(&[("SET b 2", "-MOVED 3300 10.0.1.0:6379"), ("SET f 1", "+OK")]);
    let after = Arc::new(moved(&map, slots));
    [&giver, &taker].into_iter().for_each(|cluster| cluster.set_map(after.clone()));
    of_giver.gives(&[("GET b", "-MOVED 3300 10.0.1.0:6379")]);
    of_taker.gives(&[("GET b", "$1 3")]);
}

#[test]
fn a_primary_with_an_expired_lease_neither_writes_nor_reads() {
    let cluster = primary();
    let worker = worker_of(cluster.clone());
    let mut client = Client::of(&worker);
    client.gives(&[("SET b 1", "+OK"), ("MULTI", "+OK"), ("GET b", "+QUEUED")]);
    cluster.set_lease(Duration::ZERO);
    client.gives(&[("EXEC", DOWN), ("GET b", DOWN), ("SET b 2", DOWN), ("FLUSHALL", DOWN), ("DBSIZE", ":1")]);
    client.gives(&[("GET a", MOVED_THEIRS)]);
    cluster.set_lease(Duration::from_secs(1 << 30));
    client.gives(&[("GET b", "$1 1")]);
}

#[test]
fn a_write_is_not_acknowledged_after_the_lease_has_expired() {
    let cluster = primary();
    let worker = worker_of(cluster.clone());
    let mut client = Client::of(&worker);
    for (request, acknowledged) in [("GET b", true), ("PING", true), ("SET b 1", false), ("FLUSHDB", false)] {
        cluster.set_lease(Duration::from_secs(1 << 30));
        client.raw(request);
        cluster.set_lease(Duration::ZERO);
        assert_eq!(worker.may_acknowledge(&mut client.session), acknowledged, "{request}");
        assert!(worker.may_acknowledge(&mut client.session), "each write is checked once");
    }
    cluster.set_lease(Duration::from_secs(1 << 30));
    client.raw("SET b 1");
    assert!(worker.may_acknowledge(&mut client.session));
}

#[test]
fn a_node_without_a_lease_still_redirects() {
    for me in [node(0, 0), node(0, 1)] {
        let cluster = cluster(two_shards(), me);
        let worker = worker_of(cluster.clone());
        cluster.set_lease(Duration::ZERO);
        let mut client = Client::of(&worker);
        for request in ["SET a 1", "SET b 1", "GET a", "FLUSHALL"] {
            assert!(client.raw(request).starts_with('-'), "{request}");
            assert!(worker.may_acknowledge(&mut client.session), "{request}");
        }
    }
}

#[test]
fn connection_ends_if_its_write_cannot_be_acknowledged() {
    assert_eq!(reply_after_lost_lease(|_| {}), "");
}

#[test]
fn write_is_acknowledged_when_the_lease_is_renewed() {
    assert_eq!(
        reply_after_lost_lease(|worker| worker.server.cluster.set_lease(Duration::from_secs(1 << 30))),
        "+OK\r\n"
    );
}

#[test]
fn lease_of_another_incarnation_acknowledges_no_earlier_write() {
    let promote = |worker: &Worker| {
        let store = &worker.server.store;
        store.begin_incarnation(Origin::new(store.origin().region(), Incarnation::new(7)), Time::ZERO, Time::ZERO);
        worker.server.cluster.set_lease(Duration::from_secs(1 << 30));
    };
    assert_eq!(reply_after_lost_lease(promote), "");
}

/// Returns what a client gets if the lease ends between its write and the reply, and `then` happens.
fn reply_after_lost_lease(then: impl FnOnce(&Worker)) -> String {
    let cluster = primary();
    let worker = Rc::new(worker_of(cluster.clone()));
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default()).unwrap();
    runtime.block_on(async {
        let (mut client, stream) = sockets().await;
        let connection = Connection::new(ClientSocket::Plain(stream), Client::of(&worker).session);
        let serving = spawn_local(connection.serve(worker.clone()));
        // The replies of a turn are sent after all ready tasks have run, so this runs between the write and its reply.
        let watching = spawn_local(poll_fn({
            let (worker, cluster) = (worker.clone(), cluster.clone());
            move |context| {
                let store = &worker.server.store;
                if store.lock(store.stripe_of(Slot::of(OURS.as_bytes()))).census().values > 0 {
                    cluster.set_lease(Duration::ZERO);
                    return Poll::Ready(());
                }
                context.waker().wake_by_ref();
                Poll::Pending
            }
        }));
        client.write_all(b"SET b 1\r\n").await.unwrap();
        watching.await.unwrap();
        let mut replies = Vec::new();
        assert!(timeout(RENEWAL_RECHECK / 2, client.read_buf(&mut replies)).await.is_err(), "the reply waits");
        then(&worker);
        client.shutdown().await.unwrap();
        timeout(PATIENCE, client.read_to_end(&mut replies)).await.expect("the connection ends").unwrap();
        serving.await.unwrap().unwrap();
        String::from_utf8(replies).unwrap()
    })
}

#[test]
fn a_primary_with_too_few_replicas_does_not_write() {
    let cluster = primary();
    let worker = worker_of(cluster.clone());
    cluster.set_enough_replicas(false);
    let refused = "-NOREPLICAS Not enough good replicas to write.";
    let mut client = Client::of(&worker);
    client.gives(&[("SET b 1", refused), ("FLUSHALL", refused), ("GET b", "$-1"), ("SET a 1", MOVED_THEIRS)]);
    client.gives(&[("MULTI", "+OK"), ("SET b 1", refused), ("EXEC", ABORTED)]);
    cluster.set_enough_replicas(true);
    client.gives(&[("MULTI", "+OK"), ("SET b 1", "+QUEUED")]);
    cluster.set_enough_replicas(false);
    client.gives(&[(
        "EXEC",
        "-EXECABORT Transaction discarded because of: NOREPLICAS Not enough good replicas to write.",
    )]);
}

#[test]
fn a_request_for_a_held_slot_waits_and_is_answered_in_the_end() {
    let slots = range(3_300, 3_301);
    let cluster = cluster(moving(&two_shards(), slots.clone()), node(0, 0));
    let worker = worker_of(cluster.clone());
    let hold = cluster.hold(slots.clone());
    let mut client = Client::of(&worker);
    client.gives(&[("PING", "+PONG"), ("SET f 1", "+OK")]);
    assert_eq!(client.turn("GET b").1, Flow::Wait);
    assert_eq!(waited_for(&mut client, "GET b"), format!("{TRY_AGAIN}\r\n"));
    assert_eq!(client.turn("GET b").1, Flow::Wait, "the next request waits again");
    cluster.release(hold);
    client.gives(&[("GET b", "$-1")]);
    let _hold = cluster.hold(slots.clone());
    assert_eq!(client.turn("FLUSHALL").1, Flow::Wait);
    cluster.set_map(Arc::new(moved(&cluster.map(), slots)));
    client.gives(&[("GET b", "-MOVED 3300 10.0.1.0:6379"), ("FLUSHALL", "+OK")]);
}

/// Repeats a request until it no longer has to wait, and returns the reply.
fn waited_for(client: &mut Client<'_>, request: &str) -> String {
    loop {
        match client.turn(request) {
            (_, Flow::Wait) => {}
            (answer, _) => return String::from_utf8(answer).unwrap(),
        }
    }
}

#[test]
fn a_waiting_connection_continues_when_the_map_changes() {
    let slots = range(3_300, 3_301);
    let cluster = cluster(prepared(&moving(&two_shards(), slots.clone()), slots.clone()), node(1, 0));
    let worker = Rc::new(worker_of(cluster.clone()));
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default()).unwrap();
    runtime.block_on(async {
        let (mut client, stream) = sockets().await;
        let session = Client::of(&worker).session;
        let shared = session.client.clone();
        let serving = spawn_local(Connection::new(ClientSocket::Plain(stream), session).serve(worker.clone()));
        client.write_all(b"SET b 1\r\n").await.unwrap();
        while !shared.blocked.load(Relaxed) {
            yield_now().await;
        }
        cluster.set_map(Arc::new(moved(&cluster.map(), slots)));
        let mut reply = [0; 5];
        timeout(PATIENCE, client.read_exact(&mut reply)).await.expect("an answer").unwrap();
        assert_eq!(&reply, b"+OK\r\n");
        let client = client.into_std().unwrap();
        client.shutdown(Shutdown::Both).unwrap();
        serving.await.unwrap().unwrap();
    });
}

#[test]
fn subscriber_that_is_closed_does_not_count_while_it_keeps_its_socket() {
    let worker = Rc::new(worker_of(primary()));
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default()).unwrap();
    runtime.block_on(async {
        let (mut client, stream) = sockets().await;
        let session = Client::of(&worker).session;
        let serving = spawn_local(Connection::new(ClientSocket::Plain(stream), session).serve(worker.clone()));
        client.write_all(b"SUBSCRIBE news\r\n*x\r\n").await.unwrap();
        timeout(PATIENCE, client.read_to_end(&mut Vec::new())).await.expect("the end").unwrap();
        Client::of(&worker).gives(&[("PUBSUB NUMSUB news", "*2 $4 news :0")]);
        drop(client);
        serving.await.unwrap().unwrap();
    });
}

#[test]
fn publisher_of_a_routing_waits_for_turns_under_the_former_one() {
    let worker = worker_of(primary());
    let mut client = Client::of(&worker);
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    let is_over = || {
        runtime.block_on(async {
            tokio::select! { biased; () = worker.server.until_turns_passed() => true, () = yield_now() => false }
        })
    };
    assert!(is_over());
    let turn = worker.begin_turn(&mut client.session);
    assert!(!is_over());
    drop(turn);
    assert!(is_over());
}

#[test]
fn test_keys_lie_in_the_expected_slots() {
    let slot = |key: &str| Slot::of(key.as_bytes()).number();
    assert_eq!((slot(OURS), slot(THEIRS)), (3_300, 15_495));
}

/// Returns the client's end of a new connection, and the server's end.
async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (client, listener.accept().await.unwrap().0)
}
