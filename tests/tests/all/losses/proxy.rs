//! The proxy port answers as one server does: in every database, in both protocols, and while slots move.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, thread,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    Frozen, Lab, LoneNode, Release, fail_over, operate, until, until_follows, with_lab, with_released_lab,
};
use node_protocol::resp::Value;
use redis::{Connection, cmd};
use sim_wan::free_address;

use crate::wire::Wire;

const LAB: [&str; 3] = ["--regions=us-east", "--primaries=2", "--node-set=cluster.proxy=127.0.0.1:0"];

const LIBRARY: &str = "FUNCTION LOAD REPLACE #!lua~name=l\nredis.register_function('f',function(keys,args)~\
                       redis.call('SET',args[1],keys[1])~return~{keys[1],redis.call('GET',keys[1])}~end)";

/// Requests on the keys of one slot, for which `%` stands. The slot of `{b}` is in one shard, that of `{a}` in the
/// other.
const ON_ONE_SLOT: &[&str] = &[
    "SET %k 1",
    "GET %k",
    "GET %none",
    "APPEND %k 0",
    "INCRBYFLOAT %k 0.5",
    "INCR %k",
    "RENAME %none %k",
    "OBJECT ENCODING %k",
    "COPY %k %copy",
    "COPY %k %copy DB 0",
    "COPY %k %copy DB 7 REPLACE",
    "COPY %k %k",
    "MOVE %copy 3",
    "MOVE %copy 0",
    "EVAL return~{KEYS[1],ARGV[1]} 1 %k %other",
    "EVAL redis.call('SET',ARGV[1],KEYS[1])~return~redis.call('GET',ARGV[1]) 1 %k %other",
    "GET %other",
    "EVAL_RO return~redis.call('MGET',KEYS[1],KEYS[1]..'x',ARGV[1]) 1 %k %other",
    "EVAL return~redis.error_reply('NO~'..KEYS[1]) 1 %k",
    "EVAL redis.call('SELECT',9)~return~redis.call('INCR',KEYS[1]) 1 %n",
    "EVAL redis.setresp(3)~return~{{double=1.5},true,{map={a=KEYS[1]}},redis.call('GET',KEYS[1])} 1 %none",
    "EVAL #!lua~flags=no-cluster\nreturn~KEYS[1] 1 %k",
    "EVALSHA 4a2267357833227dd98abdedb8cf24b15a986445 1 %k",
    "EVAL return~KEYS[1] 1 %k",
    "EVALSHA_RO 4a2267357833227dd98abdedb8cf24b15a986445 1 %k",
    "SCRIPT EXISTS 4a2267357833227dd98abdedb8cf24b15a986445 0000000000000000000000000000000000000000",
    "FCALL f 1 %k %called",
    "GET %called",
    "CACHE GET %k",
    "WATCH %k",
    "MULTI",
    "EVAL return~redis.call('APPEND',ARGV[1],KEYS[1]) 1 %k %other",
    "PING",
    "GET %none",
    "EXEC",
    "WATCH %k",
    "SET %k 2 EX 1000",
    "MULTI",
    "FCALL f 1 %k %never",
    "EXEC",
    "MULTI",
    "INCR %n",
    "WATCH %k",
    "NOPE",
    "EXEC",
];

/// Requests on keys of several slots of one shard: those of `{b}`, `{c}` and `{f}`.
const ON_ONE_SHARD: &[&str] = &[
    "MSETNX {b}1 1 {f}1 2",
    "RENAME {b}1 {c}1",
    "COPY {c}1 {f}1 DB 7 REPLACE",
    "RPUSH {b}list x y z",
    "LMOVE {b}list {f}list LEFT RIGHT",
    "BRPOPLPUSH {b}list {c}list 0",
    "BLPOP {c}none {f}list 0",
    "BLPOP {c}none {f}list 0.01",
    "SADD {b}set x y",
    "SMOVE {b}set {f}set x",
    "SUNIONSTORE {c}set {b}set {f}set",
    "ZUNION 2 {c}set {f}set WITHSCORES",
    "EVAL return~{KEYS,redis.call('RENAME',KEYS[1],KEYS[2]),redis.call('INCR',ARGV[1])} 2 {c}1 {b}1 {f}1",
    "FCALL f 1 {b}1 {f}called",
    "WATCH {b}1 {c}none",
    "MULTI",
    "SET {f}2 1",
    "RENAME {f}2 {c}2",
    "EVAL return~redis.call('INCR',ARGV[1]) 2 {b}1 {f}1 {c}2",
    "MGET {c}2 {f}2 {f}called",
    "EXEC",
    "WATCH {b}1 {f}1",
    "DEL {f}1 {c}2",
    "MULTI",
    "EXEC",
];

