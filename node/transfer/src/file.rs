//! Copies the keys of an RDB file to a region, and those of a region to such a file.

use std::{
    collections::HashSet,
    fs::{self, File},
    hash::{BuildHasher as _, RandomState},
    io::{Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    process::ExitCode,
};

use anyhow::{Context as _, Result, ensure};
use operator::terminal::grouped;
use rdb::{Dialect, Entry, Item, Reader, Value, Writer, payload};

use super::{
    backlog::{Key, Position, State},
    keys::{self, States, Target},
    limits::{CHUNK_BYTES, VALUE_BYTES_MAX},
    report::{MEMBER_EXPIRIES, PRODUCERS, Report},
    servers::Servers,
};

/// Consecutive items of a file, or of the full copy that a server sends.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    states: States,
    /// The keys whose values are foreign, with their types.
    foreign: Vec<(Key, String)>,
    libraries: Vec<Vec<u8>>,
    /// What is left out and is no key.
    dropped: Vec<String>,
    /// The database of the first command after a full copy.
    pub(crate) next_database: Option<u64>,
    pub(crate) is_last: bool,
}

impl Chunk {
    /// Reads the complete items at the start of some bytes. Returns how many bytes that has taken, too.
    pub(crate) fn read(reader: &mut Reader, bytes: &[u8], at: Option<&Position>) -> Result<(Self, usize), rdb::Error> {
        let (mut chunk, mut rest) = (Self::default(), bytes);
        while !chunk.is_last {
            match reader.read(&mut rest)? {
                Some(Item::Entry(entry)) => chunk.add(entry, at),
                Some(Item::Library(text)) => chunk.libraries.push(text.into_owned()),
                Some(Item::Foreign(name)) => chunk.dropped.push(format!("data of a module ({name})")),
                Some(Item::Property(name, value)) if *name == *b"repl-stream-db" => {
                    chunk.next_database = String::from_utf8_lossy(&value).parse().ok();
                }
                Some(Item::Property(name, _)) if *name == *b"keydb-subexpire-key" => {
                    chunk.dropped.push(MEMBER_EXPIRIES.to_owned());
                }
                Some(Item::Property(..)) => {}
                Some(Item::End) => chunk.is_last = true,
                None => break,
            }
        }
        Ok((chunk, bytes.len() - rest.len()))
    }

    /// Writes the items to a target. Returns what its keys have got.
    pub(crate) async fn store(mut self, target: &mut Target) -> Result<States> {
        target.store(&mut self.states).await?;
        target.store_libraries(&payload::dump_libraries(self.libraries.iter().map(Vec::as_slice))).await?;
        for (key, name) in self.foreign {
            target.report.note_missed(&key, &format!("the type {name} is not supported"));
        }
        self.dropped.into_iter().for_each(|what| target.report.note_dropped(what));
        Ok(self.states)
    }

    fn add(&mut self, Entry { database, key, expiry_ms, value }: Entry<'_>, at: Option<&Position>) {
        let key = Key { database, name: key.into_owned() };
        match &value {
            Value::Foreign(name) => self.foreign.push((key.clone(), name.clone())),
            Value::Stream(stream) if stream.producers > 0 => self.dropped.push(PRODUCERS.to_owned()),
            _ => {}
        }
        let payload = payload::dump(&value, Dialect::Redis74);
        self.states.push((
            key,
            payload.map(|payload| State { payload, is_translated: true, expiry_ms, position: at.cloned() }),
        ));
    }
}

/// A file that is being read.
struct Source {
    file: File,
    reader: Reader,
    unread: Vec<u8>,
}

impl Source {
    fn open(path: &Path) -> Result<Self> {
        let file = File::open(path)?;
        ensure!(file.metadata()?.is_file(), "not a regular file");
        Ok(Self { file, reader: Reader::new(VALUE_BYTES_MAX), unread: Vec::new() })
    }

    /// Reads more bytes: at least as many as are unread.
    fn fill(&mut self) -> Result<()> {
        let wanted = CHUNK_BYTES.max(self.unread.len()) as u64;
        ensure!((&self.file).take(wanted).read_to_end(&mut self.unread)? > 0, rdb::Error::Truncated);
        Ok(())
    }

