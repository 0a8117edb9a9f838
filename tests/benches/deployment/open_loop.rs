//! A client that sends requests when they are due, whether or not earlier ones were answered.
//!
//! Requests arrive at random, as those of many independent users do. A latency counts from the time at which its request
//! was due, so a pause of the server is charged to every request that it has delayed.

use std::{
    collections::VecDeque,
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
    num::NonZero,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustls::{ClientConfig, ClientConnection, StreamOwned};

const CONNECTIONS: usize = 16;
/// How long the last replies may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// The latencies of a run, in rising order.
pub(crate) struct Latencies(Vec<Duration>);

impl Latencies {
    pub(crate) const fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the latency that this share of the requests has not exceeded.
    pub(crate) fn quantile(&self, share: f64) -> Duration {
        self.0[((self.0.len() - 1) as f64 * share) as usize]
    }
}

/// The connections to one server.
pub(crate) struct Client {
    connections: Vec<Connection>,
    random: Pcg64Mcg,
}

trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

struct Connection {
    socket: TcpStream,
    stream: Box<dyn Stream>,
    unsent: Vec<u8>,
    is_flushed: bool,
    unread: Vec<u8>,
    /// When the requests without a reply were due.
    awaited: VecDeque<Instant>,
}

impl Client {
    pub(crate) fn connect(port: u16, tls: Option<&Arc<ClientConfig>>) -> Result<Self> {
        let connections = (0..CONNECTIONS).map(|_| Connection::open(port, tls)).collect::<Result<_>>()?;
        Ok(Self { connections, random: Pcg64Mcg::seed_from_u64(1) })
    }

    /// Sends `rate` requests per second for `duration`. `request` appends the next one.
    ///
    /// # Errors
    /// If a reply is an error, or does not come.
    pub(crate) fn run(
        &mut self,
        rate: u32,
        duration: Duration,
        mut request: impl FnMut(&mut Pcg64Mcg, &mut Vec<u8>),
    ) -> Result<Latencies> {
        // By default, the kernel may end a sleep 50 us late.
        rustix::thread::set_current_timer_slack(NonZero::new(1))?;
        let (mut latencies, mut sent, mut scratch) = (Vec::new(), 0, vec![0; 64 * 1024]);
        let (mut due, end) = (Instant::now(), Instant::now() + duration);
        while due < end || latencies.len() < sent {
            let now = Instant::now();
            ensure!(now < end + PATIENCE, "replies are missing");
            while due <= now && due < end {
                let connection = &mut self.connections[sent % CONNECTIONS];
                request(&mut self.random, &mut connection.unsent);
                connection.awaited.push_back(due);
                due += Duration::from_secs_f64(-(1.0 - self.random.random::<f64>()).ln() / f64::from(rate));
                sent += 1;
            }
            self.connections.iter_mut().try_for_each(Connection::send)?;
            let pause =
                if due < end { due.saturating_duration_since(Instant::now()) } else { Duration::from_millis(1) };
            for place in self.until_readable(pause)? {
                self.connections[place].receive(&mut scratch, &mut latencies)?;
            }
        }
        latencies.sort_unstable();
        Ok(Latencies(latencies))
    }

    /// Returns the places of the connections at which bytes have arrived within `pause`.
    fn until_readable(&self, pause: Duration) -> Result<Vec<usize>> {
        let waiting = || self.connections.iter().enumerate().filter(|(_, it)| !it.awaited.is_empty());
        let mut files: Vec<_> = waiting().map(|(_, it)| PollFd::new(&it.socket, PollFlags::IN)).collect();
        poll(&mut files, Some(&Timespec::try_from(pause)?))?;
        Ok(waiting().zip(files).filter(|(_, file)| !file.revents().is_empty()).map(|((place, _), _)| place).collect())
    }
}

impl Connection {
    fn open(port: u16, tls: Option<&Arc<ClientConfig>>) -> Result<Self> {
        let socket = TcpStream::connect(("127.0.0.1", port))?;
        socket.set_nodelay(true)?;
        let mut stream: Box<dyn Stream> = match tls {
            Some(tls) => {
                let session = ClientConnection::new(tls.clone(), "127.0.0.1".try_into()?)?;
                Box::new(StreamOwned::new(session, socket.try_clone()?))
            }
            None => Box::new(socket.try_clone()?),
        };
        stream.write_all(b"PING\r\n")?;
        stream.read_exact(&mut [0; "+PONG\r\n".len()])?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, stream, unsent: Vec::new(), is_flushed: true, unread: Vec::new(), awaited: VecDeque::new() })
    }

    fn send(&mut self) -> io::Result<()> {
        if !self.unsent.is_empty() {
            let count = unless_blocked(self.stream.write(&self.unsent))?.unwrap_or(0);
            self.unsent.drain(..count);
            self.is_flushed = false;
        }
        if !self.is_flushed {
            self.is_flushed = unless_blocked(self.stream.flush())?.is_some();
        }
        Ok(())
    }

    fn receive(&mut self, scratch: &mut [u8], latencies: &mut Vec<Duration>) -> Result<()> {
        let Some(count) = unless_blocked(self.stream.read(scratch))? else { return Ok(()) };
        ensure!(count > 0, "the server has closed the connection");
        self.unread.extend_from_slice(&scratch[..count]);
        let (now, mut read) = (Instant::now(), 0);
        while let Some(length) = reply_length(&self.unread[read..])? {
            latencies.extend(self.awaited.pop_front().map(|due| now - due));
            read += length;
        }
        self.unread.drain(..read);
        Ok(())
    }
}

fn unless_blocked<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the length of the first reply, if it is complete. No value has a line break.
fn reply_length(bytes: &[u8]) -> Result<Option<usize>> {
    let lines = match bytes {
        [] | [b'$'] => return Ok(None),
        [b'+', ..] | [b'$', b'-', ..] => 1,
        [b'$', ..] => 2,
        _ => bail!("unexpected: {}", bytes.escape_ascii()),
    };
    Ok(memchr::memchr_iter(b'\n', bytes).nth(lines - 1).map(|end| end + 1))
}
