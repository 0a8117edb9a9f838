//! `meridian cluster recover`: brings a cluster back after most of its voters are lost for good.

use std::{collections::BTreeMap, process::ExitCode};

use anyhow::{bail, ensure};
use clap::Args;
use futures_util::future::join_all;
use node_cluster::{
    ClusterMap, Health, MapCommand, NodeId, Role,
    control::{GroupStatus, Loss},
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    connection::{Caller, NodeArgs, OperateError},
    limits,
    operator::Operator,
    output::{ChangeArgs, Consent, Output, Plan},
    table,
};
use crate::terminal::{Line, Style};

/// Bring a cluster back after most of its voters are lost for good
///
/// For a cluster without a leader, if most of its voters will never run again with the data on their disks. All nodes
/// that do not answer count as lost: they leave the cluster, and their replicas take over. A node that was only cut off
/// and still runs would serve old data to its clients, so stop it first, and empty its state directory. Then it can
/// join again as a new node.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    #[command(flatten)]
    change: ChangeArgs,

    #[command(flatten)]
    node: NodeArgs,
}

pub(super) async fn run(args: RecoverArgs) -> anyhow::Result<ExitCode> {
    let (caller, node) = args.node.reach().await?;
    let (mut output, consent) = (args.change.output(), args.change.consent());
    let mut operator = Operator::join(caller, node).await?;
    let outcome = recover(None, &mut operator, &mut output, consent).await;
    operator.hang_up().await;
    outcome.map(|()| ExitCode::SUCCESS)
}

/// The nodes that still answer.
type Left = BTreeMap<NodeId, GroupStatus>;

/// Gives up all nodes that do not answer. If `known_lost` is given, they must be exactly these.
pub(super) async fn recover(
    known_lost: Option<&[NodeId]>,
    operator: &mut Operator,
    output: &mut Output,
    consent: Consent,
) -> anyhow::Result<()> {
    let left = find_left(operator.map(), operator.caller()).await?;
    let lost: Vec<_> = operator.map().nodes().map(|(id, _)| id).filter(|id| !left.contains_key(id)).collect();
    ensure!(known_lost.is_none_or(|known| known == lost), "a node that may return does not answer");
    // Of the nodes that are left, this one has the newest log entry, and so all decisions that any of them knows.
    let Some((heir, group)) = left.iter().max_by_key(|(_, group)| group.last_entry) else {
        bail!("no node of this version answers");
    };
    if !output.agree(&plan(operator.map(), &lost, *heir), consent)? {
        return Ok(());
    }
    // Gateways that vote are given up too. They do not keep their votes when they end, and none of them leads.
    let voters = group.voters.iter().filter(|id| !left.contains_key(id));
    let given_up: Vec<_> = voters.chain(&lost).copied().collect();
    let others = left.keys().filter(|id| *id != heir);
    for (id, decides) in others.map(|id| (*id, false)).chain([(*heir, true)]) {
        let address = operator.map().node(id).map(|node| node.addresses.bus()).unwrap_or_default();
        operator.caller().outlive(&address, Loss { lost: given_up.clone(), decides }).await?;
    }
    let kept = remove(operator, &lost).await?;
    let text = if kept.is_empty() {
        format!("The cluster goes on with {}.", table::count(left.len(), "node", "nodes"))
    } else {
        format!(
            "The cluster goes on with {}. These primaries are lost with all their replicas, and so are their keys: {}. \
             Put a new node in the place of each with `meridian cluster replace-node`.",
            table::count(left.len(), "node", "nodes"),
            kept.iter().map(|id| table::name(operator.map(), *id)).collect::<Vec<_>>().join(", "),
        )
    };
    let kept: Vec<_> = kept.iter().map(ToString::to_string).collect();
    Ok(output.result(&text, json!({ "nodes": left.len(), "lost": lost.len(), "without_replica": kept }))?)
}

/// Returns the nodes that answer, after none of them has had a leader for as long as an election may take.
async fn find_left(map: &ClusterMap, caller: &Caller) -> anyhow::Result<Left> {
    let (until, mut leaderless) = (Instant::now() + limits::PRIMARY_MAX, None);
    loop {
        let asked = map.nodes().map(|(id, node)| async move {
            let answer = caller.introduction(&node.addresses.bus()).await.ok()?;
            Some((id, answer.group.filter(|_| answer.node.id == id)?))
        });
        let left: Left = join_all(asked).await.into_iter().flatten().collect();
        let is_led = left.values().any(|group| group.is_led);
        if is_led && Instant::now() > until {
            bail!(
                "the cluster has a leader and needs no recovery: remove lost nodes with `meridian cluster remove-node`"
            );
        }
        leaderless = leaderless.filter(|_| !is_led).or_else(|| (!is_led).then(Instant::now));
        if leaderless.is_some_and(|since| since.elapsed() > limits::ELECTION_MAX) {
            return Ok(left);
        }
        sleep(limits::POLL).await;
    }
}

fn plan(map: &ClusterMap, lost: &[NodeId], heir: NodeId) -> Plan {
    let mut lines = vec![Line::default().with(Style::Bold, "These nodes do not answer, and will be removed as lost:")];
    lines.extend(lost.iter().map(|id| Line::default().with(Style::Bad, format!("  {}", table::name(map, *id)))));
    let text = format!(
        "Node {} then decides alone, until others vote with it. No lost node may run again with its old state.",
        table::name(map, heir)
    );
    lines.extend([Line::default().with(Style::Warn, text), Line::default()]);
    let ids: Vec<_> = lost.iter().map(ToString::to_string).collect();
    Plan { lines, json: json!({ "action": "recover", "lost": ids, "decides": heir.to_string() }) }
}

/// Removes the lost nodes, after replicas have replaced them. Returns the lost primaries that have no replica.
async fn remove(operator: &mut Operator, lost: &[NodeId]) -> Result<Vec<NodeId>, OperateError> {
    let until = Instant::now() + limits::REPLACED_MAX;
    loop {
        for id in lost {
            let Some((run, health)) = operator.map().node(*id).map(|node| (node.run, node.health)) else { continue };
            let command = match (health, operator.map().role(*id)) {
                (Health::Up, _) => MapCommand::Failed { node: *id, run },
                (Health::Failed, Some(Role::Replica)) => MapCommand::RemoveNode { node: *id },
                // A replica replaces it, if there is one.
                (Health::Failed, _) => continue,
            };
            match operator.change(&command).await {
                Ok(()) | Err(OperateError::Unknown { .. } | OperateError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        operator.refresh().await?;
        let map = operator.map();
        let kept: Vec<_> = lost.iter().copied().filter(|id| map.node(*id).is_some()).collect();
        let has_heir = |id: &NodeId| {
            let shard = map.node(*id).map(|node| node.shard);
            map.nodes().any(|(_, node)| Some(node.shard) == shard && node.health == Health::Up)
        };
        if !kept.iter().any(has_heir) && kept.iter().all(|id| map.role(*id) == Some(Role::Primary))
            || Instant::now() > until
        {
            return Ok(kept);
        }
        sleep(limits::POLL).await;
    }
}
