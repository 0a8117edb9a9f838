//! A socket with buffers for received bytes and for bytes to send.
//!
//! A link has a single task, which must read answers while it cannot write, and write answers while it does not want to
//! read. So reading and writing are one operation, [`Pipe::turn`]: it transfers whatever is possible, and returns when
//! the task has something to do. The future may be dropped at any await without losing a byte, since all state is in
//! the pipe.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use geo_link_core::stream::Inbox;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink},
    time::timeout,
};
use tokio_util::io::poll_read_buf;

use crate::limits::{OUTBOX_BYTES_KEPT, OUTBOX_BYTES_MAX, READ_BYTES};

/// A socket with buffers; see the module documentation.
#[derive(Debug)]
pub(crate) struct Pipe<S> {
    stream: S,
    /// Received bytes.
    pub(crate) inbox: Inbox,
    out: Vec<u8>,
    /// How many bytes of `out` were written.
    written: usize,
    needs_flush: bool,
    /// Why nothing can be written any more. It is reported only after reading, since the peer may have sent the reason
    /// for closing.
    unwritable: Option<io::Error>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Pipe<S> {
    /// Creates a pipe around a stream that accepts frames of up to `frame_bytes_max` bytes.
    pub(crate) const fn new(stream: S, frame_bytes_max: usize) -> Self {
        Self {
            stream,
            inbox: Inbox::new(frame_bytes_max),
            out: Vec::new(),
            written: 0,
            needs_flush: false,
            unwritable: None,
        }
    }

    /// Returns the buffer for bytes to send.
    pub(crate) fn out(&mut self) -> &mut Vec<u8> {
        self.drop_written();
        &mut self.out
    }

    /// Returns the received bytes, and the buffer for bytes to send if it has room.
    pub(crate) fn buffers(&mut self) -> (&mut Inbox, Option<&mut Vec<u8>>) {
        let has_room = self.has_room();
        self.drop_written();
        (&mut self.inbox, has_room.then_some(&mut self.out))
    }

    /// Returns whether more bytes to send may be produced.
    pub(crate) const fn has_room(&self) -> bool {
        self.out.len() - self.written < OUTBOX_BYTES_MAX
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
        if self.unwritable.is_none() && (self.needs_flush || !self.out.is_empty()) {
            self.unwritable = poll_fn(|cx| Poll::Ready(self.poll_write_out(cx).err())).await;
        }
    }

    /// Writes the remaining bytes and closes the connection, within `patience`. If `is_in_order`, waits until the peer
    /// has closed as well: closing a socket that has unread bytes resets the connection, which can destroy the last
    /// message in transit.
    pub(crate) async fn end(&mut self, is_in_order: bool, patience: Duration) {
        let rest = &self.out[self.written..];
        let stream = &mut self.stream;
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
        if self.unwritable.is_none() {
            self.unwritable = self.poll_write_out(cx).err();
        }
        if !wants_bytes && let Some(error) = self.unwritable.take() {
            return Poll::Ready(Err(error));
        }
        let has_read = wants_bytes && self.poll_read_in(cx).map_err(|error| self.unwritable.take().unwrap_or(error))?;
        if has_read || self.has_room() != had_room { Poll::Ready(Ok(has_read)) } else { Poll::Pending }
    }

    /// Keeps the buffer from growing while the socket never takes all of it.
    fn drop_written(&mut self) {
        if self.written >= OUTBOX_BYTES_MAX && self.has_room() {
            self.out.drain(..std::mem::take(&mut self.written));
        }
    }

    fn poll_write_out(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let before = self.written;
        while self.written < self.out.len() {
            match Pin::new(&mut self.stream).poll_write(cx, &self.out[self.written..])? {
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(count) => self.written += count,
                Poll::Pending => break,
            }
        }
        self.needs_flush |= self.written > before;
        if self.needs_flush && Pin::new(&mut self.stream).poll_flush(cx)?.is_ready() {
            self.needs_flush = false;
        }
        if self.written == self.out.len() {
            self.out.clear();
            self.written = 0;
            if self.out.capacity() > OUTBOX_BYTES_KEPT {
                self.out = Vec::new();
            }
        }
        Ok(())
    }

    fn poll_read_in(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let buffer = self.inbox.buffer();
        buffer.reserve(READ_BYTES);
        match poll_read_buf(Pin::new(&mut self.stream), cx, buffer)? {
            Poll::Ready(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Poll::Ready(_) => Ok(true),
            Poll::Pending => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use geo_link_core::stream::Refusal;
    use tokio::{
        io::{AsyncWriteExt, DuplexStream, duplex},
        task::yield_now,
    };

    use super::{OUTBOX_BYTES_MAX, Pipe};

    const FRAMES: u16 = 2_000;

    fn run(test: impl Future<Output = ()>) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
    }

    fn pipes() -> [Pipe<DuplexStream>; 2] {
        // Small buffers, so that every write is split.
        let (near, far) = duplex(97);
        [near, far].map(|stream| Pipe::new(stream, 1_000))
    }

    /// Starts a turn that may be dropped before it is finished.
    async fn turn_or_not(pipe: &mut Pipe<DuplexStream>) {
        tokio::select! {
            biased;
            moved = pipe.turn(true) => drop(moved.unwrap()),
            () = yield_now() => {}
        }
    }

    fn take(pipe: &mut Pipe<DuplexStream>, found: &mut u16) {
        while let Some((_, payload)) = pipe.inbox.next_frame().unwrap() {
            assert_eq!(Refusal::read(payload), Ok(Refusal::Version(*found)));
            *found += 1;
        }
    }

    #[test]
    fn dropping_turns_loses_and_repeats_no_byte() {
        run(async {
            let [mut near, mut far] = pipes();
            for number in 0..FRAMES {
                Refusal::Version(number).put(near.out());
                Refusal::Version(number).put(far.out());
            }
            let (mut there, mut back) = (0, 0);
            while there < FRAMES || back < FRAMES {
                turn_or_not(&mut near).await;
                turn_or_not(&mut far).await;
                take(&mut far, &mut there);
                take(&mut near, &mut back);
            }
        });
    }

    #[test]
    fn turn_ends_when_there_is_room_again() {
        run(async {
            let [mut near, mut far] = pipes();
            near.out().resize(OUTBOX_BYTES_MAX + 1_000, 0);
            let reading = async { while far.turn(true).await.is_ok() {} };
            tokio::select! {
                has_read = near.turn(true) => assert!(!has_read.unwrap() && near.has_room()),
                () = reading => panic!("the connection has ended"),
            }
        });
    }

    #[test]
    fn buffer_stays_bounded_although_it_never_gets_empty() {
        run(async {
            let [mut near, mut far] = pipes();
            for _ in 0..10 {
                let out = near.out();
                assert!(out.len() < 2 * OUTBOX_BYTES_MAX, "{}", out.len());
                out.resize(out.len() + OUTBOX_BYTES_MAX + 1_000, 0);
                let reading = async { while far.turn(true).await.is_ok() {} };
                tokio::select! {
                    has_read = near.turn(true) => assert!(!has_read.unwrap()),
                    () = reading => panic!("the connection has ended"),
                }
            }
        });
    }

    #[test]
    fn unwanted_bytes_stay_in_the_socket() {
        run(async {
            let [mut near, mut far] = pipes();
            Refusal::Replaced.put(near.out());
            turn_or_not(&mut near).await;
            tokio::select! {
                biased;
                _ = far.turn(false) => panic!("there was nothing to transfer"),
                () = yield_now() => {}
            }
            assert!(far.turn(true).await.unwrap() && far.inbox.has_frame());
        });
    }

    #[test]
    fn last_message_is_read_even_if_writing_fails() {
        run(async {
            let [mut near, mut far] = pipes();
            Refusal::Replaced.put(near.out());
            near.end(false, Duration::from_secs(1)).await;
            drop(near);
            Refusal::Replaced.put(far.out());
            assert!(far.turn(true).await.unwrap() && far.inbox.has_frame());
            assert!(far.turn(true).await.is_err());
        });
    }

    #[test]
    fn last_message_is_sent_before_the_pipe_closes() {
        run(async {
            let [mut near, mut far] = pipes();
            Refusal::Replaced.put(near.out());
            near.end(false, Duration::from_secs(1)).await;
            assert!(far.turn(true).await.unwrap() && far.inbox.has_frame());
            assert_eq!(far.turn(true).await.unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
            far.stream.shutdown().await.unwrap();
        });
    }
}
