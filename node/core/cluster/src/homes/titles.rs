//! The moves of homes. A region keeps them with its agreed state: in its map, or in its state directory.
//!
//! A *title* overrides the home in the configuration. Of two titles for the same keys the later one wins, so regions
//! can pass them on in any order. A move has three steps:
//!
//! 1. The home agrees on a title that names its successor, and says where it comes `from`. It stops writing.
//! 2. The successor asks all primaries of the former home for their last writes, and waits until these have arrived.
//! 3. The successor agrees on the same title without `from`, and begins.
//!
//! A forced move is the third step alone.

use std::collections::BTreeMap;

use clock::Time;
use serde::{Deserialize, Serialize};

use super::Keys;

/// Says where the home of some keys is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Title {
    /// When the move was ordered; later than the title before it.
    pub term: Time,
    /// The home.
    pub home: String,
    /// The former home, until its writes have arrived.
    pub from: Option<String>,
    /// Earlier homes, each with a time after its last write. A successor waits for those writes, too.
    pub earlier: BTreeMap<String, Time>,
    /// Whether an operator has forced the move.
    pub is_forced: bool,
    /// Regions that a forced move has passed over, with its time. Their later writes are undone.
    pub deposed: BTreeMap<String, Time>,
}

/// The titles of all rules whose home has ever moved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(Keys, Title)>", into = "Vec<(Keys, Title)>")]
pub struct Titles(BTreeMap<Keys, Title>);

/// A change of a region's titles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HomeChange {
    /// The region gives a home away.
    Leave {
        /// The keys.
        keys: Keys,
        /// The term in which it is their home; zero if that has never moved.
        term: Time,
        /// The next title.
        next: Title,
    },
    /// The region takes over those of these titles that are later than its own.
    Adopt(Titles),
}

/// The home has moved since the change was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("the home has moved in the meantime")]
pub struct HomeRefused;

impl Title {
    /// Returns the title with which a home leaves `from` for `to`.
    pub(super) fn handed(former: Option<&Self>, from: &str, to: &str, now: Time) -> Self {
        let mut deposed = former.map(|former| former.deposed.clone()).unwrap_or_default();
        let mut earlier = former.map(|former| former.earlier.clone()).unwrap_or_default();
        deposed.remove(to);
        earlier.remove(to);
        let term = former.map_or(now, |former| now.max(former.term.next()));
        Self { term, home: to.to_owned(), from: Some(from.to_owned()), earlier, is_forced: false, deposed }
    }

    /// Returns the title with which a region takes a home without asking the `others`.
    pub(super) fn forced<'a>(
        former: Option<&Self>,
        to: &str,
        others: impl Iterator<Item = &'a str>,
        now: Time,
    ) -> Self {
        let mut title =
            Self { from: None, earlier: BTreeMap::new(), is_forced: true, ..Self::handed(former, to, to, now) };
        others.for_each(|region| _ = title.deposed.entry(region.to_owned()).or_insert(now));
        title
    }

    /// Returns the title with which the move ends, given a time after the former home has let go.
    #[must_use]
    pub fn settled(&self, released: Time) -> Self {
        let mut title = self.clone();
        title.earlier.extend(title.from.take().map(|from| (from, released)));
        title
    }

    fn rank(&self) -> impl Ord {
        (self.term, self.is_forced, &self.home, self.from.is_none())
    }
}

impl Titles {
    /// Returns the title of a rule, if its home has ever moved.
    pub fn of(&self, keys: &Keys) -> Option<&Title> {
        self.0.get(keys)
    }

    /// Returns whether no home has ever moved.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Applies a change.
    ///
    /// # Errors
    /// [`HomeRefused`]; nothing changed.
    pub fn apply(&mut self, change: &HomeChange) -> Result<(), HomeRefused> {
        match change {
            HomeChange::Leave { keys, term, next } if self.of(keys).map_or(Time::ZERO, |it| it.term) == *term => {
                self.0.insert(keys.clone(), next.clone());
            }
            HomeChange::Leave { .. } => return Err(HomeRefused),
            HomeChange::Adopt(titles) => titles.0.iter().for_each(|(keys, title)| _ = self.adopt(keys, title)),
        }
        Ok(())
    }

    /// Takes over a title if it is later than the one here. Returns whether it is.
    pub(super) fn adopt(&mut self, keys: &Keys, title: &Title) -> bool {
        let is_later = self.of(keys).is_none_or(|own| own.rank() < title.rank());
        if is_later {
            self.0.insert(keys.clone(), title.clone());
        }
        is_later
    }
}

impl From<Vec<(Keys, Title)>> for Titles {
    fn from(titles: Vec<(Keys, Title)>) -> Self {
        Self(titles.into_iter().collect())
    }
}

impl From<Titles> for Vec<(Keys, Title)> {
    fn from(titles: Titles) -> Self {
        titles.0.into_iter().collect()
    }
}
