//! The services of the compose file, as Compose reads them, make three linked regions that Prometheus watches.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Network, Prometheus, is_installed, meridian, until};
use redis::Commands;
use serde_json::Value;

use super::{
    Process,
    container::{Image, Mount, Spec},
    deployed, dns, items, succeed, text,
};

const REGIONS: [&str; 3] = ["us-east", "eu-west", "ap-south"];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn compose_file_starts_three_linked_regions_and_prometheus() {
    if !is_installed("docker-compose") || !Prometheus::is_installed() {
        return;
    }
    Network::with(|network| {
        let mut read = Command::new("docker-compose");
        read.arg("--file").arg(deployed("compose/compose.yaml")).args(["config", "--format=json"]);
        let file: Value = serde_json::from_str(&succeed(read.env_remove("MERIDIAN_PASSWORD"))?)?;
        let (image, names, dir) = (Image::unpack(network)?, dns::serve(network)?, network.dir());
        let run = |name: &str| image.run(&spec(&file["services"][name], dir), &dir.join(format!("{name}.log")));

        let mut regions = Vec::new();
        for name in REGIONS {
            // Each `up` runs it again, while regions may have the earlier certificates.
            let mut certify = run("certify")?;
            ensure!(until("the certificates are written", || certify.ended())?.success(), "certify has failed");
            let region = run(name)?;
            names.lock().expect("nothing panics with the lock").insert(name.to_owned(), vec![region.address]);
            let client = redis::Client::open(format!("redis://:meridian@{name}"))?;
            let mut connection = until(&format!("{name} answers"), || Ok(Some(client.get_connection()?)))?;
            connection.set::<_, _, ()>(name, "hello")?;
            let check = text(&file["services"][name]["healthcheck"]["test"][2]);
            let is_healthy = |port| succeed(Command::new(meridian()?).args([check, &format!("{name}:{port}")]));
            until(&format!("{name} is healthy"), || is_healthy(9379).map(Some))?;
            ensure!(is_healthy(9380).is_err());
            regions.push((region, connection));
        }
        let _prometheus = start_prometheus(&file["services"]["prometheus"], dir)?;
        for (_, connection) in &mut regions {
            until("a region has all keys", || Ok((connection.exists::<_, usize>(&REGIONS)? == 3).then_some(())))?;
        }
        let (prometheus, query) = (Prometheus::at("127.0.0.1:9090"), "meridian:link_up:max == 1");
        until("Prometheus sees six links", || Ok((prometheus.query(query)? == 6).then_some(())))
    });
}

#[test]
fn certificates_are_not_written_without_their_authority() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let certify = |region: &str| succeed(Command::new(meridian()?).args(["certify", region, "--dir"]).arg(dir.path()));
    certify("us-east")?;
    let file = dir.path().join("us-east/links/tls.crt");
    let before = fs::read(&file)?;
    fs::remove_dir_all(dir.path().join("authorities"))?;
    for region in ["us-east", "eu-west"] {
        let error = certify(region).err().context("a new authority was made")?.to_string();
        ensure!(error.contains("regions.pem is missing") && error.contains("exit status: 2"), "{error}");
    }
    ensure!(fs::read(&file)? == before && !dir.path().join("eu-west").exists(), "files have changed");
    Ok(())
}

fn spec(service: &Value, dir: &Path) -> Spec {
    let env = service["environment"].as_object().into_iter().flatten();
    let mount = |volume: &Value| Mount {
        folder: dir.join(text(&volume["source"])),
        at: text(&volume["target"]).to_owned(),
        is_read_only: volume["read_only"] == true,
    };
    Spec {
        args: items(&service["command"]).map(|arg| text(arg).to_owned()).collect(),
        env: env.map(|(name, value)| (name.clone(), text(value).to_owned())).collect(),
        mounts: items(&service["volumes"]).map(mount).collect(),
    }
}

/// Starts this machine's Prometheus with the files of the service.
fn start_prometheus(service: &Value, dir: &Path) -> Result<Process> {
    let folder = dir.join("prometheus");
    fs::create_dir(&folder)?;
    for volume in items(&service["volumes"]) {
        let name = text(&volume["target"]).strip_prefix("/etc/prometheus/").context("a file is elsewhere")?;
        fs::copy(text(&volume["source"]), folder.join(name))?;
    }
    let folder = folder.display();
    let flags = [format!("--config.file={folder}/prometheus.yml"), format!("--storage.tsdb.path={folder}/data")];
    Process::start("prometheus", flags, &dir.join("prometheus.log"))
}
