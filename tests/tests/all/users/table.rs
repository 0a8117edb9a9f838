//! No command reads, changes or names a key outside a user's patterns, unless it does so in Redis.
//!
//! The requests are generated from what COMMAND DOCS says of each command. That is independent of the key
//! specifications, on which the permissions rest. Names of keys also take the place of any other text, to find keys
//! that the documentation does not know. The oracles only look at replies and data.
//!
//! Each name has a prefix, which decides what the user may do with the key: `own:` anything, `read:` read it, `write:`
//! change it, `secret:` and `hidden:` nothing. The user never sends the last one, so no reply may have it.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use meridian_tests::{LoneNode, Seed, with_lab};
use node_protocol::{
    command_table::{Command, Flags, TABLE},
    resp::Value,
};
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64Mcg;

use super::{TWO_SHARDS, Wire, text};

const RULES: &str = "on >pw +@all ~own:* %R~read:* %W~write:* &*";

/// The commands that fill a key of each type, with `K` for its name and `V` for a value.
const TYPES: [(&str, &str); 6] = [
    ("string", "SET K V"),
    ("hash", "HSET K 1 V"),
    ("set", "SADD K V"),
    ("sorted-set", "ZADD K 1 V"),
    ("list", "RPUSH K V 1"),
    ("stream", "XADD K 1-1 1 V"),
];

/// The value in the keys that the user may not read.
const CANARY: &str = "canary";

/// Commands of Redis that ignore key patterns, and show or change any key. Their categories keep them from users.
const IGNORE_PATTERNS: &str = "keys scan randomkey flushall flushdb swapdb cluster|getkeysinslot slowlog|get monitor \
    sync psync acl|log";

/// Commands without keys that would disturb the test or reach other addresses. A container stands for its subcommands.
const DISTURB: &str = "acl auth hello reset quit shutdown multi exec discard select client|kill client|pause client|reply \
    config|set debug|sleep subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe replconf wait waitaof \
    cluster|meet cluster|failover replicaof slaveof failover region|add region|remove region|pause region|limit \
    region|wait region|await region|confirm";

/// Requests that chance would seldom make. They have their keys in unusual places.
const ODD: &str = "SORT own:{t}list BY secret:{t}*|SORT own:{t}list GET secret:{t}hash*->1|\
    SORT_RO own:{t}list BY nosort GET secret:{t}*|SORT own:{t}list ALPHA STORE own:{t}x STORE secret:{t}list|\
    GEORADIUS own:{t}sorted-set 0 0 99999 km STORE own:{t}x STOREDIST read:{t}set|\
    XREADGROUP GROUP STREAMS own:{t}x STREAMS secret:{t}stream 0|SET write:{t}string 1 GET|\
    COPY own:{t}string read:{t}string DB 1 REPLACE|COPY write:{t}string own:{t}string REPLACE|\
    CACHE LARGEST|REGION ROWS 0 16383 9999999999999 0";

/// How a request is sent.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Path {
    Direct,
    Transaction,
    Script,
    Function,
    ScriptInTransaction,
}

const PATHS: [Path; 5] = [Path::Direct, Path::Transaction, Path::Script, Path::Function, Path::ScriptInTransaction];

