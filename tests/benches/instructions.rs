//! Counts the instructions of a worker in user space per GET and SET, with and without the features that could slow
//! them, and those that a record costs on a link.
//!
//! Pipelines of 16, values of 100 bytes, 100,000 keys. The counts of a link rise on a busy machine, so compare on an
//! idle one. It also counts atomic writes, which are the writes to cache lines that workers share; with the argument
//! `atomics`, only those. It needs valgrind. `MERIDIAN_TEST_BINARY` names another build to compare with.

#[allow(dead_code, reason = "another bench uses the rest")]
mod flood;

use std::{env, fs, net::SocketAddr, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use flood::{Flood, Request};
use meridian_tests::{Lab, LoneNode, of_one_node};
use redis::cmd;

const KEYS: u64 = 100_000;
const REQUESTS: u64 = 160_000;
/// How often each key is written over a link.
const ROUNDS: u64 = 3;
const CALLGRIND: [&str; 3] = ["valgrind", "--tool=callgrind", "--separate-threads=yes"];

/// What another client sends beforehand. Each case adds to the one before.
const CASES: [(&str, &[&str]); 7] = [
    ("defaults", &[]),
    ("S3-FIFO, compression", &["CONFIG SET maxmemory 1gb maxmemory-policy allkeys-s3fifo compress-from 4kb"]),
    ("and 10,000 tracked keys", &["CLIENT TRACKING ON"]),
    ("and a tracked prefix", &["CLIENT TRACKING ON BCAST PREFIX tracked:"]),
    ("and a user with a prefix", &["ACL SETUSER default resetkeys ~key:* ~tracked:*"]),
    ("the second prefix", &["ACL SETUSER default resetkeys ~tracked:* ~key:*"]),
    ("another pattern", &["ACL SETUSER default resetkeys ~k?y:* ~tracked:*"]),
];

/// The settings of a node whose keys are all present, or whose memory is full.
const MEMORIES: [(&str, &str); 3] = [
    ("with room", ""),
    ("full, LRU", "[memory]\nmaxmemory = '64MiB'\nmaxmemory_policy = 'allkeys-lru'"),
    ("full, S3-FIFO", "[memory]\nmaxmemory = '64MiB'\nmaxmemory_policy = 'allkeys-s3fifo'"),
];

fn main() -> Result<()> {
    count_atomics()?;
    if env::args().any(|argument| argument == "atomics") {
        return Ok(());
    }
    let wrapper = [&CALLGRIND[..], &["--callgrind-out-file=counts"]].concat();
    let (node, mut others) = (LoneNode::start(&wrapper, "")?, Vec::new());
    node.connect()?;
    Flood::of_each(Request::SET, KEYS).send_all(node.port, KEYS)?;
    println!("{:<26}{:>8}{:>8}", "instructions", "GET", "SET");
    for (name, commands) in CASES {
        let other = others.push_mut(node.connect()?);
        let mut commands = commands.iter().map(|command| command.split(' ').collect::<Vec<_>>());
        if let Err(error) = commands.try_for_each(|words| cmd(words[0]).arg(&words[1..]).exec(other)) {
            println!("{name}: {error}");
            continue;
        }
        cmd("EXISTS").arg((0..10_000).map(|number| format!("tracked:{number}")).collect::<Vec<_>>()).exec(other)?;
        println!("{name:<26}{:>8}{:>8}", count(&node, Request::GET)?, count(&node, Request::SET)?);
    }
    drop(node);
    for (name, start) in [("5,000 other homes", "tenant"), ("that begin like the keys", "key:tenant")] {
        let rules: String =
            (0..5_000).map(|it| format!("[[prefix]]\nstarts_with = '{start}{it}:'\nhome = 'elsewhere'\n")).collect();
        let node = LoneNode::start(&wrapper, &rules)?;
        node.connect()?;
        Flood::of_each(Request::SET, KEYS).send_all(node.port, KEYS)?;
        println!("{name:<26}{:>8}{:>8}", count(&node, Request::GET)?, count(&node, Request::SET)?);
    }
    [Request::SET, Request("INCR count:#", 1)].into_iter().try_for_each(count_replication)
}

/// Prints the atomic writes of all workers for each command.
fn count_atomics() -> Result<()> {
    let wrapper = [&CALLGRIND[..], &["--callgrind-out-file=counts", "--collect-bus=yes"]].concat();
    println!("{:<26}{:>8}{:>8}{:>8}", "atomic writes", "GET", "SET", "new key");
    for (workers, (name, memory)) in [2, 16].into_iter().flat_map(|workers| MEMORIES.map(|memory| (workers, memory))) {
        let node = LoneNode::with_workers(workers, &wrapper, memory)?;
        node.connect()?;
        Flood::of_each(Request("SET large:# VALUE10000", 1), 8_000).send_all(node.port, 8_000)?;
        Flood::of_each(Request::SET, KEYS).send_all(node.port, KEYS)?;
        print!("{:<26}", format!("{workers} workers, {name}"));
        for request in [Request::GET, Request::SET, Request("SET new:# VALUE", 1)] {
            control("--zero", node.process.pid())?;
            Flood::of_each(request, KEYS).send_all(node.port, KEYS)?;
            let all: u64 = totals(node.process.pid(), node.dir.path(), "::connection::")?.iter().map(|it| it[1]).sum();
            print!("{:>8.2}", all as f64 / KEYS as f64);
        }
        println!();
    }
    Ok(())
}

/// Returns the instructions of a request. It subtracts a short run from a long one, so connecting does not count.
fn count(node: &LoneNode, request: Request) -> Result<u64> {
    let run = |requests| {
        control("--zero", node.process.pid())?;
        Flood::new(request, KEYS, 16).send_all(node.port, requests)?;
        dump(node.process.pid(), node.dir.path(), "::connection::")
    };
    let short = run(REQUESTS / 10)?;
    Ok((run(REQUESTS / 10 + REQUESTS)? - short) / REQUESTS)
}

/// Prints what a write costs the threads that run a link between two regions of one node.
fn count_replication(request: Request) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = format!("--callgrind-out-file={}/counts.%p", dir.path().display());
    let wrapper = [&CALLGRIND[..], &[&file, "--trace-children=yes", "--trace-children-skip-by-arg=wan"]].concat();
    let lab = Lab::start_under(&wrapper, &of_one_node(&["--regions=us-east,eu-west", "--node-set=node.workers=1"]))?;
    let [sender, receiver] = [0, 1].map(|region| &lab.regions[region].nodes[0]);
    let write = || {
        Flood::of_each(request, KEYS).send_all(sender.addr.parse::<SocketAddr>()?.port(), KEYS)?;
        lab.until_caught_up()
    };
    write()?;
    [sender, receiver].iter().try_for_each(|node| control("--zero", node.pid))?;
    (0..ROUNDS).try_for_each(|_| write())?;
    let sent = dump(sender.pid, dir.path(), "Feed")? / (ROUNDS * KEYS);
    let received = dump(receiver.pid, dir.path(), "Intake")? / (ROUNDS * KEYS);
    println!("{} on a link: {sent} to send, {received} to receive", request.0);
    Ok(())
}

fn control(action: &str, pid: u32) -> Result<()> {
    let output = Command::new("callgrind_control").args([action, &pid.to_string()]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Returns the instructions of the busiest thread of a process that has run a function with this in its name.
fn dump(pid: u32, dir: &Path, function: &str) -> Result<u64> {
    let most = totals(pid, dir, function)?.iter().map(|totals| totals[0]).max();
    most.with_context(|| format!("callgrind has counted no thread with {function}"))
}

/// Returns the events of each such thread: its instructions, and its atomic writes if they are counted.
fn totals(pid: u32, dir: &Path, function: &str) -> Result<Vec<[u64; 2]>> {
    control("--dump", pid)?;
    let mut all = Vec::new();
    for file in fs::read_dir(dir)?.flatten().filter(|file| file.file_name().to_string_lossy().starts_with("counts.")) {
        let counts = fs::read_to_string(file.path())?;
        if let Some(line) =
            counts.lines().find_map(|line| line.strip_prefix("totals: ")).filter(|_| counts.contains(function))
        {
            let mut numbers = line.split(' ').flat_map(str::parse);
            all.push([(); 2].map(|()| numbers.next().unwrap_or(0)));
        }
        fs::remove_file(file.path())?;
    }
    Ok(all)
}
