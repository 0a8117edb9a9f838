//! The replies of a connection that its socket has not taken yet.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::AsyncWrite;

use super::{socket::ClientSocket, worker::Worker};
use crate::limits::FAREWELL_BYTES_MAX;

/// Replies in their order. Each buffer ends with a whole reply.
#[derive(Default)]
pub(super) struct Backlog {
    buffers: VecDeque<Vec<u8>>,
    /// The bytes of all buffers.
    held: usize,
    /// The bytes of the first buffer that are sent.
    sent: usize,
    /// Whether TLS still holds bytes.
    is_unflushed: bool,
}

impl Backlog {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.buffers.is_empty() && !self.is_unflushed
    }

    /// Returns the bytes that are not sent.
    pub(super) const fn unsent(&self) -> usize {
        self.held - self.sent
    }

    /// Returns the bytes that the buffers take.
    pub(super) const fn held(&self) -> usize {
        self.held
    }

    /// Sends replies as far as the socket takes them at once, and keeps the rest.
    #[inline]
    pub(super) fn send(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut ClientSocket,
        output: Vec<u8>,
        worker: &Worker,
    ) -> io::Result<()> {
        worker.stats.written_bytes.add(output.len() as u64);
        if self.is_empty() && poll_write_all(cx, stream, &output, &mut self.sent)?.is_ready() {
            self.is_unflushed = Pin::new(stream).poll_flush(cx)?.is_pending();
            worker.give_back(output);
        } else {
            self.push(output);
        }
        Ok(())
    }

    /// Adds replies at the end.
    pub(super) fn push(&mut self, mut output: Vec<u8>) {
        output.shrink_to_fit();
        self.held += output.len();
        self.buffers.push_back(output);
    }

    /// Sends all replies.
    pub(super) fn poll_send(&mut self, cx: &mut Context<'_>, stream: &mut ClientSocket) -> Poll<io::Result<()>> {
        while let Some(first) = self.buffers.front() {
            ready!(poll_write_all(cx, stream, first, &mut self.sent))?;
            self.held -= first.len();
            self.buffers.pop_front();
        }
        self.buffers.shrink_to_fit();
        let flushed = Pin::new(stream).poll_flush(cx);
        self.is_unflushed = flushed.is_pending();
        flushed
    }

    /// Drops all but the first buffer, which may be partly sent. Returns `false` if that is too large to keep.
    pub(super) fn cut_short(&mut self) -> bool {
        self.buffers.truncate(1);
        self.held = self.buffers.front().map_or(0, Vec::len);
        self.held <= FAREWELL_BYTES_MAX
    }
}

/// Writes `bytes` from `sent` on, which is zero again when all are written.
#[inline]
fn poll_write_all(
    cx: &mut Context<'_>,
    stream: &mut ClientSocket,
    bytes: &[u8],
    sent: &mut usize,
) -> Poll<io::Result<()>> {
    while *sent < bytes.len() {
        match ready!(Pin::new(&mut *stream).poll_write(cx, &bytes[*sent..]))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            written => *sent += written,
        }
    }
    *sent = 0;
    Poll::Ready(Ok(()))
}
