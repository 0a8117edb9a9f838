//! Runs the released version next to the version under test.
//!
//! A release stays compatible: later versions open its files, and its nodes, gateways and regions work together with
//! later ones. Tests of that run the released program. It is the first of these that exists:
//! 1. the file that `MERIDIAN_RELEASED_BINARY` names;
//! 2. `${XDG_CACHE_HOME:-~/.cache}/meridian/released/COMMIT/meridian`, which outlives the checkout;
//! 3. a build from the history of this repository, made once and kept in that folder.
//!
//! If none of these is available, the test prints a message and is skipped.

use std::{
    env, fmt,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use anyhow::{Context, Result, ensure};

use crate::{Gateway, Lab, Node, meridian, note, process, process::ChildProcess};

/// The commit of the released version.
const COMMIT: &str = "040bb96739049322fa0b60ab60773c86e3d5b015";

/// The environment variable with the path of the released program.
const BINARY: &str = "MERIDIAN_RELEASED_BINARY";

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

/// Starts a lab of the released version with these arguments and runs a test in it. If the program of that version is
/// not available, prints a message and skips the test.
///
/// # Panics
/// As for [`with_lab`](crate::with_lab). The message also says which program each process runs.
pub fn with_released_lab(arguments: &[&str], test: impl FnOnce(&mut Lab, Builds) -> Result<()>) {
    let released = match released() {
        Ok(program) => Build { name: "the released version", program },
        Err(error) => return note(&format!("SKIPPED: there is no program of the released version: {error:#}")),
    };
    let new = meridian().unwrap_or_else(|error| panic!("the program under test is not available: {error:#}"));
    let builds = Builds { released, new: Build { name: "the new version", program: new } };
    let mut lab = Lab::start_by(released.program, arguments)
        .unwrap_or_else(|error| panic!("the lab of the released version does not start: {error:#}"));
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

/// Returns the program of the released version, after building it if necessary.
fn released() -> Result<&'static Path> {
    static FOUND: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let found = FOUND.get_or_init(|| find().map_err(|error| format!("{error:#}")));
    found.as_deref().map_err(|error| anyhow::anyhow!("{error}"))
}

fn find() -> Result<PathBuf> {
    if let Some(binary) = env::var_os(BINARY) {
        let binary = PathBuf::from(binary);
        ensure!(binary.is_file(), "{BINARY} names {}, which is not a file", binary.display());
        return Ok(binary);
    }
    let cache = env::var_os("XDG_CACHE_HOME").filter(|folder| !folder.is_empty()).map(PathBuf::from);
    let home = || env::home_dir().map(|home| home.join(".cache"));
    let cache = cache.or_else(home).context("neither XDG_CACHE_HOME nor a home folder is known")?;
    let folder = cache.join("meridian/released").join(COMMIT);
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    // Tests of another checkout may be building it at the same time.
    let lock = File::create(folder.join("lock"))?;
    lock.lock()?;
    let binary = folder.join("meridian");
    if !binary.is_file() {
        build(&folder, &binary)?;
    }
    Ok(binary)
}

/// Builds the released version in a folder, and leaves only the program there.
fn build(folder: &Path, binary: &Path) -> Result<()> {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let (archive, sources, target) = (folder.join("sources.tar"), folder.join("sources"), folder.join("target"));
    let mut command = Command::new("git");
    command.arg("-C").arg(repository).args(["archive", "--output"]).arg(&archive).arg(COMMIT);
    finish(&mut command).context("this repository's history does not have the release")?;
    note(&format!("building the released version in {}, once; this takes some minutes", folder.display()));
    fs::create_dir_all(&sources)?;
    finish(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&sources))?;
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(["build", "--locked", "--quiet", "--package", "meridian", "--bin", "meridian", "--target-dir"]);
    command.arg(&target).current_dir(&sources).env("CARGO_INCREMENTAL", "0");
    // The profile of the version under test, which compiles much faster.
    for (key, value) in [("OPT_LEVEL", "z"), ("DEBUG", "false"), ("LTO", "off"), ("CODEGEN_UNITS", "4")] {
        command.env(format!("CARGO_PROFILE_DEV_{key}"), value);
    }
    finish(&mut command)?;
    fs::rename(target.join("debug/meridian"), binary)?;
    fs::remove_file(archive)?;
    fs::remove_dir_all(sources)?;
    Ok(fs::remove_dir_all(target)?)
}

fn finish(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("cannot start {command:?}"))?;
    let complaints = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} ended with {}: {complaints}", output.status);
    Ok(())
}
