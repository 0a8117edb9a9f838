//! The command-line options of `meridian lab`.
//!
//! An impossible request is refused with a hint at what is possible, since a lab that silently starts something else
//! would be worse than none. Errors in a single flag are found here; those that depend on several flags are found in
//! `plan`.

use std::{path::PathBuf, str::FromStr};

use clap::{Args, value_parser};
use config::{Offset, RegionName};

use super::limits;

/// Starts several regions as real processes on this machine, connected through a simulated WAN, and shows the live lag.
#[derive(Clone, Debug, Args)]
pub struct LabArgs {
    /// The names of the regions, which are numbered in this order
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', default_value = "us-east,eu-west,ap-south")]
    pub(super) regions: Vec<RegionName>,

    /// The number of primaries of each region, which share its slots
    #[arg(
        long,
        value_name = "N",
        default_value = "2",
        value_parser = value_parser!(u16).range(1..=i64::from(limits::NODES_MAX))
    )]
    pub(super) primaries: u16,

    /// The number of replicas of each primary
    #[arg(
        long,
        value_name = "N",
        default_value = "1",
        value_parser = value_parser!(u16).range(0..i64::from(limits::NODES_MAX))
    )]
    pub(super) replicas: u16,

    /// The number of gateway processes of each region, by default 1. A region of one node (--primaries 1 --replicas 0)
    /// has its gateway inside the node instead: that is "embedded" or 0. A single region has one gateway if it has two
    /// nodes, else none
    #[arg(long, value_name = "N", value_parser = gateways)]
    pub(super) gateways: Option<u16>,

    /// The distance between the regions: a preset (lab, world, none), or a WAN file with a link for each pair
    #[arg(long, value_name = "PRESET|FILE", default_value = "lab")]
    pub(super) wan: String,

    /// The first port of the lab: Redis of node i is at BASE+i, its admin port at BASE+100+i, its bus at BASE+700+i;
    /// gateway i at BASE+200+i, its bus at BASE+800+i, its admin port at BASE+900+i; the control port of the WAN at
    /// BASE+300, its routes above that; Prometheus at BASE+100. By default the first of 7000, 8000, ... 32000 at which
    /// all of them are free
    #[arg(long, value_name = "BASE")]
    pub(super) port: Option<u16>,

    /// The folder for configuration, certificates, logs and state; by default a temporary one that is removed at the
    /// end
    #[arg(long, value_name = "FOLDER")]
    pub(super) dir: Option<PathBuf>,

    /// Runs a Prometheus, which must be installed, with the included alert rules, and shows the alerts that fire. A
    /// number makes the rules and the scraping that many times faster
    #[arg(long, value_name = "FASTER", num_args = 0..=1, require_equals = true, default_missing_value = "1",
        value_parser = value_parser!(u64).range(1..=10))]
    pub(super) prometheus: Option<u64>,

    /// Prints one line of JSON once all is ready, and nothing else
    #[arg(long)]
    pub(super) json: bool,

    /// A setting for the configuration file of every node, or of one region's nodes, such as memory.maxmemory=10mb or
    /// us-east:memory.tombstone_budget=4KiB; may be repeated
    #[arg(long, value_name = "[REGION:]KEY=VALUE")]
    pub(super) node_set: Vec<FileSetting>,

    /// The same for gateways that are separate processes, such as gateway.threads=4
    #[arg(long, value_name = "[REGION:]KEY=VALUE")]
    pub(super) gateway_set: Vec<FileSetting>,

    /// A rule for a key prefix in all regions, such as user:,reach=deletes,hold=1s or eu:,regions=eu-west+eu-north; may
    /// be repeated
    #[arg(long, value_name = "PREFIX,KEY=VALUE,...", value_parser = prefix_rule)]
    pub(super) prefix: Vec<toml::Value>,

    /// Offsets the clock of a region on purpose, such as eu-west=-250ms; may be repeated
    #[arg(long, value_name = "REGION=±DURATION")]
    pub(super) clock_offset: Vec<ClockOffset>,

    /// Plays a scenario instead: the file describes regions, load, faults and expectations (see tests/README.md). Ends
    /// with code 0 if all expectations held, with 1 if not
    #[arg(long, value_name = "FILE", help_heading = "Scenario", conflicts_with_all = [
        "regions", "primaries", "replicas", "gateways", "wan", "node_set", "clock_offset", "prometheus"
    ])]
    pub(super) scenario: Option<PathBuf>,

    /// Says that this lab already runs in its own namespaces, where its processes are machines (see `machines`)
    #[arg(long, hide = true, requires = "scenario")]
    pub(super) inside_namespaces: bool,

    /// The random seed that determines the requests of the clients; by default that of the file, or a new one
    #[arg(long, value_name = "N", help_heading = "Scenario", requires = "scenario")]
    pub(super) seed: Option<u64>,

    /// How many times faster than written the load and the timeline run; by default as the file says
    #[arg(long, value_name = "N", help_heading = "Scenario", requires = "scenario",
        value_parser = value_parser!(u32).range(1..=1_000))]
    pub(super) speed: Option<u32>,
}

/// Parses a number of gateways; 0 is a gateway inside the node.
fn gateways(text: &str) -> Result<u16, String> {
    let number = if text == "embedded" { Some(0) } else { text.parse().ok() };
    let number = number.filter(|number| *number <= limits::NODES_MAX);
    number.ok_or_else(|| format!("give a number up to {}, or embedded", limits::NODES_MAX))
}

