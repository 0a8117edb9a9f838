//! Channels: which clients of this node listen to what, and how a message reaches them.
//!
//! A message goes into the outbox of each subscriber here. The module `messages` takes it to other nodes and regions.
//!
//! Sharded channels have names of their own, and otherwise work alike. So any node serves any of them, and a
//! subscription outlasts slot moves and failovers.
//!
//! ```text
//! frame on the bus = kind (u8), length of the channel (u32, big-endian), channel, payload
//! kind             = audience, plus 128 if it goes on to other regions, and 64 if it follows all shards there
//! ```

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use clock::Time;
use geo_link_core::{
    limits::{INTEREST_PATTERNS_MAX, MESSAGE_HOLD},
    link::Behind,
    stream::Interest,
};
use node_acl::User;
use node_protocol::{
    glob,
    glob::Case,
    resp::{Protocol, Reply},
};
use tokio::sync::Notify;

use crate::{
    limits::{SHARED_PAYLOAD_BYTES_MIN, SUBSCRIPTION_BYTES},
    parts::clients::Client,
};

/// What a client subscribes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Channel,
    Pattern,
    Sharded,
}

type Names = HashMap<Box<[u8]>, Subscribers>;

/// The subscribers of a name.
#[derive(Debug)]
struct Subscribers {
    /// By their ids.
    clients: BTreeMap<u64, Arc<Client>>,
    /// When the first one came.
    since: Time,
}

/// The subscriptions of all clients of a node.
#[derive(Debug, Default)]
pub struct Channels {
    names: RwLock<[Names; 3]>,
    /// Notified when what the clients of this node or another listen to has changed.
    pub(crate) changed: Notify,
    /// Notified when messages for another region begin to wait for the writes of other shards.
    pub(crate) fence_due: Notify,
}

/// The subscriptions of one client. They end when this is dropped.
#[derive(Debug)]
pub(crate) struct Subscriptions {
    channels: Arc<Channels>,
    client: Arc<Client>,
    names: [BTreeSet<Box<[u8]>>; 3],
    /// The memory that they take.
    bytes: usize,
}

/// The subscribers that a message is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Audience {
    /// Those of its channel, and of the patterns that match it.
    All,
    /// Those of its sharded channel.
    Sharded,
    /// As `All`, at the proxy port only.
    Proxied,
    /// The [monitors](crate::parts::monitor) at the proxy port. The payload is a line for them.
    Monitors,
}

/// A published message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Message<'a> {
    pub(crate) audience: Audience,
    pub(crate) channel: &'a [u8],
    pub(crate) payload: &'a [u8],
}

impl Channels {
    /// Posts a message to the subscribers of this node. Returns how many subscriptions it has matched.
    pub(crate) fn deliver(&self, Message { audience, channel, payload }: Message<'_>, now: Duration) -> usize {
        let ([channels, patterns, sharded], is_sharded) = (&*self.read(), audience == Audience::Sharded);
        let post = |to: &Subscribers, words: &[&[u8]]| post(&to.clients, audience, words, now);
        let (names, word): (_, &[u8]) = if is_sharded { (sharded, b"smessage") } else { (channels, b"message") };
        let mut count = names.get(channel).map_or(0, |clients| post(clients, &[word, channel, payload]));
        for (pattern, clients) in patterns.iter().filter(|_| !is_sharded) {
            if glob::matches(pattern, channel, Case::Sensitive) {
                count += post(clients, &[b"pmessage", pattern, channel, payload]);
            }
        }
        count
    }

    /// Returns the number of names of a kind that have a subscriber.
    pub(crate) fn count(&self, kind: Kind) -> usize {
        self.read()[kind as usize].len()
    }

