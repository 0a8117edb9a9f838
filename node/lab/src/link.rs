//! A link as the lab shows it, combined from what the primaries at both ends report.
//!
//! A link between clusters consists of many streams: each primary of the sending region has one, and each primary of
//! the receiving region takes its part of it. The link is as good as the worst of them. Its lag is the greatest of any
//! primary. It is up when each primary at one end sends, and each at the other end receives from all of those. A region
//! of one node has one primary, which alone decides.
//!
//! If a primary does not answer, the state comes from the others, and the silence is reported.

use operator::terminal::Style;

use super::{
    look::{LinkIn, LinkOut, Snapshot, WanLink},
    plan::Plan,
};

/// The link from one region to another: see the module documentation.
#[derive(Debug)]
pub(super) struct Link<'a> {
    from: &'a str,
    to: &'a str,
    /// What each primary of the sending region reports; `None` for one that does not answer.
    senders: Vec<Option<&'a LinkOut>>,
    /// What each primary of the receiving region reports.
    receivers: Vec<Option<&'a LinkIn>>,
    wan: Option<&'a WanLink>,
    /// The one-way delay that the WAN had at the start, in milliseconds.
    planned_ms: Option<f64>,
}

impl<'a> Link<'a> {
    /// Returns the link between the regions of these indices.
    pub(super) fn between(plan: &'a Plan, snapshot: &'a Snapshot, from: usize, to: usize) -> Self {
        let [source, target] = [from, to].map(|index| plan.regions[index].name.as_str());
        let senders = snapshot.primaries(plan, from).into_iter();
        let senders = senders.map(|status| status?.links.out.iter().find(|link| link.to == target));
        let receivers = snapshot.primaries(plan, to).into_iter();
        let receivers = receivers.map(|status| status?.links.incoming.iter().find(|link| link.from == source));
        Self {
            from: source,
            to: target,
            senders: senders.collect(),
            receivers: receivers.collect(),
            wan: snapshot.wan_link(plan, from, to),
            planned_ms: plan.link(source, target).map(|link| link.delay.ms()),
        }
    }

