//! A client of one server or of the primaries of a cluster: Redis, Valkey or a region. It sends many requests at once.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail};
use futures_util::future::join_all;
use node_client::{Received, ReplyLimits, RespClient, put_command};
use node_protocol::{resp::Value, slot::Slot};
use operator::region::connection::{AskError, Dialler, Socket};
use tokio::time::{Instant, sleep};

use super::{
    backlog::Key,
    limits::{ATTEMPT_PAUSE, OUTAGE_MAX, VALUE_BYTES_MAX},
};

/// About what RESP adds to each word.
const WORD_OVERHEAD: usize = 16;

/// The errors after which a request may succeed soon.
const PASSING: [&str; 10] = [
    "MOVED ",
    "ASK ",
    "TRYAGAIN ",
    "CLUSTERDOWN ",
    "LOADING ",
    "MASTERDOWN ",
    "READONLY ",
    "BUSY ",
    "NOHOME ",
    "UNCERTAIN ",
];

/// See the module documentation.
pub(crate) struct Servers {
    pub(crate) dialler: Dialler,
    /// The address that the user has named.
    pub(crate) seed: String,
    /// Whether they know PEXPIRETIME, as Redis does since 7.0.
    pub(crate) has_exact_expiries: bool,
    pub(crate) is_cluster: bool,
    /// Whether the server is the proxy port of a region, which hides what happens at the nodes behind it.
    pub(crate) is_proxy: bool,
    /// How often a connection has failed. Another process may answer afterwards.
    pub(crate) breaks: u64,
    /// How long a server may be silent, and a request may fail.
    pub(crate) patience: Duration,
    /// The first slot of each range, and its primary and replicas, in the order of the slots.
    ranges: Vec<(u16, Vec<String>)>,
    /// Whether all requests go to one shard, whichever slots it has.
    is_pinned: bool,
    /// All nodes that were ever listed, replicas too.
    known: BTreeSet<String>,
    links: HashMap<String, Link>,
    /// What SELECT has replied for each database.
    selected: BTreeMap<u64, Value>,
}

/// Commands for one database of the server that has a slot.
pub(crate) struct Request {
    database: u64,
    slot: u16,
    bytes: Vec<u8>,
    commands: usize,
}

struct Link {
    client: RespClient<Box<dyn Socket>>,
    database: u64,
}

impl Request {
    /// Begins a request for the server that has a slot.
    pub(crate) const fn at(slot: u16, database: u64) -> Self {
        Self { database, slot, bytes: Vec::new(), commands: 0 }
    }

    /// Begins a request for the server that has a key.
    pub(crate) fn on(key: &Key) -> Self {
        Self::at(Slot::of(&key.name).number(), key.database)
    }

    /// Adds a command.
    pub(crate) fn and(mut self, words: &[&[u8]]) -> Self {
        self.bytes.reserve(words.iter().map(|word| word.len() + WORD_OVERHEAD).sum::<usize>() + 2 * WORD_OVERHEAD);
        put_command(words.iter().copied(), &mut self.bytes);
        self.commands += 1;
        self
    }
}

impl Servers {
    /// Connects to a server, and finds the others if it is part of a cluster.
    pub(crate) async fn connect(dialler: Dialler, seed: String) -> Result<Self> {
        let mut servers = Self {
            dialler,
            seed,
            has_exact_expiries: false,
            is_cluster: false,
            is_proxy: false,
            breaks: 0,
            patience: OUTAGE_MAX,
            ranges: Vec::new(),
            is_pinned: false,
            known: BTreeSet::new(),
            links: HashMap::new(),
            selected: BTreeMap::from([(0, Value::Null)]),
        };
        servers.read_map(&servers.seed.clone()).await.map_err(|error| servers.explain(error))?;
        let probe = Request::on(&Key { database: 0, name: b"key".into() }).and(&[b"PEXPIRETIME", b"key"]);
        servers.has_exact_expiries = matches!(servers.ask_one(probe).await?, Value::Integer(_));
        Ok(servers)
    }

