//! Calls: the dialling end of a connection that carries requests one way and answers the other.
//!
//! A frame is a number of 8 bytes and a payload; an answer carries the number of its request. Writing and reading are
//! two independent loops: if both ends waited for the other to read, neither would continue.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures_util::{SinkExt, StreamExt};
use serde::Serialize;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadHalf, WriteHalf},
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep, timeout_at},
};
use tokio_util::{
    bytes::{Buf, Bytes, BytesMut},
    codec::{FramedRead, FramedWrite, LengthDelimitedCodec},
};

use super::{
    BusStream, Channel, codec,
    dialler::{Bus, DialError},
    greeting::Version,
    limits::{ANSWER_MAX, CALLS_IN_FLIGHT, frame_bytes_max},
    lines::{Line, Queue, Rejected},
};

/// The length of the number before the payload of a request and of its answer.
pub(super) const NUMBER_BYTES: usize = size_of::<u64>();

/// Why a call has no answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The request cannot be encoded.
    #[error("the request cannot be encoded: {0}")]
    Request(#[from] rmp_serde::encode::Error),
    /// The request is longer than the limit of its channel.
    #[error("the request of {0} bytes is longer than the limit of its channel")]
    TooLong(usize),
    /// The version of the peer does not have the request.
    #[error("the node speaks version {0} of the bus, which does not have this request")]
    Unsupported(Version),
    /// Too many calls already wait.
    #[error("too many calls are already waiting")]
    Busy,
    /// There is no connection.
    #[error("the node is unreachable: {0}")]
    Unreachable(Arc<DialError>),
    /// The connection ended before the answer came.
    #[error("the connection was lost before the answer came")]
    Lost,
    /// The answer did not come in time.
    #[error("the answer did not come in time")]
    Timeout,
    /// The answer cannot be decoded.
    #[error("the answer cannot be read: {0}")]
    Answer(rmp_serde::decode::Error),
    /// The bus is shut down.
    #[error("the bus is shut down")]
    Shutdown,
}

impl CallError {
    /// Returns whether the peer may have carried out the request.
    pub const fn was_sent(&self) -> bool {
        matches!(self, Self::Lost | Self::Timeout | Self::Answer(_) | Self::Shutdown)
    }
}

impl From<Rejected> for CallError {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::QueueFull | Rejected::TooManyLines => Self::Busy,
            Rejected::Shutdown => Self::Shutdown,
        }
    }
}

type CallResult = Result<Bytes, CallError>;

/// A request that is waiting to be sent.
pub(super) struct Call {
    frame: Box<dyn FnOnce(Version) -> Result<Vec<u8>, CallError> + Send>,
    answer: oneshot::Sender<CallResult>,
}

impl Call {
    /// Creates a call, whose frame is built for the version of the peer, and the receiver of its answer.
    pub(super) fn new(
        frame: impl FnOnce(Version) -> Result<Vec<u8>, CallError> + Send + 'static,
    ) -> (Self, oneshot::Receiver<CallResult>) {
        let (answer, answered) = oneshot::channel();
        (Self { frame: Box::new(frame), answer }, answered)
    }

    /// Returns the frame for a peer of this version, and the sender for its answer. Returns `None` if there is nothing
    /// to send: the caller gave up while the peer was dialled, or the frame cannot be built and the caller was told
    /// why.
    fn for_version(self, version: Version) -> Option<(Vec<u8>, oneshot::Sender<CallResult>)> {
        if self.answer.is_closed() {
            return None;
        }
        match (self.frame)(version) {
            Ok(frame) => Some((frame, self.answer)),
            Err(error) => {
                // An error here means that the caller has stopped waiting.
                _ = self.answer.send(Err(error));
                None
            }
        }
    }
}

/// Encodes the frame of a request, with room for the number before it.
pub(super) fn frame(request: &impl Serialize, channel: Channel) -> Result<Vec<u8>, CallError> {
    let mut frame = vec![0; NUMBER_BYTES];
    rmp_serde::encode::write_named(&mut frame, request)?;
    if frame.len() > frame_bytes_max(channel) { Err(CallError::TooLong(frame.len())) } else { Ok(frame) }
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("it was idle for too long")]
    Idle,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the other end has closed it")]
    Closed,
    #[error("no answer came in time")]
    Silent,
    #[error("the other end sent something that is not an answer")]
    Garbage,
}

/// Runs a line of calls: connects while there are calls, and carries them.
pub(super) async fn run(bus: Bus, line: Line, mut queue: Queue<Call>) {
    let mut is_repeated = false;
    while let Some(first) = queue.next().await {
        match bus.dial(&line).await {
            Ok((stream, version)) => {
                is_repeated = false;
                let ended = Connection::new(stream, version, &line).serve(first, &mut queue).await;
                tracing::debug!(
                    address = %line.address,
                    channel = ?line.channel,
                    reason = %ended,
                    "connection has ended"
                );
                if matches!(ended, Ended::Idle) {
                    return;
                }
            }
            Err(error) => {
                tell(&line, &error, is_repeated);
                is_repeated = true;
                fail(first, &mut queue, Arc::new(error)).await;
            }
        }
    }
}

