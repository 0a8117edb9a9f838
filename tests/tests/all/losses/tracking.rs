//! A client that tracks its reads gets an invalidation for every change that is not its own write.

use anyhow::{Result, ensure};
use meridian_tests::{LoneNode, until};
use node_protocol::resp::Value;

use crate::wire::Wire;

#[test]
fn reader_of_a_key_that_has_just_expired_is_told_of_the_next_write() -> Result<()> {
    let (_node, mut reader, mut writer) = clients("NOLOOP")?;
    let script = "EVAL return~redis.call('GET',KEYS[1]) 1 k";
    for read in ["GET k", "MGET k", "EXISTS k", "TTL k", "CACHE GET k", script] {
        writer.ask("SET k 1 PX 1")?;
        until_expired(&mut writer)?;
        invalidations(&mut reader)?;
        reader.ask(read)?;
        ensure!(invalidations(&mut reader)?.is_empty(), "{read}");
        writer.ask("SET k 2")?;
        ensure!(invalidations(&mut reader)? == ["k"], "{read}");
    }
    Ok(())
}

#[test]
fn expiry_that_a_client_comes_across_is_not_its_own_change() -> Result<()> {
    for (mode, request) in [("NOLOOP", "TTL k"), ("NOLOOP", "PERSIST k"), ("BCAST NOLOOP", "GET k")] {
        let (_node, mut reader, mut writer) = clients(mode)?;
        // A transaction has one time, so the value is read before it expires.
        reader.send(&["MULTI", "SET k 1 PX 1", "GET k", "EXEC"])?;
        let replies = (0..4).map(|_| Ok(reader.receive()?.1)).collect::<Result<Vec<_>>>()?;
        ensure!(replies[3] == "*2 +OK $1 1");
        until_expired(&mut writer)?;
        // If the node's sweep comes across the key first, its message precedes the reply.
        let keys = [invalidations_before(&mut reader, request)?, invalidations(&mut reader)?].concat();
        ensure!(keys == ["k"], "{mode}: {request}: {keys:?}");
    }
    Ok(())
}

#[test]
fn key_that_gives_way_to_a_read_of_the_same_client_is_invalidated() -> Result<()> {
    let (_node, mut reader, mut writer) = clients("NOLOOP")?;
    writer.ask("CONFIG SET tracking-table-max-keys 1")?;
    reader.ask("GET {t}a")?;
    reader.ask("GET {t}b")?;
    ensure!(invalidations(&mut reader)? == ["{t}a"]);
    Ok(())
}

/// Returns a node, a client that tracks, and one that does not.
fn clients(mode: &str) -> Result<(LoneNode, Wire, Wire)> {
    let node = LoneNode::start(&[], "")?;
    node.connect()?;
    let address = format!("127.0.0.1:{}", node.port);
    let (mut reader, writer) = (Wire::connect(&address)?, Wire::connect(&address)?);
    reader.ask("HELLO 3")?;
    ensure!(reader.ask(&format!("CLIENT TRACKING ON {mode}"))? == "+OK");
    Ok((node, reader, writer))
}

/// Waits with KEYS, which drops nothing.
fn until_expired(client: &mut Wire) -> Result<()> {
    until("the key has expired", || Ok((client.ask("KEYS k")? == "*0").then_some(())))
}

/// Returns the keys of the invalidations that were made so far.
fn invalidations(reader: &mut Wire) -> Result<Vec<String>> {
    // A message may follow the reply to the next request, but not that to the one after it.
    Ok([invalidations_before(reader, "PING")?, invalidations_before(reader, "PING")?].concat())
}

/// Sends a request, and returns the keys of the invalidations that arrive before its reply.
fn invalidations_before(reader: &mut Wire, request: &str) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    reader.send(&[request])?;
    while let (Value::Push(_), text) = reader.receive()? {
        keys.extend(text.rsplit(' ').next().map(str::to_owned));
    }
    Ok(keys)
}
