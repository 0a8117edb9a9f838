//! Runs FLUSHALL at all primaries of a region, as one operation on every key.

use operator::terminal::Style;
use scenario::history::{Action, ClientId, Operation, Outcome, RegionIndex};

use super::{client::Client, limits, run::Run, targets};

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
        if let Err(error) = client.run_at(node.redis, &["FLUSHALL"], false, limits::ANSWER_MAX).await {
            run.say(Style::Warn, format!("{} does not flush: {error}", node.name));
            outcome = Outcome::Unknown(error.to_string());
        }
    }
    let (region, returned) = (RegionIndex(u8::try_from(index)?), run.now());
    for key in run.scenario.load.all_keys(&run.places()) {
        let (client, action, outcome) = (ClientId(u16::MAX), Action::Flush, outcome.clone());
        run.note(Operation { client, region, key, called, returned, action, outcome });
    }
    Ok(())
}
