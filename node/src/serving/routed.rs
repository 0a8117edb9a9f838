//! Cluster checks of a turn: whether a request belongs to this node, and whether the node may answer it.
//!
//! The routing and the validity of the lease are determined once, at the start of a turn.
//! [`Turns`](node_store::turns::Turns) tracks the turn from before that until its end. So a thread that publishes
//! another routing can wait until no turn uses the former one.
//!
//! # Keys and slots
//! All keys of a command have to lie in one slot (else CROSSSLOT), and so do all keys in the commands of a transaction.
//! As in Redis, keys that are only watched may lie in other slots, but of this node, because EXEC checks them. Commands
//! without keys run on any node, except writes, which concern all data of a node.
//!
//! What comes through a proxy may have keys of any slots that this node serves. It is refused for the first key that
//! belongs elsewhere. A script without keys may touch any of them, so it is treated like a write without keys.
//!
//! # Two checks of the lease
//! A primary whose lease has expired may have been replaced, so it neither reads nor writes. But a turn that began
//! under the lease can be suspended (SIGSTOP, a paused or sleeping machine) until the node is replaced, and then
//! continue.
//!
//! For reads this is harmless: they were requested while the lease was valid, so their result was current at some
//! moment between request and reply. But a write that no replica has received is lost by the promotion, and its reply
//! would come after that. So if a turn has written anything, the lease is checked again before the replies leave
//! ([`Worker::may_acknowledge`]). Both checks use a clock that also counts while the machine sleeps.
//!
//! The moment between the second check and the system call remains. A write acknowledged then counts as one that
//! "a primary lost before any replica had it", and `WAIT` closes that window.

use std::{mem, sync::Arc, time::Duration};

use arc_swap::Guard;
use node_cluster::{Access, ClusterMap, Role, Route, Routing, common_slot};
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    resp::Args,
    slot::{Slot, SlotRange, SlotSet},
};
use node_store::{Store, keyspace::KnownKey, turns::InTurn};
use tokio::time::{Instant, sleep};

use super::{execute::Admission, proxy::OF_ALL_SHARDS, session::Session, worker::Worker};
use crate::{
    limits::{HOLD_MAX, RENEWAL_RECHECK},
    parts::{cluster::Cluster, failure::Failure},
    serving::transaction,
};

/// The cluster state that a turn uses. See the module documentation.
pub(super) struct Routed<'w> {
    cluster: &'w Cluster,
    store: &'w Arc<Store>,
    routing: Guard<Arc<Routing>>,
    leased: bool,
    /// Whether this node is still receiving its data.
    loading: bool,
    now: Duration,
    _turn: InTurn<'w>,
}

/// The decision about keys: they may be accessed here, or the reason why not.
type Decision = Result<(), Obstacle>;

enum Obstacle {
    /// Their slot is held; the request has to be tried again.
    Held,
    /// Access is refused with this error.
    Refused(String),
}

impl<'w> Routed<'w> {
    /// Begins a turn at `now`, in monotonic time.
    #[inline]
    pub(super) fn begin(worker: &'w Worker, now: Duration) -> Self {
        let cluster = &*worker.server.cluster;
        // This comes first: from here on other threads wait for this turn.
        let turn = worker.server.turns.begin(worker.index);
        let routing = cluster.routing();
        let loading = cluster.lacks_data() || cluster.is_behind() || worker.server.snapshots.merge.held().is_some();
        Self {
            cluster,
            store: &worker.server.store,
            routing,
            leased: cluster.has_lease(if cluster.is_enabled { worker.server.clock.uptime() } else { now }),
            loading,
            now,
            _turn: turn,
        }
    }

    /// Decides whether the cluster allows a command here and now. `writes` tells whether the command, or a command that
    /// EXEC would execute, writes.
    #[inline(always)]
    pub(super) fn admit(
        &self,
        session: &mut Session,
        command: &Command,
        args: Args<'_>,
        known: KnownKey<'_>,
        writes: bool,
    ) -> Admission {
        // Without cluster support keys may lie in any slots, as in Redis.
        if self.cluster.is_enabled { self.admit_by_slot(session, command, args, known, writes) } else { Admission::Yes }
    }

