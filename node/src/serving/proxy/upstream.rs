//! Connections of a worker to other nodes, as their client on the bus. They are opened when needed, kept, and used by
//! one run at a time.
//!
//! A run has a connection to itself, so a slow command of one client (a long KEYS, a script) does not delay the replies
//! to another. [`UPSTREAMS_MAX`] bounds the connections to one node; at the bound a run waits until one is free. A
//! client that waits for replicas, regions or members does not count: a few of them would stop all others.
//!
//! The meaning of a broken connection depends on when it broke, which only this file knows: see [`Broken`].

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    io,
    mem::{self, MaybeUninit},
    net::Shutdown,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use bus::{BusStream, CallError, Peer, socket_of};
use node_acl::NODE;
use node_client::{Received, ReplyLimits, RespClient, put_command};
use node_cluster::control::{Request, Response};
use node_protocol::resp::{ArgsBuf, Protocol, Value};
use socket2::SockRef;
use tokio::{
    net::TcpStream,
    sync::{Mutex, Semaphore},
    time::{Instant, sleep, timeout},
};
use tokio_util::either::Either;

use super::super::{homes::turns_away, worker::Worker};
use crate::{
    limits::{
        COPY_BYTES_MAX, DIAL_MAX, DIALS_MAX, FORWARD_MAX, RUN_REPLY_BYTES_MAX, UPSTREAM_TARGETS_MAX, UPSTREAMS_MAX,
    },
    parts::signal::Signal,
};

const TRACKING_LIMITS: ReplyLimits = ReplyLimits { bytes_max: COPY_BYTES_MAX, silence_max: Some(DIAL_MAX) };

/// The connections of a worker to other nodes.
#[derive(Default)]
pub(crate) struct Upstreams {
    pools: RefCell<BTreeMap<(String, u8), Rc<Pool>>>,
}

/// The connections to one node in one protocol.
struct Pool {
    permits: Semaphore,
    /// The turns to open a connection. Clients that wait have their own, so they delay no others.
    dials: [Semaphore; 2],
    /// The one turn of clients that wait for members, and how long the next one rests: as long as the last has dialled.
    /// They may be thousands, and the thread that greets them also has to show that its node is alive.
    blocked_dial: Mutex<Duration>,
    idle: RefCell<Vec<Upstream>>,
    /// Held by the exchange that watches whether the node has failed.
    lookout: Mutex<()>,
}

/// A connection to a node.
pub(super) struct Upstream(RespClient<BusStream>);

/// One reply: its bytes and its value.
#[derive(Clone, Debug)]
pub(super) struct UpstreamReply {
    pub(super) bytes: Vec<u8>,
    pub(super) value: Value,
}

/// Why there are fewer replies than requests.
#[derive(Debug, thiserror::Error)]
pub(super) enum Broken {
    /// Nothing was sent.
    #[error("{0}")]
    NotSent(io::Error),
    /// The requests without a reply may or may not have been carried out.
    #[error("{0}")]
    Lost(io::Error),
}

/// The requests that are sent to a node together.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) bytes: Vec<u8>,
    pub(super) replies: usize,
    /// How many replies at the end are not needed if the others are large, because their requests can be repeated.
    pub(super) optional: usize,
    /// How long the node may be silent; `None` without a limit.
    pub(super) silence_max: Option<Duration>,
    /// Whether the node waits for replicas, regions or members before it replies.
    pub(super) waits: bool,
    /// What ends a wait for members early.
    pub(super) signal: Option<Arc<Signal>>,
}

impl Worker {
    /// Sends a batch to a node, and adds the replies to `answers` as they arrive. Optional replies may be missing.
    ///
    /// # Errors
    /// [`Broken`]; `answers` then has the replies that arrived before.
    pub(super) async fn exchange(
        &self,
        address: &str,
        protocol: Protocol,
        batch: &Batch,
        answers: &mut Vec<UpstreamReply>,
    ) -> Result<(), Broken> {
        let pool = self.upstreams.pool(address, protocol);
        let _permit = if batch.waits {
            None
        } else {
            let permit = timeout(FORWARD_MAX, pool.permits.acquire()).await;
            Some(permit.map_err(|_| Broken::NotSent(io::ErrorKind::TimedOut.into()))?)
        };
        let mut upstream = match pool.idle_and_open() {
            Some(upstream) => upstream,
            None => self.dial_in_turn(&pool, batch, address, protocol).await.map_err(Broken::NotSent)?,
        };
        let bytes_max = self.server.parameters.output_bytes_max();
        self.while_running(address, (batch, &pool.lookout), upstream.exchange(batch, bytes_max, answers))
            .await
            .map_err(Broken::Lost)?;
        let mut idle = pool.idle.borrow_mut();
        let may_be_closed = batch.signal.as_ref().is_some_and(|signal| signal.unblocked().is_some())
            || answers.iter().any(|answer| turns_away(&answer.value));
        if idle.len() < UPSTREAMS_MAX && !may_be_closed && answers.len() == batch.replies {
            idle.push(upstream);
        }
        Ok(())
    }

