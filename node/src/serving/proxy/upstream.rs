//! Connections of a worker to other nodes, as their client. They are opened when needed, kept, and used by one run at a
//! time.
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
    mem::MaybeUninit,
    net::Shutdown,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use node_acl::NODE;
use node_client::{Received, ReplyLimits, RespClient, put_command};
use node_protocol::resp::{ArgsBuf, Protocol, Value};
use socket2::SockRef;
use tokio::{
    net::TcpStream,
    sync::{Mutex, Semaphore},
    time::timeout,
};

use super::super::{homes::turns_away, worker::Worker};
use crate::{
    limits::{COPY_BYTES_MAX, DIAL_MAX, FORWARD_MAX, RUN_REPLY_BYTES_MAX, UPSTREAM_TARGETS_MAX, UPSTREAMS_MAX},
    parts::signal::Signal,
};

/// The connections of a worker to other nodes.
#[derive(Default)]
pub(crate) struct Upstreams {
    pools: RefCell<BTreeMap<(String, u8), Rc<Pool>>>,
}

/// The connections to one node in one protocol.
struct Pool {
    permits: Semaphore,
    idle: RefCell<Vec<Upstream>>,
    /// Held by the exchange that watches whether the node has failed.
    lookout: Mutex<()>,
}

/// A connection to a node.
pub(super) struct Upstream(RespClient<TcpStream>);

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
            None => match timeout(DIAL_MAX, self.dial(address, protocol)).await {
                Ok(dialled) => dialled.map_err(Broken::NotSent)?,
                Err(_) => return Err(Broken::NotSent(io::ErrorKind::TimedOut.into())),
            },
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

    /// Connects, logs in, and selects the protocol version of the client.
    pub(super) async fn dial(&self, address: &str, protocol: Protocol) -> io::Result<Upstream> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut upstream = Upstream(RespClient::new(stream));
        let mut words = Vec::new();
        words.extend(self.login(address).await?);
        if protocol == Protocol::Resp3 {
            words.push(["HELLO", "3"].into_iter().collect());
        }
        let mut greeting = Batch { replies: words.len(), silence_max: Some(DIAL_MAX), ..Batch::default() };
        for words in &words {
            put_command(words.as_args().iter(), &mut greeting.bytes);
        }
        let (bytes_max, mut answers) = (self.server.parameters.output_bytes_max(), Vec::new());
        upstream.exchange(&greeting, bytes_max, &mut answers).await?;
        last_reply(answers.into_iter().map(|answer| answer.value)).map(|_| upstream)
    }

    /// Returns the command that logs in to another node, whose password may be different. A node of an older version
    /// does not support the separate login and gets this node's own password.
    async fn login(&self, address: &str) -> io::Result<Option<ArgsBuf>> {
        Ok(match self.server.cluster.admission(address).await.map_err(io::Error::other)? {
            Some(secret) => Some(["AUTH", NODE, secret.expose()].into_iter().collect()),
            None => self.server.users.password().map(|password| ["AUTH", password.expose()].into_iter().collect()),
        })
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
    /// Sends commands for the copy of a hot key, and returns the last reply. Calls `pushed` for each message in
    /// between.
    ///
    /// # Errors
    /// If the connection breaks, or any reply is an error.
    pub(super) async fn ask(&mut self, commands: &[&[&[u8]]], pushed: impl Fn()) -> io::Result<Value> {
        let limits = ReplyLimits { bytes_max: COPY_BYTES_MAX, silence_max: Some(DIAL_MAX) };
        let (mut requests, mut replies) = (Vec::new(), Vec::new());
        commands.iter().for_each(|words| put_command(words.iter().copied(), &mut requests));
        while replies.len() < commands.len() {
            let missing = commands.len() - replies.len();
            let receive = |received: Received<'_>| match received {
                Received::Reply(Value::Push(_)) => pushed(),
                Received::Reply(reply) => replies.push(reply),
                Received::Bytes(_) => {}
            };
            self.0.exchange(&std::mem::take(&mut requests), missing, limits, receive).await?;
        }
        last_reply(replies.into_iter())
    }

    /// Waits until a message begins to arrive, or the connection ends.
    pub(super) async fn until_pushed(&self) {
        if !self.0.has_input() {
            _ = self.0.stream().peek(&mut [0]).await;
        }
    }

    /// Asks the kernel, since the runtime may not have noticed the end yet. A connection with unexpected bytes also
    /// counts as closed.
    fn is_open(&self) -> bool {
        let peeked = SockRef::from(self.0.stream()).peek(&mut [MaybeUninit::uninit(); 1]);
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
                () = signal.until_unblocked() => SockRef::from(self.0.stream()).shutdown(Shutdown::Write)?,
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
