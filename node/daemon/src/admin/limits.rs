//! Limits of the admin server, each with its policy.

use std::time::Duration;

/// Connections to the admin server of a node that has files to spare: every client that chooses a region has one.
/// Policy: the oldest is closed.
pub(super) const CONNECTIONS_MAX: usize = 1_024;

/// How long a new connection may take to its first byte and through TLS, if TLS is required. Policy: it is closed.
pub(super) const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// How long a node may take for its summary. redis-py allows two seconds for the requests of three probes.
/// Policy: the node is listed without one.
pub(super) const SUMMARY_WAIT: Duration = Duration::from_millis(400);

/// How long a node may take for a list of keys. Policy: its keys are left out, and the answer counts such nodes.
pub(super) const KEYS_WAIT: Duration = Duration::from_millis(1_500);

/// How long an overview answers all requests. Policy: the next request collects a new one.
pub(super) const OVERVIEW_FRESH: Duration = Duration::from_millis(250);

/// How long an overview answers requests while a new one is collected. Policy: they wait for the new one.
pub(super) const OVERVIEW_USABLE: Duration = Duration::from_secs(1);

/// Threads that describe this node at a time, for summaries and for lists of keys each. A long script holds them, and
/// must not get those of the cluster tasks too. Policy: further requests wait.
pub(super) const INSPECTIONS_MAX: usize = 2;

/// The lag that a region may have if the request names no tolerance. The default of redis-py, Jedis and Lettuce.
pub(super) const TOLERANCE: Duration = Duration::from_secs(5);
