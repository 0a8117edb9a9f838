//! The homes of a node, for `/status`, `REGION HOMES` and the metrics.

use std::collections::BTreeMap;

use node_cluster::homes::{Home, Standing};
use serde::Serialize;

use crate::{limits::STATUS_HOMES_MAX, parts::homes::Way, server::Server};

/// All rules with a home.
#[derive(Clone, Debug, Serialize)]
pub struct HomesStatus {
    /// The number of rules in each state.
    pub states: BTreeMap<&'static str, usize>,
    /// Some of the rules, first those whose writes are refused.
    rules: Vec<HomeStatus>,
}

/// One rule with a home.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct HomeStatus {
    pub(crate) starts_with: String,
    pub(crate) database: Option<u8>,
    pub(crate) home: String,
    pub(crate) reads: &'static str,
    pub(crate) state: &'static str,
    /// Why writes wait or are refused.
    pub(crate) problem: Option<String>,
}

impl HomesStatus {
    /// Every state, so that a gauge returns to zero.
    pub const STATES: [&str; 6] = ["here", "away", "moving", "filling", "disputed", "unreachable"];

    /// Returns the status, if any rule names a home.
    pub fn of(server: &Server) -> Option<Self> {
        let (mut rules, mut states) = (server.home_statuses(), BTreeMap::new());
        rules.iter().for_each(|rule| *states.entry(rule.state).or_default() += 1);
        rules.sort_by_key(|rule| rule.problem.is_none());
        rules.truncate(STATUS_HOMES_MAX);
        (!rules.is_empty()).then_some(Self { states, rules })
    }
}

impl Server {
    /// Describes each rule with a home.
    pub(crate) fn home_statuses(&self) -> Vec<HomeStatus> {
        let table = self.homes.table().clone();
        let describe = |home: &Home| {
            let (state, problem) = self.state_of(home);
            HomeStatus {
                starts_with: home.keys.starts_with.clone(),
                database: home.keys.database,
                home: home.region.clone(),
                reads: if home.reads_at_home { "home" } else { "local" },
                state,
                problem,
            }
        };
        table.iter().flat_map(|table| table.all()).map(describe).collect()
    }

    /// Returns the state of a home, and why writes of its keys wait or are refused.
    pub(crate) fn state_of(&self, home: &Home) -> (&'static str, Option<String>) {
        let Home { keys, region, standing, title, .. } = home;
        let from = title.as_ref().and_then(|title| title.from.as_deref());
        let unreachable = |why: &str| format!("there is no way to {region}, the home of {keys}: {why}");
        let (state, problem) = match (standing, self.homes.way_to(region)) {
            (Standing::Here, _) => return ("here", None),
            (Standing::Away, Some(Way::Open(_))) if from.is_none() => return ("away", None),
            (Standing::Away, Some(Way::Closed(_, why))) => ("unreachable", unreachable(&why)),
            (Standing::Away, None) => ("unreachable", unreachable("that region is not linked")),
            (Standing::Away | Standing::Arriving, _) => {
                let from = from.map(|from| format!(", and waits for the last writes of {from}")).unwrap_or_default();
                ("moving", format!("the home of {keys} is moving to {region}{from}"))
            }
            (Standing::Filling, _) => {
                let unheard = self.homes.facts().unheard().collect::<Vec<_>>().join(", ");
                let awaited = if unheard.is_empty() { "the other regions" } else { &unheard };
                ("filling", format!("{region}, the home of {keys}, has started and waits for the data of {awaited}"))
            }
            (Standing::Disputed(by), _) => {
                let own = &self.config.region.name;
                let why = "it has other rules, or a version that knows no homes";
                ("disputed", format!("{by} does not agree with {own} that the home of {keys} is {region}: {why}"))
            }
        };
        (state, Some(problem))
    }
}
