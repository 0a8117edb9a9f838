//! `cargo run -p meridian-tests --release -- soak --minutes N`: runs the simulations with new seeds, on all cores,
//! until the time is up.
//!
//! Each simulation is a test that `cargo test` runs too; here it runs repeatedly, with seeds that have not been tried.
//! A seed that fails is printed with the error and added to its file in `tests/seeds`, so that CI replays it
//! from then on. The exit code is 0 if no seed fails.

mod soak;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Tools of the suite beyond `cargo test`.
#[derive(Debug, Parser)]
#[command(name = "meridian-tests")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Try new seeds of all simulations, and keep those that fail
    Soak(soak::SoakArgs),
}

fn main() -> Result<ExitCode> {
    match Arguments::parse().command {
        Command::Soak(args) => soak::run(&args),
    }
}
