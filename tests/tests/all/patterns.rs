//! What applications commonly do is right in several regions: the recipes of the guide, and what they rely on.

use std::{
    io::{BufRead, BufReader, Write},
    path::Path,
    process::Stdio,
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{ChildProcess, Lab, Region, fail_over, is_missing, of_one_node, python, until, with_lab};

use crate::wire::Wire;

const GUIDE: &str = include_str!("../../../docs/recipes.md");
/// How long the recipes work in each state of the regions.
const PHASE: Duration = Duration::from_millis(1_500);

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn recipes_hold_in_three_regions_through_a_cut_failovers_and_full_memory() {
    let mut probe = python();
    probe.args(["-c", "import channels, redis"]);
    if is_missing(probe, "Python with tests/libraries/requirements.txt") {
        return;
    }
    // When the program starts, it takes a processor for seconds. No primary should lose its lease for that.
    let settings = ["--node-set=cluster.proxy=127.0.0.1:0", "--node-set=cluster.lease=10s"];
    let rules = ["--prefix=row:,reach=deletes,hold=2s", "--node-set=memory.maxmemory_policy=noeviction"];
    let homes =
        ["lock:", "id:", "once:", "quota:"].map(|prefix| format!("--prefix={prefix},home=us-east,no_evict=true"));
    let homes = homes.each_ref().map(String::as_str);
    with_lab(&[&["--primaries=1", "--replicas=1"][..], &settings, &rules, &homes].concat(), |lab| {
        let lab: &Lab = lab;
        let mut command = python();
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("libraries/recipes/main.py")).stdout(Stdio::piped());
        for region in &lab.regions {
            command.arg(lab.proxy_of(&region.nodes[1])?);
        }
        let mut program = ChildProcess::start(&mut command, &lab.dir.path().join("recipes.log"))?;
        let mut lines =
            BufReader::new(program.child().stdout.take().context("no output")?).lines().map_while(Result::ok);
        let mut input = program.child().stdin.take().context("no input")?;
        ensure!(lines.next().as_deref() == Some("running"), "the program has not started");
        let [first, second, third] = &lab.regions[..] else { panic!("three regions") };
        let faults: [&dyn Fn() -> Result<()>; 6] = [
            &|| fail_over(lab, first, &first.nodes[1]),
            &|| lab.wan.partition(&[&third.name]),
            &|| fail_over(lab, third, &third.nodes[1]),
            &|| set_max_memory(second, "1"),
            &|| lab.wan.heal(),
            &|| set_max_memory(second, "0"),
        ];
        for fault in faults {
            thread::sleep(PHASE);
            fault()?;
        }
        thread::sleep(PHASE);
        writeln!(input, "the faults are over")?;
        ensure!(lines.next().as_deref() == Some("stopped"), "the program has not stopped");
        lab.until_caught_up()?;
        writeln!(input, "the regions have caught up")?;
        let results: Vec<(String, Option<String>)> =
            lines.map(|it| serde_json::from_str(&it)).collect::<Result<_, _>>()?;
        let headings = GUIDE.lines().filter_map(|line| line.strip_prefix("## "));
        ensure!(results.iter().map(|(name, _)| name).eq(headings), "the guide has other recipes than {results:?}");
        let errors: Vec<_> =
            results.iter().filter_map(|(name, error)| Some(format!("{name}: {}", error.as_ref()?))).collect();
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(())
    });
}

