//! The cluster client of scenarios, for tests that block and use the types of redis-rs.
//!
//! Ordinary clients follow redirections, wait and retry as they see fit. A test of a cluster's promises needs to know
//! more: which node answered, which errors came first, and above all whether a failed command may have been executed
//! ([`Failure`]).

#[path = "../../node/lab/src/scenario/client.rs"]
#[allow(dead_code, reason = "scenarios use the rest")]
mod inner;

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use node_protocol::{resp::Value, slot::Slot};
use redis::{Arg, Cmd, FromRedisValue};
use scenario::history::{Key, Kind};
pub use scenario::load::Failure;
use tokio::runtime::{Builder, Runtime};

/// The limits of the client. Those of scenarios state the policies.
mod limits {
    use std::time::Duration;

    pub(super) const ANSWER_MAX: Duration = Duration::from_secs(1);
    /// Longer than any failover.
    pub(super) const REFUSED_MAX: Duration = Duration::from_secs(20);
    pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(2);
    pub(super) const REDIRECTIONS_AT_ONCE: usize = 4;
    pub(super) const REPLY_BYTES_MAX: usize = node_protocol::resp::value::REPLY_BYTES_MAX;
}

/// A client that reports every error: see the module documentation.
#[derive(Debug)]
pub struct Client {
    inner: inner::Client,
    last: Option<SocketAddr>,
    runtime: Runtime,
}

impl Client {
    /// Creates a client that discovers the cluster from these nodes. It connects when the first command needs it.
    ///
    /// # Panics
    /// If a node is not `IP:PORT`, or the process can open no more files.
    pub fn new(nodes: impl IntoIterator<Item = String>) -> Self {
        let nodes = nodes.into_iter().map(|node| node.parse().expect("a node has an IP address and a port"));
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime starts");
        Self { inner: inner::Client::new(nodes.collect()), last: None, runtime }
    }

    /// Returns the node that answered last.
    pub fn last_node(&self) -> String {
        self.last.map(|node| node.to_string()).unwrap_or_default()
    }

    /// Returns how many errors nodes answered, by code. Redirections count too.
    pub fn errors(&self) -> &BTreeMap<String, u64> {
        &self.inner.refusals
    }

    /// Runs a command on a key.
    ///
    /// # Errors
    /// A [`Failure`], if the command has no result.
    ///
    /// # Panics
    /// If an argument is not text.
    pub fn run<T: FromRedisValue>(&mut self, key: &str, command: &Cmd) -> Result<T, Failure> {
        let words = command.args_iter().map(|word| match word {
            Arg::Simple(word) => String::from_utf8(word.to_vec()).expect("an argument is text"),
            _ => panic!("an argument is a cursor"),
        });
        // The client remembers a node for each number.
        let key = Key::new(Kind::Shared, Slot::of(key.as_bytes()).number().into());
        let reply = self.runtime.block_on(self.inner.run(key, &[words.collect()]))?;
        self.last = Some(reply.node);
        redis::from_redis_value(convert(reply.value)).map_err(|error| Failure::Unknown(error.to_string()))
    }

    /// Waits until a replica has the write that has just succeeded, and returns whether it has.
    pub(crate) fn is_replicated(&mut self, within: Duration) -> Result<bool> {
        let (node, within) = (self.last.context("nothing was written")?, within.as_millis().to_string());
        let replicas = self.runtime.block_on(self.inner.ask_at(node, 0, &["WAIT", "1", &within]))?;
        Ok(matches!(replicas, Value::Integer(1..)))
    }

    /// Reads a number that [`Load`](crate::Load) or a test has written; zero if the key is absent.
    ///
    /// # Errors
    /// If no node answers for the key.
    pub fn number(&mut self, key: &str) -> Result<u64, Failure> {
        self.run::<Option<u64>>(key, redis::cmd("GET").arg(key)).map(Option::unwrap_or_default)
    }
}

fn convert(value: Value) -> redis::Value {
    match value {
        Value::Null => redis::Value::Nil,
        Value::Integer(number) => redis::Value::Int(number),
        Value::Simple(bytes) | Value::Bulk(bytes) => redis::Value::BulkString(bytes),
        Value::Array(values) => redis::Value::Array(values.into_iter().map(convert).collect()),
        other => panic!("{other:?} is not a result in RESP2"),
    }
}

/// Checks that nodes answered no errors other than redirections, which cluster clients follow without their users
/// noticing.
///
/// # Errors
/// If there was any other error.
pub fn check_redirections_alone(errors: &BTreeMap<String, u64>) -> Result<()> {
    let others: Vec<_> =
        errors.iter().filter(|(code, _)| !["MOVED", "ASK", "TRYAGAIN"].contains(&code.as_str())).collect();
    ensure!(others.is_empty(), "clients were answered with {others:?}");
    Ok(())
}
