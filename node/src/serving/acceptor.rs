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
    os::fd::AsRawFd,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use tokio_rustls::TlsAcceptor;

use super::tls::Handshakes;
use crate::{
    limits::{ACCEPT_REST, KEEPALIVE, LISTEN_BACKLOG},
    machine::process::is_reserved,
    parts::clients::Admission,
    server::Server,
};

/// A connection on its way to a worker.
pub struct Arrival {
    pub(crate) stream: net::TcpStream,
    pub(crate) admission: Admission,
    /// Performs the handshake first, if the client connected to the TLS port.
    pub(crate) tls: Option<TlsAcceptor>,
    /// Whether requests for slots of other nodes are forwarded for this client.
    pub(crate) proxied: bool,
}

/// The queues of the workers.
#[derive(Clone)]
pub struct Workers {
    /// One queue for each worker.
    pub regular: Vec<mpsc::Sender<Arrival>>,
    /// Takes the new connections while a script runs for long, since other workers may wait for its keys.
    pub spare: mpsc::Sender<Arrival>,
}

/// A listening socket and the kind of its clients.
pub struct Listening {
    /// The socket.
    pub listener: net::TcpListener,
    /// How to begin TLS, if the port has it.
    pub tls: Option<Arc<Handshakes>>,
    /// Whether its clients do not support clusters.
    pub proxied: bool,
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

/// Accepts connections on all sockets until the server stops.
pub async fn run(server: Arc<Server>, listening: Vec<Listening>, workers: Workers) -> io::Result<()> {
    let mut tasks = tokio::task::JoinSet::new();
    for door in listening {
        let listener = TcpListener::from_std(door.listener)?;
        let (server, workers) = (server.clone(), workers.clone());
        tasks.spawn(async move {
            let stopping = server.stopping.clone();
            tokio::select! {
                () = accept(&server, &listener, door.tls.as_deref(), door.proxied, &workers) => {}
                () = stopping.cancelled() => {}
            }
        });
    }
    drop(workers);
    while tasks.join_next().await.is_some() {}
    Ok(())
}

async fn accept(server: &Server, listener: &TcpListener, tls: Option<&Handshakes>, proxied: bool, workers: &Workers) {
    for worker in workers.regular.iter().cycle() {
        let arrival = loop {
            match listener.accept().await {
                Ok((stream, address)) => {
                    if let Some(arrival) = admit(server, stream, address, tls.map(Handshakes::acceptor)).await {
                        break Arrival { proxied, ..arrival };
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_REST).await;
                }
            }
        };
        let worker = if server.scripts.has_long_run() { &workers.spare } else { worker };
        if worker.send(arrival).await.is_err() {
            // Cannot happen in practice: the workers end after the acceptor.
            return;
        }
    }
}

/// Registers a client and prepares its socket; rejects the client if there are too many.
async fn admit(
    server: &Server,
    mut stream: TcpStream,
    address: SocketAddr,
    tls: Option<TlsAcceptor>,
) -> Option<Arrival> {
    let max = if is_reserved(stream.as_raw_fd(), server.file_limit) {
        0
    } else {
        server.parameters.max_clients.load(Relaxed)
    };
    let now = server.clock.now().monotonic;
    let local = stream.local_addr().ok()?;
    let Some(admission) = server.clients.admit(address, local, stream.as_raw_fd(), now, max as usize) else {
        let refused = server.clients.refused();
        if refused.is_power_of_two() {
            tracing::warn!(refused, maxclients = max, "refusing clients, because there are too many");
        }
        if tls.is_none() {
            // Best effort: a client that cannot receive the error at once does not get it.
            let _ = stream.try_write(b"-ERR max number of clients reached\r\n");
            let _ = stream.shutdown().await;
        }
        return None;
    };
    let prepared = prepare(&stream).and_then(|()| stream.into_std());
    match prepared {
        Ok(stream) => Some(Arrival { stream, admission, tls, proxied: false }),
        Err(error) => {
            tracing::debug!(%error, "the client has already disconnected");
            None
        }
    }
}

fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))
}
