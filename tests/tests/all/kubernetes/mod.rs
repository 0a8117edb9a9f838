//! The image, the compose file and the Helm chart.
//!
//! No container runtime is needed. [`container`] runs the root file system of the image in namespaces, and [`kubelet`]
//! does so for the pods of a real [`control_plane`]. Not tested: scheduling, network policies, and limits of resources.

mod compose;
mod container;
mod control_plane;
mod dns;
mod image;
mod kubelet;
mod release;
mod values;

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// Returns the path of a file in `config/deploy`.
fn deployed(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../config/deploy").join(file)
}

/// Runs a command to its end, and returns its output.
fn succeed(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("cannot start {command:?}"))?;
    let [said, complained] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
    ensure!(output.status.success(), "{command:?} ended with {}: {said}{complained}", output.status);
    Ok(said)
}

/// Returns a JSON string; an empty one if it is absent.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the elements of a JSON array; none if it is absent.
fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// A process that is killed when this is dropped, or when the thread that has started it ends.
struct Process(Child);

impl Process {
    /// Starts a program, and appends all its output to a file.
    fn start(program: &str, args: impl IntoIterator<Item = impl AsRef<std::ffi::OsStr>>, log: &Path) -> Result<Self> {
        let log = File::options().create(true).append(true).open(log)?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig=KILL", program]).args(args);
        let child = command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log).spawn();
        child.map(Self).with_context(|| format!("cannot start {program}"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
