//! Client-side caching: clients that keep copies of values are told when these change.
//!
//! The store notes which client reads which key ([`note_reader`](node_core::store::Stripe::note_reader)) and reports
//! each change. This module finds the clients, and puts a message into the outbox of each. Its connection sends the
//! outbox between two turns, so a message never overtakes the reply to an earlier read.
//!
//! A client may not trust its copies without end. Each of these ends its trust: the end of its connection, which it
//! notices itself; a lost lease of this node, after which another node may take writes; and a slot that leaves.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, PoisonError, RwLock, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use node_core::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    keyspace::Keyspace,
    resp::{Args, Protocol, Reply},
    store::{Invalidation, Store},
};

use crate::{
    clients::Clients,
    server::{Server, session::Session},
};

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
}

/// The clients that track. See the module documentation.
#[derive(Debug, Default)]
pub struct Tracking {
    modes: RwLock<BTreeMap<u64, Mode>>,
    /// The clients that follow prefixes. Locked after `modes`.
    followers: RwLock<BTreeSet<u64>>,
    /// Whether this node had a lease at the last look.
    was_leased: AtomicBool,
}

impl Tracking {
    /// Reports the changes of a store to the clients that track.
    pub(crate) fn listen(self: &Arc<Self>, store: &Store, clients: &Arc<Clients>) {
        // The store must not keep itself alive.
        let (tracking, clients) = (Arc::downgrade(self), Arc::downgrade(clients));
        store.on_invalidation(Box::new(move |changed| {
            if let (Some(tracking), Some(clients)) = (Weak::upgrade(&tracking), Weak::upgrade(&clients)) {
                tracking.tell(&clients, &changed);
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
        match mode {
            Some(mode) => _ = modes.insert(client, mode),
            None => _ = modes.remove(&client),
        }
        if followed || follows {
            let prefixes: BTreeSet<_> = followers.iter().flat_map(|client| &modes[client].prefixes).flatten().collect();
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

    fn tell(&self, clients: &Clients, changed: &Invalidation<'_>) {
        let modes = self.modes.read().unwrap_or_else(PoisonError::into_inner);
        let Some(key) = changed.key.map(|key| Database::split(key).1) else {
            modes.iter().for_each(|(reader, mode)| send(clients, *reader, mode, None));
            return;
        };
        let follows = |mode: &Mode| mode.prefixes.iter().flatten().any(|prefix| key.starts_with(prefix));
        let followers = self.followers.read().unwrap_or_else(PoisonError::into_inner);
        for (reader, mode) in changed.readers.union(&followers).filter_map(|reader| modes.get_key_value(reader)) {
            if (mode.prefixes.is_none() || follows(mode)) && !(mode.no_loop && changed.writer == *reader) {
                send(clients, *reader, mode, Some(key));
            }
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

/// Sends an invalidation to a client, or to the one that stands in for it.
fn send(clients: &Clients, reader: u64, mode: &Mode, key: Option<&[u8]>) {
    let wanted = mode.redirect.unwrap_or(reader);
    let Some(receiver) = clients.find(wanted).or_else(|| clients.find(reader)) else { return };
    let protocol = Protocol::from_version(receiver.protocol.load(Relaxed).into()).unwrap_or_default();
    let mut message = Vec::new();
    let mut push = Reply::new(&mut message, protocol);
    match (protocol, receiver.id == wanted) {
        (Protocol::Resp3, true) => {
            push.push(2);
            push.text("invalidate");
        }
        (Protocol::Resp2, true) if mode.redirect.is_some() && receiver.is_subscribed.load(Relaxed) => {
            push.array(3);
            push.text("message");
            push.bulk(CHANNEL);
        }
        (Protocol::Resp3, false) => {
            // The client must not go on trusting its copies.
            push.push(2);
            push.text("tracking-redir-broken");
            push.integer(wanted.cast_signed());
            return receiver.post(&message);
        }
        (Protocol::Resp2, _) => return,
    }
    match key {
        None => push.null(),
        Some(key) => {
            push.array(1);
            push.bulk(key);
        }
    }
    receiver.post(&message);
}

/// Notes the client as a reader of the keys of a command, before the command reads them.
#[cold]
pub(crate) fn note_reads(
    server: &Server,
    session: &Session,
    command: &Command,
    args: Args<'_>,
    keyspace: &mut Keyspace<'_>,
) {
    let Some(mode) = &session.tracking else { return };
    // CLIENT CACHING is about the next command or transaction alone.
    let said = session.caching;
    let counts =
        mode.prefixes.is_none() && (!mode.opt_in || said == Some(true)) && !(mode.opt_out && said == Some(false));
    let reads = command.is(Flags::READONLY) || matches!(command.id, CommandId::CacheGet | CommandId::CacheMget);
    if reads && counts {
        let keys_max = match server.parameters.tracked_keys_max.load(Relaxed) as usize {
            0 => usize::MAX,
            all => all.div_ceil(server.store.stripes()),
        };
        let now = keyspace.now().wall;
        for key in command.keys_of(args) {
            keyspace.on(key, |stripe, at| {
                // A value that has ended is dropped first. Otherwise the read would drop it, and use up the note.
                stripe.probe(at, key, now);
                stripe.note_reader(at.slot, key, session.client.id, keys_max);
            });
        }
    }
}

#[cfg(test)]
mod tests;
