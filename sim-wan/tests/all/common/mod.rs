//! A small WAN for tests: two regions, one route, and a target that the test itself implements.
//!
//! Tests wait for conditions for at most [`PATIENCE`], and only assert lower bounds of time. So a busy machine makes
//! them slower, but does not make them fail.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    thread,
    time::{Duration, Instant},
};

use sim_wan::{
    Wan,
    model::{Change, Delay, LineChange, State},
    topology::{LinkSpec, RouteSpec, Topology},
};

/// How long a test waits for a condition before it fails.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The region of the clients.
pub(crate) const HERE: &str = "us-east";
/// The region of the target.
pub(crate) const THERE: &str = "eu-west";

/// A running WAN with a route from [`HERE`] to a target [`THERE`].
pub(crate) struct Lab {
    pub(crate) wan: Wan,
    pub(crate) target: TcpListener,
}

/// Returns a loopback address with port 0, which selects a free port.
pub(crate) fn any_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// Returns the topology of a lab, with this link in both directions.
pub(crate) fn topology(link: LinkSpec, target: SocketAddr) -> Topology {
    let route = RouteSpec { from: HERE.to_owned(), to: THERE.to_owned(), listen: any_port(), target: target.into() };
    Topology { seed: 7, control: any_port(), links: vec![LinkSpec { both_ways: true, ..link }], routes: vec![route] }
}

/// Returns a link that only has a delay.
pub(crate) fn link(delay_ms: u32) -> LinkSpec {
    LinkSpec::with_delay(HERE, THERE, Delay::from_ms(f64::from(delay_ms)).unwrap())
}

impl Lab {
    /// Starts a lab whose two lines have this delay.
    pub(crate) fn start(delay_ms: u32) -> Self {
        Self::with_link(link(delay_ms))
    }

    /// Starts a lab whose two lines have the settings of this link.
    pub(crate) fn with_link(link: LinkSpec) -> Self {
        let target = TcpListener::bind(any_port()).unwrap();
        let wan = Wan::start(&topology(link, target.local_addr().unwrap())).unwrap();
        Self { wan, target }
    }

    /// Connects to the route.
    pub(crate) fn connect(&self) -> TcpStream {
        patient(TcpStream::connect(self.wan.route_addr(HERE, THERE).unwrap()).unwrap())
    }

    /// Accepts the connection that the route makes to the target.
    pub(crate) fn accept(&self) -> TcpStream {
        patient(self.target.accept().unwrap().0)
    }

    /// Establishes a connection through the WAN. Returns the client's end and the target's end.
    pub(crate) fn pair(&self) -> (TcpStream, TcpStream) {
        let (mut client, mut server) = (self.connect(), self.accept());
        send(&mut client, b"!");
        assert_eq!(receive(&mut server, 1), b"!");
        (client, server)
    }

    /// Changes the state of one line.
    pub(crate) fn set(&self, from: &str, to: &str, state: State) {
        let change = LineChange::state(state);
        self.wan.change(&Change::Line { from: from.to_owned(), to: to.to_owned(), change }).unwrap();
    }

    /// Waits until the line from here to there has lost this many chunks.
    pub(crate) fn wait_for_drops(&self, drops: u64) {
        wait_until("chunks are lost", || self.wan.stats(HERE, THERE).unwrap().drops >= drops);
    }
}

/// Sets timeouts on a socket, so that a test fails instead of hanging.
pub(crate) fn patient(socket: TcpStream) -> TcpStream {
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.set_write_timeout(Some(PATIENCE)).unwrap();
    socket
}

pub(crate) fn send(socket: &mut TcpStream, bytes: &[u8]) {
    socket.write_all(bytes).unwrap();
}

pub(crate) fn receive(socket: &mut TcpStream, size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    socket.read_exact(&mut bytes).unwrap();
    bytes
}

/// Polls until `holds` returns true.
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < PATIENCE, "{what}: not within {PATIENCE:?}");
        thread::sleep(Duration::from_millis(1));
    }
}
