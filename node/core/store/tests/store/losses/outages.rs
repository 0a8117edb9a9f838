//! A region that is away costs the regions that hear each other nothing, although their budgets are full.

use std::collections::{BTreeSet, VecDeque};

use node_store::{Asker, Seen, Store, StoreOptions};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::{Link, forget_early, node, run, settle, tend};
use crate::support::{at_ms, options, origin, parcel::Parcel, region};

const STEP_MS: u64 = 20;
const DELAY_MS: u64 = 60;
const LOAD_MS: u64 = 6_000;

/// What travels to the other region in one step.
struct Transit {
    arrives_ms: u64,
    batch: Vec<Parcel>,
    report: Seen,
    lacking: Vec<Box<[u8]>>,
}

/// Two regions whose links stay up, and have a delay. A third region is not heard any more.
struct Pair<'s> {
    links: [Link<'s>; 2],
    wires: [VecDeque<Transit>; 2],
    askers: [Asker; 2],
}

impl<'s> Pair<'s> {
    fn new([us, eu, away]: &'s [Store; 3], budget: usize) -> Self {
        settle(&[us, eu, away], 2);
        [us, eu].iter().for_each(|store| store.settings().set_tombstone_budget(budget));
        let (links, askers) = ([Link::new(us, eu, 5), Link::new(eu, us, 5)], [0; 2].map(|_| Asker::new(at_ms(0).wall)));
        Self { links, wires: Default::default(), askers }
    }

    fn step(&mut self, ms: u64) {
        let now = at_ms(ms);
        for way in 0..2 {
            let (from, to) = (self.links[way].from, self.links[way].to);
            tend(from, ms);
            let (batch, report) = (self.links[way].send(now, usize::MAX).0, from.seen_minima(now));
            let lacking = self.askers[way].poll(from, to.origin().region(), |_| true, now.wall);
            self.wires[way].push_back(Transit { arrives_ms: ms + DELAY_MS, batch, report, lacking });
            if let Some(transit) = self.wires[way].pop_front_if(|transit| transit.arrives_ms <= ms) {
                self.links[way].deliver(&transit.batch, now, || {});
                to.update_matrix(|matrix| matrix.report(from.origin(), &transit.report));
                self.links[1 - way].feed.send_again(transit.lacking);
            }
        }
    }
}

fn regions(stripes: usize) -> [Store; 3] {
    [1, 2, 3].map(|id| {
        let peers = (1..=3).filter(|peer| *peer != id).map(region).collect();
        Store::new(&StoreOptions { origin: origin(id, 0), peers, ..options(stripes, 100_000) })
    })
}

/// Returns the jobs that were never taken. The first region adds `jobs` to each of some queues again and again, and
/// deletes other keys. The `consumer` empties the queues each time.
fn lost_jobs(queues: usize, jobs: usize, [add, take]: [&str; 2], consumer: usize) -> BTreeSet<String> {
    let regions = regions(16);
    let (mut pair, mut waiting) = (Pair::new(&regions, 512 * 1024), BTreeSet::new());
    for ms in (1..LOAD_MS / STEP_MS + 20).map(|step| step * STEP_MS) {
        for queue in (0..queues).filter(|_| ms % 100 == 0) {
            if ms < LOAD_MS {
                let names: Vec<_> = (0..jobs).map(|job| format!("job:{queue}:{ms}:{job}")).collect();
                run(&regions[0], &format!("{add} queue:{queue} {}", names.join(" ")), ms);
                waiting.extend(names);
            }
            for job in run(&regions[consumer], &format!("{take} queue:{queue} 1000"), ms) {
                assert!(waiting.remove(&job), "{job} is taken twice");
            }
        }
        (0..60).for_each(|key| _ = run(&regions[0], &format!("DEL other:{ms}:{key}"), ms));
        pair.step(ms + 1);
    }
    assert!(regions[..2].iter().all(|store| store.counters().forgotten_early > 5_000));
    waiting
}

#[test]
fn queues_that_keep_running_empty_lose_no_job() {
    for (queues, jobs, commands, consumer) in
        [(20, 1, ["RPUSH", "LPOP"], 1), (4, 20, ["SADD", "SPOP"], 1), (4, 20, ["RPUSH", "LPOP"], 0)]
    {
        assert_eq!(lost_jobs(queues, jobs, commands, consumer), BTreeSet::new(), "{commands:?} in region {consumer}");
    }
}

