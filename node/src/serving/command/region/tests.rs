//! Tests of the commands that compare and repair regions, with a worker without sockets.

use clock::{Now, Time};
use node_protocol::{
    resp::{Value, value::Decoder},
    slot::Slot,
};
use node_store::Digest;

use crate::{
    parts::cluster::testing::{cluster, node, two_shards},
    serving::{
        testing::{Client, lone_worker, worker_of},
        worker::Worker,
    },
};

/// Returns a stamp of region 2, `ms_ago` milliseconds in the past.
fn stamp(worker: &Worker, ms_ago: u64) -> String {
    let now: Now = worker.server.clock.now();
    format!("{:016x}@2.3", Time::from_unix_ms(now.wall.unix_ms() - ms_ago).ntp64())
}

/// Returns the decoded reply to a request. It may contain any bytes.
fn ask(client: &mut Client<'_>, request: &str) -> Value {
    let (output, _) = client.turn(request);
    Decoder::default().decode(&output).unwrap().value.unwrap()
}

fn list(value: Value) -> Vec<Value> {
    match value {
        Value::Array(values) => values,
        other => panic!("{other:?} is not an array"),
    }
}

fn bytes(value: &Value) -> &[u8] {
    match value {
        Value::Bulk(bytes) => bytes,
        other => panic!("{other:?} is not a string"),
    }
}

/// Returns the digests of a reply that is complete.
fn digests(client: &mut Client<'_>, request: &str) -> Vec<Digest> {
    let reply = list(ask(client, request));
    assert_eq!((bytes(&reply[0]), &reply[1]), (&b"0"[..], &Value::Integer(0)));
    let (digests, rest) = bytes(&reply[2]).as_chunks();
    assert!(rest.is_empty());
    digests.iter().map(Digest::from_bytes).collect()
}

#[test]
fn merge_accepts_the_reply_of_fetch() {
    let (one, other) = (lone_worker(), lone_worker());
    let (mut from, mut to) = (Client::of(&one), Client::of(&other));
    let ahead = one.server.clock.now().wall.unix_ms() + 60_000;
    from.gives(&[
        ("SET plain value", "+OK"),
        (&format!("SET ends value PXAT {ahead}"), "+OK"),
        ("SET extended value PX 90000", "+OK"),
        (&format!("PEXPIREAT extended {ahead}"), ":1"),
        ("SET lasting value PX 90000", "+OK"),
        ("PERSIST lasting", ":1"),
        ("DEL deleted", ":0"),
        ("REGION FETCH absent", "*-1"),
    ]);
    for key in ["plain", "ends", "extended", "lasting", "deleted"] {
        let fetched = list(ask(&mut from, &format!("REGION FETCH {key}")));
        let words: Vec<_> = fetched.iter().map(|word| String::from_utf8_lossy(bytes(word)).into_owned()).collect();
        // Both workers belong to region 1 and would refuse stamps of its present incarnation, so the stamps are changed
        // to region 2.
        let merge = format!("REGION MERGE {key} {}", words.join(" ").replace("@1.0", "@2.0"));
        to.gives(&[(&merge, "+APPLIED"), (&merge, "+STALE")]);
        // The merged record equals the fetched one in every field.
        let merged = ask(&mut to, &format!("REGION FETCH {key}"));
        let merged: Vec<_> =
            list(merged).iter().map(|word| String::from_utf8_lossy(bytes(word)).into_owned()).collect();
        assert_eq!(merged.join(" "), words.join(" ").replace("@1.0", "@2.0"));
    }
    to.gives(&[
        ("GET plain", "$5 value"),
        ("PEXPIRETIME ends", &format!(":{ahead}")),
        ("PEXPIRETIME extended", &format!(":{ahead}")),
        ("PEXPIRETIME lasting", ":-1"),
        ("EXISTS deleted", ":0"),
    ]);
}

#[test]
fn merge_never_restores_a_record_below_the_floor() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    let [old, older] = [1_000, 2_000].map(|ms_ago| stamp(&worker, ms_ago));
    client.gives(&[
        (&format!("REGION MERGE k {old} TOMBSTONE"), "+APPLIED"),
        (&format!("REGION MERGE k {older} VALUE deleted"), "+STALE"),
        ("FLUSHALL", "+OK"),
        (&format!("REGION MERGE k {older} VALUE deleted"), "+REFUSED"),
        (&format!("REGION MERGE k {older} VALUE deleted SEEN {old}"), "+REFUSED"),
        ("GET k", "$-1"),
    ]);
}

#[test]
fn merge_refuses_stamps_that_cannot_have_been_issued() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    let wall = worker.server.clock.now().wall.ntp64();
    let ahead = format!("{:016x}@2.0", wall + (10 << 32));
    client.gives(&[
        (
            &format!("REGION MERGE k {ahead} VALUE v"),
            "-ERR the stamp is further ahead of this node's clock than max_drift",
        ),
        ("REGION MERGE k 5@2.1023 VALUE v", "-ERR invalid stamp"),
        ("REGION MERGE k five VALUE v", "-ERR invalid stamp"),
        ("REGION MERGE k 5@2.0 VALUE", "-ERR syntax error"),
        ("REGION MERGE k 5@2.0 VALUE v SEEN 5@2.0,all", "-ERR invalid stamp"),
        ("REGION MERGE k 5@2.0 VALUE v LIFE 6@2.0", "-ERR syntax error"),
        ("REGION MERGE k 5@2.0 TOMBSTONE LIFE 4@2.0", "-ERR syntax error"),
        ("REGION MERGE k 5@2.0 VALUE v PXAT soon", "-ERR value is not an integer or out of range"),
    ]);
    let own = client.raw(&format!("REGION MERGE k {:016x}@1.0 VALUE v", wall + (1 << 28)));
    assert!(own.starts_with("-ERR") && own.contains("never issued"), "{own}");
    client.gives(&[("EXISTS k", ":0"), ("MULTI", "+OK")]);
    let within = client.raw("REGION MERGE k 5@2.0 VALUE v");
    assert!(within.contains("not allowed inside a transaction"), "{within}");
}

