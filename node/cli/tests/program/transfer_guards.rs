//! Import and export harm no server, and their exit code is 0 only if the target has everything.

use std::{fs, io::Write as _, iter, path::Path, time::Duration};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{
    peer::{Client, Peer, assert_same, until},
    run::Run,
    server::{Server, options},
};

#[test]
fn source_fails_over_and_waits_as_without_the_import() {
    for program in ["redis-server", "valkey-server"] {
        let Some(mut it) = Followed::start(program) else { continue };
        it.source.run("SET a 1");
        assert_eq!(it.source.ask::<u8>("WAIT 1 300"), 0);
        it.source.run("FAILOVER; SET b 1");
        it.import.until_it_says("ending a FAILOVER");

        let (folder, port) = (TempDir::new().unwrap(), it.peer.address.port().to_string());
        let heir = Peer::start(program, folder.path(), &["--replicaof", "127.0.0.1", &port]).unwrap();
        let mut replica = Client::at(heir.address);
        until("the replica follows", || it.source.ask::<u8>("WAIT 1 100") == 1);
        it.source.run("SET c 1; FAILOVER");
        until("the replica takes writes", || replica.try_ask::<()>("SET d 1").is_ok());
        replica.run("WAIT 1 0");
        it.import.switch();
        assert_same(&mut replica, &mut it.region);
    }
}

#[test]
fn sentinel_does_not_know_the_import_and_its_failover_ends_it() {
    let Some(mut it) = Followed::start("redis-server") else { return };
    let (address, file) = (sim_wan::free_address().unwrap(), it.folder.path().join("sentinel.conf"));
    let (own, watched) = (address.port(), it.peer.address.port());
    fs::write(&file, format!("bind 127.0.0.1\nport {own}\nsentinel monitor main 127.0.0.1 {watched} 1")).unwrap();
    let _sentinel = Peer::sentinel(address, &file);
    let (mut sentinel, run) = (Client::at(address), it.source.ask::<redis::InfoDict>("INFO").get::<String>("run_id"));
    until("it has read INFO", || sentinel.ask::<Vec<String>>("SENTINEL MASTER main").contains(run.as_ref().unwrap()));
    assert_eq!(sentinel.ask::<Vec<redis::Value>>("SENTINEL REPLICAS main"), []);
    it.import.until_it_says("Sentinel watches");

    let folder = TempDir::new().unwrap();
    let heir = Peer::start("redis-server", folder.path(), &["--replicaof", "127.0.0.1", &watched.to_string()]).unwrap();
    until("the replica follows", || it.source.ask::<u8>("WAIT 1 100") == 1);
    sentinel.run("SENTINEL RESET main");
    until("the failover begins", || sentinel.try_ask::<()>("SENTINEL FAILOVER main").is_ok());
    let port = heir.address.port().to_string();
    until("it is over", || sentinel.ask::<Vec<String>>("SENTINEL GET-MASTER-ADDR-BY-NAME main").contains(&port));
    Client::at(heir.address).run("SET late 1");
    kill_process(Pid::from_child(&it.import.process), Signal::INT).unwrap();
    // A source that Sentinel has already made a replica has the write.
    if it.import.process.wait().unwrap().success() {
        assert!(it.region.ask::<bool>("EXISTS late"));
    } else {
        let last = it.import.until_it_says("meridian: ");
        let causes = ["Sentinel has replaced", "is a replica without its primary"];
        assert!(causes.iter().any(|cause| last.contains(cause)), "{last}");
    }
}

#[test]
fn replica_is_a_source_only_with_all_writes_of_its_primary() {
    let ([first, second], server) = ([(); 2].map(|()| TempDir::new().unwrap()), Server::start(options()));
    let Some(primary) = Peer::start("redis-server", first.path(), &[]) else { return };
    let follows = ["--replicaof", "127.0.0.1", &primary.address.port().to_string()];
    let replica = Peer::start("redis-server", second.path(), &follows).unwrap();
    let (mut source, command) =
        (Client::at(primary.address), format!("import {} --to {} --overwrite", replica.url(), server.address()));
    until("the replica follows", || source.ask::<u8>("WAIT 1 100") == 1);
    let mut import = Run::start(&command);
    import.until_it_says("ready to switch");
    Client::at(replica.address).run("CLIENT PAUSE 1000 WRITE");
    source.run("SET a 1");
    import.switch();
    assert_same(&mut source, &mut Client::at(server.address()));
    Client::at(replica.address).run("REPLICAOF 127.0.0.1 0");
    Run::start(&command).fails_with("is a replica without its primary");
}

