//! Measures the speed of simulated worlds: simulated seconds per second of processor time, independent of other load on
//! the machine.
//!
//! Run it with `cargo bench --profile soak -p meridian-simulation`. With `-- '(3, 1, 0)'` only the worlds whose lines
//! contain this text run. The soak test is built with the same profile, so this number says how many worlds it can
//! simulate in a night.

#![expect(clippy::disallowed_methods, reason = "a benchmark is not part of the simulation, and reads the clock")]

use std::{
    env, fs,
    time::{Duration, Instant},
};

use simulation::{World, WorldOptions};

/// How long clients run in each world, before it is multiplied by the pace.
const TIME: Duration = Duration::from_secs(10);
/// The numbers of regions, of shards per region, and of replicas per shard.
const SHAPES: [(u8, u16, u16); 3] = [(3, 1, 0), (3, 1, 1), (3, 2, 1)];
/// Factors for the pauses of clients. With the first, each region gets a few hundred requests per second.
const PACES: [u32; 3] = [1, 10, 100];

fn main() {
    let only = env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let weathers = [false, true];
    let all = SHAPES.into_iter().flat_map(|shape| weathers.map(|is_stormy| (shape, is_stormy)));
    for ((shape, is_stormy), pace) in all.flat_map(|world| PACES.map(|pace| (world, pace))) {
        let name = format!("{shape:?}, {}, pace {pace}:", if is_stormy { "stormy" } else { "calm" });
        if only.as_ref().is_some_and(|only| !name.contains(only)) {
            continue;
        }
        let options = WorldOptions { shape: Some(shape), pace: Some(pace), ..WorldOptions::new(1, is_stormy) };
        let mut world = World::new(options);
        let began = Clock::now();
        match world.work(TIME * pace) {
            Ok(operations) => {
                let (virtual_time, real) = (world.now().as_secs_f64(), began.elapsed());
                println!(
                    "{name} {virtual_time:.1} s with {operations} operations in {real:.2} s: {:.0} seconds per second",
                    virtual_time / real
                );
            }
            Err(wrong) => println!("{name} {wrong}"),
        }
    }
}

/// Measures the processor time of this thread, or the elapsed time if the system does not report that.
struct Clock {
    began: Instant,
    used: Option<u64>,
}

impl Clock {
    fn now() -> Self {
        Self { began: Instant::now(), used: used() }
    }

    /// Returns the time since the start, in seconds.
    fn elapsed(&self) -> f64 {
        match (self.used, used()) {
            (Some(before), Some(now)) => (now - before) as f64 / 1e9,
            _ => self.began.elapsed().as_secs_f64(),
        }
    }
}

/// Returns the processor time of this thread, in nanoseconds.
fn used() -> Option<u64> {
    fs::read_to_string("/proc/thread-self/schedstat").ok()?.split(' ').next()?.parse().ok()
}
