//! What the clients of the proxy have read. Their keys may lie on any node, so the store does not know.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
};

use tokio::sync::Notify;

use super::{Tracking, send};
use crate::parts::clients::Clients;

#[derive(Debug, Default)]
pub(super) struct Relay {
    state: Mutex<State>,
    wanted: Notify,
}

#[derive(Debug, Default)]
struct State {
    clients: BTreeSet<u64>,
    readers: BTreeMap<Box<[u8]>, BTreeSet<u64>>,
}

impl Relay {
    /// Sets whether a client tracks at the proxy port.
    pub(super) fn set(&self, client: u64, is_relayed: bool) {
        if is_relayed {
            self.state().clients.insert(client);
            self.wanted.notify_one();
        } else {
            self.state().clients.remove(&client);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tracking {
    /// Returns whether any client of the proxy tracks.
    pub(crate) fn has_relayed(&self) -> bool {
        !self.relay.state().clients.is_empty()
    }

    /// Waits until one does.
    pub(crate) async fn until_relayed(&self) {
        while !self.has_relayed() {
            self.relay.wanted.notified().await;
        }
    }

    /// Notes a reader of a key. Beyond `keys_max`, the readers of another key are told to drop it.
    pub(crate) fn note_relayed(&self, clients: &Clients, name: &[u8], reader: u64, keys_max: usize) {
        let mut guard = self.relay.state();
        let state = &mut *guard;
        let is_full = state.readers.len() >= keys_max && !state.readers.contains_key(name);
        let dropped = is_full.then(|| state.readers.pop_first()).flatten();
        let readers = state.readers.entry(name.into()).or_default();
        if readers.insert(reader) && readers.len() > 2 * state.clients.len() {
            readers.retain(|reader| state.clients.contains(reader));
        }
        drop(guard);
        dropped.into_iter().for_each(|(name, readers)| self.tell_readers(clients, Some(&name), readers));
    }

    /// Passes on that a key has changed, or all have.
    pub(crate) fn relay(&self, clients: &Clients, name: Option<&[u8]>) {
        let readers = match name {
            Some(name) => self.relay.state().readers.remove(name),
            None => (mem::take(&mut self.relay.state().readers), None).1,
        };
        self.tell(clients, name, &readers.unwrap_or_default(), None);
    }

    /// Tells a client of its own write, if it has read the key. It might use its copy before the relay has the change.
    pub(crate) fn relay_own_write(&self, clients: &Clients, name: &[u8], writer: u64) {
        let has_read = self.relay.state().readers.get_mut(name).is_some_and(|readers| readers.remove(&writer));
        self.tell_readers(clients, Some(name), has_read.then_some(writer));
    }

    /// Tells the clients that may have copies to trust none, since changes may have been missed.
    pub(crate) fn relay_gap(&self, clients: &Clients) {
        let readers = mem::take(&mut self.relay.state().readers);
        let mut all: BTreeSet<_> = readers.into_values().flatten().collect();
        all.extend(self.followers.read().unwrap_or_else(PoisonError::into_inner).iter());
        self.tell_readers(clients, None, all);
    }

    fn tell_readers(&self, clients: &Clients, name: Option<&[u8]>, readers: impl IntoIterator<Item = u64>) {
        let (modes, names) = (self.modes.read().unwrap_or_else(PoisonError::into_inner), name.map(|name| [name]));
        for (reader, mode) in readers.into_iter().filter_map(|reader| modes.get_key_value(&reader)) {
            if mode.is_relayed {
                send(clients, *reader, mode, names.as_ref().map(|names| &names[..]));
            }
        }
    }
}
