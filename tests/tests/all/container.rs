//! A node whose `maxmemory` is a percentage, in a container. The container is a mount namespace in which the files of
//! the control group show a limit; the test compares the node's peak with that limit itself.

use std::fs;

use anyhow::{Context, Result, ensure};
use meridian_tests::{LoneNode, has_namespaces, info, note};

const MIB: f64 = 1024.0 * 1024.0;
const HIDE_MEMINFO: &str = "mount --bind /dev/null /proc/meminfo";

#[test]
fn node_stays_inside_a_small_container() -> Result<()> {
    let Some(node) = start(&format!("echo 128M | numfmt --from=iec >memory.high && {HIDE_MEMINFO}"))? else {
        return Ok(());
    };
    let mut client = node.connect()?;
    let value = "v".repeat(10_000);
    for batch in 0..200 {
        let mut pipeline = redis::pipe();
        (0..100).for_each(|key| _ = pipeline.set(format!("{batch} {key}"), &value));
        pipeline.exec(&mut client)?;
    }
    let status = fs::read_to_string(format!("/proc/{}/status", node.process.pid()))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB")).context("no peak")?;
    ensure!(peak.trim().parse::<u32>()? <= 128 * 1024, "the node has held {peak} KiB");
    ensure!(info(&mut client, "used_memory_dataset")? > 25.0 * MIB, "the node keeps too little");
    Ok(())
}

#[test]
fn percentage_that_cannot_be_kept_is_refused_with_the_reason() -> Result<()> {
    for (container, reason) in [("echo 64M | numfmt --from=iec >memory.max", "82MiB"), (HIDE_MEMINFO, "/proc/meminfo")]
    {
        let Some(mut node) = start(container)? else { return Ok(()) };
        let ended = node.process.until_ended()?;
        let log = fs::read_to_string(node.dir.path().join("log"))?;
        ensure!(!ended.success() && log.contains("maxmemory is 75%") && log.contains(reason), "{log}");
    }
    Ok(())
}

#[test]
fn empty_node_reports_no_fragmentation() -> Result<()> {
    let node = LoneNode::start(&[], "")?;
    let ratio = info(&mut node.connect()?, "mem_fragmentation_ratio")?;
    ensure!((0.9..1.5).contains(&ratio), "{ratio}");
    Ok(())
}

#[test]
fn empty_node_has_no_huge_pages() -> Result<()> {
    let node = LoneNode::start(&[], "")?;
    node.connect()?;
    let memory = fs::read_to_string(format!("/proc/{}/smaps_rollup", node.process.pid()))?;
    let huge = memory.lines().find_map(|line| line.strip_prefix("AnonHugePages:")).map(str::trim);
    ensure!(huge == Some("0 kB"), "{memory}");
    Ok(())
}

#[test]
fn node_with_few_addresses_holds_its_data() -> Result<()> {
    let node = LoneNode::with_workers(8, &["sh", "-c", r#"ulimit -v 524288 && exec "$@""#, "sh"], "")?;
    let (mut client, value) = (node.connect()?, "v".repeat(10_000));
    (0..5_000).try_for_each(|key| redis::cmd("SET").arg(key).arg(&value).exec(&mut client))?;
    ensure!(redis::cmd("DBSIZE").query::<u32>(&mut client)? == 5_000);
    Ok(())
}

/// Starts a node in a [`container`].
fn start(prepare: &str) -> Result<Option<LoneNode>> {
    let configuration = "[memory]\nmaxmemory = \"75%\"\nmaxmemory_policy = \"allkeys-s3fifo\"\n";
    container(prepare)?.map(|wrapper| LoneNode::start(&wrapper, configuration)).transpose()
}

/// Returns the words that run a program in a container, after `prepare` has run in the empty folder of its control
/// group. Returns `None` if that is impossible here.
pub(crate) fn container(prepare: &str) -> Result<Option<Vec<&str>>> {
    if !fs::read_to_string("/proc/self/cgroup")?.lines().any(|line| line.starts_with("0::")) {
        note("SKIPPED: this machine has no control groups of version 2");
        return Ok(None);
    }
    let script = r#"mount -t tmpfs tmpfs /sys/fs/cgroup && (cd /sys/fs/cgroup && eval "$0") && exec "$@""#;
    let words = vec!["unshare", "--map-root-user", "--mount", "sh", "-c", script, prepare];
    Ok(has_namespaces("the test of a container")?.then_some(words))
}
