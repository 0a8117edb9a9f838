//! Processor time and resident set by the size of values.

use std::{fs, path::Path, thread, time::Duration};

use anyhow::Result;
use meridian_tests::info;

use crate::{
    Programs, Server, fill,
    flood::{CONNECTIONS, Request},
    plot,
};

/// The size of a value, the number of keys, and the commands of a round one by one.
const SIZES: [(u64, u64, u64); 6] = [
    (100, 1_000_000, 60_000),
    (500, 400_000, 60_000),
    (3_000, 80_000, 50_000),
    (16_000, 20_000, 40_000),
    (100_000, 4_000, 12_000),
    (500_000, 1_000, 3_000),
];
/// Larger values are not sent in pipelines.
const PIPELINED_BYTES_MAX: u64 = 16_000;
const SERIES: [&str; 5] = ["resident set", "GET", "SET", "GET by 16", "SET by 16"];

pub(crate) fn compare(programs: &Programs, rounds: usize) -> Result<()> {
    compare_resident("empty", programs, &programs.start()?)?;
    let mut columns = Vec::new();
    for (size, keys, commands) in SIZES {
        let (servers, set) = (programs.start()?, Request(format!("SET key:# VALUE{size}").leak(), 1));
        fill(&servers, (set, keys))?;
        let mut ratios = vec![compare_resident(&format!("{keys} values of {size} bytes"), programs, &servers)?];
        let mut rows = vec![(Request::GET, 1, CONNECTIONS, commands), (set, 1, CONNECTIONS, commands)];
        if size <= PIPELINED_BYTES_MAX {
            let commands = commands * (PIPELINED_BYTES_MAX / size).min(8);
            rows.extend([Request::GET, set].map(|request| (request, 16, CONNECTIONS, commands)));
        }
        ratios.extend(programs.compare_times(&servers, &rows, keys, rounds)?);
        columns.push((size, ratios));
    }
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/value_sizes.svg");
    Ok(fs::write(file, plot::draw(&SERIES, &columns))?)
}

/// Prints the resident sets. Returns the ratio of the first build to the best peer.
fn compare_resident(name: &str, programs: &Programs, servers: &[Server]) -> Result<f64> {
    // Servers measure it, and return free memory, in the background.
    thread::sleep(Duration::from_secs(2));
    let resident = servers.iter().map(|it| info(&mut it.connect()?, "used_memory_rss")).collect::<Result<Vec<_>>>()?;
    let best = resident[..programs.peers.len()].iter().copied().fold(f64::MAX, f64::min);
    print!("{:<54}", format!("resident set, {name}"));
    resident.iter().for_each(|bytes| print!("{:>17.1} MB {:.2}", bytes / 1e6, bytes / best));
    println!();
    Ok(resident[programs.peers.len()] / best)
}
