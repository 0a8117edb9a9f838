//! The changed keys of one turn, by the clients that follow their prefixes.
//!
//! The store reports each change on the thread that makes it. So the batch belongs to the thread, and changes outside a
//! turn, such as those of other regions, are sent at once.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    mem,
};

use super::{Tracking, send};
use crate::{limits::BATCHED_KEYS_MAX, parts::clients::Clients};

/// The keys for each client and each of its prefixes.
type Keys = BTreeMap<(u64, usize), BTreeSet<Box<[u8]>>>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Closed,
    Empty,
    Filled,
}

thread_local! {
    static STATE: Cell<State> = const { Cell::new(State::Closed) };
    static KEYS: RefCell<Keys> = const { RefCell::new(Keys::new()) };
}

/// Collects the changes of this thread, and sends them when it is dropped.
pub(crate) struct Batch<'s> {
    tracking: &'s Tracking,
    clients: &'s Clients,
}

impl<'s> Batch<'s> {
    #[inline]
    pub(crate) fn begin(tracking: &'s Tracking, clients: &'s Clients) -> Self {
        STATE.set(State::Empty);
        Self { tracking, clients }
    }

    #[cold]
    fn send(&self) {
        for ((reader, _), keys) in KEYS.take() {
            if let Some(mode) = self.tracking.mode(reader) {
                send(self.clients, reader, &mode, Some(&borrowed(&keys)));
            }
        }
    }
}

impl Drop for Batch<'_> {
    #[inline]
    fn drop(&mut self) {
        if STATE.replace(State::Closed) == State::Filled {
            self.send();
        }
    }
}

/// Adds a key for the prefix with this position among those of a client. Calls `send` for what cannot wait.
pub(super) fn add(reader: u64, prefix: usize, key: &[u8], send: impl FnOnce(&[&[u8]])) {
    if STATE.get() == State::Closed {
        return send(&[key]);
    }
    STATE.set(State::Filled);
    KEYS.with_borrow_mut(|all| {
        let keys = all.entry((reader, prefix)).or_default();
        if keys.len() >= BATCHED_KEYS_MAX {
            send(&borrowed(&mem::take(keys)));
        }
        keys.insert(key.into());
    });
}

fn borrowed(keys: &BTreeSet<Box<[u8]>>) -> Vec<&[u8]> {
    keys.iter().map(|key| &**key).collect()
}
