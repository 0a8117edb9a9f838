//! The central promise: when the links are up and writes stop, all regions hold the same data.
//!
//! Three regions write to the same thousand keys at the same time, as fast as they can: values with and without expiry,
//! deletes, and expiries on existing keys. Then one region is cut off or killed, while many writes are still on their
//! way. The others go on, the region returns, and all three keep writing while it catches up. In the end every key must
//! have the same value and the same expiry in all three, or be absent in all three.
//!
//! The result must also be right. Each value must have been written to its own key. And keys without an expiry must
//! hold the write with the greatest stamp. The test cannot see stamps, but each lies between the moments at which its
//! command was sent and answered, by a clock that all regions of a lab share. So a key must hold the last write of one
//! of the regions, and that write must not have been answered before another write to the key was sent.

use std::{
    collections::HashMap,
    env, thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Entry, Lab, Links, Region, Seed, note, of_one_node, until, until_same_entries, with_lab};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// The keys that all regions write to. Those with an even index never get an expiry.
const KEYS: usize = 1_000;
/// How many writes each region makes, unless `MERIDIAN_TEST_WRITES` is set.
const WRITES: usize = 10_000;
/// How many commands one pipeline has.
const PIPELINE: usize = 100;
/// How long a cut lasts, measured by the lag that the isolated region reports.
const CUT_SECONDS: f64 = 10.0;
/// How far the clocks of two processes on one machine may disagree.
const SKEW: Duration = Duration::from_millis(20);
/// The phases of a test: before, during and after the fault.
const PHASES: usize = 3;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn regions_that_write_the_same_keys_during_a_cut_converge() {
    with_lab(&of_one_node(&[]), |lab| {
        let mut writers = Writers::new(lab)?;
        let unlucky = writers.unlucky;
        note(&format!("{} is cut off", lab.regions[unlucky].name));
        writers.write(lab, |_| true)?;
        lab.wan.partition(&[&lab.regions[unlucky].name])?;
        writers.write(lab, |_| true)?;
        until_cut_off(&lab.regions[unlucky])?;
        lab.wan.heal()?;
        writers.write(lab, |_| true)?;
        let entries = until_settled(lab)?;
        for (index, entry) in entries.iter().enumerate().step_by(2) {
            ensure!(entry.expires_ms < 0, "{} expires, but no client set an expiry", key(index));
            writers.ensure_greatest(index, &entry.value)?;
        }
        Ok(())
    });
}

#[test]
fn regions_converge_after_one_loses_its_memory_while_all_write() {
    with_lab(&of_one_node(&[]), |lab| {
        let mut writers = Writers::new(lab)?;
        let unlucky = writers.unlucky;
        note(&format!("{} is killed and started empty", lab.regions[unlucky].name));
        writers.write(lab, |_| true)?;
        lab.regions[unlucky].kill()?;
        writers.write(lab, |region| region != unlucky)?;
        lab.regions[unlucky].restart()?;
        writers.write(lab, |_| true)?;
        until("the restarted region is complete", || Ok(lab.regions[unlucky].status()?.complete.then_some(())))?;
        // Writes that it had acknowledged but not sent are lost, so the test cannot know which write was the last.
        until_settled(lab).map(drop)
    });
}

/// Waits until all regions hold the same entries, and checks that each value was written to its own key.
fn until_settled(lab: &Lab) -> Result<Vec<Entry>> {
    lab.until_settled("after")?;
    let keys: Vec<_> = (0..KEYS).map(key).collect();
    let entries = until_same_entries(&lab.regions, &keys)?;
    for (index, entry) in entries.iter().enumerate() {
        let Some(value) = &entry.value else { continue };
        let of_key = value.split(':').nth(1).and_then(|of_key| of_key.parse().ok());
        ensure!(of_key == Some(index), "{} has {value}, which was not written there", keys[index]);
    }
    let present = entries.iter().filter(|entry| entry.value.is_some()).count();
    note(&format!("{present} of {KEYS} keys are present, with equal entries in {} regions", lab.regions.len()));
    ensure!(present > 0, "nothing is left to compare");
    Ok(entries)
}

/// Waits until all links of a region are down, so that they have to reconnect, and the region reports a lag of at least
/// [`CUT_SECONDS`].
fn until_cut_off(region: &Region) -> Result<()> {
    until(&format!("{} is cut off for {CUT_SECONDS} s", region.name), || {
        let Links { out, incoming } = region.status()?.links;
        let lags = |seconds: Option<f64>| seconds.is_some_and(|seconds| seconds >= CUT_SECONDS);
        let cut = !out.iter().any(|link| link.up) && incoming.iter().all(|link| !link.up && lags(link.lag_seconds));
        Ok(cut.then_some(()))
    })
}

/// One writer in each region.
struct Writers {
    writers: Vec<Writer>,
    /// The index of the region that is cut off or killed.
    unlucky: usize,
    /// How many writes each region makes in each phase.
    writes: usize,
}

