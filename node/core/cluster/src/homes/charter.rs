//! The rules of a region about homes, as it tells them to the others.

use std::{collections::BTreeSet, fmt};

use node_protocol::database::Database;
use node_store::PrefixMap;
use serde::{Deserialize, Serialize};

use super::Titles;

/// The keys of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Keys {
    /// Their database; `None` means all.
    pub database: Option<u8>,
    /// Their prefix.
    pub starts_with: String,
}

/// A rule of the configuration. One without a home takes its keys out of a shorter prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeRule {
    /// The keys.
    pub keys: Keys,
    /// Their home, until it is moved.
    pub home: Option<String>,
    /// Whether reads go there, too.
    pub reads_at_home: bool,
}

/// What a region says about homes. A version that knows none has the empty charter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Charter {
    /// All its rules for prefixes.
    pub rules: Vec<HomeRule>,
    /// The moves that it has agreed on.
    pub titles: Titles,
}

impl Keys {
    fn database(&self) -> Option<Database> {
        Database::new(self.database?.into())
    }

    /// Returns a map from stored keys to the values of their rules.
    pub fn map<'k, T>(entries: impl IntoIterator<Item = (&'k Self, T)>) -> PrefixMap<T> {
        let entries = entries.into_iter().map(|(keys, value)| (keys.database(), keys.starts_with.as_bytes(), value));
        PrefixMap::with_databases(entries)
    }
}

impl fmt::Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.database, &*self.starts_with) {
            (None, prefix) => write!(f, "prefix {prefix:?}"),
            (Some(database), "") => write!(f, "database {database}"),
            (Some(database), prefix) => write!(f, "prefix {prefix:?} in database {database}"),
        }
    }
}

impl HomeRule {
    /// Returns the home after these moves.
    pub(super) fn home_after<'a>(&'a self, titles: &'a Titles) -> Option<&'a str> {
        let configured = self.home.as_deref()?;
        Some(titles.of(&self.keys).map_or(configured, |title| &title.home))
    }
}

impl Charter {
    /// Returns the rules that give some key another home than it has by `other`, after these moves, each with that home.
    pub(super) fn differences<'c>(
        &'c self,
        other: &'c Self,
        titles: &'c Titles,
    ) -> BTreeSet<(&'c Keys, Option<&'c str>)> {
        let (own, theirs) = (self.by_key(), other.by_key());
        let all = || self.rules.iter().chain(&other.rules).map(|rule| &rule.keys);
        let mut databases: BTreeSet<_> = all().filter_map(Keys::database).collect();
        databases.extend(Database::all().find(|database| !databases.contains(database)));
        // Two sets of rules that differ for any key differ for one of their prefixes.
        let samples = all().flat_map(|keys| {
            let concerned = databases.iter().filter(|database| keys.database().is_none_or(|own| own == **database));
            concerned.map(|database| database.stored(keys.starts_with.as_bytes()))
        });
        let differences = samples.filter_map(|key| {
            let (rule, there) = (*own.of_key(&key)?, theirs.of_key(&key).and_then(|rule| rule.home_after(titles)));
            (there != Some(rule.home_after(titles)?)).then_some((&rule.keys, there))
        });
        differences.collect()
    }

    fn by_key(&self) -> PrefixMap<&HomeRule> {
        Keys::map(self.rules.iter().map(|rule| (&rule.keys, rule)))
    }
}
