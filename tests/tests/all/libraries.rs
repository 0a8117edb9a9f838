//! Libraries built on Redis work with Meridian.
//!
//! [`FEATURES`] lists what was tried: caches, sessions, locks, rate limiters, queues and web sockets in Python,
//! Node.js, PHP and Ruby. The programs in `tests/libraries` use each library as an application would, and check the
//! values. All run as plain clients of a lone node, and of the proxy port of a primary with a replica. Those that can
//! also run at the proxy port of a region with several shards, and as clients of its cluster.
//!
//! Where the libraries of a language are missing, the test prints a message and passes; `MERIDIAN_TEST_CLIENTS` names a
//! folder that contains those for Python and Node.js. `tests/README.md` says how to install them, and how to run the
//! programs against any server.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    ChildProcess, Lab, fail_over, is_missing, kill, node_js, of_one_node, python, until, until_feeds, with_lab,
};
use serde::Deserialize;

use self::{Access::*, Language::*};

/// What was tried, and how it works. The tables in `docs/clients.md` use the same names.
#[rustfmt::skip]
const FEATURES: &[(Language, &str, Ways)] = &[
    (Python, "Django cache", PLAIN),
    (Python, "Django cache in database 1", PLAIN),
    (Python, "Django sessions", PLAIN),
    (Python, "django-redis", PLAIN),
    (Python, "django-redis incr", PLAIN),
    (Python, "django-redis lock", PLAIN),
    (Python, "Flask-Caching", ALL),
    (Python, "Flask-Session", PLAIN),
    (Python, "Flask-Limiter", ALL),
    (Python, "limits: fixed window", ALL),
    (Python, "limits: sliding window", ALL),
    (Python, "limits: moving window", ALL),
    (Python, "aiocache", PLAIN),
    (Python, "aiocache RedLock", PLAIN),
    (Python, "dogpile.cache", ALL),
    (Python, "dogpile.cache lock", ALL),
    (Python, "cashews", ALL),
    (Python, "cashews lock", ALL),
    (Python, "requests-cache", ALL),
    (Python, "redis-py lock", ALL),
    (Python, "redis-py asyncio lock", ALL),
    (Python, "Celery", ONE_SHARD),
    (Python, "Celery results", PLAIN),
    (Python, "RQ", ONE_SHARD),
    (Python, "huey", PLAIN),
    (Python, "arq", ONE_SHARD),
    (Python, "dramatiq", ONE_SHARD),
    (Python, "Django Channels", ONE_SHARD),
    (Python, "Django Channels with Pub/Sub", PLAIN),

    (NodeJs, "keyv", ALL),
    (NodeJs, "keyv in database 1", PLAIN),
    (NodeJs, "cache-manager", ALL),
    (NodeJs, "cacheable", ALL),
    (NodeJs, "catbox-redis", ALL),
    (NodeJs, "unstorage", ALL),
    (NodeJs, "connect-redis", ALL),
    (NodeJs, "redlock", ALL),
    (NodeJs, "rate-limiter-flexible", ALL),
    (NodeJs, "@fastify/rate-limit", ALL),
    (NodeJs, "rate-limit-redis", ALL),
    (NodeJs, "BullMQ", ALL),
    (NodeJs, "bee-queue", ONE_SHARD),
    (NodeJs, "socket.io adapter", PLAIN),
    (NodeJs, "socket.io sharded adapter", PLAIN),
    (NodeJs, "socket.io streams adapter", PLAIN),

    (Php, "PHP sessions", ALL),
    (Php, "PHP sessions in database 1", PLAIN),
    (Php, "PHP sessions with locking", PLAIN),
    (Php, "Predis sessions", ALL),
    (Php, "Symfony cache", ALL),
    (Php, "Symfony cache with tags", ALL),
    (Php, "Symfony Lock", ALL),
    (Php, "Symfony rate limiter", ALL),
    (Php, "Laravel cache", ALL),
    (Php, "Laravel lock", ALL),
    (Php, "Laravel rate limiter", ALL),
    (Php, "Laravel funnel", ALL),
    (Php, "Laravel throttle", ALL),
    (Php, "Laravel queue", ONE_SHARD),
    (Php, "Laravel broadcasting", PLAIN),
    (Php, "Symfony Messenger", PLAIN),

    (Ruby, "Rails cache", PLAIN),
    (Ruby, "Sidekiq", ONE_SHARD),
    (Ruby, "Action Cable", PLAIN),
];

