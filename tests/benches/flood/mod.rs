//! A load that keeps any server busy, from a client that costs less than any server.
//!
//! A benchmark client that parses replies is slower than a fast server. The server then sleeps between requests, and
//! waking up costs it more than answering. So such a client mostly measures how often a fast server sleeps. This client
//! prepares its requests in advance and only counts the lines of the replies. It never sleeps itself, so the server
//! spends no time on waking it.

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    ops::Range,
};

use anyhow::{Result, bail, ensure};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// How many connections there are by default, as in redis-benchmark.
pub(crate) const CONNECTIONS: u64 = 50;
/// How many pipelines are prepared at least. Each connection starts with a different one.
const PREPARED: u64 = 4_096;
/// The same in bytes, for large requests.
const PREPARED_BYTES: u64 = 64 << 20;
/// The size of a value, in bytes.
const VALUE_BYTES: usize = 100;
/// How often a command has the words that it repeats.
const REPEATS: usize = 10;

/// Counts the requests of a minute, and returns whether another one is allowed.
const LIMITER: &str = "local count = redis.call('INCR', KEYS[1]) \
                       if count == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end \
                       return count <= tonumber(ARGV[2]) and 1 or 0";

/// The words of a command, and the number of lines of its reply.
///
/// `#` stands for a number of 12 digits, `%` for a number without padding, `VALUE` for 100 bytes, `VALUE7` for 7,
/// `NOISE` for 100 that do not compress, `LIMITER` for the script of a rate limiter, and `STAR` for an asterisk. The
/// words after `*` come ten times, and `@` counts them. A command that ends its lines with `CRLF` is sent as text, for
/// memcached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request(pub(crate) &'static str, pub(crate) usize);

impl Request {
    pub(crate) const GET: Self = Self("GET key:#", 2);
    pub(crate) const SET: Self = Self("SET key:# VALUE", 1);

    fn write(self, out: &mut Vec<u8>, mut number: impl FnMut() -> u64) {
        let (first, repeated) = self.0.split_once('*').unwrap_or((self.0, ""));
        let repeats = (0..REPEATS).map(|count| repeated.replace('@', &count.to_string()));
        let text = repeats.fold(first.to_owned(), |text, repeat| text + &repeat);
        let words = text.split_whitespace().map(|word| match word {
            _ if let Some(size) = word.strip_prefix("VALUE") => "v".repeat(size.parse().unwrap_or(VALUE_BYTES)),
            "LIMITER" => LIMITER.to_owned(),
            "NOISE" => {
                let mut rng = Pcg64Mcg::seed_from_u64(number());
                [(); 5].map(|()| format!("{:020x}", rng.random::<u128>() >> 48)).concat()
            }
            "STAR" => "*".to_owned(),
            "%" => number().to_string(),
            _ => word.strip_suffix('#').map_or_else(|| word.to_owned(), |name| format!("{name}{:012}", number())),
        });
        let words: Vec<_> = words.collect();
        if text.ends_with("CRLF") {
            let lines = words.split(|word| word == "CRLF").map(|line| line.join(" "));
            return out.extend(lines.collect::<Vec<_>>().join("\r\n").bytes());
        }
        out.extend(format!("*{}\r\n", words.len()).bytes());
        words.iter().for_each(|word| out.extend(format!("${}\r\n{word}\r\n", word.len()).bytes()));
    }
}

/// Prepared pipelines that are sent repeatedly.
pub(crate) struct Flood {
    bytes: Vec<u8>,
    pipelines: Vec<Range<usize>>,
    /// How many commands each pipeline has.
    commands: u64,
    /// How many lines the replies to a pipeline have.
    lines: usize,
}

impl Flood {
    /// Prepares pipelines of this many commands, with random numbers below `numbers`.
    pub(crate) fn new(request: Request, numbers: u64, commands: u64) -> Self {
        let mut rng = Pcg64Mcg::seed_from_u64(numbers);
        let needed = numbers / commands / if request.0.contains('*') { REPEATS as u64 } else { 1 };
        let fitting = PREPARED_BYTES / Self::prepare(request, 1, commands, |_| 0).bytes.len() as u64;
        Self::prepare(request, PREPARED.min(fitting).max(needed), commands, |_| rng.random_range(0..numbers))
    }

