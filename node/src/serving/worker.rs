//! A worker: one OS thread with one runtime, its connections, and the state that they share.
//!
//! The shared state is single-threaded: the connections run one at a time, and none holds a borrow of it across an
//! await.

use std::{
    cell::{Cell, OnceCell, RefCell},
    io,
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use node_cluster::{Routing, homes::Table};
use node_protocol::resp::Pipeline;
use node_store::Address;
use tokio::{
    net::{TcpStream, UnixStream},
    runtime::{Builder, LocalOptions},
    sync::{Semaphore, mpsc},
    task::{JoinError, JoinSet},
    time::timeout,
};
use tokio_rustls::TlsStream;
use tokio_util::either::Either;

use super::{
    acceptor::{Arrival, Entrance},
    aside::Aside,
    connection::Connection,
    proxy::{Proxied, Upstreams},
    ring::Ring,
    session::Session,
    socket::ClientSocket,
    tls,
};
use crate::{
    limits::{DRAIN_MAX, EVENT_INTERVAL, OUTPUT_FLUSH_BYTES, OUTPUT_KEPT_BYTES, OUTPUTS_KEPT, READ_BYTES},
    parts::stats::{
        WorkerStats, {self},
    },
    server::{Server, memory},
    serving::command::Runtime,
};

/// State that the connections of a worker share.
pub struct Worker {
    pub(crate) server: Arc<Server>,
    /// The index of the worker.
    pub(crate) index: usize,
    pub(crate) stats: Arc<WorkerStats>,
    /// The buffer for reads.
    pub(crate) input: RefCell<Box<[u8]>>,
    /// The next requests of a turn, and the addresses of their keys.
    pub(super) ahead: RefCell<(Pipeline, Vec<Address>)>,
    /// Each connection that lets the others have their turns before it writes holds a clone.
    pub(super) yielded: Rc<()>,
    /// Serves the plain sockets under load, if there is one.
    pub(super) ring: OnceCell<Rc<Ring>>,
    /// Unused buffers for replies. The last one was used most recently.
    outputs: RefCell<Vec<Vec<u8>>>,
    /// Measures the duration of commands. It is cheaper than the node's clock and unrelated to it.
    pub(crate) ticks: quanta::Clock,
    /// From how many ticks on a call counts as long; see [`Run`](crate::parts::stats::Run).
    pub(crate) long_ticks: u64,
    /// How many requests pass before the next one is counted for the hot keys.
    pub(super) unsampled: Cell<u32>,
    /// The last error of a command of the running script. If the script fails with it, it is not counted again.
    pub(crate) counted_error: Cell<Option<String>>,
    /// The connections over which the proxy forwards requests.
    pub(super) upstreams: Upstreams,
    /// The interpreter of scripts.
    pub(crate) scripts: RefCell<Runtime>,
    /// The way to the worker for long scripts, unless this is that worker, or there is none.
    pub(super) aside: Option<Aside>,
    /// The bytes of replies after which a turn ends.
    pub(super) flush_bytes: usize,
    /// Held by the TLS handshake that may take its next step.
    handshakes: Semaphore,
    /// The routing of the latest turn with a script. It holds for the whole script, whatever changes meanwhile.
    pub(crate) script_routing: RefCell<Arc<Routing>>,
    /// The homes of that turn.
    pub(super) script_homes: RefCell<Option<Arc<Table>>>,
}

impl Worker {
    /// Serves arriving connections until the acceptor has ended, then lets the open ones finish.
    pub fn run(server: Arc<Server>, index: usize, arrivals: mpsc::Receiver<Arrival>, aside: Aside) -> io::Result<()> {
        server.crowding.watch_this_thread();
        let runtime = Builder::new_current_thread()
            .enable_all()
            .event_interval(EVENT_INTERVAL)
            .build_local(LocalOptions::default())?;
        runtime.block_on(Rc::new(Self { aside: Some(aside), ..Self::new(server, index) }).serve(arrivals))
    }

    /// Runs the worker for homes until the node stops.
    pub fn run_for_homes(server: Arc<Server>, index: usize, aside: Aside) -> io::Result<()> {
        let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default())?;
        let kept = runtime.block_on(Rc::new(Self { aside: Some(aside), ..Self::new(server, index) }).keep_homes());
        // A name look-up may hang for too long.
        runtime.shutdown_timeout(geo_link::limits::FAREWELL);
        kept
    }

    /// Creates a worker without connections.
    pub(crate) fn new(server: Arc<Server>, index: usize) -> Self {
        let ticks = quanta::Clock::new();
        Self {
            stats: server.stats.of_worker(index),
            script_routing: RefCell::new(Arc::clone(&server.cluster.routing())),
            script_homes: RefCell::default(),
            server,
            index,
            input: RefCell::new(vec![0; READ_BYTES].into()),
            outputs: RefCell::default(),
            ahead: RefCell::default(),
            yielded: Rc::new(()),
            ring: OnceCell::new(),
            long_ticks: stats::long_ticks(&ticks),
            ticks,
            unsampled: Cell::new(0),
            counted_error: Cell::new(None),
            upstreams: Upstreams::default(),
            scripts: RefCell::default(),
            aside: None,
            flush_bytes: OUTPUT_FLUSH_BYTES,
            handshakes: Semaphore::new(1),
        }
    }

    /// Creates the worker for long scripts. Each of its turns has one request.
    pub(super) fn for_long_scripts(server: Arc<Server>, index: usize) -> Self {
        Self { flush_bytes: 0, ..Self::new(server, index) }
    }

    /// Returns whether this is the worker for long scripts.
    pub(crate) const fn is_aside(&self) -> bool {
        self.flush_bytes == 0
    }

    /// Returns whether this worker can leave a request to the worker for long scripts.
    pub(crate) const fn has_aside(&self) -> bool {
        self.aside.is_some()
    }

    /// Counts bytes that a client has sent. The worker is in no turn.
    #[inline]
    pub(super) fn note_read(&self, bytes: usize) {
        self.stats.read_bytes.add(bytes as u64);
        if self.stats.read_bytes.value() % memory::RELIEVE_EVERY_BYTES < bytes as u64 {
            memory::relieve(&self.server, self.index);
        }
    }

    /// Frees the scripts and libraries that the node no longer has.
    pub(super) fn tend_scripts(&self) {
        self.scripts.borrow_mut().tend(&self.server);
    }

    async fn serve(self: Rc<Self>, mut arrivals: mpsc::Receiver<Arrival>) -> io::Result<()> {
        let mut driver = JoinSet::new();
        if let Some(ring) = self.open_ring() {
            driver.spawn_local(self.ring.get_or_init(|| ring).clone().drive());
        }
        let mut connections = JoinSet::new();
        let mut copier = JoinSet::new();
        if self.index == 0 && !self.server.config.hotkeys.proxy_max_age.is_zero() {
            copier.spawn_local(self.clone().copy_hot_keys());
        }
        let mut fences = JoinSet::new();
        if self.index == 0 {
            fences.spawn_local(self.clone().run_fences());
            copier.spawn_local(self.clone().relay_invalidations());
        }
        let mut removals = self.server.script_removals.subscribe();
        loop {
            tokio::select! {
                Ok(()) = removals.changed() => self.tend_scripts(),
                arrival = arrivals.recv() => match arrival {
                    Some(arrival) => drop(connections.spawn_local(connect(self.clone(), arrival))),
                    None => break,
                },
                Some(ended) = connections.join_next() => self.note_end(ended),
                Some(failed) = driver.join_next() => match failed?? {},
            }
        }
        let drained = timeout(DRAIN_MAX, async {
            while let Some(ended) = connections.join_next().await {
                self.note_end(ended);
            }
        });
        if drained.await.is_err() {
            tracing::warn!(connections = connections.len(), "closing connections that did not finish in time");
            connections.shutdown().await;
        }
        Ok(())
    }

    /// Returns the ring for plain sockets, if it is configured and the system allows it.
    fn open_ring(&self) -> Option<Rc<Ring>> {
        let ring = self.server.config.node.io_uring.then(Ring::new)?;
        match &ring {
            Ok(_) => self.server.has_ring.store(true, Relaxed),
            Err(error) if self.index == 0 => tracing::info!(%error, "io_uring is not available, so workers use epoll"),
            Err(_) => {}
        }
        ring.ok()
    }

    fn note_end(&self, ended: Result<io::Result<()>, JoinError>) {
        match ended {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "connection broke"),
            Err(_) => self.note_panic(),
        }
    }

    /// Counts a panic, whose message is in the log already.
    pub(super) fn note_panic(&self) {
        self.server.stats.note_panic();
        tracing::error!("a command panicked; its connection is closed");
    }

    /// Returns a buffer for the replies of a turn.
    #[inline]
    pub(crate) fn take_output(&self) -> Vec<u8> {
        self.outputs.borrow_mut().pop().unwrap_or_default()
    }

    /// Takes back a buffer whose replies are written.
    #[inline]
    pub(crate) fn give_back(&self, mut output: Vec<u8>) {
        output.clear();
        let mut outputs = self.outputs.borrow_mut();
        if output.capacity() > 0 && output.capacity() <= OUTPUT_KEPT_BYTES && outputs.len() < OUTPUTS_KEPT {
            outputs.push(output);
        }
    }
}

