//! The keys of a history: what clients do to them, and what a reader gets.

use std::collections::BTreeSet;

use node_store::Store;

use crate::support::nodes::{read, run, transact};

/// Each key with its read, and its four [writes](super::Step::Write). `#` stands for the number of the step, `^` for
/// a bit of its own, and `..` makes [`WIDE`] members of a word.
///
/// Commands with `;` between them are a transaction, and those with `&` follow each other. Only a [drain](write)
/// depends on what its region holds.
pub(super) const KEYS: [(&str, &str, [&str; 4]); 29] = [
    ("string", "GET", ["SET #", "SET #", "DEL", "DEL"]),
    ("hash", "HGETALL", ["HSET f# #", "HSET a #", "HDEL a", "DEL"]),
    ("row", "HGETALL", ["HSET f# #;EXPIRE 9999", "DEL;HSET a #;EXPIRE 9999", "HDEL a", "HSET a #&EXPIRE 9999"]),
    ("set", "SMEMBERS", ["SADD #", "SADD a", "SREM a", "SREM a"]),
    ("list", "LRANGE 0 -1", ["RPUSH #", "LPUSH #", "RPUSH #", "DEL"]),
    ("stream", "XLEN", ["XADD * f #", "XADD * f #", "XADD * f #", "DEL"]),
    ("counter", "GET", ["INCRBY #"; 4]),
    ("sums", "HGETALL", ["HINCRBY n #", "HSET a #", "HDEL a", "HINCRBY m #"]),
    ("large", "HGETALL", ["HINCRBY n #", "HSET f# #", "HSET a #", "HINCRBY m #"]),
    ("fields", "HGETALL", ["HINCRBY n #", "HSETEX EX 9999 FIELDS 1 a #", "HDEL a", "HSET a #"]),
    ("scores", "ZRANGE 0 -1 WITHSCORES", ["ZADD # m#", "ZADD # a", "ZINCRBY # n", "ZADD # b"]),
    ("lines", "GET", ["APPEND #,"; 4]),
    ("log", "GET", ["APPEND #,", "SET #:", "APPEND #,", "DEL"]),
    ("bits", "GET", ["SETBIT # 1", "SETBIT 0 1", "SETBIT 0 0", "SET #"]),
    ("sketch", "PFCOUNT", ["PFADD #", "PFADD a", "PFADD #", "DEL"]),
    ("wide", "SCARD", ["SADD #", "SADD #", "SREM 0.0", "DEL;SADD #.."]),
    ("limiter", "GET", ["INCRBY #&EXPIRE 9999"; 4]),
    ("session", "HGETALL", ["HSET f# #", "HINCRBY n #&EXPIRE 9999", "HSET b #", "HSET a #"]),
    ("quotas", "HGETALL", ["HINCRBY a #&HEXPIREAT 1900000000 FIELDS 1 a", "HINCRBY a #", "HDEL b", "HSET b #"]),
    ("brief", "HGETALL", ["HSET f# #", "HSET a #", "HSETEX PX 25 FIELDS 1 a #", "HSETEX PX 2000 FIELDS 1 a #"]),
    ("types", "HGETALL", ["HSET f# #", "DEL;SADD #;DEL", "HDEL a", "HSET a #"]),
    ("queue", "LRANGE 0 -1", ["RPUSH #", "RPUSH #", "LPOP", "RPOP"]),
    ("jobs", "ZRANGE 0 -1", ["ZADD # m#", "ZADD # m#", "ZPOPMIN", "ZPOPMAX"]),
    ("buffer", "SMEMBERS", ["SADD #", "SADD #", "SMEMBERS;DEL", "SMEMBERS;DEL"]),
    ("clicks0", "GET", ["INCRBY #", "GETDEL", "GETDEL", "GETSET 0"]),
    ("clicks1", "GET", ["INCRBY #", "GETDEL", "GETDEL", "GETSET 0"]),
    ("marks", "HGETALL", ["HINCRBY n ^", "HINCRBY m ^", "HGETALL;DEL", "HDEL n"]),
    ("hits", "GET", ["INCRBY ^", "INCRBY ^", "GET;DEL", "DEL"]),
    ("fades", "HGETALL", ["HSET a # f# #", "PEXPIRE 2500", "HDEL a", "DEL"]),
];

