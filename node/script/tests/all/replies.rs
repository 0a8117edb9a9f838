//! Compares the interpreter with Redis: every request has to get the same reply, byte for byte.
//!
//! The host of these tests has the commands of a node and nothing else: no connections, users or cluster.

use node_protocol::resp::{ArgsBuf, Protocol};

use crate::{
    host::Server,
    requests::{random::Requests, redis::Redis},
};

const PROTOCOLS: [Protocol; 2] = [Protocol::Resp2, Protocol::Resp3];
/// The number of random requests in each protocol.
const RANDOM_REQUESTS: usize = 5_000;
/// The default seed.
const SEED: u64 = 1;
const SEED_VARIABLE: &str = "MERIDIAN_ORACLE_SEED";
/// Writes the replies of the server into the list, for new requests.
const RECORD_VARIABLE: &str = "MERIDIAN_RECORD_REPLIES";

#[test]
fn replies_to_the_list_are_those_of_redis() {
    let mut failures = Vec::new();
    let cases = crate::requests::read();
    for protocol in PROTOCOLS {
        let mut server = Server::new(protocol);
        for case in &cases {
            let Some(reply) = server.execute(case.request.as_args()) else { continue };
            let reply = reply.escape_ascii().to_string();
            if reply != case.reply(protocol) {
                failures.push(format!("{}\n  redis: {}\n   ours: {reply}", case.line, case.reply(protocol)));
            }
        }
    }
    assert!(failures.is_empty(), "{} of {} replies differ:\n{}", failures.len(), 2 * cases.len(), failures.join("\n"));
}

#[test]
fn the_list_has_the_replies_of_the_installed_redis() {
    let Some(redis) = Redis::start() else { return };
    let cases = crate::requests::read();
    let replies = PROTOCOLS.map(|protocol| {
        let mut connection = redis.connect(protocol);
        for request in ["FLUSHALL", "SCRIPT FLUSH", "FUNCTION FLUSH"] {
            connection.send(crate::requests::words(request).as_args());
        }
        cases.iter().map(|case| connection.send(case.request.as_args()).escape_ascii().to_string()).collect::<Vec<_>>()
    });
    if std::env::var_os(RECORD_VARIABLE).is_some() {
        return record(&replies);
    }
    for (index, case) in cases.iter().enumerate() {
        for (protocol, replies) in PROTOCOLS.into_iter().zip(&replies) {
            let hint = format!("after a change of the list, {RECORD_VARIABLE}=1 writes the replies");
            assert_eq!(case.reply(protocol), replies[index], "{}\n{hint}", case.line);
        }
    }
}

/// Writes the list again, with these replies.
fn record(replies: &[Vec<String>; 2]) {
    let mut list = String::new();
    let mut replies = replies[0].iter().zip(&replies[1]);
    for line in crate::requests::LIST.lines().filter(|line| !line.starts_with("2 ") && !line.starts_with("3 ")) {
        list.extend([line, "\n"]);
        if crate::requests::is_case(line) {
            let (second, third) = replies.next().expect("each request has a reply");
            list.extend(["2 ", second, "\n"]);
            if second != third {
                list.extend(["3 ", third, "\n"]);
            }
        }
    }
    std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/all/requests/list.txt"), list)
        .expect("the list is writable");
}

#[test]
fn replies_to_random_values_are_those_of_redis() {
    let Some(redis) = Redis::start() else { return };
    let seed = std::env::var(SEED_VARIABLE).map_or(SEED, |seed| seed.parse().expect("a seed is a number"));
    for protocol in PROTOCOLS {
        let (mut theirs, mut ours, mut requests) =
            (redis.connect(protocol), Server::new(protocol), Requests::new(seed));
        for _ in 0..RANDOM_REQUESTS {
            let request: ArgsBuf = requests.next();
            let theirs = theirs.send(request.as_args()).escape_ascii().to_string();
            let ours = ours.execute(request.as_args()).expect("EVAL is known").escape_ascii().to_string();
            let replay = format!("{SEED_VARIABLE}={seed} cargo test -p meridian-script --test all replies");
            assert_eq!(ours, theirs, "ours and Redis's reply to {request:?}\nreplay: {replay}");
        }
    }
}