#[test]
fn transactions_and_scripts_remove_only_what_they_have_read() {
    let script = "EVAL redis.call('LRANGE',KEYS[1],0,-1);redis.call('DEL',KEYS[1]) 1 script";
    let removals: [(_, &[&str], _); 4] = [
        ("transaction", &["MULTI", "LRANGE transaction 0 -1", "DEL transaction", "EXEC"], 1),
        ("watched", &["WATCH watched", "MULTI", "DEL watched", "EXEC"], 1),
        ("script", &[script], 1),
        ("blind", &["LRANGE blind 0 -1", "DEL blind"], 0),
    ];
    with_two_regions("none", |lab, a, b| {
        removals.iter().try_for_each(|(key, ..)| a.run::<()>(&["RPUSH", key, "read"]))?;
        lab.until_caught_up()?;
        lab.wan.partition(&["b"])?;
        removals.iter().try_for_each(|(key, ..)| a.run::<()>(&["RPUSH", key, "unread"]))?;
        thread::sleep(Duration::from_millis(20));
        let mut wire = Wire::connect(&b.nodes[0].addr)?;
        removals.iter().flat_map(|(_, lines, _)| *lines).try_for_each(|line| wire.ask(line).map(drop))?;
        lab.wan.heal()?;
        lab.until_caught_up()?;
        for (region, (key, _, left)) in [a, b].into_iter().flat_map(|region| removals.map(|removal| (region, removal)))
        {
            let elements: Vec<String> = region.run(&["LRANGE", key, "0", "-1"])?;
            ensure!(elements == ["unread"][..left], "{key} has {elements:?} in {}", region.name);
        }
        Ok(())
    });
}

#[test]
fn bit_costs_few_bytes_on_the_link_and_no_memory_once_regions_are_quiet() {
    const CHANGES: usize = 250;
    const LENGTH: usize = 1_250_000;
    with_two_regions("none", |lab, a, b| {
        a.run::<()>(&["SETRANGE", "active", &(LENGTH - 1).to_string(), "\0"])?;
        lab.until_caught_up()?;
        let sent = || a.metric("meridian_link_bytes_total{from=\"a\",to=\"b\",kind=\"wire\"}");
        let (before, mut wire) = (sent()?, Wire::connect(&a.nodes[0].addr)?);
        for number in 0..CHANGES {
            wire.ask(&format!("SETBIT active {} 1", number * 39_989))?;
            thread::sleep(Duration::from_millis(4));
        }
        b.until_result(&["BITCOUNT", "active"], &CHANGES)?;
        let each = (sent()? - before) / CHANGES as f64;
        println!("a bit costs {each:.0} bytes");
        ensure!((10.0..=150.0).contains(&each), "a bit costs {each} bytes");
        until("the patches are folded", || {
            let used = [a.run::<usize>(&["MEMORY", "USAGE", "active"])?, b.run(&["MEMORY", "USAGE", "active"])?];
            Ok(used.iter().all(|bytes| *bytes <= LENGTH + LENGTH / 5).then_some(()))
        })
    });
}

#[test]
fn answer_reaches_a_subscriber_who_has_just_asked_beside_many_other_channels() {
    with_two_regions("lab", |_, a, b| {
        let [mut others, mut asker, mut listener] =
            [(); 3].map(|()| Wire::connect(&a.nodes[0].addr).expect("it is up"));
        let [mut requests, mut worker] = [(); 2].map(|()| Wire::connect(&b.nodes[0].addr).expect("it is up"));
        (0..3_000).try_for_each(|number| others.ask(&format!("SUBSCRIBE other:{number}")).map(drop))?;
        requests.ask("SUBSCRIBE requests")?;
        worker.ask("PUBLISH reply:0 early")?;
        thread::sleep(Duration::from_millis(500));
        for number in 0..10 {
            listener.ask(&format!("SUBSCRIBE reply:{number}"))?;
            asker.ask(&format!("PUBLISH requests {number}"))?;
            requests.receive()?;
            worker.ask(&format!("PUBLISH reply:{number} answer"))?;
            let heard = listener.receive()?.1;
            ensure!(heard.ends_with(&format!("reply:{number} $6 answer")), "{heard}");
        }
        Ok(())
    });
}

fn with_two_regions(wan: &str, test: impl FnOnce(&Lab, &Region, &Region) -> Result<()>) {
    with_lab(&of_one_node(&["--regions=a,b", &format!("--wan={wan}")]), |lab| {
        lab.until_settled("before")?;
        test(lab, lab.region("a"), lab.region("b"))
    });
}

fn set_max_memory(region: &Region, bytes: &str) -> Result<()> {
    region.nodes.iter().try_for_each(|node| node.run(&["CONFIG", "SET", "maxmemory", bytes]))
}