/// Logs that a peer is unreachable. The first time it is a warning if an operator has to fix the cause. Otherwise it is
/// a debug message, because gossip and Raft log the consequences.
pub(super) fn tell(line: &Line, error: &DialError, is_repeated: bool) {
    let Line { address, channel } = line;
    if error.is_refusal() && !is_repeated {
        tracing::warn!(%address, ?channel, %error, "cannot talk to another node");
    } else {
        tracing::debug!(%address, ?channel, %error, "another node is unreachable");
    }
}

/// Fails the call for which the peer was dialled, and all calls that arrive during the pause after the failure.
async fn fail(first: Call, queue: &mut Queue<Call>, error: Arc<DialError>) {
    let refuse = |call: Call| _ = call.answer.send(Err(CallError::Unreachable(error.clone())));
    refuse(first);
    let until = Instant::now() + error.pause();
    while let Ok(Some(call)) = timeout_at(until, queue.next()).await {
        refuse(call);
    }
}

struct Connection {
    /// The version of the peer.
    version: Version,
    reader: FramedRead<ReadHalf<BusStream>, LengthDelimitedCodec>,
    writer: FramedWrite<WriteHalf<BusStream>, LengthDelimitedCodec>,
    waiting: Waiting,
}

impl Connection {
    fn new(stream: BusStream, version: Version, line: &Line) -> Self {
        let (read, write) = tokio::io::split(stream);
        Self {
            version,
            reader: FramedRead::new(read, codec(line.channel)),
            writer: FramedWrite::new(write, codec(line.channel)),
            waiting: Waiting::new(),
        }
    }

    /// Carries calls until the connection ends. Calls without an answer are then dropped, and so fail as lost.
    async fn serve(self, first: Call, queue: &mut Queue<Call>) -> Ended {
        let Self { version, reader, writer, waiting } = self;
        tokio::select! {
            ended = write(writer, version, &waiting, first, queue) => ended,
            ended = read(reader, &waiting) => ended,
            ended = waiting.silence() => ended,
        }
    }
}

async fn write<S: AsyncWrite + Unpin>(
    mut writer: FramedWrite<S, LengthDelimitedCodec>,
    version: Version,
    waiting: &Waiting,
    first: Call,
    queue: &mut Queue<Call>,
) -> Ended {
    let mut next = Some(first);
    loop {
        let Some(call) = next else { return Ended::Idle };
        if let Some((frame, answer)) = call.for_version(version)
            && let Err(error) = writer.send(waiting.enter(frame, answer).await).await
        {
            return error.into();
        }
        next = queue.next().await;
    }
}

async fn read<S: AsyncRead + Unpin>(mut reader: FramedRead<S, LengthDelimitedCodec>, waiting: &Waiting) -> Ended {
    loop {
        match reader.next().await {
            None => return Ended::Closed,
            Some(Err(error)) => return error.into(),
            Some(Ok(frame)) => {
                if !waiting.answered(frame) {
                    return Ended::Garbage;
                }
            }
        }
    }
}

/// The calls of a connection that wait for their answers.
struct Waiting {
    room: Arc<Semaphore>,
    calls: Mutex<WaitingCalls>,
}

struct WaitingCalls {
    next: u64,
    by_number: BTreeMap<u64, WaitingCall>,
    /// When the last answer came.
    heard: Instant,
}

struct WaitingCall {
    answer: oneshot::Sender<CallResult>,
    since: Instant,
    _room: OwnedSemaphorePermit,
}

impl Waiting {
    fn new() -> Self {
        let calls = WaitingCalls { next: 0, by_number: BTreeMap::new(), heard: Instant::now() };
        Self { room: Arc::new(Semaphore::new(CALLS_IN_FLIGHT)), calls: Mutex::new(calls) }
    }

    /// Assigns a number to a call as soon as there is room for it, and returns its frame.
    async fn enter(&self, mut frame: Vec<u8>, answer: oneshot::Sender<CallResult>) -> Bytes {
        let room = self.room.clone().acquire_owned().await.expect("the semaphore is never closed");
        let mut calls = self.calls();
        let number = calls.next;
        calls.next += 1;
        frame[..NUMBER_BYTES].copy_from_slice(&number.to_be_bytes());
        calls.by_number.insert(number, WaitingCall { answer, since: Instant::now(), _room: room });
        frame.into()
    }

    /// Delivers an answer. Returns `false` if no call waits for it.
    fn answered(&self, mut frame: BytesMut) -> bool {
        let Ok(number) = frame.try_get_u64() else { return false };
        let mut calls = self.calls();
        calls.heard = Instant::now();
        let Some(call) = calls.by_number.remove(&number) else { return false };
        // An error here means that the caller has stopped waiting.
        _ = call.answer.send(Ok(frame.freeze()));
        true
    }

    /// Returns when an answer is due and nothing has arrived for [`ANSWER_MAX`].
    async fn silence(&self) -> Ended {
        loop {
            let silent = {
                let calls = self.calls();
                let due = calls.by_number.first_key_value().map(|(_, oldest)| oldest.since.max(calls.heard));
                due.map_or_else(Default::default, |since| since.elapsed())
            };
            if silent >= ANSWER_MAX {
                return Ended::Silent;
            }
            sleep(ANSWER_MAX - silent).await;
        }
    }

    fn calls(&self) -> MutexGuard<'_, WaitingCalls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
