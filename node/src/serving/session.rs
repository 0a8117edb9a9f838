//! The state of a client's connection.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use node_acl::User;
use node_protocol::{database::Database, resp::Protocol};
use node_store::BufferedValue;

use super::{homes::Run, proxy::Proxied, wait::Wait};
use crate::{
    parts::{
        channels::Subscriptions, clients::Client, cluster::Cluster, failure::Failure, monitor::Monitoring,
        tracking::Mode,
    },
    serving::{command::BackupWish, login::Login, transaction::Transaction},
};

/// Which replies a client wants, as set by CLIENT REPLY.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Replies {
    /// All replies.
    #[default]
    On,
    /// No replies.
    Off,
    /// All except the reply to the next command.
    SkipNext,
    /// All except the reply to this command.
    Skip,
}

impl Replies {
    /// Returns the setting for the next command.
    pub(crate) const fn after_command(self) -> Self {
        match self {
            Self::SkipNext => Self::Skip,
            Self::Off => Self::Off,
            Self::On | Self::Skip => Self::On,
        }
    }
}

/// The cluster state of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterSession {
    /// Whether the client accepts reads from a replica (READONLY).
    pub(crate) readonly: bool,
    /// Whether the client follows an ASK redirection with the next command or transaction (ASKING).
    pub(crate) asking: bool,
    /// Since when the next request has been waiting for a held slot, on the monotonic clock.
    pub(crate) held_since: Option<Duration>,
    /// Whether the client has written anything since its last replies were sent.
    pub(crate) has_written: bool,
    /// Whether the client has written anything that WAIT has not confirmed.
    pub(crate) awaits_replicas: bool,
    /// Whether the next replies wait for a replica, because they concern keys with a home.
    pub(crate) awaits_copy: bool,
    /// How often the node had given slots away before the first of those writes.
    pub(crate) gives: Option<u64>,
}

/// The state of a client's connection.
pub(crate) struct Session {
    pub(crate) client: Arc<Client>,
    pub(crate) protocol: Protocol,
    pub(crate) login: Login,
    /// The database that SELECT has chosen.
    pub(crate) database: Database,
    /// How the client tracks its reads, if it does.
    pub(crate) tracking: Option<Box<Mode>>,
    /// What the client listens to. Boxed, since few clients ever subscribe.
    pub(crate) subscriptions: Option<Box<Subscriptions>>,
    /// Present if the client is a monitor.
    pub(crate) monitoring: Option<Monitoring>,
    /// What CLIENT CACHING has said about the next command.
    pub(crate) caching: Option<bool>,
    /// Why the node refuses writes of the script that is about to run.
    pub(crate) refusal: Option<Failure>,
    /// What the next request waits for.
    pub(crate) wait: Wait,
    pub(crate) backup: BackupWish,
    pub(crate) replies: Replies,
    /// The value of the running request, if that has only a [stand-in](super::stand_in).
    pub(crate) buffered: Option<BufferedValue>,
    /// The value with which the replies of the last turn end. The store has lent it.
    pub(crate) loan: Option<Bytes>,
    pub(crate) over_tls: bool,
    pub(crate) cluster: ClusterSession,
    /// The proxy's state, if this is a client of the proxy.
    pub(crate) proxied: Option<Box<Proxied>>,
    /// The requests that are about to go to the home of their keys.
    pub(crate) homebound: Option<Box<Run>>,
    /// Whether this is an errand at its home.
    pub(crate) is_visitor: bool,
    /// Whether a request has got `ASKHOME`. All later ones for a home then get it, so that none overtakes the first.
    pub(crate) is_turned_away: bool,
    /// The open transaction and the watched keys. Boxed, since few clients have any.
    pub(crate) transaction: Option<Box<Transaction>>,
    /// Whether the connection ends after the reply to this command.
    pub(crate) closing: bool,
}

impl Session {
    /// Creates the state of a client that has not logged in.
    pub(crate) fn new(client: Arc<Client>) -> Self {
        Self {
            client,
            protocol: Protocol::default(),
            login: Login::default(),
            database: Database::FIRST,
            tracking: None,
            subscriptions: None,
            monitoring: None,
            caching: None,
            refusal: None,
            wait: Wait::default(),
            backup: BackupWish::default(),
            replies: Replies::default(),
            buffered: None,
            loan: None,
            over_tls: false,
            cluster: ClusterSession::default(),
            proxied: None,
            homebound: None,
            is_visitor: false,
            is_turned_away: false,
            transaction: None,
            closing: false,
        }
    }

    /// Creates the state of an errand. Its region has checked the requests, so only scripts are limited, by `guest`.
    pub(crate) fn of_visitor(client: Arc<Client>, guest: Option<Arc<User>>, in_cluster: bool) -> Self {
        Self {
            login: Login::of_visitor(guest),
            is_visitor: true,
            proxied: in_cluster.then(|| Box::new(Proxied::of_errand())),
            ..Self::new(client)
        }
    }

    /// Returns whether the client is shown a Redis Cluster. Clients of a lone node and of the proxy see one server.
    pub(crate) const fn sees(&self, cluster: &Cluster) -> bool {
        cluster.is_enabled && self.proxied.is_none()
    }

    /// Returns whether the requests come through a proxy: that of this node, or of another.
    pub(crate) fn is_through_proxy(&self) -> bool {
        self.proxied.is_some() || self.is_node()
    }

    /// Returns whether this is the proxy of another node.
    pub(crate) fn is_node(&self) -> bool {
        self.client.is_node.load(Relaxed)
    }

    /// Chooses the database of the next commands.
    pub(crate) fn select(&mut self, database: Database) {
        self.database = database;
        self.client.database.store(database.number() as u8, Relaxed);
    }

    /// Returns whether the client is a subscriber in RESP2.
    #[inline]
    pub(crate) fn only_listens(&self) -> bool {
        self.subscriptions.is_some() && self.client.is_subscribed.load(Relaxed) && self.protocol == Protocol::Resp2
    }

    /// Returns whether requests wait to be forwarded. Their replies come first.
    pub(crate) fn has_run(&self) -> bool {
        self.homebound.is_some() || self.proxied.as_ref().is_some_and(|proxied| proxied.has_run())
    }

    /// Returns whether the run is a request that asks to wait.
    pub(crate) fn may_wait(&self) -> bool {
        self.homebound.as_deref().is_some_and(Run::may_wait) || self.proxied.as_deref().is_some_and(Proxied::may_wait)
    }
}
