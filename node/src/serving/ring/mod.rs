//! The plain sockets of a worker on io_uring: one system call reads and writes for many connections.
//!
//! A [`Socket`] only notes what it needs. After the connections that were ready have had their turns, the
//! [driver](Ring::drive) passes all of that to the kernel, and wakes those for which bytes have arrived.
//!
//! For a connection that is ready alone, the ring costs a quarter more than epoll. So sockets are only here while the
//! worker [is busy](Ring::is_busy), and each moves at its next reply.
//!
//! ```text
//! socket   what a connection reads from and writes to
//! queue    the interface of the kernel
//! ```
//!
//! Invariants:
//! - A socket is read only when its connection asks, so back-pressure works as with epoll.
//! - A socket stays open until all its requests are complete, so none meets the next client with that file number.

mod queue;
mod socket;
#[cfg(test)]
mod tests;

use std::{
    cell::RefCell,
    collections::VecDeque,
    future::poll_fn,
    io, mem,
    net::{Shutdown, TcpStream},
    os::fd::AsRawFd,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use slab::Slab;
use tokio::{task::yield_now, time::sleep};

use self::queue::{Completion, Filled, Queue, RequestId};
pub(super) use self::socket::{Socket, detach, is_batched};
use crate::{
    limits::{OUTPUTS_KEPT, RING_BUFFER_BYTES, RING_BUSY_FROM, RING_CALM_CALLS, RING_RETRY, RING_SOCKETS_PER_CALL},
    parts::clients::Client,
};

/// See the module documentation.
pub(super) struct Ring {
    shared: RefCell<Shared>,
}

/// What the driver and the sockets share.
struct Shared {
    queue: Queue,
    sockets: Slab<State>,
    /// The sockets that may need a request.
    due: VecDeque<usize>,
    /// Unused buffers for [`State::unsent`].
    spare: Vec<Vec<u8>>,
    driver: Option<Waker>,
    /// How many more calls for few sockets it takes until the worker is not busy.
    busy_for: u32,
}

/// The state of one socket.
struct State {
    stream: TcpStream,
    client: Arc<Client>,
    /// The task of the connection.
    waker: Waker,
    input: Input,
    /// Bytes that have arrived and were not read.
    filled: Option<Filled>,
    output: Output,
    /// Bytes that were accepted and not written.
    unsent: Vec<u8>,
    /// The connection waits until `output` is free.
    awaits_output: bool,
    /// The number of requests that are not complete.
    requests: u8,
    /// Those that may wait without end: for bytes, and for room.
    read: Option<RequestId>,
    room: Option<RequestId>,
    is_due: bool,
    is_dropped: bool,
}

/// Where the next bytes come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    /// The connection has not asked for any.
    Idle,
    /// It has, and the kernel does not know yet.
    Wanted,
    /// The kernel completes a request.
    Requested,
    /// From a plain read: the socket probably has more.
    Direct,
}

/// Whether bytes can be written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Free,
    /// The socket is full, and the kernel has to be asked to report room.
    Full,
    /// A write, or the wait for room, is not complete.
    Requested,
}

impl Ring {
    /// Creates the ring of this thread. Requires a runtime.
    ///
    /// # Errors
    /// If the kernel is too old, or does not allow it.
    pub(super) fn new() -> io::Result<Rc<Self>> {
        let queue = Queue::new()?;
        let shared =
            Shared { queue, sockets: Slab::new(), due: VecDeque::new(), spare: Vec::new(), driver: None, busy_for: 0 };
        Ok(Rc::new(Self { shared: RefCell::new(shared) }))
    }

    /// Notes that so many connections outside of the ring have replies to write.
    #[inline]
    pub(super) fn note_waiting(&self, waiting: usize) {
        if waiting >= RING_BUSY_FROM {
            self.shared.borrow_mut().busy_for = RING_CALM_CALLS;
        }
    }

    /// Returns whether sockets belong on the ring.
    #[inline]
    pub(super) fn is_busy(&self) -> bool {
        self.shared.borrow().busy_for > 0
    }

    /// Takes over a socket, which must not block.
    pub(super) fn attach(self: Rc<Self>, stream: TcpStream, client: Arc<Client>) -> Socket {
        let number = self.shared.borrow_mut().sockets.insert(State {
            stream,
            client,
            waker: Waker::noop().clone(),
            input: Input::Idle,
            filled: None,
            output: Output::Free,
            unsent: Vec::new(),
            awaits_output: false,
            requests: 0,
            read: None,
            room: None,
            is_due: false,
            is_dropped: false,
        });
        Socket { ring: self, number, is_detached: false }
    }

