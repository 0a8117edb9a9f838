//! An RDB file that is imported. It is checked as a whole when it is opened, and then read as often as needed.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use rdb::{Error, Item, Reader};

use super::{
    limits::{CHUNK_BYTES, VALUE_BYTES_MAX},
    report::named,
};

const LOAD_IT: &str = "let a Redis or Valkey load it, and import that server";

/// The length of the mark that `redis-cli --rdb -` leaves after the end.
const MARK_BYTES: usize = 40;

/// See the module documentation.
pub(crate) struct Input {
    path: PathBuf,
    file: File,
    reader: Reader,
    unread: Vec<u8>,
    /// The number of its keys.
    pub(crate) keys: u64,
}

impl Input {
    /// Opens and checks a file; `-` is standard input. What cannot be read twice goes into a temporary file.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let open = || {
            let file = match (path != "-").then(|| File::open(path)).transpose()? {
                Some(file) if file.metadata()?.is_file() => file,
                Some(_) if path.is_dir() => {
                    bail!("it is a folder; for one of append-only files, let a Redis load it, and import that")
                }
                Some(pipe) => spool(pipe)?,
                None => spool(io::stdin())?,
            };
            let mut input = Self { path: path.into(), file, reader: Reader::new(0), unread: Vec::new(), keys: 0 };
            input.check().map(|()| input)
        };
        open().with_context(|| format!("cannot read {}", path.display()))
    }

    /// Begins again.
    pub(crate) fn rewind(&mut self) -> Result<()> {
        (self.reader, self.unread) = (Reader::new(VALUE_BYTES_MAX), Vec::new());
        Ok(self.file.rewind()?)
    }

    /// Passes on the next items. Returns whether the last one was the end.
    pub(crate) fn read(&mut self, take: impl FnMut(Item<'_>)) -> Result<bool> {
        ensure!(self.fill()? > 0, Error::Truncated);
        let (is_last, bytes) = read_items(&mut self.reader, &self.unread, take)?;
        self.unread.drain(..bytes);
        Ok(is_last)
    }

    /// Reads more bytes: at least as many as are unread.
    fn fill(&mut self) -> io::Result<usize> {
        (&self.file).take(CHUNK_BYTES.max(self.unread.len()) as u64).read_to_end(&mut self.unread)
    }

    fn check(&mut self) -> Result<()> {
        self.rewind()?;
        self.fill()?;
        match &self.unread[..] {
            [0x1f, 0x8b, ..] => bail!("it is compressed; use `gunzip -c FILE | meridian import -`"),
            [b'*' | b'#', ..] | [b'f', b'i', b'l', b'e', b' ', ..] => bail!("it is an append-only file; {LOAD_IT}"),
            _ => self.rewind()?,
        }
        let (mut keys, mut is_base) = (0, false);
        while !self.read(|item| match item {
            Item::Entry(_) => keys += 1,
            Item::Property(name, value) => is_base |= *name == *b"aof-base" && *value == *b"1",
            _ => {}
        })? {}
        self.keys = keys;
        self.fill()?;
        let is_mark = self.unread.len() == MARK_BYTES && self.unread.iter().all(u8::is_ascii_hexdigit);
        ensure!(self.unread.is_empty() || is_mark, "more follows its end, as in an append-only file; {LOAD_IT}");
        ensure!(!is_base || !self.has_increments(), "it is only the base of an append-only file; {LOAD_IT}");
        Ok(())
    }

    /// Returns whether a part of an append-only file has commands, and lies beside this file.
    fn has_increments(&self) -> bool {
        let mut beside = fs::read_dir(self.path.with_file_name(".")).into_iter().flatten().flatten();
        beside.any(|it| {
            it.file_name().as_encoded_bytes().ends_with(b".incr.aof") && it.metadata().is_ok_and(|it| it.len() > 0)
        })
    }
}

/// Passes on the complete items at the start of some bytes. Returns whether the last one was the end, and how many bytes
/// they have taken.
pub(crate) fn read_items(reader: &mut Reader, bytes: &[u8], mut take: impl FnMut(Item<'_>)) -> Result<(bool, usize)> {
    let mut rest = bytes;
    loop {
        match reader.read(&mut rest) {
            Ok(end @ (None | Some(Item::End))) => return Ok((end.is_some(), bytes.len() - rest.len())),
            Ok(Some(item)) => take(item),
            Err(error @ (Error::Version(15..) | Error::UnknownType(_))) => {
                bail!(
                    anyhow!(error).context("it is damaged, or from a later server than this version of Meridian knows")
                );
            }
            Err(error) => match reader.failed_key() {
                Some((database, key)) => bail!(anyhow!(error).context(named(database, key))),
                None => bail!(error),
            },
        }
    }
}

fn spool(mut pipe: impl io::Read) -> Result<File> {
    let mut file = tempfile::tempfile().context("cannot create a temporary file; see TMPDIR")?;
    io::copy(&mut pipe, &mut file)?;
    Ok(file)
}
