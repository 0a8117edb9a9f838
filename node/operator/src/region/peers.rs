//! `meridian region add`, `remove`, `pause`, `resume` and `limit`: change the links with another region, in each of the
//! regions that are named.
//!
//! Each region decides for itself which regions it is linked with, since regions share no consensus. So a command asks
//! one node of each region, and waits until the region's primaries show the change. After an interruption, run the same
//! command again: repeating a finished change does no harm.

use std::{env, fs, process::ExitCode};

use anyhow::Context as _;
use clap::Args;
use clock::RegionId;
use config::{PeerAddress, RegionName, Size};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    WhereArgs,
    contact::{Region, meet},
    limits::{CHANGE_MAX, CHANGE_POLL},
    status,
};
use crate::{
    cluster::output::Plan,
    terminal::{Line, Style},
};

/// Link regions with another one, while all of them run
///
/// The new region lists the others in its own configuration files; this command adds it to each of the others. It
/// clones the nearest region, and then receives the writes of all: see `meridian region status`. If the region is
/// already known, this changes the addresses at which it is reached.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// The name of the region, as in its certificate
    name: RegionName,

    /// The number of the region, 1 to 63
    #[arg(long, value_parser = region_id)]
    id: RegionId,

    /// The address of one of its gateways; repeat it for more
    #[arg(long, value_name = "HOST:PORT")]
    addr: Vec<PeerAddress>,

    #[command(flatten)]
    common: WhereArgs,
}

/// End the links with a region for good, while the others run
///
/// The other regions no longer wait for it before they forget deletes. If it is added again, it counts as a new region:
/// it continues in a new incarnation, and nothing that was deleted in its absence comes back.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// The name of the region
    name: RegionName,

    #[command(flatten)]
    common: WhereArgs,
}

/// Pause the links with a region, without removing it
///
/// For maintenance of a region or of the network: nothing is sent there or accepted from there until `meridian region
/// resume`. Its alerts are silent, `region status` shows when and by which command it was paused, and the writes that
/// it misses are kept for it, as during a cut.
#[derive(Debug, Args)]
pub struct PauseArgs {
    /// The name of the region
    name: RegionName,

    #[command(flatten)]
    common: WhereArgs,
}

/// Resume links that were paused
#[derive(Debug, Args)]
pub struct ResumeArgs {
    /// The name of the region that the links lead to
    name: RegionName,

    #[command(flatten)]
    common: WhereArgs,
}

/// Limit the bytes per second that are sent to a region
///
/// Writes above the limit wait in no queue: of each key only the latest value is sent, and the lag shows how far behind
/// the region is.
#[derive(Debug, Args)]
pub struct LimitArgs {
    /// The name of the region
    name: RegionName,

    /// Bytes per second from each region that --nodes names, such as 10mb; 0 removes the limit
    rate: Size,

    #[command(flatten)]
    common: WhereArgs,
}

/// A change to make in each region.
struct Change<'a> {
    /// The plan, for a person; the names of the regions follow.
    text: String,
    words: Vec<&'a str>,
    /// Returns whether the status of a primary shows the change.
    is_done: &'a dyn Fn(&Value) -> bool,
    /// The result, for a person; the names of the regions come first.
    result: String,
}

pub(super) async fn add(args: AddArgs) -> anyhow::Result<ExitCode> {
    let (id, addrs) = (args.id.to_string(), args.addr.iter().map(ToString::to_string).collect::<Vec<_>>());
    let name = args.name.as_str();
    let mut words = vec!["REGION", "ADD", name, &id];
    words.extend(addrs.iter().map(String::as_str));
    let reached = if addrs.is_empty() { "the configured addresses".to_owned() } else { addrs.join(", ") };
    let text = format!("Add {name} (id {id}, reached at {reached}) in");
    let is_done = |status: &Value| status::peers(status).contains(&name);
    carry_out(&Change { text, words, is_done: &is_done, result: format!("linked with {name}") }, &args.common).await
}

pub(super) async fn remove(args: RemoveArgs) -> anyhow::Result<ExitCode> {
    let name = args.name.as_str();
    let (text, words) = (format!("Remove {name} in"), vec!["REGION", "REMOVE", name]);
    let is_done = |status: &Value| !status::peers(status).contains(&name);
    carry_out(&Change { text, words, is_done: &is_done, result: format!("no longer linked with {name}") }, &args.common)
        .await
}

