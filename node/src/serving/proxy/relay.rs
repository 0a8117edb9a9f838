//! Client-side caching at the proxy port.
//!
//! Requests of all clients share the connections to other nodes, so those cannot know who reads a key. This node notes
//! it instead, before the request leaves. While any client tracks, it follows all changed keys of every primary, its own
//! among them, and tells the readers. Whenever it may have missed a change, it tells them to trust no copy.
//!
//! An invalidation could overtake the reply that it is about. So the messages for a client wait while it has a run.

use std::{io, rc::Rc};

use futures_util::future::join_all;
use node_cluster::Health;
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::{Args, Protocol, Value},
};
use tokio::time::{sleep, timeout};

use crate::{
    limits::{DIAL_MAX, RELAY_CHECK_INTERVAL, RELAY_HEARTBEAT},
    parts::tracking::Batch,
    serving::{reads::is_tracked, session::Session, transaction, worker::Worker},
};

impl Worker {
    /// Notes what a request reads if it `is_forwarded`, and tells the client of its own writes with their reply.
    pub(super) fn track(&self, session: &Session, request: (&'static Command, Args<'_>), is_forwarded: bool) {
        let (server, id) = (&self.server, session.client.id);
        if transaction::queues(session, request.0) {
            return;
        }
        let queued = transaction::queued(session).filter(|_| request.0.id == CommandId::Exec);
        for (command, args) in queued.chain([request]) {
            let names = command.keys_of(args).map(|key| Database::split(key).1);
            if command.is(Flags::WRITE) {
                names.clone().for_each(|name| server.tracking.relay_own_write(&server.clients, name, id));
            }
            if is_forwarded && is_tracked(session, command) {
                let keys_max = server.parameters.tracked_keys_max();
                names.for_each(|name| server.tracking.note_relayed(&server.clients, name, id, keys_max));
            }
        }
    }

    /// Passes the changes of all primaries on, whenever a client of the proxy tracks.
    pub(in crate::serving) async fn relay_invalidations(self: Rc<Self>) {
        let tracking = &self.server.tracking;
        loop {
            tracking.until_relayed().await;
            let primaries = self.primaries();
            let outdated = async {
                while tracking.has_relayed() && self.primaries() == primaries {
                    sleep(RELAY_CHECK_INTERVAL).await;
                }
            };
            tokio::join!(sleep(RELAY_CHECK_INTERVAL), async {
                tokio::select! {
                    _ = join_all(primaries.iter().map(|address| self.relay_from(address))) => {}
                    () = outdated => {}
                }
            });
            tracking.relay_gap(&self.server.clients);
        }
    }

    /// Returns the addresses of the primaries that have not failed.
    fn primaries(&self) -> Vec<String> {
        let map = self.server.cluster.map();
        let nodes = map.shards().filter_map(|(_, shard)| map.node(shard.primary));
        nodes.filter(|node| node.health == Health::Up).map(|node| node.addresses.redis()).collect()
    }

    async fn relay_from(&self, address: &str) {
        loop {
            let Err(error) = self.follow_changes(address).await;
            self.server.tracking.relay_gap(&self.server.clients);
            tracing::debug!(%error, address, "cannot follow the changes of a primary for clients that track");
            sleep(RELAY_CHECK_INTERVAL).await;
        }
    }

    async fn follow_changes(&self, address: &str) -> io::Result<!> {
        let (tracking, clients) = (&self.server.tracking, &self.server.clients);
        let pushed = |message: &[Value]| {
            let _batch = Batch::begin(tracking, clients);
            let Some(Value::Array(names)) = message.get(1) else { return tracking.relay(clients, None) };
            for name in names {
                tracking.relay(clients, if let Value::Bulk(name) = name { Some(name) } else { None });
            }
        };
        let mut primary = timeout(DIAL_MAX, self.dial(address, Protocol::Resp3)).await??;
        primary.ask(&[&[b"CLIENT", b"TRACKING", b"ON", b"BCAST"]], pushed).await?;
        tracking.relay_gap(clients);
        loop {
            match timeout(RELAY_HEARTBEAT, primary.until_pushed()).await {
                Ok(()) => primary.read_pushed(pushed).await?,
                Err(_) => _ = primary.ask(&[&[b"PING"]], pushed).await?,
            }
        }
    }
}
