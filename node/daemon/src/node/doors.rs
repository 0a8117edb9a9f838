//! Opens the sockets for clients. That happens before any thread starts, so an address in use is reported at once.

use std::{net::SocketAddr, sync::Arc};

use anyhow::Context as _;
use config::{Listen, NodeConfig};
use meridian_node::{
    limits::NODE_ARRIVALS_MAX,
    machine::unix_socket::UnixSocket,
    server::settings::Profile,
    serving::{
        acceptor::{Door, Port, bind},
        tls::Handshakes,
    },
};
use tokio::sync::mpsc;

use super::Addresses;

/// The open sockets.
pub(super) struct Doors {
    pub(super) all: Vec<Door>,
    pub(super) addresses: Addresses,
    /// What the ports with TLS share.
    pub(super) tls: Option<Arc<Handshakes>>,
    /// Takes the connections of other nodes' proxies.
    pub(super) from_bus: mpsc::Sender<bus::Arrival>,
}

impl Doors {
    pub(super) fn open(config: &NodeConfig) -> anyhow::Result<Self> {
        let NodeConfig { node, cluster, sentinel, .. } = config;
        let has_tls = config.tls.listen.is_on() || config.tls.proxy.is_on();
        let tls = config.tls.files().filter(|_| has_tls).map(Handshakes::new).transpose()?.map(Arc::new);
        let (from_bus, arrivals) = mpsc::channel(NODE_ARRIVALS_MAX);
        let mut all = vec![Door::Bus(arrivals)];
        let mut open = |listen: Listen, is_tls: bool, door: fn(Port) -> Door| -> anyhow::Result<Option<SocketAddr>> {
            let Listen::At(listen) = listen else { return Ok(None) };
            let listener = bind(listen).with_context(|| format!("cannot listen at {listen}"))?;
            let address = listener.local_addr()?;
            all.push(door(Port { listener, tls: tls.clone().filter(|_| is_tls) }));
            Ok(Some(address))
        };
        let (own, proxy) = (|port| Door::Port { port, proxied: false }, |port| Door::Port { port, proxied: true });
        let addresses = Addresses {
            redis: open(node.listen, false, own)?,
            tls: open(config.tls.listen, true, own)?,
            proxy: open(cluster.proxy, false, proxy)?,
            tls_proxy: open(config.tls.proxy, true, proxy)?,
            sentinel: open(sentinel.listen, sentinel.tls, Door::Sentinel)?,
            ..Addresses::default()
        };
        if let (Some(path), Some(mode)) = (&node.unixsocket, node.unixsocket_mode()) {
            let socket =
                UnixSocket::bind(path, mode).with_context(|| format!("cannot listen at {}", path.display()))?;
            all.push(Door::Unix(socket));
        }
        Ok(Self { all, addresses, tls, from_bus })
    }
}

/// Returns what a node that listens at these addresses says about itself.
pub(super) fn profile(config: &NodeConfig, addresses: &Addresses) -> Profile {
    let Addresses { redis, tls, proxy, tls_proxy, sentinel, .. } = *addresses;
    let (plain, tls) = if config.cluster.listen.is_on() { (proxy, tls_proxy) } else { (redis, tls) };
    let [proxy_port, tls_proxy_port, sentinel_port] = [plain, tls, sentinel].map(|at| at.map_or(0, |at| at.port()));
    Profile { zone: config.node.zone.clone(), proxy_port, tls_proxy_port, sentinel_port }
}
