//! The dialling end of the bus: peers, and how this node connects to them.
//!
//! A peer is only an address, and creating one costs nothing. The first call or post makes a connection, which is
//! closed when it has been idle for a while. A name is resolved at every attempt, because its address changes when a
//! node moves.

use std::{fmt, io, sync::Arc, time::Duration};

use geo_link::tls::{self, Broken, Credentials};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    time::{error::Elapsed, timeout},
};
use tokio_rustls::{TlsConnector, TlsStream};
use tokio_util::{bytes::Bytes, either::Either};

use super::{
    BusStream, Channel,
    calls::{self, Call, CallError},
    greeting::{self, GreetingError, GreetingReply, Version},
    limits::{
        ANSWER_MAX, CALLS_QUEUED, DIAL_MAX, DIAL_PAUSE, MESSAGE_BYTES_QUEUED, MESSAGE_OVERHEAD_BYTES, POSTS_QUEUED,
        REFUSED_PAUSE, frame_bytes_max,
    },
    lines::{Line, Lines},
    posts, prepare,
};

/// The dialling end of the bus. A handle: clones share the same bus.
#[derive(Clone)]
pub struct Bus(Arc<Shared>);

struct Shared {
    credentials: Option<Arc<Credentials>>,
    calls: Lines<Call>,
    posts: Lines<Bytes>,
    messages: Lines<Bytes>,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The name cannot be resolved, or nothing listens at the address.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// Connecting took too long.
    #[error("cannot connect in time")]
    Timeout(#[from] Elapsed),
    /// TLS, or the connection, failed.
    #[error(transparent)]
    Broken(#[from] Broken),
    /// Something other than a node listens there.
    #[error("no Meridian node listens there")]
    Garbage,
    /// The node refused the connection.
    #[error("the node refused the connection: {0}")]
    Refused(GreetingReply),
}

impl From<GreetingError> for DialError {
    fn from(error: GreetingError) -> Self {
        match error {
            GreetingError::Garbage => Self::Garbage,
            GreetingError::Io(error) => Self::Broken(error.into()),
        }
    }
}

impl DialError {
    /// Returns whether an operator has to fix the cause, so that trying again soon is useless.
    pub(super) const fn is_refusal(&self) -> bool {
        matches!(self, Self::Broken(Broken::Certificate(_)) | Self::Garbage | Self::Refused(_))
    }

    /// Returns how long to wait before the peer is dialled again.
    pub(super) const fn pause(&self) -> Duration {
        if self.is_refusal() { REFUSED_PAUSE } else { DIAL_PAUSE }
    }
}

impl Bus {
    /// Creates a bus without connections. With credentials, all its connections use TLS. Its tasks run on the runtime
    /// in which this is called, no matter which thread uses the bus later.
    pub fn new(credentials: Option<Arc<Credentials>>) -> Self {
        let (calls, posts) = (Lines::new(CALLS_QUEUED, |_| 1), Lines::new(POSTS_QUEUED, |_| 1));
        let messages = Lines::new(MESSAGE_BYTES_QUEUED, |message: &Bytes| message.len() + MESSAGE_OVERHEAD_BYTES);
        Self(Arc::new(Shared { credentials, calls, posts, messages }))
    }

    /// Returns the node at this address, `HOST:PORT`.
    pub fn peer(&self, address: impl Into<Arc<str>>) -> Peer {
        Peer { bus: self.clone(), address: address.into() }
    }

    /// Fails the remaining calls, and closes all connections except those of feeds.
    pub async fn shutdown(&self) {
        self.0.calls.shutdown().await;
        self.0.posts.shutdown().await;
        self.0.messages.shutdown().await;
    }

    /// Connects to a node, and returns its version as well. Takes at most [`DIAL_MAX`].
    pub(super) async fn dial(&self, line: &Line) -> Result<(BusStream, Version), DialError> {
        timeout(DIAL_MAX, self.reach(line)).await?
    }

    async fn reach(&self, line: &Line) -> Result<(BusStream, Version), DialError> {
        let socket = TcpStream::connect(&*line.address).await.map_err(DialError::Connect)?;
        prepare(&socket).map_err(DialError::Connect)?;
        let mut stream = match &self.0.credentials {
            None => Either::Left(socket),
            Some(credentials) => {
                let name = tls::server_name(credentials.region()).map_err(io::Error::other).map_err(Broken::from)?;
                let stream =
                    TlsConnector::from(credentials.client()).connect(name, socket).await.map_err(Broken::from)?;
                Either::Right(Box::new(TlsStream::from(stream)))
            }
        };
        match greeting::dial(&mut stream, line.channel).await? {
            (version, GreetingReply::Welcome) => Ok((stream, version)),
            (_, verdict) => Err(DialError::Refused(verdict)),
        }
    }
}

impl fmt::Debug for Bus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bus").field("tls", &self.0.credentials.is_some()).finish_non_exhaustive()
    }
}

