//! Fills, reach and stampedes with real processes, and the examples of `docs/caching.md`.
//!
//! The promise itself is checked in virtual time: `node/core/store/tests/store/fills`.

#[path = "../../../node/caching/read_through.rs"]
#[allow(dead_code, reason = "the test stands in for `main`")]
mod read_through;

use std::{path::Path, process::Command, thread};

use anyhow::{Result, ensure};
use meridian_tests::{
    Lab, Region, clients, fail_over, is_missing, node_js, of_one_node, operate, python, until, verify, with_lab,
};
use redis::{Connection, cmd};

/// A reply of CACHE GET: the state, the value, the token.
type Found = (String, Option<String>, Option<String>);

const CLUSTERS: [&str; 4] = ["--regions=a,b", "--primaries=2", "--wan=none", "--node-set=cluster.proxy=127.0.0.1:0"];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn fills_stay_in_their_region_through_failovers_and_moves_until_another_deletes_them() {
    with_lab(&[&CLUSTERS[..], &["--replicas=1", "--prefix=row:,reach=deletes"]].concat(), |lab| {
        let lab: &Lab = lab;
        let (mut here, mut there) = (lab.connect_to_proxy(lab.region("a"))?, lab.connect_to_proxy(lab.region("b"))?);
        let keys = |prefix| (0..50).map(|number| format!("{prefix}:{number}")).collect::<Vec<_>>();
        let (plain, asked) = (keys("row"), keys("page"));
        cmd("MSET").arg(plain.iter().zip(&plain).collect::<Vec<_>>()).exec(&mut here)?;
        let found: Vec<Found> = cmd("CACHE").arg(("MGET", 50, &asked)).query(&mut here)?;
        let fills: Vec<_> = found.into_iter().map(|(_, _, token)| token).zip(&asked).collect();
        let kept: Vec<bool> = cmd("CACHE").arg(("MSET", 50, &asked, fills)).query(&mut here)?;
        ensure!(kept == [true; 50], "{kept:?}");

        operate(lab, &lab.region("a").nodes[0].name, &["rebalance", "--weight=0=50", "--yes"])?;
        lab.region("a").nodes_of_role("replica").try_for_each(|heir| fail_over(lab, lab.region("a"), heir))?;
        let all = [plain, asked].concat();
        ensure!(cmd("MGET").arg(&all).query::<Vec<String>>(&mut here)? == all);
        until("the regions agree", || Ok(verify(&lab.regions, &[])?.verified()?.agree.then_some(())))?;
        ensure!(cmd("DEL").arg(&all).query::<u64>(&mut there)? == 0, "fills have left their region");
        until("the deletes arrive", || Ok((cmd("EXISTS").arg(&all).query::<u64>(&mut here)? == 0).then_some(())))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn readers_behind_the_proxies_of_two_regions_have_one_filler() {
    let rule = "--prefix=,ship_fills=true,election=5s,fill_timeout=1m";
    with_lab(&[&CLUSTERS[..], &["--replicas=0", rule]].concat(), |lab| {
        let read = |mut cache: Connection, key: &str| -> Result<usize> {
            let (_, value, token): Found = cmd("CACHE").arg(("GET", key, "WAIT", 50_000)).query(&mut cache)?;
            match &token {
                Some(token) => cmd("CACHE").arg(("SET", key, token, "row")).exec(&mut cache)?,
                None => ensure!(value.as_deref() == Some("row"), "{value:?}"),
            }
            Ok(usize::from(token.is_some()))
        };
        // The keys lie in different shards. Each has more readers than a proxy has connections to a node.
        let readers =
            (0..320).map(|number| Ok((lab.connect_to_proxy(&lab.regions[number % 2])?, ["a", "b"][number / 160])));
        let readers = readers.collect::<Result<Vec<_>>>()?;
        let fillers = thread::scope(|scope| {
            let reads: Vec<_> = readers.into_iter().map(|(cache, key)| scope.spawn(move || read(cache, key))).collect();
            reads.into_iter().map(|read| read.join().expect("no reader panics")).sum::<Result<usize>>()
        })?;
        ensure!(fillers == 2, "two keys had {fillers} fillers");
        Ok(())
    });
}

#[test]
fn rules_name_regions_are_reloaded_and_show_when_they_differ() {
    with_lab(&of_one_node(&["--regions=a,b,c", "--wan=none", "--prefix=k,regions=a+b"]), |lab| {
        let [a, b, c] = &lab.regions[..] else { panic!("three regions") };
        let is_in = |region: &Region| region.run::<bool>(&["EXISTS", "k"]);
        a.run::<()>(&["SET", "k", "1"])?;
        lab.until_settled("first")?;
        ensure!(is_in(b)? && !is_in(c)? && b.metric("meridian_prefixes_differ")? == 0.0);

        let file = lab.dir.path().join("a.toml");
        let changed = std::fs::read_to_string(&file)?.replace(r#"regions = ["a", "b"]"#, r#"reach = "invalidations""#);
        std::fs::write(file, changed)?;
        ensure!(Command::new("kill").args(["-HUP", &a.pid.to_string()]).status()?.success());
        until("the difference shows", || Ok((b.metric("meridian_prefixes_differ")? == 1.0).then_some(())))?;
        a.run::<()>(&["SET", "k", "2"])?;
        b.until_result(&["EXISTS", "k"], &0)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn examples_query_the_database_once_for_each_row() {
    const PRINTED: &str = "query\nno row\nno row\nquery\nAda\nAda\n";
    let go = || {
        // Where Debian keeps the sources of libraries.
        let mut go = Command::new("go");
        go.env("GO111MODULE", "off").env("GOPATH", "/usr/share/gocode");
        go
    };
    let with = |mut command: Command, words: &[&str]| {
        command.args(words).current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/caching"));
        command
    };
    let java = || Command::new("java");
    // A module finds its libraries next to itself.
    let module = tempfile::tempdir().unwrap();
    let typescript = module.path().join("read_through.mts");
    std::fs::write(&typescript, include_str!("../../../node/caching/read_through.ts")).unwrap();
    if let Some(clients) = clients() {
        std::os::unix::fs::symlink(clients.join("node_modules"), module.path().join("node_modules")).unwrap();
    }
    let examples = [
        ("redis-py", with(python(), &["-c", "import redis"]), with(python(), &["read_through.py"])),
        ("TypeScript", with(node_js(), &["-e", "require('redis')"]), with(node_js(), &[typescript.to_str().unwrap()])),
        ("Redigo", with(go(), &["list", "github.com/gomodule/redigo/redis"]), with(go(), &["run", "read_through.go"])),
        ("a JDK", with(Command::new("javac"), &["-version"]), with(java(), &["ReadThrough.java"])),
    ];
    // No hold ends between two reads.
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none", "--prefix=user:,hold=10m"]), |lab| {
        let (node, mut printed) = (lab.region("a"), Vec::new());
        read_through::run(&node.addr, &mut printed)?;
        ensure!(printed == PRINTED.as_bytes(), "{}", printed.escape_ascii());
        for (what, probe, mut example) in examples {
            if !is_missing(probe, what) {
                node.run::<()>(&["DEL", "user:1"])?;
                let output = example.arg(&node.addr).output()?;
                ensure!(output.status.success() && output.stdout == PRINTED.as_bytes(), "{what}: {output:?}");
            }
        }
        Ok(())
    });
}
