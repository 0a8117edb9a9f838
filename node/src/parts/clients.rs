//! The clients of a node: one record for each, shared between its connection and the code that lists, closes or counts
//! clients.
//!
//! Most of a record is written only by the connection, with relaxed stores once per turn; CLIENT LIST on another worker
//! reads it. Other threads only write the order to close: they set a flag and wake the connection's task. The waker
//! stays in the record, so that the connection registers it only once and not at every wait.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{
            AtomicBool, AtomicI64, AtomicU8, AtomicU32, AtomicU64, AtomicUsize,
            Ordering::{AcqRel, Acquire, Relaxed},
        },
    },
    task::Waker,
    time::Duration,
};

use node_protocol::command_table::{Command, CommandId, TABLE};

use crate::{
    limits::{GROWTH_BYTES_MIN, MESSAGE_BYTES_MAX, MESSAGE_BYTES_SOFT, MESSAGE_SOFT_PATIENCE, READ_BYTES, STALL_MAX},
    parts::{
        outbox::{Mail, Outbox},
        signal::Signal,
    },
};

/// All clients of a node.
#[derive(Debug, Default)]
pub struct Clients {
    last_id: AtomicU64,
    accepted: AtomicU64,
    refused: AtomicU64,
    connected: AtomicUsize,
    /// How many of those count for `maxclients`.
    limited: AtomicUsize,
    by_id: Mutex<BTreeMap<u64, Arc<Client>>>,
    buffers: Arc<Buffers>,
}

/// The size of the buffers of all clients together, in bytes, and its limit.
///
/// Policy: above the limit, the clients with the largest buffers are closed until the others are within the limit.
/// Up to twice the limit that concerns only clients that have neither sent nor read for [`STALL_MAX`]. Beyond that it
/// concerns all but one, which may be on its way with a value as large as the node can store.
#[derive(Debug)]
struct Buffers {
    bytes: AtomicUsize,
    bytes_max: AtomicUsize,
    /// The most that one client may hold for a single value.
    value_bytes_max: AtomicUsize,
    /// The most for a reply with such a value, and for a reply that repeats much data.
    reply_bytes_max: [AtomicUsize; 2],
    /// Whether an outbox may have a shared payload. Its part grows when other receivers are done with it.
    has_shared: AtomicBool,
    /// How many clients were closed for this reason.
    evicted: AtomicU64,
}

impl Default for Buffers {
    fn default() -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            bytes_max: AtomicUsize::new(usize::MAX),
            value_bytes_max: AtomicUsize::new(usize::MAX),
            reply_bytes_max: [usize::MAX; 2].map(AtomicUsize::new),
            has_shared: AtomicBool::new(false),
            evicted: AtomicU64::new(0),
        }
    }
}

impl Clients {
    /// Creates the clients of a node of a cluster. Their ids begin at random, so that other nodes have others. They stay
    /// exact as doubles.
    pub(crate) fn in_cluster() -> Self {
        Self { last_id: AtomicU64::new(rand::random_range(0..1 << 52)), ..Self::default() }
    }

    /// Admits a client, unless `max` clients are connected already. Without a `max` it is another node, and takes no
    /// client's place.
    pub(crate) fn admit(
        self: &Arc<Self>,
        address: SocketAddr,
        local: SocketAddr,
        fd: i32,
        now: Duration,
        max: Option<usize>,
    ) -> Option<Admission> {
        if max.is_some_and(|max| self.limited.fetch_add(1, Relaxed) >= max) {
            self.limited.fetch_sub(1, Relaxed);
            self.refused.fetch_add(1, Relaxed);
            return None;
        }
        self.connected.fetch_add(1, Relaxed);
        self.accepted.fetch_add(1, Relaxed);
        let id = self.last_id.fetch_add(1, Relaxed) + 1;
        let client = Arc::new(Client::new(id, address, local, fd, now, self.buffers.clone()));
        self.by_id.lock().unwrap_or_else(PoisonError::into_inner).insert(id, client.clone());
        Some(Admission { client, clients: self.clone(), is_limited: max.is_some() })
    }

    /// Creates the client of an errand from another region. It is not listed, and does not count as connected.
    pub(crate) fn visitor(&self, now: Duration) -> Arc<Client> {
        let (id, nowhere) = (self.last_id.fetch_add(1, Relaxed) + 1, SocketAddr::from(([0, 0, 0, 0], 0)));
        Arc::new(Client::new(id, nowhere, nowhere, -1, now, self.buffers.clone()))
    }

