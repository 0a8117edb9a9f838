//! No small request takes a node beyond its memory, or keeps it busy for good.
//!
//! The requests follow from `COMMAND DOCS`: long names, repeated arguments and huge counts, on keys that have a large
//! value or many small ones.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{DEADLINE, LoneNode, sample};
use node_protocol::command_table::{Command, Flags, Group, TABLE};
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64;
use redis::{Connection, Value, cmd, from_redis_value_ref};

const MIB: usize = 1 << 20;
const LIMIT: usize = 100 * MIB;
/// What the configuration reference promises.
const RESIDENT_MAX: usize = LIMIT + LIMIT / 10 + 64 * MIB;
const REPEATS: usize = 5_000;

#[test]
fn requests_that_once_took_gigabytes_take_little() -> Result<()> {
    let (mut node, long) = (Watched::start()?, "x".repeat(MIB));
    for (request, start) in [
        (format!("XREADGROUP GROUP g {long} STREAMS stream >"), "*1"),
        (format!("XAUTOCLAIM stream g {long} 0 0 COUNT 5000"), "*3"),
        (format!("XCLAIM stream g {long} 0{} FORCE", " 1-1".repeat(REPEATS)), "-ERR the names"),
        (format!("XACK stream {long}{}", " 1-1".repeat(REPEATS)), "-ERR the names"),
        (format!("XREADGROUP GROUP g a STREAMS{}{}", " stream".repeat(REPEATS), " 0".repeat(REPEATS)), "*5000"),
        ("SORT list BY string* ALPHA LIMIT 0 1".to_owned(), "*1"),
        (format!("CACHE MGET {REPEATS}{}", " string".repeat(REPEATS)), "-ERR closing"),
        (format!("HMGET hash{}", " a".repeat(REPEATS)), "-ERR closing"),
        ("SRANDMEMBER set -10000000".to_owned(), "-ERR closing"),
        ("SETRANGE string 500000000 x".to_owned(), "-ERR string exceeds"),
    ] {
        let reply = node.send(&Vec::from_iter(request.split(' ').map(str::to_owned)))?;
        ensure!(reply.starts_with(start), "{request:.50}: {reply:.80}");
    }
    ensure!(cmd("EXISTS").arg("string").query::<bool>(&mut node.control)?, "other keys were evicted");
    Ok(())
}

#[test]
fn large_reply_that_repeats_little_is_sent() -> Result<()> {
    let node = LoneNode::start(&[], "[memory]\nmaxmemory = '100MiB'")?;
    let (mut client, value) = (node.connect()?, vec![b'v'; MIB]);
    (0..50).try_for_each(|key| cmd("SET").arg(key).arg(&value).exec(&mut client))?;
    let values: Vec<Vec<u8>> = cmd("MGET").arg(Vec::from_iter((0..50).chain(45..50))).query(&mut client)?;
    ensure!(values.len() == 55 && values.iter().all(|found| *found == value));
    Ok(())
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn each_command_stays_within_the_memory_of_its_node() -> Result<()> {
    let mut node = Watched::start()?;
    let is_on_keys = |command: &&Command| {
        !command.keys.is_empty() && ![Group::Pubsub, Group::Region, Group::Scripting].contains(&command.group)
    };
    for command in TABLE.iter().filter(is_on_keys) {
        let docs: Vec<Value> = cmd("COMMAND").arg("DOCS").arg(command.name).query(&mut node.control)?;
        for seed in 0..(24 / sample() as u64).max(2) {
            let words = command.name.split('|').map(str::to_owned).collect();
            let random = Pcg64::seed_from_u64(seed << 16 | command.id as u64);
            let mut request = Request { words, random, group: command.group, repeats: [1, REPEATS][seed as usize % 2] };
            request.add_all(&docs[1], false);
            node.send(&request.words).with_context(|| format!("seed {seed}"))?;
        }
        if command.is(Flags::WRITE) {
            node.fill()?;
        }
    }
    Ok(())
}

/// A request that is being made up.
struct Request {
    words: Vec<String>,
    random: Pcg64,
    group: Group,
    /// How often each argument stands that may be repeated.
    repeats: usize,
}

impl Request {
    /// Adds the arguments of a command or a block.
    fn add_all(&mut self, docs: &Value, is_repeated: bool) {
        list(docs, "arguments").iter().for_each(|argument| self.add(argument, is_repeated));
    }

    fn add(&mut self, docs: &Value, is_repeated: bool) {
        let has = |flag: &str| list(docs, "flags").iter().any(|it| from_redis_value_ref(it) == Ok(flag.to_owned()));
        if has("optional") && self.random.random_bool(0.6) {
            return;
        }
        let (token, name) = (text(docs, "token"), text(docs, "name").unwrap_or_default());
        let is_repeated = is_repeated || has("multiple") && self.repeats > 1;
        self.words.extend(token.clone().filter(|_| !has("multiple_token")));
        let start = self.words.len();
        self.words.extend(token.clone().filter(|_| has("multiple_token")));
        let waits = name == "timeout" || matches!(token.as_deref(), Some("BLOCK" | "WAIT"));
        match text(docs, "type").as_deref() {
            Some("pure-token") => {}
            Some("block") => self.add_all(docs, is_repeated),
            Some("oneof") => {
                list(docs, "arguments").choose(&mut self.random).iter().for_each(|it| self.add(it, is_repeated))
            }
            Some("key") => self.pick(keys_of(self.group)),
            Some("pattern") => self.pick(&["string*", "*", "hash*->a"]),
            Some("double") if waits => self.pick(&["0.001"]),
            _ if waits => self.pick(&["1"]),
            _ if name.starts_with("num") => self.words.push(self.repeats.to_string()),
            Some("integer" | "double" | "unix-time") => {
                self.pick(&["0", "1", "-1", "-10000000", "400000000", "4000000000"])
            }
            _ if name == "group" => self.pick(&["g"]),
            _ if self.group == Group::Stream && name != "consumer" => self.pick(&["0", ">", "1-1", "-", "+"]),
            _ if is_repeated || self.random.random_bool(0.5) => self.pick(&["a"]),
            _ => self.words.push("x".repeat(MIB)),
        }
        let once = self.words[start..].to_vec();
        (1..self.repeats).filter(|_| has("multiple")).for_each(|_| self.words.extend_from_slice(&once));
    }

    fn pick(&mut self, words: &[&str]) {
        self.words.extend(words.choose(&mut self.random).map(|word| (*word).to_owned()));
    }
}

const fn keys_of(group: Group) -> &'static [&'static str] {
    match group {
        Group::Hash => &["hash"],
        Group::List => &["list"],
        Group::Set => &["set"],
        Group::SortedSet | Group::Geo => &["zset", "zset", "set"],
        Group::Stream => &["stream"],
        Group::Generic => &["list", "string", "stream"],
        _ => &["string", "string", "none"],
    }
}