    /// Reads the file to its end. Returns the number of its keys.
    fn check(mut self) -> Result<u64> {
        let mut keys = 0;
        loop {
            self.fill()?;
            let mut rest = &self.unread[..];
            while let Some(item) = self.reader.read(&mut rest)? {
                match item {
                    Item::Entry(_) => keys += 1,
                    Item::End => return Ok(keys),
                    _ => {}
                }
            }
            self.unread.drain(..self.unread.len() - rest.len());
        }
    }

    fn next(&mut self) -> Result<Chunk> {
        self.fill()?;
        let (chunk, bytes) = Chunk::read(&mut self.reader, &self.unread, None)?;
        self.unread.drain(..bytes);
        Ok(chunk)
    }
}

/// Copies the keys of a file to a target. The file is checked first, so a damaged one changes nothing.
pub(crate) async fn import(path: &Path, mut target: Target) -> Result<ExitCode> {
    let unreadable = || format!("cannot read {}", path.display());
    let total = grouped(Source::open(path).and_then(Source::check).with_context(unreadable)?);
    let mut source = Source::open(path).with_context(unreadable)?;
    let mut next = Some(source.next().with_context(unreadable)?);
    while let Some(chunk) = next {
        let is_last = chunk.is_last;
        // The next chunk is read while the target works.
        let read = async { (!is_last).then(|| source.next()).transpose().with_context(unreadable) };
        (_, next) = tokio::try_join!(biased; chunk.store(&mut target), read)?;
        target.report.progress(|report| format!("copying: {} of {total} keys", grouped(report.copied)));
    }
    Ok(target.report.finish(&format!("done: copied {} of {total} keys", grouped(target.report.copied))))
}

/// Writes the keys of a region to a file. Each is from a moment of its own.
pub(crate) async fn export(mut region: Servers, path: &Path, dialect: Dialect, overwrites: bool) -> Result<ExitCode> {
    ensure!(overwrites || !path.exists(), "{} exists; see --overwrite", path.display());
    ensure!(!path.exists() || path.is_file(), "{} is not a regular file", path.display());
    let unfinished = path.with_added_extension(format!("{}.tmp", std::process::id()));
    let file = File::options().write(true).create_new(true).mode(0o600).open(&unfinished);
    let file = file.with_context(|| format!("cannot create {}", unfinished.display()))?;
    let written = write(&mut region, file, dialect).await;
    let report = written.and_then(|report| Ok(fs::rename(&unfinished, path).map(|()| report)?)).map_err(|error| {
        _ = fs::remove_file(&unfinished);
        error.context(format!("cannot write {}", path.display()))
    })?;
    Ok(report.finish(&format!("done: wrote {} keys to {}", grouped(report.copied), path.display())))
}

async fn write(region: &mut Servers, mut file: File, dialect: Dialect) -> Result<Report> {
    let (mut writer, mut report) = (Writer::new(dialect), Report::default());
    if let Some(libraries) = keys::libraries(region).await? {
        payload::restore_libraries(&libraries, VALUE_BYTES_MAX)?.iter().for_each(|text| writer.library(text));
    }
    // SCAN may return a key twice, and Redis refuses such a file. Two hashes take less memory than the name.
    let (mut seen, hashers) = (HashSet::new(), [RandomState::new(), RandomState::new()]);
    let mut scan = region.scan().await?;
    while let Some(mut keys) = region.next_keys(&mut scan).await? {
        keys.retain(|key| seen.insert(hashers.each_ref().map(|hasher| hasher.hash_one(key))));
        for (Key { database, name }, state) in keys::fetch(region, keys, false).await? {
            let Some(State { payload, expiry_ms, .. }) = state else { continue };
            let value = payload::restore(&payload, VALUE_BYTES_MAX)?;
            report.note_losses(&value, dialect);
            ensure!(writer.entry(&Entry { database, key: name.into(), expiry_ms, value }), "a type is not supported");
            report.copied += 1;
        }
        file.write_all(&writer.take())?;
        report.progress(|report| format!("writing: {} of about {} keys", grouped(report.copied), grouped(scan.total)));
    }
    file.write_all(&writer.finish())?;
    file.sync_all()?;
    Ok(report)
}
