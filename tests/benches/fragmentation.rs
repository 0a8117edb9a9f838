//! Measures the resident set after the sizes of values have changed, and the pauses while memory is given back.
//!
//! Two million values of 100 bytes are overwritten with 1,000 bytes and then with 60, in random order. One in twenty
//! stays as it is each time, so that pages do not empty by themselves.
//!
//! The first row is the empty node: its pauses are those of the machine. Client and worker share a core, which
//! thus never sleeps: a virtual machine may take milliseconds to wake one. Housekeeping has the other.

use std::time::{Duration, Instant};

use anyhow::Result;
use meridian_tests::{LoneNode, info, pin, pin_threads};
use rand::{SeedableRng, seq::SliceRandom};
use rand_pcg::Pcg64;
use redis::{Commands, cmd};

const KEYS: usize = 2_000_000;
const SETTLE: Duration = Duration::from_secs(15);

fn main() -> Result<()> {
    let node = LoneNode::start(&[], "[memory]\nmaxmemory = '4GiB'\nmaxmemory_policy = 'allkeys-s3fifo'")?;
    let (mut client, mut random) = (node.connect()?, Pcg64::seed_from_u64(1));
    let pid = info(&mut client, "process_id")? as u32;
    pin(std::process::id(), 0)?;
    pin(pid, 0)?;
    pin_threads(pid, "sweeper", 1)?;
    let mut keys: Vec<_> = (0..KEYS).map(|number| format!("key:{number:012}")).collect();
    println!("value  data MB  resident MB  ratio   GETs  p99.99 us  longest us  over 1 ms");
    for (length, written) in [(0, 0), (100, KEYS), (1_000, KEYS / 20 * 19), (60, KEYS / 20 * 19)] {
        let value = "v".repeat(length);
        keys.shuffle(&mut random);
        for keys in keys[..written].chunks(100) {
            cmd("MSET").arg(keys.iter().map(|key| (key, &value)).collect::<Vec<_>>()).exec(&mut client)?;
        }
        let (began, mut times) = (Instant::now(), Vec::new());
        for key in keys.iter().cycle().take_while(|_| began.elapsed() < SETTLE) {
            let asked = Instant::now();
            client.get::<_, ()>(key)?;
            times.push(asked.elapsed().as_micros());
        }
        times.sort_unstable();
        let (data, resident) =
            (info(&mut client, "used_memory_dataset")? / 1e6, info(&mut client, "used_memory_rss")? / 1e6);
        let (count, slow) = (times.len(), times.iter().filter(|time| **time > 1_000).count());
        let (ratio, rare, longest) =
            (if written == 0 { 0.0 } else { resident / data }, times[count * 9_999 / 10_000], times[count - 1]);
        println!("{length:>5}{data:>9.0}{resident:>13.0}{ratio:>7.2}{count:>7}{rare:>11}{longest:>12}{slow:>11}");
    }
    Ok(())
}
