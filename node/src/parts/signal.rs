//! Wakes a client that a blocking command has made wait.

use std::{
    sync::{Arc, OnceLock},
    task::Wake,
};

use node_protocol::{
    command_table::CommandId,
    resp::{Args, ArgsBuf},
};
use tokio::sync::Notify;

/// Wakes a blocked client.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    changed: Notify,
    /// Set by CLIENT UNBLOCK: whether the client gets an error.
    unblocked: OnceLock<bool>,
    /// The request, if it waits at another node.
    pub(crate) forwarded: Option<(CommandId, ArgsBuf)>,
}

impl Signal {
    /// Creates the signal for a request that the proxy forwards.
    pub(crate) fn of_forwarded(command: CommandId, args: Args<'_>) -> Self {
        Self { forwarded: Some((command, args.into())), ..Self::default() }
    }

    /// Ends the wait, with an error or as its timeout does.
    pub(crate) fn unblock(&self, fails: bool) {
        _ = self.unblocked.set(fails);
        self.changed.notify_one();
    }

    /// Returns whether the client gets an error, once the wait is ended.
    pub(crate) fn unblocked(&self) -> Option<bool> {
        self.unblocked.get().copied()
    }

    /// Sleeps until the client is woken or the wait is ended.
    pub(crate) async fn until_woken(&self) {
        self.changed.notified().await;
    }

    /// Sleeps until the wait is ended.
    pub(crate) async fn until_unblocked(&self) {
        while self.unblocked().is_none() {
            self.until_woken().await;
        }
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.changed.notify_one();
    }
}
