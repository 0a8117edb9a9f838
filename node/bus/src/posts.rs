//! Posts: the sending end of a connection that carries messages one way.
//!
//! The other end never sends anything, so any read that completes means that the connection has ended. The task watches
//! for that; otherwise the first message to a node that has restarted would go to its former process.

use std::io;

use futures_util::SinkExt;
use metrics::counter;
use tokio::{io::AsyncReadExt, time::sleep};
use tokio_util::{bytes::Bytes, codec::FramedWrite};

use super::{
    BusStream, Channel, calls, codec,
    dialler::Bus,
    lines::{Line, Queue},
};
use crate::names;

/// Runs a line of posts: connects while there are messages, and drops messages that cannot be sent.
pub(super) async fn run(bus: Bus, line: Line, mut queue: Queue<Bytes>) {
    let mut is_repeated = false;
    while let Some(first) = queue.next().await {
        match bus.dial(&line).await {
            Ok((stream, _)) => {
                is_repeated = false;
                match send(stream, &line, first, &mut queue).await {
                    Ok(()) => return,
                    Err(error) => tracing::debug!(address = %line.address, %error, "connection for posts has ended"),
                }
            }
            Err(error) => {
                calls::tell(&line, &error, is_repeated);
                is_repeated = true;
                sleep(error.pause()).await;
                count_lost(line.channel, 1 + std::iter::from_fn(|| queue.try_next()).count() as u64);
            }
        }
    }
}

/// Sends messages until the line is idle. Returns an error if the connection ends earlier.
async fn send(stream: BusStream, line: &Line, first: Bytes, queue: &mut Queue<Bytes>) -> io::Result<()> {
    let (mut reader, writer) = tokio::io::split(stream);
    let write = async {
        let (mut writer, mut next) = (FramedWrite::new(writer, codec(line.channel)), Some(first));
        while let Some(message) = next {
            writer.feed(message).await?;
            next = queue.try_next();
            if next.is_none() {
                SinkExt::<Bytes>::flush(&mut writer).await?;
                next = queue.next().await;
            }
        }
        Ok(())
    };
    tokio::select! {
        written = write => written,
        read = reader.read_u8() => Err(read.map_or_else(|error| error, |_| io::ErrorKind::InvalidData.into())),
    }
}

/// Counts lost messages.
pub(super) fn count_lost(channel: Channel, messages: u64) {
    let name = if channel == Channel::Messages { names::MESSAGES_DROPPED_TOTAL } else { names::BUS_POSTS_LOST_TOTAL };
    counter!(name).increment(messages);
}
