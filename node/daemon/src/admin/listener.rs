//! The listener of the admin server, which limits the number of connections and begins TLS.
//!
//! Idle connections must not block a health check, nor use up the files that the process needs for its own work. So at
//! the limit, a new connection replaces the oldest one.
//!
//! Health probes use plain HTTP even if TLS is required. So the first byte of a connection decides whether it is
//! encrypted, and `guard` refuses all other requests in plain text.

use std::{
    collections::VecDeque,
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use axum::{
    extract::connect_info::Connected,
    serve::{IncomingStream, Listener},
};
use meridian_node::{limits::ACCEPT_REST, serving::tls::Handshakes};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::{
    either::Either,
    sync::{CancellationToken, WaitForCancellationFutureOwned},
};

use super::limits::HANDSHAKE_MAX;

/// The first byte of a TLS connection: the type of a handshake record. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

type Stream = Either<Connection, TlsStream<Connection>>;

/// The listener of the admin server. See the module documentation.
pub(super) struct AdminListener {
    listener: TcpListener,
    /// The connections, the oldest first. Some may have ended.
    open: VecDeque<Open>,
    open_max: usize,
    tls: Option<Arc<Handshakes>>,
    /// The connections that are not ready for HTTP yet. They count as open.
    opening: JoinSet<io::Result<(Stream, SocketAddr)>>,
}

/// The origin of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    pub(super) address: IpAddr,
    /// The address of this machine at which the request arrived.
    pub(super) dialled: Option<IpAddr>,
    pub(super) is_encrypted: bool,
}

/// The listener's handle of a connection.
struct Open {
    /// Can no longer be upgraded once the connection has ended.
    alive: Weak<()>,
    close: CancellationToken,
}

/// A connection that the listener can close.
pub(super) struct Connection {
    stream: TcpStream,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    _alive: Arc<()>,
}

impl AdminListener {
    pub(super) fn new(listener: TcpListener, tls: Option<Arc<Handshakes>>, open_max: usize) -> Self {
        Self { listener, open: VecDeque::new(), open_max, tls, opening: JoinSet::new() }
    }

    /// Admits a connection, and closes the oldest one if there are too many.
    fn admit(&mut self, stream: TcpStream) -> Connection {
        self.open.retain(|open| open.alive.strong_count() > 0);
        if self.open.len() >= self.open_max
            && let Some(oldest) = self.open.pop_front()
        {
            oldest.close.cancel();
        }
        let (alive, close) = (Arc::new(()), CancellationToken::new());
        let closed = Box::pin(close.clone().cancelled_owned());
        self.open.push_back(Open { alive: Arc::downgrade(&alive), close });
        Connection { stream, closed, _alive: alive }
    }
}

impl Listener for AdminListener {
    type Io = Stream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Stream, SocketAddr) {
        loop {
            let accepted = tokio::select! {
                accepted = self.listener.accept() => accepted,
                Some(Ok(opened)) = self.opening.join_next() => match opened {
                    Ok(opened) => return opened,
                    Err(error) => {
                        tracing::debug!(%error, "a connection to the admin server ended before its first request");
                        continue;
                    }
                },
            };
            match accepted {
                Ok((stream, address)) => {
                    // Without this, a handshake waits for delayed acknowledgements. It works all the same.
                    _ = stream.set_nodelay(true);
                    let connection = self.admit(stream);
                    let Some(tls) = &self.tls else { return (Either::Left(connection), address) };
                    let opening = timeout(HANDSHAKE_MAX, connection.open(tls.acceptor()));
                    self.opening.spawn(async move { Ok((opening.await??, address)) });
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection to the admin server");
                    sleep(ACCEPT_REST).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl Connected<IncomingStream<'_, AdminListener>> for Caller {
    fn connect_info(incoming: IncomingStream<'_, AdminListener>) -> Self {
        let (connection, is_encrypted) = match incoming.io() {
            Either::Left(plain) => (plain, false),
            Either::Right(encrypted) => (encrypted.get_ref().0, true),
        };
        let dialled = connection.stream.local_addr().ok().map(|address| address.ip().to_canonical());
        Self { address: incoming.remote_addr().ip().to_canonical(), dialled, is_encrypted }
    }
}

impl Connection {
    /// Carries out the TLS handshake, if the caller begins one.
    async fn open(mut self, tls: TlsAcceptor) -> io::Result<Stream> {
        let mut first = [0];
        tokio::select! {
            peeked = self.stream.peek(&mut first) => peeked?,
            () = &mut self.closed => return Err(io::ErrorKind::ConnectionAborted.into()),
        };
        Ok(if first == [TLS_HANDSHAKE] { Either::Right(tls.accept(self).await?) } else { Either::Left(self) })
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.closed.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
