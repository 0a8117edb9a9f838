//! A real Redis or Valkey, which the test starts on a socket in the temporary folder.

#![expect(clippy::disallowed_methods, reason = "the core has no clock, but its oracle has")]

use std::{
    io::{self, Read as _, Write as _},
    os::unix::net::UnixStream,
    path::Path,
    process::{self, Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use node_protocol::resp::{Value, value::Decoder};

use crate::requests::{Words, words};

/// A program, and a text in its INFO.
pub(crate) type Peer = (&'static str, &'static str);

pub(crate) const REDIS: Peer = ("redis-server", "redis_version:7.0.");
pub(crate) const VALKEY: Peer = ("valkey-server", "valkey_version:9.");

/// How many servers this process has started.
static STARTS: AtomicU32 = AtomicU32::new(0);

/// How long the server may take to start.
const START_MAX: Duration = Duration::from_secs(20);

/// A reply of Redis with its time.
pub(crate) struct Timed {
    /// The time before the command, in milliseconds since the Unix epoch.
    pub(crate) from_ms: u64,
    /// The time after the command.
    pub(crate) to_ms: u64,
    pub(crate) bytes: Vec<u8>,
}

/// The test's own server, and a connection to it.
pub(crate) struct Redis {
    server: Child,
    connection: UnixStream,
    received: Vec<u8>,
}

impl Redis {
    /// Starts a server. Returns `None`, with a note on standard error, if this machine lacks it or has another version.
    pub(crate) fn start((program, version): Peer) -> Option<Self> {
        let name = format!("meridian-oracle-{}-{}", process::id(), STARTS.fetch_add(1, Relaxed));
        let socket = std::env::temp_dir().join(name);
        let server = Command::new(program)
            .args(["--port", "0", "--save", "", "--appendonly", "no", "--unixsocket"])
            .arg(&socket)
            .args(["--enable-debug-command", "local"])
            .current_dir(std::env::temp_dir())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn();
        let server = match server {
            Ok(server) => server,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                skip(&format!("there is no {program} on the PATH"));
                return None;
            }
            Err(error) => panic!("{program} does not start: {error}"),
        };
        let mut redis = Unconnected(Some(server)).connect(&socket);
        let info = redis.send(&[words("INFO server")]).remove(0).bytes;
        let info = String::from_utf8_lossy(&info);
        if !info.contains(version) {
            skip(&format!("the {program} on the PATH does not report {version}"));
            return None;
        }
        let active_expire = redis.send(&[words("DEBUG SET-ACTIVE-EXPIRE 0")]).remove(0).bytes;
        assert_eq!(active_expire, b"+OK\r\n");
        Some(redis)
    }

    /// Sends the requests in one pipeline.
    pub(crate) fn send(&mut self, requests: &[Words]) -> Vec<Timed> {
        let time = words("TIME");
        let mut bytes = Vec::new();
        for request in requests {
            encode(&time, &mut bytes);
            encode(request, &mut bytes);
        }
        encode(&time, &mut bytes);
        self.connection.write_all(&bytes).expect("redis takes the requests");
        let mut from_ms = self.receive_time();
        let replies = requests.iter().map(|_| {
            let bytes = self.receive();
            let to_ms = self.receive_time();
            Timed { from_ms: std::mem::replace(&mut from_ms, to_ms), to_ms, bytes }
        });
        replies.collect()
    }

    /// Returns the next reply as raw bytes.
    fn receive(&mut self) -> Vec<u8> {
        loop {
            let decoded = Decoder::default().decode(&self.received).expect("redis replies in RESP");
            if decoded.value.is_some() {
                return self.received.drain(..decoded.consumed).collect();
            }
            let mut chunk = [0; 64 * 1024];
            let length = self.connection.read(&mut chunk).expect("redis replies");
            assert!(length > 0, "redis closed the connection");
            self.received.extend_from_slice(&chunk[..length]);
        }
    }

    /// Returns the next reply, which must be one to TIME: seconds and microseconds.
    fn receive_time(&mut self) -> u64 {
        let reply = self.receive();
        let Ok(Some(Value::Array(parts))) = Decoder::default().decode(&reply).map(|decoded| decoded.value) else {
            panic!("not a reply to TIME: {}", reply.escape_ascii());
        };
        let number = |part: &Value| match part {
            Value::Bulk(digits) => String::from_utf8_lossy(digits).parse::<u64>().expect("TIME replies numbers"),
            other => panic!("not a part of a reply to TIME: {other:?}"),
        };
        number(&parts[0]) * 1_000 + number(&parts[1]) / 1_000
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        end(&mut self.server);
    }
}

/// A server that may not be listening yet. Dropping it stops the server.
struct Unconnected(Option<Child>);

impl Unconnected {
    fn connect(mut self, socket: &Path) -> Redis {
        let start = Instant::now();
        loop {
            let server = self.0.as_mut().expect("the server is kept until it is connected");
            let ended = server.try_wait().expect("the state of the server is available");
            assert!(ended.is_none(), "the server ended at once: {ended:?}");
            match UnixStream::connect(socket) {
                Ok(connection) => {
                    std::fs::remove_file(socket).expect("the socket is a file");
                    let server = self.0.take().expect("the server is kept until it is connected");
                    return Redis { server, connection, received: Vec::new() };
                }
                Err(error) => assert!(start.elapsed() < START_MAX, "the server does not listen: {error}"),
            }
            thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Drop for Unconnected {
    fn drop(&mut self) {
        self.0.as_mut().map(end);
    }
}

fn end(server: &mut Child) {
    // The server may already have ended, which is fine.
    let _ = server.kill();
    let _ = server.wait();
}

/// Prints that nothing was checked. Writes directly to standard error, because the test harness hides the output of
/// passing tests.
fn skip(why: &str) {
    let line = format!("\n*** SKIPPED: the commands were NOT compared with this server: {why} ***\n\n");
    io::stderr().write_all(line.as_bytes()).expect("standard error is writable");
}

fn encode(request: &[Vec<u8>], out: &mut Vec<u8>) {
    out.extend_from_slice(format!("*{}\r\n", request.len()).as_bytes());
    for word in request {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}
