//! Scripts and functions get the same replies from a node as from Redis 7.0, byte for byte.
//!
//! The requests are those with which the interpreter is tested, where they go through a host without a server. Here
//! they also show what the node adds: the cache of scripts, the libraries of functions, and the checks before a script
//! runs.

#[path = "../../../node/script/tests/all/requests/mod.rs"]
#[allow(dead_code, reason = "the tests of the interpreter use the rest")]
mod requests;

use anyhow::{Result, ensure};
use meridian_tests::{Lab, Seed, of_one_node};
use node_protocol::resp::Protocol;
use requests::{
    random::Requests,
    redis::{Connection, Redis},
};

/// The number of random requests in each protocol.
const RANDOM_REQUESTS: usize = 2_000;
/// How many differences a failed test shows, at most.
const SHOWN_MAX: usize = 20;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn replies_to_scripts_are_those_of_redis() -> Result<()> {
    let Some(redis) = Redis::start() else { return Ok(()) };
    let seed = Seed::choose()?;
    seed.announce("scripts");
    let lab = Lab::start(&of_one_node(&["--regions=a,b", "--wan=none"]))?;
    let mut differences = Vec::new();
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut servers = [redis.connect(protocol), Connection::open(&lab.region("a").addr, protocol)];
        let mut random = Requests::new(seed.0);
        let start = ["FLUSHALL", "SCRIPT FLUSH", "FUNCTION FLUSH"].map(requests::words);
        let list = requests::read().into_iter().map(|case| case.request);
        let random = (0..RANDOM_REQUESTS).map(|_| random.next());
        for request in start.into_iter().chain(list).chain(random) {
            let replies = servers.each_mut().map(|server| server.send(request.as_args()).escape_ascii().to_string());
            if replies[0] != replies[1] {
                differences.push(format!("{request:?}\n  redis: {}\n   node: {}", replies[0], replies[1]));
            }
        }
    }
    let count = differences.len();
    differences.truncate(SHOWN_MAX);
    ensure!(count == 0, "{count} replies differ, among them:\n{}", differences.join("\n"));
    Ok(())
}