#[test]
fn members_that_are_removed_and_added_again_stay() {
    let (regions, mut random) = (regions(16), Pcg64::seed_from_u64(0));
    let (mut pair, mut live) = (Pair::new(&regions, 512 * 1024), BTreeSet::new());
    for ms in (1_500 / STEP_MS..LOAD_MS / STEP_MS + 20).map(|step| step * STEP_MS) {
        for _ in (0..60).filter(|_| ms < LOAD_MS) {
            let member = (random.random_range(0..100), format!("{:0200}", random.random_range(0..100)));
            let command = if live.remove(&member) { "SREM" } else { "SADD" };
            run(&regions[random.random_range(0..2)], &format!("SREM set:{} {ms:0200}", member.0), ms);
            // Each member belongs to one region.
            let owner = usize::from(member.1.as_bytes()[199] % 2);
            run(&regions[owner], &format!("{command} set:{} {}", member.0, member.1), ms);
            live.extend((command == "SADD").then_some(member));
        }
        pair.step(ms + 1);
    }
    for store in &regions[..2] {
        let members = |set| run(store, &format!("SMEMBERS set:{set}"), LOAD_MS).into_iter().map(move |it| (set, it));
        let served: BTreeSet<_> = (0..100).flat_map(members).collect();
        assert_eq!((served.symmetric_difference(&live).count(), store.counters().refused_news), (0, 0));
        assert!(store.counters().forgotten_early > 1_000);
    }
}

/// For each type, what clients do to a key `$` at the time `#`. They also delete it, and set expiries.
const COMMANDS: [[&str; 3]; 5] = [
    ["RPUSH $ #", "LPOP $ 9", "LRANGE $ 0 -1"],
    ["ZADD $ # #", "ZPOPMIN $ 9", "ZRANGE $ 0 -1"],
    ["HINCRBY $ field 1", "HDEL $ field", "HGET $ field"],
    ["INCR $", "GETDEL $", "GET $"],
    ["SET $ #", "GETDEL $", "GET $"],
];

/// Returns random commands of both regions with their replies, and how many entries the first has forgotten early.
/// Clients delete so many other keys that a small `budget` holds little more than the tombstones of one round trip.
fn replies(seed: u64, budget: usize) -> (Vec<(String, Vec<String>)>, u64) {
    let (regions, mut random) = (regions(2), Pcg64::seed_from_u64(seed));
    let (mut pair, mut replies) = (Pair::new(&regions, budget), Vec::new());
    let mut below = |end: usize| random.random_range(0..end);
    // The third region counts as away after a second.
    for ms in (1_500 / STEP_MS..LOAD_MS / STEP_MS).map(|step| step * STEP_MS) {
        for _ in 0..10 {
            let (kind, number) = (below(COMMANDS.len()), below(5));
            let [add, take, read] = COMMANDS[kind];
            let command = [add, add, add, add, take, take, read, read, "DEL $", "PEXPIRE $ 900"][below(10)];
            let line = command.replace('$', &format!("{{{number}}}{kind}")).replace('#', &ms.to_string());
            let reply = run(&regions[below(2)], &line, ms);
            replies.push((line, reply));
        }
        (0..60).for_each(|key| _ = run(&regions[below(2)], &format!("DEL {{{}}}other:{ms}:{key}", below(5)), ms));
        pair.step(ms + 1);
    }
    (replies, regions[0].counters().forgotten_early)
}

#[test]
fn clients_get_the_same_replies_with_a_full_budget_as_without_a_limit() {
    for seed in 0..2 {
        let [(expected, _), (replies, forgotten)] = [usize::MAX, 96 * 1024].map(|budget| replies(seed, budget));
        assert!(forgotten > 5_000, "{forgotten}");
        assert_eq!(replies.iter().zip(&expected).find(|(reply, expected)| reply != expected), None, "seed {seed}");
    }
}

#[test]
fn slow_link_ends_the_scan_of_a_large_set_while_other_keys_of_its_slot_are_forgotten_early() {
    let [us, eu] = &[1, 2].map(|id| node(id, 2, 1_000));
    (0..100).for_each(|number| _ = run(us, &format!("SET {{t}}{number} v"), 1));
    settle(&[us, eu], 2);
    let names: Vec<_> = (0..3_000).map(|number| number.to_string()).collect();
    run(us, &format!("SADD {{t}}set {}", names.join(" ")), 10);
    let mut link = Link::new(us, eu, 11);
    for (number, ms) in (0..100).zip(11..) {
        run(us, &format!("DEL {{t}}{number}"), ms);
        forget_early(us, ms);
        link.step(at_ms(ms), 1, || {});
    }
    assert!(link.feed.slots_scanned() > 1, "{} scans have ended", link.feed.slots_scanned());
    link.flow(200);
    assert_eq!(["SCARD {t}set", "DBSIZE"].map(|line| run(eu, line, 200).concat()), [":3000", ":1"]);
}
