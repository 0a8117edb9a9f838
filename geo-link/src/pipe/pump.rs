//! A pump: a thread that reads and writes one connection while that is busy.
//!
//! Encryption and system calls take most of the time of a stream whose records a crew handles. A pump does them beside
//! that work, and exchanges whole buffers with the stream's task. On a calm connection it would only add wake-ups, so it
//! ends then, and the task takes the connection back.

use std::{
    future::poll_fn,
    mem, panic,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    thread::{self, JoinHandle},
};

use bytes::Bytes;
use geo_link_core::stream::Inbox;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    runtime::Handle,
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_util::sync::PollSender;

use super::{
    socket::{Outbox, Socket},
    spares::Spares,
};
use crate::limits::{PUMP_BUFFERS_MAX, PUMP_BYTES_MIN, PUMP_SPAN};

/// The task's end of a pump.
#[derive(Debug)]
pub(super) struct Pump<S> {
    sending: PollSender<Outbox>,
    /// Whole frames. An empty buffer says that a long frame is still arriving.
    received: mpsc::Receiver<Bytes>,
    spares: Spares,
    running: Running,
    works: Arc<Mutex<Works<S>>>,
}

/// The thread, and the channel whose closing ends it.
#[derive(Debug)]
struct Running(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            // The thread notices that after its present step. If it has panicked, bytes may be missing.
            if let Err(panic) = thread.join()
                && !thread::panicking()
            {
                panic::resume_unwind(panic);
            }
        }
    }
}

/// What the thread works with. It holds the lock for as long as it runs.
#[derive(Debug)]
struct Works<S> {
    socket: Socket<S>,
    inbox: Inbox,
    out: Outbox,
    sending: mpsc::Receiver<Outbox>,
    spares: Spares,
    meter: Meter,
}

