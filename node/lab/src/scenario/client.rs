//! A client of a region that reports exactly what happened to each command.
//!
//! It follows redirections as every cluster client does, and also makes a distinction that most clients do not. A
//! refused command was not carried out, and may be sent again. A command whose reply was lost may have been carried
//! out, and is never sent again. The client runs commands one by one, so that each has its own times.
//!
//! The test suite compiles this file too (`tests/src/client.rs`), with limits of its own. So it uses nothing of the
//! server, which the suite's benches and fuzzers would otherwise have to build.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    net::SocketAddr,
};

use node_protocol::resp::{
    Protocol, Reply, Value,
    value::{Decoder, REPLY_BYTES_MAX},
};
use scenario::{history::Key, load::Failure, members::is_answer};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{
        Instant, {self},
    },
};

use super::limits;

/// The least room for one read.
const READ_BYTES: usize = 4_096;

/// A client of one region: see the module documentation.
#[derive(Debug)]
pub(super) struct Client {
    nodes: Vec<SocketAddr>,
    /// By node and database.
    connections: BTreeMap<(SocketAddr, u8), Connection>,
    /// The node that last answered for the keys of each number.
    places: BTreeMap<u32, SocketAddr>,
    /// Whether it accepts the data of replicas, and asks another node each time.
    reads_replicas: bool,
    /// The index of the node to ask first for a new key.
    first: usize,
    /// How many attempts were refused and repeated, by the code of the error. Redirections count too.
    pub(super) refusals: BTreeMap<String, u64>,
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
        let (connections, places, refusals) = Default::default();
        Self { nodes, connections, places, reads_replicas: false, first: 0, refusals }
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
            *self.refusals.entry(code(&refused).to_owned()).or_default() += 1;
            is_asking = code(&refused) == "ASK";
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
            Entry::Vacant(unknown) => unknown.insert(Connection::dial(to.0, to.1, self.reads_replicas).await?),
        };
        let word = |is_sent: bool, word: &str| is_sent.then(|| vec![word.to_owned()]);
        let (asking, multi, exec) =
            (word(is_asking, "ASKING"), word(commands.len() > 1, "MULTI"), word(commands.len() > 1, "EXEC"));
        let all: Vec<_> = asking.iter().chain(&multi).chain(commands).chain(&exec).collect();
        match connection.exchange(&all, all.len()).await {
            Ok(replies) => result(replies),
            Err(error) => {
                self.connections.remove(&to);
                Err(Failure::Unknown(error.to_string()))
            }
        }
    }

    /// Forgets where this key was found, and starts at another node next time.
    fn forget(&mut self, key: Key, node: SocketAddr) {
        self.connections.retain(|(to, _), _| *to != node);
        self.places.retain(|number, place| *number != key.number && *place != node);
        self.first = (self.first + 1) % self.nodes.len();
    }
}

/// A connection to a node.
#[derive(Debug)]
pub(super) struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
}

impl Connection {
    /// Connects to a database of a node. A failure counts as a refusal, since no command of the load was sent.
    pub(super) async fn dial(node: SocketAddr, database: u8, reads_replicas: bool) -> Result<Self, Failure> {
        let dial = async {
            let mut connection = Self { stream: TcpStream::connect(node).await?, input: Vec::new() };
            if database > 0
                && connection.exchange(&[["SELECT", &database.to_string()]], 1).await? != [Value::Simple(b"OK".into())]
            {
                return Err(io::Error::other("SELECT is refused"));
            }
            if reads_replicas {
                // A node without a cluster may refuse this, and has no replicas.
                connection.exchange(&[["READONLY"]], 1).await?;
            }
            Ok(connection)
        };
        let dialled = time::timeout(limits::ANSWER_MAX, dial).await.map_err(io::Error::from).flatten();
        dialled.map_err(|error| Failure::Refused(format!("cannot connect: {error}")))
    }

    /// Sends commands, and returns the next `count` replies or pushes.
    ///
    /// # Errors
    /// If the connection fails or the time is up. It cannot be used after that.
    pub(super) async fn exchange<W: AsRef<str>>(
        &mut self,
        commands: &[impl AsRef<[W]>],
        count: usize,
    ) -> io::Result<Vec<Value>> {
        let mut bytes = Vec::new();
        let mut request = Reply::new(&mut bytes, Protocol::Resp2);
        for words in commands.iter().map(AsRef::as_ref) {
            request.array(words.len());
            words.iter().for_each(|word| request.text(word.as_ref()));
        }
        let exchange = async {
            self.stream.write_all(&bytes).await?;
            let (mut decoder, mut replies) = (Decoder::new(limits::REPLY_BYTES_MAX), Vec::new());
            while replies.len() < count {
                let decoded = decoder.decode(&self.input).map_err(io::Error::other)?;
                self.input.drain(..decoded.consumed);
                if let Some(reply) = decoded.value {
                    replies.push(reply);
                } else {
                    self.input.reserve(READ_BYTES);
                    if self.stream.read_buf(&mut self.input).await? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
            }
            Ok(replies)
        };
        time::timeout(limits::ANSWER_MAX, exchange).await?
    }
}

/// Returns the last of the replies to a request, or the first error among them that is no [answer](is_answer).
fn result(mut replies: Vec<Value>) -> Result<Value, Failure> {
    let error = |value: &Value| match value {
        Value::Error(error) if !is_answer(value) => Some(error.escape_ascii().to_string()),
        _ => None,
    };
    let within = if let Some(Value::Array(results)) = replies.last() { results.iter().find_map(error) } else { None };
    match (replies.iter().find_map(error), within) {
        // With any other error a node says that it has not carried out the command.
        (Some(error), _) if !error.starts_with("UNCERTAIN") => Err(Failure::Refused(error)),
        (Some(error), _) | (None, Some(error)) => Err(Failure::Unknown(error)),
        (None, None) => Ok(replies.pop().unwrap_or(Value::Null)),
    }
}

/// Returns the code of an error; `CONNECT` if no node has sent it.
fn code(error: &str) -> &str {
    let first = error.split(' ').next();
    first.filter(|word| word.bytes().all(|byte| byte.is_ascii_uppercase())).unwrap_or("CONNECT")
}

/// Returns the address that `MOVED` or `ASK` names.
pub(super) fn redirection(error: &str) -> Option<SocketAddr> {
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
