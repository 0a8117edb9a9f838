//! `meridian region status`: shows the links between regions, as the primaries of each region see them.
//!
//! A region is as good as the worst of its primaries: a link is up if every primary has its part of it, and the lag is
//! that of the primary that is furthest behind. Nodes that cannot be asked are named at the end, and hide nothing else.

use std::{collections::BTreeSet, process::ExitCode};

use clap::Args;
use config::{PeerAddress, Size};
use node_cluster::homes::Keys;
use serde_json::{Value, json};

use super::{
    connection::ConnectionArgs,
    contact::{meet_some, now},
};
use crate::{
    UsageError,
    cluster::output::Output,
    terminal::{Line, Style},
};

/// From this lag, and from this many records to send, the table shows how a link catches up.
const BEHIND_SECONDS: f64 = 1.0;

/// A lag from which a node has seen nothing of a region in some slot: it then counts from 1970.
const UNKNOWN_SECONDS: f64 = 1e9;
const BEHIND_RECORDS: u64 = 1_000;

/// Show the links between regions: state, lag, last error, and the progress of a clone
///
/// If some nodes cannot be asked, it shows what the others know, and the exit code is 1.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Any node of each region to show, by its address for clients
    #[arg(long, value_name = "HOST:PORT", required = true, value_delimiter = ',')]
    nodes: Vec<PeerAddress>,

    /// Print the status as one line of JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) async fn run(args: StatusArgs) -> anyhow::Result<ExitCode> {
    let (mut lines, mut all) = (Vec::new(), Vec::new());
    let (regions, mut failures) = meet_some(&args.connection.dialler()?, &args.nodes).await;
    if let Some(usage) = failures.iter().position(anyhow::Error::is::<UsageError>) {
        return Err(failures.swap_remove(usage));
    }
    for mut region in regions {
        let mut nodes = Vec::new();
        for primary in region.primaries() {
            match region.status(&primary).await {
                Ok(status) => nodes.push(status),
                Err(error) => failures.push(error.into()),
            }
        }
        let peers: Vec<Peer> = names(&nodes).into_iter().map(|name| Peer::of(&name, &nodes)).collect();
        let complete = nodes.len() == region.primaries().len() && nodes.iter().all(|node| node["complete"] == true);
        let identity = &region.identity;
        if !lines.is_empty() {
            lines.push(Line::default());
        }
        lines.push(head(&format!("{} (id {})", identity.name, identity.id), &nodes, complete, peers.len()));
        lines.extend(peers.iter().flat_map(|peer| [peer.line()].into_iter().chain(peer.error_lines())));
        let (peers, homes): (Vec<_>, _) = (peers.iter().map(Peer::json).collect(), homes(&nodes));
        lines.extend(home_lines(homes));
        all.push(
            json!({ "name": identity.name, "id": identity.id, "complete": complete, "peers": peers, "homes": homes }),
        );
    }
    let failures: BTreeSet<_> = failures.iter().map(ToString::to_string).collect();
    if !lines.is_empty() && !failures.is_empty() {
        lines.push(Line::default());
    }
    lines.extend(failures.iter().map(|failure| Line::default().with(Style::Bad, failure)));
    Output::new(args.json).table(&lines, &json!({ "regions": all, "errors": failures }))?;
    Ok(if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns what the primary with the most problems says about homes.
fn homes(nodes: &[Value]) -> &Value {
    let problems = |homes: &&Value| rules(homes).filter(|rule| rule["problem"].is_string()).count();
    nodes.iter().map(|node| &node["homes"]).max_by_key(problems).unwrap_or(&Value::Null)
}

fn rules(homes: &Value) -> impl Iterator<Item = &Value> {
    homes["rules"].as_array().into_iter().flatten()
}

fn home_lines(homes: &Value) -> Vec<Line> {
    let line = |rule: &Value| {
        let text = |name: &str| rule[name].as_str().unwrap_or_default().to_owned();
        let keys = Keys { database: rule["database"].as_u64().map(|it| it as u8), starts_with: text("starts_with") };
        match rule["problem"].as_str() {
            Some(problem) => Line::default().with(Style::Bad, format!("  {problem}")),
            None => Line::default().with(Style::Plain, format!("  the home of {keys} is {}", text("home"))),
        }
    };
    let mut lines: Vec<_> = rules(homes).map(line).collect();
    let all: u64 = homes["states"].as_object().into_iter().flatten().filter_map(|(_, count)| count.as_u64()).sum();
    let more = all.saturating_sub(lines.len() as u64);
    lines
        .extend((more > 0).then(|| Line::default().with(Style::Dim, format!("  {more} more: REGION HOMES lists all"))));
    lines
}

/// Returns how far the primaries with these statuses lag behind a region, if they have seen it.
pub(super) fn lag_of(region: &str, nodes: &[Value]) -> Option<f64> {
    Some(Peer::of(region, nodes).lag_seconds).filter(|lag| *lag < UNKNOWN_SECONDS)
}

/// Returns the other regions that a node knows, from its status.
pub(super) fn peers(status: &Value) -> Vec<&str> {
    links(status, "in").filter_map(|link| link["from"].as_str()).collect()
}

/// Returns the link to a region, from a node's status.
pub(super) fn link_to<'a>(status: &'a Value, name: &str) -> Option<&'a Value> {
    links(status, "out").find(|link| link["to"] == name)
}

