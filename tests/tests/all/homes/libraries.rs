//! Unchanged libraries in three regions at once: locks and ids are linearizable, and each job runs once.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use meridian_tests::{
    ChildProcess, DEADLINE, Lab, fail_over, is_missing, kill, node_js, note, operate, python, sample, until,
    until_feeds, with_lab,
};
use scenario::linearizable::{Action, Operation, is_linearizable};

use super::{PROXIES, move_home, set_delay, with_lone_nodes};

/// Programs, and the lines that any of them prints.
struct Programs {
    _processes: Vec<ChildProcess>,
    lines: Receiver<String>,
}

impl Programs {
    /// Starts each program for each address, with that, its number, and these arguments.
    fn start(lab: &Lab, files: &[&str], addresses: &[String], arguments: &[&str]) -> Result<Self> {
        let ((sender, lines), mut processes) = (mpsc::channel(), Vec::new());
        for (number, (file, address)) in
            files.iter().flat_map(|file| addresses.iter().map(move |it| (file, it))).enumerate()
        {
            let mut command = interpreter(file);
            command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("libraries/homes").join(file));
            command.args([address, &number.to_string()]).args(arguments).stdout(Stdio::piped());
            let mut process = ChildProcess::start(&mut command, &lab.dir.path().join(format!("{file}-{number}.log")))?;
            let (output, sender) =
                (BufReader::new(process.child().stdout.take().context("no output")?), sender.clone());
            thread::spawn(move || output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
            processes.push(process);
        }
        Ok(Self { _processes: processes, lines })
    }

    fn next(&self) -> Result<String> {
        self.lines.recv_timeout(DEADLINE).context("the programs stand still")
    }
}

fn interpreter(file: &str) -> Command {
    match file.rsplit('.').next() {
        Some("py") => python(),
        Some("js") => node_js(),
        _ => Command::new("ruby"),
    }
}

fn are_libraries_missing() -> bool {
    let probes =
        [("py", ["-c", "import celery"]), ("js", ["-e", "require('bullmq')"]), ("rb", ["-e", "require 'sidekiq'"])];
    probes.into_iter().any(|(language, words)| {
        let mut probe = interpreter(language);
        probe.args(words);
        is_missing(probe, words[1])
    })
}

/// The histories of a lock and of a counter, from programs that print each call and each return.
#[derive(Default)]
struct Histories {
    /// By the kind of key, the program and the number of its call.
    operations: BTreeMap<(bool, u64, u64), Operation>,
}

impl Histories {
    /// Records until each of these programs has had some more ids and has tried the lock.
    fn record(&mut self, programs: &Programs, awaited: &[u64]) -> Result<()> {
        programs.lines.try_iter().try_for_each(|line| self.add(&line).map(drop))?;
        let mut left: BTreeMap<_, i32> = awaited.iter().map(|program| (*program, 10)).collect();
        until("the programs get ids", || {
            for line in programs.lines.try_iter() {
                self.add(&line)?.and_then(|program| left.get_mut(&program)).into_iter().for_each(|left| *left -= 1);
            }
            ensure!(left.values().all(|left| *left <= 0), "these ids are missing: {left:?}");
            Ok(Some(()))
        })
    }

    /// Reads `program call time command holder result`. Returns the program, if that has got an id.
    fn add(&mut self, line: &str) -> Result<Option<u64>> {
        let [program, call, time, command, holder, result] = line.split(' ').collect::<Vec<_>>()[..] else {
            bail!("{line}")
        };
        let (program, time, holder, known) =
            (program.parse()?, time.parse()?, holder.parse()?, result.parse::<u64>().ok());
        let (key, truth) = ((command == "id", program, call.parse()?), known.map(|known| known == 1));
        let action = match command {
            "id" => Action::Increment(known),
            "lock" => Action::Lock(holder, truth),
            _ => Action::Unlock(holder, truth),
        };
        let operation = self.operations.entry(key).or_insert(Operation { called: time, returned: None, action });
        (operation.action, operation.returned) = (action, known.map(|_| time));
        if result == "refused" {
            self.operations.remove(&key);
        }
        Ok((command == "id" && known.is_some()).then_some(program))
    }

    /// Returns whether those of the lock and of the counter are linearizable.
    fn judge(&self) -> [bool; 2] {
        [false, true].map(|is_counter| {
            let history: Vec<_> =
                self.operations.iter().filter(|(key, _)| key.0 == is_counter).map(|it| *it.1).collect();
            let unknown = history.iter().filter(|operation| operation.returned.is_none()).count();
            note(&format!("{} operations, of which {unknown} had no answer", history.len()));
            is_linearizable(&history)
        })
    }
}

