//! What a node does with a key that has a home. All decisions about homes follow from the [`Facts`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use clock::Time;
use node_store::PrefixMap;

use super::{Charter, HomeChange, HomeRule, Keys, Title, Titles};

/// What a node knows about homes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// The name of its region.
    pub region: String,
    /// Its rules, and the titles that its region has agreed on.
    pub own: Arc<Charter>,
    /// The other regions, with what each has last said to this process.
    pub peers: BTreeMap<String, Option<Arc<Charter>>>,
    /// When the process started.
    pub started: Time,
    /// Whether it has heard all regions and has their data, or is a copy of a node that had.
    pub is_filled: bool,
}

/// The home of the keys of one rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    /// The keys.
    pub keys: Keys,
    /// The region, as far as this node knows.
    pub region: String,
    /// Whether reads go there, too.
    pub reads_at_home: bool,
    /// What this node may do.
    pub standing: Standing,
    /// The latest move.
    pub title: Option<Title>,
}

/// What a node may do with the keys of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It carries out their writes.
    Here,
    /// It sends their writes to another region.
    Away,
    /// The home is moving to its region.
    Arriving,
    /// Its region is the home, but it has not heard all others since it started.
    Filling,
    /// This other region gives them another home, or none.
    Disputed(String),
}

/// Why a primary does not confirm a move yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unconfirmed {
    /// Its region has not agreed on the title.
    #[error("this node does not follow that move yet")]
    Unknown,
    /// It is in the former home, and is not filled.
    #[error("this node has started, and may lack writes that other regions have")]
    Filling,
    /// It is in the successor, and has not heard an earlier home for long enough.
    #[error("this node lacks writes of an earlier home")]
    Behind,
}

/// The homes of all keys at one node.
#[derive(Debug)]
pub struct Table {
    /// Ordered by their keys.
    homes: Vec<Home>,
    /// The place in `homes` for each rule that has one.
    places: PrefixMap<Option<usize>>,
    /// What other regions know, and this one has not agreed on yet.
    news: Titles,
    /// Whether no home needs to see reads: none has `reads = "home"`, and none is filling.
    pub are_reads_local: bool,
    /// Whether this node may lack writes that its region has carried out as a home. It gives no slots away then, since a
    /// node that is filled would serve them, or confirm a move for them.
    pub is_filling: bool,
}

impl Facts {
    /// Decides about each rule.
    pub fn table(&self) -> Table {
        let heard = || self.peers.iter().filter_map(|(name, charter)| Some((name, charter.as_deref()?)));
        let (mut titles, mut news) = (self.own.titles.clone(), Titles::default());
        let mut rules: Vec<_> = self.own.rules.iter().filter(|rule| rule.home.is_some()).collect();
        rules.sort_by_key(|rule| &rule.keys);
        for (keys, (_, charter)) in rules.iter().flat_map(|rule| heard().map(|peer| (&rule.keys, peer))) {
            if let Some(title) = charter.titles.of(keys).filter(|title| titles.adopt(keys, title)) {
                news.adopt(keys, title);
            }
        }
        let disputed_by = |theirs| self.own.differences(theirs, &titles).into_iter().map(|(keys, _)| keys);
        let disputes: Vec<_> = heard().map(|(name, theirs)| (name, BTreeSet::from_iter(disputed_by(theirs)))).collect();
        let homes = rules.iter().filter_map(|rule| {
            let (keys, region, title) = (&rule.keys, rule.home_after(&titles)?, titles.of(&rule.keys));
            let standing = match disputes.iter().find(|(_, disputed)| disputed.contains(keys)) {
                Some((by, _)) => Standing::Disputed((*by).clone()),
                None if region != self.region => Standing::Away,
                None if news.of(keys).is_some() || title.is_some_and(|it| it.from.is_some()) => Standing::Arriving,
                None if self.is_filled || title.is_some_and(|it| it.is_forced && it.term > self.started) => {
                    Standing::Here
                }
                None => Standing::Filling,
            };
            let (keys, region, title) = (keys.clone(), region.to_owned(), title.cloned());
            Some(Home { keys, region, reads_at_home: rule.reads_at_home, standing, title })
        });
        Table::new(homes.collect(), self, news)
    }

    /// Returns a working home from which these rules would take keys to another one. Only a move does that without
    /// losing their last writes.
    pub fn moved_by(&self, rules: &[HomeRule]) -> Option<Home> {
        let (table, next) = (self.table(), Charter { rules: rules.to_vec(), titles: Titles::default() });
        let works = |home: &&Home| {
            let is_known = home.region == self.region || self.peers.contains_key(&home.region);
            is_known && !matches!(home.standing, Standing::Disputed(_))
        };
        let mut differences = self.own.differences(&next, &self.own.titles).into_iter();
        differences.find_map(|(keys, there)| there.and(table.of_rule(keys)).filter(works).cloned())
    }

