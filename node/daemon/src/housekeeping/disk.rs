//! The state directory of a running node, and the clock's mark in it.

use std::{
    io,
    sync::{Mutex, MutexGuard, PoisonError},
};

use clock::{HighWater, State, Time};
use meridian_node::{machine::process::SpareFiles, parts::mark::Failure, server::Server};

use crate::state::{StateDir, StateDirError};

/// The state directory, shared by both threads of housekeeping. Neither waits for a stripe while it holds the lock.
pub(crate) struct Disk(Mutex<Kept>);

/// What the lock protects.
pub(super) struct Kept {
    pub(super) dir: StateDir,
    marks: HighWater,
    /// Whether the mark goes back as soon as the clocks of all stripes can be read.
    goes_back: bool,
    /// Spare files for writes to the state directory.
    spares: SpareFiles,
}

impl Disk {
    pub(super) fn new(dir: StateDir) -> Self {
        let marks = HighWater::resume(dir.state().mark);
        Self(Mutex::new(Kept { dir, marks, goes_back: false, spares: SpareFiles::new() }))
    }

    /// Returns the state that was written last.
    pub(crate) fn state(&self) -> State {
        self.lock().dir.state()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kept {
    /// Persists a state, and lets workers stamp up to its mark.
    pub(super) fn write(&mut self, server: &Server, state: State) -> Result<(), StateDirError> {
        self.spares.lend(|| self.dir.write(state), io_error)?;
        self.marks.persisted(state.mark);
        if server.mark.advance(self.marks.mark()).is_some() {
            tracing::info!("the state directory can be written again, and this node accepts writes again");
        }
        Ok(())
    }

    /// Persists a new mark if it is due. Skips stripes that are locked: their stamps only count up meanwhile, and one
    /// change has one stamp however long it takes.
    pub(super) fn keep_mark(&mut self, server: &Server) {
        self.goes_back |= server.mark.goes_back();
        let (store, now) = (&server.store, server.clock.now());
        let (mut reached, mut is_all) = (server.mark.wanted(), true);
        for index in 0..store.stripes() {
            match store.try_lock(index) {
                Some(mut stripe) => reached = reached.max(stripe.watermark(now.wall)),
                None => is_all = false,
            }
        }
        if self.goes_back && is_all {
            (self.marks, self.goes_back) = (HighWater::resume(Time::ZERO), false);
        }
        let Some(mark) = self.marks.poll(now.wall.after(self.dir.mark_lead()), reached) else { return };
        // After an error the next round tries again.
        if let Err(error) = self.write(server, State { mark, ..self.dir.state() }) {
            // In a cluster a replica may take over; `step_aside` decides that.
            let refuses = !server.cluster.is_enabled;
            if server.mark.fail(Failure { reason: cause(&error), refuses }) {
                tracing::error!(%error, "the state directory cannot be written: this node will refuse writes until \
                                         it can");
            }
        }
    }
}

/// Returns the cause of an error for clients, which do not need to know paths.
fn cause(error: &StateDirError) -> String {
    io_error(error).map_or_else(|| error.to_string(), ToString::to_string)
}

const fn io_error(error: &StateDirError) -> Option<&io::Error> {
    match error {
        StateDirError::Io { error, .. } => Some(error),
        _ => None,
    }
}
