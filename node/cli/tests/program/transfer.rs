//! `meridian import` and `meridian export` against a real Redis and Valkey.

use std::{
    fs,
    net::SocketAddr,
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};

use tempfile::TempDir;

use crate::{
    peer::{Client, Peer, assert_same, until},
    run::Run,
    server::{Server, options},
};

const LIBRARY: &str = "#!lua name=library\nredis.register_function('one', function() return 1 end)";

#[test]
fn import_follows_a_server_through_writes_breaks_and_a_flush() {
    for (program, is_diskless) in [("redis-server", "no"), ("valkey-server", "yes")] {
        let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
        let Some(peer) = Peer::start(program, folder.path(), &["--repl-diskless-sync", is_diskless]) else { continue };
        let (mut source, mut region) = (Client::at(peer.address), Client::at(server.address()));
        source.fill();
        source.run("ACL SETUSER mover on >p@ss ~* &* +@all");
        redis::cmd("FUNCTION").arg("LOAD").arg(LIBRARY).exec(&mut source.0).unwrap();
        let mut import = while_writing(peer.address, || {
            let mut import =
                Run::start(&format!("import redis://mover:p%40ss@{} --to {}", peer.address, server.address()));
            import.until_it_says(": 0 differed");
            import.until_it_says("ready to switch");
            source.run("CLIENT KILL TYPE replica");
            import.until_it_says("with its backlog");
            source.run("SELECT 3; FLUSHDB; SELECT 0; COPY hash copy DB 3");
            import.until_it_says(": 1 differed");
            import
        });
        source.run("RENAME list renamed; RPUSH queue last");
        import.switch();
        assert_same(&mut source, &mut region);
        assert_eq!(region.ask::<u8>("FCALL one 0"), 1);
    }
}

#[test]
fn second_full_copy_removes_what_was_deleted_during_the_break() {
    let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
    let Some(peer) = Peer::start("redis-server", folder.path(), &["--repl-backlog-size", "16kb"]) else { return };
    let (mut source, mut region) = (Client::at(peer.address), Client::at(server.address()));
    source.fill();
    let mut import = Run::start(&format!("import {} --to {}", peer.url(), server.address()));
    import.until_it_says("ready to switch");
    source.run("ACL SETUSER default -psync; CLIENT KILL TYPE replica; DEL hash");
    (0..50).for_each(|_| source.run(&format!("SET long {}", "x".repeat(10_000))));
    source.run("ACL SETUSER default +psync");
    import.until_it_says("with a full copy");
    import.switch();
    assert_same(&mut source, &mut region);
}

#[test]
fn import_follows_the_shards_of_a_cluster_while_a_slot_moves() {
    let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
    let buses = [(); 2].map(|()| sim_wan::free_address().unwrap().port().to_string());
    let start = |bus: &String| {
        let options = ["--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-config-file", bus];
        Peer::start("redis-server", folder.path(), &options)
    };
    let [Some(first), Some(second)] = buses.each_ref().map(start) else { return };
    let [mut one, mut other] = [first.address, second.address].map(Client::at);
    // `b` is in slot 3300, `c` in 7365 and `a` in 15495.
    one.run("CLUSTER ADDSLOTSRANGE 3300 9999");
    other.run("CLUSTER ADDSLOTSRANGE 0 3299 10000 16383");
    one.run(&format!("CLUSTER MEET 127.0.0.1 {} {}", second.address.port(), buses[1]));
    for node in [&mut one, &mut other] {
        until("the cluster is up", || node.ask::<String>("CLUSTER INFO").contains("cluster_state:ok"));
    }
    one.run("SET b moved");
    let mut import = Run::start(&format!("import {} --to {}", first.url(), server.address()));
    import.until_it_says("ready to switch");
    let [from, to] = [&mut one, &mut other].map(|node| node.ask::<String>("CLUSTER MYID"));
    other.run(&format!("CLUSTER SETSLOT 3300 IMPORTING {from}"));
    one.run(&format!("CLUSTER SETSLOT 3300 MIGRATING {to}; MIGRATE 127.0.0.1 {} b 0 60000", second.address.port()));
    other.run(&format!("CLUSTER SETSLOT 3300 NODE {to}; INCR a"));
    one.run(&format!("CLUSTER SETSLOT 3300 NODE {to}; CLIENT KILL TYPE replica; INCRBY c 2"));
    import.switch();
    assert_eq!(Client::at(server.address()).ask::<Vec<String>>("MGET a b c"), ["1", "moved", "2"]);
}

#[test]
fn import_scans_a_server_that_refuses_replicas() {
    let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
    let Some(peer) = Peer::start("redis-server", folder.path(), &["--rename-command", "PSYNC", ""]) else { return };
    let (mut source, mut region) = (Client::at(peer.address), Client::at(server.address()));
    source.fill();
    let command = format!("import {} --to {}", peer.url(), server.address());
    Run::start(&command).fails_with("CONFIG SET notify-keyspace-events EA");
    source.run("CONFIG SET notify-keyspace-events EA");
    region.run("SET stray value");
    Run::start(&command).fails_with("has 1 keys; see --overwrite");
    let mut import = while_writing(peer.address, || {
        let mut import = Run::start(&format!("{command} --overwrite"));
        import.until_it_says("PSYNC is refused");
        import.until_it_says("ready to switch");
        import
    });
    source.run("XACK stream group 1-1; DEL scores");
    import.switch();
    assert_same(&mut source, &mut region);
}

