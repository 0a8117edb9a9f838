//! `meridian health` and `meridian check-upgrade`: ask the health routes, in images that have no other program.

use std::{
    io::{Read as _, Write as _},
    net::{TcpStream, ToSocketAddrs as _},
    process::ExitCode,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use config::PeerAddress;

/// How long each of connecting and answering may take.
const PATIENCE: Duration = Duration::from_secs(3);
const ANSWER_BYTES_MAX: u64 = 16 << 10;

/// Ask a process whether it is ready
///
/// Exit codes: 0 ready, 1 not ready or no answer, 2 wrong usage.
#[derive(Debug, Args)]
pub(super) struct HealthArgs {
    /// Its admin port
    #[arg(value_name = "HOST:PORT", default_value = "127.0.0.1:9379")]
    admin: PeerAddress,
}

/// Refuse an upgrade of the chart that would harm the region
#[derive(Debug, Args)]
pub(super) struct UpgradeArgs {
    /// The region afterwards, as NAME=ID
    region: String,

    /// The admin ports of the nodes, with # for the number of the pod
    #[arg(long)]
    pods: Option<String>,

    /// The region now, if it is installed
    #[arg(long, env = "MERIDIAN_INSTALLED_REGION")]
    installed_region: Option<String>,

    /// How many nodes it has
    #[arg(long, env = "MERIDIAN_INSTALLED_NODES", default_value_t = 0)]
    installed_nodes: u16,
}

pub(super) fn run(HealthArgs { admin }: &HealthArgs) -> Result<ExitCode> {
    print!("{}", readiness(&admin.to_string()).with_context(|| format!("{admin} is not ready"))?);
    Ok(ExitCode::SUCCESS)
}

pub(super) fn check_upgrade(args: &UpgradeArgs) -> Result<ExitCode> {
    let UpgradeArgs { region, pods, installed_region, installed_nodes: all } = args;
    let installed = installed_region.as_ref().unwrap_or(region);
    ensure!(installed == region, "this release is the region {installed}, and cannot become {region}");
    let admins = pods.iter().flat_map(|pods| (0..*all).map(move |pod| pods.replace('#', &pod.to_string())));
    let probes: Vec<_> = admins.map(|admin| thread::spawn(move || readiness(&admin).is_ok())).collect();
    let ready = probes.into_iter().filter_map(|probe| probe.join().ok()).filter(|is_ready| *is_ready).count();
    // Without any ready node, the upgrade is what repairs the region.
    ensure!(
        ready == 0 || ready == usize::from(*all),
        "only {ready} of {all} nodes are ready, so a restart could empty a shard: wait, or set upgradeWhileUnready"
    );
    Ok(ExitCode::SUCCESS)
}

/// Returns what a ready process says.
fn readiness(admin: &str) -> Result<String> {
    let attempts = admin.to_socket_addrs()?.map(|address| TcpStream::connect_timeout(&address, PATIENCE));
    let mut stream = attempts.flatten().next().context("it takes no connection")?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET /health/ready HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).context("it does not answer")?;
    let (head, body) = answer.split_once("\r\n\r\n").context("that is no admin port")?;
    ensure!(head.split(' ').nth(1) == Some("200"), "{}", body.trim_end());
    Ok(body.to_owned())
}