    /// Returns all clients that are not being closed, in the order of their arrival.
    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        self.matching(|_| true)
    }

    /// As [`all`](Self::all), but only the clients that are wanted.
    pub(crate) fn matching(&self, is_wanted: impl Fn(&Client) -> bool) -> Vec<Arc<Client>> {
        let by_id = self.by_id.lock().unwrap_or_else(PoisonError::into_inner);
        by_id.values().filter(|client| is_wanted(client) && !client.is_closing()).cloned().collect()
    }

    /// Returns a client by its id, unless it is being closed.
    pub(crate) fn find(&self, id: u64) -> Option<Arc<Client>> {
        let by_id = self.by_id.lock().unwrap_or_else(PoisonError::into_inner);
        by_id.get(&id).filter(|client| !client.is_closing() && !client.has_quit.load(Relaxed)).cloned()
    }

    /// Returns how many clients are connected.
    pub fn connected(&self) -> usize {
        self.connected.load(Relaxed)
    }

    /// Returns how many clients were admitted since the start.
    pub fn accepted(&self) -> u64 {
        self.accepted.load(Relaxed)
    }

    /// Returns how many clients were refused because there were too many.
    pub fn refused(&self) -> u64 {
        self.refused.load(Relaxed)
    }

    /// Returns the size of the buffers of all clients, in bytes.
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.buffers.bytes.load(Relaxed)
    }

    /// Returns how many clients were closed because the buffers of all clients were too large.
    pub(crate) fn evicted(&self) -> u64 {
        self.buffers.evicted.load(Relaxed)
    }

    /// Returns whether the buffers of all clients are within their limit.
    pub(crate) fn has_room(&self) -> bool {
        self.buffer_bytes() <= self.buffers.bytes_max.load(Relaxed)
    }

    /// Sets the limits for all buffers and for a single value, and checks them. Has to be called at intervals.
    pub(crate) fn limit_buffers(&self, bytes_max: usize, value_bytes_max: usize, now: Duration) {
        self.buffers.bytes_max.store(bytes_max, Relaxed);
        self.buffers.value_bytes_max.store(value_bytes_max, Relaxed);
        let ([of_value, repeating], usual) =
            (&self.buffers.reply_bytes_max, bytes_max.saturating_mul(2).max(GROWTH_BYTES_MIN));
        of_value.store(usual.max(value_bytes_max), Relaxed);
        repeating.store(usual, Relaxed);
        if self.buffers.has_shared.swap(false, Relaxed) {
            self.all().iter().for_each(|client| client.count_mail(&client.outbox()));
        }
        if !self.has_room() {
            self.close_largest(now);
        }
        if self.buffer_bytes() > MESSAGE_BYTES_SOFT {
            self.matching(|client| client.has_stalled_mail(now)).iter().for_each(|it| _ = it.close_at(Limit::Outbox));
        }
    }

    /// Closes clients at once if the buffers exceed twice the limit. Has to be called when a client delays a reply.
    pub(crate) fn bound_buffers(&self, now: Duration) {
        if self.buffer_bytes() / 2 > self.buffers.bytes_max.load(Relaxed) {
            self.close_largest(now);
        }
    }

    /// Carries out the policy of [`Buffers`]. Skips clients with CLIENT NO-EVICT.
    fn close_largest(&self, now: Duration) {
        let (bytes_max, value_max) = (self.buffers.bytes_max.load(Relaxed), self.buffers.value_bytes_max.load(Relaxed));
        let mut clients: Vec<_> = self.all().into_iter().map(|client| (client.buffer_bytes(), client)).collect();
        let mut held: usize = clients.iter().map(|(bytes, _)| bytes).sum();
        clients.retain(|(bytes, client)| *bytes > 0 && !client.no_evict.load(Relaxed));
        clients.sort_unstable_by_key(|(bytes, client)| (*bytes, client.id));
        let is_stalled = |client: &Client| now > client.active() + STALL_MAX;
        let spared = clients.iter().rposition(|(bytes, client)| *bytes <= value_max && !is_stalled(client));
        held -= spared.map_or(0, |place| clients.remove(place).0.saturating_sub(bytes_max));
        for (bytes, client) in clients.iter().rev() {
            if held / 2 > bytes_max || held > bytes_max && is_stalled(client) {
                held -= bytes;
                self.evict(client);
            }
        }
    }

    /// Closes a client for the size of its buffers.
    pub(crate) fn evict(&self, client: &Client) {
        // Another worker may have closed the client already.
        self.buffers.evicted.fetch_add(client.close_at(Limit::AllClients).into(), Relaxed);
    }

    /// Returns the sizes of a reply for which the policy of [`Buffers`] closes a client: of one with a single value,
    /// and of one that repeats much data.
    #[inline]
    pub(crate) fn reply_bytes_max(&self, client: &Client) -> [usize; 2] {
        if client.no_evict.load(Relaxed) {
            [usize::MAX; 2]
        } else {
            self.buffers.reply_bytes_max.each_ref().map(|it| it.load(Relaxed))
        }
    }

    /// Closes every connection after its current turn.
    pub fn close_all(&self) {
        self.all().iter().for_each(|client| _ = client.close());
    }

    /// Closes clients that have sent nothing for `timeout`.
    pub fn close_idle(&self, now: Duration, timeout: Duration) {
        let waits = |client: &Client| {
            [&client.blocked, &client.is_subscribed, &client.is_monitor].iter().any(|it| it.load(Relaxed))
        };
        let idle = |client: &&Arc<Client>| !waits(client) && now.saturating_sub(client.active()) > timeout;
        self.all().iter().filter(idle).for_each(|client| _ = client.close());
    }
}