    fn admit_by_slot(
        &self,
        session: &mut Session,
        command: &Command,
        args: Args<'_>,
        known: KnownKey<'_>,
        writes: bool,
    ) -> Admission {
        let access = self.access(session, writes);
        let decided = if command.id == CommandId::Exec {
            self.decide_on_transaction(session, access)
        } else if command.has_only_first_key
            && let Some((key, at)) = known
            && std::ptr::eq(key, &args[1])
        {
            self.decide_on_slot(Some(at.slot), access)
        } else if !session.is_through_proxy() {
            self.decide(command.keys_of(args), access)
        } else if command.id == CommandId::RegionWatch {
            // EXEC checks the key. After a refusal here, it would run without the watch.
            Ok(())
        } else if command.keys_of(args).next().is_none() {
            self.decide([], Access { writes: writes || command.is(Flags::NO_MANDATORY_KEYS), ..access })
        } else {
            self.decide_on_each(command.keys_of(args), access)
        };
        if let Err(Obstacle::Held) = decided {
            session.cluster.held_since.get_or_insert(self.now);
            return Admission::Later;
        }
        session.cluster.held_since = None;
        // The flag applies to one command or one transaction, so MULTI and queued commands do not clear it.
        session.cluster.asking &= command.id == CommandId::Multi || transaction::queues(session, command);
        match decided {
            Err(Obstacle::Refused(why)) => {
                if command.id == CommandId::Exec {
                    // As in Redis: if the keys of EXEC belong to another node, the transaction is discarded, and the
                    // reply is the redirection.
                    transaction::forget(session);
                }
                Admission::No(Failure::from(why))
            }
            _ => {
                // A redirection is correct even without a lease; only a reply to a write is a promise.
                session.cluster.has_written |= writes;
                if writes && !session.cluster.awaits_replicas {
                    (session.cluster.awaits_replicas, session.cluster.gives) = (true, Some(self.store.gives()));
                }
                Admission::Yes
            }
        }
    }

