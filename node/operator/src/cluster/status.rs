//! `meridian cluster status`: shows the nodes, their slots, and the moves that are under way.
//!
//! The map comes from one node, and says what the cluster has agreed on. Every node is then asked for its number of
//! keys, which also shows whether it answers. So a node can be up according to the map but not answer the operator: the
//! output shows both.

use std::{collections::BTreeMap, process::ExitCode};

use clap::Args;
use futures_util::future::join_all;
use node_cluster::{ClusterMap, Health, NodeId, Role, ShardId};
use node_protocol::slot::Slot;
use serde_json::{Value, json};

use super::{
    connection::NodeArgs,
    operator::Operator,
    output::Output,
    survival::{self, Answers, Survival},
    table,
};
use crate::terminal::{Line, Style, grouped};

/// Show the nodes, their slots and their health
///
/// Shows the shards with their nodes, slots, keys and health, the moves that are under way, the epoch of the cluster
/// map, and how many failures the cluster survives. The exit code is 1 if any slots are down.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Print the status as one line of JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    pub(super) node: NodeArgs,
}

pub(super) async fn run(args: StatusArgs) -> anyhow::Result<ExitCode> {
    let (caller, node) = args.node.reach().await?;
    let operator = Operator::join(caller, node).await?;
    let outcome = status(&operator, &mut Output::new(args.json)).await;
    operator.hang_up().await;
    outcome
}

