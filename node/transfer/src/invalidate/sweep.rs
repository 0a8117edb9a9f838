//! Sweeps: ending all keys of a rule.
//!
//! Fills stay in their region, so each region has to be searched. The copy that follows the log writes an order into the
//! [ledger](super::ledger), and any copy that reaches a region carries it out there: after a cut, when the order arrives.
//!
//! A reader may have read a row before it changed, and store it after the search has passed. No tombstone stops that
//! fill, so the search is repeated after the hold.

use anyhow::{Result, bail};
use operator::region::connection::Dialler;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Job,
    ledger::{Ledger, Order},
    limits::{RETRY_PAUSE, TICK},
    region::{self, Primaries},
    rules::Rule,
};
use crate::{backlog::Key, listing::Listing, servers::Servers};

/// Carries out the orders in one region. If it `watches`, it also reports the regions that owe a sweep.
pub(super) async fn serve(job: &Job, dialler: &Dialler, seed: &str, watches: bool) {
    let (mut servers, mut told) = (None, String::new());
    loop {
        let serving = async {
            let servers = match &mut servers {
                Some(servers) => servers,
                none => none.insert(region::connect(dialler, seed, &job.rules).await?),
            };
            let mut watching = servers.another();
            tokio::select! {
                failure = obey(job, servers) => failure,
                failure = watch(job, &mut watching), if watches => failure,
            }
        };
        let Err(error) = serving.await;
        let error = format!("{error:#}");
        if told != error {
            tracing::warn!(error, to = seed, "cannot look after the sweeps of a region; trying again");
        }
        told = error;
        sleep(RETRY_PAUSE).await;
    }
}

async fn obey(job: &Job, servers: &mut Servers) -> Result<!> {
    servers.refresh().await;
    let region = region::report(servers, 0).await?.region.name;
    loop {
        let (ledger, mut done) = (Ledger::read(servers, &job.name).await?, Ledger::default());
        let owed: Vec<_> = job.rules.iter().filter_map(|rule| Some((rule, ledger.owed(&region, rule)?))).collect();
        if !owed.is_empty() {
            let (primaries, again) = (Primaries::of(servers).await?, Instant::now() + job.hold);
            let mut keys = search(servers, &owed).await?;
            sleep_until(again).await;
            keys += search(servers, &owed).await?;
            primaries.until_safe(servers, false).await?;
            owed.iter().for_each(|(rule, order)| done.set_swept(&region, rule, order));
            done.write(servers, &job.name).await??;
            tracing::info!(region, keys, rules = owed.len(), "all keys of rules have ended");
        }
        sleep(TICK).await;
    }
}

/// Deletes the keys that fit the rules. Returns their number.
async fn search(servers: &mut Servers, owed: &[(&Rule, Order<'_>)]) -> Result<usize> {
    let databases = owed.iter().map(|(rule, _)| rule.database).collect();
    let (mut listing, mut count) = (Listing::with_fills(servers, databases).await?, 0);
    let fits = |key: &Key| {
        owed.iter().any(|(rule, order)| rule.database == key.database && rule.key.matches(&key.name, order.kinds()))
    };
    while let Some(mut keys) = listing.next(servers).await? {
        keys.retain(fits);
        count += keys.len();
        if let Some(refusal) = region::delete(servers, &keys).await? {
            bail!(refusal);
        }
    }
    Ok(count)
}

async fn watch(job: &Job, servers: &mut Servers) -> Result<!> {
    loop {
        let (report, ledger) = (region::report(servers, 0).await?, Ledger::read(servers, &job.name).await?);
        let regions = report.links.out.into_iter().map(|link| link.to).chain([report.region.name]);
        let owes = |region: &String| job.rules.iter().any(|rule| ledger.owed(region, rule).is_some());
        job.status.note_owing(regions.map(|region| (owes(&region), region)));
        sleep(4 * TICK).await;
    }
}
