//! Keeps the latest messages of the log for the console. At these levels they name no key.

use std::{
    collections::VecDeque,
    fmt::{self, Write as _},
    sync::{Mutex, PoisonError},
    time::UNIX_EPOCH,
};

use serde::Serialize;
use tracing::{Level, Subscriber, field::Field};
use tracing_subscriber::{Layer, layer::Context};

/// Policy: a new event replaces the oldest.
const EVENTS_MAX: usize = 12;

/// Policy: longer details are cut.
const DETAILS_CHARACTERS_MAX: usize = 200;

static LATEST: Mutex<VecDeque<Event>> = Mutex::new(VecDeque::new());

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Event {
    unix_ms: u64,
    is_warning: bool,
    message: String,
    details: String,
}

/// Returns the latest events of this process, the oldest first.
pub(crate) fn latest() -> VecDeque<Event> {
    LATEST.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// The layer that keeps them.
pub(super) struct Keeper;

impl<S: Subscriber> Layer<S> for Keeper {
    fn on_event(&self, logged: &tracing::Event<'_>, _: Context<'_, S>) {
        let (level, target) = (*logged.metadata().level(), logged.metadata().target());
        // What single clients do would push out all else.
        if level > Level::INFO || level == Level::INFO && target.starts_with("meridian_node::serving") {
            return;
        }
        let unix_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        let mut event = Event { unix_ms, is_warning: level < Level::INFO, ..Event::default() };
        logged.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            // Writing to a string cannot fail.
            _ = match field.name() {
                "message" => write!(event.message, "{value:?}"),
                name => write!(event.details, "{name}={value:?} "),
            };
        });
        event.details = event.details.trim_end().chars().take(DETAILS_CHARACTERS_MAX).collect();
        let mut latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner);
        latest.retain(|earlier| (&earlier.message, &earlier.details) != (&event.message, &event.details));
        if latest.len() == EVENTS_MAX {
            latest.pop_front();
        }
        latest.push_back(event);
    }
}