#[test]
fn replica_whose_primary_cannot_be_asked_needs_consent() {
    let ([first, second], server) = ([(); 2].map(|()| TempDir::new().unwrap()), Server::start(options()));
    let Some(primary) = Peer::start("redis-server", first.path(), &[]) else { return };
    let follows = ["--replicaof", "127.0.0.1", &primary.address.port().to_string()];
    let replica = Peer::start("redis-server", second.path(), &follows).unwrap();
    let mut source = Client::at(primary.address);
    source.run("SET a 1");
    until("the replica follows", || source.ask::<u8>("WAIT 1 100") == 1);
    source.run("CONFIG SET requirepass other");
    let command = format!("import {} --to {} --once", replica.url(), server.address());
    Run::start(&command).fails_with("cannot be asked whether it lags; name the primary, or pass --trust-source");
    assert_eq!(Client::at(server.address()).ask::<u8>("DBSIZE"), 0);
    Run::start(&format!("{command} --trust-source")).succeeds();
    assert_eq!(Client::at(server.address()).ask::<u8>("GET a"), 1);
}

#[test]
fn permissions_of_the_manual_are_enough_and_fewer_harm_no_failover() {
    let manual = include_str!("../../../../docs/migrate.md");
    let rules = manual.split_once("The user of an import needs `").unwrap().1.split_once('`').unwrap().0;
    for (rules, replicas) in [(rules.to_owned(), 1), (rules.replace(" +failover", ""), 0)] {
        let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
        let Some(peer) = Peer::start("redis-server", folder.path(), &["--notify-keyspace-events", "EA"]) else {
            return;
        };
        let mut source = Client::at(peer.address);
        source.fill();
        source.run(&format!("ACL SETUSER mover on >secret ~* &* {rules}"));
        let mut import = Run::start(&format!("import redis://mover:secret@{} --to {}", peer.address, server.address()));
        import.until_it_says("ready to switch");
        assert_eq!(source.ask::<redis::InfoDict>("INFO").get("connected_slaves"), Some(replicas));
        source.run("RPUSH list late");
        import.switch();
        assert_same(&mut source, &mut Client::at(server.address()));
    }
}

#[test]
fn import_ends_when_its_source_begins_to_need_replicas() {
    let Some(mut it) = Followed::start("redis-server") else { return };
    it.source.run("CONFIG SET min-replicas-to-write 1");
    it.import.fails_with("would count the import as a replica");
}

#[test]
fn source_that_needs_replicas_gets_none() {
    let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
    let options = ["--min-replicas-to-write", "1", "--notify-keyspace-events", "EA"];
    let Some(peer) = Peer::start("redis-server", folder.path(), &options) else { return };
    let mut import = Run::start(&format!("import {} --to {}", peer.url(), server.address()));
    import.until_it_says("ready to switch");
    assert_eq!(Client::at(peer.address).try_ask::<()>("SET a 1").unwrap_err().code(), Some("NOREPLICAS"));
}

#[test]
fn source_that_restarts_empty_deletes_nothing() {
    for option in ["", " --scan"] {
        let (folder, server, events) =
            (TempDir::new().unwrap(), Server::start(options()), ["--notify-keyspace-events", "EA"]);
        let Some(peer) = Peer::start("redis-server", folder.path(), &events) else { return };
        Client::at(peer.address).run("MSET a 1 b 2");
        let (mut import, address) =
            (Run::start(&format!("import {} --to {}{option}", peer.url(), server.address())), peer.address);
        import.until_it_says("ready to switch");
        drop(peer);
        let _empty = Peer::start_at(address, "redis-server", folder.path(), &events);
        import.fails_with("has restarted or was replaced");
        assert_eq!(Client::at(server.address()).ask::<u8>("DBSIZE"), 2);
    }
}

#[test]
fn field_that_was_extended_stays_although_the_import_lags() {
    let Some(mut it) = Followed::start("valkey-server") else { return };
    let fields = (0..5_000_u32).map(|n| format!("{:x} {n}", n.wrapping_mul(0x9e37_79b9))).collect::<Vec<_>>().join(" ");
    it.source.run(&format!("HSET large a 1 {fields}"));
    until("the hash is copied", || it.region.ask("EXISTS large"));
    it.source.run("HPEXPIRE large 3000 FIELDS 1 a");
    until("the expiry is copied", || it.region.ask::<Vec<i64>>("HPTTL large FIELDS 1 a")[0] > 0);
    kill_process(Pid::from_child(&it.import.process), Signal::STOP).unwrap();
    it.source.run("HPEXPIRE large 900000 FIELDS 1 a");
    until("the field expires at the target", || !it.region.ask::<bool>("HEXISTS large a"));
    kill_process(Pid::from_child(&it.import.process), Signal::CONT).unwrap();
    it.import.switch();
    assert_same(&mut it.source, &mut it.region);
}

