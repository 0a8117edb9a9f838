//! Drives real stores through all short histories, and checks the invariants of `docs/merge.md` at their ends.
//!
//! A history has three turns. In each, one of two regions does one [deed](Deed) to a key, and then one [event](Event)
//! happens to the regions. Slots do not affect each other, so one run of a sequence of events has all sequences of deeds
//! side by side, each in a slot of its own. Regions only hear each other when an event says so.
//!
//! To follow one history, set `MERIDIAN_TEST_EVENTS` and `MERIDIAN_TEST_KEY` to the events and the key of a violation.
//! `MERIDIAN_TEST_TYPE` selects the keys of one [`Type`].

mod events;
mod long;
mod oracle;

use std::{
    collections::BTreeMap,
    io::{self, Write},
    sync::LazyLock,
};

use node_protocol::slot::{Slot, SlotSet};
use node_store::{Sabotage, Store};

use self::{
    events::{Event, Regions},
    oracle::Turn,
};
use crate::support::{
    nodes::{run, transact, try_to_evict},
    seeds::{sample, variable},
};

const TURNS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Type {
    String,
    Counter,
    Hash,
    /// Each write sets the bit of its number.
    Bitmap,
}

/// What a region does to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deed {
    /// Sets the string or the counter, or the field `a`.
    Set,
    /// Sets the string with an expiry that passes soon.
    SetBriefly,
    /// Increments the counter, or sets a new field or bit.
    Add,
    /// Removes the field `a`.
    Remove,
    Delete,
    /// Reads the key and deletes it, in one transaction.
    Drain,
    /// Gives the key an expiry that lies beyond the end of the history.
    Expire,
    Evict,
}

/// The deeds of a history, with the region that does each.
#[derive(Clone, Debug)]
struct Plot {
    key: String,
    of: Type,
    /// Whether all regions hold the key at the start.
    exists: bool,
    deeds: [(usize, Deed); TURNS],
}

static PLOTS: LazyLock<Vec<Plot>> = LazyLock::new(|| {
    let mut slots = SlotSet::new();
    let mut keys = (0..).map(|number| format!("k{number}")).filter(|key| slots.insert(Slot::of(key.as_bytes())));
    let mut plots = Vec::new();
    for (of, deeds) in [
        (Type::String, &[Deed::Set, Deed::SetBriefly, Deed::Delete, Deed::Expire, Deed::Evict][..]),
        (Type::Counter, &[Deed::Set, Deed::Add, Deed::Delete, Deed::Drain, Deed::Evict]),
        (Type::Bitmap, &[Deed::Set, Deed::Add, Deed::Delete, Deed::Drain, Deed::Evict]),
        (Type::Hash, &[Deed::Set, Deed::Add, Deed::Remove, Deed::Delete, Deed::Drain, Deed::Expire, Deed::Evict]),
    ] {
        let choices: Vec<_> = deeds.iter().flat_map(|deed| [(0, *deed), (1, *deed)]).collect();
        for (deeds, exists) in sequences(&choices).flat_map(|deeds| [(deeds, true), (deeds, false)]) {
            plots.push(Plot { key: keys.next().expect("there are enough slots"), of, exists, deeds });
        }
    }
    let only: Option<String> = variable("MERIDIAN_TEST_TYPE");
    plots.retain(|plot| only.as_ref().is_none_or(|only| *only == format!("{:?}", plot.of)));
    plots
});

fn sequences<T: Copy>(choices: &[T]) -> impl Iterator<Item = [T; TURNS]> {
    let count = choices.len();
    (0..count.pow(TURNS as u32))
        .map(move |number| std::array::from_fn(|turn| choices[number / count.pow(turn as u32) % count]))
}

impl Plot {
    /// Does the deed of a turn, and returns what it has found.
    fn act(&self, store: &Store, turn: usize, ms: u64) -> Turn {
        let (Self { key, of, .. }, number) = (self, oracle::number_of(turn));
        let before = oracle::served(store, self, ms).unwrap_or_default();
        let line = match (self.deeds[turn].1, of) {
            (Deed::Drain, _) => {
                let read = format!("{} {key}", if *of == Type::Hash { "HLEN" } else { "STRLEN" });
                transact(store, &[&read, &format!("DEL {key}")], ms);
                return Turn { has_worked: true, before };
            }
            (Deed::Set, Type::Bitmap) => format!("SET {key} {}", char::from(number as u8)),
            (Deed::Add, Type::Bitmap) => format!("SETBIT {key} {} 1", 7 - number.ilog2()),
            (Deed::Evict, _) => return Turn { has_worked: try_to_evict(store, key, ms), before },
            (Deed::Set, Type::Hash) => format!("HSET {key} a {number}"),
            (Deed::Set, _) => format!("SET {key} {number}"),
            (Deed::SetBriefly, _) => format!("SET {key} {number} PX 5000"),
            (Deed::Add, Type::Hash) => format!("HSET {key} {turn} {number}"),
            (Deed::Add, _) => format!("INCRBY {key} {number}"),
            (Deed::Remove, _) => format!("HDEL {key} a"),
            (Deed::Delete, _) => format!("DEL {key}"),
            (Deed::Expire, _) => format!("PEXPIRE {key} 10000000"),
        };
        Turn { has_worked: run(store, &line, ms) != [":0"] || self.deeds[turn].1 != Deed::Expire, before }
    }
}

