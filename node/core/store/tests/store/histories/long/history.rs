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
    /// A region that the others do not know until it [joins](Step::Join).
    pub(super) late: Option<usize>,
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
    /// It sends everything to the first region, and fails. Its replica takes over with what it has.
    FailOver,
    Send,
    /// A region also sends what it has of the others, as a scan does after a long cut.
    Scan,
    /// What is sent arrives only when the link is used next.
    Post,
    /// All that was sent or posted on a link arrives once more.
    Repeat,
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
    /// A region has no room for its tombstones, even if others have missed them. Doubt may then cost any region members.
    Forget,
    /// Another key of each slot is written and deleted.
    DeleteNeighbors,
    /// Such a key is written and evicted.
    EvictNeighbors,
    /// The other regions remove one. It is late until it joins again.
    Leave,
    /// The late region is linked. Until then clients only add, since a delete ends only what has arrived.
    Join,
    /// The same, and it first copies a region, as one does that has never had a link.
    JoinAndCopy,
}

impl Step {
    /// Returns whether a region loses data in this step.
    pub(super) const fn drops(self) -> bool {
        matches!(self, Self::Evict | Self::EvictUnsent | Self::Restart | Self::FailOver)
    }

    /// Returns the number of regions that the step names.
    pub(super) fn regions(self) -> usize {
        KINDS.iter().find(|(kind, ..)| *kind == self).unwrap().2
    }
}

/// Each step with its name, the number of its regions, and its weight in a draw.
const KINDS: [(Step, &str, usize, usize); 28] = [
    (Step::Write(0), "add", 1, 18),
    (Step::Write(1), "set", 1, 6),
    (Step::Write(2), "remove", 1, 6),
    (Step::Write(3), "delete", 1, 3),
    (Step::Evict, "evict", 1, 9),
    (Step::EvictUnsent, "evict-unsent", 1, 3),
    (Step::Restart, "restart", 1, 1),
    (Step::Reload, "reload", 1, 1),
    (Step::FailOver, "fail-over", 1, 2),
    (Step::Send, "send", 2, 14),
    (Step::Scan, "scan", 2, 7),
    (Step::Post, "post", 2, 12),
    (Step::Repeat, "repeat", 2, 5),
    (Step::SendToFull, "send-to-full", 2, 2),
    (Step::SendSome, "send-some", 2, 3),
    (Step::Ask, "ask", 2, 3),
    (Step::Tend, "tend", 1, 6),
    (Step::Copy, "copy", 1, 6),
    (Step::HandOver, "hand-over", 1, 3),
    (Step::Settle, "settle", 0, 5),
    (Step::Stall, "stall", 1, 4),
    (Step::Overflow, "overflow", 1, 3),
    (Step::Forget, "forget", 1, 12),
    (Step::DeleteNeighbors, "delete-neighbors", 1, 4),
    (Step::EvictNeighbors, "evict-neighbors", 1, 4),
    (Step::Leave, "leave", 1, 6),
    (Step::Join, "join", 0, 0),
    (Step::JoinAndCopy, "join-and-copy", 1, 6),
];

impl History {
    pub(super) fn draw(seed: u64) -> Self {
        let (mut random, regions) = (Pcg64Mcg::seed_from_u64(seed), 2 + u8::from(!seed.is_multiple_of(3)));
        let (has_dead_region, has_keys, count) = (random.random_ratio(1, 4), random.random(), usize::from(regions));
        let late = (regions == 3 && !has_dead_region && random.random()).then(|| 2 * random.random_range(0..2));
        let left_out = [Step::Forget, Step::Leave].map(|step| random.random_ratio(2, 3).then_some(step));
        let kinds = KINDS.iter().filter(|(step, ..)| !left_out.contains(&Some(*step)));
        let lots: Vec<_> = kinds.flat_map(|&(step, .., weight)| vec![step; weight]).collect();
        let draw = |_| {
            let step = lots[random.random_range(0..lots.len())];
            let drops = step.drops() || step == Step::EvictNeighbors;
            let one = random.random_range(usize::from(drops)..count);
            (step, [one, (one + random.random_range(1..count)) % count])
        };
        let steps = (0..STEPS).map(draw).chain([(Step::JoinAndCopy, [1; 2])]).collect();
        Self { regions, has_dead_region, has_keys, late, steps }
    }

    pub(super) fn parse(line: &str) -> Self {
        let (start, steps) = line.split_once(": ").unwrap();
        let step = |text: &str| {
            let words: Vec<_> = text.split(' ').collect();
            let (step, ..) = KINDS.iter().find(|(_, name, ..)| *name == words[0]).unwrap();
            (*step, [1, 2].map(|at| words.get(at).map_or(0, |word| word.parse().unwrap())))
        };
        let (regions, steps) = (start[..1].parse().unwrap(), steps.split(", ").map(step).collect());
        let late = start.split_once("late ").map(|(_, late)| late.parse().unwrap());
        Self { regions, late, has_dead_region: start.contains("dead"), has_keys: start.contains("keys"), steps }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (dead, keys) = (" dead".repeat(self.has_dead_region.into()), " keys".repeat(self.has_keys.into()));
        write!(f, "{}{dead}{keys}", self.regions)?;
        self.late.iter().try_for_each(|late| write!(f, " late {late}"))?;
        for (index, (step, regions)) in self.steps.iter().enumerate() {
            let (_, name, count, _) = KINDS.iter().find(|(kind, ..)| kind == step).unwrap();
            write!(f, "{} {name}", if index == 0 { ':' } else { ',' })?;
            regions[..*count].iter().try_for_each(|region| write!(f, " {region}"))?;
        }
        Ok(())
    }
}
