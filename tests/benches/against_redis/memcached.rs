//! `GET` and `SET` beside memcached with one thread, which gets the same keys and values in its text protocol.

use std::{net::TcpStream, path::Path, process::Command};

use anyhow::{Context, Result};
use meridian_tests::until;

use crate::{
    KEYS, Programs, Server, fill,
    flood::{CONNECTIONS, Flood, Request},
};

const PROGRAM: &str = "memcached";
const ARGUMENTS: [&str; 5] =
    ["--threads=1", "--memory-limit=1024", "--user=nobody", "--listen=127.0.0.1", "--port=PORT"];
const GET: Request = Request("get key:# CRLF", 3);
const SET: Request = Request("set key:# 0 0 100 CRLF VALUE CRLF", 1);
/// The length of a pipeline, and the commands of a round.
const PIPELINES: [(u64, u64); 2] = [(1, 100_000), (16, 1_000_000)];

pub(crate) fn compare(programs: &Programs, rounds: usize) -> Result<()> {
    Command::new(PROGRAM).arg("--version").output().context("cannot run memcached; install it")?;
    let peer = [Server::spawn(Path::new(PROGRAM), &ARGUMENTS)?];
    until("memcached is up", || Ok(Some(TcpStream::connect(("127.0.0.1", peer[0].port))?)))?;
    fill(&peer, (SET, KEYS))?;
    let mut programs = Programs { peers: Vec::new(), builds: programs.builds.clone() };
    let nodes = programs.start_with(&[(Request::SET, KEYS)])?;
    programs.peers.push(PROGRAM.into());
    programs.print_columns();
    for (pipeline, commands) in PIPELINES {
        for requests in [[GET, Request::GET], [SET, Request::SET]] {
            let [text, resp] = &requests.map(|request| Flood::new(request, KEYS, pipeline));
            let runs: Vec<_> = [(&peer[0], text)].into_iter().chain(nodes.iter().map(|node| (node, resp))).collect();
            print!("{:<35.34}by {pipeline:<3}{CONNECTIONS:>5} clients", requests[1].0);
            programs
                .compare_row(&runs, commands, rounds, |(server, flood)| server.measure(flood, CONNECTIONS, commands))?;
        }
    }
    Ok(())
}
