//! The files `snapshot.kept.N`, and the thread that merges them. [`KeptMerge`] says when, and why.

use std::{
    fs::{
        File, {self},
    },
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::Context as _;
use clock::{Incarnation, Now};
use meridian_node::{
    limits::CATCH_UP_CHECK_INTERVAL,
    parts::snapshots::NOT_CAUGHT_UP,
    server::{Server, links::Links},
};
use node_store::turns::PendingTurns;
use snapshot::{KeptFacts, KeptMerge, KeptRole, KeptStep, Loader, ReadError, Unfit};

use super::{FILE, count_refused, open_verified, set_aside};
use crate::limits::{SNAPSHOT_CHECK_INTERVAL, SNAPSHOTS_KEPT_MAX};

const KEPT: &str = "snapshot.kept.";

/// The kept snapshots of a node, oldest first.
pub(crate) struct Kept {
    dir: PathBuf,
    files: Vec<PathBuf>,
}

impl Kept {
    /// Finds the files in a directory. If there are any, the links of `server` carry nothing until they are merged.
    pub(crate) fn find(server: &Server, dir: &Path) -> Option<Self> {
        let files: Vec<_> = names(dir).filter(|path| path.exists()).collect();
        server.snapshots.status().kept = files.len();
        server.snapshots.merge.set_withholds(!files.is_empty());
        (!files.is_empty()).then(|| Self { dir: dir.to_owned(), files })
    }

    /// Runs until no file is left, or the node stops.
    ///
    /// # Errors
    /// If a file cannot be renamed or removed.
    pub(crate) fn run(mut self, server: &Server) -> anyhow::Result<()> {
        tracing::info!(files = self.files.len(), "links carry nothing until a region appears and snapshots are merged");
        let (mut core, merge) = (KeptMerge::new(Links::catch_up_options(server)), &server.snapshots.merge);
        // While the store is held: since when, and the commands that had begun by then.
        let mut hold: Option<(Duration, PendingTurns<'_>)> = None;
        while !server.stopping.is_cancelled() {
            let now = server.clock.now();
            let is_quiet = hold.as_mut().is_some_and(|(_, turns)| turns.is_over());
            let step = core.poll(facts(server, is_quiet, now), now.monotonic);
            merge.set_withholds(core.withholds());
            if !core.holds() {
                hold = None;
                merge.release();
            } else if hold.is_none() {
                tracing::info!("clients wait until the kept snapshots are merged and have caught up");
                merge.hold(now.monotonic);
                hold = Some((now.monotonic, server.pending_turns()));
            }
            match step {
                KeptStep::Wait if core.holds() => thread::sleep(CATCH_UP_CHECK_INTERVAL),
                KeptStep::Wait => thread::park_timeout(SNAPSHOT_CHECK_INTERVAL),
                KeptStep::Merge => self.merge(server)?,
                KeptStep::Remove { has_caught_up } => {
                    self.remove(
                        has_caught_up,
                        hold.as_ref().map_or(Duration::ZERO, |(since, _)| now.monotonic - *since),
                    )?;
                }
                KeptStep::GiveUp => {
                    let reason = "another node of the shard has linked with other regions";
                    self.files.drain(..).try_for_each(|file| refuse(&file, reason))?;
                }
                KeptStep::End => break,
            }
            if step != KeptStep::Wait {
                let (refused, mut status) = (count_refused(&self.dir), server.snapshots.status());
                (status.kept, status.refused) = (self.files.len(), refused);
            }
        }
        merge.set_withholds(!self.files.is_empty());
        if self.files.is_empty() {
            // Even a node that stops has to save its store now: nothing else has the keys.
            merge.release();
        }
        Ok(())
    }

    /// Merges the files, and sets aside those that do not fit.
    fn merge(&mut self, server: &Server) -> anyhow::Result<()> {
        for file in std::mem::take(&mut self.files) {
            match merge_file(&file, server) {
                Ok(Ok(())) => self.files.push(file),
                Ok(Err(unfit)) => refuse(&file, &unfit.to_string())?,
                Err(error) => refuse(&file, &error.to_string())?,
            }
        }
        Ok(())
    }

    fn remove(&mut self, has_caught_up: bool, took: Duration) -> anyhow::Result<()> {
        let removed =
            self.files.drain(..).try_for_each(fs::remove_file).and_then(|()| File::open(&self.dir)?.sync_all());
        removed.with_context(|| format!("cannot remove a merged snapshot in {}", self.dir.display()))?;
        if has_caught_up {
            tracing::info!(?took, "the kept snapshots have caught up");
        } else {
            tracing::warn!(reason = NOT_CAUGHT_UP, "the kept snapshots are served, although they may be outdated");
        }
        Ok(())
    }
}

fn facts(server: &Server, is_quiet: bool, now: Now) -> KeptFacts {
    KeptFacts {
        role: KeptRole::of(&server.store, now),
        has_contact: server.links.has_contact(),
        is_loaded: !server.serves_its_store(),
        is_quiet,
        traffic: server.links.catch_up_traffic(now),
    }
}

/// Renames the snapshot in a directory, so that the next start keeps it. Sets it aside if there are too many.
///
/// # Errors
/// If the file cannot be renamed.
pub(super) fn keep(dir: &Path) -> anyhow::Result<()> {
    let last = names(dir).enumerate().filter(|(_, path)| path.exists()).last();
    let Some(kept) = names(dir).nth(last.map_or(0, |(place, _)| place + 1)) else {
        return refuse(&dir.join(FILE), "too many snapshots wait for another region");
    };
    let renamed = fs::rename(dir.join(FILE), &kept).and_then(|()| File::open(dir)?.sync_all());
    renamed.with_context(|| format!("cannot keep the snapshot in {}", dir.display()))?;
    let kept = kept.display();
    tracing::warn!(reason = NOT_CAUGHT_UP, %kept, "the snapshot is kept for later: this node starts empty");
    Ok(())
}

fn names(dir: &Path) -> impl Iterator<Item = PathBuf> {
    (1..=SNAPSHOTS_KEPT_MAX).map(|number| dir.join(format!("{KEPT}{number}")))
}

fn refuse(file: &Path, reason: &str) -> anyhow::Result<()> {
    let kept = set_aside(file, &reason)?;
    tracing::error!(reason, kept = %kept.display(), "a snapshot is refused, and is not merged");
    Ok(())
}

/// Merges a file for as long as this node [`leads`].
fn merge_file(file: &Path, server: &Server) -> Result<Result<(), Unfit>, ReadError> {
    let ((mut reader, header), store) = (open_verified(file)?, &server.store);
    if header.source.region() != store.origin().region() {
        return Ok(Err(Unfit::OtherRegion(header.source.region())));
    }
    let mut loaders = Loader::merging(store);
    while let Some(block) = reader.next_block()?.filter(|_| leads(server)) {
        loaders[block.part()].apply(&block, store, server.clock.now())?;
    }
    header.finish(store, server.clock.now().wall);
    Ok(Ok(()))
}

/// Returns whether this node runs, and is no replica.
fn leads(server: &Server) -> bool {
    server.store.origin().incarnation() != Incarnation::UNBORN && !server.stopping.is_cancelled()
}
