//! Signals from operators cost no write: a primary that receives SIGTERM hands over first, and SIGHUP ends no process.

use std::{
    collections::BTreeMap,
    fs,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Failure, fail_over, is_running, members, terminate, until, until_follows, until_gone, with_lab};
use rustix::process::{Pid, Signal, kill_process};

const CLUSTER: &[&str] = &["--regions=us-east", "--primaries=1", "--replicas=2"];

#[test]
fn terminated_primary_hands_over_first_and_no_write_is_lost() {
    with_lab(CLUSTER, |lab| {
        let region = &lab.regions[0];
        region.nodes.iter().filter(|node| node.role == "replica").try_for_each(until_follows)?;
        let primary = members(region)?.into_iter().find(|member| member.is_primary).context("there is no primary")?;
        let primary = &region.nodes[region.place(&primary.addr)];
        let (mut client, mut written) = (region.client(), 0);
        let mut write = |count: usize| -> Result<()> {
            let last = written + count;
            while written < last {
                let key = format!("key:{written}");
                match client.run::<()>(&key, redis::cmd("SET").arg(&key).arg("v")) {
                    Ok(()) => written += 1,
                    // The connection has ended, so the write is repeated.
                    Err(Failure::Unknown(_)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            Ok(())
        };
        write(100)?;
        terminate(primary.pid)?;
        while is_running(primary.pid) {
            write(1)?;
        }
        write(100)?;
        let log = fs::read_to_string(lab.dir.path().join(format!("{}.log", primary.name)))?;
        ensure!(log.contains("this primary has handed over to a replica"), "the primary did not hand over:\n{log}");
        for key in 0..written {
            let key = format!("key:{key}");
            let value: Option<String> = client.run(&key, redis::cmd("GET").arg(&key))?;
            ensure!(value.as_deref() == Some("v"), "{key} is lost");
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn clients_see_only_redirections_during_planned_failovers() {
    with_lab(CLUSTER, |lab| {
        let region = &lab.regions[0];
        region.nodes.iter().filter(|node| node.role == "replica").try_for_each(until_follows)?;
        let done = AtomicBool::new(false);
        let write = &|writer: usize| -> Result<BTreeMap<String, u64>> {
            let mut client = region.client();
            for number in 0.. {
                if done.load(Relaxed) {
                    break;
                }
                let key = format!("{writer}:{}", number % 100);
                client.run::<()>(&key, redis::cmd("SET").arg(&key).arg(number))?;
            }
            Ok(client.errors().clone())
        };
        thread::scope(|scope| {
            let writers: Vec<_> = (0..8).map(|writer| scope.spawn(move || write(writer))).collect();
            let failed_over = (0..4).try_for_each(|_| {
                let members = members(region)?;
                let heir = members.iter().find(|member| !member.is_primary).context("there is no replica")?;
                fail_over(lab, region, &region.nodes[region.place(&heir.addr)])
            });
            done.store(true, Relaxed);
            failed_over?;
            for writer in writers {
                let errors = writer.join().expect("a writer does not panic")?;
                // Not even TRYAGAIN, which Jedis and Lettuce return to their callers.
                ensure!(errors.keys().all(|code| code == "MOVED"), "clients were answered with {errors:?}");
            }
            Ok(())
        })
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn last_node_of_a_cluster_ends_although_it_cannot_hand_over() {
    with_lab(CLUSTER, |lab| {
        let pids: Vec<_> = lab.regions[0].nodes.iter().map(|node| node.pid).collect();
        pids.iter().try_for_each(|pid| terminate(*pid))?;
        pids.into_iter().try_for_each(until_gone)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn hangup_ends_neither_nodes_nor_gateways() {
    with_lab(&["--regions=us-east,eu-west", "--wan=none", "--primaries=1", "--replicas=1"], |lab| {
        let nodes = lab.regions.iter().flat_map(|region| &region.nodes).map(|node| (&node.name, node.pid));
        let gateways = lab.regions.iter().flat_map(|region| &region.gateways).map(|gateway| (&gateway.id, gateway.pid));
        for (name, pid) in nodes.chain(gateways) {
            kill_process(Pid::from_raw(pid.cast_signed()).context("no process")?, Signal::HUP)?;
            let log = lab.dir.path().join(format!("{name}.log"));
            until(&format!("{name} has reloaded its configuration"), || {
                Ok(fs::read_to_string(&log)?.contains("the configuration was reloaded").then_some(()))
            })?;
            ensure!(is_running(pid), "{name} has ended");
        }
        lab.until_settled("afterwards")
    });
}
