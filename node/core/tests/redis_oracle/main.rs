//! Compares the key commands with Redis 7.0: runs random sequences of commands on both, and compares every reply byte
//! for byte, in RESP2 and in RESP3.
//!
//! The test starts its own `redis-server` on a free loopback port, and stops it at the end. Without `redis-server`, or
//! with another version, it prints a note to standard error and checks nothing.
//!
//! # Time
//! Redis reads its clock, while the commands here get the time as an argument. So each command is sent between two
//! TIMEs, with the whole sequence in one pipeline, and the command here runs at the time that Redis returned just
//! before it. If a millisecond ended between the two TIMEs, a reply that depends on the time may differ. The sequence
//! is then run again, and only a difference without such a doubt counts. DEBUG SLEEP lets time pass, and Redis's own
//! search for expired keys is off.
//!
//! In both systems a value still exists in the millisecond in which it expires (`Expiry::has_passed`).
//!
//! # Less strict comparisons
//! - KEYS and SCAN return another order, so their lists are sorted. Cursors differ too, so SCAN asks for all keys at
//!   once.
//! - The members of hashes and sets have another order, too. The lines of such a reply are sorted.
//! - The score -0 is 0 here.
//! - RANDOMKEY is random, so only null or not is compared. Of random members, only the number is.
//! - OBJECT ENCODING, REFCOUNT, IDLETIME and MEMORY USAGE depend on the internals of Redis, so only the kind of the
//!   reply is compared. Also, Redis's MEMORY USAGE still finds an expired key.
//! - DBSIZE counts expired keys until they are read, so the test reads all keys first.
//! - INCRBYFLOAT gets numbers that the 80-bit floats of Redis print without rounding noise (see `number.rs`).

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the core has no sockets and no clock, but its oracle has"
)]

