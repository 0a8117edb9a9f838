//! Import and export copy all keys, whatever happens to the clusters on both sides.

mod redis_cluster;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};

use anyhow::{Result, ensure};
use meridian_tests::{ChildProcess, Lab, LoneNode, fail_over, meanwhile, meridian, operate, until, with_lab};
use redis::{Connection, InfoDict, Value, cluster::ClusterClient, cmd};
use rustix::process::{Pid, Signal, kill_process};

use self::redis_cluster::RedisCluster;

const LAB: [&str; 4] = ["--regions=us-east", "--primaries=2", "--replicas=1", "--node-set=cluster.proxy=127.0.0.1:0"];
const KEYS: usize = 20_000;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn all_keys_come_in_and_go_out_while_slots_move_and_primaries_change() {
    with_lab(&LAB, |lab| {
        let ([source, loaded], returned) = ([(); 2].map(|()| LoneNode::start(&[], "")), LoneNode::peer()?);
        let (source, loaded, region) = (source?, loaded?, &lab.regions[0].addr);
        let (file, url) = (lab.dir.path().join("backup.rdb"), |it: &LoneNode| format!("redis://127.0.0.1:{}", it.port));
        let (file, mut fill) = (&*file.to_string_lossy(), redis::pipe());
        (0..KEYS).for_each(|number| _ = fill.cmd("SET").arg(format!("key:{number}")).arg(number));
        fill.exec(&mut source.connect()?)?;
        let expected = contents(&mut source.connect()?)?;

        under_faults(lab, || run(&["import", &url(&source), "--to", region, "--once"]))?;
        ensure!(contents(&mut lab.connect_to_proxy(&lab.regions[0].nodes[0])?)? == expected, "the region lacks keys");
        under_faults(lab, || {
            run(&["export", file, "--from", region])?;
            run(&["export", &url(&returned), "--from", region, "--once"])
        })?;
        ensure!(contents(&mut returned.connect()?)? == expected, "Redis lacks keys");
        run(&["import", file, "--to", &format!("127.0.0.1:{}", loaded.port)])?;
        ensure!(contents(&mut loaded.connect()?)? == expected, "the file lacks keys");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn changes_are_followed_in_both_directions_through_faults_on_both_sides() {
    with_lab(&LAB, |lab| {
        let (redis, region) = (RedisCluster::start()?, &*lab.regions[0].addr);
        let url = format!("redis://{}", redis.address());
        for (words, source) in [(["import", &url, "--to"], &*redis.address()), (["export", &url, "--from"], region)] {
            for node in &lab.regions[0].nodes {
                node.run::<()>(&["CONFIG", "SET", "notify-keyspace-events", "EA"])?;
            }
            let log = lab.dir.path().join(format!("{}.log", words[0]));
            let mut command = Command::new(meridian()?);
            command.args(words).args([region, "--overwrite"]).stdout(File::create(&log)?);
            let (mut writer, mut writes) = (ClusterClient::new([format!("redis://{source}")])?.get_connection()?, 0);
            let write = || {
                // Some writes fail. The oracle is what the source holds in the end.
                for _ in 0..20 {
                    writes += 1;
                    _ = change(writes).exec(&mut writer);
                }
                Ok(())
            };
            let mut tool = meanwhile(Duration::from_millis(5), write, || {
                let tool = ChildProcess::start(&mut command, &log.with_extension("errors.log"))?;
                under_faults(lab, || {
                    (0..2).try_for_each(|round| redis.disturb(round))?;
                    until("it is ready", || Ok(fs::read_to_string(&log)?.contains("ready to switch").then_some(())))?;
                    (2..6).try_for_each(|round| redis.disturb(round))
                })?;
                Ok(tool)
            })?;
            kill_process(Pid::from_child(tool.child()), Signal::INT)?;
            ensure!(tool.until_ended()?.success(), "{} has failed", words[0]);
            let (mut theirs, ours) = (BTreeMap::new(), states(&mut lab.connect_to_proxy(&lab.regions[0].nodes[0])?)?);
            for mut primary in redis.primaries()? {
                theirs.extend(states(&mut primary)?);
            }
            let differs = |key: &&String| ours.get(*key) != theirs.get(*key);
            let differing: BTreeMap<_, _> = ours
                .keys()
                .chain(theirs.keys())
                .filter(differs)
                .map(|it| (it, [ours.get(it), theirs.get(it)]))
                .collect();
            ensure!(differing.is_empty() && !ours.is_empty(), "after {}, these keys differ: {differing:?}", words[0]);
        }
        Ok(())
    });
}

#[test]
fn proxy_port_hides_no_loss() {
    with_lab(&LAB, |lab| {
        let (region, redis) = (&lab.regions[0], LoneNode::peer()?);
        let (proxy, url) = (lab.proxy_of(&region.nodes[0])?, format!("redis://127.0.0.1:{}", redis.port));
        let mut client = lab.connect_to_proxy(&region.nodes[0])?;
        let write = |server: &mut Connection, value: &str| {
            (0..300).try_for_each(|number| cmd("SET").arg(number).arg(value).exec(server))
        };

        // Events that are turned off stand for those that are lost between nodes.
        cmd("CONFIG").arg(("SET", "notify-keyspace-events", "EA")).exec(&mut client)?;
        write(&mut client, "old")?;
        let (log, mut command) = (lab.dir.path().join("export.log"), Command::new(meridian()?));
        command.args(["export", &url, "--from", &proxy]).stdout(File::create(&log)?);
        let mut tool = ChildProcess::start(&mut command, &log.with_extension("errors.log"))?;
        until("it is ready", || Ok(fs::read_to_string(&log)?.contains("ready to switch").then_some(())))?;
        cmd("CONFIG").arg(("SET", "notify-keyspace-events", "")).exec(&mut client)?;
        write(&mut client, "new")?;
        kill_process(Pid::from_child(tool.child()), Signal::INT)?;
        ensure!(tool.until_ended()?.success(), "the export has failed");
        ensure!(contents(&mut redis.connect()?)? == contents(&mut client)?, "Redis lacks changes");

        let mut history = || anyhow::Ok(cmd("INFO").query::<InfoDict>(&mut client)?.get::<String>("master_replid"));
        for heir in region.nodes_of_role("replica") {
            let before = history()?;
            fail_over(lab, region, heir)?;
            until("the proxy port shows the failover", || Ok((history()? != before).then_some(())))?;
        }

        for node in &region.nodes[1..] {
            node.run::<()>(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "4mb"])?;
        }
        write(&mut redis.connect()?, &"x".repeat(50_000))?;
        let error = run(&["import", &url, "--to", &proxy, "--once", "--overwrite"]).err().map(|it| it.to_string());
        ensure!(error.as_ref().is_some_and(|it| it.contains("raise its maxmemory")), "the import says {error:?}");
        Ok(())
    });
}

/// Returns the write with this number. The name of a key begins with its type.
fn change(number: usize) -> redis::Cmd {
    let (key, value) = (number * 7_919 % 1_009, number.to_string());
    let line = match number % 9 {
        0 => format!("SET string:{key} {value}"),
        1 => format!("INCR string:{key}"),
        2 => format!("PEXPIREAT string:{key} {}", 4_000_000_000_000 + number),
        3 | 4 => format!("RPUSH list:{key} {value}"),
        5 => format!("LPOP list:{key}"),
        6 | 7 => format!("ZINCRBY zset:{key} 1 {}", number % 5),
        _ => format!("DEL {}:{key}", ["string", "list", "zset", "none"][number % 4]),
    };
    let mut request = redis::Cmd::new();
    request.arg(Vec::from_iter(line.split(' ')));
    request
}

/// Returns the content and the expiry of each key that [`change`] has left at a server.
fn states(server: &mut Connection) -> Result<BTreeMap<String, Vec<Value>>> {
    let (keys, mut reads) = (cmd("KEYS").arg("*").query::<Vec<String>>(server)?, redis::pipe());
    for key in &keys {
        match &key[..4] {
            "list" => reads.cmd("LRANGE").arg(key).arg(0).arg(-1),
            "zset" => reads.cmd("ZRANGE").arg(key).arg(0).arg(-1).arg("WITHSCORES"),
            _ => reads.cmd("GET").arg(key),
        };
        reads.cmd("PEXPIRETIME").arg(key);
    }
    Ok(keys.into_iter().zip(reads.query::<Vec<Value>>(server)?.chunks(2).map(<[_]>::to_vec)).collect())
}

/// Moves slots back and forth, and replaces primaries, for as long as `work` runs.
fn under_faults(lab: &Lab, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let (region, is_done) = (&lab.regions[0], AtomicBool::new(false));
    let faults = || {
        for weight in ["0=85", "0=115"].into_iter().cycle().take(20).take_while(|_| !is_done.load(Relaxed)) {
            operate(lab, &region.nodes[0].name, &["rebalance", "--weight", weight, "--yes"])?;
            region.nodes_of_role("replica").take(1).try_for_each(|heir| fail_over(lab, region, heir))?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        let (faults, worked) = (scope.spawn(faults), work());
        is_done.store(true, Relaxed);
        worked.and(faults.join().expect("the faults do not panic"))
    })
}

fn run(words: &[&str]) -> Result<()> {
    let output = Command::new(meridian()?).args(words).output()?;
    ensure!(
        output.status.success(),
        "{words:?}: {}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
    Ok(())
}

fn contents(server: &mut Connection) -> Result<BTreeMap<String, String>> {
    let keys: Vec<String> = cmd("KEYS").arg("*").query(server)?;
    let values: Vec<String> = cmd("MGET").arg(&keys).query(server)?;
    Ok(keys.into_iter().zip(values).collect())
}
