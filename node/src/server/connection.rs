//! A connection: reads, executes and writes, as one task of its worker.
//!
//! # Turns
//! A turn is one read, the execution of every complete request in it, and one write. The bytes go to a buffer that all
//! connections of the worker share. The requests are parsed and executed in place, and the replies collect in a buffer
//! from the worker's pool. So a connection that waits for its client holds no buffer at all. Only the rest of an
//! incomplete request is copied, and that copy is freed when the request is complete.
//!
//! A turn makes two system calls, however many commands it has; on a [`ring`](super::ring) many turns share one. It
//! writes only after all other connections that were ready have had their turn ([`yield_to_ready_connections`]). The
//! keys that the commands of a pipeline will read are fetched into the processor's cache together beforehand
//! ([`prefetch`](node_core::store::Store::prefetch)).
//!
//! # Back-pressure
//! When the replies of a turn exceed [`OUTPUT_FLUSH_BYTES`], the connection writes them before it executes the next
//! request, and waits for that write as long as it takes. Meanwhile it reads nothing. So for a client that sends
//! without reading, the node holds only its last replies and the requests of one read, and the kernel's full buffers
//! stop the client. The total size of unread replies over all clients is bounded as well ([`Clients::bound_buffers`]).
//!
//! # Ends
//! A connection ends when the client closes it, breaks the protocol or quits, or when another part of the node
//! [closes](crate::clients::Client::close) it. A panic in a command ends the task; the worker notices and counts it. If
//! the lease of a primary has expired since a write, the connection ends without
//! [acknowledging](Worker::may_acknowledge) the write. Each of these affects only this connection.

