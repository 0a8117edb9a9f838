//! A connection that has read a key with `CLIENT TRACKING`, and waits for its invalidation.

use std::{io, net::SocketAddr};

use node_protocol::resp::Value;
use scenario::load::Failure;
use tokio::time::Instant;

use super::{
    client::{Connection, text},
    limits,
};

/// See the module documentation.
#[derive(Debug)]
pub(super) struct Tracking {
    connection: Connection,
    /// What the invalidations so far have named: keys, or null for all.
    told: Vec<Value>,
}

impl Tracking {
    /// Opens a connection with tracking, and runs a command on it.
    ///
    /// # Errors
    /// If any step fails. The command only reads, so that counts as a refusal.
    pub(super) async fn read(node: SocketAddr, database: u8, words: &[String]) -> Result<(Self, Value), Failure> {
        let mut tracking = Self { connection: Connection::dial(node, database, false).await?, told: Vec::new() };
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        let mut value = Value::Null;
        for words in [&["HELLO", "3"][..], &["CLIENT", "TRACKING", "ON", "NOLOOP"], &words] {
            value = tracking.ask(words).await.map_err(|error| Failure::Refused(error.to_string()))?;
        }
        Ok((tracking, value))
    }

    /// Returns whether an invalidation of this name has come, or comes soon; `None` if the connection ends.
    pub(super) async fn wait_until_told(mut self, name: &str) -> Option<bool> {
        let until = Instant::now() + limits::INVALIDATION_MAX;
        let names = |told: &Value| match told {
            Value::Array(names) => names.iter().any(|told| text(told).as_deref() == Some(name)),
            all => *all == Value::Null,
        };
        loop {
            let is_last = Instant::now() > until;
            self.ask(&["PING"]).await.ok()?;
            let is_told = self.told.iter().any(names);
            if is_told || is_last {
                return Some(is_told);
            }
            tokio::time::sleep(limits::RETRY_PAUSE).await;
        }
    }

    /// Returns the reply to a command, and notes the invalidations before it.
    async fn ask(&mut self, words: &[&str]) -> io::Result<Value> {
        let mut unsent = vec![words];
        loop {
            let received = self.connection.exchange(&std::mem::take(&mut unsent), 1).await?;
            match received.into_iter().next().expect("one reply was asked for") {
                Value::Push(mut message) => self.told.extend(message.pop()),
                Value::Error(error) => return Err(io::Error::other(error.escape_ascii().to_string())),
                reply => return Ok(reply),
            }
        }
    }
}
