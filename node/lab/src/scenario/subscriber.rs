//! A subscriber that moves on to the next node whenever its connection ends.

use std::net::SocketAddr;

use node_protocol::resp::Value;

use super::client::{Connection, text};

/// See the module documentation.
#[derive(Debug, Default)]
pub(super) struct Subscriber {
    connection: Option<Connection>,
    /// How often it has tried to connect.
    attempts: usize,
}

impl Subscriber {
    /// Returns the next message; `None` if the connection fails or stays silent. Being cancelled ends the subscription.
    pub(super) async fn next(&mut self, nodes: &[SocketAddr], channel: &str) -> Option<String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.subscribe(nodes, channel).await?,
        };
        let Value::Array(words) = connection.exchange::<&str>(&[[]; 0], 1).await.ok()?.pop()? else { return None };
        self.connection = Some(connection);
        Some(words.last().and_then(text).unwrap_or_default())
    }

    async fn subscribe(&mut self, nodes: &[SocketAddr], channel: &str) -> Option<Connection> {
        self.attempts += 1;
        let mut connection = Connection::dial(nodes[self.attempts % nodes.len()], 0, false).await.ok()?;
        let reply = connection.exchange(&[["SUBSCRIBE", channel]], 1).await.ok()?;
        matches!(reply[..], [Value::Array(_)]).then_some(connection)
    }
}
