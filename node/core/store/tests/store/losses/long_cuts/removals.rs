//! No region evicts. So the regions must end as one server would. A write that depends on what its region has read must
//! end as it does without forgetting.

use node_store::{Store, limits::PIECE_MEMBERS};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::{Commands, Run, Sequences, WAYS, judge, node, random_stages, run_on, sequences, without_losses, write};
use crate::support::seeds::Seeds;

/// Runs the sequences in some of the ways in which the links can heal, and compares the regions with one server.
#[track_caller]
fn check(commands: &Commands<'_>, sequences: &Sequences, ways: impl IntoIterator<Item = usize>) {
    let server = node(1, 1, 100);
    write(&[&server], commands, sequences, Run::Model { omitted: 0 });
    compare(&server, commands, sequences, ways);
}

/// As [`check`], for deeds that depend on what their region has read. They must end as if nothing was forgotten early.
#[track_caller]
fn check_readers(commands: &Commands<'_>, sequences: &Sequences, ways: impl IntoIterator<Item = usize>) {
    compare(&without_losses(commands, sequences, 0), commands, sequences, ways);
}

#[track_caller]
fn compare(model: &Store, commands: &Commands<'_>, sequences: &Sequences, ways: impl IntoIterator<Item = usize>) {
    judge(commands, sequences, ways, |(key, _), served, ms| {
        let expected = run_on(model, key, commands.reading, ms);
        served.iter().any(|it| *it != expected).then(|| format!("{expected:?}"))
    });
}

const SET: Commands<'_> = Commands {
    creation: "SADD a b",
    deeds: &["DEL", "SREM a", "SREM b", "SREM a b", "SADD a", "SADD a c"],
    reading: "SMEMBERS",
};

const DELETED_COUNTER: Commands<'_> = Commands { creation: "INCR", deeds: &["DEL", "INCRBY 10"], reading: "GET" };
const DRAINED_COUNTER: Commands<'_> = Commands { deeds: &["GETDEL", "INCRBY 10"], ..DELETED_COUNTER };

