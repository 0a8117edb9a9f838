//! Watches a run: the lag of each link, the health of regions, forgotten records, and an occasional line of progress.

use std::time::Duration;

use operator::terminal::Style;
use scenario::history::RegionIndex;
use tokio::time::{self, Instant, MissedTickBehavior};

use super::{
    super::{
        link::Link,
        look::{self, Snapshot, Status},
        plan::NodePlan,
        prometheus::Prometheus,
    },
    limits, losses,
    run::{Run, Sample},
};

/// Looks at the lab again and again, until the run ends and drops this future.
pub(super) async fn watch(run: &Run<'_>, alerts: Option<&Prometheus>) {
    let mut tick = time::interval(limits::WATCH_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut progress = Instant::now();
    loop {
        tick.tick().await;
        look(run).await;
        if let Some(alerts) = alerts {
            for alert in alerts.firing().await.into_iter().flatten() {
                if run.fired.borrow_mut().insert(alert.name.clone()) {
                    run.say(Style::Warn, format!("alert {} fires", alert.name));
                }
            }
        }
        if progress.elapsed() >= limits::PROGRESS_EVERY {
            progress = Instant::now();
            run.say(Style::Dim, line(run));
        }
    }
}

/// Looks at the lab once.
pub(super) async fn look(run: &Run<'_>) {
    let begun = run.now();
    let snapshot = Snapshot::take(run.plan, run.clusters).await;
    let place = |index: usize| u8::try_from(index).map(RegionIndex).expect("limits::REGIONS fits");
    let lag = |(from, to)| ((place(from), place(to)), Link::between(run.plan, &snapshot, from, to).lag());
    let sample = Sample { at: run.now(), lags: run.plan.pairs().map(lag).collect() };
    run.samples.borrow_mut().push(sample);
    close_losses(run, &snapshot, begun);
    for (region, map) in run.places().into_iter().zip(&snapshot.maps) {
        map.iter().for_each(|map| losses::record_replacements(run, region, map, begun));
    }
    note_misses(run, &snapshot).await;
}

/// Ends the losses of regions that are healthy, according to a check that began after the loss.
fn close_losses(run: &Run<'_>, snapshot: &Snapshot, begun: Duration) {
    let now = run.now();
    let mut history = run.history.borrow_mut();
    run.open_losses.borrow_mut().retain(|(index, since)| {
        let loss = &mut history.losses[*index];
        let is_over = *since < begun && is_well(run, snapshot, loss.region);
        if is_over {
            loss.until = now;
        }
        !is_over
    });
}

/// Returns whether each shard of a region has a primary that runs and again holds everything. A primary that is cut off
/// or slow does not count, since it may still be replaced.
pub(super) fn is_well(run: &Run<'_>, snapshot: &Snapshot, region: RegionIndex) -> bool {
    let primaries = snapshot.named_primaries(run.plan, region.0.into());
    let is_well = |(node, status): &(&NodePlan, Option<&Status>)| {
        run.is_fit(&node.name) && status.is_some_and(|status| status.complete)
    };
    !primaries.is_empty() && primaries.iter().all(is_well)
}

/// Records the regions that may lack keys, because they have evicted some, or forgotten some before all others had seen
/// them.
async fn note_misses(run: &Run<'_>, snapshot: &Snapshot) {
    for place in run.places() {
        let index = usize::from(place.0);
        if run.history.borrow().may_miss.contains(&place) {
            continue;
        }
        let statuses = snapshot.nodes_of(run.plan, index).iter().flatten();
        let has_forgotten = statuses.into_iter().any(|status| status.forgotten_early > 0);
        if has_forgotten || evicts(run, index).await {
            run.history.borrow_mut().may_miss.push(place);
        }
    }
}

/// Returns whether a region has evicted anything. Only regions with a memory limit are asked.
async fn evicts(run: &Run<'_>, index: usize) -> bool {
    if !run.scenario.regions[index].set.contains_key("memory.maxmemory") {
        return false;
    }
    for node in &run.plan.regions[index].nodes {
        let metrics = look::read_text(node.admin, "/metrics").await.unwrap_or_default();
        let evicted = metrics.lines().filter(|line| line.starts_with("meridian_evicted_total"));
        let count = |line: &str| line.rsplit(' ').next().and_then(|count| count.parse::<f64>().ok());
        if evicted.filter_map(count).any(|count| count > 0.0) {
            return true;
        }
    }
    false
}

/// Returns a line of progress.
fn line(run: &Run<'_>) -> String {
    let operations = run.history.borrow().operations.len();
    let samples = run.samples.borrow();
    let lags = samples.last().map(|sample| &sample.lags);
    let worst = lags.into_iter().flatten().filter_map(|(link, lag)| Some((*link, (*lag)?)));
    let worst = worst.max_by(|(_, one), (_, other)| one.total_cmp(other));
    let history = run.history.borrow();
    let worst = worst.map_or_else(
        || "no lag is known".to_owned(),
        |((from, to), lag)| {
            format!("the greatest lag is {:.0} ms, {} -> {}", lag * 1e3, history.name(from), history.name(to))
        },
    );
    format!("{operations} operations; {worst}")
}
