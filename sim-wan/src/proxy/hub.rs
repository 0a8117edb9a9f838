//! Connects the sockets and the model: the network behind a lock, real time, and an inbox for each end of a connection.
//!
//! Ends put the data that they read into the network. The [`pacer`](super::pacer) takes out what is due, and puts it
//! into the inbox of the other end. One lock protects the whole network. It is held for microseconds, never across an
//! await, and only two threads compete for it. A lock per line would bring no gain, and would lose the order of events
//! between lines.
//!
//! The time is read under that lock, so it never goes back for the network. Inboxes are unbounded channels, but hold no
//! more than the window of a connection, because their content is not yet released and so still counts towards the
//! limits of the line.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::{
    sync::{Notify, mpsc},
    time,
};
use tokio_util::sync::CancellationToken;

use super::alarm::Alarm;
use crate::model::{
    Change, ConnectionId, Direction, Event, Frame, InvalidChange, LineId, Network, OpenError, Room, SendError,
};

/// A packet that crosses a line between two sockets.
pub(crate) type Packet = Frame<Bytes>;

/// The network, running in real time.
#[derive(Debug)]
pub(crate) struct Hub {
    started: Instant,
    alarm: Alarm,
    exchange: Mutex<Exchange>,
}

#[derive(Debug)]
struct Exchange {
    network: Network<Packet>,
    doors: HashMap<ConnectionId, Arc<Endpoints>>,
}

/// The hub's state of a connection.
#[derive(Debug)]
struct Endpoints {
    /// The inbox of the target's end, for the way there, and that of the client's end, for the way back.
    inboxes: PerWay<mpsc::UnboundedSender<Packet>>,
    /// Notified when a receiver has taken data.
    released: PerWay<Notify>,
    taken_down: CancellationToken,
}

#[derive(Debug)]
struct PerWay<T> {
    there: T,
    back: T,
}

impl<T> PerWay<T> {
    fn of(&self, way: Direction) -> &T {
        match way {
            Direction::There => &self.there,
            Direction::Back => &self.back,
        }
    }
}

/// An open connection. Dropping it closes it in the network.
#[derive(Debug)]
pub(super) struct Connection {
    hub: Arc<Hub>,
    id: ConnectionId,
    door: Arc<Endpoints>,
}

/// The packets that an end of a connection receives.
pub(super) type Inbox = mpsc::UnboundedReceiver<Packet>;

/// The connection is closed. Unsent data is lost.
#[derive(Debug)]
pub(super) struct Gone;

impl Hub {
    pub(super) fn new(network: Network<Packet>) -> Self {
        let started = Instant::now();
        let exchange = Exchange { network, doors: HashMap::new() };
        Self { started, alarm: Alarm::new(started), exchange: Mutex::new(exchange) }
    }

    /// Returns the alarm that the pacer waits for.
    pub(super) fn alarm(&self) -> &Alarm {
        &self.alarm
    }

    /// Opens a connection. Returns it with the inboxes of the target's end and of the client's end.
    pub(super) fn open(self: &Arc<Self>, there: LineId, back: LineId) -> Result<(Connection, Inbox, Inbox), OpenError> {
        let (to_target, at_target) = mpsc::unbounded_channel();
        let (to_client, at_client) = mpsc::unbounded_channel();
        let door = Arc::new(Endpoints {
            inboxes: PerWay { there: to_target, back: to_client },
            released: PerWay { there: Notify::new(), back: Notify::new() },
            taken_down: CancellationToken::new(),
        });
        let mut exchange = self.lock();
        let id = exchange.network.open(there, back)?;
        exchange.doors.insert(id, Arc::clone(&door));
        drop(exchange);
        Ok((Connection { hub: Arc::clone(self), id, door }, at_target, at_client))
    }

