//! Runs random sequences of key commands here and on a real server, and compares every reply byte for byte, in RESP2
//! and in RESP3.
//!
//! Strings and SORT are compared with Redis 7.0, and all else with Valkey 9. Redis can stand in for collections. If the
//! `PATH` lacks a server, the test prints a note to standard error and leaves out its part.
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
//! - The members of hashes and sets, and unsorted places, have another order, too. The lines of such a reply are sorted.
//! - If a search for places has several faults, its error may name another one.
//! - The score -0 is 0 here, and Valkey writes more scores with an exponent.
//! - RANDOMKEY is random, so only null or not is compared. Of random members, only the number is.
//! - OBJECT ENCODING, REFCOUNT, IDLETIME and MEMORY USAGE depend on the internals of Redis, so only the kind of the
//!   reply is compared. Also, Redis's MEMORY USAGE still finds an expired key.
//! - The expiry of fields has the errors of Redis, so any two errors agree. Its seconds are rounded up as in Redis, and
//!   to the nearest in Valkey.
//! - XINFO STREAM counts the nodes of a tree that does not exist here. Trims with `~` depend on them, and are not sent.
//! - DBSIZE counts expired keys until they are read, so the test reads all keys first.
//! - INCRBYFLOAT gets numbers that the 80-bit floats of Redis print without rounding noise (see `number.rs`).

mod requests;
#[allow(dead_code, reason = "simulations use the rest")]
#[path = "../../../store/tests/store/support/seeds.rs"]
mod seeds;
mod server;
mod syntax;

use std::{cell::RefCell, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Time};
use node_commands::{Call, execute};
use node_protocol::{
    command_table::resolve,
    database::Database,
    limits::VALUE_BYTES_MAX,
    resp::{ArgsBuf, Protocol, Reply, Value, value::Decoder},
};
use node_store::{Store, StoreOptions, keyspace::Keyspace};
use proptest::{
    collection::vec,
    prelude::{ProptestConfig, TestCaseError},
    sample::select,
    test_runner::{RngAlgorithm, TestRng, TestRunner},
};

use self::{
    requests::{KEYS, Step, command, words},
    server::{REDIS, Redis, VALKEY},
    syntax::{COLLECTION_COMMANDS, COMMANDS, FIELD_COMMANDS, FURTHER_COMMANDS, ON_ANY_TYPE, STREAM_COMMANDS},
};

/// Number of sequences in one run, for each command of the run. A quick run has a tenth.
const SEQUENCES_PER_COMMAND: u32 = 25;
/// Maximum number of commands in a sequence.
const COMMANDS_MAX: usize = 40;
/// Maximum number of runs of a sequence whose result is in doubt because a millisecond ended at the wrong time.
const RUNS_MAX: usize = 100;
/// The default seed.
const SEED: u64 = 1;
const SEED_VARIABLE: &str = "MERIDIAN_ORACLE_SEED";

#[test]
fn replies_about_strings_are_those_of_redis() {
    compare_sequences(Redis::start(REDIS), COMMANDS);
}

#[test]
fn replies_about_collections_are_those_of_valkey() {
    for commands in COLLECTION_COMMANDS {
        compare_sequences(Redis::start(VALKEY).or_else(|| Redis::start(REDIS)), &[commands, ON_ANY_TYPE].concat());
    }
}

#[test]
fn replies_about_bits_sketches_conditions_orders_and_places_are_those_of_valkey() {
    for commands in FURTHER_COMMANDS {
        // Valkey 9 no longer sorts an empty text as zero.
        let peer = if commands.iter().any(|syntax| syntax.starts_with("SORT")) { REDIS } else { VALKEY };
        compare_sequences(Redis::start(peer), &[commands, ON_ANY_TYPE].concat());
    }
}

#[test]
fn replies_about_streams_are_those_of_valkey() {
    for commands in STREAM_COMMANDS {
        compare_sequences(Redis::start(VALKEY), &[commands, commands, ON_ANY_TYPE].concat());
    }
}

#[test]
fn replies_about_the_expiry_of_fields_are_those_of_valkey() {
    for commands in FIELD_COMMANDS {
        compare_sequences(Redis::start(VALKEY), &[commands, commands, ON_ANY_TYPE].concat());
    }
}

