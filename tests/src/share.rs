//! Limits how many lab processes run at the same time.
//!
//! A lab of linked clusters has a dozen processes that send each other heartbeats, and tests run in parallel. With too
//! many processes, nodes lose their leases and are declared failed, and tests fail for that reason alone.

use std::{
    sync::{Condvar, Mutex, PoisonError},
    thread,
};

use scenario::Scenario;

/// How many lab processes may run at a time for each processor.
const PROCESSES_PER_CPU: usize = 10;

static RUNNING: (Mutex<usize>, Condvar) = (Mutex::new(0), Condvar::new());

/// The share of one lab, until it is dropped.
#[derive(Debug)]
pub(crate) struct Share(usize);

impl Share {
    /// Waits until there is room for a lab with these arguments. A lab that is too large for the machine runs alone.
    pub(crate) fn wait_for(arguments: &[&str]) -> Self {
        Self::of(processes(arguments))
    }

    /// Waits until there is room for the lab of a scenario, and for the process that makes its load.
    pub(crate) fn for_scenario(scenario: &Scenario) -> Self {
        let lab = &scenario.lab;
        let shape = [lab.primaries, lab.replicas, lab.gateways.unwrap_or(1)].map(usize::from);
        Self::of(processes_of_shape(scenario.regions.len(), shape) + 1)
    }

    /// Waits until there is room for this many processes.
    pub(crate) fn of(processes: usize) -> Self {
        let most = thread::available_parallelism().map_or(1, usize::from) * PROCESSES_PER_CPU;
        let (running, ended) = &RUNNING;
        let running = running.lock().unwrap_or_else(PoisonError::into_inner);
        let has_no_room = |running: &mut usize| *running > 0 && *running + processes > most;
        *ended.wait_while(running, has_no_room).unwrap_or_else(PoisonError::into_inner) += processes;
        Self(processes)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        *RUNNING.0.lock().unwrap_or_else(PoisonError::into_inner) -= self.0;
        RUNNING.1.notify_all();
    }
}

/// Returns how many processes a lab with these arguments has. The defaults are those of `meridian lab`.
fn processes(arguments: &[&str]) -> usize {
    let value = |name: &str| {
        let mut words = arguments.iter().flat_map(|argument| argument.splitn(2, '='));
        words.find(|word| *word == name).and_then(|_| words.next())
    };
    let count = |name, default| value(name).and_then(|count| count.parse().ok()).unwrap_or(default);
    let regions = value("--regions").map_or(3, |regions| regions.split(',').count());
    let gateways = if value("--gateways") == Some("embedded") { 0 } else { count("--gateways", 1) };
    processes_of_shape(regions, [count("--primaries", 2), count("--replicas", 1), gateways])
}

/// Returns how many processes these regions have, with the WAN between them.
fn processes_of_shape(regions: usize, [primaries, replicas, gateways]: [usize; 3]) -> usize {
    regions * (primaries * (1 + replicas) + gateways) + usize::from(regions > 1)
}

#[cfg(test)]
mod tests {
    use super::processes;

    #[test]
    fn processes_of_a_lab_are_counted() {
        assert_eq!(processes(&[]), 3 * 5 + 1);
        assert_eq!(processes(&["--regions=a", "--primaries", "1", "--replicas=0", "--gateways=embedded"]), 1);
        assert_eq!(processes(&["--regions=a,b", "--gateways=2"]), 2 * 6 + 1);
    }
}
