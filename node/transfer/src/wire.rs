//! The connection on which a source sends its changes, and what they are turned into.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use node_client::put_command;
use node_protocol::resp::{
    ArgsBuf, Value,
    value::{Decoder, LINE_BYTES_MAX},
};
use operator::region::connection::Socket;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::mpsc::Sender,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    backlog::{Key, Position},
    file::Chunk,
    limits::{ATTEMPT_PAUSE, CHUNK_BYTES, OUTAGE_MAX, VALUE_BYTES_MAX},
    report::say,
    servers::Servers,
};

/// How long to wait for more of a large value before what has arrived is parsed again.
const LULL: Duration = Duration::from_millis(100);

/// What is learnt about one shard of a source.
pub(crate) enum Change {
    /// A part of a full copy.
    Copy(Chunk),
    /// A command was executed, and ends at this position.
    Command { database: u64, args: ArgsBuf, at: Position },
    /// A key has changed.
    Key(Key),
    /// Something other than a key cannot be copied.
    Dropped(&'static str),
    /// Changes were missed.
    Gap,
    /// All changes before this time have been passed on, for the shard that had this slot at first.
    Mark(u16, Instant),
}

/// Where changes go, in batches.
pub(crate) type Changes = Sender<Vec<Change>>;

/// A connection to the primary of a shard.
pub(crate) struct Wire {
    socket: Box<dyn Socket>,
    buffer: Vec<u8>,
    /// The length of the part of the buffer that is done with.
    start: usize,
    decoder: Decoder,
    /// The bytes of the next value that the decoder has taken.
    decoded: usize,
    heard: Instant,
}

impl Wire {
    pub(crate) async fn open(servers: &Servers) -> Result<Self> {
        let (socket, decoder) = (servers.dialler.open(servers.primary(0)).await?, Decoder::new(VALUE_BYTES_MAX));
        Ok(Self { socket, buffer: Vec::new(), start: 0, decoder, decoded: 0, heard: Instant::now() })
    }

    pub(crate) async fn send(&mut self, words: &[&str]) -> Result<()> {
        let mut bytes = Vec::new();
        put_command(words.iter().map(|word| word.as_bytes()), &mut bytes);
        let write = async { self.socket.write_all(&bytes).await.and(self.socket.flush().await) };
        Ok(timeout(OUTAGE_MAX, write).await??)
    }

    /// Closes the connection. Returns when the server was last heard.
    pub(crate) async fn close(&mut self) -> Instant {
        _ = timeout(LULL, self.socket.shutdown()).await;
        self.heard
    }

    pub(crate) fn unread(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    pub(crate) const fn consume(&mut self, bytes: usize) {
        self.start += bytes;
    }

    /// Waits for more bytes. It is safe to cancel.
    pub(crate) async fn fill(&mut self) -> Result<()> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        self.buffer.reserve(CHUNK_BYTES);
        let mut socket = (&mut self.socket).take(CHUNK_BYTES as u64);
        let read = timeout_at(self.heard + OUTAGE_MAX, socket.read_buf(&mut self.buffer));
        ensure!(read.await.context("the server is silent")?? > 0, "the server has closed the connection");
        self.heard = Instant::now();
        Ok(())
    }

    /// Waits until the unread bytes have doubled, or have grown and no more arrive.
    pub(crate) async fn double(&mut self) -> Result<()> {
        let wanted = 2 * self.unread().len();
        self.fill().await?;
        while self.unread().len() < wanted {
            let Ok(filled) = timeout(LULL, self.fill()).await else { break };
            filled?;
        }
        Ok(())
    }

    /// Returns the next line that is not empty. A server that prepares a full copy sends empty ones.
    pub(crate) async fn line(&mut self) -> Result<String> {
        loop {
            match self.unread().iter().position(|byte| *byte == b'\n') {
                Some(0) => self.consume(1),
                Some(end) => {
                    let line = String::from_utf8_lossy(&self.unread()[..end]).trim_end().to_owned();
                    self.consume(end + 1);
                    return Ok(line);
                }
                None if self.unread().len() > LINE_BYTES_MAX => bail!("the server does not speak the Redis protocol"),
                None => self.fill().await?,
            }
        }
    }

    /// Returns the next value and its size in bytes, if it has arrived.
    pub(crate) fn value(&mut self) -> Result<Option<(Value, usize)>> {
        let decoded = self.decoder.decode(&self.buffer[self.start..])?;
        self.start += decoded.consumed;
        self.decoded += decoded.consumed;
        Ok(decoded.value.map(|value| (value, std::mem::take(&mut self.decoded))))
    }
}

/// Passes on changes, and waits while too many are not applied.
pub(crate) async fn pass_on(changes: &Changes, batch: Vec<Change>) {
    if !batch.is_empty() {
        // The receiver ends only together with all senders.
        _ = changes.send(batch).await;
    }
}

/// Tries to connect to a shard again after a failure, until it has been away for too long.
pub(crate) async fn reconnect<T>(
    servers: &mut Servers,
    failure: anyhow::Error,
    mut connect: impl AsyncFnMut(&mut Servers) -> Result<T>,
) -> Result<T> {
    say(&format!("lost {}: {failure:#}", servers.primary(0)));
    let start = Instant::now();
    loop {
        sleep(ATTEMPT_PAUSE).await;
        servers.refresh().await;
        match connect(servers).await {
            Err(_) if start.elapsed() < OUTAGE_MAX => {}
            connected => return connected.with_context(|| format!("cannot follow {}", servers.primary(0))),
        }
    }
}
