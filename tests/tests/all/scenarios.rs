//! Runs scenarios with the command that operators use, and checks the verdict, the exit code and the files that remain
//! after a failure.
//!
//! A few short scenarios of `tests/scenarios` run here; the others take longer and are run by hand. One of them
//! must fail, to show that the verdict can fail.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Prometheus, ScenarioRun, has_namespaces, run_scenario};
use scenario::Scenario;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn a_killed_primary_loses_no_shared_write() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let outcome = run("primary-killed", &["--speed", "2", "--dir", &dir.path().display().to_string()])?;
    ensure!(outcome.code == Some(0), "{}", outcome.said);
    for claim in ["ok     converged within 10s", "ok     no stale read", "ok     ledger:", "PASSED"] {
        ensure!(outcome.said.contains(claim), "`{claim}` is missing:\n{}", outcome.said);
    }
    let trace = fs::read_to_string(dir.path().join("trace.jsonl"))?;
    ensure!(trace.contains("kill us-east/primary/1"), "the kill is not in the trace");
    Ok(())
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn a_flapping_link_loses_nothing() -> Result<()> {
    passes_and_judges("flapping-link", &["messages", "announced", "drops"])
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn both_sides_of_a_cut_keep_working_and_converge_afterwards() -> Result<()> {
    passes("region-isolated")
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn regions_converge_after_one_loses_its_memory_while_all_write() -> Result<()> {
    passes("region-restarted")
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn warm_restarts_bring_back_no_deleted_key() -> Result<()> {
    passes("warm-restarts")
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn large_values_cross_a_thin_link_while_slots_move_and_a_primary_dies() -> Result<()> {
    passes_and_judges("large-values", &["ids"])
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn copies_of_slots_keep_every_bystander() -> Result<()> {
    let oracles =
        ["bystanders", "members", "streams", "fields", "flushes", "whole", "sessions", "fills", "tracking", "messages"];
    passes_and_judges("lone-region", &oracles)
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn page_of_a_node_with_an_old_map_helps() -> Result<()> {
    if Prometheus::is_installed() && has_namespaces("the alert for an old cluster map")? {
        passes("alert-maps-disagree")?;
    }
    Ok(())
}

#[test]
fn a_failed_scenario_reports_it_and_keeps_its_trace() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let outcome = run("impossible", &["--seed", "7", "--dir", &dir.path().display().to_string()])?;
    ensure!(outcome.code == Some(1), "{}", outcome.said);
    let replay = format!("replay: meridian lab --scenario {} --seed 7", file("impossible").display());
    for words in ["FAILED lag always below 1ms", "ok     converged within 5s", &replay] {
        ensure!(outcome.said.contains(words), "`{words}` is missing:\n{}", outcome.said);
    }
    for left in ["trace.jsonl", "verdict.txt", "scenario.toml", "us-east.log", "wan.log"] {
        let length = fs::metadata(dir.path().join(left)).with_context(|| format!("{left} is missing"))?.len();
        ensure!(length > 0 || left.ends_with(".log"), "{left} is empty");
    }
    Ok(())
}

#[test]
fn an_invalid_scenario_is_refused_before_any_process_starts() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let wrong = dir.path().join("wrong.toml");
    let text = fs::read_to_string(file("primary-killed"))?;
    fs::write(&wrong, text.replace("kill us-east/primary/1", "kill us-east/queen/1"))?;
    let outcome = run_scenario(&wrong, &[])?;
    ensure!(outcome.code == Some(2) && outcome.said.contains("not a target"), "{}", outcome.said);
    ensure!(outcome.said.contains("wrong.toml:"), "the error has no line number: {}", outcome.said);
    Ok(())
}

#[test]
fn every_scenario_is_valid_and_has_a_description() -> Result<()> {
    let mut read = 0;
    let museum = fs::read_dir(folder().join("museum"))?;
    for entry in fs::read_dir(folder())?.chain(museum) {
        let path = entry?.path();
        if path.is_dir() {
            continue;
        }
        let scenario = Scenario::load(&path)?;
        ensure!(fs::read_to_string(&path)?.starts_with("# "), "{} does not start with a comment", path.display());
        ensure!(!scenario.about.is_empty() && !scenario.expect.is_empty(), "{} expects nothing", path.display());
        read += 1;
    }
    ensure!(read >= 20, "there are only {read} scenarios");
    Ok(())
}

fn passes(name: &str) -> Result<()> {
    passes_and_judges(name, &[])
}

/// Checks that a scenario passes, and that these oracles have had something to judge.
fn passes_and_judges(name: &str, oracles: &[&str]) -> Result<()> {
    let outcome = run(name, &[])?;
    ensure!(outcome.code == Some(0), "{}", outcome.said);
    for oracle in oracles {
        let line = outcome.said.lines().find(|line| line.contains(&format!("ok     {oracle}:")));
        ensure!(line.is_some_and(|line| line.contains("judged)")), "{oracle} has judged nothing:\n{}", outcome.said);
    }
    Ok(())
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios")
}

fn file(name: &str) -> PathBuf {
    folder().join(format!("{name}.toml"))
}

fn run(name: &str, flags: &[&str]) -> Result<ScenarioRun> {
    run_scenario(&file(name), flags)
}
