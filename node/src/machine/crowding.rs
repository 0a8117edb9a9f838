//! How long threads wait for a processor. Linux counts that; on other systems they seem never to wait.

use std::{
    fs::File,
    os::unix::fs::FileExt,
    sync::{Mutex, PoisonError},
    time::Duration,
};

/// The statistics of some threads, each with its total wait at the last look.
#[derive(Debug, Default)]
pub(crate) struct Crowding(Mutex<Vec<(File, Duration)>>);

impl Crowding {
    /// Adds the calling thread.
    pub(crate) fn watch_this_thread(&self) {
        let Ok(file) = File::open("/proc/thread-self/schedstat") else { return };
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(waited(&file).map(|total| (file, total)));
    }

    /// Returns the longest time that one of the threads has waited since the last call.
    pub(crate) fn take_longest(&self) -> Duration {
        let since_last = |(file, last): &mut (File, Duration)| {
            waited(file).map(|total| total.saturating_sub(std::mem::replace(last, total)))
        };
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter_mut()
            .filter_map(since_last)
            .max()
            .unwrap_or_default()
    }
}

/// Reads the second of three numbers: nanoseconds on a processor, nanoseconds in its queue, and turns.
fn waited(file: &File) -> Option<Duration> {
    let mut text = [0; 64];
    let length = file.read_at(&mut text, 0).ok()?;
    str::from_utf8(&text[..length]).ok()?.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
}