/// A limit at which a client is closed.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum Limit {
    #[error("closing the connection: the client reads no replies, and its requests exceed client-query-buffer-limit")]
    Query,
    #[error("closing the connection: the reply exceeds client-output-buffer-limit")]
    Output,
    #[error("closing the connection: the buffers of all clients exceed maxmemory-clients")]
    AllClients,
    #[error("closing the connection: too many messages wait for the client")]
    Outbox,
}

/// The registration of a client. Dropping it removes the client, however its connection ends.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) client: Arc<Client>,
    clients: Arc<Clients>,
    is_limited: bool,
}

impl Drop for Admission {
    fn drop(&mut self) {
        self.clients.by_id.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.client.id);
        self.clients.connected.fetch_sub(1, Relaxed);
        self.clients.limited.fetch_sub(self.is_limited.into(), Relaxed);
        self.client.note_pending(0, 0);
        self.client.note_unsent(0, 0);
    }
}

/// The shared record of a client.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(crate) local: SocketAddr,
    /// The number of the socket, to identify it from outside the process.
    pub(crate) fd: i32,
    /// When the client connected, on the monotonic clock.
    pub(crate) since: Duration,
    /// When the client last sent anything or took delayed replies, in nanoseconds on the monotonic clock.
    active: AtomicU64,
    /// The number of the last command, plus one.
    command: AtomicU32,
    /// The version of the protocol.
    pub(crate) protocol: AtomicU8,
    pub(crate) database: AtomicU8,
    /// Whether it has any subscription, and how many of each [kind](crate::parts::channels::Kind).
    pub(crate) is_subscribed: AtomicBool,
    pub(crate) subscriptions: [AtomicUsize; 3],
    pub(crate) is_monitor: AtomicBool,
    /// Whether it listens at the proxy port, as a subscriber or a monitor.
    pub(crate) is_proxied: AtomicBool,
    /// Whether this is the proxy of another node.
    pub(crate) is_node: AtomicBool,
    /// Commands queued in a transaction; -1 outside of one.
    pub(crate) queued: AtomicI64,
    pub(crate) watched: AtomicUsize,
    /// Bytes of an incomplete request.
    pub(crate) pending_bytes: AtomicUsize,
    /// Bytes of replies that the client has not received.
    pub(crate) unsent_bytes: AtomicUsize,
    /// Capacity of the buffers that hold these bytes.
    input_held: AtomicUsize,
    output_held: AtomicUsize,
    ring_held: AtomicUsize,
    mail_held: AtomicUsize,
    /// The buffers of all clients.
    buffers: Arc<Buffers>,
    pub(crate) no_evict: AtomicBool,
    pub(crate) no_touch: AtomicBool,
    /// Whether it has sent QUIT. It may have the reply before its connection has ended here.
    pub(crate) has_quit: AtomicBool,
    /// Whether the client has a request that [waits](crate::serving::wait).
    pub(crate) blocked: AtomicBool,
    /// Ends its wait for members, while it has one.
    signal: Mutex<Weak<Signal>>,
    labels: Mutex<Labels>,
    /// The name of its user, once it has logged in.
    user: Mutex<Option<Arc<str>>>,
    /// Messages that are not replies. The connection sends them between two turns.
    outbox: Mutex<Outbox>,
    has_mail: AtomicBool,
    /// When the client last had few messages waiting, in nanoseconds on the monotonic clock.
    kept_up: AtomicU64,
    closing: AtomicBool,
    /// The limit at which the client is closed, if it is one.
    limit: OnceLock<Limit>,
    waker: Mutex<Option<Waker>>,
}

impl Drop for Client {
    fn drop(&mut self) {
        self.note_held(&self.mail_held, 0);
    }
}

