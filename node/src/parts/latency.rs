//! The latency monitor, for the LATENCY command: which events took long, and when.
//!
//! It records events that take at least `latency-monitor-threshold`; by default it is off. For each kind of event it
//! keeps the last [`LATENCY_SAMPLES`] seconds with such an event, each with the longest event of that second, as in
//! Redis.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use clock::Now;

use crate::limits::LATENCY_SAMPLES;

/// The longest event of a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) unix_seconds: u64,
    pub(crate) ms: u64,
}

/// The recorded data of one kind of event.
#[derive(Clone, Debug, Default)]
pub(crate) struct Event {
    /// Oldest first, never empty.
    pub(crate) samples: VecDeque<Sample>,
    /// The longest event so far.
    pub(crate) max_ms: u64,
}

/// The latency monitor. See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct LatencyMonitor(Mutex<BTreeMap<&'static str, Event>>);

impl LatencyMonitor {
    /// Records an event. The caller has already compared it with the threshold.
    pub(crate) fn note(&self, name: &'static str, now: Now, took: Duration) {
        let (unix_seconds, ms) = (now.unix_ms() / 1_000, took.as_millis() as u64);
        let mut events = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let event = events.entry(name).or_default();
        event.max_ms = event.max_ms.max(ms);
        match event.samples.back_mut() {
            Some(last) if last.unix_seconds == unix_seconds => last.ms = last.ms.max(ms),
            _ => {
                event.samples.push_back(Sample { unix_seconds, ms });
                if event.samples.len() > LATENCY_SAMPLES {
                    event.samples.pop_front();
                }
            }
        }
    }

    /// Returns all kinds of events, by name.
    pub(crate) fn events(&self) -> BTreeMap<&'static str, Event> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Removes the named events, or all if there are no names. Returns how many were removed.
    pub(crate) fn reset(&self, names: &[&[u8]]) -> usize {
        let mut events = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let before = events.len();
        events.retain(|name, _| {
            !names.is_empty() && !names.iter().any(|wanted| wanted.eq_ignore_ascii_case(name.as_bytes()))
        });
        before - events.len()
    }
}