/// Compares random sequences of these commands.
fn compare_sequences(redis: Option<Redis>, commands: &[&'static str]) {
    let Some(redis) = redis else { return };
    let (redis, ours) = (RefCell::new(redis), Ours::new());
    let seed = std::env::var(SEED_VARIABLE).map_or(SEED, |seed| seed.parse().expect("a seed is a number"));
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let config = ProptestConfig {
        cases: SEQUENCES_PER_COMMAND * commands.len() as u32 / seeds::sample(),
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &bytes));
    let protocol = select(vec![Protocol::Resp2, Protocol::Resp3]);
    let outcome = runner.run(&(protocol, vec(command(commands), 1..COMMANDS_MAX)), |(protocol, commands)| {
        compare(&mut redis.borrow_mut(), &ours, protocol, &commands).map_err(TestCaseError::fail)
    });
    if let Err(difference) = outcome {
        panic!("{difference}\nreplay: {SEED_VARIABLE}={seed} cargo test -p meridian-commands --test redis_oracle");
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
        let reads = ["HGETALL @", "SMEMBERS @", "ZRANGE @ 0 -1 WITHSCORES", "LRANGE @ 0 -1", "XRANGE @ - +"];
        let has_fields = commands.iter().any(|step| step.0[0][0].eq_ignore_ascii_case(b"HSETEX"));
        requests.extend(has_fields.then(|| words(&format!("HPEXPIRETIME {key} FIELDS 4 m n 7 70"))));
        requests.extend(reads.map(|read| words(&read.replace('@', key))));
    }
    let mut difference = Ok(());
    for _ in 0..RUNS_MAX {
        let mut in_doubt = false;
        difference = redis.send(&requests).into_iter().zip(&requests).try_for_each(|(reply, request)| {
            if request[0].eq_ignore_ascii_case(b"DEBUG") || request[0] == b"HELLO" {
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
        // Versions after 7.0 have an option.
        b"ZRANK" | b"ZREVRANK" if request.len() == 4 => kind(theirs) == kind(mine),
        [b'G', b'E', b'O', b'R' | b'S', ..] if mine[0] == b'-' => theirs[0] == b'-',
        [b'G', b'E', b'O', b'R' | b'S', ..] if !request.iter().any(|word| word.ends_with(b"SC")) => {
            sorted_lines(theirs) == sorted_lines(mine)
        }
        b"ZRANGE" if theirs.windows(2).any(|pair| matches!(pair, b"e+" | b"e-")) => numbers(theirs) == numbers(mine),
        [b'Z', ..] if theirs != mine => with_one_zero(theirs) == with_one_zero(mine),
        [b'H', ..] if mine[0] == b'-' && request.iter().any(|word| word.eq_ignore_ascii_case(b"FIELDS")) => {
            theirs[0] == b'-'
        }
        b"HTTL" | b"HEXPIRETIME" => is_rounded_up(theirs, mine),
        b"XINFO" => without_tree(theirs) == without_tree(mine),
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

/// Returns whether two replies are the same, except that positive numbers may be one greater in the second.
fn is_rounded_up(theirs: &[u8], mine: &[u8]) -> bool {
    let [theirs, mine] = [theirs, mine].map(String::from_utf8_lossy);
    let number = |line: &str| line.strip_prefix(':')?.parse::<u64>().ok();
    let agree = |(one, up): (&str, &str)| one == up || number(one).is_some_and(|one| Some(one + 1) == number(up));
    theirs.lines().count() == mine.lines().count() && theirs.lines().zip(mine.lines()).all(agree)
}

fn first_line(reply: &[u8]) -> Option<&[u8]> {
    reply.split(|byte| *byte == b'\n').next()
}

/// Returns the lines of a reply without the figures of the radix tree.
fn without_tree(reply: &[u8]) -> Vec<&[u8]> {
    let lines: Vec<_> = reply.split(|byte| *byte == b'\n').collect();
    let later = lines.windows(2).filter(|pair| !pair[0].starts_with(b"radix-tree-")).map(|pair| pair[1]);
    [lines[0]].into_iter().chain(later).collect()
}

fn with_one_zero(reply: &[u8]) -> String {
    reply.escape_ascii().to_string().replace(r"$2\r\n-0\r", r"$1\r\n0\r").replace(r",-0\r", r",0\r")
}

/// Returns the lines without lengths, and with each number in one notation.
fn numbers(reply: &[u8]) -> Vec<String> {
    let plain = |line: &str| line.trim_start_matches(',').parse().map_or(line.into(), |it: f64| (it + 0.0).to_string());
    reply.escape_ascii().to_string().split(r"\r\n").filter(|line| !line.starts_with('$')).map(plain).collect()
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