    /// Returns the regions that this process has never heard.
    pub fn unheard(&self) -> impl Iterator<Item = &str> {
        self.peers.iter().filter(|(_, charter)| charter.is_none()).map(|(name, _)| name.as_str())
    }

    /// Returns the change that gives a home of this region to another one.
    pub fn leave(&self, home: &Home, to: &str, now: Time) -> HomeChange {
        let (former, keys) = (home.title.as_ref(), home.keys.clone());
        let next = Title::handed(former, &self.region, to, now);
        HomeChange::Leave { keys, term: former.map_or(Time::ZERO, |title| title.term), next }
    }

    /// Returns the change that makes this region a home without asking.
    pub fn force(&self, home: &Home, now: Time) -> HomeChange {
        let title = Title::forced(home.title.as_ref(), &self.region, self.peers.keys().map(String::as_str), now);
        HomeChange::Adopt(vec![(home.keys.clone(), title)].into())
    }
}

impl Home {
    /// Returns whether this node may end a move to its region by giving the home back, since it has not begun.
    pub fn may_return_to(&self, region: &str) -> bool {
        self.standing == Standing::Arriving
            && self.title.as_ref().and_then(|title| title.from.as_deref()) == Some(region)
    }
}

impl Table {
    fn new(homes: Vec<Home>, facts: &Facts, news: Titles) -> Self {
        let place = |keys: &Keys| homes.binary_search_by_key(&keys, |home| &home.keys).ok();
        let places = Keys::map(facts.own.rules.iter().map(|rule| (&rule.keys, place(&rule.keys))));
        let are_reads_local = homes.iter().all(|home| !home.reads_at_home && home.standing != Standing::Filling);
        let needs_data = |home: &Home| {
            let is_leaving = home.title.as_ref().is_some_and(|title| title.from.as_ref() == Some(&facts.region));
            is_leaving || home.region == facts.region && home.standing != Standing::Here
        };
        let is_filling = !facts.is_filled && homes.iter().any(needs_data);
        Self { homes, places, news, are_reads_local, is_filling }
    }

    /// Returns `false` for most keys without a rule, at almost no cost.
    #[inline(always)]
    pub fn may_have(&self, key: &[u8]) -> bool {
        self.places.may_have(key)
    }

    /// Returns the home of a key as it is stored.
    pub fn of_key(&self, key: &[u8]) -> Option<&Home> {
        self.homes.get((*self.places.of_key(key)?)?)
    }

    /// Returns the home of a rule.
    pub fn of_rule(&self, keys: &Keys) -> Option<&Home> {
        self.homes.binary_search_by_key(&keys, |home| &home.keys).ok().map(|place| &self.homes[place])
    }

    /// Returns the homes of all rules that have one.
    pub fn all(&self) -> &[Home] {
        &self.homes
    }

    /// Returns the change with which the region agrees on what it has heard from others, if it has to.
    pub fn news(&self) -> Option<HomeChange> {
        (!self.news.is_empty()).then(|| HomeChange::Adopt(self.news.clone()))
    }

    /// Decides whether a primary may confirm the move of this term. The former home then writes none of these keys, and
    /// has all their writes. The successor then has those of the homes before.
    ///
    /// `lag` returns how far the primary is behind a region at `now`, if it is linked with that.
    ///
    /// # Errors
    /// [`Unconfirmed`]
    pub fn confirm_move(
        &self,
        (keys, term): (&Keys, Time),
        is_filled: bool,
        now: Time,
        lag: impl Fn(&str) -> Option<Duration>,
    ) -> Result<(), Unconfirmed> {
        let home = self.of_rule(keys).filter(|_| self.news.of(keys).is_none()).ok_or(Unconfirmed::Unknown)?;
        let title = home.title.as_ref().filter(|title| title.term >= term).ok_or(Unconfirmed::Unknown)?;
        let lacks = |(region, until): (&String, &Time)| lag(region).is_some_and(|lag| lag > now.since(*until));
        match home.standing {
            Standing::Arriving if title.earlier.iter().any(lacks) => Err(Unconfirmed::Behind),
            Standing::Arriving => Ok(()),
            _ => is_filled.then_some(()).ok_or(Unconfirmed::Filling),
        }
    }
}
