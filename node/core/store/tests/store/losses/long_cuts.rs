//! Three regions write to a key while all are cut off, and forget their removals early. Traces are exact here, so the
//! regions must end as one server would, in whichever order the links heal. A write that depends on what its region has
//! read must end as it does without forgetting.
//!
//! Each sequence of writes has a slot of its own, and its key spells the sequence: `0a` is the first deed in the first
//! region. A cut can also come in [stages](Sequences::staged).

use node_protocol::slot::{SLOTS, Slot, SlotSet};
use node_store::{Store, limits::PIECE_MEMBERS};
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64Mcg;

use super::{Link, forget_early, node, replica_among, run, settle, settle_and_ask, tend};
use crate::support::{at_ms, nodes::transact, seeds::Seeds};

/// The orders in which the pairs of regions heal. A pair is named by the region that it leaves out.
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// The ways in which the links can heal: each order, with four ways to forget.
const WAYS: usize = 4 * ORDERS.len();

/// A batch has up to two to the power of this many bytes.
const BATCH_BITS_MAX: u32 = 14;

/// When the regions forget early while the links heal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Forgets {
    NoMore,
    /// When the links that are up have sent everything. Each region then has a replica as well.
    Later,
    /// After each batch, so that a region passes on only traces.
    AtOnce,
}

/// The commands for one type. The key follows their first word.
struct Commands<'a> {
    creation: &'a str,
    deeds: &'a [&'a str],
    reading: &'a str,
}

/// A key, and the region and the deed of each step.
type Sequence = (String, Vec<(usize, usize)>);

/// Sequences with the same number of steps.
struct Sequences {
    all: Vec<Sequence>,
    /// What happens after each step.
    stages: Vec<String>,
}

impl Sequences {
    /// Returns all sequences of as many steps as there are `stages`, with commas between them. In a stage, `0>1` lets
    /// the first region reach the second one, and `0!` makes it forget early.
    fn staged(commands: &Commands<'_>, stages: &str) -> Self {
        let stages: Vec<_> = stages.split(',').map(str::to_owned).collect();
        Self { all: sequences(commands, stages.len() as u32).all, stages }
    }
}

/// Runs a command, or a transaction of several that are joined by semicolons.
fn run_on(store: &Store, key: &str, commands: &str, ms: u64) -> Vec<String> {
    let with_key = |command: &str| {
        let (name, rest) = command.split_once(' ').unwrap_or((command, ""));
        format!("{name} {key} {rest}").trim_end().to_owned()
    };
    let commands: Vec<_> = commands.split("; ").map(with_key).collect();
    let mut lines = match &commands[..] {
        [command] => run(store, command, ms),
        _ => transact(store, &commands.iter().map(String::as_str).collect::<Vec<_>>(), ms),
    };
    lines.sort_unstable();
    lines
}

/// Returns all sequences of so many steps.
fn sequences(commands: &Commands<'_>, steps: u32) -> Sequences {
    let deeds = commands.deeds.len();
    let (choices, mut taken) = (3 * deeds, SlotSet::new());
    assert!(choices.pow(steps) <= SLOTS.into(), "each sequence needs a slot");
    let tags = (0..).map(|number| format!("{{{number}}}")).filter(|tag| taken.insert(Slot::of(tag.as_bytes())));
    let sequence = |(number, tag): (usize, String)| {
        let choice = |step| number / choices.pow(step) % choices;
        let steps: Vec<_> = (0..steps).map(choice).map(|choice| (choice / deeds, choice % deeds)).collect();
        let spelled = steps.iter().map(|(region, deed)| format!("{region}{}", char::from(b'a' + *deed as u8)));
        (spelled.chain([tag]).collect(), steps)
    };
    Sequences { all: (0..choices.pow(steps)).zip(tags).map(sequence).collect(), stages: Vec::new() }
}

/// Heals the pairs in an order. Batches cross on the way, and a region relays the third one while its receiver does not
/// hear it.
fn heal(regions: &[Store; 3], order: [usize; 3], forgets: Forgets, mut ms: u64) {
    let (mut links, mut random) = (Vec::new(), Pcg64Mcg::seed_from_u64(0));
    for (healed, third) in order.into_iter().enumerate() {
        let (one, other) = (&regions[(third + 1) % 3], &regions[(third + 2) % 3]);
        links.extend([Link::new(one, other, ms), Link::new(other, one, ms)]);
        for (link, pair) in links.iter_mut().zip(order.into_iter().flat_map(|pair| [pair; 2])) {
            let hears_third = order[..=healed].iter().any(|up| regions[*up].origin() == link.from.origin());
            let unheard = (!hears_third).then(|| regions[pair].origin().region());
            assert!(link.feed.relay(link.from, &unheard.into_iter().collect()));
        }
        for _ in 0..2 {
            // A link that has delivered something may give the others news.
            let (mut batches, mut are_done) =
                (links.iter().map(|_| Vec::new()).collect::<Vec<_>>(), vec![false; links.len()]);
            while are_done.contains(&false) {
                let index = random.random_range(0..links.len());
                let batch = std::mem::take(&mut batches[index]);
                links[index].deliver(&batch, at_ms(ms), || {});
                if batch.iter().any(|parcel| parcel.item().slot().is_some()) {
                    are_done.fill(false);
                }
                let is_all;
                (batches[index], is_all) = links[index].send(at_ms(ms), 1 << random.random_range(0..=BATCH_BITS_MAX));
                are_done[index] = is_all && batches[index].iter().all(|parcel| parcel.item().slot().is_none());
                if forgets == Forgets::AtOnce && random.random_ratio(1, 4) {
                    forget_early(links[index].to, ms);
                }
            }
            links.iter_mut().for_each(|link| link.ask(ms));
            regions
                .iter()
                .for_each(|store| if forgets == Forgets::NoMore { tend(store, ms) } else { forget_early(store, ms) });
            ms += 1_500;
        }
    }
}

