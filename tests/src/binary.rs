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

/// Returns the folder of the profile that this test or bench was built with: BUILD/debug, for a test.
pub(crate) fn profile_folder() -> Result<PathBuf> {
    // Cargo runs it from BUILD/PROFILE/build/PACKAGE/HASH/out.
    Ok(env::current_exe()?.ancestors().nth(5).context("this program is in no build folder")?.to_owned())
}

fn build() -> Result<PathBuf> {
    if let Some(binary) = env::var_os(BINARY) {
        return Ok(binary.into());
    }
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("../Cargo.toml");
    let is_test = profile_folder()?.ends_with("debug");
    // With the whole workspace and a test selected, cargo chooses the same features as `cargo test --workspace`, and so
    // finds everything already built. Benches get the program that users build.
    let selection: &[&str] = if is_test { &["--workspace", "--test=program"] } else { &["--release"] };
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
