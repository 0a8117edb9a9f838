//! A client of a region that reports exactly what happened to each command.
//!
//! It follows redirections as every cluster client does, and also makes a distinction that most clients do not. A
//! refused command was not carried out, and may be sent again. A command whose reply was lost may have been carried
//! out, and is never sent again. The client runs commands one by one, so that each has its own times.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    net::SocketAddr,
    time::Duration,
};

use meridian_node::resp_client::{ReplyLimits, RespClient};
use node_core::resp::{Value, value::REPLY_BYTES_MAX};
use tokio::{
    net::TcpStream,
    time::{self, Instant},
};

use super::limits;

/// Why a command has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The command was not carried out.
    #[error("{0}")]
    Refused(String),
    /// The command was sent, and may have been carried out.
    #[error("{0}")]
    Unknown(String),
}

/// A client of one region: see the module documentation.
#[derive(Debug)]
pub(super) struct Client {
    nodes: Vec<SocketAddr>,
    connections: BTreeMap<SocketAddr, RespClient<TcpStream>>,
    /// The node that last answered for each key.
    places: BTreeMap<String, SocketAddr>,
    /// The index of the node to ask first for a new key.
    first: usize,
}

/// A reply, and the node that sent it.
#[derive(Debug)]
pub(super) struct RoutedReply {
    pub(super) value: Value,
    pub(super) node: SocketAddr,
}

impl Client {
    /// Creates a client of these nodes. It connects on demand.
    pub(super) fn new(nodes: Vec<SocketAddr>) -> Self {
        Self { nodes, connections: BTreeMap::new(), places: BTreeMap::new(), first: 0 }
    }

    /// Runs a command about a key, at the node that owns the key.
    ///
    /// # Errors
    /// [`Failure`].
    pub(super) async fn run(&mut self, key: &str, words: &[&str]) -> Result<RoutedReply, Failure> {
        let start = Instant::now();
        let mut is_asking = false;
        for attempt in 0.. {
            let node = self.places.get(key).copied().unwrap_or(self.nodes[self.first]);
            let refused = match self.run_at(node, words, is_asking, limits::ANSWER_MAX).await {
                Ok(value) => {
                    self.places.insert(key.to_owned(), node);
                    return Ok(RoutedReply { value, node });
                }
                Err(Failure::Unknown(error)) => {
                    self.forget(key, node);
                    return Err(Failure::Unknown(error));
                }
                Err(Failure::Refused(error)) => error,
            };
            if start.elapsed() > limits::REFUSED_MAX {
                // A node that is cut off refuses forever, and does not know which node has replaced it.
                self.forget(key, node);
                return Err(Failure::Refused(refused));
            }
            is_asking = refused.starts_with("ASK ");
            match redirection(&refused) {
                Some(node) => {
                    self.places.insert(key.to_owned(), node);
                    if attempt < limits::REDIRECTIONS_AT_ONCE {
                        continue;
                    }
                }
                // If the node still answers, it will know the owner as soon as any node does.
                None if !self.connections.contains_key(&node) => self.forget(key, node),
                None => {}
            }
            time::sleep(limits::RETRY_PAUSE).await;
        }
        unreachable!("the number of attempts is unlimited")
    }

    /// Runs a command at one node, and follows no redirection.
    ///
    /// # Errors
    /// [`Failure`]; a redirection is a refusal.
    pub(super) async fn run_at(
        &mut self,
        node: SocketAddr,
        words: &[&str],
        is_asking: bool,
        within: Duration,
    ) -> Result<Value, Failure> {
        let connection = match self.connections.entry(node) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(dial(node).await?),
        };
        // The whole exchange has a time limit.
        let replies = ReplyLimits { bytes_max: limits::REPLY_BYTES_MAX, silence_max: None };
        let exchange = async {
            if is_asking {
                connection.ask(&["ASKING"], replies).await?;
            }
            connection.ask(words, replies).await
        };
        let answered = time::timeout(within, exchange).await;
        match answered.map_err(|_| io::Error::from(io::ErrorKind::TimedOut)).flatten() {
            // If a node answers with an error, it has not carried out the command.
            Ok(Value::Error(error)) => Err(Failure::Refused(String::from_utf8_lossy(&error).into_owned())),
            Ok(value) => Ok(value),
            Err(error) => {
                self.connections.remove(&node);
                Err(Failure::Unknown(error.to_string()))
            }
        }
    }

    /// Forgets where this key was found, and starts at another node next time.
    fn forget(&mut self, key: &str, node: SocketAddr) {
        self.connections.remove(&node);
        self.places.remove(key);
        self.first = (self.first + 1) % self.nodes.len();
    }
}

