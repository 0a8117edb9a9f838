//! Measures how the costs of an empty node grow with the number of regions: the time until all are linked, and the
//! processor time while nothing is written.
//!
//! Each region is one node from `meridian config new`, on a loopback address of its own.
//!
//! ```text
//! cargo bench -p meridian-tests --bench idle [-- REGIONS]
//! ```
//! It asserts nothing.

use std::{
    env, fs,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use geo_link_core::limits::IDLE_AFTER;
use meridian_tests::{ChildProcess, CpuTime, Status, meridian, read_json, until};

/// The number of regions, and their settings.
const ROWS: [(u8, Settings); 6] = [(2, &[]), (16, &[]), (2, FAST), (16, FAST), (32, SMALL), (63, SMALL)];
/// The default of files that `meridian config new` has not written.
const FAST: Settings = &[("idle_heartbeat = \"500ms\"", "")];
/// Lets the most regions share two cores.
const SMALL: Settings = &[("[gateway]", "[gateway]\nheartbeat = '2500ms'"), ("[memory]", "[memory]\nstripes = 4")];
const TIME: Duration = Duration::from_secs(10);
const NET: &str = "127.0.63";

/// Texts of the configuration, each with its replacement.
type Settings = &'static [(&'static str, &'static str)];

fn main() -> Result<()> {
    let only: Option<u8> = env::args().find_map(|argument| argument.parse().ok());
    println!("regions  linked after  ms/s per node  settings");
    for (regions, settings) in ROWS.into_iter().filter(|(regions, _)| only.is_none_or(|only| only == *regions)) {
        let (dir, hosts) = (tempfile::tempdir()?, (1..=regions).map(|number| format!("r{number}={NET}.{number}")));
        let written = Command::new(meridian()?).args(["config", "new"]).args(hosts).current_dir(&dir).output()?;
        ensure!(written.status.success(), "{written:?}");
        let began = Instant::now();
        let nodes = (1..=regions).map(|number| start(dir.path(), number, settings)).collect::<Result<Vec<_>>>()?;
        (1..=regions).try_for_each(until_linked)?;
        let linked = began.elapsed();

        let used = || nodes.iter().map(|node| Ok(CpuTime::of(node.pid())?.sum())).sum::<Result<Duration>>();
        thread::sleep(2 * IDLE_AFTER);
        let before = used()?;
        thread::sleep(TIME);
        let each = (used()? - before).div_duration_f64(TIME) * 1e3 / f64::from(regions);
        println!("{regions:>7}{linked:>14.1?}{each:>15.1}  {settings:?}");
    }
    Ok(())
}

fn start(dir: &Path, number: u8, settings: Settings) -> Result<ChildProcess> {
    let file = dir.join(format!("meridian/r{number}/node-1/node.toml"));
    for (text, replacement) in settings {
        fs::write(&file, fs::read_to_string(&file)?.replace(text, replacement))?;
    }
    let mut command = Command::new(meridian()?);
    command.args(["--until-stdin-closes", "node", "--config"]).arg(&file);
    ChildProcess::start(&mut command, &file.with_extension("log"))
}

fn until_linked(number: u8) -> Result<()> {
    until(&format!("region {number} has the data of all others"), || {
        let Status { complete, links, .. } = read_json(&format!("http://{NET}.{number}:9379/status"))?;
        Ok((complete && links.incoming.iter().all(|link| link.state == "streaming")).then_some(()))
    })
}
