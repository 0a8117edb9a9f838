//! The socket of a client, with or without TLS.
//!
//! This is an enum instead of a trait object, because nearly all connections are plain: they reach the system call
//! after a single well-predicted branch.

use std::{
    io::{
        IoSlice, {self},
    },
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::server::TlsStream;

use super::ring::{
    Ring, {self},
};
use crate::parts::clients::Client;

/// The socket of a client.
pub(crate) enum ClientSocket {
    Plain(TcpStream),
    /// Plain, on io_uring.
    Ring(ring::Socket),
    /// Boxed, since its state takes a kilobyte, which plain connections do not need.
    Tls(Box<TlsStream<TcpStream>>),
    Unix(UnixStream),
}

impl ClientSocket {
    /// Moves a plain socket to the ring if the worker is busy, and back if it is not.
    #[inline]
    pub(super) fn follow_load(self, ring: &Rc<Ring>, client: &Arc<Client>) -> io::Result<Self> {
        Ok(match (self, ring.is_busy()) {
            (Self::Plain(stream), true) => Self::Ring(ring.clone().attach(stream.into_std()?, client.clone())),
            (Self::Ring(mut socket), false) => match ring::detach(&mut socket) {
                Some(stream) => Self::Plain(TcpStream::from_std(stream)?),
                None => Self::Ring(socket),
            },
            (stream, _) => stream,
        })
    }

    /// Returns whether a reply of this length waits for those of other connections by itself.
    #[inline]
    pub(super) fn is_batched(&self, bytes: usize) -> bool {
        matches!(self, Self::Ring(socket) if ring::is_batched(socket, bytes))
    }
}

impl AsyncRead for ClientSocket {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Ring(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Unix(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for ClientSocket {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Ring(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Unix(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
            Self::Ring(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
            Self::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
            Self::Unix(stream) => Pin::new(stream).poll_write_vectored(cx, parts),
        }
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(_) => Poll::Ready(Ok(())),
            Self::Ring(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Self::Unix(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Ring(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Unix(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