const LIBRARY: &str =
    "#!lua name=any\nredis.register_function('any', function(_, a) return redis.pcall(unpack(a)) end)";

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn no_command_of_a_node_gets_around_key_patterns() -> Result<()> {
    let node = LoneNode::start(&[], "")?;
    try_all_commands(&format!("127.0.0.1:{}", node.port))
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn no_command_at_the_proxy_port_gets_around_key_patterns() {
    with_lab(TWO_SHARDS, |lab| {
        let nodes = &lab.regions[0].nodes;
        let is_stranger = |node: &&_| -> bool { meridian_tests::Node::run::<u8>(node, &["EXISTS", "{t}"]).is_err() };
        try_all_commands(&lab.proxy_of(nodes.iter().find(is_stranger).context("one node has all slots")?)?)
    });
}

fn try_all_commands(address: &str) -> Result<()> {
    let seed = Seed::choose()?;
    seed.announce("users::table");
    let mut admin = Wire::connect(address)?;
    admin.gives(&format!("ACL SETUSER u {RULES}"), "OK")?;
    let mut trial = Trial { user: Wire::log_in(address, "u pw")?, admin, kept: Vec::new(), served: BTreeSet::new() };
    trial.admin.exchange(&[vec!["FUNCTION", "LOAD", LIBRARY]])?;
    trial.fill(&["own", "read", "write", "secret", "hidden"])?;
    trial.kept = trial.admin.exchange(&dumps(&["read", "secret"]))?;
    let mut maker = Maker { random: Pcg64Mcg::seed_from_u64(seed.0), group: String::new(), foreign: None, keys: 0 };
    for line in ODD.split('|') {
        trial.send(&vec![(line.split(' ').map(str::to_owned).collect(), false); 2 * PATHS.len()])?;
    }
    let is_in =
        |list: &str, row: &Command| list.split(' ').any(|it| row.name == it || row.name.split('|').next() == Some(it));
    let tried = TABLE.iter().filter(|row| !row.is_container() && !is_in(IGNORE_PATTERNS, row) && !is_in(DISTURB, row));
    for row in tried {
        let docs = trial.admin.exchange(&[vec!["COMMAND", "DOCS", row.name]])?.remove(0);
        let docs = field(&docs, row.name).with_context(|| format!("{} has no documentation", row.name))?;
        let count = if row.keys.is_empty() { 1 } else { 3 } * 2 * PATHS.len();
        let mut requests: Vec<_> = (0..count).map(|_| maker.request(row, docs)).collect();
        // The first requests of a command with keys have a secret key in each place in turn.
        for (place, request) in requests.iter_mut().enumerate().take(2 * count / 3).filter(|_| !row.keys.is_empty()) {
            maker.foreign = Some(place / (2 * PATHS.len()));
            *request = maker.request(row, docs);
        }
        maker.foreign = None;
        trial.send(&requests)?;
        if row.name.starts_with("function") {
            trial.admin.exchange(&[vec!["FUNCTION", "LOAD", "REPLACE", LIBRARY]])?;
        }
    }
    // Otherwise the requests would be too malformed to show anything.
    let with_keys = TABLE.iter().filter(|row| !row.keys.is_empty() && !row.is(Flags::NO_MANDATORY_KEYS)).count();
    let served = trial.served.len();
    ensure!(served * 4 > with_keys * 3, "only {served} of {with_keys} commands with keys were ever served");
    Ok(())
}

/// The connections of a test, and what it has seen.
struct Trial {
    admin: Wire,
    user: Wire,
    /// The content of the keys that the user may not change.
    kept: Vec<Value>,
    /// The commands with keys that had a reply other than an error.
    served: BTreeSet<&'static str>,
}

impl Trial {
    /// Gives the keys with these prefixes their first content.
    fn fill(&mut self, prefixes: &[&str]) -> Result<()> {
        let requests = in_each_database(prefixes, |key, fill| {
            let value = if key.starts_with("own") || key.starts_with("read") { "1" } else { CANARY };
            let fill = fill.split(' ').map(|word| word.strip_prefix('K').map_or(word, |_| key));
            vec![format!("DEL {key}"), fill.collect::<Vec<_>>().join(" ").replace(" V", &format!(" {value}"))]
        });
        let replies = text(&Value::Array(self.admin.exchange(&requests)?));
        ensure!(!replies.contains(" -"), "the keys cannot be filled: {replies}");
        Ok(())
    }

    /// Sends requests, on each path and in two databases in turn. Each says whether it names a secret key.
    fn send(&mut self, requests: &[(Vec<String>, bool)]) -> Result<()> {
        for (index, (words, is_forbidden)) in requests.iter().enumerate() {
            let (path, database) = (PATHS[index % PATHS.len()], (index / PATHS.len() % 2).to_string());
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let in_script = |start: &[&'static str]| [start, &["1", "own:{t}"], &words].concat();
            let script = in_script(&["EVAL", "return redis.pcall(unpack(ARGV))"]);
            let mut pipeline = match path {
                Path::Direct => vec![words.clone()],
                Path::Transaction => vec![vec!["MULTI"], words.clone(), vec!["EXEC"]],
                Path::Script => vec![script],
                Path::Function => vec![in_script(&["FCALL", "any"])],
                Path::ScriptInTransaction => vec![vec!["MULTI"], script, vec!["EXEC"]],
            };
            pipeline.insert(0, vec!["SELECT", &database]);
            let replies = self.user.exchange(&pipeline)?;
            let (all, last) = (text(&Value::Array(replies.clone())), replies.last().map(text).unwrap_or_default());
            let is_served = !matches!(last.as_bytes(), [b'-', b'A'..=b'Z', ..]);
            if all.contains(CANARY) || all.contains("hidden:") || *is_forbidden && is_served {
                bail!("{words:?} ({path:?}, database {database}) got {all}");
            }
            let args: node_protocol::resp::ArgsBuf = words.iter().collect();
            let command = node_protocol::command_table::resolve(args.as_args()).ok().filter(|row| !row.keys.is_empty());
            self.served.extend(command.filter(|_| is_served).map(|row| row.name));
        }
        ensure!(
            self.admin.exchange(&dumps(&["read", "secret"]))? == self.kept,
            "one of {requests:?} has changed a key"
        );
        let own = text(&Value::Array(self.admin.exchange(&dumps(&["own"]))?));
        ensure!(!own.contains(CANARY), "one of {requests:?} has copied a value");
        self.fill(&["own", "write"])
    }
}

/// Returns the requests that read all that is known of the keys with these prefixes.
fn dumps(prefixes: &[&str]) -> Vec<Vec<String>> {
    in_each_database(prefixes, |key, _| vec![format!("DUMP {key}"), format!("PEXPIRETIME {key}")])
}

/// Returns requests for each key with these prefixes. `lines` gets its name, and the command that fills it.
fn in_each_database(prefixes: &[&str], lines: impl Fn(&str, &str) -> Vec<String>) -> Vec<Vec<String>> {
    let mut all = Vec::new();
    for database in 0..2 {
        all.push(format!("SELECT {database}"));
        for prefix in prefixes {
            // The second name is what a pattern of SORT makes of an element.
            for (name, fill) in TYPES.into_iter().chain([("1", TYPES[0].1), ("hash1", TYPES[1].1)]) {
                all.extend(lines(&format!("{prefix}:{{t}}{name}"), fill));
            }
        }
    }
    all.iter().map(|line| line.split(' ').map(str::to_owned).collect()).collect()
}

/// Makes random requests.
struct Maker {
    random: Pcg64Mcg,
    /// The group of the command, which is often the type of its keys.
    group: String,
    /// Which key of the request is a secret one, if the others are the user's own.
    foreign: Option<usize>,
    /// How many keys the request has so far.
    keys: usize,
}

impl Maker {
    /// Returns a request, and whether a secret key is in the place of a key.
    fn request(&mut self, row: &Command, docs: &Value) -> (Vec<String>, bool) {
        (self.group, self.keys) = (field(docs, "group").map(text).unwrap_or_default(), 0);
        let mut words: Vec<_> = row.name.split('|').map(str::to_owned).collect();
        parts(docs).iter().for_each(|argument| self.add(argument, &mut words));
        // The last destination replaces the others.
        let has_unused_key = words.iter().filter(|word| word.starts_with("STORE")).count() > 1;
        (words, !has_unused_key && self.foreign.is_some_and(|place| place < self.keys))
    }

    fn add(&mut self, argument: &Value, words: &mut Vec<String>) {
        let property = |name| field(argument, name).map(text).unwrap_or_default();
        if property("flags").contains("optional") && self.random.random_bool(0.7) {
            return;
        }
        words.extend(field(argument, "token").map(text));
        match &*property("type") {
            "pure-token" => {}
            "block" => parts(argument).iter().for_each(|part| self.add(part, words)),
            "oneof" => parts(argument).choose(&mut self.random).into_iter().for_each(|part| self.add(part, words)),
            "key" => {
                words.push(self.key(self.foreign.map(|place| if place == self.keys { "secret" } else { "own" })));
                self.keys += 1;
            }
            "pattern" => words.push("secret:{t}*".to_owned()),
            // As a timeout, this ends soon.
            "double" => words.push("0.001".to_owned()),
            "string" if self.random.random_bool(0.3) => words.push(self.key(None)),
            _ => words.push("1".to_owned()),
        }
    }

    fn key(&mut self, prefix: Option<&str>) -> String {
        let any = ["own", "own", "own", "read", "write", "secret"][self.random.random_range(0..6)];
        let kind = match &*self.group {
            "generic" | "server" | "region" => TYPES[self.random.random_range(0..TYPES.len())].0,
            "geo" => "sorted-set",
            group => TYPES.iter().map(|(name, _)| *name).find(|name| *name == group).unwrap_or("string"),
        };
        format!("{}:{{t}}{kind}", prefix.unwrap_or(any))
    }
}

/// Returns a field of a map, which RESP2 sends as an array.
fn field<'v>(map: &'v Value, name: &str) -> Option<&'v Value> {
    let Value::Array(values) = map else { return None };
    values.as_chunks().0.iter().find(|[key, _]| text(key) == name).map(|[_, value]| value)
}

/// Returns the arguments of a command, or the parts of an argument.
fn parts(docs: &Value) -> &[Value] {
    if let Some(Value::Array(parts)) = field(docs, "arguments") { parts } else { &[] }
}