    /// Returns the region that the link starts from.
    pub(super) const fn from(&self) -> &'a str {
        self.from
    }

    /// Returns the region that the link leads to.
    pub(super) const fn to(&self) -> &'a str {
        self.to
    }

    /// Returns the present one-way delay of the WAN, in milliseconds; that of the start, if the WAN does not answer.
    pub(super) fn one_way_ms(&self) -> Option<f64> {
        self.wan.map(|link| link.delay_ms).or(self.planned_ms)
    }

    /// Returns the lag of the slowest primary, in seconds; `None` if no primary has received anything.
    pub(super) fn lag(&self) -> Option<f64> {
        self.heard().filter_map(LinkIn::lag).reduce(f64::max)
    }

    /// Describes the state, with a style that says whether it is good. Faults of the WAN come first, since they explain
    /// the rest.
    pub(super) fn state(&self) -> (Style, String) {
        if let Some(wan) = self.wan.filter(|wan| wan.state != "up") {
            return (Style::Bad, format!("cut ({})", wan.state));
        }
        // Which end knows why a link is held or down depends on the reason.
        let is_held = self.heard().any(|link| link.state == "held") || self.sent().any(|link| link.state == "held");
        let (answering, up) = (self.heard().count(), self.heard().filter(|link| link.up).count());
        let (primaries, streams) = (self.receivers.len(), self.senders.len());
        let fewest = self.heard().map(|link| link.streams).min().unwrap_or_default();
        match self.heard().find(|link| link.state != "streaming") {
            _ if answering == 0 => (Style::Bad, "unknown".to_owned()),
            _ if is_held => (Style::Warn, self.because("held".to_owned())),
            _ if up == 0 => (Style::Bad, self.because("down".to_owned())),
            _ if up < answering => (Style::Warn, self.because(format!("up at {up} of {primaries} primaries"))),
            _ if fewest < streams => (Style::Warn, self.because(format!("up, {fewest} of {streams} streams"))),
            _ if answering < primaries => (Style::Warn, format!("up, {} silent", primaries - answering)),
            // The region is being refilled, by this link or another.
            Some(link) => (Style::Warn, format!("up, {}", link.state)),
            None => (Style::Good, "up".to_owned()),
        }
    }

    /// Describes what is missing until the link is up at both ends; `None` if nothing is.
    pub(super) fn missing(&self) -> Option<String> {
        let streams = self.senders.len();
        let sends = streams > 0 && self.senders.iter().all(|link| link.is_some_and(|link| link.up));
        // The lag is unknown before the first clone, which a held link may never deliver.
        let is_behind = |link: &LinkIn| match link.state.as_str() {
            "cloning" | "waiting" => true,
            state => state != "held" && link.lag().is_none(),
        };
        let hears = |link: &LinkIn| link.up && link.streams >= streams && !is_behind(link);
        if sends && !self.receivers.is_empty() && self.receivers.iter().all(|link| link.is_some_and(hears)) {
            return None;
        }
        let state = match self.sent().find(|link| !link.up) {
            Some(link) => self.because(format!("{} at an end", link.state)),
            None => self.state().1,
        };
        Some(format!("link {} -> {} is {state}", self.from, self.to))
    }

    fn heard(&self) -> impl Iterator<Item = &'a LinkIn> {
        self.receivers.iter().copied().flatten()
    }

    fn sent(&self) -> impl Iterator<Item = &'a LinkOut> {
        self.senders.iter().copied().flatten()
    }

    /// Adds the last error to a description.
    fn because(&self, words: String) -> String {
        self.error().map_or_else(|| words.clone(), |error| format!("{words}: {error}"))
    }

    /// Returns the last error, preferably from an end that is not up.
    fn error(&self) -> Option<&'a str> {
        let heard =
            |is_up: bool| self.heard().filter(move |link| link.up == is_up).find_map(|link| link.last_error.as_deref());
        let sent =
            |is_up: bool| self.sent().filter(move |link| link.up == is_up).find_map(|link| link.last_error.as_deref());
        heard(false).or_else(|| sent(false)).or_else(|| heard(true)).or_else(|| sent(true))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::Parser;

    use super::{Link, Plan, Snapshot, Style};
    use crate::{LabArgs, cluster::tests::founded, look::Status};

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        lab: LabArgs,
    }

    fn status(text: &str) -> Option<Status> {
        let status = format!(r#"{{"complete": true, "keys": 0, "used_memory_bytes": 0, "links": {text}}}"#);
        Some(serde_json::from_str(&status).unwrap())
    }

    fn receives(state: &str, streams: usize, lag: f64) -> Option<Status> {
        let up = streams > 0;
        status(&format!(
            r#"{{"out": [], "in": [{{"from": "a", "up": {up}, "state": "{state}", "streams": {streams},
                "lag_seconds": {lag},
                "last_error": "gone"}}]}}"#
        ))
    }

    fn sends(state: &str) -> Option<Status> {
        let up = state != "connecting";
        status(&format!(r#"{{"in": [], "out": [{{"to": "b", "up": {up}, "state": "{state}", "last_error": null}}]}}"#))
    }

    /// Returns a link from two primaries to two, all well; the replicas report no links.
    fn example() -> (Plan, Snapshot) {
        let plan = Plan::new(&Cli::parse_from(["lab", "--regions=a,b"]).lab, Path::new("/lab")).unwrap();
        let replica = || status(r#"{"out": [], "in": []}"#);
        let nodes = vec![
            sends("tailing"),
            sends("tailing"),
            replica(),
            replica(),
            receives("streaming", 2, 0.05),
            receives("streaming", 2, 0.07),
            replica(),
            replica(),
        ];
        let maps = plan.regions.iter().map(|region| Some(founded(region))).collect();
        (plan, Snapshot { nodes, maps, ..Snapshot::default() })
    }

    #[test]
    fn link_has_the_lag_of_its_slowest_primary() {
        let (plan, snapshot) = example();
        let link = Link::between(&plan, &snapshot, 0, 1);
        assert_eq!((link.lag(), link.state(), link.missing()), (Some(0.07), (Style::Good, "up".to_owned()), None));
    }

    #[test]
    fn a_fault_at_one_primary_shows_in_the_state_of_the_link() {
        let cases = [
            (4, receives("down", 0, 1.0), "up at 1 of 2 primaries: gone"),
            (5, receives("streaming", 1, 1.0), "up, 1 of 2 streams: gone"),
            (5, receives("cloning", 2, 1.0), "up, cloning"),
            (4, receives("held", 2, 1.0), "held: gone"),
            (4, None, "up, 1 silent"),
        ];
        for (place, status, said) in cases {
            let (plan, mut snapshot) = example();
            snapshot.nodes[place] = status;
            assert_eq!(Link::between(&plan, &snapshot, 0, 1).state(), (Style::Warn, said.to_owned()));
        }
    }

    #[test]
    fn link_is_ready_when_each_primary_sends_and_each_receives_from_all() {
        for (place, status, said) in [
            (1, sends("connecting"), "link a -> b is connecting at an end: gone"),
            (5, receives("streaming", 1, 0.1), "link a -> b is up, 1 of 2 streams: gone"),
            (5, receives("streaming", 2, 1e9), "link a -> b is up"),
            (5, receives("cloning", 2, 0.1), "link a -> b is up, cloning"),
            (5, None, "link a -> b is up, 1 silent"),
        ] {
            let (plan, mut snapshot) = example();
            snapshot.nodes[place] = status;
            assert_eq!(Link::between(&plan, &snapshot, 0, 1).missing().as_deref(), Some(said));
        }
        let (plan, mut snapshot) = example();
        snapshot.maps[0] = None;
        assert!(Link::between(&plan, &snapshot, 0, 1).missing().is_some(), "the sending primaries are unknown");
    }
}
