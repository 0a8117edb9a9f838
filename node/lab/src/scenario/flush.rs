//! Runs FLUSHALL at all primaries of a region.

use operator::terminal::Style;
use scenario::history::{ClientId, Flush, Outcome, RegionIndex};

use super::{client::Client, run::Run, targets};

/// Flushes a region, and records it. If a primary does not answer, the outcome is unknown.
///
/// # Errors
/// If the primaries of the region are unknown.
pub(super) async fn flush(run: &Run<'_>, region: &str) -> anyhow::Result<()> {
    let index = targets::index_of(run.plan, region)?;
    let called = run.now();
    let primaries = targets::primaries(run, index).await?;
    let mut outcome = Outcome::Done;
    for node in run.plan.regions[index].nodes.iter().filter(|node| primaries.contains(&node.name)) {
        let mut client = Client::new(vec![node.redis]);
        if let Err(error) = client.ask_at(node.redis, 0, &["FLUSHALL"]).await {
            run.say(Style::Warn, format!("{} does not flush: {error}", node.name));
            outcome = Outcome::Unknown(error.to_string());
        }
    }
    let (region, returned) = (RegionIndex(u8::try_from(index)?), run.now());
    let flush = Flush { client: ClientId(u16::MAX), region, database: None, numbers: None, called, returned, outcome };
    run.history.borrow_mut().flushes.push(flush);
    Ok(())
}