pub(super) async fn pause(args: PauseArgs) -> anyhow::Result<ExitCode> {
    let (name, by) = (args.name.as_str(), format!("meridian region pause {}, {}", args.name, operator()));
    let (text, words) = (format!("Pause the links with {name} in"), vec!["REGION", "PAUSE", name, &by]);
    let is_done = |status: &Value| status::link_to(status, name).is_some_and(|link| !link["paused"].is_null());
    carry_out(&Change { text, words, is_done: &is_done, result: format!("paused the links with {name}") }, &args.common)
        .await
}

pub(super) async fn resume(args: ResumeArgs) -> anyhow::Result<ExitCode> {
    let name = args.name.as_str();
    let (text, words) = (format!("Resume the links with {name} in"), vec!["REGION", "RESUME", name]);
    let is_done = |status: &Value| status::link_to(status, name).is_some_and(|link| link["paused"].is_null());
    carry_out(&Change { text, words, is_done: &is_done, result: format!("linked with {name} again") }, &args.common)
        .await
}

pub(super) async fn limit(args: LimitArgs) -> anyhow::Result<ExitCode> {
    let (name, rate) = (args.name.as_str(), args.rate.as_u64());
    let (text, bytes) = (format!("Send at most {} per second to {name} from", args.rate), rate.to_string());
    let wanted = (rate > 0).then_some(rate);
    let is_done = |status: &Value| {
        status::link_to(status, name).is_some_and(|link| link["limit_bytes_per_second"].as_u64() == wanted)
    };
    let result = if rate == 0 {
        format!("without a limit to {name}")
    } else {
        format!("limited to {} per second to {name}", args.rate)
    };
    let words = vec!["REGION", "LIMIT", name, &bytes];
    carry_out(&Change { text, words, is_done: &is_done, result }, &args.common).await
}

/// Returns the user and host that run this command, to be shown in the status later.
fn operator() -> String {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}@{}", env::var("USER").unwrap_or_else(|_| "unknown".to_owned()), host.trim())
}

async fn carry_out(change: &Change<'_>, args: &WhereArgs) -> anyhow::Result<ExitCode> {
    let mut output = args.change.output();
    let mut regions = meet(&args.connection.dialler()?, &args.nodes).await?;
    let names: Vec<_> = regions.iter().map(|region| region.identity.name.clone()).collect();
    let lines = vec![Line::default().with(Style::Plain, format!("{} {}.", change.text, names.join(", ")))];
    let plan = Plan { lines, json: json!({ "words": change.words, "regions": names }) };
    if !output.agree(&plan, args.change.consent())? {
        return Ok(ExitCode::SUCCESS);
    }
    for (done, region) in regions.iter_mut().enumerate() {
        output.progress("regions changed", done, names.len())?;
        change_one(change, region).await?;
    }
    output.progress("regions changed", names.len(), names.len())?;
    output.result(&format!("{}: {}.", names.join(", "), change.result), json!({ "regions": names }))?;
    Ok(ExitCode::SUCCESS)
}

/// Makes the change in a region, and waits until all its primaries show it.
async fn change_one(change: &Change<'_>, region: &mut Region) -> anyhow::Result<()> {
    let words: Vec<&[u8]> = change.words.iter().map(|word| word.as_bytes()).collect();
    let primaries = region.primaries();
    let first = primaries.first().with_context(|| format!("{} serves no slots yet", region.identity.name))?;
    region.ask(first, &words).await?;
    let deadline = Instant::now() + CHANGE_MAX;
    for primary in primaries {
        while !(change.is_done)(&region.status(&primary).await?) {
            let name = &region.identity.name;
            anyhow::ensure!(Instant::now() < deadline, "{name}: {primary} does not show the change; its log says why");
            sleep(CHANGE_POLL).await;
        }
    }
    Ok(())
}

fn region_id(text: &str) -> Result<RegionId, String> {
    let number = text.parse().map_err(|_| "a number from 1 to 63".to_owned())?;
    RegionId::new(number).map_err(|error| error.to_string())
}