    /// Adds the likely cause if a server has taken a connection, and has then not understood it.
    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let is_silent = match error.downcast_ref::<AskError>() {
            Some(AskError::Unreachable { error, .. }) => {
                use io::ErrorKind::{ConnectionReset, InvalidData, TimedOut, UnexpectedEof};
                matches!(error.kind(), ConnectionReset | InvalidData | UnexpectedEof | TimedOut)
            }
            _ => error.is::<io::Error>(),
        };
        let cure = if format!("{error:#}").to_lowercase().contains("certificate") {
            "check --redis-tls-ca, --redis-tls-cert and --redis-tls-key, or for a region --tls-ca, --tls-cert and --tls-key"
        } else {
            "a port with TLS needs rediss://, or --tls-ca for a region, and a port without TLS neither"
        };
        if is_silent { anyhow!("{error:#}; {cure}") } else { error }
    }

    /// Returns a client of only the shard that has a slot now. It stays with that shard if the slot moves.
    pub(crate) fn pinned(&self, slot: u16) -> Self {
        Self { ranges: vec![(0, self.nodes(slot).to_vec())], is_pinned: true, ..self.another() }
    }

    /// Returns a client of the same servers, with connections of its own.
    pub(crate) fn another(&self) -> Self {
        Self {
            dialler: self.dialler.clone(),
            seed: self.seed.clone(),
            breaks: 0,
            ranges: self.ranges.clone(),
            known: self.known.clone(),
            links: HashMap::new(),
            selected: self.selected.clone(),
            ..*self
        }
    }

    /// Returns one slot of each primary.
    pub(crate) fn shards(&self) -> Vec<u16> {
        let mut primaries = BTreeSet::new();
        self.ranges.iter().filter(|(_, nodes)| primaries.insert(&nodes[0])).map(|(slot, _)| *slot).collect()
    }

    /// Returns the first slot and the primary of each range of slots.
    pub(crate) fn owners(&self) -> Vec<(u16, String)> {
        self.ranges.iter().map(|(slot, nodes)| (*slot, nodes[0].clone())).collect()
    }

    /// Returns the address of the primary that has a slot.
    pub(crate) fn primary(&self, slot: u16) -> &str {
        &self.nodes(slot)[0]
    }

    /// Returns the addresses of the shard that has a slot, that of its primary first.
    pub(crate) fn nodes(&self, slot: u16) -> &[String] {
        &self.ranges[self.ranges.partition_point(|(first, _)| *first <= slot).saturating_sub(1)].1
    }

    /// Asks the first node that answers who has which slots. Without an answer, nothing changes.
    pub(crate) async fn refresh(&mut self) {
        for address in self.known.clone() {
            if self.read_map(&address).await.is_ok() {
                return;
            }
        }
    }

    async fn read_map(&mut self, address: &str) -> Result<()> {
        let mut client = RespClient::new(self.dialler.open(address).await?);
        let pong = client.ask(&["PING"], self.limits()).await.with_context(|| format!("{address} does not answer"))?;
        accepted(pong).with_context(|| format!("{address} refuses"))?;
        let (mut ranges, host) = (Vec::new(), address.rsplit_once(':').map_or(address, |(host, _)| host));
        match client.ask(&["CLUSTER", "SLOTS"], self.limits()).await? {
            Value::Array(listed) => {
                self.is_cluster = true;
                for range in listed {
                    let (first, nodes) = slot_range(&range, host).context("cannot read the reply to CLUSTER SLOTS")?;
                    self.known.extend(nodes.clone());
                    if !self.is_pinned || nodes.iter().any(|node| self.nodes(0).contains(node)) {
                        ranges.push((first, nodes));
                    }
                }
            }
            refusal => {
                let (info, refusal) = (text(&client.ask(&["INFO", "cluster"], self.limits()).await?), text(&refusal));
                let is_cluster = field(&info, "cluster_enabled").map_or(refusal.starts_with("NOPERM"), |it| it == "1");
                if is_cluster || self.is_cluster {
                    bail!("{address} refuses CLUSTER SLOTS, so its other shards are unknown: {refusal}");
                }
                self.is_proxy = field(&info, "meridian_proxy").is_some();
                ranges.push((0, vec![address.to_owned()]));
            }
        }
        anyhow::ensure!(!ranges.is_empty(), "no node of the cluster of {address} has slots");
        ranges.sort_unstable();
        self.ranges = ranges;
        self.known.insert(address.to_owned());
        Ok(())
    }

    /// Sends requests once, in their order for each key. Returns the replies to each. An error in their place says why
    /// it may have had no effect, and may pass.
    pub(crate) async fn send(&mut self, requests: &[&Request]) -> Vec<Result<Vec<Value>>> {
        let mut outcomes: Vec<_> = requests.iter().map(|_| Ok(Vec::new())).collect();
        let mut shares = BTreeMap::<String, Vec<usize>>::new();
        for (at, request) in requests.iter().enumerate() {
            // After a SELECT that fails, a pipeline would go on in the wrong database.
            match self.refusal_of(request.database).await {
                Ok(None) => match shares.get_mut(self.primary(request.slot)) {
                    Some(share) => share.push(at),
                    None => _ = shares.insert(self.primary(request.slot).to_owned(), vec![at]),
                },
                Ok(Some(refusal)) => outcomes[at] = Ok(vec![refusal; request.commands]),
                Err(error) => outcomes[at] = Err(error),
            }
        }
        let (limits, dialler, links) = (self.limits(), &self.dialler, &mut self.links);
        let exchanges = shares.iter().map(|(address, share)| {
            let (link, requests) = (links.remove(address), share.iter().map(|at| requests[*at]).collect::<Vec<_>>());
            async move { (address, share, exchange(dialler, address, link, &requests, limits).await) }
        });
        for (address, share, exchanged) in join_all(exchanges).await {
            match exchanged {
                Ok((link, replies)) => {
                    self.links.insert(address.clone(), link);
                    share.iter().zip(replies).for_each(|(at, replies)| outcomes[*at] = lasting(replies));
                }
                Err(error) => {
                    self.breaks += 1;
                    share.iter().for_each(|at| outcomes[*at] = Err(anyhow!("{error:#}")));
                }
            }
        }
        outcomes
    }

    /// Sends requests until each has its replies. They have to be safe to repeat, in any order.
    pub(crate) async fn ask(&mut self, requests: &[Request]) -> Result<Vec<Vec<Value>>> {
        let (mut replies, mut open) = (vec![Vec::new(); requests.len()], (0..requests.len()).collect::<Vec<_>>());
        let start = Instant::now();
        loop {
            let outcomes = self.send(&open.iter().map(|at| &requests[*at]).collect::<Vec<_>>()).await;
            let mut failure = None;
            for (at, outcome) in std::mem::take(&mut open).into_iter().zip(outcomes) {
                match outcome {
                    Ok(given) => replies[at] = given,
                    Err(error) => (_, failure) = (open.push(at), Some(error)),
                }
            }
            match failure {
                None => return Ok(replies),
                Some(error) if start.elapsed() > self.patience => {
                    return Err(error.context(format!("{} fails", self.seed)));
                }
                Some(_) => sleep(ATTEMPT_PAUSE).await,
            }
            self.refresh().await;
        }
    }

    /// As [`ask`](Self::ask), for one request. Returns its last reply.
    pub(crate) async fn ask_one(&mut self, request: Request) -> Result<Value> {
        self.ask(&[request]).await?.into_iter().flatten().next_back().context("a request has a reply")
    }

    /// Returns sections of the INFO of the primary that has a slot.
    pub(crate) async fn info(&mut self, slot: u16, sections: &[&str]) -> Result<String> {
        let request = sections.iter().fold(Request::at(slot, 0), |request, it| request.and(&[b"INFO", it.as_bytes()]));
        let texts = self.ask(&[request]).await?.into_iter().flatten().map(|reply| Ok(text(&accepted(reply)?)));
        texts.collect::<Result<_>>().with_context(|| format!("{} refuses INFO", self.seed))
    }

    const fn limits(&self) -> ReplyLimits {
        ReplyLimits { bytes_max: VALUE_BYTES_MAX, silence_max: Some(self.patience) }
    }

    /// Returns the error with which the servers refuse a database.
    async fn refusal_of(&mut self, database: u64) -> Result<Option<Value>> {
        if !self.selected.contains_key(&database) {
            let mut client = RespClient::new(self.dialler.open(self.primary(0)).await?);
            self.selected.insert(database, client.ask(&["SELECT", &database.to_string()], self.limits()).await?);
        }
        Ok(self.selected.get(&database).filter(|reply| matches!(reply, Value::Error(_))).cloned())
    }
}