use std::{
    future::poll_fn,
    io, mem,
    ops::Range,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use node_core::{
    keyspace::KnownKey,
    resp::{Args, Limits, Parsed, Parser, Reply},
};
use tokio::io::{AsyncWrite, ReadBuf};
use tokio_util::io::poll_read_buf;

use super::{
    execute::{Flow, Turn},
    session::Session,
    stream::Stream,
    worker::Worker,
};
use crate::{
    clients::Clients,
    limits::{OUTPUT_FLUSH_BYTES, OUTPUTS_KEPT, PENDING_GROWTH_BYTES, READ_BYTES},
};

/// A connection. See the module documentation.
pub(crate) struct Connection {
    stream: Stream,
    session: Session,
    parser: Parser,
    pending: Pending,
}

/// What a connection does after a turn.
enum Next {
    /// Reads on: all complete requests were executed.
    Read,
    /// Executes the remaining requests once the replies are written.
    Execute,
    /// Waits, because the next request may not be executed yet.
    Wait,
    /// Forwards the requests that have collected for other nodes.
    Forward,
    /// Closes the connection.
    Close,
}

/// The result of a wait.
enum Waited {
    /// The request may be executed, or has to wait for something else.
    Enough,
    /// The client has to be closed.
    Closing,
}

impl Connection {
    pub(crate) fn new(stream: Stream, session: Session) -> Self {
        Self { stream, session, parser: Parser::new(), pending: Pending::default() }
    }

    /// Serves the client until one of the ends in the module documentation.
    pub(crate) async fn serve(mut self, worker: Rc<Worker>) -> io::Result<()> {
        poll_fn(|cx| {
            self.session.client.wake_by(cx.waker());
            Poll::Ready(())
        })
        .await;
        let mut next = Next::Read;
        loop {
            let output;
            (output, next) = match next {
                Next::Read => poll_fn(|cx| self.poll_turn(cx, &worker)).await?,
                Next::Execute => self.execute_pending(&worker),
                Next::Wait => match self.wait(&worker).await {
                    Waited::Closing => break,
                    Waited::Enough => self.execute_pending(&worker),
                },
                Next::Forward => match self.forward(&worker).await {
                    Some(replies) => (replies, Next::Execute),
                    None => break,
                },
                Next::Close => break,
            };
            if !output.is_empty() {
                if let Some(ring) = worker.ring.get() {
                    ring.note_waiting(Rc::strong_count(&worker.yielded));
                    self.stream = self.stream.follow_load(ring, &self.session.client)?;
                }
                if !self.stream.is_batched(output.len()) {
                    yield_to_ready_connections(&worker.yielded).await;
                }
                if !worker.may_acknowledge(&mut self.session) {
                    break;
                }
                self.send(&output, output.capacity(), &worker.server.clients).await?;
                worker.stats.written_bytes.add(output.len() as u64);
            }
            worker.give_back(output);
            if self.session.client.is_closing() {
                break;
            }
        }
        poll_fn(|cx| match Pin::new(&mut self.stream).poll_shutdown(cx) {
            Poll::Pending if self.session.client.is_closing() => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            polled => polled,
        })
        .await
    }

    /// Waits for bytes, and executes the requests that they complete. Messages that were posted to the client come
    /// first: by now the replies to its earlier requests are sent.
    fn poll_turn(&mut self, cx: &mut Context<'_>, worker: &Worker) -> Poll<io::Result<(Vec<u8>, Next)>> {
        if self.session.client.is_closing() {
            return Poll::Ready(Ok((Vec::new(), Next::Close)));
        }
        if let Some(mail) = self.session.client.take_mail() {
            return Poll::Ready(Ok((mail, Next::Read)));
        }
        if !self.pending.is_empty() {
            self.pending.make_room();
            let read = ready!(poll_read_buf(Pin::new(&mut self.stream), cx, &mut self.pending.bytes))?;
            return Poll::Ready(Ok(self.after_read(worker, read)));
        }
        let mut input = worker.input.borrow_mut();
        let mut buffer = ReadBuf::new(&mut input);
        ready!(tokio::io::AsyncRead::poll_read(Pin::new(&mut self.stream), cx, &mut buffer))?;
        let input = buffer.filled();
        if input.is_empty() {
            return Poll::Ready(Ok((Vec::new(), Next::Close)));
        }
        worker.stats.read_bytes.add(input.len() as u64);
        let mut output = worker.take_output();
        let progress = execute(&mut self.parser, &mut self.session, worker, input, &mut output);
        self.pending.keep(&input[progress.consumed..], progress.missing);
        self.note_pending();
        Poll::Ready(Ok((output, progress.next)))
    }

    /// Handles a read into the connection's own buffer.
    fn after_read(&mut self, worker: &Worker, read: usize) -> (Vec<u8>, Next) {
        if read == 0 {
            return (Vec::new(), Next::Close);
        }
        worker.stats.read_bytes.add(read as u64);
        self.execute_pending(worker)
    }

    /// Executes the complete requests in the connection's own buffer.
    fn execute_pending(&mut self, worker: &Worker) -> (Vec<u8>, Next) {
        let mut output = worker.take_output();
        let progress = execute(&mut self.parser, &mut self.session, worker, self.pending.unread(), &mut output);
        self.pending.consume(progress.consumed, progress.missing);
        self.note_pending();
        (output, progress.next)
    }

    fn note_pending(&self) {
        self.session.client.note_pending(self.pending.unread().len(), self.pending.bytes.capacity());
    }

    /// Waits until the next request may be executed, or the client is closed.
    async fn wait(&mut self, worker: &Worker) -> Waited {
        let client = self.session.client.clone();
        client.set_blocked(true);
        let closing = poll_fn(|_| if client.is_closing() { Poll::Ready(()) } else { Poll::Pending });
        let waited = tokio::select! {
            () = until_executable(worker, &mut self.session) => Waited::Enough,
            () = closing => Waited::Closing,
        };
        client.set_blocked(false);
        waited
    }

    /// Forwards the collected requests to other nodes, and returns the replies. `None` if the client has to be closed.
    async fn forward(&mut self, worker: &Worker) -> Option<Vec<u8>> {
        let (client, mut output) = (self.session.client.clone(), worker.take_output());
        let closing = poll_fn(|_| if client.is_closing() { Poll::Ready(()) } else { Poll::Pending });
        tokio::select! {
            () = worker.forward(&mut self.session, &mut output) => {}
            () = closing => return None,
        }
        if output.len() > worker.server.parameters.output_bytes_max() {
            tracing::warn!(client = client.id, bytes = output.len(), "client's output exceeds its limit");
            return None;
        }
        Some(output)
    }

    /// Writes all of `output`, however long the client takes to read it. A client that has to be closed only gets what
    /// its socket accepts at once. `held` is the capacity of the buffer of `output`.
    async fn send(&mut self, output: &[u8], held: usize, clients: &Clients) -> io::Result<()> {
        let mut sent = 0;
        let (stream, client) = (&mut self.stream, &self.session.client);
        let sending = poll_fn(|cx| {
            while sent < output.len() {
                match Pin::new(&mut *stream).poll_write(cx, &output[sent..]) {
                    Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    Poll::Ready(written) => sent += written?,
                    Poll::Pending if client.is_closing() => return Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
                    Poll::Pending => {
                        client.note_unsent(output.len() - sent, held);
                        clients.bound_buffers();
                        return Poll::Pending;
                    }
                }
            }
            Pin::new(&mut *stream).poll_flush(cx)
        });
        sending.await?;
        client.note_unsent(0, 0);
        Ok(())
    }
}

/// Waits until the reason to delay the next request may have passed.
async fn until_executable(worker: &Worker, session: &mut Session) {
    if let Some(sleep) = session.fill_wait.as_ref().and_then(|wait| wait.take_sleep()) {
        return sleep.await;
    }
    match &mut session.waiting {
        Some(waiting) => waiting.until_over(worker, worker.server.clock.now().monotonic).await,
        None => worker.server.until_writable().await,
    }
}

/// Lets the other ready connections have their turns first.
///
/// If each reply were written at once, it would wake a client that waits for several, only for the client to sleep
/// again. Waking a thread costs the kernel more than everything else in a turn. So the requests of all ready
/// connections are read and executed first, and then the replies are written in quick succession. Measured with 50
/// clients and pipelines of 16, this saves a sixth of the processor time.
///
/// `yielded` counts the connections that wait here. Beyond a few, their replies would leave the processor's cache and
/// need new buffers, so further ones write at once.
async fn yield_to_ready_connections(yielded: &Rc<()>) {
    if Rc::strong_count(yielded) >= OUTPUTS_KEPT {
        return;
    }
    // Also released if the connection is killed meanwhile.
    let _counted = Rc::clone(yielded);
    let mut is_last = false;
    poll_fn(|cx| {
        if is_last {
            return Poll::Ready(());
        }
        is_last = true;
        // Moves this task to the end of the run queue.
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// How far a turn got.
struct Progress {
    /// Number of bytes at the start of the input that are processed.
    consumed: usize,
    /// Minimum number of bytes that the next request still needs.
    missing: usize,
    next: Next,
}

/// Executes the requests at the start of `input`, one after the other.
fn execute(
    parser: &mut Parser,
    session: &mut Session,
    worker: &Worker,
    input: &[u8],
    output: &mut Vec<u8>,
) -> Progress {
    let mut turn = worker.begin_turn(session);
    let (mut limits, mut consumed): (Limits, usize) = (worker.server.parameters.request_limits(), 0);
    let (store, (pipeline, keys)) = (&*worker.server.store, &mut *worker.ahead.borrow_mut());
    let stop = |consumed, missing, next| Progress { consumed, missing, next };
    loop {
        while parser.is_idle() && consumed < input.len() {
            let (start, requests) = (consumed, pipeline.read(&input[consumed..], &limits));
            if requests.len() == 0 {
                break;
            }
            // Most commands have their key first. For the others this is wasted, and does no harm.
            keys.clear();
            keys.extend(requests.clone().map(|(args, _)| store.address(args.get(1).unwrap_or_default())));
            if store.gains_by_prefetch(keys) {
                store.prefetch(keys);
            }
            for ((args, end), at) in requests.zip(&*keys) {
                let known = args.get(1).map(|key| (key, *at));
                if let Some(progress) =
                    execute_one(session, worker, (args, known), consumed..start + end, output, &mut turn)
                {
                    return progress;
                }
                consumed = start + end;
            }
        }
        limits.authenticated = session.authenticated;
        match parser.parse(&input[consumed..], &limits) {
            Ok(Parsed::Request { args, consumed: taken }) => {
                if let Some(progress) =
                    execute_one(session, worker, (args, None), consumed..consumed + taken, output, &mut turn)
                {
                    return progress;
                }
                consumed += taken;
            }
            Ok(Parsed::Incomplete { consumed: skipped, missing }) => {
                let next = if session.has_run() { Next::Forward } else { Next::Read };
                return stop(consumed + skipped, missing, next);
            }
            Err(_) if session.has_run() => return stop(consumed, 0, Next::Forward),
            Err(error) => {
                worker.stats.protocol_errors.add(1);
                error.write(&mut Reply::new(output, session.protocol));
                return stop(input.len(), 0, Next::Close);
            }
        }
    }
}

/// Executes the request that lies at `bytes` of the input. Returns how far the turn got, if it ends here.
#[inline(always)]
fn execute_one(
    session: &mut Session,
    worker: &Worker,
    (args, known): (Args<'_>, KnownKey<'_>),
    bytes: Range<usize>,
    output: &mut Vec<u8>,
    turn: &mut Turn<'_>,
) -> Option<Progress> {
    let (consumed, next) = match worker.execute(session, args, known, output, turn) {
        Flow::Next if output.len() < OUTPUT_FLUSH_BYTES => return None,
        Flow::Next => (bytes.end, Next::Execute),
        Flow::Close => (bytes.end, Next::Close),
        Flow::Wait => (bytes.start, Next::Wait),
        Flow::Forward => (bytes.start, Next::Forward),
    };
    Some(Progress { consumed, missing: 0, next })
}

/// The bytes of an incomplete request.
#[derive(Default)]
struct Pending {
    bytes: Vec<u8>,
    /// Number of bytes at the start that are processed.
    start: usize,
    /// Minimum number of bytes that are still missing.
    missing: usize,
}

impl Pending {
    fn is_empty(&self) -> bool {
        self.bytes.len() == self.start
    }

    fn unread(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// Copies the rest of the shared buffer.
    fn keep(&mut self, rest: &[u8], missing: usize) {
        if !rest.is_empty() {
            self.bytes.extend_from_slice(rest);
        }
        self.missing = missing;
    }

    /// Marks bytes as processed, and frees the buffer when none are left.
    fn consume(&mut self, consumed: usize, missing: usize) {
        self.start += consumed;
        self.missing = missing;
        if self.is_empty() {
            drop(mem::take(&mut self.bytes));
            self.start = 0;
        }
    }

    /// Makes room for the next read: for all missing bytes, but within a bound, since the client merely claims their
    /// number.
    fn make_room(&mut self) {
        if self.start > 0 {
            self.bytes.drain(..self.start);
            self.start = 0;
        }
        let room = self.bytes.capacity() - self.bytes.len();
        if room < self.missing.clamp(1, READ_BYTES) {
            self.bytes.reserve(self.missing.clamp(READ_BYTES, PENDING_GROWTH_BYTES));
        }
    }
}
