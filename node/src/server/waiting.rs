//! Looks after the clients that wait for members, so that none of them has to look by itself.

use std::{
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use clock::{Now, Origin};
use node_cluster::{Epoch, homes::Table};
use node_store::keyspace::Keyspace;

use crate::{limits::BLOCKED_CHECK_INTERVAL, server::Server};

/// A part of housekeeping.
#[derive(Debug, Default)]
pub struct WaitingRoom {
    /// When the next round is due, in monotonic time.
    due: Duration,
    terms: Option<Terms>,
    homes: Weak<Table>,
}

/// What decides whether this node carries out a request, apart from homes.
#[derive(Debug, PartialEq, Eq)]
struct Terms {
    map: Epoch,
    origin: Origin,
    has_lease: bool,
    users: u64,
    is_read_only: bool,
}

impl WaitingRoom {
    /// Wakes the clients whose request may get another answer now.
    pub fn tend(&mut self, server: &Server, now: Now) {
        if now.monotonic < self.due {
            return;
        }
        self.due = now.monotonic + BLOCKED_CHECK_INTERVAL;
        let homes = server.homes.table().as_ref().map(Arc::downgrade).unwrap_or_default();
        let terms = Some(Terms {
            map: server.cluster.map().epoch(),
            origin: server.store.origin(),
            has_lease: server.cluster.has_lease(server.clock.uptime()),
            users: server.users.version(),
            is_read_only: server.parameters.read_only.load(Relaxed),
        });
        if terms != self.terms || !homes.ptr_eq(&self.homes) {
            (self.terms, self.homes) = (terms, homes);
            server.store.waiters().wake_all();
        }
        let version = |key: &[u8]| Keyspace::new(&server.store, now).with(key, |mut key| Some(key.probe()?.stamp));
        server.store.waiters().check(version);
    }
}