/// The names that a client has set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Labels {
    pub(crate) name: String,
    pub(crate) library: String,
    pub(crate) library_version: String,
}

impl Client {
    fn new(id: u64, address: SocketAddr, local: SocketAddr, fd: i32, now: Duration, buffers: Arc<Buffers>) -> Self {
        Self {
            id,
            address,
            local,
            fd,
            since: now,
            active: AtomicU64::new(now.as_nanos() as u64),
            command: AtomicU32::new(0),
            protocol: AtomicU8::new(2),
            is_subscribed: AtomicBool::new(false),
            subscriptions: Default::default(),
            is_monitor: AtomicBool::new(false),
            is_proxied: AtomicBool::new(false),
            is_node: AtomicBool::new(false),
            database: AtomicU8::new(0),
            queued: AtomicI64::new(-1),
            watched: AtomicUsize::new(0),
            pending_bytes: AtomicUsize::new(0),
            unsent_bytes: AtomicUsize::new(0),
            input_held: AtomicUsize::new(0),
            output_held: AtomicUsize::new(0),
            ring_held: AtomicUsize::new(0),
            mail_held: AtomicUsize::new(0),
            buffers,
            no_evict: AtomicBool::new(false),
            no_touch: AtomicBool::new(false),
            has_quit: AtomicBool::new(false),
            blocked: AtomicBool::new(false),
            signal: Mutex::default(),
            labels: Mutex::new(Labels::default()),
            user: Mutex::default(),
            outbox: Mutex::default(),
            has_mail: AtomicBool::new(false),
            kept_up: AtomicU64::new(0),
            closing: AtomicBool::new(false),
            limit: OnceLock::new(),
            waker: Mutex::new(None),
        }
    }

