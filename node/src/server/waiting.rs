//! Looks after the clients that wait for members, so that none of them has to look by itself.

use std::{
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use clock::{Now, Origin};
use node_cluster::{Routing, homes::Table};
use node_store::keyspace::Keyspace;

use crate::{limits::BLOCKED_CHECK_INTERVAL, server::Server};

/// A part of housekeeping.
#[derive(Debug, Default)]
pub struct WaitingRoom {
    /// When the next round is due, in monotonic time.
    due: Duration,
    terms: Option<Terms>,
    routing: Weak<Routing>,
    homes: Weak<Table>,
}

/// What decides whether this node carries out a request, apart from routing and homes.
#[derive(Debug, PartialEq, Eq)]
struct Terms {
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
            origin: server.store.origin(),
            has_lease: server.cluster.has_lease(server.clock.uptime()),
            users: server.users.version(),
            is_read_only: server.parameters.read_only.load(Relaxed),
        });
        let routing = Arc::downgrade(&server.cluster.routing());
        if terms != self.terms || !routing.ptr_eq(&self.routing) || !homes.ptr_eq(&self.homes) {
            (self.terms, self.routing, self.homes) = (terms, routing, homes);
            server.store.waiters().wake_all();
        }
        let version = |key: &[u8]| Keyspace::new(&server.store, now).with(key, |mut key| Some(key.probe()?.stamp));
        server.store.waiters().check(version);
    }
}
