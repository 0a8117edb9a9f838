//! The listening end of the bus: accepts connections, and passes their messages to the handlers.
//!
//! One task serves a connection from start to end. Until a connection has named its purpose it counts as half open, and
//! the number of half-open connections is small. After that it belongs to a peer of this node or, if it is a feed, to
//! the handler.

use std::{
    future::Future,
    io,
    net::{self, SocketAddr},
    os::fd::AsFd,
    sync::{Arc, Mutex, PoisonError},
};

use futures_util::{SinkExt, StreamExt, stream::FuturesUnordered};
use geo_link::tls::{self, Broken, Credentials};
use metrics::counter;
use tokio::{
    io::AsyncReadExt,
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, TlsStream};
use tokio_util::{
    bytes::{Buf, BufMut, Bytes, BytesMut},
    codec::{Framed, FramedRead},
    either::Either,
    sync::CancellationToken,
};

use super::{
    BusStream, Channel,
    calls::NUMBER_BYTES,
    codec,
    greeting::{self, GreetingError, GreetingReply},
    limits::{
        ACCEPT_REST, CALLS_IN_FLIGHT, CONNECTIONS_MAX, GREETING_MAX, HALF_OPEN_MAX, REFUSED_LOG_INTERVAL,
        frame_bytes_max,
    },
    posts, prepare,
};
use crate::names;

/// Handles the messages of other nodes. When a connection ends, its unfinished futures are dropped.
pub trait Handlers: Send + Sync + 'static {
    /// Answers a call of the Raft group.
    fn raft(&self, request: Bytes) -> impl Future<Output = Result<Vec<u8>, Malformed>> + Send;

    /// Answers a report of a node, or a request of an operator.
    fn control(&self, request: Bytes) -> impl Future<Output = Result<Vec<u8>, Malformed>> + Send;

    /// Takes a gossip message. The address is that of the connection, not the one at which the sender can be reached.
    fn gossip(&self, from: SocketAddr, message: Bytes);

    /// Takes a message that a client of another node has published.
    fn published(&self, _message: &[u8]) {}

    /// Takes what the clients of another node subscribe to.
    fn announced(&self, _interest: &[u8]) {}

    /// Takes a connection for a feed. From then on the handler owns it: the handler limits the number of feeds, and
    /// ends them.
    fn feed(&self, arrival: Arrival);

    /// Takes a connection for the requests of a proxy, in the same way. It has no first frame.
    fn client(&self, _arrival: Arrival) {}
}

/// A request that cannot be read. Its connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the request cannot be read")]
pub struct Malformed;

impl From<rmp_serde::decode::Error> for Malformed {
    fn from(_: rmp_serde::decode::Error) -> Self {
        Self
    }
}

/// A connection that belongs to its handler.
pub struct Arrival {
    /// The address of the other end.
    pub from: SocketAddr,
    /// The first frame, which says what the other node wants.
    pub first: Bytes,
    /// The rest of the connection.
    pub stream: BusStream,
}

impl Arrival {
    /// Returns the socket.
    pub fn socket(&self) -> &TcpStream {
        crate::socket_of(&self.stream)
    }

    /// Makes the runtime of the calling thread watch the socket. Otherwise all that arrives wakes the listener's thread
    /// first. That is only slower, so the socket stays where it is if the process has no file to spare.
    #[must_use]
    pub fn moved_here(mut self) -> Self {
        let socket = match &mut self.stream {
            Either::Left(socket) => socket,
            Either::Right(tls) => tls.get_mut().0,
        };
        if let Ok(moved) = socket.as_fd().try_clone_to_owned().and_then(|file| TcpStream::from_std(file.into())) {
            *socket = moved;
        }
        self
    }
}

