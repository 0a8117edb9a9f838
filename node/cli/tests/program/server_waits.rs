//! Clients that wait for members or messages, and a few requests that once did harm.

use std::thread;

use crate::{
    peer::until,
    raw::field,
    server::{Server, options},
};

#[test]
fn client_that_has_closed_behind_a_long_pipeline_takes_no_job() {
    let server = Server::start(options());
    let (mut worker, mut producer) = (server.connect(), server.connect());
    worker.send(format!("BLPOP jobs 0\r\n{}", "PING\r\n".repeat(40_000)).as_bytes());
    until("the worker waits", || field(&producer.info("clients"), "blocked_clients") == "1");
    drop(worker);
    until("the worker is gone", || field(&producer.info("clients"), "connected_clients") == "1");
    producer.ask("RPUSH jobs one", &[], b":1\r\n");
    producer.ask("LLEN jobs", &[], b":1\r\n");
}

#[test]
fn waiting_client_learns_that_its_stream_has_expired() {
    let server = Server::start(options());
    let mut consumer = server.connect();
    consumer.ask("XGROUP CREATE s g $ MKSTREAM", &[], b"+OK\r\n");
    consumer.ask("PEXPIRE s 1200", &[], b":1\r\n");
    consumer.ask("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", &[], b"-NOGROUP");
}

#[test]
fn subscribers_share_a_large_message() {
    let server = Server::start(options().toml("[memory]\nmaxmemory = '256MiB'"));
    let (payload, mut subscribers) = (vec![b'x'; 8_000_000], Vec::from_iter((0..20).map(|_| server.connect())));
    subscribers.iter_mut().for_each(|it| it.ask("SUBSCRIBE c", &[], b"*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"));
    let (mut publisher, start) = (server.connect(), b"*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$");
    [&payload[..], b"end"].into_iter().for_each(|payload| publisher.ask("PUBLISH c", &[payload], b":20\r\n"));
    let expected = [&start[..], b"8000000\r\n", &payload, b"\r\n", start, b"3\r\nend\r\n"].concat();
    thread::scope(|scope| subscribers.iter_mut().for_each(|it| _ = scope.spawn(|| it.expect(&expected))));
}

#[test]
fn guards_hold() {
    let server = Server::start(options().toml("[slowlog]\nlog_slower_than = '0us'\n[limits]\nmax_key_len = '1KiB'"));
    let (mut client, long) = (server.connect(), b"return redis.call('SET', string.rep('k', 2000), 1)");
    for (request, start) in [
        ("CLIENT KILL MAXAGE 0", "-ERR maxage should be greater than 0"),
        ("MODULE LIST", "*0"),
        ("MULTI", "+OK"),
        ("EXEC x", "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command"),
        ("DISCARD", "-ERR DISCARD without MULTI"),
        ("ACL SETUSER u on nopass ~* +@read +@write +xackdel -@array", "+OK"),
        ("ACL DRYRUN u SET a 1", "+OK"),
        ("CONFIG SET masterauth hunter2", "-ERR"),
    ] {
        client.request(request, &[]);
        assert!(client.line().starts_with(start), "{request}");
    }
    let log: redis::Value = crate::peer::Client::at(server.address()).ask("SLOWLOG GET");
    assert!(format!("{log:?}").contains("redacted") && !format!("{log:?}").contains("hunter2"));
    for request in ["REGION MERGE a b c", "REGION FETCH a", "CACHE LARGEST"] {
        assert!(client.bulk(&format!("ACL DRYRUN u {request}")).contains("no permissions"), "{request}");
    }
    client.ask("EVAL", &[long, b"0"], b"-ERR key is longer than max-key-len");
}
