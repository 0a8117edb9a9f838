//! DUMP and RESTORE against a real Redis and Valkey.

use redis::RedisResult;
use tempfile::TempDir;

use crate::{
    peer::{Client, Peer},
    server::{Server, options},
};

#[test]
fn payloads_of_all_types_go_both_ways() {
    for program in ["redis-server", "valkey-server"] {
        let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
        let Some(peer) = Peer::start(program, folder.path(), &["--sanitize-dump-payload", "yes"]) else { continue };
        let (mut ours, mut theirs) = (Client::at(server.address()), Client::at(peer.address));
        theirs.fill();
        for key in theirs.ask::<Vec<String>>("KEYS *") {
            let expected = theirs.content(&key);
            let options = format!("{} REPLACE ABSTTL", theirs.ask::<i64>(&format!("PEXPIRETIME {key}")).max(0));
            ours.run(&format!("HSET {key} old value"));
            restore(&mut ours, &key, &theirs.ask::<Vec<u8>>(&format!("DUMP {key}")), &options).unwrap();
            assert!(ours.content(&key) == expected, "{key} from {program}");
            restore(&mut theirs, &key, &ours.ask::<Vec<u8>>(&format!("DUMP {key}")), &options).unwrap();
            assert!(theirs.content(&key) == expected, "{key} to {program}");
        }
        assert_eq!(ours.ask::<u64>("PFCOUNT sketch"), 3);
        ours.try_ask::<()>("XADD stream 3-0 too old").unwrap_err();
    }
}

#[test]
fn restore_sets_the_use_that_the_eviction_policy_counts() {
    let server = Server::start(options());
    let mut client = Client::at(server.address());
    client.run("RPUSH held a");
    let payload: Vec<u8> = client.ask("DUMP held");
    for (policy, options, question, expected) in [
        ("allkeys-lru", "IDLETIME 5000", "IDLETIME", 5_000..5_100),
        ("allkeys-lru", "IDLETIME 999999999999", "IDLETIME", 8_000_000..9_000_000),
        ("allkeys-lru", "FREQ 100", "IDLETIME", 0..100),
        ("allkeys-lfu", "FREQ 100", "FREQ", 99..101),
    ] {
        client.run(&format!("CONFIG SET maxmemory-policy {policy}"));
        restore(&mut client, "new", &payload, &format!("0 REPLACE {options}")).unwrap();
        assert!(expected.contains(&client.ask::<u64>(&format!("OBJECT {question} new"))), "{options}");
    }
}

#[test]
fn restore_replies_as_redis_does() {
    let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
    let Some(peer) = Peer::start("redis-server", folder.path(), &[]) else { return };
    let [ours, theirs] = [server.address(), peer.address].map(|address| {
        let mut client = Client::at(address);
        client.run("SET held value");
        let payload: Vec<u8> = client.ask("DUMP held");
        let cases = [
            ("held", &payload[..], "0"),
            ("held", &payload[1..], "-1"),
            ("new", &payload[1..], "0"),
            ("new", b"", "0"),
            ("new", &payload, "-1"),
            ("new", &payload, "soon"),
            ("new", &payload, "0 FREQ 256"),
            ("new", &payload, "0 IDLETIME -1"),
            ("new", &payload, "0 IDLETIME 1 FREQ 1"),
            ("new", &payload, "0 IDLETIME"),
            ("new", &payload, "1 ABSTTL"),
            ("new", &payload, "900000 FREQ 9"),
            ("held", &payload, "1 absttl replace"),
        ];
        cases.map(|(key, payload, options)| {
            let reply = restore(&mut client, key, payload, options).map_err(|error| error.to_string());
            (options, reply, client.ask::<i64>(&format!("TTL {key}")).min(1))
        })
    });
    assert_eq!(ours, theirs);
}

#[test]
fn fields_keep_their_expiry_and_expired_ones_are_not_restored() {
    let server = Server::start(options());
    let mut client = Client::at(server.address());
    client.run("HSET from a 1 b 2; HPEXPIREAT from 4000000000000 FIELDS 1 a");
    let payload: Vec<u8> = client.ask("DUMP from");
    restore(&mut client, "to", &payload, "0").unwrap();
    assert_eq!(client.ask::<Vec<i64>>("HPEXPIRETIME to FIELDS 2 a b"), [4_000_000_000_000, -1]);

    for (expiries, left) in [([Some(1), None], 1), ([Some(1), Some(2)], 0)] {
        let fields = [b"a", b"b"].into_iter().zip(expiries);
        let fields = fields.map(|(name, expiry_ms)| rdb::Field { name: name.into(), value: b"1".into(), expiry_ms });
        let payload = rdb::payload::dump(&rdb::Value::Hash(fields.collect()), rdb::Dialect::Valkey9).unwrap();
        restore(&mut client, "to", &payload, "900000 REPLACE").unwrap();
        assert_eq!(["HLEN to", "EXISTS to"].map(|command| client.ask::<u8>(command)), [left; 2]);
    }
}

#[test]
fn scripts_and_transactions_copy_keys() {
    let server = Server::start(options());
    let mut client = Client::at(server.address());
    client.run("ZADD from 1 a 2 b");
    let script = "return redis.call('RESTORE', KEYS[2], 0, redis.call('DUMP', KEYS[1]))";
    redis::cmd("EVAL").arg(script).arg(&["2", "from", "by-script"]).exec(&mut client.0).unwrap();
    let payload: Vec<u8> = client.ask("DUMP by-script");
    let mut transaction = redis::pipe();
    transaction
        .atomic()
        .cmd("RESTORE")
        .arg("to")
        .arg(0)
        .arg(payload)
        .ignore()
        .zrange("to", 0, -1)
        .cmd("DUMP")
        .arg("no");
    let replies: (Vec<String>, Option<Vec<u8>>) = transaction.query(&mut client.0).unwrap();
    assert_eq!(replies, (vec!["a".to_owned(), "b".to_owned()], None));
}

/// `options` begins with the time to live.
fn restore(client: &mut Client, key: &str, payload: &[u8], options: &str) -> RedisResult<()> {
    let options: Vec<_> = options.split(' ').collect();
    redis::cmd("RESTORE").arg(key).arg(options[0]).arg(payload).arg(&options[1..]).exec(&mut client.0)
}
