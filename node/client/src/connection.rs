//! A connection to a node as its client: sends commands and reads the replies.
//!
//! The proxy, `meridian region`, the lab and its scenarios all use it. Each of them decides what a broken connection
//! means.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};

use bytes::{Buf as _, BytesMut};
use node_protocol::resp::{Protocol, Reply, Value, value::Decoder};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite},
    time::timeout,
};

/// A connection: see the module documentation. It cannot be used after an error.
#[derive(Debug)]
pub struct RespClient<S> {
    stream: S,
    /// Received bytes that have not been read as replies.
    input: BytesMut,
}

/// What a node may do to a connection before it counts as broken.
#[derive(Clone, Copy, Debug)]
pub struct ReplyLimits {
    /// The most bytes of one reply.
    pub bytes_max: usize,
    /// How long the node may neither accept nor send any byte; `None` without a limit.
    pub silence_max: Option<Duration>,
}

/// What arrives from a node.
#[derive(Debug)]
pub enum Received<'b> {
    /// The next bytes of a reply, as they were sent.
    Bytes(&'b [u8]),
    /// A complete reply, after all its bytes.
    Reply(Value),
}

/// Appends a command.
pub fn put_command<'w>(words: impl ExactSizeIterator<Item = &'w [u8]>, output: &mut Vec<u8>) {
    let mut request = Reply::new(output, Protocol::Resp2);
    request.array(words.len());
    words.for_each(|word| request.bulk(word));
}

impl<S> RespClient<S> {
    /// Begins with a stream that was just opened.
    pub fn new(stream: S) -> Self {
        Self { stream, input: BytesMut::new() }
    }

    /// Returns the stream.
    pub const fn stream(&self) -> &S {
        &self.stream
    }

    /// Gives the stream back. Bytes that belong to no reply are dropped.
    pub fn into_stream(self) -> S {
        self.stream
    }

    /// Returns whether bytes have arrived that belong to no reply.
    pub fn has_input(&self) -> bool {
        !self.input.is_empty()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> RespClient<S> {
    /// Waits until bytes have arrived that belong to no reply, or the connection has ended. Loses none if it is dropped.
    pub async fn until_input(&mut self) {
        if self.input.is_empty() {
            _ = self.stream.read_buf(&mut self.input).await;
        }
    }

    /// Sends one command and returns its reply.
    ///
    /// # Errors
    /// As for [`exchange`](Self::exchange).
    pub async fn ask(&mut self, words: &[&str], limits: ReplyLimits) -> io::Result<Value> {
        let (mut request, mut reply) = (Vec::new(), Value::Null);
        put_command(words.iter().map(|word| word.as_bytes()), &mut request);
        let receive = |received: Received<'_>| {
            if let Received::Reply(value) = received {
                reply = value;
            }
        };
        self.exchange(&request, 1, limits, receive).await?;
        Ok(reply)
    }

    /// Sends requests, and passes on their replies as they arrive.
    ///
    /// It reads and writes at the same time, since a node that cannot send its replies stops reading.
    ///
    /// # Errors
    /// If the connection breaks, the node is silent for too long, or sends something else than replies.
    pub async fn exchange(
        &mut self,
        requests: &[u8],
        replies: usize,
        limits: ReplyLimits,
        mut receive: impl FnMut(Received<'_>),
    ) -> io::Result<()> {
        let (mut unsent, mut is_flushed, mut missing) = (requests, requests.is_empty(), replies);
        let mut decoder = Decoder::new(limits.bytes_max);
        loop {
            while missing > 0 {
                let decoded = decoder.decode(&self.input).map_err(io::Error::other)?;
                receive(Received::Bytes(&self.input[..decoded.consumed]));
                self.input.advance(decoded.consumed);
                let Some(value) = decoded.value else { break };
                receive(Received::Reply(value));
                missing -= 1;
            }
            if missing == 0 && is_flushed {
                return Ok(());
            }
            let progress = self.progress(&mut unsent, &mut is_flushed);
            match limits.silence_max {
                Some(most) => timeout(most, progress).await??,
                None => progress.await?,
            }
        }
    }

    /// Waits until the node has accepted or sent some bytes.
    async fn progress(&mut self, unsent: &mut &[u8], is_flushed: &mut bool) -> io::Result<()> {
        poll_fn(|context| {
            let mut has_advanced = false;
            if !unsent.is_empty()
                && let Poll::Ready(sent) = Pin::new(&mut self.stream).poll_write(context, unsent)?
            {
                if sent == 0 {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                (*unsent, has_advanced) = (&unsent[sent..], true);
            }
            if unsent.is_empty() && !*is_flushed && Pin::new(&mut self.stream).poll_flush(context)?.is_ready() {
                (*is_flushed, has_advanced) = (true, true);
            }
            if let Poll::Ready(count) = pin!(self.stream.read_buf(&mut self.input)).poll(context)? {
                if count == 0 {
                    return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
                }
                has_advanced = true;
            }
            if has_advanced { Poll::Ready(Ok(())) } else { Poll::Pending }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use node_protocol::resp::Value;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::{Received, ReplyLimits, RespClient};

    const LIMITS: ReplyLimits = ReplyLimits { bytes_max: 1_000_000, silence_max: Some(Duration::from_secs(5)) };

    #[tokio::test]
    async fn replies_arrive_with_their_bytes_while_requests_are_still_sent() {
        // A node that cannot send its replies stops reading.
        let (client, mut node) = duplex(16);
        let (mut client, requests) = (RespClient::new(client), b"PING\r\n".repeat(100));
        let node = async {
            for _ in 0..100 {
                node.read_exact(&mut [0; 6]).await.unwrap();
                node.write_all(b"$4\r\nPONG\r\n").await.unwrap();
            }
        };
        let (mut bytes, mut replies) = (Vec::new(), 0);
        let receive = |received: Received<'_>| match received {
            Received::Bytes(more) => bytes.extend_from_slice(more),
            Received::Reply(value) => {
                assert_eq!(value, Value::Bulk(b"PONG".to_vec()));
                replies += 1;
            }
        };
        let (exchanged, ()) = tokio::join!(client.exchange(&requests, 100, LIMITS, receive), node);
        exchanged.unwrap();
        assert_eq!((bytes, replies), (b"$4\r\nPONG\r\n".repeat(100), 100));
        assert!(!client.has_input());
    }

    #[tokio::test]
    async fn silence_garbage_and_an_end_are_errors() {
        let limits = ReplyLimits { silence_max: Some(Duration::from_millis(10)), ..LIMITS };
        for answer in [&b""[..], b"garbage\r\n", b"$4\r\nPO"] {
            let (client, mut node) = duplex(64);
            node.write_all(answer).await.unwrap();
            RespClient::new(client).ask(&["PING"], limits).await.unwrap_err();
        }
        let (client, mut node) = duplex(64);
        node.write_all(b"$4\r\nPO").await.unwrap();
        drop(node);
        RespClient::new(client).ask(&["PING"], LIMITS).await.unwrap_err();
    }
}
