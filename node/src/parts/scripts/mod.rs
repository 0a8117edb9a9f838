//! Scripts: those that this node knows by their digest, and those that have been running for long.
//!
//! # Which stripes a script needs
//! A script may name its keys or not, as in Redis. So the first run of a script holds all stripes. If it touches only
//! the keys that it was given, later runs hold only the stripes of these. A script that touches others holds all
//! stripes for good. If a script does so only after many runs, it begins again with all stripes, unless it has written
//! already; then it waits for the missing ones.
//!
//! # Long runs
//! A script keeps its stripes and its worker until it ends. So scripts that may take long run
//! [aside](crate::serving::aside), on a worker without connections:
//! - the first run of a script, but not of a function, whose local variables belong to its worker;
//! - a run that has taken [`SCRIPT_LONG`] and written nothing, which begins again there;
//! - a run that is about to make its first write, if it is the first run of a function, has very many arguments, or
//!   has called KEYS or SCAN. It begins again there, too;
//! - every transaction with a script;
//! - the runs after a long one, and after one that has listed keys and written.
//!
//! Other workers let requests for the stripes of such a run wait instead of blocking, and refuse them with BUSY once it
//! has exceeded `busy-reply-threshold`. Any other script that was always short may still write and then take long. Its
//! worker is silent then, so new connections go to a spare worker.
//!
//! [`SCRIPT_LONG`]: crate::limits::SCRIPT_LONG

mod cache;

use std::{
    sync::{
        Arc, Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use node_store::{SharedStripeSet, StripeSet};
use script::{Script, ScriptError};
use tokio::{sync::Notify, time::timeout};

use self::cache::Cache;
use crate::{
    limits::{SCRIPT_POLL, SCRIPT_PROBATION_RUNS},
    parts::failure::Failure,
};

/// The scripts of a node. See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    known: RwLock<Cache>,
    /// Rises when scripts are forgotten, so that each worker forgets what it has compiled.
    generation: AtomicU64,
    long: Mutex<Long>,
    /// Whether there is a long run or a reservation.
    is_any_long: AtomicBool,
    /// Whether a reservation has made a request wait.
    has_delayed: AtomicBool,
    /// Notified when stripes may be free again.
    released: Notify,
}

/// What holds stripes for long, or may do so.
#[derive(Debug, Default)]
struct Long {
    runs: Vec<Arc<LongRun>>,
    /// The stripes of the request that runs aside.
    reserved: StripeSet,
}

/// Reserves stripes until it is dropped.
pub(crate) struct Reservation<'s>(&'s Scripts);

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.0.narrow_reservation(StripeSet::NONE);
    }
}

/// A script that the node knows.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) script: Script,
    pub(crate) reached: Reached,
    /// Whether a client has loaded it with SCRIPT LOAD.
    is_loaded: AtomicBool,
    /// Whether it was found by its digest since scripts were last dropped.
    is_called: AtomicBool,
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

/// What the runs of a script or a function have touched so far, and how long they took.
#[derive(Debug, Default)]
pub(crate) struct Reached {
    reach: AtomicU8,
    /// How many more short runs it takes until it no longer runs aside.
    probation: AtomicU8,
}

impl Reached {
    /// Returns whether a recent run was long.
    pub(crate) fn was_long(&self) -> bool {
        self.probation.load(Relaxed) > 0
    }

    /// Records whether a run was long.
    pub(crate) fn note_length(&self, is_long: bool) {
        if is_long || self.was_long() {
            let left = if is_long { SCRIPT_PROBATION_RUNS } else { self.probation.load(Relaxed).saturating_sub(1) };
            self.probation.store(left, Relaxed);
        }
    }

    /// Returns which keys it touches.
    pub(crate) fn get(&self) -> Reach {
        match self.reach.load(Relaxed) {
            0 => Reach::Unknown,
            1 => Reach::Keys,
            _ => Reach::Anything,
        }
    }

