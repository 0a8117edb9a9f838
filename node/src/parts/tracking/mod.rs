//! Client-side caching: clients that keep copies of values are told when these change.
//!
//! The store notes which client reads which key ([`note_reader`](node_store::Stripe::note_reader)) and reports
//! each change. This module finds the clients, and puts a message into the outbox of each. Its connection sends the
//! outbox between two turns, so a message never overtakes the reply to an earlier read.
//!
//! The keys that one turn changes go to a client that follows their prefix in one message ([`Batch`]).
//!
//! A client may not trust its copies without end. Each of these ends its trust: the end of its connection, which it
//! notices itself; a lost lease of this node, after which another node may take writes; and a slot that leaves.

mod batch;
mod relay;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, PoisonError, RwLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Instant,
};

use node_protocol::{
    database::Database,
    resp::{Protocol, Reply},
};
use node_store::{NotedKey, Store};

pub(crate) use self::batch::Batch;
use crate::{limits::READERS_TEND_MAX, parts::clients::Clients};

/// The channel on which clients of RESP2 get invalidations.
pub(crate) const CHANNEL: &[u8] = b"__redis__:invalidate";

/// How a client tracks its reads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mode {
    /// The client that gets the messages instead.
    pub(crate) redirect: Option<u64>,
    /// The prefixes that the client follows, whatever it reads; `None` if it follows its reads.
    pub(crate) prefixes: Option<BTreeSet<Vec<u8>>>,
    /// Only the reads after CLIENT CACHING YES.
    pub(crate) opt_in: bool,
    /// All reads but those after CLIENT CACHING NO.
    pub(crate) opt_out: bool,
    /// Not the client's own changes.
    pub(crate) no_loop: bool,
    /// Whether it is a client of the proxy, which hears of changes through the [`relay`].
    pub(crate) is_relayed: bool,
}

/// The clients that track. See the module documentation.
#[derive(Debug, Default)]
pub struct Tracking {
    modes: RwLock<BTreeMap<u64, Mode>>,
    /// The clients that follow prefixes. Locked after `modes`.
    followers: RwLock<BTreeSet<u64>>,
    relay: relay::Relay,
    /// Whether this node had a lease at the last look.
    was_leased: AtomicBool,
    /// Whether a client has stopped tracking its reads since the last sweep for its notes began.
    has_lost_reader: AtomicBool,
    /// The stripe and the key at which that sweep goes on.
    sweep: Mutex<Option<(usize, Option<NotedKey>)>>,
}

impl Tracking {
    /// Reports the changes of a store to the clients that track.
    pub(crate) fn listen(self: &Arc<Self>, store: &Store, clients: &Arc<Clients>) {
        // The store must not keep itself alive.
        let (tracking, clients) = (Arc::downgrade(self), Arc::downgrade(clients));
        store.on_invalidation(Box::new(move |changed| {
            if let (Some(tracking), Some(clients)) = (Weak::upgrade(&tracking), Weak::upgrade(&clients)) {
                let name = changed.key.map(|key| Database::split(key).1);
                tracking.tell(&clients, name, changed.readers, Some(changed.writer));
            }
        }));
    }

    /// Returns how a client tracks; `None` if it does not.
    pub(crate) fn mode(&self, client: u64) -> Option<Mode> {
        self.modes.read().unwrap_or_else(PoisonError::into_inner).get(&client).cloned()
    }

    /// Sets how a client tracks.
    pub(crate) fn set(&self, client: u64, mode: Option<Mode>, store: &Store) {
        let mut modes = self.modes.write().unwrap_or_else(PoisonError::into_inner);
        let mut followers = self.followers.write().unwrap_or_else(PoisonError::into_inner);
        let (followed, follows) =
            (followers.remove(&client), mode.as_ref().is_some_and(|mode| mode.prefixes.is_some()));
        followers.extend(follows.then_some(client));
        self.relay.set(client, mode.as_ref().is_some_and(|mode| mode.is_relayed));
        match mode {
            Some(mode) => _ = modes.insert(client, mode),
            None => _ = self.has_lost_reader.fetch_or(modes.remove(&client).is_some() && !followed, Relaxed),
        }
        if followed || follows {
            let own = followers.iter().map(|client| &modes[client]).filter(|mode| !mode.is_relayed);
            let prefixes: BTreeSet<_> = own.flat_map(|mode| &mode.prefixes).flatten().collect();
            store.follow_prefixes(prefixes.into_iter().map(|prefix| (prefix, ())).collect());
        }
    }

    /// Forgets a client that has disconnected.
    pub(crate) fn forget(&self, client: u64, store: &Store) {
        if self.mode(client).is_some() {
            self.set(client, None, store);
        }
    }