/// The ways in which a feature works.
type Ways = &'static [Access];

const ALL: Ways = &[Node, Shard, Proxy, Cluster];
/// For libraries that cannot be clients of a cluster, and for databases, which a cluster does not have.
const PLAIN: Ways = &[Node, Shard, Proxy];
/// For libraries that need keys of several slots in one step.
const ONE_SHARD: Ways = &[Node, Shard];

/// How a library connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    /// As a plain client, to a region of one node.
    Node,
    /// As a plain client, to the proxy port of a region with several shards.
    Proxy,
    /// As a plain client, to the proxy port of a replica in a region of one shard.
    Shard,
    /// As a client of the cluster.
    Cluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Language {
    Python,
    NodeJs,
    Php,
    Ruby,
}

#[test]
fn manual_lists_the_results_of_all_features_with_the_tested_versions() -> Result<()> {
    let page = include_str!("../../../docs/clients.md");
    let (_, tables) = page.split_once("\n| use |").context("no table of libraries")?;
    let (tables, _) = tables.split_once("\n## ").context("no section after the libraries")?;
    let (working, unsharded) = tables.split_once("need one shard").context("no table of libraries for one shard")?;
    let mut cells: Vec<_> = rows(unsharded).map(|(language, names, _)| (language, names, ONE_SHARD)).collect();
    for (language, all, plain) in rows(working) {
        cells.extend([(language, all, ALL), (language, plain, PLAIN)]);
    }

    let mut documented = BTreeSet::new();
    for (language, names, ways) in cells {
        for item in names.split(", ").filter(|item| !item.is_empty()) {
            let (name, version) = item.trim_end_matches(')').split_once(" (").unwrap_or((item, ""));
            ensure!(version.is_empty() || is_pinned(name, version), "the tests do not use {item}");
            documented.insert(format!("{name} ({language:?}): {ways:?}"));
        }
    }
    let tried = FEATURES.iter().map(|(language, name, ways)| format!("{name} ({language:?}): {ways:?}"));
    let tried: BTreeSet<_> = tried.collect();
    let lacking: Vec<_> = tried.difference(&documented).collect();
    let surplus: Vec<_> = documented.difference(&tried).collect();
    ensure!(documented == tried, "docs/clients.md lacks {lacking:?}, and lists {surplus:?}, which no test shows");
    Ok(())
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn libraries_work_with_a_lone_node() {
    // A lab cannot consist of a single node, so this one has a second region.
    with_lab(&of_one_node(&["--regions=us-east,eu-west"]), |lab| check(&[(Node, &lab.regions[0].addr)]));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn libraries_work_with_a_cluster_and_its_proxy_port() {
    with_lab(&cluster("--primaries=2", "--replicas=0"), |lab| {
        check(&[(Proxy, &lab.proxy_of(&lab.regions[0])?), (Cluster, &lab.regions[0].addr)])
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn libraries_work_at_the_proxy_port_of_a_replica() {
    with_lab(&cluster("--primaries=1", "--replicas=1"), |lab| {
        check(&[(Shard, &lab.proxy_of(&lab.regions[0].nodes[1])?)])
    });
}

#[test]
fn lock_has_one_holder_at_a_time_while_its_shard_fails_over() {
    if Python.is_missing() {
        return;
    }
    with_lab(&cluster("--primaries=2", "--replicas=1"), |lab| {
        let lab: &Lab = lab;
        let region = &lab.regions[0];
        let holders = [(Proxy, lab.proxy_of(region)?), (Cluster, region.addr.clone())]
            .map(|(way, address)| Holders::start(way, &address, lab.dir.path()));
        let mut client = region.client();
        let mut go_on = |after: &str| {
            let goal = client.number(COUNT)? + HELD;
            until(&format!("the lock was held often after {after}"), || {
                Ok((client.number(COUNT)? >= goal).then_some(()))
            })
        };
        go_on("the start")?;
        for heir in region.nodes_of_role("replica") {
            fail_over(lab, region, heir)?;
            go_on("a failover")?;
        }
        let mut times = 0;
        for holders in holders {
            times += holders?.end()?;
        }
        let counted = region.client().number(COUNT)?;
        ensure!(counted == times, "the lock was held {times} times, but its holders have counted {counted}");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn queue_loses_no_job_that_a_replica_had_while_its_primary_hands_over_twice_and_is_killed() {
    if NodeJs.is_missing() {
        return;
    }
    // With a second replica, one is left to confirm jobs after the kill.
    with_lab(&["--regions=us-east", "--primaries=1", "--replicas=2", PROXIES], |lab| {
        let region = &lab.regions[0];
        let [first, second, _] = &region.nodes[..] else { panic!("three nodes") };
        until_feeds(first, second)?;
        let mut command = node_js();
        command.arg(folder().join("node/jobs.js")).arg(JOBS.to_string()).stdout(Stdio::piped());
        command.env("ADDRESS", lab.proxy_of(second)?).env("WAY", Shard.to_string());
        let mut queue = ChildProcess::start(&mut command, &lab.dir.path().join("jobs.log"))?;
        let output = BufReader::new(queue.child().stdout.take().context("no output")?);
        let mut lines = output.lines().map_while(Result::ok);
        let mut input = queue.child().stdin.take().context("no input")?;
        let faults: [&dyn Fn() -> Result<()>; 3] =
            [&|| fail_over(lab, region, second), &|| fail_over(lab, region, first), &|| {
                until_feeds(first, second)?;
                kill(first.pid)
            }];
        for (fault, done) in faults.into_iter().zip([JOBS / 5, 2 * JOBS / 5, 3 * JOBS / 5]) {
            ensure!(lines.any(|line| line == done.to_string()), "the queue has ended before {done} jobs");
            fault()?;
        }
        writeln!(input, "the faults are over")?;
        let jobs: Jobs = serde_json::from_str(&lines.last().context("the queue has ended without a result")?)?;
        ensure!(jobs.lost.is_empty() && jobs.failed == 0 && jobs.confirmed >= JOBS - UNCONFIRMED_MAX, "{jobs:?}");
        Ok(())
    });
}

/// Returns the rows of a table in the manual: the language that each begins with, and its two other cells.
fn rows(table: &str) -> impl Iterator<Item = (Language, &str, &str)> {
    table.lines().filter_map(|line| {
        let mut cells = line.strip_prefix('|')?.split('|').map(str::trim);
        let language = match cells.next()?.split(':').next()? {
            "Python" => Python,
            "Node.js" => NodeJs,
            "PHP" => Php,
            "Ruby" => Ruby,
            _ => return None,
        };
        Some((language, cells.next()?, cells.next()?))
    })
}

/// Returns whether the tests install this minor version of the package that the name of a feature begins with.
fn is_pinned(feature: &str, version: &str) -> bool {
    let package = match feature.split([' ', ':']).next().unwrap_or(feature) {
        "redis-py" => "redis",
        "catbox-redis" => "@hapi/catbox-redis",
        package => package,
    };
    include_str!("../../libraries/requirements.txt").contains(&format!("\n{package}=={version}."))
        || include_str!("../../libraries/package.json").contains(&format!("\"{package}\": \"{version}."))
}

/// The counter that the lock holders increment.
const COUNT: &str = "holders:count";
/// How often the lock is held between two failovers.
const HELD: u64 = 50;

const PROXIES: &str = "--node-set=cluster.proxy=127.0.0.1:0";
const JOBS: usize = 10_000;
/// One batch of jobs for each fault.
const UNCONFIRMED_MAX: usize = 150;

/// What became of the jobs of a queue.
#[derive(Debug, Deserialize)]
struct Jobs {
    /// How many a replica has confirmed.
    confirmed: usize,
    /// Those of them that no worker has run.
    lost: Vec<usize>,
    failed: usize,
}

/// Returns the arguments of a lab with one region, whose nodes each choose a proxy port.
fn cluster(primaries: &'static str, replicas: &'static str) -> [&'static str; 5] {
    // When the programs start, they take all processors for seconds. No primary should lose its lease for that.
    let lease = "--node-set=cluster.lease=10s";
    ["--regions=us-east", primaries, replicas, PROXIES, lease]
}

/// Runs all features in these ways, and compares the results with the table.
fn check(ways: &[(Access, &str)]) -> Result<()> {
    let mut wrong = Vec::new();
    // One language after another: run together, the programs and the nodes would be short of processor time.
    for language in [Python, NodeJs, Php, Ruby].into_iter().filter(|language| !language.is_missing()) {
        thread::scope(|scope| {
            let runs: Vec<_> = ways.iter().map(|(way, addr)| scope.spawn(|| failures(language, *way, addr))).collect();
            wrong.extend(runs.into_iter().flat_map(|run| run.join().expect("no thread panics")));
        });
    }
    ensure!(wrong.is_empty(), "{} results are not as expected:\n{}", wrong.len(), wrong.join("\n"));
    Ok(())
}

/// Runs the features of one language in one way, and returns what is not as expected.
fn failures(language: Language, way: Access, address: &str) -> Vec<String> {
    let tried = FEATURES.iter().filter(|(of, _, ways)| *of == language && ways.contains(&way));
    if tried.clone().next().is_none() {
        return Vec::new();
    }
    let mut program = language.program(way, address);
    if way != Node {
        // Without names a program runs all its features, so none can be missing from the table.
        program.args(tried.clone().map(|(_, name, _)| *name));
    }
    let mut results = match run(&mut program) {
        Ok(results) => results,
        Err(error) => return vec![format!("{language:?}, {way}: {error:#}")],
    };
    let mut wrong = Vec::new();
    for (_, name, _) in tried {
        let why = results.remove(*name).unwrap_or_else(|| Some("it has no result".to_owned()));
        // Errors repeat what the library has sent, which may be binary.
        let why = why.map(|why| why.replace(char::is_control, " "));
        wrong.extend(why.map(|why| format!("{name} ({language:?}, {way}): {why}")));
    }
    wrong.extend(results.into_keys().map(|name| format!("{name} ({language:?}) is not in the table")));
    wrong
}

/// Runs a program, and returns the error of each feature, or none if the feature works.
fn run(program: &mut Command) -> Result<BTreeMap<String, Option<String>>> {
    // The program limits how long it runs.
    let output = program.stdin(Stdio::null()).output().with_context(|| format!("cannot start {program:?}"))?;
    let complaints = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "the program ended with {}: {complaints}", output.status);
    let lines = output.stdout.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    lines.map(|line| serde_json::from_slice(line).context("the program printed something other than results")).collect()
}

/// A program whose threads take the same lock again and again.
struct Holders(Child, PathBuf);

impl Holders {
    fn start(way: Access, address: &str, dir: &Path) -> Result<Self> {
        let log = dir.join(format!("holders-{way}.log"));
        let mut command = python();
        command.arg(folder().join("python/holders.py")).env("ADDRESS", address).env("WAY", way.to_string());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(fs::File::create(&log)?);
        Ok(Self(command.spawn().context("cannot start the holders")?, log))
    }

    /// Lets the program end, and returns how often it held the lock.
    fn end(mut self) -> Result<u64> {
        drop(self.0.stdin.take());
        let status = until("the holders end", || Ok(self.0.try_wait()?))?;
        ensure!(status.success(), "the holders ended with {status}: {}", fs::read_to_string(&self.1)?);
        let mut times = String::new();
        std::io::Read::read_to_string(&mut self.0.stdout.take().context("no output")?, &mut times)?;
        Ok(times.trim().parse()?)
    }
}

impl Drop for Holders {
    fn drop(&mut self) {
        // The program has already ended, unless the test has failed.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the folder of the programs.
fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("libraries")
}

impl Language {
    /// Returns the program that runs the features of this language.
    fn program(self, way: Access, address: &str) -> Command {
        let (mut command, program) = match self {
            Python => (python(), "python/main.py"),
            NodeJs => (node_js(), "node/main.js"),
            Php => (Command::new("php"), "php/main.php"),
            Ruby => (Command::new("ruby"), "ruby/main.rb"),
        };
        command.arg(folder().join(program)).env("ADDRESS", address).env("WAY", way.to_string());
        command
    }

    /// Returns whether the libraries of this language are missing, and prints a message if so.
    fn is_missing(self) -> bool {
        let (mut probe, code, what) = match self {
            Python => (python(), ["-c", "import channels, redis"], "Python with tests/libraries/requirements.txt"),
            NodeJs => (node_js(), ["-e", "require('redlock')"], "Node.js with tests/libraries/package.json"),
            Php => (
                Command::new("php"),
                [
                    "-r",
                    "new Redis(); require 'Illuminate/Broadcasting/autoload.php'; require \
                     'Symfony/Component/Messenger/autoload.php';",
                ],
                "PHP with php-redis, Symfony and Laravel",
            ),
            Ruby => (Command::new("ruby"), ["-e", "gem 'sidekiq'; gem 'actioncable'"], "Ruby with Sidekiq and Rails"),
        };
        probe.args(code);
        is_missing(probe, what)
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Node => "node",
            Proxy | Shard => "proxy",
            Cluster => "cluster",
        })
    }
}