/// Another node, as this node reaches it.
#[derive(Clone, Debug)]
pub struct Peer {
    bus: Bus,
    address: Arc<str>,
}

impl Peer {
    /// Sends a request and waits for the answer, for at most `patience` or [`ANSWER_MAX`], whichever is shorter.
    ///
    /// # Errors
    /// [`CallError`]; [`CallError::was_sent`] tells whether the peer may have carried out the request.
    pub async fn call<Request: Serialize, Response: DeserializeOwned>(
        &self,
        channel: Channel,
        request: &Request,
        patience: Duration,
    ) -> Result<Response, CallError> {
        let frame = calls::frame(request, channel)?;
        let answer = self.exchange(channel, move |_| Ok(frame), patience).await?;
        rmp_serde::from_slice(&answer).map_err(CallError::Answer)
    }

    /// Sends the frame that suits the version of the peer, which is known once there is a connection.
    pub(super) async fn exchange(
        &self,
        channel: Channel,
        frame: impl FnOnce(Version) -> Result<Vec<u8>, CallError> + Send + 'static,
        patience: Duration,
    ) -> Result<Bytes, CallError> {
        let (call, answer) = Call::new(frame);
        let line = Line { address: self.address.clone(), channel };
        let bus = self.bus.clone();
        self.bus.0.calls.send(line.clone(), call, |calls| calls::run(bus, line, calls))?;
        let answer = timeout(patience.min(ANSWER_MAX), answer).await.map_err(|_| CallError::Timeout)?;
        // A connection that ends drops the calls that wait on it.
        answer.unwrap_or(Err(CallError::Lost))
    }

    /// Sends a gossip message, or drops it. Never waits.
    pub fn post(&self, message: Bytes) {
        self.post_on(Channel::Gossip, &self.bus.0.posts, message);
    }

    /// As [`post`](Self::post), for what a client has published.
    pub fn publish(&self, message: Bytes) {
        self.post_on(Channel::Messages, &self.bus.0.messages, message);
    }

    /// As [`post`](Self::post), for what the clients of this node subscribe to.
    pub fn announce(&self, interest: Bytes) {
        self.post_on(Channel::Interests, &self.bus.0.posts, interest);
    }

    fn post_on(&self, channel: Channel, lines: &Lines<Bytes>, message: Bytes) {
        let line = || Line { address: self.address.clone(), channel };
        if message.len() > frame_bytes_max(channel)
            || lines.send(line(), message, |messages| posts::run(self.bus.clone(), line(), messages)).is_err()
        {
            posts::count_lost(channel, 1);
        }
    }

    /// Connects for requests of the Redis protocol. Returns `None` if the peer takes them only at its port for clients.
    ///
    /// # Errors
    /// [`DialError`]
    pub async fn connect_as_client(&self) -> Result<Option<BusStream>, DialError> {
        match self.bus.dial(&Line { address: self.address.clone(), channel: Channel::Requests }).await {
            Err(DialError::Refused(GreetingReply::Channel)) => Ok(None),
            dialled => dialled.map(|(stream, _)| Some(stream)),
        }
    }

    /// Connects for a feed, and sends its first frame, which says what this node wants.
    ///
    /// # Errors
    /// [`DialError`]
    pub async fn connect(&self, first: &[u8]) -> Result<BusStream, DialError> {
        Ok(self.connect_by_version(first).await?.0)
    }

    /// Like [`Peer::connect`], and returns the version of the peer as well.
    ///
    /// # Errors
    /// [`DialError`]
    pub async fn connect_by_version(&self, first: &[u8]) -> Result<(BusStream, Version), DialError> {
        let line = Line { address: self.address.clone(), channel: Channel::Feed };
        let (mut stream, version) = self.bus.dial(&line).await?;
        let send = async {
            let length = u32::try_from(first.len()).map_err(io::Error::other)?;
            stream.write_u32(length).await?;
            stream.write_all(first).await?;
            stream.flush().await
        };
        timeout(DIAL_MAX, send).await?.map_err(Broken::from)?;
        Ok((stream, version))
    }
}
