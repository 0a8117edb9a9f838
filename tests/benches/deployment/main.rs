//! Compares a whole deployment with Valkey or Redis: processor time of all processes, and latency in an open loop.
//!
//! Both keep four copies of the data, and their memory is full. Meridian runs two linked regions of a primary, a replica
//! and a gateway; the peer runs a primary with three replicas. Values have 500 bytes and an expiry.
//!
//! ```text
//! cargo bench -p meridian-tests --bench deployment [-- [ROUNDS] [PART…]]
//! ```
//! The part `writes` sends only SET, at first on shared cores, and then with a core for the primary alone. The parts
//! `cache` and `cache-tls` send nine reads for each write at rising rates, with such a core. `VALKEY_SERVER=PATH`
//! replaces redis-server.

mod load;
mod open_loop;
mod servers;

use std::{env, process, thread, time::Duration};

use anyhow::Result;
use load::{KEYS, Load};
use meridian_tests::{CpuTime, pin, unpin};
use open_loop::Client;
use servers::{Servers, Tls};

/// The core of the primary, and the core of all other processes.
const CORES: [usize; 2] = [0, 1];
const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_secs(2);
/// Requests per second.
const WRITE_RATE: u32 = 20_000;
const CACHE_RATES: [u32; 6] = [5_000, 10_000, 20_000, 40_000, 60_000, 80_000];
const P99_MAX: Duration = Duration::from_millis(1);

fn main() -> Result<()> {
    let rounds = env::args().find_map(|argument| argument.parse().ok()).unwrap_or(ROUNDS);
    let parts = ["writes", "cache", "cache-tls"].map(|part| env::args().any(|argument| argument == part));
    let [writes, cache, cache_tls] = if parts.contains(&true) { parts } else { [true; _] };
    println!("time of all servers for a request, and latencies; medians of {rounds} rounds");
    for start in [Servers::peer, Servers::meridian] {
        if writes || cache {
            let mut run = Run::begin(start(None)?, None, rounds)?;
            if writes {
                run.measure("SET, shared cores", &Load::new(0.0), WRITE_RATE)?;
            }
            run.give_primary_a_core()?;
            if writes {
                run.measure("SET", &Load::new(0.0), WRITE_RATE)?;
            }
            if cache {
                run.climb("cache")?;
            }
        }
        if cache_tls {
            let tls = Tls::new()?;
            let mut run = Run::begin(start(Some(&tls))?, Some(&tls), rounds)?;
            run.give_primary_a_core()?;
            run.climb("cache, TLS")?;
        }
    }
    Ok(())
}

/// Servers with full memory, and their client.
struct Run {
    servers: Servers,
    client: Client,
    rounds: usize,
}

impl Run {
    fn begin(servers: Servers, tls: Option<&Tls>, rounds: usize) -> Result<Self> {
        let mut client = Client::connect(servers.port, tls.map(|tls| &tls.client))?;
        let (load, mut ranks) = (Load::new(0.0), (1..KEYS / 3).rev().cycle());
        client.run(KEYS / 3 / 4, Duration::from_secs(4), |random, out| {
            load.write_set(ranks.next().unwrap_or_default(), random, out);
        })?;
        thread::sleep(ROUND);
        Ok(Self { servers, client, rounds })
    }

    fn give_primary_a_core(&self) -> Result<()> {
        let Servers { pids, wan_pid, .. } = &self.servers;
        pids[1..].iter().chain(wan_pid).chain([&process::id()]).try_for_each(|pid| pin(*pid, CORES[1]))?;
        pin(pids[0], CORES[0])
    }

    /// Raises the rate, and prints the highest one at which p99 is low enough.
    fn climb(&mut self, name: &str) -> Result<()> {
        let (load, mut highest) = (Load::new(0.9), 0);
        for rate in CACHE_RATES {
            if self.measure(name, &load, rate)? < P99_MAX {
                highest = rate;
            }
        }
        println!("{:<10}{name:<20}{highest:>7}/s is the highest rate with p99 under {P99_MAX:?}", self.servers.name);
        Ok(())
    }

    /// Prints the figures of a load, and returns its p99.
    fn measure(&mut self, name: &str, load: &Load, rate: u32) -> Result<Duration> {
        let used = || self.servers.pids.iter().map(|pid| Ok(CpuTime::of(*pid)?.sum())).sum::<Result<Duration>>();
        let mut figures = [const { Vec::new() }; 3];
        for _ in 0..self.rounds {
            let (before, latencies) = (used()?, self.client.run(rate, ROUND, |random, out| load.write(random, out))?);
            let round =
                [(used()? - before) / latencies.count() as u32, latencies.quantile(0.5), latencies.quantile(0.99)];
            figures.iter_mut().zip(round).for_each(|(figures, figure)| figures.push(figure));
        }
        let [time, median, p99] = figures.map(|mut figures| *figures.select_nth_unstable(self.rounds / 2).1);
        println!("{:<10}{name:<20}{rate:>7}/s{time:>10.1?}   median{median:>9.1?}   p99{p99:>9.1?}", self.servers.name);
        Ok(p99)
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        // The next servers would inherit the core of this process.
        _ = unpin();
    }
}