use std::{
    cell::RefCell,
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use clock::{Incarnation, Now, Origin, RegionId, Time};
use node_core::{
    command::{Call, execute},
    command_table::resolve,
    database::Database,
    keyspace::Keyspace,
    limits::VALUE_BYTES_MAX,
    resp::{ArgsBuf, Protocol, Reply, Value, value::Decoder},
    store::{Store, StoreOptions},
};
use proptest::{
    collection::vec,
    prelude::{BoxedStrategy, Just, ProptestConfig, Strategy, TestCaseError, any, prop_oneof},
    sample::select,
    strategy::Union,
    test_runner::{RngAlgorithm, TestRng, TestRunner},
};

/// The words of a request.
type Words = Vec<Vec<u8>>;

/// Number of sequences in one run, for each command of the run. A quick run has a tenth.
const SEQUENCES_PER_COMMAND: u32 = 50;
/// Maximum number of commands in a sequence.
const COMMANDS_MAX: usize = 40;
/// Maximum number of runs of a sequence whose result is in doubt because a millisecond ended at the wrong time.
const RUNS_MAX: usize = 100;
/// How long the server may take to start.
const START_MAX: Duration = Duration::from_secs(20);
/// The default seed.
const SEED: u64 = 1;
const SEED_VARIABLE: &str = "MERIDIAN_ORACLE_SEED";

#[test]
fn replies_about_strings_are_those_of_redis() {
    compare_sequences(COMMANDS);
}

#[test]
fn replies_about_collections_are_those_of_redis() {
    COLLECTION_COMMANDS.iter().for_each(|commands| compare_sequences(&[commands, ON_ANY_TYPE].concat()));
}

/// Compares random sequences of these commands.
fn compare_sequences(commands: &[&'static str]) {
    let Some(redis) = Redis::start() else { return };
    let (redis, ours) = (RefCell::new(redis), Ours::new());
    let seed = std::env::var(SEED_VARIABLE).map_or(SEED, |seed| seed.parse().expect("a seed is a number"));
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let sample = if std::env::args().any(|argument| argument == "--include-ignored") { 1 } else { 10 };
    let config = ProptestConfig {
        cases: SEQUENCES_PER_COMMAND * commands.len() as u32 / sample,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &bytes));
    let protocol = select(vec![Protocol::Resp2, Protocol::Resp3]);
    let outcome = runner.run(&(protocol, vec(command(commands), 1..COMMANDS_MAX)), |(protocol, commands)| {
        compare(&mut redis.borrow_mut(), &ours, protocol, &commands).map_err(TestCaseError::fail)
    });
    if let Err(difference) = outcome {
        panic!("{difference}\nreplay: {SEED_VARIABLE}={seed} cargo test -p meridian-node-core --test redis_oracle");
    }
}

/// Runs a sequence on both systems. The error describes the first difference.
fn compare(redis: &mut Redis, ours: &Ours, protocol: Protocol, commands: &[Step]) -> Result<(), String> {
    let mut requests = vec![words(&format!("HELLO {}", protocol.version())), words("FLUSHALL")];
    commands.iter().for_each(|step| step.0.iter().for_each(|request| requests.push(request.clone())));
    for key in KEYS {
        requests.push(vec![b"GET".to_vec(), key.to_vec()]);
        requests.push(vec![b"PEXPIRETIME".to_vec(), key.to_vec()]);
    }
    for key in ["a", "b", "c"] {
        let reads = ["HGETALL @", "SMEMBERS @", "ZRANGE @ 0 -1 WITHSCORES", "LRANGE @ 0 -1"];
        requests.extend(reads.map(|read| words(&read.replace('@', key))));
    }
    let mut difference = Ok(());
    for _ in 0..RUNS_MAX {
        let mut in_doubt = false;
        difference = redis.send(&requests).into_iter().zip(&requests).try_for_each(|(reply, request)| {
            if request[0] == b"DEBUG" || request[0] == b"HELLO" {
                return Ok(());
            }
            in_doubt |= reply.from_ms != reply.to_ms;
            let mine = ours.send(request, protocol, reply.from_ms);
            same(request, &reply.bytes, &mine)
        });
        if difference.is_ok() || !in_doubt {
            break;
        }
    }
    difference
}

/// Compares two replies to a request. The error describes the difference.
fn same(request: &[Vec<u8>], theirs: &[u8], mine: &[u8]) -> Result<(), String> {
    let is_null = |reply: &[u8]| matches!(reply, b"$-1\r\n" | b"_\r\n");
    let kind = |reply: &[u8]| (reply[0], is_null(reply));
    let agree = match request[0].to_ascii_uppercase().as_slice() {
        b"KEYS" | b"SCAN" => sorted(theirs) == sorted(mine),
        b"HGETALL" | b"HKEYS" | b"HVALS" | b"HSCAN" | b"SMEMBERS" | b"SINTER" | b"SUNION" | b"SDIFF" | b"SSCAN"
        | b"SPOP" | b"ZSCAN" => sorted_lines(theirs) == sorted_lines(mine),
        b"HRANDFIELD" | b"SRANDMEMBER" | b"ZRANDMEMBER" if mine[0] == b'$' => kind(theirs) == kind(mine),
        b"HRANDFIELD" | b"SRANDMEMBER" | b"ZRANDMEMBER" => first_line(theirs) == first_line(mine),
        // Later versions have an option.
        b"ZRANK" | b"ZREVRANK" if request.len() == 4 => kind(theirs) == kind(mine),
        [b'Z', ..] if theirs != mine => with_one_zero(theirs) == with_one_zero(mine),
        b"MEMORY" if is_null(mine) => theirs[0] != b'-',
        b"RANDOMKEY" | b"MEMORY" | b"OBJECT" if mine[0] != b'-' => kind(theirs) == kind(mine),
        _ => theirs == mine,
    };
    if agree {
        return Ok(());
    }
    let request: Vec<_> = request.iter().map(|word| format!("'{}'", word.escape_ascii())).collect();
    let [theirs, mine] = [theirs, mine].map(<[u8]>::escape_ascii);
    Err(format!("{}\nredis: {theirs}\n ours: {mine}", request.join(" ")))
}

fn first_line(reply: &[u8]) -> Option<&[u8]> {
    reply.split(|byte| *byte == b'\n').next()
}

fn with_one_zero(reply: &[u8]) -> String {
    reply.escape_ascii().to_string().replace(r"$2\r\n-0\r", r"$1\r\n0\r").replace(r",-0\r", r",0\r")
}

fn sorted_lines(reply: &[u8]) -> Vec<String> {
    let mut lines: Vec<_> = with_one_zero(reply).split(r"\n").map(str::to_owned).collect();
    lines.sort_unstable();
    lines
}

/// Returns the reply with its list of keys sorted.
fn sorted(reply: &[u8]) -> Value {
    fn sort(value: &mut Value) {
        if let Value::Array(elements) = value {
            elements.iter_mut().for_each(sort);
            elements.sort_by_key(|element| format!("{element:?}"));
        }
    }
    let mut value = Decoder::default().decode(reply).expect("a reply is well formed").value.expect("it is complete");
    sort(&mut value);
    value
}

/// The commands of this crate, without a server.
struct Ours {
    store: Store,
}

impl Ours {
    fn new() -> Self {
        let store = Store::new(&StoreOptions {
            origin: Origin::new(RegionId::MIN, Incarnation::FIRST),
            start: Time::ZERO,
            peers: vec![],
            stripes: 16,
            log_records: 1024,
            hash_seed: 1,
        });
        Self { store }
    }

    fn send(&self, request: &[Vec<u8>], protocol: Protocol, now_ms: u64) -> Vec<u8> {
        let args: ArgsBuf = request.iter().collect();
        let (args, mut out) = (args.as_args(), Vec::new());
        let mut reply = Reply::new(&mut out, protocol);
        let now = Now { wall: Time::from_unix_ms(now_ms), monotonic: Duration::from_millis(now_ms) };
        let mut keyspace = Keyspace::new(&self.store, now);
        match resolve(args) {
            Err(rejection) => rejection.write(args, &mut reply),
            Ok(command) => {
                let (value_bytes_max, random) = (VALUE_BYTES_MAX, now_ms);
                let mut call = Call {
                    args,
                    keyspace: &mut keyspace,
                    reply: &mut reply,
                    value_bytes_max,
                    random,
                    database: Database::FIRST,
                };
                if let Err(error) = execute(command.id, &mut call).expect("only key commands are sent") {
                    reply.error(error);
                }
            }
        }
        out
    }
}

/// A reply of Redis with its time.
struct Timed {
    /// The time before the command, in milliseconds since the Unix epoch.
    from_ms: u64,
    /// The time after the command.
    to_ms: u64,
    bytes: Vec<u8>,
}

/// The test's own server, and a connection to it.
struct Redis {
    server: Child,
    connection: TcpStream,
    received: Vec<u8>,
}

impl Redis {
    /// Starts the server. Returns `None`, with a note on standard error, if this machine has no Redis 7.0.
    fn start() -> Option<Self> {
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
        let port = port.expect("the loopback has a free port").port();
        let server = Command::new("redis-server")
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"])
            .args(["--enable-debug-command", "local"])
            .current_dir(std::env::temp_dir())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn();
        let server = match server {
            Ok(server) => server,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                skip("there is no redis-server on the PATH");
                return None;
            }
            Err(error) => panic!("redis-server does not start: {error}"),
        };
        let mut redis = Unconnected(Some(server)).connect(port);
        let info = redis.send(&[words("INFO server")]).remove(0).bytes;
        let info = String::from_utf8_lossy(&info);
        if !info.contains("redis_version:7.0.") {
            let version = info.lines().find(|line| line.starts_with("redis_version")).unwrap_or("another version");
            skip(&format!("the redis-server on the PATH is {version}, not 7.0"));
            return None;
        }
        let active_expire = redis.send(&[words("DEBUG SET-ACTIVE-EXPIRE 0")]).remove(0).bytes;
        assert_eq!(active_expire, b"+OK\r\n");
        Some(redis)
    }

    /// Sends the requests in one pipeline.
    fn send(&mut self, requests: &[Words]) -> Vec<Timed> {
        let time = words("TIME");
        let mut bytes = Vec::new();
        for request in requests {
            encode(&time, &mut bytes);
            encode(request, &mut bytes);
        }
        encode(&time, &mut bytes);
        self.connection.write_all(&bytes).expect("redis takes the requests");
        let mut from_ms = self.receive_time();
        let replies = requests.iter().map(|_| {
            let bytes = self.receive();
            let to_ms = self.receive_time();
            Timed { from_ms: std::mem::replace(&mut from_ms, to_ms), to_ms, bytes }
        });
        replies.collect()
    }

    /// Returns the next reply as raw bytes.
    fn receive(&mut self) -> Vec<u8> {
        loop {
            let decoded = Decoder::default().decode(&self.received).expect("redis replies in RESP");
            if decoded.value.is_some() {
                return self.received.drain(..decoded.consumed).collect();
            }
            let mut chunk = [0; 64 * 1024];
            let length = self.connection.read(&mut chunk).expect("redis replies");
            assert!(length > 0, "redis closed the connection");
            self.received.extend_from_slice(&chunk[..length]);
        }
    }

    /// Returns the next reply, which must be one to TIME: seconds and microseconds.
    fn receive_time(&mut self) -> u64 {
        let reply = self.receive();
        let Ok(Some(Value::Array(parts))) = Decoder::default().decode(&reply).map(|decoded| decoded.value) else {
            panic!("not a reply to TIME: {}", reply.escape_ascii());
        };
        let number = |part: &Value| match part {
            Value::Bulk(digits) => String::from_utf8_lossy(digits).parse::<u64>().expect("TIME replies numbers"),
            other => panic!("not a part of a reply to TIME: {other:?}"),
        };
        number(&parts[0]) * 1_000 + number(&parts[1]) / 1_000
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        end(&mut self.server);
    }
}