/// Sends requests to one server. Returns the connection for the next time, and the replies to each.
async fn exchange(
    dialler: &Dialler,
    address: &str,
    link: Option<Link>,
    requests: &[&Request],
    limits: ReplyLimits,
) -> Result<(Link, Vec<Vec<Value>>)> {
    let mut link = match link {
        Some(link) => link,
        None => Link { client: RespClient::new(dialler.open(address).await?), database: 0 },
    };
    let size = requests.iter().map(|request| request.bytes.len()).sum();
    let (mut bytes, mut selects, mut count) = (Vec::with_capacity(size), Vec::new(), 0);
    for request in requests {
        let selects_first = std::mem::replace(&mut link.database, request.database) != request.database;
        if selects_first {
            put_command([b"SELECT", request.database.to_string().as_bytes()].into_iter(), &mut bytes);
        }
        bytes.extend_from_slice(&request.bytes);
        selects.push(usize::from(selects_first));
        count += usize::from(selects_first) + request.commands;
    }
    let mut replies = Vec::with_capacity(count);
    let receive = |received: Received<'_>| {
        if let Received::Reply(value) = received {
            replies.push(value);
        }
    };
    link.client.exchange(&bytes, count, limits, receive).await.with_context(|| format!("{address} does not answer"))?;
    let (mut replies, mut each) = (replies.into_iter(), Vec::with_capacity(requests.len()));
    for (request, selects) in requests.iter().zip(selects) {
        replies.by_ref().take(selects).try_for_each(|reply| accepted(reply).map(drop))?;
        each.push(replies.by_ref().take(request.commands).collect());
    }
    Ok((link, each))
}

