//! Posts: connections that carry messages one way.
//!
//! The other end only confirms published messages, so any other read that completes means that the connection has ended.
//! The task watches for that; otherwise the first message to a node that has restarted would go to its former process.

use std::{
    io,
    pin::pin,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use futures_util::{SinkExt, StreamExt};
use metrics::counter;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::consume_budget,
    time::{Instant, sleep},
};
use tokio_util::{
    bytes::Bytes,
    codec::{FramedRead, FramedWrite},
};

use super::{
    BusStream, Channel, calls, codec,
    dialler::Bus,
    limits::CONFIRM_DELAY,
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
    let (is_confirmed, unconfirmed) = (line.channel == Channel::Messages, AtomicU64::new(0));
    let write = async {
        let (mut writer, mut next) = (FramedWrite::new(writer, codec(line.channel)), Some(first));
        while let Some(message) = next {
            unconfirmed.fetch_add(is_confirmed.into(), Relaxed);
            writer.feed(message).await?;
            next = queue.try_next();
            if next.is_none() {
                SinkExt::<Bytes>::flush(&mut writer).await?;
                next = queue.next().await;
            }
        }
        Ok(())
    };
    let read = async {
        if !is_confirmed {
            return reader.read_u8().await.and(Err(io::ErrorKind::InvalidData.into()));
        }
        loop {
            let count = reader.read_u32().await?;
            unconfirmed.store(unconfirmed.load(Relaxed).saturating_sub(count.into()), Relaxed);
        }
    };
    let ended = tokio::select! {
        written = write => written,
        read = read => read,
    };
    count_lost(line.channel, unconfirmed.into_inner());
    ended
}

/// Passes published messages to `take` until the connection ends, and confirms them.
pub(super) async fn receive(stream: BusStream, take: impl Fn(&[u8])) -> io::Result<()> {
    let (mut messages, mut taken) = (FramedRead::new(stream, codec(Channel::Messages)), 0);
    let mut due = pin!(sleep(CONFIRM_DELAY));
    loop {
        tokio::select! {
            biased;
            () = &mut due, if taken > 0 => {
                messages.get_mut().write_u32(std::mem::take(&mut taken)).await?;
                messages.get_mut().flush().await?;
            }
            message = messages.next() => {
                let Some(message) = message else { return Ok(()) };
                take(&message?);
                if taken == 0 {
                    due.as_mut().reset(Instant::now() + CONFIRM_DELAY);
                }
                taken += 1;
                // This thread also renews the lease.
                consume_budget().await;
            }
        }
    }
}

/// Counts lost messages.
pub(super) fn count_lost(channel: Channel, messages: u64) {
    let name = if channel == Channel::Messages { names::MESSAGES_DROPPED_TOTAL } else { names::BUS_POSTS_LOST_TOTAL };
    counter!(name).increment(messages);
}
