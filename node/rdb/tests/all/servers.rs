//! Real servers make files and payloads, and load ours.
//!
//! The tests use `redis-server` and `valkey-server`, and the programs that `MERIDIAN_TEST_SERVERS` names, separated by
//! colons.

#![expect(clippy::disallowed_methods, reason = "the package has no clock, but its oracle has")]

use std::{
    env, fs,
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use rdb::{Dialect, Entry, Item, Value, Writer, payload};
use redis::{Connection, FromRedisValue};
use tempfile::TempDir;

use crate::{BYTES_MAX, items};

const LIBRARY: &str = "#!lua name=library\nredis.register_function('one', function() return 1 end)";

#[test]
fn files_and_payloads_are_read_and_what_is_written_from_them_is_the_same_data() {
    for program in programs() {
        let Some(mut source) = Server::start(&program, None) else { continue };
        let keys = source.fill();
        source.ask::<()>("SAVE");
        let file = fs::read(source.folder.path().join("dump.rdb")).unwrap();
        let dialect = match &file[..9] {
            b"VALKEY080" => Dialect::Valkey9,
            b"REDIS0014" => Dialect::Redis88,
            header if header >= &b"REDIS0012"[..] => Dialect::Redis74,
            _ => Dialect::Redis70,
        };
        let (mut writer, mut entries) = (Writer::new(dialect), Vec::new());
        for item in items(&file, 4_096).unwrap() {
            match item {
                Item::Entry(entry) if writer.entry(&entry) => entries.push(entry),
                Item::Entry(Entry { key, value, .. }) => {
                    let name = if *key == *b"array" { "array" } else { "vectorset" };
                    assert_eq!(value, Value::Foreign(name.to_owned()));
                }
                Item::Library(text) => writer.library(&text),
                _ => {}
            }
        }
        if let Some(dumped) = source.try_ask::<Vec<u8>>("FUNCTION DUMP") {
            assert_eq!(payload::restore_libraries(&dumped, BYTES_MAX), Ok(vec![LIBRARY.as_bytes().into()]));
        }
        // Redis 6 cannot load what is written.
        let loader = if file[..9] < b"REDIS0010"[..] { "redis-server" } else { &program };
        let mut target = Server::start(loader, Some(&writer.finish())).unwrap();
        assert_eq!(target.try_ask::<u8>("FCALL one 0"), source.try_ask("FCALL one 0"));
        assert_eq!(entries.iter().filter(|entry| entry.database == 0).count() + source.foreign, keys);
        for Entry { database, key, mut value, .. } in entries {
            let key = String::from_utf8_lossy(&key);
            source.ask::<()>(&format!("SELECT {database}"));
            target.ask::<()>(&format!("SELECT {database}"));
            let expected = source.describe(&key);
            assert!(target.describe(&key) == expected, "{program}: {key} differs in the file");

            let dumped: Vec<u8> = source.ask(&format!("DUMP {key}"));
            let mut restored = payload::restore(&dumped, BYTES_MAX).unwrap();
            value.sort();
            restored.sort();
            assert!(restored == value, "{program}: {key} differs in the payload");
            let mut restore = redis::cmd("RESTORE");
            restore.arg(&key).arg(0).arg(payload::dump(&value, dialect)).arg("REPLACE");
            restore.exec(&mut target.connection).unwrap();
            assert!(target.describe(&key)[1..] == expected[1..], "{program}: {key} differs after RESTORE");
        }
    }
}

/// Returns payloads in all encodings that the servers write.
pub(crate) fn small_payloads() -> Vec<Vec<u8>> {
    let mut payloads = Vec::new();
    for mut server in programs().iter().filter_map(|program| Server::start(program, None)) {
        server.fill();
        let mut keys: Vec<String> = server.ask("KEYS *");
        keys.sort();
        // Mutations get further in what is not compressed.
        for compression in ["yes", "no"] {
            server.ask::<()>(&format!("CONFIG SET rdbcompression {compression}"));
            payloads.extend(keys.iter().map(|key| server.ask::<Vec<u8>>(&format!("DUMP {key}"))));
        }
    }
    payloads.retain(|payload| payload.len() < 1_000);
    payloads
}

fn programs() -> Vec<String> {
    let more = env::var("MERIDIAN_TEST_SERVERS").unwrap_or_default();
    ["redis-server", "valkey-server"].into_iter().chain(more.split_terminator(':')).map(str::to_owned).collect()
}

struct Server {
    process: Child,
    folder: TempDir,
    connection: Connection,
    /// The number of keys with a foreign type.
    foreign: usize,
}

impl Server {
    /// Starts a server that loads this file, and checks all that it loads. Returns `None` if it is not installed.
    fn start(program: &str, file: Option<&[u8]>) -> Option<Self> {
        let folder = TempDir::new().unwrap();
        let mut command = Command::new(program);
        command
            .args(["--port", "0", "--save", "", "--unixsocket", "socket"])
            .current_dir(&folder)
            .stdout(Stdio::null());
        if let Some(file) = file {
            fs::write(folder.path().join("dump.rdb"), file).unwrap();
            command.args(["--sanitize-dump-payload", "yes"]);
        }
        let mut process = command.spawn().inspect_err(|error| eprintln!("SKIPPED: {program}: {error}")).ok()?;
        let client = redis::Client::open(format!("unix://{}/socket", folder.path().display())).unwrap();
        for _ in 0..2_000 {
            if let Ok(mut connection) = client.get_connection()
                && redis::cmd("DBSIZE").exec(&mut connection).is_ok()
            {
                return Some(Self { process, folder, connection, foreign: 0 });
            }
            assert_eq!(process.try_wait().unwrap(), None, "{program} has ended");
            thread::sleep(Duration::from_millis(10));
        }
        _ = process.kill();
        panic!("{program} does not answer: {:?}", process.wait());
    }

    /// Writes keys of every type and encoding. Returns their number in database 0.
    fn fill(&mut self) -> usize {
        let numbers =
            "0 12 13 127 128 -1 -4096 4095 4096 -32768 32768 8388607 -8388609 2147483648 -9223372036854775808";
        let words = |count, format: fn(usize) -> String| (0..count).map(format).collect::<Vec<_>>().join(" ");
        let long = |length| "x".repeat(length);
        let mut commands = vec![
            format!("MSET a 1 b -200 c 70000 d 99999999999 text hello repeated {}", "abc".repeat(200)),
            "PEXPIREAT text 4000000000000".to_owned(),
            format!("RPUSH list {numbers} word {}", long(70)),
            format!("RPUSH long-list {} {} {} end", words(3_000, |n| format!("e{n}")), long(5_000), long(20_000)),
            "SADD shorts 1 -2".to_owned(),
            "SADD ints 1 -70000".to_owned(),
            format!("SADD longs {numbers}"),
            "SADD set a b 3".to_owned(),
            format!("SADD set-table a {}", long(70)),
            "ZADD scores 1 a -2.5 b inf c -inf d 1e300 e".to_owned(),
            format!("ZADD scores-table 0.25 a -inf {}", long(70)),
            "HSET hash a 1 b word".to_owned(),
            format!("HSET hash-table a 1 b {}", long(70)),
            "HSET expiring a 1 b 2 c 3".to_owned(),
            format!("HSET expiring-table a 1 b 2 c {}", long(70)),
            "XGROUP CREATE no-entries group $ MKSTREAM".to_owned(),
            "XADD stream 1-9 a 1".to_owned(),
            "XADD stream 2-0 a 2".to_owned(),
            "XADD stream 3-0 b 3 c 4".to_owned(),
            "XADD stream 18446744073709551615-7 a 5".to_owned(),
            "XGROUP CREATE stream group 0".to_owned(),
            "XREADGROUP GROUP group first COUNT 2 STREAMS stream >".to_owned(),
            "XREADGROUP GROUP group second COUNT 1 STREAMS stream >".to_owned(),
            "XDEL stream 2-0".to_owned(),
        ];
        commands.extend((1..300).map(|n| format!("XADD long-stream {n}-{} f{} {n}", 900 - n, n % 7 / 6)));
        // Around the size at which the end of a listpack's element takes another byte.
        commands.extend((16_376..16_381).map(|n| format!("XADD long-stream {n} f {} g end", long(n))));
        commands.extend(["SELECT 3", "SET other database", "SELECT 0"].map(str::to_owned));
        commands.iter().for_each(|command| self.ask(command));
        // Not every server has these.
        for key in ["expiring", "expiring-table"] {
            self.try_ask::<()>(&format!("HPEXPIREAT {key} 4000000000000 FIELDS 1 a"));
            self.try_ask::<()>(&format!("HPEXPIREAT {key} 4000000000777 FIELDS 1 c"));
        }
        self.try_ask::<()>("XADD producers IDMP producer request * a 1");
        _ = redis::cmd("FUNCTION").arg("LOAD").arg(LIBRARY).exec(&mut self.connection);
        let foreign = ["ARSET array 5 word 7 1.5 a-longer-word", "VADD vectors VALUES 2 1 2 member"];
        self.foreign = foreign.into_iter().filter_map(|command| self.try_ask::<()>(command)).count();
        self.ask("DBSIZE")
    }

    /// Returns the expiry of a key, and then its content, as commands show them.
    fn describe(&mut self, key: &str) -> Vec<redis::Value> {
        let reads: &[&str] = match &*self.ask::<String>(&format!("TYPE {key}")) {
            "string" => &["GET #"],
            "list" => &["LRANGE # 0 -1"],
            "set" => &["SORT # ALPHA"],
            "zset" => &["ZRANGE # 0 -1 WITHSCORES"],
            "hash" => &["HLEN #", "HMGET # a b c", "HPEXPIRETIME # FIELDS 3 a b c"],
            "stream" => &["XRANGE # - +", "XREVRANGE # + -", "XPENDING # group"],
            other => panic!("{key} has the type {other}"),
        };
        let expires = redis::Value::Boolean(self.ask::<i64>(&format!("TTL {key}")) > 0);
        let replies = reads.iter().filter_map(|read| self.try_ask(&read.replace('#', key)));
        [expires].into_iter().chain(replies).collect()
    }

    fn ask<T: FromRedisValue>(&mut self, command: &str) -> T {
        self.try_ask(command).unwrap_or_else(|| panic!("{command:.60} fails"))
    }

    fn try_ask<T: FromRedisValue>(&mut self, command: &str) -> Option<T> {
        redis::Cmd::new().arg(command.split(' ').collect::<Vec<_>>()).query(&mut self.connection).ok()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
