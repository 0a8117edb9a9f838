//! The ledger: a hash in the cache that all copies of the command share. Links carry it to the other regions.
//!
//! | field | value |
//! |---|---|
//! | `position SYSTEM` | a position in the log of that server. It is written before it is confirmed |
//! | `alone SYSTEM` | the primaries that have confirmed deletes which no other region has yet, as in a cut |
//! | `shape RULE` | the words of the rule's [shape](Shape) |
//! | `sweep RULE` | the latest order to end the rule's keys: its time, and the kinds of the columns |
//! | `swept REGION RULE` | the latest order that this region has carried out |
//!
//! A slot that is ahead of the ledger has skipped changes, or the region has lost deletes. So it may have if the
//! primaries that were alone are gone. Whatever happens to the ledger itself costs at most a sweep that was not needed.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use node_protocol::resp::Value;

use super::{changes::Lsn, rules::Rule, setup::Shape};
use crate::{
    backlog::Key,
    keys::now_ms,
    servers::{Request, Servers, accepted, text},
};

/// Some or all fields of the ledger.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Ledger(BTreeMap<String, String>);

/// An order to end all keys of a rule.
pub(super) struct Order<'l>(&'l str);

impl Ledger {
    pub(super) async fn read(servers: &mut Servers, name: &str) -> Result<Self> {
        let key = key(name);
        let reply = accepted(servers.ask_one(Request::on(&key).and(&[b"HGETALL", &key.name])).await?);
        let Value::Array(texts) = reply.with_context(|| refused(name))? else { return Ok(Self::default()) };
        Ok(Self(texts.as_chunks().0.iter().map(|[field, value]| (text(field), text(value))).collect()))
    }

    /// Writes these fields. Returns the error if the region refuses.
    ///
    /// It makes one attempt. A position must not reach a primary that has replaced the one with the deletes.
    pub(super) async fn write(&self, servers: &mut Servers, name: &str) -> Result<Result<()>> {
        let (key, fields) = (key(name), self.0.iter().flat_map(|(field, value)| [field, value]).map(String::as_bytes));
        let request = Request::on(&key).and(&Vec::from_iter([b"HSET", &key.name[..]].into_iter().chain(fields)));
        let replies = servers.send(&[&request]).await.pop().context("a request has an outcome")??;
        Ok(replies.into_iter().try_for_each(|reply| accepted(reply).map(drop)).with_context(|| refused(name)))
    }

    /// Removes the fields that still have the values that were `written`.
    pub(super) fn forget(&mut self, written: &Self) {
        self.0.retain(|field, value| written.0.get(field) != Some(value));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn position(&self, system: &str) -> Option<Lsn> {
        self.0.get(&format!("position {system}"))?.parse().ok()
    }

    pub(super) fn set_position(&mut self, system: &str, position: Lsn) {
        self.0.insert(format!("position {system}"), position.to_string());
    }

    pub(super) fn alone(&self, system: &str) -> Option<&str> {
        self.0.get(&format!("alone {system}")).map(String::as_str).filter(|primaries| !primaries.is_empty())
    }

    pub(super) fn set_alone(&mut self, system: &str, primaries: Option<String>) {
        self.0.insert(format!("alone {system}"), primaries.unwrap_or_default());
    }

    pub(super) fn shape(&self, rule: &Rule) -> BTreeSet<String> {
        self.0.get(&format!("shape {rule}")).iter().flat_map(|words| words.split(' ')).map(str::to_owned).collect()
    }

    pub(super) fn set_shape(&mut self, rule: &Rule, shape: &Shape) {
        self.0.insert(format!("shape {rule}"), Vec::from_iter(shape.words.iter().map(String::as_str)).join(" "));
    }

    /// Orders a sweep. `count` tells orders of the same millisecond apart.
    pub(super) fn order(&mut self, rule: &Rule, kinds: &str, count: u64) {
        self.0.insert(format!("sweep {rule}"), format!("{} {count} {kinds}", now_ms()));
    }

    /// Returns the order that a region has not carried out.
    pub(super) fn owed(&self, region: &str, rule: &Rule) -> Option<Order<'_>> {
        let order = self.0.get(&format!("sweep {rule}"))?;
        (self.0.get(&format!("swept {region} {rule}")) != Some(order)).then_some(Order(order))
    }

    pub(super) fn set_swept(&mut self, region: &str, rule: &Rule, order: &Order<'_>) {
        self.0.insert(format!("swept {region} {rule}"), order.0.to_owned());
    }
}

impl Order<'_> {
    pub(super) fn kinds(&self) -> &str {
        self.0.rsplit(' ').next().unwrap_or_default()
    }
}

pub(super) fn key(name: &str) -> Key {
    Key { database: 0, name: format!("meridian:invalidate:{name}").into() }
}

fn refused(name: &str) -> String {
    format!("cannot use the key meridian:invalidate:{name}")
}