    /// Returns those of them that match a pattern, if there is one.
    pub(crate) fn list(&self, kind: Kind, pattern: Option<&[u8]>) -> Vec<Box<[u8]>> {
        let mut names: Vec<_> = self.read()[kind as usize].keys().cloned().collect();
        names.retain(|name| pattern.is_none_or(|pattern| glob::matches(pattern, name, Case::Sensitive)));
        names
    }

    /// Returns the number of subscribers of a name.
    pub(crate) fn subscribers(&self, kind: Kind, name: &[u8]) -> usize {
        self.read()[kind as usize].get(name).map_or(0, |subscribers| subscribers.clients.len())
    }

    /// Shows each subscription: its client, its name, and whether that is a pattern.
    pub(crate) fn for_each_subscription(&self, mut visit: impl FnMut(&Client, &[u8], bool)) {
        for (kind, names) in self.read().iter().enumerate() {
            for (name, Subscribers { clients, .. }) in names {
                clients.values().for_each(|client| visit(client, name, kind == Kind::Pattern as usize));
            }
        }
    }

    /// Returns the messages that the subscribers of this node want.
    pub(crate) fn interest(&self, now: Time) -> Interest {
        let ([channels, patterns, sharded], mut interest) = (&*self.read(), Interest::default());
        let young = |subscribers: &Subscribers| Some(subscribers.since).filter(|since| now < since.after(MESSAGE_HOLD));
        for (names, is_sharded) in [(channels, false), (sharded, true)] {
            for (name, subscribers) in names {
                if interest.is_all() {
                    break;
                }
                interest.add_channel(name, is_sharded, young(subscribers));
            }
        }
        patterns
            .iter()
            .take(INTEREST_PATTERNS_MAX + 1)
            .for_each(|(pattern, it)| interest.add_pattern(pattern, young(it)));
        interest
    }

    fn read(&self) -> RwLockReadGuard<'_, [Names; 3]> {
        self.names.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, kind: Kind, change: impl FnOnce(&mut Names)) {
        let names = &mut self.names.write().unwrap_or_else(PoisonError::into_inner)[kind as usize];
        let before = names.len();
        change(names);
        if names.len() != before {
            self.changed.notify_one();
        }
    }
}

/// Returns the number of clients.
fn post(clients: &BTreeMap<u64, Arc<Client>>, audience: Audience, words: &[&[u8]], now: Duration) -> usize {
    let payload = words.last().filter(|it| it.len() >= SHARED_PAYLOAD_BYTES_MIN).map(|it| Arc::<[u8]>::from(*it));
    let copied = &words[..words.len() - usize::from(payload.is_some())];
    let mut message = Vec::with_capacity(copied.iter().map(|word| word.len() + 16).sum());
    let mut push = Reply::new(&mut message, Protocol::Resp3);
    push.push(words.len());
    copied.iter().for_each(|word| push.bulk(word));
    payload.iter().for_each(|payload| push.raw(format!("${}\r\n", payload.len()).as_bytes()));
    // All hold the payload before any counts its part.
    let mut shares = payload.map_or_else(Vec::new, |payload| vec![payload; clients.len()]);
    for client in clients.values().filter(|client| audience != Audience::Proxied || client.is_proxied.load(Relaxed)) {
        // The protocols differ only in this byte.
        message[0] = if client.protocol.load(Relaxed) == Protocol::Resp3.version() { b'>' } else { b'*' };
        client.post_with(&message, shares.pop(), now);
    }
    clients.len()
}

impl Subscriptions {
    pub(crate) fn new(channels: Arc<Channels>, client: Arc<Client>) -> Self {
        Self { channels, client, names: Default::default(), bytes: 0 }
    }