type Fault<'a> = &'a dyn Fn() -> Result<()>;

const HOLDERS: [&str; 2] = ["holder.py", "holder.js"];
const ALL: [u64; 6] = [0, 1, 2, 3, 4, 5];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn locks_and_ids_are_linearizable_through_cuts_failovers_and_moves() {
    if are_libraries_missing() {
        return;
    }
    let layout = ["--regions=a,b,c", "--wan=none", "--primaries=2", "--replicas=1", "--node-set=cluster.lease=5s"];
    with_lab(&[&layout[..], &[PROXIES, "--prefix=h:,home=a"]].concat(), |lab| {
        let lab: &Lab = lab;
        set_delay(lab, 10)?;
        let [a, b, _] = &lab.regions[..] else { panic!("three regions") };
        let proxies = lab.regions.iter().map(|region| lab.proxy_of(&region.nodes[3])).collect::<Result<Vec<_>>>()?;
        let (programs, mut histories) = (Programs::start(lab, &HOLDERS, &proxies, &[])?, Histories::default());
        let rebalance = |weight| operate(lab, &a.nodes[0].name, &["rebalance", "--weight", weight, "--yes"]).map(drop);
        let heir = b.nodes_of_role("replica").next().context("no replica")?;
        let faults: [(Fault<'_>, &[u64]); 9] = [
            (&|| Ok(()), &ALL),
            (&|| a.nodes_of_role("replica").try_for_each(|replica| fail_over(lab, a, replica)), &ALL),
            (&|| rebalance("1=10"), &ALL),
            (&|| lab.wan.partition(&["c"]), &[0, 1, 3, 4]),
            (&|| lab.wan.heal(), &ALL),
            (&|| move_home(lab, "h:", "b"), &ALL),
            (&|| until_feeds(&b.nodes[0], heir).and_then(|()| kill(b.nodes[0].pid)), &ALL),
            (&|| lab.wan.partition(&["a"]), &[1, 2, 4, 5]),
            (&|| lab.wan.heal().and_then(|()| lab.regions[2].run::<()>(&["REGION", "HOME", "h:", "c"])), &ALL),
        ];
        for (fault, awaited) in faults {
            fault()?;
            histories.record(&programs, awaited)?;
        }
        ensure!(histories.judge() == [true; 2], "{:?}", histories.operations);
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn locks_and_ids_without_a_home_are_not_linearizable() {
    if are_libraries_missing() {
        return;
    }
    with_lab(&meridian_tests::of_one_node(&["--regions=a,b,c", "--wan=lab"]), |lab| {
        let addresses: Vec<_> = lab.regions.iter().map(|region| region.addr.clone()).collect();
        let (programs, mut histories) = (Programs::start(lab, &HOLDERS, &addresses, &[])?, Histories::default());
        (0..5).try_for_each(|_| histories.record(&programs, &ALL))?;
        ensure!(histories.judge() == [false; 2]);
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn each_job_runs_once_although_the_home_moves() {
    if are_libraries_missing() {
        return;
    }
    let each = 3_334 / sample();
    with_lone_nodes(2, &[], |lab| {
        let addresses: Vec<_> = lab.regions.iter().map(|region| region.addr.clone()).collect();
        for (file, to) in [("jobs.rb", "b"), ("jobs.js", "c"), ("jobs.py", "a")] {
            let programs = Programs::start(lab, &[file], &addresses, &[&each.to_string()])?;
            let mut runs = Vec::new();
            while runs.len() < 3 * each {
                runs.push(programs.next().with_context(|| format!("{file}, after {} jobs", runs.len()))?);
                if runs.len() == each {
                    move_home(lab, "--database=3", to)?;
                }
            }
            runs.extend(programs.lines.recv_timeout(Duration::from_secs(1)));
            let (mut jobs, mut workers) = (Vec::new(), BTreeMap::<&str, usize>::new());
            for (worker, job) in runs.iter().filter_map(|line| line.split_once(' ')) {
                jobs.push(job.parse::<usize>()?);
                *workers.entry(worker).or_default() += 1;
            }
            jobs.sort_unstable();
            note(&format!("{file}: the workers of the regions have run {workers:?} jobs"));
            ensure!(jobs.iter().copied().eq(0..3 * each) && workers.len() > 1, "{file} has run {jobs:?}");
        }
        Ok(())
    });
}
