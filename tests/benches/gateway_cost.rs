//! Measures the processor time per record of a gateway, on the sending and on the receiving side.
//!
//! The benchmark starts a lab of two linked regions, each with two primaries and one gateway, without a delay between
//! them. Both gateways and the writer are pinned to one core; the nodes and the WAN run on the other. The writer sends
//! JSON-like values of 100 bytes to 100,000 keys of 16 bytes. For several rates the benchmark prints: records that
//! arrived per second; microseconds of processor time per record of each process, as the kernel reports it, minus the
//! time of the idle process; bytes per record on the link; and how long after the last write everything had arrived.
//! The cost per record falls with the rate, because batches are larger.
//!
//! The same loads first run against a region without links. The cost of replication is the sum of the four processes,
//! less that of the write itself.
//!
//! ```text
//! cargo bench -p meridian-tests --bench gateway_cost [-- SECONDS --node-set=KEY=VALUE]
//! ```
//! It asserts nothing.

mod steady;

use std::{
    env,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use meridian_tests::{CpuTime, Gateway, Node, pin};
use steady::{Route, load, routes};

/// The measured rates, in writes per second.
const RATES: [u32; 6] = [1_000, 5_000, 20_000, 50_000, 100_000, 250_000];
/// How long each rate is measured, by default.
const SECONDS: u32 = 10;
/// The core of the gateways and the writer, and the core of all other processes.
const CORES: [usize; 2] = [1, 0];

fn main() -> Result<()> {
    let seconds = env::args().skip(1).find_map(|argument| argument.parse().ok()).unwrap_or(SECONDS);
    let alone = writes_alone(seconds)?;
    let shape = ["--regions=us-east,eu-west", "--primaries=2", "--replicas=0", "--gateways=1", "--wan=none"];
    let lab = steady::lab(&shape)?;
    let [from, to] = &lab.regions[..] else { anyhow::bail!("the lab does not have two regions") };
    let (routes, gateway) = (routes(from, to)?, &from.gateways[0]);
    let route = routes.first().context("no primary")?;
    let pids = [route.source.pid, gateway.pid, to.gateways[0].pid, route.target.pid];
    for pid in [gateway.pid, to.gateways[0].pid, std::process::id()] {
        pin(pid, CORES[0])?;
    }
    let nodes = lab.regions.iter().flat_map(|region| &region.nodes).map(|node| node.pid);
    for pid in nodes.chain(lab.wan_pid) {
        pin(pid, CORES[1])?;
    }
    let now = || Costs::now(pids, gateway, route.target);
    let idle = {
        let before = now()?;
        thread::sleep(Duration::from_secs(seconds.into()));
        now()?.since(before)
    };
    let per_second = idle.times.map(|time| time / f64::from(seconds));
    println!("idle: {}", shown(per_second.map(|share| share * 1e3), "ms/s"));
    let columns = ["sender's node", "its gateway", "the other's", "its node", "write alone", "replication"];
    print!("{:>9} {:>9} ", "writes/s", "records/s");
    columns.iter().for_each(|name| print!("{name:>14} "));
    println!("{:>9} {:>9}", "B/record", "behind");
    for (rate, alone) in RATES.into_iter().zip(alone) {
        let (before, began) = (now()?, Instant::now());
        let Load { written, lasted, behind } = write(route, rate, seconds)?;
        let elapsed = began.elapsed().as_secs_f64();
        let Costs { times, bytes, records } = now()?.since(before);
        let of_load = [0, 1, 2, 3].map(|place| (times[place] - per_second[place] * elapsed) * 1e6 / records);
        print!("{:>9.0} {:>9.0} ", written as f64 / lasted.as_secs_f64(), records / (lasted + behind).as_secs_f64());
        let totals = [alone, of_load.iter().sum::<f64>() - alone];
        of_load.iter().chain(&totals).for_each(|each| print!("{:>14} ", format!("{each:.2} us")));
        println!("{:>9.1} {behind:>9.0?}", bytes / records);
    }
    Ok(())
}

/// Returns the microseconds of processor time per write at each rate, in a region without links.
fn writes_alone(seconds: u32) -> Result<Vec<f64>> {
    let lab = steady::lab(&["--regions=us-east", "--primaries=2", "--replicas=0"])?;
    let routes = routes(&lab.regions[0], &lab.regions[0])?;
    let route = routes.first().context("no primary")?;
    lab.regions[0].nodes.iter().try_for_each(|node| pin(node.pid, CORES[1]))?;
    let used = || anyhow::Ok(CpuTime::of(route.source.pid)?.sum().as_secs_f64());
    let before = used()?;
    thread::sleep(Duration::from_secs(seconds.into()));
    let idle = used()? - before;
    let measure = |rate| {
        let (before, load) = (used()?, write(route, rate, seconds)?);
        Ok((used()? - before - idle) * 1e6 / load.written as f64)
    };
    RATES.into_iter().map(measure).collect()
}

/// The result of one load.
struct Load {
    written: u64,
    /// The time from the first write to the last.
    lasted: Duration,
    /// The time from the last write until it could be read in the other region.
    behind: Duration,
}

/// Writes at this rate for this long, and waits until everything has arrived.
fn write(route: &Route<'_>, rate: u32, seconds: u32) -> Result<Load> {
    let (ending, written) = (AtomicBool::new(false), AtomicU64::new(0));
    let value = |index: u32| {
        let padding = index.wrapping_mul(0x9E37_79B9);
        format!(
            "{{\"user_id\":{index:07},\"name\":\"user-{index:07}\",\"session\":\"{padding:08x}\",\"active\":true,\
             \"roles\":[\"a\",\"b\"]}}"
        )
    };
    let began = Instant::now();
    thread::scope(|scope| {
        let (ending, written) = (&ending, &written);
        let load = scope.spawn(move || load(route, rate, value, ending, written));
        thread::sleep(Duration::from_secs(seconds.into()));
        ending.store(true, Relaxed);
        load.join().expect("a load does not panic")
    })?;
    let (lasted, last) = (began.elapsed(), Instant::now());
    let marker = route.key("marker");
    route.source.run::<()>(&["SET", &marker, &rate.to_string()])?;
    route.target.until_result(&["GET", &marker], &Some(rate.to_string()))?;
    Ok(Load { written: written.load(Relaxed), lasted, behind: last.elapsed() })
}

/// The costs and counters so far.
#[derive(Clone, Copy)]
struct Costs {
    /// The processor time of each process, in seconds.
    times: [f64; 4],
    /// How many bytes the sending gateway has relayed.
    bytes: f64,
    /// How many records the receiving node has received.
    records: f64,
}

impl Costs {
    /// Reads the costs of these processes, and the counters of the sending gateway and the receiving node.
    ///
    /// # Errors
    /// If one of them is not running.
    fn now(pids: [u32; 4], gateway: &Gateway, receiver: &Node) -> Result<Self> {
        let mut times = [0.0; 4];
        for (time, pid) in times.iter_mut().zip(pids) {
            *time = CpuTime::of(pid)?.sum().as_secs_f64();
        }
        let bytes = gateway.metric("meridian_tunnel_bytes_total")?;
        Ok(Self { times, bytes, records: receiver.metric("meridian_link_records_total")? })
    }

    fn since(self, before: Self) -> Self {
        let times = [0, 1, 2, 3].map(|place| self.times[place] - before.times[place]);
        Self { times, bytes: self.bytes - before.bytes, records: self.records - before.records }
    }
}

/// Formats numbers in a row.
fn shown(numbers: [f64; 4], unit: &str) -> String {
    numbers.map(|number| format!("{number:.1} {unit}")).join(", ")
}
