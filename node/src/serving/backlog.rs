//! The replies of a connection that its socket has not taken yet.

use std::{
    collections::VecDeque,
    io::{
        IoSlice, {self},
    },
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::io::AsyncWrite;

use super::{socket::ClientSocket, worker::Worker};
use crate::{limits::FAREWELL_BYTES_MAX, parts::outbox::Mail};

const VALUE_END: &[u8] = b"\r\n";

/// Replies in their order. Each buffer ends with a whole reply.
#[derive(Default)]
pub(super) struct Backlog {
    /// Each with its loan again, if other clients share that.
    buffers: VecDeque<(Buffer, Option<Weak<[u8]>>)>,
    /// The bytes of all buffers.
    held: usize,
    /// The bytes of the first buffer that are sent.
    sent: usize,
    /// How many buffers there are up to the last one that is shared.
    last_shared: usize,
    /// Whether TLS still holds bytes.
    is_unflushed: bool,
}

/// Replies, of which the last may end with a lent value.
struct Buffer {
    output: Vec<u8>,
    loan: Option<Bytes>,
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

    /// Returns the bytes that the buffers take. Each receiver of a payload counts its part.
    pub(super) fn held(&self) -> usize {
        let of_others = |(buffer, shared): &(Buffer, Option<Weak<[u8]>>)| {
            Some(buffer.len() - buffer.len() / shared.as_ref()?.strong_count().max(1))
        };
        self.held - self.buffers.iter().take(self.last_shared).filter_map(of_others).sum::<usize>()
    }

    /// Sends replies as far as the socket takes them at once, and keeps the rest.
    #[inline]
    pub(super) fn send(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut ClientSocket,
        output: Vec<u8>,
        loan: Option<Bytes>,
        worker: &Worker,
    ) -> io::Result<()> {
        let buffer = Buffer { output, loan };
        worker.stats.written_bytes.add(buffer.len() as u64);
        if self.is_empty() && buffer.poll_write(cx, stream, &mut self.sent)?.is_ready() {
            self.is_unflushed = Pin::new(stream).poll_flush(cx)?.is_pending();
            worker.give_back(buffer.output);
        } else {
            self.keep(buffer, None);
        }
        Ok(())
    }

    /// Adds replies at the end.
    pub(super) fn push(&mut self, output: Vec<u8>) {
        self.keep(Buffer { output, loan: None }, None);
    }

    /// Adds messages at the end.
    pub(super) fn push_mail(&mut self, mail: Mail) {
        for (output, payload) in mail.shared {
            let shared = Some(Arc::downgrade(&payload));
            self.keep(Buffer { output, loan: Some(Bytes::from_owner(payload)) }, shared);
            self.last_shared = self.buffers.len();
        }
        self.push(mail.bytes);
    }

    fn keep(&mut self, mut buffer: Buffer, shared: Option<Weak<[u8]>>) {
        buffer.output.shrink_to_fit();
        self.held += buffer.len();
        self.buffers.push_back((buffer, shared));
    }

    /// Sends all replies.
    pub(super) fn poll_send(&mut self, cx: &mut Context<'_>, stream: &mut ClientSocket) -> Poll<io::Result<()>> {
        while let Some((first, _)) = self.buffers.front() {
            ready!(first.poll_write(cx, stream, &mut self.sent))?;
            self.held -= first.len();
            self.buffers.pop_front();
            self.last_shared = self.last_shared.saturating_sub(1);
        }
        self.buffers.shrink_to_fit();
        let flushed = Pin::new(stream).poll_flush(cx);
        self.is_unflushed = flushed.is_pending();
        flushed
    }

    /// Drops all but the first buffer, which may be partly sent. Returns `false` if that is too large to keep.
    pub(super) fn cut_short(&mut self) -> bool {
        self.buffers.truncate(1);
        self.held = self.buffers.front().map_or(0, |(first, _)| first.len());
        self.held <= FAREWELL_BYTES_MAX
    }
}

impl Buffer {
    #[inline]
    fn len(&self) -> usize {
        self.output.len() + self.loan.as_ref().map_or(0, |value| value.len() + VALUE_END.len())
    }

    /// Writes the bytes from `sent` on, which is zero again when all are written.
    #[inline]
    fn poll_write(&self, cx: &mut Context<'_>, stream: &mut ClientSocket, sent: &mut usize) -> Poll<io::Result<()>> {
        while *sent < self.len() {
            let stream = Pin::new(&mut *stream);
            let written = match &self.loan {
                None => stream.poll_write(cx, &self.output[*sent..]),
                Some(value) => {
                    let mut parts = &mut [&self.output[..], value, VALUE_END].map(IoSlice::new)[..];
                    IoSlice::advance_slices(&mut parts, *sent);
                    stream.poll_write_vectored(cx, parts)
                }
            };
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => *sent += written,
            }
        }
        *sent = 0;
        Poll::Ready(Ok(()))
    }
}
