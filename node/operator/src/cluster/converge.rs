//! `meridian cluster converge`: changes a cluster until it consists of the given nodes.
//!
//! It asks the nodes, lets [`decision`] choose one step, carries that out with the code of the other subcommands, and
//! asks again. It remembers nothing between two steps, so it may end and start again at any moment.

mod decision;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, process::ExitCode, time::Duration};

use anyhow::{Context as _, bail};
use clap::{Args, value_parser};
use config::PeerAddress;
use futures_util::future::join_all;
use node_cluster::{ClusterMap, Joins};
use serde_json::json;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};

use self::decision::{Mode, Obstacle, Seen, Step, Wanted};
use super::{
    add_node,
    connection::{Caller, CredentialArgs},
    create, failover, founding, layout,
    layout::ORDINARY,
    limits,
    moves::Pace,
    operator::Operator,
    output::{ChangeArgs, Consent, Output},
    rebalance, recover, remove_node,
    remove_node::Removal,
    replace_node, table,
};
use crate::{
    UsageError,
    terminal::{Line, Style},
};

/// Change the cluster until it consists of these nodes
///
/// Founds the cluster if all nodes answer and none has been in one. Adds new nodes, replaces nodes that have lost their
/// state directory, gives each shard its share of the slots, and removes nodes that are not named after their slots
/// have moved. It can be repeated or interrupted at any time. Nodes never change their shard. --dry-run shows the next
/// step.
#[derive(Debug, Args)]
pub struct ConvergeArgs {
    /// The bus addresses of all nodes, as they announce them; neighbours form a shard
    #[arg(required = true, value_name = "HOST:PORT")]
    nodes: Vec<PeerAddress>,

    /// The number of replicas of each primary
    #[arg(long, value_name = "N")]
    replicas: u16,

    /// Keep running, and repair the cluster whenever it needs that
    #[arg(long, requires = "yes", conflicts_with_all = ["shrink", "timeout"])]
    watch: bool,

    /// End as soon as all nodes that are not named may be stopped; named nodes need not run yet
    #[arg(long)]
    shrink: bool,

    /// With --shrink: also end if no node answers, unless the cluster has more nodes than are named
    #[arg(long, requires = "shrink")]
    unless_down: bool,

    /// How many nodes the cluster has, for --unless-down
    #[arg(long, value_name = "N", env = "MERIDIAN_INSTALLED_NODES", default_value_t = 0)]
    installed_nodes: usize,

    /// Give up after this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 3_600, value_parser = value_parser!(u32).range(1..))]
    timeout: u32,

    #[command(flatten)]
    change: ChangeArgs,

    #[command(flatten)]
    credentials: CredentialArgs,
}

impl ConvergeArgs {
    fn wanted(&self) -> Result<Wanted, UsageError> {
        let nodes: Vec<_> = self.nodes.iter().map(ToString::to_string).collect();
        let mut named = BTreeSet::new();
        if let Some(twice) = nodes.iter().find(|node| !named.insert(*node)) {
            return Err(UsageError::new(format!("{twice} is named twice")));
        }
        let shards = layout::count(nodes.len(), self.replicas.into()).map_err(UsageError::new)?;
        let mode = match self {
            Self { watch: true, .. } => Mode::Watch,
            Self { shrink: true, .. } => Mode::Shrink,
            _ => Mode::Once,
        };
        Ok(Wanted { nodes, shards, mode })
    }
}

pub(super) async fn run(args: ConvergeArgs) -> anyhow::Result<ExitCode> {
    let mut run = Run { wanted: args.wanted()?, output: args.change.output(), told: String::new(), args: &args };
    // Process 1 of a container ignores the signals that it does not handle.
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let patience = if args.watch { Duration::MAX } else { Duration::from_secs(args.timeout.into()) };
    let ended = tokio::select! {
        ended = timeout(patience, run.until_done()) => Some(ended),
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
    };
    match ended {
        Some(Ok(outcome)) => outcome.map(|()| ExitCode::SUCCESS),
        Some(Err(_)) => bail!("not done after {} s; the same command continues. {}", args.timeout, run.told),
        None if args.watch => Ok(ExitCode::SUCCESS),
        None => bail!("interrupted: the same command continues"),
    }
}

/// One run of the command.
struct Run<'a> {
    args: &'a ConvergeArgs,
    wanted: Wanted,
    output: Output,
    /// What was last said about the cluster, since the last step.
    told: String,
}

