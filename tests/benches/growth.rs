//! Runs each command on collections of two sizes, ten times apart, on a node and on a Redis or Valkey.
//!
//! ```text
//! cargo bench -p meridian-tests --bench growth
//! ```
//! It lists the commands whose time grows faster on the node, and those that take much longer there. The times are those
//! of `INFO commandstats`. `VALKEY_SERVER=PATH` replaces redis-server.

use anyhow::{Result, ensure};
use meridian_tests::LoneNode;
use node_protocol::command_table::{Flags, Group, TABLE, find};
use redis::{Cmd, Connection, cmd};

const SIZES: [usize; 2] = [10_000, 100_000];
const TRIES: usize = 3;
/// Shorter times are mostly misses of the processor's cache, in microseconds.
const NOTICEABLE: f64 = 100.0;

/// The requests for each kind of collection. `k` is the collection, `o` another one like it, and `#` half of the size.
const REQUESTS: [(&str, &str); 6] = [
    (
        "HSET k m% 1",
        "HDEL k m#; HEXISTS k m#; HGET k m#; HGETALL k; HINCRBY k m# 1; HINCRBYFLOAT k m# 1; HKEYS k; HLEN k; \
     HMGET k m#; HMSET k m# 2; HRANDFIELD k 5; HSCAN k 0; HSET k m# 2; HSETNX k x 1; HSTRLEN k m#; HVALS k; \
     HEXPIRE k 900 FIELDS 1 m#; HPEXPIRE k 900000 FIELDS 1 m#; HEXPIREAT k 4000000000 FIELDS 1 m#; \
     HPEXPIREAT k 4000000000000 FIELDS 1 m#; HEXPIRETIME k FIELDS 1 m#; HPEXPIRETIME k FIELDS 1 m#; HTTL k FIELDS 1 m#; \
     HPTTL k FIELDS 1 m#; HPERSIST k FIELDS 1 m#; HGETDEL k FIELDS 1 m#; HGETEX k EX 900 FIELDS 1 m#; \
     HSETEX k EX 900 FIELDS 1 m# 2; DEL k; UNLINK k; RENAME k t; COPY k t; DUMP k; EXPIRE k 900; MEMORY USAGE k",
    ),
    (
        "RPUSH k m%",
        "LINDEX k #; LINSERT k BEFORE m# x; LLEN k; LMOVE k o LEFT RIGHT; LMPOP 1 k LEFT; LPOP k; LPOS k m#; \
     LPUSH k x; LPUSHX k x; LRANGE k 0 9; LRANGE k 0 -1; LREM k 1 m#; LSET k # x; LTRIM k 0 99; LTRIM k 1 -1; RPOP k; \
     RPOPLPUSH k o; RPUSH k x; RPUSHX k x; BLPOP k 1; BRPOP k 1; BLMOVE k o LEFT RIGHT 1; BLMPOP 1 1 k LEFT; \
     BRPOPLPUSH k o 1; SORT k ALPHA LIMIT 0 9; SORT_RO k BY nosort LIMIT 0 9; RENAME k t",
    ),
    (
        "SADD k m%",
        "SADD k x; SCARD k; SDIFF k o; SDIFFSTORE t k o; SINTER k o; SINTER k none; SINTERCARD 2 k o; \
     SINTERCARD 2 k o LIMIT 1; SINTERSTORE t k o; SISMEMBER k m#; SMEMBERS k; SMISMEMBER k m#; SMOVE k o m#; SPOP k; \
     SPOP k 5; SRANDMEMBER k 5; SREM k m#; SSCAN k 0; SUNION k o; SUNIONSTORE t k o; SDIFF none k",
    ),
    (
        "ZADD k % m%",
        "ZADD k 1 x; ZCARD k; ZCOUNT k 0 #; ZDIFF 2 k o; ZDIFFSTORE t 2 k o; ZINCRBY k 9 m#; ZINTER 2 k o; \
     ZINTERCARD 2 k o; ZINTERCARD 2 k o LIMIT 1; ZINTERSTORE t 2 k o; ZLEXCOUNT k - +; ZMPOP 1 k MIN; ZMSCORE k m#; \
     ZPOPMAX k; ZPOPMIN k; ZRANDMEMBER k 5; ZRANGE k 0 9; ZRANGEBYLEX k - + LIMIT 0 9; ZRANGEBYSCORE k # +inf LIMIT 0 9; \
     ZRANGESTORE t k 0 9; ZRANK k m#; ZREM k m#; ZREMRANGEBYLEX k - +; ZREMRANGEBYRANK k 0 -100; ZREMRANGEBYSCORE k 0 #; \
     ZREVRANGE k 0 9; ZREVRANGEBYLEX k + - LIMIT 0 9; ZREVRANGEBYSCORE k # 0 LIMIT 0 9; ZREVRANK k m#; ZSCAN k 0; \
     ZSCORE k m#; ZUNION 2 k o; ZUNIONSTORE t 2 k o; BZMPOP 1 1 k MIN; BZPOPMAX k 1; BZPOPMIN k 1",
    ),
    (
        "GEOADD k 13.% 52.% m%",
        "GEOADD k 1 1 x; GEODIST k m1 m#; GEOHASH k m#; GEOPOS k m#; GEORADIUS k 13.5 52.5 9 m; \
     GEORADIUS_RO k 13.5 52.5 9 m; GEORADIUSBYMEMBER k m# 9 m; GEORADIUSBYMEMBER_RO k m# 9 m; \
     GEOSEARCH k FROMMEMBER m# BYRADIUS 900 km COUNT 1 ANY; GEOSEARCHSTORE t k FROMMEMBER m# BYRADIUS 9 m",
    ),
    (
        "XADD k %-1 a 1",
        "XACK k g #-1; XADD k * a 1; XADD k MAXLEN ~ # * a 1; XAUTOCLAIM k g d 0 0 COUNT 9; \
     XCLAIM k g d 0 #-1; XDEL k #-1; XGROUP CREATE k h 0; XGROUP CREATECONSUMER k g d; XGROUP DELCONSUMER k g c; \
     XGROUP DESTROY k g; XGROUP SETID k g 0; XINFO CONSUMERS k g; XINFO GROUPS k; XINFO STREAM k; XINFO STREAM k FULL; \
     XLEN k; XPENDING k g; XPENDING k g - + 9 c; XRANGE k # + COUNT 9; XREAD COUNT 9 STREAMS k #; \
     XREADGROUP GROUP g c COUNT 9 STREAMS k #; XREVRANGE k + - COUNT 9; XSETID k 9999999-1; XTRIM k MAXLEN 99",
    ),
];

