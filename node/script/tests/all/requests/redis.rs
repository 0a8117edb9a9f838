//! A `redis-server` for tests, and a connection that returns replies byte for byte.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream, ToSocketAddrs},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use node_protocol::resp::{Args, ArgsBuf, Protocol, value::Decoder};

/// The version whose replies are the right ones.
const VERSION: &str = "redis_version:7.0.";
/// How long the server may take to start.
const START_MAX: Duration = Duration::from_secs(20);

/// A server on a free port of the loopback. It ends when this is dropped.
pub(crate) struct Redis {
    process: Child,
    address: SocketAddr,
}

impl Redis {
    /// Starts the server. `None`, with a note on standard error, if this machine has no Redis 7.0.
    pub(crate) fn start() -> Option<Self> {
        let address = sim_wan::free_address().expect("the loopback has a free port");
        let process = Command::new("redis-server")
            .args(["--port", &address.port().to_string(), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"])
            .current_dir(std::env::temp_dir())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn();
        let process = match process {
            Ok(process) => process,
            Err(error) if error.kind() == ErrorKind::NotFound => return skip("there is no redis-server on the PATH"),
            Err(error) => panic!("redis-server does not start: {error}"),
        };
        let redis = Self { process, address };
        let start = Instant::now();
        while TcpStream::connect(address).is_err() {
            assert!(start.elapsed() < START_MAX, "redis-server does not listen");
            thread::sleep(Duration::from_millis(5));
        }
        let info = redis.connect(Protocol::Resp2).send(["INFO", "server"].iter().collect::<ArgsBuf>().as_args());
        if String::from_utf8_lossy(&info).contains(VERSION) { Some(redis) } else { skip("redis-server is not 7.0") }
    }

    pub(crate) fn connect(&self, protocol: Protocol) -> Connection {
        Connection::open(self.address, protocol)
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // The server may already have ended, which is fine.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Prints that nothing was compared, also if the test passes.
fn skip<T>(why: &str) -> Option<T> {
    let line = format!("\n*** SKIPPED: scripts were NOT compared with Redis: {why} ***\n\n");
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is writable");
    None
}

/// A connection to any server.
pub(crate) struct Connection {
    stream: TcpStream,
    received: Vec<u8>,
}

impl Connection {
    pub(crate) fn open(address: impl ToSocketAddrs, protocol: Protocol) -> Self {
        let stream = TcpStream::connect(address).expect("the server listens");
        stream.set_nodelay(true).expect("a connection on the loopback takes options");
        let mut connection = Self { stream, received: Vec::new() };
        let hello: ArgsBuf = ["HELLO", &protocol.version().to_string()].into_iter().collect();
        connection.send(hello.as_args());
        connection
    }

    /// Sends a request and returns the reply.
    pub(crate) fn send(&mut self, request: Args<'_>) -> Vec<u8> {
        let mut bytes = format!("*{}\r\n", request.len()).into_bytes();
        for word in request.iter() {
            bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            bytes.extend_from_slice(word);
            bytes.extend_from_slice(b"\r\n");
        }
        self.stream.write_all(&bytes).expect("the server takes the request");
        loop {
            let decoded = Decoder::default().decode(&self.received).expect("the server replies in RESP");
            if decoded.value.is_some() {
                return self.received.drain(..decoded.consumed).collect();
            }
            let mut chunk = [0; 64 * 1024];
            let length = self.stream.read(&mut chunk).expect("the server replies");
            assert!(length > 0, "the server has closed the connection");
            self.received.extend_from_slice(&chunk[..length]);
        }
    }
}
