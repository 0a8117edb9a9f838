//! The snapshot in the state directory: loads it at the start, and writes it on request, on a schedule and at the stop.
//!
//! - `snapshot` is always complete. A new one is written to `snapshot.new`, synced, and renamed over it.
//! - A file that cannot be loaded becomes `snapshot.refused.N`, with the first free number, and stays.
//! - A final one that has not caught up with other regions becomes `snapshot.kept.N`, until it is merged.
//! - `snapshot.unserved` is there from the loading of a final snapshot until clients are served, on a lone node.
//! - A node of a cluster loads when its sequencer says so. If it stops meanwhile, it leaves `snapshot.unused`.
//! - All checksums are checked before the store gets any key, so a damaged file leaves the store untouched.

mod kept;

use std::{
    fmt::Display,
    fs::{
        File, {self},
    },
    io::{
        BufReader, Write, {self},
    },
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
    thread,
};

use anyhow::{Context as _, bail, ensure};
use clock::{Now, State, limits::MARK_ABOVE_STAMPS};
use meridian_node::{
    parts::{
        cluster::replication::Shared,
        snapshots::{GivenUp, NOT_CAUGHT_UP, Saved},
    },
    server::Server,
};
use node_cluster::{ClusterMap, Warm};
use snapshot::{Block, Header, Loader, PARTS, ReadError, Reader, Schedule, Start, Unserved, Writer};
use tokio_util::sync::CancellationToken;

pub(crate) use self::kept::Kept;
use crate::{
    limits::{SNAPSHOT_BLOCKS_WAITING, SNAPSHOT_CHECK_INTERVAL, SNAPSHOT_SYNC_BYTES},
    state::StateDir,
};

const FILE: &str = "snapshot";
const NEW: &str = "snapshot.new";
const REFUSED: &str = "snapshot.refused.";
const UNSERVED: &str = "snapshot.unserved";
const UNUSED: &str = "snapshot.unused";

/// A snapshot that a starting node has a use for.
pub(crate) struct Found {
    dir: PathBuf,
    reader: Reader<BufReader<File>>,
    header: Header,
    start: Start,
}

