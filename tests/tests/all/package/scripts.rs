//! The scripts that dpkg runs, against a temporary root (`DPKG_ROOT`). Debian's helpers for units are the real ones.
//! Programs that would change the machine are replaced by scripts that note their calls.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};
use meridian_tests::is_installed;

use super::{mock, path_with, succeed};

const RELOAD: &str = "systemctl --system daemon-reload";
const RESTART_NODE: &str = "systemctl try-restart meridian.service";

#[test]
fn first_installation_closes_the_folder_and_starts_nothing() -> Result<()> {
    let Some(system) = System::new()? else { return Ok(()) };
    mock(&system.path("mocks"), "getent", "exit 2")?;
    let calls = system.run("postinst", &["configure", ""])?;
    let [user, group, reload] = &calls[..] else { panic!("{calls:?}") };
    ensure!(user.starts_with("adduser") && group.starts_with("chgrp meridian") && reload == RELOAD, "{calls:?}");
    ensure!(system.mode("etc/meridian")? == 0o750);
    Ok(())
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn upgrade_restarts_one_process_at_a_time_and_leaves_the_configuration_alone() -> Result<()> {
    let Some(system) = System::new()? else { return Ok(()) };
    let upgrade = || -> Result<Vec<String>> {
        let steps = [("prerm", "upgrade"), ("postrm", "upgrade"), ("postinst", "configure")];
        Ok(steps
            .iter()
            .map(|(script, step)| system.run(script, &[step, "0.2.0"]))
            .collect::<Result<Vec<_>>>()?
            .concat())
    };
    // There is no node.toml, as on the machine of a gateway.
    fs::set_permissions(system.path("etc/meridian"), fs::Permissions::from_mode(0o711))?;
    let others = ["gateway", "invalidate"].map(|name| format!("systemctl try-restart meridian-{name}.service"));
    assert_eq!(upgrade()?, [RELOAD, RESTART_NODE, &others[0], &others[1]]);
    ensure!(system.mode("etc/meridian")? == 0o711);

    fs::write(system.path("etc/meridian/node.toml"), "")?;
    mock(&system.path("mocks"), "systemctl", &format!("{NOTE}; [ \"$2\" != meridian.service ]"))?;
    assert_eq!(upgrade()?, [RELOAD, RESTART_NODE], "the gateway has to stay while the node is down");

    mock(&system.path("usr/sbin"), "policy-rc.d", "exit 101")?;
    assert_eq!(upgrade()?, [RELOAD]);
    ensure!(system.run("prerm", &["remove"])?.is_empty());
    Ok(())
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn removal_stops_the_processes_and_only_a_purge_deletes_state() -> Result<()> {
    let Some(system) = System::new()? else { return Ok(()) };
    system.run("postinst", &["configure", ""])?;
    let left = ["var/lib/meridian/node-id", "etc/systemd/system/multi-user.target.wants/meridian.service"];
    fs::write(system.path(left[0]), "")?;
    symlink(system.path("usr/lib/systemd/system/meridian.service"), system.path(left[1]))?;
    let stops = [
        "systemctl stop meridian.service",
        "systemctl stop meridian-gateway.service",
        "systemctl stop meridian-invalidate.service",
    ];
    assert_eq!(system.run("prerm", &["remove"])?, stops);
    assert_eq!(system.run("postrm", &["remove"])?, [RELOAD]);
    assert_eq!(left.map(|file| system.path(file).exists()), [true; 2]);
    system.run("postrm", &["purge"])?;
    assert_eq!(left.map(|file| system.path(file).exists()), [false; 2]);
    Ok(())
}

/// The line of shell with which a replaced program notes its call.
const NOTE: &str = r#"echo "${0##*/} $*" >>"$DPKG_ROOT/calls""#;

/// The root of a system that runs systemd, with the package unpacked.
struct System(tempfile::TempDir);

impl System {
    /// Returns `None` on a machine without Debian's tools.
    fn new() -> Result<Option<Self>> {
        if !is_installed("deb-systemd-invoke") {
            return Ok(None);
        }
        let system = Self(tempfile::tempdir()?);
        for folder in [
            "etc/meridian",
            "etc/systemd/system/multi-user.target.wants",
            "mocks",
            "run/systemd/system",
            "usr/lib/systemd/system",
            "usr/sbin",
            "var/lib/dpkg",
            "var/lib/meridian",
        ] {
            fs::create_dir_all(system.path(folder))?;
        }
        for unit in ["meridian.service", "meridian-gateway.service"] {
            fs::copy(source(unit), system.path("usr/lib/systemd/system").join(unit))?;
        }
        for program in ["adduser", "chgrp", "chown", "systemctl"] {
            mock(&system.path("mocks"), program, NOTE)?;
        }
        mock(&system.path("mocks"), "getent", "true")?;
        Ok(Some(system))
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn mode(&self, file: &str) -> Result<u32> {
        Ok(fs::metadata(self.path(file))?.permissions().mode() & 0o777)
    }

    /// Runs a script as dpkg does, and returns the calls of replaced programs.
    fn run(&self, script: &str, arguments: &[&str]) -> Result<Vec<String>> {
        fs::write(self.path("calls"), "")?;
        let mut command = Command::new("sh");
        command.arg(source("debian").join(script)).args(arguments).env("PATH", path_with(&self.path("mocks"))?);
        succeed(command.env("DPKG_ROOT", self.0.path()).env("DPKG_MAINTSCRIPT_PACKAGE", "meridian"))?;
        Ok(fs::read_to_string(self.path("calls"))?.lines().map(str::to_owned).collect())
    }
}

fn source(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../config/deploy/package").join(file)
}
