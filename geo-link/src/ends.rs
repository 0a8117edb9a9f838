//! The loops around the two ends of a stream, between regions and within a region.
//!
//! [`SendingEnd`] and [`ReceivingEnd`] decide what happens in which order. [`send`] and [`receive`] connect, move bytes
//! and wait.

use std::{future::poll_fn, io, pin::pin, task::Poll, time::Duration};

use clock::{Now, OsClock};
use geo_link_core::{
    limits::{GREETING_BYTES_MAX, SMALL_FRAME_BYTES_MAX},
    stream::{Malformed, Next, Receiver, ReceivingEnd, Sender, SendingEnd, Sink, Source, StreamEnd},
};
use node_store::Store;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Notify,
    task::yield_now,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{alarm::Alarm, fairness::Fairness, pipe::Pipe, region::entropy, tls};

/// Why a connection ended, or could not be made.
#[derive(Debug, thiserror::Error)]
pub enum Disconnect {
    /// The peer cannot be reached.
    #[error("{0}")]
    Dial(String),
    /// The connection has failed.
    #[error(transparent)]
    Broken(#[from] tls::Broken),
    /// One of the ends has ended it.
    #[error("{0}")]
    End(#[from] StreamEnd),
}

impl From<io::Error> for Disconnect {
    fn from(error: io::Error) -> Self {
        Self::Broken(error.into())
    }
}

impl From<Malformed> for Disconnect {
    fn from(error: Malformed) -> Self {
        Self::End(error.into())
    }
}

impl Disconnect {
    /// Returns the label under which a connection is counted that was not admitted.
    pub(crate) const fn reason(&self) -> &'static str {
        if matches!(self, Self::End(StreamEnd::Refused(_))) { "refused" } else { "malformed" }
    }

    /// Returns whether this end closes the connection in order.
    pub const fn is_in_order(&self) -> bool {
        matches!(self, Self::End(end) if end.is_in_order())
    }

    const fn end(&self) -> Option<&StreamEnd> {
        if let Self::End(end) = self { Some(end) } else { None }
    }
}

/// The node at one end of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Local<'a> {
    /// Its store.
    pub store: &'a Store,
    /// Its clock.
    pub clock: &'a OsClock,
    /// Notified when the log has news.
    pub news: &'a Notify,
    /// How long a connection may take to deliver its last message.
    pub farewell: Duration,
}

impl Local<'_> {
    fn now(&self) -> Now {
        self.clock.now()
    }

    /// Only a node with a crew has cores to spare for pumps.
    fn pipe<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(&self, stream: S, frame_bytes_max: usize) -> Pipe<S> {
        Pipe::new(stream, frame_bytes_max).pumping(self.store.crew().is_some())
    }
}

/// A [`Source`] that knows how to reach its consumer.
pub trait Dialler: Source {
    /// The connection to the consumer.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// Connects to the consumer, and prepares the sender for the greeting. The future may be dropped at any await.
    fn connect(&mut self, sender: &mut Sender) -> impl Future<Output = Result<Self::Stream, Disconnect>> + Send;

