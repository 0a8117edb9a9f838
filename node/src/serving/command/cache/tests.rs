//! Tests of the CACHE commands as clients see them. What depends on time is tested with the store.

use futures_util::FutureExt;
use node_protocol::resp::Value;

use crate::serving::{
    execute::Flow,
    testing::{Client, lone_worker},
};

const BUSY: &str = "*3 $4 miss $-1 $-1";

/// Returns the token in the reply for one key.
#[track_caller]
fn token(reply: &Value) -> String {
    let Value::Array(reply) = reply else { panic!("{reply:?}") };
    let Value::Bulk(token) = &reply[2] else { panic!("no token in {reply:?}") };
    String::from_utf8(token.clone()).unwrap()
}

#[test]
fn one_reader_fills_and_all_commands_see_the_fill() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    client.gives(&[("SELECT 3", "+OK")]);
    let fill = format!("CACHE SET k {} row EX 100 STALE 20000", token(&client.ask("CACHE GET k")));
    client.gives(&[
        ("CACHE GET k", BUSY),
        (&fill, ":1"),
        (&fill, ":0"),
        ("CACHE GET k BETA 0", "*3 $3 hit $3 row $-1"),
    ]);
    client.gives(&[("GET k", "$3 row"), ("KEYS *", "*1 $1 k"), ("APPEND k s", ":4"), ("DBSIZE", ":1")]);
    client.gives(&[("DEL k", ":1"), ("GET k", "$-1"), ("DBSIZE", ":0")]);
}

#[test]
fn fill_after_a_change_is_answered_but_not_kept() {
    for (change, left) in [("DEL k", "$-1"), ("SET k new", "$3 new"), ("FLUSHALL", "$-1")] {
        let worker = lone_worker();
        let mut client = Client::of(&worker);
        let fill = format!("CACHE SET k {} old", token(&client.ask("CACHE GET k")));
        client.raw(change);
        client.gives(&[(&fill, ":0"), ("GET k", left)]);
    }
}

#[test]
fn missing_row_is_a_hit_without_a_value() {
    let worker = lone_worker();
    let mut client = Client::of_resp3(&worker);
    client.gives(&[("SET other 1", "+OK"), ("SELECT 1", "+OK")]);
    let fill = format!("CACHE SETNULL k {}", token(&client.ask("CACHE GET k")));
    client.gives(&[(&fill, ":1"), ("CACHE GET k", "*3 $3 hit _ _"), ("EXISTS k", ":0"), ("KEYS *", "*0")]);
    client.gives(&[("RANDOMKEY", "_"), ("FLUSHDB", "+OK")]);
    token(&client.ask("CACHE GET k"));
}

#[test]
fn several_keys_are_read_and_filled_each_by_its_token() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    let Value::Array(replies) = client.ask("CACHE MGET 2 a b") else { panic!("not an array") };
    let fill = format!("CACHE MSET 2 a b {} 1 {} 2 EX 100", token(&replies[0]), token(&replies[1]));
    client.gives(&[("DEL b", ":0"), (&fill, "*2 :1 :0"), ("MGET a b", "*2 $1 1 $-1")]);
}

#[tokio::test]
async fn reader_waits_until_the_filler_gives_up_or_fills() {
    let worker = lone_worker();
    let (mut first, mut second, mut third) = (Client::of(&worker), Client::of(&worker), Client::of(&worker));
    let read = "CACHE GET k WAIT 3600000 TIMEOUT 3600000";
    let sleeps_until = |reader: &mut Client<'_>, filler: &mut Client<'_>, request: String| {
        assert_eq!(reader.turn(read), (Vec::new(), Flow::Wait));
        let mut sleep = Box::pin(reader.session.wait.until_next_try(&worker));
        assert_eq!(sleep.as_mut().now_or_never(), None);
        filler.gives(&[(&request, ":1")]);
        assert_eq!(sleep.now_or_never(), Some(()));
    };
    let release = format!("CACHE RELEASE k {}", token(&first.ask(read)));
    third.gives(&[("MULTI", "+OK"), (read, "+QUEUED"), ("EXEC", &format!("*1 {BUSY}"))]);
    sleeps_until(&mut second, &mut first, release);
    let fill = format!("CACHE SET k {} row", token(&second.ask(read)));
    sleeps_until(&mut third, &mut second, fill);
    third.gives(&[(read, "*3 $3 hit $3 row $-1")]);
}

#[test]
fn region_that_only_follows_takes_fills() {
    let worker = lone_worker();
    worker.server.parameters.read_only.store(true, std::sync::atomic::Ordering::Relaxed);
    let mut client = Client::of(&worker);
    let fill = format!("CACHE SET k {} row", token(&client.ask("CACHE GET k")));
    client.gives(&[(&fill, ":1")]);
}

#[test]
fn invalid_requests_leave_the_token_valid() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    let fill = format!("CACHE SET k {} row", token(&client.ask("CACHE GET k")));
    let expiry = "-ERR invalid expire time in 'cache' command";
    client.gives(&[
        ("CACHE GET k WAIT", "-ERR syntax error"),
        ("CACHE GET k WAIT -1", "-ERR WAIT and TIMEOUT take milliseconds, up to one hour"),
        ("CACHE GET k BETA inf", "-ERR BETA must be a number that is not negative"),
        ("CACHE MGET 0 k", "-ERR numkeys should be greater than 0"),
        ("CACHE MSET 2 k l token value", "-ERR too few arguments for numkeys"),
        ("CACHE SET k row row", "-ERR not a token of CACHE GET"),
        (&format!("{fill} STALE 1"), "-ERR STALE needs an expiry"),
        (&format!("{fill} EX 0"), expiry),
        (&format!("{fill} EX 1 STALE {}", i64::MAX), expiry),
        (&fill, ":1"),
    ]);
}
