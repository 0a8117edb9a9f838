//! The terminal: permanent lines, and below them a block that is redrawn in place.
//!
//! It only uses three basic escape sequences (up, to the start of the line, clear to the end), and writes the whole
//! block at once to avoid flicker. Without a terminal, or if the terminal has too few rows, there is no block.

use std::io::{self, IsTerminal, Write};

use super::paint::{self, Line};

/// The width of lines that are not cut.
const WHOLE: usize = usize::MAX;

/// Standard output.
#[derive(Debug)]
pub struct Screen {
    is_terminal: bool,
    colour: bool,
    /// The number of lines of the block on the screen. The cursor is below them.
    drawn: usize,
}

impl Screen {
    /// Detects the properties of standard output.
    pub fn detect() -> Self {
        Self { is_terminal: io::stdout().is_terminal(), colour: paint::colour_wanted(), drawn: 0 }
    }

    /// Returns whether a block of this many lines can be drawn in place.
    pub fn has_room_for(&self, lines: usize) -> bool {
        let (_, height) = self.size();
        self.is_terminal && lines < height
    }

    /// Prints permanent lines, and removes the block. They are not cut: the terminal wraps them.
    ///
    /// # Errors
    /// Any error of standard output.
    pub fn say(&mut self, lines: &[Line]) -> io::Result<()> {
        write(&self.in_place_of_block(lines, WHOLE))
    }

    /// Redraws the block in place. Its lines are cut, so that each takes one row.
    ///
    /// # Errors
    /// Any error of standard output.
    pub fn draw(&mut self, block: &[Line]) -> io::Result<()> {
        let text = self.in_place_of_block(block, self.size().0);
        self.drawn = block.len();
        write(&text)
    }

    /// Returns the escape sequence that moves to the start of the block and clears it.
    fn erase(&mut self) -> String {
        match std::mem::take(&mut self.drawn) {
            0 => String::new(),
            lines => format!("\x1b[{lines}A\r\x1b[J"),
        }
    }

    fn in_place_of_block(&mut self, lines: &[Line], width: usize) -> String {
        let mut text = self.erase();
        for line in lines {
            text.push_str(&line.print(width, self.colour));
            text.push('\n');
        }
        text
    }

    /// Returns the number of columns and rows; 80 and 24 if the terminal does not report them.
    fn size(&self) -> (usize, usize) {
        if !self.is_terminal {
            return (WHOLE, 0);
        }
        let size = terminal_size::terminal_size();
        size.map_or((80, 24), |(columns, rows)| (usize::from(columns.0), usize::from(rows.0)))
    }
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}
