//! An incoming stream and its branches: one task with a loop around a [`Split`].
//!
//! Each turn handles the events of both sides, starts a new round if one is due, splits batches as long as every branch
//! accepts items, sends answers, and sleeps.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use clock::Now;
use geo_link_core::{
    limits::{FRAMES_PER_TURN, GREETING_BYTES_MAX, SMALL_FRAME_BYTES_MAX},
    link::{BranchEnd, BranchId, LinkId, Owner, Owners, Split, SplitEvent, SplitOptions, check_version},
    stream::{Hello, Refusal, StreamEnd},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::watch,
    task::{JoinSet, yield_now},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tracing::Span;

use super::{Nodes, SplitStatus, Splitter};
use crate::{
    ends::Disconnect, fairness::Fairness, limits::FAREWELL, metrics, options::Peer, peers::Entry, pipe::Pipe,
    region::entropy, turned_away::RejectedConnections,
};

/// Serves one connection until it ends. `names` are the regions in the peer's certificate.
pub(super) async fn serve<N: Nodes, S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    splitter: &Splitter<N>,
    names: Vec<String>,
    stream: S,
    addr: SocketAddr,
    ending: &CancellationToken,
    turned_away: &RejectedConnections,
) {
    let mut stream = LinkStream::new(splitter, names, stream);
    let lost = stream.serve(ending).await;
    stream.finish(lost, addr, turned_away).await;
}

struct LinkStream<'a, N: Nodes, S> {
    splitter: &'a Splitter<N>,
    /// The regions in the sender's certificate.
    names: Vec<String>,
    split: Split,
    pipe: Pipe<S>,
    admitted: Option<Accepted>,
    owners: watch::Receiver<Arc<Owners>>,
    /// The connections to owners.
    pipes: Pipes<N::Stream>,
    connecting: JoinSet<(BranchId, Result<N::Stream, String>)>,
    /// The parent of log messages. Entering it for each turn would be slow.
    span: Span,
}

struct Accepted {
    name: String,
    id: LinkId,
    replaced: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl<'a, N: Nodes, S: AsyncRead + AsyncWrite + Unpin + Send + 'static> LinkStream<'a, N, S> {
    fn new(splitter: &'a Splitter<N>, names: Vec<String>, stream: S) -> Self {
        Self {
            splitter,
            span: tracing::info_span!("link", from = names.first(), to = splitter.region),
            names,
            split: Split::new(split_options(splitter), splitter.now()),
            pipe: Pipe::new(stream, SMALL_FRAME_BYTES_MAX),
            admitted: None,
            owners: splitter.nodes.owners(),
            pipes: Pipes(BTreeMap::new()),
            connecting: JoinSet::new(),
        }
    }

    async fn serve(&mut self, ending: &CancellationToken) -> Disconnect {
        let (mut fairness, mut cancelled) = (Fairness::default(), pin!(ending.cancelled()));
        loop {
            if let Err(lost) = self.work() {
                return lost;
            }
            let next = async {
                tokio::select! {
                    biased;
                    () = &mut cancelled => Err(StreamEnd::Shutdown.into()),
                    rested = self.rest() => rested,
                }
            };
            if let Err(lost) = fairness.wait(next).await {
                return lost;
            }
        }
    }

    /// Does all work that is possible without waiting.
    fn work(&mut self) -> Result<(), Disconnect> {
        let now = self.splitter.now();
        self.work_branches(now)?;
        for _ in 0..FRAMES_PER_TURN {
            self.handle_events(now)?;
            if let Some(batch) = self.split.poll_batch(now)? {
                if let Some(stream) = &self.admitted {
                    self.splitter.count(&stream.name, &batch);
                }
                self.work_branches(now)?;
            }
            if !self.split.wants_frames() {
                break;
            }
            let Some((kind, payload)) = self.pipe.inbox.next_frame()? else { break };
            self.split.handle_frame(now, kind, payload)?;
        }
        while self.split.forward_parcel(now) {
            self.work_branches(now)?;
        }
        self.count_dropped();
        self.split.handle_timeout(now);
        self.handle_events(now)?;
        self.answer();
        if self.pipe.has_room() {
            self.split.poll_transmit(now, self.pipe.out());
        }
        Ok(())
    }