    /// Returns the names that the client has set.
    pub(crate) fn labels(&self) -> Labels {
        self.labels.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Changes the names of the client.
    pub(crate) fn update_labels(&self, change: impl FnOnce(&mut Labels)) {
        change(&mut self.labels.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Returns the name of the client's user, if it has logged in.
    pub(crate) fn user(&self) -> Option<Arc<str>> {
        self.user.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_user(&self, name: Option<&str>) {
        *self.user.lock().unwrap_or_else(PoisonError::into_inner) = name.map(Arc::from);
    }

    /// Returns when the client last sent anything, on the monotonic clock.
    pub(crate) fn active(&self) -> Duration {
        Duration::from_nanos(self.active.load(Relaxed))
    }

    /// Records that the client sent something.
    #[inline]
    pub(crate) fn note_active(&self, now: Duration) {
        self.active.store(now.as_nanos() as u64, Relaxed);
    }

    /// Records the client's last command.
    #[inline]
    pub(crate) fn note_command(&self, id: CommandId) {
        self.command.store(id as u32 + 1, Relaxed);
    }

    /// Returns the client's last command, if there was one.
    pub(crate) fn last_command(&self) -> Option<&'static Command> {
        TABLE.get((self.command.load(Relaxed) as usize).checked_sub(1)?)
    }

    /// Records the number of bytes of an incomplete request, and the capacity of their buffer.
    #[inline]
    pub(crate) fn note_pending(&self, bytes: usize, held: usize) {
        self.pending_bytes.store(bytes, Relaxed);
        self.note_held(&self.input_held, held);
    }

    /// Records the number of unsent bytes of replies, and the capacity of their buffer.
    #[inline]
    pub(crate) fn note_unsent(&self, bytes: usize, held: usize) {
        self.unsent_bytes.store(bytes, Relaxed);
        self.note_held(&self.output_held, held);
    }

    /// Records the capacity of the buffer in which io_uring keeps replies while the socket is full.
    #[cfg(target_os = "linux")]
    pub(crate) fn note_stalled(&self, held: usize) {
        self.note_held(&self.ring_held, held);
    }

    #[inline]
    fn note_held(&self, of: &AtomicUsize, bytes: usize) {
        let before = of.load(Relaxed);
        // The sum is on a cache line that all workers share, and few turns change it.
        if before != bytes {
            of.store(bytes, Relaxed);
            self.buffers.bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }

    /// Returns the capacity of the client's buffers, in bytes.
    pub(crate) fn buffer_bytes(&self) -> usize {
        [&self.input_held, &self.output_held, &self.ring_held, &self.mail_held]
            .map(|held| held.load(Relaxed))
            .iter()
            .sum()
    }

    /// Records whether the client waits for something outside of its control.
    pub(crate) fn set_blocked(&self, blocked: bool) {
        self.blocked.store(blocked, Relaxed);
    }

    /// Records what ends the client's wait for members.
    pub(crate) fn note_signal(&self, signal: &Arc<Signal>) {
        *self.signal.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(signal);
    }

    /// Returns what ends the client's wait for members, if it has one.
    pub(crate) fn signal(&self) -> Option<Arc<Signal>> {
        self.signal.lock().unwrap_or_else(PoisonError::into_inner).upgrade()
    }

    /// Sends a message that is neither a reply nor an invalidation. Closes the connection if too many wait.
    pub(crate) fn post(&self, message: &[u8], now: Duration) {
        self.post_with(message, None, now);
    }

    /// As [`post`](Self::post), for a message that may lack its last bulk string after the length.
    pub(crate) fn post_with(&self, message: &[u8], payload: Option<Arc<[u8]>>, now: Duration) {
        let mut outbox = self.outbox();
        let before = outbox.size().0 + self.unsent_bytes.load(Relaxed);
        if before <= MESSAGE_BYTES_SOFT {
            self.kept_up.store(now.as_nanos() as u64, Relaxed);
        }
        let is_late = now > Duration::from_nanos(self.kept_up.load(Relaxed)) + MESSAGE_SOFT_PATIENCE;
        if is_late || before + message.len() + payload.as_ref().map_or(0, |it| it.len()) > MESSAGE_BYTES_MAX {
            self.close_at(Limit::Outbox);
        } else if !self.is_closing() {
            outbox.push(message);
            payload.into_iter().for_each(|payload| outbox.share(payload));
            self.count_mail(&outbox);
            drop(outbox);
            self.announce_mail();
        }
    }

    fn count_mail(&self, outbox: &Outbox) {
        // Small buffers are not counted: all workers share the sum.
        self.note_held(&self.mail_held, Some(outbox.size().1).filter(|held| *held > READ_BYTES).unwrap_or(0));
        if outbox.has_shared() {
            self.buffers.has_shared.store(true, Relaxed);
        }
    }

    /// Returns the bytes of the replies and messages that wait for the client.
    pub(crate) fn output_bytes(&self) -> usize {
        self.outbox().size().0 + self.unsent_bytes.load(Relaxed)
    }

    /// Returns whether the client has been over the soft limit for too long, although no further message has come.
    fn has_stalled_mail(&self, now: Duration) -> bool {
        // What waits may be the reply to a recent command.
        let since = Duration::from_nanos(self.kept_up.load(Relaxed)).max(self.active());
        let listens = self.is_subscribed.load(Relaxed) || self.is_monitor.load(Relaxed);
        listens && now > since + MESSAGE_SOFT_PATIENCE && self.output_bytes() > MESSAGE_BYTES_SOFT
    }

    /// Sends an invalidation, unless it repeats the last message. If too many wait, that `of_all` keys replaces them.
    pub(crate) fn post_invalidation(&self, message: &[u8], of_all: impl FnOnce() -> Vec<u8>) {
        self.outbox().push_invalidation(message, of_all);
        self.announce_mail();
    }

    fn announce_mail(&self) {
        if !self.has_mail.swap(true, AcqRel) {
            self.wake();
        }
    }

    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the messages that were posted since the last call.
    #[inline]
    pub(crate) fn take_mail(&self) -> Option<Mail> {
        if !self.has_mail.load(Relaxed) {
            return None;
        }
        self.has_mail.store(false, Relaxed);
        let mut outbox = self.outbox();
        self.note_held(&self.mail_held, 0);
        Some(outbox.take())
    }

    /// Closes the connection after its current turn. Returns `false` if that was already requested.
    pub(crate) fn close(&self) -> bool {
        let is_first = !self.closing.swap(true, AcqRel);
        self.wake();
        is_first
    }

    /// As [`close`](Self::close), but tells the client and the log why.
    pub(crate) fn close_at(&self, limit: Limit) -> bool {
        if !self.is_closing() && self.limit.set(limit).is_ok() {
            tracing::warn!(client = self.id, address = %self.address, bytes = self.buffer_bytes(), %limit, "closing a client");
        }
        self.close()
    }

    /// Returns the limit at which the client is closed, if it is one.
    pub(crate) fn limit(&self) -> Option<Limit> {
        self.limit.get().copied()
    }

    fn wake(&self) {
        if let Some(waker) = &*self.waker.lock().unwrap_or_else(PoisonError::into_inner) {
            waker.wake_by_ref();
        }
    }

    /// Returns whether the connection has to end.
    #[inline]
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Acquire)
    }

    /// Sets the waker of the connection's task.
    pub(crate) fn wake_by(&self, waker: &Waker) {
        *self.waker.lock().unwrap_or_else(PoisonError::into_inner) = Some(waker.clone());
    }
}
