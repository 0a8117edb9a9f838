//! A socket of a [`Ring`], as a stream.
//!
//! Short requests and replies pass through the ring. For long ones a copy costs more than a system call, so they use
//! plain reads and writes, and the ring only reports when the socket is ready.

use std::{
    io::{
        IoSlice, Write, {self},
    },
    net::{Shutdown, TcpStream},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::coop,
};

use super::{Input, Output, Ring, Shared, State, queue::read_directly};
use crate::limits::RING_BUFFER_BYTES;

/// A socket for one task. See the module documentation.
pub(crate) struct Socket {
    pub(super) ring: Rc<Ring>,
    pub(super) number: usize,
    pub(super) is_detached: bool,
}

/// Returns whether so many bytes would be written together with those of other sockets, and the next read would wait.
pub(in crate::serving) fn is_batched(socket: &Socket, bytes: usize) -> bool {
    let state = &socket.ring.shared.borrow().sockets[socket.number];
    state.has_room_for(bytes) && state.input != Input::Direct
}

/// Takes the socket from its ring, unless that holds bytes or requests of it. The caller then drops `socket`.
pub(in crate::serving) fn detach(socket: &mut Socket) -> Option<TcpStream> {
    let sockets = &mut socket.ring.shared.borrow_mut().sockets;
    let state = &sockets[socket.number];
    socket.is_detached = state.requests == 0 && !state.is_due && state.filled.is_none() && state.unsent.is_empty();
    socket.is_detached.then(|| sockets.remove(socket.number).stream)
}

impl State {
    fn has_room_for(&self, bytes: usize) -> bool {
        self.output == Output::Free && self.unsent.len() + bytes <= RING_BUFFER_BYTES
    }

    /// Writes the unsent bytes without the ring, and then as much of `parts` as fits.
    fn write_directly(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.output != Output::Free {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        while !self.unsent.is_empty() {
            let count = self.stream.write(&self.unsent)?;
            self.unsent = self.unsent.split_off(count);
        }
        match parts {
            [] => Ok(0),
            [bytes] => self.stream.write(bytes),
            _ => self.stream.write_vectored(parts),
        }
    }
}

impl Shared {
    fn poll_write_directly(
        &mut self,
        number: usize,
        cx: &Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let socket = &mut self.sockets[number];
        match socket.write_directly(parts) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            written => return Poll::Ready(written),
        }
        socket.waker.clone_from(cx.waker());
        socket.awaits_output = true;
        if socket.output == Output::Free {
            socket.output = Output::Full;
            self.schedule(number);
        }
        Poll::Pending
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let shared = &mut *self.ring.shared.borrow_mut();
        let socket = &mut shared.sockets[self.number];
        if let Some(filled) = &mut socket.filled {
            buffer.put_slice(filled.take(buffer.remaining()));
            if let Some(filled) = socket.filled.take_if(|filled| filled.left() == 0) {
                shared.queue.provide(filled);
            }
            return Poll::Ready(Ok(()));
        }
        if socket.input == Input::Direct {
            ready!(coop::poll_proceed(cx)).made_progress();
            let read = read_directly(&socket.stream, buffer);
            if buffer.remaining() > 0 {
                socket.input = Input::Idle;
            }
            if !read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                return Poll::Ready(read);
            }
        }
        socket.waker.clone_from(cx.waker());
        if socket.input == Input::Idle {
            socket.input = Input::Wanted;
            shared.schedule(self.number);
        }
        Poll::Pending
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let shared = &mut *self.ring.shared.borrow_mut();
        let socket = &mut shared.sockets[self.number];
        if !socket.has_room_for(bytes.len()) {
            return shared.poll_write_directly(self.number, cx, &[IoSlice::new(bytes)]);
        }
        if socket.unsent.is_empty() {
            socket.unsent = shared.spare.pop().unwrap_or_default();
        }
        socket.unsent.extend_from_slice(bytes);
        shared.schedule(self.number);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.ring.shared.borrow_mut().poll_write_directly(self.number, cx, parts)
    }

    /// The driver writes what was accepted, without a further call.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shared = self.ring.shared.borrow_mut();
        ready!(shared.poll_write_directly(self.number, cx, &[]))?;
        Poll::Ready(shared.sockets[self.number].stream.shutdown(Shutdown::Write))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.is_detached {
            return;
        }
        let mut shared = self.ring.shared.borrow_mut();
        let socket = &mut shared.sockets[self.number];
        // The client still gets what its socket takes at once.
        _ = socket.write_directly(&[]);
        socket.is_dropped = true;
        shared.schedule(self.number);
    }
}