/// The keys that need not end as on one server: a reset or an expiry takes concurrent writes with it.
pub(super) const LOOSE: [&str; 3] = ["marks", "hits", "fades"];

/// More members than a piece has.
pub(super) const WIDE: usize = 400;

/// Runs commands on a key in the region with an index, and on the server that is `alone`.
///
/// A drain removes what its client has got, so the same is removed from that server. A sum is drained only by the
/// region in its name: two could both get it.
pub(super) fn write((at, region): (usize, &Store), alone: &Store, key: &str, commands: &str, ms: u64) {
    let carry_out = |store: &Store, transaction: &str| {
        let lines: Vec<_> = transaction.split(';').map(|command| with_key(command, key)).collect();
        transact(store, &lines.iter().map(String::as_str).collect::<Vec<_>>(), ms)
    };
    for transaction in commands.split('&') {
        let removal = match transaction {
            "GETDEL" | "GETSET 0" if !key.ends_with(&at.to_string()) => continue,
            "GETDEL" | "GETSET 0" => Some("DECRBY"),
            "LPOP" | "RPOP" => Some("LREM 0"),
            "ZPOPMIN" | "ZPOPMAX" => Some("ZREM"),
            "SMEMBERS;DEL" => Some("SREM"),
            _ => None,
        };
        let got = carry_out(region, transaction);
        match removal {
            Some(removal) => got.iter().for_each(|got| _ = carry_out(alone, &format!("{removal} {got}"))),
            None => _ = carry_out(alone, transaction),
        }
    }
}

/// Returns what a reader gets, with the expiries of the key and of the field `a`; nothing for a miss.
pub(super) fn served(store: &Store, key: &str, command: &str, ms: u64) -> String {
    let of_field = (command == "HGETALL").then_some("HPEXPIRETIME FIELDS 1 a");
    let expiries = ["PEXPIRETIME"].into_iter().chain(of_field).flat_map(|it| run(store, &with_key(it, key), ms));
    expiries.filter(|expiry| !expiry.starts_with(":-")).fold(content(store, key, command, ms), |all, it| all + &it)
}

/// A key, the first letter of a field, and the number or the bit that a step has written there.
pub(super) type Value = (&'static str, char, u64);

/// Returns the values that readers get, of the keys in which each shows its step.
pub(super) fn values(store: &Store, ms: u64) -> BTreeSet<Value> {
    let shown = ["string", "hash", "row", "list", "log", "queue", "buffer"];
    let mut values = BTreeSet::new();
    for (key, read, [add, ..]) in KEYS.into_iter().filter(|(key, ..)| shown.contains(key) || LOOSE.contains(key)) {
        let mut field = ' ';
        for word in content(store, key, read, ms).split([' ', ',', ':']) {
            match word.parse::<u64>() {
                Ok(sum) if add.contains('^') => {
                    values.extend((0..64).filter(|bit| sum >> bit & 1 == 1).map(|bit| (key, field, bit)));
                }
                Ok(number) => _ = values.insert((key, field, number)),
                Err(_) => field = word.chars().next().unwrap_or(field),
            }
        }
    }
    values
}

fn with_key(command: &str, key: &str) -> String {
    let mut words: Vec<_> = command.split(' ').map(str::to_owned).collect();
    words.insert(1, key.to_owned());
    if let Some(stem) = words.pop_if(|last| last.ends_with("..")) {
        words.extend((0..WIDE).map(|index| stem.replace("..", &format!(".{index}"))));
    }
    words.join(" ")
}

/// Returns the reply to a read, with sets and hashes sorted. A sum that is drained counts as a miss.
fn content(store: &Store, key: &str, command: &str, ms: u64) -> String {
    if command == "GET" {
        return read(store, key.as_bytes(), ms)
            .filter(|sum| sum != b"0")
            .unwrap_or_default()
            .escape_ascii()
            .to_string();
    }
    let mut lines = run(store, &with_key(command, key), ms);
    lines.retain(|line| line != ":0");
    lines.iter_mut().for_each(|line| line.truncate(16));
    match command {
        "SMEMBERS" => lines.sort_unstable(),
        "HGETALL" => lines.as_chunks_mut::<2>().0.sort_unstable(),
        _ => {}
    }
    lines.join(" ")
}