/// Serves a connection from its handshake to its end. Dropping this future, for any reason, removes the client from the
/// count.
async fn connect(worker: Rc<Worker>, arrival: Arrival) -> io::Result<()> {
    let Arrival { entrance, admission, proxied } = arrival;
    let (server, mut session) = (&worker.server, Session::new(admission.client.clone()));
    server.welcome(&mut session);
    let stream = match entrance {
        Entrance::Tcp(stream, None) => ClientSocket::Plain(TcpStream::from_std(stream)?),
        Entrance::Tcp(stream, Some(tls)) => {
            let stream = tls::in_turns(tls.accept(TcpStream::from_std(stream)?), &worker.handshakes).await?;
            // The users may have changed meanwhile.
            server.welcome(&mut session);
            session.over_tls = true;
            if let Some(names) = tls::user_names(stream.get_ref().1, server.config.tls.auth_clients_user) {
                server.log_in_by_certificate(&mut session, &names);
            }
            ClientSocket::Tls(Box::new(stream))
        }
        Entrance::Unix(stream) => ClientSocket::Unix(UnixStream::from_std(stream)?),
        Entrance::Bus(arrival) => {
            Server::log_in_as_node(&mut session);
            match arrival.moved_here().stream {
                Either::Left(stream) => ClientSocket::Plain(stream),
                Either::Right(tls) => match *tls {
                    TlsStream::Server(stream) => ClientSocket::Tls(Box::new(stream)),
                    TlsStream::Client(_) => unreachable!("the bus has accepted this connection"),
                },
            }
        }
    };
    session.proxied = (proxied && worker.server.cluster.is_enabled).then(Box::<Proxied>::default);
    let client = session.client.id;
    let served = Connection::new(stream, session).serve(worker.clone()).await;
    worker.server.tracking.forget(client, &worker.server.store);
    served
}
