//! `meridian cluster replace-node`: puts an empty node in the place of another, dead or alive.
//!
//! Each step follows from the map, so an interrupted command can be repeated. The new node joins before the old one
//! leaves, and a node that runs stays until the new one has its keys.

use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::Args;
use clock::OsClock;
use config::PeerAddress;
use node_cluster::{ClusterMap, Founder, Health, Joins, MapCommand, NodeId, Role, ShardId};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    connection::{NodeArgs, OperateError},
    founding::{check_free, check_region},
    limits::{ATTEMPT_PAUSE, COPY_MAX, TAKE_OVER_MAX},
    operator::Operator,
    output::{ChangeArgs, Consent, Output, Plan},
    survival, table,
};
use crate::{
    UsageError,
    terminal::{Line, Style},
};

/// Put an empty node in the place of another, dead or alive
///
/// The new node joins the shard of the old one, which then leaves. A primary that runs hands over without loss. If no
/// node of the shard works, the new one takes its slots empty after 30 s, and the other regions refill it. Stop the old
/// node afterwards.
#[derive(Debug, Args)]
pub struct ReplaceNodeArgs {
    /// The old node: its id, the first digits of its id, or its address
    #[arg(value_name = "NODE")]
    old: String,

    /// The bus address of the new node
    #[arg(value_name = "HOST:PORT")]
    new: PeerAddress,

    #[command(flatten)]
    change: ChangeArgs,

    #[command(flatten)]
    node: NodeArgs,
}

/// Which node replaces which.
struct Replacement {
    old: NodeId,
    new: Founder,
    shard: ShardId,
    zones: node_cluster::Zones,
    /// Whether the old node answered at the start.
    is_alive: bool,
}

pub(super) async fn run(args: ReplaceNodeArgs) -> anyhow::Result<ExitCode> {
    let (caller, node) = args.node.reach().await?;
    let (mut output, consent) = (args.change.output(), args.change.consent());
    let mut operator = Operator::join(caller, node).await?;
    let outcome = replace(&args.old, &args.new.to_string(), &mut operator, &mut output, consent).await;
    operator.hang_up().await;
    outcome.map(|()| ExitCode::SUCCESS)
}

/// Puts the node at the address `new` in the place of the one that `old` names.
pub(super) async fn replace(
    old: &str,
    new: &str,
    operator: &mut Operator,
    output: &mut Output,
    consent: Consent,
) -> anyhow::Result<()> {
    let replacement = Replacement::of(old, new, operator).await?;
    if !output.agree(&replacement.plan(operator).await, consent)? {
        return Ok(());
    }
    replacement.join(operator).await?;
    replacement.leave(operator, output).await?;
    replacement.until_loaded(operator, output).await?;
    let (old, new) = (replacement.old, replacement.new.id);
    let told = |known, of| _ = output.progress("nodes that know of it", known, of);
    operator.until_known(|map| map.node(old).is_none(), told).await?;
    let text = format!("Node {} has replaced {}.", table::name(operator.map(), new), table::short(old));
    let json = json!({ "added": new.to_string(), "removed": old.to_string(), "epoch": operator.map().epoch().0 });
    Ok(output.result(&text, json)?)
}

impl Replacement {
    async fn of(old: &str, new: &str, operator: &Operator) -> anyhow::Result<Self> {
        let (map, caller) = (operator.map(), operator.caller());
        let address = caller.reach(new).await?;
        let new = caller.introduction(&address).await?;
        let known = caller.introduction(operator.node()).await?;
        check_region(&address, &new, (operator.node(), &known))?;
        // The new node may have the address of the old one.
        let old = table::find_among(map, old, |id| id != new.node.id).map_err(UsageError::new)?;
        let (shard, _) = map.shard_of(old).context("the old node is in no shard")?;
        if map.node(new.node.id).is_none_or(|joined| joined.shard != shard) {
            check_free(&address, &new)?;
        }
        let zones = survival::zones_of([&known, &new]);
        Ok(Self { old, zones, new: new.node, shard, is_alive: keys(operator, old).await.is_some() })
    }

    async fn plan(&self, operator: &Operator) -> Plan {
        let (map, shard) = (operator.map(), self.shard);
        let mut has_copy = self.is_alive;
        for (id, _) in map.nodes().filter(|(id, node)| node.shard == shard && ![self.old, self.new.id].contains(id)) {
            has_copy = has_copy || keys(operator, id).await.is_some();
        }
        let (new, old) = (self.new.addresses.redis(), table::name(map, self.old));
        let text = format!("Node {} ({new}) joins shard {shard}, and {old} leaves.", table::short(self.new.id));
        let mut lines = vec![Line::default().with(Style::Bold, text)];
        let others = map.nodes().filter(|(id, node)| node.shard == shard && ![self.old, self.new.id].contains(id));
        lines.extend(survival::crowding(others.map(|(id, _)| id), self.new.id, &self.zones));
        if !has_copy {
            let text = "No node of the shard answers. It begins empty after 30 s, and gets what other regions hold.";
            lines.push(Line::default().with(Style::Warn, text));
        }
        let json = json!({
            "action": "replace-node", "node": table::node_json(self.new.id, &self.new.addresses), "shard": shard.0,
            "removes": self.old.to_string(), "begins_empty": !has_copy,
        });
        Plan { lines, json }
    }

