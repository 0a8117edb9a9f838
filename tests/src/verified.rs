//! Runs `meridian region verify` and reads its JSON output.

use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;

use crate::{Region, meridian};

/// The result of a comparison.
#[derive(Clone, Debug, Deserialize)]
pub struct Verified {
    /// Whether the regions hold the same data.
    pub agree: bool,
    /// How many keys were compared, by region.
    pub keys: std::collections::BTreeMap<String, u64>,
    /// In how many slots the regions differ.
    pub slots_differing: u64,
    /// How many keys differ, counted once for each region that differs.
    pub keys_differing: u64,
    /// The listed differences, which may be fewer than `keys_differing`.
    pub differences: Vec<Differing>,
    /// How many bytes were sent to nodes.
    pub bytes_sent: u64,
    /// How many bytes nodes sent back.
    pub bytes_received: u64,
}

/// A key with a different state in one region.
#[derive(Clone, Debug, Deserialize)]
pub struct Differing {
    /// Its slot.
    pub slot: u16,
    /// Its database.
    #[serde(default)]
    pub db: u8,
    /// The key.
    pub key: String,
    /// `missing`, `older` or `conflict`.
    pub is: String,
    /// Further remarks on the difference.
    pub note: String,
    /// The region that differs.
    #[serde(rename = "in")]
    pub region: String,
}

impl Verified {
    /// Returns the differences as key, kind and region, sorted.
    pub fn found(&self) -> Vec<(&str, &str, &str)> {
        let found = self.differences.iter();
        let mut found: Vec<_> = found.map(|of| (of.key.as_str(), of.is.as_str(), of.region.as_str())).collect();
        found.sort_unstable();
        found
    }
}

/// The output and the exit code of the command.
#[derive(Clone, Debug)]
pub struct Said {
    /// The exit code.
    pub code: Option<i32>,
    /// The JSON objects that it printed, one per line.
    pub lines: Vec<Value>,
    /// Its standard error.
    pub complaints: String,
}

impl Said {
    /// Returns how many keys a repair says that it has mended, and how many it has left.
    pub fn mended(&self) -> Option<(u64, u64)> {
        let mended = self.lines.iter().find_map(|line| line.get("mended"))?;
        mended["keys"].as_u64().zip(mended["left"].as_u64())
    }

    /// Returns the result of the last comparison.
    ///
    /// # Errors
    /// If there is no result; the error has the command's standard error.
    pub fn verified(&self) -> Result<Verified> {
        let result = self.lines.iter().rev().find_map(|line| line.get("result"));
        let result = result.with_context(|| format!("there is no result: {}", self.complaints))?;
        serde_json::from_value(result.clone()).with_context(|| format!("the result has an unexpected format: {result}"))
    }
}

/// Runs `meridian region verify` on a node of each of these regions, followed by these words.
///
/// # Errors
/// If the command cannot be started, or prints a line that is not JSON.
pub fn verify<'r>(regions: impl IntoIterator<Item = &'r Region>, words: &[&str]) -> Result<Said> {
    let nodes: Vec<_> = regions.into_iter().map(|region| region.addr.as_str()).collect();
    let mut command = Command::new(meridian()?);
    command.args(["region", "verify", "--json", "--nodes", &nodes.join(",")]).args(words).stdin(Stdio::null());
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let lines = String::from_utf8_lossy(&output.stdout);
    let lines = lines.lines().map(|line| serde_json::from_str(line).with_context(|| format!("not JSON: {line}")));
    let complaints = String::from_utf8_lossy(&output.stderr).into_owned();
    Ok(Said { code: output.status.code(), lines: lines.collect::<Result<_>>()?, complaints })
}
