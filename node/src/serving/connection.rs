//! A connection: reads, executes and writes, as one task of its worker.
//!
//! # Turns
//! A turn is one read, the execution of every complete request in it, and one write. The bytes go to a buffer that all
//! connections of the worker share, and the replies collect in a buffer from the worker's pool. So a connection that
//! waits for its client holds no buffer at all.
//!
//! A turn makes two system calls, however many commands it has; on a [`ring`](super::ring) many turns share one. It
//! writes only after all other connections that were ready have had their turn ([`yield_to_ready_connections`]). The
//! keys that the commands of a pipeline will read are fetched into the processor's cache together beforehand
//! ([`prefetch`](node_store::Store::prefetch)).
//!
//! A large value of GET is not copied: the store lends it, and it goes from there to the socket. That ends the turn.
//!
//! # A client that does not read yet
//! Many clients send a whole pipeline before they read anything. When the socket takes no more replies, the connection
//! therefore goes on reading. It keeps the requests, and executes them only while that keeps less than their replies
//! would ([`REQUESTS_PER_REPLY_BYTE`]). At `client-query-buffer-limit` or `maxmemory-clients` it stops reading, which
//! slows a client that reads slowly. A client that reads nothing for [`STALL_MAX`] there is closed.
//!
//! # Waits
//! Whatever a request [waits](super::wait) for, the connection goes on sending replies and messages, and watches for
//! the end of its client ([`Wire::attend`]).
//!
//! # Ends
//! A connection ends when the client closes it, breaks the protocol or quits, or when another part of the node
//! [closes](crate::parts::clients::Client::close) it. After an error the node drops what the client still sends, since
//! a socket that is closed with unread bytes would take the error with it. A panic in a command ends the task; the
//! worker notices and counts it. If the lease of a primary has expired since a write and is not renewed, the
//! connection ends without [acknowledging](Worker::may_acknowledge) the write. Each of these affects only this
//! connection.

use std::{
    future::poll_fn,
    io, mem,
    pin::{Pin, pin},
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::yield_now,
    time::{sleep, timeout},
};
use tokio_util::io::poll_read_buf;

use super::{
    backlog::Backlog,
    requests::{Next, Pending, Requests},
    session::Session,
    socket::ClientSocket,
    wait::Reason,
    worker::Worker,
};
use crate::{
    limits::{
        BLOCKED_READ_BYTES_MAX, FAREWELL_MAX, OUTPUTS_KEPT, READ_BYTES, REQUESTS_PER_REPLY_BYTE, STALL_MAX,
        WAIT_CHECK_INTERVAL,
    },
    parts::clients::{Client, Limit},
};

/// A connection. See the module documentation.
pub(crate) struct Connection {
    wire: Wire,
    requests: Requests,
}

/// The socket of a connection, and the replies that wait for it.
struct Wire {
    stream: ClientSocket,
    backlog: Backlog,
    client: Arc<Client>,
    /// Whether a read ahead has found the end of the client's requests.
    has_ended: bool,
    /// Whether messages wait for the next replies.
    holds_mail: bool,
}

impl Connection {
    pub(crate) fn new(stream: ClientSocket, session: Session) -> Self {
        let wire = Wire {
            stream,
            backlog: Backlog::default(),
            client: session.client.clone(),
            has_ended: false,
            holds_mail: false,
        };
        Self { wire, requests: Requests::new(session) }
    }