/// Tells from time to time whether a connection is busy.
#[derive(Debug)]
pub(super) struct Meter {
    since: Instant,
    moved: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Pump<S> {
    /// Takes over a connection, and the part of a frame that is in `inbox`. Gives both back if no thread starts.
    pub(super) fn start(socket: Socket<S>, inbox: &mut Inbox) -> Result<Self, Socket<S>> {
        let (to_send, sending) = mpsc::channel(PUMP_BUFFERS_MAX);
        let ((arrived, received), (stop, mut stopped)) = (mpsc::channel(PUMP_BUFFERS_MAX), oneshot::channel());
        let (meter, spares, out) = (Meter::new(socket.moved), Spares::default(), Outbox::default());
        let works =
            Works { socket, inbox: inbox.split_off_rest(Vec::new()), out, sending, spares: spares.clone(), meter };
        let (works, runtime) = (Arc::new(Mutex::new(works)), Handle::current());
        let lent = works.clone();
        let started = thread::Builder::new().name("pump".to_owned()).spawn(move || {
            let (mut works, mut arrived) =
                (lent.lock().unwrap_or_else(PoisonError::into_inner), PollSender::new(arrived));
            runtime.block_on(poll_fn(|cx| works.poll(cx, &mut arrived, &mut stopped)));
        });
        match started {
            Ok(thread) => Ok(Self {
                sending: PollSender::new(to_send),
                received,
                spares,
                running: Running(Some((stop, thread))),
                works,
            }),
            Err(_) => Err(Works::take_back(works, inbox, &mut Outbox::default())),
        }
    }

    /// Hands over the bytes to send if there is room, and takes frames if the caller `wants_bytes`. Returns whether
    /// bytes have arrived, or `None` if the pump has ended.
    pub(super) fn exchange(
        &mut self,
        cx: &mut Context<'_>,
        (inbox, out): (&mut Inbox, &mut Outbox),
        wants_bytes: bool,
    ) -> Option<bool> {
        if !out.unsent().is_empty() && self.sending.poll_reserve(cx).is_ready() {
            // A pump that has just ended still keeps the buffer, since its channel stays open.
            self.sending.send_item(mem::replace(out, Outbox { bytes: self.spares.take(), written: 0 })).ok()?;
        }
        if self.received.is_closed() {
            return None;
        }
        // New frames wait until the inbox is empty, so that none is copied.
        if !wants_bytes || inbox.has_frame() {
            return Some(false);
        }
        let Poll::Ready(frames) = self.received.poll_recv(cx) else { return Some(false) };
        inbox.put_frames(frames?);
        Some(true)
    }

    /// Ends the thread, and returns the connection. The buffers get all bytes that were on their way.
    pub(super) fn stop(self, inbox: &mut Inbox, out: &mut Outbox) -> Socket<S> {
        let Self { mut received, running, works, .. } = self;
        drop(running);
        while let Ok(frames) = received.try_recv() {
            inbox.put_frames(frames);
        }
        Works::take_back(works, inbox, out)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Works<S> {
    /// Moves bytes until the connection is calm or broken, or the pump is `stopped`.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        arrived: &mut PollSender<Bytes>,
        stopped: &mut oneshot::Receiver<()>,
    ) -> Poll<()> {
        while Pin::new(&mut *stopped).poll(cx).is_pending() {
            let has_more = self.write(cx) | self.read(cx, arrived);
            let is_busy = self.meter.poll(self.socket.moved);
            if self.socket.unwritable.is_some() || self.socket.unreadable.is_some() || is_busy == Some(false) {
                break;
            }
            if is_busy.is_some() && arrived.poll_reserve(cx).is_ready() {
                _ = arrived.send_item(Bytes::new());
            }
            if !has_more {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    /// Returns whether it has taken up the next buffer.
    fn write(&mut self, cx: &mut Context<'_>) -> bool {
        self.socket.write(cx, &mut self.out);
        let next = self.out.unsent().is_empty().then(|| self.sending.poll_recv(cx));
        let Some(Poll::Ready(Some(next))) = next else { return false };
        self.spares.put(mem::replace(&mut self.out, next).bytes);
        true
    }

    /// Returns whether it has read bytes or handed over frames.
    fn read(&mut self, cx: &mut Context<'_>, arrived: &mut PollSender<Bytes>) -> bool {
        if self.inbox.has_frame() {
            return arrived.poll_reserve(cx).is_ready() && arrived.send_item(self.take_frames()).is_ok();
        }
        self.socket.read(cx, &mut self.inbox).unwrap_or_else(|error| {
            self.socket.unreadable = Some(error);
            false
        })
    }

    fn take_frames(&mut self) -> Bytes {
        let rest = self.inbox.split_off_rest(self.spares.take());
        self.spares.lend(mem::take(mem::replace(&mut self.inbox, rest).buffer()))
    }

    fn take_back(works: Arc<Mutex<Self>>, inbox: &mut Inbox, out: &mut Outbox) -> Socket<S> {
        let works = Arc::into_inner(works).expect("the thread has ended, or has never begun");
        let Self { socket, inbox: mut rest, out: mut earlier, mut sending, .. } =
            works.into_inner().unwrap_or_else(PoisonError::into_inner);
        inbox.buffer().append(rest.buffer());
        while let Ok(next) = sending.try_recv() {
            earlier.bytes.extend_from_slice(next.unsent());
        }
        out.put_first(earlier);
        socket
    }
}

impl Meter {
    /// Begins to measure a connection that has moved so many bytes.
    pub(super) fn new(moved: usize) -> Self {
        Self { since: Instant::now(), moved }
    }

    /// Returns whether the connection was busy, once for each [`PUMP_SPAN`].
    pub(super) fn poll(&mut self, moved: usize) -> Option<bool> {
        let spans = self.since.elapsed().div_duration_f64(PUMP_SPAN);
        (spans >= 1.0)
            .then(|| (moved - mem::replace(self, Self::new(moved)).moved) as f64 >= PUMP_BYTES_MIN as f64 * spans)
    }
}
