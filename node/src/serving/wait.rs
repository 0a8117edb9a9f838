//! Why a request waits, and when it is tried again.
//!
//! A request that cannot be answered yet has changed nothing. It stays in the input of its connection, and is admitted
//! and called anew after each wait. So it follows a slot that has moved, and may wait for one reason after another. The
//! connection does the same for all of them: it sleeps in [`Wait::until_next_try`], and attends to its socket.

use std::{mem, time::Duration};

use tokio::{task::yield_now, time::sleep};

use super::worker::Worker;
use crate::{
    limits::{CATCH_UP_CHECK_INTERVAL, SNAPSHOT_PAUSE, TURN_PAUSE},
    serving::command::{Blocked, Confirmation, Download, FillWait},
};

/// The wait of a client's next request.
#[derive(Default)]
pub(crate) struct Wait {
    /// Why the last try did not succeed, until the connection has waited for that.
    pub(crate) reason: Reason,
    /// What the client has asked to wait for, from the first try until the reply.
    pub(crate) asked: Option<Asked>,
    /// The [period](crate::parts::monitor::Monitors::period) in which monitors have seen the request, if they have.
    pub(crate) shown_in: Option<u64>,
}

/// Why a request is not answered yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Reason {
    /// Its slot is held, or the persisted mark does not cover the present time.
    #[default]
    Node,
    /// A script holds its stripes.
    Script,
    /// It needs all keys while SWAPDB is carried out.
    Swap,
    /// It has to be executed [aside](super::aside).
    Aside,
    /// The node lacks data that is about to arrive.
    Data,
    /// Clients are paused.
    Pause,
    /// What the client has [`Asked`] for has not happened.
    Asked,
}

/// What a command waits for.
pub(crate) enum Asked {
    /// Replicas or regions: WAIT and related commands.
    Confirmation(Box<Confirmation>),
    /// The fill of another reader: CACHE GET.
    Fill(Box<FillWait>),
    /// Members of a list or a sorted set: BLPOP and related commands.
    Members(Box<Blocked>),
    /// The end of this many snapshots: SAVE.
    Snapshot(u64),
    /// The next step of a backup: SYNC.
    Backup(Box<Download>),
}

impl Wait {
    /// Makes the request wait for something that its client has asked for.
    pub(crate) fn ask(&mut self, asked: Asked) {
        (self.reason, self.asked) = (Reason::Asked, Some(asked));
    }

    /// Ends the wait, and returns it if it is one for replicas or regions.
    pub(crate) fn take_confirmation(&mut self) -> Option<Box<Confirmation>> {
        let Asked::Confirmation(confirmation) = self.asked.take()? else { return None };
        Some(confirmation)
    }

    /// Ends the wait, and returns it if it is one for a fill.
    pub(crate) fn take_fill(&mut self) -> Option<Box<FillWait>> {
        let Asked::Fill(fill) = self.asked.take()? else { return None };
        Some(fill)
    }

    /// Ends the wait, and returns it if it is one for members.
    pub(crate) fn take_blocked(&mut self) -> Option<Box<Blocked>> {
        let Asked::Members(blocked) = self.asked.take()? else { return None };
        Some(blocked)
    }

    /// Returns when a wait for members ends, in monotonic time.
    pub(crate) fn blocked_until(&self) -> Option<Duration> {
        let Asked::Members(blocked) = self.asked.as_ref()? else { return None };
        Some(blocked.deadline)
    }

    /// Returns whether the request is dropped if its client closes the socket.
    ///
    /// The node's own delays end by themselves, and a client cannot foresee them. So a write that it sends just before
    /// it closes is still carried out.
    pub(super) fn ends_with_socket(&self) -> bool {
        self.asked.is_some() || self.reason == Reason::Pause
    }

    /// Sleeps until the reason may have passed.
    pub(crate) async fn until_next_try(&mut self, worker: &Worker) {
        let server = &worker.server;
        let now = || server.clock.now().monotonic;
        match (mem::take(&mut self.reason), &mut self.asked) {
            (Reason::Asked, Some(Asked::Confirmation(confirmation))) => confirmation.until_over(worker, now()).await,
            (Reason::Asked, Some(Asked::Fill(fill))) => fill.until_changed().await,
            (Reason::Asked, Some(Asked::Members(blocked))) => blocked.until_changed().await,
            (Reason::Asked, None) | (Reason::Node, _) => server.until_writable().await,
            (Reason::Script | Reason::Aside, _) => server.scripts.until_next_look().await,
            (Reason::Asked, Some(Asked::Snapshot(_))) => sleep(SNAPSHOT_PAUSE).await,
            (Reason::Asked, Some(Asked::Backup(_))) => yield_now().await,
            (Reason::Swap, _) => sleep(TURN_PAUSE).await,
            (Reason::Data, _) => sleep(CATCH_UP_CHECK_INTERVAL).await,
            (Reason::Pause, _) => server.pause.until_over(now).await,
        }
    }
}