impl Found {
    /// Opens the snapshot in a directory, if there is one that is intact and fits.
    ///
    /// # Errors
    /// If a file that cannot be loaded cannot be set aside either, or the state cannot be written.
    pub(crate) fn open(state_dir: &mut StateDir, start: &Start) -> anyhow::Result<Option<Self>> {
        let dir = state_dir.path().to_owned();
        // What a crash has left only takes space.
        _ = fs::remove_file(dir.join(NEW));
        let (reader, header) = match open_verified(&dir.join(FILE)) {
            Ok(opened) => opened,
            Err(ReadError::Io(error)) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                let kept = set_aside(&dir.join(FILE), &error)?;
                let kept = kept.display();
                tracing::error!(reason = %error, %kept, "the snapshot is refused: this node starts empty");
                return Ok(None);
            }
        };
        if let Err(reason) = header.check(start) {
            tracing::warn!(%reason, "the snapshot is not loaded: this node starts empty");
            return Ok(None);
        }
        if start.node.is_some() {
            return Ok(Some(Self { dir, reader, header, start: *start }));
        }
        if let Some(state) = header.state_after(start.state) {
            state_dir.write(state)?;
        }
        if let Some(note) = header.unserved(start) {
            // Without the note, a start that fails only costs the snapshot.
            _ = fs::write(dir.join(UNSERVED), serde_json::to_vec(&note)?);
        }
        Ok(Some(Self { dir, reader, header, start: *start }))
    }

    /// Returns what the cluster has to know, if this node belongs to one.
    pub(crate) fn warm(&self) -> Option<Warm> {
        let note = fs::read(self.dir.join(UNUSED)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Some(self.header.warm(self.start.accepts_loss)?.with_note(note))
    }

    /// Loads the snapshot of a node of a cluster, if it fits this map. Returns whether the store can be used.
    pub(crate) fn load_in_cluster(mut self, server: &Server, shared: &Shared, map: &ClusterMap) -> bool {
        let began = server.clock.now();
        match Warm::load(&server.store, map, shared, || self.load_parts(server)) {
            Ok(Ok(())) => self.announce(server, began),
            Ok(Err(reason)) => tracing::warn!(%reason, "the snapshot is not loaded: this node starts empty"),
            Err(error) => {
                server.snapshots.refusal.refuse(GivenUp::Refused(error.to_string()));
                return false;
            }
        }
        true
    }

    /// Loads the snapshot into the empty store of a lone node that serves no clients yet.
    ///
    /// # Errors
    /// If the file cannot be loaded in spite of its checksums. The store then has a part of it, and must not be used.
    pub(crate) fn load(mut self, server: &Server, state_dir: &mut StateDir) -> anyhow::Result<Loaded> {
        let began = server.clock.now();
        if let Err(error) = self.load_parts(server) {
            let kept = set_aside(&self.dir.join(FILE), &error)?;
            bail!("the snapshot is refused, and is kept as {}: {error}. The next start is empty", kept.display());
        }
        // From here on the snapshot is not the last state. A client can be faster than the first round of housekeeping.
        let state = state_dir.state();
        state_dir.write(State { mark: state.mark.after(MARK_ABOVE_STAMPS), ..state })?;
        self.announce(server, began);
        let Self { dir, header, start, .. } = self;
        Ok(Loaded {
            dir,
            needs_catch_up: header.needs_catch_up(&start),
            is_served_alone: header.is_served_alone(&start),
            is_final: header.is_final(&start),
        })
    }

    fn announce(&self, server: &Server, began: Now) {
        let (keys, evicted) = (server.store.census().values, server.store.counters().evicted);
        let (took, age) = (server.clock.now().monotonic - began.monotonic, began.wall.since(self.header.began));
        server.snapshots.status().keys_loaded = keys;
        tracing::info!(keys, evicted, ?took, age_seconds = age.as_secs(), "the snapshot is loaded");
    }

    /// Reads on this thread, and applies each part on one of several others.
    fn load_parts(&mut self, server: &Server) -> Result<(), ReadError> {
        tracing::info!("loading the snapshot");
        self.header.prepare(&server.store);
        let threads = server.config.node.worker_count().min(PARTS);
        thread::scope(|scope| {
            let (mut queues, mut loading) = (Vec::new(), Vec::new());
            for _ in 0..threads {
                let (queue, blocks) = mpsc::sync_channel::<Block>(SNAPSHOT_BLOCKS_WAITING);
                let mut loaders = Loader::all();
                let apply = move |block: Block| loaders[block.part()].apply(&block, &server.store, server.clock.now());
                let thread = thread::Builder::new().name("load".to_owned());
                loading.push(thread.spawn_scoped(scope, move || blocks.into_iter().try_for_each(apply))?);
                queues.push(queue);
            }
            // A thread that takes no more blocks has an error.
            while let Some(block) = self.reader.next_block()?
                && queues[block.part() % threads].send(block).is_ok()
            {}
            drop(queues);
            let outcomes: Vec<_> = loading.into_iter().map(thread::ScopedJoinHandle::join).collect();
            outcomes
                .into_iter()
                .try_for_each(|outcome| outcome.map_err(|_| io::Error::other("a thread has panicked"))?)
        })?;
        self.header.finish(&server.store, server.clock.now().wall);
        Ok(())
    }
}

/// A snapshot that is in the store, and was not served yet.
pub(crate) struct Loaded {
    dir: PathBuf,
    needs_catch_up: bool,
    is_served_alone: bool,
    is_final: bool,
}

/// What a node does with the snapshot that it has loaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Served,
    /// The file is kept or set aside, and the store must not be used.
    Refused,
    /// The node stops, and the next start finds the snapshot as this one did.
    Interrupted,
}

