//! The state that all parts of a run share: the lab, the time, and the observations so far.
//!
//! A run lives in one task, so the shared state needs no locks, only cells that are never borrowed across an await.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use node_cluster::ClusterMap;
use operator::terminal::{Line, Screen, Style};
use scenario::{
    Scenario,
    history::{History, Loss, RegionIndex, Skew},
};
use tokio::time::Instant;

use super::super::{cluster::Cluster, plan::Plan};

/// One run of a scenario.
#[derive(Debug)]
pub(super) struct Run<'a> {
    pub(super) scenario: &'a Scenario,
    pub(super) plan: &'a Plan,
    pub(super) clusters: &'a [Option<Cluster>],
    pub(super) seed: u64,
    /// When the load began.
    started: Instant,
    pub(super) history: RefCell<History>,
    /// The processes that do not run, or are stopped.
    pub(super) down: RefCell<BTreeSet<String>>,
    /// The processes that are cut off or slow.
    pub(super) impaired: RefCell<BTreeSet<String>>,
    /// Whether any process has ever been down or impaired.
    pub(super) has_failed_process: Cell<bool>,
    /// The losses that are not over yet, by their index in the history, each with the time from which it can end.
    pub(super) open_losses: RefCell<Vec<(usize, Duration)>>,
    pub(super) samples: RefCell<Vec<Sample>>,
    /// The latest map of each region, and when the last look that found it began.
    pub(super) maps: RefCell<BTreeMap<RegionIndex, (Duration, ClusterMap)>>,
    /// The events of the run with their times, for the trace.
    pub(super) events: RefCell<Vec<(Duration, String)>>,
    /// The claims of the timeline.
    pub(super) claims: RefCell<Vec<scenario::verdict::Claim>>,
    /// The alerts that have fired, and whether each still does.
    pub(super) fired: RefCell<BTreeMap<String, bool>>,
    /// Whether the load has ended.
    pub(super) is_over: Cell<bool>,
    screen: RefCell<Option<Screen>>,
}

/// The state of the links at one moment.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: Duration,
    /// The lag of each link in seconds, by the places of its regions; `None` if it is unknown.
    pub(super) lags: BTreeMap<(RegionIndex, RegionIndex), Option<f64>>,
}

impl<'a> Run<'a> {
    /// Starts the time of a run.
    pub(super) fn new(scenario: &'a Scenario, plan: &'a Plan, clusters: &'a [Option<Cluster>], seed: u64) -> Self {
        let skews = scenario.regions.iter().map(|region| {
            let ms = region.clock.map_or(0, |offset| offset.as_nanos() / 1_000_000);
            Skew { least_ms: ms.min(0), most_ms: ms.max(0), back_ms: 0 }
        });
        let judged = scenario.judged();
        let places = (0..).map(RegionIndex).zip(&plan.regions);
        let is_judged = |name: &str| judged.iter().any(|judged| judged.as_str() == name);
        let history = History {
            regions: plan.regions.iter().map(|region| region.name.clone()).collect(),
            judged: places.filter(|(_, region)| is_judged(&region.name)).map(|(place, _)| place).collect(),
            skews: skews.collect(),
            max_drift: max_drift(scenario),
            ..History::default()
        };
        Self {
            scenario,
            plan,
            clusters,
            seed,
            started: Instant::now(),
            history: RefCell::new(history),
            down: RefCell::default(),
            impaired: RefCell::default(),
            has_failed_process: Cell::new(false),
            open_losses: RefCell::default(),
            samples: RefCell::default(),
            maps: RefCell::default(),
            events: RefCell::default(),
            claims: RefCell::default(),
            fired: RefCell::default(),
            is_over: Cell::new(false),
            screen: RefCell::default(),
        }
    }

    /// Sets the screen on which events are shown.
    pub(super) fn show_on(&self, screen: Option<Screen>) {
        *self.screen.borrow_mut() = screen;
    }

    /// Returns the time since the run began.
    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the time of an instant in the run.
    pub(super) fn time_of(&self, moment: Instant) -> Duration {
        moment.saturating_duration_since(self.started)
    }

    /// Returns the instant of a time in the run.
    pub(super) fn moment(&self, time: Duration) -> Instant {
        self.started + time
    }

    /// Returns whether a process runs at full speed and is not cut off.
    pub(super) fn is_fit(&self, name: &str) -> bool {
        !self.down.borrow().contains(name) && !self.impaired.borrow().contains(name)
    }

    /// Notes that a process does not run. Returns whether that is new.
    pub(super) fn note_down(&self, name: &str) -> bool {
        self.has_failed_process.set(true);
        self.down.borrow_mut().insert(name.to_owned())
    }

    /// Returns the place of a region.
    pub(super) fn place(&self, name: &str) -> Option<RegionIndex> {
        let index = self.plan.regions.iter().position(|region| region.name == name)?;
        u8::try_from(index).ok().map(RegionIndex)
    }

    /// Returns the places of all regions.
    pub(super) fn places(&self) -> Vec<RegionIndex> {
        (0..).map(RegionIndex).take(self.plan.regions.len()).collect()
    }

    /// Shows an event with its time, and records it.
    pub(super) fn say(&self, style: Style, text: impl Into<String>) {
        let (now, text) = (self.now(), text.into());
        if let Some(screen) = self.screen.borrow_mut().as_mut() {
            let time = format!("{:>7.1} s  ", now.as_secs_f64());
            // The run continues even if the terminal is gone.
            let _ = screen.say(&[Line::default().with(Style::Dim, time).with(style, text.clone())]);
        }
        self.events.borrow_mut().push((now, text));
    }

    /// Records that a region may have lost writes that it acknowledged since `from`. The loss lasts until a check that
    /// begins after `past` finds the region healthy again.
    pub(super) fn open_loss(&self, region: RegionIndex, from: Duration, whole: bool, past: Duration) {
        let losses = &mut self.history.borrow_mut().losses;
        losses.push(Loss { region, from, until: Duration::MAX, whole });
        self.open_losses.borrow_mut().push((losses.len() - 1, past));
    }

    /// Marks the causes of all losses so far as past. A check that began earlier may still have seen a process that was
    /// about to die.
    pub(super) fn seal_losses(&self) {
        let now = self.now();
        self.open_losses.borrow_mut().iter_mut().for_each(|(_, since)| *since = now.min(*since));
    }

    /// Returns the greatest lag of the links that leave a region, as of the last look; `None` if the lag of any is
    /// unknown.
    pub(super) fn lag_out_of(&self, region: RegionIndex) -> Option<Duration> {
        let samples = self.samples.borrow();
        let last = samples.last()?;
        let out = last.lags.iter().filter(|((from, _), _)| *from == region);
        let lags: Option<Vec<f64>> = out.map(|(_, lag)| *lag).collect();
        let age = self.now().saturating_sub(last.at);
        Some(Duration::from_secs_f64(lags?.into_iter().fold(0.0, f64::max).max(0.0)) + age)
    }
}

/// Returns how far regions follow clocks that are ahead of their own, according to their configuration.
fn max_drift(scenario: &Scenario) -> Duration {
    let ordinary = config::Clock::default().max_drift;
    let set = scenario.regions.iter().filter_map(|region| region.set.get("clock.max_drift")?.as_str());
    set.filter_map(|text| config::values::duration::parse(text).ok()).fold(ordinary, Duration::max)
}
