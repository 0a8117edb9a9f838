//! The acceptor: accepts connections on the listening sockets and hands them to the workers in turn.
//!
//! It runs on a thread of its own, so that an overloaded worker does not delay the clients of others. It is the one
//! place that limits the number of clients. A client beyond `maxclients` gets Redis's error and is disconnected at
//! once. The same happens to a client whose socket is one of the last files that the process may open, which are
//! reserved for the node itself.

use std::{
    io,
    net::{
        SocketAddr, {self},
    },
    os::{fd::AsRawFd, unix},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::JoinSet,
    time::sleep,
};
use tokio_rustls::TlsAcceptor;

use super::{sentinel, tls::Handshakes};
use crate::{
    limits::{ACCEPT_REST, KEEPALIVE, LISTEN_BACKLOG},
    machine::{process::is_reserved, unix_socket::UnixSocket},
    parts::clients::Admission,
    server::Server,
};

/// A connection on its way to a worker.
pub struct Arrival {
    pub(crate) entrance: Entrance,
    pub(crate) admission: Admission,
    /// Whether requests for slots of other nodes are forwarded for this client.
    pub(crate) proxied: bool,
}

/// How a client has connected.
pub(crate) enum Entrance {
    /// With the handshake that comes first, if the port has TLS.
    Tcp(net::TcpStream, Option<TlsAcceptor>),
    Unix(unix::net::UnixStream),
    Bus(bus::Arrival),
}

/// The queues of the workers.
#[derive(Clone)]
pub struct Workers {
    /// One queue for each worker.
    pub regular: Vec<mpsc::Sender<Arrival>>,
    /// Takes the new connections while a script runs for long, since other workers may wait for its keys.
    pub spare: mpsc::Sender<Arrival>,
}

/// Where clients connect.
pub enum Door {
    /// A port for clients.
    Port {
        /// The port.
        port: Port,
        /// Whether its clients do not support clusters.
        proxied: bool,
    },
    /// A port for clients of Sentinel.
    Sentinel(Port),
    /// A Unix socket.
    Unix(UnixSocket),
    /// The bus, for the proxies of other nodes.
    Bus(mpsc::Receiver<bus::Arrival>),
}

/// A listening socket.
pub struct Port {
    /// The socket.
    pub listener: net::TcpListener,
    /// How to begin TLS, if the port has it.
    pub tls: Option<Arc<Handshakes>>,
}

/// Binds a listening socket. `SO_REUSEADDR` lets a restarted process bind before the system has forgotten the old
/// connections.
pub fn bind(address: SocketAddr) -> io::Result<net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket.into())
}

/// Accepts connections at all doors until the server stops.
pub async fn run(server: Arc<Server>, doors: Vec<Door>, workers: Workers) -> io::Result<()> {
    let mut tasks = JoinSet::new();
    for door in doors {
        let (stopping, usher) =
            (server.stopping.clone(), Usher { server: server.clone(), workers: workers.clone(), turn: 0 });
        tasks.spawn(async move { stopping.run_until_cancelled(usher.serve(door)).await });
    }
    drop(workers);
    while let Some(ended) = tasks.join_next().await {
        ended?.transpose()?;
    }
    Ok(())
}

/// Takes the clients of one door to the workers.
struct Usher {
    server: Arc<Server>,
    workers: Workers,
    turn: usize,
}

impl Usher {
    async fn serve(mut self, door: Door) -> io::Result<()> {
        match door {
            Door::Port { port: Port { listener, tls }, proxied } => {
                let listener = TcpListener::from_std(listener)?;
                loop {
                    let (stream, address) = accept(&listener).await;
                    let (Ok(local), Ok(stream)) = (stream.local_addr(), stream.into_std()) else { continue };
                    let entrance = Entrance::Tcp(stream, tls.as_deref().map(Handshakes::acceptor));
                    self.hand_over(entrance, (address, local), proxied).await;
                }
            }
            Door::Sentinel(port) => sentinel::serve(self.server, port).await,
            Door::Unix(socket) => {
                let (listener, nowhere) = (socket.listener()?, SocketAddr::from(([127, 0, 0, 1], 0)));
                loop {
                    match listener.accept().await.and_then(|(stream, _)| stream.into_std()) {
                        Ok(stream) => self.hand_over(Entrance::Unix(stream), (nowhere, nowhere), true).await,
                        Err(error) => rest(&error).await,
                    }
                }
            }
            Door::Bus(mut arrivals) => {
                while let Some(arrival) = arrivals.recv().await {
                    let (from, Ok(local)) = (arrival.from, arrival.socket().local_addr()) else { continue };
                    self.hand_over(Entrance::Bus(arrival), (from, local), false).await;
                }
                Ok(())
            }
        }
    }

    /// Registers a client and gives it to the next worker; rejects it if there are too many.
    async fn hand_over(&mut self, entrance: Entrance, (address, local): (SocketAddr, SocketAddr), proxied: bool) {
        let (server, socket) = (&self.server, entrance.socket());
        let (fd, now) = (socket.as_raw_fd(), server.clock.now().monotonic);
        let max = match entrance {
            _ if is_reserved(fd, server.file_limit) => Some(0),
            // Idle connections of proxies would lock clients out.
            Entrance::Bus(_) => None,
            _ => Some(server.parameters.max_clients.load(Relaxed) as usize),
        };
        let Some(admission) = server.clients.admit(address, local, fd, now, max) else {
            let refused = server.clients.refused();
            if refused.is_power_of_two() {
                tracing::warn!(refused, maxclients = max, "refusing clients, because there are too many");
            }
            if matches!(entrance, Entrance::Tcp(_, None) | Entrance::Unix(_)) {
                // Best effort: a client that cannot receive the error at once does not get it.
                _ = socket.send(b"-ERR max number of clients reached\r\n");
                _ = socket.shutdown(net::Shutdown::Write);
            }
            return;
        };
        let worker = if server.scripts.has_long_run() { &self.workers.spare } else { &self.workers.regular[self.turn] };
        self.turn = (self.turn + 1) % self.workers.regular.len();
        // The workers end after the acceptor.
        _ = worker.send(Arrival { entrance, admission, proxied }).await;
    }
}

impl Entrance {
    fn socket(&self) -> SockRef<'_> {
        match self {
            Self::Tcp(stream, _) => stream.into(),
            Self::Unix(stream) => stream.into(),
            Self::Bus(arrival) => arrival.socket().into(),
        }
    }
}

/// Returns the next connection of a port, with its options set.
pub(super) async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
    loop {
        match listener.accept().await {
            Ok((stream, address)) => {
                match stream.set_nodelay(true).and(SockRef::from(&stream).set_tcp_keepalive(&keepalive)) {
                    Ok(()) => return (stream, address),
                    Err(error) => tracing::debug!(%error, "the client has already disconnected"),
                }
            }
            Err(error) => rest(&error).await,
        }
    }
}

async fn rest(error: &io::Error) {
    tracing::warn!(%error, "cannot accept a connection");
    sleep(ACCEPT_REST).await;
}