/// Connects to a node. A failure counts as a refusal, since nothing was sent.
async fn dial(node: SocketAddr) -> Result<RespClient<TcpStream>, Failure> {
    let dialled = time::timeout(limits::ANSWER_MAX, TcpStream::connect(node)).await;
    let stream = dialled.map_err(|_| io::Error::from(io::ErrorKind::TimedOut)).flatten();
    stream.map(RespClient::new).map_err(|error| Failure::Refused(format!("cannot connect: {error}")))
}

/// Returns the address that `MOVED` or `ASK` names.
fn redirection(error: &str) -> Option<SocketAddr> {
    let mut words = error.split(' ');
    matches!(words.next(), Some("MOVED" | "ASK")).then_some(())?;
    words.nth(1)?.parse().ok()
}

/// Returns a reply as text, if it is a string.
pub(super) fn text(value: &Value) -> Option<String> {
    match value {
        Value::Bulk(bytes) | Value::Simple(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        _ => None,
    }
}

// The decoder must allow replies as long as this client accepts.
const _: () = assert!(limits::REPLY_BYTES_MAX <= REPLY_BYTES_MAX);

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::{Client, Failure, Value, redirection};

    #[test]
    fn redirections_name_the_next_node() {
        assert_eq!(redirection("MOVED 3999 127.0.0.1:6381"), Some("127.0.0.1:6381".parse().unwrap()));
        assert_eq!(redirection("ASK 3999 127.0.0.1:6381"), Some("127.0.0.1:6381".parse().unwrap()));
        assert_eq!(redirection("CLUSTERDOWN The cluster is down"), None);
    }

    #[tokio::test]
    async fn a_client_follows_redirections_and_separates_refused_from_lost() {
        let [first, second] = [TcpListener::bind("127.0.0.1:0"), TcpListener::bind("127.0.0.1:0")];
        let (first, second) = (first.await.unwrap(), second.await.unwrap());
        let addresses = [first.local_addr().unwrap(), second.local_addr().unwrap()];
        let moved = format!("-MOVED 1 {}\r\n", addresses[1]);
        let nodes = async {
            let (mut stream, _) = first.accept().await.unwrap();
            read(&mut stream).await;
            stream.write_all(moved.as_bytes()).await.unwrap();
            let (mut stream, _) = second.accept().await.unwrap();
            read(&mut stream).await;
            stream.write_all(b"$-1\r\n").await.unwrap();
            // The next request gets no answer.
            read(&mut stream).await;
        };
        let client = async {
            let mut client = Client::new(addresses.to_vec());
            let answer = client.run("key", &["GET", "key"]).await.unwrap();
            assert_eq!((answer.value, answer.node), (Value::Null, addresses[1]));
            assert!(matches!(client.run("key", &["GET", "key"]).await, Err(Failure::Unknown(_))));
        };
        tokio::join!(nodes, client);
        drop((first, second));
        let refused = Client::new(addresses.to_vec()).run("key", &["GET", "key"]).await;
        assert!(matches!(refused, Err(Failure::Refused(_))), "no node listens, so nothing was sent");
    }

    async fn read(stream: &mut tokio::net::TcpStream) {
        let mut request = [0; 64];
        assert!(stream.read(&mut request).await.unwrap() > 0);
    }
}