/// A server that may not be listening yet. Dropping it stops the server.
struct Unconnected(Option<Child>);

impl Unconnected {
    fn connect(mut self, port: u16) -> Redis {
        let start = Instant::now();
        loop {
            let server = self.0.as_mut().expect("the server is kept until it is connected");
            let ended = server.try_wait().expect("the state of the server is available");
            assert!(ended.is_none(), "redis-server ended at once: {ended:?}");
            match TcpStream::connect((Ipv4Addr::LOCALHOST, port)) {
                Ok(connection) => {
                    connection.set_nodelay(true).expect("a connection on the loopback takes options");
                    let server = self.0.take().expect("the server is kept until it is connected");
                    return Redis { server, connection, received: Vec::new() };
                }
                Err(error) => assert!(start.elapsed() < START_MAX, "redis-server does not listen: {error}"),
            }
            thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Unconnected {
    fn drop(&mut self) {
        self.0.as_mut().map(end);
    }
}

fn end(server: &mut Child) {
    // The server may already have ended, which is fine.
    let _ = server.kill();
    let _ = server.wait();
}

/// Prints that nothing was checked. Writes directly to standard error, because the test harness hides the output of
/// passing tests.
fn skip(why: &str) {
    let line = format!("\n*** SKIPPED: the commands were NOT compared with Redis: {why} ***\n\n");
    io::stderr().write_all(line.as_bytes()).expect("standard error is writable");
}

fn encode(request: &[Vec<u8>], out: &mut Vec<u8>) {
    out.extend_from_slice(format!("*{}\r\n", request.len()).as_bytes());
    for word in request {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

fn words(text: &str) -> Words {
    text.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

/// One or more requests that are sent together.
#[derive(Clone)]
struct Step(Vec<Words>);

impl std::fmt::Debug for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for request in &self.0 {
            f.debug_list().entries(request.iter().map(|word| word.escape_ascii().to_string())).finish()?;
        }
        Ok(())
    }
}

/// The commands to send. Words in capitals are literal. Other words stand for a random value of a kind (see [`kind`]),
/// and a star means zero to three of them.
const COMMANDS: &[&str] = &[
    "GET key",
    "SET key value",
    "SET key value set-option",
    "SET key value set-option*",
    "SET key value KEEPTTL set-option*",
    "SETNX key value",
    "SETEX key seconds value",
    "PSETEX key milliseconds value",
    "GETSET key value",
    "GETDEL key",
    "GETEX key getex-option*",
    "MGET key key*",
    "MSET key value pair*",
    "MSETNX key value pair*",
    "APPEND key value",
    "STRLEN key",
    "GETRANGE key integer integer",
    "GETRANGE key small small",
    "SUBSTR key small small",
    "SETRANGE key small value",
    "SETRANGE key integer value",
    "INCR key",
    "DECR key",
    "INCRBY key integer",
    "DECRBY key integer",
    "SET float-key decimal",
    "INCRBYFLOAT float-key decimal",
    "SET odd-key odd",
    "INCRBYFLOAT odd-key odd",
    "DEL key key*",
    "UNLINK key key*",
    "EXISTS key key*",
    "TOUCH key key*",
    "TYPE key",
    "RENAME key key",
    "RENAMENX key key",
    "COPY key key copy-option*",
    "EXPIRE key seconds condition*",
    "PEXPIRE key milliseconds condition*",
    "EXPIREAT key second condition",
    "EXPIREAT key 4000000000 condition",
    "EXPIREAT key second condition*",
    "PEXPIREAT key millisecond condition*",
    "TTL key",
    "PTTL key",
    "EXPIRETIME key",
    "PEXPIRETIME key",
    "PERSIST key",
    "SCAN 0 COUNT 1000 scan-option*",
    "SCAN cursor",
    "KEYS pattern",
    "RANDOMKEY",
    "FLUSHDB flush-option*",
    "FLUSHALL flush-option*",
    "OBJECT ENCODING key",
    "OBJECT FREQ key",
    "OBJECT IDLETIME key",
    "OBJECT REFCOUNT key",
    "OBJECT NOTHING key",
    "MEMORY USAGE key memory-option*",
];

/// The commands on each type of collection. Ranges of names need equal scores, so they have a list of their own.
const COLLECTION_COMMANDS: [&[&str]; 5] = [
    &[
        "HSET of name text field*",
        "HSET of name integer",
        "HSET of many-pairs",
        "HMSET of name text",
        "HSETNX of name text",
        "HGET of name",
        "HMGET of name name*",
        "HDEL of name name*",
        "HDEL of many",
        "HEXISTS of name",
        "HSTRLEN of name",
        "HLEN of",
        "HGETALL of",
        "HKEYS of",
        "HVALS of",
        "HINCRBY of name integer",
        "HINCRBYFLOAT of F step",
        "HRANDFIELD of",
        "HRANDFIELD of count with-values*",
        "HSCAN of 0 COUNT 1000 match*",
    ],
    &[
        "SADD of name name*",
        "SADD of name name*",
        "SADD of many",
        "SREM of name name*",
        "SREM of many",
        "SISMEMBER of name",
        "SMISMEMBER of name name*",
        "SCARD of",
        "SMEMBERS of",
        "SMOVE of of name",
        "SPOP of all-or-none",
        "SRANDMEMBER of",
        "SRANDMEMBER of count",
        "SINTER of of*",
        "SUNION of of*",
        "SDIFF of of*",
        "SINTERSTORE of of of*",
        "SUNIONSTORE of of of*",
        "SDIFFSTORE of of of*",
        "SINTERCARD sources card-option*",
        "SSCAN of 0 COUNT 1000 match*",
    ],
    &[
        "ZADD of score name scored*",
        "ZADD of score name scored*",
        "ZADD of add-option* score name scored*",
        "ZADD of many-pairs",
        "ZINCRBY of score name",
        "ZREM of name name*",
        "ZREM of many",
        "ZSCORE of name",
        "ZMSCORE of name name*",
        "ZCARD of",
        "ZRANK of name",
        "ZREVRANK of name",
        "ZCOUNT of bound bound",
        "ZRANGE of rank rank range-option*",
        "ZRANGE of bound bound BYSCORE range-option*",
        "ZREVRANGE of rank rank with-scores*",
        "ZRANGEBYSCORE of bound bound range-option*",
        "ZREVRANGEBYSCORE of bound bound range-option*",
        "ZRANGESTORE of of rank rank range-option*",
        "ZRANGESTORE of of bound bound BYSCORE range-option*",
        "ZREMRANGEBYRANK of rank rank",
        "ZREMRANGEBYSCORE of bound bound",
        "ZPOPMIN of count*",
        "ZPOPMAX of count*",
        "ZMPOP sources extreme pop-option*",
        "ZRANDMEMBER of",
        "ZRANDMEMBER of count with-scores*",
        "SADD of name name*",
        "ZUNION sources combine-option*",
        "ZINTER sources combine-option*",
        "ZDIFF sources with-scores*",
        "ZUNIONSTORE of sources combine-option*",
        "ZINTERSTORE of sources combine-option*",
        "ZDIFFSTORE of sources",
        "ZINTERCARD sources card-option*",
        "ZSCAN of 0 COUNT 1000 match*",
    ],
    &[
        "ZADD of 0 name 0 name 0 name",
        "ZADD of 0 name",
        "ZLEXCOUNT of lex lex",
        "ZRANGE of lex lex BYLEX range-option*",
        "ZRANGEBYLEX of lex lex range-option*",
        "ZREVRANGEBYLEX of lex lex range-option*",
        "ZRANGESTORE of of lex lex BYLEX range-option*",
        "ZREMRANGEBYLEX of lex lex",
    ],
    &[
        "LPUSH of name name*",
        "RPUSH of name name*",
        "RPUSH of many",
        "LPUSH of many",
        "LPUSHX of name name*",
        "RPUSHX of name",
        "LPOP of count*",
        "RPOP of count*",
        "LMPOP sources side pop-option*",
        "LLEN of",
        "LINDEX of rank",
        "LRANGE of rank rank",
        "LSET of rank name",
        "LINSERT of place name name",
        "LINSERT of place name name",
        "LREM of small name",
        "LTRIM of rank rank",
        "LPOS of name position-option*",
        "LMOVE of of side side",
        "RPOPLPUSH of of",
    ],
];

/// The commands that are mixed with those.
const ON_ANY_TYPE: &[&str] =
    &["SET of 1", "GET of", "DEL of", "TYPE of", "RENAME of of", "COPY of of REPLACE", "PEXPIREAT of millisecond"];

/// All keys that the test uses.
const KEYS: [&[u8]; 10] = [b"a", b"b", b"c", b"d", b"{a}x", b"", b"\xff\r\n\0", b"float:1", b"float:2", b"odd"];

fn command(commands: &[&'static str]) -> BoxedStrategy<Step> {
    let commands = commands.iter().map(|syntax| {
        let parts: Vec<_> = syntax.split(' ').map(part).collect();
        parts.prop_map(|parts| parts.concat())
    });
    let commands = Union::new(commands.map(Strategy::boxed)).boxed();
    // One request in twenty has a word too few or too many.
    let mutated = (commands, 0..40_u8, any::<bool>()).prop_map(|(mut request, mutation, lower)| {
        match mutation {
            // SPOP without its count would remove a random member.
            0 if request.len() > 1 && request[0] != b"SPOP" => drop(request.pop()),
            1 => request.push(b"x".to_vec()),
            _ => {}
        }
        if lower {
            request[0].make_ascii_lowercase();
        }
        Step(vec![request])
    });
    let dbsize = || {
        let exists = [b"EXISTS".to_vec()].into_iter().chain(KEYS.iter().map(|key| key.to_vec())).collect();
        Step(vec![exists, words("DBSIZE")])
    };
    prop_oneof![
        120 => mutated,
        2 => Just(dbsize()),
        1 => Just(Step(vec![words("DEBUG SLEEP 0.005")])),
    ]
    .boxed()
}

/// Returns random words for one word of a syntax.
fn part(word: &'static str) -> BoxedStrategy<Words> {
    if let Some(repeated) = word.strip_suffix('*') {
        return vec(kind(repeated), 0..=3).prop_map(|parts| parts.concat()).boxed();
    }
    if word.chars().any(|letter| letter.is_ascii_lowercase()) { kind(word) } else { Just(words(word)).boxed() }
}

/// Kinds with a fixed list of texts, separated by bars. A blank separates words.
const LISTS: &[(&str, &str)] = &[
    ("text", "|1|v|hello|007"),
    (
        "integer",
        "|0|1|-1|7|10|-100|9223372036854775807|-9223372036854775808|9223372036854775808|4611686018427387904|\
         536870912|x|1.0|+1|01|-0",
    ),
    ("decimal", "0.1|-0.2|1.5|-1.25|3|0|2.0e0|-5e-1|0.000001|1.|.5|x"),
    ("odd", "|abc|nan|inf|-inf|+5|1e2|1e|--1|1a|1e400000|5"),
    ("seconds", "|100|100|200|1000|0|-1|9223372036854775|9223372036854776|-9223372036854776|x"),
    ("milliseconds", "1|2|3|100499|100499|100500|100500|0|-1|9223372036854775807|-9223372036854775808|x"),
    ("second", "4000000000|4000000000|4000000001|4000000001|1|0|-5|9223372036854775|9223372036854776|x"),
    ("millisecond", "4000000000000|4000000000499|4000000000500|1|0|-5|9223372036854775807|x"),
    ("set-flag", "NX|xx|GET|KEEPTTL|PERSIST|foo|EX"),
    ("getex-flag", "PERSIST|persist|KEEPTTL|PX"),
    ("condition", "NX|XX|GT|LT|gt|lt|foo"),
    ("copy-option", "REPLACE|replace|DB 0|DB|DB -1|DB x|DB 99|DB 99999999999|foo"),
    ("scan-flag", "TYPE string|TYPE HASH|COUNT 0|COUNT x|COUNT|foo 1"),
    ("cursor", "x|0x|1.5|18446744073709551616|0 COUNT 1000"),
    ("pattern", "*|?|[a-c]||{a}*|{a}x|f*|*[^1]|\\a|[|a|no"),
    ("flush-option", "ASYNC|sync|foo"),
    ("of", "a|a|a|b|b|c"),
    ("sources", "1 a|1 b|2 a b|2 b a|2 a a|3 a b c|2 a b|0 a|x a|4 a"),
    ("name", "|m|n|o|p|1|2|-1|7|70|149"),
    ("field", "m 1|n 2|7 x"),
    ("step", "1.5|-0.25|3|0|2e0|x|inf|nan"),
    ("count", "0|1|2|3|5|200|-1|-3|x"),
    ("all-or-none", "0|1000|-1|x"),
    ("rank", "0|0|1|2|5|-1|-1|-2|-5|70|-70|140|1000|-1000|x"),
    ("score", "0|1|1|2|-1|1.5|-0.25|70|1e2|inf|-inf|+inf|nan|x|"),
    ("scored", "1 m|2 n|-1 7|70 p|0 2"),
    ("bound", "-inf|-inf|+inf|+inf|0|1|(1|2|(2|-1|70|(70|(inf|x|nan"),
    ("lex", "-|-|+|+|[m|(m|[o|(o|[|(|[7|(1|m|+x"),
    ("add-option", "NX|XX|GT|LT|CH|ch|INCR"),
    ("range-option", "WITHSCORES|REV|LIMIT 0 2|LIMIT 1 -1|LIMIT 2 0|LIMIT -1 2|LIMIT 60 5|LIMIT x 1|LIMIT 1|foo"),
    (
        "combine-option",
        "WITHSCORES|WEIGHTS 2 0.5|WEIGHTS -1 0|WEIGHTS 3|WEIGHTS x 1|AGGREGATE MIN|aggregate max|AGGREGATE x",
    ),
    ("card-option", "LIMIT 0|LIMIT 1|limit 3|LIMIT -1|LIMIT"),
    ("pop-option", "COUNT 1|COUNT 3|count 200|COUNT 0|COUNT"),
    ("position-option", "RANK 1|RANK 2|RANK -1|RANK -2|RANK 0|COUNT 0|COUNT 2|COUNT -1|MAXLEN 3|MAXLEN 0|MAXLEN -1"),
    ("with-values", "WITHVALUES|withvalues|foo"),
    ("with-scores", "WITHSCORES|withscores|foo"),
    ("match", "MATCH *|MATCH 1*|MATCH [mn]|foo"),
    ("extreme", "MIN|MAX|min|foo"),
    ("side", "LEFT|RIGHT|left|right|foo"),
    ("place", "BEFORE|AFTER|after|foo"),
    ("memory-option", "SAMPLES 0|samples 5|SAMPLES -1|SAMPLES x|SAMPLES|foo"),
];

/// Returns a random value of the kind with this name.
fn kind(name: &str) -> BoxedStrategy<Words> {
    if let Some((_, texts)) = LISTS.iter().find(|(list, _)| *list == name) {
        return select(texts.split('|').collect::<Vec<_>>()).prop_map(words).boxed();
    }
    let key = |keys: &'static [&'static [u8]]| select(keys).prop_map(|key| vec![key.to_vec()]).boxed();
    let with = |option: &'static str, argument: &str| {
        kind(argument).prop_map(move |argument| [words(option), argument].concat()).boxed()
    };
    let bytes = vec(any::<u8>(), 0..100).prop_map(|value| vec![value]).boxed();
    let union = |kinds: Vec<BoxedStrategy<Words>>| Union::new(kinds).boxed();
    match name {
        // Most commands use few keys, so that these often exist.
        "key" => prop_oneof![key(&KEYS[..2]), key(&KEYS[..7])].boxed(),
        // More members than a small collection has.
        "many" => Just((0..150).flat_map(|number| words(&number.to_string())).collect()).boxed(),
        "many-pairs" => {
            Just((0..150).flat_map(|number| words(&format!("{number} {}", 149 - number))).collect()).boxed()
        }
        "float-key" => key(&KEYS[7..9]),
        "odd-key" => key(&KEYS[9..]),
        "value" => union(vec![kind("text"), kind("integer"), bytes]),
        "pair" => (kind("key"), kind("value")).prop_map(|(key, value)| [key, value].concat()).boxed(),
        "small" => (-12..12_i32).prop_map(|number| vec![number.to_string().into_bytes()]).boxed(),
        "end" => union(vec![
            with("EX", "seconds"),
            with("px", "milliseconds"),
            with("EXAT", "second"),
            with("PXAT", "millisecond"),
        ]),
        "set-option" => union(vec![kind("set-flag"), kind("end"), kind("end")]),
        "getex-option" => union(vec![kind("getex-flag"), kind("end"), kind("end")]),
        "scan-option" => union(vec![with("MATCH", "pattern"), kind("scan-flag")]),
        other => panic!("there is no kind {other}"),
    }
}
