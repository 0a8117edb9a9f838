//! The targets of events: processes and links.
//!
//! `us-east` is a whole region. `us-east/primary/1`, `us-east/replica/1` and `us-east/gateway/1` are processes by their
//! role at the time of the event, counted from 1 in the order of their shards. `us-east/node/3` is a node with any
//! role. A process that was killed or stopped under a name keeps that name until it is started or continued under it.
//! So `restart us-east/primary/1` restarts the primary that died, not the one that replaced it.
//!
//! `us-east -> eu-west` is a link, and `us-east <-> eu-west` is both directions.

use std::{fmt, num::NonZeroU16, str::FromStr};

use config::RegionName;
use serde::Serialize;

/// Some processes of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Selection {
    /// All of its processes.
    All,
    /// A node by its number, with any role.
    Node(NonZeroU16),
    /// The primary of a shard.
    Primary(NonZeroU16),
    /// A replica.
    Replica(NonZeroU16),
    /// A gateway with its own process.
    Gateway(NonZeroU16),
}

/// One or all processes of a region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Target {
    /// The region.
    pub region: RegionName,
    /// Which of its processes.
    #[serde(rename = "part")]
    pub selection: Selection,
}

/// A link, or both links between two regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LinkPath {
    /// The region where it starts.
    pub from: RegionName,
    /// The region where it ends.
    pub to: RegionName,
    /// Whether the opposite direction is included.
    pub both_ways: bool,
}

/// A text that is neither a target nor a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTarget {
    /// Not the name of processes.
    #[error(
        "not a target: write a region such as us-east, or REGION/primary/1, REGION/replica/1, REGION/gateway/1 \
         or REGION/node/1"
    )]
    Processes,
    /// Not a link.
    #[error("not a link: write REGION -> REGION, or REGION <-> REGION for both ways")]
    Link,
}

impl LinkPath {
    /// Returns the two regions.
    pub fn ends(&self) -> Vec<&RegionName> {
        vec![&self.from, &self.to]
    }

    /// Returns the ordered pairs of regions that it includes.
    pub fn pairs(&self) -> Vec<(&RegionName, &RegionName)> {
        let there = (&self.from, &self.to);
        if self.both_ways { vec![there, (&self.to, &self.from)] } else { vec![there] }
    }
}

impl FromStr for Target {
    type Err = InvalidTarget;

    fn from_str(text: &str) -> Result<Self, InvalidTarget> {
        let mut words = text.split('/');
        let region = words.next().unwrap_or_default().parse().map_err(|_| InvalidTarget::Processes)?;
        let Some(selection) = words.next() else { return Ok(Self { region, selection: Selection::All }) };
        let number = words.next().and_then(|number| number.parse().ok()).ok_or(InvalidTarget::Processes)?;
        let selection = match (selection, words.next()) {
            ("node", None) => Selection::Node(number),
            ("primary", None) => Selection::Primary(number),
            ("replica", None) => Selection::Replica(number),
            ("gateway", None) => Selection::Gateway(number),
            _ => return Err(InvalidTarget::Processes),
        };
        Ok(Self { region, selection })
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { region, selection } = self;
        match selection {
            Selection::All => write!(f, "{region}"),
            Selection::Node(number) => write!(f, "{region}/node/{number}"),
            Selection::Primary(number) => write!(f, "{region}/primary/{number}"),
            Selection::Replica(number) => write!(f, "{region}/replica/{number}"),
            Selection::Gateway(number) => write!(f, "{region}/gateway/{number}"),
        }
    }
}

impl FromStr for LinkPath {
    type Err = InvalidTarget;

    fn from_str(text: &str) -> Result<Self, InvalidTarget> {
        let both = text.split_once("<->").map(|ends| (ends, true));
        let Some(((from, to), both_ways)) = both.or_else(|| text.split_once("->").map(|ends| (ends, false))) else {
            return Err(InvalidTarget::Link);
        };
        let [from, to] = [from, to].map(|end| end.trim().parse::<RegionName>().map_err(|_| InvalidTarget::Link));
        let path = Self { from: from?, to: to?, both_ways };
        if path.from == path.to { Err(InvalidTarget::Link) } else { Ok(path) }
    }
}

impl fmt::Display for LinkPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.from, if self.both_ways { "<->" } else { "->" }, self.to)
    }
}

#[cfg(test)]
mod tests {
    use super::{InvalidTarget, LinkPath, Target};

    #[test]
    fn targets_are_displayed_as_they_were_written() {
        for text in ["us-east", "us-east/primary/1", "eu-west/replica/12", "a/gateway/2", "a/node/3"] {
            assert_eq!(text.parse::<Target>().unwrap().to_string(), text);
        }
        for text in ["us-east -> eu-west", "a <-> b"] {
            assert_eq!(text.parse::<LinkPath>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn invalid_targets_are_refused() {
        for text in ["", "US", "a/primary", "a/primary/0", "a/primary/x", "a/queen/1", "a/node/1/2"] {
            assert_eq!(text.parse::<Target>(), Err(InvalidTarget::Processes), "{text}");
        }
        for text in ["", "a", "a -> ", "a -> a", "a - b"] {
            assert_eq!(text.parse::<LinkPath>(), Err(InvalidTarget::Link), "{text}");
        }
    }
}
