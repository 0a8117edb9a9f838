//! A server without sockets, and clients that call its worker directly, for the tests of this crate.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use clock::{Incarnation, Offset, Origin, OsClock, Time};
use config::NodeConfig;
use node_cluster::Regions;
use node_protocol::resp::{ArgsBuf, Protocol, Value, value::Decoder};
use node_store::{Store, StoreOptions};

use super::{execute::Flow, session::Session, worker::Worker};
use crate::{
    parts::{clients::Admission, cluster::Cluster, mark::Mark, parameters::Parameters, regions::OtherRegions},
    server::{Server, ServerParts},
};

/// Creates the only worker of a lone node.
pub(crate) fn lone_worker() -> Worker {
    worker_of(Arc::new(Cluster::of_one(clock::RegionId::MIN, crate::parts::cluster::testing::OPTIONS)))
}

/// Creates the only worker of a node in this cluster.
pub(crate) fn worker_of(cluster: Arc<Cluster>) -> Worker {
    let config = NodeConfig::parse("test.toml", "[node]\nworkers = 1\n").unwrap_or_else(|report| panic!("{report}"));
    let clock = Arc::new(OsClock::with_offset(Offset::from_nanos(0)));
    let store = Arc::new(Store::new(&StoreOptions {
        origin: Origin::new(config.region.id, Incarnation::FIRST),
        start: clock.now().wall,
        peers: vec![],
        stripes: 4,
        log_records: 1_024,
        hash_seed: 1,
    }));
    let parts = ServerParts {
        parameters: Parameters::new(&config),
        config,
        config_file: None,
        store,
        clock,
        cluster,
        mark: Arc::new(Mark::new(Time::MAX)),
        regions: OtherRegions::new(Vec::new(), &Regions::new()),
        address: Some(SocketAddr::from(([127, 0, 0, 1], 6_379))),
    };
    Worker::new(Arc::new(Server::new(parts)), 0)
}

/// A client of a worker.
pub(crate) struct Client<'w> {
    pub(crate) worker: &'w Worker,
    pub(crate) session: Session,
    /// Keeps the client registered.
    pub(crate) _admission: Admission,
}

impl<'w> Client<'w> {
    pub(crate) fn of(worker: &'w Worker) -> Self {
        Self::at(worker, SocketAddr::from(([127, 0, 0, 1], 1)))
    }

    /// Creates a client at this address, in the state of a new connection.
    pub(crate) fn at(worker: &'w Worker, address: SocketAddr) -> Self {
        let server = &worker.server;
        let admission = server.clients.admit(address, address, -1, Duration::ZERO, None).unwrap();
        let mut session = Session::new(admission.client.clone());
        server.welcome(&mut session);
        Self { worker, session, _admission: admission }
    }

    /// Creates a client that uses RESP3.
    pub(crate) fn of_resp3(worker: &'w Worker) -> Self {
        let mut client = Self::of(worker);
        client.session.protocol = Protocol::Resp3;
        client.session.client.protocol.store(Protocol::Resp3.version(), std::sync::atomic::Ordering::Relaxed);
        client
    }

    /// Executes one request, whose words are separated by blanks, in a turn of its own. Returns the bytes of the reply,
    /// and what the connection does next.
    pub(crate) fn turn(&mut self, request: &str) -> (Vec<u8>, Flow) {
        self.turn_of(&request.split(' ').collect())
    }

    /// As [`turn`](Self::turn), with words that may contain blanks.
    pub(crate) fn turn_of(&mut self, args: &ArgsBuf) -> (Vec<u8>, Flow) {
        let (mut output, mut turn) = (Vec::new(), self.worker.begin_turn(&mut self.session));
        let known = args.as_args().get(1).map(|key| (key, self.worker.server.store.address(key)));
        let flow = self.worker.execute(&mut self.session, args.as_args(), known, &mut output, &mut turn);
        self.session.loan.take().into_iter().for_each(|value| output.extend([&value[..], b"\r\n"].concat()));
        (output, flow)
    }

    /// Sends a request and returns the raw reply.
    pub(crate) fn raw(&mut self, request: &str) -> String {
        let (output, flow) = self.turn(request);
        assert_ne!(flow, Flow::Wait, "{request} has to wait");
        String::from_utf8(output).unwrap()
    }

    /// Sends a request and returns the decoded reply.
    pub(crate) fn ask(&mut self, request: &str) -> Value {
        let reply = self.raw(request);
        Decoder::default().decode(reply.as_bytes()).unwrap().value.unwrap()
    }

    /// Sends requests and compares the replies, each on one line without the final line break.
    #[track_caller]
    pub(crate) fn gives(&mut self, exchanges: &[(&str, &str)]) {
        for (request, reply) in exchanges {
            assert_eq!(self.raw(request).trim_end().replace("\r\n", " "), *reply, "{request}");
        }
    }
}