/// Why a connection was refused or ended.
#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error("it sent no greeting in time")]
    Timeout,
    #[error(transparent)]
    Tls(#[from] Broken),
    #[error("its certificate belongs to {0:?} and not to this region")]
    Region(Vec<String>),
    #[error("it does not speak the protocol of nodes")]
    Garbage,
    #[error("{0}")]
    GreetingReply(GreetingReply),
    #[error("it sent unreadable data: {0}")]
    Malformed(#[from] io::Error),
    #[error("its request cannot be read")]
    Request(#[from] Malformed),
}

impl Refused {
    /// Returns the label of the metric.
    const fn reason(&self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Tls(_) => "tls",
            Self::Region(_) => "region",
            Self::Garbage | Self::Malformed(_) | Self::Request(_) => "malformed",
            Self::GreetingReply(GreetingReply::Full) => "full",
            Self::GreetingReply(_) => "version",
        }
    }

    /// Returns whether the connection was merely lost, which is not worth a warning.
    fn is_loss(&self) -> bool {
        match self {
            Self::Tls(Broken::Io(_)) => true,
            // Errors of a codec or of TLS are `InvalidData`; everything else comes from the network.
            Self::Malformed(error) => error.kind() != io::ErrorKind::InvalidData,
            _ => false,
        }
    }
}

/// Serves the peers that connect, until `stopping`. Returns when all their connections have been closed.
///
/// # Errors
/// If the socket cannot be used at all.
pub async fn listen(
    socket: net::TcpListener,
    credentials: Option<Arc<Credentials>>,
    handlers: Arc<impl Handlers>,
    stopping: CancellationToken,
) -> io::Result<()> {
    let socket = TcpListener::from_std(socket)?;
    let (half_open, open) = (Arc::new(Semaphore::new(HALF_OPEN_MAX)), Arc::new(Semaphore::new(CONNECTIONS_MAX)));
    let door = Arc::new(Shared { credentials, handlers, half_open, open, told: Mutex::new(None) });
    let mut connections = JoinSet::new();
    let accept = async {
        loop {
            let (socket, from, room) = door.accept(&socket).await;
            while let Some(ended) = connections.try_join_next() {
                if let Err(error) = ended {
                    tracing::error!(%error, "a connection from another node panicked");
                }
            }
            let (door, stopping) = (door.clone(), stopping.clone());
            connections.spawn(async move { _ = stopping.run_until_cancelled(door.serve(socket, from, room)).await });
        }
    };
    _ = stopping.run_until_cancelled(accept).await;
    while connections.join_next().await.is_some() {}
    Ok(())
}

/// The state that all connections share.
struct Shared<H> {
    credentials: Option<Arc<Credentials>>,
    handlers: Arc<H>,
    half_open: Arc<Semaphore>,
    open: Arc<Semaphore>,
    /// When a refusal was last logged as a warning.
    told: Mutex<Option<Instant>>,
}

impl<H: Handlers> Shared<H> {
    async fn accept(&self, socket: &TcpListener) -> (TcpStream, SocketAddr, OwnedSemaphorePermit) {
        let room = self.half_open.clone().acquire_owned().await.expect("the semaphore is never closed");
        loop {
            match socket.accept().await {
                Ok((stream, from)) => return (stream, from, room),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection from another node");
                    sleep(ACCEPT_REST).await;
                }
            }
        }
    }

    /// Serves a connection until it ends.
    async fn serve(&self, socket: TcpStream, from: SocketAddr, half_open: OwnedSemaphorePermit) {
        let greeted = timeout(GREETING_MAX, self.greet(socket, from)).await.unwrap_or(Err(Refused::Timeout));
        drop(half_open);
        let outcome = match greeted {
            Ok(Some((channel, stream, _room))) => self.converse(channel, stream, from).await,
            Ok(None) => Ok(()),
            Err(refused) => Err(refused),
        };
        if let Err(refused) = outcome {
            self.tell(&refused, from);
        }
    }

    /// Checks the region of the peer and reads the purpose of the connection. Returns `None` for one that belongs
    /// to its handler by then.
    async fn greet(
        &self,
        socket: TcpStream,
        from: SocketAddr,
    ) -> Result<Option<(Channel, BusStream, OwnedSemaphorePermit)>, Refused> {
        prepare(&socket)?;
        let (mut stream, regions) = self.authenticate(socket).await?;
        let wanted = greeting::listen(&mut stream).await.map_err(|error| match error {
            GreetingError::Garbage => Refused::Garbage,
            GreetingError::Io(error) => Refused::Tls(error.into()),
        })?;
        // A peer of another region learns only that its region is wrong.
        let is_stranger = matches!(
            (&self.credentials, &regions),
            (Some(own), Some(names)) if !names.iter().any(|name| name == own.region())
        );
        let room = self.open.clone().try_acquire_owned();
        let (verdict, refused) = match (wanted, room) {
            _ if is_stranger => (GreetingReply::Region, Refused::Region(regions.unwrap_or_default())),
            (Err(verdict), _) => (verdict, Refused::GreetingReply(verdict)),
            (Ok(_), Err(_)) => (GreetingReply::Full, Refused::GreetingReply(GreetingReply::Full)),
            (Ok(channel), Ok(room)) => {
                greeting::answer(&mut stream, GreetingReply::Welcome).await?;
                match channel {
                    Channel::Feed => {
                        self.handlers.feed(Arrival { from, first: first_frame(&mut stream).await?, stream })
                    }
                    Channel::Requests => self.handlers.client(Arrival { from, first: Bytes::new(), stream }),
                    _ => return Ok(Some((channel, stream, room))),
                }
                return Ok(None);
            }
        };
        greeting::answer(&mut stream, verdict).await?;
        Err(refused)
    }

    /// Returns the stream, and the regions that the peer's certificate names; without TLS there is no certificate.
    async fn authenticate(&self, socket: TcpStream) -> Result<(BusStream, Option<Vec<String>>), Refused> {
        let Some(credentials) = &self.credentials else { return Ok((Either::Left(socket), None)) };
        let stream = TlsAcceptor::from(credentials.server()).accept(socket).await.map_err(Broken::from)?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let regions = certificate.map(tls::regions_of).unwrap_or_default();
        Ok((Either::Right(Box::new(TlsStream::from(stream))), Some(regions)))
    }

    async fn converse(&self, channel: Channel, stream: BusStream, from: SocketAddr) -> Result<(), Refused> {
        match channel {
            Channel::Raft => answer(stream, channel, |request| self.handlers.raft(request)).await,
            Channel::Control => answer(stream, channel, |request| self.handlers.control(request)).await,
            Channel::Gossip => {
                let mut messages = FramedRead::new(stream, codec(channel));
                while let Some(message) = messages.next().await {
                    self.handlers.gossip(from, message?.freeze());
                }
                Ok(())
            }
            Channel::Messages => Ok(posts::receive(stream, |message| self.handlers.published(message)).await?),
            Channel::Interests => {
                let mut interests = FramedRead::new(stream, codec(channel));
                while let Some(interest) = interests.next().await {
                    self.handlers.announced(&interest?);
                }
                Ok(())
            }
            Channel::Feed | Channel::Requests => Ok(()),
        }
    }

    /// Counts a refusal and logs it, but only some of them as warnings: a refused peer tries again.
    fn tell(&self, refused: &Refused, from: SocketAddr) {
        if refused.is_loss() {
            tracing::debug!(%from, reason = %refused, "a connection of another node was lost");
            return;
        }
        counter!(names::BUS_REFUSED_TOTAL, "reason" => refused.reason()).increment(1);
        let mut told = self.told.lock().unwrap_or_else(PoisonError::into_inner);
        if told.is_none_or(|told| told.elapsed() >= REFUSED_LOG_INTERVAL) {
            *told = Some(Instant::now());
            tracing::warn!(%from, reason = %refused, "a connection to the bus was refused");
        } else {
            tracing::debug!(%from, reason = %refused, "a connection to the bus was refused");
        }
    }
}

