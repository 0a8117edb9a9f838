//! Watches a run: the lag of each link, the health of regions, forgotten records, and an occasional line of progress.

use std::{net::SocketAddr, time::Duration};

use operator::terminal::Style;
use scenario::history::RegionIndex;
use tokio::time::{
    Instant, MissedTickBehavior, {self},
};

use super::{
    super::{
        link::Link,
        look::{
            Snapshot, Status, {self},
        },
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
        if let Some(alerts) = alerts
            && let Some(firing) = alerts.firing().await
        {
            let is_firing = |name: &String| firing.iter().any(|alert| alert.name == *name);
            run.fired.borrow_mut().iter_mut().for_each(|(name, fires)| *fires = is_firing(name));
            for alert in firing {
                if run.fired.borrow_mut().insert(alert.name.clone(), true).is_none() {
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

/// Records the regions that have evicted keys, and whether any has forgotten deletes before all others had seen them.
async fn note_misses(run: &Run<'_>, snapshot: &Snapshot) {
    for place in run.places() {
        let index = usize::from(place.0);
        let has_forgotten =
            snapshot.nodes_of(run.plan, index).iter().flatten().any(|status| status.forgotten_early > 0);
        let may_evict = run.scenario.regions[index].set.contains_key("memory.maxmemory")
            && !run.history.borrow().evicted.contains(&place);
        let has_evicted = may_evict && count(run, index, "meridian_evicted_total").await > 0;
        let mut history = run.history.borrow_mut();
        history.evicted.extend(has_evicted.then_some(place));
        history.forgets_early |= has_forgotten;
    }
}

/// Records how many new values the nodes of each region have refused, or dropped in doubt.
pub(super) async fn note_refusals(run: &Run<'_>) {
    for place in run.places() {
        let refused = count(run, place.0.into(), "meridian_refused_news_total").await
            + count(run, place.0.into(), "meridian_dropped_in_doubt_total").await;
        run.history.borrow_mut().refused_news.insert(place, refused);
    }
}

/// Records how many messages all processes have counted as dropped, unless one of them has failed.
pub(super) async fn note_dropped_messages(run: &Run<'_>) {
    let admins = run.plan.nodes().map(|node| node.admin).chain(run.plan.gateways().map(|gateway| gateway.admin));
    let is_dropped = |line: &str| {
        line.starts_with("meridian_messages_dropped_total")
            || line.starts_with("meridian_link_messages_total") && line.contains(r#"outcome="dropped""#)
    };
    let dropped = sum(admins, is_dropped).await;
    let mut history = run.history.borrow_mut();
    history.messages.dropped = (!run.has_failed_process.get() && history.losses.is_empty()).then_some(dropped);
}

/// Returns the sum of a counter over the nodes of a region that answer.
async fn count(run: &Run<'_>, index: usize, name: &str) -> u64 {
    sum(run.plan.regions[index].nodes.iter().map(|node| node.admin), |line| line.starts_with(name)).await
}

/// Returns the sum of some lines in the metrics of the processes that answer.
async fn sum(admins: impl Iterator<Item = SocketAddr>, is_wanted: impl Fn(&str) -> bool) -> u64 {
    let mut sum = 0.0;
    for admin in admins {
        let metrics = look::read_text(admin, "/metrics").await.unwrap_or_default();
        let count = |line: &str| line.rsplit(' ').next().and_then(|count| count.parse::<f64>().ok());
        sum += metrics.lines().filter(|line| is_wanted(line)).filter_map(count).sum::<f64>();
    }
    sum as u64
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