/// Takes the steps of all sequences, after the regions have shared the creation.
fn write(regions: &[&Store], commands: &Commands<'_>, sequences: &Sequences, forget: fn(&Store, u64)) {
    sequences.all.iter().for_each(|(key, _)| _ = run_on(regions[0], key, commands.creation, 1));
    settle(regions, 10);
    for (step, ms) in (0..sequences.all[0].1.len()).zip((1_000..).step_by(100)) {
        for (key, steps) in &sequences.all {
            let (region, deed) = steps[step];
            run_on(regions[region % regions.len()], key, commands.deeds[deed], ms);
        }
        let stage = sequences.stages.get(step).filter(|_| regions.len() > 1);
        for event in stage.into_iter().flat_map(|stage| stage.split_whitespace()) {
            let (region, ms) = (|digit: &u8| regions[usize::from(digit - b'0')], ms + 50);
            match event.as_bytes() {
                [from, b'>', to] => Link::new(region(from), region(to), ms).flow(ms),
                [of, b'!'] => forget(region(of), ms),
                _ => panic!("{event} is no event"),
            }
        }
    }
}

/// Runs the sequences in some of the ways in which the links can heal, and compares the regions with one server.
#[track_caller]
fn check(commands: &Commands<'_>, sequences: &Sequences, ways: impl IntoIterator<Item = usize>) {
    let server = node(1, 1, 100);
    write(&[&server], commands, sequences, tend);
    compare(&server, commands, sequences, ways);
}

/// As [`check`], for deeds that depend on what their region has read. They must end as if nothing was forgotten early.
#[track_caller]
fn check_readers(commands: &Commands<'_>, sequences: &Sequences, ways: impl IntoIterator<Item = usize>) {
    let regions = [1, 2, 3].map(|id| node(id, 3, 100_000));
    write(&regions.each_ref(), commands, sequences, tend);
    regions.iter().for_each(|store| tend(store, 20_000));
    settle_and_ask(&regions.each_ref(), 21_000);
    compare(&regions[0], commands, sequences, ways);
}

#[track_caller]
fn compare(model: &Store, commands: &Commands<'_>, sequences: &Sequences, ways: impl IntoIterator<Item = usize>) {
    let modes = [(Forgets::NoMore, true), (Forgets::Later, true), (Forgets::AtOnce, true), (Forgets::AtOnce, false)];
    for way in ways {
        let (order, (forgets, has_later_floor)) = (ORDERS[way / modes.len()], modes[way % modes.len()]);
        let regions = [1, 2, 3].map(|id| node(id, 3, 100_000));
        let has_replicas = forgets == Forgets::Later;
        let replicas: Vec<_> = regions.iter().filter(|_| has_replicas).map(|it| replica_among(it, 3)).collect();
        let mut feeds: Vec<_> = regions.iter().zip(&replicas).map(|(from, to)| Link::new(from, to, 0)).collect();
        write(&regions.each_ref(), commands, sequences, forget_early);
        feeds.iter_mut().for_each(|feed| feed.flow(1_900));
        replicas.iter().for_each(|replica| forget_early(replica, 20_000));
        for store in &regions {
            let later = sequences.all.iter().filter(|_| has_later_floor);
            later.for_each(|(key, _)| _ = run(store, &format!("DEL {key}:other"), 2_000));
            forget_early(store, 20_000);
        }
        heal(&regions, order, forgets, 21_000);
        let ms = settle_and_ask(&regions.each_ref(), 32_000);
        feeds.iter_mut().for_each(|feed| feed.flow(ms));
        let difference = |(key, _): &Sequence| {
            let expected = run_on(model, key, commands.reading, ms);
            let served: Vec<_> =
                regions.iter().chain(&replicas).map(|it| run_on(it, key, commands.reading, ms)).collect();
            served.iter().any(|it| *it != expected).then(|| format!("{key}: {served:?}, not {expected:?}"))
        };
        let wrong: Vec<_> = sequences.all.iter().filter_map(difference).collect();
        assert!(wrong.is_empty(), "stages {:?}, way {way}:\n{}", sequences.stages, wrong.join("\n"));
    }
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
fn emptied_set_with_a_new_expiry_ends_no_member_that_was_added_after_that_expiry() {
    let cart = Commands { deeds: &["SADD a; EXPIRE 100", "SREM a b", "SADD c"], ..CARTS[0] };
    let mut sequences = Sequences::staged(&cart, FORGETFUL);
    // The expiry comes first. A member from before it can still be lost: see the limits in `docs/merge.md`.
    sequences.all.retain(|(_, steps)| steps[0].1 == 0);
    check_readers(&cart, &sequences, (2..WAYS).step_by(4));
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
        let stages = [(); 4].map(|()| {
            let count = random.random_range(0..=3);
            Vec::from_iter((0..count).filter_map(|_| EVENTS.choose(&mut random).copied())).join(" ")
        });
        println!("MERIDIAN_TEST_SEED={seed}");
        check(commands, &Sequences::staged(commands, &stages.join(",")), [random.random_range(0..WAYS)]);
    }
}
