//! `meridian region restamp`: repairs a region whose clock was ahead, by giving its records stamps of the present.
//!
//! Every primary is asked which stamps it holds from the future; the answers are the plan. After the operator agrees,
//! the primaries are restamped one after the other, and the command waits for each. After an interruption, run the same
//! command again: if no stamp lies in the future, there is nothing to do.

use std::process::ExitCode;

use clap::Args;
use node_protocol::resp::Value;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    WhereArgs,
    connection::AskError,
    contact::{Region, meet},
    limits::{CHANGE_POLL, RESTAMP_MAX},
    replies,
};
use crate::{
    cluster::output::Plan,
    terminal::{Line, Style, grouped},
};

/// Repair a region whose clock was ahead, after the clock is set right
///
/// Writes that a region has stamped in the future win over all later ones until time has caught up, and other regions
/// hold its links until then. This command gives values, deletes and expiries stamps of the present, in a new
/// incarnation of the region. Other regions then accept them. Each shard pauses for a moment, and its replicas get a
/// new feed. If several regions have accepted stamps from the future, restamp the one whose clock was furthest ahead
/// last.
#[derive(Debug, Args)]
pub struct RestampArgs {
    #[command(flatten)]
    common: WhereArgs,
}

/// The records of a primary that have stamps from the future.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Found {
    region: String,
    primary: String,
    records: u64,
    slots: u64,
    ahead_ms: u64,
}

pub(super) async fn run(args: RestampArgs) -> anyhow::Result<ExitCode> {
    let mut output = args.common.change.output();
    let mut regions = meet(&args.common.connection.dialler()?, &args.common.nodes).await?;
    let mut found = Vec::new();
    for (index, region) in regions.iter_mut().enumerate() {
        for primary in region.primaries() {
            found.push((index, look(region, &primary).await?));
        }
    }
    found.retain(|(_, found)| found.ahead_ms > 0);
    if found.is_empty() {
        output.result("Nothing lies in the future.", json!({ "restamped": [] }))?;
        return Ok(ExitCode::SUCCESS);
    }
    let all: Vec<_> = found.iter().map(|(_, found)| found.clone()).collect();
    let plan = Plan {
        lines: all.iter().map(line).collect(),
        json: json!({ "restamp": all.iter().map(Found::json).collect::<Vec<_>>() }),
    };
    if !output.agree(&plan, args.common.change.consent())? {
        return Ok(ExitCode::SUCCESS);
    }
    for (done, (index, found)) in found.iter().enumerate() {
        output.progress("primaries restamped", done, all.len())?;
        restamp(&mut regions[*index], &found.primary).await?;
    }
    output.progress("primaries restamped", all.len(), all.len())?;
    let records: u64 = all.iter().map(|found| found.records).sum();
    let text = format!("{} records were given stamps of the present.", grouped(records));
    output.result(&text, json!({ "restamped": all.iter().map(Found::json).collect::<Vec<_>>() }))?;
    Ok(ExitCode::SUCCESS)
}

/// Restamps a primary, and waits until it is done.
async fn restamp(region: &mut Region, primary: &str) -> anyhow::Result<()> {
    region.ask(primary, &[b"REGION", b"RESTAMP"]).await?;
    let deadline = Instant::now() + RESTAMP_MAX;
    loop {
        sleep(CHANGE_POLL).await;
        let why = match look(region, primary).await {
            Ok(Found { ahead_ms: 0, .. }) => return Ok(()),
            Ok(_) => "it still holds stamps from the future; its log says why".to_owned(),
            // The primary continues in a new incarnation, and answers once it has a lease for it.
            Err(error) if error.may_pass() => error.to_string(),
            Err(error) => return Err(error.into()),
        };
        anyhow::ensure!(Instant::now() < deadline, "{} is not restamped: {primary}: {why}", region.identity.name);
    }
}

/// Asks a primary how many of its records have stamps from the future.
async fn look(region: &mut Region, primary: &str) -> Result<Found, AskError> {
    let reply = region.ask(primary, &[b"REGION", b"RESTAMP", b"DRYRUN"]).await?;
    let [records, slots, ahead_ms] = numbers(&reply).ok_or_else(|| AskError::UnexpectedAnswer(primary.to_owned()))?;
    Ok(Found { region: region.identity.name.clone(), primary: primary.to_owned(), records, slots, ahead_ms })
}

/// Returns the numbers from a reply that lists names and numbers.
fn numbers(reply: &Value) -> Option<[u64; 3]> {
    let pairs = replies::list(reply)?;
    let number = |name: &str| {
        let at = pairs.iter().step_by(2).position(|word| replies::text(word).as_deref() == Some(name))?;
        match pairs.get(2 * at + 1)? {
            Value::Integer(number) => u64::try_from(*number).ok(),
            _ => None,
        }
    };
    Some([number("records")?, number("slots")?, number("ahead-ms")?])
}

impl Found {
    fn json(&self) -> serde_json::Value {
        let Self { region, primary, records, slots, ahead_ms } = self;
        json!({
            "region": region, "primary": primary, "records": records, "slots": slots,
            "ahead_seconds": *ahead_ms as f64 / 1e3,
        })
    }
}

fn line(found: &Found) -> Line {
    let (records, slots) = (grouped(found.records), grouped(found.slots));
    let ahead = std::time::Duration::from_millis(found.ahead_ms).as_secs_f64();
    let line = Line::default().with(Style::Bold, format!("{} {}", found.region, found.primary));
    line.with(
        Style::Plain,
        format!("  {records} records of {slots} slots lie in the future, the furthest stamp by {ahead:.3} s"),
    )
}

#[cfg(test)]
mod tests {
    use node_protocol::resp::Value;

    use super::numbers;

    #[test]
    fn numbers_are_found_by_their_names() {
        let pair = |name: &str, number| [Value::Bulk(name.as_bytes().to_vec()), Value::Integer(number)];
        let reply = [pair("slots", 2), pair("another", 9), pair("records", 7), pair("ahead-ms", 3_600_000)];
        assert_eq!(numbers(&Value::Array(reply.concat())), Some([7, 2, 3_600_000]));
        assert_eq!(numbers(&Value::Array(pair("slots", 2).to_vec())), None);
    }
}
