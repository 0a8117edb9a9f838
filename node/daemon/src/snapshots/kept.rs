//! The files `snapshot.kept.N`, and the thread that merges them. [`KeptStep`] says when, and why.

use std::{
    fs::{
        File, {self},
    },
    path::{Path, PathBuf},
    thread,
};

use anyhow::Context as _;
use clock::Incarnation;
use meridian_node::{limits::CATCH_UP_CHECK_INTERVAL, parts::snapshots::NOT_CAUGHT_UP, server::Server};
use snapshot::{KeptStep, Loader, ReadError, Unfit};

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
        while !self.files.is_empty() && !server.stopping.is_cancelled() {
            let is_loaded = !server.serves_its_store();
            match KeptStep::of(&server.store, server.links.has_contact(), is_loaded, server.clock.now()) {
                KeptStep::Wait => thread::park_timeout(SNAPSHOT_CHECK_INTERVAL),
                KeptStep::Merge => self.merge(server)?,
                KeptStep::GiveUp => {
                    let reason = "another node of the shard has linked with other regions";
                    self.files.drain(..).try_for_each(|file| refuse(&file, reason))?;
                }
            }
            let (refused, mut status) = (count_refused(&self.dir), server.snapshots.status());
            (status.kept, status.refused) = (self.files.len(), refused);
        }
        if self.files.is_empty() {
            server.snapshots.merge.set_withholds(false);
            server.snapshots.merge.release();
        }
        Ok(())
    }

    /// Merges the files, and removes them once the result can be served. They stay if the node stops or becomes a
    /// replica before that.
    fn merge(&mut self, server: &Server) -> anyhow::Result<()> {
        let (merge, began) = (&server.snapshots.merge, server.clock.now().monotonic);
        tracing::info!("clients wait until the kept snapshots are merged and have caught up");
        merge.hold(began);
        let mut turns = server.pending_turns();
        wait_until(server, || turns.is_over());
        for file in std::mem::take(&mut self.files) {
            match merge_file(&file, server) {
                Ok(Ok(())) => self.files.push(file),
                Ok(Err(unfit)) => refuse(&file, &unfit.to_string())?,
                Err(error) => refuse(&file, &error.to_string())?,
            }
        }
        if leads(server) {
            merge.set_withholds(false);
        }
        let is_alone = !server.store.settings().has_peers();
        let has_caught_up = is_alone || leads(server) && server.links.wait_until_caught_up(server, &server.stopping);
        // The snapshot of the last stop may be in the store too. If that is given up, so is the store.
        wait_until(server, || server.serves_its_store());
        if !leads(server) {
            merge.set_withholds(true);
            if !server.stopping.is_cancelled() {
                merge.release();
            }
            return Ok(());
        }
        let removed =
            self.files.drain(..).try_for_each(fs::remove_file).and_then(|()| File::open(&self.dir)?.sync_all());
        removed.with_context(|| format!("cannot remove a merged snapshot in {}", self.dir.display()))?;
        if has_caught_up {
            tracing::info!(took = ?server.clock.now().monotonic - began, "the kept snapshots have caught up");
        } else {
            tracing::warn!(reason = NOT_CAUGHT_UP, "the kept snapshots are served, although they may be outdated");
        }
        Ok(())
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
    Ok(Ok(()))
}

/// Returns whether this node runs, and is no replica.
fn leads(server: &Server) -> bool {
    server.store.origin().incarnation() != Incarnation::UNBORN && !server.stopping.is_cancelled()
}

/// Waits for a condition, for as long as this node [`leads`].
fn wait_until(server: &Server, mut is_met: impl FnMut() -> bool) {
    while leads(server) && !is_met() {
        thread::sleep(CATCH_UP_CHECK_INTERVAL);
    }
}
