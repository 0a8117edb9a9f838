//! The decisions about homes, and regions that take them on stale knowledge, in any order.

use std::{collections::BTreeSet, sync::Arc};

use clock::Time;
use node_protocol::database::Database;
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{Charter, Facts, Home, HomeChange, HomeRule, Keys, Standing, Table, Title, Titles};

const REGIONS: [&str; 3] = ["a", "b", "c"];

#[test]
fn longest_prefix_decides_and_one_for_the_database_comes_first() {
    let rules = [(None, "lock:", "a"), (None, "lock:local:", ""), (Some(3), "", "b"), (Some(15), "x", "c")];
    let table = facts("a", &rules, &[]).table();
    let home = |database, key: &str| {
        let key = Database::new(database).unwrap().stored(key.as_bytes());
        let found = table.of_key(&key).map(|home| home.region.as_str());
        assert!(found.is_none() || table.may_have(&key));
        found
    };
    assert_eq!([home(0, "lock:1"), home(7, "lock:1"), home(3, "lock:1"), home(3, "")], ["a", "a", "b", "b"].map(Some));
    assert_eq!([home(0, "lock:local:1"), home(0, "x"), home(15, "x")], [None, None, Some("c")]);
    assert!(!table.may_have(b"user:1"));
}

#[test]
fn rule_is_disputed_if_a_peer_gives_any_of_its_keys_another_home() {
    let own = [(None, "lock:", "a"), (None, "id:", "a")];
    let disputed = |theirs: &[Rule<'_>]| {
        let table = facts("a", &own, &[("b", theirs)]).table();
        let homes = table.all().iter().filter(|home| home.standing == Standing::Disputed("b".to_owned()));
        homes.map(|home| home.keys.starts_with.clone()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(disputed(&own), "");
    assert_eq!(disputed(&[]), "id: lock:");
    assert_eq!(disputed(&[own[1], (None, "lock:", "b")]), "lock:");
    assert_eq!(disputed(&[own[0], own[1], (None, "lock:x", "")]), "lock:");
    assert_eq!(disputed(&[own[0], own[1], (None, "lock:x", "a"), (None, "other", "b")]), "");
    assert_eq!(disputed(&[own[0], own[1], (Some(2), "l", "c")]), "lock:");
    assert_eq!(disputed(&[own[1], (Some(0), "lock:", "a")]), "lock:");
    assert_eq!(disputed(&[(None, "", "a")]), "");
}

#[test]
fn node_is_filling_only_in_a_region_that_is_or_leaves_a_home() {
    let filled = Facts { is_filled: true, ..started(0, "a") };
    let mut leaving = started(0, "a");
    let title = Title::handed(None, "a", "b", Time::ZERO.next());
    Arc::make_mut(&mut leaving.own).titles.adopt(&home(&filled.table()).keys, &title);
    let nodes = [started(0, "a"), leaving, started(0, "b"), filled];
    assert_eq!(nodes.map(|facts| facts.table().is_filling), [true, true, false, false]);
}

#[test]
fn new_rules_take_no_key_from_one_working_home_to_another() {
    let own = [(None, "t:", "a"), (None, "t:x", "b")];
    let moved = |theirs: &[Rule<'_>], next: &[Rule<'_>]| {
        facts("a", &own, &[("b", theirs)]).moved_by(&charter(next).rules).map(|home| home.keys.starts_with)
    };
    let [short, long] = own;
    assert_eq!(moved(&own, &[(None, "t:", "b"), long]).as_deref(), Some("t:"));
    assert_eq!(moved(&own, &[short, long, (None, "t:y", "b")]).as_deref(), Some("t:"));
    assert_eq!(moved(&own, &[short, long, (Some(2), "", "a")]).as_deref(), Some("t:x"));
    assert_eq!(moved(&own, &[short]).as_deref(), Some("t:x"));
    assert_eq!(moved(&own, &[short, long, (None, "t:y", "a"), (None, "t:z", ""), (None, "u", "b")]), None);
    assert_eq!(moved(&own, &[]), None);
    assert_eq!(moved(&[short], &[short]), None, "that ends a dispute");
}

#[test]
fn forced_move_deposes_a_region_until_it_is_the_home_again() {
    let rules = [(None, "", "a")];
    let mut b = facts("b", &rules, &[("a", &rules), ("c", &rules)]);
    let force = b.force(&b.table().all()[0], Time::from_unix_ms(5));
    Arc::make_mut(&mut b.own).titles.apply(&force).unwrap();
    let HomeChange::Leave { next, .. } = b.leave(&b.table().all()[0], "c", Time::from_unix_ms(4)) else { panic!() };
    assert_eq!(next.deposed, [("a".to_owned(), Time::from_unix_ms(5))].into());
    assert!(next.term > Time::from_unix_ms(5));
}

#[test]
fn there_is_one_home_at_most_and_one_in_the_end() {
    let moves: usize =
        (0..400).map(|seed| World::run(seed, false, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"))).sum();
    assert!(moves > 400, "only {moves} moves have ended");
}

#[test]
fn forced_moves_end_with_one_home() {
    (0..200).for_each(|seed| _ = World::run(seed, true, None).unwrap_or_else(|why| panic!("seed {seed}: {why}")));
}

#[test]
fn each_broken_rule_gives_two_homes() {
    for broken in [Broken::BeginsEarly, Broken::ServesUnheard, Broken::LeavesTwice] {
        let seed = (0..4_000).find(|seed| World::run(*seed, false, Some(broken)).is_err());
        println!("{broken:?} shows with seed {}", seed.unwrap_or_else(|| panic!("{broken:?} goes unnoticed")));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Broken {
    /// A successor asks only one node of the former home.
    BeginsEarly,
    /// A node that has started does not wait for the other regions.
    ServesUnheard,
    /// A region agrees to give away a home that it no longer has.
    LeavesTwice,
}

/// Three regions of two nodes. Each node learns late of everything.
struct World {
    agreed: [Titles; 3],
    nodes: Vec<Facts>,
    /// The table of each node.
    tables: Vec<Table>,
    /// The changes that nodes have requested of their regions.
    wanted: Vec<(usize, HomeChange)>,
    now: Time,
    broken: Option<Broken>,
    moves: usize,
}

impl World {
    /// Returns how many moves have ended.
    fn run(seed: u64, forces: bool, broken: Option<Broken>) -> Result<usize, String> {
        let mut random = StdRng::seed_from_u64(seed);
        // In some worlds a region has another home in its file.
        let is_disputed = !forces && seed.is_multiple_of(4);
        let nodes: Vec<_> =
            (0..6).map(|node| started(node, if is_disputed && node >= 4 { "c" } else { "a" })).collect();
        let tables = nodes.iter().map(Facts::table).collect();
        let mut world =
            Self { agreed: Default::default(), nodes, tables, wanted: Vec::new(), now: Time::ZERO, broken, moves: 0 };
        for _ in 0..600 {
            world.now = world.now.next();
            let (node, other) = (random.random_range(0..6), random.random_range(0..6));
            match random.random_range(0..100) {
                0 => world.restart(node),
                1 if forces => world.order(node, None),
                2..10 => world.order(node, Some(other / 2)),
                10..25 if !world.wanted.is_empty() => world.agree(random.random_range(0..world.wanted.len())),
                25..45 => world.follow(node),
                45..65 => world.step(node),
                _ => world.hear(node, other),
            }
            if !forces && world.homes().len() > 1 {
                return Err(format!("the homes are {:?}", world.homes()));
            }
        }
        for (node, other) in (0..10).flat_map(|_| (0..36).map(|pair| (pair / 6, pair % 6))) {
            world.hear(node, other);
            world.step(node);
            (0..world.wanted.len()).for_each(|_| world.agree(0));
            world.follow(node);
        }
        let named: BTreeSet<_> = world.tables.iter().map(|table| &home(table).region).collect();
        let is_right =
            if is_disputed { world.homes().is_empty() } else { world.homes().len() == 1 && named.len() == 1 };
        if is_right {
            Ok(world.moves)
        } else {
            Err(format!("in the end the homes are {:?} of {named:?}", world.homes()))
        }
    }

    fn homes(&self) -> BTreeSet<&str> {
        self.tables.iter().map(home).filter(|home| home.standing == Standing::Here).map(|home| &*home.region).collect()
    }

    fn change(&mut self, node: usize, change: impl FnOnce(&mut Facts)) {
        let before = self.nodes[node].clone();
        change(&mut self.nodes[node]);
        if self.nodes[node] != before {
            self.tables[node] = self.nodes[node].table();
        }
    }

    /// Starts a process again. It has the titles of its region, and has heard nothing.
    fn restart(&mut self, node: usize) {
        let configured = self.nodes[node].own.rules[0].home.clone().unwrap();
        let fresh = Facts { started: self.now, ..started(node, &configured) };
        self.change(node, |facts| *facts = fresh);
        self.follow(node);
    }

    fn order(&mut self, node: usize, to: Option<usize>) {
        let (facts, table) = (&self.nodes[node], &self.tables[node]);
        let change = match to {
            None => facts.force(home(table), self.now),
            Some(to)
                if to != node / 2 && home(table).standing == Standing::Here
                    || home(table).may_return_to(REGIONS[to]) =>
            {
                facts.leave(home(table), REGIONS[to], self.now)
            }
            Some(_) => return,
        };
        self.wanted.push((node / 2, change));
    }

    fn agree(&mut self, index: usize) {
        let (region, change) = match self.wanted.remove(index) {
            (region, HomeChange::Leave { keys, next, .. }) if self.broken == Some(Broken::LeavesTwice) => {
                (region, HomeChange::Adopt(vec![(keys, next)].into()))
            }
            wanted => wanted,
        };
        let is_applied = self.agreed[region].apply(&change).is_ok();
        self.moves += usize::from(is_applied && matches!(change, HomeChange::Leave { .. }));
    }

    fn follow(&mut self, node: usize) {
        let titles = self.agreed[node / 2].clone();
        self.change(node, |facts| Arc::make_mut(&mut facts.own).titles = titles);
    }

    fn hear(&mut self, node: usize, other: usize) {
        let (region, charter) = (self.nodes[other].region.clone(), self.nodes[other].own.clone());
        self.change(node, |facts| _ = facts.peers.entry(region).and_modify(|heard| *heard = Some(charter)));
    }

    fn step(&mut self, node: usize) {
        let is_filled = self.nodes[node].unheard().next().is_none() || self.broken == Some(Broken::ServesUnheard);
        self.change(node, |facts| facts.is_filled |= is_filled);
        let table = &self.tables[node];
        let Home { keys, standing, title, .. } = home(table);
        let arrival = || {
            let title = title.as_ref().filter(|_| *standing == Standing::Arriving)?;
            let former = (0..6).filter(|node| Some(REGIONS[node / 2]) == title.from.as_deref());
            let mut asked = former.take(if self.broken == Some(Broken::BeginsEarly) { 0 } else { 2 });
            let is_released =
                asked.all(|node| self.tables[node].confirm_move((keys, title.term), true, self.now, |_| None).is_ok());
            is_released.then(|| HomeChange::Adopt(vec![(keys.clone(), title.settled(self.now))].into()))
        };
        let change = table.news().or_else(arrival);
        self.wanted.extend(change.map(|change| (node / 2, change)));
    }
}

/// A database, a prefix, and a home unless that is empty.
type Rule<'a> = (Option<u8>, &'a str, &'a str);

fn charter(rules: &[Rule<'_>]) -> Arc<Charter> {
    let rule = |(database, prefix, home): &Rule<'_>| HomeRule {
        keys: Keys { database: *database, starts_with: (*prefix).to_owned() },
        home: (!home.is_empty()).then(|| (*home).to_owned()),
        reads_at_home: false,
    };
    Arc::new(Charter { rules: rules.iter().map(rule).collect(), titles: Titles::default() })
}

fn facts(region: &str, rules: &[Rule<'_>], peers: &[(&str, &[Rule<'_>])]) -> Facts {
    let peers = peers.iter().map(|(name, rules)| ((*name).to_owned(), Some(charter(rules)))).collect();
    Facts { region: region.to_owned(), own: charter(rules), peers, started: Time::ZERO, is_filled: true }
}

fn started(node: usize, home: &str) -> Facts {
    let (region, others) = (REGIONS[node / 2], REGIONS.into_iter().filter(|name| *name != REGIONS[node / 2]));
    let peers = others.map(|name| (name.to_owned(), None)).collect();
    Facts { peers, is_filled: false, ..facts(region, &[(None, "", home)], &[]) }
}

fn home(table: &Table) -> &Home {
    &table.all()[0]
}
