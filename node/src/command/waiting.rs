//! Commands that wait: WAIT for replicas, REGION WAIT for other regions, REGION AWAIT for the writes of another region.
//!
//! WAIT and REGION WAIT wait for everything that this node has stamped so far, for any client. That includes the
//! client's own last write, which is all that is promised.
//!
//! WAIT makes the feeds to replicas hurry, and their answers wake the waiting clients. Regions report what they have
//! seen with heartbeats, so clients that wait for regions check at intervals ([`REGION_RECHECK`]).

use std::{sync::Arc, time::Duration};

use clock::{Origin, Time};
use node_core::{
    command_table::{Command, CommandId},
    number,
    resp::Args,
    store::{ParseTokenError, Token},
};
use tokio::time::{sleep, timeout};

use super::Failure;
use crate::{cluster::Shared, limits::REGION_RECHECK, server::Server};

/// The wait of a client.
#[derive(Clone, Debug)]
pub(crate) struct Waiting {
    what: What,
    /// In monotonic time; `None` if the client waits without a limit.
    deadline: Option<Duration>,
}

#[derive(Clone, Debug)]
enum What {
    /// Waits until this many replicas have everything that was stamped up to `until`.
    Replicas { shared: Arc<Shared>, count: usize, until: Time },
    /// Waits until this many other regions have everything that was stamped up to `until`.
    Regions { count: usize, origin: Origin, until: Time },
    /// Waits until this node has everything that the token stands for.
    Token(Token),
}

impl Waiting {
    /// Returns whether a command may have to wait.
    pub(crate) fn is_for(command: &Command) -> bool {
        matches!(command.id, CommandId::Wait | CommandId::RegionWait | CommandId::RegionAwait)
    }

    /// Begins the wait of a command at `now`. Returns `None` if there is nothing to wait for or the arguments are
    /// invalid.
    pub(crate) fn begin(server: &Server, command: &Command, args: Args<'_>, now: Duration) -> Option<Self> {
        let until = server.store.last_stamp();
        let (what, timeout) = match command.id {
            CommandId::Wait => {
                let shared = server.cluster.replication()?;
                let (count, timeout) = count_and_timeout(args, 1).ok()?;
                if shared.replicated(until) < count {
                    // `now` may be earlier than this client's last write.
                    shared.followers.want(server.clock.now().monotonic);
                }
                (What::Replicas { shared, count, until }, timeout)
            }
            CommandId::RegionWait => {
                let (count, timeout) = count_and_timeout(args, 2).ok()?;
                (What::Regions { count, origin: server.store.origin(), until }, timeout)
            }
            CommandId::RegionAwait => {
                let (token, timeout) = token_and_timeout(args).ok()?;
                (What::Token(token), timeout)
            }
            _ => return None,
        };
        Some(Self { what, deadline: (!timeout.is_zero()).then(|| now + timeout) })
    }

    /// Returns whether there is nothing left to wait for at `now`. A node that is no longer primary ends the wait.
    pub(crate) fn is_over(&self, server: &Server, now: Duration) -> bool {
        let is_late = self.deadline.is_some_and(|deadline| now >= deadline);
        let is_enough = match &self.what {
            What::Replicas { shared, count, .. } => {
                self.reached(server) >= *count || shared.progress.serving().is_none()
            }
            What::Regions { count, origin, .. } => self.reached(server) >= *count || server.store.origin() != *origin,
            What::Token(_) => self.reached(server) > 0,
        };
        is_late || is_enough
    }

    /// Waits until the result of [`is_over`](Self::is_over) may have changed.
    pub(crate) async fn until_over(&self, server: &Server, now: Duration) {
        let What::Replicas { shared, .. } = &self.what else {
            let left = self.deadline.map_or(REGION_RECHECK, |deadline| deadline.saturating_sub(now));
            return sleep(left.min(REGION_RECHECK)).await;
        };
        let changed = shared.followers.changed();
        if self.is_over(server, now) {
            return;
        }
        match self.deadline {
            Some(deadline) => _ = timeout(deadline.saturating_sub(now), changed).await,
            None => changed.await,
        }
    }

    /// Returns how many replicas or regions have the writes; for a token, 1 if it is reached, else 0.
    pub(crate) fn reached(&self, server: &Server) -> usize {
        match &self.what {
            What::Replicas { shared, until, .. } => shared.replicated(*until),
            What::Regions { origin, until, .. } => {
                let owned = server.store.owned();
                server.store.matrix().regions_past(*origin, *until, owned.as_deref())
            }
            What::Token(token) => {
                usize::from(token.is_reached(server.store.origin(), &server.store.seen_minima(server.clock.now())))
            }
        }
    }
}

/// Parses the number of replicas or regions and the timeout, which begin at index `at`.
pub(super) fn count_and_timeout(args: Args<'_>, at: usize) -> Result<(usize, Duration), Failure> {
    let count = number::parse_i64(&args[at]).ok_or(Failure::NOT_AN_INTEGER)?;
    // A negative number counts as zero.
    Ok((usize::try_from(count).unwrap_or(0), timeout_at(args, at + 1)?))
}

/// Parses the token and the timeout.
pub(super) fn token_and_timeout(args: Args<'_>) -> Result<(Token, Duration), Failure> {
    let token = std::str::from_utf8(&args[2]).map_err(|_| ParseTokenError::Invalid).and_then(str::parse);
    let token = token.map_err(|error| Failure::from(format!("ERR {error}")))?;
    Ok((token, timeout_at(args, 3)?))
}

fn timeout_at(args: Args<'_>, at: usize) -> Result<Duration, Failure> {
    let timeout = number::parse_i64(&args[at]);
    let timeout = timeout.ok_or(Failure::text("ERR timeout is not an integer or out of range"))?;
    let timeout = u64::try_from(timeout).map_err(|_| Failure::text("ERR timeout is negative"))?;
    Ok(Duration::from_millis(timeout))
}
