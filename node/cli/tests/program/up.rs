//! Waits for a node that runs as a process, and learns its ports from its log.
//!
//! A test cannot choose a free port for it. Another test that starts a process at that moment holds a copy of the
//! socket until its `exec`, so the port is still taken, and even accepts connections that are then reset.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    process::Child,
    thread,
    time::{Duration, Instant},
};

/// How long a test waits for a condition before it fails.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Returns the address of a service, such as `redis`, as soon as the node has written it to its log.
pub(crate) fn address(node: &mut Child, log: &Path, service: &str) -> SocketAddr {
    let mut address = None;
    until("the node is up", || {
        let log = fs::read_to_string(log).unwrap();
        assert!(node.try_wait().unwrap().is_none(), "the node has ended: {log}");
        let fields = log.split_once("node is up").and_then(|(_, rest)| rest.split_once('\n')).map(|(line, _)| line);
        let value = |field: &str| field.strip_prefix(service)?.strip_prefix('=')?.parse().ok();
        address = fields.map(|fields| fields.split(' ').find_map(value).expect(fields));
        address.is_some()
    });
    address.unwrap()
}

#[track_caller]
pub(crate) fn until(what: &str, mut is_true: impl FnMut() -> bool) {
    let start = Instant::now();
    while !is_true() {
        assert!(start.elapsed() < PATIENCE, "timed out before {what}");
        thread::sleep(Duration::from_millis(10));
    }
}