fn field<'d>(docs: &'d Value, name: &str) -> Option<&'d Value> {
    docs.as_map_iter()?.find(|(key, _)| from_redis_value_ref(key) == Ok(name.to_owned())).map(|(_, value)| value)
}

fn list<'d>(docs: &'d Value, name: &str) -> &'d [Value] {
    field(docs, name).and_then(Value::as_sequence).unwrap_or_default()
}

fn text(docs: &Value, name: &str) -> Option<String> {
    from_redis_value_ref(field(docs, name)?).ok()
}

/// A node whose peak of memory is checked after each request.
struct Watched {
    node: LoneNode,
    control: Connection,
}

impl Watched {
    fn start() -> Result<Self> {
        let node = LoneNode::start(&[], &format!("[memory]\nmaxmemory = {LIMIT}\nmaxmemory_policy = 'allkeys-lru'"))?;
        let mut watched = Self { control: node.connect()?, node };
        watched.fill().map(|()| watched)
    }

    fn fill(&mut self) -> Result<()> {
        const FILL: &str = "local large = string.rep('v', 1000000) \
            redis.call('SET', 'string', large) redis.call('HSET', 'hash', 'a', large) \
            redis.call('SADD', 'set', large:sub(1, 1000)) redis.call('ZADD', 'zset', 1, large, 2, 'a') \
            for at = 1, 5000 do redis.call('RPUSH', 'list', '') redis.call('XADD', 'stream', at .. '-1', 'a', '1') end \
            redis.call('XGROUP', 'CREATE', 'stream', 'g', '0') \
            redis.call('XREADGROUP', 'GROUP', 'g', 'a', 'COUNT', 2500, 'STREAMS', 'stream', '>')";
        Ok(redis::pipe().cmd("FLUSHALL").arg("SYNC").cmd("EVAL").arg(FILL).arg(0).exec(&mut self.control)?)
    }

    /// Sends a request on a connection of its own. Returns the start of the reply.
    fn send(&mut self, words: &[String]) -> Result<String> {
        let shown =
            || format!("{:.200}", Vec::from_iter(words.iter().take(40).map(|it| format!("{it:.12}"))).join(" "));
        let mut stream = TcpStream::connect(("127.0.0.1", self.node.port))?;
        stream.set_read_timeout(Some(DEADLINE))?;
        stream.write_all(&redis::Cmd::new().arg(words).get_packed_command())?;
        let mut start = vec![0; 100];
        let length = stream.read(&mut start).with_context(shown)?;
        drop(stream);
        cmd("PING").exec(&mut self.control).with_context(shown)?;
        let status = fs::read_to_string(format!("/proc/{}/status", self.node.process.pid()))?;
        let peak =
            status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse().ok());
        let peak: usize = peak.context("the status has no peak")?;
        ensure!(peak * 1_024 <= RESIDENT_MAX, "{} MiB after {}", peak / 1_024, shown());
        Ok(String::from_utf8_lossy(&start[..length]).into_owned())
    }
}