    /// Serves the sockets, as a task of its own.
    ///
    /// # Errors
    /// If the kernel refuses a call. No socket works after that.
    pub(super) async fn drive(self: Rc<Self>) -> io::Result<!> {
        loop {
            poll_fn(|cx| self.poll_work(cx)).await?;
            let was_due = !self.shared.borrow().due.is_empty();
            let has_read = self.shared.borrow_mut().exchange()?;
            if self.shared.borrow_mut().queue.has_leftovers() {
                sleep(RING_RETRY).await;
            } else if was_due && has_read {
                // Connections and driver keep waking each other. This gives timers and other sockets their turn.
                yield_now().await;
            }
        }
    }

    fn poll_work(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut shared = self.shared.borrow_mut();
        if shared.due.is_empty() && !shared.queue.has_leftovers() {
            shared.driver.get_or_insert_with(|| cx.waker().clone());
            ready!(shared.queue.poll_ready(cx))?;
        }
        shared.driver = None;
        Poll::Ready(Ok(()))
    }
}

impl Shared {
    /// Has the driver look at a socket.
    fn schedule(&mut self, number: usize) {
        if !mem::replace(&mut self.sockets[number].is_due, true) {
            self.due.push_back(number);
            self.driver.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Passes requests to the kernel, and handles its completions. Returns whether any was that of a read.
    fn exchange(&mut self) -> io::Result<bool> {
        self.busy_for = match self.due.len() {
            0 => self.busy_for,
            few if few < RING_BUSY_FROM / 2 => self.busy_for.saturating_sub(1),
            _ => RING_CALM_CALLS,
        };
        // The queue only has room for these when it is empty.
        let sockets = if self.queue.has_leftovers() { 0 } else { RING_SOCKETS_PER_CALL };
        for _ in 0..sockets {
            let Some(number) = self.due.pop_front() else { break };
            self.request(number);
        }
        self.queue.submit()?;
        let mut has_read = false;
        while let Some((number, completion)) = self.queue.complete() {
            has_read |= matches!(completion, Completion::Read(_));
            self.handle(number, completion);
        }
        Ok(has_read)
    }

    /// Makes the requests that a socket needs, or closes it.
    fn request(&mut self, number: usize) {
        let (queue, socket) = (&mut self.queue, &mut self.sockets[number]);
        let file = socket.stream.as_raw_fd();
        socket.is_due = false;
        if socket.is_dropped && socket.requests == 0 {
            return self.sockets.remove(number).filled.into_iter().for_each(|filled| queue.provide(filled));
        }
        if socket.is_dropped {
            for request in [socket.read.take(), socket.room.take()].into_iter().flatten() {
                socket.requests += 1;
                queue.cancel(number, request);
            }
            return;
        }
        if socket.output == Output::Full {
            (socket.output, socket.requests) = (Output::Requested, socket.requests + 1);
            socket.client.note_stalled(socket.unsent.capacity());
            socket.room = Some(queue.await_room(number, file));
        } else if socket.output == Output::Free && !socket.unsent.is_empty() {
            (socket.output, socket.requests) = (Output::Requested, socket.requests + 1);
            queue.write(number, file, mem::take(&mut socket.unsent));
        }
        if socket.input == Input::Wanted {
            (socket.input, socket.requests) = (Input::Requested, socket.requests + 1);
            socket.read = Some(queue.read(number, file));
        }
    }

    fn handle(&mut self, number: usize, completion: Completion) {
        let socket = &mut self.sockets[number];
        socket.requests -= 1;
        match completion {
            Completion::Read(filled) => {
                socket.read = None;
                let is_all = filled.as_ref().is_some_and(|filled| (1..RING_BUFFER_BYTES).contains(&filled.left()));
                (socket.input, socket.filled) = (if is_all { Input::Idle } else { Input::Direct }, filled);
                socket.waker.wake_by_ref();
            }
            Completion::Written(mut bytes, written) => {
                match written {
                    Ok(count) => drop(bytes.drain(..count)),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    Err(_) => {
                        // No later reply may follow a lost one. The connection's next read ends it.
                        _ = socket.stream.shutdown(Shutdown::Both);
                        bytes.clear();
                    }
                }
                socket.output = if bytes.is_empty() { Output::Free } else { Output::Full };
                if !bytes.is_empty() {
                    socket.unsent = bytes;
                } else if self.spare.len() < OUTPUTS_KEPT {
                    self.spare.push(bytes);
                }
            }
            Completion::Room => {
                (socket.output, socket.room) = (Output::Free, None);
                socket.client.note_stalled(0);
            }
            Completion::Cancelled => {}
        }
        if socket.output == Output::Free && mem::take(&mut socket.awaits_output) {
            socket.waker.wake_by_ref();
        }
        let needs_request = if socket.is_dropped { socket.requests == 0 } else { !socket.unsent.is_empty() };
        if needs_request {
            self.schedule(number);
        }
    }
}
