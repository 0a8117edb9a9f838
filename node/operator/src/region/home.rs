//! `meridian region home`: moves the home of some keys to another region, and waits until that serves them.

use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::Args;
use config::RegionName;
use node_cluster::homes::Keys;
use node_protocol::resp::Value;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{
    WhereArgs,
    contact::{Region, meet},
    limits::{CHANGE_POLL, HOME_MOVE_MAX},
    replies,
    status::{lag_of, peers},
};
use crate::{
    UsageError,
    cluster::output::Plan,
    terminal::{Line, Style},
};

/// Move the home of the keys with a prefix to another region
///
/// The present home stops writing, and the new one begins when it has all writes. Clients wait meanwhile, and nothing
/// is lost. Any one region in --nodes will do. The move overrides `home` in the configuration files.
///
/// If the present home is dead, name a node of the new home and add --force.
#[derive(Debug, Args)]
pub struct HomeArgs {
    /// The `starts_with` of the rule; leave it out for the rule of a whole database
    #[arg(default_value = "")]
    prefix: String,

    /// The `database` of the rule, if it has one
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(..16))]
    database: Option<u8>,

    /// The new home
    #[arg(long, value_name = "REGION")]
    to: RegionName,

    /// Do not wait for the present home. Its last writes may be lost, and its later ones are undone
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    common: WhereArgs,
}

/// The home of a rule, as one node sees it.
struct Seen {
    home: String,
    problem: Option<String>,
}

pub(super) async fn run(HomeArgs { prefix, database, to, force, common }: HomeArgs) -> anyhow::Result<ExitCode> {
    let (keys, to, mut output) = (Keys { database, starts_with: prefix }, to.as_str(), common.change.output());
    let mut regions = meet(&common.connection.dialler()?, &common.nodes).await?;
    let asked = regions.iter().position(|region| region.identity.name == to).or((!force).then_some(0));
    let asked = asked.ok_or_else(|| UsageError::new(format!("--force needs a node of {to} in --nodes")))?;
    let primary = regions[asked].primaries().pop().context("the region has no primary")?;
    let before = look(&mut regions[asked], &primary, &keys).await?;
    let result = json!({ "starts_with": keys.starts_with, "database": database, "home": to });
    if before.home == to && before.problem.is_none() {
        output.result(&format!("The home of {keys} is {to} already."), result)?;
        return Ok(ExitCode::SUCCESS);
    }
    let mut lines = vec![format!("The home of {keys} moves from {} to {to}.", before.home)];
    if force {
        lines.extend(risks(&mut regions[asked], &before.home).await?);
    }
    let plan = Plan {
        json: json!({ "move": result, "from": before.home, "forced": force, "risks": lines[1..] }),
        lines: lines
            .iter()
            .map(|line| Line::default().with(if force { Style::Warn } else { Style::Plain }, line))
            .collect(),
    };
    if !output.agree(&plan, common.change.consent())? {
        return Ok(ExitCode::SUCCESS);
    }
    let number = database.map(|number| number.to_string());
    let words = ["REGION", "HOME", &keys.starts_with, to].into_iter().chain(number.iter().flat_map(|it| ["DB", it]));
    let words: Vec<_> = words.chain(force.then_some("FORCE")).map(str::as_bytes).collect();
    regions[asked].ask(&primary, &words).await.context("`meridian region status` shows whether the home moves")?;
    let (deadline, from) = (Instant::now() + HOME_MOVE_MAX, before.home.as_str());
    // The region that was asked comes first. The others may still have an even earlier home.
    regions.swap(0, asked);
    for (place, region) in regions.iter_mut().enumerate() {
        while let Some(why) = obstacle(region, &keys, to, (place == 0).then_some(from)).await? {
            ensure!(Instant::now() < deadline, "the move is not done: {why}. To call it off, move the home to {from}");
            sleep(CHANGE_POLL).await;
        }
    }
    output.result(&format!("The home of {keys} is {to}."), result)?;
    Ok(ExitCode::SUCCESS)
}

/// Says what a forced move to a region may lose.
async fn risks(region: &mut Region, former: &str) -> anyhow::Result<Vec<String>> {
    let (mut statuses, to) = (Vec::new(), region.identity.name.clone());
    for primary in region.primaries() {
        statuses.push(region.status(&primary).await?);
    }
    let lacked = match lag_of(former, &statuses).filter(|_| statuses.iter().all(|it| peers(it).contains(&former))) {
        Some(seconds) => format!("what {former} has written in the last {seconds:.1} s"),
        None => "any write that only another region has".to_owned(),
    };
    Ok(vec![
        format!("{to} may lack {lacked}: a lock may get a second holder, an id or a job may be given out again."),
        "A former home that still runs stays one until it hears of this. What it writes from now on is undone."
            .to_owned(),
    ])
}

/// Returns why some primary of a region does not send writes to the new home yet. If its `former` home is known, any
/// third one is an error.
async fn obstacle(region: &mut Region, keys: &Keys, to: &str, former: Option<&str>) -> anyhow::Result<Option<String>> {
    for primary in region.primaries() {
        match look(region, &primary, keys).await {
            Ok(Seen { home, problem: None }) if home == to => {}
            Ok(Seen { home, problem }) => {
                ensure!(
                    home == to || former.is_none_or(|it| it == home),
                    "another command has moved the home to {home}"
                );
                return Ok(Some(problem.unwrap_or(format!("{primary} still has the home {home}"))));
            }
            Err(error) => {
                _ = region.read_map().await;
                return Ok(Some(error.to_string()));
            }
        }
    }
    Ok(None)
}

async fn look(region: &mut Region, node: &str, keys: &Keys) -> anyhow::Result<Seen> {
    let reply = region.ask(node, &[b"REGION", b"HOMES"]).await?;
    let database = keys.database.map_or(Value::Null, |number| Value::Integer(number.into()));
    let found = replies::list(&reply).into_iter().flatten().find_map(|rule| {
        let field = |name: &str| {
            let mut pairs = replies::list(rule)?.as_chunks().0.iter();
            pairs.find(|[key, _]| replies::bytes(key) == Some(name.as_bytes())).map(|[_, value]| value)
        };
        let is_wanted = replies::text(field("starts_with")?)? == keys.starts_with && *field("database")? == database;
        is_wanted.then_some(Seen { home: replies::text(field("home")?)?, problem: replies::text(field("problem")?) })
    });
    found.with_context(|| format!("no rule of {} gives {keys} a home", region.identity.name))
}
