//! Compares the processor time per command, and the memory of collections, with Valkey and Redis.
//!
//! Throughput means little on a machine that also runs the client. So all servers get the same requests from a
//! [`flood`] on another core, and the benchmark compares the processor time of their processes. Each has one worker,
//! pinned to a core. They take turns, and the median of the rounds counts.
//!
//! ```text
//! cargo bench -p meridian-tests --bench against_redis [-- [ROUNDS] [PART…]]
//! ```
//! The parts are `strings`, `values`, `collections`, `streams`, `channels`, `memory`, [`linked`] and [`memcached`]. The
//! part `values` draws `docs/value_sizes.svg`.
//! `VALKEY_SERVER=PATH[:PATH…]` replaces redis-server, and the ratios refer to the best of these peers.
//! `MERIDIAN_OTHER_BINARY=PATH` adds another build of Meridian. The last row of strings needs `ulimit -n 20000`.

#[path = "../flood/mod.rs"]
mod flood;
mod linked;
mod memcached;
mod plot;
mod values;

use std::{
    env,
    io::{Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{self, Command, Stdio},
    time::Duration,
};

use anyhow::Result;
use flood::{CONNECTIONS, Flood, Request};
use meridian_tests::{ChildProcess, CpuTime, info, meridian, pin, until};
use redis::Connection;
use sim_wan::free_address;

/// The core of the servers, and the core of the client.
const CORES: [usize; 2] = [0, 1];
const KEYS: u64 = 1_000_000;
const MEMBERS: u64 = 100_000;
const ROUNDS: usize = 5;
/// The arguments of Valkey and Redis.
const PEER: [&str; 6] = ["--save", "", "--bind", "127.0.0.1", "--port", "PORT"];

/// A command, and how often it is sent with the numbers from zero on.
type Filling = (Request, u64);

/// The command, its number in a pipeline, the connections, and the commands of a round. A round lasts long enough for
/// the steps of 10 ms in which the kernel reports times.
type Row = (Request, u64, u64, u64);

const STRINGS: &[Filling] = &[(Request::SET, KEYS), (Request("SET num:# 1000000000", 1), KEYS)];
const ON_STRINGS: &[Row] = &[
    (Request::GET, 16, CONNECTIONS, 1_000_000),
    (Request::SET, 16, CONNECTIONS, 1_000_000),
    (Request::GET, 64, CONNECTIONS, 2_000_000),
    (Request::SET, 64, CONNECTIONS, 2_000_000),
    (Request::GET, 1, CONNECTIONS, 100_000),
    (Request::SET, 1, CONNECTIONS, 100_000),
    (Request("INCR num:#", 1), 16, CONNECTIONS, 1_000_000),
    (Request("MGET* key:#", 21), 16, CONNECTIONS, 160_000),
    (Request("MSET* key:# VALUE", 1), 16, CONNECTIONS, 160_000),
    (Request("EVAL LIMITER 1 limit:# 60000 1000000000", 1), 16, CONNECTIONS, 160_000),
    (Request::GET, 16, 1_000, 1_000_000),
    (Request::GET, 16, 9_900, 1_000_000),
];

const HASHES_OF_TEN: Request = Request("HSET ten:#* field@ 0123456789", 1);
const LISTS_OF_TEN: Request = Request("RPUSH list:#* 0123456789", 1);
const HSET: Request = Request("HSET hash field:# 0123456789", 1);
const SADD: Request = Request("SADD set member:#", 1);
const ZADD: Request = Request("ZADD sorted % member:#", 1);
const LPUSH: Request = Request("LPUSH list 0123456789", 1);

const COLLECTIONS: &[Filling] =
    &[(HASHES_OF_TEN, MEMBERS), (HSET, MEMBERS), (SADD, MEMBERS), (ZADD, MEMBERS), (LPUSH, MEMBERS)];
const ON_COLLECTIONS: &[Row] = &[
    (Request("HSET ten:# field7 0123456789", 1), 16, CONNECTIONS, 800_000),
    (Request("HGET ten:# field7", 2), 16, CONNECTIONS, 800_000),
    (Request("HGETALL ten:#", 41), 16, CONNECTIONS, 400_000),
    (HSET, 16, CONNECTIONS, 800_000),
    (Request("HGET hash field:#", 2), 16, CONNECTIONS, 800_000),
    (SADD, 16, CONNECTIONS, 800_000),
    (ZADD, 16, CONNECTIONS, 320_000),
    (Request("ZRANGE sorted 50000 50009", 21), 16, CONNECTIONS, 400_000),
    (Request("LRANGE list 0 99", 201), 16, CONNECTIONS, 160_000),
    (LPUSH, 16, CONNECTIONS, 800_000),
    (Request("LPOP list", 2), 16, CONNECTIONS, 800_000),
];

/// The reads find the entries that the first row has added.
const ON_STREAMS: &[Row] = &[
    (Request("XADD stream STAR field 0123456789", 2), 16, CONNECTIONS, 800_000),
    (Request("XADD capped MAXLEN ~ 1000 STAR field 0123456789", 2), 16, CONNECTIONS, 400_000),
    (Request("XREADGROUP GROUP group one COUNT 1 STREAMS stream >", 13), 16, CONNECTIONS, 160_000),
    (Request("XREADGROUP GROUP group ten COUNT 10 STREAMS stream >", 85), 16, CONNECTIONS, 64_000),
];

const PUBLISH: Request = Request("PUBLISH channel 0123456789", 1);
const SUBSCRIBED: &str = "*3\r\n$9\r\nsubscribe\r\n$7\r\nchannel\r\n:1\r\n";
const MESSAGE: &str = "*3\r\n$7\r\nmessage\r\n$7\r\nchannel\r\n$10\r\n0123456789\r\n";
/// The subscribers, the messages after which they read, and the messages of a round.
const ON_CHANNELS: &[(usize, u64, u64)] = &[(1, 8_000, 800_000), (1_000, 800, 8_000)];

/// What is stored, the command that writes it with how many numbers, and how often all that is sent. `~` counts
/// those times.
const IN_MEMORY: &[(&str, Filling, u64)] = &[
    ("hashes of 10", (HASHES_OF_TEN, MEMBERS), 1),
    ("sets of 10", (Request("SADD set:#* member@", 1), MEMBERS), 1),
    ("sorted sets of 10", (Request("ZADD sorted:#* 100@ member@", 1), MEMBERS), 1),
    ("lists of 10", (LISTS_OF_TEN, MEMBERS), 1),
    ("lists of 100", (LISTS_OF_TEN, MEMBERS / 10), 10),
    ("sorted sets of 50", (Request("ZADD sorted:#* 100~@ member~@", 1), MEMBERS / 10), 5),
    ("lists of 100 ids", (Request("RPUSH ids:#* 10000~@", 1), MEMBERS / 10), 10),
    ("sets of 100 ids", (Request("SADD ids:#* 10000~@", 1), MEMBERS / 10), 10),
    ("a large stream", (Request("XADD stream STAR user % action login country de", 2), KEYS), 1),
    ("a large hash", (HSET, KEYS), 1),
    ("a large set", (SADD, KEYS), 1),
    ("a large sorted set", (ZADD, KEYS), 1),
    ("a large list", (LPUSH, KEYS), 1),
];

fn main() -> Result<()> {
    let rounds = env::args().find_map(|argument| argument.parse().ok()).unwrap_or(ROUNDS);
    let parts = ["strings", "values", "collections", "streams", "channels", "memory", "linked", "memcached"];
    let parts = parts.map(|part| env::args().any(|argument| argument == part));
    let [strings, values, collections, streams, channels, memory, linked, memcached] =
        if parts.contains(&true) { parts } else { [true; _] };
    let peers = env::var_os("VALKEY_SERVER").unwrap_or_else(|| "redis-server".into());
    let builds = [meridian()?.into()].into_iter().chain(env::var_os("MERIDIAN_OTHER_BINARY").map(PathBuf::from));
    let programs = Programs { peers: env::split_paths(&peers).collect(), builds: builds.collect() };
    pin(process::id(), CORES[1])?;
    programs.print_columns();
    println!("times: microseconds per command (user + kernel), median of {rounds} rounds, and ratio to the best peer");
    if strings {
        programs.compare_times(&programs.start_with(STRINGS)?, ON_STRINGS, KEYS, rounds)?;
    }
    if values {
        values::compare(&programs, rounds)?;
    }
    if collections {
        programs.compare_times(&programs.start_with(COLLECTIONS)?, ON_COLLECTIONS, MEMBERS, rounds)?;
    }
    if streams {
        programs.compare_streams(rounds)?;
    }
    if channels {
        programs.compare_channels(rounds)?;
    }
    if memory {
        programs.compare_memory()?;
    }
    if linked {
        linked::compare(&programs, rounds)?;
    }
    if memcached {
        memcached::compare(&programs, rounds)?;
    }
    Ok(())
}

struct Programs {
    peers: Vec<PathBuf>,
    builds: Vec<PathBuf>,
}

impl Programs {
    fn print_columns(&self) {
        println!("columns: {:?}, {:?}", self.peers, self.builds);
    }

    /// Returns the ratio of each row.
    fn compare_times(&self, servers: &[Server], rows: &[Row], numbers: u64, rounds: usize) -> Result<Vec<f64>> {
        let compare = |&(request, pipeline, connections, commands): &Row| {
            let flood = Flood::new(request, numbers, pipeline);
            print!("{:<35.34}by {pipeline:<3}{connections:>5} clients", request.0);
            self.compare_row(servers, commands, rounds, |server| server.measure(&flood, connections, commands))
        };
        rows.iter().map(compare).collect()
    }

    fn compare_streams(&self, rounds: usize) -> Result<()> {
        let (servers, create) = (self.start()?, ["CREATE", "stream", "group", "0", "MKSTREAM"]);
        for server in &servers {
            redis::cmd("XGROUP").arg(&create).exec(&mut server.connect()?)?;
        }
        self.compare_times(&servers, ON_STREAMS, MEMBERS, rounds).map(drop)
    }

    fn compare_channels(&self, rounds: usize) -> Result<()> {
        let flood = Flood::new(PUBLISH, MEMBERS, 16);
        for &(subscribers, burst, commands) in ON_CHANNELS {
            print!("{:<35}by 16 {subscribers:>5} readers", PUBLISH.0);
            let measure = |server: &Server| server.measure_messages(&flood, subscribers, burst, commands);
            self.compare_row(&self.start()?, commands, rounds, measure)?;
        }
        Ok(())
    }

    /// Lets the servers take turns, and prints their times. Returns the ratio of the first build to the best peer.
    fn compare_row<S>(
        &self,
        servers: &[S],
        commands: u64,
        rounds: usize,
        measure: impl Fn(&S) -> Result<CpuTime>,
    ) -> Result<f64> {
        let mut runs = vec![Vec::new(); servers.len()];
        for _ in 0..rounds {
            for (server, runs) in servers.iter().zip(&mut runs) {
                runs.push(measure(server)?);
            }
        }
        let medians: Vec<_> = runs.into_iter().map(median).collect();
        let best = medians[..self.peers.len()].iter().map(|time| time.sum()).min().unwrap_or_default();
        for time in &medians {
            let micros = |time: Duration| time.as_secs_f64() * 1e6 / commands as f64;
            let [all, user, kernel] = [time.sum(), time.user, time.kernel].map(micros);
            print!("{all:>8.2} ({user:.2}+{kernel:.2}) {:.2}", time.sum().div_duration_f64(best));
        }
        println!();
        Ok(medians[self.peers.len()].sum().div_duration_f64(best))
    }

    fn compare_memory(&self) -> Result<()> {
        println!("growth of used_memory in bytes per key, or per member of a large key, and ratio to the best peer");
        for &(name, filling, times) in IN_MEMORY {
            let servers = self.start()?;
            let used = || servers.iter().map(|it| info(&mut it.connect()?, "used_memory")).collect::<Result<Vec<_>>>();
            let before = used()?;
            let (Request(words, lines), count) = filling;
            for time in 0..times {
                fill(&servers, (Request(words.replace('~', &time.to_string()).leak(), lines), count))?;
            }
            let grown: Vec<_> = used()?.iter().zip(before).map(|(after, before)| after - before).collect();
            let best = grown[..self.peers.len()].iter().copied().fold(f64::MAX, f64::min);
            print!("{name:<20}");
            grown.iter().for_each(|bytes| print!("{:>9.1} {:.2}", bytes / count as f64, bytes / best));
            println!();
        }
        Ok(())
    }

    fn start_with(&self, fillings: &[Filling]) -> Result<Vec<Server>> {
        let servers = self.start()?;
        fillings.iter().try_for_each(|filling| fill(&servers, *filling)).map(|()| servers)
    }

    fn start(&self) -> Result<Vec<Server>> {
        let node = ["--until-stdin-closes", "node", "--workers=1", "--admin=off", "--listen=127.0.0.1:PORT"];
        let peers = self.peers.iter().map(|program| Server::start(program, &PEER));
        peers.chain(self.builds.iter().map(|program| Server::start(program, &node))).collect()
    }
}

fn fill(servers: &[Server], (request, count): Filling) -> Result<()> {
    let flood = Flood::of_each(request, count);
    servers.iter().try_for_each(|server| flood.send_all(server.port, count))
}

/// Returns the run with the median total time.
fn median(mut runs: Vec<CpuTime>) -> CpuTime {
    runs.sort_by_key(|run| run.sum());
    runs[runs.len() / 2]
}

/// A server in the comparison.
struct Server {
    process: ChildProcess,
    port: u16,
}

impl Server {
    /// Starts a server that speaks the Redis protocol, and waits until it is up.
    fn start(program: &Path, arguments: &[&str]) -> Result<Self> {
        let server = Self::spawn(program, arguments)?;
        server.connect().map(|_| server)
    }

    /// Starts a server. `PORT` in an argument stands for a free port.
    fn spawn(program: &Path, arguments: &[&str]) -> Result<Self> {
        let (port, log) = (free_address()?.port(), tempfile::NamedTempFile::new()?);
        let mut command = Command::new("taskset");
        command.args(["-c", &CORES[0].to_string()]).arg(program).stdout(Stdio::null());
        command.args(arguments.iter().map(|argument| argument.replace("PORT", &port.to_string())));
        Ok(Self { process: ChildProcess::start(&mut command, log.path())?, port })
    }

    fn connect(&self) -> Result<Connection> {
        until("the server is up", || Ok(Some(redis::Client::open(("127.0.0.1", self.port))?.get_connection()?)))
    }

    /// Returns the processor time that the server takes for this many commands.
    fn measure(&self, flood: &Flood, connections: u64, commands: u64) -> Result<CpuTime> {
        let (streams, before) = (flood::connect(self.port, connections)?, CpuTime::of(self.process.pid())?);
        flood.send_on(&streams, commands)?;
        Ok(CpuTime::of(self.process.pid())?.since(before))
    }

    /// As [`measure`](Self::measure), for a flood that publishes. The subscribers read all messages after each burst.
    fn measure_messages(&self, flood: &Flood, subscribers: usize, burst: u64, commands: u64) -> Result<CpuTime> {
        let subscribers = (0..subscribers).map(|_| self.subscribe()).collect::<Result<Vec<_>>>()?;
        let mut messages = vec![0; burst as usize * MESSAGE.len()];
        let (streams, before) = (flood::connect(self.port, CONNECTIONS)?, CpuTime::of(self.process.pid())?);
        for _ in 0..commands / burst {
            flood.send_on(&streams, burst)?;
            subscribers.iter().try_for_each(|mut subscriber| subscriber.read_exact(&mut messages))?;
        }
        Ok(CpuTime::of(self.process.pid())?.since(before))
    }

    fn subscribe(&self) -> Result<TcpStream> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.write_all(b"SUBSCRIBE channel\r\n")?;
        stream.read_exact(&mut [0; SUBSCRIBED.len()])?;
        Ok(stream)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Redis does not end when its standard input closes.
        _ = self.process.child().kill();
    }
}
