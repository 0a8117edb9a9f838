//! Waiting for conditions.

use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};

/// How long a condition may take to become true. The deadline only ends tests that hang, so it is generous: with debug
/// builds on two loaded cores every condition was met within a few seconds.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// The pause between two checks.
const POLL: Duration = Duration::from_millis(2);

/// Calls `look` repeatedly until it returns a value, and returns that value.
///
/// An error of `look` counts as "not yet", because a region that is starting or cut off refuses connections. If the
/// deadline passes, the message includes the last error.
///
/// # Errors
/// If there is no value by the [`DEADLINE`]. The error names `what`.
pub fn until<T>(what: &str, mut look: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let start = Instant::now();
    loop {
        let looked = look();
        if let Ok(Some(found)) = looked {
            return Ok(found);
        }
        if start.elapsed() > DEADLINE {
            match looked {
                Err(error) => bail!("gave up after {} s of waiting until {what}: {error:#}", DEADLINE.as_secs()),
                Ok(_) => bail!("gave up after {} s of waiting until {what}", DEADLINE.as_secs()),
            }
        }
        thread::sleep(POLL);
    }
}

/// Runs `test`, and meanwhile repeats `step` in another thread, with a pause after each. One step comes before the
/// test.
///
/// # Errors
/// That of the first step that fails, or else that of the test.
///
/// # Panics
/// If a step or the test does.
pub fn meanwhile<T>(
    pause: Duration,
    mut step: impl FnMut() -> Result<()> + Send,
    test: impl FnOnce() -> Result<T>,
) -> Result<T> {
    step()?;
    thread::scope(|scope| {
        let (running, ended) = mpsc::channel::<()>();
        let steps = scope.spawn(move || {
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                step()?;
            }
            Ok(())
        });
        let result = test();
        drop(running);
        steps.join().expect("a step does not panic").and(result)
    })
}