/// Runs all histories with these events. Returns the violations, by the invariant and the type of key.
fn check(events: [Event; TURNS], broken: Option<Sabotage>) -> BTreeMap<(&'static str, Type), Vec<String>> {
    let mut regions = Regions::new(broken, |store, ms| {
        for Plot { key, of, .. } in PLOTS.iter().filter(|plot| plot.exists) {
            let start = match of {
                Type::String => format!("SET {key} 1"),
                Type::Counter => format!("INCR {key}"),
                Type::Hash => format!("HSET {key} a 1 z 1"),
                Type::Bitmap => format!("SETBIT {key} 7 1"),
            };
            run(store, &start, ms);
        }
    });
    let mut turns = vec![Vec::new(); PLOTS.len()];
    for (turn, event) in events.into_iter().enumerate() {
        for (plot, turns) in PLOTS.iter().zip(&mut turns) {
            turns.push(plot.act(&regions.stores[plot.deeds[turn].0], turn, regions.ms));
        }
        regions.undergo(event);
    }
    regions.come_to_rest();
    let mut violations = BTreeMap::<_, Vec<_>>::new();
    for (plot, turns) in PLOTS.iter().zip(turns) {
        let served = regions.stores.each_ref().map(|store| oracle::served(store, plot, regions.ms));
        if let Err(invariant) = oracle::judge(plot, events, &turns, &served) {
            let history = format!("{plot:?} with {events:?} ends in {served:?}");
            violations.entry((invariant, plot.of)).or_default().push(history);
        }
    }
    violations
}

/// Sequences of events that have revealed a bug.
const ONCE_FAILED: [[Event; TURNS]; 17] = {
    use Event::{Failover, ForgetEarly, Full, Join, Nothing, Restart, Send, Settle, Wait};
    [
        [Send(0, 1), Send(1, 0), Wait],
        [Nothing, Join, Nothing],
        [ForgetEarly(1), Failover, Send(1, 0)],
        [ForgetEarly(1), Failover, Wait],
        [Settle, ForgetEarly(1), Failover],
        [Restart, Join, Nothing],
        [Failover, Restart, Join],
        [Send(1, 0), ForgetEarly(1), Wait],
        [Send(1, 2), ForgetEarly(1), Send(1, 2)],
        [Wait, Settle, Full],
        [ForgetEarly(1), Join, Full],
        [Restart, Send(1, 0), Send(1, 2)],
        [Settle, Restart, ForgetEarly(1)],
        [Join, Send(1, 0), Failover],
        [Send(1, 2), ForgetEarly(1), Send(1, 0)],
        [Nothing, Join, ForgetEarly(1)],
        [Full, Send(1, 2), Nothing],
    ]
};

/// A run has one of this many sequences of events for each step of its sample, unless it has all.
const SEQUENCES_PER_SAMPLE: usize = 22;

#[test]
fn invariants_hold_in_all_short_histories() {
    let every = if sample() == 1 { 1 } else { sample() as usize * SEQUENCES_PER_SAMPLE + 1 };
    let every = variable("MERIDIAN_TEST_EVERY").unwrap_or(every);
    let (mut runs, mut violations) = (0, BTreeMap::<_, Vec<_>>::new());
    let named: Option<String> = variable("MERIDIAN_TEST_EVENTS");
    let is_chosen = |(number, events): &(usize, [Event; TURNS])| {
        named.as_ref().map_or(number % every == every / 2 || ONCE_FAILED.contains(events), |named| {
            *named == format!("{events:?}")
        })
    };
    for (_, events) in sequences(&Event::ALL).enumerate().filter(is_chosen) {
        check(events, None).into_iter().for_each(|(kind, found)| violations.entry(kind).or_default().push(found));
        runs += 1;
    }
    let _ = writeln!(io::stderr(), "{} histories", runs * PLOTS.len());
    let shown = violations.iter().map(|(kind, runs)| {
        let firsts: Vec<_> = runs.iter().take(6).map(|found| format!("{} of {}", found[0], found.len())).collect();
        format!("{kind:?} in {} runs:\n  {}\n", runs.len(), firsts.join("\n  "))
    });
    assert!(violations.is_empty(), "\n{}", shown.collect::<String>());
}

#[test]
fn each_broken_rule_violates_an_invariant() {
    for (rule, events, invariant) in [
        (Sabotage::EndsDropped, [Event::Nothing; TURNS], oracle::STAYS),
        (Sabotage::IgnoresDrop, [Event::Nothing; TURNS], oracle::STAYS),
        (Sabotage::SkipsAdditions, [Event::Full, Event::Nothing, Event::Nothing], oracle::AGREE),
        (Sabotage::WrongTraces, [Event::Nothing, Event::Nothing, Event::ForgetEarly(0)], oracle::FINAL),
    ] {
        let violated: Vec<_> = check(events, Some(rule)).into_keys().collect();
        assert!(violated.iter().any(|(found, _)| *found == invariant), "{rule:?} violates only {violated:?}");
    }
}
