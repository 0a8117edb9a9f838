//! Expectations of a run, one sentence each.
//!
//! ```text
//! converged within 5s                           this soon after load and timeline, all regions hold the same data
//! converged within 5s in eu-west, ap-south      these regions do; the others are not judged at the end
//! verified                                      after that, `meridian region verify` finds no difference
//! no stale read                                 no read was older than what its region had seen, deleted or expired
//! no lost write                                 each acknowledged write is accounted for
//! lag below 400ms                               at the end, on every link between judged regions
//! lag below 400ms on us-east -> eu-west         on this link
//! lag always below 2s on us-east -> ap-south    all the time
//! lag once above 2s on us-east -> eu-west       at least once
//! serves 99% in eu-west                         this share of its clients' operations succeeded
//! no pause above 3s in us-east                  its clients never waited longer for any success
//! alert MeridianLinkDown fires                  at least once, in a real Prometheus
//! alert MeridianLinkDown resolves               it has fired, and no longer does at the end
//! alert MeridianLinkDown is silent              never
//! ```
//! Every oracle judges every run, whatever is expected. `no stale read` and `no lost write` only say which promises the
//! file is about.

use std::{fmt, str::FromStr, time::Duration};

use config::{RegionName, values::duration};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::target::LinkPath;

/// An expectation.
#[derive(Clone, Debug, PartialEq)]
pub enum Expectation {
    /// Regions hold the same data soon after the end; all regions if none is named.
    Converged {
        /// How soon.
        within: Duration,
        /// Which regions.
        regions: Vec<RegionName>,
    },
    /// `meridian region verify` finds no difference.
    Verified,
    /// The oracles of reads have found no violation.
    NoStaleRead,
    /// The oracles of writes have found no violation.
    NoLostWrite,
    /// A bound on the lag of links.
    Lag(Lag),
    /// This share of the operations succeeded.
    Serves {
        /// The share, in percent.
        percent: u8,
        /// In which region; in all if none is named.
        region: Option<RegionName>,
    },
    /// Clients never waited longer for any operation to succeed.
    NoPause {
        /// The longest allowed time.
        above: Duration,
        /// In which region; in each region with clients if none is named.
        region: Option<RegionName>,
    },
    /// An alert fires, resolves or stays silent.
    Alert {
        /// The name of the alert.
        name: String,
        /// What it must do.
        course: AlertCourse,
    },
}

/// What an alert does during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertCourse {
    /// It fires at least once.
    Fires,
    /// It fires, but not at the end.
    Resolves,
    /// It never fires.
    Silent,
}

impl AlertCourse {
    const fn words(self) -> &'static str {
        match self {
            Self::Fires => "fires",
            Self::Resolves => "resolves",
            Self::Silent => "is silent",
        }
    }
}

/// A bound on lag.
#[derive(Clone, Debug, PartialEq)]
pub struct Lag {
    /// When the bound must hold.
    pub when: When,
    /// Whether the lag must be below the bound. Otherwise it must be above.
    pub below: bool,
    /// The bound.
    pub bound: Duration,
    /// On which link; on every link if none is named.
    pub on: Option<LinkPath>,
}

/// When a bound must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// At the end of the run, or at the time of the event.
    Then,
    /// At every measurement.
    Always,
    /// At one measurement at least.
    Once,
}

/// A sentence that is not a valid expectation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidExpectation {
    /// Not an expectation of a run.
    #[error(
        "not an expectation: write `converged within 5s`, `verified`, `no stale read`, `no lost write`, `lag \
         below 400ms`, `serves 99% in us-east`, `no pause above 3s in us-east`, `alert NAME fires`, `alert \
         NAME resolves` or `alert NAME is silent`"
    )]
    Sentence,
    /// Not a valid bound on lag.
    #[error(
        "write lag [always|once] below|above DURATION [on REGION -> REGION], such as lag above 2s on us-east -> eu-west"
    )]
    Lag,
}

impl Expectation {
    /// Returns the regions that the expectation names.
    pub fn regions(&self) -> Vec<&RegionName> {
        match self {
            Self::Converged { regions, .. } => regions.iter().collect(),
            Self::Lag(lag) => lag.on.as_ref().map(LinkPath::ends).unwrap_or_default(),
            Self::Serves { region, .. } | Self::NoPause { region, .. } => region.iter().collect(),
            Self::Verified | Self::NoStaleRead | Self::NoLostWrite | Self::Alert { .. } => Vec::new(),
        }
    }
}

impl FromStr for Expectation {
    type Err = InvalidExpectation;

    fn from_str(text: &str) -> Result<Self, InvalidExpectation> {
        let words: Vec<_> = text.split_whitespace().collect();
        match words[..] {
            ["converged", "within", within, ref rest @ ..] => converged(within, rest),
            ["verified"] => Some(Self::Verified),
            ["no", "stale", "read"] => Some(Self::NoStaleRead),
            ["no", "lost", "write"] => Some(Self::NoLostWrite),
            ["no", "pause", "above", above, ref rest @ ..] => no_pause(above, rest),
            ["lag", ..] => return text.parse().map(Self::Lag),
            ["serves", percent, ref rest @ ..] => serves(percent, rest),
            ["alert", name, ref rest @ ..] => [AlertCourse::Fires, AlertCourse::Resolves, AlertCourse::Silent]
                .into_iter()
                .find(|course| course.words() == rest.join(" "))
                .map(|course| Self::Alert { name: name.to_owned(), course }),
            _ => None,
        }
        .ok_or(InvalidExpectation::Sentence)
    }
}