    /// Waits until the source has something to do, other than for its feed. The future may be dropped at any await.
    fn woken(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Handles a connection that has ended or could not be made.
    fn lost(&mut self, lost: &Disconnect);
}

/// Maintains the stream of `source` until `ending` is cancelled, or everything was sent. Returns which.
pub async fn send(source: &mut impl Dialler, sender: Sender, at: Local<'_>, ending: &CancellationToken) -> StreamEnd {
    let mut end = SendingEnd::new(sender);
    loop {
        let pause = end.sender.poll_timeout(true).unwrap_or_default().saturating_sub(at.now().monotonic);
        if ending.run_until_cancelled(sleep(pause)).await.is_none() {
            return StreamEnd::Shutdown;
        }
        if !end.sender.poll_dial(at.now()) {
            continue;
        }
        end.sender.dial(at.now());
        let lost = match ending.run_until_cancelled(source.connect(&mut end.sender)).await {
            None => return StreamEnd::Shutdown,
            Some(Ok(stream)) => serve(&mut end, source, stream, at, ending).await,
            Some(Err(lost)) => lost,
        };
        source.lost(&lost);
        if let Disconnect::End(last @ (StreamEnd::Shutdown | StreamEnd::Done)) = lost {
            return last;
        }
        end.handle_lost(at.now(), entropy());
    }
}

/// Serves a connection until it ends. Returns the reason.
async fn serve<D: Dialler>(
    end: &mut SendingEnd,
    source: &mut D,
    stream: D::Stream,
    at: Local<'_>,
    ending: &CancellationToken,
) -> Disconnect {
    let mut pipe = at.pipe(stream, GREETING_BYTES_MAX);
    let (mut fairness, mut cancelled) = (Fairness::default(), pin!(ending.cancelled()));
    let mut alarm = Alarm::default();
    end.handle_connected(at.now());
    let lost: Disconnect = loop {
        let (inbox, out) = pipe.buffers();
        if let Err(lost) = end.turn(source, inbox, out, at.now()) {
            break lost.into();
        }
        let next = async {
            tokio::select! {
                biased;
                () = &mut cancelled => Err(StreamEnd::Shutdown.into()),
                rested = rest(end, &mut pipe, &mut alarm, at) => rested.map_err(Disconnect::from),
                () = source.woken() => Ok(()),
            }
        };
        if let Err(lost) = fairness.wait(next).await {
            break lost;
        }
    };
    end.close(lost.end(), at.now(), pipe.out());
    pipe.end(lost.is_in_order(), at.farewell).await;
    lost
}

/// Waits until the end has something to do. The future may be dropped at any await.
async fn rest<S>(end: &mut SendingEnd, pipe: &mut Pipe<S>, alarm: &mut Alarm, at: Local<'_>) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    // What is ready leaves before the log is searched.
    if poll_fn(|cx| Poll::Ready(pipe.poll_turn(cx, true))).await?.is_ready() {
        return Ok(());
    }
    // Created before the log is checked, so that no append is missed.
    let news = at.news.notified();
    let now = at.now();
    let wants_news = end.listen(at.store, now);
    let (has_room, has_frames) = (pipe.has_room(), pipe.inbox.has_frame());
    let deadline = end.sender.poll_timeout(has_room).unwrap_or(now.monotonic);
    tokio::select! {
        biased;
        has_read = pipe.turn(true) => drop(has_read?),
        () = news, if wants_news => drop(end.listen(at.store, at.now())),
        () = yield_now(), if has_frames || has_room && (end.sender.poll_items(now) || end.sender.has_more(now)) => {}
        () = alarm.until(deadline, now.monotonic) => {}
    }
    Ok(())
}

/// A [`Sink`] that other events can wake.
pub trait Listener: Sink {
    /// Waits until the sink has something to do, other than for what arrives. The future may be dropped at any await.
    ///
    /// # Errors
    /// If the stream has to end.
    fn woken(&mut self) -> impl Future<Output = Result<(), StreamEnd>> + Send;

    /// Takes what is left in the receiver of a connection that has ended.
    fn clear(&mut self, receiver: &mut Receiver) {
        let _ = receiver;
    }

    /// Handles the end of the connection, before the peer can notice it.
    fn lost(&mut self, lost: &Disconnect);
}

/// Receives a stream into `sink` until it ends or `ending` is cancelled.
pub async fn receive<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    sink: &mut impl Listener,
    receiver: Receiver,
    stream: S,
    at: Local<'_>,
    ending: &CancellationToken,
) {
    let (mut end, mut pipe) = (ReceivingEnd::new(receiver), at.pipe(stream, SMALL_FRAME_BYTES_MAX));
    let (mut fairness, mut cancelled) = (Fairness::default(), pin!(ending.cancelled()));
    let lost: Disconnect = loop {
        let (inbox, out) = pipe.buffers();
        match end.step(sink, inbox, out, at.now()) {
            Err(lost) => break lost.into(),
            Ok(Next::Step) => {}
            Ok(Next::Yield) => {
                pipe.write_ready().await;
                yield_now().await;
            }
            Ok(Next::Rest) => {
                let wants_frames = end.receiver.wants_frames();
                let has_frames = wants_frames && pipe.inbox.has_frame();
                let now = at.now();
                let deadline = end.poll_timeout(sink, now).unwrap_or(now.monotonic);
                let next = async {
                    tokio::select! {
                        biased;
                        () = &mut cancelled => return Err(StreamEnd::Shutdown.into()),
                        woken = sink.woken() => woken?,
                        has_read = pipe.turn(wants_frames) => if has_read? {
                            end.receiver.handle_bytes(at.now());
                        },
                        () = yield_now(), if has_frames => {}
                        () = sleep_until(instant(now, deadline)) => {}
                    }
                    Ok(())
                };
                if let Err(lost) = fairness.wait(next).await {
                    break lost;
                }
            }
        }
    };
    sink.clear(&mut end.receiver);
    sink.lost(&lost);
    end.close(lost.end(), at.now(), pipe.out());
    pipe.end(lost.is_in_order(), at.farewell).await;
}

/// Converts a deadline in monotonic time to tokio's clock.
fn instant(now: Now, deadline: Duration) -> Instant {
    Instant::now() + deadline.saturating_sub(now.monotonic)
}