    /// Serves the client until one of the ends in the module documentation.
    pub(crate) async fn serve(mut self, worker: Rc<Worker>) -> io::Result<()> {
        poll_fn(|cx| {
            self.wire.client.wake_by(cx.waker());
            Poll::Ready(())
        })
        .await;
        let mut next = Next::Read;
        while !self.wire.client.is_closing() {
            let mut output;
            (output, next) = match next {
                Next::Read => poll_fn(|cx| self.poll_turn(cx, &worker)).await?,
                Next::Execute => self.requests.execute_pending(&worker),
                Next::Yield => {
                    yield_now().await;
                    (Vec::new(), Next::Execute)
                }
                Next::Wait if self.requests.session.wait.reason == Reason::Aside => {
                    Box::pin(self.execute_aside(&worker)).await?
                }
                Next::Wait => (Vec::new(), Box::pin(self.wait(&worker)).await?),
                Next::Forward => self.forward(&worker).await?,
                Next::Close | Next::Refuse => break,
            };
            if output.is_empty() {
                worker.give_back(output);
                // A client that waits for members has written nothing, and may get its reply from another node.
                let session = &mut self.requests.session;
                session.cluster.has_written &= !(next == Next::Wait && session.wait.blocked_until().is_some());
                if next == Next::Execute {
                    yield_now().await;
                }
            } else {
                if let Some(version) = self.requests.session.login.unsettled.take() {
                    Box::pin(worker.server.until_settled(version)).await;
                }
                if let Some(ring) = worker.ring.get() {
                    ring.note_waiting(Rc::strong_count(&worker.yielded));
                    self.wire.stream = self.wire.stream.follow_load(ring, &self.wire.client)?;
                }
                if !self.wire.stream.is_batched(output.len()) {
                    yield_to_ready_connections(&worker.yielded).await;
                }
                let session = &mut self.requests.session;
                let is_copied = !session.cluster.awaits_copy
                    || Box::pin(worker.until_copied(session, worker.server.clock.now().monotonic)).await;
                if !is_copied || !(worker.may_acknowledge(session) || Box::pin(worker.until_renewed(session)).await) {
                    break;
                }
                let Wire { stream, backlog, .. } = &mut self.wire;
                let loan = &mut self.requests.session.loan;
                poll_fn(|cx| Poll::Ready(backlog.send(cx, stream, mem::take(&mut output), loan.take(), &worker)))
                    .await?;
            }
            if !self.wire.backlog.is_empty() && !matches!(next, Next::Close | Next::Refuse) {
                Box::pin(self.until_client_reads(&worker)).await?;
            }
        }
        (self.requests.pending, self.requests.session.wait.asked) = Default::default();
        // The farewell may take seconds, in which PUBLISH must not count the client.
        self.requests.session.subscriptions = None;
        self.requests.note_pending();
        Box::pin(self.wire.end(&worker, next == Next::Refuse)).await
    }

    /// Waits for bytes, and executes the requests that they complete. Messages that were posted to the client come
    /// first: by now the replies to its earlier requests are sent.
    fn poll_turn(&mut self, cx: &mut Context<'_>, worker: &Worker) -> Poll<io::Result<(Vec<u8>, Next)>> {
        if self.wire.client.is_closing() {
            return Poll::Ready(Ok((Vec::new(), Next::Close)));
        }
        let Some(mail) = self.wire.client.take_mail() else { return self.poll_requests(cx, worker) };
        let mut mail = if mail.shared.is_empty() {
            mail.bytes
        } else {
            let before = self.wire.backlog.unsent();
            self.wire.backlog.push_mail(mail);
            worker.stats.written_bytes.add((self.wire.backlog.unsent() - before) as u64);
            Vec::new()
        };
        // Even a client that always has messages gets its turn.
        let Poll::Ready((output, next)) = self.poll_requests(cx, worker)? else {
            return Poll::Ready(Ok((mail, Next::Read)));
        };
        mail.extend_from_slice(&output);
        worker.give_back(output);
        Poll::Ready(Ok((mail, next)))
    }

    fn poll_requests(&mut self, cx: &mut Context<'_>, worker: &Worker) -> Poll<io::Result<(Vec<u8>, Next)>> {
        if !self.requests.pending.is_empty() {
            while !self.requests.pending.is_due() {
                if ready!(self.wire.poll_read_more(cx, &mut self.requests.pending, worker))? == 0 {
                    return Poll::Ready(Ok((Vec::new(), Next::Close)));
                }
            }
            return Poll::Ready(Ok(self.requests.execute_pending(worker)));
        }
        let mut input = worker.input.borrow_mut();
        let mut buffer = ReadBuf::new(&mut input);
        ready!(Pin::new(&mut self.wire.stream).poll_read(cx, &mut buffer))?;
        let input = buffer.filled();
        if input.is_empty() {
            return Poll::Ready(Ok((Vec::new(), Next::Close)));
        }
        worker.note_read(input.len());
        Poll::Ready(Ok(self.requests.execute(worker, input)))
    }

    /// Sends the backlog and reads ahead, until the backlog is sent or it takes less memory to execute more requests.
    async fn until_client_reads(&mut self, worker: &Worker) -> io::Result<()> {
        let (wire, pending, server) = (&mut self.wire, &mut self.requests.pending, &*worker.server);
        wire.client.note_unsent(wire.backlog.unsent(), wire.backlog.held());
        server.clients.bound_buffers(server.clock.now().monotonic);
        let bytes_max = server.parameters.query_bytes_max.load(Relaxed) as usize;
        let executes = |wire: &Wire, pending: &Pending| {
            pending.is_due() && pending.len() > READ_BYTES + REQUESTS_PER_REPLY_BYTE * wire.backlog.unsent()
        };
        let reads = |wire: &Wire, pending: &Pending| {
            !executes(wire, pending) && pending.len() < bytes_max && server.clients.has_room()
        };
        loop {
            let exchange = poll_fn(|cx| {
                if wire.poll_send(cx, worker)?.is_ready() || wire.client.is_closing() {
                    return Poll::Ready(Ok(()));
                }
                wire.read_ahead(cx, pending, worker, reads);
                if executes(wire, pending) { Poll::Ready(Ok(())) } else { Poll::Pending }
            });
            // Other clients may give room back without a signal.
            if let Ok(done) = timeout(WAIT_CHECK_INTERVAL, exchange).await {
                return done;
            }
            if pending.len() >= bytes_max && server.clock.now().monotonic > wire.client.active() + STALL_MAX {
                wire.client.close_at(Limit::Query);
            }
        }
    }

