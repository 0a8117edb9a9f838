//! `meridian cluster create`: makes a cluster of empty nodes.

use std::process::ExitCode;

use clap::{Args, value_parser};
use config::PeerAddress;
use node_cluster::limits::{NODES_MAX, WEIGHT_MAX};
use serde_json::json;

use super::{
    connection::{Caller, CredentialArgs},
    founding::{Founding, FoundingError},
    layout,
    output::{ChangeArgs, Consent, Output, Plan},
    survival, table,
};
use crate::{
    UsageError,
    terminal::{Line, Style, grouped},
};

/// Make a cluster of empty nodes
///
/// The nodes must run with `[cluster] listen`, hold no keys and be in no cluster. They are grouped into shards, each
/// with a primary and its replicas, and the slots are divided by weight. Replicas are placed on other hosts than their
/// primary where possible.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// The bus addresses of the nodes
    #[arg(required = true, value_name = "HOST:PORT")]
    nodes: Vec<PeerAddress>,

    /// The number of replicas of each primary
    #[arg(long, value_name = "N", default_value = "0", value_parser = value_parser!(u16).range(0..NODES_MAX as i64))]
    replicas: u16,

    /// The number of shards, in place of --replicas: all other nodes become replicas
    #[arg(long, value_name = "N", conflicts_with = "replicas")]
    shards: Option<u16>,

    /// The weight of each shard, in percent of an ordinary shard's, in the order of the shards
    #[arg(
        long,
        value_name = "A,B,C",
        value_delimiter = ',',
        value_parser = value_parser!(u16).range(1..=i64::from(WEIGHT_MAX))
    )]
    weights: Vec<u16>,

    #[command(flatten)]
    change: ChangeArgs,

    #[command(flatten)]
    credentials: CredentialArgs,
}

pub(super) async fn run(args: CreateArgs) -> anyhow::Result<ExitCode> {
    let (caller, _) = args.credentials.caller()?;
    let (mut output, consent) = (args.change.output(), args.change.consent());
    let outcome = create(&args, &caller, &mut output, consent).await;
    caller.hang_up().await;
    outcome.map(|()| ExitCode::SUCCESS)
}

pub(super) async fn create(
    args: &CreateArgs,
    caller: &Caller,
    output: &mut Output,
    consent: Consent,
) -> anyhow::Result<()> {
    let mut addresses = Vec::new();
    for node in &args.nodes {
        addresses.push(caller.reach(&node.to_string()).await?);
    }
    let shards = match args.shards {
        Some(shards) => shards.into(),
        None => layout::count(addresses.len(), args.replicas.into()).map_err(UsageError::new)?,
    };
    found(&addresses, shards, &args.weights, caller, output, consent).await
}

/// Founds a cluster of the nodes at these bus addresses.
pub(super) async fn found(
    addresses: &[String],
    shards: usize,
    weights: &[u16],
    caller: &Caller,
    output: &mut Output,
    consent: Consent,
) -> anyhow::Result<()> {
    let planned = Founding::plan(caller, addresses, shards, weights).await;
    let founding = planned.map_err(|error| match error {
        FoundingError::Layout(error) => UsageError::new(error).into(),
        error => anyhow::Error::from(error),
    })?;
    if !output.agree(&plan(&founding), consent)? {
        return Ok(());
    }
    let told = |known, of| _ = output.progress("nodes that know of the cluster", known, of);
    founding.carry_out(caller, told).await?;
    let [shards, nodes] = [table::count(shards, "shard", "shards"), table::count(addresses.len(), "node", "nodes")];
    let text = format!("The cluster is founded: {shards}, {nodes}.");
    Ok(output.result(&text, json!({ "shards": founding.shards.len(), "nodes": addresses.len() }))?)
}

fn plan(founding: &Founding) -> Plan {
    let head = format!("A cluster of region {} ({}):", founding.region_name, founding.region());
    let width = table::address_width(founding.shards.iter().flat_map(|shard| &shard.nodes).map(|node| &node.addresses));
    let mut lines = vec![Line::default().with(Style::Bold, head), Line::default(), table::head(width)];
    for (index, shard) in founding.shards.iter().enumerate() {
        for (place, node) in shard.nodes.iter().enumerate() {
            let (shard_name, role) =
                if place == 0 { (index.to_string(), "primary") } else { (String::new(), "replica") };
            let row = table::row(&shard_name, role, node.id, &node.addresses, width);
            let slots = format!("{:>8}  {}", grouped(shard.slots.len() as u64), shard.slots);
            lines.push(if place == 0 { row.with(Style::Plain, slots) } else { row });
        }
    }
    lines.push(Line::default());
    lines.push(survival::outlook(&founding.shards.iter().map(|shard| shard.nodes.len()).collect::<Vec<_>>()));
    let shards = founding.shards.iter().enumerate().map(|(index, shard)| {
        json!({
            "shard": index,
            "weight": shard.weight,
            "slots": shard.slots.to_string(),
            "primary": table::node_json(shard.nodes[0].id, &shard.nodes[0].addresses),
            "replicas":
                shard.nodes[1..].iter().map(|node| table::node_json(node.id, &node.addresses)).collect::<Vec<_>>(),
        })
    });
    let shards: Vec<_> = shards.collect();
    Plan { lines, json: json!({ "action": "create", "region": founding.region_name, "shards": shards }) }
}
