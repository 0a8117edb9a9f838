//! What applications commonly do is right in several regions.

mod drains;
mod expiries;
mod patches;
mod regions;

use node_store::Store;

use crate::support::nodes::{node, run, settle};

/// Returns two regions that have what these commands write.
fn regions_with(lines: &[&str]) -> [Store; 2] {
    let [us, eu] = [1, 2].map(|id| node(id, 2, 1_000));
    lines.iter().for_each(|line| _ = run(&us, line, 1));
    settle(&[&us, &eu], 2);
    [us, eu]
}

/// Lets two regions exchange everything, and returns what both reply.
#[track_caller]
fn agreed([us, eu]: &[Store; 2], line: &str, ms: u64) -> String {
    settle(&[us, eu], ms);
    let [here, there] = [us, eu].map(|store| run(store, line, ms + 2).join(" "));
    assert_eq!(here, there, "{line}");
    here
}
