//! Output on a terminal: coloured lines, and a block that is redrawn in place.
//!
//! `paint` creates the lines, which can be tested as plain text; `screen` controls the terminal. The lab and the
//! commands that operate a cluster use both.

mod paint;
mod screen;

use std::io;

pub use self::{
    paint::{Line, Style, grouped},
    screen::Screen,
};

/// Asks whether to go ahead. The question goes to standard error, so that standard output holds only results.
///
/// # Errors
/// Those of standard input.
pub fn ask() -> io::Result<bool> {
    eprint!("Go ahead? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
