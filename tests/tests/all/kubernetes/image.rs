//! The one command builds an image, and the image runs a node that is not root.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{ChildProcess, is_installed, meridian, terminate, until};
use redis::{Commands, InfoDict};
use serde_json::Value;

use super::{deployed, items, succeed, text};

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn image_runs_a_node_that_is_not_root() -> Result<()> {
    if !is_installed("buildah") {
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let (storage, at) = (dir.path().join("storage.conf"), dir.path().display());
    fs::write(&storage, format!("[storage]\ndriver = 'vfs'\nrunroot = '{at}/run'\ngraphroot = '{at}/images'\n"))?;
    let with_storage = |mut command: Command| {
        command.env("CONTAINERS_STORAGE_CONF", &storage).env("BUILDAH_ISOLATION", "chroot");
        command
    };
    let buildah = || with_storage(Command::new("buildah"));

    let mut build = with_storage(Command::new(deployed("image/build")));
    let names = succeed(build.env("MERIDIAN_BINARY", meridian()?).env("MERIDIAN_ENGINE", "buildah"))?;
    let name = concat!("meridian:", env!("CARGO_PKG_VERSION"));
    ensure!(names.lines().any(|line| line == name), "{names}");
    let image: Value = serde_json::from_str(&succeed(buildah().args(["inspect", "--type=image", name]))?)?;
    let config = &image["OCIv1"]["config"];
    ensure!(image["Docker"]["config"]["Healthcheck"]["Test"][2] == "health", "the image has no health check");
    let container = succeed(buildah().args(["from", "--pull-never", name]))?;

    let address = format!("127.{}.{}.1:6379", rand::random_range(1..255), rand::random_range(1..255));
    let mut run = buildah();
    run.args(["run", "--env=MERIDIAN_ADMIN=off", "--env=MERIDIAN_REQUIREPASS=secret"]);
    run.arg(format!("--env=MERIDIAN_LISTEN={address}")).args([container.trim(), "--"]);
    run.args(items(&config["Entrypoint"]).chain(items(&config["Cmd"])).map(text)).arg("--until-stdin-closes");
    let log = dir.path().join("log");
    let mut node = ChildProcess::start(run.stdout(Stdio::null()), &log)?;
    let client = redis::Client::open(format!("redis://:secret@{address}"))?;
    let mut connection = until("the node answers", || Ok(Some(client.get_connection()?)))
        .with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
    connection.set::<_, _, ()>("key", "value")?;

    let info: InfoDict = redis::cmd("INFO").query(&mut connection)?;
    let pid: u32 = info.get("process_id").context("no process id")?;
    let user = fs::metadata(format!("/proc/{pid}"))?.uid();
    ensure!(user != 0 && config["User"] == "65532:65532", "the node runs as {user}");
    let programs = fs::read_dir(format!("/proc/{pid}/root/usr/bin"))?.count();
    ensure!(programs == 1, "the image has {programs} programs");
    ensure!(fs::read_dir(format!("/proc/{pid}/root/var/lib/meridian"))?.count() > 0, "the node has no state");
    terminate(pid)?;
    ensure!(node.until_ended()?.success(), "the node ends with an error");
    Ok(())
}
