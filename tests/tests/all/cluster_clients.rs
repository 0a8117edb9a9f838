//! Common Redis clients follow a cluster while it changes.
//!
//! redis-rs, redis-py and ioredis each write and read through their public interface alone, while replicas take over by
//! hand and slots move to a new primary and back. No client may return an error to its user, and each must finally read
//! what it has written. How a client handles MOVED, ASK, TRYAGAIN and CLUSTERDOWN is up to the client; this test checks
//! that it can cope.
//!
//! Where Python with `redis` or Node.js with `ioredis` is missing, the test prints a message and passes;
//! `MERIDIAN_TEST_CLIENTS` names a folder that contains them.

use std::{
    cell::RefCell,
    fs,
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    thread,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    Lab, Region, is_missing, members, node_js, operate, python, until, until_feeds, until_follows, with_lab,
};
use redis::cluster::ClusterClient;

const CLUSTER: &[&str] = &["--regions=us-east", "--primaries=2", "--replicas=1"];
const KEYS: u64 = 200;
/// How many keys are written and read back between two changes of the cluster.
const ROUND: u64 = 300;

#[test]
fn redis_rs_follows_failovers_and_moves() {
    with_lab(CLUSTER, |lab| {
        let lab: &Lab = lab;
        let (done, ending) = (AtomicU64::new(0), AtomicBool::new(false));
        thread::scope(|scope| {
            let client = scope.spawn(|| run_redis_rs(&lab.regions[0], &done, &ending));
            let changed = change_everything(lab, &|| (!client.is_finished()).then(|| done.load(SeqCst)));
            ending.store(true, SeqCst);
            let served = client.join().expect("a client does not panic");
            // An error of the client, if any, explains why the changes did not finish.
            served.and(changed)
        })
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn redis_py_follows_failovers_and_moves() {
    let run = |code: &str| {
        let mut command = python();
        command.args(["-c", code]);
        command
    };
    if is_missing(run("import redis.cluster"), "Python with redis (pip install redis)") {
        return;
    }
    with_lab(CLUSTER, |lab| follow(lab, run(REDIS_PY)));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn ioredis_follows_failovers_and_moves() {
    let run = |code: &str| {
        let mut command = node_js();
        command.args(["-e", code]);
        command
    };
    if is_missing(run("require('ioredis')"), "Node.js with ioredis (npm install ioredis)") {
        return;
    }
    with_lab(CLUSTER, |lab| follow(lab, run(IOREDIS)));
}

/// Counts up over all keys until its standard input closes. Reads each key back at once, and all keys again at the end.
/// Writes its progress to the file `PROGRESS`.
const REDIS_PY: &str = r#"
import os, select, sys
from redis.cluster import RedisCluster
host, port = os.environ['ADDRESS'].split(':')
keys, progress = int(os.environ['KEYS']), os.environ['PROGRESS']
client = RedisCluster(host=host, port=int(port), decode_responses=True)
last, count = {}, 0
while not select.select([sys.stdin], [], [], 0)[0]:
    count += 1
    key = f'key:{count % keys}'
    client.set(key, count)
    last[key] = str(count)
    assert client.get(key) == str(count), (key, count, client.get(key))
    if count % 20 == 0:
        with open(progress + '.new', 'w') as file:
            file.write(str(count))
        os.replace(progress + '.new', progress)
for key, value in last.items():
    assert client.get(key) == value, (key, value, client.get(key))
"#;

/// The same program for ioredis.
const IOREDIS: &str = r#"
const fs = require('fs'), Redis = require('ioredis');
const [host, port] = process.env.ADDRESS.split(':');
const keys = Number(process.env.KEYS), progress = process.env.PROGRESS;
const client = new Redis.Cluster([{ host, port: Number(port) }]);
let ending = false;
process.stdin.on('end', () => { ending = true; }).resume();
const expect = async (key, value) => {
  const read = await client.get(key);
  if (read !== value) throw new Error(`${key} is ${read}, not ${value}`);
};
(async () => {
  const last = new Map();
  for (let count = 1; !ending; count++) {
    const key = `key:${count % keys}`;
    await client.set(key, count);
    last.set(key, String(count));
    await expect(key, String(count));
    if (count % 20 === 0) {
      fs.writeFileSync(progress + '.new', String(count));
      fs.renameSync(progress + '.new', progress);
    }
  }
  for (const [key, value] of last) await expect(key, value);
  client.disconnect();
})().catch((error) => { console.error(error); process.exit(1); });
"#;

/// Runs a client program while the cluster changes.
fn follow(lab: &Lab, mut program: Command) -> Result<()> {
    let (progress, log) = (lab.dir.path().join("client.progress"), lab.dir.path().join("client.log"));
    program.env("ADDRESS", &lab.regions[0].addr).env("KEYS", KEYS.to_string()).env("PROGRESS", &progress);
    program.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(fs::File::create(&log)?);
    let program = RefCell::new(Program(program.spawn().context("cannot start the client")?));
    let said = || fs::read_to_string(&log).unwrap_or_default();
    let changed = change_everything(lab, &|| {
        let has_ended = !matches!(program.borrow_mut().0.try_wait(), Ok(None));
        let done = fs::read_to_string(&progress).ok().and_then(|count| count.parse().ok());
        (!has_ended).then(|| done.unwrap_or_default())
    });
    let mut program = program.into_inner();
    drop(program.0.stdin.take());
    let status = until("the client ends", || Ok(program.0.try_wait()?))?;
    ensure!(status.success(), "the client ended with {status}: {}", said());
    changed
}

/// A running client program; it ends with the test.
struct Program(Child);

impl Drop for Program {
    fn drop(&mut self) {
        // The program has already ended, unless the test has failed.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn run_redis_rs(region: &Region, done: &AtomicU64, ending: &AtomicBool) -> Result<()> {
    let nodes = region.addresses().into_iter().map(|addr| format!("redis://{addr}/"));
    let mut connection = ClusterClient::new(nodes)?.get_connection()?;
    let mut last = vec![None; KEYS as usize];
    let key = |index: u64| format!("key:{index}");
    for count in 1.. {
        if ending.load(SeqCst) {
            break;
        }
        let index = count % KEYS;
        redis::cmd("SET").arg(key(index)).arg(count).exec(&mut connection)?;
        last[index as usize] = Some(count);
        let read: Option<u64> = redis::cmd("GET").arg(key(index)).query(&mut connection)?;
        ensure!(read == Some(count), "{} is {read:?}, not {count}", key(index));
        done.store(count, SeqCst);
    }
    for (index, value) in last.into_iter().enumerate() {
        let read: Option<u64> = redis::cmd("GET").arg(key(index as u64)).query(&mut connection)?;
        ensure!(read == value, "key:{index} is {read:?}, not {value:?}");
    }
    Ok(())
}

/// Changes the cluster: every primary hands over, then slots move to a new primary and back. After each change the
/// client must make progress. `done` returns the client's progress, or `None` if it has ended.
fn change_everything(lab: &Lab, done: &dyn Fn() -> Option<u64>) -> Result<()> {
    let region = &lab.regions[0];
    let name = &region.nodes[0].name;
    let go_on = |after: &str| {
        let goal = done().unwrap_or_default() + ROUND;
        let goes_on = || Ok(done().map_or(Some(false), |done| (done >= goal).then_some(true)));
        let goes_on = until(&format!("the client continues after {after}"), goes_on)?;
        ensure!(goes_on, "the client has ended before it continued after {after}");
        Ok(())
    };
    go_on("its start")?;
    for replica in members(region)?.iter().filter(|member| !member.is_primary) {
        operate(lab, name, &["failover", &replica.id, "--yes"])?;
        let known = members(region)?;
        let former = known.iter().find(|member| member.follows.as_ref() == Some(&replica.id));
        let former = &region.nodes[region.place(&former.context("no node follows the new primary")?.addr)];
        until_follows(former)?;
        until_feeds(&region.nodes[region.place(&replica.addr)], former)?;
        go_on("a failover")?;
    }
    let (newcomer, bus) = lab.start_new_node(0, "us-east-5")?;
    operate(lab, name, &["add-node", &bus.to_string(), "--yes"])?;
    operate(lab, name, &["rebalance", "--yes"])?;
    go_on("a rebalance")?;
    operate(lab, name, &["remove-node", &newcomer.addr, "--yes"])?;
    // A removed node redirects clients for as long as it runs. When redis-rs is refused a connection, it retries the
    // same address and does not ask which node owns the slot. So it must have a newer map before the node ends.
    go_on("a removal")?;
    drop(newcomer);
    go_on("the end of the removed node")
}