#[test]
fn deleted_library_and_flushed_slot_are_followed() {
    let bus = sim_wan::free_address().unwrap().port().to_string();
    let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
    let cluster = ["--cluster-enabled", "yes", "--cluster-port", &bus];
    let Some(peer) = Peer::start("valkey-server", folder.path(), &cluster) else { return };
    let (mut source, mut region) = (Client::at(peer.address), Client::at(server.address()));
    source.run("CLUSTER ADDSLOTSRANGE 0 16383");
    until("the cluster is up", || source.try_ask::<()>("SET a 1").is_ok());
    source.run("SET b 1; ACL SETUSER narrow on >word ~* &* +@all -cluster");
    let library = "#!lua name=l\nredis.register_function('one', function() return 1 end)";
    redis::cmd("FUNCTION").arg("LOAD").arg(library).exec(&mut source.0).unwrap();
    let narrow = format!("import redis://narrow:word@{} --to {}", peer.address, server.address());
    Run::start(&narrow).fails_with("refuses CLUSTER SLOTS, so its other shards are unknown: NOPERM");
    let mut import = Run::start(&format!("import {} --to {}", peer.url(), server.address()));
    import.until_it_says("ready to switch");
    assert_eq!(region.ask::<u8>("FCALL one 0"), 1);
    // `b` is in slot 3300.
    source.run("CLUSTER FLUSHSLOT 3300; FUNCTION DELETE l");
    import.switch();
    assert_eq!(region.ask::<Vec<String>>("KEYS *"), ["a"]);
    assert_eq!(region.ask::<Vec<redis::Value>>("FUNCTION LIST"), []);
}

#[test]
fn file_is_counted_by_what_the_target_holds() {
    let (folder, large) = (TempDir::new().unwrap(), Server::start(options()));
    let small = Server::start(options().toml("[memory]\nmaxmemory = '1MiB'\nmaxmemory_policy = 'allkeys-lru'"));
    let path = write_file(folder.path(), 3_000);
    // The target goes on evicting after the import, so its misses are counted, and not its keys.
    let mut listener = Client::at(small.address());
    listener.run("CONFIG SET notify-keyspace-events Em");
    let mut misses = listener.0.as_pubsub();
    misses.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    misses.subscribe("__keyevent@0__:keymiss").unwrap();
    let mut import = Run::start(&format!("import {path} --to {}", small.address()));
    // The keys of the file are numbers, and the last one has expired.
    let missed = iter::repeat_with(|| misses.get_message().unwrap().get_payload::<u32>()).flatten();
    let held = 3_000 - missed.take_while(|key| *key != 3_000).count();
    import.until_it_says(&format!("incomplete: copied {held} of 3,001 keys; 1 had expired"));
    import.ends_with(1);
    let command = format!("import {path} --to {}", large.address());
    Run::start(&command).until_it_says("done: copied 3,000 of 3,001 keys; 1 had expired");
    let mut again = Run::start(&format!("{command} --overwrite"));
    again.until_it_says("has 3,000 keys: those that are in the file go back");
    again.succeeds();
}

#[test]
fn input_is_read_or_its_trouble_is_named() {
    let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
    let (path, to) = (write_file(folder.path(), 1), server.address());
    let file = fs::read(&path).unwrap();
    for (content, cure) in [
        ([&file[..], b"*2\r\n$3\r\nDEL\r\n$1\r\n0\r\n"].concat(), "as in an append-only file; let a Redis"),
        (b"*1\r\n$5\r\nMULTI\r\n".into(), "it is an append-only file"),
        (b"\x1f\x8b\x08".into(), "gunzip -c"),
        (b"REDIS0016".into(), "from a later server"),
        (b"REDIS0010\x00\x03key\xc9".into(), "\"key\" in database 0: invalid"),
    ] {
        fs::write(&path, content).unwrap();
        Run::start(&format!("import {path} --to {to}")).fails_with(cure);
    }
    for (source, cure) in [
        ("cache:6379", "redis://HOST:PORT"),
        ("- --to redis://:hunter2@cache:1", "--password-file"),
        ("redis://:hunter2@cache/0", "has to end after the port"),
    ] {
        let mut import = Run::start(&format!("import {source}"));
        import.until_it_says(cure);
        import.ends_with(2);
        assert!(!import.said.contains("hunter2"));
    }
    let mut import = Run::start(&format!("import - --to {to}"));
    import.process.stdin.take().unwrap().write_all(&file).unwrap();
    import.until_it_says("done: copied 1 of 2 keys");
}

/// Writes a file with so many keys of a kilobyte, and one that has expired. Returns its path.
fn write_file(folder: &Path, keys: usize) -> String {
    let (mut writer, path) = (rdb::Writer::new(rdb::Dialect::Redis70), folder.join("dump.rdb"));
    for number in 0..=keys {
        let (key, value) = (number.to_string().into_bytes().into(), rdb::Value::String(vec![b'v'; 1_000].into()));
        writer.entry(&rdb::Entry { database: 0, key, expiry_ms: (number == keys).then_some(1), value });
    }
    fs::write(&path, writer.finish()).unwrap();
    path.display().to_string()
}

/// An empty server, and an import that follows it.
struct Followed {
    import: Run,
    source: Client,
    region: Client,
    peer: Peer,
    _server: Server,
    folder: TempDir,
}

impl Followed {
    fn start(program: &str) -> Option<Self> {
        let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
        let peer = Peer::start(program, folder.path(), &[])?;
        let mut import = Run::start(&format!("import {} --to {}", peer.url(), server.address()));
        import.until_it_says("ready to switch");
        let (source, region) = (Client::at(peer.address), Client::at(server.address()));
        Some(Self { import, source, region, peer, _server: server, folder })
    }
}
