//! How the command is doing: its metrics and its health routes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use axum::{Router, http::StatusCode, routing::get};
use tokio::net::TcpListener;

use super::limits::{OWED_MAX, READY_LAG_MAX};

/// The names of the metrics; docs/metrics.md explains them.
#[expect(unreachable_pub, reason = "the manual's test finds public names")]
mod names {
    pub const FOLLOWING: &str = "meridian_invalidate_following";
    pub const LAG: &str = "meridian_invalidate_lag_seconds";
    pub const RETAINED: &str = "meridian_invalidate_retained_bytes";
    pub const DELETES: &str = "meridian_invalidate_deletes_total";
    pub const REFUSED: &str = "meridian_invalidate_refused_messages_total";
    pub const GAPS: &str = "meridian_invalidate_gaps_total";
    pub const PROBLEMS: &str = "meridian_invalidate_problems";
    pub const OWED: &str = "meridian_invalidate_sweep_owed_seconds";
}

/// See the module documentation.
#[derive(Clone)]
pub(super) struct Status(Arc<Mutex<State>>);

struct State {
    name: String,
    role: Role,
    /// All commits before this time are applied, and safe. At first it is the start.
    current: Instant,
    was_current: bool,
    retained: u64,
    deletes: u64,
    refused: u64,
    gaps: u64,
    problems: BTreeSet<String>,
    ledger: Option<String>,
    /// For each region: since when it owes a sweep, and whether the log has said so.
    owing: BTreeMap<String, Option<(Instant, bool)>>,
}

#[derive(PartialEq)]
enum Role {
    Starting,
    Sweeping,
    StandingBy,
    Following,
    Failing(String),
}

impl Status {
    pub(super) fn new(name: &str, only_sweeps: bool) -> Self {
        Self(Arc::new(Mutex::new(State {
            name: name.to_owned(),
            role: if only_sweeps { Role::Sweeping } else { Role::Starting },
            current: Instant::now(),
            was_current: false,
            retained: 0,
            deletes: 0,
            refused: 0,
            gaps: 0,
            problems: BTreeSet::new(),
            ledger: None,
            owing: BTreeMap::new(),
        })))
    }

    /// Returns whether the set-up was found in order once.
    pub(super) fn has_begun(&self) -> bool {
        self.state().role != Role::Starting
    }

    pub(super) fn note_standing_by(&self) {
        let mut state = self.state();
        if std::mem::replace(&mut state.role, Role::StandingBy) != Role::StandingBy {
            tracing::info!("another copy follows the log; standing by");
        }
        (state.current, state.was_current, state.retained) = (Instant::now(), false, 0);
    }

    pub(super) fn note_following(&self) {
        self.state().role = Role::Following;
    }

    /// Returns whether it has worked until now.
    pub(super) fn note_failure(&self, error: &str) -> bool {
        !matches!(std::mem::replace(&mut self.state().role, Role::Failing(error.to_owned())), Role::Failing(_))
    }

    pub(super) fn note_current(&self, at: Instant) {
        let mut state = self.state();
        (state.current, state.was_current) = (at, true);
    }

    pub(super) fn note_retained(&self, bytes: u64) {
        self.state().retained = bytes;
    }

    pub(super) fn note_deletes(&self, count: u64) {
        self.state().deletes += count;
    }

    pub(super) fn note_refused(&self) {
        self.state().refused += 1;
    }

    pub(super) fn note_gap(&self) {
        self.state().gaps += 1;
    }

    pub(super) fn note_problems(&self, problems: &BTreeSet<String>) {
        let former = std::mem::replace(&mut self.state().problems, problems.clone());
        problems.difference(&former).for_each(|problem| tracing::warn!(problem, "the database needs a change"));
    }

    pub(super) fn note_ledger(&self, refusal: Option<String>) {
        let mut state = self.state();
        if let Some(error) = refusal.as_ref().filter(|_| state.ledger.is_none()) {
            tracing::warn!(error, "no position is confirmed, and no sweep is ordered");
        }
        state.ledger = refusal;
    }

    /// Notes all regions, each with whether it owes a sweep.
    pub(super) fn note_owing(&self, regions: impl Iterator<Item = (bool, String)>) {
        let mut state = self.state();
        let former = std::mem::take(&mut state.owing);
        for (owes, region) in regions {
            let (since, was_told) = former.get(&region).copied().flatten().unwrap_or((Instant::now(), false));
            let is_late = since.elapsed() > OWED_MAX;
            if owes && is_late && !was_told {
                tracing::warn!(region, "a region still has keys that must end: add it to --to, or run a copy there");
            }
            state.owing.insert(region, owes.then_some((since, is_late)));
        }
    }

    /// Serves the routes, if there is a listener.
    pub(super) async fn serve(&self, listener: Option<TcpListener>) -> io::Result<()> {
        let Some(listener) = listener else { return Ok(()) };
        let (for_metrics, for_health) = (self.clone(), self.clone());
        let routes = Router::new()
            .route("/metrics", get(async move || for_metrics.state().metrics()))
            .route("/health/live", get(async || "alive\n"))
            .route("/health/ready", get(async move || for_health.state().readiness()));
        axum::serve(listener, routes).await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn readiness(&self) -> (StatusCode, String) {
        let (is_ready, text) = match (&self.role, self.problems.iter().chain(&self.ledger).next()) {
            (Role::Starting, _) => (false, "starting"),
            (Role::Sweeping, _) => (true, "waiting for sweeps"),
            (Role::StandingBy, _) => (true, "standing by"),
            (Role::Failing(reason), _) | (_, Some(reason)) => (false, reason.as_str()),
            _ if self.was_current && self.current.elapsed() <= READY_LAG_MAX => (true, "following"),
            _ => (false, "catching up"),
        };
        (if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, format!("{text}\n"))
    }

    fn metrics(&self) -> String {
        let (name, mut text) = (&self.name, String::new());
        let lag = if matches!(self.role, Role::Sweeping | Role::StandingBy) {
            0.0
        } else {
            self.current.elapsed().as_secs_f64()
        };
        let problems = self.problems.len() + usize::from(self.ledger.is_some());
        // Writing to a string cannot fail.
        for (metric, value) in [
            (names::FOLLOWING, f64::from(self.role == Role::Following)),
            (names::LAG, lag),
            (names::RETAINED, self.retained as f64),
            (names::DELETES, self.deletes as f64),
            (names::REFUSED, self.refused as f64),
            (names::GAPS, self.gaps as f64),
            (names::PROBLEMS, problems as f64),
        ] {
            let kind = if metric.ends_with("_total") { "counter" } else { "gauge" };
            _ = writeln!(text, "# TYPE {metric} {kind}\n{metric}{{slot=\"{name}\"}} {value}");
        }
        _ = writeln!(text, "# TYPE {} gauge", names::OWED);
        for (region, since) in &self.owing {
            let seconds = since.map_or(0.0, |(since, _)| since.elapsed().as_secs_f64());
            _ = writeln!(text, "{}{{slot=\"{name}\",peer={region:?}}} {seconds}", names::OWED);
        }
        text
    }
}
