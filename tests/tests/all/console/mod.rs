//! The console and the availability routes of the admin port, on real processes.

mod browser;
mod failover;
mod guard;

use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Requests a URL with curl, and returns the status and the body.
fn curl(url: &str, options: &[&str]) -> Result<(u16, String)> {
    let mut command = Command::new("curl");
    command.args(["--silent", "--show-error", "--noproxy", "*", "--max-time", "30", "--write-out", "\n%{http_code}"]);
    let output = command.args(options).arg(url).output()?;
    ensure!(output.status.success(), "{url}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    let (body, status) = text.rsplit_once('\n').context("curl printed no status")?;
    Ok((status.parse()?, body.to_owned()))
}