    /// Returns the memory that the subscriptions would take with these further names, at most.
    pub(crate) fn bytes_with<'n>(&self, names: impl Iterator<Item = &'n [u8]>) -> usize {
        self.bytes + names.map(bytes_of).sum::<usize>()
    }

    /// Returns whether a user may have all these subscriptions.
    pub(crate) fn are_allowed(&self, user: &User) -> bool {
        let is_pattern = |kind| kind == Kind::Pattern as usize;
        self.names.iter().enumerate().all(|(kind, all)| all.iter().all(|name| user.has_channel(name, is_pattern(kind))))
    }

    pub(crate) fn names(&self, kind: Kind) -> Vec<Box<[u8]>> {
        self.names[kind as usize].iter().cloned().collect()
    }

    /// Returns the number that confirms a change of this kind. Channels and patterns count together.
    pub(crate) fn count(&self, kind: Kind) -> usize {
        let [channels, patterns, sharded] = self.names.each_ref().map(BTreeSet::len);
        if kind == Kind::Sharded { sharded } else { channels + patterns }
    }

    pub(crate) fn add(&mut self, kind: Kind, name: &[u8], now: Time) {
        if self.names[kind as usize].insert(name.into()) {
            let client = self.client.clone();
            self.channels.change(kind, |names| {
                let first = Subscribers { clients: BTreeMap::new(), since: now };
                names.entry(name.into()).or_insert(first).clients.insert(client.id, client);
            });
            self.bytes += bytes_of(name);
            self.show(kind);
        }
    }

    /// Ends a subscription. Nothing is posted for it afterwards.
    pub(crate) fn remove(&mut self, kind: Kind, name: &[u8]) {
        if self.names[kind as usize].remove(name) {
            self.channels.change(kind, |names| {
                if names.get_mut(name).is_some_and(|Subscribers { clients, .. }| {
                    clients.remove(&self.client.id).is_some() && clients.is_empty()
                }) {
                    names.remove(name);
                }
            });
            self.bytes -= bytes_of(name);
            self.show(kind);
        }
    }

    /// Updates the record of the client.
    fn show(&self, kind: Kind) {
        self.client.subscriptions[kind as usize].store(self.names[kind as usize].len(), Relaxed);
        self.client.is_subscribed.store(self.bytes > 0, Relaxed);
    }
}

impl Drop for Subscriptions {
    fn drop(&mut self) {
        for kind in [Kind::Channel, Kind::Pattern, Kind::Sharded] {
            self.names(kind).iter().for_each(|name| self.remove(kind, name));
        }
    }
}

const fn bytes_of(name: &[u8]) -> usize {
    2 * name.len() + SUBSCRIPTION_BYTES
}

impl<'a> Message<'a> {
    /// Returns the frame for another node that only delivers the message.
    pub(crate) fn frame(self) -> Bytes {
        self.frame_with(0)
    }

    /// Returns the frame for the node that also carries the message to other regions.
    pub(crate) fn frame_for_carrier(self, behind: Behind) -> Bytes {
        self.frame_with(if behind == Behind::Region { CARRIED | BEHIND_REGION } else { CARRIED })
    }

    /// Reads a frame. If this node carries the message, it also returns which writes that follows.
    pub(crate) fn from_frame(frame: &'a [u8]) -> Option<(Self, Option<Behind>)> {
        let (&[kind, length @ ..], rest) = frame.split_first_chunk::<5>()?;
        let (channel, payload) = rest.split_at_checked(u32::from_be_bytes(length) as usize)?;
        let audiences = [Audience::All, Audience::Sharded, Audience::Proxied, Audience::Monitors];
        let audience = *audiences.get(usize::from(kind & !(CARRIED | BEHIND_REGION)))?;
        let behind = if kind & BEHIND_REGION == 0 { Behind::Shard } else { Behind::Region };
        Some((Self { audience, channel, payload }, (kind & CARRIED != 0).then_some(behind)))
    }

    fn frame_with(self, flags: u8) -> Bytes {
        let length = (self.channel.len() as u32).to_be_bytes();
        [&[self.audience as u8 | flags][..], &length, self.channel, self.payload].concat().into()
    }
}

const CARRIED: u8 = 128;
const BEHIND_REGION: u8 = 64;
