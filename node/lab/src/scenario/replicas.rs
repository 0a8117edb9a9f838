//! Reads the keys on every replica of the judged regions, after their primaries have been read.

use std::collections::{BTreeMap, BTreeSet};

use node_protocol::resp::Value;
use scenario::{
    history::{Key, Kind, Last, RegionIndex},
    load::Failure,
    members,
    misses::Misses,
    verdict::Claim,
};
use tokio::time;

use super::{
    super::plan::NodePlan,
    client::{Client, text},
    limits,
    load::tag,
    run::Run,
};

/// Records what each running replica holds, once that is what its primary holds or it has had its time.
pub(super) async fn read(run: &Run<'_>) {
    let (until, judged) = (run.now() + limits::AGREE_MAX, run.history.borrow().judged.clone());
    for region in judged {
        // Registers are left out: there may be very many, and their next write would hide a loss anyway.
        let is_read = |last: &&Last| last.region == region && !matches!(last.key.kind, Kind::Shared | Kind::Own(_));
        let held: BTreeMap<_, _> =
            run.history.borrow().last.iter().filter(is_read).map(|last| (last.key, last.found.clone())).collect();
        let may_lack: BTreeSet<_> = {
            let history = run.history.borrow();
            let misses = Misses::new(&history);
            held.keys().copied().filter(|key| misses.may_lack(region, *key)).collect()
        };
        let is_behind = |last: &Last| {
            let may_differ = matches!(last.key.kind, Kind::Row | Kind::Expiring | Kind::Tracked(_));
            !may_differ && last.found != held[&last.key] && !may_lack.contains(&last.key)
        };
        for node in run.plan.regions[usize::from(region.0)].nodes.iter().filter(|node| run.is_fit(&node.name)) {
            let mut read = read_node(region, node, held.keys().copied()).await;
            while run.now() < until && read.as_ref().map_or(true, |read| read.iter().any(is_behind)) {
                time::sleep(limits::COMPARE_EVERY).await;
                read = read_node(region, node, held.keys().copied()).await;
            }
            match read {
                Ok(read) => run.history.borrow_mut().on_replicas.extend(read),
                Err(error) => {
                    run.claims.borrow_mut().push(Claim::new(format!("{} can be read", node.name), false, error))
                }
            }
        }
    }
}

/// Returns the keys of a replica's shard; nothing if the node is a primary.
async fn read_node(
    region: RegionIndex,
    node: &NodePlan,
    keys: impl Iterator<Item = Key>,
) -> Result<Vec<Last>, Failure> {
    let (mut client, mut read) = (Client::of_replicas(vec![node.redis]), Vec::new());
    let role = client.ask_at(node.redis, 0, &["ROLE"]).await?;
    if matches!(&role, Value::Array(role) if role.first().and_then(text).as_deref() == Some("master")) {
        return Ok(read);
    }
    for key in keys {
        let ask = async |words: &[&str]| client.ask_at(node.redis, key.database, words).await;
        match members::read(key, &key.name(&tag(key.number)), ask).await {
            Ok(found) => read.push(Last { region, replica: Some(node.name.clone()), key, found, expires_ms: -1 }),
            Err(Failure::Refused(error)) if error.starts_with("MOVED") => {}
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}
