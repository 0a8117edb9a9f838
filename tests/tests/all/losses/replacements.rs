//! A large collection that replaces another one is seen whole, at a replica and in another region.

use std::time::Instant;

use anyhow::{Result, ensure};
use meridian_tests::{DEADLINE, Node, until, until_feeds, with_lab};
use redis::{Connection, cmd, pipe};

const MEMBERS: usize = 50_000;

fn build(node: &Node, key: &str, count: usize) -> Result<()> {
    let (mut adds, members) = (pipe(), (0..count).map(|number| format!("{count}:{number}")).collect::<Vec<_>>());
    members.chunks(1_000).for_each(|members| _ = adds.sadd(key, members));
    Ok(adds.exec(&mut node.connect()?)?)
}

/// Reads the size of the live set at each reader until it is `new`. It has to be `old` until then.
fn watch(readers: &mut [Connection], old: usize, new: usize) -> Result<()> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let sizes = readers.iter_mut().map(|reader| cmd("SCARD").arg("{set}live").query(reader));
        let sizes = sizes.collect::<Result<Vec<usize>, _>>()?;
        ensure!(sizes.iter().all(|size| [old, new].contains(size)), "readers get {sizes:?} between {old} and {new}");
        if sizes.iter().all(|size| *size == new) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "readers still get {sizes:?} instead of {new}");
    }
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn readers_get_the_old_set_until_the_new_one_is_complete() {
    with_lab(&["--regions=a,b", "--primaries=1", "--replicas=1", "--wan=none"], |lab| {
        let primary = &lab.regions[0].nodes[0];
        lab.regions.iter().try_for_each(|region| until_feeds(&region.nodes[0], &region.nodes[1]))?;
        let others = lab.regions.iter().flat_map(|region| &region.nodes).skip(1);
        let mut readers = others.map(Node::connect).collect::<Result<Vec<_>>>()?;
        readers.iter_mut().try_for_each(|reader| cmd("READONLY").exec(reader))?;
        build(primary, "{set}live", MEMBERS)?;
        until("the first set has arrived", || watch(&mut readers, MEMBERS, MEMBERS).map(Some))?;
        let replacements = [["SUNIONSTORE", "{set}live", "{set}next"], ["RENAME", "{set}next", "{set}live"]];
        for (old, replace) in (MEMBERS..).zip(replacements) {
            primary.run::<()>(&["DEL", "{set}next"])?;
            build(primary, "{set}next", old + 1)?;
            primary.run::<()>(&replace)?;
            watch(&mut readers, old, old + 1)?;
        }
        Ok(())
    });
}