    /// Moves all packets that are due into the inboxes. Returns when the next one is due.
    pub(super) fn deliver_due(&self) -> Option<Duration> {
        let mut exchange = self.lock();
        let Exchange { network, doors } = &mut *exchange;
        let now = self.now();
        while let Some(event) = network.poll(now) {
            match event {
                Event::Delivered { connection, way, size, payload } => {
                    let taken = doors.get(&connection).is_some_and(|door| door.inboxes.of(way).send(payload).is_ok());
                    if !taken {
                        // That end is already closed and will not release the packet.
                        network.release(connection, way, size);
                    }
                }
                Event::Closed { connection, reason } => {
                    tracing::debug!(%connection, ?reason, "connection closed by the network");
                    if let Some(door) = doors.get(&connection) {
                        door.taken_down.cancel();
                    }
                }
            }
        }
        network.poll_timeout()
    }

    /// Changes the network at once.
    pub(crate) fn change(&self, change: &Change) -> Result<(), InvalidChange> {
        self.lock().network.change(change)?;
        match change {
            Change::Line { from, to, change } => tracing::info!(
                from,
                to,
                delay_ms = change.delay.map(f64::from),
                jitter_ms = change.jitter.map(f64::from),
                rate_mbit = change.rate.map(|rate| rate.map_or(f64::INFINITY, f64::from)),
                loss = change.loss.map(f64::from),
                state = change.state.map(tracing::field::debug),
                "network changed"
            ),
            Change::Partition(regions) => tracing::info!(?regions, "network partitioned"),
            Change::Heal => tracing::info!("network healed"),
        }
        // The change may have closed connections, and the pacer reports that to their ends.
        self.alarm.wake_at(Duration::ZERO);
        Ok(())
    }

    /// Gives read access to the network.
    pub(crate) fn view<R>(&self, look: impl FnOnce(&Network<Packet>) -> R) -> R {
        look(&self.lock().network)
    }

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn lock(&self) -> MutexGuard<'_, Exchange> {
        // A panic under the lock would be a bug of the model. Continuing shows more of it than a cascade of panics.
        self.exchange.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connection {
    /// Returns the connection's number, for logs.
    pub(super) fn id(&self) -> ConnectionId {
        self.id
    }

    /// Waits until the network closes the connection.
    pub(super) async fn taken_down(&self) {
        self.door.taken_down.cancelled().await;
    }

    /// Waits until the line accepts more data, and returns how many bytes.
    pub(super) async fn room(&self, way: Direction) -> Result<usize, Gone> {
        loop {
            let (room, now) = {
                let exchange = self.hub.lock();
                let now = self.hub.now();
                (exchange.network.room(now, self.id, way), now)
            };
            match room {
                Room::Now(bytes) => return Ok(bytes),
                // Tokio waits in whole milliseconds, which is well below the length of the transmitter's queue.
                Room::At(at) => time::sleep(at.saturating_sub(now)).await,
                Room::AfterRelease => self.door.released.of(way).notified().await,
                Room::Closed => return Err(Gone),
            }
        }
    }

    /// Sends a packet. Waits for room if the line is full.
    pub(super) async fn send(&self, way: Direction, mut packet: Packet) -> Result<(), Gone> {
        loop {
            let (sent, next) = {
                let mut exchange = self.hub.lock();
                let now = self.hub.now();
                let sent = exchange.network.send(now, self.id, way, packet.size(), packet);
                (sent, exchange.network.poll_timeout())
            };
            match sent {
                Ok(()) => {
                    self.hub.alarm.wake_at(next.unwrap_or(Duration::ZERO));
                    return Ok(());
                }
                Err(SendError::Closed(_)) => return Err(Gone),
                Err(SendError::Full(back)) => packet = back,
            }
            self.room(way).await?;
        }
    }

    /// Records that the receiving end has processed a packet of this size.
    pub(super) fn release(&self, way: Direction, size: usize) {
        self.hub.lock().network.release(self.id, way, size);
        self.door.released.of(way).notify_one();
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut exchange = self.hub.lock();
        exchange.network.close(self.id);
        exchange.doors.remove(&self.id);
    }
}