#[test]
fn set_ends_as_on_one_server_after_any_two_writes() {
    check(&SET, &sequences(&SET, 2), 0..WAYS);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn set_ends_as_on_one_server_after_three_writes() {
    check(&SET, &sequences(&SET, 3), (0..WAYS).step_by(5));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn deleted_hash_ends_as_on_one_server_after_three_writes() {
    let deeds = &["DEL", "HDEL a", "HSET a 3", "HSET c 4"];
    let hash = Commands { creation: "HSET a 1 b 2", deeds, reading: "HGETALL" };
    check(&hash, &sequences(&hash, 3), (0..WAYS).step_by(5));
}

#[test]
fn deleted_counter_ends_as_on_one_server_after_three_writes() {
    check(&DELETED_COUNTER, &sequences(&DELETED_COUNTER, 3), (0..WAYS).step_by(5));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn deleted_hash_of_counters_ends_as_on_one_server_after_three_writes() {
    let hash = Commands { creation: "HINCRBY a 1", deeds: &["DEL", "HINCRBY a 10", "HSET b 2"], reading: "HGETALL" };
    check(&hash, &sequences(&hash, 3), (0..WAYS).step_by(5));
}

#[test]
fn hash_of_several_pieces_ends_as_on_one_server() {
    // The two fields lie in different pieces.
    let creation = (0..PIECE_MEMBERS + 44).fold("HSET".to_owned(), |line, number| format!("{line} m{number} 0"));
    let hash = Commands { creation: &creation, deeds: &["HDEL m0", "HDEL m1"], reading: "HKEYS" };
    check(&hash, &sequences(&hash, 2), 0..WAYS);
}

/// Deeds that remove only what they have read, and others that race with them.
const DRAINS: [Commands<'_>; 8] = [
    Commands { creation: "INCR", deeds: &["GETDEL", "INCRBY 10", "SET 7"], reading: "GET" },
    Commands { creation: "SET 5", deeds: &["GETDEL", "INCRBY 10", "SET 7"], reading: "GET" },
    Commands { creation: "INCR; EXPIRE 100", deeds: &["GETDEL", "INCRBY 10"], reading: "GET" },
    Commands { creation: "SADD a b", deeds: &["SMEMBERS; DEL", "SADD a", "SADD c"], reading: "SMEMBERS" },
    Commands { creation: "RPUSH a b", deeds: &["LRANGE 0 -1; DEL", "RPUSH c"], reading: "LRANGE 0 -1" },
    Commands { creation: "LPOP", deeds: &["LRANGE 0 -1; DEL", "RPUSH c"], reading: "LRANGE 0 -1" },
    Commands { creation: "HINCRBY a 1", deeds: &["HGETALL; DEL", "HINCRBY a 10", "HSET b 2"], reading: "HGETALL" },
    Commands { creation: "ZINCRBY 1 a", deeds: &["ZPOPMIN", "ZINCRBY 10 a"], reading: "ZSCORE a" },
];

/// Deeds that leave an empty set with an expiry, and others that race with them.
const CARTS: [Commands<'_>; 2] = [
    Commands { creation: "SADD a b; EXPIRE 100", deeds: &["SREM a b", "SADD c"], reading: "SMEMBERS" },
    Commands {
        creation: "SADD a b; EXPIRE 100",
        deeds: &["EXPIRE 100; SREM a b", "SMEMBERS; DEL", "SADD c; EXPIRE 100"],
        reading: "SMEMBERS",
    },
];

#[test]
fn drain_removes_only_what_it_has_read() {
    DRAINS.iter().for_each(|commands| check_readers(commands, &sequences(commands, 2), (0..WAYS).step_by(5)));
}

#[test]
fn emptied_set_with_an_expiry_ends_no_other_member() {
    CARTS.iter().for_each(|commands| check_readers(commands, &sequences(commands, 2), (0..WAYS).step_by(5)));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn drains_and_emptied_sets_end_nothing_else_after_three_writes() {
    DRAINS
        .iter()
        .chain(&CARTS)
        .for_each(|commands| check_readers(commands, &sequences(commands, 3), (0..WAYS).step_by(5)));
}

#[test]
fn later_expiry_of_a_string_outlasts_one_that_has_passed() {
    let deeds = &["EXPIRE 5", "EXPIRE 100", "PERSIST", "SET 7"];
    let session = Commands { creation: "SET 5 EX 10", deeds, reading: "GET" };
    check_readers(&session, &sequences(&session, 2), 0..WAYS);
}

#[test]
fn set_that_has_expired_during_the_cut_returns_if_its_expiry_was_taken_away() {
    let set = Commands { creation: "SADD a b; EXPIRE 5", deeds: &["PERSIST"], reading: "SMEMBERS" };
    check(&set, &sequences(&set, 1), 0..WAYS);
}

#[test]
fn drain_takes_the_increments_of_one_region_and_leaves_older_ones_of_another() {
    check_readers(&DRAINED_COUNTER, &Sequences::staged(&DRAINED_COUNTER, ",1>0,"), (0..WAYS).step_by(5));
}

#[test]
fn repeated_copy_of_a_deleted_counter_costs_no_later_increment() {
    check(&DELETED_COUNTER, &Sequences::staged(&DELETED_COUNTER, "1>0,1>0,,"), [20]);
}

#[test]
fn share_that_reaches_across_a_forgotten_delete_costs_no_other_increment() {
    check(&DELETED_COUNTER, &Sequences::staged(&DELETED_COUNTER, ",,1!,2>1 1>2"), [18]);
}

#[test]
fn counter_that_is_created_after_a_forgotten_drain_travels_with_its_traces() {
    check_readers(&DRAINED_COUNTER, &Sequences::staged(&DRAINED_COUNTER, "0! 2! 0>1,,1>2 2!,2>0"), [23]);
}

/// Each region forgets each write before the next one.
const FORGETFUL: &str = "0! 1! 2!,0! 1! 2!,";

#[test]
fn set_ends_as_on_one_server_if_each_write_is_forgotten_before_the_next() {
    let set = Commands { creation: "SADD a", deeds: &["DEL", "SREM a", "SADD a", "SADD c"], reading: "SMEMBERS" };
    check(&set, &Sequences::staged(&set, FORGETFUL), [0, 10]);
    let set = Commands { creation: "SADD a b", deeds: &["DEL", "SREM a", "SADD a"], ..set };
    check(&set, &Sequences::staged(&set, FORGETFUL), [0]);
}

#[test]
fn emptied_set_with_a_new_expiry_ends_no_member_of_another_region() {
    let cart = Commands { deeds: &["SADD a; EXPIRE 100", "SREM a b", "SADD c"], ..CARTS[0] };
    check_readers(&cart, &Sequences::staged(&cart, FORGETFUL), (2..WAYS).step_by(4));
}

/// Deeds that do not depend on what their region has read.
const BLIND: [Commands<'_>; 8] = [
    DELETED_COUNTER,
    Commands { creation: "INCR", deeds: &["SET 5", "INCRBY 10"], reading: "GET" },
    Commands { creation: "HINCRBY a 1", deeds: &["DEL", "HINCRBY a 10"], reading: "HGETALL" },
    Commands { creation: "HINCRBY a 1; HSET z 1", deeds: &["HDEL a", "HINCRBY a 10"], reading: "HGETALL" },
    Commands { creation: "HSET a 1", deeds: &["DEL; HSET b 2", "HSET c 3"], reading: "HGETALL" },
    Commands { creation: "SADD a b", deeds: &["DEL", "SADD c"], reading: "SMEMBERS" },
    Commands { creation: "SADD a", deeds: &["SREM a c", "SADD c"], reading: "SMEMBERS" },
    Commands { creation: "RPUSH a b", deeds: &["DEL", "RPUSH c"], reading: "LRANGE 0 -1" },
];

#[test]
fn key_ends_as_on_one_server_after_a_cut_in_random_stages() {
    const EVENTS: [&str; 9] = ["0>1", "0>2", "1>0", "1>2", "2>0", "2>1", "0!", "1!", "2!"];
    for seed in Seeds::choose("", 40).all() {
        let (mut random, commands) = (Pcg64Mcg::seed_from_u64(seed), &BLIND[seed as usize % BLIND.len()]);
        let stages = random_stages(&mut random, 4, &EVENTS, 3);
        println!("MERIDIAN_TEST_SEED={seed}");
        check(commands, &Sequences::staged(commands, &stages), [random.random_range(0..WAYS)]);
    }
}