    /// Returns a new connection, or one that has become idle meanwhile.
    async fn dial_in_turn(
        &self,
        pool: &Pool,
        batch: &Batch,
        address: &str,
        protocol: Protocol,
    ) -> io::Result<Upstream> {
        let turn = if batch.signal.is_some() {
            let mut rest = timeout(DIAL_MAX, pool.blocked_dial.lock()).await?;
            sleep(mem::take(&mut *rest)).await;
            Either::Left(rest)
        } else {
            Either::Right(timeout(DIAL_MAX, pool.dials[usize::from(batch.waits)].acquire()).await?)
        };
        if let Some(upstream) = pool.idle_and_open() {
            return Ok(upstream);
        }
        let began = Instant::now();
        let dialled = timeout(DIAL_MAX, self.dial(address, protocol)).await;
        if let Either::Left(mut rest) = turn {
            *rest = began.elapsed();
        }
        dialled?
    }

    /// Connects to the node with this client address, and selects the protocol version of the client.
    pub(super) async fn dial(&self, address: &str, protocol: Protocol) -> io::Result<Upstream> {
        let peer = self.server.cluster.peer_at(address).ok_or_else(|| io::Error::other("no node has this address"))?;
        let (stream, login) = match peer.connect_as_client().await.map_err(io::Error::other)? {
            Some(stream) => (stream, None),
            None => self.dial_older(&peer, address).await?,
        };
        // Its reply shows that a worker has the connection, before any write is sent.
        let hello: ArgsBuf = ["HELLO", &protocol.version().to_string()].into_iter().collect();
        let mut greeting = Batch { silence_max: Some(DIAL_MAX), ..Batch::default() };
        for words in login.into_iter().chain([hello]) {
            put_command(words.as_args().iter(), &mut greeting.bytes);
            greeting.replies += 1;
        }
        let (mut upstream, mut answers) = (Upstream(RespClient::new(stream)), Vec::new());
        upstream.exchange(&greeting, self.server.parameters.output_bytes_max(), &mut answers).await?;
        last_reply(answers.into_iter().map(|answer| answer.value)).map(|_| upstream)
    }

    /// Connects to the plain port of a node before 0.4.0. Also returns the command that logs in: with the secret of
    /// that node, or before 0.3.0 with this node's own password.
    async fn dial_older(&self, peer: &Peer, address: &str) -> io::Result<(BusStream, Option<ArgsBuf>)> {
        if self.server.cluster.map().nodes().any(|(_, it)| it.addresses.port == 0 && it.addresses.redis() == address) {
            return Err(io::Error::other("a node before 0.4.0 needs a plain port for the proxy"));
        }
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let login = match peer.ask(&Request::Admit, DIAL_MAX / 2).await {
            Ok(Response::Admission(secret)) => Some(["AUTH", NODE, &secret].into_iter().collect()),
            Ok(_) | Err(CallError::Unsupported(_)) => {
                self.server.users.password().map(|password| ["AUTH", password.expose()].into_iter().collect())
            }
            Err(error) => return Err(io::Error::other(error)),
        };
        Ok((Either::Left(stream), login))
    }
}