impl Writers {
    fn new(lab: &Lab) -> Result<Self> {
        let seed = Seed::choose()?;
        seed.announce("convergence");
        let writes = match env::var("MERIDIAN_TEST_WRITES") {
            Ok(text) => text.parse().context("MERIDIAN_TEST_WRITES is not a number")?,
            Err(_) => WRITES,
        };
        note(&format!("{writes} writes in each of {} regions", lab.regions.len()));
        let mut random = Pcg64Mcg::seed_from_u64(seed.0);
        let writers = lab.regions.iter().map(|region| Writer::new(&region.name, random.random()));
        let writers = writers.collect();
        Ok(Self { writers, unlucky: random.random_range(0..lab.regions.len()), writes: writes / PHASES })
    }

    /// Runs one phase, in which the selected regions write at the same time.
    fn write(&mut self, lab: &Lab, takes_part: impl Fn(usize) -> bool) -> Result<()> {
        let writes = self.writes;
        thread::scope(|scope| {
            let pairs = lab.regions.iter().zip(&mut self.writers).enumerate().filter(|(index, _)| takes_part(*index));
            let threads = pairs.map(|(_, (region, writer))| scope.spawn(move || writer.write(region, writes)));
            let threads: Vec<_> = threads.collect();
            threads.into_iter().try_for_each(|thread| thread.join().expect("a writer does not panic"))
        })
    }

    /// Checks that the write with the greatest stamp can have left this value at a key that never expires.
    fn ensure_greatest(&self, index: usize, stands: &Option<String>) -> Result<()> {
        let lasts: Vec<_> = self.writers.iter().filter_map(|writer| writer.last.get(&index)).collect();
        let Some(latest) = lasts.iter().map(|last| last.sent).max() else {
            ensure!(stands.is_none(), "{} has {stands:?}, but no region wrote to it", key(index));
            return Ok(());
        };
        let may_be = lasts.iter().any(|last| last.value == *stands && last.answered + SKEW >= latest);
        ensure!(may_be, "{} has {stands:?}; the last writes of the regions are {lasts:?}", key(index));
        Ok(())
    }
}

/// Writes in one region, and remembers its last write to each key.
struct Writer {
    name: String,
    random: Pcg64Mcg,
    written: usize,
    /// The last SET or DEL of each key.
    last: HashMap<usize, Last>,
}

/// The last write of a region to a key.
#[derive(Debug)]
struct Last {
    sent: Instant,
    answered: Instant,
    /// The value that the write left there; `None` if it was a delete.
    value: Option<String>,
}

impl Writer {
    fn new(name: &str, seed: u64) -> Self {
        Self { name: name.to_owned(), random: Pcg64Mcg::seed_from_u64(seed), written: 0, last: HashMap::new() }
    }

    fn write(&mut self, region: &Region, writes: usize) -> Result<()> {
        let mut connection = region.connect()?;
        let mut left = writes;
        while left > 0 {
            let count = left.min(PIPELINE);
            let (mut pipeline, mut left_there) = (redis::Pipeline::new(), HashMap::new());
            for _ in 0..count {
                pipeline.add_command(self.command(&mut left_there)).ignore();
            }
            let sent = Instant::now();
            pipeline.exec(&mut connection).with_context(|| format!("in {}", region.name))?;
            let answered = Instant::now();
            let lasts = left_there.into_iter().map(|(index, value)| (index, Last { sent, answered, value }));
            self.last.extend(lasts);
            left -= count;
        }
        Ok(())
    }

    /// Returns the next command. Of ten commands two delete, two set an expiry if the key may have one, and the rest
    /// set a value. Most expiries are far away. The value that the command leaves at its key is added to `left_there`.
    fn command(&mut self, left_there: &mut HashMap<usize, Option<String>>) -> redis::Cmd {
        let index = self.random.random_range(0..KEYS);
        let may_expire = !index.is_multiple_of(2);
        let expires_ms: u32 = match self.random.random_range(0..4) {
            0 => self.random.random_range(1..500),
            _ => self.random.random_range(3_600_000..7_200_000),
        };
        self.written += 1;
        let mut command = redis::Cmd::new();
        match self.random.random_range(0..10) {
            0..2 => {
                left_there.insert(index, None);
                command.arg("DEL").arg(key(index));
            }
            2..4 if may_expire => {
                command.arg("PEXPIRE").arg(key(index)).arg(expires_ms);
            }
            choice => {
                let value = format!("{}:{index}:{}", self.name, self.written);
                command.arg("SET").arg(key(index)).arg(&value);
                if may_expire && choice == 4 {
                    command.arg("PX").arg(expires_ms);
                }
                left_there.insert(index, Some(value));
            }
        }
        command
    }
}

fn key(index: usize) -> String {
    format!("key:{index}")
}