/// The value of one `--node-set` or `--gateway-set`: a key of a configuration file, and its new value.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct FileSetting {
    /// The region that it applies to; `None` for all regions.
    pub(super) region: Option<RegionName>,
    /// The section.
    pub(super) section: String,
    /// The key in it.
    pub(super) key: String,
    /// The value as TOML, or as text if TOML cannot parse it.
    pub(super) value: toml::Value,
}

impl FromStr for FileSetting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || "write [REGION:]SECTION.KEY=VALUE, such as memory.maxmemory=10mb".to_owned();
        let (path, value) = text.split_once('=').ok_or_else(invalid)?;
        let (region, path) = match path.split_once(':') {
            Some((region, path)) => (Some(region.parse().map_err(|error| format!("{error}"))?), path),
            None => (None, path),
        };
        let (section, key) = path.split_once('.').ok_or_else(invalid)?;
        if section.is_empty() || key.is_empty() {
            return Err(invalid());
        }
        Ok(Self { region, section: section.to_owned(), key: key.to_owned(), value: value_of(value) })
    }
}

/// Parses one `--prefix` into its table in the file of a node.
fn prefix_rule(text: &str) -> Result<toml::Value, &'static str> {
    let mut words = text.split(',');
    let mut rule = toml::Table::from_iter([("starts_with".to_owned(), words.next().unwrap_or_default().into())]);
    for word in words {
        let (key, value) = word.split_once('=').ok_or("write PREFIX,KEY=VALUE, such as user:,reach=deletes")?;
        let value = if key == "regions" { value.split('+').collect::<Vec<_>>().into() } else { value_of(value) };
        rule.insert(key.to_owned(), value);
    }
    Ok(rule.into())
}

/// Parses numbers and booleans as such, and everything else as text, so that no quotes within quotes are needed.
fn value_of(text: &str) -> toml::Value {
    let as_text = || toml::Value::String(text.to_owned());
    let number = text.parse().map(toml::Value::Integer);
    number.or_else(|_| text.parse().map(toml::Value::Boolean)).unwrap_or_else(|_| as_text())
}

/// The value of one `--clock-offset`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ClockOffset {
    /// The region whose clock is offset.
    pub(super) region: RegionName,
    /// How far the clock is ahead.
    pub(super) offset: Offset,
}

impl FromStr for ClockOffset {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || "write REGION=±DURATION, such as eu-west=-250ms".to_owned();
        let (region, offset) = text.split_once('=').ok_or_else(invalid)?;
        let region = region.parse().map_err(|error| format!("{error}"))?;
        Ok(Self { region, offset: offset.parse().map_err(|error| format!("{error}"))? })
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, FromArgMatches, Parser};

    use super::{ClockOffset, FileSetting, LabArgs};

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        lab: LabArgs,
    }

    fn parse(args: &[&str]) -> Result<LabArgs, clap::Error> {
        let matches = Cli::command().try_get_matches_from([&["lab"], args].concat())?;
        Ok(Cli::from_arg_matches(&matches)?.lab)
    }

    #[test]
    fn three_clusters_are_the_default() {
        let args = parse(&[]).unwrap();
        let names: Vec<_> = args.regions.iter().map(|name| name.as_str()).collect();
        assert_eq!(names, ["us-east", "eu-west", "ap-south"]);
        assert_eq!((args.wan.as_str(), args.port, args.json), ("lab", None, false));
        assert_eq!((args.primaries, args.replicas, args.gateways), (2, 1, None));
    }

    #[test]
    fn impossible_options_are_refused_with_a_hint() {
        for (flag, wanted) in
            [("--primaries=0", "1..=99"), ("--replicas=99", "0..99"), ("--gateways=many", "or embedded")]
        {
            let error = parse(&[flag]).unwrap_err().to_string();
            assert!(error.contains(wanted), "{error}");
        }
        let args = parse(&["--primaries=3", "--replicas=2", "--gateways=4"]).unwrap();
        assert_eq!((args.primaries, args.replicas, args.gateways), (3, 2, Some(4)));
        for embedded in ["--gateways=0", "--gateways=embedded"] {
            assert_eq!(parse(&[embedded]).unwrap().gateways, Some(0));
        }
    }

    #[test]
    fn setting_names_a_key_and_optionally_a_region() {
        let all: FileSetting = "memory.maxmemory=10mb".parse().unwrap();
        assert_eq!((all.region, all.section.as_str(), all.key.as_str()), (None, "memory", "maxmemory"));
        assert_eq!(all.value, toml::Value::String("10mb".to_owned()));
        let one: FileSetting = "us-east:memory.stripes=16".parse().unwrap();
        assert_eq!(one.region.unwrap().as_str(), "us-east");
        assert_eq!(one.value, toml::Value::Integer(16));
        for text in ["", "memory.maxmemory", "maxmemory=1", ".a=1", "US:a.b=1"] {
            assert!(text.parse::<FileSetting>().is_err(), "{text}");
        }
    }

    #[test]
    fn clock_offset_has_a_sign() {
        let behind: ClockOffset = "eu-west=-250ms".parse().unwrap();
        assert_eq!((behind.region.as_str(), behind.offset.as_nanos()), ("eu-west", -250_000_000));
        assert!("eu-west".parse::<ClockOffset>().is_err());
        assert!("eu-west=far".parse::<ClockOffset>().is_err());
    }
}
