//! Checks the rules for key prefixes.

use std::collections::BTreeSet;

use super::within_durations;
use crate::{Prefix, Problem, Problems, Reach, Reads, limits};

const DATABASES: u8 = 16;

pub(super) fn check_prefixes(rules: &[Prefix], problems: &mut Problems) {
    let mut known = BTreeSet::new();
    for (index, rule) in rules.iter().enumerate() {
        let at = |key| format!("prefix.{index}.{key}");
        within_durations(&at("hold"), rule.hold, &limits::HOLD, problems);
        within_durations(&at("fill_timeout"), rule.fill_timeout, &limits::FILL_TIMEOUT, problems);
        within_durations(&at("election"), rule.election, &limits::ELECTION, problems);
        let mut require = |holds: bool, key, what: &str, help: &str| {
            problems.require(holds, || Problem::new(what).at(at(key)).help(help));
        };
        let is_new = known.insert((rule.database, &rule.starts_with));
        require(is_new, "starts_with", "this prefix has two rules", "keep one of them");
        require(
            rule.database.is_none_or(|number| number < DATABASES),
            "database",
            "there is no such database",
            "choose one from 0 to 15",
        );
        require(
            rule.home.is_none() || rule.reach == Reach::Values && rule.regions.is_none(),
            "home",
            "the values of keys with a home reach all regions",
            "remove `reach` and `regions`, or `home`",
        );
        require(
            rule.home.is_some() || rule.reads == Reads::Local,
            "reads",
            "these keys have no home at which they could be read",
            "add `home`, or remove `reads`",
        );
        require(
            !rule.starts_with.ends_with('*'),
            "starts_with",
            "a prefix is plain text, not a pattern",
            "leave out the `*`",
        );
        require(
            !rule.ship_fills || rule.reach != Reach::Nothing,
            "ship_fills",
            "fills cannot be shipped if nothing leaves the region",
            "remove `ship_fills`, or choose another `reach`",
        );
        require(
            rule.election.is_zero() || rule.ship_fills,
            "election",
            "the regions that lose an election would never get the fill",
            "add `ship_fills = true`",
        );
        require(
            rule.regions.is_none() || rule.reach == Reach::Values || rule.ship_fills,
            "regions",
            "`regions` limits where values go, but no value of this prefix leaves its region",
            "remove `regions`; deletes and invalidations reach every region",
        );
    }
}
