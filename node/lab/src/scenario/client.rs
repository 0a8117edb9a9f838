//! A client of a region that reports exactly what happened to each command.
//!
//! It follows redirections as every cluster client does, and also makes a distinction that most clients do not. A
//! refused command was not carried out, and may be sent again. A command whose reply was lost may have been carried
//! out, and is never sent again. The client runs commands one by one, so that each has its own times.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    net::SocketAddr,
};

use meridian_node::resp_client::{Received, ReplyLimits, RespClient, put_command};
use node_core::resp::{Value, value::REPLY_BYTES_MAX};
use scenario::{history::Key, load::Failure};
use tokio::{
    net::TcpStream,
    time::{self, Instant},
};

use super::limits;

/// What a node may do to a connection. The whole exchange has a time limit besides.
pub(super) const REPLIES: ReplyLimits = ReplyLimits { bytes_max: limits::REPLY_BYTES_MAX, silence_max: None };

/// A client of one region: see the module documentation.
#[derive(Debug)]
pub(super) struct Client {
    nodes: Vec<SocketAddr>,
    /// By node and database.
    connections: BTreeMap<(SocketAddr, u8), RespClient<TcpStream>>,
    /// The node that last answered for the keys of each number.
    places: BTreeMap<u32, SocketAddr>,
    /// Whether it accepts the data of replicas, and asks another node each time.
    reads_replicas: bool,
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
        Self { nodes, connections: BTreeMap::new(), places: BTreeMap::new(), reads_replicas: false, first: 0 }
    }

    /// Creates a client that reads from replicas too.
    pub(super) fn of_replicas(nodes: Vec<SocketAddr>) -> Self {
        Self { reads_replicas: true, ..Self::new(nodes) }
    }

    /// Runs one command about a key, at the node that owns the key.
    ///
    /// # Errors
    /// [`Failure`].
    pub(super) async fn ask(&mut self, key: Key, words: &[&str]) -> Result<RoutedReply, Failure> {
        self.run(key, &[words.iter().map(|word| (*word).to_owned()).collect()]).await
    }

    /// Runs one command at one node.
    ///
    /// # Errors
    /// [`Failure`]; a redirection is a refusal.
    pub(super) async fn ask_at(&mut self, node: SocketAddr, database: u8, words: &[&str]) -> Result<Value, Failure> {
        self.run_at(node, database, &[words.iter().map(|word| (*word).to_owned()).collect()]).await
    }

    /// Runs a command about a key, or a transaction of several, at the node that owns the key.
    ///
    /// # Errors
    /// [`Failure`].
    pub(super) async fn run(&mut self, key: Key, commands: &[Vec<String>]) -> Result<RoutedReply, Failure> {
        let start = Instant::now();
        let mut is_asking = false;
        if self.reads_replicas {
            self.places.clear();
            self.first = (self.first + 1) % self.nodes.len();
        }
        for attempt in 0.. {
            let node = self.places.get(&key.number).copied().unwrap_or(self.nodes[self.first]);
            let refused = match self.exchange((node, key.database), commands, is_asking).await {
                Ok(value) => {
                    self.places.insert(key.number, node);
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
                    self.places.insert(key.number, node);
                    if attempt < limits::REDIRECTIONS_AT_ONCE {
                        continue;
                    }
                }
                // If the node still answers, it will know the owner as soon as any node does.
                None if !self.connections.contains_key(&(node, key.database)) => self.forget(key, node),
                None => {}
            }
            time::sleep(limits::RETRY_PAUSE).await;
        }
        unreachable!("the number of attempts is unlimited")
    }

    /// Runs a command or a transaction at one node, and follows no redirection.
    ///
    /// # Errors
    /// [`Failure`]; a redirection is a refusal.
    pub(super) async fn run_at(
        &mut self,
        node: SocketAddr,
        database: u8,
        commands: &[Vec<String>],
    ) -> Result<Value, Failure> {
        self.exchange((node, database), commands, false).await
    }

    async fn exchange(
        &mut self,
        to: (SocketAddr, u8),
        commands: &[Vec<String>],
        is_asking: bool,
    ) -> Result<Value, Failure> {
        let connection = match self.connections.entry(to) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(dial(to.0, to.1, self.reads_replicas).await?),
        };
        let word = |is_sent: bool, word: &str| is_sent.then(|| vec![word.to_owned()]);
        let (asking, multi, exec) =
            (word(is_asking, "ASKING"), word(commands.len() > 1, "MULTI"), word(commands.len() > 1, "EXEC"));
        let all: Vec<_> = asking.iter().chain(&multi).chain(commands).chain(&exec).collect();
        let (mut request, mut replies) = (Vec::new(), Vec::new());
        all.iter().for_each(|words| put_command(words.iter().map(String::as_bytes), &mut request));
        let receive = |received: Received<'_>| {
            if let Received::Reply(value) = received {
                replies.push(value);
            }
        };
        let answered =
            time::timeout(limits::ANSWER_MAX, connection.exchange(&request, all.len(), REPLIES, receive)).await;
        if let Err(error) = answered.map_err(io::Error::from).flatten() {
            self.connections.remove(&to);
            return Err(Failure::Unknown(error.to_string()));
        }
        result(replies)
    }

    /// Forgets where this key was found, and starts at another node next time.
    fn forget(&mut self, key: Key, node: SocketAddr) {
        self.connections.retain(|(to, _), _| *to != node);
        self.places.retain(|number, place| *number != key.number && *place != node);
        self.first = (self.first + 1) % self.nodes.len();
    }
}