fn converged(within: &str, rest: &[&str]) -> Option<Expectation> {
    let regions = match rest {
        [] => Vec::new(),
        ["in", names @ ..] => {
            let names = names.join(" ");
            names.split(',').map(|name| name.trim().parse().ok()).collect::<Option<_>>()?
        }
        _ => return None,
    };
    Some(Expectation::Converged { within: duration::parse(within).ok()?, regions })
}

fn no_pause(above: &str, rest: &[&str]) -> Option<Expectation> {
    Some(Expectation::NoPause { above: duration::parse(above).ok()?, region: in_region(rest)? })
}

/// Parses nothing, or `in` and the name of a region.
fn in_region(rest: &[&str]) -> Option<Option<RegionName>> {
    match rest {
        [] => Some(None),
        ["in", name] => Some(Some(name.parse().ok()?)),
        _ => None,
    }
}

fn serves(percent: &str, rest: &[&str]) -> Option<Expectation> {
    let region = in_region(rest)?;
    let percent = percent.strip_suffix('%')?.parse().ok().filter(|percent| *percent <= 100)?;
    Some(Expectation::Serves { percent, region })
}

impl FromStr for Lag {
    type Err = InvalidExpectation;

    fn from_str(text: &str) -> Result<Self, InvalidExpectation> {
        let parse = || {
            let mut words = text.split_whitespace().peekable();
            (words.next()? == "lag").then_some(())?;
            let when = match *words.peek()? {
                "always" => When::Always,
                "once" => When::Once,
                _ => When::Then,
            };
            if when != When::Then {
                words.next();
            }
            let below = match words.next()? {
                "below" => true,
                "above" => false,
                _ => return None,
            };
            let bound = duration::parse(words.next()?).ok()?;
            let on = match words.next() {
                None => None,
                Some("on") => Some(words.collect::<Vec<_>>().join(" ").parse().ok()?),
                Some(_) => return None,
            };
            Some(Self { when, below, bound, on })
        };
        parse().ok_or(InvalidExpectation::Lag)
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when = match self.when {
            When::Then => "",
            When::Always => "always ",
            When::Once => "once ",
        };
        let side = if self.below { "below" } else { "above" };
        write!(f, "lag {when}{side} {}", duration::display(self.bound))?;
        self.on.as_ref().map_or(Ok(()), |link| write!(f, " on {link}"))
    }
}

impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Converged { within, regions } => {
                write!(f, "converged within {}", duration::display(*within))?;
                let names: Vec<_> = regions.iter().map(RegionName::as_str).collect();
                if names.is_empty() { Ok(()) } else { write!(f, " in {}", names.join(", ")) }
            }
            Self::Verified => f.write_str("verified"),
            Self::NoStaleRead => f.write_str("no stale read"),
            Self::NoLostWrite => f.write_str("no lost write"),
            Self::Lag(lag) => lag.fmt(f),
            Self::Serves { percent, region } => {
                write!(f, "serves {percent}%")?;
                region.as_ref().map_or(Ok(()), |region| write!(f, " in {region}"))
            }
            Self::NoPause { above, region } => {
                write!(f, "no pause above {}", duration::display(*above))?;
                region.as_ref().map_or(Ok(()), |region| write!(f, " in {region}"))
            }
            Self::Alert { name, course } => write!(f, "alert {name} {}", course.words()),
        }
    }
}

impl<'de> Deserialize<'de> for Expectation {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

impl Serialize for Expectation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::{Expectation, InvalidExpectation};

    #[test]
    fn every_expectation_is_displayed_as_it_was_written() {
        for text in [
            "converged within 5s",
            "converged within 1m 30s in eu-west, ap-south",
            "verified",
            "no stale read",
            "no lost write",
            "lag below 400ms",
            "lag always below 2s on us-east -> ap-south",
            "lag once above 2s on us-east -> eu-west",
            "serves 99% in eu-west",
            "serves 90%",
            "no pause above 3s in us-east",
            "no pause above 500ms",
            "alert MeridianLinkDown fires",
            "alert MeridianLinkDown resolves",
            "alert MeridianLinkDown is silent",
        ] {
            let read = text.replace("1m 30s", "90s").parse::<Expectation>().map(|expected| expected.to_string());
            assert_eq!(read, Ok(text.to_owned()));
        }
    }

    #[test]
    fn invalid_expectations_are_refused() {
        for text in ["", "converged", "converged within soon", "no stale", "serves 101%", "serves", "alert fires"] {
            assert_eq!(text.parse::<Expectation>(), Err(InvalidExpectation::Sentence), "{text}");
        }
        for text in ["lag", "lag below", "lag never below 1s", "lag below 1s on us-east"] {
            assert_eq!(text.parse::<Expectation>(), Err(InvalidExpectation::Lag), "{text}");
        }
    }
}
