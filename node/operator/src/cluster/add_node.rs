//! `meridian cluster add-node`: adds an empty node to a cluster.

use std::process::ExitCode;

use clap::{Args, value_parser};
use clock::OsClock;
use config::PeerAddress;
use node_cluster::{ClusterMap, Joins, MapCommand, Refused, ShardId, control::Introduction, limits::WEIGHT_MAX};
use serde_json::json;

use super::{
    connection::{NodeArgs, OperateError},
    founding,
    founding::{check_free, check_region},
    layout::ORDINARY,
    operator::Operator,
    output::{ChangeArgs, Consent, Output, Plan},
    survival, table,
};
use crate::{
    UsageError,
    terminal::{Line, Style},
};

/// Add an empty node, as a replica or as the primary of a new shard
///
/// By default the node becomes the primary of a new shard. That shard has no slots until `meridian cluster rebalance`
/// gives it some.
#[derive(Debug, Args)]
pub struct AddNodeArgs {
    /// The bus address of the new node
    #[arg(value_name = "HOST:PORT")]
    add: PeerAddress,

    /// Join as a replica of this primary: its id, the first digits of its id, or its address
    #[arg(long, value_name = "NODE", conflicts_with = "shard")]
    replica_of: Option<String>,

    /// Join as a replica of this shard
    #[arg(long, value_name = "SHARD")]
    shard: Option<u16>,

    /// The weight of the new shard, in percent of an ordinary shard's
    #[arg(
        long,
        value_name = "PERCENT",
        default_value_t = ORDINARY,
        value_parser = value_parser!(u16).range(1..=i64::from(WEIGHT_MAX)),
        conflicts_with_all = ["replica_of", "shard"]
    )]
    weight: u16,

    #[command(flatten)]
    change: ChangeArgs,

    #[command(flatten)]
    node: NodeArgs,
}

impl AddNodeArgs {
    /// Returns the role in which the node joins.
    fn joins(&self, map: &ClusterMap) -> Result<Joins, UsageError> {
        let shard = match (&self.replica_of, self.shard) {
            (Some(node), _) => {
                let node = table::find(map, node).map_err(UsageError::new)?;
                map.shard_of(node).map(|(shard, _)| shard)
            }
            (None, shard) => shard.map(ShardId),
        };
        match shard {
            None => Ok(Joins::New { label: founding::new_label(), weight: self.weight }),
            Some(shard) if map.shard(shard).is_some() => Ok(Joins::Shard(shard)),
            Some(shard) => Err(UsageError::new(format!("there is no shard {shard}: see `meridian cluster status`"))),
        }
    }
}

pub(super) async fn run(args: AddNodeArgs) -> anyhow::Result<ExitCode> {
    let (caller, node) = args.node.reach().await?;
    let (mut output, consent) = (args.change.output(), args.change.consent());
    let mut operator = Operator::join(caller, node).await?;
    let outcome = add(&args, &mut operator, &mut output, consent).await;
    operator.hang_up().await;
    outcome.map(|()| ExitCode::SUCCESS)
}

pub(super) async fn add(
    args: &AddNodeArgs,
    operator: &mut Operator,
    output: &mut Output,
    consent: Consent,
) -> anyhow::Result<()> {
    let joins = args.joins(operator.map())?;
    let address = operator.caller().reach(&args.add.to_string()).await?;
    add_at(&address, joins, operator, output, consent).await
}

/// Adds the node at this bus address.
pub(super) async fn add_at(
    address: &str,
    joins: Joins,
    operator: &mut Operator,
    output: &mut Output,
    consent: Consent,
) -> anyhow::Result<()> {
    let known = operator.caller().introduction(operator.node()).await?;
    let new = operator.caller().introduction(address).await?;
    check_region(address, &new, (operator.node(), &known))?;
    check_free(address, &new)?;
    let mut plan = plan(operator.map(), &new, &joins);
    let others = operator.map().nodes().filter(|(_, node)| joins == Joins::Shard(node.shard)).map(|(id, _)| id);
    plan.lines.extend(survival::crowding(others, new.node.id, &survival::zones_of([&known, &new])));
    if !output.agree(&plan, consent)? {
        return Ok(());
    }
    let id = new.node.id;
    let command = MapCommand::AddNode { node: new.node, joins, at: OsClock::new().now().wall };
    match operator.change(&command).await {
        // If the answer was lost, the check below shows whether the node has joined.
        Ok(()) | Err(OperateError::Unknown { .. }) => {}
        // An earlier request, by this command or another, has added the node.
        Err(OperateError::Refused(Refused::KnownNode(_))) => {}
        Err(error) => return Err(error.into()),
    }
    operator.refresh().await?;
    let told = |known, of| _ = output.progress("nodes that know of it", known, of);
    operator.until_known(|map| map.node(id).is_some(), told).await?;
    let text = format!("Node {} has joined.", table::name(operator.map(), id));
    Ok(output.result(&text, json!({ "added": id.to_string(), "epoch": operator.map().epoch().0 }))?)
}

fn plan(map: &ClusterMap, new: &Introduction, joins: &Joins) -> Plan {
    let node = &new.node;
    let (role, shard, weight) = match joins {
        Joins::Shard(shard) => {
            let primary = map.shard(*shard).map(|known| table::name(map, known.primary)).unwrap_or_default();
            (format!("a replica of {primary}, in shard {shard}"), Some(shard.0), None)
        }
        Joins::New { weight, .. } => {
            let role = format!("the primary of a new shard of weight {weight} %, without slots until a rebalance");
            (role, None, Some(weight))
        }
    };
    let text = format!("Node {} ({}) joins as {role}.", table::short(node.id), node.addresses.redis());
    let node = table::node_json(node.id, &node.addresses);
    let json = json!({ "action": "add-node", "node": node, "shard": shard, "weight": weight });
    Plan { lines: vec![Line::default().with(Style::Bold, text)], json }
}