#[test]
fn merge_does_not_advance_seen() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    client.gives(&[(&format!("REGION MERGE k {} VALUE v", stamp(&worker, 1_000)), "+APPLIED")]);
    let rows = list(ask(&mut client, &format!("REGION ROWS {} 0 1 0", Slot::of(b"k"))));
    let seen = list(rows[2].clone());
    assert!(seen.iter().all(|stamp| !bytes(stamp).ends_with(b"@2.3")), "{seen:?}");
}

#[test]
fn nodes_with_the_same_data_return_the_same_digests() {
    let (one, other) = (lone_worker(), lone_worker());
    let (mut first, mut second) = (Client::of(&one), Client::of(&other));
    let stamp = stamp(&one, 1_000);
    for key in 0..100 {
        first.gives(&[(&format!("REGION MERGE key:{key} {stamp} VALUE v{key}"), "+APPLIED")]);
    }
    for key in (0..100).rev() {
        second.gives(&[(&format!("REGION MERGE key:{key} {stamp} VALUE v{key}"), "+APPLIED")]);
    }
    let at = one.server.clock.now().wall.unix_ms();
    for parts in ["", " SPAN 16", " SPAN 16384", " BUCKETS 7"] {
        let request = format!("REGION DIGEST 0 16383 {at} 0{parts}");
        let [mine, theirs] = [&mut first, &mut second].map(|client| digests(client, &request));
        assert_eq!(mine, theirs, "{parts}");
        assert_eq!(mine.iter().map(|digest| digest.count()).sum::<u32>(), 100);
    }
    let slot = Slot::of(b"key:7");
    first.gives(&[("DEL key:7", ":1")]);
    let request = format!("REGION DIGEST {slot} {slot} {at} 0");
    assert_ne!(digests(&mut first, &request), digests(&mut second, &request));
}

#[test]
fn rows_distinguish_states() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    let stamp = stamp(&worker, 1_000);
    for (key, state) in [("{k}1", "VALUE v PXAT 99999999999999"), ("{k}2", "TOMBSTONE"), ("{k}3", "EVICTED")] {
        client.gives(&[(&format!("REGION MERGE {key} {stamp} {state}"), "+APPLIED")]);
    }
    let reply = list(ask(&mut client, &format!("REGION ROWS {} 0 1 0", Slot::of(b"k"))));
    assert_eq!(bytes(&reply[0]), b"0");
    let mut rows: Vec<_> = list(reply[3].clone()).into_iter().map(list).collect();
    rows.sort_by(|one, other| bytes(&one[0]).cmp(bytes(&other[0])));
    let states: Vec<_> = rows.iter().map(|row| (bytes(&row[2]), row[3].clone(), row[4] == Value::Null)).collect();
    let ends = Value::Integer(99_999_999_999_999);
    let expected = [(&b"VALUE"[..], ends, false), (b"TOMBSTONE", Value::Null, true), (b"EVICTED", Value::Null, true)];
    assert_eq!(states, expected);
    assert!(rows.iter().all(|row| bytes(&row[1]) == stamp.as_bytes()));
}

#[test]
fn invalid_arguments_are_refused() {
    let worker = lone_worker();
    Client::of(&worker).gives(&[
        ("REGION DIGEST 0 16384 1 0", "-ERR Invalid slot"),
        ("REGION DIGEST 5 4 1 0", "-ERR the first slot is after the last"),
        ("REGION DIGEST 0 5 soon 0", "-ERR value is not an integer or out of range"),
        ("REGION DIGEST 0 5 1 x", "-ERR invalid cursor"),
        ("REGION DIGEST 0 5 1 9007199254740991", "-ERR the cursor is after the last slot"),
        ("REGION DIGEST 0 5 1 0 SPAN 0", "-ERR value is out of range"),
        ("REGION DIGEST 0 5 1 0 BUCKETS 1025", "-ERR value is out of range"),
        ("REGION DIGEST 0 5 1 0 BUCKETS", "-ERR syntax error"),
        ("REGION ROWS 5 0 4 4", "-ERR there is no such bucket"),
        ("REGION ROWS 5 0 0 0", "-ERR value is out of range"),
    ]);
}

#[test]
fn requests_for_slots_of_other_nodes_are_redirected() {
    let worker = worker_of(cluster(two_shards(), node(0, 0)));
    let mut client = Client::of(&worker);
    client.gives(&[
        ("REGION DIGEST 0 16383 1 0", "-MOVED 8001 10.0.1.0:6379"),
        ("REGION ROWS 9000 0 1 0", "-MOVED 9000 10.0.1.0:6379"),
        ("REGION FETCH foo", "-MOVED 12182 10.0.1.0:6379"),
        ("REGION MERGE foo 5@2.0 TOMBSTONE", "-MOVED 12182 10.0.1.0:6379"),
    ]);
    assert_eq!(digests(&mut client, "REGION DIGEST 0 8000 1 0 SPAN 16384"), [Digest::default()]);
}