    /// Returns whether this node now serves these keys to any client.
    pub(super) fn serves<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>, writes: bool) -> bool {
        let access = Access { writes, leased: self.leased, ..Access::default() };
        self.decide_on_each(keys, access).is_ok()
    }

    /// Returns whether this is a primary with a lease.
    pub(super) fn leads(&self) -> bool {
        self.leased && self.routing.role() == Some(Role::Primary)
    }

    /// Makes the scripts of this turn use its routing.
    pub(super) fn share_with_scripts(&self, worker: &Worker) {
        let mut shared = worker.script_routing.borrow_mut();
        if !Arc::ptr_eq(&shared, &self.routing) {
            *shared = Arc::clone(&self.routing);
        }
    }

    /// Returns the cluster map that the turn uses, or a later one.
    pub(super) fn map(&self) -> Arc<ClusterMap> {
        self.cluster.map()
    }

    /// Returns whether this node is still receiving its data, so that it may lack keys or have deleted ones.
    #[inline]
    pub(super) const fn is_loading(&self) -> bool {
        self.loading
    }

    /// Returns whether this node is a replica.
    #[inline]
    pub(super) fn is_replica(&self) -> bool {
        self.routing.role() == Some(Role::Replica)
    }

    /// Returns whether this is a primary with too few replicas to accept writes.
    #[inline]
    pub(super) fn lacks_replicas(&self) -> bool {
        !self.cluster.has_enough_replicas() && self.routing.role() == Some(Role::Primary)
    }

    /// Returns whether this is a primary whose clock disagrees with most of the region.
    #[inline]
    pub(super) fn is_outvoted(&self) -> bool {
        self.cluster.is_outvoted() && self.routing.role() == Some(Role::Primary)
    }

    fn access(&self, session: &Session, writes: bool) -> Access {
        let state = &session.cluster;
        Access {
            writes,
            readonly_session: state.readonly,
            asking: state.asking,
            over_tls: session.over_tls,
            leased: self.leased,
            waited: state.held_since.is_some_and(|since| self.now.saturating_sub(since) >= HOLD_MAX),
        }
    }

    #[inline]
    fn decide<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>, access: Access) -> Decision {
        self.decide_on_slot(common_slot(keys).map_err(|error| Obstacle::Refused(error.to_string()))?, access)
    }

    fn decide_on_each<'k>(&self, keys: impl IntoIterator<Item = &'k [u8]>, access: Access) -> Decision {
        keys.into_iter().try_for_each(|key| self.decide_on_slot(Some(Slot::of(key)), access))
    }

    #[inline]
    fn decide_on_slot(&self, slot: Option<Slot>, access: Access) -> Decision {
        let route = slot.map_or_else(|| self.routing.route_keyless(access), |slot| self.routing.route(slot, access));
        match route {
            Route::Here => Ok(()),
            Route::Hold => Err(Obstacle::Held),
            // A redirection of a command without keys does not name a slot.
            _ => Err(Obstacle::Refused(route.error(slot.unwrap_or(SlotRange::ALL.first)).to_string())),
        }
    }

    /// Decides about all keys that EXEC would access or check.
    fn decide_on_transaction(&self, session: &Session, access: Access) -> Decision {
        if !transaction::can_execute(session) {
            // EXEC fails anyway.
            return Ok(());
        }
        let queued = transaction::queued(session);
        let keys = queued.clone().flat_map(|(command, args)| command.keys_of(args));
        let has_keyless =
            |flag| queued.clone().any(|(command, args)| command.is(flag) && command.keys_of(args).next().is_none());
        if session.is_through_proxy() {
            self.decide_on_each(keys, access)?;
            if has_keyless(Flags::NO_MANDATORY_KEYS) || has_keyless(Flags::ALL_KEYS) {
                self.decide([], Access { writes: true, ..access })?;
            }
            if has_keyless(Flags::ALL_KEYS) && self.store.owned().is_some_and(|owned| *owned != SlotSet::all()) {
                return Err(Obstacle::Refused(OF_ALL_SHARDS.to_owned()));
            }
        } else {
            self.decide(keys, access)?;
        }
        if has_keyless(Flags::WRITE) {
            self.decide([], access)?;
        }
        self.decide_on_each(transaction::watched(session).map(|(key, _)| key), access)
    }
}

impl Worker {
    /// Returns whether the replies of a turn may be sent: whether this node may still acknowledge the writes of the
    /// turn.
    ///
    /// If not, and the lease is not [renewed](Self::until_renewed), the connection ends without a reply. The write may
    /// or may not be lost, and an error would claim that it is.
    #[inline]
    pub(super) fn may_acknowledge(&self, session: &mut Session) -> bool {
        !mem::take(&mut session.cluster.has_written) || self.server.cluster.has_lease(self.server.clock.uptime())
    }

    /// Waits for a new lease, at most as long as one lasts. Returns whether this node has stayed the primary.
    ///
    /// The election of a leader can take a little longer than a lease. That must not leave clients unsure of their
    /// writes.
    pub(super) async fn until_renewed(&self, session: &Session) -> bool {
        let server = &*self.server;
        let (origin, deadline) = (server.store.origin(), Instant::now() + server.config.cluster.lease);
        // A client with copies of keys has to stop trusting them at once.
        while session.tracking.is_none() && !session.client.is_closing() && Instant::now() < deadline {
            sleep(RENEWAL_RECHECK).await;
            let has_lease = server.cluster.has_lease(server.clock.uptime());
            if server.store.origin() != origin || server.cluster.routing().role() != Some(Role::Primary) {
                break;
            }
            if has_lease {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
#[path = "routed_tests.rs"]
mod tests;
