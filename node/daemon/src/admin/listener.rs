//! The listener of the admin server, which limits the number of connections.
//!
//! Idle connections must not block a health check, nor use up the files that the process needs for its own work. So at
//! [`ADMIN_CONNECTIONS_MAX`], a new connection replaces the oldest one.

use std::{
    collections::VecDeque,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use axum::serve::Listener;
use meridian_node::limits::ACCEPT_REST;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    time::sleep,
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::limits::ADMIN_CONNECTIONS_MAX;

/// The listener of the admin server. See the module documentation.
pub(super) struct AdminListener {
    listener: TcpListener,
    /// The connections, the oldest first. Some may have ended.
    open: VecDeque<Open>,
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
    pub(super) const fn new(listener: TcpListener) -> Self {
        Self { listener, open: VecDeque::new() }
    }

    /// Admits a connection, and closes the oldest one if there are too many.
    fn admit(&mut self, stream: TcpStream) -> Connection {
        self.open.retain(|open| open.alive.strong_count() > 0);
        if self.open.len() >= ADMIN_CONNECTIONS_MAX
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
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        loop {
            match self.listener.accept().await {
                Ok((stream, address)) => return (self.admit(stream), address),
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
