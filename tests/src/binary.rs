//! Finds the program under test.
//!
//! Cargo builds a package's binary only for the tests of that package, so this module asks cargo to build `meridian`,
//! once per test process and with the same profile. After `cargo test --workspace` there is almost nothing left to
//! build. To test another build, such as a released one, set `MERIDIAN_TEST_BINARY` to its path.

use std::{
    env,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use anyhow::{Context, Result, anyhow};

/// The environment variable with the path of the program to test. If it is set, nothing is built.
const BINARY: &str = "MERIDIAN_TEST_BINARY";

/// Returns the path of `meridian`, after building it if necessary.
///
/// # Errors
/// If the build fails.
pub fn meridian() -> Result<&'static Path> {
    static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let built = BUILT.get_or_init(|| build().map_err(|error| format!("{error:#}")));
    built.as_deref().map_err(|error| anyhow!("{error}"))
}

/// A profile of Cargo that is made for tests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Profile {
    pub(crate) name: &'static str,
    /// Its folder in the build folder.
    pub(crate) folder: &'static str,
}

impl Profile {
    pub(crate) const DEV: Self = Self { name: "dev", folder: "debug" };
    const FULL: Self = Self { name: "full", folder: "full" };

    /// Returns the profile of the running test; `None` for any other profile, such as that of a bench.
    pub(crate) fn of_test() -> Result<Option<Self>> {
        // Tests run from BUILD/FOLDER/deps.
        let test = env::current_exe()?;
        let is_running = |profile: &Self| test.ancestors().nth(2).is_some_and(|path| path.ends_with(profile.folder));
        Ok([Self::DEV, Self::FULL].into_iter().find(is_running))
    }
}

fn build() -> Result<PathBuf> {
    if let Some(binary) = env::var_os(BINARY) {
        return Ok(binary.into());
    }
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("../Cargo.toml");
    // With the whole workspace and a test selected, cargo chooses the same features as `cargo test --workspace`, and so
    // finds everything already built. Benches get the program that users build.
    let selection: &[&str] = match Profile::of_test()? {
        Some(profile) => &["--workspace", "--test=program", "--profile", profile.name],
        None => &["--release"],
    };
    let build = escargot::CargoBuild::new().manifest_path(manifest).args(selection).bin("meridian");
    let run = variables_of_test()
        .fold(build, escargot::CargoBuild::env_remove)
        .run()
        .context("cannot build meridian; `cargo build --workspace --bin meridian` says why")?;
    Ok(run.path().to_owned())
}

/// Returns the environment variables that Cargo has set for this test. A build must not see them: the build script of
/// `ring` watches them, so all that needs it would be built again.
pub(crate) fn variables_of_test() -> impl Iterator<Item = String> {
    let is_of_test = |name: &String| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    env::vars_os().filter_map(|(name, _)| name.into_string().ok()).filter(is_of_test)
}
