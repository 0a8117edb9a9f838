//! A real Redis or Valkey on loopback, and the same data for any server.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::Path,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use redis::{Connection, FromRedisValue, RedisResult};

/// A server that is killed when dropped.
pub(crate) struct Peer {
    process: Child,
    pub(crate) address: SocketAddr,
}

impl Peer {
    /// Starts a server that keeps its files in a folder. Returns `None` if it is not installed.
    pub(crate) fn start(program: &str, folder: &Path, options: &[&str]) -> Option<Self> {
        Self::start_at(sim_wan::free_address().unwrap(), program, folder, options)
    }

    pub(crate) fn start_at(address: SocketAddr, program: &str, folder: &Path, options: &[&str]) -> Option<Self> {
        let mut command = Command::new(program);
        command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--save", ""]);
        command.args(["--repl-diskless-sync-delay", "0"]).args(options).current_dir(folder).stdout(Stdio::null());
        let process = command.spawn().inspect_err(|error| eprintln!("SKIPPED: {program}: {error}")).ok()?;
        let peer = Self { process, address };
        until("the server answers", || Client::try_at(address).is_ok_and(|mut it| it.try_ask::<u64>("DBSIZE").is_ok()));
        Some(peer)
    }

    /// Starts a Sentinel with a configuration file that has this address.
    pub(crate) fn sentinel(address: SocketAddr, file: &Path) -> Self {
        let process = Command::new("redis-server").arg(file).arg("--sentinel").stdout(Stdio::null()).spawn().unwrap();
        let peer = Self { process, address };
        until("the Sentinel answers", || Client::try_at(address).is_ok());
        peer
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://{}", self.address)
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}

/// A connection for commands whose words are separated by spaces.
pub(crate) struct Client(pub(crate) Connection);

impl Client {
    pub(crate) fn at(address: SocketAddr) -> Self {
        Self::try_at(address).unwrap()
    }

    fn try_at(address: SocketAddr) -> RedisResult<Self> {
        redis::Client::open(format!("redis://{address}"))?.get_connection().map(Self)
    }

    #[track_caller]
    pub(crate) fn ask<T: FromRedisValue>(&mut self, command: &str) -> T {
        self.try_ask(command).unwrap_or_else(|error| panic!("{command:.60}: {error}"))
    }

    pub(crate) fn try_ask<T: FromRedisValue>(&mut self, command: &str) -> RedisResult<T> {
        redis::Cmd::new().arg(command.split(' ').collect::<Vec<_>>()).query(&mut self.0)
    }

    /// Executes commands that are separated by semicolons.
    #[track_caller]
    pub(crate) fn run(&mut self, commands: &str) {
        commands.split("; ").for_each(|command| self.ask(command));
    }

    /// Writes keys of all types, small and large, in databases 0 and 3.
    pub(crate) fn fill(&mut self) {
        let many = |form: fn(u32) -> String| (0..5_000).map(form).collect::<Vec<_>>().join(" ");
        self.run(&format!("RPUSH queue {}", many(|n| format!("{:x}", n.wrapping_mul(0x9e37_79b9)))));
        self.run(&format!("ZADD board {}", many(|n| format!("{n} player-{n}"))));
        self.run(
            "SET text hello PXAT 4000000000000; INCRBY counter 7; PFADD sketch a b c; SETBIT bits 900 1; \
             RPUSH list a 1 a; SADD numbers 1 -70000; SADD set a b; PEXPIREAT set 4000000000001; \
             ZADD scores -inf a 2.5 b; HSET hash a 1 b word; XGROUP CREATE no-entries group $ MKSTREAM; \
             XADD stream 1-1 a 1; XADD stream 2-0 a 2; XADD stream 3-0 b 3 c 4; XGROUP CREATE stream group 0; \
             XREADGROUP GROUP group reader COUNT 2 STREAMS stream >; XDEL stream 2-0; \
             SELECT 3; SET other database; SELECT 0",
        );
    }

    /// Returns the expiry and the content of each key in databases 0 and 3, as ordinary commands show them.
    pub(crate) fn contents(&mut self) -> BTreeMap<String, String> {
        let mut contents = BTreeMap::new();
        for database in [3, 0] {
            self.run(&format!("SELECT {database}"));
            for key in self.ask::<Vec<String>>("KEYS *") {
                contents.insert(format!("{database} {key}"), self.content(&key));
            }
        }
        contents
    }

    pub(crate) fn content(&mut self, key: &str) -> String {
        let reads: &[&str] = match &*self.ask::<String>(&format!("TYPE {key}")) {
            "string" => &["GET #"],
            "list" => &["LRANGE # 0 -1"],
            "set" => &["SORT # ALPHA"],
            "zset" => &["ZRANGE # 0 -1 WITHSCORES"],
            "hash" => &["HLEN #", "HMGET # a b"],
            "stream" => &["XRANGE # - +", "XPENDING # group", "XINFO GROUPS #"],
            _ => &[],
        };
        let replies = ["PEXPIRETIME #"].iter().chain(reads).map(|read| self.ask(&read.replace('#', key)));
        format!("{:?}", replies.collect::<Vec<redis::Value>>())
    }
}

/// Checks that two servers have the same keys.
#[track_caller]
pub(crate) fn assert_same(one: &mut Client, other: &mut Client) {
    let (one, other) = (one.contents(), other.contents());
    assert!(one.keys().eq(other.keys()), "{:?} are not {:?}", one.keys(), other.keys());
    for (key, content) in one {
        assert!(content == other[&key], "{key}: {content:.900} is not {:.900}", other[&key]);
    }
}

#[track_caller]
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < Duration::from_secs(60), "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(10));
    }
}