    /// Prepares this many commands, each with a number of its own. They are a multiple of 1,000.
    pub(crate) fn of_each(request: Request, count: u64) -> Self {
        Self::prepare(request, count / 20, 20, |index| index)
    }

    /// `number` gets the index of the command.
    fn prepare(request: Request, pipelines: u64, commands: u64, mut number: impl FnMut(u64) -> u64) -> Self {
        let mut bytes = Vec::new();
        let pipeline = |pipeline| {
            let start = bytes.len();
            (0..commands).for_each(|index| request.write(&mut bytes, || number(pipeline * commands + index)));
            start..bytes.len()
        };
        let pipelines = (0..pipelines).map(pipeline).collect();
        Self { bytes, pipelines, commands, lines: request.1 * commands as usize }
    }

    /// Sends this many commands, with one pipeline in flight on each connection.
    ///
    /// # Errors
    /// If a reply is an error, or has too many lines.
    pub(crate) fn send_all(&self, port: u16, commands: u64) -> Result<()> {
        self.send_on(&connect(port, CONNECTIONS)?, commands)
    }

    /// As [`send_all`](Self::send_all), on these connections.
    pub(crate) fn send_on(&self, streams: &[TcpStream], commands: u64) -> Result<()> {
        let mut left = commands / self.commands;
        let begin =
            |(place, stream)| Connection { stream, next: place * self.pipelines.len() / streams.len(), awaited: 0 };
        let mut connections: Vec<_> = streams.iter().enumerate().map(begin).collect();
        let mut scratch = vec![0; 256 * 1024];
        loop {
            let mut is_idle = true;
            for connection in &mut connections {
                // While this connection waits for its replies, the server still has the pipelines of all others.
                while connection.awaited > 0 {
                    connection.receive(&mut scratch)?;
                }
                if left > 0 {
                    left -= 1;
                    is_idle = false;
                    connection.send(self)?;
                }
            }
            if is_idle {
                return Ok(());
            }
        }
    }
}

/// Opens connections for a flood.
pub(crate) fn connect(port: u16, count: u64) -> Result<Vec<TcpStream>> {
    let open = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        // The reply shows that the server has done the work for a new client. Memcached's error is as long.
        stream.write_all(b"PING\r\n")?;
        stream.read_exact(&mut [0; "+PONG\r\n".len()])?;
        stream.set_nonblocking(true)?;
        Ok(stream)
    };
    (0..count).map(open).collect()
}

/// A connection with at most one pipeline in flight.
struct Connection<'s> {
    stream: &'s TcpStream,
    /// The index of the next pipeline.
    next: usize,
    /// How many lines of replies are still missing.
    awaited: usize,
}

impl Connection<'_> {
    fn send(&mut self, flood: &Flood) -> Result<()> {
        let mut unsent = &flood.bytes[flood.pipelines[self.next].clone()];
        while !unsent.is_empty() {
            match self.stream.write(unsent) {
                Ok(count) => unsent = &unsent[count..],
                // Only a pipeline with short replies is larger than the socket's buffer.
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::hint::spin_loop(),
                Err(error) => return Err(error.into()),
            }
        }
        self.next = (self.next + 1) % flood.pipelines.len();
        self.awaited = flood.lines;
        Ok(())
    }

    /// Reads the bytes that have arrived, if any.
    fn receive(&mut self, scratch: &mut [u8]) -> Result<()> {
        match self.stream.read(scratch) {
            Ok(0) => bail!("the server closed the connection"),
            Ok(count) => {
                let received = &scratch[..count];
                let lines = memchr::memchr_iter(b'\n', received).count();
                ensure!(received[0] != b'-' && lines <= self.awaited, "unexpected: {}", received.escape_ascii());
                self.awaited -= lines;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::hint::spin_loop(),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}
