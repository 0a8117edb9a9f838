//! Runs `meridian cluster` and `meridian region`, as an operator would type them.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::{Lab, Node, Region, members, meridian, until};

/// Runs `meridian cluster` with these words and the certificates from a node's configuration file, and returns the
/// output.
///
/// # Errors
/// If the command fails; the error has its output.
pub fn operate(lab: &Lab, name: &str, words: &[&str]) -> Result<String> {
    let config = lab.dir.path().join(format!("{name}.toml"));
    let mut command = Command::new(meridian()?);
    run(command.arg("cluster").args(words).arg("--config").arg(config))
}

/// Waits until `meridian cluster status` prints this text for the first region.
///
/// # Errors
/// If it has not by the deadline.
pub fn until_status(lab: &Lab, text: &str) -> Result<()> {
    until(&format!("the status says {text:?}"), || {
        let said = operate(lab, &lab.regions[0].nodes[0].name, &["status"])?;
        ensure!(said.contains(text), "{said}");
        Ok(Some(()))
    })
}

/// Makes a node of a region take over from its primary, and retries until that is possible.
///
/// # Errors
/// If the node has not taken over by the deadline.
pub fn fail_over(lab: &Lab, region: &Region, heir: &Node) -> Result<()> {
    until(&format!("{} takes over", heir.name), || {
        let members = members(region)?;
        let member = members.iter().find(|member| member.addr == heir.addr).context("not in the cluster")?;
        // An attempt that has failed may have had its effect, and on a busy machine a replica may take over by itself.
        if !member.is_primary {
            operate(lab, &region.nodes[0].name, &["failover", &member.id, "--yes"])?;
        }
        Ok(Some(()))
    })
}

/// Runs `meridian region` with these words, on a node of each of these regions, and returns the output.
///
/// # Errors
/// As for [`operate`].
pub fn operate_regions(regions: &[Region], words: &[&str]) -> Result<String> {
    let nodes: Vec<_> = regions.iter().map(|region| region.addr.as_str()).collect();
    let mut command = Command::new(meridian()?);
    run(command.arg("region").args(words).args(["--nodes", &nodes.join(",")]))
}

fn run(command: &mut Command) -> Result<String> {
    command.stdin(Stdio::null());
    // The command limits its own waiting time, and says what it was waiting for.
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let [said, complained] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
    ensure!(output.status.success(), "{command:?} ended with {}: {said}{complained}", output.status);
    Ok(said)
}
