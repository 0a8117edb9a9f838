//! `meridian region set`: changes settings for whole regions, or lists them.

use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use serde_json::{Map, Value, json};

use super::{
    WhereArgs,
    contact::{Region, meet},
    replies,
};
use crate::{
    cluster::output::Plan,
    terminal::{Line, Style, grouped},
};

/// Change settings on all nodes of a region, for good
///
/// The names and values are those of CONFIG SET. A setting wins over the configuration files, survives restarts, and
/// reaches new nodes. Without a change, the command lists the settings of each region.
#[derive(Debug, Args)]
pub struct SetArgs {
    /// Such as maxmemory=8gb
    #[arg(value_name = "NAME=VALUE", value_parser = pair)]
    settings: Vec<(String, String)>,

    /// Remove a setting, so that each node uses its own value again
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,

    #[command(flatten)]
    common: WhereArgs,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE, such as maxmemory=8gb")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) async fn run(SetArgs { settings, unset, common }: SetArgs) -> anyhow::Result<ExitCode> {
    // Files write the names with underscores.
    let name_of = |name: &String| name.replace('_', "-");
    let changes: [(_, Vec<_>); 2] = [
        ("SET", settings.iter().flat_map(|(name, value)| [name_of(name), value.clone()]).collect()),
        ("UNSET", unset.iter().map(name_of).collect()),
    ];
    let (mut regions, mut output) = (meet(&common.connection.dialler()?, &common.nodes).await?, common.change.output());
    if let Some(mut plan) = plan(&regions, &settings, &unset) {
        for region in regions.iter_mut().filter(|_| settings.iter().any(|(name, _)| name == "maxmemory")) {
            plan.lines.push(memory_warning(region).await?);
        }
        if !output.agree(&plan, common.change.consent())? {
            return Ok(ExitCode::SUCCESS);
        }
    }
    for region in &mut regions {
        let (name, node) = (region.identity.name.clone(), region.any_node());
        for (verb, words) in changes.iter().filter(|(_, words)| !words.is_empty()) {
            let words = ["REGION", verb].into_iter().chain(words.iter().map(String::as_str)).map(str::as_bytes);
            region.ask(&node, &words.collect::<Vec<_>>()).await.with_context(|| format!("{name} has not changed"))?;
        }
        let listed = region.ask(&node, &[b"REGION", b"SETTINGS"]).await?;
        let texts: Vec<_> = replies::list(&listed).unwrap_or_default().iter().filter_map(replies::text).collect();
        let pairs = texts.as_chunks().0.iter();
        let shown: Vec<_> = pairs.clone().map(|[name, value]| format!("{name}={value}")).collect();
        let text = if shown.is_empty() { "no settings".to_owned() } else { shown.join(" ") };
        let all: Map<_, _> = pairs.map(|[name, value]| (name.clone(), Value::from(value.as_str()))).collect();
        output.result(&format!("{name}: {text}"), json!({ "region": name, "settings": all }))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn memory_warning(region: &mut Region) -> anyhow::Result<Line> {
    let mut used = 0;
    for primary in region.primaries() {
        used = region.status(&primary).await?["used_memory_bytes"].as_u64().unwrap_or(0).max(used);
    }
    let (name, mib) = (&region.identity.name, grouped(used.div_ceil(1 << 20)));
    let text =
        format!("The fullest node of {name} holds {mib} MiB. Above its limit, a node evicts keys or refuses writes.");
    Ok(Line::default().with(Style::Warn, text))
}

fn plan(regions: &[Region], settings: &[(String, String)], unset: &[String]) -> Option<Plan> {
    let names: Vec<_> = regions.iter().map(|region| region.identity.name.as_str()).collect();
    let set = settings.iter().map(|(name, value)| format!("{name} becomes {value:?}"));
    let changes: Vec<_> =
        set.chain(unset.iter().map(|name| format!("{name} returns to each node's own value"))).collect();
    let line = Line::default().with(Style::Bold, format!("In {}: {}.", names.join(", "), changes.join(", ")));
    let json = json!({ "action": "set", "regions": names, "set": settings, "unset": unset });
    (!changes.is_empty()).then(|| Plan { lines: vec![line], json })
}
