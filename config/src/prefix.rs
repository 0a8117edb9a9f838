//! `[[prefix]]`: the rule for the keys that begin with a text.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{RegionName, values::duration};

/// `[[prefix]]`: the rule for the keys that begin with a text. The longest prefix of a key decides alone, and one
/// for its database comes first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Prefix {
    /// The text; the empty one stands for all keys.
    #[serde(default)]
    pub starts_with: String,
    /// The database of these keys; `None` means all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database: Option<u8>,
    /// The one region that carries out their writes, until an operator moves the home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<RegionName>,
    /// Where keys with a home are read.
    #[serde(default)]
    pub reads: Reads,
    /// What of these keys leaves the region.
    #[serde(default)]
    pub reach: Reach,
    /// The regions that may receive their values; `None` means all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<BTreeSet<RegionName>>,
    /// How long after a write or a delete a reader may still have read the old row.
    #[serde(default = "hold", with = "duration")]
    pub hold: Duration,
    /// How long a filler has before another reader replaces it.
    #[serde(default = "fill_timeout", with = "duration")]
    pub fill_timeout: Duration,
    /// Whether fills of CACHE SET are sent to other regions.
    #[serde(default)]
    pub ship_fills: bool,
    /// How long regions take to agree on one filler; zero if each region has its own.
    #[serde(default, with = "duration")]
    pub election: Duration,
    /// Whether eviction spares these keys.
    #[serde(default)]
    pub no_evict: bool,
}

/// What of a key leaves its region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reach {
    /// Every write, with its value.
    #[default]
    Values,
    /// Every write, without its value: it removes the key elsewhere.
    Invalidations,
    /// Only deletes.
    Deletes,
    /// Nothing.
    Nothing,
}

/// Where keys with a home are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reads {
    /// In the client's region.
    #[default]
    Local,
    /// At the home.
    Home,
}

impl Prefix {
    /// Returns what all nodes have to agree on in these rules, in a fixed order. Times may differ from region to
    /// region.
    pub fn common(rules: &[Self]) -> impl PartialEq + Serialize {
        let keys = |rule: &Self| match rule.database {
            Some(database) => format!("{database}\0{}", rule.starts_with),
            None => rule.starts_with.clone(),
        };
        let common = rules.iter().map(|rule| (keys(rule), rule.reach, &rule.regions, rule.ship_fills));
        common.collect::<BTreeSet<_>>()
    }
}

const fn hold() -> Duration {
    Duration::from_secs(2)
}

const fn fill_timeout() -> Duration {
    Duration::from_secs(5)
}
