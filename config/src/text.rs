//! The text files that operators supply beside the configuration: passwords, certificates and keys.
//!
//! Some editors begin a file with a byte order mark, which is invisible. It is ignored at the start of every line,
//! since chains and lists of authorities are made by joining files. The parser of TOML skips the mark by itself.

use std::{fs, io, path::Path};

/// Returns the bytes of a text file without byte order marks. The comments of a PEM file need not be UTF-8.
///
/// # Errors
/// Those of reading the file.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = fs::read(path)?;
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    Ok(lines.flat_map(|line| line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line)).copied().collect())
}

/// As [`read`], for a file that has to be UTF-8.
///
/// # Errors
/// Those of reading the file, and [`io::ErrorKind::InvalidData`] if it has another encoding.
pub fn read_to_string(path: &Path) -> io::Result<String> {
    String::from_utf8(read(path)?).map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the file is not UTF-8"))
}

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
