//! Scripts: those that this node knows by their digest, and those that have been running for long.
//!
//! # Which stripes a script needs
//! A script may name its keys or not, as in Redis. So the first run of a script holds all stripes. If it touches only
//! the keys that it was given, later runs hold only the stripes of these. A script that touches others holds all
//! stripes for good. If a script does so only after many runs, it begins again with all stripes, unless it has written
//! already; then it waits for the missing ones.
//!
//! # Long runs
//! A script that runs for long keeps its stripes, and its worker. After [`SCRIPT_LONG`] the other workers know of it:
//! they let requests for these stripes wait instead of blocking, and refuse them with BUSY once the script has exceeded
//! `busy-reply-threshold`. New connections go to a spare worker, so that SCRIPT KILL always reaches the node.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use script::{Script, ScriptError};
use tokio::time::sleep;

use crate::{
    command::Failure,
    limits::{SCRIPT_BYTES_MAX, SCRIPT_POLL},
};

/// The scripts of a node. See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    known: RwLock<Library>,
    /// Rises when scripts are forgotten, so that each worker forgets what it has compiled.
    generation: AtomicU64,
    long: Mutex<Vec<Arc<LongRun>>>,
    is_any_long: AtomicBool,
}

/// The scripts by digest.
#[derive(Debug, Default)]
struct Library {
    by_digest: HashMap<Box<str>, Arc<Known>>,
    /// The digests of scripts that came with EVAL, oldest first. They are dropped first, since their clients send them
    /// again.
    passing: VecDeque<Box<str>>,
    bytes: usize,
}

/// A script that the node knows.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) script: Script,
    pub(crate) reached: Reached,
    /// Whether a client has loaded it with SCRIPT LOAD.
    is_loaded: AtomicBool,
}

/// Which keys a script or a function touches, as far as is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Reach {
    /// It has not run yet.
    Unknown,
    /// Only the keys that it is given.
    Keys,
    /// Others as well.
    Anything,
}

/// What the runs of a script or a function have touched so far.
#[derive(Debug, Default)]
pub(crate) struct Reached(AtomicU8);

impl Reached {
    /// Returns which keys it touches.
    pub(crate) fn get(&self) -> Reach {
        match self.0.load(Relaxed) {
            0 => Reach::Unknown,
            1 => Reach::Keys,
            _ => Reach::Anything,
        }
    }

    /// Records what a run has touched. A script that has touched other keys once may do so again.
    pub(crate) fn note(&self, reach: Reach) {
        if self.0.load(Relaxed) < reach as u8 {
            self.0.fetch_max(reach as u8, Relaxed);
        }
    }
}

impl Scripts {
    /// Returns the script with this text. If the node does not know it, it is added once it has passed `check`.
    ///
    /// # Errors
    /// That of `check`, or the first line names an unknown engine or flag.
    pub(crate) fn with_text(
        &self,
        text: &[u8],
        check: impl FnOnce(&Script) -> Result<(), ScriptError>,
    ) -> Result<Arc<Known>, ScriptError> {
        let script = Script::new(text)?;
        if let Some(known) = self.find(script.digest()) {
            return Ok(known);
        }
        check(&script)?;
        let known = Arc::new(Known { script, reached: Reached::default(), is_loaded: AtomicBool::new(false) });
        let mut library = self.known.write().unwrap_or_else(PoisonError::into_inner);
        library.bytes += text.len();
        library.by_digest.insert(known.script.digest().into(), known.clone());
        library.passing.push_back(known.script.digest().into());
        let mut has_dropped = false;
        while library.bytes > SCRIPT_BYTES_MAX
            && let Some(oldest) = library.passing.pop_front()
        {
            let is_loaded = library.by_digest.get(&oldest).is_some_and(|known| known.is_loaded.load(Relaxed));
            if !is_loaded && let Some(dropped) = library.by_digest.remove(&oldest) {
                library.bytes -= dropped.script.body().len();
                has_dropped = true;
            }
        }
        drop(library);
        if has_dropped {
            self.generation.fetch_add(1, Relaxed);
        }
        Ok(known)
    }

    /// Keeps a script until SCRIPT FLUSH.
    pub(crate) fn keep(&self, known: &Known) {
        known.is_loaded.store(true, Relaxed);
    }

    /// Returns the script with this digest, in lower case, if the node knows it.
    pub(crate) fn find(&self, digest: &str) -> Option<Arc<Known>> {
        self.known.read().unwrap_or_else(PoisonError::into_inner).by_digest.get(digest).cloned()
    }

