//! Chooses the ports of a lab.
//!
//! The ports should be the same each time, so that the commands in a README work. But a lab should also start when they
//! are taken, for example by another lab. So ports come in blocks with a fixed layout, and a lab takes the first free
//! block:
//!
//! ```text
//! BASE        the page of the lab; also marks the block as taken
//! BASE+i      Redis of node i, counted from 1
//! BASE+100    Prometheus, if the lab has one
//! BASE+100+i  admin of node i
//! BASE+200+i  gateway i, for links from other regions, or the gateway inside node i
//! BASE+300    control of the WAN
//! BASE+301... routes of the WAN
//! BASE+600+i  proxy of node i, if it is in a cluster of a scenario
//! BASE+700+i  bus of node i, if its region is a cluster
//! BASE+800+i  bus of gateway i, if it is a process
//! BASE+900+i  admin of gateway i, if it is a process
//! ```
//!
//! A port that was found free is not reserved yet: the process that will use it starts a moment later, and a node that
//! is killed returns to the same port. Between labs, the port at BASE itself solves this. To avoid the other programs
//! of the machine, all blocks are below 32768, where systems begin to hand out ports automatically.
//!
//! If processes are separate [`machines`](super::machines), each has its own address too; otherwise all use loopback.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
};

use super::{limits, machines::Host};

/// The first block, and the distance between blocks.
const FIRST_BASE: u16 = 7_000;
const BASE_STEP: u16 = 1_000;
const BASE_MAX: u16 = 32_000;

const ADMIN: u16 = 100;
const GATEWAY: u16 = 200;
const CONTROL: u16 = 300;
const ROUTES: u16 = 301;
const PROXY: u16 = 600;
const BUS: u16 = 700;
const GATEWAY_BUS: u16 = 800;
const GATEWAY_ADMIN: u16 = 900;

/// How many ports of each kind a lab needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    /// The number of nodes, at most [`limits::NODES_MAX`].
    pub(super) nodes: u16,
    /// The number of gateways, inside nodes or not; at most as many.
    pub(super) gateways: u16,
    /// The number of routes of the WAN.
    pub(super) routes: u16,
    /// Whether the nodes have a bus. If so, gateways are processes and have one too.
    pub(super) has_bus: bool,
    /// Whether nodes with a bus have a proxy port, if the routes leave room for that.
    pub(super) has_proxies: bool,
    /// Whether there is a Prometheus.
    pub(super) has_prometheus: bool,
    /// Whether each process is a separate machine.
    pub(super) are_machines: bool,
}

/// A block of ports. It belongs to this lab until this value is dropped.
#[derive(Debug)]
pub(super) struct Block {
    layout: Layout,
    held: TcpListener,
}

/// Why no block can be taken.
#[derive(Debug, thiserror::Error)]
pub(super) enum PortError {
    /// The requested block is not free.
    #[error("port {port} is taken: {source}; give another --port, or none to take the first free block")]
    Taken {
        /// The first port that is taken.
        port: u16,
        /// The error of the system.
        source: io::Error,
    },
    /// The requested block extends beyond the last port.
    #[error("--port {base} leaves no room for ports up to {base} + {needed}; give a lower one")]
    TooHigh {
        /// The requested base.
        base: u16,
        /// The size of the block.
        needed: u16,
    },
    /// No block is free.
    #[error("no free block of ports at {FIRST_BASE}, {}, ... {BASE_MAX}; give a --port", FIRST_BASE + BASE_STEP)]
    NoneFree,
}

impl Block {
    /// Takes the block at `base`, or the first free one if `base` is `None`. The block has room for all that is wanted.
    ///
    /// # Errors
    /// [`PortError`] if one of its ports is taken, or no block is free.
    pub(super) fn take(base: Option<u16>, wanted: Wanted) -> Result<Self, PortError> {
        if let Some(base) = base {
            return Self::take_at(base, wanted);
        }
        let bases = (FIRST_BASE..=BASE_MAX).step_by(usize::from(BASE_STEP));
        bases.into_iter().find_map(|base| Self::take_at(base, wanted).ok()).ok_or(PortError::NoneFree)
    }

    fn take_at(base: u16, wanted: Wanted) -> Result<Self, PortError> {
        let Wanted { nodes, gateways, routes, has_bus, has_proxies, has_prometheus, are_machines } = wanted;
        let has_proxies = has_proxies && has_bus && ROUTES + routes <= PROXY;
        let layout = Layout { base, has_bus, has_proxies, are_machines };
        let needed = match (has_bus, gateways) {
            (false, _) => ROUTES + routes,
            (true, 0) => BUS + nodes,
            (true, gateways) => GATEWAY_ADMIN + gateways,
        };
        if base.checked_add(needed).is_none() {
            return Err(PortError::TooHigh { base, needed });
        }
        let listen = |port| TcpListener::bind(local(port)).map_err(|source| PortError::Taken { port, source });
        let held = listen(base)?;
        let of_nodes = (0..nodes).flat_map(|index| [layout.redis(index), layout.admin(index)]);
        let of_wan = (0..routes).map(|index| layout.route(index)).chain([layout.control()]);
        let of_links = (0..gateways).map(|index| layout.gateway(index));
        let of_buses = (0..nodes).filter(|_| has_bus).map(|index| layout.bus(index));
        let of_gateways = (0..gateways).filter(|_| has_bus);
        let of_gateways = of_gateways.flat_map(|index| [layout.gateway_bus(index), layout.gateway_admin(index)]);
        let of_prometheus = has_prometheus.then(|| layout.prometheus());
        let all = of_nodes.chain(of_wan).chain(of_links).chain(of_buses).chain(of_gateways).chain(of_prometheus);
        for address in all.chain((0..nodes).filter_map(|index| layout.proxy(index))) {
            listen(address.port())?;
        }
        Ok(Self { layout, held })
    }

