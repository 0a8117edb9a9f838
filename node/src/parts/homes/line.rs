//! A line: one connection that carries the errands of all clients of a node to another region, and their outcomes.
//!
//! Nothing is sent twice. When a line breaks, each errand without an outcome is uncertain.

use std::{
    collections::BTreeMap,
    io, mem,
    sync::{
        Arc, Mutex,
        atomic::{
            AtomicBool, AtomicU64, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
};

use bytes::{Buf, BytesMut};
use geo_link::line::{Duplex, REFUSAL};
use node_cluster::homes::{Errand, ErrandFrame, Outcome};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split},
    sync::{Notify, oneshot},
    task::yield_now,
    time::{sleep, timeout},
};

use super::lock;
use crate::limits::{
    FORWARD_PAUSE, LINE_FRAME_BYTES_MAX, LINE_HEARTBEAT, LINE_QUEUE_BYTES_MAX, LINE_SILENCE_MAX, READ_BYTES,
};

/// Why a line has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    #[error("it runs a version that knows no homes")]
    Older,
    #[error("it does not answer")]
    Silent,
    #[error("it has closed the connection")]
    Closed,
    #[error("it has sent an invalid frame")]
    Malformed,
    #[error("the connection was lost: {0}")]
    Lost(#[from] io::Error),
}

/// Why an errand was not sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsent {
    #[error("too many requests wait for the way there")]
    Full,
    #[error("the connection is closed")]
    Closed,
    #[error("it is too large")]
    TooLarge,
}

/// The frames that wait to be written, at either end.
#[derive(Default)]
pub(crate) struct Outbox {
    bytes: Mutex<Vec<u8>>,
    /// How many bytes wait, or are being written.
    unsent: AtomicUsize,
    filled: Notify,
}

impl Outbox {
    /// Queues a frame. Returns `false` if it is too large.
    pub(crate) fn push(&self, frame: &ErrandFrame) -> bool {
        let payload = rmp_serde::to_vec(frame).ok().filter(|payload| payload.len() <= LINE_FRAME_BYTES_MAX);
        let Some(payload) = payload else { return false };
        self.unsent.fetch_add(4 + payload.len(), Relaxed);
        let mut bytes = lock(&self.bytes);
        bytes.extend_from_slice(&(payload.len() as u32).to_be_bytes());
        bytes.extend_from_slice(&payload);
        self.filled.notify_one();
        true
    }

    /// Returns whether the line should take no more errands.
    pub(crate) fn is_full(&self) -> bool {
        self.unsent.load(Relaxed) > LINE_QUEUE_BYTES_MAX
    }

    /// Writes the frames to a connection, and passes on those that arrive, until it ends.
    pub(crate) async fn pump(&self, stream: impl Duplex, receive: impl FnMut(ErrandFrame)) -> Ended {
        let (reading, writing) = split(stream);
        let Err(ended) = tokio::select! {
            ended = read(reading, receive) => ended,
            ended = self.write(writing) => ended,
        };
        ended
    }

    async fn write(&self, mut stream: impl AsyncWrite + Unpin) -> Result<!, Ended> {
        loop {
            if timeout(LINE_HEARTBEAT, self.filled.notified()).await.is_err() {
                self.push(&ErrandFrame::Heartbeat);
            }
            let bytes = mem::take(&mut *lock(&self.bytes));
            stream.write_all(&bytes).await?;
            stream.flush().await?;
            self.unsent.fetch_sub(bytes.len(), Relaxed);
        }
    }
}

async fn read(mut stream: impl AsyncRead + Unpin, mut receive: impl FnMut(ErrandFrame)) -> Result<!, Ended> {
    let mut buffer = BytesMut::new();
    loop {
        while let Some(length) = buffer.first_chunk().map(|length| u32::from_be_bytes(*length) as usize) {
            if length > LINE_FRAME_BYTES_MAX {
                return Err(Ended::Malformed);
            }
            let Some(payload) = buffer.get(4..4 + length) else { break };
            if payload.first() == Some(&REFUSAL) {
                return Err(Ended::Older);
            }
            receive(rmp_serde::from_slice(payload).map_err(|_| Ended::Malformed)?);
            buffer.advance(4 + length);
            if length > LINE_QUEUE_BYTES_MAX / 64 {
                buffer = buffer[..].into();
            }
        }
        // The errands that have arrived run first.
        yield_now().await;
        buffer.reserve(READ_BYTES);
        if timeout(LINE_SILENCE_MAX, stream.read_buf(&mut buffer)).await.map_err(|_| Ended::Silent)?? == 0 {
            return Err(Ended::Closed);
        }
    }
}

/// The end that has dialled.
pub(crate) struct Line {
    pub(crate) outbox: Outbox,
    last: AtomicU64,
    is_draining: AtomicBool,
    /// The errands without an outcome, one for each client at most. `None` once the line has ended.
    open: Mutex<Option<BTreeMap<u64, oneshot::Sender<Outcome>>>>,
}

/// An errand on its way. Dropping it ends a wait at the home.
pub(crate) struct Sent {
    line: Arc<Line>,
    number: u64,
    outcome: oneshot::Receiver<Outcome>,
}

impl Line {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            outbox: Outbox::default(),
            last: AtomicU64::new(0),
            is_draining: AtomicBool::new(false),
            open: Mutex::new(Some(BTreeMap::new())),
        })
    }

    /// Sends an errand.
    ///
    /// # Errors
    /// [`Unsent`]
    pub(crate) fn send(self: &Arc<Self>, errand: Errand) -> Result<Sent, Unsent> {
        if self.outbox.is_full() {
            return Err(Unsent::Full);
        }
        let (number, (done, outcome)) = (self.last.fetch_add(1, Relaxed), oneshot::channel());
        lock(&self.open)
            .as_mut()
            .filter(|_| !self.is_draining.load(SeqCst))
            .ok_or(Unsent::Closed)?
            .insert(number, done);
        let sent = Sent { line: self.clone(), number, outcome };
        if self.outbox.push(&ErrandFrame::Errand(number, errand)) { Ok(sent) } else { Err(Unsent::TooLarge) }
    }

    /// Hands an outcome to its client.
    pub(crate) fn finish(&self, number: u64, outcome: Outcome) {
        if let Some(done) = self.forget(number) {
            _ = done.send(outcome);
        }
    }

    /// Takes no more errands, and waits until all have an outcome.
    pub(crate) async fn drain(&self) {
        self.is_draining.store(true, SeqCst);
        while lock(&self.open).as_ref().is_some_and(|open| !open.is_empty()) {
            sleep(FORWARD_PAUSE).await;
        }
    }

    /// Ends the line, and with it all errands.
    pub(crate) fn end(&self) {
        *lock(&self.open) = None;
    }

    fn forget(&self, number: u64) -> Option<oneshot::Sender<Outcome>> {
        lock(&self.open).as_mut()?.remove(&number)
    }
}

impl Sent {
    /// Waits for the outcome. When `unblocked` is ready, a blocking command ends as at its timeout.
    pub(crate) async fn outcome(mut self, unblocked: impl Future<Output = ()>) -> Outcome {
        let outcome = tokio::select! {
            outcome = &mut self.outcome => outcome,
            () = unblocked => {
                self.line.outbox.push(&ErrandFrame::Unblock(self.number));
                (&mut self.outcome).await
            }
        };
        outcome.unwrap_or_else(|_| Outcome::Uncertain("the connection was lost".to_owned()))
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        if self.line.forget(self.number).is_some() {
            self.line.outbox.push(&ErrandFrame::Unblock(self.number));
        }
    }
}
