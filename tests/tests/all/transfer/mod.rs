//! Import and export copy all keys, whatever happens to the clusters on both sides.

use std::{
    collections::BTreeMap,
    process::Command,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
};

use anyhow::{Result, ensure};
use meridian_tests::{Lab, LoneNode, fail_over, meridian, operate, with_lab};
use redis::{Connection, cmd};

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
