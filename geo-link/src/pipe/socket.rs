//! A connection, and the two steps that move its bytes.

use std::{
    io, mem,
    pin::Pin,
    task::{Context, Poll},
};

use geo_link_core::stream::Inbox;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::poll_read_buf;

use crate::limits::READ_BYTES;

/// A connection, with the errors that are not reported yet.
#[derive(Debug)]
pub(super) struct Socket<S> {
    pub(super) stream: S,
    needs_flush: bool,
    /// Why nothing can be written any more. It is reported only after reading, since the peer may have sent the reason
    /// for closing.
    pub(super) unwritable: Option<io::Error>,
    /// Why a pump could read no further. It is reported after the frames before it.
    pub(super) unreadable: Option<io::Error>,
    /// The bytes that were read and written so far.
    pub(super) moved: usize,
}

/// Bytes to send.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) bytes: Vec<u8>,
    /// How many of them were written.
    pub(super) written: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    pub(super) const fn new(stream: S) -> Self {
        Self { stream, needs_flush: false, unwritable: None, unreadable: None, moved: 0 }
    }

    /// Writes what the connection takes at once.
    pub(super) fn write(&mut self, cx: &mut Context<'_>, out: &mut Outbox) {
        if self.unwritable.is_none() {
            self.unwritable = self.try_write(cx, out).err();
        }
    }

    /// Reads once. Returns whether bytes have arrived.
    pub(super) fn read(&mut self, cx: &mut Context<'_>, inbox: &mut Inbox) -> io::Result<bool> {
        if let Some(error) = self.unreadable.take() {
            return Err(error);
        }
        let buffer = inbox.buffer();
        buffer.reserve(READ_BYTES);
        let Poll::Ready(count) = poll_read_buf(Pin::new(&mut self.stream), cx, buffer)? else { return Ok(false) };
        self.moved += count;
        if count == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(true) }
    }

    fn try_write(&mut self, cx: &mut Context<'_>, out: &mut Outbox) -> io::Result<()> {
        while !out.unsent().is_empty() {
            let Poll::Ready(count) = Pin::new(&mut self.stream).poll_write(cx, out.unsent())? else { break };
            if count == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            (out.written, self.moved, self.needs_flush) = (out.written + count, self.moved + count, true);
        }
        if self.needs_flush && Pin::new(&mut self.stream).poll_flush(cx)?.is_ready() {
            self.needs_flush = false;
        }
        if out.unsent().is_empty() {
            out.bytes.clear();
            out.written = 0;
        }
        Ok(())
    }
}

impl Outbox {
    pub(super) fn unsent(&self) -> &[u8] {
        &self.bytes[self.written..]
    }

    /// Puts the unsent bytes of an `earlier` outbox first.
    pub(super) fn put_first(&mut self, earlier: Self) {
        let later = mem::replace(self, earlier);
        self.bytes.extend_from_slice(later.unsent());
    }
}
