//! Runs the commands of the README and checks that they do what it says.
//!
//! The blocks marked `console` are run from top to bottom: a line that starts with `$ ` is a command, and the lines
//! after it are its output. Writes take a while to reach another region, so a `get` is repeated until its output
//! matches. The README's lab has fixed ports; the lab of this test has free ports, which replace those in the
//! commands. `cargo run --release --` becomes the program under test. Blocks marked `sh` are about a region of
//! several nodes, and run in a lab of one region; `DIR` stands for its folder.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, bail, ensure};
use meridian_tests::{ChildProcess, Lab, meridian, note, until, with_lab};
use sim_wan::free_address;

/// The page with more to try in the lab of the README.
const LAB: &str = "docs/lab.md";

/// A command of the README and its expected output.
#[derive(Clone, Debug)]
struct Step {
    command: String,
    prints: Vec<String>,
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn every_command_of_the_readme_does_what_it_says() {
    if !["redis-cli", "curl"].iter().all(|tool| Command::new(tool).arg("--version").output().is_ok()) {
        note("SKIPPED: the commands of the README need redis-cli and curl");
        return;
    }
    with_lab(&["--prefix", "lock:,home=us-east"], |lab| {
        let pages = ["README.md", LAB].map(|page| fs::read_to_string(root().join(page)));
        let steps =
            pages.into_iter().map(|page| -> Result<_> { Ok(steps(&page?)) }).collect::<Result<Vec<_>>>()?.concat();
        ensure!(steps.len() > 10, "only {} commands in the README", steps.len());
        steps.iter().try_for_each(|step| run(lab, step).with_context(|| format!("$ {}", step.command)))
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn the_region_of_several_nodes_does_what_the_readme_says() {
    if Command::new("redis-cli").arg("--version").output().is_err() {
        note("SKIPPED: the commands of the README for a cluster need redis-cli");
        return;
    }
    let page = fs::read_to_string(root().join(LAB)).expect("the page can be read");
    let commands = shell_commands(&page);
    let lab = commands.iter().find_map(|command| command.strip_prefix("cargo run --release -- lab "));
    let arguments: Vec<_> = lab.expect("the README starts a lab").split_whitespace().collect();
    with_lab(&arguments, |lab| {
        let others: Vec<_> = commands.iter().filter(|command| !command.starts_with("cargo ")).collect();
        ensure!(others.len() >= 5, "only {} commands for a cluster in the README", others.len());
        others.into_iter().try_for_each(|command| {
            let line = in_place_of_cluster(lab, command)?;
            let output = Command::new("sh").args(["-c", &line]).output()?;
            let (printed, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
            ensure!(output.status.success(), "$ {command}: {printed} {errors}");
            let is_read = command.contains(" get ");
            ensure!(!is_read || printed.contains("hello from a cluster"), "$ {command}: {printed} {errors}");
            Ok(())
        })
    });
}

#[test]
fn the_hints_of_the_lab_are_whole_on_a_narrow_terminal() -> Result<()> {
    if Command::new("script").arg("--version").output().is_err() {
        note("SKIPPED: a terminal for the lab needs script");
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let (dir, screen) = (folder.path().join("long".repeat(20)), folder.path().join("screen"));
    let lab = format!(
        "stty cols 80 rows 24; exec '{}' --until-stdin-closes lab --primaries=1 --replicas=0 --dir '{}'",
        meridian()?.display(),
        dir.display()
    );
    let mut script = Command::new("script");
    script.args(["--quiet", "--flush", "--command", &lab, "/dev/null"]).stdout(fs::File::create(&screen)?);
    let _lab = ChildProcess::start(&mut script, &folder.path().join("log"))?;
    let shown = until("the lab has introduced itself", || {
        let shown = fs::read_to_string(&screen)?;
        ensure!(shown.contains("files and logs are in"), "{shown}");
        Ok(Some(shown))
    })?;
    ensure!(shown.contains(&format!("sh {}/us-east.cmd", dir.display())), "{shown}");
    Ok(())
}

/// Returns the command with the nodes and the folder of this lab, and with the program under test.
fn in_place_of_cluster(lab: &Lab, command: &str) -> Result<String> {
    let meridian = meridian()?.to_str().context("the program's path is not valid UTF-8")?;
    let dir = lab.dir.path().to_str().context("the folder's path is not valid UTF-8")?;
    let mut line =
        command.replace("meridian cluster", &format!("{meridian} cluster")).replace("DIR/", &format!("{dir}/"));
    let nodes = lab.regions.iter().flat_map(|region| &region.nodes);
    for (index, node) in nodes.enumerate() {
        let port = node.addr.rsplit(':').next().unwrap_or_default();
        line = line.replace(&format!("-p {}", 7001 + index), &format!("-p {port}"));
        line = line.replace(&format!("127.0.0.1:{}", 7001 + index), &node.addr);
    }
    Ok(line)
}

/// Returns the commands in the blocks marked `sh`.
fn shell_commands(readme: &str) -> Vec<String> {
    let mut inside = false;
    let commands = readme.lines().filter(|line| {
        match *line {
            "```sh" => inside = true,
            "```" => inside = false,
            _ => return inside,
        }
        false
    });
    commands.map(str::to_owned).collect()
}

fn run(lab: &Lab, step: &Step) -> Result<()> {
    match step.command.as_str() {
        // The lab is already running, and the tests are already running.
        "cargo run --release -- lab --prefix lock:,home=us-east" | "cargo test --workspace" => Ok(()),
        command if command.contains("-- node ") => run_node(command),
        command => run_in_shell(lab, command, &step.prints),
    }
}

fn run_in_shell(lab: &Lab, command: &str, prints: &[String]) -> Result<()> {
    let line = in_place(lab, command)?;
    let only_looks = command.contains(" get ");
    let wrong = until(command, || {
        let output = Command::new("sh").args(["-c", &line]).current_dir(root()).output()?;
        let printed = String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect::<Vec<_>>();
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {printed:?} {errors}", output.status);
        ensure!(!printed.iter().any(|line| line.contains("\"error\"") || line.starts_with("(error)")), "{printed:?}");
        match prints.is_empty() || printed == prints {
            true => Ok(Some(None)),
            false if only_looks => Ok(None),
            false => Ok(Some(Some(printed))),
        }
    })?;
    wrong.map_or(Ok(()), |printed| bail!("the command prints {printed:?} instead of {prints:?}"))
}

/// Returns the command with the ports of this lab and the program under test.
fn in_place(lab: &Lab, command: &str) -> Result<String> {
    let port = |address: &str| address.rsplit(':').next().unwrap_or_default().to_owned();
    let meridian = meridian()?.to_str().context("the program's path is not valid UTF-8")?;
    // Without a terminal redis-cli omits the types of replies, unless it is told not to.
    let mut line = command
        .replace("cargo run --release --", meridian)
        .replace("redis-cli ", "redis-cli --no-raw ")
        .replace("curl ", "curl --silent --show-error --fail ")
        .replace("7300", &port(lab.wan.control()));
    for (index, node) in lab.regions.iter().flat_map(|region| &region.nodes).enumerate() {
        line = line.replace(&format!("-p {}", 7001 + index), &format!("-p {}", port(&node.addr)));
        line = line.replace(&format!("localhost:{}", 7001 + index), &format!("localhost:{}", port(&node.addr)));
        line = line.replace(&format!("localhost:{}", 7101 + index), &format!("localhost:{}", port(&node.admin)));
    }
    Ok(line)
}

/// Starts the single node of the README on free ports, and checks that it answers.
fn run_node(command: &str) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let [redis, admin] = [free_address()?.port(), free_address()?.port()];
    let arguments = command.split_once("-- node ").context("the command starts no node")?.1;
    let arguments = arguments.replace("6380", &redis.to_string()).replace("9380", &admin.to_string());
    let mut node = Command::new(meridian()?);
    node.args(["--until-stdin-closes", "node"]).args(arguments.split_whitespace());
    let mut node = ChildProcess::start(&mut node, &folder.path().join("log"))?;
    until("the node answers", || {
        ensure!(node.child().try_wait()?.is_none(), "the node has ended");
        let client = redis::Client::open(format!("redis://127.0.0.1:{redis}"))?;
        Ok(client.get_connection().ok().and_then(|mut connection| redis::cmd("PING").exec(&mut connection).ok()))
    })
}

/// Returns the commands in the blocks marked `console`, with their expected output.
fn steps(readme: &str) -> Vec<Step> {
    // A command continues after a backslash at the end of its line.
    let readme: String = readme.split("\\\n").map(str::trim_start).collect();
    let mut steps: Vec<Step> = Vec::new();
    let mut inside = false;
    for line in readme.lines() {
        match line {
            "```console" => inside = true,
            "```" => inside = false,
            _ if !inside => {}
            _ => match (line.strip_prefix("$ "), steps.last_mut()) {
                (Some(command), _) => steps.push(Step { command: command.to_owned(), prints: Vec::new() }),
                (None, Some(step)) => step.prints.push(line.to_owned()),
                (None, None) => {}
            },
        }
    }
    steps
}

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}
