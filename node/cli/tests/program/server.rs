//! A server in the process of the test, on its own ports.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use config::NodeConfig;
use daemon::node::Node;

use crate::raw::Raw;

/// How long a test waits for an answer before it fails.
const PATIENCE: Duration = Duration::from_secs(20);

/// The options of a server.
pub(crate) struct Options {
    workers: u16,
    toml: String,
}

/// Returns the defaults: two workers and no further configuration.
pub(crate) fn options() -> Options {
    Options { workers: 2, toml: String::new() }
}

impl Options {
    pub(crate) fn workers(self, workers: u16) -> Self {
        Self { workers, ..self }
    }

    /// Adds sections to the configuration file.
    pub(crate) fn toml(self, toml: impl Into<String>) -> Self {
        Self { toml: toml.into(), ..self }
    }
}

/// A server that is stopped when dropped.
pub(crate) struct Server {
    node: Option<Node>,
}

impl Server {
    pub(crate) fn start(options: Options) -> Self {
        let Options { workers, toml } = options;
        let text = format!("[node]\nlisten = \"127.0.0.1:0\"\nadmin = \"127.0.0.1:0\"\nworkers = {workers}\n{toml}\n");
        let config = NodeConfig::parse("test.toml", &text).unwrap_or_else(|report| panic!("{report}"));
        Self { node: Some(Node::start(config, None).unwrap()) }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.node.as_ref().unwrap().addresses().redis.unwrap()
    }

    pub(crate) fn admin(&self) -> SocketAddr {
        self.node.as_ref().unwrap().addresses().admin.unwrap()
    }

    pub(crate) fn tls(&self) -> SocketAddr {
        self.node.as_ref().unwrap().addresses().tls.unwrap()
    }

    pub(crate) fn connect(&self) -> Raw {
        Raw::connect(self.address())
    }

    pub(crate) fn stop(mut self) {
        self.node.take().unwrap().stop();
    }

    /// Requests a path of the admin server. Returns the status code and the body.
    pub(crate) fn admin_get(&self, path: &str) -> (u16, String) {
        admin_get(self.admin(), path)
    }
}

/// Requests a path of an admin server. Returns the status code and the body.
pub(crate) fn admin_get(admin: SocketAddr, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(admin).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop();
        }
    }
}
