//! A socket with buffers for received bytes and for bytes to send.
//!
//! A link has a single task, which must read answers while it cannot write, and write answers while it does not want to
//! read. So reading and writing are one operation, [`Pipe::turn`]: it transfers whatever is possible, and returns when
//! the task has something to do. The future may be dropped at any await without losing a byte, since all state is in
//! the pipe.

mod pump;
mod socket;
mod spares;
#[cfg(test)]
mod tests;

use std::{
    future::poll_fn,
    io,
    task::{Context, Poll},
    time::Duration,
};

use geo_link_core::stream::Inbox;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink},
    time::timeout,
};

use self::{
    pump::{Meter, Pump},
    socket::{Outbox, Socket},
};
use crate::limits::{OUTBOX_BYTES_KEPT, OUTBOX_BYTES_MAX};

/// A socket with buffers; see the module documentation.
#[derive(Debug)]
pub(crate) struct Pipe<S> {
    /// Received bytes.
    pub(crate) inbox: Inbox,
    out: Outbox,
    /// The connection, unless the pump has it.
    socket: Option<Socket<S>>,
    pump: Option<Pump<S>>,
    /// Decides when a pump starts, if one may.
    meter: Option<Meter>,
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Pipe<S> {
    /// Creates a pipe around a stream that accepts frames of up to `frame_bytes_max` bytes.
    pub(crate) fn new(stream: S, frame_bytes_max: usize) -> Self {
        let (inbox, socket) = (Inbox::new(frame_bytes_max), Some(Socket::new(stream)));
        Self { inbox, out: Outbox::default(), socket, pump: None, meter: None }
    }

    /// Sets whether a [pump] takes over the connection while that is busy.
    pub(crate) fn pumping(self, may_pump: bool) -> Self {
        Self { meter: may_pump.then(|| Meter::new(0)), ..self }
    }

    /// Returns the buffer for bytes to send.
    pub(crate) fn out(&mut self) -> &mut Vec<u8> {
        self.drop_written();
        &mut self.out.bytes
    }

    /// Returns the received bytes, and the buffer for bytes to send if it has room.
    pub(crate) fn buffers(&mut self) -> (&mut Inbox, Option<&mut Vec<u8>>) {
        let has_room = self.has_room();
        self.drop_written();
        (&mut self.inbox, has_room.then_some(&mut self.out.bytes))
    }

    /// Returns whether more bytes to send may be produced.
    pub(crate) fn has_room(&self) -> bool {
        self.out.unsent().len() < OUTBOX_BYTES_MAX
    }

    /// Transfers bytes until some have arrived, or there is [room](Self::has_room) again. Reads only if `wants_bytes`.
    /// Returns whether bytes arrived.
    ///
    /// # Errors
    /// Errors of the socket; `UnexpectedEof` if the peer has closed it.
    pub(crate) async fn turn(&mut self, wants_bytes: bool) -> io::Result<bool> {
        poll_fn(|cx| self.poll_turn(cx, wants_bytes)).await
    }

    /// Writes what the socket takes at once. The next turn reports an error.
    pub(crate) async fn write_ready(&mut self) {
        poll_fn(|cx| {
            match (&mut self.pump, &mut self.socket) {
                (Some(pump), _) => _ = pump.exchange(cx, (&mut self.inbox, &mut self.out), false),
                (_, Some(socket)) => socket.write(cx, &mut self.out),
                _ => {}
            }
            Poll::Ready(())
        })
        .await;
    }

    /// Writes the remaining bytes and closes the connection, within `patience`. If `is_in_order`, waits until the peer
    /// has closed as well: closing a socket that has unread bytes resets the connection, which can destroy the last
    /// message in transit.
    pub(crate) async fn end(&mut self, is_in_order: bool, patience: Duration) {
        self.stop_pump();
        let (rest, Some(Socket { stream, .. })) = (self.out.unsent(), &mut self.socket) else { return };
        // The peer may not read the last message; that is no error.
        let _ = timeout(patience, async move {
            stream.write_all(rest).await?;
            stream.shutdown().await?;
            if is_in_order { copy(stream, &mut sink()).await } else { Ok(0) }
        })
        .await;
    }

    pub(crate) fn poll_turn(&mut self, cx: &mut Context<'_>, wants_bytes: bool) -> Poll<io::Result<bool>> {
        let had_room = self.has_room();
        let has_read = self.transfer(cx, wants_bytes)?;
        if has_read || self.has_room() != had_room { Poll::Ready(Ok(has_read)) } else { Poll::Pending }
    }

    /// Returns whether bytes have arrived.
    fn transfer(&mut self, cx: &mut Context<'_>, wants_bytes: bool) -> io::Result<bool> {
        self.start_pump_if_busy();
        let Some(socket) = &mut self.socket else {
            let pump = self.pump.as_mut();
            let has_read = pump.and_then(|pump| pump.exchange(cx, (&mut self.inbox, &mut self.out), wants_bytes));
            if has_read.is_none() {
                self.stop_pump();
            }
            // The caller takes the last frames of a pump before the next turn reports its error.
            return Ok(has_read.unwrap_or(true));
        };
        socket.write(cx, &mut self.out);
        if self.out.bytes.is_empty() && self.out.bytes.capacity() > OUTBOX_BYTES_KEPT {
            self.out.bytes = Vec::new();
        }
        if !wants_bytes {
            return socket.unwritable.take().map_or(Ok(false), Err);
        }
        if socket.unreadable.is_some() && self.inbox.has_frame() {
            return Ok(false);
        }
        socket.read(cx, &mut self.inbox).map_err(|error| socket.unwritable.take().unwrap_or(error))
    }

    fn start_pump_if_busy(&mut self) {
        let Some(meter) = &mut self.meter else { return };
        if let Some(socket) = self.socket.take_if(|socket| meter.poll(socket.moved) == Some(true)) {
            match Pump::start(socket, &mut self.inbox) {
                Ok(pump) => self.pump = Some(pump),
                Err(socket) => self.socket = Some(socket),
            }
        }
    }

    fn stop_pump(&mut self) {
        if let Some(pump) = self.pump.take() {
            let socket = self.socket.insert(pump.stop(&mut self.inbox, &mut self.out));
            self.meter = Some(Meter::new(socket.moved));
        }
    }

    /// Keeps the buffer from growing while the socket never takes all of it.
    fn drop_written(&mut self) {
        if self.out.written >= OUTBOX_BYTES_MAX && self.has_room() {
            self.out.bytes.drain(..std::mem::take(&mut self.out.written));
        }
    }
}