    /// Waits until the next request may be tried again.
    async fn wait(&mut self, worker: &Worker) -> io::Result<Next> {
        let Requests { session, pending, .. } = &mut self.requests;
        let bytes_max = session.wait.blocked_until().map_or(pending.len() + READ_BYTES, |_| BLOCKED_READ_BYTES_MAX);
        let watched = session.wait.ends_with_socket().then_some((pending, bytes_max));
        let until = pin!(session.wait.until_next_try(worker));
        self.wire.wait(worker, watched, until).await
    }

    /// Has the next request executed by the worker for scripts that may take long. Messages wait for its reply, as in
    /// any turn: an invalidation must not overtake the value that it is about.
    async fn execute_aside(&mut self, worker: &Worker) -> io::Result<(Vec<u8>, Next)> {
        self.requests.session.wait.reason = Reason::default();
        let client = self.wire.client.clone();
        let lent = mem::replace(&mut self.requests, Requests::new(Session::new(client.clone())));
        client.set_blocked(true);
        let (output, next);
        (self.requests, output, next) = worker.execute_aside(lent).await?;
        client.set_blocked(false);
        Ok((output, next))
    }

    /// Forwards the collected requests to other nodes, and returns the replies.
    async fn forward(&mut self, worker: &Worker) -> io::Result<(Vec<u8>, Next)> {
        let (wire, Requests { session, pending, .. }) = (&mut self.wire, &mut self.requests);
        if session.homebound.as_ref().is_some_and(|run| run.takes_more()) && !pending.is_due() {
            // The rest of a pipeline would take another round trip between regions.
            poll_fn(|cx| {
                wire.read_ahead(cx, pending, worker, |_, pending| !pending.is_due());
                Poll::Ready(())
            })
            .await;
            if pending.is_due() {
                return Ok((Vec::new(), Next::Execute));
            }
        }
        let (may_wait, mut output) = (session.may_wait(), worker.take_output());
        // An invalidation must not overtake the value that it is about.
        wire.holds_mail = session.tracking.is_some() && !may_wait;
        let next = {
            let mut done = pin!(worker.forward(session, &mut output));
            // Only the other nodes know whether it has to wait. Their silence shows it.
            if !may_wait {
                wire.attend(worker, None, done).await?
            } else if Box::pin(timeout(WAIT_CHECK_INTERVAL, done.as_mut())).await.is_ok() {
                Next::Execute
            } else {
                Box::pin(wire.wait(worker, Some((pending, BLOCKED_READ_BYTES_MAX)), done)).await?
            }
        };
        wire.holds_mail = false;
        if output.len() > worker.server.parameters.output_bytes_max() {
            wire.client.close_at(Limit::Output);
            return Ok((Vec::new(), Next::Close));
        }
        if next == Next::Close {
            return Ok((Vec::new(), next));
        }
        Ok((output, if session.closing { Next::Close } else { next }))
    }
}

impl Wire {
    /// [Attends](Self::attend) to the socket of a client that counts as blocked.
    async fn wait(
        &mut self,
        worker: &Worker,
        watched: Option<(&mut Pending, usize)>,
        until: Pin<&mut impl Future<Output = ()>>,
    ) -> io::Result<Next> {
        self.client.set_blocked(true);
        let next = self.attend(worker, watched, until).await;
        self.client.set_blocked(false);
        next
    }

