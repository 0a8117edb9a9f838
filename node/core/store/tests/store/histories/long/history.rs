//! A history, and its form as a line of text.

use std::fmt;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

const STEPS: usize = 30;

#[derive(Clone, Debug)]
pub(super) struct History {
    pub(super) regions: u8,
    /// Whether one more region is never heard again, so that the frontier stands still.
    pub(super) has_dead_region: bool,
    /// Whether all regions hold the keys at the start.
    pub(super) has_keys: bool,
    /// Each step with the indices of two regions, of which it may use only the first, or none.
    pub(super) steps: Vec<(Step, [usize; 2])>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A client runs the command with this index on each key.
    Write(usize),
    /// A region sends everything to the first region, and evicts all keys.
    Evict,
    /// It sends nothing, and evicts the keys that no write replaces.
    EvictUnsent,
    /// It sends everything to the first region, and starts again empty.
    Restart,
    /// It starts again from a snapshot.
    Reload,
    Send,
    /// The receiver has no room, and may evict nothing.
    SendToFull,
    /// The link breaks before a watermark has arrived.
    SendSome,
    /// One region asks the other for what it lacks.
    Ask,
    /// A primary does its periodic work.
    Tend,
    /// A replica catches up.
    Copy,
    /// A replica catches up and takes over.
    HandOver,
    /// Some seconds pass, and all regions exchange everything.
    Settle,
    /// The same, but the frontier of one region stands still.
    Stall,
    /// All regions settle, and then one has no room for its tombstones. Only a dead one has missed them.
    Overflow,
}

/// Each step with its name, the number of its regions, and its weight in a draw.
const KINDS: [(Step, &str, usize, usize); 18] = [
    (Step::Write(0), "add", 1, 18),
    (Step::Write(1), "set", 1, 6),
    (Step::Write(2), "remove", 1, 6),
    (Step::Write(3), "delete", 1, 3),
    (Step::Evict, "evict", 1, 9),
    (Step::EvictUnsent, "evict-unsent", 1, 3),
    (Step::Restart, "restart", 1, 1),
    (Step::Reload, "reload", 1, 1),
    (Step::Send, "send", 2, 20),
    (Step::SendToFull, "send-to-full", 2, 2),
    (Step::SendSome, "send-some", 2, 3),
    (Step::Ask, "ask", 2, 3),
    (Step::Tend, "tend", 1, 6),
    (Step::Copy, "copy", 1, 6),
    (Step::HandOver, "hand-over", 1, 3),
    (Step::Settle, "settle", 0, 5),
    (Step::Stall, "stall", 1, 4),
    (Step::Overflow, "overflow", 1, 3),
];

impl History {
    pub(super) fn draw(seed: u64) -> Self {
        let (mut random, regions) = (Pcg64Mcg::seed_from_u64(seed), 2 + u8::from(!seed.is_multiple_of(3)));
        let (has_dead_region, has_keys, count) = (random.random_ratio(1, 4), random.random(), usize::from(regions));
        let lots: Vec<_> = KINDS.iter().flat_map(|&(step, .., weight)| vec![step; weight]).collect();
        let draw = |_| {
            let step = lots[random.random_range(0..lots.len())];
            let drops = matches!(step, Step::Evict | Step::EvictUnsent | Step::Restart);
            let one = random.random_range(usize::from(drops)..count);
            (step, [one, (one + random.random_range(1..count)) % count])
        };
        Self { regions, has_dead_region, has_keys, steps: (0..STEPS).map(draw).collect() }
    }

    pub(super) fn parse(line: &str) -> Self {
        let (start, steps) = line.split_once(": ").unwrap();
        let step = |text: &str| {
            let words: Vec<_> = text.split(' ').collect();
            let (step, ..) = KINDS.iter().find(|(_, name, ..)| *name == words[0]).unwrap();
            (*step, [1, 2].map(|at| words.get(at).map_or(0, |word| word.parse().unwrap())))
        };
        let (regions, steps) = (start[..1].parse().unwrap(), steps.split(", ").map(step).collect());
        Self { regions, has_dead_region: start.contains("dead"), has_keys: start.contains("keys"), steps }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (dead, keys) = (" dead".repeat(self.has_dead_region.into()), " keys".repeat(self.has_keys.into()));
        write!(f, "{}{dead}{keys}", self.regions)?;
        for (index, (step, regions)) in self.steps.iter().enumerate() {
            let (_, name, count, _) = KINDS.iter().find(|(kind, ..)| kind == step).unwrap();
            write!(f, "{} {name}", if index == 0 { ':' } else { ',' })?;
            regions[..*count].iter().try_for_each(|region| write!(f, " {region}"))?;
        }
        Ok(())
    }
}