    /// Adds the new node to the shard.
    async fn join(&self, operator: &mut Operator) -> Result<(), OperateError> {
        // The cluster cannot find a failure by itself if half of its shards are down.
        if let Some(run) = operator.map().node(self.old).map(|node| node.run).filter(|_| !self.is_alive) {
            attempt(operator, &MapCommand::Failed { node: self.old, run }).await?;
        }
        let (node, joins) = (self.new.clone(), Joins::Shard(self.shard));
        if operator.map().node(node.id).is_none() {
            match operator.change(&MapCommand::AddNode { node, joins, at: OsClock::new().now().wall }).await {
                Ok(()) | Err(OperateError::Unknown { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let has_joined = |map: &ClusterMap| map.node(self.new.id).is_some();
        let asked = [self.new.addresses.bus(), operator.node().to_owned()];
        operator.caller().until_known(&asked, has_joined, |_, _| {}).await?;
        operator.refresh().await
    }

    /// Removes the old node, as soon as the shard does not need it.
    async fn leave(&self, operator: &mut Operator, output: &mut Output) -> anyhow::Result<()> {
        operator.turn_from(&[self.old]);
        let patience = if self.is_alive { COPY_MAX } else { TAKE_OVER_MAX };
        let (until, mut wanted) = (Instant::now() + patience, u64::MAX);
        while let Some(health) = operator.map().node(self.old).map(|node| node.health) {
            ensure!(
                Instant::now() < until,
                "the new node has not taken over after {} s, so the old one stays: see the log of the new one, and run \
                 this again",
                patience.as_secs()
            );
            let runs = self.is_alive && health == Health::Up;
            if !runs || self.has_copied(operator, &mut wanted, output).await? {
                match operator.map().role(self.old) {
                    Some(Role::Primary) if runs => match operator.fail_over(self.new.id).await {
                        // A replica that is still behind refuses, and nothing changes.
                        Ok(()) | Err(OperateError::Unknown { .. } | OperateError::Failed { .. }) => {}
                        Err(error) => return Err(error.into()),
                    },
                    // The cluster promotes another node.
                    Some(Role::Primary) => {}
                    _ => attempt(operator, &MapCommand::RemoveNode { node: self.old }).await?,
                }
            }
            sleep(ATTEMPT_PAUSE).await;
            operator.refresh().await?;
        }
        Ok(())
    }

    /// Waits until the new node could take over. After a dead node has left, it may still be copying.
    async fn until_loaded(&self, operator: &Operator, output: &mut Output) -> anyhow::Result<()> {
        let (until, mut wanted) = (Instant::now() + COPY_MAX, u64::MAX);
        while operator.caller().introduction(&self.new.addresses.bus()).await?.is_loading {
            ensure!(Instant::now() < until, "the old node has left, but the new one has no full copy: see its log");
            self.has_copied(operator, &mut wanted, output).await?;
            sleep(ATTEMPT_PAUSE).await;
        }
        Ok(())
    }

    /// Returns whether the new node has `wanted` keys: the fewest that the primary has had so far. Its present number
    /// would be out of reach while clients add keys.
    async fn has_copied(&self, operator: &Operator, wanted: &mut u64, output: &mut Output) -> anyhow::Result<bool> {
        let primary = operator.map().shard(self.shard).context("the shard is gone")?.primary;
        let (Some(all), Some(copied)) = (keys(operator, primary).await, keys(operator, self.new.id).await) else {
            return Ok(false);
        };
        *wanted = all.min(*wanted);
        output.progress("keys copied", copied.min(*wanted) as usize, *wanted as usize)?;
        Ok(copied >= *wanted)
    }
}

/// Returns how many keys a node holds; `None` if it does not answer.
async fn keys(operator: &Operator, id: NodeId) -> Option<u64> {
    let answer = operator.caller().introduction(&operator.map().node(id)?.addresses.bus()).await.ok()?;
    (answer.node.id == id).then_some(answer.keys)
}

/// Sends a change whose outcome the next map shows.
async fn attempt(operator: &mut Operator, command: &MapCommand) -> Result<(), OperateError> {
    match operator.change(command).await {
        Err(OperateError::Unknown { .. } | OperateError::Refused(_)) => Ok(()),
        outcome => outcome,
    }
}