    /// Waits until there is something to do.
    async fn rest(&mut self) -> Result<(), Disconnect> {
        let now = self.splitter.now();
        let deadline = self.split.poll_timeout(now, |branch| self.pipes.has_room(branch));
        let deadline = Instant::now() + deadline.saturating_sub(now.monotonic);
        let wants_frames = self.split.wants_frames();
        let has_frames = wants_frames && self.pipe.inbox.has_frame() || self.pipes.has_frames();
        let Self { pipe, pipes, owners, connecting, split, splitter, admitted, .. } = self;
        let replaced = async move {
            match admitted {
                Some(stream) => stream.replaced.as_mut().await,
                None => std::future::pending().await,
            }
        };
        let mut broken = Vec::new();
        let moved = poll_fn(|cx| {
            let has_work = pipes.poll_turn(cx, &mut broken);
            match pipe.poll_turn(cx, wants_frames) {
                Poll::Ready(Ok(true)) => {
                    split.handle_bytes(splitter.now());
                    Poll::Ready(Ok(()))
                }
                Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                Poll::Pending if !has_work && broken.is_empty() => Poll::Pending,
                _ => Poll::Ready(Ok(())),
            }
        });
        let mut connected = None;
        tokio::select! {
            biased;
            () = replaced => return Err(StreamEnd::Closed(Refusal::Replaced).into()),
            moved = moved => moved?,
            Some(attempt) = connecting.join_next(), if !connecting.is_empty() => connected = attempt.ok(),
            Ok(()) = owners.changed() => {}
            () = yield_now(), if has_frames => {}
            () = sleep_until(deadline) => {}
        }
        let now = self.splitter.now();
        for (branch, error) in broken {
            self.lose_branch(now, branch, &error);
        }
        if let Some((branch, attempt)) = connected {
            self.connected(now, branch, attempt);
        }
        Ok(())
    }

    fn count_dropped(&mut self) {
        let dropped = self.split.take_dropped_messages();
        if let Some(stream) = self.admitted.as_ref().filter(|_| dropped > 0) {
            metrics::messages(&stream.name, &self.splitter.region, "dropped").increment(dropped as u64);
        }
    }

    fn handle_events(&mut self, now: Now) -> Result<(), Disconnect> {
        while let Some(event) = self.split.poll_event() {
            match event {
                SplitEvent::Greeted(hello) => self.admit(hello, now),
                SplitEvent::Ended(end) => return Err(end.into()),
            }
        }
        Ok(())
    }

    /// Admits or refuses a sender that has identified itself.
    fn admit(&mut self, hello: Hello, now: Now) {
        let named = |peer: &Peer| peer.name == hello.name && self.names.contains(&peer.name);
        let source = self.splitter.peers.find(named);
        let refusal = match check_version(&hello).map(|()| source) {
            Err(refusal) => refusal,
            Ok(None) => Refusal::Region(format!("{}, while its certificate names {:?}", hello.name, self.names)),
            Ok(Some(source)) if source.peer().id != hello.region() => {
                Refusal::Region(format!("{} (id {})", hello.name, hello.region()))
            }
            Ok(Some(source)) => {
                let id = LinkId { origin: hello.origin, epoch: hello.epoch };
                let (from, origin) = (hello.name.clone(), hello.origin.to_string());
                let status = SplitStatus { from, origin, ..SplitStatus::default() };
                match self.splitter.admit(&source, id, status) {
                    None => Refusal::Replaced,
                    Some(replaced) => {
                        tracing::info!(parent: &self.span, origin = %id.origin, "stream is up");
                        self.pipe.inbox.allow(self.splitter.links.frame_bytes_max);
                        let replaced = Box::pin(replaced.cancelled_owned());
                        self.admitted = Some(Accepted { name: hello.name.clone(), id, replaced });
                        self.split.admit(hello, now, self.owners.borrow().clone());
                        return self.show();
                    }
                }
            }
        };
        self.split.refuse(refusal);
    }

    /// # Errors
    /// [`StreamEnd::Closed`] if an owner refuses the sender itself; the sender has to receive that refusal.
    fn work_branches(&mut self, now: Now) -> Result<(), Disconnect> {
        let owners = self.owners.borrow().clone();
        if !Arc::ptr_eq(self.split.arranged(), &owners) {
            for (branch, last_words) in self.split.arrange(now, owners) {
                if let Some(pipe) = self.pipes.0.remove(&branch) {
                    tokio::spawn(farewell(pipe, last_words));
                }
            }
            self.show();
        }
        let branches: Vec<_> = self.split.branches().map(|branch| branch.id()).collect();
        for branch in branches {
            if let Err(error) = self.pipes.work(now, branch, &mut self.split) {
                self.lose_branch(now, branch, &error);
                if let Some(refusal) = error.for_sender() {
                    return Err(StreamEnd::Closed(refusal).into());
                }
            }
        }
        while let Some((branch, owner)) = self.split.poll_dial(now) {
            self.connect(branch, owner);
        }
        if let Some((slots, is_clone)) = self.split.begin_round(now) {
            if slots > 0 {
                tracing::info!(parent: &self.span, slots, is_clone, "requesting the records that slot owners lack");
            }
            self.show();
        }
        Ok(())
    }

    fn connect(&mut self, branch: BranchId, owner: Owner) {
        let Some(stream) = &self.admitted else { return };
        let (nodes, from) = (self.splitter.nodes.clone(), stream.name.clone());
        let patience = self.splitter.links.timeout;
        self.connecting.spawn(async move {
            let attempt = match timeout(patience, nodes.connect(owner, from)).await {
                Ok(Ok(stream)) => Ok(stream),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err("connection timed out".to_owned()),
            };
            (branch, attempt)
        });
    }

