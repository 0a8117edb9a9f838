//! The programs of released versions.
//!
//! The program of a release is the first of these that exists:
//! 1. for the previous release, the file that `MERIDIAN_RELEASED_BINARY` names;
//! 2. `${XDG_CACHE_HOME:-~/.cache}/meridian/releases/COMMIT/meridian`, which outlives the checkout;
//! 3. a build from the history of this repository, made once and kept in that folder.
//!
//! Such a build compiles little more than the release's own packages. It optimises only the cores, and uses the build
//! folder of the tests, where most dependencies are compiled already.

use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use anyhow::{Context, Result, anyhow, ensure};
use toml::Table;

use crate::{
    binary::{profile_folder, variables_of_test},
    note,
};

/// The environment variable with the path of the previous release's program.
const BINARY: &str = "MERIDIAN_RELEASED_BINARY";

/// The packages of a release that scan slots. Unoptimised, a scan on a busy machine outlasts the timeout of its link.
const CORES: [&str; 3] = ["meridian-clock", "meridian-node-core", "meridian-geo-link-core"];

/// A released version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// The oldest. It has no databases, scripts, fills or proxy, and sends the whole value with each new expiry.
    First,
    /// The last one without collections, counters, channels, users or snapshots.
    Second,
    /// The one before the version under test.
    Previous,
}

impl Release {
    /// Returns its version number.
    pub const fn version(self) -> &'static str {
        match self {
            Self::First => "0.1.0",
            Self::Second => "0.2.0",
            Self::Previous => "0.3.0",
        }
    }

    const fn commit(self) -> &'static str {
        match self {
            Self::First => "040bb96739049322fa0b60ab60773c86e3d5b015",
            Self::Second => "4b596ad38688aebebaf1386667e63dd64e8d9e24",
            Self::Previous => "d48204aac224821db885bca2c880203c46f0ed27",
        }
    }

    /// Returns its program, after building it if necessary.
    pub(crate) fn program(self) -> Result<&'static Path> {
        static FOUND: [OnceLock<Result<PathBuf, String>>; 3] = [const { OnceLock::new() }; 3];
        let found = FOUND[self as usize].get_or_init(|| self.find().map_err(|error| format!("{error:#}")));
        found.as_deref().map_err(|error| anyhow!("{error}"))
    }

    fn find(self) -> Result<PathBuf> {
        if let Some(binary) = env::var_os(BINARY).filter(|_| self == Self::Previous) {
            let binary = PathBuf::from(binary);
            ensure!(binary.is_file(), "{BINARY} names {}, which is not a file", binary.display());
            return Ok(binary);
        }
        let cache = env::var_os("XDG_CACHE_HOME").filter(|folder| !folder.is_empty()).map(PathBuf::from);
        let home = || env::home_dir().map(|home| home.join(".cache"));
        let cache = cache.or_else(home).context("neither XDG_CACHE_HOME nor a home folder is known")?;
        let folder = cache.join("meridian/releases").join(self.commit());
        fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        // Tests of another checkout may be building it at the same time.
        let lock = File::create(folder.join("lock"))?;
        lock.lock()?;
        let binary = folder.join("meridian");
        if !binary.is_file() {
            let sources = tempfile::tempdir_in(&folder)?;
            self.unpack(sources.path())?;
            note(&format!("building {} in {}, once; this takes some minutes", self.version(), folder.display()));
            fs::copy(self.build(sources.path())?, sources.path().join("meridian"))?;
            fs::rename(sources.path().join("meridian"), &binary)?;
        }
        Ok(binary)
    }

    /// Puts its sources into a folder, with the profiles of the version under test.
    fn unpack(self, sources: &Path) -> Result<()> {
        let (repository, archive) = (Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), sources.join("sources.tar"));
        let mut command = Command::new("git");
        command.arg("-C").arg(&repository).args(["archive", "--output"]).arg(&archive).arg(self.commit());
        finish(&mut command).context("this repository's history does not have the release")?;
        finish(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(sources))?;
        let read = |folder: &Path| anyhow::Ok(fs::read_to_string(folder.join("Cargo.toml"))?.parse::<Table>()?);
        let mut manifest = read(sources)?;
        manifest["profile"] = read(&repository)?["profile"].clone();
        manifest["profile"]["dev"]["opt-level"] = 0.into();
        let packages = manifest["profile"]["dev"]["package"].as_table_mut().context("the profile names no packages")?;
        packages.extend(CORES.map(|core| (core.to_owned(), toml::toml! { opt-level = 1 }.into())));
        Ok(fs::write(sources.join("Cargo.toml"), toml::to_string(&manifest)?)?)
    }

    /// Builds these sources, and returns the program.
    fn build(self, sources: &Path) -> Result<PathBuf> {
        // With the whole workspace and any test selected, dependencies get the features that they have in tests.
        fs::create_dir_all(sources.join("clock/tests"))?;
        fs::write(sources.join("clock/tests/empty.rs"), "//! Empty.\n")?;
        let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        command.args(["build", "--locked", "--quiet", "--workspace", "--bin=meridian", "--test=empty"]);
        command.arg("--target-dir=target");
        command.current_dir(sources).env("CARGO_INCREMENTAL", "0");
        variables_of_test().for_each(|name| _ = command.env_remove(name));
        // Only the version tells the release's packages from those under test.
        if self.version() != env!("CARGO_PKG_VERSION") {
            command.env("CARGO_BUILD_BUILD_DIR", profile_folder()?.join(".."));
        }
        finish(&mut command)?;
        Ok(sources.join("target/debug/meridian"))
    }
}

fn finish(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("cannot start {command:?}"))?;
    let complaints = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} ended with {}: {complaints}", output.status);
    Ok(())
}