/// Returns the last of the replies to a request, or the first error among them.
fn result(mut replies: Vec<Value>) -> Result<Value, Failure> {
    let error =
        |value: &Value| if let Value::Error(error) = value { Some(error.escape_ascii().to_string()) } else { None };
    let within = if let Some(Value::Array(results)) = replies.last() { results.iter().find_map(error) } else { None };
    match (replies.iter().find_map(error), within) {
        // With any other error a node says that it has not carried out the command.
        (Some(error), _) if !error.starts_with("UNCERTAIN") => Err(Failure::Refused(error)),
        (Some(error), _) | (None, Some(error)) => Err(Failure::Unknown(error)),
        (None, None) => Ok(replies.pop().unwrap_or(Value::Null)),
    }
}

/// Connects to a database of a node. A failure counts as a refusal, since no command of the load was sent.
pub(super) async fn dial(
    node: SocketAddr,
    database: u8,
    reads_replicas: bool,
) -> Result<RespClient<TcpStream>, Failure> {
    let dial = async {
        let mut connection = RespClient::new(TcpStream::connect(node).await?);
        if database > 0
            && connection.ask(&["SELECT", &database.to_string()], REPLIES).await? != Value::Simple(b"OK".into())
        {
            return Err(io::Error::other("SELECT is refused"));
        }
        if reads_replicas {
            // A node without a cluster may refuse this, and has no replicas.
            connection.ask(&["READONLY"], REPLIES).await?;
        }
        Ok(connection)
    };
    let dialled = time::timeout(limits::ANSWER_MAX, dial).await.map_err(io::Error::from).flatten();
    dialled.map_err(|error| Failure::Refused(format!("cannot connect: {error}")))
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
        Value::Bulk(bytes) | Value::Simple(bytes) | Value::Verbatim(_, bytes) => {
            Some(String::from_utf8_lossy(bytes).into_owned())
        }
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

    use super::{Client, Failure, Key, Value, redirection};

    const KEY: Key = Key::new(scenario::history::Kind::Shared, 0);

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
            let answer = client.ask(KEY, &["GET", "key"]).await.unwrap();
            assert_eq!((answer.value, answer.node), (Value::Null, addresses[1]));
            assert!(matches!(client.ask(KEY, &["GET", "key"]).await, Err(Failure::Unknown(_))));
        };
        tokio::join!(nodes, client);
        drop((first, second));
        let refused = Client::new(addresses.to_vec()).ask(KEY, &["GET", "key"]).await;
        assert!(matches!(refused, Err(Failure::Refused(_))), "no node listens, so nothing was sent");
    }

    async fn read(stream: &mut tokio::net::TcpStream) {
        let mut request = [0; 64];
        assert!(stream.read(&mut request).await.unwrap() > 0);
    }
}
