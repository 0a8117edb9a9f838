//! What happens to the servers of a side while keys are copied: restarts, failovers and evictions.

use std::{
    collections::{HashMap, HashSet},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use super::servers::{Servers, field};

/// The primaries of a target.
#[derive(Debug, Default)]
pub(crate) struct Primaries {
    /// For each process and its history: how many keys it had evicted when it was last asked.
    evicted: HashMap<String, u64>,
}

/// What has happened to a target since it was last asked.
pub(crate) struct Checkup {
    /// Whether a process has become a primary. It may lack keys that were acknowledged.
    pub(crate) has_new_primary: bool,
    pub(crate) evicted: u64,
}

/// The process from which a shard of a source is followed.
pub(crate) struct Run(String);

/// The processes of the primaries of a source, and when they were asked.
pub(crate) struct Runs(HashSet<String>, Instant);

impl Primaries {
    /// Asks all primaries.
    pub(crate) async fn check(&mut self, servers: &mut Servers) -> Result<Checkup> {
        servers.refresh().await;
        let (before, mut checkup) = (std::mem::take(&mut self.evicted), Checkup { has_new_primary: false, evicted: 0 });
        for slot in servers.shards() {
            let info = servers.info(slot, &["server", "stats", "replication"]).await?;
            let name =
                format!("{} {:?}", servers.primary(slot), ["run_id", "master_replid"].map(|it| field(&info, it)));
            let evicted = number(&info, "evicted_keys").unwrap_or(0);
            match before.get(&name) {
                Some(known) => checkup.evicted += evicted.saturating_sub(*known),
                None => checkup.has_new_primary = true,
            }
            self.evicted.insert(name, evicted);
        }
        Ok(checkup)
    }
}

impl Run {
    pub(crate) async fn of(servers: &mut Servers) -> Result<Self> {
        Ok(Self::named_in(&servers.info(0, &["server"]).await?))
    }

    /// Follows the process that answers after a break which has lasted for `away`. `history` is the replication id
    /// before the break, if one is known.
    ///
    /// Fails if the process has other data: copying its state would delete the only copy that is left.
    pub(crate) async fn resume(&mut self, servers: &mut Servers, away: Duration, history: Option<&str>) -> Result<()> {
        let info = servers.info(0, &["server", "replication"]).await?;
        let former = std::mem::replace(self, Self::named_in(&info));
        let is_related =
            history.is_none() || ["master_replid", "master_replid2"].iter().any(|it| field(&info, it) == history);
        ensure!(
            is_related && (former.0 == self.0 || !is_younger(&info, away)),
            "{} has restarted or was replaced, and may have lost keys. The target keeps what it has. To make it equal \
             to that server, run the command again with --overwrite",
            servers.primary(0)
        );
        Ok(())
    }

    fn named_in(info: &str) -> Self {
        Self(field(info, "run_id").unwrap_or_default().to_owned())
    }
}

impl Runs {
    pub(crate) async fn of(servers: &mut Servers) -> Result<Self> {
        let mut runs = Self(HashSet::new(), Instant::now());
        for slot in servers.shards() {
            runs.0.insert(Run::named_in(&servers.info(slot, &["server"]).await?).0);
        }
        Ok(runs)
    }

    /// Fails if a primary has started since then in place of one that has failed.
    pub(crate) async fn check(&self, servers: &mut Servers) -> Result<()> {
        for slot in if servers.breaks > 0 { servers.shards() } else { Vec::new() } {
            let info = servers.info(slot, &["server"]).await?;
            let is_kept = self.0.contains(&Run::named_in(&info).0) || !is_younger(&info, self.1.elapsed());
            ensure!(is_kept, "{} has restarted, and may have lost keys; try again", servers.primary(slot));
        }
        Ok(())
    }
}

/// Returns whether a process may have started within this time.
fn is_younger(info: &str, time: Duration) -> bool {
    // The uptime is the difference of two times in whole seconds.
    number(info, "uptime_in_seconds").is_some_and(|uptime| uptime <= time.as_secs() + 1)
}

fn number(info: &str, name: &str) -> Option<u64> {
    field(info, name)?.parse().ok()
}
