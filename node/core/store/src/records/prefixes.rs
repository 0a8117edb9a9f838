//! Rules by key prefix: what of a key leaves its region, how its fills are treated, and whether it may be evicted.
//!
//! # Reach
//! A value that may not reach a region travels there as an *invalidation*: the marker of an evicted value, with the
//! value's stamp. It ends every older value, and loses to the value itself. So the region knows of the write as well as
//! one that has evicted it, and `seen`, relays and clones stay true without knowing about reach. If such a region
//! passes the write on, the result is a miss, never an older value. A region that the rule lists then
//! [asks](crate::stripe::lacks) for the value.
//!
//! Both ends of a link apply their own rule, so the narrower one counts while they disagree.

use std::time::Duration;

use clock::{RegionId, Time};

use super::{
    record::{Record, State},
    regions::bit,
};
use crate::prefix_map::PrefixMap;

/// What of a key leaves its region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Every write, with its value.
    Values,
    /// Every write, without its value: it removes the key elsewhere.
    Invalidations,
    /// Only deletes. Other writes are fills.
    Deletes,
    /// Nothing.
    Nothing,
}

/// The rule for the keys of one prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// What leaves the region.
    pub reach: Reach,
    /// The regions that may receive values and fills; `None` means all.
    pub regions: Option<Vec<RegionId>>,
    /// How long after a write or a delete a reader may still have read the old row.
    pub hold: Duration,
    /// How long a filler has before another reader replaces it.
    pub fill_timeout: Duration,
    /// Whether fills that were made with a token are sent to other regions.
    pub ships_fills: bool,
    /// How long a region waits for the bids of other regions before it fills; zero if each region fills for itself.
    pub election: Duration,
    /// Whether values may be evicted.
    pub is_evictable: bool,
    /// Whether the keys have a home, so that each write follows all earlier ones.
    pub has_home: bool,
    /// At a home that was moved by force: the regions whose writes after a time are undone.
    pub deposed: Option<Vec<(RegionId, Time)>>,
}

impl Rule {
    /// The rule for keys that have none of the prefixes.
    pub const DEFAULT: Self = Self {
        reach: Reach::Values,
        regions: None,
        hold: Duration::from_secs(2),
        fill_timeout: Duration::from_secs(5),
        ships_fills: false,
        election: Duration::ZERO,
        is_evictable: true,
        has_home: false,
        deposed: None,
    };

    /// Returns what `region` may receive of a record.
    pub(crate) fn narrow<'a>(&self, record: Record<'a>, region: RegionId) -> Option<Record<'a>> {
        let is_withheld = matches!(record.state, State::Value { .. }) && !self.shares_values_with(region);
        let state = if is_withheld { State::Evicted } else { record.state };
        (self.reach != Reach::Nothing).then_some(Record { state, ..record })
    }

    pub(crate) fn shares_values_with(&self, region: RegionId) -> bool {
        self.reach == Reach::Values && self.admits(region)
    }

    /// Returns whether new expiries travel. Even a region without the value gets them, since it may have to pass them
    /// on.
    pub(crate) fn shares_parts(&self) -> bool {
        self.reach == Reach::Values
    }

    pub(crate) fn shares_fills_with(&self, region: RegionId) -> bool {
        self.ships_fills && self.reach != Reach::Nothing && self.admits(region)
    }

    /// Returns whether values reach `region`, but not all regions.
    pub(crate) fn lists(&self, region: RegionId) -> bool {
        self.regions.is_some() && self.shares_values_with(region)
    }

    /// Returns whether values reach some regions, but not `region`.
    pub(crate) fn leaves_out(&self, region: RegionId) -> bool {
        self.reach == Reach::Values && !self.admits(region)
    }

    /// Returns whether all regions hold the same values, so that they can be compared.
    pub(crate) fn is_everywhere(&self) -> bool {
        self.reach == Reach::Values && self.regions.is_none()
    }

    /// Returns whether deletes reach all regions, but values do not.
    pub(crate) fn is_withheld(&self) -> bool {
        self.reach != Reach::Nothing && !self.is_everywhere()
    }

    fn admits(&self, region: RegionId) -> bool {
        self.regions.as_ref().is_none_or(|regions| regions.contains(&region))
    }

    /// Returns for how long the time of a key's last write decides about its fills. A shipped fill is judged on
    /// arrival, by the time of its miss.
    fn memory(&self) -> Duration {
        if self.ships_fills { self.hold + self.fill_timeout } else { self.hold }
    }
}

/// The rules of a node.
#[derive(Clone, Debug, Default)]
pub struct Prefixes {
    /// The longest prefix of a key's name decides; one for its database comes first.
    pub rules: PrefixMap<Rule>,
    /// Equal in regions whose rules agree about what leaves them; zero without rules.
    pub checksum: u64,
}

impl Prefixes {
    /// Returns the rule for a key as it is stored.
    #[inline(always)]
    pub fn rule(&self, key: &[u8]) -> &Rule {
        static DEFAULT: Rule = Rule::DEFAULT;
        self.rules.of_key(key).unwrap_or(&DEFAULT)
    }

    /// Returns for how long any key's last write decides about its fills.
    pub(crate) fn memory(&self) -> Duration {
        self.rules.iter().map(|(_, rule)| rule.memory()).fold(self.rule(b"").memory(), Duration::max)
    }

    /// Returns whether other rules surely spare the same keys from eviction.
    pub(crate) fn spare_the_same(&self, other: &Self) -> bool {
        let mut prefixes = self.rules.iter().chain(other.rules.iter());
        prefixes.all(|(prefix, _)| self.rule(prefix).is_evictable == other.rule(prefix).is_evictable)
    }

    /// Returns the regions that a rule leaves out which lists `region`, with one bit for each id.
    pub(crate) fn unlisted_beside(&self, region: RegionId) -> u64 {
        let lists = self.rules.iter().filter(|(_, rule)| rule.lists(region)).flat_map(|(_, rule)| &rule.regions);
        lists.fold(0, |unlisted, listed| unlisted | !listed.iter().fold(0, |bits, region| bits | bit(*region)))
    }

    /// Returns whether there can be fills without a client that asks for a token.
    pub(crate) fn cause_fills(&self) -> bool {
        self.rules.iter().any(|(_, rule)| rule.reach == Reach::Deletes || rule.ships_fills)
    }
}
