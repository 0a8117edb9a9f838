//! Three regions write to a key while all are cut off, and forget their removals early. Traces are exact here, so the
//! regions must end as one server would, in whichever order the links heal. A write that depends on what its region has
//! read must end as it does without forgetting.
//!
//! Each sequence of writes has a slot of its own, and its key spells the sequence: `0a` is the first deed in the first
//! region.

use node_protocol::slot::{SLOTS, Slot, SlotSet};
use node_store::{Store, limits::PIECE_MEMBERS};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::{Link, forget_early, node, replica_among, run, settle, settle_and_ask, tend};
use crate::support::{at_ms, nodes::transact};

/// The orders in which the pairs of regions heal. A pair is named by the region that it leaves out.
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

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
fn sequences(commands: &Commands<'_>, steps: u32) -> Vec<Sequence> {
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
    (0..choices.pow(steps)).zip(tags).map(sequence).collect()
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
fn write(regions: &[&Store], commands: &Commands<'_>, sequences: &[Sequence]) {
    sequences.iter().for_each(|(key, _)| _ = run_on(regions[0], key, commands.creation, 1));
    settle(regions, 10);
    for (step, ms) in (0..sequences[0].1.len()).zip((1_000..).step_by(100)) {
        for (key, steps) in sequences {
            let (region, deed) = steps[step];
            run_on(regions[region % regions.len()], key, commands.deeds[deed], ms);
        }
    }
}

/// Runs the sequences in some of the ways in which the links can heal, and compares the regions with one server.
#[track_caller]
fn check(commands: &Commands<'_>, sequences: &[Sequence], every_way: usize) {
    let server = node(1, 1, 100);
    write(&[&server], commands, sequences);
    compare(&server, commands, sequences, every_way);
}

/// As [`check`], for deeds that depend on what their region has read. They must end as if nothing was forgotten early.
#[track_caller]
fn check_readers(commands: &Commands<'_>, sequences: &[Sequence], every_way: usize) {
    let regions = [1, 2, 3].map(|id| node(id, 3, 100_000));
    write(&regions.each_ref(), commands, sequences);
    regions.iter().for_each(|store| tend(store, 20_000));
    settle_and_ask(&regions.each_ref(), 21_000);
    compare(&regions[0], commands, sequences, every_way);
}

#[track_caller]
fn compare(model: &Store, commands: &Commands<'_>, sequences: &[Sequence], every_way: usize) {
    let modes = [(Forgets::NoMore, true), (Forgets::Later, true), (Forgets::AtOnce, true), (Forgets::AtOnce, false)];
    for way in ORDERS.into_iter().flat_map(|order| modes.map(|mode| (order, mode))).step_by(every_way) {
        let (order, (forgets, has_later_floor)) = way;
        let regions = [1, 2, 3].map(|id| node(id, 3, 100_000));
        let has_replicas = forgets == Forgets::Later;
        let replicas: Vec<_> = regions.iter().filter(|_| has_replicas).map(|it| replica_among(it, 3)).collect();
        let mut feeds: Vec<_> = regions.iter().zip(&replicas).map(|(from, to)| Link::new(from, to, 0)).collect();
        write(&regions.each_ref(), commands, sequences);
        feeds.iter_mut().for_each(|feed| feed.flow(1_900));
        replicas.iter().for_each(|replica| forget_early(replica, 20_000));
        for store in &regions {
            let later = sequences.iter().filter(|_| has_later_floor);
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
        let wrong: Vec<_> = sequences.iter().filter_map(difference).collect();
        assert!(wrong.is_empty(), "{way:?}:\n{}", wrong.join("\n"));
    }
}

const SET: Commands<'_> = Commands {
    creation: "SADD a b",
    deeds: &["DEL", "SREM a", "SREM b", "SREM a b", "SADD a", "SADD a c"],
    reading: "SMEMBERS",
};

#[test]
fn set_ends_as_on_one_server_after_any_two_writes() {
    check(&SET, &sequences(&SET, 2), 1);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn set_ends_as_on_one_server_after_three_writes() {
    check(&SET, &sequences(&SET, 3), 5);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn deleted_hash_ends_as_on_one_server_after_three_writes() {
    let deeds = &["DEL", "HDEL a", "HSET a 3", "HSET c 4"];
    let hash = Commands { creation: "HSET a 1 b 2", deeds, reading: "HGETALL" };
    check(&hash, &sequences(&hash, 3), 5);
}

#[test]
fn deleted_counter_ends_as_on_one_server_after_three_writes() {
    let counter = Commands { creation: "INCR", deeds: &["DEL", "INCRBY 10"], reading: "GET" };
    check(&counter, &sequences(&counter, 3), 5);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn deleted_hash_of_counters_ends_as_on_one_server_after_three_writes() {
    let hash = Commands { creation: "HINCRBY a 1", deeds: &["DEL", "HINCRBY a 10", "HSET b 2"], reading: "HGETALL" };
    check(&hash, &sequences(&hash, 3), 5);
}

#[test]
fn hash_of_several_pieces_ends_as_on_one_server() {
    // The two fields lie in different pieces.
    let creation = (0..PIECE_MEMBERS + 44).fold("HSET".to_owned(), |line, number| format!("{line} m{number} 0"));
    let hash = Commands { creation: &creation, deeds: &["HDEL m0", "HDEL m1"], reading: "HKEYS" };
    check(&hash, &sequences(&hash, 2), 1);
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
    DRAINS.iter().for_each(|commands| check_readers(commands, &sequences(commands, 2), 5));
}

#[test]
fn emptied_set_with_an_expiry_ends_no_other_member() {
    CARTS.iter().for_each(|commands| check_readers(commands, &sequences(commands, 2), 5));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn drains_and_emptied_sets_end_nothing_else_after_three_writes() {
    DRAINS.iter().chain(&CARTS).for_each(|commands| check_readers(commands, &sequences(commands, 3), 5));
}

#[test]
fn later_expiry_of_a_string_outlasts_one_that_has_passed() {
    let deeds = &["EXPIRE 5", "EXPIRE 100", "PERSIST", "SET 7"];
    let session = Commands { creation: "SET 5 EX 10", deeds, reading: "GET" };
    check_readers(&session, &sequences(&session, 2), 1);
}

#[test]
fn set_that_has_expired_during_the_cut_returns_if_its_expiry_was_taken_away() {
    let set = Commands { creation: "SADD a b; EXPIRE 5", deeds: &["PERSIST"], reading: "SMEMBERS" };
    check(&set, &sequences(&set, 1), 1);
}