/// Fails if one of the replies is an error that may pass.
fn lasting(replies: Vec<Value>) -> Result<Vec<Value>> {
    for reply in &replies {
        if let Value::Error(error) = reply
            && PASSING.iter().any(|code| error.starts_with(code.as_bytes()))
        {
            bail!("{}", text(reply));
        }
    }
    Ok(replies)
}

/// Reads an element of CLUSTER SLOTS: the first slot, and the addresses of the primary and its replicas. A node without a
/// host is on that of the node that was asked.
fn slot_range(range: &Value, own_host: &str) -> Option<(u16, Vec<String>)> {
    let Value::Array(parts) = range else { return None };
    let [Value::Integer(first), _last, nodes @ ..] = &parts[..] else { return None };
    let address = |node: &Value| {
        let Value::Array(node) = node else { return None };
        let [host, Value::Integer(port), ..] = &node[..] else { return None };
        Some(match text(host) {
            host if host.is_empty() => format!("{own_host}:{port}"),
            host if host.contains(':') => format!("[{host}]:{port}"),
            host => format!("{host}:{port}"),
        })
    };
    let nodes = nodes.iter().map(address).collect::<Option<Vec<_>>>().filter(|nodes| !nodes.is_empty())?;
    Some((u16::try_from(*first).ok()?, nodes))
}

/// Turns an error reply into an error.
pub(crate) fn accepted(reply: Value) -> Result<Value> {
    if matches!(reply, Value::Error(_)) { Err(anyhow!(text(&reply))) } else { Ok(reply) }
}

/// Returns the bytes of a bulk string.
pub(crate) fn bulk(reply: Value) -> Option<Vec<u8>> {
    if let Value::Bulk(bytes) = reply { Some(bytes) } else { None }
}

/// Returns the text of a string or an error, and nothing for other replies.
pub(crate) fn text(reply: &Value) -> String {
    match reply {
        Value::Simple(bytes) | Value::Error(bytes) | Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        _ => String::new(),
    }
}

/// Returns the value of a field of INFO.
pub(crate) fn field<'t>(info: &'t str, name: &str) -> Option<&'t str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}