impl Loaded {
    /// Waits until other regions have sent what the snapshot lacks, if that is necessary.
    ///
    /// # Errors
    /// If the state directory cannot be changed.
    pub(crate) fn catch_up(self, server: &Server, interrupted: &CancellationToken) -> anyhow::Result<Fate> {
        let began = server.clock.now().monotonic;
        if self.needs_catch_up {
            tracing::info!("clients wait until the snapshot has caught up with another region");
            if server.links.wait_until_caught_up(server, interrupted) {
                tracing::info!(took = ?server.clock.now().monotonic - began, "the snapshot has caught up");
            } else if interrupted.is_cancelled() {
                return Ok(Fate::Interrupted);
            } else if self.is_served_alone {
                tracing::warn!(reason = NOT_CAUGHT_UP, "the snapshot is served, although it may be outdated");
            } else {
                give_up(&self.dir, &GivenUp::not_caught_up(self.is_final))?;
                return Ok(Fate::Refused);
            }
        }
        remove_note(&self.dir).with_context(|| format!("cannot remove {UNSERVED} in {}", self.dir.display()))?;
        Ok(Fate::Served)
    }
}

/// Opens a snapshot after all its checksums were checked.
fn open_verified(path: &Path) -> Result<(Reader<BufReader<File>>, Header), ReadError> {
    let open = || {
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        Reader::open(BufReader::new(file), size)
    };
    open()?.0.verify()?;
    open()
}

/// Returns the note of the last process in a directory, if it has left one.
pub(crate) fn unserved(dir: &Path) -> Option<Unserved> {
    serde_json::from_slice(&fs::read(dir.join(UNSERVED)).ok()?).ok()
}

fn remove_note(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(UNSERVED)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(dir)?.sync_all()),
    }
}

/// Keeps or sets aside a snapshot that was loaded and must not be served.
///
/// # Errors
/// If the file cannot be renamed.
pub(crate) fn give_up(dir: &Path, given_up: &GivenUp) -> anyhow::Result<()> {
    let GivenUp::Refused(reason) = given_up else { return kept::keep(dir) };
    let kept = set_aside(&dir.join(FILE), reason)?;
    let kept = kept.display();
    tracing::warn!(reason, %kept, "the snapshot is refused: this node starts empty");
    Ok(())
}

/// Returns whether a directory has a snapshot that is not set aside.
pub(crate) fn exists(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// Returns how many snapshots were set aside in a directory.
pub(crate) fn count_refused(dir: &Path) -> usize {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(REFUSED)).count()
}

/// Renames a file that cannot be loaded, so that no later snapshot replaces it. Returns its new path.
fn set_aside(file: &Path, reason: &dyn Display) -> anyhow::Result<PathBuf> {
    let mut names = (1_u32..).map(|number| file.with_file_name(format!("{REFUSED}{number}")));
    let kept = names.find(|path| path.symlink_metadata().is_err()).context("no name is free")?;
    fs::rename(file, &kept)
        .with_context(|| format!("the snapshot {} is refused, and cannot be renamed: {reason}", file.display()))?;
    Ok(kept)
}

/// Writes the snapshots that are asked for or due, until the node stops.
pub(crate) fn run(server: &Arc<Server>, dir: &Path) {
    let interval = server.config.snapshot.interval.duration();
    let mut schedule = interval.map(|interval| Schedule::new(interval, server.clock.now().monotonic));
    while !server.stopping.is_cancelled() {
        let (now, status) = (server.clock.now().monotonic, server.snapshots.status().clone());
        schedule.iter_mut().for_each(|schedule| schedule.handle_map(now, &server.cluster.map(), server.cluster.me));
        let is_due = schedule.as_ref().is_some_and(|schedule| schedule.is_due(now))
            && server.may_save().is_ok()
            && (status.last.is_none() || server.store.log_end() != status.changes);
        if status.is_wanted || is_due {
            let is_saved = save(server, dir, None).is_ok();
            schedule.iter_mut().for_each(|schedule| schedule.handle_end(server.clock.now().monotonic, is_saved));
        } else if schedule.is_some() {
            thread::park_timeout(SNAPSHOT_CHECK_INTERVAL);
        } else {
            thread::park();
        }
    }
}

