//! Copies the keys of an RDB file to a region, and those of a region to such a file.

use std::{
    collections::HashSet,
    fs::{self, File},
    hash::{BuildHasher as _, RandomState},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    process::ExitCode,
};

use anyhow::{Context as _, Result, ensure};
use node_protocol::resp::Value as Reply;
use operator::terminal::grouped;
use rdb::{Dialect, Entry, Item, Reader, Value, Writer, payload};

use super::{
    backlog::{Key, Position, State},
    health::Runs,
    input::{Input, read_items},
    keys::{self, States, Target},
    limits::{EXPIRY_TOLERANCE_MS, FILE_COPIES_MAX, VALUE_BYTES_MAX},
    listing::Listing,
    report::{MEMBER_EXPIRIES, PRODUCERS, Report, named, say},
    servers::{Request, Servers, accepted},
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
    pub(crate) fn read(reader: &mut Reader, bytes: &[u8], at: &Position) -> Result<(Self, usize)> {
        let mut chunk = Self::default();
        let (is_last, bytes) = read_items(reader, bytes, |item| chunk.add(item, Some(at)))?;
        Ok((Self { is_last, ..chunk }, bytes))
    }

    fn next_of(input: &mut Input) -> Result<Self> {
        let mut chunk = Self::default();
        let is_last = input.read(|item| chunk.add(item, None))?;
        Ok(Self { is_last, ..chunk })
    }

    /// Writes the items to a target. Returns what its keys have got.
    pub(crate) async fn store(mut self, target: &mut Target) -> Result<States> {
        target.store(&mut self.states).await?;
        target.add_libraries(&self.libraries).await?;
        for (key, name) in self.foreign {
            target.report.note_missed(&key, &format!("the type {name} is not supported"));
        }
        self.dropped.into_iter().for_each(|what| target.report.note_dropped(what));
        Ok(self.states)
    }

    fn add(&mut self, item: Item<'_>, at: Option<&Position>) {
        match item {
            Item::Entry(entry) => self.add_entry(entry, at),
            Item::Library(text) => self.libraries.push(text.into_owned()),
            Item::Foreign(name) => self.dropped.push(format!("data of a module ({name})")),
            Item::Property(name, value) if *name == *b"repl-stream-db" => {
                self.next_database = String::from_utf8_lossy(&value).parse().ok();
            }
            Item::Property(name, _) if *name == *b"keydb-subexpire-key" => {
                self.dropped.push(MEMBER_EXPIRIES.to_owned())
            }
            Item::Property(..) | Item::End => {}
        }
    }

    fn add_entry(&mut self, Entry { database, key, expiry_ms, value }: Entry<'_>, at: Option<&Position>) {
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

/// Copies the keys of a file to a target, and checks that it holds them.
pub(crate) async fn import(mut input: Input, mut target: Target) -> Result<ExitCode> {
    for copies in 1.. {
        copy(&mut input, &mut target).await?;
        if !target.may_have_lost().await? {
            break;
        }
        ensure!(copies < FILE_COPIES_MAX, "the primaries of {} keep changing", target.servers.seed);
        say("the target has a new primary, which may lack keys: copying again");
        target.report = Report::after(&target.report);
    }
    let (held, expired) = check(&mut input, &mut target).await?;
    let left = target.report.left.min(held);
    let mut line = format!("copied {} of {} keys", grouped(held - left), grouped(input.keys));
    for (count, what) in [(left, "were there already"), (expired, "had expired")] {
        line.extend((count > 0).then(|| format!("; {} {what}", grouped(count))));
    }
    Ok(target.report.finish(&line))
}

async fn copy(input: &mut Input, target: &mut Target) -> Result<()> {
    input.rewind()?;
    let (total, mut next) = (grouped(input.keys), Some(Chunk::next_of(input)?));
    while let Some(chunk) = next {
        let is_last = chunk.is_last;
        // The next chunk is read while the target works.
        let read = async { (!is_last).then(|| Chunk::next_of(input)).transpose() };
        (_, next) = tokio::try_join!(biased; chunk.store(target), read)?;
        target.report.progress(|report| format!("copying: {} of {total} keys", grouped(report.copied)));
    }
    Ok(())
}

/// Returns how many keys of a file the target holds, and how many have expired. Reports the others.
async fn check(input: &mut Input, target: &mut Target) -> Result<(u64, u64)> {
    input.rewind()?;
    let (mut held, mut expired, mut is_last) = (0, 0, false);
    while !is_last {
        let mut ends = Vec::new();
        is_last = input.read(|item| {
            if let Item::Entry(Entry { database, key, expiry_ms, value }) = item {
                ends.push((Key { database, name: key.into_owned() }, keys::end_ms(&value, expiry_ms)));
            }
        })?;
        ends.retain(|(key, _)| !target.report.is_missed(key));
        let requests: Vec<_> = ends.iter().map(|(key, _)| Request::on(key).and(&[b"EXISTS", &key.name])).collect();
        let replies = target.servers.ask(&requests).await?.into_iter().flatten();
        for ((key, end_ms), reply) in ends.iter().zip(replies) {
            match accepted(reply).context("cannot check the target")? {
                Reply::Integer(1) => held += 1,
                // The clock of the target decides.
                _ if *end_ms <= keys::now_ms() + EXPIRY_TOLERANCE_MS => expired += 1,
                _ => target.report.note_missed(key, "the target has not kept it"),
            }
        }
        target.report.progress(|_| format!("checking: {} of {} keys", grouped(held), grouped(input.keys)));
    }
    Ok((held, expired))
}

/// Writes the keys of a region to a file. Each is from a moment of its own.
pub(crate) async fn export(mut region: Servers, path: &Path, dialect: Dialect, overwrites: bool) -> Result<ExitCode> {
    ensure!(path != "-", "a file is written whole or not at all, so it cannot go to standard output");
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
    File::open(path.with_file_name(".")).and_then(|folder| folder.sync_all()).context("cannot sync the folder")?;
    Ok(report.finish(&format!("wrote {} keys to {}", grouped(report.copied), path.display())))
}

async fn write(region: &mut Servers, mut file: File, dialect: Dialect) -> Result<Report> {
    let (mut writer, mut report, runs) = (Writer::new(dialect), Report::default(), Runs::of(region).await?);
    keys::libraries(region, &mut report).await?.iter().flatten().for_each(|text| writer.library(text));
    // A key may be listed twice, and Redis refuses such a file. Two hashes take less memory than the name.
    let (mut seen, hashers) = (HashSet::new(), [RandomState::new(), RandomState::new()]);
    let mut listing = Listing::begin(region).await?;
    while let Some(mut keys) = listing.next(region).await? {
        keys.retain(|key| seen.insert(hashers.each_ref().map(|hasher| hasher.hash_one(key))));
        for (Key { database, name }, state) in keys::fetch(region, keys, false).await? {
            let Some(State { payload, expiry_ms, .. }) = state else { continue };
            let value = payload::restore(&payload, VALUE_BYTES_MAX).with_context(|| named(database, &name))?;
            report.note_losses(&value, dialect);
            ensure!(writer.entry(&Entry { database, key: name.into(), expiry_ms, value }), "a type is not supported");
            report.copied += 1;
        }
        file.write_all(&writer.take())?;
        report
            .progress(|report| format!("writing: {} of about {} keys", grouped(report.copied), grouped(listing.total)));
    }
    runs.check(region).await?;
    file.write_all(&writer.finish())?;
    file.sync_all()?;
    Ok(report)
}
