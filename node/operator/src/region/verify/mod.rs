//! `meridian region verify`: checks whether regions hold the same data, and shows where not. `--repair` fixes the
//! differences.
//!
//! Links bring every write to every region, and `seen` says what has arrived. Whether this is *true* is another
//! question, for an operator after an accident, or before a region is given up. This command answers it from outside,
//! as a client of all regions at once, with REGION DIGEST and REGION ROWS of their primaries. It relies only on what
//! lies in memory.
//!
//! ```text
//! look      from digests of all slots to the rows of a few keys
//! compare   what differs, and in what way (pure; explains the rules)
//! repair    copies the newest version to regions that lack it
//! report    describes the result
//! ```
//!
//! # What "agree" means
//! Readers see the same in all regions. Every key whose value does not expire within a minute has the same value,
//! expiry and stamp everywhere, as of the moment of the comparison. Memory may differ in what readers do not see, and
//! replicas are not asked. A key that a region has evicted is missing there, and is reported: a program cannot tell
//! whether that is intended.
//!
//! # Cost
//! Each node hashes all that it holds once, at some 200 ns per entry, in steps of a few milliseconds between which it
//! serves its clients. If regions agree, each sends 20 bytes for 16 slots, however much they hold.
//!
//! Not included: replicas, and keys beyond [`DIFFERENCES_MAX`](super::limits::DIFFERENCES_MAX) in one run.

mod compare;
mod look;
mod repair;
mod report;

use std::{process::ExitCode, time::Duration};

use clap::Args;
use config::PeerAddress;
use serde_json::json;

use self::{
    look::{Findings, RegionComparison},
    repair::Mended,
};
use super::{
    connection::{ConnectionArgs, Dialler},
    contact::{Region, meet},
};
use crate::{
    UsageError,
    cluster::output::{ChangeArgs, Output},
};

/// Compare the data of regions, and show where they differ
///
/// Digests of all slots are compared, and where they differ, the keys: each is missing, older or in conflict in some
/// region. Writes that are still on their way are waited for. --repair shows its plan, asks, and merges the newest
/// version of each key into the regions that lack it. Then it compares again, and says what is left and why: a key that
/// may have been deleted is never restored. Exit codes: 0 the regions agree (after the repair, if one was requested), 1
/// they differ or cannot be reached, 2 wrong usage.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Any node of each region, by its address for clients; several of one region are allowed
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    nodes: Vec<PeerAddress>,

    /// Repair the differences
    #[arg(long)]
    repair: bool,

    /// The most keys to list
    #[arg(long, value_name = "KEYS", default_value_t = 100)]
    limit: usize,

    /// How long to wait for writes that may be on their way
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = config::values::duration::parse)]
    patience: Duration,

    #[command(flatten)]
    change: ChangeArgs,

    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) async fn run(args: VerifyArgs) -> anyhow::Result<ExitCode> {
    let (mut output, consent) = (args.change.output(), args.change.consent());
    let dialler = args.connection.dialler()?;
    let mut regions = meet(&dialler, &args.nodes).await?;
    if let [region] = &regions[..] {
        let name = &region.identity.name;
        return Err(UsageError::new(format!("all of these nodes are in {name}: name one of another region too")).into());
    }
    let findings = look(&args, &mut regions, &mut output).await?;
    print(&findings, &regions, &dialler, args.limit, &mut output)?;
    if !(args.repair && repair::is_due(&findings) && output.agree(&repair::plan(&findings, &regions), consent)?) {
        return Ok(exit_code(&findings));
    }
    let attempts = repair::mend(&findings, &mut regions, &mut output).await?;
    let mut after = look(&args, &mut regions, &mut output).await?;
    let mended = Mended::judge(&attempts, &mut after);
    output.table(&[mended.line()], &json!({ "mended": mended.json() }))?;
    print(&after, &regions, &dialler, args.limit, &mut output)?;
    Ok(exit_code(&after))
}

async fn look(args: &VerifyArgs, regions: &mut [Region], output: &mut Output) -> anyhow::Result<Findings> {
    RegionComparison { regions, patience: args.patience }.look(output).await
}

fn print(
    findings: &Findings,
    regions: &[Region],
    dialler: &Dialler,
    limit: usize,
    output: &mut Output,
) -> anyhow::Result<()> {
    let lines = report::lines(findings, regions, dialler.traffic(), limit);
    Ok(output.table(&lines, &json!({ "result": report::json(findings, regions, dialler.traffic(), limit) }))?)
}

fn exit_code(findings: &Findings) -> ExitCode {
    if findings.agree() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