    /// Returns how many clients track, and how many prefixes they follow.
    pub(crate) fn count(&self) -> (usize, usize) {
        let modes = self.modes.read().unwrap_or_else(PoisonError::into_inner);
        (modes.len(), modes.values().flat_map(|mode| &mode.prefixes).map(BTreeSet::len).sum())
    }

    /// Tells readers and followers of a changed key, or all clients. A change without a `writer` is from the relay.
    fn tell(&self, clients: &Clients, key: Option<&[u8]>, readers: &BTreeSet<u64>, writer: Option<u64>) {
        let modes = self.modes.read().unwrap_or_else(PoisonError::into_inner);
        let is_concerned = |(_, mode): &(&u64, &Mode)| mode.is_relayed == writer.is_none();
        let Some(key) = key else {
            return modes.iter().filter(is_concerned).for_each(|(reader, mode)| send(clients, *reader, mode, None));
        };
        let followers = self.followers.read().unwrap_or_else(PoisonError::into_inner);
        let all = readers.union(&followers).filter_map(|reader| modes.get_key_value(reader));
        for (reader, mode) in all.filter(is_concerned) {
            if mode.no_loop && writer == Some(*reader) {
                continue;
            }
            let Some(prefixes) = &mode.prefixes else {
                send(clients, *reader, mode, Some(&[key]));
                continue;
            };
            if let Some(prefix) = prefixes.iter().position(|prefix| key.starts_with(prefix)) {
                batch::add(*reader, prefix, key, |keys| send(clients, *reader, mode, Some(keys)));
            }
        }
    }

    /// Removes the notes beyond `keys_max`, and those of clients that no longer track. Has to be called
    /// at intervals.
    pub fn tend(&self, store: &Store, keys_max: usize) {
        let began = Instant::now();
        for index in (0..store.stripes()).cycle() {
            if store.tracked_keys() <= keys_max || began.elapsed() > READERS_TEND_MAX {
                break;
            }
            store.lock(index).trim_notes(keys_max);
        }
        let mut sweep = self.sweep.lock().unwrap_or_else(PoisonError::into_inner);
        if sweep.is_none() && self.has_lost_reader.swap(false, Relaxed) {
            *sweep = Some((0, None));
        }
        while began.elapsed() <= READERS_TEND_MAX
            && let Some((index, from)) = sweep.take()
        {
            let mut stripe = store.lock(index);
            let modes = self.modes.read().unwrap_or_else(PoisonError::into_inner);
            *sweep = match stripe.retain_readers(from, |reader| modes.contains_key(&reader)) {
                None => (index + 1 < store.stripes()).then_some((index + 1, None)),
                next => Some((index, next)),
            };
        }
    }

    /// Tells all clients to trust no copy if this node has lost its lease since the last call.
    pub fn follow_lease(&self, is_leased: bool, clients: &Clients) {
        if self.was_leased.swap(is_leased, Relaxed) && !is_leased {
            let modes = self.modes.read().unwrap_or_else(PoisonError::into_inner);
            modes.iter().for_each(|(reader, mode)| send(clients, *reader, mode, None));
        }
    }
}

/// Sends an invalidation of these keys, or of all, to a client or to the one that stands in for it.
fn send(clients: &Clients, reader: u64, mode: &Mode, keys: Option<&[&[u8]]>) {
    let wanted = mode.redirect.unwrap_or(reader);
    let Some(receiver) = clients.find(wanted).or_else(|| clients.find(reader)) else { return };
    let protocol = Protocol::from_version(receiver.protocol.load(Relaxed).into()).unwrap_or_default();
    let has_channel = mode.redirect.is_some() && receiver.id == wanted && receiver.is_subscribed.load(Relaxed);
    if protocol == Protocol::Resp3 || has_channel {
        if receiver.id == wanted {
            receiver.post_invalidation(&message(protocol, None, keys), || message(protocol, None, None));
        } else {
            receiver.post(&message(protocol, Some(wanted), None), receiver.active());
        }
    }
}

/// Returns an invalidation, or the message that the client which should get them is `lost`.
fn message(protocol: Protocol, lost: Option<u64>, keys: Option<&[&[u8]]>) -> Vec<u8> {
    let mut message = Vec::new();
    let mut push = Reply::new(&mut message, protocol);
    if protocol == Protocol::Resp2 {
        push.array(3);
        push.text("message");
        push.bulk(CHANNEL);
    } else {
        push.push(2);
        push.text(if lost.is_some() { "tracking-redir-broken" } else { "invalidate" });
    }
    match (lost, keys) {
        (Some(client), _) => push.integer(client.cast_signed()),
        (None, None) => push.null(),
        (None, Some(keys)) => {
            push.array(keys.len());
            keys.iter().for_each(|key| push.bulk(key));
        }
    }
    message
}

#[cfg(test)]
mod tests;