    /// Forgets all scripts.
    pub(crate) fn flush(&self) {
        *self.known.write().unwrap_or_else(PoisonError::into_inner) = Library::default();
        self.generation.fetch_add(1, Relaxed);
    }

    /// Returns a number that rises when scripts are forgotten.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    /// Returns how many scripts the node knows, and the bytes of their texts.
    pub(crate) fn size(&self) -> (usize, usize) {
        let library = self.known.read().unwrap_or_else(PoisonError::into_inner);
        (library.by_digest.len(), library.bytes)
    }
}

/// A script that has been running for long.
#[derive(Debug)]
pub(crate) struct LongRun {
    /// When it began, on the monotonic clock.
    pub(crate) since: Duration,
    /// The request, for FUNCTION STATS.
    pub(crate) request: Vec<Vec<u8>>,
    /// The name of the function; `None` for a script.
    pub(crate) function: Option<String>,
    /// The stripes that it holds, as bits.
    pub(crate) stripes: AtomicU64,
    pub(crate) has_written: AtomicBool,
    pub(crate) is_killed: AtomicBool,
    /// Whether it waits for further stripes.
    pub(crate) waits: AtomicBool,
}

/// What a request for a stripe of a long run does.
pub(crate) enum Obstacle {
    /// It waits.
    Wait,
    /// It is refused.
    Busy(Failure),
}

/// Why a script cannot be killed.
pub(crate) enum Unkillable {
    /// None runs for long.
    None,
    /// It has written.
    HasWritten,
}

impl Scripts {
    /// Returns whether any script has been running for long.
    #[inline]
    pub(crate) fn is_any_long(&self) -> bool {
        self.is_any_long.load(Relaxed)
    }

    /// Returns the scripts that have been running for long.
    pub(crate) fn long(&self) -> Vec<Arc<LongRun>> {
        self.long.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Announces a script that has been running for long.
    pub(crate) fn begin_long(&self, run: Arc<LongRun>) {
        let mut long = self.long.lock().unwrap_or_else(PoisonError::into_inner);
        long.push(run);
        self.is_any_long.store(true, Relaxed);
    }

    /// Removes such a script when it has ended.
    pub(crate) fn end_long(&self, run: &Arc<LongRun>) {
        let mut long = self.long.lock().unwrap_or_else(PoisonError::into_inner);
        long.retain(|other| !Arc::ptr_eq(other, run));
        self.is_any_long.store(!long.is_empty(), Relaxed);
    }

    /// Returns whether a long script that waits for nothing holds one of these stripes.
    pub(crate) fn is_working_in(&self, stripes: u64) -> bool {
        self.long().iter().any(|run| run.stripes.load(Relaxed) & stripes != 0 && !run.waits.load(Relaxed))
    }

    /// Returns what a request for these stripes has to do while a script holds one of them.
    pub(crate) fn obstacle(&self, stripes: u64, now: Duration, busy_after: Duration) -> Option<Obstacle> {
        let long = self.long();
        let run = long.iter().find(|run| run.stripes.load(Relaxed) & stripes != 0)?;
        if now.saturating_sub(run.since) < busy_after {
            return Some(Obstacle::Wait);
        }
        let kill = if run.function.is_some() { "FUNCTION KILL" } else { "SCRIPT KILL" };
        let text = format!("BUSY Redis is busy running a script. You can only call {kill} or SHUTDOWN NOSAVE.");
        Some(Obstacle::Busy(text.into()))
    }

    /// Ends the scripts, or the functions, that have been running for long and have written nothing.
    pub(crate) fn kill(&self, functions: bool) -> Result<(), Unkillable> {
        let long = self.long();
        let mut wanted = long.iter().filter(|run| run.function.is_some() == functions).peekable();
        if wanted.peek().is_none() {
            return Err(Unkillable::None);
        }
        let harmless: Vec<_> = wanted.filter(|run| !run.has_written.load(Relaxed)).collect();
        harmless.iter().for_each(|run| run.is_killed.store(true, Relaxed));
        if harmless.is_empty() { Err(Unkillable::HasWritten) } else { Ok(()) }
    }

    /// Waits a moment if any script has been running for long.
    pub(crate) async fn until_next_look(&self) {
        if self.is_any_long() {
            sleep(SCRIPT_POLL).await;
        }
    }
}
