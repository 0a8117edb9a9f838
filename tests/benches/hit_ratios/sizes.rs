//! Replays traces at full speed with values of three sizes, on a node and on a Redis or Valkey.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
};

use anyhow::{Result, bail};
use meridian_tests::{LoneNode, info};
use redis::{Connection, cmd};

use super::traces::Trace;

const SIZES: [usize; 3] = [100, 14_000, 140_000];
const ROOMS: [usize; 2] = [300, 3_000];
const REQUESTS_MAX: usize = 100_000;

/// Prints the hits of each policy at each size, in percent, and how many objects the server has held.
pub(crate) fn compare(trace: &Trace) -> Result<()> {
    let requests = &trace.requests[..trace.requests.len().min(REQUESTS_MAX)];
    for (room, policy) in ROOMS.iter().flat_map(|room| ["lru", "lfu", "s3fifo"].map(|policy| (*room, policy))) {
        for is_peer in [false, true].into_iter().filter(|is_peer| !is_peer || policy != "s3fifo") {
            print!("{:<12}{room:>6} {policy:<7}{:<9}", trace.name, if is_peer { "peer" } else { "meridian" });
            for size in SIZES {
                let server = if is_peer { LoneNode::peer()? } else { LoneNode::start(&[], "")? };
                let (hits, held) = replay(&server, requests, policy, room, size)?;
                print!("{hits:>7.1} ({held:>4})");
            }
            println!();
        }
    }
    Ok(())
}

fn replay(server: &LoneNode, requests: &[u32], policy: &str, room: usize, size: usize) -> Result<(f64, usize)> {
    let (control, value) = (&mut server.connect()?, [&vec![b'v'; size][..], b"\r\n"].concat());
    let mut stream = BufReader::new(TcpStream::connect(("127.0.0.1", server.port))?);
    stream.get_ref().set_nodelay(true)?;
    cmd("CONFIG").arg(("SET", "maxmemory-policy", format!("allkeys-{policy}"))).exec(control)?;
    let (mut hits, mut limit, mut counts) = (0, None, Vec::new());
    for (number, object) in requests.iter().enumerate() {
        stream.get_mut().write_all(format!("GET {object:08}\r\n").as_bytes())?;
        if reply(&mut stream)? {
            hits += 1;
        } else {
            let head = format!("*3\r\n$3\r\nSET\r\n$8\r\n{object:08}\r\n${size}\r\n");
            stream.get_mut().write_all(&[head.as_bytes(), &value].concat())?;
            reply(&mut stream)?;
        }
        if limit.is_none() && number + 1 - hits == room || limit.is_some() && number % 1_000 == 0 {
            counts.push(fit(control, &mut limit, room, size)?);
        }
    }
    Ok((100.0 * hits as f64 / requests.len() as f64, counts.iter().sum::<usize>() / counts.len().max(1)))
}

/// Moves the limit of memory towards one with room for so many objects. Returns how many there are.
fn fit(server: &mut Connection, limit: &mut Option<f64>, room: usize, size: usize) -> Result<usize> {
    let held: usize = cmd("DBSIZE").query(server)?;
    let before = limit.map_or_else(|| info(server, "used_memory"), Ok)?;
    let next = limit.insert(before + (room as f64 - held as f64) * size as f64);
    cmd("CONFIG").arg(("SET", "maxmemory", *next as u64)).exec(server)?;
    Ok(held)
}

/// Reads a reply. Returns whether it has a value.
fn reply(stream: &mut BufReader<TcpStream>) -> Result<bool> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    match line.trim_end().split_at_checked(1) {
        Some(("$", "-1") | ("+", _)) => Ok(false),
        // A server may hold nothing while its limit is too low.
        Some(("-", error)) if error.starts_with("OOM") => Ok(false),
        Some(("$", length)) => Ok(stream.read_exact(&mut vec![0; length.parse::<usize>()? + 2]).map(|()| true)?),
        _ => bail!("the server replies {line:?}"),
    }
}