    fn connected(&mut self, now: Now, branch: BranchId, attempt: Result<N::Stream, String>) {
        match attempt {
            Ok(stream) => {
                if self.split.handle_connected(now, branch) {
                    self.pipes.0.insert(branch, Pipe::new(stream, GREETING_BYTES_MAX));
                }
            }
            Err(error) => {
                let address = self.split.branch(branch).map(|branch| &*branch.owner().address);
                tracing::debug!(parent: &self.span, address, error, "a slot owner cannot be reached");
                self.split.handle_branch_lost(now, branch, entropy());
            }
        }
    }

    fn lose_branch(&mut self, now: Now, branch: BranchId, error: &dyn std::fmt::Display) {
        let address = self.split.branch(branch).map(|branch| &*branch.owner().address);
        tracing::info!(parent: &self.span, address, %error, "lost the connection to a slot owner");
        self.pipes.0.remove(&branch);
        self.split.handle_branch_lost(now, branch, entropy());
        self.show();
    }

    /// Collects what the owners have applied and reported, for the answer to the sender.
    fn answer(&mut self) {
        self.split.answer();
        if let Some(stream) = &self.admitted {
            self.splitter.update(stream.id, |status| status.held = self.split.is_held());
        }
    }

    fn show(&self) {
        let Some(stream) = &self.admitted else { return };
        let branches = self.split.branches();
        let (owners, branches) = (branches.len(), branches.filter(|branch| branch.is_in()).count());
        self.splitter.update(stream.id, |status| {
            (status.branches, status.owners, status.rounds) = (branches, owners, self.split.rounds());
        });
    }

    /// Ends the stream: sends the last messages, and updates the status and the log.
    async fn finish(mut self, lost: Disconnect, addr: SocketAddr, turned_away: &RejectedConnections) {
        match &lost {
            Disconnect::End(StreamEnd::Closed(refusal)) => self.split.refuse(refusal.clone()),
            lost if lost.is_in_order() => self.split.say_bye(),
            _ => {}
        }
        let now = self.splitter.now();
        self.split.poll_transmit(now, self.pipe.out());
        self.pipe.end(lost.is_in_order(), FAREWELL).await;
        for (branch, last_words) in self.split.end_branches(now) {
            if let Some(pipe) = self.pipes.0.remove(&branch) {
                farewell(pipe, last_words).await;
            }
        }
        self.count_dropped();
        let Some(stream) = &self.admitted else {
            return turned_away.note(lost.reason(), &addr.to_string(), &lost);
        };
        if matches!(lost, Disconnect::End(StreamEnd::Malformed(_))) {
            turned_away.count("malformed");
        }
        self.splitter.ended(stream.id);
        match lost {
            Disconnect::End(StreamEnd::Shutdown | StreamEnd::Closed(Refusal::Replaced) | StreamEnd::Bye) => {
                tracing::info!(parent: &self.span, reason = %lost, %addr, "stream is closed");
            }
            _ => tracing::warn!(parent: &self.span, error = %lost, %addr, "stream is down"),
        }
    }
}

/// The connections to owners, by branch.
struct Pipes<S>(BTreeMap<BranchId, Pipe<S>>);

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Pipes<S> {
    /// Does all work for a branch that is possible without waiting.
    fn work(&mut self, now: Now, branch: BranchId, split: &mut Split) -> Result<(), BranchEnd> {
        let Some(pipe) = self.0.get_mut(&branch) else { return Ok(()) };
        for _ in 0..FRAMES_PER_TURN {
            let Some((kind, payload)) = pipe.inbox.next_frame()? else { break };
            split.handle_branch_frame(now, branch, kind, payload)?;
        }
        split.work_branch(now, branch)?;
        if pipe.has_room() {
            split.poll_branch_transmit(now, branch, pipe.out());
        }
        Ok(())
    }

    /// Transfers bytes on all connections and adds failed ones to `broken`. Returns whether any has something to do.
    fn poll_turn(&mut self, cx: &mut Context<'_>, broken: &mut Vec<(BranchId, io::Error)>) -> bool {
        let mut has_work = false;
        for (branch, pipe) in &mut self.0 {
            match pipe.poll_turn(cx, true) {
                Poll::Ready(Ok(_)) => has_work = true,
                Poll::Ready(Err(error)) => broken.push((*branch, error)),
                Poll::Pending => {}
            }
        }
        has_work
    }

    fn has_frames(&self) -> bool {
        self.0.values().any(|pipe| pipe.inbox.has_frame())
    }

    fn has_room(&self, branch: BranchId) -> bool {
        self.0.get(&branch).is_some_and(Pipe::has_room)
    }
}

/// Sends the last message and closes a connection.
async fn farewell<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(mut pipe: Pipe<S>, last_words: Vec<u8>) {
    pipe.out().extend_from_slice(&last_words);
    pipe.end(false, FAREWELL).await;
}

fn split_options<N>(splitter: &Splitter<N>) -> SplitOptions {
    let links = &splitter.links;
    SplitOptions {
        region: splitter.id,
        heartbeat: links.heartbeat,
        window_bytes: links.window_bytes,
        batch_bytes: links.batch_bytes,
        reconnect_min: links.reconnect_min,
        timeout: links.timeout,
        frame_bytes_max: links.frame_bytes_max,
    }
}
