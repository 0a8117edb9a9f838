//! A steady load on the primaries of a region, in pipelines at an even pace, and the owners of the same keys in another
//! region.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use meridian_tests::{Lab, ListedNode, Node, Region, members};
use node_protocol::slot::Slot;

/// How many writes one pipeline has at least, unless the rate allows to send them one by one.
const PIPELINE: u32 = 20;
/// How many pipelines are sent per second at most.
const PIPELINES_PER_SECOND: u32 = 1_000;
/// How many keys are written per primary.
const KEYS: usize = 100_000;

/// A primary in the source region, and the owner of some of its slots in the target region.
pub(crate) struct Route<'l> {
    pub(crate) source: &'l Node,
    pub(crate) target: &'l Node,
    /// Keys in these slots, 16 bytes each.
    keys: Vec<String>,
}

impl Route<'_> {
    /// Returns a key of this name, in the slot of the first written key.
    pub(crate) fn key(&self, name: &str) -> String {
        format!("{{{}}}:{name}", self.keys[0])
    }
}

/// Returns one `Route` for each primary of a region.
pub(crate) fn routes<'l>(from: &'l Region, to: &'l Region) -> Result<Vec<Route<'l>>> {
    let (sources, targets) = (members(from)?, members(to)?);
    let primaries = sources.iter().filter(|member| member.is_primary);
    let route = |member: &ListedNode| {
        let mut keys = (0..).map(|number| format!("key:{number:012}"));
        let first = keys.find(|key| member.owns(slot(key))).context("the primary owns no slot")?;
        let target = targets.iter().find(|member| member.owns(slot(&first))).context("the slot has no owner")?;
        let are_theirs = |key: &String| member.owns(slot(key)) && target.owns(slot(key));
        let keys = [first].into_iter().chain(keys.filter(are_theirs)).take(KEYS).collect();
        let (source, target) = (&from.nodes[from.place(&member.addr)], &to.nodes[to.place(&target.addr)]);
        anyhow::Ok(Route { source, target, keys })
    };
    primaries.map(route).collect()
}

/// Starts a lab of this shape, with the `--node-set=KEY=VALUE` arguments of the bench.
pub(crate) fn lab(shape: &[&str]) -> Result<Lab> {
    let settings: Vec<_> = std::env::args().filter(|argument| argument.starts_with("--node-set=")).collect();
    Lab::start(&shape.iter().copied().chain(settings.iter().map(String::as_str)).collect::<Vec<_>>())
}

fn slot(key: &str) -> u16 {
    Slot::of(key.as_bytes()).number()
}

/// Writes at an even pace until `ending` is set. `value` returns the value for the number of a key.
pub(crate) fn load(
    route: &Route<'_>,
    rate: u32,
    value: impl Fn(u32) -> String,
    ending: &AtomicBool,
    written: &AtomicU64,
) -> Result<()> {
    let mut connection = route.source.connect()?;
    let (began, mut count) = (Instant::now(), 0_u32);
    let at_once = if rate <= PIPELINES_PER_SECOND { 1 } else { PIPELINE.max(rate / PIPELINES_PER_SECOND) };
    while !ending.load(Relaxed) {
        let due = began + Duration::from_secs_f64(f64::from(count) / f64::from(rate));
        thread::sleep(due.saturating_duration_since(Instant::now()));
        let mut pipeline = redis::pipe();
        for index in count..count + at_once {
            let number = index as usize % route.keys.len();
            pipeline.cmd("SET").arg(&route.keys[number]).arg(value(number as u32)).ignore();
        }
        pipeline.exec(&mut connection)?;
        count += at_once;
        written.fetch_add(at_once.into(), Relaxed);
    }
    Ok(())
}