fn main() -> Result<()> {
    check_coverage()?;
    let servers = [LoneNode::start(&[], "")?, LoneNode::peer()?];
    println!("microseconds at {SIZES:?} members, on the node and on the peer");
    for (addition, requests) in REQUESTS {
        let (requests, mut times) = (Vec::from_iter(requests.split("; ")), Vec::new());
        for (server, size) in servers.iter().flat_map(|server| SIZES.map(|size| (server, size))) {
            let server = &mut server.connect()?;
            fill(server, addition, size)?;
            times.push(requests.iter().map(|line| time(server, line, size)).collect::<Result<Vec<_>>>()?);
        }
        for (at, request) in requests.iter().enumerate() {
            let [small, large, peer_small, peer_large] = [0, 1, 2, 3].map(|run| times[run][at]);
            let verdict = match () {
                () if large < NOTICEABLE || peer_large.is_nan() => continue,
                () if large / small > 2.5 * (peer_large / peer_small).max(1.0) => "GROWS FASTER",
                () if large > 4.0 * peer_large => "over 4 times",
                () => continue,
            };
            println!("{verdict:<14}{request:<50}{small:>8} {large:>8} {peer_small:>10} {peer_large:>8}");
        }
    }
    Ok(())
}

fn check_coverage() -> Result<()> {
    let groups = [Group::Hash, Group::List, Group::Set, Group::SortedSet, Group::Geo, Group::Stream];
    for command in TABLE.iter().filter(|command| groups.contains(&command.group) && !command.keys.is_empty()) {
        let start = format!("{} ", command.name.replace('|', " ").to_uppercase());
        let mut requests = REQUESTS.iter().flat_map(|(_, requests)| requests.split("; "));
        ensure!(requests.any(|request| request.starts_with(&start)), "there is no request for {start}");
    }
    Ok(())
}

/// Creates the collection `base`, and its copies `k` and `o`. All entries of a stream are pending.
fn fill(server: &mut Connection, addition: &str, size: usize) -> Result<()> {
    cmd("FLUSHALL").exec(server)?;
    let mut additions = redis::pipe();
    (1..=size).for_each(|number| _ = additions.add_command(request(&addition.replace('%', &number.to_string()))));
    additions.exec(server)?;
    if addition.starts_with("XADD") {
        request("XGROUP CREATE k g 0").exec(server)?;
        request("XREADGROUP GROUP g c STREAMS k >").exec(server)?;
    }
    Ok(["COPY k base", "COPY k o"].iter().try_for_each(|line| request(line).exec(server))?)
}

/// Returns the least time of a request in microseconds; not a number if the server does not know it.
fn time(server: &mut Connection, line: &str, size: usize) -> Result<f64> {
    let (name, line) = (line.split(' ').next().unwrap_or(line), line.replace('#', &(size / 2).to_string()));
    let (writes, mut least) =
        (name == "XGROUP" || find(name.as_bytes()).is_some_and(|it| it.is(Flags::WRITE)), f64::NAN);
    for _ in 0..TRIES {
        request("CONFIG RESETSTAT").exec(server)?;
        match request(&line).exec(server) {
            Err(error) if error.to_string().contains("unknown command") => break,
            done => done?,
        }
        let (stats, start) = (request("INFO commandstats").query::<String>(server)?, format!("cmdstat_{name}"));
        let own = stats.lines().filter(|line| line.to_uppercase().starts_with(&start.to_uppercase()));
        let micros = own.filter_map(|line| line.split(",usec=").nth(1)?.split(',').next()?.parse::<f64>().ok());
        least = least.min(micros.sum::<f64>().max(1.0));
        if writes {
            ["DEL t k", "COPY base k"].iter().try_for_each(|line| request(line).exec(server))?;
        }
    }
    Ok(least)
}

fn request(line: &str) -> Cmd {
    let mut request = Cmd::new();
    request.arg(Vec::from_iter(line.split(' ')));
    request
}
