//! Writes the files that a failed run leaves: enough to see what happened, and the command that repeats it.
//!
//! ```text
//! DIR/scenario.toml   a copy of the scenario
//! DIR/verdict.txt     the verdict
//! DIR/trace.jsonl     events with their times, and all operations, one per line
//! DIR/NAME.log        the log of each process, next to the other files of the lab
//! ```
//! With the same seed, clients send the same requests. The seed does not determine how processes interleave: a replay
//! has the same load and the same faults, but not the same race.

use std::{
    fs::{
        File, {self},
    },
    io::{
        BufWriter, Write, {self},
    },
    path::Path,
};

use scenario::{history::History, verdict::Verdict};
use serde_json::json;

use super::run::Run;

/// Writes all these files.
///
/// # Errors
/// If a file cannot be written.
pub(super) fn write(run: &Run<'_>, file: &Path, verdict: &Verdict, replay: &str) -> io::Result<()> {
    let dir = &run.plan.dir;
    fs::copy(file, dir.join("scenario.toml"))?;
    fs::write(dir.join("verdict.txt"), format!("{verdict}\nreplay: {replay}\n"))?;
    let mut trace = BufWriter::new(File::create(dir.join("trace.jsonl"))?);
    let history = run.history.borrow();
    let History { regions, judged, evicted, forgets_early, losses, skews, .. } = &*history;
    let judge = json!({
        "regions": regions, "judged": judged, "may_miss": evicted, "evicted": evicted, "forgets_early": forgets_early, "forgotten": [],
        "losses": losses, "skews": skews,
    });
    writeln!(trace, "{}", json!({ "run": judge, "seed": run.seed }))?;
    for (at, event) in run.events.borrow().iter() {
        writeln!(trace, "{}", json!({ "at": at.as_secs_f64(), "event": event }))?;
    }
    for operation in &history.operations {
        writeln!(trace, "{}", json!({ "operation": operation }))?;
    }
    for view in &history.views {
        writeln!(trace, "{}", json!({ "view": view }))?;
    }
    for last in history.last.iter().chain(&history.on_replicas) {
        writeln!(trace, "{}", json!({ "last": last }))?;
    }
    trace.flush()
}