    /// Sends replies and messages until `until` is ready, or the client is closed.
    ///
    /// With the client's `watched` requests it also gives up when the client closes its socket. To see that, it reads
    /// ahead until they have this many bytes.
    async fn attend(
        &mut self,
        worker: &Worker,
        mut watched: Option<(&mut Pending, usize)>,
        mut until: Pin<&mut impl Future<Output = ()>>,
    ) -> io::Result<Next> {
        let bytes_max = watched.as_ref().map_or(0, |(_, bytes_max)| *bytes_max);
        let reads = |_: &Self, pending: &Pending| pending.len() < bytes_max && worker.server.clients.has_room();
        poll_fn(|cx| {
            // First, since a wait may consist of many that are over at once.
            while (self.backlog.is_empty() || self.poll_send(cx, worker)?.is_ready())
                && !self.holds_mail
                && let Some(mail) = self.client.take_mail()
            {
                self.backlog.push_mail(mail);
            }
            if until.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Ok(Next::Execute));
            }
            let has_left = watched.as_mut().is_some_and(|(pending, _)| {
                self.read_ahead(cx, pending, worker, reads);
                self.has_ended
            });
            if has_left || self.client.is_closing() { Poll::Ready(Ok(Next::Close)) } else { Poll::Pending }
        })
        .await
    }

    /// Reads behind the bytes that are pending. Returns how many have arrived.
    fn poll_read_more(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut Pending,
        worker: &Worker,
    ) -> Poll<io::Result<usize>> {
        let buffer = pending.with_room();
        let (read, held) = (poll_read_buf(Pin::new(&mut self.stream), cx, buffer)?, buffer.capacity());
        self.client.note_pending(pending.len(), held);
        if let Poll::Ready(count @ 1..) = read {
            worker.note_read(count);
            self.client.note_active(worker.server.clock.now().monotonic);
        }
        read.map(Ok)
    }

    /// Reads what has arrived, as long as `is_wanted`.
    fn read_ahead(
        &mut self,
        cx: &mut Context<'_>,
        pending: &mut Pending,
        worker: &Worker,
        is_wanted: impl Fn(&Self, &Pending) -> bool,
    ) {
        while !self.has_ended && is_wanted(self, pending) {
            let Poll::Ready(read) = self.poll_read_more(cx, pending, worker) else { break };
            self.has_ended = !matches!(read, Ok(1..));
        }
        if pending.is_empty() {
            pending.consume(0, 0);
            self.client.note_pending(0, 0);
        }
    }

    /// Sends the backlog.
    fn poll_send(&mut self, cx: &mut Context<'_>, worker: &Worker) -> Poll<io::Result<()>> {
        let before = self.backlog.unsent();
        let sent = self.backlog.poll_send(cx, &mut self.stream);
        if self.backlog.unsent() < before {
            self.client.note_active(worker.server.clock.now().monotonic);
        }
        self.client.note_unsent(self.backlog.unsent(), self.backlog.held());
        sent
    }

    /// Sends the last replies and ends the connection. A client that was closed gets what its socket takes at once,
    /// unless it has to learn of a limit.
    async fn end(&mut self, worker: &Worker, is_refused: bool) -> io::Result<()> {
        let (client, limit) = (self.client.clone(), self.client.limit());
        if let Some(limit) = limit {
            if !self.backlog.cut_short() {
                return Ok(());
            }
            self.backlog.push(format!("-ERR {limit}\r\n").into_bytes());
        }
        if !is_refused && limit.is_none() {
            return tokio::select! {
                biased;
                ended = self.shut_down(worker) => ended,
                () = until_closing(&client) => Err(io::ErrorKind::TimedOut.into()),
            };
        }
        let farewell = async {
            self.shut_down(worker).await?;
            poll_fn(|cx| self.poll_drop_input(cx, worker).map(Ok)).await
        };
        tokio::select! {
            biased;
            ended = farewell => ended,
            () = sleep(FAREWELL_MAX) => Err(io::ErrorKind::TimedOut.into()),
            () = worker.server.stopping.cancelled() => Ok(()),
        }
    }

    /// Sends the backlog, and then the end. The client may have to get rid of its requests before it reads.
    async fn shut_down(&mut self, worker: &Worker) -> io::Result<()> {
        poll_fn(|cx| {
            if self.poll_send(cx, worker)?.is_pending() {
                _ = self.poll_drop_input(cx, worker);
                return Poll::Pending;
            }
            Poll::Ready(io::Result::Ok(()))
        })
        .await?;
        poll_fn(|cx| Pin::new(&mut self.stream).poll_shutdown(cx)).await
    }

    /// Drops what the client sends, up to its end.
    fn poll_drop_input(&mut self, cx: &mut Context<'_>, worker: &Worker) -> Poll<()> {
        let mut input = worker.input.borrow_mut();
        while !self.has_ended {
            let mut buffer = ReadBuf::new(&mut input);
            let read = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer));
            self.has_ended = read.is_err() || buffer.filled().is_empty();
        }
        Poll::Ready(())
    }
}

/// Waits until a client has to be closed, which wakes the task of its connection.
async fn until_closing(client: &Client) {
    poll_fn(|_| if client.is_closing() { Poll::Ready(()) } else { Poll::Pending }).await;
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
