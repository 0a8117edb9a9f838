//! Runs a released version next to the version under test.
//!
//! A release stays compatible: later versions open its files, and its nodes, gateways and regions work together with
//! later ones. Tests of that run the released program. If it is not available, they print a message and are skipped.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};

use crate::{Gateway, Lab, Node, Release, meridian, note, process, process::ChildProcess};

/// The program of one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Build {
    name: &'static str,
    program: &'static Path,
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The two versions that run next to each other.
#[derive(Clone, Copy, Debug)]
pub struct Builds {
    /// The released version.
    pub released: Build,
    /// The version under test.
    pub new: Build,
}

/// Starts a lab of a released version with these arguments and runs a test in it. If the program of that version is
/// not available, prints a message and skips the test.
///
/// # Panics
/// As for [`with_lab`](crate::with_lab). The message also says which program each process runs.
pub fn with_released_lab(release: Release, arguments: &[&str], test: impl FnOnce(&mut Lab, Builds) -> Result<()>) {
    let released = match release.program() {
        Ok(program) => Build { name: release.version(), program },
        Err(error) => return note(&format!("SKIPPED: there is no program of {}: {error:#}", release.version())),
    };
    let new = meridian().unwrap_or_else(|error| panic!("the program under test is not available: {error:#}"));
    let builds = Builds { released, new: Build { name: "the new version", program: new } };
    let mut lab = Lab::start_by(released.program, arguments)
        .unwrap_or_else(|error| panic!("the lab of {released} does not start: {error:#}"));
    if let Err(error) = test(&mut lab, builds) {
        panic!("{error:#}\n{}\n{}", builds.of_all(&lab), lab.last_words());
    }
}

impl Builds {
    /// Lists which program each process of a lab runs, or ran last.
    fn of_all(&self, lab: &Lab) -> String {
        let names = lab.regions.iter().flat_map(|region| {
            let gateways = region.gateways.iter().map(|gateway| &gateway.id);
            region.nodes.iter().map(|node| &node.name).chain(gateways)
        });
        let lines = names.map(|name| {
            let command = fs::read_to_string(command_file(lab.dir.path(), name)).unwrap_or_default();
            let is_new = command.starts_with(&*self.new.program.to_string_lossy());
            format!("{name}: {}", if is_new { self.new } else { self.released })
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

impl Build {
    /// Ends a node and starts it again as this version, with the same configuration and the same state.
    ///
    /// # Errors
    /// If the node does not end, or does not serve as this version.
    pub fn replace(self, node: &mut Node) -> Result<()> {
        let what = format!("cannot restart {} as {self}", node.name);
        node.terminate().context(what.clone())?;
        self.install_at(node)?;
        node.restart().context(what)
    }

    /// Makes a node run this version from its next start on.
    ///
    /// # Errors
    /// If the file with its command cannot be written.
    pub fn install_at(self, node: &Node) -> Result<()> {
        self.install(&node.dir, &node.name, "node")
    }

    /// Ends a gateway process and starts it again as this version. The new process ends when the returned value is
    /// dropped.
    ///
    /// # Errors
    /// If the old process does not end, or the new one cannot be started.
    pub fn replace_gateway(self, lab: &Path, gateway: &mut Gateway) -> Result<ChildProcess> {
        let context = format!("cannot restart {} as {self}", gateway.id);
        process::terminate(gateway.pid).and_then(|()| process::until_gone(gateway.pid)).context(context)?;
        self.install(lab, &gateway.id, "gateway")?;
        let mut command = Command::new(self.program);
        command.args(["gateway", "--until-stdin-closes", "--config"]).arg(lab.join(format!("{}.toml", gateway.id)));
        let started = ChildProcess::start(&mut command, &lab.join(format!("{}.restarted.log", gateway.id)))?;
        gateway.pid = started.pid();
        Ok(started)
    }

    /// Runs the program of this version with these words, and returns the output.
    ///
    /// # Errors
    /// If the command fails; the error has its output.
    pub fn run(self, words: &[&str]) -> Result<String> {
        let output = Command::new(self.program).args(words).stdin(Stdio::null()).output()?;
        let [said, complained] =
            [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
        ensure!(output.status.success(), "{self} ended {words:?} with {}: {said}{complained}", output.status);
        Ok(said)
    }

    fn install(self, lab: &Path, name: &str, subcommand: &str) -> Result<()> {
        let config = lab.join(format!("{name}.toml"));
        let command = format!("{} {subcommand} --config {}\n", self.program.display(), config.display());
        fs::write(command_file(lab, name), command).with_context(|| format!("cannot install {self} at {name}"))
    }
}

/// Returns the file with the command that starts a process of a lab.
fn command_file(lab: &Path, name: &str) -> PathBuf {
    lab.join(format!("{name}.cmd"))
}
