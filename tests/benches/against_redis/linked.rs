//! Two linked regions of one node, beside a peer with one replica.
//!
//! The time of both servers counts, until the second has everything. They share a core. The simulated WAN runs on the
//! core of the client, and does not count.

use std::{any::Any, net::SocketAddr, path::Path};

use anyhow::{Result, ensure};
use meridian_tests::{CpuTime, Lab, of_one_node, pin, until};
use redis::{Client, cmd};

use crate::{
    CORES, HASHES_OF_TEN, HSET, LPUSH, MEMBERS, PEER, Programs, SADD, Server, ZADD,
    flood::{CONNECTIONS, Flood, Request},
};

/// The commands of a round.
const COMMANDS: u64 = 400_000;

const FILLINGS: [Request; 5] = [Request::SET, HASHES_OF_TEN, HSET, SADD, ZADD];
const ROWS: [Request; 14] = [
    Request::GET,
    Request::SET,
    Request("SET key:# VALUE EX 3600", 1),
    Request("INCR counter", 1),
    Request("INCR counter:#", 1),
    Request("HINCRBY counts:# field 1", 1),
    Request("EVAL LIMITER 1 limit:# 3600000 1000000000", 1),
    Request("HSET ten:# field7 0123456789", 1),
    HSET,
    SADD,
    ZADD,
    LPUSH,
    Request("LPOP list", 2),
    Request("XADD stream STAR field 0123456789", 2),
];

pub(crate) fn compare(programs: &Programs, rounds: usize) -> Result<()> {
    let peers = programs.peers.iter().map(|program| Pair::of_peer(program));
    let pairs =
        peers.chain(programs.builds.iter().map(|program| Pair::of_regions(program))).collect::<Result<Vec<_>>>()?;
    for flood in FILLINGS.map(|request| Flood::of_each(request, MEMBERS)) {
        pairs.iter().try_for_each(|pair| pair.measure(&flood, MEMBERS).map(drop))?;
    }
    for request in ROWS {
        let flood = Flood::new(request, MEMBERS, 16);
        print!("{:<35.34}by 16 {CONNECTIONS:>5} linked ", request.0);
        programs.compare_row(&pairs, COMMANDS, rounds, |pair| pair.measure(&flood, COMMANDS))?;
    }
    Ok(())
}

/// A server that takes the commands, and one that gets their effects.
struct Pair {
    port: u16,
    pids: [u32; 2],
    /// The command that waits for the second server.
    wait: &'static [&'static str],
    _running: Box<dyn Any>,
}

impl Pair {
    fn of_peer(program: &Path) -> Result<Self> {
        let diskless = ["--repl-diskless-sync-delay", "0", "--repl-diskless-load", "swapdb"];
        let start = || Server::start(program, &[&PEER[..], &diskless].concat());
        let servers = [start()?, start()?];
        let (port, pids) = (servers[0].port, servers.each_ref().map(|server| server.process.pid()));
        cmd("REPLICAOF").arg("127.0.0.1").arg(port).exec(&mut servers[1].connect()?)?;
        let pair = Self { port, pids, wait: &["WAIT"], _running: Box::new(servers) };
        until("the replica follows", || pair.until_copied().map(Some))?;
        Ok(pair)
    }

    fn of_regions(program: &Path) -> Result<Self> {
        // The lab has the one core of the client, so each node starts one worker.
        let lab = Lab::start_by(program, &of_one_node(&["--regions=us-east,eu-west"]))?;
        let nodes = [0, 1].map(|region| &lab.regions[region].nodes[0]);
        let (port, pids) = (nodes[0].addr.parse::<SocketAddr>()?.port(), nodes.map(|node| node.pid));
        pids.iter().try_for_each(|pid| pin(*pid, CORES[0]))?;
        Ok(Self { port, pids, wait: &["REGION", "WAIT"], _running: Box::new(lab) })
    }

    /// Returns the processor time that both servers take for this many commands.
    fn measure(&self, flood: &Flood, commands: u64) -> Result<CpuTime> {
        let before = self.time()?;
        flood.send_all(self.port, commands)?;
        self.until_copied()?;
        Ok(self.time()?.since(before))
    }

    fn time(&self) -> Result<CpuTime> {
        let (first, second) = (CpuTime::of(self.pids[0])?, CpuTime::of(self.pids[1])?);
        Ok(CpuTime { user: first.user + second.user, kernel: first.kernel + second.kernel })
    }

    fn until_copied(&self) -> Result<()> {
        let connection = &mut Client::open(("127.0.0.1", self.port))?.get_connection()?;
        cmd("SET").arg(&["last", "write"]).exec(connection)?;
        let copies: u64 = redis::Cmd::new().arg(self.wait).arg(1).arg(30_000).query(connection)?;
        ensure!(copies == 1, "the second server does not catch up");
        Ok(())
    }
}