    /// Records what a run has touched. A script that has touched other keys once may do so again.
    pub(crate) fn note(&self, reach: Reach) {
        if self.reach.load(Relaxed) < reach as u8 {
            self.reach.fetch_max(reach as u8, Relaxed);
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
        if let Some(known) = self.known.read().unwrap_or_else(PoisonError::into_inner).get(script.digest()) {
            return Ok(known.clone());
        }
        check(&script)?;
        let (is_loaded, is_called) = Default::default();
        let known = Arc::new(Known { script, reached: Reached::default(), is_loaded, is_called });
        self.change_cache(|cache| cache.add(&known));
        Ok(known)
    }

    /// Counts a script among those that came with SCRIPT LOAD.
    pub(crate) fn keep(&self, known: &Arc<Known>) {
        self.change_cache(|cache| cache.load(known));
    }

    /// Changes the cache. `change` returns whether it has dropped scripts.
    fn change_cache(&self, change: impl FnOnce(&mut Cache) -> bool) {
        if change(&mut self.known.write().unwrap_or_else(PoisonError::into_inner)) {
            self.generation.fetch_add(1, Relaxed);
        }
    }

    /// Returns the script with this digest, in lower case, if the node knows it.
    pub(crate) fn find(&self, digest: &str) -> Option<Arc<Known>> {
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner).get(digest)?.clone();
        known.is_called.store(true, Relaxed);
        Some(known)
    }

    /// Forgets all scripts.
    pub(crate) fn flush(&self) {
        *self.known.write().unwrap_or_else(PoisonError::into_inner) = Cache::default();
        self.generation.fetch_add(1, Relaxed);
    }

    /// Returns a number that rises when scripts are forgotten.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    /// Returns how many scripts the node knows, and the bytes that they take.
    pub(crate) fn size(&self) -> (usize, usize) {
        self.known.read().unwrap_or_else(PoisonError::into_inner).size()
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
    /// The stripes that it holds.
    pub(crate) stripes: SharedStripeSet,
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
    /// Returns whether any script has been running for long, or may do so.
    #[inline]
    pub(crate) fn is_any_long(&self) -> bool {
        self.is_any_long.load(Relaxed)
    }

    /// Returns whether any script has been running for long.
    pub(crate) fn has_long_run(&self) -> bool {
        self.is_any_long() && !self.long().is_empty()
    }

    /// Returns the scripts that have been running for long.
    pub(crate) fn long(&self) -> Vec<Arc<LongRun>> {
        self.long.lock().unwrap_or_else(PoisonError::into_inner).runs.clone()
    }

    /// Announces a script that has been running for long.
    pub(crate) fn begin_long(&self, run: Arc<LongRun>) {
        self.change_long(|long| long.runs.push(run));
    }

    /// Removes such a script when it has ended.
    pub(crate) fn end_long(&self, run: &Arc<LongRun>) {
        self.change_long(|long| long.runs.retain(|other| !Arc::ptr_eq(other, run)));
        self.released.notify_waiters();
    }

    /// Reserves all stripes for the request that is about to run aside.
    pub(crate) fn reserve(&self) -> Reservation<'_> {
        self.change_long(|long| long.reserved = StripeSet::ALL);
        Reservation(self)
    }

    /// Gives up the reservation of all stripes but these.
    pub(crate) fn narrow_reservation(&self, stripes: StripeSet) {
        self.change_long(|long| long.reserved = long.reserved.and(stripes));
        self.released.notify_waiters();
    }

    /// Returns whether a reservation has made a request wait since the last call.
    pub(crate) fn take_has_delayed(&self) -> bool {
        self.has_delayed.swap(false, Relaxed)
    }

    fn change_long(&self, change: impl FnOnce(&mut Long)) {
        let mut long = self.long.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut long);
        self.is_any_long.store(!long.reserved.is_empty() || !long.runs.is_empty(), Relaxed);
    }

    /// Returns whether a long script that waits for nothing holds one of these stripes.
    pub(crate) fn is_working_in(&self, stripes: StripeSet) -> bool {
        self.long().iter().any(|run| run.stripes.load().meets(stripes) && !run.waits.load(Relaxed))
    }

    /// Returns what a request for these stripes has to do while a script holds one of them.
    pub(crate) fn obstacle(&self, stripes: StripeSet, now: Duration, busy_after: Duration) -> Option<Obstacle> {
        let long = self.long.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(run) = long.runs.iter().find(|run| run.stripes.load().meets(stripes)) else {
            // The reserving request may wait for a long run elsewhere, and must not hold up more than that does.
            let is_reserved = long.reserved.meets(stripes) && long.runs.is_empty();
            self.has_delayed.fetch_or(is_reserved, Relaxed);
            return is_reserved.then_some(Obstacle::Wait);
        };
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

    /// Waits a moment if any script holds stripes for long.
    pub(crate) async fn until_next_look(&self) {
        let released = self.released.notified();
        if self.is_any_long() {
            _ = timeout(SCRIPT_POLL, released).await;
        }
    }
}