#[test]
fn expiries_of_fields_come_from_valkey_and_go_back() {
    let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
    let Some(peer) = Peer::start("valkey-server", folder.path(), &[]) else { return };
    let mut valkey = Client::at(peer.address);
    valkey.run("HSET hash a 1 b 2; HPEXPIREAT hash 4000000000000 FIELDS 1 a");
    Run::start(&format!("import {} --to {} --once", peer.url(), server.address())).succeeds();
    valkey.run("FLUSHALL");
    Run::start(&format!("export {} --from {} --once", peer.url(), server.address())).succeeds();
    assert_eq!(valkey.ask::<Vec<i64>>("HPEXPIRETIME hash FIELDS 2 a b"), [4_000_000_000_000, -1]);
}

#[test]
fn file_of_a_region_is_loaded_by_redis_and_its_file_is_imported() {
    let (folder, [first, second]) = (TempDir::new().unwrap(), [(); 2].map(|()| Server::start(options())));
    let (mut from, mut to) = (Client::at(first.address()), Client::at(second.address()));
    let path = folder.path().join("dump.rdb");
    from.fill();
    redis::cmd("FUNCTION").arg("LOAD").arg(LIBRARY).exec(&mut from.0).unwrap();
    let export = format!("export {} --from {}", path.display(), first.address());
    Run::start(&export).succeeds();
    Run::start(&export).fails_with("exists; see --overwrite");
    let Some(peer) = Peer::start("redis-server", folder.path(), &["--databases", "32"]) else { return };
    let mut redis = Client::at(peer.address);
    assert_same(&mut from, &mut redis);

    redis.run("SELECT 20; SET beyond value; SAVE");
    let (import, file) = (format!("import {} --to {}", path.display(), second.address()), fs::read(&path).unwrap());
    fs::write(&path, &file[..file.len() - 1]).unwrap();
    Run::start(&import).fails_with("the data ends too early");
    assert_eq!(to.ask::<u64>("DBSIZE"), 0);
    fs::write(&path, file).unwrap();
    Run::start(&import).fails_with("NOT COPIED: DB index is out of range: 1 keys, first \"beyond\" in database 20");
    assert_same(&mut from, &mut to);
    assert_eq!(to.ask::<u8>("FCALL one 0"), 1);
}

#[test]
fn backup_of_redis_cli_is_loaded_by_redis_and_valkey() {
    let (folder, server) = (TempDir::new().unwrap(), Server::start(options()));
    let mut region = Client::at(server.address());
    region.fill();
    region.run("SETRANGE large 3000000 x; INCR counter");
    redis::cmd("FUNCTION").arg("LOAD").arg(LIBRARY).exec(&mut region.0).unwrap();
    for of_replica in ["REPLCONF listening-port 6380", "SYNC"] {
        assert!(region.try_ask::<()>(of_replica).unwrap_err().to_string().contains("use `meridian export`"));
    }
    for (program, option) in [("redis", "--rdb"), ("valkey", "--rdb"), ("redis", "--functions-rdb")] {
        let mut cli = Command::new(format!("{program}-cli"));
        cli.args(["-u", &format!("redis://{}", server.address()), option]).arg(folder.path().join("dump.rdb"));
        let made = cli.output();
        let Some(peer) = Peer::start(&format!("{program}-server"), folder.path(), &[]) else { continue };
        let (made, mut loaded) = (made.unwrap(), Client::at(peer.address));
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        assert_eq!(loaded.ask::<u8>("FCALL one 0"), 1);
        if option == "--rdb" {
            assert_same(&mut region, &mut loaded);
        } else {
            assert_eq!(loaded.ask::<u64>("DBSIZE"), 0);
        }
    }
}

#[test]
fn keys_go_from_redis_through_two_clusters_and_back() {
    let folder = TempDir::new().unwrap();
    let [Some(old), Some(new)] = [(); 2].map(|()| Peer::start("redis-server", folder.path(), &[])) else { return };
    let mut lab = Run::start(
        "lab --json --until-stdin-closes --regions=us-east,eu-west --primaries=2 --replicas=0 --wan=none \
         --node-set=cluster.proxy=127.0.0.1:0 --node-set=node.notify_keyspace_events=EA",
    );
    let described: serde_json::Value = serde_json::from_str(&lab.until_it_says("\"regions\"")).unwrap();
    let [east, west] = [0, 1].map(|at| described["regions"][at]["nodes"][0]["addr"].as_str().unwrap());
    let mut source = Client::at(old.address);
    source.fill();
    let mut export = Run::start(&format!("export {} --from {west}", new.url()));
    export.until_it_says("ready to switch");
    let mut import = while_writing(old.address, || {
        let mut import = Run::start(&format!("import {} --to {east}", old.url()));
        import.until_it_says("ready to switch");
        import
    });
    import.switch();
    let (expected, mut target) = (source.contents(), Client::at(new.address));
    until("the other Redis has all keys", || target.contents() == expected);
    export.switch();
    drop(lab.process.stdin.take());
    lab.succeeds();
}

/// Changes small and large keys while `work` runs.
fn while_writing<T>(address: SocketAddr, work: impl FnOnce() -> T) -> T {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Relaxed);
        }
    }
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut client = Client::at(address);
            for n in (0..100_000).take_while(|_| !is_done.load(Relaxed)) {
                let (few, other) = (n % 20, n % 7);
                client.run(&format!(
                    "INCR counter; SET key-{few} {n}; DEL key-{other}; RPUSH queue {n}; LPOP queue; \
                     ZINCRBY board 1 player-{few}; HINCRBY hash a 1; SET session-{few} {n} EX 9000"
                ));
                thread::sleep(Duration::from_millis(1));
            }
        });
        let _stop = Stop(&is_done);
        work()
    })
}