/// Writes the last snapshot of a node that has stopped and leaves this `state`, if one is wanted.
///
/// # Errors
/// If it cannot be written.
pub(crate) fn save_at_stop(server: &Server, dir: &Path, state: State) -> anyhow::Result<()> {
    if let Some(note) = server.cluster.unused() {
        tracing::info!("this node stops before it has used its snapshot, which stays");
        let mut file = File::create(dir.join(UNUSED))?;
        return Ok(file.write_all(&serde_json::to_vec(&note)?).and_then(|()| file.sync_all())?);
    }
    let is_wanted = server.snapshots.status().at_stop.unwrap_or_else(|| server.config.snapshot.is_written_at_stop());
    match server.may_save() {
        _ if !is_wanted => {}
        Ok(_) => save(server, dir, Some(state)).context("cannot save the snapshot of this stop")?,
        Err(reason) => tracing::warn!(reason, "no snapshot is written at this stop"),
    }
    Ok(())
}

/// Writes a snapshot, and records the outcome.
fn save(server: &Server, dir: &Path, stop: Option<State>) -> anyhow::Result<()> {
    let began = server.clock.now();
    let mut status = server.snapshots.status();
    (status.is_wanted, status.running_since) = (false, Some(began.monotonic));
    drop(status);
    let outcome = write(server, dir, stop, began);
    let took = server.clock.now().monotonic.saturating_sub(began.monotonic);
    match &outcome {
        Ok((saved, _)) => tracing::info!(bytes = saved.bytes, ?took, "a snapshot is saved"),
        Err(error) => {
            // The state file needs the space.
            _ = fs::remove_file(dir.join(NEW));
            tracing::warn!(%error, "cannot save a snapshot: the previous one stays");
        }
    }
    let mut status = server.snapshots.status();
    (status.running_since, status.took) = (None, Some(took));
    status.failure = outcome.as_ref().err().map(ToString::to_string);
    status.failed += u64::from(outcome.is_err());
    let (saved, changes) = outcome?;
    (status.saved, status.last, status.changes) = (status.saved + 1, Some(saved), changes);
    Ok(())
}

/// Replaces the file. Returns the new one, and the changes of the store that it covers at least.
fn write(server: &Server, dir: &Path, stop: Option<State>, began: Now) -> anyhow::Result<(Saved, u64)> {
    let place = server.may_save().map_err(anyhow::Error::msg)?;
    let (store, has_stopped) = (&server.store, stop.is_some());
    let header = Header::of(store, began.wall, stop, place);
    let (mut file, mut out) = (create_private(&dir.join(NEW))?, Vec::new());
    let (mut writer, mut bytes, mut synced) = (Writer::begin(store, &header, &mut out), 0, 0);
    let (now, changes) = loop {
        // The mark does not move after the stop, so neither does the time.
        let now = if has_stopped { began } else { server.clock.now() };
        let is_drained = writer.poll(store, now, &mut out)?;
        file.write_all(&out)?;
        bytes += out.len() as u64;
        out.clear();
        // A worker that wakes up on this core would otherwise wait for the end of a time slice.
        thread::yield_now();
        if is_drained && (has_stopped || !server.is_swapping()) {
            let changes = store.log_end();
            if writer.poll(store, now, &mut out)? {
                break (now, changes);
            }
        } else if is_drained {
            thread::sleep(SNAPSHOT_CHECK_INTERVAL);
        }
        if !has_stopped && server.stopping.is_cancelled() {
            bail!("the node stops");
        }
        if bytes >= synced + SNAPSHOT_SYNC_BYTES {
            file.sync_data()?;
            synced = bytes;
        }
    };
    if let Some(place) = &header.place {
        let lasts = server.may_save().ok().flatten().is_some_and(|later| place.lasts_until(&later));
        ensure!(lasts, "the shard has got another primary or other slots meanwhile");
    }
    writer.finish(now, &mut out);
    file.write_all(&out)?;
    file.sync_data()?;
    fs::rename(dir.join(NEW), dir.join(FILE))?;
    // The rename is durable only after the directory is synced.
    File::open(dir)?.sync_all()?;
    Ok((Saved { at: now.wall, bytes: bytes + out.len() as u64 }, changes))
}

/// Creates a file that only this user can read.
fn create_private(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt as _;
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}