/// Requests that need a region of one shard.
const ON_THE_ONLY_SHARD: &[&str] = &[
    "MSET a 1 b 2",
    "EVAL return~redis.call('DEL',unpack(redis.call('KEYS','?'))) 0",
    "EVAL_RO return~redis.call('EXISTS','a','b','{c}set') 0",
    "MULTI",
    "DBSIZE",
    "FLUSHDB",
    "SET a 1",
    "RENAME a b",
    "KEYS *",
    "EXEC",
    "MULTI",
    "DBSIZE",
    "EXEC",
];

const ON_ALL_SLOTS: &[&str] = &[
    "MSET a 1 b 2 c 3 d 4",
    "MGET a none b {a}k",
    "CACHE MGET 2 a b",
    "EXISTS a b none",
    "DEL c none d",
    "EVAL return~redis.call('ECHO',ARGV[1]) 0 hello",
    "MULTI",
    "INCR a",
    "EVAL return~{KEYS[1],redis.call('INCR',ARGV[1])} 1 b b",
    "SELECT 5",
    "SELECT 99",
    "INCR a",
    "FCALL f 1 a {a}five",
    "MGET b a",
    "EXEC",
    "GET {a}five",
    "DBSIZE",
    "KEYS *",
    "KEYS {a}*",
    "SCAN 0 COUNT 0",
    "SCAN x",
    "INFO keyspace",
    "FLUSHDB",
    "RANDOMKEY",
    "SET b 1",
    "RANDOMKEY",
    "FUNCTION LIST",
    "FUNCTION DELETE l",
    "FCALL f 1 a a",
    "FCALL f 1 b b",
    "FUNCTION DELETE none",
];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn proxy_replies_as_a_lone_node_does_in_every_database_and_protocol() {
    with_lab(&LAB, |lab| {
        let region = lab.region("us-east");
        let mut entries = region.nodes_of_role("primary").chain(region.nodes_of_role("replica").take(1));
        entries.try_for_each(|entry| compare(&lab.proxy_of(entry)?, &requests(ON_ONE_SHARD)))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_of_one_shard_runs_what_a_lone_node_runs() {
    with_lab(&[LAB[0], "--primaries=1", "--replicas=1", LAB[2]], |lab| {
        let lines: Vec<_> = ON_ONE_SHARD.iter().chain(ON_THE_ONLY_SHARD).map(|&line| line.to_owned()).collect();
        for entry in &lab.regions[0].nodes {
            compare(&lab.proxy_of(entry)?, &lines)?;
            let refusal = entry.run::<()>(&["RENAME", "a", "b"]).err().context("the cluster port takes two slots")?;
            ensure!(format!("{refusal:#}").ends_with("don't hash to the same slot"), "{refusal:#}");
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn proxy_works_with_nodes_and_regions_of_the_released_version() {
    let proxy = free_address().unwrap().to_string();
    with_released_lab(Release::Second, &["--regions=us-east,eu-west", LAB[1], "--wan=none"], |lab, builds| {
        let entry = &mut lab.regions[0].nodes[3];
        let file = lab.dir.path().join(format!("{}.toml", entry.name));
        let mut config: toml::Table = fs::read_to_string(&file)?.parse()?;
        config["cluster"].as_table_mut().context("no cluster")?.insert("proxy".to_owned(), proxy.as_str().into());
        fs::write(&file, toml::to_string(&config)?)?;
        builds.new.replace(entry)?;
        let (us, eu) = (lab.region("us-east"), lab.region("eu-west"));
        until_follows(&us.nodes[3])?;
        fail_over(lab, us, &us.nodes[3])?;
        // A released node takes the proxy for a client of the cluster.
        let lines = requests(&["MSET {b}1 1 {f}1 2 {a}1 3", "MSET {b}1 4 {f}1 5", "MGET {a}1 d", "MGET {f}1 {b}1"]);
        compare(&proxy, &lines.into_iter().filter(|line| !line.contains("no-cluster")).collect::<Vec<_>>())?;
        let mut wire = Wire::connect(&proxy)?;
        ensure!(wire.ask("MSET a 7 b 7")? == "+OK" && wire.ask("WAIT 1 25000")? == ":1");
        let token = wire.ask("REGION TOKEN")?;
        let token = token.rsplit(' ').next().unwrap_or_default();
        for primary in eu.nodes_of_role("primary") {
            ensure!(primary.run::<u64>(&["REGION", "AWAIT", token, "25000"])? == 1, "{token}");
        }
        ensure!(eu.client().number("a")? == 7 && eu.client().number("b")? == 7);
        ensure!(wire.ask("REGION WAIT 1 25000")? == ":1");
        let token: String = eu.run(&["REGION", "TOKEN"])?;
        ensure!(wire.ask(&format!("REGION AWAIT {token} 25000"))? == ":1");
        Ok(())
    });
}

#[test]
fn each_key_is_counted_and_listed_once_while_slots_move() {
    const KEYS: usize = 20_000;
    with_lab(&[&LAB[..], &["--replicas=0"]].concat(), |lab| {
        let mut proxy = lab.connect_to_proxy(lab.region("us-east"))?;
        cmd("SELECT").arg(2).exec(&mut proxy)?;
        // Slots with more keys than one page of a scan.
        let keys: BTreeSet<_> = (0..KEYS).map(|number| format!("{{{}}}{number}", number % 200)).collect();
        cmd("MSET").arg(keys.iter().map(|key| (key, 1)).collect::<Vec<_>>()).exec(&mut proxy)?;
        let mut cursor = (0, Vec::new());
        while_slots_move(lab, || {
            let count: usize = cmd("DBSIZE").query(&mut proxy)?;
            ensure!(count == KEYS, "DBSIZE is {count}");
            let info: String = cmd("INFO").arg("keyspace").query(&mut proxy)?;
            ensure!(info.contains(&format!("db2:keys={KEYS},")), "{info}");
            let listed: Vec<String> = cmd("KEYS").arg("*}7*").query(&mut proxy)?;
            ensure!(listed.len() == 1_111, "KEYS lists {}", listed.len());
            for _ in 0..20 {
                if let Some(scanned) = scan_on(&mut proxy, &mut cursor)? {
                    ensure!(scanned.len() == KEYS && BTreeSet::from_iter(scanned) == keys, "SCAN differs");
                }
            }
            Ok(())
        })
    });
}

#[test]
fn script_lists_all_keys_of_a_pattern_or_changes_nothing() {
    const DELETE: &str = "local keys = redis.call('KEYS', ARGV[1]) return redis.call('DEL', unpack(keys))";
    with_lab(&[&LAB[..], &["--replicas=0"]].concat(), |lab| {
        let mut proxy = lab.connect_to_proxy(lab.region("us-east"))?;
        let keys = ["{a}1", "{a}2", "{b}1", "{b}2"];
        cmd("MSET").arg(&keys.map(|key| (key, 1))).exec(&mut proxy)?;
        let refusal = cmd("EVAL").arg(DELETE).arg(0).arg("*").exec(&mut proxy).err().context("the script ran")?;
        ensure!(refusal.to_string().contains("keys of several shards"), "{refusal}");
        for tag in ["{a}", "{b}"] {
            let deleted: usize = cmd("EVAL").arg(DELETE).arg(1).arg(tag).arg(format!("{tag}*")).query(&mut proxy)?;
            ensure!(deleted == 2, "{deleted} keys of {tag} were deleted");
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn pipeline_of_large_replies_is_forwarded_in_bounded_memory() {
    with_lab(&LAB, |lab| {
        let replica = &lab.regions[0].nodes[2];
        let (mut proxy, value) = (lab.connect_to_proxy(replica)?, vec![b'x'; 2 << 20]);
        cmd("SET").arg("key").arg(&value).exec(&mut proxy)?;
        let [large, small] = ["key", "other"].map(|key| cmd("GET").arg(key).get_packed_command());
        let count = cmd("INCR").arg("other").get_packed_command();
        // The second time, the proxy expects small replies.
        for (counted, before) in [(1, 0), (2, 1_000)] {
            proxy.send_packed_command(
                &[small.repeat(before), count.clone(), large.repeat(150), small.clone()].concat(),
            )?;
            for _ in 0..before {
                ensure!(proxy.recv_response()? == redis::Value::BulkString(b"1".to_vec()));
            }
            ensure!(proxy.recv_response()? == redis::Value::Int(counted));
            for _ in 0..150 {
                ensure!(matches!(proxy.recv_response()?, redis::Value::BulkString(read) if read == value));
            }
            ensure!(proxy.recv_response()? == redis::Value::BulkString(counted.to_string().into_bytes()));
        }
        let status = fs::read_to_string(format!("/proc/{}/status", replica.pid))?;
        let peak =
            status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB")).context("no peak")?;
        ensure!(peak.trim().parse::<u32>()? < 200 * 1_024, "the node has held {peak} KiB");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn client_that_waits_at_the_proxy_may_leave() {
    with_lab(&LAB, |lab| {
        let replica = &lab.regions[0].nodes[2];
        let until_blocked = |count: u8| {
            let has = |info: String| info.contains(&format!("blocked_clients:{count}\r")).then_some(());
            until(&format!("{count} clients are blocked"), || Ok(has(replica.run(&["INFO", "clients"])?)))
        };
        for request in ["WAIT 9 0", "CACHE GET row WAIT 600000"] {
            let mut waiter = lab.connect_to_proxy(replica)?;
            cmd("CACHE").arg(&["GET", "row", "TIMEOUT", "600000"]).exec(&mut waiter)?;
            cmd("SET").arg("key").arg(1).exec(&mut waiter)?;
            waiter.send_packed_command(format!("{request}\r\n").as_bytes())?;
            until_blocked(1)?;
            drop(waiter);
            until_blocked(0)?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn proxy_of_a_replica_answers_a_transaction_with_a_script_without_keys() {
    with_lab(&LAB, |lab| {
        let replica = &lab.regions[0].nodes[2];
        until_follows(replica)?;
        let mut proxy = lab.connect_to_proxy(replica)?;
        let replies: [u32; 1] = redis::pipe().atomic().cmd("EVAL").arg("return 7").arg(0).query(&mut proxy)?;
        ensure!(replies == [7]);
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn proxy_of_a_replica_gives_the_lag_of_the_slowest_shard() {
    with_lab(&["--regions=a,b", "--primaries=2", "--wan=none", LAB[2]], |lab| {
        lab.until_caught_up()?;
        let (a, b) = (lab.region("a"), lab.region("b"));
        until_follows(&a.nodes[2])?;
        let proxy = lab.proxy_of(&a.nodes[2])?;
        // Both regions divide their slots alike, so only the second shard falls behind.
        let _frozen = [Frozen::freeze(b.nodes[1].pid)?, Frozen::freeze(b.nodes[3].pid)?];
        let behind = until("the second shard is behind", || {
            Ok(Some(a.nodes[1].run::<(String, f64)>(&["REGION", "LAG"])?.1).filter(|lag| *lag > 2.0))
        })?;
        for protocol in [2, 3] {
            let mut proxy =
                redis::Client::open(format!("redis://{proxy}?protocol=resp{protocol}"))?.get_connection()?;
            let lags: BTreeMap<String, f64> = cmd("REGION").arg("LAG").arg("b").query(&mut proxy)?;
            ensure!(lags.len() == 1 && lags["b"] >= behind, "{lags:?}, but one shard is {behind} s behind");
            let unknown = cmd("REGION").arg("LAG").arg("c").exec(&mut proxy);
            ensure!(unknown.is_err_and(|error| error.to_string().contains("no such region")));
        }
        let direct = a.nodes[2].run::<(String, f64)>(&["REGION", "LAG", "b"]);
        ensure!(direct.is_err_and(|error| format!("{error:#}").contains("ask the primary")));
        Ok(())
    });
}

#[test]
fn flush_misses_no_slot_that_moves() {
    with_lab(&[&LAB[..], &["--replicas=0"]].concat(), |lab| {
        let mut proxy = lab.connect_to_proxy(lab.region("us-east"))?;
        let keys: Vec<_> = (0..500).map(|number| format!("key:{number}")).collect();
        while_slots_move(lab, || {
            cmd("MSET").arg(keys.iter().map(|key| (key, 1)).collect::<Vec<_>>()).exec(&mut proxy)?;
            cmd("FLUSHALL").exec(&mut proxy)?;
            let left: usize = cmd("EXISTS").arg(&keys).query(&mut proxy)?;
            ensure!(left == 0, "{left} keys are left");
            Ok(())
        })
    });
}

/// Returns the requests that work in any region, and `more`.
fn requests(more: &[&str]) -> Vec<String> {
    let on_slot = |tag| ON_ONE_SLOT.iter().map(move |line| line.replace('%', tag));
    on_slot("{a}").chain(on_slot("{b}")).chain(more.iter().chain(ON_ALL_SLOTS).map(|&line| line.to_owned())).collect()
}

/// Checks that a proxy and a lone node give the same replies.
fn compare(proxy: &str, lines: &[String]) -> Result<()> {
    let node = LoneNode::start(&[], "")?;
    node.connect()?;
    let addresses = [proxy, &format!("127.0.0.1:{}", node.port)];
    for (protocol, database, batch) in [(2, 1, 1), (3, 15, 1), (3, 0, 1), (2, 0, 1_000), (3, 3, 1_000)] {
        let [proxied, direct] = addresses.map(|address| replies(address, protocol, database, lines, batch));
        for ((line, proxied), direct) in lines.iter().zip(proxied?).zip(direct?) {
            let place = format!("RESP{protocol}, database {database}, {batch} at a time");
            ensure!(proxied == direct, "{place}: {line} gives {proxied:?} instead of {direct:?}");
        }
    }
    Ok(())
}

/// Returns the replies of an empty server to these requests, of which `batch` are sent at a time.
fn replies(address: &str, protocol: u8, database: u8, lines: &[String], batch: usize) -> Result<Vec<String>> {
    let (mut wire, mut replies) = (Wire::connect(address)?, Vec::new());
    for line in [&format!("HELLO {protocol}"), "FLUSHALL", "SCRIPT FLUSH", LIBRARY, &format!("SELECT {database}")] {
        let reply = wire.ask(line)?;
        ensure!(!reply.starts_with('-'), "{line}: {reply}");
    }
    for lines in lines.chunks(batch) {
        wire.send(&lines.iter().map(String::as_str).collect::<Vec<_>>())?;
        for line in lines {
            replies.push(match wire.receive()? {
                // The order of keys is not defined.
                (Value::Array(keys), _) if line.starts_with("KEYS") => {
                    format!("{:?}", keys.iter().map(|key| format!("{key:?}")).collect::<BTreeSet<_>>())
                }
                (_, text) => text,
            });
        }
    }
    Ok(replies)
}

/// Gets the next page of a scan. Returns all keys if it was the last one.
fn scan_on(proxy: &mut Connection, (cursor, keys): &mut (u64, Vec<String>)) -> Result<Option<Vec<String>>> {
    let (next, page): (u64, Vec<String>) = cmd("SCAN").arg(*cursor).query(proxy)?;
    *cursor = next;
    keys.extend(page);
    Ok((next == 0).then(|| std::mem::take(keys)))
}

/// Repeats a check while a third of the slots move from one shard to the other, and once more after that.
fn while_slots_move(lab: &Lab, mut check: impl FnMut() -> Result<()>) -> Result<()> {
    thread::scope(|scope| {
        let name = &lab.regions[0].nodes[0].name;
        let moves = scope.spawn(|| operate(lab, name, &["rebalance", "--weight", "0=20", "--yes"]));
        while !moves.is_finished() {
            check()?;
        }
        moves.join().ok().context("the operator has panicked")??;
        check()
    })
}