impl Upstreams {
    fn pool(&self, address: &str, protocol: Protocol) -> Rc<Pool> {
        let mut pools = self.pools.borrow_mut();
        let key = (address.to_owned(), protocol.version());
        if pools.len() >= UPSTREAM_TARGETS_MAX && !pools.contains_key(&key) {
            // Removes unused pools; otherwise those of vanished nodes would fill the map. Pools in use have further
            // references.
            pools.retain(|_, pool| Rc::strong_count(pool) > 1);
        }
        let new = || {
            Rc::new(Pool {
                permits: Semaphore::new(UPSTREAMS_MAX),
                dials: [DIALS_MAX; 2].map(Semaphore::new),
                blocked_dial: Mutex::default(),
                idle: RefCell::default(),
                lookout: Mutex::default(),
            })
        };
        pools.entry(key).or_insert_with(new).clone()
    }
}

impl Pool {
    /// Returns an idle connection that the node has not closed, as far as the kernel knows.
    fn idle_and_open(&self) -> Option<Upstream> {
        let mut idle = self.idle.borrow_mut();
        std::iter::from_fn(|| idle.pop()).find(Upstream::is_open)
    }
}

impl Upstream {
    /// Sends commands on a connection that tracks keys, and returns the last reply. Calls `pushed` for each message
    /// in between.
    ///
    /// # Errors
    /// If the connection breaks, or any reply is an error.
    pub(super) async fn ask(&mut self, commands: &[&[&[u8]]], pushed: impl Fn(&[Value])) -> io::Result<Value> {
        let (mut requests, mut replies) = (Vec::new(), Vec::new());
        commands.iter().for_each(|words| put_command(words.iter().copied(), &mut requests));
        while replies.len() < commands.len() {
            let missing = commands.len() - replies.len();
            let receive = |received: Received<'_>| match received {
                Received::Reply(Value::Push(message)) => pushed(&message),
                Received::Reply(reply) => replies.push(reply),
                Received::Bytes(_) => {}
            };
            self.0.exchange(&std::mem::take(&mut requests), missing, TRACKING_LIMITS, receive).await?;
        }
        last_reply(replies.into_iter())
    }

    /// Waits until a message begins to arrive, or the connection ends.
    pub(super) async fn until_pushed(&mut self) {
        self.0.until_input().await;
    }

    /// Reads a message that has begun to arrive.
    pub(super) async fn read_pushed(&mut self, pushed: impl Fn(&[Value])) -> io::Result<()> {
        let receive = |received: Received<'_>| {
            if let Received::Reply(Value::Push(message)) = received {
                pushed(&message);
            }
        };
        self.0.exchange(&[], 1, TRACKING_LIMITS, receive).await
    }

    /// Asks the kernel, since the runtime may not have noticed the end yet. A connection with unexpected bytes also
    /// counts as closed.
    fn is_open(&self) -> bool {
        let peeked = SockRef::from(socket_of(self.0.stream())).peek(&mut [MaybeUninit::uninit(); 1]);
        !self.0.has_input() && peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    async fn exchange(&mut self, batch: &Batch, bytes_max: usize, answers: &mut Vec<UpstreamReply>) -> io::Result<()> {
        let limits = ReplyLimits { bytes_max, silence_max: batch.silence_max };
        let (mut bytes, total) = (Vec::new(), Cell::new(0));
        let mut receive = |received: Received<'_>| match received {
            Received::Bytes(more) => bytes.extend_from_slice(more),
            Received::Reply(value) => {
                total.set(total.get() + bytes.len());
                answers.push(UpstreamReply { bytes: std::mem::take(&mut bytes), value });
            }
        };
        let mut unsent = &batch.bytes[..];
        if let Some(signal) = &batch.signal {
            self.0.exchange(std::mem::take(&mut unsent), 0, limits, &mut receive).await?;
            tokio::select! {
                () = self.until_pushed() => {}
                () = signal.until_unblocked() => SockRef::from(socket_of(self.0.stream())).shutdown(Shutdown::Write)?,
            }
        }
        self.0.exchange(unsent, batch.replies - batch.optional, limits, &mut receive).await?;
        for _ in 0..batch.optional {
            if total.get() > RUN_REPLY_BYTES_MAX {
                break;
            }
            self.0.exchange(&[], 1, limits, &mut receive).await?;
        }
        Ok(())
    }
}

/// Returns the last reply, or the first error.
fn last_reply(mut replies: impl Iterator<Item = Value>) -> io::Result<Value> {
    replies.try_fold(Value::Null, |_, reply| match reply {
        Value::Error(why) => Err(io::Error::other(String::from_utf8_lossy(&why).into_owned())),
        reply => Ok(reply),
    })
}