/// Reads requests, and writes each answer as soon as it is ready. While it writes an answer it reads no request: that
/// slows down a peer that sends requests without reading the answers.
async fn answer<F: Future<Output = Result<Vec<u8>, Malformed>>>(
    stream: BusStream,
    channel: Channel,
    handle: impl Fn(Bytes) -> F,
) -> Result<(), Refused> {
    let mut frames = Framed::new(stream, codec(channel));
    let mut handled = FuturesUnordered::new();
    loop {
        tokio::select! {
            request = frames.next(), if handled.len() < CALLS_IN_FLIGHT => {
                let Some(mut request) = request.transpose()? else { return Ok(()) };
                let number = request.try_get_u64().map_err(|_| Malformed)?;
                let answer = handle(request.freeze());
                handled.push(async move { (number, answer.await) });
            }
            Some((number, answer)) = handled.next() => {
                let answer = answer?;
                let mut frame = BytesMut::with_capacity(NUMBER_BYTES + answer.len());
                frame.put_u64(number);
                frame.put_slice(&answer);
                frames.send(frame.freeze()).await?;
            }
        }
    }
}

/// Reads exactly the first frame of a feed: the rest belongs to the handler.
async fn first_frame(stream: &mut BusStream) -> io::Result<Bytes> {
    let length = stream.read_u32().await? as usize;
    if length > frame_bytes_max(Channel::Feed) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the first frame of a feed is too long"));
    }
    let mut frame = vec![0; length];
    stream.read_exact(&mut frame).await?;
    Ok(frame.into())
}
