//! Notifications to a service manager. systemd starts dependent units once this process is ready, and shows why it is
//! not ready yet.
//!
//! The environment of a unit with `Type=notify` names the socket. Without it, nothing is sent.

use sd_notify::NotifyState;

/// What the service manager knows so far.
#[derive(Debug, Default)]
pub(crate) struct Service {
    is_ready: bool,
    status: String,
}

impl Service {
    /// Returns whether the service manager was notified that this process is ready. That happens once.
    pub(crate) const fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// Reports the state of the process. A process that `waits` for an operator has started as far as it can, so it
    /// counts as ready.
    pub(crate) fn tell(&mut self, readiness: Result<(), String>, waits: bool) {
        let is_ready = readiness.is_ok() || waits;
        let status = readiness.err().unwrap_or_default();
        if is_ready {
            tell(&[NotifyState::Ready, NotifyState::Status(&status)]);
        } else if status != self.status {
            tell(&[NotifyState::Status(&status)]);
        }
        (self.is_ready, self.status) = (is_ready, status);
    }
}

/// Reports that this process is stopping, which may take a while.
pub(crate) fn notify_stopping() {
    tell(&[NotifyState::Stopping]);
}

fn tell(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::debug!(%error, "cannot notify the service manager");
    }
}