pub(super) async fn status(operator: &Operator, output: &mut Output) -> anyhow::Result<ExitCode> {
    let map = operator.map();
    let asked = map.nodes().map(|(id, node)| async move {
        // A new node may have taken the address.
        (id, operator.caller().introduction(&node.addresses.bus()).await.ok().filter(|answer| answer.node.id == id))
    });
    let answers: Answers = join_all(asked).await.into_iter().collect();
    output.table(&lines(map, &answers), &json(map, &answers))?;
    Ok(if slots_down(map, &answers) == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Counts the slots that take no writes. Without a leader no primary has a lease.
fn slots_down(map: &ClusterMap, answers: &Answers) -> usize {
    let is_led = Survival::of(map, answers).is_none_or(|survival| survival.is_led);
    let down = map.shards().filter(|(_, shard)| !is_led || !survival::works(map, answers, shard.primary));
    down.map(|(id, _)| map.slots(id).len()).sum()
}

/// Describes a shard that is down, or would be after one failure. `working` of its nodes work.
fn shard_line(map: &ClusterMap, answers: &Answers, id: ShardId, working: usize) -> Option<Line> {
    let slots = grouped(map.slots(id).len() as u64);
    let (style, text) = match (survival::works(map, answers, map.shard(id)?.primary), working) {
        (true, 1) => (Style::Warn, format!("Shard {id} has no replica that works: it is down if its primary fails.")),
        (true, _) => return None,
        (false, 0) => {
            let remedy = "Start one again, or see `meridian cluster replace-node`.";
            (Style::Bad, format!("{slots} slots are down: no node of shard {id} works. {remedy}"))
        }
        (false, _) => (Style::Bad, format!("{slots} slots are down until a replica of shard {id} takes over.")),
    };
    Some(Line::default().with(style, text))
}

/// Returns the nodes of a shard, its primary first.
fn members(map: &ClusterMap, shard: ShardId) -> impl Iterator<Item = NodeId> {
    let primary = map.shard(shard).map(|shard| shard.primary);
    primary.into_iter().chain(map.replicas(shard).map(|(id, _)| id))
}

fn lines(map: &ClusterMap, answers: &Answers) -> Vec<Line> {
    let region = answers.values().flatten().map(|answer| format!("region {} ({})", answer.region, answer.region_id));
    let region = region.into_iter().next().unwrap_or_else(|| "a region".to_owned());
    let [shards, nodes] = [map.shards().len(), map.nodes().len()];
    let [shards, nodes] = [table::count(shards, "shard", "shards"), table::count(nodes, "node", "nodes")];
    let head = format!("Cluster of {region}: {shards}, {nodes}, epoch {}", map.epoch());
    let width = table::address_width(map.nodes().map(|(_, node)| &node.addresses));
    let columns = table::head(width).right(Style::Dim, 13, "keys").with(Style::Dim, "   health");
    let mut lines = vec![Line::default().with(Style::Bold, head), Line::default(), columns];
    let zones = survival::zones_of(answers.values().flatten());
    for node in map.shards().flat_map(|(shard, _)| members(map, shard)) {
        let zone = zones.get(&node).map(|zone| format!(", in {zone}"));
        lines.extend(
            node_line(map, answers, node, width)
                .map(|line| zone.into_iter().fold(line, |line, zone| line.with(Style::Dim, zone))),
        );
    }
    lines.extend(gateway_lines(answers));
    lines.push(Line::default());
    let moving = moving(map);
    if moving.is_empty() {
        lines.push(Line::default().with(Style::Dim, "No slot is moving."));
    }
    lines.extend(moving.iter().map(|((from, to), count)| {
        let text = format!("Slots moving from shard {from} to shard {to}: {}.", grouped(*count as u64));
        Line::default().with(Style::Warn, text)
    }));
    let shards = survival::working(map, answers).into_iter();
    lines.extend(shards.filter_map(|(shard, working)| shard_line(map, answers, shard, working)));
    lines.extend(Survival::of(map, answers).map(|survival| survival.line(map)));
    lines.extend(survival::risks(map, answers).iter().map(|risk| Line::default().with(Style::Warn, risk.to_string())));
    lines
}

fn node_line(map: &ClusterMap, answers: &Answers, id: NodeId, address_width: usize) -> Option<Line> {
    let node = map.node(id)?;
    let is_primary = map.role(id) == Some(Role::Primary);
    let shard = if is_primary { node.shard.to_string() } else { String::new() };
    let line = table::row(&shard, if is_primary { "primary" } else { "replica" }, id, &node.addresses, address_width);
    let slots = if is_primary { grouped(map.slots(node.shard).len() as u64) } else { String::new() };
    let answer = answers.get(&id).and_then(Option::as_ref);
    let keys = answer.map_or_else(|| "-".to_owned(), |answer| grouped(answer.keys));
    let (style, health) = match (node.health, answer) {
        (Health::Up, Some(answer)) if answer.is_loading => (Style::Warn, "up, and still copying"),
        (Health::Up, Some(_)) => (Style::Good, "up"),
        (Health::Up, None) => (Style::Warn, "up, but does not answer here"),
        (Health::Failed, _) => (Style::Bad, "failed"),
    };
    Some(
        line.right(Style::Plain, 8, &slots)
            .right(Style::Plain, 13, &keys)
            .with(Style::Plain, "   ")
            .with(style, health),
    )
}

/// A gateway, as all nodes together see it.
#[derive(Clone, Debug, Default)]
struct Gateway {
    address: String,
    /// How many nodes know it.
    known: usize,
    /// If no node knows it: how many seconds ago a node last lost it.
    lost: Option<u64>,
}

/// Returns the gateways by name.
fn gateways(answers: &Answers) -> BTreeMap<String, Gateway> {
    let mut gateways = BTreeMap::<String, Gateway>::new();
    for state in answers.values().flatten().flat_map(|answer| &answer.gateways) {
        let gateway = gateways.entry(state.name.clone()).or_default();
        match state.lost_seconds {
            None => (gateway.known, gateway.address) = (gateway.known + 1, state.address.clone()),
            Some(seconds) => {
                gateway.lost = Some(gateway.lost.map_or(seconds, |known| known.min(seconds)));
                if gateway.address.is_empty() {
                    gateway.address.clone_from(&state.address);
                }
            }
        }
    }
    gateways
}

fn gateway_lines(answers: &Answers) -> Vec<Line> {
    let (gateways, nodes) = (gateways(answers), answers.values().flatten().count());
    if gateways.is_empty() {
        return Vec::new();
    }
    let names = 2 + table::width(18, gateways.keys());
    let addresses = table::width(26, gateways.values().map(|gateway| &gateway.address));
    let mut lines = vec![Line::default(), Line::default().left(Style::Dim, names, "  gateway").with(Style::Dim, "bus")];
    lines.extend(gateways.iter().map(|(name, gateway)| {
        let (style, state) = match (gateway.known, gateway.lost) {
            (0, lost) => (Style::Bad, format!("lost {} min ago", lost.unwrap_or(0) / 60)),
            (known, _) if known < nodes => {
                (Style::Warn, format!("up, but {} of {nodes} nodes do not know it", nodes - known))
            }
            _ => (Style::Good, "up".to_owned()),
        };
        let line = Line::default().left(Style::Plain, names, &format!("  {name}")).left(
            Style::Plain,
            addresses,
            &gateway.address,
        );
        line.with(style, state)
    }));
    lines
}

/// Counts the slots that move, by owner and target.
fn moving(map: &ClusterMap) -> BTreeMap<(ShardId, ShardId), usize> {
    let mut moving = BTreeMap::new();
    for (slot, to) in map.moves() {
        if let Some(from) = map.owner(slot) {
            *moving.entry((from, to)).or_default() += 1;
        }
    }
    moving
}

fn json(map: &ClusterMap, answers: &Answers) -> Value {
    let zones = survival::zones_of(answers.values().flatten());
    let node = |id: NodeId| {
        let (node, answer) = (map.node(id)?, answers.get(&id).and_then(Option::as_ref));
        let mut json = table::node_json(id, &node.addresses);
        json["role"] = (if map.role(id) == Some(Role::Primary) { "primary" } else { "replica" }).into();
        json["health"] = (if node.health == Health::Up { "up" } else { "failed" }).into();
        if let Some(zone) = zones.get(&id) {
            json["zone"] = zone.as_str().into();
        }
        json["answers"] = answer.is_some().into();
        json["keys"] = answer.map(|answer| answer.keys).into();
        Some(json)
    };
    let shards = map.shards().map(|(id, shard)| {
        let (slots, nodes) = (map.slots(id), members(map, id).filter_map(node).collect::<Vec<_>>());
        json!({
            "shard": id.0, "label": shard.label.to_string(), "weight": shard.weight,
            "slots": slots.to_string(), "slot_count": slots.len(), "nodes": nodes,
        })
    });
    let moves =
        moving(map).into_iter().map(|((from, to), count)| json!({ "from": from.0, "to": to.0, "count": count }));
    let region = answers.values().flatten().next();
    json!({
        "epoch": map.epoch().0,
        "region": region.map(|answer| json!({ "name": answer.region, "id": answer.region_id })),
        "is_covered": Slot::all().all(|slot| map.owner(slot).is_some()),
        "slots_down": slots_down(map, answers),
        "shards": shards.collect::<Vec<_>>(),
        "moves": moves.collect::<Vec<_>>(),
        "gateways": gateways(answers).into_iter().map(|(name, gateway)| json!({
            "name": name, "bus": gateway.address, "known_to": gateway.known, "lost": gateway.known == 0,
        })).collect::<Vec<_>>(),
        "voters": Survival::of(map, answers).map(|survival| survival.json()),
        "zone_risks": survival::risks(map, answers).iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use node_cluster::{MapCommand, ShardId, control::GatewayState};

    use super::{Answers, gateway_lines, lines};
    use crate::cluster::{
        testing::{founder, introduction},
        tests::cluster,
    };

    #[test]
    fn the_table_shows_slots_health_and_silent_nodes() {
        let mut map = cluster(2, 1);
        let slots = map.slots(ShardId(0)).iter().take(3).collect();
        map.apply(&MapCommand::Move { slots, to: ShardId(1) }).unwrap();
        let failed = founder(3, "127.0.0.1");
        map.apply(&MapCommand::Failed { node: failed.id, run: failed.run }).unwrap();
        let mut answers: Answers =
            (0..3).map(|index| (founder(index, "127.0.0.1").id, Some(introduction(index, 1_200)))).collect();
        answers.insert(founder(2, "127.0.0.1").id, None);
        let printed: Vec<_> = lines(&map, &answers).iter().map(|line| line.print(120, false)).collect();
        assert_eq!(
            printed,
            [
                "Cluster of region us-east (1): 2 shards, 4 nodes, epoch 3",
                "",
                "  shard role     node      redis                     slots         keys   health",
                "  0     primary  aaaa0000  127.0.0.1:7000            8,192        1,200   up",
                "        replica  aaaa0202  127.0.0.1:7002                             -   up, but does not answer here",
                "  1     primary  aaaa0101  127.0.0.1:7001            8,192        1,200   up",
                "        replica  aaaa0303  127.0.0.1:7003                             -   failed",
                "",
                "Slots moving from shard 0 to shard 1: 3.",
                "Shard 0 has no replica that works: it is down if its primary fails.",
                "Shard 1 has no replica that works: it is down if its primary fails.",
            ]
        );
    }

    #[test]
    fn a_missing_gateway_is_shown() {
        let state = |name: &str, lost_seconds| GatewayState {
            name: name.to_owned(),
            address: "127.0.0.1:17379".to_owned(),
            lost_seconds,
        };
        let answer = |index, gateways| {
            let answer = node_cluster::control::Introduction { gateways, ..introduction(index, 0) };
            (founder(index, "127.0.0.1").id, Some(answer))
        };
        let answers: Answers = [
            answer(0, vec![state("gateway-1", None), state("gateway-2", Some(130)), state("gateway-3", None)]),
            answer(1, vec![state("gateway-1", None), state("gateway-2", Some(125)), state("gateway-3", Some(5))]),
        ]
        .into();
        let printed: Vec<_> = gateway_lines(&answers).iter().map(|line| line.print(120, false)).collect();
        assert_eq!(
            printed,
            [
                "",
                "  gateway           bus",
                "  gateway-1         127.0.0.1:17379           up",
                "  gateway-2         127.0.0.1:17379           lost 2 min ago",
                "  gateway-3         127.0.0.1:17379           up, but 1 of 2 nodes do not know it",
            ]
        );
        assert!(gateway_lines(&[answer(0, Vec::new())].into()).is_empty());
        let long = gateway_lines(&[answer(0, vec![state("meridian-gateway-0", None)])].into());
        assert_eq!(long[2].print(120, false), "  meridian-gateway-0  127.0.0.1:17379           up");
    }
}