impl Run<'_> {
    async fn until_done(&mut self) -> anyhow::Result<()> {
        let consent = self.args.change.consent();
        loop {
            // Certificates are read each time, since they may have been renewed.
            let (caller, _) = self.args.credentials.caller()?;
            let (seen, source) = look(&caller, &self.wanted).await;
            let is_down = seen.answers.values().all(Result::is_err);
            if is_down && self.args.unless_down && self.args.installed_nodes <= self.wanted.nodes.len() {
                return Ok(self.output.result("No node runs, and none has to leave.", json!({ "nodes": 0 }))?);
            }
            let failure = match decision::decide(&self.wanted, &seen) {
                Ok(Some(step)) => match self.take(step, caller, source, consent).await {
                    Ok(()) if consent == Consent::DryRun => return Ok(()),
                    Ok(()) => {
                        self.told.clear();
                        continue;
                    }
                    Err(error) if consent == Consent::Given => format!("{error:#}"),
                    Err(error) => return Err(error),
                },
                Ok(None) => {
                    caller.hang_up().await;
                    self.tell_done(&seen.map)?;
                    if !self.args.watch {
                        return Ok(());
                    }
                    sleep(limits::WATCH_PAUSE).await;
                    continue;
                }
                Err(obstacle) => {
                    caller.hang_up().await;
                    let is_final = matches!(obstacle, Obstacle::Misnamed { .. } | Obstacle::Layout { .. });
                    if is_final && !self.args.watch || consent == Consent::DryRun {
                        return Err(obstacle.into());
                    }
                    obstacle.to_string()
                }
            };
            self.tell_waiting(&failure)?;
            sleep(limits::CONVERGE_PAUSE).await;
        }
    }

    /// Carries out a step. `source` is a node that has the map.
    async fn take(
        &mut self,
        step: Step,
        caller: Caller,
        source: Option<String>,
        consent: Consent,
    ) -> anyhow::Result<()> {
        let (output, pace) = (&mut self.output, Pace::ORDINARY);
        if let Step::Found(nodes) = &step {
            let outcome = create::found(nodes, self.wanted.shards, &[], &caller, output, consent).await;
            caller.hang_up().await;
            return outcome;
        }
        let mut operator = Operator::join(caller, source.context("no node has a map")?).await?;
        let cluster = &mut operator;
        let outcome = match step {
            Step::Found(_) => Ok(()),
            Step::Recover(lost) => recover::recover(Some(&lost), cluster, output, consent).await,
            Step::Replace { old, new } => replace_node::replace(&old.to_string(), &new, cluster, output, consent).await,
            Step::Add { node, shard } => {
                let new = || Joins::New { label: founding::new_label(), weight: ORDINARY };
                add_node::add_at(&node, shard.map_or_else(new, Joins::Shard), cluster, output, consent).await
            }
            Step::Rebalance(planned) => rebalance::carry_out(&planned, cluster, output, consent, pace).await,
            Step::Promote(replica) => failover::promote(replica, cluster, output, consent).await,
            Step::Remove(nodes) => {
                remove_node::carry_out(&Removal { steps: Vec::new(), nodes }, cluster, output, consent, pace).await
            }
        };
        operator.hang_up().await;
        outcome
    }

    fn tell_done(&mut self, map: &ClusterMap) -> std::io::Result<()> {
        let (shards, nodes) = (map.shards().len(), map.nodes().len());
        let text = if self.args.shrink {
            "Nodes that are not named may be stopped.".to_owned()
        } else {
            let [shards, nodes] = [table::count(shards, "shard", "shards"), table::count(nodes, "node", "nodes")];
            format!("The cluster is complete: {shards}, {nodes}.")
        };
        if self.is_news(&text) {
            self.output.result(&text, json!({ "shards": shards, "nodes": nodes }))
        } else {
            Ok(())
        }
    }

    fn tell_waiting(&mut self, reason: &str) -> std::io::Result<()> {
        let text = format!("Waiting: {reason}.");
        if !self.is_news(&text) {
            return Ok(());
        }
        self.output.table(&[Line::default().with(Style::Warn, text)], &json!({ "waiting": reason }))
    }

    fn is_news(&mut self, text: &str) -> bool {
        std::mem::replace(&mut self.told, text.to_owned()) != text
    }
}

/// Asks the wanted nodes, and the other nodes of their map. Also returns the node that has the newest map.
async fn look(caller: &Caller, wanted: &Wanted) -> (Seen, Option<String>) {
    let introduce = async |address: String| {
        let answer = caller.introduction(&address).await.map_err(|error| error.to_string());
        (address, answer)
    };
    let mut seen = Seen::default();
    seen.answers.extend(join_all(wanted.nodes.iter().cloned().map(introduce)).await);
    // Maps are read second, so that a node that says it has joined is in the newest one.
    let members = wanted.nodes.iter().filter(|node| seen.answer(node).is_ok_and(|answer| answer.is_founded));
    let maps = join_all(members.map(async |node| Some((caller.map(node).await.ok()?, node.clone())))).await;
    let Some((map, source)) = maps.into_iter().flatten().max_by_key(|(map, _)| map.epoch()) else {
        return (seen, None);
    };
    let others = map.nodes().map(|(_, node)| node.addresses.bus()).filter(|node| !wanted.nodes.contains(node));
    seen.answers.extend(join_all(others.map(introduce)).await);
    (Seen { map, ..seen }, Some(source))
}