    /// Returns the socket for the page of the lab.
    pub(super) fn page(&self) -> io::Result<TcpListener> {
        self.held.try_clone()
    }

    /// Returns the addresses in the block.
    pub(super) fn layout(&self) -> Layout {
        self.layout
    }
}

/// The addresses in a block. Nodes, gateways and routes are counted from 0 here.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    base: u16,
    has_bus: bool,
    has_proxies: bool,
    are_machines: bool,
}

impl Layout {
    /// Returns the address of a node for clients.
    pub(super) fn redis(self, index: u16) -> SocketAddr {
        self.at(Host::Node(index), 1 + index)
    }

    /// Returns the address of a node for metrics, health and status.
    pub(super) fn admin(self, index: u16) -> SocketAddr {
        self.at(Host::Node(index), ADMIN + 1 + index)
    }

    /// Returns the address of a gateway for links from other regions.
    pub(super) fn gateway(self, index: u16) -> SocketAddr {
        let host = if self.has_bus { Host::Gateway(index) } else { Host::Node(index) };
        self.at(host, GATEWAY + 1 + index)
    }

    /// Returns the address of a node for clients that do not support clusters, if it has one.
    pub(super) fn proxy(self, index: u16) -> Option<SocketAddr> {
        self.has_proxies.then(|| self.at(Host::Node(index), PROXY + 1 + index))
    }

    /// Returns the bus address of a node.
    pub(super) fn bus(self, index: u16) -> SocketAddr {
        self.at(Host::Node(index), BUS + 1 + index)
    }

    /// Returns the bus address of a gateway that is a process.
    pub(super) fn gateway_bus(self, index: u16) -> SocketAddr {
        self.at(Host::Gateway(index), GATEWAY_BUS + 1 + index)
    }

    /// Returns the address of a gateway that is a process for metrics, health and status.
    pub(super) fn gateway_admin(self, index: u16) -> SocketAddr {
        self.at(Host::Gateway(index), GATEWAY_ADMIN + 1 + index)
    }

    /// Returns the address of the page of the lab.
    pub(super) fn page(self) -> SocketAddr {
        local(self.base)
    }

    /// Returns the address of Prometheus.
    pub(super) fn prometheus(self) -> SocketAddr {
        local(self.base + ADMIN)
    }

    /// Returns the control address of the WAN.
    pub(super) fn control(self) -> SocketAddr {
        self.at(Host::Wan, CONTROL)
    }

    /// Returns the address of a route of the WAN.
    pub(super) fn route(self, index: u16) -> SocketAddr {
        self.at(Host::Wan, ROUTES + index)
    }

    fn at(self, host: Host, offset: u16) -> SocketAddr {
        let port = self.base + offset;
        if self.are_machines { (host.address(), port).into() } else { local(port) }
    }
}

// The range of each kind must end before the next one begins.
const _: () = assert!(limits::NODES_MAX < ADMIN && ROUTES + limits::ROUTES_MAX <= BUS);
const _: () = assert!(GATEWAY_ADMIN + limits::NODES_MAX < BASE_STEP);

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

#[cfg(test)]
mod tests {
    use super::{Block, PortError, Wanted};

    const WANTED: Wanted = Wanted {
        nodes: 3,
        gateways: 3,
        routes: 6,
        has_bus: true,
        has_proxies: true,
        has_prometheus: true,
        are_machines: false,
    };

    #[test]
    fn block_is_taken_once_and_free_again_afterwards() {
        let block = Block::take(None, WANTED).unwrap();
        let base = block.layout().redis(0).port() - 1;
        assert!(matches!(Block::take(Some(base), WANTED), Err(PortError::Taken { port, .. }) if port == base));
        let other = Block::take(None, WANTED).unwrap();
        assert_ne!(other.layout().control(), block.layout().control());
        drop(block);
        // Another lab may have taken the block meanwhile, which is no error.
        match Block::take(Some(base), WANTED) {
            Ok(_) | Err(PortError::Taken { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn block_beyond_the_last_port_is_refused() {
        assert!(matches!(Block::take(Some(65_400), WANTED), Err(PortError::TooHigh { .. })));
    }
}
