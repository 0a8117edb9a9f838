//! CLIENT PAUSE: delays all commands, or all writes, for a while.
//!
//! A connection affected by a pause keeps its request and waits for `Pause::until_over`. The check before each
//! command is one load of a number that rarely changes.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::sync::Notify;

/// Which commands are paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Paused {
    /// No commands.
    Nothing,
    /// Commands that write.
    Writes,
    /// All commands.
    All,
}

/// The state of CLIENT PAUSE. See the module documentation.
#[derive(Debug)]
pub struct Pause {
    scope: AtomicU8,
    /// When the pause ends, on the monotonic clock.
    end: Mutex<Duration>,
    changed: Notify,
}

impl Default for Pause {
    fn default() -> Self {
        Self { scope: AtomicU8::new(Paused::Nothing as u8), end: Mutex::default(), changed: Notify::new() }
    }
}

impl Pause {
    /// Returns whether the [scope](Self::scope) has any command, in fewer instructions.
    #[inline]
    pub(crate) fn is_any(&self) -> bool {
        self.scope.load(Relaxed) != 0
    }

    /// Returns which commands are paused. A pause whose time is over still counts until [`expire`](Self::expire) is
    /// called.
    #[inline]
    pub fn scope(&self) -> Paused {
        match self.scope.load(Relaxed) {
            0 => Paused::Nothing,
            scope => {
                std::hint::cold_path();
                if scope == 1 { Paused::Writes } else { Paused::All }
            }
        }
    }

    /// Begins a pause, or extends the current one in scope and time, as Redis does.
    pub(crate) fn begin(&self, scope: Paused, end: Duration) {
        let mut until = self.end.lock().unwrap_or_else(PoisonError::into_inner);
        *until = if self.scope() == Paused::Nothing { end } else { end.max(*until) };
        self.scope.store(self.scope().max(scope) as u8, Relaxed);
    }

    /// Ends the pause, if there is one.
    pub(crate) fn end(&self) {
        self.scope.store(Paused::Nothing as u8, Relaxed);
        self.changed.notify_waiters();
    }

    /// Ends the pause if its time is over.
    pub fn expire(&self, now: Duration) {
        if self.scope() != Paused::Nothing && self.left(now).is_zero() {
            self.end();
        }
    }

    /// Waits until there is no pause. `now` reads the monotonic clock.
    pub(crate) async fn until_over(&self, now: impl Fn() -> Duration) {
        loop {
            let changed = self.changed.notified();
            self.expire(now());
            if self.scope() == Paused::Nothing {
                return;
            }
            // After the timeout the loop checks again, because the pause may have been extended.
            let _ = tokio::time::timeout(self.left(now()), changed).await;
        }
    }

    fn left(&self, now: Duration) -> Duration {
        self.end.lock().unwrap_or_else(PoisonError::into_inner).saturating_sub(now)
    }
}