fn links<'a>(status: &'a Value, direction: &str) -> impl Iterator<Item = &'a Value> {
    status["links"][direction].as_array().into_iter().flatten()
}

/// Returns the regions that any of the nodes knows, each once.
fn names(nodes: &[Value]) -> Vec<String> {
    let mut names: Vec<_> = nodes.iter().flat_map(peers).map(str::to_owned).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Another region, as all primaries of one region together see it.
#[derive(Debug, PartialEq)]
struct Peer {
    name: String,
    /// Whether every primary receives from it and sends to it.
    up: bool,
    /// The states of its links in both directions, at any primary.
    states: Vec<String>,
    lag_seconds: f64,
    rtt_seconds: Option<f64>,
    /// How many slots of a clone are done, and of how many.
    clone: Option<(u64, u64)>,
    /// How many records still have to be sent there, at most.
    records_to_go: u64,
    /// How old its writes were that arrived last.
    delay_seconds: Option<f64>,
    /// When the links were paused, in seconds since 1970, and by which command.
    paused: Option<(f64, String)>,
    /// The most bytes per second that are sent there.
    limit: Option<u64>,
    /// Whether it has other rules about what leaves a region.
    prefixes_differ: bool,
    /// Why the link to it, and the link from it, ended or could not begin, at any primary.
    errors: [BTreeSet<String>; 2],
}

impl Peer {
    fn of(name: &str, nodes: &[Value]) -> Self {
        let of = |direction: &'static str, key: &'static str| {
            nodes.iter().flat_map(move |node| links(node, direction)).filter(move |link| link[key] == name)
        };
        let both = || of("in", "from").chain(of("out", "to"));
        let mut states: Vec<_> = both().filter_map(|link| link["state"].as_str()).map(str::to_owned).collect();
        states.sort_unstable();
        states.dedup();
        let clones = of("in", "from")
            .map(|link| &link["clone"])
            .filter_map(|clone| Some((clone["slots"].as_u64()?, clone["of"].as_u64()?)));
        Self {
            name: name.to_owned(),
            up: both().all(|link| link["up"] == true) && both().count() == 2 * nodes.len(),
            states,
            lag_seconds: of("in", "from").filter_map(|link| link["lag_seconds"].as_f64()).fold(0.0, f64::max),
            rtt_seconds: of("out", "to").filter_map(|link| link["rtt_seconds"].as_f64()).reduce(f64::min),
            records_to_go: of("out", "to").filter_map(|link| link["records_to_go"].as_u64()).sum(),
            delay_seconds: of("in", "from").filter_map(|link| link["delay_seconds"].as_f64()).reduce(f64::max),
            clone: clones.reduce(|one, other| (one.0 + other.0, one.1 + other.1)),
            paused: both().find_map(|link| {
                let paused = &link["paused"];
                Some((paused["since"].as_f64()?, paused["by"].as_str()?.to_owned()))
            }),
            prefixes_differ: of("in", "from").any(|link| link["prefixes_differ"] == true),
            errors: [of("out", "to"), of("in", "from")]
                .map(|links| links.filter_map(|link| link["last_error"].as_str()).map(str::to_owned).collect()),
            limit: of("out", "to").find_map(|link| link["limit_bytes_per_second"].as_u64()),
        }
    }

    fn line(&self) -> Line {
        let (style, up) = match (&self.paused, self.up) {
            (Some(_), _) => (Style::Warn, "paused"),
            (None, true) => (Style::Good, "up"),
            (None, false) => (Style::Bad, "down"),
        };
        let line = Line::default().left(Style::Bold, 18, &format!("  {}", self.name)).left(style, 8, up);
        let lag =
            if self.lag_seconds < UNKNOWN_SECONDS { format!("{:.3} s", self.lag_seconds) } else { "unknown".into() };
        let line = line.right(Style::Plain, 12, &lag);
        let rtt = self.rtt_seconds.map_or_else(|| "-".to_owned(), |rtt| format!("{:.1} ms", rtt * 1e3));
        let line = line.right(Style::Plain, 12, &rtt).with(Style::Dim, format!("   {}", self.states.join(", ")));
        let line = match self.clone {
            Some((slots, of)) => line.with(Style::Warn, format!("   clone: {slots} of {of} slots")),
            None => line,
        };
        let line = match self.delay_seconds.filter(|_| self.up && self.lag_seconds >= BEHIND_SECONDS) {
            Some(delay) => line.with(Style::Warn, format!("   last writes arrived after {delay:.1} s")),
            None => line,
        };
        let is_behind = self.up && self.records_to_go >= BEHIND_RECORDS;
        let line =
            if is_behind { line.with(Style::Warn, format!("   {} records to go", self.records_to_go)) } else { line };
        let line = match self.limit {
            Some(limit) => line.with(Style::Plain, format!("   at most {} per second", Size::bytes(limit))),
            None => line,
        };
        let line = if self.prefixes_differ { line.with(Style::Warn, "   other [[prefix]] rules") } else { line };
        match &self.paused {
            Some((since, by)) => {
                let minutes = (now().as_secs_f64() - since).max(0.0) / 60.0;
                line.with(Style::Warn, format!("   for {minutes:.0} min, by: {by}"))
            }
            None => line,
        }
    }

    fn error_lines(&self) -> impl Iterator<Item = Line> {
        ["sending", "receiving"].into_iter().zip(&self.errors).flat_map(|(way, errors)| {
            errors.iter().map(move |error| Line::default().with(Style::Warn, format!("    last error {way}: {error}")))
        })
    }

    fn json(&self) -> Value {
        let clone = self.clone.map(|(slots, of)| json!({ "slots": slots, "of": of }));
        json!({
            "name": self.name, "up": self.up, "states": self.states, "lag_seconds": self.lag_seconds,
            "rtt_seconds": self.rtt_seconds, "clone": clone, "limit_bytes_per_second": self.limit,
            "prefixes_differ": self.prefixes_differ, "records_to_go": self.records_to_go,
            "delay_seconds": self.delay_seconds, "last_errors": { "out": self.errors[0], "in": self.errors[1] },
            "paused": self.paused.as_ref().map(|(since, by)| json!({ "since": since, "by": by })),
        })
    }
}

fn head(region: &str, primaries: &[Value], complete: bool, peers: usize) -> Line {
    let line = Line::default().left(Style::Bold, 24, region);
    if primaries.is_empty() {
        return line.with(Style::Bad, "no primary answers");
    }
    if peers == 0 {
        return line.with(Style::Dim, "alone");
    }
    let line = line.right(Style::Dim, 12, "lag").right(Style::Dim, 12, "round trip");
    if complete { line } else { line.with(Style::Warn, "   not complete yet") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Peer, names};

    #[test]
    fn a_region_is_as_far_behind_as_its_slowest_primary() {
        let node = |up: bool, lag: f64, slots: u64| {
            json!({ "links": {
                "in": [{ "from": "eu-west", "up": up, "state": "cloning", "lag_seconds": lag,
                     "clone": { "slots": slots, "of": 8_192 } }],
                "out": [{ "to": "eu-west", "up": true, "state": "tailing", "rtt_seconds": lag / 10.0 }],
            } })
        };
        let nodes = [node(true, 0.5, 100), node(true, 2.0, 300)];
        assert_eq!(names(&nodes), ["eu-west"]);
        let peer = Peer::of("eu-west", &nodes);
        assert_eq!((peer.up, peer.lag_seconds, peer.rtt_seconds), (true, 2.0, Some(0.05)));
        assert_eq!((peer.states.join(" "), peer.clone), ("cloning tailing".to_owned(), Some((400, 16_384))));
        assert!(!Peer::of("eu-west", &[node(true, 0.0, 0), node(false, 0.0, 0)]).up);
        assert!(!Peer::of("eu-west", &[node(true, 0.0, 0), json!({})]).up, "one primary does not know the region");
    }

    #[test]
    fn progress_is_the_sum_of_the_records_to_go_and_the_longest_delay() {
        let node = |records: u64, delay: Option<f64>| {
            json!({ "links": {
                "in": [{ "from": "eu-west", "up": true, "lag_seconds": 60.0, "delay_seconds": delay }],
                "out": [{ "to": "eu-west", "up": true, "records_to_go": records }],
            } })
        };
        let peer = Peer::of("eu-west", &[node(700, Some(12.0)), node(500, Some(31.0)), node(0, None)]);
        assert_eq!((peer.records_to_go, peer.delay_seconds, peer.lag_seconds), (1_200, Some(31.0), 60.0));
    }
}
