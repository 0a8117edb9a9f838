//! Formats worlds and steps for readers: regions are a, b and c, keys are p and q, times are ranks.
//!
//! A time that nothing depends on any more is removed from the ranks, so the numbers of later times may be lower after
//! a step.

use std::fmt;

use crate::{
    Explored, Trace,
    configurations::Frontier,
    region::{KEYS, Key, Kind, Origin, REGIONS, Region, RegionId, Time},
    world::{Action, World},
};

const NAMES: [&str; REGIONS] = ["a", "b", "c"];
const KEY_NAMES: [&str; KEYS] = ["p", "q"];

impl fmt::Display for Explored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} worlds, {} steps, depth {}", self.worlds, self.steps, self.depth)
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: violated", self.property)?;
        for (number, (action, world)) in self.steps.iter().enumerate() {
            writeln!(f, "{:>3}. {action}", number + 1)?;
            for region in world.members() {
                writeln!(f, "       {}: {}", NAMES[region], Line { world, region, frontier: self.frontier })?;
            }
        }
        Ok(())
    }
}

/// A region, formatted as one line.
struct Line<'a> {
    world: &'a World,
    region: RegionId,
    frontier: Frontier,
}

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let region: &Region = &self.world.regions[self.region];
        for (key, held) in region.held.iter().enumerate() {
            match held.entry {
                Some(entry) => write!(f, "{} = {} {}, ", KEY_NAMES[key], kind(entry.kind), entry.time)?,
                None => write!(f, "{} absent, ", KEY_NAMES[key])?,
            }
        }
        write!(f, "floor {}, seen", region.floor)?;
        let seen = region.seen.iter().enumerate().filter(|(_, time)| **time > Time::ZERO);
        seen.into_iter().try_for_each(|(origin, time)| write!(f, " {} {time}", Named(origin)))?;
        if self.frontier != Frontier::Unknown {
            write!(f, ", frontier {}", region.frontier)?;
        }
        Ok(())
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "@{}", self.0)
    }
}

/// The name of an origin. Ended origins are numbered.
struct Named(Origin);

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match NAMES.get(self.0) {
            Some(name) => f.write_str(name),
            None => write!(f, "ended{}", self.0 - REGIONS + 1),
        }
    }
}

const fn kind(kind: Kind) -> &'static str {
    match kind {
        Kind::Evicted => "marker",
        Kind::Tombstone => "tombstone",
        Kind::Value => "value",
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let region = |region: RegionId| NAMES[region];
        let key = |key: Key| KEY_NAMES[key];
        let clock = |catches_up: bool| if catches_up { "now" } else { "its last stamp" };
        match *self {
            Self::Write { region: at, key: of, kind: Kind::Tombstone, above } => {
                write!(f, "{} deletes {}, above {above}", region(at), key(of))
            }
            Self::Write { region: at, key: of, above, .. } => {
                write!(f, "{} writes {}, above {above}", region(at), key(of))
            }
            Self::Evict(at, of) => write!(f, "{} evicts {}", region(at), key(of)),
            Self::Forget(at, of) => write!(f, "{} discards {}", region(at), key(of)),
            Self::Record(from, to, of) => {
                write!(f, "{} gets {} from {}, ahead of a watermark", region(to), key(of), region(from))
            }
            Self::Tail(from, to, catches_up) => {
                write!(f, "{} gets the tail of {}, up to {}", region(to), region(from), clock(catches_up))
            }
            Self::Scan(from, to, catches_up) => {
                write!(f, "{} gets a scan of {}, as of {}", region(to), region(from), clock(catches_up))
            }
            Self::BeginScan(from, to, first) => {
                write!(f, "a scan of {} for {} begins, and passes {}", region(from), region(to), key(first))
            }
            Self::EndScan => f.write_str("the scan passes the other key, and ends"),
            Self::Send(from, to, of) => {
                write!(f, "{} sends {} to {}, which arrives later", region(from), key(of), region(to))
            }
            Self::Arrive => f.write_str("the late record arrives"),
            Self::Crash(at) => write!(f, "{} loses all data, and starts a new incarnation", region(at)),
            Self::Follow(at) => write!(f, "a replica of {} follows up to this point", region(at)),
            Self::Failover => f.write_str("the replica takes over"),
            Self::Join(at) => write!(f, "{} joins", region(at)),
            Self::Leave(at) => write!(f, "{} is removed", region(at)),
        }
    }
}
