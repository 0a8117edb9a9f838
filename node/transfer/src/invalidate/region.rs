//! The side of the region: deletes, and the wait until they are safe.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use node_protocol::resp::Value;
use operator::region::connection::Dialler;
use serde::Deserialize;

use super::{
    limits::{REGION_PATIENCE, WAIT_MS},
    rules::Rule,
};
use crate::{
    backlog::Key,
    report::named,
    servers::{Request, Servers, accepted, field, text},
};

/// The parts of `REGION STATUS` that matter here.
#[derive(Deserialize)]
pub(super) struct Report {
    pub(super) region: Named,
    pub(super) links: Links,
    cluster: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
pub(super) struct Named {
    pub(super) name: String,
    /// It changes when a node becomes a primary.
    origin: String,
}

#[derive(Deserialize)]
pub(super) struct Links {
    pub(super) out: Vec<Link>,
}

#[derive(Deserialize)]
pub(super) struct Link {
    pub(super) to: String,
    up: bool,
    state: String,
}

/// The primaries of a region, each with its run. Deletes may have been lost if they change.
#[derive(PartialEq, Eq)]
pub(super) struct Primaries(BTreeMap<String, String>);

/// Connects to a region, and checks that the keys of the rules may be deleted there.
pub(super) async fn connect(dialler: &Dialler, seed: &str, rules: &[Rule]) -> Result<Servers> {
    let mut servers = Servers::connect(dialler.clone(), seed.to_owned()).await?;
    let is_proxy = report(&mut servers, 0).await?.cluster.is_some() && !servers.is_cluster;
    ensure!(!is_proxy, "{seed} is a proxy port: name the port for cluster clients");
    // No text of PostgreSQL has this byte.
    let probe = |rule: &Rule| Key { database: rule.database, name: [rule.key.prefix().as_bytes(), b"\0"].concat() };
    delete(&mut servers, &Vec::from_iter(rules.iter().map(probe))).await?.map_or(Ok(()), |refusal| bail!(refusal))?;
    servers.patience = REGION_PATIENCE;
    Ok(servers)
}

pub(super) async fn report(servers: &mut Servers, slot: u16) -> Result<Report> {
    let reply = accepted(servers.ask_one(Request::at(slot, 0).and(&[b"REGION", b"STATUS"])).await?);
    let json = text(&reply.with_context(|| format!("{} refuses REGION STATUS", servers.seed))?);
    Ok(serde_json::from_str(&json)?)
}

/// Deletes keys. Returns the first refusal.
pub(super) async fn delete(servers: &mut Servers, keys: &[Key]) -> Result<Option<String>> {
    let requests: Vec<_> = keys.iter().map(|key| Request::on(key).and(&[b"DEL", &key.name])).collect();
    let replies = servers.ask(&requests).await?.into_iter().flatten();
    let refusals = keys.iter().zip(replies).filter(|(_, reply)| matches!(reply, Value::Error(_)));
    // A key that is too long does not exist.
    let mut refusals = refusals.map(|(key, reply)| (key, text(&reply))).filter(|(_, why)| !why.starts_with("ERR key"));
    Ok(refusals.next().map(|(key, why)| format!("cannot delete {}: {why}", named(key.database, &key.name))))
}

impl Primaries {
    pub(super) async fn of(servers: &mut Servers) -> Result<Self> {
        let mut runs = BTreeMap::new();
        for slot in servers.shards() {
            let info = servers.info(slot, &["server", "replication"]).await?;
            if field(&info, "role") != Some("master") {
                servers.refresh().await;
                bail!("the region has a new primary");
            }
            let origin = report(servers, slot).await?.region.origin;
            runs.insert(
                servers.primary(slot).to_owned(),
                format!("{} {origin}", field(&info, "run_id").unwrap_or_default()),
            );
        }
        Ok(Self(runs))
    }

    /// Returns a text that changes with them.
    pub(super) fn name(&self) -> String {
        Vec::from_iter(self.0.values().map(String::as_str)).join(", ")
    }

    /// Fails unless the connections of a client lead to these primaries.
    pub(super) async fn check(&self, servers: &mut Servers) -> Result<()> {
        (Self::of(servers).await? == *self).then_some(()).context("the region has a new primary")
    }

    /// Fails if a client has learnt of another primary.
    pub(super) fn check_known(&self, servers: &Servers) -> Result<()> {
        let is_known = servers.shards().into_iter().all(|slot| self.0.contains_key(servers.primary(slot)));
        is_known.then_some(()).context("the region has a new primary")
    }

    /// Waits until all that these primaries have done is at a replica, if they have one. If it `travels`, it also has to
    /// be in another region, while a link carries writes. Returns whether a region has other ones, and none of them was
    /// waited for. Fails if they are no longer the primaries.
    pub(super) async fn until_safe(&self, servers: &mut Servers, travels: bool) -> Result<bool> {
        loop {
            let (shards, mut requests, mut is_alone) = (servers.shards(), Vec::new(), false);
            for slot in shards {
                let is_open = |link: &Link| link.up && ["tailing", "scanning"].contains(&link.state.as_str());
                if servers.nodes(slot).len() > 1 {
                    requests.push(Request::at(slot, 0).and(&[b"WAIT", b"1", WAIT_MS]));
                }
                let links = if travels { report(servers, slot).await?.links.out } else { Vec::new() };
                if links.iter().any(is_open) {
                    requests.push(Request::at(slot, 0).and(&[b"REGION", b"WAIT", b"1", WAIT_MS]));
                } else {
                    is_alone |= !links.is_empty();
                }
            }
            let counts = servers.ask(&requests).await?.into_iter().flatten().map(accepted);
            let is_safe = counts.collect::<Result<Vec<_>>>()?.iter().all(|count| matches!(count, Value::Integer(1..)));
            // Replicas come and go.
            servers.refresh().await;
            self.check(servers).await?;
            if is_safe {
                return Ok(is_alone);
            }
        }
    }
}
